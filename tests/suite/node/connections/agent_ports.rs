//! A port that an agent has requested leads only to agents that declare it (`spec/management.md`).
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::api::ports::ported;
use crate::node::deployment::{Deployment, OFFICE, STRANGER, listener};
use crate::node::kit::Rig;
use crate::node::kit::admin::response;
use crate::node::management_kit::{UNIX, exchange, ok, send};
use serde_json::{Value, json};
use std::time::Duration;

const DB: &str = "acme-db";
const GOSSIP_TIME: Duration = Duration::from_secs(2);

/// Requests a port for the endpoint `a`, as an agent does.
fn request(rig: &mut Rig, protocol: &str) -> Value {
    let body = json!({ "endpoint": "a", "protocols": protocol }).to_string();
    let at = send(rig, "POST /ports", "x-pico-public-port: 1\r\n", &body);
    response(rig, at).1
}

fn audience(site: &mut Deployment) -> Value {
    let mut explanation = site.ok("GET /status/access?url=tcp://example.com:100", "");
    explanation["addresses"][0]["audience"].take()
}

#[test]
fn port_refuses_clients_once_its_agent_runs_without_the_flag() {
    for (nodes, protocol) in [(1, "tcp"), (1, "udp"), (2, "tcp"), (2, "udp")] {
        let mut site = Deployment::new(nodes);
        let first = site.start(listener(DB, &format!("{protocol} port office")));
        site.pass(GOSSIP_TIME);
        assert_eq!(site.visit_port(OFFICE, DB, protocol), Some(first));
        assert_eq!(site.visit_port(STRANGER, DB, protocol), None);
        site.stop(first);
        // Neither a rule nor the agent's other declarations stand in for the flag.
        site.ok("PUT /rules/acme-db", r#"{"access": "public"}"#);
        for flags in ["", "office", "public"] {
            let agent = site.start(listener(DB, &format!("{protocol} {flags}")));
            site.pass(GOSSIP_TIME);
            assert_eq!(site.visit_port(OFFICE, DB, protocol), None, "{protocol} {flags}");
            site.stop(agent);
        }
        let last = site.start(listener(DB, &format!("{protocol} port")));
        site.pass(GOSSIP_TIME);
        assert_eq!(site.visit_port(STRANGER, DB, protocol), Some(last));
    }
}

#[test]
fn reload_without_the_key_ends_the_connections_of_the_port() {
    for protocol in ["tcp", "udp"] {
        let mut site = Deployment::new(1);
        let agent = site.start(listener(DB, &format!("{protocol} port office")));
        let (client, _) = site.open_port(OFFICE, DB, protocol);
        site.reload(agent, listener(DB, &format!("{protocol} port")));
        assert!(!site.cluster.nodes[0].closed.contains(&client));
        site.reload(agent, listener(DB, protocol));
        assert!(site.cluster.nodes[0].closed.contains(&client), "{protocol}");
        assert_eq!(site.visit_port(STRANGER, DB, protocol), None);
        site.reload(agent, listener(DB, &format!("{protocol} port")));
        site.pass(GOSSIP_TIME);
        assert_eq!(site.visit_port(STRANGER, DB, protocol), Some(agent));
    }
}

#[test]
fn all_clients_of_the_port_reach_the_replica_that_declares_it() {
    let mut site = Deployment::new(1);
    let other = site.start(listener(DB, "tcp office"));
    let declared = site.start(listener(DB, "tcp port"));
    for _ in 0..20 {
        assert_eq!(site.visit_port(OFFICE, DB, "tcp"), Some(declared));
    }
    let problems = site.ok("GET /status/problems", "");
    assert!(problems.to_string().contains("--public-port"), "{problems}");
    site.stop(declared);
    assert_eq!(site.visit_port(OFFICE, DB, "tcp"), None);
    site.ok("POST /ports", r#"{"endpoint": "acme-db"}"#);
    assert_eq!(site.visit_port(OFFICE, DB, "tcp"), Some(other));
}

#[test]
fn reports_follow_the_agents_declaration() {
    let mut site = Deployment::new(1);
    let first = site.start(listener(DB, "tcp port office"));
    assert_eq!(audience(&mut site), "some networks");
    site.reload(first, listener(DB, "tcp port"));
    assert_eq!(audience(&mut site), "anyone");
    assert_eq!(site.agents[first].access.restrictions, []);
    assert!(site.ok("GET /status/traffic/endpoints", "").to_string().contains(":100"));
    site.stop(first);
    assert_eq!(audience(&mut site), "anyone, if its agent has --public-port");
    let second = site.start(listener(DB, "tcp"));
    assert_eq!(audience(&mut site), "nobody");
    assert_eq!(site.agents[second].access.restrictions, [pico_core::log_event::Restriction::Token]);
    assert!(!site.ok("GET /status/traffic/endpoints", "").to_string().contains(":100"));
    assert!(site.ok("GET /status/problems", "").to_string().contains("--public-port"));
}

#[test]
fn port_is_listed_as_failed_while_its_agent_runs_without_the_flag() {
    let mut site = Deployment::new(1);
    let agent = site.start(listener(DB, "tcp port"));
    for (flags, status) in [("tcp", "failed"), ("tcp port", "active"), ("tcp", "failed")] {
        site.reload(agent, listener(DB, flags));
        site.pass(GOSSIP_TIME);
        assert_eq!(site.ok("GET /ports", "")["ports"][0]["status"], status, "{flags}");
    }
    assert_eq!(site.ok("POST /ports", r#"{"endpoint": "acme-db"}"#)["status"], "active");
}

#[test]
fn only_an_explicit_request_grants_a_protocol_and_no_agent_takes_that_back() {
    let rig = &mut ported(0, 100);
    let port = request(rig, "tcp");
    assert_eq!(port["agent_protocols"], json!(["tcp"]));
    assert_eq!(ok(rig, "PUT /ports/100", &port.to_string())["etag"], port["etag"]);
    let port = ok(rig, "POST /ports", r#"{"endpoint": "a", "protocols": "udp"}"#);
    assert_eq!(port["agent_protocols"], json!(["tcp"]));
    assert_eq!(request(rig, "udp")["etag"], port["etag"]);
    let port = ok(rig, "POST /ports", r#"{"endpoint": "a"}"#);
    assert_eq!(port["agent_protocols"], json!([]));
    assert_eq!(request(rig, "tcp")["etag"], port["etag"]);
}

#[test]
fn merge_keeps_a_grant_only_if_both_sides_have_it() {
    let one = &mut ported(0, 100);
    let other = &mut ported(1, 100);
    request(one, "tcp");
    other.set_clock(UNIX + 100);
    ok(other, "POST /ports", r#"{"endpoint": "a"}"#);
    exchange(one, other);
    for rig in [one, other] {
        assert_eq!(ok(rig, "GET /ports/100", "")["agent_protocols"], json!(["tcp"]));
    }
}
