//! The calls that another node forwards on a link. They go to local tunnels, and are never
//! forwarded again.

use super::deferred_resets::{DeferredResets, Sender};
use super::epochs;
use super::handshake::ServerHandshake;
use super::route_refusals::RouteRefusals;
use crate::basics::id::{ConnId, StreamId, WorkerId};
use crate::basics::machine::next_action;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::stream_map::StreamMap;
use crate::basics::time::Instant;
use crate::interface::log_event::LogEvent;
use crate::interface::resource_limit::ResourceLimit;
use crate::node::connections::admit::{self, Admission, EntryChecks};
use crate::node::connections::connection::Action;
use crate::node::message::{CallId, PendingCall};
use crate::protocols::head::{RequestHead, to_string_lossy};
use crate::protocols::http1::rules;
use crate::protocols::resume::{self, ResumeReason};
use crate::protocols::rpc::{self, Reset, StreamEvent};
use crate::protocols::tcp;
use crate::protocols::tunnel::stage::Stage;
use crate::proxy::call::{self, Call, Caller, Record, RoutingResult};
use crate::proxy::traffic::Cause;
use crate::routing::{Protocol, RouteKey};

/// Relays the calls of one inbound link between the link's streams and this node's tunnels.
#[derive(Debug)]
pub(super) struct Relay {
    /// The calls in flight. A call outlives its stream on the link while the rest of its request
    /// waits for the agent's credit. Such calls do not count against the link, because they occupy
    /// streams of their endpoint's tunnels, which limits their number.
    calls: StreamMap<Box<Call>>,
    deferred_resets: DeferredResets,
    route_refusals: RouteRefusals,
    /// The pending actions of the call that is being processed.
    call_actions: VecDeque<call::Action>,
    worker: WorkerId,
    conn: ConnId,
    /// What the peer enforces on the calls that it forwards.
    peer_checks: EntryChecks,
    /// Whether the node has stopped listening, so that resumable connections must move.
    must_migrate: bool,
}

/// The parts of its link that a [`Relay`] uses.
pub(super) struct Link<'a> {
    pub(super) now: Instant,
    pub(super) peer: SocketAddr,
    pub(super) admission: &'a Admission,
    pub(super) stage: &'a mut Stage<Box<ServerHandshake>, CallId>,
    pub(super) actions: &'a mut VecDeque<Action>,
}

impl Relay {
    /// Creates the relay for the connection `conn` of `worker`.
    pub(super) fn new(worker: WorkerId, conn: ConnId) -> Self {
        Self {
            calls: StreamMap::default(),
            deferred_resets: DeferredResets::new(),
            route_refusals: RouteRefusals::default(),
            call_actions: VecDeque::new(),
            worker,
            conn,
            peer_checks: EntryChecks::default(),
            must_migrate: false,
        }
    }

    pub(super) const fn set_peer_checks(&mut self, checks: EntryChecks) {
        self.peer_checks = checks;
    }

    /// Starts a call that the peer has forwarded, or refuses it.
    pub(super) fn begin_call(
        &mut self,
        link: &mut Link<'_>,
        stream: StreamId,
        mut head: RequestHead,
        end: bool,
    ) {
        link.actions.push_back(Action::RequestStarted);
        let request_id = link.request_id(&head);
        let endpoint = match self.admit(link, &head) {
            Ok(endpoint) => endpoint,
            Err(reason) => return link.refuse_call(stream, &head, request_id, reason),
        };
        if let Stage::Open(tunnel) = link.stage {
            let party = link.admission.snapshot.registry.sharing_party(&endpoint.id);
            tunnel.set_stream_group(stream, party.as_bytes().into());
        }
        head.fields.retain_by_name(|name| {
            !rules::is_pico_header(name) || rules::is_header_for_agent(name)
        });
        let now = link.now;
        let method = tcp::call::is_tcp_or_udp_request(&head).then_some(http::Method::CONNECT);
        let mut record = Record::new(now, request_id, method);
        record.is_resumption = resume::is_resume_attempt(&head);
        record.is_udp = endpoint.protocol == Protocol::Udp;
        let window = link.admission.config.limits.window_bytes;
        let mut call = Call::new(Caller::Node, end, false, window, record);
        call.stats.endpoint = Some(endpoint.clone());
        if !self.route_refusals.is_empty() {
            call.expect_refusals(self.route_refusals.tunnels(now, head.target()));
        }
        self.calls.insert(stream, Box::new(call));
        self.with_call(link, stream, |call, actions| call.begin(now, endpoint, head, end, actions));
    }

    /// Passes the router's result to a call. Returns whether the call proceeds to its target.
    pub(super) fn on_routed(
        &mut self,
        link: &mut Link<'_>,
        stream: StreamId,
        result: Option<RoutingResult>,
    ) -> bool {
        let now = link.now;
        let mut proceeds = false;
        self.with_call(link, stream, |call, actions| {
            proceeds = call.on_routed(now, result.ok_or(Reason::NotMine), actions);
        });
        proceeds
    }

