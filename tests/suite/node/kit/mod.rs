//! The test harness for nodes, which have the binary's default configuration unless a test changes
//! it. A [`Rig`] is one node, and a [`Cluster`] is a network of them. A bare tunnel state machine
//! plays each agent.
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]
#![allow(dead_code, unused_imports, reason = "each test file uses a part of it")]
#![allow(unreachable_pub, reason = "a module of tests has no outside")]

pub mod admin;
mod agent;
mod cluster;
pub mod stream_events;
mod uploader;

pub use agent::Agent;
pub use cluster::Cluster;
pub use uploader::Uploader;

use bytes::{Bytes, BytesMut};
use pico_core::auth::Grant;
use pico_core::endpoints::{Authentication, EndpointPattern, PasswordCheck, Rule, Rules};
use pico_core::gossip::{self, NodeId, wire};
use pico_core::host::{Action, Address, ConnectionInfo, Fault, Host as _, Input, Notice, Port};
use pico_core::id::{ConnId, ConnIds, InstanceId, QueryId, Side, WorkerId};
use pico_core::internal::management::{CredentialCheck, is_credential};
use pico_core::internal::revocations::Index;
use pico_core::internal::server::{ToControlPlane, ToVerifier, ToWorker};
use pico_core::internal::{Principal, Role};
use pico_core::log_event::LogEvent;
use pico_core::node::{
    ControlPlane, DriverRequest, Message, NodeConfig, RecordBatch, StoredState, Worker,
};
use pico_core::routing::{Hosts, RouteKey};
use pico_core::rpc::StreamEvent;
use pico_core::{Instant, Machine as _, Reason, Seed, UnixTime};
use pico_sim::defaults;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// The start time of a node, unless it is added to a running cluster.
pub const START: Instant = Instant::from_nanos(1);

/// The number of ticks after which `pass` assumes that a deadline does not advance.
const TICKS_MAX: usize = 1_000_000;

/// The address from which connections come by default.
const CLIENT: &str = "192.0.2.7:5";

/// The number of the node that [`Rig::with_peer`] adds.
const PEER: usize = 9;

/// The attempts per tunnel after which a draining node assumes that an agent cannot move.
const REDIALS: usize = 3;

/// A connection, identified by its worker's index and its ID. The index after the last worker
/// stands for the control plane.
pub type At = (usize, ConnId);

/// A node, for which the test performs the I/O.
pub struct Rig {
    pub now: Instant,
    pub node: Box<ControlPlane>,
    pub workers: Vec<Worker>,
    ids: Vec<ConnIds>,
    /// The bytes that the node wrote to each connection and that the test has not read yet.
    out: BTreeMap<At, Vec<u8>>,
    /// Connections whose sockets accept no writes.
    stuck: BTreeSet<At>,
    pub closed: BTreeSet<At>,
    pub finished: BTreeSet<At>,
    pub log_events: Vec<LogEvent>,
    /// Simulates a non-empty accept queue: while this is set, listeners do not finish closing.
    pub crowded: bool,
    unlistening: Vec<(usize, Port)>,
    /// The listeners that have been closed.
    pub unlistened: Vec<(usize, Port)>,
    /// Dials that have not completed yet.
    pub dials: Vec<(At, SocketAddr)>,
    /// The DNS lookups that have not completed yet, with their names. IP addresses resolve at once.
    pub lookups: Vec<(QueryId, String)>,
    /// Datagrams that the node sent.
    pub datagrams: Vec<(SocketAddr, Bytes)>,
    /// The peers for which a worker has reported a lost link to the control plane.
    pub lost: Vec<InstanceId>,
    /// The grant that every token receives on ports that require one. `None` rejects all tokens.
    pub grant: Option<Grant>,
    /// The role of that token on the admin port.
    pub admin_role: Role,
    /// The revocations and the wall-clock time with which credentials are verified.
    pub revocations: Index,
    unix: u64,
    /// The number of revocations that the verifier enforced when the node became ready.
    pub revocations_when_ready: Option<usize>,
    /// The password checks that the workers have sent.
    pub checks: Vec<PasswordCheck>,
    /// The indexes of the workers whose messages are withheld. The index after the last worker
    /// stands for the control plane, and the next one for the verifier.
    pub deaf: BTreeSet<usize>,
    /// The messages withheld from the recipients in `deaf`.
    pub unheard: Vec<Message>,
    /// The batches that the node has sent to storage.
    pub batches: Vec<RecordBatch>,
    /// The node's other messages to its driver.
    pub sent_to_driver: Vec<DriverRequest>,
    /// The endpoints of the public ports on which the workers listen, by number and protocol.
    pub public_ports: BTreeMap<(u16, &'static str), String>,
    /// The port numbers that another program uses.
    pub busy_ports: BTreeSet<u16>,
    /// Another node, which only answers gossip datagrams.
    peer: Option<gossip::Machine>,
    config: NodeConfig,
    messages: VecDeque<(Address, Message)>,
    /// Whether each worker has finished shutting down. The last entry is for the control plane.
    pub done: Vec<bool>,
}

impl Rig {
    /// Creates a single server.
    pub fn new(workers: u16) -> Self {
        Self::with(workers, |_| {})
    }

