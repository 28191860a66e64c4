//! UDP flows on a node (`spec/udp.md`).

use crate::node::kit::{Agent, At, Cluster, Rig, data, default_config};
use http::StatusCode;
use pico_core::head::{Fields, RequestHead, ResponseHead};
use pico_core::host::{ConnectionInfo, Host as _, Port};
use pico_core::id::StreamId;
use pico_core::node::NodeConfig;
use pico_core::quotas::{Quota, Quotas};
use pico_core::rpc::{Reset, StreamEvent};
use pico_core::{Limits, Reason};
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
        // A draining node keeps serving until its agents have moved.
        if node == 1 {
            c.agents.push((0, agent(&mut c.nodes[0], "udp")));
        }
        (0..=default_config(0).drain_delay.as_secs()).for_each(|_| c.pass(Duration::from_secs(1)));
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
        // A node that has just started would first search for the client's session.
        rig.pass(Duration::from_mins(1));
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

#[test]
fn one_icmp_error_sends_the_next_flows_to_another_replica() {
    let mut rig = Rig::new(1);
    rig.pass(Duration::from_mins(1));
    let mut agents = [(); 2].map(|()| agent(&mut rig, "udp"));
    flow(&mut rig);
    for agent in &mut agents {
        agent.pump(&mut rig);
    }
    agents.sort_by_key(|it| it.called.is_empty());
    let [dead, healthy] = &mut agents;
    let (stream, _) = dead.called(&mut rig);
    dead.say(&mut rig, stream, accepted());
    let icmp_error = Reset { reason: Reason::ConnectionLost, started: true };
    dead.say(&mut rig, stream, StreamEvent::Reset(icmp_error));
    (0..8).for_each(|_| _ = flow(&mut rig));
    healthy.pump(&mut rig);
    assert_eq!(healthy.called.len(), 8);
}

/// Starts a flow through a node's only agent, and exchanges datagrams until the flow is assured.
fn visit(rig: &mut Rig, agent: &mut Agent) -> At {
    let client = flow(rig);
    let (stream, _) = agent.called(rig);
    agent.say(rig, stream, accepted());
    agent.say(rig, stream, data(b"\0\0", false));
    assert_eq!(rig.bytes(client), b"\0\0");
    rig.receive(client, b"\0\0");
    agent.pump(rig);
    client
}

/// Starts a flow that stays active and two that become idle. Returns the first idle flow.
fn player_beside_two_visits(rig: &mut Rig, agent: &mut Agent) -> At {
    let player = visit(rig, agent);
    let first = visit(rig, agent);
    rig.pass(Duration::from_millis(900));
    visit(rig, agent);
    rig.receive(player, b"\0\0");
    rig.pass(Duration::from_millis(1_100));
    assert!(rig.closed.is_empty(), "no flow is evicted below a limit");
    first
}

fn with_connections(connections: usize) -> impl Fn(&mut NodeConfig) + use<> {
    let limits = Limits { connections, ..Limits::default() };
    move |config| config.limits = limits.clone().into()
}

#[test]
fn idle_flow_makes_room_at_the_connection_limit() {
    let mut rig = Rig::with(1, with_connections(4));
    let mut agent = agent(&mut rig, "udp");
    let idle = player_beside_two_visits(&mut rig, &mut agent);
    let browser = rig.ask(0, GET);
    assert!(rig.text(browser).starts_with("HTTP/1.1 502"));
    assert_eq!(rig.closed, [idle].into());
}

#[test]
fn flows_of_an_address_replace_each_other_and_leave_its_quota_for_connections() {
    let quotas = Quotas { most: [(Quota::ClientConnections, 3)].into(), workers: 1 };
    let mut rig = Rig::with(1, |config| config.quotas = quotas);
    let mut agent = agent(&mut rig, "udp");
    let idle = player_beside_two_visits(&mut rig, &mut agent);
    visit(&mut rig, &mut agent);
    assert_eq!(rig.closed, [idle].into());
    visit(&mut rig, &mut agent);
    // All three flows are active now.
    let refused = flow(&mut rig);
    assert!(rig.closed.contains(&refused) && rig.closed.len() == 3);
    let browser = rig.ask(0, GET);
    assert!(rig.text(browser).starts_with("HTTP/1.1 502"));
}

#[test]
fn idle_flow_makes_room_at_the_stream_limit_of_a_tunnel() {
    let limits = Limits { connections: 3, streams: 3, ..Limits::default() };
    let mut rig = Rig::with(2, |config| config.limits = limits.into());
    let mut agent = Agent::open(&mut rig, 1, Port::Upstream, "/pico/v1/listener/a/udp", None);
    let idle = player_beside_two_visits(&mut rig, &mut agent);
    let mut info = ConnectionInfo::default();
    (info.endpoint, info.is_udp) = ("a".parse().ok(), true);
    // This worker is below its connection limit.
    rig.accept_with(1, Port::Proxy, info);
    agent.called(&mut rig);
    assert_eq!(rig.closed, [idle].into());
    assert_eq!(rig.workers[0].counts().failed, 0);
}

