//! Blocks the endpoints of a deleted tenant until the other nodes have closed their tunnels.
//!
//! A deletion removes the tenant's rules at once. A node that has not received the deletion yet
//! still serves the tenant's agents, and relies on the entry node to apply those rules.

use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::cluster::management::Registry;
use crate::routing::{RouteKey, Routes, Target};

/// The endpoints whose remote tunnels are about to close.
#[derive(Debug, Default)]
pub(super) struct ClosingEndpoints(BTreeMap<RouteKey, Closing>);

#[derive(Debug)]
struct Closing {
    /// The nodes that have served the endpoint ever since the deletion.
    nodes: Vec<Target>,
    expires: Instant,
}

impl ClosingEndpoints {
    /// Adds the endpoints of the tenants that were deleted between two registries.
    pub(super) fn add(
        &mut self,
        now: Instant,
        routes: &Routes,
        before: &Registry,
        after: &Registry,
    ) {
        let changed = after.tenants.changes_since(&before.tenants).into_iter();
        let deleted: BTreeSet<_> = changed
            .filter(|name| before.tenant(name).is_some() && after.tenant(name).is_none())
            .collect();
        if deleted.is_empty() {
            return;
        }
        for (key, upstreams) in routes.entries() {
            if !deleted.contains(key.id.tenant_name()) {
                continue;
            }
            let targets = upstreams.iter().map(|upstream| upstream.place);
            let nodes: Vec<_> = targets.filter(|target| target.is_remote()).collect();
            if !nodes.is_empty() {
                self.0.insert(key.clone(), Closing { nodes, expires: now + CLOSING_MAX });
            }
        }
    }

    /// Forgets the nodes that have withdrawn their routes.
    pub(super) fn on_routes_changed(&mut self, routes: &Routes) {
        self.0.retain(|key, closing| {
            let upstreams = routes.upstreams(key);
            closing.nodes.retain(|node| upstreams.iter().any(|upstream| upstream.place == *node));
            !closing.nodes.is_empty()
        });
    }

    #[inline]
    pub(super) fn contains(&self, now: Instant, key: &RouteKey) -> bool {
        self.0.get(key).is_some_and(|closing| now < closing.expires)
    }
}

/// The longest time for which an endpoint is blocked. A route can outlast the deletion if another
/// agent may use the name and registers before gossip has withdrawn the route.
const CLOSING_MAX: Duration = Duration::from_secs(10);
