//! How nodes route and observe resumable connections (`spec/resumption.md`).

use super::{CONNECT, WEBSOCKET, refusal, switched, with_header};
use crate::node::kit::{Agent, At, Cluster, Rig, data, default_config, publish_tcp};
use pico_core::auth::{Revocation, Revoked, TokenName};
use pico_core::host::{Address, Port};
use pico_core::id::StreamId;
use pico_core::internal::server::ToControlPlane;
use pico_core::log_event::LogEvent;
use pico_core::node::Message;
use pico_core::quotas::{Quota, Quotas};
use pico_core::rpc::{Reset, StreamEvent};
use pico_core::{Limits, Reason};
use std::time::Duration;

const KEY: &str = "000102030405060708090a0b0c0d0e0f";
const TICKET: &str = "efc04cdc391c7e9119bd38668a534e65.77777777777777777777777777777777.1";

fn agent(rig: &mut Rig, key: &str) -> Agent {
    Agent::open(rig, 0, Port::Upstream, "/pico/v1/listener/a/tcp", [("x-pico-resume", key)])
}

fn offer() -> String {
    with_header(WEBSOCKET, "x-pico-resume: v1")
}

fn attempt() -> String {
    with_header(WEBSOCKET, &format!("x-pico-resume: {TICKET}")).replace("/a ", "/a/resume ")
}

fn granted() -> StreamEvent {
    let StreamEvent::Response { mut head, end } = switched() else { panic!() };
    head.fields.push(b"x-pico-resume", TICKET.as_bytes());
    StreamEvent::Response { head, end }
}

/// Establishes a connection from a client of node 0 to an agent of node 1.
fn across() -> (Cluster, At, StreamId) {
    let mut c = Cluster::with(&[1, 1], publish_tcp);
    c.agents.push((1, agent(&mut c.nodes[1], KEY)));
    c.route(0, "~tcp~a", 1);
    let client = c.ask(0, 0, &offer());
    let (stream, _) = c.called(0);
    c.say(0, stream, granted());
    assert!(c.text(client).contains(TICKET));
    (c, client.1, stream)
}

fn reset_reason(events: &[StreamEvent]) -> Option<Reason> {
    if let StreamEvent::Reset(reset) = events.last()? { Some(reset.reason) } else { None }
}

#[test]
fn an_attempt_reaches_only_the_listener_that_issued_its_ticket() {
    let mut c = Cluster::with(&[1, 1, 1], publish_tcp);
    // The other agents claim the digest in the ticket.
    for (node, key) in [(2, KEY)].into_iter().chain((0..15).map(|n| (n % 3, &TICKET[..32]))) {
        c.agents.push((node, agent(&mut c.nodes[node], key)));
    }
    (1..3).for_each(|node| c.route(0, "~tcp~a", node));
    for _ in 0..4 {
        let (_, client) = c.ask(0, 0, &attempt());
        let (stream, head) = c.called(0);
        assert_eq!(head.fields.get("x-pico-resume"), Some(TICKET.as_bytes()));
        c.say(0, stream, StreamEvent::Reset(Reset { reason: Reason::NotFound, started: false }));
        assert_eq!(refusal(&mut c.nodes[0], client), "404 not_found");
    }
    c.kill(2);
    let (_, client) = c.ask(0, 0, &attempt());
    assert_eq!(refusal(&mut c.nodes[0], client), "502 no_upstream");
    assert!((1..16).all(|agent| c.agents[agent].1.called.is_empty()));
}

#[test]
fn an_attempt_needs_a_token_and_a_ticket() {
    let mut rig = Rig::with(1, |config| config.token_ports = vec![Port::Proxy]);
    agent(&mut rig, KEY);
    let client = rig.ask(0, &attempt());
    assert_eq!(refusal(&mut rig, client), "401 unauthenticated");
    let client = rig.ask(0, &attempt().replace(TICKET, "v1"));
    assert_eq!(refusal(&mut rig, client), "400 invalid_endpoint");
}

