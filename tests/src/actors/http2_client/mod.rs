//! An HTTP/2 client that multiplexes several requests on one connection.
//!
//! It builds requests and verifies responses with the same code as the HTTP/1.1 client. Framing
//! uses the HTTP/2 client in `pico-core`, which `tests/suite/http2` tests against an independent
//! implementation.

mod dial;

use super::addresses::Addresses;
use super::body::Step;
use super::client::GIVE_UP;
use super::exchange::{ConnInfo, Exchange};
use super::record::{ActorClock, Outcome, Record};
use super::wire::Head;
use super::workload::ClientConfig;
use crate::draw::Draw as _;
use core::time::Duration;
use dial::Connection;
use pico_core::head::{Fields, ResponseHead};
use pico_core::host::{Action, App, Input, Io};
use pico_core::http2::{StreamId, client as http2};
use pico_core::id::{ConnId, QueryId};
use pico_core::{Instant, Limits, Reason, Seed};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// A simulated HTTP/2 client.
///
/// It opens a new connection when the node accepts no more requests on the current one or stops
/// responding. It retries requests that the node did not start processing.
#[derive(Debug)]
pub struct Http2Client {
    config: ClientConfig,
    seed: Seed,
    actor_clock: ActorClock,
    limits: Arc<Limits>,
    /// Requests that have not started yet.
    due: VecDeque<u64>,
    /// Requests that have started but do not have an HTTP/2 stream yet.
    waiting: VecDeque<u64>,
    calls: BTreeMap<u64, Call>,
    /// Maps each stream to its request ID.
    streams: BTreeMap<(ConnId, StreamId), u64>,
    io: Io<Self>,
    asks: BTreeMap<QueryId, ConnId>,
    addresses: Addresses,
    /// The most recently created connection.
    latest: Option<ConnId>,
    records: Vec<Record>,
}

/// A request in flight.
#[derive(Debug)]
struct Call {
    exchange: Exchange,
    at: Option<(ConnId, StreamId)>,
    /// Received response bytes for which the client withholds flow-control credit while it pauses
    /// reading.
    pending_credit: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Key {
    /// The next request is due.
    Due,
    /// The DNS lookup or connection attempt timed out.
    Connect(ConnId),
    Write(u64),
    Read(u64),
    Abort(u64),
    GiveUp(u64),
}

impl Http2Client {
    pub(super) fn new(actor_clock: ActorClock, seed: &Seed, config: ClientConfig) -> Self {
        let due = config.ids.iter().copied().collect();
        let timeout = Duration::from_hours(1);
        // Make the protocol timeouts very long: the client has its own inactivity timeout.
        let limits = Arc::new(Limits {
            head_timeout: timeout,
            response_timeout: timeout,
            stall_timeout: timeout,
            write_timeout: timeout,
            ..Limits::default()
        });
        let mut client = Self {
            config,
            seed: seed.fork("client"),
            actor_clock,
            limits,
            due,
            waiting: VecDeque::new(),
            calls: BTreeMap::new(),
            streams: BTreeMap::new(),
            io: Io::default(),
            asks: BTreeMap::new(),
            addresses: Addresses::default(),
            latest: None,
            records: Vec::new(),
        };
        client.io.clock.advance(actor_clock.local());
        client.await_due();
        client
    }

    pub(super) fn records(&self) -> &[Record] {
        &self.records
    }

    pub(super) fn is_over(&self) -> bool {
        self.due.is_empty() && self.calls.is_empty()
    }

    /// Sets the timer for the next request. Under fixed-rate (open-loop) load, the request starts
    /// at its scheduled time. Otherwise it starts after a short random delay, once concurrency is
    /// below the limit.
    fn await_due(&mut self) {
        let (now, every) = (self.io.clock.now(), self.config.work.load.every.0);
        let Some(id) = self.due.front().copied() else { return };
        let at = if !every.is_zero() {
            let place = u32::try_from(self.config.place(id)).unwrap_or(u32::MAX);
            self.actor_clock.local() + every.saturating_mul(place)
        } else if self.calls.len() < self.config.lanes * STREAMS_PER_LANE {
            let mut rng = self.seed.fork_at("pause", id).into_rng();
            let most = *rng.pick(&[0, 1, 100]);
            now + rng.span(Duration::ZERO, Duration::from_millis(most))
        } else {
            return;
        };
        if self.io.timers.get(Key::Due).is_none() {
            self.io.timers.set(Key::Due, at.max(now));
        }
    }

