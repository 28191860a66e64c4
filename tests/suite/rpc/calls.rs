//! Calls between the two ends of a tunnel.

use crate::rpc::kit::{self, Pair, T0, actions, data, fields, get, millis, new, ok, reset, small};
use pico_core::head::ResponseHead;
use pico_core::id::StreamId;
use pico_core::rpc::{Action, Input, Role, StreamEvent};
use pico_core::{Limits, Machine as _, Reason};
use std::time::Duration;

const D: Role = Role::Dialer;
const A: Role = Role::Acceptor;

#[test]
fn request_and_response_events_arrive_in_order() {
    let mut pair = Pair::new(&Limits::default());
    let head = get(&[("Host", "a.example"), ("x-ODD", "1"), ("accept", "*/*")]);
    let stream = pair.open(A, 7, head.clone(), false);
    pair.say(A, stream, data(b"hello", false));
    pair.say(A, stream, StreamEvent::Trailers(fields(&[("x-sum", "5")])));
    pair.exchange();
    assert_eq!(
        pair.heard(D),
        [
            StreamEvent::Request { head, end: false },
            data(b"hello", false),
            StreamEvent::Trailers(fields(&[("x-sum", "5")])),
        ]
    );
    pair.say(D, stream, StreamEvent::Response { head: ok(&[]), end: false });
    pair.say(D, stream, data(b"world", true));
    pair.exchange();
    assert_eq!(
        pair.heard(A),
        [StreamEvent::Response { head: ok(&[]), end: false }, data(b"world", true)]
    );
    assert_eq!((pair.dialer.calls(), pair.acceptor.calls()), (0, 0));
}

#[test]
fn both_sides_may_call_at_once() {
    let mut pair = Pair::new(&Limits::default());
    let one = pair.open(D, 1, get(&[]), true);
    let two = pair.open(A, 2, get(&[]), true);
    assert_eq!((one.0, two.0), (1, 2));
    pair.exchange();
    pair.say(A, one, StreamEvent::Response { head: ok(&[]), end: true });
    pair.say(D, two, StreamEvent::Response { head: ok(&[]), end: true });
    pair.exchange();
    let answer = StreamEvent::Response { head: ok(&[]), end: true };
    assert_eq!(pair.heard(D), [StreamEvent::Request { head: get(&[]), end: true }, answer.clone()]);
    assert_eq!(pair.heard(A), [StreamEvent::Request { head: get(&[]), end: true }, answer]);
}

#[test]
fn queued_data_is_bounded_however_large_the_peer_window() {
    let most = 1 << 30;
    let rich = Limits {
        streams: 1,
        window_bytes: most,
        window_bytes_max: most,
        tunnel_bytes: 2 * most,
        ..Limits::default()
    };
    let mut pair = Pair { dialer: new(D, &Limits::default()), acceptor: new(A, &rich), now: T0 };
    pair.exchange();
    actions(&mut pair.dialer);
    let stream = pair.open(D, 1, get(&[]), false);
    let held = 16 * 1024 * 1024;
    let credit = [Action::Said { stream, tag: Some(1), word: StreamEvent::Credit(held) }];
    assert_eq!(actions(&mut pair.dialer), credit);
    pair.say(D, stream, data(&vec![0; held], false));
    assert_eq!(actions(&mut pair.dialer), [], "no credit is due while all data is queued");
    pair.dialer.handle(T0, Input::Room(usize::MAX));
    let more = actions(&mut pair.dialer).into_iter().map(|action| {
        let Action::Said { word: StreamEvent::Credit(count), .. } = action else {
            panic!("{action:?}")
        };
        count
    });
    assert_eq!(more.sum::<usize>(), held);
}

