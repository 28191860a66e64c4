//! Services that serve one connection at a time, and keep it.

use crate::kit::{SERVICE, answered, pooled};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_millis(300);

#[test]
fn an_idle_connection_makes_way_for_a_new_one_and_from_then_on_at_once() {
    let (mut rig, mut node, idle) = pooled();
    let call = node.call(&mut rig, "POST", &[], true);
    let new = rig.dialed(SERVICE);
    rig.connect(new);
    rig.wait(PATIENCE / 2);
    assert!(!rig.closed.contains(&idle));
    rig.wait(PATIENCE / 2);
    assert!(rig.closed.contains(&idle));
    answered(&mut rig, &mut node, new, call);
    // It has shown meanwhile that connections last.
    rig.text(new);
    let call = node.call(&mut rig, "POST", &[], true);
    assert!(rig.text(new).starts_with("POST "));
    node.call(&mut rig, "GET", &[], true);
    let next = rig.dialed(SERVICE);
    rig.connect(next);
    answered(&mut rig, &mut node, new, call);
    rig.wait(Duration::ZERO);
    assert!(rig.closed.contains(&new) && !rig.closed.contains(&next));
}

#[test]
fn none_does_where_the_service_has_answered_beside_it() {
    let (mut rig, mut node, _) = pooled();
    let call = node.call(&mut rig, "POST", &[], true);
    let idle = rig.dialed(SERVICE);
    rig.connect(idle);
    answered(&mut rig, &mut node, idle, call);
    node.call(&mut rig, "POST", &[], true);
    let slow = rig.dialed(SERVICE);
    rig.connect(slow);
    rig.wait(PATIENCE * 3);
    assert!(!rig.closed.contains(&idle));
}
