//! UDP endpoints over real sockets (`spec/udp.md`).
#![allow(clippy::unwrap_used, reason = "what a test does not expect fails it")]
#![cfg(target_os = "linux")]

use super::tokens::Folder;
use pico_support::e2e::{
    Browser, Client, Process, Runtime, Server, Service, TOKEN, dead_address, listening, until,
    until_some,
};
use std::net::{SocketAddr, UdpSocket};
use std::thread;
use std::time::Duration;

pico_support::on_each_runtime!(
    datagrams_of_any_size_return_whole_from_the_called_address,
    a_flow_passes_two_nodes_and_moves_when_its_agent_stops,
    a_name_switches_to_the_address_of_the_service,
    one_endpoint_serves_tcp_and_udp_with_the_listeners_rules,
    dropped_replies_name_their_limit_and_endpoint,
);

mod status {
    use super::{
        failed_flow_is_not_shown_as_an_http_request, open_flows_and_connections_are_recent_clients,
    };

    pico_support::once!(
        failed_flow_is_not_shown_as_an_http_request,
        open_flows_and_connections_are_recent_clients,
    );
}

/// Starts a service that returns each datagram, after `tag` if that is not empty.
fn echo(address: &str, tag: &'static [u8]) -> Option<SocketAddr> {
    let socket = UdpSocket::bind(address).ok()?;
    let (address, mut buffer) = (socket.local_addr().ok(), vec![0; 1 << 16]);
    thread::spawn(move || {
        while let Ok((length, peer)) = socket.recv_from(&mut buffer) {
            _ = socket.send_to(&[tag, &buffer[..length]].concat(), peer);
        }
    });
    address
}

/// Starts a node with a UDP port for the endpoint `game`, and returns the port's address.
fn node(on: &Runtime, host: &str, more: &[&str]) -> (Server, SocketAddr) {
    let port = format!("--proxy.udp=bind-addr={host}:0,endpoint=game");
    let mut server = Server::start(on, &[&[&*port, "--workers=2"], more].concat());
    let address = server.process.wait_for("the UDP port", |line| listening(line, "udp"));
    (server, address)
}

fn agent(on: &Runtime, server: &Server, args: &[&str]) -> Process {
    let url = format!("--connect.url=http://{}", server.upstream);
    let mut agent = on.run(&[&["agent"], args, &[&url]].concat());
    agent.wait_for("the agent to come online", |line| line.contains("online").then_some(()));
    agent
}

/// Returns a socket that accepts datagrams only from `to`.
fn client(to: SocketAddr) -> UdpSocket {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.connect(to).unwrap();
    socket.set_read_timeout(Some(Duration::from_millis(200))).unwrap();
    socket
}

/// Repeats a datagram until `expected` arrives, because a busy machine can drop any datagram.
fn exchange(socket: &UdpSocket, datagram: &[u8], expected: &[u8]) {
    let mut buffer = vec![0; 1 << 16];
    until("the reply", || {
        _ = socket.send(datagram);
        let mut replies = std::iter::from_fn(|| {
            socket.recv(&mut buffer).ok().map(|it| buffer[..it] == *expected)
        });
        replies.any(|is_expected| is_expected)
    });
}

fn metric(server: &Server, name: &str) -> u64 {
    let text = Client::connect(server.admin).call("GET", "/metrics", "", "").text();
    text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).unwrap()
}

fn datagrams_of_any_size_return_whole_from_the_called_address(on: &Runtime) {
    let service = echo("127.0.0.1:0", b"").unwrap().to_string();
    for host in ["0.0.0.0", ""] {
        let (server, port) = node(on, host, &[]);
        let _agent = agent(on, &server, &["udp", "game", &service]);
        let socket = client(SocketAddr::from(([127, 0, 0, 9], port.port())));
        for size in [0, 1, 1_472, 1_473, 40_000, 65_507] {
            let datagram: Vec<_> = (0..=250).cycle().take(size).collect();
            exchange(&socket, &datagram, &datagram);
        }
    }
}

