//! Tests of a single server's restart and of a cluster's outage.

use pico_io::sys::clock::Clock;
use pico_support::e2e::{
    Agent, Client, Pair, Process, Response, Runtime, Scripted, Server, Service, dead_address,
    deploy, until,
};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

pico_support::once!(
    server_exits_although_a_websocket_and_an_idle_connection_are_open,
    server_accepts_requests_and_agents_while_a_long_request_is_in_flight,
    restarted_server_holds_requests_only_for_the_endpoints_that_were_online,
    first_node_of_a_new_cluster_serves_without_waiting_for_its_seeds,
    node_holds_requests_after_an_outage_of_the_whole_cluster,
    node_that_rejoins_a_running_cluster_holds_no_requests,
    #[cfg(target_os = "linux")]
    server_adopts_both_wildcards_of_a_socket_unit,
);

/// The addresses and the state directory of a server that restarts.
struct Site {
    runtime: &'static Runtime,
    proxy: SocketAddr,
    upstream: SocketAddr,
    admin: SocketAddr,
    state: PathBuf,
}

impl Site {
    fn new(runtime: &'static Runtime, name: &str) -> Self {
        let state =
            std::env::temp_dir().join(format!("pico-restart-{}-{name}", std::process::id()));
        Self {
            runtime,
            proxy: dead_address(),
            upstream: dead_address(),
            admin: dead_address(),
            state,
        }
    }

    /// Starts the server, and waits until it is ready.
    fn start(&self, more: &[&str]) -> Process {
        let mut server = self.spawn(more);
        server.wait_for("readiness", |line| line.contains("ready").then_some(()));
        server
    }

    fn spawn(&self, more: &[&str]) -> Process {
        let mut command = self.runtime.command();
        command.args(["server", "--gossip.bind-addr=127.0.0.1:0"]);
        command.arg(format!("--admin.bind-addr={}", self.admin));
        command.arg(format!("--proxy.bind-addr={}", self.proxy));
        command.arg(format!("--upstream.bind-addr={}", self.upstream));
        command.arg("--drain-delay=0s").arg("--state-dir").arg(&self.state).args(more);
        deploy(&mut command)
    }

    /// Starts the server as a node that joins `seed`, and waits until it is ready.
    fn join(&self, seed: SocketAddr) -> Process {
        let node = self.start(&[&format!("--cluster.join={seed}"), "--cluster.join-timeout=3s"]);
        until("readiness", || self.query("/ready").status == 200);
        node
    }

    fn query(&self, path: &str) -> Response {
        Client::connect(self.admin).call("GET", path, "none", "")
    }

    /// Waits until the state directory contains `text`.
    fn wait_until_stored(&self, text: &str) {
        until("the stored history", || {
            let files = std::fs::read_dir(&self.state).expect("the state directory").flatten();
            let mut contents = files.filter_map(|file| std::fs::read(file.path()).ok());
            contents.any(|bytes| String::from_utf8_lossy(&bytes).contains(text))
        });
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        _ = std::fs::remove_dir_all(&self.state);
    }
}

fn stop(server: Process) {
    server.terminate();
    assert_eq!(server.wait().status.code(), Some(0));
}

fn server_exits_although_a_websocket_and_an_idle_connection_are_open(on: Pair) {
    let service = Scripted::start();
    let server = Server::start(on.server, &["--grace-period=1h"]);
    let _agent = Agent::start(on.agent, &server, "chat", &service.address.to_string());
    let mut tab = server.client();
    let upgrade = "connection: upgrade\r\nupgrade: websocket\r\n";
    tab.head("GET", "/", "chat", upgrade);
    let mut peer = service.accept();
    peer.next_head();
    peer.send(format!("HTTP/1.1 101 Switching Protocols\r\n{upgrade}\r\n")).expect("a write");
    assert_eq!(tab.next_head().word(1), "101");
    let _silent = server.client();
    stop(server.process);
}

fn server_accepts_requests_and_agents_while_a_long_request_is_in_flight(on: Pair) {
    let service = Service::start("slow");
    let server = Server::start(on.server, &["--drain-delay=0s", "--proxy.agents=true"]);
    let _agent = Agent::start(on.agent, &server, "slow", &service.target());
    let mut long = server.client();
    long.head("POST", "/gather/2", "slow", "content-length: 0\r\n");
    until("the long request", || service.requests() == 1);
    server.process.terminate();
    let is_ready = || Client::connect(server.admin).call("GET", "/ready", "none", "").status == 200;
    until("the drain", || !is_ready());
    for (endpoint, port) in [("late", server.upstream), ("later", server.proxy)] {
        let _late = Agent::towards(on.agent, port, endpoint, &service.target());
        assert_eq!(server.client().call("POST", "/", endpoint, "x").text(), "slow");
    }
    assert_eq!(server.client().call("GET", "/gather/2", "slow", "").status, 200);
    assert_eq!(long.response("POST").status, 200);
    drop(long);
    assert_eq!(server.process.wait().status.code(), Some(0));
}

fn restarted_server_holds_requests_only_for_the_endpoints_that_were_online(on: Pair) {
    let service = Service::start("shop");
    let site = Site::new(on.server, "hold");
    let server = site.start(&[]);
    let mut agent = Agent::towards(on.agent, site.upstream, "shop", &service.target());
    assert_eq!(Client::connect(site.proxy).call("GET", "/", "shop", "").text(), "shop");
    stop(server);
    agent.process.pause();
    let _server = site.start(&[]);
    let mut held = Client::connect(site.proxy);
    held.head("POST", "/", "shop", "content-length: 0\r\n");
    assert_eq!(Client::connect(site.proxy).call("GET", "/", "other", "").code(), "no_upstream");
    agent.process.resume();
    assert_eq!(held.response("POST").text(), "shop");
    agent.wait_until_online();
}

