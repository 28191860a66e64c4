//! Tunnels: the RPC protocol running over a WebSocket, as used by both agents and nodes, and the
//! client side of the opening handshake.

mod handshake;
pub(crate) mod node;
pub(crate) mod outage_grace;
mod send_budget;
pub(crate) mod shortcut;
pub(crate) mod stage;

pub use handshake::{ClientHandshake, HandshakeEvent, Refusal};

use self::send_budget::{BUDGET_DEFAULT, SendBudget};
use crate::basics::id::StreamId;
use crate::basics::limits::Limits;
use crate::basics::machine::{Machine as _, next_action};
use crate::basics::memory::Buffer;
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::basics::reason::{Ending, Reason};
use crate::basics::seed::Seed;
use crate::basics::time::{Instant, Monotonic};
use crate::protocols::protection::AccessReport;
use crate::protocols::rpc::{Reset, StreamEvent};
use crate::protocols::socket::Event;
use crate::protocols::{rpc, ws};

/// An input to the tunnel state machine.
#[derive(Debug)]
pub enum Input<T> {
    /// Bytes arrived from the peer.
    Received(BytesMut),
    /// The peer closed its side of the TCP connection (FIN).
    Eof,
    /// This many bytes of the outbox were written to the socket.
    Sent(usize),
    /// The socket failed with an I/O error.
    Lost,
    /// An input for the RPC state machine, such as `Open`, `Tag`, `Say` or `Drain`.
    Rpc(rpc::Input<T>),
    /// Closes the tunnel and sends the reason to the peer. Active calls are reset.
    Close(Reason),
}

impl<T> From<Event> for Input<T> {
    fn from(event: Event) -> Self {
        match event {
            Event::Received(bytes) => Self::Received(bytes),
            // Treat a truncated stream as EOF, since the WebSocket Close frame shows whether the
            // close was clean.
            Event::Eof | Event::Truncated => Self::Eof,
            Event::Sent(count) => Self::Sent(count),
            Event::Lost(_) => Self::Lost,
        }
    }
}

/// An output of the tunnel state machine.
#[derive(PartialEq, Eq, Debug)]
pub enum Action<T> {
    /// An action from the RPC state machine, other than its `Closed`.
    Rpc(rpc::Action<T>),
    /// Shut down the socket's write side (send FIN) once the outbox is empty.
    Finish,
    /// The connection has ended and should be dropped. This is the last action, and every call has
    /// already been reset.
    Closed(Reason),
}

/// The state machine for one side of a tunnel, which combines the WebSocket and RPC layers.
#[derive(Debug)]
pub struct Machine<T> {
    ws: ws::Machine,
    rpc: rpc::Machine<T>,
    clock: Monotonic,
    /// The tunnel's own shutdown actions (`Finish` and `Closed`), which are returned after all RPC
    /// actions.
    actions: VecDeque<Action<T>>,
    stage: Stage,
    send_budget: SendBudget,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    Open,
    /// The RPC layer has stopped for the given reason, and the closing handshake is in progress.
    Closing(Reason),
    Closed,
}

impl<T: Copy> Machine<T> {
    /// Creates a tunnel after the opening handshake. `outbox` holds the handshake's unsent bytes.
    pub fn new(
        now: Instant,
        role: rpc::Role,
        me: &rpc::Identity,
        seed: &Seed,
        limits: Arc<Limits>,
        outbox: Outbox,
    ) -> Self {
        let side = match role {
            rpc::Role::Dialer => ws::Role::Client,
            rpc::Role::Acceptor => ws::Role::Server,
        };
        Self {
            ws: ws::Machine::binary(side, seed, Arc::clone(&limits), outbox),
            rpc: rpc::Machine::new(now, role, me, limits),
            clock: Monotonic::starting_at(now),
            actions: VecDeque::new(),
            stage: Stage::Open,
            send_budget: SendBudget::new(now),
        }
    }

    /// Returns the bytes waiting to be written to the socket.
    pub fn outbox(&self) -> &Outbox {
        self.ws.outbox()
    }

