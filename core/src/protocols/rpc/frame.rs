//! The frame format, and reassembly of frames that arrive in several reads.

use crate::basics::id::StreamId;
use crate::basics::reason::Reason;
use crate::basics::varint;
use crate::protocols::bearer::TOKEN_MAX;
use bytes::{Buf as _, BytesMut};

/// The type of a frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    Hello,
    Request,
    Response,
    Data,
    Trailers,
    End,
    Reset,
    Credit,
    Ping,
    Pong,
    Drain,
    DrainAck,
    /// Carries the number of nodes in the cluster. Older peers skip this frame.
    ClusterSize,
    /// Carries the endpoint's public URLs. Older peers skip this frame.
    Urls,
    /// Carries the agent's renewed token. Older peers skip this frame.
    Token,
    /// Announces whether the agent is paused. Older peers skip this frame.
    Paused,
    /// Asks the agent to open a shortcut (a direct tunnel to an entry node). Older peers skip this
    /// frame.
    Shortcut,
    /// Announces whether the agent's service is healthy. Older peers skip this frame.
    Health,
    /// Reports to an agent who can reach its endpoint. Older peers skip this frame.
    Access,
    /// Announces whether the agent's configuration file is valid. Older peers skip this frame.
    Config,
    /// An unknown extension frame, which the receiver must ignore.
    Skippable,
}

/// A frame header.
#[derive(Clone, Copy, Debug)]
pub(super) struct Header {
    pub(super) kind: Kind,
    /// Whether this frame ends its direction of the stream.
    pub(super) end: bool,
    /// The stream ID, or 0 for a connection-level frame.
    pub(super) stream: StreamId,
    /// The payload length, in bytes.
    pub(super) length: usize,
}

/// The flag that marks the last frame in one direction of a stream.
const FLAG_END: u8 = 0x01;

/// The bit in a frame type that marks it as optional: a receiver that does not support the type
/// ignores the frame.
const SKIPPABLE_TYPE_BIT: u8 = 0x80;

/// The maximum payload length, regardless of flow-control credit.
const PAYLOAD_MAX: u64 = 1 << 31;

/// The maximum payload length of a HELLO frame.
const HELLO_MAX: usize = 4096;

/// The maximum payload length of a URLS frame.
pub(super) const URLS_MAX: usize = 4096;

/// The payload length of a PING or PONG frame.
pub(super) const PING_PAYLOAD_BYTES: usize = 8;

impl Kind {
    const fn code(self) -> u8 {
        match self {
            Self::Hello => 0x00,
            Self::Request => 0x01,
            Self::Response => 0x02,
            Self::Data => 0x03,
            Self::Trailers => 0x04,
            Self::End => 0x05,
            Self::Reset => 0x06,
            Self::Credit => 0x07,
            Self::Ping => 0x08,
            Self::Pong => 0x09,
            Self::Drain => 0x0a,
            Self::DrainAck => 0x0b,
            Self::ClusterSize => 0x81,
            Self::Urls => 0x82,
            Self::Token => 0x83,
            Self::Paused => 0x84,
            Self::Shortcut => 0x85,
            Self::Health => 0x86,
            Self::Access => 0x87,
            Self::Config => 0x88,
            Self::Skippable => SKIPPABLE_TYPE_BIT,
        }
    }

    const fn from_code(code: u8) -> Result<Self, Reason> {
        Ok(match code {
            0x00 => Self::Hello,
            0x01 => Self::Request,
            0x02 => Self::Response,
            0x03 => Self::Data,
            0x04 => Self::Trailers,
            0x05 => Self::End,
            0x06 => Self::Reset,
            0x07 => Self::Credit,
            0x08 => Self::Ping,
            0x09 => Self::Pong,
            0x0a => Self::Drain,
            0x0b => Self::DrainAck,
            0x81 => Self::ClusterSize,
            0x82 => Self::Urls,
            0x83 => Self::Token,
            0x84 => Self::Paused,
            0x85 => Self::Shortcut,
            0x86 => Self::Health,
            0x87 => Self::Access,
            0x88 => Self::Config,
            SKIPPABLE_TYPE_BIT.. => Self::Skippable,
            0x0c..SKIPPABLE_TYPE_BIT => return Err(Reason::ProtocolError),
        })
    }

    /// Returns `true` if frames of this type belong to a stream rather than to the connection.
    const fn is_stream_frame(self) -> bool {
        self.allows_end_flag()
            || matches!(self, Self::Trailers | Self::End | Self::Reset | Self::Credit)
    }

    /// Returns `true` if frames of this type may carry the end flag.
    const fn allows_end_flag(self) -> bool {
        matches!(self, Self::Request | Self::Response | Self::Data)
    }

    /// Returns the minimum and maximum payload length for this frame type.
    const fn payload_length_range(self, block_max: usize) -> (usize, usize) {
        match self {
            Self::Hello => (0, HELLO_MAX),
            Self::Urls => (0, URLS_MAX),
            Self::Access => (2, 2 + 8 * crate::protocols::protection::REPORTED_NODES_MAX),
            Self::Token => (1, TOKEN_MAX),
            Self::Paused | Self::Health | Self::Config => (1, 1),
            Self::Shortcut => (9, 9),
            Self::Request | Self::Response => (1, block_max),
            Self::Trailers => (0, block_max),
            Self::Data => (1, usize::MAX),
            Self::Skippable => (0, usize::MAX),
            Self::End | Self::Drain | Self::DrainAck => (0, 0),
            Self::Reset => (2, 1 + varint::SIZE_MAX),
            Self::Credit | Self::ClusterSize => (1, varint::SIZE_MAX),
            Self::Ping | Self::Pong => (PING_PAYLOAD_BYTES, PING_PAYLOAD_BYTES),
        }
    }
}

