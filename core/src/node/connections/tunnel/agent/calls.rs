//! Sends calls to an agent, and queues them while its tunnel is at its stream limit or may be dead.

use super::AgentConnection;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::cluster::management::Registry;
use crate::interface::resource_limit::ResourceLimit;
use crate::node::connections::connection::Action;
use crate::node::connections::tunnel::streams::{queue_timeout, refuse_unchecked_call};
use crate::node::message::CallId;
use crate::protocols::head::RequestHead;
use crate::protocols::resume::{ResumeReason, handshake::Request};
use crate::protocols::rpc::{Reset, StreamEvent};
use crate::protocols::tcp::call::{build_private_refusal, is_tcp_or_udp_request};
use crate::protocols::tunnel::stage::Stage;
use crate::routing::Routes;

impl AgentConnection {
    /// Handles a stream event from a caller.
    ///
    /// If the tunnel is at its stream limit, a request is queued only if `waits` is set. The queue
    /// timeout is shorter if `routes` has other upstreams for the endpoint. `registry` is the
    /// worker's, because the snapshot of an idle tunnel can be out of date.
    pub(in crate::node) fn on_caller_event(
        &mut self,
        now: Instant,
        call: CallId,
        mut event: StreamEvent,
        waits: bool,
        routes: &Routes,
        registry: &Registry,
    ) {
        let now = self.clock.advance(now);
        let is_datagram = matches!(event, StreamEvent::Data { .. }) && self.udp_streams.is_used();
        if matches!(event, StreamEvent::Request { .. }) || is_datagram {
            self.watch_for_silence(now, routes);
        }
        let replaces = matches!(&event, StreamEvent::Request { head, .. }
            if self.free_stream(now, head));
        if let (Stage::Open(tunnel), Some(registration)) = (&self.stage, &mut self.registration) {
            if matches!(event, StreamEvent::Request { .. }) && registration.record_call(now) {
                self.actions.push_back(Action::TunnelUnresponsive);
                return self.reset_unstarted(call, Reason::NotMine);
            }
            if let StreamEvent::Request { head, .. } = &mut event
                && is_tcp_or_udp_request(head)
                && let Err(reason) = registration.check_resumption_ticket(now, &mut head.fields)
            {
                return self.reset_unstarted(call, reason);
            }
            if let StreamEvent::Request { head, .. } = &mut event
                && is_tcp_or_udp_request(head)
                && !registration.admit_user(&mut head.fields, registry)
            {
                let refusal = StreamEvent::Response { head: build_private_refusal(), end: true };
                return self.actions.push_back(Action::ToCaller(call, refusal));
            }
            if let StreamEvent::Request { head, end } = &mut event
                && !registration.admit_mark(&mut head.fields)
            {
                if let Some(report) = registration.report_to_repeat(now)
                    && let Stage::Open(tunnel) = &mut self.stage
                {
                    tunnel.send_access_report(report);
                }
                let events = refuse_unchecked_call(*end);
                return self.actions.extend(events.map(|event| Action::ToCaller(call, event)));
            }
            let others = || routes.upstreams(&registration.key).len() > 1;
            let until = match (&event, registration.suspicion_deadline) {
                // This tunnel may be dead, but the node that forwarded the call could not take that
                // into account. Queue the call until the agent responds or the ping times out.
                (StreamEvent::Request { .. }, Some(due)) if !waits && others() => {
                    Some(due.max(now))
                }
                (StreamEvent::Request { .. }, Some(_)) if !tunnel.is_busy() => None,
                (StreamEvent::Request { .. }, _) if registration.paused => None,
                _ => (waits && (tunnel.is_busy() || self.streams.has_queued() && !replaces))
                    // Limit the time in the queue to half the response timeout, so that the wait
                    // for a free stream is always the shorter of the two.
                    .then(|| {
                        now + queue_timeout(others())
                            .min(self.admission.config.limits.response_timeout / 2)
                    }),
            };
            let mut event = Some(event);
            if let Some(until) = until {
                let most = tunnel.rpc().max_calls();
                event = event.and_then(|event| self.streams.enqueue(call, event, until, most));
            }
            if let Some(input) =
                event.and_then(|event| self.streams.on_caller_event(call, event, tunnel))
            {
                self.udp_streams.observe_caller(now, &input);
                self.stage.handle_rpc_input(now, input);
            }
        } else if matches!(event, StreamEvent::Request { .. }) {
            // The tunnel closed before the request arrived.
            self.reset_unstarted(call, Reason::UpstreamLost);
        }
    }

