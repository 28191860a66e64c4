//! The simulated driver, which connects one state machine to its simulated sockets.

use super::MachineId;
use super::clock::{Clock, WallClock};
use super::net::{Datagram, DialOutcome, Dialling, Incoming, Socket};
use super::rng::Rng;
use super::scheduled::Readiness;
use super::tap::Taps;
use super::turn::DriverTurn;
use super::udp::Udp;
use super::world::{ProcessInstance, Shared};
use crate::draw::Draw as _;
use crate::tls;
use core::any::Any;
use core::fmt::Debug;
use core::net::SocketAddr;
use pico_core::host::{Address, Fault, Host, Input, Notice, Port};
use pico_core::id::{ConnId, ConnIds, ConnMap, QueryId, Side};
use pico_core::node::ControlPlane;
use pico_core::{Instant, Outbox, UnixTime, drive};
use pico_io::driver::ready::Token;
use pico_io::driver::sockets::scheduler::{BURST_BYTES, ScheduleState, Scheduler};
use pico_io::transport::stream::{Channel, Origin, PendingHandshakes, TransportFactory};
use std::collections::{BTreeMap, VecDeque};

/// A state machine together with the driver state that holds its sockets.
pub(super) struct Driver<H: Host> {
    pub(super) host: H,
    sockets: Sockets<H::Letter>,
}

/// The driver's state, separate from the state machine so that a turn can borrow both.
pub(super) struct Sockets<L> {
    pub(super) id: MachineId,
    pub(super) instance: ProcessInstance,
    pub(super) name: String,
    pub(super) clock: Clock,
    pub(super) wall_clock: WallClock,
    pub(super) rng: Rng,
    pub(super) conns: ConnMap<Conn>,
    pub(super) ids: ConnIds,
    /// IDs of closed connections. They are released only in the driver's next turn, because the
    /// state machine may still refer to them in the current turn.
    freed: Vec<ConnId>,
    /// Ports to report as closed once their pending connections and handshakes are done.
    pub(super) closing: Vec<Port>,
    /// Established connections that wait to be accepted.
    pub(super) backlog: VecDeque<Incoming>,
    /// Whether the state machine held connections at the start of this turn.
    pub(super) is_holding: bool,
    /// Inputs that wait for delivery to the state machine, each with the number of the driver turn
    /// that caused it.
    pub(super) inbox: VecDeque<(Input<L>, u64)>,
    /// Connections that may be readable or writable.
    pub(super) ready: VecDeque<ConnId>,
    /// Delivery time of the last message sent to each mailbox, used to keep messages in order.
    pub(super) posted: BTreeMap<Address, Instant>,
    /// The address of the UDP socket, if the driver has one.
    pub(super) bound: Option<SocketAddr>,
    /// The datagrams in the receive buffer of the UDP socket.
    pub(super) datagrams: VecDeque<Datagram>,
    datagram_bytes: usize,
    pub(super) udp: Udp,
    pub(super) done: bool,
    /// The wall-clock time last reported to the state machine.
    pub(super) unix_time: Option<UnixTime>,
    /// The transport configuration (plain, TLS or cluster encryption) for new connections.
    pub(super) transports: TransportFactory,
    /// The RNG for TLS, if this driver uses TLS.
    pub(super) tls: Option<Rng>,
    pub(super) handshakes: PendingHandshakes,
    /// The production scheduler. Without it, the driver serves `ready` in a random order.
    pub(super) scheduler: Option<Scheduler<L>>,
    /// The taps on the connections of a node or an agent.
    pub(super) taps: Option<Taps>,
}