#[test]
fn resumption_is_offered_only_over_a_websocket_and_to_a_listener_with_a_key() {
    let connect = with_header(CONNECT, "x-pico-resume: v1");
    for (request, key, offered) in
        [(offer(), KEY, true), (offer(), "0", false), (connect, KEY, false)]
    {
        let mut rig = Rig::with(1, publish_tcp);
        let mut agent = agent(&mut rig, key);
        rig.ask(0, &request);
        assert_eq!(agent.called(&mut rig).1.fields.get("x-pico-resume").is_some(), offered);
    }
}

#[test]
fn a_draining_node_moves_connections_without_counting_a_failure() {
    for node in 0..2 {
        let (mut c, client, stream) = across();
        c.say(0, stream, data(b"\0\0\0\0\x02hi\x03\0\0\0\0", false));
        c.nodes[node].drain();
        // A draining node keeps serving until its agents have moved.
        if node == 1 {
            c.agents.push((0, agent(&mut c.nodes[0], KEY)));
        }
        for _ in 0..=default_config(0).drain_delay.as_secs() {
            c.pass(Duration::from_secs(1));
        }
        assert!(c.nodes[0].bytes(client).ends_with(b"draining"), "{node}");
        assert_eq!(reset_reason(&c.heard(0, stream)), Some(Reason::Draining));
        assert_eq!(c.nodes[0].workers[0].counts().answered, 1);
        let is_logged =
            |event: &LogEvent| matches!(event, LogEvent::Request(line) if line.bytes_out == 2);
        assert!(c.nodes[0].log_events.iter().any(is_logged));
    }
}

#[test]
fn each_end_learns_why_its_call_has_ended() {
    let (mut c, client, stream) = across();
    c.nodes[0].lose(client);
    c.settle();
    assert_eq!(reset_reason(&c.heard(0, stream)), Some(Reason::NoUpstream));
    for code in ["no_upstream", "forbidden", "connection_lost"] {
        let (mut c, client, _) = across();
        let name = TokenName::new("a");
        let disconnect = Revocation { of: Revoked::Tunnels, name, at: u32::MAX, until: u32::MAX };
        match code {
            "no_upstream" => c.nodes[1].lose(c.agents[0].1.at),
            "forbidden" => {
                c.nodes[1].write_to(
                    Address::Node,
                    Message::ControlPlane(ToControlPlane::Revoked(disconnect)),
                );
            }
            _ => c.cut(0),
        }
        c.settle();
        assert!(c.nodes[0].bytes(client).ends_with(code.as_bytes()), "{code}");
    }
}

#[test]
fn pings_do_not_postpone_the_idle_timeout() {
    for (record, expected) in
        [(&b"\x03\0\0\0\0"[..], Some(Reason::Canceled)), (b"\0\0\0\0\x01x", None)]
    {
        let mut rig = Rig::with(1, |config| {
            publish_tcp(config);
            config.tcp_idle_timeout = Some(Duration::from_secs(3));
        });
        let mut agent = agent(&mut rig, KEY);
        let client = rig.ask(0, &offer());
        let (stream, _) = agent.called(&mut rig);
        agent.say(&mut rig, stream, granted());
        for _ in 0..2 {
            rig.receive(client, b"\x82\x85\0\0\0\0\x06\0\0\0\0");
            agent.say(&mut rig, stream, data(record, false));
            rig.pass(Duration::from_secs(2));
        }
        assert_eq!(reset_reason(&agent.heard(&mut rig, stream)), expected);
        assert_eq!(rig.bytes(client).ends_with(b"body_timeout"), expected.is_some());
    }
}

#[test]
fn a_replica_that_ends_resumable_connections_without_data_is_ejected() {
    for end in [b"\x01\0\0\0\0", b"\x02\0\0\0\0"] {
        let mut c = Cluster::with(&[1], publish_tcp);
        c.agents.extend([(); 2].map(|()| (0, agent(&mut c.nodes[0], KEY))));
        let mut failed = 0;
        for _ in 0..40 {
            c.ask(0, 0, &offer());
            let agent = usize::from(c.idle(0));
            let (stream, _) = c.called(agent);
            c.say(agent, stream, granted());
            c.say(agent, stream, data(if agent == 0 { end } else { b"\0\0\0\0\x01+" }, false));
            failed += 1 - agent;
        }
        assert!(failed <= 10, "{failed}");
    }
}

