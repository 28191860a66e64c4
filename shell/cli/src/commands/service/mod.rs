//! `pico service`: runs a command at boot, under the system's service manager (`docs/service.md`).

mod account;
mod check;
mod control;
mod dropped;
mod install;
mod invocation;
mod launchd;
mod logs;
mod manager;
mod protection;
mod record;
mod reinstall;
#[cfg(windows)]
mod scm;
mod status;
mod step;
mod supervisor;
mod systemd;
mod windows;

pub(super) use account::is_root;
pub(super) use status::{
    installed_server_config, services_deriving_endpoints, services_using_profile,
};
pub(super) use step::write_world_readable;

use super::{creatable_path_parser, flag, option, path_parser};
use clap::{Arg, ArgAction, ArgMatches, Command, ValueHint};
use pico_io::config::Refusal;
use pico_io::run::Failure;
use pico_io::sys::platform::Platform;
use std::path::PathBuf;

/// Defines `pico service`.
pub(super) fn command() -> Command {
    let words = Arg::new(COMMAND_ARG)
        .value_name("COMMAND")
        .num_args(1..)
        .trailing_var_arg(true)
        .help("server, http, tcp, agent or forward, with its arguments [default: server]");
    let name = Arg::new(NAME_ARG).value_name("NAME");
    let install = Command::new("install")
        .about("Start a command now and at every boot, and restart it if it fails")
        .after_help(EXAMPLES)
        .after_long_help(format!("{NOTES}\n\n{EXAMPLES}"))
        .arg(words.clone())
        .arg(
            option(
                CONFIG_ARG,
                "FILE",
                "Run the server, agent or forwarder that this file configures",
            )
            .value_hint(ValueHint::FilePath)
            .conflicts_with(COMMAND_ARG),
        )
        .args(install_flags());
    let for_one = |command: &'static str, about: &'static str| {
        let name = name.clone().help("Name of the service; optional if there is only one");
        Command::new(command).about(about).arg(name).args(manager_flags())
    };
    let controls = [
        ("restart", "Check a service's configuration, and restart it with its stored command"),
        ("stop", "Stop a service until it is started again or the machine boots"),
        ("start", "Start a stopped service"),
        ("uninstall", "Stop and remove a service"),
    ]
    .map(|(command, about)| for_one(command, about).arg(dry_run_flag()));
    let lines = option(LINES_ARG, "NUMBER", "Number of recent lines to print").short('n');
    let logs = for_one("logs", "Print the log of a service")
        .alias("log")
        .arg(lines.value_parser(clap::value_parser!(usize)).default_value("100"))
        .arg(flag(FOLLOW_ARG, "Keep printing new lines").short('f'));
    let status = Command::new("status")
        .about("List the installed services, and whether their endpoints are online")
        .visible_alias("list")
        .arg(name.help("Show only this service, and exit with status 1 unless it is running"))
        .arg(flag(JSON_ARG, "Print JSON"))
        .args(manager_flags());
    let directory = Arg::new(DIRECTORY_ARG).value_parser(path_parser()).required(true);
    Command::new("service")
        .about("Run a server or an agent in the background, and at boot")
        .after_help(EXAMPLES)
        .subcommands([install, status, logs])
        .subcommands(controls)
        // Only service managers and Pico itself run the following commands.
        .subcommand(Command::new(RUN_COMMAND).hide(true).arg(directory))
        .subcommands(
            [CHECK_COMMAND, EXEC_COMMAND]
                .map(|name| Command::new(name).hide(true).arg(words.clone())),
        )
}

