//! TCP endpoints with real sockets (`spec/tcp.md`).

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::tokens::{Folder, KEY, now, sign};
use pico_support::e2e::{
    Check, PATIENCE, Pattern, Process, Runtime, Server, TOKEN, affordable, closing_answer, until,
};
use serde_json::json;
use socket2::SockRef;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

mod sockets {
    use super::{data_and_half_closes_cross_two_nodes, health_checks_do_not_reach_the_service};

    pico_support::on_each_runtime!(
        data_and_half_closes_cross_two_nodes,
        health_checks_do_not_reach_the_service
    );
}

pico_support::once!(
    a_reset_or_a_dead_process_resets_both_ends,
    tcp_connections_are_not_bound_by_the_request_stream_limit,
    revoking_a_token_resets_its_connections,
    http_options_on_tcp_endpoints_and_vice_versa_are_errors,
);

fn agent(on: &Runtime, server: &Server, more: &[&str]) -> (Process, TcpListener) {
    let service = TcpListener::bind("127.0.0.1:0").unwrap();
    let (addr, url) = (service.local_addr().unwrap(), format!("http://{}", server.upstream));
    let args = ["agent", "tcp", "db", &addr.to_string(), "--connect.url", &url];
    let mut agent = on.run(&[&args, more].concat());
    agent.wait_for("the agent to come online", |line| line.contains(" online ").then_some(()));
    (agent, service)
}

/// Opens a connection with CONNECT. Returns the client's end and the service's end.
fn connect(proxy: SocketAddr, service: &TcpListener, token: &str) -> [TcpStream; 2] {
    let mut client = TcpStream::connect(proxy).unwrap();
    client.set_read_timeout(Some(PATIENCE)).unwrap();
    client
        .write_all(
            format!("CONNECT db:1 HTTP/1.0\r\nProxy-Authorization: Bearer {token}\r\n\r\n")
                .as_bytes(),
        )
        .unwrap();
    let expected = "HTTP/1.1 200 Connection established\r\n\r\n";
    assert_eq!(read(&client, expected.len()), expected);
    let (local, _) = service.accept().unwrap();
    local.set_read_timeout(Some(PATIENCE)).unwrap();
    [client, local]
}

fn read(mut socket: &TcpStream, count: usize) -> String {
    let mut bytes = vec![0; count];
    socket.read_exact(&mut bytes).unwrap();
    String::from_utf8(bytes).unwrap()
}

#[track_caller]
fn assert_reset(mut socket: &TcpStream) {
    assert_eq!(
        socket.read(&mut [0]).map_err(|error| error.kind()),
        Err(ErrorKind::ConnectionReset)
    );
}

fn data_and_half_closes_cross_two_nodes(on: &'static Runtime) {
    const SIZE: u64 = 4 << 20;
    let owner = Server::start(on, &[]);
    let entry = Server::start(on, &["--cluster.join", &owner.gossip.to_string()]);
    let options = ["--service.proxy-protocol", "v1", "--connect.tunnels", "1"];
    let (mut agent, service) = agent(on, &owner, &options);
    until("the entry node to list the endpoint", || {
        let request = b"GET /status/endpoints/db HTTP/1.0\r\n\r\n";
        String::from_utf8_lossy(&closing_answer(entry.admin, request)).contains("\"tcp\"")
    });
    for first in 0..2 {
        let ends = connect(entry.proxy, &service, TOKEN);
        let (from, to) = (ends[0].local_addr().unwrap(), entry.proxy);
        let header =
            format!("PROXY TCP4 {} {} {} {}\r\n", from.ip(), to.ip(), from.port(), to.port());
        assert_eq!(read(&ends[1], header.len()), header);
        for (mut sender, mut receiver) in [first, 1 - first].map(|at| (&ends[at], &ends[1 - at])) {
            std::thread::scope(|scope| {
                scope.spawn(move || {
                    io::copy(&mut Pattern::new(SIZE), &mut sender).unwrap();
                    sender.shutdown(Shutdown::Write).unwrap();
                });
                assert_eq!(io::copy(&mut receiver, &mut Check::new()).unwrap(), SIZE);
            });
        }
    }
    agent.wait_for("a connection", |line| line.contains("in 4.0 MiB  out 4.0 MiB").then_some(()));
}

