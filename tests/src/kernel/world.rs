//! The simulation's event loop, processes and state machines.

use super::clock::Clock;
use super::cpu::Cpu;
use super::driver::{AnyDriver, Delivery, Driver, TurnResult};
use super::events::Events;
use super::faults::Plan;
use super::net::{Datagram, DialOutcome, Dialling, Landed, Net, Socket};
use super::rng::Rng;
use super::trace::Trace;
use super::{Capture, MachineId, ProcessId};
use crate::case::{Case, Member, Role};
use crate::draw::Draw as _;
use bytes::BytesMut;
use core::any::Any;
use core::fmt::Debug;
use core::net::{IpAddr, SocketAddr};
use core::time::Duration;
use pico_core::gossip::Keyring;
use pico_core::host::{Address, Host, Notice, Port};
use pico_core::internal::server::Protocol;
use pico_core::log_event::LogEvent;
use pico_core::routing::EndpointId;
use pico_core::{Instant, Seed};
use pico_io::transport::stream::TransportFactory;
use std::collections::BTreeMap;

mod accessors;

/// A simulated world: the processes, the network between them, and simulation time.
pub struct World {
    now: Instant,
    seed: Seed,
    plan: Plan,
    machines: Vec<MachineSlot>,
    processes: Vec<Process>,
    members: BTreeMap<Member, ProcessId>,
    locations: BTreeMap<(ProcessId, Address), MachineId>,
    out: Shared,
    handled: u64,
}

/// The location of a state machine in the simulation: its process and its mailbox address.
#[derive(Clone, Copy, Debug)]
pub struct Location {
    /// The process that runs the state machine.
    pub process: ProcessId,
    /// The mailbox address at which other state machines in that process reach it.
    pub address: Address,
}

/// Identifies one instance of a process, from a start to the following exit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct ProcessInstance {
    pub(super) process: ProcessId,
    restarts: u64,
}

struct Process {
    member: Member,
    restarts: u64,
    running: bool,
    /// Whether the process's host has power.
    powered: bool,
    clock: Clock,
    cpu: Cpu,
    boots: u64,
    machines: Vec<MachineId>,
}

struct MachineSlot {
    driver: Box<dyn AnyDriver>,
    process: ProcessId,
    alive: bool,
    /// Whether a turn for this state machine is already in the event queue.
    turning: bool,
    /// The earliest timer in the event queue for this state machine.
    alarm: Option<Instant>,
    /// When the driver next needs to run, as returned from its last turn.
    wanted: Option<Instant>,
    /// Until when the state machine is busy with the simulated CPU time of its last turn.
    busy: Instant,
    rng: Rng,
}

/// The simulation state shared by all drivers, which their turns modify.
pub(super) struct Shared {
    /// Whether the tables of UDP flows have the size [`SMALL_FLOW_TABLE`](super::SMALL_FLOW_TABLE).
    pub(super) has_small_flow_tables: bool,
    pub(super) flow_decisions: Vec<(MachineId, super::FlowDecision)>,
    pub(super) net: Net,
    pub(super) capture: Capture,
    pub(super) events: Events<Event>,
    pub(super) trace: Trace,
    pub(super) log_events: Vec<(Instant, MachineId, LogEvent)>,
    /// When each state machine stopped listening on the proxy port.
    pub(super) proxy_port_closures: BTreeMap<MachineId, Instant>,
    /// When each control plane last ended a turn without the cluster's objects.
    pub(super) last_pending: BTreeMap<MachineId, Instant>,
    /// The endpoint of each public port on which a state machine listens or, if it has ended, listened.
    pub(super) public_ports: BTreeMap<(MachineId, u16, Protocol), EndpointId>,
    /// Whether one attempt in four to open a public port finds it in use.
    pub(super) has_busy_ports: bool,
}

