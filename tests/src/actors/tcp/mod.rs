//! The clients and services of TCP endpoints.
//!
//! A client sends CONNECT. The service speaks first, with a greeting. The client sends the
//! connection's ID, and both ends then follow the connection's [`Plan`] and verify every byte.

mod plan;

pub use plan::{Plan, Plans, Script};

use core::net::SocketAddr;
use core::time::Duration;
use pico_core::Instant;
use pico_core::host::{Action, App, Event, Input, Io, Raw, Wire};
use pico_core::id::ConnId;

/// A client or a service of TCP endpoints.
#[derive(Debug)]
pub struct TcpPeer {
    io: Io<Self>,
    plans: Plans,
    /// For a client, the addresses of the proxy port and its transport.
    proxy: Option<(Vec<SocketAddr>, Wire)>,
    /// The number of connections that a client has yet to finish.
    unfinished: usize,
    records: Vec<TcpRecord>,
}

/// How a connection ended at one of its ends.
#[derive(Clone, Debug)]
pub struct TcpRecord {
    /// The connection's ID.
    pub id: u64,
    /// How it ended.
    pub outcome: TcpOutcome,
}

/// The ways in which a connection can end.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TcpOutcome {
    /// All bytes and a FIN arrived, and were sent.
    Complete,
    /// The node refused the connection with an HTTP error, or could not be reached.
    Refused,
    /// The connection was reset or timed out.
    Broken,
    /// A byte was wrong, or a FIN arrived early.
    Wrong(String),
}

/// The state of one end of a connection.
#[derive(Debug, Default)]
pub struct Progress {
    id: Option<u64>,
    /// The bytes received before the planned ones, or `None` once those have begun.
    opening: Option<Vec<u8>>,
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
    /// Ends a pause.
    Resume(ConnId),
    /// Gives up on a connection.
    Expire(ConnId),
}

impl TcpPeer {
    /// Creates a service.
    pub fn service(plans: Plans) -> Self {
        Self { io: Io::default(), plans, proxy: None, unfinished: 0, records: Vec::new() }
    }

    /// Creates a client that opens the connections `ids`, one per `interval`.
    pub fn client(
        plans: Plans,
        proxy: (Vec<SocketAddr>, Wire),
        ids: impl Iterator<Item = u64>,
        (now, interval): (Instant, Duration),
    ) -> Self {
        let mut client = Self { proxy: Some(proxy), ..Self::service(plans) };
        for (nth, id) in (0..).zip(ids) {
            client.io.timers.set(Timer::Open(id), now + interval * nth);
            client.unfinished += 1;
        }
        client
    }

    /// Returns the finished connections. A service records only those whose ID arrived.
    pub fn records(&self) -> &[TcpRecord] {
        &self.records
    }

    /// Returns whether a client has finished all its connections.
    pub const fn is_done(&self) -> bool {
        self.unfinished == 0
    }

    /// Returns the scripts of this end and of its peer.
    fn scripts(&self, id: u64) -> (Script, Script) {
        let Plan { client, service, .. } = self.plans.of(id);
        if self.proxy.is_some() { (client, service) } else { (service, client) }
    }

    fn open(&mut self, id: u64) {
        let Some((addresses, wire)) = &self.proxy else { return };
        let plan = self.plans.of(id);
        let mut socket = Raw::default();
        let request = format!("CONNECT endpoint-{}:1 HTTP/1.1\r\n\r\n", plan.endpoint);
        socket.outbox.put(request.as_bytes());
        if plan.eager {
            socket.outbox.put(&id.to_be_bytes());
        }
        let nth = usize::try_from(id).expect("the ID is small");
        let (to, wire) = (addresses[nth % addresses.len()], *wire);
        let progress = Progress { id: Some(id), opening: Some(Vec::new()), ..Progress::default() };
        let conn = self.io.reserve(socket, progress);
        self.io.actions.push_back(Action::Dial { conn, to, wire });
        self.io.timers.set(Timer::Expire(conn), self.io.clock.now() + LIFETIME_MAX);
    }

