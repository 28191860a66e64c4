//! A registration's attempts to connect: resolving, queueing, trying each address and backing off.

use super::backoff::Served;
use super::registration::{Registration, Stage};
use super::{Slot, Tunnels};
use crate::agent::io::{Io, Timer};
use crate::agent::names::{Resolved, Waiter};
use crate::basics::id::ConnId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::basics::varint::{to_u64, to_usize};
use crate::interface::host::Fault;
use crate::interface::log_event::{DisconnectReason, LogEvent};

/// Why connecting to one server address failed, and the retry delay that the server requested.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Failure {
    pub(super) why: DisconnectReason,
    pub(super) retry_after: Duration,
    /// Whether the connection worked but reached a node to which the listener already has a tunnel.
    pub(super) wrong_node: bool,
    /// The error to report instead of `why`, if the response came from a gateway.
    pub(super) gateway: Option<Fault>,
}

impl From<Fault> for Failure {
    fn from(fault: Fault) -> Self {
        DisconnectReason::Fault(fault).into()
    }
}

impl From<DisconnectReason> for Failure {
    fn from(why: DisconnectReason) -> Self {
        Self { why, retry_after: Duration::ZERO, wrong_node: false, gateway: None }
    }
}

impl Tunnels {
    /// Handles a registration's timer. Depending on the stage, this starts a connection attempt
    /// after backoff, starts a parallel attempt next to a slow one, or checks whether an extra
    /// tunnel is still needed.
    pub(crate) fn on_timer(&mut self, io: &mut Io, at: Slot) {
        match self.get(at).stage {
            Stage::Online { .. } if self.get(at).extra => self.review_extra(io, at),
            Stage::Waiting(until) | Stage::Trying { slow_at: Some(until), .. }
                if until > io.now() =>
            {
                io.timers.schedule(Timer::Registration(at), Some(until));
            }
            Stage::Trying { conn, tried, slow_at: Some(_), retry_after } => {
                self.set_stage(io, at, Stage::Trying { conn, tried, slow_at: None, retry_after });
                self.race(io, at, tried + 1);
            }
            Stage::Waiting(_) if self.group(at).is_surplus(at) => {
                self.set_stage(io, at, Stage::Inactive);
            }
            Stage::Waiting(_) => self.attempt(io, at),
            Stage::Inactive
            | Stage::Resolving
            | Stage::Queued
            | Stage::Trying { .. }
            | Stage::Online { .. }
            | Stage::Ended => {}
        }
    }

    /// Handles a slow connection attempt. If it is the listener's only attempt, starts a parallel
    /// one at the next server address (Happy Eyeballs, RFC 8305). `tried` is the number of
    /// addresses dialed so far.
    fn race(&mut self, io: &mut Io, at: Slot, tried: usize) {
        let &Registration { first, failures, races, .. } = self.get(at);
        // One address can be a load balancer with a frozen node. Retrying it doubles the load on a
        // server that is only slow, so that is reserved for a caller with a timeout.
        let is_urgent = self.group(at).is_embedded && !self.group(at).was_online;
        if !races
            && self.proxy.is_none()
            && (is_urgent || io.names.address(self.server, first, tried).is_some())
            && self.group(at).others(at).all(Registration::is_inactive)
            && let Some(&at) = self.group(at).select(|one| one.stage == Stage::Inactive).first()
        {
            let other = self.get_mut(at);
            (other.first, other.failures) = (first.wrapping_add(tried), failures);
            (other.extra, other.races) = (false, true);
            self.attempt(io, at);
        }
    }

    /// Chooses where the next attempt starts, when a registration leaves its current address.
    ///
    /// A tunnel moves to a random address that the listener does not use, so that a node's agents
    /// spread over all other nodes. It keeps its address family, which is known to work.
    pub(super) fn choose_next_address(&mut self, io: &mut Io, at: Slot) {
        let (group, registration) = (self.group(at), self.get(at));
        let all: Vec<_> =
            (0..usize::MAX).map_while(|nth| io.names.address(self.server, 0, nth)).collect();
        let is_free = |to: &SocketAddr| {
            registration.is_online()
                && registration.dialed.is_some_and(|left| left.is_ipv4() == to.is_ipv4())
                && !group.all().any(|one| one.conn().is_some() && one.dialed == Some(*to))
        };
        let free: Vec<_> = all.iter().enumerate().filter(|(_, to)| is_free(to)).collect();
        let pick = if free.len() > 1 { to_usize(io.rng.below(to_u64(free.len()))) } else { 0 };
        let current = all.iter().position(|to| registration.dialed == Some(*to));
        let next = current.unwrap_or(registration.first).wrapping_add(1);
        self.get_mut(at).first = free.get(pick).map_or(next, |(index, _)| *index);
    }

