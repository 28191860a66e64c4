//! The sockets to UDP services, each of which belongs to one client (`spec/udp.md`, "Sessions").
//!
//! A service knows a client by its source port. A session therefore outlives its call, and the
//! client's next call continues on the same socket. The driver makes a socket look like a
//! connection whose bytes are datagrams with a length prefix.

use super::route::{DialStep, Route, ServiceConnState};
use crate::agent::calls::{CallContext, CallId};
use crate::agent::io::{Connection, ConnectionEvent, Io};
use crate::agent::listeners::ListenerKey;
use crate::basics::id::{ConnId, ConnMap};
use crate::basics::memory::Buffer;
use crate::basics::outbox::{Outbox, split_front};
use crate::basics::prelude::*;
use crate::basics::reason::{Ending, Reason};
use crate::basics::time::Instant;
use crate::interface::host::{Event, Fault};
use crate::protocols::rpc::StreamEvent;
use crate::protocols::tcp::call::{TransportProtocol, build_response};
use crate::protocols::udp::{self, ClientKey, EvictionQueue, Reassembler, SessionSearch};
use bytes::Buf as _;

/// The sessions of all UDP listeners.
#[derive(Debug)]
pub(super) struct UdpSessions {
    sessions: ConnMap<Box<Session>>,
    by_client: BTreeMap<(ListenerKey, ClientKey), ConnId>,
    eviction: EvictionQueue<ConnId, ListenerKey>,
    /// The number of sockets of all kinds from which idle sessions make room.
    socket_limit: usize,
}

#[derive(Debug)]
struct Session {
    route: Route,
    /// The client, unless the node has not identified it. No later call can then have the socket.
    client: Option<ClientKey>,
    state: State,
    /// The client's datagrams. They are whole, so that a call can end at any byte.
    outbox: Outbox,
    replies: Reassembler,
    /// When the client sent the first datagram that no reply has followed.
    unanswered_since: Option<Instant>,
    /// Whether the service's name has lost the address to which the socket is connected.
    has_outdated_address: bool,
}

#[derive(Debug)]
enum State {
    Dialing {
        call: CallId,
        deadline: Instant,
    },
    Attached(Attachment),
    /// The session waits for its client's next call until this time, and discards all replies.
    Suspended(Instant),
}

/// The state of a session that ends with its call.
#[derive(Debug)]
struct Attachment {
    call: CallId,
    requests: Reassembler,
    /// The number of the caller's bytes for which no credit has been returned.
    uncredited_bytes: usize,
    /// The replies that wait for credit.
    unsent: BytesMut,
    credit: usize,
}

impl UdpSessions {
    pub(super) fn new(socket_limit: usize) -> Self {
        Self {
            sessions: ConnMap::new(),
            by_client: BTreeMap::new(),
            eviction: EvictionQueue::default(),
            socket_limit,
        }
    }

    /// Continues the session of a new call's client, or starts to open a socket.
    pub(super) fn connect(&mut self, cx: &mut CallContext<'_>, id: CallId) {
        if cx.is_stopping(id) {
            return cx.reset(id, Reason::Draining, false);
        }
        let Some(call) = cx.calls.get_mut(id) else { return };
        let client = call.request.head().and_then(ClientKey::from_request);
        let known = client.and_then(|client| self.by_client.get(&(call.route.listener, client)));
        if let Some(&conn) = known {
            return self.attach(cx, conn, id);
        }
        if call.request.head().and_then(SessionSearch::from_request).is_some() {
            return cx.decline(id);
        }
        let next = call.route.resolve(cx.io, id, None);
        self.dial(cx, id, next);
    }

    /// Takes the next step toward a socket for a call.
    pub(super) fn dial(&mut self, cx: &mut CallContext<'_>, id: CallId, next: DialStep) {
        let (conn, to) = match next {
            DialStep::AwaitLookup => return,
            DialStep::Fail(fault) => return cx.on_unreachable(id, fault),
            DialStep::Dial(conn, to) => (conn, to),
        };
        self.make_room(cx);
        let Some(call) = cx.calls.get_mut(id) else { return };
        let route = call.route;
        let deadline = cx.io.dial_service(conn, route.service, to, route.transport);
        let session = Session {
            route,
            client: call.request.head().and_then(ClientKey::from_request),
            state: State::Dialing { call: id, deadline },
            outbox: Outbox::new(),
            replies: Reassembler::default(),
            unanswered_since: None,
            has_outdated_address: false,
        };
        self.sessions.insert(conn, Box::new(session));
    }

