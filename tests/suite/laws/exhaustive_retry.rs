//! Exhaustive test of retries: one request, two upstreams, and every short sequence of failures.

use bytes::BytesMut;
use http::{Method, StatusCode};
use pico_core::head::{Fields, ResponseHead};
use pico_core::host::Port;
use pico_core::id::{ConnId, StreamId};
use pico_core::rpc::{self, Identity, Reset, Role, StreamEvent};
use pico_core::tunnel::{Action, Input, Machine};
use pico_core::{Instant, Limits, Machine as _, Outbox, Reason, Seed};
use pico_laws::choices::Choices;
use pico_laws::exhaust::{self, server::Server};
use pico_laws::model::http as model;
use std::sync::Arc;
use std::time::Duration;

/// A client's request, split into an initial part and the rest of its body.
struct Asked {
    method: Method,
    head: &'static str,
    rest: &'static str,
    /// Whether the whole body fits in the replay buffer for a retry.
    held: bool,
}

const ASKED: [Asked; 7] = [
    Asked { method: Method::GET, head: "Host: a.b\r\n\r\n", rest: "", held: true },
    Asked {
        method: Method::POST,
        head: "Host: a.b\r\nContent-Length: 0\r\n\r\n",
        rest: "",
        held: true,
    },
    Asked {
        method: Method::POST,
        head: "Host: a.b\r\nContent-Length: 6\r\n\r\nab",
        rest: "cdef",
        held: true,
    },
    Asked {
        method: Method::PUT,
        head: "Host: a.b\r\nContent-Length: 6\r\n\r\nab",
        rest: "cdef",
        held: true,
    },
    Asked {
        method: Method::GET,
        head: "Host: a.b\r\nContent-Length: 6\r\n\r\nab",
        rest: "cdef",
        held: true,
    },
    Asked {
        method: Method::GET,
        head: "Host: a.b\r\nContent-Length: 12\r\n\r\n0123456789",
        rest: "ab",
        held: false,
    },
    Asked {
        method: Method::POST,
        head: "Host: a.b\r\nContent-Length: 12\r\n\r\n0123456789",
        rest: "ab",
        held: false,
    },
];

/// A simulated agent, reduced to its end of the tunnel.
struct Upstream {
    conn: ConnId,
    tunnel: Machine<u64>,
    calls: Vec<Seen>,
    lives: bool,
}

/// A call that an agent has received.
struct Seen {
    stream: StreamId,
    open: bool,
    /// Whether the agent reset the call and reported that it had not started.
    unstarted: bool,
    body: Vec<u8>,
    ended: bool,
}

/// An event that can happen next. "The upstream" is the one that currently has the call.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Step {
    /// The client sends the rest of the body.
    Rest,
    /// The upstream sends a complete response.
    Answer,
    /// The upstream consumes the request body and returns credit for it.
    Take,
    Interim,
    /// The upstream sends the response head and part of the body.
    Begin,
    Reset {
        started: bool,
    },
    /// The upstream's connection is reset.
    Die,
    /// The upstream closes its connection.
    Finish,
    /// The upstream stops responding until its heartbeat times out.
    Silence,
    /// The upstream drains: it accepts no new calls, but finishes the current one.
    Drain,
    /// The other upstream's connection is reset.
    OtherDies,
    /// The client disconnects.
    Leave,
}

struct World {
    now: Instant,
    server: Server,
    ups: [Upstream; 2],
    client: ConnId,
    heard: Vec<u8>,
    left: bool,
}

impl World {
    fn new() -> Self {
        let limits = Arc::new(Limits { replay_bytes: 8, ..Limits::default() });
        let now = Instant::ZERO + Duration::from_secs(1);
        let mut server = Server::new(now, &limits);
        let ups = [0, 1].map(|_| Upstream::new(now, &mut server, &limits));
        let client = server.accept(now, Port::Proxy);
        let mut world = Self { now, server, ups, client, heard: Vec::new(), left: false };
        world.settle();
        assert_eq!(world.server.serving.len(), 2);
        world
    }

