//! The queries of the admin API (`spec/admin.md`).
//!
//! A node gathers a partial result from its workers and its control plane. The node that receives a
//! *cluster-wide* query also sends the request target to all live nodes, merges their parts, and
//! lists the nodes whose part is missing.
//!
//! To add a query, implement [`Query`] and add its route to `admin/routes.rs`.

pub(in crate::node) mod certificates;
pub(in crate::node) mod endpoints;
pub(in crate::node) mod history;
mod job;
pub(in crate::node) mod members;
pub(in crate::node) mod metrics;
pub(in crate::node) mod overview;
mod parameters;
pub(in crate::node) mod response;
pub(in crate::node) mod revocations;
pub(in crate::node) mod tunnels;
mod worker_view;

pub use job::Job;
pub use parameters::Parameters;
pub(in crate::node) use parameters::percent_decoded;
pub(in crate::node) use response::{Answer, QueryError};
pub(crate) use worker_view::{TunnelPage, WorkerView};

use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::cluster::management::Registry;
use crate::node::api::admin::Request;
use crate::node::api::node_view::NodeView;
use crate::routing::{RouteKey, TenantFilter};
use core::fmt::Debug;

/// A request for data that is spread over the workers, the control plane or several nodes.
pub(in crate::node) trait Query: Clone + Debug + Send + Sync + 'static {
    /// Whether to wait for the workers' parts.
    const QUERIES_WORKERS: bool = true;

    /// Whether the response warns if this node's copy of the cluster's state may be outdated.
    const WARNS_IF_OUTDATED: bool = false;

    /// A partial result. For a cluster-wide query, nodes exchange it as JSON of at most
    /// [`PART_MAX_BYTES`], so it must tolerate the missing and unknown fields of other versions.
    type Part: Clone + Debug + Default + Send + Sync + 'static;

    /// Returns one worker's part.
    fn gather_worker(&self, _worker: &dyn WorkerView, _cx: &Context<'_>) -> Self::Part {
        Self::Part::default()
    }

    /// Completes one node's part. `part` holds the merged parts of the node's workers.
    fn gather_node(&self, _node: &NodeView<'_>, _cx: &Context<'_>, _part: &mut Self::Part) {}

    /// Adds the part of another worker or node. Parts arrive in any order. A peer can send any
    /// value, so this method must not panic and must keep `part` bounded.
    fn merge(&self, part: &mut Self::Part, other: Self::Part);

    /// Turns the merged parts into the result, on the node that received the query.
    fn finish(
        &self,
        node: &NodeView<'_>,
        cx: &Context<'_>,
        part: Self::Part,
    ) -> Result<Answer, QueryError>;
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
