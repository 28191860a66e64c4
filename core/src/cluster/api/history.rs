//! The responses of the history queries.
//!
//! `C` is the type of a reason. A node uses its own `Cause`, and a client uses text, because a newer
//! node can have more reasons.

use super::Text;
use crate::basics::prelude::*;
use serde::{Deserialize, Serialize};

/// One page of a list.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Page<T> {
    pub now_ms: u64,
    pub total: usize,
    pub next: Option<String>,
    pub items: Vec<T>,
}

/// `/status/history/<id>`.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default, bound(deserialize = "C: Deserialize<'de> + Default"))]
pub struct Endpoint<C = Text> {
    pub endpoint: String,
    pub state: Text,
    pub availability: Option<f64>,
    pub timeline: Vec<TimelineSegment<C>>,
    #[serde(flatten)]
    pub page: Page<Item<C>>,
}

/// One line of a history.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Item<C = Text> {
    pub at_ms: u64,
    pub last_ms: u64,
    pub count: u64,
    pub event: Text,
    pub reason: Option<C>,
    pub message: String,
    pub hint: Option<Text>,
    #[serde(flatten)]
    pub who: Participants,
    pub source: Text,
}

/// The node and the agent that an item concerns.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Participants {
    pub node: Option<String>,
    pub agent: Option<String>,
    pub address: Option<IpAddr>,
    pub version: Option<String>,
    pub subject: Option<String>,
}

/// A period in which the state of an endpoint did not change.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct TimelineSegment<C = Text> {
    pub from_ms: u64,
    pub to_ms: u64,
    pub state: State,
    pub reason: Option<C>,
}

/// The state of an endpoint.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    Online,
    Paused,
    Unhealthy,
    Flapping,
    Offline,
    #[default]
    #[serde(other)]
    Unknown,
}

/// An item of `/status/history`.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default, bound(deserialize = "C: Deserialize<'de> + Default"))]
pub struct UnattributedEvent<C = Text> {
    #[serde(flatten)]
    pub item: Item<C>,
    pub port: Option<Text>,
    pub server_name: Option<String>,
    pub alert: Option<String>,
    pub endpoints: Vec<String>,
    pub endpoints_total: usize,
}

/// An item of `/status/offline`.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default, bound(deserialize = "C: Deserialize<'de> + Default"))]
pub struct OfflineEndpoint<C = Text> {
    pub endpoint: String,
    pub since_ms: u64,
    pub reason: C,
    pub message: Text,
    pub hint: Option<Text>,
    #[serde(flatten)]
    pub who: Participants,
    pub was_online: bool,
    pub last_refusal: Option<Item<C>>,
}

/// `/status/agents`.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Agents {
    pub outdated: usize,
    pub expiring: usize,
    pub unhealthy: usize,
    pub paused: usize,
    #[serde(flatten)]
    pub page: Page<Agent>,
}

/// One connected agent.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Agent {
    pub id: String,
    pub name: String,
    pub address: Option<IpAddr>,
    pub version: String,
    pub outdated: bool,
    pub subject: Option<String>,
    pub token_expires_ms: Option<u64>,
    pub token_expiring: bool,
    pub state: Text,
    pub connected_ms: u64,
    pub nodes: Vec<String>,
    pub endpoints: Vec<String>,
    pub endpoints_total: usize,
}
