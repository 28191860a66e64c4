//! The order and pace of the webhook's attempts.

use super::Delivery;
use crate::basics::occupancy::Occupancy;
use crate::basics::time::Instant;
use crate::routing::EndpointId;
use alloc::collections::BTreeSet;
use core::cmp::Reverse;

/// The endpoints whose event waits for a free slot.
///
/// Events with the fewest failures go first, and the newest of those. A backlog of events that the
/// receiver rejects or answers slowly therefore does not delay a new event. An event that joins a
/// backlog of its own tenant yields to the events of other tenants.
#[derive(Default, Debug)]
pub(super) struct Queue {
    order: BTreeSet<(u32, IsBacklog, Reverse<Instant>, EndpointId)>,
    tenants: Occupancy,
    endpoints: BTreeSet<EndpointId>,
    /// No attempt starts before this time.
    paused_until: Instant,
    /// No retry starts before this time.
    retries_paused_until: Instant,
}

type IsBacklog = bool;

impl Queue {
    /// Adds an endpoint, unless it is already waiting.
    pub(super) fn push(&mut self, now: Instant, endpoint: EndpointId, failures: u32) {
        if self.endpoints.insert(endpoint.clone()) {
            let is_backlog =
                self.tenants.amount_of(endpoint.tenant_name()) >= Delivery::CONCURRENCY;
            self.tenants.add(endpoint.tenant_name(), 1);
            self.order.insert((failures, is_backlog, Reverse(now), endpoint));
        }
    }

    /// Removes the next endpoint, if its attempt can start beside `in_flight` others.
    pub(super) fn pop(&mut self, now: Instant, in_flight: usize) -> Option<EndpointId> {
        self.deadline(in_flight).filter(|due| *due <= now)?;
        let (.., endpoint) = self.order.pop_first()?;
        self.tenants.subtract(endpoint.tenant_name(), 1);
        self.endpoints.take(&endpoint)
    }

    pub(super) fn pause(&mut self, until: Instant) {
        self.paused_until = self.paused_until.max(until);
    }

    pub(super) const fn pause_retries(&mut self, until: Instant) {
        self.retries_paused_until = until;
    }

    /// Returns when the next attempt can start. Retries leave half of the slots to new events.
    pub(super) fn deadline(&self, in_flight: usize) -> Option<Instant> {
        let (failures, _, Reverse(added), _) = self.order.first()?;
        let due = self.paused_until.max(*added);
        if *failures == 0 {
            (in_flight < Delivery::CONCURRENCY).then_some(due)
        } else {
            (in_flight < Delivery::CONCURRENCY / 2).then_some(due.max(self.retries_paused_until))
        }
    }
}
