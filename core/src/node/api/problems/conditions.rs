//! The faults that a node can only observe in itself: its workers, its links and its tunnels.

use super::limits::RecentHits;
use super::list::List;
use crate::basics::prelude::*;
use crate::basics::varint::{to_u64, to_usize};
use crate::cluster::api::problems::{AffectedResource, Kind, Problem};
use crate::interface::resource_limit::ResourceLimit;
use crate::node::api::management::summarize;
use crate::node::api::node_view::NodeView;
use crate::node::api::query::{Context, WorkerView};
use crate::node::model::roster::Absence;
use serde::{Deserialize, Serialize};

/// The conditions of one or more nodes, by name.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Conditions(BTreeMap<String, NodeConditions>);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct NodeConditions {
    responding_workers: u16,
    has_stuck_worker: bool,
    connections: u64,
    /// The sum of the workers' connection limits.
    connection_limit: u64,
    tunnels: u64,
    lost_tunnels: u64,
    /// The ages of the losses in seconds, with the number of each age.
    losses_by_age: Vec<(u64, u64)>,
    /// The live nodes to which this node's TCP connections fail.
    unreachable_nodes: Vec<String>,
    /// The live nodes that accept this node's connections, but reject its handshakes.
    rejecting_nodes: BTreeSet<String>,
    /// The entries of `cluster.join` at which no node answers.
    silent_seeds: Vec<String>,
    has_outdated_routes: bool,
    is_near_revocation_limit: bool,
}

impl Conditions {
    pub(super) fn gather_worker(worker: &dyn WorkerView, cx: &Context<'_>) -> Self {
        let losses = worker.lost_tunnels();
        let conditions = NodeConditions {
            responding_workers: 1,
            connections: worker.connection_count(),
            tunnels: worker.serving_tunnel_count(),
            lost_tunnels: losses.iter().map(|(_, count)| count).sum(),
            losses_by_age: losses.iter().map(|(age, count)| (age.as_secs(), *count)).collect(),
            ..NodeConditions::default()
        };
        Self(BTreeMap::from([(cx.node_name.into(), conditions)]))
    }

    /// Completes the merged conditions of a node's workers.
    pub(super) fn gather_node(
        &mut self,
        node: &NodeView<'_>,
        cx: &Context<'_>,
        limits: &RecentHits,
    ) {
        let own = self.0.entry(cx.node_name.into()).or_default();
        own.has_stuck_worker = node.is_ready() && own.responding_workers < node.config.workers;
        own.connection_limit =
            to_u64(node.config.limits.connections).saturating_mul(node.config.workers.into());
        let roster = &node.cluster.roster;
        let unreachable =
            roster.silent(cx.now).filter(|missing| missing.absence == Absence::Unreachable);
        // Without file descriptors, connections fail although the other nodes are reachable.
        if !limits.includes(ResourceLimit::Descriptors) {
            own.unreachable_nodes = unreachable.map(|missing| missing.name.clone()).collect();
            own.rejecting_nodes.clone_from(&node.cluster.rejecting_nodes);
        }
        // The problems `not_joined` and `rules_missing` name the silent seeds too.
        if !roster.is_isolated && node.cluster.missing_rules_warning.is_none() {
            let seeds =
                roster.missing.iter().filter(|missing| missing.absence == Absence::SilentSeed);
            own.silent_seeds = seeds.map(|missing| missing.name.clone()).collect();
        }
        own.has_outdated_routes = node.has_outdated_routes;
        own.is_near_revocation_limit = node.is_near_revocation_limit;
    }

    /// Adds the part of a worker or of another node, either of which reports on only one node.
    pub(super) fn add(&mut self, other: Self) {
        let Some((name, mut other)) = other.0.into_iter().next() else { return };
        other.unreachable_nodes.truncate(NAMES_MAX);
        other.rejecting_nodes.retain(|node| other.unreachable_nodes.contains(node));
        other.silent_seeds.truncate(NAMES_MAX);
        let Some(own) = self.0.get_mut(&name) else { return drop(self.0.insert(name, other)) };
        own.responding_workers = own.responding_workers.saturating_add(other.responding_workers);
        own.connections = own.connections.saturating_add(other.connections);
        own.tunnels = own.tunnels.saturating_add(other.tunnels);
        own.lost_tunnels = own.lost_tunnels.saturating_add(other.lost_tunnels);
        own.losses_by_age.append(&mut other.losses_by_age);
    }

    pub(super) fn check(&self, list: &mut List) {
        let mut sources_by_node: BTreeMap<(&str, bool), Vec<String>> = BTreeMap::new();
        let mut sources_by_seed: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for (name, conditions) in &self.0 {
            for seed in &conditions.silent_seeds {
                sources_by_seed.entry(seed).or_default().push(name.clone());
            }
            for problem in conditions.problems() {
                list.add(problem, AffectedResource::new("node", name));
            }
            for node in &conditions.unreachable_nodes {
                let is_rejected = conditions.rejecting_nodes.contains(node);
                sources_by_node.entry((node.as_str(), is_rejected)).or_default().push(name.clone());
            }
        }
        for ((node, is_rejected), sources) in sources_by_node {
            let problem = unreachable_problem(&summarize(&sources), is_rejected);
            list.add(problem, AffectedResource::new("node", node));
        }
        for (seed, sources) in sources_by_seed {
            let sources = summarize(&sources);
            let message = format!("no node answers at this cluster.join entry of {sources}");
            let problem = Problem::new(Kind::SeedSilent, message).with_hint(SEED_HINT);
            list.add(problem, AffectedResource::new("address", seed));
        }
    }
}

