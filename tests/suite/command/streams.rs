//! How an agent and a node report WebSockets and event streams that end.
#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

use pico_support::e2e::{
    Client, Process, Runtime, Scripted, Server, reserved_address, until, until_some,
};
use serde_json::Value;
use std::net::SocketAddr;
use std::time::Duration;

pico_support::once!(only_open_ended_responses_are_not_failures_when_the_client_leaves);

pub(crate) const UPGRADE: &str = "connection: upgrade\r\nupgrade: websocket\r\n";
pub(crate) const SWITCHED: &str =
    "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n";
pub(crate) const EVENTS: &str = "HTTP/1.1 200 OK\r\ncontent-type: text/event-stream; charset=utf-8\
    \r\ntransfer-encoding: chunked\r\n\r\n";
pub(crate) const DOWNLOAD: &str = "HTTP/1.1 200 OK\r\ncontent-length: 1000000000\r\n\r\n";

/// Sends a request to the endpoint `shop`, and starts its response with `head` unless that is empty.
/// Returns the client's and the service's connection.
pub(crate) fn open(server: &Server, service: &Scripted, path: &str, head: &str) -> [Client; 2] {
    let mut client = server.client();
    client.head("GET", path, "shop", if head == SWITCHED { UPGRADE } else { "" });
    let mut connection = service.accept();
    connection.next_head();
    if !head.is_empty() {
        connection.send(head).unwrap();
        client.response_head();
    }
    [client, connection]
}

/// Waits for the JSON line about a request, and returns its error code.
fn code(process: &mut Process, path: &str) -> Value {
    process.wait_for("the request", |line| {
        let event: Value = serde_json::from_str(line).ok()?;
        (event["path"] == path).then(|| event["code"].clone())
    })
}

fn get(address: SocketAddr, path: &str) -> String {
    let mut client = Client::connect(address);
    client.send(format!("GET {path} HTTP/1.1\r\nhost: {address}\r\n\r\n")).unwrap();
    client.response("GET").text()
}

fn only_open_ended_responses_are_not_failures_when_the_client_leaves(on: &'static Runtime) {
    let mut server = Server::start(on, &["--log.level", "info,request=info"]);
    let (service, admin) = (Scripted::start(), reserved_address());
    let arguments = format!(
        "http {} --name shop --json --inspect --inspector.port 0 --admin.bind-addr {admin} \
         --connect.url http://{}",
        service.address, server.upstream
    );
    let mut agent = on.run(&arguments.split(' ').collect::<Vec<_>>());
    agent.wait_for("the endpoint", |line| line.contains("\"online\"").then_some(()));
    let cases =
        [("/ws", SWITCHED, None), ("/sse", EVENTS, None), ("/zip", DOWNLOAD, Some("canceled"))];
    for (path, head, expected) in cases {
        let [client, _connection] = open(&server, &service, path, head);
        socket2::SockRef::from(&client.writer()).set_linger(Some(Duration::ZERO)).unwrap();
        drop(client);
        assert_eq!(code(&mut agent, path).as_str(), expected, "{path}");
        assert_eq!(code(&mut server.process, path).as_str(), expected, "{path}");
    }
    for (admin, prefix) in [(admin, "pico_agent"), (server.admin, "pico")] {
        for sample in ["answered_total 2", "failed_total{code=\"canceled\"} 1"] {
            let sample = format!("{prefix}_requests_{sample}");
            // A response omits the counters of a worker that is too slow to report them.
            until(&sample, || get(admin, "/metrics").lines().any(|line| line == sample));
        }
    }

    // An event stream that the service breaks off is still a failure.
    let [_client, connection] = open(&server, &service, "/crash", EVENTS);
    drop(connection);
    assert!(code(&mut agent, "/crash").is_string());
    assert!(code(&mut server.process, "/crash").is_string());

    let url = agent.wait_for("the inspector", |line| {
        let event: Value = serde_json::from_str(line).ok()?;
        (event["event"] == "inspector").then(|| event["url"].as_str().unwrap().to_owned())
    });
    let (address, key) = url.trim_start_matches("http://").split_once('/').unwrap();
    let inspector = address.parse().unwrap();
    let target = format!("/{key}/api/requests?status=error");
    let failed = until_some("the captured requests", || {
        let list: Value = serde_json::from_str(&get(inspector, &target)).ok()?;
        let paths = list["requests"].as_array()?.iter().map(|request| request["target"].clone());
        Some(paths.collect::<Vec<_>>()).filter(|paths| paths.contains(&"/crash".into()))
    });
    assert_eq!(failed, ["/crash", "/zip"]);
}
