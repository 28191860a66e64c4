//! Invariant 14: after a node dies, its agents reconnect promptly and spread evenly over the
//! remaining nodes.

use super::{Broken, Invariant, Judge};
use crate::case::{Fault, Member, Role};
use crate::kernel::SeatId;
use crate::run::{Life, Moment, Run, Tunnels};
use core::time::Duration;
use pico_core::Instant;
use pico_core::note::Note;
use std::collections::{BTreeMap, BTreeSet};

/// Tracks the tunnels of all agents and checks their reconnection after a node exits.
#[derive(Debug, Default)]
pub(super) struct Checker {
    read: usize,
    /// The current tunnels of each agent.
    at: BTreeMap<SeatId, Tunnels>,
    /// The node processes whose exit has already been handled.
    handled_exits: BTreeSet<SeatId>,
    /// The agents whose only node has exited, each with its reconnection deadline and that node's
    /// name.
    due: BTreeMap<SeatId, (Instant, String)>,
    /// One entry for each exited node whose agents are still within their time to reconnect.
    waves: Vec<Wave>,
}

/// A wave of reconnections: where the agents of one dead node have reconnected.
#[derive(Debug)]
struct Wave {
    began: Instant,
    lost: usize,
    /// The number of tunnels that each remaining node has accepted since the node died.
    came: BTreeMap<SeatId, usize>,
}

impl Judge for Checker {
    fn invariant(&self) -> Invariant {
        Invariant {
            number: 14,
            name: "returned",
            sentence: "after a node dies, its agents reconnect within 30 s and no node gets more \
                       than twice its share of them; in an idle cluster, each agent has all its \
                       tunnels",
        }
    }

    fn look(&mut self, run: &Run) -> Result<(), Broken> {
        self.record_exits(run);
        self.process_events(run);
        self.check_tunnel_counts(run)?;
        if !only_node_exits(run) {
            return Ok(());
        }
        self.check_deadlines(run)?;
        self.check_balance(run)
    }
}

impl Checker {
    /// Finds nodes that have exited, and sets a reconnection deadline for the agents connected only
    /// to them.
    fn record_exits(&mut self, run: &Run) {
        let dead: Vec<(SeatId, Instant, String)> = run
            .cast
            .of(Role::Node)
            .filter_map(|life| Some((life.seats[0], life.ended?, life.name.clone())))
            .filter(|(seat, ..)| self.handled_exits.insert(*seat))
            .collect();
        for (_, ended, name) in dead {
            let there = self.at.iter().filter(|(_, at)| at.is_only_at(&name));
            let lost: Vec<SeatId> = there.map(|(seat, _)| *seat).collect();
            for seat in &lost {
                self.due.entry(*seat).or_insert((ended + RECONNECT_DEADLINE, name.clone()));
            }
            self.waves.push(Wave { began: ended, lost: lost.len(), came: BTreeMap::new() });
        }
    }

    /// Processes the events that agents and nodes have logged since the last check.
    fn process_events(&mut self, run: &Run) {
        let notes = run.world.notes();
        for (at, seat, note) in notes.get(self.read..).unwrap_or_default() {
            let tunnels = self.at.entry(*seat).or_default();
            if tunnels.hear(note) && tunnels.is_online() {
                self.due.remove(seat);
            }
            if let Note::Registered { .. } = note
                && let Some(node) = run.cast.whose(*seat)
            {
                for wave in &mut self.waves {
                    let within = (wave.began..=wave.began + RECONNECT_DEADLINE).contains(at);
                    if within && throughout(node, wave.began) {
                        *wave.came.entry(node.seats[0]).or_default() += 1;
                    }
                }
            }
        }
        self.read = notes.len();
    }

    /// Checks that no agent has missed its reconnection deadline.
    fn check_deadlines(&mut self, run: &Run) -> Result<(), Broken> {
        let now = run.world.now();
        for (seat, (due, at)) in self.due.extract_if(.., |_, (due, _)| *due < now) {
            let there =
                run.cast.whose(seat).is_some_and(|life| life.is_alive() && life.told.is_none());
            if there && could_return(run, due) {
                let detail = format!("{at} died, and one of its agents has no tunnel yet");
                return Err(self.broken(run, detail).by(seat));
            }
        }
        Ok(())
    }

    /// Checks that each agent in an idle cluster has the expected number of tunnels.
    fn check_tunnel_counts(&self, run: &Run) -> Result<(), Broken> {
        // Skip this check behind a load balancer, which may route all of an agent's connection
        // attempts to the same node.
        if run.moment != Moment::Rest || run.case.shape.balancer {
            return Ok(());
        }
        let nodes =
            run.cast.alive().filter(|life| run.case.shape.takes_agents(life.member)).count();
        let wanted = run.case.shape.tunnels.min(nodes);
        let mut agents = run.cast.alive().filter(|life| life.member.role == Role::Agent);
        let count = |life: &Life| self.at.get(&life.seats[0]).map_or(0, Tunnels::count);
        agents.find(|life| count(life) < wanted).map_or(Ok(()), |life| {
            let detail = format!("{} has {} of {wanted} tunnels", life.name, count(life));
            Err(self.broken(run, detail).by(life.seats[0]))
        })
    }

