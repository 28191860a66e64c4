//! Decides whether a disruption excuses a request. This is the only place that does so.
//!
//! A request depends on its client, its entry node, the agents and services of its endpoint, the
//! nodes that have their tunnels, and the links between these hosts. Any other host matters only
//! while one of those hosts has to reconnect or to join.

use super::disruptions::{self, Disruption, Effect, Scope, TRANSIT};
use super::{Excuse, gossipers};
use crate::case::{Member, Role};
use crate::run::{Instance, Run};
use core::ops::Range;
use core::time::Duration;
use pico_core::Instant;

/// The hosts that a request or connection could depend on, and its times.
#[derive(Clone, Debug)]
pub(super) struct Dependencies {
    pub(super) client: Member,
    /// The node that the client has reached, if it is known.
    pub(super) entry: Option<Member>,
    pub(super) endpoint: String,
    /// The indexes of the agents and services of the endpoint.
    pub(super) replicas: Vec<usize>,
    pub(super) began: Instant,
    /// When the request had reached a service at the latest, or else when it ended.
    pub(super) answered: Instant,
    pub(super) ended: Instant,
}

impl Dependencies {
    /// Returns why the request may fail, or `None` if it must succeed.
    pub(super) fn excuse(&self, run: &Run) -> Option<Excuse> {
        if let Some(excuse) = self.lack_of_processes(run) {
            return Some(excuse);
        }
        let causes = self.causes(run);
        let Some(first) = causes.first() else {
            return Excuse::NoSeed.when(!run.can_be_joined() && !gossipers::is_one_cluster(run));
        };
        Some(first.excuse)
    }

    /// Returns whether the endpoint's agents were online in an intact cluster until the response.
    pub(super) fn was_connected(&self, run: &Run) -> bool {
        run.recoveries.was_connected(&self.endpoint, self.began, self.answered)
    }

    /// Returns whether all nodes have been draining, and so refusing agents, from `when` until the
    /// response.
    pub(super) fn is_locked_out_since(&self, run: &Run, when: Instant) -> bool {
        let accepts = |node: &Instance| {
            node.started <= self.began
                && when + TRANSIT < accepting_period(run, node, Duration::ZERO).end
        };
        when <= self.answered && !nodes_for_agents(run).any(accepts)
    }

    /// Returns the excuse of an upgraded or TCP connection that was open when a single server
    /// closed its ports.
    pub(super) fn single_server_exit(&self, run: &Run) -> Option<Excuse> {
        let shape = &run.case.shape;
        // The first of two nodes has no seeds until it restarts after the second one was added.
        let is_seedless = |node: &Instance| {
            shape.nodes == 1
                || shape.nodes == 2
                    && shape.added_node().is_some()
                    && node.started <= Instant::ZERO + shape.node_added_at.0
        };
        let has_closed = |node: &Instance| {
            run.world.proxy_port_closed_at(node.workers()).is_some_and(|at| at <= self.ended)
        };
        let mut nodes = self.draining(run).filter(|node| node.member.role == Role::Node);
        Excuse::SingleServer.when(nodes.any(|node| is_seedless(node) && has_closed(node)))
    }

    /// Returns whether all agents and services of the endpoint ran from `since` until the response.
    pub(super) fn had_all_replicas_since(&self, run: &Run, since: Instant) -> bool {
        self.replicas.iter().all(|replica| {
            let one = Self { replicas: vec![*replica], ..self.clone() };
            let periods = one.replica_periods(run, run.startup_time(Role::Agent));
            periods.iter().any(|period| period.start <= since && self.answered < period.end)
        })
    }

    /// Returns whether the entry node was ready and reachable. A refusal needs nothing else.
    pub(super) fn has_sound_entry(&self, run: &Run) -> bool {
        let is_ready = |node: &Instance| {
            Some(node.member) == self.entry
                && !node.foreign
                && run.recoveries.ready_at(node).is_some_and(|ready| ready <= self.began)
                && self.ended < serving_period(node, Duration::ZERO).end
        };
        let is_involved = |host| host == self.client || Some(host) == self.entry;
        let tolerated = [Excuse::Starting, Excuse::LostState];
        run.instances.of(Role::Node).any(is_ready)
            && disruptions::among_except(run, is_involved, self.began..self.ended, &tolerated)
                .is_none()
    }

