//! Byte-level tests of a tunnel, which is RPC over WebSocket.

use bytes::BytesMut;
use http::{Method, StatusCode};
use pico_core::head::{Fields, RequestHead, ResponseHead};
use pico_core::rpc::{self, Identity, Role, StreamEvent};
use pico_core::tunnel::{Action, Input, Machine};
use pico_core::{Instant, Limits, Machine as _, Outbox, Reason, Seed, ws};
use std::sync::Arc;
use std::time::Duration;

const T0: Instant = Instant::ZERO;

/// Feeds `bytes` to a tunnel in pieces of `size`, followed by EOF. Returns the close reason and all
/// bytes that the tunnel sent.
fn told(bytes: &[u8], size: usize) -> (Reason, Vec<u8>) {
    let limits = Arc::new(Limits::default());
    let (me, seed) = (Identity::default(), Seed::from_u64(7));
    let mut tunnel: Machine<u32> =
        Machine::new(T0, Role::Acceptor, &me, &seed, limits, Outbox::new());
    let (mut sent, mut closed) = (Vec::new(), None);
    let mut drain = |tunnel: &mut Machine<u32>| {
        while let Some(action) = tunnel.poll() {
            if let Action::Closed(reason) = action {
                closed = Some(reason);
            }
        }
        let count = tunnel.outbox().len();
        tunnel.outbox().pieces().for_each(|piece| sent.extend_from_slice(piece));
        tunnel.handle(T0, Input::Sent(count));
    };
    drain(&mut tunnel);
    for piece in bytes.chunks(size) {
        tunnel.handle(T0, Input::Received(BytesMut::from(piece)));
        drain(&mut tunnel);
    }
    tunnel.handle(T0, Input::Eof);
    drain(&mut tunnel);
    (closed.expect("the tunnel is closed"), sent)
}

#[test]
fn reported_error_is_independent_of_read_boundaries() {
    let text = &[0x81, 0x83, 0, 0, 0, 0, 0x61, 0xff, 0x62][..];
    let bad_frame = &[0x82, 0x82, 0, 0, 0, 0, 0x00, 0xff][..];
    let unmasked = &[0x82, 0x01, 0x00][..];
    let cases = [
        (vec![text], Reason::UnsupportedData),
        (vec![text, bad_frame], Reason::UnsupportedData),
        (vec![bad_frame, text], Reason::BadFrame),
        (vec![bad_frame, unmasked], Reason::BadFrame),
        (vec![unmasked, bad_frame], Reason::ProtocolError),
    ];
    for (parts, reason) in cases {
        let bytes = parts.concat();
        let whole = told(&bytes, bytes.len());
        assert_eq!(whole.0, reason, "{bytes:02x?}");
        for size in 1..bytes.len() {
            assert_eq!(told(&bytes, size), whole, "{bytes:02x?} in pieces of {size}");
        }
    }
}

/// Transfers the contents of one machine's outbox to the other machine.
fn carry(from: &mut Machine<u32>, to: &mut Machine<u32>) {
    while from.poll().is_some() {}
    let count = from.outbox().len();
    let bytes: Vec<u8> = from.outbox().pieces().flatten().copied().collect();
    from.handle(T0, Input::Sent(count));
    to.handle(T0, Input::Received(BytesMut::from(&bytes[..])));
    while to.poll().is_some() {}
}

/// Creates the node and agent ends of a tunnel that have exchanged HELLO frames.
fn greeted() -> [Machine<u32>; 2] {
    let limits = Arc::new(Limits::default());
    let me = Identity::default();
    let [mut node, mut agent] = [Role::Acceptor, Role::Dialer].map(|role| {
        let seed = Seed::from_u64(7);
        Machine::new(T0, role, &me, &seed, Arc::clone(&limits), Outbox::new())
    });
    carry(&mut node, &mut agent);
    carry(&mut agent, &mut node);
    [node, agent]
}

#[test]
fn large_header_backlogs_on_both_sides_do_not_deadlock() {
    let [mut node, mut agent] = greeted();
    let long = vec![b'x'; 30_000];
    let mut fields = Fields::new();
    fields.push(b"Cookie", &long);
    let open = |node: &mut Machine<u32>| {
        let stream = node.next_stream();
        let head = RequestHead::new(Method::GET, b"/", fields.clone());
        node.handle(T0, Input::Rpc(rpc::Input::Open { stream, tag: 1, head, end: true }));
        stream
    };
    let streams: Vec<_> = (0..50).map(|_| open(&mut node)).collect();
    carry(&mut node, &mut agent);
    // From here on, neither socket accepts writes.
    for stream in streams {
        let head = ResponseHead::new(StatusCode::OK, b"", fields.clone());
        let event = StreamEvent::Response { head, end: true };
        agent.handle(T0, Input::Rpc(rpc::Input::Say { stream, word: event }));
    }
    for _ in 0..50 {
        open(&mut node);
    }
    while node.poll().is_some() || agent.poll().is_some() {}
    for side in [&node, &agent] {
        assert!(side.outbox().len() > 1 << 20, "{}", side.outbox().len());
    }
    // The agent stops reading requests while its peer does not read the responses.
    assert_eq!(agent.read_capacity(), 0);
    assert!(node.read_capacity() > 0, "the node must keep reading to avoid a deadlock");
}

