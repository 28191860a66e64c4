//! The state machine that holds, replicates and stores a node's records.

use super::pulls::Pulls;
use super::record::{Kind, Record, VERSION_LIMIT};
use super::set::{MergeResult, Set};
use super::storage::{RecordBatch, Storage};
use super::wire::{Page, Push, Request, Summary};
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::basics::time::{Instant, Monotonic};
use crate::basics::unix_time::UnixTime;
use core::ops::Bound;
use thiserror::Error;

/// The settings of a [`Machine`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Options {
    /// This node's instance ID.
    pub instance: InstanceId,
    /// Whether traffic between nodes is encrypted. If not, records of secret kinds stay on this
    /// node.
    pub share_secrets: bool,
    /// The limit on the total [cost](Record::cost) of one kind, for writes on this node. Records of
    /// other nodes are accepted up to twice the limit, so that concurrent writes still converge.
    pub max_bytes_per_kind: usize,
    /// Given the later and the earlier version of a record, returns a value that replaces both, or
    /// `None` if the later version wins.
    pub reconcile: fn(&Record, &Record) -> Option<Vec<u8>>,
}

impl Options {
    /// Returns the default settings for `instance`.
    pub const fn new(instance: InstanceId) -> Self {
        Self {
            instance,
            share_secrets: false,
            max_bytes_per_kind: 64 << 20,
            reconcile: |_, _| None,
        }
    }
}

/// An input to the [`Machine`].
#[derive(Debug)]
pub enum Input {
    /// The current wall-clock time.
    UnixTime(UnixTime),
    /// A live peer advertises this summary.
    Advertised(InstanceId, Summary),
    /// Pull the records of this live peer, whatever summary it has advertised.
    CopyFrom(InstanceId),
    /// A peer has died or left.
    PeerGone(InstanceId),
    /// Gossip has caught up, so the peers' summaries are no longer from the past of their logs.
    SummariesCurrent,
    /// The response body for an [`Action::Pull`] to this peer, or `None` if the request failed.
    Pulled(InstanceId, Option<Bytes>),
    /// Records that a peer has sent unasked.
    Pushed(Push),
    /// The records of an earlier run, in the order in which they were stored.
    Restore(Vec<Record>),
    /// Whether the batch of the last [`Action::Store`] is now durable.
    Stored(bool),
}

/// An output of the [`Machine`].
#[derive(PartialEq, Eq, Debug)]
pub enum Action {
    /// A record was added, replaced or deleted. The record may have expired already.
    Changed(Record),
    /// Advertise a new summary to the other nodes.
    Advertise {
        /// The summary to withdraw.
        old: Option<Summary>,
        /// The summary to advertise.
        new: Summary,
    },
    /// Send this request, and report its result or timeout with [`Input::Pulled`].
    Pull(Request),
    /// Write this batch, and report the result with [`Input::Stored`].
    Store(RecordBatch),
    /// A write to storage has finished. A failed write is retried.
    Stored {
        /// The sequence number up to which the write covered all changes.
        up_to_sequence: u64,
        /// Whether those changes are durable.
        success: bool,
    },
}

/// The reason why a record cannot be written.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum WriteError {
    /// The key is empty, or the key or value is too large.
    #[error("a record needs a key of 1 to 1,024 bytes and a value of at most 64 KiB")]
    InvalidSize,
    /// The kind has reached its limit, and none of its records has expired.
    #[error("the size limit for this kind of record has been reached")]
    Full,
    /// The key already has the highest possible version, which only a forged record can cause.
    #[error("the record has the highest possible version and cannot be replaced")]
    VersionExhausted,
}

/// A node's records. Without records of its own or of a peer, the machine has no actions or timers.
#[derive(Debug)]
pub struct Machine {
    options: Options,
    set: Set,
    pulls: Pulls,
    storage: Option<Storage>,
    advertised: Option<Summary>,
    /// Whether this node has written a record since it last advertised a summary.
    has_unadvertised_writes: bool,
    unix_time: UnixTime,
    clock: Monotonic,
    actions: VecDeque<Action>,
}

