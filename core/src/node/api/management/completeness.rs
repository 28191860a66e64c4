//! Whether this node's records cover the whole cluster (`spec/management.md#usage`).

use super::Transaction;
use crate::basics::prelude::*;
use crate::cluster::management::usage::{DAY_SECONDS, Watermark};
use crate::node::model::roster::Absence;

/// What a bill or a backup from this node may lack.
pub(super) struct Completeness {
    /// The first day whose usage can still change, counted from 1970.
    pub(super) first_unsettled_day: u64,
    /// The code and the description of each reason why data is missing.
    pub(super) gaps: Vec<(&'static str, &'static str)>,
}

impl Completeness {
    pub(super) fn of(tx: &Transaction<'_>) -> Self {
        let node = tx.node;
        let day_at =
            |age: u64| tx.request.received_at.saturating_sub(age + SETTLING_SECONDS) / DAY_SECONDS;
        // A node that has restarted elsewhere has left its watermark at its former address.
        let is_current = |watermark: &Watermark| {
            let mut members = node.gossip.members().chain([node.gossip.me()]);
            node.roster.missing.iter().any(|missing| missing.address == watermark.address)
                || members.any(|member| {
                    member.state.is_live() && member.addr.to_string() == watermark.address
                })
        };
        let days = Watermark::all(tx.records).filter(is_current).map(|watermark| watermark.day);
        // A missing node may not have written a watermark yet.
        let absent_since = node.roster.missing.iter().filter_map(|missing| missing.since);
        let silent = absent_since.map(|since| day_at(node.now.since(since).as_secs()));
        let mut open_day = days.chain(silent).fold(day_at(0), u64::min);
        let is_partial =
            node.roster.missing.iter().any(|missing| missing.absence != Absence::SilentSeed);
        let is_isolated = node.roster.is_isolated;
        let is_lagging = tx.records.is_lagging();
        if node.is_usage_storage_full || is_lagging || is_isolated && !is_partial {
            open_day = 0;
        }
        let gaps = [
            (is_isolated, "node_isolated", "this node cannot join the cluster"),
            (is_partial && !is_isolated, "nodes_unreachable", "some nodes are unreachable"),
            (is_lagging, "catching_up", "this node has not caught up with the other nodes"),
            (node.is_usage_storage_full, "storage_full", "the storage for usage is full"),
        ];
        let gaps = gaps.into_iter().filter_map(|(is_gap, code, why)| is_gap.then_some((code, why)));
        Self { first_unsettled_day: open_day, gaps: gaps.collect() }
    }
}

/// The time in which a node writes its usage and the others receive it, or notice its failure.
const SETTLING_SECONDS: u64 = 120;
