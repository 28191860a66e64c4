//! Finds the installed services, and implements `pico service status`.

use super::manager::{Flags, Manager, Scope, State};
use super::record::{Record, full_name};
use super::{CONFIG_ARG, JSON_ARG, NAME_ARG, reinstall};
use crate::commands::screen::report::{Endpoint, HEALTH_CHECK_FAILS, Report, Status};
use crate::commands::sudo;
use crate::commands::table::Table;
use clap::ArgMatches;
use pico_io::config::{ProfileSelection, Refusal};
use pico_io::log;
use pico_io::run::Failure;
use pico_io::sys::reload::read_all;
use serde_json::{Value, json};
use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::path::PathBuf;
use std::time::Duration;

/// A service that `pico service` has installed.
pub(super) struct InstalledService<'a> {
    pub(super) manager: &'a dyn Manager,
    pub(super) name: String,
}

pub(super) fn run(matches: &ArgMatches) -> Result<(), Failure> {
    let flags = Flags(vec![matches]);
    let managers = flags.managers_to_search()?;
    let named = flags.get::<String>(NAME_ARG);
    let mut table = Table::new(&["NAME", "STATE", "SCOPE", "COMMAND"]);
    let mut objects = Vec::new();
    let mut details = Vec::new();
    let mut idle = None;
    for service in find_installed(&managers, named.as_deref())? {
        let InstalledService { manager, name } = &service;
        let state = service.state();
        let scope = manager.scope().name();
        let record = service.record();
        // The file of a process that has exited is of interest only if it has the reason.
        let is_current = |all: &Vec<Endpoint>| match state {
            State::Running => true,
            State::Restarting => all.iter().all(|endpoint| endpoint.status == Status::Offline),
            State::Stopped | State::Unknown => false,
        };
        let (endpoints, error) = service.report().map(|it| (it.endpoints, it.error)).unzip();
        let error = error.flatten();
        let has_endpoints = |all: &Vec<Endpoint>| {
            service.writes_status_file() && (error.is_none() || !all.is_empty())
        };
        let mut endpoints = endpoints.filter(is_current).filter(has_endpoints);
        endpoints.iter_mut().flatten().for_each(test_local_service);
        let is_down = endpoints.iter().flatten().any(|endpoint| endpoint.service_error.is_some());
        let outage = outage_summary(endpoints.as_deref()).or(is_down.then_some("service down"));
        let outage = outage.or(error.as_ref().map(|_| "error"));
        let summary =
            outage.map_or(state.name().into(), |outage| format!("{}, {outage}", state.name()));
        let command = record.as_ref().map(Record::command_line).unwrap_or_default();
        table.add_row([name.clone(), summary, scope.into(), command]);
        let mut lines = Vec::new();
        if state == State::Running || endpoints.is_some() {
            lines = service.describe_endpoints(endpoints.as_deref());
        }
        if let Some(record) = &record {
            let advice = reinstall::describe(&service, record, endpoints.as_deref());
            lines.extend(advice.iter().map(|line| log::escape(line).into_owned()));
        }
        lines.extend(error.iter().map(|why| format!("Error      {}", log::escape(why))));
        if named.is_some() || state != State::Running || outage.is_some() {
            lines.push(format!("Log        {}", service.command("logs")));
        }
        if !lines.is_empty() {
            details.push(format!("Service    {name}\n{}", lines.join("\n")));
        }
        objects.push(json!({
            "name": name,
            "state": state.name(),
            "scope": scope,
            "arguments": record.map(|record| record.arguments),
            "log": manager.log_location(name),
            "endpoints": endpoints,
            "error": error,
        }));
        if named.is_some() && state != State::Running {
            idle = Some(io::Error::other(format!("{name} is not running")));
        }
    }
    log::write_stdout(&if flags.is_set(JSON_ARG) {
        Value::Array(objects).to_string()
    } else if objects.is_empty() {
        "No service is installed. See pico service install --help.".into()
    } else {
        format!("{}\n\n{}", table.render(None).trim_end(), details.join("\n\n"))
    })?;
    idle.map_or(Ok(()), |why| Err(why.into()))
}

/// Connects to an HTTP service on this machine, because the agent learns of a stop or a start only
/// from the next request. Other protocols can log a connection without data as an attack.
fn test_local_service(endpoint: &mut Endpoint) {
    let authority = endpoint.service.strip_prefix("https://").unwrap_or(&endpoint.service);
    let addresses = match authority.strip_prefix("localhost:").map(str::parse::<u16>) {
        Some(Ok(port)) => {
            vec![(Ipv4Addr::LOCALHOST, port).into(), (Ipv6Addr::LOCALHOST, port).into()]
        }
        Some(Err(_)) | None => authority.parse::<SocketAddr>().into_iter().collect(),
    };
    if !addresses.first().is_some_and(|address| address.ip().is_loopback()) {
        return;
    }
    let is_listening = |address| TcpStream::connect_timeout(address, CONNECT_TIMEOUT).is_ok();
    if addresses.iter().any(is_listening) {
        endpoint.service_error.take_if(|error| !error.starts_with(HEALTH_CHECK_FAILS));
    } else {
        endpoint.service_error = Some("nothing accepts connections at this address".into());
    }
}

