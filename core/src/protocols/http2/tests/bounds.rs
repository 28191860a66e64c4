//! Tests of the limits on memory and work that a peer can cause.

use super::kit::{GET, POST, Rig, goaway, reset, wire};
use crate::basics::limits::Limits;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::protocols::http2::frame::{END_HEADERS, ErrorCode, Kind};
use crate::protocols::http2::server::{Action, Input};

#[test]
fn reset_stream_counts_against_the_limit_until_its_request_is_aborted() {
    let mut rig = Rig::with(Limits { streams: 2, ..Limits::default() });
    for id in [1, 3] {
        rig.head(id, GET, true);
        rig.send(Kind::Reset, 0, id, &[0; 4]);
    }
    rig.actions();
    rig.head(5, GET, true);
    assert_eq!(rig.ended(), [reset(5, ErrorCode::RefusedStream)]);
    assert_eq!(rig.actions(), []);
    rig.input(Input::Abort(3));
    rig.head(7, GET, true);
    assert!(matches!(rig.actions()[..], [Action::Request(7, _)]));
    // The refused stream's header block was still decoded, so no compression error occurs.
    assert_eq!(rig.ended(), []);
}

#[test]
fn rapid_reset_flood_gets_enhance_your_calm() {
    let mut rig = Rig::new();
    let mut id = 1;
    while id < 4000 && rig.machine.is_idle() {
        rig.head(id, GET, true);
        rig.send(Kind::Reset, 0, id, &[0; 4]);
        rig.input(Input::Abort(id));
        rig.actions();
        if rig.ended() == [goaway(ErrorCode::EnhanceYourCalm)] {
            break;
        }
        id += 2;
    }
    assert_eq!(id, 2001);
    // The rate limit on resets also applies to a client that provokes the server into sending them.
    let mut rig = Rig::new();
    let mut id = 1;
    let mut calm = false;
    while id < 4000 && !calm {
        rig.head(id, &[(":method", "GET")], true);
        calm = rig.ended().contains(&goaway(ErrorCode::EnhanceYourCalm));
        id += 2;
    }
    assert_eq!((id, calm), (2003, true));
}

#[test]
fn canceling_answered_or_old_requests_leaves_the_reset_budget_unchanged() {
    let mut rig = Rig::new();
    let mut ids = (1..).step_by(2);
    let cancel = |rig: &mut Rig, id| {
        rig.send(Kind::Reset, 0, id, &[0, 0, 0, 8]);
        rig.input(Input::Abort(id));
        rig.actions();
        rig.ended()
    };
    for id in ids.by_ref().take(1500) {
        rig.head(id, GET, true);
        rig.respond(id, 200, &[], false);
        assert_eq!(cancel(&mut rig, id), []);
    }
    let waiting: Vec<u32> = ids.by_ref().take(Limits::default().client_streams).collect();
    for id in &waiting {
        rig.head(*id, GET, true);
    }
    rig.wait(Duration::from_secs(1));
    for id in waiting {
        assert_eq!(cancel(&mut rig, id), []);
    }
    let rapid = ids.take(2000).take_while(|id| {
        rig.head(*id, GET, true);
        cancel(&mut rig, *id).is_empty()
    });
    assert_eq!(rapid.count(), 1000);
}

#[test]
fn large_headers_lower_the_concurrent_stream_limit() {
    for (padding, expected) in [(0, 1024), (950, 132)] {
        let mut rig = Rig::with(Limits { head_bytes: 1000, ..Limits::default() });
        let padding = "x".repeat(padding);
        let list = [GET, &[("x", &padding)]].concat();
        let accepted = (1..4000).step_by(2).take_while(|id| {
            rig.head(*id, &list, true);
            !rig.actions().is_empty()
        });
        assert_eq!(accepted.count(), expected);
        assert_eq!(rig.ended()[0].2, ErrorCode::RefusedStream.to_u32());
        rig.input(Input::Abort(1));
        rig.head(4001, &list, true);
        assert!(matches!(rig.actions()[..], [Action::Request(4001, _)]));
    }
}

