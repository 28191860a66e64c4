//! Connection logic that the HTTP/2 client and server share: body transfer, flow control and stream
//! scheduling.
//!
//! [`client`](super::client) and [`server`](super::server) each own a [`Connection`] and add the
//! logic that depends on message heads. The *parent* is the component that owns the state machine.

use super::StreamId;
use super::actions::{CommonAction, push_data, push_written};
use super::budget::Budget;
use super::ending::{Lifecycle, Timer};
use super::flow::{BodyPart, IncomingBody, LengthMismatch, OutgoingBody};
use super::frame::{self, ErrorCode, Kind};
use super::goaway::GoAwayError;
use super::hpack::Decoder;
use super::liveness::{LivenessState, UNRESPONSIVE_TIMEOUT};
use super::overhead::Tolerance;
use super::pending_resets::PendingResets;
use super::read_ahead::{Conditions, RoundTrip};
use super::receiving::{PartialHeaderBlock, ReadState};
use super::section::{ParseError, SHORT_BODY_CAUSE, Section};
use super::sending::Sender;
use super::settings;
use super::stream::{SendProgress, Stream, Upgrade};
use super::violation::Violation;
use crate::basics::limits::Limits;
use crate::basics::machine::next_action;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::{Instant, Monotonic};
use crate::basics::timers::{TimerQueue, Timers};
use crate::protocols::head::Fields;
use crate::protocols::http1::{Activity, rules};

/// One end of an HTTP/2 connection. `A` is the action type of its state machine.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub(super) struct Connection<A> {
    pub(super) limits: Arc<Limits>,
    pub(super) clock: Monotonic,
    pub(super) side: Side,
    pub(super) timers: Timers<Timer>,
    /// The timer queue for per-stream timeouts.
    pub(super) stream_timers: TimerQueue<StreamId>,
    pub(super) input: BytesMut,
    pub(super) read_state: ReadState,
    /// Whether the peer has sent a valid HTTP/2 frame.
    pub(super) has_received_frame: bool,
    pub(super) liveness: LivenessState,
    /// Maximum time for a server to acknowledge a liveness probe before its gRPC streams fail.
    pub(super) unresponsive_timeout: Duration,
    /// The incomplete header block that is waiting for CONTINUATION frames.
    pub(super) partial_header_block: Option<PartialHeaderBlock>,
    pub(super) decoder: Decoder,
    /// The field count and byte size of the previous request head, used to preallocate the next
    /// one.
    pub(super) head_size_hint: (usize, usize),
    /// The number of SETTINGS frames that the peer has not acknowledged yet.
    pub(super) unacked_settings: u32,
    pub(super) round_trip: RoundTrip,
    pub(super) pending_resets: PendingResets,
    /// On a client, how the server reacts to overhead frames.
    pub(super) tolerance: Tolerance,
    /// The error in the server's GOAWAY, until the owner reports it.
    pub(super) goaway_error: Option<Box<GoAwayError>>,
    /// Whether a frame or header block has arrived since the timers were last updated.
    pub(super) has_progressed: bool,
    pub(super) sender: Sender,
    pub(super) streams: BTreeMap<StreamId, Stream>,
    /// The total size of the request heads of a server's open streams.
    pub(super) open_head_bytes: usize,
    /// The requests in the latest received bytes that were reset as malformed.
    pub(super) malformed_requests: Vec<Violation>,
    /// Whether a stream was refused at the stream limit, and the owner has yet to report that.
    pub(super) has_refused_stream: bool,
    /// Streams that were reported as canceled but not yet released with an `Abort` input. They
    /// still count toward the stream limit.
    pub(super) canceled_streams: BTreeSet<StreamId>,
    /// Recently reset streams. Their frames are ignored, because the peer may have sent them before
    /// it received the reset.
    pub(super) recently_reset: VecDeque<StreamId>,
    /// The ID of the most recently opened stream.
    pub(super) last_stream_id: StreamId,
    /// The connection's receive window: the number of bytes that the peer may send across all
    /// streams.
    pub(super) receive_window: usize,
    /// The peer's limit on concurrent streams.
    pub(super) peer_streams_max: u32,
    pub(super) reset_budget: Budget,
    pub(super) frame_budget: Budget,
    pub(super) actions: VecDeque<A>,
    pub(super) lifecycle: Lifecycle,
    pub(super) eof: bool,
    /// The deadline for discarding the peer's input during a lingering close.
    pub(super) discard_until: Option<Instant>,
    /// The number of unsent bytes that were discarded when the connection closed.
    pub(super) discarded_bytes: usize,
}

