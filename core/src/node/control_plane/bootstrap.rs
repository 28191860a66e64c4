//! Decides when a node that started without records has those of its cluster
//! (`spec/objects.md#nodes-that-start-empty`).

use super::ControlPlane;
use super::cluster::Cluster;
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::cluster::gossip::Member;
use crate::cluster::records::{Input, Kind, NEVER_EXPIRES};
use crate::interface::event::Event;
use crate::node::model::config::{NodeConfig, SecurityLevel};
use crate::node::model::directory_entry::{BootstrapStage, DirectoryEntry};
use crate::node::model::stored_state::INCOMPLETE_KEY;
use crate::node::model::version::version;

/// The bootstrap stages of this node and of the live nodes.
#[derive(Debug)]
pub(super) struct Bootstrap {
    stage: BootstrapStage,
    advertised: Option<BootstrapStage>,
    peers: BTreeMap<InstanceId, BootstrapStage>,
}

impl Bootstrap {
    pub(super) fn new(config: &NodeConfig) -> Self {
        let stage = if config.starts_empty() {
            BootstrapStage::Searching
        } else {
            BootstrapStage::Established
        };
        Self { stage, advertised: None, peers: BTreeMap::new() }
    }

    fn is_established(&self) -> bool {
        self.stage == BootstrapStage::Established
    }

    fn has_established_peer(&self) -> bool {
        self.peers.values().any(|stage| *stage == BootstrapStage::Established)
    }
}

impl ControlPlane {
    /// Marks empty storage, so that a restart does not mistake the node's own records, or a partial
    /// copy, for those of the cluster.
    pub(super) fn mark_storage_incomplete(&mut self) {
        let written = self.records.put(Kind::LOCAL, INCOMPLETE_KEY, &[], NEVER_EXPIRES);
        debug_assert!(written.is_ok(), "the first record fits");
    }

    /// Records the stage of another node, and copies its records if this node needs them.
    pub(super) fn on_peer_stage(&mut self, node: InstanceId, stage: Option<BootstrapStage>) {
        self.bootstrap.peers.insert_or_remove(node, stage);
        if stage == Some(BootstrapStage::Established) && !self.bootstrap.is_established() {
            self.send_to_records(Input::CopyFrom(node));
        }
    }

    /// Assumes a stage for a node whose version advertises none.
    pub(super) fn infer_peer_stage(&mut self, member: &Member) {
        let stage = match version(member) {
            Some(version) if version < RECORDS_SINCE => BootstrapStage::SeedsAnswered,
            Some(version) if version < STAGES_SINCE => BootstrapStage::Established,
            Some(_) | None => return,
        };
        self.on_peer_stage(member.boot, member.state.is_live().then_some(stage));
    }

    /// Updates this node's stage, and advertises it.
    pub(super) fn advance_bootstrap(&mut self) {
        if !self.bootstrap.is_established() {
            self.bootstrap.stage = self.current_stage();
            // The verifier must have the copied revocations before workers admit anybody.
            self.publish_revocations();
        }
        let stage = Some(self.bootstrap.stage);
        if !self.config.management || self.bootstrap.advertised == stage {
            return;
        }
        self.bootstrap.advertised = stage;
        if self.bootstrap.is_established() {
            let deleted = self.records.delete(Kind::LOCAL, INCOMPLETE_KEY);
            debug_assert!(deleted.is_ok(), "a tombstone needs no more space");
            self.cluster.iter_mut().for_each(Cluster::on_established);
            self.pump_records();
        }
        self.advertise(DirectoryEntry::Bootstrap(stage));
        self.pump();
    }

    fn current_stage(&self) -> BootstrapStage {
        let Some(cluster) = &self.cluster else { return BootstrapStage::Established };
        if self.records.has_copy() {
            return BootstrapStage::Established;
        }
        if cluster.unanswered_seeds().next().is_some() {
            return BootstrapStage::Searching;
        }
        // A peer that is still searching may have a seed that this node's list lacks.
        let is_new_cluster = cluster
            .peers
            .keys()
            .all(|node| self.bootstrap.peers.get(node) == Some(&BootstrapStage::SeedsAnswered));
        let has_joined = self.lifecycle.is_serving() && self.records.is_synced();
        if is_new_cluster && has_joined {
            BootstrapStage::Established
        } else {
            BootstrapStage::SeedsAnswered
        }
    }

    /// Returns whether the node must admit nobody, because it may lack the cluster's rules.
    pub(super) fn awaits_rules(&self) -> bool {
        self.config.security_level >= SecurityLevel::Two && !self.bootstrap.is_established()
    }

    /// Explains why the node may lack the cluster's rules, unless it has them or is copying them.
    pub(in crate::node) fn missing_rules_warning(&self) -> Option<String> {
        let is_waiting = !self.bootstrap.is_established() && !self.bootstrap.has_established_peer();
        if !is_waiting || !self.lifecycle.is_serving() {
            return None;
        }
        let cluster = self.cluster.as_ref()?;
        let mut silent: Vec<String> = cluster.unanswered_seeds().collect();
        if silent.is_empty() {
            let (_, peer) = cluster.peers.iter().find(|(node, _)| {
                self.bootstrap.peers.get(*node) == Some(&BootstrapStage::Searching)
            })?;
            silent.push(format!("a seed of node {}", peer.id));
        }
        let effect = if self.awaits_rules() {
            "admits nobody until it has the cluster's rules"
        } else {
            "may lack the cluster's rules and revocations"
        };
        let silent = silent.join(", ");
        Some(format!("the node started without state and {effect} (no answer from {silent})"))
    }

    /// Logs why the node is not ready although its join is over.
    pub(super) fn log_missing_rules(&mut self) {
        if self.awaits_rules()
            && let Some(why) = self.missing_rules_warning()
        {
            self.events.push(Event::RulesMissing { why });
        }
    }
}

/// The first version that replicates records.
const RECORDS_SINCE: [u32; 3] = [0, 1, 1];
/// The first version that advertises its stage.
const STAGES_SINCE: [u32; 3] = [0, 1, 5];
