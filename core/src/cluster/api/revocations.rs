//! The responses that list, add and remove revocations.

use crate::access::auth::{self, revocation::PERMANENT_SECONDS};
use crate::basics::prelude::*;
use serde::{Deserialize, Serialize};

/// `/status/revocations`.
#[derive(Debug, Serialize, Deserialize)]
pub struct Revocations {
    pub node: String,
    pub total: usize,
    pub next: Option<String>,
    pub revocations: Vec<Revocation>,
}

/// One active revocation.
#[derive(Debug, Serialize, Deserialize)]
pub struct Revocation {
    pub of: String,
    pub name: String,
    pub issuer: Option<String>,
    pub at: u32,
    pub until: u32,
}

/// The response to a revoke or disconnect request.
#[derive(Debug, Serialize, Deserialize)]
pub struct RevocationReceipt {
    #[serde(flatten)]
    pub revocation: Revocation,
    /// The number of this node's tunnels that the revocation closes.
    pub tunnels: usize,
    /// Missing for a disconnect request.
    #[serde(flatten)]
    pub extent: Option<Propagation>,
}

/// The response to a request that removes revocations.
#[derive(Debug, Serialize, Deserialize)]
pub struct RemovalReceipt {
    pub removed: Vec<Revocation>,
    #[serde(flatten)]
    pub extent: Propagation,
}

/// How far a change to the revocations extends.
#[derive(Debug, Serialize, Deserialize)]
pub struct Propagation {
    pub stored: bool,
    /// The ports that require no token, where the change has no effect.
    pub open_ports: Vec<String>,
    /// Always 0. The field is part of the documented response.
    pub older_nodes: usize,
    pub warnings: Vec<String>,
    pub warning_codes: Vec<String>,
}

impl Revocation {
    /// Returns whether the revocation applies for ever, regardless of `until`.
    pub const fn is_permanent(&self) -> bool {
        self.until.saturating_sub(self.at) >= PERMANENT_SECONDS
    }
}

impl From<&auth::Revocation> for Revocation {
    fn from(revocation: &auth::Revocation) -> Self {
        Self {
            of: revocation.of.name().into(),
            name: revocation.name.without_issuer().text(),
            issuer: revocation.name.issuer().map(|issuer| issuer.text()),
            at: revocation.at,
            until: revocation.until,
        }
    }
}
