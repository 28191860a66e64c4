//! Decides when a node that may lack confirmed changes has them (`spec/objects.md#nodes-that-wait`).

use super::membership::Membership;
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::cluster::records::{self, Input, Kind, NEVER_EXPIRES};
use crate::node::model::config::NodeConfig;
use crate::node::model::directory_entry::{BootstrapStage, DirectoryEntry};
use crate::node::model::last_members::{DiskId, LastMembers};
use crate::node::model::stored_state::{
    INCOMPLETE_KEY, LEFT_VALUE, MEMBERS_KEY, StoredState, WaitCause,
};

/// The bootstrap stages of this node and of the live nodes.
#[derive(Debug)]
pub(super) struct Bootstrap {
    /// What the node waits for, until it is established.
    wait: Option<Wait>,
    stage: BootstrapStage,
    advertised: Option<BootstrapStage>,
    peer_stages: BTreeMap<InstanceId, BootstrapStage>,
    peer_disks: BTreeMap<InstanceId, DiskId>,
    own_disk: DiskId,
    seed_count: usize,
    member_list: MemberList,
    /// Whether the reason for the wait has been logged.
    is_wait_logged: bool,
}

#[derive(Debug)]
struct Wait {
    cause: WaitCause,
    /// The number of waiting nodes, including this node, that can decide that no other node has
    /// newer records.
    expected_nodes: usize,
    /// After a crash, the disks of the last members whose records have not been merged yet.
    unmerged_disks: BTreeSet<DiskId>,
    /// After a crash, the number of those disks that a majority still needs.
    missing_for_majority: Option<usize>,
}

/// The state of the stored [`LastMembers`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum MemberList {
    Outdated,
    Current,
    /// The node is leaving, so nodes that leave after it must stay in the list.
    Final,
}

impl Bootstrap {
    /// Creates the bootstrap, and marks empty storage, so that a restart does not mistake the
    /// node's own records, or a partial copy, for those of the cluster.
    pub(super) fn new(config: &NodeConfig, records: &mut records::Machine) -> Self {
        let last = config.storage.as_ref().and_then(StoredState::last_members);
        let wait = config.wait_cause().map(|cause| Wait::new(cause, config, last.as_ref()));
        let is_empty = config.storage.as_ref().is_some_and(|stored| stored.records.is_empty());
        if wait.is_some() && is_empty {
            let written = records.put(Kind::LOCAL, INCOMPLETE_KEY, &[], NEVER_EXPIRES);
            debug_assert!(written.is_ok(), "the first record fits");
        }
        Self {
            stage: if wait.is_some() {
                BootstrapStage::Searching
            } else {
                BootstrapStage::Established
            },
            wait,
            advertised: None,
            peer_stages: BTreeMap::new(),
            peer_disks: BTreeMap::new(),
            own_disk: last.map_or(DiskId(config.instance_id.0), |last| last.own_disk),
            seed_count: config.seeds.len(),
            member_list: MemberList::Outdated,
            is_wait_logged: false,
        }
    }

