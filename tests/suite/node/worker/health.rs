//! Routing around paused and unhealthy agents and failing services.

use crate::node::api::problems::problems;
use crate::node::kit::stream_events::GET;
use crate::node::kit::{Agent, Cluster, Rig, publish_tcp};
use http::StatusCode;
use pico_core::Reason;
use pico_core::head::{Fields, ResponseHead};
use pico_core::host::Port;
use pico_core::internal::server::ToControlPlane;
use pico_core::node::Message;
use pico_core::rpc::{self, Reset, StreamEvent};
use std::time::Duration;

fn response(status: u16, fields: &[(&str, &str)]) -> StreamEvent {
    let mut list = Fields::new();
    for (name, value) in fields {
        list.push(name.as_bytes(), value.as_bytes());
    }
    let head = ResponseHead::new(StatusCode::from_u16(status).expect("a status"), b"", list);
    StreamEvent::Response { head, end: true }
}

/// Sends `count` requests to the first node, one at a time, and returns how many calls each agent
/// received. `react` returns the reaction of an agent.
fn calls(c: &mut Cluster, count: usize, react: impl Fn(usize) -> StreamEvent) -> Vec<usize> {
    let mut counts = vec![0; c.agents.len()];
    for _ in 0..count {
        c.ask(0, 0, GET);
        while let Some(agent) = (0..counts.len()).find(|agent| !c.idle(*agent)) {
            let (stream, _) = c.called(agent);
            counts[agent] += 1;
            c.say(agent, stream, react(agent));
        }
    }
    counts
}

fn two_agents() -> Cluster {
    let mut c = Cluster::new(&[2]);
    c.online(0, 0, "a");
    c.online(0, 1, "a");
    c.settle();
    c
}

fn set_health(c: &mut Cluster, agent: usize, healthy: bool) {
    c.agents[agent].1.tunnel.send_health(healthy);
    c.settle();
    c.pass(Duration::from_millis(100));
}

#[test]
fn each_kind_of_server_error_ejects_an_upstream_and_client_errors_do_not() {
    let reset = |reason, started| StreamEvent::Reset(Reset { reason, started });
    let cases = [
        (response(500, &[]), 5..=5),
        (response(200, &[("grpc-status", "14")]), 5..=5),
        (reset(Reason::BadResponse, true), 5..=5),
        (reset(Reason::ServiceUnreachable, false), 1..=1),
        (reset(Reason::RouteUnreachable, false), 10..=40),
        (response(404, &[]), 10..=40),
        (response(200, &[("grpc-status", "5")]), 10..=40),
    ];
    for (event, expected) in cases {
        let react = |agent| if agent == 0 { event.clone() } else { response(200, &[]) };
        let counts = calls(&mut two_agents(), 40, react);
        assert!(expected.contains(&counts[0]), "{event:?}: {counts:?}");
    }
}

#[test]
fn latest_refusal_is_avoided_for_one_second_if_all_services_were_unreachable() {
    let mut c = two_agents();
    let refusal = StreamEvent::Reset(Reset { reason: Reason::ServiceUnreachable, started: false });
    assert_eq!(calls(&mut c, 1, |_| refusal.clone()), [1, 1]);
    c.pass(Duration::from_secs(1));
    c.ask(0, 0, GET);
    let agent = usize::from(c.idle(0));
    let (stream, _) = c.called(agent);
    c.say(agent, stream, refusal);
    // The other agent keeps its calls open, so its service does not count as reachable yet.
    c.asks(5, GET);
    assert!(c.idle(agent));
    c.pass(Duration::from_secs(1));
    c.asks(5, GET);
    assert!(!c.idle(agent));
}

