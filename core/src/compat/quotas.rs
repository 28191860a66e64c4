//! The released quota messages, and their conversions.
//!
//! The released enums cannot name a tenant. They represent a tenant's limit by a [`Claim`] that
//! pairs a token's quota with an endpoint, or an endpoint's quota with a token.

use crate::access::auth::TokenName;
use crate::access::quotas::{
    Claim, LimitExceeded, Owner, Quota, QuotaDecision, QuotaRequest, RateKey, TenantLimit,
};
use crate::basics::id::{ConnId, WorkerId};
use crate::basics::prelude::*;
use crate::routing::{EndpointId, RouteKey};

/// A quota message from a worker to the control plane.
#[derive(Clone, Debug)]
pub enum Usage {
    /// The requests that the worker has counted against each rate limit since its last report. Each
    /// amount is expressed as the time that the token bucket needs to refill it.
    Spent(Vec<(Claim, Duration)>),
    /// A connection asks to reserve these quota units. The endpoint is set if the connection is a
    /// tunnel. The control plane replies with [`Ruling::Claimed`].
    Claimed(WorkerId, ConnId, Option<EndpointId>, Vec<Claim>),
    /// A connection has closed, which releases all quota units that it held.
    Released(WorkerId, ConnId),
}

/// A quota decision that the control plane sends to workers.
#[derive(Clone, Debug)]
#[doc(alias = "QuotaDecision")]
pub enum Ruling {
    /// Rate limits that the workers have exceeded together. Each duration is the time until the
    /// token bucket is full again.
    Spent(Arc<Vec<(Claim, Duration)>>),
    /// The reply to [`Usage::Claimed`]: the claims are granted, or a quota is exceeded.
    Claimed(ConnId, Result<(), Exceeded>),
}

/// The error for a claim that exceeds its quota.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Exceeded {
    /// The requested quota unit that was refused.
    pub claim: Claim,
    /// By how many units the usage would exceed the quota if the claim were granted.
    pub excess: u32,
}

impl Usage {
    pub(super) fn from_request(request: QuotaRequest) -> Self {
        match request {
            QuotaRequest::CountRates(rates) => Self::Spent(rates.iter().map(encode_rate).collect()),
            QuotaRequest::Reserve { worker, conn, route, claims, .. } => {
                let endpoint = route.map(|route| route.encode().into_owned());
                Self::Claimed(worker, conn, endpoint, claims)
            }
            QuotaRequest::Release { worker, conn } => Self::Released(worker, conn),
        }
    }

    pub(super) fn into_request(self) -> QuotaRequest {
        match self {
            Self::Spent(rates) => {
                QuotaRequest::CountRates(rates.iter().filter_map(decode_rate).collect())
            }
            Self::Claimed(worker, conn, endpoint, claims) => {
                let route = endpoint.map(RouteKey::decode);
                QuotaRequest::Reserve { worker, conn, route, claims, plain_name_user: None }
            }
            Self::Released(worker, conn) => QuotaRequest::Release { worker, conn },
        }
    }
}

impl Ruling {
    /// Converts a decision, or returns `None` if its limit has no released form.
    pub(super) fn from_decision(decision: QuotaDecision) -> Option<Self> {
        Some(match decision {
            QuotaDecision::RatesExceeded(rates) => {
                Self::Spent(Arc::new(rates.iter().map(encode_rate).collect()))
            }
            QuotaDecision::Reservation(conn, Ok(())) => Self::Claimed(conn, Ok(())),
            QuotaDecision::Reservation(conn, Err(exceeded)) => {
                Self::Claimed(conn, Err(Exceeded::encode(exceeded)?))
            }
        })
    }

    pub(super) fn into_decision(self) -> QuotaDecision {
        match self {
            Self::Spent(rates) => {
                QuotaDecision::RatesExceeded(rates.iter().filter_map(decode_rate).collect())
            }
            Self::Claimed(conn, result) => {
                QuotaDecision::Reservation(conn, result.map_err(Exceeded::decode))
            }
        }
    }
}

