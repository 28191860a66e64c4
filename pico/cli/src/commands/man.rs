//! `pico man`: generates man pages from the command definitions.

use super::cert::shell_quote_path;
use clap::{Arg, ArgMatches, Command, ValueHint};
use std::fs;
use std::io;
use std::path::PathBuf;

pub(super) fn command() -> Command {
    let folder = Arg::new(FOLDER_ARG)
        .value_name("DIR")
        .value_hint(ValueHint::DirPath)
        .value_parser(super::creatable_path_parser())
        .required(true)
        .help("Directory to write the man pages to");
    Command::new("man")
        .about("Generate man pages for all commands")
        .arg(folder)
        .after_help(EXAMPLES)
}

pub(super) fn run(matches: &ArgMatches, pico: Command) -> io::Result<()> {
    let Some(folder) = matches.get_one::<PathBuf>(FOLDER_ARG) else { return Ok(()) };
    let written = fs::create_dir_all(folder).and_then(|()| clap_mangen::generate_to(pico, folder));
    written.map_err(|error| {
        io::Error::new(
            error.kind(),
            format!("{}: cannot write man pages: {error}", shell_quote_path(folder)),
        )
    })
}

const FOLDER_ARG: &str = "folder";

const EXAMPLES: &str = "\
Examples:
  pico man ~/.local/share/man/man1 && man pico-server";
