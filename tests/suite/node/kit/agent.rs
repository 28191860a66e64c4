//! An agent's end of one tunnel.

use super::{At, Rig};
use bytes::BytesMut;
use http::{Method, StatusCode};
use pico_core::head::{Fields, RequestHead, ResponseHead};
use pico_core::host::{Host as _, Port};
use pico_core::http1::client;
use pico_core::id::{InstanceId, StreamId};
use pico_core::rpc::{self, Reset, StreamEvent};
use pico_core::{Limits, Machine as _, Reason, Seed, tunnel, ws};
use std::collections::VecDeque;
use std::sync::Arc;

/// The header with which an agent declares its endpoint public.
const PUBLIC: (&str, &str) = ("x-pico-audience", "public");

pub struct Agent {
    pub at: At,
    pub tunnel: tunnel::Machine<u64>,
    /// The calls that the agent has received, oldest first.
    pub called: VecDeque<(StreamId, RequestHead)>,
    pub said: Vec<(StreamId, StreamEvent)>,
    /// The entry nodes to which the agent has been offered a shortcut.
    pub offers: Vec<InstanceId>,
    /// The number of nodes that the node has last announced.
    pub node_count: Option<usize>,
    pub peer_drains: bool,
    pub closed: Option<Reason>,
    finished: bool,
}

impl Agent {
    /// Connects an agent to the upstream port and registers `endpoint`.
    pub fn online(rig: &mut Rig, worker: usize, endpoint: &str) -> Self {
        Self::open(rig, worker, Port::Upstream, &format!("/pico/v1/listener/{endpoint}"), None)
    }

    /// Like `online`, but connects to the proxy port.
    pub fn online_at_proxy(rig: &mut Rig, worker: usize, endpoint: &str) -> Self {
        Self::open(rig, worker, Port::Proxy, &format!("/pico/v1/listener/{endpoint}"), None)
    }

    /// Opens a link to the node under test, acting as the node with the ID `instance`.
    pub fn link(rig: &mut Rig, worker: usize, instance: InstanceId) -> Self {
        Self::link_with(
            rig,
            worker,
            instance,
            &[("x-pico-objects", "1"), ("x-pico-security-level", "3")],
        )
    }

    /// Like `link`, for a node that announces only the checks in `headers`.
    pub fn link_with(
        rig: &mut Rig,
        worker: usize,
        instance: InstanceId,
        headers: &[(&str, &str)],
    ) -> Self {
        let node = format!("{:016x}", instance.0);
        let headers = headers.iter().copied().chain([("X-Pico-Node", &*node)]);
        Self::open_undeclared(rig, worker, Port::Gossip, "/pico/v1/node", headers)
    }

    /// Opens a shortcut tunnel for the endpoint `a`, with `field` as the `X-Pico-Shortcut` header.
    pub fn shortcut(rig: &mut Rig, worker: usize, field: &str) -> Self {
        let field = Some(("X-Pico-Shortcut", field));
        Self::open(rig, worker, Port::Upstream, "/pico/v1/listener/a", field)
    }

    /// Opens a tunnel at `target`, with additional headers. An HTTP agent declares itself public,
    /// unless the headers protect it.
    pub fn open<'a>(
        rig: &mut Rig,
        worker: usize,
        port: Port,
        target: &str,
        headers: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Self {
        let mut headers: Vec<_> = headers.into_iter().collect();
        let is_raw = ["/tcp", "/tcp/private", "/udp"].iter().any(|suffix| target.ends_with(suffix));
        if !is_raw && !headers.iter().any(|(name, value)| is_protection(name, value)) {
            headers.push(PUBLIC);
        }
        Self::open_undeclared(rig, worker, port, target, headers)
    }

    /// Like `open`, but sends only the given headers.
    pub fn open_undeclared<'a>(
        rig: &mut Rig,
        worker: usize,
        port: Port,
        target: &str,
        headers: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Self {
        let at = rig.accept(worker, port);
        Self::upgrade(rig, at, target, headers, Limits::default())
    }

    /// Like `online`, for an agent with its own limits.
    pub fn limited(rig: &mut Rig, endpoint: &str, limits: Limits) -> Self {
        let at = rig.accept(0, Port::Upstream);
        Self::upgrade(rig, at, &format!("/pico/v1/listener/{endpoint}"), [PUBLIC], limits)
    }

