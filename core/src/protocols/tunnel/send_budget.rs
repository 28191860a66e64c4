//! Limits the body data queued in a tunnel's outbox according to the socket's throughput.

use crate::basics::time::Instant;
use crate::basics::varint;
use core::time::Duration;

/// A throughput estimate that sizes the outbox. A short outbox limits head-of-line blocking, as the
/// next frame, such as the head of a small response, waits behind all queued bytes.
///
/// Low throughput alone does not indicate a slow link, because the tunnel may have little to send.
/// The budget falls below [`BUDGET_DEFAULT`] only after the socket has blocked.
#[derive(Clone, Copy, Debug)]
pub(super) struct SendBudget {
    /// The start of the current throughput measurement period.
    period_start: Instant,
    /// The number of bytes written to the socket in the current measurement period.
    bytes_written: u32,
    /// The throughput from the previous measurement, in bytes per period.
    previous_throughput: u32,
    /// The number of bytes written since the socket last blocked, up to
    /// [`BYTES_SINCE_BLOCKED_MAX`].
    bytes_since_blocked: u32,
    /// The [`to_ticks`] since which the outbox has been waiting for the socket.
    waiting_since: u32,
}

impl SendBudget {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            period_start: now,
            bytes_written: 0,
            previous_throughput: 0,
            bytes_since_blocked: BYTES_SINCE_BLOCKED_MAX,
            waiting_since: to_ticks(now),
        }
    }

    /// Records that bytes were added to an empty outbox.
    pub(super) fn start_waiting(&mut self, now: Instant) {
        self.waiting_since = to_ticks(now);
    }

    /// Records that `count` bytes were written to the socket.
    pub(super) fn on_sent(&mut self, count: usize, now: Instant) {
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        let span = now.since(self.period_start);
        if span >= MEASUREMENT_PERIOD {
            let periods = span.as_millis() / MEASUREMENT_PERIOD.as_millis();
            self.previous_throughput =
                self.bytes_written / u32::try_from(periods).unwrap_or(u32::MAX);
            self.period_start = now;
            self.bytes_written = 0;
        }
        self.bytes_written = self.bytes_written.saturating_add(count);
        if to_ticks(now).wrapping_sub(self.waiting_since) >= BLOCKED_AFTER_TICKS {
            self.bytes_since_blocked = 0;
        }
        self.bytes_since_blocked =
            self.bytes_since_blocked.saturating_add(count).min(BYTES_SINCE_BLOCKED_MAX);
        self.start_waiting(now);
    }

    /// Returns the maximum bytes of body data to queue: a quarter of what the socket accepts in a
    /// measurement period, or of what it has accepted without blocking.
    pub(super) fn limit(&self) -> usize {
        let accepted =
            self.bytes_written.max(self.previous_throughput).max(self.bytes_since_blocked);
        varint::to_usize(u64::from(accepted / 4)).max(BUDGET_MIN)
    }
}

/// Returns the time as a wrapping count of about a millisecond (2^20 ns), which takes half the
/// memory of an `Instant`.
fn to_ticks(now: Instant) -> u32 {
    u32::try_from((now.as_nanos() >> 20) & u64::from(u32::MAX)).unwrap_or(0)
}

/// The length of a throughput measurement period.
const MEASUREMENT_PERIOD: Duration = Duration::from_millis(20);
/// A socket counts as blocked if it accepts nothing for this many ticks.
const BLOCKED_AFTER_TICKS: u32 = 3;
/// The minimum send budget in bytes, however slow the socket is.
const BUDGET_MIN: usize = 4 * 1024;
/// The send budget in bytes of a socket that carries little data and does not block.
pub(super) const BUDGET_DEFAULT: usize = 64 * 1024;
/// The bytes that a socket must accept without blocking to regain [`BUDGET_DEFAULT`].
const BYTES_SINCE_BLOCKED_MAX: u32 = 4 * 64 * 1024;
