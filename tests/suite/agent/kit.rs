//! A test harness for an agent. The test performs the agent's I/O, and a bare tunnel state machine
//! plays the node at the other end of each tunnel.
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]
#![allow(dead_code, reason = "each test file uses a part of it")]
#![allow(unreachable_pub, reason = "a module of tests has no outside")]

use bytes::BytesMut;
use pico_core::agent::{AgentMachine, ListenerOptions, Message, Options, Server, Service};
use pico_core::endpoints::PasswordCheck;
use pico_core::head::{Fields, RequestHead};
use pico_core::host::{Action, Fault, Host as _, Input};
use pico_core::id::{ConnId, QueryId, StreamId};
use pico_core::internal::host::Recipient;
use pico_core::log_event::LogEvent;
use pico_core::routing::EndpointId;
use pico_core::rpc::{self, StreamEvent};
use pico_core::{Instant, Limits, Machine as _, Seed, http1, tunnel, ws};
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// The server's port in these tests.
pub const SERVER: u16 = 8002;
/// The service's port in these tests.
pub const SERVICE: u16 = 3000;

pub struct Rig {
    pub agent: AgentMachine,
    pub now: Instant,
    pub log_events: Vec<LogEvent>,
    pub dials: VecDeque<(ConnId, SocketAddr)>,
    pub asks: VecDeque<(QueryId, String)>,
    pub checks: Vec<PasswordCheck>,
    /// The messages for the inspector.
    pub captures: Vec<Message>,
    /// The bytes that the agent wrote to each connection and that the test has not read yet.
    pub out: BTreeMap<ConnId, Vec<u8>>,
    pub closed: Vec<ConnId>,
    pub finished: Vec<ConnId>,
    pub done: bool,
    /// Connections whose sockets accept no writes.
    pub stuck: Vec<ConnId>,
    /// A log of all of the agent's actions, with timestamps.
    pub trace: Vec<String>,
}

pub fn settings(endpoints: &[&str]) -> Options {
    let listener = |name: &&str| {
        ListenerOptions::new(
            EndpointId::parse(name.as_bytes()).unwrap(),
            Service { host: "127.0.0.1".into(), port: SERVICE },
        )
    };
    let server = Server { host: "127.0.0.1".into(), port: SERVER, prefix: String::new() };
    let identity = rpc::Identity { id: "agent".into(), agent: "test".into() };
    Options::new(server, identity, endpoints.iter().map(listener).collect())
}

/// Returns options for the endpoint `a` with at most `tunnels` tunnels.
pub fn with_tunnels(tunnels: usize) -> Options {
    let mut options = settings(&["a"]);
    options.tunnels = tunnels;
    options
}

impl Rig {
    pub fn new(settings: Options) -> Self {
        Self::seeded(settings, 7)
    }

    pub fn seeded(settings: Options, seed: u64) -> Self {
        Self::limited(settings, seed, Limits::default())
    }

    pub fn limited(settings: Options, seed: u64, limits: Limits) -> Self {
        let limits = Arc::new(limits);
        let agent =
            AgentMachine::new(Instant::ZERO, settings, Seed::from_u64(seed), limits).unwrap();
        let mut rig = Self {
            agent,
            now: Instant::ZERO,
            log_events: Vec::new(),
            dials: VecDeque::new(),
            asks: VecDeque::new(),
            checks: Vec::new(),
            captures: Vec::new(),
            out: BTreeMap::new(),
            closed: Vec::new(),
            finished: Vec::new(),
            done: false,
            stuck: Vec::new(),
            trace: Vec::new(),
        };
        rig.settle();
        rig
    }

    /// Performs the agent's pending actions.
    pub fn settle(&mut self) {
        while let Some(action) = self.agent.poll() {
            assert!(!self.done, "{action:?} after `Done`");
            self.trace.push(format!("{} {action:?}", self.now.as_nanos()));
            match action {
                Action::Dial { conn, to, .. } => self.dials.push_back((conn, to)),
                Action::Resolve { ask, host, .. } => self.asks.push_back((ask, host)),
                Action::Write(conn) => self.write(conn),
                Action::Read(_) => {}
                Action::Finish(conn) => self.finished.push(conn),
                Action::Close(conn) => {
                    self.dials.retain(|(dialed, _)| *dialed != conn);
                    self.closed.push(conn);
                }
                Action::Letter { letter: Message::CheckPassword(check), .. } => {
                    self.checks.push(*check);
                }
                Action::Letter { to, letter: message } if to == Recipient::Inspector.address() => {
                    self.captures.push(message);
                }
                Action::Letter { .. } | Action::Unlisten(_) | Action::Datagram { .. } => {
                    panic!("unexpected action from an agent")
                }
                Action::Note(event) => self.log_events.push(event),
                Action::Done => self.done = true,
            }
        }
    }

