//! A registration's attempts to connect: resolving, queueing, trying each address and backing off.

use super::backoff::ListenerAvailability;
use super::registration::{Registration, Stage};
use super::{RegistrationId, Tunnels};
use crate::agent::dns_cache::{ResolveResult, Waiter};
use crate::agent::io::{Io, Timer};
use crate::basics::id::ConnId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::basics::varint::{to_u64, to_usize};
use crate::interface::host::Fault;
use crate::interface::log_event::{DisconnectReason, LogEvent};

/// Why connecting to one server address failed, and the retry delay that the server requested.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Failure {
    pub(super) reason: DisconnectReason,
    pub(super) retry_after: Duration,
    /// Whether the connection worked but reached a node to which the listener already has a tunnel.
    pub(super) is_duplicate_node: bool,
    /// The error to report instead of `reason`, if the response came from a gateway.
    pub(super) gateway_error: Option<Fault>,
}

impl From<Fault> for Failure {
    fn from(fault: Fault) -> Self {
        DisconnectReason::Fault(fault).into()
    }
}

impl From<DisconnectReason> for Failure {
    fn from(reason: DisconnectReason) -> Self {
        Self { reason, retry_after: Duration::ZERO, is_duplicate_node: false, gateway_error: None }
    }
}

impl Tunnels {
    /// Handles a registration's timer. Depending on the stage, this starts a connection attempt
    /// after backoff, starts a parallel attempt next to a slow one, or checks whether an extra
    /// tunnel is still needed.
    pub(crate) fn on_timer(&mut self, io: &mut Io, at: RegistrationId) {
        match self.registration(at).stage {
            Stage::Online { .. } if self.registration(at).is_extra_tunnel => {
                self.reconcile_extra_tunnel(io, at);
            }
            Stage::BackingOff(until) | Stage::Connecting { slow_at: Some(until), .. }
                if until > io.now() =>
            {
                io.timers.schedule(Timer::Registration(at), Some(until));
            }
            Stage::Connecting { conn, tried, slow_at: Some(_), retry_after } => {
                self.set_stage(
                    io,
                    at,
                    Stage::Connecting { conn, tried, slow_at: None, retry_after },
                );
                self.on_slow_attempt(io, at, tried + 1);
            }
            Stage::BackingOff(_) if self.group(at).is_surplus(at) => {
                self.set_stage(io, at, Stage::Inactive);
            }
            Stage::BackingOff(_) => self.start_attempt(io, at),
            Stage::Inactive
            | Stage::Resolving
            | Stage::Queued
            | Stage::Connecting { .. }
            | Stage::Online { .. }
            | Stage::Ended => {}
        }
    }

    /// Handles a slow connection attempt. If it is the listener's only attempt, starts a parallel
    /// one at the next server address (Happy Eyeballs, RFC 8305). `tried` is the number of
    /// addresses dialed so far.
    fn on_slow_attempt(&mut self, io: &mut Io, at: RegistrationId, tried: usize) {
        let &Registration {
            first_address_index,
            consecutive_failures: failures,
            total_backoff,
            is_racing,
            ..
        } = self.registration(at);
        // One address can be a load balancer with a frozen node. Retrying it doubles the load on a
        // server that is only slow, so that is reserved for a caller with a timeout.
        let is_urgent = self.group(at).is_in_process && !self.group(at).was_online;
        if !is_racing
            && self.proxy.is_none()
            && (is_urgent
                || io
                    .dns_cache
                    .nth_address(self.server_name_id, first_address_index, tried)
                    .is_some())
            && self.group(at).others(at).all(Registration::is_inactive)
            && let Some(&at) =
                self.group(at).matching_ids(|one| one.stage == Stage::Inactive).first()
        {
            let other = self.registration_mut(at);
            other.first_address_index = first_address_index.wrapping_add(tried);
            other.consecutive_failures = failures;
            other.total_backoff = total_backoff;
            other.is_extra_tunnel = false;
            other.is_racing = true;
            self.start_attempt(io, at);
        }
    }

