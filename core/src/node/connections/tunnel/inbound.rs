//! Inbound links from other nodes. Their calls go to local tunnels and are never forwarded again.

use super::deferred_resets::{DeferredResets, Sender};
use super::handshake::{self, ServerHandshake};
use super::route_refusals::RouteRefusals;
use crate::basics::id::{ConnId, InstanceId, StreamId, WorkerId};
use crate::basics::machine::{Machine as _, next_action};
use crate::basics::memory::{Buffer, BufferOwner};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::seed::Seed;
use crate::basics::stream_map::StreamMap;
use crate::basics::time::{Instant, Monotonic};
use crate::interface::host::{Event, Port};
use crate::interface::log_event::LogEvent;
use crate::interface::resource_limit::ResourceLimit;
use crate::node::api::admin;
use crate::node::connections::admit::{self, Admission, EntryChecks, PeerQuery};
use crate::node::connections::connection::{Action, Connection, Role, ShutdownStep};
use crate::node::connections::shortcuts;
use crate::node::message::{CallId, PendingCall};
use crate::protocols::head::{Fields, RequestHead, ResponseHead, to_string_lossy};
use crate::protocols::http1::rules;
use crate::protocols::http1::server::Request;
use crate::protocols::resume::ResumeReason;
use crate::protocols::rpc::{self, Reset, StreamEvent};
use crate::protocols::tcp;
use crate::protocols::tunnel::{self, node, stage::Stage};
use crate::proxy::call::{self, Call, Caller, Record, RoutingResult};
use crate::proxy::local_response::{self, Reply};
use crate::proxy::traffic::Cause;

/// A connection from another node, which becomes a link or carries a single query.
#[derive(Debug)]
pub(in crate::node) struct InboundLink {
    stage: Stage<ServerHandshake, CallId>,
    /// The calls in flight. A call outlives its stream on the link while the rest of its request
    /// waits for the agent's credit. Such calls do not count against the link, because they occupy
    /// streams of their endpoint's tunnels, which limits their number.
    calls: StreamMap<Box<Call>>,
    deferred_resets: DeferredResets,
    route_refusals: RouteRefusals,
    /// The pending actions of the call that is being processed.
    call_actions: VecDeque<call::Action>,
    actions: VecDeque<Action>,
    clock: Monotonic,
    id: (WorkerId, ConnId),
    peer: SocketAddr,
    seed: Seed,
    admission: Admission,
    /// Whether the peer has acknowledged this node's drain and will start no more calls.
    is_drain_acknowledged: bool,
    /// What the peer enforces on the calls that it forwards.
    peer_checks: EntryChecks,
    /// Whether the node has stopped listening, so that resumable connections must move.
    must_migrate: bool,
    /// The other node, if agents may be offered shortcuts to it.
    pub(in crate::node) entry_node: Option<InstanceId>,
}

impl InboundLink {
    /// Creates the state for a newly accepted connection.
    pub(in crate::node) fn new(
        now: Instant,
        id: (WorkerId, ConnId),
        peer: SocketAddr,
        seed: Seed,
        admission: Admission,
    ) -> Self {
        Self {
            stage: Stage::Opening(ServerHandshake::new(now, &admission.config.limits)),
            calls: StreamMap::default(),
            deferred_resets: DeferredResets::new(),
            route_refusals: RouteRefusals::default(),
            call_actions: VecDeque::new(),
            actions: VecDeque::new(),
            clock: Monotonic::starting_at(now),
            id,
            peer,
            seed,
            admission,
            is_drain_acknowledged: false,
            peer_checks: EntryChecks::default(),
            must_migrate: false,
            entry_node: None,
        }
    }

    /// Sets whether the worker is at its limit of concurrent queries, so that a new query is
    /// refused.
    pub(in crate::node) const fn set_query_limit_reached(&mut self, limit_reached: bool) {
        self.admission.is_query_limit_reached = limit_reached;
    }

    /// Processes the events of the handshake.
    fn poll_handshake(&mut self, now: Instant) {
        while let Stage::Opening(handshake) = &mut self.stage {
            match handshake.poll(now) {
                Some(handshake::Event::Request(request)) => self.on_request(now, request),
                Some(handshake::Event::Malformed(reason)) => self.refuse(now, reason),
                Some(handshake::Event::PeerQuery(query, bytes)) => {
                    self.handle_peer_query(query, bytes);
                }
                Some(handshake::Event::SendFin) => self.actions.push_back(Action::SendFin),
                Some(handshake::Event::Closed) => self.close(now),
                None => return,
            }
        }
    }

