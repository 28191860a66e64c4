//! HTTP/1 connections to local services, each of which carries one call at a time.

use super::keep_alive_stats::KeepAliveStats;
use super::pacing::{Client, Pacer, STEP_INTERVAL};
use super::pool::{IdleConn, Pool, keep_alive_timeout};
use super::route::{DialStep, Route, ServiceConnState};
use crate::agent::backends::{BackendKey, PerBackend};
use crate::agent::calls::{Call, CallContext, CallId};
use crate::agent::dns_cache::NameId;
use crate::agent::io::{Connection, Io, Timer, next_deadline};
use crate::basics::id::{ConnId, ConnMap};
use crate::basics::limits::Limits;
use crate::basics::machine::Machine as _;
use crate::basics::memory::Buffer;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::interface::host::{Action, Fault};
use crate::protocols::head::ResponseHead;
use crate::protocols::http1::{client, rules};
use crate::protocols::rpc::StreamEvent;
use crate::proxy::call::ResponseProgress;

/// The HTTP/1 connections to all services, and the pools of the idle ones.
#[derive(Debug)]
pub(super) struct Http1Connections {
    conns: ConnMap<Box<Conn>>,
    /// The connection pool of each service that has been dialed.
    pools: BTreeMap<NameId, Pool>,
    keep_alive_stats: PerBackend<KeepAliveStats>,
    pacer: Pacer,
    limits: Arc<Limits>,
}

/// An HTTP/1 connection to a local service.
#[derive(Debug)]
struct Conn {
    /// The service whose pool the connection belongs to.
    service: NameId,
    /// The backend whose calls the connection carries.
    backend: BackendKey,
    /// The call that is currently using the connection.
    call: Option<CallId>,
    /// The HTTP/1 client state machine, or `None` while connecting.
    http: Option<client::Machine>,
    /// The deadline of the connect timeout or the idle timeout.
    deadline: Option<Instant>,
    /// When the connection was taken from the pool for the current call, or `None` if this is its
    /// first call.
    reused_at: Option<Instant>,
    /// Whether connection-bound authentication was used, after which the service may attribute
    /// every request on the connection to that client.
    auth_bound: bool,
    /// The ID of the only client connection that may use this connection, after connection-bound
    /// authentication such as NTLM.
    bound_client_id: Option<u64>,
    /// The only client address that may use this connection, if the service runs in this process.
    bound_peer: Option<SocketAddr>,
    /// Whether the connection has been retired, so that it must not be reused.
    is_retired: bool,
    /// When the connection last became idle.
    idle_since: Instant,
    /// How long the connection may stay idle in the pool. Sending a request with a body sets this
    /// to zero, which prevents reuse, until the response shows that the service read the body.
    idle_timeout: Duration,
}

impl Http1Connections {
    pub(super) fn new(limits: Arc<Limits>) -> Self {
        Self {
            conns: ConnMap::new(),
            pools: BTreeMap::new(),
            keep_alive_stats: PerBackend::new(),
            pacer: Pacer::default(),
            limits,
        }
    }

    pub(super) fn add_backend(&mut self, backend: BackendKey) {
        self.keep_alive_stats.insert(backend, KeepAliveStats::default());
    }

    pub(super) fn remove_backend(&mut self, io: &mut Io, backend: BackendKey) {
        let own = self.conns.iter().filter(|(_, local)| local.backend == backend);
        for conn in own.map(|(conn, _)| conn).collect::<Vec<_>>() {
            self.close(io, conn);
        }
        self.keep_alive_stats.remove(backend);
    }

    pub(super) fn remove_pool(&mut self, service: NameId) {
        self.pools.remove(&service);
    }

    pub(super) fn connection(&self, conn: ConnId) -> Option<&dyn Connection> {
        Some(&**self.conns.get(conn)?)
    }