#[test]
fn send_credit_is_granted_up_front_and_returned_as_data_is_consumed() {
    let mut pair = Pair::new(&small());
    let stream = pair.open(D, 1, get(&[]), false);
    let credit = |n| Action::Said { stream, tag: Some(1), word: StreamEvent::Credit(n) };
    assert_eq!(actions(&mut pair.dialer), [credit(128)]);
    pair.say(D, stream, data(&[1; 128], false));
    pair.exchange();
    assert_eq!(actions(&mut pair.dialer), []);
    pair.say(A, stream, StreamEvent::Credit(63));
    pair.exchange();
    assert_eq!(actions(&mut pair.dialer), [], "less than half of a window is not worth a frame");
    pair.say(A, stream, StreamEvent::Credit(1));
    pair.exchange();
    assert_eq!(actions(&mut pair.dialer), [credit(64)]);
}

#[test]
fn large_window_returns_credit_after_256_kib() {
    const BATCH: usize = 256 * 1024;
    let mut pair = Pair::new(&Limits { window_bytes: 4 * BATCH, streams: 4, ..Limits::default() });
    let stream = pair.open(D, 1, get(&[]), false);
    for _ in 0..8 {
        pair.say(D, stream, data(&vec![1; BATCH / 8], false));
        pair.exchange();
    }
    pair.say(A, stream, StreamEvent::Credit(BATCH - 1));
    assert!(!pair.acceptor.has_message());
    pair.say(A, stream, StreamEvent::Credit(1));
    assert!(pair.acceptor.has_message());
}

#[test]
fn credit_that_arrives_while_data_is_queued_is_not_lost() {
    let mut pair = Pair::new(&small());
    let stream = pair.open(D, 1, get(&[]), false);
    pair.say(D, stream, data(&[1; 64], false));
    pair.exchange();
    actions(&mut pair.dialer);
    pair.dialer.handle(T0, Input::Room(0));
    pair.say(D, stream, data(&[2; 64], false));
    pair.say(A, stream, StreamEvent::Credit(64));
    pair.exchange();
    let credit = Action::Said { stream, tag: Some(1), word: StreamEvent::Credit(64) };
    assert_eq!(actions(&mut pair.dialer), [credit]);
}

#[test]
fn data_waits_for_write_capacity_and_streams_are_served_round_robin() {
    let mut pair = Pair::new(&Limits { frame_bytes: 2000, ..Limits::default() });
    pair.dialer.handle(T0, Input::Room(0));
    let one = pair.open(D, 1, get(&[]), false);
    let two = pair.open(D, 2, get(&[]), false);
    pair.say(D, one, data(&[1; 4000], true));
    pair.say(D, two, data(&[2; 4000], true));
    pair.exchange();
    assert_eq!(pair.heard(A).len(), 2, "headers need no write capacity");
    for (bytes, end) in [(1, false), (2, false), (1, true), (2, true)] {
        pair.dialer.handle(T0, Input::Room(1));
        pair.exchange();
        assert_eq!(pair.heard(A), [data(&[bytes; 2000], end)]);
    }
    pair.dialer.handle(T0, Input::Room(1));
    assert!(!pair.dialer.has_message());
}

#[test]
fn unsent_request_fails_as_unprocessed_when_the_connection_is_lost() {
    let mut pair = Pair::new(&Limits::default());
    pair.open(D, 1, get(&[]), true);
    pair.exchange();
    pair.open(D, 2, get(&[]), true);
    pair.dialer.handle(T0, Input::Lost(Reason::ConnectionLost));
    assert_eq!(
        pair.heard(D),
        [reset(Reason::ConnectionLost, true), reset(Reason::ConnectionLost, false)]
    );
    assert!(!pair.dialer.has_message(), "an unsent request must not be sent later");
    assert_eq!(pair.dialer.deadline(), None);
}

#[test]
fn an_upgraded_stream_carries_bytes_both_ways_until_each_ends() {
    let mut pair = Pair::new(&Limits::default());
    let stream = pair.open(A, 1, get(&[("upgrade", "websocket")]), false);
    pair.exchange();
    let status = http::StatusCode::SWITCHING_PROTOCOLS;
    let head = ResponseHead::new(status, b"Switching Protocols", fields(&[]));
    pair.say(D, stream, StreamEvent::Response { head, end: false });
    pair.say(D, stream, data(b"raw", true));
    pair.exchange();
    assert_eq!(pair.heard(A).last(), Some(&data(b"raw", true)));
    pair.say(A, stream, data(b"still", false));
    pair.say(A, stream, data(b"", true));
    pair.exchange();
    assert!(pair.heard(D).ends_with(&[data(b"still", false), data(b"", true)]));
    assert_eq!(pair.acceptor.calls(), 0);
}

