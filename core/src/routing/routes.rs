//! The routing table. Workers share one immutable snapshot, which the control plane replaces on
//! each change.

use super::advertisement::Advertisement;
use super::endpoint::EndpointId;
use super::key::RouteKey;
use super::replicas::ReplicaSet;
use super::shortcuts::Shortcuts;
use crate::basics::id::{ConnId, InstanceId, WorkerId};
use crate::basics::prelude::*;
use crate::basics::seed::fnv1a;
use crate::basics::shared_map::SharedMap;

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

/// The upstreams of one endpoint, and the advertisements of its targets.
#[derive(Clone, Copy, Default)]
pub(crate) struct Route<'a> {
    pub(crate) upstreams: &'a [Upstream],
    /// The advertisements that differ from the default, sorted by target. A target need not be an
    /// upstream: it can also be a shortcut, or be outranked.
    pub(crate) advertisements: &'a [(Target, Advertisement)],
}

impl Route<'_> {
    pub(crate) fn advertisement(self, target: Target) -> Advertisement {
        let index = self.advertisements.binary_search_by_key(&target, |(other, _)| *other);
        let found = index.ok().and_then(|index| self.advertisements.get(index));
        found.map(|(_, advertisement)| *advertisement).unwrap_or_default()
    }

    /// Returns the number of available tunnels behind `upstream`.
    pub(crate) fn available_tunnels(self, upstream: Upstream) -> u32 {
        self.advertisement(upstream.place).available_of(upstream.weight)
    }

    /// Returns `true` if any advertisement [affects the rank](Advertisement::affects_rank).
    pub(crate) fn needs_ranking(self) -> bool {
        self.advertisements.iter().any(|(_, advertisement)| advertisement.affects_rank())
    }
}

/// The data of a [`Route`]. An entry that has only advertisements does not count as an endpoint.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Entry {
    key: RouteKey,
    upstreams: Arc<[Upstream]>,
    advertisements: Arc<[(Target, Advertisement)]>,
}

/// Entries sorted by key. Most shards have so few that a B-tree's only node would be half empty.
type Shard = Vec<Entry>;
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
    /// The replicas of the endpoints with a standby or a sticky agent, by encoded routing key.
    pub(super) replicas: SharedMap<ReplicaSet>,
    /// The number of advertisements that report a silent tunnel.
    silent_count: usize,
    /// The endpoints that have gone offline, according to the history. Only a node without a public
    /// URL needs them.
    pub(crate) offline: SharedMap<()>,
}

impl Routes {
    /// Creates an empty routing table.
    pub fn new() -> Self {
        let group = Arc::new(alloc::vec![Arc::default(); FAN_OUT]);
        Self {
            groups: alloc::vec![group; FAN_OUT],
            endpoint_count: 0,
            shortcuts: Arc::default(),
            replicas: SharedMap::default(),
            silent_count: 0,
            offline: SharedMap::default(),
        }
    }

    /// Returns the upstreams of an endpoint, or an empty slice if the endpoint is not in the table.
    pub fn upstreams(&self, key: &RouteKey) -> &[Upstream] {
        self.route(key).upstreams
    }

