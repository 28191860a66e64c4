//! The captured requests, of which the oldest are discarded to stay within a number of bytes.

use super::stream::Discarded;
use http::StatusCode;
use pico_core::Instant;
use pico_core::head::{Fields, ResponseHead};
use pico_core::id::WorkerId;
use pico_core::internal::capture::{Batch, Progress, Start, StreamKind, Update};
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
    discarded_count: u64,
}

/// The requests that a deletion removes.
#[derive(Clone, Copy, Debug)]
pub(super) enum Selection {
    One(u64),
    Ended,
    All,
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
    pub(super) discarded_request: Discarded,
    pub(super) discarded_response: Discarded,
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
                    discarded_request: Discarded::default(),
                    discarded_response: Discarded::default(),
                };
                self.memory_usage += entry.memory_usage();
                self.entries.insert(id, Box::new(entry));
                self.in_flight_ids.insert((worker, number), id);
            }
            // A call in flight can have been deleted or discarded.
            let id = self.in_flight_ids.get(&(worker, number));
            let Some(entry) = id.and_then(|id| self.entries.get_mut(id)) else { continue };
            self.memory_usage -= entry.memory_usage();
            entry.update(progress, self.body_bytes_max);
            entry.version = self.version;
            self.memory_usage += entry.memory_usage();
            if entry.progress.end.is_some() {
                self.in_flight_ids.remove(&(worker, number));
            }
            while self.memory_usage > self.memory_max
                && let Some(oldest) = self.next_to_discard()
            {
                self.remove(oldest);
                self.discarded_count += 1;
            }
        }
    }

    /// Returns an ID that is higher than all earlier ones.
    pub(super) const fn issue_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    pub(super) fn delete(&mut self, selection: Selection) {
        self.version += 1;
        self.last_deletion_version = self.version;
        let keeps_open = match selection {
            Selection::One(id) => return self.remove(id),
            Selection::Ended => true,
            Selection::All => false,
        };
        self.entries.retain(|_, entry| keeps_open && entry.progress.end.is_none());
        self.in_flight_ids.retain(|_, _| keeps_open);
        self.memory_usage = self.entries.values().map(|entry| entry.memory_usage()).sum();
        self.uncaptured_count = 0;
        self.discarded_count = 0;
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

    /// Returns the number of requests that were discarded to free memory.
    pub(super) const fn discarded_count(&self) -> u64 {
        self.discarded_count
    }

    /// Returns the memory that the requests use, in bytes.
    pub(super) const fn memory_usage(&self) -> usize {
        self.memory_usage
    }

    /// Returns the oldest request, but spares a few open streams, which would never reappear.
    fn next_to_discard(&self) -> Option<u64> {
        let mut oldest = self.entries.values().take(SPARED_STREAMS_MAX + 1);
        let ended = oldest.find(|entry| entry.progress.end.is_some());
        ended.or(self.entries.values().next()).map(|entry| entry.id)
    }

    fn remove(&mut self, id: u64) {
        if let Some(entry) = self.entries.remove(&id) {
            self.memory_usage -= entry.memory_usage();
            self.in_flight_ids.remove(&(entry.worker, entry.call_number));
        }
    }
}

impl Entry {
    fn update(&mut self, progress: Progress, body_bytes: usize) {
        self.progress.merge(progress, body_bytes);
        if let Some(kind) = self.stream_kind() {
            self.discarded_request.trim(&mut self.progress.request, kind, body_bytes);
            self.discarded_response.trim(&mut self.progress.response, kind, body_bytes);
        }
    }

    pub(super) fn stream_kind(&self) -> Option<StreamKind> {
        self.response().and_then(StreamKind::of)
    }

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
        } else if self.is_request_complete() {
            None
        } else if self.progress.end.is_none() {
            Some("the request body is still arriving")
        } else {
            Some("the request ended before the client had sent its whole body; send it again")
        }
    }

    fn memory_usage(&self) -> usize {
        let windows = self.discarded_request.window.len() + self.discarded_response.window.len();
        ENTRY_OVERHEAD_BYTES + self.start.memory_usage() + self.progress.memory_usage() + windows
    }
}

fn content_length(fields: &Fields) -> Option<u64> {
    str::from_utf8(fields.get("content-length")?).ok()?.parse().ok()
}

/// The number of requests in flight that stay while newer ones are discarded.
const SPARED_STREAMS_MAX: usize = 8;
/// The memory of an entry beyond its captured data, including its share of the maps.
const ENTRY_OVERHEAD_BYTES: usize = size_of::<Entry>() + 128;
