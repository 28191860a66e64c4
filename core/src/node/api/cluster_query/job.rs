//! A query of any type, together with the parts of its result.

use super::response::{self, JsonResponse, MissingNodes, NodePart};
use super::{
    ClusterQuery, Context, PART_PREFIX, Parameters, QueryError, WorkerView, percent_decoded,
};
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::cluster::api::MissingReason;
use crate::node::api::admin::Operation;
use crate::node::api::node_view::NodeView;
use crate::node::api::status_query::StatusQuery;
use crate::node::model::status::{self, PREFIX};
use core::any::Any;
use core::fmt::Debug;

/// A parsed query, and the part of its result that has been collected so far.
#[derive(Clone, Debug)]
pub enum Job {
    /// A query to one node, whose result is a report.
    Status(Box<StatusQuery>),
    /// A query to all nodes.
    Cluster(ClusterJob),
}

/// A query to all nodes, and the parts merged so far.
#[derive(Clone, Debug)]
pub struct ClusterJob {
    /// The request target that asks another node for its part.
    peer_request_target: String,
    /// The tenant to whose endpoints the query is restricted.
    tenant: Option<String>,
    pub(in crate::node) query: Box<dyn AnyQuery>,
}

impl Job {
    pub(in crate::node) const fn is_cluster_wide(&self) -> bool {
        matches!(self, Self::Cluster(_))
    }

    /// Returns the tenant to whose endpoints the query is restricted.
    pub(crate) fn tenant(&self) -> Option<&str> {
        match self {
            Self::Status(status) => status.tenant.as_deref(),
            Self::Cluster(job) => job.tenant.as_deref(),
        }
    }

    /// Restricts the query to a tenant. Returns `false` if the query names another tenant.
    pub(in crate::node) fn restrict_to_tenant(&mut self, name: &str) -> bool {
        match self {
            Self::Status(status) => _ = status.tenant.get_or_insert_with(|| name.into()),
            Self::Cluster(job) if job.tenant.is_none() => {
                job.peer_request_target = with_tenant(&job.peer_request_target, Some(name));
                job.tenant = Some(name.into());
            }
            Self::Cluster(_) => {}
        }
        self.tenant() == Some(name)
    }

    pub(in crate::node) fn queries_workers(&self) -> bool {
        match self {
            Self::Status(status) => status.query.concerns_workers(),
            Self::Cluster(job) => job.query.queries_workers(),
        }
    }

    /// Returns the request target with which a node sends this query to another node.
    pub(in crate::node) fn peer_request_target(&self) -> String {
        match self {
            Self::Status(status) => {
                with_tenant(&status::peer_request_target(&status.query), self.tenant())
            }
            Self::Cluster(job) => job.peer_request_target.clone(),
        }
    }

    pub(in crate::node) fn gather_worker(&mut self, worker: &dyn WorkerView, cx: &Context<'_>) {
        match self {
            Self::Status(status) => {
                status.gather_worker(worker, cx.registry);
                status.gather_problems(worker, cx);
            }
            Self::Cluster(job) => job.query.gather_worker(worker, cx),
        }
    }

    pub(in crate::node) fn gather_node(&mut self, node: &NodeView<'_>, cx: &Context<'_>) {
        match self {
            Self::Status(status) => status.gather_node(node, cx),
            Self::Cluster(job) => job.query.gather_node(node, cx),
        }
    }

    /// Adds the part of a clone of this job.
    pub(in crate::node) fn merge(&mut self, other: Self) {
        match (self, other) {
            (Self::Status(status), Self::Status(other)) => status.merge(*other),
            (Self::Cluster(job), Self::Cluster(other)) => job.query.merge(other.query),
            _ => debug_assert!(false, "only the parts of one query are merged"),
        }
    }
}

