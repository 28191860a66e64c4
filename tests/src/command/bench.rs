//! The `bench` command, which measures the simulator's speed or the gossip protocol's performance.

mod gossip;

use super::progress::with_progress;
use super::{CommandError, Context, Verdict};
use crate::bench::{Sample, Subject, measure, median};
use crate::case::{Chance, Span};
use crate::gossip::measure::Names;
use clap::{Args, ValueEnum};
use serde_json::json;
use std::num::NonZeroUsize;

/// Benchmarks the simulator, on one core, or the gossip protocol.
#[derive(Args)]
pub(super) struct Bench {
    /// The benchmark to run. Simulator speed: speed (the cases that have targets), gossip, load,
    /// swarm. Gossip performance: convergence, suspicion, detection, heal, join, memory, churn,
    /// slow-nodes, false-deaths, idle
    #[arg(long, default_value = "speed")]
    scenario: String,
    /// The numbers of nodes [default: 1 for load, 10,100 for gossip benchmarks]
    #[arg(long, value_delimiter = ',')]
    nodes: Option<Vec<usize>>,
    /// The numbers of agents, for load
    #[arg(long, value_delimiter = ',', default_value = "3,30,300")]
    agents: Vec<usize>,
    /// The request rates in requests per second, for load
    #[arg(long, value_delimiter = ',', default_value = "0,200")]
    rate: Vec<u64>,
    /// The number of seeds per run, for swarm
    #[arg(long, default_value_t = 20)]
    seeds: u64,
    /// The simulated duration of each run
    #[arg(long = "for", value_name = "SPAN", default_value = "60s")]
    lasts: Span,
    /// The number of runs; speed benchmarks report the median
    #[arg(long, default_value = "5")]
    runs: NonZeroUsize,
    /// The seed of the first run of a gossip benchmark; later runs use the following seeds
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// The initial number of endpoints per node [default: 1000 for join, 100000 for memory, 0 for
    /// churn]
    #[arg(long)]
    endpoints: Option<usize>,
    /// How endpoints are named, for join and memory
    #[arg(long, value_enum, default_value = "numbered")]
    names: NameStyle,
    /// The endpoint changes per second in the whole cluster, for churn
    #[arg(long, default_value_t = 500)]
    changes: u64,
    /// How long to observe the cluster, for slow-nodes, false-deaths and idle
    #[arg(long, value_name = "SPAN", default_value = "5m")]
    watch: Span,
    /// The packet loss rates between nodes, from 0 to 1, for gossip benchmarks
    #[arg(long, value_delimiter = ',', default_value = "0", value_parser = chance)]
    loss: Vec<Chance>,
    /// The one-way latency between nodes, for gossip benchmarks
    #[arg(long, value_name = "SPAN", default_value = "1ms")]
    latency: Span,
}

/// How the 20-byte endpoint names are generated.
#[derive(Clone, Copy, ValueEnum)]
enum NameStyle {
    /// Sequential numbers, so that consecutive names are nearly identical.
    Numbered,
    /// Random names that have almost nothing in common.
    Drawn,
}

impl Bench {
    pub(super) fn execute(self, context: &Context) -> Result<Verdict, CommandError> {
        let nodes = |usual: &[usize]| self.nodes.clone().unwrap_or_else(|| usual.to_vec());
        let (endpoints, changes, watch) = (self.endpoints, self.changes, self.watch.0);
        let names = match self.names {
            NameStyle::Numbered => Names::Numbered,
            NameStyle::Drawn => Names::Drawn,
        };
        let sizes = gossip::Sizes { endpoints, names, changes, watch };
        if let Some(what) = gossip::Scenario::of(&self.scenario, &sizes) {
            let nodes = nodes(&[10, 100]);
            let runs = self.runs.get() as u64;
            let seeds: Vec<u64> = (0..runs).map(|run| self.seed.wrapping_add(run)).collect();
            return gossip::execute(context, what, &nodes, &self.loss, self.latency, &seeds);
        }
        let usual: &[usize] = if self.scenario == "gossip" { &[10, 100] } else { &[1] };
        let subjects = self.subjects(&nodes(usual))?;
        if cfg!(debug_assertions) && !context.json {
            eprintln("this is a debug build: a release build is many times faster");
        }
        for subject in subjects {
            self.run_benchmark(context, subject)?;
        }
        Ok(Verdict::Held)
    }

    /// Returns the speed benchmarks to run, in order.
    fn subjects(&self, nodes: &[usize]) -> Result<Vec<Subject>, CommandError> {
        if self.lasts.0.is_zero() {
            return Err(CommandError::Usage("--for must be greater than 0".into()));
        }
        match self.scenario.as_str() {
            "speed" => Ok(SPEED_TARGETS.iter().map(|(subject, _)| *subject).collect()),
            "gossip" if nodes.iter().any(|nodes| *nodes < 2) => {
                Err(CommandError::Usage("--nodes must be at least 2 for a gossip benchmark".into()))
            }
            "gossip" => Ok(nodes.iter().map(|nodes| Subject::Gossip { nodes: *nodes }).collect()),
            "load" if self.agents.contains(&0) || nodes.contains(&0) => {
                Err(CommandError::Usage("--nodes and --agents must be at least 1".into()))
            }
            "load" => {
                let mut all = Vec::new();
                for nodes in nodes {
                    for agents in &self.agents {
                        let of = |rate: &u64| (*nodes, *agents, *rate);
                        all.extend(self.rate.iter().map(of));
                    }
                }
                let load = |(nodes, agents, rate)| Subject::Load { nodes, agents, rate };
                Ok(all.into_iter().map(load).collect())
            }
            "swarm" if self.seeds == 0 => {
                Err(CommandError::Usage("--seeds must be at least 1".into()))
            }
            "swarm" => Ok(vec![Subject::Swarm { seeds: self.seeds }]),
            other => Err(CommandError::Usage(format!(
                "unknown benchmark {other}; see `pico-sim bench --help`"
            ))),
        }
    }

