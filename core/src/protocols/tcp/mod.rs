//! The parts of TCP endpoints that nodes, agents and clients share (`spec/tcp.md`).
//!
//! A connection is one call that uses the raw stream after an HTTP upgrade, so it needs no frames
//! of its own, and inherits routing, credit and failover. Drivers set a linger time of zero on its
//! socket until both directions have ended, so that even a killed process resets the connection.

pub(crate) mod call;
pub(crate) mod postgres;
mod stream;
mod websocket;

pub use stream::{Action, Stream};

use crate::basics::limits::Limits;
use core::time::Duration;

/// The path prefix at which a client opens a WebSocket to a TCP endpoint. The endpoint ID follows.
pub const PATH_PREFIX: &str = "/pico/v1/tcp/";

/// The subprotocol of a WebSocket that carries a TCP connection.
pub const SUBPROTOCOL: &str = "pico.tcp.v1";

/// The value of `x-pico-endpoint` in a client's handshake. It is not a valid ID, so a node without
/// TCP support rejects the handshake instead of passing it to the HTTP endpoint that `Host` names.
pub(crate) const ENDPOINT_HEADER_PLACEHOLDER: &str = "/tcp";

/// The end of the path at which an agent registers a TCP endpoint.
pub(crate) const REGISTRATION_SUFFIX: &str = "/tcp";

/// The same for a private TCP endpoint. A node that cannot keep it private rejects the path.
pub(crate) const PRIVATE_REGISTRATION_SUFFIX: &str = "/tcp/private";

/// The error code that an agent reports if its server predates TCP endpoints. No node sends it.
pub const UNSUPPORTED_ERROR_CODE: &str = "tcp_unsupported";

/// Returns the limits of a TCP endpoint's tunnel.
///
/// TCP connections last long and are mostly idle, so one tunnel carries as many as a worker can
/// accept.
pub(crate) fn tunnel_limits(limits: &Limits) -> Limits {
    let streams = limits.connections.min(STREAMS_MAX).max(limits.streams);
    Limits { streams, ..limits.clone() }
}

/// Returns how long the data that precedes a peer's reset may wait for a receiver that makes no
/// progress. Data that `has_ended` with a FIN waits longer, because its sender has closed normally.
pub(crate) const fn flush_timeout(limits: &Limits, has_ended: bool) -> Duration {
    if has_ended { limits.write_timeout } else { limits.linger_timeout }
}

/// The maximum number of calls on a TCP tunnel, however high the connection limit is.
const STREAMS_MAX: usize = 1 << 20;
