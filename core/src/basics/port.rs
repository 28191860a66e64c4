//! The listening ports of a node.

/// Identifies one of a node's listening ports.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Port {
    /// The proxy port, for client requests.
    Proxy,
    /// The upstream port, for agent tunnels.
    Upstream,
    /// The admin port, for operators.
    Admin,
    /// The gossip port, for links from other nodes.
    Gossip,
    /// The port that redirects plaintext client requests to the [`Proxy`](Self::Proxy) port.
    Redirect,
}

impl Port {
    /// Returns whether the port waits while its host
    /// [holds connections](crate::host::Host::holds_connections). A starting node needs the other
    /// ports to join its cluster and to report its readiness.
    pub const fn is_held_at_start(self) -> bool {
        match self {
            Self::Proxy | Self::Upstream | Self::Redirect => true,
            Self::Admin | Self::Gossip => false,
        }
    }
}
