//! The rows and values that several queries derive from the control plane's data.

use super::{NodeView, Readiness};
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::basics::varint::to_u64;
use crate::cluster::api::problems::Problem;
use crate::cluster::api::status::{EndpointRow, Links, Node, Place};
use crate::cluster::gossip::directory::Replica;
use crate::cluster::gossip::{self, METADATA_PROGRAM, State, View};
use crate::node::api::query::overview::Health;
use crate::node::api::traffic::millis;
use crate::node::model::status::{ControlPlaneMetrics, GossipStatus, LISTED_NODES_MAX, NodeStatus};
use crate::routing::{PeerHealth, RouteKey, Target, TenantFilter};

impl NodeView<'_> {
    pub(in crate::node) fn metrics(&self, problems: Vec<Problem>) -> ControlPlaneMetrics {
        ControlPlaneMetrics {
            revocations: self.revocations.all().len(),
            storage_failing: self.is_storage_failing(),
            clock_skew: self.cluster.clocks().own_skew(),
            isolated: !self.cluster.join_failures.is_empty(),
            renew_by: self.renewal_deadlines.clone(),
            acme: Arc::clone(self.acme),
            health: self.health.metrics(self.now),
            memory: self.config.memory.clone(),
            fixed_ports: self.config.fixed_ports.clone(),
            problems,
            traffic: self.traffic.labeled_counters(),
        }
    }

    /// Returns the number of members in each state, including this node.
    fn member_states(&self, gossip: &gossip::Machine) -> [(State, usize); State::ALL.len()] {
        let roster = &self.cluster.roster;
        let states = || gossip.members().chain([gossip.me()]).map(|member| roster.state_of(member));
        State::ALL.map(|state| (state, states().filter(|other| *other == state).count()))
    }

    pub(in crate::node) fn status(&self) -> NodeStatus {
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

    /// Returns the members of the cluster in the order of their names, without their links.
    pub(in crate::node) fn node_rows(&self) -> Vec<Node> {
        let others = self.cluster.gossip.views();
        let mut rows: Vec<Node> = others.map(|view| self.peer_row(view)).collect();
        let position = rows.partition_point(|row| row.id < self.config.node_id);
        rows.insert(position, self.local_node_row());
        rows
    }

    fn local_node_row(&self) -> Node {
        let draining = self.readiness == Readiness::Draining;
        let state = if draining { State::Leaving } else { State::Alive };
        Node {
            id: self.config.node_id.clone(),
            boot: format_instance_id(self.config.instance_id),
            state: state.name().into(),
            address: self.cluster.gossip.me().addr.to_string(),
            version: Some(self.config.build_info.version.into()),
            this: true,
            endpoints: self.local_endpoint_count(),
            age_seconds: None,
            rtt_ms: None,
            links: Links::default(),
        }
    }

    fn peer_row(&self, view: View<'_>) -> Node {
        let View { member, since, rtt } = view;
        let program = member.metadata.iter().find(|(key, _)| *key == METADATA_PROGRAM);
        let directory = self.cluster.gossip.directory(member.boot);
        Node {
            id: member.id.as_str().into(),
            boot: format_instance_id(member.boot),
            state: self.cluster.roster.state_of(member).name().into(),
            address: member.addr.to_string(),
            version: program.map(|(_, text)| String::from(&**text)),
            this: false,
            endpoints: directory.map_or(0, Replica::endpoints),
            age_seconds: Some((self.now - since).as_secs()),
            rtt_ms: rtt.map(millis),
            links: Links::default(),
        }
    }

    /// Returns the number of selected endpoints that have an upstream.
    pub(in crate::node) fn count_endpoints(&self, tenant: TenantFilter<'_>) -> usize {
        let selected = self.routes.entries().filter(|(key, _)| tenant.includes(&key.id));
        if tenant.is_all() { self.routes.len() } else { selected.count() }
    }

    /// Summarizes the nodes that serve an endpoint: this node first, then the others sorted by
    /// name.
    pub(in crate::node) fn endpoint_row(&self, endpoint: &RouteKey) -> (EndpointRow, Vec<Place>) {
        let mut places = Vec::new();
        let mut local = Place {
            node: self.config.node_id.clone(),
            state: health_name(PeerHealth::Alive).into(),
            this: true,
            upstreams: 0,
            unavailable: 0,
            ejected: 0,
            standby: 0,
        };
        for upstream in self.routes.upstreams(endpoint) {
            let upstreams = u64::from(upstream.weight);
            let avoided = self.health.avoided_upstreams(self.now, self.routes, endpoint, *upstream);
            let standbys = self.routes.standbys(endpoint);
            let standby = to_u64(standbys.filter(|route| route.target == upstream.place).count());
            match upstream.place {
                Target::Tunnel { .. } => {
                    local.upstreams += upstreams;
                    local.unavailable += avoided.unavailable;
                    local.ejected += avoided.ejected;
                    local.standby += standby;
                }
                Target::Node(instance) => {
                    // Skip a node that is no longer a peer: its routes are about to be removed.
                    let Some(peer) = self.cluster.peers.get(&instance) else { continue };
                    places.push(Place {
                        node: peer.id.clone(),
                        state: health_name(peer.health).into(),
                        this: false,
                        upstreams,
                        unavailable: avoided.unavailable,
                        ejected: avoided.ejected,
                        standby,
                    });
                }
            }
        }
        places.sort_unstable_by(|a, b| a.node.cmp(&b.node));
        if local.upstreams > 0 {
            places.insert(0, local);
        }
        let row = EndpointRow {
            endpoint: endpoint.id.to_string(),
            protocol: endpoint.protocol.name().into(),
            upstreams: places.iter().map(|place| place.upstreams).sum(),
            unavailable: places.iter().map(|place| place.unavailable).sum(),
            ejected: places.iter().map(|place| place.ejected).sum(),
            standby: places.iter().map(|place| place.standby).sum(),
            sticky: self.routes.is_sticky(endpoint),
            nodes: places.iter().take(LISTED_NODES_MAX).map(|place| place.node.clone()).collect(),
            nodes_total: places.len(),
        };
        (row, places)
    }
}

/// Formats a node's instance ID as 16 hexadecimal digits.
pub(in crate::node) fn format_instance_id(instance: InstanceId) -> String {
    format!("{:016x}", instance.0)
}

const fn health_name(health: PeerHealth) -> &'static str {
    match health {
        PeerHealth::Alive => "alive",
        PeerHealth::Suspect => "suspect",
        PeerHealth::Leaving => "leaving",
    }
}
