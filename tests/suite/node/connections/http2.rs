//! HTTP/2 requests reach the agent in their HTTP/1 form, and malformed ones are logged.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::kit::{Agent, At, Rig};
use pico_core::head::RequestHead;
use pico_core::host::Port;
use pico_core::http2::PREFACE;
use pico_core::log_event::LogEvent;
use pico_core::rpc::StreamEvent;
use std::time::Duration;

type List<'a> = &'a [(&'a str, &'a str)];

pub(crate) fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let len = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&len[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Encodes a HEADERS frame whose fields are HPACK literals.
pub(crate) fn headers(stream: u32, list: List<'_>, end: bool) -> Vec<u8> {
    let literal = |text: &str| {
        let length = text.len().checked_sub(127);
        let length =
            length.map_or(vec![text.len()], |more| vec![127, 128 + more % 128, more / 128]);
        length.into_iter().map(|it| u8::try_from(it).unwrap()).chain(text.bytes()).collect()
    };
    let field = |(name, value): &(&str, &str)| [vec![0], literal(name), literal(value)].concat();
    frame(1, 4 | u8::from(end), stream, &list.iter().flat_map(field).collect::<Vec<u8>>())
}

pub(crate) fn request(stream: u32, method: &str, more: List<'_>, end: bool) -> Vec<u8> {
    let start = [(":method", method), (":scheme", "http"), (":authority", "a.test")];
    headers(stream, &[&start, &[(":path", "/p?secret")][..], more].concat(), end)
}

fn data(bytes: &[u8], end: bool) -> Vec<u8> {
    frame(0, u8::from(end), 1, bytes)
}

fn connect() -> (Rig, Agent, At) {
    let mut rig = Rig::new(1);
    let agent = Agent::online(&mut rig, 0, "a");
    let client = rig.accept(0, Port::Proxy);
    rig.receive(client, &[PREFACE, &frame(4, 0, 0, &[])].concat());
    (rig, agent, client)
}

/// Delivers each piece in a separate read, and returns the request if the agent has received it.
fn forwarded(pieces: &[Vec<u8>]) -> Option<RequestHead> {
    let (mut rig, mut agent, client) = connect();
    for piece in pieces {
        rig.pass(Duration::from_millis(20));
        rig.receive(client, piece);
    }
    agent.pump(&mut rig);
    agent.called.pop_front().map(|(_, head)| head)
}

#[test]
fn body_that_arrives_soon_after_its_headers_gets_a_content_length() {
    let open = |method| request(1, method, &[], false);
    let full = || data(&[0; 16_384], false);
    let cases: [(Vec<Vec<u8>>, Option<&str>); 12] = [
        (vec![[open("POST"), data(b"on=1", true)].concat()], Some("4")),
        (vec![open("PUT"), data(b"on", false), data(b"=1", false), data(b"", true)], Some("4")),
        (vec![open("DELETE"), full(), full(), data(b"x", true)], Some("32769")),
        (vec![open("POST"), data(b"", true)], Some("0")),
        (vec![request(1, "PATCH", &[], true)], Some("0")),
        (vec![request(1, "POST", &[("content-length", "9")], false)], Some("9")),
        (vec![open("GET"), data(b"", true)], None),
        // These requests start without a length and without waiting.
        (vec![open("POST"), full(), full(), full(), full()], None),
        (vec![open("POST"), data(b"x", false), headers(1, &[("x-sum", "1")], true)], None),
        (vec![open("POST"), headers(1, &[("x-sum", "1")], true)], None),
        (vec![request(1, "POST", &[("expect", "100-continue")], false)], None),
        (vec![request(1, "POST", &[("content-type", "application/grpc")], false)], None),
    ];
    for (number, (pieces, length)) in cases.into_iter().enumerate() {
        let head = forwarded(&pieces).unwrap_or_else(|| panic!("case {number} is waiting"));
        assert_eq!(head.fields.get("content-length"), length.map(str::as_bytes), "case {number}");
    }
}

#[test]
fn a_streaming_request_starts_after_a_short_wait() {
    let (mut rig, mut agent, client) = connect();
    rig.receive(client, &[request(1, "POST", &[], false), data(b"first", false)].concat());
    agent.pump(&mut rig);
    assert!(agent.called.is_empty());
    rig.pass(Duration::from_millis(250));
    assert_eq!(agent.called(&mut rig).1.fields.get("content-length"), None);
}

#[test]
fn request_canceled_before_forwarding_is_logged_but_not_forwarded() {
    let (mut rig, mut agent, client) = connect();
    rig.receive(client, &request(1, "POST", &[], false));
    rig.receive(client, &frame(3, 0, 1, &[0, 0, 0, 8]));
    rig.pass(Duration::from_secs(1));
    agent.pump(&mut rig);
    assert!(agent.called.is_empty() && rig.calls() == 0);
    assert!(
        rig.log_events
            .iter()
            .any(|event| matches!(event, LogEvent::Request(it) if it.method == "POST"))
    );
}

#[test]
fn lowercase_header_names_are_forwarded_in_canonical_case() {
    let names = ["Content-Type", "X-My-2nd_name", "Sec-CH-UA", "SOAPAction", "X--Y"];
    let lower = names.map(str::to_lowercase);
    let list: Vec<_> = lower.iter().map(|name| (name.as_str(), "value")).collect();
    let head = forwarded(&[request(1, "GET", &list, true)]).unwrap();
    let found: Vec<_> = head.fields.iter().map(|(name, _)| name).collect();
    assert_eq!(found[0], b"Host");
    assert_eq!(found[1..=names.len()], names.map(str::as_bytes));
    assert_eq!(head.fields.get("x-my-2nd_name"), Some(&b"value"[..]));
}

#[test]
fn malformed_request_logs_omit_secrets_and_are_rate_limited() {
    let (mut rig, _agent, client) = connect();
    rig.log_events.clear();
    let events = |rig: &mut Rig| -> Vec<(Option<String>, u64)> {
        let malformed = |event| {
            let LogEvent::MalformedRequest { header, suppressed, .. } = event else {
                panic!("{event:?}")
            };
            (header, suppressed)
        };
        let events = rig.take_events(|event| !matches!(event, LogEvent::Request(_)));
        events.into_iter().map(malformed).collect()
    };
    rig.receive(client, &request(1, "GET", &[("connection", "close")], true));
    rig.receive(client, &request(3, "GET", &[("authorization: secret", "")], true));
    assert_eq!(events(&mut rig), [(Some("connection".into()), 0), (None, 0)]);
    for stream in (5..).step_by(2).take(108) {
        rig.receive(client, &request(stream, "GET", &[("X-Upper", "a")], true));
    }
    assert_eq!(events(&mut rig).len(), 98);
    rig.pass(Duration::from_secs(1));
    rig.receive(client, &request(999, "GET", &[("te", "gzip")], true));
    assert_eq!(events(&mut rig), [(Some("te".into()), 10)]);
    let logged = |log_event: &&LogEvent| {
        matches!(log_event, LogEvent::Request(it)
            if (it.status, &*it.path) == (400, "/p"))
    };
    assert_eq!(rig.log_events.iter().filter(logged).count(), 111);
}

#[test]
fn unparsable_http1_request_is_logged_with_the_peers_address() {
    let (mut rig, _agent, _) = connect();
    let client = rig.accept(0, Port::Proxy);
    rig.receive(client, b"GET /a b HTTP/1.1\r\nHost: a\r\n\r\n");
    assert!(rig.text(client).starts_with("HTTP/1.1 400 "));
    rig.eof(client);
    let is_logged = |event: &LogEvent| matches!(event, LogEvent::Request(request) if request.status == 400 && request.client.is_some());
    assert!(rig.log_events.iter().any(is_logged), "{:?}", rig.log_events);
}

#[test]
fn password_in_the_target_of_a_rejected_request_is_not_logged() {
    for target in [
        "http://ann:hunter2@a.test/",
        "ftp://ann:hunter2?/#@a.test/",
        "https://hunter2@a.test",
        "ann:hunter2@a.test:443",
        "//ann:hunter2@a.test/#",
        "/p#access_token=hunter2",
    ] {
        let (mut rig, _agent, client) = connect();
        let list = [(":method", "GET"), (":scheme", "http"), (":path", target), ("te", "gzip")];
        rig.receive(client, &headers(1, &list, true));
        assert!(
            rig.log_events.iter().any(|event| matches!(event, LogEvent::Request(_))),
            "{target}"
        );
        for method in ["GET", "CONNECT"] {
            let client = rig.accept(0, Port::Proxy);
            rig.receive(
                client,
                format!("{method} {target} HTTP/1.1\r\nHost: a\r\n\r\n").as_bytes(),
            );
        }
        let logged = format!("{:?}", rig.log_events);
        assert!(!logged.contains("hunter2"), "{logged}");
    }
}

/// Uploads for ten round trips as fast as the windows allow. Returns the number of bytes.
fn upload(round_trip: Duration, is_service_reading: bool) -> usize {
    let (mut rig, mut agent, client) = connect();
    rig.pass(round_trip);
    rig.receive(client, &[frame(4, 1, 0, &[]), request(1, "POST", &[], false)].concat());
    rig.pass(Duration::from_millis(250));
    let (stream, _) = agent.called(&mut rig);
    let mut window = 65_535;
    let mut sent = 0;
    for _ in 0..10 {
        while window > 0 && sent < 8 << 20 {
            let count = window.min(16_384);
            rig.receive(client, &data(&vec![0; count], false));
            window -= count;
            sent += count;
            if is_service_reading {
                agent.heard(&mut rig, stream);
                agent.say(&mut rig, stream, StreamEvent::Credit(count));
            }
        }
        rig.pass(round_trip);
        let mut frames = &rig.bytes(client)[..];
        while let Some((header, rest)) = frames.split_first_chunk::<9>() {
            let (payload, rest) =
                rest.split_at(usize::from(u16::from_be_bytes([header[1], header[2]])));
            if header[3] == 8 && header[8] == 1 {
                window += usize::try_from(u32::from_be_bytes(payload.try_into().unwrap())).unwrap();
            }
            frames = rest;
        }
    }
    sent
}

#[test]
fn window_of_an_upload_grows_for_a_distant_client_unless_the_service_is_slow() {
    let round_trip = Duration::from_millis(100);
    assert!(upload(round_trip, true) >= 8 << 20);
    assert!(upload(round_trip, false) < 2 << 20);
}
