//! Keeps a resumable connection supplied with a WebSocket (`spec/resumption.md`).

use super::dialer::{Dialer, Opened};
use super::io::{Io, SessionId};
use super::{Failure, Report};
use crate::basics::backoff::Backoff;
use crate::basics::id::ConnId;
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::basics::varint::wide;
use crate::interface::host::{Event, Fault};
use crate::protocols::resume::handshake::{Grant, Ticket};
use crate::protocols::resume::{self, End, Machine, Role};
use crate::protocols::tcp::{Action, Stream};

/// The forwarder's end of a resumable connection. A silent WebSocket stays open until another one
/// replaces it, because it may only be slow.
#[derive(Debug)]
pub(super) struct Resumable {
    machine: Machine,
    session: SessionId,
    peer: SocketAddr,
    ticket: Ticket,
    socket: Option<(ConnId, Stream)>,
    stage: Stage,
    suspension: Option<Suspension>,
}

#[derive(Debug)]
enum Stage {
    /// No other WebSocket is needed.
    Running,
    /// The next attempt starts at this time.
    Waiting(Instant),
    Dialing(Box<Dialer>),
    /// The connection is over, and its WebSocket has until this time to close.
    Closing(Instant),
}

#[derive(Debug)]
struct Suspension {
    since: Instant,
    attempts: u32,
    /// When a node first denied access since the old WebSocket last received anything.
    denied_at: Option<Instant>,
    /// The cause of the suspension, or the failure of the latest attempt.
    failure: Failure,
}

impl Resumable {
    pub(super) fn new(
        io: &Io,
        (session, peer): (SessionId, SocketAddr),
        Grant { ticket, timeout }: Grant,
        opened: Opened,
    ) -> Self {
        let machine = Machine::new(io.now(), Role::Forwarder, timeout, &io.options.budget);
        let (socket, stage) = (None, Stage::Running);
        let mut this = Self { machine, session, peer, ticket, socket, stage, suspension: None };
        this.adopt(io, opened);
        this
    }

    pub(super) fn event(&mut self, io: &mut Io, conn: ConnId, event: Event) {
        match (&mut self.socket, &mut self.stage) {
            (Some((own, stream)), _) if *own == conn => {
                if let (Some(suspension), Event::Received(_)) = (&mut self.suspension, &event) {
                    suspension.denied_at = None;
                }
                stream.event(io.now(), event);
            }
            (_, Stage::Dialing(dialer)) => dialer.event(io, conn, event),
            _ => debug_assert!(false, "{conn:?} is closed"),
        }
    }

    pub(super) fn tick(&mut self, io: &mut Io) {
        self.machine.tick(io.now());
        self.socket.iter_mut().for_each(|(_, stream)| stream.tick(io.now()));
        match &mut self.stage {
            Stage::Waiting(at) if *at <= io.now() => {
                let dialer = Dialer::start(io, self.session, Some(self.ticket));
                self.stage = Stage::Dialing(Box::new(dialer));
            }
            Stage::Dialing(dialer) => dialer.tick(io),
            Stage::Closing(until) if *until <= io.now() => self.drop_socket(io),
            Stage::Running | Stage::Waiting(_) | Stage::Closing(_) => {}
        }
    }

    /// Handles a network change: sends a ping, skips the rest of the backoff, or repeats a dial that
    /// may use the previous network. A handshake continues, because the agent may have accepted it.
    pub(super) fn probe(&mut self, io: &mut Io) {
        self.machine.probe(io.now());
        match &mut self.stage {
            Stage::Waiting(at) => *at = io.now(),
            Stage::Dialing(dialer) if self.suspension.is_some() && dialer.handshake().is_none() => {
                dialer.cancel(io, Fault::Other);
                self.stage = Stage::Waiting(io.now());
            }
            Stage::Running | Stage::Dialing(_) | Stage::Closing(_) => {}
        }
    }

    /// Handles data from the client, or a write to it. Returns the number of bytes from the client.
    pub(super) fn relay(&mut self, now: Instant, action: Action) -> u64 {
        if let Action::Written(count) = action {
            self.machine.written(now, count);
        }
        let Action::Data { bytes, end } = action else { return 0 };
        let count = wide(bytes.len());
        self.machine.send(now, bytes, end);
        count
    }

