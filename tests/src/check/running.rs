//! Invariant 49: a node does not exit by itself.

use super::Violation;
use super::disruptions::{RECOVERY_MAX, TRANSIT, earlier};
use crate::case::Role;
use crate::run::{Exit, Instance, Run};

/// Checks why each node has exited.
pub(super) fn check(run: &Run) -> Result<(), Violation> {
    run.verdicts.judge();
    for node in run.instances.of(Role::Node).filter(|it| it.exit == Some(Exit::Unrequested)) {
        // Of two namesakes, one must keep running.
        let has_exited_too = |other: &Instance| {
            other.exit == node.exit
                && other.ended.zip(node.ended).is_some_and(|(a, b)| a.max(b) <= a.min(b) + TRANSIT)
        };
        if namesakes(run, node).all(has_exited_too) {
            let detail = format!("{} exited by itself", node.name);
            return Err(Violation::new(run, detail).by(node.machines[0]));
        }
    }
    Ok(())
}

/// Iterates over the processes on other hosts that had a node's name shortly before now, or before
/// the node's exit.
pub(super) fn namesakes<'a>(
    run: &'a Run,
    node: &'a Instance,
) -> impl Iterator<Item = &'a Instance> {
    let until = node.ended.unwrap_or(run.world.now());
    let since = earlier(until, RECOVERY_MAX).max(node.started);
    run.instances.of(Role::Node).filter(move |other| {
        other.name == node.name && other.member != node.member && other.ran_within(since, until)
    })
}