    /// Returns the excuse of any fault on the path, including one that must only cause a delay.
    pub(super) fn delay_excuse(&self, run: &Run) -> Option<Excuse> {
        let applies = |fault: &Disruption| {
            fault.effect != Effect::Transition
                && fault.overlaps(self.began, self.ended)
                && self.is_on_path(run, fault)
        };
        disruptions::all(run).into_iter().find(applies).map(|fault| fault.excuse)
    }

    /// Returns the excuse of a client that tries only one node, if that node had closed its ports.
    pub(super) fn closed_entry(&self, run: &Run) -> Option<Excuse> {
        let entry = self.entry.filter(|_| run.case.shape.nodes > 1)?;
        let is_open = |node: &Instance| {
            let period = serving_period(node, run.case.shape.drain_delay.0);
            node.member == entry
                && !node.foreign
                && period.start <= self.began
                && self.answered < period.end
        };
        Excuse::ClosedEntry.when(!run.instances.of(Role::Node).any(is_open))
    }

    /// Iterates over the nodes and agents on the path that were shutting down during the request.
    pub(super) fn draining<'a>(&'a self, run: &'a Run) -> impl Iterator<Item = &'a Instance> {
        run.instances.of(Role::Node).chain(run.instances.of(Role::Agent)).filter(|instance| {
            instance.stop_requested.is_some_and(|stop| stop <= self.ended)
                && instance.ran_within(self.began, self.ended)
                && self.uses_host(run, instance.member, self.began)
        })
    }

    /// Returns the number of replicas whose service did not run for the whole request.
    pub(super) fn dead_services(&self, run: &Run) -> usize {
        let is_up = |replica: usize| {
            run.instances.of(Role::Service).any(|service| {
                let period = serving_period(service, Duration::ZERO);
                service.member.at == replica
                    && period.start <= self.began
                    && self.answered < period.end
            })
        };
        self.replicas.iter().filter(|replica| !is_up(**replica)).count()
    }

    /// Returns an excuse if the request needed a process that was not running, or not yet ready.
    fn lack_of_processes(&self, run: &Run) -> Option<Excuse> {
        let shape = &run.case.shape;
        let lacks = |periods| {
            gaps(periods).iter().any(|gap| gap.start <= self.answered && self.began < gap.end)
        };
        let lifetime = |instance: &Instance| instance.started..instance.ended.unwrap_or(NEVER);
        if lacks(self.replica_periods(run, Duration::ZERO))
            || lacks(nodes_for_agents(run).map(lifetime).collect())
            || shape.balancer && lacks(run.instances.of(Role::Balancer).map(lifetime).collect())
        {
            return Some(Excuse::Unserved);
        }
        let is_refused_agent = |agent: &Instance| {
            self.is_replica(agent.member, Role::Agent)
                && self.is_locked_out_since(run, agent.started)
        };
        if lacks(node_periods(run, |node| node.started))
            || run.instances.of(Role::Agent).any(is_refused_agent)
        {
            return Some(closed_ports_excuse(run));
        }
        // Without a load balancer, a client can reach a node that is not ready.
        let is_joining = |node: &Instance| {
            Some(node.member) == self.entry
                && node.started <= self.answered
                && self.began < end_of_startup(run, node)
        };
        let is_starting = lacks(self.replica_periods(run, run.startup_time(Role::Agent)))
            || lacks(node_periods(run, |node| end_of_startup(run, node)))
            || !shape.balancer && run.instances.of(Role::Node).any(is_joining);
        if is_starting && !self.was_connected(run) {
            return Some(Excuse::Starting);
        }
        let is_overdue = |instance: &Instance| {
            instance
                .stop_requested
                .is_some_and(|stop| stop + shape.grace_period.0 <= self.ended + TRANSIT)
        };
        if self.draining(run).any(is_overdue) {
            return Some(Excuse::GracePeriod);
        }
        // An agent opens one extra tunnel while its others carry large bodies.
        let tunnels = shape.tunnels.min(shape.nodes) + 1;
        Excuse::RetryLimit.when(self.dead_services(run) * tunnels > REFUSALS_MAX)
    }

