//! Services that have few workers, each of which stays with a connection.

use crate::kit::{Rig, SERVICE, answered, pooled};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_millis(300);

#[test]
fn an_idle_connection_makes_way_for_a_new_one_and_from_then_on_soon() {
    let (mut rig, mut node, idle) = pooled();
    let call = node.call(&mut rig, "POST", &[], true);
    // Under TLS it is not even connected.
    let new = rig.dialed(SERVICE);
    rig.wait(PATIENCE / 2);
    assert!(!rig.closed.contains(&idle));
    rig.wait(PATIENCE / 2);
    assert!(rig.closed.contains(&idle));
    rig.connect(new);
    answered(&mut rig, &mut node, new, call);
    // It has shown meanwhile that connections last.
    rig.text(new);
    let call = node.call(&mut rig, "POST", &[], true);
    assert!(rig.text(new).starts_with("POST "));
    node.call(&mut rig, "GET", &[], true);
    let next = rig.dialed(SERVICE);
    rig.connect(next);
    answered(&mut rig, &mut node, new, call);
    rig.wait(Duration::from_millis(20));
    assert!(rig.closed.contains(&new) && !rig.closed.contains(&next));
}

#[test]
fn one_does_for_each_that_waits_and_none_for_one_that_is_answered() {
    let (mut rig, mut node, first) = pooled();
    let mut post = |rig: &mut Rig| {
        let call = node.call(rig, "POST", &[], true);
        let new = rig.dialed(SERVICE);
        rig.connect(new);
        (new, call)
    };
    let all = [0; 4].map(|_| post(&mut rig));
    for (new, call) in &all[..2] {
        answered(&mut rig, &mut node, *new, *call);
    }
    rig.wait(PATIENCE * 3);
    let closed = [first, all[0].0, all[1].0].map(|conn| rig.closed.contains(&conn));
    assert_eq!(closed, [true, true, false]);
    rig.wait(PATIENCE);
    assert!(rig.closed.contains(&all[1].0), "in its own time");
}

#[test]
fn a_service_that_was_only_slow_is_not_taken_for_one() {
    let (mut rig, mut node, _) = pooled();
    let call = node.call(&mut rig, "POST", &[], true);
    let slow = rig.dialed(SERVICE);
    rig.connect(slow);
    rig.wait(PATIENCE * 2);
    answered(&mut rig, &mut node, slow, call);
    rig.wait(PATIENCE);
    node.call(&mut rig, "POST", &[], true);
    rig.dialed(SERVICE);
    rig.wait(PATIENCE / 2);
    assert!(!rig.closed.contains(&slow));
}