    pub(super) fn describe_buffer(&self, cx: &CallContext<'_>, conn: ConnId) -> Option<Buffer> {
        let session = self.sessions.get(conn)?;
        let (call, unsent) = match &session.state {
            State::Attached(attachment) => (Some(attachment.call), attachment.unsent.len()),
            State::Dialing { .. } | State::Suspended(_) => (None, 0),
        };
        Some(cx.describe_buffer(call, 0, session.outbox.len() + unsent))
    }

    /// Ends a session, if `conn` is one, because memory is short.
    pub(super) fn shed(&mut self, cx: &mut CallContext<'_>, conn: ConnId) {
        if self.sessions.get(conn).is_some() {
            self.end(cx, conn, Reason::Overloaded);
        }
    }

    /// Evicts sessions if the agent is short of descriptors or ports for another socket. Active
    /// sessions stay, and can use whatever the system allows.
    pub(super) fn make_room(&mut self, cx: &mut CallContext<'_>) {
        while cx.io.socket_count() >= self.socket_limit || self.sessions.len() >= SOURCE_PORTS_MAX {
            let now = cx.io.now();
            let Some(conn) = self.eviction.candidate(now) else { return };
            // If other sockets have reached the limit, a few new flows are not a flood.
            let is_few = self.sessions.len() < (self.socket_limit / 4).min(SOURCE_PORTS_MAX);
            if is_few && !self.eviction.is_idle(now, conn) {
                return;
            }
            self.end(cx, conn, Reason::IdleTimeout);
        }
    }

    pub(super) fn on_connection_event(
        &mut self,
        cx: &mut CallContext<'_>,
        conn: ConnId,
        change: ConnectionEvent,
    ) {
        let Some(session) = self.sessions.get_mut(conn) else { return };
        match (change, &session.state) {
            (ConnectionEvent::Connected, &State::Dialing { call, .. }) => {
                let listener = session.route.listener;
                self.by_client.extend(session.client.map(|client| ((listener, client), conn)));
                self.eviction.insert(cx.io.now(), conn, listener);
                self.attach(cx, conn, call);
            }
            (ConnectionEvent::Connected, _) => debug_assert!(false, "a socket connects once"),
            (ConnectionEvent::Lost(fault), &State::Dialing { call, .. }) => {
                cx.io.set_lost(conn, fault);
                self.on_dial_failed(cx, conn, call, fault);
            }
            (ConnectionEvent::Lost(fault), _) => self.on_service_unreachable(cx, conn, fault),
            (ConnectionEvent::Expiring, _) => {
                session.has_outdated_address = true;
                cx.io.mark_dirty(conn);
            }
            (ConnectionEvent::Timeout, &State::Dialing { call, .. }) => {
                self.on_dial_failed(cx, conn, call, Fault::TimedOut);
            }
            (ConnectionEvent::Timeout, State::Attached(_)) => {
                // A later lookup can have returned the address again.
                let service = session.route.service;
                if cx.io.peer(conn).is_some_and(|to| cx.io.dns_cache.has_address(service, to)) {
                    session.has_outdated_address = false;
                } else {
                    self.end(cx, conn, Reason::Draining);
                }
            }
            (ConnectionEvent::Timeout, State::Suspended(_)) => self.close(cx.io, conn),
        }
    }

