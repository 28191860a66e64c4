//! Invariant 10: buffers are bounded, and a stalled stream does not block other streams.

use super::{Cursor, Violation};
use crate::case::{Kind, Role};
use crate::run::{Instance, Run};
use core::time::Duration;
use pico_core::Limits;

/// Checks the size of send buffers and the gaps between response bytes.
pub(super) fn check(new: &mut Cursor, run: &Run) -> Result<(), Violation> {
    let limits = run.limits();
    let most = waiting_max(&limits);
    for instance in pico_processes(run) {
        for machine in &instance.machines {
            let waiting = run.world.outbox_sizes(*machine).into_iter().max().unwrap_or(0);
            if waiting > most {
                let detail =
                    format!("{waiting} bytes are buffered on one connection; the limit is {most}");
                return Err(Violation::new(run, detail).by(*machine));
            }
        }
    }
    for request in new.requests(run) {
        let gap = request.record.gap;
        let is_own = request.plan.is(Kind::SlowReader) || request.plan.is(Kind::ServiceHangs);
        if !is_own && run.verdicts.is_violation(gap > GAP_MAX, request.delay_excuse(run)) {
            return Err(request.violation(run).because(&format!("stalled for {gap:.1?}")));
        }
    }
    Ok(())
}

/// Iterates over the running nodes and agents.
pub(super) fn pico_processes(run: &Run) -> impl Iterator<Item = &Instance> {
    run.instances.alive().filter(|process| matches!(process.member.role, Role::Node | Role::Agent))
}

/// Returns the maximum number of bytes that may be buffered on one connection. A write may exceed
/// the configured limit by a frame and its headers, and control frames are always queued.
fn waiting_max(limits: &Limits) -> usize {
    limits.outbox_bytes * 4 + limits.message_bytes * 2
}

const GAP_MAX: Duration = Duration::from_secs(1);
