//! Which other nodes enforce managed objects, according to gossip (`spec/objects.md`).

use crate::basics::id::InstanceId;
use crate::basics::map_ext::MapExt as _;
use crate::node::model::directory_entry::ObjectSupport;
use crate::routing;
use alloc::collections::BTreeMap;

/// The advertisements of the live nodes.
#[derive(Default, Debug)]
pub(in crate::node) struct Peers(BTreeMap<InstanceId, ObjectSupport>);

impl Peers {
    pub(in crate::node) fn update(&mut self, node: InstanceId, support: Option<ObjectSupport>) {
        self.0.insert_or_remove(node, support);
    }

    /// Iterates over the names of the live nodes that do not enforce objects.
    pub(in crate::node) fn without_object_support<'a>(
        &self,
        live: &'a routing::Peers,
    ) -> impl Iterator<Item = &'a str> {
        live.iter()
            .filter(|(node, _)| !self.supports_objects(**node))
            .map(|(_, peer)| peer.id.as_str())
    }

    pub(in crate::node) fn supports_objects(&self, node: InstanceId) -> bool {
        self.0.contains_key(&node)
    }

    pub(super) fn any_advertises(&self, support: ObjectSupport) -> bool {
        self.0.values().any(|own| *own == support)
    }
}
