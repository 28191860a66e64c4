//! Property tests of the RPC state machine with arbitrary stream events, input splits and bytes.
#![allow(
    clippy::unwrap_used,
    clippy::wildcard_enum_match_arm,
    reason = "what a test does not expect fails it"
)]

use crate::rpc::kit::{
    Pair, T0, Tunnel, actions, data, fields, get, messages, millis, new, ok, reset, small,
};
use bytes::{Bytes, BytesMut};
use pico_core::id::StreamId;
use pico_core::rpc::{Action, Input, Role, StreamEvent};
use pico_core::{Limits, Machine as _, Reason};
use proptest::collection::vec;
use proptest::prelude::*;
use std::collections::{BTreeMap, VecDeque};

const D: Role = Role::Dialer;
const A: Role = Role::Acceptor;

/// Something that one end of a call has sent or received. Consecutive body chunks are merged.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Item {
    Head(String),
    Body(Vec<u8>),
    Trailers(String),
    End,
    Reset(Reason),
}

fn note(list: &mut Vec<Item>, event: &StreamEvent) {
    match event {
        StreamEvent::Request { head, end } => {
            list.push(Item::Head(format!("{head:?}")));
            list.extend(end.then_some(Item::End));
        }
        StreamEvent::Response { head, end } => {
            list.push(Item::Head(format!("{head:?}")));
            list.extend(end.then_some(Item::End));
        }
        StreamEvent::Data { bytes, end } => {
            match list.last_mut() {
                _ if bytes.is_empty() => {}
                Some(Item::Body(body)) => body.extend_from_slice(bytes),
                Some(_) | None => list.push(Item::Body(bytes.to_vec())),
            }
            list.extend(end.then_some(Item::End));
        }
        StreamEvent::Trailers(fields) => {
            list.extend([Item::Trailers(format!("{fields:?}")), Item::End]);
        }
        StreamEvent::Reset(reset) => list.push(Item::Reset(reset.reason)),
        StreamEvent::Credit(_) => {}
    }
}

/// Returns whether the received items, `heard`, are a prefix of the sent items, `said`.
fn begins(said: &[Item], heard: &[Item]) -> bool {
    let Some((last, before)) = heard.split_last() else { return true };
    let same = said.get(..before.len()) == Some(before);
    same && match (last, said.get(before.len())) {
        (Item::Body(heard), Some(Item::Body(said))) => said.starts_with(heard),
        (heard, Some(said)) => heard == said,
        (_, None) => false,
    }
}

/// Returns whether a list of items contains the end of the stream or a reset.
fn over(list: &[Item]) -> bool {
    list.iter().any(|item| matches!(item, Item::End | Item::Reset(_)))
}

/// One end of a call, as seen by the user of the RPC state machine.
#[derive(Default)]
struct End {
    said: Vec<Item>,
    heard: Vec<Item>,
    /// Whether this end has sent its request head or its final response head.
    headed: bool,
    credit: usize,
    granted: usize,
    unread: usize,
    taken: usize,
}

impl End {
    fn was_truncated(&self) -> bool {
        let cut = |item: &Item| matches!(item, Item::Reset(_));
        self.said.iter().chain(&self.heard).any(cut)
    }

    fn may_speak(&self) -> bool {
        !over(&self.said) && !self.was_truncated()
    }
}

/// Two RPC state machines, and a reference record of what each side has sent and received.
struct World {
    ends: [Tunnel; 2],
    wires: [VecDeque<Bytes>; 2],
    calls: BTreeMap<StreamId, [End; 2]>,
    limits: Limits,
}

impl World {
    fn new() -> Self {
        let limits = small();
        let mut pair = Pair::new(&limits);
        pair.dialer.handle(T0, Input::Room(300));
        pair.acceptor.handle(T0, Input::Room(300));
        let ends = [pair.dialer, pair.acceptor];
        Self { ends, wires: Default::default(), calls: BTreeMap::new(), limits }
    }

    fn step(&mut self, (kind, at, a, b): (u8, bool, u16, u16)) {
        let at = usize::from(at);
        let (size, which) = (usize::from(a), usize::from(b));
        match kind {
            0 | 1 if self.ends[at].may_open() => {
                let stream = self.ends[at].next_stream();
                let head = get(&[("Host", &a.to_string())]);
                let end = b % 4 == 0;
                let mut ends = <[End; 2]>::default();
                note(&mut ends[at].said, &StreamEvent::Request { head: head.clone(), end });
                (ends[at].headed, ends[1 - at].headed) = (true, false);
                self.calls.insert(stream, ends);
                self.ends[at].handle(T0, Input::Open { stream, tag: stream.0, head, end });
            }
            2..=7 => self.speak(at, which, size),
            8 | 9 => self.take(at, which, size),
            10 => self.ends[at].handle(T0, Input::Room(size % 2000)),
            11 | 12 => self.carry(at, size % 40 + 1),
            _ => {}
        }
        self.listen();
    }

