//! `pico config`: validates a configuration, prints its effective values, or prints the reference.

use super::{flag, option};
use crate::commands::table::Table;
use clap::builder::PossibleValuesParser;
use clap::{Arg, ArgMatches, Command, ValueHint};
use pico_io::config::{Kind, Refusal, Setting, reference};
use pico_io::log;
use pico_io::parse::suggest::format_alternatives;
use pico_io::run::Failure;
use serde_json::json;

/// Defines `pico config` and its subcommands.
pub(super) fn command() -> Command {
    let names = || PossibleValuesParser::new(Kind::ALL.iter().map(|kind| kind.name()));
    let file = Arg::new(FILE_ARG)
        .value_name("FILE")
        .value_hint(ValueHint::FilePath)
        .help("YAML configuration file to check")
        .required_unless_present(CONFIG_ARG);
    let config =
        Arg::new(CONFIG_ARG).long(CONFIG_ARG).value_name("FILE").value_hint(ValueHint::FilePath);
    let kind = option(
        FOR_ARG,
        "KIND",
        "Command that the file configures [default: detected from its keys]",
    )
    .value_parser(names())
    .ignore_case(true);
    let json = flag(JSON_ARG, "Print JSON");
    let show = Kind::ALL.iter().map(|kind| {
        Command::new(kind.name())
            .about(format!("Print the effective configuration of pico {}", kind.name()))
            .arg(json.clone())
            .args(kind.arguments())
            .after_help(kind.help_summary() + EXAMPLES)
            .after_long_help(EXAMPLES)
    });
    Command::new("config")
        .about("Validate a configuration file or print the effective configuration")
        .after_help(EXAMPLES)
        .subcommand_required(true)
        .subcommand(
            Command::new(CHECK_COMMAND)
                .about(
                    "Report all errors in a configuration file; exit with status 2 if there \
                        are any",
                )
                .after_help(EXAMPLES)
                .args([file, kind])
                .arg(config.clone().conflicts_with(FILE_ARG).help("The same as FILE")),
        )
        .subcommand(
            Command::new(SHOW_COMMAND)
                .about("Print the effective value of each key and its source")
                .after_help(EXAMPLES)
                .args_conflicts_with_subcommands(true)
                .arg(config.help("YAML configuration file; its keys determine the command"))
                .arg(json.clone())
                .subcommands(show),
        )
        .subcommand(
            Command::new(REFERENCE_COMMAND)
                .about("Print the reference of all configuration keys as Markdown")
                .after_help(EXAMPLES),
        )
}

pub(super) fn run(matches: &ArgMatches) -> Result<(), Failure> {
    let text = match matches.subcommand() {
        Some((CHECK_COMMAND, matches)) => check(matches)?,
        Some((SHOW_COMMAND, matches)) => show(matches)?,
        Some((REFERENCE_COMMAND, _)) => reference(),
        Some(_) | None => return Err(Refusal("expected check, show or reference".into()).into()),
    };
    log::write_stdout(&text)?;
    Ok(())
}

fn check(matches: &ArgMatches) -> Result<String, Refusal> {
    let file = matches.get_one::<String>(FILE_ARG).or_else(|| matches.get_one(CONFIG_ARG));
    let file = file.map(String::as_str).unwrap_or_default();
    let named = matches.get_one::<String>(FOR_ARG).and_then(|name| parse_kind(name));
    let kind = named.unwrap_or_else(|| Kind::detect(file));
    let settings = kind.load_settings(&matches_for_file(kind, file)?, true)?;
    settings.iter().for_each(warn_about_relative_paths);
    Ok(format!("{file}: valid configuration for pico {}", kind.name()))
}

/// Names each path that another working directory would break. The paths in an endpoints file or a
/// rules file start at that file's directory, so they need no warning of their own.
fn warn_about_relative_paths(setting: &Setting) {
    let Setting { key, from, paths, .. } = setting;
    for path in paths.iter().filter(|path| path.is_relative()) {
        let absolute = std::path::absolute(path).unwrap_or_else(|_| path.clone());
        log::write_stderr(&log::escape(&format!(
            "warning: {from}: {key}: {} is relative to the working directory; write {} to start \
             from any directory",
            path.display(),
            absolute.display()
        )));
    }
}

/// Returns the command line of `kind` that names only the configuration file.
pub(super) fn matches_for_file(kind: Kind, file: &str) -> Result<ArgMatches, Refusal> {
    let flags = Command::new(CHECK_COMMAND).args(kind.arguments());
    let given = flags.try_get_matches_from([CHECK_COMMAND, &format!("--config={file}")]);
    given.map_err(|error| Refusal(error.to_string()))
}

fn show(matches: &ArgMatches) -> Result<String, Refusal> {
    let named = matches.subcommand().and_then(|(name, rest)| Some((parse_kind(name)?, rest)));
    let (settings, matches) = if let Some((kind, matches)) = named {
        (kind.load_settings(matches, false)?, matches)
    } else if let Some(file) = matches.get_one::<String>(CONFIG_ARG) {
        let kind = Kind::detect(file);
        (kind.load_settings(&matches_for_file(kind, file)?, false)?, matches)
    } else {
        let names = format_alternatives(Kind::ALL.iter().map(|kind| kind.name()));
        return Err(Refusal(format!("expected {names}; see pico config show --help")));
    };
    if matches.get_flag(JSON_ARG) {
        let all = settings.iter().map(
            |Setting { key, value, from, .. }| json!({ "key": key, "value":value, "from": from }),
        );
        return Ok(serde_json::Value::Array(all.collect()).to_string());
    }
    let mut table = Table::new(&["KEY", "VALUE", "FROM"]);
    for Setting { key, value, from, .. } in settings {
        table.add_row([key, value, from]);
    }
    Ok(table.render(None))
}

fn parse_kind(name: &str) -> Option<Kind> {
    Kind::ALL.iter().copied().find(|kind| kind.name().eq_ignore_ascii_case(name))
}

const CHECK_COMMAND: &str = "check";
const SHOW_COMMAND: &str = "show";
const REFERENCE_COMMAND: &str = "reference";
const FILE_ARG: &str = "file";
const CONFIG_ARG: &str = "config";
const FOR_ARG: &str = "for";
const JSON_ARG: &str = "json";

const EXAMPLES: &str = "\
Examples:
  pico config check pico.yaml
      Report every error with its line and column
  pico config show server --config pico.yaml --workers 2
      Print the value and source of each key that the server would use
  pico config reference
      List every key with its environment variable, default and description";
