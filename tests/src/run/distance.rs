//! Measures single-stream throughput over a high-latency link, with and without Pico.
//!
//! The client is in one zone and the service in another. The baseline connects them directly. The
//! second measurement uses a node next to the client and an agent next to the service, so that
//! either the tunnel or a node-to-node link crosses the zones.

use super::Run;
use super::boot::{NAME, PORTS, SERVICE};
use crate::case::{Case, Link, Load, Member, Role, Shape, Span};
use crate::kernel::{Location, MachineId, Trace};
use bytes::{Buf as _, BytesMut};
use core::net::SocketAddr;
use core::time::Duration;
use pico_core::host::{Action, Address, Host, Input, Interest, Port, Transport};
use pico_core::id::{ConnId, ConnIds, ConnMap, Side};
use pico_core::{Instant, Machine, Outbox};
use std::collections::VecDeque;

/// The parameters of a throughput measurement over a high-latency link.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Distance {
    /// The round-trip time between the zones.
    pub round_trip: Span,
    /// The link bandwidth in bytes per second.
    pub rate: u64,
    /// The TCP window: maximum bytes in flight or unread at the receiver.
    pub window: usize,
    /// Which side sends the body.
    pub sender: Sender,
    /// Whether the tunnel or a node-to-node link spans the high-latency path between the zones.
    pub by: By,
}

/// The side of a call that sends the body.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Sender {
    /// The client uploads a request body.
    Client,
    /// The service sends a response body.
    Service,
}

/// The connection that crosses the high-latency link.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum By {
    /// The tunnel between the agent and the entry node.
    Tunnel,
    /// The link between the node that the client connected to and the node that holds the tunnel.
    Link,
}

/// Bytes delivered in the same duration with and without Pico.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Throughput {
    /// Bytes delivered over a direct connection between client and service.
    pub alone: u64,
    /// Bytes delivered through Pico.
    pub through: u64,
}

impl Distance {
    /// Measures the bytes delivered in a period of length `lasts`, which starts after the stream
    /// has reached full speed.
    pub fn throughput(&self, lasts: Duration) -> Throughput {
        Throughput { alone: self.measure(true, lasts), through: self.measure(false, lasts) }
    }

    fn measure(&self, alone: bool, lasts: Duration) -> u64 {
        let mut run = Run::new(self.case(), Trace::default());
        let last = Member { role: Role::Node, at: run.case.shape.nodes - 1 };
        run.world.name(NAME, vec![last.ip()]);
        run.warm_up();
        let member = Member { role: Role::Service, at: FAR };
        let service_addr = SocketAddr::new(member.ip(), SERVICE);
        let service = run.add_end(member, End::new(ANSWER, self.sender == Sender::Service));
        run.world.listen(service_addr, Port::Proxy, vec![service]);
        let node = Member { role: Role::Node, at: 0 };
        let to = if alone { service_addr } else { SocketAddr::new(node.ip(), PORTS[0].1) };
        let request = match self.sender {
            Sender::Client => UPLOAD,
            Sender::Service => DOWNLOAD,
        };
        let end = End::new(request, self.sender == Sender::Client).dialling(to);
        let client = run.add_end(Member { role: Role::Client, at: 0 }, end);
        let receiver = match self.sender {
            Sender::Client => service,
            Sender::Service => client,
        };
        let received = |run: &Run| run.world.host::<End>(receiver).received;
        run.advance_unchecked(if alone { SETTLE_ALONE } else { SETTLE });
        let before = received(&run);
        run.advance_unchecked(lasts);
        received(&run) - before
    }

    /// Builds the simulation case for the measurement. The agent, service and node with index 1 are
    /// in the remote zone, away from the client. That agent and service serve endpoint 1.
    fn case(&self) -> Case {
        let nodes = match self.by {
            By::Tunnel => 1,
            By::Link => 2,
        };
        let (agents, endpoints, clients, zones) = (2, 2, 1, 2);
        let shape =
            Shape { nodes, agents, endpoints, clients, zones, workers: 1, ..Shape::default() };
        let link = Link {
            latency: Span::micros(100),
            jitter: Span::default(),
            zone_latency: Span(self.round_trip.0 / 2),
            rate: self.rate,
            window: self.window,
            ..Link::default()
        };
        let (warm_up, heal) = (Span::secs(20), Span::secs(3_600));
        let load = Load { requests: 0, late: 0, ..Load::default() };
        Case { shape, link, load, warm_up, heal, ..Case::default() }
    }
}

