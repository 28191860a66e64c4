//! A driver's connections and their IDs, from accepting or dialing to closing.

use super::connection::{Connection, Socket};
use super::delayed_resets::DelayedResets;
use super::ready::{ReadyQueue, Token};
use super::sockets::scheduler::Scheduler;
use crate::sys::platform::Platform;
use crate::transport::stream::{Channel, Origin, PendingHandshakes};
use pico_core::Instant;
use pico_core::id::{ConnId, ConnIds, ConnMap, Side};
use pico_core::log_event::{HandshakeError, LogEvent};
use std::sync::Arc;

/// The connections of a driver, including those that the state machine does not know yet because
/// they are in their handshake.
pub(super) struct ConnectionTable<P: Platform> {
    open: ConnMap<Connection<P>>,
    /// The source of IDs for accepted connections and UDP flows.
    pub(super) ids: ConnIds,
    /// IDs of closed connections. They become reusable only in the next event loop turn, because
    /// the state machine may still refer to them until then.
    freed_ids: Vec<ConnId>,
    pub(super) handshakes: PendingHandshakes,
    delayed_resets: DelayedResets<P::Stream>,
    ready: Arc<ReadyQueue>,
}

/// A connection that has been removed from the table.
pub(super) struct Removed {
    pub(super) origin: Origin,
    pub(super) was_in_handshake: bool,
}

impl<P: Platform> ConnectionTable<P> {
    pub(super) fn new(ready: &Arc<ReadyQueue>) -> Self {
        Self {
            open: ConnMap::new(),
            ids: ConnIds::new(Side::Accepted),
            freed_ids: Vec::new(),
            handshakes: PendingHandshakes::default(),
            delayed_resets: DelayedResets::new(),
            ready: Arc::clone(ready),
        }
    }

    /// Starts an event loop turn.
    pub(super) fn begin_turn(&mut self, now: Instant) {
        for conn in self.freed_ids.drain(..) {
            self.ids.release(conn);
        }
        self.delayed_resets.tick(now);
    }

    /// Adds an accepted connection under a new ID, and starts the timeout of its handshake.
    pub(super) fn add_accepted<L>(
        &mut self,
        now: Instant,
        socket: Socket<P>,
        channel: Channel,
        queues: &mut Scheduler<L>,
    ) -> ConnId {
        let conn = self.ids.issue();
        self.handshakes.track(now, conn, &channel);
        self.add(conn, socket, channel, queues);
        conn
    }

    /// Adds a connection that has an ID, and schedules its first read.
    pub(super) fn add<L>(
        &mut self,
        conn: ConnId,
        socket: Socket<P>,
        channel: Channel,
        queues: &mut Scheduler<L>,
    ) {
        self.open.insert(conn, Connection::new(conn, socket, channel, &self.ready));
        queues.wake(Token::Read(conn));
    }

    /// Closes a connection. If that was in its handshake, the caller must end the handshake.
    pub(super) fn remove(&mut self, now: Instant, conn: ConnId) -> Option<Removed> {
        let mut connection = self.open.remove(conn)?;
        connection.lift_retransmit_limit(now);
        let origin = connection.channel.origin();
        let was_in_handshake = !connection.channel.is_known();
        if let Origin::Accepted(..) = origin {
            self.freed_ids.push(conn);
        }
        if let Some(stream) = connection.into_unfinished_raw() {
            self.delayed_resets.add(now, stream);
        }
        Some(Removed { origin, was_in_handshake })
    }

    /// Logs, at a limited rate, if a connection has failed its handshake or authentication.
    pub(super) fn log_handshake_failure(
        &mut self,
        now: Instant,
        conn: ConnId,
        why: Option<HandshakeError>,
        log_sink: &dyn Fn(LogEvent),
    ) {
        if let Some(connection) = self.open.get_mut(conn) {
            self.handshakes.log_failure(now, &mut connection.channel, why, log_sink);
        }
    }

    pub(super) fn get(&self, conn: ConnId) -> Option<&Connection<P>> {
        self.open.get(conn)
    }

    pub(super) fn get_mut(&mut self, conn: ConnId) -> Option<&mut Connection<P>> {
        self.open.get_mut(conn)
    }

    pub(super) fn open_ids(&self) -> impl Iterator<Item = ConnId> {
        self.open.ids()
    }

    pub(super) fn len(&self) -> usize {
        self.open.len()
    }

    /// Returns when the next handshake times out or the next delayed reset is due.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.handshakes.deadline().into_iter().chain(self.delayed_resets.deadline()).min()
    }
}
