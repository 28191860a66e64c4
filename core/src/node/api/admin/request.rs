//! The requests that a worker passes to the control plane, and their responses.

use super::json;
use crate::access::auth::principal::Principal;
use crate::access::auth::{Revocation, Revoked, TokenName};
use crate::basics::id::{QueryId, WorkerId};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::cluster::api::management::Warnings;
use crate::cluster::management::Registry;
use crate::node::api::management::Command;
use crate::node::api::query::Job;
use crate::node::api::query::metrics::MetricsQuery;
use crate::proxy::local_response::{self, Reply};
use serde::Serialize;

/// Identifies a request by the worker that received it and that worker's ID for it.
pub type RequestId = (WorkerId, QueryId);

/// An authorized request to the admin API, as every handler receives it.
#[derive(Clone, Debug)]
pub struct Request {
    /// The recipient of the response.
    pub id: RequestId,
    /// Who sent the request.
    pub caller: Caller,
    /// The meaning of the method, path and query string.
    pub operation: Operation,
    /// The request body. It is empty for GET and HEAD.
    pub body: Bytes,
    /// When the request reached this node, in Unix seconds.
    pub received_at: u64,
    /// When the worker stops waiting for the response.
    pub deadline: Instant,
}

/// The sender of a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Caller {
    /// A client of an admin port that requires no token.
    Anonymous,
    /// The holder of an admin token, or of a credential whose scope is `read` or `manage`.
    Authenticated(Arc<Principal>),
    /// Another node, which receives only this node's data.
    Peer,
}

/// What a request asks the control plane to do.
#[derive(Clone, Debug)]
pub enum Operation {
    /// Run a query, on the named node only if there is one.
    Query(Job, Option<String>),
    /// Change the revocations.
    EditRevocations(Edit),
    /// Renew the automatic certificate with this name now.
    RenewCertificate(String),
    /// Read or change managed objects.
    Manage(Box<Command>),
}

impl Operation {
    pub(in crate::node) fn is_metrics(&self) -> bool {
        matches!(self, Self::Query(job, _) if job.query::<MetricsQuery>().is_some())
    }
}

/// The control plane's response to a [`Request`].
#[derive(Clone, Debug)]
pub enum Response {
    /// An HTTP status code and a JSON body.
    Json(u16, Bytes),
    /// A response with headers of its own.
    Http(Box<Reply>),
    /// The standard error response for this reason.
    Error(Reason),
}

impl Caller {
    /// Returns the caller's name, if the caller is a tenant.
    pub fn tenant(&self) -> Option<&str> {
        self.principal()?.tenant()
    }

    /// Returns whether the caller is a tenant that was deleted or suspended while its request waited.
    pub(in crate::node) fn has_lost_access(&self, registry: &Registry) -> bool {
        self.tenant()
            .is_some_and(|name| registry.tenant(name).is_none_or(|tenant| tenant.suspended))
    }

    pub(in crate::node) const fn principal(&self) -> Option<&Arc<Principal>> {
        if let Self::Authenticated(principal) = self { Some(principal) } else { None }
    }
}

impl Request {
    /// Creates a request without a body. The worker sets the ID and the times.
    pub fn new(caller: Caller, operation: Operation) -> Self {
        let id = (WorkerId(0), QueryId(0));
        let body = Bytes::new();
        Self { id, caller, operation, body, received_at: 0, deadline: Instant::ZERO }
    }

    /// Returns the query, without any parts, if the request is one.
    pub const fn job(&self) -> Option<&Job> {
        if let Operation::Query(job, _) = &self.operation { Some(job) } else { None }
    }

    /// Returns the tenant whose share of the concurrency limits the request uses. Another node asks
    /// for a filtered part mostly on behalf of that tenant.
    pub(in crate::node) fn charged_tenant(&self) -> Option<&str> {
        if self.is_from_peer() { self.job()?.tenant() } else { self.caller.tenant() }
    }

    pub(in crate::node) fn is_from_peer(&self) -> bool {
        self.caller == Caller::Peer
    }
}

impl Response {
    /// Creates a response from a value that serializes as a JSON object.
    pub(in crate::node) fn json(status: u16, fields: &impl Serialize) -> Self {
        match json::encode(fields) {
            Some(body) => Self::Json(status, body),
            None => Self::Error(Reason::Internal),
        }
    }

    /// Converts the response to HTTP.
    pub(in crate::node) fn into_reply(self) -> Reply {
        match self {
            Self::Json(status, json) => local_response::json(status, &json),
            Self::Http(reply) => *reply,
            Self::Error(reason) => local_response::error_response(reason, ""),
        }
    }

    /// Adds warnings to the response's JSON object.
    pub(in crate::node) fn with_warnings(self, warnings: &Warnings) -> Self {
        if warnings.codes.is_empty() {
            return self;
        }
        let (status, fields) = match self {
            Self::Json(status, fields) => (status, fields),
            Self::Error(reason) => {
                (reason.codes().status, local_response::error_response(reason, "").1.freeze())
            }
            Self::Http(_) => return self,
        };
        Self::Json(status, json::join(&fields, &json::encode(warnings).unwrap_or_default()))
    }
}

impl From<(u16, Bytes)> for Response {
    fn from((status, json): (u16, Bytes)) -> Self {
        Self::Json(status, json)
    }
}

/// An operator's change to the revocations.
#[derive(Clone, Debug)]
pub enum Edit {
    /// Add a revocation.
    Add {
        /// The revocation.
        revocation: Revocation,
        /// The number of this node's tunnels that the revocation closes.
        tunnels: usize,
        /// The issuers of those tunnels, if the operator has named none. Several are an error.
        issuers: BTreeSet<TokenName>,
        /// Whether to refuse a name that the cluster does not know.
        checks_name: bool,
    },
    /// Remove all revocations of exactly this kind and name.
    Remove(Revoked, TokenName),
}

impl Edit {
    /// Returns whether the change does more than close tunnels.
    pub(in crate::node) fn is_lasting(&self) -> bool {
        !matches!(self, Self::Add { revocation, .. } if revocation.of == Revoked::Tunnels)
    }
}
