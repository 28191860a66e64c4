//! The commands that call the management API (`spec/commands.md`).

mod access_changes;
pub(super) mod audit;
mod backup;
mod backup_file;
mod credential;
mod domain;
mod node;
mod output;
pub(super) mod port;
pub(super) mod requests;
mod rule;
mod tenant;
mod usage;

use super::admin::{self, Session};
use super::{confirmation, flag, option, short_name};
use clap::builder::NonEmptyStringValueParser;
use clap::{Arg, ArgMatches, Command};
use pico_core::internal::management::parse_tenant_name;
use pico_io::config::parse_count;
use pico_io::run::Failure;
use pico_io::sys::platform::Platform;
use serde_json::Value;

pub(super) fn commands() -> impl Iterator<Item = Command> {
    let objects = [tenant::command(), credential::command(), rule::command(), domain::command()];
    let others = [port::command(), node::command(), usage::command()];
    objects.into_iter().chain(others).chain(backup::commands())
}

/// Runs one of the [`commands`].
pub(super) fn run<P: Platform>(name: &str, matches: &ArgMatches) -> Result<(), Failure> {
    let (action, matches) = matches.subcommand().unwrap_or(("", matches));
    if name == "restore" && matches.get_flag("check") {
        return backup::check(matches);
    }
    let session = &mut Session::open::<P>(matches)?;
    session.is_confirmed = confirmation::is_given(matches);
    session.checks_names = true;
    match name {
        "tenant" => tenant::run(action, matches, session),
        "credential" => credential::run(action, matches, session),
        "rule" => rule::run(action, matches, session),
        "domain" => domain::run(action, matches, session),
        "port" => port::run(action, matches, session),
        "node" => node::run(action, matches, session),
        "usage" => usage::run(matches, session),
        "backup" => backup::save(matches, session),
        _ => backup::restore(matches, session),
    }
}

/// Defines the command for a type of object, whose subcommands share the notes in `help`.
fn command_group(
    (name, about): (&'static str, &'static str),
    help: &'static str,
    actions: impl IntoIterator<Item = Command>,
) -> Command {
    let actions =
        actions.into_iter().map(|action| super::move_notes_to_long_help(action.after_help(help)));
    let group = Command::new(name).alias(format!("{name}s")).about(about).after_help(help);
    group.subcommand_required(true).subcommands(actions)
}

/// Defines a command that calls a node.
fn api_command(
    name: &'static str,
    about: &'static str,
    arguments: impl IntoIterator<Item = Arg>,
) -> Command {
    let synonyms = SYNONYMS.into_iter().find(|all| all.contains(&name)).unwrap_or_default();
    Command::new(name)
        .about(about)
        .aliases(synonyms.iter().filter(|synonym| **synonym != name))
        .args(arguments)
        .arg(flag("json", "Print the result as JSON"))
        .next_help_heading("Connection")
        .args(admin::arguments().map(|argument| argument.hide_short_help(true)))
}

/// Defines the flag with which a new or recovered tenant takes over names that are in use.
pub(super) fn adopt_flag() -> Arg {
    flag("adopt", "Give NAME and NAME-* to the tenant even if they are in use")
}

/// Adds [`adopt_flag`] to a request body, if it is set.
pub(super) fn with_adopt(mut body: Value, matches: &ArgMatches) -> Value {
    if matches.get_flag("adopt") {
        body["adopt"] = true.into();
    }
    body
}

/// Defines a required positional argument.
fn positional_arg(id: &'static str, help: &'static str) -> Arg {
    let argument = Arg::new(id).value_name(id.to_uppercase()).required(true).help(help);
    argument.value_parser(NonEmptyStringValueParser::new())
}

fn tenant_filter_flag() -> Arg {
    option("tenant", "NAME", "Show only this tenant").value_parser(parse_tenant_name)
}

/// Defines the command that lists objects, each of which has one of `states`.
fn list_command(about: &'static str, selector: Arg, states: &[&'static str]) -> Command {
    let prefix = option("prefix", "TEXT", "Show only names that start with this text");
    let state = option("state", "STATE", "Show only this state").value_parser(states.to_vec());
    api_command("list", about, [selector, prefix, state, row_limit_flag()])
}

fn row_limit_flag() -> Arg {
    option("limit", "NUMBER", "Maximum number of rows [default: all]")
        .value_parser(|text: &str| parse_count(text, 1_000_000_000))
}

/// Returns the value of an argument, which the subcommand need not define.
pub(super) fn arg_value<'a>(matches: &'a ArgMatches, id: &str) -> Option<&'a str> {
    matches.try_get_one::<String>(id).ok().flatten().map(String::as_str)
}

/// Returns the full name of the endpoint in the argument `endpoint`.
fn endpoint_arg(matches: &ArgMatches, session: &mut Session) -> Option<String> {
    Some(short_name::for_object(session, arg_value(matches, "endpoint")?))
}

/// Returns the values of a repeatable flag.
fn flag_values<'a>(matches: &'a ArgMatches, id: &str) -> Vec<&'a str> {
    matches.get_many::<String>(id).unwrap_or_default().map(String::as_str).collect()
}

const SYNONYMS: [&[&str]; 5] = [
    &["create", "add"],
    &["list", "ls"],
    &["show", "get"],
    &["set", "update"],
    &["delete", "remove", "rm"],
];
