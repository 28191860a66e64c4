//! The server side of HTTP/1 connections, with one test per rule.

use crate::http1::kit::{Rig, data, fields, response};
use pico_core::http1::client;
use pico_core::http1::server::{Action, Input, Machine};
use pico_core::{Limits, Machine as _, Reason};
use std::time::Duration;

const GET: &str = "GET / HTTP/1.1\r\nHost: a\r\n\r\n";
const POST: &str = "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\n\r\n";
const OLD: &str = "GET / HTTP/1.0\r\n\r\n";

fn malformed(actions: &[Action]) -> Option<Reason> {
    actions.iter().find_map(|a| if let Action::Malformed(r) = a { Some(*r) } else { None })
}

fn closed(actions: &[Action]) -> Option<Reason> {
    actions.iter().find_map(|a| if let Action::Closed(r) = a { Some(*r) } else { None })
}

/// Creates a connection that has received `text`, and discards the resulting actions.
fn after(text: &str) -> Rig<Machine> {
    let mut rig = Rig::server();
    rig.feed(text);
    rig.actions();
    rig
}

#[test]
fn parsed_request_keeps_its_target_and_header_names() {
    let mut rig = Rig::server();
    rig.feed(b"GET /a?b HTTP/1.1\r\nHost: x\r\nX-Odd:  v \t\r\nx-odd: \xe4\r\n\r\n");
    let [Action::Request(request)] = &rig.actions()[..] else { panic!("expected one request") };
    assert_eq!(request.head.target(), b"/a?b");
    assert!(request.end && !request.upgrade);
    let names: Vec<_> = request.head.fields.iter().map(|(n, _)| n.to_vec()).collect();
    assert_eq!(names, [&b"Host"[..], b"X-Odd", b"x-odd"]);
    assert_eq!(request.head.fields.get("x-odd"), Some(&b"v"[..]));
}

#[test]
fn one_empty_line_before_a_request_is_skipped() {
    let mut rig = Rig::server();
    rig.feed(format!("\r\n{GET}"));
    assert!(matches!(rig.actions()[..], [Action::Request(_)]));
    let mut rig = Rig::server();
    rig.feed(format!("\r\n\r\n{GET}"));
    assert_eq!(malformed(&rig.actions()), Some(Reason::BadRequest));
}

#[test]
fn pipelined_requests_are_answered_in_order() {
    let mut rig = Rig::server();
    rig.feed(format!("{GET}{POST}hello{GET}"));
    assert!(matches!(rig.actions()[..], [Action::Request(_)]));
    rig.respond(200, &[], true);
    assert_eq!(rig.out(), "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n");
    let actions = rig.actions();
    assert!(matches!(actions[..], [Action::Finished, Action::Request(_)]), "{actions:?}");
    rig.input(Input::Credit(100));
    assert_eq!(rig.actions(), [Action::Data { bytes: data("hello"), end: true }]);
    rig.respond(200, &[("content-length", "2")], false);
    rig.body(b"ok", true);
    rig.out();
    let actions = rig.actions();
    let [Action::Taken(2), Action::Finished, Action::Request(_)] = actions[..] else {
        panic!("{actions:?}")
    };
}

#[test]
fn pipelined_input_is_bounded() {
    let mut rig = after(GET);
    while rig.machine.read_capacity() > 0 {
        rig.feed(GET.repeat(100));
    }
    assert!(rig.actions().is_empty());
}

#[test]
fn request_body_is_delivered_only_with_flow_control_credit() {
    let mut rig = after(&format!("{POST}hello"));
    assert_eq!(rig.machine.read_capacity(), 0);
    rig.input(Input::Credit(2));
    assert_eq!(rig.actions(), [Action::Data { bytes: data("he"), end: false }]);
    rig.input(Input::Credit(3));
    assert_eq!(rig.actions(), [Action::Data { bytes: data("llo"), end: true }]);
    assert!(rig.machine.read_capacity() > 0, "the server must keep reading to detect a FIN");
}

#[test]
fn chunked_body_and_trailers_are_decoded() {
    let mut rig = after("POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n");
    rig.input(Input::Credit(100));
    rig.feed("5;a=\"b\"\r\nhello\r\n1\r\n!\r\n0\r\nX-Sum: 1\r\nContent-Length: 3\r\n\r\n");
    let trailers = Action::Trailers(fields(&[("X-Sum", "1")]));
    assert_eq!(rig.actions(), [Action::Data { bytes: data("hello!"), end: false }, trailers]);
}

