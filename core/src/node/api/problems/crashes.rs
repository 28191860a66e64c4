//! Detects nodes that crash repeatedly. Between the crashes, such a node looks healthy.

use super::list::List;
use crate::basics::prelude::*;
use crate::cluster::api::problems::{AffectedResource, Kind, Problem};
use crate::cluster::gossip::NodeId;
use crate::node::api::node_view::NodeView;
use crate::node::api::query::Context;
use crate::routing::TenantFilter;

/// Adds the nodes that the history shows in a crash loop.
pub(super) fn check_crashes(list: &mut List, node: &NodeView<'_>, cx: &Context<'_>) {
    let Some(history) = node.history else { return };
    let history = history.view(TenantFilter::ALL);
    let mut ages_by_node: BTreeMap<&str, Vec<Duration>> = BTreeMap::new();
    for (name, age) in history.crashed_nodes(cx.now, WINDOW) {
        ages_by_node.entry(current_name(node, cx, name)).or_default().push(age);
    }
    let roster = &node.cluster.roster;
    for (name, ages) in ages_by_node {
        // A node that has not restarted yet may only be suspended.
        let is_missing = roster.missing.iter().any(|missing| missing.name == name);
        if ages.len() >= CRASHES_MIN + usize::from(is_missing)
            && ages.iter().any(|age| *age < QUIET_PERIOD)
        {
            let message = format!("the node has crashed {} times in 15 minutes", ages.len());
            let problem = Problem::new(Kind::CrashLoop, message).with_hint(HINT);
            list.add(problem, AffectedResource::new("node", name));
        }
    }
}

/// Returns the name of the latest run of the node that had `name`. By default, each run has a random
/// name, and only the address stays the same.
fn current_name<'a>(node: &NodeView<'a>, cx: &Context<'a>, name: &'a str) -> &'a str {
    let id = NodeId::parse(name.as_bytes()).ok();
    let gossip = node.cluster.gossip;
    let Some(crashed) = id.and_then(|id| gossip.last_of(&id)) else {
        return if node.config.is_single_server(node.cluster.peers) { cx.node_name } else { name };
    };
    let runs = gossip.members().chain([gossip.me()]).filter(|run| run.addr == crashed.addr);
    runs.max_by_key(|run| (run.state.is_live(), run.started_ms()))
        .map_or(name, |run| run.id.as_str())
}

/// The period in which crashes are counted.
const WINDOW: Duration = Duration::from_mins(15);
/// The time without a crash after which a loop has ended.
const QUIET_PERIOD: Duration = Duration::from_mins(5);
const CRASHES_MIN: usize = 3;

const HINT: &str = "look for the cause at the end of the node's earlier logs, and in the kernel's \
    log for kills because of memory";
