//! A simulated proxy chain without faults: a scripted client, a node with one worker, a tunnel, an
//! agent and a scripted service.

mod scripted_peer;

pub use scripted_peer::{Answer, Ending, Say, Script, ScriptedPeer, Transcript};

use crate::actors::wire::Head;
use crate::case::{Case, Member, Role};
use crate::defaults;
use crate::kernel::{Location, MachineId, Trace, World};
use core::net::{IpAddr, Ipv4Addr, SocketAddr};
use core::time::Duration;
use pico_core::agent;
use pico_core::agent::{AgentMachine, ListenerOptions, Options};
use pico_core::host::{Address, Port};
use pico_core::id::WorkerId;
use pico_core::node::{ControlPlane, Worker};
use pico_core::rpc::Identity;
use pico_core::{Instant, Limits};
use std::sync::Arc;

/// A simulated node, an agent that serves the endpoint `a`, and the agent's service.
pub struct Chain {
    world: World,
    worker: MachineId,
    agent: MachineId,
    service: MachineId,
}

/// The traffic that resulted from one client connection.
#[derive(Debug)]
pub struct Played {
    /// The bytes that the client received.
    pub client: Transcript,
    /// The bytes that the service received, per connection.
    pub service: Vec<Transcript>,
    /// The requests that the service parsed, each with the index of its connection in `service`.
    pub requests: Vec<(Head, usize)>,
    /// The service's parse error, if it received an invalid request.
    pub wrong: Option<String>,
}

impl Chain {
    /// Starts the node, agent and service, and runs them for one simulated second.
    pub fn new(seed: u64, limits: Limits) -> Self {
        let mut world = World::new(&Case { seed, ..Case::default() }, Trace::default());
        let limits = Arc::new(limits);
        let process = world.process(Member { role: Role::Node, at: 0 });
        let mut config = defaults::single_server();
        config.limits = Arc::clone(&limits);
        // The reference model knows only HTTP/1, and would reject the preface of HTTP/2.
        config.http2 = false;
        let id = WorkerId(0);
        let location = Location { process, address: Address::Worker(id) };
        let worker =
            world.add_machine(location, "worker", |seed, now| Worker::new(now, id, &config, seed));
        world.listen(PROXY, Port::Proxy, vec![worker]);
        world.listen(UPSTREAM, Port::Upstream, vec![worker]);
        let location = Location { process, address: Address::Node };
        world.add_machine(location, "node", |seed, now| {
            ControlPlane::new(now, &config, seed).expect("a valid configuration")
        });
        let to = agent::Service { host: SERVICE.ip().to_string(), port: SERVICE.port() };
        let endpoint = "a".parse().expect("a valid name");
        let mut listener = ListenerOptions::new(endpoint, to);
        listener.public = true;
        let (host, port) = (UPSTREAM.ip().to_string(), UPSTREAM.port());
        let server = agent::Server { host, port, prefix: String::new() };
        let settings = Options::new(server, Identity::default(), vec![listener]);
        let process = world.process(Member { role: Role::Agent, at: 0 });
        let location = Location { process, address: Address::Worker(id) };
        let agent = world.add_machine(location, "agent", |seed, now| {
            AgentMachine::new(now, settings, seed.clone(), limits).expect("the settings are valid")
        });
        let process = world.process(Member { role: Role::Service, at: 0 });
        let location = Location { process, address: Address::Node };
        let service =
            world.add_machine(location, "service", |_, now| ScriptedPeer::service(now, Vec::new()));
        world.listen(SERVICE, Port::Proxy, vec![service]);
        world.run(Instant::ZERO + Duration::from_secs(1), |_| false);
        Self { world, worker, agent, service }
    }

    /// Runs one client connection that follows `script`, while the service sends the
    /// responses in `answers` in order.
    ///
    /// The duration `timeout` is the time limit for the client to disconnect. The duration `rest` is
    /// the further time limit for all calls and all connections to the service to end.
    pub fn play(
        &mut self,
        script: Script,
        answers: Vec<Answer>,
        timeout: Duration,
        rest: Duration,
    ) -> Played {
        let world = &mut self.world;
        world.host_mut::<ScriptedPeer>(self.service).restart(answers);
        let process = world.process(Member { role: Role::Client, at: 0 });
        let location = Location { process, address: Address::Node };
        let client = world
            .add_machine(location, "client", |_, now| ScriptedPeer::client(now, PROXY, script));
        world.run(world.now() + timeout, |world| world.host::<ScriptedPeer>(client).over);
        assert!(world.host::<ScriptedPeer>(client).over, "the client did not disconnect in time");
        let (worker, agent, service) = (self.worker, self.agent, self.service);
        let calls = |world: &World| {
            (world.host::<Worker>(worker).calls(), world.host::<AgentMachine>(agent).calls())
        };
        world.run(world.now() + rest, |world| {
            let tunnel_only = world.host::<Worker>(worker).connections() == 1;
            tunnel_only
                && world.host::<ScriptedPeer>(service).has_no_connections()
                && calls(world) == (0, 0)
        });
        assert_eq!(calls(world), (0, 0), "calls leaked after the client disconnected");
        assert_eq!(
            world.host::<Worker>(self.worker).connections(),
            1,
            "only the tunnel should remain open"
        );
        let client = world.host::<ScriptedPeer>(client);
        let service = world.host::<ScriptedPeer>(self.service);
        let requests = service.requests.iter().cloned().zip(service.served_on.iter().copied());
        Played {
            client: client.transcripts.first().cloned().unwrap_or_default(),
            service: service.transcripts.clone(),
            requests: requests.collect(),
            wrong: service.wrong.clone(),
        }
    }
}

const PROXY: SocketAddr = SocketAddr::new(ip(1), 8001);
const UPSTREAM: SocketAddr = SocketAddr::new(ip(1), 8002);
const SERVICE: SocketAddr = SocketAddr::new(ip(3), 3000);

const fn ip(net: u8) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, net, 0, 1))
}
