//! Applies new snapshots.

use super::Worker;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::cluster::management::Registry;
use crate::node::model::snapshot::Snapshot;
use crate::routing::{EndpointId, Protocol, RouteKey};

impl Worker {
    /// Replaces the configuration for all future requests, also on open connections.
    pub(super) fn apply_snapshot(&mut self, snapshot: Arc<Snapshot>) {
        // Visiting every connection is expensive. The registry changes often, so a connection
        // receives a new one only with its next input.
        if !snapshot.is_equivalent_for_workers(&self.snapshot) {
            self.for_each_connection(|entry, _| entry.set_snapshot(&snapshot));
        }
        let before = core::mem::replace(&mut self.snapshot, snapshot);
        if self.snapshot.changes_access(&before) {
            self.rechecks.request_pass();
        }
        if before.registry.serial != self.snapshot.registry.serial {
            self.apply_managed_rules(&before.registry);
            self.with_authorizer(|it, cx| it.withdraw_access(cx, &before.registry));
            self.public_ports.update(&before.registry, &self.snapshot.registry);
        }
        self.recheck_calls();
        if Arc::ptr_eq(&before.file_rules, &self.snapshot.file_rules) {
            return;
        }
        self.refusal_throttles.forget_rules();
        if before.rules.hosts != self.snapshot.rules.hosts {
            for ((endpoint, _), conn) in self.serving_tunnels.clone() {
                self.send_urls(conn, &endpoint);
            }
        }
    }

    /// Ends the next calls that have lost their access. A change is confirmed only after the last.
    pub(super) fn recheck_calls(&mut self) {
        let now = self.clock.now();
        if let Some(serial) =
            self.rechecks.run_batch(now, self.unix_time, &self.snapshot, &mut self.conns)
        {
            self.public_ports.acknowledge(serial);
            self.report_ports();
        }
    }

    /// Acknowledges the registry and reports failures, unless the driver is still opening ports.
    pub(super) fn report_ports(&mut self) {
        while let Some(message) = self.public_ports.poll_report() {
            self.send_to_control_plane(message);
        }
    }

    /// Sends new URLs to the agents that the changes since `before` affect.
    fn apply_managed_rules(&mut self, before: &Registry) {
        self.next_registry_sweep.get_or_insert(self.clock.now() + SWEEP_DELAY);
        let public = self.config.public_url.as_ref();
        let Registry { domains, domains_by_endpoint: hosts, ports, .. } = &*self.snapshot.registry;
        let assigned = hosts
            .changes_since(&before.domains_by_endpoint)
            .into_iter()
            .map(str::parse::<EndpointId>);
        // A custom domain can be the usual host name of another endpoint.
        let changed = domains.changes_since(&before.domains).into_iter();
        let displaced = changed.filter_map(|host| public?.endpoint(host.as_bytes()));
        let keys = assigned.chain(displaced).flatten().map(RouteKey::http);
        let changed = ports.changes_since(&before.ports).into_iter();
        let changed =
            changed.flat_map(|key| ports.get(key).into_iter().chain(before.ports.get(key)));
        let of_ports = changed.flat_map(|port| RouteKey::for_all_protocols(&port.endpoint));
        let keys = keys.chain(of_ports.filter(|key| key.protocol != Protocol::Http));
        for key in keys.collect::<BTreeSet<_>>() {
            let tunnels = self.serving_tunnels.range((key.clone(), 0)..=(key.clone(), u64::MAX));
            for conn in tunnels.map(|(_, conn)| *conn).collect::<Vec<_>>() {
                self.send_urls(conn, &key);
            }
        }
    }

    /// Frees the old registries that idle connections hold, and the log throttles of deleted rules.
    pub(super) fn sweep_registries(&mut self, now: Instant) {
        if self.next_registry_sweep.take_if(|due| *due <= now).is_none() {
            return;
        }
        let Self { refusal_throttles, snapshot, conns, .. } = self;
        refusal_throttles.retain_rules(|rule| {
            snapshot.file_rules.combine(rule).is_some()
                || snapshot.registry.rules.get(rule).is_some()
        });
        for conn in conns.ids().collect::<Vec<_>>() {
            if let Some(entry) = conns.get_mut(conn) {
                entry.update_registry(snapshot);
            }
        }
    }
}

/// The minimum time from a change to the sweep, which visits every connection.
const SWEEP_DELAY: Duration = Duration::from_secs(10);