    /// Sends a valid next event on one of the open calls.
    fn speak(&mut self, at: usize, which: usize, size: usize) {
        let open = |(_, ends): &(&StreamId, &mut [End; 2])| {
            ends[at].may_speak() && (ends[at].headed || !ends[at].heard.is_empty())
        };
        let mut calls: Vec<_> = self.calls.iter_mut().filter(open).collect();
        let count = calls.len();
        let Some((id, ends)) = calls.get_mut(which % count.max(1)) else { return };
        let end = &mut ends[at];
        let kind = size % 16;
        let event = match (end.headed, kind) {
            (_, 15) => reset(Reason::Canceled, true),
            (false, 0..4) => {
                let mut head = ok(&[]);
                head.status = http::StatusCode::EARLY_HINTS;
                StreamEvent::Response { head, end: false }
            }
            (false, _) => StreamEvent::Response { head: ok(&[("X-n", "1")]), end: kind == 4 },
            (true, 14) => StreamEvent::Trailers(fields(&[("a", "b")])),
            (true, _) => {
                let count = size.min(end.credit);
                let fin = kind == 13;
                if count == 0 && !fin {
                    return;
                }
                let fill = u8::try_from(end.said.len() + which % 100).unwrap_or(0);
                data(&vec![fill; count], fin)
            }
        };
        if let StreamEvent::Response { head, .. } = &event {
            end.headed = !head.status.is_informational();
        }
        if let StreamEvent::Data { bytes, .. } = &event {
            end.credit -= bytes.len();
        }
        note(&mut end.said, &event);
        let stream = **id;
        self.ends[at].handle(T0, Input::Say { stream, word: event });
    }

    /// Consumes some of the received body bytes of one call, and returns the credit for them.
    fn take(&mut self, at: usize, which: usize, size: usize) {
        let mut calls: Vec<_> = self.calls.iter_mut().filter(|(_, e)| e[at].unread > 0).collect();
        let count = calls.len();
        let Some((id, ends)) = calls.get_mut(which % count.max(1)) else { return };
        let count = ends[at].unread.min(size + 1);
        ends[at].unread -= count;
        ends[at].taken += count;
        let (stream, event) = (**id, StreamEvent::Credit(count));
        self.ends[at].handle(T0, Input::Say { stream, word: event });
    }

    /// Delivers one message to the other end, in pieces of `cut` bytes.
    fn carry(&mut self, from: usize, cut: usize) {
        self.wires[from].extend(messages(&mut self.ends[from]));
        let Some(message) = self.wires[from].pop_front() else { return };
        for piece in message.chunks(cut) {
            self.ends[1 - from].handle(T0, Input::Received(BytesMut::from(piece)));
        }
        self.ends[1 - from].handle(T0, Input::MessageEnd);
    }

    fn listen(&mut self) {
        for at in [0, 1] {
            for action in actions(&mut self.ends[at]) {
                let (stream, event) = match action {
                    Action::Opened { stream, head, end } => {
                        let tag = stream.0;
                        self.ends[at].handle(T0, Input::Tag { stream, tag });
                        (stream, StreamEvent::Request { head, end })
                    }
                    Action::Said { stream, tag, word: event } => {
                        assert!(tag.is_none_or(|tag| tag == stream.0));
                        (stream, event)
                    }
                    Action::RoundTrip(_) => continue,
                    other => panic!("{other:?}"),
                };
                let end = &mut self.calls.get_mut(&stream).expect("a call that was opened")[at];
                assert!(!end.was_truncated(), "{event:?} after a reset");
                note(&mut end.heard, &event);
                match event {
                    StreamEvent::Data { bytes, .. } => end.unread += bytes.len(),
                    StreamEvent::Credit(count) => {
                        end.credit += count;
                        end.granted += count;
                    }
                    _ => {}
                }
            }
            self.check(at);
        }
    }

    fn check(&self, at: usize) {
        for ends in self.calls.values() {
            let (speaker, hearer) = (&ends[1 - at], &ends[at]);
            let cut = hearer.was_truncated() || speaker.was_truncated();
            assert!(cut || begins(&speaker.said, &hearer.heard), "{speaker:?} {hearer:?}");
        }
        // Count credit separately for each side, over the calls that this side considers open. The
        // end of one call may be in flight ahead of the next call, and then neither side has both
        // open.
        let for_hearer = self.granted(at, |_, hearer| hearer.headed || !hearer.heard.is_empty());
        let for_speaker = self.granted(at, |speaker, _| !over(&speaker.said));
        let granted = for_hearer.max(for_speaker);
        assert!(granted <= self.credit_max(), "{granted} bytes are granted");
    }

