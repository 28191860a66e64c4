//! Routing over shortcuts: tunnels to this node that substitute for tunnels to other nodes
//! (`spec/shortcuts.md`).

use super::choose::Loads;
use super::endpoint::EndpointId;
use super::routes::{Place, Upstream};
use crate::id::Boot;
use crate::seed::Dice;
use crate::varint::{narrow, wide};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// The shortcuts of each endpoint, each with the owning node that it substitutes for.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct Shortcuts(BTreeMap<EndpointId, Vec<(Place, Boot)>>);

impl Shortcuts {
    /// Registers the tunnel at `place` as a shortcut for the owning node `holder`, or unregisters
    /// it if `holder` is `None`.
    ///
    /// A shortcut beyond the limits is ignored. It receives no calls, so its agent eventually
    /// closes it.
    pub(crate) fn set(&mut self, endpoint: EndpointId, place: Place, holder: Option<Boot>) {
        let mut all = self.0.remove(&endpoint).unwrap_or_default();
        all.retain(|(other, _)| *other != place);
        all.extend(holder.map(|holder| (place, holder)));
        all.truncate(EACH_MAX);
        if !all.is_empty() && self.0.len() < ENDPOINTS_MAX {
            self.0.insert(endpoint, all);
        }
    }

    /// Returns the shortcuts of an endpoint.
    pub(crate) fn of(&self, endpoint: &EndpointId) -> &[(Place, Boot)] {
        self.0.get(endpoint).map_or(&[], |all| all)
    }

    /// Returns the shortcut to use instead of the link to the `chosen` upstream, or `None` to use
    /// the link.
    pub(crate) fn choose(
        &self,
        endpoint: &EndpointId,
        chosen: Upstream,
        loads: &Loads,
        dice: &mut Dice,
    ) -> Option<Place> {
        let mut fit = self.of(endpoint).iter().filter_map(|&(place, holder)| {
            (Place::Node(holder) == chosen.place && !loads.is_degraded(place)).then_some(place)
        });
        let (count, tunnels) = (fit.clone().count(), narrow(chosen.weight.into()));
        // Use shortcuts only if each of the node's tunnels has one. Otherwise an agent without a
        // shortcut would receive no calls.
        if count < tunnels || tunnels > EXACT_WEIGHT_MAX {
            return None;
        }
        let best = if count > 1 {
            let all = fit.cycle().skip(narrow(dice.below(wide(count)))).take(count);
            all.min_by_key(|place| loads.work(*place))
        } else {
            fit.next()
        };
        best.filter(|best| !loads.is_busy(*best) || loads.is_busy(chosen.place))
    }
}

/// The largest weight that is an exact tunnel count. Gossip rounds larger weights.
pub(crate) const EXACT_WEIGHT_MAX: usize = 3;
/// The maximum number of endpoints with shortcuts (every change copies the whole map), followed by
/// the maximum number of shortcuts per endpoint.
const ENDPOINTS_MAX: usize = 1_024;
const EACH_MAX: usize = 64;
