//! Node-wide quota accounting: sums the workers' request rates, and reserves quota for connections
//! and tunnels.

use super::Node;
use crate::id::{ConnId, WorkerId};
use crate::quotas::{Claim, Ruling, Usage};
use crate::routing::{EndpointId, Place};
use crate::server::message::ToWorker;
use crate::time::Instant;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

/// A deferred quota decision for a new tunnel. The tunnel fits the quota only if older tunnels of
/// the same endpoint turn out to be dead.
#[derive(Debug)]
pub(super) struct PendingClaim {
    endpoint: EndpointId,
    who: (WorkerId, ConnId),
    claims: Vec<Claim>,
    /// The deadline for the older tunnels to answer a ping.
    until: Instant,
}

impl Node {
    /// Handles a worker's quota message: a report of rate limit usage, or a request to reserve or
    /// release quota.
    pub(super) fn handle_usage(&mut self, usage: Usage) {
        let now = self.clock.now();
        match usage {
            Usage::Spent(all) => {
                for (claim, spent) in all {
                    self.rates.add(now, &claim, spent);
                }
                if let Some(updates) = self.rates.take_updates() {
                    self.broadcast(&ToWorker::Ruling(Ruling::Spent(Arc::new(updates))));
                }
            }
            Usage::Claimed(worker, conn, endpoint, claims) => {
                self.claimed((worker, conn), endpoint, claims);
            }
            Usage::Released(worker, conn) => {
                self.holdings.release((worker, conn));
                self.pending_claims.retain(|pending| pending.who != (worker, conn));
                self.settle_claims();
            }
        }
    }

    /// Grants or refuses a connection's request to reserve quota.
    ///
    /// An agent that lost its network reconnects before its old tunnels time out. So before
    /// refusing a tunnel, the node pings the endpoint's existing tunnels and defers the decision.
    fn claimed(
        &mut self,
        who: (WorkerId, ConnId),
        endpoint: Option<EndpointId>,
        claims: Vec<Claim>,
    ) {
        let ruling = self.holdings.claim(who, claims.clone(), &self.settings.quotas);
        let place = Place::Tunnel { worker: who.0, conn: who.1 };
        if ruling.is_err()
            && let Some(endpoint) = endpoint
            && self.pending_claims.len() < PENDING_MAX
            && self.suspect_others(&endpoint, place)
        {
            let until = self.clock.now() + PING_TIMEOUT;
            return self.pending_claims.push_back(PendingClaim { endpoint, who, claims, until });
        }
        self.send_to_worker(who.0, ToWorker::Ruling(Ruling::Claimed(who.1, ruling)));
    }

    /// Makes the quota decisions that were deferred while older tunnels were pinged. A decision is
    /// due once those tunnels have all responded or closed, or the ping has timed out.
    pub(super) fn settle_claims(&mut self) {
        for pending in core::mem::take(&mut self.pending_claims) {
            let silent: Vec<_> = self.unresponsive_tunnels(&pending.endpoint).collect();
            if !silent.is_empty() && pending.until > self.clock.now() {
                self.pending_claims.push_back(pending);
                continue;
            }
            for who in silent {
                self.holdings.stop_counting(who);
            }
            let PendingClaim { who, claims, .. } = pending;
            let ruling = self.holdings.claim(who, claims, &self.settings.quotas);
            self.send_to_worker(who.0, ToWorker::Ruling(Ruling::Claimed(who.1, ruling)));
        }
    }

    /// Returns the earliest deadline of a deferred quota decision.
    pub(super) fn claims_due(&self) -> Option<Instant> {
        self.pending_claims.front().map(|pending| pending.until)
    }

    /// Iterates over the endpoint's tunnels that have not yet answered a ping.
    fn unresponsive_tunnels(
        &self,
        endpoint: &EndpointId,
    ) -> impl Iterator<Item = (WorkerId, ConnId)> {
        let places = self.routes.get(endpoint).iter().map(|upstream| upstream.place);
        places.filter(|place| self.suspected.contains(place)).filter_map(|place| match place {
            Place::Tunnel { worker, conn } => Some((worker, conn)),
            Place::Node(_) => None,
        })
    }
}

/// How long a tunnel has to answer a ping before a new tunnel may take its quota.
const PING_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of quota decisions that may be deferred while older tunnels are pinged.
/// Further tunnels over a quota are refused immediately.
const PENDING_MAX: usize = 1_024;
