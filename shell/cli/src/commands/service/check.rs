//! Validates a service's command before an installation or a restart. A child process loads the
//! configuration with the service's account, directory and environment.

use super::account::Account;
use super::invocation::{Invocation, innermost_subcommand};
use super::manager::{Scope, Service};
use super::protection::Protection;
use super::record::Record;
use super::status::InstalledService;
use super::{CHECK_COMMAND, CONFIG_ARG, RUN_AS_ARG};
use crate::commands::expose::{self, CommandForm};
use crate::commands::watch::ConfigWatch;
use crate::commands::{cert::shell_quote_path, daemon, endpoint_name, forward};
use clap::ArgMatches;
use pico_core::agent::ListenerOptions;
use pico_io::auth::token;
use pico_io::config::{
    AGENT_KEYS, Agent, FORWARD_KEYS, Forward, Kind, OUTPUT_FILE_KEYS, ProfileSelection, Refusal,
    Server, Setting, Warning, parse_positive_duration, server_sources,
};
use pico_io::log;
use pico_io::run::Failure;
use pico_io::sys::clock::Clock;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::path::{self, Path, PathBuf};
use std::process::Output;
use std::time::Duration;

/// The facts about a configuration that affect its service.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Requirements {
    /// The profile that supplies the server.
    pub(super) profile: Option<String>,
    /// The public URL, if the command exposes one HTTP service and the profile has the domain.
    pub(super) url: Option<String>,
    /// The value of [`daemon::ENDPOINT_VARIABLE`], if the endpoint's name depends on the token.
    pub(super) pinned_endpoint: Option<String>,
    pub(super) grace_period: Duration,
    pub(super) state_directory: Option<PathBuf>,
    /// The other directories that the command writes to.
    pub(super) writable: Vec<PathBuf>,
    /// The lowest port that a key makes the command listen on.
    pub(super) lowest_port: Option<u16>,
    /// Whether a setting names a file in a temporary directory.
    pub(super) uses_tmp: bool,
    /// The folders, sockets and files that the settings name.
    pub(super) paths: Vec<PathBuf>,
    /// Whether an agent's service may be on another machine.
    pub(super) uses_network: bool,
    /// Whether `grace-period` is the short default of an agent, or that of a single server, which
    /// rarely needs all of it.
    pub(super) drains_briefly: bool,
    pub(super) protection: Vec<Protection>,
}

impl Requirements {
    /// Returns whether a path depends on the working directory.
    pub(super) fn uses_working_directory(&self) -> bool {
        self.paths.iter().any(|path| path.is_relative())
    }
}

/// Runs the check, and prints its warnings.
///
/// A service cannot start while its working directory is missing or not mounted. Unless a relative
/// path depends on the directory of `command`, this therefore replaces it with that of the
/// configuration file, or with the root directory.
pub(super) fn run(
    program: &Path,
    command: &mut Invocation,
    account: &Account,
) -> Result<Requirements, Failure> {
    let needed = command.config.as_deref().and_then(Path::parent);
    let needed = needed.or(command.directory.ancestors().last()).map(Path::to_owned);
    let needed = needed.filter(|directory| *directory != command.directory);
    let Invocation { arguments, environment, .. } = &*command;
    let check = |directory: &Path| run_in(directory, program, arguments, environment, account);
    let add_account_hint = |failure| match failure {
        Failure::Usage(Refusal(why)) if account.candidate_groups() != [None] => {
            let user = &account.name;
            Failure::Usage(Refusal(format!(
                "{why}\nthe service would run as {user}; to use another account, pass \
                 --{RUN_AS_ARG}"
            )))
        }
        Failure::Usage(_) | Failure::Runtime(_) => failure,
    };
    let moved = needed.and_then(|directory| Some((check(&directory).ok()?, directory)));
    let (needs, warnings) = match moved {
        Some((result, directory)) if !result.0.uses_working_directory() => {
            command.directory = directory;
            result
        }
        Some(_) | None => check(&command.directory).map_err(add_account_hint)?,
    };
    log::write_stderr(&warnings);
    Ok(needs)
}

