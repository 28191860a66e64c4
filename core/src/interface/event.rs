//! Events that hosts report through [`Host::poll_event`](crate::host::Host::poll_event).
//!
//! Events complement [log events](crate::log_event::LogEvent). The set of log events is fixed,
//! while any release can add events and their fields.

pub use crate::access::private_link::PrivateLink;
pub use crate::protocols::protection::Restriction;
pub use crate::routing::availability::AgentState;
pub use crate::routing::outliers::EjectionCause;

use crate::basics::fault::Fault;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::routing::EndpointId;

/// What has happened to a resumable TCP connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum ConnectionChange {
    /// The path to the client is lost or silent. The service's socket stays open.
    Suspended,
    /// The client is reachable again.
    Resumed,
    /// The client has not returned in time, so the service's socket is reset.
    Expired,
}

/// An event in a node or an agent, for logs and embedding programs.
///
/// Variants that this page does not list also occur in normal operation.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Event {
    /// A shortcut has opened and can carry requests.
    #[non_exhaustive]
    ShortcutOpened {
        /// The shortcut that opened.
        shortcut: Shortcut,
    },
    /// A shortcut no longer accepts requests. If it is draining, its requests in flight can finish.
    #[non_exhaustive]
    ShortcutClosed {
        /// The shortcut, as it was reported when it opened.
        shortcut: Shortcut,
        /// Why the shortcut closed.
        reason: Reason,
    },
    /// An agent has learned who can reach one of its listeners, or that has changed.
    #[non_exhaustive]
    AccessChanged {
        /// The endpoint of the listener.
        endpoint: EndpointId,
        /// The service's address.
        service: String,
        /// Who can reach the listener.
        access: ListenerAccess,
    },
    /// A private listener is online, or its link has changed.
    #[non_exhaustive]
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
    #[non_exhaustive]
    RulesMissing {
        /// A description for people, with the seeds that have not answered.
        why: String,
    },
    /// The private link of a listener has expired.
    #[non_exhaustive]
    LinkExpired {
        /// The endpoint of the listener.
        endpoint: EndpointId,
        /// The service's address.
        service: String,
    },
    /// A listener's only tunnel has stopped responding, so the agent opens another one.
    #[non_exhaustive]
    TunnelStalled {
        /// The listener's endpoint.
        endpoint: EndpointId,
        /// The name of the tunnel's node.
        node: String,
    },
    /// A resumable TCP connection of an agent has lost or regained its path to the client.
    #[non_exhaustive]
    ConnectionChanged {
        /// The endpoint of the listener.
        endpoint: EndpointId,
        /// The address from which the client opened the connection.
        client: core::net::SocketAddr,
        /// What has happened.
        change: ConnectionChange,
    },
    /// An agent can no longer resolve a name, and keeps using its last known addresses. The event
    /// is not repeated until a lookup has succeeded.
    #[non_exhaustive]
    LookupFailed {
        /// The host name of the server, the proxy or a service.
        host: String,
        /// Why the lookup failed.
        fault: Fault,
    },
    /// A node has refused an agent for an endpoint whose tenant is suspended.
    #[non_exhaustive]
    SuspendedAgentRefused {
        /// The endpoint ID.
        endpoint: String,
        /// The agent's address.
        peer: core::net::SocketAddr,
        /// The number of such refusals that were suppressed since the last report.
        suppressed: u64,
    },
    /// A node has reset an HTTP/2 request because it is malformed.
    #[non_exhaustive]
    MalformedRequest {
        /// The address of the client, or of a proxy in front of the node.
        peer: core::net::SocketAddr,
        /// The rule that the request broke. The wording can change between versions.
        cause: &'static str,
        /// The name of the offending header, if it is known.
        header: Option<String>,
        /// The number of such events that were suppressed since the previous one.
        suppressed: u64,
    },
    /// A service has passed enough health checks to count as healthy.
    #[non_exhaustive]
    ServiceHealthy {
        /// The endpoint of the listener.
        endpoint: EndpointId,
        /// The service's address.
        service: String,
        /// Whether this is the result of the listener's first check, and not a recovery.
        first: bool,
    },
    /// A service has failed enough health checks to count as unhealthy.
    #[non_exhaustive]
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
    #[non_exhaustive]
    ServiceMismatch {
        /// The endpoint of the listener.
        endpoint: EndpointId,
        /// The service's address.
        service: String,
        /// What does not suit the service.
        mismatch: Mismatch,
        /// Which of the listener's services it is.
        role: ServiceRole,
    },
    /// An agent has stopped checking a service that would block it for further checks.
    #[non_exhaustive]
    HealthCheckStopped {
        /// The endpoint of the listener.
        endpoint: EndpointId,
        /// The service's address.
        service: String,
    },
    /// An agent has reported another state on one of a node's tunnels.
    #[non_exhaustive]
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
    #[non_exhaustive]
    SilenceChanged {
        /// The endpoint that the tunnel serves, or `None` for a link.
        endpoint: Option<EndpointId>,
        /// The upstream, as `tunnel ID` or `node NAME`.
        upstream: String,
        /// Whether the upstream is silent now.
        is_silent: bool,
    },
    /// Outlier detection has ejected an upstream from load balancing.
    #[non_exhaustive]
    UpstreamEjected {
        /// The endpoint whose requests avoid the upstream.
        endpoint: EndpointId,
        /// The upstream, as `tunnel ID` or `node NAME`.
        upstream: String,
        /// Why the upstream was ejected.
        cause: EjectionCause,
    },
    /// An ejected upstream takes part in load balancing again.
    #[non_exhaustive]
    UpstreamRestored {
        /// The endpoint whose requests avoided the upstream.
        endpoint: EndpointId,
        /// The upstream, as it was reported when it was ejected.
        upstream: String,
    },
    /// A draining node keeps serving until agents have moved to other nodes. The event is repeated
    /// every few seconds.
    #[non_exhaustive]
    AwaitingAgents {
        /// The number of endpoints that still depend on the node.
        endpoints: usize,
        /// The first few of these endpoints.
        examples: Vec<EndpointId>,
    },
    /// A draining node closes its tunnels, and all agents that it waited for have moved.
    #[non_exhaustive]
    AgentsMoved {
        /// The number of endpoints that the node waited for.
        endpoints: usize,
    },
    /// A draining node closes its tunnels although some agents have not moved.
    #[non_exhaustive]
    AgentsStranded {
        /// The number of endpoints that still depend on the node.
        endpoints: usize,
        /// The first few of these endpoints.
        examples: Vec<EndpointId>,
        /// Why the node stopped waiting.
        cause: StrandedCause,
    },
    /// A node has closed a tunnel because its token expired or was revoked.
    #[non_exhaustive]
    TokenEnded {
        /// The endpoint that the tunnel served.
        endpoint: EndpointId,
        /// The agent's address.
        peer: core::net::SocketAddr,
        /// The token's subject, or an empty string.
        subject: String,
        /// Whether the token was revoked. Otherwise it expired.
        revoked: bool,
    },
    /// The history has reached its size limit, and has evicted offline endpoints.
    #[non_exhaustive]
    HistoryFull {
        /// One of the evicted endpoints.
        endpoint: EndpointId,
        /// The number of such events that were suppressed since the previous one.
        suppressed: u64,
    },
    /// A node has stopped retrying an event of the webhook.
    #[non_exhaustive]
    WebhookAbandoned {
        /// The endpoint that the event concerns.
        endpoint: EndpointId,
        /// The event's ID.
        id: String,
    },
    /// The wall clock of this node or of another node differs from the rest of the cluster.
    #[non_exhaustive]
    ClockSkew {
        /// The name of the node.
        node: String,
        /// How far the clock is ahead of the reference. It is negative for a late clock.
        seconds: i64,
        /// The node whose clock is the reference, or `None` for the majority of the nodes.
        reference: Option<String>,
    },
    /// A node's wall clock no longer differs from the others, or the node is gone.
    #[non_exhaustive]
    ClockSkewEnded {
        /// The name of the node.
        node: String,
    },
    /// A request to this node's admin API has changed something.
    #[non_exhaustive]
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
    #[doc(hidden)]
    #[non_exhaustive]
    LimitReached {
        /// The limit.
        limit: super::resource_limit::ResourceLimit,
        /// The affected endpoint, if it is known.
        endpoint: Option<EndpointId>,
        /// The number of such events that were suppressed since the previous one.
        suppressed: u64,
    },
    /// A write to the node's storage has not finished for a long time.
    #[doc(hidden)]
    StorageStalled,
    /// An instance at another address has replaced a node that seemed live. Either two nodes
    /// have the same ID, or the node has crashed and restarted there.
    #[doc(hidden)]
    #[non_exhaustive]
    NodeIdTakenOver {
        /// The node ID.
        node: String,
        /// The gossip address of the replaced instance.
        previous: SocketAddr,
        /// The gossip address of the instance that has the ID now.
        successor: SocketAddr,
    },
    /// The node has not run for a long time, although a timer was due.
    #[doc(hidden)]
    #[non_exhaustive]
    ProcessPaused {
        /// The time by which the timer was late.
        duration: Duration,
    },
    /// A request that another node has forwarded to this node has failed.
    #[doc(hidden)]
    #[non_exhaustive]
    ForwardedRequestFailed {
        /// The request ID.
        id: String,
        /// The endpoint ID.
        endpoint: String,
        /// The address of the other node's connection.
        peer: core::net::SocketAddr,
        /// The service's status code, or 0 if there was no response.
        status: u16,
        /// The error that ended the request, or `None` if the service sent a 5xx response.
        reason: Option<Reason>,
        /// The tunnel of the last attempt.
        tunnel: Option<crate::routing::Target>,
    },
    /// An agent has connected to a service that was unreachable.
    #[doc(hidden)]
    #[non_exhaustive]
    ServiceReachable {
        /// The endpoint of the listener.
        endpoint: EndpointId,
        /// The service's address.
        service: String,
    },
    /// The node cannot store the usage of tenants, because the limit for usage has been reached.
    UsageFull,
    /// A reload of the endpoints file has made addresses more open or unreachable.
    #[non_exhaustive]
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
    #[non_exhaustive]
    UntrustedProxy {
        /// The endpoint with the allowlist.
        endpoint: EndpointId,
        /// The peer's address.
        proxy: IpAddr,
    },
    /// The node cannot listen on a public port, and keeps retrying.
    #[non_exhaustive]
    PortUnavailable {
        /// The port number.
        port: u16,
        /// The protocol and the cause.
        reason: String,
    },
    /// An operator has removed a revocation.
    #[non_exhaustive]
    RevocationRemoved {
        /// The kind of revocation: `token`, `subject` or `endpoint`.
        what: &'static str,
        /// The token ID, subject or endpoint.
        name: String,
    },
    /// The revocation list is approaching its limit, at which further revocations fail.
    #[non_exhaustive]
    RevocationsNearlyFull {
        /// The number of unexpired revocations.
        count: usize,
        /// The maximum number of unexpired revocations.
        limit: usize,
    },
}

