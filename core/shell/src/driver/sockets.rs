//! The I/O half of a driver. In each event loop turn, it passes input from sockets, DNS lookups and
//! the mailbox to the state machine, and performs the actions that the state machine requests.

mod accepting;
mod read_write;
#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests;

use super::Notes;
use super::acceptor::Acceptor;
use super::connection::{Connection, Socket};
use super::connection_balancer::BalancerHandle;
use super::datagrams::Datagrams;
use super::mail::{Post, mailbox_index};
use super::names::Resolver;
use super::read_buffer::ReadBuffer;
use super::ready::{Ready, Token};
use crate::sys::clock::Clock;
use crate::sys::platform::Platform;
use crate::transport::wire::{Origin, PendingHandshakes, Stop, Wire, Wires};
use pico_core::host::{Action, Address, Fault, Host, Input, Port};
use pico_core::id::{ConnId, ConnIds, ConnMap, Side};
use pico_core::note::Distrust;
use pico_core::throttle::Throttle;
use pico_core::{Instant, Turn, Wall};
use read_write::Burst;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use std::{mem, vec};

/// The sockets and other I/O state that a driver owns on behalf of its state machine.
pub(crate) struct Sockets<P: Platform, L> {
    pub(crate) me: Address,
    pub(crate) ready: Arc<Ready>,
    /// Event sources (such as sockets and DNS lookups) that still have to be polled in this event
    /// loop turn.
    pub(crate) todo: VecDeque<Token>,
    /// Event sources to poll in the next event loop turn without waiting for a wakeup.
    pub(crate) later: Vec<Token>,
    pub(crate) done: bool,
    pub(crate) post: Post<L>,
    letters: vec::IntoIter<L>,
    outgoing: Vec<Vec<L>>,
    /// Whether `outgoing` holds undelivered messages.
    has_outgoing: bool,
    acceptors: Vec<Option<Acceptor<P>>>,
    /// The connection balancer, which decides whether this worker accepts on shared ports.
    balancer: Option<BalancerHandle>,
    /// The connection balancer's latest decision on whether this worker accepts.
    listens: bool,
    /// Set after `accept` failed, usually for lack of file descriptors. Accepting resumes at this
    /// time, or earlier if a connection closes.
    accept_after: Option<Instant>,
    /// Rate limit for logging `accept` failures.
    accept_errors: Throttle,
    datagrams: Option<Datagrams<P>>,
    /// Set after a UDP receive error. Receiving resumes at this time.
    receive_after: Option<Instant>,
    ids: ConnIds,
    /// IDs of closed connections. They become reusable only in the next event loop turn, because
    /// the state machine may still refer to them until then.
    freed: Vec<ConnId>,
    connections: ConnMap<Connection<P>>,
    wires: Wires,
    handshakes: PendingHandshakes,
    /// Ports whose listeners are closed but that still have TLS handshakes in progress.
    closed: Vec<Port>,
    /// The number of TLS handshake steps performed in this event loop turn. Each read that advances
    /// a handshake is one step.
    handshake_steps: usize,
    /// Connections that may have data to write. May contain duplicates.
    unwritten: VecDeque<ConnId>,
    /// Connections read or written in the current batch, whose results the state machine has not
    /// received yet.
    batch: Vec<ConnId>,
    /// Connections whose reading was paused in this event loop turn because the state machine could
    /// not accept more data.
    paused: Vec<ConnId>,
    burst: Burst,
    resolver: Resolver<P>,
    /// Inputs queued for the state machine.
    inputs: VecDeque<Input<L>>,
    buffer: ReadBuffer,
    notes: Notes,
    turn: u64,
    now: Instant,
    /// The wall-clock time last passed to the state machine.
    wall: Option<Wall>,
    /// When to read the wall clock again.
    wall_due: Instant,
}

impl<P: Platform, L> Sockets<P, L> {
    pub(crate) fn new(
        ready: Arc<Ready>,
        post: Post<L>,
        me: Address,
        acceptors: Vec<Acceptor<P>>,
        datagrams: Option<Datagrams<P>>,
        wires: Wires,
        notes: Notes,
    ) -> Self {
        let mut todo: VecDeque<Token> = (0..acceptors.len()).map(Token::Accept).collect();
        todo.extend([Token::Mail, Token::Datagram]);
        Self {
            me,
            ready,
            todo,
            later: Vec::new(),
            done: false,
            letters: Vec::new().into_iter(),
            outgoing: (0..post.len()).map(|_| Vec::new()).collect(),
            has_outgoing: false,
            balancer: post.balancer(me),
            listens: true,
            post,
            acceptors: acceptors.into_iter().map(Some).collect(),
            accept_after: None,
            accept_errors: Throttle::default(),
            datagrams,
            receive_after: None,
            ids: ConnIds::new(Side::Accepted),
            freed: Vec::new(),
            connections: ConnMap::new(),
            wires,
            handshakes: PendingHandshakes::default(),
            closed: Vec::new(),
            handshake_steps: 0,
            unwritten: VecDeque::new(),
            batch: Vec::new(),
            paused: Vec::new(),
            burst: Burst::default(),
            resolver: Resolver::new(),
            inputs: VecDeque::new(),
            buffer: ReadBuffer::default(),
            notes,
            turn: 0,
            now: Instant::ZERO,
            wall: None,
            wall_due: Instant::ZERO,
        }
    }

