//! Rate limit enforcement in a worker.

use super::Worker;
use super::waits::Wait;
use crate::access::auth::TokenName;
use crate::access::quotas::{Quota, RateKey, RateLimit, RateReceipt, Verdict};
use crate::basics::id::ConnId;
use crate::basics::prelude::*;
use crate::node::connections::check::Decision;
use crate::node::message::{CallId, PendingCall, ToControlPlane};
use crate::proxy::call::Call;
use crate::routing::{EndpointId, RouteKey};

/// The requests that wait for a receipt, by rate limit and in the order of their arrival.
#[derive(Default, Debug)]
pub(super) struct DeferredRequests {
    queues: BTreeMap<RateKey, VecDeque<RateLimitCheck>>,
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

    fn push(&mut self, key: RateKey, charge: RateLimitCheck) {
        self.total += 1;
        self.queues.entry(key).or_default().push_back(charge);
    }

    /// Returns the limit that the first request in the queue of `key` waits for.
    fn first_pending_limit(&self, key: &RateKey) -> Option<&RateLimit> {
        self.queues.get(key)?.front()?.limits.iter().flatten().next()
    }

    fn pop(&mut self, key: &RateKey) -> Option<RateLimitCheck> {
        let queue = self.queues.get_mut(key)?;
        let charge = queue.pop_front()?;
        if queue.is_empty() {
            self.queues.remove(key);
        }
        self.total -= 1;
        Some(charge)
    }
}

/// A request, and the rate limits that have yet to count it.
#[derive(Debug)]
struct RateLimitCheck {
    conn: ConnId,
    serial: u64,
    limits: [Option<RateLimit>; 3],
    /// The call that starts if the limits allow it. Without a call, the connection receives the
    /// decision and continues its own checks.
    call: Option<Box<PendingCall>>,
}

impl Worker {
    /// Counts a request against the rate limit of its client's address.
    pub(super) fn rate_limit_address(&mut self, conn: ConnId, serial: u64, address: IpAddr) {
        let limits =
            [self.rate_limit(Quota::AddressRequests, || RateKey::for_client(address)), None, None];
        self.apply_rate_limits(RateLimitCheck { conn, serial, limits, call: None });
    }

    /// Starts a client's call if the rate limits of its token's subject, its endpoint and its
    /// tenant allow it.
    pub(super) fn rate_limit_call(&mut self, call: Box<PendingCall>, token: Option<TokenName>) {
        let endpoint = &call.endpoint.id;
        let limits = [
            token.and_then(|subject| {
                self.rate_limit(Quota::TokenRequests, || RateKey::Token(subject))
            }),
            self.rate_limit(Quota::EndpointRequests, || RateKey::Endpoint(endpoint.clone())),
            self.tenant_rate_limit(endpoint),
        ];
        let CallId { conn, serial, .. } = call.call;
        self.apply_rate_limits(RateLimitCheck { conn, serial, limits, call: Some(call) });
    }

    fn rate_limit(&self, quota: Quota, key: impl FnOnce() -> RateKey) -> Option<RateLimit> {
        let most = self.config.quotas.get(quota)?;
        Some(RateLimit {
            key: key(),
            requests_per_second: most,
            workers: self.config.quotas.workers,
        })
    }

    fn tenant_rate_limit(&self, endpoint: &EndpointId) -> Option<RateLimit> {
        let name = self.has_tenants().then(|| self.snapshot.registry.charged_tenant(endpoint))?;
        let most = self.snapshot.registry.tenant(name)?.limits.requests?;
        let most = u32::try_from(most).unwrap_or(u32::MAX);
        Some(RateLimit {
            key: RateKey::Tenant(name.into()),
            requests_per_second: most,
            workers: self.workers,
        })
    }

    /// Continues, refuses or defers a request.
    fn apply_rate_limits(&mut self, mut charge: RateLimitCheck) {
        let RateLimitCheck { conn, serial, .. } = charge;
        for slot in &mut charge.limits {
            let Some(limit) = slot else { continue };
            match self.rate_limits.try_acquire(self.clock.now(), limit) {
                Verdict::Allowed => *slot = None,
                Verdict::Deferred if self.deferred_requests.has_capacity(limit) => {
                    self.waits.begin(self.clock.now(), Wait::RateLimit(conn, serial));
                    return self.deferred_requests.push(limit.key.clone(), charge);
                }
                Verdict::Deferred | Verdict::Refused => {
                    let route = charge.call.as_ref().map(|call| &call.endpoint);
                    return self.refuse_over_rate(conn, serial, &limit.key, route);
                }
            }
        }
        match charge.call {
            Some(call) => self.route_call(call, false),
            None => self.deliver_decision(conn, &Decision::Quota(serial, Ok(()))),
        }
    }

    fn refuse_over_rate(
        &mut self,
        conn: ConnId,
        serial: u64,
        key: &RateKey,
        route: Option<&RouteKey>,
    ) {
        // A client can make up any number of names, which must not displace the real endpoints.
        let online = route.filter(|route| !self.routes.upstreams(route).is_empty());
        self.report_quota(key.limit(), online.map(|route| &route.id), || key.format_owner());
        self.deliver_decision(conn, &Decision::Quota(serial, Err(key.limit())));
    }

    /// Applies the control plane's receipts, and retries the requests that wait for them.
    pub(crate) fn handle_rate_receipts(&mut self, receipts: &[RateReceipt]) {
        for receipt in receipts {
            self.rate_limits.apply_receipt(self.clock.now(), receipt);
            while let Some(limit) = self.deferred_requests.first_pending_limit(&receipt.key)
                && !self.rate_limits.would_defer(self.clock.now(), limit)
                && let Some(charge) = self.deferred_requests.pop(&receipt.key)
            {
                let is_in_time = self.waits.finish(Wait::RateLimit(charge.conn, charge.serial));
                if is_in_time && !self.is_abandoned(&charge) {
                    self.apply_rate_limits(charge);
                }
            }
        }
    }

    /// Returns whether a deferred call was aborted or answered in the meantime. Its serial number
    /// can belong to the connection's next request by now.
    fn is_abandoned(&self, charge: &RateLimitCheck) -> bool {
        let call = self.conns.get(charge.conn).and_then(|it| it.connection().call(charge.serial));
        charge.call.is_some() && !call.is_some_and(Call::is_routing)
    }

    /// Sends pending rate limit usage to the control plane.
    pub(super) fn report_rate_usage(&mut self) {
        if let Some(usage) = self.rate_limits.take_updates() {
            self.send_to_control_plane(ToControlPlane::RateUsage(self.id, usage));
        }
    }
}

/// The maximum number of requests that wait for receipts in one worker.
const DEFERRED_MAX: usize = 4_096;
