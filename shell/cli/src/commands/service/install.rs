//! `pico service install`.

use super::account::Account;
use super::control::{apply_steps, wait_for_start};
use super::invocation::{self, Invocation, path_to_text};
use super::manager::{Flags, Manager, Scope, Service};
use super::record::{Record, SERVICE_NAME_PREFIX, full_name};
use super::status::{self, InstalledService};
use super::{
    CONFIG_ARG, ENV_ARG, REMOVE_PROTECTION_ARG, REPLACE_ARG, RUN_AS_ARG, SERVICE_NAME_ARG, check,
    dropped, protection, windows,
};
use crate::commands::daemon;
use crate::commands::screen::report::Endpoint;
use clap::{ArgMatches, Command};
use pico_io::config::{FILE_NAME, Kind, ProfileSelection, Refusal, SYSTEM_DIRECTORY};
use pico_io::log;
use pico_io::run::Failure;
use pico_io::sys::clock::Clock;
use pico_io::transport::system_proxy::SystemProxy;
use std::env;

pub(super) fn install(matches: &ArgMatches, pico: &Command) -> Result<(), Failure> {
    let typed = super::trailing_arguments(matches);
    let is_default = typed.is_empty();
    let words = if is_default { default_command_line(matches.get_one(CONFIG_ARG)) } else { typed };
    let inner = invocation::parse(pico, &words)?;
    let flags = Flags(vec![matches, &inner]);
    let manager = flags.manager()?;
    let command = Invocation::new(pico, &inner, &flags.get_all::<String>(ENV_ARG))?;
    // With its defaults, a server accepts any agent.
    if is_default && command.config.is_none() {
        return Err(Refusal(format!(
            "no {FILE_NAME} is here or in {SYSTEM_DIRECTORY}; run pico init, or name a command, as \
             in pico service install http 3000 --public"
        ))
        .into());
    }
    let service = prepare_service(command, &flags, &*manager)?;
    let installed = InstalledService { manager: &*manager, name: service.name.clone() };
    manager.check_managed_by_pico(&service.name)?;
    if !flags.is_set(REMOVE_PROTECTION_ARG) {
        check_protection_kept(&service, &installed, &flags)?;
    }
    if !flags.is_set(REPLACE_ARG) {
        check_settings_kept(&service, &installed)?;
    }
    warn_about_dropped_settings(&service, &installed);
    let now = Clock::milliseconds_since_1970();
    if apply_steps(manager.install(&service)?, &flags, &*manager)? {
        let name = &service.name;
        let scope = manager.scope().name();
        let headline = format!("Installed and started {name}, a {scope} service");
        wait_for_start(&installed, now, &headline, |endpoints| {
            describe_new_service(&service, endpoints)
        })?;
    }
    Ok(())
}

/// Rejects a service that lacks a restriction of the service that it replaces, or of another
/// service with the same endpoint. A forgotten variable must not publish a site.
fn check_protection_kept(
    service: &Service,
    target: &InstalledService<'_>,
    flags: &Flags<'_>,
) -> Result<(), Refusal> {
    let managers = flags.visible_managers()?;
    for old in status::find_installed(&managers, None)? {
        let replaces = old.name == target.name && old.manager.scope() == target.manager.scope();
        let record = match old.manager.directory(&old.name).record() {
            Ok(record) if replaces || record.is_agent() && service.record.is_agent() => record,
            Err(why) if replaces => {
                return Err(Refusal(format!(
                    "{why}\nthe service may have had a password or another restriction; if this \
                     command has all that it needs, pass --{REMOVE_PROTECTION_ARG}"
                )));
            }
            Ok(_) | Err(_) => continue,
        };
        if replaces
            && let Some((before, after)) =
                protection::find_implicit_rename(&record, &service.record)
        {
            return Err(Refusal(format!(
                "the current token would rename {before} to {after}, where the server's rules for \
                 {before} do not apply; nothing was changed\nto keep the name, pass --name \
                 {before} with a token that covers it\nto rename the endpoint, pass \
                 --{REMOVE_PROTECTION_ARG}"
            )));
        }
        let current = check::current_protection(&record, service);
        let lost = Vec::from_iter(protection::describe_lost_restrictions(
            &record,
            &current,
            &service.record,
            replaces,
        ));
        if !lost.is_empty() {
            return Err(Refusal(format!(
                "this command lacks {}, which protects {}; nothing was changed\nto restart the \
                 service as it is, run {}\nto change it, repeat the missing flags or \
                 variables{}\nto admit more clients, pass --{REMOVE_PROTECTION_ARG}",
                lost.join(" and "),
                old.name,
                old.command("restart"),
                describe_missing_variables(&record, &service.record),
            )));
        }
    }
    Ok(())
}

