//! An in-memory setup with a client, one or two single-worker nodes, an agent and its service.
//!
//! The client and the service do as little as possible, because their instructions are counted too.
//! This module also stands in for the nodes' control plane.

#![expect(clippy::disallowed_types, reason = "the map is never iterated")]

use crate::seat::Driver;
use bytes::BytesMut;
use core::time::Duration;
use http::Method;
use pico_core::agent::{AgentMachine, ListenerOptions, Options};
use pico_core::auth::{EndpointPattern, Grant};
use pico_core::endpoints::{Authentication, PathPattern, Rule, Rules};
use pico_core::host::{Input, Port};
use pico_core::id::{ConnId, ConnIds, InstanceId, Side, WorkerId};
use pico_core::internal::server::{ToControlPlane, ToVerifier, ToWorker};
use pico_core::internal::{Principal, Role};
use pico_core::node::{Message, NodeConfig, Worker};
use pico_core::quotas::{Quota, Quotas};
use pico_core::routing::{Hosts, Peer, PeerHealth, Peers, RouteChange, RouteKey, Routes, Target};
use pico_core::rpc::Identity;
use pico_core::{Instant, Seed, UnixTime, agent, gossip};
use std::collections::HashMap;
use std::fmt::Write as _;
use std::hash::{BuildHasherDefault, DefaultHasher};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

/// A benchmark scenario.
pub(crate) struct Scenario {
    /// The scenario's name in the results table.
    pub name: &'static str,
    /// The size of the request body in bytes.
    up: usize,
    /// The size of the response body in bytes.
    down: usize,
    /// The number of nodes. The client connects to the first, and the agent to the last.
    nodes: usize,
    /// Whether the client presents a token.
    token: bool,
    /// The access check that the node applies to the request.
    check: AccessCheck,
    /// The background load.
    scale: Scale,
}

/// Background load that is unrelated to the measured request.
#[derive(Clone, Copy, Default)]
pub(crate) struct Scale {
    /// The number of endpoints that other nodes serve.
    pub endpoints: usize,
    /// The number of tunnels that the same agent has for other endpoints.
    pub tunnels: usize,
    /// The number of unanswered calls on the same tunnel.
    pub calls: usize,
    /// The number of idle client connections.
    pub connections: usize,
    /// The number of extra headers in the request.
    pub fields: usize,
    /// The number of other nodes in the cluster.
    pub nodes: usize,
}

/// The access check that a node applies before it forwards a request.
#[derive(Clone, Copy)]
enum AccessCheck {
    Nothing,
    /// The node requires a token, which is already in its cache.
    Token,
    /// The node checks the endpoint's access rule.
    Rule,
    /// The node checks rate limits.
    Quotas,
}

pub(crate) const SCENARIOS: [Scenario; 8] = [
    Scenario { name: "GET", ..GET },
    Scenario { name: "GET through another node", nodes: 2, ..GET },
    Scenario { name: "GET of 64 KiB", down: 65_536, ..GET },
    Scenario { name: "POST of 64 KiB", up: 65_536, ..GET },
    Scenario { name: "GET with a token, unasked", token: true, ..GET },
    Scenario { name: "GET with a token", token: true, check: AccessCheck::Token, ..GET },
    Scenario { name: "GET allowed by a rule", check: AccessCheck::Rule, ..GET },
    Scenario { name: "GET within quotas", check: AccessCheck::Quotas, ..GET },
];

const GET: Scenario = Scenario {
    name: "",
    up: 0,
    down: 14,
    nodes: 1,
    token: false,
    check: AccessCheck::Nothing,
    scale: Scale { endpoints: 0, tunnels: 0, calls: 0, connections: 0, fields: 0, nodes: 0 },
};

impl Scenario {
    /// Creates the scenario of a small GET request with the given background load.
    pub(crate) const fn with_load(scale: Scale) -> Self {
        Self { scale, ..GET }
    }

