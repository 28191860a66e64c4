//! The `report` command, which renders a run as an HTML page.

use super::choose::Choice;
use super::print::Failure;
use super::progress::with_progress;
use super::summary::{self, pluralize};
use super::{CommandError, Context, Verdict, crash};
use crate::case::CaseError;
use crate::kernel::Trace;
use crate::report;
use crate::run::Run;
use clap::Args;
use pico_io::sys::overwrite;
use serde_json::json;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

/// Writes a run's timeline as a self-contained HTML page.
#[derive(Args)]
pub(super) struct Report {
    #[command(flatten)]
    choice: Choice,
    /// The HTML file to write
    #[arg(short, long, value_name = "FILE")]
    output: PathBuf,
}

impl Report {
    pub(super) fn execute(self, context: &Context) -> Result<Verdict, CommandError> {
        crash::install_hook(context.json);
        let case = self.choice.case(context)?;
        let path = self.output.display().to_string();
        let wrong = |error| CaseError::File { path: path.clone(), error };
        let is_report = |text: &str| text.contains("<title>pico-sim report</title>");
        overwrite::check(&self.output, "a report", is_report).map_err(wrong)?;
        let args = self.choice.args();
        let seed = case.seed;
        let failure = Failure { seed, revision: context.revision, args, subcommand: "run" };
        let play = || Run::play(case, Trace::recorded());
        let run = with_progress(|| crash::run_or_exit(&failure, play));
        let page = report::page(&run, &heading(&run), context.revision);
        fs::write(&self.output, &page).map_err(wrong)?;
        let violation = run.violation();
        let text = || {
            let outcomes = run.outcomes();
            let failed = outcomes.failed.len();
            let slow = outcomes.slower_than(Duration::from_secs(1));
            let verdict = match violation {
                Some(violation) => failure.text(violation),
                None => super::run::held(&run.case),
            };
            let noun = summary::noun(&run.case);
            format!(
                "{noun}s: {failed} failed, {slow} over 1 s\n{verdict}\nwrote the report to {path}"
            )
        };
        let value = || {
            let violation = violation.map(|violation| failure.json(violation));
            json!({ "seed": seed, "output": path, "bytes": page.len(), "broken": violation })
        };
        context.print(text, value)?;
        Ok(if violation.is_some() { Verdict::Broken } else { Verdict::Held })
    }
}

fn heading(run: &Run) -> report::Heading {
    let outcomes = run.outcomes();
    let failed = outcomes.failed.len();
    let all = pluralize(run.finished().count(), summary::noun(&run.case));
    let delays = outcomes.latency(100).map(|(longest, _)| {
        let slow = outcomes.slower_than(Duration::from_secs(1));
        let delay = if run.case.has_connections() { "setup time" } else { "delay" };
        format!("; {slow} waited for over 1 s, and the longest {delay} was {longest:.1?}")
    });
    report::Heading {
        deployment: summary::deployment(&run.case),
        results: format!("{failed} of {all} failed{}", delays.unwrap_or_default()),
        has_failures: failed > 0,
        held: super::run::guarantee(&run.case).into(),
    }
}
