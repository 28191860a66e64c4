//! A connection that is waiting for more input must not keep the driver's read buffer allocated.

use bytes::BytesMut;
use http::Method;
use pico_core::head::{Fields, RequestHead};
use pico_core::{Instant, Limits, Machine, Outbox, Seed, http1, http2, rpc, tunnel};
use std::sync::Arc;

const NOW: Instant = Instant::ZERO;
const BUFFER: usize = 64 * 1024;

/// Feeds each prefix of `text` to a new machine, and asserts that the machine releases the read
/// buffer.
fn lets_go<M: Machine>(
    new: impl Fn(Arc<Limits>) -> M,
    read: fn(BytesMut) -> M::Input,
    text: &[u8],
) {
    for count in 1..=text.len() {
        let (mut machine, mut buffer) = (new(Arc::default()), BytesMut::with_capacity(BUFFER));
        buffer.extend_from_slice(&text[..count]);
        machine.handle(NOW, read(buffer.split()));
        while machine.poll().is_some() {}
        assert!(
            buffer.try_reclaim(BUFFER),
            "the buffer is still pinned after {}",
            text[..count].escape_ascii()
        );
    }
}

#[test]
fn http1_server_releases_the_read_buffer() {
    let text = b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\nhiGET /";
    lets_go(
        |limits| http1::server::Machine::new(NOW, limits),
        http1::server::Input::Received,
        text,
    );
}

#[test]
fn http1_client_releases_the_read_buffer() {
    use http1::client::Input;
    let new = |limits| {
        let mut machine = http1::client::Machine::new(NOW, limits);
        let head = RequestHead::new(Method::GET, b"/", Fields::new());
        machine.handle(NOW, Input::Request { head, end: true, upgrade: false });
        machine.handle(NOW, Input::Credit(100));
        machine
    };
    let text = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nhi\r\n0\r\n\r\n";
    lets_go(new, Input::Received, text);
}

#[test]
fn http2_server_releases_the_read_buffer() {
    let settings = b"\0\0\0\x04\0\0\0\0\0";
    let headers = b"\0\0\x03\x01\0\0\0\0\x01\x83\x86\x84";
    let continuation = b"\0\0\x03\x09\x04\0\0\0\x01A\x01a";
    let data = b"\0\0\x02\0\x01\0\0\0\x01hi";
    let text = [http2::PREFACE, settings, headers, continuation, data].concat();
    let new = |limits| http2::server::Machine::new(NOW, limits, Seed::from_u64(1));
    lets_go(new, http2::server::Input::Received, &text);
}

#[test]
fn tunnel_releases_the_read_buffer() {
    let (me, seed) = (rpc::Identity { id: "a".into(), agent: "b".into() }, Seed::from_u64(1));
    let new =
        |role, limits| tunnel::Machine::<u8>::new(NOW, role, &me, &seed, limits, Outbox::new());
    let mut dialer = new(rpc::Role::Dialer, Arc::default());
    while dialer.poll().is_some() {}
    let hello: Vec<u8> = dialer.outbox().pieces().flatten().copied().collect();
    assert!(!hello.is_empty());
    lets_go(|limits| new(rpc::Role::Acceptor, limits), tunnel::Input::Received, &hello);
}

#[test]
fn small_chunks_queued_for_a_stalled_reader_pin_few_buffers() {
    let mut outbox = Outbox::new();
    let held = (0..200).filter(|_| {
        let mut buffer = BytesMut::with_capacity(BUFFER);
        buffer.resize(1100, 0);
        outbox.push(buffer.split());
        !buffer.try_reclaim(BUFFER)
    });
    assert_eq!(held.count(), 8);
    assert_eq!(outbox.len(), 200 * 1100);
}
