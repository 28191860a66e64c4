//! A name has one owner, and a removal names the access that remains (`spec/management.md`).

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::api::credentials::{PLAIN, call_as, create, online, register, sign};
use crate::node::api::ports::ported;
use crate::node::connections::tcp::accept;
use crate::node::kit::admin::response;
use crate::node::kit::{Agent, Rig, data};
use crate::node::management_kit::{UNIX, call, exchange, managed, ok, send};
use pico_core::host::{ConnectionInfo, Port};
use pico_core::node::PortRange;
use pico_core::routing::PublicUrl;
use serde_json::{Value, json};
use std::time::Duration;

pub(crate) const PASSWORD: &str = r#"{"users": {"ann": "sesame"}}"#;
const MANAGE: &str = r#"{"scope": "manage"}"#;

/// Returns a node with the tenant `acme`, on which a signed token covers all names.
pub(crate) fn node(number: usize) -> Rig {
    let tokens = vec![Port::Admin, Port::Upstream];
    let mut rig = managed(Rig::numbered(number, 2, |config| {
        config.token_ports = tokens;
        config.agents_on_proxy_port = true;
        config.public_url = Some(PublicUrl::parse("http://*.pico.test").unwrap());
        config.public_ports = Some(PortRange::new(Some([127, 0, 0, 1].into()), 100..=101));
    }));
    sign(&mut rig, &["*"], UNIX);
    ok(&mut rig, "PUT /tenants/acme", "");
    rig
}

/// Returns the text of the warning with this code.
pub(crate) fn warning<'a>(response: &'a Value, code: &str) -> Option<&'a str> {
    let at = response["warning_codes"].as_array()?.iter().position(|own| own == code)?;
    response["warnings"][at].as_str()
}

fn request(endpoint: &str, headers: &str) -> String {
    format!("GET / HTTP/1.1\r\nhost: {endpoint}.pico.test\r\n{headers}\r\n")
}

/// Returns whether a client passes authentication without and with [`PASSWORD`].
pub(crate) fn admits(rig: &mut Rig, endpoint: &str) -> [bool; 2] {
    ["", "authorization: Basic YW5uOnNlc2FtZQ==\r\n"].map(|headers| {
        let client = rig.ask(0, &request(endpoint, headers));
        let is_refused = rig.text(client).starts_with("HTTP/1.1 40");
        rig.lose(client);
        !is_refused
    })
}

