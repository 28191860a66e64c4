//! The routing table. Workers share one immutable snapshot, which the control plane replaces on
//! each change.

use super::endpoint::EndpointId;
use super::key::RouteKey;
use super::shortcuts::Shortcuts;
use super::target_table::TargetTable;
use crate::basics::id::{ConnId, InstanceId, WorkerId};
use crate::basics::prelude::*;
use crate::basics::seed::fnv1a;
use crate::basics::shared_map::SharedMap;
use core::ops::Bound;

/// The target of a call: a local tunnel or another node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Target {
    /// A tunnel that is connected to this node.
    Tunnel {
        /// The worker that owns the tunnel's connection.
        worker: WorkerId,
        /// The tunnel's connection.
        conn: ConnId,
    },
    /// Another node that owns a tunnel for the endpoint. Each worker has its own link to that node.
    Node(InstanceId),
}

impl Target {
    /// Returns `true` if the target is another node.
    pub const fn is_remote(self) -> bool {
        match self {
            Self::Tunnel { .. } => false,
            Self::Node(_) => true,
        }
    }
}

/// One route to an endpoint: a target and its load-balancing weight.
///
/// The health of a node applies to all of its endpoints, so it is a separate argument of
/// [`choose`](super::choose()).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Upstream {
    /// The target to which calls are sent.
    pub place: Target,
    /// The number of tunnels behind the target. At least 1.
    pub weight: u32,
}

/// A change to one upstream of an endpoint, for [`Routes::update`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RouteChange {
    /// The endpoint.
    pub(crate) key: RouteKey,
    /// The upstream's target.
    pub(crate) target: Target,
    /// The upstream's new weight, or `None` to remove the upstream.
    pub(crate) weight: Option<u32>,
}

impl RouteChange {
    /// Creates a change that adds `target` to the upstreams of `key`, or replaces its weight.
    ///
    /// `weight` is the number of tunnels behind the target. A weight of 0 does not remove the
    /// upstream: load balancing treats it as 1.
    pub fn insert(key: RouteKey, target: Target, weight: u32) -> Self {
        Self { key, target, weight: Some(weight) }
    }

    /// Creates a change that removes `target` from the upstreams of `key`, if it is among them.
    pub fn remove(key: RouteKey, target: Target) -> Self {
        Self { key, target, weight: None }
    }

    /// Returns the endpoint whose upstream changes.
    pub fn key(&self) -> &RouteKey {
        &self.key
    }

    /// Returns the upstream's target.
    pub fn target(&self) -> Target {
        self.target
    }

    /// Returns the upstream's new weight, or `None` if the change removes the upstream.
    pub fn weight(&self) -> Option<u32> {
        self.weight
    }
}

type Shard = BTreeMap<RouteKey, Arc<[Upstream]>>;
type Group = Vec<Arc<Shard>>;

/// The fan-out of the routing table: the number of groups, and of shards per group. A change copies
/// only the list of groups, one group's list of shards, and one small shard.
const FAN_OUT: usize = 64;

/// The routing table, which maps each endpoint to its upstreams.
///
/// The table is copy-on-write: clones share their data, and a change copies only the parts that
/// it affects.
///
/// # Examples
///
/// ```
/// use pico_core::id::InstanceId;
/// use pico_core::routing::{Target, RouteChange, RouteKey, Routes};
///
/// let shop: RouteKey = "shop".parse()?;
/// let target = Target::Node(InstanceId(1));
/// let mut routes = Routes::new();
/// routes.update(&RouteChange::insert(shop.clone(), target, 2));
///
/// // Later changes do not affect a clone.
/// let snapshot = routes.clone();
/// routes.update(&RouteChange::remove(shop.clone(), target));
/// assert!(routes.is_empty());
/// assert_eq!(snapshot.upstreams(&shop)[0].weight, 2);
/// # Ok::<(), pico_core::Reason>(())
/// ```
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Routes {
    groups: Vec<Arc<Group>>,
    /// The total number of endpoints in all shards.
    endpoint_count: usize,
    /// Direct tunnels from agents to this node that calls can use instead of the link to another
    /// node.
    pub(super) shortcuts: Arc<Shortcuts>,
    /// The number of available tunnels behind each target that leads to paused or unhealthy agents.
    pub(super) available: TargetTable,
    /// The number of available and responsive tunnels behind each target that has silent ones.
    pub(super) responsive: TargetTable,
    /// The distance of the nearest agent behind each target, unless that agent is near its node.
    pub(super) agent_distances: TargetTable,
    /// The endpoints that have had a tunnel, according to the history. Only a node without a public
    /// URL needs them.
    pub(crate) served: SharedMap<()>,
}

