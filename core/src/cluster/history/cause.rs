//! The reasons why an agent disconnected or could not connect.

use crate::basics::reason::{Ending, Reason, Retry};
use crate::interface::host::Fault;
use crate::interface::log_event::{DisconnectReason, TlsError};
use serde::{Serialize, Serializer};

macro_rules! causes {
    ($($variant:ident = $code:literal, $name:literal, $message:literal, $hint:expr;)+) => {
        /// Why an agent disconnected or could not connect.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum Cause {
            $(#[doc = concat!("`", $name, "`: ", $message, ".")] $variant,)+
        }

        impl Cause {
            /// All causes.
            pub const ALL: &[Self] = &[$(Self::$variant,)+];

            /// Returns the number that stands for the cause in records.
            pub const fn code(self) -> u8 {
                match self { $(Self::$variant => $code,)+ }
            }

            /// Returns the name used in the status API and on the wire.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)+ }
            }

            /// Describes the cause for an operator.
            pub const fn message(self) -> &'static str {
                match self { $(Self::$variant => $message,)+ }
            }

            /// Returns what an operator can do about the cause.
            pub const fn hint(self) -> Option<&'static str> {
                match self { $(Self::$variant => $hint,)+ }
            }
        }
    };
}

causes! {
    Unknown = 1, "unknown", "the cause is unknown", None;
    Shutdown = 2, "shutdown", "the agent shut down cleanly", None;
    AgentKilled = 3, "agent_killed",
        "the connection closed abruptly, at the agent or at a proxy",
        Some("check whether the agent was killed or crashed, or a load balancer or proxy stopped");
    ConnectionReset = 4, "connection_reset", "the connection was closed while the agent ran",
        Some("check the proxies, firewalls and load balancers between the agent and the node");
    NetworkLost = 5, "network_lost",
        "the network was lost or the agent froze",
        Some("check the agent's network and process, and that its machine is not off or suspended");
    NodeDied = 6, "node_died", "the node died", Some("check the node's log, process and machine");
    NodeDrained = 7, "node_drained", "the node shut down", None;
    TokenExpired = 8, "token_expired", "the token expired", Some("give the agent a new token");
    TokenRevoked = 9, "token_revoked", "the token was revoked",
        Some("see pico status revocations, and give the agent a new token if it needs access");
    TokenRejected = 10, "token_rejected", "the token was rejected",
        Some("check the token against the node's keys and rules with pico token show");
    TokenMissing = 11, "token_missing", "the agent presented no token",
        Some("give the agent a token");
    Forbidden = 12, "forbidden", "the token does not cover the endpoint",
        Some("correct the endpoint's name, or give the agent a token for this endpoint");
    Disconnected = 13, "disconnected_by_operator", "an operator disconnected the agent", None;
    QuotaExceeded = 14, "quota_exceeded", "a quota was exceeded",
        Some("stop other agents, or raise the limits in upstream.quota or of the tenant");
    Overloaded = 15, "overloaded", "the node was not ready, was overloaded or could not verify the token", None;
    ProtocolError = 16, "protocol_error", "the tunnel protocol was violated",
        Some("check for a proxy that modifies WebSocket traffic, and upgrade the agent");
    CertificateRejected = 17, "certificate_rejected", "the agent rejected the node's certificate",
        Some("give the agent the right CA, and check the certificate's names and expiry");
    ClientCertificateRejected = 18, "client_certificate_rejected",
        "the node rejected the agent's certificate",
        Some("give the agent a valid certificate from the node's client CA");
    TlsFailed = 19, "tls_failed", "the TLS handshake failed", None;
    DnsFailed = 20, "dns_failed", "the DNS lookup failed", None;
    ConnectionRefused = 21, "connection_refused", "the connection was refused", None;
    ProxyFailed = 22, "proxy_failed", "the agent's HTTP proxy did not connect", None;
    HttpError = 23, "http_error", "the handshake received an HTTP error", None;
    CredentialDeleted = 24, "credential_deleted", "the credential was deleted",
        Some("give the agent a new credential if it needs access");
    TenantSuspended = 25, "tenant_suspended", "the tenant was suspended",
        Some("the agent returns by itself when the operator lifts the suspension");
    TenantDeleted = 26, "tenant_deleted", "the tenant was deleted", None;
}

impl Cause {
    /// Returns whether somebody has withdrawn the agent's access on purpose.
    pub(crate) const fn is_deliberate(self) -> bool {
        matches!(
            self,
            Self::TokenRevoked
                | Self::CredentialDeleted
                | Self::TenantSuspended
                | Self::TenantDeleted
        )
    }

