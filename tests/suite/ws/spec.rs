//! Checks the WebSocket state machine and handshake against each table row in `spec/websocket.md`.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use bytes::{Buf as _, BytesMut};
use http::{Method, StatusCode};
use pico_core::head::{Fields, RequestHead, ResponseHead};
use pico_core::ws::{self, Action, Input, Kind, Role, handshake};
use pico_core::{Instant, Limits, Machine as _, Outbox, Reason, Seed};
use pico_support::table;
use std::sync::Arc;

const NOW: Instant = Instant::from_nanos(1);

/// Returns the rows of the table whose first column has the heading `first`.
fn rows<const N: usize>(first: &str) -> Vec<[String; N]> {
    let rows = table::rows(&table::page("websocket.md"), first);
    assert!(!rows.is_empty(), "no table {first}");
    rows.into_iter().map(|row| row.try_into().unwrap()).collect()
}

fn unhex(text: &str) -> Vec<u8> {
    let digits: Vec<u8> = text.bytes().filter(|byte| *byte != b' ').collect();
    let byte = |pair: &[u8]| {
        u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).expect("hexadecimal")
    };
    digits.chunks(2).map(byte).collect()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |text, byte| format!("{text}{byte:02x}"))
}

/// Feeds `bytes` to a machine in pieces of `size`, followed by a FIN. Returns the formatted actions
/// and the bytes sent in reply.
fn run(role: Role, bytes: &[u8], size: usize) -> (String, Vec<u8>) {
    let limits = Arc::new(Limits::default());
    let mut machine = ws::Machine::new(role, &Seed::from_u64(1), limits, Outbox::new());
    let (mut sent, mut actions) = (Vec::new(), Vec::new());
    for piece in bytes.chunks(size) {
        machine.handle(NOW, Input::Received(BytesMut::from(piece)));
        actions.extend(std::iter::from_fn(|| machine.poll()));
        let count = machine.outbox().len();
        machine.outbox().pieces().for_each(|piece| sent.extend_from_slice(piece));
        machine.handle(NOW, Input::Sent(count));
    }
    machine.handle(NOW, Input::Eof);
    assert_eq!(machine.deadline(), None);
    let mut heard: Vec<(String, String)> = Vec::new();
    actions.extend(std::iter::from_fn(|| machine.poll()));
    for action in actions {
        let (what, more) = match action {
            Action::Piece { kind, bytes } => (name(kind).to_owned(), hex(&bytes)),
            Action::MessageEnd { kind } => (format!("end {}", name(kind)), String::new()),
            Action::Pong(payload) => ("pong".to_owned(), hex(&payload)),
            Action::Finish => ("finish".to_owned(), String::new()),
            Action::Closed(reason) => (format!("closed {}", reason.codes().code), String::new()),
        };
        match heard.last_mut() {
            Some((last, all)) if *last == what && !more.is_empty() => all.push_str(&more),
            _ => heard.push((what, more)),
        }
    }
    let heard: Vec<_> =
        heard.iter().map(|(what, more)| format!("{what} {more}").trim().to_owned()).collect();
    (heard.join(", "), sent)
}

fn name(kind: Kind) -> &'static str {
    match kind {
        Kind::Text => "text",
        Kind::Binary => "binary",
    }
}

/// Decodes short control frames, and formats them in the notation of the spec's table.
fn told(role: Role, mut bytes: &[u8]) -> String {
    let mut frames = Vec::new();
    while bytes.has_remaining() {
        let (first, second) = (bytes.get_u8(), bytes.get_u8());
        assert_eq!(second & 0x80 != 0, role == Role::Client, "a client masks, a server does not");
        let mut key = [0; 4];
        if role == Role::Client {
            bytes.copy_to_slice(&mut key);
        }
        let mut payload = vec![0; usize::from(second & 0x7f)];
        bytes.copy_to_slice(&mut payload);
        payload.iter_mut().zip(key.iter().cycle()).for_each(|(byte, key)| *byte ^= key);
        frames.push(match (first, &payload[..]) {
            (0x8a, payload) => format!("pong {}", hex(payload)).trim().to_owned(),
            (0x88, [high, low, text @ ..]) => {
                let code = u16::from_be_bytes([*high, *low]);
                format!("close {code} {}", str::from_utf8(text).unwrap()).trim().to_owned()
            }
            (0x88, []) => "close".to_owned(),
            _ => panic!("unexpected frame {first:x} {payload:x?}"),
        });
    }
    frames.join(", ")
}

#[test]
fn frame_cases_match_the_spec_table_at_any_read_boundary() {
    for [case, to, bytes, heard, sent] in rows("case") {
        let role = match &to[..] {
            "server" => Role::Server,
            "client" => Role::Client,
            _ => panic!("{case}: unknown role"),
        };
        let bytes = unhex(&bytes);
        for size in 1..=bytes.len().max(1) {
            let (was_heard, was_sent) = run(role, &bytes, size);
            assert_eq!(was_heard, heard, "{case}, in pieces of {size}");
            assert_eq!(told(role, &was_sent), sent, "{case}, in pieces of {size}");
        }
    }
}

