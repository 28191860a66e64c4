//! The `shrink` command, which finds the smallest case with the same failure.

use super::attempt::FailureSignature;
use super::choose::Choice;
use super::print::Failure;
use super::summary::pluralize;
use super::{CommandError, Context, Verdict};
use crate::case::{Case, CaseError};
use crate::check::Violation;
use crate::kernel::Trace;
use crate::run::Run;
use crate::shrink::shrink;
use clap::Args;
use pico_core::Instant;
use serde_json::json;
use std::io::{self, IsTerminal as _, Write as _};
use std::path::PathBuf;

/// Minimizes a failing case.
#[derive(Args)]
pub(super) struct Shrink {
    #[command(flatten)]
    choice: Choice,
    /// The file to write the minimized case to
    #[arg(short, long, value_name = "FILE")]
    output: PathBuf,
    /// The maximum number of candidate cases to try
    #[arg(long, default_value_t = 500)]
    budget: usize,
}

impl Shrink {
    pub(super) fn execute(self, context: &Context) -> Result<Verdict, CommandError> {
        let case = self.choice.case(context)?;
        let args = self.choice.args();
        let (seed, revision) = (case.seed, context.revision);
        let folder = self.output.parent().filter(|folder| !folder.as_os_str().is_empty());
        if let Some(Err(error)) = folder.map(std::fs::metadata) {
            let path = self.output.display().to_string();
            return Err(CaseError::File { path, error }.into());
        }
        Case::check_replaceable(&self.output)?;
        let scratch = Scratch(self.output.with_extension(format!("try-{}", std::process::id())));
        let found = FailureSignature::of(&case, &scratch.0)?;
        if found == FailureSignature::Not {
            let why = format!("{}, so there is nothing to shrink", super::run::held(&case));
            context.print(|| why.clone(), || json!({ "held": true, "seed": seed }))?;
            return Ok(Verdict::Held);
        }
        let size = describe_size(&case);
        let mut refused = None;
        let mut tried = 0;
        let mut fails = |case: &Case| {
            tried += 1;
            if io::stderr().is_terminal() {
                // Ignore errors when writing progress.
                let _ = write!(io::stderr(), "\r{tried} cases tried, {:40}", describe_size(case));
            }
            match FailureSignature::of(case, &scratch.0) {
                Ok(fails) => fails.matches(&found),
                Err(error) => {
                    refused.get_or_insert(error);
                    false
                }
            }
        };
        let case = heal_early(case, &found, &mut fails);
        let shrunk = shrink(case, self.budget, fails);
        if tried > 0 && io::stderr().is_terminal() {
            let _ = writeln!(io::stderr());
        }
        if let Some(error) = refused {
            return Err(error);
        }
        let path = self.output.display().to_string();
        std::fs::write(&self.output, shrunk.case.short_text())
            .map_err(|error| CaseError::File { path, error })?;
        let again = super::choose::quoted(&self.output.to_string_lossy());
        let failure = Failure { seed, revision, args: again, subcommand: "replay" };
        let failed = match &found {
            FailureSignature::Panics { why, place } => Failed::Panic(format!("{why} ({place})")),
            FailureSignature::Not | FailureSignature::Breaks { .. } => {
                let run = Run::play(shrunk.case.clone(), Trace::default());
                let gone = || {
                    CommandError::Usage(format!(
                        "cannot shrink {args}: the failure is not deterministic"
                    ))
                };
                Failed::Broken(run.violation().cloned().ok_or_else(gone)?)
            }
        };
        let text = || {
            let end = if shrunk.minimal { "no smaller case found" } else { "--budget exhausted" };
            let (small, tried) = (describe_size(&shrunk.case), shrunk.tried);
            let failed = match &failed {
                Failed::Broken(violation) => failure.text(violation),
                Failed::Panic(why) => failure.panicked(why),
            };
            format!("shrunk from {size} to {small}: {tried} cases tried, {end}\n{failed}")
        };
        let value = || {
            json!({
                "held": false,
                "output": self.output.to_string_lossy(),
                "tried": shrunk.tried,
                "minimal": shrunk.minimal,
                "case": shrunk.case,
                "broken": match &failed {
                    Failed::Broken(violation) => Some(failure.json(violation)),
                    Failed::Panic(_) => None,
                },
                "panic": match &failed {
                    Failed::Broken(_) => None,
                    Failed::Panic(why) => Some(why),
                },
            })
        };
        context.print(text, value)?;
        Ok(Verdict::Broken)
    }
}

/// The failure of the minimized case.
enum Failed {
    Broken(Violation),
    Panic(String),
}

/// The temporary file for candidate cases. It is removed on drop.
struct Scratch(PathBuf);

impl Drop for Scratch {
    fn drop(&mut self) {
        // Ignore errors: the file may never have been created.
        let _ = std::fs::remove_file(&self.0);
    }
}

/// Moves `heal` to just after the violation and drops later faults, if the case still fails then.
fn heal_early(case: Case, found: &FailureSignature, fails: &mut impl FnMut(&Case) -> bool) -> Case {
    let FailureSignature::Breaks { at, .. } = found else { return case };
    let end = Instant::from_nanos(*at).since(Instant::ZERO).as_secs() + 1;
    let mut short = case.clone();
    let faults = short.faults.len();
    short.faults.retain(|fault| fault.at().is_none_or(|at| at.0.as_secs() < end));
    let fits = short.set(&format!("heal={end}s")).is_ok();
    let shorter = short.heal < case.heal || short.faults.len() < faults;
    if fits && shorter && fails(&short) { short } else { case }
}

/// Describes the size of a case: its numbers of faults, requests and hosts.
fn describe_size(case: &Case) -> String {
    let requests = case.load.ids(false).count() + case.load.ids(true).count();
    let hosts = case.shape.hosts().len();
    let faults = pluralize(case.faults.len(), "fault");
    format!("{faults}, {}, {}", pluralize(requests, "request"), pluralize(hosts, "host"))
}
