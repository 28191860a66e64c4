//! Delays the reset of a raw socket until the kernel has sent its data, which a reset discards.

use crate::sys::notsent_lowat::has_unsent;
use crate::sys::platform::Stream;
use pico_core::Instant;
use std::time::Duration;

/// Sockets that the state machine has closed, each with the latest time for its reset.
pub(super) struct DelayedResets<S> {
    streams: Vec<(S, Instant)>,
    deadline: Option<Instant>,
}

impl<S: Stream> DelayedResets<S> {
    pub(super) const fn new() -> Self {
        Self { streams: Vec::new(), deadline: None }
    }

    /// Drops `stream` as soon as it has no unsent data.
    pub(super) fn add(&mut self, now: Instant, stream: S) {
        if self.streams.len() < STREAMS_MAX && has_unsent(&stream.socket()) {
            self.streams.push((stream, now + DELAY_MAX));
            self.deadline.get_or_insert(now + POLL_INTERVAL);
        }
    }

    pub(super) fn tick(&mut self, now: Instant) {
        if self.deadline.is_some_and(|due| due <= now) {
            self.streams.retain(|(stream, until)| now < *until && has_unsent(&stream.socket()));
            self.deadline = (!self.streams.is_empty()).then(|| now + POLL_INTERVAL);
        }
    }

    pub(super) const fn deadline(&self) -> Option<Instant> {
        self.deadline
    }
}

/// The maximum number of waiting sockets, which no connection limit counts.
const STREAMS_MAX: usize = 128;
/// Enough time to send the usual limit of unsent data at 256 kbit/s.
const DELAY_MAX: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
