//! Gossip configuration.

use super::keys::Keyring;
use super::member::{METADATA_BYTES_MAX, METADATA_MAX, METADATA_PROGRAM, NodeId};
use super::wire::CLUSTER_MAX;
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;

/// The gossip configuration of one node.
///
/// Start with [`Settings::new`], and then change the fields that you need. All nodes of a cluster
/// must have the same cluster name and keys.
///
/// # Examples
///
/// ```
/// use pico_core::gossip::{Key, NodeId, Keyring, Settings};
/// use pico_core::id::InstanceId;
/// use std::time::UNIX_EPOCH;
///
/// # let random_number: u64 = 7;
/// # let secret = &Key::new([7; 32]).reveal();
/// let id = NodeId::parse(b"node-1")?;
/// // `random_number` comes from the operating system.
/// let instance = InstanceId(random_number.max(1));
/// let generation = u64::try_from(UNIX_EPOCH.elapsed()?.as_millis())?;
/// let mut settings = Settings::new(id, instance, "192.0.2.1:8004".parse()?, generation);
///
/// // `secret` is the output of `pico keygen` or `openssl rand -base64 32`.
/// settings.keys = Keyring::from_iter([Key::parse(secret.trim())?]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct Settings {
    /// The cluster name, 1 to 64 bytes. Messages from other clusters are ignored.
    pub cluster: String,
    /// The keys that encrypt and authenticate datagrams. Without keys, anyone who can reach the
    /// gossip port can impersonate a member.
    ///
    /// The keys do not protect TCP connections unless the driver encrypts those too. Error
    /// messages call this setting `cluster.keys-file`.
    pub keys: Keyring,
    /// This node's instance ID, which must not be 0.
    pub boot: InstanceId,
    /// The node's start time, in milliseconds since the Unix epoch. A time far in the future is
    /// capped, so that a wrong clock cannot keep the node out of the cluster.
    pub generation: u64,
    /// This node's ID, which is unique in the cluster.
    pub id: NodeId,
    /// The address at which other nodes reach this node's gossip port, over both UDP and TCP. It
    /// must have a unicast IP address and a nonzero port.
    pub addr: SocketAddr,
    /// Key-value metadata that this node advertises to the cluster: at most 8 entries, with values
    /// of at most 64 bytes. Key 1 holds the software version.
    pub metadata: alloc::vec::Vec<(u8, Arc<str>)>,
    /// Protocol intervals and timeouts.
    pub timing: Timing,
}

impl Settings {
    /// Creates settings with the defaults of `pico server`: the cluster name `pico`, no keys, the
    /// default timing, and this crate's version as the only metadata.
    ///
    /// - `id` names the node. Choose a name that is unique in the cluster and stays the same across
    ///   restarts, such as the host name.
    /// - `instance` identifies this run of the node. Generate a random, nonzero number at every
    ///   start. If a restarted node reuses the number, its peers keep its outdated endpoints.
    /// - `addr` is the address at which other nodes reach the gossip port. It cannot be `0.0.0.0`
    ///   or have port 0, so bind the port first if the system chooses its number.
    /// - `generation` is the current time, in milliseconds since the Unix epoch. Of two instances
    ///   with the same `id`, the higher generation replaces the lower. A test can count from 1.
    ///   A [`ControlPlane`](crate::node::ControlPlane) instead yields to a running instance.
    pub fn new(id: NodeId, instance: InstanceId, addr: SocketAddr, generation: u64) -> Self {
        Self {
            cluster: "pico".into(),
            keys: Keyring::default(),
            boot: instance,
            generation,
            id,
            addr,
            metadata: alloc::vec![(METADATA_PROGRAM, env!("CARGO_PKG_VERSION").into())],
            timing: Timing::default(),
        }
    }

    /// Returns the first requirement that the settings violate.
    pub(crate) fn validate(&self) -> Result<(), &'static str> {
        if self.boot == InstanceId(0) {
            return Err("the instance ID must not be 0");
        }
        if !(1..=CLUSTER_MAX).contains(&self.cluster.len()) {
            return Err("the cluster name must be 1 to 64 bytes long");
        }
        let has_long_entry =
            self.metadata.iter().any(|(_, entry)| entry.len() > METADATA_BYTES_MAX);
        if self.metadata.len() > METADATA_MAX || has_long_entry {
            return Err("node metadata is limited to 8 entries of 64 bytes each");
        }
        let ip = self.addr.ip();
        if self.addr.port() == 0 || ip.is_unspecified() || ip.is_multicast() {
            return Err("the advertised address must have a unicast IP and a nonzero port");
        }
        Ok(())
    }
}

/// Gossip timing: intervals and timeouts. All nodes of a cluster should use the same values.
#[derive(Clone, Debug)]
pub struct Timing {
    /// The interval between probes. A probe can last longer than this, so probes overlap.
    /// Default: 250 ms.
    pub period: Duration,
    /// The minimum time before a probe fails. Suspicion timeouts are multiples of this.
    /// Default: 500 ms.
    pub probe: Duration,
    /// The interval between gossip rounds while there are updates to disseminate. Default: 100 ms.
    pub round: Duration,
    /// How long new endpoint log entries are batched before they are pushed to other nodes.
    /// Default: 20 ms.
    pub push: Duration,
    /// How long local endpoint changes are debounced, so that changes that cancel out produce no
    /// log entry. Default: 50 ms.
    pub debounce: Duration,
    /// The interval between anti-entropy comparisons with a random member, which repair lost
    /// updates. Default: 1 s.
    pub compare: Duration,
    /// The average interval between attempts to heal a partition by pinging a seed address and a
    /// node that is recorded as dead. Default: 10 s.
    pub contact: Duration,
    /// The timeout of the initial sync. After it, the node becomes ready even if it is still
    /// behind. Default: 10 s.
    pub catch_up: Duration,
    /// The timeout of a sync request (a gossip packet sent over TCP). Default: 5 s.
    pub sync_timeout: Duration,
    /// How long a leaving node waits for its leave announcement to be acknowledged. Default: 1 s.
    pub leave: Duration,
    /// How long the records of dead and departed members are kept. Default: 24 hours.
    pub gone: Duration,
    /// The rate limit for pushing new endpoint log entries to other nodes, in bytes per second.
    /// Default: 1,000,000.
    pub push_bytes: usize,
}

impl Default for Timing {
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
            sync_timeout: Duration::from_secs(5),
            leave: Duration::from_secs(1),
            gone: Duration::from_hours(24),
            push_bytes: 1_000_000,
        }
    }
}
