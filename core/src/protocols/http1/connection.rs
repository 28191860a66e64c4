//! Connection logic that the HTTP/1 client and server share: body transfer, raw bytes after a 101,
//! flow-control credit, timeouts and closing.
//!
//! [`client`](super::client) and [`server`](super::server) each own a [`Connection`] and add the
//! logic that depends on message heads. The *parent* is the component that owns the state machine.

use super::body::{Decoded, Decoder, Encoder, LengthMismatch};
use super::framing::BodyFraming;
use super::head::{HeadProgress, ParseError, Syntax};
use crate::basics::limits::Limits;
use crate::basics::machine::next_action;
use crate::basics::outbox::{COPY_MAX, Outbox, take_front};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::{Instant, Monotonic};
use crate::basics::timers::Timers;
use crate::protocols::head::Fields;
use bytes::{Buf as _, BytesMut};

/// One end of an HTTP/1 connection. `A` is the action type of its state machine.
#[derive(Debug)]
pub(super) struct Connection<A> {
    pub(super) limits: Arc<Limits>,
    pub(super) clock: Monotonic,
    pub(super) timers: Timers<Timer>,
    /// Received bytes that have not been parsed yet.
    pub(super) input: BytesMut,
    pub(super) outbox: Outbox,
    pub(super) actions: VecDeque<A>,
    pub(super) read_state: ReadState,
    pub(super) write_state: WriteState,
    /// Whether the peer has sent FIN.
    pub(super) eof: bool,
    /// The flow-control credit: the number of body bytes that may still be delivered to the owner
    /// of this state machine.
    pub(super) credit: usize,
    /// The number of outgoing body bytes that were submitted but not yet reported as written to the
    /// socket with a `Taken` action.
    pub(super) unreported_bytes: usize,
    /// The number of unsent bytes that were discarded when the connection closed.
    discarded_bytes: usize,
}

/// The state of the connection's read side.
#[derive(Debug)]
pub(super) enum ReadState {
    /// No data is expected, because the client has no exchange in progress.
    Idle,
    /// Reading a message head.
    Head(HeadProgress),
    /// The server has paused reading until the owner of this state machine accepts or declines a
    /// protocol upgrade.
    UpgradePending,
    /// Reading a message body.
    Body(Decoder),
    /// The incoming message is complete.
    Done,
    /// Reading raw bytes after a 101 response.
    Raw,
    /// The peer has ended the upgraded stream with FIN.
    RawDone,
    /// All input is discarded.
    Discard,
    /// The connection is closed.
    Closed,
}

/// The state of the connection's write side.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum WriteState {
    /// No exchange is in progress.
    Idle,
    /// Nothing can be written yet. A server is waiting for its final response to be submitted, and
    /// a client is waiting for the response to its upgrade request.
    Awaiting,
    /// Writing a message body.
    Body(Encoder),
    /// The outgoing message is complete, although part of it may still be in the outbox.
    Done,
    /// Writing raw bytes after a 101 response.
    Raw,
    /// This side has ended the upgraded stream with FIN.
    RawDone,
}

/// The timers of an HTTP/1 connection.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Timer {
    /// Limits the wait for the peer's next message head, or for the first byte of that head.
    Head,
    /// Limits the wait for more of the peer's body.
    Body,
    /// Limits the wait for the peer to read queued data.
    Write,
    /// Limits the time without progress after the peer's FIN.
    HalfClose,
    /// Limits the wait for the end of a request whose response is complete. On a server, also
    /// limits the wait for the client's FIN.
    Linger,
}

/// The kind of progress that an input made: data received, written to the socket, or submitted for
/// sending. It decides which timers restart.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Activity {
    /// The peer sent data or FIN.
    Received,
    /// The socket accepted data.
    Sent,
    /// The owner of this state machine submitted part of the outgoing message.
    Submitted,
    NoProgress,
}

