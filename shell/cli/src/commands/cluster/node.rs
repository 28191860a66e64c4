//! One node of a local cluster: its child process and its last known state.

use pico_io::config::Cluster;
use pico_io::embed::load_balancer::{Backend, PROBE_REQUEST, READY_RESPONSE_PREFIX};
use pico_io::sys::listen;
use rustix::process::{Pid, Signal, kill_process};
use serde::Deserialize;
use socket2::Socket;
use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, ChildStderr, Command, Stdio};
use std::time::Duration;

/// A node of the local cluster. Dropping it kills its process.
pub(super) struct Node {
    name: String,
    /// The running process, or a description of how the previous one exited.
    process: Result<Process, String>,
    /// The node's addresses, in the order of [`PORT_NAMES`]. They are read from the first process's
    /// log and reused after a restart.
    ports: [Option<SocketAddr>; 4],
    /// Sockets that reserve the node's ports across restarts.
    port_reservations: Vec<Socket>,
    /// Whether each port uses TLS.
    tls: [bool; 4],
    /// Whether the node has ever been ready.
    was_ready: bool,
}

struct Process {
    child: Child,
    state: State,
}

#[derive(Clone, Copy)]
enum State {
    Running,
    /// Suspended with `SIGSTOP`.
    Paused,
    /// Shutting down gracefully.
    Draining,
    /// Shutting down gracefully, to be restarted afterward.
    Restarting,
}

/// The fields of a node's JSON log line that `pico cluster` uses.
#[derive(Deserialize)]
struct LogLine {
    level: String,
    message: String,
    port: Option<String>,
    address: Option<String>,
    tls: Option<bool>,
    node: Option<String>,
    endpoint: Option<String>,
    reason: Option<String>,
    why: Option<String>,
    hint: Option<String>,
}

impl Node {
    /// Creates the node with zero-based index `at`, without starting it.
    pub(super) fn new(at: usize) -> Self {
        let name = format!("node-{}", at + 1);
        let process = Err("not started".into());
        Self {
            name,
            process,
            ports: [None; 4],
            port_reservations: Vec::new(),
            tls: [false; 4],
            was_ready: false,
        }
    }

    /// Starts a new process for this node, which joins the nodes at the addresses in `join`.
    /// Returns the process's log stream.
    pub(super) fn start(&mut self, join: &[String], settings: &Cluster) -> io::Result<ChildStderr> {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("server").args(["--parent", &std::process::id().to_string()]);
        for (port, address) in PORT_NAMES.iter().zip(self.ports) {
            let address = address.or_else(|| self.reserve_port()).unwrap_or(ANY_PORT);
            command.args([format!("--{port}.bind-addr"), address.to_string()]);
        }
        command.args(["--cluster.node-id", &self.name, "--cluster.join", &join.join(",")]);
        command.args(["--drain-delay", &format!("{}ms", settings.drain_delay.as_millis())]);
        command.arg("--config").arg(settings.node_config_file());
        command.args(["--workers", "1", "--log.format", "json", "--log.level", "info,request=off"]);
        // Do not pass on variables that apply to `pico cluster` itself or to a single node.
        command.env_remove("PICO_CONFIG").env_remove("PICO_GOSSIP_ADVERTISE_ADDR");
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        // Use a separate process group, so that Ctrl-C reaches only `pico cluster` and not the
        // nodes.
        command.process_group(0);
        let mut child = command.spawn()?;
        let log = child
            .stderr
            .take()
            .ok_or_else(|| io::Error::other("cannot capture the node's standard error"))?;
        self.process = Ok(Process { child, state: State::Running });
        Ok(log)
    }

    /// Reserves a port that is free for both TCP and UDP. If this fails, the node picks its own
    /// port.
    fn reserve_port(&mut self) -> Option<SocketAddr> {
        let socket = listen::reserve(ANY_PORT).ok()?;
        let address = socket.local_addr().ok()?.as_socket()?;
        UdpSocket::bind(address).ok()?;
        self.port_reservations.push(socket);
        Some(address)
    }

    /// Processes a line of the node's log, recording any listening address. Returns the text to
    /// show to the user, if any.
    pub(super) fn handle_log_line(&mut self, text: &str) -> Option<String> {
        let Ok(line) = serde_json::from_slice::<LogLine>(text.as_bytes()) else {
            // Pass through output that is not JSON, such as a fatal error message.
            return Some(text.to_owned());
        };
        if line.message == "listening" {
            let at = PORT_NAMES.iter().position(|port| line.port.as_deref() == Some(port));
            let at = at.unwrap_or(PORT_NAMES.len());
            if let (Some(port), Some(tls)) = (self.ports.get_mut(at), self.tls.get_mut(at)) {
                *port = line.address.and_then(|address| address.parse().ok());
                *tls = line.tls == Some(true);
            }
            return None;
        }
        // Match only the prefix "ready", because a node that could not fully join the cluster logs
        // a longer message that starts with that word.
        self.was_ready |= line.message.starts_with("ready");
        let LogLine { level, message, node, endpoint, reason, why, hint, .. } = line;
        let summary = if level == "INFO" { message } else { format!("{level} {message}") };
        let all = [Some(summary), node, endpoint, reason, why, hint];
        Some(all.into_iter().flatten().collect::<Vec<_>>().join("  "))
    }

    /// Handles the exit of the node's process. Returns whether to restart the node, or `None` if
    /// no process was running.
    pub(super) fn on_exit(&mut self) -> Option<bool> {
        let mut process = std::mem::replace(&mut self.process, Err(String::new())).ok()?;
        let how = match process.child.wait() {
            Ok(status) => {
                status.code().map_or("killed".into(), |code| format!("exited with {code}"))
            }
            Err(error) => error.to_string(),
        };
        self.process = Err(how);
        Some(matches!(process.state, State::Restarting))
    }

