//! Captures the rest of a request body after its call has failed or has been refused, so that the
//! inspector can replay the request.
//!
//! A reset stops the body, so the agent finishes the call as usual, but withholds its reset. A
//! response does not wait: a header asks the node to keep forwarding the body.

use super::context::STOP_SENDING;
use super::{CallContext, CallId, access};
use crate::agent::capture::{CallCapture, Direction};
use crate::agent::io::Timer;
use crate::basics::id::{ConnId, StreamId};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::protocols::head::{Fields, RequestHead, ResponseHead, is_grpc};
use crate::protocols::http1::rules;
use crate::protocols::rpc::{self, Reset, StreamEvent};
use crate::proxy::local_response::Reply;
use http::{Method, StatusCode};

/// The request body of a finished call, which is still arriving.
#[derive(Debug)]
pub(super) struct Upload {
    tunnel: ConnId,
    stream: StreamId,
    tap: CallCapture,
    finished_at: Instant,
    reason: Option<Reason>,
    /// The withheld reset, or `None` if the response is complete.
    failure: Option<Reset>,
    /// The response that takes the place of that reset if the body is late.
    error_response: Option<Reply>,
    last_data_at: Instant,
}

impl Upload {
    fn deadline(&self) -> Instant {
        let (idle, total) = if self.failure.is_some() {
            (RESET_IDLE_TIMEOUT, RESET_TIMEOUT)
        } else {
            (UPLOAD_IDLE_TIMEOUT, UPLOAD_TIMEOUT)
        };
        (self.last_data_at + idle).min(self.finished_at + total)
    }
}

