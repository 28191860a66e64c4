//! Opens an extra tunnel to the same node while large bodies keep the existing tunnels busy.
//!
//! A tunnel runs over TCP and so suffers from head-of-line blocking: new data waits behind
//! everything in the socket buffer and behind every lost packet. On a low-latency link the delay is
//! negligible, but on a high-latency link a small response can arrive several round trips late. An
//! extra tunnel gives new calls their own connection for as long as that helps.

use super::registration::{Registration, Stage};
use super::{RegistrationId, Tunnels};
use crate::agent::io::{Io, Timer};
use crate::basics::id::ConnId;
use crate::basics::time::Instant;
use crate::protocols::rpc;
use crate::routing::BUSY_DURATION;
use core::time::Duration;

impl Tunnels {
    /// Marks a tunnel as busy with a large body. Opens an extra tunnel if the link has high latency
    /// and all of the listener's tunnels are busy.
    pub(crate) fn mark_busy(&mut self, io: &mut Io, tunnel: ConnId) {
        let now = io.now();
        let Some(at) = self.uplinks.registration(tunnel) else { return };
        if let Some(uplink) = self.uplinks.get_mut(tunnel) {
            uplink.busy_until = Some(now + BUSY_DURATION);
        }
        let far = self.uplinks.tunnel(tunnel).is_some_and(|uplink| uplink.rpc().is_high_latency());
        let group = self.group(at);
        let is_busy = |one: &Registration| self.busy_until(one).is_some_and(|until| until > now);
        if !far || !group.is_online() || !group.all().filter(|one| one.is_online()).all(is_busy) {
            return;
        }
        // Try only one extra tunnel at a time, and none for a while after a failure.
        let tried = |one: &Registration| {
            one.extra_tunnel_retry_at > now
                || one.is_extra_tunnel && !one.is_online() && !one.is_inactive()
        };
        // Use an inactive registration for the extra tunnel, or one that is backing off because it
        // could not reach another node.
        let free = |one: &Registration| {
            matches!(one.stage, Stage::Inactive | Stage::BackingOff(_))
                && one.draining_tunnels.is_empty()
        };
        if !group.all().any(tried)
            && let Some(&at) = group.matching_ids(free).first()
        {
            self.registration_mut(at).is_extra_tunnel = true;
            self.schedule_retry(io, at, Duration::ZERO);
        }
    }

    /// Closes an extra tunnel that is no longer needed, or schedules another check. The tunnel must
    /// have been open for `MIN_LIFETIME` and have no calls in flight, and none of the listener's
    /// tunnels may be busy with a large body.
    pub(super) fn reconcile_extra_tunnel(&mut self, io: &mut Io, at: RegistrationId) {
        let Stage::Online { since, conn } = self.registration(at).stage else {
            return debug_assert!(false, "only an online tunnel is reviewed");
        };
        let busy = self.group(at).all().filter_map(|one| self.busy_until(one));
        let until = busy.fold(since + MIN_LIFETIME, Instant::max);
        if until > io.now() {
            io.timers.schedule(Timer::Registration(at), Some(until));
        } else if self.uplinks.tunnel(conn).is_some_and(|tunnel| tunnel.calls() > 0) {
            io.timers.schedule(Timer::Registration(at), Some(io.now() + MIN_LIFETIME));
        } else {
            self.drain_extra_tunnel(io, at);
        }
    }

    /// Drains an extra tunnel (a second tunnel to the same node). If it is the listener's only
    /// tunnel or is still connecting, it is kept as a regular tunnel instead. A regular tunnel that
    /// is connecting must reach a node to which the listener has no tunnel yet.
    pub(super) fn drain_extra_tunnel(&mut self, io: &mut Io, at: RegistrationId) {
        self.registration_mut(at).is_extra_tunnel = false;
        if let Some(conn) = self.registration(at).conn()
            && self.uplinks.tunnel(conn).is_some()
            && self.group(at).others(at).any(Registration::is_online)
        {
            self.registration_mut(at).draining_tunnels.push(conn);
            self.set_stage(io, at, Stage::Inactive);
            self.uplinks.handle_rpc_input(io, conn, rpc::Input::Drain);
            self.restart_waiting_attempts(io, at.listener);
        }
    }

    /// Handles a failed or lost extra tunnel. The tunnel is only an optimization, so the agent
    /// reports nothing and postpones the next one.
    pub(super) fn on_extra_tunnel_failed(
        &mut self,
        io: &mut Io,
        at: RegistrationId,
        retry_after: Duration,
    ) {
        self.registration_mut(at).extra_tunnel_retry_at = io.now() + retry_after.max(MIN_LIFETIME);
        self.set_stage(io, at, Stage::Inactive);
        self.restart_waiting_attempts(io, at.listener);
    }

    /// Returns the time until which a registration's tunnel counts as busy with a large body.
    fn busy_until(&self, registration: &Registration) -> Option<Instant> {
        self.uplinks.get(registration.conn()?)?.busy_until
    }
}

/// The minimum lifetime of an extra tunnel, and the delay before another is tried after a failure.
const MIN_LIFETIME: Duration = Duration::from_mins(1);
