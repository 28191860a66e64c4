//! Calls that wait for a password hash. The test plays the thread that computes the hashes.

use crate::agent::kit::{Node, Rig, SERVICE, answered, data, settings};
use pico_core::Reason;
use pico_core::agent::Message;
use pico_core::host::Input;
use pico_core::id::StreamId;
use pico_core::rpc::{Reset, StreamEvent};
use pico_laws::laws::passwords::{ANN, answer, basic, rule};

fn protected() -> (Rig, Node) {
    let mut options = settings(&["a"]);
    options.listeners[0].rule = Some(rule("a", ANN));
    let mut rig = Rig::new(options);
    let node = rig.online();
    (rig, node)
}

fn log_in(rig: &mut Rig, node: &mut Node, credentials: &str) -> StreamId {
    node.call(rig, "GET", &[("Authorization", &basic(credentials))], true)
}

fn hash_all(rig: &mut Rig, node: &mut Node) {
    for check in std::mem::take(&mut rig.checks) {
        rig.input(Input::Letter(Message::PasswordChecked(answer(&check))));
    }
    node.pump(rig);
}

fn dials_service(rig: &Rig) -> bool {
    rig.dials.iter().any(|(_, to)| to.port() == SERVICE)
}

#[test]
fn request_reaches_the_service_only_after_the_password_check() {
    let (mut rig, mut node) = protected();
    let headers = [("Authorization", &*basic("ann:password")), ("Content-Length", "4")];
    let call = node.call(&mut rig, "POST", &headers, false);
    node.say(&mut rig, call, data(b"body", true));
    assert!(!dials_service(&rig));
    hash_all(&mut rig, &mut node);
    let local = rig.dialed(SERVICE);
    rig.connect(local);
    let text = rig.text(local);
    assert!(text.ends_with("body") && !text.contains("Authorization"), "{text}");
    answered(&mut rig, &mut node, local, call);
    log_in(&mut rig, &mut node, "ann:password");
    assert!(rig.checks.is_empty() && rig.text(local).starts_with("GET"), "the result is cached");
}

#[test]
fn wrong_canceled_and_unanswered_logins_reach_no_service() {
    let (mut rig, mut node) = protected();
    let [wrong, same, unknown, canceled] = ["ann:x", "ann:x", "eve:password", "ann:password"]
        .map(|credentials| log_in(&mut rig, &mut node, credentials));
    assert_eq!(rig.checks.len(), 3);
    node.say(
        &mut rig,
        canceled,
        StreamEvent::Reset(Reset { reason: Reason::Canceled, started: true }),
    );
    hash_all(&mut rig, &mut node);
    for call in [wrong, same, unknown] {
        assert_eq!(node.heard(call)[0], "401");
    }
    let unanswered = log_in(&mut rig, &mut node, "ann:y");
    rig.pass([&mut node], 10);
    assert_eq!(node.heard(unanswered)[0], "503");
    assert!(!dials_service(&rig) && rig.agent.calls() == 0);
}
