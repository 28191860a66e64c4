//! Spare tunnels, which give way at the connection limit because another node serves their endpoint.
//!
//! Two full nodes must not both close their tunnel of one endpoint. For each endpoint, all nodes
//! therefore agree on one [`rank`] of the nodes, and a node closes a tunnel only in favor of a node
//! with a higher rank. The highest never does, however outdated the routes are.
//!
//! Any other tunnel can only be asked to move. That takes seconds but is always safe, because an
//! agent keeps the old tunnel until its calls have finished and another tunnel is online.

use super::{Occupancy, scan_interval};
use crate::basics::id::{ConnId, InstanceId};
use crate::basics::prelude::*;
use crate::basics::seed::{fnv1a, splitmix64};
use crate::basics::time::Instant;
use crate::node::connections::tunnel::agent::{AgentConnection, TunnelProfile};
use crate::protocols::agent_run::AgentRun;
use crate::routing::{EndpointId, Target};

/// The tunnels of a worker that can give way, as of the last scan.
#[derive(Default, Debug)]
pub(super) struct Spares {
    /// The spare tunnels without calls.
    closable: Vec<ConnId>,
    /// The other tunnels whose endpoint another node serves.
    movable: Vec<ConnId>,
    next_scan_at: Instant,
    /// When the agents that were last asked to move have had the time to do so.
    next_move_at: Instant,
    /// The runs that have registered while the worker was crowded.
    known_runs: BTreeSet<AgentRun>,
}

/// How much an endpoint depends on a tunnel of this node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Need {
    /// A node that will keep its tunnel serves the endpoint, or the tunnel is only a shortcut.
    Spare,
    /// Other nodes serve the endpoint, but may close their tunnels in favor of this one.
    Preferred,
    /// No other node is known to keep serving the endpoint.
    Sole,
}

impl Spares {
    /// Returns a spare tunnel that can be closed at once.
    pub(super) fn next_to_close(&mut self, worker: &Occupancy<'_>) -> Option<ConnId> {
        self.scan_if_due(worker);
        while let Some(conn) = self.closable.pop() {
            if let Some(agent) = worker.conns.agent(conn)
                && agent.can_close_without_loss()
                && need_of_serving(worker, agent) == Some(Need::Spare)
            {
                return Some(conn);
            }
        }
        None
    }

    /// Returns the tunnels whose agents must be asked to move, because no tunnel can be closed.
    pub(super) fn take_movable(&mut self, worker: &Occupancy<'_>) -> Vec<ConnId> {
        let now = worker.io.now();
        if now < self.next_move_at || self.movable.is_empty() {
            return Vec::new();
        }
        let limits = &worker.io.config.limits;
        self.next_move_at = now + limits.leave_delay * 2;
        let kept = self.movable.len().saturating_sub(reserve(limits.connections));
        self.movable.split_off(kept)
    }

    /// Returns whether a tunnel may register. Its connection is already among the worker's.
    ///
    /// A preferred tunnel may displace a spare. Each node thereby gets the tunnels that make some of
    /// the other nodes' tunnels spare, and no node is left with only those that it cannot close.
    pub(super) fn admits(&mut self, worker: &Occupancy<'_>, tunnel: &TunnelProfile) -> bool {
        let limit = worker.io.config.limits.connections;
        if self.known_runs.len() >= limit {
            self.known_runs.clear();
        }
        // A new run may supersede the agent that serves the endpoint with outdated credentials.
        if tunnel.state.run().is_some_and(|run| self.known_runs.insert(run)) {
            return true;
        }
        let displaceable = match need(worker, tunnel) {
            Need::Sole => return true,
            Need::Spare => 0,
            Need::Preferred => {
                self.scan_if_due(worker);
                self.closable.len()
            }
        };
        let count = worker.conns.len().saturating_sub(displaceable);
        !uses_reserve(count, limit)
    }

    fn scan_if_due(&mut self, worker: &Occupancy<'_>) {
        let now = worker.io.now();
        if now < self.next_scan_at {
            return;
        }
        self.next_scan_at = now + scan_interval(worker.conns.len());
        self.closable.clear();
        self.movable.clear();
        for conn in worker.conns.ids() {
            let Some(agent) = worker.conns.agent(conn) else { continue };
            match need_of_serving(worker, agent) {
                Some(Need::Spare) if agent.key_if_idle().is_some() => self.closable.push(conn),
                Some(Need::Spare | Need::Preferred)
                    if agent.can_move() && agent.bypassed_node().is_none() =>
                {
                    self.movable.push(conn);
                }
                Some(Need::Spare | Need::Preferred | Need::Sole) | None => {}
            }
        }
    }
}

/// Returns whether `count` connections reach into the [`reserve`] of a worker with this `limit`.
pub(super) const fn uses_reserve(count: usize, limit: usize) -> bool {
    count > limit - reserve(limit)
}

/// Returns how many connections below the limit are closed to further tunnels of an endpoint.
///
/// An agent reopens a lost tunnel within seconds. Without this gap, the tunnel would return as soon
/// as a client has left, only to be closed again for the next client.
const fn reserve(limit: usize) -> usize {
    limit.div_ceil(16)
}

fn need_of_serving(worker: &Occupancy<'_>, agent: &AgentConnection) -> Option<Need> {
    let tunnel = agent.profile().filter(|_| agent.is_serving())?;
    Some(need(worker, &tunnel))
}

fn need(worker: &Occupancy<'_>, tunnel: &TunnelProfile) -> Need {
    let own_rank = rank(&tunnel.key.id, worker.io.config.instance_id);
    let route = worker.router.routes().route(&tunnel.key);
    let mut least = Need::Sole;
    for upstream in route.upstreams {
        if let Target::Node(node) = upstream.place
            && worker.router.nodes().is_healthy(node, worker.io.now())
            && route.advertisement(upstream.place).can_replace(&tunnel.state)
            && worker.router.routes().keeps_clients(&tunnel.key, &tunnel.state, upstream.place)
        {
            if tunnel.is_shortcut || rank(&tunnel.key.id, node) > own_rank {
                return Need::Spare;
            }
            least = Need::Preferred;
        }
    }
    least
}

/// Ranks a node for an endpoint by rendezvous hashing, so that each node keeps an equal share of the
/// tunnels. All versions must agree on the result.
fn rank(endpoint: &EndpointId, node: InstanceId) -> u64 {
    splitmix64(fnv1a(endpoint.as_str().as_bytes()) ^ node.0)
}
