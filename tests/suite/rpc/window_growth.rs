//! When and by how much the flow-control window of a stream grows.

use crate::rpc::kit::{self, Pair, T0, actions, data, get, millis, new, ok, small};
use bytes::Bytes;
use pico_core::id::StreamId;
use pico_core::rpc::{Action, Input, Role, StreamEvent};
use pico_core::{Limits, Machine as _};
use std::collections::VecDeque;
use std::time::Duration;

const D: Role = Role::Dialer;
const A: Role = Role::Acceptor;

#[test]
fn windows_grow_for_a_fast_consumer_within_the_tunnel_limit() {
    let limits = small();
    let mut pair = Pair::new(&limits);
    let streams: Vec<_> = (0..4).map(|tag| pair.open(D, tag, get(&[]), false)).collect();
    let mut granted = [0_usize; 4];
    let mut sent = [0_usize; 4];
    let mut most = 0;
    for _ in 0..200 {
        for action in actions(&mut pair.dialer) {
            if let Action::Said { tag: Some(tag), word: StreamEvent::Credit(n), .. } = action {
                granted[usize::try_from(tag).unwrap()] += n;
            }
        }
        let open: usize = granted.iter().zip(&sent).map(|(g, s)| g - s).sum();
        most = most.max(open);
        for (at, stream) in streams.iter().enumerate() {
            let count = granted[at] - sent[at];
            sent[at] = granted[at];
            pair.say(D, *stream, data(&vec![0; count], false));
        }
        pair.exchange();
        actions(&mut pair.acceptor);
        for stream in &streams {
            pair.say(A, *stream, StreamEvent::Credit(usize::MAX));
        }
        pair.exchange();
    }
    assert!(most > 4 * limits.window_bytes, "grew to {most}");
    assert!(most <= limits.tunnel_bytes + 4 * limits.window_bytes, "grew to {most}");
}

/// Returns the credit that the acceptor has received since the previous call.
fn credit(pair: &mut Pair) -> usize {
    let granted = |action| {
        let Action::Said { word: StreamEvent::Credit(count), .. } = action else { return 0 };
        count
    };
    actions(&mut pair.acceptor).into_iter().map(granted).sum()
}

/// Sends data from the acceptor for `round_trips` round trips of `each` milliseconds. Returns the
/// number of bytes transferred in the last one.
fn carry(pair: &mut Pair, stream: StreamId, round_trips: u64, each: u64) -> usize {
    let mut came = 0;
    for _ in 0..round_trips {
        came = credit(pair);
        pair.say(A, stream, data(&vec![0; came], false));
        let there = kit::messages(&mut pair.acceptor);
        pair.now = pair.now + Duration::from_millis(each);
        for message in there {
            kit::deliver(&mut pair.dialer, pair.now, &message);
        }
        actions(&mut pair.dialer);
        pair.say(D, stream, StreamEvent::Credit(came));
        for message in kit::messages(&mut pair.dialer) {
            kit::deliver(&mut pair.acceptor, pair.now, &message);
        }
    }
    came
}

#[test]
fn window_grows_when_latency_exceeds_the_last_measured_rtt() {
    let mut pair = Pair::new(&Limits::default());
    let stream = pair.open(D, 1, get(&[]), false);
    pair.exchange();
    pair.say(A, stream, StreamEvent::Response { head: ok(&[]), end: false });
    let first = carry(&mut pair, stream, 1, 100);
    let last = carry(&mut pair, stream, 8, 100);
    assert!(last >= 16 * first, "{last} bytes in a round trip, and at first {first}");
}

/// Creates a pair of tunnel ends that have both measured an RTT of `round_trip` milliseconds.
fn apart(round_trip: u64) -> Pair {
    let [mut dialer, mut acceptor] = [D, A].map(|role| new(role, &Limits::default()));
    let hellos = [&mut acceptor, &mut dialer].map(kit::messages);
    for (end, hello) in [&mut dialer, &mut acceptor].into_iter().zip(hellos) {
        end.handle(T0, Input::Room(usize::MAX));
        kit::deliver(end, T0, &hello.concat());
    }
    let mut pair = Pair { dialer, acceptor, now: millis(round_trip) };
    pair.exchange();
    pair
}

#[test]
fn windows_start_larger_on_lightly_used_high_latency_links_and_grow_fourfold() {
    let kibibytes = |round_trip, others| {
        let mut pair = apart(round_trip);
        for tag in 0..others {
            pair.open(D, tag, get(&[]), true);
        }
        pair.exchange();
        actions(&mut pair.acceptor);
        let stream = pair.open(D, others, get(&[]), true);
        pair.exchange();
        pair.say(A, stream, StreamEvent::Response { head: ok(&[]), end: false });
        [(); 4].map(|()| carry(&mut pair, stream, 1, round_trip) / 1024)
    };
    assert_eq!(kibibytes(1, 0), [64, 256, 1024, 4096]);
    assert_eq!(kibibytes(100, 0), [256, 1024, 4096, 16_384]);
    assert_eq!(kibibytes(100, 400), [64, 256, 1024, 4096]);
}

