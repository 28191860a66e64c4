//! Explains a violation that involves no known request, by tracing the inputs of one state machine
//! backward.

use super::request_path::RequestPath;
use super::{Line, timeline};
use crate::check::Violation;
use crate::kernel::{MachineId, Step};
use crate::run::{Phase, Run};
use pico_core::Instant;
use pico_core::id::ConnId;
use std::collections::{BTreeMap, BTreeSet};

/// Returns the state machines involved in the violation, the events that led to it, and the number
/// of omitted events.
pub(super) fn of(run: &Run, violation: &Violation) -> (RequestPath, Vec<Line>, usize) {
    let steps = run.world.trace().steps();
    let machine =
        violation.machine.or_else(|| steps.last().map(|step| step.machine)).unwrap_or_default();
    let turns = match run.phase {
        // A violation found after the load has ended suggests a resource leak, so show the
        // connections that were never closed.
        Phase::Idle | Phase::Stopping | Phase::Over if violation.at == run.world.now() => {
            open_connection_steps(run, machine)
        }
        Phase::Chaos | Phase::Healed | Phase::Idle | Phase::Stopping | Phase::Over => {
            BTreeSet::new()
        }
    };
    let turns = if turns.is_empty() { causes(steps, machine, violation.at) } else { turns };
    let selected = steps.iter().filter(|step| turns.contains(&step.serial));
    let from = selected.clone().map(|step| step.at).min().unwrap_or(Instant::ZERO);
    let mut path = RequestPath::at(from, violation.at);
    path.machines.insert(machine);
    path.machines.extend(selected.map(|step| step.machine));
    let (lines, left_out) = timeline::step_events(run, &path, &turns);
    (path, lines, left_out)
}

/// Returns the first and the last few trace steps of each connection that a state machine still has
/// open.
fn open_connection_steps(run: &Run, machine: MachineId) -> BTreeSet<u64> {
    let mut open: BTreeMap<ConnId, Vec<u64>> = BTreeMap::new();
    for step in run.world.trace().steps().iter().filter(|step| step.machine == machine) {
        let entries = step.inputs.iter().chain(&step.actions);
        for entry in entries {
            let Some(conn) = entry.conn else { continue };
            let over = ["Lost", "Close", "Unreachable"];
            if over.iter().any(|word| entry.text.starts_with(word)) {
                open.remove(&conn);
            } else {
                open.entry(conn).or_default().push(step.serial);
            }
        }
    }
    let ends = open.into_values().flat_map(|turns| {
        let last = turns.len().saturating_sub(LAST);
        turns.into_iter().enumerate().filter(move |(at, _)| *at == 0 || *at >= last)
    });
    ends.map(|(_, turn)| turn).collect()
}

/// Returns the last trace steps of a state machine and the steps that transitively caused them, up
/// to a limit.
fn causes(steps: &[Step], machine: MachineId, at: Instant) -> BTreeSet<u64> {
    let mut turns = BTreeSet::new();
    let last = steps.iter().rev().filter(|step| step.machine == machine && step.at <= at);
    let mut wanted: BTreeSet<u64> = last.take(LAST).map(|step| step.serial).collect();
    // Visit the latest steps first, because they are the most relevant.
    while let Some(turn) = wanted.pop_last().filter(|_| turns.len() < TURNS_MAX) {
        let Ok(place) = steps.binary_search_by_key(&turn, |step| step.serial) else { continue };
        turns.insert(turn);
        wanted.extend(steps[place].inputs.iter().filter_map(|entry| entry.cause));
        wanted.retain(|turn| !turns.contains(turn));
    }
    turns
}

/// The number of most recent trace steps to examine per state machine or connection.
const LAST: usize = 6;
/// The maximum number of trace steps in the causal history of a violation.
const TURNS_MAX: usize = 40;
