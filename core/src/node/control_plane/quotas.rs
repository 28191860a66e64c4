//! Node-wide quota accounting: sums the workers' request rates, and reserves quota for connections
//! and tunnels.

use super::ControlPlane;
use super::plain_names::PlainNameUsers;
use super::tenant_quotas::TenantQuotas;
use crate::access::quotas::{
    Claim, Holdings, Limit, LimitExceeded, Quota, QuotaDecision, QuotaRequest, RateKey,
    RateReceipt, Rates,
};
use crate::basics::id::{ConnId, WorkerId};
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::cluster::management::Registry;
use crate::interface::host::Action;
use crate::node::message::{Message, ToWorker};
use crate::node::model::config::NodeConfig;
use crate::routing::{RouteChange, RouteKey, Routes, Target};

/// The quota usage of all workers of a node.
#[derive(Debug)]
pub(super) struct Quotas {
    /// The quota units, such as connections and tunnels, that are currently reserved.
    reservations: Holdings,
    /// The counts for the limits of tenants, once such a limit has applied to a tunnel.
    tenants: Option<TenantQuotas>,
    pub(super) plain_names: PlainNameUsers,
    pending: VecDeque<PendingClaim>,
    rates: Rates,
    config: Arc<NodeConfig>,
}

/// A connection, and the worker that owns it.
type Holder = (WorkerId, ConnId);

/// A deferred quota decision for a new tunnel. The tunnel fits the quota only if older tunnels of
/// the same endpoint turn out to be dead.
#[derive(Debug)]
struct PendingClaim {
    endpoint: RouteKey,
    holder: Holder,
    claims: Vec<Claim>,
    plain_name_user: Option<Arc<str>>,
    /// The deadline for the older tunnels to answer a ping.
    deadline: Instant,
}

impl Quotas {
    pub(super) fn new(config: Arc<NodeConfig>) -> Self {
        Self {
            reservations: Holdings::default(),
            tenants: None,
            plain_names: PlainNameUsers::default(),
            pending: VecDeque::new(),
            rates: Rates::default(),
            config,
        }
    }

    /// Grants or refuses a connection's request to reserve quota. A tunnel has a routing `key`.
    fn claim(
        &mut self,
        who: Holder,
        key: Option<&RouteKey>,
        claims: Vec<Claim>,
        plain_name_user: Option<Arc<str>>,
        routes: &Routes,
        registry: &Registry,
    ) -> Result<(), LimitExceeded> {
        let Some(key) = key else {
            return self.reservations.claim(who, claims, &self.config.quotas);
        };
        let tenant = plain_name_user.as_deref().unwrap_or_else(|| key.id.tenant_name());
        if let Some(limits) = registry.tunnel_limits(tenant) {
            let tenants = self.tenants.get_or_insert_with(|| TenantQuotas::new(routes));
            tenants.check_new_tunnel(key, tenant, limits, &self.plain_names)?;
            self.reservations.claim(who, claims, &self.config.quotas)?;
            tenants.reserve(key, target_of(who));
        } else {
            self.reservations.claim(who, claims, &self.config.quotas)?;
        }
        if let Some(tenant) = plain_name_user {
            self.plain_names.add_tunnel(tenant, &key.id, target_of(who));
        }
        Ok(())
    }

    pub(super) fn on_route_changed(&mut self, change: &RouteChange) {
        self.tenants.iter_mut().for_each(|it| it.on_route_changed(change));
    }

    /// Decides on a refused tunnel again once the endpoint's older tunnels have been pinged.
    fn defer_claim(
        &mut self,
        now: Instant,
        endpoint: RouteKey,
        holder: Holder,
        claims: Vec<Claim>,
        plain_name_user: Option<Arc<str>>,
    ) {
        self.pending.push_back(PendingClaim {
            endpoint,
            holder,
            claims,
            plain_name_user,
            deadline: now + PING_TIMEOUT,
        });
    }

    /// Releases everything that a closed connection has reserved or requested.
    fn release(&mut self, who: Holder) {
        self.reservations.release(who);
        self.tenants.iter_mut().for_each(|it| it.release(target_of(who)));
        self.plain_names.remove_tunnel(target_of(who));
        self.pending.retain(|pending| pending.holder != who);
    }

    /// Counts a tunnel again that has answered its ping late.
    pub(super) fn resume_counting(&mut self, who: Holder) {
        self.reservations.resume_counting(who);
        self.tenants.iter_mut().for_each(|it| it.resume_counting(target_of(who)));
    }