#[test]
fn close_codes_map_to_the_reasons_in_the_spec_table() {
    for [code, reason] in rows("peer's code") {
        let body = code.parse().map_or(Vec::new(), |code: u16| code.to_be_bytes().to_vec());
        let frame = [&[0x88, u8::try_from(body.len()).unwrap()], &body[..]].concat();
        let (heard, sent) = run(Role::Client, &frame, frame.len());
        assert_eq!(heard, format!("closed {reason}"), "{code}");
        assert_eq!(told(Role::Client, &sent), format!("close {code}").replace(" none", ""));
    }
}

#[test]
fn close_reasons_round_trip_or_become_a_normal_closure() {
    for reason in Reason::ALL {
        let limits = Arc::new(Limits::default());
        let mut us = ws::Machine::new(Role::Client, &Seed::from_u64(1), limits, Outbox::new());
        us.handle(NOW, Input::Close(reason));
        let frame: Vec<u8> = us.outbox().pieces().flatten().copied().collect();
        let (heard, _) = run(Role::Server, &frame, frame.len());
        let expected = if reason.codes().close == 1000 { Reason::Closed } else { reason };
        assert_eq!(heard, format!("finish, closed {}", expected.codes().code));
    }
}

/// Applies the header change that a row of a handshake table describes.
fn change(good: &Fields, change: &str) -> Fields {
    let change = change.trim_matches('`').replace("twice `", "twice ");
    let mut fields = Fields::new();
    let field = change.split_once(": ");
    for (name, value) in good.iter() {
        let name_text = str::from_utf8(name).unwrap();
        let value = match field {
            Some((changed, value)) if changed.eq_ignore_ascii_case(name_text) => value.as_bytes(),
            _ => value,
        };
        if change == format!("without `{name_text}") {
            continue;
        }
        fields.push(name, value);
        if change == format!("twice {name_text}") {
            fields.push(name, value);
        }
    }
    if let Some((name, value)) = field
        && good.get(&name.to_ascii_lowercase()).is_none()
    {
        fields.push(name.as_bytes(), value.as_bytes());
    }
    if change != "as above" {
        assert!(&fields != good, "{change} changes nothing");
    }
    fields
}

#[test]
fn handshake_requests_are_answered_as_in_the_spec_table() {
    let mut rng = Seed::from_u64(7).into_rng();
    for [what, outcome] in rows("request") {
        let (good, key) = handshake::request(&mut rng, "pico.example", "/pico/v1/listener/a");
        assert_eq!(good.target(), b"/pico/v1/listener/a");
        let request = match what.strip_prefix("method `") {
            Some(method) => {
                let method = Method::from_bytes(method.trim_matches('`').as_bytes()).unwrap();
                RequestHead::new(method, good.target(), good.fields.clone())
            }
            None => RequestHead::new(Method::GET, good.target(), change(&good.fields, &what)),
        };
        match handshake::respond(&request) {
            Ok(response) => {
                assert_eq!("101", outcome, "{what}");
                assert_eq!(handshake::check(&key, &response), Ok(()));
            }
            Err(reason) => assert_eq!(reason.codes().code, outcome, "{what}"),
        }
    }
}

#[test]
fn handshake_responses_are_validated_as_in_the_spec_table() {
    let mut rng = Seed::from_u64(8).into_rng();
    let (request, key) = handshake::request(&mut rng, "pico.example", "/");
    let good = handshake::respond(&request).expect("a good request");
    for [what, outcome] in rows("response") {
        let response = match what.strip_prefix("status ") {
            Some(status) => {
                let status = StatusCode::from_bytes(status.as_bytes()).unwrap();
                ResponseHead::new(status, b"", good.fields.clone())
            }
            None => ResponseHead::new(good.status, b"", change(&good.fields, &what)),
        };
        let was =
            handshake::check(&key, &response).map_or_else(|r| r.codes().code, |()| "accepted");
        assert_eq!(was, outcome, "{what}");
    }
}

#[test]
fn accept_key_matches_the_example_in_rfc_6455() {
    let mut fields = Fields::new();
    for (name, value) in [
        ("Host", "server.example.com"),
        ("Upgrade", "websocket"),
        ("Connection", "Upgrade"),
        ("Sec-WebSocket-Key", "dGhlIHNhbXBsZSBub25jZQ=="),
        ("Origin", "http://example.com"),
        ("Sec-WebSocket-Protocol", "chat, pico.rpc.v1"),
        ("Sec-WebSocket-Version", "13"),
    ] {
        fields.push(name.as_bytes(), value.as_bytes());
    }
    let request = RequestHead::new(Method::GET, b"/chat", fields);
    let response = handshake::respond(&request).expect("a good request");
    let accept = response.fields.get("sec-websocket-accept");
    assert_eq!(accept, Some(&b"s3pPLMBiTxaQ9kYGzzhZRbK+xOo="[..]));
}

#[test]
fn handshake_keys_are_unique() {
    let mut rng = Seed::from_u64(9).into_rng();
    let mut keys: Vec<_> = (0..1000).map(|_| handshake::request(&mut rng, "a", "/").1).collect();
    keys.sort_unstable();
    keys.dedup();
    assert_eq!(keys.len(), 1000);
    assert!(keys.iter().all(|key| key.len() == 24));
}
