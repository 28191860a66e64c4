//! The forwarding of a service's response to the server.

use super::diagnosis::report_mismatch;
use super::{CallContext, CallId, link};
use crate::access::caching::disable_shared_caching;
use crate::access::endpoints::Rule;
use crate::access::endpoints::admitted::Proof;
use crate::access::endpoints::preflight::strip_preflight_response;
use crate::agent::capture::Direction;
use crate::agent::io::Timer;
use crate::agent::uplinks::Uplinks;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::varint::to_u64;
use crate::protocols::head::{Fields, ResponseHead};
use crate::protocols::http1::{Cause, Defect, rules};
use crate::protocols::rpc::{self, StreamEvent};
use crate::protocols::tunnel;
use crate::proxy::call::{self, ResponseProgress};
use crate::proxy::drain::CallKind;
use http::StatusCode;

impl CallContext<'_> {
    /// Forwards the headers of an interim or final response. Returns `true` if that finishes the
    /// call.
    pub(crate) fn forward_response_head(
        &mut self,
        id: CallId,
        mut head: ResponseHead,
        end: bool,
    ) -> bool {
        let interim =
            head.status.is_informational() && head.status != StatusCode::SWITCHING_PROTOCOLS;
        let Some(call) = self.calls.all.get_mut(id.0) else { return true };
        call.response_progress =
            if interim { ResponseProgress::Interim } else { ResponseProgress::HeadersSent };
        call.request.forbid_retry();
        let is_full = |conn| self.uplinks.tunnel(conn).is_some_and(tunnel::Machine::is_full);
        let full = interim && call.tunnel.is_some_and(is_full);
        if interim
            && !call::should_forward_interim(head.status, &mut call.has_forwarded_continue, full)
        {
            return false;
        }
        if let (Some(tap), Some(recorder), false) =
            (&mut call.capture, &mut self.calls.recorder, interim)
        {
            recorder.record_response_head(tap, self.io.now(), &head, end);
        }
        if !interim {
            let listener = self.listeners.get(call.route.listener);
            if listener.tcp.is_none() && call::is_open_ended(&head) {
                let is_upgraded = head.status == http::StatusCode::SWITCHING_PROTOCOLS;
                call.kind = if is_upgraded { CallKind::Upgraded } else { CallKind::Stream };
            }
            let backend = self.listeners.backend_mut(call.route.backend);
            if let Some(mismatch) = call.mismatch_detector.on_response(backend, &head, end) {
                report_mismatch(self.io, self.listeners, call.route.backend, mismatch);
            }
        }
        if let Some(rewrite) = &call.host_rewrite {
            rewrite.rewrite_response(&mut head);
        }
        if let Some(stripped) = &call.prefix_rewrite {
            stripped.rewrite_response(&mut head);
        }
        if !interim && call.tunnel.is_some() {
            self.calls.outcomes.statuses.add(head.status.as_u16());
        }
        // A folder's errors are the agent's own, so the node may replace them with its page.
        let is_own_error = head.status.as_u16() >= 400
            && self.listeners.backend(call.route.backend).in_process_transport.is_some();
        // The response for a resumable connection is the agent's own, and contains the ticket.
        if !call.is_resumable {
            rules::strip_hop_by_hop_with(&mut head.fields, rules::upgrades(head.status), |name| {
                rules::is_pico_header(name)
                    && !(is_own_error && name == rules::ERROR_HEADER.as_bytes())
            });
        }
        // The restrictions below take precedence, so that a rule cannot publish a private page.
        if let (Some(rules), false) =
            (&self.listeners.backend(call.route.backend).header_rules, interim)
        {
            rules.apply_to_response(&mut head.fields);
        }
        let proof = call.admitted.as_ref().and_then(|admitted| admitted.proof.as_deref());
        let rule = self.listeners.get(call.route.listener).access_rule.as_deref();
        if proof.is_some_and(Proof::is_credential) || rule.is_some_and(Rule::has_private_allowlist)
        {
            disable_shared_caching(&mut head);
        }
        match proof {
            Some(Proof::Preflight(_)) => {
                strip_preflight_response(&mut head.fields);
                if !(interim || end) {
                    self.send_headers(id, StreamEvent::Response { head, end: true });
                    self.discard_body(id);
                    return false;
                }
            }
            Some(Proof::PrivateLink(_) | Proof::PublicPath) => {
                link::strip_link_cookie_updates(&mut head.fields);
            }
            Some(Proof::Password(_) | Proof::User(_) | Proof::Colleague(_)) | None => {}
        }
        if call.capture.is_some() && !interim {
            self.ask_for_request_body(id, &mut head);
        }
        self.send_headers(id, StreamEvent::Response { head, end });
        end && self.end_response(id)
    }

    /// Logs a call whose caller needs no more of the response, and detaches the call from its
    /// tunnel. It then ends like a replay that has timed out, which releases the connection.
    fn discard_body(&mut self, id: CallId) {
        let Some(call) = self.calls.get_mut(id) else { return };
        let record = call.log_record.take();
        let tap = call.capture.take();
        let listener = call.route.listener;
        call.tunnel = None;
        if let Some((recorder, tap)) = self.calls.recorder.as_mut().zip(tap) {
            recorder.finish_capture(*tap, self.io.now(), None);
        }
        self.emit_access_log(record, listener, None);
        self.calls.outcomes.completed += 1;
        self.calls.replays.push_back(id);
        self.io.timers.schedule(Timer::Replay(id), Some(self.io.now()));
    }

    /// Forwards a chunk of the response body. Returns `true` if that finishes the call.
    pub(crate) fn forward_data(&mut self, id: CallId, bytes: BytesMut, end: bool) -> bool {
        let Some(call) = self.calls.all.get_mut(id.0) else { return true };
        if let Some(record) = call.log_record.as_mut().filter(|_| !call.is_resumable) {
            record.bytes_out = record.bytes_out.saturating_add(to_u64(bytes.len()));
        }
        if let (Some(tap), Some(recorder)) = (&mut call.capture, &mut self.calls.recorder) {
            recorder.record_data(tap, self.io.now(), Direction::Response, (&bytes, end));
        }
        if let Some(mismatch) = call.mismatch_detector.on_data(&bytes, end) {
            report_mismatch(self.io, self.listeners, call.route.backend, mismatch);
        }
        self.calls.busy_tunnels.extend(call.count_body_bytes(bytes.len()));
        self.send_to_server(id, StreamEvent::Data { bytes, end });
        end && self.end_response(id)
    }

    /// Forwards the response trailers. Returns `true` if that finishes the call.
    pub(crate) fn forward_trailers(&mut self, id: CallId, fields: Fields) -> bool {
        self.calls.capture_trailers(self.io, id, Direction::Response, &fields);
        self.send_headers(id, StreamEvent::Trailers(fields));
        self.end_response(id)
    }

    fn end_response(&mut self, id: CallId) -> bool {
        let Some(call) = self.calls.get_mut(id) else { return true };
        call.response_progress = ResponseProgress::Ended;
        let over = call.is_finished();
        if over {
            self.finish(id, None);
        }
        over
    }

    /// Sends response headers or trailers to the server, and reports an error if they exceed the
    /// node's size limit. The tunnel also resets the call in that case, but the call may be removed
    /// before that reset is polled, so the error is reported here.
    fn send_headers(&mut self, id: CallId, event: StreamEvent) {
        let Some(call) = self.calls.get_mut(id) else { return };
        let Some(conn) = call.tunnel else { return };
        let stream = call.stream;
        let aborted =
            |uplinks: &Uplinks| Some(uplinks.tunnel(conn)?.rpc().was_aborted_as_oversized(stream));
        if aborted(self.uplinks) != Some(false) {
            return;
        }
        let status =
            if let StreamEvent::Response { head, .. } = &event { Some(head.status) } else { None };
        self.uplinks.handle_rpc_input(self.io, conn, rpc::Input::Say { stream, word: event });
        if aborted(self.uplinks) == Some(true) {
            if let Some(record) = &mut call.log_record {
                record.reason = Some(Reason::BadResponse);
            }
            self.calls.with_capture(id, |_, tap| tap.failure_reason = Some(Reason::BadResponse));
            self.report_invalid_response(id, Defect::for_response(Cause::TooLargeForNode));
        } else if let Some((record, status)) = call.log_record.as_mut().zip(status) {
            record.status = status.as_u16();
        }
    }

    /// Reports that the service sent an invalid response.
    pub(crate) fn report_invalid_response(&mut self, id: CallId, defect: Defect) {
        self.calls.with_capture(id, |_, tap| tap.failure_detail = Some(defect.to_string()));
        if let Some(call) = self.calls.get_mut(id) {
            let backend = self.listeners.backend_mut(call.route.backend);
            if let Some(mismatch) = call.mismatch_detector.on_invalid_response(backend, &defect) {
                report_mismatch(self.io, self.listeners, call.route.backend, mismatch);
            }
            self.listeners.report_invalid_response(self.io, call.route.backend, defect);
        }
    }
}