impl Machine {
    /// Creates a machine without records.
    pub fn new(options: Options) -> Self {
        Self {
            options,
            set: Set::new(options.share_secrets, options.max_bytes_per_kind),
            pulls: Pulls::default(),
            storage: None,
            advertised: None,
            has_unadvertised_writes: false,
            unix_time: UnixTime::from_unix(0),
            clock: Monotonic::default(),
            actions: VecDeque::new(),
        }
    }

    /// Makes the machine emit [`Action::Store`] for its changes.
    pub fn enable_storage(&mut self) {
        self.storage.get_or_insert_default();
    }

    /// Returns whether storage is enabled.
    pub const fn has_storage(&self) -> bool {
        self.storage.is_some()
    }

    /// Returns whether the changes up to `sequence` are durable or their write has failed, or `None`
    /// while the write is in progress. Without storage, all changes count as durable.
    pub fn is_stored(&self, sequence: u64) -> Option<bool> {
        self.storage.as_ref().map_or(Some(true), |storage| storage.is_stored(sequence))
    }

    /// Returns whether the last write to storage failed.
    pub fn is_storage_failing(&self) -> bool {
        self.storage.as_ref().is_some_and(Storage::is_failing)
    }

    /// Returns whether a write to storage has been in flight for much too long.
    pub(crate) fn is_storage_stalled(&self, now: Instant) -> bool {
        self.storage.as_ref().is_some_and(|storage| storage.is_stalled(now))
    }

    /// Records the end of a pause of the process. The time before it does not count as a stall.
    pub(crate) const fn on_resumed(&mut self, now: Instant) {
        if let Some(storage) = &mut self.storage {
            storage.on_resumed(now);
        }
    }

    /// Retries a failed write now instead of after its backoff.
    pub fn retry_storage(&mut self) {
        self.storage.iter_mut().for_each(Storage::retry_now);
    }

    /// Returns the value of a record, unless the record was deleted or has expired.
    pub fn get(&self, kind: Kind, key: &[u8]) -> Option<&[u8]> {
        self.set.get(kind, key).filter(|record| record.expires > self.unix_time)?.value.as_deref()
    }

    /// Iterates over the records of one kind, sorted by key, including tombstones and expired
    /// records.
    pub fn iter(&self, kind: Kind) -> impl DoubleEndedIterator<Item = &Record> {
        self.set.iter_kind(kind, Bound::Unbounded)
    }

