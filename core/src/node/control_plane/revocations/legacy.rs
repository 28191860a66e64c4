//! Exchanges revocations with nodes that predate records (`spec/tokens.md`).
//!
//! Those nodes read and republish revocations as entries in the gossip directories. A node always
//! publishes these entries, because an older node can join at any time and must have the
//! revocations before it becomes ready.

use crate::access::auth::Revocation;
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::cluster::gossip::{self, METADATA_PROGRAM};
use crate::node::model::directory_entry::DirectoryEntry;
use crate::routing::EndpointId;

/// The entries that this node publishes in its gossip directory.
#[derive(Debug, Default)]
pub(super) struct LegacyEntries {
    /// The revocations that each entry stands for. Those that differ only in the issuer share one.
    published: BTreeMap<EndpointId, Vec<Revocation>>,
    /// The revocations for which the directory has no room.
    awaiting_capacity: BTreeSet<Revocation>,
}

impl LegacyEntries {
    /// Publishes or withdraws a revocation. Returns the changes to the directory.
    pub(super) fn set(&mut self, revocation: &Revocation, active: bool) -> Vec<DirectoryEntry> {
        let mut changes = Vec::new();
        let endpoint = revocation.entry();
        if active {
            self.awaiting_capacity.insert(revocation.clone());
        } else if !self.awaiting_capacity.remove(revocation)
            && let Some(sources) = self.published.get_mut(&endpoint)
        {
            sources.retain(|source| source != revocation);
            if sources.is_empty() {
                self.published.remove(&endpoint);
                changes.push(DirectoryEntry::Revocation(revocation.clone(), false));
            }
        }
        while self.published.len() < ENTRIES_MAX
            && let Some(next) = self.awaiting_capacity.pop_first()
        {
            self.published.entry(next.entry()).or_default().push(next.clone());
            changes.push(DirectoryEntry::Revocation(next, true));
        }
        changes
    }

    /// Returns whether the older node `instance` has `revocation` or has room for it. Such a node
    /// republishes every entry that it holds, so its directory shows both.
    pub(super) fn can_replicate_to(
        &self,
        revocation: &Revocation,
        (gossip, instance): (&gossip::Machine, InstanceId),
        now: u64,
    ) -> bool {
        let entry = revocation.entry();
        let has_capacity = gossip.directory(instance).is_none_or(|directory| {
            let held = directory.reserved_names().filter_map(Revocation::read);
            directory.len() < ENTRIES_MAX
                || directory.get(&entry) > 0
                || held.filter(|one| u64::from(one.until) > now).count() < ENTRIES_MAX
        });
        has_capacity && self.published.contains_key(&entry)
    }
}

/// Iterates over the live nodes that predate records. Both such releases advertise version 0.1.0.
pub(super) fn nodes_without_records(gossip: &gossip::Machine) -> impl Iterator<Item = InstanceId> {
    let live = gossip.views().map(|view| view.member).filter(|member| member.state.is_live());
    let older = live.filter(|member| {
        let version = member.notes.iter().find(|(key, _)| *key == METADATA_PROGRAM);
        version.is_none_or(|(_, version)| &**version == "0.1.0")
    });
    older.map(|member| member.boot)
}

/// The number of revocations that an older node can hold.
const ENTRIES_MAX: usize = 4_096;
