//! A replica of one node's endpoint log. A node also uses this type to store its own log.

use super::ring::{Ring, RingLimits};
use super::{Op, wire_bytes};
use crate::basics::prelude::*;
use crate::routing::EndpointId;
use alloc::collections::btree_map::Entry;
use core::ops::Bound;
use thiserror::Error;

/// The endpoints that one writer serves, as of some sequence number in its log.
///
/// An endpoint with a 20-byte name takes about 70 to 76 bytes of memory, or 84 in the worst case,
/// when removals have left every B-tree node half empty. The name's allocation accounts for 40 of
/// those bytes and is shared with other users of the name. `benches/directory.rs` measures this.
#[derive(Clone, Debug)]
pub struct Replica {
    weights: BTreeMap<EndpointId, u8>,
    /// The most recent log entries. The last one is also the last entry applied to `weights`.
    recent_ops: Ring,
}

/// A page of a snapshot: a contiguous range of a replica's entries, sorted by key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Page {
    /// The served endpoints, each with a nonzero weight.
    pub entries: Vec<Op>,
    /// The sequence number of the last log entry that the replica had applied when the page was
    /// read.
    pub head: u64,
    /// Whether this is the last page.
    pub last: bool,
}

/// The error returned when there is a gap between the last log entry that a replica has applied and
/// the entries it received.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("gap in the log: expected op {} or earlier, got {first}", head.saturating_add(1))]
pub struct Gap {
    /// The sequence number of the last log entry applied.
    pub head: u64,
    /// The sequence number of the first log entry received.
    pub first: u64,
}

/// The error returned when some of the requested log entries are no longer retained.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("requested ops after {after}, but only ops after {floor} are retained")]
pub struct Behind {
    /// The sequence number after which log entries were requested.
    pub after: u64,
    /// The lowest sequence number after which all log entries are still retained.
    pub floor: u64,
}

impl Replica {
    /// Creates an empty replica that has applied no log entries.
    pub fn new(limits: RingLimits) -> Self {
        Self::with_head(0, limits)
    }

    /// Creates an empty replica whose last sequence number is `head`, to be filled from a snapshot
    /// with [`set_weight`](Self::set_weight).
    pub(super) fn with_head(head: u64, limits: RingLimits) -> Self {
        Self { weights: BTreeMap::new(), recent_ops: Ring::new(head, limits) }
    }

    /// Applies the log entries `ops`, whose sequence numbers start at `first`. Appends those that
    /// change an endpoint's weight to `changed`.
    ///
    /// Entries that were already applied are skipped. If entries are missing before `first`, the
    /// replica is left unchanged.
    pub fn apply(
        &mut self,
        first: u64,
        ops: impl IntoIterator<Item = Op>,
        changed: &mut Vec<Op>,
    ) -> Result<(), Gap> {
        self.apply_with(first, ops, |op| changed.push(op.clone()))
    }

    /// Like [`apply`](Self::apply), but calls `changed` for each log entry that changes an
    /// endpoint's weight.
    pub(super) fn apply_with(
        &mut self,
        first: u64,
        ops: impl IntoIterator<Item = Op>,
        mut changed: impl FnMut(&Op),
    ) -> Result<(), Gap> {
        let head = self.head();
        if first > head.saturating_add(1) {
            return Err(Gap { head, first });
        }
        for (seq, op) in (first..=u64::MAX).zip(ops) {
            if seq > head {
                if self.set_weight(&op) {
                    changed(&op);
                }
                self.recent_ops.push(op);
            }
        }
        Ok(())
    }

    /// Sets an endpoint's weight without advancing the log. Returns `true` if the weight changed.
    pub(super) fn set_weight(&mut self, op: &Op) -> bool {
        if op.weight == 0 {
            return self.weights.remove(&op.endpoint).is_some();
        }
        match self.weights.entry(op.endpoint.clone()) {
            Entry::Vacant(entry) => {
                entry.insert(op.weight);
                true
            }
            Entry::Occupied(mut entry) => entry.insert(op.weight) != op.weight,
        }
    }

