//! Invariant 17: only clients and agents with valid tokens are served.

use super::{Broken, Cursor, Invariant, Judge};
use crate::actors::{Client, Outcome, Record};
use crate::case::{Fault, Kind, Role};
use crate::explain::words;
use crate::kernel::SeatId;
use crate::run::{Run, Tunnels};
use core::time::Duration;
use pico_core::Reason;
use std::collections::BTreeMap;

/// Checks which requests reach services, which are rejected, and which agents keep their tunnels.
#[derive(Debug, Default)]
pub(super) struct Checker {
    arrivals: Cursor,
    records: Cursor,
    read: usize,
    tunnels: BTreeMap<SeatId, Tunnels>,
}

impl Judge for Checker {
    fn invariant(&self) -> Invariant {
        Invariant {
            number: 17,
            name: "authorized",
            sentence: "if nodes require tokens, requests without a valid token are rejected, \
                       valid tokens are accepted, and revoked agents lose all tunnels within 3 s",
        }
    }

    fn look(&mut self, run: &Run) -> Result<(), Broken> {
        if run.case.shape.token_lifetime.0.is_zero() {
            return Ok(());
        }
        for (seat, service) in super::services(run) {
            for arrival in self.arrivals.of(seat, service.arrivals()) {
                if run.work.plan(arrival.id).is(Kind::Unauthorized) {
                    let broken =
                        self.broken(run, "reached a service without a valid token".to_owned());
                    return Err(broken.of_request(arrival.id).at(arrival.began).by(seat));
                }
            }
        }
        for life in run.cast.of(Role::Client) {
            let seat = life.seats[0];
            for record in self.records.of(seat, run.world.host::<Client>(seat).records()) {
                let plan = run.work.plan(record.id);
                let wrong = if plan.is(Kind::Unauthorized) {
                    matches!(record.outcome, Outcome::Complete { .. })
                } else {
                    is_refused(record) && !has_wrong_date(run)
                };
                if wrong {
                    let broken = self.broken(run, words::verdict(record, &plan));
                    return Err(broken.of_request(record.id).at(record.ended).by(seat));
                }
            }
        }
        self.check_revocations(run)
    }
}

impl Checker {
    /// Checks that no agent keeps a tunnel after its token was revoked.
    fn check_revocations(&mut self, run: &Run) -> Result<(), Broken> {
        let notes = run.world.notes();
        for (_, seat, note) in notes.get(self.read..).unwrap_or_default() {
            self.tunnels.entry(*seat).or_default().hear(note);
        }
        self.read = notes.len();
        let now = run.world.now();
        let due = |at| now > at + REVOCATION_DEADLINE;
        for ended in run.ended_tokens().iter().filter(|one| due(one.at) && now < one.until) {
            let agent = run.cast.now(ended.who).filter(|life| life.born < ended.at);
            let Some(seat) = agent.map(|life| life.seats[0]).filter(|_| is_plain(run)) else {
                continue;
            };
            if self.tunnels.get(&seat).is_some_and(Tunnels::is_online) {
                let detail =
                    format!("{} still has a tunnel after its token was revoked", ended.who.name());
                return Err(self.broken(run, detail).by(seat));
            }
        }
        Ok(())
    }
}

/// Returns whether the request was rejected as unauthenticated or forbidden.
fn is_refused(record: &Record) -> bool {
    let refusals = [Reason::Unauthenticated, Reason::Forbidden].map(|reason| reason.told().status);
    matches!(&record.outcome, Outcome::Error { status, .. } if refusals.contains(status))
}

/// Returns whether the case sets a wrong wall clock, which can make valid tokens appear expired.
fn has_wrong_date(run: &Run) -> bool {
    run.case.faults.iter().any(|fault| matches!(fault, Fault::WrongDate { .. }))
}

/// Returns whether the case has no faults that could delay the propagation of a revocation.
fn is_plain(run: &Run) -> bool {
    let harmless = |fault: &Fault| matches!(fault, Fault::Revoke { .. } | Fault::Renewal { .. });
    let link = &run.case.link;
    link.loss.millionths() == 0 && link.rate == 0 && run.case.faults.iter().all(harmless)
}

/// The time within which all nodes must enforce a revocation.
const REVOCATION_DEADLINE: Duration = Duration::from_secs(3);
