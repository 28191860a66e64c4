//! Invariant 4: packets from outside the cluster have no effect.
//!
//! A forged packet is one that even a cluster without a key can recognize: it is truncated or
//! replayed, or belongs to another cluster or protocol version.

use super::Violation;
use super::gossipers::{self, Gossiper, RoundRobin};
use crate::case::{Chance, Fault, Intrusion};
use crate::run::{Phase, Run};
use pico_core::gossip::Counts;
use pico_core::id::InstanceId;
use std::collections::BTreeMap;

/// Checks that membership lists contain only real members and that foreign packets change no state.
pub(super) fn check(round_robin: &mut RoundRobin, run: &Run) -> Result<(), Violation> {
    let ours = gossipers::all(run);
    let theirs = gossipers::foreign(run);
    let some = round_robin.of(run, &ours);
    if run.intrusions() > 0 || !theirs.is_empty() {
        run.verdicts.judge();
    }
    let owners = gossipers::owners(&ours);
    let foreign_owners = gossipers::owners(&theirs);
    gossipers::check_each(run, &theirs, |one| check_members(one, &foreign_owners))?;
    gossipers::check_each(run, &some, |one| {
        check_members(one, &owners)?;
        check_packet_counts(run, one)?;
        check_intruder_effect(run, one)
    })
}

/// Checks that a node knows only members of its own cluster, with their correct IDs and addresses.
fn check_members(
    one: &Gossiper<'_>,
    owners: &BTreeMap<InstanceId, Gossiper<'_>>,
) -> Result<(), String> {
    for member in one.gossip.members() {
        let own = owners.get(&member.boot).map(|owner| owner.gossip.me());
        if own.is_none_or(|own| own.id != member.id || own.addr != member.addr) {
            return Err(format!("the member {member:?} does not match its own record {own:?}"));
        }
    }
    Ok(())
}

/// Checks that a node received no malformed packets and none from another cluster, unless a fault
/// injects such packets.
fn check_packet_counts(run: &Run, one: &Gossiper<'_>) -> Result<(), String> {
    let noisy = |fault: &Fault| {
        matches!(fault, Fault::Intruder { how, .. } if *how != Intrusion::Replay)
            || matches!(fault, Fault::Recycled { .. })
            || matches!(fault, Fault::Weather { link, .. } if link.corrupt > Some(Chance::NEVER))
    };
    let Counts { strange, malformed, .. } = one.gossip.counts();
    let noise = run.case.link.corrupt.millionths() > 0 || run.case.faults.iter().any(noisy);
    if strange + malformed > 0 && !noise {
        return Err(format!(
            "{strange} foreign and {malformed} malformed packets, but no fault injects any"
        ));
    }
    Ok(())
}

/// Checks that forged datagrams caused no suspicion, death or refutation, in a run that has no
/// other faults.
fn check_intruder_effect(run: &Run, one: &Gossiper<'_>) -> Result<(), String> {
    let link = &run.case.link;
    let strangers = |fault: &Fault| matches!(fault, Fault::Intruder { .. });
    let alone = run.case.faults.iter().all(strangers) && link.loss.millionths() == 0;
    let me = one.gossip.me();
    let Counts { suspicions, deaths, refuted, .. } = one.gossip.counts();
    // A node announces its generation once, when it becomes ready.
    let announcements = u64::from(one.gossip.is_ready() && !run.case.shape.gossip_only);
    let fine = me.incarnation <= announcements && refuted == 0 && suspicions == 0 && deaths == 0;
    if alone && link.rate == 0 && run.phase < Phase::Stopping && !fine {
        return Err(format!(
            "intruders alone changed the node's state to {me:?}, {:?}",
            one.gossip.counts()
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::case::{Case, Member, Role, Shape};
    use crate::kernel::Trace;
    use bytes::Bytes;
    use core::net::SocketAddr;
    use core::time::Duration;
    use pico_core::gossip::{self, NodeId};
    use pico_core::{Instant, Machine as _, Seed};

    fn gossip_addr(at: usize) -> SocketAddr {
        SocketAddr::new(Member { role: Role::Node, at }.ip(), 8004)
    }

    /// Returns a datagram with which an outside node, not part of the run, tries to join.
    fn stranger() -> Bytes {
        let settings = gossip::Settings {
            cluster: "sim".into(),
            keys: gossip::Keyring::default(),
            boot: InstanceId(99),
            generation: 1,
            id: NodeId::parse(b"stranger").expect("the node ID is valid"),
            addr: gossip_addr(98),
            metadata: Vec::new(),
            timing: gossip::Timing::default(),
        };
        let mut gossip_machine = gossip::Machine::new(Instant::ZERO, settings, &Seed::from_u64(1));
        gossip_machine.handle(Instant::ZERO, gossip::Input::Seeds(vec![gossip_addr(0)]));
        let said = core::iter::from_fn(|| gossip_machine.poll()).find_map(|action| {
            let gossip::Action::Datagram { bytes, .. } = action else { return None };
            Some(bytes)
        });
        said.expect("a new node contacts its seeds")
    }

    #[test]
    fn member_that_was_never_started_is_a_violation() {
        let shape = Shape { nodes: 3, gossip_only: true, ..Shape::default() };
        let mut run = Run::new(Case { shape, ..Case::default() }, Trace::default());
        run.warm_up();
        let mut round_robin = RoundRobin::default();
        assert_eq!(check(&mut round_robin, &run), Ok(()));
        run.world.inject(gossip_addr(98), gossip_addr(0), &stranger());
        run.world.run(run.world.now() + Duration::from_millis(100), |_| false);
        let violation = check(&mut round_robin, &run)
            .expect_err("a node knows a member that was never started");
        assert!(violation.detail.contains("stranger"), "{violation}");
    }
}
