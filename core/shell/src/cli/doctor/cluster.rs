//! The check of a node's cluster membership.

use super::dns::Resolver;
use super::{Outcome, Problem};
use crate::admin::json::{Node, Nodes};
use crate::cli::admin::Session;
use std::io;
use std::net::SocketAddr;

/// Checks that no member has failed, and that the node is alone only if `seeds` name no other.
pub(super) fn check(
    admin: &mut Session,
    seeds: &[(String, u16)],
    resolver: &Resolver,
) -> Result<Outcome, Problem> {
    let nodes = admin.get("/status/nodes?limit=1000");
    let nodes = nodes.and_then(|text| serde_json::from_str(&text).map_err(io::Error::other));
    let Nodes { nodes, .. } = nodes.map_err(|why| Problem::new(why.to_string(), FIX_ADMIN))?;
    let alive: Vec<_> = nodes.iter().filter(|node| node.state == "alive").collect();
    let is_alive_at =
        |address: Option<&str>| alive.iter().any(|it| it.address.as_deref() == address);
    // A node that has restarted has a new ID, and its former self stays listed for a while.
    let has_failed = |node: &&Node| {
        ["suspect", "dead"].contains(&&*node.state) && !is_alive_at(node.address.as_deref())
    };
    if let Some(Node { id, address, state, .. }) = nodes.iter().find(has_failed) {
        let address = address.as_deref().unwrap_or("an unknown address");
        return Err(Problem::new(format!("node {id} at {address} is {state}"), FIX_GOSSIP));
    }
    if alive.len() > 1 {
        return Ok(Outcome::Passed(format!("{} nodes are alive", alive.len())));
    }
    let is_own = |(host, port): &(String, u16)| {
        let addresses = resolver.addresses(host).unwrap_or_default();
        let mut all = addresses.iter().map(|ip| SocketAddr::new(*ip, *port).to_string());
        !addresses.is_empty() && all.all(|address| is_alive_at(Some(&address)))
    };
    if !seeds.iter().all(is_own) {
        return Err(Problem::new("the node has found no other node in cluster.join", FIX_GOSSIP));
    }
    Ok(Outcome::Passed("a single node".into()))
}

const FIX_ADMIN: &str = "check that the admin port is reachable and accepts this key or token; a \
    node must be restarted after a change of its configuration";
const FIX_GOSSIP: &str = "check that the other nodes run with the same cluster keys, that \
    gossip.bind-addr is not a loopback address, and that its port is open for TCP and UDP";
