//! The rate limit of each tenant's requests to the API (`spec/management.md`).

use super::Request;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::basics::token_bucket::TokenBucket;

/// A token bucket for each recently active tenant.
#[derive(Default, Debug)]
pub(in crate::node) struct TenantRateLimiter {
    buckets: BTreeMap<String, TokenBucket>,
    next_sweep: Instant,
}

impl TenantRateLimiter {
    /// Counts a request, and returns whether it is allowed. Only tenants have a limit.
    pub(in crate::node) fn try_acquire(&mut self, now: Instant, request: &Request) -> bool {
        let Some(name) = request.caller.tenant() else { return true };
        if self.next_sweep <= now {
            self.next_sweep = now + REFILL_TIME;
            self.buckets.retain(|_, bucket| !bucket.is_full(now));
        }
        let cost = if request.job().is_some() { QUERY_COST } else { OTHER_COST };
        self.buckets.entry(name.into()).or_default().try_take(now, cost, REFILL_TIME)
    }
}

/// The time in which an empty bucket refills.
const REFILL_TIME: Duration = Duration::from_secs(10);
/// The cost of a status query, which can involve all nodes. A dashboard sends about three a second.
const QUERY_COST: Duration = Duration::from_millis(50);
const OTHER_COST: Duration = Duration::from_millis(20);
