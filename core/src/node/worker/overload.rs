//! Load shedding: a saturated worker asks peers to reconnect, so that other workers take them over
//! (`spec/limits.md`, "Workers").

use super::Worker;
use crate::basics::id::ConnId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::basics::varint::{to_u64, to_usize};
use crate::node::connections::connection::Role;
use crate::node::message::ToControlPlane;

impl Worker {
    /// Sheds clients that have been active since the given time. If there are none, requests the
    /// control plane's permission to move agents.
    pub(super) fn shed_clients(&mut self, since: Instant) {
        let clients = self.active_connections(Role::Client, since);
        match (clients.len(), self.active_connections(Role::Agent, since).len()) {
            // Moving the only active connection would just move the load.
            (0, 0 | 1) | (1, 0) => {}
            (0, _) => {
                self.send_to_control_plane(ToControlPlane::MoveAgents { worker: self.id, since });
            }
            _ => self.shed_fraction(&clients),
        }
    }

    /// Sheds agents that have been active since the given time.
    pub(super) fn move_agents(&mut self, since: Instant) {
        self.shed_fraction(&self.active_connections(Role::Agent, since));
    }

    /// Asks a peer to move to a new connection, without interrupting its calls.
    pub(super) fn request_reconnect(&mut self, conn: ConnId) {
        if let Some(entry) = self.conns.get_mut(conn) {
            entry.connection_mut().request_reconnect(self.clock.now());
            self.expire_splice(conn);
            self.conns.mark_dirty(conn);
        }
    }

    fn active_connections(&self, role: Role, since: Instant) -> Vec<ConnId> {
        let recent = self.conns.iter().filter(|(_, entry)| entry.last_io >= since);
        recent.filter(|(_, one)| one.connection().role() == role).map(|(conn, _)| conn).collect()
    }

    /// Expires one in [`SHED_ONE_IN`] candidates. The first is random, so that a connection that
    /// cannot move is not selected every time.
    fn shed_fraction(&mut self, candidates: &[ConnId]) {
        let first = self.rebalance_rng.below(to_u64(candidates.len().min(SHED_ONE_IN)));
        for conn in candidates.iter().skip(to_usize(first)).step_by(SHED_ONE_IN) {
            self.request_reconnect(*conn);
        }
    }
}

/// A worker sheds one in this many active connections at a time.
const SHED_ONE_IN: usize = 4;
