//! A worker's cache of verified tokens.

use crate::access::auth::{Grant, Token};
use crate::access::quotas::Owner;
use crate::basics::id::ConnId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::cluster::management::Registry;
use crate::interface::host::Port;
use crate::node::model::access::Access;
use crate::node::model::fair_shares::FairShares;
use crate::node::worker::limiter::DECISION_TIMEOUT;

/// A worker's token cache and pending verifications.
#[derive(Debug, Default)]
pub(super) struct TokenCache {
    /// The cache of successfully verified tokens.
    valid: BTreeMap<(Port, Token), Access>,
    /// The tokens being verified.
    pending: BTreeMap<(Port, Token), PendingVerification>,
    shares: FairShares<(Port, Option<Owner>), PENDING_PER_OWNER>,
    /// When to look for connections that have waited too long.
    next_expiry: Option<Instant>,
}

/// Whose share of the pending verifications a token uses.
#[derive(Debug)]
pub(in crate::node::worker) struct VerificationShare {
    /// The port, and the endpoint or address.
    key: (Port, Option<Owner>),
    tenant: Option<Arc<str>>,
}

impl VerificationShare {
    pub(in crate::node::worker) fn new(
        port: Port,
        owner: Option<Owner>,
        registry: &Registry,
    ) -> Self {
        let tenant = if let Some(Owner::Endpoint(id)) = &owner {
            registry.tenant_of(id.as_str())
        } else {
            None
        };
        Self { key: (port, owner), tenant }
    }
}

#[derive(Debug)]
struct PendingVerification {
    /// The connections that wait for the result, each with its deadline. A connection whose token
    /// was valid before keeps working meanwhile, so it has none.
    waiting: Vec<(ConnId, Option<Instant>)>,
    /// The share that the verification uses, or `None` if the token was valid before.
    share: Option<VerificationShare>,
}

/// The outcome of looking up a token.
pub(super) enum Lookup {
    /// The token is in the cache.
    Valid(Access),
    /// The share has no slot for another verification.
    Full,
    /// The connection waits for a verification that is already in progress.
    Waiting,
    /// The connection waits, and the token must be sent to the verifier.
    Miss,
}

impl TokenCache {
    /// Decides on a token from the cache, or makes `conn` wait for its verification. `share` is
    /// `None` for a token that was valid before.
    pub(super) fn look_up(
        &mut self,
        now: Instant,
        conn: ConnId,
        presented: &(Port, Token),
        share: Option<VerificationShare>,
    ) -> Lookup {
        if let Some(access) = self.valid.get(presented) {
            if !access.is_past_leeway(now) {
                return Lookup::Valid(access.clone());
            }
            self.valid.remove(presented);
        }
        let deadline = share.is_some().then(|| now + DECISION_TIMEOUT);
        self.next_expiry = self.next_expiry.or(deadline);
        if let Some(pending) = self.pending.get_mut(presented) {
            pending.waiting.push((conn, deadline));
            return Lookup::Waiting;
        }
        if share.as_ref().is_some_and(|share| {
            !self.shares.acquire_for_tenant(&share.key, share.tenant.as_deref())
        }) {
            return Lookup::Full;
        }
        self.pending.insert(
            presented.clone(),
            PendingVerification { waiting: Vec::from([(conn, deadline)]), share },
        );
        Lookup::Miss
    }

    /// Ends a pending verification, and returns the connections that waited for it.
    pub(super) fn complete(
        &mut self,
        now: Instant,
        presented: &(Port, Token),
        access: Option<&Access>,
    ) -> Option<Vec<ConnId>> {
        let PendingVerification { waiting, share } = self.pending.remove(presented)?;
        if self.pending.is_empty() {
            self.next_expiry = None;
        }
        if let Some(share) = share {
            self.shares.release_for_tenant(&share.key, share.tenant.as_deref());
        }
        if let Some(access) = access {
            if self.valid.len() >= CACHED_TOKENS_MAX {
                self.valid.retain(|_, access| !access.is_past_leeway(now));
            }
            // If the cache is still full, evict an arbitrary token. It is verified again on its
            // next use.
            if self.valid.len() >= CACHED_TOKENS_MAX {
                self.valid.pop_first();
            }
            self.valid.insert(presented.clone(), access.clone());
        }
        Some(waiting.into_iter().map(|(conn, _)| conn).collect())
    }

    /// Removes and returns the connections that have waited too long, each with its token.
    ///
    /// The verification keeps its share until the verifier responds, which bounds the messages
    /// that a stalled verifier accumulates.
    pub(super) fn expire(&mut self, now: Instant) -> Vec<(ConnId, (Port, Token))> {
        let mut expired = Vec::new();
        if self.next_expiry.is_none_or(|at| at > now) {
            return expired;
        }
        for (presented, pending) in &mut self.pending {
            let late = pending.waiting.extract_if(.., |(_, due)| due.is_some_and(|at| at <= now));
            expired.extend(late.map(|(conn, _)| (conn, presented.clone())));
        }
        let waiting = self.pending.values().flat_map(|pending| &pending.waiting);
        let earliest = waiting.filter_map(|(_, deadline)| *deadline).min();
        self.next_expiry = earliest.map(|at| at.max(now + EXPIRY_INTERVAL_MIN));
        expired
    }

    /// Returns when [`expire`](Self::expire) must next be called.
    pub(super) const fn deadline(&self) -> Option<Instant> {
        self.next_expiry
    }

    /// Forgets all results, so that each token is verified again on its next use.
    pub(super) fn clear_cache(&mut self) {
        self.valid.clear();
    }

    /// Forgets the results that match a predicate.
    pub(super) fn evict_if(&mut self, is_match: impl Fn(&Grant) -> bool) {
        self.valid.retain(|_, access| !is_match(access.grant()));
    }

    /// Returns the cached result for a token, which may have expired.
    pub(super) fn get(&self, presented: &(Port, Token)) -> Option<&Access> {
        self.valid.get(presented)
    }
}

/// The maximum number of tokens in a worker's cache. Each entry holds a token of up to 16 KiB and
/// its claims.
const CACHED_TOKENS_MAX: usize = 4_096;
/// The maximum number of pending verifications for one endpoint or address.
const PENDING_PER_OWNER: usize = 1_024;
/// The minimum interval between two scans of all waiting connections.
const EXPIRY_INTERVAL_MIN: Duration = Duration::from_millis(100);
