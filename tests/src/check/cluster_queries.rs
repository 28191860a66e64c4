//! The part of invariant 15 that concerns the contents of cluster-wide queries.

use super::gossipers;
use super::history::connected_agents;
use crate::actors::{PROBLEMS_PATH, Query};
use crate::case::Role;
use crate::run::{Instance, Run, parse_revocation};
use crate::sometimes;
use core::net::SocketAddr;
use core::time::Duration;
use pico_core::Instant;
use pico_core::internal::server::RouteKey;
use pico_core::node::ControlPlane;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The reason for each missing node, by name.
type Missing<'a> = BTreeMap<&'a str, &'a str>;

/// Checks a successful response. `is_calm` tells whether the cluster had recovered from all faults.
pub(super) fn check(run: &Run, query: &Query, is_calm: bool) -> Result<(), String> {
    let Some(node) = run.receiver(query) else { return Ok(()) };
    let body = &query.body;
    let missing = list(&body["missing"]).map(|it| (text(&it["node"]), text(&it["reason"])));
    let missing: Missing<'_> = missing.collect();
    if query.is_cluster_wide() {
        expect("node", &body["node"], &json!(node.name))?;
        expect("complete", &body["complete"], &json!(missing.is_empty()))?;
        check_missing(run, query, &missing, is_calm)?;
    }
    let has_all_parts =
        missing.iter().all(|(name, reason)| *reason == "dead" || is_absent_seed(run, name));
    // Invariant 47 checks the lists of problems that the operator requests during the faults.
    let is_poll = query.path == PROBLEMS_PATH && run.is_before_heal(query.began);
    if query.is_scripted && !is_poll && has_all_parts && gossipers::is_one_cluster(run) {
        sometimes!(QueriedAtRest);
        check_truth(run, node, query)?;
    }
    Ok(())
}

/// Checks that the response lists exactly the nodes whose data it lacks, with plausible reasons.
fn check_missing(
    run: &Run,
    query: &Query,
    missing: &Missing<'_>,
    is_calm: bool,
) -> Result<(), String> {
    let ended = query.ended.unwrap_or(query.began);
    let ran = |name: &str| {
        let mut nodes = run.instances.of(Role::Node).filter(|node| !node.foreign);
        nodes.any(|node| node.name == name && node.ran_within(query.began, ended))
    };
    for (name, reason) in missing {
        sometimes!(DeadNodeMissing if *reason == "dead");
        sometimes!(SilentNodeMissing if *reason == "timeout");
        // All nodes run the same version.
        let is_possible = !["unsupported", "failed"].contains(reason);
        let is_absent_seed = *reason == "unreachable" && is_absent_seed(run, name);
        if !is_possible || is_calm && !is_absent_seed && (ran(name) || *reason != "dead") {
            return Err(format!("lists {name} as missing: {reason}"));
        }
    }
    if query.path != "/status/cluster" {
        return Ok(());
    }
    for row in list(&query.body["nodes"]) {
        let (name, has_data) = (text(&row["id"]), !row["health"].is_null());
        let is_missing = missing.get(name).is_some_and(|reason| *reason != "partial");
        // A node that was discovered or restarted during the query has not been asked.
        let took = ended.since(query.began).as_secs();
        let is_new = row["age_seconds"].as_u64().is_none_or(|age| age <= took + 1);
        if has_data && (is_missing || !ran(name)) {
            return Err(format!("has data from {name}, which cannot have responded"));
        }
        if !has_data && !is_missing && !is_new && row["state"] != "left" {
            return Err(format!("has no data from {name}, but does not list it as missing"));
        }
    }
    Ok(())
}

/// Returns whether `name` is an entry of `cluster.join` that leads to a node which does not run.
fn is_absent_seed(run: &Run, name: &str) -> bool {
    let running = gossipers::running(run);
    run.seeds().into_iter().any(|seed| {
        let is_meant = name.parse().ok().is_none_or(|addr: SocketAddr| addr.ip() == seed.ip());
        name.contains(':') && is_meant && running.iter().all(|node| node.member != seed)
    })
}