#[test]
fn call_over_the_peer_stream_limit_is_refused_locally() {
    let wide = small();
    let narrow = Limits { streams: 1, ..small() };
    let mut pair = Pair { dialer: new(D, &wide), acceptor: new(A, &narrow), now: T0 };
    pair.exchange();
    assert!(pair.dialer.may_open());
    pair.open(D, 1, get(&[]), true);
    assert!(!pair.dialer.may_open());
    pair.open(D, 2, get(&[]), true);
    assert_eq!(pair.heard(D), [reset(Reason::StreamLimit, false)]);
}

#[test]
fn headers_over_the_peer_limit_fail_only_their_call() {
    let mut pair = Pair::new(&small());
    let value = "v".repeat(8000);
    pair.open(D, 1, get(&[("a", &value)]), true);
    assert_eq!(pair.heard(D), [reset(Reason::HeadTooLarge, false)]);
    let many = [("a", "b"); 30];
    let stream = pair.open(D, 2, get(&[]), true);
    pair.exchange();
    pair.heard(A);
    pair.say(A, stream, StreamEvent::Response { head: ok(&many), end: true });
    assert_eq!(pair.heard(A), [reset(Reason::BadResponse, true)]);
    pair.exchange();
    assert_eq!(pair.heard(D), [reset(Reason::BadResponse, true)]);
}

#[test]
fn reset_discards_queued_data_of_its_own_call_only() {
    let mut pair = Pair::new(&small());
    pair.dialer.handle(T0, Input::Room(0));
    let one = pair.open(D, 1, get(&[]), false);
    let two = pair.open(D, 2, get(&[]), false);
    pair.say(D, one, data(&[1; 100], true));
    pair.say(D, two, data(&[2; 100], true));
    pair.say(D, one, reset(Reason::Canceled, false));
    pair.exchange();
    pair.dialer.handle(T0, Input::Room(usize::MAX));
    pair.exchange();
    let events = pair.heard(A);
    assert!(events.contains(&reset(Reason::Canceled, false)));
    assert!(events.ends_with(&[data(&[2; 64], false), data(&[2; 36], true)]), "{events:?}");
}

#[test]
fn batched_frames_respect_the_message_size_limit() {
    let limits = small();
    let mut pair = Pair::new(&limits);
    let streams: Vec<_> = (0..4).map(|tag| pair.open(D, tag, get(&[]), false)).collect();
    for stream in streams {
        pair.say(D, stream, data(&[7; 128], true));
    }
    let sent = kit::messages(&mut pair.dialer);
    assert!(sent.len() > 2, "{} messages", sent.len());
    assert!(sent.iter().all(|message| message.len() <= limits.message_bytes));
    for message in sent {
        kit::deliver(&mut pair.acceptor, T0, &message);
    }
    let bytes = |event: &StreamEvent| {
        if let StreamEvent::Data { bytes, .. } = event { bytes.len() } else { 0 }
    };
    assert_eq!(pair.heard(A).iter().map(bytes).sum::<usize>(), 4 * 128);
}

#[test]
fn repeated_write_capacity_reports_do_not_accumulate() {
    let mut pair = Pair::new(&Limits { frame_bytes: 2000, ..Limits::default() });
    pair.dialer.handle(T0, Input::Room(0));
    let stream = pair.open(D, 1, get(&[]), false);
    pair.say(D, stream, data(&vec![1; 20_000], true));
    kit::messages(&mut pair.dialer);
    for _ in 0..3 {
        pair.dialer.handle(T0, Input::Room(5000));
    }
    let framed: usize = kit::messages(&mut pair.dialer).iter().map(bytes::Bytes::len).sum();
    assert!((5000..7100).contains(&framed), "{framed} bytes for 5000");
}

