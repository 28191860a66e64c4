//! The TLS negotiation of PostgreSQL, which precedes the `ClientHello` (`spec/tls.md`).

use crate::basics::time::Instant;

/// The first message of a connection, as far as [`parse`] recognizes it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FirstMessage {
    /// More bytes are needed, up to [`ENCRYPTION_REQUEST_BYTES`].
    Incomplete,
    /// An `SSLRequest`.
    Tls,
    /// A `GSSENCRequest`, which libpq sends first if the user has Kerberos credentials.
    Gssapi,
    /// A `StartupMessage` or `CancelRequest` without encryption, and so without a server name.
    Plaintext,
    /// Another protocol.
    Other,
}

/// Classifies the first bytes of a connection. Neither TLS nor HTTP starts with a zero byte, so one
/// byte is enough to exclude them.
pub fn parse(bytes: &[u8]) -> FirstMessage {
    // Each message starts with its length and a protocol version, as two 32-bit integers.
    match bytes {
        [0, 0, 0, 8, 4, 210, 22, 47, ..] => FirstMessage::Tls,
        [0, 0, 0, 8, 4, 210, 22, 48, ..] => FirstMessage::Gssapi,
        [0, 0, _, _, 4, 210, 22, 46, ..] | [0, 0, _, _, 0, 3, _, _, ..] => FirstMessage::Plaintext,
        [] | [0] | [0, 0, ..] if bytes.len() < ENCRYPTION_REQUEST_BYTES => FirstMessage::Incomplete,
        _ => FirstMessage::Other,
    }
}

/// Repeats a client's `SSLRequest` towards the service.
///
/// PostgreSQL rejects bytes that arrive before its answer. The request is therefore the first input
/// of the client's stream, and the credit for all further input is withheld until the answer.
#[derive(Default, Debug)]
pub(crate) struct TlsNegotiation {
    /// The total credit that the call has granted.
    granted_credit: usize,
    /// When the service must have answered, once it is connected.
    pub(crate) deadline: Option<Instant>,
}

impl TlsNegotiation {
    /// Records new credit, and returns the part that may be used before the answer.
    pub(crate) fn on_credit(&mut self, more: usize) -> usize {
        let missing = ENCRYPTION_REQUEST_BYTES.saturating_sub(self.granted_credit);
        self.granted_credit = self.granted_credit.saturating_add(more);
        more.min(missing)
    }

    /// Returns the withheld credit if the service's first bytes accept TLS. A TLS server sends
    /// nothing more before the `ClientHello`.
    pub(crate) fn on_response(self, bytes: &[u8], end: bool) -> Option<usize> {
        (bytes == ACCEPT_TLS && !end)
            .then_some(self.granted_credit.saturating_sub(ENCRYPTION_REQUEST_BYTES))
    }
}

/// The length of a request for encryption.
pub const ENCRYPTION_REQUEST_BYTES: usize = 8;
/// The request for TLS.
pub const SSL_REQUEST: &[u8] = &[0, 0, 0, 8, 4, 210, 22, 47];
/// The answer that accepts TLS.
pub const ACCEPT_TLS: &[u8] = b"S";
/// The answer that declines a request for encryption.
pub const DECLINE_ENCRYPTION: &[u8] = b"N";