#[test]
fn rule_stays_closed_when_a_tenant_comes_and_goes() {
    for (rule, endpoint) in [("git", "git"), ("git-*", "git-web")] {
        for (method, query, body) in [
            ("GET", "", ""),
            ("PUT", "", r#"{"access": "public"}"#),
            ("DELETE", "?confirm=true", ""),
        ] {
            let rig = &mut node(0);
            for _ in 0..2 {
                ok(rig, &format!("PUT /rules/{rule}?confirm=true"), PASSWORD);
                ok(rig, "PUT /tenants/git", r#"{"adopt": true}"#);
                assert_eq!(admits(rig, endpoint), [false, true]);
                ok(rig, &format!("{method} /rules/{rule}{query}"), body);
                ok(rig, "PUT /rules/git-own", PASSWORD);
                assert!(
                    warning(&ok(rig, "DELETE /tenants/git?confirm=true", ""), "rule_closed")
                        .is_some()
                );
                assert_eq!(admits(rig, endpoint), [false, false], "{method} {rule}");
                assert_eq!(call(rig, "GET /rules/git-own", "").0, 404);
            }
        }
    }
}

#[test]
fn rule_that_a_partition_hid_from_the_takeover_is_closed_too() {
    let [mut one, mut other] = [0, 1].map(node);
    create(&mut one, PLAIN);
    ok(&mut one, "PUT /rules/git", PASSWORD);
    other.set_clock(UNIX + 1);
    ok(&mut other, "PUT /tenants/git", "");
    exchange(&mut one, &mut other);
    ok(&mut other, "DELETE /tenants/git", "");
    assert_eq!(admits(&mut other, "git"), [false, false]);
}

#[test]
fn rule_from_a_late_clock_is_deleted_with_its_tenant() {
    let [mut late, mut other] = [0, 1].map(node);
    create(&mut late, PLAIN);
    other.set_clock(UNIX + 10);
    ok(&mut other, "PUT /tenants/git", "");
    exchange(&mut late, &mut other);
    ok(&mut late, "PUT /rules/git-own", PASSWORD);
    assert_eq!(
        warning(&ok(&mut late, "DELETE /tenants/git?confirm=true", ""), "rule_closed"),
        None
    );
    assert_eq!(call(&mut late, "GET /rules/git-own", "").0, 404);
    ok(&mut late, "PUT /tenants/git", "");
}

#[test]
fn takeover_warns_and_needs_adopt() {
    let uses: [fn(&mut Rig); 7] = [
        |rig| {
            let agent = online(rig, "git-web", "signed");
            rig.lose(agent.at);
            rig.pass(Duration::from_mins(1));
        },
        |rig| drop(online(rig, "git-web", "signed")),
        |rig| drop(ok(rig, "PUT /rules/git-*", PASSWORD)),
        |rig| drop(ok(rig, "POST /ports", r#"{"endpoint": "git"}"#)),
        |rig| drop(ok(rig, "PUT /domains/a.test", r#"{"endpoint": "git"}"#)),
        |rig| drop(ok(rig, "PUT /domains/git.pico.test", r#"{"endpoint": "acme"}"#)),
        |rig| drop(ok(rig, "PUT /domains/*.git.pico.test", r#"{"endpoint": "acme"}"#)),
    ];
    for use_name in uses {
        let rig = &mut node(0);
        use_name(rig);
        assert_eq!(warning(&ok(rig, "PUT /tenants/gi", ""), "plain_name_taken"), None);
        let (status, refusal) = call(rig, "PUT /tenants/git", "");
        assert_eq!((status, &refusal["field"]), (409, &json!("adopt")));
        let response = ok(rig, "PUT /tenants/git", r#"{"adopt": true}"#);
        assert!(warning(&response, "plain_name_taken").is_some(), "{response}");
    }
}

#[test]
fn domain_below_another_tenants_wildcard_warns() {
    let rig = &mut node(0);
    ok(rig, "PUT /domains/*.acme.test", r#"{"endpoint": "acme"}"#);
    let response = ok(rig, "PUT /domains/pay.acme.test?confirm=true", r#"{"endpoint": "bob"}"#);
    assert!(warning(&response, "domain_moved").is_some());
}

#[test]
fn second_holder_of_plain_names_is_refused() {
    let rig = &mut node(0);
    let (_, loan) = create(rig, r#"{"plain_names": true, "lifetime": 1}"#);
    ok(rig, "PUT /tenants/bob", "");
    assert_eq!(call(rig, "POST /tenants/bob/credentials", PLAIN).0, 409);
    rig.set_clock(UNIX + 1);
    ok(rig, "POST /tenants/bob/credentials", PLAIN);
    assert_eq!(call(rig, &format!("PATCH {loan}"), r#"{"lifetime": 9}"#).0, 409);
    assert!(!ok(rig, "GET /status/problems", "").to_string().contains("plain_names_shared"));
}

#[test]
fn second_holder_of_plain_names_from_a_partition_is_reported() {
    let [mut one, mut other] = [0, 1].map(node);
    create(&mut one, PLAIN);
    ok(&mut other, "PUT /tenants/bob", "");
    ok(&mut other, "POST /tenants/bob/credentials", PLAIN);
    exchange(&mut one, &mut other);
    assert!(ok(&mut one, "GET /status/problems", "").to_string().contains("plain_names_shared"));
}

#[test]
fn tenant_extends_only_what_it_could_create() {
    let rig = &mut node(0);
    let (ordinary, _) = create(rig, MANAGE);
    let (_, loan) = create(rig, r#"{"plain_names": true, "lifetime": 99}"#);
    ok(rig, "POST /revocations?endpoint=acme-db", "");
    rig.set_clock(UNIX + 9);
    let (holder, _) = create(rig, PLAIN);
    let (_, later) = create(rig, r#"{"lifetime": 99}"#);
    for path in [loan, later] {
        let line = format!("PATCH {path}");
        assert_eq!(call_as(rig, &ordinary, &line, r#"{"description": "a"}"#).0, 200);
        assert_eq!(call_as(rig, &ordinary, &line, r#"{"expires": null}"#).0, 403);
        assert_eq!(call_as(rig, &holder, &line, r#"{"expires": null}"#).0, 200);
    }
}

#[test]
fn tenant_does_not_obtain_a_domain_by_moving_it() {
    let rig = &mut node(0);
    let (ordinary, _) = create(rig, MANAGE);
    let (holder, _) = create(rig, PLAIN);
    ok(rig, "PUT /domains/operator.test", r#"{"endpoint": "git"}"#);
    for (token, host, endpoint, status) in [
        (&holder, "operator.test", "wiki", 200),
        (&holder, "operator.test", "acme", 403),
        (&holder, "own.test", "git", 201),
        (&ordinary, "own.test", "acme", 403),
        (&holder, "own.test", "acme", 200),
    ] {
        let body = json!({ "endpoint": endpoint }).to_string();
        assert_eq!(
            call_as(rig, token, &format!("PUT /domains/{host}?confirm=true"), &body).0,
            status
        );
    }
}

#[test]
fn tunnel_limits_cover_only_the_plain_names_that_the_tenant_serves() {
    for limit in ["endpoints", "tunnels"] {
        let rig = &mut node(0);
        let (token, _) = create(rig, PLAIN);
        let _operators = online(rig, "billing", "signed");
        let name = "x".repeat(120);
        let agent = online(rig, &name, &token);
        ok(rig, "PATCH /tenants/acme", &json!({ "limits": { limit: 1 } }).to_string());
        assert_eq!(["wiki", "acme"].map(|name| register(rig, name, &token)), [429, 429]);
        assert_eq!(register(rig, "shop", "signed"), 101);
        assert!(limit == "tunnels" || register(rig, &name, &token) == 101);
        rig.lose(agent.at);
        assert_eq!(register(rig, "wiki", &token), 101);
    }
}

#[test]
fn usage_and_rate_limit_cover_only_the_plain_names_that_the_tenant_serves() {
    let rig = &mut node(0);
    let (credential, _) = create(rig, PLAIN);
    ok(rig, "PATCH /tenants/acme", r#"{"limits": {"requests": 1}}"#);
    for token in [&credential, "signed"] {
        let mut agent = online(rig, "git", token);
        rig.ask(0, &request("git", ""));
        let (stream, _) = agent.called(rig);
        agent.respond(rig, stream, &[], true);
        let second = rig.ask(0, &request("git", ""));
        assert_eq!(rig.text(second).starts_with("HTTP/1.1 429"), token == credential);
        rig.lose(agent.at);
        rig.pass(Duration::from_secs(9));
        assert_eq!(rig.node.usage("acme").requests, 1);
    }
}

#[test]
fn bandwidth_limit_covers_only_the_plain_names_that_the_tenant_serves() {
    let rig = &mut node(0);
    let (credential, _) = create(rig, PLAIN);
    ok(rig, "PATCH /tenants/acme", r#"{"limits": {"bandwidth": 1000}}"#);
    for (endpoint, token, is_limited) in [("git", &*credential, true), ("shop", "signed", false)] {
        let mut agent = online(rig, endpoint, token);
        let client = rig.ask(0, &request(endpoint, ""));
        let (stream, _) = agent.called(rig);
        agent.respond(rig, stream, &[], false);
        agent.say(rig, stream, data(&[b'#'; 3_000], true));
        let burst = rig.text(client).matches('#').count();
        assert_eq!(burst < 3_000, is_limited, "{endpoint}");
        rig.pass(Duration::from_secs(4));
        assert_eq!(burst + rig.text(client).matches('#').count(), 3_000);
    }
}

#[test]
fn object_limits_and_the_audit_log_cover_plain_names() {
    let rig = &mut node(0);
    let (token, _) = create(rig, PLAIN);
    for number in 0..=100 {
        let status = if number < 100 { 201 } else { 409 };
        let domain = json!({ "endpoint": format!("n{number}") }).to_string();
        assert_eq!(
            call_as(rig, &token, &format!("PUT /domains/n{number}.test"), &domain).0,
            status
        );
        assert_eq!(call_as(rig, &token, &format!("PUT /rules/n{number}"), PASSWORD).0, status);
    }
    assert_eq!(warning(&ok(rig, "PUT /rules/git", PASSWORD), "unknown_tenant"), None);
    ok(rig, "PUT /tenants/bob", "");
    let (_, log) = call_as(rig, &token, "GET /status/audit", "");
    let objects = [0, 1, 2].map(|at| log["changes"][at]["object"].as_str().unwrap());
    assert_eq!(objects, ["rule git", "rule n99", "domain n99.test"]);
    assert_eq!(call_as(rig, &token, "PUT /rules/acme-wiki", PASSWORD).0, 201);
}

#[test]
fn person_must_confirm_a_rule_for_a_tenant_that_leaves_its_plain_names_open() {
    for (is_protected, status) in [(false, 409), (true, 201)] {
        let rig = &mut node(0);
        let (token, _) = create(rig, PLAIN);
        let _agent = online(rig, "wiki", &token);
        rig.pass(Duration::from_secs(1));
        if is_protected {
            ok(rig, "PUT /rules/wiki", PASSWORD);
        }
        let at = send(rig, "PUT /rules/acme-*", "prefer: handling=strict\r\n", PASSWORD);
        let (found, body) = response(rig, at);
        assert_eq!((found, body.to_string().contains("wiki")), (status, !is_protected), "{body}");
    }
}

#[test]
fn removal_names_the_access_that_remains() {
    for (line, expected) in [
        ("POST /revocations?token=ID", [false, true, true, true]),
        ("POST /revocations?subject=acme", [false, false, true, true]),
        ("DELETE /tenants/acme/credentials/ID", [true, true, true, true]),
        ("DELETE /tenants/acme", [false, false, true, false]),
    ] {
        let rig = &mut node(0);
        let invite =
            json!({ "scope": "manage", "plain_names": true, "description": "pico invite --admin" });
        let (token, path) = create(rig, &invite.to_string());
        ok(rig, "PUT /rules/git", PASSWORD);
        ok(rig, "PATCH /tenants/acme", r#"{"ports": 1}"#);
        assert_eq!(call_as(rig, &token, "POST /ports", r#"{"endpoint": "db"}"#).0, 201);
        let (_, spare) = create(rig, PLAIN);
        assert_eq!(warning(&ok(rig, &format!("DELETE {spare}"), ""), "rules_remain"), None);
        let post = "POST /tenants/acme/credentials";
        let (_, child) = call_as(rig, &token, post, MANAGE);
        let (_, grandchild) = call_as(rig, child["token"].as_str().unwrap(), post, "");
        ok(rig, &format!("DELETE /tenants/acme/credentials/{}", child["id"].as_str().unwrap()), "");
        let response = ok(rig, &line.replace("ID", path.rsplit('/').next().unwrap()), "");
        let texts = ["credentials_remain", "tokens_remain", "rules_remain", "ports_remain"]
            .map(|code| warning(&response, code));
        assert_eq!(texts.map(|text| text.is_some()), expected, "{line}");
        assert!(texts[0].is_none_or(|text| text.contains(grandchild["id"].as_str().unwrap())));
    }
}

#[test]
fn suspension_and_deletion_end_connections_through_the_tenants_port_for_a_plain_name() {
    for (method, body) in [("PATCH", r#"{"suspended": true}"#), ("DELETE", "")] {
        let rig = &mut ported(0, 101);
        ok(rig, "PUT /ports/101", r#"{"endpoint": "a"}"#);
        ok(rig, "PUT /tenants/acme", r#"{"ports": 1}"#);
        let (token, _) = create(rig, PLAIN);
        assert_eq!(call_as(rig, &token, "PUT /ports/100", r#"{"endpoint": "a"}"#).0, 201);
        let mut agent = Agent::online(rig, 0, "a/tcp");
        let clients = [100_u16, 101].map(|number| {
            let mut info = ConnectionInfo::default();
            info.endpoint = "a".parse().ok();
            info.local = Some(([192, 0, 2, 1], number).into());
            let client = rig.accept_with(0, Port::Proxy, info);
            accept(rig, &mut agent);
            client
        });
        ok(rig, "PUT /rules/b", PASSWORD);
        assert!(!rig.closed.contains(&clients[0]));
        ok(rig, &format!("{method} /tenants/acme"), body);
        assert_eq!(clients.map(|client| rig.closed.contains(&client)), [true, false], "{method}");
    }
}
