//! Tests of protocol violations in individual frames.

use super::kit::{GET, POST, Rig, goaway, reset, wire};
use crate::basics::limits::Limits;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::protocols::http2::frame::{ACK, ErrorCode, Kind};
use crate::protocols::http2::server::{Action, Input};

type Frames<'a> = &'a [(Kind, u8, u32, &'a [u8])];

/// Sends `frames` and returns the resulting resets and GOAWAY frames. Beforehand, stream 1 is
/// half-closed, stream 3 is open, and stream 5 is closed.
fn told(frames: Frames<'_>) -> Vec<(Kind, u32, u32)> {
    let mut rig = Rig::new();
    rig.head(1, GET, true);
    rig.head(3, POST, false);
    rig.head(5, GET, true);
    rig.respond(5, 200, &[], true);
    rig.frames();
    for (kind, flags, stream, payload) in frames {
        rig.send(*kind, *flags, *stream, payload);
    }
    rig.ended()
}

#[test]
fn invalid_frames_cause_a_stream_or_connection_error() {
    use Kind::{
        Continuation, Data, GoAway, Headers, Ping, Priority, PushPromise, Reset, Settings,
        WindowUpdate,
    };
    let block = &[0x82, 0x86, 0x84][..];
    let long = vec![0; 16_385];
    let looped = [0, 0, 0, 3, 9];
    let head = [0, 0, 0, 7, 9, 0x82, 0x86, 0x84];
    let protocol = goaway(ErrorCode::Protocol);
    let size = goaway(ErrorCode::FrameSize);
    let flow = goaway(ErrorCode::FlowControl);
    let cases: &[(&str, Frames<'_>, (Kind, u32, u32))] = &[
        ("data on the connection", &[(Data, 0, 0, b"a")], protocol),
        ("data on an idle stream", &[(Data, 0, 7, b"a")], protocol),
        ("data on a half-closed stream", &[(Data, 0, 1, b"a")], reset(1, ErrorCode::StreamClosed)),
        ("data on a closed stream", &[(Data, 0, 5, b"a")], reset(5, ErrorCode::StreamClosed)),
        ("data with too much padding", &[(Data, 8, 3, &[1])], protocol),
        ("a head on the connection", &[(Headers, 5, 0, block)], protocol),
        ("a head on an even stream", &[(Headers, 5, 8, block)], protocol),
        ("a head on a lower stream", &[(Headers, 5, 9, block), (Headers, 5, 7, block)], protocol),
        ("a head on a closed stream", &[(Headers, 5, 5, block)], protocol),
        ("a head with too much padding", &[(Headers, 13, 7, &[1])], protocol),
        ("a head with a truncated priority", &[(Headers, 37, 7, &[0; 4])], size),
        ("trailers without an end", &[(Headers, 4, 3, &[])], reset(3, ErrorCode::Protocol)),
        (
            "trailers on a half-closed stream",
            &[(Headers, 5, 1, &[])],
            reset(1, ErrorCode::StreamClosed),
        ),
        (
            "a head on a half-closed stream",
            &[(Headers, 5, 1, block)],
            reset(1, ErrorCode::StreamClosed),
        ),
        ("another frame in a block", &[(Headers, 1, 7, block), (Ping, 0, 0, &[0; 8])], protocol),
        (
            "another stream's frame in a block",
            &[(Headers, 1, 7, block), (Continuation, 4, 9, &[])],
            protocol,
        ),
        ("a continuation without a block", &[(Continuation, 4, 3, &[])], protocol),
        (
            "a priority of a wrong length",
            &[(Priority, 0, 3, &[0; 4])],
            reset(3, ErrorCode::FrameSize),
        ),
        ("a self-dependent priority", &[(Priority, 0, 3, &looped)], reset(3, ErrorCode::Protocol)),
        ("a self-dependent idle stream", &[(Priority, 0, 7, &[0, 0, 0, 7, 9])], protocol),
        ("a self-dependent head", &[(Headers, 37, 7, &head)], reset(7, ErrorCode::Protocol)),
        ("a priority of the connection", &[(Priority, 0, 0, &[0; 5])], protocol),
        ("a reset of the connection", &[(Reset, 0, 0, &[0; 4])], protocol),
        ("a reset of an idle stream", &[(Reset, 0, 7, &[0; 4])], protocol),
        ("a reset of a wrong length", &[(Reset, 0, 3, &[0; 5])], size),
        ("settings of a stream", &[(Settings, 0, 3, &[])], protocol),
        ("settings of a wrong length", &[(Settings, 0, 0, &[0; 5])], size),
        ("a settings ACK with a payload", &[(Settings, ACK, 0, &[0; 6])], size),
        ("an invalid ENABLE_PUSH", &[(Settings, 0, 0, &[0, 2, 0, 0, 0, 2])], protocol),
        ("an initial window too large", &[(Settings, 0, 0, &[0, 4, 128, 0, 0, 0])], flow),
        ("a MAX_FRAME_SIZE too small", &[(Settings, 0, 0, &[0, 5, 0, 0, 1, 0])], protocol),
        ("a push by a client", &[(PushPromise, 4, 3, &[0; 4])], protocol),
        ("a ping of a stream", &[(Ping, 0, 3, &[0; 8])], protocol),
        ("a ping of a wrong length", &[(Ping, 0, 0, &[0; 7])], size),
        ("a GOAWAY on a stream", &[(GoAway, 0, 3, &[0; 8])], protocol),
        ("a window of a wrong length", &[(WindowUpdate, 0, 0, &[0; 3])], size),
        ("a zero window increment", &[(WindowUpdate, 0, 0, &[0; 4])], protocol),
        (
            "a zero stream window increment",
            &[(WindowUpdate, 0, 3, &[0; 4])],
            reset(3, ErrorCode::Protocol),
        ),
        ("a window overflow", &[(WindowUpdate, 0, 0, &[127, 255, 255, 255])], flow),
        (
            "a stream window overflow",
            &[(WindowUpdate, 0, 3, &[127, 255, 255, 255])],
            reset(3, ErrorCode::FlowControl),
        ),
        ("the window of an idle stream", &[(WindowUpdate, 0, 7, &[0, 0, 1, 0])], protocol),
        ("a frame that is too long", &[(Ping, 0, 0, &long)], size),
    ];
    for (what, frames, end) in cases {
        assert_eq!(told(frames).first(), Some(end), "{what}");
    }
}

#[test]
fn unknown_and_harmless_frames_are_ignored() {
    let frames: Frames<'_> = &[
        (Kind::Other, 255, 0, b"anything"),
        (Kind::Other, 255, 3, b""),
        (Kind::Priority, 0, 3, &[0, 0, 0, 1, 9]),
        (Kind::Priority, 0, 99, &[0, 0, 0, 1, 9]),
        (Kind::Settings, ACK, 0, &[]),
        (Kind::Settings, 0, 0, &[0, 99, 0, 0, 0, 1, 0, 1, 0, 0, 0, 0]),
        (Kind::Ping, ACK, 0, &[0; 8]),
        (Kind::WindowUpdate, 0, 5, &[0, 0, 1, 0]),
        (Kind::Reset, 0, 5, &[0; 4]),
        (Kind::GoAway, 0, 0, &[0; 20]),
    ];
    assert_eq!(told(frames), []);
}

#[test]
fn settings_and_pings_are_answered() {
    let mut rig = Rig::new();
    rig.send(Kind::Settings, 0, 0, &[0, 3, 0, 0, 0, 9]);
    rig.send(Kind::Ping, 0, 0, b"whatever");
    let frames = rig.frames();
    assert_eq!((frames[0].kind, frames[0].flags), (Kind::Settings, ACK));
    assert_eq!((frames[1].flags, &frames[1].payload[..]), (ACK, &b"whatever"[..]));
}

#[test]
fn connection_preface_may_be_fragmented_and_must_precede_settings() {
    let mut good = crate::protocols::http2::PREFACE.to_vec();
    good.extend(wire(Kind::Settings, 0, 0, &[]));
    let mut rig = Rig::fresh(Limits::default());
    for byte in good {
        rig.feed(&[byte]);
    }
    rig.head(1, GET, true);
    assert!(matches!(rig.actions()[..], [Action::Request(1, _)]));
    let mut late = crate::protocols::http2::PREFACE.to_vec();
    late.extend(wire(Kind::Ping, 0, 0, &[0; 8]));
    for bad in [b"PRI * HTTP/1.1".to_vec(), late] {
        let mut rig = Rig::fresh(Limits::default());
        rig.feed(&bad);
        assert_eq!(rig.ended(), [goaway(ErrorCode::Protocol)]);
    }
}

#[test]
fn frames_in_flight_on_a_reset_stream_are_ignored() {
    let mut rig = Rig::new();
    rig.head(1, POST, false);
    rig.input(Input::Abort(1));
    assert_eq!(rig.ended(), [reset(1, ErrorCode::Internal)]);
    rig.data(1, b"more", false);
    rig.head(1, &[("x-late", "a")], true);
    rig.send(Kind::Reset, 0, 1, &[0; 4]);
    assert_eq!(rig.ended(), []);
    rig.head(3, &[GET, &[("x-late", "a")]].concat(), true);
    assert!(matches!(rig.actions()[..], [Action::Request(1, _), Action::Request(3, _)]));
}

#[test]
fn client_reset_cancels_the_request() {
    let mut rig = Rig::new();
    rig.head(1, GET, true);
    rig.actions();
    rig.send(Kind::Reset, 0, 1, &ErrorCode::Cancel.to_u32().to_be_bytes());
    assert_eq!(rig.actions(), [Action::Canceled(1, Reason::Canceled)]);
    rig.respond(1, 200, &[], true);
    assert_eq!(rig.frames(), []);
}
