//! Counts tenants' endpoints in the cluster, and their tunnels on this node
//! (`spec/management.md`).

use super::plain_names::PlainNameUsers;
use crate::access::quotas::{LimitExceeded, TenantLimit};
use crate::basics::prelude::*;
use crate::cluster::management::TenantLimits;
use crate::routing::{RouteChange, RouteKey, Routes, Target};

/// The routes and the admitted tunnels, counted by owner.
///
/// The routes include the tunnels that are older than their tenant or its limits.
#[derive(Default, Debug)]
pub(super) struct TenantQuotas {
    /// The targets of each routing key. `None` serves only as the lower bound of a lookup.
    counted_targets: BTreeSet<(RouteKey, Option<Target>)>,
    totals: BTreeMap<String, Totals>,
    /// The tunnels that count from their handshake until they close, even without a route.
    reserved: BTreeMap<Target, RouteKey>,
    /// The unresponsive tunnels, which do not count.
    unresponsive: BTreeMap<Target, RouteKey>,
}

#[derive(Clone, Copy, Default, Debug)]
struct Totals {
    endpoints: u64,
    tunnels: u64,
}

impl TenantQuotas {
    pub(super) fn new(routes: &Routes) -> Self {
        let mut quotas = Self::default();
        for (key, upstreams) in routes.entries() {
            for upstream in upstreams {
                quotas.add(key, upstream.place);
            }
        }
        quotas
    }

    pub(super) fn on_route_changed(&mut self, change: &RouteChange) {
        if change.weight.is_some() {
            self.add(&change.key, change.target);
        } else if !self.reserved.contains_key(&change.target) {
            self.remove(&change.key, change.target);
        }
    }

    pub(super) fn reserve(&mut self, key: &RouteKey, target: Target) {
        self.reserved.insert(target, key.clone());
        self.add(key, target);
    }

    pub(super) fn release(&mut self, target: Target) {
        if let Some(key) = self.reserved.remove(&target) {
            self.remove(&key, target);
        }
    }

    pub(super) fn stop_counting(&mut self, key: &RouteKey, target: Target) {
        self.remove(key, target);
        self.unresponsive.insert(target, key.clone());
    }

    pub(super) fn resume_counting(&mut self, target: Target) {
        if let Some(key) = self.unresponsive.remove(&target) {
            self.add(&key, target);
        }
    }

    /// Fails if another tunnel would exceed one of the tenant's limits.
    pub(super) fn check_new_tunnel(
        &self,
        key: &RouteKey,
        tenant: &str,
        limits: TenantLimits,
        plain_names: &PlainNameUsers,
    ) -> Result<(), LimitExceeded> {
        let mut totals = self.totals.get(tenant).copied().unwrap_or_default();
        for targets in plain_names.targets_of(tenant) {
            totals.endpoints += 1;
            for target in targets.iter().filter(|target| !target.is_remote()) {
                totals.tunnels += u64::from(!self.unresponsive.contains_key(target));
            }
        }
        let is_counted = if tenant == key.id.tenant_name() {
            self.is_online(key)
        } else {
            plain_names.serves(tenant, &key.id)
        };
        let limit = if limits.tunnels.is_some_and(|most| totals.tunnels >= most) {
            TenantLimit::Tunnels
        } else if limits.endpoints.is_some_and(|most| totals.endpoints >= most) && !is_counted {
            TenantLimit::Endpoints
        } else {
            return Ok(());
        };
        Err(LimitExceeded::Tenant { limit, endpoint: key.id.clone() })
    }

    fn add(&mut self, key: &RouteKey, target: Target) {
        let is_first = !self.is_online(key);
        if self.counted_targets.insert((key.clone(), Some(target))) {
            let totals = self.totals.entry(key.id.tenant_name().into()).or_default();
            totals.endpoints += u64::from(is_first);
            totals.tunnels += u64::from(!target.is_remote());
        }
    }

    fn remove(&mut self, key: &RouteKey, target: Target) {
        self.unresponsive.remove(&target);
        if self.counted_targets.remove(&(key.clone(), Some(target))) {
            let is_last = !self.is_online(key);
            let totals =
                self.totals.get_mut(key.id.tenant_name()).expect("`add` has counted the target");
            totals.endpoints -= u64::from(is_last);
            totals.tunnels -= u64::from(!target.is_remote());
            if totals.endpoints == 0 {
                self.totals.remove(key.id.tenant_name());
            }
        }
    }

    /// Returns whether the endpoint has a target for any protocol.
    fn is_online(&self, key: &RouteKey) -> bool {
        RouteKey::for_all_protocols(&key.id).iter().any(|key| {
            self.counted_targets
                .range((key.clone(), None)..)
                .next()
                .is_some_and(|(own, _)| own == key)
        })
    }
}