    /// Writes a connection's whole outbox to its socket, unless the socket is stuck.
    pub fn write(&mut self, conn: ConnId) {
        if self.stuck.contains(&conn) {
            return;
        }
        let Some(outbox) = self.agent.outbox(conn) else { return };
        let count = outbox.len();
        let out = self.out.entry(conn).or_default();
        outbox.pieces().for_each(|piece| out.extend_from_slice(piece));
        if count > 0 {
            self.agent.handle(self.now, Input::Sent { conn, count });
        }
    }

    pub fn input(&mut self, input: Input<Message>) {
        self.agent.handle(self.now, input);
        self.settle();
    }

    pub fn receive(&mut self, conn: ConnId, bytes: &[u8]) {
        assert!(self.agent.read_capacity(conn) > 0, "no read capacity on {conn:?}");
        self.input(Input::Received { conn, bytes: BytesMut::from(bytes) });
    }

    pub fn connect(&mut self, conn: ConnId) {
        self.input(Input::Connected { conn, peer: "127.0.0.1:9".parse().unwrap() });
    }

    pub fn refuse(&mut self, conn: ConnId) {
        self.input(Input::Unreachable { conn, fault: Fault::Refused });
    }

    pub fn lose(&mut self, conn: ConnId) {
        self.input(Input::Lost { conn, fault: Fault::Reset });
    }

    pub fn drain(&mut self) {
        self.input(Input::Letter(Message::Drain));
    }

    /// Advances time by `span`, and ticks the agent at each of its deadlines.
    pub fn wait(&mut self, span: Duration) {
        let end = self.now + span;
        while let Some(at) = self.agent.deadline().filter(|at| *at <= end) {
            self.now = self.now.max(at);
            self.agent.tick(self.now);
            self.settle();
        }
        self.now = end;
    }

    /// Advances time by `secs` seconds, while `nodes` keep responding on their tunnels.
    pub fn pass<const N: usize>(&mut self, mut nodes: [&mut Node; N], secs: u64) {
        for _ in 0..secs {
            self.wait(Duration::from_secs(1));
            for node in &mut nodes {
                node.pump(self);
            }
        }
    }

    /// Advances time until the agent dials.
    pub fn redial(&mut self) {
        while self.dials.is_empty() {
            self.now =
                self.agent.deadline().expect("an offline agent has a deadline for its next dial");
            self.agent.tick(self.now);
            self.settle();
        }
    }

    /// Takes the oldest pending dial to `port`, and returns its connection.
    pub fn dialed(&mut self, port: u16) -> ConnId {
        let at = self.dials.iter().position(|(_, to)| to.port() == port);
        let at = at.unwrap_or_else(|| panic!("no pending dial to port {port}: {:?}", self.dials));
        self.dials.remove(at).unwrap().0
    }

    /// Returns the text that the agent wrote to a connection since the previous call.
    pub fn text(&mut self, conn: ConnId) -> String {
        String::from_utf8_lossy(&self.out.remove(&conn).unwrap_or_default()).into_owned()
    }

    /// Takes the log events for which `is_wanted` returns `true`.
    pub fn take_events(&mut self, is_wanted: impl Fn(&LogEvent) -> bool) -> Vec<LogEvent> {
        self.log_events.extract_if(.., |event| is_wanted(event)).collect()
    }

    pub fn take_log_events(&mut self) -> Vec<LogEvent> {
        std::mem::take(&mut self.log_events)
    }

    /// Completes the next dial to the server, and brings the tunnel online.
    pub fn online(&mut self) -> Node {
        let mut node = self.reach(0);
        node.pump(self);
        let online = |event: &LogEvent| matches!(event, LogEvent::Online { .. });
        assert!(
            self.take_log_events().iter().any(online),
            "the agent is online after the first ping"
        );
        node
    }

    /// Connects the next dial to the server to a node with the ID `instance`. An ID of 0 stands
    /// for a standalone node, which sends no ID.
    pub fn reach(&mut self, instance: u64) -> Node {
        let conn = self.dialed(SERVER);
        self.connect(conn);
        Node::accept(self, conn, instance)
    }

    /// Completes the next dial to the server, and answers the handshake with `response`.
    pub fn answer(&mut self, response: &str) -> ConnId {
        let conn = self.dialed(SERVER);
        self.connect(conn);
        self.receive(conn, response.as_bytes());
        conn
    }
}