/// Compares a response from a cluster at rest with the state of the simulation.
fn check_truth(run: &Run, node: &Instance, query: &Query) -> Result<(), String> {
    let (body, nodes, agents) = (&query.body, gossipers::running(run), connected_agents(run));
    let names: BTreeSet<_> = nodes.iter().map(|node| node.name.as_str()).collect();
    let online: BTreeSet<_> =
        agents.iter().map(|(agent, _)| run.endpoint_of(agent.member)).collect();
    let column = |items: &str, field: &str| -> BTreeSet<&str> {
        list(&body[items]).map(|item| text(&item[field])).collect()
    };
    // Compares the traffic in a row with the counters that invariant 22 checks.
    let check_requests = |row: &Value, endpoint: Option<&str>| {
        let all =
            nodes.iter().filter_map(|it| run.node(it)).flat_map(ControlPlane::endpoint_metrics);
        let is_wanted = |key: &Option<RouteKey>| {
            endpoint.is_none() || key.as_ref().map(|key| key.id.as_str()) == endpoint
        };
        let sum: u64 = all.filter(|(id, _)| is_wanted(id)).map(|(_, it)| it.requests()).sum();
        let is_in_window = run.world.now() < Instant::ZERO + TRAFFIC_WINDOW;
        if is_in_window {
            expect("requests", &row["traffic"]["requests"], &json!(sum))
        } else {
            Ok(())
        }
    };
    match query.path.split('?').next().unwrap_or_default() {
        "/status/cluster" => {
            let ready = list(&body["nodes"]).filter(|row| row["health"]["ready"] == true);
            let ready: BTreeSet<_> = ready.map(|row| text(&row["id"])).collect();
            let mut rows = list(&body["nodes"]);
            let is_failing = rows.any(|row| row["health"]["storage_failing"] == true);
            expect("ready nodes", &ready, &names)?;
            expect("storage_failing", &is_failing, &false)?;
            expect("endpoints", &body["endpoints"], &json!(online.len()))
        }
        "/status/problems" => check_problems(run, body, &online),
        "/status/agents" => {
            let names = agents.iter().map(|(agent, _)| agent.name.as_str()).collect();
            expect("total", &body["total"], &json!(agents.len()))?;
            expect("agents", &column("items", "name"), &names)
        }
        "/status/offline" => {
            let wrong = &column("items", "endpoint") & &online;
            expect("online endpoints", &wrong, &BTreeSet::new())
        }
        "/status/history" => {
            let stopped = list(&body["items"]).filter(|item| item["event"] == "node_stopped");
            let count = run.instances.of(Role::Node).count() - nodes.len();
            expect("too many stopped nodes", &(stopped.count() > count), &false)
        }
        "/status/history/endpoint-0" => {
            expect("online", &(body["state"] == "online"), &online.contains("endpoint-0"))
        }
        "/status/traffic" => check_requests(body, None),
        "/status/traffic/endpoints/endpoint-0" => check_requests(body, Some("endpoint-0")),
        "/status/traffic/endpoints" => {
            let served = list(&body["endpoints"]).filter(|row| row["upstreams"] != 0);
            expect("served endpoints", &served.map(|it| text(&it["endpoint"])).collect(), &online)?;
            let mut rows = list(&body["endpoints"])
                .filter(|row| !run.administration.has_deleted_owner(text(&row["endpoint"])));
            rows.try_for_each(|row| check_requests(row, Some(text(&row["endpoint"]))))
        }
        "/status/failures" => {
            expect("stopped nodes", &(&column("requests", "node") - &names), &BTreeSet::new())
        }
        "/status/requests/none" => expect("requests", &body["requests"], &json!([])),
        "/status/revocations" => {
            let listed: BTreeSet<_> =
                list(&body["revocations"]).filter_map(parse_revocation).collect();
            expect("revocations", &listed, &run.revocations_at(node).into_iter().collect())
        }
        _ => Ok(()),
    }
}

/// Checks that a cluster at rest reports clock skew, and no problem that it does not have.
fn check_problems(run: &Run, body: &Value, online: &BTreeSet<&str>) -> Result<(), String> {
    let affected = |kind: &str| -> BTreeSet<&str> {
        let problems = list(&body["problems"]).filter(|problem| problem["kind"] == kind);
        problems.flat_map(|it| list(&it["affected"])).map(|it| text(&it["name"])).collect()
    };
    let nodes = gossipers::running(run);
    let clocks = || nodes.iter().map(|node| run.world.unix_time(node.process).as_unix());
    let spread = clocks().max().unwrap_or(0) - clocks().min().unwrap_or(0);
    // Clocks agree within 5 s on either side of the median, and a reading can be 3 s off.
    if !(3..=13).contains(&spread) {
        expect("clock skew", &!affected("clock_skew").is_empty(), &(spread > 13))?;
    }
    if nodes.len() > 1 {
        expect("isolated nodes", &affected("not_joined"), &BTreeSet::new())?;
    }
    expect("lost online endpoints", &(&affected("offline") & online), &BTreeSet::new())
}

fn expect<T: PartialEq + core::fmt::Debug>(what: &str, found: &T, truth: &T) -> Result<(), String> {
    if found == truth { Ok(()) } else { Err(format!("has {what} {found:?} instead of {truth:?}")) }
}

pub(super) fn list(json: &Value) -> impl Iterator<Item = &Value> {
    json.as_array().into_iter().flatten()
}

pub(super) fn text(json: &Value) -> &str {
    json.as_str().unwrap_or_default()
}

/// The window of the operator's traffic queries.
const TRAFFIC_WINDOW: Duration = Duration::from_mins(15);
