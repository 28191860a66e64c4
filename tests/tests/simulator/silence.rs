//! Silent agents, nodes and links in a cluster.

use crate::simulator::kit::{complete, records, template};
use core::time::Duration;
use pico_core::Instant;
use pico_core::event::Event;
use pico_sim::case::{Case, Chance, Fault, Link, Span, TcpWay, Traffic};
use pico_sim::kernel::Trace;
use pico_sim::run::Run;

const AVOIDED: u8 = 43;
const FAULT_AT: Span = Span::secs(19);

fn silent_agent() -> Case {
    template("silent-agent")
}

fn live(case: Case) -> Run {
    let mut run = Run::new(case, Trace::default());
    run.run_to_end();
    assert!(run.violation().is_none(), "{}", run.violation().expect("an invariant was violated"));
    run
}

fn cut(from: &str, to: &str, both: bool) -> Fault {
    let lasts = Span::secs(8);
    let only = Traffic::Streams;
    Fault::Cut { from: from.into(), to: to.into(), both, only, at: FAULT_AT, lasts, flaps: None }
}

fn silences(run: &Run) -> usize {
    let events = run.world.host_events().iter();
    events
        .filter(|(_, _, event)| matches!(event, Event::SilenceChanged { is_silent: true, .. }))
        .count()
}

/// Asserts that the fault has swallowed requests, but none that began more than 2 s after it.
fn assert_avoided_in_time(name: &str, case: Case) {
    let run = live(case);
    let mut lost = records(&run);
    lost.retain(|record| {
        !complete(record) || record.ended.since(record.began) > Duration::from_millis(2_500)
    });
    let last = lost.iter().map(|record| record.began).max();
    let last = last.unwrap_or_else(|| panic!("{name}: the fault had no effect"));
    let took = last.since(Instant::ZERO + FAULT_AT.0);
    assert!(took <= Duration::from_secs(2), "{name}: a request was lost after {took:?}");
}

#[test]
fn requests_avoid_a_frozen_agent_within_two_seconds() {
    assert_avoided_in_time("cluster", silent_agent());
    let mut distant = silent_agent();
    distant.link.latency = Span::millis(50);
    assert_avoided_in_time("round trip of 100 ms", distant);
    let mut shortcuts = silent_agent();
    (shortcuts.shape.shortcut_requests, shortcuts.shape.client_only_nodes) = (3, 1);
    assert_avoided_in_time("shortcuts", shortcuts);
}

#[test]
fn requests_avoid_a_blackholed_tunnel_or_link_within_two_seconds() {
    let faults = vec![cut("agent-0", "nodes", false)];
    assert_avoided_in_time("tunnels", Case { faults, ..silent_agent() });
    let mut link = Case { faults: vec![cut("node-2", "node-0", true)], ..silent_agent() };
    link.shape.client_only_nodes = 1;
    assert_avoided_in_time("link", link);
}

#[test]
fn tcp_connections_avoid_a_frozen_agent() {
    let mut case = silent_agent();
    case.shape.tcp = true;
    case.shape.tcp_ways = [TcpWay::FixedPort].into();
    case.load.requests = 120;
    case.load.every = Span::millis(300);
    let run = live(case);
    assert!(run.verdicts.report().has_judged(AVOIDED) && silences(&run) > 0);
}

#[test]
fn no_request_fails_on_a_slow_saturated_link_that_seems_silent() {
    let mut case = silent_agent();
    case.heal = Span::secs(200);
    case.shape.lanes = 2;
    case.load.requests = 100;
    case.load.every = Span::default();
    case.load.body_bytes = 100_000;
    let latency = Span::millis(300);
    let link = Link { latency, rate: 32_000, loss: Chance::percent(2), ..Link::default() };
    case.faults = vec![Fault::Weather {
        from: "agents".into(),
        to: "nodes".into(),
        both: true,
        at: Span::secs(14),
        lasts: Span::secs(180),
        link,
    }];
    let run = live(case);
    assert!(silences(&run) > 0, "the link never seemed silent");
    assert_eq!(records(&run).into_iter().find(|record| !complete(record)), None);
}