    /// Reports a new call or a datagram to the silence detector.
    fn watch_for_silence(&mut self, now: Instant, routes: &Routes) {
        let Some(registration) = self.registration.as_mut().filter(|one| one.is_serving) else {
            return;
        };
        let has_alternative = || {
            registration.bypassed_node.is_some() || routes.upstreams(&registration.key).len() > 1
        };
        if let Some(step) = registration.silence.on_call(now, has_alternative) {
            self.perform_silence_step(now, step);
        }
    }

    /// At the stream limit, resets a call so that a request can take its stream: the call whose
    /// connection the request resumes, or an idle UDP flow. Returns whether there was such a call.
    fn free_stream(&mut self, now: Instant, head: &RequestHead) -> bool {
        let Stage::Open(tunnel) = &self.stage else { return false };
        if !is_tcp_or_udp_request(head) || !tunnel.is_busy() {
            return false;
        }
        let request = Request::from_headers(&head.fields);
        let (old, reason) = if let Some(Request::Resume(ticket, _)) = request {
            (self.streams.call_for_ticket(ticket), ResumeReason::MovedToNewCall.to_wire())
        } else {
            let idle = self.udp_streams.eviction_candidate(now);
            (idle.and_then(|stream| self.streams.call_on(stream)), Reason::IdleTimeout)
        };
        let Some(old) = old else { return false };
        self.reset_both_sides(now, old, reason);
        true
    }

    /// Ends the UDP flows of a suspected tunnel that has stayed silent, so that their next datagrams
    /// reach the agent's new tunnel long before the heartbeat times out.
    pub(super) fn end_stranded_flows(&mut self, now: Instant) {
        for stream in self.udp_streams.take_overdue(now) {
            if let Some(call) = self.streams.call_on(stream).filter(|_| self.is_suspected()) {
                self.reset_both_sides(now, call, Reason::Draining);
            }
        }
    }

    /// Resets a call in flight at the agent and at the caller.
    fn reset_both_sides(&mut self, now: Instant, call: CallId, reason: Reason) {
        let Stage::Open(tunnel) = &self.stage else { return };
        let reset = Reset { reason, started: true };
        if let Some(input) = self.streams.on_caller_event(call, StreamEvent::Reset(reset), tunnel) {
            self.udp_streams.observe_caller(now, &input);
            self.stage.handle_rpc_input(now, input);
        }
        self.actions.push_back(Action::ToCaller(call, StreamEvent::Reset(reset)));
    }

    /// Reports whose limit keeps the tunnel from taking another call: the agent's, the node's or
    /// both.
    #[cold]
    pub(super) fn report_stream_limit(&mut self) {
        let (Stage::Open(tunnel), Some(registration)) = (&self.stage, &self.registration) else {
            return;
        };
        if !tunnel.is_busy() || !registration.is_serving {
            return;
        }
        let (own, agent) = tunnel.rpc().stream_limits();
        for (limit, applies) in [
            (ResourceLimit::NodeStreams, own <= agent),
            (ResourceLimit::AgentStreams, agent <= own),
        ] {
            if applies {
                let endpoint = registration.key.id.clone();
                self.actions.push_back(Action::LimitReached(limit, Some(endpoint)));
            }
        }
    }

    /// Resets a call as not started, so that the caller can safely retry it.
    pub(super) fn reset_unstarted(&mut self, call: CallId, reason: Reason) {
        let reset = Reset { reason, started: false };
        self.actions.push_back(Action::ToCaller(call, StreamEvent::Reset(reset)));
    }

    /// Starts as many queued calls as the tunnel accepts. Returns whether it started any.
    pub(super) fn start_queued_calls(&mut self, now: Instant) -> bool {
        let mut any = false;
        while let Stage::Open(tunnel) = &self.stage
            && !self.is_suspected()
            && let Some(inputs) = self.streams.start_next(tunnel)
        {
            for input in inputs {
                self.udp_streams.observe_caller(now, &input);
                self.stage.handle_rpc_input(now, input);
            }
            any = true;
        }
        any
    }
}
