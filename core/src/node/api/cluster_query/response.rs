//! The JSON responses of cluster-wide queries, to operators and to other nodes.

use super::{Context, PART_MAX_BYTES};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::cluster::api::{self, Envelope, MissingNode, MissingReason};
use serde::{Deserialize, Serialize};

/// An HTTP status code and a JSON body.
pub(in crate::node) type JsonResponse = (u16, Bytes);

/// The nodes whose part is missing from a result, by name.
pub(in crate::node) type MissingNodes = BTreeMap<String, MissingReason>;

/// The error response to a query.
#[derive(Debug)]
pub(in crate::node) struct QueryError {
    pub(in crate::node) reason: Reason,
    pub(in crate::node) message: String,
    /// The query parameter that is invalid.
    pub(in crate::node) parameter: Option<String>,
}

/// One node's response to the node that merges the parts.
#[derive(Serialize, Deserialize)]
pub(in crate::node) struct NodePart<T> {
    /// The responding node's instance ID.
    pub(super) boot: u64,
    /// Whether all workers have contributed.
    pub(super) complete: bool,
    pub(super) part: T,
}

impl QueryError {
    pub(in crate::node) fn new(reason: Reason, message: impl Into<String>) -> Self {
        Self { reason, message: message.into(), parameter: None }
    }

    /// Returns the response in the format of `spec/errors.md`.
    pub(in crate::node) fn response(&self) -> JsonResponse {
        pretty_json_response(self.reason.codes().status, &self.to_api_error())
    }

    fn to_api_error(&self) -> api::Error {
        let error = self.message.clone();
        let code = self.reason.codes().code.into();
        api::Error { error, code, request_id: String::new() }
    }
}

impl From<QueryError> for Reason {
    fn from(refusal: QueryError) -> Self {
        refusal.reason
    }
}

impl From<Reason> for QueryError {
    fn from(reason: Reason) -> Self {
        Self::new(reason, reason.to_string())
    }
}

/// Builds the response to an operator. An error also lists the missing nodes, because they may
/// hold what was not found.
pub(super) fn operator_response(
    cx: &Context<'_>,
    missing: &MissingNodes,
    result: Result<impl Serialize, QueryError>,
) -> JsonResponse {
    let node = cx.node_name.into();
    let time = cx.request.received_at;
    let complete = missing.is_empty();
    let missing = missing.clone().into_iter().map(|(node, reason)| MissingNode { node, reason });
    let missing = missing.collect();
    match result {
        Ok(fields) => {
            pretty_json_response(200, &Envelope { node, time, complete, missing, fields })
        }
        Err(refusal) => {
            let status = refusal.reason.codes().status;
            let fields = refusal.to_api_error();
            pretty_json_response(status, &Envelope { node, time, complete, missing, fields })
        }
    }
}

/// Builds the response to another node.
pub(super) fn peer_response(part: &NodePart<impl Serialize>) -> JsonResponse {
    match serde_json::to_vec(part) {
        Ok(json) if json.len() <= PART_MAX_BYTES => (200, json.into()),
        Ok(_) | Err(_) => QueryError::from(Reason::Internal).response(),
    }
}

fn pretty_json_response(status: u16, value: &impl Serialize) -> JsonResponse {
    let json = serde_json::to_vec_pretty(value);
    debug_assert!(json.is_ok(), "a result must serialize as a JSON object");
    let Ok(mut json) = json else { return QueryError::from(Reason::Internal).response() };
    json.push(b'\n');
    (status, json.into())
}
