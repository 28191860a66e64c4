//! The data that status queries share, and the values of the metrics.

mod paging;
mod renderer;

pub(crate) use crate::proxy::exposition::{BuildInfo, Format, RenderedPage};
pub(in crate::node) use paging::{Paging, TunnelKey, parse_tunnel_cursor, tunnel_cursor};
pub use renderer::{AdminPage, Render, Renderer};

use crate::basics::memory::MemoryBudget;
use crate::basics::prelude::*;
use crate::cluster::api::problems::Problem;
use crate::cluster::gossip::{self, State};
use crate::node::model::certificates::AcmeReport;
use crate::node::model::counters::Counters;
use crate::proxy::traffic::Counts;
use crate::routing::{EndpointId, RouteKey};

/// Node-wide status values.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeStatus {
    /// Whether the node is ready.
    pub ready: bool,
    /// Whether the node is draining.
    pub draining: bool,
    /// The number of endpoints served anywhere in the cluster.
    pub endpoints: usize,
    /// The number of endpoints served by this node.
    pub endpoints_here: usize,
    /// The gossip status.
    pub gossip: GossipStatus,
}

/// The gossip status of a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GossipStatus {
    /// The cluster's name.
    pub cluster: String,
    /// This node's own membership record.
    pub me: gossip::Member,
    /// The counters of the gossip protocol.
    pub counts: gossip::Counts,
    /// The number of nodes in each state, including this node.
    pub states: [(State, usize); State::ALL.len()],
    /// The Lifeguard local health score, from 0 (healthy) to [`HEALTH_MAX`](gossip::HEALTH_MAX).
    pub health: u32,
    /// How far this node's replicas are known to lag behind the other nodes.
    pub lag: gossip::Lag,
}

/// All metrics of a node.
#[derive(Clone, Debug)]
pub struct Metrics {
    /// The version, runtime and start time of the program.
    pub about: BuildInfo,
    /// The sum of all workers' counters.
    pub tally: Counters,
    /// The number of workers.
    pub workers: u16,
    /// The number of workers that did not reply in time. Their last reported counters are used
    /// instead.
    pub silent: u16,
    /// Node-wide status values.
    pub numbers: NodeStatus,
    /// The values of the control plane's subsystems.
    pub control_plane: ControlPlaneMetrics,
    /// The format that the client accepts.
    pub format: Format,
}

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

/// The path prefix of the status API on the gossip port, where nodes query each other.
pub(in crate::node) const PREFIX: &str = "/pico/v1";
/// The maximum number of nodes named for each endpoint in the list of endpoints.
pub(in crate::node) const LISTED_NODES_MAX: usize = 8;