#[test]
fn forwarded_upload_is_offered_to_each_agent_although_all_have_just_refused() {
    const UPLOAD: &str =
        "POST / HTTP/1.1\r\nhost: x\r\nx-pico-endpoint: a\r\ncontent-length: 1\r\n\r\nx";
    let refusal = StreamEvent::Reset(Reset { reason: Reason::ServiceUnreachable, started: false });
    let mut c = Cluster::new(&[1, 1]);
    c.online(1, 0, "a");
    c.online(1, 0, "a");
    c.pass(Duration::from_secs(2));
    // Both tunnels remain avoided, because both agents keep refusing.
    for _ in 0..20 {
        c.ask(0, 0, UPLOAD);
        let mut counts = [0; 2];
        while let Some(agent) = (0..2).find(|agent| !c.idle(*agent)) {
            let (stream, _) = c.called(agent);
            counts[agent] += 1;
            c.say(agent, stream, refusal.clone());
        }
        assert_eq!(counts, [1, 1]);
    }
}

#[test]
fn a_service_that_hangs_until_its_clients_give_up_is_ejected() {
    let (mut c, mut hung) = (two_agents(), 0);
    for _ in 0..40 {
        let (_, client) = c.ask(0, 0, GET);
        if c.idle(0) {
            let (stream, _) = c.called(1);
            c.respond(1, stream, &[], true);
        } else {
            hung += 1;
            c.called(0);
            c.pass(Duration::from_secs(1));
            c.nodes[0].lose(client);
        }
    }
    assert_eq!(hung, 5);
}

#[test]
fn silent_service_gets_no_request_until_it_responds_to_a_ping() {
    for node in [0, 1] {
        let mut c = Cluster::new(&[2, 1]);
        c.agent(node, 1 - node, "a");
        c.agent(0, 0, "a");
        // The second agent keeps its calls open, so the first is preferred unless it is ejected.
        let first_gets = |c: &mut Cluster| {
            c.asks(12, GET);
            let calls: Vec<_> = c.agents[0].1.called.drain(..).collect();
            calls
        };
        let calls = first_gets(&mut c);
        c.pass(Duration::from_secs(5));
        for (stream, _) in calls {
            c.say(
                0,
                stream,
                StreamEvent::Reset(Reset { reason: Reason::ServiceUnreachable, started: false }),
            );
        }
        for responds in [false, true] {
            c.pass(Duration::from_secs(2));
            let [(stream, head)] = &first_gets(&mut c)[..] else { panic!("expected one ping") };
            assert_eq!((head.method.as_str(), head.target()), ("OPTIONS", &b"/"[..]));
            if responds {
                c.say(0, *stream, response(501, &[]));
            } else {
                c.pass(Duration::from_secs(10));
                assert!(matches!(c.heard(0, *stream).last(), Some(StreamEvent::Reset(_))));
            }
        }
        let [(_, head)] = &first_gets(&mut c)[..] else { panic!("expected one probe") };
        assert_eq!(head.method, "GET");
    }
}

#[test]
fn failing_local_tunnel_is_bypassed_for_another_node_until_it_recovers() {
    let mut c = Cluster::new(&[1, 1]);
    c.agent(0, 0, "a");
    c.agent(1, 0, "a");
    let react = |agent| response(if agent == 0 { 503 } else { 200 }, &[]);
    assert_eq!(calls(&mut c, 30, react), [5, 25]);
    c.pass(Duration::from_secs(1));
    assert_eq!(calls(&mut c, 30, react), [1, 29], "one probe");
    c.pass(Duration::from_secs(2));
    assert_eq!(calls(&mut c, 30, |_| response(200, &[])), [30, 0]);
}

#[test]
fn upstream_is_not_ejected_if_it_is_alone_or_all_fail_equally() {
    let mut c = Cluster::new(&[1]);
    c.online(0, 0, "a");
    assert_eq!(calls(&mut c, 40, |_| response(503, &[])), [40]);
    let counts = calls(&mut two_agents(), 80, |_| response(503, &[]));
    assert!(counts.iter().all(|count| *count >= 25), "{counts:?}");
}

#[test]
fn a_paused_or_unhealthy_agent_is_chosen_only_if_no_other_is_available() {
    let (mut c, ok) = (two_agents(), |_| response(200, &[]));
    set_health(&mut c, 0, false);
    assert_eq!(calls(&mut c, 20, ok), [0, 20]);
    set_health(&mut c, 1, false);
    assert_eq!(calls(&mut c, 20, ok).iter().sum::<usize>(), 20);
    set_health(&mut c, 0, true);
    assert_eq!(calls(&mut c, 20, ok), [20, 0]);
    set_health(&mut c, 1, true);
    c.agents[0].1.tell(&mut c.nodes[0], rpc::Input::Paused(true));
    assert_eq!(calls(&mut c, 20, ok), [0, 20]);
}