    /// Starts a connection attempt by resolving the server's name.
    fn attempt(&mut self, io: &mut Io, at: Slot) {
        self.set_stage(io, at, Stage::Resolving);
        if io.resolve(self.server, Waiter::Registration(at)) {
            self.on_resolved(io, at, Ok(false));
        }
    }

    /// Queues a registration to dial once the server's DNS lookup has succeeded.
    pub(crate) fn on_resolved(&mut self, io: &mut Io, at: Slot, result: Resolved) {
        match result {
            _ if self.get(at).stage != Stage::Resolving => {}
            Ok(_) => {
                self.set_stage(io, at, Stage::Queued);
                self.dials.queue(at, self.groups.at(at.listener).is_online());
                self.start_queued_dials(io);
            }
            Err(fault) => {
                self.get_mut(at).dialed = None;
                self.on_failure(io, at, fault.into());
            }
        }
    }

    /// Starts queued attempts, up to the concurrency limit.
    pub(crate) fn start_queued_dials(&mut self, io: &mut Io) {
        let now = io.now();
        while let Some(at) = self.dials.next(now, io.limits.dials) {
            if self.group(at).is_surplus(at) {
                self.set_stage(io, at, Stage::Inactive);
                continue;
            }
            let trial = self.dials.is_trial();
            let until = now + if trial { io.limits.dial_timeout } else { io.limits.slow_dial };
            io.timers.schedule(Timer::Registration(at), Some(until));
            self.dial_next(io, at, 0, Some(until), Fault::NoSuchHost.into());
        }
    }

    /// Dials the server's next address, or backs off if none is left. `failure` is the result of
    /// the previous address.
    fn dial_next(
        &mut self,
        io: &mut Io,
        at: Slot,
        tried: usize,
        slow_at: Option<Instant>,
        failure: Failure,
    ) {
        let Some(to) = io.names.address(self.server, self.get(at).first, tried) else {
            io.names.invalidate(self.server);
            return self.on_failure(io, at, failure);
        };
        // Discard the cluster size that the previous node reported.
        let registration = self.get_mut(at);
        (registration.dialed, registration.nodes) = (Some(to), 1);
        let (conn, retry_after) = (self.uplinks.dial(io, at, to), failure.retry_after);
        self.set_stage(io, at, Stage::Trying { conn, tried, slow_at, retry_after });
    }

    /// Postpones the timeout of an attempt while its address keeps accepting other slow attempts.
    /// Returns `false` if the timeout applies.
    ///
    /// A new attempt would join the end of the same queue, behind the abandoned one. With enough
    /// listeners, every attempt would then time out (congestion collapse).
    pub(crate) fn extend_attempt(&mut self, io: &mut Io, at: Slot, conn: ConnId) -> bool {
        let registration = self.get(at);
        let is_trying = registration.conn() == Some(conn) && !registration.is_online();
        let address = registration.dialed.filter(|_| is_trying);
        let until = address.and_then(|to| self.dials.backlogged_until(io.now(), to));
        if until.is_some() {
            self.uplinks.set_due(conn, until);
        }
        until.is_some()
    }

    /// Handles a server address that was unreachable or rejected the tunnel, by trying the next
    /// address.
    pub(super) fn on_dial_failed(
        &mut self,
        io: &mut Io,
        at: Slot,
        failed: ConnId,
        failure: Failure,
    ) {
        let Stage::Trying { conn, tried, slow_at, retry_after } = self.get(at).stage else {
            return;
        };
        if conn != failed {
            // The connection expired during its handshake, and has already been replaced.
            return;
        }
        if self.check_proxy_auth(io, failure.why) {
            // All of the proxy's addresses would reject the same credentials, so do not try the
            // others.
            return self.on_failure(io, at, failure);
        }
        let retry_after = retry_after.max(failure.retry_after);
        self.dial_next(io, at, tried + 1, slow_at, Failure { retry_after, ..failure });
    }

    /// Suspends dialing and returns `true` if a connection failed because a proxy rejected the
    /// agent's username and password.
    pub(crate) fn check_proxy_auth(&mut self, io: &mut Io, why: DisconnectReason) -> bool {
        let rejected =
            matches!(why, DisconnectReason::Fault(Fault::Proxy(why)) if why.is_auth_failure());
        if rejected {
            let until = self.dials.refused(io.now(), io.limits.backoff_max);
            io.timers.schedule(Timer::Dials, Some(until));
        }
        rejected
    }

    /// Returns `true` while dialing is suspended because a proxy rejected the agent's credentials.
    pub(crate) fn is_suspended(&self, io: &Io) -> bool {
        !self.dials.refused_for(io.now()).is_zero()
    }

