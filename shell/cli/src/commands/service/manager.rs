//! The interface of service managers, and the choice of one.

use super::account::{Account, is_root, sudo_user};
use super::check::Requirements;
use super::launchd::{self, Launchd};
use super::record::{Record, ServiceDirectory, full_name};
use super::step::Step;
use super::systemd::{self, Systemd};
use super::windows::{self, Windows};
use super::{DRY_RUN_ARG, MANAGER_ARG, ROOT_ARG, SYSTEM_ARG, USER_ARG};
use crate::commands::sudo;
use clap::ArgMatches;
use pico_io::config::Refusal;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{env, fs, io};
use strum::IntoStaticStr;

/// A service manager in one [`Scope`].
pub(super) trait Manager {
    fn scope(&self) -> Scope;

    /// Returns the parent of the services' directories.
    fn services_directory(&self) -> PathBuf;

    /// Fails if the manager has a service `name` that `pico service` has not installed.
    fn check_managed_by_pico(&self, name: &str) -> Result<(), Refusal>;

    /// Returns the steps that install and start a service, or replace and restart it.
    fn install(&self, service: &Service) -> Result<Vec<Step>, Refusal>;

    /// Returns the steps that stop and remove a service.
    fn uninstall_steps(&self, name: &str) -> Vec<Step>;

    /// Returns the step that stops a service, and waits until it has drained.
    fn stop(&self, name: &str) -> Step;

    /// Returns the steps that start a service, after stopping it if it is running.
    fn restart(&self, name: &str) -> io::Result<Vec<Step>>;

    fn state(&self, name: &str) -> State;

    /// Reads the variables of an installed service.
    fn environment(&self, name: &str) -> io::Result<BTreeMap<String, String>> {
        self.directory(name).environment()
    }

    /// Returns the file to which an agent writes its status.
    fn status_file(&self, name: &str) -> PathBuf {
        self.directory(name).status_file()
    }

    /// Prints the last `lines` lines of the log, and then new lines if `follows`.
    fn print_log(&self, name: &str, lines: usize, follows: bool) -> io::Result<()> {
        super::logs::print_file(&self.directory(name).log_file(), lines, follows)
    }

    /// Returns the command or the file that shows the log.
    fn log_location(&self, name: &str) -> String {
        self.directory(name).log_file().display().to_string()
    }

    fn directory(&self, name: &str) -> ServiceDirectory {
        ServiceDirectory(self.services_directory().join(name))
    }

    /// Returns the names of the installed services, in order.
    fn installed_names(&self) -> Vec<String> {
        let entries = fs::read_dir(self.services_directory()).into_iter().flatten().flatten();
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        let mut names: Vec<_> = names.filter(|name| full_name(name).as_ref() == Ok(name)).collect();
        names.sort_unstable();
        names
    }
}

/// A validated service. Its paths are UTF-8, and have no control characters.
pub(super) struct Service {
    pub(super) name: String,
    pub(super) program: PathBuf,
    pub(super) record: Record,
    pub(super) environment: BTreeMap<String, String>,
    pub(super) account: Account,
    pub(super) requirements: Requirements,
}

/// Whether a service belongs to the machine or to one account.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    System,
    User,
}

/// What a service is doing.
#[derive(Clone, Copy, PartialEq, Eq, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub(super) enum State {
    Running,
    /// The process has exited, and the manager is about to start it again.
    Restarting,
    Stopped,
    /// The manager cannot be queried.
    Unknown,
}

/// The flags of a subcommand, which `install` also accepts after the service's command.
pub(super) struct Flags<'a>(pub(super) Vec<&'a ArgMatches>);

impl Scope {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::System => SYSTEM_ARG,
            Self::User => USER_ARG,
        }
    }
}

impl State {
    pub(super) fn name(self) -> &'static str {
        self.into()
    }
}

