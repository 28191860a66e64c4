//! Connections to TCP services, each of which belongs to one call at a time (`spec/tcp.md`).

use super::resumable::{Attempt, Session};
use super::route::{DialStep, Route, ServiceConnState};
use crate::access::endpoints::admitted::AdmittedRequest;
use crate::agent::calls::{CallContext, CallId};
use crate::agent::io::{Connection, ConnectionEvent, Io, next_deadline};
use crate::agent::listeners::ListenerKey;
use crate::agent::options::ProxyProtocol;
use crate::basics::id::{ConnId, ConnMap};
use crate::basics::memory::Buffer;
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::interface::host::{Action, Event, Fault};
use crate::protocols::proxy_protocol::{Addresses, encode_v1, encode_v2};
use crate::protocols::resume::ResumeReason;
use crate::protocols::resume::handshake::{Digest, DurationHeaderName, Grant, Request, Ticket};
use crate::protocols::rpc::StreamEvent;
use crate::protocols::tcp::call::TransportProtocol;
use crate::protocols::tcp::{self, Stream};

/// The connections to all TCP services.
#[derive(Default, Debug)]
pub(super) struct TcpConnections {
    conns: ConnMap<Box<Conn>>,
    /// The resumable connections, by the digests of their secrets.
    conns_by_ticket: BTreeMap<Digest, ConnId>,
    /// The connections whose forwarders have closed a working socket, with their addresses.
    disconnected_forwarders: BTreeMap<ConnId, IpAddr>,
    resume_timeout: Duration,
}

#[derive(Debug)]
struct Conn {
    /// The connection's call. The connection outlives it until the last bytes have been written.
    call: Option<CallId>,
    /// The state of the socket, or `None` while connecting.
    stream: Option<Stream>,
    /// The deadline for connecting or, after the call, for the service to read more. With a
    /// session, it is the session's deadline.
    deadline: Option<Instant>,
    /// The state of a resumable connection, which can outlive both the call and the socket.
    resumable_session: Option<Box<Session>>,
}