    /// Resets the connection. The client's own reset follows its data, even across a suspension.
    pub(super) fn abort(&mut self, io: &mut Io, failure: &Failure) {
        if *failure == Failure::Canceled {
            return self.machine.reset(io.now(), &io.limits);
        }
        let is_by_service = *failure == Failure::Reset(Reason::ServiceReset);
        self.close(io, Some(if is_by_service { Reason::ServiceReset } else { Reason::Canceled }));
    }

    /// Ends the connection: cleanly, or with a reset that the node passes on to the agent.
    fn close(&mut self, io: &mut Io, reset: Option<Reason>) {
        match &mut self.stage {
            Stage::Closing(_) => return,
            Stage::Dialing(dialer) => dialer.cancel(io, Fault::Other),
            Stage::Running | Stage::Waiting(_) => {}
        }
        self.stage = Stage::Closing(io.now() + io.limits.linger_timeout);
        match (&mut self.socket, reset) {
            (Some((_, stream)), Some(reason)) => stream.abort(io.now(), reason),
            (Some((_, stream)), None) => stream.send(io.now(), BytesMut::new(), true),
            (None, _) => {}
        }
    }

    /// Returns the next data or credit for the client, or a failure, which the caller must pass to
    /// [`abort`](Self::abort).
    pub(super) fn poll(&mut self, io: &mut Io) -> Option<Result<Action, Failure>> {
        while !matches!(self.stage, Stage::Closing(_)) {
            match self.machine.poll(io.now()) {
                Some(resume::Action::Transmit(bytes)) => {
                    if let Some((_, stream)) = &mut self.socket {
                        stream.send(io.now(), bytes, false);
                    }
                }
                Some(resume::Action::Deliver { bytes, end }) => {
                    return Some(Ok(Action::Data { bytes, end }));
                }
                Some(resume::Action::Read(count)) => return Some(Ok(Action::Written(count))),
                Some(resume::Action::Closed(End::Complete)) => self.close(io, None),
                Some(resume::Action::Closed(End::Reset(reason))) => {
                    let reason = if reason == resume::IDLE { Reason::IdleTimeout } else { reason };
                    return Some(Err(Failure::Reset(reason)));
                }
                Some(resume::Action::Closed(End::Expired)) => {
                    let last = self.suspension.take().map_or(SILENT, |it| it.failure);
                    return Some(Err(Failure::NotResumed(Box::new(last))));
                }
                None if self.poll_socket(io) => {}
                None => match self.poll_dialer(io) {
                    Some(Ok(())) => {}
                    Some(Err(failure)) => return Some(Err(failure)),
                    None => {
                        self.schedule(io);
                        break;
                    }
                },
            }
        }
        while self.poll_socket(io) {}
        if let Some((conn, stream)) = &self.socket {
            io.update(*conn, stream.outbox(), stream.room());
        }
        None
    }

    pub(super) fn dialer(&mut self) -> Option<&mut Dialer> {
        if let Stage::Dialing(dialer) = &mut self.stage { Some(dialer) } else { None }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let own = match &self.stage {
            Stage::Running => None,
            Stage::Waiting(at) => Some(*at),
            Stage::Dialing(dialer) => Some(dialer.deadline()),
            Stage::Closing(until) => return Some(*until),
        };
        let socket = self.socket.as_ref().and_then(|(_, stream)| stream.deadline());
        [own, socket, self.machine.deadline()].into_iter().flatten().min()
    }

    /// Returns the outbox and the read capacity of a socket.
    pub(super) fn socket(&self, conn: ConnId) -> Option<(&Outbox, usize)> {
        match (&self.socket, &self.stage) {
            (Some((own, stream)), _) if *own == conn => Some((stream.outbox(), stream.room())),
            (_, Stage::Dialing(dialer)) => dialer.handshake().map(|it| (it.outbox(), it.room())),
            _ => None,
        }
    }

    /// Returns whether the client's data has all been delivered, and the server is now unreachable.
    pub(super) fn is_stranded(&self) -> bool {
        let is_outage = |it: &Suspension| it.failure == SILENT || it.attempts > OUTAGE_ATTEMPTS;
        self.suspension.as_ref().is_some_and(is_outage) && self.machine.has_delivered_all()
    }

