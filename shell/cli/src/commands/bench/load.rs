//! The state machine that generates load for one benchmark worker.

#[cfg(test)]
mod tests;

use super::counters::Counters;
use super::plan::Plan;
use super::tls_errors;
use bytes::BytesMut;
use pico_core::head::ResponseHead;
use pico_core::host::{Action, App, Fault, Input, Io, Transport};
use pico_core::http1::client as http1;
use pico_core::http2::StreamId;
use pico_core::id::ConnId;
use pico_core::internal::Backoff;
use pico_core::{Instant, Limits, Reason};
use pico_io::http_client::machine::{self, Client};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::Duration;

/// A control message for [`Load`].
#[derive(Clone, Copy, Debug)]
pub enum Control {
    /// Starts the benchmark.
    Start,
    /// Stops sending requests, and finishes once the outstanding responses have arrived.
    Stop,
}

/// One worker's part of the benchmark.
#[derive(Clone, Debug)]
pub struct Share {
    /// The benchmark's settings.
    pub plan: Arc<Plan>,
    /// The target's addresses. After a failed connection attempt, the next address is used.
    pub places: Vec<SocketAddr>,
    /// Number of connections that this worker opens.
    pub connections: usize,
    /// This worker's zero-based index and the total number of workers.
    pub me: (u64, u64),
}

/// A worker's periodic progress report.
#[derive(Debug)]
pub struct Report {
    /// The index of the worker that sent the report.
    pub worker: u64,
    /// The counters since the worker's previous report.
    pub tally: Counters,
    /// The outstanding responses, or `None` while the worker is still sending.
    pub late: Option<Late>,
}

/// The responses that a worker is still waiting for after it stopped sending.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Late {
    /// Number of outstanding responses.
    pub answers: usize,
    /// Time remaining until the worker stops waiting.
    pub patience: Duration,
}

/// A load generator: the HTTP client connections of one benchmark worker.
#[derive(Debug)]
pub struct Load {
    share: Share,
    limits: Arc<Limits>,
    io: Io<Self>,
    /// Connections that can send a request, longest idle first. A connection appears once per free
    /// stream.
    idle_connections: VecDeque<ConnId>,
    /// For each HTTP/2 connection, the number of requests held back by the server's limit on
    /// concurrent streams.
    blocked_requests: BTreeMap<ConnId, usize>,
    /// The scheduled times of pending connection attempts.
    scheduled_dials: VecDeque<Instant>,
    dials_in_progress: usize,
    /// Connections that are established but have not finished the TLS handshake.
    handshaking: BTreeSet<ConnId>,
    /// Number of finished connection attempts, successful or not.
    finished_dials: usize,
    stage: Stage,
    /// When the first request was scheduled.
    started_at: Instant,
    /// The sequence number of this worker's next request.
    next_sequence: u64,
    counters: Counters,
    next_report_at: Instant,
    reports: Sender<Report>,
    /// Total number of failed connection attempts.
    failed_dials: usize,
    /// Number of failed connection attempts since the last successful one.
    consecutive_failures: usize,
}

/// The phase of a benchmark run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    New,
    /// Opening the initial connections, until the given deadline at the latest.
    Opening(Instant),
    /// Sending requests until the given time.
    Sending(Instant),
    /// Waiting for outstanding responses until the given deadline.
    Draining(Instant),
    Done,
}

/// A request in flight.
#[derive(Debug)]
pub struct PendingRequest {
    scheduled_at: Instant,
    sent_at: Instant,
    status: u16,
    /// The start of an error response's body, which may contain an error code.
    error_body: Vec<u8>,
}

impl Load {
    /// Creates a load generator that waits for [`Control::Start`] and sends its counters to
    /// `reports`.
    pub fn new(share: Share, reports: Sender<Report>) -> Self {
        let limits = Limits {
            response_timeout: share.plan.timeout,
            idle_timeout: NO_IDLE_TIMEOUT,
            ..Limits::default()
        };
        Self {
            share,
            limits: Arc::new(limits),
            io: Io::default(),
            idle_connections: VecDeque::new(),
            blocked_requests: BTreeMap::new(),
            scheduled_dials: VecDeque::new(),
            dials_in_progress: 0,
            handshaking: BTreeSet::new(),
            finished_dials: 0,
            stage: Stage::New,
            started_at: Instant::ZERO,
            next_sequence: 0,
            counters: Counters::default(),
            next_report_at: Instant::ZERO,
            reports,
            failed_dials: 0,
            consecutive_failures: 0,
        }
    }

    fn start(&mut self) {
        if self.stage == Stage::New {
            let now = self.io.clock.now();
            self.stage = Stage::Opening(now + OPENING_TIMEOUT);
            self.next_report_at = now + REPORT_INTERVAL;
            self.scheduled_dials = std::iter::repeat_n(now, self.share.connections).collect();
        }
    }

