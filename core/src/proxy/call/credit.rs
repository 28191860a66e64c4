//! Flow-control credit that a relay returns to the node that forwarded a call.

/// Delays the credit for a forwarded request body until a service has started to read that body.
///
/// The entry node keeps one window of the body for a retry. If the relay returned credit as soon as
/// it had passed that window to an agent, the entry node would read more and drop its copy, even
/// though the agent can still refuse the call.
#[derive(Debug)]
pub(super) struct RelayCredit {
    /// The initial window that the entry node may send, in bytes, until the callee's is known.
    initial_window: Option<usize>,
    /// The number of forwarded bytes for which no credit has been returned yet.
    uncredited_bytes: usize,
    released: bool,
}

impl RelayCredit {
    /// Creates the state for a call whose caller may send `window` bytes without further credit.
    pub(super) const fn new(window: usize) -> Self {
        Self { initial_window: Some(window), uncredited_bytes: 0, released: false }
    }

    /// Records that the callee has granted `count` bytes.
    ///
    /// The first grant is the callee's initial window, and any later one shows that a service is
    /// reading. A callee with a larger window than the caller's may never send a later grant unless
    /// it receives more data, so the credit is not delayed for such a callee.
    pub(super) fn on_granted(&mut self, count: usize) {
        self.released |= self.initial_window.take().is_none_or(|window| count > window);
    }

    /// Records that `count` bytes were passed to the callee.
    pub(super) const fn on_forwarded(&mut self, count: usize) {
        self.uncredited_bytes = self.uncredited_bytes.saturating_add(count);
    }

    /// Stops delaying credit.
    pub(super) const fn stop_delaying(&mut self) {
        self.released = true;
    }

    /// Takes the credit that must be returned to the caller now, if any.
    pub(super) fn take_due(&mut self) -> Option<usize> {
        (self.released && self.uncredited_bytes > 0)
            .then(|| core::mem::take(&mut self.uncredited_bytes))
    }
}
