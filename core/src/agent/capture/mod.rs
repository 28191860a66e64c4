//! Captures requests and responses for the inspector (`spec/inspector.md`).
//!
//! A worker copies what it forwards into a [`Batch`], and sends the next batch only after the
//! inspector has acknowledged the previous one. If the inspector falls behind, the batch fills up
//! and the worker omits data from it. Forwarding never waits for the inspector.
//!
//! Each batch wakes two threads, so a token bucket limits the rate of small batches.

pub(crate) mod exchange;

use super::io::{Io, Timer};
use super::message::Message;
use crate::basics::id::WorkerId;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::basics::token_bucket::TokenBucket;
use crate::basics::varint::to_u64;
use crate::interface::host::recipient::Recipient;
use crate::protocols::head::{Fields, ResponseHead};
use crate::protocols::http1::framing;
use core::mem;
use exchange::{Arrival, Body, End, Progress, Start, StreamKind, copy_fields, fields_memory_usage};

/// How a worker captures its calls.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CaptureOptions {
    /// The worker's ID, to which the inspector sends acknowledgments and replays.
    pub worker: WorkerId,
    /// The inspector's loopback port, which the agent never dials as a service.
    pub inspector_port: u16,
    /// The maximum number of bytes captured of each body.
    pub body_bytes_max: usize,
    /// The maximum number of bytes captured in one batch.
    pub batch_bytes_max: usize,
}

/// What has happened to a worker's calls since its previous batch.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Batch {
    /// The changes of each call, by a number that increases with every call of the worker.
    pub updates: BTreeMap<u64, Update>,
    /// The number of calls that were not captured because the batch was full.
    pub missed_calls: u64,
}

/// What has happened to one call since the previous batch.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Update {
    /// The request head, in the first update of a call.
    pub start: Option<Box<Start>>,
    /// Everything after the request head.
    pub progress: Progress,
}

/// The direction of a body.
#[derive(Clone, Copy)]
pub(crate) enum Direction {
    Request,
    Response,
}

/// The capture state of one call.
#[derive(Default, Debug)]
pub(super) struct CallCapture {
    sequence_number: u64,
    /// How many more bytes of each body may be captured. After an omission, this is zero.
    request_bytes_remaining: usize,
    response_bytes_remaining: usize,
    is_replay: bool,
    /// Whether the response is a stream, of which the inspector keeps the newest messages.
    is_stream: bool,
    /// The captured size of the request body, while a replay needs only the rest of that body.
    pub(super) awaited_body_bytes: Option<usize>,
    /// Whether a reset can wait for that rest, because no other agent could serve the request.
    pub(super) may_delay_reset: bool,
    /// The cause of a failure, in more detail than its reason.
    pub(super) failure_detail: Option<String>,
    /// The reason for a failure that the call itself does not end with.
    pub(super) failure_reason: Option<Reason>,
}

/// Collects the batches of one worker.
#[derive(Debug)]
pub(super) struct Recorder {
    options: CaptureOptions,
    batch: Batch,
    /// How many more bytes the batch can take.
    batch_bytes_remaining: usize,
    /// Whether the batch has more news than the sizes of truncated bodies.
    has_updates: bool,
    /// When the previous batch was sent.
    last_sent_at: Instant,
    /// The rate limit of batches.
    batch_tokens: TokenBucket,
    awaits_ack: bool,
    captured_call_count: u64,
}

impl Recorder {
    pub(super) fn new(options: CaptureOptions) -> Self {
        Self {
            options,
            batch: Batch::default(),
            batch_bytes_remaining: options.batch_bytes_max,
            has_updates: false,
            last_sent_at: Instant::ZERO,
            batch_tokens: TokenBucket::default(),
            awaits_ack: false,
            captured_call_count: 0,
        }
    }

