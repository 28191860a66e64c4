//! Nodes and agents on a third-party runtime that omits the optional methods for UDP endpoints.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use crate::tokens::Folder;
use pico_io::config::{Agent, Server};
use pico_io::run::{agent, server};
use pico_runtime_tokio::Tokio;
use pico_shell::Platform;
use pico_shell::platform::Datagrams;
use pico_support::e2e::{Client, Runtime, Service, dead_address, reserved_address, until};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::{io, thread};

pico_support::once!(
    node_with_a_fixed_udp_port_fails_to_start,
    agent_with_a_udp_listener_fails_to_start,
    public_udp_port_is_reported_as_failed_while_http_works,
);

/// The method that an error must name.
const MISSING: &str = "poll_read_with";

fn node_with_a_fixed_udp_port_fails_to_start(_: &'static Runtime) {
    let node = node(&Folder::new(), "proxy.udp: ['bind-addr=127.0.0.1:0,endpoint=game']");
    let error = node.run::<WithoutUdp>(false).unwrap_err().to_string();
    assert!(error.contains("proxy.udp") && error.contains(MISSING), "{error}");
}

fn agent_with_a_udp_listener_fails_to_start(_: &'static Runtime) {
    let agent = agent(&Folder::new(), dead_address(), "addr: 1, protocol: udp");
    let error = agent.run::<WithoutUdp>(false).unwrap_err().to_string();
    assert!(error.contains(WithoutUdp::NAME) && error.contains(MISSING), "{error}");
}

fn public_udp_port_is_reported_as_failed_while_http_works(on: &'static Runtime) {
    let folder = Folder::new();
    let keys = folder.write("keys", &"0f".repeat(32));
    let port = reserved_address().port();
    let settings =
        format!("admin.auth.keys-file: {keys}\nstate-dir: {keys}.state\nproxy.ports: {port}");
    let node = node(&folder, &settings);
    let [proxy, upstream, admin, _] = node.ports().map(|(_, socket)| socket.local_addr().unwrap());
    let drain_node = node.drain();
    let node = thread::spawn(|| node.run::<WithoutUdp>(false));

    let service = Service::start("game");
    let agent =
        agent(&folder, upstream, &format!("addr: '{}', access.public: true", service.target()));
    let drain_agent = agent.drain();
    let agent = thread::spawn(|| agent.run::<WithoutUdp>(false));
    until("the endpoint", || Client::connect(proxy).call("GET", "/", "game", "").status == 200);

    let config = folder.write("admin.yaml", &settings);
    let run = |arguments: &str| {
        let mut command = on.command();
        command.args(arguments.split(' ')).args(["--json", "--config", &config]);
        let output = command.arg(format!("--url=http://{admin}")).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    run(&format!("port add game {port} --udp"));
    until("the port's failure", || run("port list").contains(MISSING));

    drain_agent();
    agent.join().unwrap().unwrap();
    drain_node();
    node.join().unwrap().unwrap();
}

fn node(folder: &Folder, settings: &str) -> server::Plan {
    let ports = ["proxy", "upstream", "admin", "gossip"];
    let ports = ports.map(|port| format!("{port}.bind-addr: 127.0.0.1:0\n")).concat();
    let file = folder.write("node.yaml", &format!("{ports}drain-delay: 0s\n{settings}"));
    server::Plan::bind(Server::from_file(&file).unwrap(), Arc::new(|_| ())).unwrap()
}

fn agent(folder: &Folder, node: SocketAddr, listener: &str) -> agent::Plan {
    let text = format!("connect.url: http://{node}\nlisteners: [{{endpoint: game, {listener}}}]");
    let file = folder.write("agent.yaml", &text);
    agent::Plan::new(Agent::from_file(&file).unwrap(), Arc::new(|_| ())).unwrap()
}

struct GossipOnly(<Tokio as Platform>::Datagrams);

impl Datagrams for GossipOnly {
    fn poll_receive(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<(usize, SocketAddr)>> {
        self.0.poll_receive(cx, buffer)
    }
}

struct WithoutUdp;

impl Platform for WithoutUdp {
    const NAME: &'static str = "without-udp";
    type Stream = <Tokio as Platform>::Stream;
    type Listener = <Tokio as Platform>::Listener;
    type Datagrams = GossipOnly;
    type Timer = <Tokio as Platform>::Timer;
    type Signals = <Tokio as Platform>::Signals;

    fn block_on<F: Future>(future: F) -> io::Result<F::Output> {
        Tokio::block_on(future)
    }

    fn listener(bound: TcpListener) -> io::Result<Self::Listener> {
        Tokio::listener(bound)
    }

    fn stream(accepted: TcpStream) -> io::Result<Self::Stream> {
        Tokio::stream(accepted)
    }

    fn datagrams(bound: UdpSocket) -> io::Result<Self::Datagrams> {
        Tokio::datagrams(bound).map(GossipOnly)
    }

    fn connect(to: SocketAddr) -> impl Future<Output = io::Result<Self::Stream>> + 'static {
        Tokio::connect(to)
    }

    fn resolve(
        host: String,
        port: u16,
    ) -> impl Future<Output = io::Result<Vec<SocketAddr>>> + 'static {
        Tokio::resolve(host, port)
    }

    fn timer() -> Self::Timer {
        Tokio::timer()
    }

    fn signals() -> io::Result<Self::Signals> {
        Tokio::signals()
    }
}
