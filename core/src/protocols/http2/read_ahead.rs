//! Receive window auto-tuning for request bodies.
//!
//! The credit of a body's consumer is tuned for the next hop's round trip. A distant client needs
//! a window for its own round trip, or each of the two windows keeps the other small.

use crate::basics::backlog::Backlog;
use crate::basics::memory::Growth;
use crate::basics::prelude::*;
use crate::basics::time::Instant;

/// The bytes that a client may send on a stream beyond the initial window, without credit from the
/// consumer.
#[derive(Debug)]
pub(super) struct ReadAhead {
    bytes: usize,
    growth: Growth,
    backlog: Backlog,
    /// The bytes that the consumer has taken since the last call of [`Self::tune`].
    delivered: usize,
    /// The bytes that the consumer has taken since `sample_start`.
    sample_bytes: usize,
    sample_start: Instant,
}

/// The state of a connection and stream from which a window is tuned.
#[derive(Clone, Copy, Debug)]
pub(super) struct Conditions {
    pub(super) now: Instant,
    pub(super) round_trip: Duration,
    pub(super) initial_window: usize,
    pub(super) window_max: usize,
}

/// The round-trip time to the peer, measured with the first SETTINGS frame.
#[derive(Clone, Copy, Debug)]
pub(super) enum RoundTrip {
    SentAt(Instant),
    Measured(Duration),
}

impl ReadAhead {
    pub(super) fn new(now: Instant, growth: Growth) -> Self {
        Self {
            bytes: 0,
            growth,
            backlog: Backlog::default(),
            delivered: 0,
            sample_bytes: 0,
            sample_start: now,
        }
    }

    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) const fn on_delivered(&mut self, count: usize) {
        self.delivered = self.delivered.saturating_add(count);
    }

    /// Grows the window if it may be limiting the client, and shrinks it if memory has become
    /// scarce or the consumer is the bottleneck. `unread` bytes are waiting for the consumer.
    pub(super) fn tune(&mut self, conditions: Conditions, unread: usize) {
        let Conditions { now, round_trip, initial_window, window_max } = conditions;
        let delivered = core::mem::take(&mut self.delivered);
        let useful =
            self.backlog.limit_window(now, delivered, initial_window + self.bytes, round_trip);
        self.backlog.update(now, unread, initial_window + self.bytes);
        let allowance = self.growth.allowance().min(useful.saturating_sub(initial_window));
        // Credit cannot be revoked, so only the part of the window that has been used can go.
        self.bytes -= self.bytes.saturating_sub(allowance).min(delivered / 2);

        self.sample_bytes = self.sample_bytes.saturating_add(delivered);
        let size = initial_window + self.bytes;
        if unread == 0 && self.sample_bytes >= size / 2 {
            let halves = u32::try_from(self.sample_bytes / (size / 2)).unwrap_or(u32::MAX);
            if now.since(self.sample_start) / halves < round_trip.saturating_mul(GROWTH_RTTS) {
                let wanted = size.saturating_mul(GROWTH_FACTOR).min(window_max);
                let granted = wanted.saturating_sub(initial_window).min(allowance);
                self.bytes = self.bytes.max(granted);
            }
            self.sample_bytes = 0;
            self.sample_start = now;
        }
        self.growth.set(self.bytes);
    }
}

impl RoundTrip {
    /// Returns the measurement or, until the peer has acknowledged the frame, its lower bound.
    pub(super) fn estimate(self, now: Instant) -> Duration {
        match self {
            Self::SentAt(sent_at) => now.since(sent_at),
            Self::Measured(round_trip) => round_trip,
        }
    }
}

/// A window grows if half of it is consumed within this many round trips, as a tunnel's does.
const GROWTH_RTTS: u32 = 2;
/// The window must grow faster than TCP's slow start, which doubles in each round trip.
const GROWTH_FACTOR: usize = 4;
