//! UDP flows on a node (`spec/udp.md`).

use crate::server::kit::{Agent, At, Cluster, Rig, data};
use http::StatusCode;
use pico_core::Reason;
use pico_core::head::{Fields, ResponseHead};
use pico_core::host::{ConnectionInfo, Port};
use pico_core::id::StreamId;
use pico_core::rpc::{Reset, StreamEvent};
use pico_core::server::Settings;
use std::time::Duration;

fn agent(rig: &mut Rig, protocol: &str) -> Agent {
    Agent::open(rig, 0, Port::Upstream, &format!("/pico/v1/listener/a/{protocol}"), None)
}

/// Starts a flow with one datagram.
fn flow(rig: &mut Rig) -> At {
    let mut info = ConnectionInfo::default();
    (info.endpoint, info.is_udp) = ("a".parse().ok(), true);
    let client = rig.accept_with(0, Port::Proxy, info);
    if !rig.closed.contains(&client) {
        rig.receive(client, b"\0\x02hi");
    }
    client
}

fn accepted() -> StreamEvent {
    let mut fields = Fields::new();
    fields.push(b"upgrade", b"pico-udp");
    StreamEvent::Response {
        head: ResponseHead::new(StatusCode::SWITCHING_PROTOCOLS, b"", fields),
        end: false,
    }
}

/// Establishes a flow from a client of node 0 to an agent of node 1.
fn across() -> (Cluster, At, StreamId) {
    let mut c = Cluster::new(&[1, 1]);
    c.agents.push((1, agent(&mut c.nodes[1], "udp")));
    c.route(0, "~udp~a", 1);
    let client = flow(&mut c.nodes[0]);
    c.settle();
    let (stream, head) = c.called(0);
    assert_eq!(head.fields.get("upgrade"), Some(&b"pico-udp"[..]));
    assert!(c.heard(0, stream).contains(&data(b"\0\x02hi", false)), "data precedes the 101");
    c.say(0, stream, accepted());
    (c, client, stream)
}

#[test]
fn traffic_in_either_direction_keeps_a_flow_open_and_its_end_is_no_failure() {
    let (mut c, client, stream) = across();
    for second in 0..420 {
        match second {
            100 => c.say(0, stream, data(b"\0\0", false)),
            200 => c.nodes[0].receive(client, b"\0\0"),
            _ => {}
        }
        c.nodes[0].bytes(client);
        assert!(second >= 320 || !c.nodes[0].closed.contains(&client), "{second}");
        c.pass(Duration::from_secs(1));
    }
    assert!(c.nodes[0].closed.contains(&client));
    assert!(c.nodes.iter().all(|it| it.workers[0].counters().relayed.failed == 0));
    assert_eq!(c.nodes[0].workers[0].counts().answered, 1);
}

#[test]
fn flows_do_not_delay_the_drain_of_either_node() {
    for node in 0..2 {
        let (mut c, client, stream) = across();
        c.nodes[node].drain();
        (0..=Settings::default().drain_delay.as_secs())
            .for_each(|_| c.pass(Duration::from_secs(1)));
        assert!(c.nodes[0].closed.contains(&client), "{node}");
        assert!(matches!(c.heard(0, stream).last(), Some(StreamEvent::Reset(_))), "{node}");
    }
}

#[test]
fn a_flow_reaches_no_agent_of_another_protocol() {
    let mut rig = Rig::new(1);
    let mut tcp = agent(&mut rig, "tcp");
    let client = flow(&mut rig);
    rig.pass(Duration::from_secs(3));
    tcp.pump(&mut rig);
    assert!(tcp.called.is_empty() && rig.closed.contains(&client));
}

#[test]
fn datagrams_are_sent_again_only_if_no_service_has_received_them() {
    for (reason, started) in [(Reason::ServiceUnreachable, false), (Reason::ConnectionLost, true)] {
        let mut rig = Rig::new(1);
        let mut agents = [(); 2].map(|()| agent(&mut rig, "udp"));
        flow(&mut rig);
        for agent in &mut agents {
            agent.pump(&mut rig);
        }
        agents.sort_by_key(|it| it.called.is_empty());
        let (stream, _) = agents[0].called(&mut rig);
        agents[0].say(&mut rig, stream, StreamEvent::Reset(Reset { reason, started }));
        agents[1].pump(&mut rig);
        let has_datagram = agents[1].said.iter().any(|it| it.1 == data(b"\0\x02hi", false));
        assert_eq!(has_datagram, !started);
    }
}
