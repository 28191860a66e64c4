//! The node's membership in its cluster: gossip, seeds, and requests to the other nodes.
//!
//! A standalone node has no gossip. [`Membership`] presents it as a cluster without peers, so that
//! most other parts need no case for it.

mod cluster;
mod peer_request;
mod reachability;
mod seeds;

pub(super) use cluster::Event;
pub(super) use peer_request::Purpose;

use super::io::Io;
use crate::basics::id::{ConnId, InstanceId, WorkerId};
use crate::basics::machine::Machine as _;
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::seed::Seed;
use crate::basics::time::Instant;
use crate::basics::unix_time::UnixTime;
use crate::cluster::gossip::{self, Keyring};
use crate::cluster::management::usage::Watermark;
use crate::cluster::records;
use crate::interface::host::Input;
use crate::node::api::admin::RequestId;
use crate::node::api::node_view::ClusterView;
use crate::node::message::Message;
use crate::node::model::clocks::Clocks;
use crate::node::model::config::NodeConfig;
use crate::node::model::directory_entry::DirectoryEntry;
use crate::node::model::roster::Roster;
use crate::node::model::version::version;
use crate::routing::{NodeDistances, Peers};
use cluster::Cluster;

/// The other nodes, and this node's contact with them.
///
/// Methods without an [`Io`] keep their actions until the next [`flush`](Self::flush).
#[derive(Debug)]
pub(super) struct Membership {
    node_name: String,
    /// The cluster state, or `None` if the node is in no cluster.
    cluster: Option<Cluster>,
}

impl Membership {
    pub(super) fn new(now: Instant, config: &NodeConfig, seed: &Seed) -> Self {
        let cluster = config.gossip.clone().map(|gossip| Cluster::new(now, gossip, config, seed));
        Self { node_name: config.node_id.clone(), cluster }
    }

    /// Handles a datagram, the result of a DNS lookup, or a connection event.
    pub(super) fn handle(&mut self, now: Instant, input: Input<Message>) {
        if let Some(cluster) = &mut self.cluster {
            cluster.handle(now, input);
        }
    }

    pub(super) fn send_to_gossip(&mut self, now: Instant, input: gossip::Input) {
        if let Some(cluster) = &mut self.cluster {
            cluster.gossip_mut().handle(now, input);
        }
    }

    /// Changes an entry in this node's gossip directory.
    pub(super) fn advertise(&mut self, now: Instant, entry: DirectoryEntry) {
        self.send_to_gossip(now, entry.encode());
    }

    pub(super) fn set_keys(&mut self, keys: Keyring) {
        if let Some(cluster) = &mut self.cluster {
            cluster.gossip_mut().set_keys(keys);
        }
    }

    pub(super) fn set_unix_time(&mut self, unix_time: UnixTime) {
        if let Some(cluster) = &mut self.cluster {
            cluster.gossip_mut().set_unix_time(unix_time);
        }
    }

    /// Handles another node's gossip sync request, which has arrived on the connection `conn`.
    pub(super) fn on_sync_request(&mut self, now: Instant, conn: (WorkerId, ConnId), body: Bytes) {
        if let Some(cluster) = &mut self.cluster {
            cluster.handle_sync_request(now, conn, body);
        }
    }

    /// Tests whether a node is reachable, because a worker's link to it has failed.
    pub(super) fn on_link_failure(&mut self, now: Instant, node: InstanceId) {
        if let Some(cluster) = &mut self.cluster {
            cluster.on_link_failure(now, node);
        }
    }

    /// Handles a serving node's discovery of a node that was not live.
    pub(super) fn on_member_found(
        &mut self,
        now: Instant,
        addr: SocketAddr,
        records: &records::Machine,
    ) {
        // A node with a watermark has been running, or has crashed, without this node noticing.
        let watermark = Watermark::record_at(records, &addr.to_string());
        if watermark.is_some_and(|record| record.value.is_some())
            && let Some(cluster) = &mut self.cluster
        {
            cluster.on_reunion(now);
        }
    }

    /// Logs the join if it has waited only for the cluster's rules, which the node now has.
    pub(super) fn on_established(&mut self) {
        if let Some(cluster) = &mut self.cluster {
            cluster.on_established();
        }
    }

