//! Token buckets that protect against floods of frames that do no useful work.
//!
//! Each such frame is valid and cheap to send, but expensive to process (CVE-2019-9512 to
//! CVE-2019-9518, CVE-2023-44487, CVE-2025-8671). A peer earns extra tokens through useful traffic.

use crate::basics::time::Instant;

/// A token bucket for one category of frames.
#[derive(Clone, Copy, Debug)]
pub(super) struct TokenBucket {
    tokens: u64,
    capacity: u64,
    /// The number of tokens added per second.
    refill_per_second: u64,
    last_refill: Instant,
}

impl TokenBucket {
    /// Creates the bucket for stream resets that the peer sends or provokes.
    pub(super) fn for_peer_resets(now: Instant) -> Self {
        Self { tokens: 1000, capacity: 1000, refill_per_second: 33, last_refill: now }
    }

    /// Creates the bucket for PING, SETTINGS, PRIORITY, empty and unknown frames, and small window
    /// updates.
    pub(super) fn for_overhead_frames(now: Instant) -> Self {
        Self { tokens: 10_000, capacity: 10_000, refill_per_second: 330, last_refill: now }
    }

    /// Creates the bucket for the stream resets that Pico sends as a client. The rate stays below
    /// the limit of Netty servers, which allow 200 resets in 30 seconds. Other servers allow more.
    pub(super) fn for_own_resets(now: Instant) -> Self {
        Self { tokens: 90, capacity: 90, refill_per_second: 3, last_refill: now }
    }

    /// Takes one token. Returns `false` if the bucket is empty.
    pub(super) fn try_acquire(&mut self, now: Instant) -> bool {
        let nanos = u64::try_from(now.since(self.last_refill).as_nanos()).unwrap_or(u64::MAX);
        let earned = nanos / (NANOS_PER_SECOND / self.refill_per_second);
        if earned > 0 {
            self.add_tokens(earned);
            self.last_refill = now;
        }
        let may = self.tokens > 0;
        self.tokens = self.tokens.saturating_sub(1);
        may
    }

    /// Adds tokens as a reward for useful work, up to the bucket's capacity.
    pub(super) fn add_tokens(&mut self, more: u64) {
        self.tokens = self.tokens.saturating_add(more).min(self.capacity);
    }
}

const NANOS_PER_SECOND: u64 = 1_000_000_000;

#[cfg(test)]
mod tests {
    use super::*;
    use core::time::Duration;

    #[test]
    fn reset_budget_refills_with_time_and_useful_work() {
        let start = Instant::ZERO;
        let mut budget = TokenBucket::for_peer_resets(start);
        let spent = (0..2000).take_while(|_| budget.try_acquire(start)).count();
        assert_eq!(spent, 1000);
        budget.add_tokens(2);
        assert_eq!([(); 3].map(|()| budget.try_acquire(start)), [true, true, false]);
        let later = start + Duration::from_secs(1);
        assert_eq!((0..100).take_while(|_| budget.try_acquire(later)).count(), 33);
    }
}
