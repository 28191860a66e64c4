//! The `rehearse` command, which simulates the standard failures of a deployment with many seeds.

use super::choose::{CaseOptions, parse_seeds};
use super::print::Failure;
use super::progress::Progress;
use super::{CommandError, Context, Verdict, crash};
use crate::case::{Case, Expect, Sessions, StandardFailure};
use crate::check::Violation;
use crate::kernel::Trace;
use crate::run::Run;
use clap::{Args, ValueEnum as _};
use core::ops::Range;
use core::time::Duration;
use serde_json::{Value, json};
use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::thread;

/// Simulates the standard failures, and prints one row for each.
#[derive(Args)]
pub(super) struct Rehearse {
    /// The range of seeds for each failure: 0..10 excludes the end, 1..=9 includes it, and 3 is one seed
    #[arg(long, alias = "seed", default_value = "0..12", value_parser = parse_seeds)]
    #[arg(allow_hyphen_values = true)]
    seeds: Range<u64>,
    /// The number of threads; does not affect the results [default: one per core]
    #[arg(long)]
    jobs: Option<NonZeroUsize>,
    #[command(flatten)]
    options: CaseOptions,
}

/// The runs of one failure with one load.
struct Row {
    options: CaseOptions,
    /// Whether the bounds of `expect` apply, which are meant for the case's own load.
    has_expectations: bool,
    runs: Vec<Sample>,
}

/// The runs of one failure with the case's load, and with each kind of session in its place.
struct Rows {
    name: String,
    load: Row,
    websockets: Row,
    forwards: Row,
}

/// What the clients of one run have seen.
struct Sample {
    seed: u64,
    requests: u64,
    failed: usize,
    /// The number of requests that took longer than a second.
    slow: usize,
    longest: Duration,
    violation: Option<Violation>,
}

impl Rehearse {
    pub(super) fn execute(mut self, context: &Context) -> Result<Verdict, CommandError> {
        crash::install_hook(context.json);
        self.options.deployment = true;
        let case = self.options.case(Some(self.seeds.start))?;
        if case.load.every.0.is_zero() {
            return Err(CommandError::Usage(
                "a rehearsal needs a steady load; set load.every".into(),
            ));
        }
        if !self.options.generates_faults() {
            case.check_load_covers_faults().map_err(CommandError::Usage)?;
        }
        if self.seeds.end - self.seeds.start > SEEDS_MAX {
            return Err(CommandError::Usage(format!(
                "--seeds: expected at most {SEEDS_MAX} seeds"
            )));
        }
        let failures = self.failures(&case);
        if failures.len() == 1 {
            self.options.check_rollout(&case)?;
        }
        self.options.print_key_reports(&case, context)?;
        let mut all: Vec<_> = failures.into_iter().map(|it| Rows::new(&self.options, it)).collect();
        let mut rows: Vec<&mut Row> = all.iter_mut().flat_map(Rows::each_mut).collect();
        let mut jobs = Vec::new();
        for (index, row) in rows.iter().enumerate() {
            for seed in self.seeds.clone() {
                let mut case = row.options.case(Some(seed))?;
                if !row.has_expectations {
                    case.expect = Expect::default();
                }
                jobs.push((index, case, row.failure(seed, context)));
            }
        }
        for (index, sample) in self.simulate(&jobs) {
            rows[index].runs.push(sample);
        }
        for row in rows {
            row.runs.sort_by_key(|run| run.seed);
        }
        if context.json {
            all.iter().try_for_each(|rows| context.print(String::new, || rows.json(context)))?;
        } else {
            context.print(|| table(&case, &all, context), || Value::Null)?;
        }
        let has_violation = all.iter().any(|rows| rows.broken().is_some());
        Ok(if has_violation { Verdict::Broken } else { Verdict::Held })
    }

    /// Returns the selected failure, `None` for the case's own faults, or else all standard failures.
    fn failures(&self, case: &Case) -> Vec<Option<StandardFailure>> {
        if self.options.failure.is_some() || !case.faults.is_empty() {
            return vec![self.options.failure];
        }
        StandardFailure::value_variants().iter().copied().map(Some).collect()
    }

