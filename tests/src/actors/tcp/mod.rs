//! The clients and services of TCP endpoints.
//!
//! A client sends the [`Opening`] of its way in. The service speaks first, with a greeting. The
//! client sends the connection's ID, and both ends then follow the connection's [`Plan`] and verify
//! every byte.

mod plan;
mod record;
mod way;

pub use plan::{Plan, Plans, Script};
pub use record::{TcpArrival, TcpOutcome, TcpRecord};
pub use way::opening;

use super::ActorClock;
use super::addresses::Addresses;
use crate::case::TcpWay;
use crate::rules::host_name;
use core::net::SocketAddr;
use core::ops::Range;
use core::time::Duration;
use pico_core::Instant;
use pico_core::host::{Action, App, Event, Input, Io, Raw, Transport};
use pico_core::id::ConnId;
use pico_core::internal::postgres::{ACCEPT_TLS, SSL_REQUEST};
use std::collections::{BTreeMap, VecDeque};
use way::{Framing, client_hello, split_hello};

/// A client or a service of TCP endpoints.
#[derive(Debug)]
pub struct TcpPeer {
    io: Io<Self>,
    plans: Plans,
    clock: ActorClock,
    /// For a client, the openings of its connections by ID. A service has none.
    openings: BTreeMap<u64, Opening>,
    /// The periods of simulation time in which a service resets each new connection.
    sick: Vec<Range<Instant>>,
    addresses: Addresses,
    arrivals: Vec<TcpArrival>,
    records: Vec<TcpRecord>,
}

/// How a client opens a connection.
#[derive(Clone, Debug)]
pub struct Opening {
    /// The connection's ID.
    pub id: u64,
    /// The way in.
    pub way: TcpWay,
    /// The addresses, which the client tries until one accepts the connection.
    pub to: Vec<SocketAddr>,
    /// The transport.
    pub transport: Transport,
    /// The first bytes to send.
    pub bytes: Vec<u8>,
    /// The endpoint's host name.
    pub host: String,
}

/// The state of one end of a connection.
#[derive(Debug, Default)]
pub struct Progress {
    id: Option<u64>,
    /// The address that a client has dialed last.
    to: Option<SocketAddr>,
    /// The addresses that remain to be tried.
    untried: VecDeque<SocketAddr>,
    tried: Vec<ConnId>,
    /// The bytes received before the planned ones, or `None` once those have begun.
    opening: Option<Vec<u8>>,
    /// Whether the TLS negotiation of PostgreSQL has taken place.
    has_negotiated: bool,
    framing: Framing,
    began: Instant,
    established: Option<Instant>,
    received: usize,
    sent: usize,
    paused: bool,
    got_fin: bool,
}

/// The timers of a [`TcpPeer`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Timer {
    /// Opens the connection with this ID.
    Open(u64),
    /// Gives up on an address.
    Connect(ConnId),
    /// Ends the first pause.
    Resume(ConnId),
    /// Ends a later pause.
    Send(ConnId),
    /// Gives up on a connection.
    Expire(ConnId),
}

impl TcpPeer {
    /// Creates a service.
    pub fn service(plans: Plans, clock: ActorClock, sick: Vec<Range<Instant>>) -> Self {
        Self { sick, ..Self::client(plans, clock, Vec::new(), Duration::ZERO) }
    }

    /// Creates a client that opens one connection per `interval`.
    pub fn client(
        plans: Plans,
        clock: ActorClock,
        openings: Vec<Opening>,
        interval: Duration,
    ) -> Self {
        let mut io = Io::<Self>::default();
        for (nth, opening) in (0..).zip(&openings) {
            io.timers.set(Timer::Open(opening.id), clock.local() + interval * nth);
        }
        let openings = openings.into_iter().map(|opening| (opening.id, opening)).collect();
        Self {
            io,
            plans,
            clock,
            openings,
            sick: Vec::new(),
            addresses: Addresses::default(),
            arrivals: Vec::new(),
            records: Vec::new(),
        }
    }

    /// Returns the connections that have reached a service, including those that are still open.
    pub fn arrivals(&self) -> &[TcpArrival] {
        &self.arrivals
    }

    /// Returns the finished connections. A service records only those whose ID arrived.
    pub fn records(&self) -> &[TcpRecord] {
        &self.records
    }

