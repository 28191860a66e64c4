//! Structured events that state machines emit for logs and the terminal. The driver formats them as
//! text or JSON.

mod details;

pub use crate::access::private_link::PrivateLink;
pub use crate::basics::fault::{AuthSchemes, ProxyError, TlsError};
pub use crate::protocols::protection::Restriction;
pub use crate::routing::advertisement::AgentState;
pub use crate::routing::outliers::EjectionCause;
pub use details::{
    ConnectionChange, Departure, DisconnectReason, HandshakeError, HealthFailure, JoinError,
    ListenerAccess, Mismatch, Refuser, Request, ServiceRole, Shortcut, StrandedCause,
};

use super::resource_limit::ResourceLimit;
use crate::basics::fault::Fault;
use crate::basics::port::Port;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::protocols::http1::Defect;
use crate::routing::{EndpointId, Target};

/// An event that is reported to an operator or user, such as a completed request or a lost tunnel.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LogEvent {
    /// A request completed or failed.
    Request(Request),
    /// An agent registered a tunnel for an endpoint with this node.
    Registered {
        /// The endpoint ID.
        endpoint: String,
        /// The remote address of the tunnel.
        peer: SocketAddr,
        /// The subject of the agent's token, or empty if there is none.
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
    SeedFailed {
        /// The seed address, as configured.
        seed: String,
        /// Why no node was found at the seed address.
        why: JoinError,
    },
    /// The node failed to join a cluster in time and is exiting, as configured.
    JoinFailed,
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
    DuplicateNodeId {
        /// The address of the other process.
        peer: SocketAddr,
    },
    /// An agent of this node serves an endpoint to which no client is admitted.
    EndpointClosed {
        /// The endpoint.
        endpoint: EndpointId,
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
    /// A shortcut has opened and can carry requests.
    ShortcutOpened {
        /// The shortcut that opened.
        shortcut: Shortcut,
        /// Whether the agent reports the event, and not the node.
        is_agent: bool,
    },
    /// A shortcut no longer accepts requests. If it is draining, its requests in flight can finish.
    ShortcutClosed {
        /// The shortcut, as it was reported when it opened.
        shortcut: Shortcut,
        /// Whether the agent reports the event, and not the node.
        is_agent: bool,
        /// Why the shortcut closed.
        reason: Reason,
    },
    /// An agent has learned who can reach one of its listeners, or that has changed.
    AccessChanged {
        /// The endpoint of the listener.
        endpoint: EndpointId,
        /// The service's address.
        service: String,
        /// Who can reach the listener.
        access: ListenerAccess,
    },
    /// A private listener is online, or its link has changed.
    LinkChanged {
        /// The endpoint of the listener.
        endpoint: EndpointId,
        /// The service's address.
        service: String,
        /// The public URL to which the link is relative, or empty if the server has sent none.
        url: String,
        /// The link, which is a secret.
        link: PrivateLink,
    },
    /// A node admits nobody, because it may lack its cluster's rules.
    RulesMissing {
        /// A description for people, with the seeds that have not answered.
        why: String,
    },
    /// The private link of a listener has expired.
    LinkExpired {
        /// The endpoint of the listener.
        endpoint: EndpointId,
        /// The service's address.
        service: String,
    },
    /// The server has refused a client of an HTTP listener that is neither public nor protected.
    VisitorRefused {
        /// The endpoint of the listener.
        endpoint: EndpointId,
        /// The service's address.
        service: String,
    },
    /// A listener's only tunnel has stopped responding, so the agent opens another one.
    TunnelStalled {
        /// The listener's endpoint.
        endpoint: EndpointId,
        /// The name of the tunnel's node.
        node: String,
    },
    /// A resumable TCP connection of an agent has lost or regained its path to the client.
    ConnectionChanged {
        /// The endpoint of the listener.
        endpoint: EndpointId,
        /// The address from which the client opened the connection.
        client: SocketAddr,
        /// What has happened.
        change: ConnectionChange,
    },
    /// An agent can no longer resolve a name, and keeps using its last known addresses. The event
    /// is not repeated until a lookup has succeeded.
    LookupFailed {
        /// The host name of the server, the proxy or a service.
        host: String,
        /// Why the lookup failed.
        fault: Fault,
    },
    /// A node has refused an agent for an endpoint whose tenant is suspended.
    SuspendedAgentRefused {
        /// The endpoint ID.
        endpoint: String,
        /// The agent's address.
        peer: SocketAddr,
        /// The number of such refusals that were suppressed since the last report.
        suppressed: u64,
    },
    /// A node has reset an HTTP/2 request because it is malformed.
    MalformedRequest {
        /// The address of the client, or of a proxy in front of the node.
        peer: SocketAddr,
        /// The rule that the request broke. The wording can change between versions.
        cause: &'static str,
        /// The name of the offending header, if it is known.
        header: Option<String>,
        /// The number of such events that were suppressed since the previous one.
        suppressed: u64,
    },
    /// A service has passed enough health checks to count as healthy.
    ServiceHealthy {
        /// The endpoint of the listener.
        endpoint: EndpointId,
        /// The service's address.
        service: String,
        /// Whether this is the result of the listener's first check, and not a recovery.
        first: bool,
    },
    /// A service has failed enough health checks to count as unhealthy.
    ServiceUnhealthy {
        /// The endpoint of the listener.
        endpoint: EndpointId,
        /// The service's address.
        service: String,
        /// Why the last check failed.
        failure: HealthFailure,
    },
    /// A service seems to fail because of its listener's settings. The event is emitted once for
    /// each listener and setting.
    ServiceMismatch {
        /// The endpoint of the listener.
        endpoint: EndpointId,
        /// The service's address.
        service: String,
        /// What does not suit the service.
        mismatch: Mismatch,
        /// Which of the listener's services it is.
        role: ServiceRole,
        /// Whether the listener is declared public.
        is_public: bool,
    },
    /// An agent has stopped checking a service that would block it for further checks.
    HealthCheckStopped {
        /// The endpoint of the listener.
        endpoint: EndpointId,
        /// The service's address.
        service: String,
    },
    /// An agent has reported another state on one of a node's tunnels.
    AgentStateChanged {
        /// The endpoint that the tunnel serves.
        endpoint: EndpointId,
        /// The tunnel, as `tunnel ID`.
        upstream: String,
        /// The new state.
        state: AgentState,
    },
    /// A tunnel, or a worker's link to another node, has gone silent or responds again. New calls
    /// avoid a silent upstream.
    SilenceChanged {
        /// The endpoint that the tunnel serves, or `None` for a link.
        endpoint: Option<EndpointId>,
        /// The upstream, as `tunnel ID` or `node NAME`.
        upstream: String,
        /// Whether the upstream is silent now.
        is_silent: bool,
    },
    /// Outlier detection has ejected an upstream from load balancing.
    UpstreamEjected {
        /// The endpoint whose requests avoid the upstream.
        endpoint: EndpointId,
        /// The upstream, as `tunnel ID` or `node NAME`.
        upstream: String,
        /// Why the upstream was ejected.
        cause: EjectionCause,
    },
    /// An ejected upstream takes part in load balancing again.
    UpstreamRestored {
        /// The endpoint whose requests avoided the upstream.
        endpoint: EndpointId,
        /// The upstream, as it was reported when it was ejected.
        upstream: String,
    },
    /// A draining node keeps serving until agents have moved to other nodes. The event is repeated
    /// every few seconds.
    AwaitingAgents {
        /// The number of endpoints that still depend on the node.
        endpoints: usize,
        /// The first few of these endpoints.
        examples: Vec<EndpointId>,
    },
    /// A draining node closes its tunnels, and all agents that it waited for have moved.
    AgentsMoved {
        /// The number of endpoints that the node waited for.
        endpoints: usize,
    },
    /// A draining node closes its tunnels although some agents have not moved.
    AgentsStranded {
        /// The number of endpoints that still depend on the node.
        endpoints: usize,
        /// The first few of these endpoints.
        examples: Vec<EndpointId>,
        /// Why the node stopped waiting.
        cause: StrandedCause,
    },
    /// A node has closed a tunnel because its token expired or was revoked.
    TokenEnded {
        /// The endpoint that the tunnel served.
        endpoint: EndpointId,
        /// The agent's address.
        peer: SocketAddr,
        /// The token's subject, or an empty string.
        subject: String,
        /// Whether the token was revoked. Otherwise it expired.
        revoked: bool,
    },
    /// The history has reached its size limit, and has evicted offline endpoints.
    HistoryFull {
        /// One of the evicted endpoints.
        endpoint: EndpointId,
        /// The number of such events that were suppressed since the previous one.
        suppressed: u64,
    },
    /// A node has stopped retrying an event of the webhook.
    WebhookAbandoned {
        /// The endpoint that the event concerns.
        endpoint: EndpointId,
        /// The event's ID.
        id: String,
    },
    /// The wall clock of this node or of another node differs from the rest of the cluster.
    ClockSkew {
        /// The name of the node.
        node: String,
        /// How far the clock is ahead of the reference. It is negative for a late clock.
        seconds: i64,
        /// The node whose clock is the reference, or `None` for the majority of the nodes.
        reference: Option<String>,
    },
    /// A node's wall clock no longer differs from the others, or the node is gone.
    ClockSkewEnded {
        /// The name of the node.
        node: String,
    },
    /// A request to this node's admin API has changed something.
    Changed {
        /// Who sent the request: `operator` or `tenant`.
        role: String,
        /// The subject of the request's token.
        actor: String,
        /// The ID of that token.
        token_id: String,
        /// The kind of change, such as `create`, `update` or `delete`.
        action: String,
        /// The type and name of the object, such as `tenant acme`.
        object: String,
        /// The fields that an update has changed.
        fields: Vec<String>,
    },
    /// A limit has refused or dropped something.
    LimitReached {
        /// The limit.
        limit: ResourceLimit,
        /// The affected endpoint, if it is known.
        endpoint: Option<EndpointId>,
        /// The number of such events that were suppressed since the previous one.
        suppressed: u64,
    },
    /// A write to the node's storage has not finished for a long time.
    StorageStalled,
    /// The node has not run for a long time, although a timer was due.
    ProcessPaused {
        /// The time by which the timer was late.
        duration: Duration,
    },
    /// A request that another node has forwarded to this node has failed.
    ForwardedRequestFailed {
        /// The request ID.
        id: String,
        /// The endpoint ID.
        endpoint: String,
        /// The address of the other node's connection.
        peer: SocketAddr,
        /// The service's status code, or 0 if there was no response.
        status: u16,
        /// The error that ended the request, or `None` if the service sent a 5xx response.
        reason: Option<Reason>,
        /// The tunnel of the last attempt.
        tunnel: Option<Target>,
    },
    /// An agent has connected to a service that was unreachable.
    ServiceReachable {
        /// The endpoint of the listener.
        endpoint: EndpointId,
        /// The service's address.
        service: String,
    },
    /// The node cannot store the usage of tenants, because the limit for usage has been reached.
    UsageFull,
    /// A reload of the endpoints file has made addresses more open or unreachable.
    AudiencesChanged {
        /// The first addresses, each with its audience before and after.
        changes: Vec<String>,
        /// The number of addresses.
        total: usize,
        /// Whether an address has lost a whole restriction or all of its clients, and not only
        /// gained an entry in a list.
        is_major: bool,
    },
    /// A peer that forwards requests has passed an allowlist, but is not a trusted proxy.
    UntrustedProxy {
        /// The endpoint with the allowlist.
        endpoint: EndpointId,
        /// The peer's address.
        proxy: IpAddr,
    },
    /// The node cannot listen on a public port, and keeps retrying.
    PortUnavailable {
        /// The port number.
        port: u16,
        /// The protocol and the cause.
        reason: String,
    },
    /// An operator has removed a revocation.
    RevocationRemoved {
        /// The kind of revocation: `token`, `subject` or `endpoint`.
        what: &'static str,
        /// The token ID, subject or endpoint.
        name: String,
    },
    /// The revocation list is approaching its limit, at which further revocations fail.
    RevocationsNearlyFull {
        /// The number of unexpired revocations.
        count: usize,
        /// The maximum number of unexpired revocations.
        limit: usize,
    },
}
