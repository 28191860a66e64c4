//! Starts and stops the demo's nodes, agents, services and load balancer.

use super::grpc::GrpcEchoService;
use super::service::Service;
use super::tcp::{self, Forwarder};
use pico_core::agent::HostHeader;
use pico_core::host::{App, Port};
use pico_core::log_event::LogEvent;
use pico_io::driver::LogSink;
use pico_io::driver::process::MachineThread;
use pico_io::embed::load_balancer::{Backend, BalancerThread};
use pico_io::run::{Failure, agent};
use pico_io::sys::listen;
use pico_io::sys::platform::Platform;
use pico_io::sys::thread::spawn;
use pico_io::transport::stream::TransportFactory;
use pico_io::{config, embed, log};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::thread::JoinHandle;
use std::time::Duration;

/// The running demo: three nodes behind a load balancer, five agents and three services.
pub(super) struct Setup {
    /// The nodes that have not been killed.
    pub(super) nodes: Vec<Node>,
    agents: Vec<Agent>,
    pub(super) balancer: BalancerThread,
    /// A local port for the TCP endpoint, through a node that has no tunnel for it.
    pub(super) forwarder: Forwarder,
    /// The nodes that a TCP connection passes.
    pub(super) tcp_route: String,
    services: [MachineThread<()>; 2],
    threads: Vec<Thread>,
}

type Thread = JoinHandle<Result<(), Failure>>;

/// A node of the demo cluster.
pub(super) struct Node {
    pub(super) name: String,
    pub(super) backend: Backend,
    gossip: SocketAddr,
    handle: embed::Node,
}

/// A running agent.
pub(super) struct Agent {
    pub(super) name: &'static str,
    endpoint: &'static str,
    service: SocketAddr,
    /// The nodes that hold the agent's tunnels, oldest first, according to the events received so
    /// far.
    pub(super) tunnel_nodes: Vec<String>,
    log_events: Receiver<LogEvent>,
    drain: Box<dyn Fn()>,
}

impl Setup {
    /// Starts all components and waits until every node is ready and every agent is online.
    pub(super) fn build<P: Platform>() -> Result<Self, Failure> {
        let (web, web_service) = start_service::<P, Service>("demo-service")?;
        let (grpc, grpc_service) = start_service::<P, GrpcEchoService>("demo-grpc")?;
        let mut nodes: Vec<Node> = Vec::new();
        for at in 1..=NODE_COUNT {
            nodes.push(P::block_on(Node::start::<P>(at, nodes.first().map(|node| node.gossip)))??);
        }
        let proxy = listen::bind(ephemeral_address())?;
        let upstream = listen::bind(ephemeral_address())?;
        let backends = nodes.iter().map(|node| node.backend).collect();
        let balancer = BalancerThread::start::<P>(proxy, upstream, backends)?;
        let mut agents = Vec::new();
        let mut threads = Vec::new();
        for (name, endpoint, tunnels) in AGENTS {
            let service = match endpoint {
                "grpc" => grpc,
                tcp::ENDPOINT => tcp::start_echo_service()?,
                _ => web,
            };
            let server = balancer.upstream;
            let (mut agent, thread) = Agent::start::<P>(name, endpoint, tunnels, server, service)?;
            agent.await_tunnels(tunnels)?;
            agents.push(agent);
            threads.push(thread);
        }
        let owner = agents.last().map(|agent| agent.tunnel_nodes.concat()).unwrap_or_default();
        let entry = nodes.iter().find(|node| node.name != owner);
        let entry = entry.ok_or_else(|| io::Error::other("the demo needs two nodes"))?;
        let forwarder = Forwarder::start::<P>(entry.backend.proxy)?;
        let tcp_route = format!("{} to {owner}", entry.name);
        let services = [web_service, grpc_service];
        Ok(Self { nodes, agents, balancer, forwarder, tcp_route, services, threads })
    }

    pub(super) fn print_topology(&self) {
        let Self { nodes, agents, balancer, .. } = self;
        log::print_unescaped(
            "Running three nodes, a load balancer, five agents and three services in one process.\n",
        );
        for Node { name, backend: Backend { proxy, .. }, gossip, .. } in nodes {
            log::print(&format!("  {name}     proxy http://{proxy}, gossip {gossip}"));
        }
        let BalancerThread { proxy, upstream, .. } = balancer;
        log::print(&format!("  balancer   proxy http://{proxy}, upstream http://{upstream}"));
        for Agent { name, endpoint, service, tunnel_nodes: nodes, .. } in agents {
            let nodes = nodes.join(" and ");
            let scheme = if *endpoint == tcp::ENDPOINT { "tcp" } else { "http" };
            log::print(&format!("  {name}    on {nodes}: {endpoint}  ->  {scheme}://{service}"));
        }
        log::print("");
    }

    /// Returns the agent at a zero-based index.
    pub(super) fn agent(&mut self, number: usize) -> Option<&mut Agent> {
        self.agents.get_mut(number)
    }

    /// Kills a node as a crash would, without notifying its peers.
    pub(super) fn kill_node(&mut self, name: &str) {
        self.nodes.extract_if(.., |node| node.name == name).for_each(|mut node| node.handle.kill());
    }

