//! The WebSocket connection state machine: sending, receiving and the closing handshake.

use super::codec::{self, Control, Header, Opcode};
use super::masking_keys::MaskingKeys;
use super::reader::{Event, Reader};
use super::{Action, Input, Kind, Role, close};
use crate::basics::limits::Limits;
use crate::basics::machine::next_action;
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::seed::Seed;
use crate::basics::time::{Instant, Monotonic};
use bytes::{Buf, BytesMut};

/// The state machine of a WebSocket connection after the opening handshake.
///
/// An idle connection uses little memory: it holds buffers only for partial frames and unsent data.
#[derive(Debug)]
pub struct Machine {
    outbox: Outbox,
    actions: VecDeque<Action>,
    reader: Reader,
    /// Received bytes that are not parsed yet. Parsing resumes after the queued action is polled,
    /// so that the caller can close the connection before later frames are processed.
    input: BytesMut,
    /// Whether the reader may produce another event, which is possible even if `input` is empty.
    may_have_event: bool,
    /// The source of masking keys for a client, or `None` for a server.
    masking_keys: Option<Box<MaskingKeys>>,
    stage: Stage,
    /// The payload of the latest Ping whose Pong is deferred because the outbox is full.
    pending_pong_payload: Option<Box<BytesMut>>,
    clock: Monotonic,
    limits: Arc<Limits>,
}

/// The state of the connection.
#[derive(Clone, Copy, Debug)]
enum Stage {
    /// Messages can be sent and received.
    Open {
        /// The write timeout's deadline, while the outbox has unsent bytes.
        write_deadline: Option<Instant>,
    },
    /// This side sent a Close frame and waits for the peer's until the deadline `deadline`. Each
    /// write to the socket restarts that timeout, whose length is `timeout`.
    Closing { deadline: Instant, timeout: Duration },
    /// Both sides sent a Close frame, or the peer violated the protocol. Up to `remaining` incoming
    /// bytes are read and discarded, so that a TCP reset does not destroy this side's Close frame.
    Lingering { deadline: Instant, reason: Reason, remaining: usize },
    /// Reading has stopped, and the remaining bytes in the outbox are being sent.
    Flushing { deadline: Instant, reason: Reason },
    /// The connection is closed.
    Closed,
}

impl Machine {
    /// Creates the state machine after the opening handshake. `outbox` holds the handshake's unsent
    /// bytes. Pass any bytes received after the handshake as the first [`Input::Received`].
    pub fn new(role: Role, seed: &Seed, limits: Arc<Limits>, outbox: Outbox) -> Self {
        let client = role == Role::Client;
        Self {
            outbox,
            actions: VecDeque::new(),
            reader: Reader::new(!client),
            input: BytesMut::new(),
            may_have_event: false,
            masking_keys: client.then(|| Box::new(MaskingKeys::new(seed.fork("ws masks")))),
            stage: Stage::Open { write_deadline: None },
            pending_pong_payload: None,
            clock: Monotonic::default(),
            limits,
        }
    }

    /// Like [`new`](Self::new), but for binary-only protocols. A text message fails the connection
    /// with [`Reason::UnsupportedData`] as soon as its frame header is read.
    pub fn binary(role: Role, seed: &Seed, limits: Arc<Limits>, outbox: Outbox) -> Self {
        let mut machine = Self::new(role, seed, limits, outbox);
        machine.reader.accepts_text = false;
        machine
    }

    fn on_received(&mut self, bytes: BytesMut) {
        self.read_all();
        self.input = bytes;
        self.may_have_event = true;
        self.read();
    }

    /// Parses the received bytes until they produce an action or run out.
    fn read(&mut self) {
        while self.actions.is_empty() && self.read_one() {}
    }

    fn read_all(&mut self) {
        while self.read_one() {}
    }

    /// Parses and handles one event. Returns `true` if more events may follow.
    fn read_one(&mut self) -> bool {
        if !self.may_have_event {
            return false;
        }
        if self.stage.is_reading() {
            match self.reader.next(&mut self.input) {
                Ok(Some(event)) => self.handle_event(event),
                Ok(None) => self.may_have_event = false,
                Err(reason) => self.fail(reason),
            }
        } else {
            self.may_have_event = false;
            self.discard(self.input.len());
        }
        if !self.may_have_event {
            self.input = BytesMut::new();
        }
        self.may_have_event
    }

    fn handle_event(&mut self, event: Event) {
        match event {
            Event::Action(action) => self.actions.push_back(action),
            Event::Ping(payload) => {
                self.pending_pong_payload = Some(Box::new(payload));
                self.send_pong();
            }
            Event::Close(body) => self.on_peer_close(&body),
        }
    }