/// Runs the check for an installed service, and prints its warnings.
pub(super) fn run_installed(service: &InstalledService<'_>) -> Result<(), Failure> {
    let InstalledService { manager, name } = service;
    let record = manager.directory(name).record()?;
    let environment = manager.environment(name)?;
    // On Windows, a restart also replaces the service's program with this one.
    let program = record.program.filter(|_| cfg!(unix)).map_or_else(std::env::current_exe, Ok)?;
    let user = environment.get("USER").filter(|_| manager.scope() == Scope::System);
    let account = user.and_then(|user| Account::find(user)).unwrap_or_else(Account::current);
    let (_, warnings) =
        run_in(&record.directory, &program, &record.arguments, &environment, &account)?;
    log::write_stderr(&warnings);
    Ok(())
}

/// Loads the command of `old` with the account and environment of `new`, if the record may lack a
/// restriction: older versions recorded none, and a configuration file can have been edited.
pub(super) fn current_protection(old: &Record, new: &Service) -> Vec<Protection> {
    if old.protection.is_some() && old.flag_value(CONFIG_ARG).is_none() {
        return Vec::new();
    }
    run_in(&old.directory, &new.program, &old.arguments, &new.environment, &new.account)
        .map(|(needs, _)| needs.protection)
        .unwrap_or_default()
}

/// Runs the check in `directory`. Also returns its warnings.
fn run_in(
    directory: &Path,
    program: &Path,
    arguments: &[String],
    environment: &BTreeMap<String, String>,
    account: &Account,
) -> Result<(Requirements, String), Failure> {
    let attempt = |group| {
        let mut child = account.command(program, group);
        // Windows programs need the system's variables, which its services also receive.
        if cfg!(unix) {
            child.env_clear();
        }
        child.args(["service", CHECK_COMMAND]).args(arguments);
        child.envs(environment).env_remove(daemon::ENDPOINT_VARIABLE);
        child.current_dir(directory).output()
    };
    let groups = account.candidate_groups();
    let is_valid =
        |result: &io::Result<Output>| result.as_ref().is_ok_and(|output| output.status.success());
    let mut attempts = groups.iter().copied().map(attempt);
    let first = attempts.next().unwrap_or_else(|| attempt(None));
    let result = if is_valid(&first) { first } else { attempts.find(is_valid).unwrap_or(first) };
    let user = &account.name;
    let output = result.map_err(|why| {
        let program = shell_quote_path(program);
        let directory = shell_quote_path(directory);
        Refusal(format!(
            "the user {user} cannot run {program} in {directory}: {why}; copy the program to \
             /usr/local/bin, change the directory, or pass --{RUN_AS_ARG}"
        ))
    })?;
    let messages = String::from_utf8_lossy(&output.stderr);
    let lines: Vec<_> =
        messages.lines().map(|line| line.strip_prefix("pico: ").unwrap_or(line)).collect();
    if output.status.success() {
        let needs = serde_json::from_slice(&output.stdout).map_err(io::Error::other)?;
        return Ok((needs, lines.join("\n")));
    }
    let ended = format!("the check of the command failed: {}", output.status);
    Err(Refusal(if lines.is_empty() { ended } else { lines.join("\n") }).into())
}

