//! The status, the problems and the refusals describe the access that is enforced.
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::connections::inherit::{PASSWORD, node, set_file, visit, warns};
use crate::node::connections::tcp_tokens::tcp_agent;
use crate::node::kit::{Agent, Rig};
use crate::node::management_kit::ok;
use pico_core::host::Port;
use pico_core::internal::agent::AccessReport;
use pico_core::log_event::{LogEvent, Refuser, Restriction};
use serde_json::{Value, json};
use std::time::Duration;

fn online(rig: &mut Rig, protection: &str) -> Agent {
    let headers = [("x-pico-access", "1"), ("x-pico-protection", protection)];
    Agent::open(rig, 0, Port::Upstream, "/pico/v1/listener/acme-a", headers)
}

fn restrict(rig: &mut Rig, agent: &mut Agent, restrictions: &[Restriction]) {
    let mut report = AccessReport::default();
    report.restrictions = restrictions.into();
    agent.tunnel.send_access_report(&report);
    agent.pump(rig);
}

fn access(rig: &mut Rig) -> Value {
    ok(rig, "GET /status/traffic/endpoints/acme-a", "")["access"].take()
}

fn problems(rig: &mut Rig) -> Value {
    let all = ok(rig, "GET /status/problems", "");
    all["problems"].as_array().unwrap().iter().map(|problem| problem["kind"].clone()).collect()
}

