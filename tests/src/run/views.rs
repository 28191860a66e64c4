//! Records what each node has reported about itself and the other nodes, and when.
//!
//! No client can observe what a node knows. A node that learns too late has no route, which
//! excuses its requests only after a fault or a start.

use super::{Instance, Run, at};
use crate::case::{Member, Role};
use crate::check::gossipers;
use crate::kernel::MachineId;
use core::net::IpAddr;
use core::ops::Range;
use core::time::Duration;
use pico_core::Instant;
use pico_core::gossip::directory::Replica;
use pico_core::gossip::{Machine, State};
use pico_core::node::ControlPlane;
use std::collections::{BTreeMap, BTreeSet};

/// The observations of all nodes, each identified by its control plane.
#[derive(Debug, Default)]
pub(crate) struct Views {
    ready: BTreeMap<MachineId, Instant>,
    /// Since when a draining node has listed no peer that stays.
    last_since: BTreeMap<MachineId, Instant>,
    peers: BTreeMap<(MachineId, MachineId), Peer>,
    companies: BTreeMap<MachineId, Company>,
    last_update: Instant,
}

/// The nodes that a ready process considers live, including itself.
#[derive(Debug)]
pub(crate) struct Company {
    pub(crate) hosts: BTreeSet<Member>,
    /// When the hosts last changed.
    pub(crate) since: Instant,
    /// A host that has restarted under another name counts twice, until its old name is dead.
    pub(crate) node_count: usize,
}

/// One node's view of another node.
#[derive(Debug, Default)]
struct Peer {
    /// The periods in which the other node was listed as alive.
    alive: Vec<Range<Instant>>,
    /// The periods in which all routes of the other node had arrived.
    current: Vec<Range<Instant>>,
}

impl Views {
    /// Returns when a node became ready, if it has. A node that has joined alone is pending again
    /// while it copies the cluster's objects, and only its later readiness counts.
    pub(crate) fn ready_at(&self, node: &Instance) -> Option<Instant> {
        self.ready.get(&node.machines[0]).copied()
    }

    /// Returns since when a draining node has known that all its peers are gone or drain. A peer
    /// that appears after the ports have closed changes nothing.
    pub(crate) fn last_since(&self, node: &Instance) -> Option<Instant> {
        self.last_since.get(&node.machines[0]).copied()
    }

    /// Returns the latest company of a node that has been ready, in a case with disks.
    pub(crate) fn company(&self, node: &Instance) -> Option<&Company> {
        self.companies.get(&node.machines[0])
    }

    /// Returns whether `node` listed `other` as alive throughout a period.
    pub(crate) fn lists(&self, node: &Instance, other: &Instance, period: &Range<Instant>) -> bool {
        let end = period.end.min(self.last_update);
        let mut periods = self.peer(node, other).into_iter().flat_map(|peer| &peer.alive);
        periods.any(|alive| alive.start <= period.start && end <= alive.end)
    }

    /// Returns the first time from `since` at which `node` had all routes of `other`.
    pub(crate) fn synced_at(
        &self,
        node: &Instance,
        other: &Instance,
        since: Instant,
    ) -> Option<Instant> {
        let current = self.peer(node, other)?.current.iter().find(|period| since <= period.end)?;
        Some(current.start.max(since))
    }

    fn peer(&self, node: &Instance, other: &Instance) -> Option<&Peer> {
        self.peers.get(&(node.machines[0], other.machines[0]))
    }
}

impl Run {
    /// Records which nodes are ready, and what they know about each other.
    pub(super) fn observe_views(&mut self) {
        let now = self.world.now();
        if self.case.shape.gossip_only || now > at(self.case.heal) + OBSERVATION {
            return;
        }
        self.observe_last_nodes();
        let mut views = core::mem::take(&mut self.views);
        for node in self.instances.alive() {
            if self.world.last_pending(node.machines[0]) > views.ready_at(node) {
                views.ready.remove(&node.machines[0]);
            }
            if self.node(node).is_some_and(ControlPlane::is_ready) {
                views.ready.entry(node.machines[0]).or_insert(now);
            }
        }
        let before = core::mem::replace(&mut views.last_update, now);
        let extend = |periods: &mut Vec<Range<Instant>>| match periods.last_mut() {
            Some(period) if period.end == before => period.end = now,
            _ => periods.push(now..now),
        };
        let nodes = gossipers::running(self).into_iter();
        let nodes: Vec<_> = nodes.filter_map(|node| Some((node, self.gossip(node)?))).collect();
        for (node, gossip) in &nodes {
            for member in gossip.members().filter(|member| member.state == State::Alive) {
                let id = member.boot;
                let Some((other, owner)) = nodes.iter().find(|(_, it)| it.me().boot == id) else {
                    continue;
                };
                let peer = views.peers.entry((node.machines[0], other.machines[0])).or_default();
                extend(&mut peer.alive);
                if gossip.directory(id).map(Replica::head) == owner.directory(id).map(Replica::head)
                {
                    extend(&mut peer.current);
                }
            }
        }
        self.views = views;
    }

    /// Records which nodes each ready node considers live.
    pub(super) fn observe_companies(&mut self) {
        if !self.case.shape.disk {
            return;
        }
        let mut companies = core::mem::take(&mut self.views.companies);
        for node in gossipers::running(self) {
            let Some(gossip) = self.gossip(node) else { continue };
            if self.views.ready_at(node).is_none() || !gossip.me().state.is_live() {
                continue;
            }
            let live = || gossip.members().filter(|member| member.state.is_live());
            let mut hosts: BTreeSet<_> =
                live().filter_map(|peer| self.node_host_at(peer.addr.ip())).collect();
            hosts.insert(node.member);
            let unchanged = companies.get(&node.machines[0]).filter(|known| known.hosts == hosts);
            let since = unchanged.map_or(self.world.now(), |known| known.since);
            let node_count = live().count() + 1;
            companies.insert(node.machines[0], Company { hosts, since, node_count });
        }
        self.views.companies = companies;
    }

    /// Returns the host of the nodes that have this address.
    pub(crate) fn node_host_at(&self, ip: IpAddr) -> Option<Member> {
        self.instances.of(Role::Node).map(|node| node.member).find(|host| host.ip() == ip)
    }

    /// Records the draining nodes that know no peer that stays. This also runs at each signal,
    /// because a peer can have joined or left since the last round of checks.
    pub(super) fn observe_last_nodes(&mut self) {
        let has_staying_peer = |node: &Instance| {
            let mut peers = self.gossip(node).into_iter().flat_map(Machine::members);
            peers.any(|peer| matches!(peer.state, State::Alive | State::Suspect))
        };
        let mut last_since = self.views.last_since.clone();
        for node in gossipers::running(self).into_iter().filter(|it| it.stop_requested.is_some()) {
            let closed = self.world.proxy_port_closures(node.workers()).max();
            if !has_staying_peer(node) {
                last_since.entry(node.machines[0]).or_insert(self.world.now());
            } else if closed.is_none_or(|closed| self.views.last_update <= closed) {
                // The peer can have appeared before the ports closed.
                last_since.remove(&node.machines[0]);
            }
        }
        self.views.last_since = last_since;
    }
}

/// The time after `heal` in which a shutdown and the recovery from it have ended.
const OBSERVATION: Duration = Duration::from_mins(2);
