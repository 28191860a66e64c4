//! TCP endpoints on a node (`spec/tcp.md`).

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

mod flows;
mod resumption;
mod udp;

use crate::node::connections::inherit::set_file;
use crate::node::kit::stream_events::{GET, body, credit, fields};
use crate::node::kit::{
    Agent, At, Cluster, Rig, data, default_config, instance_id, public_rule, publish_tcp,
};
use http::{Method, StatusCode};
use pico_core::Reason;
use pico_core::auth::{EndpointPattern, Grant, Revocation, Revoked, TokenName};
use pico_core::endpoints::{Authentication, Rule, Rules};
use pico_core::head::ResponseHead;
use pico_core::host::{Address, ConnectionInfo, Host as _, Port};
use pico_core::id::StreamId;
use pico_core::internal::server::ToControlPlane;
use pico_core::log_event::LogEvent;
use pico_core::node::{Message, NodeConfig};
use pico_core::quotas::{Quota, Quotas};
use pico_core::routing::Hosts;
use pico_core::rpc::{Reset, StreamEvent};
use pico_support::table;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

const CONNECT: &str = "CONNECT a:22 HTTP/1.0\r\n\r\n";
const ESTABLISHED: &str = "HTTP/1.1 200 Connection established\r\n\r\n";
const WEBSOCKET: &str = "GET /pico/v1/tcp/a HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\n\
    Connection: upgrade\r\nSec-WebSocket-Version: 13\r\n\
    Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Protocol: pico.tcp.v1\r\n\r\n";

fn with_header(request: &str, header: &str) -> String {
    request.replace("\r\n\r\n", &format!("\r\n{header}\r\n\r\n"))
}

fn switched() -> StreamEvent {
    let fields = fields(&[("upgrade", "pico-tcp")]);
    StreamEvent::Response {
        head: ResponseHead::new(StatusCode::SWITCHING_PROTOCOLS, b"", fields),
        end: false,
    }
}

fn online(change: impl FnOnce(&mut NodeConfig)) -> (Rig, Agent) {
    let mut rig = Rig::with(1, |config| {
        publish_tcp(config);
        change(config);
    });
    let agent = Agent::online(&mut rig, 0, "a/tcp");
    (rig, agent)
}

/// Accepts a connection on a fixed port of the endpoint `a`.
pub(crate) fn direct(rig: &mut Rig) -> At {
    let mut info = ConnectionInfo::default();
    (info.endpoint, info.local) = ("a".parse().ok(), "192.0.2.1:22".parse().ok());
    rig.accept_with(0, Port::Proxy, info)
}

/// Lets the agent accept its next call.
pub(crate) fn accept(rig: &mut Rig, agent: &mut Agent) -> StreamId {
    let (stream, _) = agent.called(rig);
    agent.say(rig, stream, switched());
    stream
}

fn was_reset(rig: &Rig, client: At) -> bool {
    rig.closed.contains(&client) && !rig.finished.contains(&client)
}

fn is_end(event: &StreamEvent) -> bool {
    matches!(event, StreamEvent::Data { end: true, .. })
}

/// Returns the status and the error code of a refusal, after which the node must have sent FIN.
fn refusal(rig: &mut Rig, client: At) -> String {
    let text = rig.text(client);
    assert!(rig.finished.contains(&client) && text.matches("HTTP/1.1 ").count() == 1, "{text}");
    let code = text.split("\"code\":\"").nth(1).and_then(|rest| rest.split('"').next());
    format!("{} {}", &text[9..12], code.unwrap())
}

#[test]
fn early_data_waits_for_the_service_and_half_close_is_forwarded() {
    let (mut rig, mut agent) = online(|_| {});
    let client = rig.ask(0, &(with_header(CONNECT, "X-Pico-Addresses: forged") + "early"));
    let (stream, head) = agent.called(&mut rig);
    assert_eq!((&head.method, head.target()), (&Method::CONNECT, &b"a"[..]));
    assert!(head.fields.all("x-pico-addresses").eq([b"192.0.2.7:5 [::]:8001"]));
    assert!(body(&agent.heard(&mut rig, stream)).is_empty() && rig.text(client).is_empty());
    agent.say(&mut rig, stream, switched());
    assert!(rig.text(client) == ESTABLISHED && rig.workers[0].is_raw(client.1));
    rig.eof(client);
    let events = agent.heard(&mut rig, stream);
    assert!(body(&events) == b"early" && events.iter().any(is_end));
    agent.say(&mut rig, stream, data(b"late", true));
    assert_eq!(rig.text(client), "late");
    assert!(rig.finished.contains(&client) && rig.closed.contains(&client) && rig.calls() == 0);
    let Some(LogEvent::Request(line)) = rig.log_events.last() else {
        panic!("{:?}", rig.log_events)
    };
    assert_eq!((&*line.endpoint, &*line.path, line.reason), ("a", "connect", None));
    assert_eq!((line.bytes_in, line.bytes_out, rig.workers[0].counts().answered), (5, 4, 1));
}

