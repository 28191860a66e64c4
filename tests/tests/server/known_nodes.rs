//! Missing nodes in warnings and problems, and how to forget them (`spec/known-nodes.md`).

use crate::server::isolation::joining;
use crate::server::kit::Agent;
use crate::server::mesh::{Mesh, address};
use crate::server::problems::lines;
use pico_core::Machine as _;
use pico_core::event::Event;
use pico_core::host::{Fault, Host as _, Input};
use serde_json::{Value, json};

fn managed_mesh(count: usize) -> Mesh {
    Mesh::with(&vec![0; count], |node| node.management = true)
}

/// Returns two nodes of which the second has died.
fn bereaved() -> Mesh {
    let mut mesh = managed_mesh(2);
    mesh.nodes.pop();
    mesh.pass(40);
    mesh
}

fn problems(mesh: &mut Mesh) -> Vec<String> {
    lines(&mesh.request(0, "GET /status/problems").1)
}

fn is_uncertain(response: &Value) -> bool {
    response["warning_codes"].to_string().contains("nodes_unreachable")
}

#[test]
fn every_read_names_a_dead_node() {
    let mut mesh = bereaved();
    for path in ["/tenants", "/tenants/acme", "/rules", "/status/endpoints", "/status/revocations"]
    {
        let (_, response) = mesh.request(0, &format!("GET {path}"));
        assert!(is_uncertain(&response), "{path}: {response}");
        assert!(response["warnings"].to_string().contains("n1 is dead"), "{path}: {response}");
    }
    assert_eq!(problems(&mut mesh), ["node_dead n1"]);
    let sample = r#"pico_problems{kind="node_dead",severity="error",reason=""}"#;
    assert_eq!(mesh.metric(0, sample), 1);
}

#[test]
fn a_forgotten_node_causes_no_warning_and_no_problem() {
    for name in ["n1".to_owned(), address(1).to_string()] {
        let mut mesh = bereaved();
        // The repetition succeeds too.
        for _ in 0..2 {
            let (status, response) = mesh.request(0, &format!("DELETE /nodes/{name}"));
            assert!(status == 200 && !is_uncertain(&response), "{response}");
        }
        for line in ["GET /tenants", "POST /revocations?subject=ann"] {
            assert!(!is_uncertain(&mesh.request(0, line).1), "{line}");
        }
        assert_eq!(problems(&mut mesh), [""; 0]);
        assert_eq!(mesh.request(0, "GET /status/cluster").1["missing"], json!([]));
        assert!(!mesh.metrics(0).contains("pico_problems{"));
    }
}

#[test]
fn a_request_without_an_agent_is_explained_with_the_missing_nodes() {
    let mut mesh = Mesh::with(&[0, 0], |node| {
        node.management = true;
        node.history = Some(pico_core::internal::history::Options::default());
    });
    mesh.nodes.pop();
    mesh.pass(40);
    // A name that no agent has served has another explanation.
    let agent = Agent::online(&mut mesh.nodes[0], 0, "shop");
    mesh.pass(1);
    mesh.nodes[0].lose(agent.at);
    mesh.pass(3);
    let request = "GET / HTTP/1.1\r\nhost: x\r\nx-pico-endpoint: shop\r\nx-request-id: r\r\n\r\n";
    mesh.nodes[0].ask(0, request);
    mesh.pass(3);
    let names_missing_nodes = |mesh: &mut Mesh| {
        let (_, found) = mesh.request(0, "GET /status/requests/r");
        assert_eq!(found["requests"][0]["cause"], "no_upstream", "{found}");
        found["requests"][0]["remedy"].to_string().contains("missing nodes")
    };
    assert!(names_missing_nodes(&mut mesh));
    assert_eq!(mesh.request(0, "DELETE /nodes/n1").0, 200);
    assert!(!names_missing_nodes(&mut mesh));
}

#[test]
fn only_a_missing_node_can_be_forgotten() {
    let mut mesh = bereaved();
    assert_eq!(mesh.request(0, "DELETE /nodes/n0").0, 409);
    let (status, error) = mesh.request(0, "DELETE /nodes/n7");
    assert!(status == 404 && error.to_string().contains("the missing nodes are n1"), "{error}");
    assert_eq!(problems(&mut mesh), ["node_dead n1"]);
}

#[test]
fn a_node_that_has_left_is_not_missing() {
    let mut mesh = managed_mesh(2);
    mesh.nodes[1].drain();
    mesh.pass(40);
    assert!(!is_uncertain(&mesh.request(0, "GET /tenants").1));
    assert_eq!(problems(&mut mesh), [""; 0]);
}

