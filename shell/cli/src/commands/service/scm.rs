//! Calls to the service control manager of Windows, and the entry point of a service.

use super::manager::State;
use super::record::ServiceDirectory;
use super::step::wait_until;
use super::supervisor::Supervisor;
use super::windows::NOT_ELEVATED;
use pico_io::sys::thread::spawn;
use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::mpsc::channel;
use std::time::Duration;
use windows_service::service::{
    Service, ServiceAccess, ServiceAction, ServiceActionType, ServiceControl, ServiceControlAccept,
    ServiceErrorControl, ServiceExitCode, ServiceFailureActions, ServiceFailureResetPeriod,
    ServiceInfo, ServiceStartType, ServiceState, ServiceStatus, ServiceType,
};
use windows_service::service_control_handler::{self, ServiceControlHandlerResult};
use windows_service::service_manager::{ServiceManager, ServiceManagerAccess};
use windows_service::{Error, service_dispatcher};

/// Creates or updates a service that runs `pico service run DIRECTORY`, and starts it.
pub(super) fn install(
    name: &str,
    program: &Path,
    directory: &Path,
    stop_timeout: Duration,
) -> io::Result<()> {
    let info = ServiceInfo {
        name: name.into(),
        display_name: format!("Pico ({name})").into(),
        service_type: ServiceType::OWN_PROCESS,
        start_type: ServiceStartType::AutoStart,
        error_control: ServiceErrorControl::Normal,
        executable_path: program.into(),
        launch_arguments: vec!["service".into(), super::RUN_COMMAND.into(), directory.into()],
        dependencies: Vec::new(),
        account_name: None,
        account_password: None,
    };
    let access = ServiceAccess::CHANGE_CONFIG | ServiceAccess::START;
    let install = || -> Result<(), Error> {
        let service = if let Some(service) = open(name, access)? {
            service.change_config(&info)?;
            service
        } else {
            let manager =
                ServiceManager::local_computer(None::<&str>, ServiceManagerAccess::CREATE_SERVICE)?;
            manager.create_service(&info, access)?
        };
        // Windows repeats the last action for all further failures.
        let restart =
            ServiceAction { action_type: ServiceActionType::Restart, delay: RESTART_DELAY };
        service.update_failure_actions(ServiceFailureActions {
            reset_period: ServiceFailureResetPeriod::Never,
            reboot_msg: None,
            command: None,
            actions: Some(vec![restart]),
        })?;
        // The service also works without these settings.
        let _ = service.set_description("Runs Pico, a reverse tunnel. See pico service status.");
        let _ = service.set_preshutdown_timeout(stop_timeout.min(STOP_TIMEOUT_MAX));
        service.start::<&OsStr>(&[])
    };
    install().map_err(|error| failure(&format!("install {name}"), error))?;
    wait_until(TRANSITION_TIME, || current_state(name) != Some(ServiceState::StartPending));
    Ok(())
}

/// Stops a service, if it exists, and waits until it has drained.
pub(super) fn stop(name: &str, timeout: Duration) -> io::Result<()> {
    let failed = |error| failure(&format!("stop {name}"), error);
    let Some(service) = open(name, ServiceAccess::STOP).map_err(failed)? else { return Ok(()) };
    let is_stopped = wait_until(timeout.saturating_add(TRANSITION_TIME), || {
        let state = current_state(name);
        if state == Some(ServiceState::Running) {
            // This fails if the state has just changed, and is then repeated.
            let _ = service.stop();
        }
        state == Some(ServiceState::Stopped)
    });
    if is_stopped { Ok(()) } else { Err(io::Error::other(format!("{name} has not stopped"))) }
}

/// Deletes a service, if it exists.
pub(super) fn delete(name: &str) -> io::Result<()> {
    let service = open(name, ServiceAccess::DELETE);
    let deleted = service.and_then(|service| service.map_or(Ok(()), |service| service.delete()));
    deleted.map_err(|error| failure(&format!("delete {name}"), error))
}

/// Returns the command line of a service, or `None` if there is no such service. The line is empty
/// if it cannot be read.
pub(super) fn command_line(name: &str) -> Option<String> {
    let service = open(name, ServiceAccess::QUERY_CONFIG).transpose()?;
    let config = service.and_then(|service| service.query_config());
    Some(
        config
            .map(|config| config.executable_path.to_string_lossy().into_owned())
            .unwrap_or_default(),
    )
}

