//! The initial sync, in which a starting node catches up with the cluster's state.
//!
//! The node asks a ready cluster member for the head (last sequence number) of every node's
//! endpoint log. The node becomes ready when its own replicas of those logs reach those heads. A
//! member that is still syncing marks its response with `Joining`. Such responses are used only if
//! no ready member is found, as when all nodes start at once.

use super::dispatch::{PacketBuilder, Source};
use super::machine::{Action, Machine, TimerKey};
use super::node_id::CHECK_INTERVAL;
use super::sync::SyncPurpose;
use super::wire::{Message, Messages};
use crate::basics::id::InstanceId;
use crate::basics::time::Instant;
use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

/// The progress of the initial sync.
#[derive(Debug)]
pub(super) enum Stage {
    /// The node is searching for a member that has finished its own initial sync.
    Searching(Searching),
    /// The node is waiting for its replica of each endpoint log to reach the given sequence number.
    CatchingUp(BTreeMap<InstanceId, u64>),
    Ready,
}

/// The state of the search for a ready member to sync from.
#[derive(Default, Debug)]
pub(super) struct Searching {
    /// When the first join request was sent.
    since: Option<Instant>,
    /// The number of join requests in flight.
    joins_in_flight: usize,
    /// The nodes that were already sent a join request. They are skipped until the periodic retry
    /// clears this set.
    tried: BTreeSet<InstanceId>,
    /// The nodes that responded to a join request but have not finished their own initial sync.
    unready_nodes: BTreeSet<InstanceId>,
    /// The highest sequence number of each endpoint log that nodes in their own initial sync have
    /// reported. These become the sync targets if no ready node is found.
    target_sequences: BTreeMap<InstanceId, u64>,
}

impl Default for Stage {
    fn default() -> Self {
        Self::Searching(Searching::default())
    }
}

impl Machine {
    /// Sends a join request to a node that answered a discovery ping. Does nothing if a join
    /// request is in flight or that node was already tried.
    pub(super) fn join_through(&mut self, from: Source) {
        let Stage::Searching(search) = &self.join.stage else { return };
        if search.joins_in_flight == 0 && !search.tried.contains(&from.instance) {
            self.send_join(from.instance);
        }
    }

    fn send_join(&mut self, instance: InstanceId) {
        if self.members.get(instance).is_none() {
            return;
        }
        let asked = self.start_full_sync(instance, SyncPurpose::Join).is_some();
        let Stage::Searching(search) = &mut self.join.stage else { return };
        search.since.get_or_insert(self.clock.now());
        search.tried.insert(instance);
        search.joins_in_flight += usize::from(asked);
    }

    /// Sends a join request to a random live node that has not been tried yet. Returns `false` if
    /// there is no such node or the limit of attempts is reached.
    fn try_next_member(&mut self) -> bool {
        let Stage::Searching(search) = &self.join.stage else { return false };
        if search.tried.len() >= TRIED_NODES_MAX {
            return false;
        }
        let fit = |known: &super::members::MemberEntry| !search.tried.contains(&known.member.boot);
        let Some(instance) = self.members.sample(&mut self.rng, 1, fit).pop() else { return false };
        self.send_join(instance);
        true
    }

    /// Retries joining the cluster. Runs periodically, even if earlier join requests are still in
    /// flight.
    pub(super) fn retry_join(&mut self) {
        let Stage::Searching(search) = &self.join.stage else { return };
        // Allow a few concurrent join requests, so that one slow member does not delay startup.
        if search.joins_in_flight >= JOINS_IN_FLIGHT_MAX {
            return;
        }
        if !self.check_cold_start()
            && let Stage::Searching(search) = &mut self.join.stage
        {
            if search.joins_in_flight == 0 {
                search.tried.clear();
                search.unready_nodes.clear();
            }
            self.try_next_member();
        }
    }

    /// Handles a failed join request by trying another member.
    pub(super) fn on_join_failed(&mut self) {
        let Stage::Searching(search) = &mut self.join.stage else { return };
        search.joins_in_flight = search.joins_in_flight.saturating_sub(1);
        self.try_next_member();
    }

