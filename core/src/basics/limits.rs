//! Resource limits and timeouts. `spec/limits.md` lists their defaults and configuration keys.

use core::time::Duration;

/// Limits on the resources that a peer can make a process use, and timeouts for waiting on peers.
///
/// All state machines in a process share one value through an `Arc`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Limits {
    /// Maximum size in bytes of a request or response head (start line and headers), and of a
    /// trailer section.
    pub head_bytes: usize,
    /// Maximum number of headers in an HTTP message. The same limit applies separately to its
    /// trailers.
    pub head_fields: usize,
    /// Maximum size in bytes of a chunk-size line, including extensions (RFC 9112, section 7.1.1).
    pub chunk_line_bytes: usize,
    /// High-water mark of a connection's write buffer, in bytes. Above it, only control frames and
    /// message heads are queued. A high-throughput tunnel may queue twice this much data.
    pub outbox_bytes: usize,
    /// Maximum payload size in bytes of an outgoing data frame.
    pub frame_bytes: usize,
    /// Maximum size in bytes of an outgoing WebSocket message. Incoming messages may be larger,
    /// because they are processed incrementally.
    pub message_bytes: usize,
    /// Maximum number of concurrent calls on a tunnel, in each direction. A link between nodes
    /// carries at most 1,024.
    pub streams: usize,
    /// Maximum number of concurrent requests on a client's HTTP/2 connection. `streams` applies
    /// instead if it is lower.
    pub client_streams: usize,
    /// Initial flow-control window of a stream, in bytes.
    pub window_bytes: usize,
    /// Maximum flow-control window of a stream, in bytes.
    pub window_bytes_max: usize,
    /// Maximum total by which the flow-control windows of a tunnel's streams exceed their initial
    /// size, in bytes.
    pub tunnel_bytes: usize,
    /// Maximum number of request body bytes that are buffered for a retry.
    pub replay_bytes: usize,
    /// Maximum number of bytes to read and discard after closing a WebSocket connection.
    pub linger_bytes: usize,
    /// Maximum number of connections per worker, across all ports.
    pub connections: usize,
    /// Maximum number of concurrent gossip sync requests from other nodes per worker. Each can use
    /// up to 1 MiB.
    pub sync_requests: usize,
    /// Maximum number of idle connections that an agent keeps open to one service.
    pub pool_idle: usize,
    /// Maximum number of concurrent registration attempts per agent worker, each counted from
    /// connecting until the first round trip. The default is well below a server's listen backlog.
    pub dials: usize,

    /// Maximum time to receive a request head, from its first byte or, for the first request, from
    /// the start of the connection.
    pub head_timeout: Duration,
    /// Maximum time to wait for the response head after forwarding the last request byte.
    pub response_timeout: Duration,
    /// Maximum time to wait for more of a request body, while no response data is sent either.
    pub body_timeout: Duration,
    /// Maximum time to wait for more of a response body. The default is longer than `body_timeout`,
    /// because event streams can be idle for minutes and the client can disconnect at any time.
    pub stall_timeout: Duration,
    /// Maximum time to wait for a client or service to read more data.
    pub write_timeout: Duration,
    /// Time that an HTTP/2 service may stay silent after a request before the agent probes the
    /// connection. The service then has the same amount of time to acknowledge the probe.
    pub silence_timeout: Duration,
    /// Maximum time to wait for a tunnel's peer to read more data. A value of 30 s or more can be
    /// extended for an agent's TCP connections and WebSockets.
    pub tunnel_write_timeout: Duration,
    /// Maximum time that a client connection may be idle between requests.
    pub idle_timeout: Duration,
    /// Time for which an agent keeps an idle connection to its service open.
    pub pool_timeout: Duration,
    /// Maximum time for the WebSocket handshake and the HELLO exchange, on both sides.
    pub handshake_timeout: Duration,
    /// Maximum time to connect to one address.
    pub dial_timeout: Duration,
    /// Time after which an agent's connection attempt no longer counts toward the limit on
    /// concurrent attempts (`dials`), so that an unresponsive server does not delay registration
    /// with responsive ones.
    pub slow_dial: Duration,
    /// Maximum time to establish a link to another node, from connecting until that node's HELLO
    /// frame arrives. Calls wait for the link during this time.
    pub link_timeout: Duration,
    /// Maximum time for another node's gossip sync request, from the request head to the end of the
    /// response. The default is longer than the requesting node waits.
    pub consult_timeout: Duration,
    /// Initial time for which a worker stops sending calls to a node after the link to it fails.
    /// The time doubles with each failure.
    pub avoid_min: Duration,
    /// Maximum time for which a worker stops sending calls to a node after link failures. A link
    /// that stays up this long resets the backoff.
    pub avoid_max: Duration,
    /// Maximum time to collect the data for an admin response from the node and its workers.
    pub status_timeout: Duration,
    /// Maximum time for an admin request that is forwarded to another node, including connecting.
    pub status_remote_timeout: Duration,
    /// Maximum time to wait for the peer to close a connection after the last data was sent to it.
    /// Also limits the WebSocket closing handshake.
    pub linger_timeout: Duration,
    /// Maximum time to read and discard the rest of a request after an early response, so that the
    /// client can finish sending and then read the response.
    pub discard_timeout: Duration,
    /// Maximum time to wait for more of the response after the client has half-closed its
    /// connection (sent FIN).
    pub half_close_timeout: Duration,
    /// Interval between pings. A peer that sends nothing for two intervals is considered lost.
    pub heartbeat: Duration,
    /// Initial bound of an agent's reconnect delay (exponential backoff with full jitter). The
    /// bound doubles with each failure.
    pub backoff_min: Duration,
    /// Maximum reconnect delay of an agent that is offline.
    pub backoff_max: Duration,
    /// Time that a tunnel must stay up before the agent resets its reconnect backoff.
    pub backoff_reset: Duration,
    /// Time for which an agent keeps serving its old tunnel after moving to another node, while the
    /// new route propagates through the cluster.
    pub leave_delay: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            head_bytes: 64 * 1024,
            head_fields: 1000,
            chunk_line_bytes: 1024,
            outbox_bytes: 256 * 1024,
            frame_bytes: 64 * 1024,
            message_bytes: 128 * 1024,
            streams: 16_384,
            client_streams: 1024,
            window_bytes: 64 * 1024,
            window_bytes_max: 16 * 1024 * 1024,
            tunnel_bytes: 256 * 1024 * 1024,
            replay_bytes: 64 * 1024,
            linger_bytes: 256 * 1024,
            connections: 65_536,
            sync_requests: 64,
            pool_idle: 1024,
            dials: 256,
            head_timeout: Duration::from_secs(10),
            response_timeout: Duration::from_mins(10),
            body_timeout: Duration::from_mins(5),
            stall_timeout: Duration::from_hours(1),
            write_timeout: Duration::from_mins(5),
            silence_timeout: Duration::from_secs(2),
            tunnel_write_timeout: Duration::from_secs(30),
            idle_timeout: Duration::from_mins(11),
            pool_timeout: Duration::from_secs(1),
            handshake_timeout: Duration::from_secs(10),
            dial_timeout: Duration::from_secs(5),
            slow_dial: Duration::from_secs(1),
            link_timeout: Duration::from_secs(1),
            consult_timeout: Duration::from_secs(10),
            avoid_min: Duration::from_secs(1),
            avoid_max: Duration::from_secs(8),
            status_timeout: Duration::from_secs(1),
            status_remote_timeout: Duration::from_secs(5),
            linger_timeout: Duration::from_secs(2),
            discard_timeout: Duration::from_mins(1),
            half_close_timeout: Duration::from_secs(1),
            heartbeat: Duration::from_secs(10),
            backoff_min: Duration::from_millis(100),
            backoff_max: Duration::from_secs(15),
            backoff_reset: Duration::from_secs(10),
            leave_delay: Duration::from_secs(5),
        }
    }
}
