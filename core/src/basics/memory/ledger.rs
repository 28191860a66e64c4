//! Measures the data that a worker's connections hold, and selects the calls to reset.
//!
//! The ledger asks the connections that have changed to list their buffers, so a new kind of buffer
//! must appear in its connection's `list_buffers`. Charging bytes as they move would cost
//! instructions in every request, and charging streams would miss a response that has arrived
//! completely but is not read.

use super::{Account, MemoryBudget, Pressure};
use crate::basics::id::StreamId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use core::cmp::Reverse;

/// One worker's record of buffered data. `K` identifies a holder of buffers, such as a connection.
///
/// Charging each byte as it moves would slow down every request. Instead the worker measures the
/// holders that have changed after each small fraction of the budget has arrived, and measures all
/// holders of data at regular intervals.
#[derive(Debug)]
pub(crate) struct Ledger<K> {
    budget: MemoryBudget,
    charges: BTreeMap<K, BTreeMap<BufferOwner, Charge>>,
    /// The holders that have changed since the last measurement.
    changed: Vec<K>,
    /// The number of bytes that have arrived since the last measurement.
    received: usize,
    /// The value of `received` at which the next measurement is scheduled or brought forward.
    next_checkpoint: usize,
    deadline: Option<Instant>,
    /// When all holders were last measured.
    surveyed_at: Instant,
}

/// The data that one call, or the connection itself, holds on a connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Buffer {
    pub(crate) owner: BufferOwner,
    /// The account of the call's endpoint. A buffer without an account is never reset.
    pub(crate) account: Option<Account>,
    pub(crate) bytes: usize,
    /// A counter that changes whenever the call transfers data.
    pub(crate) progress: u64,
}

/// Identifies a buffer among those of its holder.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum BufferOwner {
    /// The buffers that all calls of the connection share.
    Connection,
    /// The buffers of the call with this serial number.
    Call(u64),
    /// The send queue of a tunnel's stream.
    Stream(StreamId),
}

#[derive(Debug)]
struct Charge {
    buffer: Buffer,
    unchanged_since: Instant,
}

/// The holders that the worker must measure now, and pass to [`Ledger::record`].
#[derive(Debug)]
pub(crate) struct Measurement<K> {
    pub(crate) holders: Vec<K>,
    is_complete: bool,
}

impl Buffer {
    /// Describes the buffers that belong to no call.
    pub(crate) const fn shared(bytes: usize) -> Self {
        Self { owner: BufferOwner::Connection, account: None, bytes, progress: 0 }
    }

    /// Describes the buffers of a call that has not started or has ended. All such buffers share an
    /// account, as if they belonged to one tenant.
    pub(crate) fn unattributed(serial: u64, bytes: usize) -> Self {
        let account = Some(Account::default());
        Self { owner: BufferOwner::Call(serial), account, bytes, progress: 0 }
    }
}

impl<K: Copy + Ord> Ledger<K> {
    pub(crate) fn new(now: Instant, budget: &MemoryBudget) -> Self {
        Self {
            budget: budget.clone(),
            charges: BTreeMap::new(),
            changed: Vec::new(),
            received: 0,
            next_checkpoint: UNMEASURED_BYTES_MAX,
            deadline: None,
            surveyed_at: now,
        }
    }

    /// Records that `count` bytes have arrived from a socket or from another worker.
    #[inline]
    pub(crate) fn on_received(&mut self, now: Instant, count: usize) {
        self.received = self.received.saturating_add(count);
        if self.received >= self.next_checkpoint {
            self.schedule(now);
        }
    }

    /// Includes a holder in the next measurement.
    #[inline(never)]
    pub(crate) fn on_changed(&mut self, now: Instant, holder: K) {
        self.changed.push(holder);
        // Holders that receive nothing must not make the list grow without bound.
        self.on_received(now, 64);
    }

    /// Starts a measurement, if one is due.
    pub(crate) fn begin_measurement(&mut self, now: Instant) -> Option<Measurement<K>> {
        self.deadline.take_if(|deadline| *deadline <= now)?;
        let mut holders = core::mem::take(&mut self.changed);
        let is_complete = now.since(self.surveyed_at) >= SURVEY_INTERVAL
            || self.budget.pressure() == Pressure::Critical;
        if is_complete {
            self.surveyed_at = now;
            holders.extend(self.charges.keys());
        }
        holders.sort_unstable();
        holders.dedup();
        Some(Measurement { holders, is_complete })
    }

    /// Replaces the charges of a holder. A holder that no longer exists has no buffers.
    pub(crate) fn record(&mut self, now: Instant, holder: K, buffers: &[Buffer]) {
        let mut previous = self.charges.remove(&holder).unwrap_or_default();
        let mut current = BTreeMap::new();
        for buffer in buffers.iter().filter(|buffer| buffer.bytes > 0) {
            let old = previous.remove(&buffer.owner);
            let is_unchanged = |old: &&Charge| {
                old.buffer.bytes == buffer.bytes && old.buffer.progress == buffer.progress
            };
            let unchanged_since =
                old.as_ref().filter(is_unchanged).map_or(now, |old| old.unchanged_since);
            self.replace_charge(old.map(|old| old.buffer), buffer);
            current.insert(buffer.owner, Charge { buffer: *buffer, unchanged_since });
        }
        for charge in previous.values() {
            self.release(charge);
        }
        if !current.is_empty() {
            self.charges.insert(holder, current);
        }
    }

