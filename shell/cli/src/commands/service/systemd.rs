//! Services of systemd. The units follow those in `docs/deploy/systemd`.

use super::account::user_id;
use super::manager::{
    Manager, OWNERSHIP_MARKER, Scope, Service, State, check_ownership_marker, not_managed_error,
};
use super::step::{Step, program_output};
use crate::commands::cert::shell_quote_path;
use crate::commands::sudo;
use pico_io::config::Refusal;
use pico_io::log;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

/// The system's or a user's instance of systemd.
pub(super) struct Systemd {
    scope: Scope,
    /// The root directory, or the user's configuration directory.
    base_directory: PathBuf,
}

impl Systemd {
    pub(super) fn new(scope: Scope, base: PathBuf) -> Self {
        Self { scope, base_directory: base }
    }

    fn unit_file(&self, name: &str) -> PathBuf {
        let units = self.select_by_scope("etc/systemd/system", "systemd/user");
        self.base_directory.join(units).join(format!("{name}.service"))
    }

    fn environment_file(&self, name: &str) -> PathBuf {
        self.directory(name).private_directory().join("environment")
    }

    fn systemctl_command<'a>(&self, words: &[&'a str]) -> Vec<&'a str> {
        let user = self.select_by_scope(None, Some("--user"));
        ["systemctl"].into_iter().chain(user).chain(words.iter().copied()).collect()
    }

    fn select_by_scope<T>(&self, system: T, user: T) -> T {
        match self.scope {
            Scope::System => system,
            Scope::User => user,
        }
    }

    /// Rejects a service that this instance of systemd cannot start.
    fn check(&self, service: &Service) -> Result<(), Refusal> {
        let program = shell_quote_path(&service.program);
        let fix = "copy the program to /usr/local/bin, and run that copy";
        if cfg!(unix) && service.program.to_string_lossy().contains(['"', '\'', '\\']) {
            return Err(Refusal(format!("systemd rejects the characters in {program}; {fix}")));
        }
        let read = |file| fs::read_to_string(file).ok()?.trim().parse::<u16>().ok();
        let is_in_home = ["/home", "/root"].iter().any(|home| service.program.starts_with(home));
        if self.scope == Scope::System && is_in_home && read("/sys/fs/selinux/enforce") == Some(1) {
            log::write_stderr(&format!("warning: SELinux may not allow {program}; {fix}"));
        }
        let unprivileged = read("/proc/sys/net/ipv4/ip_unprivileged_port_start").unwrap_or(1024);
        match service.requirements.lowest_port {
            Some(port) if self.scope == Scope::User && port < unprivileged => {
                Err(Refusal(format!(
                    "a user service cannot listen on port {port}, but a system service can, even \
                     without running as root; {}",
                    sudo::privilege_advice()
                )))
            }
            Some(_) | None => Ok(()),
        }
    }

    fn render_unit(&self, service: &Service, environment: &Path) -> String {
        let Service { name, record, .. } = service;
        // systemd expands variables in the arguments, but not in the program's path.
        let arguments = record.arguments.iter().map(|word| quote(&word.replace('$', "$$")));
        let arguments = arguments.collect::<Vec<_>>().join(" ");
        let program = quote(&service.program.to_string_lossy());
        let mut directory = record.directory.to_string_lossy().replace('%', "%%");
        // The setting takes no quotes, and a line must not end with these characters.
        if directory.ends_with([' ', '\\']) {
            directory.push('/');
        }
        let command_settings = match &record.arguments[..] {
            [server, ..] if server == "server" => [EXEC_RELOAD, SOCKET_STORE].concat(),
            // The check makes `systemctl reload` fail if the agent would reject the file.
            [agent, start, ..] if agent == "agent" && start == "start" => {
                format!("ExecReload={program} service check {arguments}\n{EXEC_RELOAD}")
            }
            _ => String::new(),
        };
        // A user's instance has no network target, and lacks the privileges for the sandbox.
        let network =
            self.select_by_scope("Wants=network-online.target\nAfter=network-online.target\n", "");
        format!(
            "\
# {OWNERSHIP_MARKER} To change settings, use systemctl edit.
[Unit]
Description=Pico ({name})
{network}StartLimitIntervalSec=0

[Service]
Type=exec
WorkingDirectory={directory}
EnvironmentFile={environment}
ExecStart={program} {arguments}
{command_settings}Restart=always
RestartSec=2s
TimeoutStopSec={stop}s
KillMode=mixed
LimitNOFILE=1048576
UMask=0077
{sandbox}
[Install]
WantedBy={target}
",
            environment = environment.to_string_lossy().replace('%', "%%"),
            stop = record.stop_seconds,
            sandbox = self.select_by_scope(sandbox_settings(service), String::new()),
            target = self.select_by_scope("multi-user.target", "default.target"),
        )
    }
}

