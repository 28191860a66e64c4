//! The part of the swarm's summary that shows how much the invariants have required.

use super::summary::pluralize;
use crate::check::{self, KnownFailure, VerdictReport, Verdicts};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The verdicts of all seeds so far.
#[derive(Default)]
pub(super) struct VerdictTotals {
    sum: VerdictReport,
    /// The number of seeds in which each invariant was judged.
    seeds: BTreeMap<u8, u64>,
}

impl VerdictTotals {
    pub(super) fn add(&mut self, report: &VerdictReport) {
        self.sum.add(report);
        for number in report.invariants.keys() {
            *self.seeds.entry(*number).or_default() += u64::from(report.has_judged(*number));
        }
    }

    /// Returns whether every invariant was judged at least once.
    pub(super) fn is_complete(&self) -> bool {
        check::invariants().iter().all(|invariant| self.sum.has_judged(invariant.number))
    }

    pub(super) fn lines(&self) -> Vec<String> {
        let mut lines = vec!["invariant         seeds     judged    excused".to_owned()];
        for check::Invariant { number, name, .. } in check::invariants() {
            let (seeds, verdicts) = self.of(number);
            let mark = if seeds == 0 { "  <- never judged" } else { "" };
            let counts = format!("{seeds:7} {:10} {:10}", verdicts.judged, verdicts.excused());
            lines.push(format!("{number:3} {name:12}{counts}{mark}"));
        }
        lines.push(format!(
            "requests with a required outcome: {}; before heal: {}; visits of sites: {}",
            share(&self.sum.requests),
            share(&self.sum.requests_before_heal),
            share(&self.sum.visits),
        ));
        lines.extend(known_failure_lines(&self.sum.known_failures));
        lines
    }

    /// Adds the totals to the swarm's JSON report.
    pub(super) fn write_json(&self, report: &mut Value) {
        for invariant in check::invariants() {
            let (seeds, verdicts) = self.of(invariant.number);
            let mut row = verdicts_json(&verdicts);
            row["number"] = invariant.number.into();
            row["seeds"] = seeds.into();
            report["invariants"][invariant.name] = row;
        }
        report["known_failures"] = json!(self.sum.known_failures);
        report["visits"] = verdicts_json(&self.sum.visits);
        report["requests"] = verdicts_json(&self.sum.requests);
        report["requests_before_heal"] = verdicts_json(&self.sum.requests_before_heal);
    }

    fn of(&self, number: u8) -> (u64, Verdicts) {
        let seeds = self.seeds.get(&number).copied().unwrap_or_default();
        (seeds, self.sum.invariants.get(&number).cloned().unwrap_or_default())
    }
}

/// Describes how many requests each known failure has failed.
pub(super) fn known_failure_lines(
    counts: &BTreeMap<KnownFailure, u64>,
) -> impl Iterator<Item = String> {
    counts.iter().map(|(failure, count)| {
        let name = json!(failure);
        format!(
            "known failure {}: Pico failed {} because of a defect that is not fixed yet",
            name.as_str().unwrap_or_default(),
            pluralize(*count, "request")
        )
    })
}

fn share(verdicts: &Verdicts) -> String {
    let total = verdicts.judged + verdicts.excused();
    format!("{} of {total} ({}%)", verdicts.judged, verdicts.judged * 100 / total.max(1))
}

fn verdicts_json(verdicts: &Verdicts) -> Value {
    json!({ "judged": verdicts.judged, "excused": verdicts.excused(), "excuses": verdicts.excuses })
}
