//! The entries in the lists of the status API. A new column is a new field.

use crate::basics::id::{InstanceId, WorkerId};
use crate::basics::prelude::*;
use crate::cluster::gossip::State;
use crate::protocols::rpc::Identity;
use crate::routing::{PeerHealth, RouteKey};

/// One entry in the list of the cluster's nodes.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct NodeEntry {
    /// The node's name.
    pub id: String,
    /// The node's instance ID.
    pub instance: InstanceId,
    /// The node's membership state.
    pub state: State,
    /// The node's advertised gossip address.
    pub addr: SocketAddr,
    /// The node's program version, if it advertises one.
    pub version: Option<String>,
    /// Whether this entry describes the responding node.
    pub is_local: bool,
    /// The number of endpoints that the node serves.
    pub endpoints: usize,
    /// How long the node has been in its current state, as observed by the responding node.
    pub age: Option<Duration>,
    /// The round-trip time to the node.
    pub rtt: Option<Duration>,
    /// The number of links from the responding node to the listed node, by state: up, connecting,
    /// and in backoff after a failure.
    pub link_counts: [u16; 3],
}

/// One entry in the list of endpoints.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct EndpointEntry {
    /// The endpoint's ID and protocol.
    pub endpoint: RouteKey,
    /// The number of upstreams that serve the endpoint. Counts from other nodes are approximate,
    /// because gossip rounds them down.
    pub upstreams: u64,
    /// How many of these upstreams are avoided.
    pub avoided: AvoidedUpstreams,
    /// The names of the first few nodes that hold the endpoint's upstreams.
    pub nodes: Vec<String>,
    /// The total number of nodes that hold the endpoint's upstreams.
    pub nodes_total: usize,
}

/// The details of one endpoint.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct EndpointDetail {
    /// The endpoint's summary.
    pub summary: EndpointEntry,
    /// The nodes that serve the endpoint, truncated if there are very many.
    pub targets: Vec<TargetEntry>,
    /// The addresses of the fixed ports that lead to the endpoint.
    pub fixed_ports: Vec<SocketAddr>,
}

/// A node that serves an endpoint.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct TargetEntry {
    /// The node's name.
    pub node: String,
    /// The node's health.
    pub health: PeerHealth,
    /// Whether this entry describes the responding node.
    pub is_local: bool,
    /// The number of upstreams that the node advertises for the endpoint.
    pub upstreams: u64,
    /// How many of these upstreams are avoided.
    pub avoided: AvoidedUpstreams,
}

/// One entry in the list of agent tunnels.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct TunnelEntry {
    /// The endpoint that the tunnel serves.
    pub endpoint: RouteKey,
    /// The worker that owns the tunnel, and the tunnel's connection number within that worker.
    pub id: (WorkerId, u64),
    /// The agent's address.
    pub peer: SocketAddr,
    /// The subject of the token that opened the tunnel, or an empty string if unknown.
    pub subject: String,
    /// Whether the agent's user has paused the tunnel, so that it rejects calls.
    pub paused: bool,
    /// The tunnel's health, which the control plane contributes.
    pub health: TunnelHealth,
    /// Whether the tunnel is a shortcut (`spec/shortcuts.md`).
    pub is_shortcut: bool,
    /// The identity that the agent sent in its hello.
    pub agent: Identity,
    /// How long the tunnel has been serving.
    pub age: Duration,
    /// The round-trip time, once it has been measured.
    pub rtt: Option<Duration>,
    /// The number of calls in flight on the tunnel.
    pub calls: usize,
}

/// The reasons, other than a pause, for which load balancing avoids a tunnel.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
#[non_exhaustive]
pub struct TunnelHealth {
    /// Whether the agent reports that its service is unhealthy.
    pub unhealthy: bool,
    /// Whether a worker has ejected the tunnel.
    pub ejected: bool,
}

/// The numbers of an endpoint's upstreams that load balancing avoids.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
#[non_exhaustive]
pub struct AvoidedUpstreams {
    /// The number of upstreams whose agent is paused or unhealthy.
    pub unavailable: u64,
    /// The number of other upstreams that the responding node has ejected.
    pub ejected: u64,
}

impl core::ops::AddAssign for AvoidedUpstreams {
    fn add_assign(&mut self, other: Self) {
        self.unavailable += other.unavailable;
        self.ejected += other.ejected;
    }
}
