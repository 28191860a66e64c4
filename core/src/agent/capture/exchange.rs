//! The captured parts of a request and its response.

use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::protocols::head::{Fields, Line, RequestHead, ResponseHead, is_grpc};
use crate::proxy::call::is_open_ended;
use crate::routing::EndpointId;
use http::StatusCode;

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
    /// The TLS settings that such a program needs.
    pub tls: Option<Arc<ServiceTls>>,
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

/// The settings of the TLS connections to a service. The agent only reports them.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct ServiceTls {
    /// Whether the service's certificate is accepted without verification.
    pub is_insecure: bool,
    /// The name for SNI and for the verification, if it is not the service's host.
    pub server_name: Option<String>,
    /// The path of the additional root CAs.
    pub root_cas: Option<String>,
    /// The path of the client certificate.
    pub cert: Option<String>,
    /// The path of the client certificate's private key.
    pub key: Option<String>,
}

/// A kind of response that consists of messages and can be endless. The worker captures all of it,
/// and the inspector discards the oldest messages.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StreamKind {
    /// A WebSocket, whose request is also a stream.
    WebSocket,
    /// A gRPC response.
    Grpc,
    /// Server-sent events.
    Events,
}

/// When a piece of a stream arrived.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Arrival {
    /// The number of forwarded bytes before the piece.
    pub offset: u64,
    /// When the agent received the piece.
    pub time: Instant,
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
    /// For a [stream](StreamKind), the arrivals of its newest pieces, oldest first.
    pub arrivals: Vec<Arrival>,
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

impl StreamKind {
    /// Returns the kind of a response, if it is a stream that can be split without decompression.
    pub fn of(head: &ResponseHead) -> Option<Self> {
        if head.status == StatusCode::SWITCHING_PROTOCOLS {
            head.fields.has_token("upgrade", "websocket").then_some(Self::WebSocket)
        } else if head.fields.get("content-encoding").is_some() {
            None
        } else if is_grpc(&head.fields) {
            Some(Self::Grpc)
        } else {
            is_open_ended(head).then_some(Self::Events)
        }
    }
}

impl Progress {
    /// Adds a later update of the same call. Only a stream grows beyond `body_bytes`.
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
    fn merge(&mut self, mut later: Self, body_bytes: usize) {
        if self.truncated {
            later.bytes.clear();
            later.arrivals.clear();
        }
        let before = self.forwarded_bytes;
        let shift = |arrival: Arrival| Arrival { offset: before + arrival.offset, ..arrival };
        self.arrivals.extend(later.arrivals.into_iter().map(shift));
        if self.arrivals.len() > 2 * ARRIVALS_MIN {
            self.arrivals = self.arrivals.split_off(self.arrivals.len() - ARRIVALS_MIN);
        }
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
        self.bytes.capacity()
            + self.arrivals.capacity() * size_of::<Arrival>()
            + self.trailers.as_ref().map_or(0, fields_memory_usage)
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

/// The number of arrivals that a stream keeps at least, which covers the messages that are shown.
const ARRIVALS_MIN: usize = 2048;
/// An upper bound on the fixed part of a field list's allocations.
const FIELDS_OVERHEAD_BYTES: usize = 128;
