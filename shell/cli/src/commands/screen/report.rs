//! The status file, from which `pico service` learns what the screen of a service would show.

use super::{DisplayedListener, access, describe_outage, describe_rejection};
use crate::commands::{daemon, service};
use pico_core::log_event::{ListenerAccess, LogEvent};
use pico_io::log::outage::describe_service_error;
use pico_io::run::Failure;
use pico_io::sys::clock::Clock;
use pico_io::sys::thread::{lock, spawn};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Mutex, OnceLock};
use std::{fs, io, mem};

/// The contents of the status file.
#[derive(Serialize, Deserialize)]
pub(crate) struct Report {
    /// When the process started, in Unix milliseconds.
    pub(crate) started_ms: u64,
    pub(crate) endpoints: Vec<Endpoint>,
    /// Why the process has exited, or has rejected its changed configuration file.
    #[serde(default)]
    pub(crate) error: Option<String>,
}

/// The status of one listener.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Endpoint {
    #[serde(rename = "endpoint")]
    pub(crate) name: String,
    pub(crate) service: String,
    pub(crate) status: Status,
    /// Why the listener is offline.
    pub(crate) reason: Option<String>,
    /// Why the local service is down, whether or not the listener is online.
    #[serde(default)]
    pub(crate) service_error: Option<String>,
    pub(crate) urls: Vec<String>,
    /// The lines that describe who can connect.
    pub(crate) access: Vec<String>,
}

/// Whether clients can reach a listener.
#[derive(Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Status {
    #[default]
    Connecting,
    Online,
    Offline,
}

/// Keeps the status file current. A thread writes it, so that workers never wait for the disk.
struct StatusFileWriter {
    /// Locked while the file is written.
    file: Mutex<PathBuf>,
    started_ms: u64,
    state: Mutex<State>,
    changed: SyncSender<()>,
}

#[derive(Default)]
struct State {
    endpoints: BTreeMap<DisplayedListener, Endpoint>,
    /// The reason why all listeners refuse clients, despite their tunnels.
    refusal_reason: Option<&'static str>,
    /// Why the changed configuration file was rejected.
    error: Option<String>,
    exit_reason: Option<String>,
}

/// Starts to write the status file, if this process is a service.
pub(crate) fn start() -> io::Result<()> {
    let Some(file) = daemon::status_file().filter(|_| WRITER.get().is_none()) else {
        return Ok(());
    };
    pico_io::run::observe_reloads(|error| {
        let error = error.map(|why| describe_invalid(why) + "; the previous one remains in effect");
        if WRITER.get().is_some_and(|writer| lock(&writer.state).error != error) {
            update_state(|state| state.error = error);
        }
    });
    let (changed, changes) = sync_channel(1);
    let started_ms = Clock::milliseconds_since_1970();
    WRITER.get_or_init(|| StatusFileWriter {
        file: file.into(),
        started_ms,
        state: Mutex::default(),
        changed,
    });
    spawn("pico-status", move || changes.iter().for_each(|()| write())).map(drop)
}

/// Writes why a service's process exits.
pub(crate) fn write_failure(failure: &Failure) {
    match failure {
        Failure::Usage(why) => write_exit_reason(&describe_invalid(&why.0)),
        Failure::Runtime(why) => write_exit_reason(&why.to_string()),
    }
}

/// Writes why a service's process exits, unless an earlier call has given a reason. Every user can
/// read `reason`.
pub(crate) fn write_exit_reason(reason: &str) {
    let reason = pico_io::parse::invite::redact(reason).replace('\n', "; ");
    if start().is_ok() {
        update_state(|state| _ = state.exit_reason.get_or_insert(reason));
        write();
    }
}

/// Describes a configuration error by its location alone. Every user can read the status file, and
/// the message can quote a secret.
fn describe_invalid(why: &str) -> String {
    // A URL with a password and a port ends like a location.
    let is_line = |text: &str| {
        let has_number = text.rsplit_once(':').is_some_and(|(_, line)| line.parse::<u64>().is_ok());
        has_number && !text.contains('@')
    };
    let location =
        why.lines().find_map(|line| line.split(": ").next().filter(|text| is_line(text)));
    let location = location.map(|location| format!(" at {location}")).unwrap_or_default();
    format!("the configuration is invalid{location}")
}