#[test]
fn status_and_agent_receive_the_combination_of_all_rules() {
    let rig = &mut node(&[]);
    let path = "/pico/v1/listener/acme-a";
    let mut agent = Agent::open_undeclared(rig, 0, Port::Upstream, path, [("x-pico-access", "1")]);
    set_file(rig, &[("*", json!({"deny-networks": ["10.0.0.1"]}))]);
    ok(rig, "PUT /rules/acme-*", PASSWORD);
    ok(rig, "PUT /rules/acme-a", r#"{"methods": "GET", "public-paths": "/hook"}"#);
    assert_eq!(access(rig), json!(["password", "requests", "denylist", "public_paths"]));
    agent.pump(rig);
    let reported = agent.tunnel.take_access().unwrap().restrictions;
    assert_eq!(reported.into_iter().map(Restriction::name).collect::<Value>(), access(rig));
    assert_eq!(problems(rig), json!([]));
}

#[test]
fn restriction_of_an_agent_counts_only_if_all_replicas_have_it() {
    let rig = &mut node(&[]);
    let mut first = online(rig, "");
    restrict(rig, &mut first, &[Restriction::Networks]);
    assert_eq!([access(rig), problems(rig)], [json!(["networks"]), json!([])]);
    let mut second = online(rig, "");
    assert_eq!([access(rig), problems(rig)], [json!([]), json!(["access_differs"])]);
    restrict(rig, &mut second, &[Restriction::Networks]);
    assert_eq!([access(rig), problems(rig)], [json!(["networks"]), json!([])]);
}

#[test]
fn open_agent_beside_a_protected_one_is_a_problem() {
    for protection in ["password", "exclusive"] {
        let rig = &mut node(&[]);
        online(rig, protection);
        let open = online(rig, "");
        assert_eq!(problems(rig), json!(["open_standby"]));
        rig.lose(open.at);
        assert_eq!(problems(rig), json!([]));
    }
}

#[test]
fn dropped_and_ignored_passwords_are_problems() {
    let rig = &mut node(&[]);
    ok(rig, "PUT /rules/acme-*", PASSWORD);
    ok(rig, "PUT /rules/acme-a?confirm=true", r#"{"methods": "GET", "inherit": false}"#);
    assert_eq!(problems(rig), json!(["rule_gap"]));
    ok(rig, "PATCH /rules/acme-a", r#"{"access": "public"}"#);
    assert_eq!(problems(rig), json!([]));
    set_file(rig, &[("*", json!({"methods": ["GET"]}))]);
    assert_eq!(problems(rig), json!(["rule_overridden"]));
}

#[test]
fn dropped_token_is_a_problem() {
    let rig = &mut node(&[Port::Upstream]);
    ok(rig, "PUT /rules/acme-*", r#"{"access": "token"}"#);
    ok(rig, "PUT /rules/acme-a?confirm=true", r#"{"methods": "GET", "inherit": false}"#);
    assert_eq!(problems(rig), json!(["rule_gap"]));
}

#[test]
fn dropped_allowlist_is_a_problem() {
    let rig = &mut node(&[]);
    ok(rig, "PUT /rules/acme-*", r#"{"networks": "10.0.0.0/8"}"#);
    ok(rig, "PUT /rules/acme-a?confirm=true", r#"{"methods": "GET", "inherit": false}"#);
    assert_eq!(problems(rig), json!(["rule_gap"]));
    ok(rig, "PATCH /rules/acme-a", r#"{"networks": "192.0.2.7"}"#);
    assert_eq!(problems(rig), json!([]));
}

#[test]
fn exception_for_a_tcp_endpoint_is_a_problem_only_once_it_serves_http() {
    let rig = &mut node(&[]);
    ok(rig, "PUT /rules/acme-*", PASSWORD);
    ok(rig, "PUT /rules/acme-a?confirm=true", r#"{"inherit": false}"#);
    assert_eq!(problems(rig), json!([]));
    online(rig, "");
    assert_eq!(problems(rig), json!(["rule_gap"]));
}

#[test]
fn rule_that_locks_the_owner_out_of_a_private_endpoint_says_so() {
    let locks_out =
        |rig: &mut Rig, line: &str, rule: &str| warns(&ok(rig, line, rule), "owner_locked_out");
    let rig = &mut node(&[Port::Upstream]);
    tcp_agent(rig, "tcp/private");
    assert!(!locks_out(rig, "PUT /rules/acme-*", PASSWORD));
    assert!(locks_out(rig, "PATCH /rules/acme-*", r#"{"methods": "GET"}"#));
    assert_eq!([access(rig)[0].take(), problems(rig)], [json!("blocked"), json!(["blocked"])]);
    assert!(!locks_out(rig, "PUT /rules/acme-a?confirm=true", r#"{"inherit": false}"#));
    assert_eq!([access(rig), problems(rig)], [json!(["token", "private"]), json!([])]);
    assert!(locks_out(rig, "DELETE /rules/acme-a", ""));

    ok(rig, "DELETE /rules/acme-*?confirm=true", "");
    assert!(locks_out(rig, "PUT /rules/acme-a", PASSWORD));
    assert_eq!([access(rig)[0].take(), problems(rig)], [json!("blocked"), json!(["blocked"])]);
}

#[test]
fn refusal_names_the_rule_and_the_key() {
    let mut diagnoses = std::collections::BTreeSet::new();
    for (wide, key) in [
        (r#"{"deny-networks": "192.0.2.7"}"#, "deny-networks"),
        (r#"{"networks": "10.0.0.1"}"#, "networks"),
        (r#"{"paths": "/a"}"#, "paths"),
        (r#"{"methods": "PUT"}"#, "methods"),
        (PASSWORD, "users"),
    ] {
        let rig = &mut node(&[]);
        online(rig, "");
        ok(rig, "PUT /rules/acme-*", wide);
        ok(rig, "PUT /rules/acme-a", r#"{"methods": "GET"}"#);
        visit(rig, "GET /", "x-request-id: refused\r\n");
        rig.pass(Duration::from_secs(2));
        let request = &ok(rig, "GET /status/requests/refused", "")["requests"][0];
        assert_eq!([&request["refused_by"], &request["refused_key"]], ["rule acme-*", key]);
        assert!(diagnoses.insert(request["diagnosis"].to_string()), "each key has its own cause");
        let refuser = Some(Refuser { name: "rule acme-*".into(), key: Some(key) });
        assert!(rig.log_events.iter().any(|event| {
            matches!(event, LogEvent::Request(logged)
                if logged.refused_by.as_deref() == refuser.as_ref())
        }));
    }
}

#[test]
fn rules_that_admit_nobody_are_reported_as_blocked() {
    let office = r#"{"networks": "10.0.0.0/8"}"#;
    for (wide, narrow, is_blocked) in [
        (office, r#"{"networks": "192.0.2.7"}"#, true),
        (office, r#"{"networks": "10.0.0.1"}"#, false),
        (office, r#"{"deny-networks": ["10.0.0.0/9", "10.128.0.0/9"]}"#, true),
        (office, r#"{"deny-networks": ["10.0.0.0/9", "10.192.0.0/10"]}"#, false),
        (r#"{"methods": "PUT"}"#, r#"{"methods": "POST"}"#, true),
        (r#"{"methods": "PUT"}"#, r#"{"methods": ["POST", "PUT"]}"#, false),
    ] {
        let rig = &mut node(&[]);
        online(rig, "");
        ok(rig, "PUT /rules/acme-*", wide);
        ok(rig, "PUT /rules/acme-a", narrow);
        assert_eq!(access(rig)[0] == "blocked", is_blocked, "{narrow}");
    }
}

#[test]
fn rule_change_names_the_tcp_endpoint_that_it_opens() {
    for (name, rule, text) in [
        ("acme-*", r#"{"access": "public"}"#, "CONNECT acme-a: token -> anyone"),
        ("acme-a", PASSWORD, "CONNECT acme-a: token -> password"),
    ] {
        for (suffix, is_opened) in [("tcp", true), ("tcp/private", false)] {
            let rig = &mut node(&[Port::Upstream]);
            tcp_agent(rig, suffix);
            let response = ok(rig, &format!("PUT /rules/{name}"), rule).to_string();
            assert_eq!(response.contains(text), is_opened, "{response}");
        }
    }
}

#[test]
fn lost_bans_and_passwords_are_named() {
    let rig = &mut node(&[]);
    online(rig, "");
    ok(rig, "PUT /rules/acme-*", PASSWORD);
    ok(rig, "PUT /rules/acme-a", r#"{"deny-networks": ["10.0.0.1", "192.0.2.7"]}"#);
    let response = ok(rig, "PUT /rules/acme-a?confirm=true", r#"{"deny-networks": "10.0.0.0/8"}"#);
    assert!(response.to_string().contains("covers 192.0.2.7/32"), "{response}");
    let response = ok(rig, "DELETE /rules/acme-*?confirm=true", "");
    assert!(response.to_string().contains("acme-a: password -> anyone"), "{response}");
    assert!(warns(&response, "credentials_changed"), "{response}");
}
