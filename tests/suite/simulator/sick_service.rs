//! Outlier detection and health checks in a cluster.

use crate::simulator::kit::{complete, records};
use core::time::Duration;
use pico_core::Instant;
use pico_core::log_event::LogEvent;
use pico_sim::actors::{Outcome, Record};
use pico_sim::case::{Case, Fault, Role, Span};
use pico_sim::kernel::Trace;
use pico_sim::run::Run;
use pico_sim::scenario;
use std::ops::Range;
use std::path::Path;

fn scenario(name: &str) -> Case {
    scenario::find(Path::new(name)).expect("the scenario exists")
}

fn live(case: Case) -> Run {
    let mut run = Run::new(case, Trace::default());
    run.run_to_end();
    assert!(run.violation().is_none(), "{}", run.violation().expect("an invariant was violated"));
    run
}

/// Returns the percentage of the requests that began in a period, in seconds, and match `filter`.
fn percent(run: &Run, period: Range<u64>, filter: impl Fn(&Record) -> bool) -> usize {
    let mut all = records(run);
    all.retain(|record| period.contains(&record.began.since(Instant::ZERO).as_secs()));
    assert!(all.len() >= 20, "{} requests in {period:?}", all.len());
    (all.iter().filter(|record| filter(record)).count() * 100).div_ceil(all.len())
}

fn failed(record: &Record) -> bool {
    !complete(record)
}

fn served_by_first(record: &Record) -> bool {
    matches!(&record.outcome, Outcome::Complete { service } if service.name == "service-0")
}

#[test]
fn requests_avoid_a_service_that_fails_or_whose_machine_is_off() {
    // The time until all workers have ejected the service varies by several seconds with the seed.
    let run = live(Case { seed: 5, ..scenario("sick-service") });
    let is_slow = |record: &Record| record.ended.since(record.began) > Duration::from_secs(5);
    let (errors, delays) = (percent(&run, 28..40, failed), percent(&run, 68..95, is_slow));
    assert!(errors <= 10 && delays == 0, "{errors}% failed, {delays}% were slow");
    assert!(percent(&run, 56..60, served_by_first) >= 10, "the service is used again");
}

#[test]
fn a_sick_service_is_avoided_behind_another_node_and_behind_shortcuts() {
    for (tunnels, nodes, client_only, shortcut_requests) in [(1, 2, 1, 1_000), (2, 4, 0, 3)] {
        let mut case = scenario("sick-service");
        let shape = &mut case.shape;
        (shape.tunnels, shape.nodes, shape.client_only_nodes) = (tunnels, nodes, client_only);
        (shape.shortcut_requests, shape.workers) = (shortcut_requests, 1);
        case.faults = vec![Fault::Sick {
            who: "service-0".into(),
            at: Span::secs(30),
            lasts: Span::secs(20),
        }];
        (case.warm_up, case.heal, case.load.requests) = (Span::secs(25), Span::secs(55), 500);
        let errors = percent(&live(case), 40..50, failed);
        // Depending on the seed, 9 to 21% fail.
        assert!(errors <= 25, "{tunnels} tunnels, {nodes} nodes: {errors}% failed");
    }
}

#[test]
fn no_request_goes_to_an_unhealthy_service_while_another_is_healthy() {
    let run = live(scenario("health-checks"));
    assert_eq!(percent(&run, 37..80, failed), 0);
    assert!(percent(&run, 55..60, served_by_first) >= 10, "the service is used again");
    // If all services are unhealthy, they still receive the requests.
    let is_sick = |record: &Record| matches!(record.outcome, Outcome::Error { status: 503, .. });
    assert_eq!(percent(&run, 88..94, is_sick), 100);
    assert_eq!(percent(&run, 96..105, failed), 0);
    let events = run.world.log_events().iter();
    let reasons = events.filter_map(|(_, _, event)| {
        let LogEvent::ServiceUnhealthy { failure, .. } = event else { return None };
        Some(failure.to_string())
    });
    let (sick, crashed) = ("HTTP status 503", "connection refused");
    assert_eq!(reasons.take(4).collect::<Vec<_>>(), [sick, crashed, sick, sick]);
}

#[test]
fn connections_avoid_a_tcp_service_that_resets_them() {
    let run = live(scenario("resetting-replica"));
    let all = run.tcp_peers(Role::Client).flat_map(|(_, client)| client.records());
    let late: Vec<_> =
        all.filter(|it| (20..30).contains(&it.began.since(Instant::ZERO).as_secs())).collect();
    let failed = late.iter().filter(|record| !record.is_established).count();
    assert!(failed > 0 && failed * 5 <= late.len(), "{failed} of {}", late.len());
}
