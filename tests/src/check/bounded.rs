//! Invariant 10: buffers are bounded, and a stalled stream does not block other streams.

use super::{Cursor, Invariant, InvariantChecker, Violation};
use crate::actors::Client;
use crate::case::{Kind, Role};
use crate::explain::describe;
use crate::run::Run;
use core::time::Duration;
use pico_core::Limits;

/// Checks the size of send buffers and the gaps between response bytes.
#[derive(Debug, Default)]
pub(super) struct Checker {
    new: Cursor,
}

impl InvariantChecker for Checker {
    fn invariant(&self) -> Invariant {
        Invariant {
            number: 10,
            name: "bounded",
            description: "buffers stay within their windows, and a stalled stream never blocks \
                       another stream for a second",
        }
    }

    fn check(&mut self, run: &Run) -> Result<(), Violation> {
        let limits = run.limits();
        let most = waiting_max(&limits);
        for instance in run.instances.alive() {
            if !matches!(instance.member.role, Role::Node | Role::Agent) {
                continue;
            }
            for machine in &instance.machines {
                run.verdicts.judge();
                let waiting = run.world.waiting_max(*machine);
                if waiting > most {
                    let detail = format!(
                        "{waiting} bytes are buffered on one connection; the limit is {most}"
                    );
                    return Err(self.violation(run, detail).by(*machine));
                }
            }
        }
        if !run.is_fault_free() {
            return Ok(());
        }
        for instance in run.instances.of(Role::Client) {
            let machine = instance.machines[0];
            for record in self.new.of(machine, run.world.host::<Client>(machine).records()) {
                let plan = run.work.plan(record.id);
                // Two causes of a stall are legitimate: the request's own client or service is
                // slow, or the link is slow, so that all streams queue in the tunnel's send buffer.
                let own = plan.is(Kind::SlowReader) || plan.is(Kind::ServiceHangs);
                if record.gap > GAP_MAX && !own && run.case.link.is_fast() {
                    let verdict = describe::verdict(record, &plan);
                    let detail = format!("stalled for {:.1?} and {verdict}", record.gap);
                    let violation = self.violation(run, detail).of_request(record.id);
                    let violation = violation.seen(format_args!("{record:?}"));
                    return Err(violation.at(record.ended).by(machine));
                }
            }
        }
        Ok(())
    }
}

/// Returns the maximum number of bytes that may be buffered on one connection. A write may exceed
/// the configured limit by a frame and its headers, and control frames are always queued.
fn waiting_max(limits: &Limits) -> usize {
    limits.outbox_bytes * 4 + limits.message_bytes * 2
}

const GAP_MAX: Duration = Duration::from_secs(1);
