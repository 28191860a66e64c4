//! Why a connection or a DNS lookup failed. Drivers report these errors to hosts, and hosts include
//! them in events.

mod proxy;

pub use proxy::{AuthSchemes, ProxyError};

/// An I/O error from a socket or a DNS lookup, reduced to the cases that state machines
/// distinguish.
#[doc(alias = "IoError")]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, thiserror::Error)]
pub enum Fault {
    /// The connection was refused: nothing is listening at the address.
    #[error("connection refused")]
    Refused,
    /// The peer reset the connection.
    #[error("connection reset")]
    Reset,
    /// The operation timed out.
    #[error("timed out")]
    TimedOut,
    /// There is no route to the host or network.
    #[error("host unreachable")]
    Unreachable,
    /// The DNS lookup found no address for the name.
    #[error("no such host")]
    NoSuchHost,
    /// The TLS handshake or session failed.
    #[error("TLS failed: {0}")]
    Tls(TlsError),
    /// The proxy did not establish a connection to the destination.
    #[error("{0}")]
    Proxy(ProxyError),
    /// The process or the system ran out of file descriptors or memory.
    #[error("out of file descriptors or memory")]
    Exhausted,
    /// Any other I/O error.
    #[error("I/O error")]
    Other,
}

/// Why a TLS handshake or session failed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, thiserror::Error)]
pub enum TlsError {
    /// The peer sent plain HTTP instead of TLS.
    #[error("the peer uses plain HTTP instead of TLS")]
    Clear,
    /// The peer's certificate has expired or is not yet valid.
    #[error("the peer's certificate has expired or is not yet valid")]
    Expired,
    /// The peer's certificate was not issued by a trusted CA.
    #[error("the peer's certificate has an unknown issuer")]
    UnknownIssuer,
    /// The peer's certificate does not match the expected name.
    #[error("the peer's certificate does not match the host name")]
    WrongName,
    /// The peer's certificate has been revoked.
    #[error("the peer's certificate has been revoked")]
    Revoked,
    /// The peer's certificate is invalid for another reason.
    #[error("the peer's certificate is invalid")]
    BadCertificate,
    /// The peer did not present the required certificate.
    #[error("the peer presented no certificate")]
    NoCertificate,
    /// The two sides have no TLS version, cipher suite or ALPN protocol in common.
    #[error("no TLS version, cipher suite or ALPN protocol in common with the peer")]
    Incompatible,
    /// The peer aborted the handshake with this alert (RFC 8446, section 6).
    #[error("the peer rejected the handshake: {}", describe_tls_alert(*.0))]
    Refused(u8),
    /// The peer's data is not TLS, or was modified in transit.
    #[error("the peer's data is not TLS, or was modified in transit")]
    Broken,
}

/// Describes the TLS alerts that point to a configuration problem.
const fn describe_tls_alert(code: u8) -> &'static str {
    match code {
        40 => "no acceptable security parameters (handshake_failure)",
        42 | 43 | 46 => "our certificate is invalid or unsupported",
        44 => "our certificate has been revoked",
        45 => "our certificate has expired",
        48 => "the CA of our certificate is not trusted (unknown_ca)",
        49 => "the server may not have a certificate yet (access_denied)",
        70 => "unsupported TLS version",
        116 => "a client certificate is required",
        120 => "no supported application protocol (ALPN)",
        _ => "received a TLS alert",
    }
}
