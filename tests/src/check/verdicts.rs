//! Counts how often each invariant was judged and how often it was excused.
//!
//! An invariant that is never judged passes every run, so these counts show what a swarm has tested.

use super::{Excuse, Invariant, KnownFailure};
use core::cell::RefCell;
use std::collections::BTreeMap;

/// How often an outcome was required, and how often each excuse applied instead.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Verdicts {
    /// The number of times that an outcome was required.
    pub judged: u64,
    /// The number of times that each excuse applied, whether or not anything failed.
    pub excuses: BTreeMap<Excuse, u64>,
}

impl Verdicts {
    /// Returns the number of times that any excuse applied.
    pub fn excused(&self) -> u64 {
        self.excuses.values().sum()
    }

    fn count(&mut self, excuse: Option<Excuse>) {
        match excuse {
            Some(excuse) => *self.excuses.entry(excuse).or_default() += 1,
            None => self.judged += 1,
        }
    }

    fn add(&mut self, other: &Self) {
        self.judged += other.judged;
        for (excuse, count) in &other.excuses {
            *self.excuses.entry(*excuse).or_default() += count;
        }
    }
}

/// The verdicts of one run, or the sum of several runs.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct VerdictReport {
    /// The verdicts of each invariant, by its number.
    pub invariants: BTreeMap<u8, Verdicts>,
    /// The verdicts on well-formed requests and connections for a served endpoint.
    pub requests: Verdicts,
    /// The part of `requests` that started before `heal`.
    pub requests_before_heal: Verdicts,
    /// The part of `requests` that were visits of sites, and not the load.
    pub visits: Verdicts,
    /// The number of requests, connections and visits that each known failure has failed.
    pub known_failures: BTreeMap<KnownFailure, u64>,
}

impl VerdictReport {
    /// Adds the verdicts of another run.
    pub fn add(&mut self, other: &Self) {
        for (number, verdicts) in &other.invariants {
            self.invariants.entry(*number).or_default().add(verdicts);
        }
        for (failure, count) in &other.known_failures {
            *self.known_failures.entry(*failure).or_default() += count;
        }
        self.requests.add(&other.requests);
        self.visits.add(&other.visits);
        self.requests_before_heal.add(&other.requests_before_heal);
    }

    /// Returns whether an invariant was judged at least once.
    pub fn has_judged(&self, number: u8) -> bool {
        self.invariants.get(&number).is_some_and(|verdicts| verdicts.judged > 0)
    }
}

/// Collects the verdicts of a run. Checkers can only read the run, so the counts are in a cell.
#[derive(Debug, Default)]
pub struct VerdictCounter {
    /// The invariant whose checker is running.
    invariant: Invariant,
    report: RefCell<VerdictReport>,
}

impl VerdictCounter {
    /// Returns the verdicts so far.
    pub fn report(&self) -> VerdictReport {
        self.report.borrow().clone()
    }

    /// Attributes the following verdicts to an invariant.
    pub(crate) const fn select(&mut self, invariant: Invariant) {
        self.invariant = invariant;
    }

    pub(super) const fn selected(&self) -> Invariant {
        self.invariant
    }

    /// Counts a check that nothing can excuse.
    pub(super) fn judge(&self) {
        self.judge_unless(None);
    }

    /// Counts a check as judged or excused. Returns whether the check must pass.
    pub(super) fn judge_unless(&self, excuse: Option<Excuse>) -> bool {
        self.report.borrow_mut().invariants.entry(self.invariant.number).or_default().count(excuse);
        excuse.is_none()
    }

    /// Counts a check, and returns whether the invariant is violated.
    pub(super) fn is_violation(&self, has_failed: bool, excuse: Option<Excuse>) -> bool {
        self.judge_unless(excuse) && has_failed
    }

    /// Counts a visit of a site as a request.
    pub(super) fn count_visit(
        &self,
        has_failed: bool,
        excuse: Option<Excuse>,
        is_before_heal: bool,
    ) {
        self.count_request(has_failed, excuse, is_before_heal);
        if could_succeed(excuse) {
            self.report.borrow_mut().visits.count(excuse);
        }
    }

    /// Counts a request or connection, if it is well-formed and its endpoint is served.
    pub(super) fn count_request(
        &self,
        has_failed: bool,
        excuse: Option<Excuse>,
        is_before_heal: bool,
    ) {
        if !could_succeed(excuse) {
            return;
        }
        let mut report = self.report.borrow_mut();
        if has_failed && let Some(Excuse::Known(failure)) = excuse {
            *report.known_failures.entry(failure).or_default() += 1;
        }
        report.requests.count(excuse);
        if is_before_heal {
            report.requests_before_heal.count(excuse);
        }
    }
}

/// Returns whether a request with this excuse is well-formed, and its endpoint is served.
const fn could_succeed(excuse: Option<Excuse>) -> bool {
    !matches!(excuse, Some(Excuse::PlannedFailure | Excuse::Unserved))
}
