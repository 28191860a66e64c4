//! Graceful shutdown of an agent.

use crate::kit::{OK, Rig, SERVER, SERVICE, settings};
use pico_core::Machine as _;
use pico_core::note::Note;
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
    assert_eq!(rig.take_notes(), [Note::Draining { calls: 1 }]);
    assert!(node.peer_drains && !rig.done);
    rig.receive(local, OK);
    node.pump(&mut rig);
    assert_eq!(node.heard(call), ["200", "hi."], "the response is sent before the close");
    assert!(rig.done && node.closed);
    assert_eq!(rig.take_notes(), [Note::Drained { cut: 0 }]);
    assert!(rig.closed.contains(&local));
    assert_eq!(rig.agent.deadline(), None);
}

#[test]
fn drain_aborts_unfinished_calls_after_the_grace_period() {
    let mut settings = settings(&["a"]);
    settings.grace = Duration::from_secs(5);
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
    assert_eq!(rig.notes.last(), Some(&Note::Drained { cut: 1 }));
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
