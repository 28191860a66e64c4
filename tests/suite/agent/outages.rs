//! Stalled tunnels, network changes, and sessions that outlive an outage.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::agent::kit::{Node, Rig, SERVER, SERVICE, data, pooled, settings, up};
use pico_core::host::{Host as _, Input, Notice};
use pico_core::id::{ConnId, StreamId};
use pico_core::log_event::LogEvent;
use pico_core::{Limits, rpc};
use std::time::Duration;

fn change_network(rig: &mut Rig) {
    rig.input(Input::Letter(rig.agent.notice(Notice::NetworkChanged).unwrap()));
}

/// Opens a WebSocket to the service.
fn session() -> (Rig, Node, StreamId, ConnId) {
    let (rig, node) = up();
    session_on(rig, node)
}

fn session_on(mut rig: Rig, mut node: Node) -> (Rig, Node, StreamId, ConnId) {
    let call = node.call(&mut rig, "GET", &[("upgrade", "websocket")], false);
    let local = rig.dialed(SERVICE);
    rig.connect(local);
    rig.text(local);
    rig.receive(local, b"HTTP/1.1 101 OK\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n");
    node.pump(&mut rig);
    assert_eq!(node.heard(call), ["101"]);
    (rig, node, call, local)
}

#[test]
fn network_change_replaces_only_a_tunnel_that_does_not_respond() {
    let (mut rig, mut node) = up();
    assert!(rig.agent.socket_options(node.conn).watch_route);
    change_network(&mut rig);
    node.pump(&mut rig);
    rig.wait(Duration::from_secs(9));
    assert!(rig.dials.is_empty() && rig.text(node.conn).is_empty());
    change_network(&mut rig);
    rig.wait(Duration::from_millis(600));
    rig.online();
}

#[test]
fn data_from_before_a_network_change_does_not_delay_the_replacement() {
    let (mut rig, mut node) = up();
    rig.wait(Duration::from_secs(5));
    rig.stuck.push(node.conn);
    change_network(&mut rig);
    node.rpc(&mut rig, rpc::Input::Ping);
    rig.wait(Duration::from_secs(2));
    rig.online();
}

#[test]
fn network_change_restarts_a_dial_and_skips_the_backoff() {
    let (mut rig, _) = up();
    rig.wait(Duration::from_mins(5));
    rig.redial();
    let stale = rig.dialed(SERVER);
    change_network(&mut rig);
    rig.wait(Duration::ZERO);
    assert!(rig.closed.contains(&stale));
    let refused = rig.dialed(SERVER);
    rig.refuse(refused);
    change_network(&mut rig);
    rig.wait(Duration::ZERO);
    rig.online();
}

#[test]
fn tunnel_that_falls_silent_after_a_call_is_replaced_within_five_seconds() {
    let (mut rig, old, _) = pooled();
    rig.wait(Duration::from_millis(4_100));
    rig.online();
    assert!(!rig.closed.contains(&old.conn));
}

#[test]
fn congested_tunnel_is_kept_and_causes_only_one_dial() {
    let (mut rig, mut node, ..) = session();
    rig.wait(Duration::from_secs(5));
    assert_eq!(rig.dials.len(), 1);
    for _ in 0..8 {
        node.pump(&mut rig);
        // A prompt pong resets the RTT, which would otherwise extend the timeout.
        change_network(&mut rig);
        node.pump(&mut rig);
        rig.wait(Duration::from_secs(17));
        assert!(rig.dials.is_empty() && !node.peer_drains);
    }
    rig.take_events(|event| matches!(event, LogEvent::TunnelStalled { .. }));
    assert!(matches!(rig.log_events[..], [LogEvent::Online { .. }]), "{:?}", rig.log_events);
}

#[test]
fn session_survives_an_outage_while_the_listener_is_offline() {
    let (mut rig, mut node, call, local) = session();
    rig.stuck.push(node.conn);
    rig.receive(local, b"ping");
    rig.wait(Duration::from_secs(20));
    let events = rig.take_log_events();
    assert!(
        matches!(events[..], [LogEvent::TunnelStalled { .. }, LogEvent::Offline { .. }]),
        "{events:?}"
    );
    rig.wait(Duration::from_secs(170));
    let stale = node.call(&mut rig, "POST", &[], true);
    rig.stuck.clear();
    rig.write(node.conn);
    node.say(&mut rig, call, data(b"pong", false));
    assert_eq!(node.heard(stale), ["Draining false"]);
    assert_eq!(node.heard(call), ["ping"]);
    assert_eq!(rig.text(local), "pong");
    rig.redial();
    let mut new = rig.online();
    rig.lose(local);
    rig.pass([&mut node, &mut new], 3);
    assert!(node.closed && rig.log_events.is_empty() && rig.agent.retired_tunnels().is_empty());
}

#[test]
fn held_session_does_not_delay_a_shutdown() {
    let (mut rig, ..) = session();
    rig.wait(Duration::from_secs(30));
    rig.drain();
    rig.wait(Duration::from_secs(3));
    assert!(rig.done);
}

/// Asks the agent to move, and refuses ten attempts as a quota does.
fn refuse_move(rig: &mut Rig, node: &mut Node) {
    node.rpc(rig, rpc::Input::Drain);
    for _ in 0..10 {
        rig.pass([&mut *node], 2);
        rig.answer("HTTP/1.1 429 No\r\nRetry-After: 1\r\nContent-Length: 0\r\n\r\n");
    }
    rig.pass([node], 2);
}

#[test]
fn move_that_a_quota_refuses_is_abandoned_until_a_node_joins() {
    let (mut rig, mut node) = up();
    refuse_move(&mut rig, &mut node);
    rig.pass([&mut node], 300);
    assert!(rig.dials.is_empty() && !node.peer_drains);
    assert!(matches!(
        rig.take_log_events()[..],
        [LogEvent::Moving { .. }, LogEvent::Online { .. }]
    ));
    node.rpc(&mut rig, rpc::Input::Nodes(2));
    assert!(matches!(rig.take_log_events()[..], [LogEvent::Moving { .. }]));
}

#[test]
fn agent_does_not_return_to_a_tunnel_that_its_node_may_have_retired() {
    let (mut rig, mut node, ..) = session();
    refuse_move(&mut rig, &mut node);
    rig.online();
}

#[test]
fn short_write_timeout_closes_a_tunnel_with_a_session() {
    let limits = Limits { tunnel_write_timeout: Duration::from_secs(15), ..Limits::default() };
    let mut rig = Rig::limited(settings(&["a"]), 1, limits);
    let node = rig.online();
    let (mut rig, node, _, local) = session_on(rig, node);
    rig.stuck.push(node.conn);
    rig.receive(local, b"ping");
    rig.wait(Duration::from_secs(14));
    assert!(!rig.closed.contains(&node.conn));
    rig.wait(Duration::from_secs(1));
    assert!(rig.closed.contains(&node.conn));
}
