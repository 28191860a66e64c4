//! Access to the gossip state of all nodes, shared by the gossip invariant checkers.

use super::Violation;
use crate::case::Role;
use crate::kernel::MachineId;
use crate::run::{Instance, Phase, Run};
use core::time::Duration;
use pico_core::Instant;
use pico_core::gossip::Machine;
use pico_core::id::InstanceId;
use std::collections::{BTreeMap, BTreeSet};

/// The gossip state of one node process.
#[derive(Clone, Copy, Debug)]
pub(super) struct Gossiper<'a> {
    /// The state machine that runs the node's gossip.
    pub(super) machine: MachineId,
    /// Whether the process is still running. Its gossip state remains available after it exits.
    pub(super) up: bool,
    /// The node's gossip state.
    pub(super) gossip: &'a Machine,
}

/// Runs a check on each of some nodes, and attributes the first failure to its node.
pub(super) fn check_each<'a>(
    run: &Run,
    nodes: &[Gossiper<'a>],
    mut check: impl FnMut(&Gossiper<'a>) -> Result<(), String>,
) -> Result<(), Violation> {
    nodes
        .iter()
        .try_for_each(|one| check(one).map_err(|why| Violation::new(run, why).by(one.machine)))
}

/// Returns all past and present node processes of the cluster, in start order.
pub(super) fn all(run: &Run) -> Vec<Gossiper<'_>> {
    let instances = run.instances.of(Role::Node).filter(|instance| !instance.foreign);
    instances.filter_map(|instance| gossiper(run, instance)).collect()
}

/// Returns all past and present node processes that belong to a second, unrelated cluster, which a
/// fault can start.
pub(super) fn foreign(run: &Run) -> Vec<Gossiper<'_>> {
    let instances = run.instances.of(Role::Node).filter(|instance| instance.foreign);
    instances.filter_map(|instance| gossiper(run, instance)).collect()
}

fn gossiper<'a>(run: &'a Run, instance: &Instance) -> Option<Gossiper<'a>> {
    let machine = *instance.machines.first()?;
    let up = instance.is_alive() && !run.world.is_done(machine);
    run.gossip(instance).map(|gossip| Gossiper { machine, up, gossip })
}

/// Returns the running nodes of the cluster.
pub fn running(run: &Run) -> Vec<&Instance> {
    run.instances.of(Role::Node).filter(|node| node.is_alive() && !node.foreign).collect()
}

/// Returns whether the running nodes are expected to have discovered each other.
pub(super) fn is_one_cluster(run: &Run) -> bool {
    let live: Vec<_> = all(run).into_iter().filter(|one| one.up).collect();
    live.first().is_none_or(|one| reachable_members(run, one, &live).len() == live.len())
}

/// Maps each instance ID to the node process that it identifies.
pub(super) fn owners<'a>(all: &[Gossiper<'a>]) -> BTreeMap<InstanceId, Gossiper<'a>> {
    all.iter().map(|one| (one.gossip.me().boot, *one)).collect()
}

/// Returns the cluster members that the given node is expected to have discovered. Normally these
/// are all live nodes.
///
/// If no node at the join addresses is alive, nodes that never had contact cannot discover each
/// other. The result is then the node's connected component: the nodes in its membership list, the
/// nodes that list it, and so on.
pub(super) fn reachable_members(
    run: &Run,
    one: &Gossiper<'_>,
    live: &[Gossiper<'_>],
) -> BTreeSet<InstanceId> {
    let instance_ids: BTreeSet<InstanceId> =
        live.iter().map(|other| other.gossip.me().boot).collect();
    if run.can_be_joined() {
        return instance_ids;
    }
    let mut reachable_members = BTreeSet::from([one.gossip.me().boot]);
    loop {
        let before = reachable_members.len();
        for other in live {
            let mut heard: BTreeSet<InstanceId> =
                other.gossip.members().map(|member| member.boot).collect();
            heard.insert(other.gossip.me().boot);
            if !heard.is_disjoint(&reachable_members) {
                reachable_members.extend(heard.intersection(&instance_ids));
            }
        }
        if reachable_members.len() == before {
            return reachable_members;
        }
    }
}

/// Returns the time since which the cluster has been undisturbed: the end of the fault phase, or a
/// later node start or exit. Returns `None` during the fault phase and while a node is shutting
/// down.
pub(super) fn stable_since(run: &Run) -> Option<Instant> {
    if !matches!(run.phase, Phase::Healed | Phase::Idle) {
        return None;
    }
    let mut since = Instant::ZERO + run.case.heal.0;
    for instance in run.instances.of(Role::Node) {
        if instance.is_alive() && instance.stop_requested.is_some() {
            return None;
        }
        since = since.max(instance.started).max(instance.ended.unwrap_or(since));
    }
    Some(since)
}

/// Returns whether the cluster has been undisturbed for long enough to have converged by `at`.
pub(super) fn is_settled(run: &Run, at: Instant) -> bool {
    stable_since(run).is_some_and(|since| at >= since + bound(run))
}

/// Returns the time within which the cluster must converge after the faults end.
///
/// The bound is the design target for links with 1 ms latency. It
/// is longer if more nodes died recently than remain, because the survivors must probe them all.
pub fn bound(run: &Run) -> Duration {
    let lately = Instant::ZERO + run.case.heal.0.saturating_sub(LATELY);
    let (mut up, mut dead) = (0, 0);
    for instance in run.instances.of(Role::Node).filter(|instance| !instance.foreign) {
        up += u32::from(instance.is_alive());
        dead += u32::from(
            instance.stop_requested.is_none() && instance.ended.is_some_and(|at| at >= lately),
        );
    }
    let healed = match up {
        0..=16 => Duration::from_secs(15),
        17..=128 => Duration::from_secs(20),
        _ => Duration::from_secs(45),
    };
    // Allow time to detect a node that crashed just before the end of the fault phase.
    let mut detected = Duration::from_secs(10);
    if dead > up {
        let period = Duration::from_millis(250);
        let decades = (up + dead).ilog10() + 1;
        detected += period * (up + dead) + Duration::from_secs(24) * decades;
    }
    healed + detected
}

/// Selects a different subset of nodes for each check, round-robin, to keep checks of a large
/// cluster cheap.
#[derive(Debug, Default)]
pub(super) struct RoundRobin {
    next: usize,
}

impl RoundRobin {
    /// Returns the running nodes to check this time. Returns all of them if the cluster is small,
    /// or idle.
    pub(super) fn of<'a>(&mut self, run: &Run, all: &[Gossiper<'a>]) -> Vec<Gossiper<'a>> {
        let up: Vec<Gossiper<'a>> = all.iter().copied().filter(|one| one.up).collect();
        let share = (PAIRS / up.len().max(1)).max(1);
        if run.phase == Phase::Idle || share >= up.len() {
            return up;
        }
        let from = self.next % up.len();
        self.next = from + share;
        up.iter().cycle().skip(from).take(share).copied().collect()
    }
}

/// Approximate number of membership records (pairs of observer and member) to examine per check.
const PAIRS: usize = 4_096;
/// A node's death counts as recent if it happened within this time before the end of the fault
/// phase.
const LATELY: Duration = Duration::from_mins(5);
