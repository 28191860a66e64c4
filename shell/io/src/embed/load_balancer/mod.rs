//! A minimal TCP load balancer with readiness checks.
//!
//! It stands in for the load balancer that an operator would put in front of a cluster. The local
//! cluster and the demo run it on real sockets, and the simulator runs it on simulated ones.

mod relay;
mod runner;

use crate::sys::thread::lock;
use pico_core::Instant;
use pico_core::host::{Action, App, Event, Held, Input, Io, Raw};
use pico_core::id::ConnId;
use relay::{Kind, TimerKey};
pub use runner::BalancerThread;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// A layer 4 load balancer that forwards connections to the nodes that are ready.
///
/// The balancer probes each node's `/ready` route once per second. After a node stops being ready,
/// it still receives new connections for the deregistration delay (`deregistration_delay`).
///
/// Connections are distributed round-robin. A failed connect is retried a few times, on another
/// node if possible, and then the incoming connection is reset. Any message stops the balancer.
#[derive(Debug)]
pub struct Balancer {
    nodes: Vec<Node>,
    deregistration_delay: Duration,
    /// The index of the next node in round-robin order.
    next_index: usize,
    /// The source of `nodes`, if the balancer does not probe them.
    directory: Option<BackendDirectory>,
    names_remote_clients: bool,
    io: Io<Self>,
}

/// The nodes that are ready, as maintained by the code that starts and stops them.
pub(crate) type BackendDirectory = Arc<Mutex<Vec<Option<Backend>>>>;

/// The listen addresses of a node behind the load balancer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Backend {
    /// The address of the proxy port, for clients.
    pub proxy: SocketAddr,
    /// The address of the upstream port, for agents.
    pub upstream: SocketAddr,
    /// The address of the admin port, for operators and readiness probes.
    pub admin: SocketAddr,
}

/// A backend node and its readiness state.
#[derive(Debug)]
struct Node {
    backend: Backend,
    ready: bool,
    /// The time until which the node still receives new connections even if it is not ready (the
    /// end of the deregistration delay).
    serve_until: Instant,
    probe: Option<ConnId>,
}

impl Balancer {
    /// Creates a load balancer for `backends`, each of which is unused until it passes a readiness
    /// probe. `retires_late` is the deregistration delay.
    pub fn new(now: Instant, backends: Vec<Backend>, retires_late: Duration) -> Self {
        let nodes = Vec::new();
        let io = Io::default();
        let mut balancer = Self {
            nodes,
            deregistration_delay: retires_late,
            next_index: 0,
            directory: None,
            names_remote_clients: false,
            io,
        };
        let now = balancer.io.clock.advance(now);
        for (at, backend) in backends.into_iter().enumerate() {
            balancer.nodes.push(Node { backend, ready: false, serve_until: now, probe: None });
            balancer.io.timers.set(TimerKey::Probe(at), now);
        }
        balancer
    }

    /// Makes the balancer send a PROXY protocol header for each client that is not on loopback.
    #[must_use]
    pub fn naming_remote_clients(self) -> Self {
        Self { names_remote_clients: true, ..self }
    }

    /// Creates a load balancer that uses the nodes in `directory`, without probing them.
    pub(crate) fn with_directory(now: Instant, directory: BackendDirectory) -> Self {
        Self { directory: Some(directory), ..Self::new(now, Vec::new(), Duration::ZERO) }
    }

    /// Returns whether the node with this zero-based index currently receives new connections.
    pub fn uses(&self, node: usize) -> bool {
        self.nodes.get(node).is_some_and(|node| node.is_in_rotation(self.io.clock.now()))
    }

    /// Returns the incoming connection for which the backend connection `back` was dialed.
    pub fn front(&self, back: ConnId) -> Option<ConnId> {
        if let Kind::Backend { front } = self.io.conns.get(back)?.own { Some(front) } else { None }
    }

    /// Starts a readiness probe of a node and schedules the next one.
    fn start_probe(&mut self, at: usize) {
        let now = self.io.clock.now();
        // If the previous probe is still unanswered, the node is not ready.
        let old = self.nodes.get(at).and_then(|node| node.probe);
        if let Some(end) = old.and_then(|old| self.drop_conn(old, true)) {
            self.on_probe_ended(at, &end);
        }
        let Some(node) = self.nodes.get_mut(at) else { return };
        let probe = Kind::Probe { node: at, response: Some(Vec::new()) };
        node.probe = Some(self.io.dial(node.backend.admin, Raw::default(), probe));
        self.io.timers.set(TimerKey::Probe(at), now + PROBE_INTERVAL);
    }

