//! Missing nodes in warnings and problems, and how to forget them (`spec/admin.md`).

use crate::node::api::problems::lines;
use crate::node::control_plane::isolation::joining;
use crate::node::kit::{Agent, Cluster, address, gossip_settings, seed};
use pico_core::host::Fault;
use pico_sim::defaults;
use serde_json::{Value, json};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

fn two_nodes() -> Cluster {
    Cluster::with_clocks(&[0, 0], |_| {})
}

/// Returns two nodes of which the second has died.
fn bereaved() -> Cluster {
    let mut cluster = two_nodes();
    cluster.kill(1);
    cluster.pass(SECOND * 40);
    cluster
}

fn problems(cluster: &mut Cluster) -> Vec<String> {
    lines(&cluster.request(0, "GET /status/problems").1)
}

fn is_uncertain(response: &Value) -> bool {
    response["warning_codes"].to_string().contains("nodes_unreachable")
}

#[test]
fn every_read_names_a_dead_node() {
    let mut cluster = bereaved();
    for path in ["/tenants", "/tenants/acme", "/rules", "/status/endpoints", "/status/revocations"]
    {
        let (_, response) = cluster.request(0, &format!("GET {path}"));
        assert!(is_uncertain(&response), "{path}: {response}");
        assert!(response["warnings"].to_string().contains("n1 is dead"), "{path}: {response}");
    }
    assert_eq!(problems(&mut cluster), ["node_dead n1"]);
    let sample = r#"pico_problems{kind="node_dead",severity="error",reason=""}"#;
    assert_eq!(cluster.metric(0, sample), 1);
}

#[test]
fn a_forgotten_node_causes_no_warning_and_no_problem() {
    for name in ["n1".to_owned(), address(1).to_string()] {
        let mut cluster = bereaved();
        // The repetition succeeds too.
        for _ in 0..2 {
            let (status, response) = cluster.request(0, &format!("DELETE /nodes/{name}"));
            assert!(status == 200 && !is_uncertain(&response), "{response}");
        }
        for line in ["GET /tenants", "POST /revocations?subject=ann"] {
            assert!(!is_uncertain(&cluster.request(0, line).1), "{line}");
        }
        assert_eq!(problems(&mut cluster), [""; 0]);
        assert_eq!(cluster.request(0, "GET /status/cluster").1["missing"], json!([]));
        assert!(!cluster.metrics(0).contains("pico_problems{"));
    }
}

#[test]
fn a_request_without_an_agent_is_explained_with_the_missing_nodes() {
    let mut cluster = bereaved();
    // A name that no agent has served has another explanation.
    let agent = Agent::online(&mut cluster.nodes[0], 0, "shop");
    cluster.pass(SECOND);
    cluster.nodes[0].lose(agent.at);
    cluster.pass(SECOND * 3);
    let request = "GET / HTTP/1.1\r\nhost: x\r\nx-pico-endpoint: shop\r\nx-request-id: r\r\n\r\n";
    cluster.nodes[0].ask(0, request);
    cluster.pass(SECOND * 3);
    let names_missing_nodes = |cluster: &mut Cluster| {
        let (_, found) = cluster.request(0, "GET /status/requests/r");
        assert_eq!(found["requests"][0]["cause"], "no_upstream", "{found}");
        found["requests"][0]["remedy"].to_string().contains("missing nodes")
    };
    assert!(names_missing_nodes(&mut cluster));
    assert_eq!(cluster.request(0, "DELETE /nodes/n1").0, 200);
    assert!(!names_missing_nodes(&mut cluster));
}

#[test]
fn only_a_missing_node_can_be_forgotten() {
    let mut cluster = bereaved();
    assert_eq!(cluster.request(0, "DELETE /nodes/n0").0, 409);
    let (status, error) = cluster.request(0, "DELETE /nodes/n7");
    assert!(status == 404 && error.to_string().contains("the missing nodes are n1"), "{error}");
    assert_eq!(problems(&mut cluster), ["node_dead n1"]);
}

#[test]
fn dead_node_is_not_missing_once_another_has_its_address() {
    let mut cluster = bereaved();
    let mut settings = gossip_settings(7);
    settings.addr = address(1);
    let mut config = defaults::node_config(settings);
    config.seeds = vec![seed(0)];
    cluster.start(1, config);
    cluster.pass(SECOND * 10);
    assert_eq!(cluster.request(0, "GET /status/cluster").1["missing"], json!([]));
}

#[test]
fn a_node_that_has_left_is_not_missing() {
    let mut cluster = two_nodes();
    cluster.nodes[1].drain();
    cluster.pass(SECOND * 40);
    assert!(!is_uncertain(&cluster.request(0, "GET /tenants").1));
    assert_eq!(problems(&mut cluster), [""; 0]);
}

#[test]
fn a_node_that_is_unreachable_over_tcp_is_named_after_five_seconds() {
    let mut cluster = two_nodes();
    cluster.shut.insert(1);
    let (_, receipt) = cluster.request(0, "POST /revocations?subject=ann");
    assert!(is_uncertain(&receipt), "{receipt}");
    cluster.pass(SECOND * 6);
    assert_eq!(problems(&mut cluster), ["node_unreachable n1"]);
    let (_, list) = cluster.request(0, "GET /status/problems");
    assert!(list["problems"][0]["hint"].to_string().contains("gossip.advertise-addr"), "{list}");
    let (_, read) = cluster.request(0, "GET /status/revocations");
    assert!(read["warnings"].to_string().contains("n1 is unreachable over TCP"), "{read}");
}

/// The driver reports a failed handshake as a reset.
#[test]
fn a_node_that_rejects_the_handshake_is_reported_with_the_cluster_keys() {
    let mut cluster = two_nodes();
    cluster.shut.insert(1);
    cluster.fault = Some(Fault::Reset);
    cluster.request(0, "POST /revocations?subject=ann");
    cluster.pass(SECOND * 6);
    let (_, list) = cluster.request(0, "GET /status/problems");
    assert_eq!(lines(&list), ["node_unreachable handshake n1"]);
    assert!(list["problems"][0]["hint"].to_string().contains("cluster.keys"), "{list}");
    cluster.fault = Some(Fault::Refused);
    cluster.pass(SECOND * 2);
    assert_eq!(problems(&mut cluster), ["node_unreachable n1"]);
}

#[test]
fn an_isolated_node_warns_about_an_empty_result() {
    let mut cluster = joining(1, &[address(1)], Fault::Refused);
    let (status, response) = cluster.request(0, "GET /status/endpoints");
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
        let mut cluster = joining(2, &[address(1)], fault);
        cluster.nodes[1].drain();
        cluster.pass(SECOND * 10);
        cluster.kill(1);
        cluster.pass(SECOND * 30);
        assert!(!is_uncertain(&cluster.request(0, "GET /status/endpoints").1), "{fault:?}");
        cluster.pass(SECOND * 90);
        let (_, response) = cluster.request(0, "GET /status/endpoints");
        assert_eq!(is_uncertain(&response), is_missing, "{response}");
    }
}