    fn stop(&mut self) {
        let now = self.io.clock.now();
        match self.stage {
            Stage::Sending(to) => self.stop_sending(now.min(to)),
            Stage::New | Stage::Opening(_) | Stage::Draining(_) => self.finish(),
            Stage::Done => {}
        }
    }

    /// Stops sending, counts the unsent requests, and starts waiting for outstanding responses.
    fn stop_sending(&mut self, to: Instant) {
        while self.next_request_at().is_some_and(|due| due < to) {
            self.counters.unsent += 1;
            self.next_sequence += 1;
        }
        self.counters.span = self.counters.span.max(to.since(self.started_at));
        self.stage = Stage::Draining(self.io.clock.now() + self.share.plan.timeout);
    }

    fn finish(&mut self) {
        for _ in 0..self.in_flight() {
            self.counters.error(UNANSWERED);
        }
        self.stage = Stage::Done;
        self.send_report();
        for conn in self.io.conns.ids().collect::<Vec<_>>() {
            self.io.forget(conn);
        }
        self.io.actions.push_back(Action::Done);
    }

    /// Returns whether sending has stopped, so that responses no longer count toward throughput.
    fn has_stopped_sending(&self) -> bool {
        matches!(self.stage, Stage::Draining(_))
    }

    /// Returns the number of requests in flight.
    fn in_flight(&self) -> usize {
        self.io.conns.iter().map(|(_, conn)| conn.len()).sum()
    }

    fn send_report(&mut self) {
        let counters = std::mem::take(&mut self.counters);
        let late = if let Stage::Draining(until) = self.stage {
            Some(Late { answers: self.in_flight(), patience: until.since(self.io.clock.now()) })
        } else {
            None
        };
        // The receiver is dropped only when the process exits, so ignore send errors.
        let _ = self.reports.send(Report { worker: self.share.me.0, tally: counters, late });
    }

    /// Returns when the next request is scheduled, or `None` if there is no fixed rate.
    fn next_request_at(&self) -> Option<Instant> {
        let rate = u128::from(self.share.plan.rate?);
        let (me, all) = self.share.me;
        let number = u128::from(self.next_sequence) * u128::from(all) + u128::from(me);
        let after = number * NANOS_PER_SECOND / rate.max(1);
        Some(self.started_at + Duration::from_nanos(u64::try_from(after).unwrap_or(u64::MAX / 4)))
    }

    /// Does all work that is due: reporting, connecting, sending and changing phase.
    fn advance(&mut self) {
        let now = self.io.clock.now();
        if self.stage != Stage::New && self.stage != Stage::Done && self.next_report_at <= now {
            self.send_report();
            self.next_report_at = now + REPORT_INTERVAL;
        }
        self.dial(now);
        if let Stage::Opening(until) = self.stage
            && (self.finished_dials >= self.share.connections || now >= until)
        {
            self.started_at = now;
            self.stage = Stage::Sending(now + self.share.plan.duration);
        }
        if let Stage::Sending(to) = self.stage {
            if now >= to {
                self.stop_sending(to);
            } else {
                self.send_due_requests(now);
            }
        }
        if let Stage::Draining(until) = self.stage
            && (now >= until || self.in_flight() == 0)
        {
            self.finish();
        }
    }

    fn dial(&mut self, now: Instant) {
        if matches!(self.stage, Stage::Draining(_) | Stage::Done) {
            self.scheduled_dials.clear();
        }
        while self.dials_in_progress < CONCURRENT_DIALS_MAX
            && self.scheduled_dials.front().is_some_and(|at| *at <= now)
        {
            self.scheduled_dials.pop_front();
            let addresses = &self.share.places;
            let Some(to) = addresses.get(self.failed_dials % addresses.len().max(1)).copied()
            else {
                return;
            };
            let transport = self.share.plan.transport();
            let http2 = self.share.plan.streams > 0;
            let tls = transport != Transport::Plain;
            let http = Client::new(now, Arc::clone(&self.limits), http2, tls);
            let conn = self.io.reserve(http, BTreeMap::new());
            self.io.actions.push_back(Action::Dial { conn, to, wire: transport });
            self.dials_in_progress += 1;
        }
    }

    fn on_connected(&mut self, id: ConnId) {
        self.dials_in_progress -= 1;
        self.finished_dials += 1;
        self.consecutive_failures = 0;
        self.idle_connections.extend(std::iter::repeat_n(id, self.share.plan.streams.max(1)));
    }

