//! Rebalancing: decides whether this node holds more than its share of the cluster's upstreams, and
//! how many of them should move.

use super::table::count_local;
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::basics::seed::Rng;
use crate::basics::time::Instant;
use crate::cluster::gossip::directory::weight_of;
use crate::node::model::config::Rebalance;
use crate::routing::{RouteChange, Routes, Target, Upstream};

/// The rebalancer, which tracks the number of upstreams on each node.
///
/// Gossip rounds upstream counts down. This node's own count is rounded in the same way, so that
/// the counts are comparable.
#[derive(Debug)]
pub(super) struct Rebalancer {
    settings: Rebalance,
    local_upstreams: u64,
    peer_upstreams: BTreeMap<InstanceId, u64>,
    /// The number of tunnels on each worker.
    tunnels_per_worker: Vec<u64>,
    /// Recent batches of upstreams that were asked to move and may still be moving.
    pending_moves: VecDeque<MoveRequest>,
    /// The low-water mark of this node's upstream count since it exceeded its fair share. A new low
    /// shows that asking agents to move has an effect.
    low_water_mark: u64,
    /// The number of agents asked to move without lowering the upstream count of this node. If
    /// agents keep reconnecting to this node, asking more of them is pointless.
    ineffective_moves: u64,
    /// The high-water mark of the upstreams on the nodes that are far below their share. In a large
    /// cluster, it shows an effect that this node's own count hides, because agents also move here.
    underloaded_high_water_mark: u64,
    peers: BTreeSet<InstanceId>,
    /// When another node last joined the cluster.
    last_join_at: Option<Instant>,
    next_check: Option<Instant>,
    rng: Rng,
}

/// A batch of upstreams that were asked to move.
#[derive(Clone, Copy, Debug)]
struct MoveRequest {
    requested_at: Instant,
    count: u64,
    /// The node's lowest upstream count so far, recorded when this batch was asked to move. A lower
    /// count later shows that the agents did move.
    low_water_mark: u64,
}

/// The upstreams that should move to other nodes.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Surplus {
    /// The number of agents that each worker asks to move, indexed by worker ID.
    pub(super) moves_per_worker: Vec<u64>,
    /// The number of upstreams that this node holds.
    pub(super) local_upstreams: u64,
    /// This node's fair share of the cluster's upstreams.
    pub(super) fair_share: u64,
    /// Whether this batch starts a rebalancing round, because no earlier batch is still moving.
    pub(super) starts_round: bool,
}

impl Rebalancer {
    /// Creates a rebalancer with no upstreams.
    pub(super) fn new(settings: Rebalance, workers: u16, rng: Rng) -> Self {
        Self {
            settings,
            local_upstreams: 0,
            peer_upstreams: BTreeMap::new(),
            tunnels_per_worker: alloc::vec![0; usize::from(workers)],
            pending_moves: VecDeque::new(),
            low_water_mark: u64::MAX,
            ineffective_moves: 0,
            underloaded_high_water_mark: 0,
            peers: BTreeSet::new(),
            last_join_at: None,
            next_check: None,
            rng,
        }
    }

    /// Applies a route change to the routing table, and updates the upstream counts used for
    /// rebalancing.
    pub(super) fn apply_route_change(&mut self, routes: &mut Routes, change: &RouteChange) {
        let endpoint = &change.key;
        let target = change.target;
        // Returns the weight of the upstream that the change affects, and the number of this node's
        // tunnels for the endpoint. Called before and after the change.
        let count = |routes: &Routes| {
            let upstreams = routes.upstreams(endpoint);
            (weight(upstreams, target), count_local(upstreams))
        };
        let (before, own_before) = count(routes);
        routes.update(change);
        let (after, own_after) = count(routes);
        match target {
            Target::Tunnel { worker, .. } => {
                self.local_upstreams = (self.local_upstreams + advertised_weight(own_after))
                    .saturating_sub(advertised_weight(own_before));
                if let Some(tunnels) = self.tunnels_per_worker.get_mut(usize::from(worker.0)) {
                    *tunnels = (*tunnels + after.min(1)).saturating_sub(before.min(1));
                }
            }
            Target::Node(instance) => {
                let held = self.peer_upstreams.entry(instance).or_default();
                *held = (*held + after).saturating_sub(before);
                if *held == 0 {
                    self.peer_upstreams.remove(&instance);
                }
            }
        }
    }

    /// Handles a change of the cluster's members. A new node ends a pause, because agents may be
    /// able to reach it.
    pub(super) fn set_peers(&mut self, now: Instant, peers: BTreeSet<InstanceId>) {
        if !peers.iter().all(|peer| self.peers.contains(peer)) {
            self.last_join_at = Some(now);
            self.next_check = self.next_check.map(|next| next.min(now + CHECK_INTERVAL));
            self.reset_progress();
            // Agents that were asked earlier could not move to the new node, so their batches must
            // not count as ineffective.
            self.pending_moves.iter_mut().for_each(|asked| asked.low_water_mark = u64::MAX);
        }
        self.peers = peers;
    }