pub(super) fn run<P: Platform>(matches: &ArgMatches) -> Result<(), Failure> {
    let pico = || super::command(P::NAME);
    match matches.subcommand() {
        Some(("install", matches)) => install::install(matches, &pico()),
        Some(("restart", matches)) => control::restart(matches),
        Some(("stop", matches)) => control::stop(matches),
        Some(("start", matches)) => control::start(matches),
        Some(("uninstall", matches)) => control::uninstall(matches),
        Some(("logs", matches)) => logs::run(matches),
        Some(("status", matches)) => status::run(matches),
        Some((RUN_COMMAND, matches)) => {
            let directory = matches.get_one::<PathBuf>(DIRECTORY_ARG).cloned().unwrap_or_default();
            #[cfg(windows)]
            return Ok(scm::dispatch(directory)?);
            #[cfg(not(windows))]
            Ok(supervisor::run::<P>(&directory)?)
        }
        Some((CHECK_COMMAND, matches)) => {
            check::report(&invocation::parse(&pico(), &trailing_arguments(matches))?)
        }
        Some((EXEC_COMMAND, matches)) => {
            let matches = invocation::parse(&pico(), &trailing_arguments(matches))?;
            supervisor::drain_at_end_of_input()?;
            super::run::<P>(&matches)
        }
        Some(_) | None => {
            let why = "expected install, status, logs, restart, stop, start or uninstall";
            Err(Refusal(why.into()).into())
        }
    }
}

/// Returns the command line that follows the subcommand.
fn trailing_arguments(matches: &ArgMatches) -> Vec<String> {
    matches.get_many::<String>(COMMAND_ARG).unwrap_or_default().cloned().collect()
}

/// Defines the flags of `install`, which can stand before or after the command.
fn install_flags() -> Vec<Arg> {
    let mut all = vec![
        option(SERVICE_NAME_ARG, "NAME", "Name of the service [default: derived from the command]"),
        option(RUN_AS_ARG, "USER", "Account for a system service [default: the user of sudo]"),
        option(ENV_ARG, "NAME", "Also pass this environment variable to the service")
            .action(ArgAction::Append),
        flag(REPLACE_ARG, "Replace a service that has the same name and another command"),
        flag(REMOVE_PROTECTION_ARG, "Allow dropping a password or another access restriction"),
        dry_run_flag(),
    ];
    all.extend(manager_flags());
    all
}

fn manager_flags() -> [Arg; 4] {
    [
        flag(SYSTEM_ARG, "Use the system's services [default for root]"),
        flag(USER_ARG, "Use your own account's services").conflicts_with(SYSTEM_ARG),
        option(MANAGER_ARG, "MANAGER", "Service manager; another system's requires --dry-run")
            .value_parser([systemd::NAME, launchd::NAME, windows::NAME]),
        // For tests, which also replace the manager's programs.
        option(ROOT_ARG, "DIR", "Prefix of all paths")
            .value_parser(creatable_path_parser())
            .hide(true),
    ]
}

fn dry_run_flag() -> Arg {
    flag(DRY_RUN_ARG, "Print the files and commands, and change nothing").alias("print")
}

const RUN_COMMAND: &str = "run";
const CHECK_COMMAND: &str = "check";
const EXEC_COMMAND: &str = "exec";
const COMMAND_ARG: &str = "command";
const CONFIG_ARG: &str = "config";
const DIRECTORY_ARG: &str = "directory";
const DRY_RUN_ARG: &str = "dry-run";
const ENV_ARG: &str = "env";
const FOLLOW_ARG: &str = "follow";
const JSON_ARG: &str = "json";
const LINES_ARG: &str = "lines";
const MANAGER_ARG: &str = "manager";
const NAME_ARG: &str = "name";
const REMOVE_PROTECTION_ARG: &str = "remove-protection";
const REPLACE_ARG: &str = "replace";
const ROOT_ARG: &str = "root";
const RUN_AS_ARG: &str = "run-as";
const SERVICE_NAME_ARG: &str = "service-name";
const SYSTEM_ARG: &str = "system";
const USER_ARG: &str = "user";

const NOTES: &str = "\
Uses systemd, launchd or the Windows service manager. The command is validated first. The service
keeps the current profile, PICO_* variables and relative paths. Tokens and passwords are stored in a
private file. With sudo, an agent runs as the user of sudo, and a server as the owner of its
configuration file.";

const EXAMPLES: &str = "\
Examples:
  sudo \"$(command -v pico)\" service install
      In the directory of pico init, run the server
  pico service install http 3000 --public --name shop
      Keep localhost:3000 online, with the current login
  pico service install --dry-run agent start --config agent.yaml
  pico service status
  pico service logs shop --follow
  pico service restart shop
  pico service uninstall shop";
