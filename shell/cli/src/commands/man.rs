//! `pico man`: generates man pages from the command definitions.

use super::cert::shell_quote_path;
use clap::{Arg, ArgMatches, Command, ValueHint};
use pico_io::sys::overwrite;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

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
    let mut built = pico.clone().disable_help_subcommand(true);
    built.build();
    check_existing_files(&built, folder)?;
    let written = fs::create_dir_all(folder).and_then(|()| clap_mangen::generate_to(pico, folder));
    written.map_err(|error| {
        io::Error::new(
            error.kind(),
            format!("{}: cannot write man pages: {error}", shell_quote_path(folder)),
        )
    })
}

/// Fails if another kind of file has the name of a page, as a second download of `pico` does.
fn check_existing_files(command: &Command, folder: &Path) -> io::Result<()> {
    let file = folder.join(clap_mangen::Man::new(command.clone()).get_filename());
    let is_page = |text: &str| text.starts_with(".ie ") && text.contains("\n.TH pico");
    overwrite::check(&file, "a man page of Pico", is_page)
        .map_err(|why| io::Error::new(why.kind(), format!("{}: {why}", shell_quote_path(&file))))?;
    command.get_subcommands().try_for_each(|command| check_existing_files(command, folder))
}

const FOLDER_ARG: &str = "folder";

const EXAMPLES: &str = "\
Examples:
  pico man ~/.local/share/man/man1 && man pico-server";
