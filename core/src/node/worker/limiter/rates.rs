//! The rate limits that apply to a request, and the requests that wait for a receipt.

use super::waits::Wait;
use crate::access::auth::TokenName;
use crate::access::quotas::{Quota, RateKey, RateLimit};
use crate::basics::id::ConnId;
use crate::basics::prelude::*;
use crate::node::message::{CallId, PendingCall};
use crate::node::worker::io::Io;
use crate::routing::EndpointId;

/// A request, and the rate limits that have yet to count it.
#[derive(Debug)]
pub(in crate::node::worker) struct RateCheck {
    pub(in crate::node::worker) request: Request,
    pub(super) limits: [Option<RateLimit>; 3],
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

    pub(super) fn wait(&self) -> Wait {
        let (conn, serial) = self.origin();
        Wait::RateLimit(conn, serial)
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
pub(super) struct DeferredRequests {
    queues: BTreeMap<RateKey, VecDeque<RateCheck>>,
    total: usize,
}

impl DeferredRequests {
    /// Returns whether another request may wait for `limit`. More than one bucket's worth of
    /// requests could not be admitted anyway.
    pub(super) fn has_capacity(&self, limit: &RateLimit) -> bool {
        let waiting = self.queues.get(&limit.key).map_or(0, VecDeque::len);
        self.total < DEFERRED_MAX
            && u32::try_from(waiting).is_ok_and(|count| count < limit.requests_per_second)
    }

    pub(super) fn push(&mut self, key: RateKey, check: RateCheck) {
        self.total += 1;
        self.queues.entry(key).or_default().push_back(check);
    }

    /// Returns the limit that the first request in the queue of `key` waits for.
    pub(super) fn first_pending_limit(&self, key: &RateKey) -> Option<&RateLimit> {
        self.queues.get(key)?.front()?.limits.iter().flatten().next()
    }

    pub(super) fn pop(&mut self, key: &RateKey) -> Option<RateCheck> {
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