    fn on_request(&mut self, now: Instant, request: Request) {
        match self.admission.admit_peer_query(&request.head) {
            Some(Ok(query)) => {
                if let Stage::Opening(handshake) = &mut self.stage
                    && let Some(query) = handshake.begin_peer_query(now, query, request.end)
                {
                    self.handle_peer_query(query, Bytes::new());
                }
            }
            Some(Err(reason)) => {
                if reason == Reason::Overloaded && self.admission.is_query_limit_reached {
                    self.actions.push_back(Action::LimitReached(ResourceLimit::PeerQueries, None));
                }
                self.refuse(now, reason);
            }
            None => match self.admission.accept_link_upgrade(&request) {
                Ok(answer) => self.accept_link(now, &request.head.fields, answer),
                Err(reason) => self.refuse(now, reason),
            },
        }
    }

    fn refuse(&mut self, now: Instant, reason: Reason) {
        if let Stage::Opening(handshake) = &mut self.stage {
            handshake.reply(now, local_response::error_response(reason, ""));
        }
        let port = Port::Gossip;
        let peer = self.peer;
        self.actions.push_back(Action::log(LogEvent::Refused {
            port,
            peer,
            reason,
            suppressed: 0,
        }));
    }

    /// Handles a gossip sync request or status query from the peer.
    fn handle_peer_query(&mut self, query: PeerQuery, bytes: Bytes) {
        let PeerQuery::Status(target) = query else {
            return self.actions.push_back(Action::SyncRequest(bytes));
        };
        match (admin::parse_peer_request(&target), &mut self.stage) {
            (Ok(request), _) => self.actions.push_back(Action::AdminRequest(Box::new(request))),
            (Err(reply), Stage::Opening(handshake)) => handshake.reply(self.clock.now(), reply),
            (Err(_), Stage::Open(_) | Stage::Closed) => {}
        }
    }

    /// Accepts the handshake, and opens the link on which the peer forwards calls.
    fn accept_link(&mut self, now: Instant, headers: &Fields, mut answer: ResponseHead) {
        self.entry_node = shortcuts::entry_node(&self.admission.config, headers);
        self.peer_checks = EntryChecks::from_headers(headers);
        let Some(mut handshake) = self.stage.take_handshake() else { return };
        let config = &self.admission.config;
        node::push_instance_id(&mut answer.fields, config.instance_id);
        crate::protocols::checked::mark(&mut answer.fields, true);
        handshake.limits = super::link_limits(&config.limits);
        let mut tunnel = handshake.into_tunnel(now, answer, &config.identity(), &self.seed);
        tunnel.set_accounting(rpc::Accounting::Link(config.memory.clone()));
        self.stage = Stage::Open(Box::new(tunnel));
    }

    /// Returns whether the other node has yet to confirm the responses, with `DRAIN_ACK` or by
    /// closing a drained link that has no calls.
    pub(in crate::node) fn awaits_confirmation(&self) -> bool {
        let Stage::Open(tunnel) = &self.stage else { return false };
        tunnel.rpc().awaits_drain_ack() || self.calls.is_empty()
    }

    /// Processes the tunnel's actions until there is one for the worker.
    fn pump(&mut self) {
        let now = self.clock.now();
        while self.actions.is_empty()
            && let Stage::Open(tunnel) = &mut self.stage
        {
            match tunnel.poll() {
                Some(tunnel::Action::Rpc(action)) => self.handle_rpc(now, action),
                Some(tunnel::Action::Finish) => self.actions.push_back(Action::SendFin),
                Some(tunnel::Action::Closed(_)) => self.close(now),
                None if self.is_drain_acknowledged && self.calls.is_empty() => {
                    self.is_drain_acknowledged = false;
                    self.stage.close(now, Reason::Draining);
                }
                None => return,
            }
        }
    }

