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