fn first_node_of_a_new_cluster_serves_without_waiting_for_its_seeds(on: Pair) {
    let service = Service::start("shop");
    let site = Site::new(on.server, "grow");
    let server = site.start(&[]);
    let _agent = Agent::towards(on.agent, site.upstream, "shop", &service.target());
    assert_eq!(Client::connect(site.proxy).call("GET", "/", "shop", "").text(), "shop");
    stop(server);
    let seed = format!("--cluster.join={}", dead_address());
    let _server = site.start(&[&seed, "--cluster.join-timeout=1h"]);
    assert_eq!(Client::connect(site.proxy).call("POST", "/", "shop", "x").text(), "shop");
}

fn node_holds_requests_after_an_outage_of_the_whole_cluster(on: Pair) {
    let service = Service::start("shop");
    let site = Site::new(on.server, "outage");
    let mut peer = Server::start(on.server, &[]);
    let mut node = site.join(peer.gossip);
    let agent = Agent::towards(on.agent, site.upstream, "bookshop", &service.target());
    site.wait_until_stored("bookshop");
    site.wait_until_stored("members");
    agent.process.pause();
    node.kill();
    peer.process.kill();
    let seed = format!("--cluster.join={}", dead_address());
    let mut node = site.spawn(&[&seed, "--cluster.join-timeout=3s"]);
    node.wait_for("the wait", |line| line.contains("stop-waiting").then_some(()));
    assert_eq!(Client::connect(site.admin).call("DELETE", "/wait", "none", "").status, 200);
    until("readiness", || site.query("/ready").status == 200);
    let mut held = Client::connect(site.proxy);
    held.head("POST", "/", "bookshop", "content-length: 0\r\n");
    assert_eq!(Client::connect(site.proxy).call("GET", "/", "other", "").code(), "no_upstream");
    agent.process.resume();
    assert_eq!(held.response("POST").text(), "shop");
}

fn node_that_rejoins_a_running_cluster_holds_no_requests(on: Pair) {
    let service = Service::start("shop");
    let site = Site::new(on.server, "rejoin");
    let peer = Server::start(on.server, &[]);
    let mut node = site.join(peer.gossip);
    let mut agent = Agent::towards(on.agent, site.upstream, "bookshop", &service.target());
    let peer_knows = |event: &str| {
        let mut admin = Client::connect(peer.admin);
        admin.call("GET", "/status/history/bookshop", "none", "").text().contains(event)
    };
    until("the tunnel in the peer's history", || peer_knows("\"connected\""));
    agent.process.pause();
    node.kill();
    agent.process.kill();
    until("the death of the node", || peer_knows("node_died"));
    let _node = site.join(peer.gossip);
    let clock = Clock::start();
    let began = clock.now();
    assert_eq!(Client::connect(site.proxy).call("GET", "/", "bookshop", "").code(), "no_upstream");
    assert!(clock.now().since(began) < Duration::from_secs(10), "the request was held");
    // Only the history tells this process that the endpoint exists.
    until("the endpoint's traffic", || site.query("/status/traffic").text().contains("bookshop"));
}

#[cfg(target_os = "linux")]
fn server_adopts_both_wildcards_of_a_socket_unit(on: &'static Runtime) {
    use rustix::io::fcntl_dupfd_cloexec;
    use socket2::{Domain, SockRef, Socket, Type};
    use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, TcpListener};
    use std::os::fd::AsRawFd as _;

    if TcpListener::bind("[::1]:0").is_err() {
        return pico_support::e2e::skip_without("IPv6");
    }
    let bind_pair = || {
        let ipv4 = TcpListener::bind("0.0.0.0:0").expect("a free port");
        let port = ipv4.local_addr().expect("the socket is bound").port();
        let ipv6 = Socket::new(Domain::IPV6, Type::STREAM, None).expect("a socket");
        ipv6.set_only_v6(true).expect("the socket is not bound");
        ipv6.bind(&SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)).into()).ok()?;
        ipv6.listen(16).expect("the socket is bound");
        // The sockets need consecutive descriptors, so use numbers that other tests rarely reach.
        let pair = [fcntl_dupfd_cloexec(ipv4, 900).ok()?, fcntl_dupfd_cloexec(ipv6, 900).ok()?];
        (pair[1].as_raw_fd() == pair[0].as_raw_fd() + 1).then_some((port, pair))
    };
    let (port, pair) = (0..16).find_map(|_| bind_pair()).expect("a port that is free twice");
    for socket in &pair {
        SockRef::from(socket).set_cloexec(false).expect("the socket is open");
    }
    let mut command = on.command();
    command.env("LISTEN_FDS", "2").env("LISTEN_FDNAMES", "pico.socket:pico.socket");
    command.env("LISTEN_FDS_FIRST_FD", pair[0].as_raw_fd().to_string());
    command.args(["server", &format!("--proxy.bind-addr=:{port}")]);
    command.args(["upstream", "admin", "gossip"].map(|it| format!("--{it}.bind-addr=127.0.0.1:0")));
    let mut server = deploy(&mut command);
    server.wait_for("readiness", |line| line.contains(r#""ready""#).then_some(()));
    for ip in [IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()] {
        let response = Client::connect((ip, port).into()).call("GET", "/", "none", "");
        assert_eq!(response.code(), "no_upstream");
    }
}