#[test]
fn call_opened_as_the_tunnel_breaks_fails_as_unprocessed() {
    let limits = Arc::new(Limits::default());
    let (me, seed) = (Identity::default(), Seed::from_u64(7));
    let role = Role::Acceptor;
    let mut tunnel: Machine<u32> = Machine::new(T0, role, &me, &seed, limits, Outbox::new());
    while tunnel.poll().is_some() {}
    tunnel.handle(T0, Input::Lost);
    let stream = tunnel.next_stream();
    let head = RequestHead::new(Method::GET, b"/", Fields::new());
    tunnel.handle(T0, Input::Rpc(rpc::Input::Open { stream, tag: 5, head, end: true }));
    let mut seen = Vec::new();
    while let Some(action) = tunnel.poll() {
        let said = match &action {
            Action::Rpc(rpc::Action::Said { tag, word: StreamEvent::Reset(reset), .. }) => {
                format!("{tag:?} started {}", reset.started)
            }
            Action::Rpc(_) | Action::Finish | Action::Closed(_) => format!("{action:?}"),
        };
        seen.push(said);
    }
    assert_eq!(seen, ["Some(5) started false", "Closed(ConnectionLost)"]);
    // A closed tunnel produces no further actions.
    let head = RequestHead::new(Method::GET, b"/", Fields::new());
    tunnel.handle(T0, Input::Rpc(rpc::Input::Open { stream, tag: 6, head, end: true }));
    assert!(tunnel.poll().is_none());
}

/// Creates an agent that has a full window of response data to send on each of `calls` calls.
fn answering(calls: u32) -> Machine<u32> {
    let limits = Limits::default();
    let [mut node, mut agent] = greeted();
    let mut large = Vec::new();
    for tag in 0..calls {
        let stream = node.next_stream();
        let head = RequestHead::new(Method::GET, b"/", Fields::new());
        node.handle(T0, Input::Rpc(rpc::Input::Open { stream, tag, head, end: true }));
        large.push(stream);
    }
    carry(&mut node, &mut agent);
    for stream in large {
        let head = ResponseHead::new(StatusCode::OK, b"", Fields::new());
        let events = [
            StreamEvent::Response { head, end: false },
            StreamEvent::Data { bytes: BytesMut::zeroed(limits.window_bytes), end: true },
        ];
        for event in events {
            agent.handle(T0, Input::Rpc(rpc::Input::Say { stream, word: event }));
        }
    }
    while agent.poll().is_some() {}
    agent
}

#[test]
fn queued_output_is_limited_according_to_socket_throughput() {
    let mut agent = answering(20);
    // First simulate a socket that accepts 1 KiB per millisecond, and then one that accepts
    // everything.
    let mut now = T0;
    for _ in 0..200 {
        now = now + Duration::from_millis(1);
        agent.handle(now, Input::Sent(1024));
        while agent.poll().is_some() {}
        let waits = agent.outbox().len();
        assert!(waits <= 72 * 1024, "{waits} bytes are queued");
    }
    let mut most = 0;
    while !agent.outbox().is_empty() {
        most = most.max(agent.outbox().len());
        agent.handle(now, Input::Sent(agent.outbox().len()));
        while agent.poll().is_some() {}
    }
    assert!(most > 100 * 1024, "{most} bytes at once");
}

#[test]
fn fast_tunnel_doubles_its_output_queue_and_still_answers_pings() {
    const PIECE: usize = 64 * 1024;
    let (mut agent, limits) = (answering(100), Arc::new(Limits::default()));
    let most = 2 * limits.outbox_bytes;
    let mut peer = ws::Machine::new(ws::Role::Server, &Seed::from_u64(7), limits, Outbox::new());
    // Writes the next piece to the socket, and returns whether it contained a pong.
    let mut take = |agent: &mut Machine<u32>| {
        let piece = agent.outbox().pieces().flatten().take(PIECE).collect();
        peer.handle(T0, ws::Input::Received(piece));
        agent.handle(T0, Input::Sent(PIECE));
        while agent.poll().is_some() {}
        std::iter::from_fn(|| peer.poll()).any(|action| matches!(action, ws::Action::Pong(_)))
    };
    assert!(!(0..40).any(|_| take(&mut agent)));
    let waits = agent.outbox().len();
    assert!((most..most + 8192).contains(&waits), "{waits} bytes are queued");
    agent.handle(T0, Input::Received(BytesMut::from(&[0x89, 0][..])));
    assert!(
        (0..=most / PIECE + 1).any(|_| take(&mut agent)),
        "the pong must follow the data that was already queued"
    );
}

#[test]
fn graceful_close_timeout_grows_with_the_round_trip_time() {
    let waits = |round_trip, reason| {
        let [mut node, mut agent] = greeted();
        carry(&mut node, &mut agent);
        // The pong for the node's first ping arrives after one round trip.
        let now = T0 + Duration::from_millis(round_trip);
        node.handle(now, Input::Received(agent.outbox().pieces().flatten().collect()));
        node.handle(now, Input::Close(reason));
        node.handle(now, Input::Sent(node.outbox().len()));
        node.deadline().map(|until| (until - now).as_secs())
    };
    assert_eq!(waits(0, Reason::Draining), Some(2));
    assert_eq!(waits(250, Reason::Draining), Some(6));
    assert_eq!(waits(250, Reason::Closed), Some(6));
    assert_eq!(waits(250, Reason::HeartbeatTimeout), Some(2));
    assert_eq!(waits(9_000, Reason::Closed), Some(32));
}
