//! When an agent gives up its endpoint instead of opening it by accident (`spec/precedence.md`).

use crate::agent::kit::{Node, Rig, SERVER, with_tunnels};
use pico_core::agent::{ListenerId, Message, Options};
use pico_core::host::Input;
use pico_core::internal::agent::AccessReport;
use pico_core::log_event::LogEvent;
use std::time::Duration;

/// Connects an agent like `pico http` to a node that responds with `header`.
fn connect(header: (&str, &str), change: impl FnOnce(&mut Options)) -> (Rig, Node) {
    let mut options = with_tunnels(1);
    options.report_access = true;
    options.prefer_protected_agents = true;
    change(&mut options);
    let mut rig = Rig::new(options);
    let node = accept(&mut rig, header);
    (rig, node)
}

fn accept(rig: &mut Rig, header: (&str, &str)) -> Node {
    let conn = rig.dialed(SERVER);
    rig.connect(conn);
    let mut node = Node::accept_with(rig, conn, 0, &[header]);
    node.pump(rig);
    node
}

fn report(rig: &mut Rig, node: &mut Node, state: &str) {
    let mut report = AccessReport::default();
    report.standby = state != "serving";
    report.name_in_use = state == "name in use";
    node.tunnel.send_access_report(&report);
    node.pump(rig);
}

fn rejection(rig: &Rig) -> Option<&str> {
    rig.log_events.iter().find_map(|event| {
        if let LogEvent::Rejected { code, .. } = event { Some(code.as_str()) } else { None }
    })
}

#[test]
fn displaced_agent_neither_reconnects_nor_exits() {
    let (mut rig, mut node) = connect(REPORTS, |_| {});
    report(&mut rig, &mut node, "serving");
    report(&mut rig, &mut node, "standby");
    assert_eq!(rejection(&rig), Some("displaced"));
    assert!(node.peer_drains);
    rig.wait(Duration::from_hours(1));
    assert!(rig.dials.is_empty() && !rig.done);
    rig.drain();
    assert!(rig.done && !rig.agent.failed());
}

#[test]
fn deliberate_fallback_stays_connected() {
    for (is_short_form, first) in [(true, "standby"), (false, "serving")] {
        let (mut rig, mut node) =
            connect(REPORTS, |options| options.prefer_protected_agents = is_short_form);
        for state in [first, "standby", "serving", "standby"] {
            report(&mut rig, &mut node, state);
        }
        assert!(rejection(&rig).is_none() && !node.peer_drains);
    }
}

#[test]
fn name_of_another_machine_is_fatal_only_at_the_start() {
    for (first, is_fatal) in [("name in use", true), ("serving", false)] {
        let (mut rig, mut node) = connect(REPORTS, |options| options.machine = Some(1));
        report(&mut rig, &mut node, first);
        report(&mut rig, &mut node, "name in use");
        assert_eq!(rejection(&rig), is_fatal.then_some("name_in_use"));
        assert_eq!(rig.agent.failed(), is_fatal);
    }
}

#[test]
fn agent_with_an_ignored_restriction_does_not_serve_at_level_two() {
    let (rig, _) = connect(REPORTS, |options| options.listeners[0].has_ignored_guard = true);
    assert_eq!(rejection(&rig), None);
    let (rig, _) = connect(LEVEL_TWO, |options| options.listeners[0].has_ignored_guard = true);
    assert_eq!(rejection(&rig), Some("setting_ignored"));
    assert!(rig.agent.failed());
}

fn reload(rig: &mut Rig, has_ignored_guard: bool) {
    let mut listener = with_tunnels(1).listeners.remove(0);
    listener.has_ignored_guard = has_ignored_guard;
    let message = Message::replace_listener(ListenerId(0), listener);
    rig.input(Input::Letter(message.expect("valid options")));
}

#[test]
fn reload_with_an_ignored_restriction_stops_serving_only_at_level_two() {
    for (header, stops) in [(REPORTS, false), (LEVEL_TWO, true)] {
        let (mut rig, mut node) = connect(header, |options| options.keep_running = true);
        reload(&mut rig, true);
        node.pump(&mut rig);
        assert_eq!(node.peer_drains, stops);
        if stops {
            accept(&mut rig, header);
            assert_eq!(rejection(&rig), Some("setting_ignored"));
        }
    }
}

#[test]
fn reload_that_corrects_an_ignored_restriction_serves_again() {
    let (mut rig, _) = connect(LEVEL_TWO, |options| {
        options.keep_running = true;
        options.listeners[0].has_ignored_guard = true;
    });
    rig.log_events.clear();
    reload(&mut rig, false);
    accept(&mut rig, LEVEL_TWO);
    assert!(rig.log_events.iter().any(|event| matches!(event, LogEvent::Online { .. })));
}

const REPORTS: (&str, &str) = ("x-pico-access", "1");
const LEVEL_TWO: (&str, &str) = ("x-pico-security-level", "2");