    /// Starts capturing a call, unless the batch is full. `end` is set if the request has no body.
    pub(super) fn begin_capture(
        &mut self,
        start: Start,
        end: bool,
        may_delay_reset: bool,
    ) -> Option<Box<CallCapture>> {
        self.has_updates = true;
        if !self.reserve(start.memory_usage() + size_of::<Update>()) {
            self.batch.missed_calls += 1;
            return None;
        }
        self.captured_call_count += 1;
        let is_replay = start.replay.is_some();
        let fields = &start.head.fields;
        let fits = framing::upgrade_body_length(fields) <= to_u64(self.options.body_bytes_max);
        let awaits_body = !end && fits && fields.get("upgrade").is_none();
        let mut progress = Progress::default();
        progress.request.ended_at = end.then_some(start.time);
        self.batch
            .updates
            .insert(self.captured_call_count, Update { start: Some(Box::new(start)), progress });
        let left = self.options.body_bytes_max;
        let tap = CallCapture {
            sequence_number: self.captured_call_count,
            request_bytes_remaining: left,
            response_bytes_remaining: left,
            is_replay,
            awaited_body_bytes: awaits_body.then_some(0),
            may_delay_reset,
            ..CallCapture::default()
        };
        Some(Box::new(tap))
    }

    /// Records the head of a final response.
    pub(super) fn record_response_head(
        &mut self,
        tap: &mut CallCapture,
        now: Instant,
        head: &ResponseHead,
        end: bool,
    ) {
        self.has_updates = true;
        // A failed attempt to connect does not explain a later failure.
        tap.failure_detail = None;
        let fits = self.reserve(fields_memory_usage(&head.fields) + head.phrase().len());
        if let Some(kind) = StreamKind::of(head) {
            tap.is_stream = true;
            tap.response_bytes_remaining = usize::MAX;
            if kind == StreamKind::WebSocket && tap.request_bytes_remaining > 0 {
                tap.request_bytes_remaining = usize::MAX;
            }
        }
        let copy = if fits {
            let fields = copy_fields(&head.fields, head.phrase().len());
            ResponseHead::new(head.status, head.phrase(), fields)
        } else {
            tap.response_bytes_remaining = 0;
            ResponseHead::new(head.status, b"", Fields::new())
        };
        let progress = self.progress(tap);
        progress.response_head = Some((now, copy));
        progress.response.truncated |= !fits;
        progress.response.ended_at = end.then_some(now);
    }

    /// Records a piece of a body. The bytes are copied, because a slice would keep the whole read
    /// buffer alive.
    pub(super) fn record_data(
        &mut self,
        tap: &mut CallCapture,
        now: Instant,
        direction: Direction,
        (bytes, end): (&[u8], bool),
    ) {
        // The body of a replay arrives in one piece, which can be larger than a batch. It needs no
        // room, because an inspector that falls behind starts no replays.
        let is_exempt = tap.is_replay && matches!(direction, Direction::Request);
        let left = match direction {
            Direction::Request => &mut tap.request_bytes_remaining,
            Direction::Response => &mut tap.response_bytes_remaining,
        };
        // Leave room for the heads of other calls. A growing vector can have twice the capacity
        // that it needs.
        let capacity =
            self.batch_bytes_remaining.saturating_sub(self.options.batch_bytes_max / 8) / 2;
        let most = if is_exempt { *left } else { capacity.min(*left) };
        let kept = bytes.get(..most).unwrap_or(bytes);
        let truncated = kept.len() < bytes.len();
        self.has_updates |= end || *left > 0;
        *left = if truncated { 0 } else { *left - kept.len() };
        self.batch_bytes_remaining -= if is_exempt { 0 } else { 2 * kept.len() };
        if matches!(direction, Direction::Request) {
            let awaited = tap.awaited_body_bytes.filter(|_| !end && !truncated);
            tap.awaited_body_bytes = awaited.map(|count| count + kept.len());
        }
        let is_timed = tap.is_stream && !kept.is_empty() && self.reserve(2 * size_of::<Arrival>());
        let body = self.body(tap, direction);
        if is_timed {
            body.arrivals.push(Arrival { offset: body.forwarded_bytes, time: now });
        }
        body.bytes.extend_from_slice(kept);
        body.forwarded_bytes = body.forwarded_bytes.saturating_add(to_u64(bytes.len()));
        body.truncated |= truncated;
        body.ended_at = end.then_some(now);
    }

