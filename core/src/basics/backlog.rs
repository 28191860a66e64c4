//! Keeps a flow-control window from holding more data than a slow consumer needs.

use super::prelude::*;
use super::time::Instant;

/// The backlog of one receive window.
///
/// A burst leaves a backlog that soon disappears. One that lasts is a *standing queue* (RFC 8289):
/// the consumer is the bottleneck, and a smaller window would deliver as much data with less delay.
#[derive(Default, Debug)]
pub(crate) struct Backlog {
    /// When the unconsumed data came to exceed an eighth of the window.
    since: Option<Instant>,
    limit: Option<Box<WindowLimit>>,
}

/// The window that a consumer needs, which is what the consumer takes in one period.
#[derive(Debug)]
struct WindowLimit {
    bytes: usize,
    period_start: Instant,
    consumed_in_period: usize,
    expires: Instant,
}

impl Backlog {
    /// Records that a window of `size` bytes holds `unread` bytes. If that ends a backlog, returns
    /// how long the backlog has lasted.
    pub(crate) fn update(&mut self, now: Instant, unread: usize, size: usize) -> Option<Duration> {
        if unread > size / 8 {
            self.since.get_or_insert(now);
            return None;
        }
        self.since.take().map(|since| now.since(since))
    }

    pub(crate) const fn exists(&self) -> bool {
        self.since.is_some()
    }

    /// Records that the consumer has taken `count` bytes from a window of `size` bytes, and returns
    /// the largest size that is useful. Call this before [`Self::update`].
    #[inline]
    pub(crate) fn limit_window(
        &mut self,
        now: Instant,
        count: usize,
        size: usize,
        round_trip: Duration,
    ) -> usize {
        if self.since.is_none() && self.limit.is_none() {
            return usize::MAX;
        }
        let period = PERIOD_MIN.max(round_trip.saturating_mul(PERIOD_ROUND_TRIPS));
        let is_standing = self.since.is_some_and(|since| now.since(since) > period);
        if is_standing && self.limit.is_none() {
            // The consumer may only have paused, so the window keeps its size for one period.
            let limit =
                WindowLimit { bytes: size, period_start: now, consumed_in_period: 0, expires: now };
            self.limit = Some(Box::new(limit));
        }
        self.limit.take_if(|limit| !is_standing && limit.expires <= now);
        let Some(limit) = &mut self.limit else { return usize::MAX };
        if is_standing {
            limit.expires = now + LIMIT_LIFETIME;
        }
        let span = now.since(limit.period_start);
        if span >= period {
            let consumed = u128::try_from(limit.consumed_in_period).unwrap_or_default();
            let bytes = consumed * period.as_micros() / span.as_micros();
            // A longer gap is another pause, which says nothing about the consumer's speed.
            limit.bytes = if span < LIMIT_LIFETIME.max(2 * period) {
                usize::try_from(bytes).unwrap_or(usize::MAX)
            } else {
                size
            };
            limit.period_start = now;
            limit.consumed_in_period = 0;
        }
        limit.consumed_in_period = limit.consumed_in_period.saturating_add(count);
        limit.bytes
    }
}

/// The shortest period. A backlog stands if it outlasts a period, which covers a TCP retransmission
/// timeout of the consumer.
const PERIOD_MIN: Duration = Duration::from_millis(250);
/// The round trips in a period. Credit returns in halves of the window, so the sender needs the data
/// of two round trips. With four, a window that is too small also doubles in each period.
const PERIOD_ROUND_TRIPS: u32 = 4;
/// How long the limit outlasts a standing queue. A consumer that reads in bursts empties the window
/// each time, which must not make the window grow.
const LIMIT_LIFETIME: Duration = Duration::from_secs(2);
