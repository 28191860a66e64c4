//! The order in which flows make room at a limit.
//!
//! A flow is *unanswered* until the service replies, then *answered*, and *assured* once its client
//! has sent a datagram after a reply. It is *idle* once it has been silent for twice as long as it
//! had lasted before, within the bounds below. An assured flow is evicted only if it is idle:
//!
//! 1. First goes an idle unanswered flow of the group with the most unanswered flows.
//! 2. Then goes the longest idle flow of the largest group that has an idle flow.
//!
//! During a flood, flows that are not assured need not be idle. Forged datagrams thus replace each
//! other, and real clients get time for their first round trips.

use crate::basics::prelude::*;
use crate::basics::time::Instant;

/// Tracks the activity of flows, and chooses the flow to evict. Every limit on flows uses this type.
///
/// `K` identifies a flow, and `G` the group that holds it, such as a tenant. The owner decides when
/// a limit is reached.
#[derive(Debug)]
pub(crate) struct EvictionQueue<K, G> {
    flows: BTreeMap<K, Entry<G>>,
    /// The flows of each group. No group is empty.
    groups: BTreeMap<G, Group<K>>,
}

/// The evidence that a client is real, like the states of Linux's connection tracking.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    Unanswered,
    Answered,
    /// The client has sent a datagram after a reply.
    Assured,
}

#[derive(Debug)]
struct Entry<G> {
    group: G,
    stage: Stage,
    opened_at: Instant,
    /// When the flow becomes idle. This time only grows.
    idle_at: Instant,
    /// The value of `idle_at` by which the group has sorted the flow. Sorting is deferred until an
    /// eviction, so that it costs nothing per datagram.
    sorted_by: Instant,
}

#[derive(Debug)]
struct Group<K> {
    unanswered: BTreeSet<Rank<K>>,
    answered: BTreeSet<Rank<K>>,
    assured: BTreeSet<Rank<K>>,
}

/// A flow, after the time at which it becomes idle.
type Rank<K> = (Instant, K);

impl<K, G> Default for EvictionQueue<K, G> {
    fn default() -> Self {
        Self { flows: BTreeMap::new(), groups: BTreeMap::new() }
    }
}

impl<K: Ord + Copy, G: Ord + Clone> EvictionQueue<K, G> {
    /// Adds a flow whose first datagram has just arrived.
    pub(crate) fn insert(&mut self, now: Instant, flow: K, group: G) {
        self.remove(flow);
        let idle_at = now + SILENCE_MIN;
        let members = self.groups.entry(group.clone()).or_insert_with(Group::new);
        members.unanswered.insert((idle_at, flow));
        let entry =
            Entry { group, stage: Stage::Unanswered, opened_at: now, idle_at, sorted_by: idle_at };
        self.flows.insert(flow, entry);
    }

    /// Removes a flow, if it is present.
    pub(crate) fn remove(&mut self, flow: K) {
        let Some(entry) = self.flows.remove(&flow) else { return };
        if let Some(group) = self.groups.get_mut(&entry.group) {
            group.at_stage(entry.stage).remove(&(entry.sorted_by, flow));
            if group.len() == 0 {
                self.groups.remove(&entry.group);
            }
        }
    }

    /// Records a datagram from the client.
    pub(crate) fn record_request(&mut self, now: Instant, flow: K) {
        self.record(now, flow, Stage::Answered, Stage::Assured);
    }

    /// Records a datagram from the service.
    pub(crate) fn record_reply(&mut self, now: Instant, flow: K) {
        self.record(now, flow, Stage::Unanswered, Stage::Answered);
    }

    /// Returns the next flow to evict, or `None` if all flows must stay.
    pub(crate) fn candidate(&mut self, now: Instant) -> Option<K> {
        for group in self.groups.values_mut() {
            group.sort_fronts(&mut self.flows);
        }
        choose(now, &self.groups.values())
    }

    /// Like [`candidate`](Self::candidate), for a limit that applies to one group.
    pub(crate) fn candidate_in(&mut self, now: Instant, group: &G) -> Option<K> {
        let group = self.groups.get_mut(group)?;
        group.sort_fronts(&mut self.flows);
        choose(now, &core::iter::once(&*group))
    }

    pub(crate) fn flows(&self) -> impl Iterator<Item = K> {
        self.flows.keys().copied()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.flows.is_empty()
    }

