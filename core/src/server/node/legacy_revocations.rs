//! Exchanges revocations with nodes that predate records (`spec/tokens.md`).
//!
//! Those nodes read and republish revocations as entries in the gossip directories. A node always
//! publishes these entries, because an older node can join at any time and must have the
//! revocations before it becomes ready.

use crate::auth::Revocation;
use crate::gossip::{self, directory::Op};
use alloc::collections::BTreeSet;

/// The revocations that this node publishes in its gossip directory.
#[derive(Debug, Default)]
pub(super) struct LegacyEntries(BTreeSet<Revocation>);

impl LegacyEntries {
    /// Returns the gossip input that publishes a revocation, unless the directory is full.
    pub(super) fn publish(&mut self, revocation: &Revocation) -> Option<gossip::Input> {
        let added = self.0.len() < ENTRIES_MAX && self.0.insert(revocation.clone());
        added.then(|| gossip::Input::Serve { endpoint: revocation.entry(), upstreams: 1 })
    }

    /// Returns the gossip input that withdraws a revocation, if it was published.
    pub(super) fn withdraw(&mut self, revocation: &Revocation) -> Option<gossip::Input> {
        let removed = self.0.remove(revocation);
        removed.then(|| gossip::Input::Serve { endpoint: revocation.entry(), upstreams: 0 })
    }
}

/// Returns the revocation that a change in another node's directory publishes. Withdrawals are
/// ignored, because each node expires revocations on its own.
pub(super) fn read(op: &Op) -> Option<Revocation> {
    Revocation::read(&op.endpoint).filter(|_| op.weight > 0)
}

/// The number of revocations that an older node can hold.
const ENTRIES_MAX: usize = 4_096;
