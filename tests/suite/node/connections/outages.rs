//! A node holds the sessions of a silent tunnel, and otherwise treats the tunnel as closed.

use crate::node::kit::stream_events::{GET, POST, body};
use crate::node::kit::{Agent, At, Rig, data, join_cluster};
use pico_core::host::{Address, Host as _};
use pico_core::id::{StreamId, WorkerId};
use pico_core::internal::server::ToWorker;
use pico_core::log_event::LogEvent;
use pico_core::node::{Message, NodeConfig};
use pico_core::quotas::{Quota, Quotas};
use pico_core::{Limits, Machine as _, Reason, rpc, tunnel};
use std::sync::Arc;
use std::time::Duration;

/// Opens a WebSocket through an agent.
fn session(change: impl FnOnce(&mut NodeConfig)) -> (Rig, Agent, At, StreamId) {
    let mut rig = Rig::with(1, change);
    let mut agent = Agent::online(&mut rig, 0, "a");
    let upgrade = "\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n";
    let client = rig.ask(0, &GET.replace("\r\n\r\n", upgrade));
    let (stream, _) = agent.called(&mut rig);
    agent.interim(&mut rig, stream, 101, &[("upgrade", "websocket")]);
    assert!(rig.text(client).starts_with("HTTP/1.1 101"));
    (rig, agent, client, stream)
}

fn pass(rig: &mut Rig, seconds: u64) {
    (0..seconds).for_each(|_| rig.pass(Duration::from_secs(1)));
}

/// Advances the clock while the agent sends one byte per second. The agent's timers do not run.
fn pass_while_sending(rig: &mut Rig, agent: &mut Agent, stream: StreamId, seconds: u64) {
    for _ in 0..seconds {
        if !rig.closed.contains(&agent.at) {
            let word = data(b"x", false);
            agent.tunnel.handle(rig.now, tunnel::Input::Rpc(rpc::Input::Say { stream, word }));
            agent.turn(rig);
        }
        pass(rig, 1);
    }
}

fn with_write_timeout(seconds: u64) -> impl Fn(&mut NodeConfig) + use<> {
    let limits = Limits { tunnel_write_timeout: Duration::from_secs(seconds), ..Limits::default() };
    move |config| config.limits = Arc::new(limits.clone())
}

fn unregistered(rig: &Rig) -> Vec<Reason> {
    let reason = |event: &LogEvent| {
        if let LogEvent::Unregistered { reason, .. } = event { Some(*reason) } else { None }
    };
    rig.log_events.iter().filter_map(reason).collect()
}

#[test]
fn session_survives_an_outage_and_the_retransmission_backoff() {
    let (mut rig, mut agent, client, stream) = session(|_| {});
    let (start, conn) = (rig.now, agent.at.1);
    rig.receive(client, b"ping");
    pass(&mut rig, 195);
    assert_eq!(rig.workers[0].retired_tunnels(), [(conn, Some(start))]);
    assert_eq!(body(&agent.heard(&mut rig, stream)), b"ping");
    agent.say(&mut rig, stream, data(b"pong", true));
    assert_eq!(rig.text(client), "pong");
    assert_eq!(rig.workers[0].retired_tunnels(), [(conn, None)]);
    assert!(agent.peer_drains);
    rig.eof(client);
    for _ in 0..35 {
        pass(&mut rig, 1);
        agent.pump(&mut rig);
    }
    assert!(rig.closed.contains(&agent.at) && rig.workers[0].retired_tunnels().is_empty());
    assert_eq!(unregistered(&rig), [Reason::HeartbeatTimeout]);
}

