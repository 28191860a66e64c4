//! The counters of a set of requests.

use super::{Cause, Sample, Slowness};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::varint::{self, Cursor, to_u64, to_usize};
use serde::{Deserialize, Serialize};

/// The number, outcomes, latencies and bytes of a set of requests.
///
/// All counters are in one array, so that adding and encoding treat them alike. Nodes exchange the
/// indexes (`spec/link.md`), which therefore must not change.
#[derive(Clone)]
pub struct Counts([u64; COUNTER_COUNT]);

/// The nonzero counters of a [`Counts`] with their indexes, as nodes exchange them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct SparseCounts(Vec<(u8, u64)>);

impl Counts {
    /// Adds one sample.
    pub(super) fn add_sample(&mut self, sample: &Sample) {
        self.increase(REQUESTS, sample.counts_request.into());
        self.increase(BYTES_IN, sample.bytes.0);
        self.increase(BYTES_OUT, sample.bytes.1);
        self.increase(SLOW, sample.slow.is_some().into());
        self.increase(DELAYED, (sample.slow == Some(Slowness::Delayed)).into());
        self.increase(SERVICE_4XX, sample.service_4xx.into());
        self.increase(PROGRESS, sample.is_progress().into());
        if let Some(micros) = sample.latency.map(u64::from) {
            self.increase(LATENCY_SUM, micros);
            self.increase(LATENCY_MAX, micros);
            self.increase(
                FIRST_BUCKET_INDEX + LATENCY_BUCKET_BOUNDS.partition_point(|bound| *bound < micros),
                1,
            );
        }
        if let Some(cause) = sample.cause {
            self.increase(cause_index(cause), 1);
        }
    }

    /// Adds the counters of other requests.
    pub(super) fn add(&mut self, other: &Self) {
        other.nonzero().for_each(|(at, value)| self.increase(at, value));
    }