    /// Records the trailers that end a body.
    pub(super) fn record_trailers(
        &mut self,
        tap: &CallCapture,
        now: Instant,
        direction: Direction,
        fields: &Fields,
    ) {
        self.has_updates = true;
        let fits = self.reserve(fields_memory_usage(fields));
        let body = self.body(tap, direction);
        body.trailers = fits.then(|| copy_fields(fields, 0));
        body.truncated |= !fits;
        body.ended_at = Some(now);
    }

    /// Records the end of a call, with the reason if it failed.
    pub(super) fn finish_capture(
        &mut self,
        mut tap: CallCapture,
        now: Instant,
        reason: Option<Reason>,
    ) {
        self.has_updates = true;
        let reason = tap.failure_reason.or(reason);
        let detail = tap.failure_detail.take().filter(|_| reason.is_some());
        self.progress(&tap).end = Some(End { time: now, reason, detail });
    }

    pub(super) const fn on_batch_ack(&mut self) {
        self.awaits_ack = false;
    }

    /// Sends the batch if it is due and the inspector can take it.
    pub(super) fn flush(&mut self, io: &mut Io) {
        let has_sizes =
            !self.batch.updates.is_empty() && io.now() >= self.last_sent_at + SIZE_UPDATE_INTERVAL;
        if self.awaits_ack || !(self.has_updates || has_sizes) {
            return;
        }
        // A batch that fills up would omit data.
        let is_large = self.batch_bytes_remaining < self.options.batch_bytes_max / 8 * 7;
        if !is_large && !self.take_token(io) {
            return;
        }
        self.awaits_ack = true;
        self.has_updates = false;
        self.last_sent_at = io.now();
        self.batch_bytes_remaining = self.options.batch_bytes_max;
        let message = Message::Captured(self.options.worker, Box::new(mem::take(&mut self.batch)));
        io.send_message(Recipient::Inspector.address(), message);
    }

    /// Returns whether the rate limit allows a batch now. Sets the timer for the next token.
    fn take_token(&mut self, io: &mut Io) -> bool {
        let now = io.now();
        let capacity = BATCH_INTERVAL * (BATCH_BURST + 1);
        if !self.batch_tokens.try_take(now, BATCH_INTERVAL, capacity) {
            return false;
        }
        let wait = self.batch_tokens.time_until(now, BATCH_INTERVAL, capacity);
        if !wait.is_zero() {
            io.timers.schedule(Timer::CaptureBatch, Some(now + wait));
        }
        true
    }

    fn reserve(&mut self, bytes: usize) -> bool {
        self.batch_bytes_remaining
            .checked_sub(bytes)
            .map(|capacity| self.batch_bytes_remaining = capacity)
            .is_some()
    }

    fn progress(&mut self, tap: &CallCapture) -> &mut Progress {
        &mut self.batch.updates.entry(tap.sequence_number).or_default().progress
    }

    fn body(&mut self, tap: &CallCapture, direction: Direction) -> &mut Body {
        let progress = self.progress(tap);
        match direction {
            Direction::Request => &mut progress.request,
            Direction::Response => &mut progress.response,
        }
    }
}

/// The minimum interval between batches that only update sizes, so that a long download does not
/// wake the inspector for every read.
const SIZE_UPDATE_INTERVAL: Duration = Duration::from_millis(250);
/// The interval between small batches under sustained load.
const BATCH_INTERVAL: Duration = Duration::from_millis(20);
/// The number of batches that can follow each other without that interval, so that a script finds
/// its request in the inspector as soon as it has the response.
const BATCH_BURST: u32 = 100;
