//! Token buckets that protect against floods of frames that do no useful work.
//!
//! Each such frame is valid and cheap to send, but expensive to process (CVE-2019-9512 to
//! CVE-2019-9518, CVE-2023-44487, CVE-2025-8671). A peer earns extra tokens through useful traffic.

use crate::basics::time::Instant;

/// A token bucket for one category of frames.
#[derive(Clone, Copy, Debug)]
pub(super) struct TokenBucket {
    left: u64,
    most: u64,
    /// The number of tokens added per second.
    refill: u64,
    since: Instant,
}

impl TokenBucket {
    /// Creates the bucket for stream resets that the peer sends or provokes.
    pub(super) fn for_resets(now: Instant) -> Self {
        Self { left: 1000, most: 1000, refill: 33, since: now }
    }

    /// Creates the bucket for PING, SETTINGS, PRIORITY, empty and unknown frames, and small window
    /// updates.
    pub(super) fn for_frames(now: Instant) -> Self {
        Self { left: 10_000, most: 10_000, refill: 330, since: now }
    }

    /// Creates the bucket for the stream resets that Pico sends as a client. The rate stays below
    /// the limit of Netty servers, which allow 200 resets in 30 seconds. Other servers allow more.
    pub(super) fn for_own_resets(now: Instant) -> Self {
        Self { left: 90, most: 90, refill: 3, since: now }
    }

    /// Takes one token. Returns `false` if the bucket is empty.
    pub(super) fn spend(&mut self, now: Instant) -> bool {
        let nanos = u64::try_from(now.since(self.since).as_nanos()).unwrap_or(u64::MAX);
        let earned = nanos / (SECOND / self.refill);
        if earned > 0 {
            self.earn(earned);
            self.since = now;
        }
        let may = self.left > 0;
        self.left = self.left.saturating_sub(1);
        may
    }

    /// Adds tokens as a reward for useful work, up to the bucket's capacity.
    pub(super) fn earn(&mut self, more: u64) {
        self.left = self.left.saturating_add(more).min(self.most);
    }
}

const SECOND: u64 = 1_000_000_000;

#[cfg(test)]
mod tests {
    use super::*;
    use core::time::Duration;

    #[test]
    fn reset_budget_refills_with_time_and_useful_work() {
        let start = Instant::ZERO;
        let mut budget = TokenBucket::for_resets(start);
        let spent = (0..2000).take_while(|_| budget.spend(start)).count();
        assert_eq!(spent, 1000);
        budget.earn(2);
        assert_eq!([(); 3].map(|()| budget.spend(start)), [true, true, false]);
        let later = start + Duration::from_secs(1);
        assert_eq!((0..100).take_while(|_| budget.spend(later)).count(), 33);
    }
}
