//! The errors of embedded clients and nodes.

use crate::config::Refusal;
use crate::log::{self, outage};
use crate::parse::invite::redact;
use crate::run::Failure;
use pico_core::Reason;
use pico_core::host::Fault;
use pico_core::internal::forward;
use pico_core::log_event::{DisconnectReason, ProxyError};
use std::io;

/// An error from a client or a server.
///
/// Use [`kind`](Self::kind) to decide what to do. The message is meant for people, never contains a
/// token, and can change between versions.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    kind: ErrorKind,
    message: String,
    /// Whether a proxy or gateway denied access.
    denied_by_gateway: bool,
}

/// The category of an [`Error`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum ErrorKind {
    /// A setting, a file that a setting names, or an argument is invalid.
    Config,
    /// The token callback failed, or the token file could not be read again.
    Token,
    /// The token is missing, invalid, expired or revoked.
    Unauthorized,
    /// The token or an access rule does not allow this endpoint.
    Forbidden,
    /// No working connection to the server could be established, or the connection was lost. This
    /// includes a 401 or 403 from a proxy, gateway or captive portal.
    Unreachable,
    /// The TLS handshake failed, for example because the server's certificate is not trusted.
    Tls,
    /// The server cannot serve the request now: it is overloaded, a quota is exceeded, or the
    /// endpoint to connect to is offline.
    Unavailable,
    /// The server rejected the request for another reason, for example because the URL leads to the
    /// wrong port.
    Rejected,
    /// The client, listener or server has shut down.
    Closed,
    /// The operating system refused a resource, such as a thread or a socket.
    Io,
}

impl Error {
    /// Returns the category of the error.
    pub const fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Creates an error. The message may contain untrusted text.
    #[doc(hidden)]
    pub fn new(kind: ErrorKind, message: &str) -> Self {
        Self { kind, message: log::escape_lines(&redact(message)).into(), denied_by_gateway: false }
    }

    pub(super) fn closed() -> Self {
        Self::new(ErrorKind::Closed, "the client has shut down")
    }

    /// Returns whether a node rejected the token.
    pub(super) const fn is_token_error(&self) -> bool {
        matches!(self.kind, ErrorKind::Unauthorized | ErrorKind::Forbidden)
    }

    pub(super) const fn is_denied_by_gateway(&self) -> bool {
        self.denied_by_gateway
    }

    /// Describes why an endpoint has no tunnel to `server`.
    pub(super) fn from_outage(why: DisconnectReason, server: &str, endpoint: &str) -> Self {
        let kind = match why {
            DisconnectReason::Fault(fault) => kind_from_fault(fault),
            DisconnectReason::Status(status) => kind_from_status(status),
            DisconnectReason::Reason(Reason::Unauthenticated) => ErrorKind::Unauthorized,
            DisconnectReason::Reason(Reason::Forbidden) => ErrorKind::Forbidden,
            DisconnectReason::Reason(_)
            | DisconnectReason::LookupTimeout
            | DisconnectReason::TlsTimeout
            | DisconnectReason::HandshakeTimeout => ErrorKind::Unreachable,
        };
        let by_gateway =
            matches!(why, DisconnectReason::Fault(fault) if outage::is_gateway_denial(fault));
        let why = replace_keys_with_methods(&outage::describe_outage(why, endpoint));
        let message = format!("{endpoint}: no tunnel to {server}: {why}{}", token_hint(kind));
        Self { denied_by_gateway: by_gateway, ..Self::new(kind, &message) }
    }

    /// Describes the server's permanent rejection of an endpoint.
    pub(super) fn from_rejection(status: u16, code: &str, endpoint: &str) -> Self {
        let kind = kind_from_status(status);
        let why = replace_keys_with_methods(&outage::describe_rejection(status, code, endpoint));
        Self::new(kind, &format!("{endpoint}: the server returned {why}{}", token_hint(kind)))
    }

    /// Describes why a connection to a TCP endpoint could not be opened.
    pub(super) fn from_connect_failure(
        failure: &forward::Failure,
        server: &str,
        endpoint: &str,
    ) -> Self {
        use forward::Failure as F;
        let by_gateway = failure.gateway_fault().is_some();
        let kind = match failure {
            F::Unreachable(fault) => kind_from_fault(*fault),
            F::LookupTimeout | F::NoResponse | F::Handshake(_) | F::Reset(_) | F::NotResumed(_) => {
                ErrorKind::Unreachable
            }
            F::Refused { .. } if by_gateway => ErrorKind::Unreachable,
            F::Refused { status, .. } => kind_from_status(*status),
            F::Unsupported => ErrorKind::Rejected,
            F::Canceled | F::Stopped => ErrorKind::Closed,
            F::Overloaded | F::AgentReplaced | F::AgentStopped => ErrorKind::Unavailable,
        };
        // The description names flags of `pico forward`.
        let why = log::forward::describe_failure(failure, server)
            .replace("(--tls.", "(connect.tls.")
            .replace(" with --token-file", "")
            .replace("--url", "tcp_server");
        Self {
            denied_by_gateway: by_gateway,
            ..Self::new(kind, &format!("{endpoint}: {}", replace_keys_with_methods(&why)))
        }
    }
}

/// Replaces the command's keys and flags in a message with the builders' methods.
pub(super) fn replace_keys_with_methods(message: &str) -> String {
    let names = [
        ("connect.url", "the server's URL"),
        ("connect.tls.root-cas", "root_cas"),
        ("--allow", "allow_account"),
        ("--basic-auth", "basic_auth"),
        ("--private", "private"),
    ];
    names.iter().fold(message.into(), |text, (flag, method)| text.replace(flag, method))
}

const fn kind_from_fault(fault: Fault) -> ErrorKind {
    let is_tls = matches!(fault, Fault::Tls(_) | Fault::Proxy(ProxyError::Tls(_)));
    if is_tls { ErrorKind::Tls } else { ErrorKind::Unreachable }
}

const fn kind_from_status(status: u16) -> ErrorKind {
    match status {
        401 => ErrorKind::Unauthorized,
        403 => ErrorKind::Forbidden,
        429 | 500 | 502.. => ErrorKind::Unavailable,
        _ => ErrorKind::Rejected,
    }
}

fn token_hint(kind: ErrorKind) -> &'static str {
    if kind == ErrorKind::Unauthorized {
        "; the token is missing, invalid, expired or revoked"
    } else if kind == ErrorKind::Forbidden {
        "; the token does not allow this endpoint"
    } else {
        ""
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Self::new(ErrorKind::Io, &error.to_string())
    }
}

#[doc(hidden)]
impl From<Refusal> for Error {
    fn from(Refusal(why): Refusal) -> Self {
        Self::new(ErrorKind::Config, &why)
    }
}

#[doc(hidden)]
impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Usage(refusal) => refusal.into(),
            Failure::Runtime(error) => error.into(),
        }
    }
}

/// Wraps the error, which [`io::Error::downcast`] returns.
impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        let kind = match error.kind {
            ErrorKind::Config => io::ErrorKind::InvalidInput,
            ErrorKind::Unauthorized | ErrorKind::Forbidden => io::ErrorKind::PermissionDenied,
            ErrorKind::Unreachable => io::ErrorKind::HostUnreachable,
            ErrorKind::Unavailable | ErrorKind::Rejected => io::ErrorKind::ConnectionRefused,
            ErrorKind::Closed => io::ErrorKind::NotConnected,
            ErrorKind::Token | ErrorKind::Tls | ErrorKind::Io => io::ErrorKind::Other,
        };
        Self::new(kind, error)
    }
}