    /// Marks the storage as outdated, unless this is the last node to leave. The others confirm
    /// changes without a node that has left, so its rules may admit clients that they refuse.
    pub(super) fn on_leaving(&mut self, membership: &Membership, records: &mut records::Machine) {
        self.store_members(membership, records);
        self.member_list = MemberList::Final;
        if self.is_established() && !membership.peers().is_empty() {
            // If the records are full, the next run proceeds as after a crash.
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
        self.peer_stages.insert_or_remove(node, stage);
        let needs_copy = self.is_peer_established(node) && !self.is_established();
        needs_copy.then_some(Input::CopyFrom(node))
    }

    /// Records the disk of another node. Returns the input that copies its records, if they count
    /// toward a majority.
    pub(super) fn on_peer_disk(&mut self, node: InstanceId, disk: Option<DiskId>) -> Option<Input> {
        self.peer_disks.insert_or_remove(node, disk);
        self.on_members_changed();
        let is_unmerged = self.wait.as_ref()?.unmerged_disks.contains(&disk?);
        // The copy from an established node has already started.
        (is_unmerged && !self.is_peer_established(node)).then_some(Input::CopyFrom(node))
    }

    pub(super) fn on_members_changed(&mut self) {
        if self.member_list == MemberList::Current {
            self.member_list = MemberList::Outdated;
        }
    }

    /// Updates the stage of a node that is not established yet.
    pub(super) fn update_stage(
        &mut self,
        membership: &Membership,
        records: &records::Machine,
        is_serving: bool,
    ) {
        let has_copy = records.copied_peers().any(|node| self.is_peer_established(node));
        let Some(wait) = &mut self.wait else { return };
        for node in records.copied_peers() {
            if let Some(disk) = self.peer_disks.get(&node) {
                wait.on_merged(*disk);
            }
        }
        let peers = membership.peers();
        // A peer that is still searching may have a seed that this node's list lacks.
        let have_peers_found_all = || {
            let has_found_all =
                |node| self.peer_stages.get(node) == Some(&BootstrapStage::SeedsAnswered);
            peers.keys().all(has_found_all)
        };
        // No number of empty nodes can replace a lost state.
        let is_lost = wait.cause == WaitCause::Lost;
        if has_copy || wait.missing_for_majority == Some(0) {
            self.end_wait();
        } else if membership.unanswered_seeds().next().is_some()
            || peers.len() + 1 < wait.expected_nodes
        {
            self.stage = BootstrapStage::Searching;
        } else if !is_lost && have_peers_found_all() && is_serving && records.is_synced() {
            self.end_wait();
        } else {
            self.stage = BootstrapStage::SeedsAnswered;
        }
    }

    /// Establishes the node with the records that it has.
    pub(super) fn end_wait(&mut self) {
        self.wait = None;
        self.stage = BootstrapStage::Established;
    }

    /// Returns the entries to advertise, if the stage has changed. Once the node is established,
    /// this also removes the mark from its storage.
    pub(super) fn take_new_entries(
        &mut self,
        records: &mut records::Machine,
    ) -> Option<Vec<DirectoryEntry>> {
        let previous = self.advertised.replace(self.stage);
        if previous == Some(self.stage) {
            return None;
        }
        if self.is_established() {
            records.stop_copying();
            let deleted = records.delete(Kind::LOCAL, INCOMPLETE_KEY);
            debug_assert!(deleted.is_ok(), "a tombstone needs no more space");
        }
        let mut entries = vec![DirectoryEntry::Bootstrap(Some(self.stage))];
        if previous.is_none() && records.has_storage() {
            entries.push(DirectoryEntry::Disk(self.own_disk, true));
        }
        Some(entries)
    }

    /// Stores which nodes are live. A waiting node keeps the list of its previous run.
    pub(super) fn store_members(
        &mut self,
        membership: &Membership,
        records: &mut records::Machine,
    ) {
        if self.member_list != MemberList::Outdated || !self.is_established() {
            return;
        }
        self.member_list = MemberList::Current;
        let stored = records.get(Kind::LOCAL, MEMBERS_KEY);
        if !records.has_storage() || stored.is_none() && membership.peers().is_empty() {
            return;
        }
        let members = LastMembers {
            seed_count: self.seed_count,
            node_count: membership.peers().len() + 1,
            own_disk: self.own_disk,
            peer_disks: self.peer_disks.values().copied().take(LISTED_DISKS_MAX).collect(),
        };
        let value = members.encode();
        if stored == Some(value.as_bytes()) {
            return;
        }
        let written = records.put(Kind::LOCAL, MEMBERS_KEY, value.as_bytes(), NEVER_EXPIRES);
        debug_assert!(written.is_ok(), "a node has only a few local records");
    }

    /// Returns the [warning](Self::missing_rules_warning) to log, the first time that there is one.
    pub(super) fn take_warning(&mut self, membership: &Membership) -> Option<String> {
        if self.is_wait_logged {
            return None;
        }
        let warning = self.missing_rules_warning(membership);
        self.is_wait_logged = warning.is_some();
        warning
    }

    /// Returns whether the node has the cluster's rules. Until then, it must admit nobody.
    pub(super) fn is_established(&self) -> bool {
        self.stage == BootstrapStage::Established
    }

    /// Returns whether the node requires state, and has neither found nor copied any.
    pub(super) fn has_lost_state(&self) -> bool {
        self.wait.as_ref().is_some_and(|wait| wait.cause == WaitCause::Lost)
    }

    fn is_peer_established(&self, node: InstanceId) -> bool {
        self.peer_stages.get(&node) == Some(&BootstrapStage::Established)
    }

    /// Explains why a node lacks the cluster's rules, and how to end its wait. Returns `None` if
    /// the wait is over, or is about to end.
    pub(super) fn missing_rules_warning(&self, membership: &Membership) -> Option<String> {
        let wait = self.wait.as_ref()?;
        let peers = membership.peers();
        if peers.keys().any(|node| self.is_peer_established(*node)) {
            return None;
        }
        let cause = match wait.cause {
            WaitCause::Lost => return Some(LOST_STATE_MESSAGE.into()),
            WaitCause::Empty => "started without state",
            WaitCause::Left => "was stopped before other nodes",
            WaitCause::Crashed => "crashed while other nodes were running",
        };
        let silent: Vec<String> = membership.unanswered_seeds().collect();
        let running = peers.len() + 1;
        let missing = if !silent.is_empty() {
            format!("no answer from {}", silent.join(", "))
        } else if running < wait.expected_nodes {
            format!("found {running} of at least {} nodes", wait.expected_nodes)
        } else {
            let is_searching =
                |node| self.peer_stages.get(node) == Some(&BootstrapStage::Searching);
            let (_, peer) = peers.iter().find(|(node, _)| is_searching(*node))?;
            format!("node {} is waiting for other nodes", peer.id)
        };
        Some(format!(
            "the node {cause} and admits nobody until it has the cluster's rules ({missing}); \
             start the other nodes, or, if they are gone for good, run pico node stop-waiting to \
             serve without their changes"
        ))
    }
}

impl Wait {
    fn new(cause: WaitCause, config: &NodeConfig, last: Option<&LastMembers>) -> Self {
        let expected_nodes = last.map_or(1, |last| last.expected_nodes(config.seeds.len()));
        // Any two majorities have a node in common, so a majority has every change that a majority
        // has stored. That does not hold for a node that has left: the others no longer count it.
        let last = last.filter(|_| cause == WaitCause::Crashed);
        Self {
            cause,
            expected_nodes,
            unmerged_disks: last.map(|last| last.peer_disks.clone()).unwrap_or_default(),
            missing_for_majority: last.map(|last| last.node_count / 2),
        }
    }