    /// Starts the request that is due.
    fn begin(&mut self) {
        let now = self.io.clock.now();
        if let Some(id) = self.due.pop_front() {
            let exchange = self.exchange(id, now, now);
            if let Some(abort) = exchange.plan.abort {
                self.io.timers.set(Key::Abort(id), now + abort.after);
            }
            self.io.timers.set(Key::GiveUp(id), now + GIVE_UP);
            self.calls.insert(id, Call { exchange, at: None, pending_credit: 0 });
            self.waiting.push_back(id);
            self.assign_streams();
        }
        self.await_due();
    }

    fn exchange(&self, id: u64, due: Instant, began: Instant) -> Exchange {
        let rng = self.seed.fork_at("request", id).into_rng();
        Exchange::new(self.config.work.plan(id), rng, due, began).with_http2()
    }

    /// Assigns waiting requests to streams, opening a connection if none is usable.
    fn assign_streams(&mut self) {
        while let Some(id) = self.waiting.front().copied() {
            let fine = |http: &http2::Machine| !http.is_draining() && !http.is_unresponsive();
            let usable = self.io.conns.iter().find(|(_, held)| fine(&held.machine));
            let capacity = usable
                .map(|(conn, held)| (conn, held.machine.next_stream().filter(|_| held.is_open())));
            let Some((conn, stream)) = capacity else { return self.connect() };
            let Some(stream) = stream else { return };
            self.waiting.pop_front();
            self.ask(id, conn, stream);
            self.run(conn);
        }
    }

    /// Sends a request on the given stream.
    fn ask(&mut self, id: u64, conn: ConnId, stream: StreamId) {
        let Some(call) = self.calls.get_mut(&id) else { return };
        call.at = Some((conn, stream));
        self.streams.insert((conn, stream), id);
        let endpoint = self.config.work.endpoint(&call.exchange.plan);
        let head = call.exchange.http2_head(endpoint, &self.config.credentials);
        let (over, trailers) = (call.exchange.is_written(), call.exchange.trailers());
        let end = over && trailers.is_none();
        self.io.say(conn, http2::Input::Request { stream, head, end });
        if let Some(fields) = trailers.filter(|_| over) {
            self.io.say(conn, http2::Input::Trailers(stream, fields));
        }
        self.io.say(conn, http2::Input::Credit(stream, INITIAL_CREDIT));
        self.write(id);
    }

    /// Writes more of a request body.
    fn write(&mut self, id: u64) {
        let now = self.io.clock.now();
        while self.io.timers.get(Key::Write(id)).is_none()
            && let Some(Call { exchange, at: Some((conn, stream)), .. }) = self.calls.get_mut(&id)
            && !exchange.is_written()
            && !exchange.must_wait()
            && exchange.unsent() < OUTBOX_MAX
        {
            let (conn, stream) = (*conn, *stream);
            match exchange.step() {
                Step::Bytes(bytes) => {
                    let trailers = exchange.trailers().filter(|_| exchange.is_written());
                    let end = exchange.is_written() && trailers.is_none();
                    let bytes = bytes[..].into();
                    self.io.say(conn, http2::Input::Data { stream, bytes, end });
                    if let Some(fields) = trailers {
                        self.io.say(conn, http2::Input::Trailers(stream, fields));
                    }
                }
                Step::Pause(pause) => self.io.timers.set(Key::Write(id), now + pause),
                Step::Cut | Step::Done => return,
            }
        }
    }

    /// Restarts a request's inactivity timeout after progress.
    fn note_progress(&mut self, id: u64) {
        self.io.timers.set(Key::GiveUp(id), self.io.clock.now() + GIVE_UP);
    }

    fn answered(&mut self, id: u64, head: &ResponseHead, end: bool) {
        let now = self.io.clock.now();
        let Some(call) = self.calls.get_mut(&id) else { return };
        let head = as_http1(head, end);
        if head.status < 200 {
            call.exchange.interim(now, &head);
            return self.write(id);
        }
        call.exchange.begin(now, head);
        self.check_end(id, end.then(Vec::new));
    }

