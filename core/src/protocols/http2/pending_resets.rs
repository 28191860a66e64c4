//! Pacing of `RST_STREAM` frames for requests that were canceled before their response.
//!
//! Some servers treat a burst of resets for unprocessed requests as a Rapid Reset attack
//! (CVE-2023-44487) and close the connection, which other requests may share. Pico cannot stop
//! clients from canceling requests, so it sends resets in small batches, and waits for the server
//! to acknowledge each batch.

use super::StreamId;
use super::budget::Budget;
use crate::basics::prelude::*;
use crate::basics::time::Instant;

/// The queue of unsent resets on one connection.
#[derive(Debug)]
pub(super) struct PendingResets {
    /// Canceled streams whose reset has not been sent. They still count toward the server's stream
    /// limit.
    waiting: VecDeque<StreamId>,
    /// The number of resets sent since the server last acknowledged a batch.
    batch_len: usize,
    budget: Budget,
}

impl PendingResets {
    pub(super) fn new() -> Self {
        Self { waiting: VecDeque::new(), batch_len: 0, budget: Budget::for_own_resets() }
    }

    /// Queues the reset for a canceled request.
    pub(super) fn add(&mut self, stream: StreamId) {
        self.waiting.push_back(stream);
    }

    /// Drops the queued reset of a stream that the server has ended itself.
    pub(super) fn forget(&mut self, stream: StreamId) {
        self.waiting.retain(|other| *other != stream);
    }

    /// Takes a token from the rate limiter for one sent reset. Returns `false` if no token is left,
    /// in which case the connection must not start new requests.
    pub(super) fn try_acquire(&mut self, now: Instant) -> bool {
        self.budget.try_acquire(now)
    }

    /// Returns the next stream to reset, unless the current batch is full.
    pub(super) fn next(&mut self) -> Option<StreamId> {
        let next = if self.is_batch_full() { None } else { self.waiting.pop_front() };
        self.batch_len += usize::from(next.is_some());
        next
    }

    /// Returns whether the server must acknowledge the current batch before more resets are sent.
    pub(super) const fn is_batch_full(&self) -> bool {
        self.batch_len >= BATCH_MAX
    }

    /// Starts a new batch after the server has acknowledged the previous one.
    pub(super) const fn on_batch_ack(&mut self) {
        self.batch_len = 0;
    }

    /// Returns the number of canceled streams whose reset has not been sent.
    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }
}

/// The maximum number of resets per batch. This is half of the number of pending resets that the
/// `h2` crate tolerates.
const BATCH_MAX: usize = 10;
