//! Per-worker metrics, stored as plain counters that no other thread accesses.
//!
//! Counting costs a few additions, and needs no lock, name lookup or clock read. A scrape copies
//! the counters of each worker, and the worker that serves the scrape sums them.

use crate::basics::counters::{ByReason, Statuses};
use crate::interface::host::Port;
use crate::proxy::call::Outcome;
use core::time::Duration;

/// The metrics counters of one worker since it started, or the sum for several workers.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Counters {
    /// Client requests.
    pub requests: Requests,
    /// Calls forwarded to this node by other nodes.
    pub relayed: Relayed,
    /// Bytes and connections per port.
    pub ports: Ports,
    /// Refused connections and handshakes, by reason.
    pub refused: ByReason,
    /// Agent tunnels.
    pub tunnels: Tunnels,
    /// Links to other nodes.
    pub links: LinkCounters,
    /// Calls by kind of target.
    pub calls: Calls,
    /// The number of settings whose files failed to reload and that keep their previous values.
    pub unusable_files: u64,
}

/// Counters for client requests. `accepted` is the sum of `answered`, `failed` and `in_flight`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Requests {
    /// Requests received, including those rejected before their head could be parsed.
    pub accepted: u64,
    /// Requests that received a complete response from a service.
    pub answered: u64,
    /// Requests that ended without a complete response from a service, by reason.
    pub failed: ByReason,
    /// Requests in flight.
    pub in_flight: u64,
    /// Finished requests, by final status code.
    pub statuses: Statuses,
    /// Latency from the end of the request head to the response head.
    pub first: Histogram,
    /// Latency from the end of the request head to the end of the response.
    pub whole: Histogram,
    /// Body bytes received from clients.
    pub body_in: u64,
    /// Body bytes sent to clients.
    pub body_out: u64,
}

/// Counters for calls forwarded by other nodes. `accepted` is the sum of the other fields, as in
/// [`Requests`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[doc(alias = "Forwarded")]
pub struct Relayed {
    /// Forwarded calls received.
    pub accepted: u64,
    /// Forwarded calls that received a complete response.
    pub answered: u64,
    /// Forwarded calls that ended without a complete response.
    pub failed: u64,
    /// Forwarded calls in flight.
    pub in_flight: u64,
}

/// Byte and connection counters of one port.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct PortCounters {
    /// Connections accepted or, for outbound links, dialed.
    pub accepted: u64,
    /// Connections currently open.
    pub open: u64,
    /// Connections dropped because of the connection limit or a quota.
    pub dropped: u64,
    /// Bytes received.
    pub received: u64,
    /// Bytes written to sockets.
    pub sent: u64,
    /// The earliest expiry of the port's certificates, in seconds since the Unix epoch, or 0 if the
    /// port has no certificate.
    pub certificate_ends: u64,
}

/// Byte and connection counters for each port, and for outbound links.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Ports {
    /// The proxy port, including the redirect port.
    pub proxy: PortCounters,
    /// The upstream port.
    pub upstream: PortCounters,
    /// The admin port.
    pub admin: PortCounters,
    /// The gossip port: connections from other nodes.
    pub gossip: PortCounters,
    /// Outbound links to other nodes.
    pub link: PortCounters,
}

/// Counters for agent tunnels.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Tunnels {
    /// Tunnels that currently serve their endpoint.
    pub serving: u64,
    /// Tunnels whose token expires soon and has not been replaced by the agent.
    pub ending: u64,
    /// Serving tunnels that are shortcuts: extra tunnels that agents opened to bypass another node.
    pub shortcuts: u64,
    /// The total number of tunnels that have started serving.
    pub opened: u64,
    /// Closed tunnels, by reason.
    pub closed: ByReason,
}

/// Counters for links to other nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LinkCounters {
    /// The total number of links established.
    pub opened: u64,
    /// The total number of links that broke or failed to open.
    pub lost: u64,
    /// Links currently up.
    pub up: u64,
    /// Links that are connecting or in their handshake.
    pub dialing: u64,
    /// Nodes currently avoided because a link to them failed.
    pub avoided: u64,
}

/// The state of a worker's link to another node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LinkState {
    /// The link can carry calls.
    Up,
    /// The link is connecting or in its handshake.
    Dialing,
    /// There is no link, and the node is avoided because the last link failed recently.
    Avoided,
}

