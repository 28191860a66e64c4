//! Graceful shutdown of an agent.

use crate::agent::kit::{OK, Rig, SERVER, SERVICE, pooled, settings};
use pico_core::Machine as _;
use pico_core::log_event::LogEvent;
use std::time::Duration;

#[test]
fn drain_waits_for_calls_in_flight_and_then_exits() {
    let mut rig = Rig::new(settings(&["a"]));
    let mut node = rig.online();
    let call = node.call(&mut rig, "GET", &[], true);
    let local = rig.dialed(SERVICE);
    rig.connect(local);
    rig.drain();
    node.pump(&mut rig);
    assert_eq!(rig.take_log_events(), [LogEvent::Draining { calls: 1 }]);
    assert!(node.peer_drains && !rig.done);
    rig.receive(local, OK);
    node.pump(&mut rig);
    assert_eq!(node.heard(call), ["200", "hi."], "the response is sent before the close");
    assert!(rig.done && node.closed);
    assert_eq!(rig.take_log_events(), [LogEvent::Drained { cut: 0 }]);
    assert!(rig.closed.contains(&local));
    assert_eq!(rig.agent.deadline(), None);
}

#[test]
fn drain_aborts_unfinished_calls_after_the_grace_period() {
    let mut settings = settings(&["a"]);
    settings.grace_period = Duration::from_secs(5);
    let mut rig = Rig::new(settings);
    let mut node = rig.online();
    let call = node.call(&mut rig, "GET", &[], true);
    let local = rig.dialed(SERVICE);
    rig.connect(local);
    rig.drain();
    rig.wait(Duration::from_secs(5));
    node.pump(&mut rig);
    assert_eq!(node.heard(call).len(), 1);
    rig.wait(Duration::from_secs(3));
    assert!(rig.done);
    assert_eq!(rig.log_events.last(), Some(&LogEvent::Drained { cut: 1 }));
}

#[test]
fn drain_before_the_agent_is_online_finishes_immediately() {
    let mut rig = Rig::new(settings(&["a"]));
    rig.drain();
    assert!(rig.done, "while dialing");
    let mut rig = Rig::new(settings(&["a"]));
    let conn = rig.dialed(SERVER);
    rig.connect(conn);
    rig.drain();
    assert!(rig.done && rig.closed.contains(&conn), "during the handshake");
    let mut rig = Rig::new(settings(&["a"]));
    let conn = rig.dialed(SERVER);
    rig.refuse(conn);
    rig.drain();
    assert!(rig.done, "during the backoff");
    assert!(Rig::new(settings(&[])).done, "without listeners");
}

#[test]
fn idle_drain_does_not_wait_for_the_heartbeat_of_a_silent_node() {
    let (mut rig, _node, _local) = pooled();
    rig.drain();
    rig.wait(Duration::from_secs(2));
    assert!(!rig.done);
    rig.wait(Duration::from_secs(3));
    assert!(rig.done);
    assert_eq!(rig.log_events.last(), Some(&LogEvent::Drained { cut: 0 }));
}

#[test]
fn drain_keeps_a_call_while_the_node_is_silent() {
    let (mut rig, mut node, local) = pooled();
    let call = node.call(&mut rig, "GET", &[], true);
    rig.drain();
    rig.wait(Duration::from_secs(10));
    rig.receive(local, OK);
    node.pump(&mut rig);
    assert_eq!(node.heard(call), ["200", "hi."]);
}

#[test]
fn drain_waits_longer_while_a_large_response_can_be_in_transit() {
    let (mut rig, mut node, local) = pooled();
    node.call(&mut rig, "GET", &[], true);
    rig.receive(local, b"HTTP/1.1 200 OK\r\nContent-Length: 60000\r\n\r\n");
    rig.receive(local, &vec![0; 60_000]);
    rig.write(node.conn);
    rig.drain();
    rig.wait(Duration::from_secs(6));
    assert!(!rig.done);
    rig.wait(Duration::from_secs(3));
    assert!(rig.done);
}
