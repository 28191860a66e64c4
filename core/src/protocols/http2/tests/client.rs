//! Tests of the client state machine against a test server that can send arbitrary frames.

use super::kit::{Frame, List, fields, request, wire};
use crate::basics::limits::Limits;
use crate::basics::machine::Machine as _;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::protocols::http2::PREFACE;
use crate::protocols::http2::client::{Action, Input, Machine};
use crate::protocols::http2::frame::{
    ACK, END_STREAM, ErrorCode, FrameHeader, HEADER_BYTES, Kind, read_u31,
};
use crate::protocols::http2::hpack::{Decoder, Encoder};

struct Rig {
    machine: Machine,
    now: Instant,
    encoder: Encoder,
    decoder: Decoder,
    begun: bool,
}

impl Rig {
    fn new() -> Self {
        let now = Instant::ZERO + Duration::from_secs(1);
        let machine = Machine::new(now, Arc::new(Limits::default()));
        let encoder = Encoder::default();
        let decoder = Decoder::default();
        let mut rig = Self { machine, now, encoder, decoder, begun: false };
        rig.frames();
        rig.send(Kind::Settings, 0, 0, &[]);
        rig.send(Kind::Settings, ACK, 0, &[]);
        rig.frames();
        rig
    }

    fn input(&mut self, input: Input) {
        self.machine.handle(self.now, input);
    }

    fn send(&mut self, kind: Kind, flags: u8, stream: u32, payload: &[u8]) {
        let bytes = wire(kind, flags, stream, payload);
        self.input(Input::Received(BytesMut::from(&bytes[..])));
    }

    fn respond(&mut self, stream: u32, list: List<'_>, end: bool) {
        let mut block = Vec::new();
        self.encoder.begin_block(&mut block);
        for (name, value) in list {
            self.encoder.encode_field(name.as_bytes(), value.as_bytes(), &mut block);
        }
        self.send(Kind::Headers, 4 | u8::from(end), stream, &block);
    }

    /// Starts a request and returns its stream ID.
    fn ask(&mut self, method: &str, list: List<'_>, end: bool) -> u32 {
        let stream = self.machine.next_stream().expect("a stream is available");
        let head = request(method, "/p", list);
        self.input(Input::Request { stream, head, end });
        stream
    }

    fn actions(&mut self) -> Vec<Action> {
        core::iter::from_fn(|| self.machine.poll()).collect()
    }

    fn frames(&mut self) -> Vec<Frame> {
        let bytes: Vec<u8> = self.machine.outbox().pieces().flatten().copied().collect();
        self.input(Input::Sent(bytes.len()));
        let start = if self.begun { 0 } else { PREFACE.len() };
        self.begun = true;
        let mut rest = &bytes[start..];
        let mut frames = Vec::new();
        while let Some(FrameHeader { len, kind, flags, stream }) = FrameHeader::parse(rest) {
            let (payload, more) = rest[HEADER_BYTES..].split_at(len);
            frames.push(Frame { kind, flags, stream, payload: payload.to_vec() });
            rest = more;
        }
        frames
    }

    fn read(&mut self, frame: &Frame) -> Vec<String> {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let mut list = Vec::new();
        let show = |name: &[u8], value: &[u8]| list.push(text(&[name, b": ", value].concat()));
        self.decoder.decode(&frame.payload, show).expect("header block is valid");
        list
    }
}

fn failed(stream: u32, reason: Reason, started: bool) -> Action {
    Action::Failed { stream, reason, started }
}

#[test]
fn request_is_sent_with_pseudo_headers_and_without_hop_by_hop_headers() {
    let mut rig = Rig::new();
    let list = [
        ("X-Some", "a"),
        ("Host", "a.b"),
        ("Connection", "x-hop"),
        ("X-Hop", "a"),
        ("TE", "trailers"),
        ("Upgrade", "h2c"),
    ];
    assert_eq!(rig.ask("PUT", &list, false), 1);
    rig.input(Input::Data { stream: 1, bytes: b"body"[..].into(), end: false });
    rig.input(Input::Trailers(1, fields(&[("X-Sum", "1")])));
    let frames = rig.frames();
    let head = rig.read(&frames[0]);
    let said = [":method: PUT", ":scheme: http", ":authority: a.b", ":path: /p"];
    assert_eq!(head, [&said[..], &["x-some: a", "te: trailers"]].concat());
    assert_eq!(frames[1].payload, b"body");
    assert_eq!(
        (rig.read(&frames[2]), frames[2].flags & END_STREAM),
        (["x-sum: 1".into()].into(), 1)
    );
    assert_eq!(rig.actions(), [Action::Taken(1, 4)]);
}

