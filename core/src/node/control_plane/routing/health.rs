//! Reports unavailable or silent agents and failing services to operators.
//! The workers' routers decide which targets the calls avoid.

use super::table::Table;
use super::{Action, Actions, Context};
use crate::basics::id::WorkerId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::interface::log_event::LogEvent;
use crate::node::api::node_view::{AvoidedUpstreams, TunnelHealth, UpstreamHealth};
use crate::node::model::status::HealthMetrics;
use crate::routing::{
    AgentState, EjectionChange, Peers, RouteKey, Routes, Target, TunnelState, Upstream,
};

/// The local tunnels that are unavailable, and the targets that workers have ejected.
#[derive(Default, Debug)]
pub(super) struct Health {
    unavailable: BTreeMap<Target, AgentState>,
    /// When each ejection expires. A worker renews its ejections while it probes the target, but
    /// reports nothing once it has no more calls for the endpoint.
    ejected_until: BTreeMap<(RouteKey, Target), Instant>,
    /// When each ejected target last failed, unless its agents or their states have changed since.
    failed_at: BTreeMap<(RouteKey, Target), Instant>,
    /// When expired ejections were last removed.
    last_pruned_at: Option<Instant>,
    /// The total number of ejections.
    ejection_count: u64,
}

impl Health {
    /// Logs the changes of a local tunnel's health and silence.
    pub(super) fn on_tunnel_state(
        &mut self,
        cx: &Context<'_>,
        key: &RouteKey,
        target: Target,
        state: &TunnelState,
        was_silent: bool,
        out: &mut Actions,
    ) {
        let TunnelState { health, is_silent, .. } = *state;
        let unavailable = (health != AgentState::Available).then_some(health);
        if self.unavailable.insert_or_remove(target, unavailable) != unavailable {
            let endpoint = key.encode().into_owned();
            let upstream = target_name(target, cx.peers);
            let event = LogEvent::AgentStateChanged { endpoint, upstream, state: health };
            out.push_back(Action::Log(event));
        }
        if is_silent != was_silent {
            let endpoint = Some(key.encode().into_owned());
            let upstream = target_name(target, cx.peers);
            out.push_back(Action::Log(LogEvent::SilenceChanged { endpoint, upstream, is_silent }));
        }
    }

    /// Stops listing an ejected target as a problem, because its agents or their states have
    /// changed. The next failed probe lists it again.
    pub(super) fn forget_failure(&mut self, key: &RouteKey, target: Target) {
        self.failed_at.remove(&(key.clone(), target));
    }

    /// Forgets a target that no longer serves `endpoint`.
    pub(super) fn forget(&mut self, endpoint: &RouteKey, target: Target) {
        self.unavailable.remove(&target);
        self.ejected_until.remove(&(endpoint.clone(), target));
    }

    /// Records that a worker's ejection has started, continues or has ended.
    pub(super) fn record_ejection(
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
        let key = (endpoint.clone(), target);
        self.failed_at.insert_or_remove(key.clone(), failed_at);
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
        let available = routes.route(endpoint).available_tunnels(upstream);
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
        let route = routes.route(endpoint);
        let is_ejected = |target: Target| {
            let at = self.failed_at.get(&(endpoint.clone(), target));
            at.is_some_and(|at| now < *at + PROBLEM_LIFETIME)
        };
        let mut has_working_upstream = false;
        for target in route.upstreams.iter().map(|upstream| upstream.place) {
            let is_available = route.advertisement(target).is_available();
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

/// Names a target as the status API does.
pub(super) fn target_name(target: Target, peers: &Peers) -> String {
    match target {
        Target::Tunnel { worker, conn } => format!("tunnel {}-{}", worker.0, conn.number()),
        Target::Node(instance) => match peers.get(&instance) {
            Some(peer) => format!("node {}", peer.id),
            None => format!("node {:016x}", instance.0),
        },
    }
}

/// How long an ejection is shown after the last report. This is twice the longest back-off.
const EJECTION_LIFETIME: Duration = Duration::from_mins(1);
/// How long an ejection stays in the list of problems. It exceeds the longest pause between probes.
const PROBLEM_LIFETIME: Duration = Duration::from_mins(1);
