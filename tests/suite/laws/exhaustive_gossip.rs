//! Exhaustive tests of gossip: every order of membership updates for one node ID, and every pattern
//! of packet loss while a node leaves.
#![allow(clippy::unwrap_used, reason = "what a test does not expect fails it")]

use bytes::{Bytes, BytesMut};
use core::net::SocketAddr;
use core::time::Duration;
use pico_core::gossip::wire::{Envelope, Message, StateUpdate};
use pico_core::gossip::{Action, Input, Keyring, Machine, Member, NodeId, Settings, State, Timing};
use pico_core::id::{InstanceId, QueryId};
use pico_core::{Instant, Machine as _, Seed};
use pico_laws::choices::Choices;
use pico_laws::exhaust::{self, States};
use std::collections::BTreeMap;

fn addr(node: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, u8::try_from(node + 1).unwrap()], 8003))
}

fn instance_id(node: usize) -> InstanceId {
    InstanceId(u64::try_from(node).unwrap() + 1)
}

fn name(node: usize) -> NodeId {
    NodeId::parse(format!("node-{node}").as_bytes()).unwrap()
}

fn machine(now: Instant, node: usize) -> Machine {
    let settings = Settings {
        cluster: "pico".into(),
        keys: Keyring::default(),
        boot: instance_id(node),
        generation: 10,
        id: name(node),
        addr: addr(node),
        metadata: Vec::new(),
        timing: Timing::default(),
    };
    Machine::new(now, settings, &Seed::from_u64(u64::try_from(node).unwrap()))
}

/// Delivers a message from a third-party node to `machine`.
fn hear(machine: &mut Machine, message: &Message) {
    let mut bytes = BytesMut::new();
    Envelope { cluster: "pico", from: instance_id(8) }.put(&mut bytes);
    message.put(&mut bytes);
    machine.handle(Instant::ZERO, Input::Datagram { from: addr(8), bytes });
    while machine.poll().is_some() {}
}

/// Chooses a member record for one node ID: one of `runs` instances, one of three incarnations, and
/// any state.
fn saying(choices: &mut Choices, runs: usize) -> Member {
    let run = choices.below(runs);
    Member {
        boot: instance_id(run + 3),
        generation: 10 + u64::try_from(run).unwrap(),
        incarnation: u64::try_from(choices.below(3)).unwrap(),
        state: *choices.pick(&State::ALL),
        addr: addr(3),
        versions: (1, 1),
        id: name(3),
        metadata: Vec::new(),
    }
}

/// Asserts that the node stores the highest-ranking record that it has received. A live member must
/// be in the member list. Any other may remain only as a tombstone.
fn holds(machine: &Machine, highest: &Member) {
    assert_eq!(machine.last_of(&name(3)), Some(highest));
    let record = machine.members().find(|member| member.id == name(3));
    match record {
        Some(record) => assert_eq!(record, highest),
        None => assert!(!highest.state.is_live(), "{highest:?} is not known"),
    }
}

#[test]
fn highest_ranked_member_update_wins_in_any_order() {
    let mut states = States::default();
    let decisions = 3 * SAYINGS;
    let searched = exhaust::all("sayings of two runs", decisions, 1_000_000, |choices| {
        let mut node = machine(Instant::ZERO, 0);
        let mut highest: Option<Member> = None;
        for left in (0..SAYINGS).rev() {
            let mut said = saying(choices, 2);
            hear(&mut node, &Message::Member(said.clone()));
            // No time passes here, so a live member can still refute a claim of its death.
            let is_live = |old: &Member| old.boot == said.boot && old.state.is_live();
            if said.state == State::Dead && highest.as_ref().is_some_and(is_live) {
                said.state = State::Suspect;
            }
            let first = highest.as_ref().is_none_or(|old| said.rank() > old.rank());
            highest = if first { Some(said) } else { highest };
            let highest = highest.as_ref().unwrap();
            holds(&node, highest);
            let record = node.members().find(|member| member.id == name(3));
            if states.is_old(choices, &(left, highest, record)) {
                return;
            }
        }
    });
    assert!(searched.runs > 2_000 && states.len() > 100);
}

