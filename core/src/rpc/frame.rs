//! The frame grammar, and the gathering of frames that come in pieces.

use crate::auth::TOKEN_MAX;
use crate::id::StreamId;
use crate::reason::Reason;
use crate::varint;
use bytes::{Buf as _, BytesMut};

/// What a frame says.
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
    /// Peers of older versions skip it.
    Nodes,
    /// So of this one.
    Urls,
    /// And of this.
    Token,
    /// And of this.
    Paused,
    /// And of this.
    Shortcut,
    /// Not known here, and made to be ignored by those who do not know it.
    Skippable,
}

/// What stands before a payload.
#[derive(Clone, Copy, Debug)]
pub(super) struct Header {
    pub(super) kind: Kind,
    /// The last frame of its direction of the call.
    pub(super) end: bool,
    /// 0 for frames that concern the connection.
    pub(super) stream: StreamId,
    /// Bytes of payload.
    pub(super) length: usize,
}

/// Set in the flags of the last frame of a direction.
const FLAG_END: u8 = 0x01;

/// Set in the types that a receiver who does not know them ignores.
const SKIPPABLE: u8 = 0x80;

/// No payload is longer, whatever the credit.
const LENGTH_MAX: u64 = 1 << 31;

/// Bytes of the longest hello.
const HELLO_MAX: usize = 4096;

/// Bytes of the longest list of URLs.
pub(super) const URLS_MAX: usize = 4096;

/// Bytes of a ping's payload.
pub(super) const TOKEN_SIZE: usize = 8;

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
            Self::Nodes => 0x81,
            Self::Urls => 0x82,
            Self::Token => 0x83,
            Self::Paused => 0x84,
            Self::Shortcut => 0x85,
            Self::Skippable => SKIPPABLE,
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
            0x81 => Self::Nodes,
            0x82 => Self::Urls,
            0x83 => Self::Token,
            0x84 => Self::Paused,
            0x85 => Self::Shortcut,
            SKIPPABLE.. => Self::Skippable,
            0x0c..SKIPPABLE => return Err(Reason::ProtocolError),
        })
    }

    /// Whether the frame belongs to a call.
    const fn on_stream(self) -> bool {
        match self {
            Self::Request
            | Self::Response
            | Self::Data
            | Self::Trailers
            | Self::End
            | Self::Reset
            | Self::Credit => true,
            Self::Hello
            | Self::Ping
            | Self::Pong
            | Self::Drain
            | Self::DrainAck
            | Self::Nodes
            | Self::Urls
            | Self::Token
            | Self::Paused
            | Self::Shortcut
            | Self::Skippable => false,
        }
    }

    /// Whether the frame may carry the end flag.
    const fn may_end(self) -> bool {
        match self {
            Self::Request | Self::Response | Self::Data => true,
            Self::Hello
            | Self::Trailers
            | Self::End
            | Self::Reset
            | Self::Credit
            | Self::Ping
            | Self::Pong
            | Self::Drain
            | Self::DrainAck
            | Self::Nodes
            | Self::Urls
            | Self::Token
            | Self::Paused
            | Self::Shortcut
            | Self::Skippable => false,
        }
    }

    /// The shortest and the longest payload.
    const fn lengths(self, block_max: usize) -> (usize, usize) {
        match self {
            Self::Hello => (0, HELLO_MAX),
            Self::Urls => (0, URLS_MAX),
            Self::Token => (1, TOKEN_MAX),
            Self::Paused => (1, 1),
            Self::Shortcut => (9, 9),
            Self::Request | Self::Response => (1, block_max),
            Self::Trailers => (0, block_max),
            Self::Data => (1, usize::MAX),
            Self::Skippable => (0, usize::MAX),
            Self::End | Self::Drain | Self::DrainAck => (0, 0),
            Self::Reset => (2, 1 + varint::SIZE_MAX),
            Self::Credit | Self::Nodes => (1, varint::SIZE_MAX),
            Self::Ping | Self::Pong => (TOKEN_SIZE, TOKEN_SIZE),
        }
    }
}

impl Header {
    /// Appends it.
    #[inline]
    pub(super) fn put(self, out: &mut BytesMut) {
        out.extend_from_slice(&[self.kind.code(), if self.end { FLAG_END } else { 0 }]);
        varint::put(out, self.stream.0);
        varint::put(out, varint::wide(self.length));
    }

