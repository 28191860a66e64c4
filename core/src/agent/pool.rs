//! The pool of idle connections to a service: which of them a call may use, and for how long each
//! is kept.
//!
//! Endpoints of one service share its pool, so that none keeps the service's workers from the others.
//! They share no connection: a service may take the first request for the one that says whose it is.

use super::Agent;
use super::backlog::Backlog;
use super::call::{CallId, Manner};
use super::conn::Conn;
use super::names::NameId;
use super::service::ServiceConnection;
use crate::call::Response;
use crate::head::{Fields, elements};
use crate::http1::client;
use crate::id::ConnId;
use crate::limits::Limits;
use crate::time::Instant;
use alloc::collections::VecDeque;
use core::time::Duration;

/// The idle connections to a service, and what has been seen of how long it keeps them.
///
/// Some end them without a word, and a request that meets the end of one may have been read: if it
/// may not run twice, nobody can say whether to send it again. So such a request goes only where a
/// connection is sure to be still there.
#[derive(Default, Debug)]
pub(super) struct Pool {
    /// The latest used last.
    idle: VecDeque<Idle>,
    /// The longest time that one was idle and still there.
    survived: Duration,
    /// Until when it is held against the service that it ended one, and how long that had been idle.
    ended: Option<(Instant, Duration)>,
    /// Whether it has ever answered a second request on one.
    pub(super) answers_again: bool,
    pub(super) backlog: Backlog,
}

/// A connection that waits for its next call.
#[derive(Clone, Copy, Debug)]
struct Idle {
    conn: ConnId,
    listener: usize,
    /// The connection of a client who has signed in on it.
    client: Option<u64>,
    since: Instant,
}

impl Pool {
    /// Takes the connection that was used last for this listener and client, if a request may go there
    /// that can be sent only `once`, or more often.
    fn take(
        &mut self,
        now: Instant,
        listener: usize,
        client: Option<u64>,
        once: bool,
    ) -> Option<ConnId> {
        let suits = |(_, idle): &(usize, &Idle)| idle.listener == listener && idle.client == client;
        let (place, &Idle { conn, since, .. }) = self.idle.iter().enumerate().rfind(suits)?;
        self.survived(now);
        if once && client.is_none() && !self.is_sure(now, now.since(since)) {
            return None;
        }
        self.idle.remove(place);
        Some(conn)
    }

    /// Which connection is closed for a new one that waits, and when: the oldest that is nobody's own,
    /// if there is any.
    fn in_the_way(&self, now: Instant) -> Option<(ConnId, Instant)> {
        let due = self.backlog.due(now)?;
        let free = self.idle.iter().find(|idle| idle.client.is_none()).map(|idle| (idle.conn, due));
        // A client may be in the middle of signing in.
        let late = |idle: &Idle| (idle.conn, (due + SIGNED_IN).max(idle.since + SLOW_CLOSE));
        free.or_else(|| self.idle.front().map(late))
    }

    /// Notes that the oldest connection is still there.
    fn survived(&mut self, now: Instant) {
        let oldest = self.idle.front().map(|idle| now.since(idle.since));
        self.survived = self.survived.max(oldest.unwrap_or_default());
    }

    /// The service has ended one, and perhaps `lost` a request by that. The soonest end counts.
    fn ended(&mut self, now: Instant, idle: Duration, lost: bool) {
        let until = now + if lost && !self.answers_again { NEVER_KEPT } else { REMEMBERED };
        match self.ended.filter(|(until, _)| now < *until) {
            Some((_, soonest)) if idle > soonest.saturating_add(SLOW_CLOSE) => {}
            Some((longer, _)) => self.ended = Some((until.max(longer), idle)),
            None => self.ended = Some((until, idle)),
        }
    }

    /// Whether one that was idle for so long is sure to be there: others were for at least twice
    /// that, and for as long as a busy service may take to close.
    fn is_sure(&self, now: Instant, idle: Duration) -> bool {
        let twice = idle.saturating_mul(2);
        let lasts = |span: Duration| span >= twice.saturating_add(SLOW_CLOSE);
        lasts(self.survived) && self.ended.is_none_or(|(until, idle)| now >= until || lasts(idle))
    }
}

impl Agent {
    /// A connection to a service is being dialled, for which an idle one may have to make way.
    pub(super) fn await_answer(&mut self, service: NameId, conn: ConnId) {
        self.pools.entry(service).or_default().backlog.dialled(self.clock.now(), conn);
        self.time_oldest(service);
    }

    /// A connection to a service is no more.
    pub(super) fn forget_pooled(&mut self, conn: ConnId, local: &ServiceConnection) {
        let Some(pool) = self.pools.get_mut(&local.service) else { return };
        pool.backlog.forget(conn);
        if local.call.is_none()
            && let Some(place) = pool.idle.iter().position(|idle| idle.conn == conn)
        {
            pool.idle.remove(place);
            pool.backlog.made_way(self.clock.now());
            self.time_oldest(local.service);
        }
    }

    /// Has an idle connection looked at when it may have to make way.
    fn time_oldest(&mut self, service: NameId) {
        let now = self.clock.now();
        if let Some((conn, due)) = self.pools.get(&service).and_then(|pool| pool.in_the_way(now))
            && let Some(local) = self.conns.get_mut(conn).and_then(Conn::service_mut)
        {
            local.due = local.due.min(Some(due.max(now)));
            self.mark(conn);
        }
    }

