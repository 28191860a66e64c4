//! Tunnels and links that may be dead receive no calls until they have answered a ping. A tunnel may
//! be dead if its endpoint has a new tunnel, or if it has gone silent.

use crate::node::kit::stream_events::{GET, POST, status};
use crate::node::kit::{Agent, Cluster, Rig};
use pico_core::host::{Host as _, Port};
use pico_core::id::InstanceId;
use pico_core::rpc::{Reset, StreamEvent};
use pico_core::{Machine as _, Reason, tunnel};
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
    let mut rig = Rig::new(1);
    let mut agent = Agent::online(&mut rig, 0, "web");
    let (link, client) = (Agent::link(&mut rig, 0, InstanceId(7)), rig.accept(0, Port::Proxy));
    // The agent answers the next ping after one second, which must not raise the minimum RTT.
    rig.pass(Duration::from_secs(10));
    rig.pass(Duration::from_secs(1));
    agent.pump(&mut rig);
    let told = [agent.at, link.at, client].map(|(_, conn)| rig.workers[0].min_rtt(conn));
    assert_eq!(told, [Some(Duration::ZERO), Some(Duration::ZERO), None]);
}

/// Advances the time in small steps, during which only the `running` agents respond.
pub(crate) fn run_for(rig: &mut Rig, span: Duration, running: &mut [&mut Agent]) {
    for _ in 0..span.as_millis() / 50 {
        for agent in &mut *running {
            agent.pump(rig);
        }
        rig.pass(Duration::from_millis(50));
    }
}

#[test]
fn failed_second_attempt_uses_up_the_retry_unless_it_was_refused() {
    for (reason, started) in [(Reason::ServiceReset, true), (Reason::ServiceUnreachable, false)] {
        let mut rig = Rig::new(1);
        let mut slow = Agent::online(&mut rig, 0, "a");
        let client = rig.ask(0, GET);
        let (first, _) = slow.called(&mut rig);
        let mut other = Agent::online(&mut rig, 0, "a");
        run_for(&mut rig, Duration::from_secs(3), &mut [&mut other]);
        let (second, _) = other.called(&mut rig);
        other.say(&mut rig, second, StreamEvent::Reset(Reset { reason, started }));
        let mut third = Agent::online(&mut rig, 0, "a");
        let lost = Reset { reason: Reason::ServiceReset, started: true };
        slow.say(&mut rig, first, StreamEvent::Reset(lost));
        let retries = [&mut slow, &mut other, &mut third].map(|agent| {
            agent.pump(&mut rig);
            agent.called.len()
        });
        assert_eq!(retries.iter().sum::<usize>(), usize::from(!started), "{reason:?}");
        assert_eq!(rig.text(client).starts_with("HTTP/1.1 502 "), started, "{reason:?}");
    }
}

/// Sends requests to each worker, and returns how many of them `agent` receives.
fn share(rig: &mut Rig, agent: &mut Agent) -> usize {
    agent.pump(rig);
    agent.called.clear();
    for index in 0..20 {
        rig.ask(index % rig.workers.len(), POST);
    }
    agent.pump(rig);
    agent.called.len()
}

/// Connects two agents to different workers, and gives both some calls.
fn replicas() -> (Rig, Agent, Agent) {
    let mut rig = Rig::new(2);
    let mut first = Agent::online(&mut rig, 0, "a");
    let mut second = Agent::online(&mut rig, 1, "a");
    first.pump(&mut rig);
    assert_eq!(share(&mut rig, &mut second), 10);
    first.pump(&mut rig);
    (rig, first, second)
}

#[test]
fn silent_tunnel_gets_no_calls_until_it_answers_its_ping() {
    let (mut rig, mut frozen, mut healthy) = replicas();
    run_for(&mut rig, Duration::from_millis(1_300), &mut [&mut healthy]);
    assert_eq!(share(&mut rig, &mut healthy), 20);
    assert_eq!(share(&mut rig, &mut frozen), 20, "the tunnel catches up once it has responded");
}

