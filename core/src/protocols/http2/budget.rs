//! Token buckets that protect against floods of frames that do no useful work.
//!
//! Each such frame is valid and cheap to send, but expensive to process (CVE-2019-9512 to
//! CVE-2019-9518, CVE-2023-44487, CVE-2025-8671). A peer earns extra tokens through useful traffic.

use crate::basics::time::Instant;
use crate::basics::token_bucket::TokenBucket;
use core::time::Duration;

/// The rate limit for one category of frames.
#[derive(Clone, Copy, Debug)]
pub(super) struct Budget {
    bucket: TokenBucket,
    /// The time in which the bucket regains one frame.
    interval: Duration,
    burst: u32,
}

impl Budget {
    /// Creates the budget for stream resets that the peer sends or provokes.
    pub(super) fn for_peer_resets() -> Self {
        Self::new(33, 1000)
    }

    /// Creates the budget for PING, SETTINGS, PRIORITY, empty and unknown frames, and small window
    /// updates.
    pub(super) fn for_overhead_frames() -> Self {
        Self::new(330, 10_000)
    }

    /// Creates the budget for the stream resets that Pico sends as a client. The rate stays below
    /// the limit of Netty servers, which allow 200 resets in 30 seconds. Other servers allow more.
    pub(super) fn for_own_resets() -> Self {
        Self::new(3, 90)
    }

    fn new(per_second: u32, burst: u32) -> Self {
        Self {
            bucket: TokenBucket::default(),
            interval: Duration::from_secs(1) / per_second,
            burst,
        }
    }

    /// Takes one token. Returns `false` if the bucket is empty.
    pub(super) fn try_acquire(&mut self, now: Instant) -> bool {
        self.bucket.try_take(now, self.interval, self.interval * self.burst)
    }

    /// Adds tokens as a reward for useful work, up to the bucket's capacity.
    pub(super) fn add_tokens(&mut self, more: u64) {
        self.bucket.refund(self.interval.saturating_mul(u32::try_from(more).unwrap_or(u32::MAX)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reset_budget_refills_with_time_and_useful_work() {
        let start = Instant::ZERO;
        let mut budget = Budget::for_peer_resets();
        let spent = (0..2000).take_while(|_| budget.try_acquire(start)).count();
        assert_eq!(spent, 1000);
        budget.add_tokens(2);
        assert_eq!([(); 3].map(|()| budget.try_acquire(start)), [true, true, false]);
        let later = start + Duration::from_secs(1);
        assert_eq!((0..100).take_while(|_| budget.try_acquire(later)).count(), 33);
    }
}
