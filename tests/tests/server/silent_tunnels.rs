//! When an endpoint gets a new tunnel, its older tunnels may be dead. They receive no calls until
//! they have answered a ping.

use crate::server::kit::stream_events::{POST, status};
use crate::server::kit::{Agent, Cluster, Rig};
use pico_core::host::{Host as _, Port};
use pico_core::id::InstanceId;
use pico_core::server::Settings;
use std::time::Duration;

/// Creates a cluster in which node 0's only route leads to a tunnel on node 1, and returns it with
/// that tunnel's agent. The tunnel has an unanswered ping, because a second tunnel for its endpoint
/// has just opened and closed.
fn suspected() -> (Cluster, Agent) {
    let mut c = Cluster::new(&[1, 1, 1]);
    let old = Agent::online(&mut c.nodes[1], 0, "a");
    let new = Agent::online(&mut c.nodes[1], 0, "a");
    c.nodes[1].lose(new.at);
    c.route(0, "a", 1);
    c.route(1, "a", 2);
    (c, old)
}

#[test]
fn call_waits_for_a_possibly_dead_tunnel_to_answer_a_ping() {
    let (mut c, mut old) = suspected();
    let client = c.ask(0, 0, POST);
    c.pass(Duration::from_millis(499));
    let (stream, _) = old.called(&mut c.nodes[1]);
    old.respond(&mut c.nodes[1], stream, &[], true);
    c.settle();
    assert_eq!(status(&mut c, client), 200);
}

#[test]
fn calls_fail_over_when_a_possibly_dead_tunnel_misses_its_ping() {
    let (mut c, mut old) = suspected();
    let mut client = c.ask(0, 0, POST);
    let new = c.online(2, 0, "a");
    c.route(0, "a", 2);
    c.pass(Duration::from_millis(500));
    for _ in 0..20 {
        let (stream, _) = c.called(new);
        c.respond(new, stream, &[], true);
        assert_eq!(status(&mut c, client), 200);
        client = c.ask(0, 0, POST);
        c.pass(Duration::ZERO);
    }
    old.pump(&mut c.nodes[1]);
    assert!(old.called.is_empty());
}

#[test]
fn unresponsive_tunnel_is_used_if_no_other_upstream_is_reachable() {
    let (mut c, mut old) = suspected();
    c.shut.insert(2);
    c.pass(Duration::from_secs(1));
    let client = c.ask(1, 0, POST);
    c.pass(Duration::from_secs(1));
    let (stream, _) = old.called(&mut c.nodes[1]);
    old.respond(&mut c.nodes[1], stream, &[], true);
    assert_eq!(status(&mut c, client), 200);
}

#[test]
fn min_rtt_is_reported_for_tunnels_and_links_but_not_clients() {
    let mut rig = Rig::with(1, Settings { boot: InstanceId(1), ..Settings::default() });
    let mut agent = Agent::online(&mut rig, 0, "web");
    let (link, client) = (Agent::link(&mut rig, 0, InstanceId(7)), rig.accept(0, Port::Proxy));
    // The agent answers the next ping after one second, which must not raise the minimum RTT.
    rig.pass(Duration::from_secs(10));
    rig.pass(Duration::from_secs(1));
    agent.pump(&mut rig);
    let told = [agent.at, link.at, client].map(|(_, conn)| rig.workers[0].min_rtt(conn));
    assert_eq!(told, [Some(Duration::ZERO), Some(Duration::ZERO), None]);
}