#[test]
fn control_and_empty_frames_are_rate_limited_but_data_is_not() {
    let idle: [(Kind, u8, u32, &[u8]); 6] = [
        (Kind::Ping, 0, 0, &[0; 8]),
        (Kind::Settings, 0, 0, &[]),
        (Kind::Priority, 0, 1, &[0; 5]),
        (Kind::Data, 0, 1, &[]),
        (Kind::WindowUpdate, 0, 1, &[0, 0, 0, 1]),
        (Kind::Other, 0, 1, &[]),
    ];
    for (kind, flags, stream, payload) in idle {
        let mut rig = Rig::new();
        rig.head(1, POST, false);
        let some = wire(kind, flags, stream, payload).repeat(1000);
        (0..9).for_each(|_| rig.feed(&some));
        assert_eq!(rig.ended(), [], "{kind:?}");
        rig.feed(&some);
        rig.feed(&some);
        assert_eq!(rig.ended(), [goaway(ErrorCode::EnhanceYourCalm)], "{kind:?}");
    }
    let mut rig = Rig::new();
    rig.head(1, POST, false);
    rig.input(Input::Credit(1, 1 << 20));
    let some = wire(Kind::Data, 0, 1, b"a").repeat(1000);
    (0..50).for_each(|_| rig.feed(&some));
    assert_eq!(rig.ended(), []);
}

#[test]
fn flood_of_rejected_requests_gets_goaway() {
    let mut rig = Rig::with(Limits { head_bytes: 1000, ..Limits::default() });
    let long = "x".repeat(1000);
    let mut id = 1;
    let mut calm = false;
    while id < 4000 && !calm {
        rig.head(id, &[GET, &[("x-long", &long)]].concat(), true);
        rig.respond(id, 431, &[], true);
        calm = rig.ended().contains(&goaway(ErrorCode::NoError));
        id += 2;
    }
    assert_eq!((id, calm), (2003, true));
}

#[test]
fn flood_of_one_byte_window_updates_closes_the_connection() {
    let mut rig = Rig::new();
    rig.send(Kind::Settings, 0, 0, &[0, 4, 0, 0, 0, 0]);
    rig.head(1, GET, true);
    rig.respond(1, 200, &[], false);
    rig.body(1, &vec![0; 60_000], true);
    let mut count = 0;
    while count < 20_000 && rig.ended().is_empty() {
        rig.send(Kind::WindowUpdate, 0, 1, &[0, 0, 0, 1]);
        count += 1;
    }
    assert!((9000..=10_000).contains(&count), "{count}");
}

#[test]
fn continuation_flood_closes_the_connection() {
    let mut rig = Rig::new();
    rig.send(Kind::Headers, 0, 1, &[]);
    let frames = (0..1000).take_while(|_| {
        rig.send(Kind::Continuation, 0, 1, &[0x82]);
        rig.ended().is_empty()
    });
    assert!(frames.count() < 100);
    let mut rig = Rig::new();
    rig.send(Kind::Headers, 0, 1, &[]);
    let frames = (0..1000).take_while(|_| {
        rig.send(Kind::Continuation, 0, 1, &[0; 16_384]);
        rig.ended().is_empty()
    });
    assert!(frames.count() < 10);
}

#[test]
fn hpack_bomb_is_rejected_as_too_large() {
    let mut rig = Rig::new();
    // A field of about 2,000 bytes, repeated many times by its HPACK index.
    let long = "x".repeat(2000);
    let block = rig.block(&[GET, &[("x-long", &long)]].concat());
    let again = [&block[..], &[0xbe; 10_000]].concat();
    rig.send(Kind::Headers, END_HEADERS | 1, 1, &again);
    assert_eq!(rig.actions(), [Action::Malformed(1, Reason::HeadTooLarge)]);
}

#[test]
fn reading_pauses_while_too_many_ping_acks_are_queued() {
    let limits = Limits { outbox_bytes: 10_000, ..Limits::default() };
    let mut rig = Rig::with(limits);
    rig.head(1, GET, true);
    rig.respond(1, 200, &[], false);
    rig.body(1, &vec![0; 60_000], true);
    assert!(rig.machine.read_capacity() > 0, "body data alone must not stop reading");
    let pings = wire(Kind::Ping, 0, 0, &[0; 8]).repeat(1000);
    rig.feed(&pings);
    assert_eq!(rig.machine.read_capacity(), 0);
    rig.frames();
    assert!(rig.machine.read_capacity() > 0);
}

#[test]
fn queued_small_chunks_are_coalesced_into_one_frame() {
    let mut rig = Rig::new();
    rig.send(Kind::Settings, 0, 0, &[0, 4, 0, 0, 0, 0]);
    rig.head(1, GET, true);
    rig.respond(1, 200, &[], false);
    (0..100).for_each(|_| rig.body(1, b"abc", false));
    rig.frames();
    rig.send(Kind::WindowUpdate, 0, 1, &[0, 0, 1, 0]);
    let sizes: Vec<usize> = rig.frames().iter().map(|frame| frame.payload.len()).collect();
    assert_eq!(sizes, [256]);
}
