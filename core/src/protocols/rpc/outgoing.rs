//! Handling of outgoing stream events, which the owner of the RPC state machine sends on its calls.

use super::frame::Kind;
use super::machine::Machine;
use super::stream::{PendingEnd, Stage};
use super::{Action, Reset, StreamEvent, header_block};
use crate::basics::id::StreamId;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::varint;
use crate::protocols::head::ResponseHead;
use crate::protocols::tcp::call::TransportProtocol;

impl<T: Copy> Machine<T> {
    pub(super) fn send_event(&mut self, id: StreamId, event: StreamEvent) {
        match event {
            StreamEvent::Request { .. } => panic!("a call must be started with Input::Open"),
            StreamEvent::Response { head, end } => self.send_response(id, &head, end),
            StreamEvent::Data { bytes, end } => {
                let Some(stream) = self.streams.get_mut(id) else { return };
                if stream.pending_reset.is_some() {
                    return;
                }
                let open = matches!(stream.outbound, Stage::Body | Stage::Raw);
                assert!(open, "data must be sent after the head and before the end of the stream");
                let left = stream.send_credit.checked_sub(bytes.len());
                stream.send_credit = left.expect("data must not exceed the flow-control credit");
                stream.bytes_submitted += varint::to_u64(bytes.len());
                self.sender.send_data(id, stream, bytes, end);
                if end {
                    self.end_outbound(id);
                } else if stream.withheld_credit > 0 || stream.send_growth.is_some() {
                    self.emit_send_credit(id);
                }
            }
            StreamEvent::Trailers(fields) => {
                let Some(stream) = self.streams.get_mut(id) else { return };
                if stream.pending_reset.is_some() {
                    return;
                }
                assert!(
                    stream.outbound == Stage::Body,
                    "trailers must follow a body that has not ended"
                );
                let few = fields.len() <= self.peer_settings.max_headers;
                if few
                    && self.sender.trailers_fit(&fields, self.peer_settings.max_header_block_bytes)
                {
                    self.sender.send_end(id, stream, PendingEnd::Trailers(Box::new(fields)));
                    self.end_outbound(id);
                } else {
                    let ours = self.is_local_stream(id);
                    self.abort(id, if ours { Reason::HeadTooLarge } else { Reason::BadResponse });
                }
            }
            StreamEvent::Reset(reset) => self.reset_stream(id, reset),
            StreamEvent::Credit(count) => self.on_consumed(id, count),
        }
    }

    fn send_response(&mut self, id: StreamId, head: &ResponseHead, end: bool) {
        let Some(stream) = self.streams.get_mut(id) else { return };
        assert!(stream.outbound == Stage::Head, "only an unanswered inbound call takes a response");
        let stage =
            stage_after_response(head, end).expect("an interim response must not end a call");
        let put = |out: &mut _| header_block::put_response(out, head);
        let few = head.fields.len() <= self.peer_settings.max_headers;
        if few
            && self.sender.send_header_block(
                Kind::Response,
                id,
                end,
                self.peer_settings.max_header_block_bytes,
                put,
            )
        {
            stream.outbound = stage;
            if end {
                self.end_outbound(id);
            } else if stream.is_response_declined && !stream.has_unconsumed_request() {
                self.end_abandoned_call(id);
            }
        } else {
            self.abort(id, Reason::BadResponse);
        }
    }

    /// Marks a stream's outbound direction as ended, and removes the stream if it is finished.
    fn end_outbound(&mut self, id: StreamId) {
        if let Some(stream) = self.streams.get_mut(id) {
            stream.outbound = Stage::Ended;
            if stream.is_done() {
                self.remove_stream(id);
            }
        }
    }

    /// Resets a call at the local side's request, and discards its queued data. The reset of a TCP
    /// connection, and a `STOP_SENDING` reset after a complete request or response, instead wait
    /// until the queued data is sent.
    fn reset_stream(&mut self, id: StreamId, reset: Reset) {
        let Some(stream) = self.streams.get_mut(id).filter(|stream| !stream.is_detached()) else {
            return;
        };
        let waits = stream.transport == Some(TransportProtocol::Tcp)
            || reset == STOP_SENDING && stream.outbound == Stage::Ended;
        if waits && stream.has_queued_data() {
            stream.pending_reset = Some(reset);
            return;
        }
        self.send_reset(id, reset);
        self.remove_stream(id);
    }

    /// Aborts a call: sends a reset to the peer, and emits the same reset locally.
    pub(super) fn abort(&mut self, id: StreamId, reason: Reason) {
        let reset = Reset { reason, started: true };
        self.send_reset(id, reset);
        self.deliver_reset(id, reset);
        self.remove_stream(id);
    }

    /// Returns `true` if the call was just aborted because its response headers or trailers exceed
    /// the peer's limits.
    pub(crate) fn was_aborted_as_oversized(&self, id: StreamId) -> bool {
        matches!(
            self.actions.back(),
            Some(Action::Said { stream, word: StreamEvent::Reset(reset), .. })
                if *stream == id && reset.reason == Reason::BadResponse
        )
    }

    /// Ends a call whose response the peer has declined: emits the reset that was held back until
    /// the request body was consumed, and removes the stream.
    pub(super) fn end_abandoned_call(&mut self, id: StreamId) {
        self.deliver_reset(id, STOP_SENDING);
        self.remove_stream(id);
    }

    /// Emits a reset for a call, unless the call's last event has already been emitted.
    pub(super) fn deliver_reset(&mut self, id: StreamId, reset: Reset) {
        if let Some(stream) = self.streams.get(id).filter(|stream| !stream.is_detached()) {
            let tag = stream.tag;
            let event = StreamEvent::Reset(reset);
            self.actions.push_back(Action::Said { stream: id, tag, word: event });
        }
    }

    pub(super) fn send_reset(&mut self, id: StreamId, reset: Reset) {
        self.sender.send_header_block(Kind::Reset, id, false, usize::MAX, |out| {
            out.extend_from_slice(&[u8::from(reset.started)]);
            varint::put(out, u64::from(reset.reason.codes().rpc));
        });
    }
}

/// Returns the stream's stage after a response head, or `None` for the invalid case of an interim
/// response that ends the stream.
pub(super) fn stage_after_response(head: &ResponseHead, end: bool) -> Option<Stage> {
    match (head.status.as_u16(), end) {
        (100..200, true) => None,
        (101, false) => Some(Stage::Raw),
        (100..200, false) => Some(Stage::Head),
        (_, true) => Some(Stage::Ended),
        (_, false) => Some(Stage::Body),
    }
}

/// The reset by which a side that has finished sending asks its peer to stop sending too.
pub(super) const STOP_SENDING: Reset = Reset { reason: Reason::Closed, started: true };
