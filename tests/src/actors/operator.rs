//! A simulated operator that queries each node's admin port, about that node or about other nodes,
//! and changes the revocations.

use super::record::ActorClock;
use super::wire::{Event, Reader};
use crate::draw::Draw as _;
use core::net::SocketAddr;
use core::time::Duration;
use http::Method;
use pico_core::host::{Action, App, Event as Socket, Input, Io, Raw, Transport};
use pico_core::id::ConnId;
use pico_core::{Instant, Outbox, Rng, Seed};
use serde_json::Value;

/// An operator that sends admin API requests at a fixed interval, without waiting for responses.
#[derive(Debug)]
pub struct Operator {
    actor_clock: ActorClock,
    rng: Rng,
    /// Admin address and name of each node.
    nodes: Vec<(SocketAddr, String)>,
    /// The transport (plain TCP or TLS) for connections to the admin ports.
    transport: Transport,
    /// Bearer token that the operator presents.
    token: Option<String>,
    every: Duration,
    /// When to stop sending requests, on the operator's clock.
    until: Instant,
    sends_cluster_queries: bool,
    /// The scripted requests, each with the time of its last retry on the operator's clock.
    requests: Vec<(Request, Instant)>,
    queries: Vec<Query>,
    io: Io<Self>,
}

/// A message that makes the operator send a scripted request.
#[derive(Clone, Default, Debug)]
pub struct Request {
    /// The request method.
    pub method: Method,
    /// The request path, including the query string.
    pub path: String,
    /// The request body.
    pub body: String,
    /// The token to present instead of the operator's.
    pub token: Option<String>,
    /// Index of the node to ask, or `None` for a random node in each attempt.
    pub to: Option<usize>,
    /// For how long the operator retries unless it gets the status 200.
    pub retry_for: Duration,
}

/// A record of one admin API request and its result. All times are simulation time.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Query {
    /// The connection that carried the request.
    pub conn: ConnId,
    /// Index of the node that received the request.
    pub to: usize,
    /// Index of the node named by the `node` query parameter, if any. An index past the last node
    /// stands for an unknown node name.
    pub about: Option<usize>,
    /// Whether the request is an attempt of a [`Request`].
    pub is_scripted: bool,
    /// The request method.
    pub method: Method,
    /// The request path, including the query string.
    pub path: String,
    /// When the request started.
    pub began: Instant,
    /// When the connection was established.
    pub connected: Option<Instant>,
    /// When the response head arrived. Timeliness is measured up to this point, because the time
    /// that the body takes depends only on the network.
    pub head: Option<Instant>,
    /// When the request finished.
    pub ended: Option<Instant>,
    /// The result of the request.
    pub answer: Answer,
    /// The JSON body of the response to a scripted request or a cluster-wide query.
    pub body: Value,
}

impl Query {
    /// Returns whether the vendor sent the request to several nodes at once.
    pub fn is_race(&self) -> bool {
        self.path.starts_with("/tenants/race")
    }

    /// Returns whether the response says that a change or a read may not hold for all nodes.
    pub fn is_uncertain(&self) -> bool {
        let codes = self.body["warning_codes"].as_array().into_iter().flatten();
        codes.filter_map(Value::as_str).any(|code| UNCERTAIN_CODES.contains(&code))
    }

    /// Returns whether the request is a cluster-wide query.
    pub fn is_cluster_wide(&self) -> bool {
        let route = |path: &'static str| path.split('?').next();
        CLUSTER_PATHS.into_iter().any(|path| route(path) == self.path.split('?').next())
    }
}

/// The result of an admin API request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Answer {
    /// The request is still in flight.
    Open,
    /// A complete response, with its status and its error code (empty if it is not an error).
    Said(u16, String),
    /// The connection attempt failed.
    Unreachable,
    /// The connection broke before the response was complete.
    Broken,
    /// No complete response arrived before the operator's timeout.
    Silence,
    /// The response was not valid HTTP.
    Wrong(String),
}

#[derive(Debug)]
pub struct Connection {
    query: usize,
    /// Index of the scripted request, if the query is an attempt of one.
    request: Option<usize>,
    reader: Reader,
    status: u16,
    body: Vec<u8>,
    /// Whether the response has ended, so that the operator only waits for the peer's FIN.
    leaving: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Key {
    Ask,
    Retry(usize),
    GiveUp(ConnId),
}

impl Operator {
    /// Creates an operator that sends one request to one of `nodes` per interval `every`, and stops
    /// at time `until`. `transport` is the transport to use.
    pub fn new(
        actor_clock: ActorClock,
        seed: &Seed,
        (nodes, transport): (Vec<(SocketAddr, String)>, Transport),
        every: Duration,
        until: Instant,
    ) -> Self {
        let mut io = Io::default();
        io.timers.set(Key::Ask, io.clock.advance(actor_clock.local()));
        Self {
            actor_clock,
            rng: seed.fork("operator").into_rng(),
            nodes,
            transport,
            token: None,
            every,
            until: actor_clock.local() + until.since(Instant::ZERO),
            sends_cluster_queries: false,
            requests: Vec::new(),
            queries: Vec::new(),
            io,
        }
    }

