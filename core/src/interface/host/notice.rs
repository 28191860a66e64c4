//! Inputs from a driver that only some hosts need.

use super::Port;
use crate::basics::fault::TlsError;
use crate::basics::id::ConnId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::routing::EndpointId;

/// An optional input from the driver, which a host receives only if
/// [`Host::notice`](super::Host::notice) converts it to a message.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Notice {
    /// The driver has additional facts about a new connection. The connection's
    /// [`Input::Accepted`](super::Input::Accepted) follows immediately.
    Accepting {
        /// The new connection.
        conn: ConnId,
        /// The facts, of which at least one is set.
        info: Box<ConnectionInfo>,
    },
    /// The host's thread is saturated while another thread that accepts on the same ports has spare
    /// CPU time. The host should ask some peers to reconnect.
    Overloaded {
        /// The start of the latest load measurement. Connections that have been idle since then do
        /// not contribute to the load.
        since: Instant,
    },
    /// The TLS handshake of an accepted connection has failed. The host never sees the connection.
    HandshakeFailed(Box<HandshakeFailure>),
    /// The machine has woken from sleep, or its route to a server has changed. Connections may be
    /// dead without an error, and a server that was unreachable may be reachable now.
    NetworkChanged,
    /// The driver has opened or closed a public port, or has failed to listen for this reason.
    PortChanged(Box<super::port_change::PortChange>, Result<(), String>),
    /// A limit of the driver has refused or dropped something, for this endpoint if it is known.
    #[doc(hidden)]
    LimitReached(crate::interface::resource_limit::ResourceLimit, Option<EndpointId>),
}

/// A TLS handshake that failed on a listening port.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct HandshakeFailure {
    /// The port that accepted the connection.
    pub port: Port,
    /// The peer's address.
    pub peer: SocketAddr,
    /// The server name (SNI) that the peer asked for. It is untrusted input.
    pub server_name: Option<String>,
    /// Why the handshake failed.
    pub error: TlsError,
}

impl HandshakeFailure {
    /// Describes a failed handshake.
    pub const fn new(
        port: Port,
        peer: SocketAddr,
        server_name: Option<String>,
        error: TlsError,
    ) -> Self {
        Self { port, peer, server_name, error }
    }
}

/// Facts about an accepted connection that the driver learned from its first bytes.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
#[non_exhaustive]
pub struct ConnectionInfo {
    /// The address to which the client connected.
    pub local: Option<SocketAddr>,
    /// The server name (SNI) in the client's TLS handshake. It is untrusted input.
    pub server_name: Option<String>,
    /// Whether the driver has accepted a PostgreSQL `SSLRequest`, which the service has yet to
    /// receive.
    pub is_postgres: bool,
    /// The socket's peer, if it is a proxy that supplied the client's address.
    pub proxy: Option<SocketAddr>,
    /// The TCP endpoint to which the connection's bytes are forwarded without being parsed.
    pub endpoint: Option<EndpointId>,
    /// Whether the connection stands for a UDP flow to `endpoint`. Its bytes are then datagrams in
    /// the stream encoding of `spec/udp.md`.
    pub is_udp: bool,
}
