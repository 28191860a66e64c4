//! An agent keeps tunnels to several nodes for each endpoint.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::agent::kit::{self, Node, Rig, SERVER, settings};
use pico_core::host::Input;
use pico_core::log_event::{DisconnectReason, LogEvent};
use pico_core::rpc;
use std::time::Duration;

/// Creates an agent that is connected to one node of a two-node cluster and is dialing its second
/// tunnel.
fn at_one_of_two() -> (Rig, Node) {
    let mut rig = Rig::new(settings(&["a"]));
    let mut first = rig.reach(1);
    first.pump(&mut rig);
    assert!(matches!(rig.take_log_events()[..], [LogEvent::Online { .. }]));
    pass(&mut rig, &mut first, 60);
    assert_eq!(rig.dials.len(), 0, "no other node has been announced");
    first.rpc(&mut rig, rpc::Input::Nodes(2));
    rig.redial();
    (rig, first)
}

/// Advances time by `secs` seconds, while `node` keeps responding on its tunnel.
fn pass(rig: &mut Rig, node: &mut Node, secs: u64) {
    for _ in 0..secs {
        rig.wait(Duration::from_secs(1));
        node.pump(rig);
    }
}

/// Creates an agent with tunnels to two nodes.
fn at_two() -> (Rig, Node, Node) {
    let (mut rig, first) = at_one_of_two();
    let mut second = rig.reach(2);
    second.pump(&mut rig);
    assert!(matches!(rig.take_log_events()[..], [LogEvent::TunnelUp { .. }]));
    second.rpc(&mut rig, rpc::Input::Nodes(2));
    (rig, first, second)
}

#[test]
fn an_endpoint_stays_online_when_one_of_two_nodes_dies() {
    let (mut rig, first, mut second) = at_two();
    rig.lose(first.conn);
    let log_events = rig.take_log_events();
    let [LogEvent::TunnelDown { node, .. }] = &log_events[..] else { panic!("{log_events:?}") };
    assert_eq!(node, "node");
    let call = second.call(&mut rig, "GET", &[], true);
    rig.dialed(kit::SERVICE);
    assert!(second.heard(call).is_empty(), "the call is not refused");
    rig.redial();
    let mut third = rig.reach(3);
    third.pump(&mut rig);
    assert!(matches!(rig.take_log_events()[..], [LogEvent::TunnelUp { .. }]));
}

#[test]
fn duplicate_tunnel_to_the_same_node_is_closed_before_hello_and_retried() {
    let (mut rig, mut first) = at_one_of_two();
    let mut waits = Vec::new();
    for _ in 0..16 {
        let mut same = rig.reach(1);
        same.pump(&mut rig);
        assert!(rig.closed.contains(&same.conn));
        assert_eq!(rig.text(same.conn), "", "no hello");
        let since = rig.now;
        while rig.dials.is_empty() {
            pass(&mut rig, &mut first, 1);
        }
        waits.push(rig.now - since);
    }
    assert!(waits[..6].iter().all(|wait| *wait <= Duration::from_secs(5)), "{waits:?}");
    assert!(waits.iter().any(|wait| *wait > Duration::from_secs(30)), "{waits:?}");
    assert_eq!(rig.take_log_events(), [], "duplicate tunnels are not logged");
    rig.reach(2).pump(&mut rig);
    assert!(matches!(rig.take_log_events()[..], [LogEvent::TunnelUp { .. }]));
}

#[test]
fn second_tunnel_is_not_dialed_until_another_node_joins() {
    let (mut rig, mut first, second) = at_two();
    first.rpc(&mut rig, rpc::Input::Nodes(1));
    rig.lose(second.conn);
    pass(&mut rig, &mut first, 1800);
    assert_eq!(rig.dials.len(), 0);
    first.rpc(&mut rig, rpc::Input::Nodes(2));
    let since = rig.now;
    rig.redial();
    assert!(
        rig.now - since < Duration::from_secs(3),
        "the agent dials soon after the announcement"
    );
}

#[test]
fn offline_endpoint_dials_one_tunnel_at_a_time() {
    let (mut rig, first, second) = at_two();
    rig.lose(first.conn);
    rig.lose(second.conn);
    let log_events = rig.take_log_events();
    assert!(
        matches!(log_events[..], [LogEvent::TunnelDown { .. }, LogEvent::Offline { .. }]),
        "{log_events:?}"
    );
    for _ in 0..8 {
        rig.redial();
        assert_eq!(rig.dials.len(), 1);
        let conn = rig.dialed(SERVER);
        rig.refuse(conn);
        assert!(matches!(rig.take_log_events()[..], [LogEvent::Offline { .. }]));
    }
    rig.redial();
    let mut back = rig.reach(1);
    back.pump(&mut rig);
    assert!(matches!(rig.take_log_events()[..], [LogEvent::Online { .. }]));
    back.rpc(&mut rig, rpc::Input::Nodes(2));
    rig.redial();
}

#[test]
fn endpoint_that_was_online_keeps_retrying_after_refusals() {
    const NO: &str = "HTTP/1.1 403 No\r\nContent-Length: 20\r\n\r\n{\"code\":\"forbidden\"}";
    let (mut rig, first) = at_one_of_two();
    rig.answer(NO);
    assert!(matches!(
        rig.take_log_events()[..],
        [LogEvent::TunnelDown { why: DisconnectReason::Status(403), .. }]
    ));
    rig.lose(first.conn);
    assert!(matches!(rig.take_log_events()[..], [LogEvent::Offline { .. }]));
    for status in ["400", "401", "403"] {
        rig.redial();
        rig.answer(&NO.replace("403", status));
        assert!(matches!(
            rig.take_log_events()[..],
            [LogEvent::Offline { why: DisconnectReason::Status(_), .. }]
        ));
    }
    rig.redial();
    rig.online();
}