impl Exceeded {
    fn encode(exceeded: LimitExceeded) -> Option<Self> {
        match exceeded {
            LimitExceeded::Node { claim, excess } => Some(Self { claim, excess }),
            LimitExceeded::Tenant { limit, endpoint } => {
                let (_, quota) = TUNNEL_LIMITS.into_iter().find(|(known, _)| *known == limit)?;
                let claim = Claim { quota, owner: Owner::Endpoint(endpoint) };
                Some(Self { claim, excess: 1 })
            }
        }
    }

    fn decode(self) -> LimitExceeded {
        let Self { claim, excess } = self;
        if let Owner::Endpoint(endpoint) = &claim.owner
            && let Some((limit, _)) = TUNNEL_LIMITS.iter().find(|(_, quota)| *quota == claim.quota)
        {
            return LimitExceeded::Tenant { limit: *limit, endpoint: endpoint.clone() };
        }
        LimitExceeded::Node { claim, excess }
    }
}

fn encode_rate((key, amount): &(RateKey, Duration)) -> (Claim, Duration) {
    let (quota, owner) = match key.clone() {
        RateKey::Address(address) => (Quota::AddressRequests, Owner::Address(address)),
        RateKey::Token(subject) => (Quota::TokenRequests, Owner::Token(subject)),
        RateKey::Tenant(name) => (Quota::EndpointRequests, Owner::Token(TokenName::new(&name))),
        RateKey::Endpoint(endpoint) => (Quota::EndpointRequests, Owner::Endpoint(endpoint)),
    };
    (Claim { quota, owner }, *amount)
}

/// Returns `None` if the claim is not that of a rate limit, and so can refuse no request.
fn decode_rate((claim, amount): &(Claim, Duration)) -> Option<(RateKey, Duration)> {
    let key = match (claim.quota, claim.owner.clone()) {
        (Quota::AddressRequests, Owner::Address(address)) => RateKey::Address(address),
        (Quota::TokenRequests, Owner::Token(subject)) => RateKey::Token(subject),
        (Quota::EndpointRequests, Owner::Token(name)) => RateKey::Tenant(name.text().into()),
        (Quota::EndpointRequests, Owner::Endpoint(endpoint)) => RateKey::Endpoint(endpoint),
        _ => return None,
    };
    Some((key, *amount))
}

/// The quotas that represent a tenant's limits on tunnels. A new limit needs no entry, because the
/// released machines have no tenants.
const TUNNEL_LIMITS: [(TenantLimit, Quota); 2] =
    [(TenantLimit::Tunnels, Quota::TokenTunnels), (TenantLimit::Endpoints, Quota::TokenEndpoints)];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_keys_survive_conversion_and_keep_their_order() {
        let keys = [
            RateKey::Address([192, 0, 2, 1].into()),
            RateKey::Token(TokenName::new("alice")),
            RateKey::Tenant("alice".into()),
            RateKey::Endpoint("alice".parse().unwrap()),
        ];
        let rates = keys.map(|key| (key, Duration::from_millis(5)));
        let released = rates.each_ref().map(encode_rate);
        assert!(rates.is_sorted() && released.is_sorted());
        assert_eq!(released.each_ref().map(decode_rate), rates.map(Some));
    }

    #[test]
    fn tenant_limits_remain_distinct_from_node_quotas() {
        let endpoint: EndpointId = "alice-shop".parse().unwrap();
        let node = |quota, owner| LimitExceeded::Node { claim: Claim { quota, owner }, excess: 3 };
        let tenant = |limit| LimitExceeded::Tenant { limit, endpoint: endpoint.clone() };
        for exceeded in [
            node(Quota::TokenTunnels, Owner::Token(TokenName::new("alice"))),
            node(Quota::EndpointTunnels, Owner::Endpoint(endpoint.clone())),
            tenant(TenantLimit::Tunnels),
            tenant(TenantLimit::Endpoints),
        ] {
            assert_eq!(Exceeded::encode(exceeded.clone()).unwrap().decode(), exceeded);
        }
    }
}
