//! Completion, errors and timeouts for HTTP/2 streams and connections.
//!
//! To end a stream, [`reset_stream`](Connection::reset_stream) notifies the peer and
//! [`fail_stream_if_open`](Connection::fail_stream_if_open) notifies the parent. These are the ways
//! to end a connection, from the most to the least graceful:
//!
//! - [`drain`](Connection::drain) lets open streams complete.
//! - [`on_connection_error`](Connection::on_connection_error) sends GOAWAY with an error code.
//! - [`close_lost`](Connection::close_lost) closes immediately and sends nothing.

use super::StreamId;
use super::actions::CommonAction;
use super::connection::{Connection, Side};
use super::frame::{self, ErrorCode, Kind, U31_MAX};
use super::receiving::ReadState;
use super::stream::{SendProgress, Stream, Timeout};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::basics::timers::TimerQueue;
use crate::protocols::http1::Activity;

/// The lifecycle state of the connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Lifecycle {
    Open,
    /// The first GOAWAY of a graceful shutdown was sent, but the peer may not have received it yet.
    GoAwaySent,
    /// The connection is draining: open streams continue, but no new stream starts.
    Draining,
    /// The connection is closing: all output is queued, and FIN will be sent after it.
    Closing(Reason),
    Closed,
}

/// The connection-level timers of an HTTP/2 connection.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Timer {
    /// Limits the wait for the rest of a frame or header block.
    Frame,
    /// Limits the time without any open stream.
    Idle,
    /// Limits the wait for the peer to read queued data.
    Write,
    /// Limits the wait for the peer to acknowledge the PING that follows the first GOAWAY.
    GoAwaySent,
    /// Limits the time without progress after the peer's FIN.
    HalfClose,
    /// Limits the wait for the peer's FIN after ours.
    Linger,
    /// Limits the wait for any data from the server after a request, or while streams are open.
    Liveness,
}

impl<A: CommonAction> Connection<A> {
    /// Sends `RST_STREAM`, and ignores frames that the peer sends on the stream before it receives
    /// the reset.
    pub(super) fn reset_stream(&mut self, id: StreamId, code: ErrorCode) {
        frame::put_reset(&mut self.sender.outbox, id, code);
        self.ignore_stream(id);
        self.stop_lingering(id);
        if self.side == Side::Server {
            return;
        }
        self.on_overhead_sent();
        if !self.pending_resets.try_acquire(self.clock.now()) {
            // The budget for sending resets is exhausted, so stop starting requests on this
            // connection. More resets could make some servers close it and fail unrelated requests.
            self.drain();
        }
    }

    /// Resets a stream at the peer, and reports its failure to the parent.
    pub(super) fn reset_and_fail(&mut self, id: StreamId, code: ErrorCode, reason: Reason) {
        self.reset_stream(id, code);
        self.fail_stream_if_open(id, reason, true);
    }

    /// Sends the queued `RST_STREAM` frames of canceled requests, until a batch is full and must be
    /// acknowledged by the server.
    pub(super) fn send_pending_resets(&mut self) {
        while let Some(id) = self.pending_resets.next() {
            self.reset_stream(id, ErrorCode::Cancel);
            if self.pending_resets.is_batch_full() {
                self.send_settings(&[]);
            }
        }
    }

    /// Ignores all further frames on a stream.
    pub(super) fn ignore_stream(&mut self, id: StreamId) {
        if self.recently_reset.contains(&id) {
            return;
        }
        if self.recently_reset.len()
            >= RECENTLY_RESET_CAPACITY_MIN.max(self.limits.client_streams.saturating_mul(2))
        {
            self.recently_reset.pop_front();
        }
        self.recently_reset.push_back(id);
    }

    /// Emits the action that reports a failed request, unless the request's stream is already
    /// closed.
    pub(super) fn fail_stream_if_open(&mut self, id: StreamId, reason: Reason, started: bool) {
        if self.live_stream(id).is_some() {
            self.fail_stream(id, reason, started);
        }
    }

    fn fail_stream(&mut self, id: StreamId, reason: Reason, started: bool) {
        let Some(stream) = self.remove_stream(id) else { return };
        if self.side == Side::Server {
            self.canceled_streams.insert(id);
        }
        let heard = stream.has_final_response || stream.interim_count > 0;
        self.actions.push_back(A::failed(id, reason, started || heard));
    }

