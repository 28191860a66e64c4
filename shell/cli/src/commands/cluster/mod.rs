//! `pico cluster`: a local test cluster behind a load balancer. Each node is a separate process, so
//! killing a node is a real crash.

mod commands;
mod node;

use super::table::{Table, terminal_width};
use commands::{Command, HELP};
use node::Node;
use pico_io::config::{CLUSTER_KEYS, Cluster, Refusal};
use pico_io::driver::process;
use pico_io::embed::load_balancer::BalancerThread;
use pico_io::log::{self, Logs};
use pico_io::run::{Failure, server};
use pico_io::sys::listen;
use pico_io::sys::platform::Platform;
use pico_io::sys::thread::spawn;
use std::io::{self, BufRead as _, IsTerminal as _};
use std::net::SocketAddr;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

/// Defines `pico cluster` and its flags.
pub(crate) fn command() -> clap::Command {
    clap::Command::new("cluster")
        .about("Run a local test cluster whose nodes you can kill, pause and restart")
        .after_help(EXAMPLES)
        .args(CLUSTER_KEYS.arguments())
}

/// Defines the hidden `--parent` flag, which passes the process ID of `pico cluster` to a node.
pub(crate) fn parent_pid_flag() -> clap::Arg {
    let number = clap::value_parser!(u32);
    clap::Arg::new("parent").long("parent").hide(true).value_parser(number)
}

/// An input to the main loop of `pico cluster`.
enum Event {
    /// A node's process wrote a log line.
    LogLine { node: usize, text: String },
    /// A node's process exited.
    /// This is the last event of a process, so it never overlaps with a restarted one.
    Exited { node: usize },
    /// The user typed a line.
    Input(String),
    /// The cluster should stop: standard input or output was closed, or a signal arrived.
    Stop,
}

/// Runs a cluster until the user types `quit`, standard input closes, or a signal arrives.
pub(crate) fn run<P: Platform>(settings: &Cluster) -> Result<(), Failure> {
    log::start(Logs::quiet());
    let bind = |key, address| server::bind(key, address, listen::bind).map_err(Refusal);
    let proxy = bind("proxy.bind-addr", settings.proxy)?;
    let upstream = bind("upstream.bind-addr", settings.upstream)?;
    let (sender, events) = channel();
    let mut supervisor = Supervisor { nodes: Vec::new(), sender: sender.clone(), settings };
    supervisor.start_all(&events)?;
    let backends = supervisor.nodes.iter().filter_map(Node::backend).collect();
    let [proxy_tls, upstream_tls, admin_tls] =
        supervisor.nodes.first().map(Node::uses_tls).unwrap_or_default();
    if admin_tls {
        let why = "admin.tls.cert: not supported by pico cluster, whose load balancer checks \
            readiness over plain HTTP; remove the setting";
        return Err(Refusal(why.into()).into());
    }
    let balancer = BalancerThread::start::<P>(proxy, upstream, backends)?;
    print_urls(settings.nodes, (balancer.proxy, proxy_tls), (balancer.upstream, upstream_tls));
    spawn_input_threads::<P>(&sender)?;
    log::on_stdout_closed(move || {
        let _ = sender.send(Event::Stop);
    });
    for event in &events {
        match event {
            Event::LogLine { node, text } => supervisor.on_log_line(node, &text),
            Event::Exited { node } => supervisor.on_exit(node),
            Event::Input(line) => {
                if supervisor.execute_line(&line) {
                    break;
                }
            }
            Event::Stop => break,
        }
        log::flush();
    }
    // Dropping a node kills its process. A test cluster needs no graceful shutdown.
    drop(supervisor);
    balancer.stop()?;
    Ok(())
}

/// Starts and controls the node processes.
struct Supervisor<'a> {
    nodes: Vec<Node>,
    sender: Sender<Event>,
    settings: &'a Cluster,
}