impl NodeConditions {
    /// Returns the largest number of tunnels that were lost within [`EVENT_SECONDS`].
    fn largest_event(&self) -> u64 {
        let mut counts = [0_u64; LOSS_AGE_MAX];
        for (age, count) in &self.losses_by_age {
            if let Some(sum) = counts.get_mut(to_usize(*age)) {
                *sum = sum.saturating_add(*count);
            }
        }
        let sum = |event: &[u64]| event.iter().copied().fold(0, u64::saturating_add);
        counts.windows(EVENT_SECONDS).map(sum).max().unwrap_or(0)
    }

    fn problems(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        if self.has_stuck_worker {
            let message = "a worker does not respond, so its connections are stalled";
            problems.push(Problem::new(Kind::WorkerStuck, message).with_hint(WORKER_HINT));
        }
        let is_one_event = self.largest_event() > self.lost_tunnels / 2;
        // On average, a tunnel lasts less than five minutes.
        if self.tunnels > 0
            && !is_one_event
            && self.lost_tunnels > self.tunnels.saturating_mul(2).max(LOSSES_MIN)
        {
            let message = "agents keep losing their tunnels";
            problems.push(Problem::new(Kind::TunnelsCut, message).with_hint(TUNNELS_HINT));
        }
        if self.connections > self.connection_limit - self.connection_limit / 5 {
            let message = "the node uses more than 80% of its connection limit";
            let hint = ResourceLimit::Connections.remedy();
            problems.push(Problem::new(Kind::ConnectionsFull, message).with_hint(hint));
        }
        if self.has_outdated_routes {
            let message = "the node has been missing changes of the other nodes' endpoints";
            let hint = "check the node's load, and its network for packet loss";
            problems.push(Problem::new(Kind::RoutesOutdated, message).with_hint(hint));
        }
        if self.is_near_revocation_limit {
            let message = "the revocation list is nearly full";
            let hint = "use pico revoke remove for revocations whose tokens have expired";
            problems.push(Problem::new(Kind::RevocationsFull, message).with_hint(hint));
        }
        problems
    }
}

/// Describes a node that `sources` cannot connect to, or whose handshakes it rejects.
fn unreachable_problem(sources: &str, is_rejected: bool) -> Problem {
    if is_rejected {
        let message = format!(
            "the node aborts the handshakes of {sources}, probably because its cluster keys \
             differ, so requests and changes cannot be forwarded"
        );
        Problem::new(Kind::NodeUnreachable, message).with_reason("handshake").with_hint(KEYS_HINT)
    } else {
        let message = format!(
            "the node is running, but TCP connections from {sources} to its gossip port fail, so \
             requests and changes cannot be forwarded"
        );
        Problem::new(Kind::NodeUnreachable, message).with_hint(UNREACHABLE_HINT)
    }
}

/// The number of broken tunnels that a few short-lived agents can explain.
const LOSSES_MIN: u64 = 4;
/// The time over which one event, such as the restart of a load balancer, can spread its losses.
const EVENT_SECONDS: usize = 30;
/// The age in seconds up to which workers report losses.
const LOSS_AGE_MAX: usize = 600;
/// The maximum number of unreachable nodes, and of seeds, that are accepted from one part.
const NAMES_MAX: usize = 100;

const UNREACHABLE_HINT: &str = "open the gossip port between all nodes for TCP as well as UDP; if it \
    is open, check the node's gossip.advertise-addr, the routes, and the node's log for a lack of \
    file descriptors";
const KEYS_HINT: &str = "give all nodes the same cluster.keys or cluster.keys-file, including any \
    node that a key rotation has skipped; if the keys match, check for a proxy or firewall that \
    resets the connections";
const SEED_HINT: &str = "check the address, the node and its network; if a former node is gone for \
    good, run pico node forget ADDRESS on a node that has the entry, and remove the entry";
const WORKER_HINT: &str =
    "check the node's CPU load; if the node is idle, restart it and report a bug with its log";
const TUNNELS_HINT: &str = "pico status history shows why; a proxy or load balancer in front of the \
    node may close connections after a fixed time";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn losses_are_a_pattern_only_if_they_are_spread_over_time() {
        let problems = |losses: [(u64, u64); 2]| {
            let mut all = Conditions::default();
            for (age, lost_tunnels) in losses {
                let losses_by_age = vec![(age, lost_tunnels)];
                let worker = NodeConditions {
                    tunnels: 1,
                    lost_tunnels,
                    losses_by_age,
                    ..Default::default()
                };
                all.add(Conditions(BTreeMap::from([("n1".into(), worker)])));
            }
            all.0["n1"].problems().len()
        };
        assert_eq!(problems([(40, 9), (60, 9)]), 0);
        assert_eq!(problems([(40, 17), (400, 1)]), 0);
        assert_eq!(problems([(0, 9), (60, 9)]), 1);
    }
}
