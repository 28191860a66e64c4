//! Tests of resource limits: excess load is rejected as documented, load within the limit is
//! unaffected, and service recovers once capacity is free again.

use pico_support::e2e::{
    Agent, Check, Client, Load, PATIENCE, Pace, Pair, Pattern, Scripted, Server, Service, until,
};
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::thread;

pico_support::once!(
    connection_limit_rejects_new_clients_and_evicts_idle_clients,
    stalled_client_is_evicted_at_the_connection_limit,
    connections_are_spread_over_workers_and_every_worker_reaches_the_tunnel,
    requests_over_the_tunnel_stream_limit_get_503_or_use_another_tunnel,
    oversized_request_and_response_headers_are_rejected,
    headers_of_the_maximum_configurable_size_pass_in_both_directions,
    stalled_responses_share_the_tunnel_window_and_complete_later,
);

fn connection_limit_rejects_new_clients_and_evicts_idle_clients(on: Pair) {
    let service = Service::start("one");
    // The agent's tunnel counts as one of the eight connections.
    let server = Server::start(on.server, &["--workers", "1", "--proxy.limit.connections", "8"]);
    let _agent = Agent::start(on.agent, &server, "a", &service.target());
    let mut busy: Vec<Client> = (0..7).map(|_| server.client()).collect();
    for client in &mut busy {
        client.head("POST", "/hang/on", "a", "content-length: 0\r\n");
        assert_eq!(service.arrival(), "/hang/on");
    }
    let request = b"GET / HTTP/1.1\r\nhost: localhost\r\nx-pico-endpoint: a\r\n\r\n";
    for port in [server.proxy, server.upstream] {
        let mut client = Client::connect(port);
        client.send(request).expect("the write succeeds");
        let got = client.response("GET");
        let code = if port == server.proxy { "overloaded" } else { "not_found" };
        assert_eq!(got.code(), code);
        assert!(client.until_closed().is_empty(), "the connection must be closed");
    }
    assert_eq!(Client::connect(server.admin).call("GET", "/ready", "", "").status, 200);
    busy.pop();
    // The node detects the closed connection asynchronously.
    until("free capacity", || said(server.proxy, request).ends_with(b"one"));
    // An idle connection is evicted to make room for a new one.
    let mut idle = server.client();
    assert_eq!(idle.call("GET", "/", "a", "").text(), "one");
    let mut next = server.client();
    assert_eq!(next.call("GET", "/", "a", "").text(), "one");
    assert!(idle.until_closed().is_empty());
}

fn connections_are_spread_over_workers_and_every_worker_reaches_the_tunnel(on: Pair) {
    let service = Service::start("one");
    let flags = ["--workers", "4", "--proxy.limit.connections", "32"];
    let server = Server::start(on.server, &flags);
    let _agent = Agent::start(on.agent, &server, "a", &service.target());
    // A worker that accepted more than its limit would evict one of these idle connections.
    let mut clients: Vec<Client> = Vec::new();
    for _ in 0..100 {
        clients.push(server.client());
        assert_eq!(
            clients.last_mut().expect("a client was added").call("GET", "/", "a", "").text(),
            "one"
        );
    }
    let body = "x".repeat(300_000);
    for client in clients.iter_mut().step_by(3) {
        assert!(client.call("POST", "/echo", "a", &body).text() == body);
    }
    for client in &mut clients {
        assert_eq!(client.call("GET", "/", "a", "").text(), "one");
    }
    // After a burst of connections, a worker must resume accepting on every port.
    drop(clients);
    drop((0..60).map(|_| server.client()).collect::<Vec<_>>());
    until("free capacity", || {
        said(server.upstream, b"GET / HTTP/1.0\r\n\r\n").starts_with(b"HTTP/1.1 404")
    });
}

fn stalled_client_is_evicted_at_the_connection_limit(on: Pair) {
    let service = Service::start("one");
    let server = Server::start(on.server, &["--workers", "1", "--proxy.limit.connections", "2"]);
    let _agent = Agent::start(on.agent, &server, "a", &service.target());
    let mut stalled = server.client();
    stalled.head("GET", "/bytes/1000000000", "a", "");
    let head = stalled.response_head();
    let pace = Pace { per_second: 10, clients: 1, method: "GET" };
    let load = Load::start_with(server.proxy, "a", &["one"], pace, "");
    load.wait_for_more(1);
    load.stop();
    assert!(
        io::copy(&mut stalled.body(&head, "GET"), &mut io::sink()).is_err(),
        "the stalled response must be aborted"
    );
}

/// Sends `bytes` to `port` and returns everything received. Tolerates a reset, even one that
/// arrives before `connect` returns.
fn said(port: SocketAddr, bytes: &[u8]) -> Vec<u8> {
    let mut answer = Vec::new();
    if let Ok(mut stream) = TcpStream::connect(port) {
        stream.set_read_timeout(Some(PATIENCE)).expect("the timeout is not zero");
        let _ = stream.write_all(bytes).and_then(|()| stream.shutdown(Shutdown::Write));
        let _ = stream.read_to_end(&mut answer);
    }
    answer
}

