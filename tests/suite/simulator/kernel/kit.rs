//! A test fixture with two simulated hosts that the test controls, and the network between them.
#![allow(dead_code, reason = "each test file uses its part")]

use bytes::{Buf as _, Bytes};
use core::net::SocketAddr;
use core::time::Duration;
use pico_core::host::{Action, Address, Fault, Host, Input, Interest, Port, Transport};
use pico_core::id::{ConnId, ConnIds, ConnMap, QueryId, Side, WorkerId};
use pico_core::{Instant, Machine, Outbox};
use pico_sim::case::{Case, Link, Member, Role, Span};
use pico_sim::kernel::{Location, MachineId, ProcessId, Trace, World};
use std::collections::{BTreeSet, VecDeque};

/// An event that a [`Puppet`] has observed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Saw {
    Accepted(ConnId),
    Connected(ConnId),
    Unreachable(ConnId, Fault),
    Eof(ConnId),
    Lost(ConnId, Fault),
    Resolved(QueryId, Result<Vec<SocketAddr>, Fault>),
    Datagram(Vec<u8>),
    Letter(u64),
    Alarm(Instant),
    Unlistened(Port),
}

/// A simulated host that the test controls and that records its events.
#[derive(Default)]
pub(crate) struct Puppet {
    /// The observed events, with timestamps from the host's own clock.
    pub(crate) saw: Vec<(Instant, Saw)>,
    /// All bytes that the host has read, on any connection.
    pub(crate) heard: Vec<u8>,
    /// Number of bytes that the host's sockets have accepted for sending.
    pub(crate) sent: usize,
    /// Whether the host has stopped reading from its connections.
    pub(crate) deaf: bool,
    /// The most recent time that the driver passed to the host.
    pub(crate) now: Instant,
    conns: ConnMap<(Outbox, Interest)>,
    ids: Option<ConnIds>,
    alarms: BTreeSet<Instant>,
    asks: u64,
    actions: VecDeque<Action<u64>>,
}

impl Puppet {
    pub(crate) fn dial(&mut self, to: SocketAddr) -> ConnId {
        let conn = self.ids.get_or_insert_with(|| ConnIds::new(Side::Dialed)).issue();
        self.conns.insert(conn, (Outbox::new(), Interest::default()));
        self.actions.push_back(Action::Dial { conn, to, wire: Transport::Plain });
        conn
    }

    pub(crate) fn say(&mut self, conn: ConnId, bytes: &[u8]) {
        if let Some((outbox, _)) = self.conns.get_mut(conn) {
            outbox.put(bytes);
        }
        self.tell(conn);
    }

    pub(crate) fn finish(&mut self, conn: ConnId) {
        self.actions.push_back(Action::Finish(conn));
    }

    pub(crate) fn close(&mut self, conn: ConnId) {
        self.conns.remove(conn);
        self.actions.push_back(Action::Close(conn));
    }

    pub(crate) fn done(&mut self) {
        self.actions.push_back(Action::Done);
    }

    pub(crate) fn unlisten(&mut self, port: Port) {
        self.actions.push_back(Action::Unlisten(port));
    }

    pub(crate) fn send_datagram(&mut self, to: SocketAddr, bytes: &[u8]) {
        self.actions.push_back(Action::Datagram { to, bytes: Bytes::copy_from_slice(bytes) });
    }

    pub(crate) fn post(&mut self, to: Address, message: u64) {
        self.actions.push_back(Action::Letter { to, letter: message });
    }

    pub(crate) fn ask(&mut self, host: &str) -> QueryId {
        self.asks += 1;
        let ask = QueryId(self.asks);
        self.actions.push_back(Action::Resolve { ask, host: host.into(), port: 80 });
        ask
    }

    /// Sets a timer that fires after `span`.
    pub(crate) fn wake_in(&mut self, span: Duration) {
        self.alarms.insert(self.now + span);
    }

    /// Enables or disables reading on all connections.
    pub(crate) fn listen(&mut self, yes: bool) {
        self.deaf = !yes;
        let conns: Vec<ConnId> = self.conns.ids().collect();
        for conn in conns {
            self.tell(conn);
        }
    }

