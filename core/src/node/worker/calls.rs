//! Takes each call through the limiter and the router, and delivers its stream events.

use super::Worker;
use super::connections::{Entry, Kind};
use super::limiter::{RateCheck, RateVerdict, Request, Wait};
use super::reporter::Count;
use super::router::{
    Attempt, Delivery, Destination, OwnEvent, RescueStep, Router, Surroundings, Verdict,
};
use crate::access::auth::TokenName;
use crate::access::quotas::{RateKey, RateReceipt};
use crate::basics::id::ConnId;
use crate::basics::outbox::release_read_buffer;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::node::connections::check::Decision;
use crate::node::connections::connection::{Connection, Role};
use crate::node::message::{CallId, PendingCall, ToControlPlane, ToWorker};
use crate::protocols::rpc::{Reset, StreamEvent};
use crate::proxy::call::{Call, RoutingResult, UnsentBody};
use crate::routing::{Protocol, Target};

/// Starting calls.
impl Worker {
    /// Starts a call, unless it is a client request that exceeds a rate limit. Retries do not count
    /// against rate limits. The call can wait for the receipt of earlier requests.
    pub(super) fn begin_call(&mut self, pending: Box<PendingCall>, token: Option<TokenName>) {
        if self.conns.role(pending.call.conn) == Some(Role::Client) && pending.tried.is_none() {
            if self.limiter.take_provisional(pending.call.conn)
                && !self.make_room_for_call(&pending)
            {
                return;
            }
            self.check_rates(RateCheck::for_call(&self.io, pending, token));
        } else {
            self.route_call(pending, false);
        }
    }

    /// Continues, refuses or defers a request.
    pub(super) fn check_rates(&mut self, check: RateCheck) {
        match self.limiter.check_rates(self.io.now(), check) {
            RateVerdict::Allowed(Request::Call(pending)) => self.route_call(pending, false),
            RateVerdict::Allowed(Request::Admission(conn, serial)) => {
                self.conns.deliver_decision(&self.io, conn, &Decision::Quota(serial, Ok(())));
            }
            RateVerdict::Deferred => {}
            RateVerdict::Refused(request, key) => self.refuse_over_rate(&request, &key),
        }
    }

    /// Applies the receipts of reported usage, and retries the requests that wait for them.
    pub(crate) fn handle_rate_receipts(&mut self, receipts: &[RateReceipt]) {
        for receipt in receipts {
            self.limiter.on_rate_receipt(self.io.now(), receipt);
            while let Some(check) = self.limiter.next_resumed(self.io.now(), &receipt.key) {
                if !self.is_abandoned(&check.request) {
                    self.check_rates(check);
                }
            }
        }
    }

    /// Routes a call that the control plane has returned.
    pub(super) fn retry_routing(&mut self, pending: Box<PendingCall>) {
        self.limiter.finish_wait(Wait::Upstream(pending.call));
        self.route_call(pending, true);
    }

    /// Notifies a caller on this worker of its call's target, if any. Returns whether the call
    /// should still be sent.
    pub(super) fn notify_routed(&mut self, call: CallId, result: Option<RoutingResult>) -> bool {
        let notify = |caller: &mut dyn Connection, now| caller.on_routed(now, call.serial, result);
        self.conns.with_connection(&self.io, call.conn, notify).unwrap_or(false)
    }

    fn refuse_over_rate(&mut self, request: &Request, key: &RateKey) {
        // A client can make up any number of names, which must not displace the real endpoints.
        let endpoint = if let Request::Call(pending) = request
            && self.router.is_online(&pending.endpoint)
        {
            Some(&pending.endpoint.id)
        } else {
            None
        };
        self.reporter.report_quota(&mut self.io, key.limit(), endpoint, || key.format_owner());
        let (conn, serial) = request.origin();
        self.conns.deliver_decision(&self.io, conn, &Decision::Quota(serial, Err(key.limit())));
    }

    /// Returns whether a deferred call was aborted or answered in the meantime. Its serial number
    /// can belong to the connection's next request by now.
    fn is_abandoned(&self, request: &Request) -> bool {
        let Request::Call(pending) = request else { return false };
        let call = self.conns.call(pending.call);
        !call.is_some_and(Call::is_routing)
    }

