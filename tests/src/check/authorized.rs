//! Invariant 17: only clients and agents with valid tokens are served.

use super::{Cursor, Excuse, Violation, disruptions, gossipers};
use crate::actors::{Outcome, Record};
use crate::case::{Kind, Member, Role};
use crate::run::Run;
use core::time::Duration;
use http::Method;
use pico_core::Reason;

/// Checks which requests reach services, which are rejected, and which agents keep their tunnels.
#[derive(Debug, Default)]
pub(super) struct Checker {
    arrivals: Cursor,
    records: Cursor,
}

impl Checker {
    pub(super) fn check(&mut self, run: &Run) -> Result<(), Violation> {
        if run.case.shape.token_lifetime.0.is_zero() {
            return Ok(());
        }
        // With endpoint rules, invariant 25 decides which requests need a token.
        if run.case.shape.has_rules() {
            return Self::check_revocations(run);
        }
        for (machine, service) in super::services(run) {
            for arrival in self.arrivals.of(machine, service.arrivals()) {
                if run.work.plan(arrival.id).is(Kind::Unauthorized) {
                    let violation = Violation::of_arrival(run, machine, arrival);
                    return Err(violation.because("had no valid token"));
                }
            }
        }
        for (machine, client) in super::clients(run) {
            for record in self.records.of(machine, client.records()) {
                run.verdicts.judge();
                if is_refused(record)
                    && !run.work.plan(record.id).is(Kind::Unauthorized)
                    && disruptions::wrong_date(run, record.began, record.ended).is_none()
                {
                    return Err(Violation::of_record(run, machine, record));
                }
            }
        }
        Self::check_revocations(run)
    }

    /// Checks that no agent keeps a tunnel after its token was revoked.
    fn check_revocations(run: &Run) -> Result<(), Violation> {
        let now = run.world.now();
        let confirmations = run.confirmations();
        for ended in run.revocations().iter().filter(|one| now < one.until) {
            let is_involved = |host: Member| {
                matches!(host.role, Role::Node | Role::Operator) || host == ended.who
            };
            let is_slow = run.has_loss(ended.at) || run.case.link.rate > 0;
            let fault =
                disruptions::among_except(run, is_involved, ended.at..now, &[Excuse::InvalidToken])
                    .or(Excuse::Unserved.when(gossipers::running(run).is_empty()));
            if !run.verdicts.judge_unless(fault.or(Excuse::SlowLink.when(is_slow))) {
                continue;
            }
            let mut own = confirmations.iter().filter(|it| {
                it.query.method == Method::POST
                    && it.query.began >= ended.at
                    && it.revocations[0].name.without_issuer().text() == ended.who.name()
            });
            let Some(confirmation) = own.next() else {
                if now > ended.at + REVOCATION_DEADLINE {
                    let detail =
                        format!("no node confirmed the revocation of {}", ended.who.name());
                    return Err(Violation::new(run, detail));
                }
                continue;
            };
            let is_due = now > confirmation.at + REVOCATION_DEADLINE
                && run.covers(&confirmation.revocations[0], ended.who);
            let Some(agent) = run.instances.current(ended.who).filter(|_| is_due) else { continue };
            let machine = agent.machines[0];
            if run.open_tunnels(agent, now).next().is_some() {
                let detail =
                    format!("{} still has a tunnel after its token was revoked", ended.who.name());
                return Err(Violation::new(run, detail).by(machine));
            }
        }
        Ok(())
    }
}

/// Returns whether the request was rejected as unauthenticated or forbidden.
fn is_refused(record: &Record) -> bool {
    let refusals = [Reason::Unauthenticated, Reason::Forbidden].map(|reason| reason.codes().status);
    matches!(&record.outcome, Outcome::Error { status, .. } if refusals.contains(status))
}

/// The time within which all nodes must enforce a revocation.
const REVOCATION_DEADLINE: Duration = Duration::from_secs(3);
