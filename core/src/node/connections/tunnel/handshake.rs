//! The server side of the opening handshake. The first HTTP request on a connection either opens a
//! tunnel, or is a one-off query from another node.
//!
//! The connection that runs the handshake decides on each request, immediately or later, by calling
//! [`refuse`](ServerHandshake::refuse), [`begin_peer_query`](ServerHandshake::begin_peer_query) or
//! [`into_tunnel`](ServerHandshake::into_tunnel).

use crate::basics::limits::Limits;
use crate::basics::machine::Machine as _;
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::seed::Seed;
use crate::basics::time::Instant;
use crate::basics::unix_time::UnixTime;
use crate::cluster::gossip::SYNC_BYTES_MAX;
use crate::interface::host;
use crate::node::connections::admit::PeerQuery;
use crate::node::connections::connection::Inactivity;
use crate::protocols::head::ResponseHead;
use crate::protocols::http1::server as http1;
use crate::protocols::rpc;
use crate::protocols::tunnel::{self, stage::Handshake};
use crate::proxy::local_response::Reply;

/// An accepted connection that has not been upgraded to a tunnel. The handshake is always boxed, so
/// that an open tunnel has no space reserved for it.
#[derive(Debug)]
pub(super) struct ServerHandshake {
    http: http1::Machine,
    /// Another node's query, and the part of its body received so far.
    query: Option<Box<(PeerQuery, BytesMut)>>,
    /// The deadline for answering a query. Set only on connections that have sent one.
    deadline: Option<Instant>,
    has_replied: bool,
    accepted_at: Instant,
    /// The limits of the handshake, and of the tunnel that it opens.
    pub(super) limits: Arc<Limits>,
}

/// An event of the server handshake.
#[derive(Debug)]
pub(super) enum Event {
    /// A request head has arrived.
    Request(http1::Request),
    /// The request is malformed, and the connection must [refuse](ServerHandshake::refuse) it.
    Malformed(Reason),
    /// A complete query from another node has arrived, and the connection must
    /// [reply](ServerHandshake::reply) to it.
    PeerQuery(PeerQuery, Bytes),
    /// Send FIN once the outbox is empty.
    SendFin,
    /// The connection has closed.
    Closed,
}

impl ServerHandshake {
    /// Creates the handshake for a newly accepted connection.
    pub(super) fn new(now: Instant, limits: &Arc<Limits>) -> Box<Self> {
        Self::from_http(now, http1::Machine::new(now, Arc::clone(limits)), Arc::clone(limits))
    }

    /// Creates the handshake from the HTTP state machine of an existing connection.
    pub(super) fn from_http(now: Instant, http: http1::Machine, limits: Arc<Limits>) -> Box<Self> {
        Box::new(Self {
            http,
            query: None,
            deadline: None,
            has_replied: false,
            accepted_at: now,
            limits,
        })
    }

    /// If no request is in progress, reports the connection as inactive since it was accepted. That
    /// makes it a candidate for eviction.
    pub(super) fn eviction_eligibility(&self) -> Option<Inactivity> {
        self.http.is_idle().then_some(Inactivity::AwaitingFirstRequest(self.accepted_at))
    }

    /// Returns whether another node has started a query on this connection, even if it has already
    /// been answered.
    pub(super) const fn has_query(&self) -> bool {
        self.deadline.is_some()
    }

    /// Returns whether another node waits for the response to a query.
    pub(super) const fn has_unanswered_query(&self) -> bool {
        self.has_query() && !self.has_replied
    }

    /// Sets the wall-clock time.
    pub(super) fn set_unix_time(&mut self, now: Instant, unix_time: UnixTime) {
        self.http.handle(now, http1::Input::Wall(unix_time));
    }

    /// Stops accepting requests on the connection.
    pub(super) fn close(&mut self, now: Instant) {
        self.http.handle(now, http1::Input::Drain);
    }

