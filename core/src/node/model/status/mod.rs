//! Status queries on the admin port, and the data types of their results.
//!
//! Each worker and the control plane contribute a part of the result. `spec/admin.md` specifies
//! which parts of the API are stable.

pub(crate) mod entries;
mod paging;
mod renderer;
pub(crate) mod report;
pub(crate) mod route;

pub(crate) use crate::proxy::exposition::{BuildInfo, Format, RenderedPage};
pub(in crate::node) use paging::listing;
pub use paging::{Listing, Paging};
pub use renderer::Renderer;
pub(in crate::node) use route::{PREFIX, parse_tunnel_cursor, peer_request_target};

use crate::access::auth::Revocation;
use crate::basics::prelude::*;
use crate::cluster::gossip::{self, State};
use crate::node::model::counters::Counters;
use crate::routing::EndpointId;

/// An operator's query to one node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Query {
    /// Get all metrics.
    Metrics,
    /// List the nodes of the cluster.
    Nodes(Paging),
    /// List the endpoints served anywhere in the cluster.
    Endpoints(Paging),
    /// List the nodes that serve one endpoint.
    Endpoint(EndpointId),
    /// List the agent tunnels of this node.
    Tunnels(Paging),
    /// Get the gossip status.
    Gossip,
    /// List the active revocations.
    Revocations(Paging),
    /// Revoke the tokens that this value describes, on this node and through gossip on all others.
    Revoke(Revocation),
}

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
#[derive(Clone, PartialEq, Eq, Debug)]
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
}

impl Query {
    /// Returns whether the workers contribute to the result of this query.
    pub(crate) const fn concerns_workers(&self) -> bool {
        match self {
            Self::Metrics | Self::Nodes(_) | Self::Tunnels(_) | Self::Revoke(_) => true,
            Self::Endpoints(_) | Self::Endpoint(_) | Self::Gossip | Self::Revocations(_) => false,
        }
    }
}

/// The maximum number of nodes named for each endpoint in the list of endpoints.
pub(in crate::node) const LISTED_NODES_MAX: usize = 8;
/// The maximum number of nodes listed in the details of one endpoint.
pub(in crate::node) const LISTED_TARGETS_MAX: usize = 1_000;
