//! A change of access ends the calls that it refuses, and no others (`spec/access.md`).
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::api::ports::ported;
use crate::node::connections::http2::{frame, request};
use crate::node::connections::tcp::accept;
use crate::node::kit::{Agent, At, Rig};
use crate::node::management_kit::{exchange, managed, node, ok, send};
use pico_core::auth::EndpointPattern;
use pico_core::host::{ConnectionInfo, Input, Port};
use pico_core::http2::PREFACE;
use pico_core::internal::server::ToWorker;
use pico_core::node::Message;
use pico_core::rpc::StreamEvent;
use pico_laws::laws::passwords::{ANN, answer, basic};
use serde_json::json;
use std::time::Duration;

const BAN: &str = r#"{"deny-networks": "192.0.2.7"}"#;

fn ask_for_websocket(rig: &mut Rig, target: &str, authorization: &str) -> At {
    let headers = "host: a.test\r\nconnection: upgrade\r\nupgrade: websocket";
    rig.ask(
        0,
        &format!("GET {target} HTTP/1.1\r\n{headers}\r\nauthorization: {authorization}\r\n\r\n"),
    )
}

fn websocket(rig: &mut Rig, agent: &mut Agent, target: &str, authorization: &str) -> At {
    let client = ask_for_websocket(rig, target, authorization);
    compute_hashes(rig);
    let (stream, _) = agent.called(rig);
    agent.interim(rig, stream, 101, &[("upgrade", "websocket")]);
    assert!(rig.text(client).starts_with("HTTP/1.1 101"));
    client
}

fn compute_hashes(rig: &mut Rig) {
    for check in std::mem::take(&mut rig.checks) {
        rig.input(0, Input::Letter(Message::Worker(ToWorker::PasswordChecked(answer(&check)))));
    }
}

fn direct(rig: &mut Rig, describe: impl FnOnce(&mut ConnectionInfo)) -> At {
    let mut info = ConnectionInfo::default();
    info.endpoint = "a".parse().ok();
    describe(&mut info);
    rig.accept_with(0, Port::Proxy, info)
}

#[test]
fn websocket_stays_open_exactly_if_the_new_rule_admits_it() {
    let long_path = format!("/ws/{}", "x".repeat(200));
    for (user, path) in [("ann:password", "/ws"), (ANN, &*long_path)] {
        for (rule, stays_open) in [
            (json!({"access": "public"}), true),
            (json!({"users": [user, "bob:x"]}), true),
            (json!({"users": ["ann:password"]}), true),
            (json!({"users": ["ann:other"]}), false),
            (json!({"users": [ANN.replace("ann", "bob")]}), false),
            (json!({"users": [ANN.replace("H6", "h6")]}), false),
            (json!({"users": ["bob:x"], "public-paths": path}), true),
            (json!({"allow": "ann@example.com"}), false),
            (json!({"access": "public", "deny-networks": "192.0.2.8"}), true),
            // The entry node does not know whether the agent is public.
            (json!({"deny-networks": "192.0.2.8"}), false),
            (json!({"access": "public", "deny-networks": "192.0.2.7"}), false),
            (json!({"networks": "192.0.2.0/24", "methods": "GET", "paths": path}), true),
            (json!({"networks": "10.0.0.0/8"}), false),
            (json!({"access": "public", "methods": "POST"}), false),
            (json!({"access": "public", "paths": "/other"}), false),
        ] {
            let rig = &mut node(0);
            let mut agent = Agent::online(rig, 0, "a");
            ok(rig, "PUT /rules/a", &json!({"users": [user]}).to_string());
            let client = websocket(rig, &mut agent, &format!("{path}?q"), &basic("ann:password"));
            ok(rig, "PUT /rules/a?confirm=true", &rule.to_string());
            agent.pump(rig);
            let is_reset =
                agent.said.iter().any(|(_, event)| matches!(event, StreamEvent::Reset(_)));
            assert_eq!([rig.closed.contains(&client), is_reset], [!stays_open; 2], "{rule}");
            assert!(rig.checks.is_empty(), "a recheck computes no hash");
        }
    }
}

