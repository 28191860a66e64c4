//! Invariant 28: a draining node waits for the agents that can move.

use super::routes::Destination;
use super::{Excuse, Violation, disruptions};
use crate::case::{Member, Role};
use crate::run::{Instance, Run, Tunnel};
use core::time::Duration;
use pico_core::Instant;

/// Checks that no endpoint goes offline because its node shuts down.
pub(super) fn check(run: &Run) -> Result<(), Violation> {
    for (index, endpoint) in run.work.endpoints.iter().enumerate() {
        for tunnel in run.tunnels.of(endpoint) {
            let node = run.node_of(tunnel);
            let closed = run.closed_at(tunnel);
            if !could_wait(run, node, closed) {
                continue;
            }
            let is_open = |other: &Tunnel| other.opened <= closed && closed < run.closed_at(other);
            let is_offline = !run.tunnels.of(endpoint).any(is_open);
            let excuse = excuse(run, tunnel, closed).or_else(|| {
                Destination::of_load(run, index).outage(run, closed..closed).refusal_by_quota()
            });
            if run.verdicts.is_violation(is_offline, excuse) {
                let detail = format!("{} closed the last tunnel of {endpoint}", node.name);
                return Err(Violation::new(run, detail).at(closed).by(tunnel.agent_socket.0));
            }
        }
    }
    Ok(())
}

/// Returns what, other than the rate of new connections, can keep an agent from moving. A load
/// balancer must retire a node within `drain-delay`.
fn excuse(run: &Run, tunnel: &Tunnel, at: Instant) -> Option<Excuse> {
    let shape = &run.case.shape;
    let is_involved =
        |host: Member| matches!(host.role, Role::Node | Role::Balancer) || host == tunnel.agent;
    let tolerated = [Excuse::Starting, Excuse::Converging, Excuse::LostState];
    let agent = run.instances.owner_of(tunnel.agent_socket.0);
    disruptions::among_except(run, is_involved, at..at, &tolerated)
        .or(Excuse::Unserved.when(agent.is_none_or(|agent| !agent.serves_until(at))))
        .or(Excuse::GracePeriod.when(shape.balancer && shape.retires_late >= shape.drain_delay))
}

/// Returns whether a draining node still had time at `at`, and another node had accepted agents
/// since the start of the drain.
fn could_wait(run: &Run, node: &Instance, at: Instant) -> bool {
    let Some(stop) = node.stop_requested.filter(|stop| node.started + JOINED <= *stop) else {
        return false;
    };
    let stays = |other: &Instance| {
        run.case.shape.takes_agents(other.member)
            && !other.foreign
            && other.started + JOINED <= stop
            && other.serves_until(at)
    };
    (stop..stop + run.case.shape.grace_period.0 / 10 * 9).contains(&at)
        && run.instances.of(Role::Node).any(stays)
}

/// The time that a node needs to join the cluster and the load balancer.
const JOINED: Duration = Duration::from_secs(5);