    /// Sends a Pong for the latest Ping, unless the outbox is full. A peer that pings without
    /// reading must not exhaust memory, and section 5.5.3 allows answering only the latest Ping.
    fn send_pong(&mut self) {
        if self.stage.is_open()
            && self.outbox.len() <= self.limits.outbox_bytes
            && let Some(payload) = self.pending_pong_payload.take()
        {
            self.send_control(Control::Pong, *payload);
        }
    }

    fn on_peer_close(&mut self, body: &[u8]) {
        let close = match close::parse(body) {
            Ok(close) => close,
            Err(reason) => return self.fail(reason),
        };
        let reason = if self.stage.is_open() { close.reason } else { Reason::Closed };
        self.linger(close::encode_code(close.code), reason);
        // The server closes the TCP connection first (section 7.1.1).
        if self.masking_keys.is_none() {
            self.actions.push_back(Action::Finish);
        }
    }

    /// Fails the connection after a protocol violation: sends a Close frame and ignores all further
    /// input (section 7.1.7).
    fn fail(&mut self, reason: Reason) {
        self.linger(close::encode_reason(reason), reason);
        self.actions.push_back(Action::Finish);
    }

    /// Sends a Close frame with `body`, unless one was already sent, and starts discarding input.
    fn linger(&mut self, body: BytesMut, reason: Reason) {
        let mut deadline = self.close_deadline();
        if let Stage::Closing { deadline: started, .. } = self.stage {
            deadline = started;
        } else {
            self.send_control(Control::Close, body);
        }
        self.stage = Stage::Lingering { deadline, reason, remaining: self.limits.linger_bytes };
        self.pending_pong_payload = None;
    }

    fn discard(&mut self, count: usize) {
        if let Stage::Lingering { deadline, reason, remaining } = self.stage {
            self.stage = match remaining.checked_sub(count) {
                Some(remaining) => Stage::Lingering { deadline, reason, remaining },
                None => Stage::Flushing { deadline, reason },
            };
            self.end_when_flushed();
        }
    }

    fn on_eof(&mut self) {
        match self.stage {
            Stage::Open { .. } | Stage::Closing { .. } => self.end(Reason::ConnectionLost),
            Stage::Lingering { deadline, reason, .. } => {
                self.stage = Stage::Flushing { deadline, reason };
                self.end_when_flushed();
            }
            Stage::Flushing { .. } | Stage::Closed => {}
        }
    }

    fn on_sent(&mut self, count: usize) {
        Buf::advance(&mut self.outbox, count);
        match &mut self.stage {
            Stage::Open { write_deadline } if count > 0 => *write_deadline = None,
            // Extend the deadline: the peer cannot reply until it has read the data before the
            // Close frame.
            Stage::Closing { deadline, timeout } if count > 0 => {
                *deadline = self.clock.now() + *timeout;
            }
            Stage::Open { .. }
            | Stage::Closing { .. }
            | Stage::Lingering { .. }
            | Stage::Flushing { .. }
            | Stage::Closed => {}
        }
        self.send_pong();
        self.end_when_flushed();
    }

    fn send_control(&mut self, frame: Control, payload: BytesMut) {
        self.send_frame(Opcode::Control(frame), payload.len(), [payload]);
    }

    /// Sends one unfragmented frame whose `len`-byte payload consists of the given segments.
    fn send_frame(
        &mut self,
        opcode: Opcode,
        len: usize,
        payload: impl IntoIterator<Item = BytesMut>,
    ) {
        // Use a new masking key per frame, which the payload's author cannot predict (section 5.3).
        let mut key = self.masking_keys.as_mut().map(|masks| masks.next());
        let len = u64::try_from(len).expect("a message is shorter than 2^63 bytes");
        Header { opcode, fin: true, len, masking_key: key }.put(&mut self.outbox);
        for mut segment in payload {
            key = key.map(|key| codec::mask(&mut segment, key));
            self.outbox.push(segment);
        }
    }

    fn end_when_flushed(&mut self) {
        if let Stage::Flushing { reason, .. } = self.stage
            && self.outbox.is_empty()
        {
            self.end(reason);
        }
    }

    fn end(&mut self, reason: Reason) {
        self.stage = Stage::Closed;
        self.pending_pong_payload = None;
        self.outbox.clear();
        self.actions.push_back(Action::Closed(reason));
    }

    /// Starts the write timeout if the outbox has unsent bytes, and stops it otherwise.
    fn update_write_timeout(&mut self) {
        if let Stage::Open { write_deadline } = &mut self.stage {
            *write_deadline = if self.outbox.is_empty() {
                None
            } else {
                write_deadline.or(Some(self.clock.now() + self.limits.tunnel_write_timeout))
            };
        }
    }

    /// Returns `true` if a tick at `now` would close the connection because writes have stalled.
    pub(crate) fn has_write_timed_out(&self, now: Instant) -> bool {
        matches!(self.stage, Stage::Open { write_deadline: Some(due) } if due <= now)
    }