#[test]
fn trailers_named_in_connection_are_removed() {
    let hop = "Connection: x-hop, close\r\nTransfer-Encoding: chunked\r\n\r\n";
    let mut rig = after(&format!("POST / HTTP/1.1\r\nHost: a\r\n{hop}"));
    rig.feed("0\r\nX-Hop: 1\r\nClose: 1\r\nX-T: 1\r\n\r\n");
    let trailers = fields(&[("Close", "1"), ("X-T", "1")]);
    assert_eq!(rig.actions(), [Action::Trailers(trailers)]);
}

#[test]
fn a_response_without_a_length_is_chunked() {
    let mut rig = after(GET);
    rig.respond(200, &[("X-A", "b")], false);
    rig.body(b"hello", false);
    let list = [("X-Sum", "1"), ("Content-Length", "9"), ("Host", "b"), ("X-Pico-A", "b")];
    rig.input(Input::Trailers(fields(&list)));
    let expected = "HTTP/1.1 200 OK\r\nX-A: b\r\nTransfer-Encoding: chunked\r\n\r\n\
                    5\r\nhello\r\n0\r\nX-Sum: 1\r\n\r\n";
    assert_eq!(rig.out(), expected);
    assert_eq!(rig.actions(), [Action::Taken(5), Action::Finished]);
    assert!(rig.machine.is_idle());
}

#[test]
fn queued_tiny_writes_are_coalesced_into_one_chunk() {
    let body: Vec<u8> = (0..10_000).map(|n: u32| b'a' + u8::try_from(n % 26).unwrap()).collect();
    for (size, taken) in [(1, 0), (1, 1), (1, 7), (15, 0), (16, 3), (255, 0), (700, 0), (1025, 0)] {
        let mut rig = after(GET);
        rig.respond(200, &[], false);
        let head = rig.out();
        let mut wire = Vec::new();
        for (at, piece) in body.chunks(size).enumerate() {
            rig.body(piece, false);
            let waits = rig.machine.outbox().len();
            if at % 100 == 99 && taken > 0 {
                let bytes: Vec<u8> =
                    rig.machine.outbox().pieces().flatten().copied().take(taken).collect();
                rig.input(Input::Sent(taken));
                wire.extend(bytes);
                assert_eq!(rig.machine.outbox().len(), waits - taken);
            }
        }
        assert!(wire.len() + rig.machine.outbox().len() < body.len() * 21 / 20, "{size}");
        rig.body(b"", true);
        wire.extend(rig.out().into_bytes());
        assert!(rig.actions().contains(&Action::Finished));

        let mut client = Rig::client();
        client.ask("GET", &[("Host", "a")], true);
        client.out();
        client.feed(head);
        client.input(client::Input::Credit(1 << 20));
        client.feed(wire);
        let read = client.actions().into_iter().filter_map(|action| {
            if let client::Action::Data { bytes, .. } = action { Some(bytes) } else { None }
        });
        assert_eq!(read.flatten().collect::<Vec<u8>>(), body, "{size} {taken}");
    }
}

#[test]
fn http_1_0_client_gets_no_chunked_encoding_or_interim_responses() {
    let mut rig = after(OLD);
    rig.respond(103, &[], false);
    rig.respond(200, &[], false);
    rig.body(b"hello", true);
    assert_eq!(rig.out(), "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\nhello");
    assert_eq!(rig.actions(), [Action::Finish, Action::Taken(5), Action::Finished]);
    rig.input(Input::Eof);
    assert_eq!(rig.actions(), [Action::Closed(Reason::Closed)]);
}

#[test]
fn http_1_0_client_may_request_keep_alive() {
    let mut rig = after("GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n");
    rig.respond(200, &[], true);
    let expected = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: keep-alive\r\n\r\n";
    assert_eq!(rig.out(), expected);
    assert_eq!(rig.actions(), [Action::Finished]);
}

#[test]
fn interim_responses_pass_and_do_not_end_the_exchange() {
    let mut rig = after(GET);
    rig.respond(103, &[("Link", "</a>"), ("Content-Length", "4")], false);
    assert_eq!(rig.out(), "HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n");
    assert!(rig.actions().is_empty());
    rig.respond(204, &[("Content-Length", "4")], true);
    assert_eq!(rig.out(), "HTTP/1.1 204 No Content\r\n\r\n");
    assert_eq!(rig.actions(), [Action::Finished]);
}

