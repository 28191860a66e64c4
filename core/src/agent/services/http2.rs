//! HTTP/2 connections to local services, each shared by many calls.
//!
//! A call uses the first connection that has a stream available, and enough flow-control window for
//! the request body. If none has, the call waits for a new connection, which is dialed on behalf of
//! one of the waiting calls. Only one connection is dialed at a time, however many calls start at
//! once. A new connection carries only one call until the service's preface shows whether calls can
//! share it.
//!
//! A service that stops responding may be down or just busy, and the agent cannot distinguish the
//! two. Calls in flight therefore stay on their connection, and new calls wait until the service
//! sends data on that connection or on a new one.

use super::route::{DialStep, Route, ServiceConnState};
use crate::agent::backends::{BackendKey, PerBackend};
use crate::agent::calls::{CallContext, CallId, Request};
use crate::agent::io::{Connection, Io, next_deadline};
use crate::basics::id::{ConnId, ConnMap};
use crate::basics::limits::Limits;
use crate::basics::machine::Machine as _;
use crate::basics::memory::Buffer;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::interface::host::{Action, Event, Fault};
use crate::protocols::http1::{Cause, Defect};
use crate::protocols::http2::StreamId;
use crate::protocols::http2::client::{self, Input, Machine};
use crate::protocols::rpc::StreamEvent;

/// The HTTP/2 connections to all services.
#[derive(Debug)]
pub(super) struct Http2Connections {
    conns: ConnMap<Box<Conn>>,
    pools: PerBackend<Http2Pool>,
    limits: Arc<Limits>,
    /// How long a service may ignore a liveness probe before its gRPC streams fail.
    unresponsive_timeout: Duration,
}

/// The HTTP/2 connections to a service, and the calls that are waiting for one.
#[derive(Default, Debug)]
struct Http2Pool {
    /// The established connections, by the only client address that may use them, if any.
    conns: BTreeMap<Peer, Vec<ConnId>>,
    /// The waiting call for which a new HTTP/2 connection is being dialed, if any.
    dialing_call: Option<CallId>,
    /// Calls that are waiting for a connection with an available stream.
    waiting_calls: VecDeque<CallId>,
    /// The number of consecutive connections that closed without carrying any of the waiting calls.
    unused_closes: u8,
    /// Whether a dial has just failed, so that the waiting calls take any available stream.
    dial_failed: bool,
    /// Until this time, calls do not share new connections, because the service has closed one with
    /// `ENHANCE_YOUR_CALM`.
    strict_until: Instant,
}

/// The client's address, if the service runs in this process and sees it as its peer.
type Peer = Option<SocketAddr>;

/// The number of consecutive HTTP/2 connections that may close without carrying a call. At this
/// count, all waiting calls fail with `ServiceUnreachable`.
const UNUSED_CLOSES_MAX: u8 = 2;
/// The maximum number of retries of a request that the service refused unprocessed. Some services
/// accept only a few requests per connection.
const REFUSED_RETRIES_MAX: u8 = 8;
/// How long the agent remembers an `ENHANCE_YOUR_CALM`. Another program may take the service's port.
const STRICT_TTL: Duration = Duration::from_hours(24);

/// An HTTP/2 connection to a local service.
#[derive(Debug)]
struct Conn {
    /// The backend whose service this connection leads to.
    backend: BackendKey,
    peer: Peer,
    /// The HTTP/2 client state machine, or `None` while connecting.
    http: Option<Machine>,
    /// The calls in flight, keyed by stream.
    calls: BTreeMap<StreamId, CallId>,
    /// Whether the connection has ever carried a call.
    has_carried_call: bool,
    /// The deadline of the connect timeout or the idle timeout.
    deadline: Option<Instant>,
}

impl Http2Connections {
    pub(super) const fn new(limits: Arc<Limits>, unresponsive_timeout: Duration) -> Self {
        Self { conns: ConnMap::new(), pools: PerBackend::new(), limits, unresponsive_timeout }
    }

    pub(super) fn add_backend(&mut self, backend: BackendKey) {
        self.pools.insert(backend, Http2Pool::default());
    }

    pub(super) fn remove_backend(&mut self, io: &mut Io, backend: BackendKey) {
        for conn in self.pools.at(backend).conns.clone().into_values().flatten() {
            self.close(io, conn);
        }
        let sharing = self.pools.remove(backend);
        debug_assert_eq!(sharing.dialing_call, None, "a dial ends with its call");
    }

    pub(super) fn connection(&self, conn: ConnId) -> Option<&dyn Connection> {
        Some(&**self.conns.get(conn)?)
    }

