//! Helpers for running simulator cases and inspecting the clients' results.

use pico_sim::actors::{Client, Outcome, Record};
use pico_sim::case::{Case, Role};
use pico_sim::kernel::Trace;
use pico_sim::run::Run;

/// Runs a case and asserts that no invariant is violated.
pub(crate) fn play(case: Case) -> Run {
    let run = Run::play(case, Trace::recorded());
    assert!(run.broken().is_none(), "{}", run.broken().expect("an invariant was violated"));
    run
}

/// Returns the clients' records of all requests in a run.
pub(crate) fn records(run: &Run) -> Vec<&Record> {
    let seats = run.cast.of(Role::Client).map(|life| life.seats[0]);
    seats.flat_map(|seat| run.world.host::<Client>(seat).records()).collect()
}

/// Returns whether a request received a complete response.
pub(crate) fn complete(record: &Record) -> bool {
    matches!(record.outcome, Outcome::Complete { .. })
}
