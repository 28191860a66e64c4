//! Which replicas are behind each target. The routes have this detail only for the endpoints with a
//! standby or a sticky agent.

use super::advertisement::{Advertisement, TunnelState};
use super::key::RouteKey;
use super::routes::{Routes, Target};
use crate::basics::prelude::*;
use crate::protocols::replica::Replica;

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
    /// Returns the routes to an endpoint's replicas, sorted by target, or `None` if the endpoint has
    /// ordinary load balancing. An upstream is missing until its node has listed its replicas.
    #[inline]
    pub(crate) fn replicas(&self, endpoint: &RouteKey) -> Option<&[ReplicaRoute]> {
        if self.replicas.is_empty() {
            return None;
        }
        self.replicas.get(endpoint.encode().as_str()).map(Vec::as_slice)
    }

    /// Returns whether an agent that can serve has asked for sticky routing of an endpoint.
    pub(crate) fn is_sticky(&self, endpoint: &RouteKey) -> bool {
        let all = self.replicas(endpoint).unwrap_or_default();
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
        self.replicas(endpoint).is_none_or(|all| {
            replicas_at(all, other).iter().any(|route| {
                Some(route.replica) == tunnel.replica && route.condition == Condition::Responsive
            })
        })
    }

    /// Iterates over the routes to an endpoint's standbys.
    pub(crate) fn standbys(&self, endpoint: &RouteKey) -> impl Iterator<Item = &ReplicaRoute> {
        let all = self.replicas(endpoint).unwrap_or_default();
        all.iter().filter(|route| route.replica.role.standby)
    }

    pub(crate) fn set_replicas(&mut self, endpoint: &RouteKey, all: Option<Vec<ReplicaRoute>>) {
        debug_assert!(all.as_ref().is_none_or(|all| all.is_sorted()));
        self.replicas.set(endpoint.encode().as_str(), all);
    }
}

/// Returns the part of the sorted routes `all` that leads to `target`.
pub(crate) fn replicas_at(all: &[ReplicaRoute], target: Target) -> &[ReplicaRoute] {
    let start = all.partition_point(|route| route.target < target);
    let end = all.partition_point(|route| route.target <= target);
    all.get(start..end).unwrap_or_default()
}
