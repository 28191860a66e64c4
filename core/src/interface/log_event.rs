//! Structured events that state machines emit for logs and the terminal. The driver formats them as
//! text or JSON.

pub use crate::basics::fault::{AuthSchemes, ProxyError, TlsError};

use crate::basics::fault::Fault;
use crate::basics::port::Port;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::protocols::http1::Defect;
use crate::routing::Target;

/// An event that is reported to an operator or user, such as a completed request or a lost tunnel.
#[derive(Clone, PartialEq, Debug)]
pub enum LogEvent {
    /// A request completed or failed.
    Request(Request),
    /// An agent registered a tunnel for an endpoint with this node.
    Registered {
        /// The endpoint ID.
        endpoint: String,
        /// The remote address of the tunnel.
        peer: SocketAddr,
    },
    /// Like [`Registered`](Self::Registered), for an agent whose token has a subject.
    RegisteredBy {
        /// The endpoint ID.
        endpoint: String,
        /// The remote address of the tunnel.
        peer: SocketAddr,
        /// The token's subject.
        subject: String,
    },
    /// An agent's tunnel was unregistered from this node.
    Unregistered {
        /// The endpoint ID.
        endpoint: String,
        /// Why the tunnel was unregistered.
        reason: Reason,
    },
    /// A connection was rejected before it opened a tunnel or started a request.
    Refused {
        /// The port that the peer connected to.
        port: Port,
        /// The peer's address.
        peer: SocketAddr,
        /// Why the peer was rejected.
        reason: Reason,
        /// The number of rejections with this port and reason, from any peer, that were suppressed
        /// since the last report.
        suppressed: u64,
    },
    /// The node rejected an agent's request to serve a specific endpoint.
    AgentRefused {
        /// The endpoint ID.
        endpoint: String,
        /// The subject of the agent's token, or empty if unknown.
        subject: String,
        /// The agent's address.
        peer: SocketAddr,
        /// Why the agent was rejected.
        reason: Reason,
        /// The number of rejections with this reason on the upstream port, from any peer, that were
        /// suppressed since the last report.
        suppressed: u64,
    },
    /// An endpoint's access rule denied a client request.
    Denied {
        /// The endpoint ID.
        endpoint: String,
        /// The rule's endpoint pattern, as configured.
        rule: String,
        /// The client's IP address, or the address of the proxy in front of the node if that proxy
        /// does not forward the client's.
        client: IpAddr,
        /// Why the request was denied.
        reason: Reason,
        /// The number of denials with this rule and reason that were suppressed since the last
        /// report.
        suppressed: u64,
    },
    /// An agent's endpoint is online: a tunnel has completed its first ping round trip.
    Online {
        /// The endpoint ID.
        endpoint: String,
        /// The service behind the endpoint. One endpoint can have several services.
        service: String,
        /// The name of the node at the other end of the tunnel.
        node: String,
        /// The tunnel's round-trip time.
        rtt: Duration,
    },
    /// An agent is replacing a tunnel, because the node asked it to reconnect elsewhere or the
    /// tunnel's encryption keys are near their usage limit. The old tunnel keeps serving until the
    /// new one is online.
    Moving {
        /// The endpoint ID.
        endpoint: String,
        /// The service behind the endpoint.
        service: String,
        /// The name of the node that the agent is leaving.
        node: String,
    },
    /// An agent's endpoint is offline, and the agent will reconnect.
    Offline {
        /// The endpoint ID.
        endpoint: String,
        /// The service behind the endpoint.
        service: String,
        /// The address that was dialed, or the host name that failed to resolve. With a proxy, the
        /// server's name followed by the proxy's address.
        server: String,
        /// The cause of the failure.
        why: DisconnectReason,
        /// The delay before the next connection attempt.
        retry: Duration,
    },
    /// An agent opened an additional tunnel, to another node, for an endpoint that is already
    /// online.
    TunnelUp {
        /// The endpoint ID.
        endpoint: String,
        /// The service behind the endpoint.
        service: String,
        /// The name of the node at the other end of the tunnel.
        node: String,
        /// The tunnel's round-trip time.
        rtt: Duration,
    },
    /// One of an agent's tunnels was lost or could not be opened, but another tunnel keeps the
    /// endpoint online.
    TunnelDown {
        /// The endpoint ID.
        endpoint: String,
        /// The service behind the endpoint.
        service: String,
        /// The name of the tunnel's node, or empty if the tunnel has not been up since the last
        /// report.
        node: String,
        /// The address that was dialed, or the host name that failed to resolve. With a proxy, the
        /// server's name followed by the proxy's address.
        server: String,
        /// The cause of the failure.
        why: DisconnectReason,
        /// The delay before the next connection attempt.
        retry: Duration,
    },
    /// The node sent the public URLs of an agent's online endpoint.
    PublicUrls {
        /// The endpoint ID.
        endpoint: String,
        /// The service behind the endpoint.
        service: String,
        /// All public URLs of the endpoint. They contain only visible ASCII characters.
        urls: Vec<String>,
    },
    /// The server permanently rejected an agent's endpoint. The agent does not retry.
    Rejected {
        /// The endpoint ID.
        endpoint: String,
        /// The service behind the endpoint.
        service: String,
        /// The HTTP status code of the rejection.
        status: u16,
        /// The stable error code in the response, or empty if there was none.
        code: String,
    },
    /// The agent cannot connect to the local service.
    ServiceUnreachable {
        /// The endpoint ID.
        endpoint: String,
        /// The service's address, as configured.
        service: String,
        /// The connection error.
        fault: Fault,
    },
    /// The local service sent an invalid response.
    BadResponse {
        /// The endpoint ID.
        endpoint: String,
        /// The service's address, as configured.
        service: String,
        /// What is wrong with the response, and where.
        defect: Defect,
    },
    /// A quota or rate limit of this node was exceeded.
    Exceeded {
        /// The configuration key of the quota.
        quota: &'static str,
        /// The address, token subject or endpoint that exceeded the quota.
        owner: String,
        /// The number of times that this quota was exceeded without being logged since the last
        /// report.
        suppressed: u64,
    },
    /// An operator revoked tokens or tunnels.
    Revoked {
        /// The kind of revocation: `token`, `subject`, `endpoint` or `tunnels`.
        what: &'static str,
        /// The token ID, subject or endpoint that was revoked.
        name: String,
    },
    /// Another node was discovered in the cluster.
    NodeFound {
        /// The other node's name.
        node: String,
        /// The other node's gossip address.
        addr: SocketAddr,
    },
    /// Another node is no longer a member of the cluster.
    NodeGone {
        /// The other node's name.
        node: String,
        /// Whether the node failed, left or restarted.
        why: Departure,
    },
    /// The node has seed addresses but has found no other node. Reported repeatedly, once per seed.
    Alone {
        /// The seed address, as configured.
        seed: String,
        /// Why no node was found at the seed address.
        why: JoinError,
    },
    /// The node failed to join a cluster in time and is exiting, as configured.
    #[doc(alias = "JoinFailed")]
    Deserted,
    /// A worker established a link to another node.
    LinkUp {
        /// The other node's name.
        node: String,
        /// Whether the link was previously reported as down.
        again: bool,
    },
    /// A worker's link to another node is down. Reported once per outage, regardless of how many
    /// reconnection attempts fail.
    LinkDown {
        /// The other node's name.
        node: String,
        /// Why the link failed or could not be established, or `None` if either node closed it
        /// deliberately.
        why: Option<DisconnectReason>,
    },
    /// The node joined its cluster, or stopped waiting to join.
    Joined {
        /// The number of known nodes, including this one.
        nodes: usize,
        /// Whether this node has received the complete endpoint lists of the other nodes.
        complete: bool,
    },
    /// This node holds more than its share of the cluster's tunnels and is asking some agents to
    /// reconnect elsewhere.
    Rebalancing {
        /// The approximate number of tunnels that this node holds.
        held: u64,
        /// This node's fair share of the tunnels.
        share: u64,
    },
    /// Another process has the same node ID, so this node is exiting.
    #[doc(alias = "DuplicateNodeId")]
    Namesake {
        /// The address of the other process.
        peer: SocketAddr,
    },
    /// An agent of this node serves an endpoint to which no client is admitted.
    EndpointClosed {
        /// The endpoint.
        endpoint: crate::routing::EndpointId,
        /// Whether the cause is that the endpoint is neither protected nor declared public.
        is_undeclared: bool,
    },
    /// Another node is older than 0.1.6, and is not admitted to the cluster.
    OutdatedNodeRefused {
        /// The node's name.
        node: String,
        /// The node's gossip address.
        addr: SocketAddr,
    },
    /// A peer failed authentication with the cluster keys.
    Untrusted {
        /// The peer's address, which may be spoofed.
        peer: SocketAddr,
        /// How the authentication failed.
        why: HandshakeError,
        /// The number of cluster key authentication failures, from any peer, that were not logged
        /// since the last report.
        suppressed: u64,
    },
    /// The TLS handshake or session on an inbound connection failed.
    TlsFailed {
        /// The port that the peer connected to.
        port: Port,
        /// The peer's address.
        peer: SocketAddr,
        /// The TLS error.
        why: TlsError,
        /// The number of TLS failures, on any port, that were suppressed since the last report.
        suppressed: u64,
    },
    /// A graceful shutdown has started.
    Draining {
        /// The number of calls in flight.
        calls: usize,
    },
    /// The graceful shutdown has finished.
    Drained {
        /// The number of calls that were aborted because they did not finish within the grace
        /// period.
        cut: usize,
    },
}