    /// Ends a measurement, and returns the buffers whose calls the worker must reset.
    pub(crate) fn end_measurement(
        &mut self,
        now: Instant,
        measurement: &Measurement<K>,
    ) -> Vec<(K, BufferOwner)> {
        let pressure = self.budget.pressure();
        let victims = if measurement.is_complete && pressure > Pressure::Normal {
            self.select_victims(now, pressure)
        } else {
            Vec::new()
        };
        self.received = 0;
        self.next_checkpoint = UNMEASURED_BYTES_MAX;
        if !measurement.is_complete && pressure == Pressure::Critical {
            self.deadline = Some(now);
        } else if !self.charges.is_empty() {
            self.deadline = Some(self.surveyed_at + SURVEY_INTERVAL);
        }
        victims
    }

    /// Returns when the next measurement is due.
    pub(crate) const fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    #[cold]
    fn schedule(&mut self, now: Instant) {
        let step = self.budget.buffered_bytes_max() / MEASUREMENTS_PER_BUDGET;
        if self.received >= step {
            self.deadline = Some(now);
            self.next_checkpoint = usize::MAX;
        } else {
            self.deadline.get_or_insert(now + SURVEY_INTERVAL);
            self.next_checkpoint = step;
        }
    }

    /// Selects calls of the largest tenants until enough memory is free: first the stalled calls,
    /// and then, under critical pressure, the others. Larger buffers come first, so that few calls
    /// are reset.
    fn select_victims(&mut self, now: Instant, pressure: Pressure) -> Vec<(K, BufferOwner)> {
        let mut candidates = Vec::new();
        for (holder, charges) in &self.charges {
            for (owner, charge) in charges {
                let is_active = now.since(charge.unchanged_since) < STALL_THRESHOLD;
                if let Some(account) = charge.buffer.account
                    && (!is_active || pressure == Pressure::Critical)
                {
                    let rank = (is_active, Reverse(charge.buffer.bytes), charge.unchanged_since);
                    candidates.push((rank, account, *holder, *owner));
                }
            }
        }
        candidates.sort_by_key(|(rank, ..)| *rank);
        let mut largest = self.budget.largest();
        let mut victims = Vec::new();
        for ((is_active, ..), account, holder, owner) in candidates {
            let target = if is_active { Pressure::Severe } else { Pressure::Normal };
            if self.budget.buffered_bytes() <= self.budget.threshold(target) {
                break;
            }
            if self.budget.is_among_largest(account, largest)
                && let Some(charge) = self.charges.get_mut(&holder).and_then(|of| of.remove(&owner))
            {
                self.release(&charge);
                victims.push((holder, owner));
                largest = self.budget.largest();
            }
        }
        victims
    }

    fn replace_charge(&self, old: Option<Buffer>, new: &Buffer) {
        match old {
            Some(old) if old.account == new.account => {
                self.budget.recharge_buffered(new.account, old.bytes, new.bytes);
            }
            Some(old) => {
                self.budget.recharge_buffered(old.account, old.bytes, 0);
                self.budget.recharge_buffered(new.account, 0, new.bytes);
            }
            None => self.budget.recharge_buffered(new.account, 0, new.bytes),
        }
    }
}

impl<K> Ledger<K> {
    fn release(&self, charge: &Charge) {
        self.budget.recharge_buffered(charge.buffer.account, charge.buffer.bytes, 0);
    }
}

impl<K> Drop for Ledger<K> {
    fn drop(&mut self) {
        self.charges.values().flat_map(BTreeMap::values).for_each(|charge| self.release(charge));
    }
}

