//! Decides when a node that started without its cluster's current records has them
//! (`spec/objects.md#nodes-that-start-empty`).

use super::membership::Membership;
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::cluster::records::{self, Input, Kind, NEVER_EXPIRES};
use crate::node::model::config::NodeConfig;
use crate::node::model::directory_entry::BootstrapStage;
use crate::node::model::stored_state::{INCOMPLETE_KEY, LEFT_VALUE, StoredState};

/// The bootstrap stages of this node and of the live nodes.
#[derive(Debug)]
pub(super) struct Bootstrap {
    stage: BootstrapStage,
    advertised: Option<BootstrapStage>,
    peers: BTreeMap<InstanceId, BootstrapStage>,
    /// Whether the previous run has left a running cluster.
    has_left: bool,
}

impl Bootstrap {
    /// Creates the bootstrap, and marks empty storage, so that a restart does not mistake the
    /// node's own records, or a partial copy, for those of the cluster.
    pub(super) fn new(config: &NodeConfig, records: &mut records::Machine) -> Self {
        let stage = if config.starts_empty() {
            BootstrapStage::Searching
        } else {
            BootstrapStage::Established
        };
        if config.starts_empty()
            && config.storage.as_ref().is_some_and(|stored| stored.records.is_empty())
        {
            let written = records.put(Kind::LOCAL, INCOMPLETE_KEY, &[], NEVER_EXPIRES);
            debug_assert!(written.is_ok(), "the first record fits");
        }
        Self {
            stage,
            advertised: None,
            peers: BTreeMap::new(),
            has_left: config.storage.as_ref().is_some_and(StoredState::has_left),
        }
    }

    /// Marks the storage as outdated, unless this is the last node to leave. The others confirm
    /// changes without a node that has left, so its rules may admit clients that they refuse.
    pub(super) fn on_leaving(&self, membership: &Membership, records: &mut records::Machine) {
        if self.is_established() && !membership.peers().is_empty() {
            // If the records are full, the next run trusts them, as it does after a crash.
            _ = records.put(Kind::LOCAL, INCOMPLETE_KEY, LEFT_VALUE, NEVER_EXPIRES);
        }
    }

    /// Records the stage of another node. Returns the input that copies its records, if this node
    /// needs them.
    pub(super) fn on_peer_stage(
        &mut self,
        node: InstanceId,
        stage: Option<BootstrapStage>,
    ) -> Option<Input> {
        self.peers.insert_or_remove(node, stage);
        let needs_copy = stage == Some(BootstrapStage::Established) && !self.is_established();
        needs_copy.then_some(Input::CopyFrom(node))
    }

    /// Updates the stage of a node that is not established yet.
    pub(super) fn update_stage(
        &mut self,
        membership: &Membership,
        records: &records::Machine,
        is_serving: bool,
    ) {
        // A peer that is still searching may have a seed that this node's list lacks.
        let is_new_cluster = || {
            let mut peers = membership.peers().keys();
            peers.all(|node| self.peers.get(node) == Some(&BootstrapStage::SeedsAnswered))
        };
        self.stage = if records.has_copy() {
            BootstrapStage::Established
        } else if membership.unanswered_seeds().next().is_some() {
            BootstrapStage::Searching
        } else if is_new_cluster() && is_serving && records.is_synced() {
            BootstrapStage::Established
        } else {
            BootstrapStage::SeedsAnswered
        };
    }

    /// Returns the stage to advertise, if it has changed. Once the node is established, this also
    /// removes the mark from its storage.
    pub(super) fn take_new_stage(
        &mut self,
        records: &mut records::Machine,
    ) -> Option<BootstrapStage> {
        if self.advertised == Some(self.stage) {
            return None;
        }
        self.advertised = Some(self.stage);
        if self.is_established() {
            let deleted = records.delete(Kind::LOCAL, INCOMPLETE_KEY);
            debug_assert!(deleted.is_ok(), "a tombstone needs no more space");
        }
        Some(self.stage)
    }

    /// Returns whether the node has the cluster's rules. Until then, it must admit nobody.
    pub(super) fn is_established(&self) -> bool {
        self.stage == BootstrapStage::Established
    }

    /// Returns whether the node is copying the records of an established node.
    fn is_copying(&self) -> bool {
        !self.is_established()
            && self.peers.values().any(|stage| *stage == BootstrapStage::Established)
    }

    /// Explains why a node lacks the cluster's rules, unless it has them or is copying
    /// them.
    pub(super) fn missing_rules_warning(&self, membership: &Membership) -> Option<String> {
        if self.is_established() || self.is_copying() {
            return None;
        }
        let mut silent: Vec<String> = membership.unanswered_seeds().collect();
        if silent.is_empty() {
            let mut peers = membership.peers().iter();
            let (_, peer) = peers
                .find(|(node, _)| self.peers.get(*node) == Some(&BootstrapStage::Searching))?;
            silent.push(format!("a seed of node {}", peer.id));
        }
        let cause =
            if self.has_left { "was stopped before other nodes" } else { "started without state" };
        let silent = silent.join(", ");
        Some(format!(
            "the node {cause} and admits nobody until it has the cluster's rules (no answer from \
             {silent})"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::seed::Seed;
    use crate::basics::time::Instant;
    use crate::node::control_plane::test_kit::{empty_records, member_config};

    #[test]
    fn empty_node_admits_nobody_while_a_seed_is_silent() {
        let config = member_config();
        let membership = Membership::new(Instant::ZERO, &config, &Seed::from_u64(1));
        let mut records = empty_records();
        let mut bootstrap = Bootstrap::new(&config, &mut records);
        bootstrap.update_stage(&membership, &records, true);
        assert!(!bootstrap.is_established());
        assert!(bootstrap.missing_rules_warning(&membership).unwrap().contains("seed.example"));
        assert_eq!(bootstrap.take_new_stage(&mut records), Some(BootstrapStage::Searching));
        assert_eq!(bootstrap.take_new_stage(&mut records), None);
    }

    #[test]
    fn only_an_empty_node_copies_and_only_from_an_established_one() {
        let peer = InstanceId(2);
        let mut empty = Bootstrap::new(&member_config(), &mut empty_records());
        assert!(empty.on_peer_stage(peer, Some(BootstrapStage::SeedsAnswered)).is_none());
        assert!(empty.on_peer_stage(peer, Some(BootstrapStage::Established)).is_some());
        let config = NodeConfig { seeds: Vec::new(), ..member_config() };
        let mut first = Bootstrap::new(&config, &mut empty_records());
        assert!(first.on_peer_stage(peer, Some(BootstrapStage::Established)).is_none());
    }
}
