//! The nodes that were live when a node last served (`spec/objects.md#nodes-that-wait`).

use crate::basics::prelude::*;

/// Identifies a state directory. Unlike a node's ID and address, it is the same in every run, and
/// it is lost together with the records.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct DiskId(pub(in crate::node) u64);

/// The nodes that can confirm changes while this node is down.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(in crate::node) struct LastMembers {
    /// The number of entries in `cluster.join`.
    pub(in crate::node) seed_count: usize,
    /// The number of live nodes, including this node.
    pub(in crate::node) node_count: usize,
    pub(in crate::node) own_disk: DiskId,
    /// The disks of the other nodes that have one.
    pub(in crate::node) peer_disks: BTreeSet<DiskId>,
}

impl DiskId {
    pub(in crate::node) fn parse(text: &str) -> Option<Self> {
        u64::from_str_radix(text, 16).ok().map(Self)
    }
}

impl core::fmt::Display for DiskId {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl LastMembers {
    pub(in crate::node) fn decode(value: &[u8]) -> Option<Self> {
        let mut words = core::str::from_utf8(value).ok()?.split(' ');
        Some(Self {
            seed_count: words.next()?.parse().ok()?,
            node_count: words.next()?.parse().ok()?,
            own_disk: DiskId::parse(words.next()?)?,
            peer_disks: words.map(DiskId::parse).collect::<Option<_>>()?,
        })
    }

    pub(in crate::node) fn encode(&self) -> String {
        let mut words = vec![self.seed_count.to_string(), self.node_count.to_string()];
        words.push(self.own_disk.to_string());
        words.extend(self.peer_disks.iter().map(DiskId::to_string));
        words.join(" ")
    }

    /// Returns how many nodes must run before none of them can be missing, with this number of
    /// seeds. An operator who removes entries from `cluster.join` states that their nodes are gone.
    pub(in crate::node) const fn expected_nodes(&self, seed_count: usize) -> usize {
        if seed_count < self.seed_count { 1 } else { self.node_count }
    }
}
