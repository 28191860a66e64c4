//! Byte-level tests on the client's and the service's sockets. They cover ambiguous messages that
//! could enable request smuggling, and data that must be forwarded unchanged.

use pico_support::e2e::{Agent, Client, Pair, Scripted, Server};
use std::io::Read as _;
use std::net::Shutdown;
use std::time::Duration;

pico_support::once!(
    request_smuggling_headers_are_rejected_before_the_service,
    malformed_chunks_abort_the_request_and_close_the_connection,
    header_case_and_order_are_preserved_and_pico_headers_are_stripped,
    early_response_during_an_upload_arrives_intact,
    close_delimited_body_is_complete_on_fin_and_truncated_on_reset,
    get_is_retried_and_post_is_not_when_the_service_closes_the_connection,
    response_completes_when_the_next_pipelined_request_is_truncated,
    bytes_sent_right_after_the_upgrade_request_and_the_101_are_forwarded,
    te_header_and_response_trailers_are_forwarded,
);

const OK: &str = "HTTP/1.1 200 OK\r\nkeep-alive: timeout=600\r\ncontent-length: 2\r\n\r\nok";
const SMUGGLED: &str = "GET /smuggled HTTP/1.1\r\nhost: a\r\nx-pico-endpoint: a\r\n\r\n";

/// Starts a server, an agent and a service whose connections the test controls.
pub(crate) fn stage(on: Pair) -> (Scripted, Server, Agent) {
    stage_with(on, &[])
}

/// Like `stage`, but disables the half-close timeout, which could expire on a busy machine.
fn patient_stage(on: Pair) -> (Scripted, Server, Agent) {
    stage_with(on, &["--proxy.half-close", "keep"])
}

pub(crate) fn stage_with(on: Pair, flags: &[&str]) -> (Scripted, Server, Agent) {
    let service = Scripted::start();
    let server = Server::start(on.server, flags);
    let agent = Agent::start(on.agent, &server, "a", &service.address.to_string());
    (service, server, agent)
}

/// Returns a POST to the endpoint `a` with the headers `fields`, followed by the raw text `rest`.
fn post(fields: &str, rest: &str) -> String {
    format!("POST /x HTTP/1.1\r\nhost: a\r\nx-pico-endpoint: a\r\n{fields}\r\n\r\n{rest}")
}

/// Reads up to and including the blank line that ends the headers.
fn raw_head(from: &mut Client) -> String {
    String::from_utf8(from.until(b"\r\n\r\n")).expect("text")
}

/// Returns the first status code and the number of responses in the bytes that a client received.
fn answers(heard: &[u8]) -> (u16, usize) {
    let text = String::from_utf8_lossy(heard);
    let status = text.get(9..12).and_then(|digits| digits.parse().ok()).unwrap_or(0);
    (status, text.matches("HTTP/1.1 ").count())
}

fn request_smuggling_headers_are_rejected_before_the_service(on: Pair) {
    let (service, server, _agent) = stage(on);
    let chunked = "transfer-encoding: chunked";
    for fields in [
        &format!("content-length: 4\r\n{chunked}"),
        &format!("{chunked}\r\ncontent-length: 4"),
        "content-length: 4\r\ncontent-length: 4",
        "content-length: 4\r\ncontent-length: 0",
        "content-length: 4, 4",
        "content-length: +4",
        "content-length: 0x4",
        "content-length : 4",
        "content-length: 4\r\n x",
        "transfer-encoding : chunked",
        "transfer-encoding: xchunked",
        "transfer-encoding: chunked, identity",
        "transfer-encoding: gzip, chunked",
        "transfer-encoding: \u{b}chunked",
        &format!("{chunked}\r\n{chunked}"),
        "transfer-encoding:\n chunked",
        "x: y\ncontent-length: 4",
        "x: y\rcontent-length: 4",
        "x: \0",
        "host: b",
    ] {
        let mut client = server.client();
        // The server may close the connection before the whole request is sent.
        let _ = client.send(post(fields, &format!("0\r\n\r\n{SMUGGLED}")));
        let (status, count) = answers(&client.until_closed());
        assert!([400, 501].contains(&status), "{fields:?}: {status}");
        assert_eq!(count, 1, "{fields:?}");
    }
    // No rejected request reached the service, so its first connection carries this request.
    let mut client = server.client();
    client.head("GET", "/plain", "a", "");
    let mut local = service.accept();
    assert_eq!(local.next_head().word(1), "/plain");
    local.send(OK).expect("the write succeeds");
    assert_eq!(client.response("GET").text(), "ok");
}

