//! A node's certificates, as the status API and the metrics report them.

use crate::basics::prelude::*;
use crate::cluster::acme::RenewalState;
use serde::{Deserialize, Serialize};

/// The state of a node's ACME client.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct AcmeReport {
    /// One row for each name that needs a certificate, sorted by name.
    pub rows: Vec<Row>,
    /// The custom domains for which the CA would issue no certificate.
    pub skipped_domains: BTreeSet<String>,
    /// The number of certificates that this node has obtained since it started.
    pub issued_count: u64,
    /// The number of this node's failed attempts since it started.
    pub failed_attempts: u64,
}

/// One certificate, or a name that is waiting for one. `spec/openapi.json` describes the fields.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Row {
    /// The first name.
    pub name: String,
    /// The DNS names in the certificate.
    pub names: Vec<String>,
    /// `acme` or `file`.
    pub source: String,
    /// One of [`STATES`].
    pub state: String,
    /// The names of the ports that serve the certificate.
    pub ports: Vec<String>,
    /// The path of the certificate file.
    pub file: Option<String>,
    /// `http-01` or `dns-01`.
    pub challenge: Option<String>,
    /// The start of the validity period, in Unix seconds.
    pub not_before: Option<u64>,
    /// The end of the validity period, in Unix seconds.
    pub not_after: Option<u64>,
    /// The time of the next renewal or retry, in Unix seconds.
    pub next_attempt: Option<u64>,
    /// The node that is ordering a certificate now.
    pub ordering_node: Option<String>,
    /// The number of consecutive failed attempts.
    pub failures: u32,
    /// Why the last attempt failed. It contains text from the CA.
    pub last_error: Option<String>,
    /// The state of the last renewal that an operator requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub renewal: Option<RenewalState>,
}

impl Row {
    /// Sets `state` from the other fields. `now` is in Unix seconds.
    #[must_use]
    pub fn with_state_at(self, now: u64) -> Self {
        let [pending, valid, failing, expired] = STATES;
        let state = match (self.not_after, self.failures) {
            (Some(end), _) if end < now => expired,
            (_, 1..) => failing,
            (Some(_), 0) => valid,
            (None, 0) => pending,
        };
        Self { state: state.into(), ..self }
    }
}

/// The response to `/status/certificates`.
#[derive(Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Page {
    /// The cursor for the next page.
    pub next: Option<String>,
    /// The certificates, sorted by name.
    pub certificates: Vec<Entry>,
}

/// A certificate and the nodes that report it identically.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Entry {
    /// The certificate.
    #[serde(flatten)]
    pub row: Row,
    /// The names of the first few nodes.
    pub nodes: BTreeSet<String>,
    /// The number of nodes.
    pub nodes_total: usize,
}

/// The response to `POST /certificates/renew`.
#[derive(Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct RenewalReceipt {
    /// The certificate's name.
    pub name: String,
    /// The node that has accepted the request, whose status already includes it.
    pub node: String,
}

/// The states of a certificate.
pub const STATES: [&str; 4] = ["pending", "valid", "failing", "expired"];
