//! Registers, moves and removes a worker's tunnels, including shortcuts.

use super::connections::Kind;
use super::reporter::Count;
use super::shedder::Relief;
use super::{Worker, tunnels};
use crate::basics::id::{ConnId, InstanceId};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::interface::log_event::Shortcut;
use crate::node::connections::admit::{Admission, AdmittedRegistration};
use crate::node::connections::connection::Role;
use crate::node::connections::tunnel::agent::AgentConnection;
use crate::node::message::{ToControlPlane, ToWorker};
use crate::protocols::rpc;
use crate::routing::{RouteChange, RouteKey, Target};

/// Registration.
impl Worker {
    /// Converts a client connection into an agent connection after a registration on the proxy
    /// port.
    pub(super) fn register_agent(&mut self, conn: ConnId, admitted: AdmittedRegistration) {
        let admission = Admission::new(false, &self.io.config, &self.io.snapshot);
        let count = self.conns.len();
        let Some(entry) = self.conns.get_mut(conn) else { return };
        let Kind::Http1(client) = &mut entry.kind else { return };
        let now = self.io.now();
        let (peer, http) = client.take_parts();
        let mut agent = AgentConnection::new(now, peer, admission);
        agent.needs_room_check = self.limiter.begin_handshake(&self.io, conn, count);
        agent.take_over(now, http, admitted);
        entry.kind = Kind::Agent(Box::new(agent));
        self.authorizer.index_holder(conn, &entry.kind, None);
        self.conns.update_role_counts(conn);
        self.reporter.count(Count::ClientBecameAgent);
        self.sync_drain_step(conn);
    }

    /// Records that a tunnel now serves an endpoint, and notifies the control plane, which updates
    /// all workers.
    pub(super) fn add_upstream(
        &mut self,
        conn: ConnId,
        key: RouteKey,
        bypassed_node: Option<InstanceId>,
    ) {
        self.tunnels.add(conn, key.clone());
        self.limiter.end_admission(conn);
        self.reporter.count(Count::TunnelOpened);
        self.with_authorizer(|authorizer, cx| authorizer.track_tunnel(cx, conn, &key.id));
        if let Some(instance) = bypassed_node {
            let peer = self.router.peers().get(&instance);
            let node = peer.map_or_else(|| format!("{:016x}", instance.0), |peer| peer.id.clone());
            let shortcut = Shortcut { endpoint: key.id, node };
            return self.shortcuts.add(&mut self.io, conn, shortcut, instance);
        }
        tunnels::send_urls(&self.io, &mut self.conns, conn, &key);
        let change = RouteChange::insert(key, self.io.tunnel(conn), 1);
        self.io.send_to_control_plane(ToControlPlane::UpstreamChanged(change));
        let node_count = tunnels::node_count(self.router.peers());
        if node_count > 1 {
            tunnels::send_node_count(&self.io, &mut self.conns, conn, node_count);
        }
    }

    /// Records that a tunnel no longer serves an endpoint, and notifies the control plane.
    pub(super) fn remove_upstream(&mut self, conn: ConnId, key: RouteKey, reason: Reason) {
        self.tunnels.remove(conn, key.clone());
        if !self.shortcuts.remove(&mut self.io, conn, reason) {
            let change = RouteChange::remove(key, self.io.tunnel(conn));
            self.io.send_to_control_plane(ToControlPlane::UpstreamChanged(change));
        }
    }

    /// Avoids a tunnel that may be dead, and pings it if this worker owns it.
    pub(super) fn suspect_tunnel(&mut self, target: Target) {
        self.router.loads_mut().suspect(target);
        if let Target::Tunnel { worker, conn } = target
            && worker == self.io.id
        {
            let now = self.io.now();
            match self.conns.kind_mut(conn) {
                Some(Kind::Agent(agent)) => agent.mark_suspected(now),
                Some(_) | None => {
                    self.io.send_to_control_plane(ToControlPlane::ClearSuspicion(target));
                }
            }
            self.conns.mark_dirty(conn);
        }
    }

    /// Releases the quota of a retired tunnel, whose sessions would otherwise lock out its agent.
    pub(super) fn retire_tunnel(&mut self, conn: ConnId) {
        let Some(entry) = self.conns.get_mut(conn) else { return };
        let state = core::mem::take(&mut entry.quota_state);
        self.release_quota(conn, state);
        self.tunnels.retire(conn);
    }
}

