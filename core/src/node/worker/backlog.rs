//! Spreads the work that one change causes for many tunnels over several turns of the event loop.
//!
//! Closing a tunnel or writing to it takes system calls, so doing that for thousands of tunnels at
//! once would delay all requests.

use crate::basics::id::ConnId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;

/// The work that a worker has yet to do for its agents' tunnels.
#[derive(Default, Debug)]
pub(super) struct Backlog {
    /// The tasks in the order of their arrival, so that frequent changes starve no tunnel.
    queue: VecDeque<(ConnId, Task)>,
    /// The same tasks. A tunnel has each at most once, which bounds the queue.
    queued: BTreeSet<(ConnId, Task)>,
    next_batch: Option<Instant>,
}

/// What to do for one tunnel.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Task {
    /// Perform the actions of a tunnel that has already applied a change. A tunnel that has lost its
    /// access carries nothing in the meantime, because any input makes the worker poll it.
    Poll,
    SendUrls,
    ReverifyToken,
}

impl Backlog {
    pub(super) fn push(&mut self, conn: ConnId, task: Task) {
        if self.queued.insert((conn, task)) {
            self.queue.push_back((conn, task));
        }
    }

    /// Returns the next tasks, unless the pause after a batch still lasts.
    pub(super) fn take_batch(&mut self, now: Instant) -> Vec<(ConnId, Task)> {
        if self.next_batch.is_some_and(|due| now < due) {
            return Vec::new();
        }
        let batch: Vec<_> = self.queue.drain(..self.queue.len().min(BATCH_MAX)).collect();
        for task in &batch {
            self.queued.remove(task);
        }
        if self.queue.is_empty() {
            *self = Self::default();
        } else {
            self.next_batch = Some(now + BATCH_INTERVAL);
        }
        batch
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(super) const fn deadline(&self) -> Option<Instant> {
        self.next_batch
    }
}

/// The number of tasks in one batch. Closing a tunnel takes in the order of 50 microseconds.
const BATCH_MAX: usize = 64;
/// The time between the starts of two batches, which is the resolution of the runtimes' timers.
const BATCH_INTERVAL: Duration = Duration::from_millis(1);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::worker::test_kit::conns;

    #[test]
    fn repeated_change_neither_grows_the_backlog_nor_starves_the_last_tunnels() {
        let all = conns::<{ 2 * BATCH_MAX }>();
        let mut backlog = Backlog::default();
        let mut served = Vec::new();
        for now in [Instant::ZERO, Instant::ZERO, Instant::ZERO + BATCH_INTERVAL] {
            for conn in all {
                backlog.push(conn, Task::ReverifyToken);
            }
            assert_eq!(backlog.queue.len(), all.len());
            served.extend(backlog.take_batch(now).into_iter().map(|(conn, _)| conn));
        }
        assert_eq!(served, all);
    }
}
