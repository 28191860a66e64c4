//! Decides whether something explains that a request had no [route](super::routes).

use super::disruptions::{self, Disruption, Effect, RECOVERY_MAX, RECOVERY_MIN, TRANSIT, earlier};
use super::recovered::last_company;
use super::routes::Destination;
use super::{Excuse, gossipers};
use crate::actors::CONNECT;
use crate::case::{Member, Role};
use crate::kernel::NEVER;
use crate::run::{Instance, Run};
use core::ops::Range;
use core::time::Duration;
use pico_core::Instant;

/// A period in which a destination may have had no route.
pub(super) struct Outage<'a> {
    pub(super) run: &'a Run,
    pub(super) destination: &'a Destination,
    pub(super) period: Range<Instant>,
}

impl Outage<'_> {
    /// Returns why none of the `entries` had a route, or `None` if one must have had one.
    pub(super) fn cause(&self, entries: &[&Instance]) -> Option<Excuse> {
        let run = self.run;
        Excuse::Unserved
            .when(
                self.lacks_process()
                    || self.has_gap(self.accepting_periods(|_, node| node.started)),
            )
            .or_else(|| self.recent_fault())
            .or_else(|| Excuse::Network.when(self.has_lost_refusal()))
            .or_else(|| self.refusal_by_quota())
            .or_else(|| Excuse::Starting.when(self.is_starting(entries)))
            .or_else(|| {
                Excuse::NoSeed.when(!run.can_be_joined() && !gossipers::is_one_cluster(run))
            })
    }

    /// Returns the excuse of a fault from which the routes need not have recovered yet.
    ///
    /// A fault that must only delay requests counts only if it hinders a start, a shutdown or the
    /// recovery from another fault.
    pub(super) fn recent_fault(&self) -> Option<Excuse> {
        let forms_routes = |host| self.destination.involves(host) && host.role != Role::Service;
        let is_related = |it: &&Disruption| {
            it.from <= self.period.end
                && it.excuse != Excuse::LostState
                && it.is_among(|host| self.destination.involves(host))
        };
        let window = |it: &Disruption| {
            let is_lasting = it.effect == Effect::Breaks && it.is_among(forms_routes);
            it.from..if is_lasting { it.until + RECOVERY_MAX } else { it.deadline() }
        };
        let (mild, mut causes): (Vec<_>, Vec<_>) = disruptions::all(self.run)
            .iter()
            .filter(is_related)
            .partition(|it| it.effect == Effect::DelaysRecovery);
        for fault in mild {
            let hinders = |other: &&Disruption| {
                other.is_among(forms_routes) && fault.overlaps(other.from, window(other).end)
            };
            if causes.iter().any(hinders) {
                causes.push(fault);
            }
        }
        causes.retain(|it| it.effect != Effect::Transition && self.period.start <= window(it).end);
        causes.first().map(|fault| fault.excuse)
    }

    /// Returns whether an agent's recent attempt had to time out, because its reset was lost.
    fn has_lost_refusal(&self) -> bool {
        self.run.world.net().history().damaged().any(|attempt| {
            let noticed = attempt.closed_by(attempt.from).min(attempt.dialed + CONNECT);
            self.destination.agents(self.run).any(|agent| agent.member == attempt.from)
                && attempt.to.is_some_and(|to| matches!(to.role, Role::Node | Role::Balancer))
                && attempt.first_closed() < attempt.dialed + TRANSIT
                && attempt.dialed + RECOVERY_MIN < noticed
                && attempt.dialed <= self.period.end
                && earlier(self.period.start, RECOVERY_MAX) <= noticed
        })
    }

    /// Returns an excuse if a quota has refused one of the agents in the period, or shortly before.
    pub(super) fn refusal_by_quota(&self) -> Option<Excuse> {
        let recently = earlier(self.period.start, RECOVERY_MAX)..=self.period.end;
        let is_refusal = |(at, agent)| recently.contains(&at) && self.destination.involves(agent);
        Excuse::Quota.when(self.run.tunnels.over_quota().any(is_refusal))
    }

    /// Returns whether, at some time, no node, no load balancer or no agent with its service ran.
    fn lacks_process(&self) -> bool {
        self.has_gap(self.replica_periods(Duration::ZERO))
            || self.has_gap(self.nodes().map(lifetime))
            || self.has_gap(self.balancer_periods())
    }

    /// Returns whether the deployment or the only agent has only just started, or all `entries` have
    /// not become ready while they held their clients.
    fn is_starting(&self, entries: &[&Instance]) -> bool {
        let run = self.run;
        let start = self.period.start;
        let is_joining = |node: &&Instance| {
            let latest = joinable_from(run, node) + run.startup_time(Role::Node);
            let ready = run.views.ready_at(node).unwrap_or(NEVER);
            ready >= node.started + HOLD && start < ready.min(latest)
        };
        // Agents back off while nothing accepts them.
        let backoff = Self { period: earlier(start, RECOVERY_MAX)..start, ..*self };
        start < Instant::ZERO + run.startup_time(Role::Node)
            || backoff.has_gap(self.accepting_periods(joinable_from))
            || backoff.has_gap(self.balancer_periods())
            || self.has_gap(self.replica_periods(run.startup_time(Role::Agent)))
            || !entries.is_empty() && entries.iter().all(is_joining)
    }

    /// Iterates over the processes of the nodes to which agents can connect.
    fn nodes(&self) -> impl Iterator<Item = &Instance> {
        let nodes = self.run.instances.of(Role::Node);
        nodes.filter(|node| !node.foreign && self.run.case.shape.takes_agents(node.member))
    }

    /// Iterates over the periods in which a node accepted agents, from its `start`. A single server
    /// accepts them until it closes its ports, unless a load balancer has retired it.
    fn accepting_periods(
        &self,
        start: fn(&Run, &Instance) -> Instant,
    ) -> impl Iterator<Item = Range<Instant>> {
        let run = self.run;
        self.nodes().map(move |node| {
            let is_single = run.views.last_since(node) == node.stop_requested;
            let is_direct = is_single && !run.case.shape.balancer;
            let end = if is_direct { run.ports_closed_at(node) } else { node.stopped_at() };
            start(run, node)..end
        })
    }

    /// Returns the periods in which the load balancer ran, or all time if the case has none.
    fn balancer_periods(&self) -> Vec<Range<Instant>> {
        if self.run.case.shape.balancer {
            self.run.instances.of(Role::Balancer).map(lifetime).collect()
        } else {
            Vec::from([Instant::ZERO..NEVER; 1])
        }
    }

    /// Returns the periods in which an agent had run for `startup`, and its service was running.
    fn replica_periods(&self, startup: Duration) -> Vec<Range<Instant>> {
        let mut periods = Vec::new();
        for agent in self.destination.agents(self.run) {
            let host = Member { role: Role::Service, at: agent.member.at };
            for service in self.run.instances.of(Role::Service).filter(|it| it.member == host) {
                let start = (agent.started + startup).max(service.started);
                periods.push(start..agent.stopped_at().min(service.stopped_at()));
            }
        }
        periods
    }

    /// Returns whether some time of the outage is in none of the `periods`.
    fn has_gap(&self, periods: impl IntoIterator<Item = Range<Instant>>) -> bool {
        let mut periods: Vec<_> = periods.into_iter().collect();
        periods.sort_by_key(|period| period.start);
        let mut covered = self.period.start;
        for period in periods {
            if period.start <= covered {
                covered = covered.max(period.end);
            }
        }
        covered <= self.period.end
    }
}

