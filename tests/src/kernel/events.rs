//! The event queue of the discrete-event simulation.

use pico_core::Instant;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// A priority queue of events, ordered by time and then by insertion order.
///
/// The heap holds only small keys. The events are stored separately, so reordering never moves
/// them.
#[derive(Debug)]
pub(super) struct Events<E> {
    heap: BinaryHeap<Reverse<(Instant, u64, usize)>>,
    what: Vec<Option<E>>,
    free: Vec<usize>,
    serial: u64,
}

impl<E> Events<E> {
    /// Creates an empty queue.
    pub(super) const fn new() -> Self {
        Self { heap: BinaryHeap::new(), what: Vec::new(), free: Vec::new(), serial: 0 }
    }

    /// Schedules `event` for time `at`.
    pub(super) fn add(&mut self, at: Instant, event: E) {
        self.serial += 1;
        let place = self.free.pop().unwrap_or_else(|| {
            self.what.push(None);
            self.what.len() - 1
        });
        self.what[place] = Some(event);
        self.heap.push(Reverse((at, self.serial, place)));
    }

    /// Returns the time of the next event.
    pub(super) fn next_at(&self) -> Option<Instant> {
        self.heap.peek().map(|Reverse((at, _, _))| *at)
    }

    /// Removes and returns the next event with its time.
    pub(super) fn pop(&mut self) -> Option<(Instant, E)> {
        let Reverse((at, _, place)) = self.heap.pop()?;
        self.free.push(place);
        let event = self.what[place].take().expect("every heap entry has its event");
        Some((at, event))
    }
}

impl<E> Default for Events<E> {
    fn default() -> Self {
        Self::new()
    }
}
