//! The limits that can refuse a connection, tunnel or request.

use super::{Claim, Owner, Quota};
use crate::access::auth::TokenName;
use crate::basics::address::client_network;
use crate::basics::prelude::*;
use crate::routing::EndpointId;

/// A quota in the node's configuration, or a limit of a tenant.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Limit {
    Node(Quota),
    Tenant(TenantLimit),
}

impl Limit {
    /// Returns the name of the limit in errors and logs.
    pub(crate) const fn key(self) -> &'static str {
        match self {
            Self::Node(quota) => quota.key(),
            Self::Tenant(limit) => limit.key(),
        }
    }
}

/// Formats the error message for a client or agent that exceeds the limit.
impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(quota) => write!(f, "{quota}"),
            Self::Tenant(limit) => write!(f, "{} ({})", limit.exceeded_message(), limit.key()),
        }
    }
}

/// A resource that can be limited per tenant.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum TenantLimit {
    /// Requests per second to all endpoints of the tenant.
    Requests,
    /// Concurrent tunnels on this node.
    Tunnels,
    /// Endpoints that are online anywhere in the cluster.
    Endpoints,
}

impl TenantLimit {
    /// Returns the field of the tenant that sets the limit.
    const fn key(self) -> &'static str {
        match self {
            Self::Requests => "limits.requests",
            Self::Tunnels => "limits.tunnels",
            Self::Endpoints => "limits.endpoints",
        }
    }

    const fn exceeded_message(self) -> &'static str {
        match self {
            Self::Requests => "rate limit exceeded for this tenant: retry later",
            Self::Tunnels | Self::Endpoints => {
                "the tenant has reached a limit: stop an agent, or ask for a higher limit"
            }
        }
    }
}

/// The reason why a node refuses a connection or tunnel.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LimitExceeded {
    /// Granting `claim` would exceed a quota of the node by `excess` units.
    Node { claim: Claim, excess: u32 },
    /// The tenant that owns `endpoint` has reached `limit`.
    Tenant { limit: TenantLimit, endpoint: EndpointId },
}

impl LimitExceeded {
    pub(crate) const fn limit(&self) -> Limit {
        match self {
            Self::Node { claim, .. } => Limit::Node(claim.quota),
            Self::Tenant { limit, .. } => Limit::Tenant(*limit),
        }
    }

    /// Returns the endpoint of the refused tunnel, if the limit concerns one.
    pub(crate) const fn endpoint(&self) -> Option<&EndpointId> {
        match self {
            Self::Node { claim, .. } => match &claim.owner {
                Owner::Endpoint(endpoint) | Owner::TokenAt(_, endpoint) => Some(endpoint),
                Owner::Address(_) | Owner::Token(_) => None,
            },
            Self::Tenant { endpoint, .. } => Some(endpoint),
        }
    }

    /// Formats the refused address, token subject or endpoint for logs.
    pub(crate) fn format_owner(&self) -> String {
        match self {
            Self::Node { claim, .. } => claim.owner.text(),
            Self::Tenant { endpoint, .. } => endpoint.to_string(),
        }
    }
}

/// Identifies the token bucket of a rate limit.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum RateKey {
    /// The requests from an IPv4 address, or from the /64 network of an IPv6 address.
    Address(IpAddr),
    /// The requests with the tokens of one subject.
    Token(TokenName),
    /// The requests to all endpoints of the tenant with this name.
    Tenant(Arc<str>),
    /// The requests to one endpoint.
    Endpoint(EndpointId),
}

impl RateKey {
    /// Returns the key of the bucket that counts the requests from `address`.
    pub(crate) fn for_client(address: IpAddr) -> Self {
        Self::Address(client_network(address))
    }

    pub(crate) const fn limit(&self) -> Limit {
        match self {
            Self::Address(_) => Limit::Node(Quota::AddressRequests),
            Self::Token(_) => Limit::Node(Quota::TokenRequests),
            Self::Tenant(_) => Limit::Tenant(TenantLimit::Requests),
            Self::Endpoint(_) => Limit::Node(Quota::EndpointRequests),
        }
    }

    /// Formats the address, token subject, tenant or endpoint for logs.
    pub(crate) fn format_owner(&self) -> String {
        match self {
            Self::Address(address) => address.to_string(),
            Self::Token(subject) => subject.text(),
            Self::Tenant(name) => name.to_string(),
            Self::Endpoint(endpoint) => endpoint.to_string(),
        }
    }
}
