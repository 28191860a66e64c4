//! How packet loss while a link is being dialed affects the requests that wait for the link.

use pico_core::log_event::LogEvent;
use pico_core::{Instant, Limits};
use pico_sim::actors::{Client, Outcome, Record};
use pico_sim::case::{Case, Fault, Link, Load, Role, Shape, Span, Traffic};
use pico_sim::kernel::Trace;
use pico_sim::run::Run;
use std::collections::BTreeSet;
use std::time::Duration;

/// Simulates two nodes with clients on both and an agent on only one. When the clients start, all
/// TCP packets between the nodes are dropped for `lasts`. The fault is hidden from the simulator's
/// checks, so they expect every request to succeed.
fn played(lasts: Duration) -> Run {
    let shape =
        Shape { nodes: 2, agents: 1, tunnels: 1, endpoints: 1, clients: 4, ..Shape::default() };
    let load = Load {
        requests: 40,
        late: 0,
        every: Span::millis(100),
        body_bytes: 1_000,
        kinds: BTreeSet::new(),
        ..Load::default()
    };
    // The checks excuse failures while a new cluster starts.
    let told =
        Case { shape, load, warm_up: Span::secs(20), heal: Span::secs(40), ..Case::default() };
    let (from, to) = ("node-0".into(), "node-1".into());
    let (only, at) = (Traffic::Streams, told.warm_up);
    let cut = Fault::Cut { from, to, both: true, only, at, lasts: Span(lasts), flaps: None };
    let mut run = Run::new(Case { faults: vec![cut], ..told.clone() }, Trace::default());
    run.case = told;
    run.run_to_end();
    run
}

fn records(run: &Run) -> Vec<&Record> {
    let clients = run.instances.of(Role::Client).map(|instance| instance.machines[0]);
    clients.flat_map(|machine| run.world.host::<Client>(machine).records()).collect()
}

/// Returns the duration of the slowest request.
fn slowest(run: &Run) -> Duration {
    let took = |record: &&Record| record.ended.since(record.began);
    records(run).iter().map(took).max().expect("there are requests")
}

#[test]
fn lost_syn_to_the_only_serving_node_delays_requests_but_fails_none() {
    // TCP would not retransmit the SYN until the moment when the link times out.
    let limit = Limits::default().link_timeout;
    let run = played(limit * 9 / 10);
    assert!(run.violation().is_none(), "{}", run.violation().expect("a violation"));
    let all = records(&run);
    assert_eq!(all.len(), 40);
    assert!(all.iter().all(|record| matches!(record.outcome, Outcome::Complete { .. })));
    let slowest = slowest(&run);
    assert!(slowest >= limit && slowest < limit * 3 / 2, "{slowest:?}");
}

#[test]
fn three_lost_syns_fail_no_request() {
    let run = played(Limits::default().link_timeout * 3);
    assert_eq!(run.violation(), None);
}

#[test]
fn unreachable_node_gives_502_after_two_dial_timeouts() {
    let limit = Limits::default().link_timeout;
    let run = played(limit * 8);
    let violation = run.violation().expect("a violation, because the checks expect no fault");
    assert!(violation.detail.contains("got the error 502"), "{violation}");
    // The first request starts at once, and fails after two consecutive dials have timed out.
    let after = violation.at.since(Instant::ZERO + run.case.warm_up.0);
    assert!(after >= limit * 5 && after < limit * 11 / 2, "{after:?}");
}

#[test]
fn encrypted_links_open_despite_high_latency() {
    let shape = Shape {
        nodes: 2,
        agents: 1,
        tunnels: 1,
        endpoints: 1,
        clients: 4,
        keys: true,
        ..Shape::default()
    };
    let load = Load {
        requests: 20,
        late: 0,
        every: Span::millis(200),
        body_bytes: 1_000,
        kinds: BTreeSet::new(),
        ..Load::default()
    };
    // Opening a link takes three round trips of 400 ms each.
    let link = Link { latency: Span::millis(200), ..Link::default() };
    let case = Case {
        shape,
        load,
        link,
        faults: Vec::new(),
        warm_up: Span::secs(20),
        heal: Span::secs(30),
        ..Case::default()
    };
    let mut run = Run::new(case, Trace::default());
    run.run_to_end();
    assert!(run.violation().is_none(), "{}", run.violation().expect("a violation"));
    let all = records(&run);
    assert_eq!(all.len(), 20);
    assert!(all.iter().all(|record| matches!(record.outcome, Outcome::Complete { .. })));
    let mut log_events = run.world.log_events().iter();
    assert!(
        !log_events.any(|(.., event)| matches!(event, LogEvent::LinkDown { why: Some(_), .. }))
    );
}
