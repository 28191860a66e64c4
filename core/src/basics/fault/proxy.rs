//! Errors from an HTTP proxy through which an agent connects to its server.

use super::TlsError;
use crate::basics::prelude::*;
use thiserror::Error;

/// Why a proxy did not establish a connection to the server.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Error)]
pub enum ProxyError {
    /// The proxy responded with this status code.
    #[error("the proxy responded with status {0}{hint}", hint = status_hint(*.0))]
    Status(u16),
    /// The proxy requires authentication, or rejected the credentials (status 407).
    #[error("{}", unauthorized_message(*.offered, *.shown))]
    Unauthorized {
        /// The authentication schemes that the proxy offers.
        offered: AuthSchemes,
        /// Whether the agent sent a username and password.
        shown: bool,
    },
    /// The proxy's response is malformed or too long.
    #[error("the proxy's response is not HTTP or is too long")]
    Broken,
    /// The TLS handshake or session with the proxy itself failed.
    #[error("TLS with the proxy failed: {0}{http}", http = plaintext_proxy_hint(*.0))]
    Tls(TlsError),
    /// The proxy closed the connection without responding.
    #[error("the proxy closed the connection without responding")]
    Ended,
}

impl ProxyError {
    /// Returns `true` if the proxy rejected the username and password.
    pub(crate) const fn is_auth_failure(self) -> bool {
        matches!(self, Self::Status(401) | Self::Unauthorized { shown: true, .. })
    }
}

/// The set of recognized authentication schemes that a proxy offers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct AuthSchemes([bool; AUTH_SCHEME_NAMES.len()]);

const AUTH_SCHEME_NAMES: [&str; 6] = ["Basic", "Bearer", "Digest", "Kerberos", "Negotiate", "NTLM"];

impl AuthSchemes {
    /// Adds the scheme `name` (case-insensitive). Unrecognized schemes are ignored.
    pub fn add(&mut self, name: &[u8]) {
        for (known, offered) in AUTH_SCHEME_NAMES.iter().zip(&mut self.0) {
            *offered |= known.as_bytes().eq_ignore_ascii_case(name);
        }
    }

    fn names(self) -> Vec<&'static str> {
        AUTH_SCHEME_NAMES
            .into_iter()
            .zip(self.0)
            .filter(|(_, offered)| *offered)
            .map(|(name, _)| name)
            .collect()
    }
}

fn unauthorized_message(offered: AuthSchemes, shown: bool) -> String {
    let names = offered.names();
    let by = if names.is_empty() { "an unknown scheme".into() } else { names.join(", ") };
    match (names.contains(&"Basic"), shown) {
        (true, true) => format!("the proxy rejected the username and password (407: {by})"),
        (true, false) => {
            format!("the proxy requires a username and password in its URL (407: {by})")
        }
        (false, _) => format!("the proxy does not offer Basic authentication (407: {by})"),
    }
}

/// Returns advice for a common mistake: an `https://` URL for a proxy that does not use TLS.
const fn plaintext_proxy_hint(why: TlsError) -> &'static str {
    if matches!(why, TlsError::Clear) { "; use http:// in the proxy URL" } else { "" }
}

/// Returns the usual cause of a proxy's error status.
const fn status_hint(status: u16) -> &'static str {
    match status {
        401 => ": it requires different credentials",
        403 => ": it does not allow connections to this server or port",
        500 | 502..=504 => ": it cannot reach the server",
        _ => "",
    }
}
