//! The response to `/status/problems`.

use super::Text;
use crate::basics::prelude::*;
use serde::{Deserialize, Serialize};

/// The problems of the cluster, errors first.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Problems {
    pub lost_endpoints: usize,
    pub problems: Vec<Problem>,
}

/// One cause, and everything that it affects.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Problem {
    pub kind: Text,
    pub severity: Text,
    pub reason: Option<Text>,
    pub message: String,
    pub hint: Option<Text>,
    pub time_ms: Option<u64>,
    pub total: usize,
    pub failed_requests: u64,
    pub affected: Vec<AffectedResource>,
}

/// A node, an endpoint, a certificate or an address that has a problem.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct AffectedResource {
    #[serde(rename = "type")]
    pub kind: Text,
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protocol: Option<Text>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub possible_endpoint: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub agents: Vec<String>,
}
