//! The captured requests, of which the oldest are discarded to stay within a number of bytes.

use http::StatusCode;
use pico_core::Instant;
use pico_core::head::{Fields, ResponseHead};
use pico_core::id::WorkerId;
use pico_core::internal::capture::{Batch, Progress, Start, Update};
use std::collections::BTreeMap;

/// The captured requests of all workers.
#[derive(Default, Debug)]
pub(super) struct Store {
    entries: BTreeMap<u64, Box<Entry>>,
    /// The IDs of the calls in flight, by worker and call number.
    in_flight_ids: BTreeMap<(WorkerId, u64), u64>,
    last_id: u64,
    memory_usage: usize,
    memory_max: usize,
    body_bytes_max: usize,
    /// A counter that increases with every change.
    version: u64,
    /// The version of the latest deletion.
    last_deletion_version: u64,
    uncaptured_count: u64,
}

/// A captured request.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) id: u64,
    /// The store's version at the latest change of this request.
    pub(super) version: u64,
    /// When the request arrived, in milliseconds since the Unix epoch.
    pub(super) arrived_unix_ms: u64,
    pub(super) worker: WorkerId,
    call_number: u64,
    pub(super) start: Start,
    pub(super) progress: Progress,
}

impl Store {
    pub(super) fn new(bytes_max: usize, body_bytes: usize) -> Self {
        Self { memory_max: bytes_max, body_bytes_max: body_bytes, ..Self::default() }
    }

    /// Adds a worker's batch. `unix_ms` converts an instant to wall-clock time.
    pub(super) fn apply_batch(
        &mut self,
        worker: WorkerId,
        batch: Batch,
        unix_ms: impl Fn(Instant) -> u64,
    ) {
        self.version += 1;
        self.uncaptured_count += batch.missed_calls;
        for (number, Update { start, progress }) in batch.updates {
            if let Some(start) = start {
                let id = start.replay.map_or_else(|| self.issue_id(), |ids| ids.id);
                let unix_ms = unix_ms(start.time);
                let start = *start;
                let progress = Progress::default();
                let entry = Entry {
                    id,
                    version: 0,
                    arrived_unix_ms: unix_ms,
                    worker,
                    call_number: number,
                    start,
                    progress,
                };
                self.memory_usage += entry.memory_usage();
                self.entries.insert(id, Box::new(entry));
                self.in_flight_ids.insert((worker, number), id);
            }
            // A call in flight can have been deleted or discarded.
            let id = self.in_flight_ids.get(&(worker, number));
            let Some(entry) = id.and_then(|id| self.entries.get_mut(id)) else { continue };
            self.memory_usage -= entry.memory_usage();
            entry.progress.merge(progress, self.body_bytes_max);
            entry.version = self.version;
            self.memory_usage += entry.memory_usage();
            if entry.progress.end.is_some() {
                self.in_flight_ids.remove(&(worker, number));
            }
            while self.memory_usage > self.memory_max
                && let Some(oldest) = self.entries.keys().next().copied()
            {
                self.remove(oldest);
            }
        }
    }

    /// Returns an ID that is higher than all earlier ones.
    pub(super) const fn issue_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// Deletes one request, or all of them.
    pub(super) fn delete(&mut self, id: Option<u64>) {
        self.version += 1;
        self.last_deletion_version = self.version;
        if let Some(id) = id {
            return self.remove(id);
        }
        self.entries = BTreeMap::new();
        self.in_flight_ids = BTreeMap::new();
        self.memory_usage = 0;
        self.uncaptured_count = 0;
    }

    pub(super) fn get(&self, id: u64) -> Option<&Entry> {
        self.entries.get(&id).map(|entry| &**entry)
    }

    /// Iterates over the requests, newest first.
    pub(super) fn newest_first(&self) -> impl ExactSizeIterator<Item = &Entry> {
        self.entries.values().rev().map(|entry| &**entry)
    }

    pub(super) const fn version(&self) -> u64 {
        self.version
    }

    pub(super) const fn has_deleted_since(&self, version: u64) -> bool {
        self.last_deletion_version > version
    }

    /// Returns the number of requests that the workers did not capture.
    pub(super) const fn uncaptured_count(&self) -> u64 {
        self.uncaptured_count
    }

    /// Returns the memory that the requests use, in bytes.
    pub(super) const fn memory_usage(&self) -> usize {
        self.memory_usage
    }

    fn remove(&mut self, id: u64) {
        if let Some(entry) = self.entries.remove(&id) {
            self.memory_usage -= entry.memory_usage();
            self.in_flight_ids.remove(&(entry.worker, entry.call_number));
        }
    }
}

impl Entry {
    pub(super) fn response(&self) -> Option<&ResponseHead> {
        self.progress.response_head.as_ref().map(|(_, head)| head)
    }

    pub(super) fn is_upgraded(&self) -> bool {
        self.response().is_some_and(|head| head.status == StatusCode::SWITCHING_PROTOCOLS)
    }

    /// Returns `true` if the call failed or was refused before its response was complete.
    pub(super) fn has_failed(&self) -> bool {
        self.progress.end.as_ref().is_some_and(|end| end.reason.is_some())
    }

    /// Returns `true` if the agent received the whole request body. A call can end before the
    /// event that follows the last byte arrives.
    pub(super) fn is_request_complete(&self) -> bool {
        let fields = &self.start.head.fields;
        let body = &self.progress.request;
        let declared = content_length(fields).or_else(|| fields.get("upgrade").map(|_| 0));
        body.ended_at.is_some() || !self.is_upgraded() && declared == Some(body.forwarded_bytes)
    }

    /// Returns why the request cannot be sent again, if it cannot.
    pub(super) fn not_replayable_reason(&self) -> Option<&'static str> {
        if self.start.head.fields.get("upgrade").is_some() {
            Some("an upgrade request, such as a WebSocket handshake, cannot be replayed")
        } else if self.progress.request.truncated {
            Some("the request body is truncated; to capture more, raise inspector.limit.body")
        } else if !self.is_request_complete() {
            Some("the agent has not received the whole request body")
        } else {
            None
        }
    }

    fn memory_usage(&self) -> usize {
        ENTRY_OVERHEAD_BYTES + self.start.memory_usage() + self.progress.memory_usage()
    }
}

fn content_length(fields: &Fields) -> Option<u64> {
    str::from_utf8(fields.get("content-length")?).ok()?.parse().ok()
}

/// The memory of an entry beyond its captured data, including its share of the maps.
const ENTRY_OVERHEAD_BYTES: usize = size_of::<Entry>() + 128;