/// Moving peers to other nodes and workers.
impl Worker {
    /// Asks `count` random agents to reconnect elsewhere. Skips shortcuts and agents that were
    /// already asked.
    pub(super) fn shed_agents(&mut self, count: u64) {
        if !self.lifecycle.is_serving() {
            return;
        }
        let can_move =
            |agent: &AgentConnection| agent.can_move() && agent.bypassed_node().is_none();
        let movable =
            self.conns.select(|entry| matches!(&entry.kind, Kind::Agent(agent) if can_move(agent)));
        let mut idle = Vec::new();
        for conn in self.shedder.select_count(movable, count) {
            // Repeated requests would leave a busy agent with too many draining tunnels.
            if let Some(key) = self.conns.agent(conn).and_then(AgentConnection::key_if_idle) {
                idle.push(key.clone());
            }
            self.ask_to_move(conn);
        }
        if !idle.is_empty() {
            self.io.send_to_control_plane(ToControlPlane::AskedToMove(idle));
        }
    }

    /// Asks the agent of a tunnel to reconnect elsewhere, unless it was already asked.
    pub(super) fn ask_to_move(&mut self, conn: ConnId) {
        if self.conns.agent(conn).is_some_and(AgentConnection::can_move) {
            self.conns.with_agent(&self.io, conn, AgentConnection::ask_to_move);
        }
    }

    pub(super) fn ask_all_to_move(&mut self) {
        for conn in self.conns.all_ids() {
            self.ask_to_move(conn);
        }
    }

    pub(super) fn defer_moves(&mut self) {
        for conn in self.conns.all_ids() {
            self.conns.with_agent(&self.io, conn, |agent, _| agent.defer_move());
        }
    }

    /// Sheds clients that have been active since the given time. If there are none, requests the
    /// control plane's permission to move agents.
    pub(super) fn shed_clients(&mut self, since: Instant) {
        let clients = self.active_connections(Role::Client, since);
        let agents = self.active_connections(Role::Agent, since);
        match self.shedder.relieve(&clients, agents.len()) {
            Some(Relief::Clients(clients)) => {
                for conn in clients {
                    self.request_reconnect(conn);
                }
            }
            Some(Relief::Agents) => {
                self.io.send_to_control_plane(ToControlPlane::MoveAgents {
                    worker: self.io.id,
                    since,
                });
            }
            None => {}
        }
    }

    /// Sheds agents that have been active since the given time.
    pub(super) fn move_agents(&mut self, since: Instant) {
        let agents = self.active_connections(Role::Agent, since);
        for conn in self.shedder.select_fraction(&agents) {
            self.request_reconnect(conn);
        }
    }

    /// Asks a peer to move to a new connection, without interrupting its calls.
    pub(super) fn request_reconnect(&mut self, conn: ConnId) {
        if let Some(entry) = self.conns.get_mut(conn) {
            entry.connection_mut().request_reconnect(self.io.now());
            self.conns.mark_dirty(conn);
        }
    }

    fn active_connections(&self, role: Role, since: Instant) -> Vec<ConnId> {
        self.conns.select(|entry| entry.last_io >= since && entry.connection().role() == role)
    }
}

/// Shortcuts.
impl Worker {
    /// Counts a call that `link` has forwarded to `tunnel`. After enough calls, offers the tunnel's
    /// agent a shortcut to the node at the other end of the link.
    pub(super) fn count_toward_shortcut(
        &mut self,
        link: ConnId,
        tunnel: Target,
        endpoint: &RouteKey,
    ) {
        let tunnel_count = || self.router.local_tunnel_count(endpoint);
        if let Some(Kind::Inbound(inbound)) = self.conns.get(link).map(|entry| &entry.kind)
            && let Some(entry_node) = inbound.entry_node
            && self.shortcuts.should_offer(&self.io, link, tunnel, endpoint, tunnel_count)
        {
            self.offer_shortcut(tunnel, entry_node);
        }
    }

    /// Offers the agent of `tunnel` a shortcut to `entry_node`.
    pub(super) fn offer_shortcut(&mut self, tunnel: Target, entry_node: InstanceId) {
        let Target::Tunnel { worker, conn } = tunnel else { return };
        if worker == self.io.id {
            self.conns.with_agent(&self.io, conn, |agent, now| {
                agent.send_control_frame(now, rpc::Input::Shortcut(entry_node));
            });
        } else {
            let message = ToWorker::OfferShortcut { tunnel, entry_node };
            self.io.actions.push_back(message.send(worker));
        }
    }
}
