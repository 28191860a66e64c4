//! Who may use which route, and what a tenant sees (`spec/management.md`).

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::api::reached_limits::notify;
use crate::node::connections::http2::{frame, headers};
use crate::node::history_kit::id;
use crate::node::kit::admin::{self, http, response};
use crate::node::kit::{Agent, At, Cluster, Rig, data};
use crate::node::management_kit::{backup, managed, ok};
use pico_core::host::{Address, Port};
use pico_core::http2::PREFACE;
use pico_core::internal::history::{Cause, Input, Observation, UnattributedFailure};
use pico_core::internal::server::ToControlPlane;
use pico_core::internal::{ResourceLimit, Role};
use pico_core::node::{Message, PortRange};
use pico_core::routing::PublicUrl;
use serde_json::{Value, json};
use std::time::Duration;

/// Who may use a route.
#[derive(Clone, Copy, PartialEq)]
enum For {
    Anybody,
    Probes,
    Tenants,
    Operators,
}

/// The methods and the target of each route. Braces enclose the value of a path parameter.
const ROUTES: &[(&str, &str, For)] = &[
    ("GET", "/", For::Anybody),
    ("GET", "/page.js", For::Anybody),
    ("GET", "/page.css", For::Anybody),
    ("GET", "/openapi.json", For::Anybody),
    ("GET", "/health", For::Probes),
    ("GET", "/ready", For::Probes),
    ("GET", "/metrics", For::Operators),
    ("GET", "/status/nodes", For::Operators),
    ("GET", "/status/cluster", For::Operators),
    ("GET", "/status/gossip", For::Operators),
    ("GET", "/status/certificates", For::Operators),
    ("GET", "/status/revocations", For::Operators),
    ("GET", "/status/endpoints", For::Tenants),
    ("GET", "/status/endpoints/{acme-api}", For::Tenants),
    ("GET", "/status/tunnels", For::Tenants),
    ("GET", "/status/problems", For::Tenants),
    ("GET", "/status/access?url=acme-api", For::Tenants),
    ("GET", "/status/agents", For::Tenants),
    ("GET", "/status/offline", For::Tenants),
    ("GET", "/status/history", For::Tenants),
    ("GET", "/status/history/{acme-api}", For::Tenants),
    ("GET", "/status/traffic", For::Tenants),
    ("GET", "/status/traffic/endpoints", For::Tenants),
    ("GET", "/status/traffic/endpoints/{acme-api}", For::Tenants),
    ("GET", "/status/clients", For::Tenants),
    ("GET", "/status/failures", For::Tenants),
    ("GET", "/status/requests/{r1}", For::Tenants),
    ("GET", "/status/audit", For::Tenants),
    ("GET", "/whoami", For::Tenants),
    ("GET", "/usage", For::Tenants),
    ("GET", "/usage.csv", For::Tenants),
    ("GET", "/credentials", For::Tenants),
    ("GET", "/tenants", For::Tenants),
    ("GET", "/tenants/{acme}", For::Tenants),
    ("GET", "/rules", For::Tenants),
    ("GET", "/domains", For::Tenants),
    ("GET,POST", "/tenants/{acme}/credentials", For::Tenants),
    ("GET,PATCH,DELETE", "/tenants/{acme}/credentials/{ID}", For::Tenants),
    ("PUT,GET,PATCH,DELETE", "/rules/{acme-api}", For::Tenants),
    ("PUT,GET,PATCH,DELETE", "/domains/{shop.example.org}", For::Tenants),
    ("POST,GET", "/ports", For::Tenants),
    ("PUT,GET,PATCH,DELETE", "/ports/{100}", For::Tenants),
    ("POST,DELETE", "/revocations?subject=x", For::Operators),
    ("POST", "/disconnect?endpoint=x", For::Operators),
    ("POST", "/certificates/renew?name=x.example.org", For::Operators),
    ("DELETE", "/nodes/{n9}", For::Operators),
    ("DELETE", "/wait", For::Operators),
    ("POST", "/backup", For::Operators),
    ("POST", "/restore", For::Operators),
    ("PUT,PATCH,DELETE", "/tenants/{acme}", For::Operators),
    ("POST", "/tenants/{acme}/restore", For::Operators),
];

