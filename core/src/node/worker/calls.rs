//! Call routing within a worker: chooses a target for each call and delivers its stream events.

use super::Worker;
use super::connections::{Entry, Kind};
use super::pings::Pings;
use super::selection::{Attempt, Choice};
use super::waits::Wait;
use crate::access::auth::TokenName;
use crate::basics::id::ConnId;
use crate::basics::outbox::release_read_buffer;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::varint::{to_u64, to_usize};
use crate::node::connections::connection::{Connection, Role};
use crate::node::message::{CallId, PendingCall, ToControlPlane, ToWorker};
use crate::protocols::rpc::{Reset, StreamEvent};
use crate::proxy::call::{Call, RoutingResult, UnsentBody};
use crate::routing::{FailedAttempt, HEADER, LoadTag, Protocol, RouteKey, Target};

impl Worker {
    /// Starts a call, unless it is a client request that exceeds a rate limit. Retries do not count
    /// against rate limits. The call can wait for the control plane's receipt for earlier requests.
    pub(super) fn begin_call(&mut self, pending: Box<PendingCall>, token: Option<TokenName>) {
        if self.connection_role(pending.call.conn) == Some(Role::Client) && pending.tried.is_none()
        {
            self.rate_limit_call(pending, token);
        } else {
            self.route_call(pending, false);
        }
    }

    fn report_ejections(&mut self) {
        while let Some(ejection) = self.health.poll() {
            self.send_to_control_plane(ToControlPlane::Ejection(ejection));
        }
    }

    /// Starts a call at the best upstream.
    ///
    /// If this worker has no upstream, it asks the control plane, which learns of new upstreams
    /// first. That makes an agent reachable from every worker as soon as it is online. A call
    /// forwarded by another node goes only to a local tunnel, and is never forwarded again.
    pub(super) fn route_call(&mut self, mut pending: Box<PendingCall>, node_asked: bool) {
        let caller = self.conns.get(pending.call.conn).map(Entry::connection);
        // Drop the call if its connection has since closed or become an agent connection.
        let asks = |caller: &&dyn Connection| !caller.is_closed() && caller.role() != Role::Agent;
        let Some(caller) = caller.filter(asks) else { return };
        let forwarded = caller.role() != Role::Client;
        let known = caller.call(pending.call.serial);
        let mut refused_at = known.map_or(&[][..], Call::refusing_targets).to_vec();
        let refusals = known.map_or(0, Call::refusals);
        let resumes = known.is_some_and(|call| call.record.is_resumption);
        let holder = known.and_then(Call::node_bypassed_by_lost_substitute);
        if !forwarded {
            self.extend_drain_delay();
        }
        if !node_asked && pending.tried.is_some() {
            self.counters.calls.retried += 1;
        }
        let now = self.clock.now();
        self.loads.expire(now);
        if resumes {
            return self.route_resumption(*pending, &refused_at, forwarded);
        }
        if pending.endpoint.protocol == Protocol::Udp
            && self.search_udp_session(&mut pending, &mut refused_at, forwarded)
        {
            return;
        }
        if holder.is_some_and(|holder| !self.reroute_lost_call(holder, &mut pending, node_asked)) {
            return self.await_upstream(pending);
        }
        let is_healthy = |target| self.links.is_healthy(now, target, &self.loads);
        let silent_nodes = self.links.silent_nodes();
        let ranking =
            self.health.rank(now, (&pending, forwarded), &self.routes, silent_nodes, is_healthy);
        self.report_ejections();
        for target in &ranking.targets_to_ping {
            self.send_ping(&pending, *target);
        }
        let attempt = Attempt { forwarded, node_asked, refusals, refused_at };
        let Some(choice) = self.choose_upstream(&pending, attempt, &ranking) else {
            if node_asked {
                return self.refuse_unrouted(&pending, forwarded);
            }
            return self.await_upstream(pending);
        };
        let Choice { upstream: chosen, load_tag, has_alternative, is_sticky, may_substitute } =
            choice;
        let (target, holder) = if may_substitute && pending.endpoint.protocol == Protocol::Http {
            self.resolve_shortcut(&pending, chosen, &ranking, forwarded)
        } else {
            (chosen.place, None)
        };
        let PendingCall { call, mut head, end, endpoint, .. } = *pending;
        if target.is_remote() {
            head.fields.push(HEADER.as_bytes(), endpoint.encode().as_str().as_bytes());
        }
        let watched = (has_alternative || holder.is_some()).then(|| (call, endpoint.clone()));
        if self.notify_routed(
            call,
            Some(RoutingResult {
                target,
                bypassed_node: holder,
                load_tag,
                endpoint,
                head: head.clone(),
            }),
        ) {
            self.loads.begin_for(target, holder, load_tag);
            if let Some(watched) = watched {
                self.health.watch_attempt(now, watched, chosen, (target, holder), is_sticky);
            }
            self.counters.count_call_to(target);
            self.send_to_callee(target, call, StreamEvent::Request { head, end });
        }
    }

