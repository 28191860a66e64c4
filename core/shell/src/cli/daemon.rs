//! How a process behaves under a service manager (`spec/service.md`).

use pico_io::config::Setting;
use std::env;
use std::path::PathBuf;
use std::time::Duration;

/// Returns the file for an agent's status, or `None` if no service manager runs this process.
pub(super) fn status_file() -> Option<PathBuf> {
    env::var_os(STATUS_FILE_VARIABLE).filter(|file| !file.is_empty()).map(PathBuf::from)
}

/// Returns the `grace-period` that replaces the default of an agent or a server.
///
/// A manager starts the new process only after the old one has exited. A WebSocket, an event stream
/// or an SSH session would keep the endpoint offline for the whole default period. The nodes of a
/// cluster keep the default, because the other nodes serve in the meantime.
pub(super) fn grace_period(settings: &[Setting]) -> Option<Duration> {
    let keys = ["grace-period", "drain-delay", "cluster.join", "gossip.bind-addr"];
    let is_set = settings.iter().any(|it| keys.contains(&it.key.as_str()) && it.from != "default");
    let is_server = settings.iter().any(|it| it.key == "drain-delay");
    status_file().filter(|_| !is_set).map(|_| if is_server { SERVER_GRACE } else { AGENT_GRACE })
}

/// The variable that `pico service` and the packaged units set.
pub(super) const STATUS_FILE_VARIABLE: &str = "PICO_DAEMON_STATUS_FILE";
/// The variable with the endpoint name that a service had when it was installed.
pub(super) const ENDPOINT_VARIABLE: &str = "PICO_DAEMON_ENDPOINT";
const AGENT_GRACE: Duration = Duration::from_secs(3);
/// The first half is the default `drain-delay`.
const SERVER_GRACE: Duration = Duration::from_secs(10);
