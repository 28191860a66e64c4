//! The availability of an endpoint over time.

use super::lifetime::Lifetime;
use crate::basics::prelude::*;
use crate::cluster::api::history::State;
use crate::cluster::history::entry::Kind;
use crate::cluster::history::log::Log;
use crate::cluster::history::{Cause, Millis};

type Segment = crate::cluster::api::history::TimelineSegment<Cause>;

/// Returns the segments from the first known moment at or after `from` until `now`.
pub(super) fn segments(
    log: &Log,
    lifetime: &Lifetime<'_>,
    is_online: bool,
    (from, now): (Millis, Millis),
) -> Vec<Segment> {
    let state_of = |kind, tunnel| match kind {
        Kind::Tunnel => tunnel,
        Kind::Paused => State::Paused,
        Kind::Unhealthy => State::Unhealthy,
        Kind::Refused | Kind::Outage => State::Offline,
    };
    // Each edge is a time, the state that starts or ends, and the change of its count.
    let mut edges: Vec<(Millis, State, i32, Option<Cause>)> = Vec::new();
    for period in &lifetime.periods {
        let state = state_of(period.first.entry.kind, State::Online);
        edges.push((period.first.start(), state, 1, None));
        edges.extend(period.last.end.map(|(end, cause)| (end, state, -1, Some(cause))));
    }
    for entry in log.entries.iter().filter(|entry| entry.kind != Kind::Outage) {
        if entry.count > 1 || entry.kind == Kind::Refused {
            let state = state_of(entry.kind, State::Flapping);
            edges.extend([
                (entry.first_started_at, state, 1, entry.cause),
                (entry.last_started_at, state, -1, None),
            ]);
        }
    }
    edges.sort_by_key(|(time, ..)| *time);
    let mut online = 0;
    let mut paused = 0;
    let mut unhealthy = 0;
    let mut flapping = 0;
    let mut reason = None;
    let mut segments = Vec::<Segment>::new();
    for (index, &(time, state, change, cause)) in edges.iter().enumerate() {
        match state {
            State::Online => {
                online += change;
                reason = cause;
            }
            State::Flapping => {
                flapping += change;
                reason = cause.or(reason);
            }
            State::Paused => paused += change,
            State::Unhealthy => unhealthy += change,
            State::Offline | State::Unknown => reason = reason.or(cause),
        }
        let next = edges.get(index + 1).map(|(time, ..)| *time);
        let from_ms = time.max(from);
        let to_ms = next.map_or(now, |next| next.min(now));
        let (state, reason) = match online {
            1.. if online > paused + unhealthy => (State::Online, None),
            1.. if unhealthy > 0 => (State::Unhealthy, None),
            1.. => (State::Paused, None),
            _ if flapping > 0 => (State::Flapping, reason),
            // Entries were dropped, or the endpoint's current node records nothing.
            _ if time < log.trimmed_until || next.is_none() && is_online => (State::Unknown, None),
            _ => (State::Offline, reason),
        };
        match segments.last_mut() {
            _ if from_ms >= to_ms => {}
            Some(last) if (last.state, last.reason) == (state, reason) => last.to_ms = to_ms,
            Some(_) | None => segments.push(Segment { from_ms, to_ms, state, reason }),
        }
    }
    segments
}

/// Returns the share of the known time in which the endpoint was online, rounded down to six
/// decimal places.
#[expect(clippy::float_arithmetic, reason = "one division for display, which is deterministic")]
pub(super) fn availability(segments: &[Segment]) -> Option<f64> {
    let total = |counts: fn(State) -> bool| -> u128 {
        let counted = segments.iter().filter(|segment| counts(segment.state));
        counted.map(|segment| u128::from(segment.to_ms - segment.from_ms)).sum()
    };
    let online = total(|state| state == State::Online);
    let known = total(|state| state != State::Unknown);
    let millionths = u32::try_from((online * 1_000_000).checked_div(known)?).ok()?;
    Some(f64::from(millionths) / 1e6)
}
