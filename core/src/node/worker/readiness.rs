//! A worker's readiness, and the connections that wait for it.

use super::Worker;
use super::connections::{Kind, QuotaState};
use crate::basics::id::ConnId;
use crate::basics::prelude::*;
use crate::interface::host::Port;

/// A connection that has not started yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct AcceptedConnection {
    pub(super) conn: ConnId,
    pub(super) port: Port,
    pub(super) peer: IpAddr,
    /// The worker applies the quota of a UDP flow itself.
    pub(super) is_udp_flow: bool,
}

impl Worker {
    /// Checks the quota of an accepted connection and starts it, unless it must wait for the rules.
    ///
    /// A socket from a single server's previous process already has clients in its backlog. Their
    /// requests would fail if they were read before the stored rules arrive, a moment later.
    pub(super) fn admit_connection(&mut self, accepted: AcceptedConnection) {
        let AcceptedConnection { conn, port, peer, is_udp_flow } = accepted;
        if let Some(early) = &mut self.early_connections
            && !matches!(port, Port::Admin | Port::Gossip)
            && let Some(entry) = self.conns.get_mut(conn)
        {
            entry.quota_state = QuotaState::Pending;
            early.push(accepted);
        } else if !is_udp_flow {
            self.claim_connection_quota(conn, port, peer);
        }
        self.start_connection(conn);
    }

    pub(super) fn set_ready(&mut self, ready: bool) {
        self.ready = ready;
        self.for_each_connection(|entry, _| {
            if let Kind::Admin(admin) = &mut entry.kind {
                admin.set_ready(ready);
            }
        });
        for accepted in self.early_connections.take().unwrap_or_default() {
            if let Some(entry) = self.conns.get_mut(accepted.conn) {
                entry.quota_state = QuotaState::Uncounted;
                self.admit_connection(accepted);
            }
        }
    }
}
