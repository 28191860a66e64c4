//! Records a scripted exchange over loopback sockets between a production node, a production agent,
//! test clients and a test service. The participants run in lockstep, so recordings differ only in
//! how the driver splits the bytes.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]
#![allow(dead_code, unreachable_pub, reason = "each test file uses its part")]

mod peer;
mod script;

use pico_core::agent::{self, AgentMachine, ListenerOptions, Options, Service};
use pico_core::host::{Action, Address, Host, Input, Port};
use pico_core::id::WorkerId;
use pico_core::node::{self, ControlPlane, NodeConfig, Worker};
use pico_core::rpc::Identity;
use pico_core::{Instant, Limits, Seed};
use pico_io::driver::{Driver, DriverConfig, mail::Mailboxes};
use pico_io::sys::{clock::Clock, listen};
use pico_io::transport::stream::TransportFactory;
use pico_laws::laws::Seen;
use pico_shell::Platform;
use pico_sim::record::{Names, Recorder, Step, replay, seen};
use pico_support::e2e::PATIENCE;
use script::Stage;
use std::fmt::Debug;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::thread::{JoinHandle, spawn};
use std::time::Duration;

/// The recorded steps of all state machines in one exchange.
pub struct Recording {
    began: Instant,
    seed: u64,
    node: Vec<Step<node::Message>>,
    pub workers: Vec<Vec<Step<node::Message>>>,
    pub agent: Vec<Step<agent::Message>>,
    pub names: Names,
}

/// Whether the clients and the tunnel are on the same worker.
#[derive(Clone, Copy, Debug)]
pub enum Shape {
    /// One worker owns both the client connections and the tunnel.
    Together,
    /// One worker owns the tunnel and another the client connections, so calls travel as messages.
    Apart,
}

/// The steps of one state machine, collected while its thread runs.
pub struct Tape<L> {
    pub steps: Vec<Step<L>>,
    scene: usize,
    coming: Receiver<Step<L>>,
    thread: JoinHandle<()>,
}

impl<L: Debug> Tape<L> {
    /// Waits for a step that matches `found`, ignoring steps from before the last `next_scene`
    /// call.
    pub fn wait(&mut self, what: &str, found: impl Fn(&Step<L>) -> bool) {
        while !self.steps[self.scene..].iter().any(&found) {
            let step = self.coming.recv_timeout(PATIENCE);
            let step = step.unwrap_or_else(|error| panic!("{what}: {error}"));
            self.steps.push(step);
        }
    }

    /// Makes later waits ignore the steps collected so far.
    pub fn next_scene(&mut self) {
        self.scene = self.steps.len();
    }

    /// Waits for an action that matches `found`.
    pub fn acted(&mut self, what: &str, found: impl Fn(&Action<L>) -> bool) {
        self.wait(what, |step| matches!(step, Step::Polled(Some(action)) if found(action)));
    }

    /// Waits until the machine receives a message whose `Debug` output contains `what`.
    pub fn heard(&mut self, what: &str) {
        let found = |message: &L| format!("{message:?}").contains(what);
        self.wait(what, |step| matches!(step, Step::Input(_, Input::Letter(l)) if found(l)));
    }

    /// Waits for the machine to finish and returns all its steps.
    fn end(mut self) -> Vec<Step<L>> {
        self.acted("the end", |action| matches!(action, Action::Done));
        self.thread.join().unwrap();
        self.steps.extend(self.coming.try_iter());
        self.steps
    }
}

/// Runs a state machine on its own thread and records its steps.
fn run<P: Platform, H: Host + Send + 'static>(
    machine: H,
    driver_config: DriverConfig<H::Letter>,
) -> Tape<H::Letter>
where
    H::Letter: Clone + Send,
{
    let (sender, coming) = channel();
    let thread = spawn(move || {
        let machine = Recorder::new(machine, sender);
        P::block_on(async { Driver::<P, _>::new(machine, driver_config).unwrap().await }).unwrap();
    });
    Tape { steps: Vec::new(), scene: 0, coming, thread }
}

/// Returns limits with timeouts so long that they do not expire even on a slow computer.
fn limits() -> Arc<Limits> {
    let hour = Duration::from_hours(1);
    Arc::new(Limits {
        head_timeout: hour,
        response_timeout: hour,
        body_timeout: hour,
        stall_timeout: hour,
        write_timeout: hour,
        idle_timeout: hour,
        pool_timeout: hour,
        handshake_timeout: hour,
        dial_timeout: hour,
        linger_timeout: hour,
        half_close_timeout: hour,
        heartbeat: hour,
        ..Limits::default()
    })
}

fn config(workers: u16) -> NodeConfig {
    let mut config = pico_sim::defaults::single_server();
    config.workers = workers;
    config.limits = limits();
    config.startup_hold = Duration::ZERO;
    config.drain_delay = Duration::ZERO;
    config.is_drain_delay_set = true;
    config.grace_period = Duration::from_hours(1);
    config
}

fn node(began: Instant, workers: u16, seed: u64) -> ControlPlane {
    ControlPlane::new(began, &config(workers), &Seed::from_u64(seed)).unwrap()
}

