//! Connections from other nodes. The [`Dispatcher`] handles the first request, and if that request
//! opens a link, the [`Relay`] handles the link's calls.

use super::gossip_port::{Dispatcher, Outcome};
use super::handshake::ServerHandshake;
use super::relay::{Link, Relay};
use crate::basics::id::{ConnId, InstanceId, StreamId, WorkerId};
use crate::basics::machine::{Machine as _, next_action};
use crate::basics::memory::{Buffer, BufferOwner};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::{Instant, Monotonic};
use crate::interface::host::Event;
use crate::node::connections::admit::{Admission, EntryChecks};
use crate::node::connections::connection::{Action, Connection, Role, ShutdownStep};
use crate::node::connections::shortcuts;
use crate::node::message::CallId;
use crate::protocols::checked;
use crate::protocols::head::{Fields, ResponseHead};
use crate::protocols::rpc::{self, StreamEvent};
use crate::protocols::tunnel::{self, node, stage::Stage};
use crate::proxy::call::{Call, RoutingResult};
use crate::proxy::local_response::Reply;

/// A connection from another node, which becomes a link or carries a single query.
#[derive(Debug)]
pub(in crate::node) struct InboundLink {
    stage: Stage<Box<ServerHandshake>, CallId>,
    relay: Relay,
    actions: VecDeque<Action>,
    clock: Monotonic,
    peer: SocketAddr,
    admission: Admission,
    /// Whether the peer has acknowledged this node's drain and will start no more calls.
    is_drain_acknowledged: bool,
    /// The other node, if agents may be offered shortcuts to it.
    pub(in crate::node) entry_node: Option<InstanceId>,
}

impl InboundLink {
    /// Creates the state for a newly accepted connection.
    pub(in crate::node) fn new(
        now: Instant,
        (worker, conn): (WorkerId, ConnId),
        peer: SocketAddr,
        admission: Admission,
    ) -> Self {
        Self {
            stage: Stage::Opening(ServerHandshake::new(now, &admission.config.limits)),
            relay: Relay::new(worker, conn),
            actions: VecDeque::new(),
            clock: Monotonic::starting_at(now),
            peer,
            admission,
            is_drain_acknowledged: false,
            entry_node: None,
        }
    }

    /// Sets whether the worker is at its limit of concurrent queries, so that a new query is
    /// refused.
    pub(in crate::node) const fn set_query_limit_reached(&mut self, limit_reached: bool) {
        self.admission.is_query_limit_reached = limit_reached;
    }

    /// Returns whether the other node has yet to confirm the responses, with `DRAIN_ACK` or by
    /// closing a drained link that has no calls.
    pub(in crate::node) fn awaits_confirmation(&self) -> bool {
        let Stage::Open(tunnel) = &self.stage else { return false };
        tunnel.rpc().awaits_drain_ack() || self.relay.calls().is_empty()
    }

    /// Processes the events of the handshake.
    fn poll_handshake(&mut self, now: Instant) {
        let Stage::Opening(handshake) = &mut self.stage else { return };
        let dispatcher = Dispatcher {
            now,
            peer: self.peer,
            admission: &self.admission,
            handshake,
            actions: &mut self.actions,
        };
        match dispatcher.run() {
            Some(Outcome::Link { headers, response }) => self.accept_link(now, &headers, response),
            Some(Outcome::Closed) => self.close(),
            None => {}
        }
    }

    /// Accepts the handshake, and opens the link on which the peer forwards calls.
    fn accept_link(&mut self, now: Instant, headers: &Fields, mut response: ResponseHead) {
        self.entry_node = shortcuts::entry_node(&self.admission.config, headers);
        self.relay.set_peer_checks(EntryChecks::from_headers(headers));
        let Some(mut handshake) = self.stage.take_handshake() else { return };
        let config = &self.admission.config;
        node::push_instance_id(&mut response.fields, config.instance_id);
        checked::mark(&mut response.fields, true);
        handshake.limits = super::link_limits(&config.limits);
        let mut tunnel = handshake.into_tunnel(now, response, &config.identity());
        tunnel.set_accounting(rpc::Accounting::Link(config.memory.clone()));
        self.stage = Stage::Open(Box::new(tunnel));
    }

    /// Processes the tunnel's actions until there is one for the worker.
    fn pump(&mut self) {
        let now = self.clock.now();
        while self.actions.is_empty()
            && let Stage::Open(tunnel) = &mut self.stage
        {
            match tunnel.poll() {
                Some(tunnel::Action::Rpc(action)) => self.handle_rpc(action),
                Some(tunnel::Action::Finish) => self.actions.push_back(Action::SendFin),
                Some(tunnel::Action::Closed(_)) => self.close(),
                None if self.is_drain_acknowledged && self.relay.calls().is_empty() => {
                    self.is_drain_acknowledged = false;
                    self.stage.close(now, Reason::Draining);
                }
                None => return,
            }
        }
    }

    fn handle_rpc(&mut self, action: rpc::Action<CallId>) {
        match action {
            rpc::Action::Opened { stream, head, end } => {
                self.with_relay(|relay, link| relay.begin_call(link, stream, head, end));
            }
            rpc::Action::Said { stream, word: event, .. } => {
                self.with_relay(|relay, link| relay.on_caller_event(link, stream, event));
            }
            rpc::Action::Drained => self.is_drain_acknowledged = true,
            rpc::Action::Ready(_)
            | rpc::Action::RoundTrip(_)
            | rpc::Action::PeerDrains
            | rpc::Action::Nodes(_)
            | rpc::Action::Urls(_)
            | rpc::Action::Token(_)
            | rpc::Action::Paused(_)
            | rpc::Action::Shortcut(..)
            | rpc::Action::Closed(_) => {}
        }
    }

