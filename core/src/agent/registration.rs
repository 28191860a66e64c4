//! The lifecycle of one listener's registration with one node: connecting, backing off and
//! stopping.

use super::backoff::{SPREAD, Served, jitter};
use super::failure::Failure;
use super::listener::Listener;
use super::names::{Lookup, Waiter};
use super::{Agent, Alarm};
use crate::host::{Action, Fault};
use crate::id::ConnId;
use crate::note::{Note, Why};
use crate::reason::Reason;
use crate::time::Instant;
use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

/// A listener's slot for one tunnel. It holds the connection and backoff state, which persists
/// across reconnections.
#[derive(Debug)]
pub(super) struct Registration {
    /// The index of the registration's listener.
    pub(super) listener: usize,
    /// The number of nodes available to connect to, as reported by the connected node.
    pub(super) nodes: usize,
    pub(super) stage: Stage,
    /// Whether this is an extra tunnel: a second tunnel to the same node, opened because large
    /// bodies keep the first one busy.
    pub(super) extra: bool,
    /// The earliest time at which the agent may try again to open an extra tunnel (a second tunnel
    /// to the same node).
    pub(super) no_extra_before: Instant,
    /// Whether this connection attempt was started in parallel with a slow one (Happy Eyeballs).
    /// Such an attempt never starts a parallel one itself, or the two would alternate forever
    /// without backoff.
    pub(super) races: bool,
    /// Previous tunnels that the node or the agent is draining. Their calls in flight can still
    /// finish.
    pub(super) old: Vec<ConnId>,
    /// The number of consecutive failures, which determines the backoff. It is reset once a tunnel
    /// has stayed up for `backoff_reset`.
    pub(super) failures: u32,
    /// If the last attempt failed because the server rejected the token, that token's generation (a
    /// counter that increases each time the token is replaced).
    pub(super) refused: Option<usize>,
    /// The index of the server address at which the next attempt starts.
    pub(super) first: usize,
    /// The name of the tunnel's node, or empty if no tunnel has been up since the last reported
    /// failure.
    pub(super) node: String,
    /// The address that was dialed last, or `None` if a DNS lookup has failed since.
    dialed: Option<SocketAddr>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Stage {
    /// No tunnel is needed: the listener's other tunnels are online or connecting, and no further
    /// node is available.
    Inactive,
    /// Backing off until the next attempt.
    Waiting(Instant),
    /// Waiting for the DNS lookup of the server.
    Resolving,
    /// Waiting in the queue that limits concurrent connection attempts.
    Queued,
    /// Connecting, from the dial to the first ping round trip. `tried` is the number of server
    /// addresses that have failed in this attempt, and `retry_after` is the longest `Retry-After`
    /// delay that any of them sent.
    Trying { conn: ConnId, tried: usize, counts: Counts, retry_after: Duration },
    /// The tunnel has completed a ping round trip.
    Online { conn: ConnId, since: Instant },
    /// Permanently rejected by the server, or shut down.
    Ended,
}

/// Whether a connection attempt counts toward the limit on concurrent attempts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Counts {
    /// The attempt counts until this time at the latest.
    Until(Instant),
    /// The attempt is slow and no longer counts, so that it does not block other attempts.
    No,
}

impl Registration {
    /// Creates a registration that dials at `now`, or that is inactive if `now` is `None`. `first`
    /// is the index of the first server address to try.
    pub(super) fn new(listener: usize, first: usize, now: Option<Instant>) -> Self {
        Self {
            listener,
            nodes: 1,
            stage: now.map_or(Stage::Inactive, Stage::Waiting),
            extra: false,
            no_extra_before: Instant::ZERO,
            races: false,
            old: Vec::new(),
            failures: 0,
            refused: None,
            first,
            node: String::new(),
            dialed: None,
        }
    }

    /// Records the server address that is being dialed, and discards the cluster size that the
    /// previous node reported.
    pub(super) const fn dials(&mut self, to: SocketAddr) {
        self.dialed = Some(to);
        self.nodes = 1;
    }