impl Flags<'_> {
    pub(super) fn is_set(&self, id: &str) -> bool {
        self.get_all::<bool>(id).contains(&true)
    }

    pub(super) fn get<T: Clone + Send + Sync + 'static>(&self, id: &str) -> Option<T> {
        self.get_all(id).pop()
    }

    pub(super) fn get_all<T: Clone + Send + Sync + 'static>(&self, id: &str) -> Vec<T> {
        let given = self.0.iter().filter_map(|matches| matches.try_get_many::<T>(id).ok()?);
        given.flatten().cloned().collect()
    }

    pub(super) fn manager_name(&self) -> String {
        self.get(MANAGER_ARG).unwrap_or_else(|| NATIVE_MANAGER.into())
    }

    /// Returns the manager with which to install a service.
    pub(super) fn manager(&self) -> Result<Box<dyn Manager>, Refusal> {
        let is_system = is_root() || self.manager_name() == windows::NAME;
        self.open(self.scope()?.unwrap_or(if is_system { Scope::System } else { Scope::User }))
    }

    /// Returns the managers in which to look for services.
    pub(super) fn managers_to_search(&self) -> Result<Vec<Box<dyn Manager>>, Refusal> {
        self.scope()?.map_or_else(|| self.visible_managers(), |scope| Ok(vec![self.open(scope)?]))
    }

    /// Returns the system's manager and the user's, whatever scope is selected.
    pub(super) fn visible_managers(&self) -> Result<Vec<Box<dyn Manager>>, Refusal> {
        let user = self.open(Scope::User).ok().filter(|_| sudo_user().is_none());
        Ok([self.open(Scope::System)?].into_iter().chain(user).collect())
    }

    /// Fails if this process is not allowed to change the services of `manager`.
    pub(super) fn check_privileges(&self, manager: &dyn Manager) -> Result<(), Refusal> {
        let needs_root =
            manager.scope() == Scope::System && self.get::<PathBuf>(ROOT_ARG).is_none();
        if cfg!(unix) && needs_root && !is_root() {
            return Err(Refusal(format!("this is a system service; {}", sudo::privilege_advice())));
        }
        Ok(())
    }

    fn scope(&self) -> Result<Option<Scope>, Refusal> {
        match (self.is_set(SYSTEM_ARG), self.is_set(USER_ARG)) {
            (true, true) => Err(Refusal(format!("--{SYSTEM_ARG} conflicts with --{USER_ARG}"))),
            (false, true) if sudo_user().is_some() => {
                Err(Refusal(format!("--{USER_ARG} would use the services of root; omit sudo")))
            }
            (true, false) => Ok(Some(Scope::System)),
            (false, true) => Ok(Some(Scope::User)),
            (false, false) => Ok(None),
        }
    }

    fn open(&self, scope: Scope) -> Result<Box<dyn Manager>, Refusal> {
        let name = self.manager_name();
        let root = self.get::<PathBuf>(ROOT_ARG);
        if name != NATIVE_MANAGER && root.is_none() && !self.is_set(DRY_RUN_ARG) {
            return Err(Refusal(format!(
                "--{MANAGER_ARG}: this system uses {NATIVE_MANAGER}; add --{DRY_RUN_ARG} to print \
                 the steps"
            )));
        }
        let base = match scope {
            Scope::System => root.unwrap_or_else(|| "/".into()),
            Scope::User if name == windows::NAME => {
                return Err(Refusal(format!("--{USER_ARG}: Windows has only system services")));
            }
            Scope::User => user_base_directory(name == systemd::NAME)?,
        };
        super::invocation::path_to_text(&base)?;
        Ok(match name.as_str() {
            systemd::NAME => Box::new(Systemd::new(scope, base)),
            launchd::NAME => Box::new(Launchd::new(scope, &base)),
            _ => Box::new(Windows::new()),
        })
    }
}

/// Fails if `file` exists, unless it is a regular file with Pico's marker.
pub(super) fn check_ownership_marker(file: &Path) -> Result<(), Refusal> {
    let Ok(metadata) = file.symlink_metadata() else { return Ok(()) };
    if metadata.is_file()
        && fs::read_to_string(file).is_ok_and(|text| text.contains(OWNERSHIP_MARKER))
    {
        return Ok(());
    }
    Err(not_managed_error(&file.display().to_string()))
}

/// Returns the error for a service that Pico must not change.
pub(super) fn not_managed_error(what: &str) -> Refusal {
    Refusal(format!(
        "{what} was not written by pico service; remove it, or install with another --service-name"
    ))
}

/// Returns the user's configuration directory if `is_xdg`, and otherwise the home directory.
fn user_base_directory(is_xdg: bool) -> Result<PathBuf, Refusal> {
    let variable = |name| env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let home = variable("HOME");
    let base = if is_xdg {
        variable("XDG_CONFIG_HOME").or(home.map(|home| home.join(".config")))
    } else {
        home
    };
    base.ok_or_else(|| Refusal("cannot find the home directory; set HOME".into()))
}

/// The comment by which Pico recognizes its files. It must not change between versions.
pub(super) const OWNERSHIP_MARKER: &str = "Written by pico service install.";

const NATIVE_MANAGER: &str = if cfg!(windows) {
    windows::NAME
} else if cfg!(target_os = "macos") {
    launchd::NAME
} else {
    systemd::NAME
};
