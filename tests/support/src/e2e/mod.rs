//! Helpers for end-to-end tests, which run the real binaries on real sockets.
//!
//! All ports are chosen by the operating system. Every wait is for an event, such as an output
//! line, a byte or a process exit, and times out after [`PATIENCE`]. Every process is killed when
//! its handle is dropped. The tests are therefore reliable on a busy machine and leave no processes
//! behind.

mod browser;
mod deployment;
mod isolation;
mod load;
mod local;
mod pattern;
mod pebble;
mod ports;
mod process;
mod proxy;
mod relay;
mod service;
mod wire;

pub use browser::Browser;
pub use deployment::{TOKEN, TempDir, add_settings, deploy};
pub use isolation::{configure_network, hide_profiles, isolated};
pub use load::{Counters, Load, Pace};
pub use local::{Local, Row};
pub use pattern::{Check, Pattern};
pub use pebble::{Fetched, Https, Network, Pebble};
pub use ports::{dead_address, reserved_address};
pub use process::{Ended, Process};
pub use proxy::{Answer, ConnectProxy};
pub use relay::Relay;
pub use service::{Scripted, Service, Upgrades};
pub use wire::{Client, Head, Response, closing_answer};

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

/// The timeout for any single wait in a test. It is generous because these tests check correctness,
/// and benchmarks check speed.
pub const PATIENCE: Duration = Duration::from_mins(1);

/// The `pico` binary of one runtime.
#[derive(Debug)]
pub struct Runtime {
    /// The runtime's name, as `--version` prints it.
    pub name: &'static str,
    /// The name of the runtime's binary target in `tests/suite/Cargo.toml`.
    binary: &'static str,
    /// The environment variable that selects another binary to test.
    variable: &'static str,
}

/// The binary that runs on tokio.
pub static TOKIO: Runtime = Runtime { name: "tokio", binary: "test-pico", variable: "PICO_BIN" };

/// The binary that runs on async-std.
pub static ASYNC_STD: Runtime =
    Runtime { name: "async-std", binary: "test-pico-async-std", variable: "PICO_ASYNC_STD_BIN" };

/// The binaries for the two ends of a tunnel.
#[derive(Clone, Copy, Debug)]
pub struct Pair {
    /// The server's binary.
    pub server: &'static Runtime,
    /// The agent's binary.
    pub agent: &'static Runtime,
}

impl From<&'static Runtime> for Pair {
    fn from(runtime: &'static Runtime) -> Self {
        Self { server: runtime, agent: runtime }
    }
}

impl Runtime {
    /// Returns the path of the binary: the one that Cargo built with the tests, unless `PICO_BIN`
    /// or `PICO_ASYNC_STD_BIN` names another.
    pub fn path(&self) -> PathBuf {
        if let Some(path) = std::env::var_os(self.variable) {
            return path.into();
        }
        // A test program's path is `<target>/<profile>/deps/<name>-<hash>`.
        let test = std::env::current_exe().expect("the test program has a path");
        let folder = test.ancestors().nth(2).expect("the test program is in a target directory");
        folder.join(self.binary).with_extension(std::env::consts::EXE_EXTENSION)
    }

    /// Returns a command that runs this binary, with the default log level and without colors.
    pub fn command(&self) -> Command {
        with_test_environment(Command::new(self.path()))
    }

    /// Like [`Self::command`], but runs a shell script in which `"$0"` is this binary, and `"$@"`
    /// the command's arguments. Never put a path into the script itself: it can contain spaces.
    pub fn shell(&self, script: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", script]).arg(self.path());
        with_test_environment(command)
    }