/// The node's end of one tunnel.
pub struct Node {
    pub conn: ConnId,
    pub tunnel: tunnel::Machine<u64>,
    pub said: Vec<(StreamId, StreamEvent)>,
    pub drained: bool,
    pub peer_drains: bool,
    pub closed: bool,
    fin: Fin,
}

/// The state of the FIN exchange on a tunnel's connection, as seen by the node.
#[derive(Default)]
struct Fin {
    wanted: bool,
    sent: bool,
    got: bool,
}

impl Node {
    pub fn accept(rig: &mut Rig, conn: ConnId, instance: u64) -> Self {
        Self::accept_with(rig, conn, instance, &[])
    }

    /// Like `accept`, but adds headers to the response.
    pub fn accept_with(rig: &mut Rig, conn: ConnId, instance: u64, more: &[(&str, &str)]) -> Self {
        let limits = Arc::new(Limits::default());
        let mut http = http1::server::Machine::new(rig.now, Arc::clone(&limits));
        let asked = rig.out.remove(&conn).expect("a handshake");
        http.handle(rig.now, http1::server::Input::Received(BytesMut::from(&asked[..])));
        let mut head = None;
        while let Some(action) = http.poll() {
            if let http1::server::Action::Request(request) = action {
                head = Some(request.head);
            }
        }
        let asked = head.expect("a request");
        let mut head = ws::handshake::respond(&asked).expect("a handshake");
        if let Some(shortcut) = asked.fields.get("x-pico-shortcut")
            && shortcut.starts_with(format!("{instance:016x}").as_bytes())
        {
            head.fields.push(b"x-pico-shortcut", shortcut);
        }
        head.fields.push(b"x-pico-security-level", b"3");
        for (name, value) in more {
            head.fields.push(name.as_bytes(), value.as_bytes());
        }
        if instance != 0 {
            head.fields.push(b"x-pico-node", format!("{instance:016x}").as_bytes());
        }
        http.handle(rig.now, http1::server::Input::Respond { head, end: false });
        while http.poll().is_some() {}
        let (early, outbox) = http.into_raw();
        assert!(early.is_empty(), "the agent waits for the 101");
        let me = rpc::Identity { id: "node".into(), agent: "test".into() };
        let seed = Seed::from_u64(1);
        let role = rpc::Role::Acceptor;
        let tunnel = tunnel::Machine::new(rig.now, role, &me, &seed, limits, outbox);
        let (said, fin) = (Vec::new(), Fin::default());
        let (drained, peer_drains, closed) = (false, false, false);
        Self { conn, tunnel, said, drained, peer_drains, closed, fin }
    }

    /// Transfers bytes in both directions until neither side has more to send.
    pub fn pump(&mut self, rig: &mut Rig) {
        loop {
            let heard = rig.out.remove(&self.conn).filter(|bytes| !bytes.is_empty());
            let moved = heard.is_some();
            if let Some(bytes) = heard {
                let bytes = BytesMut::from(&bytes[..]);
                self.tunnel.handle(rig.now, tunnel::Input::Received(bytes));
            }
            if !self.turn(rig) && !moved {
                return;
            }
        }
    }

    /// Like `pump`, but simulates an RTT of `round_trip`.
    pub fn pump_far(&mut self, rig: &mut Rig, round_trip: Duration) {
        self.turn(rig);
        rig.wait(round_trip);
        self.pump(rig);
    }

    fn turn(&mut self, rig: &mut Rig) -> bool {
        self.tunnel.tick(rig.now);
        while let Some(action) = self.tunnel.poll() {
            match action {
                tunnel::Action::Rpc(rpc::Action::Said { stream, word: event, .. }) => {
                    if let StreamEvent::Data { bytes, .. } = &event {
                        let event = StreamEvent::Credit(bytes.len());
                        let say = rpc::Input::Say { stream, word: event };
                        self.tunnel.handle(rig.now, tunnel::Input::Rpc(say));
                    }
                    self.said.push((stream, event));
                }
                tunnel::Action::Rpc(rpc::Action::Drained) => self.drained = true,
                tunnel::Action::Rpc(rpc::Action::PeerDrains) => self.peer_drains = true,
                tunnel::Action::Rpc(_) => {}
                tunnel::Action::Finish => self.fin.wanted = true,
                tunnel::Action::Closed(_) => {
                    self.closed = true;
                    self.fin.wanted = true;
                }
            }
        }
        let mut bytes = Vec::new();
        self.tunnel.outbox().pieces().for_each(|piece| bytes.extend_from_slice(piece));
        if bytes.is_empty() {
            return self.finish(rig);
        }
        self.tunnel.handle(rig.now, tunnel::Input::Sent(bytes.len()));
        if rig.agent.read_capacity(self.conn) > 0 {
            rig.receive(self.conn, &bytes);
        }
        true
    }