/// Why a node is no longer a member of the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Departure {
    /// The failure detector declared the node dead.
    Dead,
    /// The node announced that it was leaving.
    Left,
    /// The node restarted and has rejoined as a new instance.
    Restarted,
}

/// Why no other node was found at a seed address.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum JoinError {
    /// The DNS lookup failed.
    #[error("DNS lookup failed: {0}")]
    Name(Fault),
    /// The address did not respond.
    #[error("no response from this address: {0}{hint}", hint = timeout_hint(*.0))]
    Silent(Fault),
    /// The seed address belongs to a node of another cluster. The field holds that cluster's name.
    #[error("this address belongs to another cluster, with cluster.name {0:?}")]
    Stranger(String),
    /// The address responded, but not as a node of this cluster.
    #[error(
        "the peer is not a node of this cluster; check that this is its cluster port \
         (8004 by default), and that cluster.keys and cluster.name match"
    )]
    Other,
    /// The seed address belongs to a node that is too old to be a member.
    #[error("the node at this address is older than 0.1.6; upgrade it to 0.1.6 first")]
    Outdated,
    /// The seed address is this node's own address.
    #[error("this is the node's own address")]
    Oneself,
}

/// Returns troubleshooting advice for a timeout. A node with cluster keys silently ignores nodes
/// without them, so a key mismatch looks like a wrong address.
fn timeout_hint(fault: Fault) -> &'static str {
    let silent = fault == Fault::TimedOut;
    if silent { "; check the address, and that both nodes have the same cluster.keys" } else { "" }
}

