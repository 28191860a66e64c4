//! Failed connections that cannot be attributed to an endpoint.
//!
//! Anybody can cause these, so each node keeps them in one small record of its own.

use super::codec::{Reader, Writer};
use super::entry::truncated;
use super::{Cause, Millis};
use crate::access::quotas::Owner;
use crate::basics::prelude::*;
use crate::routing::EndpointId;

/// A failed TLS handshake, or a refusal without a token for the endpoint.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct UnattributedFailure {
    pub(super) address: IpAddr,
    pub(super) cause: Cause,
    pub(super) on_proxy_port: bool,
    /// The TLS alert that the peer sent, or 0.
    pub(super) tls_alert: u8,
    pub(super) server_name: String,
    /// The endpoint that the peer asked for.
    pub(super) endpoint: Option<EndpointId>,
    /// The subject of a token that has a valid signature.
    pub(super) subject: String,
}

impl UnattributedFailure {
    /// Describes a failed connection from `address` to the upstream port or the proxy port.
    pub fn new(address: IpAddr, cause: Cause, on_proxy_port: bool) -> Self {
        let address = address.to_canonical();
        let server_name = String::new();
        let subject = String::new();
        Self { address, cause, on_proxy_port, tls_alert: 0, server_name, endpoint: None, subject }
    }

    /// Adds the details of a TLS handshake.
    #[must_use]
    pub fn with_tls(self, alert: Option<u8>, server_name: &str) -> Self {
        Self { tls_alert: alert.unwrap_or(0), server_name: truncated(server_name), ..self }
    }

    /// Adds the details of a registration.
    #[must_use]
    pub fn with_registration(self, endpoint: EndpointId, subject: &str) -> Self {
        Self { endpoint: Some(endpoint), subject: truncated(subject), ..self }
    }

    /// Returns the names of the tenants that the failure may concern.
    pub(super) fn tenants(&self) -> impl Iterator<Item = &str> {
        self.endpoint.iter().map(EndpointId::tenant_name).chain([self.subject.as_str()])
    }

    fn size(&self) -> usize {
        let endpoint = self.endpoint.as_ref().map_or(0, |endpoint| endpoint.as_str().len());
        SERIES_OVERHEAD_MAX + self.server_name.len() + endpoint + self.subject.len()
    }
}

/// The repetitions of one failure.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct FailureSeries {
    pub(super) failure: UnattributedFailure,
    pub(super) first_seen: Millis,
    pub(super) last_seen: Millis,
    pub(super) count: u64,
}

/// The failures on one node, from the least to the most recent.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(super) struct UnattributedFailures(pub(super) Vec<FailureSeries>);

impl UnattributedFailures {
    /// Records a failure. Returns whether it only repeats an earlier one.
    pub(super) fn add(&mut self, failure: UnattributedFailure, now: Millis) -> bool {
        self.0.retain(|series| now < series.last_seen + RETENTION);
        let known = self.0.iter().position(|series| series.failure == failure);
        let (first, count) = known
            .map(|at| self.0.remove(at))
            .map_or((now, 0), |entry| (entry.first_seen, entry.count));
        let owner = Owner::from_address(failure.address);
        let is_same = |series: &FailureSeries| Owner::from_address(series.failure.address) == owner;
        if self.0.iter().filter(|series| is_same(series)).count() >= PER_ADDRESS_MAX
            && let Some(oldest) = self.0.iter().position(is_same)
        {
            self.0.remove(oldest);
        }
        self.0.push(FailureSeries {
            failure,
            first_seen: first.min(now),
            last_seen: now,
            count: count + 1,
        });
        while self.0.iter().map(|series| series.failure.size()).sum::<usize>() > SIZE_MAX {
            self.0.remove(0);
        }
        known.is_some()
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Writer::new();
        out.write_count(self.0.len());
        for FailureSeries { failure, first_seen, last_seen, count } in &self.0 {
            out.write_address(failure.address);
            out.write_cause(Some(failure.cause));
            out.write_u8(u8::from(failure.on_proxy_port));
            out.write_u8(failure.tls_alert);
            out.write_text(&failure.server_name);
            out.write_text(failure.endpoint.as_ref().map_or("", EndpointId::as_str));
            out.write_text(&failure.subject);
            for number in [*first_seen, last_seen - first_seen, *count] {
                out.write_varint(number);
            }
        }
        out.0
    }

    pub(super) fn decode(value: &[u8]) -> Option<Self> {
        let series = |from: &mut Reader<'_>| {
            let failure = UnattributedFailure {
                address: from.read_address()?,
                cause: Cause::from_code(from.read_u8()?),
                on_proxy_port: from.read_u8()? != 0,
                tls_alert: from.read_u8()?,
                server_name: from.read_text()?,
                endpoint: from.read_text()?.parse().ok(),
                subject: from.read_text()?,
            };
            let first_seen = from.read_varint()?;
            Some(FailureSeries {
                failure,
                first_seen,
                last_seen: first_seen + from.read_varint()?,
                count: from.read_varint()?,
            })
        };
        Reader::new(value)?.read_list(series).map(Self)
    }
}

/// How long a failure is kept after its last repetition.
pub(super) const RETENTION: Millis = 24 * 3_600_000;
/// The maximum number of different failures of one IPv4 address or IPv6 network.
const PER_ADDRESS_MAX: usize = 16;
/// The maximum size of a node's failures, in bytes.
const SIZE_MAX: usize = 32 << 10;
/// The maximum encoded size of a series, apart from its texts.
const SERIES_OVERHEAD_MAX: usize = 50;