    fn body(&mut self, id: u64, bytes: &[u8], end: bool) {
        let now = self.io.clock.now();
        let Some(call) = self.calls.get_mut(&id) else { return };
        if !bytes.is_empty() {
            call.exchange.body(now, bytes);
            call.pending_credit += bytes.len();
        }
        if self.io.timers.get(Key::Read(id)).is_none() {
            match call.exchange.due_pause() {
                Some(pause) => self.io.timers.set(Key::Read(id), now + pause),
                None => self.grant_credit(id),
            }
        }
        self.check_end(id, end.then(Vec::new));
    }

    /// Grants flow-control credit for the response bytes received so far.
    fn grant_credit(&mut self, id: u64) {
        if let Some(Call { at: Some((conn, stream)), pending_credit, .. }) = self.calls.get_mut(&id)
        {
            let more = core::mem::take(pending_credit);
            self.io.say(*conn, http2::Input::Credit(*stream, more));
        }
    }

    /// Aborts the request if its planned abort is due. Otherwise completes the request if the
    /// response has ended, in which case `ended` holds the trailers.
    fn check_end(&mut self, id: u64, ended: Option<Vec<(String, String)>>) {
        let Some(call) = self.calls.get_mut(&id) else { return };
        if call.exchange.should_abort() {
            self.give_up(id, Outcome::Aborted);
        } else if let Some(trailers) = ended {
            let outcome = call.exchange.outcome(&trailers);
            self.finish_request(id, outcome);
        }
    }

    /// Handles a failed stream. Retries the request if the node did not start processing it.
    fn failed(&mut self, id: u64, reason: Reason, started: bool) {
        let Some(call) = self.calls.get_mut(&id) else { return };
        // A load balancer without nodes resets every new connection, however often the client tries.
        if started || self.io.clock.now().since(call.exchange.began) > GIVE_UP / 2 {
            let outcome = if reason == Reason::BadResponse {
                Outcome::Wrong("invalid HTTP/2 response".into())
            } else {
                call.exchange.broken()
            };
            return self.finish_request(id, outcome);
        }
        let (due, began) = (call.exchange.due, call.exchange.began);
        let exchange = self.exchange(id, due, began);
        self.calls.insert(id, Call { exchange, at: None, pending_credit: 0 });
        self.waiting.push_back(id);
    }

    /// Resets the request's stream and records the outcome.
    fn give_up(&mut self, id: u64, outcome: Outcome) {
        if let Some((conn, stream)) = self.calls.get(&id).and_then(|call| call.at) {
            self.io.say(conn, http2::Input::Abort(stream));
        }
        self.finish_request(id, outcome);
    }

    /// Records a request's outcome and releases its state.
    fn finish_request(&mut self, id: u64, outcome: Outcome) {
        let (now, actor_clock) = (self.io.clock.now(), self.actor_clock);
        let Some(mut call) = self.calls.remove(&id) else { return };
        for key in [Key::Write, Key::Read, Key::Abort, Key::GiveUp] {
            self.io.timers.clear(key(id));
        }
        self.waiting.retain(|other| *other != id);
        self.streams.retain(|_, other| *other != id);
        // If the request never got a stream, record the newest connection, which it was waiting
        // for.
        let conn = call.at.map(|(conn, _)| conn).or(self.latest);
        let conn = conn.expect("starting a request creates a connection");
        call.exchange.shared = self.streams.keys().any(|(other, _)| *other == conn);
        let connection = self.io.conns.get_mut(conn);
        let (tried, to) = connection
            .map_or((Vec::new(), None), |connection| (connection.tried.clone(), connection.to));
        let place = ConnInfo { conn, tried, to };
        self.records.push(call.exchange.record(place, now, outcome, |at| actor_clock.read(at)));
        self.await_due();
    }
}

impl App for Http2Client {
    type Machine = http2::Machine;
    type Own = Connection;
    type Key = Key;
    type Letter = ();

    fn io(&self) -> &Io<Self> {
        &self.io
    }

    fn io_mut(&mut self) -> &mut Io<Self> {
        &mut self.io
    }

