//! Compares the results of the load with the `expect` key of the case.

use super::{Invariant, Violation};
use crate::run::Run;

/// The number under which an unmet expectation is reported. No invariant has this number.
pub const EXPECTATION: u8 = 0;

/// Returns a violation if the load has exceeded any bound. The violation is named after the first
/// such bound, and refers to a request that shows the excess.
pub(crate) fn unmet_expectation(run: &Run) -> Option<Violation> {
    let expect = run.case.expect;
    let outcomes = run.outcomes();
    let mut unmet = Vec::new();
    let count = outcomes.failed.len();
    if let Some(most) = expect.failed.filter(|most| count as u64 > *most) {
        let detail = format!("{count} of the requests failed, but expect.failed is {most}");
        unmet.push(("expect.failed", outcomes.failed[0].1, detail));
    }
    for (name, most, percentile) in expect.latencies() {
        let Some(most) = most else { continue };
        let Some((latency, id)) = outcomes.latency(percentile) else {
            unmet.push((name, 0, format!("{name} is set, but the load has no plain request")));
            continue;
        };
        if latency > most.0 {
            let detail = format!("request {id} took {latency:.3?}, but {name} is {:.3?}", most.0);
            unmet.push((name, id, detail));
        }
    }
    let &(name, id, _) = unmet.first()?;
    let details: Vec<_> = unmet.into_iter().map(|(.., detail)| detail).collect();
    let description = "the results of the load are within the bounds that the case sets";
    let invariant = Invariant { number: EXPECTATION, name, description };
    let violation = Violation { invariant, ..Violation::new(run, details.join("; ")) };
    Some(violation.of_request(id))
}
