//! Request rate limiting with token buckets.
//!
//! Each rate limit has a bucket that refills in one second, and each request takes an equal part of
//! it. A bucket is stored as the time at which it is full again (the theoretical arrival time of
//! GCRA, ITU-T I.371).
//!
//! Each worker has its own buckets for the requests that it handles, and reports significant usage
//! to the control plane. The control plane sums the reports in its own buckets, and notifies all
//! workers when the total exceeds the limit.

use super::Claim;
use crate::time::Instant;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

/// A bounded set of token buckets, one for each recently active owner and rate limit.
#[derive(Default, Debug)]
pub(crate) struct Rates {
    buckets: BTreeMap<Claim, Bucket>,
    /// Updates that have yet to be sent to the control plane or the workers.
    updates: Vec<(Claim, Duration)>,
    /// When full buckets were last removed.
    swept: Option<Instant>,
}

#[derive(Clone, Copy, Default, Debug)]
struct Bucket {
    /// When the bucket is full again.
    full: Instant,
    /// The usage since the last report, as refill time.
    unreported: Duration,
}

impl Rates {
    /// Takes one request from a worker's bucket, and returns whether the request is allowed. `most`
    /// is the limit in requests per second, which `workers` workers share.
    pub(crate) fn take(&mut self, now: Instant, claim: &Claim, most: u32, workers: u16) -> bool {
        let part = SECOND / most.max(1);
        let bucket = self.bucket(now, claim);
        let full = bucket.full.max(now) + part;
        if full > now + SECOND {
            return false;
        }
        bucket.full = full;
        bucket.unreported += part;
        // Report early enough that all workers together have at most a quarter of a bucket
        // unreported.
        if workers > 1 && bucket.unreported * u32::from(workers) * 4 >= SECOND {
            let unreported = core::mem::take(&mut bucket.unreported);
            self.updates.push((claim.clone(), unreported));
        }
        true
    }

    /// Adds a worker's reported usage to the control plane's bucket. If the total exceeds the
    /// limit, queues an update for the workers, at most once per eighth of a bucket of reported
    /// usage.
    pub(crate) fn add(&mut self, now: Instant, claim: &Claim, spent: Duration) {
        let bucket = self.bucket(now, claim);
        bucket.full = bucket.full.max(now) + spent;
        bucket.unreported += spent;
        if bucket.full > now + SECOND && bucket.unreported * 8 >= SECOND {
            bucket.unreported = Duration::ZERO;
            let filled = bucket.full - now;
            self.updates.push((claim.clone(), filled));
        }
    }

    /// Applies an update from the control plane: the bucket needs at least `filled` to be full
    /// again.
    pub(crate) fn apply_update(&mut self, now: Instant, claim: &Claim, filled: Duration) {
        let bucket = self.bucket(now, claim);
        bucket.full = bucket.full.max(now + filled);
    }

    /// Takes the queued updates, if there are any.
    pub(crate) fn take_updates(&mut self) -> Option<Vec<(Claim, Duration)>> {
        (!self.updates.is_empty()).then(|| core::mem::take(&mut self.updates))
    }

    fn bucket(&mut self, now: Instant, claim: &Claim) -> &mut Bucket {
        if self.buckets.len() >= BUCKETS_MAX && !self.buckets.contains_key(claim) {
            self.evict(now, claim);
        }
        self.buckets.entry(claim.clone()).or_default()
    }

    /// Frees a slot for a new bucket.
    ///
    /// Full buckets hold no information and are removed first, but the scan is slow, so it runs at
    /// most eight times per second. Otherwise the bucket that follows `claim` in key order is
    /// evicted, which is unlikely to belong to a heavy user.
    fn evict(&mut self, now: Instant, claim: &Claim) {
        if self.swept.is_none_or(|last| last + SECOND / 8 <= now) {
            self.swept = Some(now);
            self.buckets.retain(|_, bucket| bucket.full > now);
        }
        if self.buckets.len() >= BUCKETS_MAX {
            let next = self.buckets.range(claim..).chain(&self.buckets).next();
            if let Some(next) = next.map(|(claim, _)| claim.clone()) {
                self.buckets.remove(&next);
            }
        }
    }
}

const SECOND: Duration = Duration::from_secs(1);
/// The maximum number of buckets in each worker and in the control plane.
const BUCKETS_MAX: usize = 16_384;

#[cfg(test)]
mod tests {
    use super::super::{Owner, Quota};
    use super::*;
    use crate::seed::Seed;
    use core::net::Ipv4Addr;

    fn claim(address: u32) -> Claim {
        let owner = Owner::Address(Ipv4Addr::from_bits(address).into());
        Claim { quota: Quota::AddressRequests, owner }
    }

    #[test]
    fn as_many_as_a_second_allows_come_at_once_and_then_one_by_one() {
        for most in [1, 3, 100, 1_000_000_000] {
            let (mut rates, mut now) = (Rates::default(), Instant::from_nanos(5));
            let mut take = |now| rates.take(now, &claim(1), most, 1);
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

    /// Sends requests to random workers, faster than the limit allows.
    #[test]
    fn workers_together_let_through_what_one_would_and_half_of_a_second_more() {
        for (workers, most) in [(2, 10), (2, 100), (8, 100), (16, 1_000), (64, 50)] {
            let mut dice = Seed::from_u64(u64::from(workers)).roll();
            let mut all: Vec<Rates> = (0..workers).map(|_| Rates::default()).collect();
            let (mut node, mut taken) = (Rates::default(), 0);
            for millisecond in 0..10_000 {
                let now = Instant::ZERO + Duration::from_millis(millisecond);
                for _ in 0..10 {
                    let at = usize::try_from(dice.below(u64::from(workers))).unwrap();
                    taken += u32::from(all[at].take(now, &claim(1), most, workers));
                    for (claim, spent) in all[at].take_updates().into_iter().flatten() {
                        node.add(now, &claim, spent);
                    }
                }
                for (claim, filled) in node.take_updates().into_iter().flatten() {
                    for worker in &mut all {
                        worker.apply_update(now, &claim, filled);
                    }
                }
                let seconds = u32::try_from(millisecond / 1000).unwrap();
                let allowed = most * (seconds + 2) + most / 2 + u32::from(workers);
                assert!(taken <= allowed, "{workers} {most}: {taken} after {millisecond} ms");
            }
            assert!(taken >= most * 10, "{workers} {most}: {taken}");
        }
    }

    #[test]
    fn what_is_kept_is_bounded_and_who_asks_for_much_is_known_all_the_same() {
        let (mut rates, mut let_through) = (Rates::default(), 0);
        for address in 0..200_000_u32 {
            let now = Instant::from_nanos(u64::from(address) * 1_000);
            assert!(rates.take(now, &claim(address.reverse_bits()), 1, 1));
            let_through += u32::from(rates.take(now, &claim(7), 10, 1));
            assert!(rates.buckets.len() <= BUCKETS_MAX);
        }
        assert!(let_through < 100, "{let_through}");
    }
}
