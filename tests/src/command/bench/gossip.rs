//! Benchmarks of the gossip protocol, compared with its performance targets.

use super::super::progress::with_progress;
use super::super::{CommandError, Context, Verdict};
use crate::case::{Chance, Span};
use crate::gossip::measure::{
    Names, Sample, Setting, Subject, false_deaths, idle, measure, slow_nodes,
};
use crate::gossip::memory::memory;
use core::f64::consts::E;
use core::time::Duration;
use pico_core::gossip;
use serde_json::json;

/// A gossip benchmark.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Scenario {
    /// Measures how long a cluster operation takes, such as convergence or failure detection. See
    /// [`measure`].
    Spans(Subject),
    /// Measures the bytes per second that a node of an idle cluster sends, over the given duration.
    Idle(Duration),
    /// Counts the healthy nodes that are declared dead while other nodes are slow, over the given
    /// duration.
    SlowNodes(Duration),
    /// Counts the live nodes that are wrongly declared dead, over the given duration.
    FalseDeaths(Duration),
    /// Measures the memory per endpoint, with the given number of endpoints per node.
    Memory(usize, Names),
}

/// The size parameters of a gossip benchmark.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sizes {
    /// The initial number of endpoints per node.
    pub(super) endpoints: Option<usize>,
    /// How the endpoints are named.
    pub(super) names: Names,
    /// The number of endpoint changes per second.
    pub(super) changes: u64,
    /// How long the cluster is observed in benchmarks that count events or bytes.
    pub(super) watch: Duration,
}

impl Scenario {
    /// Returns the benchmark with the given name.
    pub(super) fn of(name: &str, sizes: &Sizes) -> Option<Self> {
        Some(match name {
            "convergence" => Self::Spans(Subject::Convergence),
            "detection" => Self::Spans(Subject::Detection),
            "suspicion" => Self::Spans(Subject::Suspicion),
            "heal" => Self::Spans(Subject::Heal(CUT)),
            "join" => {
                let endpoints = sizes.endpoints.unwrap_or(JOINED_ENDPOINTS);
                Self::Spans(Subject::Join(endpoints, sizes.names))
            }
            "memory" => Self::Memory(sizes.endpoints.unwrap_or(HELD_ENDPOINTS), sizes.names),
            "churn" => {
                let endpoints = sizes.endpoints.unwrap_or(0);
                Self::Spans(Subject::Churn { rate: sizes.changes, endpoints })
            }
            "idle" => Self::Idle(sizes.watch),
            "slow-nodes" => Self::SlowNodes(sizes.watch),
            "false-deaths" => Self::FalseDeaths(sizes.watch),
            _ => return None,
        })
    }

    /// Returns the target for the 99th percentile, in milliseconds. Targets exist only for 10, 100
    /// and 1,000 nodes.
    fn target(self, nodes: usize, loss: Chance) -> Option<u64> {
        let Self::Spans(subject) = self else { return None };
        let at = [10, 100, 1_000].iter().position(|of| *of == nodes)?;
        let lossy = loss != Chance::NEVER;
        let row: [u64; 3] = match subject {
            Subject::Convergence if lossy => [600, 1_000, 1_300],
            Subject::Convergence => [300, 500, 750],
            Subject::Detection => [4_500, 6_000, 8_500],
            Subject::Heal(_) => [15_000, 20_000, 45_000],
            Subject::Churn { .. } => [2_000; 3],
            Subject::Suspicion | Subject::Join(..) => return None,
        };
        row.get(at).copied()
    }

    /// Returns the theoretical duration in milliseconds, as a sanity check of the simulator.
    ///
    /// Push-pull rumor spreading takes log2 N + ln N rounds (Karp et al., 2000), and a round here
    /// is the 20 ms for which operations are batched. Some node probes a dead node within e /
    /// (e - 1) protocol periods (SWIM, section 3) and suspects it as soon as the probe fails.
    fn theory(self, nodes: usize) -> Option<u64> {
        let Self::Spans(subject) = self else { return None };
        let timing = gossip::Timing::default();
        let n = f64::from(u32::try_from(nodes).ok()?);
        let span = match subject {
            Subject::Convergence => timing.push.mul_f64(n.log2() + n.ln()),
            Subject::Suspicion => timing.period.mul_f64(E / (E - 1.0)) + timing.probe,
            Subject::Detection | Subject::Heal(_) | Subject::Join(..) | Subject::Churn { .. } => {
                return None;
            }
        };
        u64::try_from(span.as_millis()).ok()
    }
}

