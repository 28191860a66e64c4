//! Registration and removal of a worker's agent tunnels.

use super::Worker;
use super::connections::{Kind, QuotaState};
use crate::access::auth::{Revocation, Revoked, TokenName};
use crate::basics::id::{ConnId, InstanceId};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::node::connections::admit::{Admission, AdmittedRegistration};
use crate::node::connections::connection::Role;
use crate::node::connections::tunnel::agent::AgentConnection;
use crate::node::message::ToControlPlane;
use crate::protocols::rpc;
use crate::routing::{Protocol, RouteChange, RouteKey, Target};

impl Worker {
    /// Converts a client connection into an agent connection after a registration on the proxy
    /// port.
    pub(super) fn register_agent(&mut self, conn: ConnId, admitted: AdmittedRegistration) {
        let admission = Admission::new(false, &self.config, &self.snapshot);
        let Some(entry) = self.conns.get_mut(conn) else { return };
        let Kind::Http1(client) = &mut entry.kind else { return };
        self.accepted_count += 1;
        let now = self.clock.now();
        let (peer, http) = client.take_parts();
        let seed = self.seed.fork_at("upstream", self.accepted_count);
        let mut agent = AgentConnection::new(now, peer, seed, admission);
        agent.take_over(now, http, admitted);
        entry.kind = Kind::Agent(Box::new(agent));
        self.authorizer.index_holder(conn, &entry.kind, None);
        self.count_as_agent(conn, Role::Client);
        self.sync_drain_step(conn);
    }

    /// Applies a function to an agent's connection, and schedules the connection for polling.
    pub(super) fn with_agent(
        &mut self,
        id: ConnId,
        act: impl FnOnce(&mut AgentConnection, Instant),
    ) {
        self.conns.with_agent(id, &self.snapshot, |agent| act(agent, self.clock.now()));
    }

    pub(super) fn report_restrictions(&mut self, conn: ConnId, restrictions: u16) {
        let target = Target::Tunnel { worker: self.id, conn };
        self.send_to_control_plane(ToControlPlane::AgentRestricted(target, restrictions));
    }

    /// Records that a tunnel now serves an endpoint, and notifies the control plane, which updates
    /// all workers.
    pub(super) fn add_upstream(&mut self, conn: ConnId, key: RouteKey, holder: Option<InstanceId>) {
        self.serving_tunnels.insert((key.clone(), conn.number()), conn);
        self.counters.tunnels.opened += 1;
        self.with_authorizer(|it, cx| it.track_tunnel(cx, conn, &key.id));
        let target = Target::Tunnel { worker: self.id, conn };
        if let Some(declaration) = self.conns.agent(conn).and_then(AgentConnection::declaration) {
            self.send_to_control_plane(ToControlPlane::AgentDeclared(target, declaration));
        }
        if let Some(holder) = holder {
            return self.add_substitute(conn, key.id, holder);
        }
        self.send_urls(conn, &key);
        self.send_to_control_plane(ToControlPlane::UpstreamChanged(RouteChange::insert(
            key, target, 1,
        )));
        if self.links.node_count() > 1 {
            self.send_node_count(conn);
        }
    }

    /// Sends an agent the public URLs of its endpoint, if the node's configuration allows any.
    pub(super) fn send_urls(&mut self, conn: ConnId, key: &RouteKey) {
        let public = self.config.public_url.as_ref();
        let urls = self.snapshot.urls(public, key);
        let is_due = match key.protocol {
            Protocol::Http => public.is_some(),
            Protocol::Tcp | Protocol::Udp => self.config.public_ports.is_some(),
        };
        // A private tunnel refuses the connections of public ports.
        if is_due && !self.conns.agent(conn).is_some_and(AgentConnection::is_private) {
            self.with_agent(conn, |agent, now| {
                agent.send_control_frame(now, rpc::Input::Urls(urls));
            });
        }
    }

    /// Avoids a tunnel that may be dead, and pings it if this worker owns it.
    pub(super) fn suspect_tunnel(&mut self, target: Target) {
        self.loads.suspect(target);
        if let Target::Tunnel { worker, conn } = target
            && worker == self.id
        {
            let now = self.clock.now();
            match self.conns.get_mut(conn).map(|entry| &mut entry.kind) {
                Some(Kind::Agent(agent)) => agent.mark_suspected(now),
                Some(_) | None => {
                    self.send_to_control_plane(ToControlPlane::ClearSuspicion(target));
                }
            }
            self.conns.mark_dirty(conn);
        }
    }

    /// Releases the quota of a retired tunnel, whose sessions would otherwise lock out its agent.
    pub(super) fn retire_tunnel(&mut self, conn: ConnId) {
        let Some(entry) = self.conns.get_mut(conn) else { return };
        let reserved = core::mem::replace(&mut entry.quota_state, QuotaState::Uncounted);
        self.release_quota(conn, reserved);
        self.retired_tunnels.insert(conn);
    }

    /// Returns the number of serving tunnels that `revocation` closes.
    pub(super) fn count_revoked_tunnels(&self, revocation: &Revocation) -> usize {
        if revocation.of != Revoked::Tunnels {
            let tunnels = self.authorizer.revoked_tunnels(&self.conns, revocation);
            return tunnels.filter(|agent| agent.is_serving()).count();
        }
        let keys = revocation.name.text().parse().map(|id| RouteKey::for_all_protocols(&id));
        keys.iter().flatten().map(|key| self.local_tunnel_count(key)).sum()
    }

    /// Returns the issuers of the tunnels that `revocation` would close.
    pub(in crate::node) fn affected_issuers(&self, of: &Revocation) -> BTreeSet<TokenName> {
        let tunnels = self.authorizer.revoked_tunnels(&self.conns, of);
        tunnels
            .filter_map(AgentConnection::credentials)
            .map(|it| it.2.grant().subject_namespace())
            .collect()
    }

    /// Closes the tunnels that match a predicate, including draining ones, and aborts their calls.
    pub(super) fn disconnect_if(&mut self, is_match: impl Fn(&AgentConnection) -> bool) {
        for conn in self.conns.ids().collect::<Vec<_>>() {
            if self.conns.agent(conn).is_some_and(&is_match) {
                self.with_agent(conn, AgentConnection::disconnect);
            }
        }
    }

    /// Records that a tunnel no longer serves an endpoint, and notifies the control plane.
    pub(super) fn remove_upstream(&mut self, conn: ConnId, key: RouteKey, reason: Reason) {
        self.serving_tunnels.remove(&(key.clone(), conn.number()));
        if !self.remove_substitute(conn, reason) {
            let target = Target::Tunnel { worker: self.id, conn };
            self.send_to_control_plane(ToControlPlane::UpstreamChanged(RouteChange::remove(
                key, target,
            )));
        }
    }
}
