//! Reports to the cluster the public ports on which this node cannot listen (`spec/management.md`).

use super::io::Io;
use crate::basics::id::WorkerId;
use crate::basics::prelude::*;
use crate::basics::unix_time::UnixTime;
use crate::cluster::management::PortIndex;
use crate::cluster::management::port::{BindFailures, bind_failures_key};
use crate::cluster::records::{self, Kind, NEVER_EXPIRES, Record};
use crate::interface::log_event::LogEvent;
use crate::node::api::management::ports::live_bind_failures;
use crate::routing::Peers;

/// The public ports on which each worker cannot listen.
#[derive(Debug)]
pub(super) struct PortFailures {
    node_name: String,
    by_worker: BTreeMap<WorkerId, BindFailures>,
}

impl PortFailures {
    pub(super) fn new(node_name: &str) -> Self {
        Self { node_name: node_name.into(), by_worker: BTreeMap::new() }
    }

    /// Handles a worker's report, and logs its new failures.
    pub(super) fn on_report(&mut self, io: &mut Io, worker: WorkerId, failures: BindFailures) {
        let known = self.by_worker.entry(worker).or_default();
        for (cause, numbers) in &failures {
            let is_new = |number: &&u16| known.get(cause).is_none_or(|old| !old.contains(number));
            for &port in numbers.iter().filter(is_new) {
                io.log(LogEvent::PortUnavailable { port, reason: cause.clone() });
            }
        }
        *known = failures;
    }

    /// Deletes the records of the nodes that are not live, because node IDs can be random. A node
    /// that is only unreachable writes its record again.
    pub(super) fn delete_stale_records(
        &self,
        records: &mut records::Machine,
        ports: &PortIndex,
        peers: &Peers,
    ) {
        let live: BTreeSet<_> = self.of_live_nodes(ports, peers).map(|(node, ..)| node).collect();
        for node in ports.bind_failures.keys().filter(|node| !live.contains(node.as_str())) {
            let key = bind_failures_key(node);
            _ = records.delete_until(Kind::PORT, key.as_bytes(), UnixTime::from_unix(0));
        }
    }

    /// Updates this node's record.
    pub(super) fn write(&self, records: &mut records::Machine) {
        let mut all = BindFailures::new();
        let each = self.by_worker.values().flatten();
        let each =
            each.flat_map(|(cause, numbers)| numbers.iter().map(move |number| (cause, *number)));
        for (cause, number) in each.take(FAILURES_MAX) {
            all.entry(cause.clone()).or_default().insert(number);
        }
        let key = bind_failures_key(&self.node_name).into_bytes();
        let value = serde_json::to_vec(&all).ok().filter(|_| !all.is_empty());
        if records.get(Kind::PORT, &key) != value.as_deref() {
            _ = match value {
                Some(value) => records.put(Kind::PORT, &key, &value, NEVER_EXPIRES),
                None => records.delete_until(Kind::PORT, &key, UnixTime::from_unix(0)),
            };
        }
    }

    /// Corrects this node's record if it has `changed`, because it can be left from an earlier run.
    pub(super) fn on_record(&self, records: &mut records::Machine, changed: &Record) {
        if self.record(records) == Some(changed) {
            self.write(records);
        }
    }

    /// Returns this node's record.
    pub(super) fn record<'a>(&self, records: &'a records::Machine) -> Option<&'a Record> {
        records.record(Kind::PORT, bind_failures_key(&self.node_name).as_bytes())
    }

    /// Iterates over the live nodes that cannot listen on a port, with each cause and its ports.
    pub(super) fn of_live_nodes<'a>(
        &'a self,
        ports: &'a PortIndex,
        peers: &'a Peers,
    ) -> impl Iterator<Item = (&'a str, &'a str, &'a BTreeSet<u16>)> {
        live_bind_failures(ports, (&self.node_name, Some(peers)))
    }
}

/// The number of failures that fit into a record.
const FAILURES_MAX: usize = 8_000;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::time::Instant;
    use crate::node::control_plane::test_kit::empty_records;

    fn in_use<const N: usize>(ports: [u16; N]) -> BindFailures {
        [("in use".into(), ports.into())].into()
    }

    #[test]
    fn each_failure_is_logged_once() {
        let mut io = Io::new(Instant::ZERO, 1);
        let mut failures = PortFailures::new("a");
        failures.on_report(&mut io, WorkerId(0), in_use([80]));
        failures.on_report(&mut io, WorkerId(0), in_use([80, 81]));
        assert_eq!(core::iter::from_fn(|| io.poll()).count(), 2);
    }

    #[test]
    fn record_of_an_earlier_run_is_deleted() {
        let mut records = empty_records();
        let mut earlier = PortFailures::new("a");
        earlier.on_report(&mut Io::new(Instant::ZERO, 1), WorkerId(0), in_use([80]));
        earlier.write(&mut records);
        let record = earlier.record(&records).unwrap().clone();
        PortFailures::new("a").on_record(&mut records, &record);
        assert_eq!(records.get(Kind::PORT, &record.key), None);
    }
}
