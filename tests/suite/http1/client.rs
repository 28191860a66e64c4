//! The client side of HTTP/1 connections, with one test per rule.

use crate::http1::kit::{Rig, data, fields, lawful, request};
use pico_core::http1::client::{Action, Input, Machine};
use pico_core::{Limits, Machine as _, Reason};

const EMPTY: &str = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";

/// Creates a connection that has sent a request without a body.
fn asked(method: &str) -> Rig<Machine> {
    let mut rig = Rig::client();
    ask(&mut rig, method);
    rig
}

fn ask(rig: &mut Rig<Machine>, method: &str) {
    rig.ask(method, &[("Host", "a")], true);
    rig.out();
    assert!(rig.actions().is_empty());
}

/// Creates a connection that has completed one exchange and sent a second request.
fn reused() -> Rig<Machine> {
    let mut rig = asked("GET");
    rig.feed(EMPTY);
    assert!(matches!(rig.actions()[..], [Action::Response { end: true, .. }, Action::Idle]));
    ask(&mut rig, "GET");
    rig
}

fn failed(actions: &[Action]) -> Option<(Reason, bool)> {
    actions.iter().find_map(|action| {
        if let Action::Failed { reason, started } = action {
            Some((*reason, *started))
        } else {
            None
        }
    })
}

/// Returns the status codes of the responses in `actions`.
fn statuses(actions: &[Action]) -> Vec<u16> {
    let status = |action: &Action| {
        if let Action::Response { head, .. } = action { Some(head.status.as_u16()) } else { None }
    };
    actions.iter().filter_map(status).collect()
}

#[test]
fn request_body_uses_content_length_or_else_chunked_encoding() {
    let mut rig = Rig::client();
    rig.ask("POST", &[("Host", "a"), ("Content-Length", "5")], false);
    rig.body(b"hello", true);
    assert_eq!(rig.out(), "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\n\r\nhello");
    assert_eq!(rig.actions(), [Action::Taken(5)]);

    let mut rig = Rig::client();
    rig.ask("POST", &[("Host", "a"), ("Connection", "x"), ("Transfer-Encoding", "y")], false);
    rig.body(b"hello", false);
    rig.input(Input::Trailers(fields(&[("X", "y")])));
    let expected = "POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n\
                    5\r\nhello\r\n0\r\nX: y\r\n\r\n";
    assert_eq!(rig.out(), expected);
}

#[test]
fn request_body_that_contradicts_content_length_fails() {
    for lengths in [&["5"][..], &["0", "0"], &["+0"]] {
        let mut rig = Rig::client();
        let list: Vec<_> = lengths.iter().map(|l| ("Content-Length", *l)).collect();
        rig.ask("POST", &list, true);
        assert_eq!(failed(&rig.actions()), Some((Reason::BadFraming, false)), "{lengths:?}");
    }
    for pieces in [&["hello!"][..], &["hello", "!"], &["hel"]] {
        let mut rig = Rig::client();
        rig.ask("POST", &[("Content-Length", "5")], false);
        for piece in pieces {
            rig.body(piece.as_bytes(), false);
        }
        let out = rig.out();
        rig.body(b"", true);
        assert!(out.split_once("\r\n\r\n").is_none_or(|(_, body)| body.len() < 5), "{out}");
        assert_eq!(failed(&rig.actions()).map(|f| f.0), Some(Reason::BadFraming), "{pieces:?}");
    }
}

#[test]
fn read_capacity_for_a_body_follows_the_credit() {
    let mut rig = asked("GET");
    rig.feed("HTTP/1.1 200 OK\r\nContent-Length: 1000\r\n\r\n");
    assert_eq!(rig.machine.read_capacity(), 1);
    rig.input(Input::Credit(100));
    rig.feed("hello");
    assert_eq!(rig.machine.read_capacity(), 95);
}

