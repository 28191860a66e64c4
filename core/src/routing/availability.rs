//! Which targets lead to agents that are paused, fail their health check or have gone silent.
//!
//! A node learns this from its own tunnels, and from entries in the other nodes' gossip directories
//! (`spec/gossip.md`).

use super::key::{RouteKey, ShortKey};
use super::routes::{Routes, Target, Upstream};
use alloc::collections::BTreeMap;

/// The state that an agent reports for a tunnel.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub enum AgentState {
    /// The agent accepts requests, and its health check passes or it has none.
    #[default]
    Available,
    /// The agent's service fails its health check.
    Unhealthy,
    /// The agent is paused, and refuses requests.
    Paused,
}

impl AgentState {
    /// Returns the name used in logs, the status API and metric labels.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Available => "available",
            Self::Unhealthy => "unhealthy",
            Self::Paused => "paused",
        }
    }
}

impl Routes {
    /// Records how many of the tunnels behind `target` are available. `None` means all of them.
    pub(crate) fn set_available(&mut self, key: &ShortKey, target: Target, count: Option<u32>) {
        self.available.set(key, target, count);
    }

    /// Records how many of the tunnels behind `target` are available and respond. `None` means that
    /// no tunnel is silent. Returns the previous value.
    pub(crate) fn set_responsive(
        &mut self,
        key: &ShortKey,
        target: Target,
        count: Option<u32>,
    ) -> Option<u32> {
        self.responsive.set(key, target, count)
    }

    /// Returns `true` if any endpoint has a silent tunnel on any node.
    pub(crate) fn has_silent_tunnels(&self) -> bool {
        !self.responsive.is_empty()
    }

    /// Returns the availability of the targets of `endpoint`.
    #[inline]
    pub(crate) fn availability(&self, endpoint: &RouteKey) -> EndpointAvailability<'_> {
        EndpointAvailability {
            available: self.available.get(endpoint),
            responsive: self.responsive.get(endpoint),
        }
    }
}

/// The availability of one endpoint's targets.
#[derive(Clone, Copy)]
pub(crate) struct EndpointAvailability<'a> {
    available: Option<&'a BTreeMap<Target, u32>>,
    responsive: Option<&'a BTreeMap<Target, u32>>,
}

impl EndpointAvailability<'_> {
    /// Returns `true` if no target has an unavailable or silent tunnel.
    pub(crate) const fn is_fully_responsive(self) -> bool {
        self.available.is_none() && self.responsive.is_none()
    }

    /// Returns the number of available tunnels behind `upstream`.
    pub(crate) fn available_tunnels(self, upstream: Upstream) -> u32 {
        let count = self.available.and_then(|targets| targets.get(&upstream.place));
        count.map_or(upstream.weight, |count| upstream.weight.min(*count))
    }

    /// Returns the number of tunnels behind `upstream` that are available and not silent.
    pub(crate) fn responsive_tunnels(self, upstream: Upstream) -> u32 {
        let available = self.available_tunnels(upstream);
        let count = self.responsive.and_then(|targets| targets.get(&upstream.place));
        count.map_or(available, |count| available.min(*count))
    }

    /// Returns `true` if `target` has silent tunnels, and no other available ones.
    pub(crate) fn is_silent(self, target: Target) -> bool {
        self.responsive.and_then(|targets| targets.get(&target)) == Some(&0)
    }

    /// Returns `true` if at least one tunnel behind `target` is available.
    pub(crate) fn is_available(self, target: Target) -> bool {
        self.available_tunnels(Upstream { place: target, weight: 1 }) > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::id::InstanceId;

    #[test]
    fn endpoint_ids_of_any_length_have_their_own_availability() {
        let target = Target::Node(InstanceId(1));
        for length in [1, 123, 124, 125, 128] {
            let [this, other]: [RouteKey; 2] =
                ["a", "b"].map(|last| ("x".repeat(length - 1) + last).parse().unwrap());
            let key = ShortKey::from_route_key(&this);
            let mut routes = Routes::new();
            routes.set_available(&key, target, Some(0));
            assert!(!routes.availability(&this).is_available(target));
            assert!(routes.availability(&other).is_available(target));
            routes.set_available(&key, target, None);
            assert_eq!(routes, Routes::new());
        }
    }
}
