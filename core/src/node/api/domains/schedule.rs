//! When each domain is checked, within limits on the rate and concurrency of lookups.

use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::basics::token_bucket::TokenBucket;

/// The planned and running checks. Recent and older domains take turns, and so do the owners within
/// each group (round robin), so that no backlog delays another tenant's new domain.
#[derive(Default, Debug)]
pub(super) struct Schedule {
    plans: BTreeMap<Key, ScheduledCheck>,
    waiting: BTreeSet<(Instant, Key)>,
    recent_queue: Queue,
    older_queue: Queue,
    /// The running lookups by ID, with their timeouts.
    running: BTreeMap<u64, (Instant, Owner, Key)>,
    last_id: u64,
    rate_limit: TokenBucket,
    /// When the rate limit allows the next lookup.
    next_lookup_at: Instant,
}

/// The key of a domain's or claim's record.
type Key = Arc<str>;
type Owner = Arc<str>;

#[derive(Debug)]
struct ScheduledCheck {
    owner: Owner,
    deadline: Instant,
    /// The time from the next check to the one after it.
    interval: Duration,
}

/// Checks that are due.
#[derive(Default, Debug)]
struct Queue {
    checks: BTreeSet<(Owner, Instant, Key)>,
    /// The owner of the last check that was started.
    last_owner: Owner,
}

impl Schedule {
    /// Plans the next check of `key`, and the interval that follows that check.
    pub(super) fn plan_check(
        &mut self,
        key: &str,
        owner: &str,
        deadline: Instant,
        interval: Duration,
    ) {
        self.remove(key);
        let key = Key::from(key);
        self.waiting.insert((deadline, Arc::clone(&key)));
        self.plans.insert(key, ScheduledCheck { owner: owner.into(), deadline, interval });
    }

    pub(super) fn remove(&mut self, key: &str) {
        let Some((key, ScheduledCheck { owner, deadline, .. })) = self.plans.remove_entry(key)
        else {
            return;
        };
        self.waiting.remove(&(deadline, Arc::clone(&key)));
        let check = (owner, deadline, key);
        self.recent_queue.checks.remove(&check);
        self.older_queue.checks.remove(&check);
    }

    /// Starts a check if one is due and the limits allow it, and plans the following one. Intervals
    /// are multiplied by `stretch`.
    pub(super) fn start_due_check(&mut self, now: Instant, stretch: u32) -> Option<(u64, Key)> {
        self.running.retain(|_, (timeout, ..)| *timeout > now);
        while self.waiting.first().is_some_and(|(due, _)| *due <= now) {
            let (due, key) = self.waiting.pop_first()?;
            let ScheduledCheck { owner, interval, .. } = self.plans.get(&key)?;
            let queue = if *interval < RECENT_INTERVAL_LIMIT {
                &mut self.recent_queue
            } else {
                &mut self.older_queue
            };
            queue.checks.insert((Arc::clone(owner), due, key));
        }
        if now < self.next_lookup_at {
            return None;
        }
        let (owner, _, key) = self.next()?.clone();
        let interval = self.interval(&key)?;
        let queue = if interval < RECENT_INTERVAL_LIMIT {
            &mut self.recent_queue
        } else {
            &mut self.older_queue
        };
        queue.last_owner = Arc::clone(&owner);
        let longer = (interval * 5 / 4).min(PENDING_INTERVAL_MAX).max(interval);
        let stretch = if interval < RECENT_INTERVAL_LIMIT { 1 } else { stretch };
        self.plan_check(&key, &owner, now + interval * stretch, longer);
        self.rate_limit.take(now, LOOKUP_SPACING);
        self.next_lookup_at =
            now + self.rate_limit.time_until(now, LOOKUP_SPACING, LOOKUP_SPACING * BURST);
        self.last_id += 1;
        self.running.insert(self.last_id, (now + TIMEOUT, owner, Arc::clone(&key)));
        Some((self.last_id, key))
    }

    /// Ends a lookup, and returns its key unless the lookup has timed out.
    pub(super) fn finish(&mut self, id: u64) -> Option<Key> {
        self.running.remove(&id).map(|(.., key)| key)
    }

    pub(super) fn interval(&self, key: &str) -> Option<Duration> {
        self.plans.get(key).map(|plan| plan.interval)
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let timeout = self.running.values().next().map(|(timeout, ..)| *timeout);
        let due = self.waiting.first().map(|(due, _)| *due);
        [timeout, due, self.next().map(|_| self.next_lookup_at)].into_iter().flatten().min()
    }

    fn next(&self) -> Option<&(Owner, Instant, Key)> {
        // Name servers that never answer must not occupy all lookups.
        let is_busy = |owner: &Owner| {
            self.running.values().filter(|(_, other, _)| other == owner).count() >= PER_OWNER_MAX
        };
        let mut queues = [(&self.recent_queue, RUNNING_MAX), (&self.older_queue, RUNNING_MAX / 2)];
        if self.last_id % 2 == 1 {
            queues.reverse();
        }
        let mut queues = queues.into_iter().filter(|(_, most)| self.running.len() < *most);
        queues.find_map(|(queue, _)| {
            let turns = core::iter::successors(queue.next_after_owner(&queue.last_owner), |turn| {
                queue.next_after_owner(&turn.0)
            });
            turns.take(self.running.len() / PER_OWNER_MAX + 1).find(|turn| !is_busy(&turn.0))
        })
    }
}

impl Queue {
    /// Returns the oldest check of the owner whose turn follows that of `owner`.
    fn next_after_owner(&self, owner: &str) -> Option<&(Owner, Instant, Key)> {
        let first = self.checks.first()?;
        let successor = (Owner::from(format!("{owner}\0")), Instant::ZERO, Key::default());
        self.checks.range(successor..).next().or(Some(first))
    }
}

/// The first interval between the checks of a domain that lacks a record.
pub(super) const INITIAL_INTERVAL: Duration = Duration::from_secs(2);
/// The interval between DNS checks from which a domain no longer counts as recent. The backoff
/// reaches this interval after a minute.
pub(super) const RECENT_INTERVAL_LIMIT: Duration = Duration::from_secs(15);
const PENDING_INTERVAL_MAX: Duration = Duration::from_mins(15);
/// The interval between the checks of a domain that leads to the cluster.
pub(super) const VERIFIED_INTERVAL: Duration = Duration::from_hours(6);
/// The average time between two lookups, after a burst.
const LOOKUP_SPACING: Duration = Duration::from_millis(50);
const BURST: u32 = 20;
const RUNNING_MAX: usize = 16;
const PER_OWNER_MAX: usize = 2;
/// The time after which a lookup is abandoned. It exceeds the usual timeouts of resolvers.
const TIMEOUT: Duration = Duration::from_mins(2);