    /// Chooses where the next attempt starts, when a registration leaves its current address.
    ///
    /// A tunnel moves to a random address that the listener does not use, so that a node's agents
    /// spread over all other nodes. It keeps its address family, which is known to work.
    pub(super) fn choose_next_address(&mut self, io: &mut Io, at: RegistrationId) {
        let group = self.group(at);
        let registration = self.registration(at);
        let all: Vec<_> = (0..usize::MAX)
            .map_while(|nth| io.dns_cache.nth_address(self.server_name_id, 0, nth))
            .collect();
        let is_free = |to: &SocketAddr| {
            registration.is_online()
                && registration
                    .last_dialed_address
                    .is_some_and(|left| left.is_ipv4() == to.is_ipv4())
                && !group
                    .all()
                    .any(|one| one.conn().is_some() && one.last_dialed_address == Some(*to))
        };
        let free: Vec<_> = all.iter().enumerate().filter(|(_, to)| is_free(to)).collect();
        let pick = if free.len() > 1 { to_usize(io.rng.below(to_u64(free.len()))) } else { 0 };
        let current = all.iter().position(|to| registration.last_dialed_address == Some(*to));
        let next = current.unwrap_or(registration.first_address_index).wrapping_add(1);
        self.registration_mut(at).first_address_index =
            free.get(pick).map_or(next, |(index, _)| *index);
    }

    /// Starts a connection attempt by resolving the server's name.
    fn start_attempt(&mut self, io: &mut Io, at: RegistrationId) {
        self.set_stage(io, at, Stage::Resolving);
        if io.resolve(self.server_name_id, Waiter::Registration(at)) {
            self.on_resolved(io, at, Ok(false));
        }
    }

    /// Queues a registration to dial once the server's DNS lookup has succeeded.
    pub(crate) fn on_resolved(&mut self, io: &mut Io, at: RegistrationId, result: ResolveResult) {
        match result {
            _ if self.registration(at).stage != Stage::Resolving => {}
            Ok(_) => {
                self.set_stage(io, at, Stage::Queued);
                self.dial_queue.queue(at, self.groups.at(at.listener).is_online());
                self.start_queued_dials(io);
            }
            Err(fault) => {
                self.registration_mut(at).last_dialed_address = None;
                let is_silent = fault == Fault::TimedOut;
                let failure =
                    if is_silent { DisconnectReason::LookupTimeout.into() } else { fault.into() };
                self.on_failure(io, at, failure);
            }
        }
    }