/// A handshake or decryption error, which usually shows that a peer does not have the cluster keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum HandshakeError {
    /// A datagram failed to decrypt.
    #[error("cannot decrypt the peer's datagram; check that cluster.keys and cluster.name match")]
    Datagram,
    /// The peer sent plaintext instead of an encrypted message.
    #[error(
        "the peer sent unencrypted data; check the port, and that the peer has cluster.keys set"
    )]
    Clear,
    /// The peer's first handshake message failed to decrypt.
    #[error("cannot decrypt the peer's handshake; check that cluster.keys and cluster.name match")]
    Key,
    /// The handshake timed out.
    #[error("the handshake timed out")]
    Late,
    /// The peer closed the connection during the handshake.
    #[error(
        "the peer aborted the handshake, for example because a node was paused or overloaded; \
         if this repeats, check the port, and that cluster.keys and cluster.name match"
    )]
    Cut,
    /// Data received after the handshake failed to decrypt.
    #[error("the peer's data was modified in transit")]
    Forged,
    /// TLS failed. This error is unrelated to the cluster keys.
    #[error("{0}")]
    Tls(TlsError),
    /// The proxy did not establish a connection to the destination.
    #[error("{0}")]
    Proxy(ProxyError),
}

/// The cause of a tunnel or link failure.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DisconnectReason {
    /// An I/O error occurred on the socket.
    Fault(Fault),
    /// The protocol closed the connection for this reason.
    Reason(Reason),
    /// The peer rejected the WebSocket handshake with this HTTP status code.
    Status(u16),
}

