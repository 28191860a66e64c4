//! The listeners of a running agent, and their differences from a new configuration.

use pico_core::agent::{ListenerId, ListenerOptions};
use pico_core::id::WorkerId;
use pico_core::routing::EndpointId;
use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::path::PathBuf;

/// A listener in a form that can be compared between two loads of the configuration.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Entry {
    /// The options, without the users from `users_file`.
    pub(super) options: ListenerOptions,
    pub(super) users_file: Option<PathBuf>,
}

/// The worker that runs a listener, and the listener's ID in that worker.
pub(super) type Location = (WorkerId, ListenerId);

/// One difference between the running listeners and the configuration.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Difference {
    Added(Entry),
    /// The listener has this new configuration.
    Changed(Entry),
    Removed(Entry),
}

/// The running listeners.
pub(super) struct ListenerTable {
    running: Vec<(Location, Entry)>,
    /// The number of listeners of each worker.
    listeners_per_worker: Vec<usize>,
    next_id: u64,
}

impl ListenerTable {
    /// Creates the table for an agent that has divided `entries` round-robin among its workers.
    pub(super) fn new(entries: Vec<Entry>, workers: u16) -> Self {
        let locations =
            (0..).flat_map(|id| (0..workers).map(move |nth| (WorkerId(nth), ListenerId(id))));
        let running: Vec<(Location, Entry)> = locations.zip(entries).collect();
        let mut counts = vec![0; workers.into()];
        for ((worker, _), _) in &running {
            counts[usize::from(worker.0)] += 1;
        }
        let next_id = running.last().map_or(0, |((_, id), _)| id.0 + 1);
        Self { running, listeners_per_worker: counts, next_id }
    }

    /// Makes `wanted` the running listeners, and returns what the workers must do for that.
    ///
    /// A listener is *changed* if it keeps its endpoint and protocol. Among the listeners of one
    /// endpoint, those that keep their service are paired first.
    pub(super) fn reconcile(&mut self, wanted: Vec<Entry>) -> Vec<(Location, Difference)> {
        let same_service = |entry: &Entry| (endpoint(entry), entry.options.service_name());
        let (mut pairs, old, new) =
            match_listeners(mem::take(&mut self.running), wanted, same_service);
        let (more, removed, added) = match_listeners(old, new, endpoint);
        pairs.extend(more);
        let mut differences = Vec::new();
        for ((location, old), new) in pairs {
            if old != new {
                differences.push((location, Difference::Changed(new.clone())));
            }
            self.running.push((location, new));
        }
        for (location, entry) in removed {
            self.listeners_per_worker[usize::from(location.0.0)] -= 1;
            differences.push((location, Difference::Removed(entry)));
        }
        for entry in added {
            let least_busy =
                (0..).zip(&mut self.listeners_per_worker).min_by_key(|(_, count)| **count);
            let (worker, count) = least_busy.expect("an agent has a worker");
            *count += 1;
            let location = (WorkerId(worker), ListenerId(self.next_id));
            self.next_id += 1;
            differences.push((location, Difference::Added(entry.clone())));
            self.running.push((location, entry));
        }
        differences
    }
}

fn endpoint(entry: &Entry) -> (EndpointId, Option<bool>) {
    (entry.options.endpoint.clone(), entry.options.tcp.map(|tcp| tcp.udp))
}

type RunningListener = (Location, Entry);

/// Pairs old and new listeners that have the same key. Also returns the rest of each list.
fn match_listeners<K: Ord>(
    old: Vec<RunningListener>,
    new: Vec<Entry>,
    key: impl Fn(&Entry) -> K,
) -> (Vec<(RunningListener, Entry)>, Vec<RunningListener>, Vec<Entry>) {
    let mut by_key: BTreeMap<K, VecDeque<RunningListener>> = BTreeMap::new();
    for running in old {
        by_key.entry(key(&running.1)).or_default().push_back(running);
    }
    let mut pairs = Vec::new();
    let mut unpaired = Vec::new();
    for entry in new {
        match by_key.get_mut(&key(&entry)).and_then(VecDeque::pop_front) {
            Some(running) => pairs.push((running, entry)),
            None => unpaired.push(entry),
        }
    }
    (pairs, by_key.into_values().flatten().collect(), unpaired)
}

#[cfg(test)]
mod tests {
    use super::Difference::{Added, Changed, Removed};
    use super::*;
    use pico_core::agent::Service;
    use pico_core::agent::TcpOptions;

    fn entry(endpoint: &str, port: u16) -> Entry {
        let service = Service { host: "localhost".into(), port };
        Entry {
            options: ListenerOptions::new(endpoint.parse().unwrap(), service),
            users_file: None,
        }
    }

    fn at(worker: u16, id: u64) -> Location {
        (WorkerId(worker), ListenerId(id))
    }

    #[test]
    fn reload_sends_only_changed_listeners_to_workers() {
        let mut table = ListenerTable::new(vec![entry("a", 1), entry("b", 1), entry("a", 2)], 2);
        assert_eq!(table.reconcile(vec![entry("a", 2), entry("a", 1), entry("b", 1)]), []);
        assert_eq!(
            table.reconcile(vec![entry("a", 3), entry("a", 1), entry("c", 1)]),
            [
                (at(0, 1), Changed(entry("a", 3))),
                (at(1, 0), Removed(entry("b", 1))),
                (at(1, 2), Added(entry("c", 1))),
            ]
        );
        let protected = Entry { users_file: Some("users".into()), ..entry("a", 1) };
        let mut tcp = entry("c", 1);
        tcp.options.tcp = Some(TcpOptions::default());
        assert_eq!(
            table.reconcile(vec![entry("a", 3), protected.clone(), tcp.clone()]),
            [
                (at(0, 0), Changed(protected)),
                (at(1, 2), Removed(entry("c", 1))),
                (at(1, 3), Added(tcp)),
            ]
        );
    }
}
