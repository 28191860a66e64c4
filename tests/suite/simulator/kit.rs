//! Helpers for running simulator cases and inspecting the clients' results.

use core::time::Duration;
use pico_core::Instant;
use pico_sim::actors::{Arrival, Outcome, Record, Service};
use pico_sim::case::{Case, Role, Span};
use pico_sim::kernel::Trace;
use pico_sim::run::Run;

/// Returns a built-in scenario for a test to modify, without the expectations of its own results.
pub(crate) fn template(name: &str) -> Case {
    let case = pico_sim::scenario::find(name.as_ref()).expect("the scenario exists");
    Case { expect: Case::default().expect, ..case }
}

/// Runs a case and asserts that no invariant is violated.
pub(crate) fn play(case: Case) -> Run {
    let run = Run::play(case, Trace::recorded());
    assert!(run.violation().is_none(), "{}", run.violation().expect("an invariant was violated"));
    run
}

/// Returns the clients' records of all requests in a run.
pub(crate) fn records(run: &Run) -> Vec<&Record> {
    run.requests().collect()
}

/// Returns whether a request received a complete response.
pub(crate) fn complete(record: &Record) -> bool {
    matches!(record.outcome, Outcome::Complete { .. })
}

/// Returns the services' records of all requests that have reached them.
pub(crate) fn arrivals(run: &Run) -> Vec<&Arrival> {
    let machines = run.instances.of(Role::Service).map(|instance| instance.machines[0]);
    machines.flat_map(|machine| run.world.host::<Service>(machine).arrivals()).collect()
}

/// Returns the longest time for which no service has received a datagram from one of the players
/// that send more than one per second, among the gaps that begin before `heal`.
pub(crate) fn longest_udp_gap(run: &Run) -> Duration {
    let arrivals = run.udp_arrivals().flat_map(|(_, arrivals)| arrivals);
    let mut arrivals: Vec<_> = arrivals
        .filter(|arrival| arrival.client % 2 == 0 && run.udp_player(arrival.client).is_some())
        .map(|arrival| (arrival.client, arrival.at))
        .collect();
    arrivals.sort();
    let heal = Instant::ZERO + run.case.heal.0;
    let gaps = arrivals.windows(2).filter(|pair| pair[0].0 == pair[1].0 && pair[0].1 < heal);
    gaps.map(|pair| pair[1].1.since(pair[0].1)).max().expect("the players have sent datagrams")
}

/// Runs a case without recording its trace, and asserts that no invariant is violated.
pub(crate) fn play_untraced(case: Case) -> Run {
    let mut run = Run::new(case, Trace::default());
    run.run_to_end();
    assert!(run.violation().is_none(), "{}", run.violation().expect("an invariant was violated"));
    run
}

/// Returns a case with UDP players. With its seed and no fault, no change of a rule interrupts one.
pub(crate) fn undisturbed_players() -> Case {
    Case { seed: 8, faults: Vec::new(), heal: Span::secs(90), ..template("udp") }
}