#[test]
fn responses_arrive_in_any_order_with_or_without_trailers() {
    let mut rig = Rig::new();
    assert_eq!((rig.ask("GET", &[], true), rig.ask("POST", &[], true)), (1, 3));
    rig.frames();
    rig.respond(3, &[(":status", "200"), ("grpc-status", "5")], true);
    rig.respond(1, &[(":status", "103")], false);
    rig.respond(1, &[(":status", "200"), ("content-length", "5")], false);
    rig.send(Kind::Data, 0, 1, b"hello");
    rig.respond(1, &[("x-sum", "1")], true);
    rig.input(Input::Credit(1, 100));
    let actions = rig.actions();
    let Action::Response { stream: 3, head, end: true } = &actions[0] else {
        panic!("{actions:?}")
    };
    assert_eq!(head.fields.get("grpc-status"), Some(&b"5"[..]));
    assert_eq!(actions[1], Action::Finished(3));
    assert!(matches!(actions[2], Action::Response { stream: 1, end: false, .. }));
    assert!(matches!(actions[3], Action::Response { stream: 1, end: false, .. }));
    let data = Action::Data { stream: 1, bytes: b"hello"[..].into(), end: false };
    let trailers = Action::Trailers(1, fields(&[("x-sum", "1")]));
    assert_eq!(actions[4..], [data, trailers, Action::Finished(1)]);
}

#[test]
fn refused_streams_and_streams_above_goaway_fail_as_unprocessed() {
    // All 32 bits of an error code count, so this code is not `REFUSED_STREAM`.
    let mut rig = Rig::new();
    rig.ask("POST", &[], true);
    rig.send(Kind::Reset, 0, 1, &[0x80, 0, 0, 7]);
    assert_eq!(rig.actions(), [failed(1, Reason::ConnectionLost, true)]);
    let mut rig = Rig::new();
    assert_eq!([(); 4].map(|()| rig.ask("POST", &[], false)), [1, 3, 5, 7]);
    rig.frames();
    rig.send(Kind::Reset, 0, 1, &ErrorCode::RefusedStream.to_u32().to_be_bytes());
    rig.send(Kind::Reset, 0, 3, &ErrorCode::Internal.to_u32().to_be_bytes());
    rig.send(Kind::GoAway, 0, 0, &[0, 0, 0, 5, 0, 0, 0, 0]);
    let lost = Reason::ConnectionLost;
    assert_eq!(
        rig.actions(),
        [failed(1, lost, false), failed(3, lost, true), failed(7, lost, false)]
    );
    assert!(rig.machine.is_draining() && rig.machine.next_stream().is_none());
    rig.respond(5, &[(":status", "404")], true);
    let actions = rig.actions();
    assert_eq!(actions[1..], [Action::Finished(5), Action::Finish]);
}

#[test]
fn request_reported_as_unprocessed_is_never_sent_later() {
    let lost = Reason::ConnectionLost;
    for end in [Input::Lost, Input::Eof] {
        let mut rig = Rig::new();
        rig.ask("POST", &[], true);
        rig.input(end);
        assert_eq!(rig.actions(), [failed(1, lost, false), Action::Closed(lost)]);
        assert!(rig.machine.outbox().is_empty());
    }
    // The driver has committed to writing the request's bytes, so some may have been sent.
    let mut rig = Rig::new();
    rig.ask("POST", &[], true);
    rig.machine.outbox().commit(rig.machine.outbox().len());
    rig.input(Input::Eof);
    assert_eq!(rig.actions()[0], failed(1, lost, true));
    // The request precedes the error GOAWAY in the outbox, so it is still sent.
    let mut rig = Rig::new();
    rig.ask("POST", &[], true);
    rig.send(Kind::Ping, 0, 1, &[0; 8]);
    assert_eq!(rig.actions(), [failed(1, Reason::BadResponse, true), Action::Finish]);
    assert_eq!(rig.frames()[0].kind, Kind::Headers);
}