    /// Sets the bearer token that the operator presents.
    #[must_use]
    pub fn with_token(self, token: Option<String>) -> Self {
        Self { token, ..self }
    }

    /// Sets whether some of the random requests are cluster-wide queries.
    #[must_use]
    pub fn with_cluster_queries(self, sends_cluster_queries: bool) -> Self {
        Self { sends_cluster_queries, ..self }
    }

    /// Returns all admin API requests, oldest first.
    pub fn queries(&self) -> &[Query] {
        &self.queries
    }

    fn ask(&mut self) {
        let now = self.io.clock.now();
        if now >= self.until {
            return;
        }
        self.io.timers.set(Key::Ask, now + self.every);
        let to = self.rng.index(self.nodes.len());
        // A cluster-wide query costs a connection to each node, so large clusters get fewer.
        let is_cluster_wide =
            self.sends_cluster_queries && self.rng.chance(1, 2 + self.nodes.len() as u64);
        let paths: &[&str] = if is_cluster_wide { &CLUSTER_PATHS } else { &PATHS };
        let mut path = (*self.rng.pick(paths)).to_owned();
        let mut about = None;
        let is_history = CLUSTER_PATHS[..HISTORY_PATHS].contains(&path.as_str());
        if path.starts_with("/status/") && !is_history && self.rng.chance(1, 2) {
            let other = self.rng.index(self.nodes.len() + 1);
            let name = self.nodes.get(other).map_or("nobody", |(_, name)| name);
            let mark = if path.contains('?') { '&' } else { '?' };
            path = format!("{path}{mark}node={name}");
            about = Some(other);
        }
        self.send(Method::GET, path, (to, about), None);
    }

    fn attempt(&mut self, index: usize) {
        let Request { method, path, to, .. } = self.requests[index].0.clone();
        let to = to.unwrap_or_else(|| self.rng.index(self.nodes.len()));
        self.send(method, path, (to, None), Some(index));
    }

    fn send(
        &mut self,
        method: Method,
        path: String,
        (to, about): (usize, Option<usize>),
        request: Option<usize>,
    ) {
        let (now, mut outbox) = (self.io.clock.now(), Outbox::new());
        let host = self.nodes[to].0;
        outbox.put(format!("{method} {path} HTTP/1.1\r\nHost: {host}\r\n").as_bytes());
        let script = request.map(|index| &self.requests[index].0);
        if let Some(token) = script.and_then(|it| it.token.as_ref()).or(self.token.as_ref()) {
            outbox.put(format!("Authorization: Bearer {token}\r\n").as_bytes());
        }
        match script.map(|it| &it.body).filter(|body| !body.is_empty()) {
            Some(body) => {
                outbox.put(format!("Content-Length: {}\r\n\r\n{body}", body.len()).as_bytes());
            }
            None => outbox.put(b"\r\n"),
        }
        let connection = Connection {
            query: self.queries.len(),
            request,
            reader: Reader::responses(),
            status: 0,
            body: Vec::new(),
            leaving: false,
        };
        let conn = self.io.reserve(Raw::new(outbox), connection);
        self.io.actions.push_back(Action::Dial {
            conn,
            to: self.nodes[to].0,
            wire: self.transport,
        });
        let began = self.actor_clock.read(now);
        self.queries.push(Query {
            conn,
            to,
            about,
            is_scripted: request.is_some(),
            method,
            path,
            began,
            connected: None,
            head: None,
            ended: None,
            answer: Answer::Open,
            body: Value::Null,
        });
        self.io.timers.set(Key::GiveUp(conn), now + GIVE_UP);
    }

    /// Records the result of a connection's request, unless it already has one, and schedules the
    /// retry of a scripted request that has failed.
    fn record_result(&mut self, conn: ConnId, answer: Answer) {
        let now = self.io.clock.now();
        let Some(connection) = self.io.conns.get(conn) else { return };
        let query = &mut self.queries[connection.query];
        if query.ended.is_some() {
            return;
        }
        if query.is_scripted || query.is_cluster_wide() {
            query.body = serde_json::from_slice(&connection.body).unwrap_or_default();
        }
        let failed = connection.request.filter(|_| !matches!(answer, Answer::Said(200, _)));
        if let Some(index) = failed.filter(|index| now + RETRY < self.requests[*index].1) {
            self.io.timers.set(Key::Retry(index), now + RETRY);
        }
        (query.ended, query.answer) = (Some(self.actor_clock.read(now)), answer);
    }

