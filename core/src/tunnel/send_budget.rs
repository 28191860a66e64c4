//! Limits the body data queued in a tunnel's outbox according to the socket's throughput.

use crate::time::Instant;
use core::time::Duration;

/// A throughput estimate that sizes the outbox. A short outbox limits head-of-line blocking, as the
/// next frame, such as the head of a small response, waits behind all queued bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SendBudget {
    /// The start of the current throughput measurement period.
    since: Instant,
    /// The number of bytes written to the socket in the current measurement period.
    taken: usize,
    /// The throughput from the previous measurement, in bytes per period.
    before: usize,
}

impl SendBudget {
    /// Records that `count` bytes were written to the socket.
    pub(super) fn sent(&mut self, count: usize, now: Instant) {
        let span = now.since(self.since);
        if span >= PERIOD {
            let periods = span.as_millis() / PERIOD.as_millis();
            self.before = self.taken / usize::try_from(periods).unwrap_or(usize::MAX);
            (self.since, self.taken) = (now, 0);
        }
        self.taken = self.taken.saturating_add(count);
    }

    /// Returns the maximum bytes of body data to queue: the amount that the socket sends in a
    /// quarter of a measurement period.
    pub(super) fn limit(&self) -> usize {
        (self.taken.max(self.before) / 4).max(BUDGET_MIN)
    }
}

/// The length of a throughput measurement period.
const PERIOD: Duration = Duration::from_millis(20);
/// The minimum send budget in bytes, however slow the socket is.
pub(super) const BUDGET_MIN: usize = 64 * 1024;
