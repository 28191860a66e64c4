//! Connection handling of the load balancer: relaying bytes and running readiness probes.

use super::{Backend, Balancer, CONNECT_TIMEOUT, CONNS_MAX, PROBE_READY, PROBE_REQUEST};
use pico_core::Outbox;
use pico_core::host::{App as _, Held, Port, Raw};
use pico_core::id::ConnId;

/// The role of a load balancer connection.
#[derive(Debug)]
pub enum Kind {
    /// An incoming connection accepted on `port`. `back` is the connection to the node that it is
    /// relayed to, and `tried` lists the nodes dialed so far, in order.
    Front { back: Option<ConnId>, port: Port, tried: Vec<usize> },
    /// A connection to a node, which relays the incoming connection `front`.
    Back { front: ConnId },
    /// A readiness probe of `node`. `answer` buffers the response until its status line is
    /// complete.
    Probe { node: usize, answer: Option<Vec<u8>> },
}

/// A timer of the load balancer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Key {
    /// The next readiness probe of the node with this index.
    Ask(usize),
    /// The connect timeout of a backend connection.
    Connect(ConnId),
}

impl Kind {
    /// Returns the paired connection to which this connection's bytes are relayed.
    pub(super) fn other(&self) -> Option<ConnId> {
        match self {
            Self::Front { back, .. } => *back,
            Self::Back { front } => Some(*front),
            Self::Probe { .. } => None,
        }
    }
}

impl Balancer {
    pub(super) fn accepted(&mut self, conn: ConnId, port: Port) {
        let full = self.io.conns.len() >= CONNS_MAX;
        let front = Kind::Front { back: None, port, tried: Vec::new() };
        self.io.accept(conn, Raw::default(), front);
        if full {
            self.drop_conn(conn, true);
        } else {
            self.dial(conn, Outbox::new());
        }
    }

    /// Dials a node for the incoming connection `front`, passing on the bytes already received from
    /// it. Resets `front` if no node is available.
    fn dial(&mut self, front: ConnId, buffered: Outbox) {
        let Some(Kind::Front { port, tried, .. }) = self.io.conns.get(front).map(|end| &end.own)
        else {
            return;
        };
        let (port, mut tried) = (*port, tried.clone());
        let chosen = self.choose(&tried).and_then(|at| {
            let Backend { proxy, upstream, admin } = self.nodes.get(at)?.backend;
            match port {
                Port::Proxy => Some((at, proxy)),
                Port::Upstream => Some((at, upstream)),
                Port::Admin => Some((at, admin)),
                // Gossip bypasses the load balancer, and the balancer has no redirect port.
                Port::Gossip | Port::Redirect => None,
            }
        });
        let Some((node, to)) = chosen else {
            self.drop_conn(front, true);
            return;
        };
        tried.push(node);
        let back = self.io.dial(to, Raw::new(buffered), Kind::Back { front });
        if let Some(end) = self.io.conns.get_mut(front) {
            end.own = Kind::Front { back: Some(back), port, tried };
        }
        self.io.timers.set(Key::Connect(back), self.io.clock.now() + CONNECT_TIMEOUT);
    }

    pub(super) fn connected(&mut self, conn: ConnId) {
        self.io.timers.clear(Key::Connect(conn));
        let Some(end) = self.io.conns.get_mut(conn) else { return };
        match end.own {
            Kind::Probe { .. } => end.machine.outbox.put(PROBE_REQUEST),
            Kind::Back { front } => {
                if self.io.conns.get(front).is_some_and(|front| front.ended) {
                    self.finish(conn);
                }
            }
            Kind::Front { .. } => {}
        }
    }

    /// Handles a connect attempt that failed or timed out.
    pub(super) fn unreachable(&mut self, conn: ConnId, late: bool) {
        let Some(end) = self.drop_conn(conn, late) else { return };
        match end.own {
            Kind::Probe { node, .. } => self.probe_ended(node, &end),
            Kind::Back { front } => self.dial(front, end.machine.outbox),
            Kind::Front { .. } => {}
        }
    }

    pub(super) fn received(&mut self, conn: ConnId, bytes: &[u8]) {
        let Some(end) = self.io.conns.get_mut(conn) else { return };
        match &mut end.own {
            Kind::Probe { node, answer: Some(answer) } => {
                // Buffer the probe's response only until the status line is complete, and ignore
                // the rest.
                answer.extend_from_slice(bytes);
                if answer.contains(&b'\n') {
                    let (node, ready) = (*node, answer.starts_with(PROBE_READY));
                    end.own = Kind::Probe { node, answer: None };
                    self.set_ready(node, ready);
                }
            }
            Kind::Front { back: Some(other), .. } | Kind::Back { front: other } => {
                let other = *other;
                if let Some(end) = self.io.conns.get_mut(other) {
                    end.machine.outbox.put(bytes);
                }
                self.tell(other);
            }
            Kind::Probe { answer: None, .. } | Kind::Front { back: None, .. } => {}
        }
    }

    /// Handles a completed write, which frees buffer space so that the paired connection can be
    /// read again.
    pub(super) fn sent(&mut self, conn: ConnId) {
        let other = self.io.conns.get(conn).and_then(|end| end.other());
        self.tell(conn);
        if let Some(other) = other {
            self.tell(other);
        }
        self.close_if_over(conn);
    }

    pub(super) fn eof(&mut self, conn: ConnId) {
        let Some(end) = self.io.conns.get(conn) else { return };
        match end.own {
            Kind::Probe { node, .. } => {
                self.finish(conn);
                if let Some(end) = self.drop_conn(conn, true) {
                    self.probe_ended(node, &end);
                }
            }
            Kind::Front { .. } | Kind::Back { .. } => {
                if let Some(other) = end.other() {
                    self.finish(other);
                }
                self.close_if_over(conn);
            }
        }
    }

    /// Closes both connections of a pair once each has received a FIN and flushed its outbox.
    fn close_if_over(&mut self, conn: ConnId) {
        let over = |end: &Held<Self>| end.ended && end.machine.outbox.is_empty() && end.is_open();
        let Some(end) = self.io.conns.get(conn).filter(|end| over(end)) else { return };
        let Some(other) = end.other() else { return };
        if self.io.conns.get(other).is_some_and(over) {
            self.drop_conn(conn, true);
            self.drop_conn(other, true);
        }
    }

    /// Handles a broken connection by also closing its paired connection.
    pub(super) fn lost(&mut self, conn: ConnId) {
        let Some(end) = self.drop_conn(conn, false) else { return };
        match end.own {
            Kind::Probe { node, .. } => self.probe_ended(node, &end),
            Kind::Front { back: Some(other), .. } | Kind::Back { front: other } => {
                self.drop_conn(other, true);
            }
            Kind::Front { back: None, .. } => {}
        }
    }

    /// Handles the end of a probe connection. If the probe got no response, the node is not ready.
    pub(super) fn probe_ended(&mut self, node: usize, kind: &Kind) {
        if let Some(node) = self.nodes.get_mut(node) {
            node.probe = None;
        }
        if matches!(kind, Kind::Probe { answer: Some(_), .. }) {
            self.set_ready(node, false);
        }
    }
}
