//! How HTTP/1 connections end on the server side: aborts, half-closes, resets, protocol upgrades
//! and drains.

use crate::http1::kit::{Rig, data, lawful};
use pico_core::Reason;
use pico_core::http1::server::{Action, Input, Machine};
use std::time::Duration;

const GET: &str = "GET / HTTP/1.1\r\nHost: a\r\n\r\n";
const POST: &str = "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\n\r\n";
const UPGRADE: &str =
    "GET / HTTP/1.1\r\nHost: a\r\nConnection: keep-alive, Upgrade\r\nUpgrade: websocket\r\n\r\n";

/// Creates a connection that has received `text`, and discards the resulting actions.
fn after(text: &str) -> Rig<Machine> {
    let mut rig = Rig::server();
    rig.feed(text);
    rig.actions();
    rig
}

#[test]
fn abort_of_a_chunked_response_flushes_queued_data_and_sends_fin() {
    let mut rig = after(GET);
    rig.respond(200, &[], false);
    rig.body(b"hello", false);
    rig.input(Input::Abort);
    assert_eq!(rig.actions(), [Action::Finish]);
    let out = rig.out();
    assert!(out.ends_with("5\r\nhello\r\n"), "{out}");
    rig.input(Input::Eof);
    assert_eq!(rig.actions().last(), Some(&Action::Closed(Reason::Canceled)));
}

#[test]
fn abort_of_a_close_delimited_response_closes_without_fin() {
    let mut rig = after("GET / HTTP/1.0\r\n\r\n");
    rig.respond(200, &[], false);
    rig.body(b"hello", false);
    rig.input(Input::Abort);
    assert_eq!(rig.actions(), [Action::Closed(Reason::Canceled)]);
    assert!(rig.machine.outbox().is_empty());
    rig.feed(GET);
    rig.input(Input::Eof);
    assert!(rig.actions().is_empty());
    assert_eq!(rig.machine.read_capacity(), 0);
}

#[test]
fn no_action_is_emitted_after_the_connection_closes() {
    let mut rig = after("HEAD / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nxZZ");
    rig.respond(200, &[], false);
    rig.body(b"hello", false);
    // Credit makes the server parse on, so it finds the error after the first chunk while the
    // response is still queued.
    rig.input(Input::Credit(10));
    assert_eq!(rig.actions().last(), Some(&Action::Closed(Reason::BadFraming)));
}

#[test]
fn abort_cancels_a_pending_fin_if_queued_data_is_dropped() {
    let mut rig = after(UPGRADE);
    rig.respond(101, &[("Upgrade", "websocket")], false);
    rig.out();
    rig.body(b"hello", true);
    rig.input(Input::Abort);
    assert_eq!(rig.actions(), [Action::Closed(Reason::Canceled)]);
}

#[test]
fn fin_during_the_request_body_cancels_the_request() {
    let mut rig = after(POST);
    rig.feed("hel");
    rig.input(Input::Eof);
    assert!(rig.actions().is_empty(), "the received data must be delivered first");
    rig.input(Input::Credit(10));
    let expected = [
        Action::Data { bytes: data("hel"), end: false },
        Action::Canceled(Reason::Canceled),
        Action::Finish,
        Action::Closed(Reason::ConnectionLost),
    ];
    assert_eq!(rig.actions(), expected);
}

/// Feeds `pieces` and a FIN to a server, and calls `answer` after each request head. Returns the
/// text written and the actions that ended the connection.
fn until_fin(pieces: &[&[u8]], answer: &dyn Fn(&mut Rig<Machine>)) -> (String, Vec<Action>) {
    let mut rig = Rig::server();
    let (mut out, mut last) = (String::new(), Vec::new());
    let mut serve = |rig: &mut Rig<Machine>| {
        loop {
            rig.input(Input::Credit(100));
            let actions = rig.actions();
            let asked = actions.iter().any(|a| matches!(a, Action::Request(_)));
            let kept = actions.into_iter().filter(|a| match a {
                Action::Canceled(_) | Action::Finish | Action::Closed(_) => true,
                Action::Request(_)
                | Action::Malformed(_)
                | Action::Data { .. }
                | Action::Trailers(_)
                | Action::Taken(_)
                | Action::Finished => false,
            });
            last.extend(kept);
            if asked {
                answer(rig);
            }
            let more = rig.out();
            if more.is_empty() && !asked {
                return;
            }
            out += &more;
        }
    };
    for piece in pieces {
        rig.feed(piece);
        serve(&mut rig);
    }
    rig.input(Input::Eof);
    serve(&mut rig);
    (out, last)
}

