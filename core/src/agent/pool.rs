//! The pool of idle connections to a service: which of them a call may use, and for how long each
//! is kept.

use super::Agent;
use super::backlog::Backlog;
use super::call::{CallId, Manner};
use super::conn::Conn;
use super::listener::Listener;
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
    pub(super) idle: VecDeque<ConnId>,
    /// The longest time that one was idle and still there.
    survived: Duration,
    /// Until when it is held against the service that it ended one, and how long that had been idle.
    ended: Option<(Instant, Duration)>,
    /// Whether it has ever answered a second request on one.
    pub(super) answers_again: bool,
    pub(super) backlog: Backlog,
}

impl Pool {
    /// When an idle connection is closed for a new one that waits.
    fn make_way_at(&self, now: Instant, idle: &ServiceConnection) -> Option<Instant> {
        let due = self.backlog.due(now)?;
        // A client may be in the middle of signing in.
        let late = (due + SIGNED_IN).max(idle.idle_since + SLOW_CLOSE);
        Some(if idle.client.is_some() { late } else { due })
    }

    /// A connection is still there after this time.
    pub(super) fn survived(&mut self, idle: Duration) {
        self.survived = self.survived.max(idle);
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
    pub(super) fn is_sure(&self, now: Instant, idle: Duration) -> bool {
        let twice = idle.saturating_mul(2);
        let lasts = |span: Duration| span >= twice.saturating_add(SLOW_CLOSE);
        lasts(self.survived) && self.ended.is_none_or(|(until, idle)| now >= until || lasts(idle))
    }
}

impl Agent {
    /// A connection to a service is being dialled, for which an idle one may have to make way.
    pub(super) fn await_answer(&mut self, at: usize, conn: ConnId) {
        let Some(listener) = self.listeners.get_mut(at) else { return };
        listener.pool.backlog.dialled(self.clock.now(), conn);
        self.time_oldest(at);
    }

    /// A connection to a service is no more.
    pub(super) fn forget_pooled(&mut self, conn: ConnId, local: &ServiceConnection) {
        let Some(Listener { pool, .. }) = self.listeners.get_mut(local.listener) else { return };
        pool.backlog.forget(conn);
        if local.call.is_none()
            && let Some(place) = pool.idle.iter().position(|other| *other == conn)
        {
            pool.idle.remove(place);
            pool.backlog.made_way(self.clock.now());
            self.time_oldest(local.listener);
        }
    }

    /// Has the oldest idle connection looked at when it may have to make way: one that is nobody's
    /// own, if there is any.
    fn time_oldest(&mut self, at: usize) {
        let now = self.clock.now();
        let Some(Listener { pool, .. }) = self.listeners.get(at) else { return };
        let Some(oldest) = pool.backlog.due(now).and(pool.idle.front()) else { return };
        let is_free = |conn: &&ConnId| {
            let local = self.conns.get_mut(**conn).and_then(Conn::service_mut);
            local.is_some_and(|local| local.client.is_none())
        };
        let conn = *pool.idle.iter().find(is_free).unwrap_or(oldest);
        if let Some(local) = self.conns.get_mut(conn).and_then(Conn::service_mut) {
            local.due = local.due.min(pool.make_way_at(now, local).max(Some(now)));
            self.mark(conn);
        }
    }

    /// Puts a call on an idle connection, the one used last. Says whether there was one.
    pub(super) fn reuse(&mut self, at: usize, id: CallId) -> bool {
        let Some(call) = self.calls.get_mut(id) else { return false };
        let (client, once) = (call.client, call.manner != Manner::Idempotent);
        let now = self.clock.now();
        loop {
            let Some(listener) = self.listeners.get_mut(at) else { return false };
            let place = listener.pool.idle.iter().rposition(|conn| {
                let local = self.conns.get_mut(*conn).and_then(Conn::service_mut);
                local.is_some_and(|local| local.client == client)
            });
            let Some(place) = place else { return false };
            if once && client.is_none() && !self.is_sure(at, place) {
                return false;
            }
            let idle = self.listeners.get_mut(at).and_then(|l| l.pool.idle.remove(place));
            let Some(conn) = idle else { return false };
            let Some(local) = self.conns.get_mut(conn).and_then(Conn::service_mut) else {
                continue;
            };
            if !local.http.as_ref().is_some_and(client::Machine::is_idle) {
                continue;
            }
            let idle = now.since(local.idle_since);
            if let Some(listener) = self.listeners.get_mut(at) {
                listener.pool.survived(idle);
            }
            local.call = Some(id);
            (local.due, local.sent, local.reused) = (None, false, Some(now));
            self.send_request(conn, id);
            self.time_oldest(at);
            return true;
        }
    }

    /// Whether the idle connection in this place is sure to be still there.
    fn is_sure(&mut self, at: usize, place: usize) -> bool {
        let now = self.clock.now();
        let Some(listener) = self.listeners.get_mut(at) else { return false };
        let mut idle = |place: usize| {
            let conn = listener.pool.idle.get(place)?;
            let local = self.conns.get_mut(*conn).and_then(Conn::service_mut)?;
            Some(now.since(local.idle_since))
        };
        let (Some(oldest), Some(idle)) = (idle(0), idle(place)) else { return false };
        listener.pool.survived(oldest);
        listener.pool.is_sure(now, idle)
    }

    /// A connection has been idle for long enough, or may be in the way.
    pub(super) fn expire_idle(&mut self, conn: ConnId) {
        let now = self.clock.now();
        let Some(local) = self.conns.get_mut(conn).and_then(Conn::service_mut) else {
            return self.remove(conn);
        };
        let (at, until) = (local.listener, local.idle_since + local.keep);
        let Some(Listener { pool, .. }) = self.listeners.get_mut(at) else { return };
        if pool.make_way_at(now, local).is_some_and(|due| due <= now) {
            pool.survived(now.since(local.idle_since));
            self.remove(conn);
        } else if until <= now {
            self.remove(conn);
        } else {
            local.due = Some(until);
            self.mark(conn);
            self.time_oldest(at);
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
            && let Some(listener) = self.listeners.get_mut(local.listener)
        {
            listener.pool.ended(now, end.since(local.idle_since), local.call.is_some());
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
        let at = local.listener;
        let Some(listener) = self.listeners.get_mut(at) else { return };
        if !lasts || local.signed_in && local.client.is_none() {
            return self.remove(conn);
        }
        listener.pool.idle.push_back(conn);
        // By the oldest it is seen how long they last.
        let next = usize::from(self.limits.pool_idle > 1);
        if listener.pool.idle.len() > self.limits.pool_idle
            && let Some(old) = listener.pool.idle.remove(next)
        {
            self.remove(old);
        }
        self.time_oldest(at);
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
