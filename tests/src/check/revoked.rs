//! Invariant 23: confirmed changes of the revocations last.

use super::replicated::newest;
use super::{Excuse, Violation};
use crate::actors::{Answer, Query};
use crate::case::Role;
use crate::kernel::{MachineId, START_UNIX_SECS};
use crate::run::{Confirmation, Instance, Run};
use crate::sometimes;
use core::time::Duration;
use http::Method;
use pico_core::Instant;
use pico_core::auth::Revocation;
use pico_core::log_event::LogEvent;

/// Checks the node that confirmed a change, its disk, and the nodes that later use that disk.
/// Invariant 24 extends the result to the other nodes.
#[derive(Debug, Default)]
pub(super) struct Checker {
    /// When the previous check ran.
    checked: Instant,
    /// The number of log events that have been read.
    read: usize,
}

impl Checker {
    pub(super) fn check(&mut self, run: &Run) -> Result<(), Violation> {
        let since = core::mem::replace(&mut self.checked, run.world.now());
        let log_events = &run.world.log_events()[self.read..];
        self.read += log_events.len();
        for change in run.confirmations() {
            let first = if change.at >= since { check_receipt(run, &change) } else { Ok(()) };
            first.and_then(|()| check_node(run, &change, log_events)).map_err(|why| {
                let Query { method, path, .. } = change.query;
                let detail = format!("{} confirmed {method} {path}, but {why}", change.node.name);
                Violation::new(run, detail).seen(format_args!("{:?}", change.query))
            })?;
        }
        Ok(())
    }
}

/// Checks a confirmation that has just arrived.
fn check_receipt(run: &Run, change: &Confirmation<'_>) -> Result<(), String> {
    if change.is_stored != run.case.shape.disk {
        return Err(format!("the response has \"stored\": {}", change.is_stored));
    }
    if change.query.method == Method::POST {
        // The revocation may miss the tokens that were issued while the node's clock lagged.
        let sent = START_UNIX_SECS + change.query.began.since(Instant::ZERO).as_secs();
        let late = sent.saturating_sub(change.revocations[0].at.into());
        if late > run.clock_error().as_secs() {
            return Err(format!("the revocation misses tokens issued in the last {late} s"));
        }
        sometimes!(RevokedLate if late > 0);
    }
    let Some(stored) = stored_revocations(run, change.node) else { return Ok(()) };
    check_list(run, change, &stored).map_err(|why| format!("the node's disk {why}"))
}

/// Returns the revocations that would survive a power loss, if the node has a disk.
pub(super) fn stored_revocations(run: &Run, node: &Instance) -> Option<Vec<Revocation>> {
    let records = newest(run.disk(node.member)?.durable_records());
    let active = records.into_values().filter(|record| record.value.is_some());
    Some(active.filter_map(|record| Revocation::from_key(&record.key)).collect())
}

/// Checks the running node that must have the change.
fn check_node(
    run: &Run,
    change: &Confirmation<'_>,
    log_events: &[(Instant, MachineId, LogEvent)],
) -> Result<(), String> {
    let has_change =
        |node: &&Instance| !node.foreign && (change.is_stored || node.number == change.node.number);
    let Some(node) = run.instances.current(change.node.member).filter(has_change) else {
        return Ok(());
    };
    check_list(run, change, &run.revocations_at(node)).map_err(|why| format!("the node {why}"))?;
    let mut nodes = run.instances.of(Role::Node);
    let all_restarted = nodes.all(|it| !it.is_alive() || it.started > change.at);
    if change.query.method == Method::DELETE {
        sometimes!(RemovalKept if node.started > change.at);
    } else if !may_be_undone(run, change) {
        sometimes!(RevocationKept if all_restarted && node.started > change.at);
        let mut agents = run.instances.of(Role::Agent).map(|agent| agent.member);
        let agent = agents.find(|agent| run.covers(&change.revocations[0], *agent));
        let is_admitted = |(at, worker, event): &(Instant, MachineId, LogEvent)| {
            matches!(event, LogEvent::Registered { subject, .. }
                if agent.is_some_and(|agent| agent.name() == *subject))
                && *at > change.at
                && node.machines.contains(worker)
        };
        if log_events.iter().any(is_admitted) {
            return Err("the node accepted a revoked token".into());
        }
    }
    Ok(())
}

/// Checks that a list of revocations includes a change.
fn check_list(run: &Run, change: &Confirmation<'_>, list: &[Revocation]) -> Result<(), String> {
    let is_removal = change.query.method == Method::DELETE;
    let is_wrong = |changed: &&Revocation| {
        let includes = |it: &Revocation| it.name == changed.name && it.at >= changed.at;
        if is_removal { list.contains(changed) } else { !list.iter().any(includes) }
    };
    let excuse = Excuse::ConcurrentChange.when(may_be_undone(run, change));
    if !run.verdicts.judge_unless(excuse) {
        return Ok(());
    }
    match change.revocations.iter().find(is_wrong) {
        Some(wrong) => Err(format!("{} {}", if is_removal { "has" } else { "lacks" }, wrong.key())),
        None => Ok(()),
    }
}

/// Returns whether a request with the opposite effect may take precedence over a change.
///
/// Between concurrent writes of a record, the later clock wins (`spec/records.md`). A request
/// without a response may take effect at any later time.
fn may_be_undone(run: &Run, change: &Confirmation<'_>) -> bool {
    let Query { method, path, began, .. } = change.query;
    let tolerance = run.clock_error().saturating_mul(2) + Duration::from_secs(2);
    let is_over = |other: &Query| {
        let has_response = matches!(other.answer, Answer::Said(status, _) if status != 504);
        other.answer == Answer::Unreachable
            || has_response && other.ended.is_some_and(|ended| began.since(ended) > tolerance)
    };
    // A later revocation has another time, and is therefore another record.
    let is_unrelated =
        |other: &Query| other.method == Method::POST && other.began.since(change.at) > tolerance;
    let mut opposite = run.queries().iter().filter(|it| it.path == *path && it.method != *method);
    opposite.any(|other| !is_over(other) && !is_unrelated(other))
}
