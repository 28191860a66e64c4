//! Captures the rest of a request body after its call has failed or has been refused, so that the
//! inspector can replay the request.
//!
//! A node stops forwarding a body when the agent resets the call or ends an error response. The
//! agent therefore finishes the call as usual, but withholds its last stream event.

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
use crate::protocols::rpc::{self, StreamEvent};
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
    /// The withheld event.
    last: StreamEvent,
    /// The response that takes the place of a withheld reset if the body is late.
    error_response: Option<Reply>,
    wait: Wait,
    last_data_at: Instant,
}

/// How long the agent waits for the rest of a body.
#[derive(Clone, Copy, Debug)]
pub(in crate::agent) struct Wait {
    /// The maximum time without data.
    idle: Duration,
    total: Duration,
}

impl Wait {
    /// Applies while the client lacks the result. Many clients stop sending when they receive an
    /// error, so the result must not overtake a body that is only a round trip behind.
    pub(super) const BEFORE_RESULT: Self =
        Self { idle: Duration::from_millis(250), total: Duration::from_secs(2) };
    /// Applies when the client has the whole response.
    pub(super) const AFTER_RESULT: Self =
        Self { idle: Duration::from_secs(2), total: Duration::from_secs(30) };

    /// Returns the wait before the end of this response, or `None` if the upload can outlive it.
    pub(super) fn for_response(head: &ResponseHead) -> Option<Self> {
        if rules::accepts_request_body(head) {
            None
        } else if head.fields.get("content-length").is_some() {
            Some(Self::AFTER_RESULT)
        } else {
            Some(Self::BEFORE_RESULT)
        }
    }
}

impl Upload {
    fn deadline(&self) -> Instant {
        (self.last_data_at + self.wait.idle).min(self.finished_at + self.wait.total)
    }
}

impl CallContext<'_> {
    /// Returns the capture of a call if it lacks only the rest of the body for a replay.
    pub(super) fn incomplete_capture(&mut self, id: CallId) -> Option<&mut CallCapture> {
        let call = self.calls.get_mut(id)?;
        let tap = call.capture.as_deref_mut()?;
        let is_open = call.tunnel.is_some() && !call.request.is_complete();
        (is_open && tap.awaited_body_bytes.is_some()).then_some(tap)
    }

    /// Finishes a call that has an [incomplete capture](Self::incomplete_capture), and sends `last`
    /// once the request body has arrived.
    #[cold]
    pub(super) fn finish_after_upload(
        &mut self,
        id: CallId,
        last: StreamEvent,
        reason: Option<Reason>,
        wait: Wait,
    ) {
        let Some(call) = self.calls.get_mut(id) else { return };
        let (Some(tunnel), Some(tap)) = (call.tunnel, call.capture.take()) else {
            return debug_assert!(false, "the call has an incomplete capture");
        };
        let stream = call.stream;
        let received = tap.awaited_body_bytes.unwrap_or_default();
        let unsent = call.request.head().filter(|_| matches!(last, StreamEvent::Reset(_)));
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
            last,
            error_response,
            wait,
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
        let Some((head, bytes)) = upload.error_response.take() else {
            return self.end_upload(id, upload);
        };
        self.send_on_stream(&upload, StreamEvent::Response { head, end: false });
        self.send_on_stream(&upload, StreamEvent::Data { bytes, end: false });
        upload.last = end_of_response();
        upload.wait = Wait::AFTER_RESULT;
        upload.last_data_at = self.io.now();
        self.keep_upload(id, upload);
    }

    fn keep_upload(&mut self, id: CallId, upload: Upload) {
        self.io.timers.schedule(Timer::Upload(id), Some(upload.deadline()));
        self.calls.uploads.insert(id, upload);
    }

    /// Ends the capture and the stream. The tunnel ignores events for a stream that has closed.
    fn end_upload(&mut self, id: CallId, mut upload: Upload) {
        self.io.timers.forget(Timer::Upload(id));
        let last = core::mem::replace(&mut upload.last, STOP_SENDING);
        self.send_on_stream(&upload, last);
        self.send_on_stream(&upload, STOP_SENDING);
        if let Some(recorder) = &mut self.calls.recorder {
            recorder.finish_capture(upload.tap, upload.finished_at, upload.reason);
        }
    }

    fn send_on_stream(&mut self, upload: &Upload, event: StreamEvent) {
        let input = rpc::Input::Say { stream: upload.stream, word: event };
        self.uplinks.handle_rpc_input(self.io, upload.tunnel, input);
    }
}

/// Returns the event that ends a response whose body has been sent.
pub(super) fn end_of_response() -> StreamEvent {
    StreamEvent::Data { bytes: BytesMut::new(), end: true }
}

/// Returns the response that a node would send for a reset with `reason`, if the agent can send it.
fn error_response(request: &RequestHead, reason: Reason) -> Option<Reply> {
    let is_unstarted = reason == Reason::ServiceUnreachable || reason == Reason::Paused;
    let is_plain = request.method != Method::HEAD && !is_grpc(&request.fields);
    (is_unstarted && is_plain).then(|| access::denial_response(Some(request), (reason, None)))
}
