//! Reserves quota for the agents' connections and tunnels, and limits the tenants' requests to the
//! API.
//!
//! A new limit on tunnels is checked in `Limiter::claim`, or in `tenant_quotas.rs` if it belongs to
//! a tenant.

mod plain_names;
mod tenant_quotas;

use crate::access::quotas::{
    Claim, Holdings, Limit, LimitExceeded, Quota, QuotaDecision, QuotaRequest,
};
use crate::basics::id::{ConnId, InstanceId, WorkerId};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::cluster::management::Registry;
use crate::node::api::admin::{Request, Response, TenantRateLimiter};
use crate::node::message::ToWorker;
use crate::node::model::config::NodeConfig;
use crate::node::model::directory_entry::DirectoryEntry;
use crate::proxy::local_response;
use crate::routing::{RouteChange, RouteKey, Routes, Target};
use plain_names::PlainNameUsers;
use tenant_quotas::TenantQuotas;

/// The usage of all workers of a node, as far as it counts toward a limit.
#[derive(Debug)]
pub(super) struct Limiter {
    /// The quota units, such as connections and tunnels, that are currently reserved.
    reservations: Holdings,
    /// The counts for the limits of tenants, once such a limit has applied to a tunnel.
    tenants: Option<TenantQuotas>,
    plain_names: PlainNameUsers,
    pending: VecDeque<PendingClaim>,
    api_rates: TenantRateLimiter,
    config: Arc<NodeConfig>,
    actions: VecDeque<Action>,
}

/// The data that [`Limiter`] reads.
pub(super) struct Context<'a> {
    pub(super) now: Instant,
    pub(super) routes: &'a Routes,
    pub(super) registry: &'a Registry,
    /// The tunnels that have not yet answered a ping.
    pub(super) suspected_tunnels: &'a BTreeSet<Target>,
}

/// An output of [`Limiter`].
#[derive(Debug)]
pub(super) enum Action {
    Send(WorkerId, ToWorker),
    /// Ping the endpoint's local tunnels, other than this one.
    SuspectOtherTunnels(RouteKey, Target),
}

/// A connection, and the worker that owns it.
type Holder = (WorkerId, ConnId);

/// A new tunnel's request to reserve quota.
#[derive(Debug)]
struct TunnelClaim {
    endpoint: RouteKey,
    holder: Holder,
    claims: Vec<Claim>,
    plain_name_user: Option<Arc<str>>,
}

/// A deferred quota decision for a new tunnel. The tunnel fits the quota only if older tunnels of
/// the same endpoint turn out to be dead.
#[derive(Debug)]
struct PendingClaim {
    tunnel: TunnelClaim,
    /// The deadline for the older tunnels to answer a ping.
    deadline: Instant,
}

impl Limiter {
    pub(super) fn new(config: Arc<NodeConfig>) -> Self {
        Self {
            reservations: Holdings::default(),
            tenants: None,
            plain_names: PlainNameUsers::default(),
            pending: VecDeque::new(),
            api_rates: TenantRateLimiter::default(),
            config,
            actions: VecDeque::new(),
        }
    }

    /// Handles a worker's request to reserve or release quota.
    pub(super) fn on_quota_request(&mut self, cx: &Context<'_>, request: QuotaRequest) {
        match request {
            QuotaRequest::Reserve { worker, conn, route: None, claims, .. } => {
                let result = self.reservations.claim((worker, conn), claims, &self.config.quotas);
                self.send_decision((worker, conn), result);
            }
            QuotaRequest::Reserve {
                worker,
                conn,
                route: Some(endpoint),
                claims,
                plain_name_user,
            } => {
                let holder = (worker, conn);
                self.admit_tunnel(cx, TunnelClaim { endpoint, holder, claims, plain_name_user });
            }
            QuotaRequest::Release { worker, conn } => {
                self.release((worker, conn));
                self.resolve_deferred(cx);
            }
        }
    }

    /// Counts a request to the API. Returns the response if it exceeds its tenant's rate limit.
    pub(super) fn admit_api_request(
        &mut self,
        now: Instant,
        request: &Request,
    ) -> Result<(), Response> {
        if self.api_rates.try_acquire(now, request) {
            return Ok(());
        }
        let reply =
            local_response::error_with_message(Reason::QuotaExceeded, &RATE_LIMITED_MESSAGE, "");
        Err(Response::Http(Box::new(reply)))
    }

    pub(super) fn on_route_changed(&mut self, change: &RouteChange) {
        if let Some(tenants) = &mut self.tenants {
            tenants.on_route_changed(change);
        }
    }

