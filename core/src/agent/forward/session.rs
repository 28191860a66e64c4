//! One forwarded connection: the client's socket and the WebSocket that carries its bytes.

use super::dialer::Dialer;
use super::handshake::OpenWebSocket;
use super::io::{Io, SessionId};
use super::resumable::ResumableConnection;
use super::{Failure, Outcome, Report};
use crate::basics::id::ConnId;
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::interface::host::Event;
use crate::protocols::tcp::{Action, Stream};

/// Relays data between two streams. Each is granted credit only for bytes that the other's socket
/// has accepted, so at most one window waits in each direction. A resumable connection has its own
/// windows instead.
#[derive(Debug)]
pub(super) struct Session {
    id: SessionId,
    /// The client's socket, until it has closed.
    client: Option<(ConnId, Stream)>,
    server: ServerConnection,
    outcome: Outcome,
}

/// The connection to the server.
#[derive(Debug)]
enum ServerConnection {
    Dialing(Box<Dialer>),
    Open(ConnId, Box<Stream>),
    Resumable(Box<ResumableConnection>),
    Closed,
}

impl Session {
    pub(super) fn start(io: &mut Io, id: SessionId, conn: ConnId, peer: SocketAddr) -> Self {
        io.accept(id, conn);
        let stream = Stream::new(BytesMut::new(), Outbox::new(), Arc::clone(&io.limits));
        let mut dialer = Box::new(Dialer::new(id, None));
        dialer.start(io, Duration::ZERO, io.now());
        Self {
            id,
            client: Some((conn, stream)),
            server: ServerConnection::Dialing(dialer),
            outcome: Outcome { peer, bytes_sent: 0, bytes_received: 0, failure: None },
        }
    }

    /// Handles an event on either socket.
    pub(super) fn on_socket_event(&mut self, io: &mut Io, conn: ConnId, event: Event) {
        match (&mut self.client, &mut self.server) {
            (Some((own, stream)), _) if *own == conn => stream.on_socket_event(io.now(), event),
            (_, ServerConnection::Open(_, stream)) => stream.on_socket_event(io.now(), event),
            (_, ServerConnection::Dialing(dialer)) => dialer.on_socket_event(io, conn, event),
            (_, ServerConnection::Resumable(server)) => server.on_socket_event(io, conn, event),
            (_, ServerConnection::Closed) => debug_assert!(false, "{conn:?} is closed"),
        }
    }

    pub(super) fn tick(&mut self, io: &mut Io) {
        self.client.iter_mut().for_each(|(_, stream)| stream.tick(io.now()));
        match &mut self.server {
            ServerConnection::Dialing(dialer) => dialer.tick(io),
            ServerConnection::Open(_, stream) => stream.tick(io.now()),
            ServerConnection::Resumable(server) => server.tick(io),
            ServerConnection::Closed => {}
        }
    }

    /// Checks at once whether the path of a resumable connection still works.
    pub(super) fn probe_path(&mut self, io: &mut Io) {
        if let ServerConnection::Resumable(server) = &mut self.server {
            server.on_network_changed(io);
        }
    }

    /// Resets both sockets.
    pub(super) fn abort(&mut self, io: &mut Io, failure: Failure) {
        let end = if failure == Failure::Stopped { Stream::abort } else { Stream::reset };
        self.client.iter_mut().for_each(|(_, stream)| end(stream, io.now(), Reason::Canceled));
        match &mut self.server {
            ServerConnection::Dialing(dialer) => {
                dialer.cancel(io);
                self.server = ServerConnection::Closed;
            }
            ServerConnection::Open(_, stream) => end(stream, io.now(), Reason::Canceled),
            ServerConnection::Resumable(server) => server.abort(io, &failure),
            ServerConnection::Closed => {}
        }
        self.outcome.failure.get_or_insert(failure);
    }

    /// Processes all pending actions. Returns the outcome once both sockets have closed.
    pub(super) fn process_actions(&mut self, io: &mut Io) -> Option<Outcome> {
        while self.poll_server(io) || self.poll_client(io) {}
        if let ServerConnection::Open(conn, stream) = &self.server {
            io.update_interest(*conn, stream.outbox(), stream.read_capacity());
        }
        if let Some((conn, stream)) = &self.client {
            io.update_interest(*conn, stream.outbox(), stream.read_capacity());
        }
        let is_closed = self.client.is_none() && matches!(self.server, ServerConnection::Closed);
        is_closed.then(|| self.outcome.clone())
    }

    pub(super) fn unacknowledged_bytes(&self) -> usize {
        if let ServerConnection::Resumable(server) = &self.server {
            server.unacknowledged_bytes()
        } else {
            0
        }
    }

    pub(super) fn only_awaits_unreachable_server(&self) -> bool {
        matches!(&self.server, ServerConnection::Resumable(server)
            if server.only_awaits_unreachable_server())
    }

