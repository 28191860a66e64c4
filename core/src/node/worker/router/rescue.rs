//! Gives the calls that wait at a silent target another route.
//!
//! While any target is silent, the router sweeps the requests without a response and the UDP flows.
//! A request gets a [second attempt](super::second_attempts), and a flow
//! [moves](super::flow_moves). Without a silent target, a sweep only forgets the second attempts
//! of calls that have ended.
//!
//! Sweeping spares each call a timer and a table entry of its own.

use super::pings::Purpose;
use super::second_attempts::{Leftover, Outcome, SecondAttempts};
use super::usability::Signals;
use super::{Attempt, OwnEvent, Router, Verdict, add_endpoint_header};
use crate::basics::id::{ConnId, WorkerId};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::seed::Rng;
use crate::basics::time::Instant;
use crate::node::message::{CallId, PendingCall};
use crate::node::worker::connections::Connections;
use crate::node::worker::links::Links;
use crate::protocols::head::RequestHead;
use crate::protocols::replica::Replica;
use crate::protocols::rpc::{Reset, StreamEvent};
use crate::proxy::call::{Call, RoutingResult};
use crate::routing::{Condition, FailedAttempt, Failure, Protocol, RouteKey, Target, Upstream};

/// The calls whose target was silent in the last sweep.
#[derive(Debug)]
pub(super) struct Suspects {
    calls: BTreeMap<CallId, Suspect>,
    next_sweep: Instant,
}

/// A call as it was when a sweep first found its target silent.
#[derive(Clone, Copy, Debug)]
struct Suspect {
    since: Instant,
    request_bytes: u64,
}

/// What a sweep reads from the worker's other parts.
pub(in crate::node::worker) struct Surroundings<'a> {
    pub(in crate::node::worker) id: WorkerId,
    pub(in crate::node::worker) conns: &'a Connections,
    pub(in crate::node::worker) links: &'a Links,
}

/// What the worker must do after a sweep.
#[derive(Debug)]
pub(in crate::node::worker) enum RescueStep {
    /// Send the request of a second attempt.
    Repeat(OwnEvent),
    /// Send any other stream event.
    Send(OwnEvent),
    /// End this flow. The client's next datagram starts a flow that finds the session.
    EndFlow(ConnId),
}

/// What the worker must do with a callee's stream event while calls have second attempts.
#[derive(Debug)]
pub(in crate::node::worker) enum Delivery {
    /// Deliver the event to this call.
    Deliver(CallId),
    Discard,
    /// Discard the event, and tell the call that its second attempt may have reached a service.
    SecondLost(CallId),
    /// Cancel the call's second attempt with [`Router::finish_race`], and deliver the event.
    FirstWins(CallId),
    /// Move the call to its second attempt, and report that with [`Router::complete_move`].
    SecondWins(CallId, RoutingResult),
}

impl Suspects {
    pub(super) const fn new(now: Instant) -> Self {
        Self { calls: BTreeMap::new(), next_sweep: now }
    }
}

impl Router {
    /// Returns when [`Self::sweep`] is due.
    pub(super) fn sweep_deadline(&self) -> Option<Instant> {
        let is_needed = self.is_any_target_silent()
            || !self.suspects.calls.is_empty()
            || !self.second_attempts.is_empty();
        is_needed.then_some(self.suspects.next_sweep)
    }

    /// Looks for calls that need another route, if that is due.
    pub(in crate::node::worker) fn sweep(
        &mut self,
        now: Instant,
        worker: &Surroundings<'_>,
        rng: &mut Rng,
    ) -> Vec<RescueStep> {
        let mut steps = Vec::new();
        if self.sweep_deadline().is_none_or(|due| now < due) {
            return steps;
        }
        self.suspects.next_sweep = now + SWEEP_INTERVAL;
        for id in self.second_attempts.calls().collect::<Vec<_>>() {
            if !worker.conns.call(id).is_some_and(Call::is_in_flight) {
                steps.extend(self.finish_race(now, id).map(RescueStep::Send));
            }
        }
        let previous = core::mem::take(&mut self.suspects.calls);
        for (id, endpoint, target) in self.calls_at_silent_targets(worker) {
            let Some(call) = worker.conns.call(id) else { continue };
            let suspect = previous.get(&id).copied().unwrap_or_else(|| {
                self.flow_moves.restart_search(id.conn);
                Suspect { since: now, request_bytes: call.record.bytes_in }
            });
            self.suspects.calls.insert(id, suspect);
            if now < suspect.since + CONFIRMATION_DELAY {
                continue;
            }
            if endpoint.protocol != Protocol::Udp {
                let request = self.repeat(now, id, target, endpoint, worker, rng);
                steps.extend(request.map(RescueStep::Repeat));
            } else if call.is_sending_beyond(suspect.request_bytes) {
                // Only the client's next datagram completes a move, so a quiet flow stays.
                steps.extend(self.ask_for_session(now, id, &endpoint).map(RescueStep::Send));
            }
        }
        for conn in self.flow_moves.found() {
            self.returning_clients.expect_return(now, conn);
            steps.push(RescueStep::EndFlow(conn));
        }
        steps
    }

