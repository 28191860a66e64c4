//! Which other nodes enforce managed objects, according to gossip (`spec/objects.md`).

use crate::basics::id::Boot;
use crate::basics::sorted_map::SortedMap;
use crate::cluster::gossip::{self, directory::Op};
use crate::routing;

/// What a node that enforces managed objects advertises.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::server) enum Support {
    /// The node has no objects.
    Empty,
    /// The node has objects, which a new node must receive before it admits anybody.
    InUse,
}

/// The advertisements of the live nodes.
#[derive(Default, Debug)]
pub(in crate::server) struct Peers(SortedMap<Boot, Support>);

impl Support {
    /// Returns the input that advertises this state.
    pub(super) fn entry(self) -> gossip::Input {
        let endpoint = ENTRY.parse().expect("the entry is a valid endpoint ID");
        gossip::Input::Serve { endpoint, upstreams: if self == Self::InUse { 2 } else { 1 } }
    }
}

impl Peers {
    /// Applies a change to a node's directory, for which [`read_entry`] has returned `weight`.
    pub(in crate::server) fn update(&mut self, node: Boot, weight: u32) {
        match weight {
            0 => self.0.remove(&node),
            1 => self.0.insert(node, Support::Empty),
            _ => self.0.insert(node, Support::InUse),
        };
    }

    /// Iterates over the names of the live nodes that do not enforce objects.
    pub(in crate::server) fn unsupported<'a>(
        &self,
        live: &'a routing::Peers,
    ) -> impl Iterator<Item = &'a str> {
        live.iter().filter(|(node, _)| !self.supports(**node)).map(|(_, peer)| peer.id.as_str())
    }

    pub(in crate::server) fn supports(&self, node: Boot) -> bool {
        self.0.contains_key(&node)
    }

    pub(super) fn any(&self, support: Support) -> bool {
        self.0.values().any(|own| *own == support)
    }
}

/// Returns the weight of a directory entry, if the entry advertises [`Support`].
pub(in crate::server) fn read_entry(op: &Op) -> Option<u32> {
    (op.endpoint.as_str() == ENTRY).then_some(op.weight.into())
}

const ENTRY: &str = "~objects.1";