/// Connects a PostgreSQL client, and checks that the service receives only the `SSLRequest`.
fn negotiating_postgres() -> (Rig, Agent, At, StreamId) {
    let (mut rig, mut agent) = online(|_| {});
    let mut info = ConnectionInfo::default();
    (info.endpoint, info.is_postgres) = ("a".parse().ok(), true);
    let client = rig.accept_with(0, Port::Proxy, info);
    let stream = accept(&mut rig, &mut agent);
    rig.receive(client, b"hello");
    assert_eq!(body(&agent.heard(&mut rig, stream)), b"\0\0\0\x08\x04\xd2\x16\x2f");
    (rig, agent, client, stream)
}

#[test]
fn postgres_client_hello_is_forwarded_after_the_service_accepts_tls() {
    let (mut rig, mut agent, client, stream) = negotiating_postgres();
    agent.say(&mut rig, stream, data(b"S", false));
    assert_eq!(body(&agent.heard(&mut rig, stream)), b"hello");
    agent.say(&mut rig, stream, data(b"Server hello", false));
    assert_eq!(rig.text(client), "Server hello");
}

#[test]
fn postgres_client_is_reset_unless_the_service_accepts_tls_in_time() {
    let answers = [data(b"N", false), data(b"S and more", false), data(b"", true)];
    for answer in answers.into_iter().map(Some).chain([None]) {
        let (mut rig, mut agent, client, stream) = negotiating_postgres();
        match answer {
            Some(answer) => agent.say(&mut rig, stream, answer),
            None => rig.pass(default_config(0).limits.handshake_timeout),
        }
        assert!(was_reset(&rig, client) && rig.text(client).is_empty());
        assert!(body(&agent.heard(&mut rig, stream)).is_empty());
    }
}

fn user(name: &str, issuer: &str, id: &str) -> Grant {
    Grant {
        endpoints: vec![EndpointPattern::parse("*").unwrap()],
        id: Some(TokenName::new(id)),
        subject: Some(TokenName::new(name).with_issuer(&TokenName::new(issuer))),
        name: name.into(),
        lasts: Duration::from_mins(10),
        ..Grant::default()
    }
}

/// Starts a node on which only agents need tokens, and an agent of the user `name`.
fn online_as(name: &str, path: &str) -> (Rig, Agent) {
    let mut rig = Rig::with(2, |config| config.token_ports = vec![Port::Upstream]);
    rig.grant = Some(user(name, "i", "agent"));
    let (target, token) = (format!("/pico/v1/listener/{path}"), ("Authorization", "Bearer agent"));
    let agent = Agent::open(&mut rig, 1, Port::Upstream, &target, Some(token));
    (rig, agent)
}

#[test]
fn a_private_endpoint_refuses_other_users_on_every_way_in() {
    for (owner, grant, code) in [
        ("ann", None, "unauthenticated"),
        ("ann", Some(Grant { endpoints: vec![], ..user("ann", "i", "1") }), "forbidden"),
        ("ann", Some(user("bob", "i", "1")), "forbidden"),
        ("ann", Some(user("ann", "other", "1")), "forbidden"),
        ("ann", Some(user("", "i", "ann")), "forbidden"),
        ("", Some(user("", "i", "1")), "forbidden"),
    ] {
        let (mut rig, mut agent) = online_as(owner, "a/tcp/private");
        rig.grant = grant;
        for request in [CONNECT, WEBSOCKET] {
            let client = rig.ask(0, request);
            assert!(refusal(&mut rig, client).ends_with("unauthenticated"));
            let client = rig.ask(0, &with_header(request, "Authorization: Bearer t"));
            assert!(refusal(&mut rig, client).ends_with(code), "{:?}", rig.grant);
        }
        let client = direct(&mut rig);
        agent.pump(&mut rig);
        assert!(was_reset(&rig, client) && agent.called.is_empty() && rig.calls() == 0);
    }
}