impl Header {
    /// Appends the encoded frame header to `out`.
    #[inline]
    pub(super) fn put(self, out: &mut BytesMut) {
        out.extend_from_slice(&[self.kind.code(), if self.end { FLAG_END } else { 0 }]);
        varint::put(out, self.stream.0);
        varint::put(out, varint::to_u64(self.length));
    }

    /// Returns the encoded size of the frame header, in bytes.
    pub(super) fn encoded_len(self) -> usize {
        2 + varint::encoded_len(self.stream.0) + varint::encoded_len(varint::to_u64(self.length))
    }

    /// Parses the frame header at the start of `bytes` and returns it with its size, or `None` if
    /// it is incomplete. An invalid byte is rejected without waiting for the rest of the header.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "lets the caller branch on the frame type only once")]
    fn read(bytes: &[u8], block_max: usize) -> Result<Option<(Self, usize)>, Reason> {
        let Some((&code, rest)) = bytes.split_first() else { return Ok(None) };
        let kind = Kind::from_code(code)?;
        let Some((&flags, rest)) = rest.split_first() else { return Ok(None) };
        let known = if kind.allows_end_flag() { FLAG_END } else { 0 };
        if kind != Kind::Skippable && flags & !known != 0 {
            return Err(Reason::BadFrame);
        }
        let Some((stream, stream_size)) = varint::read(rest)? else { return Ok(None) };
        if kind != Kind::Skippable && kind.is_stream_frame() != (stream != 0) {
            return Err(Reason::BadFrame);
        }
        let rest = rest.get(stream_size..).unwrap_or_default();
        let Some((length, length_size)) = varint::read(rest)? else { return Ok(None) };
        let (min, max) = kind.payload_length_range(block_max);
        let fits = usize::try_from(length).ok().filter(|n| (min..=max).contains(n));
        let Some(length) = fits.filter(|_| length <= PAYLOAD_MAX) else {
            return Err(Reason::BadFrame);
        };
        let end = known != 0 && flags & FLAG_END != 0;
        let size = 2 + stream_size + length_size;
        Ok(Some((Self { kind, end, stream: StreamId(stream), length }, size)))
    }
}

/// The frame parser's state, which determines how the next bytes are interpreted.
#[derive(Clone, Copy, Debug)]
pub(super) enum State {
    /// Reading a frame header.
    Header,
    /// Buffering a payload that is processed once it is complete.
    Payload(Header),
    /// Reading the remaining `remaining` bytes of a DATA frame, which are forwarded as they arrive.
    Data { stream: StreamId, remaining: usize, end: bool },
    /// Discarding the remaining `remaining` bytes of an ignored frame.
    Skip { remaining: usize },
}

/// An incremental frame parser for WebSocket messages that may be split at any byte.
#[derive(Debug)]
pub(super) struct Reader {
    pub(super) state: State,
    /// A partially received header or payload. Stays empty while frames arrive whole.
    partial: BytesMut,
    header_block_max: usize,
}

impl Reader {
    pub(super) fn new(block_max: usize) -> Self {
        Self { state: State::Header, partial: BytesMut::new(), header_block_max: block_max }
    }

    /// Returns `true` at a frame boundary, the only place where a WebSocket message may end.
    pub(super) fn is_at_frame_boundary(&self) -> bool {
        matches!(self.state, State::Header) && self.partial.is_empty()
    }

    /// Frees the reassembly buffer if it is empty.
    pub(super) fn shrink(&mut self) {
        if self.partial.is_empty() {
            self.partial = BytesMut::new();
        }
    }

    /// Sets the parser to discard the next `remaining` bytes.
    pub(super) fn skip(&mut self, remaining: usize) {
        self.state = if remaining == 0 { State::Header } else { State::Skip { remaining } };
    }

    /// Returns the next frame header once it is complete, together with the number of header bytes
    /// that the caller must still remove from the front of `input`. That number is 0 if the header
    /// was reassembled from several reads.
    #[inline]
    pub(super) fn read_header(
        &mut self,
        input: &mut BytesMut,
    ) -> Result<Option<(Header, usize)>, Reason> {
        if self.partial.is_empty()
            && let Some(found) = Header::read(input, self.header_block_max)?
        {
            return Ok(Some(found));
        }
        self.buffer_header(input)
    }

    #[cold]
    fn buffer_header(&mut self, input: &mut BytesMut) -> Result<Option<(Header, usize)>, Reason> {
        while !input.is_empty() {
            self.buffer(input, 1);
            if let Some((header, _)) = Header::read(&self.partial, self.header_block_max)? {
                self.partial.clear();
                return Ok(Some((header, 0)));
            }
        }
        Ok(None)
    }

    /// Moves up to `count` bytes from `input` to the reassembly buffer.
    fn buffer(&mut self, input: &mut BytesMut, count: usize) {
        let count = count.min(input.len());
        self.partial.extend_from_slice(input.get(..count).unwrap_or_default());
        input.advance(count);
    }

    /// Buffers the available part of a `length`-byte payload, and returns the payload once
    /// complete.
    pub(super) fn read_payload(&mut self, input: &mut BytesMut, length: usize) -> Option<BytesMut> {
        self.buffer(input, length - self.partial.len());
        if self.partial.len() < length {
            return None;
        }
        self.state = State::Header;
        Some(core::mem::take(&mut self.partial))
    }
}
