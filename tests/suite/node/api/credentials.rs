//! Credentials, suspension, deletion and the limits on tunnels (`spec/management.md`).

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::connections::inherit::PASSWORD;
use crate::node::deployment::{ANN, Deployment, STRANGER, listener};
use crate::node::history_kit::story;
use crate::node::kit::admin::response;
use crate::node::kit::{Agent, At, Cluster, Rig, instance_id, route_key};
use crate::node::management_kit::{UNIX, backup, call, exchange, managed, ok, restore, send};
use pico_core::auth::{EndpointPattern, Grant, TokenName};
use pico_core::host::{Address, Port};
use pico_core::id::{InstanceId, WorkerId};
use pico_core::internal::management::{CredentialCheck, CredentialError, Registry};
use pico_core::internal::records::Kind;
use pico_core::internal::server::{ToControlPlane, ToWorker};
use pico_core::log_event::LogEvent;
use pico_core::node::Message;
use pico_core::routing::{PublicUrl, RouteChange, Target};
use serde_json::Value;
use std::time::Duration;

pub(super) const ALL: [Port; 3] = [Port::Admin, Port::Upstream, Port::Proxy];
pub(super) const SECOND: Duration = Duration::from_secs(1);

/// Returns a node with the tenant `acme`.
pub(super) fn node(number: usize, tokens: &[Port]) -> Rig {
    let mut rig = managed(Rig::numbered(number, 2, |config| {
        config.token_ports = tokens.into();
        config.agents_on_proxy_port = true;
    }));
    ok(&mut rig, "PUT /tenants/acme", "");
    rig
}

/// Returns the token and the path of a new credential.
pub(crate) fn create(rig: &mut Rig, body: &str) -> (String, String) {
    let new = ok(rig, "POST /tenants/acme/credentials", body);
    let path = format!("/tenants/acme/credentials/{}", new["id"].as_str().unwrap());
    (new["token"].as_str().unwrap().into(), path)
}

/// Requests a new credential as the holder of `token`.
pub(super) fn create_as(rig: &mut Rig, token: &str, body: &str) -> At {
    send_as(rig, token, "POST /tenants/acme/credentials", body)
}

pub(crate) fn call_as(rig: &mut Rig, token: &str, line: &str, body: &str) -> (u16, Value) {
    let at = send_as(rig, token, line, body);
    response(rig, at)
}

fn send_as(rig: &mut Rig, token: &str, line: &str, body: &str) -> At {
    let at = rig.accept(0, Port::Admin);
    let headers = format!("authorization: Bearer {token}\r\ncontent-length: {}", body.len());
    let head = format!("{line} HTTP/1.1\r\nhost: localhost\r\n{headers}");
    rig.receive(at, format!("{head}\r\n\r\n{body}").as_bytes());
    at
}

/// Sets the claims of the signed tokens that are verified from now on.
pub(crate) fn sign(rig: &mut Rig, patterns: &[&str], issued: u64) {
    let grant = rig.grant.as_mut().unwrap();
    let endpoints = patterns.iter().map(|it| EndpointPattern::parse(it).unwrap()).collect();
    *grant = Grant { endpoints, issued, id: Some(TokenName::new("j")), ..grant.clone() };
}

pub(crate) fn online(rig: &mut Rig, endpoint: &str, token: &str) -> Agent {
    let (target, bearer) = (format!("/pico/v1/listener/{endpoint}"), format!("Bearer {token}"));
    Agent::open(rig, 1, Port::Upstream, &target, [("authorization", &*bearer)])
}

pub(super) fn is_open(rig: &mut Rig, agent: &mut Agent) -> bool {
    agent.pump(rig);
    agent.tunnel.is_open()
}

fn handshake(rig: &mut Rig, port: Port, endpoint: &str, token: &str) -> At {
    let request = format!(
        "GET /pico/v1/listener/{endpoint} HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\n\
         Connection: Upgrade\r\nSec-WebSocket-Version: 13\r\nAuthorization: Bearer {token}\r\n\
         Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Protocol: pico.rpc.v1\r\n\r\n"
    );
    let at = rig.accept(1, port);
    rig.receive(at, request.as_bytes());
    at
}

fn status(rig: &mut Rig, at: At) -> u16 {
    rig.text(at)[9..12].parse().unwrap()
}

/// Returns the status of a registration, which is the same on both ports.
#[track_caller]
pub(crate) fn register(rig: &mut Rig, endpoint: &str, token: &str) -> u16 {
    let [first, second] = [Port::Upstream, Port::Proxy].map(|port| {
        let at = handshake(rig, port, endpoint, token);
        rig.lose(at);
        status(rig, at)
    });
    assert_eq!(first, second);
    first
}

fn request(token: &str) -> String {
    let headers = format!("x-pico-endpoint: acme\r\nauthorization: Bearer {token}");
    format!("GET /tenants/acme HTTP/1.1\r\nhost: localhost\r\n{headers}\r\n\r\n")
}

fn manage(rig: &mut Rig, token: &str) -> u16 {
    let at = rig.accept(0, Port::Admin);
    rig.receive(at, request(token).as_bytes());
    status(rig, at)
}