/// The timeout of the DNS lookup of the server. [`DisconnectReason`] cannot gain variants, so an agent
/// with `report_gateways` reports the stages of a timeout as reasons that it has no other use for.
#[doc(hidden)]
pub const LOOKUP_TIMEOUT: DisconnectReason = DisconnectReason::Reason(Reason::UnknownNode);
/// A timeout after the TCP connection, in the handshake of TLS or with a proxy.
#[doc(hidden)]
pub const TLS_TIMEOUT: DisconnectReason = DisconnectReason::Reason(Reason::NodeUnreachable);
/// The timeout of the WebSocket handshake.
#[doc(hidden)]
pub const HANDSHAKE_TIMEOUT: DisconnectReason = DisconnectReason::Reason(Reason::NodeTimeout);

/// The access log record of a finished request.
#[derive(Clone, PartialEq, Debug)]
pub struct Request {
    /// The request ID.
    pub id: String,
    /// The endpoint ID, or empty if the request named no endpoint.
    pub endpoint: String,
    /// The client's IP address, as far as the entry node can determine it.
    pub client: Option<IpAddr>,
    /// The user who has logged in, or on a node also the subject of the client's token.
    pub subject: Option<String>,
    /// The HTTP method.
    pub method: String,
    /// The request path, without the query string.
    pub path: String,
    /// Whether the client used HTTP/2. On an agent, whether the request to the service used HTTP/2.
    pub http2: bool,
    /// The status code sent to the client, or 0 if no response was sent.
    pub status: u16,
    /// Why the request failed, or `None` if it succeeded.
    pub reason: Option<Reason>,
    /// The access rule or quota that rejected the request, if any.
    pub refused_by: Option<String>,
    /// The number of body bytes received from the client.
    pub bytes_in: u64,
    /// The number of body bytes sent to the client.
    pub bytes_out: u64,
    /// The time from the end of the request headers to the response headers. `None` if there was no
    /// response, and always on an agent.
    pub first: Option<Duration>,
    /// The time from the end of the request headers to the end of the response.
    pub took: Duration,
    /// Where the last attempt sent the request: to a tunnel on this node, or to another node.
    /// Always `None` on an agent.
    pub upstream: Option<Target>,
    /// The name of the node to which the request was forwarded, if it was forwarded and that node
    /// is still known.
    pub node: Option<String>,
}

/// Returns a text that names a rule and one of its keys. [`Request`] cannot gain a field for the
/// key, so `refused_by` carries this text to the programs that have set `log_refused_keys`.
pub(crate) fn describe_refusal(rule: &str, key: &str) -> String {
    [rule, key].join(KEY_SEPARATOR)
}

/// Splits [`Request::refused_by`] into the rule or quota, and the key of the rule.
#[doc(hidden)]
pub fn split_refusal(refused_by: Option<&str>) -> (Option<&str>, Option<&str>) {
    match refused_by.and_then(|text| text.split_once(KEY_SEPARATOR)) {
        Some((rule, key)) => (Some(rule), Some(key)),
        None => (refused_by, None),
    }
}

const KEY_SEPARATOR: &str = ", key ";
