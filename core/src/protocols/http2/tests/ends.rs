//! Tests of how streams and connections end.

use super::kit::{GET, List, POST, Rig, goaway, reset};
use crate::basics::limits::Limits;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::protocols::http2::ending::SHUTDOWN_PING_PAYLOAD;
use crate::protocols::http2::frame::{ACK, END_STREAM, ErrorCode, Kind, read_u31};
use crate::protocols::http2::server::{Action, Input};

#[test]
fn aborted_response_is_reset_without_end_stream() {
    let mut rig = Rig::new();
    rig.head(1, GET, true);
    rig.respond(1, 200, &[], false);
    rig.body(1, b"half", false);
    rig.input(Input::Abort(1));
    let frames = rig.frames();
    assert!(frames.iter().all(|frame| frame.kind == Kind::Reset || frame.flags & END_STREAM == 0));
    let last = frames.last().unwrap();
    assert_eq!((last.kind, read_u31(&last.payload)), (Kind::Reset, ErrorCode::Internal.to_u32()));
    assert_eq!(rig.actions().len(), 1, "no further action refers to the stream");
}

#[test]
fn early_response_is_sent_completely_before_the_stream_is_reset() {
    let mut rig = Rig::new();
    rig.head(1, POST, false);
    rig.data(1, b"some", false);
    rig.respond(1, 403, &[], false);
    rig.body(1, b"no", true);
    let frames = rig.frames();
    let kinds: Vec<Kind> = frames.iter().map(|frame| frame.kind).collect();
    assert_eq!(kinds, [Kind::Headers, Kind::Data, Kind::WindowUpdate]);
    assert_eq!(frames[1].flags, END_STREAM);
    assert_eq!(rig.actions()[1..], [Action::Taken(1, 2)]);
    rig.data(1, b"more", false);
    // The client ends these two streams itself, so the server sends no reset.
    for stream in [3, 5] {
        rig.head(stream, POST, false);
        rig.respond(stream, 403, &[], true);
    }
    rig.data(3, b"rest", true);
    rig.send(Kind::Reset, 0, 5, &ErrorCode::Cancel.to_u32().to_be_bytes());
    let kinds: Vec<Kind> = rig.frames().iter().map(|frame| frame.kind).collect();
    assert_eq!(kinds[4..], [Kind::Ping]);
    rig.wait(Limits::default().linger_timeout / 4);
    assert_eq!(rig.ended(), [reset(1, ErrorCode::NoError)]);
    assert_eq!(rig.actions()[2..], [3, 5, 1].map(Action::Finished));
    rig.data(1, b"rest", true);
    assert_eq!((rig.frames(), rig.actions()), (Vec::new(), Vec::new()));
}

#[test]
fn lingering_stream_is_still_validated_and_grpc_streams_do_not_linger() {
    type Wrong = fn(&mut Rig);
    let wrongs: [(Wrong, ErrorCode); 5] = [
        (|rig| rig.send(Kind::WindowUpdate, 0, 1, &[0; 4]), ErrorCode::Protocol),
        (
            |rig| rig.send(Kind::WindowUpdate, 0, 1, &[0x7f, 0xff, 0xff, 0xff]),
            ErrorCode::FlowControl,
        ),
        (|rig| rig.data(1, b"too long", true), ErrorCode::Protocol),
        (|rig| rig.head(1, &[(":method", "GET")], true), ErrorCode::Protocol),
        (|rig| rig.head(1, &[("x-sum", "1")], false), ErrorCode::Protocol),
    ];
    for (wrong, code) in wrongs {
        let mut rig = Rig::new();
        rig.head(1, &[POST, &[("content-length", "1")]].concat(), false);
        rig.respond(1, 403, &[], true);
        rig.frames();
        wrong(&mut rig);
        rig.wait(Limits::default().linger_timeout);
        assert_eq!(rig.ended(), [reset(1, code)]);
        assert_eq!(rig.actions()[1..], [Action::Finished(1)]);
    }
    let mut rig = Rig::new();
    rig.head(1, &[POST, &[("content-type", "application/grpc")]].concat(), false);
    rig.respond(1, 200, &[], true);
    assert_eq!(rig.ended(), [reset(1, ErrorCode::NoError)]);
}

