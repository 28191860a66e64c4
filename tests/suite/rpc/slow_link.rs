//! Small messages beside bulk transfers, on a tunnel whose socket is slow.

use bytes::BytesMut;
use http::{Method, StatusCode};
use pico_core::head::{Fields, RequestHead, ResponseHead};
use pico_core::id::StreamId;
use pico_core::rpc::{self, Identity, Role, StreamEvent};
use pico_core::tunnel::{Action, Input, Machine};
use pico_core::{Instant, Limits, Machine as _, Outbox, Seed};
use std::collections::BTreeMap;
use std::mem::swap;
use std::sync::Arc;
use std::time::Duration;

const KIB: usize = 1024;

/// A tunnel with nine open calls.
struct Link {
    sender: Machine<u32>,
    receiver: Machine<u32>,
    now: Instant,
    streams: Vec<StreamId>,
    received: BTreeMap<StreamId, usize>,
}

impl Link {
    /// Creates a tunnel that carries request bodies if `uploads`, and response bodies otherwise.
    fn new(uploads: bool) -> Self {
        let limits = Arc::new(Limits { window_bytes: 1 << 20, streams: 16, ..Limits::default() });
        let (now, me, seed) = (Instant::ZERO, Identity::default(), Seed::from_u64(7));
        let [sender, receiver] = [Role::Acceptor, Role::Dialer]
            .map(|role| Machine::new(now, role, &me, &seed, Arc::clone(&limits), Outbox::new()));
        let mut link = Self { sender, receiver, now, streams: vec![], received: BTreeMap::new() };
        link.reverse();
        link.reverse();
        for tag in 0..9 {
            let stream = link.sender.next_stream();
            let head = RequestHead::new(Method::POST, b"/", Fields::new());
            link.sender.handle(now, Input::Rpc(rpc::Input::Open { stream, tag, head, end: false }));
            link.streams.push(stream);
        }
        link.reverse();
        for call in 0..9 {
            let head = ResponseHead::new(StatusCode::OK, b"", Fields::new());
            link.say(call, StreamEvent::Response { head, end: false });
        }
        link.write(0);
        if uploads {
            link.reverse();
        }
        link
    }

    /// Starts transfers on all calls but the first, over a socket that blocks after each write.
    fn congested(uploads: bool) -> Self {
        let mut link = Self::new(uploads);
        for call in 1..9 {
            link.send(call, 256 * KIB);
        }
        for _ in 0..10 {
            link.write(16);
        }
        link
    }

    fn reverse(&mut self) {
        self.write(0);
        swap(&mut self.sender, &mut self.receiver);
    }

    fn say(&mut self, call: usize, event: StreamEvent) {
        let stream = self.streams[call];
        self.sender.handle(self.now, Input::Rpc(rpc::Input::Say { stream, word: event }));
        while self.sender.poll().is_some() {}
    }

    fn send(&mut self, call: usize, count: usize) {
        self.say(call, StreamEvent::Data { bytes: BytesMut::zeroed(count), end: false });
    }

    /// Delivers the sender's outbox after `millis`, and returns its size.
    fn write(&mut self, millis: u64) -> usize {
        while self.sender.poll().is_some() {}
        self.now = self.now + Duration::from_millis(millis);
        let bytes = self.sender.outbox().pieces().collect::<Vec<_>>().concat();
        self.sender.handle(self.now, Input::Sent(bytes.len()));
        while self.sender.poll().is_some() {}
        self.receiver.handle(self.now, Input::Received(BytesMut::from(&bytes[..])));
        while let Some(action) = self.receiver.poll() {
            if let Action::Rpc(rpc::Action::Said { stream, word: event, .. }) = action
                && let StreamEvent::Data { bytes, .. } = event
            {
                *self.received.entry(stream).or_default() += bytes.len();
            }
        }
        bytes.len()
    }

    fn received(&self, call: usize) -> usize {
        self.received.get(&self.streams[call]).copied().unwrap_or(0)
    }
}

#[test]
fn keystroke_waits_for_one_small_frame_beside_eight_transfers() {
    for uploads in [false, true] {
        let mut link = Link::congested(uploads);
        for typed in 1..50 {
            link.send(0, 1);
            let written = link.write(16);
            assert!(written < 5 * KIB, "{written} bytes were queued");
            assert_eq!(link.received(0), typed);
        }
    }
}

#[test]
fn small_messages_neither_fill_the_outbox_nor_starve_transfers() {
    let mut link = Link::congested(false);
    let before = link.received(1);
    for _ in 0..20 {
        for _ in 0..100 {
            link.send(0, 200);
        }
        let written = link.write(16);
        assert!(written < 13 * KIB, "{written} bytes were queued");
    }
    assert!(link.received(1) >= before + 8 * KIB);
}

#[test]
fn second_transfer_is_contention_but_a_keystroke_is_not() {
    let mut link = Link::new(false);
    link.send(1, 256 * KIB);
    link.write(16);
    link.send(0, 1);
    assert!(!link.sender.is_contended());
    link.send(2, 256 * KIB);
    assert!(link.sender.is_contended());
}

#[test]
fn writes_grow_again_when_the_socket_stops_blocking() {
    let mut link = Link::congested(false);
    assert!((0..20).any(|_| link.write(0) >= 64 * KIB));
}

#[test]
fn idle_time_does_not_split_responses_into_small_writes() {
    let mut link = Link::new(false);
    for _ in 0..5 {
        link.now = link.now + Duration::from_secs(1);
        link.send(0, 60 * KIB);
        assert!(link.write(0) > 60 * KIB);
    }
}
