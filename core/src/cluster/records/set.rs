//! A node's copy of the records, indexed by key, by sequence number and by expiry time.

use super::audit_budget::AuditBudgets;
use super::record::{Kind, Record};
use super::wire::Summary;
use crate::basics::prelude::*;
use crate::basics::unix_time::UnixTime;
use core::ops::Bound;

/// The winning version of every record, including tombstones and expired records.
#[derive(Debug)]
pub(super) struct Set {
    /// The records, by the sequence number of their latest change.
    by_sequence: BTreeMap<u64, Record>,
    kinds: BTreeMap<Kind, Index>,
    audit_budgets: AuditBudgets,
    summary: Summary,
    share_secrets: bool,
    /// The total cost of one kind above which its expired records are evicted.
    max_bytes_per_kind: usize,
}

/// The sequence numbers of the records of one kind.
#[derive(Debug, Default)]
struct Index {
    by_key: BTreeMap<Arc<[u8]>, u64>,
    by_expiry: BTreeSet<(UnixTime, Arc<[u8]>)>,
    cost: usize,
}

/// The result of merging a record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum MergeResult {
    Changed,
    /// The set already has this version or a better one.
    Unchanged,
    /// The record does not fit within the limit of its kind.
    Full,
}

impl Set {
    pub(super) fn new(share_secrets: bool, max_bytes_per_kind: usize) -> Self {
        Self {
            by_sequence: BTreeMap::new(),
            kinds: BTreeMap::new(),
            audit_budgets: AuditBudgets::default(),
            summary: Summary::default(),
            share_secrets,
            max_bytes_per_kind,
        }
    }

    pub(super) const fn summary(&self) -> Summary {
        self.summary
    }

    /// Returns whether records of this kind are exchanged with other nodes.
    pub(super) const fn is_replicated(&self, kind: Kind) -> bool {
        !matches!(kind, Kind::LOCAL) && (self.share_secrets || !kind.is_secret())
    }

    pub(super) fn get(&self, kind: Kind, key: &[u8]) -> Option<&Record> {
        self.by_sequence.get(self.kinds.get(&kind)?.by_key.get(key)?)
    }

    /// Iterates over the records of one kind from the key `start` on, sorted by key.
    pub(super) fn iter_kind<'a>(
        &'a self,
        kind: Kind,
        start: Bound<&[u8]>,
    ) -> impl DoubleEndedIterator<Item = &'a Record> + use<'a> {
        let index = self.kinds.get(&kind);
        let range = index.map(|index| index.by_key.range::<[u8], _>((start, Bound::Unbounded)));
        range.into_iter().flatten().filter_map(|(_, sequence)| self.by_sequence.get(sequence))
    }

    /// Iterates over the records that changed after `sequence`, with their sequence numbers.
    pub(super) fn changed_after(
        &self,
        sequence: u64,
    ) -> impl DoubleEndedIterator<Item = (u64, &Record)> {
        let range = self.by_sequence.range((Bound::Excluded(sequence), Bound::Unbounded));
        range.map(|(sequence, record)| (*sequence, record))
    }

    pub(super) fn cost(&self, kind: Kind) -> usize {
        self.kinds.get(&kind).map_or(0, |index| index.cost)
    }

    pub(super) fn total_cost(&self) -> usize {
        self.kinds.values().map(|index| index.cost).sum()
    }

    /// Stores `record` if it supersedes the current version, unless the cost of its kind would grow
    /// beyond its [multiple](Kind::size_limit) of `limit`.
    pub(super) fn merge(
        &mut self,
        record: &Record,
        unix_time: UnixTime,
        limit: usize,
    ) -> MergeResult {
        let kind = record.kind;
        let key = &record.key;
        if self.get(kind, key).is_some_and(|old| !record.supersedes(old)) {
            return MergeResult::Unchanged;
        }
        while self.get(kind, key).is_none()
            && let Some(budget) = self.audit_budgets.budget_for(record)
            && let Some(victim) =
                budget.eviction_candidate(record, kind.size_limit(self.max_bytes_per_kind) / 2)
        {
            if victim == *key {
                return MergeResult::Unchanged;
            }
            self.remove(kind, &victim);
        }
        let growth =
            |set: &Self| record.cost().saturating_sub(set.get(kind, key).map_or(0, Record::cost));
        // Evict only when space is needed, so that a wrong clock normally loses nothing. All nodes
        // evict in the same order, so their digests still match.
        while self.cost(kind) + growth(self) > kind.size_limit(self.max_bytes_per_kind) {
            let first = self.kinds.get(&kind).and_then(|index| index.by_expiry.first());
            let expired = first.filter(|(expires, _)| *expires <= unix_time).cloned();
            let is_next =
                expired.as_ref().is_none_or(|first| (record.expires, key) < (first.0, &first.1));
            if record.expires <= unix_time && is_next && self.get(kind, key).is_none() {
                return MergeResult::Unchanged;
            }
            let Some((_, expired)) = expired else { break };
            self.remove(kind, &expired);
        }
        if growth(self) > kind.size_limit(limit).saturating_sub(self.cost(kind)) {
            return MergeResult::Full;
        }
        self.remove(kind, key);
        self.insert(record.clone());
        MergeResult::Changed
    }

    fn insert(&mut self, record: Record) {
        self.summary.sequence += 1;
        if self.is_replicated(record.kind) {
            self.summary.digest = self.summary.digest.wrapping_add(record.hash());
        }
        let index = self.kinds.entry(record.kind).or_default();
        index.by_key.insert(Arc::clone(&record.key), self.summary.sequence);
        index.by_expiry.insert((record.expires, Arc::clone(&record.key)));
        index.cost += record.cost();
        if let Some(budget) = self.audit_budgets.budget_for(&record) {
            budget.insert(&record);
        }
        self.by_sequence.insert(self.summary.sequence, record);
    }

    fn remove(&mut self, kind: Kind, key: &[u8]) {
        let Some(index) = self.kinds.get_mut(&kind) else { return };
        let Some(sequence) = index.by_key.remove(key) else { return };
        let record =
            self.by_sequence.remove(&sequence).expect("the index refers to records in the log");
        index.by_expiry.remove(&(record.expires, Arc::clone(&record.key)));
        index.cost -= record.cost();
        if let Some(budget) = self.audit_budgets.budget_for(&record) {
            budget.remove(&record);
        }
        if self.is_replicated(kind) {
            self.summary.digest = self.summary.digest.wrapping_sub(record.hash());
        }
    }
}
