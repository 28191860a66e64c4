//! Invariant 7: only GET, HEAD and OPTIONS requests are delivered more than once.

use super::{Cursor, Violation};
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
                let most = if run.work.plan(arrival.id).is_read_only() { TRIES_MAX } else { 1 };
                if *count > most {
                    let what = format!("reached a service {count} times");
                    return Err(Violation::of_arrival(run, machine, arrival).because(&what));
                }
            }
        }
        Ok(())
    }
}

/// The maximum number of times that a read-only request may reach a service. The node makes up to
/// two attempts, and the agent makes up to two for each of those.
const TRIES_MAX: usize = 4;