/// An entry in the simulation's event queue.
pub(super) enum Event {
    Turn(MachineId),
    /// A state machine's timer fires. Carries the deadline for which the timer was set.
    Alarm(MachineId, Instant),
    /// A segment sent by this socket arrives at the peer.
    Arrive(Socket),
    /// This socket may have become writable or failed, so its driver is woken.
    Wake(Socket),
    /// This socket retransmits. Carries the time of the first transmission and the current timeout.
    Retry(Socket, Instant, Duration),
    GiveUp(Socket),
    /// This socket's keepalive timer fires. Carries the number of unanswered probes.
    Keepalive(Socket, u32),
    /// A connection attempt retransmits its SYN.
    Dial(Dialling),
    Syn(Dialling),
    Refuse(Dialling),
    SynAck(Dialling, Socket),
    Deliver(MachineId, Delivery),
    Datagram(Datagram),
    Post {
        instance: ProcessInstance,
        to: Address,
        message: Box<dyn Any>,
        cause: u64,
    },
}

impl World {
    /// Creates an empty world that injects the clock, CPU, DNS and network faults of `case`.
    pub fn new(case: &Case, trace: Trace) -> Self {
        let seed = Seed::from_u64(case.seed).fork("kernel");
        let plan = Plan::new(case);
        let net = Net::new(case, &plan, &seed);
        Self {
            now: Instant::ZERO,
            seed,
            plan,
            machines: Vec::new(),
            processes: Vec::new(),
            members: BTreeMap::new(),
            locations: BTreeMap::new(),
            out: Shared {
                net,
                capture: Capture::default(),
                events: Events::new(),
                trace,
                log_events: Vec::new(),
                proxy_port_closures: BTreeMap::new(),
                last_pending: BTreeMap::new(),
                public_ports: BTreeMap::new(),
                has_small_flow_tables: case.shape.udp,
                flow_decisions: Vec::new(),
                has_busy_ports: case.shape.public_ports,
            },
            handled: 0,
        }
    }

    /// Returns the simulated process of a host. On first use, creates the process with the address
    /// and zone that the case assigns.
    pub fn process(&mut self, member: Member) -> ProcessId {
        if let Some(id) = self.members.get(&member) {
            return *id;
        }
        let id = ProcessId(self.processes.len());
        self.members.insert(member, id);
        self.out.net.host(&self.plan, member);
        self.processes.push(Process {
            member,
            restarts: 0,
            running: true,
            powered: true,
            clock: self.clock(member, 0),
            cpu: self.plan.cpu(member),
            boots: 0,
            machines: Vec::new(),
        });
        id
    }

    /// Adds a state machine to a running process. The function `make` builds the state machine from
    /// a seed and the process's local time.
    pub fn add_machine<H>(
        &mut self,
        location: Location,
        name: &str,
        make: impl FnOnce(&Seed, Instant) -> H,
    ) -> MachineId
    where
        H: Host + 'static,
        H::Letter: Debug + 'static,
    {
        let id = MachineId(self.machines.len());
        let process = &mut self.processes[location.process.0];
        assert!(process.running, "cannot add {name} to a process that has exited");
        process.machines.push(id);
        let (clock, restarts) = (process.clock, process.restarts);
        let seed = self.seed.fork(&process.member.name()).fork_at(name, restarts);
        let mut rng = Rng::new(seed.fork("driver").into_rng().next_u64());
        let host = make(&seed.fork("machine"), clock.local(self.now));
        let instance = ProcessInstance { process: location.process, restarts };
        let clocks = (clock, self.plan.wall_clock(process.member));
        let mut driver = Box::new(Driver::new(host, id, instance, name, clocks, rng.split()));
        if matches!(process.member.role, Role::Node | Role::Agent) {
            driver.install_taps();
        }
        if self.plan.has_production_order() {
            driver.use_production_order();
        }
        self.locations.insert((location.process, location.address), id);
        self.machines.push(MachineSlot {
            driver,
            process: location.process,
            alive: true,
            turning: false,
            alarm: None,
            wanted: None,
            busy: self.now,
            rng,
        });
        self.wake(id);
        id
    }

    /// Opens a listener at `addr`. Each connection is accepted by one of the state machines in
    /// `machines`, which must all belong to the same process.
    pub fn listen(&mut self, addr: SocketAddr, port: Port, machines: Vec<MachineId>) {
        self.open_listener(addr, (port, None), machines);
    }

    /// Opens the fixed port with this index, which selects its prefaces.
    pub fn listen_at(&mut self, index: usize, addr: SocketAddr, machines: Vec<MachineId>) {
        self.open_listener(addr, (Port::Proxy, Some(index)), machines);
    }

