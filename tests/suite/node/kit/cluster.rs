//! A network of nodes, which carries their gossip, their requests to each other and their links.

use super::{
    Agent, At, Rig, START, TICKS_MAX, address, admin, instance_id, introduction, node_at, route_key,
};
use bytes::BytesMut;
use pico_core::auth::Grant;
use pico_core::head::RequestHead;
use pico_core::host::{Address, Fault, Port};
use pico_core::id::{InstanceId, StreamId, WorkerId};
use pico_core::internal::records::{self, Record};
use pico_core::internal::server::{ToControlPlane, ToWorker};
use pico_core::node::{Message, NodeConfig, Worker};
use pico_core::routing::{Peer, PeerHealth, Peers, RouteChange, Target};
use pico_core::rpc::StreamEvent;
use pico_core::{Instant, Machine as _};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Both ends of a TCP connection, as node index and connection. The dialing end comes first.
type Ends = [(usize, At); 2];

/// The nodes `n0`, `n1` and so on. All traffic arrives at once, unless a field says otherwise.
#[derive(Default)]
pub struct Cluster {
    pub nodes: Vec<Rig>,
    /// The agents, each with the index of its node.
    pub agents: Vec<(usize, Agent)>,
    /// The seconds by which each node's wall clock is ahead. Without an entry, the test sets it.
    pub clocks: Vec<i64>,
    /// The records that each node has stored.
    pub disks: BTreeMap<usize, Vec<Record>>,

    /// The one-way delay of datagrams.
    pub delay: Duration,
    /// For each node, the worker that accepts connections, if it is not the first.
    pub doors: BTreeMap<usize, usize>,
    /// Nodes that refuse connections.
    pub shut: BTreeSet<usize>,
    /// How a connection that nobody accepts fails, if it is not refused.
    pub fault: Option<Fault>,
    /// Nodes that leave connection attempts unanswered.
    pub mute: BTreeSet<usize>,
    /// Links that currently deliver no bytes.
    pub blocked: BTreeSet<usize>,
    /// Agents that currently neither read nor send.
    pub frozen_agents: BTreeSet<usize>,
    /// Nodes whose writes to their disks do not complete.
    pub stalled_disks: BTreeSet<usize>,
    /// Whether the requests with which nodes pull records fail.
    pub blocks_pulls: bool,

    /// The links between workers.
    pub links: Vec<Ends>,
    /// The workers' pending dials to the nodes in `mute`.
    pub waiting: Vec<(usize, At)>,
    /// The total number of dials by all workers.
    pub dials: usize,
    /// The open connections that control planes have dialed.
    requests: Vec<Ends>,
    /// Each datagram's time of arrival, source, destination and contents.
    datagrams: VecDeque<(Instant, SocketAddr, SocketAddr, BytesMut)>,
    /// The connections whose FIN has been delivered.
    ended: BTreeSet<(usize, At)>,
    dead: BTreeSet<usize>,
    /// The peer tables that `know` has modified.
    peers: BTreeMap<usize, Peers>,
}

impl Cluster {
    /// Creates a cluster with one node for each entry of `workers`, which gives its worker count.
    pub fn new(workers: &[u16]) -> Self {
        Self::with(workers, |_| {})
    }

    pub fn with(workers: &[u16], change: impl Fn(&mut NodeConfig)) -> Self {
        let rig = |(node, workers): (usize, &u16)| Rig::numbered(node, *workers, &change);
        Self::of(workers.iter().enumerate().map(rig).collect())
    }

    /// Creates a cluster whose nodes accept every admin token, and have compared their `clocks`.
    pub fn with_clocks(clocks: &[i64], change: impl Fn(&mut NodeConfig)) -> Self {
        let mut cluster = Self::with(&vec![1; clocks.len()], |config| {
            config.token_ports = vec![Port::Admin];
            change(config);
        });
        for rig in &mut cluster.nodes {
            rig.grant = Some(Grant { lasts: Duration::from_hours(1), ..Grant::default() });
        }
        cluster.clocks = clocks.into();
        cluster.tick(cluster.now());
        cluster.pass(Duration::from_secs(6));
        cluster
    }

    /// Forms a cluster from `nodes`, in which every node has all the others as live peers.
    pub fn of(nodes: Vec<Rig>) -> Self {
        let mut cluster = Self { nodes, ..Self::default() };
        for node in 0..cluster.nodes.len() {
            (0..node).for_each(|other| cluster.introduce(node, other));
        }
        cluster.settle();
        cluster
    }

    /// Starts the next node, or restarts an existing one. It finds the others through its seeds.
    pub fn start(&mut self, node: usize, config: NodeConfig) {
        let rig = Rig::start(self.now(), config);
        if node == self.nodes.len() {
            self.nodes.push(rig);
        } else {
            self.kill(node);
            self.dead.remove(&node);
            self.ended.retain(|(end, _)| *end != node);
            self.nodes[node] = rig;
        }
    }

