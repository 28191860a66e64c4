//! Invariant 18: an endpoint within its limits is served whatever another endpoint does.

use super::{Cursor, Invariant, InvariantChecker, Violation};
use crate::actors::{Client, Outcome};
use crate::case::Role;
use crate::explain::describe;
use crate::run::Run;
use core::time::Duration;

/// Checks that greedy endpoints neither fail nor delay the plain requests of other endpoints.
#[derive(Debug, Default)]
pub(super) struct Checker {
    new: Cursor,
}

impl InvariantChecker for Checker {
    fn invariant(&self) -> Invariant {
        Invariant {
            number: 18,
            name: "fair",
            description: "an endpoint within its limits is served whatever another endpoint does",
        }
    }

    fn check(&mut self, run: &Run) -> Result<(), Violation> {
        // Under faults, a failure cannot be attributed to another endpoint.
        if run.case.load.greedy_endpoints == 0 || !run.is_fault_free() || run.has_short_warm_up() {
            return Ok(());
        }
        for instance in run.instances.of(Role::Client) {
            let machine = instance.machines[0];
            for record in self.new.of(machine, run.world.host::<Client>(machine).records()) {
                let plan = run.work.plan(record.id);
                // No request for a greedy endpoint is plain.
                if !plan.kinds.is_empty() || record.behind.is_some() {
                    continue;
                }
                run.verdicts.judge();
                let took = record.head.unwrap_or(record.ended).since(record.began);
                // An HTTP/2 client may itself hold a request until it has a free stream.
                let is_timed = run.case.link.is_fast() && !run.case.shape.http2;
                let is_late = is_timed && took > plan.think + DELAY_MAX;
                if is_late || !matches!(record.outcome, Outcome::Complete { .. }) {
                    let (endpoint, verdict) = (plan.endpoint, describe::verdict(record, &plan));
                    let detail = format!("waited {took:.1?} for endpoint-{endpoint} and {verdict}");
                    let violation = self.violation(run, detail).of_request(record.id);
                    let violation = violation.seen(format_args!("{record:?}"));
                    return Err(violation.at(record.ended).by(machine));
                }
            }
        }
        Ok(())
    }
}

/// The maximum time that a fast network and Pico may add to the service's response time.
const DELAY_MAX: Duration = Duration::from_secs(1);
