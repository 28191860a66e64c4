//! The handshake that opens a link between two nodes, and its failures (`spec/link.md`).

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::kit::{Agent, At, Cluster, Rig, default_config, instance_id};
use http::Method;
use pico_core::Limits;
use pico_core::head::{Fields, RequestHead};
use pico_core::host::Port;
use pico_core::id::InstanceId;
use pico_core::log_event::{DisconnectReason, LogEvent};
use pico_core::reason::Reason;
use pico_core::ws;
use std::time::Duration;

const WS: &str = "Host: localhost\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\
    Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\
    Sec-WebSocket-Protocol: pico.rpc.v1\r\n";

const NODE: &str = "X-Pico-Node: 00000000000000ff\r\n";

fn rig(own: InstanceId) -> Rig {
    Rig::with(1, |config| config.instance_id = own)
}

/// Returns the response of a node with instance ID `own` to `request` on `port`.
fn answer(own: InstanceId, port: Port, request: &str) -> String {
    let mut rig = rig(own);
    let at = rig.accept(0, port);
    rig.receive(at, request.as_bytes());
    rig.text(at)
}

#[test]
fn node_accepts_a_link_and_returns_its_instance_id() {
    let request = format!("GET /pico/v1/node HTTP/1.1\r\n{WS}{NODE}\r\n");
    let text = answer(InstanceId(0xabc), Port::Gossip, &request);
    let head = text.split_once("\r\n\r\n").map(|(head, _)| head.to_owned()).unwrap();
    assert!(head.starts_with("HTTP/1.1 101 "), "{head}");
    assert!(head.contains("x-pico-node: 0000000000000abc"), "{head}");
    assert!(head.contains("Sec-WebSocket-Protocol: pico.rpc.v1"), "{head}");
}

#[test]
fn invalid_link_handshakes_are_refused() {
    let get = |path: &str, fields: &str| format!("GET {path} HTTP/1.1\r\n{fields}\r\n");
    let node = "/pico/v1/node";
    let named = |instance: &str| get(node, &format!("{WS}X-Pico-Node: {instance}\r\n"));
    let good = format!("{WS}{NODE}");
    let cases = [
        (Port::Gossip, get("/", &good), 404),
        (Port::Gossip, get("/pico/v1/listener/a", &good), 404),
        (Port::Gossip, get("/pico/v1/node/", &good), 404),
        (Port::Upstream, get(node, &good), 404),
        (Port::Gossip, get(node, WS), 400),
        (Port::Gossip, get(node, &format!("{WS}{NODE}{NODE}")), 400),
        (Port::Gossip, named("0000000000000000"), 400),
        (Port::Gossip, named("00000000000000FF"), 400),
        (Port::Gossip, named("ff"), 400),
        (Port::Gossip, named("+0000000000000ff"), 400),
        (Port::Gossip, get(node, &good).replace("GET", "POST"), 405),
        (Port::Gossip, get(node, &good.replace("pico.rpc.v1", "chat")), 426),
        (Port::Gossip, get(node, &good.replace("Connection: upgrade\r\n", "")), 426),
    ];
    for (port, request, status) in cases {
        let text = answer(InstanceId(1), port, &request);
        assert!(text.starts_with(&format!("HTTP/1.1 {status} ")), "{request}{text}");
    }
}

#[test]
fn draining_node_accepts_links_until_it_closes_its_ports() {
    let request = format!("GET /pico/v1/node HTTP/1.1\r\n{WS}{NODE}\r\n");
    let mut rig = Rig::member(1);
    let mut agent = Agent::online(&mut rig, 0, "a");
    rig.ask(0, "GET /p HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: a\r\n\r\n");
    let (first, _) = agent.called(&mut rig);
    rig.drain();
    rig.pass(default_config(0).drain_delay);
    rig.pass(Duration::from_millis(100));
    let early = rig.accept(0, Port::Gossip);
    rig.receive(early, request.as_bytes());
    assert!(rig.text(early).starts_with("HTTP/1.1 101 "));
    // The ports close when only a call from after the drain delay remains.
    rig.ask(0, "GET /p HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: a\r\n\r\n");
    agent.respond(&mut rig, first, &[], true);
    rig.pass(Duration::from_millis(100));
    let late = rig.accept(0, Port::Gossip);
    rig.receive(late, request.as_bytes());
    let text = rig.text(late);
    assert!(text.starts_with("HTTP/1.1 503 ") && text.contains("\"draining\""), "{text}");
}

