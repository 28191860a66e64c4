//! `/status/cluster`: the health of each node, as that node reports it.

use super::{Answer, Context, Parameters, Query, QueryError, WorkerView};
use crate::basics::prelude::*;
use crate::cluster::api::status::Node;
use crate::cluster::gossip::State;
use crate::node::api::node_view::NodeView;
use serde::{Deserialize, Serialize};

/// The query for the health of all nodes.
#[derive(Clone, Debug)]
pub(in crate::node) struct Overview {
    /// The maximum number of nodes to list.
    limit: usize,
}

/// What a node reports about itself.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::node) struct Health {
    pub(in crate::node) ready: bool,
    pub(in crate::node) draining: bool,
    pub(in crate::node) started: u64,
    pub(in crate::node) workers: u16,
    pub(in crate::node) storage_failing: bool,
    pub(in crate::node) join_failures: Vec<String>,
    tunnels: u64,
    requests: u64,
    requests_failed: u64,
    requests_in_flight: u64,
    pub(in crate::node) unusable_files: u64,
    pub(in crate::node) certificates: Vec<Certificate>,
}

/// The certificate of a port that expires first.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::node) struct Certificate {
    pub(in crate::node) port: String,
    pub(in crate::node) expires: u64,
    pub(in crate::node) renew_by: Option<u64>,
}

#[derive(Serialize)]
struct Fields<'a> {
    cluster: &'a str,
    endpoints: usize,
    total: usize,
    nodes: Vec<Row>,
}

#[derive(Serialize)]
struct Row {
    id: String,
    state: String,
    age_seconds: Option<u64>,
    address: String,
    version: Option<String>,
    endpoints: usize,
    health: Option<Health>,
}

impl Overview {
    pub(in crate::node) const ALL: Self = Self { limit: usize::MAX };

    pub(crate) fn parse(_rest: &str, parameters: &mut Parameters) -> Result<Self, QueryError> {
        Ok(Self { limit: parameters.take_limit()? })
    }
}

impl Query for Overview {
    type Part = BTreeMap<String, Health>;

    fn gather_worker(&self, worker: &dyn WorkerView, cx: &Context<'_>) -> Self::Part {
        let counters = worker.counters();
        let ports = counters.ports.each().into_iter().filter(|(_, port)| port.certificate_ends > 0);
        let certificates = ports.map(|(name, port)| Certificate {
            port: name.into(),
            expires: port.certificate_ends,
            renew_by: None,
        });
        let health = Health {
            tunnels: counters.tunnels.serving,
            requests: counters.requests.accepted,
            requests_failed: counters.requests.failed.total(),
            requests_in_flight: counters.requests.in_flight,
            unusable_files: counters.unusable_files,
            certificates: certificates.collect(),
            ..Health::default()
        };
        BTreeMap::from([(cx.node_name.into(), health)])
    }

    fn gather_node(&self, node: &NodeView<'_>, cx: &Context<'_>, part: &mut Self::Part) {
        node.report_health(part.entry(cx.node_name.into()).or_default());
    }

    fn merge(&self, part: &mut Self::Part, other: Self::Part) {
        // A worker or node reports only on its own node.
        let Some((name, mut other)) = other.into_iter().next() else { return };
        let Some(health) = part.get_mut(&name) else { return drop(part.insert(name, other)) };
        health.tunnels = health.tunnels.saturating_add(other.tunnels);
        health.requests = health.requests.saturating_add(other.requests);
        health.requests_failed = health.requests_failed.saturating_add(other.requests_failed);
        health.requests_in_flight =
            health.requests_in_flight.saturating_add(other.requests_in_flight);
        health.unusable_files = health.unusable_files.saturating_add(other.unusable_files);
        // Only one worker keeps the expiry of certificates.
        if health.certificates.is_empty() {
            health.certificates.append(&mut other.certificates);
        }
    }

    fn finish(
        &self,
        node: &NodeView<'_>,
        _cx: &Context<'_>,
        mut part: Self::Part,
    ) -> Result<Answer, QueryError> {
        let mut members = node.node_rows();
        let total = members.len();
        // Nodes that left are kept for a day, and must not displace the others.
        members.sort_by_key(|member| member.state == State::Left.name());
        let row = |member: Node| Row {
            health: part.remove(&member.id),
            id: member.id,
            state: member.state,
            age_seconds: member.age_seconds,
            address: member.address,
            version: member.version,
            endpoints: member.endpoints,
        };
        Ok(Answer::json(&Fields {
            cluster: node.cluster.gossip.cluster(),
            endpoints: node.routes.len(),
            total,
            nodes: members.into_iter().take(self.limit).map(row).collect(),
        }))
    }
}