#[test]
fn draining_server_answers_requests_in_flight() {
    let mut rig = Rig::new();
    rig.head(1, GET, true);
    rig.input(Input::Drain);
    let frames = rig.frames();
    assert_eq!(read_u31(&frames[0].payload), (1 << 31) - 1);
    assert_eq!(frames[1].payload, SHUTDOWN_PING_PAYLOAD);
    // This request was in flight when the client received the first GOAWAY.
    rig.head(3, GET, true);
    rig.send(Kind::Ping, ACK, 0, &SHUTDOWN_PING_PAYLOAD);
    assert_eq!(read_u31(&rig.frames()[0].payload), 3);
    rig.head(5, POST, false);
    rig.data(5, b"too late", true);
    for id in [1, 3] {
        rig.respond(id, 200, &[], true);
    }
    assert_eq!(rig.frames().len(), 2);
    let actions = rig.actions();
    assert!(matches!(actions[..2], [Action::Request(1, _), Action::Request(3, _)]));
    assert_eq!(actions[2..], [Action::Finished(1), Action::Finished(3), Action::Finish]);
    rig.input(Input::Eof);
    assert_eq!(rig.actions(), [Action::Closed(Reason::Closed)]);
    assert!(!rig.machine.was_truncated());
}

#[test]
fn draining_server_also_delays_the_reset_after_an_early_response() {
    let mut rig = Rig::new();
    rig.head(1, POST, false);
    rig.input(Input::Drain);
    rig.send(Kind::Ping, ACK, 0, &SHUTDOWN_PING_PAYLOAD);
    rig.frames();
    rig.respond(1, 403, &[], true);
    assert_eq!(rig.ended(), []);
    rig.wait(Limits::default().linger_timeout / 4);
    assert_eq!(rig.ended(), [reset(1, ErrorCode::NoError)]);
    assert_eq!(rig.actions().last(), Some(&Action::Finish));
}

#[test]
fn drain_completes_when_the_client_ignores_the_shutdown_ping() {
    let mut rig = Rig::new();
    rig.input(Input::Drain);
    rig.frames();
    let limits = Limits::default();
    rig.wait(limits.linger_timeout);
    assert_eq!(rig.ended(), [goaway(ErrorCode::NoError)]);
    assert_eq!(rig.actions(), [Action::Finish]);
    rig.wait(limits.linger_timeout);
    assert_eq!(rig.actions(), [Action::Closed(Reason::Closed)]);
}

#[test]
fn client_disconnect_cancels_unfinished_requests() {
    for input in [Input::Lost, Input::Eof] {
        let mut rig = Rig::new();
        rig.head(1, POST, false);
        rig.actions();
        rig.input(input);
        let actions = rig.actions();
        assert_eq!(actions[0], Action::Canceled(1, Reason::Canceled));
        assert!(matches!(actions.last(), Some(Action::Closed(_))));
        rig.input(Input::Drain);
        assert_eq!((rig.actions(), rig.frames()), (Vec::new(), Vec::new()));
    }
}

#[test]
fn client_that_half_closes_after_its_request_gets_the_response() {
    let mut rig = Rig::new();
    rig.head(1, GET, true);
    rig.actions();
    rig.input(Input::Eof);
    rig.respond(1, 200, &[], true);
    assert_eq!(rig.frames().len(), 1);
    let closed = Action::Closed(Reason::Closed);
    assert_eq!(rig.actions(), [Action::Finished(1), Action::Finish, closed]);
}

#[test]
fn slow_client_times_out_in_every_phase() {
    let limits = Limits::default();
    // The client sends no preface.
    let mut rig = Rig::fresh(limits.clone());
    rig.frames();
    rig.wait(limits.head_timeout);
    assert_eq!(rig.ended(), [goaway(ErrorCode::NoError)]);
    assert_eq!(rig.actions(), [Action::Finish]);
    // The client does not finish a header block.
    let mut rig = Rig::new();
    rig.send(Kind::Headers, 0, 1, &[0x82]);
    rig.wait(limits.head_timeout);
    assert_eq!(rig.ended(), [goaway(ErrorCode::NoError)]);
    // The client leaves the connection idle.
    let mut rig = Rig::new();
    rig.wait(limits.idle_timeout);
    assert_eq!(rig.ended(), [goaway(ErrorCode::NoError)]);
    // The client stops sending its request body although the server is ready for more.
    let almost = limits.body_timeout.saturating_sub(Duration::from_secs(1));
    let mut rig = Rig::new();
    rig.head(1, POST, false);
    rig.actions();
    rig.input(Input::Credit(1, 10));
    rig.wait(almost);
    rig.data(1, b"a", false);
    rig.wait(almost);
    assert!(rig.machine.owes_body(1) && rig.actions().len() == 1);
    rig.wait(Duration::from_secs(1));
    assert_eq!(rig.actions(), [Action::Malformed(1, Reason::BodyTimeout)]);
    // The client does not replenish a stream's window.
    let mut rig = Rig::new();
    rig.head(1, GET, true);
    rig.respond(1, 200, &[], false);
    rig.body(1, &vec![0; 100_000], true);
    rig.frames();
    rig.actions();
    rig.wait(limits.write_timeout);
    assert_eq!(rig.actions(), [Action::Canceled(1, Reason::WriteTimeout)]);
    assert_eq!(rig.ended(), [reset(1, ErrorCode::Cancel)]);
    // The client does not read from the socket.
    let mut rig = Rig::new();
    rig.head(1, GET, true);
    rig.respond(1, 200, &[], false);
    rig.actions();
    rig.wait(limits.write_timeout);
    let actions = [Action::Canceled(1, Reason::WriteTimeout), Action::Closed(Reason::WriteTimeout)];
    assert_eq!(rig.actions(), actions);
    assert!(rig.machine.was_truncated());
}

