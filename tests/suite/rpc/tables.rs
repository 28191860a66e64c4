//! Checks every cell of the tables in `spec/rpc.md` against the RPC state machine.
#![allow(
    clippy::unwrap_used,
    clippy::wildcard_enum_match_arm,
    reason = "what a test does not expect fails it"
)]

use crate::rpc::kit::{T0, Tunnel, actions, get, messages, new};
use bytes::BytesMut;
use pico_core::id::StreamId;
use pico_core::rpc::{Action, Input, Role};
use pico_core::{Limits, Machine as _};

/// The rows of a table as lists of cells, starting with the header row.
type Table = Vec<Vec<String>>;

/// Returns the table whose header row starts with `first` and contains `column`.
fn table(first: &str, column: &str) -> Table {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../spec/rpc.md");
    let text = std::fs::read_to_string(path).unwrap();
    let cells = |line: &str| -> Vec<String> {
        line.trim_matches('|').split('|').map(|cell| cell.trim().replace('`', "")).collect()
    };
    let mut lines = text
        .lines()
        .skip_while(|line| !line.starts_with(&format!("| {first} |")) || !line.contains(column));
    let heading = cells(lines.next().expect("the table exists"));
    let rows = lines.skip(1).take_while(|line| line.starts_with('|')).map(cells);
    std::iter::once(heading).chain(rows).collect()
}

/// Encodes the frame that the tables call `name`.
fn frame(name: &str, stream: u8) -> Vec<u8> {
    let hello: &[u8] = &[0x01, 0x02, 0x01, 0x01];
    let on = |kind, flags, payload: &[u8]| {
        let length = u8::try_from(payload.len()).unwrap();
        [&[kind, flags, stream, length], payload].concat()
    };
    let connection = |kind, payload: &[u8]| {
        let length = u8::try_from(payload.len()).unwrap();
        [&[kind, 0, 0, length], payload].concat()
    };
    match name {
        "REQUEST" => on(1, 0, b"\x01\x01/"),
        "REQUEST+END" => on(1, 1, b"\x01\x01/"),
        "RESPONSE" => on(2, 0, b"\x40\xc8\x00"),
        "RESPONSE+END" => on(2, 1, b"\x40\xc8\x00"),
        "RESPONSE 1xx" => on(2, 0, b"\x40\x67\x00"),
        "RESPONSE 1xx+END" => on(2, 1, b"\x40\x67\x00"),
        "RESPONSE 101" => on(2, 0, b"\x40\x65\x00"),
        "DATA" => on(3, 0, b"x"),
        "DATA+END" => on(3, 1, b"x"),
        "TRAILERS" => on(4, 0, b""),
        "END" => on(5, 0, b""),
        "RESET" => on(6, 0, b"\x01\x02"),
        "CREDIT" => on(7, 0, b"\x05"),
        "HELLO" => connection(0, hello),
        "PING" => connection(8, b"12345678"),
        "PONG" => connection(9, b"12345678"),
        "DRAIN" => connection(10, b""),
        "DRAIN_ACK" => connection(11, b""),
        "NODES" => connection(0x81, b"\x03"),
        "TOKEN" => connection(0x83, b"a"),
        "SHORTCUT" => connection(0x85, b"12345678\x01"),
        "PAUSED" => connection(0x84, b"\x01"),
        "HEALTH" => connection(0x86, b"\x00"),
        "ACCESS" => connection(0x87, b"\x00\x00"),
        "CONFIG" => connection(0x88, b"\x00"),
        "URLS" => connection(0x82, b"\x01a"),
        "skippable" => on(0x80, 0, b"?"),
        "unknown" => on(0x0c, 0, b""),
        other => panic!("unknown frame {other}"),
    }
}

fn feed(machine: &mut Tunnel, bytes: &[u8]) {
    machine.handle(T0, Input::Received(BytesMut::from(bytes)));
}

fn ready() -> Tunnel {
    let mut machine = new(Role::Acceptor, &Limits::default());
    feed(&mut machine, &frame("HELLO", 0));
    machine
}

/// Creates a machine with one call in the named state, and returns it with the call's stream ID.
fn call_in(state: &str) -> (Tunnel, u8) {
    let mut machine = ready();
    let mut open = |answer: &str| {
        let (stream, head) = (machine.next_stream(), get(&[]));
        machine.handle(T0, Input::Open { stream, tag: 1, head, end: false });
        if !answer.is_empty() {
            feed(&mut machine, &frame(answer, 2));
        }
        2
    };
    let stream = match state {
        "unopened, sender's ID" => 1,
        "unopened, receiver's ID" => 2,
        "awaiting response" => open(""),
        "response body" => open("RESPONSE"),
        "raw" => open("RESPONSE 101"),
        "response ended" => open("RESPONSE+END"),
        "request" | "request ended" | "closed" => {
            let end = if state == "request ended" { "REQUEST+END" } else { "REQUEST" };
            feed(&mut machine, &frame(end, 1));
            if state == "closed" {
                feed(&mut machine, &frame("RESET", 1));
            }
            1
        }
        other => panic!("unknown state {other}"),
    };
    (machine, stream)
}

