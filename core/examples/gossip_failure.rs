//! Three gossip members form a cluster, share an endpoint, and detect that one of them has
//! crashed. The network is a queue in memory, and time is virtual.

use pico_core::gossip::{self, Action, Input, Key, Keyring, NodeId, Op, Settings, State};
use pico_core::id::{InstanceId, QueryId};
use pico_core::routing::{RouteChange, RouteKey, Routes, Target, Upstream};
use pico_core::{Instant, Machine as _, Seed};
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

fn main() {
    // The first node has no seed addresses, so it starts a cluster. The others join it.
    let mut network = Network::default();
    let first = network.start_node(1, vec![]);
    network.start_node(2, vec![first]);
    let third = network.start_node(3, vec![first]);
    network.run_for(Duration::from_secs(1));
    for node in network.nodes.values() {
        assert!(node.gossip.is_ready());
        assert_eq!(node.gossip.members().count(), 2);
    }

    network.log("node-3 starts to serve shop");
    let shop: RouteKey = "shop".parse().expect("the endpoint ID is valid");
    let endpoint = shop.encode().into_owned();
    network.inputs.push_back((third, Input::Serve { endpoint, upstreams: 2 }));
    network.run_for(Duration::from_secs(1));

    network.log("node-3 crashes");
    let crashed = network.nodes.remove(&third).expect("the node is running");
    let instance = crashed.gossip.me().boot;
    // Until the other nodes detect the failure, they still have the route.
    for node in network.nodes.values() {
        let expected = Upstream { place: Target::Node(instance), weight: 2 };
        assert_eq!(node.routes.upstreams(&shop), [expected]);
    }

    network.run_for(Duration::from_secs(10));
    for node in network.nodes.values() {
        for member in node.gossip.members() {
            let expected = if member.boot == instance { State::Dead } else { State::Alive };
            assert_eq!(member.state, expected);
        }
        assert!(node.routes.is_empty());
    }
}

struct Node {
    gossip: gossip::Machine,
    /// The endpoints of the other nodes.
    routes: Routes,
}

/// The driver of all nodes. It takes the place of their clocks and sockets.
#[derive(Default)]
struct Network {
    now: Instant,
    nodes: BTreeMap<SocketAddr, Node>,
    /// The inputs to deliver, each with its destination.
    inputs: VecDeque<(SocketAddr, Input)>,
    /// The open "TCP connections", each with the requester's address and request ID.
    connections: BTreeMap<QueryId, (SocketAddr, QueryId)>,
    last_connection: u64,
}

impl Network {
    fn start_node(&mut self, number: u8, seeds: Vec<SocketAddr>) -> SocketAddr {
        // These constants make every run the same. In production, the instance ID, the seed
        // and the key must be random, and the generation is the start time.
        let instance = InstanceId(number.into());
        let seed = Seed::from_u64(number.into());
        let key = Key::new([7; 32]);
        let generation = 1;

        let id = NodeId::parse(format!("node-{number}").as_bytes()).expect("the ID is valid");
        let addr = SocketAddr::from(([192, 0, 2, number], 8004));
        let mut settings = Settings::new(id, instance, addr, generation);
        settings.keys = Keyring::from_iter([key]);

        let gossip = gossip::Machine::new(self.now, settings, &seed);
        self.nodes.insert(addr, Node { gossip, routes: Routes::new() });
        self.inputs.push_back((addr, Input::Seeds(seeds)));
        addr
    }

    /// Runs the event loop. Instead of sleeping, it sets the clock to the next deadline.
    fn run_for(&mut self, duration: Duration) {
        let end = self.now + duration;
        loop {
            while let Some((addr, input)) = self.inputs.pop_front() {
                // A datagram to a crashed node is lost.
                if let Some(node) = self.nodes.get_mut(&addr) {
                    node.gossip.handle(self.now, input);
                    self.execute_actions(addr);
                }
            }
            if self.now == end {
                return;
            }

            let deadlines = self.nodes.values().filter_map(|node| node.gossip.deadline());
            let now = deadlines.fold(end, Instant::min);
            self.now = now;
            let addrs: Vec<_> = self.nodes.keys().copied().collect();
            for addr in addrs {
                self.node(addr).gossip.tick(now);
                self.execute_actions(addr);
            }
        }
    }

    fn execute_actions(&mut self, from: SocketAddr) {
        let name = self.node(from).gossip.me().id.clone();
        while let Some(action) = self.node(from).gossip.poll() {
            match action {
                Action::Datagram { to, bytes } => {
                    self.inputs.push_back((to, Input::Datagram { from, bytes: bytes.into() }));
                }
                Action::Consult { ask, addr, bytes, .. } if self.nodes.contains_key(&addr) => {
                    // Two requesters can use the same ID, so the receiving side assigns its own.
                    self.last_connection += 1;
                    let connection = QueryId(self.last_connection);
                    self.connections.insert(connection, (from, ask));
                    self.inputs.push_back((addr, Input::Asked { ask: connection, bytes }));
                }
                // A connection to a crashed node is refused.
                Action::Consult { ask, .. } => {
                    self.inputs.push_back((from, Input::Answered { ask, answer: None }));
                }
                Action::Answer { ask: connection, bytes } => {
                    if let Some((requester, ask)) = self.connections.remove(&connection) {
                        let response = Input::Answered { ask, answer: Some(bytes) };
                        self.inputs.push_back((requester, response));
                    }
                }
                Action::Ready { .. } => self.log(&format!("{name}: ready")),
                Action::Member { member, .. } => {
                    self.log(&format!("{name}: {} is {}", member.id, member.state.name()));
                }
                Action::Serves { boot: instance, changes } => {
                    for op in changes {
                        self.log(&format!("{name}: {} has weight {}", op.endpoint, op.weight));
                        self.node(from).routes.update(&route_change(instance, op));
                    }
                }
                Action::Missed { .. }
                | Action::Namesake(_)
                | Action::Unopened(_)
                | Action::Left => panic!("{name}: unexpected {action:?}"),
            }
        }
    }

    fn node(&mut self, addr: SocketAddr) -> &mut Node {
        self.nodes.get_mut(&addr).expect("the node is running")
    }

    fn log(&self, message: &str) {
        println!("{:>5} ms  {message}", self.now.since(Instant::ZERO).as_millis());
    }
}

/// Converts a change to the endpoints of a member into a change to the routing table.
fn route_change(instance: InstanceId, op: Op) -> RouteChange {
    let key = RouteKey::decode(op.endpoint);
    let target = Target::Node(instance);
    match op.weight {
        0 => RouteChange::remove(key, target),
        weight => RouteChange::insert(key, target, weight.into()),
    }
}
