//! Encoding and decoding of HTTP/2 frames (RFC 9113, sections 4 and 6).

use super::StreamId;
use crate::basics::outbox::Outbox;
use crate::basics::reason::Reason;

/// The header that precedes every frame's payload.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct FrameHeader {
    pub(super) len: usize,
    pub(super) kind: Kind,
    pub(super) flags: u8,
    pub(super) stream: StreamId,
}

/// The size of a frame header in bytes.
pub(super) const HEADER_BYTES: usize = 9;

/// Maximum size of a frame payload, in both directions. This is the protocol's default, which every
/// peer accepts.
pub(super) const PAYLOAD_MAX: usize = 16_384;

/// The largest stream ID and the largest flow-control window, 2^31 - 1.
pub(super) const U31_MAX: u32 = (1 << 31) - 1;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    Data,
    Headers,
    Priority,
    Reset,
    Settings,
    PushPromise,
    Ping,
    GoAway,
    WindowUpdate,
    Continuation,
    /// An unknown frame type, which is ignored (RFC 9113, section 5.5).
    Other,
}

/// Flag on HEADERS and DATA that marks the sender's last frame on the stream.
pub(super) const END_STREAM: u8 = 0x1;
/// Flag on SETTINGS and PING that marks an acknowledgment.
pub(super) const ACK: u8 = 0x1;
/// Flag on HEADERS and CONTINUATION that marks the end of the header block.
pub(super) const END_HEADERS: u8 = 0x4;
/// Flag on HEADERS and DATA that indicates padding.
pub(super) const PADDED: u8 = 0x8;
/// Flag on HEADERS that indicates priority fields before the header block.
pub(super) const PRIORITY: u8 = 0x20;

/// An error code in `RST_STREAM` or GOAWAY (RFC 9113, section 7).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ErrorCode {
    NoError,
    Protocol,
    Internal,
    FlowControl,
    StreamClosed,
    FrameSize,
    RefusedStream,
    Cancel,
    Compression,
    EnhanceYourCalm,
}

impl FrameHeader {
    /// Parses the frame header at the start of `text`, or returns `None` if it is incomplete.
    pub(super) fn parse(text: &[u8]) -> Option<Self> {
        let [a, b, c, kind, flags, id @ ..] = text.first_chunk::<HEADER_BYTES>()?;
        let len = usize::try_from(u32::from_be_bytes([0, *a, *b, *c])).ok()?;
        let kind = KINDS.get(usize::from(*kind)).copied().unwrap_or(Kind::Other);
        Some(Self { len, kind, flags: *flags, stream: u32::from_be_bytes(*id) & U31_MAX })
    }

    pub(super) fn has_flag(self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    /// Writes the frame header, followed by a copy of `payload`. The caller appends a large payload
    /// separately.
    pub(super) fn put(self, out: &mut Outbox, payload: &[u8]) {
        let kind = KINDS.iter().position(|kind| *kind == self.kind).unwrap_or(KINDS.len());
        let kind = u8::try_from(kind).unwrap_or_default();
        let len = u32::try_from(self.len).unwrap_or_default().to_be_bytes();
        let len = len.get(1..).unwrap_or_default();
        out.put_all(&[len, &[kind, self.flags], &self.stream.to_be_bytes(), payload]);
    }
}

/// Writes a complete frame, copying its payload.
pub(super) fn put(out: &mut Outbox, kind: Kind, flags: u8, stream: StreamId, payload: &[u8]) {
    FrameHeader { len: payload.len(), kind, flags, stream }.put(out, payload);
}

/// Writes a `RST_STREAM` frame.
pub(super) fn put_reset(out: &mut Outbox, stream: StreamId, code: ErrorCode) {
    put(out, Kind::Reset, 0, stream, &code.to_u32().to_be_bytes());
}

/// Reads the 31-bit integer at the start of a payload, ignoring the reserved bit.
pub(super) fn read_u31(payload: &[u8]) -> u32 {
    payload.first_chunk().map_or(0, |bytes| u32::from_be_bytes(*bytes) & U31_MAX)
}

const KINDS: [Kind; 10] = [
    Kind::Data,
    Kind::Headers,
    Kind::Priority,
    Kind::Reset,
    Kind::Settings,
    Kind::PushPromise,
    Kind::Ping,
    Kind::GoAway,
    Kind::WindowUpdate,
    Kind::Continuation,
];

impl ErrorCode {
    pub(super) fn to_u32(self) -> u32 {
        match self {
            Self::NoError => 0x0,
            Self::Protocol => 0x1,
            Self::Internal => 0x2,
            Self::FlowControl => 0x3,
            Self::StreamClosed => 0x5,
            Self::FrameSize => 0x6,
            Self::RefusedStream => 0x7,
            Self::Cancel => 0x8,
            Self::Compression => 0x9,
            Self::EnhanceYourCalm => 0xb,
        }
    }

    /// Returns the failure reason that is reported locally when this error code is sent to the
    /// peer.
    pub(super) fn reason(self) -> Reason {
        match self {
            Self::NoError => Reason::Closed,
            Self::Protocol | Self::StreamClosed => Reason::ProtocolError,
            Self::Internal => Reason::Internal,
            Self::FlowControl => Reason::FlowControl,
            Self::FrameSize | Self::Compression => Reason::BadFrame,
            Self::RefusedStream => Reason::StreamLimit,
            Self::Cancel => Reason::Canceled,
            Self::EnhanceYourCalm => Reason::Overloaded,
        }
    }
}
