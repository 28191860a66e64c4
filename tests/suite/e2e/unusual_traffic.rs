//! Tests that unusual traffic also works through Pico: connection-bound authentication such as
//! NTLM, upgrades with a body, responses from legacy devices, and services that expect another host
//! name.

use crate::hostile::bare_agent;
use crate::wire::stage;
use pico_support::e2e::{
    Agent, Client, Pair, Runtime, Scripted, Server, Service, closing_answer, until,
};
use std::net::SocketAddr;

pico_support::once!(
    ntlm_authenticated_connection_is_pinned_to_its_client,
    upgrade_by_post_switches_protocols_after_the_request_body,
    nonconforming_responses_from_legacy_devices_are_accepted,
    malformed_response_is_logged_with_the_offending_line,
    http10_request_without_host_and_with_a_raw_utf8_target_is_forwarded,
    posts_reuse_connections_once_the_service_is_known_to_keep_them_alive,
    service_connection_closes_after_the_response_if_keep_alive_is_off,
    service_receives_the_whole_upload_after_an_early_200,
    complete_upload_reaches_a_slow_service_after_the_client_disconnects,
    host_rewrite_also_rewrites_origin_referer_location_and_cookies,
    listener_host_header_overrides_the_global_setting,
    upgrade_with_a_body_becomes_a_plain_request_if_the_agent_lacks_support,
    a_malformed_head_request_is_refused_without_a_body,
);

const OK: &str = "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok";

/// Sends a request from `client` and responds to it on the service's existing connection `local`.
fn answered(client: &mut Client, fields: &str, local: &mut Client) {
    client.head("GET", "/", "a", fields);
    local.next_head();
    local.send(OK).expect("the write succeeds");
    assert_eq!(client.response("GET").text(), "ok");
}

fn ntlm_authenticated_connection_is_pinned_to_its_client(on: Pair) {
    let (service, server, _agent) = stage(on);
    let (mut one, mut other) = (server.client(), server.client());
    one.head("GET", "/", "a", "authorization: NTLM abcd\r\n");
    let mut signed_in = service.accept();
    signed_in.next_head();
    signed_in.send(OK).expect("the write succeeds");
    assert_eq!(one.response("GET").text(), "ok");
    other.head("GET", "/", "a", "");
    let mut local = service.accept();
    local.next_head();
    local.send(OK).expect("the write succeeds");
    assert_eq!(other.response("GET").text(), "ok");
    answered(&mut one, "", &mut signed_in);
    assert!(service.is_left_alone(), "the client must reuse its connection");
    // A client whose authenticated service connection has closed authenticates on a new one.
    drop(signed_in);
    one.head("GET", "/", "a", "authorization: NTLM abcd\r\n");
    let mut signed_in = service.accept();
    signed_in.next_head();
    signed_in.send(OK).expect("the write succeeds");
    assert_eq!(one.response("GET").text(), "ok");
    // When the client leaves, its authenticated connection is not reused for other clients.
    drop((one, local));
    other.head("GET", "/", "a", "");
    service.accept().next_head();
}

fn upgrade_by_post_switches_protocols_after_the_request_body(on: Pair) {
    let (service, server, _agent) = stage(on);
    for (framing, body, answer) in [
        ("content-length: 2", "{}", "HTTP/1.1 101 Raw\r\nconnection: upgrade"),
        ("transfer-encoding: chunked", "1\r\n{\r\n1\r\n}\r\n0\r\n\r\n", "HTTP/1.0 101 Raw"),
    ] {
        let mut client = server.client();
        let fields = format!("connection: upgrade\r\nupgrade: tcp\r\n{framing}\r\n\r\n{body}early");
        let start = "POST /exec HTTP/1.1\r\nhost: x\r\nx-pico-endpoint: a\r\n";
        client.send(format!("{start}{fields}")).expect("the write succeeds");
        let mut local = service.accept();
        let asked = local.next_head();
        assert_eq!((asked.get("upgrade"), asked.get("content-length")), (Some("tcp"), Some("2")));
        assert_eq!(local.bytes(2), b"{}");
        local.send(format!("{answer}\r\nupgrade: tcp\r\n\r\n")).expect("the write succeeds");
        assert_eq!(client.next_head().word(1), "101");
        assert_eq!(local.bytes(5), b"early");
        local.send("late").expect("the write succeeds");
        assert_eq!(client.bytes(4), b"late");
    }
}

