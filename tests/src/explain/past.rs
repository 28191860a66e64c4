//! Explains a violation that involves no known request, by tracing the inputs of one state machine
//! backward.

use super::road::RequestPath;
use super::{Line, story};
use crate::check::Broken;
use crate::kernel::{SeatId, Step};
use crate::run::{Moment, Run};
use pico_core::Instant;
use pico_core::id::ConnId;
use std::collections::{BTreeMap, BTreeSet};

/// Returns the state machines involved in the violation, the events that led to it, and the number
/// of omitted events.
pub(super) fn of(run: &Run, broken: &Broken) -> (RequestPath, Vec<Line>, usize) {
    let steps = run.world.trace().steps();
    let seat = broken.seat.or_else(|| steps.last().map(|step| step.seat)).unwrap_or_default();
    let turns = match run.moment {
        // A violation found after the load has ended suggests a resource leak, so show the
        // connections that were never closed.
        Moment::Rest | Moment::Stopping | Moment::Over => open_connection_steps(run, seat),
        Moment::Chaos | Moment::Healed => BTreeSet::new(),
    };
    let turns = if turns.is_empty() { causes(steps, seat, broken.at) } else { turns };
    let told = steps.iter().filter(|step| turns.contains(&step.serial));
    let from = told.clone().map(|step| step.at).min().unwrap_or(Instant::ZERO);
    let mut road = RequestPath::at(from, broken.at);
    road.seats.insert(seat);
    road.seats.extend(told.map(|step| step.seat));
    let (lines, left_out) = story::step_events(run, &road, &turns);
    (road, lines, left_out)
}

/// Returns the first and the last few trace steps of each connection that a state machine still has
/// open.
fn open_connection_steps(run: &Run, seat: SeatId) -> BTreeSet<u64> {
    let mut open: BTreeMap<ConnId, Vec<u64>> = BTreeMap::new();
    for step in run.world.trace().steps().iter().filter(|step| step.seat == seat) {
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
fn causes(steps: &[Step], seat: SeatId, at: Instant) -> BTreeSet<u64> {
    let mut turns = BTreeSet::new();
    let last = steps.iter().rev().filter(|step| step.seat == seat && step.at <= at);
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
