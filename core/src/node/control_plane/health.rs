//! The control plane's part in routing around unavailable agents and failing services.
//!
//! It publishes the states of this node's agents to the workers and to the other nodes, and reports
//! the workers' ejections to operators.

use super::ControlPlane;
use crate::basics::id::WorkerId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::interface::event::Event;
use crate::node::api::node_view::UpstreamHealth;
use crate::node::model::directory_entry::DirectoryEntry;
use crate::node::model::status::entries::{AvoidedUpstreams, TunnelHealth};
use crate::node::model::status::report::HealthMetrics;
use crate::routing::{
    AgentDistance, AgentState, EjectionChange, RouteKey, Routes, ShortKey, Target, Upstream,
};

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

impl ControlPlane {
    /// Handles a change of the state that an agent reports for the tunnel `target`.
    pub(super) fn on_agent_state(
        &mut self,
        endpoint: &RouteKey,
        target: Target,
        state: AgentState,
    ) {
        self.set_agent_state(endpoint, target, state);
        let (endpoint, upstream) = (endpoint.encode().into_owned(), self.target_name(target));
        self.events.push(Event::AgentStateChanged { endpoint, upstream, state });
    }

    fn set_agent_state(&mut self, endpoint: &RouteKey, target: Target, state: AgentState) {
        let is_available = state == AgentState::Available;
        let before =
            self.health.unavailable.insert_or_remove(target, (!is_available).then_some(state));
        if is_available != before.is_none() {
            let count = (!is_available).then_some(0);
            let key = ShortKey::from_route_key(endpoint);
            self.routes.set_available(&key, target, count);
            self.forget_failure(key, target);
            self.has_route_changes = true;
            self.advertise_tunnel_states(endpoint);
        }
    }

    /// Stops listing an ejected target as a problem, because its agents or their states have
    /// changed. The next failed probe lists it again.
    pub(super) fn forget_failure(&mut self, key: ShortKey, target: Target) {
        self.health.failed_at.remove(&(key, target));
    }

    /// Forgets a target that no longer serves `endpoint`.
    pub(super) fn forget_health(&mut self, endpoint: &RouteKey, target: Target) {
        self.set_agent_state(endpoint, target, AgentState::Available);
        self.health.ejected_until.remove(&(endpoint.clone(), target));
        // Another node removes its own directory entries.
        if !target.is_remote() {
            let key = ShortKey::from_route_key(endpoint);
            if self.routes.set_responsive(&key, target, None).is_some() {
                self.advertise_tunnel_states(endpoint);
            }
            self.on_agent_distance(endpoint, target, AgentDistance::NEAR);
        }
    }

    /// Updates this node's directory entries about the state of its tunnels for `endpoint`.
    pub(super) fn advertise_tunnel_states(&mut self, endpoint: &RouteKey) {
        let available = self.routes.availability(endpoint);
        let local = self.routes.upstreams(endpoint).iter().filter(|one| !one.place.is_remote());
        let is_complete = local.clone().all(|one| available.is_available(one.place));
        let count: u32 = local.clone().map(|one| available.available_tunnels(*one)).sum();
        // A silent shortcut counts too, because the node that it bypasses does not see its calls.
        let shortcuts = self.routes.substitutes(endpoint).iter().map(|(target, _)| *target);
        let mut tunnels = local.clone().map(|one| one.place).chain(shortcuts);
        let has_silent = tunnels.any(|target| available.is_silent(target));
        let responsive: u32 = local.clone().map(|one| available.responsive_tunnels(*one)).sum();
        let distance = self.routes.agent_distances(endpoint).and_then(|distance| {
            let usable = local.filter(|one| available.responsive_tunnels(**one) > 0);
            usable.map(|one| distance(one.place)).min()
        });
        let key = ShortKey::from_route_key(endpoint);
        self.advertise(DirectoryEntry::Available(key.clone(), (!is_complete).then_some(count)));
        self.advertise(DirectoryEntry::AgentDistance(key.clone(), distance.unwrap_or_default()));
        self.advertise(DirectoryEntry::Responsive(key, has_silent.then_some(responsive)));
    }

    /// Handles a worker's report that an ejection has started, continues or has ended.
    pub(super) fn record_ejection(
        &mut self,
        EjectionChange { endpoint, target, cause }: EjectionChange,
    ) {
        let (now, key) = (self.clock.now(), (endpoint.clone(), target));
        if self.health.last_pruned_at.is_none_or(|last| last + EJECTION_LIFETIME <= now) {
            self.health.last_pruned_at = Some(now);
            self.health.ejected_until.retain(|_, until| now < *until);
            self.health.failed_at.retain(|_, at| now < *at + PROBLEM_LIFETIME);
        }
        let is_routed = self.routes.upstreams(&endpoint).iter().any(|one| one.place == target)
            || self.routes.substitutes(&endpoint).iter().any(|(other, _)| *other == target);
        let failed_at = (cause.is_some() && is_routed).then_some(now);
        let short_key = ShortKey::from_route_key(&endpoint);
        self.health.failed_at.insert_or_remove((short_key, target), failed_at);
        let (endpoint, upstream) = (endpoint.encode().into_owned(), self.target_name(target));
        if let Some(cause) = cause.filter(|_| is_routed) {
            let before = self.health.ejected_until.insert(key, now + EJECTION_LIFETIME);
            if before.is_none_or(|until| until <= now) {
                self.health.ejection_count += 1;
                self.events.push(Event::UpstreamEjected { endpoint, upstream, cause });
            }
        } else if self.health.ejected_until.remove(&key).is_some() {
            self.events.push(Event::UpstreamRestored { endpoint, upstream });
        }
    }

    /// Names a target as the status API does.
    pub(super) fn target_name(&self, target: Target) -> String {
        match target {
            Target::Tunnel { worker, conn } => format!("tunnel {}-{}", worker.0, conn.number()),
            Target::Node(instance) => match self.peer(instance) {
                Some(peer) => format!("node {}", peer.id),
                None => format!("node {:016x}", instance.0),
            },
        }
    }
}

/// How long an ejection is shown after the last report. This is twice the longest back-off.
const EJECTION_LIFETIME: Duration = Duration::from_mins(1);
/// How long an ejection stays in the list of problems. A probe needs several calls, so with
/// little traffic a worker's reports are minutes apart.
const PROBLEM_LIFETIME: Duration = Duration::from_mins(5);
