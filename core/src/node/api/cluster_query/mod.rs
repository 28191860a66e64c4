//! Status queries that cover the whole cluster (`spec/admin.md`).
//!
//! The node that receives a query sends its request target to all live nodes. Each node gathers a
//! partial result from its workers and its control plane. The first node merges these parts, and
//! lists the nodes whose part is missing.
//!
//! To add a query, implement [`ClusterQuery`] and add its route to `admin/routes.rs`.

pub(in crate::node) mod certificates;
pub(in crate::node) mod history;
mod job;
pub(in crate::node) mod overview;
mod parameters;
pub(in crate::node) mod response;
mod worker_view;

pub use job::{ClusterJob, Job};
pub use parameters::Parameters;
pub(in crate::node) use parameters::percent_decoded;
pub(in crate::node) use response::QueryError;
pub(crate) use worker_view::WorkerView;

use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::cluster::management::Registry;
use crate::node::api::admin::Request;
use crate::node::api::node_view::NodeView;
use crate::routing::{RouteKey, TenantFilter};
use core::fmt::Debug;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A status query that all nodes contribute to.
pub(in crate::node) trait ClusterQuery:
    Clone + Debug + Send + Sync + 'static
{
    /// Whether to wait for the workers, which first report their traffic and then their part.
    const QUERIES_WORKERS: bool = true;

    /// A partial result. Nodes exchange it as JSON of at most [`PART_MAX_BYTES`], so it must
    /// tolerate the missing and unknown fields of other versions.
    type Part: Clone + Debug + Default + Serialize + DeserializeOwned + Send + Sync + 'static;

    /// Parses a request. `rest` is the percent-decoded path after the route's prefix. The request
    /// is refused if any parameter other than `node` remains in `parameters`.
    fn parse(rest: &str, parameters: &mut Parameters) -> Result<Self, QueryError>;

    /// Returns one worker's part.
    fn gather_worker(&self, _worker: &dyn WorkerView, _cx: &Context<'_>) -> Self::Part {
        Self::Part::default()
    }

    /// Completes one node's part. `part` holds the merged parts of the node's workers.
    fn gather_node(&self, _node: &NodeView<'_>, _cx: &Context<'_>, _part: &mut Self::Part) {}

    /// Adds the part of another worker or node. Parts arrive in any order. A peer can send any
    /// value, so this method must not panic and must keep `part` bounded.
    fn merge(&self, part: &mut Self::Part, other: Self::Part);

    /// Turns the merged parts into the fields of the response, on the node that received the query.
    fn finish(
        &self,
        node: &NodeView<'_>,
        cx: &Context<'_>,
        part: Self::Part,
    ) -> Result<impl Serialize, QueryError>;
}

/// The time and place at which a query is evaluated, and the request for it.
#[derive(Clone, Copy, Debug)]
pub(in crate::node) struct Context<'a> {
    pub(in crate::node) now: Instant,
    /// The name of this node.
    pub(in crate::node) node_name: &'a str,
    pub(in crate::node) request: &'a Request,
    pub(in crate::node) registry: &'a Registry,
}

impl<'a> Context<'a> {
    /// Returns the endpoints that the query covers. The filter is the same on all nodes.
    pub(in crate::node) fn tenant_filter(&self) -> TenantFilter<'a> {
        TenantFilter::parse(self.request.job().and_then(Job::tenant), self.registry)
    }

    /// Fails unless the query covers this endpoint, whether or not the endpoint exists.
    pub(in crate::node) fn require_endpoint(&self, key: &RouteKey) -> Result<(), QueryError> {
        let Some(name) =
            self.tenant_filter().name.filter(|_| !self.tenant_filter().includes(&key.id))
        else {
            return Ok(());
        };
        Err(QueryError::new(
            Reason::Forbidden,
            format!("this query covers only {name} and {name}-*"),
        ))
    }
}

/// The path prefix under which a node serves its parts to other nodes, in place of `/status/`.
pub(in crate::node) const PART_PREFIX: &str = "/status/part/";

/// The maximum size of one node's encoded part.
pub(in crate::node) const PART_MAX_BYTES: usize = 4 << 20;
