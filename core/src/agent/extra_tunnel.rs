//! One more tunnel to the same node, beside one that large bodies keep busy.
//!
//! Whatever is said by a tunnel waits behind what its socket has taken before, and behind each packet
//! that was lost. Over a short way nobody notices. Over a long one a small answer would come several
//! round trips late, so the next calls go by a connection of their own for as long as that is of use.

use super::conn::Conn;
use super::registration::{Registration, Stage};
use super::{Agent, Alarm};
use crate::call::BUSY;
use crate::id::ConnId;
use crate::rpc;
use crate::time::Instant;
use core::time::Duration;

impl Agent {
    /// So much of a body has gone by this tunnel that others wait behind it.
    pub(super) fn keeps_busy(&mut self, tunnel: ConnId) {
        let now = self.clock.now();
        let Some(uplink) = self.uplink_mut(tunnel) else { return };
        uplink.busy = Some(now + BUSY);
        let (at, far) =
            (uplink.registration, uplink.stage.min_rtt().is_some_and(|rtt| rtt >= rpc::FAR));
        let Some(listener) = self.registrations.get(at).map(|one| one.listener) else { return };
        let online = || self.tunnels(listener).filter(|one| one.is_online());
        let is_busy = |one: &Registration| self.busy(one).is_some_and(|until| until > now);
        if !far || online().next().is_none() || !online().all(is_busy) {
            return;
        }
        // One is tried at a time, and none for a while after it could not be had.
        let tried = |one: &Registration| {
            one.no_extra_before > now || one.extra && !one.is_online() && !one.rests()
        };
        if self.tunnels(listener).any(tried) {
            return;
        }
        // One that waits has not found another node.
        let free = |one: &Registration| {
            matches!(one.stage, Stage::Resting | Stage::Waiting(_)) && one.old.is_empty()
        };
        let next = self.places(listener).find(|at| self.registrations.get(*at).is_some_and(free));
        if let Some(at) = next {
            self.registrations.get_mut(at).into_iter().for_each(|one| one.extra = true);
            self.wait(at, Duration::ZERO);
        }
    }

    /// Such a tunnel is online: it is left when it was there for a while, no call is on it, and none of
    /// its listener's is busy.
    pub(super) fn keep_extra(&mut self, at: usize) {
        let now = self.clock.now();
        let Some(registration) = self.registrations.get(at) else { return };
        let Stage::Online { since, conn } = registration.stage else { return };
        let busy = self.tunnels(registration.listener).filter_map(|one| self.busy(one)).max();
        let until = busy.map_or(since + KEPT, |busy| busy.max(since + KEPT));
        let tunnel = self.conns.get_mut(conn).and_then(Conn::tunnel_mut);
        if until > now {
            self.agenda.want(Alarm::Registration(at), Some(until));
        } else if tunnel.is_some_and(|tunnel| tunnel.calls() > 0) {
            self.agenda.want(Alarm::Registration(at), Some(now + KEPT));
        } else {
            self.leave_extra(at);
        }
    }

    /// Leaves such a tunnel, unless it is the last of its listener by now. One that is not there yet
    /// has to find a node of its own.
    pub(super) fn leave_extra(&mut self, at: usize) {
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
            self.rest(at);
            self.tell_rpc(conn, rpc::Input::Drain);
            self.look_again(listener);
        }
    }

    /// Such a tunnel cannot be had, or is no more: it would have been of use, and no more.
    pub(super) fn lacks_extra(&mut self, at: usize, after: Duration) {
        let again = self.clock.now() + after.max(KEPT);
        let Some(registration) = self.registrations.get_mut(at) else { return };
        registration.no_extra_before = again;
        let listener = registration.listener;
        self.rest(at);
        self.look_again(listener);
    }

    /// Until when the tunnel of a registration is busy.
    fn busy(&self, registration: &Registration) -> Option<Instant> {
        self.conns.get(registration.conn()?)?.uplink()?.busy
    }
}

/// How long such a tunnel is kept at least, and none is tried after one that failed.
const KEPT: Duration = Duration::from_mins(1);
