//! A query of any type, together with the parts of its result.
//!
//! Only [`AnyQuery`] and [`PartCodec`] are compiled for each type of query or part, so they contain
//! no logic.

use super::response::{self, MissingNodes, NodePart};
use super::{Answer, Context, PART_PREFIX, Query, QueryError, WorkerView};
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::cluster::api::MissingReason;
use crate::node::api::admin::Response;
use crate::node::api::node_view::NodeView;
use crate::node::model::status::PREFIX;
use core::any::Any;
use core::fmt::Debug;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A parsed query, and the part of its result that has been collected so far.
#[derive(Clone, Debug)]
pub struct Job {
    query: Box<dyn AnyQuery>,
    /// The encoding of the parts, if the query is cluster-wide.
    codec: Option<PartCodec>,
    /// The request target, with which other nodes parse the same query.
    target: String,
    /// The tenant to whose endpoints the query is restricted.
    tenant: Option<String>,
    pub(in crate::node) queries_workers: bool,
    warns_if_outdated: bool,
}

impl Job {
    /// Creates the job for a query that one node answers alone.
    pub(in crate::node) fn new<Q: Query>(query: Q) -> Self {
        Self {
            query: Box::new((query, Q::Part::default())),
            codec: None,
            target: String::new(),
            tenant: None,
            queries_workers: Q::QUERIES_WORKERS,
            warns_if_outdated: Q::WARNS_IF_OUTDATED,
        }
    }

    /// Creates the job for a query that all nodes contribute to.
    pub(in crate::node) fn cluster_wide<Q>(query: Q) -> Self
    where
        Q: Query<Part: Serialize + DeserializeOwned>,
    {
        Self { codec: Some(PartCodec::of::<Q::Part>()), ..Self::new(query) }
    }

    /// Sets the request target from which the query was parsed, and its parameter `tenant`.
    pub(in crate::node) fn with_target(self, target: &str, tenant: Option<String>) -> Self {
        Self { target: target.into(), tenant, ..self }
    }

    /// Restricts the query to a tenant. Returns `false` if the query names another tenant.
    pub(in crate::node) fn restrict_to_tenant(&mut self, name: &str) -> bool {
        if self.tenant.is_none() {
            let separator = if self.target.contains('?') { '&' } else { '?' };
            // The caller must not be able to turn the parameter into a part of a fragment.
            self.target = format!("{}{separator}tenant={name}", self.target.replace('#', "%23"));
            self.tenant = Some(name.into());
        }
        self.tenant() == Some(name)
    }

    pub(in crate::node) fn gather_worker(&mut self, worker: &dyn WorkerView, cx: &Context<'_>) {
        self.query.gather_worker(worker, cx);
    }

    pub(in crate::node) fn gather_node(&mut self, node: &NodeView<'_>, cx: &Context<'_>) {
        self.query.gather_node(node, cx);
    }

    /// Adds the part of a clone of this job.
    pub(in crate::node) fn merge(&mut self, other: Self) {
        self.query.merge(other.query.into_part());
    }

    /// Adds the part in the response of the instance `from`. Fails if any of that part is missing.
    pub(in crate::node) fn merge_json(
        &mut self,
        from: InstanceId,
        json: &[u8],
    ) -> Result<(), MissingReason> {
        let other = self.codec.and_then(|codec| (codec.decode)(json));
        let other = other.ok_or(MissingReason::Failed)?;
        // Another node can take over the address of a member that has not been declared dead yet.
        if other.boot != from.0 {
            return Err(MissingReason::Unreachable);
        }
        self.query.merge(other.part);
        if other.complete { Ok(()) } else { Err(MissingReason::Partial) }
    }

    /// Returns the whole result, or this node's part if another node merges the parts.
    pub(in crate::node) fn finish(
        self,
        node: &NodeView<'_>,
        cx: &Context<'_>,
        missing: MissingNodes,
    ) -> Answer {
        if let Some(codec) = self.codec
            && cx.request.is_from_peer()
        {
            let boot = node.config.instance_id.0;
            let part =
                NodePart { boot, complete: missing.is_empty(), part: self.query.into_part() };
            return Answer::Response(response::peer_response((codec.encode)(part)));
        }
        let mut answer = match self.query.finish(node, cx) {
            Ok(answer) => answer,
            Err(error) if self.codec.is_some() => Answer::Response(error.response().into()),
            Err(error) => Answer::Response(Response::Error(error.reason)),
        };
        if self.codec.is_some() {
            // An error also lists the missing nodes, because they may hold what was not found.
            answer = answer.map_response(|fields| response::with_envelope(fields, cx, missing));
        }
        if self.warns_if_outdated {
            let warnings = node.cluster.read_warnings(&cx.request.caller);
            answer = answer.map_response(|response| response.with_warnings(&warnings));
        }
        answer
    }

