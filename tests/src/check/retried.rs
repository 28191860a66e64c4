//! Invariant 19: a request that no service has seen fails over.

use super::{Cursor, Invariant, InvariantChecker, Violation};
use crate::run::Run;

/// Checks the requests for endpoints of which a service is down.
#[derive(Debug, Default)]
pub(super) struct Checker {
    new: Cursor,
}

impl InvariantChecker for Checker {
    fn invariant(&self) -> Invariant {
        Invariant {
            number: 19,
            name: "retried",
            description: "a request that no service has seen fails over to a service that is up, \
                       whatever its size and route",
        }
    }

    fn check(&mut self, run: &Run) -> Result<(), Violation> {
        for request in self.new.requests(run) {
            let path = &request.path;
            if path.destination.has_dead_service(run, &(path.began..path.decided))
                && run.verdicts.judge_unless(request.excuse(run))
                && request.has_failed(run)
            {
                return Err(request.violation(self, run));
            }
        }
        Ok(())
    }
}
