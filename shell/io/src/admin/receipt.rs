//! The responses to requests that add or remove revocations.

use super::json::Revocation;
use pico_core::auth::{self, Revoked};
use pico_core::host::Port;
use pico_core::internal::revocations::{CAPACITY_WARNING_THRESHOLD, REVOCATIONS_MAX};
use pico_core::internal::status::Receipt;
use serde::{Deserialize, Serialize};

/// The response to a revoke or disconnect request.
#[derive(Serialize, Deserialize, Debug)]
pub struct RevocationReceipt {
    /// The revocation that was added.
    #[serde(flatten)]
    pub revocation: Revocation,
    /// The number of this node's tunnels that the revocation closes.
    pub tunnels: usize,
    /// Missing for a disconnect request.
    #[serde(flatten)]
    pub extent: Option<Propagation>,
}

/// The response to a request that removes revocations.
#[derive(Serialize, Deserialize, Debug)]
pub struct RemovalReceipt {
    /// The revocations that were removed.
    pub removed: Vec<Revocation>,
    /// How far the removal extends.
    #[serde(flatten)]
    pub extent: Propagation,
}

/// How far a change to the revocations extends.
#[derive(Serialize, Deserialize, Debug)]
pub struct Propagation {
    pub(crate) stored: bool,
    /// The ports that require no token, where the change has no effect.
    pub open_ports: Vec<String>,
    /// Always 0. The field is part of the documented response.
    older_nodes: usize,
    /// The limitations of the change, as sentences.
    pub warnings: Vec<String>,
    warning_codes: Vec<String>,
}

impl RevocationReceipt {
    pub(super) fn new(asked: &auth::Revocation, tunnels: usize, receipt: Option<&Receipt>) -> Self {
        let added = receipt.and_then(|receipt| receipt.added.as_ref());
        let extent = receipt.map(Propagation::new);
        Self { revocation: added.unwrap_or(asked).into(), tunnels, extent }
    }
}

impl RemovalReceipt {
    pub(super) fn new(removed: &[auth::Revocation], receipt: &Receipt) -> Self {
        Self {
            removed: removed.iter().map(Revocation::from).collect(),
            extent: Propagation::new(receipt),
        }
    }
}

impl Propagation {
    fn new(receipt: &Receipt) -> Self {
        let name = |port: &Port| if *port == Port::Proxy { "proxy" } else { "upstream" };
        let open_ports: Vec<String> =
            receipt.unauthenticated_ports.iter().map(name).map(Into::into).collect();
        let stored = receipt.stored;
        let mut warnings = receipt.warnings.clone();
        if let Some(added) = &receipt.added {
            // A public proxy port is common, and matters only if an endpoint is to be locked.
            let is_relevant = |port: &&String| *port != "proxy" || added.of == Revoked::Endpoint;
            let open = open_ports.iter().filter(is_relevant).map(|port| {
                format!("the {port} port requires no tokens, so revocations have no effect there")
            });
            warnings.add("port_open", open);
            warnings.add("unknown_issuer", receipt.unknown_issuer.then_some(UNKNOWN_ISSUER));
        }
        if receipt.revocations >= CAPACITY_WARNING_THRESHOLD {
            let text = format!(
                "the list holds {} of at most {REVOCATIONS_MAX} revocations; remove those whose \
                 tokens have expired",
                receipt.revocations
            );
            warnings.add("near_limit", [text]);
        }
        Self {
            stored,
            open_ports,
            older_nodes: 0,
            warnings: warnings.texts,
            warning_codes: warnings.codes,
        }
    }
}

const UNKNOWN_ISSUER: &str = "no token rule of this node has this issuer; check its spelling";
