//! Runs the test vectors in `spec/vectors/tcp.txt`, and checks the timers of a TCP connection over a
//! WebSocket.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use bytes::BytesMut;
use pico_core::host::Event;
use pico_core::internal::tcp::{Action, Stream};
use pico_core::{Instant, Limits, Outbox, Reason, Seed, ws};
use std::sync::Arc;
use std::time::Duration;

const NOW: Instant = Instant::ZERO;

fn open() -> Stream {
    let mut stream = Stream::new(BytesMut::new(), Outbox::new(), Arc::new(Limits::default()));
    stream.open_websocket(NOW, ws::Role::Server, &Seed::from_u64(0));
    stream.add_credit(NOW, 1000);
    stream
}

fn bytes(text: &str) -> BytesMut {
    let mut bytes = BytesMut::new();
    for (at, part) in text.split('"').enumerate() {
        if at % 2 == 1 {
            bytes.extend_from_slice(part.as_bytes());
        } else {
            bytes.extend(data_encoding::HEXLOWER.decode(part.replace(' ', "").as_bytes()).unwrap());
        }
    }
    bytes
}

/// Takes the stream's output, as a socket would.
fn flush(stream: &mut Stream) -> Vec<u8> {
    let mut sent = Vec::new();
    while !stream.outbox().is_empty() {
        sent.extend(stream.outbox().pieces().flatten());
        stream.on_socket_event(NOW, Event::Sent(stream.outbox().len()));
    }
    sent
}

/// Returns the next event for the call, in the notation of the vectors.
fn next_event(stream: &mut Stream, clean: bool) -> Option<String> {
    std::iter::from_fn(|| stream.poll()).find_map(|action| match action {
        Action::Data { end: true, .. } => Some("end".into()),
        Action::Data { bytes, .. } => Some(format!("data \"{}\"", bytes.escape_ascii())),
        Action::Reset(reason) => Some(format!("reset {}", reason.codes().code)),
        Action::Closed if clean => Some("clean".into()),
        Action::Written(_) | Action::Finish | Action::Closed => None,
    })
}

#[test]
fn tcp_over_websocket_matches_the_test_vectors() {
    let text = pico_support::table::page("vectors/tcp.txt");
    let cases: Vec<_> = text.split("\n\n").filter(|case| !case.starts_with('#')).collect();
    assert!(cases.len() >= 10);
    for case in cases {
        let mut stream = open();
        for line in case.lines().skip(1) {
            let (verb, rest) = line.split_once(' ').unwrap_or((line, ""));
            match (verb, rest.split_once(' ')) {
                ("recv", _) => stream.on_socket_event(NOW, Event::Received(bytes(rest))),
                ("fin", _) => stream.on_socket_event(NOW, Event::Eof),
                ("say", Some(("data", text))) => stream.send(NOW, bytes(text), false),
                ("say", Some((_, code))) => {
                    let reason = Reason::ALL.into_iter().find(|one| one.codes().code == code);
                    stream.abort(NOW, reason.unwrap());
                }
                ("say", None) => stream.send(NOW, BytesMut::new(), true),
                ("send", _) => assert_eq!(flush(&mut stream), bytes(rest), "{case}"),
                _ => assert_eq!(next_event(&mut stream, true).as_deref(), Some(rest), "{case}"),
            }
        }
        assert_eq!((next_event(&mut stream, false), flush(&mut stream)), (None, vec![]), "{case}");
    }
}

#[test]
fn idle_connection_is_pinged_and_stalled_connection_stays_open() {
    let mut stream = open();
    let due = stream.deadline().unwrap();
    assert_eq!(due, NOW + Duration::from_secs(20));
    stream.tick(due);
    assert_eq!(flush(&mut stream), [0x89, 0]);
    stream.send(due, bytes("00"), false);
    for _ in 0..1000 {
        stream.tick(stream.deadline().unwrap());
    }
    assert!(stream.is_active());
    assert_eq!(flush(&mut stream), [0x82, 1, 0]);
}
