//! Invariant 28: a draining node waits for the agents that can move.

use super::{Invariant, InvariantChecker, Violation};
use crate::case::{Fault, Role};
use crate::kernel::MachineId;
use crate::run::{Instance, Run, Tunnels};
use core::time::Duration;
use pico_core::Instant;
use pico_core::log_event::LogEvent;
use std::collections::BTreeMap;

/// Checks that no endpoint goes offline in runs whose only faults are graceful shutdowns of nodes.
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
        if !applies(run) {
            return Ok(());
        }
        for (at, machine, event) in new {
            let tunnels = self.tunnels.entry(*machine).or_default();
            let before = tunnels.clone();
            tunnels.apply(event);
            let is_waiting =
                |node: &Instance| before.is_at(&node.name) && could_wait(run, node, *at);
            if matches!(event, LogEvent::Moving { .. }) && run.instances.alive().any(is_waiting) {
                run.verdicts.judge();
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
            {
                let detail = format!("{} closed the last tunnel of {endpoint}", node.name);
                return Err(self.violation(run, detail).at(*at).by(*machine));
            }
        }
        Ok(())
    }
}

/// Returns whether nothing but the rate of new connections keeps agents from moving.
fn applies(run: &Run) -> bool {
    let shape = &run.case.shape;
    let stops_node =
        |fault: &Fault| matches!(fault, Fault::Stop { who, .. } if who.starts_with("node"));
    run.case.faults.iter().all(stops_node)
        && run.case.link.loss.millionths() == 0
        && !shape.limits_tunnels()
        && (!shape.balancer || shape.retires_late < shape.drain_delay)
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