/// The reason why a body cannot be read to its end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum BodyError {
    /// The body's framing or trailer section is invalid.
    Invalid(ParseError),
    /// The peer sent FIN before the end of the body.
    Truncated,
}

/// Constructors and accessors for the actions that the client and the server share.
pub(super) trait CommonAction: PartialEq {
    /// The action that sends FIN once the outbox is empty.
    const FINISH: Self;

    fn data(bytes: BytesMut, end: bool) -> Self;
    fn trailers(fields: Fields) -> Self;
    fn written(count: usize) -> Self;
    fn closed(reason: Reason) -> Self;

    /// If this is a `Data` action, returns its bytes and its `end` flag.
    fn as_data(&mut self) -> Option<(&mut BytesMut, &mut bool)>;
}

/// Lets a host drive the HTTP/1 or HTTP/2 machine in the sibling module `$side`. `$truncated` is
/// the input for `Event::Truncated`.
macro_rules! impl_protocol {
    ($side:ident, $truncated:ident) => {
        impl From<$crate::protocols::socket::Event> for super::$side::Input {
            fn from(event: $crate::protocols::socket::Event) -> Self {
                use $crate::protocols::socket::Event;
                match event {
                    Event::Received(bytes) => Self::Received(bytes),
                    Event::Eof => Self::Eof,
                    Event::Truncated => Self::$truncated,
                    Event::Sent(count) => Self::Sent(count),
                    Event::Lost(_) => Self::Lost,
                }
            }
        }

        impl $crate::protocols::socket::Protocol for super::$side::Machine {
            fn finishes(action: &Self::Action) -> bool {
                *action == Self::Action::Finish
            }

            fn closes(action: &Self::Action) -> bool {
                matches!(action, Self::Action::Closed(_))
            }

            fn outbox(&self) -> &$crate::Outbox {
                self.outbox()
            }

            fn read_capacity(&self) -> usize {
                self.read_capacity()
            }

            fn is_cut(&self) -> bool {
                self.was_truncated() || !self.outbox().is_empty()
            }
        }
    };
}
pub(crate) use impl_protocol;

macro_rules! common {
    ($side:ident, $truncated:ident) => {
        impl_protocol!($side, $truncated);

        impl CommonAction for super::$side::Action {
            const FINISH: Self = Self::Finish;

            fn data(bytes: BytesMut, end: bool) -> Self {
                Self::Data { bytes, end }
            }

            fn trailers(fields: Fields) -> Self {
                Self::Trailers(fields)
            }

            fn written(count: usize) -> Self {
                Self::Taken(count)
            }

            fn closed(reason: Reason) -> Self {
                Self::Closed(reason)
            }

            fn as_data(&mut self) -> Option<(&mut BytesMut, &mut bool)> {
                if let Self::Data { bytes, end } = self { Some((bytes, end)) } else { None }
            }
        }
    };
}

// Many servers close without TLS `close_notify`, so the client accepts any FIN, as curl and nginx
// do. A body with a length or chunks still reveals its truncation.
common!(client, Eof);
common!(server, Truncated);

impl<A: CommonAction> Connection<A> {
    pub(super) fn new(now: Instant, limits: Arc<Limits>, read_state: ReadState) -> Self {
        Self {
            limits,
            clock: Monotonic::starting_at(now),
            timers: Timers::new(),
            input: BytesMut::new(),
            outbox: Outbox::new(),
            actions: VecDeque::new(),
            read_state,
            write_state: WriteState::Idle,
            eof: false,
            credit: 0,
            unreported_bytes: 0,
            discarded_bytes: 0,
        }
    }

