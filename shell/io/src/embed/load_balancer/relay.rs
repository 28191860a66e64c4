//! Connection handling of the load balancer: relaying bytes and running readiness probes.

use super::{Backend, Balancer, CONNECT_TIMEOUT, CONNS_MAX, PROBE_REQUEST, READY_RESPONSE_PREFIX};
use pico_core::Outbox;
use pico_core::host::{App as _, Held, Port, Raw};
use pico_core::id::ConnId;
use pico_core::internal::proxy_protocol::encode_v2;
use std::net::SocketAddr;

/// The role of a load balancer connection.
#[derive(Debug)]
pub enum Kind {
    /// An incoming connection accepted on `port`. `back` is the connection to the node that it is
    /// relayed to, and `tried` lists the nodes dialed so far, in order.
    Frontend { back: Option<ConnId>, port: Port, tried: Vec<usize> },
    /// A connection to a node, which relays the incoming connection `front`.
    Backend { front: ConnId },
    /// A readiness probe of `node`. `response` buffers the response until its status line is
    /// complete.
    Probe { node: usize, response: Option<Vec<u8>> },
}

/// A timer of the load balancer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum TimerKey {
    /// The next readiness probe of the node with this index.
    Probe(usize),
    /// The connect timeout of a backend connection.
    Connect(ConnId),
}

impl Kind {
    /// Returns the paired connection to which this connection's bytes are relayed.
    pub(super) fn paired_conn(&self) -> Option<ConnId> {
        match self {
            Self::Frontend { back, .. } => *back,
            Self::Backend { front } => Some(*front),
            Self::Probe { .. } => None,
        }
    }
}

impl Balancer {
    pub(super) fn on_accepted(&mut self, conn: ConnId, port: Port, peer: SocketAddr) {
        let full = self.io.conns.len() >= CONNS_MAX;
        let front = Kind::Frontend { back: None, port, tried: Vec::new() };
        self.io.accept(conn, Raw::default(), front);
        if full {
            self.drop_conn(conn, true);
            return;
        }
        let mut header = Outbox::new();
        let is_remote = !peer.ip().to_canonical().is_loopback();
        if self.names_remote_clients && port == Port::Proxy && is_remote {
            // The nodes ignore the destination.
            header.put(&encode_v2(peer, SocketAddr::new(peer.ip(), 0)));
        }
        self.dial(conn, header);
    }

    /// Dials a node for the incoming connection `front`, passing on the bytes already received from
    /// it. Resets `front` if no node is available.
    fn dial(&mut self, front: ConnId, buffered: Outbox) {
        let Some(Kind::Frontend { port, tried, .. }) = self.io.conns.get(front).map(|end| &end.own)
        else {
            return;
        };
        let port = *port;
        let mut tried = tried.clone();
        let chosen = self.choose_node(&tried).and_then(|at| {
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
        let back = self.io.dial(to, Raw::new(buffered), Kind::Backend { front });
        if let Some(end) = self.io.conns.get_mut(front) {
            end.own = Kind::Frontend { back: Some(back), port, tried };
        }
        self.io.timers.set(TimerKey::Connect(back), self.io.clock.now() + CONNECT_TIMEOUT);
    }

    pub(super) fn on_connected(&mut self, conn: ConnId) {
        self.io.timers.clear(TimerKey::Connect(conn));
        let Some(end) = self.io.conns.get_mut(conn) else { return };
        match end.own {
            Kind::Probe { .. } => end.machine.outbox.put(PROBE_REQUEST),
            Kind::Backend { front } => {
                if self.io.conns.get(front).is_some_and(|front| front.ended) {
                    self.finish(conn);
                }
            }
            Kind::Frontend { .. } => {}
        }
    }

    /// Handles a connect attempt that failed or timed out.
    pub(super) fn on_dial_failed(&mut self, conn: ConnId, late: bool) {
        let Some(end) = self.drop_conn(conn, late) else { return };
        match end.own {
            Kind::Probe { node, .. } => self.on_probe_ended(node, &end),
            Kind::Backend { front } => self.dial(front, end.machine.outbox),
            Kind::Frontend { .. } => {}
        }
    }

    pub(super) fn on_received(&mut self, conn: ConnId, bytes: &[u8]) {
        let Some(end) = self.io.conns.get_mut(conn) else { return };
        match &mut end.own {
            Kind::Probe { node, response: Some(answer) } => {
                // Buffer the probe's response only until the status line is complete, and ignore
                // the rest.
                answer.extend_from_slice(bytes);
                if answer.contains(&b'\n') {
                    let node = *node;
                    let ready = answer.starts_with(READY_RESPONSE_PREFIX);
                    end.own = Kind::Probe { node, response: None };
                    self.set_ready(node, ready);
                }
            }
            Kind::Frontend { back: Some(other), .. } | Kind::Backend { front: other } => {
                let other = *other;
                if let Some(end) = self.io.conns.get_mut(other) {
                    end.machine.outbox.put(bytes);
                }
                self.tell(other);
            }
            Kind::Probe { response: None, .. } | Kind::Frontend { back: None, .. } => {}
        }
    }

    /// Handles a completed write, which frees buffer space so that the paired connection can be
    /// read again.
    pub(super) fn on_sent(&mut self, conn: ConnId) {
        let other = self.io.conns.get(conn).and_then(|end| end.paired_conn());
        self.tell(conn);
        if let Some(other) = other {
            self.tell(other);
        }
        self.close_if_finished(conn);
    }

    pub(super) fn on_eof(&mut self, conn: ConnId) {
        let Some(end) = self.io.conns.get(conn) else { return };
        match end.own {
            Kind::Probe { node, .. } => {
                self.finish(conn);
                if let Some(end) = self.drop_conn(conn, true) {
                    self.on_probe_ended(node, &end);
                }
            }
            Kind::Frontend { .. } | Kind::Backend { .. } => {
                if let Some(other) = end.paired_conn() {
                    self.finish(other);
                }
                self.close_if_finished(conn);
            }
        }
    }

    /// Closes both connections of a pair once each has received a FIN and flushed its outbox.
    fn close_if_finished(&mut self, conn: ConnId) {
        let over = |end: &Held<Self>| end.ended && end.machine.outbox.is_empty() && end.is_open();
        let Some(end) = self.io.conns.get(conn).filter(|end| over(end)) else { return };
        let Some(other) = end.paired_conn() else { return };
        if self.io.conns.get(other).is_some_and(over) {
            self.drop_conn(conn, true);
            self.drop_conn(other, true);
        }
    }

    /// Handles a broken connection by also closing its paired connection.
    pub(super) fn on_lost(&mut self, conn: ConnId) {
        let Some(end) = self.drop_conn(conn, false) else { return };
        match end.own {
            Kind::Probe { node, .. } => self.on_probe_ended(node, &end),
            Kind::Frontend { back: Some(other), .. } | Kind::Backend { front: other } => {
                self.drop_conn(other, true);
            }
            Kind::Frontend { back: None, .. } => {}
        }
    }

    /// Handles the end of a probe connection. If the probe got no response, the node is not ready.
    pub(super) fn on_probe_ended(&mut self, node: usize, kind: &Kind) {
        if let Some(node) = self.nodes.get_mut(node) {
            node.probe = None;
        }
        if matches!(kind, Kind::Probe { response: Some(_), .. }) {
            self.set_ready(node, false);
        }
    }
}