    pub(super) fn connection_mut(&mut self, conn: ConnId) -> Option<&mut dyn Connection> {
        Some(&mut **self.conns.get_mut(conn)?)
    }

    /// Returns the call that is using a stream of a connection.
    pub(super) fn call(&self, conn: ConnId, stream: u64) -> Option<CallId> {
        self.conns.get(conn)?.calls.get(&StreamId::try_from(stream).ok()?).copied()
    }

    pub(super) fn list_buffers(
        &self,
        cx: &CallContext<'_>,
        conn: ConnId,
        buffers: &mut Vec<Buffer>,
    ) {
        let Some(Conn { http: Some(http), calls, .. }) = self.conns.get(conn).map(|conn| &**conn)
        else {
            return;
        };
        let mut shared_bytes = http.shared_buffered_bytes();
        for (stream, bytes) in http.stream_buffers() {
            match calls.get(&stream) {
                Some(id) => buffers.push(cx.describe_buffer(Some(*id), stream.into(), bytes)),
                None => shared_bytes += bytes,
            }
        }
        buffers.push(Buffer::shared(shared_bytes));
    }

    /// Drains a connection: it accepts no new calls and closes after its last one.
    pub(super) fn retire(&mut self, io: &mut Io, conn: ConnId) {
        if let Some(http) = self.conns.get_mut(conn).and_then(|shared| shared.http.as_mut()) {
            http.handle(io.now(), Input::Drain);
        }
        io.mark_dirty(conn);
    }

    /// Passes a stream event from the caller to a stream of a connection.
    pub(super) fn send(&mut self, io: &mut Io, conn: ConnId, stream: StreamId, event: StreamEvent) {
        let Some(shared) = self.conns.get_mut(conn) else {
            return debug_assert!(false, "a call is detached when its connection closes");
        };
        shared.send(io.now(), stream, event);
        io.mark_dirty(conn);
    }

    /// Assigns a call to a connection, or queues it until one is available.
    pub(super) fn connect(&mut self, cx: &mut CallContext<'_>, backend: BackendKey, id: CallId) {
        // Do not queue a call behind uploads that are waiting for connections of their own.
        let overtakes = !self.pools.at(backend).waiting_calls.is_empty()
            && cx
                .calls
                .get_mut(id)
                .is_some_and(|call| self.find_available_stream(backend, &call.request).is_some());
        let waiting = &mut self.pools.at_mut(backend).waiting_calls;
        if overtakes {
            waiting.push_front(id);
        } else {
            waiting.push_back(id);
        }
        self.assign_waiting_calls(cx, backend);
    }

    /// Iterates over the established connections to a backend's service.
    fn established_conns(
        &self,
        backend: BackendKey,
        peer: Peer,
    ) -> impl Iterator<Item = (ConnId, &Machine)> {
        let machine = |conn: &ConnId| Some((*conn, self.conns.get(*conn)?.http.as_ref()?));
        self.pools.at(backend).conns.get(&peer).into_iter().flatten().filter_map(machine)
    }

    /// Returns whether a new connection is used only after the service's HTTP/2 preface arrives.
    ///
    /// An in-process service that shuts down closes new connections unread, without a `GOAWAY` that
    /// would allow a retry. Another service may have stopped responding, while the kernel still
    /// accepts its connections.
    fn needs_preface(&self, backend: BackendKey, peer: Peer) -> bool {
        peer.is_some()
            || self.established_conns(backend, peer).any(|(_, http)| http.is_unresponsive())
    }

    /// Returns whether the waiting calls depend on the HTTP/2 preface of a new connection.
    fn awaits_preface(&self, backend: BackendKey, peer: Peer) -> bool {
        let is_new = |http: &Machine| {
            !http.is_unresponsive() && !http.has_received_preface() && !http.is_draining()
        };
        self.established_conns(backend, peer).any(|(_, http)| is_new(http))
    }

    /// Returns the first connection that can take a request, and the stream for it.
    fn find_available_stream(
        &self,
        backend: BackendKey,
        request: &Request,
    ) -> Option<(ConnId, StreamId)> {
        let needs_preface = self.needs_preface(backend, request.peer());
        let upload = request.head().filter(|_| request.has_body());
        let upload = upload.filter(|_| !self.pools.at(backend).dial_failed);
        self.established_conns(backend, request.peer()).find_map(|(conn, http)| {
            let stream = http.next_stream()?;
            let is_first = stream == 1 && !needs_preface;
            let responds = !http.is_unresponsive() && (is_first || http.has_received_preface());
            (responds && upload.is_none_or(|head| http.has_window_for(head)))
                .then_some((conn, stream))
        })
    }