fn worker(began: Instant, id: u16, workers: u16, seed: u64) -> Worker {
    Worker::new(began, WorkerId(id), &config(workers), &Seed::from_u64(seed))
}

fn agent(began: Instant, names: &Names, seed: u64) -> AgentMachine {
    let place = |wanted: &str| names.iter().find(|(_, name)| *name == wanted).unwrap().0;
    let (server, service) = (place("server"), place("service"));
    let server =
        agent::Server { host: server.ip().to_string(), port: server.port(), prefix: String::new() };
    let service = Service { host: service.ip().to_string(), port: service.port() };
    let mut listener = ListenerOptions::new("web".parse().unwrap(), service);
    listener.public = true;
    let identity = Identity { id: "agent".into(), agent: "test".into() };
    let mut options = Options::new(server, identity, vec![listener]);
    options.tunnels = 1;
    options.log_requests = true;
    options.grace_period = Duration::from_hours(1);
    AgentMachine::new(began, options, Seed::from_u64(seed), limits()).unwrap()
}

/// Records the exchange, with the server on runtime `S` and the agent on runtime `A`.
pub fn record<S: Platform, A: Platform>(shape: Shape, seed: u64) -> Recording {
    let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let [proxy, upstream] = [(); 2].map(|()| listen::bind(any).unwrap());
    let service = TcpListener::bind(any).unwrap();
    socket2::SockRef::from(&service).set_read_timeout(Some(PATIENCE)).unwrap();
    let address = |listener: &TcpListener| listener.local_addr().unwrap();
    let names = vec![
        (address(&upstream), "server"),
        (address(&service), "service"),
        (address(&proxy), "proxy"),
    ];
    let to = address(&proxy);

    let clock = Clock::start();
    let began = clock.now();
    let ports = match shape {
        Shape::Together => vec![vec![(Port::Proxy, proxy), (Port::Upstream, upstream)]],
        Shape::Apart => vec![vec![(Port::Upstream, upstream)], vec![(Port::Proxy, proxy)]],
    };
    let workers = u16::try_from(ports.len()).unwrap();
    let mailboxes = Mailboxes::new(workers);
    let driver_config = |me, ports| {
        let (mailboxes, log_sink) = (mailboxes.clone(), Arc::new(|_| {}));
        DriverConfig {
            clock,
            mailboxes,
            me,
            ports,
            datagrams: None,
            transports: TransportFactory::plain(),
            log_sink,
        }
    };
    let control = run::<S, _>(node(began, workers, seed), driver_config(Address::Node, Vec::new()));
    let workers = (0..workers).zip(ports).map(|(id, ports)| {
        run::<S, _>(
            worker(began, id, workers, seed),
            driver_config(Address::Worker(WorkerId(id)), ports),
        )
    });
    let workers = workers.collect();
    let me = Address::Worker(WorkerId(0));
    let mail = Mailboxes::new(1);
    let (ports, log_sink) = (Vec::new(), Arc::new(|_| {}));
    let driver_config = DriverConfig {
        clock,
        mailboxes: mail.clone(),
        me,
        ports,
        datagrams: None,
        transports: TransportFactory::plain(),
        log_sink,
    };
    let tunnel = run::<A, _>(agent(began, &names, seed), driver_config);
    let mut stage = Stage { to, service, node: control, workers, agent: tunnel, mailboxes, mail };
    stage.play();
    let Stage { node, workers, agent, .. } = stage;
    let agent = agent.end();
    let workers = workers.into_iter().map(Tape::end).collect();
    Recording { began, seed, node: node.end(), workers, agent, names }
}

impl Recording {
    /// Returns the part of each machine's recording that must be the same with every driver.
    pub fn seen(&self) -> Vec<(String, Seen)> {
        let workers = self.workers.iter().enumerate();
        let workers = workers.map(|(at, steps)| (format!("worker {at}"), seen(steps, &self.names)));
        let mut all: Vec<_> = workers.collect();
        all.push(("node".to_owned(), seen(&self.node, &self.names)));
        all.push(("agent".to_owned(), seen(&self.agent, &self.names)));
        all
    }

    /// Replays the recorded inputs to new state machines and checks that they act the same way.
    pub fn replay(&self) -> Result<(), String> {
        let Self { began, seed, names, .. } = self;
        let count = u16::try_from(self.workers.len()).unwrap();
        replay(node(*began, count, *seed), &self.node).map_err(|why| format!("node: {why}"))?;
        for (id, steps) in (0..count).zip(&self.workers) {
            let fresh = worker(*began, id, count, *seed);
            replay(fresh, steps).map_err(|why| format!("worker {id}: {why}"))?;
        }
        replay(agent(*began, names, *seed), &self.agent).map_err(|why| format!("agent: {why}"))
    }
}

/// Describes the first difference between two recordings, if there is one.
pub fn difference(left: &Recording, right: &Recording) -> Option<String> {
    left.seen().iter().zip(right.seen()).find_map(|((machine, left), (_, right))| {
        let found = left.difference("left", &right, "right")?;
        Some(format!("{machine}: {found}"))
    })
}
