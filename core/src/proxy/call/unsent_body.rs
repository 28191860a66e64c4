//! The rest of a request body whose client has already finished its exchange.

use super::Body;
use crate::basics::memory::Growth;
use crate::protocols::rpc::StreamEvent;
use crate::routing::{LoadTag, Target};

/// Request data that still waits for the callee's credit after the client has sent all of its
/// request and received all of the response.
///
/// The client may close its connection at that point, so the worker holds this data instead. It is
/// at most one HTTP/2 stream window, and it occupies a stream of the target, which limits the number
/// of remainders. The agent's write timeout limits their lifetime.
#[derive(Debug)]
pub(crate) struct UnsentBody {
    target: Target,
    load_tag: LoadTag,
    body: Body,
    is_reset: bool,
    /// Replaces the reservation of the stream's window, which has ended with the stream.
    _reservation: Growth,
}

impl UnsentBody {
    pub(super) fn new(target: Target, load_tag: LoadTag, body: Body, mut growth: Growth) -> Self {
        growth.set(body.queued_bytes());
        Self { target, load_tag, body, is_reset: false, _reservation: growth }
    }

    /// Handles a stream event from the callee, which has nothing left to send but credit or a reset.
    pub(crate) fn on_callee_event(&mut self, event: &StreamEvent) {
        if let StreamEvent::Credit(more) = event {
            self.body.add_credit(*more);
        }
        self.is_reset |= matches!(event, StreamEvent::Reset(_));
    }

    /// Returns the next stream event for the callee, as far as its credit allows.
    pub(crate) fn next_event(&mut self) -> Option<StreamEvent> {
        if self.is_reset { None } else { self.body.next_event() }
    }

    /// Returns the target of the call.
    pub(crate) const fn target(&self) -> Target {
        self.target
    }

    /// Returns how load balancing counts the call.
    pub(crate) const fn load_tag(&self) -> LoadTag {
        self.load_tag
    }

    /// Returns `true` if the whole body has been forwarded or the callee does not want the rest.
    pub(crate) fn is_finished(&self) -> bool {
        self.is_reset || self.body.is_finished()
    }
}
