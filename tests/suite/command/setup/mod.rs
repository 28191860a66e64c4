//! Tests of the commands that set up a server and its users (`spec/profiles.md`).
#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod ci;
mod confirmation;
mod doctor;
mod everyday;
mod init;
mod install_script;
mod invite;
mod management;
mod ports;
mod profiles;
mod service;
mod web_server;

use pico_support::e2e::{Process, Runtime, Server, dead_address, listening, reserved_address};
use std::fs;
use std::io::Write as _;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// A working directory and a configuration directory, as one machine has them.
struct Machine {
    on: &'static Runtime,
    directory: PathBuf,
}

/// The result of a command.
#[derive(Debug)]
struct Run {
    code: Option<i32>,
    out: String,
    err: String,
}

impl Machine {
    fn new(on: &'static Runtime, name: &str) -> Self {
        let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join("setup").join(name);
        let _ = fs::remove_dir_all(&directory);
        fs::create_dir_all(&directory).unwrap();
        Self { on, directory: directory.canonicalize().unwrap() }
    }

    /// Returns a command with space-separated arguments.
    fn command(&self, arguments: &str) -> Command {
        let mut command = self.on.command();
        command.args(arguments.split_whitespace()).current_dir(&self.directory);
        command.env("PICO_CONFIG_DIR", self.path("config")).env("NO_PROXY", "*");
        command.env("XDG_STATE_HOME", self.path("default-state"));
        command
    }

    fn run(&self, arguments: &str) -> Run {
        Run::of(&mut self.command(arguments), "")
    }

    fn start(&self, arguments: &str) -> Process {
        Process::start("pico", &mut self.command(arguments))
    }

    /// Runs `pico init` with free ports, and with a CA that is unreachable.
    fn init(&self, domain: &str) -> Run {
        let ports = ["proxy.bind", "proxy.redirect", "upstream.bind", "admin.bind"];
        let ports = ports.map(|port| format!("--{port}-addr {}", reserved_address())).join(" ");
        self.run(&format!(
            "init {domain} --accept-terms --address 127.0.0.1 {ports} --gossip.bind-addr {} \
             --acme.dns.bind-addr {} --acme.directory https://{}/dir",
            dead_address(),
            reserved_address(),
            dead_address(),
        ))
    }

    /// Starts a node like one from `pico init`, but with a certificate from a private CA.
    fn serve(&self, domain: &str, more: &str) -> Server {
        self.run(&format!("cert server {domain} *.{domain}")).ok();
        fs::write(self.path("tokens.keys"), self.run("keygen").ok()).unwrap();
        let [proxy, upstream, admin] = [(); 3].map(|()| reserved_address());
        let auth = "auth: { keys-file: tokens.keys }";
        let plain = !more.contains("proxy.tls.client-ca");
        let configuration = format!(
            "proxy:\n  bind-addr: {proxy}\n  public-url: https://*.{domain}:{}\n  agents: true\n  \
             tls: {{ cert: {domain}.pem, key: {domain}.key, accept-plain: {plain} }}\n\
             upstream: {{ bind-addr: {upstream}, {auth} }}\n\
             admin: {{ bind-addr: {admin}, {auth} }}\n\
             gossip.bind-addr: 127.0.0.1:0\nworkers: 1\n{more}",
            proxy.port()
        );
        fs::write(self.path("pico.yaml"), configuration).unwrap();
        let mut process = self.start("server --config pico.yaml");
        let gossip: SocketAddr = process.wait_for("gossip", |line| listening(line, "gossip"));
        Server { process, proxy, upstream, admin, gossip }
    }

    /// Logs in with an invite from `server`.
    fn log_in(&self, server: &Self, arguments: &str) {
        let invite = server.run(&format!("invite {arguments}")).ok();
        Run::of(&mut self.command("login"), &invite).ok();
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    fn mode(&self, name: &str) -> u32 {
        fs::metadata(self.path(name)).unwrap().permissions().mode() & 0o777
    }
}

impl Run {
    fn of(command: &mut Command, input: &str) -> Self {
        let command = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        // The command may exit without reading its input.
        let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
        let output = child.wait_with_output().unwrap();
        let [out, err] = [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
        Self { code: output.status.code(), out, err }
    }

    /// Asserts success, and returns the standard output.
    #[track_caller]
    fn ok(self) -> String {
        assert_eq!(self.code, Some(0), "{self:?}");
        self.out
    }

    /// Asserts a usage error that mentions `word`.
    #[track_caller]
    fn refused(self, word: &str) -> String {
        assert!(self.code == Some(2) && self.err.contains(word), "{word}: {self:?}");
        assert_eq!(self.out, "");
        self.err
    }
}

/// Returns the value and the source of a key in the output of `pico config show --json`.
fn setting(json: &str, key: &str) -> [String; 2] {
    let all: Vec<serde_json::Value> = serde_json::from_str(json).unwrap();
    let row = all.iter().find(|row| row["key"] == key).unwrap();
    ["value", "from"].map(|field| row[field].as_str().unwrap().to_owned())
}
