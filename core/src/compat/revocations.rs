//! The released messages about revocations, which carry the whole list and are not acknowledged.

use crate::access::auth::index::{Change, Index, Update};
use crate::basics::id::WorkerId;
use crate::basics::machine::Machine as _;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::interface::host::{Action, Input};
use crate::node::control_plane::ControlPlane;
use crate::node::message::{EnforcedVersion, Message, ToControlPlane, ToVerifier, ToWorker};

/// Converts a control plane's revocation updates to the released messages.
#[derive(Debug)]
pub(super) struct WholeList {
    pub(super) workers: u16,
    index: Index,
    converted: VecDeque<Action<Message>>,
}

impl WholeList {
    pub(super) fn new(workers: u16) -> Self {
        Self { workers, index: Index::default(), converted: VecDeque::new() }
    }

    /// Returns the node's next action, after conversion.
    pub(super) fn poll(&mut self, node: &mut ControlPlane) -> Option<Action<Message>> {
        let action = self.converted.pop_front().or_else(|| node.poll())?;
        if let Action::Letter {
            letter: Message::Verifier(ToVerifier::UpdateRevocations(update)),
            ..
        } = &action
        {
            return Some(self.convert(node, update));
        }
        Some(action)
    }

    /// Queues the messages for the workers, and returns the message for the verifier.
    fn convert(&mut self, node: &mut ControlPlane, update: &Update) -> Action<Message> {
        let workers = (0..self.workers).map(WorkerId);
        for change in &update.changes {
            self.index.apply(change);
            if let Change::Add(revocation) = change {
                let revoked = |worker| ToWorker::Revoked(revocation.clone()).send(worker);
                self.converted.extend(workers.clone().map(revoked));
            }
        }
        for worker in workers {
            let enforced = Message::ControlPlane(ToControlPlane::Enforced(
                worker,
                EnforcedVersion::Revocations(update.serial),
            ));
            // The node's clock never goes back, so it keeps its current time.
            node.handle(Instant::ZERO, Input::Letter(enforced));
        }
        ToVerifier::Revocations(Arc::new(self.index.all().clone())).send()
    }
}
