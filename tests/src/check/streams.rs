//! Invariant 20: a TCP connection delivers its bytes complete and in order, or is reset.

use super::{Violation, connections};
use crate::actors::tcp::{TcpOutcome, TcpRecord};
use crate::case::Role;
use crate::run::{Phase, Run};
use std::collections::BTreeSet;

/// Checks the records of TCP clients and services when the run has come to rest. A deployment ends
/// without a rest, and has no exemptions that could decide which resets are avoidable.
pub(super) fn check(run: &Run) -> Result<(), Violation> {
    if run.phase == Phase::Idle {
        check_delivery(run).and_then(|()| check_failures(run))
    } else if run.phase == Phase::Over && run.case.is_deployment() {
        check_delivery(run)
    } else {
        Ok(())
    }
}

fn check_delivery(run: &Run) -> Result<(), Violation> {
    let (plans, mut arrived) = (run.tcp_plans(), BTreeSet::new());
    for (member, peer) in run.tcp_peers(Role::Client).chain(run.tcp_peers(Role::Service)) {
        for record @ TcpRecord { id, outcome, .. } in peer.records() {
            let plan = plans.of(*id);
            let is_service = member.role == Role::Service;
            let what = match outcome {
                TcpOutcome::Wrong(what) => what,
                _ if is_service && member.at % run.case.shape.endpoints != plan.endpoint => {
                    "reached a service of another endpoint"
                }
                _ if is_service && !arrived.insert(*id) => "reached two services",
                TcpOutcome::Complete | TcpOutcome::Refused | TcpOutcome::Broken => continue,
            };
            let detail = format!("TCP connection {id} at {}: {what}", member.name());
            return Err(Violation::new(run, detail).seen(format_args!("{record:?}, {plan:?}")));
        }
    }
    Ok(())
}

fn check_failures(run: &Run) -> Result<(), Violation> {
    for connection in connections::all(run) {
        let TcpRecord { id, outcome, began, .. } = connection.client;
        let excuse = connection.excuse(run);
        let has_failed = connection.has_failed(run);
        run.verdicts.count_request(has_failed, excuse, run.is_before_heal(*began));
        if run.verdicts.is_violation(has_failed, excuse) {
            let what = if *outcome == TcpOutcome::Refused { "refused" } else { "reset" };
            let detail = format!(
                "TCP connection {id} was {what} without a fault on its path\n  {}",
                connection.path.describe(run)
            );
            return Err(Violation::new(run, detail).seen(format_args!("{connection:?}")));
        }
    }
    Ok(())
}
