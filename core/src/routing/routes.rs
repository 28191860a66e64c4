//! The routing table. Workers share one immutable snapshot, which the control plane replaces on
//! each change.

use super::availability::Availability;
use super::endpoint::EndpointId;
use super::shortcuts::Shortcuts;
use crate::basics::id::{Boot, ConnId, WorkerId};
use crate::basics::seed::fnv1a;
use crate::basics::sorted_map::SortedMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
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

/// A change to the routing table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    /// Adds an upstream to an endpoint, or updates the upstream with the same target.
    Put(EndpointId, Upstream),
    /// Removes the upstream with this target from an endpoint.
    Remove(EndpointId, Place),
}

type Shard = SortedMap<EndpointId, Arc<[Upstream]>>;
type Group = Vec<Arc<Shard>>;

/// The fan-out of the routing table: the number of groups, and of shards per group. A change copies
/// only the list of groups, one group's list of shards, and one small shard.
const FAN: usize = 64;

/// The routing table, which maps each endpoint to its upstreams.
///
/// The table is copy-on-write: clones share their data, and [`apply`](Self::apply) copies only the
/// parts that change.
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
            availability: Availability::new(),
        }
    }

    /// Returns the upstreams that serve `endpoint`.
    pub fn get(&self, endpoint: &EndpointId) -> &[Upstream] {
        let (group, shard) = shard_of(endpoint);
        let shard = self.groups.get(group).and_then(|group| group.get(shard));
        let held = shard.expect("group and shard indexes are less than FAN").get(endpoint);
        held.map_or(&[], |upstreams| upstreams)
    }

    /// Iterates over all endpoints and their upstreams.
    pub fn iter(&self) -> impl Iterator<Item = (&EndpointId, &[Upstream])> {
        self.shards().flat_map(|shard| shard.iter()).map(|(id, ups)| (id, &ups[..]))
    }

    /// Iterates over the endpoints that sort after `after` and their upstreams, ordered by endpoint
    /// ID.
    pub fn after<'a>(
        &'a self,
        after: Option<&EndpointId>,
    ) -> impl Iterator<Item = (&'a EndpointId, &'a [Upstream])> + use<'a> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let mut heads = SortedMap::new();
        for shard in self.shards() {
            let mut rest = shard.range::<EndpointId, _>((from, Bound::Unbounded));
            if let Some((endpoint, upstreams)) = rest.next() {
                heads.insert(endpoint, (upstreams, rest));
            }
        }
        core::iter::from_fn(move || {
            let (endpoint, (upstreams, mut rest)) = heads.pop_first()?;
            if let Some((next, others)) = rest.next() {
                heads.insert(next, (others, rest));
            }
            Some((endpoint, &upstreams[..]))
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
    pub fn apply(&mut self, change: &Change) {
        let (endpoint, place) = match change {
            Change::Put(endpoint, upstream) => (endpoint, upstream.place),
            Change::Remove(endpoint, place) => (endpoint, *place),
        };
        let held = self.get(endpoint);
        let others = held.iter().copied().filter(|held| held.place != place);
        let upstreams: Arc<[Upstream]> = match change {
            Change::Put(_, upstream) => others.chain([*upstream]).collect(),
            Change::Remove(..) => others.collect(),
        };
        let (group, shard) = shard_of(endpoint);
        let group = self.groups.get_mut(group).map(Arc::make_mut);
        let shard = group.and_then(|group| group.get_mut(shard)).map(Arc::make_mut);
        let shard = shard.expect("group and shard indexes are less than FAN");
        self.count -= shard.len();
        if upstreams.is_empty() {
            shard.remove(endpoint);
        } else {
            shard.insert(endpoint.clone(), upstreams);
        }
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

/// Returns the index of an endpoint's group, and of its shard within that group.
pub(super) fn shard_of(endpoint: &EndpointId) -> (usize, usize) {
    let fan = u64::try_from(FAN).expect("FAN fits in u64");
    let hash = fnv1a(endpoint.as_str().as_bytes());
    let below = |number: u64| usize::try_from(number % fan).expect("less than FAN");
    (below(hash / fan), below(hash))
}
