//! Decides whether a node had a route to a service that no fault affected.

use super::disruptions::{self, Disruption, Effect, TRANSIT, earlier};
use super::outages::Outage;
use crate::case::{Member, Role};
use crate::kernel::NEVER;
use crate::run::{Instance, Run, Tunnel};
use crate::sites::{Site, SiteAgent};
use core::ops::Range;
use core::time::Duration;
use pico_core::Instant;

/// An endpoint, and the agents that may serve a request for it.
#[derive(Clone, Debug)]
pub(super) struct Destination {
    pub(super) endpoint: String,
    /// The indexes of the agents and their services.
    pub(super) replicas: Vec<usize>,
}

impl Destination {
    /// Returns the destination of the load's endpoint with this index.
    pub(super) fn of_load(run: &Run, index: usize) -> Self {
        let shape = &run.case.shape;
        // The other agents of a private endpoint are outranked.
        let end = if shape.is_private(index) { index + 1 } else { shape.agents };
        let replicas = (index..end).step_by(shape.endpoints).collect();
        Self { endpoint: run.work.endpoints[index].clone(), replicas }
    }

    pub(super) fn of_site(run: &Run, site: Site) -> Self {
        Self {
            endpoint: site.endpoint().into(),
            replicas: SiteAgent::hosts_of(site, &run.case.shape),
        }
    }

    /// Iterates over all processes of the agents.
    pub(super) fn agents<'a>(&'a self, run: &'a Run) -> impl Iterator<Item = &'a Instance> {
        run.instances.of(Role::Agent).filter(|agent| self.replicas.contains(&agent.member.at))
    }

    /// Returns whether one tunnel led from `entry` to a running service throughout a period and
    /// shortly before, while no fault affected the hosts and connections on the way.
    pub(super) fn has_route(&self, run: &Run, entry: &Instance, period: &Range<Instant>) -> bool {
        let period = earlier(period.start, SETTLING)..period.end;
        let is_ready = run.views.ready_at(entry).is_some_and(|ready| ready <= period.start);
        let leads_to_service = |tunnel: &Tunnel| {
            self.replicas.contains(&tunnel.agent.at)
                && is_sound(run, tunnel, &period)
                && reaches(run, entry, tunnel, &period)
        };
        is_ready && !entry.foreign && run.tunnels.of(&self.endpoint).rev().any(leads_to_service)
    }

    /// Returns whether all nodes that ran at a time had a route.
    pub(super) fn was_reachable(&self, run: &Run, at: Instant) -> bool {
        let mut nodes = run.instances.of(Role::Node).filter(|node| node.ran_within(at, at));
        nodes.all(|node| self.has_route(run, node, &(at..at)))
    }

    /// Returns the possible causes of an outage in a period.
    pub(super) const fn outage<'a>(&'a self, run: &'a Run, period: Range<Instant>) -> Outage<'a> {
        Outage { run, destination: self, period }
    }

    /// Returns whether a host can be part of a route.
    pub(super) fn involves(&self, host: Member) -> bool {
        match host.role {
            Role::Agent | Role::Service => self.replicas.contains(&host.at),
            Role::Node | Role::Balancer => true,
            Role::Client | Role::Operator | Role::Ca => false,
        }
    }

    /// Returns whether one of the services was down at some time in a period.
    pub(super) fn has_dead_service(&self, run: &Run, period: &Range<Instant>) -> bool {
        self.replicas.iter().any(|replica| !is_service_up(run, *replica, period))
    }

    /// Returns whether all agents and services ran throughout a period.
    pub(super) fn has_all_replicas(&self, run: &Run, period: &Range<Instant>) -> bool {
        let has_run = |agent: &Instance, replica: usize| {
            agent.member.at == replica
                && agent.started + run.startup_time(Role::Agent) <= period.start
                && agent.serves_until(period.end)
        };
        self.replicas.iter().all(|replica| self.agents(run).any(|agent| has_run(agent, *replica)))
            && !self.has_dead_service(run, period)
    }
}

/// Returns whether a tunnel, its agent and its service were usable throughout a period.
fn is_sound(run: &Run, tunnel: &Tunnel, period: &Range<Instant>) -> bool {
    let history = run.world.net().history();
    let service = Member { role: Role::Service, at: tunnel.agent.at };
    // After a node's DRAIN, the tunnel serves until the agent has moved and sends its own.
    let drained = run.world.capture().drains.get(&tunnel.agent_socket).copied().unwrap_or(NEVER);
    tunnel.opened <= period.start
        && period.end + TRANSIT < run.closed_at(tunnel).min(drained)
        && tunnel.legs.iter().all(|leg| history[*leg].damage_in(period).is_none())
        && is_service_up(run, service.at, period)
        && is_unaffected(run, tunnel.agent, service, period)
}

/// Returns whether `entry` could use a tunnel throughout a period.
fn reaches(run: &Run, entry: &Instance, tunnel: &Tunnel, period: &Range<Instant>) -> bool {
    let node = run.node_of(tunnel);
    let is_known = || {
        let synced = run.views.synced_at(entry, node, tunnel.opened + TRANSIT);
        synced.is_some_and(|synced| synced <= period.start) && run.views.lists(entry, node, period)
    };
    (node.machines[0] == entry.machines[0] || period.end < run.ports_closed_at(node) && is_known())
        && is_unaffected(run, entry.member, node.member, period)
}

/// Returns whether no fault affected two hosts in a period, or a connection that the first had open
/// to the second.
fn is_unaffected(run: &Run, from: Member, to: Member, period: &Range<Instant>) -> bool {
    let breaks = |fault: &Disruption| {
        fault.effect == Effect::Breaks
            && fault.is_on_host(|host| host == from || host == to, period)
    };
    let mut damaged = run.world.net().history().damaged();
    !disruptions::all(run).iter().any(breaks)
        && !damaged.any(|connection| {
            (connection.from, connection.to) == (from, Some(to))
                && period.start <= connection.closed_by(from)
                && connection.damage_in(period).is_some()
        })
}

pub(super) fn is_service_up(run: &Run, index: usize, period: &Range<Instant>) -> bool {
    let mut services = run.instances.of(Role::Service).filter(|it| it.member.at == index);
    services.any(|service| service.started <= period.start && service.serves_until(period.end))
}

/// How long a route must have existed to count. A shorter-lived route must work too, unless
/// something explains an outage.
const SETTLING: Duration = Duration::from_secs(2);
/// How long before a fault a route is examined, because a route does not count in the last
/// [`TRANSIT`] before its tunnel closes.
pub(super) const UNDISTURBED: Duration = Duration::from_millis(1_250);
