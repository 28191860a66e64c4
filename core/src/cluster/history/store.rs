//! The histories of all endpoints, and the pacing and size limits of their records.

use super::budget::{CAPACITY_MAX, EvictionPlan, Usage};
use super::deletions::Deletions;
use super::log::{Log, MissingChanges};
use super::machine::Action;
use super::nodes::Nodes;
use super::schedule::Schedule;
use super::summary::{AgentPool, Summary};
use super::{Millis, millis};
use crate::basics::prelude::*;
use crate::basics::seed::{Rng, fnv1a, splitmix64};
use crate::basics::shared_map::SharedMap;
use crate::basics::time::Instant;
use crate::basics::unix_time::UnixTime;
use crate::cluster::records::Kind;
use crate::routing::{EndpointId, TenantFilter};

/// The current time on both clocks.
#[derive(Clone, Copy, Debug)]
pub(super) struct Now {
    pub(super) instant: Instant,
    pub(super) unix: Millis,
}

/// The encoded history of each endpoint, including the changes that are not written yet.
#[derive(Debug)]
pub(super) struct Store {
    /// The slots are boxed because about half of a B-tree's space is unused.
    slots: BTreeMap<EndpointId, Box<Slot>>,
    /// The endpoints for which any node has a tunnel.
    online: BTreeSet<EndpointId>,
    /// The endpoints among `slots` that have had a tunnel and are not online, in a form that workers
    /// can share.
    offline: SharedMap<()>,
    agents: AgentPool,
    pub(super) deletions: Deletions,
    /// The endpoints whose record must be written or shortened. Those without a slot were evicted.
    dirty: Schedule,
    next_batch: Instant,
    /// The total cost of the slots as records.
    cost: usize,
    /// The total cost after the latest sweep.
    cost_after_sweep: usize,
    /// The total cost above which histories are shortened or evicted.
    budget: usize,
    /// The space for the closed entries of one endpoint, for the owners that get less than usual.
    reduced_capacities: BTreeMap<u64, usize>,
    retention: Millis,
    rng: Rng,
}

#[derive(Default, Debug)]
struct Slot {
    /// The encoded log. Unless the slot is dirty, it shares its memory with the record.
    value: Arc<[u8]>,
    summary: Summary,
    expires: Millis,
    /// When the latest version that this node has received or written expires.
    record_expires: Millis,
    /// How far the value exceeded its capacity after it was trimmed, in bytes.
    excess_bytes: usize,
    /// Whether the record must be written even if trimming removes nothing.
    is_changed: bool,
    /// The earliest time at which this node writes the record again.
    next_write: Instant,
}

// Every endpoint has one on every node. The limit is a size class of the allocator.
const _: () = assert!(size_of::<Slot>() <= 128);

/// How soon a change must reach the other nodes.
#[derive(Clone, Copy, Debug)]
pub(super) enum Urgency {
    High,
    /// The change only repeats an earlier event.
    Low,
}

impl Store {
    pub(super) fn new(retention: Duration, budget: usize, rng: Rng) -> Self {
        Self {
            slots: BTreeMap::new(),
            online: BTreeSet::new(),
            offline: SharedMap::default(),
            agents: AgentPool::default(),
            deletions: Deletions::default(),
            dirty: Schedule::default(),
            next_batch: Instant::ZERO,
            cost: 0,
            cost_after_sweep: 0,
            budget,
            reduced_capacities: BTreeMap::new(),
            retention: millis(retention),
            rng,
        }
    }

    /// Records whether any node has a tunnel for an endpoint. Returns whether that has changed.
    pub(super) fn set_online(&mut self, endpoint: &EndpointId, is_online: bool) -> bool {
        let is_offline = !is_online && self.has_served(endpoint);
        self.offline.set(endpoint.as_str(), is_offline.then_some(()));
        if is_online { self.online.insert(endpoint.clone()) } else { self.online.remove(endpoint) }
    }

    /// Stores a changed log.
    pub(super) fn put(
        &mut self,
        now: Now,
        nodes: &Nodes,
        endpoint: &EndpointId,
        mut log: Log,
        urgency: Urgency,
    ) {
        log.epoch = log.epoch.max(self.deletions.min_valid_epoch(endpoint));
        log.trim(nodes, self.retention_cutoff(now), self.capacity(endpoint));
        self.set(endpoint, log.encode().into(), &log, now.unix + self.retention);
        let delay = match urgency {
            Urgency::High => Duration::ZERO,
            Urgency::Low => LOW_URGENCY_WRITE_DELAY,
        };
        self.schedule_write(endpoint, now.instant + delay);
    }

