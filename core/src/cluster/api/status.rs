//! The responses of the queries that one node answers alone.

use crate::basics::prelude::*;
use serde::{Deserialize, Serialize};

/// `/status/nodes`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Nodes {
    pub node: String,
    pub total: usize,
    pub next: Option<String>,
    pub complete: bool,
    pub nodes: Vec<Node>,
}

/// One member of the cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Node {
    pub id: String,
    pub boot: String,
    pub state: String,
    pub address: String,
    pub version: Option<String>,
    pub this: bool,
    pub endpoints: usize,
    pub age_seconds: Option<u64>,
    pub rtt_ms: Option<f64>,
    pub links: Links,
}

/// The number of links from the responding node's workers to another node, by state.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub struct Links {
    pub up: u16,
    pub dialing: u16,
    pub avoided: u16,
}

/// `/status/endpoints`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Endpoints {
    pub node: String,
    pub total: usize,
    pub next: Option<String>,
    pub endpoints: Vec<EndpointRow>,
}

/// One entry in the list of endpoints.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct EndpointRow {
    pub endpoint: String,
    pub protocol: String,
    pub upstreams: u64,
    pub unavailable: u64,
    pub ejected: u64,
    #[serde(default)]
    pub standby: u64,
    #[serde(default)]
    pub sticky: bool,
    pub nodes: Vec<String>,
    pub nodes_total: usize,
}

/// `/status/endpoints/<id>`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Endpoint {
    pub node: String,
    pub endpoint: String,
    pub protocol: String,
    pub upstreams: u64,
    #[serde(default)]
    pub sticky: bool,
    pub nodes_total: usize,
    pub places: Vec<Place>,
    pub fixed_ports: Vec<String>,
}

/// A node that serves an endpoint.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Place {
    pub node: String,
    pub state: String,
    pub this: bool,
    pub upstreams: u64,
    pub unavailable: u64,
    pub ejected: u64,
    #[serde(default)]
    pub standby: u64,
}

/// `/status/tunnels`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Tunnels {
    pub node: String,
    pub total: usize,
    pub next: Option<String>,
    pub complete: bool,
    pub tunnels: Vec<Tunnel>,
}

/// An agent's tunnel.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Tunnel {
    pub endpoint: String,
    pub protocol: String,
    pub id: String,
    pub worker: u16,
    pub peer: String,
    pub subject: Option<String>,
    pub paused: bool,
    #[serde(default)]
    pub standby: bool,
    #[serde(default)]
    pub sticky: bool,
    pub state: String,
    pub shortcut: Option<String>,
    pub agent: Agent,
    pub age_seconds: u64,
    pub rtt_ms: Option<f64>,
    pub calls: usize,
}

/// The ID and software version that an agent reports.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Agent {
    pub id: String,
    pub software: String,
}

/// `/status/gossip`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Gossip {
    pub node: String,
    pub ready: bool,
    pub draining: bool,
    pub endpoints: usize,
    pub endpoints_here: usize,
    pub cluster: Cluster,
}

/// The responding node's view of the cluster, and its gossip counters.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Cluster {
    pub name: String,
    pub boot: String,
    pub generation: u64,
    pub incarnation: u64,
    pub state: String,
    pub address: String,
    pub health: u32,
    pub states: BTreeMap<String, usize>,
    pub behind: Behind,
    pub sent: Traffic,
    pub received: Traffic,
    pub rejected: Rejected,
    pub deaths: u64,
    pub suspicions: u64,
    pub refuted: u64,
}

/// The updates of other nodes' endpoint directories that the responding node lacks.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Behind {
    pub logs: usize,
    pub changes: u64,
}

/// The gossip in one direction.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Traffic {
    pub datagrams: u64,
    pub bytes: u64,
}

/// The rejected gossip datagrams, by reason.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Rejected {
    pub strange: u64,
    pub malformed: u64,
}
