//! Restrictions add up: the rule key `inherit` (`spec/access.md`).
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::kit::Rig;
use crate::node::kit::admin::response;
use crate::node::management_kit::{call, exchange, managed, ok, send};
use pico_core::Seed;
use pico_core::endpoints::{EndpointPattern, Rules};
use pico_core::host::{Address, Port};
use pico_core::internal::rules::RuleKeys;
use pico_core::internal::server::ToControlPlane;
use pico_core::node::Message;
use pico_core::routing::Hosts;
use serde_json::{Value, json};
use std::sync::Arc;

pub(crate) const PASSWORD: &str = r#"{"users": ["ann:secret"]}"#;
pub(crate) const TOKEN: &str = "authorization: Bearer t\r\n";
const ANN: &str = "authorization: Basic YW5uOnNlY3JldA==\r\n";
const HOME: &str = "192.0.2.7:5";
const ABROAD: &str = "203.0.113.5:5";
/// The status of an admitted request, because there is no agent.
pub(crate) const ADMITTED: u16 = 502;

/// Returns a node on which the admin port and `ports` require tokens. Any token covers `acme*`.
pub(crate) fn node(ports: &[Port]) -> Rig {
    let tokens = [ports, &[Port::Admin]].concat();
    let mut rig = managed(Rig::with(1, |config| config.token_ports = tokens));
    rig.grant.as_mut().unwrap().endpoints = vec![EndpointPattern::parse("acme*").unwrap()];
    rig
}

/// Replaces the rules of the endpoints file.
pub(crate) fn set_file(rig: &mut Rig, file: &[(&str, Value)]) {
    let compile = |(pattern, keys): &(&str, Value)| {
        let mut keys: RuleKeys = serde_json::from_value(keys.clone()).unwrap();
        keys.validate(EndpointPattern::parse(pattern).unwrap(), false, true).unwrap()
    };
    let rules = Arc::new(Rules::new(file.iter().map(compile).collect(), Hosts::default()));
    rig.write_to(Address::Node, Message::ControlPlane(ToControlPlane::Rules(rules)));
}

fn visit_from(rig: &mut Rig, peer: &str, endpoint: &str, line: &str, headers: &str) -> u16 {
    let client = rig.accept_from(0, Port::Proxy, peer);
    let request = if line == "CONNECT" {
        format!("CONNECT {endpoint}:1 HTTP/1.1\r\nhost: {endpoint}:1\r\n{headers}\r\n")
    } else {
        format!("{line} HTTP/1.1\r\nhost: {endpoint}.x\r\n{headers}\r\n")
    };
    rig.receive(client, request.as_bytes());
    let status = rig.text(client)[9..12].parse().unwrap();
    rig.eof(client);
    status
}

/// Sends a request such as `GET /` or `CONNECT` to `acme-a`, and returns the status.
pub(crate) fn visit(rig: &mut Rig, line: &str, headers: &str) -> u16 {
    visit_from(rig, HOME, "acme-a", line, headers)
}

pub(crate) fn warns(response: &Value, code: &str) -> bool {
    response["warning_codes"].as_array().is_some_and(|codes| codes.contains(&json!(code)))
}

fn warns_about(response: &Value, endpoint: &str) -> bool {
    response["warnings"].to_string().contains(endpoint)
}

