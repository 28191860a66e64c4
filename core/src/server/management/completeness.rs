//! Whether this node's records cover the whole cluster (`spec/usage.md#completeness`).

use super::Transaction;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::cluster::gossip::{self, State};
use crate::cluster::management::usage::{DAY_SECONDS, Watermark};
use crate::cluster::records;

/// What a bill or a backup from this node may lack.
pub(super) struct Completeness {
    /// The first day whose usage can still change, counted from 1970.
    pub(super) first_unsettled_day: u64,
    /// The code and the description of each reason why data is missing.
    pub(super) gaps: Vec<(&'static str, &'static str)>,
}

/// Which nodes respond, and which may be running beyond a partition.
pub(in crate::server) struct Reachability<'a> {
    gossip: Option<&'a gossip::Machine>,
    /// The IDs of the responding nodes by address. A restart can change either of the two.
    responding_nodes: BTreeMap<String, String>,
}

impl<'a> Reachability<'a> {
    pub(in crate::server) fn new(gossip: Option<&'a gossip::Machine>) -> Self {
        let all = gossip.into_iter().flat_map(|it| it.members().chain([it.me()]));
        let present = all.filter(|it| matches!(it.state, State::Alive | State::Leaving));
        Self {
            gossip,
            responding_nodes: present
                .map(|it| (it.addr.to_string(), it.id.as_str().into()))
                .collect(),
        }
    }

    /// Returns whether a node neither responds nor has left. Unlike gossip, the watermarks show
    /// that after a restart too.
    pub(in crate::server) fn has_unreachable_node(&self, records: &records::Machine) -> bool {
        self.unreachable_since().next().is_some()
            || self.watermarks(records).any(|it| !self.responding_nodes.contains_key(&it.address))
    }

    /// Iterates over the watermarks, except those that a node has left at a former address.
    fn watermarks(&self, records: &records::Machine) -> impl Iterator<Item = Watermark> {
        Watermark::all(records).filter(|it| {
            self.responding_nodes.contains_key(&it.address)
                || self.responding_nodes.values().all(|id| *id != it.node)
        })
    }

    fn unreachable_since(&self) -> impl Iterator<Item = Instant> {
        let views = self.gossip.into_iter().flat_map(gossip::Machine::views);
        let silent = views.filter(|it| matches!(it.member.state, State::Suspect | State::Dead));
        silent
            .filter(|it| !self.responding_nodes.contains_key(&it.member.addr.to_string()))
            .map(|it| it.since)
    }
}

impl Completeness {
    pub(super) fn of(tx: &Transaction<'_>) -> Self {
        let node = tx.node;
        let day_at =
            |age: u64| tx.request.received_at.saturating_sub(age + SETTLING_SECONDS) / DAY_SECONDS;
        let nodes = Reachability::new(node.gossip);
        let days = nodes.watermarks(tx.records).map(|it| it.day);
        // Nodes of version 0.1.3 have no watermark.
        let silent = nodes.unreachable_since().map(|it| day_at(node.now.since(it).as_secs()));
        let mut open_day = days.chain(silent).fold(day_at(0), u64::min);
        let is_partial = nodes.has_unreachable_node(tx.records);
        let is_lagging = tx.records.is_lagging();
        if node.is_usage_storage_full || is_lagging || node.is_isolated && !is_partial {
            open_day = 0;
        }
        let gaps = [
            (node.is_isolated, "node_isolated", "this node cannot join the cluster"),
            (is_partial && !node.is_isolated, "nodes_unreachable", "some nodes are unreachable"),
            (is_lagging, "catching_up", "this node has not caught up with the other nodes"),
            (node.is_usage_storage_full, "storage_full", "the storage for usage is full"),
        ];
        let gaps = gaps.into_iter().filter_map(|(is_gap, code, why)| is_gap.then_some((code, why)));
        Self { first_unsettled_day: open_day, gaps: gaps.collect() }
    }
}

/// The time in which a node writes its usage and the others receive it, or notice its failure.
const SETTLING_SECONDS: u64 = 120;
