//! Timeouts for the connections and requests that wait for the control plane.
//!
//! The control plane answers every message, but its thread can be stalled or far behind.

use crate::basics::id::ConnId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::basics::timers::TimerQueue;
use crate::node::message::CallId;

/// What waits for which answer of the control plane.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(in crate::node::worker) enum Wait {
    /// A new connection or tunnel waits for its quota.
    Quota(ConnId),
    /// The request with this serial number waits for the receipt of a rate limit.
    RateLimit(ConnId, u64),
    /// A call waits for an upstream.
    Upstream(CallId),
}

/// The waits in progress, each with its deadline.
#[derive(Default, Debug)]
pub(super) struct Waits(TimerQueue<Wait>);

impl Waits {
    pub(super) fn begin(&mut self, now: Instant, wait: Wait) {
        let timeout = match wait {
            Wait::Quota(_) | Wait::RateLimit(..) => DECISION_TIMEOUT,
            Wait::Upstream(_) => UPSTREAM_TIMEOUT,
        };
        self.0.schedule(wait, Some(now + timeout));
    }

    /// Ends a wait. Returns `false` if it has already timed out, so that the answer is too late.
    pub(super) fn finish(&mut self, wait: Wait) -> bool {
        let before = self.0.len();
        self.0.forget(wait);
        self.0.len() < before
    }

    /// Removes and returns a wait that has timed out.
    pub(super) fn expire(&mut self, now: Instant) -> Option<Wait> {
        self.0.pop(now)
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.0.deadline()
    }
}

/// The maximum time to wait for a decision that another thread makes without delay.
pub(in crate::node::worker) const DECISION_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum time to wait for an upstream. The control plane holds such calls on purpose, so this
/// must exceed its longest hold.
const UPSTREAM_TIMEOUT: Duration = Duration::from_secs(30);
