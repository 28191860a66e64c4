//! How much data is put into an outbox before the socket takes it.

use crate::time::Instant;
use core::time::Duration;

/// The speed at which a socket takes bytes, as far as it says how many may wait for it: whatever
/// is said next, such as the head of a small answer, waits behind them.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SendBudget {
    /// When the present period began, and bytes that the socket took in it.
    since: Instant,
    taken: usize,
    /// What it took in a period before, on average.
    before: usize,
}

impl SendBudget {
    /// Notes that the socket took bytes.
    pub(super) fn sent(&mut self, count: usize, now: Instant) {
        let span = now.since(self.since);
        if span >= PERIOD {
            let periods = span.as_millis() / PERIOD.as_millis();
            self.before = self.taken / usize::try_from(periods).unwrap_or(usize::MAX);
            (self.since, self.taken) = (now, 0);
        }
        self.taken = self.taken.saturating_add(count);
    }

    /// How many bytes of data may wait: what goes in a quarter of a period.
    pub(super) fn most(&self) -> usize {
        (self.taken.max(self.before) / 4).max(LEAST)
    }
}

/// How long bytes are counted.
const PERIOD: Duration = Duration::from_millis(20);
/// Bytes that may wait however slow the socket is.
pub(super) const LEAST: usize = 64 * 1024;