    /// Like [`Self::iter`], but only over the keys that follow `key`.
    pub(crate) fn iter_after<'a>(
        &'a self,
        kind: Kind,
        key: &[u8],
    ) -> impl Iterator<Item = &'a Record> + use<'a> {
        self.set.iter_kind(kind, Bound::Excluded(key))
    }

    /// Like [`Self::iter`], but only over the keys that start with `prefix` and follow `after`.
    pub(crate) fn iter_prefix<'a>(
        &'a self,
        kind: Kind,
        prefix: String,
        after: &str,
    ) -> impl Iterator<Item = &'a Record> + use<'a> {
        let start =
            if after < &*prefix { Bound::Included(&*prefix) } else { Bound::Excluded(after) };
        let all = self.set.iter_kind(kind, start.map(str::as_bytes));
        all.take_while(move |record| record.key.starts_with(prefix.as_bytes()))
    }

    /// Like [`Self::iter`], but starts with the record that has changed last.
    pub(crate) fn newest_first(&self, kind: Kind) -> impl Iterator<Item = &Record> {
        self.set
            .changed_after(0)
            .rev()
            .map(|(_, record)| record)
            .filter(move |record| record.kind == kind)
    }

    /// Returns a record, even if it is a tombstone or has expired.
    pub fn record(&self, kind: Kind, key: &[u8]) -> Option<&Record> {
        self.set.get(kind, key)
    }

    /// Returns whether records of secret kinds are replicated.
    pub(crate) const fn shares_secrets(&self) -> bool {
        self.options.share_secrets
    }

    /// Returns whether records of this kind are exchanged with other nodes.
    pub(crate) const fn is_replicated(&self, kind: Kind) -> bool {
        self.set.is_replicated(kind)
    }

    /// Returns the latest wall-clock time that the machine has received.
    pub(crate) const fn unix_time(&self) -> UnixTime {
        self.unix_time
    }

    /// Returns the current sequence number and digest.
    pub const fn summary(&self) -> Summary {
        self.set.summary()
    }

    /// Iterates over the kinds of the changes that [`Action::Changed`] has yet to report.
    pub(crate) fn unreported_kinds(&self) -> impl Iterator<Item = Kind> {
        self.actions.iter().filter_map(|action| {
            if let Action::Changed(record) = action { Some(record.kind) } else { None }
        })
    }

    /// Returns whether this node has caught up at least once with every peer that advertises
    /// records.
    pub fn is_synced(&self) -> bool {
        self.pulls.is_synced()
    }

    /// Iterates over the live peers of which this node has all records, apart from the history, as
    /// of their latest [`Input::CopyFrom`].
    pub(crate) fn copied_peers(&self) -> impl Iterator<Item = InstanceId> {
        self.pulls.copied()
    }

    /// Cancels each [`Input::CopyFrom`] whose copy is not complete.
    pub(crate) fn stop_copying(&mut self) {
        self.pulls.clear_sources();
    }

    /// Returns whether this node lacks more than the latest changes of a live peer.
    pub(crate) fn is_lagging(&self) -> bool {
        self.pulls.is_lagging()
    }

    /// Returns the sequence number of `peer` up to which this node has pulled all changes.
    pub(crate) fn peer_cursor(&self, peer: InstanceId) -> u64 {
        self.pulls.cursor(peer)
    }

    /// Writes a new version of a record. Returns a sequence number: the record is durable once a
    /// successful [`Action::Stored`] covers that number.
    pub fn put(
        &mut self,
        kind: Kind,
        key: &[u8],
        value: &[u8],
        expires: UnixTime,
    ) -> Result<u64, WriteError> {
        self.write(kind, key, Some(value.into()), expires)
    }

    /// Deletes a record, if it exists. Returns a sequence number like [`Self::put`].
    pub fn delete(&mut self, kind: Kind, key: &[u8]) -> Result<u64, WriteError> {
        // The tombstone must last as long as a copy of the record could.
        let expires = self.set.get(kind, key).map_or(self.unix_time, |old| old.expires);
        self.delete_until(kind, key, expires)
    }

    /// Like [`Self::delete`], but the tombstone can be evicted from `expires` on. After that, a node
    /// that missed the deletion can bring the record back.
    pub fn delete_until(
        &mut self,
        kind: Kind,
        key: &[u8],
        expires: UnixTime,
    ) -> Result<u64, WriteError> {
        if self.set.get(kind, key).is_some_and(|old| old.value.is_some()) {
            return self.write(kind, key, None, expires);
        }
        Ok(self.summary().sequence)
    }

    fn write(
        &mut self,
        kind: Kind,
        key: &[u8],
        value: Option<Arc<[u8]>>,
        expires: UnixTime,
    ) -> Result<u64, WriteError> {
        let next = self.set.get(kind, key).map_or(0, |old| old.version + 1);
        let version = next.max(self.unix_time.as_unix() * 1_000);
        if version >= VERSION_LIMIT {
            return Err(WriteError::VersionExhausted);
        }
        let record = Record { kind, key: key.into(), version, expires, value };
        self.has_unadvertised_writes = true;
        // A full kind must not prevent a change that removes access.
        let is_change = kind.is_managed_object() && next > 0;
        self.merge_local(
            record,
            if is_change { self.replica_limit() } else { self.options.max_bytes_per_kind },
        )
    }

    /// Merges a record from a backup, as if another node had sent it.
    pub fn merge_from_backup(&mut self, record: Record) -> Result<u64, WriteError> {
        self.has_unadvertised_writes = true;
        self.merge_local(self.reconciled(record), self.replica_limit())
    }

    /// Returns `record`, or a new version that replaces both `record` and this node's version.
    fn reconciled(&self, record: Record) -> Record {
        let own = self.set.get(record.kind, &record.key).filter(|own| own.value != record.value);
        let merged = own.and_then(|own| {
            let (later, earlier) =
                if record.supersedes(own) { (&record, own) } else { (own, &record) };
            let value = Some((self.options.reconcile)(later, earlier)?.into());
            let version = later.version + 1;
            let expires = later.expires.max(earlier.expires);
            Some(Record { version, expires, value, ..later.clone() })
        });
        merged
            .filter(|record| record.version < VERSION_LIMIT && record.has_valid_size())
            .unwrap_or(record)
    }

    /// Adds a record that exists outside of replication, as version 0. Every write or deletion of
    /// the key supersedes it, so importing it again has no effect.
    pub fn import_unversioned(
        &mut self,
        kind: Kind,
        key: &[u8],
        value: &[u8],
        expires: UnixTime,
    ) -> Result<u64, WriteError> {
        let record =
            Record { kind, key: key.into(), version: 0, expires, value: Some(value.into()) };
        self.merge_local(record, self.replica_limit())
    }

    fn merge_local(&mut self, record: Record, limit: usize) -> Result<u64, WriteError> {
        if !record.has_valid_size() {
            return Err(WriteError::InvalidSize);
        }
        match self.merge(record, limit) {
            MergeResult::Changed | MergeResult::Unchanged => Ok(self.summary().sequence),
            MergeResult::Full => Err(WriteError::Full),
        }
    }

    fn merge(&mut self, record: Record, limit: usize) -> MergeResult {
        let merged = self.set.merge(&record, self.unix_time, limit);
        if merged == MergeResult::Changed {
            self.actions.push_back(Action::Changed(record));
        }
        merged
    }

    const fn replica_limit(&self) -> usize {
        self.options.max_bytes_per_kind.saturating_mul(2)
    }

    /// Returns the response body for another node's [`Request`]. The body is empty if the request
    /// is malformed or meant for another instance.
    pub fn respond(&self, request: &[u8]) -> Bytes {
        let Ok(request) = Request::decode(request) else { return Bytes::new() };
        self.encode_page(request.to, request.after_sequence, &|kind| {
            !(request.skips_history && kind.is_history())
        })
    }

    /// Encodes the changes that follow `after`, unless `from` is another instance.
    pub(crate) fn encode_page(
        &self,
        from: InstanceId,
        after: u64,
        wants: &dyn Fn(Kind) -> bool,
    ) -> Bytes {
        if from != self.options.instance {
            return Bytes::new();
        }
        let mut page =
            Page { from, up_to_sequence: self.summary().sequence, last: true, records: Vec::new() };
        let mut cost = 0;
        let is_wanted = |kind: Kind| self.set.is_replicated(kind) && wants(kind);
        for (sequence, record) in
            self.set.changed_after(after).filter(|(_, record)| is_wanted(record.kind))
        {
            cost += record.cost();
            if cost > PAGE_COST_MAX {
                page.up_to_sequence = sequence - 1;
                page.last = false;
                break;
            }
            page.records.push(record.clone());
        }
        page.encode()
    }

    /// Returns the changes that storage still lacks, even if a write is in flight. Call this only
    /// as the last step before exiting.
    pub fn final_batch(&mut self) -> Option<RecordBatch> {
        self.storage.as_mut()?.flush(self.clock.now(), &self.set)
    }

    fn receive_page(&mut self, now: Instant, peer: InstanceId, body: Option<&[u8]>) {
        let page = body.and_then(|body| Page::decode(body).ok());
        let valid = self.pulls.complete(now, peer, page.as_ref());
        self.receive(now, page.filter(|_| valid).map(|page| page.records).unwrap_or_default());
    }

    fn receive(&mut self, now: Instant, records: Vec<Record>) {
        for record in records {
            if self.set.is_replicated(record.kind)
                && self.merge(self.reconciled(record), self.replica_limit()) == MergeResult::Full
            {
                self.pulls.schedule_full_pull(now);
            }
        }
    }

    fn restore(&mut self, records: Vec<Record>) {
        let was_empty = self.summary().sequence == 0;
        let cost = records.iter().map(Record::cost).sum();
        for record in records {
            // No limit applies, because dropping a stored record would lose it at the next
            // compaction.
            self.set.merge(&record, self.unix_time, usize::MAX);
        }
        // Report only the winning versions, so that a deleted record does not take effect briefly.
        self.actions
            .extend(self.set.changed_after(0).map(|(_, record)| Action::Changed(record.clone())));
        if let Some(storage) = self.storage.as_mut().filter(|_| was_empty) {
            *storage = Storage::restored(self.set.summary().sequence, cost);
        }
    }

    fn start_pulls(&mut self, now: Instant) {
        self.pulls.record_digest(self.summary().digest);
        let requests = self.pulls.start(now, self.options.instance);
        self.actions.extend(requests.into_iter().map(Action::Pull));
    }

    fn advertise(&mut self) -> Option<Action> {
        let new = self.summary();
        self.pulls.record_digest(new.digest);
        let changed = new.digest != self.advertised.unwrap_or_default().digest;
        // Peers would pull a partial copy back, because they do not recognize its digest.
        let is_due = changed && (self.has_unadvertised_writes || !self.pulls.is_transferring());
        self.has_unadvertised_writes = false;
        is_due.then(|| Action::Advertise { old: self.advertised.replace(new), new })
    }
}

