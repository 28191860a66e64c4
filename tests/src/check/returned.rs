//! Invariant 14: after a node dies, its agents reconnect promptly and spread evenly over the
//! remaining nodes.

use super::routes::Destination;
use super::{Excuse, Violation, disruptions};
use crate::case::{Member, Role};
use crate::run::{Instance, Run, Tunnel};
use core::time::Duration;
use pico_core::Instant;
use pico_core::log_event::LogEvent;

/// Checks the tunnels that agents have opened after each exit of a node, and those at rest.
pub(super) fn check(run: &Run) -> Result<(), Violation> {
    for node in run.instances.of(Role::Node) {
        let Some(died) = node.ended.filter(|at| *at + RECONNECT_DEADLINE < run.world.now()) else {
            continue;
        };
        check_reconnections(run, node, died).map_err(|why| Violation::new(run, why).at(died))?;
    }
    // A load balancer may route all of an agent's connection attempts to the same node.
    if run.case.shape.balancer {
        return Ok(());
    }
    let now = run.world.now();
    let nodes = run.instances.alive().filter(|it| run.case.shape.takes_agents(it.member));
    let wanted = run.case.shape.tunnels.min(nodes.count());
    for agent in run.instances.of(Role::Agent).filter(|agent| agent.is_alive()) {
        let count = run.open_tunnels(agent, now).count();
        if is_displaced(run, agent, now) {
            if run.verdicts.is_violation(count > 0, None) {
                let detail = format!("{} was displaced, but has {count} tunnels", agent.name);
                return Err(Violation::new(run, detail).by(agent.machines[0]));
            }
        } else if run.verdicts.is_violation(count < wanted, refusal(run, agent, now)) {
            let detail = format!("{} has {count} of {wanted} tunnels", agent.name);
            return Err(Violation::new(run, detail).by(agent.machines[0]));
        }
    }
    Ok(())
}

/// Checks where and when the agents have reconnected that had tunnels only to a node that died.
fn check_reconnections(run: &Run, dead: &Instance, died: Instant) -> Result<(), String> {
    let due = died + RECONNECT_DEADLINE;
    let is_dead = |tunnel: &Tunnel| run.node_of(tunnel).machines == dead.machines;
    let before = disruptions::earlier(died, Duration::from_nanos(1));
    let mut new_nodes = Vec::new();
    for agent in run.instances.of(Role::Agent).filter(|agent| agent.serves_until(due)) {
        let old: Vec<_> = run.open_tunnels(agent, before).collect();
        if old.is_empty() || !old.into_iter().all(is_dead) || is_displaced(run, agent, due) {
            continue;
        }
        let mut tunnels = run.tunnels.of(run.endpoint_of(agent.member));
        let new = tunnels.find(|it| it.agent == agent.member && (died..=due).contains(&it.opened));
        let excuse =
            other_fault(run, Some(agent.member), died).or_else(|| refusal(run, agent, due));
        if could_return(run, died) && run.verdicts.is_violation(new.is_none(), excuse) {
            return Err(format!("{} died, and {} had no tunnel 30 s later", dead.name, agent.name));
        }
        new_nodes.extend(new.map(|tunnel| run.node_of(tunnel).member));
    }
    let others = run.instances.of(Role::Node).filter(|node| throughout(node, died));
    let share = new_nodes.len() / others.count().max(1);
    let count_at = |node: &Member| new_nodes.iter().filter(|other| *other == node).count();
    let most = new_nodes.iter().map(count_at).max().unwrap_or_default();
    if share >= SHARE_MIN && most > 2 * share && other_fault(run, None, died).is_none() {
        return Err(format!("{most} of {} agents reconnected to one node", new_nodes.len()));
    }
    Ok(())
}

/// Returns whether an open agent has yielded to the private agent of its endpoint for good, by the
/// time `at` (`spec/precedence.md#displacement`). No other agent has a reason to stay away.
fn is_displaced(run: &Run, agent: &Instance, at: Instant) -> bool {
    let shape = &run.case.shape;
    let index = agent.member.at;
    shape.is_private(index % shape.endpoints)
        && !shape.is_private(index)
        && run.world.log_events().iter().any(|(when, machine, event)| {
            *when <= at
                && *machine == agent.machines[0]
                && matches!(event, LogEvent::Rejected { code, .. } if code == "displaced")
        })
}

/// Returns an excuse if a quota has refused an agent of the same endpoint in the minutes before.
fn refusal(run: &Run, agent: &Instance, at: Instant) -> Option<Excuse> {
    let destination = Destination::of_load(run, agent.member.at % run.case.shape.endpoints);
    destination.outage(run, disruptions::earlier(at, BACKOFF_MAX)..at).refusal_by_quota()
}

/// Returns the excuse of a fault other than an exit that can keep agents from reconnecting.
fn other_fault(run: &Run, agent: Option<Member>, died: Instant) -> Option<Excuse> {
    let is_involved = |host: Member| {
        matches!(host.role, Role::Node | Role::Balancer)
            || host.role == Role::Agent && agent.is_none_or(|agent| agent == host)
    };
    let tolerated = [Excuse::Crash, Excuse::Starting, Excuse::Converging, Excuse::LostState];
    disruptions::among_except(run, is_involved, died..died + RECONNECT_DEADLINE, &tolerated)
}

/// Returns whether some node was able to accept agents from a node's death until the deadline.
fn could_return(run: &Run, died: Instant) -> bool {
    let mut nodes = run.instances.of(Role::Node);
    nodes.any(|node| run.case.shape.takes_agents(node.member) && throughout(node, died))
}

/// Returns whether a node could take its share of the agents that lost their tunnels at time `at`.
/// The node must have been running then, not recently restarted, and must not stop
/// before the reconnection deadline.
fn throughout(instance: &Instance, at: Instant) -> bool {
    let settled = instance.started == Instant::ZERO || instance.started + RECONNECT_DEADLINE <= at;
    settled && instance.serves_until(at + RECONNECT_DEADLINE)
}

/// The time within which an agent must reconnect after its node dies.
const RECONNECT_DEADLINE: Duration = Duration::from_secs(30);
/// The longest delay between the attempts of an agent that has another tunnel.
const BACKOFF_MAX: Duration = Duration::from_mins(2);
/// The balance of reconnections is checked only if the average per node is at least this many
/// agents. With fewer, a node could receive twice the average by chance.
const SHARE_MIN: usize = 16;
