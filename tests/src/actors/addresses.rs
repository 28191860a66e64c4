//! Selects which resolved addresses a client tries, and the connect timeout for each.

use core::net::SocketAddr;
use core::time::Duration;
use pico_core::Instant;
use pico_core::id::QueryId;
use std::collections::{BTreeMap, VecDeque};

/// A client's record of addresses that recently timed out.
#[derive(Debug, Default)]
pub(super) struct Addresses {
    /// Number of connection attempts and DNS lookups that the client has started.
    dials: u64,
    /// Addresses whose connection attempt timed out, with the time of the timeout.
    timed_out: BTreeMap<SocketAddr, Instant>,
}

impl Addresses {
    /// Returns the ID for the next DNS lookup.
    pub(super) const fn ask(&mut self) -> QueryId {
        self.dials += 1;
        QueryId(self.dials)
    }

    /// Returns the addresses in the order to try them. The first address rotates between calls.
    ///
    /// Addresses that recently timed out come last. If all of them did, only one is returned. This
    /// models clients that must keep working when most of their known addresses are down.
    pub(super) fn order(&self, now: Instant, all: Vec<SocketAddr>) -> VecDeque<SocketAddr> {
        let mut left = VecDeque::from(all);
        let first = self.dials % (left.len().max(1) as u64);
        left.rotate_left(usize::try_from(first).expect("the value fits in a usize"));
        let (timed_out, mut left): (VecDeque<_>, VecDeque<_>) =
            left.into_iter().partition(|to| self.recently_timed_out(now, *to));
        let some = if left.is_empty() { 1 } else { timed_out.len() };
        left.extend(timed_out.into_iter().take(some));
        left
    }

    /// Counts a connection attempt to `to` and returns its connect timeout.
    pub(super) fn dial(&mut self, now: Instant, to: SocketAddr) -> Duration {
        self.dials += 1;
        if self.recently_timed_out(now, to) { CONNECT_AFTER_TIMEOUT } else { CONNECT }
    }

    /// Returns whether a connection attempt to this address recently timed out.
    fn recently_timed_out(&self, now: Instant, to: SocketAddr) -> bool {
        self.timed_out.get(&to).is_some_and(|since| now < *since + TIMEOUT_MEMORY)
    }

    /// Records that a connection attempt to this address timed out.
    pub(super) fn mark_timed_out(&mut self, now: Instant, to: SocketAddr) {
        self.timed_out.insert(to, now);
    }

    /// Records that this address accepted a connection.
    pub(super) fn mark_reachable(&mut self, to: SocketAddr) {
        self.timed_out.remove(&to);
    }
}

/// Timeout for a DNS lookup, and for a connection attempt to one address.
pub(crate) const CONNECT: Duration = Duration::from_secs(10);

/// The shorter connect timeout for an address that recently timed out.
const CONNECT_AFTER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long an address counts as having recently timed out.
const TIMEOUT_MEMORY: Duration = Duration::from_mins(1);
