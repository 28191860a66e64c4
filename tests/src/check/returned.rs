//! Invariant 14: after a node dies, its agents reconnect promptly and spread evenly over the
//! remaining nodes.

use super::{Excuse, Invariant, InvariantChecker, Violation, disruptions};
use crate::case::{Member, Role};
use crate::kernel::MachineId;
use crate::run::{Instance, Phase, Run, Tunnels};
use core::time::Duration;
use pico_core::Instant;
use pico_core::log_event::LogEvent;
use std::collections::{BTreeMap, BTreeSet};

/// Tracks the tunnels of all agents and checks their reconnection after a node exits.
#[derive(Debug, Default)]
pub(super) struct Checker {
    read: usize,
    /// The current tunnels of each agent.
    at: BTreeMap<MachineId, Tunnels>,
    /// The node processes whose exit has already been handled.
    handled_exits: BTreeSet<MachineId>,
    /// The agents whose only node has exited, each with its reconnection deadline and that node's
    /// name.
    due: BTreeMap<MachineId, (Instant, String)>,
    /// One entry for each exited node whose agents are still within their time to reconnect.
    waves: Vec<Wave>,
}

/// A wave of reconnections: where the agents of one dead node have reconnected.
#[derive(Debug)]
struct Wave {
    began: Instant,
    lost: usize,
    /// The number of tunnels that each remaining node has accepted since the node died.
    came: BTreeMap<MachineId, usize>,
}

impl InvariantChecker for Checker {
    fn invariant(&self) -> Invariant {
        Invariant {
            number: 14,
            name: "returned",
            description: "after a node dies, its agents reconnect within 30 s and no node gets more \
                       than twice its share of them; in an idle cluster, each agent has all its \
                       tunnels",
        }
    }

    fn check(&mut self, run: &Run) -> Result<(), Violation> {
        self.record_exits(run);
        self.process_events(run);
        // A quota can keep agents out.
        if run.case.shape.limits_tunnels() {
            return Ok(());
        }
        self.check_tunnel_counts(run)?;
        self.check_deadlines(run)?;
        self.check_balance(run)
    }
}

impl Checker {
    /// Finds nodes that have exited, and sets a reconnection deadline for the agents connected only
    /// to them.
    fn record_exits(&mut self, run: &Run) {
        let dead: Vec<(MachineId, Instant, String)> = run
            .instances
            .of(Role::Node)
            .filter_map(|instance| {
                Some((instance.machines[0], instance.ended?, instance.name.clone()))
            })
            .filter(|(machine, ..)| self.handled_exits.insert(*machine))
            .collect();
        for (_, ended, name) in dead {
            let there = self.at.iter().filter(|(_, at)| at.is_only_at(&name));
            let lost: Vec<MachineId> = there.map(|(machine, _)| *machine).collect();
            for machine in &lost {
                self.due.entry(*machine).or_insert((ended + RECONNECT_DEADLINE, name.clone()));
            }
            self.waves.push(Wave { began: ended, lost: lost.len(), came: BTreeMap::new() });
        }
    }

    /// Processes the events that agents and nodes have logged since the last check.
    fn process_events(&mut self, run: &Run) {
        let log_events = run.world.log_events();
        for (at, machine, event) in log_events.get(self.read..).unwrap_or_default() {
            let tunnels = self.at.entry(*machine).or_default();
            if tunnels.apply(event) && tunnels.is_online() && self.due.remove(machine).is_some() {
                run.verdicts.judge();
            }
            if let LogEvent::Registered { .. } | LogEvent::RegisteredBy { .. } = event
                && let Some(node) = run.instances.owner_of(*machine)
            {
                for wave in &mut self.waves {
                    let within = (wave.began..=wave.began + RECONNECT_DEADLINE).contains(at);
                    if within && throughout(node, wave.began) {
                        *wave.came.entry(node.machines[0]).or_default() += 1;
                    }
                }
            }
        }
        self.read = log_events.len();
    }

    /// Checks that no agent has missed its reconnection deadline.
    fn check_deadlines(&mut self, run: &Run) -> Result<(), Violation> {
        let now = run.world.now();
        for (machine, (due, at)) in self.due.extract_if(.., |_, (due, _)| *due < now) {
            let there = run
                .instances
                .owner_of(machine)
                .is_some_and(|instance| instance.is_alive() && instance.stop_requested.is_none());
            let agent = run.instances.owner_of(machine).map(|instance| instance.member);
            let died = Instant::ZERO + due.since(Instant::ZERO + RECONNECT_DEADLINE);
            if there
                && could_return(run, due)
                && run.verdicts.judge_unless(other_fault(run, agent, died))
            {
                let detail = format!("{at} died, and one of its agents has no tunnel yet");
                return Err(self.violation(run, detail).by(machine));
            }
        }
        Ok(())
    }

