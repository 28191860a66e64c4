//! `pico service install` and `pico service uninstall`.

use super::account::Account;
use super::invocation::{self, Invocation, plain};
use super::manager::{Flags, Manager, Scope, Service, State};
use super::record::{Record, full_name};
use super::step::{Step, pause};
use super::{CONFIG, DRY_RUN, ENV, NAME, REPLACE, RUN_AS, SERVICE_NAME, check, status, windows};
use clap::{ArgMatches, Command};
use pico_io::config::{FILE_NAME, Kind, Refusal, SYSTEM_DIRECTORY, Selection};
use pico_io::log;
use pico_io::run::Failure;
use std::time::Duration;
use std::{env, io};

pub(super) fn install(matches: &ArgMatches, pico: &Command) -> Result<(), Failure> {
    let typed = super::words(matches);
    let is_default = typed.is_empty();
    let words = if is_default { default_words(matches.get_one(CONFIG)) } else { typed };
    let inner = invocation::parse(pico, &words)?;
    let flags = Flags(vec![matches, &inner]);
    let manager = flags.manager()?;
    let command = Invocation::new(pico, &inner, &flags.all::<String>(ENV))?;
    // With its defaults, a server accepts any agent.
    if is_default && command.config.is_none() {
        return Err(Refusal(format!(
            "no {FILE_NAME} is here or in {SYSTEM_DIRECTORY}; run pico init, or name a command, as \
             in pico service install http 3000"
        ))
        .into());
    }
    let service = validate(command, &flags, &*manager)?;
    let name = &service.name;
    manager.check_ownership(name)?;
    if let Ok(installed) = manager.directory(name).record()
        && !installed.is_same_command(&service.record)
        && !flags.is_set(REPLACE)
    {
        return Err(Refusal(format!(
            "{name} is installed with other settings: {}\npass --{REPLACE} to change it, or \
             --{SERVICE_NAME} to add a service",
            installed.command_line()
        ))
        .into());
    }
    if apply(manager.install(&service)?, &flags, &*manager)? {
        confirm(&service, &*manager)?;
    }
    Ok(())
}

pub(super) fn uninstall(matches: &ArgMatches) -> Result<(), Failure> {
    let flags = Flags(vec![matches]);
    let managers = flags.managers()?;
    let found = status::find(&managers, flags.get::<String>(NAME).as_deref())?;
    let (manager, name) = match &found[..] {
        [(manager, name)] => (*manager, name),
        [] => return Err(Refusal("no service is installed".into()).into()),
        several => {
            let label = |(manager, name): &(&dyn Manager, String)| {
                format!("{name} (--{})", manager.scope().name())
            };
            let names = several.iter().map(label).collect::<Vec<_>>().join(", ");
            return Err(Refusal(format!("name one of these services: {names}")).into());
        }
    };
    manager.check_ownership(name)?;
    if apply(manager.uninstall(name), &flags, manager)? {
        log::write_stdout(&format!("Stopped and removed {name}."))?;
    }
    Ok(())
}

/// Returns the command that runs the configuration in `file`, or else the server.
fn default_words(file: Option<&String>) -> Vec<String> {
    let Some(file) = file else { return vec!["server".into()] };
    let kind = Kind::of(file);
    let start = (kind == Kind::Agent).then(|| "start".to_owned());
    [kind.name().to_owned()].into_iter().chain(start).chain([format!("--config={file}")]).collect()
}

/// Chooses the service's name and account, and checks that the account can run the command.
fn validate(
    mut command: Invocation,
    flags: &Flags<'_>,
    manager: &dyn Manager,
) -> Result<Service, Failure> {
    let named = flags.get::<String>(RUN_AS);
    let has_choice = manager.scope() == Scope::System && flags.manager_name() != windows::NAME;
    let account = match (has_choice, named) {
        (true, named) => Account::choose(named.as_deref(), &command)?,
        (false, None) => Account::current(),
        (false, Some(_)) => {
            let why = format!("--{RUN_AS} applies only to system services on Linux and macOS");
            return Err(Refusal(why).into());
        }
    };
    command.environment.extend(account.variables());
    let program = env::current_exe()?;
    let needs = check::run(&program, &command, &account)?;
    let name = full_name(&flags.get(SERVICE_NAME).unwrap_or(command.name))?;
    let written = needs.writable.iter().chain(&needs.state_directory);
    for path in [&program, &command.directory].into_iter().chain(written) {
        plain(path)?;
    }
    // A later `pico login` must not move the service to another server.
    if let Some(profile) = &needs.profile {
        let flag = format!("--{}={profile}", Selection::FLAG);
        if !command.arguments.contains(&flag) {
            command.arguments.push(flag);
        }
    }
    let variables = command.environment.keys().filter(|name| name.starts_with("PICO_"));
    let record = Record {
        arguments: command.arguments,
        directory: command.directory,
        variables: variables.cloned().collect(),
        stop_seconds: needs.grace_period.as_secs().saturating_add(STOP_MARGIN_SECONDS),
    };
    Ok(Service { name, program, record, environment: command.environment, account, needs })
}

/// Applies the steps and returns `true`, or prints them for `--dry-run`.
fn apply(steps: Vec<Step>, flags: &Flags<'_>, manager: &dyn Manager) -> Result<bool, Failure> {
    if flags.is_set(DRY_RUN) {
        let descriptions: Vec<_> = steps.into_iter().map(|step| step.description).collect();
        log::write_stdout(&descriptions.join("\n"))?;
        return Ok(false);
    }
    flags.check_privileges(manager)?;
    steps.into_iter().try_for_each(Step::apply)?;
    Ok(true)
}

/// Reports whether the service has survived its start, at which a port may turn out to be in use.
fn confirm(service: &Service, manager: &dyn Manager) -> io::Result<()> {
    let (name, log) = (&service.name, manager.log(&service.name));
    pause(STARTUP_TIME);
    if manager.state(name) != State::Running {
        return Err(io::Error::other(format!(
            "{name} is installed, but is not running; see the log: {log}\nto stop the retries, \
             run pico service uninstall {name}"
        )));
    }
    let mut lines = vec![
        format!("Installed and started {name}, a {} service.\n", manager.scope().name()),
        format!("Command  {}", service.record.command_line()),
        format!(
            "User     {}",
            if cfg!(windows) { windows::ACCOUNT } else { &service.account.name }
        ),
    ];
    lines.extend(service.needs.url.iter().map(|url| format!("URL      {}", log::escape(url))));
    lines.push(format!("Log      {log}"));
    log::write_stdout(&lines.join("\n")).map(drop)
}

/// The time beyond `grace-period` before a manager kills the process. Closing takes up to 5 s.
const STOP_MARGIN_SECONDS: u64 = 15;
/// The time after which a process counts as started. It is shorter than the delay of a restart.
const STARTUP_TIME: Duration = Duration::from_secs(1);