    /// Forwards an operator's status query to the node with the name `node`.
    pub(super) fn forward_status_query(
        &mut self,
        now: Instant,
        id: RequestId,
        node: &str,
        target: String,
    ) -> Result<(), Reason> {
        let cluster = self.cluster.as_mut().ok_or(Reason::UnknownNode)?;
        cluster.forward_status_query(now, id, node, target)
    }

    /// Sends a request for records to another node. Returns `false` if that node is no longer live.
    pub(super) fn pull_records(&mut self, now: Instant, request: records::Request) -> bool {
        self.cluster.as_mut().is_some_and(|cluster| cluster.pull_records(now, request))
    }

    /// Starts a request to another node. Its result follows as an [`Event`], at the latest at `due`.
    pub(super) fn send_request(
        &mut self,
        io: &mut Io,
        purpose: Purpose,
        to: SocketAddr,
        due: Instant,
    ) {
        if let Some(cluster) = &mut self.cluster {
            cluster.start_peer_request(io.now(), purpose, to, due);
        }
        self.flush(io);
    }

    pub(super) fn tick(&mut self, now: Instant) {
        if let Some(cluster) = &mut self.cluster {
            cluster.tick(now);
        }
    }

    /// Runs gossip and the requests to other nodes, and returns the events for the other parts.
    pub(super) fn pump(&mut self, io: &mut Io) -> Vec<Event> {
        let events = self.cluster.as_mut().map(|cluster| cluster.pump(io.now()));
        self.flush(io);
        events.unwrap_or_default()
    }

    /// Ends an initial sync that waits for `records`, if they have arrived or the time is up.
    pub(super) fn finish_join(&mut self, io: &mut Io, records: &records::Machine) -> Option<Event> {
        let event = self.cluster.as_mut()?.finish_join(io.now(), records)?;
        self.flush(io);
        Some(event)
    }

    /// Passes the queued actions to the driver.
    pub(super) fn flush(&mut self, io: &mut Io) {
        while let Some(action) = self.cluster.as_mut().and_then(Cluster::poll_action) {
            io.push(action);
        }
    }

    /// Returns the round-trip times to the other nodes, if they have changed.
    pub(super) fn take_distances(&mut self) -> Option<NodeDistances> {
        self.cluster.as_mut()?.gossip_mut().take_distances()
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.cluster.as_ref()?.deadline()
    }

    pub(super) fn outbox(&self, conn: ConnId) -> Option<&Outbox> {
        self.cluster.as_ref()?.outbox(conn)
    }

    pub(super) fn read_capacity(&self, conn: ConnId) -> usize {
        self.cluster.as_ref().map_or(0, |cluster| cluster.read_capacity(conn))
    }

    pub(super) fn gossip(&self) -> Option<&gossip::Machine> {
        self.cluster.as_ref().map(Cluster::gossip)
    }

    /// Returns the other live nodes.
    pub(super) fn peers(&self) -> &Peers {
        static NONE: Peers = Peers::new();
        self.cluster.as_ref().map_or(&NONE, Cluster::peers)
    }