    /// Creates a node whose cluster has another node, so that it does not shut down as the last one.
    pub fn member(workers: u16) -> Self {
        Self::new(workers).with_peer()
    }

    /// Creates the node `n0`, whose default configuration `change` modifies.
    pub fn with(workers: u16, change: impl FnOnce(&mut NodeConfig)) -> Self {
        Self::numbered(0, workers, change)
    }

    /// Like `with`, for the node with another number.
    pub fn numbered(node: usize, workers: u16, change: impl FnOnce(&mut NodeConfig)) -> Self {
        let mut config = default_config(node);
        config.workers = workers;
        change(&mut config);
        Self::of(config)
    }

    /// Creates a node that has run for so long that it no longer holds calls for returning agents.
    pub fn of(config: NodeConfig) -> Self {
        let mut rig = Self::start(START, config);
        rig.pass(defaults::STARTUP_HOLD);
        if rig.config.seeds == [seed(0)] && rig.config.instance_id == instance_id(0) {
            // A node that is its own seed must also have finished joining.
            rig.pass(gossip::Timing::default().catch_up);
        }
        rig
    }

    /// Creates a node that starts at `now`.
    pub fn start(now: Instant, config: NodeConfig) -> Self {
        let workers = config.workers;
        let seed = Seed::from_u64(5);
        let worker = |id| Worker::new(now, WorkerId(id), &config, &seed);
        let count = usize::from(workers);
        let mut rig = Self {
            now,
            node: Box::new(ControlPlane::new(now, &config, &Seed::from_u64(6)).unwrap()),
            workers: (0..workers).map(worker).collect(),
            ids: vec![ConnIds::new(Side::Accepted); count],
            out: BTreeMap::new(),
            stuck: BTreeSet::new(),
            closed: BTreeSet::new(),
            finished: BTreeSet::new(),
            log_events: Vec::new(),
            crowded: false,
            unlistening: Vec::new(),
            unlistened: Vec::new(),
            dials: Vec::new(),
            lookups: Vec::new(),
            datagrams: Vec::new(),
            lost: Vec::new(),
            grant: None,
            admin_role: Role::Operator,
            revocations: Index::default(),
            unix: 0,
            revocations_when_ready: None,
            checks: Vec::new(),
            deaf: BTreeSet::new(),
            unheard: Vec::new(),
            batches: Vec::new(),
            messages: VecDeque::new(),
            done: vec![false; count + 1],
            sent_to_driver: Vec::new(),
            public_ports: BTreeMap::new(),
            busy_ports: BTreeSet::new(),
            peer: None,
            config,
        };
        rig.settle();
        rig
    }

