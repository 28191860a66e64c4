//! How a node enforces managed rules and domains (`spec/management.md`).
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::api::domains::public_node;
use crate::node::control_plane::snapshot::rules;
use crate::node::kit::{Agent, At, Rig, instance_id};
use crate::node::management_kit::{node, ok};
use pico_core::host::{Address, ConnectionInfo, Input, Port};
use pico_core::internal::server::{ToControlPlane, ToWorker};
use pico_core::node::Message;
use std::sync::Arc;

const CLOSED: &str = r#"{"networks": ["10.0.0.0/8"]}"#;
const CONNECT: &str = "CONNECT acme-api:1 HTTP/1.1\r\nhost: acme-api:1\r\n\r\n";

fn get(host: &str) -> String {
    format!("GET / HTTP/1.1\r\nhost: {host}\r\n\r\n")
}

fn status(rig: &mut Rig, client: At) -> u16 {
    rig.text(client)[9..12].parse().unwrap()
}

fn ask(rig: &mut Rig, request: &str) -> u16 {
    let client = rig.ask(1, request);
    status(rig, client)
}

#[test]
fn rule_applies_to_a_request_that_already_waits_on_an_open_connection() {
    let rig = &mut node(0);
    let mut agent = Agent::online(rig, 0, "acme-api");
    ok(rig, "PUT /domains/shop.example.org", r#"{"endpoint": "acme-api"}"#);
    let client = rig.ask(1, &get("Shop.Example.org.:80").repeat(2));
    agent.called(rig);
    ok(rig, "PUT /rules/acme-*", CLOSED);
    assert_eq!(rig.text(client).matches("HTTP/1.1 403").count(), 2);
    assert_eq!(ask(rig, CONNECT), 403);

    ok(
        rig,
        "PUT /rules/acme-api?confirm=true",
        r#"{"users": {"ann": "secret"}, "inherit": false}"#,
    );
    rig.receive(client, get("shop.example.org").as_bytes());
    assert_eq!(status(rig, client), 401);
}

#[test]
fn values_are_split_and_cleaned_as_in_flags() {
    let rig = &mut node(0);
    let rule = ok(rig, "PUT /rules/a", r#"{"allow": "“@x.org”, group:a,b", "methods": "get|put"}"#);
    assert_eq!(rule["allow"], serde_json::json!(["*@x.org", "group:a,b"]));
    assert_eq!(rule["methods"], serde_json::json!(["GET", "PUT"]));
    assert!(rule["warnings"].to_string().contains("group:a,b"), "{rule}");
    assert_eq!(
        ok(rig, "PUT /rules/a?confirm=true", r#"{"users": ["“ann:x”"]}"#)["users"][0],
        "ann"
    );
}

#[test]
fn rule_that_only_denies_networks_applies_in_addition_to_other_rules() {
    let (password, all) = (r#"{"users": ["ann:x"]}"#, r#"{"deny-networks": "0.0.0.0/0"}"#);
    for (wide, own, expected) in [
        (password, r#"{"deny-networks": "203.0.113.5"}"#, 401),
        (password, all, 403),
        (all, password, 403),
    ] {
        let rig = &mut public_node(0);
        ok(rig, "PUT /rules/acme-*", wide);
        ok(rig, "PUT /rules/acme-x", own);
        assert_eq!(ask(rig, &get("acme-x.pico.test")), expected, "{wide} {own}");
    }
}

#[test]
fn public_paths_and_preflights_need_no_credentials() {
    const PREFLIGHT: &str = "origin: https://a.test\r\naccess-control-request-method: PUT\r\n";
    let rig = &mut node(0);
    let rule = r#"{"users": {"ann": "secret"}, "methods": ["GET", "PUT"],
        "public-paths": "/hooks/*", "cors-preflight": true}"#;
    ok(rig, "PUT /rules/a", rule);
    ok(rig, "PUT /rules/b", r#"{"users": {"ann": "secret"}}"#);
    ok(rig, "PUT /rules/c", r#"{"networks": "10.0.0.0/8", "public-paths": "/*"}"#);
    // An admitted request gets 502, because there is no agent.
    for (host, line, headers, expected) in [
        ("a", "GET /hooks/new", "", 502),
        ("a", "GET /hooks", "", 401),
        ("a", "GET /hooks/%2e%2e/admin", "", 401),
        ("a", "GET /admin?/hooks/", "x-forwarded-uri: /hooks/new\r\n", 401),
        ("a", "DELETE /hooks/new", "", 405),
        ("a", "OPTIONS /api", PREFLIGHT, 502),
        ("a", "OPTIONS /api", &format!("{PREFLIGHT}content-length: 2\r\n"), 405),
        ("a", "OPTIONS /api", "origin: https://a.test\r\n", 405),
        ("a", "GET /api", PREFLIGHT, 401),
        ("b", "OPTIONS /api", PREFLIGHT, 401),
        ("c", "GET /", "", 403),
    ] {
        let request = format!("{line} HTTP/1.1\r\nhost: {host}.x\r\n{headers}\r\n");
        assert_eq!(ask(rig, &request), expected, "{request}");
    }
}

#[test]
fn public_path_receives_neither_the_password_nor_override_headers() {
    let rig = &mut node(0);
    let agent = Agent::online(rig, 0, "a");
    ok(rig, "PUT /rules/a", r#"{"users": {"ann": "secret"}, "public-paths": "/hook"}"#);
    // The first value is `ann:secret`.
    for (value, is_forwarded) in [("Basic YW5uOnNlY3JldA==", false), ("Bearer app", true)] {
        let headers = format!("authorization: {value}\r\nx-original-url: /admin\r\n");
        rig.ask(1, &format!("GET /hook HTTP/1.1\r\nhost: a.x\r\n{headers}\r\n"));
        let sent = rig.text(agent.at);
        assert!(sent.contains("/hook") && !sent.contains("/admin"), "{sent}");
        assert_eq!(sent.contains(value), is_forwarded, "{sent}");
    }
}

#[test]
fn exempt_preflight_receives_only_the_cors_headers() {
    let rig = &mut node(0);
    let mut agent = Agent::online(rig, 0, "a");
    ok(rig, "PUT /rules/a", r#"{"users": {"ann": "secret"}, "cors-preflight": true}"#);
    let headers = "host: a.x\r\norigin: https://b.x\r\naccess-control-request-method: PUT\r\n";
    let client = rig.ask(1, &format!("OPTIONS / HTTP/1.1\r\n{headers}\r\n"));
    let (stream, _) = agent.called(rig);
    let fields = [("access-control-allow-origin", "*"), ("etag", "1"), ("content-length", "6")];
    agent.respond(rig, stream, &fields, false);
    let response = rig.text(client).to_ascii_lowercase();
    assert!(response.contains("access-control-allow-origin") && !response.contains("etag"));
    assert!(response.contains("content-length: 0\r\n"), "{response}");
    rig.receive(client, get("a.x").as_bytes());
    assert_eq!(status(rig, client), 401);
}

#[test]
fn file_takes_precedence_and_its_reload_keeps_the_managed_rules() {
    let rig = &mut node(0);
    ok(rig, "PUT /rules/web", r#"{"networks": "10.0.0.0/8", "inherit": false}"#);
    ok(rig, "PUT /rules/acme", CLOSED);
    ok(rig, "PUT /domains/a.example.org", r#"{"endpoint": "acme"}"#);
    rig.write_to(
        Address::Node,
        Message::ControlPlane(ToControlPlane::Rules(rules(&["*.example.org"], &[]))),
    );
    let found = ["web.x", "a.example.org", "acme.x"].map(|host| ask(rig, &get(host)));
    assert_eq!(found, [401, 401, 403]);
    assert_eq!(ok(rig, "GET /domains/a.example.org", "")["status"], "failed");
}

#[test]
fn passthrough_selects_by_a_managed_domain_and_checks_the_networks() {
    let rig = &mut node(0);
    ok(rig, "PUT /rules/db", r#"{"passthrough": true, "networks": ["10.0.0.0/8"]}"#);
    ok(rig, "PUT /domains/a.example.org", r#"{"endpoint": "db"}"#);
    assert_eq!(ask(rig, &get("a.example.org")), 421);
    let mut info = ConnectionInfo::default();
    info.endpoint = rig.node.snapshot().rules.select_passthrough(None, "a.example.org");
    rig.accept_with(0, Port::Proxy, info);
    assert!(
        rig.log_events.iter().any(|it| matches!(it, pico_core::log_event::LogEvent::Denied { .. }))
    );
}

#[test]
fn clients_are_refused_while_their_tenant_is_suspended_or_the_node_is_pending() {
    let rig = &mut node(0);
    let requests = [&*get("acme-api.x"), CONNECT, &*get("acme2.x")];
    ok(rig, "PUT /tenants/acme", r#"{"suspended": true}"#);
    assert_eq!(requests.map(|it| ask(rig, it)), [403, 403, 502]);
    ok(rig, "DELETE /tenants/acme?confirm=true", "");
    assert_eq!(requests.map(|it| ask(rig, it)), [502, 407, 502]);

    let mut snapshot = Arc::clone(rig.node.snapshot());
    Arc::make_mut(&mut Arc::make_mut(&mut snapshot).registry).is_pending = true;
    rig.input(1, Input::Letter(Message::Worker(ToWorker::Snapshot(snapshot))));
    assert_eq!(requests.map(|it| ask(rig, it)), [503; 3]);
}

#[test]
fn only_the_affected_agents_receive_new_urls_and_access_reports() {
    let rig = &mut public_node(0);
    let [own, other] = ["acme-api", "acme2"].map(|id| {
        let path = format!("/pico/v1/listener/{id}");
        Agent::open(rig, 1, Port::Upstream, &path, [("x-pico-access", "1")])
    });
    ok(rig, "PUT /domains/shop.example.org", r#"{"endpoint": "acme-api"}"#);
    assert!(rig.text(own.at).contains("https://shop.example.org"));
    for rule in ["PUT /rules/acme-*", "DELETE /rules/acme-*?confirm=true", "PUT /rules/acme-api"] {
        ok(rig, rule, CLOSED);
        assert!(!rig.bytes(own.at).is_empty(), "{rule}");
    }
    assert_eq!(rig.text(other.at), "");
}

#[test]
fn entry_node_that_does_not_enforce_rules_reaches_only_endpoints_without_one() {
    let rig = &mut node(0);
    ok(rig, "PUT /rules/a", CLOSED);
    let mut agents = ["a", "b"].map(|id| (id, Agent::online(rig, 0, id)));
    for (header, expected) in [("x-other", [0, 1]), ("x-pico-objects", [1, 1])] {
        let headers = [("x-pico-security-level", "3"), (header, "1")];
        let mut link = Agent::link_with(rig, 0, instance_id(8), &headers);
        let calls = agents.each_mut().map(|(id, agent)| {
            link.call(rig, &[("x-pico-endpoint", id)]);
            agent.pump(rig);
            agent.called.drain(..).count()
        });
        assert_eq!(calls, expected);
    }
}