impl CallContext<'_> {
    /// Returns the capture of a call if it lacks only the rest of the body for a replay, and
    /// the agent can wait for another body.
    pub(super) fn incomplete_capture(&mut self, id: CallId) -> Option<&mut CallCapture> {
        if self.calls.uploads.len() >= UPLOADS_MAX {
            return None;
        }
        let call = self.calls.get_mut(id)?;
        let tap = call.capture.as_deref_mut()?;
        let is_open = call.tunnel.is_some() && !call.request.is_complete();
        (is_open && tap.awaited_body_bytes.is_some()).then_some(tap)
    }

    /// Asks the node to forward the request body beyond this response, if the capture needs it.
    #[cold]
    pub(super) fn ask_for_request_body(&mut self, id: CallId, head: &mut ResponseHead) {
        if self.incomplete_capture(id).is_some() {
            mark_duplex(head);
        }
    }

    /// Finishes a call that has an [incomplete capture](Self::incomplete_capture), and keeps its
    /// stream open for the request body. Without a `failure`, the response must be complete.
    #[cold]
    pub(super) fn finish_after_upload(
        &mut self,
        id: CallId,
        failure: Option<Reset>,
        reason: Option<Reason>,
    ) {
        let Some(call) = self.calls.get_mut(id) else { return };
        let (Some(tunnel), Some(tap)) = (call.tunnel, call.capture.take()) else {
            return debug_assert!(false, "the call has an incomplete capture");
        };
        let stream = call.stream;
        let received = tap.awaited_body_bytes.unwrap_or_default();
        let unsent = call.request.head().filter(|_| failure.is_some());
        let error_response = unsent.zip(reason).and_then(|(head, why)| error_response(head, why));
        if unsent.is_some_and(|head| head.fields.has_token("expect", "100-continue"))
            && !call.has_forwarded_continue
        {
            let head = ResponseHead::new(StatusCode::CONTINUE, b"Continue", Fields::new());
            self.send_to_server(id, StreamEvent::Response { head, end: false });
        }
        // The tunnel ignores the bytes for which it has already returned credit.
        self.send_to_server(id, StreamEvent::Credit(received));
        self.finish(id, reason);
        let now = self.io.now();
        let upload = Upload {
            tunnel,
            stream,
            tap: *tap,
            finished_at: now,
            reason,
            failure,
            error_response,
            last_data_at: now,
        };
        self.keep_upload(id, upload);
    }

    /// Handles a stream event that the server sent for a finished call.
    #[cold]
    pub(in crate::agent) fn on_late_event(&mut self, id: CallId, event: StreamEvent) {
        let Some(recorder) = &mut self.calls.recorder else { return };
        let Some(mut upload) = self.calls.uploads.remove(&id) else { return };
        let now = self.io.now();
        match event {
            StreamEvent::Data { bytes, end } => {
                recorder.record_data(&mut upload.tap, now, Direction::Request, (&bytes, end));
                if upload.tap.awaited_body_bytes.is_none() {
                    return self.end_upload(id, upload);
                }
                upload.last_data_at = now;
                self.send_on_stream(&upload, StreamEvent::Credit(bytes.len()));
                self.keep_upload(id, upload);
            }
            StreamEvent::Trailers(mut fields) => {
                rules::strip_trailers(&mut fields);
                recorder.record_trailers(&upload.tap, now, Direction::Request, &fields);
                self.end_upload(id, upload);
            }
            StreamEvent::Reset(_) => self.end_upload(id, upload),
            StreamEvent::Request { .. } | StreamEvent::Response { .. } | StreamEvent::Credit(_) => {
                self.keep_upload(id, upload);
            }
        }
    }

    pub(in crate::agent) fn on_upload_timer(&mut self, id: CallId) {
        let Some(mut upload) = self.calls.uploads.remove(&id) else { return };
        if self.io.now() < upload.deadline() {
            return self.keep_upload(id, upload);
        }
        let Some((mut head, bytes)) = upload.error_response.take() else {
            return self.end_upload(id, upload);
        };
        mark_duplex(&mut head);
        self.send_on_stream(&upload, StreamEvent::Response { head, end: false });
        self.send_on_stream(&upload, StreamEvent::Data { bytes, end: true });
        upload.failure = None;
        upload.last_data_at = self.io.now();
        self.keep_upload(id, upload);
    }

    fn keep_upload(&mut self, id: CallId, upload: Upload) {
        self.io.timers.schedule(Timer::Upload(id), Some(upload.deadline()));
        self.calls.uploads.insert(id, upload);
    }

    /// Ends the capture and the stream. The tunnel ignores events for a stream that has closed.
    fn end_upload(&mut self, id: CallId, upload: Upload) {
        self.io.timers.forget(Timer::Upload(id));
        self.send_on_stream(&upload, upload.failure.map_or(STOP_SENDING, StreamEvent::Reset));
        if let Some(recorder) = &mut self.calls.recorder {
            recorder.finish_capture(upload.tap, upload.finished_at, upload.reason);
        }
    }

    fn send_on_stream(&mut self, upload: &Upload, event: StreamEvent) {
        let input = rpc::Input::Say { stream: upload.stream, word: event };
        self.uplinks.handle_rpc_input(self.io, upload.tunnel, input);
    }
}

fn mark_duplex(head: &mut ResponseHead) {
    head.fields.push(rules::DUPLEX_HEADER.as_bytes(), b"1");
}

/// Returns the response that a node would send for a reset with `reason`, if the agent can send it.
fn error_response(request: &RequestHead, reason: Reason) -> Option<Reply> {
    let is_plain = request.method != Method::HEAD && !is_grpc(&request.fields);
    (reason.is_service_offline() && is_plain)
        .then(|| access::denial_response(Some(request), (reason, None)))
}

/// The maximum number of bodies that a worker waits for. Each keeps a stream open, and clients that
/// the agent has refused must not use up the streams of a tunnel.
const UPLOADS_MAX: usize = 256;
/// How long a reset waits for more of the body. Many clients stop sending when they receive an
/// error, so the error must not overtake a body that is only a round trip behind.
const RESET_IDLE_TIMEOUT: Duration = Duration::from_millis(250);
/// How long a reset waits in total.
const RESET_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the agent waits for more of the body when the client already has its response.
const UPLOAD_IDLE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the agent waits for that body in total.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(30);
