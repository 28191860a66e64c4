//! `/status/nodes` and `/status/gossip`: the cluster's membership, as one node observes it.

use super::{Answer, Context, Parameters, Query, QueryError, WorkerView};
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::cluster::api::status::{Behind, Cluster, Gossip, Links, Nodes, Rejected, Traffic};
use crate::cluster::gossip::NodeId;
use crate::node::api::node_view::{NodeView, format_instance_id};
use crate::node::model::counters::LinkState;
use crate::node::model::status::{GossipStatus, NodeStatus, Paging};

/// The query for one page of the cluster's nodes.
#[derive(Clone, Debug)]
pub(in crate::node) struct NodesQuery(pub(in crate::node) Paging);

/// The query for the state and the counters of gossip.
#[derive(Clone, Debug)]
pub(in crate::node) struct GossipQuery;

impl NodesQuery {
    pub(crate) fn parse(_rest: &str, parameters: &mut Parameters) -> Result<Self, QueryError> {
        parameters.take_paging(|name| NodeId::parse(name.as_bytes()).is_ok()).map(Self)
    }
}

impl Query for NodesQuery {
    /// The links of each worker that has replied.
    type Part = Vec<Vec<(InstanceId, LinkState)>>;

    fn gather_worker(&self, worker: &dyn WorkerView, _cx: &Context<'_>) -> Self::Part {
        vec![worker.link_states()]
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
        let mut links: BTreeMap<String, Links> = BTreeMap::new();
        for (instance, state) in part.iter().flatten() {
            let counts = links.entry(format_instance_id(*instance)).or_default();
            let count = match state {
                LinkState::Up => &mut counts.up,
                LinkState::Dialing => &mut counts.dialing,
                LinkState::Avoided => &mut counts.avoided,
            };
            *count = count.saturating_add(1);
        }
        let all = node.node_rows();
        let total = all.len();
        let rest = all.into_iter().filter(|row| Some(&row.id) > self.0.after.as_ref());
        let (mut nodes, next) = self.0.page(rest, |row| row.id.clone());
        for row in &mut nodes {
            row.links = links.remove(&row.boot).unwrap_or_default();
        }
        let complete = part.len() >= node.config.workers.into();
        Ok(Answer::json(&Nodes { node: cx.node_name.into(), total, next, complete, nodes }))
    }
}

impl Query for GossipQuery {
    const QUERIES_WORKERS: bool = false;
    type Part = ();

    fn merge(&self, (): &mut (), (): ()) {}

    fn finish(&self, node: &NodeView<'_>, cx: &Context<'_>, (): ()) -> Result<Answer, QueryError> {
        let NodeStatus { ready, draining, endpoints, endpoints_here, gossip } = node.status();
        let GossipStatus { cluster: name, me, counts, states, health, lag } = gossip;
        let cluster = Cluster {
            name,
            boot: format_instance_id(me.boot),
            generation: me.started_ms(),
            incarnation: me.incarnation,
            state: me.state.name().into(),
            address: me.addr.to_string(),
            health,
            states: states.iter().map(|(state, count)| (state.name().into(), *count)).collect(),
            behind: Behind { logs: lag.logs, changes: lag.ops },
            sent: Traffic { datagrams: counts.sent, bytes: counts.sent_bytes },
            received: Traffic { datagrams: counts.received, bytes: counts.received_bytes },
            rejected: Rejected { strange: counts.strange, malformed: counts.malformed },
            deaths: counts.deaths,
            suspicions: counts.suspicions,
            refuted: counts.refuted,
        };
        let node = cx.node_name.into();
        Ok(Answer::json(&Gossip { node, ready, draining, endpoints, endpoints_here, cluster }))
    }
}
