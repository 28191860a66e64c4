//! Gossip configuration.

use super::keys::Ring;
use super::member::NodeId;
use crate::basics::id::Boot;
use crate::basics::prelude::*;

/// The gossip configuration of one node.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The cluster name, 1 to 64 bytes. Messages from other clusters are ignored.
    pub cluster: String,
    /// The cluster's keyring. If it is empty, datagrams are not encrypted.
    pub keys: Ring,
    /// This node's instance ID.
    pub boot: Boot,
    /// The node's start time, in milliseconds since the Unix epoch. It is capped at
    /// [`GENERATION_MAX`](super::GENERATION_MAX).
    pub generation: u64,
    /// This node's ID.
    pub id: NodeId,
    /// The advertised address of the gossip port.
    pub addr: SocketAddr,
    /// Key-value metadata that this node advertises to the cluster.
    pub notes: alloc::vec::Vec<(u8, Arc<str>)>,
    /// Protocol intervals and timeouts.
    pub pace: Pace,
}

/// Gossip timing: intervals and timeouts. All nodes of a cluster should use the same values.
#[derive(Clone, Debug)]
#[doc(alias("Timing", "Intervals"))]
pub struct Pace {
    /// The interval between probes. A probe can last longer than this, so probes overlap.
    pub period: Duration,
    /// The minimum time before a probe fails. Suspicion timeouts are multiples of this.
    pub probe: Duration,
    /// The interval between gossip rounds while there are updates to disseminate.
    pub round: Duration,
    /// How long new endpoint log entries are batched before they are pushed to other nodes.
    pub push: Duration,
    /// How long local endpoint changes are debounced, so that changes that cancel out produce no
    /// log entry.
    pub debounce: Duration,
    /// The interval between anti-entropy comparisons.
    pub compare: Duration,
    /// The average interval between attempts to heal a partition by pinging a seed address and a
    /// node that is recorded as dead.
    pub contact: Duration,
    /// The timeout of the initial sync. After it, the node becomes ready even if it is still
    /// behind.
    pub catch_up: Duration,
    /// The timeout of a sync request (a gossip packet sent over TCP).
    pub consult: Duration,
    /// How long a leaving node waits for its leave announcement to be acknowledged.
    pub leave: Duration,
    /// How long the records of dead and departed members are kept.
    pub gone: Duration,
    /// The rate limit for pushing new endpoint log entries to other nodes, in bytes per second.
    pub push_bytes: usize,
}

impl Default for Pace {
    fn default() -> Self {
        Self {
            period: Duration::from_millis(250),
            probe: Duration::from_millis(500),
            round: Duration::from_millis(100),
            push: Duration::from_millis(20),
            debounce: Duration::from_millis(50),
            compare: Duration::from_secs(1),
            contact: Duration::from_secs(10),
            catch_up: Duration::from_secs(10),
            consult: Duration::from_secs(5),
            leave: Duration::from_secs(1),
            gone: Duration::from_hours(24),
            push_bytes: 1_000_000,
        }
    }
}
