//! Invariant 32: a session admits exactly its user, at its site, for its lifetime, on every node.

use super::{Invariant, InvariantChecker, Violation};
use crate::actors::{PageLoad, Step};
use crate::login::{LIFETIME, SITES, USERS};
use crate::run::Run;
use core::time::Duration;

/// Compares each response to a browser with the responses that are correct for its request.
#[derive(Debug, Default)]
pub(super) struct Checker {
    checked: usize,
}

impl InvariantChecker for Checker {
    fn invariant(&self) -> Invariant {
        Invariant {
            number: 32,
            name: "logged-in",
            description: "any node continues a login, and a session admits exactly its user at \
                          its site until it expires",
        }
    }

    fn check(&mut self, run: &Run) -> Result<(), Violation> {
        let loads = run.page_loads();
        for load in &loads[core::mem::replace(&mut self.checked, loads.len())..] {
            run.verdicts.judge();
            // Two clocks can err in opposite directions, and each counts whole seconds.
            if !is_correct(load, 2 * (run.clock_error() + Duration::from_secs(1))) {
                let detail = format!("{:?} got the status {}", load.step, load.status);
                return Err(self
                    .violation(run, detail)
                    .seen(format_args!("{load:?}"))
                    .at(load.ended));
            }
        }
        Ok(())
    }
}

fn is_correct(load: &PageLoad, error: Duration) -> bool {
    let PageLoad { browser, step, began, ended, status, has_session } = load;
    // Tickets have the same lifetime as the sessions of a simulation.
    let may_have_expired = ended.since(browser.started) + error >= LIFETIME;
    match (*step, *status) {
        // The provider or the node is unavailable, or the request was delayed on its way.
        (_, 408 | 503) => !has_session,
        (Step::Start | Step::Callback | Step::StolenTicket, status) => {
            status == 302 && !has_session
        }
        (Step::Finish, 302) => *has_session,
        (Step::Finish, status) => status == 401 && may_have_expired,
        (Step::Fetch(site, _), 401) => site != browser.site || may_have_expired,
        (Step::Fetch(site, since), status) => {
            let is_allowed = SITES[site].2.contains(&USERS[browser.user]);
            site == browser.site
                && began.since(since) <= LIFETIME + error
                && status == if is_allowed { 502 } else { 403 }
        }
    }
}