#[derive(Debug)]
pub(super) struct Conn {
    pub(super) channel: Channel,
    pub(super) line: Line,
    /// For tracing: the number of the sender's driver turn that wrote the most recently read data.
    pub(super) cause: u64,
    /// Whether the connection is in the driver's queue of connections that may be readable or
    /// writable.
    ready: bool,
    /// Whether the state machine has announced data to write with `Action::Write`.
    pub(super) writing: bool,
    pub(super) slot: ScheduleState,
    pub(super) readiness: Readiness,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Line {
    Dialling(Dialling),
    Open(Socket),
    /// A UDP flow, at a node or at an agent.
    Udp,
}

/// An event that the simulation delivers to a driver.
pub(super) enum Delivery {
    Dialled(DialOutcome),
    Incoming(Incoming),
    Resolved {
        ask: QueryId,
        result: Result<Vec<SocketAddr>, Fault>,
        cause: u64,
    },
    Letter(Box<dyn Any>, u64),
    Notice(Notice),
    Datagram(Datagram),
    /// A fixed UDP port to serve.
    UdpPort(SocketAddr, pico_core::routing::EndpointId),
    Wake(ConnId),
}

/// The result of one driver turn (one iteration of its event loop).
pub(super) struct TurnResult {
    /// When the driver must run again, or `None` if it only waits for events.
    pub(super) next: Option<Instant>,
    /// The inputs and bytes processed, which determine the turn's CPU time.
    pub(super) inputs: u64,
    pub(super) bytes: u64,
}

/// A driver with its state machine type erased.
pub(super) trait AnyDriver {
    /// Gives the driver a UDP socket bound to `addr`.
    fn bind(&mut self, addr: SocketAddr);
    /// Applies the function `change` to the driver's transport configuration.
    fn update_transports(&mut self, change: &mut dyn FnMut(TransportFactory) -> TransportFactory);
    /// Sets the RNG that the driver uses for TLS.
    fn set_tls_rng(&mut self, rng: Rng);
    fn deliver(&mut self, delivery: Delivery);
    fn turn(&mut self, now: Instant, out: &mut Shared) -> TurnResult;
    /// Closes all sockets after the state machine has finished.
    fn end(&mut self, now: Instant, out: &mut Shared);
    /// Discards all connections and pending inputs after the process has died.
    fn die(&mut self);
    fn connections(&self) -> usize;
    fn handshakes(&self) -> &PendingHandshakes;
    fn conns(&self) -> Vec<ConnId>;
    /// Returns the size in bytes of each connection's outbox.
    fn outbox_sizes(&self) -> Vec<usize>;
    fn is_done(&self) -> bool;
    fn any(&self) -> &dyn Any;
    fn any_mut(&mut self) -> &mut dyn Any;
}

impl<H: Host> Driver<H> {
    pub(super) fn new(
        host: H,
        id: MachineId,
        instance: ProcessInstance,
        name: &str,
        (clock, wall_clock): (Clock, WallClock),
        rng: Rng,
    ) -> Self {
        let sockets = Sockets {
            id,
            instance,
            name: name.to_owned(),
            clock,
            wall_clock,
            rng,
            conns: ConnMap::new(),
            ids: ConnIds::new(Side::Accepted),
            freed: Vec::new(),
            closing: Vec::new(),
            backlog: VecDeque::new(),
            is_holding: false,
            inbox: VecDeque::new(),
            ready: VecDeque::new(),
            posted: BTreeMap::new(),
            bound: None,
            datagrams: VecDeque::new(),
            datagram_bytes: 0,
            udp: Udp::default(),
            done: false,
            unix_time: None,
            transports: TransportFactory::plain(),
            tls: None,
            handshakes: PendingHandshakes::default(),
            scheduler: None,
            taps: None,
        };
        Self { host, sockets }
    }

    /// Makes the driver record the handshakes and calls that its state machine sends.
    pub(super) fn install_taps(&mut self) {
        self.sockets.taps = Some(Taps::default());
    }

