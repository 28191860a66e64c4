//! Lists the replicas behind each target, for the endpoints with a standby or a sticky agent
//! (`spec/routing.md#replicas-with-state`).

use super::generated_names::digest;
use super::precedence::Precedence;
use super::table::Table;
use super::{Action, Actions};
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::basics::seed::splitmix64;
use crate::basics::time::Instant;
use crate::node::model::directory_entry::DirectoryEntry;
use crate::protocols::replica::Replica;
use crate::routing::{Condition, ReplicaRoute, ReplicaSet, Route, RouteKey, Target};

/// The replicas that this node and the others list, by the digest of their routing key.
#[derive(Debug)]
pub(super) struct Replicas {
    node: InstanceId,
    local: BTreeMap<u128, (RouteKey, Listing)>,
    remote: BTreeMap<(u128, InstanceId), Listing>,
}

/// One node's replicas of one endpoint, each with the condition of its best tunnel.
type Listing = BTreeMap<Replica, Condition>;

impl Replicas {
    pub(super) const fn new(node: InstanceId) -> Self {
        Self { node, local: BTreeMap::new(), remote: BTreeMap::new() }
    }

    /// Records a change of another node's entry. Returns the endpoint that needs an update.
    pub(super) fn update_peer(
        &mut self,
        node: InstanceId,
        name: u128,
        replica: Replica,
        condition: Option<Condition>,
    ) -> Option<RouteKey> {
        let listing = self.remote.entry((name, node)).or_default();
        listing.insert_or_remove(replica, condition);
        if listing.is_empty() {
            self.remote.remove(&(name, node));
        }
        self.local.get(&name).map(|(key, _)| key.clone())
    }

    /// Updates the routes and this node's directory after a change of an endpoint's upstreams.
    pub(super) fn update(
        &mut self,
        now: Instant,
        key: &RouteKey,
        tunnels: &Precedence,
        table: &mut Table,
        out: &mut Actions,
    ) {
        let route = table.routes().route(key);
        let has_roles = route.advertisements.iter().any(|(target, agents)| {
            agents.roles.is_some() && route.upstreams.iter().any(|one| one.place == *target)
        });
        let previous = table.routes().replicas(key);
        if !has_roles && previous.is_none() {
            return;
        }
        let name = digest(key);
        let all = has_roles.then(|| self.list_routes(name, route, tunnels));
        let mut listing = Listing::new();
        for local in all.iter().flatten().filter(|one| !one.target.is_remote()) {
            let best = listing.entry(local.replica).or_insert(local.condition);
            *best = local.condition.min(*best);
        }
        let before = self.local.remove(&name).map(|(_, listing)| listing).unwrap_or_default();
        for replica in before.keys().chain(listing.keys()) {
            let condition = listing.get(replica).copied();
            if condition != before.get(replica).copied() {
                let entry = DirectoryEntry::Replica(name, *replica, condition);
                out.push_back(Action::Advertise(entry));
            }
        }
        if has_roles {
            self.local.insert(name, (key.clone(), listing));
        }
        let all = all.map(|routes| {
            let departed = previous.map(|previous| departed(now, previous, &routes));
            ReplicaSet { routes, departed: departed.unwrap_or_default() }
        });
        if previous != all.as_ref() {
            table.edit().set_replicas(key, all);
        }
    }

    fn list_routes(&self, name: u128, route: Route<'_>, tunnels: &Precedence) -> Vec<ReplicaRoute> {
        let mut all = Vec::new();
        for target in route.upstreams.iter().map(|upstream| upstream.place) {
            match target {
                Target::Node(node) => {
                    for (&replica, &condition) in
                        self.remote.get(&(name, node)).into_iter().flatten()
                    {
                        all.push(ReplicaRoute { target, replica, condition });
                    }
                }
                Target::Tunnel { worker, conn } => {
                    let state = tunnels.state(target).cloned().unwrap_or_default();
                    // The tunnels of an agent that does not identify itself count as one each.
                    let tunnel = splitmix64(self.node.0 ^ u64::from(worker.0)) ^ conn.number();
                    let unnamed = Replica::unnamed(state.instance.unwrap_or(tunnel));
                    let replica = state.replica.unwrap_or(unnamed);
                    let condition = Condition::of(route.advertisement(target));
                    all.push(ReplicaRoute { target, replica, condition });
                }
            }
        }
        all.sort_unstable();
        all
    }
}

/// Returns the replicas that have recently had a route, and have none among `routes`.
fn departed(
    now: Instant,
    previous: &ReplicaSet,
    routes: &[ReplicaRoute],
) -> Vec<(Replica, Instant)> {
    let routed = previous.routes.iter().map(|route| (route.replica, now + MOVE_WINDOW));
    let recent = previous.departed.iter().copied().filter(|(_, until)| now < *until);
    let mut all: BTreeMap<_, _> = recent.chain(routed).collect();
    for route in routes {
        all.remove(&route.replica);
    }
    all.into_iter().collect()
}

/// How long after the loss of a replica's last route gossip may still report its new tunnel.
const MOVE_WINDOW: Duration = Duration::from_millis(250);