    /// Shuts down all components gracefully.
    pub(super) fn stop<P: Platform>(self) -> Result<(), Failure> {
        for agent in &self.agents {
            agent.start_shutdown();
        }
        for node in &self.nodes {
            node.handle.drain();
        }
        let mut result = self.forwarder.stop().map_err(Failure::from);
        for service in self.services {
            service.send(());
            result = result.and(service.join().map_err(Failure::from));
        }
        for thread in self.threads {
            let broken = |_| Err(io::Error::other("a thread panicked").into());
            result = result.and(thread.join().unwrap_or_else(broken));
        }
        for node in &self.nodes {
            let stopped = P::block_on(node.handle.stopped())?.map_err(io::Error::from);
            result = result.and(stopped.map_err(Failure::from));
        }
        result.and(Ok(self.balancer.stop()?))
    }
}

impl Node {
    /// Starts a node with two workers that joins the node at `join`, and waits until it is ready.
    async fn start<P: Platform>(number: usize, join: Option<SocketAddr>) -> io::Result<Self> {
        let name = format!("node-{number}");
        let mut settings = vec![
            ("cluster.node-id".into(), name.clone()),
            ("workers".into(), "2".into()),
            ("drain-delay".into(), "0s".into()),
        ];
        let ports = ["proxy", "upstream", "admin", "gossip"];
        settings.extend(
            ports.map(|port| (format!("{port}.bind-addr"), ephemeral_address().to_string())),
        );
        settings.extend(join.map(|seed| ("cluster.join".into(), seed.to_string())));
        let handle = embed::Node::start::<P>(None, settings, true).await?;
        handle.ready().await?;
        let [proxy, upstream, admin, gossip] = handle.addresses;
        Ok(Self { name, backend: Backend { proxy, upstream, admin }, gossip, handle })
    }
}

impl Agent {
    /// Starts an agent that connects to the load balancer at `server`.
    fn start<P: Platform>(
        name: &'static str,
        endpoint: &'static str,
        tunnels: usize,
        server: SocketAddr,
        service: SocketAddr,
    ) -> Result<(Self, Thread), Failure> {
        let (mut listener, _) = config::parse_listener(endpoint, &service.to_string())?;
        listener.host_header = HostHeader::Value(name.into());
        let mut agent = config::Agent::default();
        agent.options.server.host = server.ip().to_string();
        agent.options.server.port = server.port();
        agent.options.identity.id = name.into();
        if endpoint == tcp::ENDPOINT {
            agent.set_only_tcp_listener(config::parse_tcp_listener(
                endpoint,
                &service.to_string(),
            )?)?;
        } else {
            agent.options.listeners = vec![listener];
        }
        agent.options.log_requests = false;
        agent.options.tunnels = tunnels;
        let (sender, events) = channel();
        let log_sink: LogSink = Arc::new(move |event| {
            // The receiver may have been dropped, so ignore send errors.
            let _ = sender.send(event);
        });
        let plan = agent::Plan::new(agent, log_sink)?;
        let drain = Box::new(plan.drain());
        let run = move || plan.run::<P>(false).map(|_| ());
        let thread = spawn(name, run)?;
        Ok((
            Self { name, endpoint, service, tunnel_nodes: Vec::new(), log_events: events, drain },
            thread,
        ))
    }

    /// Processes the agent's events until it has `count` tunnels.
    pub(super) fn await_tunnels(&mut self, count: usize) -> io::Result<()> {
        while self.tunnel_nodes.len() != count {
            self.await_event()?;
        }
        Ok(())
    }

    /// Processes the agent's events until it has no tunnel to `node`.
    pub(super) fn await_tunnel_closed(&mut self, node: &str) -> io::Result<()> {
        while self.tunnel_nodes.iter().any(|at| at == node) {
            self.await_event()?;
        }
        Ok(())
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "only tunnel events matter here")]
    fn await_event(&mut self) -> io::Result<()> {
        let late = |_| io::Error::other(format!("timed out waiting for {}", self.name));
        match self.log_events.recv_timeout(TIMEOUT).map_err(late)? {
            LogEvent::Online { node, .. } => self.tunnel_nodes = vec![node],
            LogEvent::TunnelUp { node, .. } => self.tunnel_nodes.push(node),
            LogEvent::TunnelDown { node, .. } => {
                if let Some(at) = self.tunnel_nodes.iter().position(|at| *at == node) {
                    self.tunnel_nodes.remove(at);
                }
            }
            LogEvent::Offline { .. } => self.tunnel_nodes.clear(),
            _ => {}
        }
        Ok(())
    }

    /// Starts a graceful shutdown of the agent.
    pub(super) fn start_shutdown(&self) {
        (self.drain)();
    }
}

/// Starts a service and returns its address and handle.
pub(in crate::commands) fn start_service<P: Platform, S: App<Letter = ()> + Default + 'static>(
    name: &str,
) -> io::Result<(SocketAddr, MachineThread<()>)> {
    let socket = listen::bind(ephemeral_address())?;
    let at = socket.local_addr()?;
    let ports = vec![(Port::Proxy, socket)];
    Ok((
        at,
        MachineThread::start::<P, _>(name, ports, TransportFactory::plain(), |_| S::default())?,
    ))
}

/// Returns a loopback address with port 0, so that the operating system picks a free port.
fn ephemeral_address() -> SocketAddr {
    (Ipv4Addr::LOCALHOST, 0).into()
}

const NODE_COUNT: usize = 3;

/// Each agent's name, endpoint and number of tunnels. The load balancer sends successive tunnels to
/// different nodes.
const AGENTS: [(&str, &str, usize); 5] = [
    ("agent-1", "demo", 2),
    ("agent-2", "demo", 2),
    ("agent-3", "far", 1),
    ("agent-4", "grpc", 1),
    ("agent-5", tcp::ENDPOINT, 1),
];

/// Timeout for a tunnel to open or close, with a wide margin for busy machines.
const TIMEOUT: Duration = Duration::from_secs(20);