    /// Returns the cause with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|cause| cause.name() == name)
    }

    /// Returns the cause with this code. A newer node can write codes that are not known here.
    pub(super) fn from_code(code: u8) -> Self {
        let at = usize::from(code).wrapping_sub(1);
        Self::ALL.get(at).copied().unwrap_or(Self::Unknown)
    }

    /// Describes the cause in a row that also has a time. No node observes the moment of a crash.
    pub(super) const fn dated_message(self) -> &'static str {
        if matches!(self, Self::NodeDied) {
            "the node died (last seen at about this time)"
        } else {
            self.message()
        }
    }

    /// Classifies the reason for which a node's side of a tunnel closed.
    pub(crate) fn from_tunnel_close(reason: Reason) -> Self {
        if reason.ends_as(Ending::Orderly) || reason == Reason::Canceled {
            Self::Shutdown
        } else if reason == Reason::ConnectionLost {
            Self::AgentKilled
        } else if reason.is_silence() {
            Self::NetworkLost
        } else if reason == Reason::Overloaded {
            Self::Overloaded
        } else {
            Self::ProtocolError
        }
    }

    /// Classifies a node's failed TLS handshake. Returns `None` for failures that are typical of
    /// port scanners.
    pub(crate) const fn from_handshake_error(error: TlsError) -> Option<Self> {
        match error {
            TlsError::Refused(alert) if concerns_certificate(alert) => {
                Some(Self::CertificateRejected)
            }
            TlsError::Refused(_) => Some(Self::TlsFailed),
            TlsError::Expired
            | TlsError::UnknownIssuer
            | TlsError::WrongName
            | TlsError::Revoked
            | TlsError::BadCertificate
            | TlsError::NoCertificate => Some(Self::ClientCertificateRejected),
            TlsError::Clear | TlsError::Incompatible | TlsError::Broken => None,
        }
    }

    /// Classifies an agent's lost tunnel or failed connection attempt.
    pub(crate) const fn from_attempt_error(why: DisconnectReason) -> Self {
        match why {
            DisconnectReason::Fault(Fault::Refused) => Self::ConnectionRefused,
            DisconnectReason::Fault(Fault::TimedOut | Fault::Unreachable)
            | DisconnectReason::TlsTimeout
            | DisconnectReason::HandshakeTimeout => Self::NetworkLost,
            DisconnectReason::Reason(reason) if reason.is_silence() => Self::NetworkLost,
            DisconnectReason::Fault(Fault::Reset) | DisconnectReason::Reason(Reason::Closed) => {
                Self::ConnectionReset
            }
            DisconnectReason::Reason(reason) if matches!(reason.retry(), Retry::Lost) => {
                Self::ConnectionReset
            }
            DisconnectReason::Fault(Fault::NoSuchHost) | DisconnectReason::LookupTimeout => {
                Self::DnsFailed
            }
            DisconnectReason::Fault(Fault::Proxy(_)) => Self::ProxyFailed,
            // The roles are the reverse of those in a node's handshake.
            DisconnectReason::Fault(Fault::Tls(error)) => match Self::from_handshake_error(error) {
                Some(Self::CertificateRejected) => Self::ClientCertificateRejected,
                Some(Self::ClientCertificateRejected) => Self::CertificateRejected,
                Some(_) | None => Self::TlsFailed,
            },
            DisconnectReason::Status(401) | DisconnectReason::Reason(Reason::Unauthenticated) => {
                Self::TokenRejected
            }
            DisconnectReason::Status(403) | DisconnectReason::Reason(Reason::Forbidden) => {
                Self::Forbidden
            }
            DisconnectReason::Status(423) => Self::TenantSuspended,
            DisconnectReason::Status(429) => Self::QuotaExceeded,
            DisconnectReason::Status(_) => Self::HttpError,
            DisconnectReason::Reason(Reason::Draining) => Self::NodeDrained,
            DisconnectReason::Fault(Fault::Exhausted | Fault::Other)
            | DisconnectReason::Reason(_) => Self::Unknown,
        }
    }
}

impl Serialize for Cause {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

/// Returns whether a TLS alert rejects the recipient's certificate (RFC 8446, section 6.2).
/// `decrypt_error` (51) results from trusting another CA that has the same name.
const fn concerns_certificate(alert: u8) -> bool {
    matches!(alert, 42..=46 | 48 | 51 | 116)
}

/// Returns the name of a TLS alert that is common in failed handshakes.
pub(super) const fn alert_name(alert: u8) -> Option<&'static str> {
    Some(match alert {
        40 => "handshake_failure",
        42 => "bad_certificate",
        43 => "unsupported_certificate",
        44 => "certificate_revoked",
        45 => "certificate_expired",
        46 => "certificate_unknown",
        48 => "unknown_ca",
        51 => "decrypt_error",
        70 => "protocol_version",
        80 => "internal_error",
        _ => return None,
    })
}