/// Rejects a service that differs from the installed one in more than the values of its variables.
fn check_settings_kept(service: &Service, target: &InstalledService<'_>) -> Result<(), Refusal> {
    let Some(old) = target.record() else { return Ok(()) };
    let new = &service.record;
    let has_moved = service.requirements.uses_working_directory() && old.directory != new.directory;
    if old.arguments == new.arguments && old.variables == new.variables && !has_moved {
        return Ok(());
    }
    // A game can need TCP and UDP under one endpoint name, and so two services.
    if let (Some(installed), Some(protocol)) = (old.protocol(), new.protocol())
        && installed != protocol
    {
        let name = &target.name;
        let short_name = name.strip_prefix(SERVICE_NAME_PREFIX).unwrap_or(name);
        return Err(Refusal(format!(
            "{name} already runs {}\nto run both commands, pass --{SERVICE_NAME_ARG} \
             {short_name}-{protocol}\nto run only the new command, pass --{REPLACE_ARG}",
            old.command_line(),
        )));
    }
    Err(Refusal(format!(
        "{} is installed with other settings: {}{}\nto restart it as it is, run {}\npass \
         --{REPLACE_ARG} to change it, or --{SERVICE_NAME_ARG} to add a service",
        target.name,
        old.command_line(),
        describe_missing_variables(&old, new),
        target.command("restart"),
    )))
}

/// Names everything that the installed service has and its replacement lacks. A secret flag is
/// stored as a variable, so it is easily forgotten when the displayed command is repeated.
fn warn_about_dropped_settings(service: &Service, target: &InstalledService<'_>) {
    let Some(old) = target.record() else { return };
    let environment = target.manager.environment(&target.name).unwrap_or_default();
    let dropped = dropped::describe(&old, &environment, service);
    if !dropped.is_empty() {
        let warning = format!("warning: replacing {} drops {}", target.name, dropped.join(", "));
        log::write_stderr(&log::escape(&warning));
    }
}

fn describe_missing_variables(old: &Record, new: &Record) -> String {
    let missing = old.variables.iter().filter(|name| !new.variables.contains(name));
    let names = missing.map(String::as_str).collect::<Vec<_>>().join(", ");
    if names.is_empty() { names } else { format!(" (not set now: {names})") }
}

/// Returns the command that runs the configuration in `file`, or else the server.
fn default_command_line(file: Option<&String>) -> Vec<String> {
    let Some(file) = file else { return vec!["server".into()] };
    let kind = Kind::detect(file);
    let start = (kind == Kind::Agent).then(|| "start".to_owned());
    [kind.name().to_owned()].into_iter().chain(start).chain([format!("--config={file}")]).collect()
}

/// Chooses the service's name and account, and checks that the account can run the command.
fn prepare_service(
    mut command: Invocation,
    flags: &Flags<'_>,
    manager: &dyn Manager,
) -> Result<Service, Failure> {
    let named = flags.get::<String>(RUN_AS_ARG);
    let has_choice = manager.scope() == Scope::System && flags.manager_name() != windows::NAME;
    let account = match (has_choice, named) {
        (true, named) => Account::choose(named.as_deref(), &command)?,
        (false, None) => Account::current(),
        (false, Some(_)) => {
            let why = format!("--{RUN_AS_ARG} applies only to system services on Linux and macOS");
            return Err(Refusal(why).into());
        }
    };
    command.environment.extend(account.environment_variables());
    let program = env::current_exe()?;
    let name = full_name(&flags.get(SERVICE_NAME_ARG).unwrap_or_else(|| command.name.clone()))?;
    let status_file = path_to_text(&manager.status_file(&name))?.into();
    command.environment.insert(daemon::STATUS_FILE_VARIABLE.into(), status_file);
    let requirements = check::run(&program, &mut command, &account)?;
    let written = requirements.writable.iter().chain(&requirements.state_directory);
    for path in [&program, &command.directory].into_iter().chain(written) {
        path_to_text(path)?;
    }
    // A later `pico login` must not move the service to another server.
    if let Some(profile) = &requirements.profile {
        let flag = format!("--{}={profile}", ProfileSelection::FLAG);
        if !command.arguments.contains(&flag) {
            command.arguments.push(flag);
        }
    }
    let variables = command.environment.keys();
    let variables =
        variables.filter(|name| name.starts_with("PICO_") && *name != daemon::STATUS_FILE_VARIABLE);
    let record = Record {
        program: Some(program.clone()),
        arguments: command.arguments,
        directory: command.directory,
        variables: variables.cloned().collect(),
        stop_seconds: requirements.grace_period.as_secs().saturating_add(STOP_MARGIN_SECONDS),
        protection: Some(requirements.protection.clone()),
        has_pinned_endpoint: requirements.pinned_endpoint.is_some(),
    };
    if let Some(endpoint) = &requirements.pinned_endpoint {
        command.environment.insert(daemon::ENDPOINT_VARIABLE.into(), endpoint.clone());
    }
    if let Some(proxy) = (flags.manager_name() == windows::NAME).then(SystemProxy::read).flatten() {
        command.environment.insert(SystemProxy::VARIABLE.into(), proxy.to_variable());
    }
    Ok(Service { name, program, record, environment: command.environment, account, requirements })
}

/// Describes a new service. The URL that the profile predicts stands in for that of the server.
fn describe_new_service(service: &Service, endpoints: &[Endpoint]) -> Vec<String> {
    let user = if cfg!(windows) { windows::ACCOUNT } else { &service.account.name };
    let url = service
        .requirements
        .url
        .iter()
        .filter(|_| endpoints.iter().all(|endpoint| endpoint.urls.is_empty()));
    [format!("Command    {}", service.record.command_line()), format!("User       {user}")]
        .into_iter()
        .chain(url.map(|url| format!("URL        {}", log::escape(url))))
        .collect()
}

/// The time beyond `grace-period` before a manager kills the process. Closing takes up to 5 s.
const STOP_MARGIN_SECONDS: u64 = 15;
