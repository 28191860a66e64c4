//! Measures the cost of one request in a worker, from the client's bytes to the tunnel and back.
//! The connections stay open, and the agent's end of the tunnel is included.
//!
//! The benchmark only reports results and enforces no limits. Run it with `cargo bench -p pico-core
//! --bench request`.

mod kit;

use bytes::BytesMut;
use divan::{AllocProfiler, Bencher};
use http::StatusCode;
use pico_core::head::{Fields, ResponseHead};
use pico_core::host::{Action, Address, Host as _, Input, Port};
use pico_core::http1::client;
use pico_core::id::{ConnId, ConnIds, InstanceId, Side, StreamId, WorkerId};
use pico_core::node::{ControlPlane, Message, Worker};
use pico_core::rpc::{self, StreamEvent};
use pico_core::{Instant, Limits, Machine as _, Seed, gossip, tunnel, ws};
use std::collections::VecDeque;
use std::sync::Arc;

#[global_allocator]
static ALLOC: AllocProfiler = AllocProfiler::system();

fn main() {
    divan::main();
}

const NOW: Instant = Instant::ZERO;
const REQUEST: &[u8] = b"GET /small HTTP/1.1\r\nHost: 127.0.0.1:8001\r\nUser-Agent: bench/1\r\n\
    Accept: */*\r\nx-pico-endpoint: bench\r\n\r\n";
const UPLOAD: &[u8] = b"POST /small HTTP/1.1\r\nHost: bench.example.com\r\nUser-Agent: bench/1\r\n\
    Accept: */*\r\nContent-Type: text/plain\r\nTransfer-Encoding: chunked\r\n\r\n\
    e\r\nhello, tunnel\n\r\n0\r\n\r\n";

/// A single-worker node with one client and one agent.
struct Stage {
    node: ControlPlane,
    worker: Worker,
    agent: tunnel::Machine<u64>,
    client: ConnId,
    up: ConnId,
    written: Vec<(ConnId, BytesMut)>,
}

impl Stage {
    fn new() -> Self {
        let name = gossip::NodeId::parse(b"bench").expect("a valid node ID");
        let address = ([127, 0, 0, 1], 8004).into();
        let mut config = kit::node_config(gossip::Settings::new(name, InstanceId(1), address, 1));
        config.log_requests = false;
        let seed = Seed::from_u64(1);
        let node = ControlPlane::new(NOW, &config, &seed).expect("a valid configuration");
        let worker = Worker::new(NOW, WorkerId(0), &config, &seed);
        let mut ids = ConnIds::new(Side::Accepted);
        let (up, client) = (ids.issue(), ids.issue());
        let limits = Arc::new(Limits::default());
        let mut rng = Seed::from_u64(2).into_rng();
        let (mut head, _) = ws::handshake::request(&mut rng, "pico", "/pico/v1/listener/bench");
        head.fields.push(b"x-pico-audience", b"public");
        let mut http = client::Machine::new(NOW, Arc::clone(&limits));
        http.handle(NOW, client::Input::Request { head, end: false, upgrade: true });
        let asked: Vec<u8> = http.outbox().pieces().flatten().copied().collect();
        http.handle(NOW, client::Input::Sent(asked.len()));
        let (_, outbox) = http.into_raw();
        let me = rpc::Identity::default();
        let seed = Seed::from_u64(3);
        let agent = tunnel::Machine::new(NOW, rpc::Role::Dialer, &me, &seed, limits, outbox);
        let written = Vec::new();
        let mut stage = Self { node, worker, agent, client, up, written };
        let peer = ([192, 0, 2, 1], 1).into();
        for (conn, port) in [(up, Port::Upstream), (client, Port::Proxy)] {
            stage.tell(Input::Accepted { conn, port, peer });
        }
        stage.tell(Input::Received { conn: up, bytes: BytesMut::from(&asked[..]) });
        let answer = stage.written.pop().expect("handshake response").1;
        assert!(answer.starts_with(b"HTTP/1.1 101 "), "{answer:?}");
        let end =
            answer.windows(4).position(|four| four == b"\r\n\r\n").expect("complete head") + 4;
        stage.agent.handle(NOW, tunnel::Input::Received(BytesMut::from(&answer[end..])));
        stage.pass();
        stage
    }

