//! Invariant 2: a cluster member that was declared dead stays dead, unless it announces a newer
//! generation or incarnation number.

use super::Violation;
use super::gossipers::{self, RoundRobin};
use crate::kernel::MachineId;
use crate::run::Run;
use pico_core::gossip::Member;
use pico_core::id::InstanceId;
use std::collections::BTreeMap;

/// Checks that no node revives a dead member without a newer generation or incarnation.
#[derive(Debug, Default)]
pub(super) struct Checker {
    /// For each node, the members that it has marked as dead or left, with their versions then.
    gone: BTreeMap<(MachineId, InstanceId), Version>,
    round_robin: RoundRobin,
}

/// The version of a membership record: its generation and incarnation number. Of two records about
/// the same node process, the one with the higher version is newer.
type Version = (u64, u64);

impl Checker {
    pub(super) fn check(&mut self, run: &Run) -> Result<(), Violation> {
        let all = gossipers::all(run);
        let some = self.round_robin.of(run, &all);
        let owners = gossipers::owners(&all);
        let checked = gossipers::check_each(run, &some, |one| {
            one.gossip.members().try_for_each(|member| {
                let own = owners.get(&member.boot).map(|owner| version(owner.gossip.me()));
                self.see(one.machine, member, own)
            })
        });
        if !self.gone.is_empty() {
            run.verdicts.judge();
        }
        checked
    }

    /// Checks one node's record of another cluster member. `own` is the version (generation and
    /// incarnation) that the member itself has reached.
    fn see(
        &mut self,
        machine: MachineId,
        member: &Member,
        own: Option<Version>,
    ) -> Result<(), String> {
        let (key, held) = ((machine, member.boot), version(member));
        if own.is_some_and(|own| held > own) {
            return Err(format!("{member:?} is newer than the member's own version {own:?}"));
        }
        if !member.state.is_live() {
            let last = self.gone.entry(key).or_insert(held);
            *last = held.max(*last);
            return Ok(());
        }
        match self.gone.get(&key) {
            Some(gone) if held <= *gone => {
                Err(format!("{member:?} is live again, but was gone at version {gone:?}"))
            }
            Some(_) | None => Ok(()),
        }
    }
}

const fn version(member: &Member) -> Version {
    (member.generation, member.incarnation)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pico_core::gossip::{NodeId, State};

    fn member(state: State, incarnation: u64) -> Member {
        Member {
            boot: InstanceId(7),
            generation: 1,
            incarnation,
            state,
            addr: ([10, 0, 0, 1], 8004).into(),
            versions: (1, 1),
            id: NodeId::parse(b"seven").expect("the node ID is valid"),
            metadata: Vec::new(),
        }
    }

    #[test]
    fn dead_member_that_returns_without_a_newer_incarnation_is_a_violation() {
        for state in [State::Dead, State::Left] {
            let mut checker = Checker::default();
            let mut see = |member| checker.see(MachineId(1), &member, Some((1, 2)));
            assert_eq!(see(member(State::Alive, 1)), Ok(()));
            assert_eq!(see(member(state, 1)), Ok(()));
            assert!(see(member(State::Suspect, 1)).is_err());
            assert!(see(member(State::Alive, 0)).is_err());
            assert_eq!(see(member(State::Alive, 2)), Ok(()));
        }
    }

    #[test]
    fn member_marked_dead_by_one_node_may_be_alive_at_another() {
        let mut checker = Checker::default();
        assert_eq!(checker.see(MachineId(1), &member(State::Dead, 1), None), Ok(()));
        assert_eq!(checker.see(MachineId(2), &member(State::Alive, 1), None), Ok(()));
    }

    #[test]
    fn incarnation_newer_than_the_members_own_is_a_violation() {
        let mut checker = Checker::default();
        assert!(checker.see(MachineId(1), &member(State::Alive, 3), Some((1, 2))).is_err());
        assert!(checker.see(MachineId(1), &member(State::Dead, 0), Some((0, 9))).is_err());
    }
}