/// Only datagrams pass between the nodes of a mesh.
#[test]
fn a_node_that_is_unreachable_over_tcp_is_named_after_five_seconds() {
    let mut mesh = managed_mesh(2);
    let (_, receipt) = mesh.request(0, "POST /revocations?subject=ann");
    assert!(is_uncertain(&receipt), "{receipt}");
    mesh.pass(6);
    assert_eq!(problems(&mut mesh), ["node_unreachable n1"]);
    let (_, read) = mesh.request(0, "GET /status/revocations");
    assert!(read["warnings"].to_string().contains("n1 is unreachable over TCP"), "{read}");
}

/// The driver reports a failed handshake as a reset.
#[test]
fn a_node_that_rejects_the_handshake_is_reported_with_the_cluster_keys() {
    let mut mesh = managed_mesh(2);
    mesh.fault = Fault::Reset;
    mesh.request(0, "POST /revocations?subject=ann");
    mesh.pass(6);
    let (_, list) = mesh.request(0, "GET /status/problems");
    assert_eq!(lines(&list), ["node_unreachable handshake n1"]);
    assert!(list["problems"][0]["hint"].to_string().contains("cluster.keys"), "{list}");
    mesh.fault = Fault::Refused;
    mesh.pass(2);
    assert_eq!(problems(&mut mesh), ["node_unreachable n1"]);
}

#[test]
fn an_isolated_node_warns_about_an_empty_result() {
    let mut mesh = joining(1, &[address(1)], Fault::Refused);
    let (status, response) = mesh.request(0, "GET /status/endpoints");
    assert!(status == 200 && is_uncertain(&response), "{response}");
}

#[test]
fn removing_a_revocation_that_does_not_exist_warns_about_a_dead_node() {
    let (status, response) = bereaved().request(0, "DELETE /revocations?subject=ann");
    assert!(status == 404 && is_uncertain(&response), "{response}");
}

#[test]
fn a_seed_that_has_left_is_missing_only_if_it_could_be_running() {
    for (fault, is_missing) in [(Fault::Refused, false), (Fault::TimedOut, true)] {
        let mut mesh = joining(2, &[address(1)], fault);
        mesh.nodes[1].drain();
        mesh.pass(10);
        mesh.nodes.pop();
        mesh.pass(30);
        assert!(!is_uncertain(&mesh.request(0, "GET /status/endpoints").1), "{fault:?}");
        mesh.pass(90);
        let (_, response) = mesh.request(0, "GET /status/endpoints");
        assert_eq!(is_uncertain(&response), is_missing, "{response}");
    }
}

/// Returns the previous and the new address of each takeover that a node has logged.
fn takeovers(mesh: &mut Mesh, node: usize) -> Vec<[std::net::SocketAddr; 2]> {
    let mut found = Vec::new();
    while let Some(event) = mesh.nodes[node].node.poll_event() {
        if let Event::NodeIdTakenOver { previous, successor, .. } = event {
            found.push([previous, successor]);
        }
    }
    found
}

fn silent_seed(mesh: &mut Mesh) -> Option<Value> {
    let (_, list) = mesh.request(0, "GET /status/problems");
    list["problems"].as_array()?.iter().find(|it| it["kind"] == "seed_silent").cloned()
}

#[test]
fn a_seed_whose_id_was_taken_over_is_reported_with_both_addresses() {
    let mut mesh = joining(2, &[address(1)], Fault::Refused);
    mesh.add("n1");
    mesh.pass(5);
    for survivor in [0, 2] {
        assert_eq!(takeovers(&mut mesh, survivor), [[address(1), address(2)]], "{survivor}");
    }
    mesh.pass(60);
    let problem = silent_seed(&mut mesh).unwrap();
    for part in [address(1).to_string(), address(2).to_string(), "cluster.node-id".into()] {
        assert!(problem["hint"].to_string().contains(&part), "{problem}");
    }
}

#[test]
fn a_seed_whose_name_follows_it_to_a_new_address_is_not_a_problem() {
    let mut mesh = joining(2, &[address(1)], Fault::Refused);
    mesh.add("n1");
    mesh.pass(40);
    assert_eq!(silent_seed(&mut mesh), None);
    let rig = &mut mesh.nodes[0];
    let ask = rig.lookups[rig.lookups.len() - 1];
    rig.node.handle(rig.now, Input::Resolved { ask, result: Ok(vec![address(2)]) });
    mesh.pass(40);
    assert_eq!(silent_seed(&mut mesh), None);
}

#[test]
fn a_restart_at_a_new_address_after_a_shutdown_is_not_a_takeover() {
    let mut mesh = joining(2, &[address(1)], Fault::Refused);
    mesh.nodes[1].drain();
    mesh.pass(10);
    mesh.add("n1");
    mesh.pass(70);
    assert!(takeovers(&mut mesh, 0).is_empty());
    assert_eq!(silent_seed(&mut mesh), None);
}
