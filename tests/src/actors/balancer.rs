//! The simulated load balancer in front of the nodes, with a log of its connections.

use super::record::ActorClock;
use core::net::SocketAddr;
use core::time::Duration;
use pico_core::host::{Action, Host, Input, Port, Transport};
use pico_core::id::ConnId;
use pico_core::{Instant, Machine, Outbox};
pub use pico_io::embed::load_balancer::Backend;
use pico_io::embed::load_balancer::Balancer as Inner;
use std::collections::BTreeMap;

/// A load balancer that records every connection it accepts.
#[derive(Debug)]
pub struct Balancer {
    inner: Inner,
    actor_clock: ActorClock,
    backends: Vec<Backend>,
    proxied_conns: Vec<ProxiedConn>,
    /// For each accepted connection, the index of its record in the connection log (`proxied_conns`).
    fronts: BTreeMap<ConnId, usize>,
    /// The transport (plain TCP or TLS) for readiness checks against the nodes.
    transport: Transport,
    now: Instant,
}

/// A record of one connection that the load balancer accepted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ProxiedConn {
    /// Address of the client or agent that connected.
    pub peer: SocketAddr,
    /// The port that accepted the connection.
    pub port: Port,
    /// When the connection was accepted, in simulation time.
    pub at: Instant,
    /// The load balancer's ID for the accepted connection.
    pub front: ConnId,
    /// The attempts to connect to a node for this connection, each as node index and connection ID.
    /// Only the last attempt can carry the traffic.
    pub dials: Vec<(usize, ConnId)>,
    /// Whether the last backend connection attempt succeeded.
    pub made: bool,
}

impl Balancer {
    /// Creates a load balancer for `backends`, whose readiness is initially unknown.
    pub fn new(actor_clock: ActorClock, backends: Vec<Backend>, retires_late: Duration) -> Self {
        let now = actor_clock.local();
        let inner = Inner::new(now, backends.clone(), retires_late);
        let (proxied_conns, fronts) = (Vec::new(), BTreeMap::new());
        Self {
            inner,
            actor_clock,
            backends,
            proxied_conns,
            fronts,
            transport: Transport::Plain,
            now,
        }
    }

    /// Sets the transport used for readiness checks.
    #[must_use]
    pub fn with_transport(self, transport: Transport) -> Self {
        Self { transport, ..self }
    }

    /// Returns all accepted connections, oldest first.
    pub fn proxied_conns(&self) -> &[ProxiedConn] {
        &self.proxied_conns
    }

    /// Returns whether the load balancer routes new connections to this node.
    pub fn uses(&self, node: usize) -> bool {
        self.inner.uses(node)
    }

    fn proxied(&mut self, back: ConnId) -> Option<&mut ProxiedConn> {
        let front = self.inner.front(back)?;
        self.proxied_conns.get_mut(*self.fronts.get(&front)?)
    }

    fn dialled(&mut self, back: ConnId, to: SocketAddr) {
        let port = self.proxied(back).map(|proxied| proxied.port);
        let is = |node: &Backend| match port {
            Some(Port::Proxy) => node.proxy == to,
            Some(Port::Upstream) => node.upstream == to,
            Some(Port::Admin) => node.admin == to,
            Some(Port::Gossip | Port::Redirect) | None => false,
        };
        let node = self.backends.iter().position(is);
        if let (Some(node), Some(proxied)) = (node, self.proxied(back)) {
            proxied.dials.push((node, back));
        }
    }
}

impl Machine for Balancer {
    type Input = Input<()>;
    type Action = Action<()>;

    fn handle(&mut self, now: Instant, input: Input<()>) {
        self.now = self.now.max(now);
        match &input {
            Input::Accepted { conn, port, peer } => {
                let (front, peer, port) = (*conn, *peer, *port);
                let at = self.actor_clock.read(self.now);
                self.fronts.insert(front, self.proxied_conns.len());
                let (dials, made) = (Vec::new(), false);
                self.proxied_conns.push(ProxiedConn { peer, port, at, front, dials, made });
            }
            Input::Connected { conn, .. } => {
                if let Some(proxied) = self.proxied(*conn) {
                    proxied.made = true;
                }
            }
            Input::Unreachable { .. }
            | Input::Received { .. }
            | Input::Negotiated { .. }
            | Input::Eof { .. }
            | Input::Truncated { .. }
            | Input::Expiring { .. }
            | Input::Sent { .. }
            | Input::Lost { .. }
            | Input::Unlistened(_)
            | Input::Resolved { .. }
            | Input::Datagram { .. }
            | Input::Wall(_)
            | Input::Letter(()) => {}
        }
        self.inner.handle(now, input);
    }

    fn tick(&mut self, now: Instant) {
        self.now = self.now.max(now);
        self.inner.tick(now);
    }

    fn poll(&mut self) -> Option<Action<()>> {
        let mut action = self.inner.poll()?;
        if let Action::Dial { conn, to, wire: transport } = &mut action {
            self.dialled(*conn, *to);
            // Only readiness checks use the configured transport. All other connections are
            // forwarded as raw TCP.
            if self.backends.iter().any(|node| node.admin == *to) {
                *transport = self.transport;
            }
        }
        Some(action)
    }

    fn deadline(&self) -> Option<Instant> {
        self.inner.deadline()
    }
}

impl Host for Balancer {
    type Letter = ();

    fn outbox(&self, conn: ConnId) -> Option<&Outbox> {
        self.inner.outbox(conn)
    }

    fn read_capacity(&self, conn: ConnId) -> usize {
        self.inner.read_capacity(conn)
    }
}