    fn simulate(&self, jobs: &[(usize, Case, Failure)]) -> Vec<(usize, Sample)> {
        let threads = self.jobs.or_else(|| thread::available_parallelism().ok());
        let next = AtomicUsize::new(0);
        let (sender, results) = mpsc::channel();
        thread::scope(|scope| {
            for _ in 0..threads.map_or(1, NonZeroUsize::get) {
                let sender = sender.clone();
                let next = &next;
                scope.spawn(move || {
                    while let Some((row, case, failure)) =
                        jobs.get(next.fetch_add(1, Ordering::Relaxed))
                    {
                        let play = || Sample::of(&Run::play(case.clone(), Trace::default()));
                        let sample = crash::run_or_exit(failure, play);
                        sender.send((*row, sample)).expect("the receiver outlives the threads");
                    }
                });
            }
            drop(sender);
            let mut progress = Progress::new();
            let mut samples = Vec::new();
            for sample in results {
                samples.push(sample);
                progress.show(|_| format!("{} of {} runs", samples.len(), jobs.len()));
            }
            progress.clear();
            samples
        })
    }
}

impl Sample {
    fn of(run: &Run) -> Self {
        let outcomes = run.outcomes();
        Self {
            seed: run.case.seed,
            requests: run.case.load.requests + run.case.load.late,
            failed: outcomes.failed.len(),
            slow: outcomes.slower_than(Duration::from_secs(1)),
            longest: outcomes.latency(100).map(|(latency, _)| latency).unwrap_or_default(),
            violation: run.violation().cloned(),
        }
    }
}

impl Row {
    /// Returns the run with a violation, or else with the most failures and the longest delay.
    fn worst(&self) -> &Sample {
        let badness = |run: &&Sample| (run.violation.is_some(), run.failed, run.longest);
        self.runs.iter().rev().max_by_key(badness).expect("the range of seeds is not empty")
    }

    fn violations(&self) -> impl Iterator<Item = &Violation> {
        self.runs.iter().filter_map(|run| run.violation.as_ref())
    }

    /// Returns the least, the median and the greatest value among the runs.
    fn spread<T: Ord + Copy>(&self, value: impl Fn(&Sample) -> T) -> [T; 3] {
        let mut values: Vec<T> = self.runs.iter().map(value).collect();
        values.sort_unstable();
        [0, values.len() / 2, values.len() - 1].map(|index| values[index])
    }

    fn failure(&self, seed: u64, context: &Context) -> Failure {
        let args = format!("--seed {seed}{}", self.options.args());
        Failure { seed, revision: context.revision, args, subcommand: "run" }
    }

    fn counts(&self, count: impl Fn(&Sample) -> usize) -> String {
        let [least, _, most] = self.spread(count);
        range(&least.to_string(), &most.to_string())
    }

    fn json<T: Ord + Copy>(&self, value: impl Fn(&Sample) -> T, to: impl Fn(T) -> Value) -> Value {
        let [min, median, max] = self.spread(value).map(to);
        json!({ "min": min, "median": median, "max": max })
    }
}

impl Rows {
    fn new(options: &CaseOptions, failure: Option<StandardFailure>) -> Self {
        let row = |sessions: Option<Sessions>| {
            let mut options = options.with_failure(failure);
            options.sessions = sessions.or(options.sessions);
            Row { options, has_expectations: sessions.is_none(), runs: Vec::new() }
        };
        Self {
            name: failure.map_or_else(|| "the case's faults".into(), StandardFailure::name),
            load: row(None),
            websockets: row(Some(Sessions::Websocket)),
            forwards: row(Some(Sessions::Forward)),
        }
    }

    const fn each_mut(&mut self) -> [&mut Row; 3] {
        [&mut self.load, &mut self.websockets, &mut self.forwards]
    }

    /// Returns the first of the rows that has a run with a violation.
    fn broken(&self) -> Option<&Row> {
        let rows = [&self.load, &self.websockets, &self.forwards];
        rows.into_iter().find(|row| row.violations().next().is_some())
    }