#[test]
fn agent_leaves_a_draining_node_without_a_replacement_if_another_tunnel_is_up() {
    let (mut rig, mut first, mut second) = at_two();
    second.rpc(&mut rig, rpc::Input::Nodes(1));
    first.rpc(&mut rig, rpc::Input::Drain);
    assert!(matches!(rig.take_log_events()[..], [LogEvent::Moving { .. }]));
    rig.wait(Duration::from_secs(6));
    first.pump(&mut rig);
    assert!(first.peer_drains, "the second tunnel makes a replacement unnecessary");
    let call = second.call(&mut rig, "GET", &[], true);
    assert!(second.heard(call).is_empty());
}

/// Creates an agent whose server has two addresses, and which is dialing the first.
fn dialling_one_of_two(tunnels: usize) -> Rig {
    let mut settings = settings(&["a"]);
    settings.server.host = "pico.test".into();
    settings.tunnels = tunnels;
    let mut rig = Rig::new(settings);
    resolve(&mut rig);
    rig
}

fn resolve(rig: &mut Rig) {
    while let Some((ask, _)) = rig.asks.pop_front() {
        let both = ["10.0.0.1:8002", "10.0.0.2:8002"].map(|address| address.parse().unwrap());
        rig.input(Input::Resolved { ask, result: Ok(both.into()) });
    }
}

#[test]
fn next_address_is_dialed_after_one_second_without_a_response() {
    for accepts in [false, true] {
        let mut rig = dialling_one_of_two(2);
        let (silent, address) = rig.dials.pop_front().unwrap();
        if accepts {
            rig.connect(silent);
        }
        let since = rig.now;
        rig.redial();
        assert_eq!(rig.now - since, Duration::from_secs(1));
        assert_ne!(rig.dials[0].1, address);
        let mut node = rig.reach(1);
        node.pump(&mut rig);
        pass(&mut rig, &mut node, 30);
        assert!(rig.closed.contains(&silent));
        assert!(matches!(rig.take_log_events()[..], [LogEvent::Online { .. }]));
    }
}

#[test]
fn racing_two_addresses_of_one_node_keeps_one_tunnel() {
    for instance in [1, 0] {
        let mut rig = dialling_one_of_two(2);
        rig.wait(Duration::from_secs(1));
        let mut first = rig.reach(instance);
        first.pump(&mut rig);
        assert!(matches!(rig.take_log_events()[..], [LogEvent::Online { .. }]));
        for _ in 0..2 {
            let mut same = rig.reach(instance);
            same.pump(&mut rig);
            assert!(rig.closed.contains(&same.conn));
        }
        pass(&mut rig, &mut first, 600);
        // The test leaves later DNS lookups unanswered.
        rig.take_events(|event| matches!(event, LogEvent::LookupFailed { .. }));
        assert_eq!((rig.dials.len(), rig.take_log_events()), (0, Vec::new()));
    }
}

#[test]
fn refusal_at_one_address_is_not_fatal_if_another_address_accepts() {
    let mut rig = dialling_one_of_two(2);
    rig.wait(Duration::from_secs(1));
    rig.dials.swap(0, 1);
    rig.answer("HTTP/1.1 401 No\r\nContent-Length: 26\r\n\r\n{\"code\":\"unauthenticated\"}");
    let mut first = rig.reach(1);
    first.pump(&mut rig);
    first.rpc(&mut rig, rpc::Input::Nodes(2));
    pass(&mut rig, &mut first, 2);
    rig.reach(2).pump(&mut rig);
    assert!(matches!(
        rig.take_log_events()[..],
        [LogEvent::Online { .. }, LogEvent::TunnelUp { .. }]
    ));
}

#[test]
fn unresponsive_addresses_get_two_concurrent_attempts_and_the_reported_backoff() {
    let mut rig = dialling_one_of_two(8);
    let mut waits = Vec::new();
    for _ in 0..12 {
        let (step, mut most) = (Duration::from_millis(10), 0);
        while rig.log_events.is_empty() {
            rig.wait(step);
            resolve(&mut rig);
            most = most.max(rig.dials.len());
        }
        let log_events = rig.take_log_events();
        let [LogEvent::Offline { retry, .. }] = log_events[..] else { panic!("{log_events:?}") };
        assert_eq!(most, 2);
        rig.wait(retry.saturating_sub(step));
        resolve(&mut rig);
        assert_eq!(rig.dials.len(), 0);
        waits.push(retry);
    }
    assert!(waits.iter().any(|wait| *wait > Duration::from_secs(5)), "{waits:?}");
}

#[test]
fn no_third_attempt_starts_while_the_second_is_pending() {
    let mut rig = dialling_one_of_two(2);
    let half = Duration::from_millis(500);
    let first = rig.dialed(SERVER);
    rig.connect(first);
    rig.wait(half * 3);
    let second = rig.dialed(SERVER);
    rig.connect(second);
    rig.lose(first);
    rig.wait(half * 2);
    assert_eq!((rig.dials.len(), rig.take_log_events()), (0, Vec::new()));
    rig.lose(second);
    assert!(matches!(rig.take_log_events()[..], [LogEvent::Offline { .. }]));
}
