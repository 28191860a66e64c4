//! Tests of bodies, streaming and cancellation for calls that cross a link between two nodes.

use pico_support::e2e::{Agent, Check, Client, Pair, Pattern, Server, Service, Upgrades, until};
use std::io::{self, Read as _};
use std::net::TcpStream;
use std::thread;

pico_support::once!(
    bodies_stream_in_both_directions_at_once_across_nodes,
    server_sent_events_are_not_buffered_across_nodes,
    websocket_messages_are_forwarded_across_nodes,
    client_disconnect_cancels_the_request_across_nodes,
    slow_reader_does_not_block_other_requests_between_nodes,
);

/// Two nodes: one holds the agent's tunnel, and clients connect to the other.
struct Two {
    _holder: Server,
    entry: Server,
    _agent: Agent,
}

/// Starts two nodes and connects an agent for the service at `target` to the first one.
fn two(on: Pair, target: &str) -> Two {
    let holder = Server::start(on.server, &["--cluster.node-id", "holder"]);
    let join = holder.gossip.to_string();
    let mut entry =
        Server::start(on.agent, &["--cluster.node-id", "entry", "--cluster.join", &join]);
    let agent = Agent::start(on.agent, &holder, "far", target);
    entry.process.wait_for("readiness", |line| line.contains("ready").then_some(()));
    // The entry node responds with `no_upstream` until gossip delivers the route.
    until("a route to the endpoint `far`", || {
        entry.client().call("GET", "/", "far", "").code() != "no_upstream"
    });
    Two { _holder: holder, entry, _agent: agent }
}

fn bodies_stream_in_both_directions_at_once_across_nodes(on: Pair) {
    let service = Service::start("duplex");
    let nodes = two(on, &service.target());
    let len = 20_000_000;
    let mut client = nodes.entry.client();
    client.head("POST", "/echo", "far", &format!("content-length: {len}\r\n"));
    let mut writer = client.writer();
    let sender = thread::spawn(move || io::copy(&mut Pattern::new(len), &mut writer));
    let head = client.response_head();
    let mut check = Check::new();
    io::copy(&mut client.body(&head, "POST"), &mut check).expect("the body matches the pattern");
    assert_eq!(check.count(), len);
    assert_eq!(sender.join().expect("no panic").expect("the upload succeeds"), len);
}

fn server_sent_events_are_not_buffered_across_nodes(on: Pair) {
    let service = Service::start("events");
    let nodes = two(on, &service.target());
    let mut client = nodes.entry.client();
    client.head("GET", "/events", "far", "");
    let head = client.response_head();
    let mut body = client.body(&head, "GET");
    let mut first = [0; 11];
    body.read_exact(&mut first).expect("the first event");
    assert_eq!(&first, b"data: one\n\n");
    service.release();
    let mut rest = String::new();
    body.read_to_string(&mut rest).expect("the second event and a clean end");
    assert_eq!(rest, "data: two\n\n");
}

fn websocket_messages_are_forwarded_across_nodes(on: Pair) {
    let service = Upgrades::start();
    let nodes = two(on, &service.address.to_string());
    let stream = TcpStream::connect(nodes.entry.proxy).expect("the port is open");
    let request = http::Request::get("ws://far.example/")
        .header("host", "far.example")
        .header("connection", "Upgrade")
        .header("upgrade", "websocket")
        .header("sec-websocket-version", "13")
        .header("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ==")
        .body(())
        .expect("a request");
    let (mut socket, answer) = tungstenite::client(request, stream).expect("an upgrade");
    assert_eq!(answer.status(), 101);
    for text in ["one", "two", &"x".repeat(300_000)] {
        socket.send(tungstenite::Message::text(text)).expect("the write succeeds");
        assert_eq!(socket.read().expect("an echo").to_text().expect("text"), text);
    }
}

fn client_disconnect_cancels_the_request_across_nodes(on: Pair) {
    let service = Service::start("left");
    let nodes = two(on, &service.target());
    for at in 0..3 {
        let target = format!("/hang/{at}");
        let mut client = nodes.entry.client();
        client.head("POST", &target, "far", "content-length: 0\r\n");
        while service.arrival() != target {}
        drop(client);
        // The client's disconnect must also close the service's connection.
        service.hung_up();
    }
}

fn slow_reader_does_not_block_other_requests_between_nodes(on: Pair) {
    let service = Service::start("slow");
    let nodes = two(on, &service.target());
    let len = 50_000_000;
    let mut slow = nodes.entry.client();
    slow.head("GET", &format!("/bytes/{len}"), "far", "");
    let head = slow.response_head();
    // Leave the large body unread while other calls use the same link.
    let mut others = nodes.entry.client();
    for _ in 0..50 {
        assert_eq!(others.call("POST", "/", "far", "abc").text(), "slow");
        let got = Client::connect(nodes.entry.proxy).call("GET", "/bytes/200000", "far", "");
        assert_eq!((got.status, got.body.len()), (200, 200_000));
    }
    let mut check = Check::new();
    io::copy(&mut slow.body(&head, "GET"), &mut check).expect("the body matches the pattern");
    assert_eq!(check.count(), len);
}