    pub(crate) fn conns(&self) -> Vec<ConnId> {
        self.conns.ids().collect()
    }

    /// Returns whether the host has observed the event `what`.
    pub(crate) fn has(&self, what: &Saw) -> bool {
        self.saw.iter().any(|(_, saw)| saw == what)
    }

    pub(crate) fn count(&self, like: impl Fn(&Saw) -> bool) -> usize {
        self.saw.iter().filter(|(_, saw)| like(saw)).count()
    }

    fn tell(&mut self, conn: ConnId) {
        let capacity = self.read_capacity(conn);
        if let Some((outbox, told)) = self.conns.get_mut(conn) {
            told.update(conn, Some(outbox), capacity, &mut self.actions);
        }
    }
}

impl Machine for Puppet {
    type Input = Input<u64>;
    type Action = Action<u64>;

    fn handle(&mut self, now: Instant, input: Input<u64>) {
        self.now = self.now.max(now);
        let saw = match input {
            Input::Accepted { conn, .. } => {
                self.conns.insert(conn, (Outbox::new(), Interest::default()));
                self.tell(conn);
                Saw::Accepted(conn)
            }
            Input::Connected { conn, .. } => Saw::Connected(conn),
            Input::Unreachable { conn, fault } => {
                self.conns.remove(conn);
                Saw::Unreachable(conn, fault)
            }
            Input::Received { bytes, .. } => return self.heard.extend_from_slice(&bytes),
            Input::Eof { conn } | Input::Truncated { conn } => Saw::Eof(conn),
            Input::Sent { conn, count } => {
                self.sent += count;
                if let Some((outbox, _)) = self.conns.get_mut(conn) {
                    outbox.advance(count);
                }
                return self.tell(conn);
            }
            Input::Lost { conn, fault } => {
                self.conns.remove(conn);
                Saw::Lost(conn, fault)
            }
            Input::Unlistened(port) => Saw::Unlistened(port),
            Input::Resolved { ask, result } => Saw::Resolved(ask, result),
            Input::Datagram { bytes, .. } => Saw::Datagram(bytes.to_vec()),
            Input::Wall(_) | Input::Negotiated { .. } | Input::Expiring { .. } => return,
            Input::Letter(message) => Saw::Letter(message),
        };
        self.saw.push((now, saw));
    }

    fn tick(&mut self, now: Instant) {
        self.now = self.now.max(now);
        while let Some(alarm) = self.alarms.pop_first() {
            if alarm > now {
                self.alarms.insert(alarm);
                break;
            }
            self.saw.push((now, Saw::Alarm(alarm)));
        }
    }

    fn poll(&mut self) -> Option<Action<u64>> {
        self.actions.pop_front()
    }

    fn deadline(&self) -> Option<Instant> {
        self.alarms.first().copied()
    }
}

impl Host for Puppet {
    type Letter = u64;

    fn outbox(&self, conn: ConnId) -> Option<&Outbox> {
        self.conns.get(conn).map(|(outbox, _)| outbox)
    }

    fn read_capacity(&self, _: ConnId) -> usize {
        if self.deaf { 0 } else { 64 * 1024 }
    }
}

/// A simulation with two hosts, in which `left` connects to `right`.
pub(crate) struct Stage {
    pub(crate) world: World,
    pub(crate) left: MachineId,
    pub(crate) right: MachineId,
    address_of: SocketAddr,
}

pub(crate) const LEFT: Member = Member { role: Role::Client, at: 0 };
pub(crate) const RIGHT: Member = Member { role: Role::Service, at: 0 };
/// A host with the node role, whose simulated kernel sends TCP keepalive probes.
pub(crate) const NODE: Member = Member { role: Role::Node, at: 0 };

/// Returns a case without faults, whose links have a latency of 1 ms and no jitter.
pub(crate) fn calm() -> Case {
    let link = Link { latency: Span::millis(1), jitter: Span::millis(0), ..Link::default() };
    Case { link, heal: Span::secs(600), ..Case::default() }
}

