//! Records when each endpoint was fully connected, so that a fault stops being an excuse as soon as
//! the deployment has recovered from it.

use super::{Instance, Run, at};
use crate::actors::Balancer;
use crate::case::Role;
use crate::check::gossipers;
use crate::kernel::MachineId;
use core::ops::Range;
use core::time::Duration;
use pico_core::Instant;
use pico_core::gossip::directory::Replica;
use pico_core::gossip::{Machine, State};
use pico_core::node::ControlPlane;
use std::collections::BTreeMap;

/// The periods in which an endpoint's agents were online, and the cluster and network were intact.
#[derive(Debug, Default)]
pub(crate) struct Recoveries {
    periods: BTreeMap<String, Vec<Range<Instant>>>,
    last_update: Instant,
    /// When each control plane reported that its node is ready.
    ready: BTreeMap<MachineId, Instant>,
}

impl Recoveries {
    /// Returns when a node became ready, if it has.
    pub(crate) fn ready_at(&self, node: &Instance) -> Option<Instant> {
        self.ready.get(&node.machines[0]).copied()
    }

    /// Returns whether an endpoint was connected in a period, and for a while before.
    pub(crate) fn was_connected(&self, endpoint: &str, from: Instant, until: Instant) -> bool {
        let mut periods = self.periods.get(endpoint).into_iter().flatten();
        periods.any(|period| period.start + STABLE <= from && until <= period.end)
    }

    /// Returns the first time after `since` at which an endpoint had been connected for a while.
    pub(crate) fn first_after(&self, endpoint: &str, since: Instant) -> Option<Instant> {
        self.periods.get(endpoint)?.iter().find_map(|period| {
            let recovered = period.start.max(since) + STABLE;
            (recovered <= period.end).then_some(recovered)
        })
    }
}

impl Run {
    /// Records which nodes are ready, and which endpoints are fully connected now.
    pub(super) fn observe_recovery(&mut self) {
        let now = self.world.now();
        let ready_before = self.recoveries.ready.len();
        for node in self.instances.alive() {
            if self.node(node).is_some_and(ControlPlane::is_ready) {
                self.recoveries.ready.entry(node.machines[0]).or_insert(now);
            }
        }
        // A node can start and become ready between two observations.
        let has_new_node = self.recoveries.ready.len() > ready_before;
        let before = core::mem::replace(&mut self.recoveries.last_update, now);
        let is_needed = !self.case.shape.gossip_only && now < at(self.case.heal) + OBSERVATION;
        if !is_needed || self.world.net().has_damaged_connection(now) || !self.is_cluster_intact() {
            return;
        }
        for endpoint in self.tunnel_history.online_endpoints(&self.world) {
            let periods = self.recoveries.periods.entry(endpoint.into()).or_default();
            match periods.last_mut() {
                Some(period) if period.end == before && !has_new_node => period.end = now,
                _ => periods.push(now..now),
            }
        }
    }

    /// Returns whether the running nodes have each other's routes, and the load balancer uses them.
    fn is_cluster_intact(&self) -> bool {
        let nodes = gossipers::running(self);
        let all: Vec<_> = nodes.iter().filter_map(|node| self.gossip(node)).collect();
        let is_current = |one: &&Machine| {
            let has_log = |other: &&Machine| {
                let id = other.me().boot;
                one.directory(id).map(Replica::head) == other.directory(id).map(Replica::head)
            };
            all.iter().all(has_log) && one.members().all(|member| member.state != State::Suspect)
        };
        let is_ready = |node: &&Instance| {
            let mut balancers = self.instances.of(Role::Balancer);
            balancers.all(|balancer| {
                self.world.host::<Balancer>(balancer.machines[0]).uses(node.member.at)
            }) && self.node(node).is_some_and(ControlPlane::is_ready)
                && node.stop_requested.is_none()
        };
        all.iter().all(is_current) && nodes.iter().all(is_ready)
    }
}

/// How long an endpoint must have been connected to count as recovered.
const STABLE: Duration = Duration::from_secs(1);
/// The time after `heal` in which a shutdown and the recovery from it have ended.
const OBSERVATION: Duration = Duration::from_mins(2);