fn health_checks_do_not_reach_the_service(on: &'static Runtime) {
    let server = Server::start(on, &[]);
    // A check becomes visible if the agent is suspended in the middle of it, so allow for retries.
    until("a check that the service does not see", || {
        let service = TcpListener::bind(pico_support::e2e::reserved_address()).unwrap();
        service.set_nonblocking(true).unwrap();
        let (addr, url) = (service.local_addr().unwrap(), format!("http://{}", server.upstream));
        let args = ["agent", "tcp", "db", &addr.to_string(), "--connect.url", &url];
        let check = ["--service.health-check=tcp", "--service.health-check-interval=10ms"];
        let mut agent = on.run(&[&args[..], &check, &["--log.level=info"]].concat());
        agent.wait_for("a passed check", |line| line.contains("service healthy").then_some(()));
        let is_hidden = service.accept().is_err();
        drop(service);
        agent.wait_for("a failed check", |line| line.contains("service unhealthy").then_some(()));
        is_hidden || !cfg!(target_os = "linux")
    });
}

fn a_reset_or_a_dead_process_resets_both_ends(on: &'static Runtime) {
    let mut server = Server::start(on, &[]);
    let (mut first, service) = agent(on, &server, &[]);
    for side in 0..2 {
        let mut ends = Vec::from(connect(server.proxy, &service, TOKEN));
        SockRef::from(&ends.remove(side)).set_linger(Some(Duration::ZERO)).unwrap();
        assert_reset(&ends[0]);
    }
    let ends = connect(server.proxy, &service, TOKEN);
    first.kill();
    ends.iter().for_each(assert_reset);
    let (_second, service) = agent(on, &server, &[]);
    let ends = connect(server.proxy, &service, TOKEN);
    server.process.kill();
    ends.iter().for_each(assert_reset);
}

fn tcp_connections_are_not_bound_by_the_request_stream_limit(on: &'static Runtime) {
    let server = Server::start(on, &[]);
    let (_agent, service) = agent(on, &server, &["--connect.limit.streams", "8"]);
    let count = affordable(1100);
    let all: Vec<_> = (0..count).map(|_| connect(server.proxy, &service, TOKEN)).collect();
    for [client, local] in &all {
        (&*client).write_all(b"x").unwrap();
        assert_eq!(read(local, 1), "x");
    }
}

fn revoking_a_token_resets_its_connections(on: &'static Runtime) {
    let folder = Folder::new();
    let keys = folder.write("keys", KEY);
    let server =
        Server::start(on, &["--proxy.auth.keys-file", &keys, "--admin.auth.keys-file", &keys]);
    let (_agent, service) = agent(on, &server, &[]);
    let token = |audience: &str, subject: &str| {
        let (iat, exp) = (now() - 5, now() + 600);
        sign(&json!({"aud": audience, "sub": subject, "iat": iat, "exp": exp, "endpoints": ["db"]}))
    };
    let [revoked, other] = ["ann", "bob"]
        .map(|subject| connect(server.proxy, &service, &token("pico-proxy", subject)));
    let file = folder.write("admin", &token("pico-admin", "operator"));
    let url = format!("http://{}", server.admin);
    let ended =
        on.run(&["revoke", "subject", "ann", "--yes", "--url", &url, "--token-file", &file]).wait();
    assert!(ended.status.success(), "{ended:?}");
    revoked.iter().for_each(assert_reset);
    (&other[0]).write_all(b"x").unwrap();
    assert_eq!(read(&other[1], 1), "x");
}

fn http_options_on_tcp_endpoints_and_vice_versa_are_errors(on: &'static Runtime) {
    let refused = |args: &[&str], key: &str| {
        let ended = on.run(&[&["agent"], args].concat()).wait();
        assert!(ended.status.code() == Some(2) && ended.stderr.concat().contains(key), "{ended:?}");
    };
    for (command, key, value) in [
        ("tcp", "service.host-header", "rewrite"),
        ("tcp", "service.protocol", "h2"),
        ("tcp", "service.access.paths", "/a"),
        ("http", "service.proxy-protocol", "v1"),
        ("http", "service.protocol", "tcp"),
    ] {
        refused(&[command, "db", "1", &format!("--{key}"), value], key);
    }
    refused(&["tcp", "db", "https://localhost:1"], "SERVICE");
    refused(&["tcp", &"a".repeat(124), "1"], "ENDPOINT");
    let folder = Folder::new();
    for (listener, rest, key) in [
        ("protocol: tcp, host-header: a", "", "host-header"),
        ("protocol: tcp, access: {methods: GET}", "", "access.methods"),
        ("protocol: tcp", "service: {access: {methods: GET}}", "service.access.methods"),
        ("protocol: tcp, proxy-protocol: v3", "", "proxy-protocol"),
        ("proxy-protocol: v1", "", "proxy-protocol"),
    ] {
        let text = format!("listeners: [{{endpoint: db, addr: 1, {listener}}}]\n{rest}\n");
        refused(&["start", "--config", &folder.write("agent.yaml", &text)], key);
    }
}