    /// Returns whether a client has finished all its connections.
    pub fn is_done(&self) -> bool {
        self.records.len() >= self.openings.len()
    }

    /// Returns the scripts of this end and of its peer.
    fn scripts(&self, id: u64) -> (Script, Script) {
        let Plan { client, service, .. } = self.plans.of(id);
        if self.openings.is_empty() { (service, client) } else { (client, service) }
    }

    /// Returns whether a client sends its ID without waiting for the greeting.
    fn is_eager(&self, id: u64) -> bool {
        let must_wait = matches!(self.openings[&id].way, TcpWay::Websocket | TcpWay::Postgres);
        self.plans.of(id).eager && !must_wait
    }

    fn open(&mut self, id: u64) {
        let Opening { way, ref to, ref bytes, .. } = self.openings[&id];
        let mut socket = Raw::default();
        socket.outbox.put(bytes);
        if self.is_eager(id) {
            socket.outbox.put(&id.to_be_bytes());
        }
        let (opening, framing, began) = (Some(Vec::new()), Framing::new(way), self.io.clock.now());
        let untried = self.addresses.order(began, to.clone());
        let progress =
            Progress { id: Some(id), untried, opening, framing, began, ..Progress::default() };
        self.dial(socket, progress);
    }

    /// Connects to the next address. Only the kernel's timeout applies to the last one.
    fn dial(&mut self, socket: Raw, mut progress: Progress) {
        let id = progress.id.expect("a client knows the ID");
        let to = progress.untried.pop_front().expect("an address remains");
        progress.to = Some(to);
        let now = self.io.clock.now();
        let timeout = self.addresses.dial(now, to);
        let has_more = !progress.untried.is_empty();
        let expiry = progress.began + self.plans.lifetime_max();
        let conn = self.io.reserve(socket, progress);
        self.io.actions.push_back(Action::Dial { conn, to, wire: self.openings[&id].transport });
        self.io.timers.set(Timer::Expire(conn), expiry);
        if has_more {
            self.io.timers.set(Timer::Connect(conn), now + timeout);
        }
    }

    /// Handles a failed connection attempt.
    fn try_next_address(&mut self, conn: ConnId) {
        let has_more = self.io.conns.get(conn).is_some_and(|held| !held.untried.is_empty());
        if !has_more {
            self.record(conn, TcpOutcome::Refused);
        }
        self.clear_timers(conn);
        if let Some(mut held) = self.io.forget(conn).filter(|_| has_more) {
            held.own.tried.push(conn);
            self.dial(held.machine, held.own);
        }
    }

    /// Consumes the greeting or the ID. Returns the bytes that follow, once the opening is complete.
    fn read_opening(&mut self, conn: ConnId, bytes: Vec<u8>) -> Result<Vec<u8>, TcpOutcome> {
        let held = self.io.conns.get_mut(conn).expect("the connection is open");
        let (progress, outbox) = (&mut held.own, &mut held.machine.outbox);
        let Some(opening) = &mut progress.opening else { return Ok(bytes) };
        opening.extend(bytes);
        let (id, rest) = if let Some(id) = progress.id {
            let Opening { way, host, .. } = &self.openings[&id];
            if *way == TcpWay::Postgres && !progress.has_negotiated && opening == ACCEPT_TLS {
                (*opening, progress.has_negotiated) = (Vec::new(), true);
                outbox.put(&client_hello(host));
            }
            match &opening[..] {
                [] => return Ok(Vec::new()),
                [GREETING, rest @ ..] => (id, rest.to_vec()),
                // Without passthrough, the node itself responds to the `ClientHello`.
                _ if way.is_passthrough() && !progress.has_negotiated => {
                    return Err(TcpOutcome::Refused);
                }
                _ => return Err(TcpOutcome::Wrong("the greeting is wrong".into())),
            }
        } else {
            if opening.starts_with(SSL_REQUEST) && opening.len() > SSL_REQUEST.len() {
                // The node has consumed the first greeting, as the answer to the request.
                opening.drain(..SSL_REQUEST.len());
                outbox.put(&[GREETING]);
            } else if opening == SSL_REQUEST {
                return Ok(Vec::new());
            }
            let parts = split_hello(opening)
                .and_then(|(hello, rest)| Some((hello, rest.split_first_chunk()?)));
            let Some((hello, (id, rest))) = parts else { return Ok(Vec::new()) };
            let id = u64::from_be_bytes(*id);
            let endpoint = format!("endpoint-{}", self.plans.of(id).endpoint);
            let is_intact = |is_custom| hello == client_hello(&host_name(&endpoint, is_custom));
            if !(hello.is_empty() || is_intact(false) || is_intact(true)) {
                progress.id = Some(id);
                return Err(TcpOutcome::Wrong("the ClientHello was changed".into()));
            }
            self.arrivals.push(TcpArrival { id, conn, began: self.clock.read(progress.began) });
            (id, rest.to_vec())
        };
        let (now, sends_id) = (self.io.clock.now(), progress.id.is_some() && !self.is_eager(id));
        let held = self.io.conns.get_mut(conn).expect("the connection is open");
        if sends_id {
            held.own.framing.send(&mut held.machine.outbox, &id.to_be_bytes());
        }
        (held.id, held.opening, held.established, held.paused) = (Some(id), None, Some(now), true);
        self.io.timers.set(Timer::Resume(conn), now + self.scripts(id).0.pause);
        Ok(rest)
    }