/// The fixed port of `acme-db` already uses one of the names of `acme`.
const ADOPT: &str = r#"{"adopt": true}"#;
const API: &str = "/pico/v1/api";
/// The other tenant, whose name starts with `acme`.
const RIVAL: &str = "acme2";

fn routes() -> impl Iterator<Item = (&'static str, &'static str, For)> {
    ROUTES.iter().flat_map(|&(all, target, who)| all.split(',').map(move |it| (it, target, who)))
}

fn node() -> Rig {
    let public_url = PublicUrl::parse("https://*.pico.test");
    managed(Rig::with(1, |config| {
        config.token_ports = vec![Port::Admin];
        config.public_url = public_url;
        config.tenant_api = true;
        config.public_ports = Some(PortRange::new(Some([10, 0, 0, 1].into()), 100..=101));
        config.fixed_ports.push((([10, 0, 0, 1], 5432).into(), id("acme-db")));
    }))
}

/// Creates a tenant if necessary, and returns a new token of it.
fn credential(rig: &mut Rig, name: &str, scope: &str) -> String {
    ok(rig, &format!("PUT /tenants/{name}"), ADOPT);
    let body = json!({ "scope": scope }).to_string();
    let created = ok(rig, &format!("POST /tenants/{name}/credentials"), &body);
    created["token"].as_str().unwrap().into()
}

/// Gives a tenant a failing endpoint, a TCP endpoint, a lost endpoint and a refused agent.
fn populate(rig: &mut Rig, name: &str) -> [Agent; 2] {
    let mut agent = Agent::online(rig, 0, &format!("{name}-api"));
    for endpoint in ["api", "unknown"] {
        let host = format!("host: {name}-{endpoint}.pico.test");
        rig.ask(0, &format!("GET /{name} HTTP/1.1\r\n{host}\r\nx-request-id: r1\r\n\r\n"));
    }
    let (stream, _) = agent.called(rig);
    agent.interim(rig, stream, 500, &[("content-length", "1")]);
    agent.say(rig, stream, data(b"x", true));
    notify(rig, 0, ResourceLimit::UdpReplies, Some(&format!("{name}-api")));
    let lost = Agent::online(rig, 0, name);
    rig.lose(lost.at);
    let stranger = UnattributedFailure::new([192, 0, 2, 7].into(), Cause::Forbidden, false);
    let seen = Input::Observed(Observation::Unattributed(
        stranger.with_registration(id("acme-api"), name),
    ));
    rig.write_to(Address::Node, Message::ControlPlane(ToControlPlane::History(seen.into())));
    [agent, Agent::online(rig, 0, &format!("{name}-db/tcp"))]
}

