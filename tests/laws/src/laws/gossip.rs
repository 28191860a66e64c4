//! Property test harness for the gossip state machine. Generates every kind of input, including
//! arbitrary messages about a small set of instance IDs and names.

use super::{Event, Seen, Subject};
use crate::choices::Choices;
use crate::hash::Hash;
use bytes::{Bytes, BytesMut};
use core::net::SocketAddr;
use core::time::Duration;
use pico_core::gossip::directory::{Op, Replica};
use pico_core::gossip::wire::{self, Envelope, Head, Message, Scope, StateUpdate};
use pico_core::gossip::{
    Action, CollectionSizes, GENERATION_MAX, Input, Keyring, Machine, Member, NodeId,
    SYNC_BYTES_MAX, Settings, State, Timing,
};
use pico_core::host::DATAGRAM_MAX;
use pico_core::id::{InstanceId, QueryId};
use pico_core::routing::EndpointId;
use pico_core::{Instant, Outbox, Seed};
use std::collections::{BTreeMap, VecDeque};

/// The simulated environment of one node's gossip state machine.
#[derive(Default, Debug)]
pub struct Gossip {
    /// Outgoing sync requests that are still pending.
    consults: VecDeque<(QueryId, InstanceId)>,
    /// Incoming sync requests that the machine has not answered yet.
    asked: Vec<QueryId>,
    asks: u64,
    /// The pings that the machine has sent: sequence number, target and address.
    pings: VecDeque<(u64, InstanceId, SocketAddr)>,
    /// The last membership state that the machine reported for each node.
    reported: BTreeMap<InstanceId, State>,
    /// The endpoints of each node, accumulated from the changes that the machine reported.
    routes: BTreeMap<InstanceId, BTreeMap<EndpointId, u8>>,
}

/// One step of a script for the gossip state machine.
#[derive(Debug)]
pub enum Step {
    /// A datagram arrives from one of a few addresses.
    Datagram(u16, Vec<u8>),
    /// An earlier ping is acknowledged, possibly with other messages in the same datagram.
    Ack(usize, Vec<u8>),
    /// A sync request arrives from another node.
    Asked(Vec<u8>),
    /// A pending sync request gets a response, optionally from a node with a different instance ID
    /// than the one it was sent to.
    Answered(usize, Option<InstanceId>, Vec<u8>),
    /// A pending sync request fails without a response.
    Unanswered(usize),
    /// The machine receives this many seed addresses.
    Seeds(u16),
    /// The number of local upstreams of an endpoint changes.
    Serve(&'static str, u32),
    /// The link to another node fails.
    LinkLost(InstanceId),
    /// The node starts to drain.
    Drain,
    /// The node leaves the cluster.
    Leave,
    /// The node is suspended for this long and misses its deadlines.
    Sleep(Duration),
}

/// Generates the payload of a datagram or sync request: messages about a few instance IDs,
/// occasionally corrupted or replaced by raw bytes.
pub fn draw_packet(choices: &mut Choices) -> Vec<u8> {
    let mut out = BytesMut::new();
    let cluster = if choices.chance(1, 32) { "another" } else { CLUSTER };
    Envelope { cluster, from: draw_instance_id(choices) }.put(&mut out);
    out.extend_from_slice(&draw_messages(choices));
    let mut bytes = out.to_vec();
    match choices.below(16) {
        0 => bytes.extend_from_slice(choices.bytes(64)),
        1 => bytes.truncate(choices.below(bytes.len())),
        2 => {
            let at = choices.below(bytes.len());
            bytes[at] = choices.byte();
        }
        3 => return choices.bytes(64).to_vec(),
        _ => {}
    }
    bytes
}

/// Generates one gossip message about a small set of instance IDs.
pub fn draw_message(choices: &mut Choices) -> Message {
    let kind = choices.below(20);
    let instance = draw_instance_id(choices);
    match kind {
        0..=4 => Message::Member(draw_member(choices, instance)),
        5..=7 => {
            let (incarnation, state) = (draw_number(choices), *choices.pick(&State::ALL));
            Message::StateUpdate(StateUpdate {
                boot: instance,
                incarnation,
                state,
                by: draw_instance_id(choices),
            })
        }
        8 => Message::Ping { seq: draw_number(choices), target: instance },
        9 => Message::Ack { seq: draw_number(choices) },
        10 => Message::PingReq {
            seq: draw_number(choices),
            target: instance,
            addr: draw_addr(choices),
        },
        11 => Message::Nack { seq: draw_number(choices) },
        12 => Message::MemberRequest(instance),
        13 => Message::Digest(draw_number(choices)),
        14 | 15 => {
            let scope = *choices.pick(&[Scope::Some, Scope::All, Scope::Latest]);
            let head = |choices: &mut Choices| Head {
                boot: draw_instance_id(choices),
                incarnation: draw_number(choices),
                head: draw_number(choices),
            };
            let heads = (0..choices.below(5)).map(|_| head(choices)).collect();
            Message::Heads { scope, heads }
        }
        16 | 17 => {
            Message::Ops { boot: instance, first: draw_number(choices), ops: draw_ops(choices) }
        }
        18 => match choices.below(3) {
            0 => Message::OpsRequest { boot: instance, after: draw_number(choices) },
            1 => Message::Behind { boot: instance, head: draw_number(choices) },
            _ => {
                let name = draw_name(choices);
                let after = choices.chance(1, 2).then(|| name.parse().expect("a valid name"));
                Message::PageRequest { boot: instance, after }
            }
        },
        _ => {
            let mut entries = draw_ops(choices);
            entries.sort_unstable_by(|one, other| one.endpoint.cmp(&other.endpoint));
            entries.dedup_by(|one, other| one.endpoint == other.endpoint);
            let (head, last) = (draw_number(choices), choices.chance(1, 2));
            Message::Page { boot: instance, head, last, entries }
        }
    }
}

pub(super) fn draw_messages(choices: &mut Choices) -> Vec<u8> {
    let mut out = BytesMut::new();
    for _ in 0..choices.below(6) {
        draw_message(choices).put(&mut out);
    }
    out.to_vec()
}

pub(super) fn draw_instance_id(choices: &mut Choices) -> InstanceId {
    *choices.pick(&[
        InstanceId(2),
        InstanceId(3),
        ME,
        InstanceId(4),
        InstanceId(6),
        InstanceId(7),
        InstanceId(2),
        InstanceId(0),
    ])
}

fn draw_name(choices: &mut Choices) -> &'static str {
    NAMES[choices.below(NAMES.len())]
}