#[test]
fn client_that_only_receives_does_not_hit_the_body_timeout() {
    const WEBSOCKET: List<'_> = &[
        (":method", "CONNECT"),
        (":protocol", "websocket"),
        (":scheme", "https"),
        (":path", "/"),
        (":authority", "a"),
    ];
    for (asked, status) in [(WEBSOCKET, 101), (POST, 200)] {
        let mut rig = Rig::new();
        rig.head(1, asked, false);
        rig.input(Input::Credit(1, 10));
        rig.respond(1, status, &[], false);
        rig.body(1, b"news", false);
        rig.frames();
        rig.actions();
        rig.wait(Duration::from_mins(59));
        assert_eq!(rig.actions(), [], "{status}");
    }
}

#[test]
fn response_data_restarts_the_timeout_of_an_idle_request_body() {
    let stall = Limits::default().stall_timeout;
    let mut rig = Rig::new();
    rig.head(1, POST, false);
    rig.input(Input::Credit(1, 10));
    rig.respond(1, 200, &[], false);
    rig.frames();
    for _ in 0..5 {
        rig.wait(stall / 2);
        rig.body(1, b"news", false);
        assert_eq!(rig.ended(), []);
    }
    rig.wait(stall);
    assert_eq!(rig.ended(), [reset(1, ErrorCode::Cancel)]);
}

#[test]
fn grpc_stream_may_stay_idle_once_the_response_has_started() {
    let stall = Limits::default().stall_timeout;
    let mut rig = Rig::new();
    for id in [1, 3] {
        rig.head(id, &[POST, &[("content-type", "application/grpc")]].concat(), false);
        rig.input(Input::Credit(id, 10));
    }
    rig.actions();
    rig.wait(stall / 2);
    rig.respond(1, 200, &[], false);
    rig.frames();
    assert_eq!(rig.actions(), []);
    rig.wait(stall * 24);
    assert_eq!(rig.actions(), [Action::Malformed(3, Reason::BodyTimeout)]);
}

#[test]
fn body_timeout_starts_only_after_100_continue() {
    let limits = Limits::default();
    let mut rig = Rig::new();
    let list = [POST, &[("expect", "100-continue")]].concat();
    rig.head(1, &list, false);
    rig.actions();
    rig.input(Input::Credit(1, 10));
    rig.wait(limits.body_timeout);
    assert!(rig.actions().is_empty() && !rig.machine.owes_body(1));
    rig.respond(1, 100, &[], false);
    assert_eq!(rig.frames().len(), 1);
    rig.wait(limits.body_timeout);
    assert_eq!(rig.actions(), [Action::Malformed(1, Reason::BodyTimeout)]);
}

#[test]
fn only_requests_restart_the_idle_timeout() {
    let half = Limits::default().idle_timeout / 2;
    let mut rig = Rig::new();
    rig.wait(half);
    rig.head(1, &[(":method", "GET")], true);
    assert_eq!(rig.ended(), [reset(1, ErrorCode::Protocol)]);
    rig.wait(half);
    super::kit::wire(Kind::Ping, 0, 0, &[0; 8]).chunks(5).for_each(|piece| rig.feed(piece));
    assert_eq!(rig.ended(), []);
    rig.wait(half);
    assert_eq!(rig.ended(), [goaway(ErrorCode::NoError)]);
}