/// Feeds a frame to a machine, and returns the observable outcome: an error code, `reported`,
/// `replied` or `ignored`.
fn outcome(machine: &mut Tunnel, bytes: &[u8]) -> String {
    actions(machine);
    messages(machine);
    feed(machine, bytes);
    let (told, sent) = (actions(machine), messages(machine));
    match told.last() {
        Some(Action::Closed(reason)) => reason.codes().code.into(),
        Some(_) => "reported".into(),
        None if !machine.is_peer_healthy() || machine.take_access().is_some() => "reported".into(),
        None if !machine.is_peer_config_valid() => "reported".into(),
        None if sent.is_empty() => "ignored".into(),
        None => "replied".into(),
    }
}

/// Returns the observable outcome that a cell describes. Every state transition is reported.
fn shown(cell: &str) -> &str {
    let states = ["request", "awaiting", "response", "raw", "closed", "open", "peer", "drain"];
    if states.iter().any(|state| cell.starts_with(state)) { "reported" } else { cell }
}

#[test]
fn call_state_transitions_match_the_spec_table() {
    let table = table("state", "RESPONSE 1xx");
    let (heading, rows) = table.split_first().unwrap();
    let mut checked = 0;
    for row in rows {
        for (name, cell) in heading.iter().zip(row).skip(1) {
            let place = format!("{name} in state {}", row[0]);
            let (mut machine, stream) = call_in(&row[0]);
            assert_eq!(outcome(&mut machine, &frame(name, stream)), shown(cell), "{place}");
            let Some(next) = rows.iter().find(|row| row[0] == *cell) else { continue };
            assert_eq!(machine.calls() == 0, cell == "closed", "{place}");
            for (second, cell) in heading.iter().zip(next).skip(1) {
                let (mut machine, stream) = call_in(&row[0]);
                feed(&mut machine, &frame(name, stream));
                let came = outcome(&mut machine, &frame(second, stream));
                assert_eq!(came, shown(cell), "{second} after {place}");
            }
            checked += 1;
        }
    }
    assert!(checked >= 25, "only {checked} cells name a next state");
}

#[test]
fn a_call_is_closed_when_both_directions_have_ended() {
    let mut machine = ready();
    let (stream, head) = (machine.next_stream(), get(&[]));
    machine.handle(T0, Input::Open { stream, tag: 1, head, end: true });
    feed(&mut machine, &frame("RESPONSE+END", 2));
    assert_eq!(machine.calls(), 0);
    for name in ["RESPONSE", "DATA", "TRAILERS", "END", "RESET", "CREDIT"] {
        assert_eq!(outcome(&mut machine, &frame(name, 2)), "ignored", "{name}");
    }
    assert_eq!(stream, StreamId(2));
}

#[test]
fn connection_state_transitions_match_the_spec_table() {
    let build = |state: &str| {
        let mut machine = if state == "awaiting HELLO" {
            new(Role::Acceptor, &Limits::default())
        } else {
            ready()
        };
        match state {
            "awaiting HELLO" | "open" => {}
            "peer draining" => feed(&mut machine, &frame("DRAIN", 0)),
            "drain requested" => machine.handle(T0, Input::Drain),
            "drained" => {
                machine.handle(T0, Input::Drain);
                feed(&mut machine, &frame("DRAIN_ACK", 0));
            }
            other => panic!("unknown state {other}"),
        }
        machine
    };
    let table = table("state", "HELLO");
    let (heading, rows) = table.split_first().unwrap();
    for row in rows {
        for (name, cell) in heading.iter().zip(row).skip(1) {
            let place = format!("{name} in state {}", row[0]);
            let came = outcome(&mut build(&row[0]), &frame(name, 1));
            assert_eq!(came, shown(cell), "{place}");
            let Some(next) = rows.iter().find(|row| row[0] == *cell) else { continue };
            for (second, cell) in heading.iter().zip(next).skip(1) {
                if second == "DRAIN" && name == "DRAIN" {
                    continue;
                }
                let mut machine = build(&row[0]);
                feed(&mut machine, &frame(name, 1));
                let came = outcome(&mut machine, &frame(second, 1));
                assert_eq!(came, shown(cell), "{second} after {place}");
            }
        }
    }
}

