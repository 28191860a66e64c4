//! Answers the status queries' questions from a worker's parts.

use super::Worker;
use crate::access::auth::{Revocation, Revoked, TokenName};
use crate::basics::id::{InstanceId, WorkerId};
use crate::basics::prelude::*;
use crate::basics::varint::to_u64;
use crate::interface::host::Port;
use crate::interface::limit_hits::LimitHits;
use crate::node::api::query::{TunnelPage, WorkerView};
use crate::node::connections::tunnel::agent::AgentConnection;
use crate::node::model::counters::{Counters, LinkState};
use crate::node::model::status::Paging;
use crate::routing::{EndpointId, RouteKey, TenantFilter};

impl WorkerView for Worker {
    fn id(&self) -> WorkerId {
        self.io.id
    }

    fn link_states(&self) -> Vec<(InstanceId, LinkState)> {
        self.links.states(&self.conns, self.router.nodes().avoided(self.io.now()))
    }

    fn tunnel_page(&self, paging: &Paging, tenant: TenantFilter<'_>) -> TunnelPage {
        let worker = self.io.id;
        let rows = |cursor| {
            let behind = self.tunnels.after(worker, cursor);
            behind.filter(|(key, _)| tenant.includes(&key.id)).filter_map(|(key, conn)| {
                let agent = self.conns.agent(conn)?;
                let row = agent.status_row(worker, conn.number(), self.io.now())?;
                Some(((key.clone(), worker, conn.number()), row))
            })
        };
        let total = if tenant.is_all() { self.tunnels.serving_count() } else { rows(None).count() };
        let page = rows(paging.after.as_deref()).take(paging.limit.saturating_add(1));
        TunnelPage { rows: page.collect(), total }
    }

    fn counters(&self) -> Counters {
        let mut counters = self.reporter.counters().clone();
        (counters.calls.on_tunnels, counters.calls.on_links) = self.router.loads().totals();
        counters.tunnels.serving = self.serving_tunnel_count();
        counters.tunnels.shortcuts = to_u64(self.shortcuts.open_count());
        for (_, state) in self.link_states() {
            match state {
                LinkState::Up => counters.links.up += 1,
                LinkState::Dialing => counters.links.dialing += 1,
                LinkState::Avoided => counters.links.avoided += 1,
            }
        }
        if self.io.config.token_ports.contains(&Port::Upstream) {
            let ending = self.serving_agents().filter(|agent| agent.expires_soon(self.io.now()));
            counters.tunnels.ending = to_u64(ending.count());
        }
        counters
    }

    fn connection_count(&self) -> u64 {
        to_u64(self.conns.len())
    }

    fn serving_tunnel_count(&self) -> u64 {
        to_u64(self.tunnels.serving_count())
    }

    fn lost_tunnels(&self) -> Vec<(Duration, u64)> {
        self.reporter.lost_tunnels(self.io.now())
    }

    fn endpoints_with_rejected_config(&self) -> Vec<&EndpointId> {
        self.serving_agents().filter_map(AgentConnection::endpoint_if_config_is_rejected).collect()
    }

    fn limit_hits(&self) -> &LimitHits {
        self.reporter.limit_hits()
    }

    fn untrusted_proxies(&self) -> Vec<(&EndpointId, IpAddr)> {
        let is_allowed = |(endpoint, proxy): &(&EndpointId, IpAddr)| {
            let rule = self.io.snapshot.rules.of(endpoint);
            rule.is_some_and(|rule| {
                rule.has_allowlist() && rule.check_client_address(Some(*proxy)).is_ok()
            })
        };
        self.reporter.untrusted_proxies(self.io.now()).filter(is_allowed).collect()
    }

    fn endpoints_with_old_key(&self, most: usize) -> Vec<&EndpointId> {
        let credentials = self.serving_agents().filter_map(AgentConnection::credentials);
        let old = credentials.filter(|(_, _, access)| access.principal().has_old_key());
        old.map(|(endpoint, _, _)| endpoint).take(most).collect()
    }

    fn count_revoked_tunnels(&self, revocation: &Revocation) -> usize {
        if revocation.of != Revoked::Tunnels {
            let tunnels = self.authorizer.revoked_tunnels(&self.conns, revocation);
            return tunnels.filter(|agent| agent.is_serving()).count();
        }
        let keys = revocation.name.text().parse().map(|id| RouteKey::for_all_protocols(&id));
        keys.iter().flatten().map(|key| self.router.local_tunnel_count(key)).sum()
    }

    fn affected_issuers(&self, revocation: &Revocation) -> BTreeSet<TokenName> {
        let tunnels = self.authorizer.revoked_tunnels(&self.conns, revocation);
        let credentials = tunnels.filter_map(AgentConnection::credentials);
        credentials.map(|(_, _, access)| access.grant().subject_namespace()).collect()
    }
}

impl Worker {
    fn serving_agents(&self) -> impl Iterator<Item = &AgentConnection> {
        self.tunnels.serving().filter_map(|(_, conn)| self.conns.agent(conn))
    }
}
