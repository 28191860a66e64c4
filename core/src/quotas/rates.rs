//! How fast somebody asks.
//!
//! Whoever may ask for so much in a second has a bucket that a second fills, and each request takes
//! its part of it. What was taken is told as the time in which the bucket is full again (the
//! theoretical arrival time of GCRA, ITU-T I.371). A node and its workers keep such buckets, and the
//! worker's has what came by it. When that is notable it tells the node, which knows what all have
//! let through, and tells them when that is too much.

use super::Claim;
use crate::time::Instant;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

/// What was asked for of late, by so many at most.
#[derive(Default, Debug)]
pub(crate) struct Rates {
    buckets: BTreeMap<Claim, Bucket>,
    /// What others are to be told.
    news: Vec<(Claim, Duration)>,
    /// When those with full buckets were forgotten last.
    swept: Option<Instant>,
}

#[derive(Clone, Copy, Default, Debug)]
struct Bucket {
    /// When it is full again.
    full: Instant,
    /// What was taken of it since others were told.
    untold: Duration,
}

impl Rates {
    /// Takes a request's part of a bucket at one of so many workers, if it is there: `most` requests
    /// take a second.
    pub(crate) fn take(&mut self, now: Instant, claim: &Claim, most: u32, workers: u16) -> bool {
        let part = SECOND / most.max(1);
        let bucket = self.bucket(now, claim);
        let full = bucket.full.max(now) + part;
        if full > now + SECOND {
            return false;
        }
        bucket.full = full;
        bucket.untold += part;
        // Together, the workers keep to themselves a quarter of what fills the bucket.
        if workers > 1 && bucket.untold * u32::from(workers) * 4 >= SECOND {
            let untold = core::mem::take(&mut bucket.untold);
            self.news.push((claim.clone(), untold));
        }
        true
    }

    /// A worker has let so much through. If all together have let too much through, they are to be told
    /// how long it takes until the bucket is full; not each time.
    pub(crate) fn add(&mut self, now: Instant, claim: &Claim, spent: Duration) {
        let bucket = self.bucket(now, claim);
        bucket.full = bucket.full.max(now) + spent;
        bucket.untold += spent;
        if bucket.full > now + SECOND && bucket.untold * 8 >= SECOND {
            bucket.untold = Duration::ZERO;
            let filled = bucket.full - now;
            self.news.push((claim.clone(), filled));
        }
    }

    /// It takes so long until this bucket is full, whatever was taken of it here.
    pub(crate) fn hear(&mut self, now: Instant, claim: &Claim, filled: Duration) {
        let bucket = self.bucket(now, claim);
        bucket.full = bucket.full.max(now + filled);
    }

    /// What others are to be told, if anything is.
    pub(crate) fn news(&mut self) -> Option<Vec<(Claim, Duration)>> {
        (!self.news.is_empty()).then(|| core::mem::take(&mut self.news))
    }

    fn bucket(&mut self, now: Instant, claim: &Claim) -> &mut Bucket {
        if self.buckets.len() >= BUCKETS_MAX && !self.buckets.contains_key(claim) {
            self.make_room(now, claim);
        }
        self.buckets.entry(claim.clone()).or_default()
    }

    /// Forgets full buckets, which say nothing; that takes long, so it is done now and then. In between
    /// somebody has to go who is not likely to be the one who asks for much.
    fn make_room(&mut self, now: Instant, claim: &Claim) {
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
/// Those whose requests are counted at once, by each worker and by the node.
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

    /// Clients ask any workers, as fast as they like.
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
                    for (claim, spent) in all[at].news().into_iter().flatten() {
                        node.add(now, &claim, spent);
                    }
                }
                for (claim, filled) in node.news().into_iter().flatten() {
                    for worker in &mut all {
                        worker.hear(now, &claim, filled);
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