/// How a listener's settings differ from what its service expects.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Mismatch {
    /// The service rejects the public name in `Host` or `Origin`.
    Host,
    /// The service rejects the public name, and also checks `X-Forwarded-Host`.
    Origin,
    /// The service reports that it expects TLS.
    ExpectsTls,
    /// The service has never responded, and closes connections as some TLS servers do.
    ClosesSilently,
    /// The service does not use TLS.
    NoTls,
    /// The service's certificate is self-signed, expired or from an unknown CA.
    UntrustedCertificate,
    /// The service's certificate is for another name.
    CertificateName,
    /// The service seems to reject `X-Forwarded-For` from a proxy that it does not know.
    UntrustedProxy,
}

/// Which of a listener's services an event concerns.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
#[non_exhaustive]
pub enum ServiceRole {
    /// The service of a listener without routes.
    #[default]
    Only,
    /// The listener's own service, whose settings the routes inherit.
    Main,
    /// The service of a route.
    Route,
}

impl Mismatch {
    /// Returns the code used in logs and JSON output.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Host => "host_rejected",
            Self::Origin => "origin_rejected",
            Self::ExpectsTls => "tls_expected",
            Self::ClosesSilently => "closed_silently",
            Self::NoTls => "tls_unsupported",
            Self::UntrustedCertificate => "certificate_untrusted",
            Self::CertificateName => "certificate_name",
            Self::UntrustedProxy => "proxy_rejected",
        }
    }
}

