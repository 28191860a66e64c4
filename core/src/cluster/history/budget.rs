//! Divides the history's size budget among the [owners](super::entry::Agent::owner_hash) of the
//! endpoints by max-min fairness. An owner that stays within its share loses nothing.

use super::Millis;
use crate::basics::prelude::*;
use crate::routing::EndpointId;
use alloc::collections::BinaryHeap;

/// The space that the history of one endpoint takes.
pub(super) struct Usage<'a> {
    pub(super) endpoint: &'a EndpointId,
    pub(super) owner: u64,
    pub(super) expires: Millis,
    pub(super) cost: usize,
    /// The estimated part of the cost that does not depend on the capacity.
    pub(super) fixed_cost: usize,
    pub(super) is_evictable: bool,
}

impl Usage<'_> {
    fn cost_at_capacity(&self, capacity: usize) -> usize {
        self.cost.min(self.fixed_cost + capacity)
    }
}

/// The changes that bring the total cost within the budget, as far as that is possible.
#[derive(Default)]
pub(super) struct EvictionPlan {
    /// The capacity for each owner that exceeds its share.
    pub(super) capacities: BTreeMap<u64, usize>,
    /// The endpoints whose history exceeds the capacity for its owner.
    pub(super) to_shorten: Vec<EndpointId>,
    pub(super) to_evict: Vec<EndpointId>,
}

impl EvictionPlan {
    /// Shortens the histories of the owners that exceed their share. If that is not enough, evicts
    /// the oldest histories of the owner that holds the most.
    pub(super) fn new(mut usages: Vec<Usage<'_>>, budget: usize) -> Self {
        usages.sort_unstable_by_key(|usage| (usage.owner, usage.expires, usage.endpoint));
        let owners: Vec<_> = usages.chunk_by(|a, b| a.owner == b.owner).collect();
        let cost = |all: &[Usage<'_>], limit| {
            all.iter().map(|usage| usage.cost_at_capacity(limit)).sum::<usize>()
        };
        let share = fair_share(owners.iter().map(|all| cost(all, CAPACITY_MAX)).collect(), budget);
        let mut plan = Self::default();
        let mut total = 0;
        let mut largest = BinaryHeap::new();
        let mut candidates = Vec::new();
        for all in owners {
            let mut capacity = CAPACITY_MAX;
            while capacity > CAPACITY_MIN && cost(all, capacity) > share {
                capacity /= 2;
            }
            for usage in all.iter().filter(|usage| usage.cost_at_capacity(capacity) < usage.cost) {
                plan.capacities.insert(usage.owner, capacity);
                plan.to_shorten.push(usage.endpoint.clone());
            }
            let held = cost(all, capacity);
            total += held;
            if held > share {
                largest.push((held, candidates.len()));
                candidates.push(all.iter().filter(|usage| usage.is_evictable));
            }
        }
        while total > budget
            && let Some((held, owner)) = largest.pop().filter(|(held, _)| *held > share)
        {
            if let Some(oldest) = candidates.get_mut(owner).and_then(Iterator::next) {
                let freed = oldest.cost_at_capacity(CAPACITY_MIN);
                total -= freed;
                largest.push((held - freed, owner));
                plan.to_evict.push(oldest.endpoint.clone());
            }
        }
        plan
    }
}

/// Returns the highest limit for one owner at which the sum of all `demands` fits the budget.
fn fair_share(mut demands: Vec<usize>, mut budget: usize) -> usize {
    demands.sort_unstable();
    for (left, demand) in (1..=demands.len()).rev().zip(demands) {
        if demand > budget / left {
            return budget / left;
        }
        budget -= demand;
    }
    usize::MAX
}

/// The space for an endpoint's closed entries while its owner is within its share, in bytes.
pub(super) const CAPACITY_MAX: usize = 8 << 10;
/// The least space for an endpoint's closed entries, in bytes.
const CAPACITY_MIN: usize = 256;