/// Encodes a frame header without a payload, using the shortest encoding of the length.
fn header(kind: u8, flags: u8, stream: u8, length: u64) -> Vec<u8> {
    let length = match length {
        0..0x40 => vec![u8::try_from(length).unwrap()],
        0x40..0x4000 => (0x4000 | u16::try_from(length).unwrap()).to_be_bytes().to_vec(),
        _ => (0xc000_0000_0000_0000 | length).to_be_bytes()[..].to_vec(),
    };
    let length = match length[..] {
        [0xc0, 0, 0, 0, a, b, c, d] if a < 0x40 => vec![a | 0x80, b, c, d],
        _ => length,
    };
    [vec![kind, flags, stream], length].concat()
}

#[test]
fn frame_stream_ids_flags_and_lengths_are_validated_as_specified() {
    for row in table("type", "stream").split_first().unwrap().1 {
        let Ok(kind) = u8::from_str_radix(row[0].trim_start_matches("0x"), 16) else { continue };
        let (on_call, may_end) = (row[2] == "call", row[3] == "END");
        let (min, max) = row[5].split_once(" to ").unwrap_or((&row[5], &row[5]));
        let min: u64 = min.parse().unwrap();
        let max = match max {
            "2^31" => 1 << 31,
            "the receiver's block limit" => 65536 + 4096,
            number => number.parse().unwrap(),
        };
        // Use an unopened stream ID, so that a well-formed frame may be a protocol violation but is
        // never `bad_frame`.
        let refused = |flags, stream, length| {
            let came = outcome(&mut ready(), &header(kind, flags, stream, length));
            came == "bad_frame"
        };
        let stream = u8::from(on_call) * 9;
        assert!(refused(0, 9 - stream, min), "{} on the wrong stream", row[1]);
        assert!(refused(0, stream, max + 1), "{} too long", row[1]);
        assert!(!refused(0, stream, max), "{} at its maximum length", row[1]);
        assert!(min == 0 || refused(0, stream, min - 1), "{} too short", row[1]);
        assert_eq!(refused(1, stream, max), !may_end, "{} with END", row[1]);
        for flag in 1..8 {
            assert!(refused(1 << flag, stream, max), "{} with flag {flag}", row[1]);
        }
    }
}

#[test]
fn static_header_table_codes_match_the_spec() {
    let table = table("code", "canonical spelling");
    assert_eq!(table.len(), 1 + 119);
    let mut machine = ready();
    for row in table.split_first().unwrap().1 {
        let code: u8 = row[0].parse().unwrap();
        for (code, name) in [(code, &row[1]), (code | 0x80, &row[2])] {
            actions(&mut machine);
            messages(&mut machine);
            let stream = machine.next_stream();
            let head = get(&[(name, "v")]);
            machine.handle(T0, Input::Open { stream, tag: 1, head: head.clone(), end: true });
            let sent = messages(&mut machine).concat();
            assert!(sent.ends_with(&[1, 1, b'/', code, 1, b'v']), "{name}: {sent:02x?}");
            machine = ready();
            actions(&mut machine);
            feed(&mut machine, &[1, 1, 1, 6, 1, 1, b'/', code, 1, b'v']);
            let opened = Action::Opened { stream: StreamId(1), head, end: true };
            assert_eq!(actions(&mut machine)[0], opened);
        }
    }
}

#[test]
fn omitted_hello_settings_use_the_specified_defaults() {
    let table = table("key", "if absent");
    let absent = |name: &str| {
        let row = table.iter().find(|row| row[1] == name).unwrap();
        row[3].parse::<usize>().unwrap()
    };
    let mut machine = ready();
    for tag in 0..u64::try_from(absent("streams")).unwrap() {
        assert!(machine.may_open());
        let (stream, head) = (machine.next_stream(), get(&[]));
        machine.handle(T0, Input::Open { stream, tag, head, end: false });
    }
    assert!(!machine.may_open());
    let window = pico_core::rpc::StreamEvent::Credit(absent("window"));
    let credit =
        |a: &Action<u64>| matches!(a, Action::Said { word: event, .. } if *event == window);
    assert_eq!(actions(&mut machine).iter().filter(|a| credit(a)).count(), absent("streams"));
    for (fields, size, fits) in [
        (absent("fields"), 0, true),
        (absent("fields") + 1, 0, false),
        (1, absent("block") - 10, true),
        (1, absent("block"), false),
    ] {
        let mut machine = ready();
        actions(&mut machine);
        let value = "v".repeat(size);
        let (stream, head) = (machine.next_stream(), get(&vec![("a", &value[..]); fields]));
        machine.handle(T0, Input::Open { stream, tag: 1, head, end: true });
        assert_eq!(actions(&mut machine).is_empty(), fits, "{fields} fields, {size} bytes");
    }
}