    /// Restarts the write timeout, if it is running.
    pub(crate) fn restart_write_timeout(&mut self, now: Instant) {
        if let Stage::Open { write_deadline: Some(due) } = &mut self.stage {
            *due = now + self.limits.tunnel_write_timeout;
        }
    }

    /// Starts the closing handshake. The peer must reply within `linger_timeout`, extended by the
    /// duration `more`.
    pub(crate) fn close(&mut self, now: Instant, reason: Reason, more: Duration) {
        if self.stage.is_open() {
            self.send_control(Control::Close, close::encode_reason(reason));
            self.pending_pong_payload = None;
            let timeout = self.limits.linger_timeout.saturating_add(more);
            self.stage = Stage::Closing { deadline: self.clock.advance(now) + timeout, timeout };
        }
    }

    /// Sends a message like [`Input::Message`], but from a single buffer.
    pub(crate) fn send(&mut self, kind: Kind, payload: BytesMut) {
        if self.stage.is_open() {
            self.send_frame(Opcode::Data(kind), payload.len(), [payload]);
        }
    }

    /// Returns `true` if a Pong is deferred because the outbox is full.
    pub(crate) const fn has_pending_pong(&self) -> bool {
        self.pending_pong_payload.is_some()
    }

    /// Frees memory that an idle connection does not need.
    pub(crate) fn shrink(&mut self) {
        self.actions.shrink_to_fit();
        self.masking_keys.iter_mut().for_each(|masks| masks.shrink());
    }

    /// Returns the bytes waiting to be written to the socket.
    pub fn outbox(&self) -> &Outbox {
        &self.outbox
    }

    /// Returns the close reason while the connection has stopped receiving but is not yet closed.
    pub fn ending(&self) -> Option<Reason> {
        match self.stage {
            Stage::Lingering { reason, .. } | Stage::Flushing { reason, .. } => Some(reason),
            Stage::Open { .. } | Stage::Closing { .. } | Stage::Closed => None,
        }
    }

    /// Returns the deadline for a closing handshake that starts now.
    fn close_deadline(&self) -> Instant {
        self.clock.now() + self.limits.linger_timeout
    }
}

impl Stage {
    fn is_open(self) -> bool {
        matches!(self, Self::Open { .. })
    }

    /// Returns `true` if incoming frames are still processed in this state.
    fn is_reading(self) -> bool {
        matches!(self, Self::Open { .. } | Self::Closing { .. })
    }

    /// Returns this state's deadline, and the reason with which the connection closes at that time.
    fn timeout(self) -> Option<(Instant, Reason)> {
        match self {
            Self::Open { write_deadline } => write_deadline.map(|at| (at, Reason::WriteTimeout)),
            Self::Closing { deadline, .. } => Some((deadline, Reason::ConnectionLost)),
            Self::Lingering { deadline, reason, .. } | Self::Flushing { deadline, reason } => {
                Some((deadline, reason))
            }
            Self::Closed => None,
        }
    }
}

impl crate::Machine for Machine {
    type Input = Input;
    type Action = Action;

    fn handle(&mut self, now: Instant, input: Input) {
        self.clock.advance(now);
        if matches!(self.stage, Stage::Closed) {
            return;
        }
        match input {
            Input::Received(bytes) => self.on_received(bytes),
            Input::Eof => {
                self.read_all();
                self.on_eof();
            }
            Input::Sent(count) => self.on_sent(count),
            Input::Ping(payload) => {
                assert!(
                    payload.len() <= codec::CONTROL_PAYLOAD_MAX,
                    "a Ping payload must not exceed 125 bytes"
                );
                if self.stage.is_open() {
                    self.send_control(Control::Ping, payload);
                }
            }
            Input::Message { .. } if !self.stage.is_open() => {}
            Input::Message { kind, mut payload } => {
                let len = payload.len();
                let segments = core::iter::from_fn(|| Outbox::take(&mut payload));
                self.send_frame(Opcode::Data(kind), len, segments);
            }
            Input::Close(reason) => self.close(now, reason, Duration::ZERO),
        }
        self.update_write_timeout();
    }

    fn tick(&mut self, now: Instant) {
        let now = self.clock.advance(now);
        if let Some((at, reason)) = self.stage.timeout()
            && at <= now
        {
            self.end(reason);
        }
    }

    fn poll(&mut self) -> Option<Action> {
        if self.may_have_event && self.actions.is_empty() {
            self.read();
            self.update_write_timeout();
        }
        let grown = self.actions.capacity() > ACTIONS_CAPACITY_MAX;
        next_action(&mut self.actions, grown)
    }

    fn deadline(&self) -> Option<Instant> {
        self.stage.timeout().map(|(at, _)| at)
    }
}

/// The largest capacity that the action queue keeps while it is empty.
const ACTIONS_CAPACITY_MAX: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn machine_struct_is_at_most_320_bytes() {
        let size = core::mem::size_of::<Machine>();
        assert!(size <= 320, "{size} bytes");
    }
}