/// Summarizes the endpoints, unless all are online or their status is unknown.
pub(super) fn outage_summary(endpoints: Option<&[Endpoint]>) -> Option<&'static str> {
    let online = endpoints?.iter().filter(|endpoint| endpoint.status == Status::Online).count();
    (online < endpoints?.len()).then_some(if online == 0 { "offline" } else { "partly offline" })
}

/// Returns the installed services, or only those named `name`, of which one must exist.
pub(super) fn find_installed<'a>(
    managers: &'a [Box<dyn Manager>],
    name: Option<&str>,
) -> Result<Vec<InstalledService<'a>>, Refusal> {
    let wanted = name.map(full_name).transpose()?;
    let mut found = Vec::new();
    for manager in managers {
        let names = manager.installed_names().into_iter();
        for name in names.filter(|name| wanted.as_ref().is_none_or(|wanted| name == wanted)) {
            found.push(InstalledService { manager: &**manager, name });
        }
    }
    match wanted {
        Some(name) if found.is_empty() => Err(Refusal(format!(
            "no service is named {name}; see pico service status, which lists your own services \
             only without sudo"
        ))),
        Some(_) | None => Ok(found),
    }
}

/// Returns the services that use a profile, each with the command that applies `verb` to it, and
/// with whether it is an agent.
pub(in crate::commands) fn services_using_profile(
    profile: &str,
    verb: &str,
) -> Vec<(String, String, bool)> {
    filter_map_installed(|service, record| {
        (record.flag_value(ProfileSelection::FLAG)? == profile)
            .then(|| (service.name.clone(), service.command(verb), record.is_agent()))
    })
}

/// Lists the services that derive their endpoint from a profile's token, and whether each has
/// pinned the result.
pub(in crate::commands) fn services_deriving_endpoints(profile: &str) -> Vec<(String, bool)> {
    filter_map_installed(|service, record| {
        let may_have_short_names = record.arguments.iter().take(2).eq(["agent", "start"]);
        ((record.derives_endpoint() || may_have_short_names)
            && record.flag_value(ProfileSelection::FLAG)? == profile)
            .then(|| (service.name.clone(), record.has_pinned_endpoint))
    })
}

/// Returns the configuration file and the working directory of the server, if exactly one is
/// installed.
pub(in crate::commands) fn installed_server_config() -> Option<(PathBuf, PathBuf)> {
    let mut all = filter_map_installed(|_, record| {
        let file = record.flag_value(CONFIG_ARG).filter(|_| record.arguments[0] == "server")?;
        Some((file.into(), record.directory.clone()))
    });
    all.pop().filter(|_| all.is_empty())
}

fn filter_map_installed<T>(pick: impl Fn(&InstalledService<'_>, &Record) -> Option<T>) -> Vec<T> {
    let managers = Flags(Vec::new()).managers_to_search().unwrap_or_default();
    let all = find_installed(&managers, None).unwrap_or_default();
    all.iter().filter_map(|service| pick(service, &service.record()?)).collect()
}

impl InstalledService<'_> {
    pub(super) fn state(&self) -> State {
        self.manager.state(&self.name)
    }

    pub(super) fn record(&self) -> Option<Record> {
        self.manager.directory(&self.name).record().ok()
    }

    /// Returns whether the service is an agent that is set up to write a status file.
    pub(super) fn writes_status_file(&self) -> bool {
        self.record().is_some_and(|record| record.is_agent() && record.protection.is_some())
    }

    /// Reads the status file, which the service's account controls.
    pub(super) fn report(&self) -> Option<Report> {
        let path = self.manager.status_file(&self.name);
        let file = File::open(Some(path).filter(|path| path.is_file())?).ok()?;
        serde_json::from_slice(&read_all(file, REPORT_BYTES_MAX).ok()?).ok()
    }

    /// Returns the command that applies `verb` to this service.
    pub(super) fn command(&self, verb: &str) -> String {
        let pico = if self.manager.scope() == Scope::System {
            sudo::pico_as_root()
        } else {
            "pico".into()
        };
        format!("{pico} service {verb} {}", self.name)
    }

    /// Describes the `endpoints` of a running service, or why they are unknown.
    pub(super) fn describe_endpoints(&self, endpoints: Option<&[Endpoint]>) -> Vec<String> {
        let mut lines = Vec::new();
        if endpoints.is_none() && self.record().is_some_and(|record| record.is_agent()) {
            lines.push(if self.writes_status_file() {
                format!("Status     not reported yet; see {}", self.command("status"))
            } else {
                "Status     unknown until you repeat the service's install command".into()
            });
        }
        for Endpoint { name, service, status, reason, service_error, urls, access } in
            endpoints.unwrap_or_default()
        {
            lines.push(format!("Endpoint   {name}  ->  {service}"));
            lines.push(match status {
                Status::Connecting => "Status     connecting".into(),
                Status::Online => "Status     online".into(),
                Status::Offline => {
                    format!("Status     offline: {}", reason.as_deref().unwrap_or_default())
                }
            });
            lines.extend(service_error.iter().map(|error| format!("App        down: {error}")));
            lines.extend(urls.iter().map(|url| format!("URL        {url}")));
            lines.extend_from_slice(access);
        }
        lines.iter().map(|line| log::escape(line).into_owned()).collect()
    }
}

const REPORT_BYTES_MAX: u64 = 64 << 20;
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
