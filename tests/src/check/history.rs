//! Invariant 21: the history and the webhook agree with what happened.

use super::{Excuse, Violation, gossipers};
use crate::case::{Fault, Role};
use crate::run::{Instance, Run};
use crate::sometimes;
use core::time::Duration;
use pico_core::internal::history::{AgentFilter, OfflineFilter, Window};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Checks the nodes' histories and the webhook's events, once the cluster is at rest.
pub(super) fn check(run: &Run) -> Result<(), Violation> {
    if !run.case.shape.history {
        return Ok(());
    }
    if !run.verdicts.judge_unless(Excuse::NoSeed.when(!gossipers::is_one_cluster(run))) {
        return Ok(());
    }
    let agents = connected_agents(run);
    let online = agents.iter().map(|(agent, _)| run.endpoint_of(agent.member)).collect();
    check_histories(run, &agents, &online)
        .and_then(|()| check_webhook(run, &online))
        .map_err(|why| Violation::new(run, why))
}

/// Returns the agents that have tunnels, each with the names of those tunnels' nodes.
pub(super) fn connected_agents(run: &Run) -> Vec<(&Instance, Vec<&str>)> {
    let nodes_of = |agent| {
        let tunnels = run.open_tunnels(agent, run.world.now());
        (agent, tunnels.map(|tunnel| run.node_of(tunnel).name.as_str()).collect::<Vec<_>>())
    };
    run.instances.of(Role::Agent).map(nodes_of).filter(|(_, nodes)| !nodes.is_empty()).collect()
}

fn check_histories(
    run: &Run,
    agents: &[(&Instance, Vec<&str>)],
    online: &BTreeSet<&str>,
) -> Result<(), String> {
    let mut first: Option<Vec<Value>> = None;
    for instance in gossipers::running(run) {
        let Some(history) = run.node(instance).and_then(|node| node.history()) else { continue };
        let (now, all) = (run.world.local(instance.process), Window::default());
        let fleet = json!(history.agents(now, &AgentFilter::default(), usize::MAX));
        let offline = json!(history.offline(now, &OfflineFilter::default(), all));
        let mut listed = offline["items"].as_array().into_iter().flatten();
        let is_listed = |(agent, tunnels): &(&Instance, Vec<&str>)| {
            let mut rows = fleet["items"].as_array().into_iter().flatten();
            let nodes =
                rows.find(|row| row["name"] == agent.name).and_then(|row| row["nodes"].as_array());
            let is_held = |node: &Value| node.as_str().is_some_and(|node| tunnels.contains(&node));
            nodes.is_some_and(|nodes| nodes.len() == tunnels.len() && nodes.iter().all(is_held))
        };
        if fleet["total"] != agents.len()
            || !agents.iter().all(is_listed)
            || listed.any(|it| online.iter().any(|id| it["endpoint"] == *id))
        {
            let agents: Vec<_> =
                agents.iter().map(|(agent, tunnels)| (&agent.name, tunnels)).collect();
            return Err(format!(
                "the agents are {agents:?}, but {} lists {fleet} and {offline}",
                instance.name
            ));
        }
        let endpoints = run.work.endpoints.iter().filter_map(|name| name.parse().ok());
        let items: Vec<_> =
            endpoints.map(|id| json!(history.endpoint(now, &id, all))["items"].take()).collect();
        let first = first.get_or_insert_with(|| items.clone());
        if let Some((theirs, own)) = first.iter().zip(&items).find(|(theirs, own)| theirs != own) {
            return Err(format!("{} has {own}, and another node has {theirs}", instance.name));
        }
    }
    Ok(())
}

fn check_webhook(run: &Run, online: &BTreeSet<&str>) -> Result<(), String> {
    let (mut seen, mut last) = (BTreeSet::new(), BTreeMap::new());
    for attempt in run.webhook_attempts().iter().filter(|attempt| attempt.is_accepted) {
        let (id, endpoint) = (&attempt.delivery.id, &attempt.delivery.endpoint);
        if !seen.insert(id.clone()) {
            continue;
        }
        let outage = id.strip_suffix("offline");
        if outage.is_some_and(|it| seen.contains(&format!("{it}online"))) && notices_spread(run) {
            return Err(format!("{id} reports an outage of {endpoint} after its end"));
        }
        last.insert(endpoint, attempt);
    }
    // The history of a deleted tenant is erased.
    last.retain(|endpoint, _| !run.administration.has_deleted_owner(endpoint.as_str()));
    for (endpoint, attempt) in last {
        let (id, is_online) = (&attempt.delivery.id, online.contains(endpoint.as_str()));
        let is_kept = run.instances.owner_of(attempt.machine).is_some_and(Instance::is_alive);
        sometimes!(OutageReported if id.ends_with("online"));
        if id.ends_with("online") != is_online && (is_kept || notices_spread(run)) {
            let state = if is_online { "online" } else { "offline" };
            return Err(format!("{endpoint} is {state}, but its last event is {id}"));
        }
    }
    Ok(())
}

/// Returns whether each sender's notices reach the next sender, as the webhook's guarantees
/// require: nothing separates the nodes, and each node that stopped had a peer for some time before
/// and after.
fn notices_spread(run: &Run) -> bool {
    let nodes = || run.instances.of(Role::Node);
    let has_peer = |ended| {
        nodes().any(|it| {
            it.started + OVERLAP < ended && it.ended.is_none_or(|at| ended + OVERLAP < at)
        })
    };
    let is_harmless = |fault: &Fault| {
        matches!(fault, Fault::Crash { .. } | Fault::PowerLoss { .. } | Fault::Stop { .. })
            || matches!(fault, Fault::Disk { .. } | Fault::Revoke { .. } | Fault::Renewal { .. })
            || fault.names().iter().all(|name| name.starts_with("agent"))
    };
    run.case.faults.iter().all(is_harmless) && nodes().filter_map(|node| node.ended).all(has_peer)
}

/// The time in which a node joins the cluster and pulls the records.
const OVERLAP: Duration = Duration::from_secs(10);