impl Supervisor<'_> {
    /// Starts the nodes one at a time, so that each can join the earlier ones.
    fn start_all(&mut self, events: &Receiver<Event>) -> Result<(), Failure> {
        for at in 0..self.settings.nodes {
            self.nodes.push(Node::new(at));
            self.start_node(at)?;
            while !self.nodes.iter().all(Node::has_been_ready) {
                let late = |_| io::Error::other(format!("node-{} did not become ready", at + 1));
                match events.recv_timeout(START_TIMEOUT).map_err(late)? {
                    Event::LogLine { node, text } => self.on_log_line(node, &text),
                    Event::Exited { node } => {
                        let why = format!(
                            "node-{} exited before it was ready; see its log above",
                            node + 1
                        );
                        return Err(io::Error::other(why).into());
                    }
                    // The input and signal threads have not started yet.
                    Event::Input(_) | Event::Stop => {}
                }
                log::flush();
            }
        }
        Ok(())
    }

    fn start_node(&mut self, at: usize) -> io::Result<()> {
        let others = self.nodes.iter().enumerate().filter(|(other, _)| *other != at);
        let join: Vec<String> = others.filter_map(|(_, node)| node.gossip_address()).collect();
        let Some(node) = self.nodes.get_mut(at) else { return Ok(()) };
        let log = node.start(&join, self.settings)?;
        let sender = self.sender.clone();
        spawn(&format!("pico-log-{at}"), move || {
            for text in io::BufReader::new(log).lines().map_while(Result::ok) {
                // The receiver is dropped only when the cluster is exiting, so ignore send errors.
                let _ = sender.send(Event::LogLine { node: at, text });
            }
            let _ = sender.send(Event::Exited { node: at });
        })?;
        Ok(())
    }

    fn on_log_line(&mut self, at: usize, text: &str) {
        let Some(node) = self.nodes.get_mut(at) else { return };
        if let Some(summary) = node.handle_log_line(text) {
            print_node_message(at, &summary);
        }
    }

    fn on_exit(&mut self, at: usize) {
        let Some(node) = self.nodes.get_mut(at) else { return };
        let Some(again) = node.on_exit() else { return };
        print_node_message(at, node.describe_state());
        if again {
            self.start_and_report(at);
        }
    }

    fn start_and_report(&mut self, at: usize) {
        match self.start_node(at) {
            Ok(()) => print_node_message(at, "is starting"),
            Err(error) => print_node_message(at, &format!("failed to start: {error}")),
        }
    }

    /// Executes a typed command. Returns `true` if the cluster should exit.
    fn execute_line(&mut self, line: &str) -> bool {
        match Command::parse(line, self.nodes.len()) {
            Ok(None) => {}
            Ok(Some(Command::Quit)) => return true,
            Ok(Some(Command::Help)) => log::print_unescaped(HELP),
            Ok(Some(Command::Status)) => self.print_status(),
            Ok(Some(Command::Kill(at))) => self.apply_to_node(at, Node::kill),
            Ok(Some(Command::Pause(at))) => self.apply_to_node(at, Node::pause),
            Ok(Some(Command::Resume(at))) => self.apply_to_node(at, Node::resume),
            Ok(Some(Command::Drain(at))) => self.apply_to_node(at, |node| node.drain(false)),
            Ok(Some(Command::Restart(at))) => {
                if self.nodes.get(at).is_some_and(Node::is_down) {
                    self.start_and_report(at);
                } else {
                    self.apply_to_node(at, |node| node.drain(true));
                }
            }
            Err(why) => log::print(&why),
        }
        false
    }

    fn apply_to_node(
        &mut self,
        at: usize,
        order: impl FnOnce(&mut Node) -> Result<&'static str, String>,
    ) {
        let Some(node) = self.nodes.get_mut(at) else { return };
        match order(node) {
            Ok(done) => print_node_message(at, done),
            Err(why) => log::print(&format!("node-{} {why}", at + 1)),
        }
    }

    fn print_status(&self) {
        let mut table = Table::new(node::COLUMNS).with_optional_columns(node::OPTIONAL_COLUMNS);
        for node in &self.nodes {
            table.add_row(node.status_row());
        }
        log::print_unescaped(table.render(terminal_width()).trim_end());
    }
}

