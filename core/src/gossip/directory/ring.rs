//! A ring buffer of a replica's most recent ops.

use super::Op;
use alloc::collections::VecDeque;
use core::iter::Zip;
use core::ops::RangeInclusive;

/// Limits on the recent ops that a replica retains to serve to other nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RingLimits {
    /// The maximum total encoded size ([`Op::wire_bytes`]) of the retained ops. Beyond this, a
    /// snapshot is the better transfer. In memory an op takes 24 bytes plus its endpoint name,
    /// which is at most 21 bytes larger than on the wire and may be shared with the replica's
    /// state.
    pub bytes: usize,
    /// The maximum number of retained ops.
    pub ops: usize,
}

impl RingLimits {
    /// The default limit on the total encoded size, in bytes.
    pub const BYTES: usize = 512 * 1024;
    /// The default limit on the number of ops: three seconds at a peak rate of 5,000 ops per
    /// second.
    pub const OPS: usize = 16 * 1024;
}

impl Default for RingLimits {
    fn default() -> Self {
        Self { bytes: Self::BYTES, ops: Self::OPS }
    }
}

/// The most recent ops of a log, ending at its head.
#[derive(Clone, Debug)]
pub(super) struct Ring {
    ops: VecDeque<Op>,
    bytes: usize,
    head: u64,
    limits: RingLimits,
}

/// An iterator over ops and their sequence numbers.
pub(super) type Numbered<'a> =
    Zip<RangeInclusive<u64>, alloc::collections::vec_deque::Iter<'a, Op>>;

impl Ring {
    /// Creates an empty ring for a log whose last sequence number is `head`.
    pub(super) fn new(head: u64, limits: RingLimits) -> Self {
        Self { ops: VecDeque::new(), bytes: 0, head, limits }
    }

    /// Appends the next op, and evicts the oldest ops that exceed the limits.
    pub(super) fn push(&mut self, op: Op) {
        self.head = self.head.checked_add(1).expect("a log has fewer than 2^64 ops");
        self.bytes += op.wire_bytes();
        self.ops.push_back(op);
        self.trim();
    }

    /// Replaces the limits, and evicts the oldest ops that exceed them.
    pub(super) fn limit(&mut self, limits: RingLimits) {
        self.limits = limits;
        self.trim();
    }

    /// Returns the sequence number of the last op.
    pub(super) fn head(&self) -> u64 {
        self.head
    }

    /// Returns the ring's retention limits.
    pub(super) fn limits(&self) -> RingLimits {
        self.limits
    }

    /// Returns the sequence number just before the oldest retained op.
    pub(super) fn floor(&self) -> u64 {
        let held = u64::try_from(self.ops.len()).expect("the ring's length fits in a u64");
        self.head.checked_sub(held).expect("the head is at least the number of retained ops")
    }

    /// Returns the ops after `seq`, or `None` if any of them has been evicted.
    pub(super) fn after(&self, seq: u64) -> Option<Numbered<'_>> {
        let seq = seq.min(self.head);
        let skipped = usize::try_from(seq.checked_sub(self.floor())?);
        let skipped = skipped.expect("the offset is within the ring");
        Some((seq.saturating_add(1)..=u64::MAX).zip(self.ops.range(skipped..)))
    }

    fn trim(&mut self) {
        while self.ops.len() > self.limits.ops || self.bytes > self.limits.bytes {
            let Some(op) = self.ops.pop_front() else { return };
            self.bytes -= op.wire_bytes();
        }
    }
}