    /// Records whether `tenant` serves a plain name at another node.
    pub(super) fn on_peer_plain_name(
        &mut self,
        node: InstanceId,
        tenant: &Arc<str>,
        name: &str,
        is_set: bool,
    ) {
        self.plain_names.set(tenant, name, Target::Node(node), is_set);
    }

    /// Counts a tunnel again that has answered its ping late.
    pub(super) fn resume_counting(&mut self, who: Holder) {
        self.reservations.resume_counting(who);
        if let Some(tenants) = &mut self.tenants {
            tenants.resume_counting(target_of(who));
        }
    }

    /// Makes the deferred decisions that are due, because the older tunnels have all responded or
    /// closed, or the ping has timed out.
    pub(super) fn resolve_deferred(&mut self, cx: &Context<'_>) {
        for pending in core::mem::take(&mut self.pending) {
            let endpoint = &pending.tunnel.endpoint;
            let silent: Vec<_> = local_tunnels(cx.routes, endpoint)
                .filter(|who| cx.suspected_tunnels.contains(&target_of(*who)))
                .collect();
            if !silent.is_empty() && pending.deadline > cx.now {
                self.pending.push_back(pending);
                continue;
            }
            for who in silent {
                if let Some(tenants) = &mut self.tenants {
                    tenants.stop_counting(endpoint, target_of(who));
                }
                self.reservations.stop_counting(who);
            }
            let result = self.claim(cx, &pending.tunnel);
            self.send_decision(pending.tunnel.holder, result);
        }
    }

    pub(super) fn poll(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    /// Returns a plain name, and the tenant to which the name is charged from now on.
    pub(super) fn poll_plain_name_charge(
        &mut self,
        now: Instant,
    ) -> Option<(String, Option<Arc<str>>)> {
        self.plain_names.poll_charge(now)
    }

    /// Returns the next directory entry about the plain names that this node's tunnels serve.
    pub(super) fn poll_advertisement(&mut self) -> Option<DirectoryEntry> {
        self.plain_names.poll_advertisement()
    }

    /// Returns the number of units of a quota that are reserved.
    pub(super) fn reserved(&self, quota: Quota) -> u32 {
        self.reservations.total(quota)
    }

    /// Returns the earliest deadline of a deferred decision.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.pending.front().map(|pending| pending.deadline)
    }

    fn admit_tunnel(&mut self, cx: &Context<'_>, tunnel: TunnelClaim) {
        let result = self.claim(cx, &tunnel);
        // An agent that lost its network reconnects before its old tunnels time out. So before
        // refusing a tunnel, ping the endpoint's other tunnels. Connections count until they close,
        // even if they are dead.
        if let Err(exceeded) = &result
            && exceeded.limit() != Limit::Node(Quota::AgentConnections)
            && self.pending.len() < PENDING_MAX
            && local_tunnels(cx.routes, &tunnel.endpoint).any(|other| other != tunnel.holder)
        {
            let target = target_of(tunnel.holder);
            self.actions.push_back(Action::SuspectOtherTunnels(tunnel.endpoint.clone(), target));
            self.pending.push_back(PendingClaim { tunnel, deadline: cx.now + PING_TIMEOUT });
        } else {
            self.send_decision(tunnel.holder, result);
        }
    }

    /// Grants or refuses a tunnel's request to reserve quota.
    fn claim(&mut self, cx: &Context<'_>, tunnel: &TunnelClaim) -> Result<(), LimitExceeded> {
        let key = &tunnel.endpoint;
        let who = tunnel.holder;
        let tenant = tunnel.plain_name_user.as_deref().unwrap_or_else(|| key.id.tenant_name());
        if let Some(limits) = cx.registry.tunnel_limits(tenant) {
            let tenants = self.tenants.get_or_insert_with(|| TenantQuotas::new(cx.routes));
            tenants.check_new_tunnel(key, tenant, limits, &self.plain_names)?;
            self.reservations.claim(who, tunnel.claims.clone(), &self.config.quotas)?;
            tenants.reserve(key, target_of(who));
        } else {
            self.reservations.claim(who, tunnel.claims.clone(), &self.config.quotas)?;
        }
        if let Some(tenant) = &tunnel.plain_name_user {
            self.plain_names.add_tunnel(Arc::clone(tenant), &key.id, target_of(who));
        }
        Ok(())
    }

    /// Releases everything that a closed connection has reserved or requested.
    fn release(&mut self, who: Holder) {
        self.reservations.release(who);
        if let Some(tenants) = &mut self.tenants {
            tenants.release(target_of(who));
        }
        self.plain_names.remove_tunnel(target_of(who));
        self.pending.retain(|pending| pending.tunnel.holder != who);
    }

