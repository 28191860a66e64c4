//! How an agent holds and resumes connections (`spec/resumption.md`).

use super::{FIELDS, allowing, online, options};
use crate::agent::kit::{Node, Rig, SERVICE, data};
use pico_core::Reason;
use pico_core::agent::{ListenerId, Message};
use pico_core::endpoints::{Authentication, Rule};
use pico_core::host::Input;
use pico_core::id::{ConnId, StreamId};
use pico_core::rpc::{Reset, StreamEvent};

struct Held {
    rig: Rig,
    node: Node,
    call: StreamId,
    service: ConnId,
    ticket: String,
}

fn call(rig: &mut Rig, node: &mut Node, value: &str) -> StreamId {
    node.call_bare(rig, "CONNECT", &[&FIELDS[..], &[("x-pico-resume", value)]].concat(), false)
}

impl Held {
    fn new() -> Self {
        let (mut rig, mut node) = online(options(None));
        let call = call(&mut rig, &mut node, "v1");
        let service = rig.dialed(SERVICE);
        rig.connect(service);
        node.pump(&mut rig);
        let Some((_, StreamEvent::Response { head, .. })) = node.said.pop() else { panic!() };
        let grant = str::from_utf8(head.fields.get("x-pico-resume").unwrap()).unwrap();
        node.say(&mut rig, call, data(b"\x03\0\0\0\0", false));
        Self { rig, node, call, service, ticket: grant.strip_suffix(".300000").unwrap().into() }
    }

    fn interrupt(&mut self, reason: Reason) {
        self.node.say(
            &mut self.rig,
            self.call,
            StreamEvent::Reset(Reset { reason, started: true }),
        );
    }

    /// Returns the agent's answer to an attempt.
    fn resume(&mut self, attempt: u64) -> String {
        let call = call(&mut self.rig, &mut self.node, &format!("{}.{attempt}", self.ticket));
        assert!(self.rig.dials.is_empty(), "an attempt never opens a connection");
        self.node.heard(call).remove(0)
    }

    fn was_reset(&self) -> bool {
        assert!(!self.rig.finished.contains(&self.service));
        self.rig.closed.contains(&self.service)
    }
}

#[test]
fn only_a_later_attempt_with_the_secret_replaces_the_current_call() {
    let mut held = Held::new();
    held.rig.input(Input::Letter(Message::Pause(true)));
    assert_eq!(held.resume(5), "101");
    assert_eq!(held.node.heard(held.call), ["Draining true"]);
    assert_eq!([held.resume(4), held.resume(5)], ["Draining false"; 2]);
    held.ticket.replace_range(33.., &"0".repeat(32));
    assert_eq!(held.resume(6), "NotFound false");
    assert!(held.rig.agent.calls() == 1 && !held.was_reset());
}

#[test]
fn a_congested_call_that_still_delivers_pings_is_kept_for_a_minute() {
    for (seconds_since_ping, silence, is_open, answer) in [
        (0, "4000", true, "Draining false"),
        (1, "59000", true, "Draining false"),
        (0, "60000", true, "101"),
        (3, "4000", true, "101"),
        (0, "4000", false, "101"),
        // The forwarder has lost its socket, which the agent does not know yet.
        (0, "50", true, "101"),
    ] {
        let mut held = Held::new();
        held.rig.pass([&mut held.node], 4);
        held.node.say(&mut held.rig, held.call, data(b"\x06\0\0\0\0", false));
        held.rig.pass([&mut held.node], seconds_since_ping);
        if !is_open {
            held.interrupt(Reason::Draining);
        }
        let ticket = format!("{}.1", held.ticket);
        let attempt = [("x-pico-resume", &*ticket), ("x-pico-silence", silence)];
        let headers = [&FIELDS[..], &attempt].concat();
        let call = held.node.call_bare(&mut held.rig, "CONNECT", &headers, false);
        assert_eq!(held.node.heard(call)[0], answer, "{seconds_since_ping} {silence} {is_open}");
        assert!(held.rig.agent.calls() == 1 && !held.was_reset());
    }
}

#[test]
fn the_reason_of_a_reset_determines_how_long_the_service_waits() {
    for (reason, secs) in
        [(Reason::Canceled, 0), (Reason::NoUpstream, 299), (Reason::Draining, 299)]
    {
        let mut held = Held::new();
        held.interrupt(reason);
        held.rig.pass([&mut held.node], secs);
        assert_eq!(held.was_reset(), secs == 0);
        held.rig.pass([&mut held.node], 2);
        assert!(held.was_reset() && held.resume(1) == "NotFound false");
    }
}

#[test]
fn a_reloaded_rule_applies_to_a_suspended_connection() {
    for (network, answer) in [("192.0.2.0/24", "101"), ("10.0.0.0/8", "NotFound false")] {
        let mut held = Held::new();
        held.interrupt(Reason::Draining);
        let new = allowing(network).listeners.remove(0);
        held.rig.input(Input::Letter(Message::replace_listener(ListenerId(0), new).unwrap()));
        assert_eq!((held.was_reset(), &*held.resume(1)), (answer != "101", answer));
    }
}

#[test]
fn an_attempt_from_a_refused_address_ends_the_connection() {
    let mut held = Held::new();
    let mut new = options(None).listeners.remove(0);
    let rule = new.rule.insert(Rule::new((&new.endpoint).into(), Authentication::Public));
    rule.networks.push("192.0.2.0/24".parse().unwrap());
    held.rig.input(Input::Letter(Message::replace_listener(ListenerId(0), new).unwrap()));
    let ticket = format!("{}.1", held.ticket);
    let headers = [FIELDS[0], ("x-pico-client", "10.0.0.1"), ("x-pico-resume", &*ticket)];
    let call = held.node.call_bare(&mut held.rig, "CONNECT", &headers, false);
    assert!(held.node.heard(call) == ["Forbidden false"] && held.was_reset());
}

#[test]
fn a_stopped_listener_resets_its_connections() {
    for message in [Message::Drain, Message::RemoveListener(ListenerId(0))] {
        for is_suspended in [false, true] {
            let mut held = Held::new();
            if is_suspended {
                held.interrupt(Reason::Draining);
            }
            held.rig.input(Input::Letter(message.clone()));
            held.rig.pass([&mut held.node], if is_suspended { 5 } else { 61 });
            assert!(held.was_reset());
            let heard = held.node.heard(held.call);
            let is_pinned_to_call = heard.iter().any(|it| it.contains("\x05\0\0\0\0"));
            assert!(
                is_suspended || is_pinned_to_call && heard.ends_with(&["NotFound true".into()]),
                "{heard:?}"
            );
        }
    }
}

#[test]
fn a_new_connection_shortens_the_wait_for_a_forwarder_that_left_the_same_address() {
    for (reason, is_reset) in [(Reason::NoUpstream, true), (Reason::Draining, false)] {
        let mut held = Held::new();
        held.interrupt(reason);
        call(&mut held.rig, &mut held.node, "v1");
        held.rig.pass([&mut held.node], 21);
        assert_eq!(held.was_reset(), is_reset);
    }
}
