//! The results of status queries, and the parts from which they are assembled.

use super::entries::{EndpointDetail, EndpointEntry, NodeEntry, TunnelEntry, TunnelHealth};
use super::{Format, Listing, Metrics, NodeStatus, RenderedPage};
use crate::access::auth::Revocation;
use crate::basics::id::{InstanceId, WorkerId};
use crate::basics::memory::MemoryBudget;
use crate::basics::prelude::*;
use crate::cluster::api::management::Warnings;
use crate::cluster::api::problems::Problem;
use crate::interface::host::Port;
use crate::node::model::certificates::AcmeReport;
use crate::node::model::counters::{Counters, LinkState};
use crate::proxy::traffic::Counts;
use crate::routing::{EndpointId, RouteKey};

/// A worker's contribution to the result of a status query.
#[derive(Clone, Debug)]
pub(crate) enum WorkerData {
    /// The worker's metrics counters.
    Counters(Box<Counters>),
    /// The state of the worker's links to other nodes.
    Links(Vec<(InstanceId, LinkState)>),
    /// The worker's candidates for the requested page of the tunnel list, and its total number of
    /// tunnels.
    Tunnels(Vec<TunnelEntry>, usize),
    /// The query needs no data from workers.
    Nothing,
}

/// The control plane's contribution to the result of a status query.
#[derive(Clone, Debug)]
pub(crate) enum ControlPlaneData {
    /// Node-wide values for the metrics.
    Metrics(Box<NodeStatus>, Box<ControlPlaneMetrics>),
    /// One page of the cluster's nodes.
    Nodes(Listing<NodeEntry>),
    /// One page of the endpoints.
    Endpoints(Listing<EndpointEntry>),
    /// The details of one endpoint, or `None` if it has no upstream.
    Endpoint(Option<EndpointDetail>),
    /// The gossip status.
    Gossip(Box<NodeStatus>),
    /// One page of the active revocations.
    Revocations(Listing<Revocation>),
    /// The health of the tunnels that are unhealthy or ejected, by tunnel ID.
    Tunnels(BTreeMap<(WorkerId, u64), TunnelHealth>),
    /// The query needs data only from workers.
    Nothing,
}

/// The complete result of a status query.
#[derive(Clone, Debug)]
pub enum StatusReport {
    /// All metrics, and the format to render them in.
    Metrics(Box<Metrics>, Box<ControlPlaneMetrics>, Format),
    /// One page of the cluster's nodes.
    Nodes(Listing<NodeEntry>),
    /// One page of the endpoints served anywhere in the cluster.
    Endpoints(Listing<EndpointEntry>),
    /// The details of one endpoint.
    Endpoint(EndpointDetail),
    /// One page of this node's agent tunnels.
    Tunnels(Listing<TunnelEntry>),
    /// The gossip status.
    Gossip(Box<NodeStatus>),
    /// One page of the active revocations.
    Revocations(Listing<Revocation>),
    /// The revocation that was applied, and the number of this node's tunnels that it closes.
    /// A request that only closes tunnels has no receipt.
    Revoked(Revocation, usize, Option<Receipt>),
    /// The revocations that were removed.
    RevocationsRemoved(Listing<Revocation>, Receipt),
}

/// A page that the admin port serves.
#[derive(Clone, Copy, Debug)]
pub enum AdminPage<'a> {
    /// The HTML status page, which loads its data from the status API.
    Home,
    /// The status page's JavaScript.
    Script,
    /// The status page's style sheet.
    Style,
    /// The `OpenAPI` description of the status API.
    OpenApi,
    /// The result of a query, and the name of the node that produced it.
    Report(&'a str, &'a StatusReport),
}

/// A pure function that renders an admin page. The shell supplies it, so the core contains no
/// output formats.
pub type Render = fn(AdminPage<'_>) -> RenderedPage;

/// The metrics of the control plane's subsystems.
#[derive(Clone, Default, Debug)]
#[non_exhaustive]
pub struct ControlPlaneMetrics {
    /// The number of unexpired revocations.
    pub revocations: usize,
    /// Whether writes to storage fail or hang.
    pub storage_failing: bool,
    /// The seconds by which the node's clock is ahead of the cluster's.
    pub clock_skew: i64,
    /// Whether the node is alone although its seeds name other nodes.
    pub isolated: bool,
    /// For each port with TLS, by name: the earliest time at which the renewal of a certificate is
    /// overdue, in Unix seconds.
    pub renew_by: BTreeMap<&'static str, u64>,
    /// The state of the automatic certificates.
    pub acme: Arc<AcmeReport>,
    /// The upstreams that load balancing avoids.
    pub health: HealthMetrics,
    /// The node's memory budget.
    pub memory: MemoryBudget,
    /// The address and the TCP endpoint of each fixed port. The worker adds them.
    pub fixed_ports: Vec<(SocketAddr, EndpointId)>,
    /// The problems that this node's own part of `/status/problems` yields, without names.
    pub problems: Vec<Problem>,
    /// The counters by routing key. `None` stands for all endpoints beyond the limit.
    pub traffic: Vec<(Option<RouteKey>, Counts)>,
}

/// The metrics about the upstreams that load balancing avoids.
#[derive(Clone, Copy, Default, Debug)]
#[non_exhaustive]
pub struct HealthMetrics {
    /// The number of this node's tunnels whose agent is paused.
    pub paused: usize,
    /// The number of this node's tunnels whose service is unhealthy.
    pub unhealthy: usize,
    /// The number of ejected targets. Another node counts once for each endpoint.
    pub ejected: usize,
    /// The total number of ejections.
    pub ejections: u64,
}

/// How far a confirmed change of revocations extends.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Receipt {
    /// The revocation as it is enforced, or `None` for a removal.
    pub added: Option<Revocation>,
    /// The number of unexpired revocations after the change.
    pub revocations: usize,
    /// Whether the change is on disk. If not, the node has no storage.
    pub stored: bool,
    /// Those of the upstream and proxy ports that require no tokens.
    pub unauthenticated_ports: Vec<Port>,
    /// Whether the revocation names an issuer for which this node has no rule.
    pub unknown_issuer: bool,
    /// Warnings about the state of the cluster.
    pub warnings: Warnings,
}
