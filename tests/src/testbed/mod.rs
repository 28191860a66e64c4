//! Runs nodes and agents in memory, with virtual time.
//!
//! A [`Testbed`] uses the simulator's driver and network. The test plays the clients and the
//! service, through sockets that never block. Nothing happens until the test calls
//! [`advance`](Testbed::advance), and the same calls always give the same result.
//!
//! ```
//! use pico_sim::testbed::Testbed;
//! use std::time::Duration;
//!
//! let second = Duration::from_secs(1);
//! let mut testbed = Testbed::default();
//! let entry = testbed.add_node(|_| {});
//! let owner = testbed.add_node(|config| config.workers = 2);
//! let agent = testbed.add_agent(owner, "shop", |options| options.tunnels = 1);
//! testbed.advance(5 * second);
//!
//! let client = testbed.connect(entry.proxy_address());
//! testbed.write(client, b"GET / HTTP/1.1\r\nHost: shop.example.com\r\n\r\n");
//! testbed.advance(second);
//! let service = testbed.accept().expect("the agent has connected to its service");
//! assert!(testbed.read(service).starts_with(b"GET / HTTP/1.1"));
//!
//! // The node gives up on the silent agent after two heartbeats.
//! testbed.power_off(agent);
//! testbed.advance(25 * second);
//! assert!(testbed.read(client).starts_with(b"HTTP/1.1 502"));
//! ```
//!
//! The testbed has no storage, TLS or token verifier, so a node's requests for them get no response.

mod sockets;

use crate::case::{Case, Member, Role};
use crate::defaults;
use crate::gossip::GENERATION;
use crate::kernel::{Location, MachineId, Trace, World};
use core::net::SocketAddr;
use core::time::Duration;
use pico_core::agent::{self, AgentMachine, ListenerOptions, Options};
use pico_core::gossip::{self, NodeId};
use pico_core::host::{Address, App as _, Port};
use pico_core::id::{ConnId, InstanceId, WorkerId};
use pico_core::node::{self, ControlPlane, NodeConfig, Worker};
use pico_core::rpc::Identity;
use pico_core::{Instant, Seed};
use sockets::Sockets;
use std::sync::Arc;

/// Nodes and agents on a simulated network.
pub struct Testbed {
    world: World,
    processes: Vec<Process>,
    clients: MachineId,
    service: MachineId,
}

/// A node or an agent. Faults name them `node-0`, `agent-0` and so on, in the order of creation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Process {
    host: Member,
    /// The control plane or the agent, for [`World::host`].
    pub machine: MachineId,
}

/// The test's end of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Socket(MachineId, ConnId);

impl Process {
    /// Returns the address of a node's proxy port.
    pub fn proxy_address(self) -> SocketAddr {
        SocketAddr::new(self.host.ip(), PROXY)
    }

    /// Returns the address of a node's admin port.
    pub fn admin_address(self) -> SocketAddr {
        SocketAddr::new(self.host.ip(), ADMIN)
    }
}

impl Testbed {
    /// Creates a testbed with the seed and the link of `case`, and with its faults of networks, CPUs
    /// and clocks. The other keys have no effect.
    pub fn new(case: &Case) -> Self {
        let mut world = World::new(case, Trace::default());
        let [clients, service] = [CLIENTS, SERVICE].map(|host| {
            let location = Location { process: world.process(host), address: Address::Node };
            world.add_machine(location, &host.name(), |_, _| Sockets::default())
        });
        world.listen(SocketAddr::new(SERVICE.ip(), SERVICE_PORT), Port::Proxy, vec![service]);
        Self { world, processes: Vec::new(), clients, service }
    }

    /// Starts a node, which joins the first node. `configure` can change the configuration, which
    /// starts with the defaults of `pico server`.
    ///
    /// # Panics
    /// Panics if `configure` leaves an invalid configuration.
    pub fn add_node(&mut self, configure: impl FnOnce(&mut NodeConfig)) -> Process {
        let host = self.next_host(Role::Node);
        let name = host.name();
        let address = |port| SocketAddr::new(host.ip(), port);
        let id = NodeId::parse(name.as_bytes()).expect("the generated name is valid");
        let instance = InstanceId(host.at as u64 + 1);
        let settings = gossip::Settings::new(id, instance, address(GOSSIP), GENERATION);
        let mut config = defaults::node_config(settings);
        if host.at > 0 {
            config.seeds = vec![(Member { at: 0, ..host }.ip().to_string(), GOSSIP)];
        }
        configure(&mut config);

        let process = self.world.process(host);
        let location = Location { process, address: Address::Node };
        let machine = self.world.add_machine(location, &name, |seed, now| {
            ControlPlane::new(now, &config, seed).expect("the node's configuration is valid")
        });
        let add_worker = |id: WorkerId| {
            let location = Location { process, address: Address::Worker(id) };
            let make = |seed: &Seed, now| Worker::new(now, id, &config, seed);
            self.world.add_machine(location, &format!("{name}/{}", id.0), make)
        };
        let workers: Vec<_> = (0..config.workers).map(WorkerId).map(add_worker).collect();
        for (port, number) in PORTS {
            self.world.listen(address(number), port, workers.clone());
        }
        self.world.bind(address(GOSSIP), machine);
        for machine in workers.into_iter().chain([machine]) {
            self.world.set_cluster_keys(machine, &config.gossip.keys, &config.gossip.cluster);
        }
        self.add_process(Process { host, machine })
    }