fn add_rival(rig: &mut Rig) -> [Agent; 2] {
    credential(rig, RIVAL, "manage");
    notify(rig, 0, ResourceLimit::Descriptors, None);
    ok(rig, "PUT /rules/acme2-web", "{}");
    ok(rig, "PUT /domains/acme2.example.org", r#"{"endpoint": "acme2-api"}"#);
    ok(rig, "PUT /ports/101", r#"{"endpoint": "acme2-db"}"#);
    populate(rig, RIVAL)
}

fn send(rig: &mut Rig, port: Port, token: &str, (method, path, body): (&str, &str, &str)) -> At {
    let (at, prefix) = (rig.accept(0, port), if port == Port::Proxy { API } else { "" });
    let token =
        if token.is_empty() { String::new() } else { format!("authorization: Bearer {token}\r\n") };
    let host = if port == Port::Admin { "localhost" } else { "pico.test" };
    let head = format!("{method} {prefix}{path} HTTP/1.1\r\nhost: {host}\r\n{token}");
    rig.receive(at, format!("{head}content-length: {}\r\n\r\n{body}", body.len()).as_bytes());
    at
}

fn get(rig: &mut Rig, token: &str, path: &str) -> (u16, Value) {
    let at = send(rig, Port::Proxy, token, ("GET", path, ""));
    response(rig, at)
}

/// Returns the responses to all of a tenant's queries under `prefix`, also for the rival's names.
fn survey(rig: &mut Rig, token: &str, prefix: &str) -> Vec<(String, (u16, Value))> {
    let all =
        routes().filter(|it| it.0 == "GET" && it.1.starts_with(prefix) && it.2 == For::Tenants);
    let paths = all.filter(|it| it.1 != "/usage.csv").flat_map(|(_, target, _)| {
        let own = target.replace(['{', '}'], "");
        let foreign = own.replace("acme", RIVAL).replace("shop", RIVAL).replace("100", "101");
        [foreign, format!("{own}?limit=1"), format!("{own}?tenant={RIVAL}"), own]
    });
    paths.map(|path| (path.clone(), get(rig, token, &path))).collect()
}

#[test]
fn every_described_route_has_an_expectation() {
    let shape = |target: &str| {
        let segments = target.split('?').next().unwrap().split('/');
        segments.map(|it| if it.starts_with('{') { "{}" } else { it }).collect::<Vec<_>>().join("/")
    };
    let api: Value = serde_json::from_str(&pico_support::table::page("openapi.json")).unwrap();
    for (path, item) in api["paths"].as_object().unwrap() {
        let operations = item.as_object().unwrap().iter();
        for (method, _) in operations.filter(|(_, it)| it.get("responses").is_some()) {
            let is_listed =
                routes().any(|it| it.0.eq_ignore_ascii_case(method) && shape(it.1) == shape(path));
            assert!(is_listed, "add {method} {path} to ROUTES");
        }
    }
}

#[test]
fn every_route_admits_exactly_its_scopes_on_both_ports() {
    let scopes = ["none", "connect", "tenant-read", "manage", "read", "full"];
    for (scope, port) in scopes.into_iter().flat_map(|it| [(it, Port::Admin), (it, Port::Proxy)]) {
        let rig = &mut node();
        ok(rig, "PUT /tenants/acme", ADOPT);
        let _agents = [populate(rig, "acme"), add_rival(rig)];
        let domain = r#"{"endpoint": "acme-api"}"#;
        ok(rig, "PUT /domains/shop.example.org", domain);
        ok(rig, "PUT /rules/acme-api", "{}");
        ok(rig, "PUT /ports/100", domain);
        let spare = ok(rig, "POST /tenants/acme/credentials", "");
        let mut page = backup(rig).remove(0);
        let whole_page = page.to_string();
        page["adopt"] = true.into();
        let adopting_page = page.to_string();
        rig.pass(Duration::from_secs(5));
        let token = match scope {
            "none" => String::new(),
            "connect" | "manage" => credential(rig, "acme", scope),
            "tenant-read" => credential(rig, "acme", "read"),
            _ => scope.into(),
        };
        if scope == "read" {
            rig.admin_role = Role::Reader;
        }
        for (method, target, who) in routes() {
            let path = target.replace(['{', '}'], "").replace("ID", spare["id"].as_str().unwrap());
            let body = match method {
                "GET" | "DELETE" => "",
                _ if path.starts_with("/domains") || path.starts_with("/ports") => domain,
                "POST" if path == "/tenants/acme/restore" => &adopting_page,
                "POST" if path == "/restore" => &whole_page,
                _ => "{}",
            };
            let expected = match (who, scope, port) {
                (For::Probes, _, Port::Proxy) => "404",
                (For::Anybody | For::Probes, ..) | (For::Tenants, "manage", _) => "20",
                (For::Tenants, "tenant-read", _) if method == "GET" => "20",
                (For::Operators, "manage", _) | (_, "tenant-read", _) => "403",
                (_, "none" | "connect", _) | (.., Port::Proxy) => "401",
                (_, "read", _) if method != "GET" => "403",
                // The node has no automatic certificates, and no node is missing.
                _ if path.starts_with("/certificates") || path.starts_with("/nodes") => "404",
                _ => "20",
            };
            let at = send(rig, port, &token, (method, &path, body));
            let text = rig.text(at);
            let context = format!("{scope} on {port:?}: {method} {path}: {text:.2000}");
            assert!(text.starts_with(&format!("HTTP/1.1 {expected}")), "{context}");
            let is_operator = port == Port::Admin && matches!(scope, "read" | "full");
            assert!(is_operator || !text.contains(RIVAL), "{context}");
            // A CDN can be in front of the proxy port.
            let is_private = text.contains("cache-control: private, no-store");
            assert!(
                port == Port::Admin || !text.starts_with("HTTP/1.1 200") || is_private,
                "{context}"
            );
            let scope = scope.trim_start_matches("tenant-");
            assert!(path != "/whoami" || expected != "20" || text.contains(scope), "{context}");
        }
    }
}

#[test]
fn responses_to_a_tenant_do_not_depend_on_another_tenant() {
    let [alone, shared] = [false, true].map(|has_rival| {
        let rig = &mut node();
        let token = credential(rig, "acme", "manage");
        let _agents = (populate(rig, "acme"), has_rival.then(|| add_rival(rig)));
        rig.pass(Duration::from_secs(5));
        for (list, total) in [("endpoints", 2), ("tunnels", 2), ("offline", 1), ("history", 1)] {
            assert_eq!(get(rig, &token, &format!("/status/{list}")).1["total"], total, "{list}");
        }
        let traffic = get(rig, &token, "/status/traffic").1;
        assert_eq!(traffic["traffic"]["requests"], 1);
        assert_eq!(traffic, ok(rig, "GET /status/traffic?tenant=acme", ""));
        let database = get(rig, &token, "/status/endpoints/acme-db").1;
        assert_eq!(database["fixed_ports"], json!(["0.0.0.0:5432"]));
        survey(rig, &token, "/")
    });
    alone.iter().zip(&shared).for_each(|(alone, shared)| assert_eq!(alone, shared));
}

#[test]
fn audit_cursors_do_not_count_the_changes_of_another_tenant() {
    let [alone, shared] = [false, true].map(|has_rival| {
        let rig = &mut node();
        if has_rival {
            credential(rig, RIVAL, "manage");
        }
        let token = credential(rig, "acme", "manage");
        let first = get(rig, &token, "/status/audit?limit=1").1;
        let next = first["next"].as_str().unwrap();
        ok(rig, "PUT /rules/acme-api", "{}");
        let second = get(rig, &token, &format!("/status/audit?limit=1&after={next}")).1;
        assert_eq!(second["changes"][0]["object"], "tenant acme");
        assert_eq!(second["next"], Value::Null);
        next.to_owned()
    });
    assert_eq!(alone, shared);
}

#[test]
fn new_tenant_sees_nothing_of_a_deleted_tenant_with_its_name() {
    for pause in [0, 5].map(Duration::from_secs) {
        let [unused, used] = [false, true].map(|is_used| {
            let rig = &mut node();
            ok(rig, "PUT /tenants/acme", ADOPT);
            let agents = is_used.then(|| populate(rig, "acme"));
            rig.pass(pause);
            ok(rig, "DELETE /tenants/acme", "");
            agents.iter().flatten().for_each(|agent| rig.lose(agent.at));
            if is_used {
                rig.ask(0, "GET / HTTP/1.1\r\nhost: acme-api.pico.test\r\n\r\n");
            }
            rig.pass(pause);
            assert_eq!(ok(rig, "GET /status/problems", "")["problems"], json!([]));
            let token = credential(rig, "acme", "manage");
            rig.pass(Duration::from_secs(15));
            survey(rig, &token, "/status")
        });
        unused.iter().zip(&used).for_each(|(unused, used)| assert_eq!(unused, used));
    }
}

#[test]
fn new_tenant_does_not_see_the_earlier_clients_of_its_names() {
    let rig = &mut node();
    let _agents = populate(rig, "acme");
    rig.pass(Duration::from_secs(5));
    assert_ne!(ok(rig, "GET /status/clients", "")["clients"], json!([]));
    let token = credential(rig, "acme", "manage");
    assert_eq!(get(rig, &token, "/status/clients").1["clients"], json!([]));
    assert_eq!(get(rig, &token, "/status/failures").1["requests"], json!([]));
}

#[test]
fn other_nodes_filter_their_parts_or_contribute_nothing() {
    let mut rig = managed(Rig::with(1, |config| config.token_ports = vec![Port::Admin]));
    let token = credential(&mut rig, "acme", "manage");
    let mut cluster =
        Cluster::of(vec![rig, Rig::numbered(1, 1, |_| {}), Rig::numbered(2, 1, |_| {})]);
    let [rig, other, _] = &mut cluster.nodes[..] else { unreachable!() };
    let _agents = ["acme", RIVAL].map(|name| populate(other, name));
    for path in ["/status/traffic", "/status/failures?limit=9", "/status/problems"] {
        let at = send(rig, Port::Admin, &token, ("GET", path, ""));
        let dials = rig.take_dials();
        rig.serve(dials[&1], |request| {
            let part = String::from_utf8(other.answer_peer(request)).unwrap();
            assert!(part.contains("acme-api") && !part.contains(RIVAL), "{part}");
            part.into()
        });
        rig.serve(dials[&2], |_| http(400, "{}"));
        let missing = &response(rig, at).1["missing"];
        assert_eq!(*missing, json!([{"node": "n2", "reason": "unsupported"}]));
    }
}

#[test]
fn credential_is_not_an_operator_on_an_admin_port_without_authentication() {
    let token = credential(&mut node(), "acme", "connect");
    for tokens in [vec![], vec![Port::Upstream]] {
        let rig = &mut Rig::with(1, |config| config.token_ports = tokens);
        assert_eq!(admin::get(rig, "/whoami").1["scope"], "read");
        let at = send(rig, Port::Admin, &token, ("GET", "/status/nodes", ""));
        assert_ne!(response(rig, at).0, 200);
    }
}

#[test]
fn admin_port_without_authentication_ignores_an_invite() {
    for tokens in [vec![], vec![Port::Upstream]] {
        let rig = &mut Rig::with(1, |config| config.token_ports = tokens);
        let at = send(rig, Port::Admin, "pico1aeaaaaaa", ("GET", "/whoami", ""));
        assert_eq!(response(rig, at).1["scope"], "read");
    }
}

#[test]
fn api_is_served_only_if_enabled_and_at_hosts_without_an_endpoint() {
    let is_served = |rig: &mut Rig, host: &str| {
        let at = rig.ask(0, &format!("HEAD {API}/ HTTP/1.1\r\nhost: {host}\r\n\r\n"));
        rig.text(at).starts_with("HTTP/1.1 200")
    };
    let mut rig = node();
    ok(&mut rig, "PUT /domains/shop.example.org", r#"{"endpoint": "web"}"#);
    let mut agent = Agent::online(&mut rig, 0, "web");
    for host in ["Pico.test.:443", "localhost", "[::1]:1", "192.0.2.1\r\nx-pico-endpoint: web"] {
        assert!(is_served(&mut rig, host), "{host}");
    }
    assert_eq!(ok(&mut rig, "GET /status/traffic", "")["unknown_requests"], 0);
    assert!(!is_served(&mut rig, "web.other.test"));
    for host in ["web.pico.test", "web.localhost", "shop.example.org"] {
        assert!(!is_served(&mut rig, host), "{host}");
        assert_eq!(agent.called(&mut rig).1.target(), b"/pico/v1/api/");
    }
    assert!(!is_served(&mut rig.reconfigured(|config| config.tenant_api = false), "pico.test"));
}

#[test]
fn site_on_the_servers_domain_receives_no_api_requests_and_has_no_dashboard() {
    for (has_api, statuses) in [(true, ["401", "200", "404", "404"]), (false, ["400"; 4])] {
        let rig = &mut managed(node().reconfigured(|config| config.tenant_api = has_api));
        ok(rig, "PUT /domains/pico.test", r#"{"endpoint": "web"}"#);
        let mut agent = Agent::online(rig, 0, "web");
        for (path, status) in ["rules", "openapi.json", "?a", "page.js"].into_iter().zip(statuses) {
            let client =
                rig.ask(0, &format!("HEAD {API}/{path} HTTP/1.1\r\nhost: Pico.test.:443\r\n\r\n"));
            assert_eq!(rig.text(client).get(9..12), Some(status), "{path}");
        }
        rig.ask(0, "GET /blog HTTP/1.1\r\nhost: pico.test\r\n\r\n");
        assert_eq!(agent.called(rig).1.target(), b"/blog");
    }
}

#[test]
fn managed_rule_does_not_pass_the_servers_domain_through() {
    let rig = &mut node();
    ok(rig, "PUT /domains/pico.test", r#"{"endpoint": "web"}"#);
    ok(rig, "PUT /rules/web", r#"{"passthrough": true}"#);
    let public = PublicUrl::parse("https://*.pico.test");
    let passes =
        |name| rig.node.snapshot().rules.select_passthrough(public.as_ref(), name).is_some();
    assert_eq!(["web.pico.test", "Pico.test.", "pico.test:80"].map(passes), [true, false, false]);
}

/// Encodes the headers of an HTTP/2 request for the API.
fn http2_request(stream: u32, method: &str, path: &str, token: &str) -> Vec<u8> {
    let (path, token) = (format!("{API}{path}"), format!("Bearer {token}"));
    let start = [(":method", method), (":scheme", "https"), (":authority", "pico.test")];
    let rest = [(":path", &*path), ("authorization", &*token)];
    headers(stream, &[&start[..], &rest].concat(), method == "GET")
}

#[test]
fn http2_streams_are_authorized_separately_and_their_buffers_are_bounded() {
    let rig = &mut node();
    let (token, at) = (credential(rig, "acme", "manage"), rig.accept(0, Port::Proxy));
    rig.receive(at, &[PREFACE, &frame(4, 0, 0, &[])].concat());
    for stream in [1, 3, 5] {
        rig.receive(at, &http2_request(stream, "PUT", &format!("/rules/acme-{stream}"), &token));
    }
    rig.pass(Duration::from_secs(1));
    rig.receive(at, &http2_request(7, "GET", "/rules", "t"));
    assert!(rig.text(at).contains("unauthenticated"));
    rig.receive(at, &frame(0, 1, 1, b"{}"));
    assert!(rig.text(at).contains("acme-1"));
    (0..5).for_each(|_| rig.receive(at, &frame(0, 0, 3, &[b' '; 14_000])));
    let refusal = rig.text(at);
    assert!(refusal.contains("body_too_large") && refusal.contains("networks-file"), "{refusal}");
    ok(rig, "DELETE /tenants/acme", "");
    rig.receive(at, &frame(0, 1, 5, b"{}"));
    assert!(rig.text(at).contains("unauthenticated"));
    for number in 0..10 {
        rig.receive(at, &http2_request(9 + 2 * number, "GET", "/openapi.json", "t"));
    }
    rig.lose(at);
    assert_eq!(rig.workers[0].counters().requests.failed.get(pico_core::Reason::Overloaded), 2);
}

#[test]
fn tenant_exhausts_only_its_own_rate_limit_and_slots() {
    let rig = &mut node();
    let [token, other] = ["acme", RIVAL].map(|name| credential(rig, name, "manage"));
    let statuses = [(); 201].map(|()| get(rig, &token, "/status/agents").0);
    assert_eq!([statuses[199], statuses[200], get(rig, &other, "/rules").0], [200, 429, 200]);
    rig.pass(Duration::from_secs(1));
    assert_eq!(get(rig, &token, "/rules").0, 200);
    rig.deaf.insert(1);
    for (token, slots) in [(&*token, 16), (&*other, 8), ("t", 64)] {
        let all = [(); 70].map(|()| send(rig, Port::Admin, token, ("GET", "/rules", "")));
        assert_eq!(all.into_iter().filter(|at| rig.text(*at).is_empty()).count(), slots);
    }
}
