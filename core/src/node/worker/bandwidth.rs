//! Passes the stream events of tenants' calls through the worker's traffic shaper.

use super::{Lifecycle, Worker};
use crate::basics::id::WorkerId;
use crate::basics::prelude::*;
use crate::node::message::{CallId, ToWorker};
use crate::node::worker::shaper::Context;
use crate::protocols::rpc::StreamEvent;

impl Worker {
    /// Delivers a callee's event now, or when its tenant's bandwidth allows.
    #[inline(never)]
    pub(super) fn shape_callee_event(&mut self, id: CallId, event: StreamEvent) {
        let is_credit = matches!(event, StreamEvent::Credit(_));
        let tenant = || {
            let call = self.conns.get(id.conn)?.connection().call(id.serial)?;
            let is_open = call.is_in_flight() && !(is_credit && call.bodies().0.is_finished());
            let key = call.stats.endpoint.as_ref().filter(|_| is_open)?;
            Some(self.snapshot.registry.charged_tenant(&key.id))
        };
        let cx = Context { now: self.clock.now(), registry: &self.snapshot.registry };
        if let Some(event) = self.shaper.on_callee_event(cx, (id, event), tenant) {
            self.deliver_to_caller(id, event);
        } else {
            // The delayed data counts as the connection's when it is next measured.
            self.conns.mark_dirty(id.conn);
            self.deliver_released();
        }
    }

    #[inline(never)]
    pub(super) fn shape_caller_event(&mut self, call: CallId, event: &StreamEvent) {
        let cx = Context { now: self.clock.now(), registry: &self.snapshot.registry };
        self.shaper.on_caller_event(cx, call, event);
    }

    pub(super) fn tick_shaper(&mut self) {
        if self.has_tenants() && self.lifecycle != Lifecycle::Stopped {
            self.shaper.tick(Context { now: self.clock.now(), registry: &self.snapshot.registry });
            self.deliver_released();
        }
    }

    /// Delivers the shaper's events and its report. Returns whether there were any.
    #[inline]
    pub(super) fn pump_shaper(&mut self) -> bool {
        let has_output = self.shaper.has_output() && self.lifecycle != Lifecycle::Stopped;
        if has_output {
            self.deliver_released();
            self.report_bandwidth();
        }
        has_output
    }

    fn deliver_released(&mut self) {
        while let Some((call, event)) = self.shaper.poll() {
            self.deliver_to_caller(call, event);
        }
    }

    fn report_bandwidth(&mut self) {
        let Some(report) = self.shaper.take_report().map(Arc::new) else { return };
        let others = (0..self.workers).map(WorkerId).filter(|other| *other != self.id);
        self.actions.extend(others.map(|to| ToWorker::Bandwidth(Arc::clone(&report)).send(to)));
    }
}