    fn settle(&mut self) {
        for _ in 0..10 {
            for up in &mut self.ups {
                up.exchange(self.now, &mut self.server);
            }
            let bytes = self.server.take(self.now, self.client);
            self.heard.extend(bytes);
        }
    }

    /// Advances time by `span`, and ticks the server and the upstreams at each deadline. The
    /// upstream `silent` sends nothing.
    fn pass(&mut self, span: Duration, silent: Option<usize>) {
        let until = self.now + span;
        while self.now < until {
            let live =
                self.ups.iter().enumerate().filter(|(at, up)| up.lives && silent != Some(*at));
            let due = live.filter_map(|(_, up)| up.tunnel.deadline());
            let next = due.chain(self.server.deadline()).min().unwrap_or(until);
            self.now = next.max(self.now).min(until);
            self.server.tick(self.now);
            for (at, up) in self.ups.iter_mut().enumerate() {
                if silent != Some(at) {
                    up.tunnel.tick(self.now);
                    up.exchange(self.now, &mut self.server);
                }
            }
            let bytes = self.server.take(self.now, self.client);
            self.heard.extend(bytes);
        }
    }

    /// Returns the index of the upstream that currently has the call.
    fn holder(&self) -> Option<usize> {
        self.ups.iter().position(|up| up.lives && up.calls.iter().any(|call| call.open))
    }

    fn stream_event(&mut self, at: usize, event: StreamEvent) {
        let up = &mut self.ups[at];
        let call =
            up.calls.iter_mut().rfind(|call| call.open).expect("the upstream has an open call");
        if let StreamEvent::Reset(reset) = &event {
            (call.open, call.unstarted) = (false, !reset.started);
        }
        let stream = call.stream;
        up.tunnel.handle(self.now, Input::Rpc(rpc::Input::Say { stream, word: event }));
        self.settle();
    }

    fn make(&mut self, step: Step, rest: &str) {
        let holder = self.holder();
        let at = holder.unwrap_or(0);
        let head = |code, end| {
            let status = StatusCode::from_u16(code).expect("a status");
            StreamEvent::Response { head: ResponseHead::new(status, b"", Fields::new()), end }
        };
        let some = StreamEvent::Data { bytes: BytesMut::from(&b"some"[..]), end: false };
        match step {
            Step::Rest => self.server.receive(self.now, self.client, rest.as_bytes()),
            Step::Answer => {
                self.stream_event(at, head(200, true));
                self.ups[at].calls.iter_mut().for_each(|call| call.open = false);
            }
            Step::Take => {
                let up = &self.ups[at];
                let count = up.calls.last().map_or(0, |call| call.body.len());
                self.stream_event(at, StreamEvent::Credit(count));
            }
            Step::Interim => self.stream_event(at, head(103, false)),
            Step::Begin => {
                self.stream_event(at, head(200, false));
                self.stream_event(at, some);
            }
            Step::Reset { started } => {
                self.stream_event(
                    at,
                    StreamEvent::Reset(Reset { reason: Reason::UpstreamLost, started }),
                );
            }
            Step::Die => self.kill(at),
            Step::OtherDies => self.kill(1 - at),
            Step::Finish => {
                self.ups[at].lives = false;
                let conn = self.ups[at].conn;
                self.server.eof(self.now, conn);
            }
            Step::Silence => {
                self.ups[at].lives = false;
                self.pass(Duration::from_secs(25), Some(at));
            }
            Step::Drain => self.ups[at].tunnel.handle(self.now, Input::Rpc(rpc::Input::Drain)),
            Step::Leave => {
                self.left = true;
                self.server.lose(self.now, self.client);
            }
        }
        self.settle();
    }

    fn kill(&mut self, at: usize) {
        self.ups[at].lives = false;
        let conn = self.ups[at].conn;
        self.server.lose(self.now, conn);
    }
}

