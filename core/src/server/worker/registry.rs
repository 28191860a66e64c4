//! Applies changes to managed rules and domains, at a cost that depends only on the change.

use super::Worker;
use crate::basics::sorted_set::SortedSet;
use crate::basics::time::Instant;
use crate::cluster::management::Registry;
use crate::routing::{EndpointId, RouteKey};
use alloc::vec::Vec;
use core::time::Duration;

impl Worker {
    /// Sends new URLs to the agents that the changes since `before` affect.
    pub(super) fn apply_managed_rules(&mut self, before: &Registry) {
        self.registry_sweep.get_or_insert(self.clock.now() + SWEEP_DELAY);
        let Some(public) = &self.settings.public_url else { return };
        let Registry { domains, hosts, .. } = &*self.snapshot.registry;
        let assigned = hosts.changes_since(&before.hosts).into_iter().map(str::parse::<EndpointId>);
        // A custom domain can be the usual host name of another endpoint.
        let changed = domains.changes_since(&before.domains).into_iter();
        let displaced = changed.filter_map(|host| public.endpoint(host.as_bytes()));
        let keys = assigned.chain(displaced).flatten().map(RouteKey::http);
        for key in keys.collect::<SortedSet<_>>() {
            let tunnels = self.serving.range((key.clone(), 0)..=(key.clone(), u64::MAX));
            for conn in tunnels.map(|(_, conn)| *conn).collect::<Vec<_>>() {
                self.send_urls(conn, &key);
            }
        }
    }

    /// Frees the old registries that idle connections hold, and the log throttles of deleted rules.
    pub(super) fn sweep_registries(&mut self, now: Instant) {
        if self.registry_sweep.take_if(|due| *due <= now).is_none() {
            return;
        }
        let Self { refusals, snapshot, conns, .. } = self;
        refusals.retain_rules(|rule| {
            snapshot.rules.in_file(rule).is_some() || snapshot.registry.rules.get(rule).is_some()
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