    /// How many bytes that takes.
    pub(super) fn size(self) -> usize {
        2 + varint::size(self.stream.0) + varint::size(varint::wide(self.length))
    }

    /// The header at the front of `bytes` and its size; `None` if more bytes are needed. A byte
    /// that is wrong is refused as soon as it is there.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "so the kind is told apart once")]
    fn read(bytes: &[u8], block_max: usize) -> Result<Option<(Self, usize)>, Reason> {
        let Some((&code, rest)) = bytes.split_first() else { return Ok(None) };
        let kind = Kind::from_code(code)?;
        let Some((&flags, rest)) = rest.split_first() else { return Ok(None) };
        let known = if kind.may_end() { FLAG_END } else { 0 };
        if kind != Kind::Skippable && flags & !known != 0 {
            return Err(Reason::BadFrame);
        }
        let Some((stream, stream_size)) = varint::read(rest)? else { return Ok(None) };
        if kind != Kind::Skippable && kind.on_stream() != (stream != 0) {
            return Err(Reason::BadFrame);
        }
        let rest = rest.get(stream_size..).unwrap_or_default();
        let Some((length, length_size)) = varint::read(rest)? else { return Ok(None) };
        let (min, max) = kind.lengths(block_max);
        let fits = usize::try_from(length).ok().filter(|n| (min..=max).contains(n));
        let Some(length) = fits.filter(|_| length <= LENGTH_MAX) else {
            return Err(Reason::BadFrame);
        };
        let end = known != 0 && flags & FLAG_END != 0;
        let size = 2 + stream_size + length_size;
        Ok(Some((Self { kind, end, stream: StreamId(stream), length }, size)))
    }
}

/// What the next bytes of the stream are.
#[derive(Clone, Copy, Debug)]
pub(super) enum State {
    /// A header, or more of one.
    Header,
    /// More of a payload that is read when it is whole.
    Payload(Header),
    /// So many more of a data frame, which are passed on as they come.
    Data { stream: StreamId, left: usize, end: bool },
    /// So many that mean nothing.
    Skip { left: usize },
}

/// Where a message stands, which arrives in any pieces, and what it has brought of a frame that is cut.
#[derive(Debug)]
pub(super) struct Reader {
    pub(super) state: State,
    /// A header or payload that has begun to arrive. Empty when whole frames arrive.
    held: BytesMut,
    block_max: usize,
}

impl Reader {
    pub(super) fn new(block_max: usize) -> Self {
        Self { state: State::Header, held: BytesMut::new(), block_max }
    }

    /// Whether a message may end here.
    pub(super) fn between_frames(&self) -> bool {
        matches!(self.state, State::Header) && self.held.is_empty()
    }

    /// Gives back memory that is not needed between frames.
    pub(super) fn shrink(&mut self) {
        if self.held.is_empty() {
            self.held = BytesMut::new();
        }
    }

    /// Passes over so many bytes.
    pub(super) fn skip(&mut self, left: usize) {
        self.state = if left == 0 { State::Header } else { State::Skip { left } };
    }

    /// The next header once it is complete, and how many of its bytes are still the front of `input`.
    #[inline]
    pub(super) fn header(
        &mut self,
        input: &mut BytesMut,
    ) -> Result<Option<(Header, usize)>, Reason> {
        if self.held.is_empty()
            && let Some(found) = Header::read(input, self.block_max)?
        {
            return Ok(Some(found));
        }
        self.gather_header(input)
    }

    #[cold]
    fn gather_header(&mut self, input: &mut BytesMut) -> Result<Option<(Header, usize)>, Reason> {
        while !input.is_empty() {
            self.hold(input, 1);
            if let Some((header, _)) = Header::read(&self.held, self.block_max)? {
                self.held.clear();
                return Ok(Some((header, 0)));
            }
        }
        Ok(None)
    }

    /// Moves up to `count` bytes of `input` to what is held.
    fn hold(&mut self, input: &mut BytesMut, count: usize) {
        let count = count.min(input.len());
        self.held.extend_from_slice(input.get(..count).unwrap_or_default());
        input.advance(count);
    }

    /// Takes what has come of a payload of so many bytes, and returns it once that is all.
    pub(super) fn payload(&mut self, input: &mut BytesMut, length: usize) -> Option<BytesMut> {
        self.hold(input, length - self.held.len());
        if self.held.len() < length {
            return None;
        }
        self.state = State::Header;
        Some(core::mem::take(&mut self.held))
    }
}