    /// Records the result of a readiness probe. An unanswered probe counts as not ready.
    fn set_ready(&mut self, at: usize, ready: bool) {
        let late = self.io.clock.now() + self.deregistration_delay;
        let Some(node) = self.nodes.get_mut(at) else { return };
        if node.ready && !ready {
            node.serve_until = late;
        }
        node.ready = ready;
    }

    /// Chooses the next node in round-robin order, preferring one that is not in `tried`, the nodes
    /// already dialed for this connection. A node is dialed a second time only if fewer than
    /// [`DIALS_MAX`] attempts have been made.
    fn choose_node(&mut self, tried: &[usize]) -> Option<usize> {
        if let Some(directory) = &self.directory {
            let ready =
                |&backend| Node { backend, ready: true, serve_until: Instant::ZERO, probe: None };
            let directory = lock(directory);
            self.nodes = directory.iter().flatten().map(ready).collect();
        }
        let count = self.nodes.len();
        let used = |at: &usize| self.uses(*at);
        let mut in_turn =
            (self.next_index..self.next_index + count).map(|at| at % count).filter(used);
        let again = in_turn.clone().next().filter(|_| tried.len() < DIALS_MAX);
        let chosen = in_turn.find(|at| !tried.contains(at)).or(again)?;
        self.next_index = chosen + 1;
        Some(chosen)
    }

    /// Removes a connection, and closes its socket if that is still open.
    fn drop_conn(&mut self, conn: ConnId, is_open: bool) -> Option<Held<Self>> {
        self.io.timers.clear(TimerKey::Connect(conn));
        if is_open { self.close(conn) } else { self.io.forget(conn) }
    }
}

impl Node {
    fn is_in_rotation(&self, now: Instant) -> bool {
        self.ready || now < self.serve_until
    }
}

impl App for Balancer {
    type Machine = Raw;
    type Own = Kind;
    type Key = TimerKey;
    type Letter = ();

    fn io(&self) -> &Io<Self> {
        &self.io
    }

    fn io_mut(&mut self) -> &mut Io<Self> {
        &mut self.io
    }

    fn react(&mut self, input: Input<()>) {
        if let Input::Accepted { conn, port, peer } = input {
            self.on_accepted(conn, port, peer);
        } else if let Input::Connected { conn, .. } = input {
            self.on_connected(conn);
        } else if let Input::Unreachable { conn, .. } = input {
            self.on_dial_failed(conn, false);
        } else if let Input::Letter(()) = input {
            self.io.actions.push_back(Action::Done);
        }
    }

    fn act(&mut self, conn: ConnId, event: Event) {
        match event {
            Event::Received(bytes) => self.on_received(conn, &bytes),
            Event::Sent(_) => self.on_sent(conn),
            Event::Eof | Event::Truncated => self.on_eof(conn),
            Event::Lost(_) => self.on_lost(conn),
        }
    }

    fn fire(&mut self, key: TimerKey) {
        match key {
            TimerKey::Probe(node) => self.start_probe(node),
            TimerKey::Connect(conn) => self.on_dial_failed(conn, true),
        }
    }

    /// Applies backpressure: the read capacity is the free space in the paired connection's outbox.
    fn room_for(&self, conn: ConnId) -> usize {
        let Some(end) = self.io.conns.get(conn) else { return 0 };
        let other = end.paired_conn().and_then(|other| self.io.conns.get(other));
        BUFFER_MAX.saturating_sub(other.map_or(0, |other| other.machine.outbox.len()))
    }
}

/// The interval between readiness probes of a node, which is also the probe timeout.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The timeout for connecting to a node.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The retry limit for one incoming connection. After this many connect attempts, the balancer
/// dials only nodes that it has not tried yet.
const DIALS_MAX: usize = 3;

/// Maximum number of bytes buffered in each direction of a relayed connection.
const BUFFER_MAX: usize = 64 * 1024;

/// Maximum number of connections, counting both sides and the probes. In practice the file
/// descriptor limit is reached first.
const CONNS_MAX: usize = 1 << 17;

/// The request of a readiness probe, for a node's admin port.
pub const PROBE_REQUEST: &[u8] = b"GET /ready HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n";
/// The start of the response if the node is ready.
pub const READY_RESPONSE_PREFIX: &[u8] = b"HTTP/1.1 200 ";
