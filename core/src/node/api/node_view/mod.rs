//! A read-only view of a node, from which queries take the control plane's data.
//!
//! The control plane lends its data for the duration of one query. Everything that can be derived
//! from that data is computed here, so a new query usually needs no change to the control plane.

mod access;
mod cluster;
mod status;

pub(in crate::node) use access::AgentProtection;
pub(in crate::node) use cluster::{ClusterView, describe_missing};
pub(in crate::node) use status::format_instance_id;

use crate::access::auth::index::Index;
use crate::basics::id::WorkerId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::cluster::history::History;
use crate::cluster::management::{PortIndex, Registry, grants};
use crate::cluster::records;
use crate::node::api::audience::{Agents, EffectiveAccess};
use crate::node::api::management::Management;
use crate::node::api::management::ports::live_bind_failures;
use crate::node::api::problems::{Digests, FileStatus};
use crate::node::model::certificates::{AcmeReport, Row};
use crate::node::model::config::NodeConfig;
use crate::node::model::snapshot::Snapshot;
use crate::node::model::status::HealthMetrics;
use crate::proxy::traffic::{STEPS, Store};
use crate::routing::{RouteKey, Routes, Search, Target, Upstream};

/// The state of a node's control plane at one moment.
pub(in crate::node) struct NodeView<'a> {
    pub(in crate::node) now: Instant,
    pub(in crate::node) config: &'a NodeConfig,
    pub(in crate::node) snapshot: &'a Snapshot,
    pub(in crate::node) readiness: Readiness,
    pub(in crate::node) cluster: ClusterView<'a>,
    pub(in crate::node) routes: &'a Routes,
    pub(in crate::node) agents: &'a dyn AgentProtection,
    pub(in crate::node) health: &'a dyn UpstreamHealth,
    pub(in crate::node) records: &'a records::Machine,
    pub(in crate::node) management: &'a Management,
    /// The revocations that have not expired.
    pub(in crate::node) revocations: &'a Index,
    pub(in crate::node) history: Option<&'a History>,
    pub(in crate::node) traffic: &'a Store,
    pub(in crate::node) acme: &'a Arc<AcmeReport>,
    /// When a certificate's renewal is overdue, by port name.
    pub(in crate::node) renewal_deadlines: &'a BTreeMap<&'static str, u64>,
    /// The digests of the settings that all nodes should share.
    pub(in crate::node) config_digests: &'a Digests,
    pub(in crate::node) file_status: &'a FileStatus,
    /// The advertised address and the source of the routes to the seeds, if they differ.
    pub(in crate::node) seed_route: Option<(IpAddr, IpAddr)>,
    /// Whether the routing table has been behind the other nodes for too long.
    pub(in crate::node) has_outdated_routes: bool,
    pub(in crate::node) is_near_revocation_limit: bool,
    /// Whether the node has usage that does not fit into the records.
    pub(in crate::node) is_usage_storage_full: bool,
}

/// The readiness that a node reports.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::node) enum Readiness {
    /// The node is joining its cluster, or waits for the cluster's rules.
    Starting,
    Ready,
    /// The node is in any stage of its shutdown.
    Draining,
}

/// The upstreams that calls avoid. The tables behind these results are private to the routing.
pub(in crate::node) trait UpstreamHealth {
    fn metrics(&self, now: Instant) -> HealthMetrics;

    /// Returns the health of this node's unhealthy and ejected tunnels, by tunnel ID.
    fn tunnel_health(&self, now: Instant) -> BTreeMap<(WorkerId, u64), TunnelHealth>;

    /// Counts the unavailable and the ejected tunnels behind one upstream of `endpoint`.
    fn avoided_upstreams(
        &self,
        now: Instant,
        routes: &Routes,
        endpoint: &RouteKey,
        upstream: Upstream,
    ) -> AvoidedUpstreams;

    /// Returns the unhealthy and the ejected upstreams of `endpoint`, provided that another
    /// upstream works. Other nodes report their own unhealthy tunnels.
    fn failed_replicas(&self, now: Instant, routes: &Routes, endpoint: &RouteKey) -> Vec<Target>;
}

