//! `pico service restart`, `stop`, `start` and `uninstall`.

use super::manager::{Flags, Manager, State};
use super::record::Record;
use super::status::{self, InstalledService};
use super::step::{Step, pause, wait_until};
use super::{DRY_RUN_ARG, NAME_ARG, check, protection};
use crate::commands::screen::report::{Endpoint, Status};
use clap::ArgMatches;
use pico_io::config::Refusal;
use pico_io::log;
use pico_io::run::Failure;
use pico_io::sys::clock::Clock;
use std::io;
use std::time::Duration;

pub(super) fn restart(matches: &ArgMatches) -> Result<(), Failure> {
    with_service(matches, |service, flags| {
        // A service that is not running has nothing to lose, and can start with a broken list.
        if !flags.is_set(DRY_RUN_ARG) && service.state() == State::Running {
            flags.check_privileges(service.manager)?;
            check::run_installed(service).map_err(|why| {
                Refusal(format!(
                    "{why}\n{} was not restarted, and keeps running; correct the error or, to skip \
                     this check, stop and start the service",
                    service.name
                ))
            })?;
        }
        restart_and_wait(service, flags, "Restarted")
    })
}

pub(super) fn start(matches: &ArgMatches) -> Result<(), Failure> {
    with_service(matches, |service, flags| {
        if service.state() != State::Running {
            return restart_and_wait(service, flags, "Started");
        }
        Ok(log::write_stdout(&format!("{} is already running.", service.name)).map(drop)?)
    })
}

pub(super) fn stop(matches: &ArgMatches) -> Result<(), Failure> {
    with_service(matches, |service @ InstalledService { manager, name }, flags| {
        if apply_steps(vec![manager.stop(name)], flags, *manager)? {
            let start = service.command("start");
            log::write_stdout(&format!("Stopped {name} until the next boot, or until: {start}"))?;
        }
        Ok(())
    })
}

pub(super) fn uninstall(matches: &ArgMatches) -> Result<(), Failure> {
    with_service(matches, |service @ InstalledService { manager, name }, flags| {
        let restrictions = service
            .record()
            .filter(Record::is_agent)
            .map(|record| protection::describe_restrictions(&record));
        if apply_steps(manager.uninstall_steps(name), flags, *manager)? {
            log::write_stdout(&format!("Stopped and removed {name}."))?;
            if let Some(all) = restrictions.filter(|all| !all.is_empty()) {
                let all = all.join(" and ");
                log::write_stdout(&format!("If you install it again, repeat {all}."))?;
            }
        }
        Ok(())
    })
}

/// Calls `action` for the service that the command line names, or for the only one.
pub(super) fn with_service(
    matches: &ArgMatches,
    action: impl FnOnce(&InstalledService<'_>, &Flags<'_>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let flags = Flags(vec![matches]);
    let managers = flags.managers_to_search()?;
    match &status::find_installed(&managers, flags.get::<String>(NAME_ARG).as_deref())?[..] {
        [service] => {
            service.manager.check_managed_by_pico(&service.name)?;
            action(service, &flags)
        }
        [] => Err(Refusal("no service is installed".into()).into()),
        several => {
            let label = |service: &InstalledService<'_>| {
                format!("{} (--{})", service.name, service.manager.scope().name())
            };
            let names = several.iter().map(label).collect::<Vec<_>>().join(", ");
            Err(Refusal(format!("name one of these services: {names}")).into())
        }
    }
}

/// Applies the steps and returns `true`, or prints them for `--dry-run`.
pub(super) fn apply_steps(
    steps: Vec<Step>,
    flags: &Flags<'_>,
    manager: &dyn Manager,
) -> Result<bool, Failure> {
    if flags.is_set(DRY_RUN_ARG) {
        let descriptions: Vec<_> = steps.into_iter().map(|step| step.description).collect();
        log::write_stdout(&descriptions.join("\n"))?;
        return Ok(false);
    }
    flags.check_privileges(manager)?;
    steps.into_iter().try_for_each(Step::apply)?;
    Ok(true)
}

/// Waits for the outcome of a start that began at `since_ms`. Prints `headline`, `details` and the
/// endpoints, or fails if the process has exited, for example because its port is in use.
pub(super) fn wait_for_start(
    service: &InstalledService<'_>,
    since_ms: u64,
    headline: &str,
    details: impl FnOnce(&[Endpoint]) -> Vec<String>,
) -> io::Result<()> {
    let report = || service.report().filter(|report| report.started_ms >= since_ms);
    let current = || Some(report().filter(|_| service.writes_status_file())?.endpoints);
    let is_settled = |endpoint: &Endpoint| match endpoint.status {
        Status::Connecting => false,
        Status::Online => !endpoint.access.is_empty(),
        Status::Offline => true,
    };
    pause(STARTUP_SETTLE_TIME);
    if service.writes_status_file() && wait_until(STARTUP_SETTLE_TIME, || current().is_some()) {
        wait_until(FIRST_CONNECT_TIMEOUT, || {
            current().is_none_or(|all| all.iter().all(is_settled))
        });
    }
    let name = &service.name;
    let endpoints = current();
    let logs = service.command("logs");
    if service.state() != State::Running {
        let reasons = endpoints.iter().flatten().filter_map(|endpoint| endpoint.reason.as_deref());
        let error = report().and_then(|report| report.error);
        let reason = reasons.chain(error.as_deref()).next();
        let reason = reason.map(|why| format!(": {}", log::escape(why))).unwrap_or_default();
        return Err(io::Error::other(format!(
            "{name} is installed, but is not running{reason}\nto see the log, run {logs}\nto stop \
             the retries, run {}",
            service.command("stop")
        )));
    }
    let outage = status::outage_summary(endpoints.as_deref());
    let caveat = outage.map(|outage| format!(", but it is {outage}")).unwrap_or_default();
    let mut lines = vec![format!("{headline}{caveat}.\n")];
    lines.extend(details(endpoints.as_deref().unwrap_or_default()));
    lines.extend(service.describe_endpoints(endpoints.as_deref()));
    lines.push(format!("Log        {logs}"));
    log::write_stdout(&lines.join("\n")).map(drop)
}

fn restart_and_wait(
    service: &InstalledService<'_>,
    flags: &Flags<'_>,
    verb: &str,
) -> Result<(), Failure> {
    let InstalledService { manager, name } = service;
    let now = Clock::milliseconds_since_1970();
    if apply_steps(manager.restart(name)?, flags, *manager)? {
        wait_for_start(service, now, &format!("{verb} {name}"), |_| Vec::new())?;
    }
    Ok(())
}

/// The time after which a process counts as started. It is shorter than the delay of a restart.
const STARTUP_SETTLE_TIME: Duration = Duration::from_secs(1);
/// The time to wait for the result of an agent's first attempt to connect.
const FIRST_CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