    /// Starts an agent that registers `endpoint` at `node`, and declares it public. Its connections
    /// to its service appear in [`accept`](Self::accept). `configure` can change the agent's options.
    ///
    /// # Panics
    /// Panics if `endpoint` is not an endpoint ID, or if `configure` leaves invalid options.
    pub fn add_agent(
        &mut self,
        node: Process,
        endpoint: &str,
        configure: impl FnOnce(&mut Options),
    ) -> Process {
        let host = self.next_host(Role::Agent);
        let service = agent::Service { host: SERVICE.ip().to_string(), port: SERVICE_PORT };
        let mut listener =
            ListenerOptions::new(endpoint.parse().expect("a valid endpoint"), service);
        listener.public = true;
        let server = agent::Server {
            host: node.host.ip().to_string(),
            port: UPSTREAM,
            prefix: String::new(),
        };
        let identity = Identity { id: host.name(), agent: "testbed".into() };
        let mut options = Options::new(server, identity, vec![listener]);
        options.report_access = true;
        options.serves_while_stopping = true;
        options.instance = Some(host.at as u64 + 1);
        configure(&mut options);

        let process = self.world.process(host);
        let location = Location { process, address: Address::Worker(WorkerId(0)) };
        let machine = self.world.add_machine(location, &host.name(), |seed, now| {
            AgentMachine::new(now, options, seed.clone(), Arc::default())
                .expect("the agent's options are valid")
        });
        self.add_process(Process { host, machine })
    }

    /// Runs all processes for a duration of virtual time.
    pub fn advance(&mut self, duration: Duration) {
        self.world.run(self.world.now() + duration, |_| false);
    }

    /// Returns the virtual time.
    pub const fn now(&self) -> Instant {
        self.world.now()
    }

    /// Opens a client's connection. Data can be written at once.
    pub fn connect(&mut self, to: SocketAddr) -> Socket {
        Socket(self.clients, self.world.host_mut::<Sockets>(self.clients).connect(to))
    }

    /// Returns the next connection that an agent has opened to its service.
    pub fn accept(&mut self) -> Option<Socket> {
        let conn = self.world.host_mut::<Sockets>(self.service).accepted.pop_front()?;
        Some(Socket(self.service, conn))
    }

    /// Sends data, unless the connection has failed or was closed.
    pub fn write(&mut self, Socket(machine, conn): Socket, bytes: &[u8]) {
        self.world.host_mut::<Sockets>(machine).write(conn, bytes);
    }

    /// Returns the data that has arrived since the last call.
    pub fn read(&mut self, Socket(machine, conn): Socket) -> Vec<u8> {
        self.world.host_mut::<Sockets>(machine).received.remove(&conn).unwrap_or_default()
    }

    /// Returns whether the peer has sent a FIN, or the connection has failed.
    pub fn has_ended(&self, Socket(machine, conn): Socket) -> bool {
        self.world.host::<Sockets>(machine).ended.contains(&conn)
    }

    /// Sends a FIN after the data that has been written.
    pub fn finish(&mut self, Socket(machine, conn): Socket) {
        self.world.host_mut::<Sockets>(machine).finish(conn);
    }

    /// Closes a connection. Unless it was finished first, the peer receives a reset.
    pub fn close(&mut self, Socket(machine, conn): Socket) {
        self.world.host_mut::<Sockets>(machine).close(conn);
    }

    /// Starts the graceful shutdown of a process.
    pub fn drain(&mut self, process: Process) {
        if process.host.role == Role::Node {
            self.world.send(process.machine, node::Message::drain());
        } else {
            self.world.send(process.machine, agent::Message::Drain);
        }
    }

    /// Returns whether a process has finished its shutdown.
    pub fn has_exited(&self, process: Process) -> bool {
        self.world.is_done(process.machine)
    }

    /// Kills a process. Its peers receive connection resets.
    pub fn crash(&mut self, process: Process) {
        let process = self.world.process(process.host);
        self.world.crash(process);
    }

    /// Cuts the power of a process's host. Its peers receive nothing.
    pub fn power_off(&mut self, process: Process) {
        let process = self.world.process(process.host);
        self.world.power_off(process);
    }

    /// Returns the simulated world, which has the state machines and their log events.
    pub const fn world(&mut self) -> &mut World {
        &mut self.world
    }

    fn next_host(&self, role: Role) -> Member {
        Member { role, at: self.processes.iter().filter(|other| other.host.role == role).count() }
    }

    fn add_process(&mut self, process: Process) -> Process {
        self.processes.push(process);
        process
    }
}

impl Default for Testbed {
    fn default() -> Self {
        let mut case = Case::default();
        case.link.window = 1 << 20;
        Self::new(&case)
    }
}

const CLIENTS: Member = Member { role: Role::Client, at: 0 };
const SERVICE: Member = Member { role: Role::Service, at: 0 };
const SERVICE_PORT: u16 = 3000;
const PROXY: u16 = 8001;
const UPSTREAM: u16 = 8002;
const ADMIN: u16 = 8003;
const GOSSIP: u16 = 8004;
const PORTS: [(Port, u16); 4] = [
    (Port::Proxy, PROXY),
    (Port::Upstream, UPSTREAM),
    (Port::Admin, ADMIN),
    (Port::Gossip, GOSSIP),
];
