//! Timer collections that expose many keyed timers to the driver as a single deadline.

use crate::basics::prelude::*;
use crate::basics::time::Instant;
use alloc::collections::BinaryHeap;
use core::cmp::Reverse;

/// A small set of timers with at most one timer per key, which rules out stale timers.
///
/// Setting and clearing are linear in the number of timers, which suits the few timers of one
/// connection. For many keys, use [`TimerQueue`].
#[derive(Clone, Debug)]
pub struct Timers<K> {
    /// The first timer, stored inline because there is usually only one.
    first: Option<(K, Instant)>,
    /// The remaining timers. Empty if `first` is `None`.
    others: Vec<(K, Instant)>,
}

impl<K: Copy + Ord> Timers<K> {
    /// Creates an empty timer set.
    pub const fn new() -> Self {
        Self { first: None, others: Vec::new() }
    }

    /// Sets the timer `key` to expire at `at`, replacing any previous deadline.
    pub fn set(&mut self, key: K, at: Instant) {
        if self.first.is_none_or(|(k, _)| k == key) {
            self.first = Some((key, at));
        } else if let Some((_, old)) = self.others.iter_mut().find(|(k, _)| *k == key) {
            *old = at;
        } else {
            self.others.push((key, at));
        }
    }

    /// Cancels the timer `key`.
    pub fn clear(&mut self, key: K) {
        if self.first.is_some_and(|(k, _)| k == key) {
            self.first = self.others.pop();
        } else if let Some(at) = self.others.iter().position(|(k, _)| *k == key) {
            self.others.swap_remove(at);
        }
    }

    /// Cancels all timers.
    pub fn clear_all(&mut self) {
        *self = Self::new();
    }

    /// Returns the deadline of the timer `key`, if it is set.
    pub fn get(&self, key: K) -> Option<Instant> {
        self.iter().find(|(k, _)| *k == key).map(|(_, at)| *at)
    }

    /// Returns the earliest deadline of all timers.
    pub fn deadline(&self) -> Option<Instant> {
        self.iter().map(|(_, at)| *at).min()
    }

    /// Removes and returns the earliest timer that has expired at `now`. Ties go to the smallest
    /// key.
    pub fn pop(&mut self, now: Instant) -> Option<K> {
        let (key, at) = self.iter().copied().min_by_key(|(k, at)| (*at, *k))?;
        if at > now {
            return None;
        }
        self.clear(key);
        Some(key)
    }

    fn iter(&self) -> impl Iterator<Item = &(K, Instant)> {
        self.first.iter().chain(&self.others)
    }
}

impl<K: Copy + Ord> Default for Timers<K> {
    fn default() -> Self {
        Self::new()
    }
}

/// A timer queue that tracks the deadlines of many child state machines in a binary heap.
///
/// When a child's deadline moves later, its entry is left in place and rescheduled once the old
/// deadline expires. That costs one early tick, which has no effect on a state machine, and avoids
/// a heap operation on every request.
#[derive(Clone, Debug)]
pub struct TimerQueue<K> {
    heap: BinaryHeap<Reverse<(Instant, K)>>,
    deadline_by_key: BTreeMap<K, Instant>,
}

impl<K: Copy + Ord> TimerQueue<K> {
    /// Creates an empty timer queue.
    pub const fn new() -> Self {
        Self { heap: BinaryHeap::new(), deadline_by_key: BTreeMap::new() }
    }

    /// Schedules a tick for `key` at `at`. Does nothing if `at` is `None` or an earlier tick is
    /// already scheduled.
    pub fn schedule(&mut self, key: K, at: Option<Instant>) {
        let Some(at) = at else { return };
        if self.deadline_by_key.get(&key).is_none_or(|old| at < *old) {
            self.deadline_by_key.insert(key, at);
            self.heap.push(Reverse((at, key)));
            self.compact();
        }
    }

    /// Rebuilds the heap once most of its entries are stale, which bounds it to about twice the
    /// number of live entries.
    fn compact(&mut self) {
        if self.heap.len() > COMPACT_MIN.max(self.deadline_by_key.len().saturating_mul(2)) {
            self.heap = self.deadline_by_key.iter().map(|(key, at)| Reverse((*at, *key))).collect();
        }
    }

    /// Cancels the tick for `key`. Its stale heap entries do not cause wakeups.
    pub fn forget(&mut self, key: K) {
        if self.deadline_by_key.remove(&key).is_some() {
            self.pop_stale();
        }
    }

    /// Pops stale entries off the top of the heap.
    fn pop_stale(&mut self) {
        while let Some(Reverse((at, key))) = self.heap.peek()
            && self.deadline_by_key.get(key) != Some(at)
        {
            self.heap.pop();
        }
    }

    /// Returns the number of keys with a scheduled tick.
    pub(crate) fn len(&self) -> usize {
        self.deadline_by_key.len()
    }

    /// Removes and returns a key whose deadline has expired at `now`. Tick that child, then pass
    /// its new deadline to [`schedule`](Self::schedule).
    pub fn pop(&mut self, now: Instant) -> Option<K> {
        // The top entry is never stale, because `forget` and `pop` both remove stale entries from
        // the top.
        let Reverse((at, key)) = *self.heap.peek()?;
        if at > now {
            return None;
        }
        self.heap.pop();
        self.deadline_by_key.remove(&key);
        self.pop_stale();
        Some(key)
    }

    /// Returns the earliest scheduled deadline.
    pub fn deadline(&self) -> Option<Instant> {
        self.heap.peek().map(|Reverse((at, _))| *at)
    }
}

/// Heaps up to this size are too small to be worth rebuilding.
const COMPACT_MIN: usize = 64;

impl<K: Copy + Ord> Default for TimerQueue<K> {
    fn default() -> Self {
        Self::new()
    }
}
