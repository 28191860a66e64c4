//! The bandwidth limits of tenants.
//!
//! The entry node's worker delays the stream events from a callee: data to slow down a download,
//! and credit to slow down an upload. To the call, that looks like a slow service. To a tunnel or
//! link, it looks like a slow client, so the stream's window bounds the delayed data and no other
//! stream is affected.

mod downloads;
mod scheduler;
mod uploads;

use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::cluster::management::Registry;
use crate::node::message::{BandwidthUsage, CallId};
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

/// The current time and limits.
#[derive(Clone, Copy)]
pub(super) struct Context<'a> {
    pub(super) now: Instant,
    pub(super) registry: &'a Registry,
}

impl Shaper {
    pub(super) fn new(workers: u16) -> Self {
        let downloads = Downloads::new(workers);
        let uploads = Uploads::new(workers);
        Self { downloads, uploads, released: ReleasedEvents::new() }
    }

    /// Returns a callee's event, unless the event is delayed. `tenant` returns the owner of the
    /// call's endpoint if the call is a client's, and the direction of the event is still open.
    pub(super) fn on_callee_event<'a>(
        &mut self,
        cx: Context<'_>,
        (call, event): (CallId, StreamEvent),
        tenant: impl FnOnce() -> Option<&'a str>,
    ) -> Option<StreamEvent> {
        let limit = || tenant().and_then(|name| Some((name, cx.bandwidth_limit(name)?)));
        let out = &mut self.released;
        match event {
            StreamEvent::Credit(count) => self.uploads.on_credit(cx, (call, count), limit, out),
            StreamEvent::Data { bytes, end } => {
                self.downloads.on_data(cx, (call, bytes, end), limit, out)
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
    pub(super) fn on_caller_event(&mut self, cx: Context<'_>, call: CallId, event: &StreamEvent) {
        match event {
            StreamEvent::Data { bytes, end } => {
                self.uploads.on_data(cx, (call, bytes.len(), *end), &mut self.released);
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

    pub(super) fn tick(&mut self, cx: Context<'_>) {
        self.downloads.release_due(cx, &mut self.released);
        self.uploads.release_due(cx, &mut self.released);
    }

    /// Returns the next event to deliver. Deliver all events before the next one from a callee.
    pub(super) fn poll(&mut self) -> Option<(CallId, StreamEvent)> {
        self.released.pop_front()
    }

    /// Takes the report for the other workers, if one is due.
    pub(super) fn take_report(&mut self) -> Option<BandwidthUsage> {
        self.has_report().then(|| BandwidthUsage {
            downloads: core::mem::take(&mut self.downloads.scheduler.usage_to_report),
            uploads: core::mem::take(&mut self.uploads.scheduler.usage_to_report),
        })
    }

    /// Returns the number of response bytes that the shaper holds back for a call.
    pub(super) fn delayed_bytes(&self, call: CallId) -> usize {
        self.downloads.buffered_bytes(call)
    }

    /// Returns whether there is an event or a report to take.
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

impl Context<'_> {
    /// Returns a tenant's limit in bytes per second, if it has one.
    fn bandwidth_limit(self, tenant: &str) -> Option<u64> {
        self.registry.tenant(tenant)?.limits.bandwidth
    }
}
