//! End-to-end tests of the requirements for HTTP intermediaries that involve sockets and drivers.
//! The tests control the service's side of each connection.

use pico_support::e2e::{Agent, Client, Pair, Runtime, Scripted, Server, Service};

pico_support::once!(
    expect_100_continue_is_answered_by_the_service,
    interim_responses_are_forwarded_immediately,
    malformed_response_causes_a_502_and_closes_the_service_connection,
    date_header_is_added_if_missing,
    client_reset_closes_the_service_connection,
    max_forwards_zero_is_answered_by_the_node,
);

const OK: &str = "HTTP/1.1 200 OK\r\nkeep-alive: timeout=600\r\ncontent-length: 2\r\n\r\nok";

/// Starts a server, an agent and a service whose connections the test controls.
fn stage(on: Pair) -> (Scripted, Server, Agent) {
    let service = Scripted::start();
    let server = Server::start(on.server, &[]);
    let agent = Agent::start(on.agent, &server, "a", &service.address.to_string());
    (service, server, agent)
}

fn expect_100_continue_is_answered_by_the_service(on: Pair) {
    let (service, server, _agent) = stage(on);
    let ask = |client: &mut Client| {
        client.head("POST", "/", "a", "content-length: 5\r\nexpect: 100-continue\r\n");
    };
    let mut client = server.client();
    ask(&mut client);
    let mut local = service.accept();
    assert_eq!(local.next_head().get("expect"), Some("100-continue"));
    local.send("HTTP/1.1 100 Continue\r\n\r\n").expect("the write succeeds");
    assert_eq!(client.next_head().start, "HTTP/1.1 100 Continue");
    client.send("hello").expect("the write succeeds");
    assert_eq!(local.bytes(5), b"hello");
    local.send(OK).expect("the write succeeds");
    assert_eq!(client.response("POST").text(), "ok");

    ask(&mut client);
    let mut local = service.accept();
    assert_eq!(local.next_head().get("expect"), Some("100-continue"));
    local.send("HTTP/1.1 417 No\r\ncontent-length: 2\r\n\r\nno").expect("the write succeeds");
    let got = client.response("POST");
    assert_eq!((got.status, got.text()), (417, "no".to_owned()));
    assert_eq!(got.head.get("connection"), Some("close"));
    assert!(client.until_closed().is_empty());
    assert!(local.until_closed().is_empty());
}

fn interim_responses_are_forwarded_immediately(on: Pair) {
    let (service, server, _agent) = stage(on);
    let mut client = server.client();
    client.head("GET", "/", "a", "");
    let mut local = service.accept();
    local.next_head();
    for status in ["102", "103", "103", "199"] {
        local
            .send(format!("HTTP/1.1 {status} x\r\nlink: <a>\r\n\r\n"))
            .expect("the write succeeds");
        let head = client.next_head();
        assert_eq!((head.word(1), head.get("link")), (status, Some("<a>")));
    }
    local.send(OK).expect("the write succeeds");
    assert_eq!(client.response("GET").text(), "ok");
}

fn malformed_response_causes_a_502_and_closes_the_service_connection(on: Pair) {
    let (service, server, _agent) = stage(on);
    let mut client = server.client();
    for nonsense in [
        "HTTP/1.1 200 OK\r\ncontent-length: 2\r\ncontent-length: 3\r\n\r\nokx",
        "HTTP/1.1 200 OK\r\ntransfer-encoding: gzip\r\n\r\nokx",
        "HTTP/1.1 200 OK\r\nx\r\n\r\n",
        "hello\r\n\r\n",
    ] {
        client.head("POST", "/", "a", "content-length: 0\r\n");
        let mut local = service.accept();
        local.next_head();
        local.send(nonsense).expect("the write succeeds");
        let got = client.response("POST");
        assert_eq!((got.status, got.code()), (502, "bad_response".to_owned()), "{nonsense}");
        assert!(local.until_closed().is_empty(), "{nonsense}");
    }
    client.head("GET", "/", "a", "");
    let mut local = service.accept();
    local.next_head();
    local.send(OK).expect("the write succeeds");
    assert_eq!(client.response("GET").text(), "ok");
}

fn date_header_is_added_if_missing(on: Pair) {
    let (service, server, _agent) = stage(on);
    let mut client = server.client();
    client.head("GET", "/", "a", "");
    let mut local = service.accept();
    local.next_head();
    local.send(OK).expect("the write succeeds");
    let head = client.response("GET").head;
    let date = head.get("date").expect("a date");
    assert!(date.len() == 29 && date.ends_with(" GMT"), "{date}");
    let refused = server.client().call("GET", "/", "nobody", "");
    assert_eq!(refused.head.all("date").len(), 1);
    client.head("GET", "/", "a", "");
    local.next_head();
    local.send(OK.replace("\r\n\r\n", "\r\nDate: x\r\n\r\n")).expect("the write succeeds");
    assert_eq!(client.response("GET").head.all("date"), ["x"]);
}

fn client_reset_closes_the_service_connection(on: Pair) {
    let (service, server, _agent) = stage(on);
    for begun in [false, true] {
        let mut client = server.client();
        client.head("POST", "/", "a", "content-length: 9\r\n");
        client.send("hello").expect("the write succeeds");
        let mut local = service.accept();
        local.next_head();
        assert_eq!(local.bytes(5), b"hello");
        if begun {
            local.send("HTTP/1.1 200 OK\r\n\r\nhello").expect("the write succeeds");
            client.response_head();
        }
        // Closing a socket with unread data sends a reset.
        drop(client);
        assert!(local.until_closed().is_empty(), "the service must receive no more data");
    }
}

fn max_forwards_zero_is_answered_by_the_node(on: &'static Runtime) {
    let service = Service::start("far");
    let server = Server::start(on, &[]);
    let _agent = Agent::start(on, &server, "a", &service.target());
    let mut client = server.client();
    client.head("TRACE", "/t", "a", "max-forwards: 0\r\ncookie: x\r\nx: y\r\n");
    let got = client.response("TRACE");
    assert_eq!((got.status, got.head.get("content-type")), (200, Some("message/http")));
    let seen = "TRACE /t HTTP/1.1\r\nhost: localhost\r\nmax-forwards: 0\r\nx: y\r\n\r\n";
    assert_eq!(got.text(), seen);
    client.head("OPTIONS", "*", "a", "max-forwards: 0\r\n");
    assert_eq!(client.response("OPTIONS").status, 200);
    assert_eq!(service.requests(), 0);
    client.head("OPTIONS", "/head", "a", "max-forwards: 9\r\n");
    assert!(client.response("OPTIONS").text().contains("\nmax-forwards: 8\n"));
}
