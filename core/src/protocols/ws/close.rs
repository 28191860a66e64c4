//! Close frames and their status codes (RFC 6455, section 7).

use super::codec;
use crate::basics::reason::Reason;
use bytes::{BufMut as _, BytesMut};

/// A parsed Close frame from the peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Close {
    /// The status code, which the reply echoes. A Close frame may omit it.
    pub(super) code: Option<u16>,
    /// The [`Reason`] that the status code and reason text map to.
    pub(super) reason: Reason,
}

/// Builds the Close frame payload for `reason`: the status code, followed by the stable error code
/// as the reason text, which is more specific and human-readable.
pub(super) fn encode_reason(reason: Reason) -> BytesMut {
    let codes = reason.codes();
    let mut body = encode_code(Some(codes.close));
    body.put_slice(codes.code.as_bytes());
    body
}

/// Builds a Close frame payload with an optional status code and no reason text.
pub(super) fn encode_code(code: Option<u16>) -> BytesMut {
    let mut body = BytesMut::new();
    if let Some(code) = code {
        body.put_u16(code);
    }
    body
}

/// Parses and validates the payload of a Close frame.
pub(super) fn parse(body: &[u8]) -> Result<Close, Reason> {
    if body.is_empty() {
        return Ok(Close { code: None, reason: Reason::Closed });
    }
    let (code, text) = body.split_first_chunk().ok_or(Reason::ProtocolError)?;
    let code = u16::from_be_bytes(*code);
    if !codec::is_valid_close_code(code) {
        return Err(Reason::ProtocolError);
    }
    if core::str::from_utf8(text).is_err() {
        return Err(Reason::BadText);
    }
    Ok(Close { code: Some(code), reason: decode_reason(code, text) })
}

/// Returns the reason that a Pico peer named in `text`, or else the closest match for `code`.
fn decode_reason(code: u16, text: &[u8]) -> Reason {
    if code == 1000 {
        return Reason::Closed;
    }
    let named = |reason: &Reason| {
        let codes = reason.codes();
        codes.close == code && codes.code.as_bytes() == text
    };
    Reason::ALL.into_iter().find(named).unwrap_or(match code {
        1001 | 1012 => Reason::Draining,
        1002 | 1008 | 1010 => Reason::ProtocolError,
        1003 => Reason::UnsupportedData,
        1007 => Reason::BadText,
        1009 => Reason::MessageTooBig,
        1013 => Reason::Overloaded,
        1014 => Reason::UpstreamLost,
        _ => Reason::Internal,
    })
}