impl ClusterJob {
    /// Parses a request `target`. `rest` is the part of the path that follows the route's prefix.
    pub(in crate::node) fn parse<Q: ClusterQuery>(
        target: &str,
        rest: &str,
        has_tenant_filter: bool,
    ) -> Result<Operation, QueryError> {
        // The target is sent on to other nodes.
        if !target.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(QueryError::new(Reason::InvalidQuery, "the query must be percent-encoded"));
        }
        let mut parameters = Parameters::from_query(target.split_once('?').unwrap_or_default().1)?;
        let rest = percent_decoded(rest).ok_or(Reason::InvalidQuery)?;
        let query = Box::new((Q::parse(&rest, &mut parameters)?, Q::Part::default()));
        let only = parameters.take_node()?;
        let tenant = parameters.take_tenant(has_tenant_filter)?;
        parameters.reject_unknown()?;
        let name = target.strip_prefix("/status/").unwrap_or_default();
        let peer_target = format!("{PREFIX}{PART_PREFIX}{name}");
        Ok(Operation::Query(
            Job::Cluster(Self { peer_request_target: peer_target, tenant, query }),
            only,
        ))
    }
}

impl Clone for Box<dyn AnyQuery> {
    fn clone(&self) -> Self {
        self.clone_box()
    }
}

/// Adds the parameter `tenant` to a request target.
fn with_tenant(target: &str, tenant: Option<&str>) -> String {
    let Some(name) = tenant else { return target.into() };
    let separator = if target.contains('?') { '&' } else { '?' };
    // The caller must not be able to turn the parameter into a part of a fragment.
    format!("{}{separator}tenant={name}", target.replace('#', "%23"))
}

/// Erases the type of a [`ClusterQuery`] and its part.
pub(in crate::node) trait AnyQuery: Any + Debug + Send + Sync {
    fn clone_box(&self) -> Box<dyn AnyQuery>;
    fn queries_workers(&self) -> bool;
    fn gather_worker(&mut self, worker: &dyn WorkerView, cx: &Context<'_>);
    fn gather_node(&mut self, node: &NodeView<'_>, cx: &Context<'_>);
    fn merge(&mut self, other: Box<dyn Any>);
    /// Adds the part in the response of the instance `from`. Fails if any of that part is missing.
    fn merge_json(&mut self, from: InstanceId, json: &[u8]) -> Result<(), MissingReason>;
    /// Returns the whole result for an operator, or this node's part for another node.
    fn finish(
        self: Box<Self>,
        node: &NodeView<'_>,
        cx: &Context<'_>,
        missing: &MissingNodes,
    ) -> JsonResponse;
}

impl<Q: ClusterQuery> AnyQuery for (Q, Q::Part) {
    fn clone_box(&self) -> Box<dyn AnyQuery> {
        Box::new(self.clone())
    }

    fn queries_workers(&self) -> bool {
        Q::QUERIES_WORKERS
    }

    fn gather_worker(&mut self, worker: &dyn WorkerView, cx: &Context<'_>) {
        self.1 = self.0.gather_worker(worker, cx);
    }

    fn gather_node(&mut self, node: &NodeView<'_>, cx: &Context<'_>) {
        self.0.gather_node(node, cx, &mut self.1);
    }

    fn merge(&mut self, other: Box<dyn Any>) {
        match other.downcast::<Self>() {
            Ok(other) => self.0.merge(&mut self.1, other.1),
            Err(_) => debug_assert!(false, "only the parts of one query are merged"),
        }
    }

    fn merge_json(&mut self, from: InstanceId, json: &[u8]) -> Result<(), MissingReason> {
        let other: NodePart<_> = serde_json::from_slice(json).or(Err(MissingReason::Failed))?;
        // Another node can take over the address of a member that has not been declared dead yet.
        if other.boot != from.0 {
            return Err(MissingReason::Unreachable);
        }
        self.0.merge(&mut self.1, other.part);
        if other.complete { Ok(()) } else { Err(MissingReason::Partial) }
    }

    fn finish(
        self: Box<Self>,
        node: &NodeView<'_>,
        cx: &Context<'_>,
        missing: &MissingNodes,
    ) -> JsonResponse {
        let (query, part) = *self;
        if cx.request.is_from_peer() {
            return response::peer_response(&NodePart {
                boot: node.config.instance_id.0,
                complete: missing.is_empty(),
                part,
            });
        }
        response::operator_response(cx, missing, query.finish(node, cx, part))
    }
}