    /// Consumes the opening. Returns the bytes that follow it, once it is complete.
    fn read_opening(&mut self, conn: ConnId, bytes: &[u8]) -> Result<Vec<u8>, TcpOutcome> {
        let held = self.io.conns.get_mut(conn).expect("the connection is open");
        let Some(opening) = &mut held.own.opening else { return Ok(bytes.to_vec()) };
        opening.extend(bytes);
        let (id, rest) = if let Some(id) = held.own.id {
            let Some(end) = opening.windows(4).position(|four| four == b"\r\n\r\n") else {
                return Ok(Vec::new());
            };
            if !opening.starts_with(b"HTTP/1.1 200 ") {
                return Err(TcpOutcome::Refused);
            }
            let rest = match &opening[end + 4..] {
                [] => return Ok(Vec::new()),
                [GREETING, rest @ ..] => rest.to_vec(),
                _ => return Err(TcpOutcome::Wrong("the greeting is wrong".into())),
            };
            if !self.plans.of(id).eager {
                held.machine.outbox.put(&id.to_be_bytes());
            }
            (id, rest)
        } else {
            let Some((id, rest)) = opening.split_first_chunk() else { return Ok(Vec::new()) };
            (u64::from_be_bytes(*id), rest.to_vec())
        };
        (held.own.id, held.own.opening, held.own.paused) = (Some(id), None, true);
        let resume = self.io.clock.now() + self.scripts(id).0.pause;
        self.io.timers.set(Timer::Resume(conn), resume);
        Ok(rest)
    }

    /// Verifies an event of the socket. Fails with the outcome if the connection is over.
    fn observe(&mut self, conn: ConnId, event: Event) -> Result<(), TcpOutcome> {
        let (bytes, is_fin) = match event {
            Event::Received(bytes) => (self.read_opening(conn, &bytes)?, false),
            Event::Eof => (Vec::new(), true),
            Event::Sent(_) => return Ok(()),
            Event::Truncated | Event::Lost(_) => return Err(TcpOutcome::Broken),
        };
        let progress = &self.io.conns.get(conn).expect("the connection is open").own;
        let Some(id) = progress.id.filter(|_| progress.opening.is_none()) else {
            let is_established = |opening: &Vec<u8>| opening.starts_with(b"HTTP/1.1 200 ");
            return match (is_fin, progress.opening.as_ref().is_some_and(is_established)) {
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
            return Err(TcpOutcome::Wrong(format!("a FIN after {received} bytes of {peer:?}")));
        }
        progress.got_fin |= is_fin;
        Ok(())
    }

    /// Sends the next planned bytes, or ends this direction.
    fn advance(&mut self, conn: ConnId) {
        let Some(held) = self.io.conns.get(conn) else { return };
        let is_ready = held.opening.is_none() && !held.paused && held.machine.outbox.is_empty();
        let Some(id) = held.id.filter(|_| is_ready) else { return };
        let own = self.scripts(id).0;
        let held = self.io.conns.get_mut(conn).expect("the connection is open");
        if own.waits_for_fin && !held.got_fin {
            return;
        }
        if held.sent < own.bytes {
            let end = own.bytes.min(held.sent + PIECE_MAX);
            let piece: Vec<_> = (held.sent..end).map(|offset| own.byte(offset)).collect();
            held.machine.outbox.put(&piece);
            held.sent = end;
        } else if own.resets {
            self.end(conn, TcpOutcome::Broken);
        } else {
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
        if let Some(id) = self.io.conns.get_mut(conn).and_then(|held| held.id.take()) {
            self.unfinished = self.unfinished.saturating_sub(1);
            self.records.push(TcpRecord { id, outcome });
        }
    }

    fn end(&mut self, conn: ConnId, outcome: TcpOutcome) {
        self.record(conn, outcome);
        self.io.timers.clear(Timer::Resume(conn));
        self.io.timers.clear(Timer::Expire(conn));
        self.close(conn);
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
            socket.outbox.put(&[GREETING]);
            let progress = Progress { opening: Some(Vec::new()), ..Progress::default() };
            self.io.accept(conn, socket, progress);
            self.io.timers.set(Timer::Expire(conn), self.io.clock.now() + LIFETIME_MAX);
        } else if let Input::Unreachable { conn, .. } = input {
            self.record(conn, TcpOutcome::Refused);
            self.io.timers.clear(Timer::Expire(conn));
            self.io.forget(conn);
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
            Timer::Resume(conn) => {
                self.io.conns.get_mut(conn).expect("the connection is open").paused = false;
                self.advance(conn);
                self.tell(conn);
            }
            Timer::Expire(conn) => self.end(conn, TcpOutcome::Broken),
        }
    }

    fn room_for(&self, conn: ConnId) -> usize {
        self.io.conns.get(conn).map_or(0, |held| if held.paused { 0 } else { PIECE_MAX })
    }
}

/// The first byte that a service sends.
const GREETING: u8 = b'+';
const PIECE_MAX: usize = 20_000;
/// How long a connection stays open after both directions have ended.
const LINGER: Duration = Duration::from_secs(10);
/// The time after which an end gives up on a connection.
const LIFETIME_MAX: Duration = Duration::from_mins(15);
