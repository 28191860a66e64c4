//! The `rehearse` command, which simulates the standard failures of a deployment with many seeds.

use super::choose::{CaseOptions, parse_seeds};
use super::print::Failure;
use super::progress::Progress;
use super::{CommandError, Context, Verdict, crash};
use crate::case::{Case, StandardFailure};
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

/// The runs of one failure.
struct Row {
    name: String,
    options: CaseOptions,
    runs: Vec<Sample>,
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
        self.options.print_key_reports(&case, context)?;
        let mut rows = self.rows(&case);
        let mut jobs = Vec::new();
        for (index, row) in rows.iter().enumerate() {
            for seed in self.seeds.clone() {
                let failure = row.failure(seed, context);
                jobs.push((index, row.options.case(Some(seed))?, failure));
            }
        }
        for (index, sample) in self.simulate(&jobs) {
            rows[index].runs.push(sample);
        }
        for row in &mut rows {
            row.runs.sort_by_key(|run| run.seed);
        }
        if context.json {
            rows.iter().try_for_each(|row| context.print(String::new, || row.json(context)))?;
        } else {
            context.print(|| table(&case, &rows, context), || Value::Null)?;
        }
        let has_violation = rows.iter().any(|row| row.violations().next().is_some());
        Ok(if has_violation { Verdict::Broken } else { Verdict::Held })
    }

    /// Returns the selected failure or the case's own faults, or else all standard failures.
    fn rows(&self, case: &Case) -> Vec<Row> {
        let row = |failure: Option<StandardFailure>| Row {
            name: failure.map_or_else(|| "the case's faults".into(), StandardFailure::name),
            options: self.options.with_failure(failure),
            runs: Vec::new(),
        };
        if self.options.failure.is_some() || !case.faults.is_empty() {
            return vec![row(self.options.failure)];
        }
        StandardFailure::value_variants().iter().copied().map(Some).map(row).collect()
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

    fn line(&self) -> String {
        let counts = |[least, _, most]: [usize; 3]| range(&least.to_string(), &most.to_string());
        let [shortest, _, longest] = self.spread(|run| run.longest).map(|delay| {
            format!("{:.*}", if delay.as_secs() < 1 { 2 } else { 1 }, delay.as_secs_f64())
        });
        let worst = self.worst();
        let slowest = self.runs.iter().max_by_key(|run| run.longest).unwrap_or(worst);
        let seeds = if slowest.longest > worst.longest * 2 {
            format!("{}, {}", worst.seed, slowest.seed)
        } else {
            worst.seed.to_string()
        };
        let mark = match self.violations().count() {
            0 => String::new(),
            count => format!("  FAILS in {count} of {}", self.runs.len()),
        };
        format!(
            "{:18} {:>8} {:>12} {:>12} {:>16} {:>11}{mark}",
            self.name,
            self.spread(|run| run.requests)[1],
            counts(self.spread(|run| run.failed)),
            counts(self.spread(|run| run.slow)),
            range(&shortest, &longest) + " s",
            seeds,
        )
    }

    fn json(&self, context: &Context) -> Value {
        let named =
            |[min, median, max]: [Value; 3]| json!({ "min": min, "median": median, "max": max });
        let worst = self.worst();
        let failure = self.failure(worst.seed, context);
        json!({
            "failure": self.name,
            "seeds": self.runs.len(),
            "requests": self.spread(|run| run.requests)[1],
            "failed": named(self.spread(|run| run.failed).map(Value::from)),
            "over_1s": named(self.spread(|run| run.slow).map(Value::from)),
            "longest_s": named(self.spread(|run| run.longest).map(|it| it.as_secs_f64().into())),
            "worst_seed": worst.seed,
            "replay": failure.replay_command(),
            "held": worst.violation.is_none(),
            "broken": worst.violation.as_ref().map(|violation| failure.json(violation)),
        })
    }
}

fn range(least: &str, most: &str) -> String {
    if least == most { most.to_owned() } else { format!("{least} to {most}") }
}

fn table(case: &Case, rows: &[Row], context: &Context) -> String {
    let mut lines = vec![
        format!(
            "{}; each row covers {}\n",
            super::summary::deployment(case),
            super::summary::pluralize(rows[0].runs.len(), "seed")
        ),
        format!(
            "{:18} {:>8} {:>12} {:>12} {:>16} {:>11}",
            "failure", "requests", "failed", "over 1 s", "longest delay", "worst seed"
        ),
    ];
    lines.extend(rows.iter().map(Row::line));
    lines.push(String::new());
    let mut has_violation = false;
    for row in rows {
        let Sample { seed, violation: Some(violation), .. } = row.worst() else { continue };
        lines.push(format!("{}, {}", row.name, row.failure(*seed, context).text(violation)));
        has_violation = true;
    }
    if !has_violation {
        let worst = rows.iter().max_by_key(|row| (row.worst().failed, row.worst().longest));
        let commands = worst.map(|row| row.failure(row.worst().seed, context).replay_command());
        lines.extend(commands.map(|command| format!("to repeat the worst run: {command}")));
        let has_bounds = case.expect.has_bounds();
        lines.extend(has_bounds.then(|| "all expectations are met".into()));
    }
    lines.join("\n")
}

/// The most seeds of one failure. All cases are generated before the first run.
const SEEDS_MAX: u64 = 100_000;
