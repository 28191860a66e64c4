//! A ring buffer of the most recent entries (ops) of an endpoint log.

use super::Op;
use crate::basics::prelude::*;
use core::iter::Zip;
use core::ops::RangeInclusive;

/// Limits on the recent log entries that a replica retains, so that other nodes can catch up from
/// them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RingLimits {
    /// The maximum total encoded size ([`Op::wire_bytes`]) of the retained log entries. A node that
    /// is further behind is better served by a snapshot.
    ///
    /// In memory, an entry takes 24 bytes plus its endpoint name. The name is at most 21 bytes
    /// larger than on the wire and may be shared with the replica's state.
    pub bytes: usize,
    /// The maximum number of retained log entries.
    pub ops: usize,
}

impl RingLimits {
    /// The default limit on the total encoded size, in bytes.
    pub const BYTES: usize = 512 * 1024;
    /// The default limit on the number of retained log entries: three seconds' worth at a peak rate
    /// of 5,000 entries per second.
    pub const OPS: usize = 16 * 1024;
}

impl Default for RingLimits {
    fn default() -> Self {
        Self { bytes: Self::BYTES, ops: Self::OPS }
    }
}

/// A ring buffer of the most recent entries of an endpoint log.
#[derive(Clone, Debug)]
pub(super) struct Ring {
    ops: VecDeque<Op>,
    bytes: usize,
    head: u64,
    limits: RingLimits,
}

/// An iterator over log entries and their sequence numbers.
pub(super) type SequencedOps<'a> =
    Zip<RangeInclusive<u64>, alloc::collections::vec_deque::Iter<'a, Op>>;

impl Ring {
    /// Creates an empty ring for a log whose last sequence number is `head`.
    pub(super) fn new(head: u64, limits: RingLimits) -> Self {
        Self { ops: VecDeque::new(), bytes: 0, head, limits }
    }

    /// Appends the next log entry, and evicts the oldest entries that exceed the limits.
    pub(super) fn push(&mut self, op: Op) {
        self.head = self.head.checked_add(1).expect("a log has fewer than 2^64 ops");
        // Make room first, or one entry beyond the limit would double the buffer's capacity.
        if self.ops.len() == self.limits.ops {
            self.evict_oldest();
        }
        self.bytes += op.wire_bytes();
        self.ops.push_back(op);
        self.trim();
    }

    /// Replaces the retention limits, and evicts the oldest log entries that exceed them.
    pub(super) fn set_limits(&mut self, limits: RingLimits) {
        self.limits = limits;
        self.trim();
    }

    /// Returns the sequence number of the last log entry.
    pub(super) fn head(&self) -> u64 {
        self.head
    }

    /// Returns the ring's retention limits.
    pub(super) fn limits(&self) -> RingLimits {
        self.limits
    }

    /// Returns the sequence number just before the oldest retained log entry.
    pub(super) fn last_evicted_sequence(&self) -> u64 {
        let held = u64::try_from(self.ops.len()).expect("the ring's length fits in a u64");
        self.head.checked_sub(held).expect("the head is at least the number of retained ops")
    }

    /// Returns the log entries after sequence number `seq`, or `None` if any of them has been
    /// evicted.
    pub(super) fn ops_after(&self, seq: u64) -> Option<SequencedOps<'_>> {
        let seq = seq.min(self.head);
        let skipped = usize::try_from(seq.checked_sub(self.last_evicted_sequence())?);
        let skipped = skipped.expect("the offset is within the ring");
        Some((seq.saturating_add(1)..=u64::MAX).zip(self.ops.range(skipped..)))
    }

    fn trim(&mut self) {
        while self.ops.len() > self.limits.ops || self.bytes > self.limits.bytes {
            self.evict_oldest();
        }
    }

    fn evict_oldest(&mut self) {
        self.bytes -= self.ops.pop_front().map_or(0, |op| op.wire_bytes());
    }
}
