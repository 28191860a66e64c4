//! The registration of one listener with one node: when to dial, when to wait, when to stop.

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

/// One of the tunnels by which a listener is served, or will be.
#[derive(Debug)]
pub(super) struct Registration {
    /// Whose it is.
    pub(super) listener: usize,
    /// How many nodes there are to connect to, as the node says that it is connected to.
    pub(super) nodes: usize,
    pub(super) stage: Stage,
    /// Whether it may be to a node that the listener has a tunnel to, which is busy.
    pub(super) extra: bool,
    /// Until when it is not tried to have one of these.
    pub(super) no_extra_before: Instant,
    /// Whether its attempt races another one. It is not raced in turn, or nobody would ever wait.
    pub(super) races: bool,
    /// Tunnels whose node drains, or that we drain: calls under way end there.
    pub(super) old: Vec<ConnId>,
    /// Attempts since one has held.
    pub(super) failures: u32,
    /// Which of the agent's tokens its last attempt was refused for, if it was for that.
    pub(super) refused: Option<usize>,
    /// With which of the server's addresses an attempt begins.
    pub(super) first: usize,
    /// What the node of its tunnel is called, if it had one since it was last said to be down.
    pub(super) node: String,
    /// The address that was dialled last, unless the name has led to none since.
    dialed: Option<SocketAddr>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Stage {
    /// Others serve the listener, or try to, and there is no node for one more.
    Resting,
    /// Until the next attempt.
    Waiting(Instant),
    /// For the server's addresses.
    Resolving,
    /// For its turn to dial.
    Queued,
    /// From dialling to the first round trip; so many addresses were tried before this one, and
    /// the one of them that asked for the longest wait asked for this.
    Trying { conn: ConnId, tried: usize, counts: Counts, after: Duration },
    /// A ping has crossed.
    Online { conn: ConnId, since: Instant },
    /// Refused for good, or drained.
    Ended,
}

/// Whether an attempt counts among those that are under way.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Counts {
    /// Until then, at the latest.
    Until(Instant),
    /// It took too long to keep others from theirs.
    No,
}