    fn send_decision(&mut self, who: Holder, result: Result<(), LimitExceeded>) {
        let (worker, conn) = who;
        let decision = QuotaDecision::Reservation(conn, result);
        self.actions.push_back(Action::Send(worker, ToWorker::Quota(decision)));
    }
}

fn local_tunnels(routes: &Routes, endpoint: &RouteKey) -> impl Iterator<Item = Holder> {
    routes.upstreams(endpoint).iter().filter_map(|upstream| match upstream.place {
        Target::Tunnel { worker, conn } => Some((worker, conn)),
        Target::Node(_) => None,
    })
}

const fn target_of(who: Holder) -> Target {
    let (worker, conn) = who;
    Target::Tunnel { worker, conn }
}

/// How long a tunnel has to answer a ping before a new tunnel may take its quota.
const PING_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of quota decisions that may be deferred while older tunnels are pinged.
/// Further tunnels over a quota are refused immediately.
const PENDING_MAX: usize = 1_024;

const RATE_LIMITED_MESSAGE: &str =
    "this tenant has exceeded the rate limit of the API; retry later";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::quotas::Owner;
    use crate::basics::id::{ConnIds, Side};

    /// A node whose only endpoint may have one tunnel, which `old` holds.
    struct Node {
        limiter: Limiter,
        routes: Routes,
        suspected: BTreeSet<Target>,
        old: Holder,
    }

    impl Node {
        /// Returns the node after a second tunnel has asked for quota.
        fn with_deferred_tunnel() -> Self {
            let mut config = NodeConfig::for_test();
            config.quotas.most.insert(Quota::EndpointTunnels, 1);
            let mut conns = ConnIds::new(Side::Accepted);
            let old = (WorkerId(0), conns.issue());
            let limiter = Limiter::new(config.to_shared());
            let mut node = Self { limiter, routes: Routes::new(), suspected: BTreeSet::new(), old };
            let key: RouteKey = "shop".parse().unwrap();
            let reserve = |conn| QuotaRequest::Reserve {
                worker: WorkerId(0),
                conn,
                route: Some(key.clone()),
                claims: vec![Claim {
                    quota: Quota::EndpointTunnels,
                    owner: Owner::Endpoint(key.id.clone()),
                }],
                plain_name_user: None,
            };
            let first =
                node.run(Instant::ZERO, |limiter, cx| limiter.on_quota_request(cx, reserve(old.1)));
            assert!(is_granted(first));
            node.routes.update(&RouteChange {
                key: key.clone(),
                target: target_of(old),
                weight: Some(1),
            });
            let second = node.run(Instant::ZERO, |limiter, cx| {
                limiter.on_quota_request(cx, reserve(conns.issue()));
            });
            assert!(matches!(second, Some(Action::SuspectOtherTunnels(..))));
            node.suspected.insert(target_of(old));
            node
        }

        fn run(
            &mut self,
            now: Instant,
            input: impl FnOnce(&mut Limiter, &Context<'_>),
        ) -> Option<Action> {
            let registry = Registry::default();
            let cx = Context {
                now,
                routes: &self.routes,
                registry: &registry,
                suspected_tunnels: &self.suspected,
            };
            input(&mut self.limiter, &cx);
            self.limiter.poll()
        }
    }

    fn is_granted(action: Option<Action>) -> bool {
        let Some(Action::Send(_, ToWorker::Quota(QuotaDecision::Reservation(_, result)))) = action
        else {
            panic!("expected a decision, not {action:?}");
        };
        result.is_ok()
    }

    #[test]
    fn new_tunnel_takes_the_quota_of_a_dead_one_after_the_ping_times_out() {
        let mut node = Node::with_deferred_tunnel();
        assert!(node.run(Instant::ZERO, Limiter::resolve_deferred).is_none());
        let deadline = node.limiter.deadline().unwrap();
        assert!(is_granted(node.run(deadline, Limiter::resolve_deferred)));
    }

    #[test]
    fn new_tunnel_is_refused_once_the_old_one_responds() {
        let mut node = Node::with_deferred_tunnel();
        node.suspected.clear();
        assert!(!is_granted(node.run(Instant::ZERO, Limiter::resolve_deferred)));
    }

    #[test]
    fn new_tunnel_is_admitted_once_the_old_one_closes() {
        let mut node = Node::with_deferred_tunnel();
        node.routes = Routes::new();
        let (worker, conn) = node.old;
        let release = QuotaRequest::Release { worker, conn };
        assert!(is_granted(
            node.run(Instant::ZERO, |limiter, cx| limiter.on_quota_request(cx, release))
        ));
        assert_eq!(node.limiter.reserved(Quota::EndpointTunnels), 1);
    }
}
