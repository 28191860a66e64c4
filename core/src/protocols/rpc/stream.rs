//! Per-stream state: the stage of each direction, the send credit and the receive window.

use super::Reset;
use super::hello::CREDIT_MAX;
use super::send_credit::SendGrowth;
use crate::basics::backlog::Backlog;
use crate::basics::memory::Growth;
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::basics::varint;
use crate::protocols::head::Fields;
use crate::protocols::tcp::call::TransportProtocol;

/// The stage of one direction of a call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Stage {
    /// Waiting for the final response head.
    Head,
    /// Transferring a body, which may end with trailers.
    Body,
    /// Transferring raw bytes after a 101 (Switching Protocols) response.
    Raw,
    /// This direction has ended.
    Ended,
}

/// The frame that ends a stream's outbound direction once its queued data has been sent.
#[derive(Debug)]
pub(super) enum PendingEnd {
    /// No end is pending: the direction is still open, or its end was already sent.
    None,
    /// The direction ends without trailers.
    End,
    /// The direction ends with these trailers.
    Trailers(Box<Fields>),
}

/// The name under which streams share a tunnel's window growth and write capacity. On a link, it is
/// the tenant's name, or the ID of an endpoint without a tenant. The streams of an agent's tunnel all belong to the group `None`.
pub(super) type FairnessGroup = Option<Arc<[u8]>>;

/// The state of one call, on either the caller's or the callee's side.
#[derive(Debug)]
pub(super) struct Stream<T> {
    pub(super) tag: Option<T>,
    pub(super) group: FairnessGroup,
    /// The stage of the data that is received from the peer.
    pub(super) inbound: Stage,
    /// The stage of the data that is sent to the peer. It advances when data is submitted, even if
    /// that data is still queued.
    pub(super) outbound: Stage,
    pub(super) receive_window: ReceiveWindow,
    /// The reservation for the growth of the receive window, once the window has grown.
    pub(super) receive_growth: Option<Box<Growth>>,
    /// The reservation for send credit and queued data beyond one initial window.
    pub(super) send_growth: Option<Box<SendGrowth>>,
    /// The number of body bytes that the local side has submitted for sending.
    pub(super) bytes_submitted: u64,
    /// The remaining send credit: the number of body bytes that the local side may still send.
    pub(super) send_credit: usize,
    /// Credit that the peer has granted but that has not been emitted in a `Credit` event yet.
    pub(super) withheld_credit: u64,
    /// Outbound data waiting for write capacity.
    pub(super) send_queue: Outbox,
    pub(super) pending_end: PendingEnd,
    /// For a locally opened call, the index of the WebSocket message that holds its request.
    pub(super) request_message_index: u64,
    /// The number of interim (1xx) responses received.
    pub(super) interim_responses: usize,
    /// The reset to send after the queued data. The local side wants no more events.
    pub(super) pending_reset: Option<Reset>,
    /// What the call carries, unless it is HTTP. The reset of TCP must not overtake its data.
    pub(super) transport: Option<TransportProtocol>,
    /// Whether the peer sent its whole request and then declined the response. The peer's reset is
    /// held back until the request body has been consumed.
    pub(super) is_response_declined: bool,
}

impl<T> Stream<T> {
    /// Returns `true` if outbound data is queued. The stream's end is only ever queued behind data.
    pub(super) fn has_queued_data(&self) -> bool {
        !self.send_queue.is_empty()
    }

    /// Returns `true` if no more events are emitted for this call, because both directions have
    /// ended or the local side stopped receiving.
    pub(super) fn is_detached(&self) -> bool {
        self.has_ended_both_ways() || self.pending_reset.is_some()
    }

    /// Returns `true` if the peer's request has fully arrived, but the local side has neither
    /// consumed all of its body nor responded.
    pub(super) fn has_unconsumed_request(&self) -> bool {
        self.inbound == Stage::Ended
            && self.outbound == Stage::Head
            && self.receive_window.unread > 0
    }

    /// Returns `true` for an established TCP connection or an upgraded call. A UDP flow is not
    /// worth keeping through an outage, because its next datagram starts another.
    pub(super) fn is_tcp_or_upgraded(&self) -> bool {
        let stages = [self.inbound, self.outbound];
        match self.transport {
            None => stages.contains(&Stage::Raw),
            Some(TransportProtocol::Tcp) => {
                stages.contains(&Stage::Raw) || !stages.contains(&Stage::Head)
            }
            Some(TransportProtocol::Udp) => false,
        }
    }

    /// Returns `true` if both directions have ended.
    pub(super) fn has_ended_both_ways(&self) -> bool {
        self.inbound == Stage::Ended && self.outbound == Stage::Ended
    }

    /// Returns `true` if both directions have ended and no data is queued.
    pub(super) fn is_done(&self) -> bool {
        self.has_ended_both_ways() && !self.has_queued_data()
    }

    /// Returns the send credit plus the queued data, all of which may have to be buffered locally.
    pub(super) fn send_commitment(&self) -> usize {
        self.send_credit.saturating_add(self.send_queue.len())
    }

