//! Runs the same traffic through the same state machines on every runtime. The machines' inputs and
//! actions must match, apart from timing and from how the runtime splits the bytes.

mod exchange;

use exchange::{Recording, Shape, difference, record};
use pico_core::host::{Action, Fault, Input};
use pico_core::internal::server::{ToControlPlane, ToWorker};
use pico_core::node::Message;
use pico_core::rpc::StreamEvent;
use pico_runtime_tokio::Tokio;
use pico_shell::Platform;
use pico_sim::record::{Step, depends_on_time, seen};
use std::mem;
use std::sync::OnceLock;

pico_support::on_each_pair_of_platforms!(
    state_machine_inputs_and_actions_match_on_every_runtime,
    replaying_recorded_inputs_reproduces_the_actions,
);

/// Returns the reference recording, made on tokio, with which the other recordings are compared.
fn first(shape: Shape) -> &'static Recording {
    static FIRST: [OnceLock<Recording>; 2] = [const { OnceLock::new() }; 2];
    let [together, apart] = &FIRST;
    let place = match shape {
        Shape::Together => together,
        Shape::Apart => apart,
    };
    place.get_or_init(|| record::<Tokio, Tokio>(shape, 1))
}

fn state_machine_inputs_and_actions_match_on_every_runtime<S: Platform, A: Platform>() {
    for shape in [Shape::Together, Shape::Apart] {
        let found = difference(first(shape), &record::<S, A>(shape, 1));
        assert!(found.is_none(), "{shape:?}: {}", found.unwrap_or_default());
    }
}

fn replaying_recorded_inputs_reproduces_the_actions<S: Platform, A: Platform>() {
    for shape in [Shape::Together, Shape::Apart] {
        let differs = record::<S, A>(shape, 2).replay().err();
        assert!(differs.is_none(), "{shape:?}: {}", differs.unwrap_or_default());
    }
}

#[test]
fn recordings_with_different_seeds_differ() {
    let found = difference(first(Shape::Together), &record::<Tokio, Tokio>(Shape::Together, 9));
    assert!(found.is_some());
}

/// Removes each mandatory step from a recording in turn, and checks that the comparison detects it.
#[test]
fn recording_comparison_detects_a_missing_step() {
    for shape in [Shape::Together, Shape::Apart] {
        let Recording { mut workers, mut agent, names, .. } = record::<Tokio, Tokio>(shape, 1);
        let mut found = 0;
        for steps in &mut workers {
            let whole = seen(steps, &names);
            for at in 0..steps.len() {
                if matters(&steps[at], said_by_a_call) {
                    let step = mem::replace(&mut steps[at], Step::Polled(None));
                    let difference = whole.difference("whole", &seen(steps, &names), "less");
                    assert!(difference.is_some(), "{shape:?} without {step:?}");
                    steps[at] = step;
                    found += 1;
                }
            }
        }
        let whole = seen(&agent, &names);
        for at in 0..agent.len() {
            if matters(&agent[at], |_| true) {
                let step = mem::replace(&mut agent[at], Step::Polled(None));
                let difference = whole.difference("whole", &seen(&agent, &names), "less");
                assert!(difference.is_some(), "{shape:?} without {step:?}");
                agent[at] = step;
                found += 1;
            }
        }
        assert!(found > 100, "{found} steps were tried");
    }
}

#[test]
fn recording_comparison_detects_missing_tunnel_states() {
    let Recording { workers, names, .. } = record::<Tokio, Tokio>(Shape::Together, 1);
    let mut is_detected = false;
    for mut steps in workers {
        let whole = seen(&steps, &names);
        steps.retain(|step| {
            let Step::Polled(Some(Action::Letter { letter, .. })) = step else { return true };
            !matches!(letter, Message::ControlPlane(ToControlPlane::TunnelState(..)))
        });
        is_detected |= whole.difference("whole", &seen(&steps, &names), "less").is_some();
    }
    assert!(is_detected);
}

#[test]
fn recording_comparison_detects_a_changed_byte_or_a_reset_instead_of_a_fin() {
    let Recording { mut workers, names, .. } = record::<Tokio, Tokio>(Shape::Together, 1);
    let steps = &mut workers[0];
    let whole = seen(steps, &names);
    let mut kinds = [0, 0];
    for at in 0..steps.len() {
        let other = match &steps[at] {
            Step::Input(now, Input::Eof { conn }) => {
                kinds[0] += 1;
                Step::Input(*now, Input::Lost { conn: *conn, fault: Fault::Reset })
            }
            Step::Input(now, Input::Received { conn, bytes }) if bytes.starts_with(b"GET ") => {
                kinds[1] += 1;
                let mut bytes = bytes.clone();
                *bytes.last_mut().expect("the input is not empty") ^= 1;
                Step::Input(*now, Input::Received { conn: *conn, bytes })
            }
            Step::Input(..) | Step::Tick(..) | Step::Wrote(..) | Step::Polled(_) => continue,
        };
        let step = mem::replace(&mut steps[at], other);
        let found = whole.difference("whole", &seen(steps, &names), "changed");
        assert!(found.is_some(), "{step:?}");
        steps[at] = step;
    }
    assert!(kinds.iter().all(|kind| *kind > 3), "{kinds:?}");
}

#[test]
fn replay_fails_if_a_recorded_input_is_removed() {
    let mut recording = record::<Tokio, Tokio>(Shape::Together, 1);
    recording.replay().expect("the unmodified recording replays");
    for at in 0..recording.agent.len() {
        // Skip the reply to a WebSocket close frame: the FIN after it has the same effect.
        if let Step::Input(_, Input::Received { bytes, .. }) = &recording.agent[at]
            && !bytes.starts_with(b"\x88")
        {
            let step = mem::replace(&mut recording.agent[at], Step::Polled(None));
            assert!(recording.replay().is_err(), "without {step:?}");
            recording.agent[at] = step;
        }
    }
}

/// Returns whether a step must occur with every driver. `message` decides this for messages.
fn matters<L>(step: &Step<L>, message: fn(&L) -> bool) -> bool {
    match step {
        Step::Tick(..)
        | Step::Input(_, Input::Sent { .. } | Input::Wall(_))
        | Step::Polled(None | Some(Action::Write(_) | Action::Read(_))) => false,
        // Only HTTP responses count, because a frame's content may depend on how reads are split.
        Step::Wrote(_, bytes) => bytes.starts_with(b"HTTP/1.1 "),
        Step::Input(_, Input::Received { bytes, .. }) => bytes.starts_with(b"HTTP/1.1 "),
        Step::Input(_, Input::Letter(said))
        | Step::Polled(Some(Action::Letter { letter: said, .. })) => message(said),
        Step::Input(..) | Step::Polled(Some(_)) => true,
    }
}

/// Returns whether a message must occur with every driver. Flow-control credit is excluded, because
/// it depends on how reads are split.
fn said_by_a_call(message: &Message) -> bool {
    let Message::Worker(ToWorker::CallerEvent { event, .. } | ToWorker::CalleeEvent { event, .. }) =
        message
    else {
        return !depends_on_time(message);
    };
    !matches!(event, StreamEvent::Credit(_))
}
