//! The simulated service, to which an agent forwards requests.

mod answer;
mod health;
mod job;

pub use health::{HEALTH_PATH, SICK};

use super::record::{ActorClock, Arrival, ServiceId};
use super::wire::Reader;
use super::workload::Workload;
use core::ops::Range;
use core::time::Duration;
use job::Job;
use pico_core::host::{App, Event, Input, Io, Raw};
use pico_core::id::ConnId;
use pico_core::{Instant, Seed};

/// A simulated service that responds according to each request's plan and records every request.
#[derive(Debug)]
pub struct Service {
    served: ServiceId,
    endpoint: usize,
    work: Workload,
    defect: Defect,
    /// The periods of simulation time in which the service fails all requests.
    sick: Vec<Range<Instant>>,
    seed: Seed,
    actor_clock: ActorClock,
    io: Io<Self>,
    arrivals: Vec<Arrival>,
}

/// A deliberate bug in a service, used to test that clients detect incorrect responses.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub enum Defect {
    /// The service behaves correctly.
    #[default]
    None,
    /// The service flips one bit in the middle of each response body.
    FlipsBit,
    /// The service sends half of each response body, framed as if it were complete.
    PretendsComplete,
    /// The service sends each response twice.
    AnswersTwice,
    /// The service responds to the second of two pipelined requests first.
    Reorders,
}

/// The state of one connection to the service.
#[derive(Debug)]
pub struct Connection {
    reader: Reader,
    job: Option<Job>,
    /// Number of requests received on this connection.
    served: usize,
    /// Whether the connection is closing, in which case incoming data is discarded.
    leaving: bool,
    /// A request whose response is withheld until the next request has been answered, because of
    /// the deliberate bug `Defect::Reorders`.
    held: Option<Job>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Key {
    /// The timer for sending `100 Continue`.
    Continue(ConnId),
    Answer(ConnId),
    Write(ConnId),
    Leave(ConnId),
}

impl Service {
    /// Creates a service instance for the endpoint with index `endpoint`.
    pub fn new(
        actor_clock: ActorClock,
        seed: &Seed,
        work: Workload,
        served: ServiceId,
        endpoint: usize,
    ) -> Self {
        let mut io = Io::default();
        io.clock.advance(actor_clock.local());
        Self {
            served,
            endpoint,
            work,
            defect: Defect::None,
            sick: Vec::new(),
            seed: seed.fork("service"),
            actor_clock,
            io,
            arrivals: Vec::new(),
        }
    }

    /// Gives the service a deliberate bug.
    #[must_use]
    pub fn with(mut self, defect: Defect) -> Self {
        self.defect = defect;
        self
    }

    /// Returns the records of all requests that the service received.
    pub fn arrivals(&self) -> &[Arrival] {
        &self.arrivals
    }

    /// Returns the name and restart count that identify this service process in the `X-Served`
    /// response header.
    pub fn served(&self) -> &ServiceId {
        &self.served
    }

    /// Closes gracefully: sends a FIN, then closes on the peer's FIN or after a short timeout.
    fn leave(&mut self, conn: ConnId) {
        self.finish(conn);
        self.clear(conn);
        let Some(connection) = self.io.conns.get_mut(conn) else { return };
        connection.leaving = true;
        if connection.ended && connection.machine.outbox.is_empty() {
            return self.cut(conn);
        }
        self.io.timers.set(Key::Leave(conn), self.io.clock.now() + LINGER);
    }

    /// Closes a connection and discards unsent data. The close is graceful only if both sides have
    /// already sent a FIN.
    fn cut(&mut self, conn: ConnId) {
        self.clear(conn);
        self.close(conn);
    }

    fn clear(&mut self, conn: ConnId) {
        for key in [Key::Continue, Key::Answer, Key::Write, Key::Leave] {
            self.io.timers.clear(key(conn));
        }
    }
}

impl App for Service {
    type Machine = Raw;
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
        if let Input::Accepted { conn, .. } = input {
            let reader = Reader::requests();
            let connection =
                Connection { reader, job: None, served: 0, leaving: false, held: None };
            self.io.accept(conn, Raw::default(), connection);
        }
    }

    fn act(&mut self, conn: ConnId, event: Event) {
        match event {
            Event::Received(bytes) => self.received(conn, &bytes),
            Event::Sent(count) => self.sent(conn, count),
            Event::Eof | Event::Truncated => self.eof(conn),
            Event::Lost(_) => self.lost(conn),
        }
    }

    fn fire(&mut self, key: Key) {
        match key {
            Key::Continue(conn) => self.send_continue(conn),
            Key::Answer(conn) => self.answer(conn),
            Key::Write(conn) => self.pump(conn),
            Key::Leave(conn) => self.cut(conn),
        }
    }
}

/// The service stops queuing response bytes when a connection's send buffer reaches this size.
const OUTBOX_MAX: usize = 16 * 1024;

/// How long the service waits for the peer's FIN after sending its own.
const LINGER: Duration = Duration::from_secs(2);