    /// Adds credit granted by the peer. Fails if the total would exceed the protocol's maximum.
    pub(super) fn add_credit(&mut self, count: u64) -> Result<(), Reason> {
        let open = varint::to_u64(self.send_commitment());
        if open.saturating_add(self.withheld_credit).saturating_add(count) > CREDIT_MAX {
            return Err(Reason::FlowControl);
        }
        self.withheld_credit += count;
        Ok(())
    }

    /// Makes credit that the peer granted available for sending, and returns the amount. The
    /// [`send_commitment`](Self::send_commitment) does not rise above `most` bytes, whatever the
    /// peer grants.
    pub(super) fn release_credit(&mut self, most: usize) -> Option<usize> {
        let capacity = varint::to_u64(most.saturating_sub(self.send_commitment()));
        let count = self.withheld_credit.min(capacity);
        if count == 0 || count < self.withheld_credit && count < varint::to_u64(most / 4) {
            return None;
        }
        self.withheld_credit -= count;
        self.send_credit += varint::to_usize(count);
        Some(varint::to_usize(count))
    }
}

/// The receive window of one stream. `remaining_credit` is the credit that the peer has not used,
/// and `unread` is the data received but not yet consumed. Their sum never exceeds `size`.
#[derive(Debug)]
pub(super) struct ReceiveWindow {
    size: usize,
    remaining_credit: usize,
    unread: usize,
    /// The bytes consumed in the current auto-tuning sample. The first sample starts at the first
    /// consumed byte, to exclude the sender's processing time.
    consumed_in_sample: usize,
    sample_start: Option<Instant>,
    backlog: Backlog,
}

impl ReceiveWindow {
    pub(super) fn new(size: usize) -> Self {
        Self {
            size,
            remaining_credit: size,
            unread: 0,
            consumed_in_sample: 0,
            sample_start: None,
            backlog: Backlog::default(),
        }
    }

    pub(super) const fn size(&self) -> usize {
        self.size
    }

    /// Returns `true` if the peer has credit for `count` more bytes.
    pub(super) const fn allows(&self, count: usize) -> bool {
        count <= self.remaining_credit
    }

    /// Records received bytes. Their whole frame must have passed [`allows`](Self::allows).
    pub(super) fn on_received(&mut self, count: usize, now: Instant) {
        self.remaining_credit = self.remaining_credit.saturating_sub(count);
        self.unread += count;
        self.backlog.update(now, self.unread, self.size);
    }

    /// Returns the largest size that the consumer can use, given that it is taking `count` bytes.
    pub(super) fn useful_size(
        &mut self,
        now: Instant,
        count: usize,
        round_trip: Duration,
    ) -> usize {
        self.backlog.limit_window(now, count.min(self.unread), self.size, round_trip)
    }

    /// Records that `count` bytes were consumed. Returns a sample for window auto-tuning once at
    /// least `enough` bytes have been consumed and the consumer is not behind.
    ///
    /// The sample holds the number of bytes and a duration. The duration is the average time to
    /// consume `enough` bytes, or the time for which the consumer was behind if that is longer. A
    /// duration of only a few round trips suggests that the window limits the sender.
    pub(super) fn on_consumed(
        &mut self,
        count: usize,
        enough: usize,
        now: Instant,
    ) -> Option<(usize, Duration)> {
        let count = count.min(self.unread);
        if count == 0 {
            return None;
        }
        self.unread -= count;
        self.consumed_in_sample = self.consumed_in_sample.saturating_add(count);
        let span = now.since(*self.sample_start.get_or_insert(now));
        let waited = self.backlog.update(now, self.unread, self.size).unwrap_or_default();
        if self.backlog.exists() || self.consumed_in_sample < enough {
            return None;
        }
        self.sample_start = Some(now);
        let times = u32::try_from(self.consumed_in_sample / enough.max(1)).unwrap_or(u32::MAX);
        Some((core::mem::take(&mut self.consumed_in_sample), waited.max(span / times)))
    }

    pub(super) fn grow(&mut self, count: usize) {
        self.size += count;
    }

    /// Shrinks the window by up to `count` bytes, out of the credit that is owed to the peer.
    /// Returns the amount.
    pub(super) fn shrink(&mut self, count: usize) -> usize {
        let count = count.min(self.owed_credit());
        self.size -= count;
        count
    }

    const fn owed_credit(&self) -> usize {
        self.size.saturating_sub(self.remaining_credit).saturating_sub(self.unread)
    }

    /// Returns the credit to grant now, once it reaches half the window or [`CREDIT_THRESHOLD`],
    /// whichever is less. Batching keeps CREDIT frames rare without stalling a peer on a
    /// high-latency link.
    pub(super) fn take_credit(&mut self) -> Option<usize> {
        let owed = self.owed_credit();
        if owed == 0 || owed < CREDIT_THRESHOLD.min(self.size / 2) {
            return None;
        }
        self.remaining_credit += owed;
        Some(owed)
    }
}

/// The number of consumed bytes at which credit is always granted, even if that is less than half
/// the window. If a large window were replenished only in halves, a sender on a path with a high
/// bandwidth-delay product would run out of credit.
const CREDIT_THRESHOLD: usize = 256 * 1024;
