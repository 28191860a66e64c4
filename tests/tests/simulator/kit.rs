//! Helpers for running simulator cases and inspecting the clients' results.

use pico_sim::actors::{Client, Outcome, Record};
use pico_sim::case::{Case, Role};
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
    let machines = run.instances.of(Role::Client).map(|instance| instance.machines[0]);
    machines.flat_map(|machine| run.world.host::<Client>(machine).records()).collect()
}

/// Returns whether a request received a complete response.
pub(crate) fn complete(record: &Record) -> bool {
    matches!(record.outcome, Outcome::Complete { .. })
}
