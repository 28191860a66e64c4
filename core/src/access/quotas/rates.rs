//! Request rate limiting with token buckets.
//!
//! Each rate limit has a bucket that refills in one second, and each request takes an equal part of
//! it.
//!
//! Each worker has its own buckets for the requests that it handles, and reports significant usage
//! to the first worker. That worker sums the reports in the node's buckets, and notifies all workers
//! when the total exceeds the limit.
//!
//! The first worker also answers each report with a [`RateReceipt`]. Without receipts, all workers
//! together admit at most half a bucket, plus one request each. This bounds the excess regardless
//! of message latency.

use super::RateKey;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::basics::token_bucket::TokenBucket;

/// A bounded set of token buckets: one per rate limit for each recently active address, token or
/// endpoint.
#[derive(Default, Debug)]
pub(crate) struct Rates {
    buckets: BTreeMap<RateKey, Bucket>,
    /// Token bucket updates that are waiting to be sent: from a worker to the node's buckets, or
    /// from those to the workers.
    updates: Vec<(RateKey, Duration)>,
    /// When the token buckets were last scanned to remove those that had refilled completely.
    last_sweep: Option<Instant>,
}

#[derive(Clone, Copy, Default, Debug)]
struct Bucket {
    /// The time at which the token bucket will have refilled completely.
    tokens: TokenBucket,
    /// The usage that has not been reported yet, expressed as the time that the token bucket needs
    /// to refill it.
    unreported_usage: Duration,
    /// The usage that a worker has reported, and for which it has no receipt yet.
    unconfirmed_usage: Duration,
}

impl Bucket {
    fn verdict(&self, now: Instant, limit: &RateLimit) -> Verdict {
        if !self.tokens.holds(now, limit.refill_interval(), SECOND) {
            Verdict::Refused
        } else if (self.unreported_usage + self.unconfirmed_usage) * u32::from(limit.workers) * 2
            >= SECOND
        {
            Verdict::Deferred
        } else {
            Verdict::Allowed
        }
    }
}

/// A rate limit that applies to a request.
#[derive(Debug)]
pub(crate) struct RateLimit {
    pub(crate) key: RateKey,
    /// The limit, in requests per second.
    pub(crate) requests_per_second: u32,
    /// The number of workers that share the limit.
    pub(crate) workers: u16,
}

impl RateLimit {
    /// Returns the time that the bucket needs to refill one request.
    fn refill_interval(&self) -> Duration {
        SECOND / self.requests_per_second.max(1)
    }
}

/// The result of counting a request against a rate limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Verdict {
    Allowed,
    Refused,
    /// The request was not counted. Retry after the next [`RateReceipt`] for the rate limit.
    Deferred,
}

/// The confirmation that the node's bucket has counted a worker's usage of a rate limit.
#[derive(Clone, Debug)]
pub struct RateReceipt {
    pub(crate) key: RateKey,
    /// The usage that the worker reported.
    reported_usage: Duration,
    /// The time until the node's token bucket has refilled completely.
    time_until_full: Duration,
}

impl Rates {
    /// Takes one request from a worker's bucket, if the request is allowed.
    pub(crate) fn try_acquire(&mut self, now: Instant, limit: &RateLimit) -> Verdict {
        let part = limit.refill_interval();
        let workers = u32::from(limit.workers);
        let bucket = self.bucket(now, &limit.key);
        let verdict = bucket.verdict(now, limit);
        if verdict != Verdict::Allowed {
            return verdict;
        }
        bucket.tokens.take(now, part);
        if workers > 1 {
            bucket.unreported_usage += part;
        }
        // Report at half of the worker's share, so that the other half covers the round trip.
        if bucket.unreported_usage * workers * 4 >= SECOND {
            let unreported = core::mem::take(&mut bucket.unreported_usage);
            bucket.unconfirmed_usage += unreported;
            self.updates.push((limit.key.clone(), unreported));
        }
        Verdict::Allowed
    }

    /// Returns whether [`Self::try_acquire`] would defer a request.
    pub(crate) fn would_defer(&self, now: Instant, limit: &RateLimit) -> bool {
        self.buckets
            .get(&limit.key)
            .is_some_and(|bucket| bucket.verdict(now, limit) == Verdict::Deferred)
    }

    /// Adds a worker's reported usage to the node's token bucket, and queues an update for
    /// the workers if the total exceeds the rate limit. To limit messages, an update is queued only
    /// after the usage has grown by an eighth of the bucket's capacity.
    pub(crate) fn add_reported_usage(
        &mut self,
        now: Instant,
        key: RateKey,
        spent: Duration,
    ) -> RateReceipt {
        let bucket = self.bucket(now, &key);
        bucket.tokens.take(now, spent);
        bucket.unreported_usage += spent;
        let filled = bucket.tokens.time_until_full(now);
        if filled > SECOND && bucket.unreported_usage * 8 >= SECOND {
            bucket.unreported_usage = Duration::ZERO;
            self.updates.push((key.clone(), filled));
        }
        RateReceipt { key, reported_usage: spent, time_until_full: filled }
    }

    /// Applies a receipt to a worker's token bucket.
    pub(crate) fn apply_receipt(&mut self, now: Instant, receipt: &RateReceipt) {
        let bucket = self.bucket(now, &receipt.key);
        bucket.tokens.merge(now, receipt.time_until_full);
        // The bucket may have been evicted since the report.
        bucket.unconfirmed_usage = bucket.unconfirmed_usage.saturating_sub(receipt.reported_usage);
    }