    /// Starts over with a node whose configuration `change` has modified.
    pub fn reconfigured(mut self, change: impl FnOnce(&mut NodeConfig)) -> Self {
        change(&mut self.config);
        Self::of(self.config)
    }

    /// Adds a live node without endpoints to the cluster.
    pub fn with_peer(mut self) -> Self {
        let peer = gossip::Machine::new(self.now, gossip_settings(PEER), &Seed::from_u64(7));
        let hello = introduction(peer.me());
        self.peer = Some(peer);
        self.datagram(address(PEER), hello);
        self
    }

    /// Gives the node empty storage, whose writes the test must answer.
    pub fn with_storage(self) -> Self {
        let empty = StoredState::new(UnixTime::from_unix(0), Vec::new(), Vec::new());
        self.reconfigured(|node| node.storage = Some(empty))
    }

    /// Accepts a connection on `port`.
    pub fn accept(&mut self, worker: usize, port: Port) -> At {
        self.accept_from(worker, port, CLIENT)
    }

    /// Accepts a connection on `port` from the address `peer`.
    pub fn accept_from(&mut self, worker: usize, port: Port, peer: &str) -> At {
        let (conn, peer) = (self.ids[worker].issue(), peer.parse().unwrap());
        self.input(worker, Input::Accepted { conn, port, peer });
        (worker, conn)
    }

    /// Accepts a connection on `port`, about which the driver reports `info`.
    pub fn accept_with(&mut self, worker: usize, port: Port, info: ConnectionInfo) -> At {
        self.accept_from_with(worker, port, CLIENT, info)
    }

    /// Like `accept_with`, for a connection from the address `peer`.
    pub fn accept_from_with(
        &mut self,
        worker: usize,
        port: Port,
        peer: &str,
        info: ConnectionInfo,
    ) -> At {
        let conn = self.ids[worker].clone().issue();
        let message = self.workers[worker].notice(Notice::Accepting { conn, info: Box::new(info) });
        self.input(worker, Input::Letter(message.unwrap()));
        self.accept_from(worker, port, peer)
    }

    /// Connects a new client to the proxy port and sends `request`.
    pub fn ask(&mut self, worker: usize, request: &str) -> At {
        let client = self.accept(worker, Port::Proxy);
        self.receive(client, request.as_bytes());
        client
    }

    pub fn receive(&mut self, (worker, conn): At, bytes: &[u8]) {
        assert!(self.has_capacity((worker, conn)), "no read capacity on {conn:?}");
        self.input(worker, Input::Received { conn, bytes: BytesMut::from(bytes) });
    }

    pub fn eof(&mut self, (worker, conn): At) {
        self.input(worker, Input::Eof { conn });
    }

    pub fn lose(&mut self, at: At) {
        self.closed.insert(at);
        self.input(at.0, Input::Lost { conn: at.1, fault: Fault::Reset });
    }

    /// Breaks the connection `lost`, then delivers `bytes` on the connection `at` before any
    /// message about the loss is delivered.
    pub fn lose_while(&mut self, lost: At, at: At, bytes: &[u8]) {
        self.closed.insert(lost);
        self.workers[lost.0].handle(self.now, Input::Lost { conn: lost.1, fault: Fault::Reset });
        self.receive(at, bytes);
    }

    /// Delivers `bytes` on each connection in `all`, and breaks the connection `lost` in the same
    /// turn of the event loop.
    pub fn lose_behind(&mut self, all: &[At], bytes: &[u8], lost: At) {
        for &(worker, conn) in all {
            self.workers[worker].handle(self.now, Input::Received { conn, bytes: bytes.into() });
        }
        self.lose(lost);
    }

