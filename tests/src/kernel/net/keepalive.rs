//! Simulated TCP keepalive, which detects dead peers on idle connections. Nodes, agents and load
//! balancers enable it on all their connections. Other hosts do not.

use super::link::{Flow, Link};
use super::{EventQueue, Net, Socket};
use crate::case::{Role, Way};
use crate::kernel::world::Event;
use core::time::Duration;
use pico_core::Instant;

impl Net {
    /// Returns whether hosts with this role enable TCP keepalive.
    pub(super) const fn uses_keepalive(role: Role) -> bool {
        match role {
            Role::Node | Role::Agent | Role::Balancer => true,
            Role::Service | Role::Client | Role::Operator | Role::Ca => false,
        }
    }

    /// Handles a socket's keepalive timer, and sends a probe if the connection has been idle long
    /// enough. `probes` is the number of consecutive unanswered probes.
    pub(in crate::kernel) fn check_keepalive(
        &mut self,
        now: Instant,
        (socket, probes): (Socket, u32),
        events: EventQueue<'_>,
    ) {
        let Some(link) = self.links.get_mut(socket.link) else { return };
        let far = link.end(socket.way.other()).process;
        let (end, far_end) = (link.end(socket.way), link.end(socket.way.other()));
        let there = self.hosts[far.0].on;
        let open = far_end.open && far_end.broken.is_none();
        // With unacknowledged data, retransmission detects the dead peer instead of keepalive.
        if !end.open || end.broken.is_some() || link.flow(socket.way).will_time_out {
            return;
        }
        // After both FINs, the connection is closed although its process may still have data to read.
        if link.up.ended.is_some() && link.down.ended.is_some() {
            return;
        }
        let due = link.last_received(socket.way) + KEEPALIVE_IDLE;
        let waits = !link.flow(socket.way).flights.is_empty();
        if waits || due > now {
            let at = if due > now { due } else { now + KEEPALIVE_IDLE };
            return events.add(at, Event::Keepalive(socket, 0));
        }
        if probes == KEEPALIVE_PROBES {
            return self.give_up(now, socket, events);
        }
        let mut rng = link.keepalive_rng.split();
        let (outbound, inbound) = link.both_ways(socket.way);
        let quiet = outbound.silent || inbound.silent;
        let ways = [outbound.path, inbound.path];
        let mut lost = |path| self.paths.losses(path, now, 1, &mut false, &mut rng) > 0;
        if !there || quiet || ways.into_iter().any(&mut lost) {
            events.add(now + KEEPALIVE_INTERVAL, Event::Keepalive(socket, probes + 1));
        } else if open {
            inbound.mark_received(now);
            events.add(now + KEEPALIVE_IDLE, Event::Keepalive(socket, 0));
        } else {
            self.reset(now, Socket { way: socket.way.other(), ..socket }, 0, events);
        }
    }

    /// Returns whether any host with keepalive enabled is still retransmitting unacknowledged data
    /// on a connection that its process has not closed.
    pub fn is_retransmitting(&self) -> bool {
        self.links.iter().any(|(_, link)| {
            [Way::Up, Way::Down].into_iter().any(|way| {
                let end = link.end(way);
                let host = &self.hosts[end.process.0];
                let waits = end.open && end.broken.is_none() && link.flow(way).will_time_out;
                waits && host.on && host.uses_keepalive
            })
        })
    }

    /// Starts the keepalive timer at each end of a new connection that enables keepalive.
    pub(super) fn start_keepalive(&self, now: Instant, socket: Socket, events: EventQueue<'_>) {
        let Some(link) = self.links.get(socket.link) else { return };
        for way in [Way::Down, Way::Up] {
            if self.hosts[link.end(way).process.0].uses_keepalive {
                let socket = Socket { way, ..socket };
                events.add(now + KEEPALIVE_IDLE, Event::Keepalive(socket, 0));
            }
        }
    }
}

impl Link {
    /// Returns when the end of the connection that sends in direction `way` last received a packet
    /// from the other end.
    const fn last_received(&self, way: Way) -> Instant {
        self.flow(way.other()).last_received
    }
}

impl Flow {
    /// Records that a packet from the sender reaches the receiver at time `at`.
    pub(super) fn mark_received(&mut self, at: Instant) {
        if !self.silent {
            self.last_received = at.max(self.last_received);
        }
    }
}

/// Idle time before the first keepalive probe. Matches the socket option that `pico-io` sets.
const KEEPALIVE_IDLE: Duration = Duration::from_mins(1);
/// Interval between keepalive probes. Matches the socket option that `pico-io` sets.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// Number of unanswered keepalive probes after which the connection fails (the Linux default).
const KEEPALIVE_PROBES: u32 = 9;