#[test]
fn a_draining_node_keeps_a_pinned_connection() {
    for node in 0..2 {
        let (mut c, _, stream) = across();
        c.say(0, stream, data(b"\x05\0\0\0\0", false));
        c.nodes[node].drain();
        for _ in 0..=default_config(0).drain_delay.as_secs() {
            c.pass(Duration::from_secs(1));
        }
        assert_eq!(reset_reason(&c.heard(0, stream)), None, "{node}");
    }
}

#[test]
fn a_refusal_states_whether_an_agent_has_started_since_the_silence_began() {
    let mut c = Cluster::with(&[1, 1], publish_tcp);
    c.route(0, "~tcp~a", 1);
    let request = with_header(&attempt(), "x-pico-silence: 30000");
    for (uptime, expected) in [
        (None, "502 no_upstream"),
        (Some("31000"), "502 no_upstream"),
        (Some("9"), "502 route_unreachable"),
    ] {
        if let Some(uptime) = uptime {
            let headers = [("x-pico-resume", &TICKET[..32]), ("x-pico-uptime", uptime)];
            let path = "/pico/v1/listener/a/tcp";
            c.agents.push((1, Agent::open(&mut c.nodes[1], 0, Port::Upstream, path, headers)));
        }
        for node in 0..2 {
            let (_, client) = c.ask(node, 0, &request);
            assert_eq!(refusal(&mut c.nodes[node], client), expected, "{uptime:?}");
        }
    }
}

#[test]
fn a_dead_call_does_not_block_its_own_replacement_at_the_stream_limit() {
    let mut rig = Rig::with(1, publish_tcp);
    let mut agent = agent(&mut rig, KEY);
    let old = rig.ask(0, &offer());
    let (first, _) = agent.called(&mut rig);
    agent.say(&mut rig, first, granted());
    for _ in 1..Limits::default().streams {
        rig.ask(0, &offer());
        let (stream, _) = agent.called(&mut rig);
        agent.say(&mut rig, stream, switched());
    }
    // Neither a new connection nor another ticket gets the stream.
    for request in [offer(), attempt().replace(".7", ".8")] {
        rig.ask(0, &request);
        agent.pump(&mut rig);
        assert!(agent.called.is_empty());
    }
    let new = rig.ask(0, &attempt());
    let (second, head) = agent.called(&mut rig);
    assert_eq!(head.fields.get("x-pico-resume"), Some(TICKET.as_bytes()));
    agent.say(&mut rig, second, granted());
    assert!(rig.bytes(new).starts_with(b"HTTP/1.1 101"));
    assert!(rig.bytes(old).ends_with(b"draining"));
}

#[test]
fn a_dead_socket_does_not_block_its_own_replacement() {
    let quotas = Quotas { most: [(Quota::ClientConnections, 1)].into(), workers: 1 };
    let limits = Limits { connections: 2, ..Limits::default() }.into();
    for (rig, expected) in [
        (Rig::with(1, |config| config.quotas = quotas), "429 quota_exceeded"),
        (Rig::with(1, |config| config.limits = limits), "503 overloaded"),
    ] {
        let mut rig = rig.reconfigured(publish_tcp);
        let mut agent = agent(&mut rig, KEY);
        for request in [offer(), attempt()] {
            let client = rig.ask(0, &request);
            let (stream, _) = agent.called(&mut rig);
            agent.say(&mut rig, stream, granted());
            assert!(rig.bytes(client).starts_with(b"HTTP/1.1 101"));
        }
        let client = rig.ask(0, &offer());
        assert_eq!(refusal(&mut rig, client), expected);
    }
}