    /// Fails every stream that matches the predicate `missing`, which selects the streams that can
    /// no longer complete.
    fn fail_matching_streams(&mut self, reason: Reason, missing: impl Fn(&Stream) -> bool) {
        let all: Vec<StreamId> = self.streams.keys().copied().collect();
        for id in all {
            self.stop_lingering(id);
        }
        // Determine which requests the peer may have received. Frames in the outbox will still be
        // sent, unless the connection is closed.
        let dropped = self.is_closed();
        let sealed = self.sender.committed_streams();
        let missing = self.streams.iter().filter(|(_, stream)| missing(stream));
        let missing = missing.map(|(id, stream)| {
            (*id, !dropped || stream.send_progress != SendProgress::Unsent || sealed.contains(id))
        });
        let missing: Vec<(StreamId, bool)> = missing.collect();
        for (id, started) in missing {
            self.fail_stream(id, reason, started);
        }
    }

    /// Handles a connection error by the peer: sends GOAWAY with `code`, fails the open streams and
    /// closes.
    pub(super) fn on_connection_error(&mut self, code: ErrorCode) {
        self.put_goaway(self.last_stream_id, code);
        let reason = self.reason_for(code);
        self.fail_matching_streams(reason, |stream| !stream.is_closed());
        self.start_graceful_close(reason);
    }

    /// Returns the failure reason to report when the peer causes the HTTP/2 error `code`.
    pub(super) fn reason_for(&self, code: ErrorCode) -> Reason {
        match self.side {
            Side::Client => Reason::BadResponse,
            Side::Server => code.reason(),
        }
    }

    /// Sends GOAWAY with the ID of the last peer-initiated stream that may be processed. A client
    /// always sends 0, because servers open no streams.
    fn put_goaway(&mut self, last: StreamId, code: ErrorCode) {
        let last = if self.side == Side::Server { last } else { 0 };
        let payload = [last.to_be_bytes(), code.to_u32().to_be_bytes()];
        frame::put(&mut self.sender.outbox, Kind::GoAway, 0, 0, payload.as_flattened());
    }

    /// Starts a graceful close: FIN follows the queued data, and the connection lingers so that the
    /// peer can read it.
    fn start_graceful_close(&mut self, reason: Reason) {
        if !matches!(self.lifecycle, Lifecycle::Closing(_) | Lifecycle::Closed) {
            self.lifecycle = Lifecycle::Closing(reason);
            self.read_state = ReadState::Discard;
            self.partial_header_block = None;
            self.actions.push_back(A::FINISH);
        }
    }

    /// Starts a graceful shutdown.
    ///
    /// New requests may already be in flight, so a server first sends a provisional GOAWAY and a
    /// PING. It sends the final GOAWAY, with the last stream ID, after the PING is acknowledged
    /// (RFC 9113, section 6.8).
    pub(super) fn drain(&mut self) {
        if self.lifecycle != Lifecycle::Open {
            return;
        }
        if self.side == Side::Client {
            // A client delays its GOAWAY until all streams have ended, because a server that
            // receives GOAWAY might drop unanswered requests.
            self.lifecycle = Lifecycle::Draining;
            return;
        }
        self.lifecycle = Lifecycle::GoAwaySent;
        self.put_goaway(U31_MAX, ErrorCode::NoError);
        frame::put(&mut self.sender.outbox, Kind::Ping, 0, 0, &SHUTDOWN_PING_PAYLOAD);
        self.timers.set(Timer::GoAwaySent, self.clock.now() + self.limits.linger_timeout);
    }

    /// Sends the final GOAWAY of a graceful shutdown, once the peer has had time to receive the
    /// first one.
    pub(super) fn send_final_goaway(&mut self) {
        if self.lifecycle == Lifecycle::GoAwaySent {
            self.lifecycle = Lifecycle::Draining;
            self.timers.clear(Timer::GoAwaySent);
            self.put_goaway(self.last_stream_id, ErrorCode::NoError);
        }
    }

    /// Handles the peer's FIN.
    pub(super) fn on_eof(&mut self) {
        self.eof = true;
        // Streams whose response completed before the request do not fail.
        let missing = |stream: &Stream| !stream.incoming.has_ended() && !stream.is_closed();
        let unsent =
            self.streams.values().any(|stream| stream.send_progress == SendProgress::Unsent);
        if self.side == Side::Client && unsent && self.streams.values().all(missing) {
            // Close without flushing, so that an unsent request can be retried elsewhere.
            return self.close_lost(Reason::ConnectionLost);
        }
        self.fail_matching_streams(self.abandoned_reason(), missing);
    }