    fn on_dial_failed(&mut self, id: ConnId, fault: Fault) {
        self.dials_in_progress -= 1;
        self.failed_dials += 1;
        self.finished_dials += 1;
        if let Fault::Tls(why) = fault {
            // The server is reachable, so report the specific TLS error, which the user can fix.
            self.counters.error(tls_errors::key(why));
        } else {
            self.counters.error(UNREACHABLE);
        }
        // Exponential backoff: the delay doubles after each round of consecutive failures. A round
        // is as many attempts as this worker has connections.
        let rounds = self.consecutive_failures / self.share.connections.max(1);
        self.consecutive_failures += 1;
        let rounds = u32::try_from(rounds).unwrap_or(u32::MAX);
        self.schedule_reconnect(id, BACKOFF.delay(rounds));
    }

    fn send_due_requests(&mut self, now: Instant) {
        while let Some(id) = self.idle_connections.front().copied() {
            let scheduled_at = self.next_request_at().unwrap_or(now);
            if scheduled_at > now {
                return;
            }
            self.idle_connections.pop_front();
            let conn = self.io.conns.get_mut(id);
            let Some((conn, stream)) =
                conn.and_then(|conn| conn.machine.next_stream().map(|stream| (conn, stream)))
            else {
                *self.blocked_requests.entry(id).or_default() += 1;
                continue;
            };
            let asked =
                PendingRequest { scheduled_at, sent_at: now, status: 0, error_body: Vec::new() };
            conn.insert(stream, asked);
            let plan = Arc::clone(&self.share.plan);
            let (me, all) = self.share.me;
            let number = self.next_sequence.wrapping_mul(all).wrapping_add(me);
            let count = u64::try_from(plan.endpoints.len()).unwrap_or(u64::MAX);
            let turn = number.checked_rem(count).and_then(|turn| usize::try_from(turn).ok());
            let endpoint = turn.and_then(|turn| plan.endpoints.get(turn));
            let head = plan.request_head(endpoint.map(String::as_str));
            self.next_sequence += 1;
            let end = plan.body == 0;
            self.counters.bytes_out += u64::try_from(plan.body).unwrap_or(u64::MAX);
            let mut say = |input| self.io.say(id, machine::Input(stream, input));
            say(http1::Input::Request { head, end, upgrade: false });
            say(http1::Input::Credit(RESPONSE_CREDIT_BYTES));
            if !end {
                say(http1::Input::Data { bytes: BytesMut::zeroed(plan.body), end: true });
            }
            self.run(id);
        }
    }

    /// Returns the request in flight on a stream.
    fn request_in_flight(&mut self, id: ConnId, stream: StreamId) -> Option<&mut PendingRequest> {
        self.io.conns.get_mut(id)?.get_mut(&stream)
    }

    fn on_response_head(&mut self, id: ConnId, stream: StreamId, head: &ResponseHead, end: bool) {
        if let Some(asked) = self.request_in_flight(id, stream)
            && !head.status.is_informational()
        {
            asked.status = head.status.as_u16();
            if end {
                self.on_response_complete(id, stream);
            }
        }
    }

    fn on_response_complete(&mut self, id: ConnId, stream: StreamId) {
        let now = self.io.clock.now();
        let asked = self.io.conns.get_mut(id).and_then(|conn| conn.remove(&stream));
        let Some(asked) = asked else { return };
        self.counters.answer(asked.status, now.since(asked.scheduled_at), now.since(asked.sent_at));
        if self.has_stopped_sending() {
            self.counters.late += 1;
        } else {
            self.counters.span = self.counters.span.max(now.since(self.started_at));
        }
        if asked.status >= 400 {
            let text = String::from_utf8_lossy(&asked.error_body);
            let named = text.split_once("\"code\":\"").and_then(|(_, rest)| rest.split('"').next());
            let plain = |code: &&str| {
                code.len() <= 40 && code.chars().all(|c| c.is_ascii_lowercase() || c == '_')
            };
            match named.filter(plain) {
                Some(code) => self.counters.error(code),
                None => self.counters.error(&asked.status.to_string()),
            }
        }
    }

    /// Records a request that got no response or an incomplete one.
    fn on_request_failed(&mut self, id: ConnId, stream: StreamId, reason: Reason) {
        let Some(conn) = self.io.conns.get_mut(id) else { return };
        let Some(asked) = conn.remove(&stream) else { return };
        if conn.machine.is_reusable_after_failure() {
            self.idle_connections.push_back(id);
        }
        // The response is truncated if its headers arrived and the connection closed before the
        // body ended.
        let ended = conn.ended || reason == Reason::ConnectionLost;
        let cut = ended && asked.status > 0;
        // This is the benchmark's own timeout. A timeout on a node arrives as a 504 response
        // instead.
        let late = reason == Reason::UpstreamTimeout;
        let other = if late { UNANSWERED } else { reason.codes().code };
        self.counters.error(if cut { TRUNCATED } else { other });
    }

    /// Schedules a new connection to replace a closed or failed one.
    fn schedule_reconnect(&mut self, id: ConnId, after: Duration) {
        self.idle_connections.retain(|idle| *idle != id);
        self.blocked_requests.remove(&id);
        self.scheduled_dials.push_back(self.io.clock.now() + after);
    }

