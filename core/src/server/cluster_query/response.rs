//! The JSON responses of cluster-wide queries, to operators and to other nodes.

use super::{Context, PART_MAX_BYTES};
use crate::reason::Reason;
use alloc::collections::BTreeMap;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// An HTTP status code and a JSON body.
pub(in crate::server) type Json = (u16, Bytes);

/// The nodes whose part is missing from a result, by name.
pub(in crate::server) type Missing = BTreeMap<String, Absence>;

/// Why a node's part is missing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(in crate::server) enum Absence {
    /// Gossip has declared the node dead.
    Dead,
    /// The connection to the node failed.
    Unreachable,
    /// The node did not respond in time.
    Timeout,
    /// The node's version lacks the query or one of its parameters.
    Unsupported,
    /// The node, or the node that asks it, has too many queries in progress.
    Overloaded,
    /// The node sent an error or an invalid response.
    Failed,
    /// One of the node's workers did not reply. The rest of the part is included.
    Partial,
}

/// The error response to a query.
#[derive(Debug)]
pub(in crate::server) struct Refusal {
    reason: Reason,
    message: String,
}

/// One node's response to the node that merges the parts.
#[derive(Serialize, Deserialize)]
pub(super) struct NodePart<T> {
    /// Whether all workers have contributed.
    pub(super) complete: bool,
    pub(super) part: T,
}

#[derive(Serialize)]
struct Envelope<'a, T> {
    node: &'a str,
    time: u64,
    complete: bool,
    missing: Vec<MissingNode<'a>>,
    #[serde(flatten)]
    fields: T,
}

#[derive(Serialize)]
struct MissingNode<'a> {
    node: &'a str,
    reason: Absence,
}

#[derive(Serialize)]
struct ErrorFields<'a> {
    error: &'a str,
    code: &'a str,
    request_id: &'a str,
}

impl Refusal {
    pub(in crate::server) fn new(reason: Reason, message: impl Into<String>) -> Self {
        Self { reason, message: message.into() }
    }

    /// Returns the response in the format of `spec/errors.md`.
    pub(in crate::server) fn response(&self) -> Json {
        pretty(self.reason.told().status, &self.fields())
    }

    fn fields(&self) -> ErrorFields<'_> {
        ErrorFields { error: &self.message, code: self.reason.told().code, request_id: "" }
    }
}

impl From<Refusal> for Reason {
    fn from(refusal: Refusal) -> Self {
        refusal.reason
    }
}

impl From<Reason> for Refusal {
    fn from(reason: Reason) -> Self {
        Self::new(reason, reason.to_string())
    }
}

/// Builds the response to an operator. An error also lists the missing nodes, because they may
/// hold what was not found.
pub(super) fn to_operator(
    cx: &Context<'_>,
    missing: &Missing,
    result: Result<impl Serialize, Refusal>,
) -> Json {
    let (node, time, complete) = (cx.node, cx.request.unix, missing.is_empty());
    let missing = missing.iter().map(|(node, reason)| MissingNode { node, reason: *reason });
    let missing = missing.collect();
    match result {
        Ok(fields) => pretty(200, &Envelope { node, time, complete, missing, fields }),
        Err(refusal) => {
            let (status, fields) = (refusal.reason.told().status, refusal.fields());
            pretty(status, &Envelope { node, time, complete, missing, fields })
        }
    }
}

/// Builds the response to another node.
pub(super) fn to_peer(part: &impl Serialize, complete: bool) -> Json {
    match serde_json::to_vec(&NodePart { complete, part }) {
        Ok(json) if json.len() <= PART_MAX_BYTES => (200, json.into()),
        Ok(_) | Err(_) => Refusal::from(Reason::Internal).response(),
    }
}

fn pretty(status: u16, value: &impl Serialize) -> Json {
    let json = serde_json::to_vec_pretty(value);
    debug_assert!(json.is_ok(), "a result must serialize as a JSON object");
    let Ok(mut json) = json else { return Refusal::from(Reason::Internal).response() };
    json.push(b'\n');
    (status, json.into())
}
