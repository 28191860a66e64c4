//! Per-connection state of the HTTP/1.1 client: writing requests and closing.

use super::{Http1Client, Key, LINGER, OUTBOX_MAX};
use crate::actors::body::Step;
use crate::actors::client::{GIVE_UP, GIVE_UP_UPGRADE};
use crate::actors::exchange::{ConnInfo, Exchange};
use crate::actors::record::{Outcome, Stray};
use crate::actors::wire::Reader;
use core::net::SocketAddr;
use pico_core::host::{App as _, Held};
use pico_core::id::ConnId;
use std::collections::VecDeque;

/// The state of one client connection.
#[derive(Debug)]
pub struct Connection {
    pub(super) lane: usize,
    /// Addresses that have not been tried yet.
    pub(super) left: VecDeque<SocketAddr>,
    pub(super) place: Place,
    pub(super) reader: Reader,
    /// Requests in flight, oldest first. The next response belongs to the first.
    pub(super) in_flight: VecDeque<Exchange>,
    pub(super) paused: bool,
    /// `Some` while the client has sent its FIN and waits for the peer's. The value is `true` if
    /// any further data from the peer is an error.
    pub(super) leaving: Option<bool>,
    /// Number of requests made on this connection.
    asked: usize,
    /// The ID of the last request that finished on this connection.
    last: Option<u64>,
    /// Number of additional requests that may be pipelined after the first in flight.
    pipeline_slots: usize,
}

/// The remote address of a connection, and the failed attempts that preceded it.
#[derive(Debug, Default)]
pub(super) struct Place {
    pub(super) tried: Vec<ConnId>,
    pub(super) to: Option<SocketAddr>,
}

/// What the client does with a connection after a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Exit {
    /// Keep the connection open for reuse.
    Keep,
    /// Close gracefully with a FIN. If `clean` is set, any further data from the peer is an error.
    Leave { clean: bool },
    /// Close immediately, so that the peer receives a reset.
    Cut,
    /// The connection is already closed.
    Gone,
}

impl Connection {
    pub(super) fn new(lane: usize) -> Self {
        Self {
            lane,
            left: VecDeque::new(),
            place: Place::default(),
            reader: Reader::responses(),
            in_flight: VecDeque::new(),
            paused: false,
            leaving: None,
            asked: 0,
            last: None,
            pipeline_slots: 0,
        }
    }

    /// Returns whether another request may be pipelined on this connection.
    pub(super) fn can_pipeline(&self) -> bool {
        self.pipeline_slots > 0 && !self.in_flight.is_empty()
    }

    /// Configures the parser for the next response, which has no body if the request was HEAD.
    fn prepare_reader(&mut self) {
        if let Some(front) = self.in_flight.front() {
            self.reader.expect_no_body(front.plan.method == "HEAD");
        }
    }

    /// Returns the first request that is not yet fully written.
    fn current(&mut self) -> Option<&mut Exchange> {
        self.in_flight.iter_mut().find(|exchange| !exchange.is_written())
    }
}

impl Http1Client {
    /// Appends a request to those in flight on a connection.
    pub(super) fn enqueue(&mut self, conn: ConnId, mut exchange: Exchange) {
        let Some(connection) = self.io.conns.get_mut(conn) else { return };
        exchange.before = connection.asked;
        exchange.behind = connection.in_flight.back().map(|other| other.plan.id);
        connection.asked += 1;
        connection.pipeline_slots = match connection.in_flight.len() {
            0 => exchange.plan.follow,
            _ => connection.pipeline_slots.saturating_sub(1),
        };
        connection.in_flight.push_back(exchange);
        connection.prepare_reader();
    }

    /// Queues more request bytes in the connection's send buffer.
    pub(super) fn pump(&mut self, conn: ConnId) {
        let now = self.io.clock.now();
        while self.io.timers.get(Key::Write(conn)).is_none()
            && let Some(connection) = self.io.conns.get_mut(conn)
            && connection.leaving.is_none()
            && connection.machine.outbox.len() < OUTBOX_MAX
            && let Some(exchange) = connection.current()
        {
            if !exchange.asked {
                let endpoint = self.config.work.endpoint(&exchange.plan);
                let head = exchange.ask(endpoint, &self.config.credentials);
                connection.machine.outbox.put(head.as_bytes());
                continue;
            }
            if exchange.must_wait() {
                break;
            }
            match exchange.step() {
                Step::Bytes(bytes) => connection.machine.outbox.put(&bytes),
                Step::Pause(pause) => self.io.timers.set(Key::Write(conn), now + pause),
                Step::Cut | Step::Done => break,
            }
        }
        self.finish_if_due(conn);
        self.tell(conn);
    }

    /// Sends a FIN once the client has nothing more to write: after a request that is planned to
    /// half-close, or at the end of an upgraded stream.
    fn finish_if_due(&mut self, conn: ConnId) {
        let Some(connection) = self.io.conns.get(conn) else { return };
        if connection.in_flight.back().is_some_and(Exchange::is_finished) {
            self.finish(conn);
            self.finish_upgrade(conn);
        }
    }

    /// Handles the socket accepting `count` bytes.
    pub(super) fn sent(&mut self, conn: ConnId, count: usize) {
        let Some(connection) = self.io.conns.get_mut(conn) else { return };
        connection
            .in_flight
            .iter_mut()
            .fold(count, |left, exchange| left - exchange.mark_sent(left));
        self.note_progress(conn);
        self.pump(conn);
    }