#[test]
fn a_private_endpoint_admits_its_user_until_the_token_is_revoked() {
    let (mut rig, mut agent) = online_as("ann", "a/tcp/private");
    rig.grant = Some(user("ann", "i", "laptop"));
    let client = rig.ask(0, &with_header(CONNECT, "Proxy-Authorization: Bearer t"));
    let (stream, head) = agent.called(&mut rig);
    assert_eq!(head.fields.get("x-pico-user"), None);
    agent.say(&mut rig, stream, switched());
    assert_eq!(rig.text(client), ESTABLISHED);
    let name = TokenName::new("laptop");
    let revocation = Revocation { of: Revoked::Token, name, at: 1, until: u32::MAX };
    rig.write_to(Address::Node, Message::ControlPlane(ToControlPlane::Revoked(revocation)));
    assert!(was_reset(&rig, client));
}

#[test]
fn a_client_cannot_name_the_user_of_a_private_endpoint() {
    let mut cluster = Cluster::with(&[1, 1], |config| config.token_ports = vec![Port::Upstream]);
    for rig in &mut cluster.nodes {
        rig.grant = Some(user("ann", "i", "1"));
    }
    // TCP endpoints have no shortcuts, so this request for one opens a regular tunnel.
    let headers =
        [("Authorization", "Bearer t"), ("X-Pico-Shortcut", "0000000000000002 0000000000000001")];
    let target = "/pico/v1/listener/a/tcp/private";
    let agent = Agent::open(&mut cluster.nodes[1], 0, Port::Upstream, target, headers);
    cluster.agents.push((1, agent));
    cluster.route(0, "~tcp~a", 1);
    // The digest of the issuer `i` and the subject `ann`.
    let forged = "X-Pico-User: 5c2e7206248d216571fe87f8278e8b7c223adab74fe27bc55043e5a000f569d4";
    for (node, request) in [(0, CONNECT), (0, WEBSOCKET), (1, CONNECT), (1, WEBSOCKET)] {
        let client = cluster.ask(node, 0, &with_header(request, forged));
        assert!(cluster.text(client).contains("unauthenticated") && cluster.idle(0));
        cluster.ask(node, 0, &with_header(request, "Authorization: Bearer t"));
        cluster.called(0);
    }
}

#[test]
fn a_public_endpoint_ignores_an_invalid_token() {
    let (mut rig, mut agent) = online_as("ann", "a/tcp");
    set_file(&mut rig, &[("a", json!({"access": "public"}))]);
    rig.grant = None;
    let client = rig.ask(0, &with_header(CONNECT, "Proxy-Authorization: Bearer t"));
    accept(&mut rig, &mut agent);
    assert_eq!(rig.text(client), ESTABLISHED);
}

#[test]
fn a_node_without_authentication_refuses_a_private_endpoint() {
    let mut rig = Rig::new(1);
    let agent = rig.accept(0, Port::Upstream);
    let request = WEBSOCKET.replace("tcp/a", "listener/a/tcp/private").replace(".tcp.", ".rpc.");
    rig.receive(agent, request.as_bytes());
    assert!(rig.text(agent).contains("invalid_endpoint"));
}

/// Accepts a connection on a fixed port from an address in the network of the layer 4 proxies.
/// `proxy` is the sender of a PROXY protocol header that named this address.
fn through_layer4_proxy(proxy: Option<&str>) -> (Rig, Agent, At) {
    let mut info = ConnectionInfo::default();
    let mut rig = Rig::with(1, |config| {
        config.layer4_proxies.push("192.0.2.0/24".parse().unwrap());
    });
    let agent = Agent::online(&mut rig, 0, "a/tcp");
    rig.log_events.clear();
    (info.endpoint, info.proxy) = ("a".parse().ok(), proxy.map(|it| it.parse().unwrap()));
    let client = rig.accept_with(0, Port::Proxy, info);
    (rig, agent, client)
}

