//! Opens an extra tunnel to the same node while large bodies keep the existing tunnels busy.
//!
//! A tunnel runs over TCP and so suffers from head-of-line blocking: new data waits behind
//! everything in the socket buffer and behind every lost packet. On a low-latency link the delay is
//! negligible, but on a high-latency link a small response can arrive several round trips late. An
//! extra tunnel gives new calls their own connection for as long as that helps.

use super::conn::Conn;
use super::registration::{Registration, Stage};
use super::{Agent, Alarm};
use crate::call::BUSY;
use crate::id::ConnId;
use crate::rpc;
use crate::time::Instant;
use core::time::Duration;

impl Agent {
    /// Marks a tunnel as busy with a large body. Opens an extra tunnel if the link has high latency
    /// and all of the listener's tunnels are busy.
    pub(super) fn mark_busy(&mut self, tunnel: ConnId) {
        let now = self.clock.now();
        let Some(uplink) = self.uplink_mut(tunnel) else { return };
        uplink.busy = Some(now + BUSY);
        let (at, far) = (
            uplink.registration,
            uplink.stage.min_rtt().is_some_and(|rtt| rtt >= rpc::HIGH_LATENCY_RTT),
        );
        let Some(listener) = self.registrations.get(at).map(|one| one.listener) else { return };
        let online = || self.tunnels(listener).filter(|one| one.is_online());
        let is_busy = |one: &Registration| self.busy(one).is_some_and(|until| until > now);
        if !far || online().next().is_none() || !online().all(is_busy) {
            return;
        }
        // Try only one extra tunnel at a time, and none for a while after a failure.
        let tried = |one: &Registration| {
            one.no_extra_before > now || one.extra && !one.is_online() && !one.is_inactive()
        };
        if self.tunnels(listener).any(tried) {
            return;
        }
        // Use an inactive registration for the extra tunnel, or one that is backing off because it
        // could not reach another node.
        let free = |one: &Registration| {
            matches!(one.stage, Stage::Inactive | Stage::Waiting(_)) && one.old.is_empty()
        };
        let next =
            self.indexes_of(listener).find(|at| self.registrations.get(*at).is_some_and(free));
        if let Some(at) = next {
            self.registrations.get_mut(at).into_iter().for_each(|one| one.extra = true);
            self.wait(at, Duration::ZERO);
        }
    }

    /// Closes an extra tunnel that is no longer needed, or schedules another check. The tunnel must
    /// have been open for `MIN_LIFETIME` and have no calls in flight, and none of the listener's
    /// tunnels may be busy with a large body.
    pub(super) fn review_extra(&mut self, at: usize) {
        let now = self.clock.now();
        let Some(registration) = self.registrations.get(at) else { return };
        let Stage::Online { since, conn } = registration.stage else { return };
        let busy = self.tunnels(registration.listener).filter_map(|one| self.busy(one)).max();
        let until = busy.map_or(since + MIN_LIFETIME, |busy| busy.max(since + MIN_LIFETIME));
        let tunnel = self.conns.get_mut(conn).and_then(Conn::tunnel_mut);
        if until > now {
            self.agenda.want(Alarm::Registration(at), Some(until));
        } else if tunnel.is_some_and(|tunnel| tunnel.calls() > 0) {
            self.agenda.want(Alarm::Registration(at), Some(now + MIN_LIFETIME));
        } else {
            self.drain_extra(at);
        }
    }

    /// Drains an extra tunnel (a second tunnel to the same node). If it is the listener's only
    /// tunnel or is still connecting, it is kept as a regular tunnel instead. A regular tunnel that
    /// is connecting must reach a node to which the listener has no tunnel yet.
    pub(super) fn drain_extra(&mut self, at: usize) {
        let alone = !self.others(at).any(Registration::is_online);
        let Some(registration) = self.registrations.get_mut(at) else { return };
        registration.extra = false;
        let (conn, listener) = (registration.conn(), registration.listener);
        let open = |conn: &ConnId| {
            let held = self.conns.get_mut(*conn);
            held.is_some_and(|held| held.tunnel_mut().is_some())
        };
        if let Some(conn) = conn.filter(open).filter(|_| !alone) {
            self.registrations.get_mut(at).into_iter().for_each(|one| one.old.push(conn));
            self.deactivate(at);
            self.feed_rpc(conn, rpc::Input::Drain);
            self.restart_waiting(listener);
        }
    }

    /// Handles a failed or lost extra tunnel. The tunnel is only an optimization, so the agent
    /// reports nothing and postpones the next one.
    pub(super) fn on_extra_failed(&mut self, at: usize, retry_after: Duration) {
        let again = self.clock.now() + retry_after.max(MIN_LIFETIME);
        let Some(registration) = self.registrations.get_mut(at) else { return };
        registration.no_extra_before = again;
        let listener = registration.listener;
        self.deactivate(at);
        self.restart_waiting(listener);
    }

    /// Returns the time until which a registration's tunnel counts as busy with a large body.
    fn busy(&self, registration: &Registration) -> Option<Instant> {
        self.conns.get(registration.conn()?)?.uplink()?.busy
    }
}

/// The minimum lifetime of an extra tunnel, and the delay before another is tried after a failure.
const MIN_LIFETIME: Duration = Duration::from_mins(1);