    fn handle_rpc(&mut self, now: Instant, action: rpc::Action<CallId>) {
        match action {
            rpc::Action::Opened { stream, head, end } => self.begin_call(now, stream, head, end),
            rpc::Action::Said { stream, word: StreamEvent::Reset(mut reset), .. } => {
                // The agent would take the end of this link for an operator's `disconnect`.
                let record = self.calls.get(stream).map(|call| &call.record);
                if reset.reason == Reason::Closed
                    && record.is_some_and(|record| record.is_resumable || record.is_resumption)
                {
                    reset.reason = Reason::ConnectionLost;
                }
                self.on_reset(stream, Sender::Caller, reset);
            }
            rpc::Action::Said { stream, word: event, .. } => {
                self.with_call(stream, |call, call_actions| {
                    call.on_caller_event(now, event, call_actions);
                });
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

    /// Starts a call that the peer has forwarded.
    fn begin_call(&mut self, now: Instant, stream: StreamId, mut head: RequestHead, end: bool) {
        self.actions.push_back(Action::RequestStarted);
        let is_logged = self.admission.config.log_requests;
        let id = if is_logged { head.fields.get("x-request-id") } else { None };
        let id = id.map(to_string_lossy).unwrap_or_default();
        let mut admitted = admit::relayed_call_endpoint(&head);
        if admitted
            .as_ref()
            .is_ok_and(|key| !self.admission.is_checked_by(self.peer_checks, key, &head))
        {
            admitted = Err(Reason::Forbidden);
        }
        if super::epochs::is_behind(&self.admission.snapshot.registry, &head) {
            admitted = Err(Reason::NotMine);
        }
        if let Ok(key) = &admitted
            && self.admission.lacks_memory_for(&key.id)
        {
            let endpoint = Some(key.id.clone());
            self.actions.push_back(Action::LimitReached(ResourceLimit::Memory, endpoint));
            admitted = Err(Reason::Overloaded);
        }
        match admitted {
            Ok(endpoint) => {
                if let Stage::Open(tunnel) = &mut self.stage {
                    let party = self.admission.snapshot.registry.sharing_party(&endpoint.id);
                    tunnel.set_stream_group(stream, party.as_bytes().into());
                }
                head.fields.retain_by_name(|name| {
                    !rules::is_pico_header(name) || rules::is_header_for_agent(name)
                });
                let method =
                    tcp::call::is_tcp_or_udp_request(&head).then_some(http::Method::CONNECT);
                let mut record = Record::new(now, id, method);
                record.is_resumption = crate::protocols::resume::is_resume_attempt(&head);
                record.is_udp = endpoint.protocol == crate::routing::Protocol::Udp;
                let window = self.admission.config.limits.window_bytes;
                let mut call = Call::new(Caller::Node, end, false, window, record);
                call.stats.endpoint = Some(endpoint.clone());
                if !self.route_refusals.is_empty() {
                    call.expect_refusals(self.route_refusals.tunnels(now, head.target()));
                }
                self.calls.insert(stream, Box::new(call));
                self.with_call(stream, |call, call_actions| {
                    call.begin(now, endpoint, head, end, call_actions);
                });
            }
            Err(reason) => {
                let mut record = Record::new(now, id, None);
                let key = admit::relayed_call_endpoint(&head);
                record.endpoint = key.map(|key| key.id.to_string()).unwrap_or_default();
                self.log_failure(record, Some(reason));
                self.actions.push_back(Action::RelayedCallEnded { is_complete: false, stalls: 0 });
                self.send_event(stream, StreamEvent::Reset(Reset { reason, started: false }));
            }
        }
    }

    /// Runs a closure on the call that uses `stream`, if the call is still in flight, and performs
    /// the actions that the call requests.
    fn with_call(
        &mut self,
        stream: StreamId,
        act: impl FnOnce(&mut Call, &mut VecDeque<call::Action>),
    ) {
        if let Some(call) = self.calls.get_mut(stream) {
            act(call, &mut self.call_actions);
            self.perform_call_actions(stream);
            if !self.deferred_resets.is_empty() {
                self.update_deferred_reset(stream);
            }
        }
    }

    fn on_reset(&mut self, stream: StreamId, sender: Sender, reset: Reset) {
        if self
            .calls
            .get(stream)
            .is_some_and(|call| self.deferred_resets.defer(stream, call, sender, reset))
        {
            self.update_deferred_reset(stream);
        } else {
            self.apply_reset(stream, (sender, reset));
        }
    }

    /// Resets a call at both sides if its connection can resume through another node.
    #[cold]
    fn migrate_resumable(&mut self, stream: StreamId) {
        let can_move = self.calls.get(stream).is_some_and(|call| call.can_migrate());
        if can_move && !self.deferred_resets.contains(stream) {
            let reset = Reset { reason: ResumeReason::MovedToNewCall.to_wire(), started: true };
            self.send_event(stream, StreamEvent::Reset(reset));
            self.apply_reset(stream, (Sender::Caller, reset));
        }
    }

    #[cold]
    fn update_deferred_reset(&mut self, stream: StreamId) {
        let call = self.calls.get(stream).map(|call| &**call);
        let limits = &self.admission.config.limits;
        if let Some(reset) = self.deferred_resets.update(self.clock.now(), stream, call, limits) {
            self.apply_reset(stream, reset);
        }
    }

    fn apply_reset(&mut self, stream: StreamId, (sender, reset): (Sender, Reset)) {
        let now = self.clock.now();
        if reset.reason == Reason::RouteUnreachable
            && let Some((head, tunnel)) = self.calls.get(stream).and_then(|call| call.attempt())
        {
            self.route_refusals.record(now, head.target(), tunnel);
        }
        let event = StreamEvent::Reset(reset);
        self.with_call(stream, |call, call_actions| match sender {
            Sender::Caller => call.on_caller_event(now, event, call_actions),
            Sender::Callee => call.on_callee_event(now, event, false, call_actions),
        });
    }

    /// Performs the pending actions of the call on `stream`.
    fn perform_call_actions(&mut self, stream: StreamId) {
        let call = CallId { worker: self.id.0, conn: self.id.1, serial: stream.0 };
        let mut reset_reason = None;
        while let Some(action) = next_action(&mut self.call_actions, false) {
            match action {
                call::Action::Route { endpoint, failed_attempt: tried, head, end } => {
                    let sought = PendingCall { call, endpoint, tried, head, end };
                    self.actions.push_back(Action::RouteCall(Box::new(sought), None));
                }
                call::Action::ToCallee(target, event) => {
                    self.actions.push_back(Action::ToCallee(target, call, event));
                }
                call::Action::ReleaseTarget(target, tag) => {
                    self.actions.push_back(Action::ReleaseTarget(target, tag));
                }
                call::Action::BeginSession(target, tag) => {
                    self.actions.push_back(Action::BeginSession(target, tag));
                }
                call::Action::AvoidTarget(target) => {
                    self.actions.push_back(Action::AvoidTarget(target));
                }
                call::Action::MarkBusy(target) => self.actions.push_back(Action::MarkBusy(target)),
                call::Action::ToCaller(event) => {
                    if let StreamEvent::Reset(reset) = &event {
                        reset_reason = Some(reset.reason);
                    }
                    self.send_event(stream, event);
                }
                call::Action::Finished(is_complete) => {
                    let call = self.calls.remove(stream);
                    let stalls = call.as_ref().map_or(0, |call| call.credit_stalls());
                    self.actions.push_back(Action::RelayedCallEnded { is_complete, stalls });
                    if let Some(call) =
                        call.filter(|call| !is_complete || call.record.status >= 500)
                    {
                        let reason = reset_reason.unwrap_or(Reason::Canceled);
                        self.log_ended_call(*call, (!is_complete).then_some(reason));
                    }
                }
                // Send no error response here: the node that forwarded the call generates one for
                // its client.
                call::Action::Refuse(_) => {}
            }
        }
    }

    /// Logs an incomplete call or a 5xx response, unless the call has ended in an ordinary way.
    #[cold]
    fn log_ended_call(&mut self, call: Call, reason: Option<Reason>) {
        let mut record = call.record;
        // Agents decline these calls unless they have the client's session.
        let is_search = record.status == 0 && (record.is_udp || record.is_resumption);
        let is_error = reason.is_some_and(|reason| Cause::Pico(reason).is_error());
        let has_failed = match record.status {
            101 => false,
            0 | 500.. => !is_search,
            _ => is_error,
        };
        if has_failed {
            record.endpoint = call.stats.endpoint.map(|key| key.id.to_string()).unwrap_or_default();
            self.log_failure(record, reason);
        }
    }

    /// Logs a failed call under the request ID that its entry node logs too.
    #[cold]
    fn log_failure(&mut self, record: Record, reason: Option<Reason>) {
        if !self.admission.config.log_requests {
            return;
        }
        let Record { id, endpoint, status, target: tunnel, .. } = record;
        let peer = self.peer;
        let event = LogEvent::ForwardedRequestFailed { id, endpoint, peer, status, reason, tunnel };
        self.actions.push_back(Action::Report(Box::new(event)));
    }

    /// Sends a stream event to the peer.
    fn send_event(&mut self, stream: StreamId, event: StreamEvent) {
        self.stage.handle_rpc_input(self.clock.now(), rpc::Input::Say { stream, word: event });
    }

    /// Closes the connection, and resets the remaining calls, which the peer already considers
    /// ended.
    fn close(&mut self, now: Instant) {
        self.stage = Stage::Closed;
        let streams: Vec<_> = self.calls.iter().map(|(stream, _)| stream).collect();
        for stream in streams {
            let reset = Reset { reason: Reason::ConnectionLost, started: true };
            self.with_call(stream, |call, call_actions| {
                call.on_caller_event(now, StreamEvent::Reset(reset), call_actions);
            });
        }
        self.actions.push_back(Action::Closed);
    }
}

impl Connection for InboundLink {
    delegate_to_stage!();

    fn on_socket_event(&mut self, now: Instant, event: Event) {
        let now = self.clock.advance(now);
        if matches!((&self.stage, &event), (Stage::Opening(_), Event::Lost(_))) {
            return self.close(now);
        }
        self.stage.on_socket_event(now, event);
        self.poll_handshake(now);
    }

    fn tick(&mut self, now: Instant) {
        let now = self.clock.advance(now);
        self.stage.tick(now);
        while let Some((stream, reset)) = self.deferred_resets.pop_expired(now) {
            self.apply_reset(stream, reset);
        }
        self.poll_handshake(now);
    }

    fn poll(&mut self) -> Option<Action> {
        self.pump();
        next_action(&mut self.actions, false)
    }

    fn deadline(&self) -> Option<Instant> {
        let own = self.stage.deadline();
        self.deferred_resets.deadline().map_or(own, |due| Some(own.map_or(due, |own| own.min(due))))
    }

    fn admission(&mut self) -> Option<&mut Admission> {
        Some(&mut self.admission)
    }

    fn list_buffers(&self, buffers: &mut Vec<Buffer>) {
        self.stage.list_buffers(buffers);
        let registry = &self.admission.snapshot.registry;
        for (stream, call) in self.calls.iter() {
            buffers.push(call.describe_buffer(stream.0, 0, |id| registry.memory_account(id)));
        }
    }

    fn shed_buffer(&mut self, now: Instant, owner: BufferOwner) {
        let stream = match owner {
            BufferOwner::Call(serial) => StreamId(serial),
            BufferOwner::Stream(stream) => stream,
            BufferOwner::Connection => return,
        };
        self.stage.shed_stream(self.clock.advance(now), stream);
        // The call can outlive its stream.
        let reset = Reset { reason: Reason::Overloaded, started: true };
        self.apply_reset(stream, (Sender::Caller, reset));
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
            self.must_migrate = true;
            for stream in self.calls.iter().map(|(stream, _)| stream).collect::<Vec<_>>() {
                self.migrate_resumable(stream);
            }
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
                self.close(now);
            }
            (ShutdownStep::Leave, Stage::Opening(handshake)) => handshake.close(now),
            (ShutdownStep::Announce | ShutdownStep::Leave, _) => {}
        }
        self.poll_handshake(now);
    }

    fn on_routed(&mut self, now: Instant, serial: u64, placement: Option<RoutingResult>) -> bool {
        let now = self.clock.advance(now);
        let found = placement.ok_or(Reason::NotMine);
        let mut goes = false;
        self.with_call(StreamId(serial), |call, call_actions| {
            goes = call.on_routed(now, found, call_actions);
        });
        goes
    }

    fn call(&self, serial: u64) -> Option<&Call> {
        self.calls.get(StreamId(serial)).map(|call| &**call)
    }

    fn call_mut(&mut self, serial: u64) -> Option<&mut Call> {
        self.calls.get_mut(StreamId(serial)).map(|call| &mut **call)
    }

    fn inspect_calls(&self, inspect: &mut dyn FnMut(u64, &Call)) {
        self.calls.iter().for_each(|(stream, call)| inspect(stream.0, call));
    }

    fn visit_calls(&mut self, visit: &mut dyn FnMut(&mut Call)) {
        self.calls.values_mut().for_each(|call| visit(call));
    }

    fn on_callee_event(&mut self, now: Instant, serial: u64, event: StreamEvent) {
        let now = self.clock.advance(now);
        if let StreamEvent::Reset(reset) = event {
            return self.on_reset(StreamId(serial), Sender::Callee, reset);
        }
        let full = matches!(&self.stage, Stage::Open(tunnel) if tunnel.is_full());
        self.with_call(StreamId(serial), |call, call_actions| {
            call.on_callee_event(now, event, full, call_actions);
        });
        if self.must_migrate {
            self.migrate_resumable(StreamId(serial));
        }
    }

    fn on_reply(&mut self, now: Instant, reply: Reply) {
        let now = self.clock.advance(now);
        if let Stage::Opening(handshake) = &mut self.stage {
            handshake.reply(now, reply);
            self.poll_handshake(now);
        }
    }

    fn abort_calls(&mut self, _now: Instant) -> VecDeque<Action> {
        let calls = self.calls.take_all();
        self.actions
            .extend(calls.map(|_| Action::RelayedCallEnded { is_complete: false, stalls: 0 }));
        core::mem::take(&mut self.actions)
    }

    fn calls_in_flight(&self) -> usize {
        self.calls.len()
    }
}