    /// Checks that no node received more than twice the average number of reconnecting agents.
    fn check_balance(&mut self, run: &Run) -> Result<(), Broken> {
        let now = run.world.now();
        let waves = core::mem::take(&mut self.waves);
        let (over, open): (Vec<Wave>, Vec<Wave>) =
            waves.into_iter().partition(|wave| wave.began + RECONNECT_DEADLINE < now);
        // Skip the check if two nodes died at about the same time, because a reconnection then
        // cannot be attributed to either death.
        let alone = open.is_empty() && over.len() == 1;
        self.waves = open;
        for wave in over.iter().filter(|_| alone) {
            let nodes = run.cast.of(Role::Node).filter(|life| throughout(life, wave.began)).count();
            let share = wave.lost / nodes.max(1);
            let most = wave.came.iter().max_by_key(|(_, came)| **came);
            if let Some((seat, came)) = most.filter(|(_, came)| **came > 2 * share)
                && share >= SHARE_MIN
            {
                let detail =
                    format!("{came} of {} agents reconnected to one of {nodes} nodes", wave.lost);
                return Err(self.broken(run, detail).by(*seat));
            }
        }
        Ok(())
    }
}

/// Returns whether node exits are the only faults that can affect reconnection.
fn only_node_exits(run: &Run) -> bool {
    let ends = |fault: &Fault| match fault {
        Fault::Crash { who, .. } | Fault::PowerLoss { who, .. } | Fault::Stop { who, .. } => {
            let hosts = run.case.shape.hosts();
            hosts.iter().filter(|host| run.case.shape.means(who, **host)).all(is_node)
        }
        Fault::ClockBack { .. } | Fault::Renewal { .. } | Fault::Intruder { .. } => true,
        Fault::Pause { .. }
        | Fault::Slow { .. }
        | Fault::Overload { .. }
        | Fault::Sick { .. }
        | Fault::Drift { .. }
        | Fault::WrongDate { .. }
        | Fault::Revoke { .. }
        | Fault::Namesake { .. }
        | Fault::Recycled { .. }
        | Fault::Turnover { .. }
        | Fault::Churn { .. }
        | Fault::Cut { .. }
        | Fault::Weather { .. }
        | Fault::Reset { .. }
        | Fault::Stall { .. }
        | Fault::Refuse { .. }
        | Fault::Blackhole { .. }
        | Fault::Names { .. } => false,
    };
    let link = &run.case.link;
    link.loss.millionths() == 0 && link.rate == 0 && run.case.faults.iter().all(ends)
}

fn is_node(member: &Member) -> bool {
    member.role == Role::Node
}

/// Returns whether some node was able to accept agents for the whole time from a node's death until
/// the reconnection deadline `due`.
fn could_return(run: &Run, due: Instant) -> bool {
    let died = Instant::ZERO + due.since(Instant::ZERO + RECONNECT_DEADLINE);
    run.cast
        .of(Role::Node)
        .filter(|life| run.case.shape.takes_agents(life.member))
        .any(|life| throughout(life, died) && life.ended.is_none_or(|at| at > due))
}

/// Returns whether a node could take its share of the agents that lost their tunnels at time `at`.
/// The node must have been running then, not recently restarted, and must not start shutting down
/// before the reconnection deadline.
fn throughout(life: &Life, at: Instant) -> bool {
    let settled = life.born == Instant::ZERO || life.born + RECONNECT_DEADLINE <= at;
    settled
        && life.told.is_none_or(|told| told > at + RECONNECT_DEADLINE)
        && life.ended.is_none_or(|end| end > at)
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
    fn four() -> (Run, SeatId) {
        let shape = Shape { nodes: 4, agents: 1, endpoints: 1, ..Shape::default() };
        let mut run = Run::new(Case { shape, ..Case::default() }, Trace::default());
        run.case.warm_up = Span::secs(35);
        run.warm_up();
        let seat = run.cast.of(Role::Node).next().expect("the run has four nodes").seats[0];
        (run, seat)
    }

    fn check_balance(waves: Vec<Wave>, run: &Run) -> Result<(), Broken> {
        Checker { waves, ..Checker::default() }.check_balance(run)
    }

    #[test]
    fn node_with_more_than_twice_its_share_of_agents_is_a_violation() {
        let (run, seat) = four();
        let wave = |came| {
            let came = BTreeMap::from([(seat, came)]);
            Wave { began: Instant::ZERO, lost: 80, came }
        };
        assert_eq!(check_balance(vec![wave(40)], &run), Ok(()));
        let broken =
            check_balance(vec![wave(41)], &run).expect_err("41 is more than twice the share");
        assert!(broken.detail.contains("41 of 80"), "{broken}");
        assert_eq!(
            check_balance(vec![wave(41), wave(41)], &run),
            Ok(()),
            "overlapping waves are skipped"
        );
    }
}