impl crate::Machine for Machine {
    type Input = Input;
    type Action = Action;

    fn handle(&mut self, now: Instant, input: Input) {
        let now = self.clock.advance(now);
        match input {
            Input::UnixTime(unix_time) => self.unix_time = unix_time,
            Input::Advertised(peer, summary) => self.pulls.update_peer(peer, summary),
            Input::CopyFrom(peer) => self.pulls.add_source(peer),
            Input::PeerGone(peer) => self.pulls.remove_peer(peer),
            Input::SummariesCurrent => self.pulls.require_current_summaries(),
            Input::Pulled(peer, body) => self.receive_page(now, peer, body.as_deref()),
            Input::Pushed(Push(records)) => self.receive(now, records),
            Input::Restore(records) => self.restore(records),
            Input::Stored(success) => {
                debug_assert!(self.storage.is_some(), "storage is not enabled");
                let through = self.storage.as_mut().map(|storage| storage.complete(now, success));
                self.actions.extend(
                    through.map(|through| Action::Stored { up_to_sequence: through, success }),
                );
            }
        }
        self.start_pulls(now);
    }

    fn tick(&mut self, now: Instant) {
        let now = self.clock.advance(now);
        if let Some(storage) = &mut self.storage {
            storage.tick(now);
        }
        if self.pulls.deadline().is_some_and(|due| due <= now) {
            self.start_pulls(now);
        }
    }

    fn poll(&mut self) -> Option<Action> {
        let action = crate::basics::machine::next_action(&mut self.actions, true);
        let action = action.or_else(|| self.advertise());
        let now = self.clock.now();
        action.or_else(|| self.storage.as_mut()?.next_batch(now, &self.set).map(Action::Store))
    }

    fn deadline(&self) -> Option<Instant> {
        let storage = self.storage.as_ref().and_then(Storage::deadline);
        storage.into_iter().chain(self.pulls.deadline()).min()
    }
}

/// The maximum total cost of the records in a page. A page fits the largest record, and is small
/// enough to arrive within the timeout of a sync request on a slow link.
const PAGE_COST_MAX: usize = 256 << 10;