#[test]
fn session_delays_neither_errors_nor_status_nor_the_release_of_quota() {
    let quotas = Quotas { most: [(Quota::EndpointTunnels, 1)].into(), workers: 1 };
    let (mut rig, mut old, ..) = session(|config| config.quotas = quotas);
    let waiting = rig.ask(0, POST);
    pass(&mut rig, 20);
    assert!(rig.text(waiting).contains("upstream_lost"));
    assert_eq!(unregistered(&rig), [Reason::HeartbeatTimeout]);
    assert_eq!(rig.workers[0].counters().tunnels.serving, 0);
    let late = rig.ask(0, POST);
    pass(&mut rig, 2);
    assert!(rig.text(late).contains("no_upstream"));
    old.pump(&mut rig);
    let mut new = Agent::online(&mut rig, 0, "a");
    rig.ask(0, POST);
    new.called(&mut rig);
}

#[test]
fn hold_outlasts_the_write_timeout_but_is_limited() {
    let (mut rig, agent, client, _) = session(|_| {});
    rig.stall(agent.at);
    pass(&mut rig, 209);
    assert!(!rig.closed.contains(&client));
    pass(&mut rig, 4);
    assert!(rig.closed.contains(&client) && rig.closed.contains(&agent.at));
}

#[test]
fn write_timeout_retires_the_tunnel_in_a_one_way_outage() {
    let (mut rig, mut agent, client, stream) = session(|_| {});
    rig.stall(agent.at);
    rig.receive(client, b"ping");
    pass_while_sending(&mut rig, &mut agent, stream, 29);
    assert_eq!(unregistered(&rig), []);
    pass_while_sending(&mut rig, &mut agent, stream, 2);
    assert_eq!(unregistered(&rig), [Reason::HeartbeatTimeout]);
    pass_while_sending(&mut rig, &mut agent, stream, 188);
    assert_eq!(rig.text(client), "x".repeat(219));
    pass_while_sending(&mut rig, &mut agent, stream, 35);
    assert!(rig.closed.contains(&client) && rig.closed.contains(&agent.at));
}

#[test]
fn short_write_timeout_closes_the_tunnel_in_a_one_way_outage() {
    let (mut rig, mut agent, client, stream) = session(with_write_timeout(15));
    rig.stall(agent.at);
    rig.receive(client, b"ping");
    pass_while_sending(&mut rig, &mut agent, stream, 15);
    assert_eq!(unregistered(&rig), [Reason::WriteTimeout]);
    assert!(rig.closed.contains(&agent.at));
}

#[test]
fn short_write_timeout_closes_a_retired_tunnel() {
    let (mut rig, agent, client, _) = session(with_write_timeout(25));
    rig.stall(agent.at);
    rig.receive(client, b"ping");
    pass(&mut rig, 24);
    assert_eq!(rig.workers[0].retired_tunnels().len(), 1);
    pass(&mut rig, 2);
    assert!(rig.closed.contains(&agent.at));
}

#[test]
fn silent_tunnel_closes_when_the_node_drains_or_its_last_session_ends() {
    for drains in [true, false] {
        let (mut rig, agent, client, _) = session(join_cluster);
        pass(&mut rig, 30);
        if drains {
            rig.drain();
        } else {
            rig.lose(client);
        }
        pass(&mut rig, 3);
        assert!(rig.closed.contains(&agent.at));
    }
}

#[test]
fn operator_can_disconnect_a_retired_tunnel() {
    let (mut rig, agent, client, _) = session(|_| {});
    pass(&mut rig, 30);
    let message = Message::Worker(ToWorker::Disconnect("a".parse().unwrap()));
    rig.write_to(Address::Worker(WorkerId(0)), message);
    pass(&mut rig, 4);
    assert!(rig.closed.contains(&client) && rig.closed.contains(&agent.at));
}

#[test]
fn configured_heartbeat_closes_the_tunnel_after_two_intervals() {
    let limits = Arc::new(Limits { heartbeat: Duration::from_secs(3), ..Limits::default() });
    let (mut rig, agent, ..) = session(|config| config.limits = limits);
    pass(&mut rig, 8);
    assert!(rig.closed.contains(&agent.at));
}
