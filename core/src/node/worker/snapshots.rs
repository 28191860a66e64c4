//! Applies new snapshots, and other changes that can concern all connections.

use super::backlog::Task;
use super::{Worker, tunnels};
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::node::connections::tunnel::agent::AgentConnection;
use crate::node::model::snapshot::Snapshot;
use crate::routing::Routes;

impl Worker {
    /// Applies a change, or one of its many messages, and leaves the agents' tunnels to the backlog.
    pub(super) fn apply_change(&mut self, change: impl FnOnce(&mut Self)) {
        let already_dirty = self.conns.dirty_tunnel_count();
        change(self);
        self.conns.postpone_agents(already_dirty, |conn| self.backlog.push(conn, Task::Poll));
    }

    /// Performs the next batch of the tasks that changes have left, if it is due. Returns whether
    /// there were any tasks.
    #[cold]
    pub(super) fn run_backlog(&mut self) -> bool {
        let batch = self.backlog.take_batch(self.io.now());
        for &(conn, task) in &batch {
            match task {
                Task::Poll => self.conns.mark_dirty(conn),
                Task::SendUrls => {
                    let key = self.conns.agent(conn).and_then(AgentConnection::key_if_serving);
                    if let Some(key) = key.cloned() {
                        tunnels::send_urls(&self.io, &mut self.conns, conn, &key);
                    }
                }
                Task::ReverifyToken => {
                    self.with_authorizer(|authorizer, cx| authorizer.reverify_connection(cx, conn));
                }
            }
        }
        !batch.is_empty()
    }

    /// Replaces the routing table. A connection receives it only with its next input.
    pub(super) fn apply_routes(&mut self, routes: Arc<Routes>) {
        self.io.routes = Arc::clone(&routes);
        self.io.routes_serial += 1;
        self.router.set_routes(routes);
    }

    /// Replaces the configuration for all future requests, also on open connections.
    pub(super) fn apply_snapshot(&mut self, snapshot: Arc<Snapshot>) {
        self.reporter.forget_deleted_tenants(&mut self.io, &mut self.conns, &snapshot.registry);
        // Visiting every connection is expensive. The registry changes often, so a connection
        // receives a new one only with its next input.
        if !snapshot.is_equivalent_for_workers(&self.io.snapshot) {
            for entry in self.conns.values_mut() {
                entry.set_snapshot(&snapshot);
            }
        }
        let before = core::mem::replace(&mut self.io.snapshot, snapshot);
        if self.io.snapshot.is_cut_off && !before.is_cut_off {
            self.on_cut_off();
        }
        if self.io.snapshot.changes_access(&before) {
            self.rechecks.request_pass();
        }
        if before.registry.serial != self.io.snapshot.registry.serial {
            self.next_registry_sweep.get_or_insert(self.io.now() + SWEEP_DELAY);
            for conn in self.tunnels.with_changed_urls(&self.io, &before.registry) {
                self.backlog.push(conn, Task::SendUrls);
            }
            self.with_authorizer(|authorizer, cx| authorizer.withdraw_access(cx, &before.registry));
            self.public_ports.update(&before.registry, &self.io.snapshot.registry);
        }
        self.recheck_calls();
        if Arc::ptr_eq(&before.file_rules, &self.io.snapshot.file_rules) {
            return;
        }
        self.reporter.forget_rules();
        if before.rules.hosts != self.io.snapshot.rules.hosts {
            for (_, conn) in self.tunnels.serving() {
                self.backlog.push(conn, Task::SendUrls);
            }
        }
    }

    /// Ends the next calls that have lost their access. A change is confirmed only after the last.
    pub(super) fn recheck_calls(&mut self) {
        if let Some(serial) = self.rechecks.run_batch(&self.io, &mut self.conns) {
            self.public_ports.acknowledge(serial);
            self.report_ports();
        }
    }

    /// Acknowledges the registry and reports failures, unless the driver is still opening ports.
    pub(super) fn report_ports(&mut self) {
        while let Some(message) = self.public_ports.poll_report() {
            self.io.send_to_control_plane(message);
        }
    }

    /// Frees the old registries that idle connections hold, and the log throttles of deleted rules.
    pub(super) fn sweep_registries(&mut self, now: Instant) {
        if self.next_registry_sweep.take_if(|due| *due <= now).is_some() {
            self.reporter.forget_deleted_rules(&self.io.snapshot);
            for entry in self.conns.values_mut() {
                entry.update_tables(&self.io);
            }
        }
    }
}

/// The minimum time from a change to the sweep, which visits every connection.
const SWEEP_DELAY: Duration = Duration::from_secs(10);
