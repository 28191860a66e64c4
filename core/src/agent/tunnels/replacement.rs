//! Replaces a tunnel that is still open, because it must move or has stalled, and returns to the
//! tunnel if the replacement turns out to be unnecessary or impossible.

use super::backoff::{ListenerAvailability, jitter};
use super::redundancy::ListenerState;
use super::registration::{Registration, Stage};
use super::{RegistrationId, Tunnels};
use crate::agent::dns_cache::Waiter;
use crate::agent::io::{Connection, Io};
use crate::agent::liveness::Change;
use crate::agent::uplinks::Uplink;
use crate::basics::id::ConnId;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::interface::host::Fault;
use crate::interface::log_event::{DisconnectReason, LogEvent};
use http::StatusCode;

impl Tunnels {
    /// Tests all tunnels after sleep or a route change, and lets offline listeners dial at once.
    pub(crate) fn on_network_changed(&mut self, io: &mut Io) {
        self.uplinks.probe_all(io);
        for listener in self.listeners() {
            let group = self.groups.at(listener);
            let restarts = |one: &Registration| {
                let attempt = one.conn().and_then(|conn| self.uplinks.get(conn));
                matches!(one.stage, Stage::BackingOff(_))
                    || attempt.is_some_and(Connection::is_dialing)
            };
            for at in group.matching_ids(|one| !group.is_online() && restarts(one)) {
                self.cancel_attempt(io, at);
                self.registration_mut(at).consecutive_failures = 0;
                self.schedule_retry(io, at, Duration::ZERO);
            }
        }
    }

    /// Reconnects a registration. The old tunnel `conn` keeps serving calls meanwhile.
    pub(super) fn replace(&mut self, io: &mut Io, at: RegistrationId, conn: ConnId) {
        self.uplinks.get_mut(conn).into_iter().for_each(Uplink::require_replacement);
        io.dns_cache.invalidate(self.server_name_id);
        if self.registration(at).conn() != Some(conn) {
            return;
        }
        self.uplinks.set_deadline(conn, None);
        let (endpoint, service) = self.group(at).endpoint_and_service_names();
        io.log(LogEvent::Moving { endpoint, service, node: self.uplinks.node_name(conn) });
        // The listener may be about to go offline, as when a single server restarts. A tunnel that
        // has worked ends the earlier series of failures, even if it has not become stable.
        let has_worked = matches!(self.registration(at).stage, Stage::Online { since, .. }
            if io.now().since(since) >= WORKING_TUNNEL_AGE);
        if has_worked && !self.group(at).others(at).any(Registration::is_online) {
            self.registration_mut(at).consecutive_failures = 0;
        }
        self.start_replacement(io, at, conn);
        let old = &self.registration(at).draining_tunnels;
        if let Some(&oldest) = old.first().filter(|_| old.len() > self.draining_tunnels_max(at)) {
            self.uplinks.close(io, oldest, Reason::Closed);
        }
    }

    /// Replaces a tunnel that has stopped responding, or returns to one that responds again.
    pub(super) fn on_liveness_change(
        &mut self,
        io: &mut Io,
        at: RegistrationId,
        conn: ConnId,
        change: Change,
    ) {
        match change {
            Change::Stalled if io.now() < self.registration(at).ignores_stalls_until => {}
            Change::Stalled | Change::StalledOnNewNetwork => {
                self.replace_stalled(io, at, conn);
            }
            Change::Recovered => {
                self.registration_mut(at).ignores_stalls_until = io.now() + STALL_IGNORE_PERIOD;
                if !self.uplinks.get(conn).is_some_and(Uplink::needs_replacement) {
                    self.try_restore_tunnel(io, at, conn);
                }
            }
        }
    }

    /// Counts a failed attempt. Returns `true` if the registration has returned to its old tunnel,
    /// because a quota leaves no room for a second one.
    pub(super) fn try_abandon_replacement(
        &mut self,
        io: &mut Io,
        at: RegistrationId,
        why: DisconnectReason,
    ) -> bool {
        let is_refused = why == DisconnectReason::Status(StatusCode::TOO_MANY_REQUESTS.as_u16());
        let Registration { refused_replacements: refused_moves, draining_tunnels, .. } =
            self.registration_mut(at);
        *refused_moves = if is_refused { refused_moves.saturating_add(1) } else { 0 };
        let conn =
            draining_tunnels.last().copied().filter(|_| *refused_moves >= REFUSED_REPLACEMENTS_MAX);
        conn.is_some_and(|conn| {
            !self.group(at).is_online() && self.try_restore_tunnel(io, at, conn)
        })
    }

    /// Resumes an abandoned move, because a new node may have room.
    pub(super) fn retry_replacement(&mut self, io: &mut Io, at: RegistrationId) {
        if let Some(conn) = self.registration(at).conn()
            && self.uplinks.get(conn).is_some_and(Uplink::needs_replacement)
        {
            self.replace(io, at, conn);
        }
    }