    /// Returns the initial windows of both sides' calls, plus all the growth that is allowed.
    fn credit_max(&self) -> usize {
        2 * self.limits.streams * self.limits.window_bytes + self.limits.tunnel_bytes
    }

    /// Returns the credit that the end `at` has granted for bytes that it has not consumed yet.
    /// Includes only the open calls whose sender and receiver satisfy `count`.
    fn granted(&self, at: usize, count: impl Fn(&End, &End) -> bool) -> usize {
        let calls = self.calls.values().map(|ends| (&ends[1 - at], &ends[at]));
        let open = calls.filter(|(speaker, hearer)| {
            !speaker.was_truncated()
                && !hearer.was_truncated()
                && !over(&hearer.heard)
                && count(speaker, hearer)
        });
        open.map(|(speaker, hearer)| speaker.granted - hearer.taken).sum()
    }

    /// Delivers everything in flight, and asserts that each side received what the other sent.
    fn finish(&mut self) {
        for _ in 0..1000 {
            let before: usize = self.wires.iter().map(VecDeque::len).sum();
            let mut moved = before > 0;
            for at in [0, 1] {
                self.ends[at].handle(T0, Input::Room(usize::MAX));
                moved |= self.ends[at].has_message();
                self.carry(at, 1000);
                self.listen();
                for which in 0..self.calls.len() {
                    self.take(at, which, 100_000);
                }
            }
            if !moved {
                break;
            }
        }
        for (id, ends) in &self.calls {
            for at in [0, 1] {
                let (said, heard) = (&ends[1 - at].said, &ends[at].heard);
                if !ends[at].was_truncated() && !ends[1 - at].was_truncated() {
                    assert_eq!(said, heard, "{id:?}");
                } else {
                    assert!(ends[at].was_truncated() || over(heard), "{id:?}: {heard:?}");
                }
            }
        }
    }
}

impl std::fmt::Debug for End {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "said {:?} heard {:?}", self.said, self.heard)
    }
}

/// Merges consecutive data actions of the same stream.
fn joined(list: Vec<Action<u64>>) -> Vec<Action<u64>> {
    let mut all: Vec<Action<u64>> = Vec::new();
    for action in list {
        if let Some(Action::Said {
            stream: s, word: StreamEvent::Data { bytes: b, end: e }, ..
        }) = all.last_mut()
            && let Action::Said { stream, word: StreamEvent::Data { bytes, end }, .. } = &action
            && s == stream
            && !*e
        {
            b.extend_from_slice(bytes);
            *e = *end;
        } else {
            all.push(action);
        }
    }
    all
}

/// Generates a sequence of random frames, most of them well-formed.
fn frames() -> impl Strategy<Value = Vec<u8>> {
    let payload = prop_oneof![
        4 => Just(b"\x01\x01/".to_vec()),
        4 => Just(b"\x40\xc8\x00".to_vec()),
        4 => vec(any::<u8>(), 0..40),
        2 => Just(vec![0, 2]),
        2 => Just(vec![9]),
        1 => Just(vec![]),
        1 => Just(vec![1; 8]),
    ];
    let frame = (0_u8..14, 0_u8..3, 0_u8..6, payload).prop_map(|(kind, flags, stream, payload)| {
        let kind = if kind >= 12 { kind | 0x80 } else { kind };
        let stream = if (8..12).contains(&kind) { 0 } else { stream };
        let length = u8::try_from(payload.len()).unwrap();
        [vec![kind, flags / 2, stream, length], payload].concat()
    });
    vec(frame, 0..40).prop_map(|frames| frames.concat())
}

/// Creates an acceptor that has completed the HELLO exchange and opened one call of its own.
fn prepared() -> Tunnel {
    let mut pair = Pair::new(&Limits::default());
    pair.open(A, 2, get(&[]), false);
    pair.acceptor
}

fn fed(mut machine: Tunnel, bytes: &[u8], cuts: &[usize]) -> (Vec<Action<u64>>, Vec<u8>) {
    let (mut rest, mut cuts) = (bytes, cuts.iter().cycle());
    while !rest.is_empty() {
        let size = cuts.next().map_or(rest.len(), |cut| (*cut).min(rest.len()));
        let (piece, more) = rest.split_at(size);
        machine.handle(T0, Input::Received(BytesMut::from(piece)));
        rest = more;
    }
    machine.handle(T0, Input::MessageEnd);
    (joined(actions(&mut machine)), messages(&mut machine).concat())
}