    /// Returns `true` if `conn` is one of this registration's draining tunnels.
    pub(super) fn is_draining(&self, conn: ConnId) -> bool {
        self.old.contains(&conn)
    }

    /// Returns this registration's draining tunnels.
    pub(super) fn draining(&self) -> Vec<ConnId> {
        self.old.clone()
    }

    /// Returns `true` if the current tunnel has completed a ping round trip.
    pub(super) fn is_online(&self) -> bool {
        matches!(self.stage, Stage::Online { .. })
    }

    /// Returns `true` if the registration has an online or draining tunnel.
    pub(super) fn serves(&self) -> bool {
        !self.old.is_empty() || self.is_online()
    }

    /// Returns `true` if the registration is neither online nor trying to connect.
    pub(super) fn is_inactive(&self) -> bool {
        matches!(self.stage, Stage::Inactive | Stage::Ended)
    }

    /// Returns the delay until the registration dials again, or `None` if it is not reconnecting.
    fn retry(&self, now: Instant) -> Option<Duration> {
        match self.stage {
            Stage::Waiting(until) => Some(until.since(now)),
            Stage::Resolving | Stage::Queued | Stage::Trying { .. } => Some(Duration::ZERO),
            Stage::Inactive | Stage::Online { .. } | Stage::Ended => None,
        }
    }

    /// Returns the longest `Retry-After` delay that a server address has sent during the current
    /// attempt.
    fn retry_after(&self) -> Duration {
        if let Stage::Trying { retry_after, .. } = self.stage {
            retry_after
        } else {
            Duration::ZERO
        }
    }

    /// Returns `true` if the current attempt counts toward the limit on concurrent attempts.
    fn is_counted(&self) -> bool {
        matches!(self.stage, Stage::Trying { counts: Counts::Until(_), .. })
    }

    /// Returns the registration's current connection, whether connecting or online.
    pub(super) fn conn(&self) -> Option<ConnId> {
        match self.stage {
            Stage::Trying { conn, .. } | Stage::Online { conn, .. } => Some(conn),
            Stage::Inactive
            | Stage::Waiting(_)
            | Stage::Resolving
            | Stage::Queued
            | Stage::Ended => None,
        }
    }
}

impl Agent {
    /// Handles a registration's timer. Depending on the stage, this starts a connection attempt
    /// after backoff, starts a parallel attempt next to a slow one, or checks whether an extra
    /// tunnel is still needed.
    pub(super) fn wake_registration(&mut self, at: usize) {
        let now = self.clock.now();
        let Some(registration) = self.registrations.get(at) else { return };
        if registration.extra && registration.is_online() {
            return self.review_extra(at);
        }
        let until = match registration.stage {
            Stage::Waiting(until) | Stage::Trying { counts: Counts::Until(until), .. } => until,
            Stage::Inactive
            | Stage::Resolving
            | Stage::Queued
            | Stage::Trying { counts: Counts::No, .. }
            | Stage::Online { .. }
            | Stage::Ended => return,
        };
        if until > now {
            return self.agenda.want(Alarm::Registration(at), Some(until));
        }
        if let Stage::Trying { conn, tried, retry_after, .. } = registration.stage {
            self.stage(at, Stage::Trying { conn, tried, counts: Counts::No, retry_after });
            return self.race(at, tried + 1);
        }
        if self.is_surplus(at) {
            return self.deactivate(at);
        }
        self.attempt(at);
    }

    /// Starts a connection attempt by resolving the server's name.
    pub(super) fn attempt(&mut self, at: usize) {
        self.stage(at, Stage::Resolving);
        match self.lookup(self.server, Waiter::Registration(at)) {
            Lookup::Known => self.queue(at),
            Lookup::Waiting | Lookup::Ask(..) => {}
        }
    }