    fn on_merged(&mut self, disk: DiskId) {
        if self.unmerged_disks.remove(&disk)
            && let Some(missing) = &mut self.missing_for_majority
        {
            *missing = missing.saturating_sub(1);
        }
    }
}

/// The number of disks that fit into a record. Further nodes do not count toward a majority.
const LISTED_DISKS_MAX: usize = 3_800;

const LOST_STATE_MESSAGE: &str = "the node has found no state in state-dir, and admits nobody \
    without its rules and revocations; start a node of its cluster that has the state, mount its \
    volume and restart it, run pico restore with a backup, or run pico node stop-waiting to start \
    empty";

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
        let searching = DirectoryEntry::Bootstrap(Some(BootstrapStage::Searching));
        assert_eq!(bootstrap.take_new_entries(&mut records), Some(vec![searching]));
        assert_eq!(bootstrap.take_new_entries(&mut records), None);
    }

    #[test]
    fn only_an_empty_node_copies_and_only_from_an_established_one() {
        let peer = InstanceId(2);
        let mut empty = Bootstrap::new(&member_config(), &mut empty_records());
        assert!(empty.on_peer_stage(peer, Some(BootstrapStage::SeedsAnswered)).is_none());
        assert!(empty.on_peer_disk(peer, Some(DiskId(2))).is_none());
        assert!(empty.on_peer_stage(peer, Some(BootstrapStage::Established)).is_some());
        let config = NodeConfig { seeds: Vec::new(), ..member_config() };
        let mut first = Bootstrap::new(&config, &mut empty_records());
        assert!(first.on_peer_stage(peer, Some(BootstrapStage::Established)).is_none());
    }
}
