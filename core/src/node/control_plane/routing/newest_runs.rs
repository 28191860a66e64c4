//! Finds the newest `pico http` of each machine for an endpoint (`spec/precedence.md#displacement`).

use super::generated_names::digest;
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::node::model::directory_entry::DirectoryEntry;
use crate::protocols::agent_run::AgentRun;
use crate::routing::RouteKey;

/// The runs that serve each endpoint, by the digest of its routing key.
#[derive(Default, Debug)]
pub(super) struct NewestRuns {
    /// The newest run of each machine among the local tunnels, which this node advertises.
    local: BTreeMap<u128, (RouteKey, BTreeMap<u64, AgentRun>)>,
    remote: BTreeSet<(u128, AgentRun, InstanceId)>,
}

impl NewestRuns {
    /// Records a change of another node's entry. Returns the key if local tunnels are affected.
    pub(super) fn update_peer(
        &mut self,
        node: InstanceId,
        name: u128,
        run: AgentRun,
        is_set: bool,
    ) -> Option<RouteKey> {
        if is_set {
            self.remote.insert((name, run, node));
        } else {
            self.remote.remove(&(name, run, node));
        }
        self.local.get(&name).map(|(key, _)| key.clone())
    }

    /// Records the runs of an endpoint's local tunnels. Returns the changes to this node's directory.
    pub(super) fn update_local(
        &mut self,
        key: &RouteKey,
        runs: &[AgentRun],
    ) -> Vec<DirectoryEntry> {
        if runs.is_empty() && self.local.is_empty() {
            return Vec::new();
        }
        let name = digest(key);
        let before = self.local.remove(&name).map(|(_, runs)| runs).unwrap_or_default();
        let mut after = BTreeMap::new();
        for run in runs {
            let newest = after.entry(run.machine).or_insert(*run);
            *newest = AgentRun::max(*newest, *run);
        }
        let mut entries = Vec::new();
        for (one, other, is_set) in [(&before, &after, false), (&after, &before, true)] {
            let changed = one.values().filter(|run| other.get(&run.machine) != Some(run));
            entries.extend(changed.map(|run| DirectoryEntry::NewestRun(name, *run, is_set)));
        }
        if !after.is_empty() {
            self.local.insert(name, (key.clone(), after));
        }
        entries
    }

    /// Returns whether the newest run of the same machine has other credentials.
    pub(super) fn is_superseded(&self, key: &RouteKey, run: AgentRun) -> bool {
        let name = digest(key);
        let local = self.local.get(&name).and_then(|(_, runs)| runs.get(&run.machine));
        let later =
            (name, run, InstanceId(0))..=(name, run.last_of_machine(), InstanceId(u64::MAX));
        let remote = self.remote.range(later).next_back().map(|(_, run, _)| run);
        local.max(remote).is_some_and(|newest| newest.supersedes(run))
    }
}