    /// Makes the driver read and write in the production order. Some drivers get smaller bursts
    /// than in production, so that small bodies reach the same code.
    pub(super) fn use_production_order(&mut self) {
        let burst = *self.sockets.rng.pick(&[BURST_BYTES, 16 * 1024, 64]);
        self.sockets.scheduler = Some(Scheduler::new(burst));
    }
}

impl<H: Host + 'static> AnyDriver for Driver<H>
where
    H::Letter: Debug + 'static,
{
    fn bind(&mut self, addr: SocketAddr) {
        self.sockets.bound = Some(addr);
    }

    fn update_transports(&mut self, change: &mut dyn FnMut(TransportFactory) -> TransportFactory) {
        self.sockets.transports = change(self.sockets.transports.clone());
    }

    fn set_tls_rng(&mut self, rng: Rng) {
        self.sockets.tls = Some(rng);
    }

    fn deliver(&mut self, delivery: Delivery) {
        let sockets = &mut self.sockets;
        match delivery {
            Delivery::Dialled(DialOutcome::Connected { conn, socket, cause, .. }) => {
                if let Some(held) = sockets.conns.get_mut(conn) {
                    held.line = Line::Open(socket);
                    if let Some(scheduler) = &mut sockets.scheduler {
                        (held.cause, held.readiness.connected) = (cause, true);
                        return scheduler.wake(Token::Read(conn));
                    }
                    let event = held.channel.connected();
                    let input = held.channel.input(conn, event);
                    sockets.push(input, cause);
                    sockets.mark_ready(conn);
                }
            }
            Delivery::Dialled(DialOutcome::Unreachable { conn, fault, cause, .. }) => {
                if sockets.conns.remove(conn).is_some() {
                    sockets.taps.iter_mut().for_each(|taps| taps.close(conn));
                    sockets.push(Input::Unreachable { conn, fault }, cause);
                }
            }
            Delivery::Incoming(incoming) => {
                sockets.backlog.push_back(incoming);
                sockets.wake(Token::Accept(0));
            }
            Delivery::Resolved { ask, result, cause } => {
                sockets.push(Input::Resolved { ask, result }, cause);
            }
            Delivery::Letter(message, cause) => {
                let message =
                    message.downcast().expect("the message has the receiver's message type");
                sockets.push(Input::Letter(*message), cause);
            }
            Delivery::Notice(notice) => {
                if let Some(message) = self.host.notice(notice) {
                    sockets.push(Input::Letter(message), 0);
                }
            }
            Delivery::Datagram(datagram) if sockets.bound == Some(datagram.to) => {
                sockets.receive(datagram);
            }
            Delivery::Datagram(datagram) => sockets.udp.arrived.push(datagram),
            Delivery::UdpPort(address, endpoint) => {
                let tenant = endpoint.tenant_name().into();
                sockets.udp.open_port(address, endpoint, tenant, super::udp::SMALL_LIMITS);
            }
            Delivery::Wake(conn) => sockets.mark_ready(conn),
        }
    }

    fn turn(&mut self, now: Instant, out: &mut Shared) -> TurnResult {
        let sockets = &mut self.sockets;
        for conn in sockets.freed.drain(..) {
            sockets.ids.release(conn);
        }
        if let Some(rng) = &mut sockets.tls {
            tls::surround(rng.next_u64(), sockets.wall_clock.read(now));
        }
        sockets.scheduler.iter_mut().for_each(Scheduler::begin_turn);
        if core::mem::replace(&mut sockets.is_holding, self.host.holds_connections()) {
            sockets.wake(Token::Accept(0));
        }
        let clock = sockets.clock;
        let mut turn = DriverTurn::new(now, sockets, out);
        turn.drop_late_handshakes();
        turn.receive_flows(&self.host);
        let deadline = drive(&mut self.host, clock.local(now), &mut turn);
        turn.tap_unsent(&self.host);
        let has_changed_ports = turn.change_ports(&mut self.host);
        let (spent, inputs, bytes) = (turn.is_spent(), turn.inputs, turn.bytes);
        let control_plane = (&self.host as &dyn Any).downcast_ref::<ControlPlane>();
        if control_plane.is_some_and(|node| node.snapshot().registry.is_pending) {
            out.last_pending.insert(self.sockets.id, now);
        }
        // Run again immediately only if this turn reached its limit of socket inputs. Any other
        // work that `settle` left undone waits for an event, as in a real driver.
        let sockets = &mut self.sockets;
        let more = match &mut sockets.scheduler {
            Some(scheduler) => scheduler.end_turn(),
            None => spent && !(sockets.ready.is_empty() && sockets.datagrams.is_empty()),
        };
        let deadline = deadline.map(|at| clock.world(at).max(now));
        let deadline = deadline.into_iter().chain(sockets.handshakes.deadline()).min();
        let has_released = sockets.is_holding && !self.host.holds_connections();
        let next = if more || has_changed_ports || has_released { Some(now) } else { deadline };
        TurnResult { next, inputs, bytes }
    }

    fn end(&mut self, now: Instant, out: &mut Shared) {
        let (net, events) = (&mut out.net, &mut out.events);
        let cause = out.trace.turns();
        net.unlisten(self.sockets.id, None);
        for (id, conn) in self.sockets.conns.iter() {
            match conn.line {
                Line::Dialling(dialling) => net.cancel(now, dialling),
                Line::Udp => {}
                Line::Open(socket) if self.host.is_raw(id) => net.close(now, socket, cause, events),
                Line::Open(socket) => net.close_on_exit(now, socket, cause, events),
            }
        }
        for incoming in self.sockets.backlog.drain(..) {
            net.reject(now, incoming.socket, cause, events);
        }
    }

    fn die(&mut self) {
        let sockets = &mut self.sockets;
        sockets.done = true;
        sockets.inbox.clear();
        sockets.backlog.clear();
        sockets.conns = ConnMap::new();
    }

    fn connections(&self) -> usize {
        let is_reported = |held: &Conn| {
            held.channel.is_known() || matches!(held.channel.origin(), Origin::Dialled(_))
        };
        self.sockets.conns.iter().filter(|(_, held)| is_reported(held)).count()
    }

    fn handshakes(&self) -> &PendingHandshakes {
        &self.sockets.handshakes
    }

    fn conns(&self) -> Vec<ConnId> {
        self.sockets.conns.ids().collect()
    }

    fn outbox_sizes(&self) -> Vec<usize> {
        let waits = |conn| self.host.outbox(conn).map_or(0, Outbox::len);
        self.sockets.conns.ids().map(waits).collect()
    }

    fn is_done(&self) -> bool {
        self.sockets.done
    }

    fn any(&self) -> &dyn Any {
        self
    }

    fn any_mut(&mut self) -> &mut dyn Any {
        self
    }
}

impl Conn {
    pub(super) fn new(channel: Channel, line: Line) -> Self {
        let (slot, readiness) = (ScheduleState::default(), Readiness::default());
        Self { channel, line, cause: 0, ready: false, writing: false, slot, readiness }
    }
}

impl<L> Sockets<L> {
    /// Queues a connection that may have become readable or writable.
    pub(super) fn mark_ready(&mut self, conn: ConnId) {
        let Some(held) = self.conns.get_mut(conn) else { return };
        if let Some(scheduler) = &mut self.scheduler {
            held.readiness.wake(conn, scheduler);
        } else if !std::mem::replace(&mut held.ready, true) {
            self.ready.push_back(conn);
        }
    }

