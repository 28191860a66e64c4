//! Cluster statistics at the end of a run, and agent reconnection times after a node is lost.

use super::{Instance, Phase, Run, Tunnel};
use crate::case::Role;
use core::time::Duration;
use pico_core::{Instant, gossip};

/// A snapshot of the cluster after the load has ended and before the final shutdown.
#[derive(Clone, Debug)]
pub struct ClusterStats {
    /// When the snapshot was taken.
    pub at: Instant,
    /// Number of running agents.
    pub agents: usize,
    /// The name and tunnel count of each running node, in node order.
    pub nodes: Vec<(String, usize)>,
    /// Gossip statistics for all running and exited node processes, or `None` if no node runs
    /// gossip.
    pub gossip: Option<GossipStats>,
}

/// Gossip statistics, summed over all running and exited node processes of a run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GossipStats {
    /// Number of times a node was started.
    pub starts: usize,
    /// Number of times a node started suspecting another that it could not reach.
    pub suspicions: u64,
    /// Number of times a node refuted a report that it was suspect or dead.
    pub refuted: u64,
    /// Number of times a node marked another as dead. Each observer counts separately.
    pub deaths: u64,
    /// Number of gossip packets that were malformed or from another cluster.
    pub strange: u64,
    /// Datagram bytes sent per node per second, excluding headers.
    pub bytes_s: u64,
}

/// How the agents of a node reconnected after it died or started to drain.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Reconnection {
    /// The name of the node.
    pub node: String,
    /// When the node died or was asked to shut down.
    pub at: Instant,
    /// Whether the node was asked to shut down gracefully.
    pub graceful: bool,
    /// Number of agents that had a tunnel to the node.
    pub agents: usize,
    /// Number of the node's agents that have as many tunnels again as before the node was lost.
    pub back: usize,
    /// When the last of the reconnected agents regained its previous number of tunnels.
    pub last: Option<Instant>,
}

impl Run {
    /// Returns the cluster snapshot taken after the load ended. If the load has not ended, takes a
    /// snapshot now.
    pub fn cluster_stats(&self) -> ClusterStats {
        self.cluster_stats.clone().unwrap_or_else(|| self.count())
    }

    /// Takes a snapshot of the cluster now.
    pub(super) fn count(&self) -> ClusterStats {
        let ours = || self.instances.of(Role::Node).filter(|instance| !instance.foreign);
        let mut nodes: Vec<&Instance> = ours().filter(|instance| instance.is_alive()).collect();
        nodes.sort_by_key(|instance| instance.member);
        let held = |instance: &Instance| {
            let routes = self.node(instance).map(|node| node.routes().entries());
            let upstreams = routes.into_iter().flatten().flat_map(|(_, upstreams)| upstreams);
            upstreams.filter(|upstream| !upstream.place.is_remote()).count()
        };
        let agents = self.instances.of(Role::Agent).filter(|instance| instance.is_alive()).count();
        let nodes =
            nodes.into_iter().map(|instance| (instance.name.clone(), held(instance))).collect();
        ClusterStats { at: self.world.now(), agents, nodes, gossip: self.gossip_stats() }
    }

    fn gossip_stats(&self) -> Option<GossipStats> {
        let instances: Vec<_> =
            self.instances.of(Role::Node).filter(|instance| !instance.foreign).collect();
        let all: Vec<_> = instances.iter().filter_map(|instance| self.gossip(instance)).collect();
        if self.case.shape.nodes == 1 && !self.case.shape.gossip_only {
            return None;
        }
        let sum = |part: fn(gossip::Counts) -> u64| all.iter().map(|one| part(one.counts())).sum();
        let bytes: u64 = sum(|counts| counts.sent_bytes);
        let lived = |instance: &&Instance| {
            instance.ended.unwrap_or(self.world.now()).since(instance.started)
        };
        let lived: Duration = instances.iter().map(lived).sum();
        Some(GossipStats {
            starts: instances.len(),
            suspicions: sum(|counts| counts.suspicions),
            refuted: sum(|counts| counts.refuted),
            deaths: sum(|counts| counts.deaths),
            strange: sum(|counts| counts.strange + counts.malformed),
            bytes_s: bytes / lived.as_secs().max(1),
        })
    }

    /// Returns reconnection statistics for each node that had agents and that died or drained
    /// before the final shutdown.
    pub fn reconnections(&self) -> Vec<Reconnection> {
        let until = match self.phase {
            Phase::Chaos | Phase::Healed | Phase::Idle => self.world.now(),
            Phase::Stopping | Phase::Over => self.cluster_stats().at,
        };
        let nodes = self.instances.of(Role::Node).filter(|instance| !instance.foreign);
        let ends = nodes
            .filter_map(|instance| Some((instance, instance.stop_requested.or(instance.ended)?)));
        let reconnections = ends.filter(|(_, at)| *at < until).map(|(instance, at)| {
            let mut of = Reconnection {
                node: instance.name.clone(),
                at,
                graceful: instance.stop_requested.is_some(),
                agents: 0,
                back: 0,
                last: None,
            };
            for agent in self.instances.of(Role::Agent) {
                let is_elsewhere =
                    |tunnel: &&Tunnel| !instance.machines.contains(&tunnel.node_socket.0);
                let count_elsewhere =
                    |at| self.open_tunnels(agent, at).filter(is_elsewhere).count();
                let just_before = Instant::ZERO + at.since(Instant::from_nanos(1));
                let before = self.open_tunnels(agent, just_before).count();
                if before == count_elsewhere(just_before) {
                    continue;
                }
                of.agents += 1;
                let mut opened =
                    self.tunnels.of(self.endpoint_of(agent.member)).map(|it| it.opened);
                if let Some(when) =
                    opened.find(|when| *when > at && count_elsewhere(*when) >= before)
                {
                    of.back += 1;
                    of.last = of.last.max(Some(when));
                }
            }
            of
        });
        let mut reconnections: Vec<Reconnection> =
            reconnections.filter(|of| of.agents > 0).collect();
        reconnections.sort_by_key(|of| of.at);
        reconnections
    }
}