    /// Starts a graceful shutdown. The agents of a node with a [peer](Self::with_peer) keep
    /// returning to it, so that the node stops waiting for them before its drain delay ends.
    pub fn drain(&mut self) {
        self.messages.push_back((Address::Node, Message::drain()));
        for (key, tunnels) in self.node.routes().entries().filter(|_| self.peer.is_some()) {
            for _ in 0..REDIALS * tunnels.len() {
                let message = Message::ControlPlane(ToControlPlane::AgentReturned(key.clone()));
                self.messages.push_back((Address::Node, message));
            }
        }
        self.settle();
    }

    /// Passes the time for which a node holds the calls of an endpoint whose agent has just left.
    pub fn await_reconnect(&mut self) {
        self.pass(Duration::from_secs(2));
    }

    /// Delivers a datagram to the control plane.
    pub fn datagram(&mut self, from: SocketAddr, bytes: BytesMut) {
        self.node.handle(self.now, Input::Datagram { from, bytes });
        self.settle();
    }

    /// Delivers a message to the control plane or to a worker.
    pub fn write_to(&mut self, to: Address, message: Message) {
        self.messages.push_back((to, message));
        self.settle();
    }

    /// Completes the pending DNS lookups with the results of `look_up`.
    pub fn resolve(&mut self, look_up: impl Fn(&str) -> Result<Vec<SocketAddr>, Fault>) {
        for (ask, host) in std::mem::take(&mut self.lookups) {
            self.input(self.workers.len(), Input::Resolved { ask, result: look_up(&host) });
        }
    }

    /// Lets a dial succeed.
    pub fn connect(&mut self, (worker, conn): At) {
        self.input(worker, Input::Connected { conn, peer: "192.0.2.8:8004".parse().unwrap() });
    }

    /// Lets a dial fail.
    pub fn refuse(&mut self, (worker, conn): At, fault: Fault) {
        self.input(worker, Input::Unreachable { conn, fault });
    }

    /// Takes the pending dials, by the number of the node that they are for.
    pub fn take_dials(&mut self) -> BTreeMap<usize, At> {
        self.dials.drain(..).map(|(at, to)| (node_at(to).unwrap(), at)).collect()
    }

    /// Lets a dial succeed, and responds with what `respond` returns for the node's request.
    pub fn serve(&mut self, at: At, respond: impl FnOnce(&[u8]) -> Vec<u8>) {
        self.connect(at);
        let request = self.bytes(at);
        self.receive(at, &respond(&request));
    }

    /// Returns the node's response to another node's request.
    pub fn answer_peer(&mut self, request: &[u8]) -> Vec<u8> {
        let at = self.accept(0, Port::Gossip);
        self.receive(at, request);
        self.bytes(at)
    }

    /// Returns whether a connection has read capacity.
    pub fn has_capacity(&self, (worker, conn): At) -> bool {
        match self.workers.get(worker) {
            Some(worker) => worker.read_capacity(conn) > 0,
            None => self.node.read_capacity(conn) > 0,
        }
    }

    /// Sets the wall clock of the workers and the control plane, in Unix seconds.
    pub fn set_clock(&mut self, unix: u64) {
        self.node.handle(self.now, Input::Wall(UnixTime::from_unix(unix)));
        for worker in 0..self.workers.len() {
            self.input(worker, Input::Wall(UnixTime::from_unix(unix)));
        }
    }

    /// Returns the earliest deadline of the workers and the control plane.
    pub fn deadline(&self) -> Option<Instant> {
        let workers = self.workers.iter().filter_map(pico_core::Machine::deadline);
        workers.chain(self.node.deadline()).min()
    }

    /// Sets the time to `now`, and ticks the workers and the control plane.
    pub fn tick(&mut self, now: Instant) {
        self.now = now;
        self.workers.iter_mut().for_each(|worker| worker.tick(now));
        self.node.tick(now);
        self.settle();
    }

    /// Makes a socket stop accepting writes.
    pub fn stall(&mut self, at: At) {
        self.stuck.insert(at);
    }

