//! Routing over shortcuts. A shortcut is an extra tunnel from an agent to this node, which lets
//! calls bypass the node that holds the agent's regular tunnel (`spec/shortcuts.md`).

use super::choose::Loads;
use super::key::RouteKey;
use super::outliers::Rank;
use super::routes::{Routes, Target, Upstream};
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::basics::seed::Rng;
use crate::basics::varint::{to_u64, to_usize};

/// The shortcuts of each endpoint, each with the node that it bypasses.
pub(super) type Shortcuts = BTreeMap<RouteKey, Vec<(Target, InstanceId)>>;

impl Routes {
    /// Registers the tunnel at `target` as a shortcut that bypasses the node `holder`, or
    /// unregisters the tunnel if `holder` is `None`.
    ///
    /// A shortcut is ignored if there are already too many. It then receives no calls, so its agent
    /// eventually closes it.
    pub(crate) fn set_shortcut(
        &mut self,
        endpoint: RouteKey,
        target: Target,
        holder: Option<InstanceId>,
    ) {
        let table = Arc::make_mut(&mut self.shortcuts);
        let mut all = table.remove(&endpoint).unwrap_or_default();
        all.retain(|(other, _)| *other != target);
        all.extend(holder.map(|holder| (target, holder)));
        all.truncate(PER_ENDPOINT_MAX);
        if !all.is_empty() && table.len() < ENDPOINTS_MAX {
            table.insert(endpoint, all);
        }
    }

    /// Returns the local tunnels that substitute for other nodes' upstreams of `endpoint`, each
    /// with the node that it bypasses.
    pub(crate) fn substitutes(&self, endpoint: &RouteKey) -> &[(Target, InstanceId)] {
        self.shortcuts.get(endpoint).map_or(&[], |all| all)
    }

    /// Returns a shortcut that bypasses the `chosen` node, or `None` to use the link to that node.
    pub(crate) fn choose_shortcut(
        &self,
        endpoint: &RouteKey,
        chosen: Upstream,
        loads: &Loads,
        rank: impl Fn(Target) -> Rank,
        has_healthy_path: impl Fn(Target) -> bool,
        rng: &mut Rng,
    ) -> Option<Target> {
        let all = self.substitutes(endpoint).iter();
        let all = all.filter_map(|&(target, holder)| {
            (Target::Node(holder) == chosen.place).then_some(target)
        });
        let all = all.filter(|target| rank(*target) < Rank::Unavailable);
        let tunnels = to_usize(chosen.weight.into());
        // Bypass the remote node only if there is a shortcut for each of its tunnels. Otherwise an
        // agent without a shortcut would receive no calls.
        if all.clone().count() < tunnels || tunnels > EXACT_WEIGHT_MAX {
            return None;
        }
        // If one shortcut is silent, keep using the others. The link may lead to the silent agent.
        let mut fit =
            all.filter(|target| has_healthy_path(*target) && rank(*target) < Rank::Ejected);
        let count = fit.clone().count();
        let best = if count > 1 {
            let all = fit.cycle().skip(to_usize(rng.below(to_u64(count)))).take(count);
            all.min_by_key(|target| loads.projected_load(*target))
        } else {
            fit.next()
        };
        best.filter(|best| !loads.is_busy(*best) || loads.is_busy(chosen.place))
    }
}

/// The largest tunnel count that gossip advertises exactly as an upstream's weight. Larger counts
/// are rounded.
pub(crate) const EXACT_WEIGHT_MAX: usize = 3;
/// The maximum number of endpoints with shortcuts. Kept small because every change copies the whole
/// map.
const ENDPOINTS_MAX: usize = 1_024;
/// The maximum number of shortcuts per endpoint.
const PER_ENDPOINT_MAX: usize = 64;