    /// Applies the node-wide usage to a worker's token bucket. `filled` is
    /// the minimum time from now until the bucket has refilled completely.
    pub(crate) fn apply_update(&mut self, now: Instant, key: &RateKey, filled: Duration) {
        self.bucket(now, key).tokens.merge(now, filled);
    }

    /// Removes and returns the token bucket updates that are waiting to be sent, if there are any.
    pub(crate) fn take_updates(&mut self) -> Option<Vec<(RateKey, Duration)>> {
        (!self.updates.is_empty()).then(|| core::mem::take(&mut self.updates))
    }

    fn bucket(&mut self, now: Instant, key: &RateKey) -> &mut Bucket {
        if self.buckets.len() >= BUCKETS_MAX && !self.buckets.contains_key(key) {
            self.evict(now, key);
        }
        self.buckets.entry(key.clone()).or_default()
    }

    /// Evicts token buckets to make space for a new one.
    ///
    /// Completely refilled buckets are removed first, because they limit no request.
    /// Finding them is slow, so that scan runs at most eight times per second. If there is still no
    /// space, an arbitrary bucket is evicted (the next after `key` in key order), which is
    /// unlikely to belong to a heavy user.
    fn evict(&mut self, now: Instant, key: &RateKey) {
        if self.last_sweep.is_none_or(|last| last + SECOND / 8 <= now) {
            self.last_sweep = Some(now);
            self.buckets.retain(|_, bucket| !bucket.tokens.is_full(now));
        }
        if self.buckets.len() >= BUCKETS_MAX {
            let next = self.buckets.range(key..).chain(&self.buckets).next();
            if let Some(next) = next.map(|(key, _)| key.clone()) {
                self.buckets.remove(&next);
            }
        }
    }
}

const SECOND: Duration = Duration::from_secs(1);
/// The maximum number of buckets in each worker, and of the node's buckets.
const BUCKETS_MAX: usize = 16_384;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::seed::Seed;
    use core::net::Ipv4Addr;

    fn limit(address: u32, most: u32, workers: u16) -> RateLimit {
        RateLimit {
            key: RateKey::Address(Ipv4Addr::from_bits(address).into()),
            requests_per_second: most,
            workers,
        }
    }

    #[test]
    fn rate_limit_allows_a_one_second_burst_and_then_a_steady_rate() {
        for most in [1, 3, 100, 1_000_000_000] {
            let mut rates = Rates::default();
            let mut now = Instant::from_nanos(5);
            let mut take = |now| rates.try_acquire(now, &limit(1, most, 1)) == Verdict::Allowed;
            let first = (0..most.min(1000)).filter(|_| take(now)).count();
            assert_eq!(first, usize::try_from(most.min(1000)).unwrap());
            if most > 1000 {
                continue;
            }
            assert!(!take(now) && !take(now), "{most}");
            now = now + SECOND / most;
            assert!(take(now) && !take(now), "{most}");
            now = now + SECOND;
            assert_eq!((0..=most).filter(|_| take(now)).count(), first, "{most}");
        }
    }

    /// Sends requests to random workers, faster than the limit allows. The workers exchange
    /// messages once per `interval` milliseconds.
    #[test]
    fn rate_limit_across_workers_overshoots_by_at_most_half_a_second() {
        let limits = [(2, 10), (2, 100), (8, 100), (16, 1_000), (64, 50)];
        for ((workers, most), interval) in
            limits.into_iter().flat_map(|limit| [(limit, 1), (limit, 200)])
        {
            let mut rng = Seed::from_u64(u64::from(workers)).into_rng();
            let mut all: Vec<Rates> = (0..workers).map(|_| Rates::default()).collect();
            let mut node = Rates::default();
            let mut taken = 0;
            for millisecond in 1..10_000 {
                let now = Instant::ZERO + Duration::from_millis(u64::from(millisecond));
                for _ in 0..10 {
                    let at = usize::try_from(rng.below(u64::from(workers))).unwrap();
                    let verdict = all[at].try_acquire(now, &limit(1, most, workers));
                    taken += u32::from(verdict == Verdict::Allowed);
                }
                if millisecond % interval == 0 {
                    synchronize(now, &mut node, &mut all);
                }
                let allowed = most + most * millisecond / 1000 + most / 2 + u32::from(workers);
                assert!(taken <= allowed, "{workers} {most}: {taken} after {millisecond} ms");
            }
            assert!(taken >= most * 10, "{workers} {most}: {taken}");
        }
    }

    fn synchronize(now: Instant, node: &mut Rates, workers: &mut [Rates]) {
        for worker in &mut *workers {
            for (key, spent) in worker.take_updates().into_iter().flatten() {
                worker.apply_receipt(now, &node.add_reported_usage(now, key, spent));
            }
        }
        for (key, filled) in node.take_updates().into_iter().flatten() {
            for worker in &mut *workers {
                worker.apply_update(now, &key, filled);
            }
        }
    }

    #[test]
    fn bucket_table_is_bounded_and_still_limits_heavy_clients() {
        let mut rates = Rates::default();
        let mut let_through = 0;
        for address in 0..200_000_u32 {
            let now = Instant::from_nanos(u64::from(address) * 1_000);
            assert_eq!(
                rates.try_acquire(now, &limit(address.reverse_bits(), 1, 1)),
                Verdict::Allowed
            );
            let_through += u32::from(rates.try_acquire(now, &limit(7, 10, 1)) == Verdict::Allowed);
            assert!(rates.buckets.len() <= BUCKETS_MAX);
        }
        assert!(let_through < 100, "{let_through}");
    }
}