    /// Gives each of two nodes the other's member record.
    pub fn introduce(&mut self, one: usize, other: usize) {
        for (from, to) in [(one, other), (other, one)] {
            let hello = introduction(self.nodes[from].node.gossip().me());
            self.nodes[to].datagram(address(from), hello);
        }
    }

    /// Modifies the peer table of a node's workers, until gossip next changes it.
    pub fn know(&mut self, node: usize, change: impl FnOnce(&mut Peers)) {
        let peer = |other: usize| {
            let id = format!("n{other}");
            (instance_id(other), Peer { id, addr: address(other), health: PeerHealth::Alive })
        };
        let others = (0..self.nodes.len()).filter(|other| *other != node);
        let peers = self.peers.entry(node).or_insert_with(|| others.map(peer).collect());
        change(peers);
        for worker in (0..).map(WorkerId).take(self.nodes[node].workers.len()) {
            let message = Message::Worker(ToWorker::Peers(Arc::new(peers.clone())));
            self.nodes[node].write_to(Address::Worker(worker), message);
        }
        self.settle();
    }

    /// Adds a route at `node`, according to which the node `to` serves `endpoint`.
    pub fn route(&mut self, node: usize, endpoint: &str, to: usize) {
        self.route_to(node, endpoint, instance_id(to));
    }

    pub fn route_to(&mut self, node: usize, endpoint: &str, to: InstanceId) {
        self.put(node, endpoint, to, 1);
    }

    /// Like `route`, but the node `to` has `weight` upstreams for the endpoint.
    pub fn route_with(&mut self, node: usize, endpoint: &str, to: usize, weight: u32) {
        self.put(node, endpoint, instance_id(to), weight);
    }

    fn put(&mut self, node: usize, endpoint: &str, to: InstanceId, weight: u32) {
        // Gossip that is already on its way must not replace this route.
        self.settle();
        let change = RouteChange::insert(route_key(endpoint), Target::Node(to), weight);
        self.nodes[node].write_to(
            Address::Node,
            Message::ControlPlane(ToControlPlane::UpstreamChanged(change)),
        );
    }

    /// Connects an agent to a node, and returns the agent's index. The other nodes learn of it by
    /// gossip, which can take some time.
    pub fn online(&mut self, node: usize, worker: usize, endpoint: &str) -> usize {
        let agent = Agent::online(&mut self.nodes[node], worker, endpoint);
        self.agents.push((node, agent));
        self.agents.len() - 1
    }

    /// Connects an agent to a node and adds routes at all other nodes at once.
    pub fn agent(&mut self, node: usize, worker: usize, endpoint: &str) -> usize {
        let agent = self.online(node, worker, endpoint);
        for other in (0..self.nodes.len()).filter(|other| *other != node) {
            self.route(other, endpoint, node);
        }
        agent
    }

    /// Delivers all traffic and completes all writes to disks, until the cluster is idle.
    pub fn settle(&mut self) {
        loop {
            for (index, (node, agent)) in self.agents.iter_mut().enumerate() {
                if !self.frozen_agents.contains(&index) {
                    agent.pump(&mut self.nodes[*node]);
                }
            }
            let steps = [Self::store, Self::connect, Self::carry_streams, Self::carry_datagrams];
            if !steps.iter().any(|step| step(self)) {
                return;
            }
        }
    }

    /// Completes the pending dial `at` of `node` by connecting it to the node `other`.
    pub fn join(&mut self, node: usize, at: At, other: usize) {
        let door = self.doors.get(&other).copied().unwrap_or(0);
        let ends = [(node, at), (other, self.nodes[other].accept(door, Port::Gossip))];
        if at.0 < self.nodes[node].workers.len() {
            self.links.push(ends);
        } else {
            self.requests.push(ends);
        }
        self.nodes[node].connect(at);
    }

    /// Resets a link at both ends.
    pub fn cut(&mut self, link: usize) {
        for (node, at) in self.links[link] {
            if !self.nodes[node].closed.contains(&at) {
                self.nodes[node].lose(at);
            }
        }
        self.settle();
    }

    /// Kills a node: its peers see their links reset, and new connections to it are refused.
    pub fn kill(&mut self, node: usize) {
        self.dead.insert(node);
        self.requests.retain(|ends| ends.iter().all(|(end, _)| *end != node));
        for (link, ends) in self.links.clone().into_iter().enumerate() {
            if ends.iter().any(|(end, _)| *end == node) && self.blocked.insert(link) {
                let other = ends.into_iter().find(|(end, _)| *end != node);
                let (other, at) = other.expect("no node is linked with itself");
                self.nodes[other].lose(at);
            }
        }
        self.settle();
    }

