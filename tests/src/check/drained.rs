//! Invariant 11: graceful shutdown loses no requests.

use super::{Cursor, Invariant, InvariantChecker, Violation};
use crate::run::Run;

/// Checks the requests that overlap the shutdown of a node, or of an agent of their endpoint.
#[derive(Debug, Default)]
pub(super) struct Checker {
    new: Cursor,
}

impl InvariantChecker for Checker {
    fn invariant(&self) -> Invariant {
        Invariant {
            number: 11,
            name: "drained",
            description: "a graceful shutdown or rolling restart loses no request: started requests \
                       complete, and so do all others if another upstream is available",
        }
    }

    fn check(&mut self, run: &Run) -> Result<(), Violation> {
        for request in self.new.requests(run) {
            if request.path.draining(run).next().is_some()
                && run.verdicts.judge_unless(request.excuse(run))
                && request.has_failed(run)
            {
                return Err(request.violation(self, run));
            }
        }
        Ok(())
    }
}
