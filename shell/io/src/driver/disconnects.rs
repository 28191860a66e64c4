//! Detects that the peer of a forwarded TCP connection has gone while its socket is not being read.
//!
//! A socket is not read after the peer's FIN or under backpressure, so no read reports a reset or a
//! keep-alive timeout. Not every runtime can wait for an error alone, so the driver polls.

use super::connection_table::ConnectionTable;
use crate::sys::platform::Platform;
use pico_core::Instant;
use pico_core::host::Fault;
use pico_core::id::ConnId;
use std::collections::BTreeMap;
use std::time::Duration;

/// The connections whose sockets are not being read, each with the time of its last progress.
#[derive(Default)]
pub(super) struct DisconnectMonitor {
    watched: BTreeMap<ConnId, Instant>,
    deadline: Option<Instant>,
}

/// How a peer has gone.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Disconnect {
    /// The peer reset the connection without sending a FIN.
    Reset,
    /// The connection failed, possibly after the peer's FIN. The unread data may be complete.
    Failed,
    /// An in-process peer closed its stream normally.
    Closed,
}

impl DisconnectMonitor {
    /// Records that reading from `conn` has just stopped.
    pub(super) fn watch(&mut self, now: Instant, conn: ConnId) {
        self.watched.insert(conn, now);
        self.deadline.get_or_insert(now + POLL_INTERVAL);
    }

    pub(super) const fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// Returns the connections whose peers have gone, and stops watching those that are read again.
    #[cold]
    pub(super) fn poll<P: Platform>(
        &mut self,
        now: Instant,
        connections: &mut ConnectionTable<P>,
    ) -> Vec<(ConnId, Fault)> {
        let mut lost = Vec::new();
        self.watched.retain(|&conn, since| {
            let Some(connection) = connections.get_mut(conn) else { return false };
            if connection.channel.is_reading() {
                return false;
            }
            let has_ended = connection.channel.has_peer_closed();
            if let Some(how) = connection.check_disconnect()
                && now - *since >= how.stall_timeout(has_ended)
            {
                lost.push((conn, connection.channel.pending_error().unwrap_or(Fault::Reset)));
            }
            true
        });
        self.deadline = (!self.watched.is_empty()).then(|| now + POLL_INTERVAL);
        lost
    }
}

impl Disconnect {
    /// Returns how long the connection may make no progress before it is reported as lost.
    /// `has_ended` is set if all data up to the FIN has been read.
    const fn stall_timeout(self, has_ended: bool) -> Duration {
        match (self, has_ended) {
            (Self::Reset | Self::Failed, true) => Duration::ZERO,
            // TCP keep-alive takes this long to notice that a socket was closed.
            (Self::Closed, true) => Duration::from_mins(1),
            // The defaults of `linger_timeout` and `write_timeout`, as on the other hops.
            (Self::Reset, false) => Duration::from_secs(2),
            (Self::Failed | Self::Closed, false) => Duration::from_mins(5),
        }
    }
}

/// The interval between polls, each of which costs one system call per connection.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