fn draw_number(choices: &mut Choices) -> u64 {
    const NUMBERS: [u64; 12] =
        [0, 1, 2, 3, 4, 5, 10, 100, 20_000, (1 << 60) - 2, (1 << 60) - 1, (1 << 62) - 1];
    *choices.pick(&NUMBERS)
}

fn draw_addr(choices: &mut Choices) -> SocketAddr {
    addr(u16::try_from(choices.below(6)).expect("the index fits"))
}

fn draw_ops(choices: &mut Choices) -> Vec<Op> {
    let op = |choices: &mut Choices| Op {
        endpoint: draw_name(choices).parse().expect("a valid name"),
        weight: *choices.pick(&[1, 0, 255]),
    };
    (0..choices.below(6)).map(|_| op(choices)).collect()
}

/// Generates a node's membership record. The node ID usually follows from the instance ID, with
/// deliberate duplicates: instance IDs 2 and 4 share a node ID, and 6 and 7 have the ID of the node
/// under test.
fn draw_member(choices: &mut Choices, instance: InstanceId) -> Member {
    let usual = match instance.0 {
        2 | 4 => "two",
        3 => "three",
        _ => "me",
    };
    let id = if choices.chance(1, 16) { choices.pick(&["me", "two", "three"]) } else { usual };
    let generation =
        *choices.pick(&[GENERATION, 1, GENERATION + 1, GENERATION_MAX, BAD_GENERATION]);
    let metadata =
        (0..choices.below(3)).map(|key| (u8::try_from(key).expect("the index fits"), "x".into()));
    Member {
        boot: instance,
        generation,
        incarnation: draw_number(choices),
        state: *choices.pick(&State::ALL),
        addr: draw_addr(choices),
        versions: (1, 1),
        id: NodeId::parse(id.as_bytes()).expect("a valid name"),
        metadata: metadata.collect(),
    }
}

pub(super) fn addr(which: u16) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1], 8000 + which))
}

fn packet(from: InstanceId, messages: &[u8]) -> BytesMut {
    let mut out = BytesMut::new();
    Envelope { cluster: CLUSTER, from }.put(&mut out);
    out.extend_from_slice(messages);
    out
}

impl Gossip {
    /// Creates the harness and a gossip state machine that uses the cluster keys `keys`.
    pub(super) fn with_keys(choices: &mut Choices, now: Instant, keys: Keyring) -> (Self, Machine) {
        let settings = Settings {
            cluster: CLUSTER.into(),
            keys,
            boot: ME,
            generation: GENERATION,
            id: NodeId::parse(b"me").expect("a valid name"),
            addr: addr(0),
            metadata: Vec::new(),
            timing: Timing::default(),
        };
        let seed = Seed::from_u64(u64::from(choices.byte()));
        (Self::default(), Machine::new(now, settings, &seed))
    }

    fn ask(&mut self, bytes: &[u8]) -> Input {
        self.asks += 1;
        self.asked.push(QueryId(self.asks));
        Input::Asked { ask: QueryId(self.asks), bytes: Bytes::copy_from_slice(bytes) }
    }

