//! The histories of all endpoints, and the pacing and size limits of their records.

use super::log::{Log, Missing};
use super::machine::Action;
use super::nodes::Nodes;
use super::schedule::Schedule;
use super::{Millis, millis};
use crate::records::Kind;
use crate::routing::EndpointId;
use crate::seed::{Dice, fnv1a, splitmix64};
use crate::time::Instant;
use crate::wall::Wall;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Arc;
use core::time::Duration;

/// The current time on both clocks.
#[derive(Clone, Copy, Debug)]
pub(super) struct Now {
    pub(super) instant: Instant,
    pub(super) unix: Millis,
}

/// The encoded history of each endpoint, including the changes that are not written yet.
#[derive(Debug)]
pub(super) struct Store {
    slots: BTreeMap<EndpointId, Slot>,
    /// The endpoints whose record must be written.
    dirty: Schedule,
    next_batch: Instant,
    /// The total cost of the slots as records.
    cost: usize,
    /// The total cost above which histories are shortened.
    budget: usize,
    /// The space for the closed entries of one endpoint, in bytes.
    capacity: usize,
    retention: Millis,
    dice: Dice,
}

#[derive(Debug)]
struct Slot {
    /// The encoded log. Unless the slot is dirty, it shares its memory with the record.
    value: Arc<[u8]>,
    expires: Millis,
    /// The earliest time at which this node writes the record again.
    next_write: Instant,
}

/// How soon a change must reach the other nodes.
#[derive(Clone, Copy, Debug)]
pub(super) enum Urgency {
    High,
    /// The change only repeats an earlier event.
    Low,
}

impl Store {
    pub(super) fn new(retention: Duration, budget: usize, dice: Dice) -> Self {
        Self {
            slots: BTreeMap::new(),
            dirty: Schedule::default(),
            next_batch: Instant::ZERO,
            cost: 0,
            budget,
            capacity: CAPACITY_MAX,
            retention: millis(retention),
            dice,
        }
    }