/// Loads the configuration of a command, and prints its [`Requirements`]. This runs in the child
/// process.
pub(super) fn report(matches: &ArgMatches) -> Result<(), Failure> {
    let (path, matches) = innermost_subcommand(matches);
    let (settings, needs) = match path[..] {
        ["forward"] => forwarder_requirements(matches)?,
        ["agent", name] => agent_requirements(name, CommandForm::Long, matches)?,
        [name @ ("http" | "tcp" | "udp")] => agent_requirements(name, CommandForm::Short, matches)?,
        _ => {
            let settings = Kind::Server.load_settings(matches, true)?;
            let protection = vec![Protection::of_server(&settings)];
            let (mut server, _) = Server::load(server_sources(matches)?, true)?;
            let state_directory = server.use_default_state_dir().map(PathBuf::from);
            (settings, Requirements { state_directory, protection, ..Requirements::default() })
        }
    };
    let value = |key: &str| {
        settings.iter().find(|setting| setting.key == key).map(|setting| setting.value.as_str())
    };
    let file = |key: &str| path::absolute(value(key)?).ok();
    let parent = |key| Some(file(key)?.parent()?.to_owned());
    let addresses = settings.iter().filter(|setting| setting.key.ends_with("-addr"));
    let addresses = addresses.filter(|setting| !setting.key.contains("advertise"));
    let ports = addresses.filter_map(|setting| setting.value.rsplit(':').next()?.parse().ok());
    let state_directory = file("state-dir").or_else(|| needs.state_directory.clone());
    let exported = export_directory(file("acme.export-dir"), state_directory.as_deref())?;
    let configured = settings.iter().flat_map(|setting| &setting.paths);
    let paths = needs.paths.iter().chain(configured).cloned().collect();
    let cluster_keys = ["grace-period", "drain-delay", "cluster.join", "gossip.bind-addr"];
    let is_default_single_server = value("drain-delay").is_some()
        && settings.iter().all(|setting| {
            !cluster_keys.contains(&setting.key.as_str()) || setting.from == "default"
        });
    let needs = Requirements {
        paths,
        drains_briefly: daemon::grace_period(&settings).is_some() || is_default_single_server,
        grace_period: value("grace-period")
            .and_then(|text| parse_positive_duration(text).ok())
            .unwrap_or_default(),
        state_directory,
        writable: OUTPUT_FILE_KEYS.into_iter().filter_map(parent).chain(exported).collect(),
        lowest_port: ports.filter(|port| *port != 0).min(),
        uses_tmp: settings.iter().any(|setting| setting.value.contains("/tmp/")),
        ..needs
    };
    #[cfg(unix)]
    needs.state_directory.as_deref().map_or(Ok(()), require_state_directory_access)?;
    log::write_stdout(&serde_json::to_string(&needs).map_err(io::Error::other)?)?;
    Ok(())
}

fn agent_requirements(
    name: &str,
    form: CommandForm,
    matches: &ArgMatches,
) -> Result<(Vec<Setting>, Requirements), Refusal> {
    if name == "start" && !matches.contains_id(CONFIG_ARG) {
        return Err(Refusal("agent start requires --config FILE with a list of listeners".into()));
    }
    if name != "http" && std::env::var_os("PICO_BASIC_AUTH").is_some() {
        return Err(Refusal("PICO_BASIC_AUTH applies only to the command http; unset it".into()));
    }
    let (_, settings) = Agent::load(AGENT_KEYS.sources(matches), false)?;
    require_explicit_server(&settings, "connect.url")?;
    let (agent, _) = expose::load_settings(name, form, matches, AGENT_KEYS.sources(matches))?;
    if agent.links.has_links() {
        let why = "a service cannot have a private link, which would appear in the system's log and \
            change at each restart; use --allow or --basic-auth instead";
        return Err(Refusal(why.into()));
    }
    ConfigWatch::from_matches(matches)?;
    agent.warnings().iter().for_each(Warning::print);
    warn_about_uncovered_endpoints(&agent);
    let profile = agent.login.as_ref().map(|login| login.name.clone());
    let url = profile.clone().filter(|_| name == "http").and_then(|profile| {
        let pattern = ProfileSelection::Variable(profile).load().ok()??.1.public_url?;
        Some(pattern.replacen('*', agent.options.listeners.first()?.endpoint.as_str(), 1))
    });
    let listeners = &agent.options.listeners;
    let services: Vec<_> = listeners.iter().flat_map(service_locations).collect();
    let is_local =
        |host: &str| host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    let pinned_endpoint = listeners
        .first()
        .filter(|_| matches!(form, CommandForm::Short))
        .map(|listener| endpoint_name::pin(agent.token(), listener.endpoint.as_str()));
    let needs = Requirements {
        pinned_endpoint,
        profile,
        url,
        paths: services.iter().filter_map(|(_, path)| path.map(PathBuf::from)).collect(),
        uses_network: services.iter().any(|(host, path)| path.is_none() && !is_local(host)),
        protection: listeners.iter().map(Protection::of_listener).collect(),
        ..Requirements::default()
    };
    Ok((settings, needs))
}