    /// Returns the deferred decisions that are due, because the older tunnels have all responded or
    /// closed, or the ping has timed out. `suspected` holds the tunnels that have not responded.
    fn resolve_deferred(
        &mut self,
        now: Instant,
        routes: &Routes,
        registry: &Registry,
        suspected: &BTreeSet<Target>,
    ) -> Vec<Action<Message>> {
        let mut decisions = Vec::new();
        for pending in core::mem::take(&mut self.pending) {
            let targets = routes.upstreams(&pending.endpoint).iter().map(|upstream| upstream.place);
            let silent = targets.filter(|target| suspected.contains(target));
            let silent = silent.filter_map(|target| match target {
                Target::Tunnel { worker, conn } => Some((worker, conn)),
                Target::Node(_) => None,
            });
            if silent.clone().next().is_some() && pending.deadline > now {
                self.pending.push_back(pending);
                continue;
            }
            if let Some(tenants) = &mut self.tenants {
                silent
                    .clone()
                    .for_each(|who| tenants.stop_counting(&pending.endpoint, target_of(who)));
            }
            silent.for_each(|who| self.reservations.stop_counting(who));
            let PendingClaim { holder: who, claims, plain_name_user, endpoint, .. } = pending;
            let result =
                self.claim(who, Some(&endpoint), claims, plain_name_user, routes, registry);
            decisions.push(ToWorker::Quota(QuotaDecision::Reservation(who.1, result)).send(who.0));
        }
        decisions
    }

    fn can_defer(&self) -> bool {
        self.pending.len() < PENDING_MAX
    }

    /// Returns the number of units of a quota that are reserved.
    pub(super) fn reserved(&self, quota: Quota) -> u32 {
        self.reservations.total(quota)
    }

    /// Returns the earliest deadline of a deferred decision.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.pending.front().map(|pending| pending.deadline)
    }
}

impl ControlPlane {
    /// Adds a worker's usage of rate limits, and notifies all workers of the exceeded limits.
    pub(super) fn count_rate_usage(
        &mut self,
        now: Instant,
        usage: Vec<(RateKey, Duration)>,
    ) -> Vec<RateReceipt> {
        let rates = &mut self.quotas.rates;
        let receipts = usage
            .into_iter()
            .map(|(key, spent)| rates.add_reported_usage(now, key, spent))
            .collect();
        if let Some(exceeded) = rates.take_updates() {
            self.broadcast(&ToWorker::Quota(QuotaDecision::RatesExceeded(exceeded.into())));
        }
        receipts
    }

    /// Handles a worker's report of rate limit usage, or its request to reserve or release quota.
    pub(super) fn handle_quota_request(&mut self, now: Instant, request: QuotaRequest) {
        match request {
            QuotaRequest::CountRates(usage) => drop(self.count_rate_usage(now, usage)),
            QuotaRequest::Reserve { worker, conn, route, claims, plain_name_user } => {
                let who = (worker, conn);
                let registry = &self.snapshot.registry;
                let result = self.quotas.claim(
                    who,
                    route.as_ref(),
                    claims.clone(),
                    plain_name_user.clone(),
                    self.routing.routes(),
                    registry,
                );
                // An agent that lost its network reconnects before its old tunnels time out. So
                // before refusing a tunnel, ping the endpoint's other tunnels. Connections count
                // until they close, even if they are dead.
                if let Err(exceeded) = &result
                    && exceeded.limit() != Limit::Node(Quota::AgentConnections)
                    && let Some(route) = route
                    && self.quotas.can_defer()
                    && self.routing.routes().upstreams(&route).iter().any(|upstream| {
                        !upstream.place.is_remote() && upstream.place != target_of(who)
                    })
                {
                    self.update_routing(|routing, _| {
                        routing.suspect_other_tunnels(&route, target_of(who))
                    });
                    return self.quotas.defer_claim(now, route, who, claims, plain_name_user);
                }
                let decision = QuotaDecision::Reservation(conn, result);
                self.send_to_worker(worker, ToWorker::Quota(decision));
            }
            QuotaRequest::Release { worker, conn } => {
                self.quotas.release((worker, conn));
                self.resolve_deferred_claims();
            }
        }
    }

    pub(super) fn resolve_deferred_claims(&mut self) {
        let registry = &self.snapshot.registry;
        let decisions = self.quotas.resolve_deferred(
            self.clock.now(),
            self.routing.routes(),
            registry,
            self.routing.suspected_tunnels(),
        );
        self.actions.extend(decisions);
    }
}

const fn target_of((worker, conn): Holder) -> Target {
    Target::Tunnel { worker, conn }
}

/// How long a tunnel has to answer a ping before a new tunnel may take its quota.
const PING_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of quota decisions that may be deferred while older tunnels are pinged.
/// Further tunnels over a quota are refused immediately.
const PENDING_MAX: usize = 1_024;
