//! Selects the peers that a worker asks to reconnect: to rebalance the cluster, or so that other
//! workers take over the load of a saturated one.

use crate::basics::id::ConnId;
use crate::basics::prelude::*;
use crate::basics::seed::{Rng, Seed};
use crate::basics::varint::{to_u64, to_usize};

/// Makes the random choices of rebalancing and load shedding.
#[derive(Debug)]
pub(super) struct Shedder {
    rng: Rng,
}

/// How a saturated worker reduces its load.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Relief {
    /// Ask these clients to reconnect.
    Clients(Vec<ConnId>),
    /// Request the control plane's permission to move agents.
    Agents,
}

impl Shedder {
    pub(super) fn new(seed: &Seed) -> Self {
        Self { rng: seed.fork("lots").into_rng() }
    }

    /// Decides how to shed load, given the clients and the number of agents that have been active.
    pub(super) fn relieve(&mut self, clients: &[ConnId], agent_count: usize) -> Option<Relief> {
        match (clients.len(), agent_count) {
            // Moving the only active connection would just move the load.
            (0, 0 | 1) | (1, 0) => None,
            (0, _) => Some(Relief::Agents),
            _ => Some(Relief::Clients(self.select_fraction(clients))),
        }
    }

    /// Selects one in [`SHED_ONE_IN`] candidates. The first is random, so that a connection that
    /// cannot move is not selected every time.
    pub(super) fn select_fraction(&mut self, candidates: &[ConnId]) -> Vec<ConnId> {
        let first = self.rng.below(to_u64(candidates.len().min(SHED_ONE_IN)));
        candidates.iter().skip(to_usize(first)).step_by(SHED_ONE_IN).copied().collect()
    }

    /// Selects up to `count` random candidates.
    pub(super) fn select_count(&mut self, mut candidates: Vec<ConnId>, count: u64) -> Vec<ConnId> {
        let mut selected = Vec::new();
        for _ in 0..count.min(to_u64(candidates.len())) {
            let index = to_usize(self.rng.below(to_u64(candidates.len())));
            selected.push(candidates.swap_remove(index));
        }
        selected
    }
}

/// A worker sheds one in this many active connections at a time.
const SHED_ONE_IN: usize = 4;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::worker::test_kit::conns;

    #[test]
    fn clients_move_before_agents_and_a_lone_connection_stays() {
        let mut shedder = Shedder::new(&Seed::from_u64(1));
        let clients: [ConnId; 8] = conns();
        assert!(
            matches!(shedder.relieve(&clients, 5), Some(Relief::Clients(moved)) if moved.len() == 2)
        );
        assert_eq!(shedder.relieve(&[], 2), Some(Relief::Agents));
        assert_eq!(shedder.relieve(&[], 1), None);
        assert_eq!(shedder.relieve(&conns::<1>(), 0), None);
    }

    #[test]
    fn no_candidate_is_selected_twice() {
        let candidates: [ConnId; 5] = conns();
        let mut selected = Shedder::new(&Seed::from_u64(1)).select_count(candidates.into(), 9);
        selected.sort_unstable();
        assert_eq!(selected, candidates);
    }
}
