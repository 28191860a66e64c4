//! The parts of a [`Shape`] that determine how clients get in: ways, rules and quotas.

use super::Shape;
use pico_core::quotas::Quota;
use serde::{Deserialize, Serialize};

/// A way in to a TCP endpoint.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TcpWay {
    /// An HTTP CONNECT request.
    Connect,
    /// A WebSocket, as `pico forward` opens it.
    Websocket,
    /// The endpoint's fixed port.
    FixedPort,
    /// A TLS `ClientHello` on the proxy port, which succeeds only if the endpoint's rule allows it.
    Passthrough,
    /// Passthrough after the TLS negotiation of PostgreSQL.
    Postgres,
}

impl TcpWay {
    /// All ways in.
    pub const ALL: [Self; 5] =
        [Self::Connect, Self::Websocket, Self::FixedPort, Self::Passthrough, Self::Postgres];

    /// Returns whether the way does not use HTTP, and so has neither credentials nor error responses.
    pub const fn is_direct(self) -> bool {
        matches!(self, Self::FixedPort) || self.is_passthrough()
    }

    /// Returns whether a TLS server name selects the endpoint.
    pub const fn is_passthrough(self) -> bool {
        matches!(self, Self::Passthrough | Self::Postgres)
    }
}

impl Shape {
    /// Returns whether the nodes have endpoint rules.
    pub const fn has_rules(&self) -> bool {
        !self.rules_every.0.is_zero()
    }

    /// Returns whether the nodes' configuration sets `drain-delay`. Only a load balancer is a
    /// reason to set the default value.
    pub fn is_drain_delay_set(&self) -> bool {
        self.balancer || self.drain_delay != Self::default().drain_delay
    }

    /// Returns whether browsers log in. Their public URL and their requests would change what the
    /// invariants of the other features expect.
    pub fn has_login(&self) -> bool {
        let has_others = self.gossip_only || self.tcp || self.acme || self.tenants;
        self.login && (self.init || self.operator && !has_others && !self.limits_clients())
    }

    /// Returns whether the proxy port requires the PROXY protocol. Only TCP clients send the header,
    /// and they cannot send it ahead of TLS or through the load balancer.
    pub const fn proxy_port_reads_header(&self) -> bool {
        self.proxy_protocol && self.tcp && !(self.tls || self.balancer || self.acme)
    }

    /// Returns whether an agent is private. Agent `n` is the first of endpoint `n`.
    pub const fn is_private(&self, agent: usize) -> bool {
        let is_first = agent < self.endpoints && agent < self.agents;
        self.private && self.tcp && !self.token_lifetime.0.is_zero() && is_first
    }

    /// Iterates over the quotas that are set, with their limits.
    pub fn quota_limits(&self) -> impl Iterator<Item = (Quota, u32)> {
        QUOTAS.into_iter().filter_map(|quota| Some((quota, *self.quotas.get(quota.key())?)))
    }

    /// Returns whether any quota applies to clients.
    pub fn limits_clients(&self) -> bool {
        self.quotas.keys().any(|key| key.starts_with("proxy."))
    }

    /// Returns whether a quota is low enough to refuse an agent. An agent has one endpoint, and a
    /// node may still count its earlier connections.
    pub fn limits_tunnels(&self) -> bool {
        self.quota_limits().any(|(quota, most)| {
            let least = if quota == Quota::TokenEndpoints { 1 } else { 16 * self.agents };
            quota.key().starts_with("upstream.") && (most as usize) < least
        })
    }
}

/// All quotas and rate limits.
pub const QUOTAS: [Quota; 8] = [
    Quota::ClientConnections,
    Quota::AddressRequests,
    Quota::TokenRequests,
    Quota::EndpointRequests,
    Quota::AgentConnections,
    Quota::TokenTunnels,
    Quota::TokenEndpoints,
    Quota::EndpointTunnels,
];
