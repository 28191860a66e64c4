//! Status queries on the admin port, and the data types of their results.
//!
//! Each worker and the control plane contribute a part of the result. `spec/admin.md` specifies
//! which parts of the API are stable.

pub(crate) mod details;
mod paging;
pub(crate) mod query;
pub(crate) mod route;

pub use crate::interface::event::ShortcutKind;
pub use crate::proxy::exposition::{About, Format, Written};
pub(super) use paging::listing;
pub use paging::{Listing, Paging};
pub(super) use route::{PREFIX, target, tunnel_key};

use super::tally::{LinkState, Tally};
use crate::access::auth::Revocation;
use crate::basics::id::{AskId, Boot, WorkerId};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::cluster::gossip::{self, State};
use crate::protocols::rpc::Identity;
use crate::routing::{EndpointId, PeerHealth};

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

/// A status query in progress, as a worker sends it to the control plane and the other workers.
#[derive(Clone, Debug)]
#[doc(alias = "StatusQuery")]
pub struct Inquiry {
    /// The worker that received the query and assembles the result.
    pub by: WorkerId,
    /// The ID that this worker assigned to the query.
    pub ask: AskId,
    /// The operator's query.
    pub query: Query,
    /// The name of the node to query, or `None` for the node that received the query.
    pub node: Option<String>,
}

/// One state machine's contribution to the result of a status query.
#[derive(Clone, Debug)]
pub enum Part {
    /// The data that one worker contributes to the query result.
    Worker(WorkerId, WorkerPart),
    /// The data that the control plane contributes to the query result, and the number of workers
    /// whose replies to expect.
    Node(NodePart, u16),
    /// The complete response of another node: an HTTP status code and a JSON body.
    Other(u16, Bytes),
    /// The query failed for this reason.
    Refused(Reason),
}

/// A worker's contribution to the result of a status query.
#[derive(Clone, Debug)]
pub enum WorkerPart {
    /// The worker's metrics counters.
    Tally(Box<Tally>),
    /// The state of the worker's links to other nodes.
    Links(Vec<(Boot, LinkState)>),
    /// The worker's candidates for the requested page of the tunnel list, and its total number of
    /// tunnels.
    Tunnels(Vec<TunnelRow>, usize),
    /// The query needs no data from workers.
    Nothing,
}

/// The control plane's contribution to the result of a status query.
#[derive(Clone, Debug)]
pub enum NodePart {
    /// Node-wide values for the metrics.
    Numbers(Box<Numbers>),
    /// One page of the cluster's nodes.
    Nodes(Listing<NodeRow>),
    /// One page of the endpoints.
    Endpoints(Listing<EndpointRow>),
    /// The details of one endpoint, or `None` if it has no upstream.
    Endpoint(Option<EndpointReport>),
    /// The gossip status.
    Gossip(Box<Numbers>),
    /// One page of the active revocations.
    Revocations(Listing<Revocation>),
    /// The query needs data only from workers.
    Nothing,
}

/// Node-wide status values.
#[derive(Clone, PartialEq, Eq, Debug)]
#[doc(alias = "NodeStatus")]
pub struct Numbers {
    /// Whether the node is ready.
    pub ready: bool,
    /// Whether the node is draining.
    pub draining: bool,
    /// The number of endpoints served anywhere in the cluster.
    pub endpoints: usize,
    /// The number of endpoints served by this node.
    pub endpoints_here: usize,
    /// The gossip status, or `None` if the node is in no cluster.
    pub gossip: Option<GossipNumbers>,
}

/// The gossip status of a node.
#[derive(Clone, PartialEq, Eq, Debug)]
#[doc(alias = "GossipStatus")]
pub struct GossipNumbers {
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
    pub about: About,
    /// The sum of all workers' counters.
    pub tally: Tally,
    /// The number of workers.
    pub workers: u16,
    /// The number of workers that did not reply in time. Their last reported counters are used
    /// instead.
    pub silent: u16,
    /// Node-wide status values.
    pub numbers: Numbers,
}