#[test]
fn a_silent_peer_is_lost_after_two_heartbeats() {
    let mut pair = Pair::new(&Limits::default());
    assert_eq!(pair.acceptor.deadline(), Some(millis(10_000)));
    pair.acceptor.tick(millis(10_000));
    assert_eq!(kit::messages(&mut pair.acceptor).len(), 1, "a ping");
    pair.acceptor.tick(millis(19_999));
    assert_eq!(actions(&mut pair.acceptor), []);
    pair.acceptor.tick(millis(20_000));
    assert_eq!(actions(&mut pair.acceptor), [Action::Closed(Reason::HeartbeatTimeout)]);
}

#[test]
fn peer_that_sends_no_hello_times_out() {
    let mut lone = new(D, &Limits::default());
    assert_eq!(lone.deadline(), Some(millis(10_000)));
    lone.tick(millis(10_000));
    assert_eq!(actions(&mut lone), [Action::Closed(Reason::HeartbeatTimeout)]);
    assert_eq!(lone.deadline(), None);
}

#[test]
fn pong_reports_the_round_trip_time() {
    let mut pair = Pair::new(&Limits::default());
    pair.now = millis(10_000);
    pair.acceptor.tick(pair.now);
    let there = kit::messages(&mut pair.acceptor).remove(0);
    kit::deliver(&mut pair.dialer, pair.now, &there);
    let back = kit::messages(&mut pair.dialer).remove(0);
    kit::deliver(&mut pair.acceptor, millis(10_012), &back);
    assert_eq!(actions(&mut pair.acceptor), [Action::RoundTrip(Duration::from_millis(12))]);
}

#[test]
fn pings_of_idle_tunnels_are_aligned_in_time() {
    let next_ping = |first: u64| {
        let mut pair = Pair::new(&Limits::default());
        pair.now = millis(10_000 + first);
        for _ in 0..10 {
            pair.acceptor.tick(pair.now);
            pair.exchange();
            pair.now = pair.acceptor.deadline().expect("a ping");
        }
        pair.now
    };
    assert_eq!([1, 50, 99].map(next_ping), [next_ping(0); 3]);
    assert!(next_ping(100) > next_ping(0));
}

#[test]
fn idle_tunnel_pings_four_times_a_minute_and_more_often_after_a_call() {
    let mut pair = Pair::new(&Limits::default());
    let pings_in_a_minute = |pair: &mut Pair| {
        for _ in 0..120 {
            pair.now = pair.now + Duration::from_millis(500);
            for side in [A, D] {
                let now = pair.now;
                pair.at(side).tick(now);
                pair.exchange();
            }
        }
        let told = [A, D].map(|side| actions(pair.at(side)));
        told.iter().flatten().filter(|action| matches!(action, Action::RoundTrip(_))).count()
    };
    assert_eq!([(); 3].map(|()| pings_in_a_minute(&mut pair)), [6, 4, 4]);
    let stream = pair.open(A, 1, get(&[]), true);
    pair.exchange();
    pair.say(D, stream, StreamEvent::Response { head: ok(&[]), end: true });
    // The first ping of this minute was scheduled before the call, with the longer idle interval.
    assert_eq!(pings_in_a_minute(&mut pair), 5);
    let mut pair = Pair::new(&Limits { heartbeat: Duration::from_secs(5), ..Limits::default() });
    assert_eq!(
        [(); 3].map(|()| pings_in_a_minute(&mut pair)),
        [12; 3],
        "a configured heartbeat interval must not change"
    );
}

#[test]
fn machine_struct_is_at_most_768_bytes() {
    assert!(size_of::<kit::Tunnel>() <= 768, "{}", size_of::<kit::Tunnel>());
}

