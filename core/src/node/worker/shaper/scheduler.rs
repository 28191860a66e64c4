//! Divides each tenant's bandwidth in one direction among its calls and among the workers.
//!
//! Every worker has a copy of the tenant's token bucket, and reports its usage to the others. A
//! worker that finds the bucket empty schedules a *turn*, in which it serves its waiting calls
//! round-robin. A turn may use one quantum even if other workers have emptied the bucket again, so
//! no worker starves. The resulting debt delays the following turns.

use super::bandwidth_limit;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::basics::token_bucket::TokenBucket;
use crate::basics::varint::{to_u64, to_usize};
use crate::node::message::CallId;
use crate::node::worker::io::Io;

/// The buckets and queues of the recently active tenants.
#[derive(Default, Debug)]
pub(super) struct Scheduler {
    buckets: BTreeMap<Arc<str>, Bucket>,
    rounds: BTreeSet<(Instant, Arc<str>)>,
    /// The usage that the other workers must learn of.
    pub(super) usage_to_report: Vec<(Arc<str>, Duration)>,
    last_ticket: u64,
    /// The number of buckets at which the idle ones are removed.
    sweep_threshold: usize,
    workers: u32,
    quantum: Duration,
}

#[derive(Default, Debug)]
struct Bucket {
    tokens: TokenBucket,
    unreported_usage: Duration,
    /// The waiting calls, by ticket.
    queue: BTreeMap<u64, CallId>,
    /// Whether a turn is scheduled or in progress.
    is_scheduled: bool,
}

/// A turn in progress. Call [`Scheduler::next_call`] until it returns `None`.
pub(super) struct SchedulingRound {
    tenant: Arc<str>,
    /// The limit in bytes per second.
    pub(super) rate: u64,
    /// The number of bytes that a call may transfer before the next call is served.
    pub(super) slice_bytes: usize,
    /// The number of calls that are still served even if the bucket is empty.
    guaranteed_calls: u64,
}

impl Scheduler {
    pub(super) fn new(workers: u16) -> Self {
        let workers = u32::from(workers.max(1));
        // Turns at the longest interval use half of the bandwidth, so any debt gets repaid.
        Self { workers, quantum: QUANTUM_MAX.min(WAIT_MAX / 2 / workers), ..Self::default() }
    }

    /// Takes `bytes` from a tenant's bucket, unless they do not fit or other calls are waiting.
    pub(super) fn try_charge(
        &mut self,
        now: Instant,
        tenant: &str,
        bytes: usize,
        rate: u64,
    ) -> bool {
        let Some(bucket) = self.buckets.get_mut(tenant) else { return false };
        let cost = refill_time(bytes, rate);
        let fits = bucket.queue.is_empty() && bucket.tokens.holds(now, cost, BURST);
        if fits && let Some(used) = bucket.charge(now, cost, self.quantum) {
            self.usage_to_report.push((tenant.into(), used));
        }
        fits
    }

    /// Takes `bytes` from a tenant's bucket, which may leave a debt.
    pub(super) fn charge(&mut self, now: Instant, tenant: &Arc<str>, bytes: usize, rate: u64) {
        let quantum = self.quantum;
        if let Some(used) = self.bucket(now, tenant).charge(now, refill_time(bytes, rate), quantum)
        {
            self.usage_to_report.push((Arc::clone(tenant), used));
        }
    }

    pub(super) fn on_report(&mut self, now: Instant, report: &[(Arc<str>, Duration)]) {
        for (tenant, used) in report {
            self.bucket(now, tenant).tokens.take(now, *used);
        }
    }

    /// Adds a call to the end of its tenant's queue, and returns its ticket.
    pub(super) fn enqueue(&mut self, io: &Io, tenant: &Arc<str>, call: CallId) -> u64 {
        self.last_ticket += 1;
        let ticket = self.last_ticket;
        let bucket = self.bucket(io.now(), tenant);
        bucket.queue.insert(ticket, call);
        if !core::mem::replace(&mut bucket.is_scheduled, true) {
            let tokens = bucket.tokens;
            let rate = bandwidth_limit(io, tenant).unwrap_or(UNLIMITED);
            self.schedule(io.now(), tenant, tokens, rate);
        }
        ticket
    }