    /// Stores a changed log. Returns `false` if the endpoint is new and there is no room for it.
    pub(super) fn put(
        &mut self,
        now: Now,
        nodes: &Nodes,
        endpoint: &EndpointId,
        mut log: Log,
        urgency: Urgency,
    ) -> bool {
        if self.cost > self.budget + self.budget / 4 && !self.slots.contains_key(endpoint) {
            return false;
        }
        log.trim(nodes, self.oldest(now), self.capacity);
        self.set(endpoint, log.encode().into(), now.unix + self.retention);
        let delay = match urgency {
            Urgency::High => Duration::ZERO,
            Urgency::Low => REPEAT_DELAY,
        };
        self.schedule(endpoint, now.instant + delay);
        true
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
        if let Some(mut log) = known.and_then(|slot| Log::decode(&slot.value)) {
            // Do not answer a value in an unknown format, or two nodes could overwrite each other
            // forever.
            let Some(theirs) = Log::decode(&value) else { return };
            log.merge(&theirs, nodes);
            log.trim(nodes, self.oldest(now), self.capacity);
            let delay = match log.missing_from(&theirs, nodes.me()) {
                Missing::Nothing => None,
                Missing::Own => Some(Duration::ZERO),
                // The node whose entries are missing normally writes first.
                Missing::Others => Some(REPAIR_DELAY + self.jitter(REPAIR_DELAY)),
            };
            if let Some(delay) = delay {
                self.set(endpoint, log.encode().into(), now.unix + self.retention);
                let at = now.instant + delay + self.jitter(BATCH_INTERVAL);
                return self.schedule(endpoint, at);
            }
        }
        self.dirty.remove(endpoint);
        self.set(endpoint, value, expires);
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
            let mut log = self.get(&endpoint).unwrap_or_default();
            log.trim(nodes, self.oldest(now), self.capacity);
            let ends = log.entries.iter().map(|it| nodes.end_of(it).map_or(now.unix, |end| end.0));
            let expires = ends.max().unwrap_or(now.unix) + self.retention;
            let value: Arc<[u8]> = log.encode().into();
            written += cost(&endpoint, value.len());
            self.set(&endpoint, Arc::clone(&value), expires).next_write =
                now.instant + WRITE_INTERVAL;
            actions.push_back(Action::Write {
                kind: kind_of(&endpoint),
                key: endpoint.as_str().into(),
                value,
                expires: Wall::from_unix(expires.div_ceil(1_000)),
            });
        }
    }

    /// Keeps the record of an endpoint from expiring while the endpoint has a tunnel.
    pub(super) fn refresh(&mut self, now: Now, endpoint: &EndpointId) {
        if let Some(slot) = self.slots.get_mut(endpoint)
            && slot.expires < now.unix + self.retention / 2
        {
            slot.expires = now.unix + self.retention;
            self.schedule(endpoint, now.instant);
        }
    }

    /// Forgets expired histories, and shortens the longest ones if the total exceeds the budget
    /// (max-min fairness).
    pub(super) fn sweep(&mut self, now: Now) {
        self.slots
            .retain(|endpoint, slot| slot.expires > now.unix || self.dirty.contains(endpoint));
        let total = |limit: usize| -> usize {
            self.slots.iter().map(|(id, slot)| cost(id, slot.value.len().min(limit))).sum()
        };
        let mut capacity = CAPACITY_MAX;
        while capacity > CAPACITY_MIN && total(capacity + OPEN_SIZE) > self.budget {
            capacity /= 2;
        }
        (self.cost, self.capacity) = (total(usize::MAX), capacity);
        if self.is_over_budget() {
            let long =
                self.slots.iter().filter(|(_, slot)| slot.value.len() > capacity + OPEN_SIZE);
            for (endpoint, _) in long {
                self.dirty.add(endpoint, now.instant);
            }
        }
    }

    pub(super) const fn is_over_budget(&self) -> bool {
        self.cost > self.budget
    }

    pub(super) fn get(&self, endpoint: &EndpointId) -> Option<Log> {
        Log::decode(&self.slots.get(endpoint)?.value)
    }

    /// Iterates over all endpoints and their encoded logs, sorted by endpoint.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&EndpointId, &[u8])> {
        self.slots.iter().map(|(endpoint, slot)| (endpoint, &*slot.value))
    }

    /// Returns whether the changes that were made to an endpoint up to `time` have been written.
    pub(super) fn is_written(&self, endpoint: &EndpointId, time: Instant) -> bool {
        let is_recent = |slot: &Slot| slot.next_write >= time + WRITE_INTERVAL;
        !self.dirty.contains(endpoint) || self.slots.get(endpoint).is_some_and(is_recent)
    }

    /// Returns the time before which entries have expired.
    pub(super) const fn oldest(&self, now: Now) -> Millis {
        now.unix.saturating_sub(self.retention)
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.dirty.deadline().map(|due| due.max(self.next_batch))
    }

    fn set(&mut self, endpoint: &EndpointId, value: Arc<[u8]>, expires: Millis) -> &mut Slot {
        self.cost += cost(endpoint, value.len());
        let new = Slot { value: Arc::clone(&value), expires, next_write: Instant::ZERO };
        let slot = self.slots.entry(endpoint.clone()).and_modify(|slot| {
            self.cost -= cost(endpoint, slot.value.len());
            (slot.value, slot.expires) = (value, expires);
        });
        slot.or_insert(new)
    }

    fn schedule(&mut self, endpoint: &EndpointId, at: Instant) {
        let earliest = self.slots.get(endpoint).map_or(at, |slot| slot.next_write);
        self.dirty.add(endpoint, at.max(earliest));
    }

    fn jitter(&mut self, most: Duration) -> Duration {
        Duration::from_millis(self.dice.below(millis(most)))
    }
}

/// Returns the kind of an endpoint's record. One kind's size limit is too low for large clusters.
pub(super) fn kind_of(endpoint: &EndpointId) -> Kind {
    let [even, odd] = Kind::ENDPOINT_HISTORY;
    if splitmix64(fnv1a(endpoint.as_str().as_bytes())) & 1 == 0 { even } else { odd }
}

/// Returns the [cost](crate::records::Record::cost) of a record whose value has `length` bytes.
fn cost(endpoint: &EndpointId, length: usize) -> usize {
    256 + endpoint.as_str().len() + length
}

/// The space for an endpoint's closed entries while the total is within the budget, in bytes.
const CAPACITY_MAX: usize = 8 << 10;
/// The least space for an endpoint's closed entries, in bytes.
const CAPACITY_MIN: usize = 256;
/// The typical size of an endpoint's open entries, in bytes.
const OPEN_SIZE: usize = 256;
/// The minimum time between two batches, each of which causes a disk sync on all nodes.
const BATCH_INTERVAL: Duration = Duration::from_millis(250);
/// The total cost at which a batch ends: about 1,000 typical records.
const BATCH_COST_MAX: usize = 512 << 10;
/// The minimum time between two writes of one record by this node.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);
/// The delay before a change of low urgency is written.
pub(super) const REPEAT_DELAY: Duration = Duration::from_secs(30);
/// The minimum delay before this node restores the entries of another node.
const REPAIR_DELAY: Duration = Duration::from_secs(10);
