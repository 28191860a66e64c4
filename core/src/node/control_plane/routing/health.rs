//! The signals by which calls avoid unavailable, silent or distant agents and failing services.
//!
//! The states of this node's tunnels go to the workers in the routes, and to the other nodes as one
//! summary per endpoint. The workers' ejections are only reported to operators.

use super::table::Table;
use super::{Action, Actions, Context};
use crate::basics::id::{InstanceId, WorkerId};
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::interface::log_event::LogEvent;
use crate::node::api::node_view::UpstreamHealth;
use crate::node::message::ToWorker;
use crate::node::model::status::entries::{AvoidedUpstreams, TunnelHealth};
use crate::node::model::status::report::HealthMetrics;
use crate::routing::{
    AgentDistance, AgentState, EjectionChange, Peers, RouteKey, Routes, ShortKey, Target, Upstream,
};

/// A report that makes an upstream more or less suitable for calls.
#[derive(Debug)]
pub(in crate::node::control_plane) enum Signal {
    /// The agent of a local tunnel has reported its state.
    AgentState(RouteKey, Target, AgentState),
    /// A worker has measured the distance to the agent of a local tunnel.
    AgentDistance(RouteKey, Target, AgentDistance),
    /// A local tunnel has gone silent, or responds again.
    TunnelSilence { endpoint: RouteKey, target: Target, is_silent: bool },
    /// A worker's links to a node have gone silent, or respond again.
    LinkSilence { node: InstanceId, is_silent: bool },
    /// A worker has failed to connect to a node, or has lost its link.
    LinkLost(InstanceId),
    /// Large bodies congest a target.
    Busy(Target),
    /// A worker's ejection has started, continues or has ended.
    Ejection(EjectionChange),
    /// How many of another node's tunnels are available, unless all are.
    PeerAvailable(ShortKey, InstanceId, Option<u32>),
    /// How many of another node's tunnels are available and respond, unless none is silent.
    PeerResponsive(ShortKey, InstanceId, Option<u32>),
    /// The distance from another node to its nearest usable agent.
    PeerDistance(ShortKey, InstanceId, AgentDistance),
}

/// The local tunnels that are unavailable, and the targets that workers have ejected.
#[derive(Default, Debug)]
pub(super) struct Health {
    unavailable: BTreeMap<Target, AgentState>,
    /// When each ejection expires. A worker renews its ejections while it probes the target, but
    /// reports nothing once it has no more calls for the endpoint.
    ejected_until: BTreeMap<(RouteKey, Target), Instant>,
    /// When each ejected target last failed, unless its agents or their states have changed since.
    failed_at: BTreeMap<(ShortKey, Target), Instant>,
    /// When expired ejections were last removed.
    last_pruned_at: Option<Instant>,
    /// The total number of ejections.
    ejection_count: u64,
}

impl Health {
    pub(super) fn handle(
        &mut self,
        cx: &Context<'_>,
        signal: Signal,
        table: &mut Table,
        out: &mut Actions,
    ) {
        match signal {
            Signal::AgentState(endpoint, target, state) => {
                self.set_agent_state(&endpoint, target, state, table, out);
                let endpoint = endpoint.encode().into_owned();
                let upstream = target_name(target, cx.peers);
                out.push_back(Action::Log(LogEvent::AgentStateChanged {
                    endpoint,
                    upstream,
                    state,
                }));
            }
            Signal::AgentDistance(endpoint, target, distance) => {
                set_agent_distance(&endpoint, target, distance, table, out);
            }
            Signal::TunnelSilence { endpoint, target, is_silent } => {
                let key = ShortKey::from_route_key(&endpoint);
                set_responsive(key, target, is_silent.then_some(0), table, out);
                advertise_tunnel_states(&endpoint, table, out);
                let endpoint = Some(endpoint.encode().into_owned());
                let upstream = target_name(target, cx.peers);
                out.push_back(Action::Log(LogEvent::SilenceChanged {
                    endpoint,
                    upstream,
                    is_silent,
                }));
            }
            Signal::LinkSilence { node, is_silent } => {
                if is_silent {
                    out.push_back(Action::Broadcast(ToWorker::LinkLost(node)));
                }
                let upstream = target_name(Target::Node(node), cx.peers);
                let event = LogEvent::SilenceChanged { endpoint: None, upstream, is_silent };
                out.push_back(Action::Log(event));
            }
            Signal::LinkLost(node) => out.push_back(Action::Broadcast(ToWorker::LinkLost(node))),
            Signal::Busy(target) => out.push_back(Action::Broadcast(ToWorker::TargetBusy(target))),
            Signal::Ejection(change) => self.record_ejection(cx, change, table, out),
            Signal::PeerAvailable(key, node, count) => {
                table.edit().set_available(&key, Target::Node(node), count);
                self.forget_failure(key, Target::Node(node));
            }
            Signal::PeerResponsive(key, node, count) => {
                set_responsive(key, Target::Node(node), count, table, out);
            }
            Signal::PeerDistance(key, node, distance) => {
                table.set_agent_distance(&key, Target::Node(node), distance);
            }
        }
    }