#[test]
fn slow_service_does_not_make_its_tunnel_silent() {
    let (mut rig, mut first, mut second) = replicas();
    run_for(&mut rig, Duration::from_secs(5), &mut [&mut first, &mut second]);
    assert_eq!(share(&mut rig, &mut first), 10);
}

#[test]
fn silent_tunnels_are_used_if_no_other_exists() {
    let (mut rig, mut first, mut second) = replicas();
    run_for(&mut rig, Duration::from_secs(5), &mut []);
    let client = rig.ask(0, POST);
    first.pump(&mut rig);
    second.pump(&mut rig);
    assert_eq!(first.called.len() + second.called.len(), 21);
    assert_eq!(rig.text(client), "");
}

#[test]
fn silent_tunnel_is_preferred_to_an_unhealthy_service() {
    let (mut rig, _congested, mut unhealthy) = replicas();
    unhealthy.tunnel.send_health(false);
    run_for(&mut rig, Duration::from_secs(2), &mut [&mut unhealthy]);
    assert_eq!(share(&mut rig, &mut unhealthy), 0);
}

#[test]
fn unused_tunnel_is_tested_when_another_goes_silent() {
    let mut rig = Rig::new(1);
    let mut agents = [0; 3].map(|_| Agent::online(&mut rig, 0, "a"));
    for agent in &mut agents {
        agent.pump(&mut rig);
    }
    let client = rig.ask(0, POST);
    // Find the tunnel that got the call, without letting its agent answer the ping.
    agents.sort_by_key(|agent| rig.bytes(agent.at).is_empty());
    let [_used, _unused, healthy] = &mut agents;
    run_for(&mut rig, Duration::from_millis(1_100), &mut [&mut *healthy]);
    assert_eq!(share(&mut rig, healthy), 20);
    assert_eq!(rig.text(client), "");
}

#[test]
fn calls_cause_few_pings_and_none_on_an_only_tunnel() {
    for (tunnels, expected) in [(1, 0), (2, 3)] {
        let mut rig = Rig::new(1);
        let mut agents: Vec<_> = (0..tunnels).map(|_| Agent::online(&mut rig, 0, "a")).collect();
        for agent in &mut agents {
            agent.pump(&mut rig);
        }
        rig.ask(0, POST);
        for agent in &mut agents {
            agent.pump(&mut rig);
        }
        let mut later_pings = 0;
        for _ in 0..90 {
            rig.pass(Duration::from_millis(100));
            for agent in &mut agents {
                let bytes = rig.bytes(agent.at);
                if !bytes.is_empty() {
                    later_pings += 1;
                    agent.tunnel.handle(rig.now, tunnel::Input::Received(bytes[..].into()));
                }
                agent.pump(&mut rig);
            }
        }
        assert_eq!(later_pings, expected, "{tunnels} tunnels");
    }
}

#[test]
fn all_workers_avoid_a_node_whose_links_are_silent() {
    let mut c = Cluster::new(&[2, 1, 1]);
    let cut_off = c.agent(1, 0, "a");
    for worker in [0, 1] {
        let client = c.ask(0, worker, POST);
        let (stream, _) = c.called(cut_off);
        c.respond(cut_off, stream, &[], true);
        assert_eq!(status(&mut c, client), 200);
    }
    c.pass(Duration::from_secs(3));
    // Only the first worker sends a call into the blackhole.
    c.blocked.extend([0, 1]);
    c.ask(0, 0, POST);
    let healthy = c.agent(2, 0, "a");
    c.pass(Duration::from_secs(1));
    for index in 0..20 {
        c.ask(0, index % 2, POST);
    }
    assert_eq!(c.agents[healthy].1.called.len(), 20);
    c.blocked.clear();
    c.settle();
    c.asks(5, POST);
    assert_eq!(c.agents[cut_off].1.called.len(), 6, "the link is used again");
}