    fn finish(&mut self, rig: &mut Rig) -> bool {
        if self.fin.wanted && !self.fin.sent {
            self.fin.sent = true;
            rig.input(Input::Eof { conn: self.conn });
            return true;
        }
        let ended = rig.finished.contains(&self.conn) || rig.closed.contains(&self.conn);
        if ended && !self.fin.got && !self.closed {
            self.fin.got = true;
            self.tunnel.handle(rig.now, tunnel::Input::Eof);
            return true;
        }
        false
    }

    pub fn rpc(&mut self, rig: &mut Rig, input: rpc::Input<u64>) {
        self.tunnel.handle(rig.now, tunnel::Input::Rpc(input));
        self.pump(rig);
    }

    /// Sends a request with a `Host` header to the agent, and returns its stream.
    pub fn call(
        &mut self,
        rig: &mut Rig,
        method: &str,
        fields: &[(&str, &str)],
        end: bool,
    ) -> StreamId {
        let with_host: Vec<_> = [("Host", "example.com")].iter().chain(fields).copied().collect();
        self.call_bare(rig, method, &with_host, end)
    }

    /// Like `call`, but does not add a `Host` header.
    pub fn call_bare(
        &mut self,
        rig: &mut Rig,
        method: &str,
        fields: &[(&str, &str)],
        end: bool,
    ) -> StreamId {
        let stream = self.tunnel.next_stream();
        let mut head = Fields::new();
        for (name, value) in fields {
            head.push(name.as_bytes(), value.as_bytes());
        }
        let head = RequestHead::new(method.parse().unwrap(), b"/path?query", head);
        self.rpc(rig, rpc::Input::Open { stream, tag: stream.0, head, end });
        stream
    }

    pub fn say(&mut self, rig: &mut Rig, stream: StreamId, event: StreamEvent) {
        self.rpc(rig, rpc::Input::Say { stream, word: event });
    }

    /// Returns a short text for each event that a stream received since the previous call, except
    /// flow-control credit. A trailing `.` marks the end of the stream.
    pub fn heard(&mut self, stream: StreamId) -> Vec<String> {
        let mine = std::mem::take(&mut self.said);
        let (mine, rest): (Vec<_>, Vec<_>) = mine.into_iter().partition(|(s, _)| *s == stream);
        self.said = rest;
        let told = |event: StreamEvent| match event {
            StreamEvent::Request { .. } => Some("request".to_string()),
            StreamEvent::Response { head, end } => {
                Some(format!("{}{}", head.status.as_u16(), if end { "." } else { "" }))
            }
            StreamEvent::Data { bytes, end } => {
                let text = String::from_utf8_lossy(&bytes).into_owned();
                Some(format!("{text}{}", if end { "." } else { "" }))
            }
            StreamEvent::Trailers(_) => Some("trailers".to_string()),
            StreamEvent::Reset(reset) => Some(format!("{:?} {}", reset.reason, reset.started)),
            StreamEvent::Credit(_) => None,
        };
        mine.into_iter().filter_map(|(_, event)| told(event)).collect()
    }
}

pub fn data(bytes: &[u8], end: bool) -> StreamEvent {
    StreamEvent::Data { bytes: BytesMut::from(bytes), end }
}

/// A minimal successful response from a service.
pub const OK: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nhi";

/// Creates an online agent, and returns it with the node's end of its tunnel.
pub fn up() -> (Rig, Node) {
    let mut rig = Rig::new(settings(&["a"]));
    let node = rig.online();
    (rig, node)
}

/// Creates an online agent with one idle connection to its service.
pub fn pooled() -> (Rig, Node, ConnId) {
    let (mut rig, mut node) = up();
    let call = node.call(&mut rig, "GET", &[], true);
    let local = rig.dialed(SERVICE);
    rig.connect(local);
    rig.text(local);
    rig.receive(local, OK);
    node.pump(&mut rig);
    assert_eq!(node.heard(call), ["200", "hi."]);
    (rig, node, local)
}

/// Sends `OK` from the service, and asserts that the node receives it as the response to `call`.
pub fn answered(rig: &mut Rig, node: &mut Node, local: ConnId, call: StreamId) {
    rig.receive(local, OK);
    node.pump(rig);
    assert_eq!(node.heard(call), ["200", "hi."]);
}
