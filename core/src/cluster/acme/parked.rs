//! An order that waits for a slow DNS command while the node works on other names
//! (`spec/acme.md#slow-dns-commands`).

use super::local::Local;
use super::options::{Method, Wanted};
use super::store::Claim;
use super::task::{Outcome, Task};
use crate::basics::prelude::*;
use crate::basics::time::Instant;

pub(super) struct Parked {
    task: Task,
    /// The command's ID and result, until the order can continue.
    done: Option<(u64, Result<(), String>)>,
}

impl Parked {
    /// Sets `task` aside. The node keeps a claim, so that no other node repeats the command.
    pub(super) fn new(local: &mut Local, task: Task) -> Self {
        let (id, name) = (local.rng.next_u32(), task.name().into());
        local.parked_claim = Some(Claim { id, name, challenge: None });
        Self { task, done: None }
    }

    /// Returns whether an order must wait. Commands run one at a time, because a script that edits
    /// a zone may lose a concurrent change.
    pub(super) fn blocks(&self, local: &Local, wanted: &Wanted) -> bool {
        wanted.name == self.task.name() || local.store.method(wanted) == Method::Dns01Command
    }

    pub(super) fn command_done(&mut self, id: u64, result: &Result<(), String>) {
        if self.task.awaits_command(id) {
            self.done = Some((id, result.clone()));
        }
    }

    /// Returns when the order can continue.
    pub(super) const fn deadline(&self) -> Instant {
        if self.done.is_some() { Instant::ZERO } else { self.task.deadline() }
    }

    pub(super) fn resume(self, local: &mut Local) -> (Task, Option<Outcome>) {
        let Self { mut task, done } = self;
        local.parked_claim = None;
        let outcome = match done {
            Some((id, result)) => task.command_done(local, id, result),
            None => task.end_wait(local),
        };
        (task, outcome)
    }
}