    /// Returns `true` if the stream events of `attempt` must pass [`Self::arbitrate`] or
    /// [`Self::on_caller_event`].
    #[inline]
    pub(in crate::node::worker) fn may_be_in_race(&self, attempt: CallId) -> bool {
        SecondAttempts::is_second(attempt) || !self.second_attempts.is_empty()
    }

    /// Decides what becomes of a stream event from the callee of `attempt`.
    #[cold]
    pub(in crate::node::worker) fn arbitrate(
        &mut self,
        attempt: CallId,
        event: &StreamEvent,
    ) -> Delivery {
        let call = SecondAttempts::call_of(attempt);
        match self.second_attempts.on_callee_event(attempt, event) {
            Outcome::Deliver => Delivery::Deliver(call),
            Outcome::Discard => Delivery::Discard,
            Outcome::SecondFailed(target, load_tag) => {
                self.loads.release(target, load_tag);
                let has_started = matches!(event, StreamEvent::Reset(reset) if reset.started);
                if has_started { Delivery::SecondLost(call) } else { Delivery::Discard }
            }
            Outcome::FirstWins => Delivery::FirstWins(call),
            Outcome::SecondWins(result) => Delivery::SecondWins(call, result),
        }
    }

    /// Returns whether `target` has the first attempt of a call that has moved to its second.
    pub(in crate::node::worker) fn has_left(&self, call: CallId, target: Target) -> bool {
        self.second_attempts.moved_to(call).is_some_and(|second| second != target)
    }

    /// Handles a stream event that a caller sends to `target`. Returns the ID of the attempt that
    /// gets the event, and the reset for a second attempt that the event makes unnecessary.
    #[cold]
    pub(in crate::node::worker) fn on_caller_event(
        &mut self,
        now: Instant,
        target: Target,
        call: CallId,
        event: &StreamEvent,
    ) -> (CallId, Option<OwnEvent>) {
        let is_retry = matches!(event, StreamEvent::Request { .. });
        if is_retry || matches!(event, StreamEvent::Reset(_)) && self.second_attempts.is_open(call)
        {
            (call, self.finish_race(now, call))
        } else if self.second_attempts.moved_to(call) == Some(target) {
            (SecondAttempts::second_id(call), None)
        } else {
            (call, None)
        }
    }

    /// Records that a call has moved to its second attempt.
    pub(in crate::node::worker) fn complete_move(&mut self, now: Instant, call: CallId) {
        self.second_attempts.complete_move(call);
        self.health.abandon_attempt(now, call);
    }

    /// Ends the race of a call. Returns the reset for the second attempt, which the target ignores
    /// if that attempt has already ended.
    pub(in crate::node::worker) fn finish_race(
        &mut self,
        now: Instant,
        call: CallId,
    ) -> Option<OwnEvent> {
        let Leftover { target, load_tag } = self.second_attempts.finish(call)?;
        let second = SecondAttempts::second_id(call);
        self.health.abandon_attempt(now, second);
        if let Some(load_tag) = load_tag {
            self.loads.release(target, load_tag);
        }
        let reset = Reset { reason: Reason::Canceled, started: true };
        Some(OwnEvent { target, call: second, event: StreamEvent::Reset(reset) })
    }

    fn is_any_target_silent(&self) -> bool {
        self.nodes.is_any_silent() || self.routes.has_silent_tunnels()
    }

