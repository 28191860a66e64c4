//! Detects that the machine has slept, or that its route to a server has changed.
//!
//! Neither causes an error on an open socket. Polling works on every platform and sends no packet.

use crate::sys::clock::Clock;
use crate::sys::listen::source_ip;
use pico_core::Instant;
use std::collections::VecDeque;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

/// The routes and clocks as they were at the last poll.
#[derive(Default)]
pub(super) struct NetworkMonitor {
    /// The servers that were dialed, oldest first, each with the source address of its route.
    routes: VecDeque<(IpAddr, Option<IpAddr>)>,
    deadline: Option<Instant>,
    /// The wall-clock time since the Unix epoch. Most monotonic clocks stop during sleep.
    unix_time: Duration,
}

impl NetworkMonitor {
    /// Starts watching the route to `server`.
    pub(super) fn watch(&mut self, now: Instant, server: IpAddr) {
        if self.deadline.is_none() {
            self.deadline = Some(now + POLL_INTERVAL);
            self.unix_time = unix_time();
        }
        if !server.is_loopback() && self.routes.iter().all(|(known, _)| *known != server) {
            if self.routes.len() == ROUTES_MAX {
                self.routes.pop_front();
            }
            self.routes.push_back((server, source_address(server)));
        }
    }

    pub(super) const fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// Returns `true` if the machine has slept, or a route has appeared or changed its source
    /// address, since the last poll.
    #[cold]
    pub(super) fn poll_changed(&mut self, now: Instant) -> bool {
        self.deadline = Some(now + POLL_INTERVAL);
        self.update(unix_time(), source_address)
    }

    fn update(&mut self, unix_time: Duration, source: impl Fn(IpAddr) -> Option<IpAddr>) -> bool {
        let mut changed = unix_time.saturating_sub(self.unix_time) >= SLEEP_DETECTION_GAP;
        self.unix_time = unix_time;
        for (server, known) in &mut self.routes {
            let current = source(*server);
            changed |= current.is_some() && current != *known;
            *known = current;
        }
        changed
    }
}

fn unix_time() -> Duration {
    Duration::from_millis(Clock::milliseconds_since_1970())
}

fn source_address(server: IpAddr) -> Option<IpAddr> {
    match server {
        IpAddr::V4(_) => source_ip(Ipv4Addr::UNSPECIFIED.into(), server).ok(),
        IpAddr::V6(_) => source_ip(Ipv6Addr::UNSPECIFIED.into(), server).ok(),
    }
}

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The time between two polls that counts as sleep. A busy thread is not that late.
const SLEEP_DETECTION_GAP: Duration = Duration::from_secs(5);
/// The maximum number of watched routes. Each costs five system calls per poll.
const ROUTES_MAX: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_forward_jump_of_the_wall_clock_counts_as_sleep() {
        let mut watch = NetworkMonitor::default();
        let changes = [1, 3, 600, 601, 7].map(|at| watch.update(Duration::from_secs(at), |_| None));
        assert_eq!(changes, [false, false, true, false, false]);
    }

    #[test]
    fn new_and_restored_routes_are_reported_once() {
        let ip = |last: u8| IpAddr::from([10, 0, 0, last]);
        let mut watch = NetworkMonitor::default();
        watch.routes.push_back((ip(1), Some(ip(2))));
        let sources = [Some(2), Some(3), Some(3), None, Some(3)];
        let changes = sources.map(|last| watch.update(Duration::ZERO, |_| last.map(ip)));
        assert_eq!(changes, [false, true, false, false, true]);
    }
}