    /// Continues a registration's attempt with the result of the server's DNS lookup.
    pub(super) fn server_resolved(&mut self, at: usize, result: Result<bool, Fault>) {
        let waits = self.registrations.get(at).is_some_and(|r| r.stage == Stage::Resolving);
        match result {
            _ if !waits => {}
            Ok(_) => self.queue(at),
            Err(fault) => {
                self.registrations.get_mut(at).into_iter().for_each(|one| one.dialed = None);
                self.on_failure(at, fault.into());
            }
        }
    }

    /// Handles a server address that was unreachable or rejected the tunnel, by trying the next
    /// address.
    pub(super) fn on_dial_failed(&mut self, at: usize, failed: ConnId, failure: Failure) {
        if self.shortcut_ended(failed, failure) {
            return;
        }
        let Some(registration) = self.registrations.get(at) else { return };
        if let Stage::Trying { conn, tried, counts, retry_after } = registration.stage
            && conn == failed
        {
            if failure.is_auth_failure() {
                // All of the proxy's addresses would reject the same credentials, so do not try the
                // others.
                self.back_off_from_proxy();
                return self.on_failure(at, failure);
            }
            let retry_after = retry_after.max(failure.retry_after);
            self.dial_next(at, tried + 1, counts, Failure { retry_after, ..failure });
        }
    }

    /// Marks a registration as online after a ping round trip on its connection. Returns `true` if
    /// it was connecting until now.
    pub(super) fn mark_online(&mut self, at: usize, online: ConnId) -> bool {
        let since = self.clock.now();
        let stage = self.registrations.get(at).map(|registration| registration.stage);
        let news = matches!(stage, Some(Stage::Trying { conn, .. }) if conn == online);
        if news {
            self.stage(at, Stage::Online { conn: online, since });
        }
        news
    }

    /// Handles a node's request that the agent reconnect elsewhere. The old tunnel `conn` keeps
    /// serving calls while the agent connects.
    pub(super) fn on_peer_drain(&mut self, at: usize, conn: ConnId, node: String) {
        let now = self.clock.now();
        self.names.invalidate(self.server);
        if self.registrations.get(at).and_then(Registration::conn) != Some(conn) {
            return;
        }
        let other_online = self.others(at).any(Registration::is_online);
        if !other_online {
            self.make_sole_dialer(at);
        }
        let Some(registration) = self.registrations.get_mut(at) else { return };
        registration.extra = false;
        registration.first = registration.first.wrapping_add(1);
        registration.old.push(conn);
        registration.node = String::new();
        let surplus = registration.old.len() > DRAINING_MAX;
        let surplus = surplus.then(|| registration.old.first().copied()).flatten();
        let wait = if registration.is_stable(now, self.limits.backoff_reset) {
            registration.failures = 0;
            jitter(&mut self.dice, self.limits.backoff_min)
        } else {
            let served = if other_online { Served::ByOther } else { Served::ByDraining };
            registration.backoff(&mut self.dice, &self.limits, Duration::ZERO, served)
        };
        let (endpoint, service) = self.display_names(at);
        self.actions.push_back(Action::Note(Note::Moving { endpoint, service, node }));
        self.wait(at, wait);
        if let Some(oldest) = surplus {
            self.close_tunnel(oldest, Reason::Closed);
        }
        if other_online {
            self.schedule_drain(at);
        }
    }

    /// Handles the close of an established connection to the server.
    pub(super) fn uplink_ended(&mut self, at: usize, ended: ConnId, why: Why) {
        if self.shortcut_ended(ended, why.into()) {
            return;
        }
        let now = self.clock.now();
        self.dials.require_trial();
        let Some(registration) = self.registrations.get_mut(at) else { return };
        let left = registration.is_draining(ended);
        registration.old.retain(|old| *old != ended);
        let listener = registration.listener;
        if registration.conn() == Some(ended) {
            registration.first = registration.first.wrapping_add(1);
            let retry_after = registration.retry_after();
            self.on_failure(at, Failure { retry_after, ..why.into() });
        } else if left
            && !self.tunnels(listener).any(Registration::serves)
            && let Some(retry) = self.tunnels(listener).filter_map(|one| one.retry(now)).min()
        {
            // The agent has dialed other addresses since the closed tunnel was opened, so the last
            // dialed address would be misleading. Report the server's name instead.
            self.registrations.get_mut(at).into_iter().for_each(|one| one.dialed = None);
            self.offline(at, why, retry);
        }
    }