fn a_flow_passes_two_nodes_and_moves_when_its_agent_stops(on: &Runtime) {
    let (first, port) = node(on, "127.0.0.1", &[]);
    let second = Server::start(on, &["--cluster.join", &first.gossip.to_string()]);
    let [old, new] = [b"old ", b"new "].map(|tag| echo("127.0.0.1:0", tag).unwrap().to_string());
    let mut stopping = agent(on, &second, &["udp", "game", &old, "--grace-period=1h"]);
    let socket = client(port);
    exchange(&socket, b"hi", b"old hi");
    let _replacement = agent(on, &second, &["udp", "game", &new]);
    stopping.terminate();
    exchange(&socket, b"hi", b"new hi");
    stopping.wait_for("the flow's line", |line| line.contains("UDP    127.0.0.1:").then_some(()));
    assert_eq!(stopping.wait().status.code(), Some(0));
    let status = Client::connect(first.admin).call("GET", "/status/endpoints/game", "", "").text();
    assert!(status.contains(r#""udp""#), "{status}");
}

fn a_name_switches_to_the_address_of_the_service(on: &Runtime) {
    let has_ipv6 =
        std::net::ToSocketAddrs::to_socket_addrs("localhost:1").unwrap().any(|it| it.is_ipv6());
    let (server, port) = node(on, "127.0.0.1", &[]);
    for address in ["127.0.0.1:0", "[::1]:0"].into_iter().take(1 + usize::from(has_ipv6)) {
        let Some(service) = echo(address, address.as_bytes()) else { continue };
        let _agent = agent(on, &server, &["udp", "game", &service.port().to_string()]);
        exchange(&client(port), b"", address.as_bytes());
    }
}

fn one_endpoint_serves_tcp_and_udp_with_the_listeners_rules(on: &Runtime) {
    let (folder, service) = (Folder::new(), echo("127.0.0.1:0", b"").unwrap());
    let config = format!(
        "listeners:\n- {{endpoint: game, addr: 'tcp://{service}'}}\n\
         - {{endpoint: game, addr: '{service}', protocol: udp, access: {{networks: 127.0.0.1/32}}}}\n"
    );
    let (server, port) = node(on, "127.0.0.1", &[]);
    let mut agent =
        agent(on, &server, &["start", "--config", &folder.write("agent.yaml", &config)]);
    agent.wait_for("the TCP listener", |line| line.contains("tcp://").then_some(()));
    exchange(&client(port), b"hi", b"hi");
    let (refused, stranger) = (
        r#"pico_udp_datagrams_dropped_total{cause="refused"}"#,
        UdpSocket::bind("127.0.0.2:0").unwrap(),
    );
    let before = metric(&server, refused);
    until_some("a refused datagram", || {
        stranger.send_to(b"hi", port).unwrap();
        (metric(&server, refused) > before).then_some(())
    });
    stranger.set_nonblocking(true).unwrap();
    assert!(stranger.recv(&mut [0; 8]).is_err());
}

fn dropped_replies_name_their_limit_and_endpoint(on: &Runtime) {
    let service = echo("127.0.0.1:0", vec![0; 30_000].leak()).unwrap().to_string();
    let (mut server, port) = node(on, "127.0.0.1", &["--proxy.udp-reply-rate=1Mbit"]);
    let _agent = agent(on, &server, &["udp", "game", &service]);
    let socket = client(port);
    let problems = until_some("the problem", || {
        socket.send(b"hi").unwrap();
        let text = Client::connect(server.admin).call("GET", "/status/problems", "", "").text();
        text.contains("proxy.udp-reply-rate").then_some(text)
    });
    assert!(problems.contains(r#""game""#), "{problems}");
    let is_named = |line: &str| line.contains("proxy.udp-reply-rate") && line.contains("game");
    server.process.wait_for("the log line", |line| is_named(line).then_some(()));
}

fn failed_flow_is_not_shown_as_an_http_request(on: &Runtime) {
    let (server, port) = node(on, "127.0.0.1", &[]);
    let _agent = agent(on, &server, &["udp", "game", &dead_address().to_string()]);
    let socket = client(port);
    let url = format!("--url=http://{}", server.admin);
    until("the failure", || {
        _ = socket.send(b"ping");
        on.run(&["status", "failures", &url]).wait().stdout.concat().contains("UDP flow")
    });
    let Some(mut browser) = Browser::start() else { return };
    browser.open(&format!("http://{}/#/requests", server.admin));
    browser.wait_for_text("td", "UDP flow");
    assert!(!browser.text("tbody").contains("101 failed"));
}

fn open_flows_and_connections_are_recent_clients(on: &Runtime) {
    let (server, port) = node(on, "127.0.0.1", &[]);
    let udp = echo("127.0.0.1:0", b"").unwrap().to_string();
    let tcp = Service::start("db");
    let _agents = [["udp", "game", &udp], ["tcp", "db", &tcp.target()]]
        .map(|arguments| agent(on, &server, &arguments));
    exchange(&client(port), b"hi", b"hi");
    let mut connection = server.client();
    connection
        .send(format!(
            "CONNECT db:1 HTTP/1.1\r\nhost: db:1\r\nproxy-authorization: Bearer {TOKEN}\r\n\r\n"
        ))
        .unwrap();
    assert_eq!(connection.next_head().word(1), "200");
    until("both clients", || {
        let text = Client::connect(server.admin).call("GET", "/status/clients", "", "").text();
        let list: serde_json::Value = serde_json::from_str(&text).unwrap();
        ["tcp", "udp"].into_iter().all(|protocol| {
            list["clients"].as_array().unwrap().iter().any(|row| {
                row["protocol"] == protocol && row["address"] == "127.0.0.1" && row["open"] == 1
            })
        })
    });
}