    pub(super) fn dialer(&mut self) -> Option<&mut Dialer> {
        match &mut self.server {
            ServerConnection::Dialing(dialer) => Some(dialer),
            ServerConnection::Resumable(server) => Some(server.dialer()),
            ServerConnection::Open(..) | ServerConnection::Closed => None,
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let server = match &self.server {
            ServerConnection::Dialing(dialer) => dialer.deadline(),
            ServerConnection::Open(_, stream) => stream.deadline(),
            ServerConnection::Resumable(server) => server.deadline(),
            ServerConnection::Closed => None,
        };
        self.client.iter().filter_map(|(_, stream)| stream.deadline()).chain(server).min()
    }

    /// Returns the outbox and the read capacity of one of the two sockets.
    pub(super) fn outbox_and_read_capacity(&self, conn: ConnId) -> Option<(&Outbox, usize)> {
        match (&self.client, &self.server) {
            (Some((own, stream)), _) if *own == conn => {
                Some((stream.outbox(), stream.read_capacity()))
            }
            (_, ServerConnection::Open(_, stream)) => {
                Some((stream.outbox(), stream.read_capacity()))
            }
            (_, ServerConnection::Dialing(dialer)) => dialer.outbox_and_read_capacity(conn),
            (_, ServerConnection::Resumable(server)) => server.outbox_and_read_capacity(conn),
            (_, ServerConnection::Closed) => None,
        }
    }

    pub(super) fn is_client(&self, conn: ConnId) -> bool {
        self.client.as_ref().is_some_and(|(own, _)| *own == conn)
    }

    /// Handles one action of the connection to the server. Returns `false` if there was none.
    fn poll_server(&mut self, io: &mut Io) -> bool {
        let (conn, stream) = match &mut self.server {
            ServerConnection::Open(conn, stream) => (*conn, stream),
            ServerConnection::Dialing(dialer) => {
                match dialer.poll(io) {
                    Some(Ok(opened)) => self.open(io, opened),
                    Some(Err(failure)) => self.abort(io, failure),
                    None => return false,
                }
                return true;
            }
            ServerConnection::Resumable(server) => {
                match (server.poll(io), &mut self.client) {
                    (Some(Ok(action)), Some((conn, client))) => {
                        self.outcome.bytes_received += relay(io, *conn, action, Some(client));
                    }
                    (Some(Ok(_)), None) => {}
                    (Some(Err(failure)), _) => self.abort(io, failure),
                    (None, _) if server.is_closed() => self.server = ServerConnection::Closed,
                    (None, _) => return false,
                }
                return true;
            }
            ServerConnection::Closed => return false,
        };
        let Some(action) = stream.poll() else { return false };
        if let Action::Reset(reason) = action {
            self.abort(io, Failure::Reset(reason));
        } else if action == Action::Closed {
            io.close(conn, stream.was_truncated());
            self.server = ServerConnection::Closed;
        } else {
            let client = self.client.as_mut().map(|(_, stream)| stream);
            self.outcome.bytes_received += relay(io, conn, action, client);
        }
        true
    }

    /// Handles one action of the client's socket. Returns `false` if there was none.
    fn poll_client(&mut self, io: &mut Io) -> bool {
        let Some((conn, stream)) = &mut self.client else { return false };
        let Some(action) = stream.poll() else { return false };
        if let Action::Reset(_) = action {
            self.abort(io, Failure::Canceled);
        } else if action == Action::Closed {
            io.close(*conn, stream.was_truncated());
            self.client = None;
        } else if let (ServerConnection::Resumable(server), false) =
            (&mut self.server, action == Action::Finish)
        {
            self.outcome.bytes_sent += server.on_client_action(io.now(), action);
        } else {
            let server = if let ServerConnection::Open(_, stream) = &mut self.server {
                Some(&mut **stream)
            } else {
                None
            };
            self.outcome.bytes_sent += relay(io, *conn, action, server);
        }
        true
    }

    fn open(&mut self, io: &mut Io, mut opened: OpenWebSocket) {
        let now = io.now();
        let window = opened.grant.map_or(io.limits.window_bytes, |_| 0);
        self.server = if let Some(grant) = opened.grant {
            let server = ResumableConnection::new(io, (self.id, self.outcome.peer), grant, opened);
            ServerConnection::Resumable(Box::new(server))
        } else {
            opened.stream.add_credit(now, window);
            ServerConnection::Open(opened.conn, Box::new(opened.stream))
        };
        if let Some((_, client)) = &mut self.client {
            client.open_raw(now);
            client.add_credit(now, window);
        }
        io.reports.push_back(Report::Opened(self.outcome.peer));
    }
}

/// Applies an action of the socket `conn` that does not end the connection. Returns the number of
/// bytes passed to the `other` socket.
fn relay(io: &mut Io, conn: ConnId, action: Action, other: Option<&mut Stream>) -> u64 {
    match (action, other) {
        (Action::Data { bytes, end }, Some(other)) => {
            let count = u64::try_from(bytes.len()).unwrap_or_default();
            other.send(io.now(), bytes, end);
            return count;
        }
        (Action::Written(count), Some(other)) => other.add_credit(io.now(), count),
        (Action::Finish, _) => io.shutdown_write(conn),
        (Action::Data { .. } | Action::Written(_), None) => {}
        (Action::Reset(_) | Action::Closed, _) => debug_assert!(false, "the caller handles these"),
    }
    0
}
