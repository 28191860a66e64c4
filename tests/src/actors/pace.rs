//! Planned pauses in a byte stream, and measurement of unplanned delays at the receiver.

use core::time::Duration;
use pico_core::Instant;

/// A schedule of pauses in a byte stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Pace {
    /// Number of bytes between pauses, or 0 for no pauses. No pause follows the last byte.
    pub every: usize,
    /// Length of each pause.
    pub pause: Duration,
}

impl Pace {
    /// A schedule with no pauses.
    pub const STEADY: Self = Self { every: 0, pause: Duration::ZERO };

    /// Creates a schedule that pauses for `pause` after each `every` bytes.
    pub const fn new(every: usize, pause: Duration) -> Self {
        Self { every, pause }
    }

    /// Returns the length of the pause after the first `at` bytes, or zero if no pause is planned
    /// there.
    pub const fn pause_at(&self, at: usize) -> Duration {
        let due = at > 0 && self.every > 0 && at.is_multiple_of(self.every);
        if due { self.pause } else { Duration::ZERO }
    }

    /// Returns the number of bytes from offset `at` to the next pause.
    pub const fn until_pause(&self, at: usize) -> usize {
        if self.every == 0 { usize::MAX } else { self.every - at % self.every }
    }
}

/// Arrival statistics for one received byte stream.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Flow {
    /// Number of bytes received.
    pub(super) got: usize,
    /// Longest unplanned delay: the time between two reads, minus any pause that the sender planned
    /// there.
    pub(super) gap: Duration,
    /// When the receiver started waiting for more bytes.
    since: Option<Instant>,
}

impl Flow {
    /// Starts timing the wait for the next bytes.
    pub(super) fn wait(&mut self, now: Instant) {
        self.since = Some(now);
    }

    /// Records the arrival of `count` bytes that were sent on the schedule `pace`.
    pub(super) fn note_progress(&mut self, now: Instant, count: usize, pace: &Pace) {
        if let Some(since) = self.since {
            let planned = pace.pause_at(self.got);
            self.gap = self.gap.max(now.since(since).saturating_sub(planned));
        }
        self.since = Some(now);
        self.got += count;
    }
}
