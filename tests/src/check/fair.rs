//! Invariant 18: an endpoint within its limits is served whatever another endpoint does.

use super::{Broken, Cursor, Invariant, Judge};
use crate::actors::{Client, Outcome};
use crate::case::Role;
use crate::explain::words;
use crate::run::Run;
use core::time::Duration;

/// Checks that greedy endpoints neither fail nor delay the plain requests of other endpoints.
#[derive(Debug, Default)]
pub(super) struct Checker {
    new: Cursor,
}

impl Judge for Checker {
    fn invariant(&self) -> Invariant {
        Invariant {
            number: 18,
            name: "fair",
            sentence: "an endpoint within its limits is served whatever another endpoint does",
        }
    }

    fn look(&mut self, run: &Run) -> Result<(), Broken> {
        // Under faults, a failure cannot be attributed to another endpoint.
        if run.case.load.greedy_endpoints == 0 || !run.is_calm() || run.is_cold() {
            return Ok(());
        }
        for life in run.cast.of(Role::Client) {
            let seat = life.seats[0];
            for record in self.new.of(seat, run.world.host::<Client>(seat).records()) {
                let plan = run.work.plan(record.id);
                // No request for a greedy endpoint is plain.
                if !plan.kinds.is_empty() || record.behind.is_some() {
                    continue;
                }
                let took = record.head.unwrap_or(record.ended).since(record.began);
                // An HTTP/2 client may itself hold a request until it has a free stream.
                let is_timed = run.case.link.is_fast() && !run.case.shape.http2;
                let is_late = is_timed && took > plan.think + DELAY_MAX;
                if is_late || !matches!(record.outcome, Outcome::Complete { .. }) {
                    let (endpoint, verdict) = (plan.endpoint, words::verdict(record, &plan));
                    let detail = format!("waited {took:.1?} for endpoint-{endpoint} and {verdict}");
                    let broken = self.broken(run, detail).of_request(record.id);
                    let broken = broken.seen(format_args!("{record:?}"));
                    return Err(broken.at(record.ended).by(seat));
                }
            }
        }
        Ok(())
    }
}

/// The maximum time that a fast network and Pico may add to the service's response time.
const DELAY_MAX: Duration = Duration::from_secs(1);
