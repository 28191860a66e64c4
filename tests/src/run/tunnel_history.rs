//! Records which nodes had the tunnels of each agent, and when.

use super::{Instances, Tunnels};
use crate::case::{Member, Role};
use crate::kernel::{MachineId, World};
use core::time::Duration;
use pico_core::Instant;
use pico_core::log_event::LogEvent;
use std::collections::BTreeMap;

/// The past and present tunnels of all agents, according to their log events.
#[derive(Debug, Default)]
pub(crate) struct TunnelHistory {
    /// The number of log events that have been read.
    read: usize,
    /// The current tunnels of each listener.
    listeners: BTreeMap<(MachineId, String), Tunnels>,
    /// The tunnels between each agent's host and each node.
    periods: BTreeMap<(usize, Member), Period>,
}

/// The time from the first of some tunnels to the last.
#[derive(Debug)]
struct Period {
    first_opened: Instant,
    last_changed: Instant,
    open: usize,
}

impl TunnelHistory {
    /// Returns whether the agent with this index may have had a tunnel to `node` in a period.
    pub(crate) fn connects(
        &self,
        agent: usize,
        node: Member,
        from: Instant,
        until: Instant,
    ) -> bool {
        self.periods.get(&(agent, node)).is_some_and(|period| {
            period.first_opened <= until + UNCERTAINTY
                && (period.open > 0 || from <= period.last_changed + UNCERTAINTY)
        })
    }

    /// Iterates over the agents, by index, and the nodes that have a tunnel between them now.
    pub(crate) fn open_tunnels(&self) -> impl Iterator<Item = (usize, Member)> {
        self.periods.iter().filter(|(_, period)| period.open > 0).map(|(ends, _)| *ends)
    }

    /// Iterates over the endpoints whose running agents are all online.
    pub(super) fn online_endpoints(&self, world: &World) -> impl Iterator<Item = &str> {
        let mut endpoints = BTreeMap::new();
        for ((machine, endpoint), tunnels) in &self.listeners {
            if !world.is_done(*machine) {
                *endpoints.entry(endpoint.as_str()).or_insert(true) &= tunnels.is_online();
            }
        }
        endpoints.into_iter().filter(|(_, is_online)| *is_online).map(|(endpoint, _)| endpoint)
    }

    /// Reads the new log events.
    pub(super) fn update(&mut self, world: &World, instances: &Instances) {
        let events = &world.log_events()[self.read..];
        self.read += events.len();
        for (at, machine, event) in events {
            let (LogEvent::Online { endpoint, .. }
            | LogEvent::Offline { endpoint, .. }
            | LogEvent::TunnelUp { endpoint, .. }
            | LogEvent::TunnelDown { endpoint, .. }
            | LogEvent::Moving { endpoint, .. }) = event
            else {
                continue;
            };
            let Some(agent) = instances.owner_of(*machine) else { continue };
            let tunnels = self.listeners.entry((*machine, endpoint.clone())).or_default();
            let before = tunnels.clone();
            tunnels.apply(event);
            let mut changes = BTreeMap::new();
            for node in instances.of(Role::Node) {
                if tunnels.is_at(&node.name) != before.is_at(&node.name) {
                    changes.insert((node.member, &node.name), tunnels.is_at(&node.name));
                }
            }
            for ((node, _), is_open) in changes {
                let first = Period { first_opened: *at, last_changed: *at, open: 0 };
                let period = self.periods.entry((agent.member.at, node)).or_insert(first);
                period.last_changed = *at;
                period.open = if is_open { period.open + 1 } else { period.open.saturating_sub(1) };
            }
        }
    }
}

/// How much earlier or later than its agent a node can regard a tunnel as open.
const UNCERTAINTY: Duration = Duration::from_secs(2);
