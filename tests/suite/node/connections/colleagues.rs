//! Other users' logins, and tokens for one endpoint (`spec/access.md`).
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::connections::inherit::TOKEN;
use crate::node::deployment::{Deployment, STRANGER, listener, status};
use crate::node::kit::{Agent, At};
use crate::node::management_kit::UNIX;
use pico_core::auth::{EndpointPattern, Grant, TokenName};
use pico_core::host::Port;
use pico_core::log_event::Restriction;
use serde_json::json;
use std::time::Duration;

const CONNECT: &str = "CONNECT acme-db";
const LOGIN: &str = r#"{"scope": "manage"}"#;
const ALLOW_BOB: &str = r#"{"allow": "bob"}"#;

/// Creates a tenant with a credential, and returns the header that presents the credential.
fn invite(site: &mut Deployment, name: &str, credential: &str) -> String {
    site.ok(&format!("PUT /tenants/{name}"), r#"{"adopt": true}"#);
    let created = site.ok(&format!("POST /tenants/{name}/credentials"), credential);
    format!("authorization: Bearer {}\r\n", created["token"].as_str().unwrap())
}

/// Shares `acme-db` with bob, by its agent or by a rule. Returns bob's login.
fn shared(nodes: usize, by_rule: bool) -> (Deployment, String) {
    let mut site = Deployment::new(nodes);
    let bob = invite(&mut site, "bob", LOGIN);
    site.start(listener("acme-db", if by_rule { "tcp" } else { "tcp allow-bob" }));
    if by_rule {
        site.ok("PUT /rules/acme-db", ALLOW_BOB);
    }
    (site, bob)
}

fn connect(site: &mut Deployment, login: &str) -> At {
    let client = site.open(STRANGER, CONNECT, login);
    assert_eq!(status(&site.cluster.nodes[0].text(client)), 200);
    client
}

fn is_open(site: &mut Deployment, client: At) -> bool {
    site.pass(Duration::from_millis(100));
    !site.cluster.nodes[0].closed.contains(&client)
}

#[test]
fn only_the_owner_and_the_login_of_a_listed_user_can_connect() {
    for (nodes, by_rule) in [(1, false), (2, false), (2, true)] {
        let (mut site, bob) = shared(nodes, by_rule);
        assert_eq!([TOKEN, &bob, ""].map(|login| site.visit(CONNECT, login)), [200, 200, 407]);
        for (name, credential) in
            [("eve", LOGIN), ("bob", "{}"), ("bob", r#"{"endpoints": ["bob", "bob-*"]}"#)]
        {
            let login = invite(&mut site, name, credential);
            assert_eq!(site.visit(CONNECT, &login), 403, "{name} {credential}");
        }
        for (index, (issuer, patterns, expected)) in
            [("", "bob bob-*", 200), ("other", "bob bob-*", 403), ("", "bob-ci-*", 403)]
                .into_iter()
                .enumerate()
        {
            let mut subject = TokenName::new("bob");
            if !issuer.is_empty() {
                subject = subject.with_issuer(&TokenName::new(issuer));
            }
            let grant = site.cluster.nodes[0].grant.as_mut().unwrap();
            let endpoints = patterns.split(' ').flat_map(EndpointPattern::parse).collect();
            *grant =
                Grant { endpoints, subject: Some(subject), name: "bob".into(), ..grant.clone() };
            let signed = format!("authorization: Bearer signed{index}\r\n");
            assert_eq!(site.visit(CONNECT, &signed), expected, "{issuer} {patterns}");
        }
    }
}

#[test]
fn login_reaches_no_agent_that_does_not_list_it() {
    for flags in ["tcp", "tcp port", "tcp private"] {
        let site = &mut Deployment::new(2);
        let bob = invite(site, "bob", LOGIN);
        site.start(listener("acme-db", flags));
        assert!(site.fetch(STRANGER, CONNECT, &bob).contains("--allow bob"), "{flags}");
        site.ok("PUT /rules/acme-db", ALLOW_BOB);
        assert_eq!(site.visit(CONNECT, &bob) == 200, flags != "tcp private", "{flags}");
    }
}

#[test]
fn agent_cannot_lift_the_token_of_a_rule() {
    let (mut site, bob) = shared(2, false);
    let audience = |site: &mut Deployment| {
        site.ok("GET /status/traffic/endpoints/acme-db", "")["audience"].clone()
    };
    assert_eq!(audience(&mut site), "owner and allowed users");
    site.ok("PUT /rules/acme-db", r#"{"access": "token"}"#);
    assert_eq!([TOKEN, &bob].map(|login| site.visit(CONNECT, login)), [200, 403]);
    assert_eq!(audience(&mut site), "owner's token");
}

#[test]
fn agent_learns_that_a_rule_refuses_its_colleagues() {
    let site = &mut Deployment::new(1);
    let mut options = listener("acme-db", "tcp allow-bob");
    options.colleagues.insert("dave".into());
    let agent = site.start(options);
    for (users, expected) in [
        (json!(["carol"]), [false, true]),
        (json!(["bob"]), [true, true]),
        (json!(["bob", "carol", "dave"]), [true, false]),
    ] {
        site.ok("PUT /rules/acme-db?confirm=true", &json!({ "allow": users }).to_string());
        site.pass(Duration::from_millis(100));
        let reported = &site.agents[agent].access.restrictions;
        let kinds = [Restriction::Login, Restriction::Token];
        assert_eq!(kinds.map(|kind| reported.contains(&kind)), expected, "{users}");
    }
}

#[test]
fn colleague_cannot_serve_the_endpoint() {
    let (mut site, bob) = shared(1, true);
    let token = bob.trim_end().rsplit(' ').next().unwrap();
    let rig = &mut site.cluster.nodes[0];
    let at = rig.accept(0, Port::Upstream);
    let request = format!(
        "GET /pico/v1/listener/acme-db/tcp HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\n\
         Connection: Upgrade\r\nSec-WebSocket-Version: 13\r\nAuthorization: Bearer {token}\r\n\
         Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Protocol: pico.rpc.v1\r\n\r\n"
    );
    rig.receive(at, request.as_bytes());
    assert_eq!(status(&rig.text(at)), 403);
}

#[test]
fn withdrawing_a_colleague_ends_only_that_users_connections() {
    for by_rule in [false, true] {
        for (line, body) in [
            ("DELETE /tenants/bob", ""),
            ("PATCH /tenants/bob", r#"{"suspended": true}"#),
            ("POST /revocations?subject=bob", ""),
            ("unlist", ""),
        ] {
            let (mut site, bob) = shared(1, by_rule);
            let clients = [TOKEN, &bob].map(|login| connect(&mut site, login));
            match line {
                "unlist" if by_rule => assert_eq!(site.call("DELETE /rules/acme-db", "").0, 200),
                "unlist" => site.reload(0, listener("acme-db", "tcp private")),
                _ => assert!(site.call(line, body).0 < 300, "{line}"),
            }
            assert_eq!(clients.map(|at| is_open(&mut site, at)), [true, false], "{line} {by_rule}");
            assert_ne!(site.visit(CONNECT, &bob), 200, "{line} {by_rule}");
        }
    }
}

#[test]
fn next_holder_of_a_deleted_name_needs_a_new_grant() {
    let (mut site, _) = shared(1, true);
    site.call("DELETE /tenants/bob", "");
    assert_eq!(site.call("PUT /tenants/bob", "").1["field"], "adopt");

    let (mut site, _) = shared(1, false);
    site.call("DELETE /tenants/bob", "");
    let bob = invite(&mut site, "bob", LOGIN);
    assert_eq!(site.visit(CONNECT, &bob), 403);
    site.stop(0);
    let list = format!("{} bob", UNIX + 60);
    let headers = [("authorization", "Bearer t"), ("x-pico-colleagues", &*list)];
    let target = "/pico/v1/listener/acme-db/tcp/private";
    let mut agent = Agent::open(&mut site.cluster.nodes[0], 0, Port::Upstream, target, headers);
    site.open(STRANGER, CONNECT, &bob);
    let (_, head) = agent.called(&mut site.cluster.nodes[0]);
    assert_eq!(head.fields.get("x-pico-colleague"), Some(&b"bob"[..]));
}

#[test]
fn rule_requires_a_token_for_one_site_while_another_stays_public() {
    let site = &mut Deployment::new(1);
    let bob = invite(site, "bob", LOGIN);
    let api = site.start(listener("acme-api", "public"));
    site.start(listener("acme-blog", "public"));
    let waiting = site.open(STRANGER, "GET acme-api/wait", "");
    for (rule, for_bob) in [(r#"{"access": "token"}"#, 403), (ALLOW_BOB, 200)] {
        let response = site.ok("PUT /rules/acme-api?confirm=true", rule);
        assert!(!response.to_string().contains("no_login_provider"), "{response}");
        let statuses = ["", TOKEN, &bob].map(|login| site.visit("GET acme-api", login));
        assert_eq!(json!(statuses), json!([401, 200, for_bob]), "{rule}");
        assert_eq!(site.visit("GET acme-blog", ""), 200);
    }
    assert_eq!(status(&site.cluster.nodes[0].text(waiting)), 401);
    assert!(!site.agents[api].requests.last().unwrap().contains("Bearer"));
}

#[test]
fn login_does_not_reach_the_service_on_a_path_that_needs_no_token() {
    const FOREIGN: &str = "authorization: Bearer e30.e30.c2ln\r\n";
    const INVITE: &str = "authorization: Bearer pico1aeaaaaaa\r\n";
    for rule in [
        json!({"allow": "bob", "public-paths": "/hook"}),
        json!({"allow": "bob", "networks": "192.0.2.0/24", "open-paths": "/hook"}),
        json!({"allow": "bob", "protected-paths": "/admin"}),
        json!({"access": "token", "public-paths": "/hook"}),
    ] {
        let site = &mut Deployment::new(1);
        let bob = invite(site, "bob", LOGIN);
        site.start(listener("acme-api", "public"));
        site.ok("PUT /rules/acme-api?confirm=true", &rule.to_string());
        for header in [bob.as_str(), INVITE, FOREIGN] {
            assert_eq!(site.visit("GET acme-api/hook", header), 200, "{rule}");
            let received = site.agents[0].requests.last().unwrap();
            assert_eq!(received.contains("Bearer"), header == FOREIGN, "{rule} {received}");
        }
    }
}
