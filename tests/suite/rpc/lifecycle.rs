//! Long-lived tunnels: pongs alone keep a tunnel alive, and finished calls release their resources
//! for later calls.
#![allow(
    clippy::wildcard_enum_match_arm,
    reason = "what a test does not look at is not its matter"
)]

use crate::rpc::kit::{Pair, actions, data, deliver, get, messages, millis, ok, reset, small};
use pico_core::rpc::{Action, Input, Role, StreamEvent};
use pico_core::{Limits, Machine as _, Reason};

const D: Role = Role::Dialer;
const A: Role = Role::Acceptor;

#[test]
fn an_idle_tunnel_lives_as_long_as_its_pings_are_answered() {
    let mut pair = Pair::new(&Limits::default());
    for beat in 1..=20 {
        // From the seventh heartbeat on, the tunnel counts as idle and pings every 15 s.
        let now = millis(10_000 * beat + 5_000 * u64::saturating_sub(beat, 6));
        pair.acceptor.tick(now);
        let pings = messages(&mut pair.acceptor);
        assert_eq!(pings.len(), 1, "expected one ping per heartbeat");
        // The peer sends only pongs.
        deliver(&mut pair.dialer, now, &pings[0]);
        for pong in messages(&mut pair.dialer) {
            deliver(&mut pair.acceptor, now, &pong);
        }
        let told = actions(&mut pair.acceptor);
        assert!(matches!(told[..], [Action::RoundTrip(_)]), "beat {beat}: {told:?}");
    }
}

#[test]
fn drain_completes_exactly_when_the_last_call_ends() {
    let mut pair = Pair::new(&Limits::default());
    let stream = pair.open(D, 1, get(&[]), true);
    pair.exchange();
    pair.acceptor.handle(pair.now, Input::Drain);
    pair.exchange();
    let drained = |pair: &mut Pair| actions(&mut pair.acceptor).contains(&Action::Drained);
    assert!(!drained(&mut pair), "a call is in flight");
    pair.say(A, stream, StreamEvent::Response { head: ok(&[]), end: false });
    pair.exchange();
    assert!(!drained(&mut pair), "the response is incomplete");
    pair.say(A, stream, data(b"bye", true));
    assert!(drained(&mut pair));
    pair.exchange();
    assert!(!drained(&mut pair), "the drain must be reported only once");
}

#[test]
fn no_call_is_sent_to_a_draining_peer() {
    let mut pair = Pair::new(&Limits::default());
    pair.acceptor.handle(pair.now, Input::Drain);
    pair.exchange();
    assert_eq!(actions(&mut pair.dialer), [Action::PeerDrains]);
    assert!(!pair.dialer.may_open());
    let stream = pair.open(D, 1, get(&[]), true);
    let event = reset(Reason::Draining, false);
    assert_eq!(actions(&mut pair.dialer), [Action::Said { stream, tag: Some(1), word: event }]);
    assert_eq!(messages(&mut pair.dialer).len(), 0, "the refused call must not be sent");
}

#[test]
fn stream_with_many_queued_chunks_gets_one_turn_per_round() {
    let mut pair = Pair::new(&Limits { frame_bytes: 2000, ..Limits::default() });
    pair.dialer.handle(pair.now, Input::Room(0));
    let calls = [pair.open(D, 1, get(&[]), false), pair.open(D, 2, get(&[]), false)];
    for end in [false, false, true] {
        pair.say(D, calls[0], data(&[1; 2000], end));
    }
    pair.say(D, calls[1], data(&[2; 2000], true));
    pair.exchange();
    assert_eq!(pair.heard(A).len(), 2, "headers need no write capacity");
    for (byte, end) in [(1, false), (2, true), (1, false), (1, true)] {
        pair.dialer.handle(pair.now, Input::Room(1));
        pair.exchange();
        assert_eq!(pair.heard(A), [data(&[byte; 2000], end)]);
    }
}

#[test]
fn windows_of_consecutive_calls_all_grow_to_the_maximum() {
    let mut pair = Pair::new(&small());
    let most: Vec<usize> = (0..20).map(|tag| grown(&mut pair, tag)).collect();
    assert_eq!(most, [small().window_bytes_max; 20]);
}

/// Runs one call to completion, and returns the largest flow-control window that it was granted.
fn grown(pair: &mut Pair, tag: u64) -> usize {
    let stream = pair.open(D, tag, get(&[]), false);
    let mut most = 0;
    for _ in 0..50 {
        pair.exchange();
        let credit = |action| {
            let Action::Said { word: StreamEvent::Credit(count), .. } = action else { return 0 };
            count
        };
        let granted: usize = actions(&mut pair.dialer).into_iter().map(credit).sum();
        most = most.max(granted);
        pair.say(D, stream, data(&vec![0; granted], false));
        pair.exchange();
        actions(&mut pair.acceptor);
        pair.say(A, stream, StreamEvent::Credit(usize::MAX));
    }
    pair.say(D, stream, data(&[], true));
    pair.exchange();
    pair.say(A, stream, StreamEvent::Response { head: ok(&[]), end: true });
    pair.exchange();
    actions(&mut pair.dialer);
    actions(&mut pair.acceptor);
    assert_eq!((pair.dialer.calls(), pair.acceptor.calls()), (0, 0));
    pair.acceptor.handle(pair.now, Input::Room(usize::MAX));
    most
}