impl Manager for Systemd {
    fn scope(&self) -> Scope {
        self.scope
    }

    fn services_directory(&self) -> PathBuf {
        self.base_directory.join(self.select_by_scope("etc/pico/services", "pico/services"))
    }

    fn check_managed_by_pico(&self, name: &str) -> Result<(), Refusal> {
        let file = self.unit_file(name);
        if self.scope == Scope::User || file.symlink_metadata().is_ok() {
            return check_ownership_marker(&file);
        }
        // The new file would override a unit in these directories. That is harmless only for a unit
        // of Pico's package that is not in use.
        let link = self.unit_file(&format!("multi-user.target.wants/{name}"));
        for directory in ["run", "usr/local/lib", "usr/lib", "lib"] {
            let other =
                self.base_directory.join(format!("{directory}/systemd/system/{name}.service"));
            let Ok(text) = fs::read_to_string(&other) else { continue };
            if !text.contains("Documentation=man:pico-") {
                return Err(not_managed_error(&other.display().to_string()));
            }
            if link.is_symlink() {
                return Err(Refusal(format!(
                    "the package's unit {name} is enabled; keep using it, or run systemctl disable \
                     --now {name} first"
                )));
            }
        }
        Ok(())
    }

    fn install(&self, service: &Service) -> Result<Vec<Step>, Refusal> {
        self.check(service)?;
        let Service { name, environment, .. } = service;
        let directory = self.directory(name);
        let file = self.unit_file(name);
        let variables = self.environment_file(name);
        let unit = self.render_unit(service, &variables);
        let hint = self.select_by_scope(
            NO_SYSTEMD.into(),
            format!("{NO_USER_INSTANCE}, {}", sudo::privilege_advice()),
        );
        let mut steps = vec![
            Step::run(&self.systemctl_command(&["show", "--property=Version"])).with_hint(hint),
        ];
        steps.extend(self.select_by_scope(create_state_directory(service), None));
        steps.extend([
            directory.write_record_step(&service.record),
            Step::private_directory(directory.private_directory(), None),
            Step::write_secret(variables, render_environment_file(environment), environment, None),
            Step::write(file.clone(), unit),
            Step::run(&self.systemctl_command(&["daemon-reload"])),
            // With a path, this also works if the user's systemd has another XDG_CONFIG_HOME.
            Step::run(&self.systemctl_command(&["enable", &file.to_string_lossy()])),
        ]);
        // Without polkit, only root can enable lingering, and repeating that would fail.
        let lingers = Path::new("/var/lib/systemd/linger").join(&service.account.name).exists();
        if self.scope == Scope::User && !lingers {
            let user = user_id().to_string();
            let linger = Step::run(&["loginctl", "--no-ask-password", "enable-linger", &user]);
            steps.push(linger.with_hint(NO_LINGERING).warn_on_failure());
        }
        steps.push(Step::run(&self.systemctl_command(&["restart", name])));
        Ok(steps)
    }

    fn uninstall_steps(&self, name: &str) -> Vec<Step> {
        let file = self.unit_file(name);
        let mut steps = Vec::new();
        if file.exists() {
            steps.extend([
                self.stop(name),
                Step::run(&self.systemctl_command(&["disable", name])),
                Step::remove(file),
                Step::run(&self.systemctl_command(&["daemon-reload"])),
            ]);
        }
        steps.push(Step::remove(self.directory(name).0));
        steps
    }

    fn stop(&self, name: &str) -> Step {
        Step::run(&self.systemctl_command(&["stop", name]))
    }

    fn restart(&self, name: &str) -> io::Result<Vec<Step>> {
        Ok(vec![Step::run(&self.systemctl_command(&["restart", name]))])
    }

    fn environment(&self, name: &str) -> io::Result<BTreeMap<String, String>> {
        let file = self.environment_file(name);
        let text = fs::read_to_string(&file)
            .map_err(|why| io::Error::other(format!("cannot read {}: {why}", file.display())))?;
        Ok(parse_environment_file(&text))
    }