pub(super) fn execute(
    context: &Context,
    scenario: Scenario,
    nodes: &[usize],
    loss: &[Chance],
    latency: Span,
    seeds: &[u64],
) -> Result<Verdict, CommandError> {
    if nodes.iter().any(|nodes| *nodes < 2) {
        return Err(CommandError::Usage(
            "--nodes must be at least 2 for a gossip benchmark".into(),
        ));
    }
    if let Scenario::Memory(endpoints, names) = scenario {
        return nodes.iter().try_fold(Verdict::Held, |held, nodes| {
            report_memory(context, *nodes, endpoints, names).map(|()| held)
        });
    }
    for nodes in nodes {
        for loss in loss {
            let setting = |seed| Setting { nodes: *nodes, loss: *loss, latency, seed };
            let settings: Vec<_> = seeds.iter().copied().map(setting).collect();
            match scenario {
                Scenario::Spans(subject) => {
                    let target = scenario.target(*nodes, *loss);
                    let theory = scenario.theory(*nodes);
                    report_durations(context, subject, &settings, target, theory)?;
                }
                Scenario::Idle(lasts) => {
                    let most = idle_target(*nodes);
                    let of = |setting: &Setting| idle(setting, lasts);
                    let label = "bytes/s per node";
                    report_maximum(context, "bytes/s of each", label, &settings, of, most)?;
                }
                Scenario::SlowNodes(lasts) => {
                    let of = |setting: &Setting| slow_nodes(setting, *nodes / 8, lasts) as u64;
                    let label = "healthy nodes declared dead";
                    report_maximum(context, "healthy held dead", label, &settings, of, Some(0))?;
                }
                Scenario::FalseDeaths(lasts) => {
                    let of = |setting: &Setting| false_deaths(setting, lasts) as u64;
                    let runs = settings.len() as u64;
                    let hours = lasts.as_secs() * *nodes as u64 * runs / 3_600;
                    let what = format!("held dead in {hours} node-hours");
                    let label = format!("false deaths in {hours} node-hours");
                    report_maximum(context, &what, &label, &settings, of, Some(0))?;
                }
                Scenario::Memory(..) => {}
            }
        }
    }
    Ok(Verdict::Held)
}

fn report_durations(
    context: &Context,
    subject: Subject,
    settings: &[Setting],
    target: Option<u64>,
    theory: Option<u64>,
) -> Result<(), CommandError> {
    let Some(Setting { nodes, loss, .. }) = settings.first().copied() else { return Ok(()) };
    let all = || settings.iter().filter_map(|setting| measure(subject, setting)).collect();
    let samples: Vec<_> = with_progress(all);
    let unfinished = settings.len() - samples.len();
    let mut spans: Vec<Duration> = samples.iter().flat_map(|sample| sample.spans.clone()).collect();
    spans.sort();
    // Compute percentiles with the nearest-rank method.
    let rank = |part: usize| (spans.len() * part).div_ceil(100).saturating_sub(1);
    let at = |part: usize| spans.get(rank(part)).copied().unwrap_or_default();
    let [median, late] = [at(50), at(99)].map(|span| u64::try_from(span.as_millis()).unwrap_or(0));
    let amounts = Cost::all(subject, nodes, &samples);
    let met = target.map(|target| unfinished == 0 && late <= target);
    let text = || {
        let verdict = format_target(target.map(|target| format!("{target} ms")), met);
        let amounts: String = amounts.iter().map(Cost::text).collect();
        let theory = theory.map_or(String::new(), |span| format!("  theoretical {span} ms"));
        format!(
            "{nodes} nodes, loss {}: {median} ms (median), {late} ms (p99), {} samples, \
             {unfinished} unfinished{theory}{verdict}{amounts}",
            percent(loss),
            spans.len()
        )
    };
    let endpoints = samples.iter().map(|sample| sample.endpoints).max().unwrap_or_default();
    let value = || {
        json!({
            "nodes": nodes,
            "loss_millionths": loss.millionths(),
            "spans": spans.len(),
            "without_end": unfinished,
            "median_ms": median,
            "p99_ms": late,
            "endpoints": endpoints,
            "theory_ms": theory,
            "target_ms": target,
            "met": met,
            "amounts": amounts.iter().map(Cost::value).collect::<Vec<_>>(),
        })
    };
    context.print(text, value)
}

/// A cost other than time, such as bytes sent. The value is the maximum over all runs.
struct Cost {
    /// The cost's identifier in `--json` output.
    what: &'static str,
    /// The cost's name in text output.
    label: &'static str,
    number: u64,
    target: Option<u64>,
}