#[test]
fn answered_request_counts_as_processed_despite_a_later_refusal() {
    let denials: [fn(&mut Rig); 2] = [
        |rig| rig.send(Kind::Reset, 0, 1, &ErrorCode::RefusedStream.to_u32().to_be_bytes()),
        |rig| rig.send(Kind::GoAway, 0, 0, &[0; 8]),
    ];
    for deny in denials {
        let denied = |asked, answered| {
            let mut rig = Rig::new();
            rig.ask("POST", &[], asked);
            rig.frames();
            rig.respond(1, &[(":status", "200")], false);
            rig.send(Kind::Data, u8::from(answered), 1, b"ok");
            deny(&mut rig);
            rig.input(Input::Credit(1, 100));
            rig.actions()
        };
        let whole =
            [Action::Data { stream: 1, bytes: b"ok"[..].into(), end: true }, Action::Finished(1)];
        for asked in [true, false] {
            assert_eq!(denied(asked, true)[1..3], whole);
            assert_eq!(denied(asked, false)[1], failed(1, Reason::ConnectionLost, true));
        }
        let mut rig = Rig::new();
        rig.ask("POST", &[], true);
        rig.frames();
        rig.respond(1, &[(":status", "103")], false);
        deny(&mut rig);
        assert_eq!(rig.actions()[1], failed(1, Reason::ConnectionLost, true));
    }
}

#[test]
fn early_error_response_cancels_the_request_body() {
    let mut rig = Rig::new();
    rig.ask("POST", &[], false);
    rig.frames();
    rig.respond(1, &[(":status", "403")], true);
    assert_eq!(rig.actions()[1..], [Action::Finished(1)]);
    let frames = rig.frames();
    assert_eq!((frames[0].kind, read_u31(&frames[0].payload)), (Kind::Reset, 8));
    rig.input(Input::Data { stream: 1, bytes: b"rest"[..].into(), end: true });
    rig.send(Kind::Reset, 0, 1, &[0; 4]);
    assert_eq!((rig.frames(), rig.actions()), (Vec::new(), Vec::new()));
}

#[test]
fn request_body_continues_after_an_early_success_response() {
    let accepted = |fields| {
        let mut rig = Rig::new();
        rig.ask("PUT", fields, false);
        rig.input(Input::Credit(1, 100));
        rig.frames();
        rig.respond(1, &[(":status", "202"), ("content-length", "2")], false);
        rig.send(Kind::Data, END_STREAM, 1, b"ok");
        let bytes = b"ok"[..].into();
        assert_eq!(rig.actions()[1..], [Action::Data { stream: 1, bytes, end: true }]);
        rig
    };
    let mut rig = accepted(&[("content-length", "4")]);
    rig.machine.tick(rig.now + Limits::default().body_timeout);
    rig.input(Input::Data { stream: 1, bytes: b"late"[..].into(), end: true });
    assert!(rig.frames().iter().any(|frame| frame.payload == b"late"));
    assert_eq!(rig.actions(), [Action::Taken(1, 4), Action::Finished(1)]);
    // The exchange counts as complete even if the rest of the request cannot be sent.
    let ends: [fn(&mut Rig); 4] = [
        |rig| {
            rig.send(Kind::Settings, 0, 0, &[0, 4, 0, 0, 0, 0]);
            rig.frames();
            rig.input(Input::Data { stream: 1, bytes: b"la"[..].into(), end: false });
            rig.machine.tick(rig.now + Limits::default().write_timeout);
        },
        |rig| rig.send(Kind::Reset, 0, 1, &[0; 4]),
        |rig| rig.input(Input::Lost),
        |rig| rig.machine.tick(rig.now + Limits::default().stall_timeout),
    ];
    for end in ends {
        let mut rig = accepted(&[]);
        end(&mut rig);
        assert_eq!(rig.actions()[0], Action::Finished(1));
    }
}