/// Who can reach a listener.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "the released fields cannot become an enum")]
pub struct ListenerAccess {
    /// The restrictions of the agent and the server together. Without any, anyone can connect.
    pub restrictions: Vec<Restriction>,
    /// Whether the server has reported its restrictions and other agents. Older nodes do not.
    pub complete: bool,
    /// Whether another agent has registered the same endpoint.
    pub shared: bool,
    /// Whether the listener gets no calls, because another agent requires credentials.
    pub standby: bool,
    /// The paths for which the agent does not require its password, login or link.
    pub public_paths: Vec<String>,
    /// The paths to which the agent's own credentials and allowlist are limited, if any.
    pub protected_paths: Vec<String>,
    /// Whether the listener is on standby, and gets the calls once the other agent disconnects.
    pub takes_over: bool,
}

/// Why a draining node stopped waiting for its agents to move.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum StrandedCause {
    /// All other nodes have stopped or are draining too.
    NoOtherNode,
    /// The agents keep reconnecting to the draining node.
    SameNode,
    /// The grace period is almost over.
    GracePeriod,
}

impl StrandedCause {
    /// Returns the name used in logs.
    pub const fn name(self) -> &'static str {
        match self {
            Self::NoOtherNode => "no_other_node",
            Self::SameNode => "same_node",
            Self::GracePeriod => "grace_period",
        }
    }
}

