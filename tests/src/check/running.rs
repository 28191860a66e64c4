//! Invariant 49: a node does not exit by itself, and a new node never stops a serving one.

use super::disruptions::{RECOVERY_MAX, TRANSIT, among_except, earlier};
use super::{Excuse, Violation};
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
        if namesakes(run, node).all(|other| has_exited_too(other) || must_yield(run, other, node)) {
            let detail = format!("{} exited by itself", node.name);
            return Err(Violation::new(run, detail).by(node.machines[0]));
        }
    }
    Ok(())
}

/// Returns whether `node` was ready when its namesake `new` started, and nothing has hidden it from
/// the cluster. Gossip by itself, without a node around it, prefers the later start.
fn must_yield(run: &Run, new: &Instance, node: &Instance) -> bool {
    let period = new.started..node.ended.unwrap_or(run.world.now());
    let tolerated = [Excuse::Crash, Excuse::Starting, Excuse::Converging, Excuse::LostState];
    !run.case.shape.gossip_only
        && run.views.ready_at(node).is_some_and(|ready| ready < new.started)
        && among_except(run, |host| host.role == Role::Node, period, &tolerated).is_none()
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
