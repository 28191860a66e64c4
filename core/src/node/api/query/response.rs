//! The results of queries, and their responses to operators and to other nodes.

use super::metrics::WorkerCounters;
use super::{Context, PART_MAX_BYTES};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::cluster::api::{self, Envelope, MissingNode, MissingReason};
use crate::node::api::admin::{Edit, Response, json};
use crate::node::model::status::Metrics;
use serde::{Deserialize, Serialize};

/// The result of a query.
#[derive(Debug)]
pub(in crate::node) enum Answer {
    Response(Response),
    /// The metrics without the sum of the counters, and the counters of the workers that replied.
    Metrics(Box<Metrics>, WorkerCounters),
    /// A revocation to apply. The response follows once the cluster has confirmed it.
    Edit(Edit),
}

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

impl Answer {
    /// Creates a 200 response from a value that serializes as a JSON object.
    pub(in crate::node) fn json(fields: &impl Serialize) -> Self {
        Self::Response(Response::json(200, fields))
    }

    pub(super) fn map_response(self, change: impl FnOnce(Response) -> Response) -> Self {
        if let Self::Response(response) = self { Self::Response(change(response)) } else { self }
    }
}

impl QueryError {
    pub(in crate::node) fn new(reason: Reason, message: impl Into<String>) -> Self {
        Self { reason, message: message.into(), parameter: None }
    }

    /// Returns the response in the format of `spec/errors.md`.
    pub(in crate::node) fn response(&self) -> (u16, Bytes) {
        let error = self.message.clone();
        let code = self.reason.codes().code.into();
        let body = api::Error { error, code, request_id: String::new() };
        (self.reason.codes().status, json::encode(&body).unwrap_or_default())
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

/// Adds the fields that all responses to cluster-wide queries start with.
pub(super) fn with_envelope(
    response: Response,
    cx: &Context<'_>,
    missing: MissingNodes,
) -> Response {
    let Response::Json(status, fields) = response else { return response };
    let envelope = Envelope {
        node: cx.node_name.into(),
        time: cx.request.received_at,
        complete: missing.is_empty(),
        missing: missing.into_iter().map(|(node, reason)| MissingNode { node, reason }).collect(),
        fields: (),
    };
    Response::Json(status, json::join(&json::encode(&envelope).unwrap_or_default(), &fields))
}

/// Builds the response to another node from this node's encoded part.
pub(super) fn peer_response(part: Option<Vec<u8>>) -> Response {
    match part {
        Some(part) if part.len() <= PART_MAX_BYTES => Response::Json(200, part.into()),
        Some(_) | None => QueryError::from(Reason::Internal).response().into(),
    }
}