#[test]
fn replica_whose_service_refuses_flows_is_avoided() {
    let mut rig = Rig::new(1);
    rig.pass(Duration::from_mins(1));
    let [mut healthy, mut dead] = [(); 2].map(|()| agent(&mut rig, "udp"));
    let mut lost = 0;
    for _ in 0..60 {
        flow(&mut rig);
        healthy.pump(&mut rig);
        dead.pump(&mut rig);
        while let Some((stream, _)) = dead.called.pop_front() {
            dead.say(&mut rig, stream, accepted());
            let reset = Reset { reason: Reason::ConnectionLost, started: true };
            dead.say(&mut rig, stream, StreamEvent::Reset(reset));
            lost += 1;
        }
        while let Some((stream, _)) = healthy.called.pop_front() {
            healthy.say(&mut rig, stream, accepted());
            healthy.say(&mut rig, stream, data(b"\0\0", false));
        }
    }
    assert!((1..=10).contains(&lost), "{lost} of 60 flows went to the dead replica");
}

#[test]
fn flow_leaves_a_tunnel_that_stays_silent_after_its_agent_has_reconnected() {
    for responds in [false, true] {
        let mut rig = Rig::new(1);
        let mut old = agent(&mut rig, "udp");
        let client = visit(&mut rig, &mut old);
        agent(&mut rig, "udp");
        rig.pass(Duration::from_secs(2));
        assert!(rig.closed.is_empty());
        if responds {
            old.pump(&mut rig);
        }
        rig.pass(Duration::from_secs(2));
        assert_eq!(rig.closed.contains(&client), !responds);
    }
}

fn is_search(head: &RequestHead) -> bool {
    head.fields.get("x-pico-session").is_some()
}

#[test]
fn returning_client_finds_the_replica_with_its_session_and_a_new_client_asks_nobody() {
    for owner in 0..3 {
        let mut c = Cluster::new(&[1, 1]);
        for node in [0, 1, 1] {
            c.agents.push((node, agent(&mut c.nodes[node], "udp")));
        }
        c.route_with(0, "~udp~a", 1, 2);
        // Answers the calls of a flow. Returns the agent that has accepted it, and whether by a search.
        let serve = |c: &mut Cluster| loop {
            c.settle();
            let at = (0..3).find(|at| !c.idle(*at)).expect("an agent has the call");
            let (stream, head) = c.called(at);
            if is_search(&head) && at != owner {
                c.say(at, stream, NO_SESSION);
                continue;
            }
            assert!(c.heard(at, stream).contains(&data(b"\0\x02hi", false)));
            c.say(at, stream, accepted());
            c.say(at, stream, data(b"\0\0", false));
            break (at, is_search(&head));
        };
        // The node has just started, so it does not know its clients.
        let client = flow(&mut c.nodes[0]);
        assert_eq!(serve(&mut c), (owner, true));
        c.nodes[0].receive(client, b"\0\0");
        (0..60).for_each(|_| c.pass(Duration::from_secs(1)));
        c.nodes[0].lose(client);
        let client = flow(&mut c.nodes[0]);
        assert_eq!(serve(&mut c), (owner, true));
        c.nodes[0].lose(client);
        (0..120).for_each(|_| c.pass(Duration::from_secs(1)));
        flow(&mut c.nodes[0]);
        assert!(!serve(&mut c).1, "the session has expired");
    }
}

const GET: &str = "GET / HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: b\r\n\r\n";
const NO_SESSION: StreamEvent =
    StreamEvent::Reset(Reset { reason: Reason::NoUpstream, started: false });

#[test]
fn flows_continue_while_a_node_drains_but_do_not_delay_its_exit() {
    let mut rig = Rig::member(1);
    let mut game = agent(&mut rig, "udp");
    let mut site = Agent::online(&mut rig, 0, "b");
    rig.ask(0, GET);
    let (slow_request, _) = site.called(&mut rig);
    let player = flow(&mut rig);
    let (stream, _) = game.called(&mut rig);
    game.say(&mut rig, stream, accepted());
    rig.drain();
    rig.pass(Duration::from_secs(6));
    // The TCP ports close when only a call from after the drain delay remains.
    rig.pass(Duration::from_millis(100));
    rig.ask(0, GET);
    let (late_request, _) = site.called(&mut rig);
    site.respond(&mut rig, slow_request, &[], true);
    rig.pass(Duration::from_secs(2));
    assert!(rig.workers[0].keeps_udp_ports());
    rig.receive(player, b"\0\x02ho");
    assert!(game.heard(&mut rig, stream).contains(&data(b"\0\x02ho", false)));
    let newcomer = flow(&mut rig);
    assert!(!rig.closed.contains(&player) && !rig.closed.contains(&newcomer));

    site.respond(&mut rig, late_request, &[], true);
    rig.pass(Limits::default().linger_timeout);
    assert!(rig.closed.contains(&player) && !rig.workers[0].keeps_udp_ports());
}
