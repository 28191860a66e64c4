//! The part of a worker that chooses the target of each call.
//!
//! The router owns the routes and every signal about their targets, so a new routing signal goes
//! here. [`usability`] answers how usable each target is. [`Router::choose`] uses that answer for
//! ordinary calls, for resumptions and in the search for a UDP session. [`rescue`] uses it for the
//! calls that already wait at a silent target. [`replicas`] limits the choice for an endpoint
//! with a standby or a sticky agent.

mod flow_moves;
mod health;
mod nodes;
mod outcome;
mod pings;
mod replicas;
mod rescue;
mod second_attempts;
mod selection;
#[cfg(test)]
mod tests;
mod udp_sessions;
mod usability;

pub(super) use rescue::{Delivery, RescueStep, Surroundings};

use crate::basics::id::{ConnId, InstanceId};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::seed::Rng;
use crate::basics::time::Instant;
use crate::node::message::{CallId, PendingCall};
use crate::protocols::colleagues::is_guest_call;
use crate::protocols::replica::Recipient;
use crate::protocols::rpc::{Reset, StreamEvent};
use crate::routing::{
    EjectionChange, FailedAttempt, Failure, HEADER, LoadTag, Loads, Peers, Protocol, RouteKey,
    Routes, Target,
};
use flow_moves::FlowMoves;
use health::{Health, WatchedChoice};
use nodes::Nodes;
use pings::{Ping, Pings, Purpose};
use replicas::Group;
use rescue::Suspects;
use second_attempts::SecondAttempts;
use selection::Selection;
use udp_sessions::{Addresses, ReturningClients, Search};
use usability::Signals;

/// The routes of a worker, and what the worker knows about their targets.
#[derive(Debug)]
pub(super) struct Router {
    routes: Arc<Routes>,
    nodes: Nodes,
    loads: Loads,
    health: Health,
    pings: Pings,
    returning_clients: ReturningClients,
    suspects: Suspects,
    second_attempts: SecondAttempts,
    flow_moves: FlowMoves,
}

/// A stream event of a ping or a second attempt, which the worker must send.
#[derive(Debug)]
pub(super) struct OwnEvent {
    pub(super) target: Target,
    pub(super) call: CallId,
    pub(super) event: StreamEvent,
}

/// The origin and the history of a call that needs a target.
#[derive(Default, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub(super) struct Attempt {
    /// Whether another node has forwarded the call, which may then use only local tunnels.
    pub(super) is_forwarded: bool,
    /// Whether the call has already waited for the control plane's routes.
    pub(super) has_waited: bool,
    /// Whether this node has lost contact with all other nodes.
    pub(super) is_cut_off: bool,
    /// Whether the call resumes a TCP connection.
    pub(super) is_resumption: bool,
    /// The number of times that an upstream has refused the call.
    pub(super) refusals: u8,
    /// The targets that would refuse the call again.
    pub(super) refused_at: Vec<FailedAttempt>,
    /// Why the previous attempt failed, if this is a retry.
    pub(super) previous_failure: Option<Reason>,
    /// If the previous attempt was lost on a shortcut, the node that the shortcut bypassed.
    pub(super) lost_shortcut_to: Option<InstanceId>,
}

/// The result of [`Router::choose`].
#[derive(Debug)]
pub(super) struct Decision {
    pub(super) verdict: Verdict,
    /// Whether the call's refusals came from a search for a UDP session, and count no longer.
    pub(super) forgets_refusals: bool,
    /// The pings to send to the targets that the call would otherwise have probed.
    pub(super) pings: Vec<OwnEvent>,
}

/// What the worker does with a call.
#[derive(Debug)]
pub(super) enum Verdict {
    /// Send the call, and pass the destination to [`Router::begin_attempt`].
    Send(Destination),
    /// Ask the control plane, which learns of new upstreams first. That makes an agent reachable
    /// from every worker as soon as it is online.
    Wait,
    /// Fail the call, because it has no upstream.
    NoUpstream,
    /// Fail the call, because its endpoint serves the other of the two protocols, HTTP and TCP.
    WrongProtocol,
}