    fn consult(&mut self, which: usize) -> Option<(QueryId, InstanceId)> {
        self.consults.remove(which.checked_rem(self.consults.len())?)
    }

    /// Parses a packet that the node sent, and asserts that it is valid and at most `most` bytes
    /// long.
    fn read(bytes: &[u8], most: usize) -> Vec<Message> {
        assert!(bytes.len() <= most, "a packet of {} bytes, limit {most}", bytes.len());
        let (envelope, messages) = wire::open(bytes).expect("the sent packet parses");
        assert_eq!(envelope, Envelope { cluster: CLUSTER, from: ME });
        messages.map(|message| message.expect("every sent message parses")).collect()
    }

    fn record_member(&mut self, member: &Member, before: Option<State>) {
        let old = self.reported.insert(member.boot, member.state);
        let same = before == old || before.is_some_and(|state| !state.is_live());
        assert!(before.is_none() || same, "{member:?}: previous state {before:?}, not {old:?}");
        let again = !member.state.is_live() && old.is_some_and(|old| !old.is_live());
        assert!(!again, "{member:?} was already reported as gone: {old:?}");
    }
}

impl Subject for Gossip {
    type Machine = Machine;
    type Wire = ();
    type Step = Step;

    // Each message in a datagram causes at most two replies, and a late tick fires all due timers
    // at once.
    const POLLS_MAX: usize = 300;
    const DEADLINES_HOLD: bool = false;
    // This is long enough for all periodic work of an idle node to run and repeat.
    const WAIT_MAX: Duration = Duration::from_secs(10);

    fn new(choices: &mut Choices, now: Instant) -> (Self, Machine) {
        Self::with_keys(choices, now, Keyring::default())
    }

    fn draw(choices: &mut Choices) -> Step {
        let which = choices.below(8);
        let from = u16::try_from(which).expect("the index fits");
        match choices.below(32) {
            0..=13 => Step::Datagram(from, draw_packet(choices)),
            14..=17 => Step::Ack(which, draw_messages(choices)),
            18..=20 => Step::Asked(draw_packet(choices)),
            21..=24 => {
                let other = choices.chance(1, 8).then(|| draw_instance_id(choices));
                Step::Answered(which, other, draw_messages(choices))
            }
            25 => Step::Unanswered(which),
            26 => Step::Seeds(from),
            27 => Step::Serve(draw_name(choices), u32::from(choices.byte())),
            28 => Step::LinkLost(draw_instance_id(choices)),
            29 => Step::Sleep(choices.span()),
            30 if choices.chance(1, 4) => Step::Leave,
            30 => Step::Drain,
            _ => Step::Serve(draw_name(choices), 0),
        }
    }

    fn perform(&mut self, _machine: &mut Machine, _now: Instant, step: &Step) -> Vec<Event<Self>> {
        let input = match step {
            Step::Datagram(from, bytes) => {
                Input::Datagram { from: addr(*from), bytes: BytesMut::from(&bytes[..]) }
            }
            Step::Ack(which, messages) => {
                let len = self.pings.len();
                let Some(at) = which.checked_rem(len) else { return Vec::new() };
                let Some((seq, instance, from)) = self.pings.remove(len - 1 - at) else {
                    return Vec::new();
                };
                let instance = if instance == InstanceId(0) { InstanceId(2) } else { instance };
                let mut bytes = packet(instance, messages);
                Message::Ack { seq }.put(&mut bytes);
                Input::Datagram { from, bytes }
            }
            Step::Asked(bytes) => self.ask(bytes),
            Step::Answered(which, other, messages) => {
                let Some((ask, to)) = self.consult(*which) else { return Vec::new() };
                let answer = packet(other.unwrap_or(to), messages).freeze();
                Input::Answered { ask, answer: Some(answer) }
            }
            Step::Unanswered(which) => {
                let Some((ask, _)) = self.consult(*which) else { return Vec::new() };
                Input::Answered { ask, answer: None }
            }
            Step::Seeds(count) => Input::Seeds((1..=*count).map(addr).collect()),
            Step::Serve(name, upstreams) => Input::Serve {
                endpoint: name.parse().expect("a valid name"),
                upstreams: *upstreams,
            },
            Step::LinkLost(instance) => Input::LinkLost(*instance),
            Step::Drain => Input::Drain,
            Step::Leave => Input::Leave,
            Step::Sleep(span) => return vec![Event::Sleep(*span)],
        };
        vec![Event::Input(input)]
    }