    fn close(&mut self) {
        self.stage = Stage::Closed;
        self.with_relay(Relay::on_link_closed);
        self.actions.push_back(Action::Closed);
    }

    /// Runs a closure on the relay, with the parts of this link that the relay uses.
    #[inline]
    fn with_relay<T>(&mut self, act: impl FnOnce(&mut Relay, &mut Link<'_>) -> T) -> T {
        let mut link = Link {
            now: self.clock.now(),
            peer: self.peer,
            admission: &self.admission,
            stage: &mut self.stage,
            actions: &mut self.actions,
        };
        act(&mut self.relay, &mut link)
    }
}

impl Connection for InboundLink {
    delegate_to_stage!();

    fn on_socket_event(&mut self, now: Instant, event: Event) {
        let now = self.clock.advance(now);
        if matches!((&self.stage, &event), (Stage::Opening(_), Event::Lost(_))) {
            return self.close();
        }
        self.stage.on_socket_event(now, event);
        self.poll_handshake(now);
    }

    fn tick(&mut self, now: Instant) {
        let now = self.clock.advance(now);
        self.stage.tick(now);
        self.with_relay(Relay::tick);
        self.poll_handshake(now);
    }

    fn poll(&mut self) -> Option<Action> {
        self.pump();
        next_action(&mut self.actions, false)
    }

    fn deadline(&self) -> Option<Instant> {
        self.stage.deadline().into_iter().chain(self.relay.deadline()).min()
    }

    fn admission(&mut self) -> Option<&mut Admission> {
        Some(&mut self.admission)
    }

    fn list_buffers(&self, buffers: &mut Vec<Buffer>) {
        self.stage.list_buffers(buffers);
        let registry = &self.admission.snapshot.registry;
        for (stream, call) in self.relay.calls().iter() {
            buffers.push(call.describe_buffer(stream.0, 0, |id| registry.memory_account(id)));
        }
    }

    fn shed_buffer(&mut self, now: Instant, owner: BufferOwner) {
        let stream = match owner {
            BufferOwner::Call(serial) => StreamId(serial),
            BufferOwner::Stream(stream) => stream,
            BufferOwner::Connection => return,
        };
        self.clock.advance(now);
        self.with_relay(|relay, link| relay.shed_call(link, stream));
    }

    fn role(&self) -> Role {
        match &self.stage {
            Stage::Opening(handshake) if handshake.has_query() => Role::PeerQuery,
            Stage::Opening(_) | Stage::Closed => Role::Peer,
            Stage::Open(_) => Role::InboundLink,
        }
    }

    fn drain(&mut self, now: Instant, step: ShutdownStep) {
        let now = self.clock.advance(now);
        if matches!(step, ShutdownStep::FinishCalls) {
            self.with_relay(Relay::start_migration);
        }
        match (step, &mut self.stage) {
            (ShutdownStep::FinishCalls, Stage::Open(_)) => {
                self.stage.handle_rpc_input(now, rpc::Input::Drain);
            }
            (ShutdownStep::CloseTunnels, Stage::Open(_)) => self.stage.close(now, Reason::Draining),
            (ShutdownStep::FinishCalls | ShutdownStep::CloseTunnels, _) => {
                self.admission.mark_draining();
            }
            // Queries are answered until the cluster has learned that this node has left. The
            // control plane has then stopped, so both nodes would wait for a timeout.
            (ShutdownStep::Leave, Stage::Opening(handshake))
                if handshake.has_unanswered_query() =>
            {
                self.close();
            }
            (ShutdownStep::Leave, Stage::Opening(handshake)) => handshake.close(now),
            (ShutdownStep::Announce | ShutdownStep::Leave, _) => {}
        }
        self.poll_handshake(now);
    }

    fn on_routed(&mut self, now: Instant, serial: u64, result: Option<RoutingResult>) -> bool {
        self.clock.advance(now);
        self.with_relay(|relay, link| relay.on_routed(link, StreamId(serial), result))
    }

    fn call(&self, serial: u64) -> Option<&Call> {
        self.relay.calls().get(StreamId(serial)).map(|call| &**call)
    }

    fn call_mut(&mut self, serial: u64) -> Option<&mut Call> {
        self.relay.call_mut(StreamId(serial))
    }

    fn inspect_calls(&self, inspect: &mut dyn FnMut(u64, &Call)) {
        for (stream, call) in self.relay.calls().iter() {
            inspect(stream.0, call);
        }
    }

    fn visit_calls(&mut self, visit: &mut dyn FnMut(&mut Call)) {
        self.relay.visit_calls(visit);
    }

    fn on_callee_event(&mut self, now: Instant, serial: u64, event: StreamEvent) {
        self.clock.advance(now);
        self.with_relay(|relay, link| relay.on_callee_event(link, StreamId(serial), event));
    }

    fn on_reply(&mut self, now: Instant, reply: Reply) {
        let now = self.clock.advance(now);
        if let Stage::Opening(handshake) = &mut self.stage {
            handshake.reply(now, reply);
            self.poll_handshake(now);
        }
    }

    fn abort_calls(&mut self, _now: Instant) -> VecDeque<Action> {
        self.relay.abort_calls(&mut self.actions);
        core::mem::take(&mut self.actions)
    }

    fn calls_in_flight(&self) -> usize {
        self.relay.calls().len()
    }
}