    /// Handles GOAWAY from the server, and stops starting new streams. The server did not process
    /// streams with an ID above `last`, so they fail in a way that allows a retry.
    pub(super) fn on_goaway(&mut self, last: StreamId) {
        let late = self.streams.range(last.saturating_add(1)..).map(|(id, _)| *id);
        for id in late.collect::<Vec<StreamId>>() {
            self.stop_lingering(id);
            self.fail_stream_if_open(id, Reason::ConnectionLost, false);
        }
        if matches!(self.lifecycle, Lifecycle::Open | Lifecycle::GoAwaySent) {
            self.lifecycle = Lifecycle::Draining;
        }
    }

    /// Returns whether the connection is draining and needs no more frames from the peer. Checked
    /// before each frame, so that the result does not depend on how the input was split across
    /// reads.
    pub(super) fn is_drained(&self) -> bool {
        self.lifecycle == Lifecycle::Draining
            && self.streams.values().all(Stream::is_fully_forwarded)
    }

    /// Returns the failure reason for a stream that the peer abandoned: `Canceled` if the peer is a
    /// client, and `ConnectionLost` if it is a server.
    pub(super) fn abandoned_reason(&self) -> Reason {
        match self.side {
            Side::Client => Reason::ConnectionLost,
            Side::Server => Reason::Canceled,
        }
    }

    /// Closes a connection that has failed or is unusable.
    pub(super) fn close_lost(&mut self, reason: Reason) {
        let stream_reason =
            if reason == Reason::ConnectionLost { self.abandoned_reason() } else { reason };
        self.close(reason, stream_reason);
    }

    /// Closes the connection immediately. `reason` is reported for the connection, and
    /// `stream_reason` for each remaining stream.
    fn close(&mut self, reason: Reason, stream_reason: Reason) {
        if self.lifecycle == Lifecycle::Closed {
            return;
        }
        self.lifecycle = Lifecycle::Closed;
        self.fail_matching_streams(stream_reason, |_| true);
        self.read_state = ReadState::Discard;
        self.input = BytesMut::new();
        self.timers.clear_all();
        self.stream_timers = TimerQueue::new();
        self.discarded_bytes = self.sender.clear();
        if self.discarded_bytes > 0 {
            // Withdraw the FIN, so that truncated output does not appear complete.
            self.actions.retain(|action| *action != A::FINISH);
        }
        self.actions.push_back(A::closed(reason));
    }

    /// Sends pending data, advances the shutdown if nothing is left to do, and updates the timers.
    pub(super) fn advance(&mut self, moved: Activity) {
        self.send_ready_streams();
        let quiet = self.streams.is_empty() && self.sender.outbox.is_empty();
        match self.lifecycle {
            Lifecycle::Closed => return,
            Lifecycle::Draining if self.streams.is_empty() => {
                if self.side == Side::Client && !self.eof {
                    self.put_goaway(0, ErrorCode::NoError);
                }
                self.start_graceful_close(Reason::Closed);
            }
            Lifecycle::Open | Lifecycle::GoAwaySent | Lifecycle::Draining if self.eof && quiet => {
                self.start_graceful_close(Reason::Closed);
            }
            Lifecycle::Open
            | Lifecycle::GoAwaySent
            | Lifecycle::Draining
            | Lifecycle::Closing(_) => {}
        }
        if let Lifecycle::Closing(reason) = self.lifecycle
            && self.sender.outbox.is_empty()
        {
            if self.eof {
                return self.close(reason, self.abandoned_reason());
            }
            let now = self.clock.now();
            let last = *self.discard_until.get_or_insert(now + self.limits.discard_timeout);
            let linger = now + self.limits.linger_timeout;
            if moved == Activity::Received || self.timers.get(Timer::Linger).is_none() {
                self.timers.set(Timer::Linger, last.min(linger));
            }
        }
        self.set_timers(moved);
    }