impl Upstream {
    fn new(now: Instant, server: &mut Server, limits: &Arc<Limits>) -> Self {
        let conn = server.accept(now, Port::Upstream);
        server.receive(now, conn, HANDSHAKE);
        let answer = server.take(now, conn);
        let end = answer.windows(4).position(|four| four == b"\r\n\r\n").expect("a whole head");
        let (me, seed) = (Identity::default(), Seed::from_u64(2));
        let mut tunnel =
            Machine::new(now, Role::Dialer, &me, &seed, Arc::clone(limits), Outbox::new());
        tunnel.handle(now, Input::Received(BytesMut::from(&answer[end + 4..])));
        Self { conn, tunnel, calls: Vec::new(), lives: true }
    }

    /// Exchanges pending bytes with the server in both directions.
    fn exchange(&mut self, now: Instant, server: &mut Server) {
        if !self.lives {
            server.take(now, self.conn);
            return;
        }
        let bytes = server.take(now, self.conn);
        if !bytes.is_empty() {
            self.tunnel.handle(now, Input::Received(BytesMut::from(&bytes[..])));
        }
        while let Some(action) = self.tunnel.poll() {
            if let Action::Rpc(action) = action {
                self.hear(action);
            }
        }
        let sent: Vec<u8> = self.tunnel.outbox().pieces().flatten().copied().collect();
        self.tunnel.handle(now, Input::Sent(sent.len()));
        server.receive(now, self.conn, &sent);
    }

    fn hear(&mut self, action: rpc::Action<u64>) {
        match action {
            rpc::Action::Opened { stream, end, .. } => {
                let (body, ended) = (Vec::new(), end);
                self.calls.push(Seen { stream, open: true, unstarted: false, body, ended });
            }
            rpc::Action::Said { stream, word: event, .. } => {
                let found = self.calls.iter_mut().find(|call| call.stream == stream);
                let call = found.expect("the event belongs to an opened call");
                match event {
                    StreamEvent::Data { bytes, end } => {
                        assert!(!call.ended, "data after the end of the body");
                        call.body.extend_from_slice(&bytes);
                        call.ended = end;
                    }
                    StreamEvent::Reset(_) => call.open = false,
                    StreamEvent::Trailers(_) => call.ended = true,
                    StreamEvent::Credit(_)
                    | StreamEvent::Request { .. }
                    | StreamEvent::Response { .. } => {}
                }
            }
            rpc::Action::Ready(_)
            | rpc::Action::RoundTrip(_)
            | rpc::Action::PeerDrains
            | rpc::Action::Drained
            | rpc::Action::Nodes(_)
            | rpc::Action::Urls(_)
            | rpc::Action::Token(_)
            | rpc::Action::Paused(_)
            | rpc::Action::Shortcut(..)
            | rpc::Action::Closed(_) => {}
        }
    }
}

/// Parses the bytes that the client has received so far.
fn answer(world: &World, method: &Method, fin: bool) -> model::Reading {
    model::responses(&world.heard, method.as_str(), false, fin, &Limits::default())
}

/// Returns the events that are possible while the upstream `at` has the call.
fn moves(world: &World, at: usize, rest: &str) -> Vec<Step> {
    let mut moves = vec![
        Step::Answer,
        Step::Interim,
        Step::Begin,
        Step::Reset { started: false },
        Step::Reset { started: true },
        Step::Die,
        Step::Finish,
        Step::Silence,
        Step::Leave,
    ];
    if world.ups[at].calls.last().is_some_and(|call| !call.body.is_empty()) {
        moves.push(Step::Take);
    }
    if !rest.is_empty() {
        moves.push(Step::Rest);
    }
    if world.ups.iter().all(|up| up.lives) {
        moves.extend([Step::OtherDies, Step::Drain]);
    }
    moves
}

