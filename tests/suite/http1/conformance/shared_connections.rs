//! Connections to services that must not be reused for other clients: after a rejected request
//! body, with or without an upgrade, and after connection-bound authentication such as NTLM.

use super::way::{OK, Way, code, request, status};

fn ways() -> [Way; 2] {
    [Way::new(), Way::over_a_link(|_| {})]
}

fn offer(more: &str) -> String {
    request("POST /up HTTP/1.1", &format!("Connection: upgrade\r\nUpgrade: x\r\n{more}"))
}

#[test]
fn upgrade_declined_during_the_request_body_becomes_an_ordinary_request() {
    for mut way in ways() {
        let client = way.client();
        way.say(client, offer("Content-Length: 5\r\n").as_bytes());
        let service = way.service();
        assert!(way.asked(service).contains("\r\nUpgrade: x\r\n"));
        way.answer(service, b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nab");
        assert!(way.heard(client).ends_with("\r\n\r\nab"));
        way.say(client, b"12");
        way.say(client, b"345GET /next HTTP/1.1\r\nHost: a.x\r\n\r\n");
        assert_eq!(way.asked(service), "12345", "expected exactly the request body");
        way.answer(service, b"cd");
        assert_eq!(way.heard(client), "cd");
        let next = way.dialled().unwrap_or(service);
        assert!(way.asked(next).starts_with("GET /next HTTP/1.1\r\n"));
        way.answer(next, OK);
        assert_eq!(status(&way.heard(client)), 200);
    }
}

#[test]
fn body_of_a_rejected_upgrade_with_expect_cannot_smuggle_a_request() {
    for mut way in ways() {
        let client = way.client();
        let inner = "GET /stolen HTTP/1.1\r\nHost: x\r\n\r\n";
        let fields = format!("Expect: 100-continue\r\nContent-Length: {}\r\n", inner.len());
        way.say(client, (offer(&fields) + inner).as_bytes());
        let service = way.service();
        way.answer(service, b"HTTP/1.1 417 No\r\nContent-Length: 0\r\n\r\n");
        assert_eq!(status(&way.heard(client)), 417);
        let next = way.client();
        way.say(next, request("GET / HTTP/1.1", "").as_bytes());
        assert_ne!(way.service(), service, "the connection must not be reused");
    }
}

#[test]
fn service_connection_is_not_reused_if_the_request_body_may_be_unread() {
    for (status, kept) in [("200 OK", true), ("403 No", false), ("303 Elsewhere", false)] {
        let mut way = Way::new();
        let client = way.client();
        let post = request("POST / HTTP/1.1", "Content-Length: 5\r\n") + "hello";
        way.say(client, post.as_bytes());
        let service = way.service();
        way.answer(service, format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\n\r\n").as_bytes());
        let other = way.client();
        way.say(other, request("GET / HTTP/1.1", "").as_bytes());
        assert_eq!(way.dialled().is_none(), kept, "{status}");
    }
}

#[test]
fn ntlm_connection_is_not_shared_among_clients_of_a_trusted_proxy() {
    let signs_in = request("GET / HTTP/1.1", "Authorization: NTLM abcd\r\n");
    let plain = request("GET / HTTP/1.1", "");
    for trusted in [false, true] {
        let proxy = trusted.then(|| "192.0.2.0/24".parse().unwrap());
        let trusted_proxies = proxy.into_iter().collect();
        let mut way = Way::with(|config| config.trusted_proxies = trusted_proxies);
        let client = way.client();
        way.say(client, signs_in.as_bytes());
        let service = way.service();
        way.answer(service, OK);
        assert_eq!(status(&way.heard(client)), 200);
        way.say(client, plain.as_bytes());
        assert_eq!(
            way.dialled().is_some(),
            trusted,
            "each client of a trusted proxy needs its own connection"
        );
    }
}

#[test]
fn head_request_after_a_rejected_request_does_not_suppress_the_error_body() {
    let mut way = Way::new();
    let client = way.client();
    let fields = "Content-Length: 5\r\nTransfer-Encoding: chunked\r\n";
    way.say(client, (request("POST / HTTP/1.1", fields) + "HEAD / HTTP/1.1\r\n").as_bytes());
    assert_eq!(code(&way.heard(client)), "bad_framing", "the error response must have a body");
}
