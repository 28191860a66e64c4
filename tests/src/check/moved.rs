//! Invariant 28: a draining node waits for the agents that can move.

use super::{Excuse, Invariant, InvariantChecker, Violation, disruptions};
use crate::case::{Member, Role};
use crate::kernel::MachineId;
use crate::run::{Instance, Run, Tunnels};
use core::time::Duration;
use pico_core::Instant;
use pico_core::log_event::LogEvent;
use std::collections::BTreeMap;

/// Checks that no endpoint goes offline because its node shuts down.
#[derive(Debug, Default)]
pub(super) struct Checker {
    read: usize,
    tunnels: BTreeMap<MachineId, Tunnels>,
}

impl InvariantChecker for Checker {
    fn invariant(&self) -> Invariant {
        Invariant {
            number: 28,
            name: "moved",
            description: "a draining node takes no endpoint offline whose agents can move to \
                       another node within the grace period",
        }
    }

    fn check(&mut self, run: &Run) -> Result<(), Violation> {
        let log_events = run.world.log_events();
        let new = &log_events[core::mem::replace(&mut self.read, log_events.len())..];
        for (at, machine, event) in new {
            if !matches!(
                event,
                LogEvent::Online { .. }
                    | LogEvent::Offline { .. }
                    | LogEvent::TunnelUp { .. }
                    | LogEvent::TunnelDown { .. }
                    | LogEvent::Moving { .. }
            ) {
                continue;
            }
            let mut agents = run.instances.of(Role::Agent);
            let Some(agent) = agents.find(|agent| agent.machines[0] == *machine) else { continue };
            let tunnels = self.tunnels.entry(*machine).or_default();
            let before = tunnels.clone();
            tunnels.apply(event);
            let is_waiting =
                |node: &Instance| before.is_at(&node.name) && could_wait(run, node, *at);
            if matches!(event, LogEvent::Moving { .. }) && run.instances.alive().any(is_waiting) {
                run.verdicts.judge_unless(excuse(run, agent, *at));
            }
            let LogEvent::Offline { endpoint, .. } = event else { continue };
            let serves = |agent: &Instance| {
                run.endpoint_of(agent.member) == endpoint
                    && self.tunnels.get(&agent.machines[0]).is_some_and(Tunnels::is_online)
            };
            let nodes = run.instances.of(Role::Node);
            let node = nodes.filter(|node| before.is_at(&node.name) && node.started < *at).last();
            if let Some(node) = node.filter(|node| could_wait(run, node, *at))
                && !run.instances.of(Role::Agent).any(serves)
                && excuse(run, agent, *at).is_none()
            {
                let detail = format!("{} closed the last tunnel of {endpoint}", node.name);
                return Err(self.violation(run, detail).at(*at).by(*machine));
            }
        }
        Ok(())
    }
}

/// Returns what, other than the rate of new connections, can keep an agent from moving.
fn excuse(run: &Run, agent: &Instance, at: Instant) -> Option<Excuse> {
    let shape = &run.case.shape;
    let is_involved =
        |host: Member| matches!(host.role, Role::Node | Role::Balancer) || host == agent.member;
    let tolerated = [Excuse::Starting, Excuse::Converging, Excuse::LostState];
    let is_stopping = agent.stop_requested.is_some_and(|stop| stop <= at);
    disruptions::among_except(run, is_involved, at..at, &tolerated)
        .or(Excuse::Unserved.when(is_stopping))
        .or(Excuse::Quota.when(shape.limits_tunnels()))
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
            && other.started + JOINED <= stop
            && other.stop_requested.is_none_or(|requested| requested > at)
    };
    at < stop + run.case.shape.grace_period.0 / 10 * 9 && run.instances.of(Role::Node).any(stays)
}

/// The time that a node needs to join the cluster and the load balancer.
const JOINED: Duration = Duration::from_secs(5);
