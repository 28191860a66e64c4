//! Gossip sync requests from other nodes on the gossip port, including during a drain.

#![allow(
    clippy::unwrap_used,
    clippy::wildcard_enum_match_arm,
    reason = "what a test does not expect fails it"
)]

use crate::node::kit::{Agent, At, Rig, default_config, gossip_settings, join_cluster};
use bytes::BytesMut;
use pico_core::gossip::wire::{self, Envelope, Message};
use pico_core::gossip::{Member, NodeId, State};
use pico_core::host::Port;
use pico_core::id::InstanceId;
use pico_core::node::NodeConfig;
use pico_core::{Instant, Limits};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

const LINK: &str = "GET /pico/v1/node HTTP/1.1\r\nHost: localhost\r\nConnection: upgrade\r\n\
    Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
    Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Protocol: pico.rpc.v1\r\n\
    X-Pico-Node: 00000000000000ff\r\n\r\n";
const GET: &str = "GET /p HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: a\r\n\r\n";

fn limited(limits: Limits) -> impl Fn(&mut NodeConfig) + use<> {
    move |config| {
        join_cluster(config);
        config.limits = Arc::new(limits.clone());
    }
}

fn packet(from: u64, messages: &[Message]) -> BytesMut {
    let mut bytes = BytesMut::new();
    Envelope { cluster: "pico", from: InstanceId(from) }.put(&mut bytes);
    for message in messages {
        message.put(&mut bytes);
    }
    bytes
}

/// Returns the HTTP head and the body of a sync request.
fn question() -> (String, Vec<u8>) {
    let body = packet(9, &[Message::Ping { seq: 1, target: InstanceId(1) }]).to_vec();
    let length = body.len();
    let head =
        format!("POST /pico/v1/gossip HTTP/1.1\r\nHost: localhost\r\nContent-Length: {length}\r\n");
    (head + "\r\n", body)
}

fn consult(rig: &mut Rig) -> (At, String) {
    let (at, (head, body)) = (rig.accept(0, Port::Gossip), question());
    rig.receive(at, head.as_bytes());
    if rig.has_capacity(at) {
        rig.receive(at, &body);
    }
    let text = rig.text(at);
    (at, text)
}

/// Sends the head and the start of the body of a sync request, and leaves it unfinished.
fn begin(rig: &mut Rig) -> At {
    let (at, (head, body)) = (rig.accept(0, Port::Gossip), question());
    rig.receive(at, head.as_bytes());
    rig.receive(at, &body[..5]);
    at
}

#[test]
fn draining_node_answers_gossip_syncs_but_refuses_new_links() {
    let mut rig = Rig::member(1);
    let mut agent = Agent::online(&mut rig, 0, "a");
    rig.drain();
    let early = rig.ask(0, GET);
    let (first, _) = agent.called(&mut rig);
    rig.pass(default_config(0).drain_delay);
    // The ports close when only a call from after the drain delay remains.
    rig.pass(Duration::from_millis(100));
    let client = rig.ask(0, GET);
    let (stream, _) = agent.called(&mut rig);
    agent.respond(&mut rig, first, &[], true);
    rig.eof(early);
    rig.pass(Duration::from_millis(100));
    for _ in 0..3 {
        let (at, text) = consult(&mut rig);
        assert!(text.starts_with("HTTP/1.1 200 "), "{text}");
        assert!(rig.closed.contains(&at) || rig.finished.contains(&at));
        rig.eof(at);
    }
    let link = rig.accept(0, Port::Gossip);
    rig.receive(link, LINK.as_bytes());
    let text = rig.text(link);
    assert!(text.starts_with("HTTP/1.1 503 ") && text.contains("\"draining\""), "{text}");
    // A connection that sends nothing does not delay the shutdown.
    rig.accept(0, Port::Gossip);
    agent.respond(&mut rig, stream, &[], true);
    assert!(rig.text(client).starts_with("HTTP/1.1 200 "));
    rig.eof(client);
    agent.pump(&mut rig);
    rig.pass(Duration::from_secs(5));
    assert!(rig.is_done());
}

/// Delivers a datagram in which another node announces itself as alive.
fn meet(rig: &mut Rig, instance: u64, id: &str, there: SocketAddr) {
    let member = Member {
        boot: InstanceId(instance),
        generation: 1_800_000_000_000,
        incarnation: 0,
        state: State::Alive,
        addr: there,
        versions: (1, 1),
        id: NodeId::parse(id.as_bytes()).unwrap(),
        metadata: gossip_settings(0).metadata,
    };
    rig.datagram(there, packet(instance, &[Message::Member(member)]));
}

/// Acknowledges every ping that the node has sent to the address `there`.
fn acknowledge(rig: &mut Rig, instance: u64, there: SocketAddr) {
    let all = rig.datagrams.iter().filter(|(to, _)| *to == there);
    let acks = all.flat_map(|(_, bytes)| {
        let (_, messages) = wire::open(bytes).unwrap();
        messages.filter_map(|said| match said.unwrap() {
            Message::Ping { seq, .. } => Some(Message::Ack { seq }),
            _ => None,
        })
    });
    let acks: Vec<Message> = acks.collect();
    rig.datagram(there, packet(instance, &acks));
}