/// The target of an attempt.
#[derive(Debug)]
pub(super) struct Destination {
    pub(super) target: Target,
    /// The node that was chosen, if the target is a shortcut that bypasses that node.
    pub(super) bypassed_node: Option<InstanceId>,
    pub(super) load_tag: LoadTag,
    /// Whether the call counts toward the offer of a shortcut to the node that forwarded it.
    pub(super) may_cause_shortcut: bool,
    watched: Option<WatchedChoice>,
}

impl Router {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            routes: Arc::default(),
            nodes: Nodes::default(),
            loads: Loads::new(),
            health: Health::default(),
            pings: Pings::default(),
            returning_clients: ReturningClients::new(now),
            suspects: Suspects::new(now),
            second_attempts: SecondAttempts::default(),
            flow_moves: FlowMoves::default(),
        }
    }

    /// Chooses the target of a call's next attempt, and adds the headers that the target needs.
    /// `link_rtt` returns the round-trip time that the link to a node has measured.
    #[inline]
    pub(super) fn choose(
        &mut self,
        now: Instant,
        pending: &mut PendingCall,
        mut attempt: Attempt,
        link_rtt: impl Fn(InstanceId) -> Option<Duration>,
        rng: &mut Rng,
    ) -> Decision {
        self.loads.expire(now);
        let Attempt { is_forwarded, has_waited, is_cut_off, .. } = attempt;
        let route = self.routes.route(&pending.endpoint);
        let signals = Signals { now, is_forwarded, nodes: &self.nodes, loads: &self.loads, route };
        let selection = Selection { routes: &self.routes, signals };
        if attempt.is_resumption {
            // The call gets no endpoint header, so that a node that cannot resume rejects it.
            let target = selection.resumption(&pending.endpoint, &attempt.refused_at, rng);
            return Decision::for_session(&pending.endpoint, target);
        }
        let mut decision = Decision::new(Verdict::Wait);
        if pending.endpoint.protocol == Protocol::Udp {
            let upstreams = route.upstreams;
            match self.returning_clients.search(pending, &attempt.refused_at, upstreams, &signals) {
                Search::Unnecessary => {}
                Search::Ask(target) => {
                    if let Some(target) = target {
                        add_endpoint_header(pending, target);
                    }
                    return Decision::for_session(&pending.endpoint, target);
                }
                Search::Exhausted => {
                    // No agent has a session, which is no reason to avoid any of them.
                    attempt.refused_at.clear();
                    pending.tried = None;
                    decision.forgets_refusals = true;
                }
            }
        }
        if let Some(node) = attempt.lost_shortcut_to
            && !selection.reroute_lost_call(node, pending, has_waited)
        {
            return decision;
        }
        let ranking = self.health.rank(pending, &self.routes, &signals);
        for target in ranking.targets_to_ping() {
            decision.pings.push(self.pings.start(now, pending, *target));
        }
        // Silence alone is a guess, but not if gossip gets no response from any node either. Any
        // other upstream is then better, even an ejected one.
        let is_unreachable = |target| {
            is_cut_off && matches!(target, Target::Node(node) if self.nodes.is_silent(node))
        };
        let mut may_wait = !has_waited;
        if is_cut_off {
            let targets = route.upstreams.iter().map(|one| one.place);
            for place in targets.filter(|target| is_unreachable(*target)) {
                attempt.refused_at.push(FailedAttempt { place, failure: Failure::Stale });
                // No route update can arrive.
                may_wait = false;
            }
        }
        let mut group = None;
        if let Some(listed) = self.routes.replicas(&pending.endpoint) {
            group = Group::choose(listed, pending, &mut attempt, &signals, may_wait);
            if group.is_none() {
                return decision;
            }
        } else if has_waited || pending.tried.is_some() {
            // The endpoint's last standby or sticky agent may have left since the previous attempt.
            Recipient::remove_header(&mut pending.head.fields);
        }
        let group = group.as_ref();
        if let Some(choice) = selection.balance(pending, attempt, group, &ranking, link_rtt, rng) {
            let destination = selection.destination(&pending.endpoint, &choice, &ranking, rng);
            if is_unreachable(destination.target) {
                decision.verdict = Verdict::NoUpstream;
                return decision;
            }
            if let Some(group) = group.filter(|_| !is_forwarded) {
                group.recipient_at(destination.target, rng).write_header(&mut pending.head.fields);
            }
            add_endpoint_header(pending, destination.target);
            decision.verdict = Verdict::Send(destination);
        } else if !may_wait {
            let is_mistaken = !is_forwarded && self.has_wrong_protocol(pending);
            decision.verdict =
                if is_mistaken { Verdict::WrongProtocol } else { Verdict::NoUpstream };
        }
        decision
    }

    /// Counts an attempt as load on its target, and watches its result if there was a choice.
    #[inline]
    pub(super) fn begin_attempt(&mut self, now: Instant, call: CallId, destination: Destination) {
        let Destination { target, bypassed_node, load_tag, watched, .. } = destination;
        self.loads.begin_for(target, bypassed_node, load_tag);
        if let Some(choice) = watched {
            self.health.watch_attempt(now, call, choice, bypassed_node.map(|_| target));
        }
    }

    /// Records the target of a client's UDP flow, so that the flow can move if the target goes silent.
    pub(super) fn on_flow_routed(&mut self, pending: &PendingCall, target: Target) {
        self.flow_moves.on_routed(pending, target);
    }

    /// Observes a stream event from the caller of `call`.
    #[inline]
    pub(super) fn observe_caller(&mut self, now: Instant, call: CallId, event: &StreamEvent) {
        self.health.observe_caller(now, call, event);
    }

    /// Observes a stream event from the callee of `call`.
    #[inline]
    pub(super) fn observe_callee(&mut self, now: Instant, call: CallId, event: &StreamEvent) {
        self.health.observe_callee(now, call, event);
    }

    /// Handles a stream event from the target of a [ping](Self::is_ping). If the event ends the
    /// ping, returns the reset for its target.
    pub(super) fn on_ping_event(
        &mut self,
        now: Instant,
        call: CallId,
        event: &StreamEvent,
    ) -> Option<OwnEvent> {
        let (ping, has_succeeded) = self.pings.on_event(call, event)?;
        Some(self.finish_ping(now, &ping, has_succeeded))
    }

    /// Ends a ping that has timed out, and returns the reset for its target.
    pub(super) fn expire_ping(&mut self, now: Instant) -> Option<OwnEvent> {
        let ping = self.pings.expire(now)?;
        Some(self.finish_ping(now, &ping, false))
    }

    /// Returns the next change of an ejection, which the control plane must learn of.
    pub(super) fn poll_ejection(&mut self) -> Option<EjectionChange> {
        self.health.poll()
    }

    pub(super) fn set_routes(&mut self, routes: Arc<Routes>) {
        self.routes = routes;
    }

    pub(super) fn on_flow_opened(&mut self, now: Instant, conn: ConnId, addresses: Addresses) {
        self.returning_clients.on_flow_opened(now, conn, addresses);
    }

    pub(super) fn on_flow_closed(&mut self, now: Instant, conn: ConnId, was_assured: bool) {
        self.returning_clients.on_flow_closed(now, conn, was_assured);
        self.flow_moves.on_flow_closed(conn);
    }

    /// Returns the signals about other nodes, for recording a change.
    pub(super) const fn nodes_mut(&mut self) -> &mut Nodes {
        &mut self.nodes
    }

    /// Returns the targets' loads and the signals about tunnels, for recording a change.
    pub(super) const fn loads_mut(&mut self) -> &mut Loads {
        &mut self.loads
    }

    pub(super) const fn is_ping(call: CallId) -> bool {
        Pings::is_ping(call)
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        super::earlier(self.pings.deadline(), self.sweep_deadline())
    }

    pub(super) fn routes(&self) -> &Routes {
        &self.routes
    }

    pub(super) const fn nodes(&self) -> &Nodes {
        &self.nodes
    }

    pub(super) const fn loads(&self) -> &Loads {
        &self.loads
    }

    pub(super) fn peers(&self) -> &Peers {
        self.nodes.peers()
    }

    /// Returns whether any node has a tunnel for `endpoint`.
    pub(super) fn is_online(&self, endpoint: &RouteKey) -> bool {
        !self.routes.upstreams(endpoint).is_empty()
    }

    /// Returns the number of tunnels that this node holds for `endpoint`.
    pub(super) fn local_tunnel_count(&self, endpoint: &RouteKey) -> usize {
        let upstreams = self.routes.upstreams(endpoint).iter();
        upstreams.filter(|upstream| !upstream.place.is_remote()).count()
    }

    /// Returns `true` if the router still watches an attempt although no call is in flight.
    pub(super) fn has_leaked_attempt(&self) -> bool {
        !self.health.is_idle() && self.loads.total() == 0
    }

    fn finish_ping(&mut self, now: Instant, ping: &Ping, has_succeeded: bool) -> OwnEvent {
        match ping.purpose {
            Purpose::Service => {
                self.health.record_ping(now, &ping.endpoint, ping.target, has_succeeded);
            }
            Purpose::Session => self.flow_moves.on_answer(ping.call.conn, has_succeeded),
        }
        // The target ignores the reset if the call has already ended.
        let reset = Reset { reason: Reason::Canceled, started: true };
        OwnEvent { target: ping.target, call: ping.call, event: StreamEvent::Reset(reset) }
    }

    /// Returns whether a client's first attempt names an endpoint that serves another protocol.
    fn has_wrong_protocol(&self, pending: &PendingCall) -> bool {
        let PendingCall { endpoint, tried, .. } = pending;
        let is_served = |key: &RouteKey| key.protocol != Protocol::Udp && self.is_online(key);
        // The target of a CONNECT request can also be the host name of an HTTP endpoint.
        let host = Some(endpoint.id.as_str()).filter(|_| endpoint.protocol == Protocol::Tcp);
        let by_host = || host?.split_once('.')?.0.parse().ok().map(RouteKey::http);
        tried.is_none()
            && endpoint.protocol != Protocol::Udp
            && !is_served(endpoint)
            && RouteKey::for_all_protocols(&endpoint.id).iter().chain(&by_host()).any(is_served)
    }
}

impl Decision {
    const fn new(verdict: Verdict) -> Self {
        Self { verdict, forgets_refusals: false, pings: Vec::new() }
    }

    /// Creates the decision for a call that looks for an existing session. Such a call never waits
    /// for routes, and its result says nothing about a service.
    fn for_session(endpoint: &RouteKey, target: Option<Target>) -> Self {
        let Some(target) = target else { return Self::new(Verdict::NoUpstream) };
        Self::new(Verdict::Send(Destination {
            target,
            bypassed_node: None,
            load_tag: LoadTag::new(endpoint, target, None),
            may_cause_shortcut: false,
            watched: None,
        }))
    }
}

/// Names the call's endpoint for the target, if the target is another node.
fn add_endpoint_header(pending: &mut PendingCall, target: Target) {
    // A node that does not know guests would pass such a call to any agent. Without the header, it
    // refuses the call.
    let is_guest =
        || pending.endpoint.protocol == Protocol::Tcp && is_guest_call(&pending.head.fields);
    if target.is_remote() && !is_guest() {
        pending.head.fields.push(HEADER.as_bytes(), pending.endpoint.encode().as_str().as_bytes());
    }
}