fn malformed_chunks_abort_the_request_and_close_the_connection(on: Pair) {
    let (service, server, _agent) = stage(on);
    for body in [
        "5\nhello\r\n0\r\n\r\n",
        "5\r\nhello\n0\r\n\r\n",
        "5\r\nhello0\r\n\r\n",
        "5;a\nb\r\nhello\r\n0\r\n\r\n",
        "5 \r\nhello\r\n0\r\n\r\n",
        "0x5\r\nhello\r\n0\r\n\r\n",
        "+5\r\nhello\r\n0\r\n\r\n",
        "10000000000000005\r\nhello\r\n0\r\n\r\n",
        "5\r\nhello\r\n0\n\n",
        "5\r\nhello\r\n0\r\nx: y\n\r\n",
    ] {
        let mut client = server.client();
        client.send(post("transfer-encoding: chunked", "")).expect("the write succeeds");
        let mut local = service.accept();
        assert_eq!(local.next_head().word(1), "/x");
        let _ = client.send(format!("{body}{SMUGGLED}"));
        let (status, count) = answers(&client.until_closed());
        assert_eq!((status, count), (400, 1), "{body:?}");
        let heard = local.until_closed();
        let heard = String::from_utf8_lossy(&heard);
        assert!(!heard.contains("smuggled"), "{body:?}: {heard}");
        assert!(!heard.ends_with("0\r\n\r\n"), "{body:?} looks complete: {heard}");
    }
}

fn header_case_and_order_are_preserved_and_pico_headers_are_stripped(on: Pair) {
    let (service, server, _agent) = stage(on);
    let mut client = server.client();
    client.head("GET", "/", "a", "X-b: 2\r\nx-A: \"q\",  r\r\nX_c: 3\r\nX-PICO_Secret: 1\r\n");
    let mut local = service.accept();
    let asked = raw_head(&mut local);
    let start =
        "GET / HTTP/1.1\r\nhost: localhost\r\nX-b: 2\r\nx-A: \"q\",  r\r\nX_c: 3\r\nCDN-Loop: ";
    assert!(asked.starts_with(start), "{asked}");
    let lower = asked.to_lowercase();
    assert!(!lower.contains("x-pico") && !lower.contains("secret"), "{asked}");
    local
        .send(
            "HTTP/1.1 200 Fine Indeed\r\nSet-Cookie: b\r\nsET-cookie: a\r\nX-Pico-Secret: 1\r\n\
             x_pico_other: 1\r\nDate: x\r\nContent-LENGTH: 2\r\n\r\nok",
        )
        .expect("the write succeeds");
    let told = raw_head(&mut client);
    let start = "HTTP/1.1 200 Fine Indeed\r\nSet-Cookie: b\r\nsET-cookie: a\r\nDate: x\r\n\
                 Content-LENGTH: 2\r\nVary: x-pico-endpoint\r\n\r\n";
    assert_eq!(told, start);
    assert_eq!(client.bytes(2), b"ok");
}

fn early_response_during_an_upload_arrives_intact(on: Pair) {
    let (service, server, _agent) = patient_stage(on);
    // First case: the client keeps uploading after the response.
    let mut client = server.client();
    client.head("POST", "/", "a", "content-length: 100000000\r\n");
    let mut local = service.accept();
    local.next_head();
    local.send("HTTP/1.1 413 No\r\ncontent-length: 5\r\n\r\nlarge").expect("the write succeeds");
    let mut writer = client.writer();
    let sending = std::thread::spawn(move || {
        let piece = [b'x'; 16 * 1024];
        while std::io::Write::write_all(&mut writer, &piece).is_ok() {}
    });
    let got = client.response("POST");
    assert_eq!((got.status, got.text()), (413, "large".into()));
    client.finish();
    sending.join().expect("the sender does not panic");
    // Second case: the client sends a FIN as soon as it receives the response headers.
    let mut client = server.client();
    client.head("POST", "/", "a", "content-length: 100000000\r\n");
    let mut local = service.accept();
    local.next_head();
    local
        .send("HTTP/1.1 413 No\r\ntransfer-encoding: chunked\r\n\r\n")
        .expect("the write succeeds");
    let head = client.response_head();
    client.finish();
    local.send("5\r\nlarge\r\n0\r\n\r\n").expect("the write succeeds");
    let mut body = String::new();
    client.body(&head, "POST").read_to_string(&mut body).expect("a complete body");
    assert_eq!((head.word(1), &*body), ("413", "large"));
}