fn service_receives_the_whole_upload_after_an_early_200(on: Pair) {
    let (service, server, _agent) = stage(on);
    let mut client = server.client();
    client.head("PUT", "/", "a", "content-length: 4\r\n");
    let mut local = service.accept();
    local.next_head();
    local.send(OK).expect("the write succeeds");
    assert_eq!(client.next_head().word(1), "200");
    client.send("late").expect("the write succeeds");
    assert_eq!(local.until_closed(), b"late");
    assert_eq!(client.bytes(2), b"ok");
}

fn complete_upload_reaches_a_slow_service_after_the_client_disconnects(on: Pair) {
    let (service, server, _agent) = stage(on);
    let [mut upload, mut given_up] = [200_000, 0].map(|length| {
        let mut client = server.client();
        client.head("PUT", "/", "a", &format!("content-length: {length}\r\n"));
        client.send(vec![b'x'; length]).expect("the write succeeds");
        service.accept()
    });
    // Once the second call is canceled, the first client has been gone at least as long.
    given_up.until_closed();
    upload.next_head();
    assert_eq!(upload.bytes(200_000).len(), 200_000);
    upload.until_closed();
}

fn nonconforming_responses_from_legacy_devices_are_accepted(on: Pair) {
    let (service, server, _agent) = stage(on);
    let mut client = server.client();
    client.head("GET", "/", "a", "");
    let mut local = service.accept();
    local.next_head();
    let answer = "\r\nHTTP/1.0  200  OK\nX-Old : device\nContent-Length: 2\n\nok";
    local.send(answer).expect("the write succeeds");
    let got = client.response("GET");
    assert_eq!((got.head.get("x-old"), &got.body[..]), (Some("device"), &b"ok"[..]));
    client.head("GET", "/", "a", "");
    let mut local = service.accept();
    local.next_head();
    let both = "HTTP/1.1 200 OK\r\ncontent-length: 1\r\ntransfer-encoding: chunked\r\n\r\n";
    local.send(format!("{both}2\r\nok\r\n0\r\n\r\n")).expect("the write succeeds");
    let got = client.response("GET");
    assert_eq!((got.head.get("content-length"), &got.body[..]), (None, &b"ok"[..]));
}

fn malformed_response_is_logged_with_the_offending_line(on: Pair) {
    let (service, server, mut agent) = stage(on);
    let mut client = server.client();
    client.head("GET", "/", "a", "");
    let mut local = service.accept();
    local.next_head();
    local
        .send("HTTP/1.1 200 OK\r\nx-a: 1\r\nWarning in index.php\r\n\r\n")
        .expect("the write succeeds");
    assert_eq!(client.response("GET").code(), "bad_response");
    let told = |line: &str| line.contains("bad response").then(|| line.to_owned());
    let told = agent.process.wait_for("the invalid response in the log", told);
    assert!(told.contains("line 3") && told.contains("Warning"), "{told}");
}

fn http10_request_without_host_and_with_a_raw_utf8_target_is_forwarded(on: Pair) {
    let (service, server, _agent) = stage(on);
    let mut client = server.client();
    client
        .send("GET /suche?q=Müller HTTP/1.0\r\nx-pico-endpoint: a\r\n\r\n")
        .expect("the write succeeds");
    let asked = service.accept().next_head();
    assert_eq!(asked.word(1), "/suche?q=M%C3%BCller");
    assert_eq!(asked.get("host"), Some(&*service.address.to_string()));
}

fn a_malformed_head_request_is_refused_without_a_body(on: &'static Runtime) {
    let server = Server::start(on, &[]);
    for flaw in ["", "host : a\r\n", "host: a\r\ncontent-length: x\r\n"] {
        let request = format!("HEAD / HTTP/1.1\r\n{flaw}\r\n");
        let answer = String::from_utf8(closing_answer(server.proxy, request.as_bytes()));
        let answer = answer.expect("text");
        assert!(answer.starts_with("HTTP/1.1 400 ") && answer.ends_with("\r\n\r\n"), "{answer}");
    }
}

/// POST requests reuse a connection only after the agent has seen the service keep connections
/// alive. Until then, each POST gets a new connection.
fn posts_reuse_connections_once_the_service_is_known_to_keep_them_alive(on: Pair) {
    let service = Service::start("kept");
    let server = Server::start(on.server, &[]);
    let _agent = Agent::start(on.agent, &server, "a", &service.target());
    let mut client = server.client();
    let mut peer = || {
        client.call("POST", "/peer", "a", "abc").text().parse::<SocketAddr>().expect("an address")
    };
    until("a POST on a reused connection", || peer() == peer());
}