#[test]
fn malformed_response_fails_only_its_own_stream() {
    let bad: [(List<'_>, bool); 8] = [
        (&[], true),
        (&[(":status", "20")], true),
        (&[(":status", "101")], false),
        (&[(":status", "103")], true),
        (&[(":status", "200"), ("connection", "close")], true),
        (&[(":status", "200"), ("X-Upper", "a")], true),
        (&[(":status", "200"), ("content-length", "5")], true),
        (&[(":status", "200"), ("content-length", "a")], false),
    ];
    for (list, end) in bad {
        let mut rig = Rig::new();
        assert_eq!((rig.ask("GET", &[], true), rig.ask("GET", &[], true)), (1, 3));
        rig.frames();
        rig.respond(1, list, end);
        assert_eq!(rig.actions(), [failed(1, Reason::BadResponse, true)], "{list:?}");
        assert_eq!(rig.frames()[0].kind, Kind::Reset);
        rig.respond(3, &[(":status", "204")], true);
        assert_eq!(rig.actions()[1..], [Action::Finished(3)]);
    }
    let mut rig = Rig::new();
    rig.ask("HEAD", &[], true);
    rig.frames();
    rig.respond(1, &[(":status", "200"), ("content-length", "5")], true);
    assert_eq!(rig.actions()[1..], [Action::Finished(1)]);
}

#[test]
fn client_respects_max_concurrent_streams() {
    let mut rig = Rig::new();
    rig.send(Kind::Settings, 0, 0, &[0, 3, 0, 0, 0, 1]);
    rig.ask("GET", &[], true);
    assert_eq!(rig.machine.next_stream(), None);
    assert!(!rig.machine.is_draining());
    rig.frames();
    rig.respond(1, &[(":status", "204")], true);
    assert_eq!(rig.machine.next_stream(), Some(3));
}

#[test]
fn missing_response_and_stalled_response_body_time_out() {
    let limits = Limits::default();
    let mut rig = Rig::new();
    rig.ask("GET", &[], true);
    rig.frames();
    rig.now = rig.now + limits.response_timeout;
    rig.machine.tick(rig.now);
    assert_eq!(rig.actions(), [failed(1, Reason::UpstreamTimeout, true)]);
    // Credit may be granted before or after the response head arrives.
    for (stream, early) in [(3, false), (5, true)] {
        rig.ask("GET", &[], true);
        rig.frames();
        let credit = || Input::Credit(stream, 5);
        if early {
            rig.input(credit());
        }
        rig.respond(stream, &[(":status", "200")], false);
        if !early {
            rig.input(credit());
        }
        rig.actions();
        rig.now = rig.now + limits.stall_timeout;
        rig.machine.tick(rig.now);
        assert_eq!(rig.actions(), [failed(stream, Reason::BodyTimeout, true)]);
    }
}

#[test]
fn no_stream_opens_after_the_server_closes_the_connection() {
    let mut rig = Rig::new();
    rig.ask("GET", &[], true);
    rig.frames();
    // The whole response has arrived, but its body is still waiting for credit.
    rig.respond(1, &[(":status", "200")], false);
    rig.send(Kind::Data, END_STREAM, 1, b"whole");
    rig.input(Input::Eof);
    assert!(rig.machine.is_draining() && rig.machine.next_stream().is_none());
    rig.actions();
    rig.input(Input::Credit(1, 5));
    let over = [Action::Finished(1), Action::Finish, Action::Closed(Reason::Closed)];
    assert_eq!(rig.actions()[1..], over);
}

#[test]
fn draining_client_finishes_requests_in_flight() {
    let mut rig = Rig::new();
    rig.ask("GET", &[], true);
    rig.input(Input::Drain);
    assert!(rig.machine.is_draining());
    let kinds = |frames: Vec<Frame>| frames.iter().map(|frame| frame.kind).collect::<Vec<_>>();
    assert_eq!(kinds(rig.frames()), [Kind::Headers]);
    rig.respond(1, &[(":status", "204")], true);
    assert_eq!(rig.actions()[1..], [Action::Finished(1), Action::Finish]);
    assert_eq!(kinds(rig.frames()), [Kind::GoAway]);
    rig.input(Input::Eof);
    assert_eq!(rig.actions(), [Action::Closed(Reason::Closed)]);
}

#[test]
fn resets_of_canceled_requests_are_sent_in_acknowledged_batches() {
    let mut rig = Rig::new();
    let streams: Vec<u32> = (0..25).map(|_| rig.ask("GET", &[], true)).collect();
    rig.frames();
    for stream in &streams {
        rig.input(Input::Abort(*stream));
    }
    let mut told = Vec::new();
    for count in [10, 10, 5] {
        let frames = rig.frames();
        let resets = frames.iter().filter(|frame| frame.kind == Kind::Reset);
        let resets: Vec<u32> = resets.map(|frame| frame.stream).collect();
        assert_eq!(resets.len(), count);
        told.extend(resets);
        // The server acknowledges a batch of resets by acknowledging the SETTINGS frame that
        // follows it.
        let asks = Frame { kind: Kind::Settings, flags: 0, stream: 0, payload: Vec::new() };
        assert_eq!(frames.last() == Some(&asks), count == 10);
        rig.send(Kind::Ping, ACK, 0, &[0; 8]);
        assert_eq!(rig.frames(), []);
        rig.send(Kind::Settings, ACK, 0, &[]);
    }
    assert_eq!(told, streams);
    // A response that was in flight when its request was canceled is ignored.
    rig.respond(49, &[(":status", "200")], true);
    assert_eq!((rig.frames(), rig.actions()), (Vec::new(), Vec::new()));
}

#[test]
fn connection_is_retired_after_many_canceled_requests() {
    let mut rig = Rig::new();
    let mut count = 0;
    while rig.machine.next_stream().is_some() {
        let stream = rig.ask("GET", &[], true);
        rig.input(Input::Abort(stream));
        rig.frames();
        rig.send(Kind::Settings, ACK, 0, &[]);
        count += 1;
    }
    assert!(rig.machine.is_draining());
    assert_eq!(count, 91);
}

#[test]
fn silent_server_gets_a_liveness_probe() {
    let mut rig = Rig::new();
    let wait = |rig: &mut Rig| {
        rig.now = rig.now + Limits::default().silence_timeout;
        rig.machine.tick(rig.now);
        (rig.frames(), rig.machine.is_unresponsive())
    };
    let asks = || Frame { kind: Kind::Settings, flags: 0, stream: 0, payload: Vec::new() };
    rig.ask("GET", &[], true);
    rig.frames();
    assert_eq!(wait(&mut rig), ([asks()].into(), false));
    assert_eq!(wait(&mut rig), (Vec::new(), true));
    assert_eq!(wait(&mut rig), (Vec::new(), true));
    rig.send(Kind::Settings, ACK, 0, &[]);
    // A request that keeps waiting for its response triggers no further liveness probes.
    assert_eq!(wait(&mut rig), (Vec::new(), false));
    rig.ask("GET", &[], true);
    rig.frames();
    assert_eq!(wait(&mut rig), ([asks()].into(), false));
    assert_eq!(rig.actions(), []);
}

#[test]
fn a_server_may_refuse_any_number_of_requests() {
    let mut rig = Rig::new();
    for _ in 0..2000 {
        let stream = rig.ask("GET", &[], true);
        rig.frames();
        rig.send(Kind::Reset, 0, stream, &ErrorCode::RefusedStream.to_u32().to_be_bytes());
        assert_eq!(rig.actions(), [failed(stream, Reason::ConnectionLost, false)]);
    }
}

#[test]
fn response_with_duplicate_and_padded_content_length_is_accepted() {
    let mut rig = Rig::new();
    rig.ask("GET", &[], true);
    rig.respond(1, &[(":status", "200"), ("content-length", "2 "), ("content-length", "2")], false);
    let Action::Response { head, .. } = rig.actions().remove(0) else { panic!("no response") };
    assert_eq!(head.fields, fields(&[("content-length", "2")]));
}

#[test]
fn request_data_restarts_the_stall_timeout_of_the_response() {
    let stall = Limits::default().stall_timeout;
    let mut rig = Rig::new();
    rig.ask("POST", &[], false);
    rig.input(Input::Credit(1, 10));
    rig.respond(1, &[(":status", "200")], false);
    rig.frames();
    rig.actions();
    for _ in 0..5 {
        rig.now = rig.now + stall / 2;
        rig.machine.tick(rig.now);
        rig.input(Input::Data { stream: 1, bytes: b"more"[..].into(), end: false });
        rig.frames();
        assert_eq!(rig.actions(), [Action::Taken(1, 4)]);
    }
    rig.machine.tick(rig.now + stall);
    assert_eq!(rig.actions(), [failed(1, Reason::BodyTimeout, true)]);
}

#[test]
fn a_grpc_server_that_keeps_sending_may_postpone_reading() {
    let write = Limits::default().write_timeout;
    let mut rig = Rig::new();
    rig.send(Kind::Settings, 0, 0, &[0, 4, 0, 0, 0, 0]);
    rig.ask("POST", &[("content-type", "application/grpc")], false);
    rig.input(Input::Data { stream: 1, bytes: b"blocked"[..].into(), end: true });
    rig.respond(1, &[(":status", "200")], false);
    rig.actions();
    for _ in 0..5 {
        rig.frames();
        rig.now = rig.now + write / 2;
        rig.send(Kind::Data, 0, 1, b"news");
        rig.machine.tick(rig.now);
    }
    assert_eq!(rig.actions(), []);
}