    /// Passes a call to the control plane, which returns it once it has an upstream or cannot
    /// expect one.
    #[cold]
    fn await_upstream(&mut self, pending: Box<PendingCall>) {
        self.waits.begin(self.clock.now(), Wait::Upstream(pending.call));
        self.send_to_control_plane(ToControlPlane::FindUpstream(pending));
    }

    /// Routes a call that the control plane has returned.
    pub(super) fn retry_routing(&mut self, pending: Box<PendingCall>) {
        self.waits.finish(Wait::Upstream(pending.call));
        self.route_call(pending, true);
    }

    /// Sends a call that resumes a TCP connection to an upstream that it has not `tried` yet. The
    /// choice ignores the load, which would favor a dead tunnel on every attempt.
    #[cold]
    fn route_resumption(&mut self, pending: PendingCall, tried: &[FailedAttempt], forwarded: bool) {
        let (PendingCall { call, head, end, endpoint, .. }, now) = (pending, self.clock.now());
        let tried: BTreeSet<_> = tried.iter().map(|tried| tried.place).collect();
        let targets = self.routes.upstreams(&endpoint).iter().map(|upstream| upstream.place);
        let (healthy, others): (Vec<_>, Vec<_>) = targets
            .filter(|target| !(tried.contains(target) || forwarded && target.is_remote()))
            .partition(|target| {
                self.links.is_healthy(now, *target, &self.loads)
                    && !self.is_silent(&endpoint, *target)
            });
        let targets = if healthy.is_empty() { others } else { healthy };
        let target = targets.get(to_usize(self.rng.below(to_u64(targets.len())))).copied();
        let found = target.map(|target| RoutingResult {
            target,
            bypassed_node: None,
            load_tag: LoadTag::new(&endpoint, target, None),
            endpoint,
            head: head.clone(),
        });
        if let (true, Some(target)) = (self.notify_routed(call, found), target) {
            self.loads.begin(target);
            self.counters.count_call_to(target);
            self.send_to_callee(target, call, StreamEvent::Request { head, end });
        }
    }

    /// Tells a caller on this worker that its call has no upstream.
    fn refuse_unrouted(&mut self, pending: &PendingCall, forwarded: bool) {
        let PendingCall { call, endpoint, tried, .. } = pending;
        let is_served = |key: &RouteKey| {
            key.protocol != Protocol::Udp && !self.routes.upstreams(key).is_empty()
        };
        // The target of a CONNECT request can also be the host name of an HTTP endpoint.
        let host = Some(endpoint.id.as_str()).filter(|_| endpoint.protocol == Protocol::Tcp);
        let by_host = || host?.split_once('.')?.0.parse().ok().map(RouteKey::http);
        if !forwarded
            && tried.is_none()
            && endpoint.protocol != Protocol::Udp
            && !is_served(endpoint)
            && RouteKey::for_all_protocols(&endpoint.id).iter().chain(&by_host()).any(is_served)
        {
            return self
                .with_connection(call.conn, |it, now| it.on_wrong_protocol(now, call.serial));
        }
        self.notify_routed(*call, None);
    }

