//! Connections to the local services, and the forwarding of requests to them.

/// Implements `Connection` for a struct with the fields `due` and `$field`. The latter is an
/// optional `$machine`, whose method `$feed` takes the socket's events.
macro_rules! impl_connection {
    ($conn:ty, $field:ident: $machine:ty, $feed:ident) => {
        impl Connection for $conn {
            fn on_socket_event(&mut self, now: Instant, event: crate::interface::host::Event) {
                if let Some(machine) = &mut self.$field {
                    machine.$feed(now, event.into());
                }
            }

            fn tick(&mut self, now: Instant) -> bool {
                self.$field.iter_mut().for_each(|machine| machine.tick(now));
                self.deadline.is_some_and(|due| due <= now)
            }

            fn deadline(&self) -> Option<Instant> {
                next_deadline(self.deadline, self.$field.as_ref().and_then(<$machine>::deadline))
            }

            fn outbox(&self) -> Option<&crate::Outbox> {
                self.$field.as_ref().map(<$machine>::outbox)
            }

            fn read_capacity(&self) -> usize {
                self.$field.as_ref().map_or(0, <$machine>::read_capacity)
            }

            fn is_dialing(&self) -> bool {
                self.$field.is_none()
            }

            fn was_truncated(&self) -> bool {
                self.$field.as_ref().is_some_and(<$machine>::was_truncated)
            }
        }
    };
}

mod backlog;
mod http1;
mod http2;
mod keep_alive_stats;
mod pacing;
mod pool;
mod resumable;
mod route;
mod tcp;
mod udp;

pub(super) use route::Route;

use super::backends::BackendKey;
use super::calls::{CallContext, CallId};
use super::capture::Direction;
use super::dns_cache::{NameId, ResolveResult, Waiter};
use super::io::{BufferHolder, Connection, ConnectionEvent, Io};
use super::listeners::ListenerKey;
use super::options::Options;
use crate::access::endpoints::admitted::AdmittedRequest;
use crate::basics::id::ConnId;
use crate::basics::limits::Limits;
use crate::basics::memory::Buffer;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::interface::host::Fault;
use crate::protocols::rpc::{Reset, StreamEvent};
use http1::Http1Connections;
use http2::Http2Connections;
use route::ServiceConnState;
use tcp::TcpConnections;
use udp::UdpSessions;

/// The connections to all services, by protocol. A call keeps its protocol across retries.
#[derive(Debug)]
pub(super) struct Services {
    http1: Http1Connections,
    http2: Http2Connections,
    tcp: TcpConnections,
    udp: UdpSessions,
}

impl Services {
    pub(super) fn new(limits: &Limits, options: &Options) -> Self {
        // The server enforces the response timeout, by resetting the call.
        let limits = Arc::new(Limits { response_timeout: Duration::MAX, ..limits.clone() });
        let http2 = Http2Connections::new(Arc::clone(&limits), options.unresponsive_timeout);
        Self {
            http1: Http1Connections::new(limits),
            http2,
            udp: UdpSessions::new(options.socket_limit),
            tcp: TcpConnections::new(options.resume_timeout),
        }
    }

    pub(super) fn add_backend(&mut self, backend: BackendKey) {
        self.http1.add_backend(backend);
        self.http2.add_backend(backend);
    }

    /// Closes the connections of a backend that has no calls, and forgets the backend.
    pub(super) fn remove_backend(&mut self, io: &mut Io, backend: BackendKey) {
        self.http1.remove_backend(io, backend);
        self.http2.remove_backend(io, backend);
    }

    /// Forgets a service that no backend uses any more.
    pub(super) fn remove_pool(&mut self, service: NameId) {
        self.http1.remove_pool(service);
    }

    /// Returns `true` if `conn` is an HTTP/1 connection that is waiting for the rest of a response.
    pub(super) fn awaits_response(&self, conn: ConnId) -> bool {
        self.http1.awaits_response(conn)
    }

    /// Returns `true` if `conn` is an HTTP/1 connection that has sent nothing of its request yet.
    pub(super) fn is_request_unsent(&self, conn: ConnId) -> bool {
        self.http1.connection(conn).is_some() && !self.http1.has_sent_request_bytes(conn)
    }

