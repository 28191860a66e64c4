//! Byte-level tests of the CONNECT handshake with an HTTP proxy (`spec/agent.md`).
#![allow(clippy::unwrap_used, reason = "what a test does not expect fails it")]

use bytes::BytesMut;
use pico_core::Outbox;
use pico_core::host::Fault;
use pico_core::log_event::{AuthSchemes, ProxyError};
use pico_io::transport::stream::{
    Channel, Connect, ConnectRequest, Event, Origin, Socket, Stop, Transport,
};
use std::collections::VecDeque;

/// A mock socket that delivers the chunks in `says`, followed by a FIN if `ends` is set.
#[derive(Default)]
struct Proxy {
    says: VecDeque<Vec<u8>>,
    ends: bool,
    heard: Vec<u8>,
}

impl Socket for Proxy {
    fn read(&mut self) -> Result<BytesMut, Stop> {
        match self.says.pop_front() {
            Some(bytes) => Ok(BytesMut::from(&bytes[..])),
            None if self.ends => Ok(BytesMut::new()),
            None => Err(Stop::Pending),
        }
    }

    fn write(&mut self, outbox: &Outbox) -> Result<usize, Stop> {
        self.heard.extend(outbox.pieces().flatten());
        Ok(outbox.len())
    }

    fn finish(&mut self) {}
}

const USER: Option<&[u8]> = Some(b"me:secret");

fn channel(user: Option<&[u8]>) -> Channel {
    let connect = Connect::new(ConnectRequest::new("pico.test:8002", user, None));
    let origin = Origin::Dialled("192.0.2.1:3128".parse().unwrap());
    let mut channel = Channel::new(origin, Transport::Connect(Box::new(connect)));
    assert_eq!(channel.connected(), Event::Open);
    channel
}

/// Delivers the proxy response `says` in chunks of `size` bytes. Returns the channel's events and
/// the reason that reading stopped.
fn hears(user: Option<&[u8]>, says: &[u8], size: usize) -> (Vec<Event>, Stop) {
    let mut channel = channel(user);
    // Let the channel send its CONNECT request before the proxy responds.
    let mut proxy = Proxy::default();
    assert_eq!(channel.read(&mut proxy, 1), Err(Stop::Pending));
    proxy.says = says.chunks(size).map(<[u8]>::to_vec).collect();
    let mut events: Vec<Event> = Vec::new();
    loop {
        match (channel.read(&mut proxy, 1), events.last_mut()) {
            (Ok(Event::Bytes(more)), Some(Event::Bytes(bytes))) => bytes.extend_from_slice(&more),
            (Ok(event), _) => events.push(event),
            (Err(stop), _) => return (events, stop),
        }
    }
}

fn fails(user: Option<&[u8]>, says: &[u8]) -> ProxyError {
    let whole = hears(user, says, says.len());
    for size in [1, 2, 7] {
        assert_eq!(hears(user, says, size), whole, "{size}");
    }
    assert_eq!(whole.0, [], "{whole:?}");
    let Stop::Broken(Fault::Proxy(why)) = whole.1 else { panic!("{whole:?}") };
    why
}

fn bytes(bytes: &[u8]) -> Event {
    Event::Bytes(BytesMut::from(bytes))
}

#[test]
fn connect_request_has_the_target_and_proxy_credentials() {
    let (mut channel, mut proxy) = (channel(USER), Proxy::default());
    let mut said = Outbox::new();
    said.put(b"GET / HTTP/1.1\r\n\r\n");
    assert_eq!(
        channel.write(&mut proxy, Some(&said)),
        Err(Stop::Pending),
        "data must wait for the CONNECT response"
    );
    let head = String::from_utf8(std::mem::take(&mut proxy.heard)).unwrap();
    let lines: Vec<&str> = head.split("\r\n").collect();
    assert_eq!(lines[..2], ["CONNECT pico.test:8002 HTTP/1.1", "Host: pico.test:8002"]);
    assert!(lines[2].starts_with("User-Agent: pico/"), "{head}");
    assert_eq!(lines[3..], ["Proxy-Authorization: Basic bWU6c2VjcmV0", "", ""]);
    assert!(!format!("{channel:?}").contains("bWU6"), "{channel:?}");
    // Once the proxy has accepted the CONNECT request, the pending data passes through unchanged.
    proxy.says.push_back(b"HTTP/1.1 200 OK\r\n\r\n".to_vec());
    assert_eq!(channel.read(&mut proxy, 0), Ok(Event::Negotiated(None)));
    assert_eq!(channel.write(&mut proxy, Some(&said)), Ok(said.len()));
    assert_eq!(proxy.heard, b"GET / HTTP/1.1\r\n\r\n");
}

