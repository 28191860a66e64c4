//! The released results of status queries. The `status_conversions` module converts them.

use crate::access::auth::Revocation;
use crate::basics::id::{InstanceId, QueryId, WorkerId};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::cluster::gossip::State;
use crate::node::model::status::{
    Format, Listing, Metrics, NodeStatus, Query, RenderedPage, ShortcutKind,
};
use crate::protocols::rpc::Identity;
use crate::routing::{EndpointId, PeerHealth};
use crate::server::{Counters, LinkState};

/// A status query in progress, as a worker sends it to the control plane and the other workers.
#[derive(Clone, Debug)]
#[doc(alias = "StatusQuery")]
pub struct Inquiry {
    /// The worker that received the query and assembles the result.
    pub by: WorkerId,
    /// The ID that this worker assigned to the query.
    pub ask: QueryId,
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
    Tally(Box<Counters>),
    /// The state of the worker's links to other nodes.
    Links(Vec<(InstanceId, LinkState)>),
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
    Numbers(Box<NodeStatus>),
    /// One page of the cluster's nodes.
    Nodes(Listing<NodeRow>),
    /// One page of the endpoints.
    Endpoints(Listing<EndpointRow>),
    /// The details of one endpoint, or `None` if it has no upstream.
    Endpoint(Option<EndpointReport>),
    /// The gossip status.
    Gossip(Box<NodeStatus>),
    /// One page of the active revocations.
    Revocations(Listing<Revocation>),
    /// The query needs data only from workers.
    Nothing,
}

/// One entry in the list of the cluster's nodes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeRow {
    /// The node's name.
    pub id: String,
    /// The node's instance ID.
    pub boot: InstanceId,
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
    Gossip(Box<NodeStatus>),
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
pub type Write = fn(Page<'_>) -> RenderedPage;
