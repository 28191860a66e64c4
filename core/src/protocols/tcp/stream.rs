//! One socket of a forwarded TCP connection.

use super::websocket::{Message, WebSocket};
use crate::basics::limits::Limits;
use crate::basics::machine::{Machine as _, next_action};
use crate::basics::outbox::{Outbox, input_memory_bytes, release_read_buffer, split_front};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::seed::Seed;
use crate::basics::time::Instant;
use crate::protocols::socket::Event;
use crate::protocols::ws;
use bytes::{Buf as _, BytesMut};

/// The state machine of a socket whose bytes are forwarded, either raw or in WebSocket messages.
///
/// It passes on received bytes as far as its owner grants credit, keeps the two directions
/// independent, and distinguishes a clean end from a reset. It holds at most one read beyond the
/// credit, and no buffer while it is idle. An open stream has no timeout.
#[derive(Debug)]
pub struct Stream {
    framing: Framing,
    state: State,
    /// Received data for which there is no credit yet.
    input: BytesMut,
    credit: usize,
    /// The number of bytes passed to [`send`](Self::send) and not yet reported as written.
    unreported_bytes: usize,
    inbound: Inbound,
    /// Whether the owner has ended the outbound direction.
    outbound_ended: bool,
    /// Whether the socket has received a FIN.
    eof: bool,
    shutdown: Shutdown,
    /// After [`reset`](Self::reset), how long the socket may take to accept more of the output.
    flush_timeout: Option<Duration>,
    actions: VecDeque<Action>,
    limits: Arc<Limits>,
}

/// An output of a [`Stream`].
#[derive(PartialEq, Eq, Debug)]
pub enum Action {
    /// The peer sent data, within the granted credit.
    Data {
        /// The bytes, which may be a slice of a large read buffer. Empty only if `end` is set.
        bytes: BytesMut,
        /// Whether the peer's direction has ended.
        end: bool,
    },
    /// The socket accepted this many of the bytes passed to [`Stream::send`].
    Written(usize),
    /// The peer reset the connection, or the connection broke. No more data follows.
    Reset(Reason),
    /// Send FIN once the outbox is empty.
    Finish,
    /// Close the socket. This is the last action. The end is clean unless the stream was reset,
    /// aborted or refused.
    Closed,
}

#[derive(Debug)]
enum Framing {
    Raw(Outbox),
    WebSocket(Box<WebSocket>),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    /// Nothing is passed on yet, not even the end of the peer's direction.
    Waiting,
    Open,
    /// The remaining raw output is being written, until the deadline at the latest. A TCP reset
    /// follows.
    Aborting(Instant),
    /// An error response and FIN are being sent. Input is discarded until the peer's FIN or the
    /// deadline, so that a TCP reset does not destroy the response.
    Refusing(Instant),
    /// The WebSocket's closing handshake is in progress.
    Closing,
    Closed,
}

/// The state of the peer's direction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Inbound {
    Open,
    /// The end has arrived, but has not been passed on.
    Ending,
    Ended,
}

/// The state of the socket's write side.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Shutdown {
    NotRequested,
    Requested,
    /// The socket was closed with unsent output.
    Aborted,
}

impl Stream {
    /// Creates a stream that waits for [`open_raw`](Self::open_raw). `input` and `outbox` hold the
    /// bytes that a preceding handshake left unread and unsent.
    pub fn new(mut input: BytesMut, outbox: Outbox, limits: Arc<Limits>) -> Self {
        release_read_buffer(&mut input);
        Self {
            framing: Framing::Raw(outbox),
            state: State::Waiting,
            input,
            credit: 0,
            unreported_bytes: 0,
            inbound: Inbound::Open,
            outbound_ended: false,
            eof: false,
            shutdown: Shutdown::NotRequested,
            flush_timeout: None,
            actions: VecDeque::new(),
            limits,
        }
    }

    /// Returns the outbox of a stream that is still waiting, to add a response or header. Those
    /// bytes are not reported as [`Action::Written`].
    pub fn preamble_outbox(&mut self) -> Option<&mut Outbox> {
        match &mut self.framing {
            Framing::Raw(outbox) => Some(outbox).filter(|_| self.state == State::Waiting),
            Framing::WebSocket(_) => None,
        }
    }

    /// Starts forwarding raw bytes.
    pub fn open_raw(&mut self, now: Instant) {
        if self.state == State::Waiting {
            self.state = State::Open;
            self.advance(now);
        }
    }