/// Why a health check failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HealthFailure {
    /// The connection could not be established, or broke.
    #[error("{0}")]
    Connection(Fault),
    /// The check did not finish in time.
    #[error("no response within the timeout")]
    Timeout,
    /// The service closed the connection or sent something other than an HTTP response.
    #[error("no valid HTTP response: {}", response_detail(*.0))]
    Response(Reason),
    /// The service responded with this status, which is not from 200 to 399.
    #[error("HTTP status {0}")]
    Status(u16),
}

/// Describes `reason` for the agent's log, to which the usual text of `BadResponse` refers.
fn response_detail(reason: Reason) -> String {
    if reason == Reason::BadResponse {
        "check that the service speaks HTTP on this port".into()
    } else {
        alloc::format!("{reason}")
    }
}

/// An additional tunnel from an agent to an entry node, which bypasses the node that owns the
/// agent's regular tunnel (`spec/shortcuts.md`).
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Shortcut {
    /// The endpoint that the shortcut serves.
    pub endpoint: EndpointId,
    /// The name of the other node involved: a node reports the owning node, and an agent reports
    /// the entry node. If the name is unknown, this is the node's instance ID in hexadecimal.
    pub node: String,
    /// Whether the shortcut is direct or spliced.
    pub kind: ShortcutKind,
}

/// How a shortcut (an agent's extra tunnel to an entry node) reaches this node: directly, or
/// relayed by another node. See `spec/shortcuts.md`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ShortcutKind {
    /// The agent is connected directly to this node.
    Direct,
    /// Another node relays the agent's connection to this node without parsing it.
    Spliced,
}

impl ShortcutKind {
    /// Returns the name used in the status API.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Direct => "direct",
            Self::Spliced => "spliced",
        }
    }
}

/// The events of a host that its driver has not polled yet.
///
/// Drivers need not poll events, so the queue keeps only the latest few until it is first polled.
#[derive(Default, Debug)]
pub(crate) struct Events {
    queue: VecDeque<Event>,
    was_ever_polled: bool,
}

impl Events {
    /// Queues an event. If the queue is full, drops the oldest event.
    pub(crate) fn push(&mut self, event: Event) {
        if self.queue.len() >= if self.was_ever_polled { QUEUED_MAX } else { UNPOLLED_MAX } {
            self.queue.pop_front();
        }
        self.queue.push_back(event);
    }

    /// Removes and returns the oldest event.
    pub(crate) fn poll(&mut self) -> Option<Event> {
        self.was_ever_polled = true;
        if self.queue.is_empty() {
            self.queue.shrink_to_fit();
        }
        self.queue.pop_front()
    }
}

/// The maximum number of events between two polls.
const QUEUED_MAX: usize = 65_536;
/// The maximum number of events that are kept for a driver that has never polled.
const UNPOLLED_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_accumulate_only_for_a_driver_that_polls() {
        let event = |number: usize| {
            let endpoint = "web".parse().unwrap();
            let node = number.to_string();
            let shortcut = Shortcut { endpoint, node, kind: ShortcutKind::Direct };
            Event::ShortcutOpened { shortcut }
        };
        let mut events = Events::default();
        for kept in [UNPOLLED_MAX, 100] {
            (0..100).for_each(|number| events.push(event(number)));
            assert!(core::iter::from_fn(|| events.poll()).eq((100 - kept..100).map(event)));
        }
    }
}
