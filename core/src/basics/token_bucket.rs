//! A token bucket for rate limits, by the generic cell rate algorithm (GCRA, ITU-T I.371).

use super::time::Instant;
use core::time::Duration;

/// A token bucket, stored as the time at which it is full again. The default is a full bucket.
///
/// Amounts are durations. The `cost` of an operation is the time in which the bucket regains its
/// tokens, and the `capacity` is the time in which an empty bucket refills. A limit of 100 requests
/// per second with a burst of 200 has a cost of 10 ms and a capacity of 2 s.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct TokenBucket {
    full_at: Instant,
}

impl TokenBucket {
    /// Takes `cost` if the bucket holds that much. Returns whether it did.
    pub(crate) fn try_take(&mut self, now: Instant, cost: Duration, capacity: Duration) -> bool {
        let fits = self.holds(now, cost, capacity);
        if fits {
            self.take(now, cost);
        }
        fits
    }

    /// Takes `cost` even if that leaves a debt, which delays later operations.
    pub(crate) fn take(&mut self, now: Instant, cost: Duration) {
        self.full_at = self.full_at.max(now) + cost;
    }

    /// Puts `amount` back into the bucket, up to its capacity.
    pub(crate) fn refund(&mut self, amount: Duration) {
        self.full_at = Instant::ZERO + self.full_at.since(Instant::ZERO).saturating_sub(amount);
    }

    /// Adopts the state of another copy of the bucket, if that copy needs longer to refill.
    pub(crate) fn merge(&mut self, now: Instant, time_until_full: Duration) {
        self.full_at = self.full_at.max(now + time_until_full);
    }

    /// Returns whether the bucket holds at least `cost`.
    pub(crate) fn holds(self, now: Instant, cost: Duration, capacity: Duration) -> bool {
        self.time_until_full(now).saturating_add(cost) <= capacity
    }

    /// Returns the time until the bucket holds `cost`, which must not exceed the capacity.
    pub(crate) fn time_until(self, now: Instant, cost: Duration, capacity: Duration) -> Duration {
        self.time_until_full(now).saturating_add(cost).saturating_sub(capacity)
    }

    /// Returns whether the bucket has no tokens, or is in debt.
    pub(crate) fn is_empty(self, now: Instant, capacity: Duration) -> bool {
        self.time_until_full(now) >= capacity
    }

    /// Returns whether the bucket is full, so that forgetting it changes nothing.
    pub(crate) fn is_full(self, now: Instant) -> bool {
        self.full_at <= now
    }

    pub(crate) fn time_until_full(self, now: Instant) -> Duration {
        self.full_at.since(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COST: Duration = Duration::from_millis(10);
    const CAPACITY: Duration = Duration::from_secs(2);

    fn drain(bucket: &mut TokenBucket, now: Instant) -> usize {
        (0..1_000).take_while(|_| bucket.try_take(now, COST, CAPACITY)).count()
    }

    #[test]
    fn bucket_allows_a_burst_and_then_its_rate_however_long_it_was_idle() {
        let mut bucket = TokenBucket::default();
        let start = Instant::ZERO + Duration::from_hours(1);
        assert_eq!(drain(&mut bucket, start), 200);
        assert_eq!(bucket.time_until(start, COST, CAPACITY), COST);
        assert_eq!(drain(&mut bucket, start + Duration::from_secs(1)), 100);
    }

    #[test]
    fn debt_is_repaid_before_the_next_operation() {
        let mut bucket = TokenBucket::default();
        bucket.take(Instant::ZERO, CAPACITY * 2);
        assert!(bucket.is_empty(Instant::ZERO + CAPACITY, CAPACITY));
        assert_eq!(drain(&mut bucket, Instant::ZERO + CAPACITY + COST), 1);
    }

    #[test]
    fn refund_does_not_exceed_the_capacity() {
        let mut bucket = TokenBucket::default();
        let now = Instant::ZERO + Duration::from_hours(1);
        drain(&mut bucket, now);
        bucket.refund(COST * 3);
        assert_eq!(drain(&mut bucket, now), 3);
        bucket.refund(Duration::MAX);
        assert_eq!(drain(&mut bucket, now), 200);
    }
}