    /// Returns the repeatable requests and the UDP flows whose target is silent.
    fn calls_at_silent_targets(
        &self,
        worker: &Surroundings<'_>,
    ) -> Vec<(CallId, RouteKey, Target)> {
        let mut calls = Vec::new();
        if !self.is_any_target_silent() || self.loads.total() == 0 {
            return calls;
        }
        let mut add_if_silent = |id, endpoint: &RouteKey, target| {
            let request = worker.conns.call(id).and_then(Call::attempt);
            if matches!(target, Target::Node(node) if self.nodes.is_silent(node))
                || self.routes.route(endpoint).advertisement(target).is_silent()
                || request.is_some_and(|(head, _)| self.is_recipient_silent(endpoint, target, head))
            {
                calls.push((id, endpoint.clone(), target));
            }
        };
        worker.conns.inspect_calls(worker.id, &mut |id, call| {
            if let Some((target, endpoint)) = call.repeatable_route() {
                add_if_silent(id, endpoint, target);
            }
        });
        for (id, endpoint, target) in self.flow_moves.routes() {
            add_if_silent(id, endpoint, target);
        }
        calls
    }

    /// Returns whether a request is bound to a silent replica, although its node may have others.
    fn is_recipient_silent(&self, endpoint: &RouteKey, target: Target, head: &RequestHead) -> bool {
        let Some(listed) = self.routes.replicas(endpoint) else { return false };
        let recipient = Replica::from_headers(&head.fields);
        let mut routes = listed.at(target).iter();
        routes.any(|route| Some(route.replica) == recipient && route.condition == Condition::Silent)
    }

    /// Starts the second attempt of a request that waits at `first`, if a responsive upstream exists.
    fn repeat(
        &mut self,
        now: Instant,
        id: CallId,
        first: Target,
        endpoint: RouteKey,
        worker: &Surroundings<'_>,
        rng: &mut Rng,
    ) -> Option<OwnEvent> {
        let call = worker.conns.call(id)?;
        let refused_at = [call.refusing_targets(), self.second_attempts.admit(id)?].concat();
        let head = call.head_to_repeat(now)?;
        let link_rtt = |node| worker.links.min_rtt(worker.conns, node);
        let is_forwarded = call.is_forwarded();
        let attempt = Attempt { is_forwarded, refused_at, ..Attempt::default() };
        let second = SecondAttempts::second_id(id);
        let tried = Some(FailedAttempt { place: first, failure: Failure::Lost });
        let mut pending = PendingCall { call: second, endpoint, tried, head, end: true };
        let Verdict::Send(destination) =
            self.choose(now, &mut pending, attempt, link_rtt, rng).verdict
        else {
            return None;
        };
        let PendingCall { endpoint, head, .. } = pending;
        let target = destination.target;
        let route = self.routes.route(&endpoint);
        let signals = Signals { now, is_forwarded, nodes: &self.nodes, loads: &self.loads, route };
        // The events of the two attempts are told apart by their targets.
        if target == first
            || !signals.usability(Upstream { place: target, weight: 1 }).reaches_service()
        {
            return None;
        }
        let result = RoutingResult {
            target,
            bypassed_node: None,
            load_tag: destination.load_tag,
            replaces: Some(first),
            endpoint,
            head: head.clone(),
        };
        self.second_attempts.begin(id, result);
        self.begin_attempt(now, second, destination);
        Some(OwnEvent { target, call: second, event: StreamEvent::Request { head, end: true } })
    }

    /// Asks the next responsive tunnel whether its agent has the session of a flow.
    fn ask_for_session(
        &mut self,
        now: Instant,
        flow: CallId,
        endpoint: &RouteKey,
    ) -> Option<OwnEvent> {
        let route = self.routes.route(endpoint);
        let signals =
            Signals { now, is_forwarded: false, nodes: &self.nodes, loads: &self.loads, route };
        let (target, mut request) =
            self.flow_moves.next_question(flow.conn, route.upstreams, &signals)?;
        add_endpoint_header(&mut request, target);
        Some(self.pings.send(now, Purpose::Session, request, target))
    }
}

const SWEEP_INTERVAL: Duration = Duration::from_millis(250);
/// How long a target must stay silent before its calls get another route. The other tunnels of a
/// frozen agent are found silent in this time, so that they do not get those calls.
const CONFIRMATION_DELAY: Duration = Duration::from_millis(500);