impl Registration {
    /// One that dials at `now`, or that rests until it is needed. It begins with this one of the
    /// server's addresses.
    pub(super) fn new(listener: usize, first: usize, now: Option<Instant>) -> Self {
        Self {
            listener,
            nodes: 1,
            stage: now.map_or(Stage::Resting, Stage::Waiting),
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

    /// An address of the server is dialled.
    pub(super) const fn dials(&mut self, to: SocketAddr) {
        self.dialed = Some(to);
        self.nodes = 1;
    }

    /// Whether it was asked to leave this tunnel, or is about to.
    pub(super) fn has_left(&self, conn: ConnId) -> bool {
        self.old.contains(&conn)
    }

    /// The tunnels that it was asked to leave.
    pub(super) fn left(&self) -> Vec<ConnId> {
        self.old.clone()
    }

    /// Whether a ping has crossed its tunnel.
    pub(super) fn is_online(&self) -> bool {
        matches!(self.stage, Stage::Online { .. })
    }

    /// Whether a tunnel of its serves, and be it one that it is to leave.
    pub(super) fn serves(&self) -> bool {
        !self.old.is_empty() || self.is_online()
    }

    /// Whether it neither serves nor tries to.
    pub(super) fn rests(&self) -> bool {
        matches!(self.stage, Stage::Resting | Stage::Ended)
    }

    /// How long it will wait before it dials again, if it does.
    fn retry(&self, now: Instant) -> Option<Duration> {
        match self.stage {
            Stage::Waiting(until) => Some(until.since(now)),
            Stage::Resolving | Stage::Queued | Stage::Trying { .. } => Some(Duration::ZERO),
            Stage::Resting | Stage::Online { .. } | Stage::Ended => None,
        }
    }

    /// How long one of the addresses that this attempt has tried wants to be left alone.
    fn after(&self) -> Duration {
        if let Stage::Trying { after, .. } = self.stage { after } else { Duration::ZERO }
    }

    /// Whether it has an attempt under way that counts.
    fn is_counted(&self) -> bool {
        matches!(self.stage, Stage::Trying { counts: Counts::Until(_), .. })
    }

    /// The connection by which it is, or tries to be, registered.
    pub(super) fn conn(&self) -> Option<ConnId> {
        match self.stage {
            Stage::Trying { conn, .. } | Stage::Online { conn, .. } => Some(conn),
            Stage::Resting
            | Stage::Waiting(_)
            | Stage::Resolving
            | Stage::Queued
            | Stage::Ended => None,
        }
    }
}

impl Agent {
    /// Begins an attempt to register, if it is time for one.
    pub(super) fn wake_registration(&mut self, at: usize) {
        let now = self.clock.now();
        let Some(registration) = self.registrations.get(at) else { return };
        if registration.extra && registration.is_online() {
            return self.keep_extra(at);
        }
        let until = match registration.stage {
            Stage::Waiting(until) | Stage::Trying { counts: Counts::Until(until), .. } => until,
            Stage::Resting
            | Stage::Resolving
            | Stage::Queued
            | Stage::Trying { counts: Counts::No, .. }
            | Stage::Online { .. }
            | Stage::Ended => return,
        };
        if until > now {
            return self.agenda.want(Alarm::Registration(at), Some(until));
        }
        if let Stage::Trying { conn, tried, after, .. } = registration.stage {
            self.stage(at, Stage::Trying { conn, tried, counts: Counts::No, after });
            return self.race(at, tried + 1);
        }
        if self.is_surplus(at) {
            return self.rest(at);
        }
        self.attempt(at);
    }

    /// Begins an attempt to register.
    pub(super) fn attempt(&mut self, at: usize) {
        self.stage(at, Stage::Resolving);
        match self.look(self.server, Waiter::Registration(at)) {
            Lookup::Known => self.queue(at),
            Lookup::Waiting | Lookup::Ask(..) => {}
        }
    }

    /// The server's addresses came, or why there are none.
    pub(super) fn server_resolved(&mut self, at: usize, result: Result<bool, Fault>) {
        let waits = self.registrations.get(at).is_some_and(|r| r.stage == Stage::Resolving);
        match result {
            _ if !waits => {}
            Ok(_) => self.queue(at),
            Err(fault) => {
                self.registrations.get_mut(at).into_iter().for_each(|one| one.dialed = None);
                self.set_back(at, fault.into());
            }
        }
    }

    /// One address of the server could not be dialled, or does not want us.
    pub(super) fn undialed(&mut self, at: usize, failed: ConnId, failure: Failure) {
        if self.shortcut_ended(failed, failure) {
            return;
        }
        let Some(registration) = self.registrations.get(at) else { return };
        if let Stage::Trying { conn, tried, counts, after } = registration.stage
            && conn == failed
        {
            if failure.is_of_user() {
                // All addresses of the proxy know the same users.
                self.leave_proxy_alone();
                return self.set_back(at, failure);
            }
            let after = after.max(failure.after);
            self.dial_next(at, tried + 1, counts, Failure { after, ..failure });
        }
    }

    /// The first round trip by `conn` is complete. Says whether that is news.
    pub(super) fn came_online(&mut self, at: usize, online: ConnId) -> bool {
        let since = self.clock.now();
        let stage = self.registrations.get(at).map(|registration| registration.stage);
        let news = matches!(stage, Some(Stage::Trying { conn, .. }) if conn == online);
        if news {
            self.stage(at, Stage::Online { conn: online, since });
        }
        news
    }

    /// The node behind `conn` is leaving: finds another first, and leaves this tunnel to the
    /// calls under way.
    pub(super) fn peer_drains(&mut self, at: usize, conn: ConnId, node: String) {
        let now = self.clock.now();
        self.names.distrust(self.server);
        if self.registrations.get(at).and_then(Registration::conn) != Some(conn) {
            return;
        }
        let beside = self.others(at).any(Registration::is_online);
        if !beside {
            self.try_alone(at);
        }
        let Some(registration) = self.registrations.get_mut(at) else { return };
        registration.extra = false;
        registration.first = registration.first.wrapping_add(1);
        registration.old.push(conn);
        registration.node = String::new();
        let surplus = registration.old.len() > OLD_MAX;
        let surplus = surplus.then(|| registration.old.first().copied()).flatten();
        let wait = if registration.has_held(now, self.limits.backoff_reset) {
            registration.failures = 0;
            jitter(&mut self.dice, self.limits.backoff_min)
        } else {
            let served = if beside { Served::Beside } else { Served::ByOld };
            registration.backoff(&mut self.dice, &self.limits, Duration::ZERO, served)
        };
        let (endpoint, service) = self.names_of(at);
        self.actions.push_back(Action::Note(Note::Moving { endpoint, service, node }));
        self.wait(at, wait);
        if let Some(oldest) = surplus {
            self.close_tunnel(oldest, Reason::Closed);
        }
        if beside {
            self.leave_later(at);
        }
    }

    /// A connection that had been dialled is over.
    pub(super) fn uplink_ended(&mut self, at: usize, ended: ConnId, why: Why) {
        if self.shortcut_ended(ended, why.into()) {
            return;
        }
        let now = self.clock.now();
        self.dials.doubt();
        let Some(registration) = self.registrations.get_mut(at) else { return };
        let left = registration.has_left(ended);
        registration.old.retain(|old| *old != ended);
        let listener = registration.listener;
        if registration.conn() == Some(ended) {
            registration.first = registration.first.wrapping_add(1);
            let after = registration.after();
            self.set_back(at, Failure { after, ..why.into() });
        } else if left
            && !self.tunnels(listener).any(Registration::serves)
            && let Some(retry) = self.tunnels(listener).filter_map(|one| one.retry(now)).min()
        {
            // Since then others were dialled.
            self.registrations.get_mut(at).into_iter().for_each(|one| one.dialed = None);
            self.offline(at, why, retry);
        }
    }

    /// The server refused the endpoint in a way that trying again does not heal. It is refused
    /// for good unless another node serves it, which may know better.
    pub(super) fn rejected(&mut self, at: usize, conn: ConnId, status: u16, code: String) {
        let Some(registration) = self.registrations.get(at) else { return };
        if registration.conn() != Some(conn) {
            return;
        }
        if self.others(at).any(Registration::is_online) {
            return self.set_back(at, Why::Status(status).into());
        }
        self.stage(at, Stage::Ended);
        if self.others(at).any(|other| !other.rests()) {
            return;
        }
        self.active = self.active.saturating_sub(1);
        self.rejections += 1;
        let (endpoint, service) = self.names_of(at);
        self.actions.push_back(Action::Note(Note::Rejected { endpoint, service, status, code }));
    }

    /// Has a registration that rested begin.
    pub(super) fn begin(&mut self, at: usize) {
        self.registrations.get_mut(at).into_iter().for_each(|one| {
            (one.failures, one.extra) = (0, false);
        });
        let wait = jitter(&mut self.dice, SPREAD);
        self.wait(at, wait);
    }

    /// Has one that waits rest until it is needed.
    pub(super) fn rest(&mut self, at: usize) {
        self.stage(at, Stage::Resting);
    }

    /// Dials the next address of the server; `failure` is what happened to the last one.
    pub(super) fn dial_next(&mut self, at: usize, tried: usize, counts: Counts, failure: Failure) {
        let Some(first) = self.registrations.get(at).map(|one| one.first) else { return };
        if let Some(conn) = self.dial_server(at, first, tried) {
            let after = failure.after;
            self.stage(at, Stage::Trying { conn, tried, counts, after });
        } else {
            self.names.distrust(self.server);
            self.set_back(at, failure);
        }
    }

    /// Moves a registration on, and others to their turns if that makes room.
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
                self.dials.over();
                self.dial_on();
            }
            (false, false) | (true, true) => {}
        }
    }

    /// An attempt failed, or a tunnel that was up is down.
    fn set_back(&mut self, at: usize, failure: Failure) {
        let now = self.clock.now();
        let (served, surplus) = (self.served_but_by(at), self.is_surplus(at));
        let raced = self.others(at).any(|other| matches!(other.stage, Stage::Trying { .. }));
        let Some(registration) = self.registrations.get_mut(at) else { return };
        if core::mem::take(&mut registration.extra) && served == Served::Beside {
            return self.lacks_extra(at, failure.after);
        }
        if !registration.is_online() && (surplus || raced && served == Served::No) {
            // Another has done without it, or will say how it went.
            return self.rest(at);
        }
        if registration.has_held(now, self.limits.backoff_reset) {
            registration.failures = 0;
        }
        if served != Served::Beside {
            self.try_alone(at);
        }
        let Some(registration) = self.registrations.get_mut(at) else { return };
        if registration.is_online() && served == Served::Beside {
            // There was a node for it: what failed before says little.
            registration.failures = registration.failures.min(3);
        }
        let retry = if registration.refused.is_some_and(|token| token != self.tokens) {
            // Another one has come meanwhile.
            Duration::ZERO
        } else {
            registration.backoff(&mut self.dice, &self.limits, failure.after, served)
        };
        let retry = retry.max(self.dials.refused_for(now));
        let node = core::mem::take(&mut registration.node);
        match served {
            // There is nothing wrong.
            _ if failure.taken => {}
            Served::Beside => {
                let (endpoint, service) = self.names_of(at);
                let (server, why) = (self.server_of(at), failure.why);
                let note = Note::TunnelDown { endpoint, service, node, server, why, retry };
                self.actions.push_back(Action::Note(note));
            }
            Served::ByOld => {}
            Served::No => self.offline(at, failure.why, retry),
        }
        self.wait(at, retry);
    }

    /// Who serves the listener of a registration, if its present connection does not.
    fn served_but_by(&self, at: usize) -> Served {
        let own = self.registrations.get(at).is_some_and(|one| !one.old.is_empty());
        if self.others(at).any(Registration::is_online) {
            Served::Beside
        } else if own || self.others(at).any(Registration::serves) {
            Served::ByOld
        } else {
            Served::No
        }
    }

    fn offline(&mut self, at: usize, why: Why, retry: Duration) {
        let (endpoint, service) = self.names_of(at);
        let server = self.server_of(at);
        let note = Note::Offline { endpoint, service, server, why, retry };
        self.actions.push_back(Action::Note(note));
    }

    /// Has a registration begin an attempt after this time.
    pub(super) fn wait(&mut self, at: usize, wait: Duration) {
        let until = self.clock.now() + wait;
        self.agenda.want(Alarm::Registration(at), Some(until));
        self.stage(at, Stage::Waiting(until));
    }

    /// What people know the listener of a registration by.
    pub(super) fn names_of(&self, at: usize) -> (String, String) {
        let listener = self.registrations.get(at).and_then(|one| self.listeners.get(one.listener));
        listener.map(Listener::names).unwrap_or_default()
    }

    /// The address that was dialled, or the name for which none was found; of a proxy, behind whom it
    /// is to lead to.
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
    /// Whether its connection has been up for long enough to start over with short waits.
    fn has_held(&self, now: Instant, enough: Duration) -> bool {
        matches!(self.stage, Stage::Online { since, .. } if now.since(since) >= enough)
    }
}

/// Tunnels of one registration that may be draining at once; a server that has us come and go faster
/// than that has its oldest closed.
const OLD_MAX: usize = 4;
