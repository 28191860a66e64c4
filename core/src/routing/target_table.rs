//! A sparse part of the routing table, which holds a number for some targets of some endpoints.

use super::key::{RouteKey, ShortKey};
use super::routes::Target;
use crate::basics::map_ext::MapExt as _;
use crate::basics::shared_map::SharedMap;
use alloc::collections::BTreeMap;

/// Maps an endpoint and a target to a number. Gossip carries these numbers separately from the
/// routes, so an entry can precede or outlive its upstream.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(super) struct TargetTable(SharedMap<BTreeMap<Target, u32>>);

impl TargetTable {
    /// Sets or removes the number of `target`, and returns the previous number.
    pub(super) fn set(
        &mut self,
        key: &ShortKey,
        target: Target,
        value: Option<u32>,
    ) -> Option<u32> {
        let mut targets = self.0.get(key.0.as_str()).cloned().unwrap_or_default();
        let previous = targets.insert_or_remove(target, value);
        self.0.set(key.0.as_str(), Some(targets).filter(|all| !all.is_empty()));
        previous
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the numbers of an endpoint's targets, if there are any.
    #[inline]
    pub(super) fn get(&self, endpoint: &RouteKey) -> Option<&BTreeMap<Target, u32>> {
        if self.0.is_empty() {
            return None;
        }
        self.0.get(ShortKey::from_route_key(endpoint).0.as_str())
    }
}