    /// Handles a handshake rejection that is normally permanent, and stops the registration. If the
    /// listener is online through another node, the rejecting node is probably at fault, so the
    /// agent retries instead.
    pub(super) fn rejected(&mut self, at: usize, conn: ConnId, status: u16, code: String) {
        let Some(registration) = self.registrations.get(at) else { return };
        if registration.conn() != Some(conn) {
            return;
        }
        if self.others(at).any(Registration::is_online) {
            return self.on_failure(at, Why::Status(status).into());
        }
        self.stage(at, Stage::Ended);
        if self.others(at).any(|other| !other.is_inactive()) {
            return;
        }
        self.active = self.active.saturating_sub(1);
        self.rejections += 1;
        let (endpoint, service) = self.display_names(at);
        self.actions.push_back(Action::Note(Note::Rejected { endpoint, service, status, code }));
    }

    /// Schedules an inactive registration to start connecting after a random delay.
    pub(super) fn begin(&mut self, at: usize) {
        self.registrations.get_mut(at).into_iter().for_each(|one| {
            (one.failures, one.extra) = (0, false);
        });
        let wait = jitter(&mut self.dice, SPREAD);
        self.wait(at, wait);
    }

    /// Makes a registration stop connecting until the listener needs another tunnel.
    pub(super) fn deactivate(&mut self, at: usize) {
        self.stage(at, Stage::Inactive);
    }

    /// Dials the server's next address, or backs off if none is left. `failure` is the result of
    /// the previous address.
    pub(super) fn dial_next(&mut self, at: usize, tried: usize, counts: Counts, failure: Failure) {
        let Some(first) = self.registrations.get(at).map(|one| one.first) else { return };
        if let Some(conn) = self.dial_server(at, first, tried) {
            let retry_after = failure.retry_after;
            self.stage(at, Stage::Trying { conn, tried, counts, retry_after });
        } else {
            self.names.invalidate(self.server);
            self.on_failure(at, failure);
        }
    }

    /// Sets a registration's stage. If its connection attempt no longer counts toward the limit on
    /// concurrent attempts, starts the next queued attempt.
    pub(super) fn stage(&mut self, at: usize, stage: Stage) {
        let Some(registration) = self.registrations.get_mut(at) else { return };
        let counted = registration.is_counted();
        registration.stage = stage;
        self.shortcuts_changed = true;
        registration.races &=
            matches!(stage, Stage::Resolving | Stage::Queued | Stage::Trying { .. });
        if !matches!(stage, Stage::Trying { .. } | Stage::Waiting(_)) {
            registration.refused = None;
        }
        match (counted, registration.is_counted()) {
            (false, true) => self.dials.begin(),
            (true, false) => {
                self.dials.finish_attempt();
                self.start_queued_dials();
            }
            (false, false) | (true, true) => {}
        }
    }

