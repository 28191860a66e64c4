//! Forwards the callee's response to the caller.

use super::{
    Action, Body, Call, Caller, ResponseProgress, Stage, body_len, should_forward_interim,
};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::basics::varint::to_u64;
use crate::protocols::head::{ResponseHead, is_grpc};
use crate::protocols::http1::rules;
use crate::protocols::resume::handshake::Grant;
use crate::protocols::rpc::StreamEvent;
use http::StatusCode;

impl Call {
    /// Handles a stream event from the callee.
    ///
    /// `full` indicates that the caller's output buffer is over its limit. Interim responses are
    /// not flow controlled and are then dropped, except for the first `100 Continue`.
    pub(crate) fn on_callee_event(
        &mut self,
        now: Instant,
        event: StreamEvent,
        full: bool,
        out: &mut VecDeque<Action>,
    ) {
        let Stage::InFlight(target) = self.stage else { return };
        let came = to_u64(body_len(&event));
        self.record.bytes_out = self.record.bytes_out.saturating_add(came);
        self.count_transferred(came, out);
        match event {
            StreamEvent::Credit(more) => {
                let extra = self.request_body.add_credit(more);
                if let Some(credit) = &mut self.relay_credit {
                    credit.on_granted(more);
                    // A relay keeps no copy of the body, so any retry is now up to the entry node.
                    // A resumption drops its head, because it would otherwise try the next tunnel.
                    self.retry_request.take_if(|_| self.record.is_resumption);
                } else if extra > 0 {
                    out.push_back(Action::ToCaller(StreamEvent::Credit(extra)));
                }
                self.forward_request_body(now, target, out);
            }
            StreamEvent::Response { head, end } => self.on_response_head(now, head, end, full, out),
            StreamEvent::Data { bytes, end } if self.caller == Caller::Node => {
                if self.record.is_resumable {
                    self.stats.record_reader.get_or_insert_default().scan(&bytes);
                }
                if let Some(event) = self.response_body.forward(bytes, end) {
                    self.relay_response_chunk(event, out);
                }
                self.forward_response_body(out);
            }
            StreamEvent::Data { bytes, end } => {
                out.push_back(Action::ToCaller(StreamEvent::Data { bytes, end }));
                if end {
                    self.on_response_end(out);
                }
            }
            StreamEvent::Trailers(fields) if self.caller == Caller::Node => {
                self.response_body.push_trailers(fields);
                self.forward_response_body(out);
            }
            StreamEvent::Trailers(_) => {
                out.push_back(Action::ToCaller(event));
                self.on_response_end(out);
            }
            StreamEvent::Reset(reset) => self.on_attempt_failed(now, target, reset, out),
            // A callee never sends a request: the RPC state machine rejects such a frame.
            StreamEvent::Request { .. } => {}
        }
    }

    /// Notes whether the agent wants the rest of the request body even if its response rejects
    /// that body. Call this before the internal headers are removed.
    #[inline]
    pub(crate) fn read_duplex_header(&mut self, head: &ResponseHead) {
        if !self.request_body.is_finished() && !head.status.is_informational() {
            self.duplex = head.fields.get(rules::DUPLEX_HEADER).is_some();
        }
    }

    /// Forwards as much of the response body as the calling node's credit allows.
    pub(super) fn forward_response_body(&mut self, out: &mut VecDeque<Action>) {
        while let Some(event) = self.response_body.next_event() {
            self.relay_response_chunk(event, out);
        }
        if self.response_body.is_finished() {
            self.on_response_end(out);
        }
    }

    /// Forwards a chunk of the response body to the calling node, and grants the callee the same
    /// amount of credit.
    #[inline]
    fn relay_response_chunk(&self, event: StreamEvent, out: &mut VecDeque<Action>) {
        let taken = body_len(&event);
        out.push_back(Action::ToCaller(event));
        if let Stage::InFlight(target) = self.stage
            && taken > 0
            && !self.response_body.has_ended()
        {
            out.push_back(Action::ToCallee(target, StreamEvent::Credit(taken)));
        }
    }

    fn on_response_head(
        &mut self,
        now: Instant,
        head: ResponseHead,
        end: bool,
        full: bool,
        out: &mut VecDeque<Action>,
    ) {
        let switching = head.status == StatusCode::SWITCHING_PROTOCOLS;
        let for_client = self.caller != Caller::Node;
        // In HTTP/2, the client would take any 2xx status to mean that the upgrade succeeded (RFC
        // 8441, section 5).
        let seems_granted = self.wants_upgrade && self.record.http2 && head.status.is_success();
        if for_client && (switching && !self.wants_upgrade || seems_granted) {
            self.cancel(Reason::ProtocolError, out);
            return self.fail(Reason::BadResponse, out);
        }
        self.retry_request = None;
        self.request_body.discard_replay();
        if head.status.is_informational() && !switching {
            self.response_progress = ResponseProgress::Interim;
            self.return_credit(out);
            if should_forward_interim(head.status, &mut self.has_forwarded_continue, full) {
                out.push_back(Action::ToCaller(StreamEvent::Response { head, end: false }));
            }
            return;
        }
        self.response_progress = ResponseProgress::HeadersSent;
        if switching && self.record.is_tcp() && !self.record.is_udp {
            self.record.is_resumable = Grant::from_headers(&head.fields).is_some();
        }
        self.return_credit(out);
        self.duplex = for_client
            && !self.request_body.is_finished()
            && (self.duplex || rules::accepts_request_body(&head));
        self.response_deadline = None;
        self.record.record_response(now, head.status);
        self.record.is_open_ended = !self.record.is_tcp() && super::is_open_ended(&head);
        self.stats.responded_at = Some(now);
        let may_be_grpc = self.record.http2 || !for_client;
        if !end && (switching || self.record.is_open_ended || may_be_grpc && is_grpc(&head.fields))
        {
            self.begin_session(out);
        }
        out.push_back(Action::ToCaller(StreamEvent::Response { head, end }));
        if self.is_upgrade_declined() {
            // The upgrade was declined, so end the request and discard data meant for the new
            // protocol.
            self.request_body.push(BytesMut::new(), true);
            if let Stage::InFlight(target) = self.stage {
                self.forward_request_body(now, target, out);
            }
        }
        if end {
            self.response_body = Body::new(true, None);
            self.on_response_end(out);
        }
    }

    /// Stops counting the call as a request, because it may now stay open and idle for hours.
    fn begin_session(&mut self, out: &mut VecDeque<Action>) {
        if let Stage::InFlight(target) = self.stage {
            out.push_back(Action::BeginSession(target, self.load_tag));
            self.load_tag = self.load_tag.to_session();
        }
    }

    /// Handles the end of the response. If a client is still sending a request body that the
    /// response has rejected, cancels the rest. Otherwise the callee decides whether it needs more.
    fn on_response_end(&mut self, out: &mut VecDeque<Action>) {
        self.response_progress = ResponseProgress::Ended;
        let continues = self.caller == Caller::Node || self.duplex || self.is_upgraded();
        if !self.finish_if_complete(out) && !continues {
            self.cancel(Reason::Closed, out);
        }
    }
}
