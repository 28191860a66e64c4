//! The bandwidth limits of tenants.
//!
//! The entry node's worker delays the stream events from a callee: data to slow down a download,
//! and credit to slow down an upload. To the call, that looks like a slow service. To a tunnel or
//! link, it looks like a slow client, so the stream's window bounds the delayed data and no other
//! stream is affected.

mod downloads;
mod scheduler;
mod uploads;

use super::connections::Connections;
use super::io::Io;
use crate::basics::id::WorkerId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::node::message::{BandwidthUsage, CallId, ToWorker};
use crate::protocols::rpc::StreamEvent;
use downloads::Downloads;
use uploads::Uploads;

/// The traffic shaper of one worker.
#[derive(Debug)]
pub(super) struct Shaper {
    downloads: Downloads,
    uploads: Uploads,
    released: ReleasedEvents,
}

/// The delayed events that are now due for delivery to their callers.
type ReleasedEvents = VecDeque<(CallId, StreamEvent)>;

impl Shaper {
    pub(super) fn new(workers: u16) -> Self {
        let downloads = Downloads::new(workers);
        let uploads = Uploads::new(workers);
        Self { downloads, uploads, released: ReleasedEvents::new() }
    }

    /// Returns a callee's event, unless its tenant's bandwidth limit delays the event.
    #[inline(never)]
    pub(super) fn on_callee_event(
        &mut self,
        io: &Io,
        conns: &Connections,
        call: CallId,
        event: StreamEvent,
    ) -> Option<StreamEvent> {
        let is_credit = matches!(event, StreamEvent::Credit(_));
        // A limit applies only to a client's call, while the direction of the event is still open.
        let limit = || {
            let call = conns.call(call)?;
            let is_open = call.is_in_flight() && !(is_credit && call.bodies().0.is_finished());
            let key = call.stats.endpoint.as_ref().filter(|_| is_open)?;
            let tenant = io.snapshot.registry.charged_tenant(&key.id);
            Some((tenant, bandwidth_limit(io, tenant)?))
        };
        let out = &mut self.released;
        match event {
            StreamEvent::Credit(count) => self.uploads.on_credit(io, (call, count), limit, out),
            StreamEvent::Data { bytes, end } => {
                self.downloads.on_data(io, (call, bytes, end), limit, out)
            }
            StreamEvent::Trailers(fields) => self.downloads.on_trailers(call, fields),
            StreamEvent::Reset(reset) => {
                self.uploads.remove(call);
                self.downloads.on_reset(call, reset)
            }
            StreamEvent::Request { .. } | StreamEvent::Response { .. } => Some(event),
        }
    }

    /// Observes a caller's event, which is never delayed.
    #[inline(never)]
    pub(super) fn on_caller_event(&mut self, io: &Io, call: CallId, event: &StreamEvent) {
        match event {
            StreamEvent::Data { bytes, end } => {
                self.uploads.on_data(io, (call, bytes.len(), *end), &mut self.released);
            }
            StreamEvent::Trailers(_) => self.uploads.remove(call),
            StreamEvent::Reset(_) => {
                self.uploads.remove(call);
                self.downloads.remove(call);
            }
            StreamEvent::Request { .. } | StreamEvent::Response { .. } | StreamEvent::Credit(_) => {
            }
        }
    }

    /// Counts the bandwidth that another worker has used.
    pub(super) fn on_report(&mut self, now: Instant, report: &BandwidthUsage) {
        self.downloads.scheduler.on_report(now, &report.downloads);
        self.uploads.scheduler.on_report(now, &report.uploads);
    }

    /// Releases the delayed events that are due.
    pub(super) fn tick(&mut self, io: &Io) {
        self.downloads.release_due(io, &mut self.released);
        self.uploads.release_due(io, &mut self.released);
    }

    /// Returns the next event to deliver. Deliver all events before the next one from a callee.
    pub(super) fn poll(&mut self) -> Option<(CallId, StreamEvent)> {
        self.released.pop_front()
    }

    /// Sends the bandwidth that this worker has used to the other workers, if that is due.
    pub(super) fn report_usage(&mut self, io: &mut Io) {
        if !self.has_report() {
            return;
        }
        let usage = Arc::new(BandwidthUsage {
            downloads: core::mem::take(&mut self.downloads.scheduler.usage_to_report),
            uploads: core::mem::take(&mut self.uploads.scheduler.usage_to_report),
        });
        for other in (0..io.config.workers).map(WorkerId).filter(|other| *other != io.id) {
            io.actions.push_back(ToWorker::Bandwidth(Arc::clone(&usage)).send(other));
        }
    }

    /// Returns the number of response bytes that the shaper holds back for a call.
    pub(super) fn delayed_bytes(&self, call: CallId) -> usize {
        self.downloads.buffered_bytes(call)
    }

    /// Returns whether there is an event to deliver or a report to send.
    #[inline]
    pub(super) fn has_output(&self) -> bool {
        !self.released.is_empty() || self.has_report()
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let uploads = self.uploads.scheduler.deadline();
        self.downloads.scheduler.deadline().into_iter().chain(uploads).min()
    }

    const fn has_report(&self) -> bool {
        !self.downloads.scheduler.usage_to_report.is_empty()
            || !self.uploads.scheduler.usage_to_report.is_empty()
    }
}

/// Returns a tenant's limit in bytes per second, if it has one.
fn bandwidth_limit(io: &Io, tenant: &str) -> Option<u64> {
    io.snapshot.registry.tenant(tenant)?.limits.bandwidth
}