    /// Returns the disruptions that can have failed the request.
    fn causes(&self, run: &Run) -> Vec<Disruption> {
        let mut all = disruptions::all(run);
        let can_be_sick = run.work.endpoints.contains(&self.endpoint);
        all.retain(|disruption| {
            disruption.from <= self.ended
                && disruption.excuse != Excuse::LostState
                && (can_be_sick || disruption.excuse != Excuse::SickService)
        });
        let helps_to_reconnect = |host: Member| {
            matches!(host.role, Role::Node | Role::Balancer) || self.is_replica(host, Role::Agent)
        };
        let related: Vec<_> =
            all.iter().filter(|other| other.is_among(helps_to_reconnect)).collect();
        // Returns the end of the recovery, which each related disruption can delay.
        let recovery = |fault: &Disruption| {
            let mut outage = fault.clone();
            for other in &related {
                if other.from <= self.recovered(run, &outage) && other.effect != Effect::Transition
                {
                    outage.until = outage.until.max(other.until);
                    outage.is_silent |= other.is_silent && other.from >= outage.from;
                }
            }
            self.recovered(run, &outage)
        };
        let hinders_transition = |fault: &Disruption| {
            related.iter().any(|other| {
                other.effect == Effect::Transition
                    && fault.from <= other.until
                    && other.from <= self.recovered(run, fault)
                    && self.is_on_path(run, other)
            })
        };
        let mut causes = Vec::new();
        for fault in all.iter().filter(|fault| fault.effect != Effect::Transition) {
            let breaks = || fault.effect == Effect::Breaks && self.is_on_path(run, fault);
            let applies = if fault.is_among(helps_to_reconnect) {
                self.began < recovery(fault) && (breaks() || hinders_transition(fault))
            } else {
                self.began < self.recovered(run, fault) && breaks()
            };
            if applies {
                causes.push(fault.clone());
            }
        }
        // Agents back off while no node accepts them.
        for gap in gaps(node_periods(run, |node| end_of_startup(run, node))) {
            let outage = Disruption::new(Scope::AllNodes, Effect::Breaks, Excuse::Starting, gap);
            if Instant::ZERO < outage.from
                && outage.until <= self.began
                && self.began < recovery(&outage)
            {
                causes.push(outage);
            }
        }
        causes
    }

    /// Returns when the endpoint had recovered from an outage, or else when it should have.
    fn recovered(&self, run: &Run, outage: &Disruption) -> Instant {
        let deadline = outage.deadline();
        run.recoveries
            .first_after(&self.endpoint, outage.until)
            .map_or(deadline, |at| at.min(deadline))
    }

    pub(super) fn is_on_path(&self, run: &Run, disruption: &Disruption) -> bool {
        let uses = |host| self.uses_host(run, host, disruption.from.min(self.began));
        disruption.affects(uses, |one, other| {
            let is_hop = match (one.role, other.role) {
                (Role::Client | Role::Operator, Role::Node) => self.is_entry(other),
                (Role::Node, Role::Node) => {
                    one != other && (self.is_entry(one) || has_splices(run))
                }
                (Role::Agent, Role::Service) => one.at == other.at,
                // A client reaches its forwarder by loopback.
                (Role::Client, Role::Client)
                | (Role::Agent, Role::Node)
                | (Role::Client | Role::Agent | Role::Node, Role::Balancer) => true,
                _ => false,
            };
            is_hop && uses(one) && uses(other)
        })
    }

    /// Returns whether a host was on a possible path at any time from `since` to the request's end.
    fn uses_host(&self, run: &Run, host: Member, since: Instant) -> bool {
        match host.role {
            Role::Node => {
                let has_tunnel =
                    |agent: &usize| run.tunnel_history.connects(*agent, host, since, self.ended);
                self.is_entry(host) || has_splices(run) || self.replicas.iter().any(has_tunnel)
            }
            Role::Agent | Role::Service => self.is_replica(host, host.role),
            Role::Balancer => true,
            Role::Client | Role::Operator | Role::Ca => host == self.client,
        }
    }

    fn is_entry(&self, node: Member) -> bool {
        self.entry.is_none_or(|entry| entry == node)
    }

    fn is_replica(&self, host: Member, role: Role) -> bool {
        host.role == role && self.replicas.contains(&host.at)
    }

    /// Returns the periods in which an agent had run for `startup`, and its service was running.
    fn replica_periods(&self, run: &Run, startup: Duration) -> Vec<Range<Instant>> {
        let mut periods = Vec::new();
        for agent in
            run.instances.of(Role::Agent).filter(|agent| self.is_replica(agent.member, Role::Agent))
        {
            let own = serving_period(agent, Duration::ZERO);
            for service in run
                .instances
                .of(Role::Service)
                .filter(|service| service.member.at == agent.member.at)
            {
                let other = serving_period(service, Duration::ZERO);
                periods.push((own.start + startup).max(other.start)..own.end.min(other.end));
            }
        }
        periods
    }
}