    /// Stops listing an ejected target as a problem, because its agents or their states have
    /// changed. The next failed probe lists it again.
    pub(super) fn forget_failure(&mut self, key: ShortKey, target: Target) {
        self.failed_at.remove(&(key, target));
    }

    /// Forgets a target that no longer serves `endpoint`.
    pub(super) fn forget(
        &mut self,
        endpoint: &RouteKey,
        target: Target,
        table: &mut Table,
        out: &mut Actions,
    ) {
        self.set_agent_state(endpoint, target, AgentState::Available, table, out);
        self.ejected_until.remove(&(endpoint.clone(), target));
        // Another node removes its own directory entries.
        if !target.is_remote() {
            let key = ShortKey::from_route_key(endpoint);
            if table.edit().set_responsive(&key, target, None).is_some() {
                advertise_tunnel_states(endpoint, table, out);
            }
            set_agent_distance(endpoint, target, AgentDistance::NEAR, table, out);
        }
    }

    fn set_agent_state(
        &mut self,
        endpoint: &RouteKey,
        target: Target,
        state: AgentState,
        table: &mut Table,
        out: &mut Actions,
    ) {
        let is_available = state == AgentState::Available;
        let before = self.unavailable.insert_or_remove(target, (!is_available).then_some(state));
        if is_available != before.is_none() {
            let count = (!is_available).then_some(0);
            let key = ShortKey::from_route_key(endpoint);
            table.edit().set_available(&key, target, count);
            self.forget_failure(key, target);
            advertise_tunnel_states(endpoint, table, out);
        }
    }

    fn record_ejection(
        &mut self,
        cx: &Context<'_>,
        change: EjectionChange,
        table: &Table,
        out: &mut Actions,
    ) {
        let EjectionChange { endpoint, target, cause } = change;
        let now = cx.now;
        if self.last_pruned_at.is_none_or(|last| last + EJECTION_LIFETIME <= now) {
            self.last_pruned_at = Some(now);
            self.ejected_until.retain(|_, until| now < *until);
            self.failed_at.retain(|_, at| now < *at + PROBLEM_LIFETIME);
        }
        let is_routed = table.targets(&endpoint).any(|other| other == target);
        let failed_at = (cause.is_some() && is_routed).then_some(now);
        let short_key = ShortKey::from_route_key(&endpoint);
        self.failed_at.insert_or_remove((short_key, target), failed_at);
        let key = (endpoint.clone(), target);
        let endpoint = endpoint.encode().into_owned();
        let upstream = target_name(target, cx.peers);
        if let Some(cause) = cause.filter(|_| is_routed) {
            let before = self.ejected_until.insert(key, now + EJECTION_LIFETIME);
            if before.is_none_or(|until| until <= now) {
                self.ejection_count += 1;
                out.push_back(Action::Log(LogEvent::UpstreamEjected { endpoint, upstream, cause }));
            }
        } else if self.ejected_until.remove(&key).is_some() {
            out.push_back(Action::Log(LogEvent::UpstreamRestored { endpoint, upstream }));
        }
    }

    /// Iterates over the ejected targets. Another node occurs once for each endpoint.
    fn ejected_targets(&self, now: Instant) -> impl Iterator<Item = Target> {
        let current = self.ejected_until.iter().filter(move |(_, until)| now < **until);
        current.map(|((_, target), _)| *target)
    }
}

impl UpstreamHealth for Health {
    fn metrics(&self, now: Instant) -> HealthMetrics {
        let count = |wanted| self.unavailable.values().filter(|state| **state == wanted).count();
        HealthMetrics {
            paused: count(AgentState::Paused),
            unhealthy: count(AgentState::Unhealthy),
            ejected: self.ejected_targets(now).count(),
            ejections: self.ejection_count,
        }
    }