    /// Merges a new version of an endpoint's record, and schedules a write if the version lacks
    /// something that this node knows.
    pub(super) fn receive(
        &mut self,
        now: Now,
        nodes: &Nodes,
        endpoint: &EndpointId,
        value: Arc<[u8]>,
        expires: Millis,
    ) {
        let known = self.slots.get(endpoint).filter(|slot| slot.value != value);
        let theirs = Log::decode(&value);
        let epoch = known.map_or_else(
            || self.deletions.min_valid_epoch(endpoint),
            |stored| stored.summary.epoch,
        );
        if theirs.as_ref().is_some_and(|log| log.epoch < epoch) {
            // Replace the history of a deleted tenant with the current one, or with an eviction.
            let at = now.instant + REPAIR_DELAY + self.jitter(REPAIR_DELAY);
            self.dirty.add(endpoint, at);
            return self.schedule_write(endpoint, at);
        }
        let known = known.filter(|_| theirs.as_ref().is_none_or(|log| log.epoch == epoch));
        if let Some(mut log) = known.and_then(|slot| Log::decode(&slot.value)) {
            // Do not answer a value in an unknown format, or two nodes could overwrite each other
            // forever.
            let Some(theirs) = &theirs else { return };
            log.merge(theirs, nodes);
            log.trim(nodes, self.retention_cutoff(now), self.capacity(endpoint));
            let delay = match log.missing_from(theirs, nodes.local_id()) {
                MissingChanges::Nothing => None,
                MissingChanges::Own => Some(Duration::ZERO),
                // The node whose entries are missing normally writes first.
                MissingChanges::Others => Some(REPAIR_DELAY + self.jitter(REPAIR_DELAY)),
            };
            if let Some(delay) = delay {
                let slot = self.set(endpoint, log.encode().into(), &log, now.unix + self.retention);
                slot.record_expires = slot.record_expires.max(expires);
                let at = now.instant + delay + self.jitter(BATCH_INTERVAL);
                return self.schedule_write(endpoint, at);
            }
        }
        self.dirty.remove(endpoint);
        let slot = self.set(endpoint, value, &theirs.unwrap_or_default(), expires);
        slot.record_expires = expires;
        slot.is_changed = false;
    }

    /// Handles the eviction of an endpoint by any node. A history that is in use is written again.
    pub(super) fn receive_eviction(&mut self, now: Now, nodes: &Nodes, endpoint: &EndpointId) {
        if let Some(slot) = self.slots.get(endpoint)
            && (slot.is_changed || slot.summary.live_entries(nodes).next().is_some())
        {
            let at = now.instant + self.jitter(REPAIR_DELAY);
            self.schedule_write(endpoint, at);
        } else {
            self.remove(endpoint);
            self.dirty.remove(endpoint);
        }
    }