    fn set_timers(&mut self, moved: Activity) {
        let limits = Arc::clone(&self.limits);
        let waits = !self.sender.outbox.is_empty();
        self.update_timer(Timer::Write, waits, moved == Activity::Sent, limits.write_timeout);
        let progress = core::mem::take(&mut self.has_progressed);
        // Choose the timeout for an incomplete frame. Tolerate a longer network stall while open
        // streams depend on the connection.
        let alone = self.streams.is_empty();
        let rest = match self.side {
            _ if alone => limits.head_timeout,
            Side::Client => limits.stall_timeout,
            Side::Server => limits.body_timeout,
        };
        // If the last stream has ended since the frame timer started, restart the timer with the
        // shorter timeout.
        let sooner = self.timers.get(Timer::Frame).is_some_and(|at| at > self.clock.now() + rest);
        self.update_timer(Timer::Frame, self.is_mid_frame(), progress || sooner, rest);
        let open = !matches!(self.lifecycle, Lifecycle::Closing(_));
        // Only servers have an idle timer. The owner of a client connection decides how long to
        // keep it while idle.
        let serves = self.side == Side::Server;
        let idle = open && serves && self.streams.is_empty();
        self.update_timer(Timer::Idle, idle, false, limits.idle_timeout);
        let half = open && serves && self.eof && !waits;
        let any = matches!(moved, Activity::Sent | Activity::Submitted);
        self.update_timer(Timer::HalfClose, half, any, limits.half_close_timeout);
    }

    /// Runs `timer` with the timeout `span` while `waiting` is true, and stops it otherwise.
    /// `moved` indicates progress, which restarts the timer.
    fn update_timer(&mut self, timer: Timer, waiting: bool, moved: bool, span: Duration) {
        if !waiting {
            self.timers.clear(timer);
        } else if moved || self.timers.get(timer).is_none() {
            self.timers.set(timer, self.clock.now() + span);
        }
    }

    /// Schedules a stream's next timeout in the timer queue.
    pub(super) fn schedule_stream_timeout(&mut self, id: StreamId) {
        let stream = self.streams.get(&id);
        let late = stream.and_then(|stream| stream.deadline(&self.limits));
        self.stream_timers.schedule(id, late.map(|(at, _)| at));
    }

    /// Returns the next stream that has timed out, and the kind of timeout.
    pub(super) fn next_expired_stream(&mut self) -> Option<(StreamId, Timeout)> {
        let now = self.clock.now();
        while let Some(id) = self.stream_timers.pop(now) {
            let Some(stream) = self.streams.get_mut(&id) else { continue };
            if self.sender.is_ready(id) {
                // Restart the stream's write timeout, because the stream is only waiting behind
                // other streams or for the socket. The timeout covers waits for the stream's own
                // window or for more body data.
                stream.write_wait_start = now;
            }
            match stream.deadline(&self.limits) {
                Some((at, late)) if at <= now => return Some((id, late)),
                _ => self.schedule_stream_timeout(id),
            }
        }
        None
    }

    /// Handles one expired connection-level timer. Returns `false` if none has expired.
    pub(super) fn on_timeout(&mut self) -> bool {
        let Some(timer) = self.timers.pop(self.clock.now()) else { return false };
        match timer {
            Timer::Frame => {
                let serves = self.side == Side::Server;
                let reason = if serves { Reason::HeadTimeout } else { Reason::UpstreamTimeout };
                self.put_goaway(self.last_stream_id, ErrorCode::NoError);
                self.fail_matching_streams(reason, |stream| !stream.is_closed());
                self.start_graceful_close(reason);
            }
            Timer::Idle => {
                self.put_goaway(self.last_stream_id, ErrorCode::NoError);
                self.start_graceful_close(Reason::IdleTimeout);
            }
            Timer::Write => self.close_lost(Reason::WriteTimeout),
            Timer::GoAwaySent => self.send_final_goaway(),
            Timer::Liveness => self.on_liveness_timeout(),
            Timer::HalfClose => self.close_lost(Reason::ConnectionLost),
            Timer::Linger => {
                let reason = if let Lifecycle::Closing(reason) = self.lifecycle {
                    reason
                } else {
                    Reason::Closed
                };
                self.close(reason, self.abandoned_reason());
            }
        }
        true
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        [self.timers.deadline(), self.stream_timers.deadline()].into_iter().flatten().min()
    }
}

/// The payload of the PING whose acknowledgment proves that the peer has received the first GOAWAY.
pub(super) const SHUTDOWN_PING_PAYLOAD: [u8; 8] = *b"leaving\0";

/// The minimum capacity of the list of recently reset streams, whose frames are ignored. A peer
/// receives a reset long before it can open this many more streams, so older entries are safe to
/// evict.
const RECENTLY_RESET_CAPACITY_MIN: usize = 256;
