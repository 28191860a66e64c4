//! Splicing: this node relays a tunnel between an agent and an entry node by copying bytes between
//! two connections, without parsing them (`spec/shortcuts.md`).

use crate::basics::id::ConnId;
use crate::basics::limits::Limits;
use crate::basics::machine::next_action;
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::interface::host::Event;
use crate::node::connections::connection::{Action, Connection, Role, ShutdownStep};
use crate::protocols::tunnel::shortcut::ShortcutHeader;
use crate::protocols::tunnel::{ClientHandshake, HandshakeEvent};
use bytes::{Buf as _, BytesMut};

/// One half of a splice, which is a pair of connections that relay each other's bytes. One half
/// faces the agent, and the other faces the entry node.
#[derive(Debug)]
pub(in crate::node) struct SpliceHalf {
    paired_conn: ConnId,
    role: Role,
    stage: Stage,
    /// Bytes that the paired connection received, waiting to be written to this connection's
    /// socket.
    outbox: Outbox,
    /// The number of bytes passed to the paired connection that it has not yet acknowledged with
    /// flow-control credit.
    bytes_in_flight: usize,
    /// The number of bytes written to this socket that have not yet been acknowledged to the paired
    /// connection with flow-control credit.
    credit_to_return: usize,
    /// Whether FIN has been received on this connection (first) and on the paired connection
    /// (second).
    fin_received: (bool, bool),
    /// When the connection times out. While neither direction has ended, any data received extends
    /// this deadline.
    deadline: Instant,
    since: Instant,
    /// The time until the peer's first data, used as an estimate of the round-trip time.
    round_trip: Option<Duration>,
    actions: VecDeque<Action>,
    limits: Arc<Limits>,
}

#[derive(Debug)]
enum Stage {
    /// The connection to the entry node is being established.
    Connecting(Box<ClientHandshake>),
    /// The WebSocket handshake with the entry node is in progress.
    Upgrading(Box<ClientHandshake>),
    Open,
    Closed,
}

/// A message between the two paired connections of a splice: data, flow-control credit or end of
/// stream.
#[derive(Debug)]
pub(in crate::node) enum SpliceMessage {
    /// Bytes to send to the peer.
    Data(BytesMut),
    /// Flow-control credit: this many bytes from the recipient of this message have been written to
    /// the other socket.
    Credit(usize),
    /// The end of the stream: no more data follows.
    End,
}

impl SpliceHalf {
    /// Creates the half of a splice that is connected to the agent. `outbox` holds the response to
    /// the agent's handshake.
    pub(in crate::node) fn for_agent(
        now: Instant,
        paired_conn: ConnId,
        outbox: Outbox,
        limits: Arc<Limits>,
    ) -> Self {
        Self {
            paired_conn,
            role: Role::Agent,
            stage: Stage::Open,
            outbox,
            bytes_in_flight: 0,
            credit_to_return: 0,
            fin_received: (false, false),
            deadline: now + limits.handshake_timeout,
            since: now,
            round_trip: None,
            actions: VecDeque::new(),
            limits,
        }
    }

    /// Creates the half of a splice that connects to the entry node. The connection is still being
    /// dialed.
    pub(in crate::node) fn for_node(
        now: Instant,
        other: ConnId,
        handshake: ClientHandshake,
        limits: Arc<Limits>,
    ) -> Self {
        let stage = Stage::Connecting(Box::new(handshake));
        Self { role: Role::Splice, stage, ..Self::for_agent(now, other, Outbox::new(), limits) }
    }

    /// Handles data, flow-control credit or end of stream from the paired connection.
    pub(in crate::node) fn on_splice_message(&mut self, now: Instant, passed: SpliceMessage) {
        match passed {
            SpliceMessage::Data(bytes) => self.outbox.push(bytes),
            SpliceMessage::Credit(count) => {
                self.bytes_in_flight = self.bytes_in_flight.saturating_sub(count);
            }
            SpliceMessage::End if matches!(self.stage, Stage::Open) => {
                self.fin_received.1 = true;
                self.deadline = self.deadline.min(now + self.limits.linger_timeout);
                self.actions.push_back(Action::SendFin);
            }
            SpliceMessage::End => self.close(),
        }
    }

    /// Closes this connection of the splice, and discards any unsent data.
    fn close(&mut self) {
        if !self.is_closed() {
            self.stage = Stage::Closed;
            self.send_end_to_pair();
            self.actions.push_back(Action::Closed);
        }
    }

    /// Notifies the paired connection that no more data follows. Repeated calls do nothing.
    fn send_end_to_pair(&mut self) {
        if !core::mem::replace(&mut self.fin_received.0, true) {
            self.send_to_pair(SpliceMessage::End);
        }
    }

    fn send_to_pair(&mut self, passed: SpliceMessage) {
        self.actions.push_back(super::Action::Relay(self.paired_conn, passed).into());
    }

