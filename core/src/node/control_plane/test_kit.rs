//! Helpers for the unit tests of the control plane's parts.

use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::cluster::gossip::{NodeId, Settings};
use crate::cluster::records;
use crate::node::model::config::NodeConfig;

/// Returns the default configuration of a node that has one seed.
pub(super) fn member_config() -> NodeConfig {
    let id = NodeId::parse(b"a").unwrap();
    let gossip = Settings::new(id, InstanceId(1), address(1), 1);
    NodeConfig { seeds: vec![("seed.example".into(), 7000)], ..NodeConfig::new(gossip) }
}

/// Returns the gossip address of a node.
pub(super) fn address(node: u8) -> SocketAddr {
    ([10, 0, 0, node], 7000).into()
}

/// Returns the records of a node that has just started without storage.
pub(super) fn empty_records() -> records::Machine {
    records::Machine::new(records::Options::new(InstanceId(1)))
}
