//! Reports the limits that refuse or drop something in a worker.

use super::Worker;
use crate::access::quotas::Limit;
use crate::basics::prelude::*;
use crate::cluster::management::Registry;
use crate::interface::host::Action;
use crate::interface::limit_hits::LimitHits;
use crate::interface::log_event::LogEvent;
use crate::interface::resource_limit::ResourceLimit;
use crate::routing::EndpointId;

impl Worker {
    /// Names a limit in the log and in the list of problems.
    pub(super) fn report_limit(&mut self, limit: ResourceLimit, endpoint: Option<&EndpointId>) {
        self.limit_hits.report(self.clock.now(), limit, endpoint, &mut self.events);
    }

    /// Reports an exceeded quota, whose log event also names the address, token or endpoint that
    /// the quota counts.
    pub(super) fn report_quota(
        &mut self,
        limit: Limit,
        endpoint: Option<&EndpointId>,
        owner: impl FnOnce() -> String,
    ) {
        let now = self.clock.now();
        self.limit_hits.record(now, limit.to_resource_limit(), endpoint);
        if let Some(suppressed) = self.refusal_throttles.throttle_limit(limit, now) {
            let event = LogEvent::Exceeded { quota: limit.key(), owner: owner(), suppressed };
            self.actions.push_back(Action::Note(event));
        }
    }

    /// Forgets the hits of the tenants that `new` deletes, which a new tenant with the same name
    /// must not see.
    pub(super) fn forget_limits_of_deleted_tenants(&mut self, new: &Registry) {
        let old = &self.snapshot.registry;
        self.limit_hits.forget_endpoints(|endpoint| {
            let name = endpoint.tenant_name();
            old.tenant(name).is_some() && new.tenant(name).is_none()
        });
    }

    pub(in crate::node) const fn limit_hits(&self) -> &LimitHits {
        &self.limit_hits
    }
}