    fn react(&mut self, input: Input<()>) {
        if let Input::Connected { conn, .. } = input {
            self.io.timers.clear(Key::Connect(conn));
            if let Some(to) = self.io.conns.get(conn).and_then(|connection| connection.to) {
                self.addresses.mark_reachable(to);
            }
        } else if let Input::Unreachable { conn, .. } = input {
            self.unreachable(conn);
        } else if let Input::Resolved { ask, result } = input
            && let Some(conn) = self.asks.remove(&ask)
        {
            match result {
                Ok(all) => self.dial_all(conn, all),
                Err(_) => self.unreachable(conn),
            }
        }
    }

    fn act(&mut self, conn: ConnId, action: http2::Action) {
        let of = |stream| self.streams.get(&(conn, stream)).copied();
        match action {
            http2::Action::Response { stream, head, end } => {
                if let Some(id) = of(stream) {
                    self.note_progress(id);
                    self.answered(id, &head, end);
                }
            }
            http2::Action::Data { stream, bytes, end } => {
                if let Some(id) = of(stream) {
                    self.note_progress(id);
                    self.body(id, &bytes, end);
                }
            }
            http2::Action::Trailers(stream, fields) => {
                if let Some(id) = of(stream) {
                    self.check_end(id, Some(as_text(&fields)));
                }
            }
            http2::Action::Taken(stream, count) => {
                if let Some(id) = of(stream) {
                    self.note_progress(id);
                    if let Some(call) = self.calls.get_mut(&id) {
                        call.exchange.mark_sent(count);
                    }
                    self.write(id);
                }
            }
            http2::Action::Failed { stream, reason, started } => {
                if let Some(id) = self.streams.remove(&(conn, stream)) {
                    self.failed(id, reason, started);
                }
            }
            http2::Action::Finished(_) | http2::Action::Finish | http2::Action::Closed(_) => {}
        }
    }

    fn fire(&mut self, key: Key) {
        let id = match key {
            Key::Due => return self.begin(),
            Key::Connect(conn) => {
                if let Some(to) = self.io.conns.get(conn).and_then(|connection| connection.to) {
                    self.addresses.mark_timed_out(self.io.clock.now(), to);
                    self.io.actions.push_back(Action::Close(conn));
                }
                return self.unreachable(conn);
            }
            Key::Write(id) | Key::Read(id) | Key::Abort(id) | Key::GiveUp(id) => id,
        };
        let conn = self.calls.get(&id).and_then(|call| call.at).map(|(conn, _)| conn);
        match key {
            Key::Due | Key::Connect(_) => {}
            Key::Write(_) => self.write(id),
            Key::Read(_) => {
                let now = self.io.clock.now();
                self.calls.get_mut(&id).into_iter().for_each(|call| call.exchange.wake(now));
                self.grant_credit(id);
            }
            Key::Abort(_) => self.give_up(id, Outcome::Aborted),
            Key::GiveUp(_) => self.give_up(id, Outcome::Silence),
        }
        if let Some(conn) = conn {
            self.run(conn);
        }
    }

    fn settle(&mut self) {
        if self.is_over() {
            self.leave();
        } else {
            self.assign_streams();
        }
    }
}

/// Converts an HTTP/2 response head to the actors' HTTP/1.1 form. A body without `Content-Length`
/// is reported as chunked.
fn as_http1(head: &ResponseHead, end: bool) -> Head {
    let mut fields = as_text(&head.fields);
    if !end && head.fields.get("content-length").is_none() {
        fields.push(("transfer-encoding".into(), "chunked".into()));
    }
    let (method, target) = (String::new(), String::new());
    Head { method, target, status: head.status.as_u16(), fields }
}

fn as_text(fields: &Fields) -> Vec<(String, String)> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    fields.iter().map(|(name, value)| (text(name).to_ascii_lowercase(), text(value))).collect()
}

/// Number of concurrent HTTP/2 requests that replace each connection (lane) of an HTTP/1.1 client.
const STREAMS_PER_LANE: usize = 4;

/// Initial flow-control credit for a response body, in bytes.
const INITIAL_CREDIT: usize = 64 * 1024;

/// The client stops writing a request body when this many bytes are still unsent.
const OUTBOX_MAX: u64 = 16 * 1024;
