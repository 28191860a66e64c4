//! The pool of idle HTTP/1 connections to a service: which connection a call can reuse, and how
//! long each is kept.
//!
//! Endpoints with the same service share a pool, so that one endpoint's idle connections cannot
//! starve the others of service workers. They never share a connection, because a service may bind
//! a connection to the host of its first request.

use super::Agent;
use super::backlog::Backlog;
use super::call::{Call, CallId, RequestKind};
use super::conn::Conn;
use super::names::NameId;
use super::persistence::{Persistence, SLOW_CLOSE};
use super::service::ServiceConnection;
use crate::call::Response;
use crate::head::{Fields, elements};
use crate::http1::client;
use crate::id::ConnId;
use crate::limits::Limits;
use crate::time::Instant;
use alloc::collections::VecDeque;
use core::time::Duration;

/// The idle connections to a service, and the new connections that they may be blocking.
#[derive(Default, Debug)]
pub(super) struct Pool {
    /// The idle connections, with the most recently used at the back.
    idle: VecDeque<Idle>,
    pub(super) backlog: Backlog,
}

/// An idle connection in the pool.
#[derive(Clone, Copy, Debug)]
struct Idle {
    conn: ConnId,
    listener: usize,
    /// The ID of the only client connection that may use this connection, if the client used
    /// connection-bound authentication such as NTLM.
    client: Option<u64>,
    since: Instant,
}

impl Pool {
    /// Removes and returns the most recently used idle connection that the call can safely reuse.
    /// The connection must belong to the call's listener and be bound to the same client, if any.
    fn take(&mut self, now: Instant, call: &Call, seen: &mut Persistence) -> Option<ConnId> {
        let mut own =
            self.idle.iter().enumerate().filter(|(_, idle)| idle.listener == call.listener);
        let (place, &Idle { conn, since, .. }) =
            own.clone().rfind(|(_, idle)| idle.client == call.client)?;
        seen.survived(now.since(own.next()?.1.since));
        let once = call.kind != RequestKind::Idempotent && call.client.is_none();
        if once && !seen.is_safe_to_reuse(now, now.since(since)) {
            return None;
        }
        self.idle.remove(place);
        Some(conn)
    }

    /// Returns the idle connection to close so that the service can accept a waiting new one, and
    /// when to close it. Prefers the oldest connection that is not reserved for a client by
    /// connection-bound authentication.
    fn eviction_candidate(&self, now: Instant) -> Option<(Idle, Instant)> {
        let due = self.backlog.due(now)?;
        let free = self.idle.iter().find(|idle| idle.client.is_none()).map(|idle| (*idle, due));
        // Delay evicting a connection that is reserved for one client, because the client may be
        // partway through connection-bound authentication.
        let late = |idle: &Idle| (*idle, (due + BOUND_EVICTION_DELAY).max(idle.since + SLOW_CLOSE));
        free.or_else(|| self.idle.front().map(late))
    }

    /// Removes a connection from the pool. Returns `true` if it was idle, in which case closing it
    /// lets the service accept another connection.
    fn remove_idle(&mut self, now: Instant, conn: ConnId) -> bool {
        let Some(place) = self.idle.iter().position(|idle| idle.conn == conn) else { return false };
        self.idle.remove(place);
        self.backlog.record_idle_close(now);
        true
    }
}

impl Agent {
    /// Starts tracking a new connection to a service. If the service does not respond on it in
    /// time, an idle connection is evicted to unblock it.
    pub(super) fn track_new_connection(&mut self, service: NameId, conn: ConnId) {
        self.pools.entry(service).or_default().backlog.dialled(self.clock.now(), conn);
        self.evict_idle(service);
    }

    /// Removes a closed service connection from its pool.
    pub(super) fn forget_pooled(&mut self, conn: ConnId, local: &ServiceConnection) {
        let Some(pool) = self.pools.get_mut(&local.service) else { return };
        pool.backlog.forget(conn);
        if local.call.is_none() && pool.remove_idle(self.clock.now(), conn) {
            self.evict_idle(local.service);
        }
    }

