//! Sends the node's configuration, routes and revocations to the parts that enforce them.

use super::ControlPlane;
use crate::basics::prelude::*;
use crate::node::message::ToAcme;
use crate::node::message::{DriverRequest, ToVerifier, ToWorker};
use crate::node::model::snapshot::Snapshot;

impl ControlPlane {
    /// Changes the configuration, and sends the new snapshot to all parts of the node.
    pub(super) fn publish_snapshot(&mut self, change: impl FnOnce(&mut Snapshot)) {
        let before = Arc::clone(&self.snapshot);
        change(Arc::make_mut(&mut self.snapshot));
        let snapshot = Arc::clone(&self.snapshot);
        self.broadcast(&ToWorker::Snapshot(Arc::clone(&snapshot)));
        self.actions.push_back(DriverRequest::PassthroughRules(Arc::clone(&snapshot)).send());
        // Each message makes the ACME client visit all certificates.
        if snapshot.registry.serial == before.registry.serial
            || snapshot.changes_certificate_names(&before)
        {
            self.acme.send(ToAcme::Snapshot(snapshot), &mut self.actions);
        }
    }

    /// Sends the registry to all parts of the node, if it has changed.
    pub(super) fn publish_registry(&mut self) {
        let Some(management) = &self.management else { return };
        if management.registry().serial != self.snapshot.registry.serial {
            let before = Arc::clone(&self.snapshot.registry);
            let registry = Arc::new(management.registry().clone());
            self.erase_deleted_tenants(&registry);
            self.publish_snapshot(|snapshot| snapshot.set_registry(Arc::clone(&registry)));
            let is_serving = self.lifecycle.is_serving();
            if is_serving && before.is_pending != registry.is_pending {
                self.broadcast(&ToWorker::Ready(!registry.is_pending));
            }
            self.update_routing(|routing, cx| routing.on_registry_changed(cx, &before));
        }
    }

    /// Returns whether the node reports that it is ready. For the simulator.
    #[doc(hidden)]
    pub fn is_ready(&self) -> bool {
        self.lifecycle.is_serving() && !self.snapshot.registry.is_pending
    }

    /// Returns the message with the changes that the verifier lacks, if there are any. A driver that
    /// restores revocations must deliver this message before it starts the workers.
    #[doc(hidden)]
    pub fn take_revocation_update(&mut self) -> Option<ToVerifier> {
        self.revocations.take_update().map(|update| ToVerifier::UpdateRevocations(update.into()))
    }

    pub(super) fn publish_revocations(&mut self) {
        let update = self.take_revocation_update();
        self.actions.extend(update.map(ToVerifier::send));
    }
}
