//! Resolves the seeds, ends the initial sync, and reports why a join has failed.

use super::{Event, Membership};
use crate::basics::id::QueryId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::cluster::gossip::State;
use crate::cluster::{departures, records};
use crate::interface::host::Action;
use crate::interface::log_event::{JoinError, LogEvent};
use crate::node::control_plane::io::Io;

/// What the node waits for before it logs the join, which scripts and embedding programs take
/// for readiness.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum JoinLogCondition {
    Sync,
    SyncAndRules,
    Rules,
}

impl Membership {
    /// Starts the DNS lookups of seeds that are due, and logs a warning if no other node has been
    /// found.
    pub(super) fn poll_seeds(&mut self, now: Instant) {
        let me = self.gossip.me();
        let alone = self.peers.is_empty() && me.state == State::Alive;
        let log_events = self.seeds.poll_warnings(now, alone, me.addr);
        self.actions.extend(log_events.into_iter().map(Action::Note));
        while let Some((host, port)) =
            self.seeds.next_lookup(now, QueryId(self.last_request_id + 1))
        {
            self.last_request_id += 1;
            self.actions.push_back(Action::Resolve {
                ask: QueryId(self.last_request_id),
                host,
                port,
            });
        }
    }

    /// Ends an initial sync that waits for `records`, if they have arrived or the time is up.
    pub(in crate::node::control_plane) fn finish_join(
        &mut self,
        io: &mut Io,
        records: &records::Machine,
    ) -> Option<Event> {
        let now = io.now();
        let is_over = |_: &mut bool| records.is_synced() || self.join_deadline <= now;
        let complete = self.awaiting_records.take_if(is_over)?;
        let event = self.on_initial_sync_done(complete && records.is_synced());
        self.flush(io);
        Some(event)
    }

    /// Returns whether this node is alone although its seeds may name another node.
    pub(in crate::node::control_plane) fn is_missing_peers(&self) -> bool {
        self.peers.is_empty() && self.seeds.may_reach_other_node(self.gossip.me().addr)
    }

    /// Returns whether this node has tried all of its seeds, and found no other node.
    pub(in crate::node::control_plane) fn has_found_nobody(&self) -> bool {
        self.peers.is_empty()
            && !self.seeds.is_empty()
            && self.seeds.have_all_failed(self.gossip.me().addr)
    }

    /// Iterates over the seeds that name anything but this node and its live peers.
    pub(in crate::node::control_plane) fn unanswered_seeds(&self) -> impl Iterator<Item = String> {
        let me = self.gossip.me();
        self.seeds.unanswered(move |addr, responder| {
            addr == me.addr
                || responder.is_some_and(|node| node == me.boot || self.peers.contains_key(&node))
                || self.peers.values().any(|peer| peer.addr == addr)
        })
    }

    /// Describes the failure of each seed if this node is isolated (`spec/gossip.md`).
    pub(super) fn join_failures(&self, now: Instant, records: &records::Machine) -> Vec<String> {
        if !self.peers.is_empty() || self.expects_peers_from.is_none_or(|at| now < at) {
            return Vec::new();
        }
        let me = self.gossip.me().addr;
        let is_vacated = |address: &str| departures::is_vacated(records, address);
        let failed = self.seeds.failures(me).filter(|(seed, why)| {
            *why != JoinError::Oneself && !self.seeds.is_forgotten(seed, me, is_vacated)
        });
        failed.map(|(seed, why)| format!("{seed}: {why}")).collect()
    }

    /// Handles the end of the initial sync, which has either completed or timed out.
    pub(super) fn on_initial_sync_done(&mut self, complete: bool) -> Event {
        if self.abort_if_join_fails && self.peers.is_empty() && !self.seeds.is_empty() {
            let why = self.seeds.failure_log_events(self.gossip.me().addr).into_iter();
            self.actions.extend(why.chain([LogEvent::JoinFailed]).map(Action::Note));
            return Event::JoinFailed;
        }
        if self.join_log == JoinLogCondition::Sync {
            self.log_join(complete);
        } else {
            self.join_log = JoinLogCondition::Rules;
        }
        Event::Ready
    }

    /// Logs the join if it has waited only for the cluster's rules, which the node now has.
    pub(in crate::node::control_plane) fn on_established(&mut self) {
        if core::mem::replace(&mut self.join_log, JoinLogCondition::Sync) == JoinLogCondition::Rules
        {
            self.log_join(true);
        }
    }

    fn log_join(&mut self, complete: bool) {
        // Do not log the join if the node has started shutting down: it will never become ready.
        if self.gossip.me().state == State::Alive {
            // With no other node to sync from, the sync counts as complete.
            let alone =
                self.peers.is_empty() && !self.seeds.may_reach_other_node(self.gossip.me().addr);
            let complete = complete || alone;
            self.log(LogEvent::Joined { nodes: self.peers.len() + 1, complete });
        }
    }
}
