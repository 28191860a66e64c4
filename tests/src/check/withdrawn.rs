//! Invariant 37: withdrawn access ends at once (law 3 of `SECURITY.md`). Invariant 35 checks
//! that no other access ends.

use super::Violation;
use super::visits;
use crate::run::Run;
use crate::sites::PolicyVersion;

/// Checks the sessions whose access was withdrawn while they were idle.
pub(super) fn check(run: &Run) -> Result<(), Violation> {
    for visit in visits::at_rest(run) {
        let record = visit.record;
        let Some((first, opened)) =
            visit.arrivals.first().zip(record.answered).filter(|_| record.visit.kind.is_session())
        else {
            continue;
        };
        let resumed = record.resumed.unwrap_or(opened + record.visit.pause);
        let decide =
            |version: &PolicyVersion| version.policy.decide(Some(first.site), &record.visit);
        let withdraws = |version: &&PolicyVersion| {
            opened < version.requested
                && version.is_enforced(record.visit.node, resumed)
                && !decide(version).is_admitted()
        };
        let Some(version) = run.administration.versions.iter().find(withdraws) else {
            continue;
        };
        let has_continued = visit.arrivals.iter().any(|arrival| arrival.is_after_pause);
        if run.verdicts.is_violation(has_continued, None) {
            let what = format!("stayed open, but the model requires {:?}", decide(version));
            return Err(visit.violation(run, &what));
        }
    }
    Ok(())
}
