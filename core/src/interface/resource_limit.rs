//! The limits that can refuse or drop something, as logs and the list of problems name them
//! (`spec/limits.md`).

use crate::access::quotas::{Limit, Quota, TenantLimit};

/// A limit of a node or an agent. To report one, pass it to the host's `LimitHits` or, in a driver,
/// to the host as a [`Notice`](super::host::Notice).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[non_exhaustive]
pub enum ResourceLimit {
    /// A worker refuses connections at its connection limit.
    Connections,
    /// A worker closes inactive connections at its connection limit.
    Evictions,
    /// A worker closes or refuses tunnels whose endpoints another node serves.
    SpareTunnels,
    /// A worker stops accepting until a TLS handshake ends.
    Handshakes,
    /// The process cannot open another socket.
    Descriptors,
    /// The memory for buffered data.
    Memory,
    /// The size or number of a request's headers.
    RequestHead,
    /// The streams of a client's HTTP/2 connection.
    ClientStreams,
    /// The node's limit on the streams of a tunnel.
    NodeStreams,
    /// The limit on streams that an agent announces for its tunnel.
    AgentStreams,
    /// The rate of UDP replies to one address.
    UdpReplies,
    /// The number of UDP flows, or the rate at which one address starts them.
    UdpFlows,
    /// The time and memory with which datagrams wait for a tunnel.
    UdpQueue,
    /// The tokens that wait for verification.
    TokenQueue,
    /// The passwords that wait for their hash.
    PasswordQueue,
    /// The login codes that wait for the provider.
    LoginQueue,
    /// The concurrent requests to the admin API or the tenants' API.
    ApiQueue,
    /// The concurrent queries from other nodes.
    PeerQueries,
    /// The time for which a request waits for the control plane or the first worker.
    ControlPlaneWait,
    /// A quota or rate limit in the node's configuration.
    Quota(Quota),
    /// A limit of a tenant.
    Tenant(TenantLimit),
}

impl ResourceLimit {
    /// Returns the setting that raises the limit. A fixed limit has a name with underscores instead.
    pub const fn key(self) -> &'static str {
        match self {
            Self::Connections
            | Self::Evictions
            | Self::SpareTunnels
            | Self::Handshakes
            | Self::UdpFlows => "proxy.limit.connections",
            Self::Descriptors => "ulimit -n",
            Self::Memory => "memory-limit",
            Self::RequestHead => "proxy.limit.head",
            Self::ClientStreams => "proxy.limit.streams",
            Self::NodeStreams => "upstream.limit.streams",
            Self::AgentStreams => "connect.limit.streams",
            Self::UdpReplies => "proxy.udp-reply-rate",
            Self::UdpQueue => "udp_queue",
            Self::TokenQueue => "token_queue",
            Self::PasswordQueue => "password_queue",
            Self::LoginQueue => "login_queue",
            Self::ApiQueue => "api_queue",
            Self::PeerQueries => "peer_queries",
            Self::ControlPlaneWait => "control_plane_wait",
            Self::Quota(quota) => quota.key(),
            Self::Tenant(limit) => Limit::Tenant(limit).key(),
        }
    }

    /// Describes what the limit has refused or dropped.
    pub const fn effect(self) -> &'static str {
        match self {
            Self::Connections => "new connections were refused",
            Self::Evictions => "idle or stalled connections were closed to make room",
            Self::SpareTunnels => "spare tunnels were closed or refused to leave room for clients",
            Self::Handshakes => "new connections had to wait for TLS handshakes in progress",
            Self::Descriptors => "connections failed for lack of file descriptors or memory",
            Self::Memory => "transfers were reset or refused because they buffer too much data",
            Self::RequestHead => "requests were refused because their headers are too large",
            Self::ClientStreams => "requests on an HTTP/2 connection were refused",
            Self::NodeStreams | Self::AgentStreams => "a tunnel had no room for more requests",
            Self::UdpReplies => "UDP replies to a client were dropped",
            Self::UdpFlows => "datagrams of new UDP clients were dropped",
            Self::UdpQueue => "datagrams were dropped because the tunnel is too slow",
            Self::TokenQueue => "tokens were not verified in time",
            Self::PasswordQueue => "passwords were not checked in time",
            Self::LoginQueue => "logins failed because too many wait for the provider",
            Self::ApiQueue => "too many concurrent API requests were sent",
            Self::PeerQueries => "queries from other nodes were refused",
            Self::ControlPlaneWait => "requests timed out waiting for another thread of the node",
            Self::Quota(_) | Self::Tenant(_) => "requests, connections or tunnels were refused",
        }
    }

    /// Returns advice for the operator.
    pub const fn remedy(self) -> &'static str {
        match self {
            Self::Connections | Self::Evictions | Self::SpareTunnels | Self::Handshakes => {
                "raise proxy.limit.connections and ulimit -n, which caps it, or add nodes"
            }
            Self::Descriptors => "raise ulimit -n, or LimitNOFILE under systemd",
            Self::Memory => "give the process more memory, and raise memory-limit if it is set",
            Self::RequestHead => {
                "if the client is legitimate, raise proxy.limit.head or proxy.limit.headers"
            }
            Self::ClientStreams => {
                "if the client is legitimate, raise proxy.limit.streams or, for large headers, \
                 proxy.limit.head"
            }
            Self::NodeStreams => "raise upstream.limit.streams, or add agents",
            Self::AgentStreams => "raise the agent's connect.limit.streams, or add agents",
            Self::UdpReplies => {
                "raise proxy.udp-reply-rate; a client that sends nothing after the first reply \
                 gets 1% of that rate"
            }
            Self::UdpFlows => {
                "raise proxy.limit.connections; a tenant has at most 8,192 flows per worker, and an \
                 address starts at most 1,000 per second"
            }
            Self::UdpQueue => "send less, or give the agent a faster link",
            Self::TokenQueue | Self::PasswordQueue => {
                "check the CPU load, and set proxy.quota.address.requests against floods"
            }
            Self::LoginQueue => "check that the login provider responds quickly",
            Self::ApiQueue => "send fewer API requests at the same time",
            Self::PeerQueries | Self::ControlPlaneWait => "check the node's CPU load",
            Self::Quota(_) => "if this load is expected, raise the quota",
            Self::Tenant(_) => "if this load is expected, raise the tenant's limit",
        }
    }

    /// Returns whether reaching the limit denies service to all clients of the process. A single
    /// client can provoke most of the other limits, so those must not count as errors.
    pub(crate) const fn is_outage(self) -> bool {
        matches!(self, Self::Connections | Self::Descriptors | Self::ControlPlaneWait)
    }
}

impl Limit {
    pub(crate) const fn to_resource_limit(self) -> ResourceLimit {
        match self {
            Self::Node(quota) => ResourceLimit::Quota(quota),
            Self::Tenant(limit) => ResourceLimit::Tenant(limit),
        }
    }
}