    /// Assigns waiting calls to connections with available streams, and dials a new connection if
    /// there are none.
    fn assign_waiting_calls(&mut self, cx: &mut CallContext<'_>, backend: BackendKey) {
        // A call that waits for the preface on its client's connection must not delay other clients.
        let mut skipped = Vec::new();
        while let Some(id) = self.pools.at(backend).waiting_calls.front().copied() {
            let Some(call) = cx.calls.get_mut(id) else {
                self.pools.at_mut(backend).waiting_calls.pop_front();
                continue;
            };
            let capacity = self.find_available_stream(backend, &call.request);
            let greeting = capacity.is_none() && self.awaits_preface(backend, call.request.peer());
            let sharing = self.pools.at_mut(backend);
            if let Some((conn, stream)) = capacity
                && let Some(shared) = self.conns.get_mut(conn)
            {
                sharing.waiting_calls.pop_front();
                sharing.unused_closes = 0;
                call.route.conn_state = ServiceConnState::Open { conn, stream };
                shared.calls.insert(stream, id);
                shared.has_carried_call = true;
                shared.deadline = None;
                // Keep a copy for a retry, because the service can refuse the stream or shut down
                // before processing it.
                let keep = call.request.retries() < REFUSED_RETRIES_MAX
                    && call.request.is_unsent_within_limit(self.limits.replay_bytes);
                call.request.start_attempt(keep, |event| shared.send(cx.io.now(), stream, event));
                cx.io.mark_dirty(conn);
            } else if greeting && call.request.peer().is_some() {
                skipped.extend(sharing.waiting_calls.pop_front());
            } else if sharing.dialing_call.is_none() && !greeting {
                sharing.waiting_calls.pop_front();
                sharing.dialing_call = Some(id);
                let next = if sharing.unused_closes < UNUSED_CLOSES_MAX {
                    call.route.resolve(cx.io, id, call.request.peer())
                } else {
                    // Connections keep closing unused, so the service is probably down behind
                    // something that still accepts them, such as a port forwarder.
                    sharing.unused_closes = 0;
                    DialStep::Fail(Fault::Reset)
                };
                let route = call.route;
                self.dial(cx, id, route, next);
            } else {
                break;
            }
        }
        for id in skipped.into_iter().rev() {
            self.pools.at_mut(backend).waiting_calls.push_front(id);
        }
    }

    /// Fails the waiting calls of a client whose connection an in-process service closed before its
    /// preface. The service has seen none of them.
    fn fail_waiting_calls(
        &mut self,
        cx: &mut CallContext<'_>,
        backend: BackendKey,
        peer: Peer,
        reason: Reason,
    ) {
        for id in core::mem::take(&mut self.pools.at_mut(backend).waiting_calls) {
            if cx.calls.get_mut(id).is_none_or(|call| call.request.peer() != peer) {
                self.pools.at_mut(backend).waiting_calls.push_back(id);
                continue;
            }
            if reason == Reason::BadResponse {
                cx.report_invalid_response(id, Defect::for_response(Cause::NoHttp2));
            }
            cx.on_unreachable(id, Fault::Reset);
        }
    }

    /// Takes the next step toward a new connection, which is dialed for the call `id`.
    pub(super) fn dial(
        &mut self,
        cx: &mut CallContext<'_>,
        id: CallId,
        route: Route,
        next: DialStep,
    ) {
        let backend = route.backend;
        match next {
            DialStep::AwaitLookup => {}
            DialStep::Dial(conn, to) => {
                let deadline = Some(cx.io.dial_service(conn, route.service, to, route.transport));
                let shared = Conn {
                    backend,
                    peer: route.is_in_process().then_some(to),
                    http: None,
                    calls: BTreeMap::new(),
                    has_carried_call: false,
                    deadline,
                };
                self.conns.insert(conn, Box::new(shared));
            }
            DialStep::Fail(fault) => {
                // Fail only the calls for which no existing connection has a free stream. This
                // cannot start another dial, because `dialing_call` still marks one as in progress.
                let sharing = self.pools.at_mut(backend);
                sharing.waiting_calls.push_front(id);
                sharing.dial_failed = true;
                self.assign_waiting_calls(cx, backend);
                let sharing = self.pools.at_mut(backend);
                sharing.dialing_call = None;
                sharing.dial_failed = false;
                for id in core::mem::take(&mut sharing.waiting_calls) {
                    cx.on_unreachable(id, fault);
                }
            }
        }
    }