    /// Passes a stream event from the caller to a session.
    pub(super) fn send(&mut self, io: &mut Io, conn: ConnId, event: StreamEvent) {
        let Some(session) = self.sessions.get_mut(conn) else { return };
        let State::Attached(attachment) = &mut session.state else {
            return debug_assert!(false, "an open call is attached to its session");
        };
        let now = io.now();
        match event {
            StreamEvent::Data { bytes, .. } => {
                attachment.uncredited_bytes += bytes.len();
                let datagrams = attachment.requests.push(bytes);
                if !datagrams.is_empty() {
                    session.outbox.push(datagrams);
                    session.unanswered_since.get_or_insert(now);
                    self.eviction.record_request(now, conn);
                    // A session can last longer than the agent refreshes an unused name.
                    io.touch_dns_entry(session.route.service);
                }
            }
            StreamEvent::Credit(count) => {
                attachment.credit = attachment.credit.saturating_add(count);
            }
            StreamEvent::Reset(reset) => {
                if reset.reason.ends_as(Ending::SessionOver) || session.client.is_none() {
                    return self.close(io, conn);
                }
                session.state = State::Suspended(now + udp::IDLE_TIMEOUT);
            }
            StreamEvent::Request { .. }
            | StreamEvent::Response { .. }
            | StreamEvent::Trailers(_) => debug_assert!(false, "a flow carries only data"),
        }
        io.mark_dirty(conn);
    }

    /// Forwards a session's replies and credit, and then schedules its I/O and its timer.
    pub(super) fn poll(&mut self, cx: &mut CallContext<'_>, conn: ConnId) {
        let Some(session) = self.sessions.get_mut(conn) else { return };
        if let State::Attached(attachment) = &mut session.state {
            // An incomplete datagram gets credit too, because it can be larger than the window.
            if session.outbox.is_empty() && attachment.uncredited_bytes > 0 {
                let count = core::mem::take(&mut attachment.uncredited_bytes);
                cx.return_credit(attachment.call, count);
            }
            let count = attachment.unsent.len().min(attachment.credit);
            if count > 0 {
                attachment.credit -= count;
                self.eviction.record_reply(cx.io.now(), conn);
                cx.listeners.set_reachable(cx.io, session.route.backend);
                cx.forward_data(attachment.call, split_front(&mut attachment.unsent, count), false);
            }
        }
        cx.io.sync_interest(conn, Some(&**session));
    }

    /// Ends the sessions of one listener, or of all listeners.
    pub(super) fn end_all(&mut self, cx: &mut CallContext<'_>, listener: Option<ListenerKey>) {
        for conn in self.sessions_of(listener).collect::<Vec<_>>() {
            self.end(cx, conn, Reason::Draining);
        }
    }

    /// Closes a socket without regard to its call.
    pub(super) fn close(&mut self, io: &mut Io, conn: ConnId) {
        let Some(session) = self.sessions.remove(conn) else { return };
        self.eviction.remove(conn);
        // If two calls of a client dial at the same time, the later socket takes the entry.
        if let Some(key) = session.client.map(|client| (session.route.listener, client))
            && self.by_client.get(&key) == Some(&conn)
        {
            self.by_client.remove(&key);
        }
        io.close(conn, false, false);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.sessions.is_empty()
    }

    /// Iterates over the sessions of one listener, or of all listeners.
    pub(super) fn sessions_of(
        &self,
        listener: Option<ListenerKey>,
    ) -> impl Iterator<Item = ConnId> {
        let is_own = move |route: &Route| listener.is_none_or(|key| key == route.listener);
        self.sessions
            .iter()
            .filter(move |(_, session)| is_own(&session.route))
            .map(|(conn, _)| conn)
    }

    pub(super) fn connection(&self, conn: ConnId) -> Option<&dyn Connection> {
        Some(&**self.sessions.get(conn)?)
    }

    pub(super) fn connection_mut(&mut self, conn: ConnId) -> Option<&mut dyn Connection> {
        Some(&mut **self.sessions.get_mut(conn)?)
    }

    /// Gives a session to a call, even if its previous call still seems to be open on a dead tunnel.
    fn attach(&mut self, cx: &mut CallContext<'_>, conn: ConnId, id: CallId) {
        let Some(session) = self.sessions.get_mut(conn) else { return };
        if let State::Attached(previous) = &session.state {
            cx.reset(previous.call, Reason::Draining, true);
        }
        let Some(call) = cx.calls.get_mut(id) else {
            return debug_assert!(false, "a dial ends with its call");
        };
        call.route.conn_state = ServiceConnState::Open { conn, stream: 0 };
        session.state = State::Attached(Attachment {
            call: id,
            requests: Reassembler::default(),
            uncredited_bytes: 0,
            unsent: BytesMut::new(),
            credit: call.request.response_credit(),
        });
        cx.io.mark_dirty(conn);
        call.request.accept_upgrade(|event| self.send(cx.io, conn, event));
        cx.forward_response_head(id, build_response(TransportProtocol::Udp), false);
    }