#[test]
fn connection_is_reused_for_consecutive_requests() {
    let mut rig = reused();
    assert!(!rig.machine.is_idle());
    rig.feed(
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\nX: y\r\n\r\n",
    );
    let actions = rig.actions();
    assert!(matches!(actions[..], [Action::Response { end: false, .. }]));
    assert_eq!(rig.machine.read_capacity(), 0);
    rig.input(Input::Credit(100));
    let expected = [
        Action::Data { bytes: data("hello"), end: false },
        Action::Trailers(fields(&[("X", "y")])),
        Action::Idle,
    ];
    assert_eq!(rig.actions(), expected);
    assert!(rig.machine.is_idle());
}

#[test]
fn interim_responses_come_before_the_final_one() {
    let mut rig = asked("GET");
    rig.feed(format!("HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 \r\nLink: x\r\n\r\n{EMPTY}"));
    let actions = rig.actions();
    assert_eq!(statuses(&actions), [100, 103, 200]);
    assert_eq!(actions.last(), Some(&Action::Idle));
}

#[test]
fn number_of_interim_responses_is_bounded() {
    let mut rig = asked("GET");
    rig.feed("HTTP/1.1 100 Continue\r\n\r\n".repeat(1001));
    assert_eq!(failed(&rig.actions()), Some((Reason::BadResponse, true)));
}

#[test]
fn responses_to_head_and_204_and_304_have_no_body() {
    for (method, status) in [("HEAD", 200), ("GET", 204), ("GET", 304)] {
        let mut rig = asked(method);
        rig.feed(format!("HTTP/1.1 {status} X\r\nContent-Length: 5\r\n\r\n"));
        let actions = rig.actions();
        assert!(matches!(actions[..], [Action::Response { end: true, .. }, Action::Idle]));
    }
}

#[test]
fn a_body_without_a_length_ends_with_the_connection() {
    let mut rig = asked("GET");
    rig.input(Input::Credit(100));
    rig.feed("HTTP/1.1 200 OK\r\n\r\nhello");
    rig.actions();
    rig.input(Input::Eof);
    let end = Action::Data { bytes: data(""), end: true };
    assert_eq!(rig.actions(), [end, Action::Finish, Action::Closed(Reason::Closed)]);
}

#[test]
fn a_connection_is_reused_only_if_both_sides_allow() {
    for head in [
        "HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n",
        "HTTP/1.0 200 OK\r\nContent-Length: 0\r\n\r\n",
    ] {
        let mut rig = asked("GET");
        rig.feed(head);
        let actions = rig.actions();
        assert_eq!(actions.last(), Some(&Action::Closed(Reason::Closed)), "{head}");
        assert!(!actions.contains(&Action::Idle));
        assert_eq!(failed(&actions), None);
    }
    let mut rig = asked("GET");
    rig.feed("HTTP/1.0 200 OK\r\nContent-Length: 0\r\nConnection: keep-alive\r\n\r\n");
    assert!(rig.actions().contains(&Action::Idle));
}

#[test]
fn early_error_response_is_delivered_and_closes_the_connection() {
    let mut rig = Rig::client();
    rig.ask("POST", &[("Host", "a")], false);
    rig.out();
    rig.feed("HTTP/1.1 413 No\r\nContent-Length: 0\r\n\r\n");
    let actions = rig.actions();
    assert_eq!(statuses(&actions), [413]);
    assert_eq!(actions.last(), Some(&Action::Closed(Reason::Closed)));
    assert_eq!(failed(&actions), None);
}

