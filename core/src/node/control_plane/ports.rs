//! Reports to the cluster the public ports on which this node cannot listen (`spec/ports.md`).

use super::ControlPlane;
use crate::basics::id::WorkerId;
use crate::basics::prelude::*;
use crate::basics::unix_time::UnixTime;
use crate::cluster::management::PortIndex;
use crate::cluster::management::port::{BindFailures, bind_failures_key};
use crate::cluster::records::{Kind, NEVER_EXPIRES, Record};
use crate::interface::event::Event;
use crate::node::api::management::ports::live_bind_failures;

impl ControlPlane {
    /// Handles a worker's report.
    pub(super) fn on_port_failures(&mut self, worker: WorkerId, failures: BindFailures) {
        let known = self.port_failures.entry(worker).or_default();
        for (cause, numbers) in &failures {
            let is_new = |number: &&u16| known.get(cause).is_none_or(|it| !it.contains(number));
            for &port in numbers.iter().filter(is_new) {
                self.events.push(Event::PortUnavailable { port, reason: cause.clone() });
            }
        }
        *known = failures;
        // Node IDs can be random. A node that is only unreachable writes its record again.
        let live: BTreeSet<_> = self.unavailable_ports().map(|(node, ..)| node).collect();
        let all = self.ports().into_iter().flat_map(|it| it.bind_failures.keys());
        let stale: Vec<_> =
            all.filter(|it| !live.contains(it.as_str())).map(|it| bind_failures_key(it)).collect();
        for key in stale {
            _ = self.records.delete_until(Kind::PORT, key.as_bytes(), UnixTime::from_unix(0));
        }
        self.write_port_failures();
        self.pump_records();
    }

    /// Updates this node's record, which can also be left from an earlier run. The caller must then
    /// pump the records.
    pub(super) fn write_port_failures(&mut self) {
        let mut all = BindFailures::new();
        let each = self.port_failures.values().flatten();
        let each = each.flat_map(|(cause, numbers)| numbers.iter().map(move |it| (cause, *it)));
        for (cause, number) in each.take(FAILURES_MAX) {
            all.entry(cause.clone()).or_default().insert(number);
        }
        let key = bind_failures_key(&self.config.node_id).into_bytes();
        let value = serde_json::to_vec(&all).ok().filter(|_| !all.is_empty());
        if self.records.get(Kind::PORT, &key) != value.as_deref() {
            _ = match value {
                Some(value) => self.records.put(Kind::PORT, &key, &value, NEVER_EXPIRES),
                None => self.records.delete_until(Kind::PORT, &key, UnixTime::from_unix(0)),
            };
        }
    }

    pub(super) fn port_failure_record(&self) -> Option<&Record> {
        self.records.record(Kind::PORT, bind_failures_key(&self.config.node_id).as_bytes())
    }

    pub(in crate::node) fn ports(&self) -> Option<&PortIndex> {
        self.management.as_ref().map(|it| &it.index().ports)
    }

    /// Iterates over the live nodes that cannot listen on a port, with each cause and its ports.
    pub(in crate::node) fn unavailable_ports(
        &self,
    ) -> impl Iterator<Item = (&str, &str, &BTreeSet<u16>)> {
        let nodes = (&*self.config.node_id, self.cluster.as_ref().map(|it| &it.peers));
        self.ports().into_iter().flat_map(move |ports| live_bind_failures(ports, nodes))
    }
}

/// The number of failures that fit into a record.
const FAILURES_MAX: usize = 8_000;
