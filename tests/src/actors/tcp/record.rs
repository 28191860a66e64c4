//! The records that the two ends keep of each TCP connection.

use core::net::IpAddr;
use pico_core::Instant;
use pico_core::id::ConnId;

/// A connection whose ID has reached a service.
#[derive(Clone, Debug)]
pub struct TcpArrival {
    /// The connection's ID.
    pub id: u64,
    /// The service's ID for the socket.
    pub conn: ConnId,
    /// When the service accepted the connection, in simulation time.
    pub began: Instant,
}

/// How a connection ended at one of its ends. All times are simulation time.
#[derive(Clone, Debug)]
pub struct TcpRecord {
    /// The connection's ID.
    pub id: u64,
    /// This end's ID for the socket.
    pub conn: ConnId,
    /// A client's earlier connection attempts, which have failed.
    pub tried: Vec<ConnId>,
    /// How it ended.
    pub outcome: TcpOutcome,
    /// The address that a client connected to.
    pub to: Option<IpAddr>,
    /// The status of the node's HTTP response, if a client received one.
    pub status: Option<u16>,
    /// Whether the connection is known to have reached a service.
    pub is_established: bool,
    /// When the connection was opened.
    pub began: Instant,
    /// When the connection was established, or else when it ended.
    pub decided: Instant,
    /// When the connection ended.
    pub ended: Instant,
}

/// The ways in which a connection can end.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TcpOutcome {
    /// All bytes and a FIN arrived, and were sent.
    Complete,
    /// The node refused the connection, or could not be reached.
    Refused,
    /// The connection was reset or timed out.
    Broken,
    /// A byte was wrong, or a FIN arrived early.
    Wrong(String),
}
