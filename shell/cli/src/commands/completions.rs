//! `pico completions`: generates shell completion scripts.

use clap::builder::PossibleValuesParser;
use clap::{Arg, ArgMatches, Command, value_parser};
use clap_complete::{Shell, generate};
use pico_io::log::{self, Level};
use std::io;

pub(super) fn command() -> Command {
    let shell = Arg::new(SHELL_ARG)
        .value_name("SHELL")
        .value_parser(value_parser!(Shell))
        .ignore_case(true)
        .required(true)
        .help("Shell to generate the script for");
    Command::new("completions")
        .about("Print a shell completion script")
        .arg(shell)
        .after_help(EXAMPLES)
}

pub(super) fn run(matches: &ArgMatches, pico: &Command) -> io::Result<()> {
    if let Some(shell) = matches.get_one::<Shell>(SHELL_ARG) {
        let mut script = Vec::new();
        generate(*shell, &mut for_completion(pico), "pico", &mut script);
        log::write_stdout(&String::from_utf8_lossy(&script))?;
    }
    Ok(())
}

/// Returns a copy of the command for generating completions, without hidden flags and with the
/// possible values of each flag.
///
/// The real command accepts any value for these flags, so that the configuration loader can report
/// all errors at once.
fn for_completion(command: &Command) -> Command {
    let seen = |argument: &&Arg| !argument.is_hide_set();
    let arguments = command.get_arguments().filter(seen).cloned().map(|argument| {
        match argument.get_value_names() {
            Some([shape]) if !placeholder_keywords(shape).is_empty() => {
                let keywords = PossibleValuesParser::new(placeholder_keywords(shape));
                argument.value_parser(keywords)
            }
            Some(_) | None => argument,
        }
    });
    let about = command.get_about().cloned().unwrap_or_default();
    Command::new(command.get_name().to_owned())
        .about(about)
        .version(env!("CARGO_PKG_VERSION"))
        .allow_missing_positional(command.is_allow_missing_positional_set())
        .disable_help_flag(command.is_disable_help_flag_set())
        .args(arguments)
        .subcommands(
            command
                .get_subcommands()
                .filter(|subcommand| !subcommand.is_hide_set())
                .map(for_completion),
        )
}

/// Returns the keywords in a value placeholder, such as `off` in `NUMBER|off`. Keywords are the
/// lowercase alternatives.
fn placeholder_keywords(shape: &str) -> Vec<String> {
    match shape {
        "LEVEL" => Level::ALL.map(|level| level.name().to_owned()).into(),
        _ => shape
            .split('|')
            .filter(|word| shape.contains('|') && word.bytes().all(|b| b.is_ascii_lowercase()))
            .map(str::to_owned)
            .collect(),
    }
}

const SHELL_ARG: &str = "shell";

const EXAMPLES: &str = "\
Examples:
  pico completions bash > /etc/bash_completion.d/pico
  pico completions zsh > ~/.zfunc/_pico
  pico completions fish > ~/.config/fish/completions/pico.fish";