    /// Returns `true` if `conn` leads to a TCP service.
    pub(super) fn is_tcp(&self, conn: ConnId) -> bool {
        self.tcp.connection(conn).is_some()
    }

    /// Returns `true` if `conn` leads to a UDP service.
    pub(super) fn is_udp(&self, conn: ConnId) -> bool {
        self.udp.connection(conn).is_some()
    }

    /// Returns `true` if any connection to a TCP service is open, even if only to write the last
    /// bytes of a finished call.
    pub(super) fn has_tcp_connections(&self) -> bool {
        !self.tcp.is_empty()
    }

    /// Returns `true` if a listener has resumable connections, which may have no call.
    pub(super) fn has_resumable(&self, listener: ListenerKey) -> bool {
        self.tcp.resumable_conns(Some(listener)).next().is_some()
    }

    /// Returns `true` if a listener has UDP sessions, which may have no call.
    pub(super) fn has_udp_sessions(&self, listener: ListenerKey) -> bool {
        self.udp.sessions_of(Some(listener)).next().is_some()
    }

    /// Starts the drain of one listener, or of all listeners: announces that connections cannot be
    /// resumed anymore, and ends the UDP flows, which would never finish.
    pub(super) fn drain(&mut self, cx: &mut CallContext<'_>, listener: Option<ListenerKey>) {
        self.tcp.disable_resumption(cx.io, listener);
        for flow in cx.calls.udp_flows(listener) {
            self.abort(cx, flow, Reason::Draining);
        }
        self.udp.end_all(cx, listener);
    }

    /// Ends the calls and the suspended connections of a listener whose client `is_refused`.
    pub(super) fn abort_refused(
        &mut self,
        cx: &mut CallContext<'_>,
        listener: ListenerKey,
        is_refused: &dyn Fn(&AdmittedRequest) -> bool,
    ) {
        self.tcp.reset_refused(cx, listener, is_refused);
        for call in cx.calls.refused_calls(listener, is_refused) {
            self.abort(cx, call, Reason::Forbidden);
        }
    }

    /// Resets what can outlive a call, for one listener or for all listeners: resumable connections
    /// and UDP sessions.
    pub(super) fn reset_resumable(
        &mut self,
        cx: &mut CallContext<'_>,
        listener: Option<ListenerKey>,
    ) {
        self.tcp.reset_resumable(cx, listener);
        self.udp.end_all(cx, listener);
    }

    pub(super) fn on_connection_event(
        &mut self,
        cx: &mut CallContext<'_>,
        conn: ConnId,
        change: ConnectionEvent,
    ) {
        if self.is_tcp(conn) {
            return self.tcp.on_connection_event(cx, conn, change);
        }
        if self.is_udp(conn) {
            return self.udp.on_connection_event(cx, conn, change);
        }
        match (change, self.http2.connection(conn).is_some()) {
            (ConnectionEvent::Connected, false) => self.http1.on_connected(cx, conn),
            (ConnectionEvent::Connected, true) => self.http2.on_connected(cx, conn),
            (ConnectionEvent::Lost(fault), false) => self.http1.on_lost(cx, conn, fault),
            (ConnectionEvent::Lost(fault), true) => self.http2.on_lost(cx, conn, fault),
            (ConnectionEvent::Expiring, false) => self.http1.retire(cx.io, conn),
            (ConnectionEvent::Expiring, true) => self.http2.retire(cx.io, conn),
            (ConnectionEvent::Timeout, false) => self.http1.on_timeout(cx, conn),
            (ConnectionEvent::Timeout, true) => self.http2.close_unused(cx, conn, Fault::TimedOut),
        }
    }

    /// Closes a connection without regard to its calls.
    pub(super) fn close(&mut self, io: &mut Io, conn: ConnId) {
        self.http1.close(io, conn);
        self.http2.close(io, conn);
        self.tcp.close(io, conn);
        self.udp.close(io, conn);
    }

    pub(super) fn connection(&self, conn: ConnId) -> Option<&dyn Connection> {
        let http = self.http1.connection(conn).or_else(|| self.http2.connection(conn));
        http.or_else(|| self.tcp.connection(conn)).or_else(|| self.udp.connection(conn))
    }

    pub(super) fn connection_mut(&mut self, conn: ConnId) -> Option<&mut dyn Connection> {
        let http = self.http1.connection_mut(conn).or_else(|| self.http2.connection_mut(conn));
        http.or_else(|| self.tcp.connection_mut(conn)).or_else(|| self.udp.connection_mut(conn))
    }