    fn received(&mut self, conn: ConnId, bytes: &[u8]) {
        let at = self.actor_clock.read(self.io.clock.now());
        let Some(connection) = self.io.conns.get_mut(conn) else { return };
        connection.reader.push(bytes);
        while let Some(event) = connection.reader.find() {
            let answer = match event {
                Event::Head(head) => {
                    connection.status = head.status;
                    if let Some(query) = self.queries.get_mut(connection.query) {
                        query.head = Some(at);
                    }
                    continue;
                }
                Event::Body(bytes) => {
                    connection.body.extend(bytes);
                    continue;
                }
                Event::End(_) => parse_response(connection.status, &connection.body),
                Event::Bad(why) => Answer::Wrong(why),
            };
            connection.leaving = true;
            self.record_result(conn, answer);
            self.finish(conn);
            self.io.timers.set(Key::GiveUp(conn), self.io.clock.now() + LINGER);
            return;
        }
    }

    /// Records the result of a connection's request and cancels its timeout.
    fn end(&mut self, conn: ConnId, answer: Answer) {
        self.record_result(conn, answer);
        self.io.timers.clear(Key::GiveUp(conn));
    }
}

/// Builds the result for a complete response, extracting the error code from its JSON body.
fn parse_response(status: u16, body: &[u8]) -> Answer {
    let value = serde_json::from_slice::<Value>(body).ok();
    let code = value.as_ref().and_then(|value| value.get("code")).and_then(Value::as_str);
    Answer::Said(status, code.unwrap_or_default().to_owned())
}

impl App for Operator {
    type Machine = Raw;
    type Own = Connection;
    type Key = Key;
    type Letter = Request;

    fn io(&self) -> &Io<Self> {
        &self.io
    }

    fn io_mut(&mut self) -> &mut Io<Self> {
        &mut self.io
    }

    fn react(&mut self, input: Input<Request>) {
        if let Input::Connected { conn, .. } = input
            && let Some(connection) = self.io.conns.get(conn)
            && let Some(query) = self.queries.get_mut(connection.query)
        {
            query.connected = Some(self.actor_clock.read(self.io.clock.now()));
        } else if let Input::Unreachable { conn, .. } = input {
            self.end(conn, Answer::Unreachable);
            self.io.forget(conn);
        } else if let Input::Letter(request) = input {
            let until = self.io.clock.now() + request.retry_for;
            self.requests.push((request, until));
            self.attempt(self.requests.len() - 1);
        }
    }

    fn act(&mut self, conn: ConnId, event: Socket) {
        match event {
            Socket::Received(bytes) => self.received(conn, &bytes),
            Socket::Sent(_) => {}
            Socket::Eof | Socket::Truncated => {
                self.end(conn, Answer::Broken);
                self.close(conn);
            }
            Socket::Lost(_) => {
                self.end(conn, Answer::Broken);
                self.io.forget(conn);
            }
        }
    }

    fn fire(&mut self, key: Key) {
        match key {
            Key::Ask => self.ask(),
            Key::Retry(index) => self.attempt(index),
            Key::GiveUp(conn) => {
                self.end(conn, Answer::Silence);
                self.close(conn);
            }
        }
    }
}

/// The admin API paths that the operator picks from at random.
const PATHS: [&str; 9] = [
    "/metrics",
    "/ready",
    "/status/nodes",
    "/status/nodes?limit=1",
    "/status/endpoints",
    "/status/endpoints/endpoint-0",
    "/status/tunnels",
    "/status/tunnels?limit=1",
    "/status/gossip",
];
/// The warnings which say that some nodes may disagree with a response.
const UNCERTAIN_CODES: [&str; 4] =
    ["nodes_unreachable", "node_isolated", "catching_up", "unsupported_node"];
/// The query for the list of problems.
pub const PROBLEMS_PATH: &str = "/status/problems?limit=1000";
/// The cluster-wide queries.
pub const CLUSTER_PATHS: [&str; 12] = [
    "/status/agents",
    "/status/offline",
    "/status/history",
    "/status/history/endpoint-0",
    "/status/cluster",
    PROBLEMS_PATH,
    "/status/certificates",
    "/status/traffic?window=900",
    "/status/traffic/endpoints?window=900",
    "/status/traffic/endpoints/endpoint-0?window=900",
    "/status/failures",
    "/status/requests/none",
];
/// The number of leading `CLUSTER_PATHS` that query the history, and so take no `node` parameter.
const HISTORY_PATHS: usize = 4;
/// The delay before a scripted request is retried.
const RETRY: Duration = Duration::from_millis(500);
/// The operator's request timeout, which exceeds the time allowed for connecting and responding.
const GIVE_UP: Duration = Duration::from_secs(30);
/// How long the operator waits for the peer's FIN after sending its own.
const LINGER: Duration = Duration::from_secs(2);