    /// Handles a stream event from the peer.
    pub(super) fn on_caller_event(
        &mut self,
        link: &mut Link<'_>,
        stream: StreamId,
        event: StreamEvent,
    ) {
        if let StreamEvent::Reset(mut reset) = event {
            // The agent would take the end of this link for an operator's `disconnect`.
            let record = self.calls.get(stream).map(|call| &call.record);
            if reset.reason == Reason::Closed
                && record.is_some_and(|record| record.is_resumable || record.is_resumption)
            {
                reset.reason = Reason::ConnectionLost;
            }
            return self.on_reset(link, stream, Sender::Caller, reset);
        }
        let now = link.now;
        self.with_call(link, stream, |call, actions| call.on_caller_event(now, event, actions));
    }

    /// Handles a stream event from a call's tunnel.
    pub(super) fn on_callee_event(
        &mut self,
        link: &mut Link<'_>,
        stream: StreamId,
        event: StreamEvent,
    ) {
        if let StreamEvent::Reset(reset) = event {
            return self.on_reset(link, stream, Sender::Callee, reset);
        }
        let now = link.now;
        let is_link_full = matches!(&*link.stage, Stage::Open(tunnel) if tunnel.is_full());
        self.with_call(link, stream, |call, actions| {
            call.on_callee_event(now, event, is_link_full, actions);
        });
        // A connection can become resumable after the migration has started.
        if self.must_migrate {
            self.migrate_if_resumable(link, stream);
        }
    }

    /// Applies the deferred resets whose data has not moved in time.
    pub(super) fn tick(&mut self, link: &mut Link<'_>) {
        while let Some((stream, (sender, reset))) = self.deferred_resets.pop_expired(link.now) {
            self.apply_reset(link, stream, sender, reset);
        }
    }

    /// Ends a call because memory is short.
    pub(super) fn shed_call(&mut self, link: &mut Link<'_>, stream: StreamId) {
        link.stage.shed_stream(link.now, stream);
        // The call can outlive its stream.
        let reset = Reset { reason: Reason::Overloaded, started: true };
        self.apply_reset(link, stream, Sender::Caller, reset);
    }

    /// Makes all resumable connections move to another node, from now on.
    pub(super) fn start_migration(&mut self, link: &mut Link<'_>) {
        self.must_migrate = true;
        for stream in self.streams() {
            self.migrate_if_resumable(link, stream);
        }
    }

    /// Resets the remaining calls of a closed link, which the peer already considers ended.
    pub(super) fn on_link_closed(&mut self, link: &mut Link<'_>) {
        let reset = Reset { reason: Reason::ConnectionLost, started: true };
        for stream in self.streams() {
            self.apply_reset(link, stream, Sender::Caller, reset);
        }
    }

    /// Forgets all calls, and reports each as incomplete.
    pub(super) fn abort_calls(&mut self, actions: &mut VecDeque<Action>) {
        for _ in self.calls.take_all() {
            actions.push_back(Action::RelayedCallEnded { is_complete: false, stalls: 0 });
        }
    }

    pub(super) fn call_mut(&mut self, stream: StreamId) -> Option<&mut Call> {
        self.calls.get_mut(stream).map(|call| &mut **call)
    }

    pub(super) fn visit_calls(&mut self, visit: &mut dyn FnMut(&mut Call)) {
        for call in self.calls.values_mut() {
            visit(call);
        }
    }

    pub(super) const fn calls(&self) -> &StreamMap<Box<Call>> {
        &self.calls
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.deferred_resets.deadline()
    }

    /// Returns the endpoint of a forwarded call, or the reason for refusing the call.
    fn admit(&self, link: &mut Link<'_>, head: &RequestHead) -> Result<RouteKey, Reason> {
        if epochs::is_behind(&link.admission.snapshot.registry, head) {
            return Err(Reason::NotMine);
        }
        let endpoint = admit::relayed_call_endpoint(head)?;
        if !link.admission.is_checked_by(self.peer_checks, &endpoint, head) {
            return Err(Reason::Forbidden);
        }
        if link.admission.lacks_memory_for(&endpoint.id) {
            link.actions.push_back(Action::LimitReached(ResourceLimit::Memory, Some(endpoint.id)));
            return Err(Reason::Overloaded);
        }
        Ok(endpoint)
    }

    /// Runs a closure on the call that uses `stream`, if the call is still in flight, and performs
    /// the actions that the call requests.
    fn with_call(
        &mut self,
        link: &mut Link<'_>,
        stream: StreamId,
        act: impl FnOnce(&mut Call, &mut VecDeque<call::Action>),
    ) {
        let Some(call) = self.calls.get_mut(stream) else { return };
        act(call, &mut self.call_actions);
        self.perform_call_actions(link, stream);
        if !self.deferred_resets.is_empty() {
            self.update_deferred_reset(link, stream);
        }
    }