/// Counters for calls, by kind of target.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Calls {
    /// Calls sent to tunnels of this node.
    pub by_tunnel: u64,
    /// Calls sent over links to other nodes.
    pub by_link: u64,
    /// Calls in flight on tunnels of this node.
    pub on_tunnels: u64,
    /// Calls in flight on links to other nodes.
    pub on_links: u64,
    /// Calls that were retried.
    pub retried: u64,
    /// How often an unfinished body ran out of flow-control credit.
    pub stalls: u64,
}

impl Counters {
    /// Counts the start of a client request.
    pub(in crate::node) fn count_request_start(&mut self) {
        self.requests.accepted += 1;
        self.requests.in_flight += 1;
    }

    /// Counts the end of a client request.
    pub(in crate::node) fn count_request_end(&mut self, outcome: &Outcome) {
        let requests = &mut self.requests;
        requests.in_flight = requests.in_flight.saturating_sub(1);
        match outcome.reason {
            None => requests.answered += 1,
            Some(reason) => requests.failed.add(reason, 1),
        }
        requests.statuses.add(outcome.status);
        if let Some(first) = outcome.time_to_headers {
            requests.first.add(first);
        }
        requests.whole.add(outcome.duration);
        requests.body_in = requests.body_in.saturating_add(outcome.bytes.0);
        requests.body_out = requests.body_out.saturating_add(outcome.bytes.1);
        self.calls.stalls += u64::from(outcome.credit_stalls);
    }

    /// Adds the counters of another worker.
    pub fn add(&mut self, other: &Self) {
        self.requests.merge(&other.requests);
        self.relayed.merge(&other.relayed);
        self.ports.merge(&other.ports);
        self.refused.merge(&other.refused);
        self.tunnels.serving += other.tunnels.serving;
        self.tunnels.ending += other.tunnels.ending;
        self.tunnels.shortcuts += other.tunnels.shortcuts;
        self.tunnels.opened += other.tunnels.opened;
        self.tunnels.closed.merge(&other.tunnels.closed);
        self.links.merge(&other.links);
        self.calls.merge(&other.calls);
        self.unusable_files += other.unusable_files;
    }
}

impl Requests {
    fn merge(&mut self, other: &Self) {
        self.accepted += other.accepted;
        self.answered += other.answered;
        self.failed.merge(&other.failed);
        self.in_flight += other.in_flight;
        self.statuses.merge(&other.statuses);
        self.first.merge(&other.first);
        self.whole.merge(&other.whole);
        self.body_in = self.body_in.saturating_add(other.body_in);
        self.body_out = self.body_out.saturating_add(other.body_out);
    }
}

impl Relayed {
    fn merge(&mut self, other: &Self) {
        self.accepted += other.accepted;
        self.answered += other.answered;
        self.failed += other.failed;
        self.in_flight += other.in_flight;
    }
}

impl PortCounters {
    fn merge(&mut self, other: &Self) {
        self.accepted += other.accepted;
        self.open += other.open;
        self.dropped += other.dropped;
        self.received = self.received.saturating_add(other.received);
        self.sent = self.sent.saturating_add(other.sent);
        self.certificate_ends = self.certificate_ends.max(other.certificate_ends);
    }
}

impl Ports {
    /// Returns the counters of `port`.
    pub(in crate::node) fn for_port(&mut self, port: Port) -> &mut PortCounters {
        match port {
            Port::Proxy | Port::Redirect => &mut self.proxy,
            Port::Upstream => &mut self.upstream,
            Port::Admin => &mut self.admin,
            Port::Gossip => &mut self.gossip,
        }
    }

    /// Returns the name and counters of each port.
    pub fn each(&self) -> [(&'static str, PortCounters); 5] {
        let Self { proxy, upstream, admin, gossip, link } = *self;
        [
            ("proxy", proxy),
            ("upstream", upstream),
            ("admin", admin),
            ("gossip", gossip),
            ("link", link),
        ]
    }

    fn merge(&mut self, other: &Self) {
        self.proxy.merge(&other.proxy);
        self.upstream.merge(&other.upstream);
        self.admin.merge(&other.admin);
        self.gossip.merge(&other.gossip);
        self.link.merge(&other.link);
    }
}

impl LinkCounters {
    fn merge(&mut self, other: &Self) {
        self.opened += other.opened;
        self.lost += other.lost;
        self.up += other.up;
        self.dialing += other.dialing;
        self.avoided += other.avoided;
    }
}

impl Calls {
    fn merge(&mut self, other: &Self) {
        self.by_tunnel += other.by_tunnel;
        self.by_link += other.by_link;
        self.on_tunnels += other.on_tunnels;
        self.on_links += other.on_links;
        self.retried += other.retried;
        self.stalls += other.stalls;
    }
}

/// A latency histogram with one bucket for each of [`Histogram::BOUNDS`] and an overflow bucket.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Histogram {
    buckets: [u64; BOUNDS.len() + 1],
    sum_nanos: u64,
}

