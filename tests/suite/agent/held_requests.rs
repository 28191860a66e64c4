//! Holding requests while a service accepts no connections (`service.retry-for`).

use crate::agent::kit::{Node, Rig, SERVICE, answered, data, settings};
use pico_core::Reason;
use pico_core::agent::{ListenerId, Message};
use pico_core::host::Input;
use pico_core::id::StreamId;
use pico_core::rpc::{Reset, StreamEvent};
use std::time::Duration;

const STEP: Duration = Duration::from_millis(100);

fn patient() -> (Rig, Node) {
    let mut options = settings(&["a"]);
    options.listeners[0].retry_for = Duration::from_secs(5);
    let mut rig = Rig::new(options);
    let node = rig.online();
    (rig, node)
}

/// Refuses all dials for `steps` times 100 ms, and returns their number.
fn refuse_for(rig: &mut Rig, node: &mut Node, steps: usize) -> usize {
    let mut count = 0;
    for _ in 0..steps {
        while let Some((conn, _)) = rig.dials.pop_front() {
            rig.refuse(conn);
            count += 1;
        }
        rig.wait(STEP);
        node.pump(rig);
    }
    count
}

#[test]
fn requests_held_for_a_down_service_share_dials_and_are_delivered_once() {
    let (mut rig, mut node) = patient();
    let length = [("Content-Length", "4")];
    let calls: Vec<_> = (0..20).map(|_| node.call(&mut rig, "POST", &length, false)).collect();
    for call in &calls {
        node.say(&mut rig, *call, data(b"ab", false));
    }
    assert_eq!(refuse_for(&mut rig, &mut node, 10), 20 + 9);
    for call in &calls {
        assert_eq!(node.heard(*call), [""; 0]);
        node.say(&mut rig, *call, data(b"cd", true));
    }
    let first = rig.dialed(SERVICE);
    rig.connect(first);
    rig.wait(STEP);
    let others: Vec<_> = rig.dials.drain(..).map(|(conn, _)| conn).collect();
    assert_eq!(others.len(), 19);
    for conn in &others {
        rig.connect(*conn);
    }
    for conn in others.into_iter().chain([first]) {
        assert!(rig.text(conn).ends_with("\r\n\r\nabcd"));
        rig.receive(conn, crate::agent::kit::OK);
    }
    node.pump(&mut rig);
    assert!(calls.iter().all(|call| node.heard(*call) == ["200", "hi."]));
}

#[test]
fn each_held_request_fails_as_retryable_at_its_own_deadline() {
    for fields in [&[][..], &[("Content-Type", "application/grpc")]] {
        let (mut rig, mut node) = patient();
        let early = node.call(&mut rig, "POST", fields, true);
        refuse_for(&mut rig, &mut node, 20);
        let late = node.call(&mut rig, "POST", fields, true);
        for (call, steps) in [(early, 29), (late, 19)] {
            refuse_for(&mut rig, &mut node, steps);
            assert_eq!(node.heard(call), [""; 0]);
            refuse_for(&mut rig, &mut node, 1);
            assert_eq!(node.heard(call), ["ServiceUnreachable false"]);
        }
        assert_eq!(refuse_for(&mut rig, &mut node, 10), 0);
    }
}

#[test]
fn a_canceled_request_is_not_sent_later() {
    let (mut rig, mut node) = patient();
    let calls: [StreamId; 3] = [(); 3].map(|()| node.call(&mut rig, "POST", &[], true));
    refuse_for(&mut rig, &mut node, 1);
    // The first call is dialing, and the second is waiting.
    for call in &calls[..2] {
        node.say(
            &mut rig,
            *call,
            StreamEvent::Reset(Reset { reason: Reason::Canceled, started: true }),
        );
    }
    rig.wait(STEP);
    let local = rig.dialed(SERVICE);
    rig.connect(local);
    answered(&mut rig, &mut node, local, calls[2]);
    assert_eq!((refuse_for(&mut rig, &mut node, 10), rig.agent.calls()), (0, 0));
}

#[test]
fn request_that_reached_the_service_is_not_held_for_a_retry() {
    let (mut rig, mut node) = patient();
    let call = node.call(&mut rig, "POST", &[], true);
    let local = rig.dialed(SERVICE);
    rig.connect(local);
    rig.lose(local);
    node.pump(&mut rig);
    assert_eq!(node.heard(call), ["BadResponse true"]);
}

#[test]
fn a_removed_listener_waits_for_its_held_requests() {
    let (mut rig, mut node) = patient();
    let call = node.call(&mut rig, "GET", &[], true);
    rig.input(Input::Letter(Message::RemoveListener(ListenerId(0))));
    refuse_for(&mut rig, &mut node, 3);
    let local = rig.dialed(SERVICE);
    rig.connect(local);
    answered(&mut rig, &mut node, local, call);
    assert!(rig.done);
}
