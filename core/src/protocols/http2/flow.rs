//! Buffering and flow control for the incoming and outgoing bodies of an HTTP/2 stream.

use super::connection::INITIAL_WINDOW;
use super::frame::{ErrorCode, PAYLOAD_MAX, U31_MAX};
use super::read_ahead::{Conditions, ReadAhead};
use crate::basics::outbox::{COPY_MAX, enqueue_body_chunk, split_front};
use crate::basics::prelude::*;
use crate::basics::varint::to_u64;
use crate::protocols::head::Fields;

/// The lifecycle state of a body.
#[derive(Default, Debug)]
pub(super) enum BodyState {
    /// The message head has not been received or sent yet.
    #[default]
    AwaitingHead,
    /// The body has not ended yet.
    Open,
    Ended,
    Trailers(Box<Fields>),
    /// The end of the body has been passed on: emitted as an action if the body is incoming, or
    /// written to the outbox if it is outgoing.
    Forwarded,
}

/// A body that is received from the peer.
#[derive(Default, Debug)]
pub(super) struct IncomingBody {
    /// Received data that is buffered until the body's consumer grants flow-control credit.
    buffer: BytesMut,
    /// The flow-control credit: the number of bytes that the body's consumer can still accept.
    credit: usize,
    /// The stream's receive window: the number of bytes that the peer may still send.
    window: usize,
    /// The number of bytes remaining, if the head declares a length.
    remaining: Option<u64>,
    state: BodyState,
    /// Whether delivery is paused until the response accepts or declines a WebSocket upgrade.
    paused: bool,
    /// Whether further data is discarded.
    is_discarding: bool,
    read_ahead: Option<Box<ReadAhead>>,
}

/// A piece of a body, or the trailers that end it.
#[derive(Debug)]
pub(super) enum BodyPart {
    Data(BytesMut, bool),
    Trailers(Fields),
}

/// How much of an incoming body is buffered before its consumer has granted any credit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum BufferedBody {
    /// The whole body, which has this length and no trailers.
    Whole(usize),
    /// A part, and the rest may follow without credit.
    Partial,
    /// A part that fills the window, or a body with trailers.
    Streamed,
}

impl IncomingBody {
    /// Creates an incoming body with a receive window of `window` bytes and an optional declared
    /// length. If `end` is set, the message has no body.
    pub(super) fn new(window: usize, remaining: Option<u64>, end: bool) -> Self {
        let end = if end { BodyState::Forwarded } else { BodyState::Open };
        Self { window, remaining, state: end, ..Self::default() }
    }

    /// Creates the body of a response whose head has not arrived yet.
    pub(super) fn awaiting_head(window: usize) -> Self {
        Self { window, state: BodyState::AwaitingHead, ..Self::default() }
    }

    /// Starts the body when its head arrives, with an optional declared length. If `end` is set,
    /// the message has no body.
    pub(super) fn begin(&mut self, remaining: Option<u64>, end: bool) -> Result<(), ErrorCode> {
        if end && remaining.is_some_and(|remaining| remaining > 0) {
            return Err(ErrorCode::Protocol);
        }
        self.remaining = remaining;
        self.state = if end { BodyState::Forwarded } else { BodyState::Open };
        Ok(())
    }

    /// Pauses or resumes the delivery of buffered body data.
    pub(super) fn set_paused(&mut self, paused: bool) {
        self.paused = paused;
    }

    /// Discards buffered data and all data that arrives later.
    pub(super) fn discard(&mut self) {
        self.buffer = BytesMut::new();
        self.is_discarding = true;
    }

    /// Checks a DATA frame against the stream's state, window and declared length. `count` is the
    /// frame's payload size, and `padding` is the part of it that is not body data.
    pub(super) fn begin_frame(&mut self, count: usize, padding: usize) -> Result<(), ErrorCode> {
        if !self.is_open() {
            return Err(if self.has_ended() {
                ErrorCode::StreamClosed
            } else {
                ErrorCode::Protocol
            });
        }
        self.window = self.window.checked_sub(count).ok_or(ErrorCode::FlowControl)?;
        if let Some(remaining) = &mut self.remaining {
            let data = u64::try_from(count.saturating_sub(padding)).unwrap_or(u64::MAX);
            *remaining = remaining.checked_sub(data).ok_or(ErrorCode::Protocol)?;
        }
        Ok(())
    }

