//! Detects which cluster-related situations (coverage points) a finished run reached.

use super::{Point, Reached};
use crate::case::{Fault, Intrusion, Role, Traffic};
use crate::gossip::{Peer, Told};
use crate::kernel::MachineId;
use crate::run::{Instance, Run};
use core::time::Duration;
use pico_core::Instant;
use pico_core::gossip::State;
use pico_core::id::InstanceId;
use pico_core::log_event::{Departure, LogEvent};
use std::collections::{BTreeMap, BTreeSet};

/// Adds the cluster-related coverage points that `run` reached.
pub(super) fn observe(run: &Run, reached: &mut Reached) {
    let instances: Vec<&Instance> = run.instances.of(Role::Node).collect();
    for instance in &instances {
        let Some(gossip) = run.gossip(instance) else { continue };
        let counts = gossip.counts();
        add(reached, Point::Refuted, counts.refuted > 0);
        add(reached, Point::Strange, counts.strange > 0);
        let me = gossip.me();
        let before = instances.iter().filter_map(|other| run.gossip(other)).any(|other| {
            let other = other.me();
            other.id == me.id && other.boot != me.boot && other.generation + 1 == me.generation
        });
        let back = |fault: &Fault| matches!(fault, Fault::ClockBack { .. });
        add(reached, Point::Adopted, before && run.case.faults.iter().any(back));
        if run.case.shape.gossip_only {
            add(
                reached,
                Point::CameBack,
                saw_revival(run.world.host::<Peer>(instance.machines[0])),
            );
        }
    }
    let replays = |fault: &Fault| matches!(fault, Fault::Intruder { how: Intrusion::Replay, .. });
    let replayed = run.case.faults.iter().any(replays) && run.intrusions() > 0;
    add(reached, Point::Replayed, replayed);
    log_events(run, &instances, reached);
    add(reached, Point::Deaf, run.case.faults.iter().any(|fault| survived_udp_block(run, fault)));
}

fn add(reached: &mut Reached, point: Point, yes: bool) {
    if yes {
        reached.add(point);
    }
}

/// Returns whether a node marked another node as dead and later as alive, although that node had
/// not restarted.
fn saw_revival(peer: &Peer) -> bool {
    let mut dead: BTreeSet<InstanceId> = BTreeSet::new();
    peer.told.iter().any(|(_, told)| match told {
        Told::Member(instance, State::Dead) => {
            dead.insert(*instance);
            false
        }
        Told::Member(instance, State::Alive) => dead.contains(instance),
        Told::Member(_, State::Leaving | State::Suspect | State::Left)
        | Told::Ready(_)
        | Told::Namesake
        | Told::Left => false,
    })
}

fn log_events(run: &Run, instances: &[&Instance], reached: &mut Reached) {
    let mut dead: BTreeMap<(MachineId, &str), Instant> = BTreeMap::new();
    let is_shortcut = |event: &LogEvent| matches!(event, LogEvent::ShortcutOpened { .. });
    let has_shortcut = run.world.log_events().iter().any(|(_, _, event)| is_shortcut(event));
    add(reached, Point::Shortcut, has_shortcut);
    for (at, machine, log_event) in run.world.log_events() {
        if let LogEvent::NodeGone { node, why: Departure::Dead } = log_event {
            dead.insert((*machine, node), *at);
        } else if let LogEvent::NodeFound { node, .. } = log_event {
            let since = dead.remove(&(*machine, node.as_str()));
            let same = |instance: &&Instance| {
                let before = since.is_some_and(|since| instance.started < since);
                instance.name == *node && before && instance.ended.is_none_or(|ended| ended > *at)
            };
            add(reached, Point::CameBack, instances.iter().any(same));
        }
        add(reached, Point::Unready, matches!(log_event, LogEvent::Joined { complete: false, .. }));
        add(reached, Point::Namesake, matches!(log_event, LogEvent::DuplicateNodeId { .. }));
    }
}

/// Returns whether a fault blocked UDP between nodes for a long time without any node being
/// declared dead.
fn survived_udp_block(run: &Run, fault: &Fault) -> bool {
    let Fault::Cut { from, to, both: true, only: Traffic::Datagrams, at, lasts, flaps: None } =
        fault
    else {
        return false;
    };
    let begins = Instant::ZERO + at.0;
    let ends = (begins + lasts.0).min(Instant::ZERO + run.case.heal.0);
    let nodes = from.starts_with("node") && to.starts_with("node");
    let dead = |(at, _, event): &(Instant, MachineId, LogEvent)| {
        (begins..ends).contains(at)
            && matches!(event, LogEvent::NodeGone { why: Departure::Dead, .. })
    };
    let others = run.case.shape.nodes > 1 && !run.case.shape.gossip_only;
    others && nodes && begins + LONG <= ends && !run.world.log_events().iter().any(dead)
}

/// How long UDP must be blocked to count as a long outage. Exceeds the gossip suspicion timeout.
const LONG: Duration = Duration::from_secs(10);
