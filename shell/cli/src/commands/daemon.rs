//! How a process behaves under a service manager (`docs/service.md`).

use pico_io::config::Setting;
use std::env;
use std::path::PathBuf;
use std::time::Duration;

/// Returns the file for the process's status, or `None` if no service manager runs this process.
pub(super) fn status_file() -> Option<PathBuf> {
    env::var_os(STATUS_FILE_VARIABLE).filter(|file| !file.is_empty()).map(PathBuf::from)
}

/// Returns whether a command is one that a service runs. Others can share its environment.
pub(super) fn is_service_command(matches: &clap::ArgMatches) -> bool {
    matches!(matches.subcommand_name(), Some("server" | "agent" | "http" | "tcp" | "udp"))
}

/// Returns the `grace-period` that replaces the default of an agent.
///
/// A manager starts the new process only after the old one has exited. A WebSocket, an event stream
/// or an SSH session would keep the endpoint offline for the whole default period. A server keeps
/// the default, because its endpoints stay online while it waits.
pub(super) fn grace_period(settings: &[Setting]) -> Option<Duration> {
    let is_set =
        settings.iter().any(|setting| setting.key == "grace-period" && setting.from != "default");
    let is_server = settings.iter().any(|setting| setting.key == "drain-delay");
    status_file().filter(|_| !is_set && !is_server).map(|_| AGENT_GRACE)
}

/// Takes the listening sockets that systemd has kept from the previous server process.
///
/// This changes the environment, so call it before any other thread starts.
#[cfg(target_os = "linux")]
pub(super) fn inherit_sockets() -> std::io::Result<()> {
    let mut inherited = listenfd::ListenFd::from_env();
    let sockets =
        (0..inherited.len()).filter_map(|index| match inherited.take_tcp_listener(index) {
            Ok(listener) => listener.map(Into::into),
            Err(_) => inherited.take_udp_socket(index).ok()?.map(Into::into),
        });
    pico_io::sys::socket_store::open(sockets.collect(), |address| {
        let warning = pico_io::config::Warning::Setting(format!(
            "no port uses the socket unit's socket on {address}, so its clients get no response; \
             give the unit one socket for each configured address"
        ));
        warning.log();
        pico_io::log::flush();
    })
}

/// The variable that `pico service` and the packaged units set.
pub(super) const STATUS_FILE_VARIABLE: &str = "PICO_DAEMON_STATUS_FILE";
/// The variable with the endpoint name that a service had when it was installed.
pub(super) const ENDPOINT_VARIABLE: &str = "PICO_DAEMON_ENDPOINT";
const AGENT_GRACE: Duration = Duration::from_secs(3);