#[test]
fn health_check_of_a_fixed_port_is_not_forwarded_logged_or_counted() {
    for proxy in [None, Some("[::ffff:192.0.2.7]:9")] {
        for (close, gets_fin) in [(Rig::eof as fn(&mut Rig, At), true), (Rig::lose, false)] {
            let (mut rig, mut agent, check) = through_layer4_proxy(proxy);
            rig.pass(Duration::from_millis(249));
            close(&mut rig, check);
            rig.pass(Duration::from_secs(1));
            agent.pump(&mut rig);
            assert!(agent.called.is_empty() && rig.log_events.is_empty(), "{:?}", rig.log_events);
            assert_eq!(
                (rig.finished.contains(&check), rig.workers[0].connections()),
                (gets_fin, 1)
            );
            assert_eq!(rig.workers[0].counters().requests.failed.get(Reason::Canceled), 0);
        }
    }
}

#[test]
fn client_of_a_layer4_proxy_waits_only_if_it_is_silent_and_unnamed() {
    for (proxy, sent, wait) in [(None, "", 250), (None, "hi", 0), (Some("192.0.2.9:9"), "", 0)] {
        let (mut rig, mut agent, client) = through_layer4_proxy(proxy);
        if !sent.is_empty() {
            rig.receive(client, sent.as_bytes());
        }
        rig.pass(Duration::from_millis(wait));
        let stream = accept(&mut rig, &mut agent);
        agent.say(&mut rig, stream, data(b"greeting", false));
        assert_eq!(rig.text(client), "greeting");
        assert_eq!(body(&agent.heard(&mut rig, stream)), sent.as_bytes());
    }
}

#[test]
fn a_websocket_is_accepted_only_once_the_service_is_connected() {
    let (mut rig, mut agent) = online(|_| {});
    let client = rig.ask(0, WEBSOCKET);
    let (stream, _) = agent.called(&mut rig);
    let reset = Reset { reason: Reason::ServiceUnreachable, started: false };
    agent.say(&mut rig, stream, StreamEvent::Reset(reset));
    assert_eq!(refusal(&mut rig, client), "502 service_unreachable");
    let client = rig.ask(0, &with_header(WEBSOCKET, "Origin: https://example.com"));
    assert_eq!(refusal(&mut rig, client), "403 forbidden");

    let client = rig.ask(0, WEBSOCKET);
    let stream = accept(&mut rig, &mut agent);
    let head = rig.text(client);
    assert!(head.starts_with("HTTP/1.1 101 ") && head.contains(": pico.tcp.v1\r\n"), "{head}");
    assert!(head.contains("s3pPLMBiTxaQ9kYGzzhZRbK+xOo=") && head.contains("Connection: Upgrade"));
    rig.receive(client, b"\x82\x82\0\0\0\0hi");
    assert_eq!(body(&agent.heard(&mut rig, stream)), b"hi");
    rig.lose(agent.at);
    assert_eq!(rig.bytes(client), b"\x88\x0f\x03\xf3upstream_lost");
}

#[test]
fn tcp_reset_is_propagated_in_both_directions() {
    let (mut rig, mut agent) = online(|_| {});
    let clients = [(); 3].map(|()| direct(&mut rig));
    let streams = clients.map(|_| accept(&mut rig, &mut agent));
    rig.lose(clients[0]);
    assert!(matches!(agent.heard(&mut rig, streams[0]).last(), Some(StreamEvent::Reset(_))));
    rig.stall(clients[1]);
    agent.say(&mut rig, streams[1], data(b"error", false));
    agent.reset(&mut rig, streams[1], true);
    rig.take(clients[1], 5);
    assert!(rig.text(clients[1]) == "error" && was_reset(&rig, clients[1]));
    rig.lose(agent.at);
    assert!(was_reset(&rig, clients[2]) && rig.calls() == 0);
}

#[test]
fn backpressure_reaches_both_ends_and_only_a_configured_timeout_ends_a_connection() {
    for timeout in [None, Some(Duration::from_mins(30))] {
        let mut rig = Rig::with(1, |config| {
            config.tcp_idle_timeout = timeout;
        });
        let mut agent = Agent::online(&mut rig, 0, "a/tcp");
        let client = direct(&mut rig);
        let stream = accept(&mut rig, &mut agent);
        rig.receive(client, &vec![0; 70_000]);
        rig.stall(client);
        agent.heard(&mut rig, stream);
        agent.say(&mut rig, stream, data(&vec![0; 65_536], false));
        assert!(!rig.has_capacity(client) && credit(&agent.heard(&mut rig, stream)) == 0);
        for step in 1..=720 {
            rig.pass(Duration::from_secs(5));
            agent.pump(&mut rig);
            assert!(step > 355 || !rig.closed.contains(&client));
        }
        assert_eq!(was_reset(&rig, client), timeout.is_some());
        if timeout.is_none() {
            rig.take(client, 65_536);
            assert!(credit(&agent.heard(&mut rig, stream)) > 0);
            agent.say(&mut rig, stream, StreamEvent::Credit(65_536));
            assert!(rig.has_capacity(client));
        }
    }
}

