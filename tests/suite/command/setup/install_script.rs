//! `docs/deploy/install.sh`, with archives from `docs/deploy/package` on a local server.

use super::service::link_stub;
use super::{Machine, Run};
use pico_support::e2e::{Process, Runtime, skip_without};
use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

pico_support::once!(
    the_latest_or_a_named_version_is_installed,
    a_failure_keeps_the_installed_binary,
    a_truncated_script_does_nothing,
);

const SCRIPT: &str = include_str!("../../../../docs/deploy/install.sh");
const PROGRAM: &str = "#!/bin/sh\necho released\n";
/// Packages `PROGRAM`, and publishes it in the layout of the release workflow as version 9.9.9.
const PUBLISH: &str = r#"
python3 "$1" --target aarch64-apple-darwin --binary program --notices /dev/null packages
mkdir -p site/download/v9.9.9 site/latest/download
cd site/download/v9.9.9
mv ../../../packages/*.tar.gz pico-9.9.9-x86_64-unknown-linux-musl.tar.gz
sha256sum pico-* >SHA256SUMS
cp SHA256SUMS ../../latest/download
"#;

/// A machine that reports the CPU `x86_64`, and a server with one release.
struct Site {
    machine: Machine,
    url: String,
    _server: Process,
}

impl Site {
    fn start(on: &'static Runtime, name: &str) -> Option<Self> {
        for program in ["python3", "curl", "sha256sum"] {
            if Command::new(program).arg("--version").output().is_err() {
                skip_without(program);
                return None;
            }
        }
        let machine = Machine::new(on, name);
        fs::write(machine.path("program"), PROGRAM).unwrap();
        let package = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/deploy/package");
        let mut publish = Command::new("sh");
        Run::of(publish.args(["-ec", PUBLISH, "-", package]).current_dir(&machine.directory), "")
            .ok();
        fs::create_dir(machine.path("stubs")).unwrap();
        link_stub(&machine.path("stubs/uname"));
        fs::write(machine.path("stubs/uname.out"), "x86_64\n").unwrap();
        let mut serve = Command::new("python3");
        serve.args("-u -m http.server 0 --bind 127.0.0.1 --directory".split(' '));
        let mut server = Process::start("http.server", serve.arg(machine.path("site")));
        let url = server.wait_for("the address", |line| {
            Some(line.strip_prefix("Serving")?.split(['(', ')']).nth(1)?.to_owned())
        });
        Some(Self { machine, url, _server: server })
    }

    /// Pipes `script` into a shell.
    fn install(&self, script: &str, variables: &[(&str, &str)]) -> Run {
        let stubs = self.machine.path("stubs");
        let mut shell = Command::new("sh");
        shell.env_clear().current_dir(&self.machine.directory);
        shell.env("PATH", format!("{}:{}", stubs.display(), std::env::var("PATH").unwrap()));
        shell.env("PICO_RELEASES_URL", &self.url).env("PICO_INSTALL_DIR", "my bin");
        Run::of(shell.envs(variables.iter().copied()), script)
    }

    /// Returns the contents of the only file in the destination.
    fn installed(&self) -> String {
        assert_eq!(fs::read_dir(self.machine.path("my bin")).unwrap().count(), 1);
        fs::read_to_string(self.machine.path("my bin/pico")).unwrap()
    }
}

fn the_latest_or_a_named_version_is_installed(on: &'static Runtime) {
    let Some(site) = Site::start(on, "install-script") else { return };
    for version in ["", "9.9.9", "v9.9.9"] {
        let out = site.install(SCRIPT, &[("PICO_VERSION", version)]).ok();
        assert!(out.contains("9.9.9") && out.contains("PATH"), "{out}");
        assert_eq!((site.installed(), site.machine.mode("my bin/pico")), (PROGRAM.into(), 0o755));
        fs::write(site.machine.path("my bin/pico"), "old").unwrap();
    }
    let published = SCRIPT.replace("published_at=''", &format!("published_at='{}'", site.url));
    site.install(&published, &[("PICO_RELEASES_URL", "")]).ok();
    assert_eq!(site.installed(), PROGRAM);
}

fn a_failure_keeps_the_installed_binary(on: &'static Runtime) {
    let Some(site) = Site::start(on, "install-script-failures") else { return };
    fs::create_dir(site.machine.path("my bin")).unwrap();
    fs::write(site.machine.path("my bin/pico"), "old").unwrap();
    let fails = |variables: &[(&str, &str)], word: &str| {
        let run = site.install(SCRIPT, variables);
        assert!(run.code == Some(1) && run.err.contains(word), "{word}: {run:?}");
        assert_eq!(site.installed(), "old");
    };
    fails(&[("PICO_RELEASES_URL", "")], "not from a release");
    fails(&[("PICO_VERSION", "1.0.0")], "cannot download");
    symlink("program", site.machine.path("file")).unwrap();
    fails(&[("PICO_INSTALL_DIR", "file/bin")], "cannot write");
    let archive = "site/download/v9.9.9/pico-9.9.9-x86_64-unknown-linux-musl.tar.gz";
    fs::write(site.machine.path(archive), "damaged").unwrap();
    fails(&[], "checksum");
    for (cpu, word) in [("armv7l\n", "lists no binary for armv7"), ("mips\n", "Linux mips")] {
        fs::write(site.machine.path("stubs/uname.out"), cpu).unwrap();
        fails(&[], word);
    }
}

fn a_truncated_script_does_nothing(on: &'static Runtime) {
    let Some(site) = Site::start(on, "install-script-truncated") else { return };
    for (end, _) in SCRIPT.trim_end().match_indices('\n') {
        assert_eq!(site.install(&SCRIPT[..end], &[]).out, "");
    }
    assert!(!site.machine.path("my bin").exists() && !site.machine.path("stubs/calls").exists());
}
