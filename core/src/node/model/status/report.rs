//! The pages that the shell renders, and the control plane's values in the metrics.

use super::{Metrics, RenderedPage};
use crate::basics::memory::MemoryBudget;
use crate::basics::prelude::*;
use crate::cluster::api::problems::Problem;
use crate::node::model::certificates::AcmeReport;
use crate::proxy::traffic::Counts;
use crate::routing::{EndpointId, RouteKey};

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
    /// The metrics of the node.
    Metrics(&'a Metrics),
}

/// A pure function that renders an admin page. The shell supplies it.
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
    /// The address and the TCP endpoint of each fixed port.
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