    pub(super) fn connection_mut(&mut self, conn: ConnId) -> Option<&mut dyn Connection> {
        Some(&mut **self.conns.get_mut(conn)?)
    }

    /// Returns the call that is using a connection.
    pub(super) fn call(&self, conn: ConnId) -> Option<CallId> {
        self.conns.get(conn)?.call
    }

    pub(super) fn describe_buffer(&self, cx: &CallContext<'_>, conn: ConnId) -> Option<Buffer> {
        let local = self.conns.get(conn)?;
        Some(cx.describe_buffer(local.call, 0, local.http.as_ref()?.buffered_bytes()))
    }

    pub(super) fn awaits_response(&self, conn: ConnId) -> bool {
        self.conns
            .get(conn)
            .is_some_and(|local| local.is_established_and(client::Machine::awaits_response))
    }

    /// Returns `true` if any byte of the current request on `conn` may have reached the service.
    pub(super) fn has_sent_request_bytes(&self, conn: ConnId) -> bool {
        self.conns
            .get(conn)
            .is_some_and(|local| local.is_established_and(client::Machine::has_sent_request_bytes))
    }

    /// Prevents the reuse of a connection, and closes it if it is idle.
    pub(super) fn retire(&mut self, io: &mut Io, conn: ConnId) {
        let Some(local) = self.conns.get_mut(conn) else { return };
        local.is_retired = true;
        if local.call.is_none()
            && local.deadline.is_some()
            && local.is_established_and(client::Machine::is_idle)
        {
            self.close(io, conn);
        }
    }

    /// Records that the call on `conn` has finished.
    pub(super) fn detach_call(&mut self, conn: ConnId) {
        if let Some(local) = self.conns.get_mut(conn) {
            local.call = None;
        }
    }

    /// Forgets a call that the server has reset.
    pub(super) fn forget_call(&mut self, id: CallId) {
        self.pacer.forget(id);
    }

    /// Passes a stream event from the caller to a connection.
    pub(super) fn send(&mut self, io: &mut Io, conn: ConnId, event: StreamEvent) {
        let Some(local) = self.conns.get_mut(conn) else {
            return debug_assert!(false, "a call is detached when its connection closes");
        };
        local.send(io.now(), event, false);
        io.mark_dirty(conn);
    }

    /// Sends a call on an idle connection, or opens a new one when it is the call's turn.
    pub(super) fn connect(&mut self, cx: &mut CallContext<'_>, id: CallId) {
        let Some(call) = cx.calls.get_mut(id) else { return };
        if self.try_reuse_idle(cx.io, id, call) {
            return;
        }
        // A replay has no client, and an in-process service has no backlog.
        let address = call.admitted.as_ref().and_then(|admitted| admitted.client);
        let Some(address) = address.filter(|_| !call.route.is_in_process()) else {
            return self.open_connection(cx, id);
        };
        let client = (call.route.backend, address);
        self.pacer.enqueue(cx.io.now(), client, id);
        self.start_waiting_calls(cx, client, 0);
    }

    pub(super) fn on_pacing_timer(&mut self, cx: &mut CallContext<'_>) {
        for (client, extra) in self.pacer.step(cx.io.now()) {
            self.start_waiting_calls(cx, client, extra);
        }
    }

    /// Starts a client's waiting calls on idle connections, and on new ones up to the client's limit
    /// and `extra` more.
    fn start_waiting_calls(&mut self, cx: &mut CallContext<'_>, client: Client, mut extra: usize) {
        while let Some(id) = self.pacer.next_waiting(client) {
            if cx.calls.get_mut(id).is_none_or(|call| self.try_reuse_idle(cx.io, id, call)) {
                self.pacer.forget(id);
                continue;
            }
            if self.pacer.is_at_limit(client) {
                if extra == 0 {
                    return cx.io.timers.schedule(Timer::Pacing, Some(cx.io.now() + STEP_INTERVAL));
                }
                extra -= 1;
            }
            self.pacer.start_dial(cx.io.now(), client);
            self.open_connection(cx, id);
        }
    }