#[test]
fn responses_to_head_and_204_and_304_have_no_body() {
    for (method, status) in [("HEAD", 200), ("GET", 204), ("GET", 304)] {
        let mut rig = after(&format!("{method} / HTTP/1.1\r\nHost: a\r\n\r\n"));
        rig.respond(status, &[], false);
        rig.body(b"hello", true);
        let out = rig.out();
        assert!(out.ends_with("\r\n\r\n") && !out.contains("hello"), "{out}");
        assert!(!out.contains("Transfer-Encoding"), "{out}");
        assert_eq!(rig.actions(), [Action::Taken(5), Action::Finished]);
    }
}

#[test]
fn response_to_head_keeps_its_content_length() {
    let mut rig = after("HEAD / HTTP/1.1\r\nHost: a\r\n\r\n");
    rig.respond(200, &[("Content-Length", "12")], true);
    assert_eq!(rig.out(), "HTTP/1.1 200 OK\r\nContent-Length: 12\r\n\r\n");
    assert_eq!(rig.actions(), [Action::Finished]);
}

#[test]
fn early_response_ends_with_a_lingering_close() {
    let mut rig = after(POST);
    rig.respond(413, &[], false);
    rig.body(b"no", true);
    assert!(rig.out().contains("Connection: close\r\n"));
    assert_eq!(rig.actions(), [Action::Finish, Action::Taken(2)]);
    // The server keeps reading while the client sends, because some clients read the response only
    // after their upload.
    for _ in 0..3 {
        rig.wait(Limits::default().discard_timeout / 4);
        rig.feed("hel");
        assert!(rig.machine.read_capacity() > 1000 && rig.actions().is_empty());
    }
    rig.wait(Limits::default().discard_timeout / 4);
    assert_eq!(rig.actions(), [Action::Closed(Reason::Closed)]);
    assert_eq!(rig.machine.deadline(), None);
}

#[test]
fn lingering_close_ends_on_fin_or_timeout() {
    for flood in [false, true] {
        let mut rig = after(POST);
        rig.respond(413, &[], true);
        rig.out();
        rig.actions();
        if flood {
            for _ in 0..Limits::default().discard_timeout.as_secs() {
                rig.feed(vec![b'x'; 100_000]);
                rig.wait(Duration::from_secs(1));
            }
        } else {
            rig.input(Input::Eof);
        }
        assert_eq!(rig.actions(), [Action::Closed(Reason::Closed)]);
    }
}

#[test]
fn malformed_request_gets_400_and_the_connection_closes() {
    let mut rig = Rig::server();
    rig.feed(format!("GET / HTTP/1.1\nHost: a\n\n{GET}"));
    assert_eq!(rig.actions(), [Action::Malformed(Reason::BadRequest)]);
    rig.feed(GET);
    rig.respond(400, &[("content-length", "3")], false);
    rig.body(b"bad", true);
    let out = rig.out();
    assert!(out.contains("Connection: close\r\n") && out.ends_with("\r\n\r\nbad"), "{out}");
    assert_eq!(rig.actions(), [Action::Finish, Action::Taken(3)]);
    rig.wait(Duration::from_secs(2));
    assert_eq!(rig.actions(), [Action::Closed(Reason::Closed)]);
}

#[test]
fn malformed_chunk_gets_400_or_cancels_a_started_response() {
    let head = "POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n";
    let mut rig = after(head);
    rig.feed("5\nhello");
    assert_eq!(rig.actions(), [Action::Malformed(Reason::BadFraming)]);
    rig.respond(400, &[], true);
    assert!(rig.out().starts_with("HTTP/1.1 400"));

    let mut rig = after(head);
    rig.respond(200, &[], false);
    rig.feed("x");
    rig.feed("\r\n");
    assert_eq!(rig.actions(), [Action::Canceled(Reason::BadFraming), Action::Finish]);
    rig.out();
    rig.input(Input::Eof);
    assert_eq!(rig.actions(), [Action::Closed(Reason::BadFraming)]);
}