#[test]
fn a_connection_fails_over_to_another_node_until_it_is_established() {
    let mut c = Cluster::with(&[1, 1, 1], publish_tcp);
    let agents = [1, 2].map(|node| {
        c.route(0, "~tcp~a", node);
        c.online(node, 0, "a/tcp")
    });
    let client = c.ask(0, 0, &format!("{CONNECT}early"));
    let (first, _) = crate::node::kit::stream_events::called(&mut c, agents);
    let (node, lost) = (c.agents[first].0, c.agents[first].1.at);
    c.nodes[node].lose(lost);
    c.settle();
    let (stream, head) = c.called(1 - first);
    assert!(head.fields.get("x-pico-addresses").is_some(), "{head:?}");
    c.say(1 - first, stream, switched());
    assert!(c.text(client) == ESTABLISHED && body(&c.heard(1 - first, stream)) == b"early");
    c.kill(3 - node);
    assert!(was_reset(&c.nodes[0], client.1));
}

#[test]
fn http_and_tcp_requests_reach_only_agents_of_their_protocol() {
    let (mut rig, mut tcp) = online(|_| {});
    let client = rig.ask(0, GET);
    let text = rig.text(client);
    assert!(text.starts_with("HTTP/1.1 501") && text.contains("serves TCP"), "{text}");
    let client = rig.ask(0, &GET.replace(": a", ": ~tcp~a"));
    assert!(rig.text(client).contains("invalid_endpoint"));
    let mut link = Agent::link(&mut rig, 0, instance_id(1));
    let stream = link.call(&mut rig, &[("x-pico-endpoint", "~tcp~a")]);
    let refused = StreamEvent::Reset(Reset { reason: Reason::NotImplemented, started: false });
    assert!(link.heard(&mut rig, stream).contains(&refused));

    let mut http = Agent::online(&mut rig, 0, "a");
    for _ in 0..8 {
        rig.ask(0, GET);
        rig.ask(0, CONNECT);
        assert_eq!(http.called(&mut rig).1.method, Method::GET);
        assert_eq!(tcp.called(&mut rig).1.method, Method::CONNECT);
    }
    let client = rig.ask(0, CONNECT);
    let (stream, _) = tcp.called(&mut rig);
    tcp.respond(&mut rig, stream, &[], false);
    assert_eq!(refusal(&mut rig, client), "502 bad_response");
    rig.lose(tcp.at);
    rig.await_reconnect();
    let (client, raw) = (rig.ask(0, &format!("{CONNECT}{GET}")), direct(&mut rig));
    assert_eq!(refusal(&mut rig, client), "501 not_implemented");
    http.pump(&mut rig);
    assert!(was_reset(&rig, raw) && rig.bytes(raw).is_empty() && http.called.is_empty());
}

#[test]
fn connect_targets_select_endpoints_as_specified() {
    let rows = table::rows(&table::page("tcp.md"), "target");
    assert!(rows.len() >= 10);
    for row in rows {
        let [target, expected] = [0, 1].map(|at| row[at].trim_matches('`'));
        let public_url = pico_core::routing::PublicUrl::parse("https://*.example.com");
        let mut rig = Rig::with(1, |config| config.public_url = public_url);
        set_file(&mut rig, &[("*", json!({"access": "public"}))]);
        let mut agent = Agent::online(&mut rig, 0, &format!("{expected}/tcp"));
        let client = rig.ask(0, &format!("CONNECT {target} HTTP/1.1\r\n\r\n"));
        agent.pump(&mut rig);
        if expected.contains('_') {
            assert_eq!(refusal(&mut rig, client), format!("400 {expected}"));
        } else {
            assert_eq!(agent.called.len(), 1, "{target}");
        }
    }
    let mut rig = Rig::new(1);
    let client = rig.ask(0, &with_header(CONNECT, "Content-Length: 1"));
    assert_eq!(refusal(&mut rig, client), "400 bad_request");
}

