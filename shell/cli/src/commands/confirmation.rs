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
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        let why = "nothing was changed; to continue anyway, add --yes (confirmation_required)";
        return Err(io::Error::new(DECLINED, why));
    }
    match &*log::prompt("Continue? [y/N] ")?.to_lowercase() {
        "y" | "yes" => Ok(()),
        _ => Err(io::Error::new(DECLINED, "nothing was changed")),
    }
}

const CONFIRMATION_ARG: &str = "yes";
