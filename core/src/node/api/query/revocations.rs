//! `/status/revocations`, and the query that precedes a new revocation.

use super::{Answer, Context, Parameters, Query, QueryError, WorkerView};
use crate::access::auth::{Revocation, TokenName};
use crate::basics::prelude::*;
use crate::cluster::api::revocations::Revocations;
use crate::node::api::admin::Edit;
use crate::node::api::node_view::NodeView;
use crate::node::model::status::Paging;
use crate::routing::EndpointId;
use core::ops::Bound;

/// The query for one page of the unexpired revocations.
#[derive(Clone, Debug)]
pub(in crate::node) struct RevocationsQuery(pub(in crate::node) Paging);

/// The query for the tunnels that a new revocation would close. Its result is the change to apply.
#[derive(Clone, Debug)]
pub(in crate::node) struct RevokeQuery {
    pub(in crate::node) revocation: Revocation,
    /// Whether to collect the tunnels' issuers, because the request names none.
    pub(in crate::node) needs_issuers: bool,
    /// Whether to refuse a name that the cluster does not know.
    pub(in crate::node) checks_name: bool,
}

impl RevocationsQuery {
    pub(crate) fn parse(_rest: &str, parameters: &mut Parameters) -> Result<Self, QueryError> {
        let is_cursor = |text: &str| {
            Revocation::from_key(text.as_bytes()).is_some() || text.parse::<EndpointId>().is_ok()
        };
        parameters.take_paging(is_cursor).map(Self)
    }
}

impl Query for RevocationsQuery {
    const QUERIES_WORKERS: bool = false;
    const WARNS_IF_OUTDATED: bool = true;
    type Part = ();

    fn merge(&self, (): &mut (), (): ()) {}

    fn finish(&self, node: &NodeView<'_>, cx: &Context<'_>, (): ()) -> Result<Answer, QueryError> {
        let all = node.revocations.all();
        let after = self.0.after.as_deref().and_then(|key| Revocation::from_key(key.as_bytes()));
        let rest = all.range((after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
        let (page, next) = self.0.page(rest, |revocation| revocation.key());
        let revocations = page.into_iter().map(Into::into).collect();
        let node = cx.node_name.into();
        Ok(Answer::json(&Revocations { node, total: all.len(), next, revocations }))
    }
}

impl Query for RevokeQuery {
    /// The number of tunnels, and their issuers.
    type Part = (usize, BTreeSet<TokenName>);

    fn gather_worker(&self, worker: &dyn WorkerView, _cx: &Context<'_>) -> Self::Part {
        let tunnels = worker.count_revoked_tunnels(&self.revocation);
        if !self.needs_issuers {
            return (tunnels, BTreeSet::new());
        }
        (tunnels, worker.affected_issuers(&self.revocation))
    }

    fn merge(&self, (tunnels, issuers): &mut Self::Part, other: Self::Part) {
        *tunnels += other.0;
        issuers.extend(other.1);
    }

    fn finish(
        &self,
        _node: &NodeView<'_>,
        _cx: &Context<'_>,
        (tunnels, issuers): Self::Part,
    ) -> Result<Answer, QueryError> {
        let revocation = self.revocation.clone();
        Ok(Answer::Edit(Edit::Add { revocation, tunnels, issuers, checks_name: self.checks_name }))
    }
}
