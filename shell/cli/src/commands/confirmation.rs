//! Asks the user before a change that may be a mistake (`spec/commands.md`).

use super::flag;
use clap::{Arg, ArgMatches};
use pico_io::log;
use std::io::{self, IsTerminal as _};

/// The kind of the error for a change that the user has not confirmed.
pub(super) const DECLINED: io::ErrorKind = io::ErrorKind::Interrupted;

pub(super) fn confirmation_flag() -> Arg {
    flag(CONFIRMATION_ARG, "Accept side effects and unknown names without asking").short('y')
}

/// Returns whether the command has `--yes`, which it need not define.
pub(super) fn is_given(matches: &ArgMatches) -> bool {
    matches!(matches.try_get_one(CONFIRMATION_ARG), Ok(Some(true)))
}

/// Prints a warning, and fails unless the user continues or has passed `--yes`.
pub(super) fn require(warning: &str, matches: &ArgMatches) -> io::Result<()> {
    if is_given(matches) {
        return Ok(());
    }
    log::write_stderr(&format!("warning: {}", log::escape(warning)));
    ask()
}

/// Asks whether to continue despite the reasons that were just printed. Fails without a terminal.
pub(super) fn ask() -> io::Result<()> {
    if !is_interactive() {
        let why = "nothing was changed; to continue anyway, add --yes (confirmation_required)";
        return Err(io::Error::new(DECLINED, why));
    }
    if agrees_to("Continue?")? {
        Ok(())
    } else {
        Err(io::Error::new(DECLINED, "nothing was changed"))
    }
}

/// Returns whether a user can see and answer a question.
pub(super) fn is_interactive() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Asks a question whose default answer is no.
pub(super) fn agrees_to(question: &str) -> io::Result<bool> {
    let answer = log::prompt(&format!("{question} [y/N] "))?;
    Ok(matches!(&*answer.to_lowercase(), "y" | "yes"))
}

const CONFIRMATION_ARG: &str = "yes";