    /// Returns the read capacity: the number of bytes that the tunnel can accept now.
    ///
    /// Flow control bounds body data, but not replies such as pongs, so reading stops if the peer
    /// lets them pile up in the outbox. Locally opened requests raise that limit. Otherwise two
    /// peers with full outboxes could deadlock, each waiting for the other to read.
    pub fn read_capacity(&self) -> usize {
        let asked = self.rpc.opened().saturating_mul(self.rpc.limits.head_bytes);
        let most = self.rpc.limits.outbox_bytes.saturating_mul(4).saturating_add(asked);
        let flooded = self.outbox().len() > most;
        if self.stage == Stage::Closed || flooded { 0 } else { self.rpc.limits.message_bytes }
    }

    /// Returns the stream ID that the next locally opened call must use.
    pub fn next_stream(&self) -> StreamId {
        self.rpc.next_stream()
    }

    /// Returns `true` if the peer accepts upgrade requests that have a body.
    pub const fn takes_upgrade_body(&self) -> bool {
        self.rpc.takes_upgrade_body()
    }

    /// Announces whether the local side's service is healthy, unless the tunnel is closing.
    pub fn send_health(&mut self, healthy: bool) {
        if self.stage == Stage::Open {
            self.rpc.send_health(healthy);
        }
    }

    /// Announces whether the local side's configuration file is valid, unless the tunnel is closing.
    pub(crate) fn send_config_state(&mut self, is_valid: bool) {
        if self.stage == Stage::Open {
            self.rpc.send_config_state(is_valid);
        }
    }

    /// Returns `false` while the peer reports that its service is unhealthy.
    pub const fn is_peer_healthy(&self) -> bool {
        self.rpc.is_peer_healthy()
    }

    /// Reports who can reach the tunnel's endpoint, unless the tunnel is closing.
    #[doc(hidden)]
    pub fn send_access_report(&mut self, report: &AccessReport) {
        if self.stage == Stage::Open {
            self.rpc.send_access(report);
        }
    }

    /// Returns the peer's latest access report, once.
    #[doc(hidden)]
    pub const fn take_access(&mut self) -> Option<Box<AccessReport>> {
        self.rpc.take_access()
    }

    /// Returns `true` if the tunnel is neither closing nor closed.
    pub fn is_open(&self) -> bool {
        self.stage == Stage::Open
    }

    /// Returns the close reason while the closing handshake is in progress.
    pub fn ending(&self) -> Option<Reason> {
        match self.stage {
            Stage::Closing(reason) => Some(reason),
            Stage::Open | Stage::Closed => None,
        }
    }

    /// Returns `true` if a call can be opened now.
    pub fn may_open(&self) -> bool {
        self.stage == Stage::Open && self.rpc.may_open()
    }

    /// Returns `true` if a new call must wait for the peer's HELLO or for another call to finish.
    pub fn is_busy(&self) -> bool {
        self.stage == Stage::Open && self.rpc.is_busy()
    }

    /// Returns the RPC layer, for queries that do not depend on the WebSocket layer.
    pub(crate) const fn rpc(&self) -> &rpc::Machine<T> {
        &self.rpc
    }

    /// Assigns a new stream to a group, such as an endpoint. Groups get fair shares of the tunnel's
    /// window growth and write capacity, however many streams each has.
    pub(crate) fn set_stream_group(&mut self, stream: StreamId, group: Arc<[u8]>) {
        self.rpc.set_stream_group(stream, group);
    }

    /// Charges the tunnel's streams to a memory budget. Call this before the first call.
    pub(crate) fn set_accounting(&mut self, accounting: rpc::Accounting) {
        self.rpc.accounting = accounting;
    }

    /// Adds the tunnel's outbox and the send queues of its streams to `buffers`.
    pub(crate) fn list_buffers(&self, buffers: &mut Vec<Buffer>) {
        buffers.push(Buffer::shared(self.outbox().memory_bytes()));
        self.rpc.list_send_queues(buffers);
    }

