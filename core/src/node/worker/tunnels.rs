//! A worker's list of its agents' tunnels, and the facts that those agents must be sent.

use super::connections::Connections;
use super::io::Io;
use crate::basics::id::{ConnId, WorkerId};
use crate::basics::prelude::*;
use crate::cluster::management::Registry;
use crate::node::connections::tunnel::agent::AgentConnection;
use crate::node::model::status::parse_tunnel_cursor;
use crate::protocols::rpc;
use crate::protocols::tunnel::PER_LISTENER_MAX;
use crate::routing::{EndpointId, Peer, PeerHealth, Peers, Protocol, RouteKey};
use core::cmp::Ordering;
use core::ops::Bound;

/// The tunnels of one worker.
#[derive(Default, Debug)]
pub(super) struct Tunnels {
    /// The serving tunnels, in the order in which the status API lists them.
    serving: BTreeMap<(RouteKey, u64), ConnId>,
    /// The tunnels that have outlived a heartbeat timeout.
    retired: BTreeSet<ConnId>,
}

impl Tunnels {
    pub(super) fn add(&mut self, conn: ConnId, key: RouteKey) {
        self.serving.insert((key, conn.number()), conn);
    }

    pub(super) fn remove(&mut self, conn: ConnId, key: RouteKey) {
        self.serving.remove(&(key, conn.number()));
    }

    pub(super) fn retire(&mut self, conn: ConnId) {
        self.retired.insert(conn);
    }

    /// Forgets a connection that has closed.
    pub(super) fn remove_connection(&mut self, conn: ConnId) {
        self.retired.remove(&conn);
    }

    pub(super) fn serving_count(&self) -> usize {
        self.serving.len()
    }

    pub(super) fn retired(&self) -> impl Iterator<Item = ConnId> {
        self.retired.iter().copied()
    }

    /// Iterates over the serving tunnels, with their endpoints.
    pub(super) fn serving(&self) -> impl Iterator<Item = (&RouteKey, ConnId)> {
        self.serving.iter().map(|((key, _), conn)| (key, *conn))
    }

    /// Iterates over the serving tunnels of worker `id` that sort after a page cursor, if any.
    pub(super) fn after(
        &self,
        id: WorkerId,
        cursor: Option<&str>,
    ) -> impl Iterator<Item = (&RouteKey, ConnId)> {
        let after = cursor.and_then(parse_tunnel_cursor);
        let from =
            after.map_or(Bound::Unbounded, |(endpoint, worker, number)| match id.cmp(&worker) {
                Ordering::Less => Bound::Excluded((endpoint, u64::MAX)),
                Ordering::Equal => Bound::Excluded((endpoint, number)),
                Ordering::Greater => Bound::Included((endpoint, 0)),
            });
        self.serving.range((from, Bound::Unbounded)).map(|((key, _), conn)| (key, *conn))
    }

    /// Returns the tunnels whose public URLs can differ between two registries.
    pub(super) fn with_changed_urls(&self, io: &Io, before: &Registry) -> Vec<ConnId> {
        let public = io.config.public_url.as_ref();
        let Registry { domains, domains_by_endpoint: hosts, ports, .. } = &*io.snapshot.registry;
        let assigned = hosts
            .changes_since(&before.domains_by_endpoint)
            .into_iter()
            .map(str::parse::<EndpointId>);
        // A custom domain can be the usual host name of another endpoint.
        let changed = domains.changes_since(&before.domains).into_iter();
        let displaced = changed.filter_map(|host| public?.endpoint(host.as_bytes()));
        let keys = assigned.chain(displaced).flatten().map(RouteKey::http);
        let changed = ports.changes_since(&before.ports).into_iter();
        let changed =
            changed.flat_map(|key| ports.get(key).into_iter().chain(before.ports.get(key)));
        let of_ports = changed.flat_map(|port| RouteKey::for_all_protocols(&port.endpoint));
        let keys = keys.chain(of_ports.filter(|key| key.protocol != Protocol::Http));
        let mut tunnels = Vec::new();
        for key in keys.collect::<BTreeSet<_>>() {
            let serving = self.serving.range((key.clone(), 0)..=(key, u64::MAX));
            tunnels.extend(serving.map(|(_, conn)| *conn));
        }
        tunnels
    }
}

/// Sends an agent the public URLs of its endpoint, if the node's configuration allows any.
pub(super) fn send_urls(io: &Io, conns: &mut Connections, conn: ConnId, key: &RouteKey) {
    let public = io.config.public_url.as_ref();
    let is_declared = conns.agent(conn).is_some_and(AgentConnection::is_declared);
    let urls = io.snapshot.urls(public, key, is_declared);
    let is_due = match key.protocol {
        Protocol::Http => public.is_some(),
        Protocol::Tcp | Protocol::Udp => io.config.public_ports.is_some(),
    };
    // A private tunnel refuses the connections of public ports.
    if is_due && !conns.agent(conn).is_some_and(AgentConnection::is_private) {
        conns.with_agent(io, conn, |agent, now| {
            agent.send_control_frame(now, rpc::Input::Urls(urls));
        });
    }
}

/// Sends an agent the [number of nodes](node_count) that it can connect to.
pub(super) fn send_node_count(io: &Io, conns: &mut Connections, conn: ConnId, count: usize) {
    conns
        .with_agent(io, conn, |agent, now| agent.send_control_frame(now, rpc::Input::Nodes(count)));
}

/// Returns the number of nodes that agents can connect to, including this one. The result is at most
/// the number of an agent's tunnels per endpoint, because the agent cannot use more nodes.
pub(super) fn node_count(peers: &Peers) -> usize {
    let stays = |peer: &&Peer| peer.health != PeerHealth::Leaving;
    1 + peers.values().filter(stays).take(PER_LISTENER_MAX - 1).count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::worker::test_kit::{conns, peers};

    #[test]
    fn tunnels_are_listed_by_endpoint_until_they_stop_serving() {
        let mut tunnels = Tunnels::default();
        let [shop, blog, wiki] = conns();
        let key = |name: &str| RouteKey::http(name.parse().unwrap());
        for (conn, name) in [(shop, "shop"), (blog, "blog"), (wiki, "wiki")] {
            tunnels.add(conn, key(name));
        }
        tunnels.remove(wiki, key("wiki"));
        let listed: Vec<ConnId> = tunnels.after(WorkerId(0), None).map(|(_, conn)| conn).collect();
        assert_eq!(listed, [blog, shop]);
    }

    #[test]
    fn node_count_omits_leaving_nodes_and_is_capped() {
        let mut two = peers([1, 2]);
        assert_eq!(node_count(&two), 3);
        two.first_entry().unwrap().get_mut().health = PeerHealth::Leaving;
        assert_eq!(node_count(&two), 2);
        assert_eq!(node_count(&peers(1..100)), PER_LISTENER_MAX);
    }
}
