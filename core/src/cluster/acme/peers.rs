//! Coordination between nodes without a lock: ranks, claims and acknowledgments
//! (`spec/objects.md#acme-records`).

use super::message::Challenge;
use super::store::{OrderClaim, Store};
use crate::basics::prelude::*;
use crate::basics::time::Instant;

/// How long a claim is valid, which also limits the duration of an order.
pub(super) const CLAIM_LIFETIME: Duration = Duration::from_mins(15);
/// How much longer each node waits than the node ranked before it.
const RANK_DELAY: Duration = Duration::from_secs(10);

/// A view of the other nodes at one time.
pub(super) struct Peers<'a> {
    pub(super) store: &'a Store,
    pub(super) node: &'a str,
    /// The other live nodes.
    pub(super) live_nodes: &'a BTreeSet<String>,
    pub(super) now: Instant,
}

impl<'a> Peers<'a> {
    /// Returns how long this node leaves due work for `name` to the nodes ranked before it. The
    /// node that has received a request to renew the name ranks first.
    pub(super) fn rank_delay(&self, name: &str) -> Duration {
        let rank = self.live_nodes.iter().take_while(|other| other.as_str() < self.node).count();
        let rank = match self.store.requesting_node(name) {
            Some(node) if node == self.node => 0,
            Some(_) => rank + 1,
            None => rank,
        };
        RANK_DELAY.saturating_mul(u32::try_from(rank).unwrap_or(u32::MAX))
    }

    /// Returns the live nodes that are ordering, in the order of their rank, and their claims.
    pub(super) fn ordering_nodes(&self) -> impl Iterator<Item = (&'a str, &'a OrderClaim)> {
        self.claims().filter(|(node, _)| *node == self.node || self.live_nodes.contains(*node))
    }

    /// Returns the challenges to answer. They include those of dead nodes and of interrupted
    /// orders, which the CA may still be validating.
    pub(super) fn challenges(&self) -> Vec<Challenge> {
        let claimed = || self.claims().filter_map(|(_, claim)| claim.challenge.as_ref());
        let unclaimed =
            self.store.challenges().filter(|challenge| claimed().all(|other| other != *challenge));
        claimed().chain(unclaimed).cloned().collect()
    }

    /// Returns the claims to acknowledge, or `None` if all of them have been acknowledged.
    pub(super) fn claims_to_acknowledge(&self) -> Option<Vec<u32>> {
        let foreign = self.claims().filter(|(node, _)| *node != self.node);
        let ids: Vec<u32> = foreign.map(|(_, claim)| claim.id).collect();
        ids.iter().any(|id| !self.store.has_acknowledged(self.node, *id)).then_some(ids)
    }

    /// Returns whether all other live nodes have acknowledged a claim.
    pub(super) fn have_acknowledged(&self, claim: u32) -> bool {
        self.live_nodes.iter().all(|node| self.store.has_acknowledged(node, claim))
    }

    /// Returns when the next claim expires.
    pub(super) fn next_expiry(&self) -> Option<Instant> {
        let expiries = self.store.claims().map(|(.., received)| received + CLAIM_LIFETIME);
        expiries.filter(|expiry| *expiry > self.now).min()
    }

    fn claims(&self) -> impl Iterator<Item = (&'a str, &'a OrderClaim)> {
        let valid =
            self.store.claims().filter(|(.., received)| self.now - *received < CLAIM_LIFETIME);
        valid.map(|(node, claim, _)| (node, claim))
    }
}
