//! Invariant 29: an open TCP connection survives an outage between agents and nodes.

use super::{Invariant, InvariantChecker, Violation};
use crate::actors::tcp::TcpOutcome;
use crate::case::{Case, Chance, Fault, Role, Span};
use crate::run::{Phase, Run};
use pico_core::Instant;

/// Checks the records of TCP clients in runs whose only fault is such an outage.
#[derive(Debug, Default)]
pub(super) struct Checker;

impl InvariantChecker for Checker {
    fn invariant(&self) -> Invariant {
        Invariant {
            number: 29,
            name: "survived",
            description: "an open TCP connection survives an outage of 90 s between agents and nodes",
        }
    }

    fn check(&mut self, run: &Run) -> Result<(), Violation> {
        let Some(start) = outage_start(&run.case).filter(|_| run.phase == Phase::Idle) else {
            return Ok(());
        };
        let plans = run.tcp_plans();
        for record in run.tcp_peers(Role::Client).flat_map(|(_, client)| client.records()) {
            let plan = plans.of(record.id);
            let was_open = record.is_established && record.decided < start;
            let resets = plan.client.resets || plan.service.resets;
            if was_open && !resets {
                run.verdicts.judge();
            }
            if was_open && !resets && record.outcome == TcpOutcome::Broken {
                let detail = format!("TCP connection {} did not survive the outage", record.id);
                return Err(self.violation(run, detail).seen(format_args!("{record:?}, {plan:?}")));
            }
        }
        Ok(())
    }
}

/// Returns when the outage starts, if nothing else can break a connection. A token can, because it
/// may expire before its replacement gets through.
fn outage_start(case: &Case) -> Option<Instant> {
    let [Fault::Cut { from, to, at, lasts, .. }] = &case.faults[..] else { return None };
    let applies = from.starts_with("agent")
        && to.starts_with("node")
        && *lasts <= Span::secs(90)
        && !case.shape.udp
        && case.link.loss == Chance::NEVER
        && case.shape.token_lifetime.0.is_zero();
    applies.then(|| Instant::ZERO + at.0)
}