    /// Returns the configuration of the node with index `at`.
    fn config(&self, at: usize) -> NodeConfig {
        let name = gossip::NodeId::parse(format!("node-{at}").as_bytes()).expect("valid node ID");
        let mut config =
            crate::kit::node_config(gossip::Settings::new(name, instance_id(at), NODE, 1));
        match self.check {
            AccessCheck::Nothing => {}
            AccessCheck::Token => config.token_ports.push(Port::Proxy),
            AccessCheck::Rule => {
                let rule = |endpoint: &str| {
                    let pattern = EndpointPattern::parse(endpoint).expect("valid endpoint pattern");
                    let mut rule = Rule::new(pattern, Authentication::Public);
                    rule.methods = vec![Method::GET];
                    rule.paths = PathPattern::parse("/api/*").into_iter().collect();
                    rule.networks = vec!["192.0.2.0/24".parse().expect("valid network")];
                    rule
                };
                let rules = ["other-*", "bench"].map(rule).into();
                config.rules = Arc::new(Rules::new(rules, Hosts::default()));
            }
            AccessCheck::Quotas => {
                let most = [(Quota::AddressRequests, 2_000), (Quota::EndpointRequests, 2_000)];
                config.quotas = Quotas { most: most.into(), workers: 8 };
            }
        }
        config
    }
}

/// All participants of one running scenario.
pub(crate) struct Setup {
    now: Instant,
    nodes: Vec<Driver<Worker>>,
    agent: Driver<AgentMachine>,
    /// The ID generator of each node for accepted connections.
    accepted: Vec<ConnIds>,
    /// Maps each end of a connection to the opposite end.
    wires: HashMap<End, End, Hashing>,
    /// The routing table of each node's worker.
    routes: Vec<Routes>,
    /// The entry node's list of other nodes.
    peers: Arc<Peers>,
    client: ConnId,
    request: Vec<u8>,
    answer: Vec<u8>,
    answered: bool,
}

/// A hasher with fixed keys, so that lookups take constant time and the same instructions in every
/// run.
type Hashing = BuildHasherDefault<DefaultHasher>;

/// One end of a connection: its owner, and the owner's ID for the connection.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum End {
    Client,
    /// A numbered background client that never receives a response.
    Idle(usize),
    Node(usize, ConnId),
    Agent(ConnId),
    /// The service's end, identified by the agent's ID for the connection.
    Service(ConnId),
}

impl Setup {
    /// Creates and connects all participants, and serves one warm-up request.
    pub(crate) fn new(kind: &Scenario) -> Self {
        let now = Instant::ZERO;
        let worker = |at: usize| {
            Driver::new(Worker::new(now, WorkerId(0), &kind.config(at), &Seed::from_u64(1)))
        };
        let mut accepted = vec![ConnIds::new(Side::Accepted); kind.nodes];
        let client = accepted[0].issue();
        let last = kind.nodes - 1;
        let mut play = Self {
            now,
            nodes: (0..kind.nodes).map(worker).collect(),
            agent: Driver::new(agent(now, kind.scale.tunnels)),
            accepted,
            wires: HashMap::default(),
            routes: vec![routes(&kind.scale); kind.nodes],
            peers: Arc::new(peers(last, &kind.scale)),
            client,
            request: request(kind.up, kind.token, kind.scale.fields),
            answer: answer(kind.down),
            answered: false,
        };
        let unix_time = UnixTime::from_unix(1_800_000_000);
        play.nodes.iter_mut().for_each(|node| node.queues.events.push_back(Input::Wall(unix_time)));
        play.agent.queues.events.push_back(Input::Wall(unix_time));
        let accepted = Input::Accepted { conn: client, port: Port::Proxy, peer: CLIENT };
        play.nodes[0].queues.events.push_back(accepted);
        play.join(End::Client, End::Node(0, client));
        play.settle();
        play.ask();
        for at in 0..kind.scale.connections + kind.scale.calls {
            let End::Node(_, conn) = play.accept(0, Port::Proxy) else { continue };
            play.join(End::Idle(at), End::Node(0, conn));
            if at < kind.scale.calls {
                play.nodes[0].queues.received.push_back((conn, BytesMut::from(UNANSWERED)));
            }
            play.settle();
        }
        play
    }

    fn join(&mut self, one: End, other: End) {
        self.wires.extend([(one, other), (other, one)]);
    }

    /// Advances the clock by one millisecond and serves one request.
    pub(crate) fn ask(&mut self) {
        self.now = self.now + Duration::from_millis(1);
        self.answered = false;
        let received = &mut self.nodes[0].queues.received;
        received.extend(pieces(&self.request).map(|piece| (self.client, piece)));
        self.settle();
        assert!(self.answered, "the request received no response");
    }

