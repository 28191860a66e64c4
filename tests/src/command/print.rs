//! Formats command output as text or JSON.

use super::{CommandError, Context};
use crate::check::Violation;
use serde_json::{Value, json};
use std::io::{self, Write as _};

/// The information needed to reproduce a failure.
#[derive(Clone, Debug)]
pub(super) struct Failure {
    pub(super) seed: u64,
    pub(super) revision: &'static str,
    /// The arguments without the program and the subcommand, such as `--seed 7 --faults off`.
    pub(super) args: String,
    /// The subcommand that reproduces the failure: `run`, or `replay` for a file.
    pub(super) subcommand: &'static str,
}

impl Failure {
    /// Returns the command that reproduces the failure.
    pub(super) fn replay_command(&self) -> String {
        format!("pico-sim {} {}", self.subcommand, self.args)
    }

    /// Returns the `explain` command for the failure.
    pub(super) fn explain_command(&self) -> String {
        format!("pico-sim explain {}", self.args)
    }

    /// Formats an invariant violation as text, with the commands to replay and explain it.
    pub(super) fn text(&self, violation: &Violation) -> String {
        let Self { seed, revision, .. } = self;
        let (replay, explain) = (self.replay_command(), self.explain_command());
        format!(
            "seed {seed}, revision {revision}: {violation}\n  replay:  {replay}\n  explain: {explain}"
        )
    }

    /// Formats a panic as text, with the command to replay it.
    pub(super) fn panicked(&self, why: &str) -> String {
        let Self { seed, revision, .. } = self;
        format!("seed {seed}, revision {revision}: {why}\n  replay:  {}", self.replay_command())
    }

    /// Formats an invariant violation as a JSON object.
    pub(super) fn json(&self, violation: &Violation) -> Value {
        json!({
            "seed": self.seed,
            "revision": self.revision,
            "invariant": {
                "number": violation.invariant.number,
                "name": violation.invariant.name,
                "sentence": violation.invariant.description,
            },
            "at_s": seconds(violation.at),
            "request": violation.request,
            "detail": violation.detail,
            "replay": self.replay_command(),
            "explain": self.explain_command(),
        })
    }
}

impl Context {
    /// Prints `value` if `--json` was given, and `text` otherwise.
    pub(super) fn print(
        &self,
        text: impl FnOnce() -> String,
        value: impl FnOnce() -> Value,
    ) -> Result<(), CommandError> {
        let mut out = io::stdout().lock();
        if self.json {
            writeln!(out, "{}", value())?;
        } else {
            writeln!(out, "{}", text())?;
        }
        Ok(out.flush()?)
    }
}

/// Converts a simulated instant to seconds since the start of the run.
pub(super) fn seconds(at: pico_core::Instant) -> f64 {
    at.since(pico_core::Instant::ZERO).as_secs_f64()
}