fn play(choices: &mut Choices, steps: usize) {
    let asked = choices.pick(&ASKED);
    let mut world = World::new();
    let text = format!("{} /x HTTP/1.1\r\n{}", asked.method, asked.head);
    let (head, first) = text.split_once("\r\n\r\n").expect("a head");
    world.server.receive(world.now, world.client, format!("{head}\r\n\r\n").as_bytes());
    world.settle();
    world.server.receive(world.now, world.client, first.as_bytes());
    world.settle();
    let mut rest = asked.rest;
    let mut tries = 1;
    let mut interim = false;
    for _ in 0..steps {
        let Some(at) = world.holder() else { break };
        let begun = interim || !answer(&world, &asked.method, false).messages.is_empty();
        let moves = moves(&world, at, rest);
        let step = *choices.pick(&moves);
        world.make(step, rest);
        interim |= step == Step::Interim;
        let fails = matches!(step, Step::Reset { .. } | Step::Die | Step::Finish | Step::Silence);
        if step == Step::Rest {
            rest = "";
        }
        let spoken = asked.head.len() + asked.rest.len() - rest.len();
        let body = spoken - asked.head.find("\r\n\r\n").expect("a head") - 4;
        let harmless = asked.method == Method::GET || step == Step::Reset { started: false };
        let may = fails && harmless && !begun && tries == 1 && body <= 8;
        assert!(body <= 8 || !asked.held);
        let other = 1 - at;
        if may && world.ups[other].lives {
            tries += 1;
            assert_eq!(world.holder(), Some(other), "no retry after {step:?}");
        } else if fails {
            let same = world.holder();
            // No retry is allowed, or the only upstream left is the one that just failed.
            assert_eq!(same, None, "unexpected retry after {step:?}");
        }
        if matches!(step, Step::Answer | Step::Begin | Step::Leave) {
            break;
        }
        judge(&world, asked);
    }
    finish(&mut world, asked, rest);
}

/// Completes the call at whichever upstream has it. Asserts that the client then has exactly one
/// complete response or a closed connection.
fn finish(world: &mut World, asked: &Asked, rest: &str) {
    world.server.receive(world.now, world.client, rest.as_bytes());
    world.settle();
    if let Some(at) = world.holder().filter(|_| !world.left) {
        let whole = world.ups[at].calls.last().is_some_and(|call| call.ended);
        assert!(whole, "an upstream waits for a body that the client has sent");
        let begun = world.heard.windows(12).any(|twelve| twelve == b"HTTP/1.1 200");
        if begun {
            world.stream_event(at, StreamEvent::Data { bytes: BytesMut::new(), end: true });
        } else {
            world.make(Step::Answer, "");
        }
    }
    world.pass(Duration::from_secs(90), None);
    judge(world, asked);
    assert_eq!(world.server.worker().calls(), 0, "a call is left");
    if world.left {
        return;
    }
    let fin = world.server.is_finished(world.client);
    let reading = answer(world, &asked.method, fin);
    let last = reading.messages.last().expect("no answer at all");
    let finals = reading.messages.iter().filter(|message| message.first[0][0] != b'1').count();
    assert!(finals <= 1, "two answers");
    if finals == 0 || !last.whole {
        assert!(world.server.is_closed(world.client), "an answer that never ends");
    }
}

/// Asserts the invariants of retries: at most two attempts, at most one execution of a request
/// that writes, and an intact body.
fn judge(world: &World, asked: &Asked) {
    let all = || world.ups.iter().flat_map(|up| &up.calls);
    let ran = all().filter(|call| !call.unstarted).count();
    assert!(all().count() <= 2, "more than two tries");
    assert!(asked.method == Method::GET || ran <= 1, "{} may have run twice", asked.method);
    let body = format!("{}{}", asked.head.split("\r\n\r\n").nth(1).unwrap_or(""), asked.rest);
    for call in all() {
        assert!(body.as_bytes().starts_with(&call.body), "the upstream received a different body");
        assert!(!call.ended || call.body == body.as_bytes(), "a truncated body looks complete");
    }
}

#[test]
fn request_gets_one_response_and_runs_twice_only_if_read_only() {
    let steps = pico_support::effort::of(2, 4, 4);
    exhaust::all("one request, two upstreams", steps + 1, 500_000, |choices| play(choices, steps));
}

const HANDSHAKE: &[u8] =
    b"GET /pico/v1/listener/a HTTP/1.1\r\nHost: node\r\nX-Pico-Audience: public\r\n\
    Connection: upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
    Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Protocol: pico.rpc.v1\r\n\r\n";