#[test]
fn leaving_node_answers_gossip_syncs_until_a_peer_acknowledges_its_departure() {
    let mut rig = Rig::with(2, |config| {
        limited(Limits::default())(config);
        config.drain_delay = Duration::ZERO;
        config.is_drain_delay_set = true;
    });
    let there: SocketAddr = "10.0.0.7:8004".parse().unwrap();
    meet(&mut rig, 7, "other", there);
    let (slow, silent) = (begin(&mut rig), rig.accept(0, Port::Gossip));
    rig.drain();
    // The node has no clients, so it closes its tunnels and announces its departure. The
    // announcement is lost.
    rig.pass(Duration::from_millis(100));
    assert!(rig.unlistened.contains(&(0, Port::Proxy)) && !rig.is_done());
    assert!(
        !rig.unlistened.iter().any(|(_, port)| *port == Port::Gossip),
        "the node is still a cluster member"
    );
    let (_, text) = consult(&mut rig);
    assert!(text.starts_with("HTTP/1.1 200 "), "{text}");
    let (head, body) = question();
    rig.receive(slow, &body[5..]);
    rig.receive(silent, head.as_bytes());
    rig.receive(silent, &body);
    for at in [slow, silent] {
        let text = rig.text(at);
        assert!(text.starts_with("HTTP/1.1 200 "), "{text}");
    }
    let late = begin(&mut rig);
    acknowledge(&mut rig, 7, there);
    for worker in 0..2 {
        assert!(rig.unlistened.contains(&(worker, Port::Gossip)), "the node has left the cluster");
    }
    assert!(rig.closed.contains(&late), "the peer must not wait for a response that cannot come");
    rig.pass(Limits::default().linger_timeout);
    assert!(rig.is_done());
}

#[test]
fn concurrent_gossip_syncs_are_limited() {
    let limits = Limits { sync_requests: 3, ..Limits::default() };
    let mut rig = Rig::with(1, limited(limits));
    let open: Vec<At> = (0..3).map(|_| begin(&mut rig)).collect();
    let (_, text) = consult(&mut rig);
    assert!(text.starts_with("HTTP/1.1 503 ") && text.contains("\"overloaded\""), "{text}");
    // A link does not count toward the limit on sync requests.
    let link = rig.accept(0, Port::Gossip);
    rig.receive(link, LINK.as_bytes());
    assert!(rig.text(link).starts_with("HTTP/1.1 101 "));
    rig.lose(open[1]);
    let (_, text) = consult(&mut rig);
    assert!(text.starts_with("HTTP/1.1 200 "), "{text}");
}

#[test]
fn unfinished_gossip_sync_times_out() {
    let mut rig = Rig::with(1, limited(Limits { sync_requests: 1, ..Limits::default() }));
    let slow = begin(&mut rig);
    for _ in 0..9 {
        rig.pass(Duration::from_secs(1));
        rig.receive(slow, b"x");
    }
    assert!(!rig.closed.contains(&slow));
    rig.pass(Duration::from_secs(1));
    assert!(rig.closed.contains(&slow));
    let (_, text) = consult(&mut rig);
    assert!(text.starts_with("HTTP/1.1 200 "), "{text}");
}

#[test]
fn full_node_answers_gossip_syncs_whether_filled_by_clients_or_by_agents() {
    for port in [Port::Proxy, Port::Upstream] {
        let mut rig = Rig::with(1, limited(Limits { connections: 1, ..Limits::default() }));
        let busy = rig.accept(0, port);
        rig.receive(busy, b"GET ");
        let (_, text) = consult(&mut rig);
        assert!(text.starts_with("HTTP/1.1 200 "), "{text}");
    }
}

#[test]
fn duplicate_node_id_does_not_abort_a_drain() {
    let mut rig = Rig::with(1, limited(Limits::default()));
    let mut agent = Agent::online(&mut rig, 0, "a");
    let client = rig.ask(0, GET);
    let (stream, _) = agent.called(&mut rig);
    rig.drain();
    let there: SocketAddr = "10.0.0.7:8004".parse().unwrap();
    meet(&mut rig, 7, "n0", there);
    acknowledge(&mut rig, 7, there);
    let told = |event: &pico_core::log_event::LogEvent| {
        matches!(event, pico_core::log_event::LogEvent::DuplicateNodeId { .. })
    };
    assert!(rig.log_events.iter().any(told), "{:?}", rig.log_events);
    rig.pass(Duration::from_secs(10));
    assert_eq!(rig.text(client), "", "the request is still in flight");
    agent.respond(&mut rig, stream, &[], true);
    assert!(rig.text(client).starts_with("HTTP/1.1 200 "));
}

#[test]
fn node_waits_for_routes_after_a_process_stall_even_with_an_early_tick() {
    for early in [false, true] {
        let mut rig = Rig::with(1, limited(Limits::default()));
        meet(&mut rig, 7, "other", "10.0.0.7:8004".parse().unwrap());
        rig.pass(Duration::from_secs(1));
        let due = rig.deadline().unwrap();
        if early {
            rig.tick(Instant::from_nanos(due.as_nanos() - 1));
        }
        rig.tick(due + Duration::from_millis(2_999));
        let client = rig.ask(0, GET);
        rig.pass(Duration::from_secs(1));
        assert_eq!(rig.text(client), "", "an agent may have registered during the stall");
        rig.pass(Duration::from_secs(3));
        assert!(rig.text(client).contains("\"no_upstream\""));
    }
}
