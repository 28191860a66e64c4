//! The routing table. Workers share one immutable snapshot, which the control plane replaces on
//! each change.

use super::availability::Availability;
use super::endpoint::EndpointId;
use super::key::RouteKey;
use super::shortcuts::Shortcuts;
use crate::basics::id::{Boot, ConnId, WorkerId};
use crate::basics::prelude::*;
use crate::basics::seed::fnv1a;
use crate::basics::sorted_map::SortedMap;
use core::ops::Bound;

/// The target of a call: a local tunnel or another node.
#[doc(alias = "Target")]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Place {
    /// A tunnel that is connected to this node.
    Tunnel {
        /// The worker that owns the tunnel's connection.
        worker: WorkerId,
        /// The tunnel's connection.
        conn: ConnId,
    },
    /// Another node that owns a tunnel for the endpoint. Each worker has its own link to that node.
    Node(Boot),
}

impl Place {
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
/// Node health is stored in [`Peers`](super::Peers) instead of here, because it applies to all of a
/// node's endpoints.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Upstream {
    /// The target to which calls are sent.
    pub place: Place,
    /// The number of tunnels behind the target. At least 1.
    pub weight: u32,
}

/// Adds, updates or removes one upstream of an endpoint.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RouteChange {
    /// The endpoint.
    pub key: RouteKey,
    /// The upstream's target.
    pub place: Place,
    /// The upstream's new weight, or `None` to remove the upstream.
    pub weight: Option<u32>,
}

/// An entry of the routing table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Route {
    pub(crate) upstreams: Arc<[Upstream]>,
    /// The encoded key, unless it equals the ID. The released iterators return references to it.
    pub(crate) encoded: Option<EndpointId>,
}

type Shard = SortedMap<RouteKey, Route>;
type Group = Vec<Arc<Shard>>;

/// The fan-out of the routing table: the number of groups, and of shards per group. A change copies
/// only the list of groups, one group's list of shards, and one small shard.
const FAN: usize = 64;

/// The routing table, which maps each endpoint to its upstreams.
///
/// The table is copy-on-write: clones share their data, and a change copies only the parts that
/// it affects.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Routes {
    groups: Vec<Arc<Group>>,
    /// The total number of endpoints in all shards.
    count: usize,
    /// Direct tunnels from agents to this node that calls can use instead of the link to another
    /// node.
    pub(super) shortcuts: Arc<Shortcuts>,
    /// The targets that lead to paused or unhealthy agents.
    pub(super) availability: Availability,
}

impl Routes {
    /// Creates an empty routing table.
    pub fn new() -> Self {
        let group = Arc::new(alloc::vec![Arc::default(); FAN]);
        Self {
            groups: alloc::vec![group; FAN],
            count: 0,
            shortcuts: Arc::default(),
            availability: Availability::default(),
        }
    }

    /// Returns the upstreams of an endpoint.
    pub(crate) fn upstreams(&self, key: &RouteKey) -> &[Upstream] {
        let (group, shard) = shard_of(&key.encode());
        let shard = self.groups.get(group).and_then(|group| group.get(shard));
        let held = shard.expect("group and shard indexes are less than FAN").get(key);
        held.map_or(&[], |route| &route.upstreams)
    }

    /// Iterates over all entries.
    pub(crate) fn entries(&self) -> impl Iterator<Item = (&RouteKey, &Route)> {
        self.shards().flat_map(|shard| shard.iter())
    }

    /// Iterates in order over the entries whose keys sort after `after`.
    pub(crate) fn entries_after<'a>(
        &'a self,
        after: Option<&RouteKey>,
    ) -> impl Iterator<Item = (&'a RouteKey, &'a Route)> + use<'a> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let mut heads = SortedMap::new();
        for shard in self.shards() {
            let mut rest = shard.range::<RouteKey, _>((from, Bound::Unbounded));
            if let Some((key, route)) = rest.next() {
                heads.insert(key, (route, rest));
            }
        }
        core::iter::from_fn(move || {
            let (key, (route, mut rest)) = heads.pop_first()?;
            if let Some((next, other)) = rest.next() {
                heads.insert(next, (other, rest));
            }
            Some((key, route))
        })
    }

    /// Returns the number of endpoints that have an upstream.
    pub fn len(&self) -> usize {
        self.count
    }

    /// Returns `true` if no endpoint has an upstream.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Applies one change to the table.
    pub(crate) fn update(&mut self, &RouteChange { ref key, place, weight }: &RouteChange) {
        let others = self.upstreams(key).iter().copied().filter(|held| held.place != place);
        let upstreams: Arc<[_]> =
            others.chain(weight.map(|weight| Upstream { place, weight })).collect();
        let encoded = key.encode();
        let (group, shard) = shard_of(&encoded);
        let group = self.groups.get_mut(group).map(Arc::make_mut);
        let shard = group.and_then(|group| group.get_mut(shard)).map(Arc::make_mut);
        let shard = shard.expect("group and shard indexes are less than FAN");
        self.count -= shard.len();
        let encoded = (*encoded != key.id).then(|| encoded.into_owned());
        shard.set(key.clone(), (!upstreams.is_empty()).then_some(Route { upstreams, encoded }));
        self.count += shard.len();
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

/// Returns the index of an encoded key's group, and of its shard within that group.
fn shard_of(encoded: &EndpointId) -> (usize, usize) {
    let fan = u64::try_from(FAN).expect("FAN fits in u64");
    let hash = fnv1a(encoded.as_str().as_bytes());
    let below = |number: u64| usize::try_from(number % fan).expect("less than FAN");
    (below(hash / fan), below(hash))
}