    /// Returns the next time at which the machine has scheduled work.
    fn next_wakeup(&self) -> Option<Instant> {
        let stage = match self.stage {
            Stage::New | Stage::Done => return None,
            Stage::Sending(to) if self.idle_connections.is_empty() => to,
            Stage::Sending(to) => self.next_request_at().map_or(to, |due| due.min(to)),
            Stage::Opening(until) | Stage::Draining(until) => until,
        };
        let dial = self
            .scheduled_dials
            .front()
            .copied()
            .filter(|_| self.dials_in_progress < CONCURRENT_DIALS_MAX);
        Some(dial.unwrap_or(stage).min(stage).min(self.next_report_at))
    }
}

impl App for Load {
    type Machine = Client;
    type Own = BTreeMap<StreamId, PendingRequest>;
    type Key = ();
    type Letter = Control;

    fn io(&self) -> &Io<Self> {
        &self.io
    }

    fn io_mut(&mut self) -> &mut Io<Self> {
        &mut self.io
    }

    fn react(&mut self, input: Input<Control>) {
        if self.stage == Stage::Done {
            return;
        }
        if let Input::Letter(Control::Start) = input {
            self.start();
        } else if let Input::Letter(Control::Stop) = input {
            self.stop();
        } else if let Input::Connected { conn, .. } = input {
            if self.share.plan.transport() == Transport::Plain {
                self.on_connected(conn);
            } else {
                self.handshaking.insert(conn);
            }
        } else if let Input::Negotiated { conn, .. } = input {
            self.handshaking.remove(&conn);
            self.on_connected(conn);
        } else if let Input::Unreachable { conn, fault } = input {
            self.io.forget(conn);
            self.on_dial_failed(conn, fault);
        }
    }

    fn act(&mut self, id: ConnId, machine::Action(stream, action): machine::Action) {
        let more = self.blocked_requests.remove(&id).unwrap_or_default();
        self.idle_connections.extend(std::iter::repeat_n(id, more));
        match action {
            http1::Action::Response { head, end } => self.on_response_head(id, stream, &head, end),
            http1::Action::Data { bytes, end } => {
                let count = u64::try_from(bytes.len()).unwrap_or(u64::MAX);
                self.counters.bytes_in += count;
                self.counters.late_bytes_in += if self.has_stopped_sending() { count } else { 0 };
                self.io.say(id, machine::Input(stream, http1::Input::Credit(bytes.len())));
                if let Some(asked) =
                    self.request_in_flight(id, stream).filter(|asked| asked.status >= 400)
                {
                    let capacity = ERROR_BODY_BYTES_MAX.saturating_sub(asked.error_body.len());
                    asked.error_body.extend(bytes.iter().take(capacity));
                }
                if end {
                    self.on_response_complete(id, stream);
                }
            }
            http1::Action::Trailers(_) => self.on_response_complete(id, stream),
            http1::Action::Failed { reason, .. } => self.on_request_failed(id, stream, reason),
            http1::Action::Idle => self.idle_connections.push_back(id),
            http1::Action::Closed(_) if self.handshaking.remove(&id) => {
                let fault = self.io.conns.get(id).and_then(|conn| conn.fault);
                self.on_dial_failed(id, fault.unwrap_or(Fault::Reset));
            }
            http1::Action::Closed(_) => self.schedule_reconnect(id, Duration::ZERO),
            http1::Action::Finish | http1::Action::Taken(_) => {}
        }
    }

    fn settle(&mut self) {
        if self.stage != Stage::Done {
            self.advance();
        }
        match self.next_wakeup() {
            Some(at) => self.io.timers.set((), at),
            None => self.io.timers.clear(()),
        }
    }
}

/// Maximum number of concurrent connection attempts, to avoid overflowing the server's listen
/// backlog.
const CONCURRENT_DIALS_MAX: usize = 128;
/// Maximum time to wait for the initial connections before sending starts.
const OPENING_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay after a failed connection attempt.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
/// Interval between a worker's reports.
const REPORT_INTERVAL: Duration = Duration::from_millis(250);
/// Flow-control credit for each response, in bytes.
const RESPONSE_CREDIT_BYTES: usize = 1 << 20;
/// Number of bytes of an error response's body that are searched for an error code.
const ERROR_BODY_BYTES_MAX: usize = 512;
/// An idle timeout long enough that idle connections are never closed.
const NO_IDLE_TIMEOUT: Duration = Duration::from_hours(24 * 365);
const NANOS_PER_SECOND: u128 = 1_000_000_000;
const UNREACHABLE: &str = "unreachable";
/// The error code for a truncated response.
const TRUNCATED: &str = "cut";
const UNANSWERED: &str = "unanswered";