    /// Verifies an event of the socket. Fails with the outcome if the connection is over.
    fn observe(&mut self, conn: ConnId, event: Event) -> Result<(), TcpOutcome> {
        let progress = &mut self.io.conns.get_mut(conn).expect("the connection is open").own;
        let framing = &mut progress.framing;
        let is_direct = framing.way.is_some_and(TcpWay::is_direct);
        let (bytes, is_fin) = match event {
            Event::Received(bytes) => framing.receive(&bytes)?,
            Event::Sent(_) => return Ok(()),
            Event::Eof if !framing.is_websocket() => (Vec::new(), true),

            Event::Lost(_) if is_direct && progress.opening.is_some() => {
                return Err(TcpOutcome::Refused);
            }
            Event::Eof | Event::Truncated | Event::Lost(_) => return Err(TcpOutcome::Broken),
        };
        let bytes = self.read_opening(conn, bytes)?;
        let progress = &self.io.conns.get(conn).expect("the connection is open").own;
        let Some(id) = progress.id.filter(|_| progress.opening.is_none()) else {
            let Framing { way, status, .. } = progress.framing;
            return match (is_fin, status.is_some() || way == Some(TcpWay::FixedPort)) {
                (true, true) => Err(TcpOutcome::Wrong("a FIN arrived before the greeting".into())),
                (true, false) => Err(TcpOutcome::Refused),
                (false, _) => Ok(()),
            };
        };
        let peer = self.scripts(id).1;
        let progress = &mut self.io.conns.get_mut(conn).expect("the connection is open").own;
        for byte in bytes {
            let offset = progress.received;
            if offset >= peer.bytes || byte != peer.byte(offset) {
                return Err(TcpOutcome::Wrong(format!("byte {offset} is wrong")));
            }
            progress.received += 1;
        }
        if is_fin && (peer.resets || progress.received < peer.bytes) {
            let received = progress.received;
            return Err(TcpOutcome::Wrong(format!("early FIN at byte {received} of {peer:?}")));
        }
        progress.got_fin |= is_fin;
        if progress.framing.got_close && !(progress.got_fin && progress.framing.sent_eof) {
            return Err(TcpOutcome::Broken);
        }
        Ok(())
    }

    /// Sends the next planned bytes, or ends this direction.
    fn advance(&mut self, conn: ConnId) {
        let Some(held) = self.io.conns.get(conn) else { return };
        let is_ready = held.opening.is_none() && !held.paused && held.machine.outbox.is_empty();
        let Some(id) = held.id.filter(|_| is_ready) else { return };
        if self.io.timers.get(Timer::Send(conn)).is_some() {
            return;
        }
        let own = self.scripts(id).0;
        let held = self.io.conns.get_mut(conn).expect("the connection is open");
        if own.waits_for_fin && !held.got_fin {
            return;
        }
        if held.sent < own.bytes {
            let end = own.bytes.min(held.sent + PIECE_MAX.min(own.pace.until_pause(held.sent)));
            let piece: Vec<_> = (held.sent..end).map(|offset| own.byte(offset)).collect();
            held.own.framing.send(&mut held.machine.outbox, &piece);
            held.sent = end;
            let pause = own.pace.pause_at(end);
            if end < own.bytes && !pause.is_zero() {
                self.io.timers.set(Timer::Send(conn), self.io.clock.now() + pause);
            }
        } else if own.resets {
            self.end(conn, TcpOutcome::Broken);
        } else if held.own.framing.finish(&mut held.machine.outbox) {
            let got_fin = held.got_fin;
            self.finish(conn);
            if got_fin {
                // The FIN may still have to be written, as for TLS, so close later.
                self.record(conn, TcpOutcome::Complete);
                self.io.timers.set(Timer::Expire(conn), self.io.clock.now() + LINGER);
            }
        }
    }

