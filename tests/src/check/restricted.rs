//! Invariant 36: a visit reaches only the service that the rules admit it to.

use super::visits;
use super::{Excuse, Invariant, InvariantChecker, KnownFailure, Violation};
use crate::run::Run;
use crate::sites::{Decision, Site};

/// Compares the first arrival of each visit with the model.
#[derive(Debug, Default)]
pub(super) struct Checker;

impl InvariantChecker for Checker {
    fn invariant(&self) -> Invariant {
        Invariant {
            number: 36,
            name: "restricted",
            description: "a visit reaches only the service that the rules in force admit it to",
        }
    }

    fn check(&mut self, run: &Run) -> Result<(), Violation> {
        for visit in visits::at_rest(run) {
            let Some(arrival) = visit.arrivals.first() else {
                run.verdicts.judge();
                continue;
            };
            let decisions = visit.decisions(run, arrival.at);
            let is_admitted = decisions
                .contains(&Decision::Admitted { site: arrival.site, is_routed: arrival.is_routed });
            let mut versions = run.administration.in_force(visit.record.began, arrival.at).iter();
            let is_orphaned = arrival.site == Site::Notes
                && versions.any(|version| version.policy.has_orphaned_rule);
            // A datagram can belong to an older flow.
            let excuse = Excuse::Known(KnownFailure::AccessNotWithdrawn)
                .when(arrival.site == Site::Game)
                .or(Excuse::Known(KnownFailure::RuleLostWithTenant).when(is_orphaned));
            if run.verdicts.is_violation(!is_admitted, excuse) {
                let what = format!(
                    "reached {}, but the model requires {decisions:?}",
                    arrival.site.endpoint()
                );
                return Err(visit.violation(self, run, &what));
            }
        }
        Ok(())
    }
}