/// Returns from when a node can become ready. A node that may lack the cluster's rules waits until a
/// ready peer runs, or all the nodes that it needs do, as they must after `heal`. After a crash, a
/// majority is enough.
fn joinable_from(run: &Run, node: &Instance) -> Instant {
    if run.case.shape.nodes == 1 {
        return node.started;
    }
    let nodes = || run.instances.of(Role::Node).filter(|node| !node.foreign);
    let startup = run.startup_time(Role::Node);
    let peers = nodes().filter(|peer| peer.member != node.member);
    let ready = peers.filter_map(|peer| {
        let from = run.views.ready_at(peer)?.max(node.started);
        peer.serves_until(from + startup).then_some(from)
    });
    let shape = &run.case.shape;
    let mut seeds =
        run.needed_nodes(nodes().any(|other| other.number > 0 && other.started <= node.started));
    if node.started < Instant::ZERO + shape.node_added_at.0 {
        seeds.retain(|seed| Some(*seed) != shape.added_node());
    }
    let is_enough = |from: &Instant| {
        let runs =
            |other: &&Instance| other.started <= *from && other.serves_until(*from + startup);
        let running: Vec<_> = nodes().filter(runs).collect();
        seeds.iter().all(|seed| running.iter().any(|other| other.member == *seed))
            || has_majority(run, node, &running)
    };
    let starts = nodes().map(|other| other.started).filter(|start| *start >= node.started);
    let complete = starts.filter(is_enough);
    ready.chain(complete).fold(node.started.max(Instant::ZERO + run.case.heal.0), Instant::min)
}