    fn open_listener(
        &mut self,
        addr: SocketAddr,
        port: (Port, Option<usize>),
        machines: Vec<MachineId>,
    ) {
        let process = machines
            .first()
            .map(|id| self.machines[id.0].process)
            .expect("a listener has at least one state machine");
        for (machine, incoming) in self.out.net.listen(process, addr, port, machines) {
            self.deliver(machine, Delivery::Incoming(incoming));
        }
    }

    /// Sets whether the listeners of a process stay open until its next start, as they do in the
    /// file descriptor store of systemd.
    pub fn keep_listeners(&mut self, process: ProcessId, is_kept: bool) {
        self.out.net.keep_listeners(process, is_kept);
    }

    /// Gives a state machine a UDP socket bound to `addr`.
    pub fn bind(&mut self, addr: SocketAddr, machine: MachineId) {
        self.machines[machine.0].driver.bind(addr);
        self.out.net.bind(addr, machine);
    }

    /// Gives a state machine's driver the cluster keys that encrypt traffic to other nodes.
    pub fn set_cluster_keys(&mut self, machine: MachineId, keys: &Keyring, cluster: &str) {
        let seed = self.seed.fork_at("wires", machine.0 as u64);
        self.machines[machine.0]
            .driver
            .update_transports(&mut |_| TransportFactory::of(keys, cluster, seed.clone()));
    }

    /// Changes the transport configuration of a state machine's driver.
    pub fn update_transports(
        &mut self,
        machine: MachineId,
        mut change: impl FnMut(TransportFactory) -> TransportFactory,
    ) {
        self.machines[machine.0].driver.update_transports(&mut change);
    }

    /// Enables TLS in a state machine's driver. The function `change` must add TLS to the driver's
    /// transport configuration.
    pub fn enable_tls(
        &mut self,
        machine: MachineId,
        change: impl Fn(TransportFactory) -> TransportFactory,
    ) {
        let mut rng = self.seed.fork_at("tls", machine.0 as u64).into_rng();
        let driver = &mut self.machines[machine.0].driver;
        driver.update_transports(&mut |transports| change(transports));
        driver.set_tls_rng(Rng::new(rng.next_u64()));
    }

    /// Sets the DNS records of a host name, replacing any previous addresses.
    pub fn name(&mut self, name: &str, ips: Vec<IpAddr>) {
        self.out.net.name(name, ips);
    }

