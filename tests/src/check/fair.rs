//! Invariant 18: an endpoint within its limits is served whatever another endpoint does.

use super::{Cursor, Violation};
use crate::run::Run;
use core::time::Duration;

/// Checks that greedy endpoints neither fail nor delay the plain requests of other endpoints.
#[derive(Debug, Default)]
pub(super) struct Checker {
    new: Cursor,
}

impl Checker {
    pub(super) fn check(&mut self, run: &Run) -> Result<(), Violation> {
        if run.case.load.greedy_endpoints == 0 {
            return Ok(());
        }
        for request in self.new.requests(run) {
            let record = request.record;
            // No request for a greedy endpoint is plain.
            let is_plain = request.plan.kinds.is_empty() && record.behind.is_none();
            if !is_plain || !run.verdicts.judge_unless(request.excuse(run)) {
                continue;
            }
            let took = record.head.unwrap_or(record.ended).since(record.began);
            // An HTTP/2 client may itself hold a request until it has a free stream.
            let is_timed = request.delay_excuse(run).is_none() && !run.case.shape.http2;
            if request.has_failed(run) || is_timed && took > request.plan.think + DELAY_MAX {
                let mut violation = request.violation(run);
                violation.detail = format!("waited {took:.1?} and {}", violation.detail);
                return Err(violation);
            }
        }
        Ok(())
    }
}

/// The maximum time that a fast network and Pico may add to the service's response time.
const DELAY_MAX: Duration = Duration::from_secs(1);