/// Responds to the first request on a connection. Later requests stay unanswered.
fn answer_the_first(rig: &mut Rig<Machine>) {
    rig.respond(200, &[("X-First", "1")], true);
}

#[test]
fn fin_during_a_pipelined_request_leaves_earlier_responses_intact() {
    let whole = "HTTP/1.1 200 OK\r\nX-First: 1\r\nContent-Length: 0\r\n\r\n";
    let parting = |reason| [Action::Finish, Action::Closed(reason)];
    for rest in ["POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\n\r\nhel", "POST / HT"] {
        let text = GET.to_owned() + rest;
        let told = lawful(text.as_bytes(), |pieces| {
            let first = std::cell::Cell::new(true);
            until_fin(pieces, &|rig| {
                if first.replace(false) {
                    answer_the_first(rig);
                }
            })
        });
        let body = rest.ends_with("hel");
        let canceled = body.then_some(Action::Canceled(Reason::Canceled));
        let end: Vec<_> = canceled.into_iter().chain(parting(Reason::ConnectionLost)).collect();
        assert_eq!(told, (whole.into(), end), "{rest:?}");
    }
    // A queued interim response is useless to a client that has gone, so dropping it is not a
    // truncation.
    let mut rig = after(POST);
    rig.input(Input::Credit(10));
    rig.respond(103, &[], false);
    rig.input(Input::Eof);
    let [finish, closed] = parting(Reason::ConnectionLost);
    assert_eq!(rig.actions(), [Action::Canceled(Reason::Canceled), finish, closed]);
    assert!(!rig.machine.was_truncated());
}

/// A client may stop sending its body when it sees an early response (RFC 9112, section 9.5).
#[test]
fn client_that_stops_uploading_at_an_early_response_gets_the_whole_response() {
    let text = POST.to_owned() + "hel";
    let answer = |rig: &mut Rig<Machine>| rig.respond(413, &[], false);
    let (head, last) = lawful(text.as_bytes(), |pieces| until_fin(pieces, &answer));
    assert!(head.starts_with("HTTP/1.1 413 ") && head.ends_with("\r\n\r\n"), "{head}");
    assert!(last.is_empty(), "the response must continue: {last:?}");

    let begun = || {
        let mut rig = after(&text);
        rig.input(Input::Credit(10));
        rig.respond(413, &[], false);
        rig.input(Input::Eof);
        rig.actions();
        rig
    };
    let mut rig = begun();
    rig.body(b"too large", true);
    assert!(rig.out().ends_with("\r\n9\r\ntoo large\r\n0\r\n\r\n"));
    let end = [Action::Taken(9), Action::Finish, Action::Closed(Reason::Closed)];
    let actions = rig.actions();
    assert!(end.iter().all(|action| actions.contains(action)), "{actions:?}");

    let mut rig = begun();
    rig.out();
    rig.wait(Duration::from_secs(1));
    let gone = [
        Action::Canceled(Reason::Canceled),
        Action::Finish,
        Action::Closed(Reason::ConnectionLost),
    ];
    assert_eq!(rig.actions(), gone, "a stalled response must be canceled");
}

#[test]
fn half_closed_client_may_read_a_complete_response_slowly() {
    let mut rig = after(GET);
    rig.input(Input::Eof);
    rig.respond(200, &[("Content-Length", "2")], false);
    rig.body(b"ok", true);
    rig.wait(Duration::from_secs(5));
    assert_eq!(rig.actions(), [Action::Finish]);
    assert!(rig.out().ends_with("ok"));
    assert_eq!(rig.actions().last(), Some(&Action::Closed(Reason::Closed)));
}