    /// Returns `true` if unsent bytes exceed `outbox_bytes`. The caller should then skip optional
    /// frames, such as interim responses.
    pub fn is_full(&self) -> bool {
        let waits = self.outbox().len().saturating_add(self.rpc.pending());
        waits > self.rpc.limits.outbox_bytes
    }

    /// Returns `true` if several calls have data that waits for the socket.
    pub fn is_contended(&self) -> bool {
        self.rpc.is_contended()
    }

    /// Returns the number of active calls opened by either side.
    pub fn calls(&self) -> usize {
        self.rpc.calls()
    }

    fn feed(&mut self, input: rpc::Input<T>) {
        if self.stage == Stage::Open {
            self.rpc.handle(self.clock.now(), input);
            self.close_if_rpc_closed();
        } else if let rpc::Input::Open { stream, tag, .. } = input {
            self.refuse_call(stream, tag);
        }
    }

    /// Resets a call that was opened on a closing tunnel, and marks it as not started.
    fn refuse_call(&mut self, stream: StreamId, tag: T) {
        let (reason, closed) = match (self.stage, self.actions.back()) {
            (Stage::Closing(reason), _) => (reason, None),
            // `Closed` is queued but not yet polled. It must stay last, so insert the reset before
            // it.
            (Stage::Closed, Some(Action::Closed(reason))) => (*reason, self.actions.pop_back()),
            (Stage::Open | Stage::Closed, _) => return,
        };
        let event = StreamEvent::Reset(Reset { reason, started: false });
        let reset = rpc::Action::Said { stream, tag: Some(tag), word: event };
        self.actions.push_back(Action::Rpc(reset));
        self.actions.extend(closed);
    }

    /// Starts the WebSocket closing handshake if the RPC state machine has just closed.
    fn close_if_rpc_closed(&mut self) {
        if let Some(reason) = self.rpc.take_close_reason() {
            self.flush();
            self.stage = Stage::Closing(reason);
            let is_orderly = reason.ends_as(Ending::Orderly);
            let rtt = self.rpc.min_rtt().filter(|_| is_orderly).unwrap_or_default();
            let more = rtt
                .saturating_mul(CLOSE_TIMEOUT_ROUND_TRIPS)
                .min(self.rpc.limits.tunnel_write_timeout);
            self.ws.close(self.clock.now(), reason, more);
        }
    }

    fn drain_ws(&mut self) {
        while let Some(action) = self.ws.poll() {
            match action {
                ws::Action::Piece { kind: ws::Kind::Binary, bytes } => {
                    self.feed(rpc::Input::Received(bytes));
                }
                ws::Action::MessageEnd { kind: ws::Kind::Binary } => {
                    self.feed(rpc::Input::MessageEnd);
                }
                // Text cannot occur here, as the WebSocket layer rejects it at the frame header.
                ws::Action::Piece { kind: ws::Kind::Text, .. }
                | ws::Action::MessageEnd { kind: ws::Kind::Text }
                | ws::Action::Pong(_) => {}
                ws::Action::Finish if self.stage == Stage::Closed => {}
                ws::Action::Finish => self.actions.push_back(Action::Finish),
                ws::Action::Closed(reason) => self.on_closed(reason),
            }
        }
        if let Some(reason) = self.ws.ending() {
            self.feed(rpc::Input::Lost(reason));
        }
    }

    fn on_closed(&mut self, reason: Reason) {
        self.feed(rpc::Input::Lost(reason));
        let reason = match self.stage {
            Stage::Closing(why) => why,
            Stage::Open => reason,
            Stage::Closed => return,
        };
        self.stage = Stage::Closed;
        self.actions.push_back(Action::Closed(reason));
    }

