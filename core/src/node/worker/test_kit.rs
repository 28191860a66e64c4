//! Helpers for the unit tests of the worker's parts.

use super::io::Io;
use crate::basics::id::{ConnId, ConnIds, InstanceId, Side, WorkerId};
use crate::basics::prelude::*;
use crate::basics::seed::Seed;
use crate::basics::time::Instant;
use crate::cluster::gossip;
use crate::interface::host::Action;
use crate::node::message::{Message, ToControlPlane};
use crate::node::model::config::NodeConfig;
use crate::routing::{Peer, PeerHealth, Peers};

pub(super) const ADDRESS: SocketAddr =
    SocketAddr::new(IpAddr::V4(core::net::Ipv4Addr::LOCALHOST), 8004);

/// Returns the default configuration of a node.
pub(super) fn config() -> NodeConfig {
    let name = gossip::NodeId::parse(b"node").unwrap();
    NodeConfig::new(gossip::Settings::new(name, InstanceId(100), ADDRESS, 1))
}

pub(super) fn io(config: &NodeConfig) -> Io {
    Io::new(Instant::ZERO, WorkerId(0), config, &Seed::from_u64(1))
}

pub(super) fn at(seconds: u64) -> Instant {
    Instant::ZERO + Duration::from_secs(seconds)
}

/// Returns the first `N` connection IDs.
pub(super) fn conns<const N: usize>() -> [ConnId; N] {
    let mut ids = ConnIds::new(Side::Accepted);
    core::array::from_fn(|_| ids.issue())
}

/// Returns a list of live nodes with these instance IDs.
pub(super) fn peers(instances: impl IntoIterator<Item = u64>) -> Peers {
    let peer = |instance| Peer {
        id: format!("node-{instance}"),
        addr: ADDRESS,
        health: PeerHealth::Alive,
    };
    instances.into_iter().map(|instance| (InstanceId(instance), peer(instance))).collect()
}

/// Takes all actions, and returns the messages to the control plane among them.
pub(super) fn sent_to_control_plane(io: &mut Io) -> Vec<ToControlPlane> {
    let message = |action| {
        let Action::Letter { letter: Message::ControlPlane(message), .. } = action else {
            return None;
        };
        Some(message)
    };
    io.actions.drain(..).filter_map(message).collect()
}
