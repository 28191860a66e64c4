//! Builds the control plane's part of the responses to status queries.

use super::{NodeView, Readiness};
use crate::access::auth::Revocation;
use crate::basics::prelude::*;
use crate::cluster::gossip::directory::Replica;
use crate::cluster::gossip::{self, METADATA_PROGRAM, State, View};
use crate::node::api::cluster_query::overview::Health;
use crate::node::model::status::entries::{
    AvoidedUpstreams, EndpointDetail, EndpointEntry, NodeEntry, TargetEntry,
};
use crate::node::model::status::report::{ControlPlaneData, ControlPlaneMetrics};
use crate::node::model::status::{
    GossipStatus, LISTED_NODES_MAX, LISTED_TARGETS_MAX, Listing, NodeStatus, Paging, Query, listing,
};
use crate::routing::{PeerHealth, RouteKey, Target, TenantFilter};
use core::ops::Bound;

impl NodeView<'_> {
    /// Returns the control plane's part of a result, and the number of workers that also have one.
    pub(in crate::node) fn status_part(
        &self,
        query: &Query,
        tenant: TenantFilter<'_>,
    ) -> (ControlPlaneData, u16) {
        let part = match query {
            Query::Metrics => {
                ControlPlaneData::Metrics(Box::new(self.node_status()), Box::new(self.metrics()))
            }
            Query::Gossip => ControlPlaneData::Gossip(Box::new(self.node_status())),
            Query::Nodes(paging) => ControlPlaneData::Nodes(self.node_rows(paging)),
            Query::Endpoints(paging) => {
                ControlPlaneData::Endpoints(self.endpoint_rows(paging, tenant))
            }
            Query::Endpoint(id) => {
                let mut keys = [RouteKey::decode(id.clone())]
                    .into_iter()
                    .chain(RouteKey::for_all_protocols(id));
                ControlPlaneData::Endpoint(keys.find_map(|key| self.endpoint_detail(&key)))
            }
            Query::Revocations(paging) => {
                ControlPlaneData::Revocations(self.revocation_rows(paging))
            }
            Query::Tunnels(_) => ControlPlaneData::Tunnels(self.health.tunnel_health(self.now)),
            Query::Revoke(_) => ControlPlaneData::Nothing,
        };
        (part, if query.concerns_workers() { self.config.workers } else { 0 })
    }

    fn metrics(&self) -> ControlPlaneMetrics {
        ControlPlaneMetrics {
            revocations: self.revocations.all().len(),
            storage_failing: self.is_storage_failing(),
            clock_skew: self.cluster.clocks().own_skew(),
            isolated: !self.cluster.join_failures.is_empty(),
            renew_by: self.renewal_deadlines.clone(),
            acme: Arc::clone(self.acme),
            health: self.health.metrics(self.now),
            memory: self.config.memory.clone(),
            fixed_ports: Vec::new(),
            problems: Vec::new(),
            traffic: self.traffic.labeled_counters(),
        }
    }

    /// Returns the requested page of unexpired revocations.
    fn revocation_rows(&self, paging: &Paging) -> Listing<Revocation> {
        let after = paging.after.as_deref().and_then(|key| Revocation::from_key(key.as_bytes()));
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let rest = self.revocations.all().range((from, Bound::Unbounded));
        listing(self.revocations.all().len(), rest.cloned(), paging.limit, Revocation::key)
    }

    /// Returns the number of members in each state, including this node.
    fn member_states(&self, gossip: &gossip::Machine) -> [(State, usize); State::ALL.len()] {
        let roster = &self.cluster.roster;
        let states = || gossip.members().chain([gossip.me()]).map(|member| roster.state_of(member));
        State::ALL.map(|state| (state, states().filter(|other| *other == state).count()))
    }

    fn node_status(&self) -> NodeStatus {
        let gossip = self.cluster.gossip;
        let gossip = GossipStatus {
            cluster: gossip.cluster().into(),
            me: gossip.me().clone(),
            counts: gossip.counts(),
            states: self.member_states(gossip),
            health: gossip.health(),
            lag: gossip.lag(),
        };
        let endpoints = self.routes.len();
        NodeStatus {
            ready: self.is_ready(),
            draining: self.readiness == Readiness::Draining,
            endpoints,
            endpoints_here: self.local_endpoint_count(),
            gossip,
        }
    }

    /// Adds the control plane's values to the health that the workers have reported.
    pub(in crate::node) fn report_health(&self, health: &mut Health) {
        health.ready = self.is_ready();
        health.draining = self.readiness == Readiness::Draining;
        health.started = self.config.build_info.started_ms / 1_000;
        health.workers = self.config.workers;
        health.join_failures.clone_from(&self.cluster.join_failures);
        health.storage_failing = self.is_storage_failing();
        for certificate in &mut health.certificates {
            certificate.renew_by = self.renewal_deadlines.get(certificate.port.as_str()).copied();
        }
    }

    fn local_endpoint_count(&self) -> usize {
        let own = self.cluster.gossip.directory(self.config.instance_id);
        own.map_or(self.routes.len(), Replica::endpoints)
    }

    pub(in crate::node) fn node_rows(&self, paging: &Paging) -> Listing<NodeEntry> {
        let me = self.config.node_id.as_str();
        let others = self.cluster.gossip.views();
        let others = others.map(|view| (view.member.id.as_str(), Some(view)));
        let mut rows: Vec<(&str, Option<View<'_>>)> = others.collect();
        rows.insert(rows.partition_point(|(id, _)| *id < me), (me, None));
        let total = rows.len();
        let after = paging.after.as_deref();
        let behind = rows.into_iter().filter(|(id, _)| after.is_none_or(|after| *id > after));
        let roster = &self.cluster.roster;
        let rows = behind.map(|(_, view)| match view {
            Some(view) => NodeEntry { state: roster.state_of(view.member), ..self.peer_row(view) },
            None => self.local_node_row(),
        });
        listing(total, rows, paging.limit, |row| row.id.clone())
    }

    fn local_node_row(&self) -> NodeEntry {
        let draining = self.readiness == Readiness::Draining;
        NodeEntry {
            id: self.config.node_id.clone(),
            instance: self.config.instance_id,
            state: if draining { State::Leaving } else { State::Alive },
            addr: self.cluster.gossip.me().addr,
            version: Some(self.config.build_info.version.into()),
            is_local: true,
            endpoints: self.local_endpoint_count(),
            age: None,
            rtt: None,
            link_counts: [0; 3],
        }
    }

    fn peer_row(&self, view: View<'_>) -> NodeEntry {
        let View { member, since, rtt } = view;
        let program = member.metadata.iter().find(|(key, _)| *key == METADATA_PROGRAM);
        let directory = self.cluster.gossip.directory(member.boot);
        NodeEntry {
            id: member.id.as_str().into(),
            instance: member.boot,
            state: member.state,
            addr: member.addr,
            version: program.map(|(_, text)| String::from(&**text)),
            is_local: false,
            endpoints: directory.map_or(0, Replica::endpoints),
            age: Some(self.now - since),
            rtt,
            link_counts: [0; 3],
        }
    }

    /// Returns the number of selected endpoints that have an upstream.
    pub(in crate::node) fn count_endpoints(&self, tenant: TenantFilter<'_>) -> usize {
        let selected = self.routes.entries().filter(|(key, _)| tenant.includes(&key.id));
        if tenant.is_all() { self.routes.len() } else { selected.count() }
    }

    fn endpoint_rows(&self, paging: &Paging, tenant: TenantFilter<'_>) -> Listing<EndpointEntry> {
        let after = paging.after.as_deref().and_then(|after| after.parse().ok());
        let row = |key| self.endpoint_row(key).0;
        let cursor = |row: &EndpointEntry| row.endpoint.encode().to_string();
        if tenant.is_all() {
            let rows = self.routes.keys_after(after.as_ref()).map(row);
            return listing(self.routes.len(), rows, paging.limit, cursor);
        }
        // Sorting a tenant's endpoints is much cheaper than visiting all endpoints in order.
        let all = self.routes.entries().map(|(key, _)| key);
        let mut own: Vec<_> = all.filter(|key| tenant.includes(&key.id)).collect();
        own.sort_unstable();
        let behind = own.iter().copied().filter(|key| Some(*key) > after.as_ref());
        listing(own.len(), behind.map(row), paging.limit, cursor)
    }

    fn endpoint_detail(&self, endpoint: &RouteKey) -> Option<EndpointDetail> {
        self.routes.upstreams(endpoint).first()?;
        let (summary, mut targets) = self.endpoint_row(endpoint);
        targets.truncate(LISTED_TARGETS_MAX);
        Some(EndpointDetail { summary, targets, fixed_ports: Vec::new() })
    }

    /// Summarizes the nodes that serve an endpoint: this node first, then the others sorted by
    /// name.
    pub(in crate::node) fn endpoint_row(
        &self,
        endpoint: &RouteKey,
    ) -> (EndpointEntry, Vec<TargetEntry>) {
        let mut targets = Vec::new();
        let mut local = TargetEntry {
            node: self.config.node_id.clone(),
            health: PeerHealth::Alive,
            is_local: true,
            upstreams: 0,
            avoided: AvoidedUpstreams::default(),
        };
        let mut total_avoided = AvoidedUpstreams::default();
        for upstream in self.routes.upstreams(endpoint) {
            let upstreams = u64::from(upstream.weight);
            let avoided = self.health.avoided_upstreams(self.now, self.routes, endpoint, *upstream);
            match upstream.place {
                Target::Tunnel { .. } => {
                    local.upstreams += upstreams;
                    local.avoided += avoided;
                }
                Target::Node(instance) => {
                    // Skip a node that is no longer a peer: its routes are about to be removed.
                    let Some(peer) = self.cluster.peers.get(&instance) else { continue };
                    targets.push(TargetEntry {
                        node: peer.id.clone(),
                        health: peer.health,
                        is_local: false,
                        upstreams,
                        avoided,
                    });
                }
            }
            total_avoided += avoided;
        }
        targets.sort_unstable_by(|a, b| a.node.cmp(&b.node));
        if local.upstreams > 0 {
            targets.insert(0, local);
        }
        let summary = EndpointEntry {
            endpoint: endpoint.clone(),
            upstreams: targets.iter().map(|target| target.upstreams).sum(),
            avoided: total_avoided,
            nodes: targets
                .iter()
                .take(LISTED_NODES_MAX)
                .map(|target| target.node.clone())
                .collect(),
            nodes_total: targets.len(),
        };
        (summary, targets)
    }
}
