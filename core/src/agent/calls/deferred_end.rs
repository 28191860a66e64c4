//! Early responses to nodes that stop forwarding a request body when its response ends.

use crate::basics::limits::Limits;
use crate::basics::time::Instant;
use crate::protocols::rpc::StreamEvent;

/// The end of a response, deferred until the request body has arrived.
///
/// This is needed only for requests without `x-pico-duplex`, which come through a node of version
/// 0.1.1 or older. The client may be waiting for the end of the response before it sends more, so
/// the end is also released when the body pauses.
#[derive(Debug)]
pub(super) struct DeferredEnd {
    /// The stream event that ends the response.
    pub(super) event: StreamEvent,
    /// When the event must be sent even though the request is incomplete.
    pub(super) deadline: Instant,
    since: Instant,
    /// The number of request body bytes that have arrived since the response ended.
    request_bytes_received: usize,
}

impl DeferredEnd {
    pub(super) fn new(now: Instant, event: StreamEvent, limits: &Limits) -> Self {
        Self { event, deadline: now + limits.linger_timeout, since: now, request_bytes_received: 0 }
    }

    /// Extends the deadline because `count` more bytes of the request body have arrived.
    pub(super) fn on_received(&mut self, now: Instant, count: usize, limits: &Limits) {
        self.request_bytes_received = self.request_bytes_received.saturating_add(count);
        // Data that cannot have been in flight when the response ended shows that the client is not
        // waiting, so allow longer pauses.
        let is_late = now >= self.since + limits.linger_timeout / 2;
        let is_uploading = is_late || self.request_bytes_received > SOCKET_BUFFERED_BYTES_MAX;
        self.deadline =
            now + if is_uploading { limits.discard_timeout } else { limits.linger_timeout };
    }
}

/// An estimated upper bound on the bytes that socket buffers hold on the path of a request.
const SOCKET_BUFFERED_BYTES_MAX: usize = 4 * 1024 * 1024;