    fn upgrade<'a>(
        rig: &mut Rig,
        at: At,
        target: &str,
        headers: impl IntoIterator<Item = (&'a str, &'a str)>,
        limits: Limits,
    ) -> Self {
        let limits = Arc::new(limits);
        let mut rng = Seed::from_u64(2).into_rng();
        let (mut head, key) = ws::handshake::request(&mut rng, "pico", target);
        for (name, value) in headers {
            head.fields.push(name.as_bytes(), value.as_bytes());
        }
        let mut http = client::Machine::new(rig.now, Arc::clone(&limits));
        http.handle(rig.now, client::Input::Request { head, end: false, upgrade: true });
        let asked: Vec<u8> = http.outbox().pieces().flatten().copied().collect();
        http.handle(rig.now, client::Input::Sent(asked.len()));
        rig.receive(at, &asked);
        let answer = BytesMut::from(&rig.bytes(at)[..]);
        http.handle(rig.now, client::Input::Received(answer));
        let Some(client::Action::Response { head, .. }) = http.poll() else { panic!("a response") };
        assert_eq!(ws::handshake::check(&key, &head), Ok(()), "{head:?}");
        let (early, outbox) = http.into_raw();
        let me = rpc::Identity { id: "agent".into(), agent: "test".into() };
        let role = rpc::Role::Dialer;
        let seed = Seed::from_u64(1);
        let mut tunnel = tunnel::Machine::new(rig.now, role, &me, &seed, limits, outbox);
        tunnel.handle(rig.now, tunnel::Input::Received(early));
        let (called, said, offers, node_count) = Default::default();
        let (peer_drains, closed, finished) = (false, None, false);
        let mut agent =
            Self { at, tunnel, called, said, offers, node_count, peer_drains, closed, finished };
        agent.pump(rig);
        agent
    }

    /// Transfers bytes in both directions until neither side has more to send.
    pub fn pump(&mut self, rig: &mut Rig) {
        loop {
            let heard = rig.bytes(self.at);
            let moved = !heard.is_empty();
            if moved {
                self.tunnel.handle(rig.now, tunnel::Input::Received(BytesMut::from(&heard[..])));
            }
            let ended = rig.finished.contains(&self.at) || rig.closed.contains(&self.at);
            if ended && !self.finished && self.closed.is_none() {
                self.finished = true;
                self.tunnel.handle(rig.now, tunnel::Input::Eof);
            }
            self.tunnel.tick(rig.now);
            if !self.turn(rig) && !moved {
                return;
            }
        }
    }

    /// Processes the tunnel's actions and flushes its outbox. Returns whether any bytes were sent.
    pub fn turn(&mut self, rig: &mut Rig) -> bool {
        while let Some(action) = self.tunnel.poll() {
            match action {
                tunnel::Action::Rpc(rpc::Action::Opened { stream, head, .. }) => {
                    self.called.push_back((stream, head));
                }
                tunnel::Action::Rpc(rpc::Action::Said { stream, word: event, .. }) => {
                    self.said.push((stream, event));
                }
                tunnel::Action::Rpc(rpc::Action::Nodes(count)) => self.node_count = Some(count),
                tunnel::Action::Rpc(rpc::Action::PeerDrains) => self.peer_drains = true,
                tunnel::Action::Rpc(rpc::Action::Shortcut(entry_node)) => {
                    self.offers.push(entry_node);
                }
                tunnel::Action::Rpc(_) | tunnel::Action::Finish => {}
                tunnel::Action::Closed(reason) => self.closed = Some(reason),
            }
        }
        let bytes: Vec<u8> = self.tunnel.outbox().pieces().flatten().copied().collect();
        let gone = rig.closed.contains(&self.at);
        if bytes.is_empty() || gone || rig.workers[self.at.0].read_capacity(self.at.1) == 0 {
            return false;
        }
        self.tunnel.handle(rig.now, tunnel::Input::Sent(bytes.len()));
        rig.receive(self.at, &bytes);
        true
    }

    /// Takes the oldest call that the agent has received. Panics if there is none.
    pub fn called(&mut self, rig: &mut Rig) -> (StreamId, RequestHead) {
        self.pump(rig);
        self.called.pop_front().expect("a call")
    }

    pub fn tell(&mut self, rig: &mut Rig, input: rpc::Input<u64>) {
        self.tunnel.handle(rig.now, tunnel::Input::Rpc(input));
        self.pump(rig);
    }

    pub fn say(&mut self, rig: &mut Rig, stream: StreamId, event: StreamEvent) {
        self.tell(rig, rpc::Input::Say { stream, word: event });
    }

    /// Sends the head of a 200 response to a call.
    pub fn respond(&mut self, rig: &mut Rig, stream: StreamId, fields: &[(&str, &str)], end: bool) {
        let mut list = Fields::new();
        for (name, value) in fields {
            list.push(name.as_bytes(), value.as_bytes());
        }
        let head = ResponseHead::new(StatusCode::OK, b"OK", list);
        self.say(rig, stream, StreamEvent::Response { head, end });
    }

    /// Sends an interim response to a call.
    pub fn interim(
        &mut self,
        rig: &mut Rig,
        stream: StreamId,
        status: u16,
        fields: &[(&str, &str)],
    ) {
        let head = ResponseHead::new(StatusCode::from_u16(status).unwrap(), b"", list(fields));
        self.say(rig, stream, StreamEvent::Response { head, end: false });
    }

    /// Sends a request to the node under test. This is valid only on a link.
    pub fn call(&mut self, rig: &mut Rig, fields: &[(&str, &str)]) -> StreamId {
        let head = RequestHead::new(Method::GET, b"/", list(fields));
        let stream = self.tunnel.next_stream();
        self.tell(rig, rpc::Input::Open { stream, tag: 0, head, end: true });
        stream
    }

    pub fn reset(&mut self, rig: &mut Rig, stream: StreamId, started: bool) {
        let reason = Reason::UpstreamLost;
        self.say(rig, stream, StreamEvent::Reset(Reset { reason, started }));
    }

    /// Returns the events that a stream received since the previous call, including flow-control
    /// credit.
    pub fn heard(&mut self, rig: &mut Rig, stream: StreamId) -> Vec<StreamEvent> {
        self.pump(rig);
        let said = std::mem::take(&mut self.said);
        let (mine, rest): (Vec<_>, Vec<_>) = said.into_iter().partition(|(s, _)| *s == stream);
        self.said = rest;
        mine.into_iter().map(|(_, event)| event).collect()
    }
}

/// Returns whether a handshake header states that the agent checks its clients.
fn is_protection(name: &str, value: &str) -> bool {
    name.eq_ignore_ascii_case("x-pico-audience")
        || name.eq_ignore_ascii_case("x-pico-protection")
            && matches!(value, "password" | "exclusive")
}

fn list(fields: &[(&str, &str)]) -> Fields {
    let mut list = Fields::new();
    for (name, value) in fields {
        list.push(name.as_bytes(), value.as_bytes());
    }
    list
}
