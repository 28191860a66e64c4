//! The parts of request targets and headers that status queries use.

use super::{Paging, Query};
use crate::basics::id::WorkerId;
use crate::basics::prelude::*;
use crate::routing::RouteKey;

/// Parses the `after` cursor of the tunnel list: endpoint, worker and connection number.
pub(in crate::node) fn parse_tunnel_cursor(after: &str) -> Option<(RouteKey, WorkerId, u64)> {
    let (endpoint, rest) = after.split_once(':')?;
    let (worker, number) = rest.split_once(':')?;
    let endpoint = endpoint.parse().ok()?;
    Some((endpoint, WorkerId(worker.parse().ok()?), number.parse().ok()?))
}

/// Returns the request target with which a node forwards `query` to another node.
pub(in crate::node) fn peer_request_target(query: &Query) -> String {
    let listed = |name: &str, Paging { after, limit }: &Paging| {
        let after = after.as_ref().map(|after| format!("&after={after}")).unwrap_or_default();
        format!("{PREFIX}/status/{name}?limit={limit}{after}")
    };
    match query {
        // These queries are never forwarded: each node is scraped directly, and revocations spread
        // by gossip.
        Query::Metrics | Query::Revoke(_) => format!("{PREFIX}/metrics"),
        Query::Nodes(paging) => listed("nodes", paging),
        Query::Endpoints(paging) => listed("endpoints", paging),
        Query::Tunnels(paging) => listed("tunnels", paging),
        Query::Revocations(paging) => listed("revocations", paging),
        Query::Endpoint(endpoint) => format!("{PREFIX}/status/endpoints/{endpoint}"),
        Query::Gossip => format!("{PREFIX}/status/gossip"),
    }
}

/// The path prefix of the status API on the gossip port, where nodes query each other.
pub(in crate::node) const PREFIX: &str = "/pico/v1";