    fn open_connection(&mut self, cx: &mut CallContext<'_>, id: CallId) {
        let Some(call) = cx.calls.get_mut(id) else { return };
        let next = call.route.resolve(cx.io, id, call.request.peer());
        let route = call.route;
        self.dial(cx, id, route, next);
    }

    /// Sends a call on an idle connection. Returns `false` if no suitable connection exists. A retry
    /// always needs a new one.
    fn try_reuse_idle(&mut self, io: &mut Io, id: CallId, call: &mut Call) -> bool {
        if call.request.retries() > 0 {
            return false;
        }
        let Route { service, backend, .. } = call.route;
        let Some(pool) = self.pools.get_mut(&service) else { return false };
        let seen = self.keep_alive_stats.at_mut(backend);
        while let Some(conn) = pool.take(io.now(), backend, &call.request, seen) {
            if let Some(local) = self.conns.get_mut(conn)
                && local.is_established_and(client::Machine::is_idle)
            {
                local.call = Some(id);
                local.deadline = None;
                local.reused_at = Some(io.now());
                local.send_request(io, conn, call);
                self.evict_idle(io, service);
                return true;
            }
        }
        false
    }

    /// Takes the next step toward a new connection for a call.
    pub(super) fn dial(
        &mut self,
        cx: &mut CallContext<'_>,
        id: CallId,
        route: Route,
        next: DialStep,
    ) {
        match next {
            DialStep::AwaitLookup => {}
            DialStep::Fail(fault) => {
                cx.on_unreachable(id, fault);
                for waiting in self.pacer.on_unreachable(id) {
                    cx.on_unreachable(waiting, fault);
                }
            }
            DialStep::Dial(conn, to) => {
                // If the service does not respond in time, an idle connection is evicted to unblock
                // the new one.
                self.pools.entry(route.service).or_default().backlog.on_dial(cx.io.now(), conn);
                self.evict_idle(cx.io, route.service);
                let due = cx.io.dial_service(conn, route.service, to, route.transport);
                self.conns.insert(conn, Box::new(Conn::new(route, id, due)));
            }
        }
    }

    /// Sends the waiting call's request on a newly established connection.
    pub(super) fn on_connected(&mut self, cx: &mut CallContext<'_>, conn: ConnId) {
        let Some(local) = self.conns.get_mut(conn) else { return };
        local.http = Some(client::Machine::new(cx.io.now(), Arc::clone(&self.limits)));
        local.deadline = None;
        cx.listeners.set_reachable(cx.io, local.backend);
        let Some((id, call)) = local.call.and_then(|id| Some((id, cx.calls.get_mut(id)?))) else {
            return debug_assert!(false, "a dial ends with its call");
        };
        local.send_request(cx.io, conn, call);
        if cx.io.is_plain_tcp(conn) {
            self.pacer.on_connected(id);
        } else if let Some(client) = self.pacer.on_accepted(cx.io.now(), id) {
            // The service itself has completed the TLS handshake.
            self.start_waiting_calls(cx, client, 0);
        }
    }

    /// Handles a failed attempt to connect, by trying the next address.
    fn on_dial_failed(&mut self, cx: &mut CallContext<'_>, conn: ConnId, fault: Fault) {
        let id = self.close(cx.io, conn);
        if let Some((id, call)) = id.and_then(|id| Some((id, cx.calls.get_mut(id)?))) {
            let next = call.route.on_dial_failed(cx.io, id, fault);
            let route = call.route;
            self.dial(cx, id, route, next);
        }
    }

