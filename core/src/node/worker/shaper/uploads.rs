//! Slows down request bodies by passing on the callee's credit in small slices.
//!
//! The data stays with the client. It is charged when it arrives, so idle connections cost nothing.

use super::ReleasedEvents;
use super::scheduler::{Scheduler, min_slice};
use crate::basics::prelude::*;
use crate::basics::varint::to_usize;
use crate::node::message::CallId;
use crate::node::worker::io::Io;
use crate::protocols::rpc::StreamEvent;
use alloc::collections::btree_map::Entry;

/// The unfinished request bodies of tenants that have a limit.
#[derive(Debug)]
pub(super) struct Uploads {
    calls: BTreeMap<CallId, Upload>,
    pub(super) scheduler: Scheduler,
}

#[derive(Default, Debug)]
struct Upload {
    tenant: Arc<str>,
    queue_ticket: Option<u64>,
    /// The callee's credit that the client has not received yet.
    withheld_credit: usize,
    /// The credit that the client has received under the limit `rate`, and not used yet. Only this
    /// credit is charged: a large window from before a low limit would cause hours of debt.
    unused_credit: usize,
    rate: u64,
    last_slice: usize,
}

impl Uploads {
    pub(super) fn new(workers: u16) -> Self {
        Self { calls: BTreeMap::new(), scheduler: Scheduler::new(workers) }
    }

    /// Returns the event if it can pass at once. `limit` returns the call's tenant and its rate.
    pub(super) fn on_credit<'a>(
        &mut self,
        io: &Io,
        (call, count): (CallId, usize),
        limit: impl FnOnce() -> Option<(&'a str, u64)>,
        out: &mut ReleasedEvents,
    ) -> Option<StreamEvent> {
        let upload = match self.calls.entry(call) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let Some((tenant, rate)) = limit() else { return Some(StreamEvent::Credit(count)) };
                entry.insert(Upload { tenant: tenant.into(), rate, ..Upload::default() })
            }
        };
        upload.withheld_credit = upload.withheld_credit.saturating_add(count);
        upload.request_slice(io, call, &mut self.scheduler);
        self.release_due(io, out);
        None
    }

    /// Charges the data that a client has sent.
    pub(super) fn on_data(
        &mut self,
        io: &Io,
        (call, length, end): (CallId, usize, bool),
        out: &mut ReleasedEvents,
    ) {
        let Some(upload) = self.calls.get_mut(&call) else { return };
        let count = length.min(upload.unused_credit);
        upload.unused_credit -= count;
        self.scheduler.charge(io.now(), &upload.tenant, count, upload.rate);
        if end {
            return self.remove(call);
        }
        upload.request_slice(io, call, &mut self.scheduler);
        self.release_due(io, out);
    }

    pub(super) fn remove(&mut self, call: CallId) {
        if let Some(Upload { tenant, queue_ticket: Some(ticket), .. }) = self.calls.remove(&call) {
            self.scheduler.cancel(&tenant, ticket);
        }
    }

    /// Runs the turns that are due.
    pub(super) fn release_due(&mut self, io: &Io, out: &mut ReleasedEvents) {
        while let Some(mut turn) = self.scheduler.next_round(io) {
            while let Some(call) = self.scheduler.next_call(io.now(), &mut turn) {
                let upload = self.calls.get_mut(&call).expect("removal cancels the ticket");
                if core::mem::replace(&mut upload.rate, turn.rate) != turn.rate {
                    upload.unused_credit = 0;
                }
                // Slices start small and grow, because many idle clients could use theirs at once.
                let grown = upload.last_slice.saturating_mul(4).max(to_usize(min_slice(turn.rate)));
                let count = turn.slice_bytes.min(grown).min(upload.withheld_credit);
                upload.withheld_credit -= count;
                upload.unused_credit = upload.unused_credit.saturating_add(count);
                upload.queue_ticket = None;
                upload.last_slice = count;
                out.push_back((call, StreamEvent::Credit(count)));
            }
        }
    }
}

impl Upload {
    /// Queues the call once the client has used half of its last slice.
    fn request_slice(&mut self, io: &Io, call: CallId, scheduler: &mut Scheduler) {
        if self.queue_ticket.is_none()
            && self.withheld_credit > 0
            && self.unused_credit <= self.last_slice / 2
        {
            self.queue_ticket = Some(scheduler.enqueue(io, &self.tenant, call));
        }
    }
}