    /// Replaces this replica's contents with `newer`, a replica of the same log that is at least as
    /// recent. Keeps this replica's retention limits and appends the differences to `changed`.
    ///
    /// Unchanged entries keep their name allocations, which are shared with other data structures.
    pub(super) fn replace_with(&mut self, newer: Self, changed: &mut Vec<Op>) {
        debug_assert!(newer.head() >= self.head(), "a replica must never move backward");
        let limits = self.recent_ops.limits();
        let start = changed.len();
        differences(&self.weights, &newer.weights, changed);
        if self.weights.is_empty() {
            self.weights = newer.weights;
        } else {
            for op in changed.iter().skip(start) {
                self.set_weight(op);
            }
        }
        self.recent_ops = newer.recent_ops;
        self.recent_ops.set_limits(limits);
    }

    /// Returns the log entries after sequence number `seq`, with their sequence numbers. The
    /// iterator is empty if the replica has no later entries.
    pub fn after(&self, seq: u64) -> Result<impl Iterator<Item = (u64, &Op)>, Behind> {
        self.recent_ops
            .ops_after(seq)
            .ok_or_else(|| Behind { after: seq, floor: self.recent_ops.last_evicted_sequence() })
    }

    /// Returns a snapshot page with the endpoints that sort after the name `after`. The page's
    /// encoded size ([`Op::wire_bytes`]) is at most `bytes`, except that its first entry is
    /// included even if it is larger.
    pub fn page(&self, after: Option<&EndpointId>, bytes: usize) -> Page {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let behind = self.weights.range::<EndpointId, _>((from, Bound::Unbounded));
        let mut rest = behind.peekable();
        let mut entries = Vec::new();
        let mut cost = 0_usize;
        while let Some((endpoint, weight)) = rest.next_if(|(endpoint, _)| {
            cost = cost.saturating_add(wire_bytes(endpoint));
            cost <= bytes || entries.is_empty()
        }) {
            entries.push(Op { endpoint: endpoint.clone(), weight: *weight });
        }
        Page { entries, head: self.head(), last: rest.peek().is_none() }
    }

    /// Returns an endpoint's weight, or 0 if the endpoint is not served.
    pub fn get(&self, endpoint: &EndpointId) -> u8 {
        self.weights.get(endpoint).copied().unwrap_or(0)
    }

    /// Returns an iterator over the served endpoints and their weights, sorted by key.
    pub fn iter(&self) -> impl Iterator<Item = (&EndpointId, u8)> {
        self.weights.iter().map(|(endpoint, weight)| (endpoint, *weight))
    }

    /// Iterates over the reserved names, which start with `~`.
    pub(crate) fn reserved_names(&self) -> impl Iterator<Item = &EndpointId> {
        self.weights.range::<str, _>((Bound::Included("~"), Bound::Unbounded)).map(|(name, _)| name)
    }

    /// Returns the number of endpoint names in the replica, including reserved names.
    pub fn len(&self) -> usize {
        self.weights.len()
    }

    /// Returns the number of endpoints that agents serve, excluding reserved names starting with
    /// `~`.
    pub fn endpoints(&self) -> usize {
        self.weights.len() - self.reserved_names().filter(|name| !name.is_route()).count()
    }

    /// Returns `true` if the replica has no entries.
    pub fn is_empty(&self) -> bool {
        self.weights.is_empty()
    }

    /// Returns the head: the sequence number of the last log entry applied, or 0 if there is none.
    pub fn head(&self) -> u64 {
        self.recent_ops.head()
    }

    /// Converts the replica into a map from endpoint to weight.
    pub fn into_state(self) -> BTreeMap<EndpointId, u8> {
        self.weights
    }

    /// Returns the endpoint name that sorts last.
    pub(super) fn last_endpoint(&self) -> Option<&EndpointId> {
        self.weights.last_key_value().map(|(endpoint, _)| endpoint)
    }
}

/// Appends to `out` the weight changes that transform the endpoint map `old` into `new`.
fn differences(old: &BTreeMap<EndpointId, u8>, new: &BTreeMap<EndpointId, u8>, out: &mut Vec<Op>) {
    let op = |endpoint: &EndpointId, weight| Op { endpoint: endpoint.clone(), weight };
    let mut fresh = new.iter().map(|(endpoint, weight)| (endpoint, *weight)).peekable();
    for (endpoint, weight) in old {
        while let Some((added, weight)) = fresh.next_if(|(next, _)| *next < endpoint) {
            out.push(op(added, weight));
        }
        let now = fresh.next_if(|(next, _)| *next == endpoint).map_or(0, |(_, weight)| weight);
        if now != *weight {
            out.push(op(endpoint, now));
        }
    }
    out.extend(fresh.map(|(added, weight)| op(added, weight)));
}
