//! The sockets of the DNS responder, on machines with several addresses.
#![allow(clippy::unwrap_used, reason = "what a test does not expect fails it")]
#![cfg(target_os = "linux")]

use pico_io::sys::listen;
use pico_support::e2e::{PATIENCE, Runtime, Server, configure_network, dead_address, listening};
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream, UdpSocket};

pico_support::once!(
    responses_come_from_the_queried_address,
    port_is_shared_with_a_local_resolver_and_new_addresses_are_served,
);

const QUERY: &[u8] =
    b"\0\x01\0\0\0\x01\0\0\0\0\0\0\x0f_acme-challenge\x04pico\x04test\0\0\x06\0\x01";

/// Starts a node, and returns it with the port of its DNS responder.
fn start(on: &'static Runtime, address: &str) -> (Server, u16) {
    let state = format!("{}/dns-responder-{address}", env!("CARGO_TARGET_TMPDIR"));
    _ = std::fs::remove_dir_all(&state);
    let flags = format!(
        "--workers=1 --acme.domains=*.pico.test --acme.accept-terms=true \
         --acme.dns.bind-addr={address} --acme.directory=https://{}/dir --state-dir",
        dead_address()
    );
    let mut server = Server::start(on, &flags.split(' ').chain([&*state]).collect::<Vec<_>>());
    let port = server.process.wait_for("DNS", |line| listening(line, "dns")).port();
    server.process.wait_for("an order", |line| line.contains("cannot obtain").then_some(()));
    (server, port)
}

/// Asserts that `ip` answers authoritatively over UDP and TCP.
#[track_caller]
fn assert_answers(ip: &str, port: u16) {
    let server = SocketAddr::new(ip.parse().unwrap(), port);
    let client = UdpSocket::bind(if server.is_ipv4() { "127.0.0.1:0" } else { "[::1]:0" }).unwrap();
    client.set_read_timeout(Some(PATIENCE)).unwrap();
    for datagram in [&[], &[0; 2_000][..], QUERY] {
        client.send_to(datagram, server).unwrap();
    }
    let mut response = [0; 512];
    assert_eq!((client.recv_from(&mut response).unwrap().1, response[2]), (server, 0x84));
    let mut stream = TcpStream::connect(server).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.write_all(&[&[0, u8::try_from(QUERY.len()).unwrap()], QUERY].concat()).unwrap();
    stream.read_exact(&mut response[..5]).unwrap();
    assert_eq!(response[4], 0x84);
}

fn responses_come_from_the_queried_address(on: &'static Runtime) {
    if !configure_network(&["address add 2001:db8::8 dev lo nodad"]) {
        return;
    }
    let (_ipv4, port) = start(on, "0.0.0.0:0");
    assert_answers("127.0.0.2", port);
    let (_dual_stack, port) = start(on, ":0");
    assert_answers("127.0.0.2", port);
    assert_answers("2001:db8::8", port);
}

fn port_is_shared_with_a_local_resolver_and_new_addresses_are_served(on: &'static Runtime) {
    if !configure_network(&["address add 2001:db8::8 dev lo nodad"]) {
        return;
    }
    let _resolver = listen::bind_both("127.0.0.53:53".parse().unwrap()).unwrap();
    let (mut server, port) = start(on, ":53");
    assert_answers("2001:db8::8", port);
    configure_network(&["address add 203.0.113.8 dev lo"]);
    server
        .process
        .wait_for("the new address", |line| line.contains("203.0.113.8:53").then_some(()));
    assert_answers("203.0.113.8", port);
}