proptest! {
    #![proptest_config(ProptestConfig {
        failure_persistence: None,
        ..ProptestConfig::with_cases(pico_support::effort::cases(256))
    })]

    #[test]
    fn random_calls_deliver_every_event_to_the_peer(
        steps in vec((0_u8..13, any::<bool>(), any::<u16>(), any::<u16>()), 0..300)
    ) {
        let mut world = World::new();
        for step in steps {
            world.step(step);
        }
        world.finish();
    }

    #[test]
    fn frame_parsing_is_independent_of_read_boundaries(
        bytes in frames(),
        cuts in vec(1_usize..30, 1..20),
    ) {
        prop_assert_eq!(fed(prepared(), &bytes, &[usize::MAX]), fed(prepared(), &bytes, &cuts));
    }

    #[test]
    fn arbitrary_bytes_never_panic_and_no_action_follows_close(
        bytes in vec(any::<u8>(), 0..200),
        at in 0_usize..3,
    ) {
        let machine = match at {
            0 => new(D, &small()),
            1 => new(A, &Limits::default()),
            _ => prepared(),
        };
        let (told, _) = fed(machine, &bytes, &[7]);
        let ends = told.iter().filter(|a| matches!(a, Action::Closed(_))).count();
        prop_assert!(ends == 0 || matches!(told.last(), Some(Action::Closed(_))) && ends == 1);
    }

    #[test]
    fn corrupted_frames_have_the_same_outcome_at_any_read_boundary(
        mut bytes in frames(), at in any::<prop::sample::Index>(), byte in any::<u8>()
    ) {
        if !bytes.is_empty() {
            let at = at.index(bytes.len());
            bytes[at] = byte;
        }
        prop_assert_eq!(fed(prepared(), &bytes, &[usize::MAX]), fed(prepared(), &bytes, &[1]));
    }

    #[test]
    fn headers_keep_their_case_order_and_bytes(
        target in "[!-~]{1,30}",
        list in vec(("[!#$%&'*+.^_`|~0-9A-Za-z-]{1,20}|host|Host|HOST|ETag|Etag",
            "[!-~\u{80}-\u{ff}]([ -~\t]{0,200}[!-~])?|"), 0..100),
    ) {
        let list: Vec<_> = list.iter().map(|(n, v)| (n.as_str(), v.as_str())).collect();
        let method = http::Method::GET;
        let head = pico_core::head::RequestHead::new(method, target.as_bytes(), fields(&list));
        let mut pair = Pair::new(&Limits::default());
        pair.open(D, 1, head.clone(), true);
        pair.exchange();
        prop_assert_eq!(pair.heard(A), [StreamEvent::Request { head, end: true }]);
    }

    #[test]
    fn extra_and_early_timer_ticks_have_no_effect(ticks in vec(0_u64..30_000, 0..20)) {
        let (mut one, mut two) = (prepared(), prepared());
        let mut now = 0;
        for at in ticks {
            let before = now;
            now = now.max(at);
            one.tick(millis(now));
            for early in [before, before / 2, now, at, now] {
                two.tick(millis(early));
            }
            prop_assert_eq!(one.deadline(), two.deadline());
            prop_assert!(one.deadline().is_none_or(|deadline| deadline > millis(now)));
            prop_assert_eq!(actions(&mut one), actions(&mut two));
            prop_assert_eq!(messages(&mut one), messages(&mut two));
        }
    }
}

#[test]
fn new_call_may_overlap_an_ending_call_when_the_window_budget_is_exhausted() {
    let mut world = World::new();
    let open = |at| (0, at, 0, 1);
    for at in [false, true].repeat(world.limits.streams) {
        world.step(open(at));
    }
    // Start the responses, then send and immediately consume full windows until no window can grow.
    for which in 0..64 {
        world.finish();
        world.speak(1, which, 2005);
        (0..10).for_each(|_| world.step((11, true, 0, 0)));
    }
    // Answer the second call and end its request.
    world.speak(0, 1, 4);
    world.finish();
    world.speak(1, 1, 13);
    world.step(open(true));
    assert_eq!(world.granted(0, |_, _| true), world.credit_max() + world.limits.window_bytes);
    world.finish();
}

#[test]
fn stalled_stream_does_not_block_other_streams() {
    let mut pair = Pair::new(&small());
    let stalled = pair.open(D, 1, get(&[]), false);
    let moving = pair.open(D, 2, get(&[]), false);
    pair.say(D, stalled, data(&[1; 128], false));
    for _ in 0..1000 {
        pair.say(D, moving, data(&[2; 64], false));
        pair.exchange();
        pair.say(A, moving, StreamEvent::Credit(64));
        pair.exchange();
    }
    assert!(!pair.heard(A).iter().any(|event| matches!(event, StreamEvent::Reset(_))));
    assert_eq!(pair.acceptor.calls(), 2);
}