/// Creates a cluster in which a client waits for a link whose TCP connection has just opened.
/// Returns the cluster, the client, the link's connection and the handshake request.
fn dialing() -> (Cluster, (usize, At), At, String) {
    let mut c = Cluster::new(&[1, 1]);
    c.route(0, "a", 1);
    c.mute.insert(1);
    let client = c.ask(0, 0, "GET /p HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: a\r\n\r\n");
    let (_, at) = c.waiting[0];
    c.nodes[0].connect(at);
    let asked = c.nodes[0].text(at);
    (c, client, at, asked)
}

/// Completes the dial for the retry, and returns its connection and handshake request.
fn dialing_again(c: &mut Cluster) -> (At, String) {
    c.settle();
    let [_, (_, at)] = c.waiting[..] else { panic!("{:?}", c.waiting) };
    c.nodes[0].connect(at);
    let asked = c.nodes[0].text(at);
    (at, asked)
}

/// Builds a 101 response to the handshake request `asked`, without the instance ID header and the
/// final empty line.
fn agreed(asked: &str) -> String {
    let mut fields = Fields::new();
    for (name, value) in asked.lines().filter_map(|line| line.split_once(": ")) {
        fields.push(name.as_bytes(), value.as_bytes());
    }
    let head = RequestHead::new(Method::GET, b"/", fields);
    let answer = ws::handshake::respond(&head).expect("a handshake");
    let mut text = "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\n".to_owned();
    for (name, value) in answer.fields.iter() {
        let [name, value] = [name, value].map(String::from_utf8_lossy);
        text.extend([&name, ": ", &value, "\r\n"]);
    }
    text
}

#[test]
fn link_handshake_request_has_the_path_instance_id_and_subprotocol() {
    let (_, _, _, asked) = dialing();
    assert!(asked.starts_with("GET /pico/v1/node HTTP/1.1\r\nHost: 10.0.0.2:8004\r\n"), "{asked}");
    assert!(asked.to_lowercase().contains("x-pico-node: 0000000000000001\r\n"), "{asked}");
    assert!(asked.contains("Sec-WebSocket-Protocol: pico.rpc.v1\r\n"), "{asked}");
}

#[test]
fn wrong_instance_id_or_refused_handshake_closes_the_link_and_fails_the_call() {
    let instances = [
        "",
        "X-Pico-Node: 0000000000000009\r\n",
        "X-Pico-Node: 0000000000000002\r\nX-Pico-Node: 0000000000000002\r\n",
        "X-Pico-Node: 2\r\n",
    ];
    for named in instances {
        let (mut c, client, at, asked) = dialing();
        c.nodes[0].receive(at, format!("{}{named}\r\n", agreed(&asked)).as_bytes());
        c.await_reconnect();
        let text = c.text(client);
        assert!(text.contains("\"no_upstream\""), "{named}: {text}");
        assert!(c.nodes[0].closed.contains(&at) && c.nodes[0].text(at).is_empty(), "{named}");
        assert_eq!(c.nodes[0].lost, [instance_id(1)]);
        c.rest();
    }
    let refusals =
        ["HTTP/1.1 503 No\r\nContent-Length: 0\r\n\r\n", "HTTP/1.1 404 No\r\n\r\n", "what\r\n\r\n"];
    for refusal in refusals {
        let (mut c, client, first, _) = dialing();
        c.nodes[0].receive(first, refusal.as_bytes());
        assert_eq!(c.text(client), "", "the only node for the endpoint is dialed again");
        let (second, _) = dialing_again(&mut c);
        c.nodes[0].receive(second, refusal.as_bytes());
        c.await_routes();
        assert!(c.text(client).contains("\"no_upstream\""), "{refusal}");
        assert!([first, second].iter().all(|at| c.nodes[0].closed.contains(at)));
        assert_eq!(c.dials, 2);
        c.rest();
    }
}