impl Histogram {
    /// The inclusive upper bounds of the buckets.
    pub const BOUNDS: [Duration; BOUNDS.len()] = BOUNDS;

    fn add(&mut self, took: Duration) {
        // A linear search is enough, because most durations fall into the first buckets.
        let at = BOUNDS.iter().take_while(|bound| **bound < took).count();
        if let Some(cell) = self.buckets.get_mut(at) {
            *cell += 1;
        }
        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        self.sum_nanos = self.sum_nanos.saturating_add(nanos);
    }

    /// Returns the number of samples.
    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }

    /// Returns the sum of all samples.
    pub fn sum_of_times(&self) -> Duration {
        Duration::from_nanos(self.sum_nanos)
    }

    /// Iterates over the upper bound and count of each bucket. The overflow bucket's bound is
    /// `None`.
    pub fn iter(&self) -> impl Iterator<Item = (Option<Duration>, u64)> {
        let bounds = BOUNDS.into_iter().map(Some).chain([None]);
        bounds.zip(self.buckets)
    }

    fn merge(&mut self, other: &Self) {
        self.buckets.iter_mut().zip(other.buckets).for_each(|(cell, more)| *cell += more);
        self.sum_nanos = self.sum_nanos.saturating_add(other.sum_nanos);
    }
}

/// Histogram bucket bounds: about three per decade, from the latency of a call within one machine
/// to the longest timeout.
const BOUNDS: [Duration; 17] = [
    Duration::from_micros(250),
    Duration::from_micros(500),
    Duration::from_millis(1),
    Duration::from_micros(2_500),
    Duration::from_millis(5),
    Duration::from_millis(10),
    Duration::from_millis(25),
    Duration::from_millis(50),
    Duration::from_millis(100),
    Duration::from_millis(250),
    Duration::from_millis(500),
    Duration::from_secs(1),
    Duration::from_millis(2_500),
    Duration::from_secs(5),
    Duration::from_secs(10),
    Duration::from_secs(30),
    Duration::from_secs(100),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::reason::Reason;

    #[test]
    fn histogram_bucket_bounds_are_inclusive() {
        let mut histogram = Histogram::default();
        let times = [0, 250_000, 250_001, 1_000_000, 100_000_000_000, 100_000_000_001];
        for took in times {
            histogram.add(Duration::from_nanos(took));
        }
        let cells: alloc::vec::Vec<u64> = histogram.iter().map(|(_, count)| count).collect();
        assert_eq!(&cells[..3], [2, 1, 1]);
        assert_eq!(&cells[16..], [1, 1]);
        assert_eq!(histogram.count(), 6);
        assert_eq!(histogram.sum_of_times().as_nanos(), times.iter().map(|t| u128::from(*t)).sum());
        assert!(Histogram::BOUNDS.is_sorted());
    }

    #[test]
    fn merging_worker_counters_adds_them() {
        let mut one = Counters::default();
        let mut two = Counters::default();
        let end = |reason, status| Outcome {
            status,
            reason,
            time_to_headers: Some(Duration::from_millis(3)),
            duration: Duration::from_millis(4),
            bytes: (1, 2),
            credit_stalls: 1,
        };
        one.count_request_start();
        one.count_request_end(&end(None, 200));
        two.count_request_start();
        two.count_request_start();
        two.count_request_start();
        two.count_request_end(&end(Some(Reason::NoUpstream), 502));
        two.count_request_end(&end(Some(Reason::Closed), 502));
        one.add(&two);
        let Requests { accepted, answered, failed, in_flight, statuses, .. } = &one.requests;
        assert_eq!((*accepted, *answered, failed.total(), *in_flight), (4, 1, 2, 1));
        assert_eq!(failed.get(Reason::NoUpstream) + failed.get(Reason::Closed), 2);
        assert_eq!(statuses.total(), 3);
        assert_eq!((one.requests.body_in, one.requests.body_out, one.calls.stalls), (3, 6, 3));
        assert_eq!((one.requests.first.count(), one.requests.whole.count()), (3, 3));
    }
}
