//! The `explain` command.

use super::choose::Choice;
use super::print::Failure;
use super::progress::with_progress;
use super::{CommandError, Context, Verdict, crash};
use crate::explain::{Explanation, Unexplained};
use crate::kernel::Trace;
use crate::run::Run;
use clap::Args;
use serde_json::json;

/// Shows the events that led to an invariant violation, or traces one request.
#[derive(Args)]
pub(super) struct Explain {
    #[command(flatten)]
    choice: Choice,
    /// The ID of the request or connection to trace
    #[arg(long, alias = "connection", value_name = "NUMBER")]
    request: Option<u64>,
}

impl Explain {
    pub(super) fn execute(self, context: &Context) -> Result<Verdict, CommandError> {
        crash::install_hook(context.json);
        let case = self.choice.case(context)?;
        let args = self.choice.args();
        let failure =
            Failure { seed: case.seed, revision: context.revision, args, subcommand: "run" };
        let play = || Run::play(case, Trace::recorded());
        let run = with_progress(|| crash::run_or_exit(&failure, play));
        let explanation = match Explanation::of(&run, self.request) {
            Ok(explanation) => explanation,
            Err(why @ Unexplained::Held) => {
                context.print(|| why.to_string(), || json!({ "held": true }))?;
                return Ok(Verdict::Held);
            }
            Err(why @ Unexplained::NoRequest(_)) => {
                return Err(CommandError::Usage(why.to_string()));
            }
        };
        context.print(|| explanation.text(), || explanation.json())?;
        Ok(if run.violation().is_some() { Verdict::Broken } else { Verdict::Held })
    }
}
