//! Seed discovery, partition healing, and graceful leave.

use super::catch_up::Stage;
use super::dispatch::Source;
use super::machine::{Action, Machine, TimerKey};
use super::member::State;
use super::members::random_index;
use super::node_id::IdClaim;
use super::probe::PingPurpose;
use super::sync::SyncPurpose;
use super::wire::Message;
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;

/// The state of joining and leaving the cluster.
#[derive(Default, Debug)]
pub(super) struct Join {
    seeds: Vec<SocketAddr>,
    pub(super) stage: Stage,
    pub(super) id_claim: IdClaim,
    /// The members to ping because this node considers them dead but another node reports them
    /// alive.
    pub(super) disputed_deaths: VecDeque<(InstanceId, SocketAddr)>,
    leaving: Option<Leaving>,
}

/// The progress of this node's leave announcement.
#[derive(Debug)]
struct Leaving {
    deadline: crate::basics::time::Instant,
    /// The selected nodes that have not yet acknowledged the leave announcement.
    unacknowledged: Vec<InstanceId>,
    /// The number of times that the leave announcement was sent.
    attempts: u8,
    is_finished: bool,
}

impl Machine {
    /// Returns `true` once the initial sync with the cluster has finished or timed out.
    pub fn is_ready(&self) -> bool {
        matches!(self.join.stage, Stage::Ready)
    }

    /// Returns `true` once this node has finished leaving the cluster.
    pub(super) const fn has_left(&self) -> bool {
        matches!(self.join.leaving, Some(Leaving { is_finished: true, .. }))
    }

    /// Replaces the seed addresses and pings the new ones. A node without seeds starts a new
    /// cluster and is ready immediately.
    pub(super) fn set_seeds(&mut self, mut seeds: Vec<SocketAddr>) {
        seeds.truncate(SEEDS_MAX);
        let old = core::mem::replace(&mut self.join.seeds, seeds);
        if self.join.seeds.is_empty() && matches!(self.join.stage, Stage::Searching(_)) {
            return self.mark_ready(true);
        }
        let new: Vec<_> = self.unjoined_seeds().into_iter().filter(|s| !old.contains(s)).collect();
        for seed in new {
            self.ping(InstanceId(0), seed, PingPurpose::Discovery);
        }
    }

    /// Periodically pings a seed address and a node that is recorded as dead, so that a partitioned
    /// cluster merges again.
    pub(super) fn ping_seeds_and_dead(&mut self) {
        self.members.reap(self.clock.now(), self.settings.timing.gone);
        let alone = self.members.live.is_empty();
        // Retry soon while this node is not ready. The seed list may still be empty then, because
        // the DNS lookups have not finished.
        let soon = !self.is_ready() || alone && !self.join.seeds.is_empty();
        let span = self.settings.timing.contact;
        // Add jitter, so that nodes that start together do not retry in lockstep.
        let next = if soon { span.min(JOIN_RETRY_INTERVAL) } else { span / 2 + self.jitter(span) };
        self.set_timer_after(TimerKey::Discovery, next);
        let seeds = self.unjoined_seeds();
        // While no peer is known, ping several seeds at once, as any of them may be the only one
        // up.
        let count = if alone { SEEDS_AT_ONCE.min(seeds.len()) } else { 1 };
        let at = random_index(&mut self.rng, seeds.len());
        for seed in seeds.iter().cycle().skip(at).take(count) {
            self.ping(InstanceId(0), *seed, PingPurpose::Discovery);
        }
        if let Some(seed) = seeds.get(at) {
            self.identify_over_tcp(*seed);
        }
        if let Some(known) = self.members.random_dead(&mut self.rng) {
            let addr = known.member.addr;
            let instance = known.member.boot;
            self.ping(instance, addr, PingPurpose::Discovery);
            self.ping_over_tcp(instance, addr);
        }
        self.retry_join();
    }

    /// Returns the seed addresses that belong neither to this node nor to a live member.
    fn unjoined_seeds(&self) -> Vec<SocketAddr> {
        let live = |addr: &SocketAddr| {
            *addr == self.local_member.addr
                || self.members.live_members().any(|known| known.member.addr == *addr)
        };
        self.join.seeds.iter().filter(|seed| !live(seed)).copied().collect()
    }

