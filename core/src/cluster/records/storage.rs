//! Decides what to write to the state directory, and when to compact or retry.

use super::record::Record;
use super::set::Set;
use crate::basics::backoff::Backoff;
use crate::basics::prelude::*;
use crate::basics::time::Instant;

/// Records that the driver must write to durable storage. They can contain secrets.
///
/// Storage is one sequence of bytes, which
/// [`StoredState::decode`](crate::node::StoredState::decode) reads at the next start. Each write
/// must be atomic: after a crash, storage must have the whole batch or none of it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecordBatch {
    records: Vec<Record>,
    replaces_all: bool,
}

impl RecordBatch {
    /// Creates a batch that adds `records` to the stored ones.
    #[doc(hidden)]
    pub const fn append(records: Vec<Record>) -> Self {
        Self { records, replaces_all: false }
    }

    /// Creates a batch that replaces the stored records.
    #[doc(hidden)]
    pub const fn replace(records: Vec<Record>) -> Self {
        Self { records, replaces_all: true }
    }

    /// Returns `true` if the batch replaces the stored bytes, and `false` if it must be appended.
    pub const fn replaces_all(&self) -> bool {
        self.replaces_all
    }

    /// Returns the bytes to write. Later releases can read them.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        for record in &self.records {
            record.encode(&mut bytes);
        }
        bytes
    }

    /// Returns the records.
    #[doc(hidden)]
    pub fn records(&self) -> &[Record] {
        &self.records
    }
}

/// The progress of storing the set. One batch is in flight at a time, so changes that arrive during
/// a write share the next one.
#[derive(Debug, Default)]
pub(super) struct Storage {
    /// The sequence number up to which all changes have been handed out in batches.
    submitted_sequence: u64,
    /// The sequence number up to which all changes are durable.
    durable_sequence: u64,
    /// When the write in flight started.
    writing_since: Option<Instant>,
    /// When the latest pause of the process ended. A write can start with a time from before that.
    resumed_at: Instant,
    /// The total cost of the stored records, including superseded versions.
    cost: usize,
    /// The number of consecutive failed writes.
    failures: u32,
    retry_at: Option<Instant>,
}

impl Storage {
    /// Creates the state for storage that holds all changes up to `sequence`, at a total of `cost`.
    pub(super) fn restored(sequence: u64, cost: usize) -> Self {
        Self { submitted_sequence: sequence, durable_sequence: sequence, cost, ..Self::default() }
    }

    /// Returns the next batch, unless a write is in flight or waits for its retry.
    pub(super) fn next_batch(&mut self, now: Instant, set: &Set) -> Option<RecordBatch> {
        let is_busy = self.writing_since.is_some() || self.retry_at.is_some();
        if is_busy { None } else { self.flush(now, set) }
    }

    /// Returns a batch with all changes that have not been handed out, or whose write failed.
    pub(super) fn flush(&mut self, now: Instant, set: &Set) -> Option<RecordBatch> {
        let sequence = set.summary().sequence;
        if self.submitted_sequence == sequence && self.failures == 0 {
            return None;
        }
        // A failed write leaves the file in an unknown state. Compacting only when most of the file
        // is obsolete keeps the amortized cost of a change constant.
        let replace = self.failures > 0 || self.cost > 2 * set.total_cost() + COMPACTION_SLACK;
        if replace {
            self.submitted_sequence = 0;
            self.cost = 0;
        }
        let records: Vec<Record> =
            set.changed_after(self.submitted_sequence).map(|(_, record)| record.clone()).collect();
        self.cost += records.iter().map(Record::cost).sum::<usize>();
        self.submitted_sequence = sequence;
        self.writing_since = Some(now);
        Some(if replace { RecordBatch::replace(records) } else { RecordBatch::append(records) })
    }

    /// Records the result of the write in flight. Returns the last sequence number that it covered.
    pub(super) fn complete(&mut self, now: Instant, success: bool) -> u64 {
        debug_assert!(self.writing_since.is_some(), "no write is in flight");
        self.writing_since = None;
        if success {
            self.durable_sequence = self.submitted_sequence;
            self.failures = 0;
        } else {
            self.retry_at = Some(now + BACKOFF.delay(self.failures));
            self.failures = self.failures.saturating_add(1);
        }
        self.submitted_sequence
    }

    /// Returns whether the changes up to `sequence` are durable, or `None` while a write that covers
    /// them is in flight or about to start.
    pub(super) fn is_stored(&self, sequence: u64) -> Option<bool> {
        if sequence <= self.durable_sequence { Some(true) } else { self.retry_at.map(|_| false) }
    }

    pub(super) const fn is_failing(&self) -> bool {
        self.failures > 0
    }

    pub(super) fn is_stalled(&self, now: Instant) -> bool {
        self.writing_since.is_some_and(|since| since.max(self.resumed_at) + STALL_TIME <= now)
    }

    pub(super) const fn on_resumed(&mut self, now: Instant) {
        self.resumed_at = now;
    }

    /// Ends the wait after a failed write.
    pub(super) fn retry_now(&mut self) {
        self.retry_at = None;
    }

    pub(super) fn tick(&mut self, now: Instant) {
        self.retry_at.take_if(|at| *at <= now);
    }

    pub(super) const fn deadline(&self) -> Option<Instant> {
        self.retry_at
    }
}

/// The cost of obsolete records that is tolerated in any case, so that a small file is not
/// rewritten often.
const COMPACTION_SLACK: usize = 1 << 20;
/// The delay after a failed write.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
/// The duration of a write from which the disk counts as hanging.
const STALL_TIME: Duration = Duration::from_secs(10);
