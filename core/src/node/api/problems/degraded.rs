//! The problem `degraded`: an endpoint still works, but the service behind one of its agents fails.

use super::list::List;
use crate::basics::prelude::*;
use crate::cluster::api::problems::{AffectedResource, Kind, Problem};
use crate::cluster::history::view::AgentFilter;
use crate::node::api::node_view::NodeView;
use crate::node::api::query::Context;
use crate::node::api::traffic::TrafficPart;
use crate::proxy::traffic::State;
use crate::routing::RouteKey;
use serde::{Deserialize, Serialize};

/// The names of the avoided agents, as far as they are known, by encoded routing key.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct DegradedEndpoints(BTreeMap<String, BTreeSet<String>>);

impl DegradedEndpoints {
    pub(super) fn gather(node: &NodeView<'_>, cx: &Context<'_>) -> Self {
        let history = node.history.map(|history| history.view(cx.tenant_filter()));
        let mut found = Self::default();
        let online = node.routes.entries().map(|(key, _)| key);
        for key in online.filter(|key| cx.tenant_filter().includes(&key.id)) {
            let failed = node.health.failed_replicas(node.now, node.routes, key);
            if !failed.is_empty() {
                let name = |target| history.as_ref()?.agent_name(&key.id, target);
                found.insert(key.encode().as_str().into(), failed.into_iter().filter_map(name));
            }
        }
        found
    }

    pub(super) fn add(&mut self, other: Self) {
        for (key, agents) in other.0 {
            self.insert(key, agents.into_iter());
        }
    }

    pub(super) fn check(
        &self,
        list: &mut List,
        node: &NodeView<'_>,
        cx: &Context<'_>,
        traffic: &TrafficPart,
    ) {
        if self.0.is_empty() {
            return;
        }
        let mut listed_as_error = BTreeSet::new();
        traffic.diagnose(node, cx, |key, state, _, _| {
            if state > State::Slow {
                listed_as_error.insert(key.clone());
            }
        });
        for (encoded, agents) in &self.0 {
            let Ok(key) = encoded.parse::<RouteKey>() else { continue };
            if listed_as_error.contains(&key) || has_single_agent(node, cx, &key) {
                continue;
            }
            let affected = AffectedResource {
                protocol: Some(key.protocol.name().into()),
                agents: agents.iter().cloned().collect(),
                ..AffectedResource::new("endpoint", key.id.as_str())
            };
            list.add(Problem::new(Kind::Degraded, MESSAGE).with_hint(HINT), affected);
        }
    }

    fn insert(&mut self, key: String, agents: impl Iterator<Item = String>) {
        if self.0.len() < ENDPOINTS_MAX || self.0.contains_key(&key) {
            let known = self.0.entry(key).or_default();
            let capacity = AGENTS_MAX.saturating_sub(known.len());
            known.extend(agents.take(capacity));
        }
    }
}

/// Returns whether all tunnels of an endpoint lead to one agent. They then share one service, so an
/// ejected tunnel is not a lost replica.
fn has_single_agent(node: &NodeView<'_>, cx: &Context<'_>, key: &RouteKey) -> bool {
    let Some(history) = node.history else { return false };
    let filter = AgentFilter { endpoint: Some(key.id.clone()), ..AgentFilter::default() };
    history.view(cx.tenant_filter()).agents(cx.now, &filter, 0).page.total == 1
}

/// The maximum number of endpoints that are counted.
const ENDPOINTS_MAX: usize = 1_000;
/// The maximum number of agents that are named for one endpoint.
const AGENTS_MAX: usize = 10;

const MESSAGE: &str =
    "a replica's service is down or failing, so the other replicas get its traffic";
const HINT: &str = "check the service behind the agent, and the agent's log; without a health \
    check, the warning ends when a request to the replica succeeds, or a minute after the last \
    attempt";
