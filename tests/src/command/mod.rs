//! The `pico-sim` command line.
//!
//! Commands simulate cases selected by seed, scenario or file, and print the results as text or,
//! with `--json`, as one JSON object per line. The exit code is 0 if all invariants held, 1 if an
//! invariant was violated, and 2, with a one-line error message, if the command could not be
//! executed.

mod attempt;
mod bench;
mod choose;
mod crash;
mod explain;
mod phases;
mod print;
mod progress;
mod rehearse;
mod report;
mod run;
mod shrink;
mod summary;
mod swarm;
mod verdict_totals;

use crate::case::CaseError;
use clap::{Parser, Subcommand};
use std::io::{self, ErrorKind, Write as _};
use std::process::ExitCode;

/// Simulates Pico clusters deterministically, with faults injected from a seed or a case file.
#[derive(Parser)]
#[command(name = "pico-sim", version, infer_subcommands = true, after_help = EXIT_CODES)]
struct Cli {
    #[command(subcommand)]
    command: Command,
    /// Print JSON, one object per line
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Subcommand)]
enum Command {
    /// Simulate the standard failures of a deployment, and tabulate failed requests and delays
    Rehearse(rehearse::Rehearse),
    /// Simulate one case and summarize its requests
    Run(run::Run),
    /// Simulate many seeds and report invariant violations
    Swarm(swarm::Swarm),
    /// The same as run
    Replay(run::Run),
    /// Minimize a failing case; exits with 1 if it has written a case that still fails
    Shrink(shrink::Shrink),
    /// Show the events that led to a violation, or trace one request
    Explain(explain::Explain),
    /// Write a run's timeline as a self-contained HTML page
    Report(report::Report),
    /// Benchmark the simulator or the gossip protocol
    Bench(bench::Bench),
    /// List the built-in scenarios
    Scenarios,
    /// Simulate a saved case and print its failure as one line of JSON
    #[command(hide = true)]
    Try(attempt::Attempt),
}

/// The settings shared by all commands.
struct Context {
    revision: &'static str,
    json: bool,
}

/// The result of a command that ran to completion.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Verdict {
    Held,
    Broken,
}

/// An error that prevents a command from running.
#[derive(Debug, thiserror::Error)]
enum CommandError {
    #[error("{0}")]
    Case(#[from] CaseError),
    #[error("{0}")]
    Usage(String),
    #[error("{0}")]
    Output(#[from] io::Error),
}

/// Parses the command line and runs the command. Every failure report includes `revision`.
pub fn main(revision: &'static str) -> ExitCode {
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(error) if error.use_stderr() => {
            // Keep clap's first paragraph, which includes the missing arguments, and drop the usage
            // text that follows it.
            let text = error.to_string();
            let lines = text.lines().map(str::trim).take_while(|line| !line.is_empty());
            let line = lines.collect::<Vec<_>>().join(" ");
            return print_error(line.strip_prefix("error: ").unwrap_or(&line));
        }
        Err(help) => {
            // Ignore write errors, such as a closed pipe, when printing help.
            let _ = help.print();
            return ExitCode::SUCCESS;
        }
    };
    let context = Context { revision, json: cli.json };
    let done = match cli.command {
        Command::Rehearse(rehearse) => rehearse.execute(&context),
        Command::Run(run) => run.execute(&context, "run"),
        Command::Swarm(swarm) => swarm.execute(&context),
        Command::Replay(run) => run.execute(&context, "replay"),
        Command::Shrink(shrink) => shrink.execute(&context),
        Command::Explain(explain) => explain.execute(&context),
        Command::Report(report) => report.execute(&context),
        Command::Bench(bench) => bench.execute(&context),
        Command::Try(attempt) => attempt.execute(&context),
        Command::Scenarios => run::scenarios(&context),
    };
    match done {
        Ok(Verdict::Held) => ExitCode::SUCCESS,
        Ok(Verdict::Broken) => ExitCode::FAILURE,
        // The reader closed the pipe, so exit without an error message.
        Err(CommandError::Output(error)) if error.kind() == ErrorKind::BrokenPipe => {
            ExitCode::from(EXIT_ERROR)
        }
        Err(error) => print_error(&error.to_string()),
    }
}

/// Prints an error message as one line on stderr and returns exit code 2.
fn print_error(why: &str) -> ExitCode {
    let line: Vec<_> = why
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .map(pico_io::parse::summary::shorten)
        .collect();
    let _ = writeln!(io::stderr(), "pico-sim: {}", line.join("; "));
    ExitCode::from(EXIT_ERROR)
}

const EXIT_CODES: &str = "Exit codes:
  0  All invariants held, and the bounds under the case's key `expect` are met
  1  An invariant is violated, or a bound is exceeded
  2  The command or a file is invalid";

/// The exit code of a command that could not be executed.
const EXIT_ERROR: u8 = 2;