    /// Returns the next event of the handshake.
    pub(super) fn poll(&mut self, now: Instant) -> Option<Event> {
        if self.deadline.is_some_and(|due| due <= now) {
            // The query has timed out, so close the connection. The peer has either given up or is
            // deliberately slow in order to block other queries.
            return Some(Event::Closed);
        }
        loop {
            match self.http.poll()? {
                http1::Action::Request(request) => return Some(Event::Request(request)),
                http1::Action::Malformed(reason) => return Some(Event::Malformed(reason)),
                http1::Action::Data { bytes, end } if self.query.is_some() => {
                    if let Some(event) = self.buffer_query(&bytes, end) {
                        return Some(event);
                    }
                }
                http1::Action::Data { bytes, .. } => {
                    // Read and discard the body of a refused request, so that the peer receives the
                    // error response.
                    self.http.handle(now, http1::Input::Credit(bytes.len()));
                }
                http1::Action::Finish => return Some(Event::SendFin),
                http1::Action::Closed(_) => return Some(Event::Closed),
                http1::Action::Trailers(_)
                | http1::Action::Taken(_)
                | http1::Action::Finished
                | http1::Action::Canceled(_) => {}
            }
        }
    }

    /// Accepts the current request as a query from another node, and starts reading its body.
    /// Returns the query immediately if the request has no body.
    pub(super) fn begin_peer_query(
        &mut self,
        now: Instant,
        query: PeerQuery,
        end: bool,
    ) -> Option<PeerQuery> {
        self.deadline = Some(now + self.limits.consult_timeout);
        if end {
            return Some(query);
        }
        self.query = Some(Box::new((query, BytesMut::new())));
        self.http.handle(now, http1::Input::Credit(SYNC_BYTES_MAX));
        None
    }

    /// Buffers part of a query's body.
    fn buffer_query(&mut self, bytes: &[u8], end: bool) -> Option<Event> {
        let (_, query) = self.query.as_deref_mut()?;
        query.extend_from_slice(bytes);
        // The body has reached the size limit and is still incomplete, so the query is too large.
        if query.len() >= SYNC_BYTES_MAX && !end {
            self.query = None;
            return Some(Event::Malformed(Reason::BadRequest));
        }
        let (query, bytes) = *self.query.take_if(|_| end)?;
        Some(Event::PeerQuery(query, bytes.freeze()))
    }

    /// Sends a response with `Connection: close`, and then closes the connection.
    pub(super) fn reply(&mut self, now: Instant, (head, bytes): Reply) {
        self.has_replied = true;
        self.http.handle(now, http1::Input::Last);
        self.http.handle(now, http1::Input::Respond { head, end: false });
        self.http.handle(now, http1::Input::Data { bytes, end: true });
        self.http.handle(now, http1::Input::Drain);
    }

    /// Sends the response that accepts the upgrade, and returns the tunnel.
    pub(super) fn into_tunnel<T: Copy>(
        mut self,
        now: Instant,
        answer: ResponseHead,
        me: &rpc::Identity,
    ) -> tunnel::Machine<T> {
        self.http.handle(now, http1::Input::Respond { head: answer, end: false });
        let ended = self.http.has_received_fin();
        let (ahead, outbox) = self.http.into_raw();
        let role = rpc::Role::Acceptor;
        // The seed is only for masking frames, which a server never does (RFC 6455, section 5.1).
        let seed = Seed::from_u64(0);
        let mut tunnel = tunnel::Machine::new(now, role, me, &seed, self.limits, outbox);
        if !ahead.is_empty() {
            tunnel.handle(now, tunnel::Input::Received(ahead));
        }
        if ended {
            tunnel.handle(now, tunnel::Input::Eof);
        }
        tunnel
    }
}

impl Handshake for Box<ServerHandshake> {
    fn on_socket_event(&mut self, now: Instant, event: host::Event) {
        self.http.handle(now, event.into());
    }

    fn tick(&mut self, now: Instant) {
        self.http.tick(now);
    }

    fn deadline(&self) -> Option<Instant> {
        self.http.deadline().into_iter().chain(self.deadline).min()
    }

    fn outbox(&self) -> Option<&Outbox> {
        Some(self.http.outbox())
    }

    fn read_capacity(&self) -> usize {
        self.http.read_capacity()
    }
}