/// Returns whether `running` has a majority of the nodes that were live when `node` crashed. A node
/// that was alone is its own majority, and the others need a seed to find each other.
fn has_majority(run: &Run, node: &Instance, running: &[&Instance]) -> bool {
    let Some((company, false)) = last_company(run, node) else { return false };
    if company.node_count == 1 {
        return true;
    }
    let has_returned_with_state = |other: &&&Instance| {
        company.hosts.contains(&other.member) && last_company(run, other).is_some()
    };
    let returned = running.iter().filter(has_returned_with_state).count();
    let seeds = run.seeds();
    2 * returned > company.node_count && running.iter().any(|other| seeds.contains(&other.member))
}

fn lifetime(process: &Instance) -> Range<Instant> {
    process.started..process.ended.unwrap_or(NEVER)
}

/// How long a starting node lets its clients wait instead of failing them (`docs/restarts.md`).
const HOLD: Duration = Duration::from_secs(8);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::case::Case;
    use crate::kernel::Trace;

    /// Runs three nodes with these faults. Asserts that the restarted `node-0` is due from the
    /// restart of the node with the index `last_needed`.
    fn assert_due_with(last_needed: usize, faults: &[&str]) {
        let text = format!(
            "shape: {{ nodes: 3, workers: 1, agents: 1, endpoints: 1, clients: 1, disk: true }}\n\
             load: {{ requests: 0, late: 0 }}\nwarm-up: 10s\nheal: 90s\nfaults: [{}]",
            faults.join(", ")
        );
        let mut run = Run::new(Case::parse(&text).expect("the case is valid"), Trace::default());
        run.run_fault_phase();
        assert_eq!(run.violation(), None);
        let node = |at| run.instances.current(Member { role: Role::Node, at }).expect("it runs");
        assert_eq!(joinable_from(&run, node(0)), node(last_needed).started);
    }

    #[test]
    fn crashed_node_is_due_once_a_majority_runs() {
        assert_due_with(
            1,
            &[
                "{ fault: crash, who: node-0, at: 15s, back: 5s }",
                "{ fault: crash, who: node-1, at: 15s, back: 25s }",
                "{ fault: crash, who: node-2, at: 15s, back: 60s }",
            ],
        );
    }

    #[test]
    fn crashed_node_that_was_alone_is_due_at_once() {
        assert_due_with(
            0,
            &[
                "{ fault: crash, who: 'node-1,node-2', at: 15s, back: 60s }",
                "{ fault: crash, who: node-0, at: 45s, back: 5s }",
            ],
        );
    }
}