    /// Starts an event loop turn: updates the time, expires handshakes and resumes paused sockets.
    pub(crate) fn begin(&mut self, now: Instant, host: &impl Host) {
        self.turn += 1;
        self.now = now;
        if now >= self.wall_due {
            self.wall_due = now + WALL_CLOCK_TTL;
            let wall = Clock::wall();
            if self.wall.replace(wall) != Some(wall) {
                self.inputs.push_front(Input::Wall(wall));
            }
        }
        self.paused.clear();
        self.burst.bytes = 0;
        self.handshake_steps = 0;
        // Release the IDs of the connections closed in the previous turn. The state machine has
        // been fully polled since then and no longer refers to them.
        for conn in self.freed.drain(..) {
            self.ids.release(conn);
        }
        while let Some(conn) = self.handshakes.late(now) {
            self.report_handshake_failure(conn, Some(Distrust::Late));
            self.remove_connection(conn);
        }
        if self.accept_after.is_some_and(|until| until <= now) {
            self.resume_accepting();
        }
        if let Some(since) = self.balancer.as_mut().and_then(|handle| handle.begin(now, self.turn))
        {
            self.shed(since, host);
        }
        if self.receive_after.is_some_and(|until| until <= now) {
            self.receive_after = None;
            self.todo.push_back(Token::Datagram);
        }
    }

    /// Returns the earliest time at which a failed accept or receive is retried or a handshake
    /// times out.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        let refused = self.accept_after.into_iter().chain(self.receive_after);
        refused.chain(self.handshakes.deadline()).min()
    }

    /// Queues the event sources that were postponed to the next event loop turn, and returns
    /// whether that turn has work.
    pub(crate) fn postpone(&mut self) -> bool {
        self.todo.extend(self.later.drain(..));
        !self.todo.is_empty()
    }

    /// Delivers the outgoing messages to their mailboxes.
    ///
    /// The workers' mailboxes are filled before the token verifier's. A worker must count the
    /// tunnels that a revocation affects before the verifier handles the same revocation and causes
    /// them to close.
    pub(crate) fn deliver(&mut self) {
        if mem::take(&mut self.has_outgoing) {
            for (index, letters) in self.outgoing.iter_mut().enumerate().rev() {
                if !letters.is_empty() {
                    self.post.deliver(index, letters);
                }
            }
        }
    }

    fn remove_connection(&mut self, conn: ConnId) {
        if let Some(connection) = self.connections.remove(conn) {
            if let Origin::Accepted(..) = connection.channel.origin() {
                self.freed.push(conn);
            }
            if !connection.channel.is_known() {
                self.end_handshake(conn, connection.channel.origin());
            }
            drop(connection);
            if let Some(handle) = &self.balancer {
                handle.set_connections(self.connections.len());
            }
            if self.accept_after.is_some() {
                self.resume_accepting();
            }
        }
    }

    /// Polls the first event source in the `todo` queue, and removes it once it has no more input.
    fn poll_source(&mut self, token: Token, host: &impl Host<Letter = L>) -> Option<Input<L>> {
        let found = match token {
            Token::Accept(index) => self.accept(index),
            Token::Listen => {
                self.listen();
                Err(Stop::Pending)
            }
            Token::Read(_) => {
                self.read_batch(host);
                return None;
            }
            Token::Ask(ask) => {
                let found = self.resolver.poll(ask).ok_or(Stop::Pending);
                found.map(|result| Input::Resolved { ask, result })
            }
            Token::Datagram => self.datagram(),
            Token::Mail => return self.letter(),
            Token::Write(conn) => {
                self.unwritten.push_back(conn);
                Err(Stop::Pending)
            }
            // The timer needs no input of its own, because the state machine's clock was already
            // advanced at the start of the turn.
            Token::Alarm => {
                self.buffer.shrink();
                Err(Stop::Pending)
            }
        };
        let stop = match found {
            Ok(input) => return Some(input),
            Err(stop) => stop,
        };
        self.todo.pop_front();
        match (stop, token) {
            (Stop::Later, _) => self.later.push(token),
            (Stop::Broken(_), Token::Datagram) => self.receive_after = Some(self.now + RETRY_DELAY),
            (Stop::Pending | Stop::Broken(_), _) => {}
        }
        None
    }

    /// Drops a broken connection. The state machine is notified unless the connection is an inbound
    /// one that it has not seen yet.
    fn fail_connection(&mut self, conn: ConnId, fault: Fault) {
        self.report_handshake_failure(conn, None);
        let Some(Connection { channel, .. }) = self.connections.get(conn) else { return };
        self.inputs.extend(channel.lost(conn, fault));
        self.remove_connection(conn);
    }

    /// Registers a new connection. Returns whether the state machine can be notified immediately,
    /// which is the case for an accepted connection that needs no handshake.
    fn open(&mut self, conn: ConnId, socket: Socket<P>, origin: Origin, wire: Wire) -> bool {
        let connection = Connection::new(conn, socket, origin, wire, &self.ready);
        let known = connection.channel.is_known();
        self.connections.insert(conn, connection);
        self.todo.push_back(Token::Read(conn));
        known
    }

    fn datagram(&mut self) -> Result<Input<L>, Stop> {
        let datagrams = self.datagrams.as_mut().filter(|_| self.receive_after.is_none());
        let (from, bytes) = datagrams.ok_or(Stop::Pending)?.receive(self.turn)?;
        Ok(Input::Datagram { from, bytes })
    }

    fn letter(&mut self) -> Option<Input<L>> {
        self.todo.pop_front();
        let mut letters = Vec::new();
        if let Some(mailbox) = self.post.mailbox(self.me)
            && !mailbox.take_messages(&mut letters)
        {
            self.done = true;
            return None;
        }
        self.letters = letters.into_iter();
        self.letters.next().map(Input::Letter)
    }
}