    /// Starts a call at the target that the router chooses. The call `has_waited` if the control
    /// plane has returned it.
    fn route_call(&mut self, mut pending: Box<PendingCall>, has_waited: bool) {
        let call = pending.call;
        let Some(attempt) = self.describe_attempt(call, has_waited) else { return };
        let now = self.io.now();
        let is_forwarded = attempt.is_forwarded;
        if !is_forwarded {
            self.lifecycle.extend_drain_delay(now);
        }
        if !has_waited && pending.tried.is_some() {
            self.reporter.count(Count::CallRetried);
        }
        let link_rtt = |node| self.links.min_rtt(&self.conns, node);
        let decision = self.router.choose(now, &mut pending, attempt, link_rtt, &mut self.rng);
        if decision.forgets_refusals {
            self.conns.with_connection(&self.io, call.conn, |caller, _| {
                caller.visit_calls(&mut Call::forget_refusals);
            });
        }
        self.report_ejections();
        for ping in decision.pings {
            self.send_own_event(ping);
        }
        match decision.verdict {
            Verdict::Send(destination) => {
                if pending.endpoint.protocol == Protocol::Udp && !is_forwarded {
                    self.router.on_flow_routed(&pending, destination.target);
                }
                self.start_attempt(*pending, destination);
            }
            Verdict::Wait => {
                self.limiter.begin_wait(now, Wait::Upstream(call));
                self.io.send_to_control_plane(ToControlPlane::FindUpstream(pending));
            }
            Verdict::NoUpstream => _ = self.notify_routed(call, None),
            Verdict::WrongProtocol => {
                self.conns.with_connection(&self.io, call.conn, |caller, now| {
                    caller.on_wrong_protocol(now, call.serial);
                });
            }
        }
    }

    /// Returns what the router must know about a call. Returns `None` if the call's connection has
    /// since closed or become an agent's.
    #[inline]
    fn describe_attempt(&self, call: CallId, has_waited: bool) -> Option<Attempt> {
        let caller = self.conns.get(call.conn).map(Entry::connection)?;
        let role = caller.role();
        if caller.is_closed() || role == Role::Agent {
            return None;
        }
        let known = caller.call(call.serial);
        Some(Attempt {
            is_forwarded: role != Role::Client,
            has_waited,
            is_cut_off: self.io.snapshot.is_cut_off,
            is_resumption: known.is_some_and(|call| call.record.is_resumption),
            refusals: known.map_or(0, Call::refusals),
            refused_at: known.map_or(&[][..], Call::refusing_targets).to_vec(),
            previous_failure: known.and_then(Call::previous_failure),
            lost_shortcut_to: known.and_then(Call::node_bypassed_by_lost_substitute),
        })
    }

    /// Sends a call to its target, unless the caller no longer waits for the call.
    #[inline]
    fn start_attempt(&mut self, pending: PendingCall, destination: Destination) {
        let PendingCall { call, head, end, endpoint, .. } = pending;
        let Destination { target, bypassed_node, load_tag, may_cause_shortcut, .. } = destination;
        if may_cause_shortcut {
            self.count_toward_shortcut(call.conn, target, &endpoint);
        }
        let result = RoutingResult {
            target,
            bypassed_node,
            load_tag,
            replaces: None,
            endpoint,
            head: head.clone(),
        };
        if self.notify_routed(call, Some(result)) {
            self.router.begin_attempt(self.io.now(), call, destination);
            self.reporter.count(Count::CallSent(target));
            self.send_to_callee(target, call, StreamEvent::Request { head, end });
        }
    }

    fn report_ejections(&mut self) {
        while let Some(ejection) = self.router.poll_ejection() {
            self.io.send_to_control_plane(ToControlPlane::Ejection(ejection));
        }
    }
}