    fn tunnel_health(&self, now: Instant) -> BTreeMap<(WorkerId, u64), TunnelHealth> {
        let mut tunnels: BTreeMap<_, TunnelHealth> = BTreeMap::new();
        for (target, state) in &self.unavailable {
            if let Target::Tunnel { worker, conn } = *target
                && *state == AgentState::Unhealthy
            {
                tunnels.entry((worker, conn.number())).or_default().unhealthy = true;
            }
        }
        for target in self.ejected_targets(now) {
            if let Target::Tunnel { worker, conn } = target {
                tunnels.entry((worker, conn.number())).or_default().ejected = true;
            }
        }
        tunnels
    }

    fn avoided_upstreams(
        &self,
        now: Instant,
        routes: &Routes,
        endpoint: &RouteKey,
        upstream: Upstream,
    ) -> AvoidedUpstreams {
        let available = routes.availability(endpoint).available_tunnels(upstream);
        let until = self.ejected_until.get(&(endpoint.clone(), upstream.place));
        let is_ejected = until.is_some_and(|until| now < *until);
        AvoidedUpstreams {
            unavailable: u64::from(upstream.weight - available),
            ejected: if is_ejected { available.into() } else { 0 },
        }
    }

    fn failed_replicas(&self, now: Instant, routes: &Routes, endpoint: &RouteKey) -> Vec<Target> {
        let mut failed = Vec::new();
        if self.unavailable.is_empty() && self.failed_at.is_empty() {
            return failed;
        }
        let availability = routes.availability(endpoint);
        let is_ejected = |target: Target| {
            let at = self.failed_at.get(&(ShortKey::from_route_key(endpoint), target));
            at.is_some_and(|at| now < *at + PROBLEM_LIFETIME)
        };
        let mut has_working_upstream = false;
        for target in routes.upstreams(endpoint).iter().map(|upstream| upstream.place) {
            let is_available = availability.is_available(target);
            let is_unhealthy = self.unavailable.get(&target) == Some(&AgentState::Unhealthy);
            if is_unhealthy || is_available && is_ejected(target) {
                failed.push(target);
            } else if is_available {
                has_working_upstream = true;
            }
        }
        if has_working_upstream { failed } else { Vec::new() }
    }
}

/// Updates this node's directory entries about the state of its tunnels for `endpoint`.
pub(super) fn advertise_tunnel_states(endpoint: &RouteKey, table: &Table, out: &mut Actions) {
    out.extend(table.tunnel_states(endpoint).map(Action::Advertise));
}

/// Records the distance to the agent of a local tunnel.
fn set_agent_distance(
    endpoint: &RouteKey,
    target: Target,
    distance: AgentDistance,
    table: &mut Table,
    out: &mut Actions,
) {
    if table.set_agent_distance(&ShortKey::from_route_key(endpoint), target, distance) {
        advertise_tunnel_states(endpoint, table, out);
    }
}

/// Records how many tunnels behind `target` are available and respond, unless none is silent.
///
/// A silent agent usually has more tunnels, which have no pings while they have no calls. They
/// would attract the calls that now avoid `target`, so they are tested first.
fn set_responsive(
    key: ShortKey,
    target: Target,
    count: Option<u32>,
    table: &mut Table,
    out: &mut Actions,
) {
    let previous = table.edit().set_responsive(&key, target, count);
    if count.is_none_or(|count| previous.is_some_and(|previous| previous <= count)) {
        return;
    }
    let endpoint = RouteKey::decode(key.0);
    let tunnels = table.targets(&endpoint).filter_map(|target| match target {
        Target::Tunnel { worker, conn } => Some((worker, conn)),
        Target::Node(_) => None,
    });
    for (worker, conn) in tunnels.take(PROBED_MAX) {
        out.push_back(Action::Send(worker, ToWorker::ProbeTunnel(conn)));
    }
}

/// Names a target as the status API does.
fn target_name(target: Target, peers: &Peers) -> String {
    match target {
        Target::Tunnel { worker, conn } => format!("tunnel {}-{}", worker.0, conn.number()),
        Target::Node(instance) => match peers.get(&instance) {
            Some(peer) => format!("node {}", peer.id),
            None => format!("node {:016x}", instance.0),
        },
    }
}

/// The maximum number of an endpoint's tunnels that one silence causes to be tested.
const PROBED_MAX: usize = 64;
/// How long an ejection is shown after the last report. This is twice the longest back-off.
const EJECTION_LIFETIME: Duration = Duration::from_mins(1);
/// How long an ejection stays in the list of problems. It exceeds the longest pause between probes.
const PROBLEM_LIFETIME: Duration = Duration::from_mins(1);