impl TcpConnections {
    pub(super) fn new(resume_timeout: Duration) -> Self {
        Self { resume_timeout, ..Self::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.conns.is_empty()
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
        let mut buffer = cx.describe_buffer(local.call, 0, local.stream.as_ref()?.buffered_bytes());
        if let Some(session) = &local.resumable_session {
            // A suspended connection has no call, and the call of a stalled one carries pings.
            buffer.account = Some(cx.account(session.listener));
            buffer.bytes += session.machine.unacknowledged_bytes();
            buffer.progress = session.payload_bytes;
        }
        Some(buffer)
    }

    /// Resets a connection whose call has ended, without writing or keeping its data.
    pub(super) fn discard(&mut self, cx: &mut CallContext<'_>, conn: ConnId) {
        let Some(local) = self.conns.get_mut(conn) else { return };
        if let Some(session) = &mut local.resumable_session {
            session.machine.detach_call(cx.io.now(), ResumeReason::ConnectionGone.to_wire());
            self.poll(cx, conn);
        }
        self.close(cx.io, conn);
    }

    /// Starts connecting for a new call.
    pub(super) fn connect(&mut self, cx: &mut CallContext<'_>, id: CallId) {
        let Some(call) = cx.calls.get_mut(id) else { return };
        if let Some(head) = call.request.head()
            && let Some(Request::Resume(ticket, number)) = Request::from_headers(&head.fields)
        {
            let attempt =
                Attempt { number, silence: DurationHeaderName::Silence.read(&head.fields) };
            let listener = call.route.listener;
            return self.resume(cx, (id, listener), ticket, attempt);
        }
        if let Some(head) = call.request.head().filter(|_| !self.disconnected_forwarders.is_empty())
        {
            self.shorten_disconnected_timeouts(cx.io, tcp::call::parse_addresses(head).source.ip());
        }
        let next = call.route.resolve(cx.io, id, call.request.peer());
        let route = call.route;
        self.dial(cx, id, route, next);
    }

    /// Shortens the wait for forwarders at an address that evidently reaches the agent. Otherwise a
    /// forwarder that keeps crashing would use up the service's connections.
    fn shorten_disconnected_timeouts(&mut self, io: &mut Io, client: IpAddr) {
        let own = self.disconnected_forwarders.iter().filter(|(_, address)| **address == client);
        for conn in own.map(|(conn, _)| *conn).collect::<Vec<_>>() {
            self.disconnected_forwarders.remove(&conn);
            if let Some(session) = self.session_mut(conn) {
                session.machine.shorten_suspension(io.now());
                io.mark_dirty(conn);
            }
        }
    }

    /// Moves a connection to a new call, even if its previous call is still open.
    fn resume(
        &mut self,
        cx: &mut CallContext<'_>,
        (id, listener): (CallId, ListenerKey),
        ticket: Ticket,
        attempt: Attempt,
    ) {
        let conn = self.conns_by_ticket.get(&ticket.secret.digest()).copied();
        // The connection may have ended earlier in this step.
        if let Some(conn) = conn {
            self.poll(cx, conn);
        }
        let found = conn.and_then(|conn| {
            let Conn { call, resumable_session: session, .. } = &mut **self.conns.get_mut(conn)?;
            Some((conn, call, session.as_mut().filter(|session| session.listener == listener)?))
        });
        let Some((conn, current, session)) = found else {
            return cx.reset(id, ResumeReason::ConnectionGone.to_wire(), false);
        };
        if !session.resume(cx.io.now(), attempt) {
            return cx.reset(id, ResumeReason::MovedToNewCall.to_wire(), false);
        }
        self.disconnected_forwarders.remove(&conn);
        cx.io.mark_dirty(conn);
        if !cx.admit_tcp(id) {
            return session.machine.detach_call(cx.io.now(), Reason::Forbidden);
        }
        if let Some(old) = current.replace(id) {
            cx.send_reset(old, ResumeReason::MovedToNewCall.to_wire(), true);
            cx.finish(old, None);
        }
        if let Some(call) = cx.calls.get_mut(id) {
            call.route.conn_state = ServiceConnState::Open { conn, stream: 0 };
        }
        session.accept_call(cx, id);
    }

    fn session_mut(&mut self, conn: ConnId) -> Option<&mut Session> {
        self.conns.get_mut(conn)?.resumable_session.as_deref_mut()
    }

    /// Iterates over the resumable connections of one listener, or of all listeners.
    pub(super) fn resumable_conns(
        &self,
        listener: Option<ListenerKey>,
    ) -> impl Iterator<Item = ConnId> {
        let owner = |conn| Some(self.conns.get(conn)?.resumable_session.as_ref()?.listener);
        self.conns_by_ticket
            .values()
            .copied()
            .filter(move |conn| listener.is_none() || owner(*conn) == listener)
    }

    /// Announces that those connections cannot be resumed anymore.
    pub(super) fn disable_resumption(&mut self, io: &mut Io, listener: Option<ListenerKey>) {
        for conn in self.resumable_conns(listener).collect::<Vec<_>>() {
            if let Some(session) = self.session_mut(conn) {
                session.machine.pin_to_call();
                io.mark_dirty(conn);
            }
        }
    }

    /// Resets those connections.
    pub(super) fn reset_resumable(
        &mut self,
        cx: &mut CallContext<'_>,
        listener: Option<ListenerKey>,
    ) {
        for conn in self.resumable_conns(listener).collect::<Vec<_>>() {
            if let Some(session) = self.session_mut(conn) {
                session.machine.detach_call(cx.io.now(), ResumeReason::ConnectionGone.to_wire());
            }
            self.poll(cx, conn);
        }
    }

    /// Resets a listener's connections that await resumption by a client who `is_refused`.
    pub(super) fn reset_refused(
        &mut self,
        cx: &mut CallContext<'_>,
        listener: ListenerKey,
        is_refused: &dyn Fn(&AdmittedRequest) -> bool,
    ) {
        for conn in self.resumable_conns(Some(listener)).collect::<Vec<_>>() {
            if let Some(Conn { call: None, resumable_session: Some(session), .. }) =
                self.conns.get_mut(conn).map(|local| &mut **local)
                && session.admitted.as_ref().is_some_and(is_refused)
            {
                session.machine.detach_call(cx.io.now(), Reason::Forbidden);
                self.poll(cx, conn);
            }
        }
    }

    /// Takes the next step toward a connection for a call.
    pub(super) fn dial(
        &mut self,
        cx: &mut CallContext<'_>,
        id: CallId,
        route: Route,
        next: DialStep,
    ) {
        match next {
            DialStep::AwaitLookup => {}
            DialStep::Fail(fault) => cx.on_unreachable(id, fault),
            DialStep::Dial(conn, to) => {
                let deadline = Some(cx.io.dial_service(conn, route.service, to, route.transport));
                let local =
                    Conn { call: Some(id), stream: None, deadline, resumable_session: None };
                self.conns.insert(conn, Box::new(local));
            }
        }
    }

    pub(super) fn on_connection_event(
        &mut self,
        cx: &mut CallContext<'_>,
        conn: ConnId,
        change: ConnectionEvent,
    ) {
        let Some(local) = self.conns.get_mut(conn) else { return };
        match (change, &mut local.stream) {
            (ConnectionEvent::Connected, _) => {
                // Suspended connections occupy no stream, so they need a limit of their own.
                if !self.resume_timeout.is_zero()
                    && self.conns_by_ticket.len() < cx.io.limits.connections
                {
                    let digest = local.make_resumable(cx, self.resume_timeout);
                    self.conns_by_ticket.extend(digest.map(|digest| (digest, conn)));
                }
                local.start_forwarding(cx, conn);
            }
            (ConnectionEvent::Lost(fault), None) => {
                cx.io.set_lost(conn, fault);
                self.on_dial_failed(cx, conn, fault);
            }
            (ConnectionEvent::Lost(fault), Some(stream)) => {
                cx.io.set_lost(conn, fault);
                stream.on_socket_event(cx.io.now(), Event::Lost(fault));
                self.poll(cx, conn);
            }
            (ConnectionEvent::Timeout, None) => self.on_dial_failed(cx, conn, Fault::TimedOut),
            (ConnectionEvent::Timeout, Some(_)) => match &mut local.resumable_session {
                Some(session) => session.machine.tick(cx.io.now()),
                None => _ = self.close(cx.io, conn),
            },
            (ConnectionEvent::Expiring, _) => {}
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

    /// Passes a stream event from the caller to a connection.
    pub(super) fn send(&mut self, io: &mut Io, conn: ConnId, event: StreamEvent) {
        match self.conns.get_mut(conn).map(|local| &mut **local) {
            Some(Conn { resumable_session: Some(session), .. }) => {
                if let StreamEvent::Reset(reset) = &event
                    && ResumeReason::PeerDisconnected.matches(reset.reason)
                    && !session.machine.is_suspended()
                {
                    self.disconnected_forwarders.insert(conn, session.client.ip());
                }
                session.on_call_event(io.now(), event);
            }
            Some(Conn { stream: Some(stream), .. }) => send(stream, io.now(), event),
            Some(_) | None => debug_assert!(false, "a call ends when its connection closes"),
        }
        io.mark_dirty(conn);
    }

    /// Records that the call on `conn` has finished.
    pub(super) fn detach_call(&mut self, conn: ConnId) {
        if let Some(local) = self.conns.get_mut(conn) {
            local.call = None;
        }
    }

    /// Handles all pending actions of a connection, and then schedules its I/O and its timer.
    pub(super) fn poll(&mut self, cx: &mut CallContext<'_>, conn: ConnId) {
        let Some(local) = self.conns.get_mut(conn) else { return };
        while let Conn {
            resumable_session: Some(session),
            stream: Some(stream),
            call,
            deadline,
            ..
        } = &mut **local
        {
            if session.process_actions(cx, *call, stream) {
                self.conns_by_ticket.remove(&session.grant.ticket.secret.digest());
                self.disconnected_forwarders.remove(&conn);
                local.resumable_session = None;
                local.call = None;
                local.deadline = None;
                break;
            }
            match stream.poll() {
                Some(tcp::Action::Finish) => cx.io.push_action(Action::Finish(conn)),
                Some(tcp::Action::Closed) => cx.io.close_socket(conn, stream.was_truncated()),
                Some(action) => session.on_socket_event(cx, *call, action),
                None => {
                    *deadline = session.machine.deadline();
                    return cx.io.sync_interest(conn, Some(&**local));
                }
            }
        }
        while let Some(action) = local.stream.as_mut().and_then(Stream::poll) {
            match (action, local.call) {
                (tcp::Action::Finish, _) => cx.io.push_action(Action::Finish(conn)),
                (tcp::Action::Closed, _) => {
                    let call = self.close(cx.io, conn);
                    return debug_assert!(call.is_none(), "a connection outlives its call");
                }
                (tcp::Action::Written(_), None) => local.deadline = None,
                (tcp::Action::Data { .. } | tcp::Action::Reset(_), None) => {}
                (tcp::Action::Data { bytes, end }, Some(id)) => {
                    local.call = (!cx.forward_data(id, bytes, end)).then_some(id);
                }
                (tcp::Action::Written(count), Some(id)) => cx.return_credit(id, count),
                (tcp::Action::Reset(_), Some(id)) => {
                    local.call = None;
                    cx.on_service_reset(id);
                }
            }
        }
        if local.stream.as_ref().is_some_and(Stream::is_closed) {
            self.close(cx.io, conn);
            return;
        }
        // Without a call, no client can end the connection, so a stalled service needs a timeout.
        if local.call.is_none() {
            local.deadline.get_or_insert(cx.io.now() + cx.io.limits.write_timeout);
        }
        cx.io.sync_interest(conn, Some(&**local));
    }

    /// Closes a connection immediately. Returns the call that was using it.
    pub(super) fn close(&mut self, io: &mut Io, conn: ConnId) -> Option<CallId> {
        let local = self.conns.remove(conn)?;
        debug_assert!(local.resumable_session.is_none(), "a connection outlives its session");
        let unsent = local.outbox().is_some_and(|outbox| !outbox.is_empty());
        io.close(conn, false, unsent || local.was_truncated());
        local.call
    }
}

impl Conn {
    /// Creates a session if the caller has offered resumption. Returns the digest of its secret.
    fn make_resumable(&mut self, cx: &mut CallContext<'_>, timeout: Duration) -> Option<Digest> {
        let call = cx.calls.get_mut(self.call?)?;
        let head =
            call.request.head().filter(|head| Request::from_headers(&head.fields).is_some())?;
        let listener = call.route.listener;
        let client = tcp::call::parse_addresses(head).source;
        let grant = Grant { ticket: cx.issue_resume_ticket(listener), suspension_timeout: timeout };
        self.resumable_session = Some(Box::new(Session::new(cx, grant, listener, client)));
        Some(grant.ticket.secret.digest())
    }

    /// Reports a newly established connection to the caller, and starts forwarding.
    fn start_forwarding(&mut self, cx: &mut CallContext<'_>, conn: ConnId) {
        let Some((id, route)) = self.call.and_then(|id| Some((id, cx.calls.get_mut(id)?.route)))
        else {
            return debug_assert!(false, "a dial ends with its call");
        };
        cx.listeners.set_reachable(cx.io, route.backend);
        let version = cx.listeners.get(route.listener).tcp.and_then(|tcp| tcp.proxy_protocol);
        let Some(call) = cx.calls.get_mut(id) else { return };
        call.route.conn_state = ServiceConnState::Open { conn, stream: 0 };
        let mut outbox = Outbox::new();
        if let Some((version, head)) = version.zip(call.request.head()) {
            let Addresses { source, destination } = tcp::call::parse_addresses(head);
            outbox.put(&match version {
                ProxyProtocol::V1 => encode_v1(source, destination),
                ProxyProtocol::V2 => encode_v2(source, destination),
            });
        }
        let now = cx.io.now();
        let stream =
            self.stream.insert(Stream::new(BytesMut::new(), outbox, Arc::clone(&cx.io.limits)));
        stream.open_raw(now);
        self.deadline = None;
        cx.io.mark_dirty(conn);
        if let Some(session) = &mut self.resumable_session {
            return session.accept_call(cx, id);
        }
        stream.add_credit(now, call.request.response_credit());
        call.request.accept_upgrade(|event| send(stream, now, event));
        cx.forward_response_head(id, tcp::call::build_response(TransportProtocol::Tcp), false);
    }
}

fn send(stream: &mut Stream, now: Instant, event: StreamEvent) {
    match event {
        StreamEvent::Data { bytes, end } => stream.send(now, bytes, end),
        StreamEvent::Credit(count) => stream.add_credit(now, count),
        StreamEvent::Reset(reset) => stream.reset(now, reset.reason),
        StreamEvent::Request { .. } | StreamEvent::Response { .. } | StreamEvent::Trailers(_) => {
            debug_assert!(false, "a raw stream carries only data");
        }
    }
}

impl_connection!(Conn, stream: Stream, on_socket_event);