    fn status_file(&self, name: &str) -> PathBuf {
        let runtime = self.base_directory.join("run").join(name).join("status.json");
        self.select_by_scope(runtime, self.directory(name).status_file())
    }

    fn print_log(&self, name: &str, lines: usize, follows: bool) -> io::Result<()> {
        let mut journalctl = Command::new("journalctl");
        journalctl.args([self.select_by_scope("--unit", "--user-unit"), name, "--no-pager"]);
        let status =
            journalctl.arg(format!("--lines={lines}")).args(follows.then_some("--follow")).status();
        let status =
            status.map_err(|why| io::Error::other(format!("cannot run journalctl: {why}")))?;
        // Without a code, a signal has ended the output, as after `| head`.
        if status.code().is_none_or(|code| code == 0) {
            return Ok(());
        }
        Err(io::Error::other(format!("journalctl failed: {status}")))
    }

    fn state(&self, name: &str) -> State {
        match program_output(&self.systemctl_command(&["show", "--property=ActiveState", name]))
            .as_deref()
        {
            Ok("ActiveState=active" | "ActiveState=reloading") => State::Running,
            Ok("ActiveState=activating") => State::Restarting,
            Ok(_) => State::Stopped,
            Err(_) => State::Unknown,
        }
    }

    fn log_location(&self, name: &str) -> String {
        format!("journalctl {} {name}", self.select_by_scope("--unit", "--user-unit"))
    }
}

/// Returns the settings that confine a system service.
fn sandbox_settings(service: &Service) -> String {
    let Service { account, requirements, record, .. } = service;
    let listens = ["server", "forward"].contains(&record.arguments[0].as_str())
        || requirements.lowest_port.is_some_and(|port| port < 1024);
    let bind = if listens { "CAP_NET_BIND_SERVICE" } else { "" };
    // Without this capability, root cannot enter another user's directory.
    let files = if account.id == 0 { " CAP_DAC_OVERRIDE" } else { "" };
    let mut lines = vec![String::new(), format!("User={}", account.name.replace('%', "%%"))];
    // The directory of the status file.
    lines.push(format!("RuntimeDirectory={}\nRuntimeDirectoryPreserve=restart", service.name));
    lines.extend(listens.then(|| format!("AmbientCapabilities={bind}")));
    lines.push(format!("CapabilityBoundingSet={}", [bind, files].concat().trim()));
    let mut writable: Vec<_> = requirements.writable.iter().collect();
    match &requirements.state_directory {
        Some(path) if path == Path::new(STATE_DIRECTORY) => {
            lines.push("StateDirectory=pico\nStateDirectoryMode=0700".into());
        }
        other => writable.extend(other),
    }
    for path in &writable {
        lines.push(format!("ReadWritePaths={}", quote(&path.to_string_lossy())));
    }
    let mut paths = writable.into_iter().chain([&service.program, &record.directory]);
    let uses_tmp = requirements.uses_tmp
        || paths.any(|path| path.starts_with("/tmp") || path.starts_with("/var/tmp"))
        || record.arguments.iter().any(|word| word.contains("/tmp"))
        || service
            .environment
            .iter()
            .any(|(name, value)| name != "PATH" && value.contains("/tmp/"));
    lines.extend((!uses_tmp).then(|| "PrivateTmp=yes".to_owned()));
    lines.join("\n") + SANDBOX
}

/// Creates the state directory under the service's account, because the sandbox does not allow it.
fn create_state_directory(service: &Service) -> Option<Step> {
    let path = service.requirements.state_directory.clone();
    let path = path.filter(|path| path != Path::new(STATE_DIRECTORY) && !path.exists())?;
    let account = service.account.clone();
    Some(Step::new(
        format!("# Create {} as {}", shell_quote_path(&path), account.name),
        move || {
            let mut mkdir = account
                .command("mkdir".as_ref(), account.candidate_groups().first().copied().flatten());
            if mkdir.args(["-p", "-m", "700"]).arg(&path).output()?.status.success() {
                return Ok(());
            }
            Err(io::Error::other(format!(
                "state-dir: the user {} cannot create {}; create it, and make that user its owner",
                account.name,
                shell_quote_path(&path)
            )))
        },
    ))
}

/// Quotes one word of a setting, as in systemd.syntax(7).
fn quote(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/.-_@+,=:".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.into();
    }
    format!("\"{}\"", word.replace('\\', "\\\\").replace('"', "\\\"").replace('%', "%%"))
}