/// Without a FIN from the server, the driver would reset the connection, and the client would lose
/// any data that it has not received yet.
#[test]
fn client_fin_is_answered_with_fin_once_the_last_response_is_sent() {
    for (rest, reason) in
        [("", Reason::Closed), ("\r\n", Reason::Closed), ("GET / HT", Reason::ConnectionLost)]
    {
        let parting = [Action::Finish, Action::Closed(reason)];
        let mut rig = after(GET);
        rig.feed(rest);
        rig.respond(200, &[], true);
        rig.input(Input::Eof);
        assert!(rig.actions().is_empty(), "the response is still queued");
        assert!(!rig.out().is_empty());
        let [finish, closed] = parting;
        assert_eq!(rig.actions(), [Action::Finished, finish, closed], "{rest:?}");
        let parting = [Action::Finish, Action::Closed(reason)];
        let mut rig = after(GET);
        rig.respond(200, &[], true);
        rig.out();
        rig.actions();
        rig.feed(rest);
        rig.input(Input::Eof);
        assert_eq!(rig.actions(), parting, "{rest:?}");
    }
}

#[test]
fn fin_during_the_request_head_closes_without_a_response() {
    for text in ["", "\r\n", "GET / HT"] {
        let mut rig = after(text);
        rig.input(Input::Eof);
        assert!(matches!(rig.actions()[..], [Action::Finish, Action::Closed(_)]));
        assert!(rig.machine.outbox().is_empty());
    }
}

#[test]
fn after_client_fin_an_active_response_continues_and_a_stalled_one_is_canceled() {
    let mut rig = after(GET);
    rig.input(Input::Eof);
    rig.wait(Duration::from_millis(900));
    rig.respond(200, &[], false);
    for _ in 0..5 {
        rig.wait(Duration::from_millis(900));
        rig.body(b"x", false);
        rig.out();
    }
    let taken = rig.actions().into_iter().all(|a| matches!(a, Action::Taken(1)));
    assert!(taken);
    rig.wait(Duration::from_secs(1));
    let gone = [
        Action::Canceled(Reason::Canceled),
        Action::Finish,
        Action::Closed(Reason::ConnectionLost),
    ];
    assert_eq!(rig.actions(), gone);
}

#[test]
fn half_closed_client_may_read_a_streaming_response_slowly() {
    let mut rig = after(GET);
    rig.input(Input::Eof);
    rig.respond(200, &[], false);
    rig.body(b"slow", false);
    rig.wait(Duration::from_mins(1));
    rig.out();
    assert_eq!(rig.actions(), [Action::Taken(4)]);
}

#[test]
fn a_complete_response_after_a_fin_closes_the_connection() {
    let mut rig = after(GET);
    rig.input(Input::Eof);
    rig.respond(200, &[], true);
    assert!(rig.out().contains("Connection: close"));
    let expected = [Action::Finish, Action::Finished, Action::Closed(Reason::Closed)];
    assert_eq!(rig.actions(), expected);
}

#[test]
fn lost_connection_cancels_the_request_in_flight() {
    let mut rig = after(GET);
    rig.input(Input::Lost);
    let gone = [Action::Canceled(Reason::Canceled), Action::Closed(Reason::ConnectionLost)];
    assert_eq!(rig.actions(), gone);
    let mut rig = Rig::server();
    rig.input(Input::Lost);
    assert_eq!(rig.actions(), [Action::Closed(Reason::ConnectionLost)]);
}

#[test]
fn upgrade_switches_both_directions_to_raw_bytes() {
    let mut rig = Rig::server();
    rig.feed(format!("{UPGRADE}raw"));
    let [Action::Request(request)] = &rig.actions()[..] else { panic!("expected one request") };
    assert!(request.upgrade && !request.end);
    rig.respond(101, &[("Upgrade", "websocket")], false);
    let expected = "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\n\
                    Connection: Upgrade\r\n\r\n";
    assert_eq!(rig.out(), expected);
    rig.input(Input::Credit(10));
    assert_eq!(rig.actions(), [Action::Data { bytes: data("raw"), end: false }]);
    rig.body(b"back", false);
    assert_eq!(rig.out(), "back");
    rig.input(Input::Eof);
    let end = Action::Data { bytes: data(""), end: true };
    assert_eq!(rig.actions(), [Action::Taken(4), end]);
    rig.body(b"bye", true);
    assert_eq!(rig.out(), "bye");
    let expected = [Action::Finish, Action::Taken(3), Action::Closed(Reason::Closed)];
    assert_eq!(rig.actions(), expected);
}

