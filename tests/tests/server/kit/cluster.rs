//! A test harness for several nodes, in which the test transfers the bytes on their links.

use super::{Agent, At, Rig};
use pico_core::head::RequestHead;
use pico_core::host::{Address, Port};
use pico_core::id::{InstanceId, StreamId, WorkerId};
use pico_core::internal::server::{ToControlPlane, ToWorker};
use pico_core::node::{Message, Worker};
use pico_core::routing::{Change, Peer, PeerHealth, Peers, Target, Upstream};
use pico_core::rpc::StreamEvent;
use pico_core::server::Settings;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

pub struct Cluster {
    pub nodes: Vec<Rig>,
    /// The agents, each with the index of its node.
    pub agents: Vec<(usize, Agent)>,
    /// For each node, the worker that accepts incoming links.
    pub doors: Vec<usize>,
    /// Nodes that refuse connections.
    pub shut: BTreeSet<usize>,
    /// Nodes that leave connection attempts unanswered.
    pub mute: BTreeSet<usize>,
    /// Both ends of each link, as node index and connection. The dialing end comes first.
    pub links: Vec<[(usize, At); 2]>,
    /// Links that currently deliver no bytes.
    pub blocked: BTreeSet<usize>,
    /// Pending dials to the nodes in `mute`.
    pub waiting: Vec<(usize, At)>,
    /// The total number of dials by all nodes.
    pub dials: usize,
    ended: BTreeSet<(usize, At)>,
    peers: Vec<Peers>,
}

pub fn instance_id(node: usize) -> InstanceId {
    InstanceId(node as u64 + 1)
}

fn address(node: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, u8::try_from(node).unwrap()], 8004))
}

impl Cluster {
    /// Creates a cluster with one node for each entry of `workers`, which gives its worker count.
    pub fn new(workers: &[u16]) -> Self {
        Self::with(workers, &Settings::default())
    }

    pub fn with(workers: &[u16], settings: &Settings) -> Self {
        let rig = |(at, workers): (usize, &u16)| {
            let node_id = format!("n{at}");
            Rig::with(*workers, Settings { node_id, boot: instance_id(at), ..settings.clone() })
        };
        Self::of(workers.iter().enumerate().map(rig).collect())
    }

    /// Forms a cluster from `nodes`, in which every node has all the others as live peers.
    pub fn of(nodes: Vec<Rig>) -> Self {
        let all = 0..nodes.len();
        let peer = |at: usize| Peer {
            id: format!("n{at}"),
            addr: address(at),
            standing: PeerHealth::Alive,
        };
        let others = |me: usize| {
            all.clone().filter(|at| *at != me).map(|at| (instance_id(at), peer(at))).collect()
        };
        let peers: Vec<Peers> = all.clone().map(others).collect();
        let mut cluster = Self {
            agents: Vec::new(),
            doors: vec![0; nodes.len()],
            shut: BTreeSet::new(),
            mute: BTreeSet::new(),
            links: Vec::new(),
            blocked: BTreeSet::new(),
            waiting: Vec::new(),
            dials: 0,
            ended: BTreeSet::new(),
            peers,
            nodes,
        };
        all.for_each(|at| cluster.introduce(at));
        cluster
    }

    /// Modifies a node's peer table.
    pub fn know(&mut self, node: usize, change: impl FnOnce(&mut Peers)) {
        change(&mut self.peers[node]);
        self.introduce(node);
        self.settle();
    }

    fn introduce(&mut self, node: usize) {
        let peers = Arc::new(self.peers[node].clone());
        for worker in 0..self.nodes[node].workers.len() {
            let to = Address::Worker(WorkerId(u16::try_from(worker).unwrap()));
            self.nodes[node].write_to(to, Message::Worker(ToWorker::Peers(Arc::clone(&peers))));
        }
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
        let upstream = Upstream { place: Target::Node(to), weight };
        let change = Change::Put(endpoint.parse().unwrap(), upstream);
        self.nodes[node].write_to(
            Address::Node,
            Message::ControlPlane(ToControlPlane::UpstreamChanged(change.into())),
        );
    }

    /// Connects an agent to a node without adding routes at the other nodes. Returns the agent's
    /// index.
    pub fn online(&mut self, node: usize, worker: usize, endpoint: &str) -> usize {
        let agent = Agent::online(&mut self.nodes[node], worker, endpoint);
        self.agents.push((node, agent));
        self.agents.len() - 1
    }

    /// Connects an agent to a node and adds routes at all other nodes. Returns the agent's index.
    pub fn agent(&mut self, node: usize, worker: usize, endpoint: &str) -> usize {
        let agent = self.online(node, worker, endpoint);
        for other in (0..self.nodes.len()).filter(|other| *other != node) {
            self.route(other, endpoint, node);
        }
        agent
    }

    /// Completes dials and transfers bytes until the cluster is idle.
    pub fn settle(&mut self) {
        loop {
            for (node, agent) in &mut self.agents {
                agent.pump(&mut self.nodes[*node]);
            }
            if !self.connect() && !self.carry() {
                return;
            }
        }
    }

    /// Completes the pending dial `at` of `node` by connecting it to the node `other`.
    pub fn join(&mut self, node: usize, at: At, other: usize) {
        let far = self.nodes[other].accept(self.doors[other], Port::Gossip);
        self.links.push([(node, at), (other, far)]);
        self.nodes[node].dialed(at, true);
        self.settle();
    }

    fn connect(&mut self) -> bool {
        let mut moved = false;
        for node in 0..self.nodes.len() {
            for (at, to) in std::mem::take(&mut self.nodes[node].dials) {
                moved = true;
                self.dials += 1;
                let found = (0..self.nodes.len()).find(|other| address(*other) == to);
                match found.filter(|other| !self.shut.contains(other)) {
                    Some(other) if self.mute.contains(&other) => self.waiting.push((node, at)),
                    Some(other) => {
                        let far = self.nodes[other].accept(self.doors[other], Port::Gossip);
                        self.links.push([(node, at), (other, far)]);
                        self.nodes[node].dialed(at, true);
                    }
                    None => self.nodes[node].dialed(at, false),
                }
            }
        }
        moved
    }

    fn carry(&mut self) -> bool {
        let mut moved = false;
        for link in 0..self.links.len() {
            let [a, b] = self.links[link];
            if self.blocked.contains(&link) {
                continue;
            }
            for ((from, here), (to, there)) in [(a, b), (b, a)] {
                let gone = self.nodes[to].closed.contains(&there);
                if !gone && self.nodes[to].has_capacity(there) {
                    let bytes = self.nodes[from].bytes(here);
                    if !bytes.is_empty() {
                        moved = true;
                        self.nodes[to].receive(there, &bytes);
                    }
                }
                let closed = self.nodes[from].closed.contains(&here);
                let ended = closed || self.nodes[from].finished.contains(&here);
                if ended && !gone && self.ended.insert((from, here)) {
                    moved = true;
                    self.nodes[to].eof(there);
                }
            }
        }
        moved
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
        self.shut.insert(node);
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
        let until = self.nodes[0].now + span;
        for _ in 0..10_000 {
            let next = self.nodes.iter().filter_map(Rig::deadline).min();
            let next = next.filter(|at| *at <= until);
            let now = next.unwrap_or(until).max(self.nodes[0].now);
            self.nodes.iter_mut().for_each(|node| node.tick(now));
            self.settle();
            if next.is_none() {
                return;
            }
        }
        panic!("the deadlines do not advance");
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
}