#[test]
fn new_rule_keeps_the_wider_password_by_default() {
    for (rule, expected) in [
        (r#"{"methods": "GET"}"#, 401),
        (r#"{"methods": "GET", "public-paths": "/hook"}"#, 401),
        (r#"{"methods": "GET", "inherit": false}"#, ADMITTED),
        (r#"{"methods": "GET", "access": "public"}"#, ADMITTED),
        (r#"{"methods": "GET", "inherit": true}"#, 401),
    ] {
        let rig = &mut node(&[]);
        ok(rig, "PUT /rules/acme-*", PASSWORD);
        ok(rig, "PUT /rules/acme-a?confirm=true", rule);
        assert_eq!(visit(rig, "GET /", ""), expected, "{rule}");
        assert_eq!([visit(rig, "GET /", ANN), visit(rig, "PUT /", ANN)], [ADMITTED, 405]);
    }
}

#[test]
fn only_a_request_that_names_inherit_removes_it() {
    let rig = &mut node(&[]);
    ok(rig, "PUT /rules/acme-a", r#"{"inherit": true}"#);
    assert_eq!(ok(rig, "PUT /rules/acme-a", r#"{"paths": "/a"}"#)["inherit"], true);
    assert_eq!(ok(rig, "PATCH /rules/acme-a", r#"{"paths": "/b"}"#)["inherit"], true);
    assert!(ok(rig, "PATCH /rules/acme-a", r#"{"inherit": null}"#)["inherit"].is_null());
}

#[test]
fn edited_ban_keeps_its_reach_and_the_wider_password() {
    let rig = &mut node(&[]);
    ok(rig, "PUT /rules/acme-b", r#"{"methods": "GET", "inherit": false}"#);
    for name in ["acme-*", "acme-a"] {
        ok(rig, &format!("PUT /rules/{name}"), r#"{"deny-networks": "203.0.113.5"}"#);
    }
    ok(rig, "PATCH /rules/acme-*", PASSWORD);
    ok(rig, "PATCH /rules/acme-a", r#"{"deny-networks": null}"#);
    assert_eq!(visit(rig, "GET /", ""), 401);
    assert_eq!(
        [HOME, ABROAD].map(|peer| visit_from(rig, peer, "acme-b", "GET /", "")),
        [ADMITTED, 403]
    );
}

#[test]
fn ban_does_not_make_an_exception_inherit_the_wider_grants() {
    for wide in [r#"{"access": "public"}"#, r#"{"passthrough": true}"#] {
        let rig = &mut node(&[Port::Upstream]);
        ok(rig, "PUT /rules/acme-*", wide);
        ok(rig, "PUT /rules/acme-a", r#"{"inherit": false}"#);
        for ban in [
            r#"{"deny-networks": "10.0.0.1"}"#,
            r#"{"deny-networks": "10.0.0.1", "inherit": false}"#,
        ] {
            assert_eq!(call(rig, "PUT /rules/acme-a", ban).0, 409, "{wide} {ban}");
        }
        assert_eq!(visit(rig, "CONNECT", ""), 407);
        ok(rig, "PUT /rules/acme-a", r#"{"deny-networks": "10.0.0.1", "inherit": true}"#);
    }
}

#[test]
fn wide_rule_names_the_endpoints_that_it_does_not_restrict() {
    for (wide, expected) in [
        (PASSWORD, [false, true, false]),
        (r#"{"inherit": false, "users": ["ann:secret"]}"#, [true, true, false]),
        (
            r#"{"inherit": false, "access": "public", "deny-networks": "10.0.0.1"}"#,
            [true, true, false],
        ),
        (r#"{"inherit": true, "paths": "/a"}"#, [false, true, false]),
        (r#"{"inherit": true, "deny-networks": "10.0.0.1"}"#, [false; 3]),
    ] {
        let rig = &mut node(&[]);
        set_file(rig, &[("acme-a", json!({"methods": ["GET"]}))]);
        ok(rig, "PUT /rules/acme-b", r#"{"methods": "GET", "inherit": false}"#);
        ok(rig, "PUT /rules/acme-c", r#"{"methods": "GET", "inherit": true}"#);
        let rule = ok(rig, "PUT /rules/acme-*", wide);
        let named = ["acme-a", "acme-b", "acme-c"].map(|name| warns_about(&rule, name));
        assert_eq!(named, expected, "{rule}");
    }
}

#[test]
fn password_applies_beside_a_file_rule_but_never_replaces_its_token() {
    for (ports, with_password) in [(&[][..], ADMITTED), (&[Port::Proxy], 401)] {
        let rig = &mut node(ports);
        set_file(rig, &[("acme-*", json!({"methods": ["GET"]}))]);
        let rule =
            ok(rig, "PUT /rules/acme-a", r#"{"users": ["ann:secret"], "cors-preflight": true}"#);
        assert_eq!(warns(&rule, "rule_overridden"), with_password == 401);
        assert_eq!([visit(rig, "GET /", ""), visit(rig, "GET /", ANN)], [401, with_password]);
        let preflight = "origin: https://b.x\r\naccess-control-request-method: GET\r\n";
        assert_eq!([visit(rig, "PUT /", ANN), visit(rig, "OPTIONS /", preflight)], [405; 2]);
    }
}

#[test]
fn password_that_the_file_would_ignore_is_refused() {
    let rig = &mut node(&[]);
    set_file(rig, &[("acme-*", json!({"access": "public"}))]);
    assert_eq!(call(rig, "PUT /rules/acme-a", PASSWORD).0, 409);
}

#[test]
fn person_must_confirm_a_restriction_that_the_file_overrides() {
    for (in_file, rule, status) in [
        (json!({"access": "public"}), r#"{"inherit": false, "users": ["ann:secret"]}"#, 409),
        (json!({"methods": ["GET"]}), r#"{"inherit": false, "networks": "10.0.0.0/8"}"#, 409),
        (json!({"access": "token"}), PASSWORD, 409),
        (json!({"methods": ["GET"]}), PASSWORD, 201),
    ] {
        let rig = &mut node(&[]);
        set_file(rig, &[("acme-a", in_file)]);
        let at = send(rig, "PUT /rules/acme-a", "prefer: handling=strict\r\n", rule);
        assert_eq!(response(rig, at).0, status, "{rule}");
    }
}

#[test]
fn file_rules_apply_up_to_the_first_one_without_inherit() {
    let rig = &mut node(&[]);
    let last = json!({"inherit": true, "paths": ["/b"], "deny-networks": ["203.0.113.5"]});
    let first = json!({"inherit": true, "paths": ["/a"]});
    set_file(rig, &[("*-a", first), ("acme-*", json!({"methods": ["GET"]})), ("*", last)]);
    assert_eq!(
        ["GET /a", "GET /b", "PUT /a"].map(|line| visit(rig, line, "")),
        [ADMITTED, 404, 405]
    );
    assert_eq!(visit_from(rig, ABROAD, "acme-a", "GET /a", ""), 403);
}

#[test]
fn rule_that_cannot_be_merged_closes_the_endpoints_that_inherit_it() {
    let [mut one, mut other] = [0, 1].map(crate::node::management_kit::node);
    ok(&mut one, "PUT /rules/acme-a", r#"{"inherit": true, "access": "public"}"#);
    ok(&mut one, "PUT /rules/acme-*", r#"{"inherit": true}"#);
    exchange(&mut one, &mut other);
    ok(&mut one, "PATCH /rules/acme-*", r#"{"networks": "10.0.0.0/8"}"#);
    ok(&mut other, "PATCH /rules/acme-*", r#"{"networks": "11.0.0.0/8"}"#);
    exchange(&mut one, &mut other);
    assert_eq!(visit(&mut one, "GET /", ""), 401);
    set_file(&mut one, &[("*", json!({"methods": ["GET"]}))]);
    assert_eq!(visit(&mut one, "GET /", ""), 401);
}

/// A request of the property test: its endpoint, address, request line and credentials.
type Probe = [&'static str; 4];

/// Returns whether a probe violates the restriction `key: value`.
fn violates([_, peer, line, _]: Probe, key: &str, value: &str) -> bool {
    match key {
        "networks" => !peer.starts_with(value),
        "deny-networks" => peer.starts_with(value),
        "methods" => !line.starts_with(value),
        _ => !line.ends_with(value),
    }
}

fn admitted_probes(rig: &mut Rig) -> Vec<Probe> {
    let mut admitted = Vec::new();
    for endpoint in ["acme-a", "acme-b"] {
        for (peer, line) in
            [(HOME, "GET /a"), (HOME, "PUT /b"), (ABROAD, "GET /b"), (HOME, "CONNECT")]
        {
            for credentials in ["", ANN, TOKEN] {
                if visit_from(rig, peer, endpoint, line, credentials) == ADMITTED {
                    admitted.push([endpoint, peer, line, credentials]);
                }
            }
        }
    }
    admitted
}

/// Runs random commands. Each command that only adds a restriction must take effect,
/// name its exceptions or fail, and must admit no request that was refused before.
#[test]
fn added_restriction_takes_effect_and_admits_nobody_new() {
    const RESTRICTIONS: [(&str, &str); 8] = [
        ("networks", "192.0.2.7"),
        ("networks", "203.0.113.5"),
        ("deny-networks", "192.0.2.7"),
        ("deny-networks", "203.0.113.5"),
        ("methods", "GET"),
        ("methods", "PUT"),
        ("paths", "/a"),
        ("paths", "/b"),
    ];
    const OTHER_RULES: [&str; 6] = [
        PASSWORD,
        r#"{"access": "public"}"#,
        r#"{"public-paths": "/a"}"#,
        r#"{"inherit": false}"#,
        r#"{"inherit": false, "access": "public"}"#,
        r#"{"inherit": false, "deny-networks": "203.0.113.5"}"#,
    ];
    let mut effective_steps = 0;
    for seed in 0..48 {
        let mut rng = Seed::from_u64(seed).into_rng();
        let mut pick = |count: usize| usize::try_from(rng.next_u32()).unwrap() % count;
        let rig = &mut node(&[[Port::Upstream, Port::Proxy][pick(2)]]);
        let file =
            [json!({}), json!({"access": "public"}), json!({"inherit": true, "methods": ["GET"]})];
        set_file(rig, &[(["acme-a", "acme-*", "other", "other"][pick(4)], file[pick(3)].clone())]);
        for _ in 0..10 {
            let name = ["acme-a", "acme-b", "acme-*"][pick(3)];
            let (key, value) = RESTRICTIONS[pick(8)];
            let (status, stored) = call(rig, &format!("GET /rules/{name}"), "");
            if !stored[key].is_null() {
                ok(rig, &format!("DELETE /rules/{name}?confirm=true"), "");
                continue;
            } else if pick(2) == 0 {
                call(rig, &format!("PUT /rules/{name}?confirm=true"), OTHER_RULES[pick(6)]);
                continue;
            }
            let before = admitted_probes(rig);
            let line = format!("{} /rules/{name}", if status == 200 { "PATCH" } else { "PUT" });
            let (status, rule) = call(rig, &line, &json!({key: value}).to_string());
            let after = admitted_probes(rig);
            let context = format!("seed {seed}: {line} {key} {value}: {rule}");
            assert!(after.iter().all(|probe| before.contains(probe)), "{context}");
            if status == 409 {
                assert_eq!(after, before, "{context}");
                continue;
            }
            effective_steps += usize::from(after != before);
            for [endpoint, ..] in after.into_iter().filter(|probe| violates(*probe, key, value)) {
                // Only a rule without `inherit` makes an exception, never from an inherited ban.
                let (status, own) = call(rig, &format!("GET /rules/{endpoint}"), "");
                let is_exception = rule["inherit"].is_null()
                    || status == 200 && own["inherit"].is_null() && key != "deny-networks";
                assert!(endpoint != name && (name != "acme-*" || is_exception), "{context}");
                assert!(name != "acme-*" || warns_about(&rule, endpoint), "{context}");
            }
        }
    }
    assert!(effective_steps > 48, "{effective_steps}");
}
