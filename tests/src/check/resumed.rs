//! Invariant 30: a connection through `pico forward` survives the faults of nodes and networks.
//! Invariant 20 checks its bytes, under all faults.

use super::answered::reachable;
use super::{Excuse, Invariant, InvariantChecker, Violation, gossipers};
use crate::actors::tcp::TcpOutcome;
use crate::case::{Fault, Member, Role};
use crate::run::{Phase, Run};
use pico_core::internal::forward::Failure;
use pico_core::internal::resume::DEFAULT_SUSPENSION_TIMEOUT;

/// Checks the forwarded connections when the run has come to rest.
#[derive(Debug, Default)]
pub(super) struct Checker;

impl InvariantChecker for Checker {
    fn invariant(&self) -> Invariant {
        Invariant {
            number: 30,
            name: "resumed",
            description: "a connection through a forwarder survives the faults of nodes and \
                          networks, and frees its buffers when it ends",
        }
    }

    fn check(&mut self, run: &Run) -> Result<(), Violation> {
        if run.phase != Phase::Idle {
            return Ok(());
        }
        for (service, peer) in run.tcp_peers(Role::Service) {
            for record in peer.records() {
                let Some(forwarding) = run.forwarders.get(&record.id) else { continue };
                let is_clean = record.outcome == TcpOutcome::Complete
                    && forwarding.outcome().is_some_and(|it| it.failure.is_none());
                let excuse = Excuse::AnyFault.when(!must_survive(run, record.id, service));
                let is_required = run.verdicts.judge_unless(excuse);
                let what = if forwarding.outcome().is_some() && forwarding.budget.used() > 0 {
                    "still holds buffers"
                } else if !is_clean && is_required {
                    "was not resumed"
                } else {
                    continue;
                };
                let violation = self.violation(run, format!("TCP connection {} {what}", record.id));
                return Err(violation.seen(format_args!("{record:?}, {:?}", forwarding.reports)));
            }
        }
        Ok(())
    }
}

/// Returns whether nothing in the case can justify a reset of a connection to `service`.
fn must_survive(run: &Run, id: u64, service: Member) -> bool {
    let (shape, plan) = (&run.case.shape, run.tcp_plans().of(id));
    let agent = Member { role: Role::Agent, at: service.at };
    let may_be_refused = shape.has_rules() || !shape.quotas.is_empty() || shape.private;
    // The agent's token can expire while it cannot reach a node.
    let may_expire =
        !shape.token_lifetime.0.is_zero() && shape.token_lifetime.0 < run.case.heal.0 * 2;
    // An agent has only a short time to return after another one has started.
    let failure = run.forwarders[&id].outcome().and_then(|it| it.failure.clone());
    let is_replaced = run.instances.of(Role::Agent).count() > shape.agents
        && failure == Some(Failure::NotResumed(Box::new(Failure::AgentReplaced)));
    // These faults can end a process or a local socket.
    let sockets = [run.client_of(id), agent, service, Member { role: Role::Balancer, at: 0 }];
    let is_fatal = |fault: &Fault| {
        if let Fault::Crash { who, .. }
        | Fault::PowerLoss { who, .. }
        | Fault::Stop { who, .. }
        | Fault::Reset { who, .. }
        | Fault::Stall { who, .. }
        | Fault::Revoke { who, .. } = fault
        {
            sockets.iter().any(|member| shape.selects(who, *member))
        } else if let Fault::Cut { from, to, .. } | Fault::Weather { from, to, .. } = fault {
            shape.selects(from, service) || shape.selects(to, service)
        } else {
            matches!(fault, Fault::WrongDate { .. } | Fault::ClockBack { .. })
        }
    };
    !(plan.client.resets || plan.service.resets || may_be_refused || may_expire || is_replaced)
        && run.case.heal.0 < DEFAULT_SUSPENSION_TIMEOUT * 3 / 4
        && !run.case.faults.iter().any(is_fatal)
        && reachable(run, plan.endpoint)
        && (shape.nodes == 1 || gossipers::is_one_cluster(run))
}