    /// Starts forwarding bytes in WebSocket messages. `seed` generates a client's masking keys.
    pub fn open_websocket(&mut self, now: Instant, role: ws::Role, seed: &Seed) {
        let Some(outbox) = self.preamble_outbox().map(core::mem::take) else { return };
        let mut machine = ws::Machine::new(role, seed, Arc::clone(&self.limits), outbox);
        machine.handle(now, ws::Input::Received(core::mem::take(&mut self.input)));
        if self.eof {
            machine.handle(now, ws::Input::Eof);
        }
        self.inbound = Inbound::Open;
        self.framing = Framing::WebSocket(Box::new(WebSocket::new(now, machine, role)));
        self.open_raw(now);
    }

    /// Closes a waiting stream gracefully, after the error response in its
    /// [preamble](Self::preamble_outbox).
    pub fn refuse(&mut self, now: Instant) {
        if self.state == State::Waiting {
            self.state = State::Refusing(now + self.limits.linger_timeout);
            self.finish();
            self.advance(now);
        }
    }

    /// Handles a socket event.
    pub fn on_socket_event(&mut self, now: Instant, event: Event) {
        if self.state == State::Closed {
            return;
        }
        self.eof |= matches!(event, Event::Eof | Event::Truncated);
        if let (State::Aborting(until), Some(timeout)) = (&mut self.state, self.flush_timeout) {
            if matches!(event, Event::Sent(1..)) {
                *until = now + timeout;
            } else if matches!(event, Event::Received(_)) {
                // The peer must learn soon that nothing receives its data.
                *until = (*until).min(now + self.limits.linger_timeout);
            }
        }
        match (&mut self.framing, event) {
            (_, Event::Lost(_)) => return self.on_socket_lost(),
            // An attacker could have forged this FIN. After a refusal, no data can be lost.
            (Framing::Raw(_), Event::Truncated) if !matches!(self.state, State::Refusing(_)) => {
                return self.on_socket_lost();
            }
            (Framing::Raw(_), Event::Eof | Event::Truncated) => {
                if self.inbound == Inbound::Open {
                    self.inbound = Inbound::Ending;
                }
            }
            (Framing::Raw(_), Event::Received(bytes)) => self.input.unsplit(bytes),
            (Framing::Raw(outbox), Event::Sent(count)) => outbox.advance(count.min(outbox.len())),
            (Framing::WebSocket(ws), Event::Eof | Event::Truncated) => {
                ws.machine.handle(now, ws::Input::Eof);
            }
            (Framing::WebSocket(ws), Event::Received(bytes)) => {
                ws.machine.handle(now, ws::Input::Received(bytes));
            }
            (Framing::WebSocket(ws), Event::Sent(count)) => {
                let count = count.min(ws.machine.outbox().len());
                ws.machine.handle(now, ws::Input::Sent(count));
            }
        }
        self.advance(now);
    }

    /// Allows `count` more bytes to be passed on as [`Action::Data`].
    pub fn add_credit(&mut self, now: Instant, count: usize) {
        self.credit = self.credit.saturating_add(count);
        self.advance(now);
    }

    /// Sends data on an open stream, and then ends the outbound direction if `end` is set. The
    /// caller bounds the outbox, by sending more only as [`Action::Written`] arrives.
    pub fn send(&mut self, now: Instant, bytes: BytesMut, end: bool) {
        if self.state != State::Open || self.outbound_ended {
            return;
        }
        self.unreported_bytes = self.unreported_bytes.saturating_add(bytes.len());
        self.outbound_ended = end;
        match &mut self.framing {
            Framing::WebSocket(ws) => ws.send(now, bytes, end),
            Framing::Raw(outbox) => {
                outbox.push(bytes);
                if end {
                    self.finish();
                }
            }
        }
        if end {
            self.advance(now);
        }
    }

    /// Passes on a reset from the other end of the connection. The data that was already sent is
    /// written first, for as long as the socket makes progress.
    pub fn reset(&mut self, now: Instant, reason: Reason) {
        if self.is_active() {
            let timeout = super::flush_timeout(&self.limits, self.outbound_ended);
            self.flush_timeout = Some(timeout);
            self.start_closing(now, reason, timeout);
        }
    }