/// Returns the indexes of the agents that serve an endpoint of the load.
pub(super) fn replicas_of(run: &Run, endpoint: usize) -> Vec<usize> {
    let shape = &run.case.shape;
    // The other agents of a private endpoint are on standby.
    if shape.is_private(endpoint) {
        return vec![endpoint];
    }
    (endpoint..shape.agents).step_by(shape.endpoints).collect()
}

/// Returns whether the load can cause shortcuts, which any node can splice.
pub(super) fn has_splices(run: &Run) -> bool {
    (1..=run.case.load.requests).contains(&run.case.shape.shortcut_requests.into())
}

fn nodes_for_agents(run: &Run) -> impl Iterator<Item = &Instance> {
    run.instances
        .of(Role::Node)
        .filter(|node| !node.foreign && run.case.shape.takes_agents(node.member))
}

/// Returns from when a node must serve: once it reports that it is ready, or should have done so.
fn end_of_startup(run: &Run, node: &Instance) -> Instant {
    let latest = node.started + run.startup_time(Role::Node);
    // The first nodes also wait for their agents, and a load balancer checks readiness only later.
    if node.started == Instant::ZERO || run.case.shape.balancer {
        return latest;
    }
    run.recoveries.ready_at(node).map_or(latest, |ready| ready.min(latest))
}

/// Returns the periods in which a node had to accept new requests, each from the given start.
fn node_periods(run: &Run, start: impl Fn(&Instance) -> Instant) -> Vec<Range<Instant>> {
    let shape = &run.case.shape;
    // A load balancer avoids a node from the start of its shutdown.
    let delay = if shape.balancer { Duration::ZERO } else { shape.drain_delay.0 };
    nodes_for_agents(run).map(|node| start(node)..accepting_period(run, node, delay).end).collect()
}

/// Returns the period in which a node had to accept requests or agents.
///
/// A single server accepts both until it closes its ports, and invariant 44 judges when it does so.
fn accepting_period(run: &Run, node: &Instance, drain_delay: Duration) -> Range<Instant> {
    let shape = &run.case.shape;
    let closed = || run.world.proxy_port_closed_at(node.workers()).or(node.ended).unwrap_or(NEVER);
    if shape.nodes == 1 && !shape.balancer {
        return node.started..closed();
    }
    let period = serving_period(node, drain_delay);
    // The first of two nodes is a single server until the second one is added. A single server has
    // a shorter default drain delay.
    let is_single = shape.nodes == 2
        && node.stop_requested.is_some_and(|stop| stop < Instant::ZERO + shape.node_added_at.0);
    if !is_single {
        return period;
    }
    let required = serving_period(node, super::restarted::drain_delay(run).start);
    period.start..period.end.min(closed().max(required.end))
}

/// Returns the excuse of a request or agent that no running node has accepted.
pub(super) fn closed_ports_excuse(run: &Run) -> Excuse {
    if run.case.shape.nodes > 1 { Excuse::ClusterShutdown } else { Excuse::Unserved }
}

/// Returns the period from the start of a process until `drain_delay` into its shutdown.
fn serving_period(instance: &Instance, drain_delay: Duration) -> Range<Instant> {
    let closed = instance.stop_requested.map_or(NEVER, |stop| stop + drain_delay);
    instance.started..closed.min(instance.ended.unwrap_or(NEVER))
}

/// Returns the times that no period covers.
fn gaps(mut periods: Vec<Range<Instant>>) -> Vec<Range<Instant>> {
    periods.retain(|period| !period.is_empty());
    periods.sort_by_key(|period| period.start);
    let mut gaps = Vec::new();
    let mut covered = Instant::ZERO;
    for period in periods.into_iter().chain([NEVER..NEVER]) {
        if covered < period.start {
            gaps.push(covered..period.start);
        }
        covered = covered.max(period.end);
    }
    gaps
}

const NEVER: Instant = Instant::from_nanos(u64::MAX);
/// The number of refusals after which a node still retries a call (`spec/errors.md`).
const REFUSALS_MAX: usize = 3;
