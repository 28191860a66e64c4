//! Invariant 7: non-idempotent requests are delivered at most once.

use super::{Cursor, Violation};
use crate::explain::describe;
use crate::run::Run;
use std::collections::BTreeMap;

/// Counts how often each request reaches a service.
#[derive(Debug, Default)]
pub(super) struct Checker {
    new: Cursor,
    arrived: BTreeMap<u64, usize>,
}

impl Checker {
    pub(super) fn check(&mut self, run: &Run) -> Result<(), Violation> {
        for (machine, service) in super::services(run) {
            for arrival in self.new.of(machine, service.arrivals()) {
                run.verdicts.judge();
                let count = self.arrived.entry(arrival.id).or_default();
                *count += 1;
                let (count, plan) = (*count, run.work.plan(arrival.id));
                let most = if plan.is_idempotent() { TRIES_MAX } else { 1 };
                if count > most {
                    let detail = format!(
                        "reached a service {count} times; {}",
                        describe::plan_summary(&plan)
                    );
                    let violation = Violation::new(run, detail).of_request(arrival.id);
                    let violation =
                        violation.seen(format_args!("{arrival:?}, planned as {plan:?}"));
                    return Err(violation.at(arrival.began).by(machine));
                }
            }
        }
        Ok(())
    }
}

/// The maximum number of times that an idempotent request may reach a service. The node makes up to
/// two attempts, and the agent makes up to two for each of those.
const TRIES_MAX: usize = 4;
