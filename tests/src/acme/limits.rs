//! The rate limits of Let's Encrypt, as token buckets.

use super::{DAY, HOUR};
use std::collections::BTreeMap;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Limit {
    Accounts,
    Orders,
    CertificatesPerName,
    CertificatesPerDomain,
    FailedValidations,
}

impl Limit {
    /// Returns the number of events that are allowed in a period, and the period.
    const fn rate(self) -> (u64, u64) {
        match self {
            Self::Accounts => (10, 3 * HOUR),
            Self::Orders => (300, 3 * HOUR),
            Self::CertificatesPerName => (5, 7 * DAY),
            Self::CertificatesPerDomain => (50, 7 * DAY),
            Self::FailedValidations => (5, HOUR),
        }
    }
}

/// When each bucket will be full again.
#[derive(Default)]
pub(super) struct Limits(BTreeMap<(Limit, String), u64>);

impl Limits {
    /// Returns the seconds until the bucket has a token, or `None` if it has one now.
    pub(super) fn wait(&self, limit: Limit, key: &str, now: u64) -> Option<u64> {
        let (count, period) = limit.rate();
        let full_at = self.0.get(&(limit, key.into()))?;
        (full_at + period / count).checked_sub(now + period).filter(|wait| *wait > 0)
    }

    pub(super) fn spend(&mut self, limit: Limit, key: &str, now: u64) {
        let (count, period) = limit.rate();
        let full_at = self.0.entry((limit, key.into())).or_default();
        *full_at = now.max(*full_at) + period / count;
    }
}