/// The role of this end of the connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Side {
    Client,
    Server,
}

impl<A: CommonAction> Connection<A> {
    pub(super) fn new(now: Instant, limits: Arc<Limits>, side: Side) -> Self {
        let read_state =
            if side == Side::Server { ReadState::Preface } else { ReadState::Settings };
        let mut conn = Self {
            limits,
            clock: Monotonic::starting_at(now),
            side,
            timers: Timers::new(),
            stream_timers: TimerQueue::new(),
            input: BytesMut::new(),
            read_state,
            has_received_frame: false,
            liveness: LivenessState::Responsive,
            unresponsive_timeout: UNRESPONSIVE_TIMEOUT,
            partial_header_block: None,
            decoder: Decoder::default(),
            head_size_hint: (0, 0),
            unacked_settings: 0,
            round_trip: RoundTrip::SentAt(now),
            pending_resets: PendingResets::new(),
            tolerance: Tolerance::Unknown { has_sent_overhead: false },
            goaway_error: None,
            has_progressed: false,
            sender: Sender::new(),
            streams: BTreeMap::new(),
            open_head_bytes: 0,
            malformed_requests: Vec::new(),
            has_refused_stream: false,
            canceled_streams: BTreeSet::new(),
            recently_reset: VecDeque::new(),
            last_stream_id: 0,
            receive_window: INITIAL_WINDOW,
            peer_streams_max: DEFAULT_PEER_STREAMS_MAX,
            reset_budget: Budget::for_peer_resets(),
            frame_budget: Budget::for_overhead_frames(),
            actions: VecDeque::new(),
            lifecycle: Lifecycle::Open,
            eof: false,
            discard_until: None,
            discarded_bytes: 0,
        };
        conn.timers.set(Timer::Frame, now + conn.limits.head_timeout);
        conn
    }

    /// Returns the initial receive window of a stream. The peer may send this much even if the
    /// body's consumer has granted no credit yet.
    pub(super) fn initial_receive_window(&self) -> usize {
        // Never go below the default window, which the peer may use until it receives our SETTINGS.
        self.limits.window_bytes.max(INITIAL_WINDOW)
    }

    /// Sends a SETTINGS frame. The peer's acknowledgment proves that it has read all earlier
    /// frames.
    pub(super) fn send_settings(&mut self, settings: &[(u16, usize)]) {
        settings::put(&mut self.sender.outbox, settings);
        self.unacked_settings += 1;
    }

    /// Opens a stream in both directions.
    pub(super) fn open_stream(&mut self, id: StreamId, incoming: IncomingBody) -> &mut Stream {
        self.last_stream_id = id;
        let outgoing = OutgoingBody::new(self.sender.initial_stream_window);
        let stream = Stream::new(self.clock.now(), incoming, outgoing);
        self.timers.clear(Timer::Idle);
        self.streams.insert(id, stream);
        self.streams.get_mut(&id).expect("the stream was just inserted")
    }