    /// Advances time by `span`, and ticks the nodes at each of their deadlines.
    pub fn pass(&mut self, span: Duration) {
        self.settle();
        let until = self.now() + span;
        for _ in 0..TICKS_MAX {
            let deadlines = self.live_nodes().into_iter().map(|node| self.nodes[node].deadline());
            let arrival = self.datagrams.front().map(|datagram| datagram.0);
            let next = deadlines.chain([arrival]).flatten().min();
            let next = next.filter(|at| *at <= until);
            self.tick(next.unwrap_or(until).max(self.now()));
            if next.is_none() {
                return;
            }
        }
        panic!("the deadlines do not advance");
    }

    /// Passes the time for which a node with peers holds a call that has no other upstream to try.
    pub fn await_routes(&mut self) {
        self.pass(Duration::from_millis(250));
    }

    /// Passes the time for which such a node holds a call whose endpoint has lost all upstreams.
    pub fn await_reconnect(&mut self) {
        self.pass(Duration::from_secs(2));
    }

    /// Sends a request such as `GET /status/nodes` to a node's admin port.
    pub fn request(&mut self, node: usize, line: &str) -> (u16, Value) {
        let at = self.send_to_admin(node, line);
        admin::response(&mut self.nodes[node], at)
    }

    pub fn metrics(&mut self, node: usize) -> String {
        let at = self.send_to_admin(node, "GET /metrics");
        self.nodes[node].text(at)
    }

