//! The WebSocket frame parser, which unmasks payloads and tracks fragmented messages.

use super::codec::{self, Control, HEADER_MAX, Header, MaskingKey, Opcode};
use super::utf8::Utf8Validator;
use super::{Action, Kind};
use crate::basics::outbox::split_front;
use crate::basics::reason::Reason;
use bytes::{Buf as _, BytesMut};

/// An event parsed from the peer's frames.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Event {
    /// Message data or a Pong, to be emitted as an action of the WebSocket state machine.
    Action(Action),
    /// A Ping frame, to be answered by a Pong with the same payload.
    Ping(BytesMut),
    /// The payload of a Close frame.
    Close(BytesMut),
}

/// An incremental parser for incoming frames. It buffers at most one frame header or control
/// payload.
#[derive(Default, Debug)]
pub(super) struct Reader {
    /// Whether incoming frames must be masked. If `false`, they must be unmasked.
    requires_masking: bool,
    /// Whether text messages are accepted. If not, a text frame's header is an error.
    pub(super) accepts_text: bool,
    state: ReadState,
    /// The type of the data message in progress, from its first frame to its last.
    message_kind: Option<Kind>,
    /// The UTF-8 validator for the text message in progress.
    utf8_validator: Utf8Validator,
    /// A partially received frame header or control payload.
    partial: BytesMut,
}

/// The part of a frame that the parser expects next.
#[derive(Clone, Copy, Default, Debug)]
enum ReadState {
    #[default]
    Header,
    Data {
        kind: Kind,
        remaining: u64,
        /// The masking key, rotated to line up with the next payload byte.
        key: Option<MaskingKey>,
        fin: bool,
    },
    Control {
        frame: Control,
        /// The payload length, at most 125 bytes.
        len: usize,
        key: Option<MaskingKey>,
    },
    Refused(Reason),
}

impl Reader {
    /// Creates a parser for a new connection. `masked` is `true` on the server side.
    pub(super) fn new(masked: bool) -> Self {
        Self { requires_masking: masked, accepts_text: true, ..Self::default() }
    }

    /// Consumes the next event from the front of `bytes`, or returns `None` if more bytes are
    /// needed. After an error, the remaining bytes are unparsed and the parser must not be used
    /// again.
    pub(super) fn next(&mut self, bytes: &mut BytesMut) -> Result<Option<Event>, Reason> {
        loop {
            match self.state {
                ReadState::Header if bytes.is_empty() => return Ok(None),
                ReadState::Header => {
                    let Some(header) = self.read_header(bytes)? else { return Ok(None) };
                    self.state = self.begin_frame(header)?;
                }
                ReadState::Data { kind, remaining: 0, fin, .. } => {
                    self.state = ReadState::Header;
                    if fin {
                        return self.end_message(kind).map(Some);
                    }
                }
                ReadState::Data { kind, remaining, key, fin } => {
                    if bytes.is_empty() {
                        return Ok(None);
                    }
                    let piece = self.read_payload(bytes, kind, remaining, key, fin);
                    if !piece.is_empty() {
                        return Ok(Some(Event::Action(Action::Piece { kind, bytes: piece })));
                    }
                }
                ReadState::Control { frame, len, key } => {
                    self.buffer(bytes, len);
                    if self.partial.len() < len {
                        return Ok(None);
                    }
                    self.state = ReadState::Header;
                    return Ok(Some(self.finish_control_frame(frame, key)));
                }
                ReadState::Refused(reason) => return Err(reason),
            }
        }
    }

    /// Returns the next frame header once it is complete.
    fn read_header(&mut self, bytes: &mut BytesMut) -> Result<Option<Header>, Reason> {
        let before = self.partial.len();
        if before == 0 {
            if let Some((used, header)) = codec::parse(bytes) {
                bytes.advance(used);
                return header.map(Some);
            }
            self.buffer(bytes, HEADER_MAX);
            return Ok(None);
        }
        let more = bytes.len().min(HEADER_MAX.saturating_sub(before));
        self.partial.extend_from_slice(bytes.get(..more).unwrap_or_default());
        let Some((used, header)) = codec::parse(&self.partial) else {
            bytes.advance(more);
            return Ok(None);
        };
        // The buffered bytes were an incomplete header, so consume only the bytes that complete it.
        bytes.advance(used.saturating_sub(before));
        self.partial = BytesMut::new();
        header.map(Some)
    }

    /// Moves bytes into the partial-frame buffer until it has `len` bytes or the input runs out.
    fn buffer(&mut self, bytes: &mut BytesMut, len: usize) {
        let more = bytes.len().min(len.saturating_sub(self.partial.len()));
        self.partial.extend_from_slice(bytes.get(..more).unwrap_or_default());
        bytes.advance(more);
    }

    /// Validates a frame header against the masking and fragmentation rules, and returns the parser
    /// state for its payload.
    fn begin_frame(&mut self, header: Header) -> Result<ReadState, Reason> {
        let Header { opcode, fin, len, masking_key: key } = header;
        if key.is_some() != self.requires_masking {
            return Err(Reason::ProtocolError);
        }
        let kind = match (opcode, self.message_kind) {
            (Opcode::Data(Kind::Text), None) if !self.accepts_text => {
                return Err(Reason::UnsupportedData);
            }
            (Opcode::Data(kind), None) | (Opcode::Continue, Some(kind)) => kind,
            (Opcode::Data(_), Some(_)) | (Opcode::Continue, None) => {
                return Err(Reason::ProtocolError);
            }
            (Opcode::Control(frame), _) => {
                let len = usize::try_from(len).expect("the codec rejects oversized control frames");
                return Ok(ReadState::Control { frame, len, key });
            }
        };
        self.message_kind = Some(kind);
        Ok(ReadState::Data { kind, remaining: len, key, fin })
    }

    /// Splits off and unmasks the available part of a data frame's payload. Text is cut before the
    /// first invalid UTF-8 byte, so the result may be empty.
    fn read_payload(
        &mut self,
        bytes: &mut BytesMut,
        kind: Kind,
        left: u64,
        key: Option<MaskingKey>,
        fin: bool,
    ) -> BytesMut {
        let most = usize::try_from(left).unwrap_or(usize::MAX).min(bytes.len());
        let clear = bytes.get_mut(..most).unwrap_or_default();
        let key = key.map(|key| codec::mask(clear, key));
        let good = match kind {
            Kind::Text => self.utf8_validator.validate(clear),
            Kind::Binary => most,
        };
        self.state = if good < most {
            ReadState::Refused(Reason::BadText)
        } else {
            let taken = u64::try_from(most).expect("a buffer is shorter than 2^64 bytes");
            ReadState::Data { kind, remaining: left - taken, key, fin }
        };
        split_front(bytes, good)
    }

    /// Ends the current message. Fails if a text message ends inside a UTF-8 sequence.
    fn end_message(&mut self, kind: Kind) -> Result<Event, Reason> {
        self.message_kind = None;
        if !self.utf8_validator.is_complete() {
            return Err(Reason::BadText);
        }
        Ok(Event::Action(Action::MessageEnd { kind }))
    }

    /// Unmasks the buffered payload of a complete control frame and returns its event.
    fn finish_control_frame(&mut self, frame: Control, key: Option<MaskingKey>) -> Event {
        let mut payload = core::mem::take(&mut self.partial);
        if let Some(key) = key {
            codec::mask(&mut payload, key);
        }
        match frame {
            Control::Close => Event::Close(payload),
            Control::Ping => Event::Ping(payload),
            Control::Pong => Event::Action(Action::Pong(payload)),
        }
    }
}
