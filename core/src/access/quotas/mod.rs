//! Quotas and rate limits per address, token and endpoint, enforced per node (`spec/access.md`).
//!
//! One thread counts each concurrent resource (`Holdings`), and a worker asks it before granting
//! another one: the first worker counts clients, and the control plane counts agents. Requests are
//! too frequent for that. Each worker applies rate limits locally (`Rates`), and synchronizes with
//! the other workers once a client has used a significant part of its limit. A request waits only if
//! its worker is too far ahead of that synchronization.

mod holdings;
mod limit;
mod message;
mod rates;

pub(crate) use holdings::Holdings;
pub(crate) use limit::{Limit, LimitExceeded, RateKey, TenantLimit};
pub(crate) use message::{QuotaDecision, QuotaRequest};
pub(crate) use rates::{RateLimit, RateReceipt, Rates, Verdict};

use crate::access::auth::TokenName;
use crate::basics::address::client_network;
use crate::basics::port::Port;
use crate::basics::prelude::*;
use crate::routing::EndpointId;

/// A resource that can be limited per address, token or endpoint.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[doc(alias = "RateLimit")]
pub enum Quota {
    /// Concurrent connections from one address to the proxy port.
    ClientConnections,
    /// Requests per second from one address.
    AddressRequests,
    /// Requests per second with one token.
    TokenRequests,
    /// Requests per second to one endpoint.
    EndpointRequests,
    /// Concurrent connections from one address to the upstream port, plus its tunnels on the proxy
    /// port.
    AgentConnections,
    /// Concurrent tunnels opened with one token.
    TokenTunnels,
    /// Distinct endpoints served with one token.
    TokenEndpoints,
    /// Concurrent tunnels of one endpoint.
    EndpointTunnels,
}

impl Quota {
    /// Returns the quota's configuration key, which also identifies it in errors and logs.
    pub const fn key(self) -> &'static str {
        match self {
            Self::ClientConnections => "proxy.quota.address.connections",
            Self::AddressRequests => "proxy.quota.address.requests",
            Self::TokenRequests => "proxy.quota.token.requests",
            Self::EndpointRequests => "proxy.quota.endpoint.requests",
            Self::AgentConnections => "upstream.quota.address.connections",
            Self::TokenTunnels => "upstream.quota.token.tunnels",
            Self::TokenEndpoints => "upstream.quota.token.endpoints",
            Self::EndpointTunnels => "upstream.quota.endpoint.tunnels",
        }
    }

    /// Returns the error message for a client or agent that exceeds the quota.
    const fn exceeded_message(self) -> &'static str {
        match self {
            Self::ClientConnections | Self::AgentConnections => {
                "too many connections from your address: close one, or retry later"
            }
            Self::AddressRequests => "rate limit exceeded for your address: retry later",
            Self::TokenRequests => "rate limit exceeded for your token: retry later",
            Self::EndpointRequests => "rate limit exceeded for this endpoint: retry later",
            Self::TokenTunnels => {
                "too many tunnels for your token: close one, or ask for a higher quota"
            }
            Self::TokenEndpoints => {
                "too many endpoints for your token: stop serving one, or ask for a higher quota"
            }
            Self::EndpointTunnels => {
                "too many tunnels for this endpoint: close one, or ask for a higher quota"
            }
        }
    }

    /// Returns the quota that limits connections per address on `port`, if there is one.
    pub(crate) const fn of_port(port: Port) -> Option<Self> {
        match port {
            Port::Proxy | Port::Redirect => Some(Self::ClientConnections),
            Port::Upstream => Some(Self::AgentConnections),
            Port::Admin | Port::Gossip => None,
        }
    }
}

impl fmt::Display for Quota {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.exceeded_message(), self.key())
    }
}

/// The quotas and rate limits of a node. By default, nothing is limited.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Quotas {
    /// The limit for each configured quota.
    pub most: BTreeMap<Quota, u32>,
    /// The number of workers that share the limits.
    pub workers: u16,
}

impl Quotas {
    /// Returns the limit for `quota`, if one is configured.
    pub fn get(&self, quota: Quota) -> Option<u32> {
        self.most.get(&quota).copied()
    }

    /// Returns whether any quota counts tunnels per token.
    pub(crate) fn counts_tunnels_by_token(&self) -> bool {
        [Quota::TokenTunnels, Quota::TokenEndpoints].iter().any(|one| self.get(*one).is_some())
    }

    /// Returns the quota units that a new tunnel for `endpoint` must reserve. `token` is the
    /// subject of the agent's token.
    pub(crate) fn claims_for_tunnel(
        &self,
        endpoint: &EndpointId,
        token: Option<&TokenName>,
    ) -> Vec<Claim> {
        let by_token = |quota, owner| Some(Claim { quota, owner });
        let all = [
            by_token(Quota::EndpointTunnels, Owner::Endpoint(endpoint.clone())),
            token.and_then(|of| by_token(Quota::TokenTunnels, Owner::Token(of.clone()))),
            token.and_then(|of| {
                let owner = Owner::TokenAt(of.clone(), endpoint.clone());
                by_token(Quota::TokenEndpoints, owner)
            }),
        ];
        all.into_iter().flatten().filter(|claim| self.get(claim.quota).is_some()).collect()
    }
}

/// The address, token or endpoint whose usage a quota counts.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Owner {
    /// An IPv4 address, or the /64 network of an IPv6 address.
    Address(IpAddr),
    /// A token's subject. All tokens with the same subject share their quotas.
    Token(TokenName),
    /// A token's subject paired with one endpoint. Used to count the distinct endpoints that a
    /// token serves.
    TokenAt(TokenName, EndpointId),
    /// An endpoint.
    Endpoint(EndpointId),
}

impl Owner {
    /// Returns the key under which quotas count an IP address. All IPv6 addresses in one /64
    /// network share a key.
    pub(crate) fn from_address(address: IpAddr) -> Self {
        Self::Address(client_network(address))
    }

    /// Formats the address, token subject or endpoint for logs.
    pub(crate) fn text(&self) -> String {
        match self {
            Self::Address(address) => address.to_string(),
            Self::Token(subject) | Self::TokenAt(subject, _) => subject.text(),
            Self::Endpoint(endpoint) => endpoint.to_string(),
        }
    }
}

/// One unit of a quota, such as one connection or tunnel, counted against an address, token or
/// endpoint.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Claim {
    /// The quota that is claimed.
    pub quota: Quota,
    /// The address, token or endpoint that the claim counts against.
    pub owner: Owner,
}