    pub fn metric(&mut self, node: usize, name: &str) -> i64 {
        let text = self.metrics(node);
        text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).unwrap()
    }

    /// Connects a new client to the given node and worker, and sends `request`.
    pub fn ask(&mut self, node: usize, worker: usize, request: &str) -> (usize, At) {
        let client = self.nodes[node].ask(worker, request);
        self.settle();
        (node, client)
    }

    /// Sends `request` from `count` new clients to the first worker of the first node.
    pub fn asks(&mut self, count: usize, request: &str) {
        for _ in 0..count {
            self.ask(0, 0, request);
        }
    }

    pub fn receive(&mut self, (node, client): (usize, At), bytes: &[u8]) {
        self.nodes[node].receive(client, bytes);
        self.settle();
    }

    /// Returns the text that a client received since the previous call.
    pub fn text(&mut self, (node, client): (usize, At)) -> String {
        self.nodes[node].text(client)
    }

    /// Takes the oldest call that an agent has received. Panics if there is none.
    pub fn called(&mut self, agent: usize) -> (StreamId, RequestHead) {
        self.settle();
        self.agents[agent].1.called.pop_front().expect("a call")
    }

    pub fn idle(&mut self, agent: usize) -> bool {
        self.settle();
        self.agents[agent].1.called.is_empty()
    }

    pub fn say(&mut self, agent: usize, stream: StreamId, event: StreamEvent) {
        let (node, agent) = &mut self.agents[agent];
        agent.say(&mut self.nodes[*node], stream, event);
        self.settle();
    }

    pub fn respond(&mut self, agent: usize, stream: StreamId, fields: &[(&str, &str)], end: bool) {
        let (node, agent) = &mut self.agents[agent];
        agent.respond(&mut self.nodes[*node], stream, fields, end);
        self.settle();
    }

    pub fn reset(&mut self, agent: usize, stream: StreamId, started: bool) {
        let (node, agent) = &mut self.agents[agent];
        agent.reset(&mut self.nodes[*node], stream, started);
        self.settle();
    }

    pub fn heard(&mut self, agent: usize, stream: StreamId) -> Vec<StreamEvent> {
        self.settle();
        let (node, agent) = &mut self.agents[agent];
        agent.heard(&mut self.nodes[*node], stream)
    }

    /// Asserts that no node has a call in flight, and that the counters of relayed calls add up.
    pub fn rest(&self) {
        for node in &self.nodes {
            assert_eq!(node.calls(), 0, "calls in flight");
            for worker in &node.workers {
                let relayed = worker.relayed();
                assert_eq!(relayed.under_way, 0, "{relayed:?}");
                assert_eq!(relayed.begun, relayed.answered + relayed.failed, "{relayed:?}");
            }
        }
    }

    /// Returns the number of calls that other nodes have forwarded to `node`.
    pub fn relayed(&self, node: usize) -> u64 {
        self.nodes[node].workers.iter().map(Worker::relayed).map(|counts| counts.begun).sum()
    }

    pub fn now(&self) -> Instant {
        self.nodes.iter().map(|rig| rig.now).max().unwrap_or(START)
    }

    /// Returns the correct time, in Unix seconds.
    pub fn unix(&self) -> i64 {
        1_800_000_000 + self.now().since(Instant::ZERO).as_secs().cast_signed()
    }

    pub fn live_nodes(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|node| !self.dead.contains(node)).collect()
    }

    fn send_to_admin(&mut self, node: usize, line: &str) -> At {
        let at = self.nodes[node].accept(0, Port::Admin);
        let head = format!("{line} HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer t\r\n\r\n");
        self.receive((node, at), head.as_bytes());
        at
    }

    fn tick(&mut self, now: Instant) {
        self.nodes.iter_mut().for_each(|rig| rig.now = now);
        let unix = self.unix();
        for node in self.live_nodes() {
            if let Some(ahead) = self.clocks.get(node) {
                self.nodes[node].set_clock((unix + ahead).cast_unsigned());
            }
            self.nodes[node].tick(now);
        }
        self.settle();
    }

    // Each of the following steps returns whether it has done anything.

    fn store(&mut self) -> bool {
        let mut moved = false;
        for node in self.live_nodes() {
            if self.stalled_disks.contains(&node) {
                continue;
            }
            for batch in std::mem::take(&mut self.nodes[node].batches) {
                moved = true;
                self.disks.entry(node).or_default().extend_from_slice(batch.records());
                self.nodes[node].write_to(Address::Node, Message::stored(true));
            }
        }
        moved
    }

    fn connect(&mut self) -> bool {
        let mut moved = false;
        for node in self.live_nodes() {
            for (at, to) in std::mem::take(&mut self.nodes[node].dials) {
                moved = true;
                let is_link = at.0 < self.nodes[node].workers.len();
                self.dials += usize::from(is_link);
                match self.running_node_at(to).filter(|other| !self.shut.contains(other)) {
                    None => self.nodes[node].refuse(at, self.fault.unwrap_or(Fault::Refused)),
                    Some(other) if !self.mute.contains(&other) => self.join(node, at, other),
                    Some(_) if is_link => self.waiting.push((node, at)),
                    Some(_) => {}
                }
            }
        }
        moved
    }

    fn carry_streams(&mut self) -> bool {
        let is_closed = |(node, at): &(usize, At)| self.nodes[*node].closed.contains(at);
        self.requests.retain(|ends| !ends.iter().all(is_closed));
        let links = self.links.iter().enumerate().filter(|(link, _)| !self.blocked.contains(link));
        let all: Vec<Ends> = links.map(|(_, ends)| ends).chain(&self.requests).copied().collect();
        let mut moved = false;
        for [dialer, acceptor] in all {
            moved |= self.carry(dialer, acceptor);
            moved |= self.carry(acceptor, dialer);
        }
        moved
    }

    /// Transfers the bytes and the FIN of one direction of a connection.
    fn carry(&mut self, (from, here): (usize, At), (to, there): (usize, At)) -> bool {
        if self.nodes[to].closed.contains(&there) {
            return false;
        }
        let mut bytes = Vec::new();
        if self.nodes[to].has_capacity(there) {
            bytes = self.nodes[from].bytes(here);
        }
        if self.blocks_pulls && is_pull(&bytes) {
            self.nodes[from].lose(here);
        } else if !bytes.is_empty() {
            self.nodes[to].receive(there, &bytes);
        }
        let sender = &self.nodes[from];
        let has_ended = sender.closed.contains(&here) || sender.finished.contains(&here);
        if has_ended && self.ended.insert((from, here)) {
            self.nodes[to].eof(there);
            return true;
        }
        !bytes.is_empty()
    }

    fn carry_datagrams(&mut self) -> bool {
        let now = self.now();
        let arrival = now + self.delay;
        for node in self.live_nodes() {
            for (to, bytes) in self.nodes[node].datagrams.drain(..) {
                self.datagrams.push_back((arrival, address(node), to, bytes.into()));
            }
        }
        let next = self.datagrams.pop_front_if(|datagram| datagram.0 <= now);
        let Some((_, from, to, bytes)) = next else { return false };
        if let Some(node) = self.running_node_at(to) {
            self.nodes[node].datagram(from, bytes);
        }
        true
    }

    fn running_node_at(&self, gossip_port: SocketAddr) -> Option<usize> {
        let node = node_at(gossip_port).filter(|node| !self.dead.contains(node))?;
        self.nodes.get(node).is_some_and(|rig| !rig.is_done()).then_some(node)
    }
}

/// Returns whether `bytes` is an HTTP request with which a node pulls records.
fn is_pull(bytes: &[u8]) -> bool {
    let head_length = bytes.windows(4).position(|four| four == b"\r\n\r\n");
    bytes.starts_with(b"POST ")
        && head_length.is_some_and(|length| records::Request::matches(&bytes[length + 4..]))
}