    /// Lets a socket accept up to `count` bytes, and then stalls it.
    pub fn take(&mut self, at: At, count: usize) {
        self.stuck.remove(&at);
        self.write(at, count);
        self.stuck.insert(at);
        self.settle();
    }

    /// Empties the simulated accept queue, so that closing listeners finish closing.
    pub fn disperse(&mut self) {
        self.crowded = false;
        for (worker, port) in std::mem::take(&mut self.unlistening) {
            self.input(worker, Input::Unlistened(port));
        }
    }

    /// Returns the text that the node wrote to a connection since the previous call.
    pub fn text(&mut self, at: At) -> String {
        String::from_utf8_lossy(&self.bytes(at)).into_owned()
    }

    pub fn bytes(&mut self, at: At) -> Vec<u8> {
        self.out.remove(&at).unwrap_or_default()
    }

    /// Takes the log events for which `is_wanted` returns `true`.
    pub fn take_events(&mut self, is_wanted: impl Fn(&LogEvent) -> bool) -> Vec<LogEvent> {
        self.log_events.extract_if(.., |event| is_wanted(event)).collect()
    }

    /// Returns the number of calls in flight on all workers.
    pub fn calls(&self) -> u64 {
        self.workers.iter().map(Worker::calls).sum()
    }

    pub fn is_done(&self) -> bool {
        self.done.iter().all(|done| *done)
    }

    /// Advances time by `span`, and ticks the node at each of its deadlines.
    pub fn pass(&mut self, span: Duration) {
        let until = self.now + span;
        for _ in 0..TICKS_MAX {
            let next = self.deadline().filter(|at| *at <= until);
            self.tick(next.unwrap_or(until).max(self.now));
            if next.is_none() {
                return;
            }
        }
        panic!("the deadlines do not advance");
    }

    pub fn input(&mut self, worker: usize, input: Input<Message>) {
        if let Input::Wall(unix_time) = input {
            self.unix = unix_time.as_unix();
        }
        self.handle(worker, input);
        self.settle();
    }

    fn handle(&mut self, worker: usize, input: Input<Message>) {
        match self.workers.get_mut(worker) {
            Some(worker) => worker.handle(self.now, input),
            None => self.node.handle(self.now, input),
        }
    }

    /// Performs actions and delivers messages until none are left.
    fn settle(&mut self) {
        loop {
            for at in 0..self.workers.len() {
                while let Some(action) = self.workers[at].poll() {
                    assert!(!self.done[at], "{action:?} after `Done`");
                    self.carry_out(at, action);
                }
                self.change_ports(at);
            }
            while let Some(action) = self.node.poll() {
                self.carry_out(self.workers.len(), action);
            }
            let Some((to, message)) = self.messages.pop_front() else { return };
            let place = match to {
                Address::Node => self.workers.len(),
                Address::Worker(WorkerId(id)) => usize::from(id),
                Address::Verifier => self.workers.len() + 1,
            };
            if self.deaf.contains(&place) {
                self.unheard.push(message);
                continue;
            }
            if matches!(message, Message::Worker(ToWorker::Ready(true))) {
                self.revocations_when_ready.get_or_insert(self.revocations.all().len());
            }
            if to == Address::Verifier {
                self.verify(message);
            } else {
                self.handle(place, Input::Letter(message));
            }
        }
    }

    /// Opens and closes a worker's public ports in place of its driver.
    fn change_ports(&mut self, worker: usize) {
        while let Some(change) = self.workers[worker].poll_port_change() {
            let key = (change.address.port(), change.protocol.name());
            let is_busy = change.endpoint.is_some() && self.busy_ports.contains(&key.0);
            self.public_ports.remove(&key);
            let endpoint = change.endpoint.as_ref().filter(|_| !is_busy);
            self.public_ports.extend(endpoint.map(|it| (key, it.to_string())));
            let result = if is_busy { Err("in use".into()) } else { Ok(()) };
            let message = self.workers[worker].notice(Notice::PortChanged(change.into(), result));
            self.messages.push_back((
                Address::Worker(WorkerId(worker.try_into().unwrap())),
                message.unwrap(),
            ));
        }
    }