    pub(in crate::node) const fn is_cluster_wide(&self) -> bool {
        self.codec.is_some()
    }

    /// Returns the query, if it has the type `Q`.
    pub(in crate::node) fn query<Q: Query>(&self) -> Option<&Q> {
        let any: &dyn Any = &*self.query;
        any.downcast_ref::<(Q, Q::Part)>().map(|(query, _)| query)
    }

    /// Returns the tenant to whose endpoints the query is restricted.
    pub(crate) fn tenant(&self) -> Option<&str> {
        self.tenant.as_deref()
    }

    /// Returns the request target that asks another node for its part of a cluster-wide query, or
    /// for its response to any other query.
    pub(in crate::node) fn peer_request_target(&self) -> String {
        if self.is_cluster_wide() {
            let name = self.target.strip_prefix("/status/").unwrap_or_default();
            return format!("{PREFIX}{PART_PREFIX}{name}");
        }
        // The other node would refuse a query that asks for forwarding.
        let (path, query) = self.target.split_once('?').unwrap_or((&self.target, ""));
        let is_kept = |pair: &&str| !pair.is_empty() && !pair.starts_with("node=");
        let kept: Vec<&str> = query.split('&').filter(is_kept).collect();
        let separator = if kept.is_empty() { "" } else { "?" };
        format!("{PREFIX}{path}{separator}{}", kept.join("&"))
    }
}

/// Erases the type of a [`Query`] and its part.
trait AnyQuery: Any + Debug + Send + Sync {
    fn clone_box(&self) -> Box<dyn AnyQuery>;
    fn gather_worker(&mut self, worker: &dyn WorkerView, cx: &Context<'_>);
    fn gather_node(&mut self, node: &NodeView<'_>, cx: &Context<'_>);
    fn merge(&mut self, part: Box<dyn Any>);
    fn into_part(self: Box<Self>) -> Box<dyn Any>;
    fn finish(self: Box<Self>, node: &NodeView<'_>, cx: &Context<'_>)
    -> Result<Answer, QueryError>;
}

impl Clone for Box<dyn AnyQuery> {
    fn clone(&self) -> Self {
        self.clone_box()
    }
}

impl<Q: Query> AnyQuery for (Q, Q::Part) {
    fn clone_box(&self) -> Box<dyn AnyQuery> {
        Box::new(self.clone())
    }

    fn gather_worker(&mut self, worker: &dyn WorkerView, cx: &Context<'_>) {
        self.1 = self.0.gather_worker(worker, cx);
    }

    fn gather_node(&mut self, node: &NodeView<'_>, cx: &Context<'_>) {
        self.0.gather_node(node, cx, &mut self.1);
    }

    fn merge(&mut self, part: Box<dyn Any>) {
        match part.downcast::<Q::Part>() {
            Ok(part) => self.0.merge(&mut self.1, *part),
            Err(_) => debug_assert!(false, "only the parts of one query are merged"),
        }
    }

    fn into_part(self: Box<Self>) -> Box<dyn Any> {
        Box::new(self.1)
    }

    fn finish(
        self: Box<Self>,
        node: &NodeView<'_>,
        cx: &Context<'_>,
    ) -> Result<Answer, QueryError> {
        let (query, part) = *self;
        query.finish(node, cx, part)
    }
}

/// Converts one type of part to and from the JSON that nodes exchange.
#[derive(Clone, Copy)]
struct PartCodec {
    encode: fn(AnyNodePart) -> Option<Vec<u8>>,
    decode: fn(&[u8]) -> Option<AnyNodePart>,
}

type AnyNodePart = NodePart<Box<dyn Any>>;

impl PartCodec {
    fn of<P: Serialize + DeserializeOwned + 'static>() -> Self {
        Self {
            encode: |NodePart { boot, complete, part }| {
                let part = part.downcast_ref::<P>()?;
                serde_json::to_vec(&NodePart { boot, complete, part }).ok()
            },
            decode: |json| {
                let NodePart::<P> { boot, complete, part } = serde_json::from_slice(json).ok()?;
                Some(AnyNodePart { boot, complete, part: Box::new(part) })
            },
        }
    }
}

/// Omits the addresses of the functions, which differ between runs.
impl Debug for PartCodec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PartCodec")
    }
}