    /// Handles the entry node's handshake response. Relaying starts only if that node confirms that
    /// it accepts the connection as an agent's tunnel. Otherwise it could interpret the agent's
    /// bytes as requests on its gossip port.
    fn on_handshake_response(&mut self, now: Instant, event: &HandshakeEvent) {
        if let HandshakeEvent::Agreed(head) = event
            && ShortcutHeader::from_headers(&head.fields).is_some()
            && let Stage::Upgrading(handshake) = core::mem::replace(&mut self.stage, Stage::Open)
        {
            let (early, mut unsent) = handshake.into_buffers();
            unsent.append(&mut self.outbox);
            self.outbox = unsent;
            self.on_socket_event(now, Event::Received(early));
        } else {
            self.close();
        }
    }
}

impl Connection for SpliceHalf {
    fn on_socket_event(&mut self, now: Instant, event: Event) {
        match (&mut self.stage, event) {
            (Stage::Connecting(_) | Stage::Closed, _) | (_, Event::Lost(_)) => self.close(),
            (Stage::Upgrading(handshake), event) => {
                handshake.handle(now, event.into());
                if let Some(event) = handshake.poll(now) {
                    self.on_handshake_response(now, &event);
                }
            }
            (Stage::Open, Event::Received(bytes)) if bytes.is_empty() => {}
            (Stage::Open, Event::Received(bytes)) => {
                self.round_trip.get_or_insert_with(|| now.since(self.since));
                if self.fin_received == (false, false) {
                    let heartbeats = self.limits.heartbeat.saturating_mul(SILENT_HEARTBEATS);
                    self.deadline = now + heartbeats.max(SILENCE_MIN);
                }
                self.bytes_in_flight = self.bytes_in_flight.saturating_add(bytes.len());
                self.send_to_pair(SpliceMessage::Data(bytes));
            }
            (Stage::Open, Event::Sent(count)) => {
                self.outbox.advance(count);
                if self.fin_received != (false, false) {
                    self.deadline = now + self.limits.linger_timeout;
                }
                self.credit_to_return = self.credit_to_return.saturating_add(count);
                if self.credit_to_return >= self.limits.outbox_bytes / 2 {
                    let sent = core::mem::take(&mut self.credit_to_return);
                    self.send_to_pair(SpliceMessage::Credit(sent));
                }
            }
            // Treat a truncated stream like a clean EOF. The agent and the entry node detect
            // truncation themselves from the tunnel's framing.
            (Stage::Open, Event::Eof | Event::Truncated) => {
                self.deadline = self.deadline.min(now + self.limits.linger_timeout);
                self.send_end_to_pair();
            }
        }
    }

    fn on_connected(&mut self, _now: Instant) {
        self.stage = match core::mem::replace(&mut self.stage, Stage::Closed) {
            Stage::Connecting(handshake) => Stage::Upgrading(handshake),
            other @ (Stage::Upgrading(_) | Stage::Open | Stage::Closed) => other,
        };
    }

    fn tick(&mut self, now: Instant) {
        if self.deadline <= now {
            self.close();
        }
    }

    fn poll(&mut self) -> Option<Action> {
        if self.fin_received == (true, true) && self.outbox.is_empty() {
            self.close();
        }
        next_action(&mut self.actions, false)
    }

    fn deadline(&self) -> Option<Instant> {
        (!self.is_closed()).then_some(self.deadline)
    }

    fn outbox(&self) -> Option<&Outbox> {
        match &self.stage {
            Stage::Upgrading(handshake) => Some(handshake.outbox()),
            Stage::Open => Some(&self.outbox),
            Stage::Connecting(_) | Stage::Closed => None,
        }
    }

    fn read_capacity(&self) -> usize {
        match &self.stage {
            Stage::Upgrading(handshake) => handshake.read_capacity(),
            Stage::Open => self.limits.outbox_bytes.saturating_sub(self.bytes_in_flight),
            Stage::Connecting(_) | Stage::Closed => 0,
        }
    }

    fn min_rtt(&self) -> Option<Duration> {
        self.round_trip
    }

    fn role(&self) -> Role {
        self.role
    }

    fn drain(&mut self, _now: Instant, step: ShutdownStep) {
        if step == ShutdownStep::CloseTunnels {
            self.close();
        }
    }

    fn is_closed(&self) -> bool {
        matches!(self.stage, Stage::Closed)
    }
}

/// The number of heartbeat intervals without data after which a splice is closed. The agent and the
/// entry node monitor each other with heartbeats, so this timeout matters only when both are gone.
const SILENT_HEARTBEATS: u32 = 6;
/// Longer than the time for which both ends hold the sessions of a silent tunnel.
const SILENCE_MIN: Duration = Duration::from_mins(4);