/// Formats the contents of an `EnvironmentFile`, as in systemd.exec(5).
fn render_environment_file(variables: &BTreeMap<String, String>) -> String {
    let mut text = String::new();
    for (name, value) in variables {
        text.extend([name.as_str(), "=\""]);
        for c in value.chars() {
            text.extend("\\\"$`".contains(c).then_some('\\').into_iter().chain([c]));
        }
        text.push_str("\"\n");
    }
    text
}

/// Parses the result of [`render_environment_file`], and the comments and unquoted values that an
/// operator may have added.
fn parse_environment_file(mut text: &str) -> BTreeMap<String, String> {
    let mut variables = BTreeMap::new();
    while !text.is_empty() {
        let (line, next_lines) = text.split_once('\n').unwrap_or((text, ""));
        let is_comment = line.trim_start().starts_with(['#', ';']);
        let Some((name, value)) = line.split_once('=').filter(|_| !is_comment) else {
            text = next_lines;
            continue;
        };
        // A quoted value can span several lines.
        let quoted = text[name.len() + 1..].trim_start_matches(' ').strip_prefix('"');
        let unquoted = || (value.trim().trim_matches('\'').to_owned(), next_lines);
        let (value, rest) = quoted.map_or_else(unquoted, parse_quoted);
        variables.insert(name.trim().to_owned(), value);
        text = rest;
    }
    variables
}

/// Returns the value before the closing double quote, and the text after that quote.
fn parse_quoted(text: &str) -> (String, &str) {
    let mut value = String::new();
    let mut chars = text.chars();
    while let Some(c) = chars.next().filter(|c| *c != '"') {
        let is_escape = c == '\\' && chars.as_str().starts_with(['\\', '"', '$', '`']);
        value.extend(if is_escape { chars.next() } else { Some(c) });
    }
    (value, chars.as_str())
}

pub(super) const NAME: &str = "systemd";
/// The state directory that systemd creates, as for the packaged unit.
pub(super) const STATE_DIRECTORY: &str = "/var/lib/pico";

/// Uses the shell's `kill`, because minimal systems lack `/bin/kill`.
const EXEC_RELOAD: &str = "ExecReload=/bin/sh -c 'kill -HUP $$MAINPID'\n";
/// Lets a single server keep its listening sockets open during a restart, but not after a failure.
const SOCKET_STORE: &str = "NotifyAccess=exec\nFileDescriptorStoreMax=8192\n\
    ExecStopPost=-/bin/sh -c '[ $$SERVICE_RESULT = success ] || \
    exec systemd-notify FDSTOREREMOVE=1 FDNAME=pico'\n";
const NO_SYSTEMD: &str = "pico service requires systemd on this system; in a container, run the \
    command directly, with a restart policy";
const NO_USER_INSTANCE: &str = "a user service requires systemd and a login session; to install a \
    system service";
const NO_LINGERING: &str = "the service runs only while you are logged in; to start it at boot, \
    run sudo loginctl enable-linger $USER";

/// The sandbox of the packaged units, except that profiles and folders in `/home` are readable.
const SANDBOX: &str = "
NoNewPrivileges=yes
ProtectSystem=strict
ProtectHome=read-only
PrivateDevices=yes
ProtectClock=yes
ProtectControlGroups=yes
ProtectHostname=yes
ProtectKernelLogs=yes
ProtectKernelModules=yes
ProtectKernelTunables=yes
ProtectProc=invisible
RestrictAddressFamilies=AF_INET AF_INET6 AF_NETLINK AF_UNIX
RestrictNamespaces=yes
RestrictRealtime=yes
RestrictSUIDSGID=yes
LockPersonality=yes
MemoryDenyWriteExecute=yes
SystemCallArchitectures=native
SystemCallFilter=@system-service
SystemCallFilter=~@privileged
SystemCallErrorNumber=EPERM
";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn environment_file_is_read_back_with_an_operators_additions() {
        let values = ["", "a=b", "two\nB=lines\n", " \\ \"$HOME\" `x` 'y' \\"];
        let mut variables: BTreeMap<_, _> = (0..)
            .zip(values)
            .map(|(number, value)| (format!("A{number}"), value.to_owned()))
            .collect();
        let text = render_environment_file(&variables) + "# C=no\n\nD=plain \nE='quoted'";
        variables.extend([("D".into(), "plain".into()), ("E".into(), "quoted".into())]);
        assert_eq!(parse_environment_file(&text), variables);
    }
}
