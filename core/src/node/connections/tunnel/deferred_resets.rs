//! Keeps the reset of a relayed TCP connection behind the data that still waits for credit.

use crate::basics::id::StreamId;
use crate::basics::limits::Limits;
use crate::basics::reason::Ending;
use crate::basics::time::Instant;
use crate::basics::timers::TimerQueue;
use crate::protocols::rpc::Reset;
use crate::protocols::tcp::flush_timeout;
use crate::proxy::call::{Body, Call};
use alloc::collections::BTreeMap;

/// The resets that a link has not passed to their calls yet, at most one per call.
#[derive(Debug)]
pub(super) struct DeferredResets {
    resets: BTreeMap<StreamId, DeferredReset>,
    timers: TimerQueue<StreamId>,
}

/// The side of a call that has sent a reset.
#[derive(Clone, Copy, Debug)]
pub(super) enum Sender {
    Caller,
    Callee,
}

#[derive(Debug)]
struct DeferredReset {
    sender: Sender,
    reset: Reset,
    /// The number of bytes ahead of the reset when its timer was set.
    bytes_ahead: usize,
}

impl DeferredResets {
    pub(super) const fn new() -> Self {
        Self { resets: BTreeMap::new(), timers: TimerQueue::new() }
    }

    /// Holds the reset if it comes from a TCP client or service or follows a raw stream's complete
    /// output, and the other side is still there. Returns whether it does. Call
    /// [`update`](Self::update) next.
    pub(super) fn defer(
        &mut self,
        stream: StreamId,
        call: &Call,
        sender: Sender,
        reset: Reset,
    ) -> bool {
        let is_by_peer = reset.reason.ends_as(Ending::PeerReset);
        let follows_end = matches!(sender, Sender::Callee) && call.outlives_callee(reset);
        let follows_data = is_by_peer && call.record.is_tcp() || follows_end;
        let holds = follows_data && !self.resets.contains_key(&stream);
        if holds {
            self.resets.insert(stream, DeferredReset { sender, reset, bytes_ahead: usize::MAX });
        }
        holds
    }

    /// Restarts the timer of a call that has made progress, and releases its reset once no data is
    /// left. `call` is `None` if the call has ended.
    pub(super) fn update(
        &mut self,
        now: Instant,
        stream: StreamId,
        call: Option<&Call>,
        limits: &Limits,
    ) -> Option<(Sender, Reset)> {
        let held = self.resets.get_mut(&stream)?;
        let body = call.map(Call::bodies).map(|(request, response)| match held.sender {
            Sender::Caller => request,
            Sender::Callee => response,
        });
        let queued = body.map_or(0, Body::queued_bytes);
        if queued == 0 {
            return self.release(stream);
        }
        if queued < core::mem::replace(&mut held.bytes_ahead, queued) {
            let timeout = flush_timeout(limits, body.is_some_and(Body::has_ended));
            self.timers.forget(stream);
            self.timers.schedule(stream, Some(now + timeout));
        }
        None
    }

    /// Releases the next reset whose data has not moved in time.
    pub(super) fn pop_expired(&mut self, now: Instant) -> Option<(StreamId, (Sender, Reset))> {
        let stream = self.timers.pop(now)?;
        Some((stream, self.release(stream)?))
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.timers.deadline()
    }

    pub(super) fn contains(&self, stream: StreamId) -> bool {
        self.resets.contains_key(&stream)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.resets.is_empty()
    }

    fn release(&mut self, stream: StreamId) -> Option<(Sender, Reset)> {
        self.timers.forget(stream);
        self.resets.remove(&stream).map(|held| (held.sender, held.reset))
    }
}