    /// Queues an event source in the production order. The random order polls all sources anyway.
    pub(super) fn wake(&mut self, token: Token) {
        self.scheduler.iter_mut().for_each(|scheduler| scheduler.wake(token));
    }

    /// Queues an input, with the number of the driver turn that caused it.
    pub(super) fn push(&mut self, input: Input<L>, cause: u64) {
        self.inbox.push_back((input, cause));
        self.wake(Token::Mailbox);
    }

    /// Queues an input that the state machine must receive before anything from a socket.
    pub(super) fn push_first(&mut self, input: Input<L>, cause: u64) {
        match &mut self.scheduler {
            Some(scheduler) => scheduler.push_input(input),
            None => self.inbox.push_back((input, cause)),
        }
    }

    /// Frees the capacity that a connection's handshake occupied.
    pub(super) fn end_handshake(&mut self, conn: ConnId) {
        self.handshakes.forget(conn);
        self.wake(Token::Accept(0));
    }

    /// Removes and returns the oldest connection that can be accepted now.
    ///
    /// As in the real drivers, connections wait while their port is held or at its handshake limit,
    /// unless the port is closing.
    pub(super) fn incoming(&mut self) -> Option<Incoming> {
        let may = |incoming: &Incoming| {
            let (port, handshakes) = (incoming.port, self.handshakes.count(incoming.port));
            let must_wait = self.is_holding && port.is_held_at_start()
                || self.transports.is_full(handshakes, self.conns.len());
            !must_wait || self.closing.contains(&port)
        };
        let at = self.backlog.iter().position(may)?;
        self.backlog.remove(at)
    }

    /// Removes and returns a port that is being closed and has no handshakes left in progress.
    pub(super) fn closed(&mut self) -> Option<Port> {
        let over = |port: &Port| self.handshakes.count(*port) == 0;
        let at = self.closing.iter().rposition(over)?;
        Some(self.closing.remove(at))
    }

    /// Removes the connection at index `at` from the ready queue.
    pub(super) fn clear_ready(&mut self, at: usize) {
        if let Some(conn) = self.ready.remove(at)
            && let Some(held) = self.conns.get_mut(conn)
        {
            held.ready = false;
        }
    }

    /// Adds a datagram to the UDP receive buffer, or drops it if the buffer is full.
    fn receive(&mut self, datagram: Datagram) {
        let held = self.datagram_bytes + datagram.bytes.len() + DATAGRAM_COST;
        if held <= SOCKET_MAX {
            self.datagram_bytes = held;
            self.datagrams.push_back(datagram);
            self.wake(Token::Datagram);
        }
    }

    /// Removes the oldest datagram from the UDP receive buffer.
    pub(super) fn take(&mut self) -> Option<Datagram> {
        let datagram = self.datagrams.pop_front()?;
        self.datagram_bytes -= datagram.bytes.len() + DATAGRAM_COST;
        Some(datagram)
    }

    /// Removes a connection. If the connection was accepted, the driver issued its ID and schedules
    /// that ID for release.
    pub(super) fn drop_conn(&mut self, conn: ConnId) -> Option<Conn> {
        let held = self.conns.remove(conn)?;
        if let Some(taps) = &mut self.taps {
            taps.close(conn);
        }
        if let Origin::Accepted(..) = held.channel.origin() {
            self.freed.push(conn);
        }
        if !held.channel.is_known() {
            self.end_handshake(conn);
        }
        Some(held)
    }
}

/// Size of the UDP receive buffer, in bytes.
const SOCKET_MAX: usize = 208 * 1024;
/// Bytes of the UDP receive buffer that each datagram occupies in addition to its payload.
const DATAGRAM_COST: usize = 768;
