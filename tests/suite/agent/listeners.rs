//! Adding and removing listeners while an agent runs.

use crate::agent::kit::{Node, OK, Rig, SERVER, SERVICE, answered, settings};
use crate::node::kit::public_rule;
use pico_core::agent::{ListenerId, ListenerOptions, Message, Service, SettingsError};
use pico_core::host::Input;
use pico_core::id::{ConnId, StreamId};
use pico_core::log_event::LogEvent;
use pico_core::{Limits, Machine as _};
use std::time::Duration;

fn options(endpoint: &str, host: &str) -> ListenerOptions {
    let service = Service { host: host.into(), port: SERVICE };
    ListenerOptions::new(endpoint.parse().expect("a valid name"), service)
}

fn add(rig: &mut Rig, id: u64, endpoint: &str, host: &str) {
    let message = Message::add_listener(ListenerId(id), options(endpoint, host));
    rig.input(Input::Letter(message.expect("valid options")));
}

fn remove(rig: &mut Rig, id: u64) {
    rig.input(Input::Letter(Message::RemoveListener(ListenerId(id))));
}

/// Creates an agent without listeners that runs until it is drained.
fn empty() -> Rig {
    let mut options = settings(&[]);
    options.keep_running = true;
    Rig::new(options)
}

/// Starts a call on a new connection to the service.
fn call(rig: &mut Rig, node: &mut Node) -> (StreamId, ConnId) {
    let stream = node.call(rig, "GET", &[], true);
    let local = rig.dialed(SERVICE);
    rig.connect(local);
    (stream, local)
}

#[test]
fn an_added_listener_registers_its_endpoint_and_serves_calls() {
    let mut rig = empty();
    assert!(!rig.done && rig.dials.is_empty());
    add(&mut rig, 7, "shop", "127.0.0.1");
    let mut node = rig.reach(0);
    node.pump(&mut rig);
    assert!(
        matches!(&rig.log_events[..], [LogEvent::Online { endpoint, .. }] if endpoint == "shop")
    );
    let (stream, local) = call(&mut rig, &mut node);
    answered(&mut rig, &mut node, local, stream);
}

#[test]
fn a_removed_listener_finishes_its_calls_and_leaves_the_others_alone() {
    let mut rig = Rig::new(settings(&["a", "b"]));
    let (mut a, mut b) = (rig.online(), rig.online());
    let (stream, pooled) = call(&mut rig, &mut b);
    answered(&mut rig, &mut b, pooled, stream);
    let (stream, local) = call(&mut rig, &mut a);
    remove(&mut rig, 0);
    a.pump(&mut rig);
    assert!(a.peer_drains && !a.closed);
    answered(&mut rig, &mut a, local, stream);
    assert_eq!(rig.closed, [a.conn, local]);

    let stream = b.call(&mut rig, "GET", &[], true);
    answered(&mut rig, &mut b, pooled, stream);
    rig.pass([&mut b], 120);
    assert!(!b.peer_drains && !b.closed && !rig.done && rig.dials.is_empty());
    assert_eq!(rig.log_events, []);
}

#[test]
fn the_grace_period_aborts_only_the_calls_of_the_removed_listener() {
    let mut options = settings(&["a", "b"]);
    options.grace_period = Duration::from_secs(5);
    let mut rig = Rig::new(options);
    let (mut a, mut b) = (rig.online(), rig.online());
    let (slow, aborted) = call(&mut rig, &mut a);
    let (stream, local) = call(&mut rig, &mut b);
    remove(&mut rig, 0);
    rig.pass([&mut a, &mut b], 4);
    assert_eq!(rig.agent.calls(), 2);
    rig.pass([&mut a, &mut b], 1);
    assert_eq!(a.heard(slow).len(), 1);
    assert!(a.closed && rig.closed.contains(&aborted));
    answered(&mut rig, &mut b, local, stream);
}

#[test]
fn removing_the_last_listener_finishes_the_agent_unless_it_keeps_running() {
    let mut rig = Rig::new(settings(&["a"]));
    remove(&mut rig, 0);
    assert!(rig.done && !rig.agent.failed());

    let mut rig = empty();
    add(&mut rig, 0, "a", "127.0.0.1");
    remove(&mut rig, 0);
    assert!(!rig.done && rig.dials.is_empty());
    assert_eq!(rig.agent.deadline(), None);
    rig.drain();
    assert!(rig.done);
}

#[test]
fn removing_a_dialing_listener_gives_its_dial_slot_to_the_next_listener() {
    let limits = Limits { dials: 1, ..Limits::default() };
    let mut rig = Rig::limited(settings(&["a", "b", "c"]), 7, limits);
    remove(&mut rig, 1);
    remove(&mut rig, 0);
    let conn = rig.dialed(SERVER);
    rig.connect(conn);
    assert!(rig.text(conn).starts_with("GET /pico/v1/listener/c "));
}