    /// Handles a call that no longer needs an HTTP/2 connection. If a connection was being dialed
    /// for that call, the next waiting call takes over the dial.
    pub(super) fn stop_dialing(
        &mut self,
        cx: &mut CallContext<'_>,
        backend: BackendKey,
        id: CallId,
    ) {
        if self.pools.at_mut(backend).dialing_call.take_if(|dialer| *dialer == id).is_some() {
            self.assign_waiting_calls(cx, backend);
        }
    }

    /// Starts HTTP/2 on a newly established connection and assigns waiting calls to it.
    pub(super) fn on_connected(&mut self, cx: &mut CallContext<'_>, conn: ConnId) {
        let Some(shared) = self.conns.get_mut(conn) else { return };
        let scheme = if cx.io.is_plain_tcp(conn) { "http" } else { "https" };
        let mut http = Machine::new(cx.io.now(), Arc::clone(&self.limits)).with_scheme(scheme);
        if cx.io.now() < self.pools.at(shared.backend).strict_until {
            http.assume_strict_server();
        }
        shared.http = Some(http.with_unresponsive_timeout(self.unresponsive_timeout));
        shared.deadline = None;
        let backend = shared.backend;
        cx.listeners.set_reachable(cx.io, backend);
        let sharing = self.pools.at_mut(backend);
        sharing.conns.entry(shared.peer).or_default().push(conn);
        // Any call can use the new connection, so the call that dialed it now waits for a stream
        // like the others.
        if let Some(id) = sharing.dialing_call.take()
            && let Some(call) = cx.calls.get_mut(id)
        {
            sharing.waiting_calls.push_front(id);
            call.route.mark_disconnected();
        }
        cx.io.mark_dirty(conn);
        self.assign_waiting_calls(cx, backend);
    }

    /// Handles a failed dial or an I/O error.
    pub(super) fn on_lost(&mut self, cx: &mut CallContext<'_>, conn: ConnId, fault: Fault) {
        cx.io.set_lost(conn, fault);
        match self.conns.get_mut(conn).filter(|shared| !shared.is_dialing()) {
            Some(shared) => {
                shared.on_socket_event(cx.io.now(), Event::Lost(fault));
                self.handle_actions(cx, conn);
            }
            None => self.close_unused(cx, conn, fault),
        }
    }

    /// Closes a connection without calls. If it was still being dialed, tries the next address.
    pub(super) fn close_unused(&mut self, cx: &mut CallContext<'_>, conn: ConnId, fault: Fault) {
        let dialing = self.conns.get(conn).filter(|shared| shared.is_dialing());
        let dialer = dialing.and_then(|shared| self.pools.at(shared.backend).dialing_call);
        let backend = self.conns.get(conn).map(|shared| shared.backend);
        self.close(cx.io, conn);
        if let Some((id, call)) = dialer.and_then(|id| Some((id, cx.calls.get_mut(id)?))) {
            let next = call.route.on_dial_failed(cx.io, id, fault);
            let route = call.route;
            self.dial(cx, id, route, next);
        } else if let Some(backend) = backend {
            // Calls may have been waiting for the connection's preface.
            self.assign_waiting_calls(cx, backend);
        }
    }

    pub(super) fn poll(&mut self, cx: &mut CallContext<'_>, conn: ConnId) {
        self.handle_actions(cx, conn);
        cx.io.sync_interest(conn, self.conns.get(conn).map(|shared| &**shared));
    }

