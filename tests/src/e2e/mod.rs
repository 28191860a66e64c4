//! Runs the real binaries, for the tests that need sockets and processes.
//!
//! Everything listens on a port that the system chose, every wait is for an event (a line, a
//! byte, the end of a process) and bounded by [`PATIENCE`], and every process dies with the value
//! that stands for it. So the tests hold on a busy machine and leave nothing behind.

mod isolation;
mod load;
mod local;
mod pattern;
mod ports;
mod process;
mod proxy;
mod relay;
mod service;
mod wire;

pub use isolation::isolated;
pub use load::{Load, Pace, Tally};
pub use local::{Local, Row};
pub use pattern::{Check, Pattern};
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

/// How long a single wait may take before the test fails. Far more than is ever needed: what is
/// slow is a test for a benchmark.
pub const PATIENCE: Duration = Duration::from_mins(1);

/// The `pico` binary of one runtime.
#[derive(Debug)]
pub struct Runtime {
    /// The runtime's name, as `--version` prints it.
    pub name: &'static str,
    /// The binary target in `tests/tests/Cargo.toml`.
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

    /// A command that runs this build.
    pub fn command(&self) -> Command {
        let mut command = Command::new(self.path());
        command.env_remove("RUST_LOG").env("NO_COLOR", "1");
        command
    }

    /// `pico` with these arguments.
    pub fn run(&self, args: &[&str]) -> Process {
        let mut command = self.command();
        command.args(args);
        Process::start(&args.join(" "), &mut command)
    }
}

/// A node.
#[derive(Debug)]
pub struct Server {
    /// The process.
    pub process: Process,
    /// Where clients send requests.
    pub proxy: SocketAddr,
    /// Where agents connect.
    pub upstream: SocketAddr,
    /// Where operators ask.
    pub admin: SocketAddr,
    /// Where other nodes connect.
    pub gossip: SocketAddr,
}

impl Server {
    /// Starts a node with these further arguments, and waits until its ports are bound.
    pub fn start(runtime: &Runtime, args: &[&str]) -> Self {
        Self::start_as(runtime.command(), args)
    }

    /// The same, with its gossip port at this address.
    pub fn start_at(runtime: &Runtime, gossip: &str, args: &[&str]) -> Self {
        Self::begin(runtime.command(), gossip, args)
    }

    /// The same of a command that has its environment already.
    pub fn start_as(command: Command, args: &[&str]) -> Self {
        // A reserved port might not be free for datagrams.
        Self::begin(command, &format!("{}:0", ports::unique_loopback()), args)
    }

    fn begin(mut command: Command, gossip: &str, args: &[&str]) -> Self {
        let mut all = vec!["server", "--gossip.bind-addr", gossip];
        let ports = ["proxy", "upstream", "admin"]
            .map(|port| format!("--{port}.bind-addr={}", reserved_address()));
        all.extend(ports.iter().map(String::as_str));
        all.extend(args);
        let mut process = Process::start(&all.join(" "), command.args(&all));
        let proxy = process.wait_for("the proxy port", |line| listening(line, "proxy"));
        let upstream = process.wait_for("the upstream port", |line| listening(line, "upstream"));
        let admin = process.wait_for("the admin port", |line| listening(line, "admin"));
        let gossip = process.wait_for("the gossip port", |line| listening(line, "gossip"));
        Self { process, proxy, upstream, admin, gossip }
    }

    /// A connection to the proxy port.
    pub fn client(&self) -> Client {
        Client::connect(self.proxy)
    }
}

/// An agent that forwards one endpoint.
#[derive(Debug)]
pub struct Agent {
    /// The process.
    pub process: Process,
    node: usize,
}

impl Agent {
    /// Starts `pico agent http` towards `service`, and waits until it is online.
    pub fn start(runtime: &Runtime, server: &Server, endpoint: &str, service: &str) -> Self {
        Self::towards(runtime, server.upstream, endpoint, service)
    }

    /// The same, towards whatever listens for agents at `to`.
    pub fn towards(runtime: &Runtime, to: SocketAddr, endpoint: &str, service: &str) -> Self {
        Self::with(runtime, to, endpoint, service, &[])
    }

    /// The same with these further arguments.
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

    /// The number in the name of the node at which it has last come online, such as 2 of
    /// `node-2`; 0 if there is none.
    pub fn node(&self) -> usize {
        self.node
    }

    /// Waits for the agent to say once more that it is online, or is so by one more node.
    pub fn wait_until_online(&mut self) {
        self.node = self.process.wait_for_next("word that it is online", |line| {
            // The log says it too.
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

/// What a plain line of an agent says behind the date and the time; nothing, if it is no such line.
pub fn behind_time(line: &str) -> Option<&str> {
    let (time, said) = line.split_once("   ")?;
    let shape = time.chars().map(|c| if c.is_ascii_digit() { '0' } else { c });
    shape.eq("0000-00-00 00:00:00".chars()).then_some(said)
}

/// The address in a line that says that `port` is bound.
pub fn listening(line: &str, port: &str) -> Option<SocketAddr> {
    let mut words = line.split(|c: char| c.is_whitespace() || "\"=,".contains(c));
    let named = line.contains("listening") && words.clone().any(|word| word == port);
    named.then(|| words.find_map(|word| word.parse().ok()))?
}

/// Asks again and again until something holds, which has to be in time.
#[track_caller]
pub fn until(what: &str, mut holds: impl FnMut() -> bool) {
    until_some(what, || holds().then_some(()));
}

/// Asks again and again until something is found, which has to be in time.
#[track_caller]
pub fn until_some<T>(what: &str, mut find: impl FnMut() -> Option<T>) -> T {
    let clock = pico_shell::Clock::start();
    let end = clock.now() + PATIENCE;
    loop {
        if let Some(found) = find() {
            return found;
        }
        assert!(clock.now() < end, "no {what} in time");
        // Polling without a pause would take CPU time from the processes that the test waits for.
        std::thread::park_timeout(Duration::from_millis(2));
    }
}

/// Says that a test is skipped because this machine lacks something. Where `PICO_HAS` names it,
/// as `.ci/run` does with all that it has seen to be here, that is a failure instead: nobody is to
/// take a test for passed that has not run.
pub fn skip_without(what: &str) {
    let has = std::env::var("PICO_HAS").unwrap_or_default();
    assert!(!has.split(',').any(|it| it == what), "PICO_HAS says that there is {what}");
    println!("no {what} here: skipped");
}

/// A Python that has this package, which is installed where it is not there; nothing if there is no
/// Python at all.
pub fn python_with(package: &str) -> Option<PathBuf> {
    Command::new("python3").arg("--version").output().ok()?;
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../.ci/python");
    let made = Command::new("bash").args([script, package]).output().expect("there is a shell");
    let error = String::from_utf8_lossy(&made.stderr);
    assert!(made.status.success(), "{package} could not be installed: {error}");
    let path = String::from_utf8(made.stdout).expect("a path");
    Some(PathBuf::from(path.trim()))
}

/// How many sockets one test may open in this process and each of its children without running
/// out of descriptors, at most `wanted`.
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
    fn a_bound_port_is_read_from_text_and_from_json() {
        let address = "127.0.0.1:40123".parse().ok();
        assert_eq!(listening("proxy     listening on 127.0.0.1:40123", "proxy"), address);
        assert_eq!(listening("INFO proxy listening addr=127.0.0.1:40123", "proxy"), address);
        assert_eq!(listening("proxy listening on 127.0.0.1:40123", "upstream"), None);
        assert_eq!(listening("proxy is 127.0.0.1:40123", "proxy"), None);
    }
}
