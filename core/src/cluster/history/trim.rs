//! Decides which entries of an endpoint's history are kept.
//!
//! Trimming a subset that contains the result gives the same result. Nodes that merge and trim each
//! other's versions therefore converge.

use super::Millis;
use super::entry::{Agent, Entry, Kind};
use super::log::Log;
use super::nodes::Nodes;
use crate::basics::prelude::*;
use core::cmp::Reverse;

impl Log {
    /// Drops the entries that ended before `oldest`, and then those that exceed `capacity` bytes.
    /// Open entries have a limit of their own.
    pub(super) fn trim(&mut self, nodes: &Nodes, oldest: Millis, capacity: usize) {
        let mut open = Vec::new();
        let mut closed = Vec::new();
        for entry in core::mem::take(&mut self.entries) {
            match nodes.end_of(&entry) {
                None => open.push(entry),
                Some((end, _)) if end >= oldest => closed.push((end, entry)),
                Some(_) => {}
            }
        }
        open.sort_unstable_by_key(|entry| (entry.first_started_at, entry.key()));
        // An entry pays for its node and its agent unless an earlier entry has them too.
        let mut known_nodes = BTreeSet::new();
        let mut known_agents = BTreeSet::new();
        let mut size = |entry: &Entry| {
            let node = if known_nodes.insert(entry.node) { 8 } else { 0 };
            let is_new = known_agents.insert(Arc::clone(&entry.agent));
            entry.max_encoded_len() + node + if is_new { entry.agent.max_encoded_len() } else { 0 }
        };
        let mut used = 0;
        self.entries.extend(open.into_iter().take_while(|entry| {
            used += size(entry);
            used <= OPEN_ENTRIES_MAX_BYTES
        }));
        used = 0;
        for (rank, (end, entry)) in sort_by_priority(closed).into_iter().enumerate() {
            used += size(&entry);
            if used <= capacity || rank < CLOSED_ENTRIES_MIN {
                self.entries.push(entry);
            } else if entry.kind == Kind::Tunnel {
                self.trimmed_until = self.trimmed_until.max(end);
            }
        }
        self.entries.sort_unstable_by_key(Entry::key);
    }
}

/// Orders entries by taking turns between the newest one overall, the next in a round-robin of the
/// owners, and the next in a round-robin of each owner's agents. A flapping agent thus cannot
/// displace another owner's entries, even if its name changes, and many former agents cannot
/// displace the current one.
fn sort_by_priority(mut entries: Vec<(Millis, Entry)>) -> Vec<(Millis, Entry)> {
    entries.sort_unstable_by_key(|(end, entry)| Reverse((*end, entry.key())));
    let owners = round_robin(&entries, Agent::owner_hash);
    let agents = round_robin(&entries, |agent| (agent.owner_hash(), agent.name.as_str()));
    let turns = owners.into_iter().zip(agents).enumerate();
    let order = turns.flat_map(|(newest, (owner, agent))| [newest, owner, agent]);
    let mut entries: Vec<_> = entries.into_iter().map(Some).collect();
    order.filter_map(|age| entries.get_mut(age)?.take()).collect()
}

/// Returns the indexes of the first entry of each group, then of the second ones, and so on.
fn round_robin<'a, K: Ord>(
    entries: &'a [(Millis, Entry)],
    group: impl Fn(&'a Agent) -> K,
) -> Vec<usize> {
    let mut counts = BTreeMap::new();
    let mut order = Vec::with_capacity(entries.len());
    for (age, (_, entry)) in entries.iter().enumerate() {
        // Refusals must not displace the entry that explains why the agent left.
        let key = (group(&entry.agent), entry.kind == Kind::Tunnel);
        let count = counts.entry(key).or_insert(0_usize);
        order.push((*count, age));
        *count += 1;
    }
    order.sort_unstable();
    order.into_iter().map(|(_, age)| age).collect()
}

/// The maximum size of an endpoint's open entries, in bytes.
const OPEN_ENTRIES_MAX_BYTES: usize = 52 << 10;
/// The number of closed entries that are kept whatever their size.
const CLOSED_ENTRIES_MIN: usize = 4;
