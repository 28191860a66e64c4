//! The node's routing table, and the summaries that are derived from it.

use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::node::model::directory_entry::DirectoryEntry;
use crate::routing::{AgentDistance, RouteKey, Routes, ShortKey, Target, Upstream};

/// The routes, and whether the workers lack any of their changes.
#[derive(Default, Debug)]
pub(super) struct Table {
    routes: Routes,
    has_changes: bool,
}

/// Where the tunnels of one endpoint are at one moment.
#[derive(Debug)]
pub(in crate::node::control_plane) struct TunnelCounts {
    local: u32,
    /// The available tunnels on each other node.
    remote: Vec<(InstanceId, u32)>,
}

impl Table {
    /// Returns the routes for a change that the workers must receive.
    pub(super) const fn edit(&mut self) -> &mut Routes {
        self.has_changes = true;
        &mut self.routes
    }

    /// Records the distance to the agent behind `target`. Returns whether it has changed.
    pub(super) fn set_agent_distance(
        &mut self,
        key: &ShortKey,
        target: Target,
        distance: AgentDistance,
    ) -> bool {
        let has_changed = self.routes.set_agent_distance(key, target, distance);
        self.has_changes |= has_changed;
        has_changed
    }

    /// Returns whether the routes have changed since the previous call.
    pub(super) fn take_changes(&mut self) -> bool {
        core::mem::take(&mut self.has_changes)
    }

    pub(super) const fn routes(&self) -> &Routes {
        &self.routes
    }

    /// Iterates over the upstreams of an endpoint, and then over its shortcuts.
    pub(super) fn targets(&self, endpoint: &RouteKey) -> impl Iterator<Item = Target> {
        let upstreams = self.routes.upstreams(endpoint).iter().map(|upstream| upstream.place);
        let shortcuts = self.routes.substitutes(endpoint).iter().map(|(target, _)| *target);
        upstreams.chain(shortcuts)
    }

    /// Returns this node's directory entries about the state of its tunnels for `endpoint`.
    pub(super) fn tunnel_states(&self, endpoint: &RouteKey) -> [DirectoryEntry; 3] {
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
        [
            DirectoryEntry::Available(key.clone(), (!is_complete).then_some(count)),
            DirectoryEntry::AgentDistance(key.clone(), distance.unwrap_or_default()),
            DirectoryEntry::Responsive(key, has_silent.then_some(responsive)),
        ]
    }
}

impl TunnelCounts {
    pub(in crate::node::control_plane) fn new(routes: &Routes, endpoint: &RouteKey) -> Self {
        let upstreams = routes.upstreams(endpoint);
        let availability = routes.availability(endpoint);
        let remote = upstreams.iter().filter_map(|upstream| match upstream.place {
            Target::Node(node) => Some((node, availability.available_tunnels(*upstream))),
            Target::Tunnel { .. } => None,
        });
        Self { local: count_local(upstreams), remote: remote.collect() }
    }

    /// Returns the number of tunnels on this node.
    pub(in crate::node::control_plane) const fn local(&self) -> u32 {
        self.local
    }

    /// Returns the number of available tunnels on the other `nodes`.
    pub(in crate::node::control_plane) fn available_on(&self, nodes: &BTreeSet<InstanceId>) -> u32 {
        let selected = self.remote.iter().filter(|(node, _)| nodes.contains(node));
        selected.map(|(_, tunnels)| *tunnels).fold(0, u32::saturating_add)
    }
}

/// Returns how many of an endpoint's upstreams are tunnels of this node.
pub(super) fn count_local(upstreams: &[Upstream]) -> u32 {
    let own = upstreams.iter().filter(|upstream| !upstream.place.is_remote()).count();
    u32::try_from(own).unwrap_or(u32::MAX)
}