    /// Handles all pending actions of a connection, and then schedules its I/O and its timer.
    pub(super) fn poll(&mut self, cx: &mut CallContext<'_>, conn: ConnId) {
        if self.http2.connection(conn).is_some() {
            self.http2.poll(cx, conn);
        } else if self.is_tcp(conn) {
            self.tcp.poll(cx, conn);
        } else if self.is_udp(conn) {
            self.udp.poll(cx, conn);
        } else {
            self.http1.poll(cx, conn);
        }
    }

    /// Assigns a new call to an existing connection, or opens a new one.
    pub(super) fn connect(&mut self, cx: &mut CallContext<'_>, id: CallId) {
        let Some(route) = cx.calls.get_mut(id).map(|call| call.route) else {
            return debug_assert!(false, "a new call is in flight");
        };
        // A call on a pooled connection needs no addresses, but the agent must notice a change.
        cx.io.touch_dns_entry(route.service);
        if route.udp {
            return self.udp.connect(cx, id);
        }
        if !self.udp.is_empty() {
            self.udp.make_room(cx);
        }
        if route.http2 {
            self.http2.connect(cx, route.backend, id);
        } else if route.tcp {
            self.tcp.connect(cx, id);
        } else {
            self.http1.connect(cx, id);
        }
    }

    /// Continues the calls that wait for their turn to open a connection.
    pub(super) fn on_pacing_timer(&mut self, cx: &mut CallContext<'_>) {
        self.http1.on_pacing_timer(cx);
    }

    /// Continues a call with the result of its service's DNS lookup.
    pub(super) fn on_resolved(
        &mut self,
        cx: &mut CallContext<'_>,
        id: CallId,
        result: ResolveResult,
    ) {
        let Some(call) = cx.calls.get_mut(id) else { return };
        let next = call.route.on_resolved(cx.io, id, result);
        let route = call.route;
        if route.http2 {
            self.http2.dial(cx, id, route, next);
        } else if route.tcp {
            self.tcp.dial(cx, id, route, next);
        } else if route.udp {
            self.udp.dial(cx, id, next);
        } else {
            self.http1.dial(cx, id, route, next);
        }
    }

    /// Handles a stream event that the server sent for a call, which may have finished.
    pub(super) fn on_stream_event(
        &mut self,
        cx: &mut CallContext<'_>,
        id: CallId,
        mut event: StreamEvent,
    ) {
        let Some(call) = cx.calls.get_mut(id) else { return cx.on_late_event(id, event) };
        let route = call.route;
        let passes = match &mut event {
            StreamEvent::Request { .. } | StreamEvent::Response { .. } => false,
            StreamEvent::Data { bytes, end } => self.on_request_data(cx, id, bytes, *end),
            StreamEvent::Trailers(fields) if call.request.allows_trailers() => {
                if let Some(rules) = &cx.listeners.backend(route.backend).header_rules {
                    rules.strip_conflicting_headers(fields);
                }
                let passes = call.request.on_trailers(fields);
                if passes {
                    cx.calls.capture_trailers(cx.io, id, Direction::Request, fields);
                }
                passes
            }
            // Treat trailers on an upgraded connection as the end of the stream.
            StreamEvent::Trailers(_) => {
                return self.on_stream_event(
                    cx,
                    id,
                    StreamEvent::Data { bytes: BytesMut::new(), end: true },
                );
            }
            StreamEvent::Credit(count) => {
                call.request.add_response_credit(*count);
                return self.send_to_service(cx.io, route, event);
            }
            StreamEvent::Reset(reset) => {
                return cx.on_server_reset(id, reset.reason, |cx, route, why| {
                    self.cancel_call(cx, id, route, why);
                });
            }
        };
        if passes {
            self.send_to_service(cx.io, route, event);
            if cx.calls.get_mut(id).is_some_and(|call| call.is_finished()) {
                cx.finish(id, None);
                route.conn().into_iter().for_each(|conn| self.detach_call(conn));
            }
        }
    }

    /// Resets a call at both the server and the service.
    pub(super) fn abort(&mut self, cx: &mut CallContext<'_>, id: CallId, reason: Reason) {
        cx.send_reset(id, reason, true);
        self.on_stream_event(cx, id, StreamEvent::Reset(Reset { reason, started: true }));
    }