impl Routes {
    /// Creates an empty routing table.
    pub fn new() -> Self {
        let group = Arc::new(alloc::vec![Arc::default(); FAN_OUT]);
        Self {
            groups: alloc::vec![group; FAN_OUT],
            endpoint_count: 0,
            shortcuts: Arc::default(),
            available: TargetTable::default(),
            responsive: TargetTable::default(),
            agent_distances: TargetTable::default(),
            served: SharedMap::default(),
        }
    }

    /// Returns the upstreams of an endpoint, or an empty slice if the endpoint is not in the table.
    pub fn upstreams(&self, key: &RouteKey) -> &[Upstream] {
        self.shard(key.id.as_str()).get(key).map_or(&[], |upstreams| upstreams)
    }

    /// Returns whether an endpoint has an upstream for any protocol, or has had one.
    pub(crate) fn is_known(&self, id: &str) -> bool {
        self.served.get(id).is_some() || self.shard(id).keys().any(|key| key.id.as_str() == id)
    }

    /// Iterates over all endpoints and their upstreams. The order is deterministic, but not sorted.
    pub fn entries(&self) -> impl Iterator<Item = (&RouteKey, &[Upstream])> {
        self.shards().flat_map(|shard| shard.iter()).map(|(key, upstreams)| (key, &**upstreams))
    }

    /// Iterates over the endpoint IDs that start with `prefix`, without a scan of the others.
    pub(crate) fn ids_with_prefix<'a>(
        &'a self,
        prefix: &EndpointId,
    ) -> impl Iterator<Item = &'a EndpointId> + use<'a> {
        let firsts = RouteKey::for_all_protocols(prefix);
        self.shards().filter(|shard| !shard.is_empty()).flat_map(move |shard| {
            firsts.clone().into_iter().flat_map(move |first| {
                let keys = shard.range(first.clone()..).map(|(key, _)| key);
                keys.take_while(move |key| {
                    key.protocol == first.protocol && key.id.as_str().starts_with(first.id.as_str())
                })
                .map(|key| &key.id)
            })
        })
    }

    /// Iterates in order over the keys that sort after `after`.
    pub fn keys_after<'a>(
        &'a self,
        after: Option<&RouteKey>,
    ) -> impl Iterator<Item = &'a RouteKey> + use<'a> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let mut heads = BTreeMap::new();
        for shard in self.shards() {
            let mut rest = shard.range::<RouteKey, _>((from, Bound::Unbounded));
            if let Some((key, _)) = rest.next() {
                heads.insert(key, rest);
            }
        }
        core::iter::from_fn(move || {
            let (key, mut rest) = heads.pop_first()?;
            if let Some((next, _)) = rest.next() {
                heads.insert(next, rest);
            }
            Some(key)
        })
    }

    /// Returns the number of endpoints that have an upstream.
    pub fn len(&self) -> usize {
        self.endpoint_count
    }

    /// Returns `true` if no endpoint has an upstream.
    pub fn is_empty(&self) -> bool {
        self.endpoint_count == 0
    }

    /// Applies one change to the table. Removing an endpoint's last upstream removes the endpoint.
    pub fn update(&mut self, change: &RouteChange) {
        let RouteChange { ref key, target, weight } = *change;
        let others = self.upstreams(key).iter().copied().filter(|held| held.place != target);
        let upstreams: Arc<[_]> =
            others.chain(weight.map(|weight| Upstream { place: target, weight })).collect();
        let (group, shard) = shard_of(key.id.as_str());
        let group = self.groups.get_mut(group).map(Arc::make_mut);
        let shard = group.and_then(|group| group.get_mut(shard)).map(Arc::make_mut);
        let shard = shard.expect("group and shard indexes are less than FAN");
        self.endpoint_count -= shard.len();
        if upstreams.is_empty() {
            shard.remove(key);
        } else {
            shard.insert(key.clone(), upstreams);
        }
        self.endpoint_count += shard.len();
    }

    fn shard(&self, id: &str) -> &Shard {
        let (group, shard) = shard_of(id);
        let shard = self.groups.get(group).and_then(|group| group.get(shard));
        shard.expect("group and shard indexes are less than FAN")
    }

    fn shards(&self) -> impl Iterator<Item = &Arc<Shard>> {
        self.groups.iter().flat_map(|group| group.iter())
    }
}

impl Default for Routes {
    fn default() -> Self {
        Self::new()
    }
}

/// Returns the index of an endpoint's group, and of its shard within that group.
fn shard_of(id: &str) -> (usize, usize) {
    let fan = u64::try_from(FAN_OUT).expect("FAN fits in u64");
    let hash = fnv1a(id.as_bytes());
    let below = |number: u64| usize::try_from(number % fan).expect("less than FAN");
    (below(hash / fan), below(hash))
}
