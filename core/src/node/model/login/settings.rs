//! A node's settings for browser login.

use super::Keys;
use crate::basics::prelude::*;

/// What a node needs to start logins and to read sessions.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Settings {
    /// The provider's issuer, to which a revocation can be limited.
    pub issuer: String,
    /// The ID under which the provider has registered the cluster.
    pub client_id: String,
    /// The keys for cookies, tickets and the `state` parameter.
    pub keys: Keys,
    /// How long a session lasts after its login.
    pub lifetime: Duration,
    /// Where users log in, or `None` until discovery has succeeded. Sessions do not depend on it.
    pub provider: Option<Provider>,
    /// Computes SHA-256, which PKCE requires and core does not implement.
    pub sha256: fn(&[u8]) -> [u8; 32],
}

/// The provider's part of an authorization request (RFC 6749, section 4.1.1).
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Provider {
    /// The URL to which browsers are redirected. It may have a query.
    pub authorization_endpoint: String,
    /// The requested scopes, separated by spaces.
    pub scope: String,
    /// The value of `prompt` that lets a user choose another account.
    pub account_prompt: Option<String>,
}

impl Settings {
    /// The default of [`lifetime`](Self::lifetime).
    pub const LIFETIME: Duration = Duration::from_hours(12);

    /// Creates settings with the default lifetime, for a provider that is not discovered yet.
    pub const fn new(
        issuer: String,
        client_id: String,
        keys: Keys,
        sha256: fn(&[u8]) -> [u8; 32],
    ) -> Self {
        Self { issuer, client_id, keys, lifetime: Self::LIFETIME, provider: None, sha256 }
    }
}

impl Provider {
    /// Describes a provider without an [`account_prompt`](Self::account_prompt).
    pub const fn new(authorization_endpoint: String, scope: String) -> Self {
        Self { authorization_endpoint, scope, account_prompt: None }
    }
}