fn history(rig: &mut Rig, endpoint: &str) -> String {
    rig.pass(SECOND);
    story(&ok(rig, &format!("GET /status/history/{endpoint}"), "")).join(", ")
}

#[test]
fn connect_credential_reaches_only_the_private_endpoints_that_it_names_or_serves() {
    for (body, is_agents_token, is_admitted) in [
        ("", false, false),
        (r#"{"endpoints": null, "plain_names": true}"#, false, false),
        ("", true, true),
        (r#"{"endpoints": "acme-db"}"#, false, true),
        (r#"{"endpoints": "acme-*"}"#, false, true),
        (r#"{"scope": "manage"}"#, false, true),
    ] {
        let rig = &mut node(0, &[Port::Admin, Port::Upstream]);
        let (client, _) = create(rig, body);
        let token = if is_agents_token { client.clone() } else { create(rig, "").0 };
        let mut agent = online(rig, "acme-db/tcp/private", &token);
        let headers = format!("host: acme-db\r\nproxy-authorization: Bearer {client}");
        rig.ask(0, &format!("CONNECT acme-db:1 HTTP/1.1\r\n{headers}\r\n\r\n"));
        agent.pump(rig);
        assert_eq!(agent.called.len(), usize::from(is_admitted), "{body} {is_agents_token}");
    }
}

#[test]
fn credential_allows_only_its_endpoints_and_its_scope() {
    let rig = &mut node(0, &ALL);
    let (narrow, _) = create(rig, r#"{"endpoints": ["acme-a"]}"#);
    let (wide, _) = create(rig, r#"{"scope": "manage"}"#);
    let names = ["acme-a", "acme", "acme2"];
    assert_eq!(names.map(|name| register(rig, name, &narrow)), [101, 403, 403]);
    assert_eq!(names.map(|name| register(rig, name, &wide)), [101, 101, 403]);
    assert_eq!([manage(rig, &narrow), manage(rig, &wide)], [401, 200]);
    let mixed = [wide.rsplit_once('.').unwrap().0, narrow.rsplit_once('.').unwrap().1].join(".");
    assert_eq!(register(rig, "acme-a", &mixed), 401);
    ok(rig, "PATCH /tenants/acme", r#"{"suspended": true}"#);
    assert_eq!(manage(rig, &wide), 401);
}

#[test]
fn credential_reaches_below_no_name_of_another_tenant() {
    let (public_url, tokens) = (PublicUrl::parse("https://*.pico.test"), ALL.into());
    let rig = &mut managed(Rig::with(2, |config| {
        config.public_url = public_url;
        config.token_ports = tokens;
        config.agents_on_proxy_port = true;
    }));
    let flat = &mut node(1, &ALL);
    // Without a public URL, a dot has no meaning.
    let (stored, path) = create(flat, r#"{"endpoints": ["acme-x.*"]}"#);
    restore(rig, &backup(flat));
    let names = ["acme-x.bob", "acme-x.acme-y.bob", "acme-x.acme", "acme-x.acme-y"];
    assert_eq!(names.map(|name| register(rig, name, &stored)), [403, 403, 101, 101]);
    assert!(ok(rig, &format!("GET {path}"), "")["warnings"].to_string().contains("subdomain"));
    let (token, _) = create(rig, r#"{"scope": "manage"}"#);
    for (pattern, expected) in [
        ("acme-x.bob", 400),
        ("acme-*.bob", 400),
        ("acme-x.*", 400),
        ("acme-x.acme*", 400),
        ("acme*", 400),
        ("acme-*.acme", 201),
        ("acme-x.acme-*", 201),
    ] {
        let at = create_as(rig, &token, &format!(r#"{{"endpoints": ["{pattern}"]}}"#));
        assert_eq!(response(rig, at).0, expected, "{pattern}");
    }
    for line in ["PUT /rules/acme-x.pico.test", "POST /revocations?endpoint=acme-x.pico.test"] {
        assert_eq!(call(rig, line, "{}").0, 400, "a host name is no endpoint");
    }
    let at = rig.accept(0, Port::Admin);
    rig.receive(at, request(&token).replace("/tenants/acme", "/rules/acme-x.bob").as_bytes());
    assert_eq!(status(rig, at), 403);
}

#[test]
fn credential_expires_only_if_it_has_a_lifetime() {
    let rig = &mut node(0, &ALL);
    let ((short, _), (long, _)) = (create(rig, r#"{"lifetime": 2}"#), create(rig, ""));
    let mut agents = [online(rig, "acme-a", &short), online(rig, "acme-b", &long)];
    rig.pass(2 * SECOND);
    rig.set_clock(UNIX + 2);
    assert_eq!(agents.each_mut().map(|it| is_open(rig, it)), [false, true]);
    assert_eq!(history(rig, "acme-a"), "connected, disconnected token_expired");
    assert_eq!(register(rig, "acme-a", &short), 401);
    let listed = ok(rig, "GET /status/agents", "");
    assert!(listed["total"] == 1 && listed["items"][0]["token_expires_ms"].is_null(), "{listed}");
}

#[test]
fn read_credential_reaches_no_endpoint_and_ends_like_any_other() {
    let rig = &mut node(0, &ALL);
    let (token, path) = create(rig, r#"{"scope": "read"}"#);
    assert_eq!(register(rig, "acme", &token), 401);
    let at = rig.ask(0, &request(&token));
    assert_eq!(status(rig, at), 401);
    let whoami = |rig: &mut Rig| call_as(rig, &token, "GET /whoami", "").1;
    assert!(whoami(rig)["scope"] == "read" && whoami(rig)["tenant"] == "acme");
    assert_eq!(whoami(rig)["plain_names"], false);
    // This is what a node of 0.1.3 enforces.
    let record = rig.node.records().iter(Kind::CREDENTIAL).find(|it| it.key.starts_with(b"acme"));
    let stored: Value = serde_json::from_slice(record.unwrap().value.as_ref().unwrap()).unwrap();
    assert!(stored["object"]["scope"] == "connect" && stored["object"]["endpoints"][0].is_null());
    ok(rig, "PATCH /tenants/acme", r#"{"suspended": true}"#);
    assert!(whoami(rig)["error"].as_str().unwrap().contains("suspended"));
    ok(rig, "PATCH /tenants/acme", r#"{"suspended": false}"#);
    assert_eq!(manage(rig, &token), 200);
    ok(rig, &format!("DELETE {path}"), "");
    assert_eq!(whoami(rig)["code"], "unauthenticated");
}

#[test]
fn extension_keeps_tunnels_open_and_survives_a_concurrent_change() {
    let (rig, other) = (&mut node(0, &ALL), &mut node(1, &ALL));
    let (token, path) = create(rig, r#"{"lifetime": 2}"#);
    let (mut agent, patch) = (online(rig, "acme", &token), format!("PATCH {path}"));
    exchange(rig, other);
    assert_eq!(call(rig, &patch, r#"{"lifetime": 1}"#).0, 400);
    ok(rig, &patch, r#"{"lifetime": 4}"#);
    other.set_clock(UNIX + 1);
    assert_eq!(ok(other, &patch, r#"{"description": "a"}"#)["expires"], UNIX + 2);
    exchange(rig, other);
    for (time, expected) in [(2, true), (4, false)] {
        rig.pass(2 * SECOND);
        rig.set_clock(UNIX + time);
        assert_eq!(is_open(rig, &mut agent), expected);
    }
    ok(rig, &patch, r#"{"expires": null}"#);
    assert_eq!(register(rig, "acme", &token), 101);
}

#[test]
fn extension_escapes_neither_the_callers_expiry_nor_a_revocation() {
    let rig = &mut node(0, &ALL);
    let (token, own) = create(rig, r#"{"scope": "manage", "lifetime": 60}"#);
    let (_, short) = create(rig, r#"{"lifetime": 5}"#);
    let (_, long) = create(rig, r#"{"lifetime": 90}"#);
    for (path, lifetime) in [(&own, 60), (&short, 60), (&long, 90)] {
        let (_, json) = call_as(rig, &token, &format!("PATCH {path}"), r#"{"expires": null}"#);
        assert!(json["expires"] == UNIX + lifetime && json["warning_codes"][0] == "expiry_capped");
    }
    ok(rig, &format!("POST /revocations?lasts=120&token={}", own.rsplit('/').next().unwrap()), "");
    for time in [0, 1_000] {
        rig.set_clock(UNIX + time);
        assert_eq!(call(rig, &format!("PATCH {own}"), r#"{"expires": null}"#).0, 409);
    }
}

#[test]
fn credential_names_its_creator_and_counts_only_until_it_expires() {
    let rig = &mut node(0, &ALL);
    let (token, path) = create(rig, r#"{"scope": "manage"}"#);
    let (get, post) = (format!("GET {path}"), "POST /tenants/acme/credentials");
    assert_eq!(ok(rig, &get, "")["created_by"]["actor"], "ann");
    assert_eq!(call_as(rig, &token, &get, "").1["created_by"]["actor"], "");
    let (_, short) = create(rig, r#"{"lifetime": 1}"#);
    (0..98).for_each(|_| drop(create(rig, "")));
    assert_eq!(call_as(rig, &token, post, "").1["code"], "limit_reached");
    rig.set_clock(UNIX + 1);
    let (_, child) = call_as(rig, &token, post, "");
    assert_eq!(child["created_by"]["token_id"].as_str(), path.rsplit('/').next());
    assert_eq!(call_as(rig, &token, &format!("PATCH {short}"), r#"{"lifetime": 9}"#).0, 409);
    assert_eq!(ok(rig, &format!("DELETE {path}"), "")["warning_codes"][0], "credentials_remain");
}

#[test]
fn expired_credential_gives_up_its_record_after_a_day() {
    let rig = &mut node(0, &ALL);
    let (token, _) = create(rig, r#"{"scope": "manage"}"#);
    let (_, oldest) = create(rig, r#"{"lifetime": 1}"#);
    (0..4_998).for_each(|_| drop(create(rig, r#"{"lifetime": 2}"#)));
    for (time, expected) in [(2, (409, 200)), (86_402, (201, 404))] {
        rig.set_clock(UNIX + time);
        let (created, _) = call_as(rig, &token, "POST /tenants/acme/credentials", "");
        assert_eq!((created, call(rig, &format!("GET {oldest}"), "").0), expected);
    }
}

#[test]
fn service_does_not_receive_the_credential_of_a_client() {
    let rig = &mut node(0, &ALL);
    let (token, _) = create(rig, "");
    let mut agent = online(rig, "acme", &token);
    let usual = format!("authorization: Bearer {token}\r\n");
    let own = format!("x-pico-{usual}");
    for (headers, expected) in [
        (usual.clone(), None),
        (format!("{own}{usual}"), None),
        (format!("{own}authorization: Bearer app\r\n"), Some(&b"Bearer app"[..])),
    ] {
        rig.ask(0, &format!("GET / HTTP/1.1\r\nhost: a\r\nx-pico-endpoint: acme\r\n{headers}\r\n"));
        assert_eq!(agent.called(rig).1.fields.get("authorization"), expected, "{headers}");
    }
}

#[test]
fn credential_does_not_outlive_the_credential_that_created_it() {
    let rig = &mut node(0, &ALL);
    let (token, _) = create(rig, r#"{"scope": "manage", "lifetime": 60}"#);
    for (body, lifetime) in [("{}", 60), (r#"{"lifetime": 61}"#, 60), (r#"{"lifetime": 9}"#, 9)] {
        let at = create_as(rig, &token, body);
        assert_eq!(response(rig, at).1["expires"], UNIX + lifetime, "{body}");
    }
}

#[test]
fn queued_request_does_not_run_after_its_tenant_is_suspended() {
    let rig = &mut node(0, &ALL);
    let (token, _) = create(rig, r#"{"scope": "manage"}"#);
    rig.deaf.insert(rig.workers.len());
    let at = create_as(rig, &token, "{}");
    rig.deaf.clear();
    let queued = std::mem::take(&mut rig.unheard);
    ok(rig, "PATCH /tenants/acme", r#"{"suspended": true}"#);
    for message in queued {
        rig.write_to(Address::Node, message);
    }
    assert_eq!(status(rig, at), 401);
}

#[test]
fn credential_that_has_not_arrived_is_retried_for_a_while() {
    let first = &mut node(0, &ALL);
    let second = &mut node(1, &ALL);
    let ((token, _), (deleted, path)) = (create(first, ""), create(first, ""));
    ok(first, &format!("DELETE {path}"), "");
    assert_eq!(register(second, "acme", &token), 503);
    second.set_clock(UNIX + 300);
    assert_eq!(register(second, "acme", &token), 401);
    second.set_clock(UNIX);
    restore(second, &backup(first));
    assert_eq!([register(second, "acme", &token), register(second, "acme", &deleted)], [101, 401]);
}

#[test]
fn deleting_a_credential_closes_only_its_tunnels_and_calls() {
    let rig = &mut node(0, &ALL);
    let ((old, path), (new, _)) = (create(rig, ""), create(rig, ""));
    let mut agents = [("acme", &new), ("acme-a", &old), ("acme-b/tcp", &old)]
        .map(|(name, token)| online(rig, name, token));
    let [idle, busy, other] = [&old, &old, &new].map(|token| rig.ask(0, &request(token)));
    let (stream, _) = agents[0].called(rig);
    agents[0].respond(rig, stream, &[("content-length", "0")], true);
    assert_eq!(status(rig, idle), 200);
    ok(rig, &format!("DELETE {path}"), "");
    assert_eq!(agents.each_mut().map(|it| is_open(rig, it)), [true, false, false]);
    rig.receive(idle, request(&old).as_bytes());
    assert_eq!([status(rig, idle), status(rig, busy), register(rig, "acme", &old)], [401; 3]);
    assert_eq!(rig.text(other), "");
    assert_eq!(history(rig, "acme-a"), "connected, disconnected credential_deleted");
}

#[test]
fn deletion_waits_for_all_workers_and_overrides_a_verification_in_progress() {
    let rig = &mut node(0, &ALL);
    let (token, path) = create(rig, "");
    rig.deaf.insert(1);
    let agent = handshake(rig, Port::Upstream, "acme", &token);
    let operator = send(rig, &format!("DELETE {path}"), "", "");
    assert_eq!(rig.text(operator), "");
    rig.deaf.clear();
    while let Some(message) = rig.unheard.pop() {
        rig.write_to(Address::Worker(WorkerId(1)), message);
    }
    assert_eq!([status(rig, operator), status(rig, agent)], [200, 401]);
}

#[test]
fn suspension_closes_all_tunnels_of_the_tenant_until_it_is_lifted() {
    for tokens in [&ALL[..], &[Port::Admin]] {
        let rig = &mut node(0, tokens);
        sign(rig, &["*"], UNIX);
        let mut agents = ["acme", "acme-db/tcp", "acme2"].map(|name| online(rig, name, "signed"));
        let nodes = format!("{:016x} {:016x}", 1, 2);
        let headers = [("authorization", "Bearer signed"), ("x-pico-shortcut", &*nodes)];
        let mut shortcut = Agent::open(rig, 0, Port::Proxy, "/pico/v1/listener/acme-s", headers);
        ok(rig, "PATCH /tenants/acme", r#"{"suspended": true}"#);
        assert_eq!(agents.each_mut().map(|it| is_open(rig, it)), [false, false, true]);
        assert!(!is_open(rig, &mut shortcut));
        assert_eq!(register(rig, "acme", "signed"), 423);
        let events = rig.log_events.iter();
        let logged =
            events.filter(|it| matches!(it, LogEvent::SuspendedAgentRefused { .. })).count();
        assert_eq!(logged, 1);
        let history = history(rig, "acme");
        assert!(history.contains("disconnected tenant_suspended"), "{history}");
        assert!(history.contains("refused tenant_suspended"), "{history}");
        ok(rig, "PATCH /tenants/acme", r#"{"suspended": false}"#);
        assert_eq!(register(rig, "acme", "signed"), 101);
    }
}

#[test]
fn change_closes_many_tunnels_in_batches_and_they_carry_no_request_meanwhile() {
    let changes: [fn(&mut Rig); 4] = [
        |rig| drop(ok(rig, "PATCH /tenants/acme", r#"{"suspended": true}"#)),
        |rig| drop(ok(rig, "DELETE /tenants/acme?confirm=true", "")),
        |rig| drop(ok(rig, "POST /revocations?token=j", "")),
        |rig| {
            rig.grant = None;
            rig.write_to(Address::Worker(WorkerId(1)), Message::Worker(ToWorker::VerifyAgain));
        },
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let rig = &mut node(0, &[Port::Admin, Port::Upstream]);
        let (token, _) = create(rig, "");
        sign(rig, &["acme-*"], UNIX);
        let token = if number < 2 { &token } else { "signed" };
        let mut agents: Vec<_> =
            (0..100).map(|at| online(rig, &format!("acme-{at}"), token)).collect();
        change(rig);
        let remaining = rig.node.routes().entries().count();
        assert!((2..100).contains(&remaining), "{number}: {remaining}");

        // The verifier decides the last change, which therefore takes effect later.
        if number < 3 {
            rig.ask(1, "GET / HTTP/1.1\r\nhost: x\r\nx-pico-endpoint: acme-99\r\n\r\n");
            agents[99].pump(rig);
            assert!(agents[99].called.is_empty(), "{number}");
        }
        rig.pass(Duration::from_millis(1));
        assert!(agents.iter_mut().all(|agent| !is_open(rig, agent)), "{number}");
    }
}

#[test]
fn deleting_a_tenant_removes_its_names_from_earlier_tokens_for_good() {
    let rig = &mut node(0, &ALL);
    let (token, _) = create(rig, "");
    sign(rig, &["*"], UNIX);
    let mut wide = online(rig, "acme-w", "wide");
    sign(rig, &["acme", "acme-*", "shop"], UNIX);
    let mut agents = ["acme-a", "shop"].map(|name| online(rig, name, "old"));
    let client = rig.ask(0, &request("old"));
    rig.pass(SECOND);
    assert_eq!(status(rig, client), 502);
    ok(rig, "DELETE /tenants/acme", "");
    assert_eq!(agents.each_mut().map(|it| is_open(rig, it)), [false, true]);
    assert!(!is_open(rig, &mut wide));
    rig.set_clock(UNIX + 1);
    ok(rig, "PUT /tenants/acme", "");
    rig.receive(client, request("old").as_bytes());
    assert_eq!(status(rig, client), 403);
    assert_eq!(["old", &token, "wide"].map(|it| register(rig, "acme-a", it)), [403, 401, 101]);
    sign(rig, &["acme"], UNIX + 1);
    assert_eq!(register(rig, "acme", "new"), 101);
}

/// Sets the subject of the signed tokens that are verified from now on.
fn set_subject(rig: &mut Rig, name: &str, issuer: &str) {
    let grant = rig.grant.as_mut().unwrap();
    grant.name = name.into();
    grant.subject = Some(TokenName::new(name).with_issuer(&TokenName::new(issuer)));
}

#[test]
fn deleting_a_tenant_ends_the_earlier_tokens_of_its_subject_on_all_ports() {
    for (issuer, is_ended) in [("-", true), ("https://login.example.com", false)] {
        let rig = &mut node(0, &ALL);
        assert_eq!(manage(rig, "t"), 200);
        sign(rig, &["shop"], UNIX);
        set_subject(rig, "acme", issuer);
        let mut agent = online(rig, "shop", "old");
        let operator = send_as(rig, "old", "GET /tenants", "");
        assert_eq!(status(rig, operator), 200);

        assert_eq!(call_as(rig, "t", "DELETE /tenants/acme", "").0, 200);
        assert_eq!(is_open(rig, &mut agent), !is_ended);
        rig.set_clock(UNIX + 1);
        assert_eq!(call_as(rig, "t", "PUT /tenants/acme", "").0, 201);
        rig.receive(operator, request("old").as_bytes());
        let statuses = [status(rig, operator), manage(rig, "old"), register(rig, "shop", "old")];
        assert_eq!(statuses, if is_ended { [401; 3] } else { [200, 200, 101] });
        sign(rig, &["shop"], UNIX + 1);
        assert_eq!([manage(rig, "new"), register(rig, "shop", "new")], [200, 101]);
    }
}

#[test]
fn deleting_a_tenant_revokes_its_admin_token_from_a_clock_that_is_ahead() {
    let rig = &mut node(0, &ALL);
    sign(rig, &[], UNIX + 30);
    set_subject(rig, "acme", "-");
    assert_eq!(manage(rig, "early"), 200);
    sign(rig, &[], UNIX);
    set_subject(rig, "ann", "-");
    assert_eq!(call_as(rig, "other", "DELETE /tenants/acme", "").0, 200);
    assert_eq!(call_as(rig, "other", "GET /status/revocations", "").1["total"], 1);
}

#[test]
fn deleting_a_tenant_revokes_a_token_from_a_clock_that_is_ahead() {
    let rig = &mut node(0, &ALL);
    sign(rig, &["acme"], UNIX + 30);
    assert_eq!(register(rig, "acme", "early"), 101);
    ok(rig, "DELETE /tenants/acme", "");
    assert_eq!(register(rig, "acme", "early"), 403);
    assert_eq!(ok(rig, "GET /status/revocations", "")["total"], 1);
}

#[test]
fn latest_deletion_of_a_tenant_applies_after_a_partition() {
    let (one, other) = (&mut node(0, &ALL), &mut node(1, &ALL));
    for method in ["DELETE", "PUT", "DELETE"] {
        ok(one, &format!("{method} /tenants/acme"), "");
    }
    other.set_clock(UNIX + 100);
    ok(other, "DELETE /tenants/acme", "");
    exchange(one, other);
    sign(other, &["acme"], UNIX + 50);
    assert_eq!(register(other, "acme", "signed"), 403);
}

#[test]
fn node_reaches_no_tunnel_on_a_node_that_lacks_the_deletion_of_its_tenant() {
    let mut site = Deployment::new(2);
    site.ok("PUT /tenants/acme", "{}");
    site.ok("PUT /rules/acme-*", PASSWORD);
    let agent = site.start(listener("acme-web", "public"));
    site.pass(SECOND * 2);
    assert_eq!([ANN, ""].map(|user| site.visit("GET acme-web", user)), [200, 401]);

    // The link that the first visit has opened keeps working.
    site.cluster.shut.extend([0, 1]);
    site.ok("DELETE /tenants/acme?confirm=true", "");
    let late = site.start(listener("acme-late", "public"));
    for is_created_again in [false, true] {
        if is_created_again {
            site.call("PUT /tenants/acme", r#"{"adopt": true}"#);
        }
        for name in ["GET acme-web", "GET acme-late"] {
            let client = site.open(STRANGER, name, "");
            site.pass(SECOND * 6);
            assert_eq!(status(&mut site.cluster.nodes[0], client), 502, "{name}");
        }
    }
    assert!(site.cluster.nodes[1].node.snapshot().registry.tenant("acme").is_some());
    assert_eq!([agent, late].map(|at| site.agents[at].requests.len()), [1, 0]);

    // The agents' tokens do not depend on the tenant.
    site.cluster.shut.clear();
    site.pass(SECOND * 15);
    assert_eq!(site.visit("GET acme-web", ""), 200);
}

#[test]
fn node_with_a_late_clock_dates_a_deletion_by_its_peers_and_reports_nodes_without_objects() {
    let mut cluster = Cluster::with_clocks(&[-600, 0, 0], |_| {});
    let records = node(5, &ALL).node.records().iter(Kind::TENANT).cloned().collect();
    cluster.nodes[0]
        .write_to(Address::Node, Message::ControlPlane(ToControlPlane::Restore(records)));
    let (_, problems) = cluster.request(0, "GET /status/problems");
    let mut problems = problems["problems"].as_array().unwrap().iter();
    assert_eq!(problems.find(|it| it["kind"] == "objects_not_enforced").unwrap()["total"], 2);
    assert_eq!(cluster.request(0, "DELETE /tenants/acme").0, 200);
    let deleted = cluster.nodes[0].node.snapshot().registry.tenants.get("acme").unwrap().deleted_at;
    assert!(deleted.cast_signed() >= cluster.unix() - 1);
}

#[test]
fn endpoint_limit_counts_older_tunnels_other_nodes_and_handshakes() {
    let rig = &mut node(0, &[Port::Admin]);
    let older = online(rig, "acme-a", "-");
    let remote = Target::Node(InstanceId(9));
    let change =
        ToControlPlane::UpstreamChanged(RouteChange::insert(route_key("acme-b"), remote, 1));
    rig.write_to(Address::Node, Message::ControlPlane(change));
    ok(rig, "PATCH /tenants/acme", r#"{"limits": {"endpoints": 3}}"#);
    handshake(rig, Port::Upstream, "acme", "-");
    let names = ["acme-c", "acme-c/tcp", "acme-a/tcp", "acme-b", "shop"];
    assert_eq!(names.map(|name| register(rig, name, "-")), [429, 429, 101, 101, 101]);
    rig.lose(older.at);
    assert_eq!(register(rig, "acme-c", "-"), 101);
}

#[test]
fn tunnel_limit_lets_an_agent_replace_only_an_unresponsive_tunnel() {
    let rig = &mut node(0, &[Port::Admin]);
    ok(rig, "PATCH /tenants/acme", r#"{"limits": {"tunnels": 1}}"#);
    let mut first = online(rig, "acme", "-");
    let refused = handshake(rig, Port::Upstream, "acme", "-");
    first.pump(rig);
    assert!(rig.text(refused).contains("limits.tunnels"));
    let second = handshake(rig, Port::Upstream, "acme", "-");
    rig.pass(SECOND);
    assert_eq!(status(rig, second), 101);
    rig.lose(first.at);
    assert_eq!(register(rig, "acme-a", "-"), 429);
    rig.lose(second);
    assert_eq!(register(rig, "acme-a", "-"), 101);
}

#[test]
fn shortcut_takes_no_tunnel_of_a_tenants_limit() {
    let field = format!("-\r\nX-Pico-Shortcut: {:016x} {:016x}", instance_id(0).0, 99);
    let rig = &mut managed(Rig::with(2, |config| {
        config.token_ports = vec![Port::Admin];
        config.shortcut_requests = 3;
    }));
    for (limits, expected) in [("endpoints", 101), ("tunnels", 429)] {
        ok(rig, "PUT /tenants/acme", &format!(r#"{{"limits": {{"{limits}": 1}}}}"#));
        let shortcut = handshake(rig, Port::Upstream, "acme", &field);
        assert_eq!(status(rig, shortcut), expected, "{limits}");
    }
    let agent = handshake(rig, Port::Upstream, "acme", "-");
    assert_eq!(status(rig, agent), 101);
}

#[test]
fn last_use_follows_a_tunnel_without_further_writes() {
    let rig = &mut node(0, &ALL);
    let ((token, path), (client, client_path)) = (create(rig, ""), create(rig, ""));
    let used = |rig: &mut Rig, path| ok(rig, &format!("GET {path}"), "")["last_used"].clone();
    let record = |rig: &Rig| {
        let key = format!("~acme/{}", path.rsplit('/').next().unwrap());
        rig.node.records().record(Kind::USAGE, key.as_bytes()).cloned().unwrap()
    };
    assert_eq!(used(rig, &path), Value::Null);
    let (mut agent, mut unix) = (online(rig, "acme-a", &token), UNIX);
    let (tunnel, conn) = (agent.at, rig.ask(0, &request(&client)));
    let mut pass = |rig: &mut Rig, seconds: u64, has_client| {
        for _ in 0..seconds / 5 {
            rig.pass(5 * SECOND);
            unix += 5;
            rig.set_clock(unix);
            agent.pump(rig);
            if has_client {
                rig.receive(conn, request(&client).as_bytes());
            }
        }
    };
    pass(rig, 5, true);
    assert_eq!(used(rig, &path), UNIX);
    pass(rig, 65, true);
    let before = record(rig);
    pass(rig, 230, true);
    assert_eq!(record(rig), before);
    assert_eq!(used(rig, &path), UNIX + 240);
    rig.lose(tunnel);
    pass(rig, 600, false);
    for path in [&path, &client_path] {
        assert!((UNIX + 180..=UNIX + 300).contains(&used(rig, path).as_u64().unwrap()));
    }
    ok(rig, &format!("DELETE {path}"), "");
    assert_eq!(record(rig).value, None);
}

#[test]
fn new_credential_has_a_warning_if_agents_need_no_token() {
    for (tokens, warns) in [(&ALL[..], false), (&[Port::Admin], true)] {
        let new = ok(&mut node(0, tokens), "POST /tenants/acme/credentials", "");
        assert_eq!(new["warnings"].to_string().contains("upstream.auth"), warns);
    }
}

pub(crate) const PLAIN: &str = r#"{"scope": "manage", "plain_names": true}"#;

#[test]
fn plain_names_exclude_the_names_of_other_tenants() {
    let mut rig = node(0, &ALL);
    ok(&mut rig, "PUT /tenants/bob", "");
    let (token, _) = create(&mut rig, PLAIN);
    for (names, tunnel, rule) in [
        (&["git", "home-assistant", "acme", "acme-x"][..], 101, 201),
        (&["bob", "bob-x", "x.bob", "bob-x.acme"], 403, 403),
    ] {
        for name in names {
            assert_eq!(register(&mut rig, name, &token), tunnel, "{name}");
            let (line, body) = (format!("PUT /rules/{name}"), r#"{"methods": ["GET"]}"#);
            assert_eq!(call_as(&mut rig, &token, &line, body).0, rule, "{name}");
        }
    }
    let (ordinary, _) = create(&mut rig, r#"{"scope": "manage"}"#);
    assert_eq!(register(&mut rig, "git", &ordinary), 403);
    let (status, error) = call_as(&mut rig, &ordinary, "GET /rules/git", "");
    assert!(status == 403 && error.to_string().contains("acme-git"), "{error}");
    for (parent, expected) in [(&ordinary, 403), (&token, 201)] {
        assert_eq!(call_as(&mut rig, parent, "POST /tenants/acme/credentials", PLAIN).0, expected);
    }
}

#[test]
fn lists_with_plain_names_omit_other_tenants() {
    let mut rig = node(0, &ALL);
    ok(&mut rig, "PUT /tenants/bob", "");
    let (token, _) = create(&mut rig, PLAIN);
    sign(&mut rig, &["*"], UNIX);
    let _agents = ["acme-x", "bob-x", "git"].map(|name| {
        ok(&mut rig, &format!("PUT /rules/{name}"), r#"{"methods": ["GET"]}"#);
        ok(&mut rig, &format!("PUT /domains/{name}.test"), &format!(r#"{{"endpoint": "{name}"}}"#));
        online(&mut rig, name, "signed")
    });
    ok(&mut rig, "PUT /domains/dotted.test", r#"{"endpoint": "x-y.bob"}"#);
    let lists = "rules domains status/endpoints status/tunnels status/agents \
                 status/traffic/endpoints";
    for list in lists.split(' ') {
        let text = call_as(&mut rig, &token, &format!("GET /{list}"), "").1.to_string();
        let found = ["\"acme-x\"", "\"git\"", "bob"].map(|name| text.contains(name));
        assert_eq!(found, [true, true, false], "{list}: {text}");
    }
    assert_eq!(register(&mut rig, "bob-x", &token), 403);
    let history = ok(&mut rig, "GET /status/history/bob-x", "").to_string();
    assert!(!history.contains("token_revoked"), "{history}");
    for path in ["status/endpoints/bob-x", "status/history/bob-x", "status/agents?tenant=bob*"] {
        assert_eq!(call_as(&mut rig, &token, &format!("GET /{path}"), "").0, 403, "{path}");
    }
    let (ordinary, _) = create(&mut rig, r#"{"scope": "manage"}"#);
    assert_eq!(call_as(&mut rig, &ordinary, "GET /status/agents?tenant=acme*", "").0, 403);
}

#[test]
fn a_plain_name_is_lost_to_a_new_tenant_and_with_its_own_tenant() {
    for (line, body, status) in [
        ("PUT /tenants/bob", "", 101),
        ("PUT /tenants/git", r#"{"adopt": true}"#, 403),
        ("PATCH /tenants/acme", r#"{"suspended": true}"#, 423),
        ("DELETE /tenants/acme", "", 401),
    ] {
        let mut rig = node(0, &ALL);
        let (token, _) = create(&mut rig, PLAIN);
        let mut agent = online(&mut rig, "git", &token);
        let claim = call_as(&mut rig, &token, "PUT /domains/a.test", r#"{"endpoint": "git"}"#);
        assert_eq!(claim.0, 201, "{claim:?}");
        let warnings = ok(&mut rig, line, body)["warning_codes"].to_string();
        assert_eq!(warnings.contains("plain_name_taken"), status == 403, "{line}");
        assert_eq!(is_open(&mut rig, &mut agent), status == 101, "{line}");
        assert_eq!(register(&mut rig, "git", &token), status, "{line}");
        let has_claim = call(&mut rig, "GET /domains/a.test", "").0 == 200;
        assert_eq!(has_claim, !line.starts_with("DELETE"), "{line}");
    }
}

#[test]
fn last_of_many_tunnels_has_lost_its_plain_name_when_the_change_is_confirmed() {
    for (line, body) in [
        ("PUT /tenants/git", r#"{"adopt": true}"#),
        ("PATCH /tenants/acme", r#"{"suspended": true}"#),
    ] {
        let rig = &mut node(0, &[Port::Admin, Port::Upstream]);
        let (token, _) = create(rig, PLAIN);
        for number in 0..100 {
            online(rig, &format!("web{number}"), &token);
        }
        let mut last = online(rig, "git", &token);
        ok(rig, line, body);
        rig.ask(1, "GET / HTTP/1.1\r\nhost: x\r\nx-pico-endpoint: git\r\n\r\n");
        last.pump(rig);
        assert!(last.called.is_empty(), "{line}");
    }
}

#[test]
fn refused_agents_are_not_listed_as_failed_requests() {
    let mut rig = node(0, &ALL);
    let (token, path) = create(&mut rig, "");
    ok(&mut rig, &format!("DELETE {path}"), "");
    assert_eq!(register(&mut rig, "acme", &token), 401);
    assert_eq!(ok(&mut rig, "GET /status/failures", "")["requests"], Value::Array(Vec::new()));
    let client = rig.accept(0, Port::Proxy);
    rig.receive(client, request(&token).as_bytes());
    assert_eq!(ok(&mut rig, "GET /status/failures", "")["requests"][0]["status"], 401);
}

#[test]
fn node_that_is_not_ready_does_not_blame_the_credential() {
    let rig = &mut node(0, &ALL);
    let (token, _) = create(rig, "");
    let emptied = Registry::default();
    for (registry, age, expected) in [
        (None, 300, CredentialError::NotReady),
        (Some(&emptied), 0, CredentialError::NotYetReplicated),
        (Some(&emptied), 300, CredentialError::Unknown),
    ] {
        let check = CredentialCheck {
            registry,
            revocations: &rig.revocations,
            port: Port::Upstream,
            now: UNIX + age,
            is_recheck: false,
        };
        assert_eq!(check.verify(token.as_bytes()).err(), Some(expected));
    }
}