/// The reasons, other than a pause, for which load balancing avoids a tunnel.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(in crate::node) struct TunnelHealth {
    /// Whether the agent reports that its service is unhealthy.
    pub(in crate::node) unhealthy: bool,
    /// Whether a worker has ejected the tunnel.
    pub(in crate::node) ejected: bool,
}

/// The numbers of an endpoint's upstreams that load balancing avoids.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(in crate::node) struct AvoidedUpstreams {
    /// The number of upstreams whose agent is paused or unhealthy.
    pub(in crate::node) unavailable: u64,
    /// The number of other upstreams that the responding node has ejected.
    pub(in crate::node) ejected: u64,
}

impl<'a> NodeView<'a> {
    pub(in crate::node) fn is_ready(&self) -> bool {
        self.readiness == Readiness::Ready
    }

    pub(in crate::node) fn registry(&self) -> &'a Registry {
        &self.snapshot.registry
    }

    /// Returns who can connect to the endpoints.
    pub(in crate::node) const fn access(&self) -> EffectiveAccess<'a> {
        let Self { config, snapshot, routes, agents, history, .. } = *self;
        EffectiveAccess { config, snapshot, routes, agents, history }
    }

    /// Returns the node's certificates.
    pub(in crate::node) fn certificates(&self) -> impl Iterator<Item = &Row> {
        self.snapshot.certificate_files.iter().chain(&self.acme.rows)
    }

    /// Returns the URLs at which clients reach an endpoint, as its agents receive them.
    pub(in crate::node) fn public_urls(&self, key: &RouteKey) -> Vec<String> {
        let agents = self.access().agents_of(key.id.as_str(), key.protocol);
        let is_declared = agents == Agents::Offline || agents.is_declared(key.protocol);
        self.snapshot.urls(self.config.public_url.as_ref(), key, is_declared)
    }

    /// Extends a search to the host names that this node routes.
    pub(in crate::node) fn search_hosts(&self, search: &Search) -> Search {
        search.with_hosts(&self.snapshot.rules.hosts, self.config.public_url.as_ref())
    }

    /// Returns whether an endpoint has a tunnel on a node that this node cannot reach.
    pub(in crate::node) fn is_cut_off_from(&self, endpoint: &RouteKey) -> bool {
        self.routes.upstreams(endpoint).iter().any(|upstream| match upstream.place {
            Target::Node(node) => !self.cluster.responsive_nodes.contains(&node),
            Target::Tunnel { .. } => false,
        })
    }

    /// Returns whether an endpoint was only a test of `pico doctor`, which no list shows. Any agent
    /// can claim to be such a test, so an endpoint with more requests than a test sends is listed.
    pub(in crate::node) fn is_doctor_test(&self, endpoint: &RouteKey) -> bool {
        const TEST_REQUESTS_MAX: u64 = 8;
        let requests =
            || self.traffic.activity(endpoint, self.now, STEPS).counts.counts().requests();
        self.routes.upstreams(endpoint).is_empty()
            && self.history.is_some_and(|history| history.was_test(&endpoint.id))
            && requests() <= TEST_REQUESTS_MAX
    }

    /// Returns the tenants that have a valid credential with plain names.
    pub(in crate::node) fn plain_name_holders(&self, unix: u64) -> BTreeSet<&str> {
        grants::plain_name_holders(self.registry(), self.revocations, unix)
    }

    /// Iterates over the names of the live nodes that do not enforce managed objects.
    pub(in crate::node) fn nodes_without_object_support(&self) -> impl Iterator<Item = &str> {
        self.management.peers().without_object_support(self.cluster.peers)
    }

    pub(in crate::node) fn ports(&self) -> &'a PortIndex {
        &self.management.index().ports
    }

    /// Iterates over the live nodes that cannot listen on a port, with each cause and its ports.
    pub(in crate::node) fn unavailable_ports(
        &self,
    ) -> impl Iterator<Item = (&str, &str, &BTreeSet<u16>)> {
        let nodes = (self.cluster.node_name, Some(self.cluster.peers));
        live_bind_failures(self.ports(), nodes)
    }

    /// Returns whether writes to storage fail or hang.
    fn is_storage_failing(&self) -> bool {
        self.records.is_storage_failing() || self.records.is_storage_stalled(self.now)
    }
}