impl Cost {
    /// Returns the costs to report for a benchmark.
    fn all(subject: Subject, nodes: usize, samples: &[Sample]) -> Vec<Self> {
        let most = |of: fn(&Sample) -> u64| samples.iter().map(of).max().unwrap_or_default();
        match subject {
            Subject::Churn { rate, .. } => {
                // The bandwidth target applies only to 1,000 nodes at 5,000 changes per second.
                let target = (nodes == 1_000 && rate == 5_000).then_some(CHURN_BYTES);
                let number = most(|sample| sample.bytes_s);
                vec![Self { what: "bytes/s of each", label: "bytes/s per node", number, target }]
            }
            Subject::Join(..) => {
                let endpoints = most(|sample| sample.endpoints as u64);
                let target = (endpoints >= MILLION).then(|| endpoints * JOIN_BYTES);
                let (ready, whole) = (most(|one| one.joined[0]), most(|one| one.joined[1]));
                vec![
                    Self {
                        what: "bytes until it is ready",
                        label: "bytes until ready",
                        number: ready,
                        target: None,
                    },
                    Self {
                        what: "until all know everything",
                        label: "bytes until converged",
                        number: whole,
                        target,
                    },
                ]
            }
            Subject::Convergence | Subject::Suspicion | Subject::Detection | Subject::Heal(_) => {
                Vec::new()
            }
        }
    }

    fn met(&self) -> Option<bool> {
        self.target.map(|target| self.number <= target)
    }

    fn text(&self) -> String {
        let verdict = format_target(self.target.map(|target| target.to_string()), self.met());
        format!("  {} {}{verdict}", self.number, self.label)
    }

    fn value(&self) -> serde_json::Value {
        let Self { what, number, target, .. } = self;
        json!({ "what": what, "number": number, "target": target, "met": self.met() })
    }
}

fn report_memory(
    context: &Context,
    nodes: usize,
    endpoints: usize,
    names: Names,
) -> Result<(), CommandError> {
    let Some(memory) = memory(nodes, endpoints, names) else {
        return Err(CommandError::Usage(
            "cannot measure memory: --endpoints must be at least 1, and the operating system must \
             report memory usage"
                .into(),
        ));
    };
    let (what, number, target) = ("bytes for an endpoint", memory.directory, Some(ENDPOINT_BYTES));
    let amount = Cost { what, label: "bytes per endpoint", number, target };
    let text = || {
        let routes = memory.routes;
        let total = nodes * endpoints;
        format!("{total} endpoints on {nodes} nodes:{}  {routes} in routes", amount.text())
    };
    let value = || {
        json!({
            "nodes": nodes,
            "endpoints": nodes * endpoints,
            "amounts": [amount.value()],
            "routes_bytes": memory.routes,
        })
    };
    context.print(text, value)
}

/// Returns the target for the bytes per second that each node of an idle cluster sends.
fn idle_target(nodes: usize) -> Option<u64> {
    let rows = [(10, 800), (100, 1_200), (1_000, 1_500)];
    rows.into_iter().find(|(of, _)| *of == nodes).map(|(_, most)| most)
}

/// Prints the maximum of a measurement over all runs. The measurement is named `what` in JSON
/// output and `label` in text output.
fn report_maximum(
    context: &Context,
    what: &str,
    label: &str,
    settings: &[Setting],
    of: impl Fn(&Setting) -> u64,
    target: Option<u64>,
) -> Result<(), CommandError> {
    let Some(Setting { nodes, loss, .. }) = settings.first().copied() else { return Ok(()) };
    let number = settings.iter().map(of).max().unwrap_or_default();
    let met = target.map(|target| number <= target);
    let text = || {
        let verdict = format_target(target.map(|target| target.to_string()), met);
        format!("{nodes} nodes, loss {}: {number} {label}{verdict}", percent(loss))
    };
    let value = || {
        json!({
            "nodes": nodes,
            "loss_millionths": loss.millionths(),
            "runs": settings.len(),
            "what": what,
            "number": number,
            "target": target,
            "met": met,
        })
    };
    context.print(text, value)
}

/// Formats a target and whether it was met.
fn format_target(target: Option<String>, met: Option<bool>) -> String {
    match (target, met) {
        (Some(target), Some(true)) => format!("  target {target}: met"),
        (Some(target), _) => format!("  target {target}: MISSED"),
        (None, _) => String::new(),
    }
}

fn percent(loss: Chance) -> String {
    format!("{} %", loss.millionths() / 10_000)
}

/// The default number of endpoints per node for the `join` benchmark.
const JOINED_ENDPOINTS: usize = 1_000;
/// The default number of endpoints per node for the `memory` benchmark.
const HELD_ENDPOINTS: usize = 100_000;
/// The number of endpoints from which the `JOIN_BYTES` target applies.
const MILLION: u64 = 1_000_000;
/// The target for the bytes transferred per endpoint when a node joins.
const JOIN_BYTES: u64 = 20;
/// The target for the bytes of memory per endpoint.
const ENDPOINT_BYTES: u64 = 96;
/// The bandwidth target of the `churn` benchmark: the bytes per second that each node may send,
/// with 1,000 nodes and 5,000 endpoint changes per second.
const CHURN_BYTES: u64 = 1_000_000;
/// The duration of the partition in the `heal` benchmark.
const CUT: Duration = Duration::from_mins(2);