    /// Performs the pending actions of the call on `stream`.
    fn perform_call_actions(&mut self, link: &mut Link<'_>, stream: StreamId) {
        let call = CallId { worker: self.worker, conn: self.conn, serial: stream.0 };
        let mut reset_reason = Reason::Canceled;
        while let Some(action) = next_action(&mut self.call_actions, false) {
            match action {
                call::Action::Route { endpoint, failed_attempt: tried, head, end } => {
                    let pending = PendingCall { call, endpoint, tried, head, end };
                    link.actions.push_back(Action::RouteCall(Box::new(pending), None));
                }
                call::Action::ToCallee(target, event) => {
                    link.actions.push_back(Action::ToCallee(target, call, event));
                }
                call::Action::ReleaseTarget(target, tag) => {
                    link.actions.push_back(Action::ReleaseTarget(target, tag));
                }
                call::Action::BeginSession(target, tag) => {
                    link.actions.push_back(Action::BeginSession(target, tag));
                }
                call::Action::AvoidTarget(target) => {
                    link.actions.push_back(Action::AvoidTarget(target));
                }
                call::Action::MarkBusy(target) => link.actions.push_back(Action::MarkBusy(target)),
                call::Action::ToCaller(event) => {
                    if let StreamEvent::Reset(reset) = &event {
                        reset_reason = reset.reason;
                    }
                    link.send_event(stream, event);
                }
                call::Action::Finished(is_complete) => {
                    let failure = if is_complete { None } else { Some(reset_reason) };
                    self.finish_call(link, stream, failure);
                }
                // Send no error response here: the node that forwarded the call generates one for
                // its client.
                call::Action::Refuse(_) => {}
            }
        }
    }

    /// Removes and reports a call that has ended. `failure` is `None` if the call is complete.
    fn finish_call(&mut self, link: &mut Link<'_>, stream: StreamId, failure: Option<Reason>) {
        let call = self.calls.remove(stream);
        let stalls = call.as_ref().map_or(0, |call| call.credit_stalls());
        link.actions.push_back(Action::RelayedCallEnded { is_complete: failure.is_none(), stalls });
        if let Some(call) = call
            && (failure.is_some() || call.record.status >= 500)
        {
            link.log_ended_call(*call, failure);
        }
    }

    /// Applies a reset, or defers it until the data ahead of it has been passed on.
    fn on_reset(&mut self, link: &mut Link<'_>, stream: StreamId, sender: Sender, reset: Reset) {
        if let Some(call) = self.calls.get(stream)
            && self.deferred_resets.defer(stream, call, sender, reset)
        {
            self.update_deferred_reset(link, stream);
        } else {
            self.apply_reset(link, stream, sender, reset);
        }
    }

    #[cold]
    fn update_deferred_reset(&mut self, link: &mut Link<'_>, stream: StreamId) {
        let call = self.calls.get(stream).map(|call| &**call);
        let limits = &link.admission.config.limits;
        if let Some((sender, reset)) = self.deferred_resets.update(link.now, stream, call, limits) {
            self.apply_reset(link, stream, sender, reset);
        }
    }

    fn apply_reset(&mut self, link: &mut Link<'_>, stream: StreamId, sender: Sender, reset: Reset) {
        let now = link.now;
        if reset.reason == Reason::RouteUnreachable
            && let Some((head, tunnel)) = self.calls.get(stream).and_then(|call| call.attempt())
        {
            self.route_refusals.record(now, head.target(), tunnel);
        }
        let event = StreamEvent::Reset(reset);
        self.with_call(link, stream, |call, actions| match sender {
            Sender::Caller => call.on_caller_event(now, event, actions),
            Sender::Callee => call.on_callee_event(now, event, false, actions),
        });
    }

    /// Resets a call at both sides if its connection can resume through another node.
    #[cold]
    fn migrate_if_resumable(&mut self, link: &mut Link<'_>, stream: StreamId) {
        let can_move = self.calls.get(stream).is_some_and(|call| call.can_migrate());
        if can_move && !self.deferred_resets.contains(stream) {
            let reset = Reset { reason: ResumeReason::MovedToNewCall.to_wire(), started: true };
            link.send_event(stream, StreamEvent::Reset(reset));
            self.apply_reset(link, stream, Sender::Caller, reset);
        }
    }

    fn streams(&self) -> Vec<StreamId> {
        self.calls.iter().map(|(stream, _)| stream).collect()
    }
}

impl Link<'_> {
    /// Returns the ID under which the entry node logs a request, if this node logs requests too.
    fn request_id(&self, head: &RequestHead) -> String {
        if !self.admission.config.log_requests {
            return String::new();
        }
        head.fields.get("x-request-id").map(to_string_lossy).unwrap_or_default()
    }

    #[cold]
    fn refuse_call(&mut self, stream: StreamId, head: &RequestHead, id: String, reason: Reason) {
        let mut record = Record::new(self.now, id, None);
        if let Ok(endpoint) = admit::relayed_call_endpoint(head) {
            record.endpoint = endpoint.id.to_string();
        }
        self.log_failure(record, Some(reason));
        self.actions.push_back(Action::RelayedCallEnded { is_complete: false, stalls: 0 });
        self.send_event(stream, StreamEvent::Reset(Reset { reason, started: false }));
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
        self.actions.push_back(Action::log(event));
    }

    /// Sends a stream event to the peer.
    fn send_event(&mut self, stream: StreamId, event: StreamEvent) {
        self.stage.handle_rpc_input(self.now, rpc::Input::Say { stream, word: event });
    }
}