    fn handle_actions(&mut self, cx: &mut CallContext<'_>, conn: ConnId) {
        let Some(backend) = self.conns.get(conn).map(|shared| shared.backend) else { return };
        self.report_goaway(cx, conn);
        while let Some(shared) = self.conns.get_mut(conn)
            && let Some(http) = &mut shared.http
        {
            let call = |stream| shared.calls.get(&stream).copied();
            match http.poll() {
                Some(client::Action::Response { stream, head, end }) => {
                    // A service that was frozen can recover on its old connection.
                    cx.listeners.set_reachable(cx.io, backend);
                    call(stream).map(|id| cx.forward_response_head(id, head, end));
                }
                Some(client::Action::Data { stream, bytes, end }) => {
                    call(stream).map(|id| cx.forward_data(id, bytes, end));
                }
                Some(client::Action::Trailers(stream, fields)) => {
                    call(stream).map(|id| cx.forward_trailers(id, fields));
                }
                Some(client::Action::Taken(stream, count)) => {
                    if let Some(id) = call(stream) {
                        cx.return_credit(id, count);
                    }
                }
                Some(client::Action::Finished(stream)) => {
                    if let Some(id) = shared.calls.remove(&stream) {
                        cx.stop_request_body(id);
                    }
                }
                Some(client::Action::Failed {
                    stream, reason: Reason::HeartbeatTimeout, ..
                }) => {
                    if let Some(id) = shared.calls.remove(&stream) {
                        cx.fail_unresponsive(id);
                    }
                }
                Some(client::Action::Failed { stream, reason, started }) => {
                    let Some(id) = shared.calls.remove(&stream) else { continue };
                    // A service that refuses a stream below its concurrency limit is shedding load,
                    // so retry at most once.
                    let retried =
                        cx.calls.get_mut(id).is_some_and(|call| call.request.retries() > 0);
                    let may_retry = !retried || http.next_stream().is_none();
                    let has_preface = http.has_received_preface();
                    cx.listeners.backend_mut(backend).diagnostics.has_responded |= has_preface;
                    if reason == Reason::BadResponse {
                        let cause = if has_preface { Cause::BadHttp2 } else { Cause::NoHttp2 };
                        cx.report_invalid_response(id, Defect::for_response(cause));
                    }
                    if cx.retry_or_fail(id, reason, may_retry, started) {
                        self.connect(cx, backend, id);
                    }
                }
                Some(client::Action::Finish) => cx.io.push_action(Action::Finish(conn)),
                Some(client::Action::Closed(reason)) => {
                    // Do not count a timeout as a connection that closed unused: the service may
                    // just be slow to send its HTTP/2 preface.
                    let is_late = matches!(reason, Reason::UpstreamTimeout | Reason::IdleTimeout);
                    let sharing = self.pools.at_mut(backend);
                    if shared.peer.is_some() && !is_late && !http.has_received_preface() {
                        let peer = shared.peer;
                        self.fail_waiting_calls(cx, backend, peer, reason);
                    } else if !shared.has_carried_call
                        && !is_late
                        && !sharing.waiting_calls.is_empty()
                    {
                        sharing.unused_closes += 1;
                    }
                    self.close(cx.io, conn);
                }
                None => {
                    // Reusing an idle HTTP/2 connection is safe: if the service closes it, `GOAWAY`
                    // identifies the requests that can be retried.
                    if shared.deadline.is_none() && http.is_idle() {
                        // An in-process service has a connection for every client address, and a
                        // new one costs little. Before the preface, calls may be waiting for it.
                        let Limits { pool_timeout, idle_timeout, .. } = *self.limits;
                        let is_cheap = shared.peer.is_some() && http.has_received_preface();
                        let keep = if is_cheap { pool_timeout } else { idle_timeout };
                        shared.deadline = Some(cx.io.now() + keep);
                    }
                    break;
                }
            }
        }
        self.assign_waiting_calls(cx, backend);
    }

    /// Logs the error with which the service has closed a connection, if any.
    fn report_goaway(&mut self, cx: &mut CallContext<'_>, conn: ConnId) {
        let Some(shared) = self.conns.get_mut(conn) else { return };
        let Some(error) = shared.http.as_mut().and_then(Machine::take_goaway_error) else { return };
        if error.is_enhance_your_calm() {
            self.pools.at_mut(shared.backend).strict_until = cx.io.now() + STRICT_TTL;
        }
        let defect = Defect { line: None, word: error.to_string(), cause: Cause::GoAway };
        cx.listeners.report_invalid_response(cx.io, shared.backend, defect);
    }

    pub(super) fn close(&mut self, io: &mut Io, conn: ConnId) {
        let Some(shared) = self.conns.remove(conn) else { return };
        let idle = shared.http.as_ref().is_some_and(|http| http.is_idle() && !http.is_draining());
        io.close(conn, idle, shared.was_truncated());
        let all = &mut self.pools.at_mut(shared.backend).conns;
        if let Some(conns) = all.get_mut(&shared.peer) {
            conns.retain(|other| *other != conn);
            if conns.is_empty() {
                all.remove(&shared.peer);
            }
        }
    }
}

impl Conn {
    fn send(&mut self, now: Instant, stream: StreamId, event: StreamEvent) {
        let input = match event {
            StreamEvent::Request { head, end } => Input::Request { stream, head, end },
            StreamEvent::Data { bytes, end } => Input::Data { stream, bytes, end },
            StreamEvent::Trailers(fields) => Input::Trailers(stream, fields),
            StreamEvent::Credit(more) => Input::Credit(stream, more),
            StreamEvent::Reset(_) => {
                self.calls.remove(&stream);
                Input::Abort(stream)
            }
            StreamEvent::Response { .. } => {
                return debug_assert!(false, "a service receives no responses");
            }
        };
        if let Some(http) = &mut self.http {
            http.handle(now, input);
        }
    }
}

impl_connection!(Conn, http: Machine, handle);