    /// Puts a call on an idle connection. Says whether there was one.
    pub(super) fn reuse(&mut self, service: NameId, id: CallId) -> bool {
        let Some(call) = self.calls.get_mut(id) else { return false };
        let Some(pool) = self.pools.get_mut(&service) else { return false };
        let (now, once) = (self.clock.now(), call.manner != Manner::Idempotent);
        while let Some(conn) = pool.take(now, call.listener, call.client, once) {
            if let Some(local) = self.conns.get_mut(conn).and_then(Conn::service_mut)
                && local.http.as_ref().is_some_and(client::Machine::is_idle)
            {
                local.call = Some(id);
                (local.due, local.sent, local.reused) = (None, false, Some(now));
                self.send_request(conn, id);
                self.time_oldest(service);
                return true;
            }
        }
        false
    }

    /// A connection has been idle for long enough, or may be in the way.
    pub(super) fn expire_idle(&mut self, conn: ConnId) {
        let now = self.clock.now();
        let Some(local) = self.conns.get_mut(conn).and_then(Conn::service_mut) else {
            return self.remove(conn);
        };
        let (service, until) = (local.service, local.idle_since + local.keep);
        let Some(pool) = self.pools.get_mut(&service) else { return };
        if pool.in_the_way(now).is_some_and(|(first, due)| first == conn && due <= now) {
            pool.survived(now);
            self.remove(conn);
        } else if until <= now {
            self.remove(conn);
        } else {
            local.due = Some(until);
            self.mark(conn);
            self.time_oldest(service);
        }
    }

    /// Notes how long the service has kept a connection that it ended without an answer.
    pub(super) fn note_end(&mut self, conn: ConnId) {
        let now = self.clock.now();
        let Some(local) = self.conns.get_mut(conn).and_then(Conn::service_mut) else { return };
        let call = local.call.and_then(|id| self.calls.get_mut(id));
        let end = match call {
            // A service may have stopped to read long before it closes.
            Some(call) => local.reused.filter(|_| call.response == Response::None),
            // One that we have given up, or whose end was announced, was not in the pool.
            None => local.due.and(Some(now)),
        };
        if let Some(end) = end.filter(|end| local.idle_since <= *end)
            && let Some(pool) = self.pools.get_mut(&local.service)
        {
            pool.ended(now, end.since(local.idle_since), local.call.is_some());
        }
    }

    /// The exchange is over: the connection waits for the next.
    pub(super) fn settle_exchange(&mut self, conn: ConnId, call: Option<CallId>) {
        if let Some(id) = call {
            self.finish(id, None);
        }
        let now = self.clock.now();
        let Some(local) = self.conns.get_mut(conn).and_then(Conn::service_mut) else { return };
        local.call = None;
        local.idle_since = now;
        let lasts = !local.keep.is_zero() && !local.expires;
        if local.client.is_some() {
            // To sign in again costs its client two more requests.
            local.keep = self.limits.idle_timeout;
        }
        local.due = Some(now + local.keep);
        let ServiceConnection { service, listener, client, signed_in, .. } = *local;
        if !lasts || signed_in && client.is_none() {
            return self.remove(conn);
        }
        let pool = self.pools.entry(service).or_default();
        pool.idle.push_back(Idle { conn, listener, client, since: now });
        // By the oldest it is seen how long they last.
        let next = usize::from(self.limits.pool_idle > 1);
        if pool.idle.len() > self.limits.pool_idle
            && let Some(old) = pool.idle.remove(next)
        {
            self.remove(old.conn);
        }
        self.time_oldest(service);
    }
}

/// How long a connection whose response has these fields may stay idle: somewhat less than the
/// service keeps it, so that a request seldom meets its end.
pub(super) fn keep_alive(fields: &Fields, limits: &Limits) -> Duration {
    let stated = fields.all("keep-alive").flat_map(elements).find_map(|element| {
        let (name, value) = element.split_at_checked(TIMEOUT.len())?;
        let digits = value.len() <= 9 && value.iter().all(u8::is_ascii_digit);
        let named = name.eq_ignore_ascii_case(TIMEOUT);
        let text = core::str::from_utf8(value).ok().filter(|_| named && digits)?;
        text.parse::<u64>().ok().map(Duration::from_secs)
    });
    match stated {
        None => limits.pool_timeout,
        Some(stated) => {
            let margin = Duration::from_secs(1).min(stated / 2);
            stated.saturating_sub(margin).min(limits.idle_timeout)
        }
    }
}

/// The parameter of `Keep-Alive` that says how many seconds an idle connection is kept.
const TIMEOUT: &[u8] = b"timeout=";
/// How late a service may end a connection that it meant to end behind an answer.
const SLOW_CLOSE: Duration = Duration::from_millis(250);
/// How much later one makes way on which a client has signed in.
const SIGNED_IN: Duration = Duration::from_secs(5);
/// How long it is held against a service that it ended a connection; and that it lost a request so,
/// if it has never answered a second one.
const REMEMBERED: Duration = Duration::from_mins(1);
const NEVER_KEPT: Duration = Duration::from_hours(1);
