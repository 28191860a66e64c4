//! Invariant 13: each worker's request counters account for every request.

use super::{Invariant, InvariantChecker, Violation};
use crate::case::Role;
use crate::run::{Instance, Run};
use pico_core::node::Worker;

/// Checks that each worker's request counters add up.
#[derive(Debug, Default)]
pub(super) struct Checker;

impl InvariantChecker for Checker {
    fn invariant(&self) -> Invariant {
        Invariant {
            number: 13,
            name: "conserved",
            description: "request counters add up: accepted = answered + failed + in flight",
        }
    }

    fn check(&mut self, run: &Run) -> Result<(), Violation> {
        for machine in run.instances.of(Role::Node).flat_map(Instance::workers) {
            let worker = run.world.host::<Worker>(*machine);
            run.verdicts.judge();
            // Check both the requests from clients and the requests forwarded by other nodes.
            for counts in [worker.counts(), worker.relayed()] {
                if counts.begun != counts.answered + counts.failed + counts.under_way {
                    return Err(self.violation(run, format!("{counts:?}")).by(*machine));
                }
            }
            let (counts, reported) = (worker.counts(), worker.counters().requests);
            let over = reported.answered + reported.failed.total();
            if reported.accepted != over + reported.in_flight || reported.accepted != counts.begun {
                let said =
                    format!("the counters are {counts:?}, but the status API reports {reported:?}");
                return Err(self.violation(run, said).by(*machine));
            }
        }
        Ok(())
    }
}