impl Run {
    fn add_end(&mut self, member: Member, end: End) -> MachineId {
        let process = self.world.process(member);
        let location = Location { process, address: Address::Node };
        self.world.add_machine(location, &format!("{}'s end", member.name()), |_, _| end)
    }

    fn advance_unchecked(&mut self, lasts: Duration) {
        let until = self.world.now() + lasts;
        self.world.run(until, |_| false);
    }
}

/// A minimal client or service. It sends an HTTP head, then endless zeros if it is the sender.
#[derive(Debug)]
struct End {
    head: &'static [u8],
    sends: bool,
    conns: ConnMap<(Outbox, Interest)>,
    /// Total bytes received on all connections.
    received: u64,
    actions: VecDeque<Action<()>>,
}

impl End {
    fn new(head: &'static [u8], sends: bool) -> Self {
        let (conns, actions) = (ConnMap::default(), VecDeque::new());
        Self { head, sends, conns, received: 0, actions }
    }

    fn dialling(mut self, to: SocketAddr) -> Self {
        let conn = ConnIds::new(Side::Dialed).issue();
        self.conns.insert(conn, Default::default());
        self.actions.push_back(Action::Dial { conn, to, wire: Transport::Plain });
        self
    }

    fn begin(&mut self, conn: ConnId) {
        if let Some((outbox, _)) = self.conns.get_mut(conn) {
            outbox.put(self.head);
        }
        self.talk(conn);
    }

    fn talk(&mut self, conn: ConnId) {
        let Some((outbox, interest)) = self.conns.get_mut(conn) else { return };
        while self.sends && outbox.len() < AHEAD {
            outbox.push(BytesMut::zeroed(PIECE));
        }
        interest.update(conn, Some(outbox), CAPACITY, &mut self.actions);
    }
}

impl Machine for End {
    type Input = Input<()>;
    type Action = Action<()>;

    fn handle(&mut self, _: Instant, input: Input<()>) {
        match input {
            Input::Accepted { conn, .. } => {
                self.conns.insert(conn, Default::default());
            }
            Input::Connected { conn, .. } => self.begin(conn),
            Input::Received { conn, bytes } => {
                let is_first = self.received == 0;
                self.received += bytes.len() as u64;
                // A service that sends the body starts its response when the first request bytes
                // arrive. A service that receives the body never responds, because the request
                // never ends.
                if is_first && self.sends {
                    self.begin(conn);
                }
            }
            Input::Sent { conn, count } => {
                if let Some((outbox, _)) = self.conns.get_mut(conn) {
                    outbox.advance(count);
                }
                self.talk(conn);
            }
            Input::Lost { conn, .. } | Input::Unreachable { conn, .. } => {
                self.conns.remove(conn);
            }
            Input::Negotiated { .. }
            | Input::Eof { .. }
            | Input::Truncated { .. }
            | Input::Expiring { .. }
            | Input::Unlistened(_)
            | Input::Resolved { .. }
            | Input::Datagram { .. }
            | Input::Wall(_)
            | Input::Letter(()) => {}
        }
    }

    fn tick(&mut self, _: Instant) {}

    fn poll(&mut self) -> Option<Action<()>> {
        self.actions.pop_front()
    }

    fn deadline(&self) -> Option<Instant> {
        None
    }
}

impl Host for End {
    type Letter = ();

    fn outbox(&self, conn: ConnId) -> Option<&Outbox> {
        self.conns.get(conn).map(|(outbox, _)| outbox)
    }

    fn room(&self, _: ConnId) -> usize {
        CAPACITY
    }
}

/// Index of the agent and service in the remote zone.
const FAR: usize = 1;
const DOWNLOAD: &[u8] = b"GET / HTTP/1.1\r\nhost: x\r\nx-pico-endpoint: endpoint-1\r\n\r\n";
const UPLOAD: &[u8] = b"PUT / HTTP/1.1\r\nhost: x\r\nx-pico-endpoint: endpoint-1\r\n\
                        content-length: 1000000000000\r\n\r\n";
const ANSWER: &[u8] = b"HTTP/1.1 200 OK\r\n\r\n";
/// Warm-up time for a stream through Pico. Its flow-control windows double each round trip, and
/// need this long to reach their maximum.
const SETTLE: Duration = Duration::from_millis(2_500);
/// Warm-up time for the direct connection. Its TCP window is fixed, so it only needs time to start
/// delivering data.
const SETTLE_ALONE: Duration = Duration::from_secs(1);
/// Number of bytes that the sender keeps queued in its send buffer.
const AHEAD: usize = 1024 * 1024;
const PIECE: usize = 64 * 1024;
const CAPACITY: usize = 64 * 1024;
