//! An order that waits for a slow DNS command while the node works on other names.

use super::node_state::NodeState;
use super::options::{CertificateSpec, ChallengeType};
use super::store::OrderClaim;
use super::task::{Outcome, Task};
use crate::basics::prelude::*;
use crate::basics::time::Instant;

pub(super) struct ParkedTask {
    task: Task,
    /// The command's ID and result, until the order can continue.
    command_result: Option<(u64, Result<(), String>)>,
}

impl ParkedTask {
    /// Sets `task` aside. The node keeps a claim, so that no other node repeats the command.
    pub(super) fn new(local: &mut NodeState, task: Task) -> Self {
        let id = local.rng.next_u32();
        let name = task.name().into();
        local.parked_claim = Some(OrderClaim { id, name, challenge: None });
        Self { task, command_result: None }
    }

    /// Returns whether an order must wait. Commands run one at a time, because a script that edits
    /// a zone may lose a concurrent change.
    pub(super) fn blocks(&self, local: &NodeState, wanted: &CertificateSpec) -> bool {
        wanted.name == self.task.name()
            || local.store.challenge_type(wanted) == ChallengeType::Dns01Command
    }

    pub(super) fn on_command_done(&mut self, id: u64, result: &Result<(), String>) {
        if self.task.awaits_command(id) {
            self.command_result = Some((id, result.clone()));
        }
    }

    /// Returns when the order can continue.
    pub(super) const fn deadline(&self) -> Instant {
        if self.command_result.is_some() { Instant::ZERO } else { self.task.deadline() }
    }

    pub(super) fn resume(self, local: &mut NodeState) -> (Task, Option<Outcome>) {
        let Self { mut task, command_result } = self;
        local.parked_claim = None;
        let outcome = match command_result {
            Some((id, result)) => task.on_command_done(local, id, result),
            None => task.end_wait(local),
        };
        (task, outcome)
    }
}
