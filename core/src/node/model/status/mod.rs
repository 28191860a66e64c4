//! The data that status queries share, and the values of the metrics.

pub(crate) mod entries;
mod paging;
mod renderer;
pub(crate) mod report;

pub(crate) use crate::proxy::exposition::{BuildInfo, Format, RenderedPage};
pub(in crate::node) use paging::{Paging, TunnelKey, parse_tunnel_cursor, tunnel_cursor};
pub use renderer::Renderer;

use crate::basics::prelude::*;
use crate::cluster::gossip::{self, State};
use crate::node::model::counters::Counters;
use report::ControlPlaneMetrics;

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

/// The path prefix of the status API on the gossip port, where nodes query each other.
pub(in crate::node) const PREFIX: &str = "/pico/v1";
/// The maximum number of nodes named for each endpoint in the list of endpoints.
pub(in crate::node) const LISTED_NODES_MAX: usize = 8;