/// Prints a message about the node with zero-based index `at`.
fn print_node_message(at: usize, text: &str) {
    log::print(&format!("  node-{:<4}  {text}", at + 1));
}

/// Prints the URLs that clients and agents connect to. The `bool` paired with each address is true
/// if that port uses TLS.
fn print_urls(nodes: usize, clients: (SocketAddr, bool), agents: (SocketAddr, bool)) {
    let url = |(address, tls): (SocketAddr, bool)| {
        if !tls {
            format!("http://{address}")
        } else if address.ip().is_loopback() {
            // Use `localhost`, because certificates usually contain host names and not IP
            // addresses.
            format!("https://localhost:{}", address.port())
        } else {
            format!("https://{address}")
        }
    };
    let roots = |tls: bool, flag: &str| if tls { format!(" {flag} ca.pem") } else { String::new() };
    let of = if clients.1 || agents.1 {
        " (ca.pem is the CA that issued the nodes' certificates)"
    } else {
        ""
    };
    let proxy = url(clients);
    let upstream = url(agents);
    log::print_unescaped(&format!(
        "\nA cluster of {nodes} nodes is running behind a load balancer:\n\n  \
         clients at {proxy}\n  agents at {upstream}\n\n\
         Try it, in other terminals{of}:\n\n  \
         pico agent http my-endpoint 3000 --public --connect.url {upstream}{}\n  \
         curl{} -H 'x-pico-endpoint: my-endpoint' {proxy}/\n\n{HELP}\n",
        roots(agents.1, "--connect.tls.root-cas"),
        roots(clients.1, "--cacert"),
    ));
    log::flush();
}

/// Spawns the threads that read commands from standard input and wait for a shutdown signal.
fn spawn_input_threads<P: Platform>(sender: &Sender<Event>) -> io::Result<()> {
    let typed = sender.clone();
    spawn("pico-input", move || {
        for line in io::stdin().lines().map_while(Result::ok) {
            if typed.send(Event::Input(line)).is_err() {
                return;
            }
        }
        let _ = typed.send(Event::Stop);
    })?;
    let signalled = sender.clone();
    spawn("pico-signals", move || {
        let _ = P::block_on(process::wait_for_signal::<P>());
        let _ = signalled.send(Event::Stop);
    })?;
    if io::stdin().is_terminal() {
        log::print_unescaped("Press Ctrl-C to exit.\n");
        log::flush();
    }
    Ok(())
}

/// Ties this process to its parent: on Linux, the kernel kills it when the parent exits for any
/// reason. Fails if the parent's process ID is not `parent`, which means that the parent has
/// already exited.
pub(crate) fn exit_with_parent(parent: u32) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    {
        use rustix::process::{Signal, set_parent_process_death_signal};
        set_parent_process_death_signal(Some(Signal::KILL))?;
    }
    let is = rustix::process::getppid().map(|pid| pid.as_raw_nonzero().get());
    if is != i32::try_from(parent).ok() {
        return Err(io::Error::other("the parent process (--parent) has exited"));
    }
    Ok(())
}

const EXAMPLES: &str = "\
Each node is a separate process with its own ports. Clients and agents connect through a load
balancer, which forwards them to nodes that are ready. Commands are read from standard input, one
per line: status, kill N, pause N, resume N, drain N, restart N, help, quit. Environment variables
for pico server apply to every node, except those that set ports and node IDs.

Examples:
  pico cluster
      Start three nodes; type help to list the commands
  pico cluster --nodes 5 --proxy.bind-addr :8080
  (echo kill 2; sleep 10; echo status) | pico cluster";

/// Timeout for a node to start, with a wide margin for busy machines.
const START_TIMEOUT: Duration = Duration::from_mins(1);