    fn tell(&mut self, input: Input<Message>) {
        self.worker.handle(NOW, input);
        self.settle();
    }

    fn settle(&mut self) {
        let mut messages = VecDeque::new();
        loop {
            while let Some(action) = self.worker.poll() {
                match action {
                    Action::Write(conn) => self.write(conn),
                    Action::Letter { letter: message, .. } => {
                        messages.push_back((Address::Node, message));
                    }
                    Action::Dial { .. }
                    | Action::Resolve { .. }
                    | Action::Read(_)
                    | Action::Finish(_)
                    | Action::Close(_)
                    | Action::Unlisten(_)
                    | Action::Datagram { .. }
                    | Action::Note(_)
                    | Action::Done => {}
                }
            }
            while let Some(action) = self.node.poll() {
                if let Action::Letter { to, letter: message } = action {
                    messages.push_back((to, message));
                }
            }
            match messages.pop_front() {
                Some((Address::Node, message)) => self.node.handle(NOW, Input::Letter(message)),
                Some((Address::Worker(_), message)) => {
                    self.worker.handle(NOW, Input::Letter(message));
                }
                // This benchmark uses no tokens, so nothing needs verification.
                Some((Address::Verifier, _)) => {}
                None => return,
            }
        }
    }

    fn write(&mut self, conn: ConnId) {
        let outbox = self.worker.outbox(conn).expect("connection is open");
        let mut bytes = BytesMut::with_capacity(outbox.len());
        outbox.pieces().for_each(|piece| bytes.extend_from_slice(piece));
        self.worker.handle(NOW, Input::Sent { conn, count: bytes.len() });
        self.written.push((conn, bytes));
    }

    /// Transfers tunnel data in both directions until none is left. Returns the call that the agent
    /// received, if any.
    fn pass(&mut self) -> Option<StreamId> {
        let mut called = None;
        loop {
            let mut moved = false;
            for (conn, bytes) in std::mem::take(&mut self.written) {
                if conn == self.up {
                    self.agent.handle(NOW, tunnel::Input::Received(bytes));
                    moved = true;
                }
            }
            while let Some(action) = self.agent.poll() {
                if let tunnel::Action::Rpc(rpc::Action::Opened { stream, .. }) = action {
                    called = Some(stream);
                }
            }
            let mut bytes = BytesMut::with_capacity(self.agent.outbox().len());
            self.agent.outbox().pieces().for_each(|piece| bytes.extend_from_slice(piece));
            if !bytes.is_empty() {
                self.agent.handle(NOW, tunnel::Input::Sent(bytes.len()));
                self.tell(Input::Received { conn: self.up, bytes });
                moved = true;
            }
            if !moved {
                return called;
            }
        }
    }

    fn serve(&mut self, request: BytesMut, head: ResponseHead, body: BytesMut) {
        self.tell(Input::Received { conn: self.client, bytes: request });
        let stream = self.pass().expect("agent receives a call");
        for event in [
            StreamEvent::Response { head, end: false },
            StreamEvent::Data { bytes: body, end: true },
        ] {
            self.agent.handle(NOW, tunnel::Input::Rpc(rpc::Input::Say { stream, word: event }));
        }
        self.pass();
    }
}

fn response() -> ResponseHead {
    let mut fields = Fields::new();
    fields.push(b"Server", b"bench");
    fields.push(b"Date", b"Mon, 23 Nov 2026 10:00:00 GMT");
    fields.push(b"Content-Type", b"text/plain");
    fields.push(b"Content-Length", b"14");
    ResponseHead::new(StatusCode::OK, b"OK", fields)
}

fn serve(bencher: Bencher, request: &'static [u8]) {
    let mut stage = Stage::new();
    let head = response();
    let body = &b"hello, tunnel\n"[..];
    bencher
        .with_inputs(|| (BytesMut::from(request), head.clone(), BytesMut::from(body)))
        .bench_local_values(|(request, head, body)| stage.serve(request, head, body));
}

/// Measures a small request without a body.
#[divan::bench]
fn get(bencher: Bencher) {
    serve(bencher, REQUEST);
}

/// Measures a small request with a chunked body, routed by its `Host` header.
#[divan::bench]
fn post(bencher: Bencher) {
    serve(bencher, UPLOAD);
}