    /// Appends the nonzero counters to `out`, as pairs of variable-length integers.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        for (at, value) in self.nonzero() {
            varint::put(out, to_u64(at));
            varint::put(out, value.min(varint::VALUE_LIMIT - 1));
        }
    }

    /// Adds counters that [`encode`](Self::encode) wrote.
    pub(super) fn add_encoded(&mut self, bytes: &[u8]) {
        let mut cursor = Cursor::new(bytes);
        while let (Ok(at), Ok(value)) = (cursor.read_varint(), cursor.read_varint()) {
            self.increase(to_usize(at), value);
        }
    }

    /// Returns the number of requests. A WebSocket or TCP connection is one request.
    pub fn requests(&self) -> u64 {
        self.get(REQUESTS)
    }

    /// Returns the body bytes received from clients and sent to them, in that order.
    pub fn bytes(&self) -> (u64, u64) {
        (self.get(BYTES_IN), self.get(BYTES_OUT))
    }

    /// Iterates over the causes that occurred, by name, with their numbers of requests.
    pub fn by_cause_code(&self) -> impl Iterator<Item = (&'static str, u64)> {
        self.causes().map(|(cause, count)| (cause.code(), count))
    }

    /// Returns the number of latency samples.
    pub fn latency_samples(&self) -> u64 {
        self.latency_buckets().fold(0, u64::saturating_add)
    }

    /// Returns the number of latencies up to `limit`. It is exact if `limit` is a bucket boundary.
    pub fn latency_samples_up_to(&self, limit: Duration) -> u64 {
        let count =
            LATENCY_BUCKET_BOUNDS.partition_point(|bound| Duration::from_micros(*bound) <= limit);
        self.latency_buckets().take(count).fold(0, u64::saturating_add)
    }

    /// Returns the sum of all latencies.
    pub fn latency_sum(&self) -> Duration {
        Duration::from_micros(self.get(LATENCY_SUM))
    }

    pub(crate) fn slow(&self) -> u64 {
        self.get(SLOW)
    }

    /// Returns the number of slow requests that were [delayed](Slowness::Delayed).
    pub(super) fn delayed(&self) -> u64 {
        self.get(DELAYED)
    }

    /// Returns how often a session has [delivered more data](Sample::is_progress).
    pub(super) fn progress(&self) -> u64 {
        self.get(PROGRESS)
    }

    pub(crate) fn service_4xx(&self) -> u64 {
        self.get(SERVICE_4XX)
    }

    /// Returns the number of requests whose cause [is an error](Cause::is_error).
    pub(crate) fn errors(&self) -> u64 {
        self.sum_causes(Cause::is_error)
    }

    /// Returns the number of requests that were refused or ended because of their client.
    pub(crate) fn rejected(&self) -> u64 {
        self.sum_causes(|cause| !cause.is_error() && cause != Cause::StreamReset)
    }

    /// Returns the number of clients that left after a slow wait, at most. The counters do not show
    /// which of the slow requests were canceled.
    pub(super) fn abandoned(&self) -> u64 {
        self.slow().saturating_sub(self.delayed()).min(self.get(cause_index(CANCELED)))
    }

    /// Returns the most frequent cause that is an error.
    pub(super) fn most_frequent_error(&self) -> Option<Cause> {
        let errors = self.causes().filter(|(cause, _)| cause.is_error());
        errors.max_by_key(|(_, count)| *count).map(|(cause, _)| cause)
    }

    /// Estimates a percentile of the latency in microseconds, by linear interpolation within its
    /// bucket. The 100th percentile is exact. Returns `None` if there are no samples.
    pub(crate) fn percentile(&self, percent: u64) -> Option<u64> {
        let mut rank = self.latency_samples().saturating_mul(percent).div_ceil(100).max(1);
        let max = self.get(LATENCY_MAX);
        let mut lower = 0;
        for (count, upper) in
            self.latency_buckets().zip(LATENCY_BUCKET_BOUNDS.into_iter().chain([u64::MAX]))
        {
            let upper = upper.min(max);
            if rank <= count {
                return Some(lower + (upper - lower).saturating_mul(rank) / count);
            }
            rank -= count;
            lower = upper;
        }
        None
    }

    pub(super) fn is_empty(&self) -> bool {
        self.nonzero().next().is_none()
    }

    pub(super) fn to_sparse(&self) -> SparseCounts {
        let pair = |(at, value)| Some((u8::try_from(at).ok()?, value));
        SparseCounts(self.nonzero().filter_map(pair).collect())
    }

    /// Returns only the counters that a diagnosis needs, with all latency buckets combined. The
    /// progress of a session counts as a fast request.
    pub(super) fn to_diagnosis_counts(&self) -> SparseCounts {
        let progress = self.progress().min(DIAGNOSIS_PROGRESS_MAX);
        let mut outline = Self::default();
        outline.increase(REQUESTS, self.requests().saturating_add(progress));
        outline.increase(SLOW, self.slow());
        outline.increase(DELAYED, self.delayed());
        outline.increase(FIRST_BUCKET_INDEX, self.latency_samples().saturating_add(progress));
        for (cause, count) in
            self.causes().filter(|(cause, _)| cause.is_error() || *cause == CANCELED)
        {
            outline.increase(cause_index(cause), count);
        }
        outline.to_sparse()
    }

    /// Adds to one counter. A newer node can send an unknown index, which is ignored.
    #[inline]
    fn increase(&mut self, at: usize, value: u64) {
        if let Some(held) = self.0.get_mut(at) {
            *held = if at == LATENCY_MAX { value.max(*held) } else { held.saturating_add(value) };
        }
    }

    fn get(&self, at: usize) -> u64 {
        self.0.get(at).copied().unwrap_or_default()
    }

    fn nonzero(&self) -> impl Iterator<Item = (usize, u64)> {
        self.0.iter().copied().enumerate().filter(|(_, value)| *value > 0)
    }

    fn latency_buckets(&self) -> impl Iterator<Item = u64> {
        self.0.iter().skip(FIRST_BUCKET_INDEX).take(LATENCY_BUCKET_BOUNDS.len() + 1).copied()
    }

    fn causes(&self) -> impl Iterator<Item = (Cause, u64)> {
        let own =
            [Cause::Service5xx, Cause::StreamReset].map(|one| (one, self.get(cause_index(one))));
        let reasons = Reason::ALL.iter().map(|reason| Cause::Pico(*reason));
        let reasons = reasons.zip(self.0.iter().skip(FIRST_REASON_INDEX).copied());
        own.into_iter().chain(reasons).filter(|(_, count)| *count > 0)
    }

    fn sum_causes(&self, is_included: impl Fn(Cause) -> bool) -> u64 {
        let included = self.causes().filter(|(cause, _)| is_included(*cause));
        included.fold(0, |sum, (_, count)| sum.saturating_add(count))
    }
}

impl Default for Counts {
    fn default() -> Self {
        Self([0; COUNTER_COUNT])
    }
}

impl fmt::Debug for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.nonzero()).finish()
    }
}

impl SparseCounts {
    /// Adds the counters of other requests.
    pub(crate) fn add(&mut self, other: &Self) {
        let mut sum = self.counts();
        sum.add(&other.counts());
        *self = sum.to_sparse();
    }

    /// Resets the counter of one cause.
    pub(super) fn remove_cause(&mut self, cause: Cause) {
        self.0.retain(|(at, _)| usize::from(*at) != cause_index(cause));
    }

