//! This node's view of the other nodes in the cluster.

use crate::basics::id::InstanceId;
use crate::basics::prelude::*;

/// All nodes to which calls can be forwarded, keyed by instance ID. Nodes that are dead or have
/// left are not included.
///
/// Workers share one immutable snapshot, which the control plane replaces on each change.
pub type Peers = BTreeMap<InstanceId, Peer>;

/// Another node in the cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Peer {
    /// The node's human-readable name.
    pub id: String,
    /// The node's gossip address, to which links are dialed.
    pub addr: SocketAddr,
    /// The node's health.
    pub health: PeerHealth,
}

/// The health of another node as seen by this one, which determines whether calls are routed there.
///
/// The variants correspond to the live states of a gossip member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PeerHealth {
    /// The node is healthy.
    Alive,
    /// The node may be dead. It receives calls only if no healthy upstream exists.
    Suspect,
    /// The node is shutting down. It receives calls only if no healthy upstream exists.
    Leaving,
}