fn protected(rule: Option<Rule>) -> (Rig, Agent) {
    let endpoints = Arc::new(Rules::new(Vec::from_iter(rule), Hosts::default()));
    let (mut rig, agent) = online(|config| {
        config.token_ports = [Port::Proxy].into();
        config.rules = endpoints;
    });
    let endpoints = vec![EndpointPattern::parse("a").unwrap()];
    rig.grant = Some(Grant { endpoints, lasts: Duration::from_hours(1), ..Grant::default() });
    (rig, agent)
}

#[test]
fn token_is_required_for_connect_websocket_and_fixed_port_clients() {
    let (mut rig, mut agent) = protected(None);
    for header in ["X: y", "Proxy-Authorization: Basic dTo=", "Proxy-Authorization: Basic dToNCg=="]
    {
        let client = rig.ask(0, &with_header(CONNECT, header));
        assert_eq!(refusal(&mut rig, client), "407 unauthenticated");
    }
    let client = rig.ask(0, &with_header(WEBSOCKET, "Proxy-Authorization: Bearer t"));
    assert_eq!(refusal(&mut rig, client), "401 unauthenticated");
    let client = rig.ask(0, "CONNECT b:1 HTTP/1.1\r\nProxy-Authorization: Bearer t\r\n\r\n");
    assert_eq!(refusal(&mut rig, client), "403 forbidden");
    let client = direct(&mut rig);
    assert!(was_reset(&rig, client) && rig.calls() == 0);
    for (request, header) in [
        (CONNECT, "Proxy-Authorization: Bearer t"),
        (CONNECT, "Proxy-Authorization: Basic dTp0"),
        (WEBSOCKET, "Authorization: Bearer t"),
    ] {
        rig.ask(0, &with_header(request, header));
        let (_, head) = agent.called(&mut rig);
        assert_eq!(head.fields.len(), 5, "no header of the client is forwarded: {head:?}");
    }
}

#[test]
fn endpoint_rule_controls_access_to_a_fixed_port() {
    let public = public_rule("a", |rule| rule.networks = vec!["192.0.2.0/24".parse().unwrap()]);
    for (rule, admitted) in [
        (public.clone(), true),
        (public_rule("a", |rule| rule.authentication = Authentication::Token), false),
        (public_rule("a", |rule| rule.networks = vec!["10.0.0.0/8".parse().unwrap()]), false),
        (public_rule("a", |rule| rule.methods = vec![Method::CONNECT]), false),
    ] {
        let (mut rig, _agent) = protected(Some(rule));
        let client = direct(&mut rig);
        assert_eq!((rig.calls(), was_reset(&rig, client)), (admitted.into(), !admitted));
    }
}

#[test]
fn quotas_apply_before_the_service_is_dialed() {
    for quota in [Quota::ClientConnections, Quota::AddressRequests, Quota::EndpointRequests] {
        let quotas = Quotas { most: [(quota, 1)].into(), workers: 1 };
        let (mut rig, mut agent) = online(|config| config.quotas = quotas);
        let clients = [direct(&mut rig), direct(&mut rig), rig.ask(0, CONNECT)];
        agent.pump(&mut rig);
        assert!(agent.called.len() == 1 && was_reset(&rig, clients[1]), "{quota:?}");
        assert_eq!(refusal(&mut rig, clients[2]), "429 quota_exceeded");
    }
}

#[test]
fn a_draining_node_resets_connections_after_the_grace_period_and_counts_them() {
    let mut rig = Rig::member(1);
    let mut agent = Agent::online(&mut rig, 0, "a/tcp");
    let client = direct(&mut rig);
    let stream = accept(&mut rig, &mut agent);
    rig.drain();
    let end = rig.now + default_config(0).grace_period;
    while !rig.closed.contains(&client) {
        agent.say(&mut rig, stream, data(b"x", false));
        assert_eq!(rig.text(client), "x");
        rig.pass(Duration::from_secs(1));
    }
    assert!(rig.now >= end && was_reset(&rig, client));
    rig.pass(Duration::from_secs(10));
    assert!(rig.log_events.contains(&LogEvent::Drained { cut: 1 }), "{:?}", rig.log_events);
}

/// The reset with which an agent reports that its service has reset the connection.
const BY_SERVICE: StreamEvent =
    StreamEvent::Reset(Reset { reason: Reason::ConnectionLost, started: true });