impl<P: Platform, H: Host> Turn<H> for Sockets<P, H::Letter> {
    fn next(&mut self, host: &H) -> Option<Input<H::Letter>> {
        loop {
            let queued = self.inputs.pop_front();
            let found =
                if let Some(input) = queued.or_else(|| self.letters.next().map(Input::Letter)) {
                    Some(input)
                } else if let Some(token) = self.todo.front() {
                    self.poll_source(*token, host)
                } else if self.read_deferred() {
                    None
                } else if self.has_outgoing {
                    self.deliver();
                    None
                } else if !self.unwritten.is_empty() {
                    self.write_batch(host);
                    None
                } else if self.resume(host) {
                    None
                } else if mem::take(&mut self.burst.unpolled) || self.burst.deferred.is_empty() {
                    return None;
                } else {
                    self.burst.bytes = 0;
                    None
                };
            if found.is_some() {
                self.burst.unpolled = true;
                return found;
            }
        }
    }

    fn act(&mut self, host: &H, action: Action<H::Letter>) {
        match action {
            Action::Dial { conn, to, wire } => {
                let wire = self.wires.dialled(wire);
                let dial = Socket::Dialing(Box::pin(P::connect(to)));
                self.open(conn, dial, Origin::Dialled(to), wire);
            }
            Action::Resolve { ask, host, port } => {
                match self.resolver.start(ask, host, port, &self.ready) {
                    Some(result) => self.inputs.push_back(Input::Resolved { ask, result }),
                    None => self.todo.push_back(Token::Ask(ask)),
                }
            }
            Action::Write(conn) => self.unwritten.push_back(conn),
            Action::Read(conn) => self.resume_reading(conn),
            Action::Finish(conn) => self.finish(conn, host.outbox(conn)),
            Action::Close(conn) => {
                if let Some(connection) = self.connections.get_mut(conn) {
                    connection.reset_on_close();
                }
                self.remove_connection(conn);
            }
            Action::Unlisten(port) => self.unlisten(port),
            Action::Datagram { to, bytes } => {
                if let Some(datagrams) = &self.datagrams {
                    datagrams.send(to, &bytes);
                }
            }
            Action::Letter { to, letter } => {
                if let Some(letters) = self.outgoing.get_mut(mailbox_index(to)) {
                    letters.push(letter);
                    self.has_outgoing = true;
                }
            }
            Action::Note(note) => (self.notes)(note),
            Action::Done => self.done = true,
        }
    }
}

/// The delay before retrying after a failed `accept` or UDP receive. Accepting resumes earlier if a
/// file descriptor is freed.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long a reading of the wall clock is cached.
const WALL_CLOCK_TTL: Duration = Duration::from_millis(1);
/// Minimum interval between log lines about `accept` failures.
const ACCEPT_LOG_INTERVAL: Duration = Duration::from_mins(1);