    /// Decodes the next part of the incoming body. Returns whether more may be available.
    pub(super) fn read_body(&mut self) -> Result<bool, BodyError> {
        let ReadState::Body(decoder) = &mut self.read_state else { return Ok(false) };
        match decoder.next(&mut self.input, self.credit, &self.limits) {
            Decoded::Data(bytes) => {
                self.credit = self.credit.saturating_sub(bytes.len());
                self.emit_data(bytes, false);
                return Ok(true);
            }
            Decoded::Trailers(fields) => {
                self.read_state = ReadState::Done;
                self.actions.push_back(A::trailers(fields));
            }
            Decoded::Invalid(flaw) => return Err(BodyError::Invalid(flaw)),
            Decoded::Pending if !self.eof || !self.input.is_empty() => {}
            Decoded::Pending if !decoder.ends_at_close() => return Err(BodyError::Truncated),
            Decoded::End | Decoded::Pending => {
                self.read_state = ReadState::Done;
                self.emit_data(BytesMut::new(), true);
            }
        }
        Ok(false)
    }

    /// Delivers raw bytes of an upgraded connection, up to the flow-control credit. Returns whether
    /// more may be available.
    pub(super) fn read_raw(&mut self) -> bool {
        let count = self.input.len().min(self.credit);
        if count > 0 {
            self.credit -= count;
            let bytes = take_front(&mut self.input, count);
            self.emit_data(bytes, false);
            return true;
        }
        if self.input.is_empty() && self.eof {
            self.read_state = ReadState::RawDone;
            self.emit_data(BytesMut::new(), true);
        }
        false
    }

    /// Removes `count` bytes that the socket has accepted from the outbox.
    pub(super) fn on_sent(&mut self, count: usize) -> Activity {
        let count = count.min(self.outbox.len());
        self.outbox.advance(count);
        if count == 0 { Activity::NoProgress } else { Activity::Sent }
    }

    /// Queues a piece of the outgoing body, or raw bytes after an upgrade. Returns whether this
    /// completes a message.
    pub(super) fn write(&mut self, bytes: BytesMut, end: bool) -> Result<bool, LengthMismatch> {
        match &mut self.write_state {
            WriteState::Body(encoder) => {
                self.unreported_bytes = self.unreported_bytes.saturating_add(bytes.len());
                encoder.encode_data(&mut self.outbox, bytes, end)?;
                return if end { self.write_end(None) } else { Ok(false) };
            }
            WriteState::Raw => {
                self.unreported_bytes = self.unreported_bytes.saturating_add(bytes.len());
                self.outbox.push(bytes);
                if end {
                    self.write_state = WriteState::RawDone;
                    self.actions.push_back(A::FINISH);
                }
            }
            WriteState::Idle | WriteState::Awaiting | WriteState::Done | WriteState::RawDone => {}
        }
        Ok(false)
    }

    /// Ends the outgoing body. Returns `false` if no body was being written.
    pub(super) fn write_end(&mut self, trailers: Option<&Fields>) -> Result<bool, LengthMismatch> {
        let WriteState::Body(encoder) = &mut self.write_state else { return Ok(false) };
        match trailers {
            Some(fields) => encoder.encode_trailers(&mut self.outbox, fields)?,
            None => encoder.end(&mut self.outbox)?,
        }
        self.write_state = WriteState::Done;
        Ok(true)
    }

    /// Emits a `Taken` action for the submitted body bytes that have been written to the socket.
    /// Bytes that could still be in the outbox are reported later.
    pub(super) fn report_written(&mut self) {
        if self.is_closed() {
            return;
        }
        let held = if let WriteState::Body(encoder) = &self.write_state {
            encoder.withheld_len()
        } else {
            0
        };
        let left = self.unreported_bytes.min(self.outbox.len().saturating_add(held));
        let taken = self.unreported_bytes - left;
        self.unreported_bytes = left;
        if taken > 0 {
            self.actions.push_back(A::written(taken));
        }
    }

    /// Closes the connection immediately and discards queued data. The peer sees a TCP reset unless
    /// FIN was sent earlier.
    pub(super) fn close(&mut self, reason: Reason) {
        if self.is_closed() {
            return;
        }
        self.discarded_bytes = self.outbox.len();
        if self.discarded_bytes > 0 {
            // Withdraw the FIN, so that a truncated message does not appear complete.
            self.actions.retain(|action| *action != A::FINISH);
        }
        self.read_state = ReadState::Closed;
        self.write_state = WriteState::Idle;
        self.input = BytesMut::new();
        self.outbox = Outbox::new();
        self.timers.clear_all();
        self.actions.push_back(A::closed(reason));
    }