    fn run_benchmark(&self, context: &Context, subject: Subject) -> Result<(), CommandError> {
        let samples = with_progress(|| measure(subject, self.lasts.0, self.runs.get()));
        let samples = samples.map_err(|void| CommandError::Usage(void.to_string()))?;
        let Some(sample) = median(samples) else { return Ok(()) };
        let (speed, events) = (sample.speed(), sample.events_per_s());
        let name = match subject {
            Subject::Gossip { nodes } => format!("{nodes} nodes that gossip"),
            Subject::Load { nodes, agents, rate } => {
                let nodes = if nodes == 1 { "1 node".into() } else { format!("{nodes} nodes") };
                format!("{nodes}, {agents} agents, {rate} requests/s")
            }
            Subject::Swarm { seeds } => format!("{seeds} swarm seeds"),
        };
        let target = target(subject, &sample);
        let text = || {
            let target = target.as_ref().map(|(what, met)| {
                let met = if *met { "met" } else { "MISSED" };
                format!("  target {what}: {met}")
            });
            let target = target.unwrap_or_default();
            format!("{name:34} {speed:9.1} simulated s/s {events:12.0} events/s{target}")
        };
        let value = || {
            let target = target.as_ref().map(|(what, met)| json!({ "what": what, "met": met }));
            json!({
                "name": name,
                "runs": self.runs.get(),
                "cpu_s": sample.cpu.as_secs_f64(),
                "simulated_s": sample.simulated.as_secs_f64(),
                "simulated_s_per_s": speed,
                "events": sample.events,
                "events_per_s": events,
                "answered": sample.answered,
                "target": target,
            })
        };
        context.print(text, value)
    }
}

/// Returns the description of a benchmark's speed target and whether the sample meets it.
fn target(subject: Subject, sample: &Sample) -> Option<(String, bool)> {
    if let Some((_, target)) = SPEED_TARGETS.iter().find(|(promised, _)| *promised == subject) {
        return Some((format!("{target} simulated s/s"), sample.speed() >= f64::from(*target)));
    }
    let Subject::Swarm { seeds } = subject else { return None };
    let each = sample.cpu.as_secs_f64() / f64::from(u32::try_from(seeds).ok()?);
    let night = each * NIGHT_SEEDS / NIGHT_CORES / 3_600.0;
    let what = format!("10,000 seeds in 8 h on 2 cores ({night:.2} h)");
    Some((what, night <= NIGHT_HOURS))
}

/// Parses a probability between 0 and 1, in the notation of case files.
fn chance(text: &str) -> Result<Chance, String> {
    serde_json::from_str(text).map_err(|_| "expected a number between 0 and 1".into())
}

fn eprintln(line: &str) {
    use std::io::Write as _;
    // Ignore errors when writing a hint.
    let _ = writeln!(std::io::stderr(), "pico-sim: {line}");
}

/// The simulator's speed targets, in simulated seconds per second of CPU time.
const SPEED_TARGETS: [(Subject, u32); 3] = [
    (Subject::Gossip { nodes: 100 }, 1_000),
    (Subject::Gossip { nodes: 1_000 }, 50),
    (Subject::Load { nodes: 5, agents: 10, rate: 200 }, 100),
];
const NIGHT_SEEDS: f64 = 10_000.0;
const NIGHT_CORES: f64 = 2.0;
const NIGHT_HOURS: f64 = 8.0;

#[cfg(test)]
mod tests {
    use super::*;
    use core::time::Duration;

    #[test]
    fn default_benchmark_measures_the_speed_targets() {
        #[derive(clap::Parser)]
        struct Cli {
            #[command(flatten)]
            bench: Bench,
        }
        let cli: Cli = clap::Parser::parse_from(["bench"]);
        let subjects = cli.bench.subjects(&[1]).expect("the default options are valid");
        assert_eq!(subjects, SPEED_TARGETS.map(|(subject, _)| subject));
        let slow = |simulated| Sample {
            cpu: Duration::from_secs(1),
            simulated: Duration::from_secs(simulated),
            events: 1,
            answered: 0,
        };
        let met = |at: usize, simulated| target(subjects[at], &slow(simulated));
        assert_eq!(met(0, 1_000), Some(("1000 simulated s/s".into(), true)));
        assert_eq!(met(1, 49), Some(("50 simulated s/s".into(), false)));
        assert_eq!(met(2, 100), Some(("100 simulated s/s".into(), true)));
    }
}
