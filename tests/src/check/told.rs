//! Invariant 15: status API queries get a timely response.

use super::{Broken, Cursor, Invariant, Judge};
use crate::actors::{Answer, Operator, Question};
use crate::case::{Fault, Member, Role};
use crate::kernel::SeatId;
use crate::run::{Life, Moment, Run};
use core::time::Duration;
use pico_core::{Instant, Limits, Reason};

/// Checks the outcomes of the operator's status API queries.
#[derive(Debug, Default)]
pub(super) struct Checker {
    new: Cursor,
    /// The queries that were still in progress at the last check.
    open: Vec<usize>,
}

impl Judge for Checker {
    fn invariant(&self) -> Invariant {
        Invariant {
            number: 15,
            name: "told",
            sentence: "a status API query about any node gets a complete response or one clean \
                       error within the API's timeouts, and a complete response once all faults \
                       have healed",
        }
    }

    fn look(&mut self, run: &Run) -> Result<(), Broken> {
        for life in run.cast.of(Role::Operator) {
            let seat = life.seats[0];
            let all = run.world.host::<Operator>(seat).questions();
            let known = all.len() - self.new.of(seat, all).len();
            self.open.extend(known..all.len());
            let open = std::mem::take(&mut self.open);
            for at in open {
                let question = &all[at];
                if question.ended.is_none() {
                    self.open.push(at);
                } else if !is_permitted(run, seat, question) {
                    let broken = self.broken(run, verdict(question));
                    let broken = broken.seen(format_args!("{question:?}"));
                    let ended = question.ended.unwrap_or(question.began);
                    return Err(broken.at(ended).by(seat));
                }
            }
        }
        if run.moment == Moment::Rest && !self.open.is_empty() {
            return Err(
                self.broken(run, format!("{} status queries never finished", self.open.len()))
            );
        }
        Ok(())
    }
}

/// Returns whether the outcome of a query is permitted in this run.
fn is_permitted(run: &Run, seat: SeatId, question: &Question) -> bool {
    let ended = question.ended.unwrap_or(question.began);
    let calm = calm(run, question.began);
    let hit = run.world.net().was_hit(seat, question.conn);
    // A node that dies cannot respond, and a paused node responds late.
    let asked = Member { role: Role::Node, at: question.to };
    let mut lives = run.cast.of(Role::Node).filter(|life| life.member == asked);
    let gone = !lives.any(|life| throughout(life, question.began, ended));
    let excused = hit || gone || may_be_slow(run, asked);
    match &question.answer {
        Answer::Open | Answer::Wrong(_) => false,
        Answer::Said(200, _) => is_timely(question, ended) || excused,
        Answer::Said(status, code) => {
            let fits = is_defined_error(*status, code, question);
            fits && (is_timely(question, ended) || excused)
                && (!calm || is_expected_error(*status, question, run))
        }
        Answer::Unreachable | Answer::Broken => excused || !calm,
        Answer::Silence => excused || question.connected.is_none(),
    }
}

/// Describes a query and its outcome.
fn verdict(question: &Question) -> String {
    let Question { to, path, began, ended, answer, .. } = question;
    let took = ended.unwrap_or(*began).since(*began);
    let how = match answer {
        Answer::Open => "is still in progress".into(),
        Answer::Said(status, code) => {
            format!("was answered {}", format!("{status} {code}").trim_end())
        }
        Answer::Unreachable => "could not connect".into(),
        Answer::Broken => "got a truncated response".into(),
        Answer::Silence => "timed out".into(),
        Answer::Wrong(why) => format!("got an incorrect response: {why}"),
    };
    format!("GET {path} at node-{to} {how}, after {took:.1?}")
}

/// Returns whether the response arrived within the applicable status timeouts plus the network
/// delay.
fn is_timely(question: &Question, ended: Instant) -> bool {
    let limits = Limits::default();
    let remote = question.about.map_or(Duration::ZERO, |_| limits.status_remote_timeout);
    let began = question.connected.unwrap_or(question.began);
    question.head.unwrap_or(ended).since(began) <= limits.status_timeout + remote + NETWORK_DELAY
}

/// Returns whether Pico defines an error with this status and code, or the response is a 503 from
/// `/ready`.
fn is_defined_error(status: u16, code: &str, question: &Question) -> bool {
    let told = Reason::ALL.iter().map(|reason| reason.told());
    let mut fits = told.filter(|told| told.status == status && told.code == code);
    fits.next().is_some() || (status == 503 && question.path.starts_with("/ready"))
}

/// Returns whether an error is the correct response to the query.
fn is_expected_error(status: u16, question: &Question, run: &Run) -> bool {
    let nobody = question.about == Some(run.case.shape.nodes);
    // The queried node may be shutting down, or may have restarted under a different name.
    let there = |life: &Life| {
        life.told.is_none() && question.path.ends_with(&format!("node={}", life.name))
    };
    let gone = question
        .about
        .is_some_and(|at| !run.cast.now(Member { role: Role::Node, at }).is_some_and(there));
    // A query that names a node can fail on a standalone node, which has no membership list, not
    // even for its own name. The same applies to a node that cannot reach any join address.
    let lonely = run.case.shape.nodes == 1 || !run.can_be_joined();
    let alone = question.about.is_some() && lonely;
    let endpoint = status == 404 && question.path.starts_with("/status/endpoints/");
    nobody || gone || alone || endpoint
}

/// Returns whether, at time `at`, all faults have ended and the cluster has had time to converge.
fn calm(run: &Run, at: Instant) -> bool {
    let healed = Instant::ZERO + run.case.heal.0 + super::gossipers::bound(run);
    at >= healed && run.moment < Moment::Stopping && run.case.link.loss.millionths() == 0
}

/// Returns whether a process ran for the whole period between the times `from` and `to` without
/// starting to shut down.
fn throughout(life: &Life, from: Instant, to: Instant) -> bool {
    life.born <= from
        && life.ended.is_none_or(|ended| ended > to)
        && life.told.is_none_or(|told| told > to)
}

/// Returns whether the case pauses or slows down the given node.
fn may_be_slow(run: &Run, member: Member) -> bool {
    run.case.faults.iter().any(|fault| match fault {
        Fault::Pause { who, .. } | Fault::Slow { who, .. } => run.case.shape.means(who, member),
        Fault::Crash { .. }
        | Fault::PowerLoss { .. }
        | Fault::Stop { .. }
        | Fault::Overload { .. }
        | Fault::Sick { .. }
        | Fault::Drift { .. }
        | Fault::ClockBack { .. }
        | Fault::WrongDate { .. }
        | Fault::Renewal { .. }
        | Fault::Revoke { .. }
        | Fault::Namesake { .. }
        | Fault::Recycled { .. }
        | Fault::Turnover { .. }
        | Fault::Intruder { .. }
        | Fault::Churn { .. }
        | Fault::Cut { .. }
        | Fault::Weather { .. }
        | Fault::Reset { .. }
        | Fault::Stall { .. }
        | Fault::Refuse { .. }
        | Fault::Blackhole { .. }
        | Fault::Names { .. } => false,
    })
}

/// The allowance for network delay: a few round trips on the slowest link.
const NETWORK_DELAY: Duration = Duration::from_secs(3);