    /// Handles a failed dial or an I/O error.
    pub(super) fn on_lost(&mut self, cx: &mut CallContext<'_>, conn: ConnId, fault: Fault) {
        let Some(http) = self.conns.get_mut(conn).and_then(|local| local.http.as_mut()) else {
            cx.io.set_lost(conn, fault);
            return self.on_dial_failed(cx, conn, fault);
        };
        // Treat a TCP reset as coming from the service only on a plaintext connection. TLS does not
        // authenticate resets, so an attacker could forge one.
        if fault == Fault::Reset && cx.io.is_plain_tcp(conn) {
            http.complete_rejection_on_reset();
        }
        self.handle_actions(cx, conn);
        self.record_service_close(cx, conn);
        cx.io.set_lost(conn, fault);
        let reused = self.conns.get(conn).is_some_and(|local| local.reused_at.is_some());
        // The driver reports `Refused` if it has withdrawn a request that an in-process service had
        // not read.
        let in_process = self.conns.get(conn).is_some_and(|local| local.bound_peer.is_some());
        let sent = self.has_sent_request_bytes(conn) && !(in_process && fault == Fault::Refused);
        let Some(id) = self.close(cx.io, conn) else { return };
        self.pacer.forget(id);
        if cx.retry_or_fail(id, Reason::ConnectionLost, reused, sent) {
            self.connect(cx, id);
        }
    }

    /// Handles the connect timeout, or the timer of an idle connection: closes the connection if
    /// its idle timeout has expired, and otherwise checks for evictions.
    pub(super) fn on_timeout(&mut self, cx: &mut CallContext<'_>, conn: ConnId) {
        let Some(local) = self.conns.get_mut(conn) else { return };
        let service = local.service;
        let until = local.idle_since + local.idle_timeout;
        if local.is_dialing() {
            self.on_dial_failed(cx, conn, Fault::TimedOut);
        } else if until <= cx.io.now() {
            self.close(cx.io, conn);
        } else {
            local.deadline = Some(until);
            self.evict_idle(cx.io, service);
        }
    }

    pub(super) fn poll(&mut self, cx: &mut CallContext<'_>, conn: ConnId) {
        self.handle_actions(cx, conn);
        cx.io.sync_interest(conn, self.conns.get(conn).map(|local| &**local));
    }

    fn handle_actions(&mut self, cx: &mut CallContext<'_>, conn: ConnId) {
        let mut unblocked = None;
        while let Some(local) = self.conns.get_mut(conn)
            && let Some(http) = &mut local.http
            && let Some(action) = http.poll()
        {
            match (action, local.call) {
                (client::Action::Idle, _) => self.finish_exchange(cx, conn),
                (client::Action::Finish, _) => cx.io.push_action(Action::Finish(conn)),
                (client::Action::Failed { reason, started }, call) => {
                    if let Some((defect, id)) = http.defect().cloned().zip(call) {
                        cx.report_invalid_response(id, defect);
                    }
                    if !started {
                        self.record_service_close(cx, conn);
                    }
                    self.retry_or_fail(cx, conn, reason);
                }
                (client::Action::Closed(reason), call) => {
                    if call.is_none() {
                        self.record_service_close(cx, conn);
                    }
                    self.retry_or_fail(cx, conn, reason);
                    self.close(cx.io, conn);
                }
                // The call has been canceled.
                (_, None) => {}
                (client::Action::Response { head, end }, Some(id)) => {
                    let seen = self.keep_alive_stats.at_mut(local.backend);
                    seen.reuses_connections |= local.reused_at.is_some();
                    if let Some(pool) = self.pools.get_mut(&local.service) {
                        match local.reused_at {
                            Some(since) => pool.backlog.record_latency(cx.io.now().since(since)),
                            None => pool.backlog.on_first_response(cx.io.now(), conn),
                        }
                    }
                    if local.reused_at.is_none() {
                        unblocked = unblocked.or(self.pacer.on_accepted(cx.io.now(), id));
                    }
                    if let Some(call) = cx.calls.get_mut(id) {
                        local.on_response(cx.io, conn, call, &head);
                    }
                    local.call = (!cx.forward_response_head(id, head, end)).then_some(id);
                }
                (client::Action::Data { bytes, end }, Some(id)) => {
                    local.call = (!cx.forward_data(id, bytes, end)).then_some(id);
                }
                (client::Action::Trailers(fields), Some(id)) => {
                    local.call = (!cx.forward_trailers(id, fields)).then_some(id);
                }
                (client::Action::Taken(count), Some(id)) => cx.return_credit(id, count),
            }
        }
        // This comes last, so that a waiting call can reuse the connection.
        if let Some(client) = unblocked {
            self.start_waiting_calls(cx, client, 0);
        }
    }

