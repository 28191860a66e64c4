//! The exchange of an authorization code for an identity, which the driver performs.

use crate::basics::id::WorkerId;
use crate::basics::prelude::*;

/// A request to redeem an authorization code at the provider (RFC 6749, section 4.1.3).
#[derive(Clone)]
#[non_exhaustive]
pub struct CodeExchange {
    /// The worker that waits for the result.
    pub worker: WorkerId,
    /// Identifies the request within its worker.
    pub id: u64,
    /// The authorization code.
    pub code: String,
    /// The callback's `iss` parameter, which the driver must compare with the issuer (RFC 9207).
    pub issuer: Option<String>,
    /// The PKCE code verifier (RFC 7636).
    pub pkce_verifier: String,
    /// The value that the ID token's `nonce` claim must have.
    pub nonce: String,
    /// The callback URL.
    pub redirect_uri: String,
}

/// Why a code yields no identity.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Failure {
    /// The provider is unreachable or has failed, or too many requests are waiting for it.
    Unavailable,
    /// The provider has rejected the code or the client secret.
    Rejected,
    /// The provider's response has failed a check.
    Invalid,
}

/// Omits the secrets.
impl fmt::Debug for CodeExchange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("CodeExchange").field(&self.worker).field(&self.id).finish_non_exhaustive()
    }
}