/// Writes the status file now.
pub(crate) fn write() {
    let Some(writer) = WRITER.get() else { return };
    let file = lock(&writer.file);
    let state = lock(&writer.state);
    let mut endpoints: Vec<_> = state.endpoints.values().cloned().collect();
    let interruption = state.refusal_reason;
    let error = state.exit_reason.clone().or_else(|| state.error.clone());
    drop(state);
    for endpoint in endpoints.iter_mut().filter(|_| interruption.is_some()) {
        endpoint.status = Status::Offline;
        endpoint.reason = interruption.map(String::from);
    }
    let text = serde_json::to_string(&Report { started_ms: writer.started_ms, endpoints, error });
    // On a full disk, no status is better than an outdated one.
    if service::write_world_readable(&file, &text.unwrap_or_default()).is_err() {
        let _ = fs::remove_file(&*file);
    }
}

/// Replaces the listeners. Those that remain keep their status.
pub(super) fn set_listeners(listed: &[DisplayedListener]) {
    update_state(|state| {
        let mut old = mem::take(&mut state.endpoints);
        for one in listed {
            let DisplayedListener { endpoint, service } = one.clone();
            let new = Endpoint { name: endpoint, service, ..Endpoint::default() };
            state.endpoints.entry(one.clone()).or_insert(old.remove(one).unwrap_or(new));
        }
    });
}

pub(super) fn set_paused(paused: bool) {
    update_state(|state| state.refusal_reason = paused.then_some("the agent is paused"));
}

pub(super) fn set_access(endpoint: &str, service: &str, access: &ListenerAccess) {
    update_endpoint(endpoint, service, |row| row.access = access::lines("", service, access));
}

/// Records an event, if it affects the status.
pub(super) fn record_event(event: &LogEvent) {
    if let LogEvent::Online { endpoint, service, .. } = event {
        update_endpoint(endpoint, service, |row| {
            row.status = Status::Online;
            row.reason = None;
        });
    } else if let LogEvent::Offline { endpoint, service, server, why, .. } = event {
        update_endpoint(endpoint, service, |row| {
            row.set_offline(format!("{server}: {}", describe_outage(*why, endpoint)));
        });
    } else if let LogEvent::Rejected { endpoint, service, status, code } = event {
        update_endpoint(endpoint, service, |row| {
            row.set_offline(format!(
                "refused with {}",
                describe_rejection(*status, code, endpoint)
            ));
        });
    } else if let LogEvent::PublicUrls { endpoint, service, urls } = event {
        update_endpoint(endpoint, service, |row| row.urls.clone_from(urls));
    } else if let LogEvent::ServiceUnreachable { endpoint, service, fault } = event {
        set_service_error(endpoint, service, Some(describe_service_error(service, *fault)));
    } else if let LogEvent::Draining { .. } = event {
        update_state(|state| state.refusal_reason = Some("the agent is stopping"));
    } else if let LogEvent::ServiceUnhealthy { endpoint, service, failure, .. } = event {
        let error = format!("{HEALTH_CHECK_FAILS}: {failure}");
        set_service_error(endpoint.as_str(), service, Some(error));
    } else if let LogEvent::ServiceHealthy { endpoint, service, .. }
    | LogEvent::ServiceReachable { endpoint, service, .. } = event
    {
        set_service_error(endpoint.as_str(), service, None);
    }
}

fn set_service_error(endpoint: &str, service: &str, error: Option<String>) {
    update_endpoint(endpoint, service, |row| row.service_error = error);
}

impl Endpoint {
    /// Returns whether the server keeps the endpoint closed because it is neither protected nor
    /// public, or `None` if the agent has not learned that yet.
    pub(crate) fn is_undeclared(&self) -> Option<bool> {
        // The text also identifies the state in the file of an agent that still runs 0.1.6.
        Some(self.access.first()?.contains(access::UNDECLARED_MESSAGE))
    }

    fn set_offline(&mut self, reason: String) {
        self.status = Status::Offline;
        self.reason = Some(reason);
    }
}

fn update_endpoint(endpoint: &str, service: &str, apply: impl FnOnce(&mut Endpoint)) {
    update_state(|state| {
        let listed = DisplayedListener { endpoint: endpoint.into(), service: service.into() };
        if let Some(found) = state.endpoints.get_mut(&listed) {
            apply(found);
        }
    });
}

fn update_state(apply: impl FnOnce(&mut State)) {
    if let Some(writer) = WRITER.get() {
        apply(&mut lock(&writer.state));
        // If the channel is full, the pending write includes this change.
        let _ = writer.changed.try_send(());
    }
}

/// The start of a service error that a successful connection does not refute.
pub(crate) const HEALTH_CHECK_FAILS: &str = "the health check fails";

/// Global like the log, because the command line runs one agent per process.
static WRITER: OnceLock<StatusFileWriter> = OnceLock::new();