    /// Retries or resets the call on a connection that has failed.
    fn retry_or_fail(&mut self, cx: &mut CallContext<'_>, conn: ConnId, reason: Reason) {
        let Some(local) = self.conns.get_mut(conn) else { return };
        let Some(id) = local.call.take() else { return };
        let sent = local.is_established_and(client::Machine::has_sent_request_bytes);
        self.pacer.forget(id);
        if cx.retry_or_fail(id, reason, local.reused_at.is_some(), sent) {
            self.connect(cx, id);
        }
    }

    /// Records how long a connection had been idle when the service closed it without responding.
    fn record_service_close(&mut self, cx: &mut CallContext<'_>, conn: ConnId) {
        let Some(local) = self.conns.get(conn) else { return };
        let now = cx.io.now();
        let end = match local.call.and_then(|id| cx.calls.get_mut(id)) {
            // Count the idle time only up to when the request was sent, because a service may stop
            // reading long before it closes the connection.
            Some(call) => {
                local.reused_at.filter(|_| call.response_progress() == ResponseProgress::None)
            }
            // Record the close only if the connection has an idle timer. Otherwise it was never
            // pooled, because the agent chose not to reuse it or the service announced the close.
            None => local.deadline.and(Some(now)),
        };
        if let Some(end) = end.filter(|end| local.idle_since <= *end) {
            let seen = self.keep_alive_stats.at_mut(local.backend);
            seen.record_idle_close(now, end.since(local.idle_since), local.call.is_some());
        }
    }

    /// Finishes an exchange and returns the connection to the pool, or closes it if it cannot be
    /// reused.
    fn finish_exchange(&mut self, cx: &mut CallContext<'_>, conn: ConnId) {
        let Some(local) = self.conns.get_mut(conn) else { return };
        if let Some(id) = local.call.take() {
            cx.finish(id, None);
        }
        let now = cx.io.now();
        local.idle_since = now;
        let lasts = !local.idle_timeout.is_zero() && !local.is_retired;
        if local.bound_client_id.is_some() {
            // Keep a connection with connection-bound authentication longer, because authenticating
            // again would cost the client two more requests.
            local.idle_timeout = self.limits.idle_timeout;
        }
        local.deadline = Some(now + local.idle_timeout);
        let Conn { service, backend, bound_client_id, bound_peer, auth_bound, .. } = **local;
        if !lasts || auth_bound && bound_client_id.is_none() {
            self.close(cx.io, conn);
            return;
        }
        let idle = IdleConn { conn, backend, bound_client_id, bound_peer, since: now };
        if let Some(old) = self.pools.entry(service).or_default().put(idle, self.limits.pool_idle) {
            self.close(cx.io, old);
        }
        self.evict_idle(cx.io, service);
    }

    /// Evicts idle connections that are blocking new ones, and schedules the next eviction check.
    fn evict_idle(&mut self, io: &mut Io, service: NameId) {
        let now = io.now();
        while let Some(pool) = self.pools.get_mut(&service)
            && let Some((IdleConn { conn, backend, since, .. }, due)) = pool.eviction_candidate(now)
        {
            if due > now {
                if let Some(local) = self.conns.get_mut(conn) {
                    local.deadline = local.deadline.min(Some(due));
                }
                return io.mark_dirty(conn);
            }
            pool.remove_idle(now, conn);
            self.keep_alive_stats.at_mut(backend).record_idle_survival(now.since(since));
            self.close(io, conn);
        }
    }

