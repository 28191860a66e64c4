//! Which replicas are behind each target. The routes have this detail only for the endpoints with a
//! standby or a sticky agent.

use super::advertisement::{Advertisement, TunnelState};
use super::key::RouteKey;
use super::routes::{Routes, Target};
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::protocols::replica::Replica;

/// What is known about the replicas of one endpoint.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct ReplicaSet {
    /// Sorted by target. An upstream is missing until its node has listed its replicas.
    pub(crate) routes: Vec<ReplicaRoute>,
    /// The replicas without a route, each with the time until which it may just be moving.
    pub(crate) departed: Vec<(Replica, Instant)>,
}

/// The tunnels that one replica has at one target.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct ReplicaRoute {
    pub(crate) target: Target,
    pub(crate) replica: Replica,
    pub(crate) condition: Condition,
}

/// How likely a route is to reach its service, from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Condition {
    /// The agent responds, and reports no problem.
    Responsive,
    /// The tunnel, or the way to its node, has stopped responding.
    Silent,
    /// The agent is paused, or its service is unhealthy.
    Unavailable,
}

impl ReplicaSet {
    /// Returns the routes that lead to `target`.
    pub(crate) fn at(&self, target: Target) -> &[ReplicaRoute] {
        let start = self.routes.partition_point(|route| route.target < target);
        let end = self.routes.partition_point(|route| route.target <= target);
        self.routes.get(start..end).unwrap_or_default()
    }
}

impl Condition {
    /// Returns the condition of a target's best tunnel.
    pub(crate) fn of(agents: Advertisement) -> Self {
        if !agents.is_available() {
            Self::Unavailable
        } else if agents.is_silent() {
            Self::Silent
        } else {
            Self::Responsive
        }
    }
}

impl Routes {
    /// Returns an endpoint's replicas, or `None` if the endpoint has ordinary load balancing.
    #[inline]
    pub(crate) fn replicas(&self, endpoint: &RouteKey) -> Option<&ReplicaSet> {
        if self.replicas.is_empty() {
            return None;
        }
        self.replicas.get(endpoint.encode().as_str())
    }

    /// Returns whether an agent that can serve has asked for sticky routing of an endpoint.
    pub(crate) fn is_sticky(&self, endpoint: &RouteKey) -> bool {
        let Some(ReplicaSet { routes: all, .. }) = self.replicas(endpoint) else { return false };
        let best = all.iter().map(|route| route.condition).min();
        all.iter().any(|route| Some(route.condition) == best && route.replica.role.sticky)
    }

    /// Returns whether no client changes its replica if `other` takes the place of a `tunnel`.
    pub(crate) fn keeps_clients(
        &self,
        endpoint: &RouteKey,
        tunnel: &TunnelState,
        other: Target,
    ) -> bool {
        // The routes lack the replicas until the first standby or sticky agent has registered.
        let Some(all) = self.replicas(endpoint) else { return !tunnel.role().is_special() };
        all.at(other).iter().any(|route| {
            Some(route.replica) == tunnel.replica && route.condition == Condition::Responsive
        })
    }

    /// Iterates over the routes to an endpoint's standbys.
    pub(crate) fn standbys(&self, endpoint: &RouteKey) -> impl Iterator<Item = &ReplicaRoute> {
        let all = self.replicas(endpoint).into_iter().flat_map(|all| &all.routes);
        all.filter(|route| route.replica.role.standby)
    }

    pub(crate) fn set_replicas(&mut self, endpoint: &RouteKey, all: Option<ReplicaSet>) {
        debug_assert!(all.as_ref().is_none_or(|all| all.routes.is_sorted()));
        self.replicas.set(endpoint.encode().as_str(), all);
    }
}