/// One entry in the list of the cluster's nodes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeRow {
    /// The node's name.
    pub id: String,
    /// The node's instance ID.
    pub boot: Boot,
    /// The node's membership state.
    pub state: State,
    /// The node's advertised gossip address, or `None` if it is in no cluster.
    pub addr: Option<SocketAddr>,
    /// The node's program version, if it advertises one.
    pub version: Option<String>,
    /// Whether this entry describes the responding node.
    pub this: bool,
    /// The number of endpoints that the node serves.
    pub endpoints: usize,
    /// How long the node has been in its current state, as observed by the responding node.
    pub age: Option<Duration>,
    /// The round-trip time to the node.
    pub rtt: Option<Duration>,
    /// The number of links from the responding node to the listed node, by state: up, connecting,
    /// and in backoff after a failure.
    pub links: [u16; 3],
}

/// One entry in the list of endpoints.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EndpointRow {
    /// The endpoint's name.
    pub endpoint: EndpointId,
    /// The number of upstreams that serve the endpoint. Counts from other nodes are approximate,
    /// because gossip rounds them down.
    pub upstreams: u64,
    /// The names of the first few nodes that hold the endpoint's upstreams.
    pub nodes: Vec<String>,
    /// The total number of nodes that hold the endpoint's upstreams.
    pub nodes_total: usize,
}

/// The details of one endpoint.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EndpointReport {
    /// The endpoint's summary.
    pub row: EndpointRow,
    /// The nodes that serve the endpoint, truncated if there are very many.
    pub places: Vec<PlaceRow>,
}

/// A node that serves an endpoint.
#[derive(Clone, PartialEq, Eq, Debug)]
#[doc(alias = "TargetRow")]
pub struct PlaceRow {
    /// The node's name.
    pub node: String,
    /// The node's health.
    pub standing: PeerHealth,
    /// Whether this entry describes the responding node.
    pub this: bool,
    /// The number of upstreams that the node advertises for the endpoint.
    pub upstreams: u64,
}

/// One entry in the list of agent tunnels.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TunnelRow {
    /// The endpoint that the tunnel serves.
    pub endpoint: EndpointId,
    /// The worker that owns the tunnel, and the tunnel's connection number within that worker.
    pub id: (WorkerId, u64),
    /// The agent's address.
    pub peer: SocketAddr,
    /// The subject of the token that opened the tunnel, or an empty string if unknown.
    pub subject: String,
    /// Whether the agent's user has paused the tunnel, so that it rejects calls.
    pub paused: bool,
    /// Whether the tunnel is a direct or spliced shortcut (`spec/shortcuts.md`), or `None` for a
    /// regular tunnel.
    pub shortcut: Option<ShortcutKind>,
    /// The identity that the agent sent in its hello.
    pub agent: Identity,
    /// How long the tunnel has been serving.
    pub age: Duration,
    /// The round-trip time, once it has been measured.
    pub rtt: Option<Duration>,
    /// The number of calls in flight on the tunnel.
    pub calls: usize,
}

/// The complete result of a status query.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Report {
    /// All metrics, and the format to render them in.
    Metrics(Box<Metrics>, Format),
    /// One page of the cluster's nodes.
    Nodes(Listing<NodeRow>),
    /// One page of the endpoints served anywhere in the cluster.
    Endpoints(Listing<EndpointRow>),
    /// The details of one endpoint.
    Endpoint(EndpointReport),
    /// One page of this node's agent tunnels.
    Tunnels(Listing<TunnelRow>),
    /// The gossip status.
    Gossip(Box<Numbers>),
    /// One page of the active revocations.
    Revocations(Listing<Revocation>),
    /// The revocation that was applied, and the number of this node's tunnels that it closes.
    Revoked(Revocation, usize),
}

/// A page that the admin port serves.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Page<'a> {
    /// The HTML status page, which loads its data from the status API.
    Home,
    /// The status page's JavaScript.
    Script,
    /// The status page's style sheet.
    Style,
    /// The `OpenAPI` description of the status API.
    Description,
    /// The result of a query, and the name of the node that produced it.
    Report(&'a str, &'a Report),
}

/// A pure function that renders an admin page. The shell supplies it, so the core contains no
/// output formats.
#[doc(alias = "Renderer")]
pub type Write = fn(Page<'_>) -> Written;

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
pub(super) const NODES_NAMED: usize = 8;
/// The maximum number of nodes listed in the details of one endpoint.
pub(super) const PLACES_SHOWN: usize = 1_000;