#[test]
fn connection_is_not_reused_if_expect_got_no_100_continue() {
    let refused = "HTTP/1.1 401 No\r\nContent-Length: 0\r\n\r\n";
    let [ask, hint] = ["HTTP/1.1 100 Continue\r\n\r\n", "HTTP/1.1 103 Hint\r\n\r\n"];
    for (before, idle) in [
        (String::new(), false),
        (hint.into(), false),
        (ask.into(), true),
        (ask.to_owned() + hint, true),
    ] {
        for last in [EMPTY, refused] {
            let mut rig = Rig::client();
            let fields = [("Host", "a"), ("Expect", "100-continue"), ("Content-Length", "5")];
            rig.ask("PUT", &fields, false);
            rig.body(b"hello", true);
            rig.out();
            rig.feed(before.clone() + last);
            let actions = rig.actions();
            assert_eq!(actions.contains(&Action::Idle), idle, "{before}{last}");
            assert_eq!(actions.contains(&Action::Closed(Reason::Closed)), !idle, "{before}{last}");
        }
    }
}

#[test]
fn data_or_eof_on_an_idle_connection_closes_it() {
    let mut rig = asked("GET");
    rig.feed(format!("{EMPTY}x"));
    let actions = rig.actions();
    assert_eq!(actions[1..], [Action::Idle, Action::Closed(Reason::BadResponse)]);
    assert!(!rig.machine.is_idle());
    let mut rig = Rig::client();
    rig.input(Input::Eof);
    assert_eq!(rig.actions(), [Action::Finish, Action::Closed(Reason::Closed)]);
}

#[test]
fn failure_reports_whether_the_service_may_have_received_the_request() {
    // No byte of the request was sent.
    let mut rig = Rig::client();
    rig.ask("GET", &[], true);
    rig.input(Input::Eof);
    assert_eq!(failed(&rig.actions()), Some((Reason::ConnectionLost, false)));
    // The request was sent on a new connection.
    for input in [Input::Eof, Input::Lost] {
        let mut rig = asked("GET");
        rig.input(input);
        assert_eq!(failed(&rig.actions()), Some((Reason::ConnectionLost, true)));
    }
    // The server closed an idle connection just as the client reused it.
    for input in [Input::Eof, Input::Lost] {
        let mut rig = reused();
        rig.input(input);
        assert_eq!(failed(&rig.actions()), Some((Reason::ConnectionLost, false)));
    }
    // The server had started to respond.
    let mut rig = reused();
    rig.feed("HTTP/1.1 2");
    rig.input(Input::Eof);
    assert_eq!(failed(&rig.actions()), Some((Reason::BadResponse, true)));
}

#[test]
fn response_that_arrives_before_the_request_is_sent_is_rejected() {
    let mut rig = asked("GET");
    rig.feed(EMPTY);
    rig.actions();
    rig.ask("POST", &[], true);
    rig.feed("HTTP/1.1 408 Request Timeout\r\nContent-Length: 0\r\n\r\n");
    let lost = Action::Failed { reason: Reason::ConnectionLost, started: false };
    assert_eq!(rig.actions(), [lost, Action::Closed(Reason::ConnectionLost)]);
}

#[test]
fn legacy_responses_are_parsed_as_leniently_as_in_browsers() {
    for (text, field, body) in [
        ("HTTP/1.0 200 OK\r\nA: b\r\nTransfer-Encoding: identity\r\n\r\nok", "b", "ok"),
        (
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nA: b\r\ntransfer-encoding: chunked\r\n\r\n\
             2\r\nok\r\n0\r\n\r\n",
            "b",
            "ok",
        ),
        (
            "HTTP/1.1 200 OK\r\nA: b\r\nTransfer-Encoding: chunked\r\n\r\n\
             1  \r\no\r\n0000000000000001\r\nk\r\n0\t\r\n\r\n",
            "b",
            "ok",
        ),
        ("HTTP/1.1 200 OK\nA: b\nContent-Length: 2\n\nok", "b", "ok"),
        ("HTTP/1.1 200 OK\r\nA \t: b\r\nContent-Length: 2\r\n\r\nok", "b", "ok"),
        ("HTTP/1.1 200 OK\r\nA: b\r\n \tc\n d\r\nContent-Length: 2\r\n\r\nok", "b c d", "ok"),
        (
            "HTTP/1.1 200 OK\r\nA: b\r\nContent-Length: 2, 2\r\nContent-Length: 2\r\n\r\nok",
            "b",
            "ok",
        ),
        (
            "HTTP/1.1 200 OK\r\nContent-Length: 9\r\nA: b\r\nTransfer-Encoding: chunked\r\n\r\n\
             2\r\nok\r\n0\r\n\r\n",
            "b",
            "ok",
        ),
    ] {
        let actions = lawful(text.as_bytes(), |pieces| {
            let mut rig = asked("GET");
            rig.input(Input::Credit(100));
            for piece in pieces {
                rig.feed(piece);
            }
            rig.actions()
        });
        let Action::Response { head, end: false } = &actions[0] else { panic!("{actions:?}") };
        assert_eq!(head.fields.get("a"), Some(field.as_bytes()), "{text}");
        assert!(head.fields.all("content-length").count() <= 1, "{head:?}");
        let mut came = String::new();
        for action in &actions {
            if let Action::Data { bytes, .. } = action {
                came.push_str(std::str::from_utf8(bytes).unwrap());
            }
        }
        assert_eq!(came, body, "{text}");
    }
}