    /// Checks that each agent in an idle cluster has the expected number of tunnels.
    fn check_tunnel_counts(&self, run: &Run) -> Result<(), Violation> {
        // Skip this check behind a load balancer, which may route all of an agent's connection
        // attempts to the same node.
        if run.phase != Phase::Idle || run.case.shape.balancer {
            return Ok(());
        }
        let nodes = run
            .instances
            .alive()
            .filter(|instance| run.case.shape.takes_agents(instance.member))
            .count();
        run.verdicts.judge();
        let wanted = run.case.shape.tunnels.min(nodes);
        let mut agents =
            run.instances.alive().filter(|instance| instance.member.role == Role::Agent);
        let count =
            |instance: &Instance| self.at.get(&instance.machines[0]).map_or(0, Tunnels::count);
        agents.find(|instance| count(instance) < wanted).map_or(Ok(()), |instance| {
            let detail = format!("{} has {} of {wanted} tunnels", instance.name, count(instance));
            Err(self.violation(run, detail).by(instance.machines[0]))
        })
    }

    /// Checks that no node received more than twice the average number of reconnecting agents.
    fn check_balance(&mut self, run: &Run) -> Result<(), Violation> {
        let now = run.world.now();
        let waves = core::mem::take(&mut self.waves);
        let (over, open): (Vec<Wave>, Vec<Wave>) =
            waves.into_iter().partition(|wave| wave.began + RECONNECT_DEADLINE < now);
        // Skip the check if two nodes died at about the same time, because a reconnection then
        // cannot be attributed to either death.
        let alone = open.is_empty() && over.len() == 1;
        self.waves = open;
        for wave in over.iter().filter(|_| alone) {
            let nodes = run
                .instances
                .of(Role::Node)
                .filter(|instance| throughout(instance, wave.began))
                .count();
            let share = wave.lost / nodes.max(1);
            let most = wave.came.iter().max_by_key(|(_, came)| **came);
            if let Some((machine, came)) = most.filter(|(_, came)| **came > 2 * share)
                && share >= SHARE_MIN
                && other_fault(run, None, wave.began).is_none()
            {
                let detail =
                    format!("{came} of {} agents reconnected to one of {nodes} nodes", wave.lost);
                return Err(self.violation(run, detail).by(*machine));
            }
        }
        Ok(())
    }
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

/// Returns whether some node was able to accept agents for the whole time from a node's death until
/// the reconnection deadline `due`.
fn could_return(run: &Run, due: Instant) -> bool {
    let died = Instant::ZERO + due.since(Instant::ZERO + RECONNECT_DEADLINE);
    run.instances
        .of(Role::Node)
        .filter(|instance| run.case.shape.takes_agents(instance.member))
        .any(|instance| throughout(instance, died) && instance.ended.is_none_or(|at| at > due))
}

/// Returns whether a node could take its share of the agents that lost their tunnels at time `at`.
/// The node must have been running then, not recently restarted, and must not start shutting down
/// before the reconnection deadline.
fn throughout(instance: &Instance, at: Instant) -> bool {
    let settled = instance.started == Instant::ZERO || instance.started + RECONNECT_DEADLINE <= at;
    settled
        && instance.stop_requested.is_none_or(|stop| stop > at + RECONNECT_DEADLINE)
        && instance.ended.is_none_or(|end| end > at)
}

/// The time within which an agent must reconnect after its node dies.
const RECONNECT_DEADLINE: Duration = Duration::from_secs(30);
/// The balance of reconnections is checked only if the average per node is at least this many
/// agents. With fewer, a node could receive twice the average by chance.
const SHARE_MIN: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::case::{Case, Shape, Span};
    use crate::kernel::Trace;

    /// Returns a run with four nodes after 35 simulated seconds, and the first node's state
    /// machine.
    fn four() -> (Run, MachineId) {
        let shape = Shape { nodes: 4, agents: 1, endpoints: 1, ..Shape::default() };
        let mut run = Run::new(Case { shape, ..Case::default() }, Trace::default());
        run.case.warm_up = Span::secs(35);
        run.warm_up();
        let machine =
            run.instances.of(Role::Node).next().expect("the run has four nodes").machines[0];
        (run, machine)
    }

    fn check_balance(waves: Vec<Wave>, run: &Run) -> Result<(), Violation> {
        Checker { waves, ..Checker::default() }.check_balance(run)
    }

    #[test]
    fn node_with_more_than_twice_its_share_of_agents_is_a_violation() {
        let (run, machine) = four();
        let wave = |came| {
            let came = BTreeMap::from([(machine, came)]);
            Wave { began: Instant::ZERO, lost: 80, came }
        };
        assert_eq!(check_balance(vec![wave(40)], &run), Ok(()));
        let violation =
            check_balance(vec![wave(41)], &run).expect_err("41 is more than twice the share");
        assert!(violation.detail.contains("41 of 80"), "{violation}");
        assert_eq!(
            check_balance(vec![wave(41), wave(41)], &run),
            Ok(()),
            "overlapping waves are skipped"
        );
    }
}