    /// Handles a failed attempt or a lost tunnel: reports it and schedules the retry.
    fn on_failure(&mut self, at: usize, failure: Failure) {
        let now = self.clock.now();
        let (served, surplus) = (self.served_by_others(at), self.is_surplus(at));
        let raced = self.others(at).any(|other| matches!(other.stage, Stage::Trying { .. }));
        let Some(registration) = self.registrations.get_mut(at) else { return };
        if core::mem::take(&mut registration.extra) && served == Served::ByOther {
            return self.on_extra_failed(at, failure.retry_after);
        }
        if !registration.is_online() && (surplus || raced && served == Served::No) {
            // No retry is needed: another registration is online, or is connecting and will report
            // its own result.
            return self.deactivate(at);
        }
        if registration.is_stable(now, self.limits.backoff_reset) {
            registration.failures = 0;
        }
        if served != Served::ByOther {
            self.make_sole_dialer(at);
        }
        let Some(registration) = self.registrations.get_mut(at) else { return };
        if registration.is_online() && served == Served::ByOther {
            // This tunnel was just online, so the cluster has a node for it. Cap the failure count
            // to keep the reconnect delay short.
            registration.failures = registration.failures.min(3);
        }
        let retry = if registration.refused.is_some_and(|token| token != self.token_generation) {
            // The rejected token has since been replaced, so retry immediately.
            Duration::ZERO
        } else {
            registration.backoff(&mut self.dice, &self.limits, failure.retry_after, served)
        };
        let retry = retry.max(self.dials.refused_for(now));
        let node = core::mem::take(&mut registration.node);
        match served {
            // Reaching a node to which the listener already has a tunnel is not an error, so report
            // nothing.
            _ if failure.wrong_node => {}
            Served::ByOther => {
                let (endpoint, service) = self.display_names(at);
                let (server, why) = (self.server_of(at), failure.why);
                let note = Note::TunnelDown { endpoint, service, node, server, why, retry };
                self.actions.push_back(Action::Note(note));
            }
            Served::ByDraining => {}
            Served::No => self.offline(at, failure.why, retry),
        }
        self.wait(at, retry);
    }

    /// Returns whether the listener has an online tunnel, only a draining one, or none, ignoring
    /// this registration's current connection.
    fn served_by_others(&self, at: usize) -> Served {
        let own = self.registrations.get(at).is_some_and(|one| !one.old.is_empty());
        if self.others(at).any(Registration::is_online) {
            Served::ByOther
        } else if own || self.others(at).any(Registration::serves) {
            Served::ByDraining
        } else {
            Served::No
        }
    }

    fn offline(&mut self, at: usize, why: Why, retry: Duration) {
        let (endpoint, service) = self.display_names(at);
        let server = self.server_of(at);
        let note = Note::Offline { endpoint, service, server, why, retry };
        self.actions.push_back(Action::Note(note));
    }

    /// Schedules a registration's next attempt after the delay `wait`.
    pub(super) fn wait(&mut self, at: usize, wait: Duration) {
        let until = self.clock.now() + wait;
        self.agenda.want(Alarm::Registration(at), Some(until));
        self.stage(at, Stage::Waiting(until));
    }

    /// Returns the endpoint ID and service name of a registration's listener, for use in events.
    pub(super) fn display_names(&self, at: usize) -> (String, String) {
        let listener = self.registrations.get(at).and_then(|one| self.listeners.get(one.listener));
        listener.map(Listener::names).unwrap_or_default()
    }

    /// Describes the server for use in events: the address that was dialed, or the name if there is
    /// none. With a proxy, the format is `SERVER via proxy PROXY`.
    fn server_of(&self, at: usize) -> String {
        let dialed = self.registrations.get(at).and_then(|one| one.dialed);
        let dialed = dialed.map(|address| address.to_string());
        match &self.proxy {
            None => dialed.unwrap_or_else(|| self.authority.clone()),
            Some(proxy) => {
                format!("{} via proxy {}", self.authority, dialed.as_ref().unwrap_or(proxy))
            }
        }
    }
}

impl Registration {
    /// Returns `true` if the tunnel has been online for long enough to reset the backoff.
    fn is_stable(&self, now: Instant, enough: Duration) -> bool {
        matches!(self.stage, Stage::Online { since, .. } if now.since(since) >= enough)
    }
}

/// The maximum number of draining tunnels per registration. If nodes keep asking the agent to
/// reconnect faster than its old tunnels drain, the oldest is closed.
const DRAINING_MAX: usize = 4;
