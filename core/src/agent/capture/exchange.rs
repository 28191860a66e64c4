//! The captured parts of a request and its response.

use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::protocols::head::{Fields, Line, RequestHead, ResponseHead};
use crate::routing::EndpointId;

/// The start of a captured call.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Start {
    /// When the agent received the request head.
    pub time: Instant,
    /// The listener's endpoint.
    pub endpoint: EndpointId,
    /// The name of the listener's service.
    pub service: String,
    /// The scheme and authority at which another program can reach the service, if it can.
    pub origin: Option<String>,
    /// For a service without an `origin`, the endpoint's URL, if the server has sent one.
    pub public_url: Option<String>,
    /// The client's address, as the entry node reports it.
    pub client: Option<IpAddr>,
    /// The user who has logged in, as the entry node reports it.
    pub user: Option<String>,
    /// Whether the request to the service uses HTTP/2.
    pub http2: bool,
    /// The request head, as the service receives it.
    pub head: RequestHead,
    /// The IDs of the [`Replay`] that caused the call, if any.
    pub replay: Option<ReplayIds>,
}

/// What has happened to a call after its start, in total or since the previous batch.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Progress {
    /// The request body. After an upgrade, it includes the bytes of the new protocol.
    pub request: Body,
    /// The head of the final response as the service sent it, and the time of its arrival.
    pub response_head: Option<(Instant, ResponseHead)>,
    /// The response body.
    pub response: Body,
    /// The end of the call.
    pub end: Option<End>,
}

/// A captured body.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Body {
    /// A prefix of the body, which is all of it unless `truncated` is set.
    pub bytes: Vec<u8>,
    /// The number of bytes that were forwarded.
    pub forwarded_bytes: u64,
    /// Whether some bytes, the trailers or the response headers were omitted.
    pub truncated: bool,
    /// The trailers, if any.
    pub trailers: Option<Fields>,
    /// When the body ended, if it is complete.
    pub ended_at: Option<Instant>,
}

/// The end of a captured call.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct End {
    /// When the call ended.
    pub time: Instant,
    /// Why the call failed or was refused, if it was.
    pub reason: Option<Reason>,
    /// The cause of the failure in more detail, if it is known.
    pub detail: Option<String>,
}

/// A request that the inspector sends to a listener's service.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Replay {
    /// The IDs that the captured call repeats.
    pub ids: ReplayIds,
    /// The listener's endpoint.
    pub endpoint: EndpointId,
    /// The name of the listener's service.
    pub service: String,
    /// The request head, whose target and fields must be valid.
    pub head: RequestHead,
    /// The whole body.
    pub body: Vec<u8>,
    /// The trailers, if any.
    pub trailers: Option<Fields>,
}

/// The inspector's IDs of a replay and of the request that it repeats.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplayIds {
    /// The ID of the new request.
    pub id: u64,
    /// The ID of the repeated request.
    pub original: u64,
}

impl Start {
    /// Returns the memory that this value uses, in bytes.
    pub fn memory_usage(&self) -> usize {
        let names = [self.endpoint.as_str(), &self.service, self.head.method.as_str()];
        let url = self.origin.as_deref().or(self.public_url.as_deref());
        let names = names.into_iter().chain(url).chain(self.user.as_deref());
        let names = names.map(str::len).sum::<usize>();
        size_of::<Self>()
            + names
            + self.head.target().len()
            + fields_memory_usage(&self.head.fields)
    }
}

impl Progress {
    /// Adds a later update of the same call. No body grows beyond `body_bytes`.
    pub fn merge(&mut self, later: Self, body_bytes: usize) {
        self.request.merge(later.request, body_bytes);
        self.response.merge(later.response, body_bytes);
        self.response_head = later.response_head.or(self.response_head.take());
        self.end = later.end.or(self.end.take());
        if self.end.is_some() {
            self.request.bytes.shrink_to_fit();
            self.response.bytes.shrink_to_fit();
        }
    }

    /// Returns the heap memory that this value uses, in bytes.
    pub fn memory_usage(&self) -> usize {
        let head = self
            .response_head
            .as_ref()
            .map(|(_, head)| fields_memory_usage(&head.fields) + head.phrase().len());
        let detail = self.end.as_ref().and_then(|end| end.detail.as_ref()).map(String::capacity);
        self.request.memory_usage()
            + self.response.memory_usage()
            + head.unwrap_or(0)
            + detail.unwrap_or(0)
    }
}

impl Body {
    fn merge(&mut self, later: Self, body_bytes: usize) {
        let len = self.bytes.len() + later.bytes.len();
        if len > self.bytes.capacity() {
            let capacity = (2 * self.bytes.capacity()).min(body_bytes).max(len);
            self.bytes.reserve_exact(capacity - self.bytes.len());
        }
        self.bytes.extend_from_slice(&later.bytes);
        self.forwarded_bytes = self.forwarded_bytes.saturating_add(later.forwarded_bytes);
        self.truncated |= later.truncated;
        self.trailers = later.trailers.or(self.trailers.take());
        self.ended_at = self.ended_at.or(later.ended_at);
    }

    fn memory_usage(&self) -> usize {
        self.bytes.capacity() + self.trailers.as_ref().map_or(0, fields_memory_usage)
    }
}

/// Copies a request head without the removed fields and spare capacity that its buffer may hold.
pub(in crate::agent) fn copy_request(head: &RequestHead) -> RequestHead {
    let fields = copy_fields(&head.fields, head.target().len());
    RequestHead::new(head.method.clone(), head.target(), fields)
}

/// Copies fields into a buffer that has room for `extra` more bytes.
pub(super) fn copy_fields(fields: &Fields, extra: usize) -> Fields {
    let mut copy = Fields::with_capacity(fields.len(), fields.size() + extra);
    fields.iter().for_each(|(name, value)| copy.push(name, value));
    copy
}

/// Returns the heap memory of a copy of `fields`, in bytes.
pub(super) fn fields_memory_usage(fields: &Fields) -> usize {
    FIELDS_OVERHEAD_BYTES + fields.size() + fields.len() * size_of::<Line>()
}

/// An upper bound on the fixed part of a field list's allocations.
const FIELDS_OVERHEAD_BYTES: usize = 128;