    /// Starts queued attempts, up to the concurrency limit.
    pub(crate) fn start_queued_dials(&mut self, io: &mut Io) {
        let now = io.now();
        while let Some(at) = self.dial_queue.next(now, io.limits.dials) {
            if self.group(at).is_surplus(at) {
                self.set_stage(io, at, Stage::Inactive);
                continue;
            }
            let trial = self.dial_queue.is_proxy_auth_unconfirmed();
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
        at: RegistrationId,
        tried: usize,
        slow_at: Option<Instant>,
        failure: Failure,
    ) {
        let Some(to) = io.dns_cache.nth_address(
            self.server_name_id,
            self.registration(at).first_address_index,
            tried,
        ) else {
            io.dns_cache.invalidate(self.server_name_id);
            return self.on_failure(io, at, failure);
        };
        // Discard the cluster size that the previous node reported.
        let registration = self.registration_mut(at);
        registration.last_dialed_address = Some(to);
        registration.cluster_size = 1;
        let conn = self.uplinks.dial(io, at, to);
        let retry_after = failure.retry_after;
        self.set_stage(io, at, Stage::Connecting { conn, tried, slow_at, retry_after });
    }

    /// Postpones the timeout of an attempt while its address keeps accepting other slow attempts.
    /// Returns `false` if the timeout applies.
    ///
    /// A new attempt would join the end of the same queue, behind the abandoned one. With enough
    /// listeners, every attempt would then time out (congestion collapse).
    pub(crate) fn extend_attempt_timeout(
        &mut self,
        io: &mut Io,
        at: RegistrationId,
        conn: ConnId,
    ) -> bool {
        let registration = self.registration(at);
        let is_trying = registration.conn() == Some(conn) && !registration.is_online();
        let address = registration.last_dialed_address.filter(|_| is_trying);
        let until = address.and_then(|to| self.dial_queue.backlogged_until(io.now(), to));
        if until.is_some() {
            self.uplinks.set_deadline(conn, until);
        }
        until.is_some()
    }

    /// Handles a server address that was unreachable or rejected the tunnel, by trying the next
    /// address.
    pub(super) fn on_dial_failed(
        &mut self,
        io: &mut Io,
        at: RegistrationId,
        failed: ConnId,
        failure: Failure,
    ) {
        let Stage::Connecting { conn, tried, slow_at, retry_after } = self.registration(at).stage
        else {
            return;
        };
        if conn != failed {
            // The connection expired during its handshake, and has already been replaced.
            return;
        }
        if self.suspend_if_proxy_auth_failed(io, failure.reason) {
            // All of the proxy's addresses would reject the same credentials, so do not try the
            // others.
            return self.on_failure(io, at, failure);
        }
        let retry_after = retry_after.max(failure.retry_after);
        self.dial_next(io, at, tried + 1, slow_at, Failure { retry_after, ..failure });
    }

    /// Suspends dialing and returns `true` if a connection failed because a proxy rejected the
    /// agent's username and password.
    pub(crate) fn suspend_if_proxy_auth_failed(
        &mut self,
        io: &mut Io,
        why: DisconnectReason,
    ) -> bool {
        let rejected =
            matches!(why, DisconnectReason::Fault(Fault::Proxy(why)) if why.is_auth_failure());
        if rejected {
            let until = self.dial_queue.on_proxy_refused(io.now(), io.limits.backoff_max);
            io.timers.schedule(Timer::ProxyAuthBackoff, Some(until));
        }
        rejected
    }

    /// Returns `true` while dialing is suspended because a proxy rejected the agent's credentials.
    pub(crate) fn is_dialing_suspended(&self, io: &Io) -> bool {
        !self.dial_queue.remaining_proxy_backoff(io.now()).is_zero()
    }

    /// Handles a failed attempt or a lost tunnel: reports it and schedules the retry.
    pub(super) fn on_failure(&mut self, io: &mut Io, at: RegistrationId, failure: Failure) {
        if self.try_abandon_replacement(io, at, failure.reason) {
            return;
        }
        let group = self.group(at);
        let served = group.availability_without(at);
        let surplus = group.is_surplus(at);
        let raced = group.others(at).any(|other| matches!(other.stage, Stage::Connecting { .. }));
        let generation = self.uplinks.token_generation();
        let registration = self.registration_mut(at);
        if core::mem::take(&mut registration.is_extra_tunnel)
            && served == ListenerAvailability::Online
        {
            return self.on_extra_tunnel_failed(io, at, failure.retry_after);
        }
        if !registration.is_online()
            && (surplus || raced && served == ListenerAvailability::Offline)
        {
            // No retry is needed: another registration is online, or is connecting and will report
            // its own result.
            return self.set_stage(io, at, Stage::Inactive);
        }
        if registration.is_stable(io) {
            registration.consecutive_failures = 0;
        }
        if served != ListenerAvailability::Online {
            self.make_sole_dialer(io, at);
        }
        let registration = self.registration_mut(at);
        if registration.is_online() && served == ListenerAvailability::Online {
            // This tunnel was just online, so the cluster has a node for it. Cap the failure count
            // to keep the reconnect delay short.
            registration.consecutive_failures = registration.consecutive_failures.min(3);
            registration.quick_retries = 0;
        }
        if failure.is_duplicate_node && served == ListenerAvailability::Online {
            registration.keep_backoff_short();
        }
        let retry =
            if registration.rejected_token_generation.is_some_and(|token| token != generation) {
                // The rejected token has since been replaced, so retry immediately.
                Duration::ZERO
            } else {
                registration.next_backoff(&mut io.rng, &io.limits, failure.retry_after, served)
            };
        let node = core::mem::take(&mut registration.node_name);
        let retry = retry.max(self.dial_queue.remaining_proxy_backoff(io.now()));
        let why = failure.gateway_error.map_or(failure.reason, DisconnectReason::Fault);
        match served {
            // Reaching a node to which the listener already has a tunnel is not an error, so report
            // nothing.
            _ if failure.is_duplicate_node => {}
            ListenerAvailability::Online => {
                let (endpoint, service) = self.group(at).endpoint_and_service_names();
                let server = self.describe_server(at);
                io.log(LogEvent::TunnelDown { endpoint, service, node, server, why, retry });
            }
            ListenerAvailability::Draining => {}
            ListenerAvailability::Offline => self.report_offline(io, at, why, retry),
        }
        self.schedule_retry(io, at, retry);
    }

    /// Makes this registration the only one that keeps reconnecting for a listener with no online
    /// tunnel. It takes over the lowest failure count among the listener's active registrations,
    /// and so the shortest backoff.
    pub(super) fn make_sole_dialer(&mut self, io: &mut Io, at: RegistrationId) {
        let active = self.group(at).others(at).filter(|other| !other.is_inactive());
        let fewest = active.fold(self.registration(at).consecutive_failures, |least, other| {
            least.min(other.consecutive_failures)
        });
        self.registration_mut(at).consecutive_failures = fewest;
        for at in self.group(at).matching_ids(|one| matches!(one.stage, Stage::BackingOff(_))) {
            self.set_stage(io, at, Stage::Inactive);
        }
    }

    /// Schedules a registration's next attempt after the delay `wait`.
    pub(super) fn schedule_retry(&mut self, io: &mut Io, at: RegistrationId, wait: Duration) {
        let until = io.now() + wait;
        io.timers.schedule(Timer::Registration(at), Some(until));
        self.set_stage(io, at, Stage::BackingOff(until));
    }

    /// Sets a registration's stage. If its connection attempt no longer counts toward the limit on
    /// concurrent attempts, starts the next queued attempt.
    pub(super) fn set_stage(&mut self, io: &mut Io, at: RegistrationId, stage: Stage) {
        self.stage_changed = true;
        let before = self.registration_mut(at).set_stage(stage);
        match (before.counts_toward_dial_limit(), stage.counts_toward_dial_limit()) {
            (false, true) => self.dial_queue.begin_attempt(),
            (true, false) => {
                self.dial_queue.finish_attempt();
                self.start_queued_dials(io);
            }
            (false, false) | (true, true) => {}
        }
    }

    pub(super) fn report_offline(
        &mut self,
        io: &mut Io,
        at: RegistrationId,
        why: DisconnectReason,
        retry: Duration,
    ) {
        self.group_mut(at).outage.record_failure(io.now(), why);
        let (endpoint, service) = self.group(at).endpoint_and_service_names();
        let server = self.describe_server(at);
        io.log(LogEvent::Offline { endpoint, service, server, why, retry });
    }

    /// Describes the server for use in events: the address that was dialed, or the name if there is
    /// none. With a proxy, the format is `SERVER via proxy PROXY`.
    pub(super) fn describe_server(&self, at: RegistrationId) -> String {
        let dialed = self.registration(at).last_dialed_address.map(|address| address.to_string());
        let server = self.uplinks.authority();
        match &self.proxy {
            None => dialed.unwrap_or_else(|| server.into()),
            Some(proxy) => format!("{server} via proxy {}", dialed.as_ref().unwrap_or(proxy)),
        }
    }
}
