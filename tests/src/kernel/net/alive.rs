//! Simulated TCP keepalive, which detects dead peers on idle connections. Nodes, agents and load
//! balancers enable it on all their connections. Other hosts do not.

use super::link::{Flow, Link};
use super::{Happening, Net, Socket};
use crate::case::{Role, Way};
use crate::kernel::world::Event;
use core::time::Duration;
use pico_core::Instant;

impl Net {
    /// Returns whether hosts with this role enable TCP keepalive.
    pub(super) const fn asks(role: Role) -> bool {
        match role {
            Role::Node | Role::Agent | Role::Balancer => true,
            Role::Service | Role::Client | Role::Operator => false,
        }
    }

    /// Handles a socket's keepalive timer, and sends a probe if the connection has been idle long
    /// enough. `asked` is the number of consecutive unanswered probes.
    pub(in crate::kernel) fn look_after(
        &mut self,
        now: Instant,
        (socket, asked): (Socket, u32),
        events: Happening<'_>,
    ) {
        let Some(link) = self.links.get_mut(socket.link) else { return };
        let far = link.end(socket.way.other()).process;
        let (end, far_end) = (link.end(socket.way), link.end(socket.way.other()));
        let there = self.hosts[far.0].on;
        let open = far_end.open && far_end.broken.is_none();
        // With unacknowledged data, retransmission detects the dead peer instead of keepalive.
        if !end.open || end.broken.is_some() || link.flow(socket.way).doomed {
            return;
        }
        let due = link.heard(socket.way) + SILENCE;
        let waits = !link.flow(socket.way).flights.is_empty();
        if waits || due > now {
            let at = if due > now { due } else { now + SILENCE };
            return events.add(at, Event::LookAfter(socket, 0));
        }
        if asked == QUESTIONS {
            return self.give_up(now, socket, events);
        }
        let mut rng = link.questions.split();
        let (asks, answers) = link.both_ways(socket.way);
        let quiet = asks.silent || answers.silent;
        let ways = [asks.path, answers.path];
        let mut lost = |path| self.paths.losses(path, now, 1, &mut false, &mut rng) > 0;
        if !there || quiet || ways.into_iter().any(&mut lost) {
            events.add(now + AGAIN, Event::LookAfter(socket, asked + 1));
        } else if open {
            answers.be_heard(now);
            events.add(now + SILENCE, Event::LookAfter(socket, 0));
        } else {
            self.reset(now, Socket { way: socket.way.other(), ..socket }, 0, events);
        }
    }

    /// Returns whether any host with keepalive enabled is still retransmitting unacknowledged data
    /// on a connection that its process has not closed.
    pub fn sends_in_vain(&self) -> bool {
        self.links.iter().any(|(_, link)| {
            [Way::Up, Way::Down].into_iter().any(|way| {
                let end = link.end(way);
                let host = &self.hosts[end.process.0];
                let waits = end.open && end.broken.is_none() && link.flow(way).doomed;
                waits && host.on && host.asks
            })
        })
    }

    /// Starts the keepalive timer at each end of a new connection that enables keepalive.
    pub(super) fn begin_to_look_after(&self, now: Instant, socket: Socket, events: Happening<'_>) {
        let Some(link) = self.links.get(socket.link) else { return };
        for way in [Way::Down, Way::Up] {
            if self.hosts[link.end(way).process.0].asks {
                let socket = Socket { way, ..socket };
                events.add(now + SILENCE, Event::LookAfter(socket, 0));
            }
        }
    }
}

impl Link {
    /// Returns when the sender in direction `way` last received a packet from its peer.
    const fn heard(&self, way: Way) -> Instant {
        self.flow(way.other()).heard
    }
}

impl Flow {
    /// Records that a packet from the sender reaches the receiver at time `at`.
    pub(super) fn be_heard(&mut self, at: Instant) {
        if !self.silent {
            self.heard = at.max(self.heard);
        }
    }
}

/// Idle time before the first keepalive probe, and the interval between probes. Both match the
/// socket options that `core/shell` sets.
const SILENCE: Duration = Duration::from_mins(1);
const AGAIN: Duration = Duration::from_secs(10);
/// Number of unanswered keepalive probes after which the connection fails (the Linux default).
const QUESTIONS: u32 = 9;