#[test]
fn deleting_an_exception_ends_only_the_calls_without_a_token() {
    let rig = &mut managed(node(0).reconfigured(|config| config.token_ports.push(Port::Proxy)));
    rig.grant.as_mut().unwrap().endpoints.extend(EndpointPattern::parse("a"));
    let mut agent = Agent::online(rig, 0, "a");
    let holder = websocket(rig, &mut agent, "/", "Bearer t");
    ok(rig, "PUT /rules/a", r#"{"access": "public"}"#);
    let stranger = websocket(rig, &mut agent, "/", "none");
    ok(rig, "DELETE /rules/a", "");
    assert!(rig.closed.contains(&stranger) && !rig.closed.contains(&holder));
}

#[test]
fn password_that_is_removed_during_its_verification_admits_nobody() {
    let rig = &mut node(0);
    let mut agent = Agent::online(rig, 0, "a");
    ok(rig, "PUT /rules/a", &json!({"users": [ANN]}).to_string());
    let client = ask_for_websocket(rig, "/", &basic("ann:password"));
    ok(rig, "PUT /rules/a", r#"{"users": ["bob:x"]}"#);
    compute_hashes(rig);
    agent.pump(rig);
    assert!(rig.text(client).starts_with("HTTP/1.1 401") && agent.called.is_empty());
}

#[test]
fn http2_connection_loses_only_the_refused_streams() {
    let rig = &mut node(0);
    let mut agent = Agent::online(rig, 0, "a");
    let client = rig.accept(0, Port::Proxy);
    rig.receive(client, &[PREFACE, &frame(4, 0, 0, &[])].concat());
    let streams = [(1, "GET"), (3, "DELETE")].map(|(id, method)| {
        rig.receive(client, &request(id, method, &[], true));
        let (stream, _) = agent.called(rig);
        agent.respond(rig, stream, &[], false);
        stream
    });
    ok(rig, "PUT /rules/a", r#"{"methods": "GET"}"#);
    let resets = streams
        .map(|stream| matches!(agent.heard(rig, stream).last(), Some(StreamEvent::Reset(_))));
    assert_eq!((resets, rig.calls()), ([false, true], 1));
}

#[test]
fn rule_ends_tcp_connections_and_udp_flows() {
    for rule in [
        r#"{"access": "public", "deny-networks": "192.0.2.7"}"#,
        r#"{"access": "public", "methods": "CONNECT"}"#,
        r#"{"users": ["a:b"], "public-paths": "/*"}"#,
    ] {
        let rig = &mut node(0);
        ok(rig, "PUT /rules/a", r#"{"access": "public"}"#);
        let mut tcp = Agent::online(rig, 0, "a/tcp");
        let mut udp = Agent::online(rig, 0, "a/udp");
        let clients = [
            rig.ask(0, "CONNECT a:22 HTTP/1.0\r\n\r\n"),
            direct(rig, |_| ()),
            direct(rig, |info| info.is_udp = true),
        ];
        accept(rig, &mut tcp);
        accept(rig, &mut tcp);
        let (flow, _) = udp.called(rig);
        udp.interim(rig, flow, 101, &[("upgrade", "pico-udp")]);
        ok(rig, "PUT /rules/b", rule);
        ok(
            rig,
            "PUT /rules/a?confirm=true",
            r#"{"access": "public", "deny-networks": "192.0.2.8"}"#,
        );
        assert_eq!(rig.calls(), 3);
        ok(rig, "PUT /rules/a?confirm=true", rule);
        assert!(clients.iter().all(|client| rig.closed.contains(client)), "{rule}");
    }
}

#[test]
fn closing_a_tcp_endpoint_spares_its_owner_and_its_ports() {
    let rig = &mut managed(node(0).reconfigured(|config| {
        config.token_ports.push(Port::Upstream);
    }));
    rig.grant.as_mut().unwrap().endpoints.extend(EndpointPattern::parse("a"));
    let token = Some(("authorization", "Bearer t"));
    let mut agent = Agent::open(rig, 0, Port::Upstream, "/pico/v1/listener/a/tcp", token);
    ok(rig, "PUT /rules/a", r#"{"access": "public"}"#);
    let clients = [
        rig.ask(0, "CONNECT a:22 HTTP/1.0\r\n\r\n"),
        rig.ask(0, "CONNECT a:22 HTTP/1.0\r\nauthorization: Bearer t\r\n\r\n"),
        direct(rig, |_| ()),
    ];
    for _ in clients {
        accept(rig, &mut agent);
    }
    ok(rig, "DELETE /rules/a", "");
    assert_eq!(clients.map(|client| rig.closed.contains(&client)), [true, false, false]);
}

#[test]
fn disabling_passthrough_ends_its_connections() {
    let rig = &mut node(0);
    let mut agent = Agent::online(rig, 0, "a/tcp");
    ok(rig, "PUT /rules/a", r#"{"passthrough": true}"#);
    let client = direct(rig, |info| info.server_name = Some("a.test".into()));
    accept(rig, &mut agent);
    ok(rig, "PATCH /rules/a", r#"{"networks": "192.0.2.7"}"#);
    assert!(!rig.closed.contains(&client));
    ok(rig, "DELETE /rules/a", "");
    assert!(rig.closed.contains(&client));
}

#[test]
fn many_calls_end_in_batches_before_the_change_is_confirmed() {
    let rig = &mut node(0);
    let mut agent = Agent::online(rig, 0, "a");
    for _ in 0..100 {
        websocket(rig, &mut agent, "/", "none");
    }
    let operator = send(rig, "PUT /rules/a", "", BAN);
    assert!((1..100).contains(&rig.calls()) && rig.text(operator).is_empty());
    rig.pass(Duration::from_millis(50));
    assert!(rig.calls() == 0 && rig.text(operator).starts_with("HTTP/1.1 201"));
}

#[test]
fn connections_and_flows_end_when_their_port_no_longer_leads_to_their_endpoint() {
    for (line, body) in [
        ("DELETE /ports/100", ""),
        ("DELETE /ports/100?disconnect=true", ""),
        ("DELETE /ports/100?disconnect=false", ""),
        ("PATCH /ports/100?confirm=true", r#"{"endpoint": "b", "force": true}"#),
        ("PATCH /ports/100", r#"{"protocols": "OTHER"}"#),
    ] {
        for (protocol, other) in [("tcp", "udp"), ("udp", "tcp")] {
            let rig = &mut ported(0, 101);
            let mut agent = Agent::online(rig, 0, &format!("a/{protocol}"));
            let clients = [100, 101].map(|port| connect_to_port(rig, &mut agent, port, protocol));
            ok(rig, "PATCH /ports/100", r#"{"protocols": ["tcp", "udp"]}"#);
            assert!(!rig.closed.contains(&clients[0]));
            ok(rig, line, &body.replace("OTHER", other));
            let closed = clients.map(|client| rig.closed.contains(&client));
            assert_eq!(closed, [true, false], "{protocol}: {line} {body}");
        }
    }
}

#[test]
fn deletion_of_a_port_ends_its_connections_on_a_node_that_only_sees_it_reopened() {
    let rig = &mut ported(0, 100);
    let mut agent = Agent::online(rig, 0, "a/tcp");
    let client = connect_to_port(rig, &mut agent, 100, "tcp");
    let peer = &mut ported(1, 100);
    exchange(rig, peer);
    ok(peer, "DELETE /ports/100", "");
    ok(peer, "PUT /ports/100", r#"{"endpoint": "a", "force": true}"#);
    exchange(rig, peer);
    assert!(rig.closed.contains(&client));
    let client = connect_to_port(rig, &mut agent, 100, "tcp");
    assert!(!rig.closed.contains(&client));
}

fn connect_to_port(rig: &mut Rig, agent: &mut Agent, port: u16, protocol: &str) -> At {
    let body = json!({ "endpoint": "a", "protocols": protocol });
    ok(rig, &format!("PUT /ports/{port}"), &body.to_string());
    let client = direct(rig, |info| {
        info.local = Some(([192, 0, 2, 1], port).into());
        info.is_udp = protocol == "udp";
    });
    let (stream, _) = agent.called(rig);
    agent.interim(rig, stream, 101, &[("upgrade", &format!("pico-{protocol}"))]);
    client
}