    /// Queues a ping to a node that is recorded as dead here but that a peer reports alive. If that
    /// node is alive, the ping makes it refute its death.
    pub(super) fn dispute_death(&mut self, instance: InstanceId, addr: SocketAddr) {
        let known = self.join.disputed_deaths.iter().any(|(disputed, _)| *disputed == instance);
        if !known && self.join.disputed_deaths.len() < DISPUTED_DEATHS_MAX {
            self.join.disputed_deaths.push_back((instance, addr));
            self.schedule_round();
        }
    }

    /// Pings a batch of the nodes that are recorded as dead here but that peers report alive.
    /// Returns `true` if more remain queued.
    pub(super) fn ping_disputed(&mut self) -> bool {
        for _ in 0..DISPUTED_PER_ROUND {
            let Some((instance, addr)) = self.join.disputed_deaths.pop_front() else { break };
            if !self.members.is_live(instance) {
                self.ping(instance, addr, PingPurpose::Discovery);
            }
        }
        !self.join.disputed_deaths.is_empty()
    }

    /// Handles the response to a ping that was sent to discover a node, and tries to join the
    /// cluster through that node.
    pub(super) fn handle_discovery_ack(&mut self, from: Source, addr: SocketAddr) {
        self.on_address_identified(addr, from.instance);
        self.join_through(from);
    }

    /// Announces to the cluster that this node is draining.
    pub(super) fn announce_draining(&mut self) {
        if self.local_member.state == State::Alive {
            self.local_member.state = State::Leaving;
            self.raise_incarnation(self.local_member.incarnation);
            self.broadcast_self();
        }
    }

    /// Starts a graceful leave: announces the `Left` state and waits for a few acknowledgments.
    pub(super) fn leave(&mut self) {
        if self.join.leaving.is_some() {
            return;
        }
        self.local_member.state = State::Left;
        self.raise_incarnation(self.local_member.incarnation);
        self.broadcast_self();
        let unacknowledged = self.members.sample(&mut self.rng, LEAVE_ACKS, |_| true);
        let deadline = self.now() + self.settings.timing.leave;
        self.join.leaving =
            Some(Leaving { deadline, unacknowledged, attempts: 0, is_finished: false });
        self.announce_leave();
    }

    pub(super) fn announce_leave(&mut self) {
        let now = self.now();
        let Some(leaving) = &mut self.join.leaving else { return };
        if leaving.unacknowledged.is_empty() || leaving.deadline <= now {
            leaving.is_finished = true;
            return self.actions.push_back(Action::Left);
        }
        leaving.attempts = leaving.attempts.saturating_add(1);
        let attempts = leaving.attempts;
        let to = leaving.unacknowledged.clone();
        for instance in to {
            let Some(known) = self.members.get(instance) else { continue };
            let addr = known.member.addr;
            let tcp_only = known.is_tcp_only();
            if !tcp_only {
                self.ping(instance, addr, PingPurpose::Leave);
            }
            // Also send the announcement over TCP, in case UDP is blocked.
            if attempts == if tcp_only { 1 } else { LEAVE_TCP_ATTEMPT } {
                let mut packet = self.start_packet(instance, None);
                self.append(&mut packet, &Message::Member(self.local_member.clone()));
                self.send_sync(packet, SyncPurpose::Leave);
            }
        }
        self.set_timer_after(TimerKey::Leave, LEAVE_INTERVAL);
    }

    /// Records that a member acknowledged this node's leave announcement.
    pub(super) fn handle_leave_ack(&mut self, instance: InstanceId) {
        let Some(leaving) = &mut self.join.leaving else { return };
        leaving.unacknowledged.retain(|to| *to != instance);
        if leaving.unacknowledged.is_empty() {
            self.announce_leave();
        }
    }
}

/// The interval between pings to seed addresses while a node is not ready or has found no peer.
pub(super) const JOIN_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of seed addresses.
const SEEDS_MAX: usize = 256;
/// The number of seed addresses that are pinged at once while no peer is known.
const SEEDS_AT_ONCE: usize = 16;
/// The maximum number of nodes that are queued for a ping because they are recorded as dead here
/// but a peer reports them alive.
pub(super) const DISPUTED_DEATHS_MAX: usize = 1_024;
/// The maximum number of dead nodes that are pinged per gossip round because a peer reports them
/// alive.
const DISPUTED_PER_ROUND: usize = 16;
/// The number of nodes that must acknowledge this node's leave announcement.
const LEAVE_ACKS: usize = 3;
/// The interval between retransmissions of the leave announcement.
const LEAVE_INTERVAL: Duration = Duration::from_millis(200);
/// The attempt at which the leave announcement is also sent over TCP.
const LEAVE_TCP_ATTEMPT: u8 = 3;