fn requests_over_the_tunnel_stream_limit_get_503_or_use_another_tunnel(on: Pair) {
    let (full, free) = (Service::start("full"), Service::start("free"));
    let server = Server::start(on.server, &["--upstream.limit.streams", "4"]);
    let _agent = Agent::start(on.agent, &server, "a", &full.target());
    let mut calls: Vec<Client> = (0..4)
        .map(|_| {
            let mut client = server.client();
            client.head("POST", "/hang/on", "a", "content-length: 0\r\n");
            assert_eq!(full.arrival(), "/hang/on");
            client
        })
        .collect();
    for method in ["GET", "POST"] {
        let got = server.client().call(method, "/", "a", "");
        assert_eq!((got.status, got.code()), (503, "overloaded".to_owned()));
        assert!(got.head.get("retry-after").is_some(), "{:?}", got.head);
    }
    assert_eq!(full.requests(), 4, "rejected requests must not reach the service");
    let other = Agent::start(on.agent, &server, "a", &free.target());
    for method in ["GET", "POST", "GET", "POST", "GET", "POST"] {
        assert_eq!(server.client().call(method, "/", "a", "").text(), "free");
    }
    drop(other);
    drop(calls.pop());
    full.hung_up();
    let mut client = server.client();
    until("free capacity", || client.call("POST", "/", "a", "").text() == "full");
}

fn oversized_request_and_response_headers_are_rejected(on: Pair) {
    let service = Scripted::start();
    let server = Server::start(on.server, &[]);
    let _agent = Agent::start(on.agent, &server, "a", &service.address.to_string());
    let long = format!("x-long: {}\r\n", "x".repeat(70_000));
    let many = "x-many: 1\r\n".repeat(1_100);
    for fields in [&long, &many] {
        let mut client = server.client();
        // The server may respond and close the connection before the whole request is sent.
        let _ =
            client.send(format!("GET / HTTP/1.1\r\nhost: x\r\nx-pico-endpoint: a\r\n{fields}\r\n"));
        let got = client.response("GET");
        assert_eq!((got.status, got.code()), (431, "head_too_large".to_owned()));
    }
    let mut client = server.client();
    let _ = client.send(format!("GET /{} HTTP/1.1\r\nhost: x\r\n\r\n", "x".repeat(70_000)));
    let got = client.response("GET");
    assert_eq!((got.status, got.code()), (414, "target_too_long".to_owned()));
    assert!(service.is_left_alone());

    let mut client = server.client();
    for fields in [&long, &many] {
        client.head("GET", "/", "a", "");
        let mut local = service.accept();
        local.next_head();
        let _ = local.send(format!("HTTP/1.1 200 OK\r\ncontent-length: 0\r\n{fields}\r\n"));
        let got = client.response("GET");
        assert_eq!((got.status, got.code()), (502, "bad_response".to_owned()));
    }
    client.head("GET", "/", "a", "");
    let mut local = service.accept();
    local.next_head();
    local.send("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok").expect("the write succeeds");
    assert_eq!(client.response("GET").text(), "ok");
}

fn headers_of_the_maximum_configurable_size_pass_in_both_directions(on: Pair) {
    let most = ["--proxy.limit.head", "1M", "--proxy.limit.headers", "10000"];
    let (service, server, _agent) = crate::wire::stage_with(on, &most);
    let fields = format!("x-many: {}\r\n", "x".repeat(94)).repeat(9_990);
    let mut client = server.client();
    client.head("GET", "/", "a", &fields);
    let mut local = service.accept();
    assert_eq!(local.next_head().all("x-many").len(), 9_990);
    local.send(format!("HTTP/1.1 204 No Content\r\n{fields}\r\n")).expect("the write succeeds");
    assert_eq!(client.response("GET").head.all("x-many").len(), 9_990);
}

/// Uses the smallest allowed tunnel window, and lets calls whose clients do not read use it up.
fn stalled_responses_share_the_tunnel_window_and_complete_later(on: Pair) {
    let service = Service::start("one");
    let limits = ["--upstream.limit.streams", "16", "--upstream.limit.tunnel-window", "2MiB"];
    let server = Server::start(on.server, &limits);
    let _agent = Agent::start(on.agent, &server, "a", &service.target());
    let mut stalled: Vec<Client> = (0..15)
        .map(|_| {
            let mut client = server.client();
            client.head("GET", &format!("/bytes/{BODY}"), "a", "");
            client
        })
        .collect();
    let heads: Vec<_> = stalled.iter_mut().map(Client::response_head).collect();
    let mut client = server.client();
    for _ in 0..100 {
        assert_eq!(client.call("POST", "/", "a", "abc").text(), "one");
    }
    // Uploads must make progress too.
    client.head("POST", "/sink", "a", &format!("content-length: {BODY}\r\n"));
    let mut writer = client.writer();
    io::copy(&mut Pattern::new(BODY), &mut writer).expect("the write succeeds");
    assert_eq!(client.response("POST").text(), BODY.to_string());
    thread::scope(|scope| {
        for (client, head) in stalled.iter_mut().zip(&heads) {
            scope.spawn(|| {
                let mut check = Check::new();
                io::copy(&mut client.body(head, "GET"), &mut check).expect("a complete body");
                assert_eq!(check.count(), BODY);
            });
        }
    });
}

const BODY: u64 = 10_000_000;
