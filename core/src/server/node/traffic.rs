//! The control plane's access to its traffic statistics.

use super::Node;
use crate::routing::EndpointId;
use crate::traffic::{Counts, Store};
use crate::varint::wide;
use alloc::vec::Vec;

impl Node {
    /// Returns the counters behind the metrics by endpoint. `None` stands for all endpoints beyond
    /// the limit.
    pub fn endpoint_metrics(&self) -> Vec<(Option<EndpointId>, Counts)> {
        self.traffic.labeled()
    }

    pub(in crate::server) const fn traffic(&self) -> &Store {
        &self.traffic
    }

    /// Returns the number of nodes that are likely to contribute to a cluster-wide query.
    pub(in crate::server) fn cluster_size(&self) -> u64 {
        1 + self.cluster.as_ref().map_or(0, |cluster| wide(cluster.peers.len()))
    }
}
