//! Chooses the one machine that serves a generated endpoint name
//! (`spec/precedence.md#generated-names`).

use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::node::model::directory_entry::{DirectoryEntry, NameClaim};
use crate::routing::RouteKey;
use blake2::{Blake2s256, Digest as _};

/// The claims of machines on generated names, on this node and on the others.
#[derive(Default, Debug)]
pub(super) struct GeneratedNames {
    /// The generated names that have local tunnels, by digest, each with the machine whose claim
    /// this node advertises.
    local: BTreeMap<u128, (RouteKey, Option<u64>)>,
    remote: BTreeSet<(NameClaim, InstanceId)>,
}

impl GeneratedNames {
    /// Records a change of another node's claim. Returns the key if local tunnels are affected.
    pub(super) fn update_peer(
        &mut self,
        node: InstanceId,
        claim: NameClaim,
        is_set: bool,
    ) -> Option<RouteKey> {
        if is_set {
            self.remote.insert((claim, node));
        } else {
            self.remote.remove(&(claim, node));
        }
        self.local.get(&claim.name).map(|(key, _)| key.clone())
    }

    /// Chooses the holder of a name, given the `machines` of its local tunnels. Returns the changes
    /// to this node's directory.
    pub(super) fn update_local(&mut self, key: &RouteKey, machines: &[u64]) -> Vec<DirectoryEntry> {
        if machines.is_empty() && self.local.is_empty() {
            return Vec::new();
        }
        let name = digest(key);
        let is_local = |machine: &u64| machines.contains(machine);
        let before = self.local.remove(&name).and_then(|(_, machine)| machine);
        // Claims differ only after a race or a partition. All nodes then choose the lowest.
        let claimed = before.filter(is_local).into_iter().chain(self.remote_holder(name)).min();
        let after = claimed.or(machines.first().copied()).filter(is_local);
        if !machines.is_empty() {
            self.local.insert(name, (key.clone(), after));
        }
        if before == after {
            return Vec::new();
        }
        let entry =
            |machine, is_set| DirectoryEntry::NameClaim(NameClaim { name, machine }, is_set);
        let withdrawn = before.map(|machine| entry(machine, false));
        withdrawn.into_iter().chain(after.map(|machine| entry(machine, true))).collect()
    }

    /// Returns whether a machine with a local tunnel for `key` holds that name.
    pub(super) fn is_holder(&self, key: &RouteKey, machine: u64) -> bool {
        self.local.get(&digest(key)).is_some_and(|(_, holder)| *holder == Some(machine))
    }

    fn remote_holder(&self, name: u128) -> Option<u64> {
        let first = (NameClaim { name, machine: 0 }, InstanceId(0));
        let (claim, _) = self.remote.range(first..).next()?;
        (claim.name == name).then_some(claim.machine)
    }
}

/// Shortens a key, so that a directory entry has room for the machine too.
pub(super) fn digest(key: &RouteKey) -> u128 {
    let hash = Blake2s256::digest(key.encode().as_str());
    hash.iter().take(16).fold(0, |number, byte| number << 8 | u128::from(*byte))
}
