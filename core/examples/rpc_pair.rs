//! Two RPC machines, connected in memory, carry an upload and its response.

use bytes::BytesMut;
use http::{Method, StatusCode};
use pico_core::head::{Fields, RequestHead, ResponseHead};
use pico_core::id::StreamId;
use pico_core::rpc::{self, Action, Identity, Input, Role, StreamEvent};
use pico_core::{Instant, Limits, Machine as _};
use std::sync::Arc;

/// The size of the request body. It exceeds the initial window of 64 KiB.
const UPLOAD_BYTES: usize = 200_000;
/// The number of bytes that the simulated connection accepts at a time.
const WRITE_CAPACITY: usize = 48_000;

fn main() {
    // No time passes here. A real driver reads a clock, and calls `tick` at each deadline.
    let now = Instant::ZERO;
    let mut agent = Peer::new(now, Role::Dialer, "agent");
    let mut node = Peer::new(now, Role::Acceptor, "node");

    // Each side starts with a HELLO frame.
    run_until_idle(now, &mut node, &mut agent);
    assert!(node.rpc.may_open());

    // Either side can open a call. In Pico, the agent dials and the node calls.
    let stream = node.rpc.next_stream();
    let head = RequestHead::new(Method::POST, b"/upload", Fields::new());
    node.rpc.handle(now, Input::Open { stream, tag: (), head, end: false });
    node.unsent = BytesMut::zeroed(UPLOAD_BYTES);
    run_until_idle(now, &mut node, &mut agent);
    assert_eq!(agent.received.len(), UPLOAD_BYTES);

    let stream = agent.accepted.expect("the agent received the request");
    let head = ResponseHead::new(StatusCode::OK, b"OK", Fields::new());
    agent.send(now, stream, StreamEvent::Response { head, end: false });
    agent.unsent = BytesMut::from("stored");
    agent.send_body(now, stream);
    run_until_idle(now, &mut node, &mut agent);
    assert_eq!(node.status, Some(StatusCode::OK));
    assert_eq!(node.received, b"stored");

    // Both directions have ended, so both machines have removed the call.
    assert_eq!(node.rpc.calls(), 0);
    assert_eq!(agent.rpc.calls(), 0);
}

/// Handles actions and delivers messages until neither side has anything to do.
fn run_until_idle(now: Instant, node: &mut Peer, agent: &mut Peer) {
    loop {
        let node_sent = transmit(now, node, agent);
        let agent_sent = transmit(now, agent, node);
        if !node_sent && !agent_sent {
            return;
        }
    }
}

/// Acts as one direction of the WebSocket. Returns `true` if it delivered a message.
fn transmit(now: Instant, sender: &mut Peer, receiver: &mut Peer) -> bool {
    // Without write capacity, the machine would send heads but no body data.
    sender.rpc.handle(now, Input::Room(WRITE_CAPACITY));
    sender.handle_actions(now);

    let has_message = sender.rpc.has_message();
    while sender.rpc.has_message() {
        let mut message = sender.rpc.take_message();
        while let Some(chunk) = message.take() {
            receiver.rpc.handle(now, Input::Received(chunk));
        }
        receiver.rpc.handle(now, Input::MessageEnd);
    }
    has_message
}

/// One side of the connection, and the state of its only call.
struct Peer {
    name: &'static str,
    rpc: rpc::Machine<()>,
    /// The call that the other side opened.
    accepted: Option<StreamId>,
    /// The number of body bytes that this side may still send.
    credit: usize,
    /// The part of the outgoing body that waits for credit.
    unsent: BytesMut,
    status: Option<StatusCode>,
    received: Vec<u8>,
}

impl Peer {
    fn new(now: Instant, role: Role, name: &'static str) -> Self {
        let identity = Identity { id: name.into(), agent: "example/1.0".into() };
        Self {
            name,
            rpc: rpc::Machine::new(now, role, &identity, Arc::new(Limits::default())),
            accepted: None,
            credit: 0,
            unsent: BytesMut::new(),
            status: None,
            received: Vec::new(),
        }
    }

    fn handle_actions(&mut self, now: Instant) {
        let name = self.name;
        while let Some(action) = self.rpc.poll() {
            match action {
                Action::Ready(peer) => println!("{name}: connected to {}", peer.id),
                Action::Opened { stream, head, .. } => {
                    println!("{name}: received {} {}", head.method, head.target().escape_ascii());
                    self.accepted = Some(stream);
                }
                Action::Said { stream, word: event, .. } => self.handle_event(now, stream, event),
                Action::Closed(reason) => panic!("the connection failed: {reason:?}"),
                Action::RoundTrip(_)
                | Action::PeerDrains
                | Action::Drained
                | Action::Nodes(_)
                | Action::Urls(_)
                | Action::Token(_)
                | Action::Paused(_)
                | Action::Shortcut(..) => {}
            }
        }
    }

    fn handle_event(&mut self, now: Instant, stream: StreamId, event: StreamEvent) {
        let name = self.name;
        match event {
            StreamEvent::Credit(count) => {
                println!("{name}: may send {count} more bytes");
                self.credit += count;
                self.send_body(now, stream);
            }
            StreamEvent::Response { head, .. } => {
                println!("{name}: received {}", head.status);
                self.status = Some(head.status);
            }
            StreamEvent::Data { bytes, end } => {
                self.received.extend_from_slice(&bytes);
                // Report the bytes as consumed, or the sender stops after one window.
                self.send(now, stream, StreamEvent::Credit(bytes.len()));
                if end {
                    println!("{name}: received a body of {} bytes", self.received.len());
                }
            }
            StreamEvent::Reset(reset) => panic!("the call failed: {:?}", reset.reason),
            StreamEvent::Request { .. } | StreamEvent::Trailers(_) => {}
        }
    }

    /// Sends as much of the body as the credit allows.
    fn send_body(&mut self, now: Instant, stream: StreamId) {
        let count = self.unsent.len().min(self.credit);
        if count == 0 {
            return;
        }
        self.credit -= count;
        let bytes = self.unsent.split_to(count);
        let end = self.unsent.is_empty();
        println!("{}: sends {count} bytes", self.name);
        self.send(now, stream, StreamEvent::Data { bytes, end });
    }

    fn send(&mut self, now: Instant, stream: StreamId, event: StreamEvent) {
        self.rpc.handle(now, Input::Say { stream, word: event });
    }
}