/// Simulates `round_trips` round trips of 100 ms, and returns those in which the sender has less
/// credit than TCP could carry.
///
/// TCP's congestion window starts at ten segments and grows by `growth` percent per round trip.
/// Credit takes `late` round trips to reach the sender.
fn starved(has_body: bool, growth: usize, late: usize, round_trips: usize) -> Vec<usize> {
    let mut pair = apart(100);
    let stream = pair.open(D, 1, get(&[]), !has_body);
    pair.exchange();
    // The service takes two seconds to start its response.
    pair.now = pair.now + Duration::from_secs(2);
    pair.say(A, stream, StreamEvent::Response { head: ok(&[]), end: false });
    let (mut left, mut carried) = (0, 14_480);
    let mut on_its_way = VecDeque::from(vec![Vec::<Bytes>::new(); late]);
    let is_starved = |_: &usize| {
        for message in on_its_way.pop_front().into_iter().flatten() {
            kit::deliver(&mut pair.acceptor, pair.now, &message);
        }
        left += credit(&mut pair);
        let (count, starved) = (carried.min(left), left < carried);
        (left, carried) = (left - count, carried * (100 + growth) / 100);
        pair.say(A, stream, data(&vec![0; count], false));
        pair.now = pair.now + Duration::from_millis(100);
        for message in kit::messages(&mut pair.acceptor) {
            kit::deliver(&mut pair.dialer, pair.now, &message);
        }
        actions(&mut pair.dialer);
        pair.say(D, stream, StreamEvent::Credit(count));
        on_its_way.push_back(kit::messages(&mut pair.dialer));
        starved
    };
    (0..round_trips).filter(is_starved).collect()
}

#[test]
fn window_stays_ahead_of_tcp_slow_start() {
    for has_body in [false, true] {
        assert_eq!(starved(has_body, 100, 1, 8), [0; 0], "{has_body}");
    }
    // With packet loss, credit arrives late and the congestion window grows more slowly.
    assert_eq!(starved(false, 30, 3, 16), [0; 0]);
}

#[test]
fn window_growth_is_bounded_for_a_slow_consumer() {
    let mut pair = apart(100);
    let stream = pair.open(D, 1, get(&[]), true);
    pair.exchange();
    pair.say(A, stream, StreamEvent::Response { head: ok(&[]), end: false });
    let (mut unread, mut on_its_way) = (0, VecDeque::from([0; 10]));
    for step in 0..1_000 {
        // The sender pauses periodically, which lets the consumer catch up.
        let pauses = step % 400 >= 350;
        on_its_way.push_back(if pauses { 0 } else { credit(&mut pair) });
        let count = on_its_way.pop_front().unwrap();
        pair.say(A, stream, data(&vec![0; count], false));
        pair.exchange();
        actions(&mut pair.dialer);
        unread += count;
        assert!(unread <= 4 << 20, "{unread}");
        // The consumer reads at 50 Mbit/s, so the bandwidth-delay product is 625 kB.
        assert!(unread >= 62_500 || !(100..350).contains(&step), "{unread}");
        pair.now = pair.now + Duration::from_millis(10);
        pair.say(D, stream, StreamEvent::Credit(62_500));
        unread = unread.saturating_sub(62_500);
        pair.exchange();
    }
}

#[test]
fn window_does_not_grow_when_a_stalled_consumer_catches_up() {
    // The second stall is too short to count as a standing queue.
    for (round_trip, stall) in [(100, 1_000), (5, 200)] {
        let mut pair = apart(round_trip);
        let stream = pair.open(D, 1, get(&[]), true);
        pair.exchange();
        pair.say(A, stream, StreamEvent::Response { head: ok(&[]), end: false });
        let window = credit(&mut pair);
        pair.say(A, stream, data(&vec![0; window], false));
        pair.exchange();
        pair.now = pair.now + Duration::from_millis(stall);
        pair.say(D, stream, StreamEvent::Credit(window));
        pair.exchange();
        assert_eq!(credit(&mut pair), window, "{stall} ms");
    }
}

#[test]
fn window_grows_when_the_consumer_reads_in_small_pieces() {
    let mut pair = apart(8);
    let stream = pair.open(D, 1, get(&[]), true);
    pair.exchange();
    pair.say(A, stream, StreamEvent::Response { head: ok(&[]), end: false });
    let mut left = credit(&mut pair);
    // The consumer completes a full window with the first piece of the second batch.
    for (count, piece) in [(48 * 1024, 48 * 1024), (64 * 1024, 16 * 1024)] {
        pair.say(A, stream, data(&vec![0; count], false));
        pair.exchange();
        (0..count / piece).for_each(|_| pair.say(D, stream, StreamEvent::Credit(piece)));
        pair.exchange();
        left = left - count + credit(&mut pair);
    }
    assert!(left > 128 * 1024, "{left}");
}

#[test]
fn window_keeps_growing_after_a_packet_loss_delay() {
    let mut pair = apart(100);
    let stream = pair.open(D, 1, get(&[]), true);
    pair.exchange();
    pair.say(A, stream, StreamEvent::Response { head: ok(&[]), end: false });
    let came = [100, 600, 100].map(|late| carry(&mut pair, stream, 1, late) / 1024);
    assert_eq!(came, [256, 1024, 4096]);
}