    fn settle(&mut self) {
        loop {
            let mut moved = self.agent.turn(self.now);
            for at in 0..self.nodes.len() {
                moved |= self.nodes[at].turn(self.now);
                self.carry_from_node(at);
            }
            self.carry_from_agent();
            if !moved {
                return;
            }
        }
    }

    fn carry_from_node(&mut self, at: usize) {
        while let Some((conn, bytes)) = self.nodes[at].queues.written.pop_front() {
            self.deliver(End::Node(at, conn), bytes);
        }
        while let Some((conn, peer)) = self.nodes[at].queues.dialled.pop_front() {
            let far = self.accept(self.nodes.len() - 1, Port::Gossip);
            self.join(End::Node(at, conn), far);
            self.nodes[at].queues.events.push_back(Input::Connected { conn, peer });
        }
        while let Some(message) = self.nodes[at].queues.messages.pop_front() {
            if let Message::ControlPlane(ToControlPlane::UpstreamChanged(change)) = message {
                self.spread(&change);
            } else if let Message::Verifier(ToVerifier::Verify { port, token, .. }) = message {
                let endpoints = vec![EndpointPattern::parse("*").expect("valid endpoint pattern")];
                let lasts = Duration::from_hours(1);
                let grant = Grant { endpoints, lasts, ..Grant::default() };
                let result = Ok(Arc::new(Principal::new(Role::User, grant)));
                let verified = Message::Worker(ToWorker::Verified { port, token, result });
                self.nodes[at].queues.events.push_back(Input::Letter(verified));
            }
        }
    }

    fn carry_from_agent(&mut self) {
        // The agent closes a connection after a request with a body, because the service could
        // parse unread body bytes as a request.
        for conn in self.agent.queues.closed.drain(..) {
            let other = self.wires.remove(&End::Agent(conn));
            other.and_then(|other| self.wires.remove(&other));
        }
        while let Some((conn, bytes)) = self.agent.queues.written.pop_front() {
            self.deliver(End::Agent(conn), bytes);
        }
        while let Some((conn, peer)) = self.agent.queues.dialled.pop_front() {
            let last = self.nodes.len() - 1;
            let far = if peer == SERVICE {
                End::Service(conn)
            } else {
                self.accept(last, Port::Upstream)
            };
            self.join(End::Agent(conn), far);
            self.agent.queues.events.push_back(Input::Connected { conn, peer });
        }
    }

    /// Opens a connection to node `at` and returns the node's end.
    fn accept(&mut self, at: usize, port: Port) -> End {
        let conn = self.accepted[at].issue();
        self.nodes[at].queues.events.push_back(Input::Accepted { conn, port, peer: CLIENT });
        End::Node(at, conn)
    }

    /// Delivers the bytes written at one end of a connection to the opposite end.
    fn deliver(&mut self, from: End, bytes: BytesMut) {
        match self.wires[&from] {
            End::Node(at, conn) => self.nodes[at].queues.received.push_back((conn, bytes)),
            End::Agent(conn) => self.agent.queues.received.push_back((conn, bytes)),
            End::Client => self.answered |= bytes.ends_with(LAST),
            End::Idle(_) => panic!("a background client received a response"),
            End::Service(_) if bytes.starts_with(b"GET /never") => {}
            End::Service(conn) => {
                if bytes.ends_with(&self.request[self.request.len() - LAST.len()..]) {
                    let answer = pieces(&self.answer).map(|piece| (conn, piece));
                    self.agent.queues.received.extend(answer);
                }
            }
        }
    }

    /// Distributes a new route to all workers after the last node has accepted the tunnel.
    fn spread(&mut self, change: &RouteChange) {
        let weight = change.weight().expect("no route is removed");
        let last = self.nodes.len() - 1;
        for (at, (node, routes)) in self.nodes.iter_mut().zip(&mut self.routes).enumerate() {
            let target = if at == last { change.target() } else { Target::Node(instance_id(last)) };
            routes.update(&RouteChange::insert(change.key().clone(), target, weight));
            let peers = if at == last { Arc::default() } else { Arc::clone(&self.peers) };
            let messages = [
                Message::Worker(ToWorker::Peers(peers)),
                Message::Worker(ToWorker::Routes(Arc::new(routes.clone()))),
            ];
            node.queues.events.extend(messages.map(Input::Letter));
        }
    }
}