    /// Buffers received body data. Data that cannot be delivered immediately is copied, because a
    /// slice would keep the whole read buffer alive and use more memory than the window allows.
    pub(super) fn push_data(&mut self, bytes: BytesMut) {
        if self.is_discarding {
            return;
        }
        if self.buffer.is_empty() && bytes.len() <= self.usable_credit() {
            self.buffer = bytes;
        } else {
            self.buffer.extend_from_slice(&bytes);
        }
    }

    /// Ends the body. Fails if it has already ended or is shorter than declared.
    pub(super) fn finish(&mut self, trailers: Option<Fields>) -> Result<(), ErrorCode> {
        if !self.is_open() {
            return Err(ErrorCode::StreamClosed);
        }
        if self.remaining.is_some_and(|remaining| remaining > 0) {
            return Err(ErrorCode::Protocol);
        }
        self.state =
            trailers.map_or(BodyState::Ended, |fields| BodyState::Trailers(Box::new(fields)));
        Ok(())
    }

    /// Adds `more` bytes of flow-control credit. Returns whether the credit was zero before.
    pub(super) fn add_credit(&mut self, more: usize) -> bool {
        let before = self.credit;
        self.credit = before.saturating_add(more);
        before == 0
    }

    /// Returns the next piece of the body to deliver, no larger than the flow-control credit.
    pub(super) fn take_body_part(&mut self) -> Option<BodyPart> {
        let count = self.buffer.len().min(self.usable_credit());
        if self.paused || self.is_discarding || count == 0 && !self.buffer.is_empty() {
            return None;
        }
        self.credit -= count;
        if let Some(read_ahead) = &mut self.read_ahead {
            read_ahead.on_delivered(count);
        }
        let bytes = split_front(&mut self.buffer, count);
        if !self.buffer.is_empty() {
            return (count > 0).then_some(BodyPart::Data(bytes, false));
        }
        match core::mem::replace(&mut self.state, BodyState::Forwarded) {
            BodyState::Ended => Some(BodyPart::Data(bytes, true)),
            end @ BodyState::Trailers(_) if !bytes.is_empty() => {
                self.state = end;
                Some(BodyPart::Data(bytes, false))
            }
            BodyState::Trailers(fields) => Some(BodyPart::Trailers(*fields)),
            end @ (BodyState::AwaitingHead | BodyState::Open | BodyState::Forwarded) => {
                self.state = end;
                (!bytes.is_empty()).then_some(BodyPart::Data(bytes, false))
            }
        }
    }

    /// Returns whether the body may exceed a window of `initial_window` bytes, and has no read-ahead
    /// yet.
    pub(super) fn needs_read_ahead(&self, initial_window: usize) -> bool {
        self.read_ahead.is_none()
            && self.is_open()
            && self.remaining.is_none_or(|remaining| remaining > to_u64(initial_window))
    }

    pub(super) fn set_read_ahead(&mut self, read_ahead: ReadAhead) {
        self.read_ahead = Some(Box::new(read_ahead));
    }

    /// Grows the receive window and returns the increment for `WINDOW_UPDATE`, or 0 if the
    /// increment is too small to be worth a frame. The window plus the buffered data should equal
    /// the consumer's credit, or the initial window plus the read-ahead if that is larger.
    pub(super) fn take_window_update(&mut self, conditions: Conditions) -> u32 {
        if !self.is_open() || self.is_discarding {
            return 0;
        }
        let mut least = conditions.initial_window;
        if let Some(read_ahead) = &mut self.read_ahead {
            read_ahead.tune(conditions, self.buffer.len());
            least += read_ahead.bytes();
        }
        let most = usize::try_from(U31_MAX).unwrap_or(usize::MAX);
        let wanted = self.credit.max(least).min(most).saturating_sub(self.buffer.len());
        let more = wanted.saturating_sub(self.window);
        if more < conditions.initial_window / 2 {
            return 0;
        }
        self.window += more;
        u32::try_from(more).unwrap_or(U31_MAX)
    }

