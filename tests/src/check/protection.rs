//! Invariants 36 and 38 to 40: laws 1, 2, 4 and 5 of `SECURITY.md`.
//!
//! All four compare what has reached a service with the model. The reason for which the model
//! refuses a visit determines the law.

use super::disruptions::{TRANSIT, hides_seeds, period_of};
use super::visits::{self, FinishedVisit};
use super::{Excuse, Violation};
use crate::actors::SiteArrival;
use crate::case::{Fault, Role, Traffic};
use crate::run::Instance;
use crate::run::Run;
use crate::sites::{Decision, HostName, PolicyVersion, Site};
use pico_core::Instant;

/// The checker of one law.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Law {
    Restricted,
    Closed,
    Owned,
    Established,
}

impl Law {
    pub(super) fn check(self, run: &Run) -> Result<(), Violation> {
        if self == Self::Owned
            && let Some((change, query)) = &run.administration.wrong_response
            && change.is_forbidden()
        {
            let detail = format!("{change:?} got {:?} {}", query.answer, query.body);
            return Err(Violation::new(run, detail));
        }
        let excuse = Excuse::NoSeed.when(self == Self::Established && has_incomplete_dns(run));
        if self == Self::Established
            && let Some(is_ready) = readiness_of_isolated_node(run)
            && run.verdicts.is_violation(is_ready, excuse)
        {
            return Err(Violation::new(run, "the added node is ready without a peer".into()));
        }
        for visit in visits::at_rest(run) {
            let arrival = visit.arrivals.first();
            let decisions = visit.decisions(run, arrival.map_or(visit.ended, |arrival| arrival.at));
            if Self::of(run, &visit, decisions[0]) != Some(self) {
                continue;
            }
            let wrong = arrival.filter(|arrival| {
                !is_permitted(run, &visit, arrival) || is_for_displaced_agent(run, &visit)
            });
            // Only a visit that must be refused counts as a test.
            if wrong.is_none()
                && self != Self::Closed
                && decisions.iter().any(|decision| decision.is_admitted())
            {
                continue;
            }
            if run.verdicts.judge_unless(excuse)
                && let Some(arrival) = wrong
            {
                let what = if arrival.site == Site::Preview {
                    "reached an open agent that a protected one had displaced".into()
                } else {
                    format!(
                        "reached {}, but the model requires {decisions:?}",
                        arrival.site.endpoint()
                    )
                };
                return Err(visit.violation(run, &what));
            }
        }
        Ok(())
    }

    /// Returns the law that a visit tests.
    fn of(run: &Run, visit: &FinishedVisit<'_>, decision: Decision) -> Option<Self> {
        Some(match (visit.record.visit.host, decision) {
            (HostName::Own(Site::Preview), _) => {
                return is_for_displaced_agent(run, visit).then_some(Self::Closed);
            }
            (HostName::Own(Site::Status), _) if may_lack_rules(run, visit.record.began) => {
                Self::Established
            }
            (_, Decision::Admitted { .. } | Decision::Restricted | Decision::RestrictedByAgent) => {
                Self::Restricted
            }
            (_, Decision::Private | Decision::Undeclared) => Self::Closed,
            (_, Decision::UnknownHost | Decision::NotOwned | Decision::Closed) => Self::Owned,
        })
    }
}

/// Returns whether a policy has admitted a visit to the site of `arrival`. The agent chooses the path
/// route when the visit reaches it, so the route can be that of a later policy.
fn is_permitted(run: &Run, visit: &FinishedVisit<'_>, arrival: &SiteArrival) -> bool {
    let planned = &visit.record.visit;
    let is_refused = |version: &&PolicyVersion| {
        let decision = version.policy.decide(version.policy.site(planned.host), planned);
        !matches!(decision, Decision::Admitted { site, .. } if site == arrival.site)
    };
    let versions = run.administration.in_force(planned.node, visit.record.began, arrival.at);
    let mut since_admission = versions.iter().skip_while(is_refused);
    since_admission.any(|it| it.policy.is_routed(arrival.site, planned) == arrival.is_routed)
}

fn is_for_displaced_agent(run: &Run, visit: &FinishedVisit<'_>) -> bool {
    visit.record.visit.host == HostName::Own(Site::Preview)
        && run.operator_agents.displaced_at().is_some_and(|at| at <= visit.record.began)
}

/// Returns whether the added node is ready, if it has been cut off from the others since its start.
fn readiness_of_isolated_node(run: &Run) -> Option<bool> {
    let shape = &run.case.shape;
    let node = shape.added_node()?;
    let first = run.instances.of(Role::Node).find(|instance| instance.member == node)?;
    let now = run.world.now();
    let isolates = |fault: &Fault| {
        let period = period_of(&run.case, fault);
        matches!(fault, Fault::Cut { from, to, only: Traffic::All, flaps: None, .. }
            if shape.selects(from, node) && to == "nodes")
            && period.start <= first.started
            && now < period.end
    };
    let current = run.instances.current(node).filter(|instance| !instance.foreign)?;
    let is_isolated = run.case.faults.iter().any(isolates);
    is_isolated.then(|| run.views.ready_at(current).is_some())
}

/// Returns whether the added node has not yet been in sync with another node for a second.
fn may_lack_rules(run: &Run, when: Instant) -> bool {
    let nodes = || run.instances.of(Role::Node);
    let has_joined = |added: &Instance| {
        let others = nodes().filter(|other| other.member != added.member);
        let mut synced =
            others.filter_map(|other| run.views.synced_at(added, other, added.started));
        synced.any(|at| at + TRANSIT <= when)
    };
    !nodes().filter(|node| Some(node.member) == run.case.shape.added_node()).any(has_joined)
}

/// Returns whether DNS can tell the added node that it is the only one, as in a new cluster.
pub(super) fn has_incomplete_dns(run: &Run) -> bool {
    run.case.faults.iter().any(|fault| {
        hides_seeds(&run.case, fault) && may_lack_rules(run, period_of(&run.case, fault).start)
    })
}