#[test]
fn fin_received_before_the_upgrade_is_delivered_after_the_early_data() {
    let mut rig = after(UPGRADE);
    rig.feed("raw");
    rig.input(Input::Eof);
    rig.respond(101, &[("Upgrade", "websocket")], false);
    rig.out();
    assert!(rig.actions().is_empty());
    rig.input(Input::Credit(2));
    assert_eq!(rig.actions(), [Action::Data { bytes: data("ra"), end: false }]);
    rig.input(Input::Credit(10));
    assert_eq!(rig.actions(), [Action::Data { bytes: data("w"), end: true }]);
}

#[test]
fn bytes_after_an_upgrade_request_are_handed_over_with_the_connection() {
    let mut rig = after(&format!("{UPGRADE}raw"));
    rig.respond(101, &[("Upgrade", "websocket")], false);
    let (input, outbox) = rig.machine.into_raw();
    assert_eq!(&input[..], b"raw");
    assert!(!outbox.is_empty());
}

#[test]
fn an_upgrade_that_is_declined_is_an_ordinary_request() {
    let mut rig = after(&format!("{UPGRADE}{GET}"));
    rig.respond(200, &[], true);
    rig.out();
    assert!(matches!(rig.actions()[..], [Action::Finished, Action::Request(_)]));
}

#[test]
fn invalid_or_unsupported_upgrade_is_treated_as_an_ordinary_request() {
    for text in [
        "GET / HTTP/1.0\r\nConnection: upgrade\r\nUpgrade: x\r\n\r\n",
        "GET / HTTP/1.1\r\nHost: a\r\nUpgrade: x\r\n\r\n",
        "GET / HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\n\r\n",
        "POST / HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: x\r\n\
         Transfer-Encoding: chunked\r\n\r\n",
        "POST / HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: x\r\n\
         Content-Length: 65537\r\n\r\n",
        "GET / HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: h2c\r\n\r\n",
        "GET / HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: x, H2C\r\n\r\n",
        "GET / HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: x\r\nUpgrade: h2c/\r\n\r\n",
    ] {
        let mut rig = Rig::server();
        rig.feed(text);
        let [Action::Request(request)] = &rig.actions()[..] else { panic!("{text}") };
        assert!(!request.upgrade, "{text}");
    }
}

#[test]
fn upgraded_protocol_starts_after_the_request_body() {
    let mut rig = after(
        "POST / HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: tcp\r\n\
         Content-Length: 2\r\n\r\n{}early",
    );
    rig.input(Input::Credit(100));
    let data = |text: &str, end| Action::Data { bytes: text.into(), end };
    assert_eq!(rig.actions(), [data("{}", false)]);
    rig.respond(101, &[("Upgrade", "tcp")], false);
    assert_eq!(rig.actions(), [data("early", false)]);
}

#[test]
fn unsolicited_101_response_cancels_the_request() {
    let mut rig = after(GET);
    rig.respond(101, &[("Upgrade", "x")], false);
    let gone = [Action::Canceled(Reason::BadResponse), Action::Closed(Reason::BadResponse)];
    assert_eq!(rig.actions(), gone);
}

#[test]
fn drain_finishes_the_request_in_flight() {
    let mut rig = after(GET);
    rig.input(Input::Drain);
    rig.respond(200, &[], true);
    assert!(rig.out().contains("Connection: close"));
    assert_eq!(rig.actions(), [Action::Finish, Action::Finished]);
    rig.input(Input::Eof);
    assert_eq!(rig.actions(), [Action::Closed(Reason::Closed)]);
}

