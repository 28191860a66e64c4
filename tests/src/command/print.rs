//! Formats command output as text or JSON.

use super::{Context, Refusal};
use crate::check::Broken;
use serde_json::{Value, json};
use std::io::{self, Write as _};

/// The information needed to reproduce a failure.
#[derive(Clone, Debug)]
pub(super) struct Failure {
    pub(super) seed: u64,
    pub(super) revision: &'static str,
    /// The arguments without the program and the subcommand, such as `--seed 7 --faults off`.
    pub(super) words: String,
    /// The subcommand that reproduces the failure: `run`, or `replay` for a file.
    pub(super) verb: &'static str,
}

impl Failure {
    /// Returns the command that reproduces the failure.
    pub(super) fn again(&self) -> String {
        format!("pico-sim {} {}", self.verb, self.words)
    }

    /// Returns the `explain` command for the failure.
    pub(super) fn closer(&self) -> String {
        format!("pico-sim explain {}", self.words)
    }

    /// Formats an invariant violation as text, with the commands to replay and explain it.
    pub(super) fn text(&self, broken: &Broken) -> String {
        let Self { seed, revision, .. } = self;
        let (again, closer) = (self.again(), self.closer());
        format!(
            "seed {seed}, revision {revision}: {broken}\n  replay:  {again}\n  explain: {closer}"
        )
    }

    /// Formats a panic as text, with the command to replay it.
    pub(super) fn panicked(&self, why: &str) -> String {
        let Self { seed, revision, .. } = self;
        format!("seed {seed}, revision {revision}: {why}\n  replay:  {}", self.again())
    }

    /// Formats an invariant violation as a JSON object.
    pub(super) fn json(&self, broken: &Broken) -> Value {
        json!({
            "seed": self.seed,
            "revision": self.revision,
            "invariant": {
                "number": broken.invariant.number,
                "name": broken.invariant.name,
                "sentence": broken.invariant.sentence,
            },
            "at_s": seconds(broken.at),
            "request": broken.request,
            "detail": broken.detail,
            "replay": self.again(),
            "explain": self.closer(),
        })
    }
}

impl Context {
    /// Prints `value` if `--json` was given, and `text` otherwise.
    pub(super) fn say(
        &self,
        text: impl FnOnce() -> String,
        value: impl FnOnce() -> Value,
    ) -> Result<(), Refusal> {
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
