//! Configuration keys for quotas and rate limits per address, token and endpoint
//! (`spec/access.md`).

use super::Server;
use crate::config::key::{Key, key};
use crate::config::value::{count, or_off};
use pico_core::quotas::Quota;

/// Defines the configuration key for a `Quota` variant, with its help text.
macro_rules! quota {
    ($quota:ident, $help:literal) => {
        key(Quota::$quota.key(), "NUMBER|off", "off")
            .help($help)
            .set(|server, text| set(server, Quota::$quota, text))
    };
}

/// Quotas and rate limits on the proxy port.
pub(super) const PROXY: &[Key<Server>] = &[
    quota!(ClientConnections, "Maximum number of connections per client IP address"),
    quota!(AddressRequests, "Rate limit per client IP address, in requests per second"),
    quota!(TokenRequests, "Rate limit per token, in requests per second"),
    quota!(EndpointRequests, "Rate limit per endpoint, in requests per second"),
];

/// Quotas on the upstream port.
pub(super) const UPSTREAM: &[Key<Server>] = &[
    quota!(AgentConnections, "Maximum number of connections (tunnels) per agent IP address"),
    quota!(TokenTunnels, "Maximum number of tunnels per token"),
    quota!(TokenEndpoints, "Maximum number of endpoints per token"),
    quota!(EndpointTunnels, "Maximum number of tunnels per endpoint"),
];

fn set(server: &mut Server, quota: Quota, text: &str) -> Result<(), String> {
    let most = &mut server.node.quotas.most;
    match or_off(text, |text| count(text, 1_000_000_000))? {
        Some(number) => most.insert(quota, u32::try_from(number).unwrap_or(u32::MAX)),
        None => most.remove(&quota),
    };
    Ok(())
}
