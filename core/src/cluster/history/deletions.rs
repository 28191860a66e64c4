//! The deleted tenants, whose history must not return.

use super::unattributed::FailureSeries;
use super::{Agent, Millis};
use crate::basics::prelude::*;
use crate::routing::EndpointId;

/// The latest deletion of a tenant with a certain name.
#[derive(Clone, Copy, Debug)]
pub struct Deletion {
    /// How often a tenant with the name has been deleted.
    pub epoch: u32,
    /// The time of the deletion, in Unix seconds.
    pub deleted_at: u64,
    /// Whether a new tenant has the name.
    pub is_name_reused: bool,
}

/// The deletions by name.
#[derive(Default, Debug)]
pub(super) struct Deletions(BTreeMap<String, Deletion>);

impl Deletions {
    /// Records a deletion. Returns whether it starts a new epoch.
    pub(super) fn insert(&mut self, name: &str, deletion: Deletion) -> bool {
        self.0.insert(name.into(), deletion).is_none_or(|old| old.epoch < deletion.epoch)
    }

    /// Returns the lowest epoch in which a history of this endpoint is valid.
    pub(super) fn min_valid_epoch(&self, endpoint: &EndpointId) -> u64 {
        self.0.get(endpoint.tenant_name()).map_or(0, |deletion| deletion.epoch.into())
    }

    /// Returns whether a worker admitted this agent just before the deletion of its tenant.
    pub(super) fn was_admitted_before_deletion(
        &self,
        now: Millis,
        endpoint: &EndpointId,
        agent: &Agent,
    ) -> bool {
        let deletion = self.0.get(&agent.subject).filter(|deletion| !deletion.is_name_reused);
        deletion.is_some_and(|deletion| {
            deletion.deleted_at.abs_diff(now / 1_000) <= PROPAGATION_SECONDS
        }) && agent.subject == endpoint.tenant_name()
    }

    /// Returns whether these failures concern a tenant that has since been deleted.
    pub(super) fn concerns_deleted_tenant(&self, series: &FailureSeries) -> bool {
        let mut deletions = series.failure.tenants().filter_map(|name| self.0.get(name));
        deletions.any(|deletion| series.first_seen / 1_000 <= deletion.deleted_at)
    }
}

/// The time within which a deletion takes effect on all nodes.
const PROPAGATION_SECONDS: u64 = 2;