    /// Tries again after making room if the system has refused a socket, or else the next address.
    fn on_dial_failed(&mut self, cx: &mut CallContext<'_>, conn: ConnId, id: CallId, fault: Fault) {
        self.close(cx.io, conn);
        if fault == Fault::Exhausted
            && let Some(idle) = self.eviction.candidate(cx.io.now())
        {
            self.end(cx, idle, Reason::IdleTimeout);
            if let Some(call) = cx.calls.get_mut(id) {
                call.route.mark_disconnected();
            }
            return self.connect(cx, id);
        }
        if let Some(call) = cx.calls.get_mut(id) {
            let next = call.route.on_dial_failed(cx.io, id, fault);
            self.dial(cx, id, next);
        }
    }

    /// Handles an ICMP error, which shows that the service is down or has another address.
    fn on_service_unreachable(&mut self, cx: &mut CallContext<'_>, conn: ConnId, fault: Fault) {
        self.poll(cx, conn);
        let Some(session) = self.sessions.get(conn) else { return };
        if let Some(to) = cx.io.peer(conn) {
            cx.io.dns_cache.on_udp_refused(session.route.service, to);
        }
        cx.listeners.set_unreachable(cx.io, session.route.backend, fault);
        if let State::Attached(attachment) = &session.state {
            cx.on_service_reset(attachment.call);
        }
        cx.io.set_lost(conn, fault);
        self.close(cx.io, conn);
    }

    /// Closes a socket, and resets its call if it has one.
    fn end(&mut self, cx: &mut CallContext<'_>, conn: ConnId, reason: Reason) {
        match self.sessions.get(conn).map(|session| &session.state) {
            Some(State::Dialing { call, .. }) => cx.reset(*call, reason, false),
            Some(State::Attached(attachment)) => cx.reset(attachment.call, reason, true),
            Some(State::Suspended(_)) | None => {}
        }
        self.close(cx.io, conn);
    }
}

impl Connection for Session {
    fn on_socket_event(&mut self, _now: Instant, event: Event) {
        match event {
            Event::Received(bytes) => {
                self.unanswered_since = None;
                let datagrams = self.replies.push(bytes);
                if let State::Attached(attachment) = &mut self.state {
                    attachment.unsent.unsplit(datagrams);
                }
            }
            Event::Sent(count) => self.outbox.advance(count.min(self.outbox.len())),
            // UDP has no end of the stream, and an error arrives as a `ConnectionEvent`.
            Event::Eof | Event::Truncated | Event::Lost(_) => {}
        }
    }

    fn tick(&mut self, now: Instant) -> bool {
        self.deadline().is_some_and(|due| due <= now)
    }

    fn deadline(&self) -> Option<Instant> {
        match self.state {
            State::Dialing { deadline, .. } | State::Suspended(deadline) => Some(deadline),
            State::Attached(_) => {
                let since = self.unanswered_since.filter(|_| self.has_outdated_address)?;
                Some(since + OUTDATED_REPLY_TIMEOUT)
            }
        }
    }

    fn outbox(&self) -> Option<&Outbox> {
        (!self.is_dialing()).then_some(&self.outbox)
    }

    fn read_capacity(&self) -> usize {
        match &self.state {
            State::Dialing { .. } => 0,
            State::Attached(attachment) if !attachment.unsent.is_empty() => 0,
            State::Attached(_) | State::Suspended(_) => READ_BYTES,
        }
    }

    fn is_dialing(&self) -> bool {
        matches!(self.state, State::Dialing { .. })
    }
}

/// The number of sessions from which idle ones make room: three quarters of the ephemeral ports of
/// Windows and macOS, so that other programs can still open sockets.
const SOURCE_PORTS_MAX: usize = 12_288;
/// How long a datagram may stay unanswered at an address that the service's name has lost. A session
/// that still gets replies there continues, like a TCP connection.
const OUTDATED_REPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// The read capacity of a session without a backlog, which holds the largest datagram.
const READ_BYTES: usize = 64 * 1024;