#[test]
fn state_only_update_of_a_known_member_acts_like_a_full_record() {
    let mut states = States::default();
    let decisions = 3 * SAYINGS;
    exhaust::all("sayings of one run", decisions, 1_000_000, |choices| {
        let mut node = machine(Instant::ZERO, 0);
        let known = Member { incarnation: 0, state: State::Alive, ..saying(&mut none(), 1) };
        hear(&mut node, &Message::Member(known.clone()));
        let mut highest = known;
        for left in (0..SAYINGS).rev() {
            let mut said = saying(choices, 1);
            let Member { boot: instance, incarnation, state, .. } = said;
            let own = [State::Alive, State::Leaving, State::Left].contains(&state);
            let by = if own { instance } else { InstanceId(8) };
            let is_full_record = choices.chance(1, 2);
            let message = if is_full_record {
                Message::Member(said.clone())
            } else {
                Message::StateUpdate(StateUpdate { boot: instance, incarnation, state, by })
            };
            // A third party's claim of death counts only as a suspicion of a live member. Without
            // the full record, the claim has no effect on any other member.
            if state == State::Dead && highest.state.is_live() {
                said.state = State::Suspect;
            } else if state == State::Dead && !is_full_record {
                said = highest.clone();
            }
            hear(&mut node, &message);
            highest = if said.rank() > highest.rank() { said } else { highest };
            holds(&node, &highest);
            if states.is_old(choices, &(left, &highest)) {
                return;
            }
        }
    });
}

const SAYINGS: usize = 5;

fn none() -> Choices<'static> {
    Choices::new(&[])
}

/// A small simulated network of gossip nodes, in which each packet takes one millisecond.
struct Net {
    nodes: Vec<Machine>,
    now: Instant,
    coming: BTreeMap<(Instant, u64), (usize, Input)>,
    serial: u64,
    /// Maps the receiver's ID for each pending sync request to the requesting node and that node's
    /// own ID for the request.
    asks: BTreeMap<QueryId, (usize, QueryId)>,
    left: Option<Instant>,
}

impl Net {
    fn new(count: usize) -> Self {
        let now = Instant::from_nanos(1_000_000_000);
        let nodes: Vec<Machine> = (0..count).map(|node| machine(now, node)).collect();
        let (coming, asks) = (BTreeMap::new(), BTreeMap::new());
        Self { nodes, now, coming, serial: 0, asks, left: None }
    }

    fn send(&mut self, to: usize, input: Input) {
        self.serial += 1;
        self.coming.insert((self.now + Duration::from_millis(1), self.serial), (to, input));
    }

    fn tell(&mut self, node: usize, input: Input) {
        self.nodes[node].handle(self.now, input);
    }

    /// Performs the actions of all nodes. Each datagram or sync request to or from node 0 is
    /// dropped if `lost` returns true.
    fn act(&mut self, lost: &mut impl FnMut() -> bool) {
        for at in 0..self.nodes.len() {
            while let Some(action) = self.nodes[at].poll() {
                match action {
                    Action::Datagram { to, bytes } => {
                        let to = (0..self.nodes.len()).find(|node| addr(*node) == to).unwrap();
                        if (at == 0 || to == 0) && lost() {
                            continue;
                        }
                        let bytes = BytesMut::from(&bytes[..]);
                        self.send(to, Input::Datagram { from: addr(at), bytes });
                    }
                    Action::Consult { ask, addr: to, bytes, .. } => {
                        let to = (0..self.nodes.len()).find(|node| addr(*node) == to).unwrap();
                        let gone = (at == 0 || to == 0) && (self.left.is_some() || lost());
                        if gone {
                            self.send(at, Input::Answered { ask, answer: None });
                            continue;
                        }
                        self.serial += 1;
                        let own = QueryId(self.serial);
                        self.asks.insert(own, (at, ask));
                        self.send(to, Input::Asked { ask: own, bytes });
                    }
                    Action::Answer { ask, bytes } => self.answer(ask, bytes),
                    Action::Left => self.left = Some(self.now),
                    Action::Member { .. } | Action::Serves { .. } | Action::Ready { .. } => {}
                    Action::Missed { .. } => panic!("no node is searching for peers"),
                    Action::Namesake(_) | Action::Unopened(_) => {
                        panic!("no node has a duplicate ID or a wrong key")
                    }
                }
            }
        }
    }

