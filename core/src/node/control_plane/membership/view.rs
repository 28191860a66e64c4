//! Describes the cluster as this node observes it.

use super::Membership;
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::cluster::{gossip, records};
use crate::node::api::node_view::ClusterView;
use crate::node::model::clocks::Clocks;
use crate::node::model::roster::Roster;
use crate::routing::PeerHealth;

impl Membership {
    /// Describes the cluster for a request of the admin API.
    pub(in crate::node::control_plane) fn view(
        &self,
        now: Instant,
        records: &records::Machine,
        missing_rules_warning: Option<String>,
    ) -> ClusterView<'_> {
        let peers = &self.peers;
        let responsive = peers.keys().copied().filter(|node| self.is_responsive(*node));
        let rejecting =
            peers.iter().filter(|(node, _)| self.reachability.rejects_handshakes(**node));
        let roster = self.roster(now, records);
        // A node that is missing again may not have had time to advertise its records.
        let is_interrupted = !roster.missing.is_empty()
            && self.last_reunion(now).is_some_and(|at| now.since(at) < CATCH_UP_MAX);
        let outdated =
            self.outdated_node.as_ref().filter(|(_, at)| now.since(*at) < 2 * gossip::QUIET);
        ClusterView {
            now,
            node_name: self.gossip.me().id.as_str(),
            gossip: &self.gossip,
            peers,
            roster,
            responsive_nodes: responsive.collect(),
            rejecting_nodes: rejecting.map(|(_, peer)| peer.id.clone()).collect(),
            outdated_node: outdated.map(|(name, _)| name.as_str()),
            join_failures: self.join_failures(now, records),
            is_catching_up: is_interrupted || self.is_catching_up(now, records),
            missing_rules_warning,
        }
    }

    pub(in crate::node::control_plane) fn clocks(&self, now: Instant) -> Clocks<'_> {
        Clocks::new(now, &self.gossip)
    }

    /// Iterates over the other nodes that gossip lists. Only the nodes that are expected to answer
    /// a request have an address.
    pub(in crate::node::control_plane) fn recipients(
        &self,
    ) -> impl Iterator<Item = (InstanceId, Option<SocketAddr>)> {
        let members = self.gossip.members();
        members.map(|member| (member.boot, self.is_responsive(member.boot).then_some(member.addr)))
    }

    /// Returns whether a node is missing and no other node responds (`spec/admin.md`), given the
    /// previous result.
    pub(in crate::node::control_plane) fn is_cut_off(
        &self,
        now: Instant,
        records: &records::Machine,
        was_cut_off: bool,
    ) -> bool {
        // A node that has just regained contact still lacks the routes of the other nodes.
        if was_cut_off && self.is_catching_up(now, records) {
            return true;
        }
        !self.peers.keys().any(|node| self.is_responsive(*node))
            && !self.roster(now, records).is_complete()
    }

    /// Returns which of the known nodes are missing.
    pub(in crate::node::control_plane) fn roster(
        &self,
        now: Instant,
        records: &records::Machine,
    ) -> Roster {
        let unreachable_since = |node| self.reachability.unreachable_since(node);
        let mut roster = Roster::new(&self.gossip, records, unreachable_since);
        let is_member = |addr| {
            self.gossip.members().chain([self.gossip.me()]).any(|member| member.addr == addr)
        };
        for seed in self.seeds.silent(is_member) {
            roster.add_silent_seed(seed, records);
        }
        let is_live = |addr| self.peers.values().any(|peer| peer.addr == addr);
        for addr in self.seeds.lost(now).filter(|addr| !is_live(*addr)) {
            roster.add_lost_seed(addr.to_string(), records);
        }
        roster.is_isolated = !self.join_failures(now, records).is_empty();
        roster
    }

    /// Returns whether a node is live, and nothing suggests that a request to it would time out.
    fn is_responsive(&self, node: InstanceId) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.health != PeerHealth::Suspect)
            && self.reachability.unreachable_since(node).is_none()
    }

    /// Returns whether this node may still lack the changes of a node that was missing.
    fn is_catching_up(&self, now: Instant, records: &records::Machine) -> bool {
        let Some(at) = self.last_reunion(now) else { return false };
        let elapsed = now.since(at);
        elapsed < SUMMARY_DELAY || elapsed < CATCH_UP_MAX && records.is_lagging()
    }
}

/// How long it takes to learn by gossip whether a returning node has newer records.
const SUMMARY_DELAY: Duration = Duration::from_secs(2);
/// The time after which a lag is no longer attributed to a node's return.
const CATCH_UP_MAX: Duration = Duration::from_mins(1);
