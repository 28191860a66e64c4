//! Invariant 20: a TCP connection delivers its bytes complete and in order, or is reset.

use super::answered::{is_served, reachable};
use super::{Excuse, Invariant, InvariantChecker, Violation};
use crate::actors::tcp::{TcpOutcome, TcpRecord};
use crate::case::Role;
use crate::run::{Phase, Run};
use std::collections::BTreeSet;

/// Checks the records of TCP clients and services when the run has come to rest.
#[derive(Debug, Default)]
pub(super) struct Checker;

impl InvariantChecker for Checker {
    fn invariant(&self) -> Invariant {
        Invariant {
            number: 20,
            name: "streams",
            description: "a TCP connection reaches one service of its endpoint, and delivers its \
                       bytes complete and in order or is reset",
        }
    }

    fn check(&mut self, run: &Run) -> Result<(), Violation> {
        if run.phase != Phase::Idle {
            return Ok(());
        }
        let (plans, mut arrived) = (run.tcp_plans(), BTreeSet::new());
        for (member, peer) in run.tcp_peers(Role::Client).chain(run.tcp_peers(Role::Service)) {
            for record @ TcpRecord { id, outcome, .. } in peer.records() {
                let plan = plans.of(*id);
                let is_service = member.role == Role::Service;
                let has_healed = *id >= run.case.load.requests && reachable(run, plan.endpoint);
                let may_fail = (!run.is_fault_free() || run.has_short_warm_up()) && !has_healed
                    || plan.client.resets
                    || plan.service.resets
                    || *outcome == TcpOutcome::Refused && run.may_refuse(&run.tcp_visit(record));
                if !is_service {
                    let is_disrupted =
                        (!run.is_fault_free() || run.has_short_warm_up()) && !has_healed;
                    let excuse = Excuse::PlannedFailure
                        .when(plan.client.resets || plan.service.resets)
                        .or(Excuse::Unserved.when(!is_served(
                            run,
                            plan.endpoint,
                            record.began,
                            record.decided,
                        )))
                        .or(Excuse::AnyFault.when(is_disrupted));
                    run.verdicts.judge_unless(excuse);
                    run.verdicts.count_request(excuse, *id < run.case.load.requests);
                }
                let what = match outcome {
                    TcpOutcome::Wrong(what) => what,
                    _ if is_service && member.at % run.case.shape.endpoints != plan.endpoint => {
                        "reached a service of another endpoint"
                    }
                    _ if is_service && !arrived.insert(*id) => "reached two services",
                    TcpOutcome::Refused if !may_fail => "was refused although no fault was active",
                    TcpOutcome::Broken if !may_fail => "was reset although no fault was active",
                    TcpOutcome::Complete | TcpOutcome::Refused | TcpOutcome::Broken => continue,
                };
                let detail = format!("TCP connection {id} at {}: {what}", member.name());
                return Err(self.violation(run, detail).seen(format_args!("{record:?}, {plan:?}")));
            }
        }
        Ok(())
    }
}
