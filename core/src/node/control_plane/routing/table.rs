//! The node's routing table, and the summaries that are derived from it.

use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::protocols::protection::Protection;
use crate::routing::{Advertisement, RouteKey, Routes, Target, Upstream};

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

    /// Returns what this node advertises about its tunnels for `endpoint`.
    pub(super) fn own_advertisement(
        &self,
        endpoint: &RouteKey,
        protection: Option<Protection>,
    ) -> Advertisement {
        let route = self.routes.route(endpoint);
        let local = route.upstreams.iter().filter(|upstream| !upstream.place.is_remote());
        let tunnels = local.map(|upstream| route.advertisement(upstream.place));
        let mut shortcuts = self.routes.substitutes(endpoint).iter();
        let has_silent_shortcut =
            shortcuts.any(|(target, _)| route.advertisement(*target).is_silent());
        Advertisement::of_node(tunnels, has_silent_shortcut, protection)
    }
}

impl TunnelCounts {
    pub(in crate::node::control_plane) fn new(routes: &Routes, endpoint: &RouteKey) -> Self {
        let route = routes.route(endpoint);
        let remote = route.upstreams.iter().filter_map(|upstream| match upstream.place {
            Target::Node(node) => Some((node, route.available_tunnels(*upstream))),
            Target::Tunnel { .. } => None,
        });
        Self { local: count_local(route.upstreams), remote: remote.collect() }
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
