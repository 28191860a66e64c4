//! A test harness for one gossip state machine. The test supplies the incoming packets and inspects
//! the outgoing ones.
#![allow(
    clippy::unwrap_used,
    clippy::wildcard_enum_match_arm,
    reason = "what a test does not expect fails it"
)]
#![allow(dead_code, unreachable_pub, reason = "each test file uses a part of it")]

use bytes::BytesMut;
use core::net::SocketAddr;
use core::time::Duration;
use pico_core::gossip::wire::{self, Envelope, Message, StateUpdate};
use pico_core::gossip::{Action, Input, Keyring, Machine, Member, NodeId, Settings, State, Timing};
use pico_core::host::DATAGRAM_MAX;
use pico_core::id::InstanceId;
use pico_core::{Instant, Machine as _, Seed};

pub const ME: InstanceId = InstanceId(100);
pub const TOP: u64 = (1 << 60) - 1;

pub fn addr(port: u16) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1], port))
}

pub fn member(instance: u64, name: &str) -> Member {
    Member {
        boot: InstanceId(instance),
        generation: 10,
        incarnation: 0,
        state: State::Alive,
        addr: addr(u16::try_from(instance % 60_000 + 1).unwrap()),
        versions: (1, 1),
        id: NodeId::parse(name.as_bytes()).unwrap(),
        metadata: Vec::new(),
    }
}

pub fn named(instance: u64) -> Member {
    member(instance, &format!("node-{instance}"))
}

/// A gossip state machine and its clock.
pub struct Node {
    pub gossip: Machine,
    pub now: Instant,
}

impl Node {
    pub fn new() -> Self {
        let now = Instant::from_nanos(1_000_000_000);
        let Member { generation, addr, id, .. } = named(ME.0);
        let (cluster, instance, metadata) = ("pico".into(), ME, Vec::new());
        let timing = Timing::default();
        let settings = Settings {
            cluster,
            keys: Keyring::default(),
            boot: instance,
            generation,
            id,
            addr,
            metadata,
            timing,
        };
        Self { gossip: Machine::new(now, settings, &Seed::from_u64(1)), now }
    }

    /// Delivers a packet from the member `from`, and returns the resulting actions.
    pub fn hear(&mut self, from: &Member, messages: &[Message]) -> Vec<Action> {
        self.hear_at(from.boot, from.addr, messages)
    }

    pub fn hear_at(
        &mut self,
        from: InstanceId,
        addr: SocketAddr,
        messages: &[Message],
    ) -> Vec<Action> {
        let bytes = packet(from, messages);
        self.gossip.handle(self.now, Input::Datagram { from: addr, bytes });
        self.actions()
    }

    /// Reports the death of `member` twice, one probe interval apart, so that the node accepts it.
    /// Returns the actions that follow the second report.
    pub fn hear_of_death(&mut self, from: &Member, member: &Member) -> Vec<Action> {
        self.hear(from, &[dead(member)]);
        self.pass(Timing::default().probe);
        self.hear(from, &[dead(member)])
    }

    pub fn actions(&mut self) -> Vec<Action> {
        std::iter::from_fn(|| self.gossip.poll()).collect()
    }

    pub fn pass(&mut self, span: Duration) -> Vec<Action> {
        let until = self.now + span;
        let mut all = Vec::new();
        while let Some(due) = self.gossip.deadline().filter(|due| *due <= until) {
            self.now = self.now.max(due);
            self.gossip.tick(self.now);
            all.extend(self.actions());
        }
        self.now = until;
        all
    }

    /// Like `pass`, but `friends` acknowledge every ping.
    pub fn pass_among(&mut self, span: Duration, friends: &[Member]) -> Vec<Action> {
        let until = self.now + span;
        let mut all = Vec::new();
        while let Some(due) = self.gossip.deadline().filter(|due| *due <= until) {
            self.now = self.now.max(due);
            self.gossip.tick(self.now);
            let actions = self.actions();
            for friend in friends {
                let said = sent(&actions, friend.addr).into_iter();
                let acks = said.filter_map(|said| match said {
                    Message::Ping { seq, .. } => Some(Message::Ack { seq }),
                    _ => None,
                });
                let acks: Vec<Message> = acks.collect();
                if !acks.is_empty() {
                    all.extend(self.hear(friend, &acks));
                }
            }
            all.extend(actions);
        }
        self.now = until;
        all
    }

    pub fn state(&self, instance: u64) -> Option<State> {
        let mut members = self.gossip.members();
        members.find(|member| member.boot == InstanceId(instance)).map(|member| member.state)
    }
}

/// Creates a node that has `friends` as live members.
pub fn among(friends: &[Member]) -> Node {
    let mut node = Node::new();
    for friend in friends {
        node.hear(friend, &[Message::Member(friend.clone())]);
    }
    node
}

pub fn packet(from: InstanceId, messages: &[Message]) -> BytesMut {
    let mut bytes = BytesMut::new();
    Envelope { cluster: "pico", from }.put(&mut bytes);
    for message in messages {
        message.put(&mut bytes);
    }
    bytes
}

/// Returns all messages sent to an address, and asserts that each datagram is well-formed.
pub fn sent(actions: &[Action], to: SocketAddr) -> Vec<Message> {
    let mut all = Vec::new();
    for action in actions {
        if let Action::Datagram { to: sent, bytes } = action
            && *sent == to
        {
            assert!(bytes.len() <= DATAGRAM_MAX);
            let (_, messages) = wire::open(bytes).unwrap();
            all.extend(messages.map(Result::unwrap));
        }
    }
    all
}

pub fn datagrams(actions: &[Action]) -> usize {
    actions.iter().filter(|action| matches!(action, Action::Datagram { .. })).count()
}

pub fn state_update(of: &Member, state: State) -> Message {
    let Member { boot: instance, incarnation, .. } = *of;
    Message::StateUpdate(StateUpdate { boot: instance, incarnation, state, by: instance })
}

/// Builds the message with which a node announces that it has declared `of` dead.
pub fn dead(of: &Member) -> Message {
    Message::Member(Member { state: State::Dead, ..of.clone() })
}