/// Delivering stream events.
impl Worker {
    /// Sends a caller's stream event to the target.
    ///
    /// A request forwarded by another node is not queued at a full tunnel, because that node may
    /// know another upstream. This also limits the link streams that one endpoint can occupy.
    pub(super) fn send_to_callee(&mut self, target: Target, mut call: CallId, event: StreamEvent) {
        // The reset of an attempt that has lost a race must not discard the winner's delayed data.
        if self.io.has_tenants() && !self.router.has_left(call, target) {
            self.shaper.on_caller_event(&self.io, call, &event);
        }
        if self.router.may_be_in_race(call) {
            call = self.select_attempt(target, call, &event);
        }
        self.router.observe_caller(self.io.now(), call, &event);
        self.report_ejections();
        let waits = !matches!(event, StreamEvent::Request { .. })
            || self.conns.role(call.conn) == Some(Role::Client);
        match target {
            Target::Node(instance) => self.send_over_link(instance, call, event),
            Target::Tunnel { worker, conn } if worker == self.io.id => {
                self.on_caller_event(conn, call, event, waits);
            }
            Target::Tunnel { worker, conn: to } => {
                let message = if waits {
                    ToWorker::CallerEvent { to, call, event }
                } else {
                    ToWorker::RelayedRequest { to, call, event }
                };
                self.io.actions.push_back(message.send(worker));
            }
        }
    }

    /// Delivers a caller's stream event to a tunnel of this worker. `waits` allows a request to be
    /// queued there. If the tunnel has closed, a request is reset as not started.
    pub(super) fn on_caller_event(
        &mut self,
        conn: ConnId,
        call: CallId,
        event: StreamEvent,
        waits: bool,
    ) {
        if let Some(Kind::Agent(agent)) = self.conns.kind_mut(conn) {
            let registry = &self.io.snapshot.registry;
            agent.on_caller_event(
                self.io.now(),
                call,
                event,
                waits,
                self.router.routes(),
                registry,
            );
            self.conns.mark_dirty(conn);
        } else if matches!(event, StreamEvent::Request { .. }) {
            let reset = Reset { reason: Reason::UpstreamLost, started: false };
            self.send_to_caller(call, StreamEvent::Reset(reset));
        }
    }

    /// Sends a callee's stream event to the caller.
    pub(super) fn send_to_caller(&mut self, call: CallId, mut event: StreamEvent) {
        if call.worker == self.io.id {
            return self.on_callee_event(call, event);
        }
        // Copy small data out of the shared read buffer. Otherwise the message would keep the whole
        // buffer allocated until the other worker processes it.
        if let StreamEvent::Data { bytes, .. } = &mut event {
            release_read_buffer(bytes);
        }
        self.io.actions.push_back(ToWorker::CalleeEvent { call, event }.send(call.worker));
    }

    /// Delivers a callee's stream event to a caller on this worker. If the caller's connection has
    /// closed, the event is dropped, because a reset is already on its way to the callee.
    pub(super) fn on_callee_event(&mut self, mut call: CallId, event: StreamEvent) {
        if Router::is_ping(call) {
            if let Some(reset) = self.router.on_ping_event(self.io.now(), call, &event) {
                self.send_own_event(reset);
            }
            return;
        }
        self.router.observe_callee(self.io.now(), call, &event);
        self.report_ejections();
        if self.router.may_be_in_race(call) {
            let Some(receiver) = self.select_receiver(call, &event) else { return };
            call = receiver;
        }
        if self.io.has_tenants() && !matches!(event, StreamEvent::Response { .. }) {
            return self.shape_callee_event(call, event);
        }
        self.deliver_to_caller(call, event);
    }

    /// Delivers a callee's stream event that no bandwidth limit delays any longer.
    #[inline]
    fn deliver_to_caller(&mut self, call: CallId, event: StreamEvent) {
        if let Some(mut remainder) = self.unsent_bodies.remove(&call) {
            remainder.on_callee_event(&event);
            self.forward_unsent_body(call, remainder);
        } else {
            self.conns.with_connection(&self.io, call.conn, |caller, now| {
                caller.on_callee_event(now, call.serial, event);
            });
        }
    }

