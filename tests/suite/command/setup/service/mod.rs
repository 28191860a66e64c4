//! `pico service`, with a temporary root and stubs of the managers' programs (`docs/service.md`).

mod install;
mod process;

use super::profiles::with_sample;
use super::{Machine, Run};
use pico_support::e2e::{Runtime, skip_without};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

const USER_UNITS: &str = "home/.config/systemd/user";
const SYSTEM_UNITS: &str = "root/etc/systemd/system";
const SPECIAL: &str = "a b%h $HOME & <c> \"d\" 'e' \\f";

/// A machine on which a user is logged in, and on which `PATH` has no real service manager.
struct Host(Machine);

impl Host {
    fn new(on: &'static Runtime, name: &str) -> Self {
        let host = Self(with_sample(on, &format!("service-{name}")));
        fs::create_dir(host.0.path("bin")).unwrap();
        for program in ["systemctl", "loginctl", "launchctl", "getent", "journalctl"] {
            link_stub(&host.0.path("bin").join(program));
        }
        symlink("/bin/mkdir", host.0.path("bin/mkdir")).unwrap();
        host.write("bin/systemctl.out", "ActiveState=active\n");
        host.write("bin/launchctl.out", "\tstate = running\n");
        host
    }

    /// Returns `pico service` with space-separated arguments, for systemd unless they name launchd.
    fn command(&self, arguments: &str) -> Command {
        let (verb, rest) = arguments.split_once(' ').unwrap_or((arguments, ""));
        let mut command = self.0.command(&format!("service {verb} --root"));
        command.arg(self.0.path("root"));
        command.args((!rest.contains("--manager")).then_some("--manager=systemd"));
        command.args(rest.split_whitespace()).env_clear().env("USER", "tester");
        for (name, path) in [("PATH", "bin"), ("HOME", "home"), ("PICO_CONFIG_DIR", "config")] {
            command.env(name, self.0.path(path));
        }
        command
    }

    fn run(&self, arguments: &str) -> Run {
        Run::of(&mut self.command(arguments), "")
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.0.path(file)).unwrap()
    }

    fn write(&self, file: &str, text: &str) {
        fs::create_dir_all(self.0.path(file).parent().unwrap()).unwrap();
        fs::write(self.0.path(file), text).unwrap();
    }

    /// Returns the verbs of the calls that have changed something since the last use.
    fn changes(&self) -> Vec<String> {
        let calls = fs::read_to_string(self.0.path("bin/calls")).unwrap_or_default();
        self.write("bin/calls", "");
        let verbs =
            calls.lines().filter_map(|it| it.split(' ').skip(1).find(|it| !it.starts_with('-')));
        verbs.filter(|it| !["show", "print", "passwd"].contains(it)).map(String::from).collect()
    }

    #[track_caller]
    fn assert_untouched(&self) {
        assert!(!self.0.path("root").exists() && !self.0.path("home").exists());
        assert_eq!(self.changes(), [""; 0]);
    }

    /// Checks a unit with systemd's own parser, and returns its text.
    fn verified(&self, units: &str, name: &str) -> String {
        let file = format!("{units}/{name}.service");
        let mut verify = Command::new("systemd-analyze");
        match verify.args(["verify", "--man=no"]).arg(self.0.path(&file)).output() {
            Ok(output) => {
                // Other units of this machine may have warnings, and old versions lack some keys.
                let messages = String::from_utf8_lossy(&output.stderr);
                let mut own = messages.lines().filter(|line| line.contains(name));
                assert!(own.all(|line| line.contains("Unknown key")), "{messages}");
            }
            Err(_) => skip_without("systemd-analyze"),
        }
        self.read(&file)
    }
}

/// Makes `path` a program that records its calls.
pub(super) fn link_stub(path: &Path) {
    symlink(Path::new(env!("CARGO_MANIFEST_DIR")).join("command/setup/stub.sh"), path).unwrap();
}

#[track_caller]
fn value<'a>(unit: &'a str, key: &str) -> &'a str {
    unit.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('=')).unwrap()
}