    /// Opens the receive window so far that the peer can send the rest of its body. Returns the
    /// increment.
    pub(super) fn open_window_fully(&mut self) -> u32 {
        // Use only half of the maximum window. The peer may not have applied our initial window
        // size yet, and adding it must not overflow the window.
        let more = (U31_MAX / 2).saturating_sub(u32::try_from(self.window).unwrap_or(U31_MAX));
        self.window += usize::try_from(more).unwrap_or_default();
        more
    }

    /// Returns how much of the body is buffered. Only meaningful before any credit is granted.
    pub(super) fn buffered(&self) -> BufferedBody {
        match self.state {
            BodyState::Ended => BufferedBody::Whole(self.buffer.len()),
            BodyState::Open if self.buffer.len() < INITIAL_WINDOW => BufferedBody::Partial,
            BodyState::AwaitingHead
            | BodyState::Open
            | BodyState::Trailers(_)
            | BodyState::Forwarded => BufferedBody::Streamed,
        }
    }

    /// Returns the number of bytes that wait for the consumer's credit.
    pub(super) fn buffered_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Returns whether the message head has yet to arrive.
    pub(super) fn is_awaiting_head(&self) -> bool {
        matches!(self.state, BodyState::AwaitingHead)
    }

    /// Returns whether the peer has ended the body.
    pub(super) fn has_ended(&self) -> bool {
        !matches!(self.state, BodyState::AwaitingHead | BodyState::Open)
    }

    /// Returns whether the peer may send body data.
    pub(super) fn is_open(&self) -> bool {
        matches!(self.state, BodyState::Open)
    }

    /// Returns whether the body has not ended and its consumer is ready for more data.
    pub(super) fn wants_data(&self) -> bool {
        self.is_open() && self.usable_credit() > 0
    }

    fn usable_credit(&self) -> usize {
        if self.paused || self.is_discarding { 0 } else { self.credit }
    }

    /// Returns whether nothing is left to deliver, because the body was delivered completely or is
    /// discarded.
    pub(super) fn is_forwarded(&self) -> bool {
        self.is_discarding || matches!(self.state, BodyState::Forwarded)
    }
}

/// A body that is sent to the peer.
#[derive(Default, Debug)]
pub(super) struct OutgoingBody {
    queue: VecDeque<BytesMut>,
    /// The number of bytes in the queue.
    queued_bytes: usize,
    /// The stream's send window. It can be negative if the peer has reduced the initial window size
    /// (RFC 9113, section 6.9.2).
    pub(super) window: i64,
    /// The number of body bytes that have yet to be submitted, if the head declares a length.
    remaining: Option<u64>,
    state: BodyState,
    /// Whether the message must not have a body, so that submitted data is discarded.
    pub(super) bodiless: bool,
}

/// The error for a body whose length differs from the declared length.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct LengthMismatch;

impl OutgoingBody {
    /// Creates an outgoing body with a send window of `window` bytes.
    pub(super) fn new(window: i64) -> Self {
        Self { window, ..Self::default() }
    }

    /// Starts the body when its head is sent, with an optional declared length. If `end` is set,
    /// the message has no body.
    pub(super) fn begin(
        &mut self,
        remaining: Option<u64>,
        end: bool,
    ) -> Result<(), LengthMismatch> {
        if end && remaining.is_some_and(|remaining| remaining > 0) {
            return Err(LengthMismatch);
        }
        self.remaining = remaining;
        self.state = if end { BodyState::Forwarded } else { BodyState::Open };
        Ok(())
    }