    /// Sends a message to a state machine from outside the simulation.
    pub fn send<L: 'static>(&mut self, machine: MachineId, message: L) {
        let delivery = Delivery::Letter(Box::new(message), 0);
        self.out.events.add(self.now, Event::Deliver(machine, delivery));
    }

    /// Makes a state machine's driver pass a notice to it.
    pub fn notify(&mut self, machine: MachineId, notice: Notice) {
        self.out.events.add(self.now, Event::Deliver(machine, Delivery::Notice(notice)));
    }

    /// Gives a worker a fixed UDP port for an endpoint.
    pub fn open_udp_port(&mut self, worker: MachineId, address: SocketAddr, endpoint: &str) {
        self.out.net.bind(address, worker);
        let endpoint = endpoint.parse().expect("the name is valid");
        self.out.events.add(self.now, Event::Deliver(worker, Delivery::UdpPort(address, endpoint)));
    }

    /// Makes the packet loss of the case's `link` end with the faults.
    pub const fn end_loss_at_heal(&mut self) {
        self.out.net.end_loss_at_heal();
    }

    /// Starts capturing datagrams on the network.
    pub fn start_capture(&mut self) {
        self.out.net.start_capture();
    }

    /// Delivers a forged datagram to `to` with the source address `from`.
    pub fn inject(&mut self, from: SocketAddr, to: SocketAddr, bytes: &[u8]) {
        let datagram = Datagram { from, to, bytes: BytesMut::from(bytes), cause: 0 };
        self.out.events.add(self.now, Event::Datagram(datagram));
    }

    /// Crashes a process. Its host stays up and resets the process's connections.
    pub fn crash(&mut self, process: ProcessId) {
        self.end(process);
        self.out.net.crash(self.now, process, &mut self.out.events);
    }

    /// Cuts power to a host. Peers are not notified, and packets to the host are dropped. After a
    /// restart, the host responds to segments of its old connections with resets.
    pub fn power_off(&mut self, process: ProcessId) {
        self.end(process);
        self.processes[process.0].powered = false;
        self.out.net.power_off(self.now, process);
    }

    /// Restarts a process at the same address, crashing it first if it is still running. The caller
    /// must add its state machines and listeners again.
    pub fn restart(&mut self, process: ProcessId) {
        if self.processes[process.0].running {
            self.crash(process);
        }
        let found = &mut self.processes[process.0];
        found.restarts += 1;
        found.running = true;
        if !std::mem::replace(&mut found.powered, true) {
            found.boots += 1;
            let (member, instances) = (found.member, found.boots);
            self.out.net.power_on(process);
            self.processes[process.0].clock = self.clock(member, instances);
        }
    }

    /// Runs the simulation until time `until`, or until `enough` returns `true` after a turn.
    /// Returns whether `enough` stopped it.
    ///
    /// Panics if events keep occurring while time barely advances, which indicates a busy loop in a
    /// state machine.
    pub fn run(&mut self, until: Instant, mut enough: impl FnMut(&Self) -> bool) -> bool {
        let mut at_once = 0;
        let (mut since, mut within) = (self.now, 0_u64);
        while let Some(at) = self.out.events.next_at().filter(|at| *at <= until) {
            at_once = if at > self.now { 0 } else { at_once + 1 };
            assert!(at_once < 1_000_000, "busy loop: a million events at {at:?}");
            (since, within) = if at.since(since) > SECOND { (at, 0) } else { (since, within + 1) };
            assert!(
                within < EVENT_RATE_MAX,
                "busy loop: {EVENT_RATE_MAX} events within a second at {at:?}"
            );
            self.now = at;
            if let Some((_, event)) = self.out.events.pop() {
                self.handled += 1;
                if self.handle_event(event) && enough(self) {
                    return true;
                }
            }
        }
        self.now = until;
        false
    }

    /// Returns a state machine for modification between events, and schedules a turn for it.
    /// Intended for scripted actors.
    pub fn host_mut<H: Host + 'static>(&mut self, id: MachineId) -> &mut H {
        self.wake(id);
        let machine = self.machines[id.0].driver.any_mut().downcast_mut::<Driver<H>>();
        &mut machine.expect("the state machine has the requested type").host
    }

    fn clock(&self, member: Member, instances: u64) -> Clock {
        let mut rng = self.seed.fork(&member.name()).fork_at("clock", instances).into_rng();
        Clock::new(rng.below(OFFSET_NANOS), self.plan.drift(member))
    }

    /// Processes one event. Returns whether the event was a driver turn.
    fn handle_event(&mut self, event: Event) -> bool {
        let now = self.now;
        let Shared { net, events, .. } = &mut self.out;
        match event {
            Event::Turn(id) => {
                self.turn(id);
                return true;
            }
            Event::Alarm(id, at) => {
                let held = &mut self.machines[id.0];
                if held.alarm.take_if(|alarm| *alarm == at).is_some() {
                    match held.wanted {
                        // The deadline was postponed after this timer was set, so set a new timer
                        // instead of running the driver.
                        Some(later) if later > now => self.set_alarm(id, later),
                        Some(_) => self.wake(id),
                        None => {}
                    }
                }
            }
            Event::Arrive(socket) => match net.arrive(now, socket, events) {
                Landed::Nothing => {}
                Landed::Wake(id, conn) => self.deliver(id, Delivery::Wake(conn)),
                Landed::Accept(id, incoming) => self.deliver(id, Delivery::Incoming(incoming)),
            },
            Event::Wake(socket) => {
                if let Some((id, conn)) = net.owner(socket) {
                    self.deliver(id, Delivery::Wake(conn));
                }
            }
            Event::Retry(socket, since, wait) => net.retry(now, (socket, since, wait), events),
            Event::Keepalive(socket, asked) => net.check_keepalive(now, (socket, asked), events),
            Event::GiveUp(socket) => net.give_up(now, socket, events),
            Event::Dial(dialling) => {
                let dialled = net.try_dial(now, dialling, events);
                self.dialled(dialled);
            }
            Event::Syn(dialling) => net.receive_syn(now, dialling, events),
            Event::Refuse(dialling) => {
                let dialled = net.refuse(now, dialling);
                self.dialled(dialled);
            }
            Event::SynAck(dialling, link) => {
                let dialled = net.receive_syn_ack(now, dialling, link, events);
                self.dialled(dialled);
            }
            Event::Deliver(id, delivery) => self.deliver(id, delivery),
            Event::Datagram(datagram) => {
                if let Some(id) = net.bound(datagram.to) {
                    self.deliver(id, Delivery::Datagram(datagram));
                }
            }
            Event::Post { instance, to, message, cause } => {
                if self.processes[instance.process.0].restarts == instance.restarts
                    && let Some(id) = self.locations.get(&(instance.process, to))
                {
                    self.deliver(*id, Delivery::Letter(message, cause));
                }
            }
        }
        false
    }

    fn turn(&mut self, id: MachineId) {
        let held = &mut self.machines[id.0];
        held.turning = false;
        if !held.alive {
            return;
        }
        let TurnResult { next, inputs, bytes } = held.driver.turn(self.now, &mut self.out);
        let cost = self.processes[held.process.0].cpu.cost(self.now, inputs, bytes);
        held.busy = self.now + Duration::from_nanos(cost);
        if held.driver.is_done() {
            held.alive = false;
            return held.driver.end(self.now, &mut self.out);
        }
        held.wanted = next;
        match next {
            Some(at) if at <= self.now => self.wake(id),
            // Keep a timer that is already set for an earlier time. It is rescheduled when it
            // fires.
            Some(at) if held.alarm.is_none_or(|set| set > at) => self.set_alarm(id, at),
            Some(_) | None => {}
        }
    }

    fn set_alarm(&mut self, id: MachineId, at: Instant) {
        let held = &mut self.machines[id.0];
        held.alarm = Some(at);
        // Real timers can fire late, but never early.
        let late = held.rng.delay();
        self.out.events.add(at + late, Event::Alarm(id, at));
    }

    fn dialled(&mut self, dialled: Option<DialOutcome>) {
        if let Some(dialled) = dialled {
            let (DialOutcome::Connected { machine, .. } | DialOutcome::Unreachable { machine, .. }) =
                &dialled;
            self.deliver(*machine, Delivery::Dialled(dialled));
        }
    }

    fn deliver(&mut self, id: MachineId, delivery: Delivery) {
        if self.machines[id.0].alive {
            self.machines[id.0].driver.deliver(delivery);
            self.wake(id);
        }
    }

    /// Schedules a state machine's driver to run as soon as its previous turn has ended and its
    /// process is not paused.
    fn wake(&mut self, id: MachineId) {
        let held = &mut self.machines[id.0];
        if held.alive && !std::mem::replace(&mut held.turning, true) {
            let soon = self.now + held.rng.delay() + WAKE;
            let at = self.processes[held.process.0].cpu.resumes_at(soon.max(held.busy));
            self.out.events.add(at, Event::Turn(id));
        }
    }

    fn end(&mut self, process: ProcessId) {
        let found = &mut self.processes[process.0];
        found.running = false;
        for id in found.machines.drain(..) {
            let held = &mut self.machines[id.0];
            held.alive = false;
            held.driver.die();
        }
        self.locations.retain(|(other, _), _| *other != process);
    }
}

impl Rng {
    /// Returns a random scheduling latency for waking a thread.
    fn delay(&mut self) -> Duration {
        let most = *self.pick(&[0, 1_000, 30_000]);
        Duration::from_nanos(self.below(most + 1))
    }
}

/// Minimum scheduling latency for waking a thread.
const WAKE: Duration = Duration::from_nanos(100);
/// Maximum number of events per simulated second, used to detect busy loops. It exceeds what the
/// largest simulation needs.
const EVENT_RATE_MAX: u64 = 20_000_000;
const SECOND: Duration = Duration::from_secs(1);
/// Maximum initial reading of a monotonic clock, in nanoseconds.
const OFFSET_NANOS: u64 = 1_000_000_000_000_000;