#[test]
fn malformed_responses_fail_the_request() {
    for text in [
        "HTTP/2 200\r\n\r\n",
        "HTTP/1.1 20 OK\r\n\r\n",
        "HTTP/1.1 099 OK\r\n\r\n",
        "\r\n\r\nHTTP/1.1 200 OK\r\n\r\n",
        "\r\n\nHTTP/1.1 200 OK\r\n\r\n",
        "HTTP/1.1 200 OK\r\nA: \0\r\n\r\n",
        "HTTP/1.1 200 OK\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n",
        "HTTP/1.1 200 OK\r\n A: b\r\n\r\n",
        "HTTP/1.1 200 OK\r\nA: b\r\r\n c\r\n\r\n",
        "HTTP/1.1 200 OK\r\nContent-Length: -1\r\n\r\n",
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: gzip\r\n\r\n",
        "HTTP/1.0 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n",
        "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: x\r\n\r\n",
        "SSH-2.0-OpenSSH\r\n\r\n",
    ] {
        let actions = lawful(text.as_bytes(), |pieces| {
            let mut rig = asked("GET");
            for piece in pieces {
                rig.feed(piece);
            }
            rig.actions()
        });
        let lost = Action::Failed { reason: Reason::BadResponse, started: true };
        assert_eq!(actions, [lost, Action::Closed(Reason::BadResponse)], "{text}");
    }
    let mut rig = asked("GET");
    rig.feed(vec![b'x'; Limits::default().head_bytes + 1]);
    assert_eq!(failed(&rig.actions()), Some((Reason::BadResponse, true)));
}

#[test]
fn upgrade_switches_both_directions_to_raw_bytes() {
    let mut rig = Rig::client();
    let head = request("GET", "/", &[("Host", "a"), ("Upgrade", "x")]);
    rig.input(Input::Request { head, end: false, upgrade: true });
    let expected = "GET / HTTP/1.1\r\nHost: a\r\nUpgrade: x\r\nConnection: Upgrade\r\n\r\n";
    assert_eq!(rig.out(), expected);
    rig.feed("HTTP/1.1 101 S\r\nConnection: Upgrade\r\nUpgrade: x\r\n\r\nraw");
    assert_eq!(statuses(&rig.actions()), [101]);
    rig.input(Input::Credit(10));
    assert_eq!(rig.actions(), [Action::Data { bytes: data("raw"), end: false }]);
    rig.body(b"bye", true);
    assert_eq!(rig.out(), "bye");
    assert_eq!(rig.actions(), [Action::Finish, Action::Taken(3)]);
    rig.input(Input::Eof);
    let end = Action::Data { bytes: data(""), end: true };
    assert_eq!(rig.actions(), [end, Action::Closed(Reason::Closed)]);
}

