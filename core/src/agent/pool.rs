//! The pool of idle connections to a service: which of them a call may use, and for how long each
//! is kept.
//!
//! Endpoints of one service share its pool, so that none keeps the service's workers from the others.
//! They share no connection: a service may take the first request for the one that says whose it is.

use super::Agent;
use super::backlog::Backlog;
use super::call::{Call, CallId, Manner};
use super::conn::Conn;
use super::names::NameId;
use super::persistence::{Persistence, SLOW_CLOSE};
use super::service::ServiceConnection;
use crate::call::Response;
use crate::head::{Fields, elements};
use crate::http1::client;
use crate::id::ConnId;
use crate::limits::Limits;
use crate::prefetch;
use crate::time::Instant;
use alloc::collections::VecDeque;
use core::time::Duration;

/// The idle connections to a service, and the new ones that may wait behind them.
#[derive(Default, Debug)]
pub(super) struct Pool {
    /// The latest used last.
    idle: VecDeque<Idle>,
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
    /// Takes the connection that was used last for a call's listener and client, if the call may go there.
    fn take(&mut self, now: Instant, call: &Call, seen: &mut Persistence) -> Option<ConnId> {
        let mut own =
            self.idle.iter().enumerate().filter(|(_, idle)| idle.listener == call.listener);
        let (place, &Idle { conn, since, .. }) =
            own.clone().rfind(|(_, idle)| idle.client == call.client)?;
        seen.survived(now.since(own.next()?.1.since));
        let once = call.manner != Manner::Idempotent && call.client.is_none();
        if once && !seen.is_sure(now, now.since(since)) {
            return None;
        }
        self.idle.remove(place);
        Some(conn)
    }

    /// Which connection is closed for a new one that waits, and when: the oldest that is nobody's own,
    /// if there is any.
    fn in_the_way(&self, now: Instant) -> Option<(Idle, Instant)> {
        let due = self.backlog.due(now)?;
        let free = self.idle.iter().find(|idle| idle.client.is_none()).map(|idle| (*idle, due));
        // A client may be in the middle of signing in.
        let late = |idle: &Idle| (*idle, (due + SIGNED_IN).max(idle.since + SLOW_CLOSE));
        free.or_else(|| self.idle.front().map(late))
    }

    /// A connection is closed. Says whether it was idle here, so that its worker is free for another.
    fn give_up(&mut self, now: Instant, conn: ConnId) -> bool {
        let Some(place) = self.idle.iter().position(|idle| idle.conn == conn) else { return false };
        self.idle.remove(place);
        self.backlog.made_way(now);
        true
    }
}

impl Agent {
    /// A connection to a service is being dialled, for which an idle one may have to make way.
    pub(super) fn await_answer(&mut self, service: NameId, conn: ConnId) {
        self.pools.entry(service).or_default().backlog.dialled(self.clock.now(), conn);
        self.make_way(service);
    }

    /// A connection to a service is no more.
    pub(super) fn forget_pooled(&mut self, conn: ConnId, local: &ServiceConnection) {
        let Some(pool) = self.pools.get_mut(&local.service) else { return };
        pool.backlog.forget(conn);
        if local.call.is_none() && pool.give_up(self.clock.now(), conn) {
            self.make_way(local.service);
        }
    }

    /// Closes the idle connections that are in the way by now, and has the next looked at when it may be.
    fn make_way(&mut self, service: NameId) {
        let now = self.clock.now();
        while let Some(pool) = self.pools.get_mut(&service)
            && let Some((Idle { conn, listener, since, .. }, due)) = pool.in_the_way(now)
        {
            if due > now {
                if let Some(local) = self.conns.get_mut(conn).and_then(Conn::service_mut) {
                    local.due = local.due.min(Some(due));
                }
                return self.mark(conn);
            }
            pool.give_up(now, conn);
            if let Some(listener) = self.listeners.get_mut(listener) {
                listener.persistence.survived(now.since(since));
            }
            self.remove(conn);
        }
    }

    /// Puts a call on an idle connection. Says whether there was one.
    pub(super) fn reuse(&mut self, service: NameId, id: CallId) -> bool {
        if let Some(pool) = self.pools.get(&service) {
            prefetch::ahead(self, pool.idle.iter().rev().map(|idle| idle.conn));
        }
        let Some(call) = self.calls.get_mut(id) else { return false };
        let Some(pool) = self.pools.get_mut(&service) else { return false };
        let Some(listener) = self.listeners.get_mut(call.listener) else { return false };
        let now = self.clock.now();
        while let Some(conn) = pool.take(now, call, &mut listener.persistence) {
            if let Some(local) = self.conns.get_mut(conn).and_then(Conn::service_mut)
                && local.http.as_ref().is_some_and(client::Machine::is_idle)
            {
                local.call = Some(id);
                (local.due, local.reused) = (None, Some(now));
                self.send_request(conn, id);
                self.make_way(service);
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
        if until <= now {
            return self.remove(conn);
        }
        local.due = Some(until);
        self.mark(conn);
        self.make_way(service);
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
            listener.persistence.ended(now, end.since(local.idle_since), local.call.is_some());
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
        self.make_way(service);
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
/// How much later one makes way on which a client has signed in.
const SIGNED_IN: Duration = Duration::from_secs(5);
