//! The check of a node's cluster membership.

use super::context::Context;
use super::dns::Resolver;
use super::{Outcome, Problem, problems};
use crate::commands::admin::Session;
use pico_core::internal::api::status::{Node, Nodes};
use pico_io::config::Server;
use std::io;
use std::net::SocketAddr;

/// Returns whether the admin port lists the cluster's members.
pub(super) fn responds(cx: &mut Context) -> bool {
    cx.admin.as_mut().is_some_and(|admin| fetch_members(admin).is_ok())
}

/// Checks that no member has failed, and that the node is alone only if its seeds name no other.
pub(super) fn check(cx: &mut Context) -> Result<Outcome, Problem> {
    let Context { admin: Some(admin), target, resolver, .. } = cx else {
        let why = cx.admin_failure.as_deref().unwrap_or("the profile has no admin access");
        return Ok(Outcome::Skipped(why.into()));
    };
    let seeds = target.node().map_or(&[][..], |node| &node.server.node.seeds);
    let nodes = fetch_members(admin).map_err(|why| Problem::new(why.to_string(), FIX_ADMIN))?;
    if let Some(problem) = problems::find_missing_node(admin) {
        return Err(problem);
    }
    let alive = nodes.iter().filter(|node| node.state == "alive").count();
    if alive > 1 {
        return Ok(Outcome::Passed(format!("{alive} nodes are alive")));
    }
    // A node needs a few seconds to report that itself.
    if has_failed_to_join(&nodes, seeds, resolver) {
        return Err(Problem::new(NOT_JOINED, FIX_GOSSIP));
    }
    Ok(Outcome::Passed("a single node".into()))
}

/// Names a failed join as the likely cause of `problem`, if the node is alone.
pub(super) fn add_join_failure_cause(
    problem: Problem,
    admin: &mut Session,
    server: &Server,
    resolver: &Resolver,
) -> Problem {
    if !fetch_members(admin)
        .is_ok_and(|nodes| has_failed_to_join(&nodes, &server.node.seeds, resolver))
    {
        return problem;
    }
    Problem::new(
        format!("{}. The likely cause is that {NOT_JOINED}", problem.description),
        format!(
            "open the gossip port ({}, TCP and UDP) between the nodes, and check that the other \
             nodes run with the same cluster keys. If this is the first node of a new cluster, {}",
            server.gossip.port(),
            problem.fix
        ),
    )
}

fn fetch_members(admin: &mut Session) -> io::Result<Vec<Node>> {
    let text = admin.get("/status/nodes?limit=1000")?;
    Ok(serde_json::from_slice::<Nodes>(text.as_bytes()).map_err(io::Error::other)?.nodes)
}

/// Returns whether no other node is alive, although `seeds` name one.
fn has_failed_to_join(nodes: &[Node], seeds: &[(String, u16)], resolver: &Resolver) -> bool {
    let alive: Vec<_> = nodes.iter().filter(|node| node.state == "alive").collect();
    let is_own = |(host, port): &(String, u16)| {
        let addresses = resolver.lookup_addresses(host).unwrap_or_default();
        let mut all = addresses.iter().map(|ip| SocketAddr::new(*ip, *port).to_string());
        !addresses.is_empty() && all.all(|address| alive.iter().any(|node| node.address == address))
    };
    alive.len() <= 1 && !seeds.iter().all(is_own)
}

const NOT_JOINED: &str = "the node has found no other node in cluster.join";
const FIX_ADMIN: &str = "check that the admin port is reachable and accepts this key or token; a \
    node must be restarted after a change of its configuration";
const FIX_GOSSIP: &str = "check the addresses in cluster.join, that the other nodes run with the same \
    cluster keys, that gossip.bind-addr is not a loopback address, that the other nodes can reach \
    gossip.advertise-addr, and that the port is open for TCP and UDP; the node's log has the failure of each address";
