//! Admits the requests of tenants, and erases the history and traffic of deleted tenants
//! (`spec/scopes.md`).

use super::ControlPlane;
use crate::basics::machine::Machine as _;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::cluster::history::{Deletion, Input};
use crate::cluster::management::{Registry, TenantState};
use crate::node::api::admin::{Request, Response};
use crate::proxy::local_response;

impl ControlPlane {
    /// Handles a request from a worker, unless it exceeds its tenant's rate limit.
    pub(super) fn admit_admin_request(&mut self, request: Arc<Request>) {
        if self.api_rate_limiter.try_acquire(self.clock.now(), &request) {
            return self.handle_admin_request(request);
        }
        let reply =
            local_response::error_with_message(Reason::QuotaExceeded, &RATE_LIMITED_MESSAGE, "");
        self.respond(request.id, Response::Http(Box::new(reply)));
    }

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

const RATE_LIMITED_MESSAGE: &str =
    "this tenant has exceeded the rate limit of the API; retry later";
