//! Services of launchd: daemons, which start at boot, and agents, which start at login.

use super::account::user_id;
use super::manager::{Manager, OWNERSHIP_MARKER, Scope, Service, State, check_ownership_marker};
use super::step::{Step, program_output, wait_until};
use crate::commands::{cert::shell_quote_path, sudo};
use pico_io::config::Refusal;
use pico_io::log;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The system's domain of launchd, or that of a user's session.
pub(super) struct Launchd {
    scope: Scope,
    library_directory: PathBuf,
    domain: String,
}

impl Launchd {
    /// `base` is the root directory or the user's home directory.
    pub(super) fn new(scope: Scope, base: &Path) -> Self {
        let domain = match scope {
            Scope::System => "system".into(),
            Scope::User => format!("gui/{}", user_id()),
        };
        Self { scope, library_directory: base.join("Library"), domain }
    }

    fn plist_file(&self, name: &str) -> PathBuf {
        let directory = if self.scope == Scope::System { "LaunchDaemons" } else { "LaunchAgents" };
        self.library_directory.join(directory).join(format!("{name}.plist"))
    }

    fn service_target(&self, name: &str) -> String {
        format!("{}/{name}", self.domain)
    }

    /// Returns the property list. The environment is not in it, because `launchctl print` shows a
    /// service's environment to other users.
    fn plist(&self, service: &Service) -> String {
        let user = match self.scope {
            Scope::System => {
                format!("  <key>UserName</key><string>{}</string>\n", escape(&service.account.name))
            }
            Scope::User => String::new(),
        };
        format!(
            r#"<?xml version="1.0" encoding="UTF-8"?>
<!DOCTYPE plist PUBLIC "-//Apple//DTD PLIST 1.0//EN" "http://www.apple.com/DTDs/PropertyList-1.0.dtd">
<!-- {OWNERSHIP_MARKER} -->
<plist version="1.0">
<dict>
  <key>Label</key><string>{name}</string>
  <key>ProgramArguments</key>
  <array>
    <string>{program}</string>
    <string>service</string>
    <string>run</string>
    <string>{directory}</string>
  </array>
{user}  <key>RunAtLoad</key><true/>
  <key>KeepAlive</key><true/>
  <key>ThrottleInterval</key><integer>2</integer>
  <key>ExitTimeOut</key><integer>{stop}</integer>
  <key>ProcessType</key><string>Interactive</string>
  <key>Umask</key><integer>63</integer>
</dict>
</plist>
"#,
            name = service.name,
            program = escape(&service.program.to_string_lossy()),
            directory = escape(&self.directory(&service.name).0.to_string_lossy()),
            stop = match self.scope {
                Scope::System => service.record.stop_seconds,
                Scope::User => service.record.stop_seconds.min(USER_STOP_SECONDS_MAX),
            },
        )
    }

    fn load_steps(&self, name: &str) -> [Step; 2] {
        let file = self.plist_file(name);
        [
            Step::run(&["launchctl", "enable", &self.service_target(name)]),
            Step::run(&["launchctl", "bootstrap", &self.domain, &file.to_string_lossy()]),
        ]
    }

    /// Warns about what macOS denies to a service but not to the check, which has the permissions
    /// of the terminal.
    fn warn_about_permissions(&self, service: &Service) {
        let Service { requirements, record, .. } = service;
        let home = PathBuf::from(service.environment.get("HOME").map_or("/", String::as_str));
        let own = [&service.program, &record.directory].map(PathBuf::as_path);
        let paths = requirements
            .paths
            .iter()
            .map(PathBuf::as_path)
            .chain(record.flag_value(super::CONFIG_ARG).map(Path::new));
        let paths: Vec<_> = paths.chain(own).map(|path| record.directory.join(path)).collect();
        let folders = PROTECTED_FOLDERS.iter().map(|name| home.join(name));
        for folder in folders.filter(|folder| paths.iter().any(|path| path.starts_with(folder))) {
            log::write_stderr(&format!(
                "warning: macOS may deny a service access to {}; move the files, or give {} Full \
                 Disk Access in System Settings > Privacy & Security",
                shell_quote_path(&folder),
                shell_quote_path(&service.program)
            ));
        }
        if self.scope == Scope::User && requirements.uses_network {
            log::write_stderr(
                "warning: to reach other machines on your network, a user service needs the Local \
                 Network permission in System Settings > Privacy & Security; a system service does not",
            );
        }
        let is_long = !requirements.drains_briefly
            && requirements.grace_period.as_secs() >= USER_STOP_SECONDS_MAX;
        if self.scope == Scope::User && is_long {
            log::write_stderr(&format!(
                "warning: launchd waits at most {USER_STOP_SECONDS_MAX}s for a user service to \
                 stop; lower grace-period"
            ));
        }
    }
}