/// The interval at which all holders of data are measured, which notices stalls and freed buffers.
const SURVEY_INTERVAL: Duration = Duration::from_millis(250);
/// How long a buffer must be unchanged to count as stalled. A slow reader's socket accepts data in
/// steps of about 64 KiB, with long pauses in between.
const STALL_THRESHOLD: Duration = Duration::from_secs(5);
/// A worker measures at once when it has received this fraction of the budget.
const MEASUREMENTS_PER_BUDGET: usize = 128;
/// A worker that has received fewer bytes schedules no measurement, so that it can stay idle.
const UNMEASURED_BYTES_MAX: usize = 32 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    const KIB: usize = 1024;

    /// A worker whose connections each hold one buffer. Resets start above 800 KiB.
    struct Worker {
        ledger: Ledger<usize>,
        buffers: BTreeMap<usize, Buffer>,
        now: Instant,
    }

    impl Worker {
        fn new(budget: &MemoryBudget) -> Self {
            let ledger = Ledger::new(Instant::ZERO, budget);
            Self { ledger, buffers: BTreeMap::new(), now: Instant::ZERO }
        }

        fn hold(&mut self, conn: usize, tenant: &str, bytes: usize) {
            let account = Some(account(tenant));
            let buffer = Buffer { owner: BufferOwner::Call(1), account, bytes, progress: 0 };
            self.buffers.insert(conn, buffer);
            self.ledger.on_changed(self.now, conn);
            self.ledger.on_received(self.now, bytes);
        }

        /// Runs for some seconds, in which the `active` connections make progress. Returns the
        /// connections that were reset.
        fn run(&mut self, seconds: u64, active: &[usize]) -> Vec<usize> {
            let until = self.now + Duration::from_secs(seconds);
            let mut reset = Vec::new();
            while let Some(deadline) = self.ledger.deadline().filter(|at| *at <= until) {
                self.now = self.now.max(deadline);
                let measurement = self.ledger.begin_measurement(self.now).unwrap();
                for conn in &measurement.holders {
                    if let Some(buffer) = self.buffers.get_mut(conn) {
                        buffer.progress += u64::from(active.contains(conn));
                    }
                    let buffer = self.buffers.get(conn).copied();
                    self.ledger.record(self.now, *conn, buffer.as_slice());
                }
                for (conn, _) in self.ledger.end_measurement(self.now, &measurement) {
                    self.buffers.remove(&conn);
                    reset.push(conn);
                }
            }
            self.now = until;
            reset
        }
    }

    /// Returns the account of a tenant, or of an endpoint such as `alice-shop`.
    fn account(name: &str) -> Account {
        let tenant = name.split('-').next().unwrap();
        Account::for_party(tenant.as_bytes()).with_endpoint(name.as_bytes())
    }

    fn refuses(budget: &MemoryBudget, name: &str) -> bool {
        budget.refuses(|| account(name))
    }

    fn budget() -> MemoryBudget {
        MemoryBudget::new(1600 * KIB)
    }

    #[test]
    fn stalled_calls_stay_while_memory_suffices_and_closed_ones_are_released() {
        let budget = budget();
        let mut worker = Worker::new(&budget);
        worker.hold(1, "alice", 790 * KIB);
        assert_eq!(worker.run(600, &[]), [0; 0]);
        assert_eq!(budget.buffered_bytes(), 790 * KIB);
        worker.buffers.clear();
        worker.run(1, &[]);
        assert_eq!(budget.buffered_bytes(), 0);
        assert_eq!(worker.ledger.deadline(), None);
    }

    #[test]
    fn largest_stalled_call_of_the_largest_tenant_is_reset_first() {
        let budget = budget();
        let mut worker = Worker::new(&budget);
        worker.hold(1, "bob", 200 * KIB);
        worker.hold(2, "alice", 100 * KIB);
        worker.hold(3, "alice", 190 * KIB);
        worker.hold(4, "alice", 350 * KIB);
        assert_eq!(worker.run(4, &[4]), [0; 0]);
        assert!(!refuses(&budget, "alice"));
        assert_eq!(worker.run(60, &[4]), [3]);
    }

    #[test]
    fn active_calls_cause_refusals_before_they_are_reset() {
        let budget = budget();
        let mut worker = Worker::new(&budget);
        worker.hold(1, "bob", 100 * KIB);
        worker.hold(2, "alice", 450 * KIB);
        worker.hold(3, "alice", 400 * KIB);
        assert_eq!(worker.run(60, &[1, 2, 3]), [0; 0]);
        assert!(refuses(&budget, "alice") && !refuses(&budget, "bob"));
        worker.hold(4, "alice", 100 * KIB);
        assert_eq!(worker.run(0, &[1, 2, 3, 4]), [2]);
        assert!(!refuses(&budget, "alice"));
    }

    #[test]
    fn modest_endpoint_is_spared_beside_its_tenants_greedy_one() {
        let budget = budget();
        let mut worker = Worker::new(&budget);
        worker.hold(0, "alice-shop", 200 * KIB);
        (1..=7).for_each(|conn| worker.hold(conn, "alice-video", 105 * KIB));
        assert_eq!(worker.run(0, &[]), [0; 0]);
        assert!(refuses(&budget, "alice-video") && !refuses(&budget, "alice-shop"));
        let reset = worker.run(60, &[]);
        assert!(!reset.is_empty() && !reset.contains(&0), "{reset:?}");
    }

    #[test]
    fn tenant_cannot_exceed_the_budget_with_many_endpoints() {
        let budget = budget();
        let mut worker = Worker::new(&budget);
        (0..2000).for_each(|conn| worker.hold(conn, &format!("alice-{conn}"), KIB + conn));
        worker.run(60, &[]);
        assert!(budget.buffered_bytes() <= budget.buffered_bytes_max());
    }

    #[test]
    fn worker_spares_its_small_tenant_if_another_worker_has_the_large_one() {
        let budget = budget();
        let mut large = Worker::new(&budget);
        let mut small = Worker::new(&budget);
        large.hold(1, "alice", 750 * KIB);
        small.hold(1, "bob", 100 * KIB);
        large.run(0, &[]);
        assert_eq!(small.run(60, &[]), [0; 0]);
        assert_eq!(large.run(60, &[]), [1]);
        drop(small);
        assert_eq!(budget.buffered_bytes(), 0);
    }
}
