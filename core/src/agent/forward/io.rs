//! The I/O context that a forwarder's connections share.

use super::{Message, Options, Report};
use crate::basics::id::{ConnId, ConnIds, ConnMap, Side};
use crate::basics::limits::Limits;
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::basics::seed::{Rng, Seed};
use crate::basics::time::{Instant, Monotonic};
use crate::interface::host::{self, Action, Interest};
use crate::routing::EndpointId;

/// Identifies a forwarded connection.
pub(super) type SessionId = u64;

/// The forwarder's side of its interface to the driver.
#[derive(Debug)]
pub(super) struct Io {
    pub(super) options: Options,
    pub(super) limits: Arc<Limits>,
    pub(super) clock: Monotonic,
    pub(super) seed: Seed,
    pub(super) rng: Rng,
    /// The address that accepted the latest connection, and is therefore tried first.
    pub(super) preferred_address: Option<SocketAddr>,
    /// The name with which the first connection has succeeded. It never changes, so that an outage
    /// cannot send clients to another service.
    pub(super) settled_endpoint: Option<EndpointId>,
    pub(super) actions: VecDeque<Action<Message>>,
    pub(super) reports: VecDeque<Report>,
    /// The connection that waits for each DNS lookup.
    pub(super) lookups: BTreeMap<u64, SessionId>,
    /// The number of DNS lookups so far.
    pub(super) lookup_count: u64,
    /// The number of opening handshakes so far, which orders the attempts to resume.
    pub(super) handshake_count: u64,
    ids: ConnIds,
    /// The sockets that are open in the driver.
    sockets: ConnMap<Socket>,
}

#[derive(Debug)]
struct Socket {
    session: SessionId,
    dialed: bool,
    interest: Interest,
}

impl Io {
    pub(super) fn new(options: Options, seed: Seed, limits: Arc<Limits>) -> Self {
        Self {
            options,
            limits,
            clock: Monotonic::default(),
            rng: seed.fork("handshakes").into_rng(),
            seed,
            preferred_address: None,
            settled_endpoint: None,
            actions: VecDeque::new(),
            reports: VecDeque::new(),
            lookups: BTreeMap::new(),
            lookup_count: 0,
            handshake_count: 0,
            ids: ConnIds::new(Side::Dialed),
            sockets: ConnMap::new(),
        }
    }

    /// Records a socket that the driver has accepted.
    pub(super) fn accept(&mut self, session: SessionId, conn: ConnId) {
        self.sockets.insert(conn, Socket { session, dialed: false, interest: Interest::default() });
    }

    /// Asks the driver to connect to the server or its proxy.
    pub(super) fn dial(&mut self, session: SessionId, to: SocketAddr) -> ConnId {
        let conn = self.ids.issue();
        self.sockets.insert(conn, Socket { session, dialed: true, interest: Interest::default() });
        self.actions.push_back(Action::Dial { conn, to, wire: self.transport() });
        conn
    }

    /// Asks the driver to write to or resume reading from `conn`, as needed.
    pub(super) fn update_interest(&mut self, conn: ConnId, outbox: &Outbox, capacity: usize) {
        if let Some(socket) = self.sockets.get_mut(conn) {
            socket.interest.update(conn, Some(outbox), capacity, &mut self.actions);
        }
    }

    /// Asks the driver to send a FIN, unless the socket has failed.
    pub(super) fn shutdown_write(&mut self, conn: ConnId) {
        if self.sockets.get(conn).is_some() {
            self.actions.push_back(Action::Finish(conn));
        }
    }

    /// Asks the driver to close a socket, unless the socket has failed. `cut` indicates that unsent
    /// data is discarded.
    pub(super) fn close(&mut self, conn: ConnId, cut: bool) {
        if self.forget_socket(conn) {
            host::close(conn, cut, &mut self.actions);
        }
    }

    /// Forgets a socket. Returns `false` if the socket was not open.
    pub(super) fn forget_socket(&mut self, conn: ConnId) -> bool {
        let Some(socket) = self.sockets.remove(conn) else { return false };
        if socket.dialed {
            self.ids.release(conn);
        }
        true
    }

    pub(super) fn now(&self) -> Instant {
        self.clock.now()
    }

    /// Returns the connection that an open socket belongs to.
    pub(super) fn session(&self, conn: ConnId) -> Option<SessionId> {
        self.sockets.get(conn).map(|socket| socket.session)
    }

    /// Returns the transport of dialed sockets.
    pub(super) fn transport(&self) -> host::Transport {
        self.options.proxy.as_ref().map_or(self.options.transport, |proxy| proxy.wire)
    }
}