#[test]
fn timeout_before_a_request_closes_without_a_response() {
    let limits = Limits::default();
    let mut rig = Rig::server();
    assert_eq!(rig.machine.deadline(), Some(rig.now + limits.head_timeout));
    rig.wait(limits.head_timeout);
    assert_eq!(rig.actions(), [Action::Finish, Action::Closed(Reason::HeadTimeout)]);

    let mut rig = after(GET);
    rig.respond(200, &[], true);
    rig.out();
    rig.actions();
    rig.feed("\r\n");
    assert_eq!(rig.machine.deadline(), Some(rig.now + limits.idle_timeout));
    rig.wait(limits.idle_timeout);
    assert_eq!(rig.actions(), [Action::Finish, Action::Closed(Reason::IdleTimeout)]);
}

#[test]
fn incomplete_request_head_times_out_with_an_error_response() {
    let limits = Limits::default();
    let mut rig = Rig::server();
    rig.wait(limits.head_timeout / 2);
    rig.feed("GET /");
    rig.wait(limits.head_timeout / 2);
    assert_eq!(rig.actions(), [Action::Malformed(Reason::HeadTimeout)]);

    let mut rig = after(GET);
    rig.respond(200, &[], true);
    rig.out();
    rig.actions();
    rig.wait(limits.head_timeout * 2);
    rig.feed("G");
    rig.wait(limits.head_timeout / 2);
    rig.feed("E");
    rig.wait(limits.head_timeout / 2);
    assert_eq!(rig.actions(), [Action::Malformed(Reason::HeadTimeout)]);
}

#[test]
fn a_stalled_body_times_out_only_while_there_is_credit() {
    let span = Limits::default().body_timeout;
    let mut rig = after(POST);
    rig.wait(span * 2);
    rig.input(Input::Credit(10));
    rig.wait(span / 2);
    rig.feed("he");
    rig.wait(span / 2);
    assert_eq!(rig.actions(), [Action::Data { bytes: data("he"), end: false }]);
    rig.wait(span / 2);
    assert_eq!(rig.actions(), [Action::Malformed(Reason::BodyTimeout)]);

    let mut rig = after(POST);
    rig.input(Input::Credit(10));
    rig.respond(200, &[], false);
    rig.out();
    rig.wait(span);
    assert_eq!(rig.actions(), [Action::Canceled(Reason::BodyTimeout), Action::Finish]);
    rig.wait(Limits::default().linger_timeout);
    assert_eq!(rig.actions(), [Action::Closed(Reason::BodyTimeout)]);
}

#[test]
fn response_data_restarts_the_timeout_of_an_idle_request_body() {
    let span = Limits::default().body_timeout;
    let mut rig = after(POST);
    rig.input(Input::Credit(10));
    rig.respond(200, &[], false);
    for _ in 0..5 {
        rig.wait(span / 2);
        rig.input(Input::Data { bytes: data("news"), end: false });
        rig.out();
        assert_eq!(rig.actions(), [Action::Taken(4)]);
    }
    rig.wait(span);
    assert_eq!(rig.actions()[0], Action::Canceled(Reason::BodyTimeout));
}

#[test]
fn body_timeout_is_paused_while_the_client_awaits_100_continue() {
    let span = Limits::default().body_timeout;
    let expecting = POST.replace("\r\n\r\n", "\r\nExpect: 100-Continue\r\n\r\n");
    let waits = |text: &str, before: &dyn Fn(&mut Rig<Machine>)| {
        let mut rig = after(text);
        rig.input(Input::Credit(10));
        before(&mut rig);
        rig.out();
        rig.actions();
        rig.wait(span);
        rig.actions().is_empty()
    };
    assert!(waits(&expecting, &|_| {}));
    assert!(waits(&expecting, &|rig| rig.respond(103, &[], false)));
    assert!(
        !waits(&expecting, &|rig| rig.respond(100, &[], false)),
        "100 Continue starts the body timeout"
    );
    assert!(!waits(&expecting, &|rig| rig.feed("h")), "body data starts the body timeout");
    assert!(!waits(POST, &|_| {}));
    let old = expecting.replace("HTTP/1.1", "HTTP/1.0");
    assert!(!waits(&old, &|_| {}), "Expect is ignored in HTTP/1.0");
}