/// Establishes a connection from a client of the node `entry` to an agent of node 1.
fn across(entry: usize) -> (Cluster, At, StreamId) {
    let mut c = Cluster::with(&[1, 1], publish_tcp);
    c.route(0, "~tcp~a", 1);
    c.online(1, 0, "a/tcp");
    let client = c.ask(entry, 0, CONNECT);
    let (stream, _) = c.called(0);
    c.say(0, stream, switched());
    assert_eq!(c.text(client), ESTABLISHED);
    (c, client.1, stream)
}

#[test]
fn reset_after_data_from_the_service_is_not_counted_as_a_failure() {
    for reason in [Reason::ServiceReset, Reason::Canceled] {
        let (mut c, client, stream) = across(0);
        c.say(0, stream, data(b"bye", false));
        if reason == Reason::ServiceReset {
            c.say(0, stream, BY_SERVICE);
        } else {
            c.nodes[0].lose(client);
        }
        c.settle();
        assert_eq!(c.nodes[0].workers[0].counters().requests.failed.get(reason), 0);
    }
}

#[test]
fn only_a_lost_tunnel_is_logged_as_a_lost_agent() {
    for entry in 0..2 {
        for reason in [Reason::ServiceReset, Reason::Canceled, Reason::UpstreamLost] {
            let (mut c, client, stream) = across(entry);
            if reason == Reason::ServiceReset {
                c.say(0, stream, BY_SERVICE);
            } else if reason == Reason::Canceled {
                c.nodes[entry].lose(client);
            } else {
                c.nodes[1].lose(c.agents[0].1.at);
            }
            c.settle();
            let log_events = &c.nodes[entry].log_events;
            let is_it = |event: &LogEvent| {
                matches!(event, LogEvent::Request(it)
                    if it.reason == Some(reason))
            };
            assert!(log_events.iter().any(is_it), "{reason:?} in {log_events:?}");
        }
    }
}

#[test]
fn relayed_reset_follows_the_data_unless_the_client_stalls() {
    for reads in [true, false] {
        let (mut c, client, stream) = across(0);
        c.nodes[0].stall(client);
        for _ in 0..2 {
            c.say(0, stream, data(&vec![0; 65_536], false));
        }
        c.say(0, stream, BY_SERVICE);
        for _ in 0..4 {
            c.pass(Duration::from_millis(1500));
            if reads {
                c.nodes[0].take(client, 32_768);
                c.settle();
            }
        }
        assert_eq!(c.nodes[0].bytes(client).len(), if reads { 131_072 } else { 0 });
        assert!(was_reset(&c.nodes[0], client) && c.nodes[1].calls() == 0);
    }
}

#[test]
fn complete_output_outlives_its_agent_unless_access_has_ended() {
    for (entry, windows) in [(1, 1), (0, 2)] {
        for reason in [None, Some(Reason::Draining), Some(Reason::Unauthenticated)] {
            let (mut c, client, stream) = across(entry);
            c.nodes[entry].stall(client);
            for window in 1..=windows {
                c.say(0, stream, data(&vec![0; 65_536], window == windows));
            }
            match reason {
                Some(reason) => {
                    c.say(0, stream, StreamEvent::Reset(Reset { reason, started: true }));
                }
                None => c.nodes[1].lose(c.agents[0].1.at),
            }
            c.settle();
            c.pass(Duration::from_secs(4));
            if reason != Some(Reason::Unauthenticated) {
                for _ in 0..windows {
                    c.nodes[entry].take(client, 65_536);
                    c.settle();
                }
                assert_eq!(c.nodes[entry].bytes(client).len(), windows * 65_536);
                assert!(c.nodes[entry].finished.contains(&client));
            }
            assert!(c.nodes[entry].closed.contains(&client) && c.nodes[1].calls() == 0);
        }
    }
}

#[test]
fn relayed_reset_follows_the_data_of_the_client() {
    let (mut c, client, stream) = across(0);
    c.receive((0, client), &vec![0; 100_000]);
    c.nodes[0].lose(client);
    c.settle();
    c.say(0, stream, StreamEvent::Credit(65_536));
    let events = c.heard(0, stream);
    assert!(body(&events).len() == 100_000 && matches!(events.last(), Some(StreamEvent::Reset(_))));
}