    fn replace_stalled(&mut self, io: &mut Io, at: RegistrationId, conn: ConnId) {
        let registration = self.registration(at);
        // A stall may be a false alarm, so it never closes an older tunnel to make room.
        if registration.conn() != Some(conn)
            || !registration.is_online()
            || registration.draining_tunnels.len() >= 2 * self.draining_tunnels_max(at)
        {
            return;
        }
        let node = registration.node_name.clone();
        let server = self.describe_server(at);
        io.dns_cache.invalidate(self.server_name_id);
        let retry = self.start_replacement(io, at, conn);
        if self.group(at).is_online() {
            let (endpoint, service) = self.group(at).endpoint_and_service_names();
            let why = DisconnectReason::Fault(Fault::TimedOut);
            io.log(LogEvent::TunnelDown { endpoint, service, node, server, why, retry });
        } else {
            io.log(LogEvent::TunnelStalled { endpoint: self.endpoint(at), node });
        }
    }

    /// Makes `conn` an old tunnel, and returns the delay until its replacement is dialed.
    fn start_replacement(&mut self, io: &mut Io, at: RegistrationId, conn: ConnId) -> Duration {
        let other_online = self.group(at).others(at).any(Registration::is_online);
        if !other_online {
            self.make_sole_dialer(io, at);
        }
        self.choose_next_address(io, at);
        let registration = self.registration_mut(at);
        registration.is_extra_tunnel = false;
        registration.refused_replacements = 0;
        registration.draining_tunnels.push(conn);
        registration.node_name = String::new();
        let wait = if registration.is_stable(io) {
            registration.consecutive_failures = 0;
            jitter(&mut io.rng, io.limits.backoff_min)
        } else {
            let served = if other_online {
                ListenerAvailability::Online
            } else {
                ListenerAvailability::Draining
            };
            registration.next_backoff(&mut io.rng, &io.limits, Duration::ZERO, served)
        };
        self.schedule_retry(io, at, wait);
        if other_online {
            self.schedule_drain(io, at);
        }
        wait
    }

    /// Makes the old tunnel `conn` the current one again, if it still serves and no replacement can
    /// have received calls. Returns whether it did.
    fn try_restore_tunnel(&mut self, io: &mut Io, at: RegistrationId, conn: ConnId) -> bool {
        let group = self.group(at);
        let registration = self.registration(at);
        let Some(uplink) = self.uplinks.get(conn) else { return false };
        if group.state != ListenerState::Active
            || !registration.draining_tunnels.contains(&conn)
            || !uplink.receives_calls()
            || registration.conn().is_some_and(|new| self.uplinks.tunnel(new).is_some())
            || group.has_tunnel_to(&self.uplinks, at, uplink.node_instance)
        {
            return false;
        }
        let nodes = uplink.cluster_size;
        let rtt = self.uplinks.tunnel(conn).and_then(|tunnel| tunnel.rpc().min_rtt());
        self.cancel_attempt(io, at);
        let registration = self.registration_mut(at);
        registration.draining_tunnels.retain(|old| *old != conn);
        registration.last_dialed_address = io.peer(conn);
        registration.cluster_size = nodes;
        self.set_online(io, at, conn, rtt.unwrap_or_default());
        true
    }

    /// Ends a registration's connection attempt, if any. The caller must then set another stage.
    fn cancel_attempt(&mut self, io: &mut Io, at: RegistrationId) {
        match self.registration(at).stage {
            Stage::Connecting { conn, .. } => _ = self.uplinks.remove(io, conn),
            Stage::Queued => self.dial_queue.retain(|queued| *queued != at),
            Stage::Resolving => {
                io.dns_cache.remove_waiter(self.server_name_id, Waiter::Registration(at));
            }
            Stage::Inactive | Stage::BackingOff(_) | Stage::Online { .. } | Stage::Ended => {}
        }
    }

    fn draining_tunnels_max(&self, at: RegistrationId) -> usize {
        if self.group(at).tcp.is_some() { DRAINING_TCP_MAX } else { DRAINING_MAX }
    }
}

/// The maximum number of draining tunnels per registration. If nodes keep asking the agent to
/// reconnect faster than its old tunnels drain, the oldest is closed.
const DRAINING_MAX: usize = 4;
/// The same limit for a TCP endpoint, whose old tunnels can carry connections for days.
const DRAINING_TCP_MAX: usize = 256;
/// How long stalls are ignored after a tunnel has recovered from one. A saturated link stalls often,
/// and new connections would only add to its load.
const STALL_IGNORE_PERIOD: Duration = Duration::from_mins(5);
/// The number of refused attempts after which a move is abandoned. A load balancer has by then
/// most likely tried another node, if there is one.
const REFUSED_REPLACEMENTS_MAX: u8 = 10;
/// The age from which a sole tunnel is replaced without backoff. It limits the rate of
/// reconnections if a node drains each new tunnel.
const WORKING_TUNNEL_AGE: Duration = Duration::from_secs(1);
