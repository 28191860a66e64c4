//! Queries that cover the whole cluster (`spec/admin.md`).

use crate::node::kit::admin::{get, http, response, send};
use crate::node::kit::{Agent, At, Cluster, Rig, instance_id};
use pico_core::Limits;
use pico_core::host::{Fault, Port};
use serde_json::{Value, json};
use std::time::Duration;

#[test]
fn cluster_status_merges_results_from_all_workers_and_nodes() {
    let mut cluster = Cluster::new(&[2, 3]);
    cluster.doors.insert(1, 1);
    for worker in [0, 2, 2] {
        cluster.online(1, worker, "far");
    }
    cluster.online(0, 1, "near");
    let operator = send(&mut cluster.nodes[0], "/status/cluster");
    // The queried node must not need a request of its own.
    cluster.mute.insert(0);
    cluster.settle();
    let (status, body) = response(&mut cluster.nodes[0], operator);
    assert_eq!((status, &body["complete"], &body["missing"]), (200, &json!(true), &json!([])));
    let health = |node: usize, field: &str| body["nodes"][node]["health"][field].clone();
    assert_eq!([health(0, "tunnels"), health(1, "tunnels"), health(1, "workers")], [1, 3, 3]);
}

#[test]
fn cluster_status_lists_each_missing_node_with_a_reason() {
    let mut cluster = Cluster::new(&[1; 8]);
    cluster.kill(7);
    cluster.pass(Duration::from_secs(20));
    let rig = &mut cluster.nodes[0];
    let operator = send(rig, "/status/cluster");
    let dials = rig.take_dials();
    assert!(!dials.contains_key(&7), "a dead node is not queried");
    rig.refuse(dials[&1], Fault::Refused);
    rig.serve(dials[&2], |_| http(404, "{}"));
    rig.serve(dials[&3], |_| http(503, "{}"));
    rig.serve(dials[&4], |_| http(200, r#"{"boot":5,"complete":true,"part":[1]}"#));
    rig.serve(dials[&5], |_| {
        http(200, r#"{"boot":6,"complete":false,"part":{"n5":{"tunnels":9,"x":1}}}"#)
    });
    assert_eq!(rig.text(operator), "");
    cluster.pass(Limits::default().status_remote_timeout);
    let (status, body) = response(&mut cluster.nodes[0], operator);
    let reasons =
        ["unreachable", "unsupported", "overloaded", "failed", "partial", "timeout", "dead"];
    let missing =
        (1..).zip(reasons).map(|(n, why)| json!({"node": format!("n{n}"), "reason": why}));
    assert_eq!(body["missing"], missing.collect::<Value>());
    assert_eq!((status, &body["complete"]), (200, &json!(false)));
    assert_eq!(body["nodes"][5]["health"]["tunnels"], 9);
}

#[test]
fn unresponsive_worker_makes_cluster_status_partial() {
    let mut rig = Rig::new(2);
    let _agents = [0, 1].map(|worker| Agent::online(&mut rig, worker, "a"));
    rig.deaf.insert(1);
    let operator = send(&mut rig, "/status/cluster");
    rig.pass(Limits::default().status_timeout);
    let (_, body) = response(&mut rig, operator);
    assert_eq!(body["missing"], json!([{"node": "n0", "reason": "partial"}]));
    assert_eq!(body["nodes"][0]["health"]["tunnels"], 1);
}

#[test]
fn unresponsive_control_plane_gives_504() {
    let mut rig = Rig::new(1);
    rig.deaf.insert(1);
    let operator = send(&mut rig, "/status/cluster");
    rig.pass(Duration::from_secs(15));
    assert_eq!(response(&mut rig, operator).0, 504);
}

#[test]
fn large_cluster_is_queried_16_nodes_at_a_time() {
    let rig = &mut Cluster::new(&[1; 19]).nodes[0];
    let operator = send(rig, "/status/cluster");
    for expected in [16, 2, 0] {
        let dials = rig.take_dials();
        assert_eq!(dials.len(), expected);
        for (node, conn) in dials {
            rig.serve(conn, |_| {
                http(
                    200,
                    json!({"boot": instance_id(node).0, "complete": true, "part": {}}).to_string(),
                )
            });
        }
    }
    assert_eq!(response(rig, operator).1["complete"], true);
}

#[test]
fn concurrent_cluster_queries_and_their_peer_requests_are_limited() {
    let mut cluster = Cluster::new(&[1; 3]);
    let rig = &mut cluster.nodes[0];
    let operators: Vec<At> = (0..32).map(|_| send(rig, "/status/cluster")).collect();
    assert_eq!(rig.dials.len(), 48);
    assert_eq!(get(rig, "/status/cluster").1["code"], "overloaded");
    rig.dials.clear();
    cluster.pass(Limits::default().status_remote_timeout);
    let rig = &mut cluster.nodes[0];
    for operator in operators {
        assert_eq!(response(rig, operator).1["missing"].as_array().unwrap().len(), 2);
    }
    send(rig, "/status/cluster");
    assert_eq!(rig.take_dials().len(), 2, "the slots are free again");
}

#[test]
fn the_node_parameter_selects_one_node() {
    let rig = &mut Cluster::new(&[1; 3]).nodes[0];
    assert_eq!(get(rig, "/status/cluster?node=n0").1["complete"], true);
    assert_eq!(get(rig, "/status/cluster?node=n9").1["code"], "unknown_node");
    send(rig, "/status/cluster?node=n2");
    assert_eq!(rig.take_dials().into_keys().collect::<Vec<_>>(), [2]);
}

#[test]
fn invalid_parameters_and_missing_tokens_are_refused() {
    let mut rig = Rig::new(1);
    for query in ["limit=0", "limit=x", "limit=1&limit=1", "a\"=1", "node=%", "node=", "limit"] {
        let (status, body) = get(&mut rig, &format!("/status/cluster?{query}"));
        assert_eq!((status, &body["code"]), (400, &json!("invalid_query")), "{query}");
    }
    assert_eq!(get(&mut rig, "/status/part/cluster").0, 404);
    let mut rig = Rig::with(1, |config| config.token_ports = vec![Port::Admin]);
    assert_eq!(get(&mut rig, "/status/cluster").0, 401);
}
