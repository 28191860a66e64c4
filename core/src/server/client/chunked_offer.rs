//! Requests that offer an upgrade, and whose body comes in chunks.
//!
//! On a tunnel only a length says where a body ends and the new protocol begins. So such a body is
//! gathered first.

use crate::http1::framing::{self, Body};
use crate::http1::{rules, server::Request};
use crate::limits::Limits;
use crate::time::Instant;
use alloc::string::ToString as _;
use bytes::BytesMut;

/// Such a request, and as much of its body as has come.
#[derive(Debug)]
pub(super) struct ChunkedOffer {
    pub(super) request: Request,
    pub(super) body: BytesMut,
    /// When it goes on as an ordinary request: its client may wait for an answer before it ends the body.
    pub(super) until: Instant,
}

impl ChunkedOffer {
    /// Whether a request is one, of a client that sends the body without being asked.
    pub(super) fn is(request: &Request) -> bool {
        let Request { head, version, end, upgrade } = request;
        !(*end || *upgrade)
            && head.fields.get("transfer-encoding").is_some()
            && framing::offers(head, *version, Body::None, 0)
            && !framing::expects(head, *version, Body::Chunked)
    }

    pub(super) fn new(now: Instant, request: Request, limits: &Limits) -> Self {
        Self { request, body: BytesMut::new(), until: now + limits.linger_timeout }
    }

    /// The body is complete: the request becomes an offer that says its length.
    pub(super) fn complete(&mut self) {
        let fields = &mut self.request.head.fields;
        fields.retain(|name, _| !rules::is(name, b"transfer-encoding"));
        fields.push(b"Content-Length", self.body.len().to_string().as_bytes());
        self.request.upgrade = true;
    }
}