    /// Restarts the inactivity timeout after progress on a connection.
    pub(super) fn note_progress(&mut self, conn: ConnId) {
        if self.io.timers.get(Key::GiveUp(conn)).is_some() {
            let front = self.io.conns.get(conn).and_then(|one| one.in_flight.front());
            let upgrades = front.is_some_and(|exchange| exchange.plan.is_upgrade());
            let timeout = if upgrades { GIVE_UP_UPGRADE } else { GIVE_UP };
            self.io.timers.set(Key::GiveUp(conn), self.io.clock.now() + timeout);
        }
    }

    /// Aborts the current request on purpose, because the request's plan includes a client abort.
    pub(super) fn abort(&mut self, conn: ConnId) {
        let Some(connection) = self.io.conns.get(conn) else { return };
        let aborts_with_reset =
            connection.in_flight.front().is_none_or(|front| front.plan.aborts_with_reset);
        let leave = Exit::Leave { clean: false };
        let after_response =
            if aborts_with_reset || !connection.is_open() { Exit::Cut } else { leave };
        self.finish_request(conn, Outcome::Aborted, after_response);
    }

    /// Records the outcome of a connection's oldest request, then reuses or closes the connection.
    pub(super) fn finish_request(&mut self, conn: ConnId, outcome: Outcome, after_response: Exit) {
        let is_unreachable = outcome == Outcome::Unreachable;
        self.record_outcome(conn, Some(outcome));
        let Some(connection) = self.io.conns.get_mut(conn) else { return };
        let lane = connection.lane;
        if after_response == Exit::Keep && !connection.in_flight.is_empty() {
            connection.prepare_reader();
            return self.note_progress(conn);
        }
        if after_response != Exit::Keep {
            // Requests pipelined after the finished one will get no response.
            while self.io.conns.get(conn).is_some_and(|connection| !connection.in_flight.is_empty())
            {
                self.record_outcome(conn, is_unreachable.then_some(Outcome::Unreachable));
            }
        }
        for key in [Key::Abort(conn), Key::GiveUp(conn), Key::Write(conn)] {
            self.io.timers.clear(key);
        }
        self.release_conn(conn, after_response);
        self.set_idle(lane);
    }

    /// Removes a connection's oldest request and records its outcome. Without an outcome (`None`),
    /// the request is recorded as broken.
    fn record_outcome(&mut self, conn: ConnId, outcome: Option<Outcome>) {
        let (now, actor_clock) = (self.io.clock.now(), self.actor_clock);
        let Some(connection) = self.io.conns.get_mut(conn) else { return };
        let Some(exchange) = connection.in_flight.pop_front() else { return };
        connection.last = Some(exchange.plan.id);
        // Failed connection attempts appear only in the record of the connection's first request.
        let tried = std::mem::take(&mut connection.place.tried);
        let place = ConnInfo { conn, tried, to: connection.place.to };
        let outcome = outcome.unwrap_or_else(|| exchange.broken());
        self.records.push(exchange.record(place, now, outcome, |at| actor_clock.read(at)));
    }

    /// Keeps or closes a connection that has no requests in flight, as `after_response` specifies. Closing
    /// frees the connection's slot (lane).
    pub(super) fn release_conn(&mut self, conn: ConnId, after_response: Exit) {
        let Some(connection) = self.io.conns.get_mut(conn) else { return };
        match after_response {
            Exit::Keep => {}
            Exit::Leave { clean } => {
                self.lanes[connection.lane].conn = None;
                connection.leaving = Some(clean);
                connection.paused = false;
                let ended = connection.ended;
                self.finish(conn);
                self.io.timers.clear(Key::Read(conn));
                self.io.timers.set(Key::Leave(conn), self.io.clock.now() + LINGER);
                self.tell(conn);
                if ended {
                    self.cut(conn);
                }
            }
            Exit::Cut => self.cut(conn),
            Exit::Gone => {
                self.forget(conn);
            }
        }
    }

    /// Closes a connection and discards unsent data. The close is graceful only if both sides have
    /// already sent a FIN.
    pub(super) fn cut(&mut self, conn: ConnId) {
        self.clear(conn);
        self.close(conn);
    }

    pub(super) fn forget(&mut self, conn: ConnId) -> Option<Held<Self>> {
        self.clear(conn);
        self.io.forget(conn)
    }

    /// Cancels a closed connection's timers and DNS lookup, and frees its connection slot (lane).
    fn clear(&mut self, conn: ConnId) {
        self.asks.retain(|_, asker| *asker != conn);
        for key in [Key::Connect, Key::Write, Key::Read, Key::Abort, Key::GiveUp, Key::Leave] {
            self.io.timers.clear(key(conn));
        }
        if let Some(connection) = self.io.conns.get(conn) {
            let lane = &mut self.lanes[connection.lane];
            lane.conn = lane.conn.filter(|held| *held != conn);
        }
    }

    /// Records data that arrived on a connection while the client expected no response.
    pub(super) fn record_stray(&mut self, conn: ConnId, what: &str) {
        let at = self.actor_clock.read(self.io.clock.now());
        let behind = self.io.conns.get(conn).and_then(|connection| connection.last);
        self.strays.push(Stray { conn, behind, at, what: what.to_owned() });
    }
}
