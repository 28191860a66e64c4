//! Invariant 25: the endpoint rules decide which requests reach a service.

use super::{Invariant, InvariantChecker, Violation};
use crate::case::{Fault, Role};
use crate::rules::{Denial, Visit};
use crate::run::{Phase, Run};
use crate::sometimes;
use pico_core::Instant;
use std::collections::BTreeMap;

/// Compares the result of each request and TCP connection with the rules that were in force.
#[derive(Debug, Default)]
pub(super) struct Checker;

impl InvariantChecker for Checker {
    fn invariant(&self) -> Invariant {
        Invariant {
            number: 25,
            name: "ruled",
            description: "no request or TCP connection that the rules in force deny reaches a \
                          service, and no rule refuses one that they allow",
        }
    }

    fn check(&mut self, run: &Run) -> Result<(), Violation> {
        let shape = &run.case.shape;
        if run.phase != Phase::Idle || !(shape.has_rules() || shape.tcp) {
            return Ok(());
        }
        let arrivals = arrivals(run);
        for visit in run.visits() {
            if let Err(detail) = judge(run, &visit, arrivals.get(&visit.id).copied()) {
                let rules = run.rules_in_force(&visit, visit.decided);
                let violation =
                    self.violation(run, detail).seen(format_args!("{visit:?}, {rules:?}"));
                let request = Some(visit.id).filter(|_| !shape.tcp);
                return Err(Violation { request, ..violation.at(visit.decided) });
            }
        }
        Ok(())
    }
}

/// Returns when each request or connection was first known to have reached a service.
fn arrivals(run: &Run) -> BTreeMap<u64, Instant> {
    let requests = super::services(run).flat_map(|(_, service)| service.arrivals());
    let peers = run.tcp_peers(Role::Client).chain(run.tcp_peers(Role::Service));
    let connections = peers.flat_map(|(_, peer)| peer.records()).filter(|it| it.is_established);
    let all = requests.map(|it| (it.id, it.began)).chain(connections.map(|it| (it.id, it.decided)));
    let mut first = BTreeMap::<u64, Instant>::new();
    for (id, at) in all {
        first.entry(id).and_modify(|known| *known = at.min(*known)).or_insert(at);
    }
    first
}

fn judge(run: &Run, visit: &Visit, arrived: Option<Instant>) -> Result<(), String> {
    let what = visit.way.map(|way| format!("TCP connection {} ({way:?}) ", visit.id));
    let what = what.unwrap_or_default();
    let rules = run.rules_in_force(visit, arrived.unwrap_or(visit.decided));
    let denials: Vec<Denial> = rules.iter().filter_map(|rule| rule.denial(visit)).collect();
    sometimes!(RulesChanged if !denials.is_empty() && denials.len() < rules.len());
    if arrived.is_some() {
        if denials.len() == rules.len() {
            return Err(format!("{what}reached a service although it is denied: {denials:?}"));
        }
        sometimes!(CustomDomain if visit.visitor.uses_domain);
        sometimes!(PasswordHashed if rules.iter().all(|rule| rule.hashes(visit)));
    }
    let Some(status @ (401 | 403 | 404 | 405 | 407 | 421)) = visit.refusal else { return Ok(()) };
    sometimes!(RuleDenied if denials.iter().any(|denial| *denial != Denial::Credentials));
    // A valid token can appear expired to a node with a wrong clock.
    let has_wrong_date = run.case.faults.iter().any(|it| matches!(it, Fault::WrongDate { .. }));
    let may_be_expired =
        has_wrong_date && matches!(status, 401 | 407) && visit.visitor.login.is_none();
    if may_be_expired || denials.iter().any(|it| it.explains(status, visit.way.is_some())) {
        return Ok(());
    }
    Err(format!("{what}was refused with status {status}, but the rules deny it for {denials:?}"))
}
