//! Part of invariant 38: a refused visit stays refused unless a later change grants it.
//!
//! This compares visits with each other, and does not use the model of how rules combine.

use super::Violation;
use super::visits::{self, FinishedVisit};
use crate::run::Run;
use crate::sites::Decision;

/// Compares each visit that has reached a service with the latest refusal of such a visit.
pub(super) fn check(run: &Run) -> Result<(), Violation> {
    let visits = visits::at_rest(run);
    let state = &run.administration;
    for visit in &visits {
        let Some(arrival) = visit.arrivals.first() else { continue };
        let (planned, began) = (&visit.record.visit, visit.record.began);
        let is_refusal = |other: &&FinishedVisit<'_>| {
            other.ended <= began
                && matches!(other.record.status, Some(401 | 403 | 405 | 407))
                && other.arrivals.is_empty()
                && other.record.visit.presents_at_least(planned)
                && other.outdated_tunnel(run, arrival.site).is_none()
                // A takeover or a suspension cuts an endpoint's calls, whatever its rules are.
                && !(other.record.status == Some(403)
                    && other.decisions(run, other.ended).contains(&Decision::NotOwned))
        };
        let refusal = visits.iter().filter(is_refusal).max_by_key(|other| other.record.began);
        let Some(refused) = refusal else { continue };
        let old = state.versions_at(refused.record.visit.node, refused.record.began, refused.ended);
        let new = state.versions_at(planned.node, began, arrival.at);
        // A change that is still spreading can refuse a visit before another node admits one.
        if new.start + 1 < old.end {
            continue;
        }
        let is_granted = (old.start + 1..new.end).any(|at| state.grants(at, arrival.site, planned));
        if run.verdicts.is_violation(!is_granted, None) {
            let id = refused.record.visit.id;
            let changes = &state.changes[old.start..new.end - 1];
            let what = format!("was admitted after visit {id} was refused, and only {changes:?}");
            return Err(visit.violation(run, &what));
        }
    }
    Ok(())
}
