//! The activity of the UDP flows on a tunnel, which give way at its stream limit.

use crate::basics::id::StreamId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::protocols::rpc::{self, StreamEvent};
use crate::protocols::tcp::call::TransportProtocol;
use crate::protocols::udp::EvictionQueue;
use crate::server::message::CallId;

/// The streams that carry UDP flows. Other tunnels allocate nothing.
#[derive(Default, Debug)]
pub(super) struct UdpStreams(Option<Box<EvictionQueue<StreamId, ()>>>);

impl UdpStreams {
    /// Records an input that a caller has caused.
    #[inline]
    pub(super) fn observe_caller(&mut self, now: Instant, input: &rpc::Input<CallId>) {
        if let rpc::Input::Open { stream, head, end: false, .. } = input
            && TransportProtocol::from_request(head) == Some(TransportProtocol::Udp)
        {
            self.0.get_or_insert_default().insert(now, *stream, ());
        } else if let Some(flows) = &mut self.0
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
        let Some(flows) = &mut self.0 else { return };
        if is_datagram(event) {
            flows.record_reply(now, stream);
        } else if is_end(event) {
            flows.remove(stream);
        }
    }

    /// Returns the stream that makes room for a new flow, if any.
    pub(super) fn eviction_candidate(&mut self, now: Instant) -> Option<StreamId> {
        self.0.as_mut()?.candidate(now)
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