    fn observe(&mut self, action: Action, seen: &mut Seen) {
        if let Action::Datagram { to, bytes } = &action {
            seen.packet("actions", to, bytes);
        } else {
            seen.event("actions", &action);
        }
        match action {
            Action::Datagram { to, bytes } => {
                for message in Self::read(&bytes, DATAGRAM_MAX) {
                    if let Message::Ping { seq, target } = message {
                        self.pings.push_back((seq, target, to));
                    }
                }
                while self.pings.len() > 64 {
                    self.pings.pop_front();
                }
            }
            Action::Consult { ask, to, bytes, .. } => {
                drop(Self::read(&bytes, SYNC_BYTES_MAX));
                self.consults.push_back((ask, to));
            }
            Action::Answer { ask, bytes } => {
                let at = self.asked.iter().position(|asked| *asked == ask);
                self.asked.remove(at.expect("an unknown or duplicate sync response"));
                if !bytes.is_empty() {
                    drop(Self::read(&bytes, SYNC_BYTES_MAX));
                }
            }
            Action::Member { member, before } => self.record_member(&member, before),
            Action::Serves { boot: instance, changes } => {
                let routes = self.routes.entry(instance).or_default();
                for Op { endpoint, weight } in changes {
                    let old = if weight == 0 {
                        routes.remove(&endpoint)
                    } else {
                        routes.insert(endpoint.clone(), weight)
                    };
                    assert!(old.unwrap_or(0) != weight, "reported a no-op change for {endpoint}");
                }
            }
            Action::Ready { .. }
            | Action::Missed { .. }
            | Action::Namesake(_)
            | Action::Unopened(_)
            | Action::Left => {}
        }
    }

    fn received((): (), _: BytesMut) -> Input {
        unreachable!("gossip has no streams")
    }

    fn eof((): ()) -> Input {
        unreachable!("gossip has no streams")
    }

    fn sent((): (), _: usize) -> Input {
        unreachable!("gossip has no streams")
    }

    fn wires(&self) -> Vec<()> {
        Vec::new()
    }

    fn outbox(_: &Machine, (): ()) -> Option<&Outbox> {
        None
    }

    fn room(_: &Machine, (): ()) -> usize {
        0
    }

    fn sum_input(input: &Input, sum: &mut Hash) {
        if let Input::Datagram { from, bytes } = input {
            sum.number(from.port().into());
            sum.bytes(bytes);
        } else {
            sum.shown(input);
        }
    }

    fn sum_action(action: &Action, sum: &mut Hash) {
        if let Action::Datagram { to, bytes } = action {
            sum.number(to.port().into());
            sum.bytes(bytes);
        } else {
            sum.shown(action);
        }
    }

    fn closes(action: &Action) -> bool {
        matches!(action, Action::Left)
    }

    fn check(&self, machine: &Machine) -> Result<(), String> {
        if let Some((what, count)) = machine.held().beyond(&MOST) {
            return Err(format!("too many {what}: {count}"));
        }
        if machine.me().generation == BAD_GENERATION {
            return Err("the node adopted an implausible generation".into());
        }
        for member in machine.members() {
            if member.generation == BAD_GENERATION {
                return Err(format!("accepted an implausible generation: {member:?}"));
            }
            let reported = self.reported.get(&member.boot).copied();
            let gone =
                !member.state.is_live() && reported.is_some_and(|reported| !reported.is_live());
            if reported != Some(member.state) && !gone {
                return Err(format!(
                    "{member:?} was reported as {:?}",
                    self.reported.get(&member.boot)
                ));
            }
        }
        let none = BTreeMap::new();
        for instance in self.reported.keys() {
            let reported = self.routes.get(instance).unwrap_or(&none);
            let held = machine.directory(*instance).into_iter().flat_map(Replica::iter);
            if !held.eq(reported.iter().map(|(endpoint, weight)| (endpoint, *weight))) {
                return Err(format!(
                    "the endpoints of {instance:?} differ from the reported {reported:?}"
                ));
            }
        }
        Ok(())
    }
}

pub(super) const CLUSTER: &str = "pico";
pub(super) const ME: InstanceId = InstanceId(5);
pub(super) const GENERATION: u64 = 10;
/// An invalid generation number for a node. It is too large to come from any plausible clock, so
/// nodes must reject it.
const BAD_GENERATION: u64 = (1 << 60) - 1;
const NAMES: [&str; 6] = ["a", "ab", "abc", "b", "web-1", "~.s.00000001.ffffffff.ci"];

/// Upper bounds on the size of the gossip state. They cover the few instance IDs that the harness
/// generates, plus headroom for IDs that appear by chance in raw fuzz input.
pub(super) const MOST: CollectionSizes = CollectionSizes {
    members: 40,
    gone: 40,
    floors: 40,
    rumours: 200,
    replicas: 40,
    order: 200,
    doubtful: 40,
    news: 80,
    timers: 9
        + 40
        + CollectionSizes::MOST.probes
        + CollectionSizes::MOST.relays
        + CollectionSizes::MOST.consults,
    ..CollectionSizes::MOST
};
