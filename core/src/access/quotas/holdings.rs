//! Accounting for quotas on concurrent resources: connections, tunnels and endpoints.

use super::{Claim, LimitExceeded, Owner, Quota, Quotas};
use crate::basics::id::{ConnId, WorkerId};
use crate::basics::prelude::*;

/// Tracks which quota units (claims) each connection of a node holds. Memory use is proportional to
/// the number of connections.
#[derive(Default, Debug)]
pub(crate) struct Holdings {
    held: BTreeMap<(WorkerId, ConnId), Vec<Claim>>,
    /// The quota claims of unresponsive tunnels. These claims are set aside and not counted, so
    /// that new tunnels can replace dead ones.
    unresponsive: BTreeMap<(WorkerId, ConnId), Vec<Claim>>,
    counts: BTreeMap<Claim, u32>,
}

impl Holdings {
    /// Reserves the quota units in `claims` for a connection: all of them, or none if a quota would
    /// be exceeded.
    ///
    /// Claims on connection quotas are recorded even if they exceed the quota, because the
    /// connection already exists.
    pub(crate) fn claim(
        &mut self,
        who: (WorkerId, ConnId),
        claims: Vec<Claim>,
        quotas: &Quotas,
    ) -> Result<(), LimitExceeded> {
        let most = |quota| quotas.get(quota).unwrap_or(u32::MAX);
        let excess = |claim: &Claim| (self.count(claim) + 1).saturating_sub(most(claim.quota));
        let exceeded = claims.iter().find_map(|claim| {
            let excess = excess(&self.counter_to_increment(claim)?);
            (excess > 0).then(|| LimitExceeded::Node { claim: claim.clone(), excess })
        });
        let stays = |claim: &Claim| {
            matches!(claim.quota, Quota::ClientConnections | Quota::AgentConnections)
        };
        if exceeded.is_none() || claims.iter().all(stays) {
            for claim in &claims {
                self.increment(claim);
            }
            self.held.entry(who).or_default().extend(claims);
        }
        exceeded.map_or(Ok(()), Err)
    }

    /// Stops counting an unresponsive connection against its quotas, so that other connections can
    /// take its place.
    pub(crate) fn stop_counting(&mut self, who: (WorkerId, ConnId)) {
        if let Some(claims) = self.held.remove(&who) {
            for claim in &claims {
                self.decrement(claim);
            }
            self.unresponsive.insert(who, claims);
        }
    }

    /// Counts a previously unresponsive connection against its quotas again, even if that exceeds a
    /// quota.
    pub(crate) fn resume_counting(&mut self, who: (WorkerId, ConnId)) {
        if let Some(claims) = self.unresponsive.remove(&who) {
            for claim in &claims {
                self.increment(claim);
            }
            self.held.entry(who).or_default().extend(claims);
        }
    }

    /// Releases all quota units that a closed connection held.
    pub(crate) fn release(&mut self, who: (WorkerId, ConnId)) {
        self.unresponsive.remove(&who);
        for claim in self.held.remove(&who).into_iter().flatten() {
            self.decrement(&claim);
        }
    }

    /// Returns the number of units of a quota that are in use, summed over all owners.
    pub(crate) fn total(&self, quota: Quota) -> u32 {
        let is_owner = |claim: &Claim| claim.quota == quota && per_token_claim(claim).is_none();
        self.counts.iter().filter(|(claim, _)| is_owner(claim)).map(|(_, count)| count).sum()
    }

    fn count(&self, claim: &Claim) -> u32 {
        self.counts.get(claim).copied().unwrap_or(0)
    }

    /// Returns the usage counter that granting `claim` would increase. Returns `None` for the
    /// endpoints-per-token quota if the token already serves the endpoint, because that quota
    /// counts distinct endpoints.
    fn counter_to_increment(&self, claim: &Claim) -> Option<Claim> {
        match per_token_claim(claim) {
            Some(_) if self.count(claim) > 0 => None,
            Some(per_token_claim) => Some(per_token_claim),
            None => Some(claim.clone()),
        }
    }

    fn increment(&mut self, claim: &Claim) {
        if let Some(per_token) = self.counter_to_increment(claim).filter(|other| other != claim) {
            self.increment(&per_token);
        }
        *self.counts.entry(claim.clone()).or_default() += 1;
    }

    fn decrement(&mut self, claim: &Claim) {
        let Some(count) = self.counts.get_mut(claim) else { return };
        *count -= 1;
        if *count == 0 {
            self.counts.remove(claim);
            if let Some(per_token_claim) = per_token_claim(claim) {
                self.decrement(&per_token_claim);
            }
        }
    }
}

/// Maps a claim for a (token, endpoint) pair to the counter of that token's distinct endpoints.
/// Returns `None` for any other kind of claim.
fn per_token_claim(claim: &Claim) -> Option<Claim> {
    let Owner::TokenAt(subject, _) = &claim.owner else { return None };
    Some(Claim { quota: claim.quota, owner: Owner::Token(subject.clone()) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::auth::TokenName;
    use crate::access::quotas::Limit;
    use crate::basics::id::{ConnIds, Side};

    #[test]
    fn closed_tunnels_free_quota_and_rejected_tunnels_use_none() {
        let most = [(Quota::TokenEndpoints, 2), (Quota::TokenTunnels, 4)];
        let quotas = Quotas { most: most.into(), workers: 2 };
        let mut all = Holdings::default();
        let mut ids = ConnIds::new(Side::Accepted);
        let mut open = |all: &mut Holdings, token: &str, endpoint: &str| {
            let who = (WorkerId(0), ids.issue());
            let claims =
                quotas.claims_for_tunnel(&endpoint.parse().unwrap(), Some(&TokenName::new(token)));
            let exceeded = all.claim(who, claims, &quotas).err();
            (who, exceeded.map(|exceeded| exceeded.limit()))
        };
        let first = open(&mut all, "a", "x");
        let second = open(&mut all, "a", "x");
        assert_eq!([first.1, second.1, open(&mut all, "a", "y").1], [None; 3]);
        assert_eq!(open(&mut all, "a", "z").1, Some(Limit::Node(Quota::TokenEndpoints)));
        assert_eq!(open(&mut all, "b", "z").1, None);
        assert_eq!(open(&mut all, "a", "y").1, None);
        assert_eq!(open(&mut all, "a", "y").1, Some(Limit::Node(Quota::TokenTunnels)));
        all.release(first.0);
        all.release(first.0);
        assert_eq!(open(&mut all, "a", "z").1, Some(Limit::Node(Quota::TokenEndpoints)));
        all.release(second.0);
        assert_eq!(open(&mut all, "a", "z").1, None);
        let held: Vec<_> = all.held.keys().copied().collect();
        for who in held {
            all.release(who);
        }
        assert!(all.counts.is_empty() && all.held.is_empty());
    }
}
