//! Graceful shutdown of an agent.

use crate::kit::{OK, Rig, SERVER, SERVICE, settings};
use pico_core::Machine as _;
use pico_core::note::Note;
use std::time::Duration;

#[test]
fn a_drain_lets_calls_finish_then_closes_and_ends() {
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
    assert_eq!(node.heard(call), ["200", "hi."], "its last words are sent before the close");
    assert!(rig.done && node.closed);
    assert_eq!(rig.take_notes(), [Note::Drained { cut: 0 }]);
    assert!(rig.closed.contains(&local));
    assert_eq!(rig.agent.deadline(), None);
}

#[test]
fn a_drain_cuts_what_does_not_end_within_the_grace_period() {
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
fn a_drain_at_any_earlier_moment_ends_at_once() {
    let mut rig = Rig::new(settings(&["a"]));
    rig.drain();
    assert!(rig.done, "while dialling");
    let mut rig = Rig::new(settings(&["a"]));
    let conn = rig.dialed(SERVER);
    rig.connect(conn);
    rig.drain();
    assert!(rig.done && rig.closed.contains(&conn), "while shaking hands");
    let mut rig = Rig::new(settings(&["a"]));
    let conn = rig.dialed(SERVER);
    rig.refuse(conn);
    rig.drain();
    assert!(rig.done, "while waiting");
    assert!(Rig::new(settings(&[])).done, "without listeners");
}