    pub(crate) fn counts(&self) -> Counts {
        let mut counts = Counts::default();
        self.0.iter().for_each(|(at, value)| counts.increase(usize::from(*at), *value));
        counts
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// The number of successes that all sessions together can add to a diagnosis. They outweigh one
/// failure, but many working sessions must not hide that new requests keep failing.
const DIAGNOSIS_PROGRESS_MAX: u64 = 20;
const CANCELED: Cause = Cause::Pico(Reason::Canceled);

fn cause_index(cause: Cause) -> usize {
    match cause {
        Cause::Service5xx => SERVICE_5XX,
        Cause::StreamReset => STREAM_RESET,
        Cause::Pico(reason) => FIRST_REASON_INDEX + usize::from(reason.codes().rpc),
    }
}

const REQUESTS: usize = 0;
const BYTES_IN: usize = 1;
const BYTES_OUT: usize = 2;
const SLOW: usize = 3;
const SERVICE_4XX: usize = 4;
const LATENCY_SUM: usize = 5;
const LATENCY_MAX: usize = 6;
const SERVICE_5XX: usize = 7;
const STREAM_RESET: usize = 8;
const DELAYED: usize = 9;
const PROGRESS: usize = 10;
/// The index of the first latency bucket.
const FIRST_BUCKET_INDEX: usize = 11;
/// The index of the reason with RPC code 0.
const FIRST_REASON_INDEX: usize = FIRST_BUCKET_INDEX + LATENCY_BUCKET_BOUNDS.len() + 1;
const COUNTER_COUNT: usize = FIRST_REASON_INDEX + Reason::ALL.len();

/// The upper bounds of the latency buckets, in microseconds: ten for each power of ten. They include
/// the usual bounds of Prometheus histograms. A last bucket has no bound.
#[rustfmt::skip]
const LATENCY_BUCKET_BOUNDS: [u64; 60] = [
    100, 125, 150, 200, 250, 300, 400, 500, 600, 800,
    1_000, 1_250, 1_500, 2_000, 2_500, 3_000, 4_000, 5_000, 6_000, 8_000,
    10_000, 12_500, 15_000, 20_000, 25_000, 30_000, 40_000, 50_000, 60_000, 80_000,
    100_000, 125_000, 150_000, 200_000, 250_000, 300_000, 400_000, 500_000, 600_000, 800_000,
    1_000_000, 1_250_000, 1_500_000, 2_000_000, 2_500_000,
    3_000_000, 4_000_000, 5_000_000, 6_000_000, 8_000_000,
    10_000_000, 12_500_000, 15_000_000, 20_000_000, 25_000_000,
    30_000_000, 40_000_000, 50_000_000, 60_000_000, 80_000_000,
];

#[cfg(test)]
mod tests {
    use super::*;

    fn with_latencies(all: impl IntoIterator<Item = u32>) -> Counts {
        let mut counts = Counts::default();
        for micros in all {
            counts.add_sample(&Sample {
                counts_request: true,
                latency: Some(micros),
                ..Sample::default()
            });
        }
        counts
    }

    #[test]
    fn percentiles_are_close_and_never_exceed_the_maximum() {
        assert_eq!(Counts::default().percentile(50), None);
        for micros in [0, 1, 100, 2_003_000, u32::MAX] {
            assert_eq!(with_latencies([micros]).percentile(50), Some(micros.into()));
        }
        let uniform = with_latencies((1..=1_000).map(|millis| millis * 1_000));
        for percent in [50, 95, 99, 100] {
            assert_eq!(uniform.percentile(percent), Some(percent * 10_000));
        }
    }

    #[test]
    fn counters_merge_identically_in_binary_and_sparse_form() {
        let mut one = with_latencies([5, 70_000]);
        let other = with_latencies([900]);
        for reason in Reason::ALL {
            one.add_sample(&Sample { cause: Some(Cause::Pico(reason)), ..Sample::default() });
        }
        let mut bytes = Vec::new();
        let mut sparse = one.to_sparse();
        let mut decoded = other.clone();
        one.encode(&mut bytes);
        decoded.add_encoded(&bytes);
        sparse.add(&other.to_sparse());
        assert_eq!(decoded.0, sparse.counts().0);
        assert_eq!((decoded.requests(), decoded.percentile(100)), (3, Some(70_000)));
        assert!(decoded.by_cause_code().eq(Reason::ALL.map(|reason| (reason.codes().code, 1))));
    }

    #[test]
    fn extreme_counters_from_a_peer_do_not_panic() {
        for value in [1, u64::MAX] {
            let mut sparse = SparseCounts((0..=u8::MAX).map(|at| (at, value)).collect());
            sparse.add(&sparse.clone());
            let counts = sparse.counts();
            assert!(counts.percentile(99).is_some() && counts.errors() > 0);
        }
    }
}