    /// Handles a failed attempt or a lost tunnel: reports it and schedules the retry.
    pub(super) fn on_failure(&mut self, io: &mut Io, at: Slot, failure: Failure) {
        if self.abandon_move(io, at, failure.why) {
            return;
        }
        let group = self.group(at);
        let (served, surplus) = (group.served_by_others(at), group.is_surplus(at));
        let raced = group.others(at).any(|other| matches!(other.stage, Stage::Trying { .. }));
        let generation = self.uplinks.token_generation();
        let registration = self.get_mut(at);
        if core::mem::take(&mut registration.extra) && served == Served::ByOther {
            return self.on_extra_failed(io, at, failure.retry_after);
        }
        if !registration.is_online() && (surplus || raced && served == Served::No) {
            // No retry is needed: another registration is online, or is connecting and will report
            // its own result.
            return self.set_stage(io, at, Stage::Inactive);
        }
        if registration.is_stable(io) {
            registration.failures = 0;
        }
        if served != Served::ByOther {
            self.make_sole_dialer(io, at);
        }
        let registration = self.get_mut(at);
        if registration.is_online() && served == Served::ByOther {
            // This tunnel was just online, so the cluster has a node for it. Cap the failure count
            // to keep the reconnect delay short.
            registration.failures = registration.failures.min(3);
        }
        let retry = if registration.refused.is_some_and(|token| token != generation) {
            // The rejected token has since been replaced, so retry immediately.
            Duration::ZERO
        } else {
            registration.backoff(&mut io.rng, &io.limits, failure.retry_after, served)
        };
        let node = core::mem::take(&mut registration.node);
        let retry = retry.max(self.dials.refused_for(io.now()));
        let why = failure.gateway.map_or(failure.why, DisconnectReason::Fault);
        match served {
            // Reaching a node to which the listener already has a tunnel is not an error, so report
            // nothing.
            _ if failure.wrong_node => {}
            Served::ByOther => {
                let (endpoint, service) = self.group(at).names();
                let server = self.server_of(at);
                io.log(LogEvent::TunnelDown { endpoint, service, node, server, why, retry });
            }
            Served::ByDraining => {}
            Served::No => self.report_offline(io, at, why, retry),
        }
        self.wait(io, at, retry);
    }

    /// Makes this registration the only one that keeps reconnecting for a listener with no online
    /// tunnel. It takes over the lowest failure count among the listener's active registrations,
    /// and so the shortest backoff.
    pub(super) fn make_sole_dialer(&mut self, io: &mut Io, at: Slot) {
        let active = self.group(at).others(at).filter(|other| !other.is_inactive());
        let fewest = active.fold(self.get(at).failures, |least, other| least.min(other.failures));
        self.get_mut(at).failures = fewest;
        for at in self.group(at).select(|one| matches!(one.stage, Stage::Waiting(_))) {
            self.set_stage(io, at, Stage::Inactive);
        }
    }

    /// Schedules a registration's next attempt after the delay `wait`.
    pub(super) fn wait(&mut self, io: &mut Io, at: Slot, wait: Duration) {
        let until = io.now() + wait;
        io.timers.schedule(Timer::Registration(at), Some(until));
        self.set_stage(io, at, Stage::Waiting(until));
    }

    /// Sets a registration's stage. If its connection attempt no longer counts toward the limit on
    /// concurrent attempts, starts the next queued attempt.
    pub(super) fn set_stage(&mut self, io: &mut Io, at: Slot, stage: Stage) {
        self.changed = true;
        let before = self.get_mut(at).set_stage(stage);
        match (before.is_counted(), stage.is_counted()) {
            (false, true) => self.dials.begin(),
            (true, false) => {
                self.dials.finish_attempt();
                self.start_queued_dials(io);
            }
            (false, false) | (true, true) => {}
        }
    }

    pub(super) fn report_offline(
        &mut self,
        io: &mut Io,
        at: Slot,
        why: DisconnectReason,
        retry: Duration,
    ) {
        self.group_mut(at).outage.record(io.now(), why);
        let (endpoint, service) = self.group(at).names();
        io.log(LogEvent::Offline { endpoint, service, server: self.server_of(at), why, retry });
    }

    /// Describes the server for use in events: the address that was dialed, or the name if there is
    /// none. With a proxy, the format is `SERVER via proxy PROXY`.
    pub(super) fn server_of(&self, at: Slot) -> String {
        let dialed = self.get(at).dialed.map(|address| address.to_string());
        let server = self.uplinks.authority();
        match &self.proxy {
            None => dialed.unwrap_or_else(|| server.into()),
            Some(proxy) => format!("{server} via proxy {}", dialed.as_ref().unwrap_or(proxy)),
        }
    }
}