impl Manager for Launchd {
    fn scope(&self) -> Scope {
        self.scope
    }

    fn services_directory(&self) -> PathBuf {
        self.library_directory.join("Application Support/Pico/services")
    }

    fn check_managed_by_pico(&self, name: &str) -> Result<(), Refusal> {
        check_ownership_marker(&self.plist_file(name))
    }

    fn install(&self, service: &Service) -> Result<Vec<Step>, Refusal> {
        let name = &service.name;
        let directory = self.directory(name);
        let file = self.plist_file(name);
        let owner = (self.scope == Scope::System).then_some(service.account.id);
        let mut steps = Vec::new();
        if self.scope == Scope::User {
            let advice = format!("for a system service, {}", sudo::privilege_advice());
            log::write_stderr(&format!("a user service starts at login, not at boot; {advice}"));
            let hint = format!("a user service requires a desktop session; {advice}");
            steps.push(Step::run(&["launchctl", "print", &self.domain]).with_hint(hint));
        }
        self.warn_about_permissions(service);
        steps.extend(file.exists().then(|| self.stop(name)));
        steps.extend([
            directory.write_record_step(&service.record),
            Step::private_directory(directory.private_directory(), owner),
            directory.write_environment_step(&service.environment, owner),
            Step::write(file, self.plist(service)),
        ]);
        steps.extend(self.load_steps(name));
        Ok(steps)
    }

    fn uninstall_steps(&self, name: &str) -> Vec<Step> {
        let file = self.plist_file(name);
        let directory = self.directory(name).0;
        vec![self.stop(name), Step::remove(file), Step::remove(directory)]
    }

    /// Unloads a service if it is loaded. `bootout` can return before the process has drained, and
    /// until then the label cannot be loaded again.
    fn stop(&self, name: &str) -> Step {
        let target = self.service_target(name);
        let timeout =
            self.directory(name).record().map_or(Duration::ZERO, |record| record.stop_timeout());
        Step::new(format!("# Run launchctl bootout {target}, if it is loaded"), move || {
            let result = program_output(&["launchctl", "bootout", &target]);
            let is_gone = || program_output(&["launchctl", "print", &target]).is_err();
            if wait_until(timeout.saturating_add(UNLOAD_TIMEOUT), is_gone) {
                return Ok(());
            }
            result.and_then(|_| Err(io::Error::other(format!("{target} has not stopped"))))
        })
    }

    fn restart(&self, name: &str) -> io::Result<Vec<Step>> {
        Ok([self.stop(name)].into_iter().chain(self.load_steps(name)).collect())
    }

    fn state(&self, name: &str) -> State {
        match program_output(&["launchctl", "print", &self.service_target(name)]) {
            Ok(text) if text.lines().any(|line| line.trim() == "state = running") => State::Running,
            Ok(_) => State::Restarting,
            Err(_) => State::Stopped,
        }
    }
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

pub(super) const NAME: &str = "launchd";
/// The time that launchd may need to release a label after the process has exited.
const UNLOAD_TIMEOUT: Duration = Duration::from_secs(15);
/// The longest `ExitTimeOut` that launchd is reported to honor for a user's service.
const USER_STOP_SECONDS_MAX: u64 = 60;
/// The folders that need the user's consent, relative to the home directory.
const PROTECTED_FOLDERS: [&str; 6] = [
    "Desktop",
    "Documents",
    "Downloads",
    "Library/Mobile Documents",
    "Library/CloudStorage",
    "/Volumes",
];