    pub(super) const fn is_closed(&self) -> bool {
        self.socket.is_none() && matches!(self.stage, Stage::Closing(_))
    }

    /// Handles one action of the WebSocket. Returns `false` if there was none.
    fn poll_socket(&mut self, io: &mut Io) -> bool {
        let Some((conn, stream)) = &mut self.socket else { return false };
        let Some(action) = stream.poll() else { return false };
        match action {
            Action::Finish => io.finish(*conn),
            Action::Closed => {
                io.close(*conn, stream.was_cut());
                self.socket = None;
            }
            _ if matches!(self.stage, Stage::Closing(_)) => {}
            Action::Data { bytes, end } => {
                stream.credit(io.now(), bytes.len());
                self.machine.receive(io.now(), bytes, end);
            }
            Action::Written(count) => self.machine.credit(count),
            Action::Reset(reason) => {
                self.machine.detach(io.now(), reason);
                if !resume::is_final(reason) {
                    self.suspend(io, Failure::Reset(reason));
                }
            }
        }
        true
    }

    /// Handles the result of an attempt, if there is one. Fails if a retry would not help.
    fn poll_dialer(&mut self, io: &mut Io) -> Option<Result<(), Failure>> {
        let dialer = self.dialer()?;
        let (result, is_final) = (dialer.poll(io)?, dialer.is_refusal_final());
        self.stage = Stage::Running;
        match (result, &mut self.suspension) {
            (Ok(opened), _) => {
                self.drop_socket(io);
                self.machine.attach(io.now());
                self.adopt(io, opened);
            }
            (Err(failure), Some(suspension)) if is_final => {
                // An expired token or a new rule does not end an open call, which may yet recover.
                let is_denied = matches!(failure, Failure::Refused { status: 401 | 403, .. });
                let silence = io.now().since(*suspension.denied_at.get_or_insert(io.now()));
                if !is_denied || self.socket.is_none() || silence >= SOCKET_SILENCE_MAX {
                    return Some(Err(Failure::NotResumed(Box::new(failure))));
                }
                suspension.failure = failure;
            }
            (Err(failure), Some(suspension)) => suspension.failure = failure,
            // The old WebSocket has recovered.
            (Err(_), None) => {}
        }
        Some(Ok(()))
    }

    /// Reports the start or end of a suspension, and plans the next attempt. An attempt in progress
    /// always continues, because the agent may have accepted it already.
    fn schedule(&mut self, io: &mut Io) {
        if self.machine.needs_call() && matches!(self.stage, Stage::Running) {
            let suspension = self.suspend(io, SILENT);
            // Jitter spreads out the connections of a node that has stopped.
            let delay = BACKOFF.delay(suspension.attempts) / 128 * (64 + io.dice.word() % 64);
            suspension.attempts = suspension.attempts.saturating_add(1);
            self.stage = Stage::Waiting(io.now() + delay);
        } else if let Some(ended) = self.suspension.take_if(|_| !self.machine.is_suspended()) {
            io.reports.push_back(Report::Resumed(self.peer, io.now().since(ended.since)));
            if let Stage::Waiting(_) = self.stage {
                self.stage = Stage::Running;
            }
        }
    }

    fn suspend(&mut self, io: &mut Io, failure: Failure) -> &mut Suspension {
        self.suspension.get_or_insert_with(|| {
            io.reports.push_back(Report::Suspended(self.peer, failure.clone()));
            Suspension { since: io.now(), attempts: 0, denied_at: None, failure }
        })
    }

    fn adopt(&mut self, io: &Io, Opened { conn, mut stream, .. }: Opened) {
        stream.credit(io.now(), io.limits.window_bytes);
        // The second window lets a full read leave in one record.
        self.machine.credit(io.limits.window_bytes.saturating_mul(2));
        self.socket = Some((conn, stream));
    }

    fn drop_socket(&mut self, io: &mut Io) {
        if let Some((conn, _)) = self.socket.take() {
            io.close(conn, true);
        }
    }
}

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
/// The number of failed attempts, about 2 s in total, that a restart of one node does not explain.
const OUTAGE_ATTEMPTS: u32 = 6;
/// A node sends a Ping on an idle WebSocket every 20 s.
const SOCKET_SILENCE_MAX: Duration = Duration::from_secs(25);
const SILENT: Failure = Failure::NoResponse;