    /// Gracefully closes a connection that has no queued data and will carry no more requests (RFC
    /// 9112, section 9.5). Closing without FIN would cause a TCP reset, which destroys data that
    /// the peer has not read yet.
    pub(super) fn close_gracefully(&mut self, reason: Reason) {
        self.actions.push_back(A::FINISH);
        self.close(reason);
    }

    /// Runs `timer` with the timeout `span` while `waiting` is true, and stops it otherwise.
    /// `moved` indicates progress, which restarts the timer.
    pub(super) fn update_timer(
        &mut self,
        timer: Timer,
        waiting: bool,
        moved: bool,
        span: Duration,
    ) {
        if !waiting {
            self.timers.clear(timer);
        } else if moved || self.timers.get(timer).is_none() {
            self.timers.set(timer, self.clock.now() + span);
        }
    }

    pub(super) fn poll(&mut self) -> Option<A> {
        let grown = self.actions.capacity() > ACTIONS_CAPACITY_MAX;
        next_action(&mut self.actions, grown)
    }

    /// Returns the read capacity: the number of bytes that the connection can accept now.
    pub(super) fn read_capacity(&self) -> usize {
        let bound = self.limits.head_bytes.max(1);
        match self.read_state {
            _ if self.eof => 0,
            ReadState::Head(_) => bound.saturating_sub(self.input.len()).max(1),
            ReadState::Idle | ReadState::UpgradePending | ReadState::Done => {
                bound.saturating_sub(self.input.len())
            }
            // Bytes beyond the credit have to wait here. Without credit, reading continues so that
            // the end of the body or of the connection is noticed.
            ReadState::Body(_) if self.input.is_empty() => self.credit.max(1),
            ReadState::Raw if self.input.is_empty() => bound,
            ReadState::Discard => bound,
            ReadState::Body(_) | ReadState::Raw | ReadState::RawDone | ReadState::Closed => 0,
        }
    }

    /// Returns whether the connection is waiting for body data from the peer and has flow-control
    /// credit to deliver it.
    pub(super) fn wants_body(&self) -> bool {
        matches!(self.read_state, ReadState::Body(_)) && self.credit > 0 && !self.eof
    }

    pub(super) fn is_closed(&self) -> bool {
        matches!(self.read_state, ReadState::Closed)
    }

    /// Returns whether the connection was closed with unsent data in the outbox.
    pub(super) fn was_truncated(&self) -> bool {
        self.discarded_bytes > 0
    }

    /// Queues a `Data` action. Small pieces are merged into the previous action.
    fn emit_data(&mut self, more: BytesMut, last: bool) {
        if let Some((bytes, end)) = self.actions.back_mut().and_then(A::as_data)
            && !*end
            && (more.is_empty() || bytes.len() + more.len() <= MERGED_DATA_BYTES_MAX)
        {
            bytes.extend_from_slice(&more);
            *end = last;
            return;
        }
        self.actions.push_back(A::data(more, last));
    }
}

impl ReadState {
    /// Returns the read state that follows a head, given the framing of its body.
    pub(super) fn after_head(body: BodyFraming, fields: &Fields, syntax: Syntax) -> Self {
        if body.is_empty() { Self::Done } else { Self::Body(Decoder::new(body, fields, syntax)) }
    }
}

/// The maximum size of a `Data` action that merges small body pieces. Copying a few memory pages is
/// cheaper than passing another action through every layer above.
pub(crate) const MERGED_DATA_BYTES_MAX: usize = 4 * COPY_MAX;

/// An empty action queue is deallocated if its capacity exceeds this number.
const ACTIONS_CAPACITY_MAX: usize = 8;
