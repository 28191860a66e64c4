//! The activity of the UDP flows on a tunnel, which give way at its stream limit, and leave the
//! tunnel if it seems dead.

use crate::basics::id::StreamId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::node::message::CallId;
use crate::protocols::rpc::{self, StreamEvent};
use crate::protocols::tcp::call::TransportProtocol;
use crate::protocols::udp::EvictionQueue;

/// The streams that carry UDP flows. Other tunnels allocate nothing.
#[derive(Default, Debug)]
pub(super) struct UdpStreams(Option<Box<State>>);

#[derive(Default, Debug)]
struct State {
    flows: EvictionQueue<StreamId, ()>,
    /// When the flows must leave the tunnel, if it is still suspected then.
    leave_at: Option<Instant>,
}

impl UdpStreams {
    /// Records an input that a caller has caused.
    #[inline]
    pub(super) fn observe_caller(&mut self, now: Instant, input: &rpc::Input<CallId>) {
        if let rpc::Input::Open { stream, head, end: false, .. } = input
            && TransportProtocol::from_request(head) == Some(TransportProtocol::Udp)
        {
            self.0.get_or_insert_default().flows.insert(now, *stream, ());
        } else if let Some(State { flows, .. }) = self.0.as_deref_mut()
            && let rpc::Input::Say { stream, word: event } = input
        {
            if is_datagram(event) {
                flows.record_request(now, *stream);
            } else if is_end(event) {
                flows.remove(*stream);
            }
        }
    }

    /// Records a stream event from the agent.
    #[inline]
    pub(super) fn observe_agent(&mut self, now: Instant, stream: StreamId, event: &StreamEvent) {
        let Some(State { flows, .. }) = self.0.as_deref_mut() else { return };
        if is_datagram(event) {
            flows.record_reply(now, stream);
        } else if is_end(event) {
            flows.remove(stream);
        }
    }

    /// Returns whether the tunnel has carried a flow, and so carries only flows.
    pub(super) const fn is_used(&self) -> bool {
        self.0.is_some()
    }

    /// Returns the stream that makes room for a new flow, if any.
    pub(super) fn eviction_candidate(&mut self, now: Instant) -> Option<StreamId> {
        self.0.as_mut()?.flows.candidate(now)
    }

    /// Records that the agent must answer a ping by `due`, because it may have changed networks.
    pub(super) fn on_suspected(&mut self, due: Instant) {
        if let Some(state) = &mut self.0 {
            state.leave_at = Some(due + LEAVE_DELAY);
        }
    }

    /// Returns the streams that must leave a suspected tunnel now, once for each suspicion.
    pub(super) fn take_overdue(&mut self, now: Instant) -> Vec<StreamId> {
        let Some(state) = &mut self.0 else { return Vec::new() };
        let is_due = state.leave_at.take_if(|at| *at <= now).is_some();
        if is_due { state.flows.flows().collect() } else { Vec::new() }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.0.as_ref()?.leave_at
    }
}

const fn is_datagram(event: &StreamEvent) -> bool {
    matches!(event, StreamEvent::Data { end: false, .. })
}

const fn is_end(event: &StreamEvent) -> bool {
    matches!(
        event,
        StreamEvent::Data { end: true, .. }
            | StreamEvent::Response { end: true, .. }
            | StreamEvent::Trailers(_)
            | StreamEvent::Reset(_)
    )
}

/// How much longer than new calls the flows wait for a suspected tunnel. Leaving can take a client to
/// another replica, so a few lost packets must not cause it.
const LEAVE_DELAY: Duration = Duration::from_secs(2);
