//! Services of launchd: daemons, which start at boot, and agents, which start at login.

use super::account::user_id;
use super::manager::{MARKER, Manager, Scope, Service, State, check_marker};
use super::step::{Step, output, wait_until};
use pico_io::config::Refusal;
use pico_io::log;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The system's domain of launchd, or that of a user's session.
pub(super) struct Launchd {
    scope: Scope,
    library: PathBuf,
    domain: String,
}

impl Launchd {
    /// `base` is the root directory or the user's home directory.
    pub(super) fn new(scope: Scope, base: &Path) -> Self {
        let domain = match scope {
            Scope::System => "system".into(),
            Scope::User => format!("gui/{}", user_id()),
        };
        Self { scope, library: base.join("Library"), domain }
    }

    fn plist_file(&self, name: &str) -> PathBuf {
        let directory = if self.scope == Scope::System { "LaunchDaemons" } else { "LaunchAgents" };
        self.library.join(directory).join(format!("{name}.plist"))
    }

    fn target(&self, name: &str) -> String {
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
<!-- {MARKER} -->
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
            stop = service.record.stop_seconds,
        )
    }

    /// Unloads a service if it is loaded. `bootout` can return before the process has drained, and
    /// until then the label cannot be loaded again.
    fn unload(&self, name: &str) -> Step {
        let target = self.target(name);
        let timeout = self.directory(name).record().map_or(Duration::ZERO, |it| it.stop_timeout());
        Step::new(format!("# Run launchctl bootout {target}, if it is loaded"), move || {
            let result = output(&["launchctl", "bootout", &target]);
            let is_gone = || output(&["launchctl", "print", &target]).is_err();
            if wait_until(timeout.saturating_add(UNLOAD_TIME), is_gone) {
                return Ok(());
            }
            result.and_then(|_| Err(io::Error::other(format!("{target} has not stopped"))))
        })
    }
}

impl Manager for Launchd {
    fn scope(&self) -> Scope {
        self.scope
    }

    fn services(&self) -> PathBuf {
        self.library.join("Application Support/Pico/services")
    }

    fn check_ownership(&self, name: &str) -> Result<(), Refusal> {
        check_marker(&self.plist_file(name))
    }

    fn install(&self, service: &Service) -> Result<Vec<Step>, Refusal> {
        let name = &service.name;
        let (directory, file) = (self.directory(name), self.plist_file(name));
        let owner = (self.scope == Scope::System).then_some(service.account.id);
        let mut steps = Vec::new();
        if self.scope == Scope::User {
            log::write_stderr("a user service starts at login; to start at boot, use sudo");
            steps.push(Step::run(&["launchctl", "print", &self.domain]).with_hint(NO_SESSION));
        }
        steps.extend(file.exists().then(|| self.unload(name)));
        steps.extend([
            directory.write_record(&service.record),
            Step::private_directory(directory.private(), owner),
            directory.write_environment(&service.environment, owner),
            Step::write(file.clone(), self.plist(service)),
            Step::run(&["launchctl", "enable", &self.target(name)]),
            Step::run(&["launchctl", "bootstrap", &self.domain, &file.to_string_lossy()]),
        ]);
        Ok(steps)
    }

    fn uninstall(&self, name: &str) -> Vec<Step> {
        let (file, directory) = (self.plist_file(name), self.directory(name).0);
        vec![self.unload(name), Step::remove(file), Step::remove(directory)]
    }

    fn state(&self, name: &str) -> State {
        match output(&["launchctl", "print", &self.target(name)]) {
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
const UNLOAD_TIME: Duration = Duration::from_secs(15);
const NO_SESSION: &str = "a user service requires a desktop session; to install a system service, \
    run this command with sudo";
