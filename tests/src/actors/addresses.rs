//! Selects which resolved addresses a client tries, and the connect timeout for each.

use core::net::SocketAddr;
use core::time::Duration;
use pico_core::Instant;
use pico_core::id::AskId;
use std::collections::{BTreeMap, VecDeque};

/// A client's record of addresses that recently timed out.
#[derive(Debug, Default)]
pub(super) struct Addresses {
    /// Number of connection attempts and DNS lookups so far.
    dials: u64,
    /// Addresses whose connection attempt timed out, with the time of the timeout.
    mute: BTreeMap<SocketAddr, Instant>,
}

impl Addresses {
    /// Returns the ID for the next DNS lookup.
    pub(super) const fn ask(&mut self) -> AskId {
        self.dials += 1;
        AskId(self.dials)
    }

    /// Returns the addresses in the order to try them, rotating the first address between calls.
    ///
    /// Addresses that recently timed out come last. If all of them did, only one is returned. This
    /// models clients that must keep working when most of their known addresses are down.
    pub(super) fn order(&self, now: Instant, all: Vec<SocketAddr>) -> VecDeque<SocketAddr> {
        let mut left = VecDeque::from(all);
        let first = self.dials % (left.len().max(1) as u64);
        left.rotate_left(usize::try_from(first).expect("the value fits in a usize"));
        let (mute, mut left): (VecDeque<_>, VecDeque<_>) =
            left.into_iter().partition(|to| self.is_mute(now, *to));
        let some = if left.is_empty() { 1 } else { mute.len() };
        left.extend(mute.into_iter().take(some));
        left
    }

    /// Counts a connection attempt to `to` and returns its connect timeout.
    pub(super) fn dial(&mut self, now: Instant, to: SocketAddr) -> Duration {
        self.dials += 1;
        if self.is_mute(now, to) { CONNECT_MUTE } else { CONNECT }
    }

    /// Returns whether a connection attempt to this address recently timed out.
    fn is_mute(&self, now: Instant, to: SocketAddr) -> bool {
        self.mute.get(&to).is_some_and(|since| now < *since + MUTE)
    }

    /// Records that a connection attempt to this address timed out.
    pub(super) fn mistrust(&mut self, now: Instant, to: SocketAddr) {
        self.mute.insert(to, now);
    }

    /// Records that this address accepted a connection.
    pub(super) fn trust(&mut self, to: SocketAddr) {
        self.mute.remove(&to);
    }
}

/// Timeout for a DNS lookup, and for a connection attempt to one address.
pub(super) const CONNECT: Duration = Duration::from_secs(10);

/// Shorter connect timeout for an address that recently timed out, and how long that applies.
const CONNECT_MUTE: Duration = Duration::from_secs(2);
const MUTE: Duration = Duration::from_mins(1);
