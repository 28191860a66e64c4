//! The part of the traffic that counts as a tenant's usage.

use super::Sample;

/// The usage counters of a set of calls.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Totals {
    /// The number of HTTP requests, without upgrades.
    pub requests: u64,
    /// The number of TCP connections and upgrades.
    pub connections: u64,
    /// The body bytes from clients.
    pub bytes_in: u64,
    /// The body bytes to clients.
    pub bytes_out: u64,
}

/// Which parts of a [`Sample`] count as usage.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) enum Billing {
    #[default]
    Nothing,
    /// Only the bytes from the client, because the service has not responded.
    Upload,
    /// Only the bytes, because the call resumes a connection that has been counted.
    Resumption,
    Request,
    Connection,
}

impl Totals {
    /// Adds the counters of other calls.
    pub fn add(&mut self, other: Self) {
        self.combine(other, u64::saturating_add);
    }

    /// Combines each counter with the same counter of `other`.
    pub(crate) fn combine(&mut self, other: Self, combine: impl Fn(u64, u64) -> u64) {
        self.requests = combine(self.requests, other.requests);
        self.connections = combine(self.connections, other.connections);
        self.bytes_in = combine(self.bytes_in, other.bytes_in);
        self.bytes_out = combine(self.bytes_out, other.bytes_out);
    }

    pub(super) fn add_sample(&mut self, sample: &Sample) {
        let (bytes_in, mut bytes_out) = sample.bytes;
        match sample.billing {
            Billing::Nothing => return,
            Billing::Upload => bytes_out = 0,
            Billing::Resumption => {}
            Billing::Request => self.requests += u64::from(sample.counts_request),
            Billing::Connection => self.connections += u64::from(sample.counts_request),
        }
        self.add(Self { bytes_in, bytes_out, ..Self::default() });
    }
}