#[test]
fn upgrade_to_a_protocol_that_was_not_offered_fails() {
    let offer = [("Host", "a"), ("Upgrade", "x/1, Y"), ("Upgrade", "z")];
    for (granted, switches) in [
        ("Upgrade: x\r\n", true),
        ("Upgrade: X/2, y\r\n", true),
        ("Upgrade: z\r\nUpgrade: y\r\n", true),
        ("Upgrade: w\r\n", false),
        ("Upgrade: x, w\r\n", false),
        ("Upgrade: xy\r\n", false),
        ("Upgrade: x\r\nUpgrade: w\r\n", false),
        ("Upgrade: \r\n", false),
        ("", false),
    ] {
        let text = format!("HTTP/1.1 101 S\r\nConnection: Upgrade\r\n{granted}\r\n");
        let actions = lawful(text.as_bytes(), |pieces| {
            let mut rig = Rig::client();
            let head = request("GET", "/", &offer);
            rig.input(Input::Request { head, end: false, upgrade: true });
            rig.out();
            for piece in pieces {
                rig.feed(piece);
            }
            rig.actions()
        });
        assert_eq!(statuses(&actions) == [101], switches, "{granted}");
        assert_eq!(failed(&actions).is_none(), switches, "{granted}");
    }
}

#[test]
fn declined_upgrade_is_an_ordinary_exchange() {
    let mut rig = Rig::client();
    let head = request("GET", "/", &[("Host", "a"), ("Upgrade", "x")]);
    rig.input(Input::Request { head, end: false, upgrade: true });
    rig.out();
    rig.feed(EMPTY);
    assert!(matches!(rig.actions()[..], [Action::Response { end: true, .. }, Action::Idle]));
}

#[test]
fn a_service_that_does_not_answer_or_read_times_out() {
    let limits = Limits::default();
    let mut rig = asked("GET");
    rig.wait(limits.response_timeout / 2);
    rig.feed("HTTP/1.1 100 Continue\r\n\r\n");
    rig.actions();
    rig.wait(limits.response_timeout / 2);
    assert_eq!(failed(&rig.actions()), Some((Reason::UpstreamTimeout, true)));

    let mut rig = Rig::client();
    rig.ask("GET", &[], true);
    rig.wait(limits.write_timeout);
    assert_eq!(failed(&rig.actions()), Some((Reason::WriteTimeout, false)));

    let mut rig = asked("GET");
    rig.feed("HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhel");
    assert_eq!(rig.machine.deadline(), None, "a started response has no deadline");
}

#[test]
fn abort_closes_the_connection_immediately() {
    let mut rig = asked("GET");
    rig.input(Input::Abort);
    assert_eq!(rig.actions(), [Action::Closed(Reason::Canceled)]);
    rig.feed(EMPTY);
    assert!(rig.actions().is_empty() && rig.machine.read_capacity() == 0);
}

#[test]
fn abort_after_a_complete_request_body_still_sends_the_last_chunk() {
    let mut rig = Rig::client();
    rig.ask("PUT", &[("Host", "a")], false);
    rig.body(b"hello", false);
    rig.out();
    rig.body(b"", true);
    rig.input(Input::Abort);
    assert_eq!(rig.actions(), [Action::Taken(5)]);
    assert_eq!(rig.out(), "0\r\n\r\n");
    assert_eq!(rig.actions(), [Action::Finish, Action::Closed(Reason::Closed)]);
}

#[test]
fn request_data_restarts_the_stall_timeout_of_the_response() {
    let span = Limits::default().stall_timeout;
    let mut rig = Rig::client();
    rig.ask("POST", &[("Host", "a")], false);
    rig.input(Input::Credit(10));
    rig.out();
    rig.feed("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n");
    for _ in 0..5 {
        rig.wait(span / 2);
        rig.input(Input::Data { bytes: data("more"), end: false });
        rig.out();
        assert_eq!(failed(&rig.actions()), None);
    }
    rig.wait(span);
    assert_eq!(failed(&rig.actions()), Some((Reason::BodyTimeout, true)));
}
