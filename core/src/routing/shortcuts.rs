//! Tunnels to this node that stand in for those of other nodes (`spec/shortcuts.md`).

use super::choose::Loads;
use super::endpoint::EndpointId;
use super::routes::{Place, Upstream};
use crate::id::Boot;
use crate::seed::Dice;
use crate::varint::{narrow, wide};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// The shortcuts of each endpoint, and for which holders they stand in.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct Shortcuts(BTreeMap<EndpointId, Vec<(Place, Boot)>>);

impl Shortcuts {
    /// The tunnel at `place` stands in for one of this holder, or for none any more. One too many gets no
    /// calls, and so is left.
    pub(crate) fn set(&mut self, endpoint: EndpointId, place: Place, holder: Option<Boot>) {
        let mut all = self.0.remove(&endpoint).unwrap_or_default();
        all.retain(|(other, _)| *other != place);
        all.extend(holder.map(|holder| (place, holder)));
        all.truncate(EACH_MAX);
        if !all.is_empty() && self.0.len() < ENDPOINTS_MAX {
            self.0.insert(endpoint, all);
        }
    }

    /// Those of an endpoint.
    pub(crate) fn of(&self, endpoint: &EndpointId) -> &[(Place, Boot)] {
        self.0.get(endpoint).map_or(&[], |all| all)
    }

    /// The shortcut that a call takes for which this upstream was chosen, if it takes one.
    pub(crate) fn choose(
        &self,
        endpoint: &EndpointId,
        chosen: Upstream,
        loads: &Loads,
        dice: &mut Dice,
    ) -> Option<Place> {
        let mut fit = self.of(endpoint).iter().filter_map(|&(place, holder)| {
            (Place::Node(holder) == chosen.place && !loads.is_doubtful(place)).then_some(place)
        });
        let (count, tunnels) = (fit.clone().count(), narrow(chosen.weight.into()));
        // An agent without one would get nothing.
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

/// Up to this, a weight is the number of tunnels: gossip rounds larger ones.
pub(crate) const EXACT_WEIGHT_MAX: usize = 3;
/// Endpoints with shortcuts, which each change copies, and the shortcuts of one.
const ENDPOINTS_MAX: usize = 1_024;
const EACH_MAX: usize = 64;
