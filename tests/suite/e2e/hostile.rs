//! Tests of clients and agents that violate the protocols. Each violation has a defined outcome,
//! and the invalid data never reaches the service.

use pico_support::e2e::{Agent, Client, Pair, Runtime, Server, Service, TOKEN, closing_answer};

pico_support::once!(
    malformed_requests_are_rejected_on_the_proxy_and_upstream_ports,
    truncated_request_is_never_treated_as_complete,
    invalid_endpoint_id_is_rejected_with_400,
    truncated_handshake_registers_no_tunnel,
    malformed_frame_closes_the_tunnel,
    the_upstream_port_serves_one_path_and_one_subprotocol,
);

/// Returns the status code of the response in `bytes`, or 0 if there is no response.
fn status(bytes: &[u8]) -> u16 {
    let text = String::from_utf8_lossy(bytes);
    let after = text.strip_prefix("HTTP/1.1 ").and_then(|after| after.get(..3));
    after.and_then(|digits| digits.parse().ok()).unwrap_or(0)
}

const GARBAGE: [&[u8]; 9] = [
    b"\0",
    b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",
    b"GET\r\n\r\n",
    b"PRI / HTTP/2.0\r\n\r\nSM\r\n\r\n",
    b"GET / HTTP/9.9\r\nhost: a.b\r\n\r\n",
    b"G\xffT / HTTP/1.1\r\nhost: a.b\r\n\r\n",
    b"GET / HTTP/1.1\r\nhost: a.b\r\n folded: x\r\n\r\n",
    b"GET / HTTP/1.1\r\nhost : a.b\r\n\r\n",
    b"POST / HTTP/1.1\r\nhost: a.b\r\ncontent-length: 1\r\ncontent-length: 2\r\n\r\nab",
];

fn malformed_requests_are_rejected_on_the_proxy_and_upstream_ports(on: Pair) {
    let service = Service::start("calm");
    let server = Server::start(on.server, &[]);
    let _agent = Agent::start(on.agent, &server, "a", &service.target());
    for port in [server.proxy, server.upstream] {
        for garbage in GARBAGE {
            let answer = closing_answer(port, garbage);
            let status = status(&answer);
            let refused = answer.is_empty() || (400..=505).contains(&status);
            assert!(refused, "{}: {}", garbage.escape_ascii(), answer.escape_ascii());
        }
        let long = vec![b'a'; 1 << 20];
        let status = status(&closing_answer(port, &long));
        assert!([0, 400, 431].contains(&status), "1 MiB without a line break: {status}");
    }
    assert_eq!(service.requests(), 0);
    assert_eq!(server.client().call("GET", "/", "a", "").text(), "calm");
}

fn truncated_request_is_never_treated_as_complete(on: Pair) {
    let service = Service::start("whole");
    let server = Server::start(on.server, &[]);
    let _agent = Agent::start(on.agent, &server, "a", &service.target());
    let head = "POST /sink HTTP/1.1\r\nhost: localhost\r\nx-pico-endpoint: a\r\n\
                content-length: 4\r\n\r\n";
    for cut in 0..head.len() {
        let answer = closing_answer(server.proxy, &head.as_bytes()[..cut]);
        assert!([0, 400, 408].contains(&status(&answer)), "{}", answer.escape_ascii());
    }
    assert_eq!(service.requests(), 0);
    // Once the headers are complete, the service may get the request, but never a complete body.
    let answer = closing_answer(server.proxy, format!("{head}abc").as_bytes());
    assert_ne!(status(&answer), 200, "{}", answer.escape_ascii());
    assert_eq!(server.client().call("GET", "/", "a", "").text(), "whole");
}

fn truncated_handshake_registers_no_tunnel(on: &'static Runtime) {
    let server = Server::start(on, &[]);
    let handshake = agent_handshake("/pico/v1/listener/cut", "pico.rpc.v1");
    for cut in 0..handshake.len() {
        let answer = closing_answer(server.upstream, &handshake.as_bytes()[..cut]);
        assert!([0, 400, 408].contains(&status(&answer)), "{}", answer.escape_ascii());
    }
    let got = server.client().call("GET", "/", "cut", "");
    assert_eq!((got.status, got.code()), (502, "no_upstream".to_owned()));
}

fn malformed_frame_closes_the_tunnel(on: &'static Runtime) {
    let server = Server::start(on, &[]);
    let handshake = agent_handshake("/pico/v1/listener/garbage", "pico.rpc.v1");
    let wrong: [&[u8]; 3] = [
        b"\xff\xff\xff\xff\xff\xff\xff\xff",
        // A masked text message, although tunnels accept only binary messages.
        b"\x81\x81\x00\x00\x00\x00a",
        // A masked binary message that is not a valid RPC frame.
        b"\x82\x84\x00\x00\x00\x00\xff\xff\xff\xff",
    ];
    for bytes in wrong {
        let mut client = Client::connect(server.upstream);
        client.send([handshake.as_bytes(), bytes].concat()).expect("the write succeeds");
        assert_eq!(client.response_head().word(1), "101");
        // Keep the client's side open to check that the server closes the tunnel.
        client.until_closed();
    }
    for cut in [&b""[..], b"\0", b"\x82", b"\x82\x84\0\0"] {
        // A peer that disconnects in the middle of a frame may not receive the 101 response.
        let answer = closing_answer(server.upstream, &[handshake.as_bytes(), cut].concat());
        assert!([0, 101].contains(&status(&answer)), "{}", answer.escape_ascii());
    }
    let got = server.client().call("GET", "/", "garbage", "");
    assert_eq!((got.status, got.code()), (502, "no_upstream".to_owned()));
}