    /// Returns the time of the next balance check.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.next_check
    }

    /// Schedules periodic balance checks while this node holds enough upstreams to need them, and
    /// cancels the checks otherwise.
    pub(super) fn schedule_check(&mut self, now: Instant) {
        let Some(threshold) = self.settings.threshold_permille else { return };
        let can = self.local_upstreams >= self.settings.min_upstreams && threshold > 0;
        self.next_check = can.then(|| self.next_check.unwrap_or(now + CHECK_INTERVAL));
    }

    /// Runs the balance check if it is due, and returns the upstreams that should move. `others`
    /// are the healthy other nodes.
    pub(super) fn check_balance(
        &mut self,
        now: Instant,
        others: impl Iterator<Item = InstanceId>,
    ) -> Option<Surplus> {
        if self.next_check.is_none_or(|next| now < next) {
            return None;
        }
        self.next_check = Some(now + CHECK_INTERVAL);
        let held: Vec<_> = others
            .map(|instance| self.peer_upstreams.get(&instance).copied().unwrap_or(0))
            .collect();
        let (nodes, all) = held
            .iter()
            .fold((1, self.local_upstreams), |(nodes, all), held| (nodes + 1, all + held));
        let fair_share = all.div_ceil(nodes);
        let margin = permille(fair_share, self.settings.threshold_permille?);
        // Among six or more nodes, an empty one puts no other above the default threshold. So allow
        // only the deficit that two nodes at the threshold cause, however many nodes there are.
        let starved = held.into_iter().filter(|held| nodes > 3 && held + 2 * margin < fair_share);
        let starved = starved.reduce(|sum, held| sum + held);
        let most = (fair_share + if starved.is_some() { 0 } else { margin })
            .max(self.settings.min_upstreams);
        let too_many = nodes > 1 && self.local_upstreams > most;
        if !too_many && starved.is_none() {
            self.reset_progress();
        } else if self.local_upstreams < self.low_water_mark {
            self.low_water_mark = self.local_upstreams;
            self.ineffective_moves = 0;
        }
        if let Some(filled) = starved.filter(|filled| *filled > self.underloaded_high_water_mark) {
            self.underloaded_high_water_mark = filled;
            self.ineffective_moves = 0;
        }
        let gone = |asked: &mut MoveRequest| asked.requested_at + MOVE_TIMEOUT <= now;
        while let Some(asked) = self.pending_moves.pop_front_if(gone) {
            // Count the batch as ineffective unless this node's upstream count has reached a new
            // low since its agents were asked to move.
            self.ineffective_moves +=
                if self.low_water_mark < asked.low_water_mark { 0 } else { asked.count };
        }
        if !too_many {
            return None;
        }
        if self.ineffective_moves >= INEFFECTIVE_MOVES_MAX {
            self.reset_progress();
            // A new node may not be in DNS or in the load balancer yet.
            let pause = self.last_join_at.map_or(PAUSE, |at| now.since(at).clamp(PAUSE_MIN, PAUSE));
            self.next_check = Some(now + pause);
            return None;
        }
        let moving: u64 = self.pending_moves.iter().map(|asked| asked.count).sum();
        let surplus = self.local_upstreams.saturating_sub(moving).saturating_sub(most);
        let count = surplus.min(permille(self.local_upstreams, self.settings.rate_permille).max(1));
        if count == 0 {
            return None;
        }
        let starts_round = self.pending_moves.is_empty();
        self.pending_moves.push_back(MoveRequest {
            requested_at: now,
            count,
            low_water_mark: self.low_water_mark,
        });
        Some(Surplus {
            moves_per_worker: self.distribute_moves(count),
            local_upstreams: self.local_upstreams,
            fair_share,
            starts_round,
        })
    }

    const fn reset_progress(&mut self) {
        self.low_water_mark = u64::MAX;
        self.underloaded_high_water_mark = 0;
        self.ineffective_moves = 0;
    }

    /// Distributes `count` moves over the workers in proportion to their tunnels, by sampling
    /// tunnels at random without replacement.
    fn distribute_moves(&mut self, count: u64) -> Vec<u64> {
        let mut left = self.tunnels_per_worker.clone();
        let mut total: u64 = left.iter().sum();
        let mut dealt = alloc::vec![0; left.len()];
        for _ in 0..count.min(total) {
            let mut at = self.rng.below(total);
            for (left, dealt) in left.iter_mut().zip(&mut dealt) {
                if at < *left {
                    *left -= 1;
                    *dealt += 1;
                    break;
                }
                at -= *left;
            }
            total -= 1;
        }
        dealt
    }
}

/// Returns the weight of the upstream at `target`, or 0 if there is none.
fn weight(upstreams: &[Upstream], target: Target) -> u64 {
    let found = upstreams.iter().find(|upstream| upstream.place == target);
    found.map_or(0, |upstream| u64::from(upstream.weight))
}

/// Rounds an upstream count down to the weight that gossip advertises for it.
fn advertised_weight(upstreams: u32) -> u64 {
    u64::from(weight_of(upstreams))
}

fn permille(of: u64, permille: u32) -> u64 {
    of.saturating_mul(u64::from(permille)).div_ceil(1000)
}

/// The interval between balance checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum time that an agent takes to move to another node after being asked. It covers
/// connecting, registering and the agent's `leave_delay`.
pub(super) const MOVE_TIMEOUT: Duration = Duration::from_secs(10);
/// After this many move requests without a lower upstream count, the node assumes that the agents
/// keep reconnecting to it.
const INEFFECTIVE_MOVES_MAX: u64 = 32;
/// How long rebalancing pauses after `INEFFECTIVE_MOVES_MAX` ineffective move requests.
const PAUSE: Duration = Duration::from_mins(10);
/// The length of that pause right after a node has joined.
const PAUSE_MIN: Duration = Duration::from_secs(30);

#[cfg(test)]
mod laws;