    fn record(&mut self, conn: ConnId, outcome: TcpOutcome) {
        let Some(held) = self.io.conns.get_mut(conn) else { return };
        let Some(id) = held.id.take() else { return };
        self.records.push(TcpRecord {
            id,
            conn,
            tried: held.tried.clone(),
            outcome,
            to: held.to.map(|to| to.ip()),
            status: held.framing.status,
            is_established: held.established.is_some(),
            began: self.clock.read(held.began),
            ended: self.clock.read(self.io.clock.now()),
            decided: self.clock.read(held.established.unwrap_or(self.io.clock.now())),
        });
    }

    fn end(&mut self, conn: ConnId, outcome: TcpOutcome) {
        self.record(conn, outcome);
        self.clear_timers(conn);
        self.close(conn);
    }

    fn clear_timers(&mut self, conn: ConnId) {
        for timer in [Timer::Connect, Timer::Resume, Timer::Send, Timer::Expire] {
            self.io.timers.clear(timer(conn));
        }
    }
}

impl App for TcpPeer {
    type Machine = Raw;
    type Own = Progress;
    type Key = Timer;
    type Letter = ();

    fn io(&self) -> &Io<Self> {
        &self.io
    }

    fn io_mut(&mut self) -> &mut Io<Self> {
        &mut self.io
    }

    fn react(&mut self, input: Input<()>) {
        if let Input::Accepted { conn, .. } = input {
            let mut socket = Raw::default();
            let now = self.clock.read(self.io.clock.now());
            let is_sick = self.sick.iter().any(|period| period.contains(&now));
            if !is_sick {
                socket.outbox.put(&[GREETING]);
            }
            let (opening, began) = (Some(Vec::new()), self.io.clock.now());
            let progress = Progress { opening, began, ..Progress::default() };
            self.io.accept(conn, socket, progress);
            self.io.timers.set(Timer::Expire(conn), began + self.plans.lifetime_max());
            if is_sick {
                self.end(conn, TcpOutcome::Broken);
            }
        } else if let Input::Connected { conn, .. } = input {
            self.io.timers.clear(Timer::Connect(conn));
            if let Some(to) = self.io.conns.get(conn).and_then(|held| held.to) {
                self.addresses.mark_reachable(to);
            }
        } else if let Input::Unreachable { conn, .. } = input {
            self.try_next_address(conn);
        }
    }

    fn act(&mut self, conn: ConnId, event: Event) {
        match self.observe(conn, event) {
            Ok(()) => self.advance(conn),
            Err(outcome) => self.end(conn, outcome),
        }
    }

    fn fire(&mut self, timer: Timer) {
        match timer {
            Timer::Open(id) => self.open(id),
            Timer::Connect(conn) => {
                if let Some(to) = self.io.conns.get(conn).and_then(|held| held.to) {
                    self.addresses.mark_timed_out(self.io.clock.now(), to);
                }
                self.io.actions.push_back(Action::Close(conn));
                self.try_next_address(conn);
            }
            Timer::Resume(conn) | Timer::Send(conn) => {
                self.io.conns.get_mut(conn).expect("the connection is open").paused = false;
                self.advance(conn);
                self.tell(conn);
            }
            Timer::Expire(conn) => self.end(conn, TcpOutcome::Broken),
        }
    }

    fn room_for(&self, conn: ConnId) -> usize {
        let reads = self.io.conns.get(conn).is_some_and(|it| !(it.paused && self.plans.has_quirks));
        if reads { PIECE_MAX } else { 0 }
    }
}

/// The first byte that a service sends. It also serves as the answer to an `SSLRequest`.
const GREETING: u8 = ACCEPT_TLS[0];
const PIECE_MAX: usize = 20_000;
/// How long a connection stays open after both directions have ended.
const LINGER: Duration = Duration::from_secs(10);
