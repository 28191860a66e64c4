//! Invariant 13: each worker's request counters account for every request.

use super::Violation;
use crate::case::Role;
use crate::run::{Instance, Run};
use pico_core::node::Worker;

/// Checks that each worker's request counters add up.
pub(super) fn check(run: &Run) -> Result<(), Violation> {
    for machine in run.instances.of(Role::Node).flat_map(Instance::workers) {
        let worker = run.world.host::<Worker>(*machine);
        run.verdicts.judge();
        // Check both the requests from clients and the requests forwarded by other nodes.
        for counts in [worker.counts(), worker.relayed()] {
            if counts.begun != counts.answered + counts.failed + counts.under_way {
                return Err(Violation::new(run, format!("{counts:?}")).by(*machine));
            }
        }
        let (counts, reported) = (worker.counts(), worker.counters().requests);
        let over = reported.answered + reported.failed.total();
        if reported.accepted != over + reported.in_flight || reported.accepted != counts.begun {
            let said =
                format!("the counters are {counts:?}, but the status API reports {reported:?}");
            return Err(Violation::new(run, said).by(*machine));
        }
    }
    Ok(())
}
