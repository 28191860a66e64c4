//! Counts a worker's client requests by endpoint, and reports them to the control plane.

use super::{Lifecycle, Worker};
use crate::basics::time::Instant;
use crate::cluster::management::Registry;
use crate::node::connections::connection::Role;
use crate::node::message::ToControlPlane;
use crate::proxy::call::Outcome;
use crate::proxy::traffic::Sample;
use crate::routing::Target;

impl Worker {
    /// Counts the end of a client request.
    pub(super) fn count_request_end(&mut self, outcome: &Outcome, mut sample: Sample) {
        self.counters.count_request_end(outcome);
        if let Some(trace) = &mut sample.trace {
            for (attempt, node) in &mut trace.attempts {
                let holder = match attempt.target {
                    Target::Node(instance) => Some(instance),
                    Target::Tunnel { .. } => attempt.bypassed_node,
                };
                *node = holder.and_then(|instance| self.links.node_name(instance));
            }
        }
        if let Some(batch) = self.traffic_meter.add(self.clock.now(), sample) {
            self.send_to_control_plane(ToControlPlane::Traffic(batch));
        }
    }

    pub(super) fn tick_traffic(&mut self, now: Instant) {
        if self.lifecycle != Lifecycle::Stopped
            && self.traffic_meter.deadline().is_some_and(|due| due <= now)
        {
            self.report_traffic();
        }
    }

    /// Returns whether a tenant exists or has existed.
    pub(super) fn has_tenants(&self) -> bool {
        !self.snapshot.registry.tenants.is_empty()
    }

    /// Reports the traffic if `new` deletes a tenant, so that a new tenant with the same name does
    /// not inherit the last seconds of usage.
    pub(super) fn report_traffic_on_tenant_deletion(&mut self, new: &Registry) {
        let old = &self.snapshot.registry;
        let is_deleted = |name: &str| old.tenant(name).is_some() && new.tenant(name).is_none();
        if self.traffic_meter.deadline().is_some()
            && new.tenants.changes_since(&old.tenants).into_iter().any(is_deleted)
        {
            self.report_traffic();
        }
    }

    /// Reports the last usage before the control plane stops.
    pub(super) fn report_final_traffic(&mut self) {
        if self.has_tenants() {
            // A call that has just ended is counted only when its connection is polled.
            while self.conns.dirty_client_count() > 0 && self.step() {}
            self.report_traffic();
        }
    }

    /// Sends all traffic so far to the control plane, including the progress of open calls.
    pub(super) fn report_traffic(&mut self) {
        let (now, slow) = (self.clock.now(), self.config.slow_request);
        let has_calls = self.counters.requests.in_flight > 0;
        let mut send = |batch: Option<_>| {
            self.actions.extend(batch.map(|batch| ToControlPlane::Traffic(batch).send()));
        };
        if has_calls {
            let clients =
                self.conns.values_mut().filter(|one| one.counted_role == Some(Role::Client));
            for entry in clients {
                entry.connection_mut().visit_calls(&mut |call| {
                    send(
                        call.sample_progress(now, slow)
                            .and_then(|one| self.traffic_meter.add(now, one)),
                    );
                });
            }
        }
        send(self.traffic_meter.take_batch(now));
        if has_calls {
            self.traffic_meter.schedule_report(now);
        }
    }
}
