//! Invariant 27: the nodes obtain the certificates that they need, within the CA's limits.

use super::{Excuse, Violation};
use crate::run::{Phase, Run};
use crate::sometimes;

/// Checks the CA's records throughout a run, and the nodes' certificates at its end.
pub(super) fn check(run: &Run) -> Result<(), Violation> {
    let Some(ca) = run.ca() else { return Ok(()) };
    if let Some(limit) = ca.limits_hit.first() {
        return Err(Violation::new(run, format!("the nodes exceeded the limit {limit}")));
    }
    if run.phase != Phase::Idle {
        return Ok(());
    }
    let names = || ca.issued.iter().map(|issuance| issuance.name.as_str());
    sometimes!(ValidationFailed if ca.failed_validations > 0);
    sometimes!(WildcardCertified if names().any(|name| name.starts_with('*')));
    sometimes!(DomainCertified if names().any(|name| name.ends_with(".example")));
    // The unfinished orders of a deactivated account are lost.
    let is_undisturbed = run.is_fault_free() && ca.deactivated.is_empty();
    let needed = |name: &str| 1 + usize::from(run.case.shape.acme_renewal && name.starts_with('*'));
    if let Some(name) =
        names().find(|name| is_undisturbed && ca.issued_for(name).len() > needed(name))
    {
        let detail = format!("{name} got an extra certificate although no fault was injected");
        return Err(Violation::new(run, detail));
    }
    run.verdicts.judge_unless(Excuse::NoSeed.when(!run.can_be_joined()));
    run.missing_certificate().map_or(Ok(()), |detail| Err(Violation::new(run, detail)))
}
