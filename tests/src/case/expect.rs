//! The results that a case requires of its load.

use super::Span;
use serde::{Deserialize, Serialize};

/// Upper bounds for the whole run. No exemption lifts them.
///
/// The latencies are those of the plain requests, including the failed ones, and the setup times of
/// TCP connections.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct Expect {
    /// The most requests and TCP connections that may fail, apart from the planned failures.
    pub failed: Option<u64>,
    /// The highest median latency.
    pub median: Option<Span>,
    /// The highest 99th percentile of the latencies.
    pub p99: Option<Span>,
    /// The highest latency of any request.
    pub max: Option<Span>,
}

impl Expect {
    /// Returns the name, the bound and the percentile of each latency.
    pub(crate) const fn latencies(&self) -> [(&'static str, Option<Span>, usize); 3] {
        [
            ("expect.median", self.median, 50),
            ("expect.p99", self.p99, 99),
            ("expect.max", self.max, 100),
        ]
    }

    /// Returns whether any bound is set.
    pub fn has_bounds(&self) -> bool {
        *self != Self::default()
    }
}