    /// Closes a connection and removes it from its pool. Returns the call that was using it.
    pub(super) fn close(&mut self, io: &mut Io, conn: ConnId) -> Option<CallId> {
        let local = self.conns.remove(conn)?;
        io.close(conn, local.is_established_and(client::Machine::is_idle), local.was_truncated());
        if let Some(pool) = self.pools.get_mut(&local.service) {
            pool.backlog.forget(conn);
            if local.call.is_none() && pool.remove_idle(io.now(), conn) {
                self.evict_idle(io, local.service);
            }
        }
        local.call
    }
}

impl Conn {
    fn new(Route { service, backend, .. }: Route, call: CallId, due: Instant) -> Self {
        Self {
            service,
            backend,
            call: Some(call),
            http: None,
            deadline: Some(due),
            reused_at: None,
            auth_bound: false,
            bound_client_id: None,
            bound_peer: None,
            is_retired: false,
            idle_since: due,
            idle_timeout: Duration::ZERO,
        }
    }

    /// Returns `true` if the connection is established and its state machine satisfies `test`.
    fn is_established_and(&self, test: impl FnOnce(&client::Machine) -> bool) -> bool {
        self.http.as_ref().is_some_and(test)
    }

    /// Sends a call's request. On a reused connection, keeps a copy for a retry, because the
    /// service can close an idle connection at any moment.
    fn send_request(&mut self, io: &mut Io, conn: ConnId, Call { route, request, .. }: &mut Call) {
        route.conn_state = ServiceConnState::Open { conn, stream: 0 };
        self.auth_bound |=
            request.head().is_some_and(|head| rules::uses_connection_auth(&head.fields));
        self.bound_client_id = request.client_connection_id();
        self.bound_peer = request.peer();
        self.idle_timeout =
            if request.has_body() { Duration::ZERO } else { io.limits.pool_timeout };
        let upgrade = request.is_upgrade();
        request
            .start_attempt(self.reused_at.is_some(), |event| self.send(io.now(), event, upgrade));
        io.mark_dirty(conn);
    }

    /// Passes a stream event to the state machine. `upgrade` applies only to a request head.
    #[inline]
    fn send(&mut self, now: Instant, event: StreamEvent, upgrade: bool) {
        let input = match event {
            StreamEvent::Request { head, end } => client::Input::Request { head, end, upgrade },
            StreamEvent::Data { bytes, end } => client::Input::Data { bytes, end },
            StreamEvent::Trailers(fields) => client::Input::Trailers(fields),
            StreamEvent::Credit(more) => client::Input::Credit(more),
            StreamEvent::Reset(_) => client::Input::Abort,
            StreamEvent::Response { .. } => {
                return debug_assert!(false, "a service receives no responses");
            }
        };
        if let Some(http) = &mut self.http {
            http.handle(now, input);
        }
    }

    /// Updates the keep-alive and upgrade state from response headers.
    fn on_response(&mut self, io: &mut Io, conn: ConnId, call: &mut Call, head: &ResponseHead) {
        if head.status == http::StatusCode::SWITCHING_PROTOCOLS {
            call.request.accept_upgrade(|event| self.send(io.now(), event, false));
            io.mark_dirty(conn);
        } else if !head.status.is_informational() {
            // Some services do not read the body of a request that they reject, and then parse it
            // as the next request. Reusing the connection for another client would allow request
            // smuggling.
            let unread = self.idle_timeout.is_zero()
                && !head.status.is_success()
                && self.bound_client_id.is_none();
            if !unread {
                self.idle_timeout = keep_alive_timeout(&head.fields, &io.limits);
            }
            call.request.decline_upgrade();
        }
    }
}

impl_connection!(Conn, http: client::Machine, handle);
