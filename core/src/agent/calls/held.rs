//! Calls that wait for their service to accept connections again (`service.retry-for`).
//!
//! A held call gets no flow-control credit, so it buffers at most its initial window, and the
//! stream limit of the tunnels bounds the number of such calls.

use super::CallId;
use crate::agent::listeners::ListenerKey;
use alloc::collections::{BTreeMap, VecDeque};
use core::time::Duration;

/// The held calls of each listener that has any. A call that the server resets stays in its queue
/// until the next attempt.
#[derive(Default, Debug)]
pub(crate) struct Held(BTreeMap<ListenerKey, VecDeque<CallId>>);

impl Held {
    pub(super) fn push(&mut self, listener: ListenerKey, call: CallId) {
        self.0.entry(listener).or_default().push_back(call);
    }

    /// Removes and returns the calls of a listener, in the order in which they were held.
    pub(crate) fn remove(&mut self, listener: ListenerKey) -> VecDeque<CallId> {
        self.0.remove(&listener).unwrap_or_default()
    }

    pub(super) fn len(&self) -> usize {
        self.0.values().map(VecDeque::len).sum()
    }
}

/// The interval between attempts to connect, however many calls are held.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_millis(100);