    /// Returns the route of an endpoint, which is empty if the endpoint is not in the table.
    pub(crate) fn route(&self, key: &RouteKey) -> Route<'_> {
        let shard = self.shard(key.id.as_str());
        match position(shard, key).ok().and_then(|index| shard.get(index)) {
            Some(Entry { upstreams, advertisements, .. }) => Route { upstreams, advertisements },
            None => Route::default(),
        }
    }

    /// Returns `true` if any endpoint has a silent tunnel on any node.
    pub(crate) const fn has_silent_tunnels(&self) -> bool {
        self.silent_count > 0
    }

    /// Returns whether an endpoint has an upstream for any protocol, or has had one.
    pub(crate) fn is_known(&self, id: &str) -> bool {
        self.offline.get(id).is_some()
            || online_from(self.shard(id), 0).any(|entry| entry.key.id.as_str() == id)
    }

    /// Iterates over all endpoints and their upstreams. The order is deterministic, but not sorted.
    pub fn entries(&self) -> impl Iterator<Item = (&RouteKey, &[Upstream])> {
        let entries = self.shards().flat_map(|shard| online_from(shard, 0));
        entries.map(|entry| (&entry.key, &*entry.upstreams))
    }

    /// Iterates over the endpoint IDs that start with `prefix`, without a scan of the others.
    pub(crate) fn ids_with_prefix<'a>(
        &'a self,
        prefix: &EndpointId,
    ) -> impl Iterator<Item = &'a EndpointId> + use<'a> {
        let firsts = RouteKey::for_all_protocols(prefix);
        self.shards().filter(|shard| !shard.is_empty()).flat_map(move |shard| {
            firsts.clone().into_iter().flat_map(move |first| {
                let start = shard.partition_point(|entry| entry.key < first);
                let keys = online_from(shard, start).map(|entry| &entry.key);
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
        let mut heads = BTreeMap::new();
        for shard in self.shards() {
            let start = shard.partition_point(|entry| Some(&entry.key) <= after);
            let mut rest = online_from(shard, start);
            if let Some(first) = rest.next() {
                heads.insert(&first.key, rest);
            }
        }
        core::iter::from_fn(move || {
            let (key, mut rest) = heads.pop_first()?;
            if let Some(next) = rest.next() {
                heads.insert(&next.key, rest);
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
        self.edit(key, |entry| entry.upstreams = upstreams);
    }

    /// Replaces the advertisement of a target, which is independent of the target's upstream.
    pub(crate) fn set_advertisement(&mut self, key: &RouteKey, target: Target, new: Advertisement) {
        let route = self.route(key);
        let old = route.advertisement(target);
        let mut all = route.advertisements.to_vec();
        all.retain(|(other, _)| *other != target);
        if new != Advertisement::default() {
            all.insert(all.partition_point(|(other, _)| *other < target), (target, new));
        }
        self.silent_count -= usize::from(old.responsive.is_some());
        self.silent_count += usize::from(new.responsive.is_some());
        self.edit(key, |entry| entry.advertisements = all.into());
    }

    /// Changes the entry of `key`, which exists only while it has contents.
    fn edit(&mut self, key: &RouteKey, change: impl FnOnce(&mut Entry)) {
        let (group, shard) = shard_of(key.id.as_str());
        let group = self.groups.get_mut(group).map(Arc::make_mut);
        let shard = group.and_then(|group| group.get_mut(shard)).map(Arc::make_mut);
        let shard = shard.expect("group and shard indexes are less than FAN");
        let mut entry = match position(shard, key) {
            Ok(index) => shard.remove(index),
            Err(_) => Entry {
                key: key.clone(),
                upstreams: Arc::default(),
                advertisements: Arc::default(),
            },
        };
        self.endpoint_count -= usize::from(!entry.upstreams.is_empty());
        change(&mut entry);
        self.endpoint_count += usize::from(!entry.upstreams.is_empty());
        if !entry.upstreams.is_empty() || !entry.advertisements.is_empty() {
            shard.reserve_exact(1);
            shard.insert(shard.partition_point(|other| other.key < *key), entry);
        }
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

fn position(shard: &[Entry], key: &RouteKey) -> Result<usize, usize> {
    shard.binary_search_by(|entry| entry.key.cmp(key))
}

/// Iterates over the entries of a shard that have an upstream, from the index `start`.
fn online_from(shard: &[Entry], start: usize) -> impl Iterator<Item = &Entry> {
    shard.iter().skip(start).filter(|entry| !entry.upstreams.is_empty())
}

/// Returns the index of an endpoint's group, and of its shard within that group.
fn shard_of(id: &str) -> (usize, usize) {
    let fan = u64::try_from(FAN_OUT).expect("FAN fits in u64");
    let hash = fnv1a(id.as_bytes());
    let below = |number: u64| usize::try_from(number % fan).expect("less than FAN");
    (below(hash / fan), below(hash))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advertisement_outlives_its_upstream_without_keeping_the_endpoint_online() {
        let key: RouteKey = "shop".parse().unwrap();
        let [first, second] = [1, 2].map(|node| Target::Node(InstanceId(node)));
        let silent = Advertisement { responsive: Some(0), ..Advertisement::default() };
        let mut routes = Routes::new();
        routes.set_advertisement(&key, second, silent);
        routes.update(&RouteChange::insert(key.clone(), second, 1));
        routes.update(&RouteChange::remove(key.clone(), second));
        assert_eq!(routes.route(&key).advertisement(first), Advertisement::default());
        assert_eq!(routes.route(&key).advertisement(second), silent);
        assert!(routes.has_silent_tunnels() && routes.is_empty() && !routes.is_known("shop"));
        assert_eq!(routes.entries().count() + routes.keys_after(None).count(), 0);
        assert_eq!(routes.ids_with_prefix(&key.id).count(), 0);
        routes.set_advertisement(&key, second, Advertisement::default());
        assert_eq!(routes, Routes::new());
    }
}
