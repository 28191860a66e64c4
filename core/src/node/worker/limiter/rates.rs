//! Rate limit enforcement in a worker.

use super::waits::{Wait, Waits};
use crate::access::auth::TokenName;
use crate::access::quotas::{Quota, RateKey, RateLimit, RateReceipt, Rates, Verdict};
use crate::basics::id::ConnId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::node::message::{CallId, PendingCall};
use crate::node::worker::io::Io;
use crate::routing::EndpointId;

/// A worker's token buckets, and the requests that wait for the control plane's receipts.
#[derive(Default, Debug)]
pub(super) struct RateLimits {
    buckets: Rates,
    deferred: DeferredRequests,
}

/// A request, and the rate limits that have yet to count it.
#[derive(Debug)]
pub(in crate::node::worker) struct RateCheck {
    request: Request,
    limits: [Option<RateLimit>; 3],
}

/// A request that is subject to rate limits.
#[derive(Debug)]
pub(in crate::node::worker) enum Request {
    /// The request with this serial number, whose connection continues with its own checks.
    Admission(ConnId, u64),
    /// A call, which starts if the limits allow it.
    Call(Box<PendingCall>),
}

/// The result of a [`RateCheck`].
#[derive(Debug)]
pub(in crate::node::worker) enum RateVerdict {
    Allowed(Request),
    /// The request waits for the receipt of earlier requests.
    Deferred,
    /// The request exceeds the limit with this key.
    Refused(Request, RateKey),
}

impl RateCheck {
    /// Creates the check of a request against the rate limit of its client's address.
    pub(in crate::node::worker) fn for_address(
        io: &Io,
        conn: ConnId,
        serial: u64,
        address: IpAddr,
    ) -> Self {
        let limit = node_limit(io, Quota::AddressRequests, || RateKey::for_client(address));
        Self { request: Request::Admission(conn, serial), limits: [limit, None, None] }
    }

    /// Creates the check of a client's call against the rate limits of its token's subject, its
    /// endpoint and its tenant.
    #[inline]
    pub(in crate::node::worker) fn for_call(
        io: &Io,
        call: Box<PendingCall>,
        token: Option<TokenName>,
    ) -> Self {
        let endpoint = &call.endpoint.id;
        let limits = [
            token.and_then(|subject| {
                node_limit(io, Quota::TokenRequests, || RateKey::Token(subject))
            }),
            node_limit(io, Quota::EndpointRequests, || RateKey::Endpoint(endpoint.clone())),
            tenant_limit(io, endpoint),
        ];
        Self { request: Request::Call(call), limits }
    }

    pub(in crate::node::worker) const fn request(&self) -> &Request {
        &self.request
    }
}

impl Request {
    /// Returns the request's connection and serial number.
    pub(in crate::node::worker) fn origin(&self) -> (ConnId, u64) {
        match self {
            Self::Admission(conn, serial) => (*conn, *serial),
            Self::Call(pending) => {
                let CallId { conn, serial, .. } = pending.call;
                (conn, serial)
            }
        }
    }

    fn wait(&self) -> Wait {
        let (conn, serial) = self.origin();
        Wait::RateLimit(conn, serial)
    }
}

impl RateLimits {
    /// Allows, refuses or defers a request.
    #[inline]
    pub(super) fn check(
        &mut self,
        now: Instant,
        mut check: RateCheck,
        waits: &mut Waits,
    ) -> RateVerdict {
        for slot in &mut check.limits {
            let Some(limit) = slot else { continue };
            match self.buckets.try_acquire(now, limit) {
                Verdict::Allowed => *slot = None,
                Verdict::Deferred if self.deferred.has_capacity(limit) => {
                    waits.begin(now, check.request.wait());
                    self.deferred.push(limit.key.clone(), check);
                    return RateVerdict::Deferred;
                }
                Verdict::Deferred | Verdict::Refused => {
                    return RateVerdict::Refused(check.request, limit.key.clone());
                }
            }
        }
        RateVerdict::Allowed(check.request)
    }

    pub(super) fn on_receipt(&mut self, now: Instant, receipt: &RateReceipt) {
        self.buckets.apply_receipt(now, receipt);
    }

    /// Applies the control plane's report that all workers together have exceeded a limit.
    pub(super) fn on_exceeded(&mut self, now: Instant, key: &RateKey, filled: Duration) {
        self.buckets.apply_update(now, key, filled);
    }

    /// Returns the next request that need not wait for the limit `key` any longer. Skips the
    /// requests that have timed out.
    pub(super) fn next_resumed(
        &mut self,
        now: Instant,
        key: &RateKey,
        waits: &mut Waits,
    ) -> Option<RateCheck> {
        while let Some(limit) = self.deferred.first_pending_limit(key)
            && !self.buckets.would_defer(now, limit)
            && let Some(check) = self.deferred.pop(key)
        {
            if waits.finish(check.request.wait()) {
                return Some(check);
            }
        }
        None
    }

    /// Takes the usage that the control plane has yet to learn of.
    #[inline]
    pub(super) fn take_usage(&mut self) -> Option<Vec<(RateKey, Duration)>> {
        self.buckets.take_updates()
    }
}

fn node_limit(io: &Io, quota: Quota, key: impl FnOnce() -> RateKey) -> Option<RateLimit> {
    let most = io.config.quotas.get(quota)?;
    Some(RateLimit { key: key(), requests_per_second: most, workers: io.config.quotas.workers })
}

fn tenant_limit(io: &Io, endpoint: &EndpointId) -> Option<RateLimit> {
    let name = io.has_tenants().then(|| io.snapshot.registry.charged_tenant(endpoint))?;
    let most = io.snapshot.registry.tenant(name)?.limits.requests?;
    Some(RateLimit {
        key: RateKey::Tenant(name.into()),
        requests_per_second: u32::try_from(most).unwrap_or(u32::MAX),
        workers: io.config.workers,
    })
}

/// The requests that wait for a receipt, by rate limit and in the order of their arrival.
#[derive(Default, Debug)]
struct DeferredRequests {
    queues: BTreeMap<RateKey, VecDeque<RateCheck>>,
    total: usize,
}

impl DeferredRequests {
    /// Returns whether another request may wait for `limit`. More than one bucket's worth of
    /// requests could not be admitted anyway.
    fn has_capacity(&self, limit: &RateLimit) -> bool {
        let waiting = self.queues.get(&limit.key).map_or(0, VecDeque::len);
        self.total < DEFERRED_MAX
            && u32::try_from(waiting).is_ok_and(|count| count < limit.requests_per_second)
    }

    fn push(&mut self, key: RateKey, check: RateCheck) {
        self.total += 1;
        self.queues.entry(key).or_default().push_back(check);
    }

    /// Returns the limit that the first request in the queue of `key` waits for.
    fn first_pending_limit(&self, key: &RateKey) -> Option<&RateLimit> {
        self.queues.get(key)?.front()?.limits.iter().flatten().next()
    }

    fn pop(&mut self, key: &RateKey) -> Option<RateCheck> {
        let queue = self.queues.get_mut(key)?;
        let check = queue.pop_front()?;
        if queue.is_empty() {
            self.queues.remove(key);
        }
        self.total -= 1;
        Some(check)
    }
}

/// The maximum number of requests that wait for receipts in one worker.
const DEFERRED_MAX: usize = 4_096;