    /// Adds the data that a connection holds to `buffers`, for the memory budget.
    pub(super) fn list_buffers(
        &self,
        cx: &CallContext<'_>,
        conn: ConnId,
        buffers: &mut Vec<Buffer>,
    ) {
        buffers.extend(self.http1.describe_buffer(cx, conn));
        buffers.extend(self.tcp.describe_buffer(cx, conn));
        buffers.extend(self.udp.describe_buffer(cx, conn));
        self.http2.list_buffers(cx, conn, buffers);
    }

    /// Frees a [listed](Self::list_buffers) buffer at once, by resetting its call.
    pub(super) fn shed_buffer(&mut self, cx: &mut CallContext<'_>, conn: ConnId, stream: u64) {
        let call = self.http1.call(conn).or_else(|| self.tcp.call(conn));
        if let Some(id) = call.or_else(|| self.http2.call(conn, stream)) {
            self.abort(cx, id, Reason::Overloaded);
        }
        self.http1.close(cx.io, conn);
        self.tcp.discard(cx, conn);
        self.udp.shed(cx, conn);
    }

    /// Handles a request body chunk. Returns `true` if `bytes` must be passed to the service now.
    fn on_request_data(
        &mut self,
        cx: &mut CallContext<'_>,
        id: CallId,
        bytes: &mut BytesMut,
        end: bool,
    ) -> bool {
        let Some(call) = cx.calls.record_request_data(cx.io, id, bytes, end) else { return false };
        let conn = call.route.conn();
        if let Some(body) = conn.and_then(|_| call.request.split_upgrade_body(bytes)) {
            self.send_to_service(cx.io, call.route, body);
        }
        let sent = conn.map(|conn| self.http1.has_sent_request_bytes(conn));
        let before = call.request.buffered_bytes();
        let passes = call.request.on_data(bytes, end, sent, cx.io.limits.replay_bytes);
        if call.request.buffered_bytes() > before.max(UNMEASURED_REQUEST_BYTES) {
            cx.io.ledger.on_changed(cx.io.now(), BufferHolder::Request(id));
        }
        passes
    }

    /// Passes a stream event to the service, if the call has an open connection.
    fn send_to_service(&mut self, io: &mut Io, route: Route, event: StreamEvent) {
        match route.conn_state {
            ServiceConnState::Open { conn, stream } if route.http2 => {
                self.http2.send(io, conn, stream, event);
            }
            ServiceConnState::Open { conn, .. } if route.tcp => self.tcp.send(io, conn, event),
            ServiceConnState::Open { conn, .. } if route.udp => self.udp.send(io, conn, event),
            ServiceConnState::Open { conn, .. } => self.http1.send(io, conn, event),
            ServiceConnState::Resolving { .. } | ServiceConnState::Dialing { .. } => {}
        }
    }

    /// Records that the call on `conn` has finished.
    fn detach_call(&mut self, conn: ConnId) {
        self.http1.detach_call(conn);
        self.tcp.detach_call(conn);
    }

    /// Stops the lookup, dial or exchange of a call that the server has reset.
    fn cancel_call(&mut self, cx: &mut CallContext<'_>, id: CallId, route: Route, reason: Reason) {
        self.http1.forget_call(id);
        match route.conn_state {
            ServiceConnState::Resolving { .. } => {
                cx.io.dns_cache.remove_waiter(route.service, Waiter::Call(id));
            }
            ServiceConnState::Dialing { conn, index, .. } => {
                // If all clients give up before the connect timeout, no dial ever times out.
                if cx.io.is_dial_slow(conn) {
                    cx.io.dns_cache.skip_address(route.service, index);
                }
                self.close(cx.io, conn);
            }
            ServiceConnState::Open { conn, .. } => {
                self.send_to_service(
                    cx.io,
                    route,
                    StreamEvent::Reset(Reset { reason, started: true }),
                );
                self.detach_call(conn);
            }
        }
        if route.http2 {
            self.http2.stop_dialing(cx, route.backend, id);
        }
    }
}

/// A buffered request body of up to this size is not measured, like the request's headers.
const UNMEASURED_REQUEST_BYTES: usize = 4096;