pub(super) fn state(name: &str) -> State {
    match current_state(name) {
        Some(ServiceState::Running) => State::Running,
        Some(ServiceState::StartPending) => State::Restarting,
        Some(_) => State::Stopped,
        None => State::Unknown,
    }
}

/// Connects this process to the service control manager, and returns when the service has stopped.
pub(super) fn dispatch(directory: PathBuf) -> io::Result<()> {
    let directory = DIRECTORY.get_or_init(|| directory);
    service_dispatcher::start(directory.file_name().unwrap_or_default(), service_main)
        .map_err(|error| failure("run outside the service manager", error))
}

extern "system" fn service_main(_: u32, _: *mut *mut u16) {
    // Windows restarts a service that exits without having reported that it has stopped.
    if DIRECTORY.get().is_none_or(|directory| serve(directory).is_err()) {
        std::process::exit(1);
    }
}

/// Runs the service until it is stopped. Fails if its command exits before that.
fn serve(path: &Path) -> io::Result<()> {
    let (events, received) = channel();
    let controls = events.clone();
    let handler = move |control: ServiceControl| {
        if matches!(control, ServiceControl::Stop | ServiceControl::Preshutdown) {
            let _ = controls.send(Event::Stop);
        } else if control != ServiceControl::Interrogate {
            return ServiceControlHandlerResult::NotImplemented;
        }
        ServiceControlHandlerResult::NoError
    };
    let handle = service_control_handler::register(path.file_name().unwrap_or_default(), handler)
        .map_err(io::Error::other)?;
    let report = |current_state, controls_accepted, wait_hint| {
        let status = ServiceStatus {
            service_type: ServiceType::OWN_PROCESS,
            current_state,
            controls_accepted,
            exit_code: ServiceExitCode::Win32(0),
            checkpoint: 0,
            wait_hint,
            process_id: None,
        };
        handle.set_service_status(status).map_err(io::Error::other)
    };
    let directory = ServiceDirectory(path.into());
    let (supervisor, input) = Supervisor::start(&directory)?;
    let timeout = directory.record()?.stop_timeout().min(STOP_TIMEOUT_MAX);
    spawn("pico-supervisor", move || {
        let _ = supervisor.wait();
        let _ = events.send(Event::Exited);
    })?;
    let accepted = ServiceControlAccept::STOP | ServiceControlAccept::PRESHUTDOWN;
    report(ServiceState::Running, accepted, Duration::ZERO)?;
    if received.recv() != Ok(Event::Stop) {
        return Err(io::Error::other("the command has exited"));
    }
    report(ServiceState::StopPending, ServiceControlAccept::empty(), timeout)?;
    drop(input);
    while received.recv_timeout(timeout) == Ok(Event::Stop) {}
    report(ServiceState::Stopped, ServiceControlAccept::empty(), Duration::ZERO)
}

#[derive(PartialEq, Eq)]
enum Event {
    /// The manager has requested a stop, or Windows is about to shut down.
    Stop,
    Exited,
}

/// Opens a service. Returns `None` if it does not exist.
fn open(name: &str, access: ServiceAccess) -> Result<Option<Service>, Error> {
    let manager = ServiceManager::local_computer(None::<&str>, ServiceManagerAccess::CONNECT)?;
    match manager.open_service(name, access) {
        Err(Error::Winapi(why)) if why.raw_os_error() == Some(ERROR_SERVICE_DOES_NOT_EXIST) => {
            Ok(None)
        }
        result => result.map(Some),
    }
}

fn current_state(name: &str) -> Option<ServiceState> {
    Some(open(name, ServiceAccess::QUERY_STATUS).ok()??.query_status().ok()?.current_state)
}

fn failure(action: &str, error: Error) -> io::Error {
    let why = if let Error::Winapi(why) = error { why } else { io::Error::other(error) };
    io::Error::other(if why.kind() == io::ErrorKind::PermissionDenied {
        format!("cannot {action}: {why}; {NOT_ELEVATED}")
    } else {
        format!("cannot {action}: {why}")
    })
}

/// The directory of this process's service. The manager calls a function without context.
static DIRECTORY: OnceLock<PathBuf> = OnceLock::new();

const ERROR_SERVICE_DOES_NOT_EXIST: i32 = 1060;
const RESTART_DELAY: Duration = Duration::from_secs(2);
/// The time that Windows itself allows for the start of a service.
const TRANSITION_TIME: Duration = Duration::from_secs(30);
/// A bound that fits the manager's 32-bit milliseconds.
const STOP_TIMEOUT_MAX: Duration = Duration::from_hours(24);
