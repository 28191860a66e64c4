//! The parts of an endpoint's history that queries across all endpoints need. Decoding every
//! history instead would block the control plane.

use super::Millis;
use super::entry::{Agent, Entry, Kind, TokenTimes};
use super::log::Log;
use super::nodes::Nodes;
use crate::id::Boot;
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use core::net::IpAddr;

/// A summary of one version of a [`Log`].
#[derive(Default, Debug)]
pub(super) struct Summary {
    /// The [owner](Agent::owner) of the newest tunnel, or of the newest entry if there is no tunnel.
    pub(super) owner: u64,
    /// The addresses of all tunnels.
    pub(super) addresses: Box<[IpAddr]>,
    /// The times of the first and the latest refusal.
    pub(super) refused: Option<(Millis, Millis)>,
    /// The entries that their nodes have not closed.
    open: Box<[OpenEntry]>,
    /// The latest end of a tunnel that its node has closed.
    closed: Option<Millis>,
}

/// The fields of an open [`Entry`] that describe its agent.
#[derive(Debug)]
pub(super) struct OpenEntry {
    pub(super) node: Boot,
    pub(super) kind: Kind,
    pub(super) agent: Arc<Agent>,
    pub(super) last: Millis,
    pub(super) token: Option<TokenTimes>,
}

impl Summary {
    pub(super) fn of(log: &Log) -> Self {
        let of_kind = |kind| log.entries.iter().filter(move |entry| entry.kind == kind);
        let newest = log.entries.iter().max_by_key(|it| (it.kind == Kind::Tunnel, it.last));
        let addresses: BTreeSet<_> = of_kind(Kind::Tunnel).map(|it| it.agent.address).collect();
        let refusals = of_kind(Kind::Refused).map(|entry| (entry.first, entry.last));
        let open = |entry: &Entry| {
            let Entry { node, kind, last, token, .. } = *entry;
            OpenEntry { node, kind, agent: Arc::clone(&entry.agent), last, token }
        };
        Self {
            owner: newest.map_or(0, |entry| entry.agent.owner()),
            addresses: addresses.into_iter().collect(),
            refused: refusals.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1))),
            open: log.entries.iter().filter(|entry| entry.end.is_none()).map(open).collect(),
            closed: of_kind(Kind::Tunnel).filter_map(|entry| entry.end).max(),
        }
    }

    /// Iterates over the open entries of live nodes.
    pub(super) fn open<'a>(&'a self, nodes: &'a Nodes) -> impl Iterator<Item = &'a OpenEntry> {
        self.open.iter().filter(|entry| nodes.is_live(entry.node))
    }

    /// Returns when the last tunnel closed or, without one, when the first agent was refused. A
    /// tunnel that is still recorded as open counts as closed at `now`.
    pub(super) fn offline_since(&self, nodes: &Nodes, now: Millis) -> Option<Millis> {
        let tunnels = self.open.iter().filter(|entry| entry.kind == Kind::Tunnel);
        let ends = tunnels.map(|it| nodes.end_of_open(it.node, it.last).map_or(now, |end| end.0));
        ends.chain(self.closed).max().or_else(|| self.refused.map(|(first, _)| first))
    }
}