    /// Forwards as much of a finished client's request body as the callee accepts, and keeps the
    /// rest.
    pub(super) fn forward_unsent_body(&mut self, call: CallId, mut remainder: Box<UnsentBody>) {
        while let Some(event) = remainder.next_event() {
            self.send_to_callee(remainder.target(), call, event);
        }
        if remainder.is_finished() {
            self.router.loads_mut().release(remainder.target(), remainder.load_tag());
        } else {
            self.unsent_bodies.insert(call, remainder);
        }
    }

    /// Delivers the delayed events that are due.
    pub(super) fn tick_shaper(&mut self) {
        if self.io.has_tenants() && !self.lifecycle.is_stopped() {
            self.shaper.tick(&self.io);
            self.deliver_released();
        }
    }

    /// Delivers the shaper's events and its report. Returns whether there were any.
    #[inline]
    pub(super) fn pump_shaper(&mut self) -> bool {
        let has_output = self.shaper.has_output() && !self.lifecycle.is_stopped();
        if has_output {
            self.deliver_released();
            self.shaper.report_usage(&mut self.io);
        }
        has_output
    }

    /// Delivers a callee's event now, or when its tenant's bandwidth allows.
    #[inline(never)]
    fn shape_callee_event(&mut self, call: CallId, event: StreamEvent) {
        if let Some(event) = self.shaper.on_callee_event(&self.io, &self.conns, call, event) {
            self.deliver_to_caller(call, event);
        } else {
            // The delayed data counts as the connection's when it is next measured.
            self.conns.mark_dirty(call.conn);
            self.deliver_released();
        }
    }

    fn deliver_released(&mut self) {
        while let Some((call, event)) = self.shaper.poll() {
            self.deliver_to_caller(call, event);
        }
    }
}

/// Pings and second attempts.
impl Worker {
    /// Ends the pings that have timed out, and gives the calls at silent targets another route.
    pub(super) fn tick_router(&mut self) {
        let now = self.io.now();
        while let Some(reset) = self.router.expire_ping(now) {
            self.send_own_event(reset);
        }
        let parts = Surroundings { id: self.io.id, conns: &self.conns, links: &self.links };
        for step in self.router.sweep(now, &parts, &mut self.rng) {
            match step {
                RescueStep::Repeat(request) => {
                    self.reporter.count(Count::CallRetried);
                    self.reporter.count(Count::CallSent(request.target));
                    self.send_own_event(request);
                }
                RescueStep::Send(event) => self.send_own_event(event),
                RescueStep::EndFlow(conn) => self.end_udp_flow(conn),
            }
        }
        self.report_ejections();
    }

    /// Returns the ID of the attempt that gets a caller's stream event.
    #[cold]
    fn select_attempt(&mut self, target: Target, call: CallId, event: &StreamEvent) -> CallId {
        let (attempt, reset) = self.router.on_caller_event(self.io.now(), target, call, event);
        if let Some(reset) = reset {
            self.send_own_event(reset);
        }
        attempt
    }

    /// Returns the call that gets a stream event from the callee of `attempt`, if any.
    #[cold]
    fn select_receiver(&mut self, attempt: CallId, event: &StreamEvent) -> Option<CallId> {
        let call = match self.router.arbitrate(attempt, event) {
            Delivery::Deliver(call) => return Some(call),
            Delivery::Discard => return None,
            Delivery::SecondLost(call) => {
                self.conns.with_connection(&self.io, call.conn, |caller, _| {
                    caller.call_mut(call.serial).map(Call::count_lost_attempt)
                });
                return None;
            }
            Delivery::FirstWins(call) => call,
            Delivery::SecondWins(call, result) => {
                if self.notify_routed(call, Some(result)) {
                    self.router.complete_move(self.io.now(), call);
                    return (attempt != call).then_some(call);
                }
                call
            }
        };
        if let Some(reset) = self.router.finish_race(self.io.now(), call) {
            self.send_own_event(reset);
        }
        (attempt == call).then_some(call)
    }

    fn send_own_event(&mut self, own: OwnEvent) {
        self.send_to_callee(own.target, own.call, own.event);
    }
}