fn the_upstream_port_serves_one_path_and_one_subprotocol(on: &'static Runtime) {
    let server = Server::start(on, &[]);
    let ask = |request: &str| {
        let mut client = Client::connect(server.upstream);
        client.send(request).expect("the write succeeds");
        let got = client.response("GET");
        (got.status, got.code())
    };
    let code = |code: &str| code.to_owned();
    assert_eq!(ask(&agent_handshake("/", "pico.rpc.v1")), (404, code("not_found")));
    assert_eq!(
        ask(&agent_handshake("/pico/v2/listener/a", "pico.rpc.v1")),
        (404, code("not_found"))
    );
    let listener = "/pico/v1/listener/a";
    assert_eq!(ask(&agent_handshake(listener, "chat")), (426, code("upgrade_required")));
    let h2c = agent_handshake(listener, "pico.rpc.v1").replace("websocket\r", "h2c, WebSocket\r");
    assert_eq!(ask(&h2c), (426, code("upgrade_required")));
    let plain = format!("GET {listener} HTTP/1.1\r\nhost: localhost\r\n\r\n");
    assert_eq!(ask(&plain), (426, code("upgrade_required")));
    let post = format!("POST {listener} HTTP/1.1\r\nhost: localhost\r\ncontent-length: 0\r\n\r\n");
    assert_eq!(ask(&post), (405, code("method_not_allowed")));
    for id in ["a%20b", "%00", &"a".repeat(129), &"a".repeat(2000)] {
        let path = format!("/pico/v1/listener/{id}");
        assert_eq!(
            ask(&agent_handshake(&path, "pico.rpc.v1")),
            (400, code("invalid_endpoint")),
            "{id}"
        );
    }
}

fn invalid_endpoint_id_is_rejected_with_400(on: Pair) {
    let service = Service::start("nobody");
    let server = Server::start(on.server, &[]);
    let _agent = Agent::start(on.agent, &server, "a", &service.target());
    let ids = [&"a".repeat(2000), &"a".repeat(129), "a%", "%61", "a/b", "../a", "a b", "", "a,a"];
    for id in ids {
        let got = server.client().call("GET", "/", id, "");
        assert_eq!((got.status, got.code()), (400, "invalid_endpoint".to_owned()), "{id:?}");
    }
    let answer = closing_answer(
        server.proxy,
        b"GET / HTTP/1.1\r\nhost: localhost\r\nx-pico-endpoint: a\0b\r\n\r\n",
    );
    assert_eq!(status(&answer), 400, "{}", answer.escape_ascii());
    let doubled = b"GET / HTTP/1.1\r\nhost: x\r\nx-pico-endpoint: a\r\nx-pico-endpoint: a\r\n\r\n";
    assert_eq!(status(&closing_answer(server.proxy, doubled)), 400);
    for host in ["localhost", "127.0.0.1:80", "[::1]:80", ""] {
        let request = format!("GET / HTTP/1.1\r\nhost: {host}\r\n\r\n");
        let answer = closing_answer(server.proxy, request.as_bytes());
        assert_eq!(status(&answer), 400, "{host:?}");
    }
    assert_eq!(service.requests(), 0);
}

/// Opens a tunnel as a minimal agent that advertises no features and grants each call 1 GiB of
/// flow-control credit.
pub(crate) fn bare_agent(server: &Server, endpoint: &str) -> Client {
    let mut tunnel = Client::connect(server.upstream);
    let path = format!("/pico/v1/listener/{endpoint}");
    tunnel.send(agent_handshake(&path, "pico.rpc.v1")).expect("the write succeeds");
    let hello = b"\0\0\0\x0e\x01\x02\x01\x01\x03\x08\xc0\0\0\0\x40\0\0\0";
    // A 30-byte binary WebSocket message with an all-zero mask.
    let message = [&b"\x82\x9e\0\0\0\0"[..], hello, b"\x08\0\0\x08online? "];
    tunnel.send(message.concat()).expect("the write succeeds");
    tunnel.until(b"online? ");
    tunnel
}

/// Returns a WebSocket handshake request that opens a tunnel.
pub(crate) fn handshake(path: &str, protocol: &str) -> String {
    format!(
        "GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: Upgrade\r\n\
         upgrade: websocket\r\nsec-websocket-version: 13\r\n\
         sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\
         sec-websocket-protocol: {protocol}\r\n\r\n"
    )
}

/// Like [`handshake`], with a token and a declaration as public.
fn agent_handshake(path: &str, protocol: &str) -> String {
    let headers = format!("\r\nauthorization: Bearer {TOKEN}\r\nx-pico-audience: public\r\n");
    handshake(path, protocol).replacen("\r\n", &headers, 1)
}