    /// Handles the response to a join request. The response lists the last sequence number of each
    /// endpoint log, which this node must reach to finish its initial sync.
    pub(super) fn handle_join_response(&mut self, from: InstanceId, messages: Messages<'_>) {
        let Stage::Searching(search) = &mut self.join.stage else { return };
        search.joins_in_flight = search.joins_in_flight.saturating_sub(1);
        let mut goals = BTreeMap::new();
        let mut joining = false;
        for message in messages.filter_map(Result::ok) {
            if let Message::Heads { heads, .. } = message {
                goals.extend(heads.iter().map(|head| (head.boot, head.head)));
            } else if let Message::Joining = message {
                joining = true;
            }
        }
        if !joining {
            self.join.stage = Stage::CatchingUp(goals);
            return self.check_ready();
        }
        search.unready_nodes.insert(from);
        for (instance, goal) in goals {
            let held = search.target_sequences.entry(instance).or_default();
            *held = goal.max(*held);
        }
        if !self.try_next_member() {
            self.check_cold_start();
        }
    }

    /// Prepares for a sync response during the initial sync: clears the request deadlines, so that
    /// all missing log entries can be requested again. Returns the number of missing entries, or
    /// `None` outside the initial sync.
    pub(super) fn prepare_catch_up(&mut self, why: SyncPurpose) -> Option<u64> {
        let joins = matches!(why, SyncPurpose::Join | SyncPurpose::FollowUp(_));
        if !joins || self.is_ready() {
            return None;
        }
        self.replicas.clear_request_deadlines();
        // The number of missing log entries is unknown until the join response has been handled.
        Some(if why == SyncPurpose::Join { u64::MAX } else { self.replicas.lag().ops })
    }

    /// Requests the log entries that are still missing from the node that sent a sync response, if
    /// that response made progress. `before` is the number of entries that were missing before the
    /// response. Returns `true` if it made progress.
    pub(super) fn request_remaining_ops(
        &mut self,
        before: Option<u64>,
        reply: &mut PacketBuilder,
    ) -> bool {
        let progressed = before.is_some_and(|before| self.replicas.lag().ops < before);
        if progressed && !self.is_ready() {
            for want in self.replicas.missing_ops_requests(self.now(), self.ops_timeout(reply.to)) {
                self.append(reply, &want);
            }
        }
        progressed
    }

    /// Detects a cold start, in which all nodes of the cluster start at once. A cold start is
    /// assumed if no ready node was found in time and enough nodes report that they are also
    /// joining. In that case, syncs to the state that those nodes reported and returns `true`.
    fn check_cold_start(&mut self) -> bool {
        let now = self.now();
        let Stage::Searching(search) = &mut self.join.stage else { return false };
        let live = &self.members.live;
        let asked = live.iter().filter(|instance| search.unready_nodes.contains(instance)).count();
        let enough = asked > 0 && asked >= live.len().min(TRIED_NODES_MAX);
        let long = search.since.is_some_and(|since| since + COLD_START_WAIT <= now);
        if !enough || !long {
            return false;
        }
        self.join.stage = Stage::CatchingUp(core::mem::take(&mut search.target_sequences));
        self.check_ready();
        true
    }

    /// Marks this node as ready if its replica of every live node's endpoint log has reached the
    /// sequence number that the initial sync requires.
    pub(super) fn check_ready(&mut self) {
        let Stage::CatchingUp(goals) = &self.join.stage else { return };
        let behind = |(instance, goal): (&InstanceId, &u64)| {
            self.members.is_live(*instance)
                && self.replicas.head(*instance).is_some_and(|head| head < *goal)
        };
        if self.holds_id() && !goals.iter().any(behind) {
            self.mark_ready(true);
        }
    }

    /// Marks this node as ready when the initial sync times out, unless another instance may hold
    /// its node ID.
    pub(super) fn expire_initial_sync(&mut self) {
        if !self.holds_id() {
            self.set_timer_after(TimerKey::InitialSyncTimeout, CHECK_INTERVAL);
        } else if !self.is_ready() {
            self.mark_ready(false);
        }
    }

    pub(super) fn mark_ready(&mut self, complete: bool) {
        self.join.stage = Stage::Ready;
        self.timers.forget(TimerKey::InitialSyncTimeout);
        self.push_action(Action::Ready { complete });
    }
}

/// The maximum number of nodes that are sent a join request before the search starts over. If this
/// many nodes respond that they are also joining, the whole cluster is assumed to be starting.
const TRIED_NODES_MAX: usize = 8;
/// The maximum number of concurrent join requests.
const JOINS_IN_FLIGHT_MAX: usize = 3;
/// How long a node searches for a ready peer to sync from before it assumes that the whole cluster
/// is starting at once.
const COLD_START_WAIT: Duration = Duration::from_secs(2);