    pub(super) fn clocks(&self, now: Instant) -> Clocks<'_> {
        Clocks::new(now, &self.node_name, self.gossip())
    }

    /// Iterates over the other nodes that gossip lists. Only the nodes that are expected to answer
    /// a request of the version `since` have an address.
    pub(super) fn recipients(
        &self,
        since: [u32; 3],
    ) -> impl Iterator<Item = (InstanceId, Option<SocketAddr>)> {
        let members = self.gossip().into_iter().flat_map(gossip::Machine::members);
        members.map(move |member| {
            let can_answer =
                self.is_responsive(member.boot) && version(member).is_none_or(|own| own >= since);
            (member.boot, can_answer.then_some(member.addr))
        })
    }

    /// Iterates over the seeds that name anything but this node and its live peers.
    pub(super) fn unanswered_seeds(&self) -> impl Iterator<Item = String> {
        self.cluster.iter().flat_map(Cluster::unanswered_seeds)
    }

    /// Returns whether this node is alone although its seeds may name another node.
    pub(super) fn is_missing_peers(&self) -> bool {
        self.cluster.as_ref().is_some_and(Cluster::is_missing_peers)
    }

    /// Returns whether this node has lost contact with all other nodes, given the previous result.
    pub(super) fn is_cut_off(
        &self,
        now: Instant,
        records: &records::Machine,
        was_cut_off: bool,
    ) -> bool {
        // A node that has just regained contact still lacks the routes of the other nodes.
        let is_rejoining = was_cut_off && self.is_catching_up(now, records);
        is_rejoining
            || self.cluster.as_ref().is_some_and(|cluster| cluster.is_cut_off(now, records))
    }

    /// Returns which of the known nodes are missing.
    pub(super) fn roster(&self, now: Instant, records: &records::Machine) -> Roster {
        self.cluster.as_ref().map(|cluster| cluster.roster(now, records)).unwrap_or_default()
    }

    /// Describes the cluster for a request of the admin API.
    pub(super) fn view(
        &self,
        now: Instant,
        records: &records::Machine,
        missing_rules_warning: Option<String>,
    ) -> ClusterView<'_> {
        let cluster = self.cluster.as_ref();
        let peers = self.peers();
        let rejecting = peers
            .iter()
            .filter(|(node, _)| cluster.is_some_and(|cluster| cluster.rejects_handshakes(**node)));
        let join_failures = cluster.map(|cluster| cluster.join_failures(now, records));
        let roster = self.roster(now, records);
        // A node that is missing again may not have had time to advertise its records.
        let reunion = cluster.and_then(|cluster| cluster.last_reunion(now));
        let is_interrupted =
            !roster.missing.is_empty() && reunion.is_some_and(|at| now.since(at) < CATCH_UP_MAX);
        ClusterView {
            now,
            node_name: &self.node_name,
            gossip: self.gossip(),
            peers,
            roster,
            responsive_nodes: peers
                .keys()
                .copied()
                .filter(|node| self.is_responsive(*node))
                .collect(),
            rejecting_nodes: rejecting.map(|(_, peer)| peer.id.clone()).collect(),
            join_failures: join_failures.unwrap_or_default(),
            is_catching_up: is_interrupted || self.is_catching_up(now, records),
            missing_rules_warning,
        }
    }

    fn is_responsive(&self, node: InstanceId) -> bool {
        self.cluster.as_ref().is_some_and(|cluster| cluster.is_responsive(node))
    }

    /// Returns whether this node may still lack the changes of a node that was missing.
    fn is_catching_up(&self, now: Instant, records: &records::Machine) -> bool {
        let Some(at) = self.cluster.as_ref().and_then(|cluster| cluster.last_reunion(now)) else {
            return false;
        };
        let elapsed = now.since(at);
        elapsed < SUMMARY_DELAY || elapsed < CATCH_UP_MAX && records.is_lagging()
    }
}

/// How long it takes to learn by gossip whether a returning node has newer records.
const SUMMARY_DELAY: Duration = Duration::from_secs(2);
/// The time after which a lag is no longer attributed to a node's return.
const CATCH_UP_MAX: Duration = Duration::from_mins(1);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::interface::host::{Action, Fault};
    use crate::node::control_plane::test_kit::{address, empty_records, member_config};

    const NOW: Instant = Instant::ZERO;

    fn member(config: &NodeConfig) -> (Membership, Io) {
        (Membership::new(NOW, config, &Seed::from_u64(1)), Io::new(NOW, 1))
    }

    #[test]
    fn node_without_seeds_is_ready_at_once() {
        let (mut membership, mut io) = member(&NodeConfig { seeds: Vec::new(), ..member_config() });
        assert!(matches!(membership.pump(&mut io)[..], [Event::Ready]));
    }

    #[test]
    fn node_whose_seed_does_not_resolve_is_cut_off() {
        let (mut membership, mut io) = member(&member_config());
        membership.pump(&mut io);
        let Some(Action::Resolve { ask, .. }) = io.poll() else { panic!("expected a lookup") };
        assert!(!membership.is_cut_off(NOW, &empty_records(), false));
        membership.handle(NOW, Input::Resolved { ask, result: Err(Fault::NoSuchHost) });
        assert!(membership.is_cut_off(NOW, &empty_records(), false));
    }

    #[test]
    fn unanswered_request_ends_at_its_deadline() {
        let (mut membership, mut io) = member(&member_config());
        let due = NOW + Duration::from_secs(1);
        let purpose = Purpose::UsageHandover(address(2), Bytes::new());
        membership.send_request(&mut io, purpose, address(2), due);
        assert!(matches!(io.poll(), Some(Action::Dial { .. })));
        io.advance(due);
        assert!(matches!(membership.pump(&mut io)[..], [Event::UsageHandedOver(_, false)]));
    }
}