/// Returns a node that has two agents for one endpoint, and that serves the list of problems.
fn two_replicas() -> Cluster {
    let mut c = Cluster::new(&[1]);
    for instance in ["0000000000000002", "0000000000000004"] {
        let header = [("X-Pico-Agent", instance)];
        let agent = Agent::open(&mut c.nodes[0], 0, Port::Upstream, "/pico/v1/listener/a", header);
        c.agents.push((0, agent));
    }
    c.settle();
    c
}

fn is_degraded(c: &mut Cluster) -> bool {
    problems(&mut c.nodes[0]).iter().any(|line| line == "degraded a")
}

#[test]
fn an_ejected_replica_degrades_its_endpoint_until_it_recovers_or_leaves_or_traffic_ends() {
    let refusal = StreamEvent::Reset(Reset { reason: Reason::ServiceUnreachable, started: false });
    let endings: [fn(&mut Cluster); 5] = [
        |c| {
            set_health(c, 0, false);
            set_health(c, 0, true);
        },
        |c| _ = calls(c, 30, |_| response(200, &[])),
        |c| c.nodes[0].lose(c.agents[0].1.at),
        |c| c.nodes[0].lose(c.agents[1].1.at),
        |c| c.pass(Duration::from_secs(20)),
    ];
    for (index, end) in endings.into_iter().enumerate() {
        let mut c = two_replicas();
        calls(&mut c, 40, |agent| if agent == 0 { refusal.clone() } else { response(200, &[]) });
        assert_eq!(problems(&mut c.nodes[0]), ["degraded a"]);
        c.pass(Duration::from_secs(40));
        assert!(is_degraded(&mut c));
        end(&mut c);
        assert!(!is_degraded(&mut c), "ending {index}");
    }
}

#[test]
fn an_unhealthy_replica_degrades_its_endpoint_and_a_paused_one_does_not() {
    let mut c = two_replicas();
    set_health(&mut c, 0, false);
    assert_eq!(problems(&mut c.nodes[0]), ["degraded a"]);
    set_health(&mut c, 1, false);
    assert_eq!(problems(&mut c.nodes[0]), ["unhealthy unavailable a"]);
    set_health(&mut c, 0, true);
    set_health(&mut c, 1, true);
    c.agents[0].1.tell(&mut c.nodes[0], rpc::Input::Paused(true));
    assert_eq!(problems(&mut c.nodes[0]), [""; 0]);
}

#[test]
fn an_unhealthy_tcp_agent_is_not_chosen() {
    let mut c = Cluster::with(&[2], publish_tcp);
    c.online(0, 0, "a/tcp");
    c.online(0, 1, "a/tcp");
    c.settle();
    set_health(&mut c, 0, false);
    for _ in 0..10 {
        c.ask(0, 0, "CONNECT a:22 HTTP/1.0\r\n\r\n");
        assert!(c.idle(0));
        c.called(1);
    }
}

#[test]
fn flapping_agent_causes_few_route_updates_and_its_last_state_wins() {
    let mut rig = Rig::new(1);
    let mut agent = Agent::online(&mut rig, 0, "a");
    rig.deaf.insert(1);
    for paused in [true, false].repeat(50) {
        agent.tell(&mut rig, rpc::Input::Paused(paused));
    }
    let is_update =
        |message: &Message| !matches!(message, Message::ControlPlane(ToControlPlane::History(_)));
    rig.unheard.retain(is_update);
    assert_eq!(rig.unheard.len(), 1);
    rig.pass(Duration::from_secs(1));
    rig.unheard.retain(is_update);
    assert_eq!(rig.unheard.len(), 2);
    assert!(format!("{:?}", rig.unheard[1]).contains("Available"));
}