    /// Returns the maximum bytes of body data to queue in the outbox. A fast socket gets up to
    /// twice `outbox_bytes`, because large writes are cheaper. The higher limit does not apply
    /// while a Pong is waiting to be sent, because the Pong needs the outbox to shrink to
    /// `outbox_bytes`.
    fn queued_data_max(&self) -> usize {
        let budget = self.send_budget.limit();
        let usual = self.rpc.limits.outbox_bytes;
        let fast = budget > BUDGET_DEFAULT && !self.ws.has_pending_pong();
        budget.min(if fast { usual.saturating_mul(2) } else { usual })
    }

    /// The slow path of `poll`, once no RPC action is queued: flushes frames and returns any action
    /// that remains.
    #[inline(never)]
    fn flush_and_poll(&mut self) -> Option<Action<T>> {
        if self.actions.is_empty() {
            // Flushing the last bytes of a response can finish its call and so complete a drain,
            // which produces further actions.
            self.flush();
            if self.rpc.is_idle() {
                self.ws.shrink();
            }
        }
        self.rpc.poll().map(Action::Rpc).or_else(|| next_action(&mut self.actions, true))
    }

    /// Moves pending frames into WebSocket messages while the outbox has capacity. Frames produced
    /// in the same event loop iteration share a message.
    fn flush(&mut self) {
        if self.stage != Stage::Open {
            return;
        }
        let now = self.clock.now();
        let most = self.queued_data_max();
        loop {
            let capacity = most.saturating_sub(self.outbox().len());
            self.rpc.set_write_capacity(capacity);
            if !self.rpc.has_message() {
                return;
            }
            if self.outbox().is_empty() {
                self.send_budget.start_waiting(now);
            }
            let payload = self.rpc.take_message();
            self.ws.handle(now, ws::Input::Message { kind: ws::Kind::Binary, payload });
        }
    }
}

impl<T: Copy> crate::Machine for Machine<T> {
    type Input = Input<T>;
    type Action = Action<T>;

    fn handle(&mut self, now: Instant, input: Input<T>) {
        let now = self.clock.advance(now);
        match input {
            Input::Received(bytes) => {
                // Any byte resets the heartbeat timeout, even part of a WebSocket header or Ping.
                if !bytes.is_empty() {
                    self.rpc.record_activity(now);
                }
                self.ws.handle(now, ws::Input::Received(bytes));
            }
            Input::Eof => self.ws.handle(now, ws::Input::Eof),
            Input::Sent(count) => {
                self.send_budget.on_sent(count, now);
                self.ws.handle(now, ws::Input::Sent(count));
            }
            Input::Lost => self.on_closed(Reason::ConnectionLost),
            // RPC inputs produce no WebSocket actions, so skip polling the WebSocket layer.
            Input::Rpc(input) => return self.feed(input),
            Input::Close(reason) => {
                self.flush();
                self.feed(rpc::Input::Lost(reason));
            }
        }
        self.drain_ws();
    }

    fn tick(&mut self, now: Instant) {
        let now = self.clock.advance(now);
        self.ws.tick(now);
        self.drain_ws();
        if self.stage == Stage::Open {
            self.rpc.tick(now);
            self.close_if_rpc_closed();
        }
    }

    #[inline]
    fn poll(&mut self) -> Option<Action<T>> {
        self.rpc.take_action().map(Action::Rpc).or_else(|| self.flush_and_poll())
    }

    fn deadline(&self) -> Option<Instant> {
        match self.stage {
            Stage::Open => self.ws.deadline().into_iter().chain(self.rpc.deadline()).min(),
            Stage::Closing(_) => self.ws.deadline(),
            Stage::Closed => None,
        }
    }
}

/// The maximum number of tunnels that an agent opens for one listener.
pub(crate) const PER_LISTENER_MAX: usize = 8;

/// The number of round trips that are added to the timeout of a graceful WebSocket close. Response
/// data in the kernel's socket buffers can delay the Close frame by half that many.
const CLOSE_TIMEOUT_ROUND_TRIPS: u32 = 16;

// Keep the state machine within 768 bytes. The allocator's next size class is a sixth larger, which
// would add to the memory use of every idle tunnel.
const _: () = assert!(size_of::<Machine<()>>() <= 768);
