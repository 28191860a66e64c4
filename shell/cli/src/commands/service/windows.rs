//! Services of Windows. The steps can be printed on any system.

use super::manager::{Manager, Scope, Service, State, not_managed_error};
#[cfg(windows)]
use super::scm;
use super::step::{Step, wait_until};
use pico_io::config::Refusal;
use std::fs::File;
use std::path::PathBuf;
use std::time::Duration;
use std::{env, io};

/// The service control manager.
pub(super) struct Windows {
    program_files: PathBuf,
}

impl Windows {
    pub(super) fn new() -> Self {
        let directory = env::var_os("ProgramFiles").filter(|path| !path.is_empty());
        Self { program_files: directory.unwrap_or_else(|| r"C:\Program Files".into()).into() }
    }

    /// Returns the service's own copy of the program. Its user could replace the original, and would
    /// then run code as `LocalSystem`.
    fn program(&self, name: &str) -> PathBuf {
        self.directory(name).0.join("pico.exe")
    }

    /// Returns the steps that copy `source`, and create or update the service and start it.
    fn start(&self, name: &str, source: PathBuf, timeout: Duration) -> [Step; 2] {
        let program = self.program(name);
        let directory = self.directory(name).0;
        let name = name.to_owned();
        let description = format!(
            "# Create and start the service {name}, which runs as {ACCOUNT} at boot and restarts \
             after a failure:\n\"{}\" service run \"{}\"",
            program.display(),
            directory.display()
        );
        let copy = Step::copy(source, program.clone());
        [copy, Step::new(description, move || scm::install(&name, &program, &directory, timeout))]
    }
}

impl Manager for Windows {
    fn scope(&self) -> Scope {
        Scope::System
    }

    /// Any user can create directories in `ProgramData`, and could prepare a service's files there.
    fn services_directory(&self) -> PathBuf {
        self.program_files.join("Pico").join("services")
    }

    fn check_managed_by_pico(&self, name: &str) -> Result<(), Refusal> {
        let directory = self.directory(name).0.to_string_lossy().into_owned();
        if scm::command_line(name).is_some_and(|line| !line.contains(&directory)) {
            return Err(not_managed_error(&format!("the service {name}")));
        }
        Ok(())
    }

    fn install(&self, service: &Service) -> Result<Vec<Step>, Refusal> {
        let name = &service.name;
        let directory = self.directory(&service.name);
        let private = directory.private_directory();
        let system = PathBuf::from(env::var_os("SystemRoot").unwrap_or(r"C:\Windows".into()));
        let icacls = system.join("System32").join("icacls.exe");
        let [icacls, path] = [&icacls, &private].map(|path| path.to_string_lossy().into_owned());
        let mut steps = vec![
            self.stop(name),
            directory.write_record_step(&service.record).with_hint(NOT_ELEVATED),
            Step::private_directory(private, None),
            Step::run(&[&icacls, &path, "/inheritance:r", "/grant:r", SYSTEM, ADMINISTRATORS]),
            directory.write_environment_step(&service.environment, None),
        ];
        steps.extend(self.start(name, service.program.clone(), service.record.stop_timeout()));
        Ok(steps)
    }

    fn uninstall_steps(&self, name: &str) -> Vec<Step> {
        let owned = name.to_owned();
        vec![
            self.stop(name),
            Step::new(format!("# Delete the service {name}"), move || scm::delete(&owned)),
            Step::remove(self.directory(name).0),
        ]
    }

    fn stop(&self, name: &str) -> Step {
        let timeout =
            self.directory(name).record().map_or(Duration::ZERO, |record| record.stop_timeout());
        let program = self.program(name);
        let name = name.to_owned();
        Step::new(format!("# Stop the service {name}, if it is running"), move || {
            scm::stop(&name, timeout)?;
            // The process locks its program until it exits, shortly after the service has stopped.
            let is_free =
                || !program.exists() || File::options().write(true).open(&program).is_ok();
            wait_until(EXIT_TIME, is_free);
            Ok(())
        })
    }

    /// Also updates the service's copy of the program, so that a restart completes an upgrade.
    fn restart(&self, name: &str) -> io::Result<Vec<Step>> {
        let start =
            self.start(name, env::current_exe()?, self.directory(name).record()?.stop_timeout());
        Ok([self.stop(name)].into_iter().chain(start).collect())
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
const EXIT_TIME: Duration = Duration::from_secs(5);
/// Full access for the system and for administrators, by SID because the names are translated.
const SYSTEM: &str = "*S-1-5-18:(OI)(CI)F";
const ADMINISTRATORS: &str = "*S-1-5-32-544:(OI)(CI)F";