#[test]
fn wait_for_100_continue_is_bounded() {
    let ages = Duration::from_hours(24 * 365 * 100);
    let expecting = POST.replace("\r\n\r\n", "\r\nExpect: 100-continue\r\n\r\n");
    for (response, patience) in [
        (Limits::default().response_timeout, Limits::default().response_timeout),
        (ages, Limits::default().idle_timeout),
    ] {
        let limits = Limits { response_timeout: response, ..Limits::default() };
        let span = patience + limits.body_timeout;
        let mut rig = Rig::server_with(limits);
        rig.feed(&expecting);
        rig.input(Input::Credit(10));
        rig.actions();
        rig.wait(span / 2);
        assert!(rig.actions().is_empty());
        rig.wait(span / 2);
        assert_eq!(rig.actions(), [Action::Malformed(Reason::BodyTimeout)]);
    }
}

#[test]
fn client_that_stops_reading_hits_the_write_timeout() {
    let span = Limits::default().write_timeout;
    let mut rig = after(GET);
    rig.respond(200, &[], false);
    rig.wait(span / 2);
    rig.body(b"more", false);
    rig.wait(span / 2);
    let gone = [Action::Canceled(Reason::WriteTimeout), Action::Closed(Reason::WriteTimeout)];
    assert_eq!(rig.actions(), gone);
}

#[test]
fn response_body_that_contradicts_content_length_never_looks_complete() {
    for pieces in [&["hello!"][..], &["hello", "!"], &["hel", "lo", "!"], &["hel"]] {
        let mut rig = after(GET);
        rig.respond(200, &[("content-length", "5")], false);
        for piece in pieces {
            rig.body(piece.as_bytes(), false);
        }
        rig.body(b"", true);
        let out = rig.out();
        let body = out.split_once("\r\n\r\n").unwrap().1;
        assert!(body.len() < 5, "{pieces:?}: {body}");
        let actions = rig.actions();
        assert!(actions.contains(&Action::Finish), "{actions:?}");
        assert!(!actions.contains(&Action::Finished), "{actions:?}");
        rig.wait(Duration::from_secs(2));
        assert_eq!(closed(&rig.actions()), Some(Reason::BadResponse));
    }
}

#[test]
fn invalid_content_length_is_replaced_by_chunked_encoding() {
    for lengths in [&["5", "5"][..], &["+5"], &["5, 5"], &["x"]] {
        let mut rig = after(GET);
        let list: Vec<_> = lengths.iter().map(|l| ("content-length", *l)).collect();
        rig.respond(200, &list, false);
        let out = rig.out();
        assert!(!out.contains("content-length") && out.contains("chunked"), "{out}");
    }
}

#[test]
fn hop_by_hop_response_headers_are_not_written() {
    let mut rig = after(GET);
    let list =
        [("Transfer-Encoding", "gzip"), ("Connection", "x"), ("Keep-Alive", "y"), ("Upgrade", "z")];
    rig.respond(200, &list, true);
    assert_eq!(rig.out(), "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n");
}

#[test]
fn reported_body_bytes_add_up_for_any_socket_write_size() {
    for piece in 1..40 {
        let mut rig = after(GET);
        rig.respond(200, &[], false);
        rig.body(&[b'x'; 2000], false);
        rig.body(b"hello", true);
        let mut taken = 0;
        while !rig.machine.outbox().is_empty() {
            rig.input(Input::Sent(piece.min(rig.machine.outbox().len())));
            for action in rig.actions() {
                if let Action::Taken(count) = action {
                    taken += count;
                }
            }
        }
        assert_eq!(taken, 2005);
    }
}

#[test]
fn inputs_in_the_wrong_state_are_ignored() {
    let mut rig = Rig::server();
    rig.body(b"x", true);
    rig.respond(200, &[], true);
    rig.input(Input::Trailers(fields(&[])));
    rig.input(Input::Credit(usize::MAX));
    rig.input(Input::Sent(10));
    assert!(rig.actions().is_empty() && rig.machine.outbox().is_empty());
    rig.feed(GET);
    rig.respond(200, &[], true);
    let head = response(500, &[]);
    rig.input(Input::Respond { head, end: true });
    rig.body(b"x", true);
    assert_eq!(rig.out(), "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n");
}

#[test]
fn an_idle_connection_holds_no_buffers() {
    let mut rig = after(&format!("{POST}hel"));
    rig.input(Input::Credit(5));
    rig.feed("lo");
    rig.respond(200, &[("content-length", "2")], false);
    rig.body(b"ok", true);
    rig.out();
    rig.actions();
    let (input, outbox) = rig.machine.into_raw();
    assert_eq!(input.capacity(), 0);
    assert_eq!(outbox.pieces().count(), 0);
}
