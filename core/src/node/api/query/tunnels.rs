//! `/status/tunnels`: the agents' tunnels to one node.

use super::{Answer, Context, Parameters, Query, QueryError, TunnelPage, WorkerView};
use crate::basics::prelude::*;
use crate::cluster::api::status::Tunnels;
use crate::node::api::node_view::NodeView;
use crate::node::model::status::{Paging, parse_tunnel_cursor, tunnel_cursor};
use crate::routing::AgentState;

/// The query for one page of tunnels.
#[derive(Clone, Debug)]
pub(in crate::node) struct TunnelsQuery(pub(in crate::node) Paging);

impl TunnelsQuery {
    pub(crate) fn parse(_rest: &str, parameters: &mut Parameters) -> Result<Self, QueryError> {
        parameters.take_paging(|cursor| parse_tunnel_cursor(cursor).is_some()).map(Self)
    }
}

impl Query for TunnelsQuery {
    /// The page of each worker that has replied.
    type Part = Vec<TunnelPage>;

    fn gather_worker(&self, worker: &dyn WorkerView, cx: &Context<'_>) -> Self::Part {
        vec![worker.tunnel_page(&self.0, cx.tenant_filter())]
    }

    fn merge(&self, part: &mut Self::Part, other: Self::Part) {
        part.extend(other);
    }

    fn finish(
        &self,
        node: &NodeView<'_>,
        cx: &Context<'_>,
        part: Self::Part,
    ) -> Result<Answer, QueryError> {
        let complete = part.len() >= node.config.workers.into();
        let total = part.iter().map(|page| page.total).sum();
        let mut all: Vec<_> = part.into_iter().flat_map(|page| page.rows).collect();
        all.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        let (rows, next) = self.0.page(all.into_iter(), |(key, _)| tunnel_cursor(key));

        // A worker reports only whether a tunnel is paused. The routing has the other states.
        let avoided = node.health.tunnel_health(node.now);
        let mut tunnels = Vec::new();
        for ((_, worker, number), mut tunnel) in rows {
            let health = avoided.get(&(worker, number)).copied().unwrap_or_default();
            if !tunnel.paused && health.unhealthy {
                tunnel.state = AgentState::Unhealthy.name().into();
            } else if !tunnel.paused && health.ejected {
                tunnel.state = "ejected".into();
            }
            tunnels.push(tunnel);
        }
        Ok(Answer::json(&Tunnels { node: cx.node_name.into(), total, next, complete, tunnels }))
    }
}