fn close_delimited_body_is_complete_on_fin_and_truncated_on_reset(on: Pair) {
    let (service, server, _agent) = stage(on);
    for whole in [true, false] {
        let mut client = server.client();
        client.head("GET", "/", "a", "");
        let mut local = service.accept();
        local.next_head();
        local.send("HTTP/1.1 200 OK\r\n\r\nuntil the end").expect("the write succeeds");
        let head = client.response_head();
        assert_eq!(head.get("transfer-encoding"), Some("chunked"));
        let mut body = client.body(&head, "GET");
        let mut text = [0; 13];
        body.read_exact(&mut text).expect("the body arrives");
        assert_eq!(&text, b"until the end");
        let stream = local.writer();
        if !whole {
            socket2::SockRef::from(&stream).set_linger(Some(Duration::ZERO)).expect("a socket");
        }
        drop((local, stream));
        assert_eq!(body.read_to_end(&mut Vec::new()).is_ok(), whole);
    }
}

fn get_is_retried_and_post_is_not_when_the_service_closes_the_connection(on: Pair) {
    let (service, server, _agent) = stage(on);
    for method in ["GET", "POST"] {
        let mut client = server.client();
        client.head("GET", "/first", "a", "");
        let mut kept = service.accept();
        kept.next_head();
        kept.send(OK).expect("the write succeeds");
        assert_eq!(client.response("GET").text(), "ok");
        let length = if method == "POST" { "content-length: 0\r\n" } else { "" };
        client.head(method, "/second", "a", length);
        if method == "POST" {
            // A POST cannot be retried, so it uses a new connection that cannot race with an idle
            // close.
            kept = service.accept();
        }
        assert_eq!(kept.next_head().word(1), "/second");
        // To the agent, this looks like a connection that closed just before the request.
        kept.writer().shutdown(Shutdown::Both).expect("the socket is open");
        if method == "GET" {
            let mut other = service.accept();
            assert_eq!(other.next_head().word(1), "/second", "the GET must be retried");
            other.send(OK).expect("the write succeeds");
            assert_eq!(client.response("GET").text(), "ok");
        } else {
            let got = client.response("POST");
            assert_eq!(
                (got.status, got.code()),
                (502, "bad_response".into()),
                "the POST may have run"
            );
            client.head("GET", "/third", "a", "");
            let mut other = service.accept();
            assert_eq!(other.next_head().word(1), "/third", "the POST must not be retried");
            other.send(OK).expect("the write succeeds");
            assert_eq!(client.response("GET").text(), "ok");
        }
    }
}

fn response_completes_when_the_next_pipelined_request_is_truncated(on: Pair) {
    let (service, server, _agent) = patient_stage(on);
    let mut client = server.client();
    client.head("GET", "/first", "a", "");
    client.send(post("content-length: 5", "hel")).expect("the write succeeds");
    client.finish();
    let mut local = service.accept();
    assert_eq!(local.next_head().word(1), "/first");
    let body = "x".repeat(1_000_000);
    let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", body.len());
    local.send(head + &body).expect("the write succeeds");
    assert!(client.response("GET").text() == body, "the first response must be complete");
    // The truncated second request gets no response, and the connection ends with a FIN, not a
    // reset.
    let end = (&client.writer()).read(&mut [0]);
    assert_eq!(end.map_err(|error| error.kind()), Ok(0));
}

fn bytes_sent_right_after_the_upgrade_request_and_the_101_are_forwarded(on: Pair) {
    let (service, server, _agent) = stage(on);
    let mut client = server.client();
    let offer = "connection: upgrade\r\nupgrade: raw/2, other\r\n";
    let all: Vec<u8> = (0..=255).collect();
    client.head("GET", "/", "a", offer);
    client.send(&all).expect("the write succeeds");
    let mut local = service.accept();
    let asked = raw_head(&mut local);
    assert!(asked.contains("\r\nupgrade: raw/2, other\r\n"), "{asked}");
    let granted = b"HTTP/1.1 101 Raw\r\nconnection: upgrade\r\nupgrade: raw\r\n\r\n";
    local.send([granted, &all[..]].concat()).expect("the write succeeds");
    let told = raw_head(&mut client);
    assert!(told.contains("\r\nupgrade: raw\r\n"), "{told}");
    assert_eq!(client.bytes(256), all);
    assert_eq!(local.bytes(256), all);
}

fn te_header_and_response_trailers_are_forwarded(on: Pair) {
    let (service, server, _agent) = stage(on);
    let mut client = server.client();
    client.head("GET", "/", "a", "TE: trailers, gzip\r\nConnection: TE\r\n");
    let mut local = service.accept();
    let asked = raw_head(&mut local);
    assert!(asked.ends_with("\r\nConnection: TE\r\nTE: trailers\r\n\r\n"), "{asked}");
    let body = "2\r\nok\r\n0\r\nX-T: 1\r\n\r\n";
    let head = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n";
    local.send([head, body].concat()).expect("the write succeeds");
    raw_head(&mut client);
    assert_eq!(client.bytes(body.len()), body.as_bytes());
}