    pub(super) fn kill(&mut self) -> Result<&'static str, String> {
        let process = self.process()?;
        process.child.kill().map_err(|error| error.to_string())?;
        // Killing the node cancels a pending restart.
        if let State::Restarting = process.state {
            process.state = State::Draining;
        }
        Ok("was killed")
    }

    pub(super) fn pause(&mut self) -> Result<&'static str, String> {
        let process = self.process()?;
        match process.state {
            State::Running => process.signal(Signal::STOP, State::Paused)?,
            State::Paused => return Err("is already paused".into()),
            State::Draining | State::Restarting => return Err("is shutting down".into()),
        }
        Ok("is paused")
    }

    pub(super) fn resume(&mut self) -> Result<&'static str, String> {
        let process = self.process()?;
        let State::Paused = process.state else { return Err("is not paused".into()) };
        process.signal(Signal::CONT, State::Running)?;
        Ok("has resumed")
    }

    /// Starts a graceful shutdown, followed by a restart if `again` is set.
    pub(super) fn drain(&mut self, again: bool) -> Result<&'static str, String> {
        let process = self.process()?;
        let then = if again { State::Restarting } else { State::Draining };
        match process.state {
            State::Running => process.signal(Signal::TERM, then)?,
            State::Paused => return Err("is paused: resume it first".into()),
            // Do not send a second signal, which would make the node exit immediately.
            State::Draining | State::Restarting if again => {
                process.state = then;
                return Ok("is draining and will then restart");
            }
            State::Draining | State::Restarting => return Err("is already draining".into()),
        }
        Ok("is draining")
    }

    fn process(&mut self) -> Result<&mut Process, String> {
        self.process.as_mut().map_err(|_| "is not running".into())
    }

    /// Returns whether the node has no running process.
    pub(super) fn is_down(&self) -> bool {
        self.process.is_err()
    }

    pub(super) fn has_been_ready(&self) -> bool {
        self.was_ready && self.ports.iter().all(Option::is_some)
    }

    /// Returns the node's addresses for the load balancer, once they are known.
    pub(super) fn backend(&self) -> Option<Backend> {
        let [proxy, upstream, admin, _] = self.ports;
        Some(Backend { proxy: proxy?, upstream: upstream?, admin: admin? })
    }

    /// Returns whether the proxy, upstream and admin ports use TLS.
    pub(super) fn uses_tls(&self) -> [bool; 3] {
        let [proxy, upstream, admin, _] = self.tls;
        [proxy, upstream, admin]
    }

    pub(super) fn gossip_address(&self) -> Option<String> {
        let [.., gossip] = self.ports;
        gossip.map(|gossip| gossip.to_string())
    }

    /// Returns a short description of the node's state.
    pub(super) fn describe_state(&self) -> &str {
        match self.process.as_ref().map(|process| process.state) {
            Ok(State::Running) => "running",
            Ok(State::Paused) => "paused",
            Ok(State::Draining) => "draining",
            Ok(State::Restarting) => "restarting",
            Err(how) => how,
        }
    }

    /// Returns the node's row for the status table, in the order of [`COLUMNS`].
    pub(super) fn status_row(&self) -> [String; COLUMNS.len()] {
        let pid =
            self.process.as_ref().map_or("-".into(), |process| process.child.id().to_string());
        let [_, _, admin, _] = self.ports;
        let ready = admin.filter(|_| !self.is_down()).map_or("-", check_ready);
        let at = |port: Option<SocketAddr>| port.map_or("-".into(), |port| port.to_string());
        let [proxy, upstream, admin, gossip] = self.ports.map(at);
        let name = self.name.clone();
        let state = self.describe_state().into();
        [name, state, ready.into(), pid, proxy, upstream, admin, gossip]
    }
}

impl Process {
    fn signal(&mut self, signal: Signal, then: State) -> Result<(), String> {
        kill_process(Pid::from_child(&self.child), signal).map_err(|error| error.to_string())?;
        self.state = then;
        Ok(())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Both calls fail only if the process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Queries `/ready` on a node's admin port and describes the result.
fn check_ready(admin: SocketAddr) -> &'static str {
    let ask = || -> io::Result<bool> {
        let mut stream = TcpStream::connect_timeout(&admin, READY_TIMEOUT)?;
        stream.set_read_timeout(Some(READY_TIMEOUT))?;
        stream.write_all(PROBE_REQUEST)?;
        let mut start = [0; READY_RESPONSE_PREFIX.len()];
        stream.read_exact(&mut start)?;
        Ok(start == READY_RESPONSE_PREFIX)
    };
    match ask() {
        Ok(true) => "ready",
        Ok(false) => "not ready",
        Err(_) => "no response",
    }
}

/// The names of a node's ports, as used in its flags and log.
const PORT_NAMES: [&str; 4] = ["proxy", "upstream", "admin", "gossip"];
const ANY_PORT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

pub(super) const COLUMNS: &[&str] =
    &["NODE", "STATE", "READINESS", "PID", "PROXY", "UPSTREAM", "ADMIN", "GOSSIP"];
/// The columns to omit, in order, when the terminal is too narrow.
pub(super) const OPTIONAL_COLUMNS: &[&str] = &["GOSSIP", "PID", "ADMIN", "UPSTREAM", "PROXY"];

/// Timeout for a node's readiness check.
const READY_TIMEOUT: Duration = Duration::from_millis(300);
