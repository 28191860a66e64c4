//! Request statistics for the phases before, during and after the faults.

use crate::case::{Fault, Member, Role, Span};
use crate::run::Run;
use core::time::Duration;
use pico_core::Instant;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

/// Request statistics, grouped by the phase in which a request was scheduled and by its client's
/// zone.
pub(super) struct Phases {
    rows: BTreeMap<(Phase, usize), Row>,
    /// What the load consists of.
    noun: &'static str,
    /// What the latencies measure.
    latencies: &'static str,
    /// The name of each zone.
    names: Vec<String>,
    /// Whether the clients are in more than one zone.
    zoned: bool,
    /// The start of the first fault and the end of the last fault.
    span: Option<(Instant, Instant)>,
    /// The number of failed requests per zone. A request counts toward the zone of the agent or
    /// node that it was last forwarded to.
    lost: BTreeMap<Option<usize>, u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    /// The whole run, used if no fault is scheduled by time.
    Whole,
    Before,
    During,
    Between,
    After,
}

/// The request statistics of one phase and zone.
#[derive(Default)]
struct Row {
    all: u64,
    /// The number of requests that failed unexpectedly.
    failed: u64,
    /// The sorted latencies of the plain requests, including failed ones.
    took: Vec<Duration>,
}

impl Phases {
    /// Groups the requests of a run by phase and zone.
    pub(super) fn of(run: &Run) -> Self {
        let windows = windows(run);
        let shape = &run.case.shape;
        let zones: BTreeSet<_> =
            shape.hosts_with(Role::Client).map(|client| shape.zone(client)).collect();
        let span = windows.first().zip(windows.iter().map(|(_, to)| *to).max());
        let mut phases = Self {
            rows: BTreeMap::new(),
            noun: super::summary::noun(&run.case),
            latencies: if run.case.has_connections() {
                "the setup times"
            } else {
                "for plain requests"
            },
            names: (0..shape.zones).map(|zone| shape.zone_name(zone)).collect(),
            zoned: zones.len() > 1,
            span: span.map(|((from, _), to)| (*from, to)),
            lost: BTreeMap::new(),
        };
        for record in run.finished() {
            let zone = if phases.zoned { shape.zone(run.client_of(record.id)) } else { 0 };
            let row = phases.rows.entry((phase(&windows, record.due), zone)).or_default();
            row.all += 1;
            if record.has_failed {
                row.failed += 1;
                let zone = last_upstream(run, record.id).map(|host| run.case.shape.zone(host));
                *phases.lost.entry(zone).or_default() += 1;
            }
            row.took.extend(record.latency);
        }
        phases.rows.values_mut().for_each(|row| row.took.sort_unstable());
        // The calls of TCP connections carry no ID, so their last zone is unknown.
        if shape.zones == 1 || shape.tcp {
            phases.lost.clear();
        }
        phases
    }

    /// Formats the statistics as a table, or returns an empty string if there were no requests.
    pub(super) fn text(&self) -> String {
        let mut text = String::new();
        if self.rows.is_empty() {
            return text;
        }
        put(
            &mut text,
            format_args!(
                "{:32} {:>7} {:>7} {:>7} {:>11} {:>11} {:>11} {:>8}\n",
                format!("{}s scheduled", self.noun),
                "all",
                "failed",
                "plain",
                "median",
                "p99",
                "max",
                "over 1 s"
            ),
        );
        for ((phase, zone), row) in &self.rows {
            let from =
                if self.zoned { format!(", from {}", self.names[*zone]) } else { String::new() };
            let name = format!("{}{from}", phase.label());
            let [half, most, longest] = row.quantiles().map(|took| took.map_or("-".into(), millis));
            let (all, failed, plain, slow) = (row.all, row.failed, row.took.len(), row.slow());
            put(
                &mut text,
                format_args!(
                    "  {name:30} {all:7} {failed:7} {plain:7} {half:>11} {most:>11} \
                     {longest:>11} {slow:8}\n"
                ),
            );
        }
        if let Some((from, to)) = self.span {
            let [from, to] = [from, to].map(super::print::seconds);
            put(&mut text, format_args!("faults from {from:.1} s to {to:.1} s; "));
        }
        put(&mut text, format_args!("latencies are {}, including failed ones\n", self.latencies));
        if !self.lost.is_empty() {
            let name = |zone: &Option<usize>| match zone {
                Some(zone) => self.names[*zone].clone(),
                None => "none".into(),
            };
            let parts = self.lost.iter().map(|(zone, count)| format!("{} {count}", name(zone)));
            let parts: Vec<String> = parts.collect();
            put(
                &mut text,
                format_args!(
                    "failed {}s by the last zone that they reached: {}\n",
                    self.noun,
                    parts.join(", ")
                ),
            );
        }
        text
    }

    /// Formats the statistics as a JSON array.
    pub(super) fn json(&self) -> Value {
        let rows = self.rows.iter().map(|((phase, zone), row)| {
            let [half, most, longest] =
                row.quantiles().map(|took| took.map(|took| took.as_secs_f64()));
            json!({
                "phase": phase.name(),
                "zone": self.zoned.then(|| &self.names[*zone]),
                "requests": row.all,
                "failed": row.failed,
                "plain": row.took.len(),
                "over_1s": row.slow(),
                "took_s": { "median": half, "p99": most, "longest": longest },
            })
        });
        rows.collect()
    }
}