#[test]
fn drain_answers_a_request_sent_before_connection_close_was_announced() {
    for part in [GET, "G", "\r\nG"] {
        let mut rig = after(&format!("{GET}{part}"));
        rig.respond(200, &[], false);
        rig.input(Input::Drain);
        rig.body(b"", true);
        assert!(!rig.out().contains("Connection: close"));
        rig.feed(GET.strip_prefix(part.trim_start()).unwrap());
        let actions = rig.actions();
        assert!(matches!(actions[..], [Action::Finished, Action::Request(_)]), "{actions:?}");
        rig.feed(GET);
        rig.respond(200, &[], true);
        assert!(rig.out().contains("Connection: close"));
        assert_eq!(rig.actions(), [Action::Finish, Action::Finished]);
    }
    let mut rig = after(&format!("{GET}\r\n"));
    rig.respond(200, &[], false);
    rig.input(Input::Drain);
    rig.body(b"", true);
    rig.out();
    assert_eq!(rig.actions(), [Action::Finished, Action::Finish]);
}

#[test]
fn drain_closes_idle_connections_but_lets_new_ones_send_a_request() {
    let mut rig = after(GET);
    rig.respond(200, &[], true);
    rig.out();
    rig.actions();
    rig.input(Input::Drain);
    assert_eq!(rig.actions(), [Action::Finish]);
    rig.wait(Duration::from_secs(2));
    assert_eq!(rig.actions(), [Action::Closed(Reason::Closed)]);

    let mut rig = Rig::server();
    rig.input(Input::Drain);
    rig.feed(GET);
    assert!(matches!(rig.actions()[..], [Action::Request(_)]));
    let mut rig = Rig::server();
    rig.input(Input::Drain);
    rig.wait(Duration::from_secs(2));
    assert_eq!(rig.actions(), [Action::Finish, Action::Closed(Reason::Draining)]);
}

#[test]
fn unauthenticated_fin_cancels_only_an_incomplete_request() {
    let mut rig = after(GET);
    rig.input(Input::Truncated);
    assert_eq!(rig.actions(), []);
    rig.respond(200, &[("Content-Length", "0")], true);
    assert!(rig.out().starts_with("HTTP/1.1 200 "), "the request must get a response");
    let mut rig = after(&format!("{POST}hel"));
    rig.input(Input::Credit(10));
    rig.input(Input::Truncated);
    assert!(rig.actions().contains(&Action::Canceled(Reason::Canceled)));
}

#[test]
fn fin_without_tls_close_notify_aborts_an_upgraded_connection() {
    let mut rig = after(UPGRADE);
    rig.respond(101, &[("Upgrade", "websocket")], false);
    rig.out();
    rig.actions();
    rig.input(Input::Truncated);
    let ends = [Action::Canceled(Reason::Canceled), Action::Closed(Reason::ConnectionLost)];
    assert_eq!(rig.actions(), ends);
    // The unauthenticated FIN may also arrive before the service accepts the upgrade.
    let mut rig = after(UPGRADE);
    rig.input(Input::Truncated);
    assert_eq!(rig.actions(), []);
    rig.respond(101, &[("Upgrade", "websocket")], false);
    assert_eq!(rig.actions(), ends);
    // If the server's direction has already ended, the unauthenticated FIN counts as a normal end.
    let mut rig = after(UPGRADE);
    rig.input(Input::Credit(10));
    rig.respond(101, &[("Upgrade", "websocket")], false);
    rig.body(b"", true);
    rig.out();
    rig.actions();
    rig.input(Input::Truncated);
    let ends = [Action::Data { bytes: data(""), end: true }, Action::Closed(Reason::Closed)];
    assert_eq!(rig.actions(), ends);
}

#[test]
fn ntlm_handshake_may_finish_before_the_connection_is_retired() {
    let mut rig = after(GET);
    rig.input(Input::Last);
    rig.respond(401, &[("WWW-Authenticate", "NTLM TlRMTVNTUAAC")], true);
    assert!(!rig.out().contains("close"));
    rig.feed(GET);
    rig.respond(200, &[], true);
    assert!(rig.out().contains("Connection: close\r\n"));
}
