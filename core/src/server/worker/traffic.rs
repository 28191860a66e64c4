//! Counts a worker's client requests by endpoint, and reports them to the control plane.

use super::{Lifecycle, Worker};
use crate::call::Outcome;
use crate::routing::Place;
use crate::server::connection::Role;
use crate::server::message::ToNode;
use crate::time::Instant;
use crate::traffic::Sample;

impl Worker {
    /// Counts the end of a client request.
    pub(super) fn count_end(&mut self, outcome: &Outcome, mut sample: Sample) {
        self.tally.end(outcome);
        if let Some(trace) = &mut sample.trace {
            for (attempt, node) in &mut trace.attempts {
                let holder = match attempt.place {
                    Place::Node(boot) => Some(boot),
                    Place::Tunnel { .. } => attempt.holder,
                };
                *node = holder.and_then(|boot| self.links.node_name(boot));
            }
        }
        if let Some(batch) = self.meter.add(self.clock.now(), sample) {
            self.send_to_node(ToNode::Traffic(batch));
        }
    }

    pub(super) fn tick_traffic(&mut self, now: Instant) {
        if self.lifecycle != Lifecycle::Over && self.meter.deadline().is_some_and(|due| due <= now)
        {
            self.report_traffic();
        }
    }

    /// Sends all traffic so far to the control plane, including the progress of open calls.
    pub(super) fn report_traffic(&mut self) {
        let (now, slow) = (self.clock.now(), self.options.slow_request());
        let has_calls = self.tally.requests.in_flight > 0;
        let mut send = |batch: Option<_>| {
            self.actions.extend(batch.map(|batch| ToNode::Traffic(batch).send()));
        };
        if has_calls {
            let clients = self.conns.values_mut().filter(|one| one.counted == Some(Role::Client));
            for entry in clients {
                entry.connection_mut().visit_calls(&mut |call| {
                    send(call.sample_open(now, slow).and_then(|one| self.meter.add(now, one)));
                });
            }
        }
        send(self.meter.take(now));
        if has_calls {
            self.meter.schedule(now);
        }
    }
}