    /// Returns the number of flows in all groups.
    pub(crate) fn flow_count(&self) -> usize {
        self.flows.len()
    }

    /// Returns the number of flows in a group.
    pub(crate) fn count_in(&self, group: &G) -> usize {
        self.groups.get(group).map_or(0, Group::len)
    }

    /// Returns whether the client of a flow has sent a datagram after a reply.
    pub(crate) fn is_assured(&self, flow: K) -> bool {
        self.flows.get(&flow).is_some_and(|entry| entry.stage == Stage::Assured)
    }

    pub(crate) fn is_idle(&self, now: Instant, flow: K) -> bool {
        self.flows.get(&flow).is_some_and(|entry| entry.idle_at <= now)
    }

    /// Records a datagram, which moves a flow in the stage `from` to the stage `to`.
    fn record(&mut self, now: Instant, flow: K, from: Stage, to: Stage) {
        let Some(entry) = self.flows.get_mut(&flow) else { return };
        let age = now.since(entry.opened_at);
        entry.idle_at = now + age.saturating_mul(2).clamp(SILENCE_MIN, SILENCE_MAX);
        if entry.stage == from
            && let Some(group) = self.groups.get_mut(&entry.group)
        {
            group.at_stage(from).remove(&(entry.sorted_by, flow));
            group.at_stage(to).insert((entry.sorted_by, flow));
            entry.stage = to;
        }
    }
}

/// Chooses among groups whose first flows are sorted.
fn choose<'a, K: Ord + Copy + 'a>(
    now: Instant,
    groups: &(impl Iterator<Item = &'a Group<K>> + Clone),
) -> Option<K> {
    let total: usize = groups.clone().map(Group::len).sum();
    let is_flood = |count: usize| count * FLOOD_SHARE_DIVISOR >= total;
    let is_idle = |(idle_at, _): &&Rank<K>| *idle_at <= now;
    let has_unanswered_flood = is_flood(groups.clone().map(|group| group.unanswered.len()).sum());
    let unanswered = groups.clone().filter_map(|group| {
        let first = group.unanswered.first().filter(|rank| has_unanswered_flood || is_idle(rank));
        Some((group.unanswered.len(), first?))
    });
    let others = groups.clone().filter_map(|group| {
        let flooding = group.answered.first().filter(|_| is_flood(group.answered.len()));
        let fronts = [group.answered.first(), group.assured.first()];
        let longest_idle = fronts.into_iter().flatten().filter(is_idle).min();
        Some((group.len(), flooding.or(longest_idle)?))
    });
    let chosen = unanswered.max_by_key(|(count, _)| *count);
    chosen.or_else(|| others.max_by_key(|(count, _)| *count)).map(|(_, (_, flow))| *flow)
}

impl<K: Ord + Copy> Group<K> {
    const fn new() -> Self {
        Self { unanswered: BTreeSet::new(), answered: BTreeSet::new(), assured: BTreeSet::new() }
    }

    const fn at_stage(&mut self, stage: Stage) -> &mut BTreeSet<Rank<K>> {
        match stage {
            Stage::Unanswered => &mut self.unanswered,
            Stage::Answered => &mut self.answered,
            Stage::Assured => &mut self.assured,
        }
    }

    /// Moves flows back until the first flow of each stage is the first to become idle.
    fn sort_fronts<G>(&mut self, flows: &mut BTreeMap<K, Entry<G>>) {
        for ranks in [&mut self.unanswered, &mut self.answered, &mut self.assured] {
            while let Some(&(sorted_by, flow)) = ranks.first()
                && let Some(entry) = flows.get_mut(&flow)
                && entry.idle_at != sorted_by
            {
                ranks.pop_first();
                ranks.insert((entry.idle_at, flow));
                entry.sorted_by = entry.idle_at;
            }
        }
    }

    fn len(&self) -> usize {
        self.unanswered.len() + self.answered.len() + self.assured.len()
    }
}

/// The silence after which a short visit is idle. It exceeds the round-trip time of nearly all paths.
const SILENCE_MIN: Duration = Duration::from_secs(1);
/// The silence after which a long session is idle. It exceeds the usual keep-alive interval of 25 s.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// New flows replace each other once a quarter of all flows are in one of the first two stages, like
/// the entries in the probationary queue of a 2Q cache. Below that share, they get time for a reply.
const FLOOD_SHARE_DIVISOR: usize = 4;