/// Returns the address of a simulated host's TCP listener and UDP socket.
pub(crate) fn address_of(member: Member) -> SocketAddr {
    SocketAddr::new(member.ip(), 80)
}

impl Stage {
    pub(crate) fn new(case: &Case) -> Self {
        Self::traced(case, Trace::default())
    }

    pub(crate) fn traced(case: &Case, trace: Trace) -> Self {
        Self::between(case, trace, RIGHT)
    }

    /// Creates a simulation in which the listening host is a node.
    pub(crate) fn of_node(case: &Case) -> Self {
        Self::between(case, Trace::default(), NODE)
    }

    fn between(case: &Case, trace: Trace, right: Member) -> Self {
        let mut world = World::new(case, trace);
        let address_of = address_of(right);
        let [left, right] = [LEFT, right].map(|member| add_puppet(&mut world, member));
        Self { world, left, right, address_of }
    }

    pub(crate) fn left(&mut self) -> &mut Puppet {
        self.world.host_mut(self.left)
    }

    pub(crate) fn right(&mut self) -> &mut Puppet {
        self.world.host_mut(self.right)
    }

    pub(crate) fn see(&self, machine: MachineId) -> &Puppet {
        self.world.host(machine)
    }

    /// Advances the simulation by `span`.
    pub(crate) fn pass(&mut self, span: Duration) {
        self.world.run(self.world.now() + span, |_| false);
    }

    /// Advances the simulation to the time `at`, measured from its start.
    pub(crate) fn pass_until(&mut self, at: Duration) {
        self.world.run(Instant::ZERO + at, |_| false);
    }

    /// Runs until the condition `what` holds, and returns the time since the simulation started.
    pub(crate) fn when(&mut self, what: impl Fn(&Self) -> bool) -> Duration {
        let until = self.world.now() + Duration::from_hours(2);
        while !what(self) {
            assert!(self.world.now() < until, "timed out waiting for the condition");
            let next = self.world.now() + Duration::from_secs(10);
            self.world.run(next, |_| true);
        }
        self.world.now().since(Instant::ZERO)
    }

    /// Connects the left host to the right host, and returns the connection's ID on each side.
    pub(crate) fn connect(&mut self) -> (ConnId, ConnId) {
        let before = self.see(self.right).conns();
        let address_of = self.address_of;
        let near = self.left().dial(address_of);
        self.when(|stage| {
            let accepted = stage.see(stage.right).conns().len() > before.len();
            accepted && stage.see(stage.left).has(&Saw::Connected(near))
        });
        let far = self.see(self.right).conns().into_iter().find(|conn| !before.contains(conn));
        (near, far.expect("the connection was just accepted"))
    }

    pub(crate) fn process(&mut self, member: Member) -> ProcessId {
        self.world.process(member)
    }
}

/// Adds a listening [`Puppet`] to the simulated host `member`.
pub(crate) fn add_puppet(world: &mut World, member: Member) -> MachineId {
    add_puppet_at(world, member, Address::Node, &member.name())
}

/// Adds a [`Puppet`] with the mailbox `address` to the simulated host `member`. The puppet listens
/// only if the address is `Address::Node`.
pub(crate) fn add_puppet_at(
    world: &mut World,
    member: Member,
    address: Address,
    name: &str,
) -> MachineId {
    let location = Location { process: world.process(member), address };
    let machine = world.add_machine(location, name, |_, now| Puppet { now, ..Puppet::default() });
    if address == Address::Node {
        world.listen(address_of(member), Port::Proxy, vec![machine]);
        world.bind(address_of(member), machine);
    }
    machine
}

/// Returns the mailbox address of the worker with index `at`.
pub(crate) const fn worker(at: u16) -> Address {
    Address::Worker(WorkerId(at))
}

/// Returns `count` bytes of test data in which nearby bytes differ.
pub(crate) fn bytes(count: usize) -> Vec<u8> {
    let byte = |number: usize| u8::try_from(number).expect("the value fits in a u8");
    (0..count).map(|at| byte(at % 251) ^ byte(at / 251 % 256)).collect()
}
