//! Counters and latency histograms for a benchmark.

use hdrhistogram::Histogram;
use pico_io::log::outage::micros;
use std::collections::BTreeMap;
use std::time::Duration;

/// The counters and latency histograms of a benchmark run.
#[derive(Clone, Debug)]
pub struct Counters {
    /// Time from when a request was scheduled to the end of its response, in microseconds. Includes
    /// responses of any status.
    pub latency: Histogram<u64>,
    /// Time from when a request was actually sent to the end of its response, in microseconds.
    pub service: Histogram<u64>,
    /// Number of responses by status code.
    pub statuses: BTreeMap<u16, u64>,
    /// Number of failures by error code. A response with status 400 or above that has no error code
    /// is listed by its status.
    pub errors: BTreeMap<String, u64>,
    /// Response body bytes received.
    pub bytes_in: u64,
    /// Number of responses that arrived after sending stopped. They are excluded from throughput.
    pub late: u64,
    /// Response body bytes received after sending stopped.
    pub late_bytes_in: u64,
    /// Request body bytes sent.
    pub bytes_out: u64,
    /// Number of scheduled requests that were never sent because no connection was free.
    pub unsent: u64,
    /// The measurement period: from the first scheduled request until sending stopped or, while the
    /// run is in progress, until the latest response.
    pub span: Duration,
}

impl Default for Counters {
    /// Returns empty counters.
    fn default() -> Self {
        let histogram = || {
            Histogram::new_with_bounds(1, LATENCY_MAX_MICROS, 3)
                .expect("the histogram bounds are valid")
        };
        Self {
            latency: histogram(),
            service: histogram(),
            statuses: BTreeMap::new(),
            errors: BTreeMap::new(),
            bytes_in: 0,
            late: 0,
            late_bytes_in: 0,
            bytes_out: 0,
            unsent: 0,
            span: Duration::ZERO,
        }
    }
}

impl Counters {
    /// Records a response.
    pub fn answer(&mut self, status: u16, latency: Duration, service: Duration) {
        *self.statuses.entry(status).or_default() += 1;
        self.latency.saturating_record(micros(latency));
        self.service.saturating_record(micros(service));
    }

    /// Records a failure under an error code.
    pub fn error(&mut self, code: &str) {
        let known = self.errors.len() < ERROR_CODES_MAX || self.errors.contains_key(code);
        let code = if known { code } else { OTHER_ERROR_CODE };
        *self.errors.entry(code.to_owned()).or_default() += 1;
    }

    /// Merges the counters of another worker or reporting interval into these.
    pub fn add(&mut self, other: &Self) {
        // All histograms have the same bounds, so merging cannot fail.
        let _ = self.latency.add(&other.latency);
        let _ = self.service.add(&other.service);
        for (status, count) in &other.statuses {
            *self.statuses.entry(*status).or_default() += count;
        }
        for (code, count) in &other.errors {
            *self.errors.entry(code.clone()).or_default() += count;
        }
        self.bytes_in += other.bytes_in;
        self.late += other.late;
        self.late_bytes_in += other.late_bytes_in;
        self.bytes_out += other.bytes_out;
        self.unsent += other.unsent;
        self.span = self.span.max(other.span);
    }

    /// Returns the number of responses of any status.
    pub fn answers(&self) -> u64 {
        self.latency.len()
    }

    /// Returns the number of responses of any status that arrived before sending stopped.
    pub(super) fn responses_in_time(&self) -> u64 {
        self.answers().saturating_sub(self.late)
    }

    /// Returns the number of complete responses with a status below 400.
    pub(super) fn successes(&self) -> u64 {
        self.statuses.range(..400).map(|(_, count)| count).sum()
    }

    /// Returns the total number of failures.
    pub fn failures(&self) -> u64 {
        self.errors.values().sum()
    }
}

/// The largest latency that the histograms distinguish, in microseconds: one hour.
const LATENCY_MAX_MICROS: u64 = 3_600_000_000;
/// Maximum number of distinct error codes. The server controls the codes, so further ones count as
/// `other`.
const ERROR_CODES_MAX: usize = 64;
const OTHER_ERROR_CODE: &str = "other";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merging_tallies_adds_their_counts() {
        let mut one = Counters::default();
        let mut two = Counters::default();
        one.answer(200, Duration::from_micros(100), Duration::from_micros(90));
        two.answer(502, Duration::from_secs(9), Duration::from_secs(1));
        two.error("no_upstream");
        one.add(&two);
        assert_eq!((one.answers(), one.failures()), (2, 1));
        assert!(one.latency.max() >= 8_990_000);
        assert_eq!(one.statuses[&502], 1);
    }

    #[test]
    fn number_of_distinct_error_codes_is_bounded() {
        let mut counters = Counters::default();
        for number in 0..1000 {
            counters.error(&number.to_string());
        }
        assert_eq!(counters.errors.len(), ERROR_CODES_MAX + 1);
        assert_eq!(counters.failures(), 1000);
    }
}