    /// Resets the connection, after a short attempt to write the data that was already sent. After
    /// [`reset`](Self::reset), gives up on that data.
    pub fn abort(&mut self, now: Instant, reason: Reason) {
        if self.is_active() {
            self.start_closing(now, reason, self.limits.linger_timeout);
        } else if self.flush_timeout.take().is_some() && self.state != State::Closed {
            self.close();
        }
    }

    /// Resets the connection without an attempt to write the data that was already sent.
    pub(crate) fn discard(&mut self) {
        if self.state != State::Closed {
            self.close();
        }
    }

    /// Fires expired timers.
    pub fn tick(&mut self, now: Instant) {
        match (self.state, &mut self.framing) {
            (State::Aborting(until) | State::Refusing(until), _) if until <= now => self.close(),
            // Do not tick an open WebSocket: its write timeout would end a connection that is only
            // under backpressure.
            (State::Open, Framing::WebSocket(ws)) => ws.ping_if_due(now),
            (State::Closing, Framing::WebSocket(ws)) => {
                // A stalled peer would never see a FIN behind the unsent data.
                let is_late = ws.machine.deadline().is_some_and(|due| due <= now);
                if is_late && !ws.machine.outbox().is_empty() {
                    return self.close();
                }
                ws.machine.tick(now);
                self.advance(now);
            }
            _ => {}
        }
    }

    /// Returns the next action.
    pub fn poll(&mut self) -> Option<Action> {
        let grown = self.actions.capacity() > ACTIONS_CAPACITY_MAX;
        next_action(&mut self.actions, grown)
    }

    /// Returns when [`tick`](Self::tick) must next be called.
    pub fn deadline(&self) -> Option<Instant> {
        match (self.state, &self.framing) {
            (State::Aborting(until) | State::Refusing(until), _) => Some(until),
            (State::Open, Framing::WebSocket(ws)) => Some(ws.next_ping_at),
            (State::Closing, Framing::WebSocket(ws)) => ws.machine.deadline(),
            _ => None,
        }
    }

    /// Returns the bytes that are waiting to be written to the socket.
    pub fn outbox(&self) -> &Outbox {
        match &self.framing {
            Framing::Raw(outbox) => outbox,
            Framing::WebSocket(ws) => ws.machine.outbox(),
        }
    }

    /// Returns the memory that unsent output and unprocessed input take.
    pub(crate) fn buffered_bytes(&self) -> usize {
        self.outbox().memory_bytes() + input_memory_bytes(&self.input, &self.limits)
    }

    /// Returns the read capacity: how many bytes the stream can accept from its socket now.
    pub fn read_capacity(&self) -> usize {
        let reads = self.input.is_empty() && !self.eof && self.state != State::Closed;
        if reads { self.limits.window_bytes.max(1) } else { 0 }
    }

    /// Returns whether the stream is waiting or open, and so has not started to close.
    pub const fn is_active(&self) -> bool {
        matches!(self.state, State::Waiting | State::Open)
    }

    /// Returns whether [`Action::Closed`] has been emitted.
    pub(crate) fn is_closed(&self) -> bool {
        self.state == State::Closed
    }

    /// Returns whether the socket was closed with unsent output. If so, the owner must cancel an
    /// [`Action::Finish`] that the driver has not processed yet.
    pub fn was_truncated(&self) -> bool {
        self.shutdown == Shutdown::Aborted
    }

    fn start_closing(&mut self, now: Instant, reason: Reason, timeout: Duration) {
        self.state = match &mut self.framing {
            Framing::Raw(_) => State::Aborting(now + timeout),
            Framing::WebSocket(ws) => {
                ws.machine.close(now, reason, timeout.saturating_sub(self.limits.linger_timeout));
                State::Closing
            }
        };
        self.advance(now);
    }

    /// Emits the actions that the current state allows.
    fn advance(&mut self, now: Instant) {
        if self.state == State::Open {
            // Framing and the preamble only make this estimate lower until the outbox is empty.
            let left = self.unreported_bytes.min(self.outbox().len());
            let written = core::mem::replace(&mut self.unreported_bytes, left) - left;
            self.actions.extend((written > 0).then_some(Action::Written(written)));
            self.deliver(now);
            self.close_if_complete(now);
        }
        if self.is_active() {
            return release_read_buffer(&mut self.input);
        }
        self.input = BytesMut::new();
        let flushed = self.outbox().is_empty();
        match self.state {
            State::Aborting(_) if flushed => self.close(),
            State::Refusing(_) if flushed && self.eof => self.close(),
            State::Closing => self.continue_closing(),
            State::Waiting
            | State::Open
            | State::Aborting(_)
            | State::Refusing(_)
            | State::Closed => {}
        }
    }