#[test]
fn flood_of_clients_and_links_leaves_connection_slots_for_links_and_agents() {
    let limits = Limits { connections: 64, ..Limits::default() }.into();
    let mut rig = Rig::numbered(1, 1, |config| config.limits = limits);
    let _agent = Agent::online(&mut rig, 0, "a");
    let mut come = |port, request: &str| {
        let at = rig.accept(0, port);
        if rig.has_capacity(at) {
            rig.receive(at, request.as_bytes());
        }
        rig.text(at).get(9..12).map(str::to_owned)
    };
    for _ in 0..200 {
        come(Port::Proxy, "GET / HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: a\r\n\r\n");
    }
    let link = format!("GET /pico/v1/node HTTP/1.1\r\n{WS}{NODE}\r\n");
    let statuses: Vec<_> = (0..100).filter_map(|_| come(Port::Gossip, &link)).collect();
    assert_eq!(statuses, [["101"; 8], ["503"; 8]].concat());
    for _ in 0..16 {
        assert_eq!(Agent::online(&mut rig, 0, "b").closed, None);
    }
}

#[test]
fn client_gets_503_overloaded_when_the_peer_node_is_full() {
    let limits = Limits { connections: 0, ..Limits::default() }.into();
    let mut full = Rig::numbered(1, 1, |config| config.limits = limits);
    let (mut c, client, at, asked) = dialing();
    // A full node still serves 40 connections of other nodes.
    let [.., there] = [(); 41].map(|()| full.accept(0, Port::Gossip));
    full.receive(there, asked.as_bytes());
    c.nodes[0].receive(at, full.text(there).as_bytes());
    c.await_routes();
    let text = c.text(client);
    assert!(text.starts_with("HTTP/1.1 503 ") && text.contains("\"overloaded\""), "{text}");
    assert_eq!(c.dials, 1);
    c.rest();
}

#[test]
fn link_times_out_if_the_peer_is_silent_after_the_upgrade() {
    let (mut c, client, at, asked) = dialing();
    let named = "X-Pico-Node: 0000000000000002\r\n\r\n";
    c.nodes[0].receive(at, format!("{}{named}", agreed(&asked)).as_bytes());
    assert!(!c.nodes[0].closed.contains(&at));
    c.pass(Limits::default().link_timeout);
    assert!(c.nodes[0].closed.contains(&at));
    assert_eq!(c.nodes[0].lost, [instance_id(1)]);
    let (again, asked) = dialing_again(&mut c);
    c.nodes[0].receive(again, format!("{}{named}", agreed(&asked)).as_bytes());
    assert_eq!(c.text(client), "");
    c.pass(Limits::default().link_timeout * 4);
    assert!(c.text(client).contains("\"no_upstream\""));
    assert!(c.nodes[0].closed.contains(&again));
    assert_eq!(c.dials, 2);
    c.rest();
}

#[test]
fn link_handshake_timeout_scales_with_the_round_trip_time() {
    let limit = Limits::default().link_timeout;
    let mut c = Cluster::new(&[1, 1]);
    c.route(0, "a", 1);
    c.mute.insert(1);
    let get = "GET /p HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: a\r\n\r\n";
    let client = c.ask(0, 0, get);
    let (_, at) = c.waiting[0];
    // The TCP connection takes one round trip.
    let trip = limit * 4 / 10;
    c.pass(trip);
    c.nodes[0].connect(at);
    let asked = c.nodes[0].text(at);
    c.pass(trip * 5);
    assert!(!c.nodes[0].closed.contains(&at), "the timeout allows for a lost packet");
    let named = "X-Pico-Node: 0000000000000002\r\n\r\n";
    c.nodes[0].receive(at, format!("{}{named}", agreed(&asked)).as_bytes());
    c.pass(trip.saturating_sub(Duration::from_millis(1)));
    assert!(!c.nodes[0].closed.contains(&at));
    c.pass(Duration::from_millis(1));
    assert!(c.nodes[0].closed.contains(&at), "the handshake times out");
    assert_eq!(c.text(client), "", "the only node for the endpoint is dialed again");
    let told = |event: &&LogEvent| matches!(event, LogEvent::LinkDown { .. });
    let why = Some(DisconnectReason::Reason(Reason::NodeTimeout));
    let told: Vec<&LogEvent> = c.nodes[0].log_events.iter().filter(told).collect();
    assert_eq!(told, [&LogEvent::LinkDown { node: "n1".into(), why }]);
    // The retry's dial is never answered, so no round trip extends its timeout.
    c.pass(limit * 4);
    assert!(c.text(client).contains("\"no_upstream\""));
    c.rest();
}