    /// Queues a piece of the body. Fails if it exceeds the declared length.
    pub(super) fn write(&mut self, bytes: BytesMut) -> Result<(), LengthMismatch> {
        if !self.is_open() || bytes.is_empty() || self.bodiless {
            return Ok(());
        }
        if let Some(remaining) = &mut self.remaining {
            let count = u64::try_from(bytes.len()).unwrap_or(u64::MAX);
            *remaining = remaining.checked_sub(count).ok_or(LengthMismatch)?;
        }
        self.queued_bytes = self.queued_bytes.saturating_add(bytes.len());
        match self.queue.back_mut() {
            Some(last) if last.len() + bytes.len() <= COPY_MAX => last.extend_from_slice(&bytes),
            _ => enqueue_body_chunk(&mut self.queue, bytes),
        }
        Ok(())
    }

    /// Ends the body. Fails if it is shorter than declared.
    pub(super) fn finish(&mut self, trailers: Option<Fields>) -> Result<(), LengthMismatch> {
        if !self.is_open() {
            return Ok(());
        }
        if self.remaining.is_some_and(|remaining| remaining > 0) {
            return Err(LengthMismatch);
        }
        self.state =
            trailers.map_or(BodyState::Ended, |fields| BodyState::Trailers(Box::new(fields)));
        Ok(())
    }

    /// Returns the length of the next DATA frame and whether it ends the stream, or `None` if no
    /// frame can be sent. The last frame may be empty. Trailers are sent separately, after all
    /// data.
    pub(super) fn next_frame_len(&self, window: i64) -> Option<(usize, bool)> {
        let window = usize::try_from(self.window.min(window)).unwrap_or_default();
        let count = self.queued_bytes.min(window).min(PAYLOAD_MAX);
        let last = count == self.queued_bytes && matches!(self.state, BodyState::Ended);
        (count > 0 || last).then_some((count, last))
    }

    /// Dequeues `count` bytes for a DATA frame, and passes them to the callback `put` piece by
    /// piece. Call [`next_frame_len`](Self::next_frame_len) first to get the frame's length.
    pub(super) fn take_data(&mut self, count: usize, mut put: impl FnMut(BytesMut)) {
        let mut left = count;
        while left > 0
            && let Some(mut piece) = self.queue.pop_front()
        {
            if piece.len() > left {
                let rest = piece.split_off(left);
                self.queue.push_front(rest);
            }
            left = left.saturating_sub(piece.len());
            put(piece);
        }
        self.queued_bytes = self.queued_bytes.saturating_sub(count);
        self.window -= i64::try_from(count).unwrap_or(i64::MAX);
        if self.queued_bytes == 0 && matches!(self.state, BodyState::Ended) {
            self.state = BodyState::Forwarded;
        }
    }

    /// Takes the trailers once all data has been dequeued.
    pub(super) fn take_trailers(&mut self) -> Option<Fields> {
        if self.queued_bytes > 0 || !matches!(self.state, BodyState::Trailers(_)) {
            return None;
        }
        match core::mem::replace(&mut self.state, BodyState::Forwarded) {
            BodyState::Trailers(fields) => Some(*fields),
            BodyState::AwaitingHead | BodyState::Open | BodyState::Ended | BodyState::Forwarded => {
                None
            }
        }
    }

    /// Discards the queued data and ends the body.
    pub(super) fn discard(&mut self) {
        self.queue = VecDeque::new();
        self.queued_bytes = 0;
        self.state = BodyState::Forwarded;
    }

    /// Returns the number of bytes that wait to be framed.
    pub(super) const fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    /// Returns whether more body data may still be submitted for sending.
    pub(super) fn is_open(&self) -> bool {
        matches!(self.state, BodyState::Open)
    }

    /// Returns whether the whole body has been moved to the outbox or discarded.
    pub(super) fn is_forwarded(&self) -> bool {
        matches!(self.state, BodyState::Forwarded)
    }

    /// Returns whether data or the end of the body is waiting to be framed.
    pub(super) fn has_pending(&self) -> bool {
        self.queued_bytes > 0 || matches!(self.state, BodyState::Ended | BodyState::Trailers(_))
    }
}