    /// Evicts idle connections that are blocking new ones, and schedules the next eviction check.
    fn evict_idle(&mut self, service: NameId) {
        let now = self.clock.now();
        while let Some(pool) = self.pools.get_mut(&service)
            && let Some((Idle { conn, listener, since, .. }, due)) = pool.eviction_candidate(now)
        {
            if due > now {
                if let Some(local) = self.conns.get_mut(conn).and_then(Conn::service_mut) {
                    local.due = local.due.min(Some(due));
                }
                return self.mark(conn);
            }
            pool.remove_idle(now, conn);
            if let Some(listener) = self.listeners.get_mut(listener) {
                listener.persistence.survived(now.since(since));
            }
            self.remove(conn);
        }
    }

    /// Sends a call on an idle connection. Returns `false` if no suitable connection exists.
    pub(super) fn reuse(&mut self, service: NameId, id: CallId) -> bool {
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
                self.evict_idle(service);
                return true;
            }
        }
        false
    }

    /// Handles the timer of an idle connection: closes it if its idle timeout has expired, and
    /// otherwise checks for evictions.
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
        self.evict_idle(service);
    }

    /// Records how long a connection had been idle when the service closed it without responding.
    pub(super) fn record_service_close(&mut self, conn: ConnId) {
        let now = self.clock.now();
        let Some(local) = self.conns.get_mut(conn).and_then(Conn::service_mut) else { return };
        let call = local.call.and_then(|id| self.calls.get_mut(id));
        let end = match call {
            // Count the idle time only up to when the request was sent, because a service may stop
            // reading long before it closes the connection.
            Some(call) => local.reused.filter(|_| call.response == Response::None),
            // Record the close only if the connection has an idle timer. Otherwise it was never
            // pooled, because the agent chose not to reuse it or the service announced the close.
            None => local.due.and(Some(now)),
        };
        if let Some(end) = end.filter(|end| local.idle_since <= *end)
            && let Some(listener) = self.listeners.get_mut(local.listener)
        {
            listener.persistence.ended(now, end.since(local.idle_since), local.call.is_some());
        }
    }

    /// Finishes an HTTP/1 exchange and returns the connection to the pool, or closes it if it
    /// cannot be reused.
    pub(super) fn finish_exchange(&mut self, conn: ConnId, call: Option<CallId>) {
        if let Some(id) = call {
            self.finish(id, None);
        }
        let now = self.clock.now();
        let Some(local) = self.conns.get_mut(conn).and_then(Conn::service_mut) else { return };
        local.call = None;
        local.idle_since = now;
        let lasts = !local.keep.is_zero() && !local.expires;
        if local.client.is_some() {
            // Keep a connection with connection-bound authentication longer, because authenticating
            // again would cost the client two more requests.
            local.keep = self.limits.idle_timeout;
        }
        local.due = Some(now + local.keep);
        let ServiceConnection { service, listener, client, auth_bound, .. } = *local;
        if !lasts || auth_bound && client.is_none() {
            return self.remove(conn);
        }
        let pool = self.pools.entry(service).or_default();
        pool.idle.push_back(Idle { conn, listener, client, since: now });
        // If the pool is full, close the second-oldest connection. The oldest shows how long the
        // service keeps connections alive.
        let next = usize::from(self.limits.pool_idle > 1);
        if pool.idle.len() > self.limits.pool_idle
            && let Some(old) = pool.idle.remove(next)
        {
            self.remove(old.conn);
        }
        self.evict_idle(service);
    }
}

/// Returns the idle timeout for a connection, based on the response's `Keep-Alive` header. The
/// result is slightly below the service's timeout, so that a request rarely races with the close.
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

/// The `Keep-Alive` parameter that gives the service's idle timeout in seconds.
const TIMEOUT: &[u8] = b"timeout=";
/// The additional delay before evicting a connection that has connection-bound authentication.
const BOUND_EVICTION_DELAY: Duration = Duration::from_secs(5);
