//! When an agent gives up its endpoint instead of opening it by accident (`spec/precedence.md`).

use crate::agent::kit::{Node, Rig, SERVER, SERVICE, with_tunnels};
use pico_core::agent::Options;
use pico_core::internal::agent::{AccessReport, AgentRun};
use pico_core::log_event::LogEvent;
use std::time::Duration;

/// Connects an agent like `pico http` to a node that sends access reports.
fn connect(change: impl FnOnce(&mut Options)) -> (Rig, Node) {
    let mut options = with_tunnels(1);
    options.report_access = true;
    options.prefer_protected_agents = true;
    change(&mut options);
    let mut rig = Rig::new(options);
    let conn = rig.dialed(SERVER);
    rig.connect(conn);
    let mut node = Node::accept_with(&mut rig, conn, 0, &[("x-pico-access", "1")]);
    node.pump(&mut rig);
    (rig, node)
}

fn report(rig: &mut Rig, node: &mut Node, state: &str) {
    let mut report = AccessReport::default();
    report.outranked = state != "serving";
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
    let (mut rig, mut node) = connect(|_| {});
    report(&mut rig, &mut node, "serving");
    report(&mut rig, &mut node, "outranked");
    assert_eq!(rejection(&rig), Some("displaced"));
    assert!(node.peer_drains);
    rig.wait(Duration::from_hours(1));
    assert!(rig.dials.is_empty() && !rig.done);
    rig.drain();
    assert!(rig.done && !rig.agent.failed());
}

#[test]
fn only_a_superseded_agent_closes_its_websockets() {
    let older = AgentRun { machine: 1, started: 1, credentials: 1, source: 1 };
    for run in [Some(older), None] {
        let (mut rig, mut node) = connect(|options| options.run = run);
        report(&mut rig, &mut node, "serving");
        let call = node.call(&mut rig, "GET", &[("Upgrade", "websocket")], false);
        let service = rig.dialed(SERVICE);
        rig.connect(service);
        rig.receive(
            service,
            b"HTTP/1.1 101 OK\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n",
        );
        node.pump(&mut rig);
        assert_eq!(node.heard(call), ["101"]);
        report(&mut rig, &mut node, "outranked");
        rig.pass([&mut node], 5);
        assert_eq!(rig.closed.contains(&service), run.is_some());
    }
}

#[test]
fn only_an_agent_that_starts_outranked_stays_connected() {
    for is_short_form in [true, false] {
        for (first, is_displaced) in [("outranked", false), ("serving", true)] {
            let (mut rig, mut node) =
                connect(|options| options.prefer_protected_agents = is_short_form);
            for state in [first, "outranked", "serving", "outranked"] {
                report(&mut rig, &mut node, state);
            }
            assert_eq!(rejection(&rig), is_displaced.then_some("displaced"));
            assert_eq!(node.peer_drains, is_displaced);
        }
    }
}

#[test]
fn name_of_another_machine_is_fatal_only_at_the_start() {
    for (first, is_fatal) in [("name in use", true), ("serving", false)] {
        let (mut rig, mut node) = connect(|options| options.machine = Some(1));
        report(&mut rig, &mut node, first);
        report(&mut rig, &mut node, "name in use");
        assert_eq!(rejection(&rig), is_fatal.then_some("name_in_use"));
        assert_eq!(rig.agent.failed(), is_fatal);
    }
}
