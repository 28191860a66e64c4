//! The hidden `try` command. `shrink` uses it to run each candidate case in a child process, so
//! that a panic terminates only the child.

use super::{CommandError, Context, Verdict, summary};
use crate::actors::Client;
use crate::case::{Case, Role};
use crate::check::EXPECTATION;
use crate::kernel::Trace;
use crate::run::Run;
use clap::Args;
use serde::{Deserialize, Serialize};
use std::io::{self, Write as _};
use std::panic;
use std::path::{Path, PathBuf};
use std::process::{self, Command, Stdio};

/// Simulates a case and prints its failure.
#[derive(Args)]
pub(super) struct Attempt {
    /// The case file
    file: PathBuf,
}

/// The signature of a failure, which `shrink` must preserve.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum FailureSignature {
    /// The case does not fail.
    Not,
    /// The case violates an invariant.
    Breaks {
        /// The number of the violated invariant.
        invariant: u8,
        /// The outcome of the affected request, or the key of the expectation, if there is one.
        end: Option<String>,
        /// The simulated time of the violation, in nanoseconds.
        at: u64,
    },
    /// The case causes a panic.
    Panics {
        /// The source file and line of the panic.
        place: String,
        /// The panic message.
        why: String,
    },
}

impl FailureSignature {
    /// Returns whether both failures are the same, ignoring when they occur.
    pub(super) fn matches(&self, other: &Self) -> bool {
        match (self, other) {
            (
                Self::Breaks { invariant, end, .. },
                Self::Breaks { invariant: like, end: so, .. },
            ) => invariant == like && end == so,
            (Self::Panics { place, .. }, Self::Panics { place: like, .. }) => place == like,
            (Self::Not, Self::Not) => true,
            (Self::Not | Self::Breaks { .. } | Self::Panics { .. }, _) => false,
        }
    }

    /// Writes the case to the file `scratch`, runs it in a child process and returns its failure.
    pub(super) fn of(case: &Case, scratch: &Path) -> Result<Self, CommandError> {
        case.save(scratch)?;
        let mut child = Command::new(std::env::current_exe()?);
        child.arg("try").arg(scratch).stdin(Stdio::null()).stderr(Stdio::null());
        let output = child.output()?;
        serde_json::from_slice(&output.stdout).map_err(|_| {
            let how = output.status;
            CommandError::Usage(format!(
                "cannot shrink: the child process for a candidate case gave no result ({how})"
            ))
        })
    }
}

impl Attempt {
    pub(super) fn execute(self, _: &Context) -> Result<Verdict, CommandError> {
        panic::set_hook(Box::new(|info| {
            let place = info.location().map(|at| format!("{}:{}", at.file(), at.line()));
            let why = info.payload_as_str().unwrap_or_default().to_owned();
            print_result(&FailureSignature::Panics { place: place.unwrap_or_default(), why });
            process::exit(1);
        }));
        let run = Run::play(Case::load(&self.file)?, Trace::default());
        print_result(&signature(&run));
        Ok(if run.violation().is_some() { Verdict::Broken } else { Verdict::Held })
    }
}

fn signature(run: &Run) -> FailureSignature {
    let Some(violation) = run.violation() else { return FailureSignature::Not };
    let clients = run.instances.of(Role::Client).flat_map(|instance| &instance.machines);
    let mut records = clients.flat_map(|machine| run.world.host::<Client>(*machine).records());
    let record = records.find(|record| Some(record.id) == violation.request);
    let end = if violation.invariant.number == EXPECTATION {
        Some(violation.invariant.name.to_owned())
    } else {
        record.map(|record| summary::end(&record.outcome))
    };
    FailureSignature::Breaks {
        invariant: violation.invariant.number,
        end,
        at: violation.at.as_nanos(),
    }
}

fn print_result(fails: &FailureSignature) {
    let text = serde_json::to_string(fails).expect("a failure is representable in JSON");
    // Ignore write errors: they mean that the parent process no longer reads the result.
    let _ = writeln!(io::stdout(), "{text}");
}