    /// Evicts the histories that began before the latest deletion of the tenant `name`.
    pub(super) fn erase_tenant(&mut self, now: Instant, name: &str) {
        let owned = self.iter(TenantFilter::for_tenant(name));
        let void = owned.filter(|(id, summary)| summary.epoch < self.deletions.min_valid_epoch(id));
        for endpoint in void.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.remove(&endpoint);
            self.dirty.add(&endpoint, now);
        }
    }

    /// Writes the next batch of the records that are due, or all dirty records if `is_final`.
    pub(super) fn flush(
        &mut self,
        now: Now,
        nodes: &Nodes,
        is_final: bool,
        actions: &mut VecDeque<Action>,
    ) {
        if !is_final && self.deadline().is_none_or(|due| due > now.instant) {
            return;
        }
        self.next_batch = now.instant + BATCH_INTERVAL;
        let until = if is_final { Instant::from_nanos(u64::MAX) } else { now.instant };
        let mut written = 0;
        while (is_final || written < BATCH_COST_MAX)
            && let Some(endpoint) = self.dirty.pop(until)
        {
            let (value, expires, is_changed) = self.prepare_write(now, nodes, &endpoint);
            written += cost(&endpoint, value.len());
            if is_changed {
                actions.push_back(Action::Write {
                    kind: record_kind(&endpoint),
                    key: endpoint.as_str().into(),
                    value,
                    expires: UnixTime::from_unix(expires.div_ceil(1_000)),
                });
            }
        }
    }

    /// Trims a history. Returns its record's value and expiry, and whether they must be written.
    fn prepare_write(
        &mut self,
        now: Now,
        nodes: &Nodes,
        endpoint: &EndpointId,
    ) -> (Arc<[u8]>, Millis, bool) {
        // The record of an evicted endpoint is empty and has expired, which frees its space.
        let Some(slot) = self.slots.get(endpoint) else { return (Arc::default(), now.unix, true) };
        let mut log = Log::decode(&slot.value).unwrap_or_default();
        let capacity = self.capacity(endpoint);
        let count = log.entries.len();
        log.trim(nodes, self.retention_cutoff(now), capacity);
        let is_changed = slot.is_changed || log.entries.len() < count;
        let ends =
            log.entries.iter().map(|entry| nodes.end_of(entry).map_or(now.unix, |end| end.0));
        let (value, expires): (Arc<[u8]>, _) = if is_changed {
            let expires = ends.max().unwrap_or(now.unix) + self.retention;
            // A clock that is behind must not replace the record with an expired one.
            (log.encode().into(), expires.max(slot.record_expires))
        } else {
            (Arc::clone(&slot.value), slot.expires)
        };
        let slot = self.set(endpoint, Arc::clone(&value), &log, expires);
        slot.record_expires = expires;
        slot.excess_bytes = value.len().saturating_sub(capacity);
        slot.is_changed = false;
        slot.next_write = now.instant + WRITE_INTERVAL;
        (value, expires, is_changed)
    }

    /// Keeps the record of an endpoint from expiring while the endpoint has a tunnel.
    pub(super) fn extend_expiry(&mut self, now: Now, endpoint: &EndpointId) {
        if let Some(slot) = self.slots.get_mut(endpoint)
            && slot.expires < now.unix + self.retention / 2
        {
            slot.expires = now.unix + self.retention;
            self.schedule_write(endpoint, now.instant);
        }
    }

    /// Forgets expired histories, and enforces the budget. Returns the evicted endpoints, none of
    /// which is online.
    pub(super) fn sweep(
        &mut self,
        now: Now,
        is_evictable: impl Fn(&EndpointId) -> bool,
    ) -> Vec<EndpointId> {
        self.slots.retain(|endpoint, slot| {
            let is_kept = slot.expires > now.unix || self.dirty.contains(endpoint);
            if !is_kept {
                self.offline.set(endpoint.as_str(), None);
            }
            is_kept
        });
        self.cost = self.slots.iter().map(|(id, slot)| cost(id, slot.value.len())).sum();
        let mut plan = EvictionPlan::default();
        if self.is_over_budget() {
            let usages = self.slots.iter().map(|(endpoint, slot)| Usage {
                endpoint,
                owner: slot.summary.owner,
                expires: slot.expires,
                cost: cost(endpoint, slot.value.len()),
                fixed_cost: cost(endpoint, slot.excess_bytes.max(TYPICAL_OPEN_ENTRIES_BYTES)),
                is_evictable: !self.online.contains(endpoint) && is_evictable(endpoint),
            });
            plan = EvictionPlan::new(usages.collect(), self.budget);
        }
        for endpoint in &plan.to_evict {
            self.remove(endpoint);
        }
        for endpoint in plan.to_evict.iter().chain(&plan.to_shorten) {
            self.dirty.add(endpoint, now.instant);
        }
        self.agents.prune();
        self.reduced_capacities = plan.capacities;
        self.cost_after_sweep = self.cost;
        plan.to_evict
    }

    /// Returns whether the history grows so fast that the budget must be enforced without delay.
    pub(super) fn needs_urgent_sweep(&self) -> bool {
        self.cost > self.cost_after_sweep.max(self.budget) + self.budget / 8
    }

    pub(super) const fn is_over_budget(&self) -> bool {
        self.cost > self.budget
    }

    pub(super) const fn online(&self) -> &BTreeSet<EndpointId> {
        &self.online
    }

    pub(super) const fn offline(&self) -> &SharedMap<()> {
        &self.offline
    }

    /// Returns whether an endpoint has had a tunnel.
    pub(super) fn has_served(&self, endpoint: &EndpointId) -> bool {
        self.slots.get(endpoint).is_some_and(|slot| slot.summary.has_served())
    }

    pub(super) fn get(&self, endpoint: &EndpointId) -> Option<Log> {
        Log::decode(&self.slots.get(endpoint)?.value)
    }

    pub(super) fn summary(&self, endpoint: &EndpointId) -> Option<(&EndpointId, &Summary)> {
        self.slots.get_key_value(endpoint).map(|(endpoint, slot)| (endpoint, &slot.summary))
    }

    /// Iterates over the selected endpoints in order.
    pub(super) fn iter(
        &self,
        tenant: TenantFilter<'_>,
    ) -> impl Iterator<Item = (&EndpointId, &Summary)> {
        tenant
            .entries(&self.slots, |id| [id.clone()], |id| id)
            .map(|(endpoint, slot)| (endpoint, &slot.summary))
    }

    /// Returns whether the changes that were made to an endpoint up to `time` have been written.
    pub(super) fn is_written(&self, endpoint: &EndpointId, time: Instant) -> bool {
        !self.dirty.contains(endpoint)
            || self.slots.get(endpoint).is_some_and(|slot| slot.next_write >= time + WRITE_INTERVAL)
    }

    /// Returns the time before which entries have expired.
    pub(super) const fn retention_cutoff(&self, now: Now) -> Millis {
        now.unix.saturating_sub(self.retention)
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.dirty.deadline().map(|due| due.max(self.next_batch))
    }

    fn capacity(&self, endpoint: &EndpointId) -> usize {
        let owner = self.slots.get(endpoint).map(|slot| slot.summary.owner);
        owner.and_then(|owner| self.reduced_capacities.get(&owner)).copied().unwrap_or(CAPACITY_MAX)
    }

    /// Stores `value`, which is the encoding of `log`.
    fn set(
        &mut self,
        endpoint: &EndpointId,
        value: Arc<[u8]>,
        log: &Log,
        expires: Millis,
    ) -> &mut Slot {
        self.cost += cost(endpoint, value.len());
        self.cost -= self.slots.get(endpoint).map_or(0, |slot| cost(endpoint, slot.value.len()));
        // Share the name's allocation with the routes, from which the online endpoints come.
        let online = self.online.get(endpoint);
        let slot = self.slots.entry(online.unwrap_or(endpoint).clone()).or_default();
        if slot.value != value {
            slot.summary = Summary::from_log(log, &mut self.agents);
            let is_offline = online.is_none() && slot.summary.has_served();
            self.offline.set(endpoint.as_str(), is_offline.then_some(()));
            slot.excess_bytes = 0;
        }
        slot.value = value;
        slot.expires = expires;
        slot
    }

    fn remove(&mut self, endpoint: &EndpointId) {
        self.offline.set(endpoint.as_str(), None);
        self.cost -= self.slots.remove(endpoint).map_or(0, |slot| cost(endpoint, slot.value.len()));
    }

    fn schedule_write(&mut self, endpoint: &EndpointId, at: Instant) {
        if let Some(slot) = self.slots.get_mut(endpoint) {
            slot.is_changed = true;
            self.dirty.add(endpoint, at.max(slot.next_write));
        }
    }

    fn jitter(&mut self, most: Duration) -> Duration {
        Duration::from_millis(self.rng.below(millis(most)))
    }
}

