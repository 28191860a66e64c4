//! The state of one HTTP/2 stream, which carries a request and its response.

use super::flow::{IncomingBody, OutgoingBody};
use crate::basics::limits::Limits;
use crate::basics::time::Instant;
use core::time::Duration;

/// The state of a stream, on either the client or the server side.
#[derive(Default, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub(super) struct Stream {
    pub(super) incoming: IncomingBody,
    pub(super) outgoing: OutgoingBody,
    /// When the stream was opened.
    pub(super) opened_at: Instant,
    /// The size of the request head, on a server.
    pub(super) head_bytes: usize,
    /// Whether the request's method is HEAD.
    pub(super) is_head_request: bool,
    /// Whether the request is a gRPC call.
    pub(super) is_grpc: bool,
    /// Whether the request was rejected because of its headers.
    pub(super) refused: bool,
    /// Whether the final response has started.
    pub(super) has_final_response: bool,
    /// Whether the request body continues after the end of the response.
    pub(super) duplex: bool,
    /// The number of interim responses received so far.
    pub(super) interim_count: usize,
    /// On a client, the part of the server's connection window that is set aside for the request
    /// body, if there is one.
    pub(super) reserved_window: Option<i64>,
    pub(super) upgrade: Upgrade,
    pub(super) send_progress: SendProgress,
    /// Maximum wait for the peer to send more on this stream, while it accepts no data either.
    pub(super) read_timeout: Duration,
    /// Extra time that is added to the read timeout while the client may be waiting for `100
    /// Continue`.
    pub(super) continue_timeout: Duration,
    /// How long to wait for the rest of the request after the response is complete, measured from
    /// the last data sent. `None` unless the response completed first.
    pub(super) linger_timeout: Option<Duration>,
    /// When the wait for the peer to send more started.
    pub(super) read_wait_start: Instant,
    /// When the wait for the peer to accept more data started.
    pub(super) write_wait_start: Instant,
}

/// How much of a stream's outgoing message has been written to the socket.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub(super) enum SendProgress {
    #[default]
    Unsent,
    Partial,
    Sent,
}

/// Whether a stream carries another protocol through extended CONNECT (RFC 8441).
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) enum Upgrade {
    #[default]
    None,
    Offered,
    /// The upgrade was accepted. Each direction now closes independently.
    Accepted,
}

impl Stream {
    pub(super) fn new(now: Instant, incoming: IncomingBody, outgoing: OutgoingBody) -> Self {
        Self {
            incoming,
            outgoing,
            opened_at: now,
            read_timeout: Duration::MAX,
            read_wait_start: now,
            write_wait_start: now,
            ..Self::default()
        }
    }

    /// Returns whether the stream is closed at the protocol level. Received data may still be
    /// buffered, waiting for flow-control credit.
    pub(super) fn is_closed(&self) -> bool {
        self.is_fully_forwarded() || self.outgoing.is_forwarded() && self.incoming.has_ended()
    }

    /// Returns whether the stream's work is done: the incoming body was delivered or discarded, the
    /// outgoing body is in the outbox, and the stream is not waiting for the rest of a request.
    pub(super) fn is_fully_forwarded(&self) -> bool {
        self.outgoing.is_forwarded()
            && self.incoming.is_forwarded()
            && self.linger_timeout.is_none()
    }

    /// Returns the number of body bytes that wait in either direction.
    pub(super) fn buffered_bytes(&self) -> usize {
        self.incoming.buffered_bytes() + self.outgoing.queued_bytes()
    }

    /// Returns the stream's earliest timeout and its kind, if the stream is waiting for the peer.
    pub(super) fn deadline(&self, limits: &Limits) -> Option<(Instant, Timeout)> {
        // The response timeout starts once the whole request has been written to the socket.
        let due = self.incoming.is_awaiting_head() && self.send_progress == SendProgress::Sent;
        let wanted = self.incoming.wants_data() || due;
        let read_timeout = self.read_timeout.saturating_add(self.continue_timeout);
        let sends = wanted.then(|| (self.read_wait_start + read_timeout, Timeout::Read));
        let takes = if self.outgoing.has_pending() {
            Some((self.write_wait_start + limits.write_timeout, Timeout::Write))
        } else {
            self.linger_timeout.map(|span| (self.write_wait_start + span, Timeout::Linger))
        };
        sends.into_iter().chain(takes).min()
    }
}

/// The kind of timeout that expired on a stream.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Timeout {
    Read,
    Write,
    /// The request did not end in time after its response was complete.
    Linger,
}