    /// Passes on the peer's data as far as the credit allows, and then the end of its direction.
    fn deliver(&mut self, now: Instant) {
        while self.state == State::Open {
            let count = self.input.len().min(self.credit);
            if count > 0 {
                self.credit -= count;
                let bytes = split_front(&mut self.input, count);
                self.actions.push_back(Action::Data { bytes, end: false });
            }
            if !self.input.is_empty() {
                return;
            }
            if self.inbound == Inbound::Ending {
                self.inbound = Inbound::Ended;
                self.actions.push_back(Action::Data { bytes: BytesMut::new(), end: true });
            }
            let Framing::WebSocket(ws) = &mut self.framing else { return };
            match (ws.poll(), self.inbound) {
                (Some(Message::Data(bytes)), Inbound::Open) => self.input = bytes,
                (Some(Message::EndOfData), Inbound::Open) => self.inbound = Inbound::Ending,
                (Some(Message::Data(_) | Message::EndOfData | Message::Invalid), _) => {
                    self.actions.push_back(Action::Reset(Reason::ProtocolError));
                    self.abort(now, Reason::ProtocolError);
                }
                (Some(Message::ShutdownWrite), _) => self.finish(),
                (Some(Message::Closed(reason)), _) => {
                    self.on_peer_closed(reason);
                    self.close();
                }
                (None, _) => match ws.machine.ending() {
                    Some(reason) => self.on_peer_closed(reason),
                    None => return,
                },
            }
        }
    }

    /// Handles the peer's end of the WebSocket, which is a reset unless both directions have ended.
    fn on_peer_closed(&mut self, reason: Reason) {
        self.state = State::Closing;
        if reason != Reason::Closed {
            self.actions.push_back(Action::Reset(reason));
        } else if !self.has_ended() {
            self.actions.push_back(Action::Reset(Reason::ConnectionLost));
        }
    }

    /// Closes cleanly once both directions have ended and all output has been written.
    fn close_if_complete(&mut self, now: Instant) {
        if self.state != State::Open || !self.has_ended() || !self.outbox().is_empty() {
            return;
        }
        match &mut self.framing {
            Framing::Raw(_) => self.close(),
            // The kernel may still hold data for a slow client, which cannot reply until it has
            // read that data.
            Framing::WebSocket(ws) if ws.role == ws::Role::Server => {
                ws.machine.close(now, Reason::Closed, self.limits.write_timeout);
                self.state = State::Closing;
            }
            // Only the server's Close frame confirms that it has read everything.
            Framing::WebSocket(_) => {}
        }
    }

    /// Discards messages until the closing handshake is over.
    fn continue_closing(&mut self) {
        while let Framing::WebSocket(ws) = &mut self.framing
            && let Some(message) = ws.poll()
        {
            match message {
                Message::Data(_) | Message::EndOfData | Message::Invalid => {}
                Message::ShutdownWrite => self.finish(),
                Message::Closed(_) => {
                    // A TCP reset could destroy the Close frame and the data before it.
                    self.finish();
                    self.close();
                }
            }
        }
    }

    const fn has_ended(&self) -> bool {
        self.outbound_ended && matches!(self.inbound, Inbound::Ended)
    }

    fn finish(&mut self) {
        if self.shutdown == Shutdown::NotRequested {
            self.shutdown = Shutdown::Requested;
            self.actions.push_back(Action::Finish);
        }
    }

    /// Handles a socket that can no longer be used.
    fn on_socket_lost(&mut self) {
        if self.is_active() {
            self.actions.push_back(Action::Reset(Reason::ConnectionLost));
        }
        self.close();
    }

    fn close(&mut self) {
        if !self.outbox().is_empty() {
            // Withdraw the FIN, so that truncated data does not look complete.
            self.shutdown = Shutdown::Aborted;
            self.actions.retain(|action| *action != Action::Finish);
        }
        self.state = State::Closed;
        self.framing = Framing::Raw(Outbox::new());
        self.input = BytesMut::new();
        self.actions.push_back(Action::Closed);
    }
}

/// The largest capacity that the action queue keeps while it is empty.
const ACTIONS_CAPACITY_MAX: usize = 4;
