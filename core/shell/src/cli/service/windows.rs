//! Services of Windows. The steps can be printed on any system.

use super::manager::{Manager, Scope, Service, State, foreign};
#[cfg(windows)]
use super::scm;
use super::step::Step;
use pico_io::config::Refusal;
use std::env;
use std::path::PathBuf;
use std::time::Duration;

/// The service control manager.
pub(super) struct Windows {
    program_files: PathBuf,
}

impl Windows {
    pub(super) fn new() -> Self {
        let directory = env::var_os("ProgramFiles").filter(|it| !it.is_empty());
        Self { program_files: directory.unwrap_or_else(|| r"C:\Program Files".into()).into() }
    }

    fn stop(&self, name: &str) -> Step {
        let timeout = self.directory(name).record().map_or(Duration::ZERO, |it| it.stop_timeout());
        let name = name.to_owned();
        let description = format!("# Stop the service {name}, if it is running");
        Step::new(description, move || scm::stop(&name, timeout))
    }
}

impl Manager for Windows {
    fn scope(&self) -> Scope {
        Scope::System
    }

    /// Any user can create directories in `ProgramData`, and could prepare a service's files there.
    fn services(&self) -> PathBuf {
        self.program_files.join("Pico").join("services")
    }

    fn check_ownership(&self, name: &str) -> Result<(), Refusal> {
        let directory = self.directory(name).0.to_string_lossy().into_owned();
        if scm::command_line(name).is_some_and(|line| !line.contains(&directory)) {
            return Err(foreign(&format!("the service {name}")));
        }
        Ok(())
    }

    fn install(&self, service: &Service) -> Result<Vec<Step>, Refusal> {
        let (name, program) = (service.name.clone(), service.program.clone());
        let (directory, timeout) = (self.directory(&name), service.record.stop_timeout());
        let private = directory.private();
        let description = format!(
            "# Create and start the service {name}, which runs as {ACCOUNT} at boot and restarts \
             after a failure:\n\"{}\" service run \"{}\"",
            program.display(),
            directory.0.display()
        );
        let system = PathBuf::from(env::var_os("SystemRoot").unwrap_or(r"C:\Windows".into()));
        let icacls = system.join("System32").join("icacls.exe");
        let [icacls, path] = [&icacls, &private].map(|path| path.to_string_lossy().into_owned());
        Ok(vec![
            self.stop(&name),
            directory.write_record(&service.record).with_hint(NOT_ELEVATED),
            Step::private_directory(private, None),
            Step::run(&[&icacls, &path, "/inheritance:r", "/grant:r", SYSTEM, ADMINISTRATORS]),
            directory.write_environment(&service.environment, None),
            Step::new(description, move || scm::install(&name, &program, &directory.0, timeout)),
        ])
    }

    fn uninstall(&self, name: &str) -> Vec<Step> {
        let owned = name.to_owned();
        vec![
            self.stop(name),
            Step::new(format!("# Delete the service {name}"), move || scm::delete(&owned)),
            Step::remove(self.directory(name).0),
        ]
    }

    fn state(&self, name: &str) -> State {
        scm::state(name)
    }
}

/// The service control manager of a system that has none.
#[cfg(not(windows))]
mod scm {
    use super::{Duration, State};
    use std::io::{ErrorKind::Unsupported, Result};
    use std::path::Path;

    pub(super) fn install(_: &str, _: &Path, _: &Path, _: Duration) -> Result<()> {
        Err(Unsupported.into())
    }

    pub(super) fn stop(_: &str, _: Duration) -> Result<()> {
        Err(Unsupported.into())
    }

    pub(super) fn delete(_: &str) -> Result<()> {
        Err(Unsupported.into())
    }

    pub(super) fn command_line(_: &str) -> Option<String> {
        None
    }

    pub(super) fn state(_: &str) -> State {
        State::Unknown
    }
}

pub(super) const NAME: &str = "windows";
/// The account of every service. Unlike the more limited accounts, it can read the user's profile.
pub(super) const ACCOUNT: &str = "LocalSystem";
pub(super) const NOT_ELEVATED: &str = "run this command in a terminal opened as administrator";
/// Full access for the system and for administrators, by SID because the names are translated.
const SYSTEM: &str = "*S-1-5-18:(OI)(CI)F";
const ADMINISTRATORS: &str = "*S-1-5-32-544:(OI)(CI)F";