    fn answer(&mut self, ask: QueryId, bytes: Bytes) {
        let (asker, ask) = self.asks.remove(&ask).unwrap();
        self.send(asker, Input::Answered { ask, answer: Some(bytes) });
    }

    /// Runs the network for `span`, or until `done` returns true.
    fn run(
        &mut self,
        span: Duration,
        mut lost: impl FnMut() -> bool,
        mut done: impl FnMut(&Self) -> bool,
    ) {
        let until = self.now + span;
        loop {
            self.act(&mut lost);
            if done(self) {
                return;
            }
            let due = self.nodes.iter().filter_map(pico_core::Machine::deadline).min();
            let next = due.into_iter().chain(self.coming.keys().next().map(|(at, _)| *at)).min();
            let Some(next) = next.filter(|next| *next <= until) else { break };
            self.now = self.now.max(next);
            self.nodes.iter_mut().for_each(|node| node.tick(next));
            while let Some(entry) = self.coming.first_entry()
                && entry.key().0 <= self.now
            {
                let (to, input) = entry.remove();
                self.tell(to, input);
            }
        }
        self.now = until;
    }

    /// Returns the state of node 0 in the member list of the node `by`.
    fn held(&self, by: usize) -> Option<State> {
        let mut members = self.nodes[by].members();
        members.find(|member| member.boot == instance_id(0)).map(|member| member.state)
    }
}

#[test]
fn leave_completes_under_any_packet_loss_and_no_peer_keeps_the_node_alive() {
    for count in 2..=pico_support::effort::of(2, 3, 3) {
        let mut ends = [0, 0];
        let name = format!("farewells among {count}");
        exhaust::all(&name, PACKETS + 1, 10_000, |choices| {
            leaves(count, choices, &mut ends);
        });
        println!("{ends:?} were told, and found out");
        assert!(ends.iter().all(|count| *count > 0), "{ends:?}");
    }
}

fn leaves(count: usize, choices: &mut Choices, ends: &mut [u32; 2]) {
    let mut net = Net::new(count);
    for node in 0..count {
        let seeds = (0..count).filter(|seed| *seed != node).map(addr).collect();
        net.tell(node, Input::Seeds(seeds));
    }
    net.run(Duration::from_secs(3), || false, |_| false);
    for node in &net.nodes {
        assert_eq!(node.members().filter(|member| member.state == State::Alive).count(), count - 1);
    }
    let begun = net.now;
    net.tell(0, Input::Leave);
    // The packets after the first `PACKETS` are either all lost or all delivered.
    let rest = choices.chance(1, 2);
    let mut told = 0;
    let mut lost = || {
        told += 1;
        if told <= PACKETS { choices.chance(1, 2) } else { rest }
    };
    net.run(Duration::from_secs(5), &mut lost, |net| net.left.is_some());
    let took = net.left.expect("the node eventually leaves").since(begun);
    let timing = Timing::default();
    assert!(took <= timing.leave + Duration::from_millis(200), "leaving took {took:?}");
    let by_ack = took < timing.leave;
    for by in 1..count {
        assert!(
            !by_ack || net.held(by) == Some(State::Left),
            "node {by} acknowledged the leave but did not record it"
        );
    }
    // Node 0 has exited, so drop all of its packets from here on.
    let mut over = vec![false; count];
    net.run(
        Duration::from_secs(90),
        || true,
        |net| {
            for (by, over) in over.iter_mut().enumerate().skip(1) {
                let live = net.held(by).is_some_and(State::is_live);
                assert!(!live || !*over, "node {by} considers the departed node alive again");
                *over |= !live;
            }
            false
        },
    );
    for by in 1..count {
        match net.held(by) {
            Some(State::Left) => ends[0] += 1,
            Some(State::Dead) => ends[1] += 1,
            other => panic!("node {by} has the departed node as {other:?}"),
        }
    }
}

/// The number of packets for which the search tries both loss and delivery.
const PACKETS: usize = 9;