    /// Like [`Self::command`], but the process can open at most `limit` file descriptors.
    pub fn command_with_descriptor_limit(&self, limit: usize) -> Command {
        self.shell(&format!(r#"ulimit -n {limit}; exec "$0" "$@""#))
    }

    /// Starts this binary with the given arguments, as a part of the test's [deployment](deploy).
    pub fn run(&self, args: &[&str]) -> Process {
        deploy(self.command().args(args))
    }

    /// Starts this binary with only the given arguments.
    pub fn run_bare(&self, args: &[&str]) -> Process {
        Process::start(&args.join(" "), self.command().args(args))
    }
}

fn with_test_environment(mut command: Command) -> Command {
    command.env_remove("RUST_LOG").env("NO_COLOR", "1");
    hide_profiles(&mut command);
    command
}

/// A running `pico server` process and its addresses.
#[derive(Debug)]
pub struct Server {
    /// The server process.
    pub process: Process,
    /// The address of the proxy port, for clients.
    pub proxy: SocketAddr,
    /// The address of the upstream port, for agents.
    pub upstream: SocketAddr,
    /// The address of the admin port, for operators.
    pub admin: SocketAddr,
    /// The address of the gossip port, for other nodes.
    pub gossip: SocketAddr,
}

impl Server {
    /// Starts a node of the test's [deployment](deploy) with extra arguments, and waits until its
    /// ports are bound.
    pub fn start(runtime: &Runtime, args: &[&str]) -> Self {
        Self::start_as(runtime.command(), args)
    }

    /// Like [`start`](Self::start), with the gossip port bound to `gossip`.
    pub fn start_at(runtime: &Runtime, gossip: &str, args: &[&str]) -> Self {
        Self::begin(runtime.command(), Some(gossip), args, deploy)
    }

    /// Like [`start`](Self::start), with a prepared command.
    pub fn start_as(command: Command, args: &[&str]) -> Self {
        Self::begin(command, None, args, deploy)
    }

    /// Like [`start`](Self::start), without a state directory and tokens. Unless `args` configure
    /// more, the node is a trial server.
    pub fn start_bare(runtime: &Runtime, args: &[&str]) -> Self {
        Self::start_bare_as(runtime.command(), args)
    }

    /// Like [`start_bare`](Self::start_bare), with a prepared command.
    pub fn start_bare_as(command: Command, args: &[&str]) -> Self {
        Self::begin(command, None, args, |command| Process::start("server", command))
    }

    fn begin(
        mut command: Command,
        gossip: Option<&str>,
        args: &[&str],
        start: fn(&mut Command) -> Process,
    ) -> Self {
        // Let the operating system pick the gossip port. Gossip needs both TCP and UDP, and a
        // reserved TCP port might not be free for UDP.
        let any = format!("{}:0", ports::unique_loopback());
        let mut all = vec!["server", "--gossip.bind-addr", gossip.unwrap_or(&any)];
        let ports = ["proxy", "upstream", "admin"]
            .map(|port| format!("--{port}.bind-addr={}", reserved_address()));
        all.extend(ports.iter().map(String::as_str));
        all.extend(args);
        let mut process = start(command.args(&all));
        let proxy = process.wait_for("the proxy port", |line| listening(line, "proxy"));
        let upstream = process.wait_for("the upstream port", |line| listening(line, "upstream"));
        let admin = process.wait_for("the admin port", |line| listening(line, "admin"));
        let gossip = process.wait_for("the gossip port", |line| listening(line, "gossip"));
        Self { process, proxy, upstream, admin, gossip }
    }

    /// Returns the flag with which another node joins this one.
    pub fn join_flag(&self) -> String {
        format!("--cluster.join={}", self.gossip)
    }

    /// Waits until the node knows another one, so that it no longer shuts down as the last node.
    pub fn wait_for_peer(&mut self) {
        self.process.wait_for("a peer", |line| line.contains("node found").then_some(()));
    }

    /// Opens a connection to the proxy port.
    pub fn client(&self) -> Client {
        Client::connect(self.proxy)
    }
}

/// A running `pico agent` process that serves one endpoint.
#[derive(Debug)]
pub struct Agent {
    /// The agent process.
    pub process: Process,
    node: usize,
}

impl Agent {
    /// Starts `pico agent http` for `endpoint` and `service`, and waits until it is connected to
    /// `server`.
    pub fn start(runtime: &Runtime, server: &Server, endpoint: &str, service: &str) -> Self {
        Self::towards(runtime, server.upstream, endpoint, service)
    }

    /// Like [`start`](Self::start), but connects to the address `to`, such as a load balancer.
    pub fn towards(runtime: &Runtime, to: SocketAddr, endpoint: &str, service: &str) -> Self {
        Self::with(runtime, to, endpoint, service, &[])
    }

    /// Like [`towards`](Self::towards), with extra arguments.
    pub fn with(
        runtime: &Runtime,
        to: SocketAddr,
        endpoint: &str,
        service: &str,
        more: &[&str],
    ) -> Self {
        let url = format!("http://{to}");
        let process = runtime
            .run(&[&["agent", "http", endpoint, service, "--connect.url", &url], more].concat());
        let mut agent = Self { process, node: 0 };
        agent.wait_until_online();
        agent
    }

    /// Returns the number of the node that the agent last connected to, such as 2 for `node-2`, or
    /// 0 if the node's name has no number.
    pub fn node(&self) -> usize {
        self.node
    }

    /// Waits for the agent's next report that it is online or has opened another tunnel.
    pub fn wait_until_online(&mut self) {
        self.node = self.process.wait_for_next("the agent to come online", |line| {
            // Match only the agent's plain-text status lines. Its log lines report the same event,
            // which must not count twice.
            let mut words = behind_time(line)?.split_whitespace();
            let kind = words.next();
            let online = matches!(
                (kind, words.nth(1)),
                (Some("Status"), Some("online")) | (Some("Tunnel"), Some("up"))
            );
            let name = words.nth(1).and_then(|name| name.strip_prefix("node-"));
            online.then(|| name.and_then(|at| at.parse().ok()).unwrap_or(0))
        });
    }
}

/// Returns the text after the timestamp in a plain status line of an agent, or `None` for any other
/// line.
pub fn behind_time(line: &str) -> Option<&str> {
    let (time, said) = line.split_once("   ")?;
    let shape = time.chars().map(|c| if c.is_ascii_digit() { '0' } else { c });
    shape.eq("0000-00-00 00:00:00".chars()).then_some(said)
}

/// The commands that their parent's help does not list.
pub const UNLISTED_COMMANDS: [&str; 4] = ["agent http", "agent tcp", "agent udp", "cluster"];

/// Returns the subcommands that a help text lists, except for `help`.
pub fn listed_commands(help: &str) -> Vec<&str> {
    let sections = help.split("\n\n").filter_map(|section| section.split_once(":\n"));
    // Only the top-level help has no such heading, and groups its commands under several others.
    let is_grouped = help.contains(" <COMMAND>\n") && !help.contains("\nCommands:\n");
    let lists = sections
        .filter(|(heading, _)| *heading == "Commands" || is_grouped && *heading != "Examples");
    // The first column is empty where a long description continues.
    let rows = lists.flat_map(|(_, rows)| rows.lines());
    let columns = rows.filter_map(|row| row.strip_prefix("  ")?.split("  ").next());
    let names = columns.flat_map(|column| column.split(", "));
    names.filter(|name| name.starts_with(char::is_alphabetic) && *name != "help").collect()
}

/// Parses a server's output line, and returns the address in it if the line reports that the port
/// named `port` is listening.
pub fn listening(line: &str, port: &str) -> Option<SocketAddr> {
    let mut words = line.split(|c: char| c.is_whitespace() || "\"=,".contains(c));
    let named = line.contains("listening") && words.clone().any(|word| word == port);
    named.then(|| words.find_map(|word| word.parse().ok()))?
}

/// Polls until `holds` returns true. Panics after [`PATIENCE`].
#[track_caller]
pub fn until(what: &str, mut holds: impl FnMut() -> bool) {
    until_some(what, || holds().then_some(()));
}

/// Like [`until`], but polls only four times per second. Use this to save CPU time if each poll
/// starts a process and the wait takes seconds.
#[track_caller]
pub fn until_slowly(what: &str, mut holds: impl FnMut() -> bool) {
    poll(what, Duration::from_millis(250), || holds().then_some(()));
}

/// Polls until `find` returns a value. Panics after [`PATIENCE`].
#[track_caller]
pub fn until_some<T>(what: &str, find: impl FnMut() -> Option<T>) -> T {
    poll(what, Duration::from_millis(2), find)
}

#[track_caller]
fn poll<T>(what: &str, pause: Duration, mut find: impl FnMut() -> Option<T>) -> T {
    let clock = pico_io::sys::clock::Clock::start();
    let end = clock.now() + PATIENCE;
    loop {
        if let Some(found) = find() {
            return found;
        }
        assert!(clock.now() < end, "timed out waiting for: {what}");
        // Polling without a pause would take CPU time from the processes that the test waits for.
        std::thread::park_timeout(pause);
    }
}

/// Prints that a test is skipped because the prerequisite `what` is missing.
///
/// Panics instead if `PICO_HAS` lists the prerequisite, so that a skipped test cannot be mistaken
/// for a passed one. The CI scripts list every prerequisite that they detect.
pub fn skip_without(what: &str) {
    assert_not_promised(what);
    println!("skipped: {what} is not available");
}

/// Panics if `PICO_HAS` lists the missing prerequisite `what`.
fn assert_not_promised(what: &str) {
    let has = std::env::var("PICO_HAS").unwrap_or_default();
    assert!(!has.split(',').any(|it| it == what), "{what} is missing, but PICO_HAS lists it");
}

/// Returns the path of a Python interpreter that has `package`, installing the package if
/// necessary. Returns `None` if Python is not installed.
pub fn python_with(package: &str) -> Option<PathBuf> {
    Command::new("python3").arg("--version").output().ok()?;
    let script = crate::root().join(".ci/python");
    let made = Command::new("bash").arg(script).arg(package).output().expect("bash starts");
    let error = String::from_utf8_lossy(&made.stderr);
    assert!(made.status.success(), "{package} could not be installed: {error}");
    let path = String::from_utf8(made.stdout).expect("the interpreter's path is UTF-8");
    Some(PathBuf::from(path.trim()))
}

/// Returns how many concurrent calls, up to `wanted`, a test can make without exceeding the file
/// descriptor limit of this process or its children.
pub fn affordable(wanted: usize) -> usize {
    let output = Command::new("sh").args(["-c", "ulimit -n"]).output();
    let text = output.map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned());
    let limit = text.ok().and_then(|text| text.parse::<usize>().ok()).unwrap_or(usize::MAX);
    // The test holds both the client's and the service's end of each call.
    wanted.min(limit.saturating_sub(128) / 3)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listening_address_is_parsed_from_both_log_formats() {
        let address = "127.0.0.1:40123".parse().ok();
        assert_eq!(listening("proxy     listening on 127.0.0.1:40123", "proxy"), address);
        assert_eq!(listening("INFO proxy listening addr=127.0.0.1:40123", "proxy"), address);
        assert_eq!(listening("proxy listening on 127.0.0.1:40123", "upstream"), None);
        assert_eq!(listening("proxy is 127.0.0.1:40123", "proxy"), None);
    }
}