    fn line(&self) -> String {
        let row = &self.load;
        let [shortest, _, longest] = row.spread(|run| run.longest).map(|delay| {
            format!("{:.*}", if delay.as_secs() < 1 { 2 } else { 1 }, delay.as_secs_f64())
        });
        let worst = row.worst();
        let slowest = row.runs.iter().max_by_key(|run| run.longest).unwrap_or(worst);
        let seeds = if slowest.longest > worst.longest * 2 {
            format!("{}, {}", worst.seed, slowest.seed)
        } else {
            worst.seed.to_string()
        };
        let mark = self.broken().map(|broken| {
            format!("  FAILS in {} of {}", broken.violations().count(), broken.runs.len())
        });
        let line = columns([
            &self.name,
            &row.spread(|run| run.requests)[1].to_string(),
            &row.counts(|run| run.failed),
            &row.counts(|run| run.slow),
            &(range(&shortest, &longest) + " s"),
            &seeds,
            &self.websockets.counts(|run| run.failed),
            &self.forwards.counts(|run| run.failed),
        ]);
        line + &mark.unwrap_or_default()
    }

    fn json(&self, context: &Context) -> Value {
        let row = &self.load;
        let worst_row = self.broken().unwrap_or(row);
        let worst = worst_row.worst();
        let failure = worst_row.failure(worst.seed, context);
        json!({
            "failure": self.name,
            "seeds": row.runs.len(),
            "requests": row.spread(|run| run.requests)[1],
            "failed": row.json(|run| run.failed, Value::from),
            "over_1s": row.json(|run| run.slow, Value::from),
            "longest_s": row.json(|run| run.longest, |delay| delay.as_secs_f64().into()),
            "sessions": self.websockets.worst().requests,
            "websockets_cut": self.websockets.json(|run| run.failed, Value::from),
            "forwards_cut": self.forwards.json(|run| run.failed, Value::from),
            "worst_seed": worst.seed,
            "replay": failure.replay_command(),
            "held": worst.violation.is_none(),
            "broken": worst.violation.as_ref().map(|violation| failure.json(violation)),
        })
    }
}

fn columns(cells: [&str; 8]) -> String {
    let [name, requests, failed, slow, longest, seeds, websockets, forwards] = cells;
    format!(
        "{name:17} {requests:>8} {failed:>11} {slow:>11} {longest:>16} {seeds:>11} {websockets:>15} {forwards:>13}"
    )
}

fn range(least: &str, most: &str) -> String {
    if least == most { most.to_owned() } else { format!("{least} to {most}") }
}

fn table(case: &Case, all: &[Rows], context: &Context) -> String {
    let noun = if case.has_connections() { "opened" } else { "requests" };
    let mut lines = vec![
        format!(
            "{}; each row covers {}\n",
            super::summary::deployment(case),
            super::summary::pluralize(all[0].load.runs.len(), "seed")
        ),
        columns([
            "failure",
            noun,
            "failed",
            "over 1 s",
            "longest delay",
            "worst seed",
            "WebSockets cut",
            "forwards cut",
        ]),
    ];
    lines.extend(all.iter().map(Rows::line));
    lines.push(format!(
        "\nthe last two columns are for {} open connections, with --sessions websocket and --sessions forward",
        all[0].websockets.worst().requests
    ));
    let mut has_violation = false;
    for rows in all {
        let Some(row) = rows.broken() else { continue };
        let Sample { seed, violation: Some(violation), .. } = row.worst() else { continue };
        lines.push(format!("{}, {}", rows.name, row.failure(*seed, context).text(violation)));
        has_violation = true;
    }
    if !has_violation {
        let rows = all.iter().map(|rows| &rows.load);
        let worst = rows.max_by_key(|row| (row.worst().failed, row.worst().longest));
        let commands = worst.map(|row| row.failure(row.worst().seed, context).replay_command());
        lines.extend(commands.map(|command| format!("to repeat the worst run: {command}")));
        let has_bounds = case.expect.has_bounds();
        lines.extend(has_bounds.then(|| "all expectations are met".into()));
    }
    lines.join("\n")
}

/// The most seeds of one failure. All cases are generated before the first run.
const SEEDS_MAX: u64 = 100_000;
