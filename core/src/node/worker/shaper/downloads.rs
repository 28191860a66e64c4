//! Slows down responses by delaying their data.
//!
//! Delaying credit would not limit responses that fit into their initial window.

use super::ReleasedEvents;
use super::scheduler::Scheduler;
use crate::basics::prelude::*;
use crate::basics::reason::{Blame, Ending};
use crate::node::message::CallId;
use crate::node::worker::io::Io;
use crate::protocols::head::Fields;
use crate::protocols::rpc::{Reset, StreamEvent};
use crate::proxy::call::Body;

/// The responses that have delayed data.
#[derive(Debug)]
pub(super) struct Downloads {
    calls: BTreeMap<CallId, Download>,
    pub(super) scheduler: Scheduler,
}

#[derive(Debug)]
struct Download {
    tenant: Arc<str>,
    queue_ticket: u64,
    body: Body,
    /// The number of bytes in `body`.
    buffered_bytes: usize,
    /// The reset that follows the data.
    deferred_reset: Option<Reset>,
}

impl Downloads {
    pub(super) fn new(workers: u16) -> Self {
        Self { calls: BTreeMap::new(), scheduler: Scheduler::new(workers) }
    }

    /// Returns the event if it can pass at once. `limit` returns the call's tenant and its rate.
    pub(super) fn on_data<'a>(
        &mut self,
        io: &Io,
        (call, bytes, end): (CallId, BytesMut, bool),
        limit: impl FnOnce() -> Option<(&'a str, u64)>,
        out: &mut ReleasedEvents,
    ) -> Option<StreamEvent> {
        let length = bytes.len();
        if let Some(download) = self.calls.get_mut(&call) {
            download.buffered_bytes += length;
            download.body.push(bytes, end);
        } else if length > 0
            && let Some((tenant, rate)) = limit()
            && !self.scheduler.try_charge(io.now(), tenant, length, rate)
        {
            let tenant = tenant.into();
            let mut body = Body::new(false, None);
            body.push(bytes, end);
            let ticket = self.scheduler.enqueue(io, &tenant, call);
            self.calls.insert(
                call,
                Download {
                    tenant,
                    queue_ticket: ticket,
                    body,
                    buffered_bytes: length,
                    deferred_reset: None,
                },
            );
            self.release_due(io, out);
        } else {
            return Some(StreamEvent::Data { bytes, end });
        }
        None
    }

    /// Returns the event if it can pass at once.
    pub(super) fn on_trailers(&mut self, call: CallId, fields: Fields) -> Option<StreamEvent> {
        let Some(download) = self.calls.get_mut(&call) else {
            return Some(StreamEvent::Trailers(fields));
        };
        download.body.push_trailers(fields);
        None
    }

    /// Returns the event if it can pass at once. The client still receives a complete response, and
    /// the data that a service has sent before its own reset, which can arrive as `ConnectionLost`.
    pub(super) fn on_reset(&mut self, call: CallId, reset: Reset) -> Option<StreamEvent> {
        let follows_data =
            reset.reason.ends_as(Ending::PeerReset) || reset.reason.cause().blame == Blame::Nobody;
        if let Some(download) = self.calls.get_mut(&call)
            && (follows_data || download.body.has_ended())
        {
            download.deferred_reset.get_or_insert(reset);
            return None;
        }
        self.remove(call);
        Some(StreamEvent::Reset(reset))
    }

    pub(super) fn remove(&mut self, call: CallId) {
        if let Some(download) = self.calls.remove(&call) {
            self.scheduler.cancel(&download.tenant, download.queue_ticket);
        }
    }

    pub(super) fn buffered_bytes(&self, call: CallId) -> usize {
        self.calls.get(&call).map_or(0, |download| download.buffered_bytes)
    }

    /// Runs the turns that are due.
    pub(super) fn release_due(&mut self, io: &Io, out: &mut ReleasedEvents) {
        while let Some(mut turn) = self.scheduler.next_round(io) {
            while let Some(call) = self.scheduler.next_call(io.now(), &mut turn) {
                let download = self.calls.get_mut(&call).expect("removal cancels the ticket");
                let count = turn.slice_bytes.min(download.buffered_bytes);
                self.scheduler.charge(io.now(), &download.tenant, count, turn.rate);
                download.buffered_bytes -= count;
                download.body.add_credit(count);
                out.extend(
                    core::iter::from_fn(|| download.body.next_event()).map(|event| (call, event)),
                );
                if download.buffered_bytes > 0 {
                    download.queue_ticket = self.scheduler.enqueue(io, &download.tenant, call);
                } else {
                    out.extend(
                        download.deferred_reset.map(|reset| (call, StreamEvent::Reset(reset))),
                    );
                    self.calls.remove(&call);
                }
            }
        }
    }
}
