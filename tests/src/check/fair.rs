//! Invariant 18: an endpoint within its limits is served whatever another endpoint does.

use super::{Cursor, Violation};
use crate::run::Run;
use core::time::Duration;

/// Checks that greedy endpoints neither fail nor delay the plain requests of other endpoints.
pub(super) fn check(new: &mut Cursor, run: &Run) -> Result<(), Violation> {
    if run.case.load.greedy_endpoints == 0 {
        return Ok(());
    }
    for request in new.requests(run) {
        let record = request.record;
        // No request for a greedy endpoint is plain.
        if !run.is_plain(record) || !run.verdicts.judge_unless(request.excuse(run)) {
            continue;
        }
        let took = record.head.unwrap_or(record.ended).since(record.began);
        // An HTTP/2 client may itself hold a request until it has a free stream.
        let is_timed = request.delay_excuse(run).is_none() && !run.case.shape.http2;
        if request.has_failed(run) || is_timed && took > request.plan.think + DELAY_MAX {
            return Err(request.violation(run).because(&format!("waited {took:.1?}")));
        }
    }
    Ok(())
}

/// The maximum time that a fast network and Pico may add to the service's response time.
const DELAY_MAX: Duration = Duration::from_secs(1);
