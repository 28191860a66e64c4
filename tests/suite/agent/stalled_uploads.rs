//! Uploads that an HTTP/2 service does not read must not block other calls to that service.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::agent::kit::{Node, Rig, SERVICE, data, settings};
use pico_core::agent::Protocol;
use pico_core::host::Transport;
use pico_core::http2::PREFACE;
use pico_core::id::{ConnId, StreamId};
use pico_core::rpc::StreamEvent;
use std::collections::BTreeMap;

/// An agent whose service returns connection-level credit only for data that it has read, and only
/// in steps of half the window, as nghttp2 and Netty do. The service reads only bodies of `r` bytes.
struct Stage {
    rig: Rig,
    node: Node,
    /// The size of the service's connection window. Its stream windows have the default size.
    window: u32,
    /// The bytes that were read on each connection and for which no credit was returned yet.
    conns: BTreeMap<ConnId, u32>,
    requests: usize,
    read: usize,
}

fn frame(kind: u8, stream: [u8; 4], payload: &[u8]) -> Vec<u8> {
    [&[0, 0, u8::try_from(payload.len()).unwrap(), kind, 0], &stream[..], payload].concat()
}

fn window_update(stream: [u8; 4], count: u32) -> Vec<u8> {
    frame(8, stream, &count.to_be_bytes())
}

impl Stage {
    fn new(window: u32) -> Self {
        let mut options = settings(&["a"]);
        options.listeners[0].protocol = Some(Protocol::Http2(Transport::Plain));
        let mut rig = Rig::new(options);
        let node = rig.online();
        Self { rig, node, window, conns: BTreeMap::new(), requests: 0, read: 0 }
    }

    fn post(&mut self, fields: &[(&str, &str)]) -> StreamId {
        let call = self.node.call(&mut self.rig, "POST", fields, false);
        self.serve();
        call
    }

    /// Sends up to `length` bytes of a body, as far as the agent grants credit.
    fn upload(&mut self, call: StreamId, byte: u8, mut length: usize) {
        while length > 0 {
            let is_credit =
                |(of, event): &(_, _)| *of == call && matches!(event, StreamEvent::Credit(_));
            let Some(at) = self.node.said.iter().position(is_credit) else { return };
            let (_, StreamEvent::Credit(credit)) = self.node.said.remove(at) else {
                unreachable!()
            };
            let count = credit.min(length);
            length -= count;
            self.node.say(&mut self.rig, call, data(&vec![byte; count], false));
            self.serve();
        }
    }

    /// Accepts the agent's connections, and handles its frames until it sends no more.
    fn serve(&mut self) {
        while self.rig.dials.iter().any(|(_, to)| to.port() == SERVICE) {
            let conn = self.rig.dialed(SERVICE);
            self.rig.connect(conn);
            self.rig.out.get_mut(&conn).unwrap().drain(..PREFACE.len());
            self.rig.receive(conn, &frame(4, [0; 4], &[]));
            if self.window > 65_535 {
                self.rig.receive(conn, &window_update([0; 4], self.window - 65_535));
            }
            self.conns.insert(conn, 0);
        }
        for (conn, unreturned) in &mut self.conns {
            while let Some(bytes) = self.rig.out.remove(conn) {
                let mut rest = &bytes[..];
                while let Some(([a, b, c, kind, _, stream @ ..], more)) =
                    rest.split_first_chunk::<9>()
                {
                    let (length, payload) = (u32::from_be_bytes([0, *a, *b, *c]), more);
                    rest = &more[length as usize..];
                    self.requests += usize::from(*kind == 1);
                    if *kind == 0 && payload.starts_with(b"r") {
                        self.read += length as usize;
                        *unreturned += length;
                        self.rig.receive(*conn, &window_update(*stream, length));
                    }
                    if *unreturned >= self.window / 2 {
                        self.rig.receive(*conn, &window_update([0; 4], std::mem::take(unreturned)));
                    }
                }
            }
        }
        self.node.pump(&mut self.rig);
    }
}

#[test]
fn five_stalled_uploads_do_not_block_a_sixth() {
    for window in [65_535, 300_000] {
        for fields in [&[][..], &[("Content-Length", "9000000")]] {
            for position in [0, 5] {
                let mut stage = Stage::new(window);
                // All requests start before any of them has used the connection's window.
                let mut calls: Vec<_> = (0..6).map(|_| stage.post(fields)).collect();
                let sixth = calls.remove(position);
                for call in calls {
                    stage.upload(call, b's', 200_000);
                }
                stage.upload(sixth, b'r', 400_000);
                assert_eq!(stage.read, 400_000, "{window} {fields:?} {position}");
            }
        }
    }
}

#[test]
fn a_grpc_call_avoids_a_connection_whose_window_is_held_by_unread_messages() {
    let grpc = [("Content-Type", "application/grpc")];
    let mut stage = Stage::new(65_535);
    let calls: Vec<_> = (0..5).map(|_| stage.post(&grpc)).collect();
    assert_eq!(stage.conns.len(), 1);
    for call in calls {
        stage.upload(call, b's', 10_000);
    }
    let sixth = stage.post(&grpc);
    stage.upload(sixth, b'r', 100_000);
    assert_eq!(stage.read, 100_000);
}

#[test]
fn bodies_that_fit_the_window_share_a_connection() {
    for (window, length) in [(65_535, "1000"), (16 << 20, "9000000")] {
        let mut stage = Stage::new(window);
        for _ in 0..20 {
            stage.post(&[("Content-Length", length)]);
        }
        assert_eq!((stage.requests, stage.conns.len()), (20, 1));
    }
}

#[test]
fn uploads_awaiting_a_new_connection_block_no_calls_and_share_one_if_the_dial_fails() {
    let mut stage = Stage::new(65_535);
    stage.post(&[]);
    for _ in 0..2 {
        stage.node.call(&mut stage.rig, "POST", &[], false);
    }
    let dialed = stage.rig.dialed(SERVICE);
    stage.node.call(&mut stage.rig, "GET", &[], true);
    stage.serve();
    assert_eq!(stage.requests, 2);
    stage.rig.refuse(dialed);
    stage.serve();
    assert_eq!((stage.requests, stage.conns.len()), (4, 1));
}
