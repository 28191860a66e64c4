//! Invariant 45: a process stays within its memory limit, and prefers small windows to resets.

use super::answered::check_some;
use super::requests::FinishedRequest;
use super::{Cursor, Excuse, Violation};
use crate::actors::Outcome;
use crate::run::Run;

/// Checks the data that each process offers to its sockets, and the outcome of paused downloads.
pub(super) fn check(new: &mut Cursor, run: &Run) -> Result<(), Violation> {
    let limit = run.case.shape.memory_limit;
    if limit == 0 {
        return Ok(());
    }
    for instance in super::bounded::pico_processes(run) {
        let machines = instance.machines.iter();
        let buffered: usize = machines.flat_map(|id| run.world.outbox_sizes(*id)).sum();
        // The bound proves little while a process is far from it.
        if buffered > limit / 8 && run.verdicts.is_violation(buffered > limit / 4 * 3, None) {
            let detail = format!("{buffered} bytes are buffered under a limit of {limit}");
            return Err(Violation::new(run, detail).by(instance.machines[0]));
        }
    }
    check_some(new, run, |request| run.case.load.has_paused_downloads(request.plan.endpoint))
}

/// Returns why a request may fail because of the memory that paused downloads hold.
pub(super) fn excuse(run: &Run, request: &FinishedRequest<'_>) -> Option<Excuse> {
    let shape = &run.case.shape;
    let is_overloaded = matches!(&request.record.outcome,
        Outcome::Error { status: 503, code } if code == "overloaded" || code.is_empty());
    if !run.case.load.has_paused_downloads(request.plan.endpoint) {
        return None;
    }
    // The downloads can occupy all streams of their tunnels.
    if is_overloaded {
        return Some(Excuse::PlannedFailure);
    }
    // A download whose response has arrived completely needs no stream, so only the clients limit
    // their number. Growth can take a quarter of the limit, and resets start at half of it.
    let downloads = (shape.clients * shape.lanes).min(2 * shape.tunnels * shape.streams);
    let initial_windows = downloads * shape.window_bytes;
    Excuse::MemoryLimit.when(shape.memory_limit > 0 && initial_windows > shape.memory_limit / 4)
}
