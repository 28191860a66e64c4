//! The pool of idle HTTP/1 connections to a service: which connection a call can reuse, and how
//! long each is kept.
//!
//! Endpoints with the same service share a pool, so that one endpoint's idle connections cannot
//! starve the others of service workers. They never share a connection, because a service may bind
//! a connection to the host of its first request.

use super::backlog::Backlog;
use super::keep_alive_stats::{CLOSE_DELAY_MAX, KeepAliveStats};
use crate::agent::backends::BackendKey;
use crate::agent::calls::Request;
use crate::basics::id::ConnId;
use crate::basics::limits::Limits;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::protocols::head::{Fields, elements};

/// The idle connections to a service, and the new connections that they may be blocking.
#[derive(Default, Debug)]
pub(super) struct Pool {
    /// The idle connections, with the most recently used at the back.
    idle: VecDeque<IdleConn>,
    pub(super) backlog: Backlog,
}

/// An idle connection in the pool.
#[derive(Clone, Copy, Debug)]
pub(super) struct IdleConn {
    pub(super) conn: ConnId,
    pub(super) backend: BackendKey,
    /// The ID of the only client connection that may use this connection, if the client used
    /// connection-bound authentication such as NTLM.
    pub(super) bound_client_id: Option<u64>,
    /// The only client address that may use this connection, if the service runs in this process.
    pub(super) bound_peer: Option<SocketAddr>,
    pub(super) since: Instant,
}

impl Pool {
    /// Adds an idle connection. If the pool then exceeds `limit`, removes and returns the
    /// second-oldest connection. The oldest shows how long the service keeps connections alive.
    pub(super) fn put(&mut self, idle: IdleConn, limit: usize) -> Option<ConnId> {
        self.idle.push_back(idle);
        let is_full = self.idle.len() > limit;
        is_full.then(|| self.idle.remove(usize::from(limit > 1))).flatten().map(|old| old.conn)
    }

    /// Removes and returns the most recently used idle connection that the call can safely reuse.
    /// The connection must belong to the call's backend and be bound to the same client, if any.
    pub(super) fn take(
        &mut self,
        now: Instant,
        backend: BackendKey,
        request: &Request,
        seen: &mut KeepAliveStats,
    ) -> Option<ConnId> {
        let mut own = self.idle.iter().enumerate().filter(|(_, idle)| idle.backend == backend);
        let fits = |idle: &IdleConn| {
            idle.bound_client_id == request.client_connection_id()
                && idle.bound_peer == request.peer()
        };
        let (index, &IdleConn { conn, since, .. }) = own.clone().rfind(|(_, idle)| fits(idle))?;
        seen.record_idle_survival(now.since(own.next()?.1.since));
        // An in-process service never loses a request by closing an idle connection.
        let once = !request.is_repeatable()
            && request.client_connection_id().is_none()
            && request.peer().is_none();
        if once && !seen.is_safe_to_reuse(now, now.since(since)) {
            return None;
        }
        self.idle.remove(index);
        Some(conn)
    }

    /// Returns the idle connection to close so that the service can accept a waiting new one, and
    /// when to close it. Prefers the oldest connection that is not reserved for a client by
    /// connection-bound authentication.
    pub(super) fn eviction_candidate(&self, now: Instant) -> Option<(IdleConn, Instant)> {
        let due = self.backlog.eviction_deadline(now)?;
        let free =
            self.idle.iter().find(|idle| idle.bound_client_id.is_none()).map(|idle| (*idle, due));
        // Delay evicting a connection that is reserved for one client, because the client may be
        // partway through connection-bound authentication.
        let late = |idle: &IdleConn| {
            (*idle, (due + AUTH_BOUND_EVICTION_DELAY).max(idle.since + CLOSE_DELAY_MAX))
        };
        free.or_else(|| self.idle.front().map(late))
    }

    /// Removes a connection from the pool. Returns `true` if it was idle, in which case closing it
    /// lets the service accept another connection.
    pub(super) fn remove_idle(&mut self, now: Instant, conn: ConnId) -> bool {
        let Some(index) = self.idle.iter().position(|idle| idle.conn == conn) else { return false };
        self.idle.remove(index);
        self.backlog.record_idle_close(now);
        true
    }
}

/// Returns the idle timeout for a connection, based on the response's `Keep-Alive` header. The
/// result is slightly below the service's timeout, so that a request rarely races with the close.
pub(super) fn keep_alive_timeout(fields: &Fields, limits: &Limits) -> Duration {
    let stated = fields.all("keep-alive").flat_map(elements).find_map(|element| {
        let (name, value) = element.split_at_checked(TIMEOUT_PARAMETER.len())?;
        let digits = value.len() <= 9 && value.iter().all(u8::is_ascii_digit);
        let named = name.eq_ignore_ascii_case(TIMEOUT_PARAMETER);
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
const TIMEOUT_PARAMETER: &[u8] = b"timeout=";
/// The additional delay before evicting a connection that has connection-bound authentication.
const AUTH_BOUND_EVICTION_DELAY: Duration = Duration::from_secs(5);