    /// Answers a token verification request in place of the verifier thread.
    fn verify(&mut self, message: Message) {
        if let Message::Verifier(ToVerifier::Verify {
            worker,
            port,
            token,
            is_recheck: again,
            registry,
        }) = message
        {
            let result = if is_credential(token.as_bytes()) {
                let (registry, revocations) = (registry.as_deref(), &self.revocations);
                let check = CredentialCheck {
                    registry,
                    revocations,
                    port,
                    now: self.unix,
                    is_recheck: again,
                };
                check.verify(token.as_bytes()).map(Arc::new).map_err(Into::into)
            } else {
                let role = if port == Port::Admin { self.admin_role } else { Role::User };
                let holder = self.grant.clone().map(|grant| Principal::new(role, grant));
                holder.map(Arc::new).ok_or(Reason::Unauthenticated.into())
            };
            let answer = Message::Worker(ToWorker::Verified { port, token, result });
            self.messages.push_back((Address::Worker(worker), answer));
        } else if let Message::Verifier(ToVerifier::UpdateRevocations(update)) = message {
            update.changes.iter().for_each(|change| self.revocations.apply(change));
            for worker in (0..).map(WorkerId).take(self.workers.len()) {
                let update = Message::Worker(ToWorker::UpdateRevocations(Arc::clone(&update)));
                self.messages.push_back((Address::Worker(worker), update));
            }
        }
    }

    fn carry_out(&mut self, who: usize, action: Action<Message>) {
        match action {
            Action::Write(conn) => self.write((who, conn), usize::MAX),
            Action::Read(_) => {}
            Action::Finish(conn) => drop(self.finished.insert((who, conn))),
            Action::Close(conn) => drop(self.closed.insert((who, conn))),
            Action::Unlisten(port) if self.crowded => self.unlistening.push((who, port)),
            Action::Unlisten(port) => {
                self.unlistened.push((who, port));
                self.workers[who].handle(self.now, Input::Unlistened(port));
            }
            Action::Letter { letter: Message::Driver(DriverRequest::Store(batch)), .. } => {
                self.batches.push(batch);
            }
            Action::Letter {
                letter: Message::Driver(DriverRequest::CheckPassword(check)), ..
            } => {
                self.checks.push(*check);
            }
            Action::Letter { letter: Message::Driver(request), .. } => {
                self.sent_to_driver.push(request);
            }
            Action::Letter { to, letter: mail } => {
                if let (Address::Node, Message::ControlPlane(ToControlPlane::LinkLost(instance))) =
                    (to, &mail)
                {
                    self.lost.push(*instance);
                }
                self.messages.push_back((to, mail));
            }
            Action::Note(event) => self.log_events.push(event),
            Action::Done => self.done[who] = true,
            Action::Dial { conn, to, .. } if self.peer.is_some() && to == address(PEER) => {
                self.handle(who, Input::Unreachable { conn, fault: Fault::Refused });
            }
            Action::Dial { conn, to, .. } => self.dials.push(((who, conn), to)),
            Action::Resolve { ask, host, port, .. } => match host.parse() {
                Ok(ip) => {
                    let result = Ok(vec![SocketAddr::new(ip, port)]);
                    self.handle(who, Input::Resolved { ask, result });
                }
                Err(_) => self.lookups.push((ask, host)),
            },
            Action::Datagram { to, bytes } => self.send_datagram(to, bytes),
        }
    }