#[test]
fn bytes_after_the_connect_response_pass_through_at_any_read_boundary() {
    for answer in [
        "HTTP/1.1 200 Connection established\r\n\r\n",
        "HTTP/1.0 200 OK\r\nContent-Length: 7\r\n\r\n",
        "HTTP/1.1 299\r\nTransfer-Encoding: chunked\r\n\r\n",
        "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: a\r\n\r\nHTTP/1.1 200 OK\r\n\r\n",
        "HTTP/1.1 200 OK\nVia : a\n b\nno field at all\n\n",
    ] {
        for server in ["", "HTTP/1.1 503 Busy\r\n\r\n"] {
            let says = format!("{answer}{server}");
            let mut expected = vec![Event::Negotiated(None)];
            expected.extend((!server.is_empty()).then(|| bytes(server.as_bytes())));
            for size in 1..=says.len() {
                let heard = hears(None, says.as_bytes(), size);
                assert_eq!(
                    heard,
                    (expected.clone(), Stop::Pending),
                    "{says:?} in pieces of {size}"
                );
            }
        }
    }
}

#[test]
fn proxy_refusal_reports_the_status_or_offered_auth_schemes() {
    let schemes = |names: &[&str]| {
        let mut schemes = AuthSchemes::default();
        for name in names {
            schemes.add(name.as_bytes());
        }
        schemes
    };
    for (fields, names) in [
        ("Proxy-Authenticate: Basic realm=\"a, NTLM\"\r\n", &["Basic"][..]),
        ("proxy-authenticate: Negotiate\r\nProxy-Authenticate: ntlm\r\n", &["Negotiate", "NTLM"]),
        (
            "Proxy-Authenticate: Digest realm=\"a\", nonce=\"b\", BASIC realm=\"a\"\r\n",
            &["Digest", "Basic"],
        ),
        ("Proxy-Authenticate: Own\r\n", &[]),
        ("", &[]),
    ] {
        let answer = format!("HTTP/1.1 407 Who are you\r\n{fields}\r\n<html>");
        for (user, shown) in [(None, false), (USER, true)] {
            let why = fails(user, answer.as_bytes());
            assert_eq!(
                why,
                ProxyError::Unauthorized { offered: schemes(names), shown },
                "{fields}"
            );
            assert!(names.iter().all(|name| why.to_string().contains(name)), "{why}");
        }
    }
    for status in [101, 304, 400, 403, 503, 600] {
        let answer = format!("HTTP/1.1 {status} No\r\n\r\n");
        assert_eq!(fails(None, answer.as_bytes()), ProxyError::Status(status));
    }
}

#[test]
fn malformed_or_oversized_proxy_response_fails() {
    let endless = format!("HTTP/1.1 200 OK\r\nA: {}", "a".repeat(20_000));
    let long = format!("{endless}\r\n\r\n");
    let interim = "HTTP/1.1 100 Continue\r\n\r\n".repeat(1_000);
    let fields = format!("HTTP/1.1 200 OK\r\n{}\r\n", "a: b\r\n".repeat(101));
    let garbage = "SSH-2.0-OpenSSH_9.9\r\n";
    for says in [&*endless, &long, &interim, &fields, garbage, "\0\0\0\0", "HTTP/2 200\r\n\r\n"] {
        assert_eq!(fails(None, says.as_bytes()), ProxyError::Broken, "{says:.40?}");
    }
}

#[test]
fn eof_from_the_proxy_is_distinguished_from_eof_from_the_server() {
    for says in [&b""[..], b"HTTP/1.1 200 OK\r\n"] {
        let mut proxy = Proxy { says: [says.to_vec()].into(), ends: true, ..Proxy::default() };
        proxy.says.retain(|piece| !piece.is_empty());
        let end = channel(None).read(&mut proxy, 1);
        assert_eq!(end, Err(Stop::Broken(Fault::Proxy(ProxyError::Ended))));
    }
    let mut channel = channel(None);
    let mut proxy = Proxy { ends: true, ..Proxy::default() };
    proxy.says.push_back(b"HTTP/1.1 200 OK\r\n\r\n".to_vec());
    let heard = [channel.read(&mut proxy, 1), channel.read(&mut proxy, 1)];
    assert_eq!(heard, [Ok(Event::Negotiated(None)), Ok(Event::End)]);
}

#[test]
fn proxy_response_before_the_connect_request_is_sent_fails() {
    struct Deaf(Proxy);
    impl Socket for Deaf {
        fn read(&mut self) -> Result<BytesMut, Stop> {
            self.0.read()
        }
        fn write(&mut self, _: &Outbox) -> Result<usize, Stop> {
            Err(Stop::Pending)
        }
        fn finish(&mut self) {}
    }
    let mut proxy = Deaf(Proxy::default());
    proxy.0.says.push_back(b"HTTP/1.1 200 OK\r\n\r\n".to_vec());
    let end = channel(None).read(&mut proxy, 1);
    assert_eq!(end, Err(Stop::Broken(Fault::Proxy(ProxyError::Broken))));
}