    /// Notifies a caller on this worker of its call's target, if any. Returns whether the call
    /// should still be sent.
    pub(super) fn notify_routed(&mut self, call: CallId, placement: Option<RoutingResult>) -> bool {
        let now = self.clock.now();
        let Some(entry) = self.conns.get_mut(call.conn) else { return false };
        let goes = entry.refreshed_connection(now, self.unix_time, &self.snapshot).on_routed(
            now,
            call.serial,
            placement,
        );
        self.conns.mark_dirty(call.conn);
        goes
    }

    /// Sends a caller's stream event to the target.
    ///
    /// A request forwarded by another node is not queued at a full tunnel, because that node may
    /// know another upstream. This also limits the link streams that one endpoint can occupy.
    pub(super) fn send_to_callee(&mut self, target: Target, call: CallId, event: StreamEvent) {
        self.health.observe_caller(self.clock.now(), call, &event);
        self.report_ejections();
        if self.has_tenants() {
            self.shape_caller_event(call, &event);
        }
        let waits = !matches!(event, StreamEvent::Request { .. })
            || self.connection_role(call.conn) == Some(Role::Client);
        match target {
            Target::Node(instance) => self.send_over_link(instance, call, event),
            Target::Tunnel { worker, conn } if worker == self.id => {
                self.on_caller_event(conn, call, event, waits);
            }
            Target::Tunnel { worker, conn: to } => {
                let message = if waits {
                    ToWorker::CallerEvent { to, call, event }
                } else {
                    ToWorker::RelayedRequest { to, call, event }
                };
                self.actions.push_back(message.send(worker));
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
        if let Some(Kind::Agent(agent)) = self.conns.get_mut(conn).map(|entry| &mut entry.kind) {
            agent.on_caller_event(self.clock.now(), call, event, waits, &self.routes);
            self.conns.mark_dirty(conn);
        } else if matches!(event, StreamEvent::Request { .. }) {
            let reset = Reset { reason: Reason::UpstreamLost, started: false };
            self.send_to_caller(call, StreamEvent::Reset(reset));
        }
    }

    /// Sends a callee's stream event to the caller.
    pub(super) fn send_to_caller(&mut self, call: CallId, mut event: StreamEvent) {
        if call.worker == self.id {
            return self.on_callee_event(call, event);
        }
        // Copy small data out of the shared read buffer. Otherwise the message would keep the whole
        // buffer allocated until the other worker processes it.
        if let StreamEvent::Data { bytes, .. } = &mut event {
            release_read_buffer(bytes);
        }
        self.actions.push_back(ToWorker::CalleeEvent { call, event }.send(call.worker));
    }

    /// Delivers a callee's stream event to a caller on this worker. If the caller's connection has
    /// closed, the event is dropped, because a reset is already on its way to the callee.
    pub(super) fn on_callee_event(&mut self, call: CallId, event: StreamEvent) {
        if Pings::is_ping(call) {
            return self.on_ping_event(call, &event);
        }
        self.health.observe_callee(self.clock.now(), call, &event);
        self.report_ejections();
        if self.has_tenants() && !matches!(event, StreamEvent::Response { .. }) {
            return self.shape_callee_event(call, event);
        }
        self.deliver_to_caller(call, event);
    }

    /// Delivers a callee's stream event that no bandwidth limit delays any longer.
    #[inline]
    pub(super) fn deliver_to_caller(&mut self, call: CallId, event: StreamEvent) {
        let now = self.clock.now();
        if let Some(mut remainder) = self.unsent_bodies.remove(&call) {
            remainder.on_callee_event(&event);
            self.forward_unsent_body(call, remainder);
        } else if let Some(entry) = self.conns.get_mut(call.conn) {
            entry.refreshed_connection(now, self.unix_time, &self.snapshot).on_callee_event(
                now,
                call.serial,
                event,
            );
            self.conns.mark_dirty(call.conn);
        }
    }

    /// Forwards as much of a finished client's request body as the callee accepts, and keeps the
    /// rest.
    pub(super) fn forward_unsent_body(&mut self, call: CallId, mut remainder: Box<UnsentBody>) {
        while let Some(event) = remainder.next_event() {
            self.send_to_callee(remainder.target(), call, event);
        }
        if remainder.is_finished() {
            self.loads.release(remainder.target(), remainder.load_tag());
        } else {
            self.unsent_bodies.insert(call, remainder);
        }
    }
}
