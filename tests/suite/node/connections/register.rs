//! Agents that register on the proxy port.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::kit::{Agent, Rig};
use bytes::BytesMut;
use pico_core::Machine as _;
use pico_core::host::{Input, Port};
use pico_core::internal::counters::Counters;
use pico_core::node::NodeConfig;

const GET: &str = "GET /p HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: a\r\n\r\n";

fn shared(config: &mut NodeConfig) {
    config.agents_on_proxy_port = true;
}

fn register(fields: &str) -> String {
    format!("GET /pico/v1/listener/a HTTP/1.1\r\nHost: b.example.com\r\n{fields}\r\n")
}

#[test]
fn agent_can_register_and_serve_on_the_proxy_port() {
    let mut rig = Rig::with(2, shared).with_peer();
    let mut agent = Agent::online_at_proxy(&mut rig, 0, "a");
    for worker in [0, 1] {
        let client = rig.ask(worker, GET);
        let (stream, _) = agent.called(&mut rig);
        agent.respond(&mut rig, stream, &[], true);
        let text = rig.text(client);
        assert!(text.starts_with("HTTP/1.1 200 "), "{text}");
    }
    let Counters { ports, tunnels, requests, .. } = rig.workers[0].counters();
    assert_eq!((ports.proxy.open, ports.upstream.open, tunnels.serving), (1, 1, 1));
    assert_eq!(requests.accepted, 1, "the registration is not counted as a client request");
    rig.drain();
    agent.pump(&mut rig);
    assert!(agent.peer_drains, "the agent is notified of the drain");
    rig.lose(agent.at);
    assert_eq!(rig.workers[0].counters().ports.upstream.open, 0);
}

/// The headers of a tunnel's WebSocket handshake.
const TUNNEL: &str = "Upgrade: websocket\r\nConnection: upgrade\r\nSec-WebSocket-Version: 13\r\n\
     Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Protocol: pico.rpc.v1\r\n";

#[test]
fn registration_with_an_origin_header_or_a_body_is_refused() {
    for port in [Port::Upstream, Port::Proxy] {
        let mut rig = Rig::with(1, shared);
        for (more, status) in [
            ("Origin: https://elsewhere.example\r\n", "403"),
            ("Content-Length: 5\r\n", "400"),
            ("Content-Length: 0\r\n", "101"),
        ] {
            let agent = rig.accept(0, port);
            rig.receive(agent, register(&format!("{TUNNEL}{more}")).as_bytes());
            let text = rig.text(agent);
            assert!(text.starts_with(&format!("HTTP/1.1 {status} ")), "{more}: {text}");
        }
    }
}

#[test]
fn connection_is_closed_if_eof_arrives_with_the_registration() {
    for port in [Port::Upstream, Port::Proxy] {
        let mut rig = Rig::with(1, shared);
        let agent = rig.accept(0, port);
        // The worker receives both the handshake and the EOF before it is polled.
        let bytes = BytesMut::from(register(TUNNEL).as_bytes());
        rig.workers[0].handle(rig.now, Input::Received { conn: agent.1, bytes });
        rig.eof(agent);
        assert!(rig.finished.contains(&agent) || rig.closed.contains(&agent), "{port:?}");
    }
}

#[test]
fn registration_on_the_proxy_port_gets_503_during_a_drain() {
    let mut rig = Rig::with(1, shared).with_peer();
    let early = rig.accept(0, Port::Proxy);
    rig.drain();
    rig.receive(early, register(TUNNEL).as_bytes());
    let text = rig.text(early);
    assert!(text.starts_with("HTTP/1.1 503 ") && text.contains("\"draining\""), "{text}");
    // Behind a load balancer, an agent without a tunnel must not wait for seconds.
    assert!(text.contains("retry-after: 0\r\n"), "{text}");
}

#[test]
fn connection_can_send_client_requests_after_a_refused_registration() {
    let mut rig = Rig::with(1, shared);
    let mut agent = Agent::online(&mut rig, 0, "a");
    let both = rig.ask(0, &register(""));
    let text = rig.text(both);
    assert!(text.starts_with("HTTP/1.1 426 "), "{text}");
    rig.receive(both, GET.as_bytes());
    let (stream, head) = agent.called(&mut rig);
    assert_eq!(head.target(), b"/p");
    agent.respond(&mut rig, stream, &[], true);
    assert!(rig.text(both).starts_with("HTTP/1.1 200 "));
}

#[test]
fn registration_path_is_forwarded_if_registration_is_off_or_an_endpoint_header_is_set() {
    for (mut rig, fields) in [(Rig::new(1), ""), (Rig::with(1, shared), "X-Pico-Endpoint: b\r\n")] {
        let mut agent = Agent::online(&mut rig, 0, "b");
        let client = rig.ask(0, &register(fields));
        let (stream, head) = agent.called(&mut rig);
        assert_eq!(head.target(), b"/pico/v1/listener/a");
        agent.respond(&mut rig, stream, &[], true);
        assert!(rig.text(client).starts_with("HTTP/1.1 200 "));
    }
}

#[test]
fn agent_can_register_when_stalled_clients_fill_the_connection_limit() {
    let limits = pico_core::Limits { connections: 2, ..Default::default() };
    let mut rig = Rig::with(1, |config| config.limits = limits.into());
    let stalled = [(); 2].map(|()| rig.ask(0, "GET /p HTTP/1.1\r\n"));
    let mut agent = Agent::online(&mut rig, 0, "a");
    rig.receive(stalled[0], b"Host: a.x\r\n\r\n");
    assert_eq!(agent.called(&mut rig).1.target(), b"/p");
}
