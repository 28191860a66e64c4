//! The responses of the traffic queries.

use super::Text;
use crate::basics::prelude::*;
use serde::{Deserialize, Serialize};

/// `/status/traffic`.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Summary {
    pub window_seconds: f64,
    pub slow_ms: f64,
    pub approximate: bool,
    pub endpoints: usize,
    pub states: BTreeMap<Text, usize>,
    pub traffic: Traffic,
    pub unknown_requests: u64,
    pub attention: Vec<Row>,
    pub busiest: Vec<Row>,
    pub slowest: Vec<Row>,
    pub failing: Vec<Row>,
    pub series: Vec<Point>,
}

/// `/status/traffic/endpoints`.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct List {
    pub window_seconds: f64,
    pub approximate: bool,
    pub total: usize,
    pub offset: usize,
    pub next: Option<usize>,
    pub endpoints: Vec<Row>,
}

/// `/status/traffic/endpoints/<id>`.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Detail {
    pub window_seconds: f64,
    #[serde(flatten)]
    pub row: Row,
    pub series: Vec<Point>,
}

/// The state and the traffic of one endpoint.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Row {
    pub endpoint: String,
    pub protocol: Text,
    pub urls: Vec<String>,
    /// `None` for an offline endpoint.
    pub access: Option<Vec<Text>>,
    /// `access` in words. It is also `None` if the node runs 0.1.6.
    pub audience: Option<String>,
    pub undeclared: bool,
    pub upstreams: u64,
    pub unavailable: u64,
    pub standby: u64,
    pub sticky: bool,
    pub nodes: Vec<String>,
    pub nodes_total: usize,
    pub state: Text,
    pub stopped: bool,
    pub cause: Option<Text>,
    pub remedy: Option<Text>,
    pub diagnosis: Option<String>,
    pub traffic: Traffic,
}

/// The traffic in a query's window.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Traffic {
    #[serde(flatten)]
    pub totals: Totals,
    pub rate: f64,
    pub current_rate: f64,
    pub error_ratio: f64,
    pub rejected: u64,
    pub slow: u64,
    pub service_4xx: u64,
    pub causes: BTreeMap<Text, u64>,
    pub max_ms: Option<f64>,
    pub open: u64,
}

/// One step of a time series.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Point {
    pub at: u64,
    pub seconds: f64,
    #[serde(flatten)]
    pub totals: Totals,
}

/// The values that windows and steps have in common.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Totals {
    pub requests: u64,
    pub errors: u64,
    pub bytes_in: u64,
    pub bytes_out: u64,
    pub p50_ms: Option<f64>,
    pub p95_ms: Option<f64>,
    pub p99_ms: Option<f64>,
}

/// `/status/clients`. It is also a node's part.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Clients {
    /// Whether any node keeps the list.
    pub enabled: bool,
    pub truncated: bool,
    pub clients: Vec<Client>,
}

/// What one address and user has recently done at one endpoint.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Client {
    pub endpoint: String,
    pub protocol: String,
    pub address: Option<IpAddr>,
    pub user: Option<String>,
    pub requests: u64,
    pub refused: u64,
    pub open: u64,
    pub at: u64,
    pub age_ms: f64,
}

/// `/status/failures` and `/status/requests/<id>`, newest first. It is also a node's part.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Requests {
    pub requests: Vec<Request>,
}

/// A request that failed, was rejected or was slow.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Request {
    pub id: String,
    pub node: String,
    pub at: u64,
    pub age_ms: f64,
    pub endpoint: Option<String>,
    pub protocol: String,
    pub method: Option<String>,
    pub path: String,
    pub client: Option<IpAddr>,
    pub status: u16,
    pub outcome: String,
    pub cause: String,
    pub diagnosis: String,
    pub remedy: String,
    pub refused_by: Option<String>,
    pub refused_key: Option<String>,
    pub upload_ms: f64,
    pub response_ms: Option<f64>,
    pub total_ms: f64,
    pub bytes_in: u64,
    pub bytes_out: u64,
    pub attempts: Vec<Hop>,
}

/// One attempt to deliver a request.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Hop {
    pub via: String,
    pub node: Option<String>,
    pub tunnel: Option<String>,
    pub start_ms: f64,
    pub duration_ms: f64,
    pub error: Option<String>,
}
