//! The replicated state of an endpoint's latest webhook event (`spec/objects.md`).

use super::{Cause, Millis};
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;

/// The latest event for an endpoint. Of two notices, the greater one is current.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Notification {
    /// Normally a time. An `offline` event that cannot have reached the receiver has the version
    /// of its predecessor plus 1, so that it does not replace an event that another sender sent.
    pub(super) version: u64,
    pub(super) delivery_state: DeliveryState,
    /// The node that created the notice.
    pub(super) author: InstanceId,
    pub(super) created: Millis,
    /// The number of outages that have had a notice, including this one.
    pub(super) outage_count: u64,
    /// Identifies the outage. All nodes derive the same ID from the same history.
    pub(super) id: u64,
    pub(super) offline_since: Millis,
    pub(super) cause: Cause,
    /// When the endpoint came back, or `None` if the event reports the start of the outage.
    pub(super) recovered_at: Option<Millis>,
}

/// How far the delivery of an event has got.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum DeliveryState {
    /// No finished attempt has sent the event.
    Unsent,
    /// The event was false, and was never sent.
    Canceled,
    /// An attempt has failed, but the event may have reached the receiver.
    Attempted,
    /// The event needs no further attempt, and may have reached the receiver.
    Done,
}

impl Notification {
    /// Returns the ID by which a receiver recognizes duplicates of the event.
    pub(super) fn event_id(&self) -> String {
        format!(
            "evt_{:016x}_{}",
            self.id,
            if self.recovered_at.is_some() { "online" } else { "offline" }
        )
    }

    pub(super) const fn is_pending(&self) -> bool {
        matches!(self.delivery_state, DeliveryState::Unsent | DeliveryState::Attempted)
    }

    /// Returns whether the receiver may consider the endpoint offline.
    pub(super) fn is_outage(&self) -> bool {
        self.recovered_at.is_none() && self.delivery_state != DeliveryState::Canceled
    }

    /// Returns the notice after the event may have reached the receiver at `now`.
    pub(super) fn after_send(self, delivery_state: DeliveryState, now: Millis) -> Self {
        let is_first = self.delivery_state == DeliveryState::Unsent && self.recovered_at.is_none();
        let version = if is_first { now.max(self.version) } else { self.version };
        Self { version, delivery_state, ..self }
    }
}