/// Warns about each endpoint that the agent's token does not cover. This is not an error, because
/// the token can be replaced after the installation.
fn warn_about_uncovered_endpoints(agent: &Agent) {
    let Some(presented) = agent.token() else { return };
    let patterns = pico_io::auth::names::allowed_patterns(Some(presented));
    // Only the server can determine what a token without a list of endpoints allows.
    if patterns.is_empty() {
        return;
    }
    for listener in &agent.options.listeners {
        let endpoint = &listener.endpoint;
        if !patterns.iter().any(|pattern| pattern.fits(endpoint))
            && let Some(why) = token::diagnose(presented, endpoint.as_str(), Clock::unix_now())
        {
            log::write_stderr(&log::escape(&format!(
                "warning: the server will refuse {endpoint}: {why}; change the name or the token"
            )));
        }
    }
}

/// Returns the host of a listener's service and of each route, and the path of a folder or socket.
fn service_locations(listener: &ListenerOptions) -> impl Iterator<Item = (&str, Option<&str>)> {
    let routes =
        listener.routes.iter().map(|route| (&route.backend.service, &route.backend.in_process));
    let all = [(&listener.service, &listener.in_process)].into_iter().chain(routes);
    all.map(|(service, folder)| {
        (
            &*service.host,
            folder.as_ref().map(|folder| &*folder.name).or(service.host.strip_prefix("unix:")),
        )
    })
}

fn forwarder_requirements(matches: &ArgMatches) -> Result<(Vec<Setting>, Requirements), Refusal> {
    let (mut config, settings) = Forward::load(FORWARD_KEYS.sources(matches))?;
    forward::set_listeners(&mut config, matches)?;
    require_explicit_server(&settings, "url")?;
    config.warnings.iter().for_each(Warning::print);
    Ok((
        settings,
        Requirements {
            profile: config.login_profile.map(|login| login.name),
            ..Requirements::default()
        },
    ))
}

/// Returns `acme.export-dir` if it is outside the state directory. It must then exist, because the
/// sandbox of a service does not allow creating it.
fn export_directory(
    directory: Option<PathBuf>,
    state: Option<&Path>,
) -> Result<Option<PathBuf>, Refusal> {
    match directory.filter(|directory| !state.is_some_and(|state| directory.starts_with(state))) {
        Some(missing) if !missing.is_dir() => Err(Refusal(format!(
            "acme.export-dir: {} is not a directory; create it, and make {} its owner",
            shell_quote_path(&missing),
            Account::current().name
        ))),
        other => Ok(other),
    }
}

/// Rejects the default server. After a later `pico login`, a restart would otherwise move the
/// service to that profile's server, which may be public.
fn require_explicit_server(settings: &[Setting], key: &str) -> Result<(), Refusal> {
    if settings.iter().any(|setting| setting.key == key && setting.from == "default") {
        return Err(Refusal(format!("a service needs a server; run pico login, or pass --{key}")));
    }
    Ok(())
}

/// Rejects a state directory of another user, such as the one that `sudo pico server` has created.
#[cfg(unix)]
fn require_state_directory_access(directory: &Path) -> Result<(), Refusal> {
    use rustix::fs::{Access, access};
    let is_denied =
        access(directory, Access::READ_OK | Access::WRITE_OK) == Err(rustix::io::Errno::ACCESS);
    // systemd changes the owner of its own state directory.
    if is_denied && directory != Path::new(super::systemd::STATE_DIRECTORY) {
        let user = Account::current().name;
        let directory = shell_quote_path(directory);
        return Err(Refusal(format!(
            "state-dir: {user} cannot write to {directory}; run sudo chown -R {user} {directory}"
        )));
    }
    Ok(())
}
