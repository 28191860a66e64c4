//! Gives HTTP/2 requests the form in which an HTTP/1 client would have sent them.
//!
//! Some HTTP/1 services compare header names case-sensitively. Many, such as those behind WSGI or
//! CGI, read a chunked body as empty. An HTTP/2 client need not declare a length, so the node waits
//! briefly for the body of such a request, and adds `Content-Length` if the body is complete.

use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::protocols::http1::server::Request;
use crate::protocols::http2::{self, BufferedBody, StreamId};
use http::Method;

/// The requests of one connection that are waiting for their bodies. The bodies stay in the
/// connection's receive windows, so waiting needs no further memory.
#[derive(Debug, Default)]
pub(super) struct AwaitedBodies {
    /// Each request and the end of its wait. Stream IDs increase, so the first wait ends first.
    requests: BTreeMap<StreamId, (Request, Instant)>,
}

impl AwaitedBodies {
    /// Converts a new request. Returns `None` if the request waits for its body.
    pub(super) fn convert(
        &mut self,
        now: Instant,
        stream: StreamId,
        mut request: Request,
    ) -> Option<Request> {
        let fields = &mut request.head.fields;
        // gRPC calls reach the service over HTTP/2.
        if http2::is_grpc(fields) {
            return Some(request);
        }
        fields.capitalize_names();
        if request.upgrade || fields.get("content-length").is_some() {
            return Some(request);
        }
        if request.end {
            return Some(with_body_length(request, BufferedBody::Whole(0)));
        }
        // The body follows only after a response, or needs chunked encoding for its trailers.
        if fields.has_token("expect", "100-continue") || fields.get("trailer").is_some() {
            return Some(request);
        }
        self.requests.insert(stream, (request, now + BODY_TIMEOUT));
        None
    }

    /// Ends the wait of a request, if it is waiting.
    pub(super) fn take(&mut self, stream: StreamId, body: BufferedBody) -> Option<Request> {
        self.requests.remove(&stream).map(|(request, _)| with_body_length(request, body))
    }

    /// Returns the requests whose wait ends by `now`, or whose body makes waiting pointless.
    pub(super) fn take_ready(
        &mut self,
        now: Instant,
        buffered: impl Fn(StreamId) -> BufferedBody,
    ) -> Vec<(StreamId, Request)> {
        let ready = self.requests.extract_if(.., |stream, (_, until)| {
            *until <= now || buffered(*stream) != BufferedBody::Partial
        });
        ready
            .map(|(stream, (request, _))| (stream, with_body_length(request, buffered(stream))))
            .collect()
    }

    /// Returns when the next wait ends.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.requests.first_key_value().map(|(_, (_, until))| *until)
    }

    pub(super) fn len(&self) -> usize {
        self.requests.len()
    }
}

/// Declares the length of a request's body if it is known. A request without a body gets a length
/// only if its method expects a body (RFC 9110, section 8.6).
fn with_body_length(mut request: Request, body: BufferedBody) -> Request {
    if let BufferedBody::Whole(length) = body {
        request.end = length == 0;
        if length > 0 || [Method::POST, Method::PUT, Method::PATCH].contains(&request.head.method) {
            request.head.fields.push(b"Content-Length", length.to_string().as_bytes());
        }
    }
    request
}

/// The maximum time to wait for a body. It covers a delayed TCP acknowledgment or a long round trip
/// between the headers and the body, and is the delay with which a streaming request starts.
pub(super) const BODY_TIMEOUT: Duration = Duration::from_millis(250);
