//! The settings of the ACME client.

use crate::basics::prelude::*;

/// The settings of a [`Manager`](super::Manager). Creating one implies that the operator has
/// accepted the CA's terms of service.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Options {
    /// The URL of the CA's directory.
    pub directory: String,
    /// This node's ID.
    pub node: String,
    /// The contact address for a new account.
    pub email: Option<String>,
    /// The certificate profile to request.
    pub profile: Option<String>,
    /// The credentials for external account binding.
    pub external_account: Option<ExternalAccount>,
}

impl Options {
    /// Returns the default settings for a CA and a node.
    pub const fn new(directory: String, node: String) -> Self {
        Self { directory, node, email: None, profile: None, external_account: None }
    }
}

/// The credentials that bind a new ACME account to an account at the CA (RFC 8555, section 7.3.4).
#[derive(Clone, PartialEq, Eq)]
pub struct ExternalAccount {
    /// The key identifier.
    pub key_id: String,
    /// The decoded MAC key.
    pub hmac_key: Vec<u8>,
}

/// Omits the key, which is a secret.
impl fmt::Debug for ExternalAccount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ExternalAccount").field("key_id", &self.key_id).finish_non_exhaustive()
    }
}

/// How the cluster proves that it controls a name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ChallengeType {
    /// HTTP-01, answered by every node.
    Http01,
    /// DNS-01, answered by every node.
    Dns01,
    /// DNS-01, with a record that the ordering node creates by running a command.
    Dns01Command,
}

impl ChallengeType {
    /// Returns the name of the challenge type in RFC 8555.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Http01 => "http-01",
            Self::Dns01 | Self::Dns01Command => "dns-01",
        }
    }
}

/// A name that needs a certificate. Each name gets its own certificate, so adding or losing one
/// name does not affect the others.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CertificateSpec {
    /// A lowercase name, such as `example.com` or `*.example.com`.
    pub name: String,
    /// The challenge type.
    pub challenge_type: ChallengeType,
    /// The challenge type to try if `challenge_type` fails.
    pub fallback: Option<ChallengeType>,
    /// Whether this is one of the server's own names, which are ordered before custom domains.
    pub is_server_name: bool,
    /// The tenant whose custom domain this is. Tenants take turns.
    pub tenant: Option<Arc<str>>,
}
