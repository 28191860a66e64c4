//! The `run`, `replay` and `scenarios` commands.

use super::choose::Choice;
use super::print::Failure;
use super::progress::with_progress;
use super::summary::{self, Summary};
use super::{CommandError, Context, Verdict, crash};
use crate::case::Case;
use crate::kernel::Trace;
use crate::scenario;
use clap::Args;
use serde_json::json;
use std::io::{self, Write as _};
use std::path::PathBuf;

/// Simulates one case and summarizes its requests.
#[derive(Args)]
pub(super) struct Run {
    #[command(flatten)]
    choice: Choice,
    /// Print every input and action of every state machine
    #[arg(long)]
    trace: bool,
    /// Print the case without simulating it
    #[arg(long)]
    show: bool,
    /// Save the case to a file
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
}

impl Run {
    /// `subcommand` is the name under which the command was called.
    pub(super) fn execute(
        self,
        context: &Context,
        subcommand: &'static str,
    ) -> Result<Verdict, CommandError> {
        let choice = self.choice;
        let case = choice.case(context)?;
        if choice.options.drops_expectations(choice.seed) && !context.json {
            // The note is only a hint, so ignore errors.
            let _ = writeln!(
                io::stderr(),
                "note: the options change the scenario, so its expectations do not apply"
            );
        }
        if let Some(output) = &self.output {
            case.save(output)?;
        }
        if self.show {
            let value =
                || serde_json::to_value(&case).expect("every case is representable in JSON");
            context.print(|| case.text().trim_end().to_owned(), value)?;
            return Ok(Verdict::Held);
        }
        let (seed, revision) = (case.seed, context.revision);
        let failure = Failure { seed, revision, args: choice.args(), subcommand };
        simulate(case, self.trace, &failure, context)
    }
}

fn simulate(
    case: Case,
    trace: bool,
    failure: &Failure,
    context: &Context,
) -> Result<Verdict, CommandError> {
    crash::install_hook(context.json);
    let recorder = if trace { Trace::recorded() } else { Trace::default() };
    let play = || crate::run::Run::play(case, recorder);
    let run = with_progress(|| crash::run_or_exit(failure, play));
    let mut out = io::stdout().lock();
    for line in run.world.trace().lines() {
        if context.json {
            writeln!(out, "{}", json!({ "trace": line }))?;
        } else {
            writeln!(out, "{line}")?;
        }
    }
    drop(out);
    let summary = Summary::of(&run);
    let text = || {
        let verdict = match run.violation() {
            Some(violation) if trace && !violation.dump.is_empty() => {
                format!("{}\n  debug data: {}", failure.text(violation), violation.dump)
            }
            Some(violation) => failure.text(violation),
            None if run.case.expect.has_bounds() => {
                format!("all expectations are met\n{}", held(&run.case))
            }
            None => held(&run.case),
        };
        let heading = run.case.is_deployment().then(|| summary::deployment(&run.case) + "\n");
        format!("{}{}\n{verdict}", heading.unwrap_or_default(), summary.text())
    };
    let value = || {
        let mut value = summary.json();
        value["seed"] = failure.seed.into();
        value["revision"] = failure.revision.into();
        value["held"] = run.violation().is_none().into();
        value["broken"] = run.violation().map(|violation| failure.json(violation)).into();
        value
    };
    context.print(text, value)?;
    Ok(if run.violation().is_some() { Verdict::Broken } else { Verdict::Held })
}

/// Returns the last line about a run without a violation.
pub(super) fn held(case: &Case) -> String {
    format!("seed {}: {}", case.seed, guarantee(case))
}

/// Describes which invariants held in a run without a violation.
pub(super) const fn guarantee(case: &Case) -> &'static str {
    if case.is_deployment() {
        "no request was corrupted, misrouted or wrongly repeated"
    } else {
        "all invariants held"
    }
}

/// Prints the name and description of each built-in scenario.
pub(super) fn scenarios(context: &Context) -> Result<Verdict, CommandError> {
    for scenario in scenario::ALL {
        let text = || format!("{:16} {}", scenario.name, scenario.description);
        let value = || json!({ "name": scenario.name, "sentence": scenario.description });
        context.print(text, value)?;
    }
    Ok(Verdict::Held)
}
