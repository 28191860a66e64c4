//! A read-only view of the cluster's members, and the warnings that missing nodes cause
//! (`spec/admin.md`).

use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::basics::varint::to_u64;
use crate::cluster::api::MissingReason;
use crate::cluster::api::management::Warnings;
use crate::cluster::gossip::{self, Member};
use crate::node::api::admin::{Caller, queries};
use crate::node::api::management::summarize;
use crate::node::api::query::response::MissingNodes;
use crate::node::model::clocks::Clocks;
use crate::node::model::roster::{Absence, MissingNode, Roster};
use crate::routing::Peers;

/// The cluster as one node observes it at one moment.
pub(in crate::node) struct ClusterView<'a> {
    pub(in crate::node) now: Instant,
    /// The name of this node.
    pub(in crate::node) node_name: &'a str,
    pub(in crate::node) gossip: &'a gossip::Machine,
    /// The other live nodes.
    pub(in crate::node) peers: &'a Peers,
    pub(in crate::node) roster: Roster,
    /// The live nodes to which a request is not expected to time out.
    pub(in crate::node) responsive_nodes: BTreeSet<InstanceId>,
    /// The names of the live nodes that reject this node's handshakes.
    pub(in crate::node) rejecting_nodes: BTreeSet<String>,
    /// A node that has recently been refused because it is too old.
    pub(in crate::node) outdated_node: Option<&'a str>,
    /// The failure of each seed, if this node is isolated.
    pub(in crate::node) join_failures: Vec<String>,
    /// Whether this node may still lack the changes of a node that was missing.
    pub(in crate::node) is_catching_up: bool,
    /// Why the node may lack the cluster's rules, unless it has them or is copying them.
    pub(in crate::node) missing_rules_warning: Option<String>,
}

impl<'a> ClusterView<'a> {
    pub(in crate::node) fn clocks(&self) -> Clocks<'a> {
        Clocks::new(self.now, self.gossip)
    }

    /// Returns the number of nodes that are likely to contribute to a cluster-wide query.
    pub(in crate::node) fn size(&self) -> u64 {
        1 + to_u64(self.peers.len())
    }

    /// Returns the lowest version of Pico that another live node reports.
    pub(in crate::node) fn oldest_version(&self) -> Option<[u32; 3]> {
        let members = self.gossip.views().map(|view| view.member);
        members.filter(|member| member.state.is_live()).filter_map(Member::version).min()
    }

    /// Returns the other nodes that a cluster-wide query asks, and the known nodes that are missing.
    pub(in crate::node) fn query_recipients(
        &self,
        caller: &Caller,
    ) -> (Vec<queries::Member>, MissingNodes) {
        let roster = &self.roster;
        let missing: MissingNodes = roster
            .silent(self.now)
            .filter_map(|node| {
                let reason = match node.absence {
                    Absence::Dead => MissingReason::Dead,
                    Absence::Unreachable | Absence::SilentSeed => MissingReason::Unreachable,
                    Absence::Suspect => return None,
                };
                // A seed is named by its address, which tenants must not learn.
                let is_hidden = node.absence == Absence::SilentSeed && caller.tenant().is_some();
                Some((if is_hidden { "seed".into() } else { node.name.clone() }, reason))
            })
            .collect();
        let members = self
            .gossip
            .members()
            .filter(|member| {
                roster.state_of(member).is_live() && !missing.contains_key(member.id.as_str())
            })
            .map(|member| (member.id.as_str().into(), member.boot, member.addr, member.state));
        (members.collect(), missing)
    }

    /// Returns the warnings for a read of this node's copy of the cluster's state.
    pub(in crate::node) fn read_warnings(&self, caller: &Caller) -> Warnings {
        let mut warnings = Warnings::default();
        let roster = &self.roster;
        let silent: Vec<_> = roster.silent(self.now).collect();
        if roster.is_isolated || !silent.is_empty() {
            let details = describe_missing(silent, Vec::new(), caller);
            let text = format!("the result may be outdated: some nodes are unreachable{details}");
            warnings.add("nodes_unreachable", [text]);
        } else if self.is_catching_up {
            warnings.add("catching_up", [CATCHING_UP_MESSAGE]);
        }
        warnings.add("node_isolated", self.missing_rules_warning.as_ref());
        warnings
    }

    /// Returns the warnings for a change that has found nothing to do. Unlike a read, a change warns
    /// as soon as a node is missing.
    pub(in crate::node) fn missing_node_warnings(&self, caller: &Caller) -> Warnings {
        if self.roster.missing.is_empty() {
            return self.read_warnings(caller);
        }
        let details = describe_missing(&self.roster.missing, Vec::new(), caller);
        let mut warnings = Warnings::default();
        let text = format!("some nodes are unreachable{details}, and may disagree with this node");
        warnings.add("nodes_unreachable", [text]);
        warnings
    }
}

/// Returns the end of a warning, which names the missing nodes and adds other `findings`. Tenants do
/// not learn about nodes.
pub(in crate::node) fn describe_missing<'a>(
    nodes: impl IntoIterator<Item = &'a MissingNode>,
    mut findings: Vec<String>,
    caller: &Caller,
) -> String {
    let mut hint = "";
    for node in nodes {
        findings.push(node.describe());
        if node.is_forgettable() {
            hint = "; if a node is gone for good, run pico node forget";
        }
    }
    if caller.tenant().is_some() || findings.is_empty() {
        return String::new();
    }
    format!(" ({}{hint})", summarize(&findings))
}

const CATCHING_UP_MESSAGE: &str =
    "the result may be outdated: this node is catching up with nodes that were unreachable";
