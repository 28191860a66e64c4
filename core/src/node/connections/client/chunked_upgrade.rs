//! Requests that offer a protocol upgrade and have a chunked body.
//!
//! On a tunnel, only `Content-Length` can mark where the body ends and the new protocol begins. A
//! chunked body is therefore buffered before the request is forwarded.

use crate::basics::limits::Limits;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::protocols::http1::framing::{self, BodyFraming};
use crate::protocols::http1::{rules, server::Request};

/// An upgrade request with a chunked body, and the part of the body received so far.
#[derive(Debug)]
pub(super) struct ChunkedUpgrade {
    pub(super) request: Request,
    pub(super) body: BytesMut,
    /// When to stop buffering the chunked body and forward the request without its upgrade offer.
    /// Without this deadline, a client that waits for a response before finishing the body would
    /// hang.
    pub(super) deadline: Instant,
}

impl ChunkedUpgrade {
    /// Returns whether `request` offers an upgrade and has a chunked body that the client sends
    /// without waiting for `100 Continue`.
    pub(super) fn applies_to(request: &Request) -> bool {
        let Request { head, version, end, upgrade } = request;
        !(*end || *upgrade)
            && head.fields.get("transfer-encoding").is_some()
            && framing::offers_supported_upgrade(head, *version, BodyFraming::None, 0)
            && !framing::expects_continue(head, *version, BodyFraming::Chunked)
    }

    pub(super) fn new(now: Instant, request: Request, limits: &Limits) -> Self {
        Self { request, body: BytesMut::new(), deadline: now + limits.linger_timeout }
    }

    /// Turns the request into an upgrade request with `Content-Length`, once the body is complete.
    pub(super) fn set_content_length(&mut self) {
        let fields = &mut self.request.head.fields;
        fields.retain(|name, _| !rules::is(name, b"transfer-encoding"));
        fields.push(b"Content-Length", self.body.len().to_string().as_bytes());
        self.request.upgrade = true;
    }
}
