//! Invariant 13: each worker's request counters account for every request.

use super::{Broken, Invariant, Judge};
use crate::case::Role;
use crate::run::{Life, Run};
use pico_core::internal::server::Worker;

/// Checks that each worker's request counters add up.
#[derive(Debug, Default)]
pub(super) struct Checker;

impl Judge for Checker {
    fn invariant(&self) -> Invariant {
        Invariant {
            number: 13,
            name: "conserved",
            sentence: "request counters add up: accepted = answered + failed + in flight",
        }
    }

    fn look(&mut self, run: &Run) -> Result<(), Broken> {
        for seat in run.cast.of(Role::Node).flat_map(Life::workers) {
            let worker = run.world.host::<Worker>(*seat);
            // Check both the requests from clients and the requests forwarded by other nodes.
            for counts in [worker.counts(), worker.relayed()] {
                if counts.begun != counts.answered + counts.failed + counts.under_way {
                    return Err(self.broken(run, format!("{counts:?}")).by(*seat));
                }
            }
            let (counts, told) = (worker.counts(), worker.tally().requests);
            let over = told.answered + told.failed.total();
            if told.accepted != over + told.in_flight || told.accepted != counts.begun {
                let said =
                    format!("the counters are {counts:?}, but the status API reports {told:?}");
                return Err(self.broken(run, said).by(*seat));
            }
        }
        Ok(())
    }
}