    /// Delivers a datagram for the peer, and the peer's replies. Keeps any other for the test.
    fn send_datagram(&mut self, to: SocketAddr, bytes: Bytes) {
        let Some(peer) = self.peer.as_mut().filter(|peer| peer.me().addr == to) else {
            return self.datagrams.push((to, bytes));
        };
        peer.handle(self.now, gossip::Input::Datagram { from: address(0), bytes: bytes.into() });
        while let Some(action) = peer.poll() {
            if let gossip::Action::Datagram { bytes, .. } = action {
                self.node.handle(self.now, Input::Datagram { from: to, bytes: bytes.into() });
            }
        }
    }

    /// Writes up to `most` bytes of a connection's outbox, unless its socket is stalled.
    fn write(&mut self, at: At, most: usize) {
        let outbox = match self.workers.get(at.0) {
            Some(worker) => worker.outbox(at.1),
            None => self.node.outbox(at.1),
        };
        let Some(outbox) = outbox.filter(|_| !self.stuck.contains(&at)) else { return };
        let mut bytes: Vec<u8> = outbox.pieces().flatten().copied().collect();
        bytes.truncate(most);
        let count = bytes.len();
        self.out.entry(at).or_default().append(&mut bytes);
        if count > 0 {
            self.handle(at.0, Input::Sent { conn: at.1, count });
        }
    }
}

pub fn data(bytes: &[u8], end: bool) -> StreamEvent {
    StreamEvent::Data { bytes: BytesMut::from(bytes), end }
}

/// Returns the default configuration of the node `n0`, `n1` and so on.
pub fn default_config(node: usize) -> NodeConfig {
    defaults::node_config(gossip_settings(node))
}

/// Returns the gossip settings of a node in a cluster without keys.
pub fn gossip_settings(node: usize) -> gossip::Settings {
    let name = NodeId::parse(format!("n{node}").as_bytes()).unwrap();
    gossip::Settings::new(name, instance_id(node), address(node), 1)
}

pub fn instance_id(node: usize) -> InstanceId {
    InstanceId(node as u64 + 1)
}

/// Returns the address of a node's gossip port.
pub fn address(node: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, u8::try_from(node + 1).unwrap()], 8004))
}

/// Returns the entry of `cluster.join` for a node.
pub fn seed(node: usize) -> (String, u16) {
    (address(node).ip().to_string(), address(node).port())
}

/// Makes `n0` the seed of a node. `n0` itself then belongs to a cluster even without peers.
pub fn join_cluster(config: &mut NodeConfig) {
    config.seeds = vec![seed(0)];
}

/// Adds the rule that admits clients without a token to the TCP endpoint `a`.
pub fn publish_tcp(config: &mut NodeConfig) {
    config.rules = Arc::new(Rules::new(vec![public_rule("a", |_| {})], Hosts::default()));
}

/// Returns a rule without credentials, to which `change` adds restrictions.
pub fn public_rule(pattern: &str, change: impl FnOnce(&mut Rule)) -> Rule {
    let mut rule = Rule::new(EndpointPattern::parse(pattern).unwrap(), Authentication::Public);
    change(&mut rule);
    rule
}

/// Gives a node the cluster's key, without which nodes do not share managed objects.
pub fn add_cluster_key(config: &mut NodeConfig) {
    config.gossip.keys = [gossip::Key::new([7; 32])].into_iter().collect();
}

/// Returns the routing key of an HTTP endpoint, or of an encoded name such as `~tcp~a`.
pub fn route_key(name: &str) -> RouteKey {
    RouteKey::decode(name.parse().unwrap())
}

/// Returns the datagram with which a node announces itself.
fn introduction(member: &gossip::Member) -> BytesMut {
    let mut hello = BytesMut::new();
    wire::Envelope { cluster: "pico", from: member.boot }.put(&mut hello);
    wire::Message::Member(member.clone()).put(&mut hello);
    hello
}

/// Returns the number of the node whose gossip port has this address.
fn node_at(gossip_port: SocketAddr) -> Option<usize> {
    (0..255).find(|node| address(*node) == gossip_port)
}