    pub(super) fn cancel(&mut self, tenant: &str, ticket: u64) {
        if let Some(bucket) = self.buckets.get_mut(tenant) {
            bucket.queue.remove(&ticket);
        }
    }

    /// Starts a turn that is due.
    pub(super) fn next_round(&mut self, io: &Io) -> Option<SchedulingRound> {
        self.deadline().filter(|due| *due <= io.now())?;
        let (_, tenant) = self.rounds.pop_first()?;
        let rate = bandwidth_limit(io, &tenant).unwrap_or(UNLIMITED);
        let calls = to_u64(self.bucket(io.now(), &tenant).queue.len()).max(1);
        let bytes = (rate.saturating_mul(self.quantum.subsec_micros().into()) / 1_000_000).max(1);
        let slice = (bytes / calls).max(min_slice(rate)).min(bytes);
        Some(SchedulingRound {
            tenant,
            rate,
            slice_bytes: to_usize(slice),
            guaranteed_calls: bytes / slice,
        })
    }

    /// Removes the next call to serve from the queue, or ends the turn.
    pub(super) fn next_call(&mut self, now: Instant, turn: &mut SchedulingRound) -> Option<CallId> {
        let bucket = self.buckets.get_mut(&turn.tenant)?;
        bucket.is_scheduled = !bucket.queue.is_empty();
        if bucket.is_scheduled && turn.guaranteed_calls == 0 && bucket.tokens.is_empty(now, BURST) {
            let tokens = bucket.tokens;
            self.schedule(now, &turn.tenant, tokens, turn.rate);
            return None;
        }
        turn.guaranteed_calls = turn.guaranteed_calls.saturating_sub(1);
        bucket.queue.pop_first().map(|(_, call)| call)
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.rounds.first().map(|(due, _)| *due)
    }

    /// Schedules a turn for when the bucket holds a quantum again.
    fn schedule(&mut self, now: Instant, tenant: &Arc<str>, tokens: TokenBucket, rate: u64) {
        // A turn transfers at least one byte, which exceeds a quantum at very low rates.
        let longest = WAIT_MAX.max(refill_time(2, rate) * self.workers);
        let wait = tokens.time_until(now, self.quantum, BURST).min(longest);
        self.rounds.insert((now + wait, Arc::clone(tenant)));
    }

    fn bucket(&mut self, now: Instant, tenant: &Arc<str>) -> &mut Bucket {
        if self.buckets.len() >= self.sweep_threshold {
            self.buckets.retain(|_, bucket| bucket.is_scheduled || !bucket.tokens.is_full(now));
            self.sweep_threshold = self.buckets.len() * 2 + IDLE_BUCKETS;
        }
        self.buckets.entry(Arc::clone(tenant)).or_default()
    }
}

impl Bucket {
    /// Returns the unreported usage once it amounts to half a quantum.
    fn charge(&mut self, now: Instant, cost: Duration, quantum: Duration) -> Option<Duration> {
        self.tokens.take(now, cost);
        self.unreported_usage += cost;
        (self.unreported_usage >= quantum / 2).then(|| core::mem::take(&mut self.unreported_usage))
    }
}

/// Returns the bytes of one millisecond. Smaller slices would cause too many writes, and larger
/// ones would make each of many calls wait too long.
pub(super) fn min_slice(rate: u64) -> u64 {
    (rate / 1_000).max(1)
}

/// Returns the time in which a bucket refills `bytes`.
fn refill_time(bytes: usize, rate: u64) -> Duration {
    Duration::from_nanos(to_u64(bytes).saturating_mul(1_000_000_000) / rate.max(1))
}

/// The rate for calls that were delayed before their tenant's limit was removed.
const UNLIMITED: u64 = u64::MAX;
/// The capacity of a bucket.
const BURST: Duration = Duration::from_secs(1);
/// The share of the bandwidth that one turn uses, on a node with few workers.
const QUANTUM_MAX: Duration = Duration::from_millis(50);
/// The longest wait for a turn. It is below `half_close_timeout`, a call's shortest timeout.
const WAIT_MAX: Duration = Duration::from_millis(500);
/// The number of idle buckets that are kept in any case.
const IDLE_BUCKETS: usize = 1_024;