/// Returns the kind of an endpoint's record. One kind's size limit is too low for large clusters.
pub(super) fn record_kind(endpoint: &EndpointId) -> Kind {
    let [even, odd] = Kind::ENDPOINT_HISTORY;
    if splitmix64(fnv1a(endpoint.as_str().as_bytes())) & 1 == 0 { even } else { odd }
}

/// Returns the [cost](crate::cluster::records::Record::cost) of a record whose value has `length` bytes.
fn cost(endpoint: &EndpointId, length: usize) -> usize {
    256 + endpoint.as_str().len() + length
}

/// The typical size of an endpoint's open entries, in bytes.
const TYPICAL_OPEN_ENTRIES_BYTES: usize = 256;
/// The minimum time between two batches, each of which causes a disk sync on all nodes.
const BATCH_INTERVAL: Duration = Duration::from_millis(250);
/// The total cost at which a batch ends: about 1,000 typical records.
const BATCH_COST_MAX: usize = 512 << 10;
/// The minimum time between two writes of one record by this node.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);
/// The delay before a change of low urgency is written.
pub(super) const LOW_URGENCY_WRITE_DELAY: Duration = Duration::from_secs(30);
/// The minimum delay before this node restores the entries of another node.
const REPAIR_DELAY: Duration = Duration::from_secs(10);
