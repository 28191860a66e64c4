//! WebSocket framing (RFC 6455, section 5.2). This is the only module that uses tungstenite.
//!
//! tungstenite parses and formats frame headers, validates status codes and derives accept keys.
//! This module adds the checks that tungstenite omits, and masks payloads in place.

extern crate std;

use super::Kind;
use crate::basics::outbox::{COPY_MAX, Outbox};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use std::io::Cursor;
use tungstenite::protocol::frame::FrameHeader;
use tungstenite::protocol::frame::coding::{self, CloseCode, Data, OpCode};

/// The maximum size of a frame header, in bytes.
pub(super) const HEADER_MAX: usize = 14;

/// The maximum payload length of a control frame, in bytes (section 5.5).
pub(super) const CONTROL_PAYLOAD_MAX: usize = 125;

/// A masking key, which a client applies to each frame's payload (section 5.3).
pub(super) type MaskingKey = [u8; 4];

/// The opcode of a frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Opcode {
    /// A continuation frame of a fragmented message.
    Continue,
    /// The first frame of a text or binary message.
    Data(Kind),
    /// A control frame.
    Control(Control),
}

/// The type of a control frame. Control frames may appear between the fragments of a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Control {
    Close,
    Ping,
    Pong,
}

/// A frame header.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Header {
    pub(super) opcode: Opcode,
    /// The FIN bit, which marks the final fragment of a message.
    pub(super) fin: bool,
    /// The payload length in bytes: below 2^63, and at most [`CONTROL_PAYLOAD_MAX`] for a control
    /// frame.
    pub(super) len: u64,
    /// The masking key, or `None` if the payload is not masked.
    pub(super) masking_key: Option<MaskingKey>,
}

/// Parses the frame header at the start of `bytes`. Returns its size and either the header or the
/// protocol error. Returns `None` if it is incomplete; [`HEADER_MAX`] bytes always suffice.
pub(super) fn parse(bytes: &[u8]) -> Option<(usize, Result<Header, Reason>)> {
    let mut cursor = Cursor::new(bytes);
    let parsed = match FrameHeader::parse(&mut cursor) {
        Ok(None) => return None,
        Ok(Some((header, len))) => Some((header, len)),
        Err(_reserved_opcode) => None,
    };
    let used = usize::try_from(cursor.position()).expect("a frame header's size fits in a usize");
    let header = parsed.and_then(|(header, len)| {
        let minimal = header.len(len) == used;
        let plain = !header.rsv1 && !header.rsv2 && !header.rsv3;
        let header = Header {
            opcode: parse_opcode(header.opcode)?,
            fin: header.is_final,
            len,
            masking_key: header.mask,
        };
        (minimal && plain && header.is_valid()).then_some(header)
    });
    Some((used, header.ok_or(Reason::ProtocolError)))
}

impl Header {
    /// Returns `true` if the payload length and FIN bit are valid under sections 5.2, 5.4 and 5.5.
    fn is_valid(&self) -> bool {
        match self.opcode {
            Opcode::Continue | Opcode::Data(_) => i64::try_from(self.len).is_ok(),
            Opcode::Control(_) => {
                self.fin && usize::try_from(self.len).is_ok_and(|len| len <= CONTROL_PAYLOAD_MAX)
            }
        }
    }

    /// Appends the encoded frame header to the outbox.
    pub(super) fn put(&self, outbox: &mut Outbox) {
        let header = FrameHeader {
            is_final: self.fin,
            opcode: match self.opcode {
                Opcode::Continue => OpCode::Data(Data::Continue),
                Opcode::Data(Kind::Text) => OpCode::Data(Data::Text),
                Opcode::Data(Kind::Binary) => OpCode::Data(Data::Binary),
                Opcode::Control(Control::Close) => OpCode::Control(coding::Control::Close),
                Opcode::Control(Control::Ping) => OpCode::Control(coding::Control::Ping),
                Opcode::Control(Control::Pong) => OpCode::Control(coding::Control::Pong),
            },
            mask: self.masking_key,
            ..FrameHeader::default()
        };
        let mut bytes = [0; HEADER_MAX];
        let mut space = &mut bytes[..];
        header.format(self.len, &mut space).expect("a frame header fits in HEADER_MAX bytes");
        let used = HEADER_MAX - space.len();
        outbox.put(bytes.get(..used).expect("the header's size is within the buffer"));
    }
}

/// Masks or unmasks `bytes` in place, starting with the first byte of `key` (section 5.3). Returns
/// the key rotated to continue with the next chunk of the same payload.
pub(super) fn mask(bytes: &mut [u8], key: MaskingKey) -> MaskingKey {
    // Align large buffers to 32 bytes, because SIMD accesses that straddle cache lines are slower.
    let odd = if bytes.len() > COPY_MAX { bytes.as_ptr().addr().wrapping_neg() % 32 } else { 0 };
    let (front, aligned) = bytes.split_at_mut(odd);
    let mut key = u32::from_le_bytes(key);
    mask_bytes(front, &mut key);
    let (words, rest) = aligned.as_chunks_mut();
    for word in words {
        *word = (u32::from_le_bytes(*word) ^ key).to_le_bytes();
    }
    mask_bytes(rest, &mut key);
    key.to_le_bytes()
}

fn mask_bytes(bytes: &mut [u8], key: &mut u32) {
    for byte in bytes {
        *byte ^= key.to_le_bytes()[0];
        *key = key.rotate_right(8);
    }
}

/// Returns `true` if `code` is allowed in a Close frame (section 7.4 and the IANA registry).
pub(super) fn is_valid_close_code(code: u16) -> bool {
    /// The "Bad Gateway" status code, registered after RFC 6455 was published.
    const BAD_GATEWAY: u16 = 1014;
    code == BAD_GATEWAY || CloseCode::from(code).is_allowed()
}

/// Derives the `Sec-WebSocket-Accept` value from the client's key (section 4.2.2).
pub(super) fn accept_key(key: &[u8]) -> String {
    tungstenite::handshake::derive_accept_key(key)
}

fn parse_opcode(opcode: OpCode) -> Option<Opcode> {
    match opcode {
        OpCode::Data(Data::Continue) => Some(Opcode::Continue),
        OpCode::Data(Data::Text) => Some(Opcode::Data(Kind::Text)),
        OpCode::Data(Data::Binary) => Some(Opcode::Data(Kind::Binary)),
        OpCode::Control(coding::Control::Close) => Some(Opcode::Control(Control::Close)),
        OpCode::Control(coding::Control::Ping) => Some(Opcode::Control(Control::Ping)),
        OpCode::Control(coding::Control::Pong) => Some(Opcode::Control(Control::Pong)),
        OpCode::Data(Data::Reserved(_)) | OpCode::Control(coding::Control::Reserved(_)) => None,
    }
}