#[test]
fn call_accepts_at_most_1000_interim_responses() {
    let mut pair = Pair::new(&Limits::default());
    let stream = pair.open(A, 1, get(&[]), true);
    let other = pair.open(A, 2, get(&[]), true);
    pair.exchange();
    let mut head = ok(&[]);
    head.status = http::StatusCode::EARLY_HINTS;
    for _ in 0..1000 {
        pair.say(D, stream, StreamEvent::Response { head: head.clone(), end: false });
    }
    pair.exchange();
    assert_eq!(pair.heard(A).len(), 1000);
    actions(&mut pair.dialer);
    pair.say(D, stream, StreamEvent::Response { head, end: false });
    pair.exchange();
    assert_eq!(pair.heard(A), [reset(Reason::BadResponse, true)]);
    assert_eq!(pair.heard(D), [reset(Reason::BadResponse, true)]);
    pair.say(D, other, StreamEvent::Response { head: ok(&[]), end: true });
    pair.exchange();
    assert_eq!(pair.heard(A).len(), 1, "other calls must continue");
}

#[test]
fn peer_gets_one_extra_heartbeat_after_a_local_suspension() {
    for answered in [true, false] {
        let mut pair = Pair::new(&Limits::default());
        pair.dialer.tick(millis(60_000));
        assert_eq!(actions(&mut pair.dialer), [], "input from the suspension is still unread");
        assert_eq!(kit::messages(&mut pair.dialer).len(), 1, "a ping");
        pair.dialer.tick(millis(60_000));
        assert!(!pair.dialer.has_message());
        assert_eq!(pair.dialer.deadline(), Some(millis(70_000)));
        if answered {
            let pong = [&[9, 0, 0, 8][..], &[0; 8]].concat();
            kit::deliver(&mut pair.dialer, millis(60_001), &pong);
            pair.dialer.tick(millis(99_000));
            assert_eq!(actions(&mut pair.dialer), [], "a second suspension gets another heartbeat");
        } else {
            pair.dialer.tick(millis(99_000));
            assert_eq!(actions(&mut pair.dialer), [Action::Closed(Reason::HeartbeatTimeout)]);
        }
    }
}

/// Sends a complete request from the acceptor and then abandons the call. The dialer still receives
/// the request.
fn abandoned(pair: &mut Pair) -> StreamId {
    let stream = pair.open(A, 1, get(&[]), false);
    pair.say(A, stream, data(b"body", true));
    pair.say(A, stream, reset(Reason::Closed, true));
    pair.exchange();
    stream
}

#[test]
fn an_abandoned_call_ends_with_a_final_response_and_a_drain_waits_for_it() {
    let mut pair = Pair::new(&small());
    let stream = abandoned(&mut pair);
    pair.dialer.handle(T0, Input::Drain);
    pair.exchange();
    assert!(!actions(&mut pair.dialer).contains(&Action::Drained));
    let head = ResponseHead::new(http::StatusCode::CONTINUE, b"", fields(&[]));
    pair.say(D, stream, StreamEvent::Response { head, end: false });
    assert_eq!(actions(&mut pair.dialer), []);
    pair.say(D, stream, StreamEvent::Response { head: ok(&[]), end: false });
    let event = reset(Reason::Closed, true);
    assert_eq!(
        actions(&mut pair.dialer),
        [Action::Said { stream, tag: None, word: event }, Action::Drained]
    );
    pair.exchange();
    assert_eq!((pair.heard(A), pair.acceptor.calls()), (vec![], 0));
}

#[test]
fn oldest_abandoned_call_is_evicted_at_the_stream_limit() {
    let mut pair = Pair::new(&small());
    pair.open(A, 1, get(&[]), true);
    let [stream, ..] = [(); 3].map(|()| abandoned(&mut pair));
    actions(&mut pair.dialer);
    let new = pair.open(A, 1, get(&[]), true);
    pair.exchange();
    let oldest = Action::Said { stream, tag: None, word: reset(Reason::Closed, true) };
    let opened = Action::Opened { stream: new, head: get(&[]), end: true };
    assert_eq!(actions(&mut pair.dialer)[..2], [oldest, opened]);
    assert_eq!(pair.dialer.calls(), small().streams);
}