impl Phase {
    /// Returns the phase's name in text output.
    const fn label(self) -> &'static str {
        match self {
            Self::Whole => "at any time",
            Self::Before => "before the faults",
            Self::During => "during the faults",
            Self::Between => "between faults",
            Self::After => "after the faults",
        }
    }

    /// Returns the phase's identifier in `--json` output. These strings are a stable interface.
    const fn name(self) -> &'static str {
        match self {
            Self::Whole => "at any time",
            Self::Before => "before the faults",
            Self::During => "while they last",
            Self::Between => "between them",
            Self::After => "after them",
        }
    }
}

impl Row {
    fn quantiles(&self) -> [Option<Duration>; 3] {
        let last = self.took.len().saturating_sub(1);
        [50, 99, 100].map(|percent| self.took.get(last * percent / 100).copied())
    }

    fn slow(&self) -> usize {
        self.took.len() - self.took.partition_point(|took| *took <= SLOW)
    }
}

/// Returns the sorted, non-overlapping time intervals in which any fault is active.
fn windows(run: &Run) -> Vec<(Instant, Instant)> {
    let heal = Instant::ZERO + run.case.heal.0;
    let mut windows: Vec<_> = run.case.faults.iter().flat_map(|fault| spans(run, fault)).collect();
    windows.retain(|(from, to)| from <= to);
    windows.sort_unstable();
    let mut merged: Vec<(Instant, Instant)> = Vec::new();
    for (from, to) in windows {
        let to = to.min(heal);
        match merged.last_mut().filter(|(_, end)| from <= *end) {
            Some((_, end)) => *end = (*end).max(to),
            None => merged.push((from, to)),
        }
    }
    merged
}

/// Returns the intervals in which a fault is active. A fault that terminates a process is active
/// until the process actually restarts.
fn spans(run: &Run, fault: &Fault) -> Vec<(Instant, Instant)> {
    let heal = Instant::ZERO + run.case.heal.0;
    let Some(Span(at)) = fault.at() else { return Vec::new() };
    let from = Instant::ZERO + at;
    if let Some(Span(lasts)) = fault.lasts() {
        return vec![(from, from + lasts)];
    }
    match fault {
        Fault::Crash { who, .. } | Fault::PowerLoss { who, .. } | Fault::Stop { who, .. } => {
            let hosts = run.case.shape.hosts();
            let meant: Vec<Member> =
                hosts.into_iter().filter(|host| run.case.shape.selects(who, *host)).collect();
            let spans = meant.iter().enumerate().filter_map(|(nth, member)| {
                let from = Instant::ZERO + fault.last_at(nth + 1)?.0;
                let instances =
                    || run.instances.of(member.role).filter(|instance| instance.member == *member);
                // Skip hosts that were already down or that are exempt from the fault.
                instances()
                    .find(|instance| instance.stop_requested.or(instance.ended) == Some(from))?;
                let started =
                    instances().map(|instance| instance.started).find(|started| *started > from);
                Some((from, started.unwrap_or(heal)))
            });
            spans.collect()
        }
        Fault::ClockBack { .. } | Fault::Renewal { .. } | Fault::Churn { .. } => vec![(from, from)],
        // The remaining faults add no interval here: they have no start time, or they have a
        // duration and were handled above. A token revocation is not counted as an interval.
        Fault::Pause { .. }
        | Fault::Slow { .. }
        | Fault::Overload { .. }
        | Fault::Sick { .. }
        | Fault::Drift { .. }
        | Fault::Disk { .. }
        | Fault::WrongDate { .. }
        | Fault::Revoke { .. }
        | Fault::Namesake { .. }
        | Fault::Recycled { .. }
        | Fault::Turnover { .. }
        | Fault::Intruder { .. }
        | Fault::Cut { .. }
        | Fault::Weather { .. }
        | Fault::Reset { .. }
        | Fault::Stall { .. }
        | Fault::Refuse { .. }
        | Fault::Blackhole { .. }
        | Fault::Names { .. } => Vec::new(),
    }
}

fn phase(windows: &[(Instant, Instant)], due: Instant) -> Phase {
    let (Some((first, _)), Some((_, last))) = (windows.first(), windows.last()) else {
        return Phase::Whole;
    };
    if due < *first {
        Phase::Before
    } else if windows.iter().any(|(from, to)| (*from..=*to).contains(&due)) {
        Phase::During
    } else if due > *last {
        Phase::After
    } else {
        Phase::Between
    }
}

/// Returns the agent or node that a request was last sent to.
fn last_upstream(run: &Run, id: u64) -> Option<Member> {
    let capture = run.world.capture();
    let socket = capture.calls[*capture.calls_by_request.get(&id)?.last()?].socket;
    let history = run.world.net().history();
    run.tunnels
        .at(socket)
        .map_or_else(|| history[history.index_of(socket)?].to, |it| Some(it.agent))
}

pub(super) fn millis(took: Duration) -> String {
    format!("{:.1} ms", took.as_secs_f64() * 1e3)
}

fn put(text: &mut String, what: std::fmt::Arguments<'_>) {
    text.write_fmt(what).expect("writing to a String cannot fail");
}

/// The latency above which a request counts as noticeably slow.
const SLOW: Duration = Duration::from_secs(1);