    /// Emits a stream's buffered body data and trailers, up to the granted flow-control credit.
    pub(super) fn deliver_body(&mut self, id: StreamId) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        while let Some(piece) = stream.incoming.take_body_part() {
            match piece {
                BodyPart::Data(bytes, end) => push_data(&mut self.actions, id, bytes, end),
                BodyPart::Trailers(fields) => self.actions.push_back(A::trailers(id, fields)),
            }
        }
        self.finish_stream_if_complete(id);
    }

    /// Sends `WINDOW_UPDATE` for a stream if its window should grow. Call this only between frames,
    /// so that the output does not depend on how the input was split across reads.
    pub(super) fn send_window_update(&mut self, id: StreamId) {
        let now = self.clock.now();
        let conditions = Conditions {
            now,
            round_trip: self.round_trip.estimate(now),
            initial_window: self.initial_receive_window(),
            window_max: self.limits.window_bytes_max,
        };
        let stream = self.streams.get_mut(&id);
        let more = stream.map_or(0, |stream| stream.incoming.take_window_update(conditions));
        if more > 0 {
            let out = &mut self.sender.outbox;
            frame::put(out, Kind::WindowUpdate, 0, id, &more.to_be_bytes());
        }
    }

    /// Adds `more` bytes of flow-control credit from the consumer of a stream's incoming body.
    pub(super) fn add_credit(&mut self, id: StreamId, more: usize) {
        let now = self.clock.now();
        let Some(stream) = self.streams.get_mut(&id) else { return };
        if stream.incoming.add_credit(more) {
            stream.read_wait_start = now;
        }
        self.deliver_body(id);
        self.send_window_update(id);
    }

    /// Queues a piece of a stream's outgoing body.
    pub(super) fn write(&mut self, id: StreamId, bytes: BytesMut, end: bool) {
        let now = self.clock.now();
        let Some(stream) = self.streams.get_mut(&id).filter(|stream| stream.outgoing.is_open())
        else {
            return;
        };
        if !stream.outgoing.has_pending() {
            stream.write_wait_start = now;
        }
        if stream.outgoing.bodiless && !bytes.is_empty() {
            push_written(&mut self.actions, id, bytes.len());
        }
        let written = stream.outgoing.write(bytes);
        let written =
            written.and_then(|()| if end { stream.outgoing.finish(None) } else { Ok(()) });
        self.after_write(id, written);
    }

    /// Ends a stream's outgoing body with trailers.
    pub(super) fn write_trailers(&mut self, id: StreamId, mut fields: Fields) {
        let now = self.clock.now();
        let Some(stream) = self.streams.get_mut(&id).filter(|stream| stream.outgoing.is_open())
        else {
            return;
        };
        if !stream.outgoing.has_pending() {
            stream.write_wait_start = now;
        }
        match self.side {
            Side::Client => rules::strip_trailers(&mut fields),
            Side::Server => rules::strip_response_trailers(&mut fields),
        }
        let trailers = Some(fields).filter(|fields| !fields.is_empty());
        let written = stream.outgoing.finish(trailers);
        self.after_write(id, written);
    }

    /// Schedules the stream for sending, or resets it if the body's length differs from the
    /// declared length.
    fn after_write(&mut self, id: StreamId, written: Result<(), LengthMismatch>) {
        if written.is_ok() {
            return self.sender.mark_ready(id);
        }
        self.reset_and_fail(id, ErrorCode::Internal, Reason::BadResponse);
    }

    /// Returns the stream unless it is unknown or closed.
    pub(super) fn live_stream(&mut self, id: StreamId) -> Option<&mut Stream> {
        self.streams.get_mut(&id).filter(|stream| !stream.is_closed())
    }

    /// Moves frames from the ready streams to the outbox, round-robin, until the outbox is full.
    pub(super) fn send_ready_streams(&mut self) {
        while self.sender.outbox.len() < self.limits.outbox_bytes
            && let Some(id) = self.sender.next_ready_stream()
        {
            let now = self.clock.now();
            let Some(stream) = self.streams.get_mut(&id) else {
                self.sender.mark_blocked(id);
                continue;
            };
            let last = if let Some((len, last)) = self.sender.put_data(id, &mut stream.outgoing) {
                // Refill the flood-protection bucket for useful data. A frame that is small only
                // because the peer keeps its window small earns no tokens.
                if len >= SMALL_WINDOW_INCREMENT || !stream.outgoing.has_pending() {
                    self.frame_budget.add_tokens(2);
                }
                last
            } else if let Some(fields) = stream.outgoing.take_trailers() {
                self.sender.begin_header_block();
                fields.iter().for_each(|(name, value)| self.sender.encode_field(name, value));
                self.sender.put_header_block(id, true);
                true
            } else {
                self.sender.mark_blocked(id);
                if stream.linger_timeout.is_some() {
                    // The stream now waits for more request data to be submitted, rather than for
                    // the peer's window. That wait has its own timeout, so reschedule the timer.
                    self.schedule_stream_timeout(id);
                }
                continue;
            };
            stream.write_wait_start = now;
            self.sender.last_scheduled = id;
            if last {
                self.sender.mark_blocked(id);
                self.on_send_end(id);
            }
        }
    }

    /// Handles received trailers, which end the incoming body.
    pub(super) fn on_trailers(
        &mut self,
        id: StreamId,
        section: Section,
        end: bool,
    ) -> Result<(), ParseError> {
        let side = self.side;
        let Some(stream) = self.live_stream(id) else { return Ok(()) };
        if !stream.incoming.is_open() {
            return Err(ParseError::AfterEndStream);
        }
        let fields = section.into_trailers(side)?;
        if !end || stream.upgrade != Upgrade::None {
            return Err(ParseError::Malformed(
                "trailers do not end the stream, or end a WebSocket",
            ));
        }
        let ended = stream.incoming.finish(Some(fields).filter(|fields| !fields.is_empty()));
        ended.map_err(|_| ParseError::Malformed(SHORT_BODY_CAUSE))?;
        self.on_receive_end(id);
        Ok(())
    }

    /// Handles `count` bytes that the socket has accepted, and updates the streams that they belong
    /// to.
    pub(super) fn on_sent(&mut self, count: usize) -> Activity {
        let moved = self.sender.on_sent(count);
        while let Some(mark) = self.sender.pop_sent_frame() {
            let Some(stream) = self.streams.get_mut(&mark.stream) else { continue };
            stream.send_progress = stream.send_progress.max(SendProgress::Partial);
            if mark.ends_stream {
                stream.send_progress = SendProgress::Sent;
                stream.read_wait_start = self.clock.now();
            }
            if mark.body_bytes > 0 {
                if stream.linger_timeout.is_none() {
                    // A peer that accepts data is not idle, even if it has nothing to send.
                    stream.read_wait_start = self.clock.now();
                }
                push_written(&mut self.actions, mark.stream, mark.body_bytes);
            }
            self.finish_stream_if_complete(mark.stream);
            if mark.ends_stream && self.side == Side::Client {
                self.schedule_stream_timeout(mark.stream);
            }
        }
        if moved { Activity::Sent } else { Activity::NoProgress }
    }

    /// Emits `Finished` and removes the stream if both directions are complete and fully sent.
    fn finish_stream_if_complete(&mut self, id: StreamId) {
        let over = |stream: &Stream| {
            stream.send_progress == SendProgress::Sent && stream.is_fully_forwarded()
        };
        if self.streams.get(&id).is_some_and(over) {
            if self.remove_stream(id).is_some_and(|stream| !stream.refused) {
                self.reset_budget.add_tokens(1);
            }
            self.actions.push_back(A::finished(id));
        }
    }

    /// Removes a stream's state without sending a frame or emitting an action.
    pub(super) fn remove_stream(&mut self, id: StreamId) -> Option<Stream> {
        let stream = self.streams.remove(&id)?;
        self.open_head_bytes -= stream.head_bytes;
        self.stream_timers.forget(id);
        self.sender.mark_blocked(id);
        Some(stream)
    }

    pub(super) fn poll(&mut self) -> Option<A> {
        let grown = self.actions.capacity() > ACTIONS_CAPACITY_MAX;
        next_action(&mut self.actions, grown)
    }

    /// Returns the read capacity: the number of bytes that the connection can accept now.
    ///
    /// The capacity is zero while the outbox is far over its limit. That happens only if the peer
    /// keeps sending frames that require a reply, such as PING, and does not read the replies. Body
    /// data alone never fills the outbox that far.
    pub(super) fn read_capacity(&self) -> usize {
        let full = self.sender.outbox.len() > self.limits.outbox_bytes.saturating_mul(2);
        let over = self.eof || self.lifecycle == Lifecycle::Closed;
        if full || over { 0 } else { READ_MAX }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.streams.is_empty() && !self.is_mid_frame() && self.sender.outbox.is_empty()
    }

    pub(super) fn is_closed(&self) -> bool {
        self.lifecycle == Lifecycle::Closed
    }

    /// Returns whether the connection was closed with unsent data in the outbox.
    pub(super) fn was_truncated(&self) -> bool {
        self.discarded_bytes > 0
    }
}

/// The protocol's initial flow-control window. It is also the minimum receive window of a stream.
pub(super) const INITIAL_WINDOW: usize = 65_535;

/// The limit on concurrent streams that is assumed until the peer announces one (RFC 9113, section
/// 6.5.2).
const DEFAULT_PEER_STREAMS_MAX: u32 = 100;

/// A `WINDOW_UPDATE` with a smaller increment than this costs the peer a token from the
/// flood-protection bucket.
pub(super) const SMALL_WINDOW_INCREMENT: usize = 256;

/// An empty action queue is deallocated if its capacity exceeds this number.
const ACTIONS_CAPACITY_MAX: usize = 32;

/// Maximum number of bytes to read from the socket at once.
const READ_MAX: usize = 64 * 1024;
