//! Admits the requests of tenants, and erases the history and traffic of deleted tenants
//! (`spec/scopes.md`).

use super::ControlPlane;
use crate::basics::machine::Machine as _;
use crate::cluster::history::{Deletion, Input};
use crate::cluster::management::{Registry, TenantState};
use crate::node::api::admin::Request;

impl ControlPlane {
    /// Returns whether the caller is a tenant that was deleted or suspended while its request waited.
    pub(super) fn has_lost_access(&self, request: &Request) -> bool {
        let state = request.caller.tenant().map(|name| self.snapshot.registry.tenant(name));
        state.is_some_and(|tenant| tenant.is_none_or(|it| it.suspended))
    }

    /// Applies the deletions that `registry` has and the current snapshot lacks.
    pub(super) fn erase_deleted_tenants(&mut self, registry: &Registry) {
        let (now, before) = (self.clock.now(), &self.snapshot.registry.tenants);
        for name in registry.tenants.changes_since(before) {
            if let Some(&TenantState { epoch: epoch @ 1.., deleted_at, exists, .. }) =
                registry.tenants.get(name)
                && before.get(name).is_none_or(|old| (old.epoch, old.exists) != (epoch, exists))
            {
                self.traffic.erase_tenant(now, name, exists);
                if let Some(history) = &mut self.history {
                    let deletion = Deletion { epoch, deleted_at, is_name_reused: exists };
                    history.handle(now, Input::TenantDeleted(name.into(), deletion));
                }
            }
        }
    }
}