fn upgrade_with_a_body_becomes_a_plain_request_if_the_agent_lacks_support(on: &'static Runtime) {
    let server = Server::start(on, &[]);
    let mut agent = bare_agent(&server, "a");
    let mut client = server.client();
    client.head("POST", "/", "a", "connection: upgrade\r\nupgrade: other\r\ncontent-length: 4\r\n");
    client.send("body").expect("the write succeeds");
    assert!(!agent.until(b"body").windows(5).any(|word| word == b"other"));
}

fn service_connection_closes_after_the_response_if_keep_alive_is_off(on: Pair) {
    let service = Scripted::start();
    let server = Server::start(on.server, &[]);
    let at = service.address.to_string();
    let _agent =
        Agent::with(on.agent, server.upstream, "a", &at, &["--service.keep-alive", "false"]);
    let mut client = server.client();
    client.head("GET", "/", "a", "");
    let mut local = service.accept();
    local.next_head();
    let answer = "HTTP/1.1 200 OK\r\nkeep-alive: timeout=600\r\ncontent-length: 2\r\n\r\nok";
    local.send(answer).expect("the write succeeds");
    assert_eq!(client.response("GET").text(), "ok");
    assert!(local.until_closed().is_empty());
}

fn host_rewrite_also_rewrites_origin_referer_location_and_cookies(on: Pair) {
    let service = Scripted::start();
    let server = Server::start(on.server, &[]);
    let (at, url) = (service.address.to_string(), format!("http://{}\r", server.upstream));
    let rewrite = "--service.host-header=rewrite";
    let mut agent = on.agent.run(&["agent", "http", "a", &at, "--connect.url", &url, rewrite]);
    agent.wait_for("the agent to come online", |line| line.contains(" online ").then_some(()));
    let mut client = server.client();
    client.head("GET", "/", "a", "origin: http://localhost\r\nreferer: http://localhost/a\r\n");
    let mut local = service.accept();
    let asked = local.next_head();
    let own = format!("http://{at}");
    assert_eq!((asked.get("host"), asked.get("origin")), (Some(&*at), Some(&*own)));
    assert_eq!(asked.get("referer"), Some(&*format!("{own}/a")));
    let found = |location: &str| {
        format!(
            "HTTP/1.1 302 Found\r\nlocation: {location}\r\n\
        keep-alive: timeout=600\r\nset-cookie: a=b; domain=127.0.0.1\r\n\
             content-length: 0\r\n\r\n"
        )
    };
    local.send(found(&format!("{own}/login"))).expect("the write succeeds");
    let got = client.response("GET").head;
    assert_eq!(got.get("location"), Some("http://localhost/login"));
    assert_eq!(got.get("set-cookie"), Some("a=b; domain=localhost"));
    client.head("GET", "/", "a", "origin: http://other.test\r\n");
    assert_eq!(local.next_head().get("origin"), Some("http://other.test"));
    local.send(found("http://other.test/")).expect("the write succeeds");
    assert_eq!(client.response("GET").head.get("location"), Some("http://other.test/"));
}

fn listener_host_header_overrides_the_global_setting(on: Pair) {
    let service = Scripted::start();
    let server = Server::start(on.server, &[]);
    let (at, url) = (service.address, server.upstream);
    let text = format!(
        "connect.url: http://{url}\nservice.host-header: all.test\nlisteners:\n\
         - {{endpoint: a, addr: '{at}'}}\n- {{endpoint: b, addr: '{at}', host-header: b.test}}\n\
         - {{endpoint: c, addr: '{at}', host-header: true}}\n"
    );
    let file = format!("{}/host-header-{}.yaml", env!("CARGO_TARGET_TMPDIR"), url.port());
    std::fs::write(&file, text).expect("the file is writable");
    let mut agent = on.agent.run(&["agent", "start", "--config", &file]);
    agent.wait_for("a warning", |line| line.contains("using the value as is").then_some(()));
    for (endpoint, host) in [("a", "all.test"), ("b", "b.test"), ("c", "true")] {
        let online =
            |line: &str| line.contains(" online ") && line.contains(&format!(" {endpoint} "));
        agent.wait_for("the agent to come online", |line| online(line).then_some(()));
        let mut client = server.client();
        client.head("GET", "/", endpoint, "");
        assert_eq!(service.accept().next_head().get("host"), Some(host));
    }
}