/// Builds the routes for the endpoints that other nodes serve.
fn routes(scale: &Scale) -> Routes {
    let mut routes = Routes::new();
    for at in 0..scale.endpoints {
        let target = Target::Node(instance_id(9 + at % scale.nodes.max(1)));
        let key = RouteKey::decode(format!("other-{at}").parse().expect("valid endpoint name"));
        routes.update(&RouteChange::insert(key, target, 1));
    }
    routes
}

/// Builds the peer list: the owning node and the background nodes.
fn peers(last: usize, scale: &Scale) -> Peers {
    let peer = |at: usize| Peer { id: format!("node-{at}"), addr: NODE, health: PeerHealth::Alive };
    [last].into_iter().chain(9..9 + scale.nodes).map(|at| (instance_id(at), peer(at))).collect()
}

fn agent(now: Instant, others: usize) -> AgentMachine {
    let listener = |name: String| {
        let mut listener = ListenerOptions::new(
            name.parse().expect("valid endpoint name"),
            agent::Service { host: SERVICE.ip().to_string(), port: SERVICE.port() },
        );
        listener.public = true;
        listener
    };
    let others = (0..others).map(|at| format!("bench-{at}"));
    let listeners = others.chain(["bench".to_owned()]).map(listener).collect();
    let server = agent::Server { host: NODE.ip().to_string(), port: 8002, prefix: String::new() };
    let mut settings = Options::new(server, Identity::default(), listeners);
    settings.log_requests = true;
    AgentMachine::new(now, settings, Seed::from_u64(2), Arc::default())
        .expect("valid agent settings")
}

fn instance_id(at: usize) -> InstanceId {
    InstanceId(at as u64 + 1)
}

fn request(body: usize, with_token: bool, fields: usize) -> Vec<u8> {
    let mut head = BROWSER_HEADERS.to_owned();
    if with_token {
        head.push_str("\r\nX-Pico-Authorization: Bearer ");
        head.push_str(&"abcdefghijklmnop".repeat(20));
    }
    for at in 0..fields {
        write!(head, "\r\nX-Field-{at}: some value").expect("writing to a String cannot fail");
    }
    match body {
        0 => format!("GET {TARGET} HTTP/1.1\r\n{head}\r\n\r\n").into_bytes(),
        length => with_body(&format!("POST {TARGET} HTTP/1.1\r\n{head}"), length),
    }
}

fn answer(body: usize) -> Vec<u8> {
    let head = "HTTP/1.1 200 OK\r\nServer: bench\r\nDate: Mon, 23 Nov 2026 10:00:00 GMT\r\n\
        Content-Type: text/plain";
    with_body(head, body)
}

fn with_body(head: &str, length: usize) -> Vec<u8> {
    let mut text = format!("{head}\r\nContent-Length: {length}\r\n\r\n").into_bytes();
    text.resize(text.len() + length - LAST.len(), b'x');
    text.extend_from_slice(LAST);
    text
}

/// Splits bytes into pieces of the size of one socket read.
fn pieces(bytes: &[u8]) -> impl Iterator<Item = BytesMut> {
    bytes.chunks(64 * 1024).map(BytesMut::from)
}

/// The target of the measured request.
const TARGET: &str = "/api/v1/orders/48151623/items?page=2&sort=created_at";
/// The headers that a browser sends when a page calls its own API.
const BROWSER_HEADERS: &str = "Host: bench.example.com\r\n\
    User-Agent: Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0\r\n\
    Accept: application/json, text/plain, */*\r\n\
    Accept-Language: en-US,en;q=0.5\r\n\
    Accept-Encoding: gzip, deflate, br, zstd\r\n\
    Referer: https://bench.example.com/orders/48151623\r\n\
    Cookie: session=8f14e45fceea167a5a36dedd4bea2543; theme=dark\r\n\
    Connection: keep-alive\r\n\
    Sec-Fetch-Dest: empty\r\n\
    Sec-Fetch-Mode: cors\r\n\
    Sec-Fetch-Site: same-origin";
/// A request that the service never answers.
const UNANSWERED: &[u8] = b"GET /never HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: bench\r\n\r\n";
/// The marker that ends every body and no other data.
const LAST: &[u8] = b"last";
const CLIENT: SocketAddr = address(1, 5_000);
const NODE: SocketAddr = address(2, 8_004);
const SERVICE: SocketAddr = address(3, 3_000);

const fn address(host: u8, port: u16) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, host)), port)
}
