//! The pool of idle connections to a service: which of them a call may use, and for how long each
//! is kept.

use super::Agent;
use super::call::{CallId, Manner};
use super::conn::Conn;
use super::listener::Listener;
use crate::head::{Fields, elements};
use crate::http1::client;
use crate::id::ConnId;
use crate::limits::Limits;
use crate::time::Instant;
use alloc::collections::{BTreeMap, VecDeque};
use core::time::Duration;

/// The idle connections to a service, and what has been seen of how long it keeps them.
///
/// Some end them without a word, and a request that meets the end of one may have been read: if it
/// may not run twice, nobody can say whether to send it again. So such a request goes only where a
/// connection is sure to be still there.
///
/// Others have a few workers, each of which stays with a connection: a new one is not looked at while
/// idle ones hold them all. So for each new one that waits, an idle one makes way.
#[derive(Default, Debug)]
pub(super) struct Pool {
    /// The latest used last.
    pub(super) idle: VecDeque<ConnId>,
    /// The longest time that one was idle and still there.
    survived: Duration,
    /// When the service last ended one, and how long that had been idle.
    ended: Option<(Instant, Duration)>,
    /// New connections that have had no answer and for which none has made way, and when each was dialled.
    waiting: BTreeMap<ConnId, Instant>,
    /// The last one for which one has, and when.
    made_way: Option<(ConnId, Instant)>,
    /// When that was seen to help, after a long wait.
    crowded: Option<Instant>,
}

impl Pool {
    /// The service has begun to answer on a connection that was not used before.
    pub(super) fn answered(&mut self, now: Instant, conn: ConnId) {
        self.waiting.remove(&conn);
        let helped = self.made_way.take_if(|(other, _)| *other == conn);
        if helped.is_some_and(|(_, at)| now.since(at) < MAKE_WAY / 3) && !self.is_crowded(now) {
            self.crowded = Some(now);
        }
    }

    /// A connection is no more, which may have been `idle`.
    pub(super) fn forget(&mut self, conn: ConnId, idle: bool) {
        self.waiting.remove(&conn);
        if idle && let Some(place) = self.idle.iter().position(|other| *other == conn) {
            self.idle.remove(place);
        }
    }

    /// When an idle connection is closed for a new one that waits.
    fn make_way_at(&self, now: Instant) -> Option<Instant> {
        let (_, dialled) = self.waiting.first_key_value()?;
        Some(now.max(*dialled + if self.is_crowded(now) { MAKE_WAY_SOON } else { MAKE_WAY }))
    }

    fn is_crowded(&self, now: Instant) -> bool {
        self.crowded.is_some_and(|at| now.since(at) < REMEMBERED)
    }

    /// A connection is still there after this time.
    pub(super) fn survived(&mut self, idle: Duration) {
        self.survived = self.survived.max(idle);
    }

    /// The service has ended one.
    pub(super) fn ended(&mut self, now: Instant, idle: Duration) {
        self.ended = Some((now, idle));
    }

    /// Whether one that was idle for so long is sure to be there: others were for at least twice
    /// that, and for as long as a busy service may take to close.
    pub(super) fn is_sure(&self, now: Instant, idle: Duration) -> bool {
        let twice = idle.saturating_mul(2);
        let ended = self.ended.filter(|(at, _)| now.since(*at) < REMEMBERED);
        let lasts = |span: Duration| span >= twice.saturating_add(SLOW_CLOSE);
        lasts(self.survived) && ended.is_none_or(|(_, idle)| lasts(idle))
    }
}

impl Agent {
    /// A connection to a service is being dialled, for which an idle one may have to make way.
    pub(super) fn await_answer(&mut self, at: usize, conn: ConnId) {
        let Some(listener) = self.listeners.get_mut(at) else { return };
        listener.pool.waiting.insert(conn, self.clock.now());
        self.time_oldest(at);
    }

    /// Has the oldest idle connection that is nobody's own looked at when it may have to make way.
    fn time_oldest(&mut self, at: usize) {
        let Some(Listener { pool, .. }) = self.listeners.get(at) else { return };
        let due @ Some(_) = pool.make_way_at(self.clock.now()) else { return };
        for conn in pool.idle.iter().copied() {
            let local = self.conns.get_mut(conn).and_then(Conn::service_mut);
            if let Some(local) = local.filter(|local| local.client.is_none()) {
                local.due = local.due.min(due);
                return self.mark(conn);
            }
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
            (local.due, local.sent, local.reused) = (None, false, true);
            self.send_request(conn, id);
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
        if pool.make_way_at(now) == Some(now) {
            pool.survived(now.since(local.idle_since));
            pool.made_way = pool.waiting.pop_first().map(|(new, _)| (new, now));
            self.remove(conn);
        } else if until <= now {
            self.remove(conn);
        } else {
            local.due = Some(until);
            self.mark(conn);
        }
        self.time_oldest(at);
    }

    /// Notes how long the service has kept a connection that it ended without an answer.
    pub(super) fn note_end(&mut self, conn: ConnId) {
        let now = self.clock.now();
        let Some(local) = self.conns.get_mut(conn).and_then(Conn::service_mut) else { return };
        let idle = local.idle_since;
        // One that we have given up, or whose end was announced, has no call and was not in the pool.
        let unannounced = if local.call.is_some() { local.reused } else { local.due.is_some() };
        if unannounced
            && idle <= now
            && let Some(listener) = self.listeners.get_mut(local.listener)
        {
            listener.pool.ended(now, now.since(idle));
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
        // To sign in again costs its client two more requests.
        let keep = if local.client.is_some() { self.limits.idle_timeout } else { local.keep };
        local.due = Some(now + keep);
        let at = local.listener;
        let Some(listener) = self.listeners.get_mut(at) else { return };
        if local.keep.is_zero() || local.expires || local.signed_in && local.client.is_none() {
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
/// How long a new connection waits for a first answer beside idle ones: until those have outlasted a
/// slow close. And how long, once it was seen to help.
const MAKE_WAY: Duration = Duration::from_millis(300);
const MAKE_WAY_SOON: Duration = Duration::from_millis(20);
/// How long it is held against a service that it ended a connection, or was crowded.
const REMEMBERED: Duration = Duration::from_mins(1);
