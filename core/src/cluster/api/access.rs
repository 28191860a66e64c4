//! The response to `/status/access`.

use crate::basics::prelude::*;
use serde::{Deserialize, Serialize};

/// The addresses of a URL or an endpoint, the most open first.
#[derive(Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Explanation {
    pub addresses: Vec<Address>,
}

/// Who can reach one address through some nodes.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Address {
    pub address: String,
    pub endpoint: String,
    pub protocol: String,
    pub online: bool,
    pub audience: String,
    pub conditions: Vec<Condition>,
    pub advice: Option<String>,
    pub standby: bool,
    pub sticky: bool,
    pub nodes: Vec<String>,
}

/// One condition of an audience, and the rule or setting behind it.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Condition {
    pub text: String,
    pub source: String,
}
