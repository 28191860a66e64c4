//! Explains a violation of a gossip invariant: which nodes started and died, which events the
//! affected node logged, and which messages it last received and sent.

use super::{LINES_MAX, Line, describe};
use crate::case::Role;
use crate::check::Violation;
use crate::gossip::Peer;
use crate::kernel::MachineId;
use crate::run::{Instance, Run};
use pico_core::Instant;
use pico_core::id::InstanceId;
use std::collections::BTreeMap;

/// Returns whether the violated invariant is one of the gossip invariants (1 to 5).
pub(super) const fn concerns(violation: &Violation) -> bool {
    violation.invariant.number <= 5
}

/// Builds the explanation of a gossip violation. Returns descriptions of the earlier faults that
/// affected nodes, the event lines, and the number of lines omitted for brevity.
pub(super) fn of(run: &Run, violation: &Violation) -> (Vec<String>, Vec<Line>, usize) {
    let hosts = run.case.shape.hosts();
    let nodes = || hosts.iter().filter(|host| host.role == Role::Node);
    let among = |who: &str| nodes().any(|node| run.case.shape.selects(who, *node));
    let before = |at: Instant| at <= violation.at;
    let faults = run.case.faults.iter().filter(|fault| {
        let begun = fault.at().is_none_or(|at| before(Instant::ZERO + at.0));
        begun && fault.names().into_iter().any(among)
    });
    let mut lines = Vec::new();
    let names = names(run);
    for instance in run.instances.of(Role::Node) {
        let boot =
            instance_id(run, instance).map(|boot| format!(" as {boot:?}")).unwrap_or_default();
        let starts = if instance.number == 0 { "starts" } else { "restarts" };
        put(&mut lines, instance.started, &instance.name, format!("{starts}{boot}"));
        let ends = [(instance.stop_requested, "begins shutting down"), (instance.ended, "exits")];
        for (at, what) in ends.into_iter().filter_map(|(at, what)| Some((at?, what))) {
            put(&mut lines, at, &instance.name, what.to_owned());
        }
    }
    let machine = violation.machine.unwrap_or_default();
    if let Some(instance) = run.instances.owner_of(machine) {
        add_log_events(run, instance, &names, &mut lines);
        add_gossip_messages(run, instance, violation.at, &names, &mut lines);
    }
    lines.retain(|line| before(line.at));
    lines.sort_by_key(|line| line.at);
    // Omit lines from the middle: the latest events matter most, and startup takes few lines.
    let left_out = lines.len().saturating_sub(LINES_MAX);
    let begin = LINES_MAX / 3;
    if left_out > 0 {
        lines.drain(begin..begin + left_out);
    }
    (faults.map(describe::fault).collect(), lines, left_out)
}

fn put(lines: &mut Vec<Line>, at: Instant, who: &str, what: String) {
    lines.push(Line { at, until: at, who: who.to_owned(), what, because: None });
}

fn instance_id(run: &Run, instance: &Instance) -> Option<InstanceId> {
    run.gossip(instance).map(|gossip| gossip.me().boot)
}

/// Maps each instance ID to its node's name.
fn names(run: &Run) -> BTreeMap<InstanceId, String> {
    let instances = run.instances.of(Role::Node);
    instances
        .filter_map(|instance| Some((instance_id(run, instance)?, instance.name.clone())))
        .collect()
}

/// Adds the events that a node logged, including its membership changes.
fn add_log_events(
    run: &Run,
    instance: &Instance,
    names: &BTreeMap<InstanceId, String>,
    lines: &mut Vec<Line>,
) {
    let machine = instance.machines[0];
    for (at, _, event) in run.world.log_events().iter().filter(|(_, other, _)| *other == machine) {
        if let Some(what) = describe::log_event(event) {
            put(lines, *at, &instance.name, what);
        }
    }
    if run.case.shape.gossip_only {
        // Convert from the node's local clock. Clock drift is too small to matter here.
        let (now, local) = (run.world.now(), run.world.local(instance.process));
        for (at, told) in &run.world.host::<Peer>(machine).told {
            let ago = local.since(*at);
            let at = Instant::ZERO + now.since(Instant::ZERO).saturating_sub(ago);
            put(
                lines,
                at,
                &instance.name,
                format!("observes: {}", with_node_names(&format!("{told:?}"), names)),
            );
        }
    }
}

/// Adds the last gossip messages that a node received and sent.
fn add_gossip_messages(
    run: &Run,
    instance: &Instance,
    until: Instant,
    names: &BTreeMap<InstanceId, String>,
    lines: &mut Vec<Line>,
) {
    let machines: &[MachineId] = &instance.machines;
    let steps = run.world.trace().steps().iter().rev();
    let steps = steps.filter(|step| step.at <= until && machines.contains(&step.machine));
    let mut said: Vec<(Instant, String)> = Vec::new();
    for step in steps {
        for entry in step.inputs.iter().chain(&step.actions) {
            said.extend(
                describe_gossip(&entry.text).map(|what| (step.at, with_node_names(&what, names))),
            );
        }
        if said.len() >= MESSAGES_SHOWN {
            break;
        }
    }
    for (at, what) in said {
        put(lines, at, &instance.name, what);
    }
}

/// Replaces the instance IDs in `text` with node names.
fn with_node_names(text: &str, names: &BTreeMap<InstanceId, String>) -> String {
    names.iter().fold(text.to_owned(), |text, (instance_id, name)| {
        text.replace(&format!("{instance_id:?}"), name)
    })
}

/// Describes the gossip message in a trace entry, or returns `None` if the entry has none.
fn describe_gossip(text: &str) -> Option<String> {
    let (peer, said) = text.strip_suffix(" }")?.split_once(", gossip: ")?;
    let (kind, peer) = peer.split_once(" { ")?;
    match (kind, peer.split_once(": ")?) {
        ("Datagram", ("from", _)) => Some(format!("receives: {said}")),
        ("Datagram", ("to", whom)) => Some(format!("sends to {whom}: {said}")),
        ("Received", ("conn", _)) => Some(format!("receives on a stream: {said}")),
        _ => None,
    }
}

/// The approximate number of gossip messages that an explanation shows.
const MESSAGES_SHOWN: usize = 30;

#[cfg(test)]
mod tests {
    use super::describe_gossip;

    #[test]
    fn only_gossip_entries_of_a_trace_are_described() {
        let describe = |text| describe_gossip(text).unwrap_or_default();
        let heard = "Datagram { from: 10.1.0.2:8004, gossip: InstanceId(7) says ping, ack }";
        assert_eq!(describe(heard), "receives: InstanceId(7) says ping, ack");
        let sent = "Datagram { to: 10.1.0.2:8004, gossip: InstanceId(7) says ping }";
        assert_eq!(describe(sent), "sends to 10.1.0.2:8004: InstanceId(7) says ping");
        let stream = "Received { conn: ConnId(3), gossip: InstanceId(7) says joining }";
        assert_eq!(describe(stream), "receives on a stream: InstanceId(7) says joining");
        let numbers =
            "Letter { to: Node, letter: Numbers { gossip: Some(GossipStatus { a: 1 }) } }";
        assert_eq!(describe_gossip(numbers), None);
    }
}