#[test]
fn an_id_can_be_reused_while_its_previous_listener_drains() {
    let mut rig = Rig::new(settings(&["a"]));
    let mut old = rig.online();
    let (stream, local) = call(&mut rig, &mut old);
    remove(&mut rig, 0);
    add(&mut rig, 0, "a", "127.0.0.1");
    let mut new = rig.online();
    answered(&mut rig, &mut old, local, stream);
    let (stream, local) = call(&mut rig, &mut new);
    answered(&mut rig, &mut new, local, stream);
    assert!(old.closed && !new.closed);
}

fn replace(rig: &mut Rig, id: u64, options: ListenerOptions) {
    let message = Message::replace_listener(ListenerId(id), options);
    rig.input(Input::Letter(message.expect("valid options")));
}

#[test]
fn a_replaced_listener_serves_until_its_successor_is_online() {
    let mut rig = Rig::new(settings(&["a"]));
    let mut old = rig.online();
    replace(&mut rig, 0, options("a", "127.0.0.2"));
    rig.pass([&mut old], 3);
    let (stream, local) = call(&mut rig, &mut old);
    // A second change replaces the successor, which is still connecting.
    replace(&mut rig, 0, options("a", "127.0.0.3"));
    rig.pass([&mut old], 1);
    let mut new = rig.online();
    old.pump(&mut rig);
    assert!(!old.peer_drains);
    rig.pass([&mut old, &mut new], 2);
    assert!(old.peer_drains && !old.closed);
    answered(&mut rig, &mut old, local, stream);
    assert!(old.closed && !new.peer_drains && rig.dials.is_empty());
}

#[test]
fn a_replaced_listener_drains_if_its_successor_is_removed_or_never_comes_online() {
    for (is_removed, seconds) in [(true, 1), (false, 11)] {
        let mut rig = Rig::new(settings(&["a"]));
        let mut old = rig.online();
        replace(&mut rig, 0, options("a", "127.0.0.2"));
        if is_removed {
            remove(&mut rig, 0);
        }
        rig.pass([&mut old], seconds);
        assert!(old.peer_drains, "{is_removed}");
    }
}

#[test]
fn a_new_rule_for_the_same_service_applies_before_the_handover() {
    for (host, is_second_reload, is_denied) in
        [("127.0.0.1", false, true), ("127.0.0.1", true, true), ("127.0.0.2", false, false)]
    {
        let mut rig = empty();
        add(&mut rig, 0, "a", "127.0.0.1");
        let mut old = rig.online();
        if is_second_reload {
            replace(&mut rig, 0, options("a", "127.0.0.3"));
        }
        let mut new = options("a", host);
        new.rule = Some(public_rule("a", |rule| rule.methods = vec![http::Method::PUT]));
        replace(&mut rig, 0, new);
        let stream = old.call(&mut rig, "GET", &[], true);
        assert_eq!(old.heard(stream).concat().contains("405"), is_denied);
    }
}

#[test]
fn invalid_listener_options_fail_and_redundant_messages_are_ignored() {
    let invalid = Message::add_listener(ListenerId(1), options("b", "no host"));
    assert_eq!(invalid, Err(SettingsError::Host("no host".into())));
    let mut rig = Rig::new(settings(&["a"]));
    let mut node = rig.online();
    add(&mut rig, 0, "duplicate", "127.0.0.1");
    remove(&mut rig, 1);
    node.pump(&mut rig);
    assert!(!node.peer_drains);
    rig.drain();
    add(&mut rig, 1, "late", "127.0.0.1");
    assert!(rig.dials.is_empty());
}

#[test]
fn adding_and_removing_listeners_leaves_no_state_behind() {
    let mut rig = empty();
    let mut size = 0;
    for id in 0..10_000 {
        add(&mut rig, id, &format!("e{id}"), &format!("10.0.{}.{}", id / 256, id % 256));
        if id % 10 == 0 {
            let mut node = rig.online();
            let (_, local) = call(&mut rig, &mut node);
            rig.receive(local, OK);
            remove(&mut rig, id);
            node.pump(&mut rig);
        } else {
            remove(&mut rig, id);
        }
        (rig.trace, rig.closed, rig.finished) = Default::default();
        // The `Debug` output contains all of the agent's state. Only its counters may grow.
        if id % 1000 == 999 {
            // The memory ledger remembers connections until its next measurement.
            rig.wait(Duration::from_secs(1));
            let now = format!("{:?}", rig.agent).replace(|c: char| c.is_ascii_digit(), "").len();
            assert!(size == 0 || now == size, "{:?}", rig.agent);
            size = now;
        }
    }
    assert_eq!(rig.agent.deadline(), None);
}
