//! Keeps a resumable connection supplied with a WebSocket (`spec/resumption.md`).

use super::dialer::Dialer;
use super::handshake::OpenWebSocket;
use super::io::{Io, SessionId};
use super::{Failure, Report};
use crate::basics::backoff::Backoff;
use crate::basics::id::ConnId;
use crate::basics::memory::Account;
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::basics::varint::to_u64;
use crate::interface::host::Event;
use crate::protocols::resume::handshake::Grant;
use crate::protocols::resume::{self, CloseReason, Machine, ResumeReason, Role};
use crate::protocols::tcp::{Action, Stream};

/// The forwarder's end of a resumable connection. A silent WebSocket stays open until another one
/// replaces it, because it may only be slow.
#[derive(Debug)]
pub(super) struct ResumableConnection {
    machine: Machine,
    peer: SocketAddr,
    dialer: Dialer,
    socket: Option<(ConnId, Stream)>,
    stage: Stage,
    suspension: Option<Suspension>,
}

#[derive(Debug)]
enum Stage {
    /// No attempt is planned.
    Running,
    /// The next attempt starts at this time.
    BackingOff(Instant),
    /// The connection is over, and its WebSocket has until this time to close.
    Closing(Instant),
}

#[derive(Debug)]
struct Suspension {
    since: Instant,
    attempts: u32,
    /// When a node first denied access since the old WebSocket last received anything.
    denied_at: Option<Instant>,
    /// Whether the call became silent before it was lost, as when the agent's machine sleeps.
    was_silent: bool,
    /// Since when all attempts have found a successor of the agent instead of the agent.
    agent_replaced_at: Option<Instant>,
    /// The cause of the suspension, or the failure of the latest attempt.
    failure: Failure,
}

impl ResumableConnection {
    pub(super) fn new(
        io: &Io,
        (session, peer): (SessionId, SocketAddr),
        Grant { ticket, suspension_timeout: timeout }: Grant,
        opened: OpenWebSocket,
    ) -> Self {
        let budget = &io.options.memory_budget;
        let machine = Machine::new(io.now(), Role::Forwarder, timeout, budget, Account::default());
        let dialer = Dialer::new(session, Some(ticket));
        let socket = None;
        let stage = Stage::Running;
        let mut this = Self { machine, peer, dialer, socket, stage, suspension: None };
        this.machine.on_round_trip(io.now(), opened.round_trip);
        this.attach_socket(io, opened);
        this
    }

    pub(super) fn on_socket_event(&mut self, io: &mut Io, conn: ConnId, event: Event) {
        match &mut self.socket {
            Some((own, stream)) if *own == conn => {
                if let (Some(suspension), Event::Received(_)) = (&mut self.suspension, &event) {
                    suspension.denied_at = None;
                }
                stream.on_socket_event(io.now(), event);
            }
            _ => self.dialer.on_socket_event(io, conn, event),
        }
    }

    pub(super) fn tick(&mut self, io: &mut Io) {
        self.machine.tick(io.now());
        self.socket.iter_mut().for_each(|(_, stream)| stream.tick(io.now()));
        self.dialer.tick(io);
        match &self.stage {
            Stage::BackingOff(at) if *at <= io.now() => {
                self.machine.on_resume_attempt();
                self.dialer.start(
                    io,
                    self.machine.timeout_margin(),
                    self.machine.last_received_at(),
                );
                self.stage = Stage::Running;
            }
            Stage::Closing(until) if *until <= io.now() => self.drop_socket(io),
            Stage::Running | Stage::BackingOff(_) | Stage::Closing(_) => {}
        }
    }

    /// Handles a network change: sends a ping, skips the rest of the backoff, or repeats a dial that
    /// may use the previous network. A handshake continues, because the agent may have accepted it.
    pub(super) fn on_network_changed(&mut self, io: &mut Io) {
        self.machine.probe(io.now());
        if self.dialer.is_dialing() || matches!(self.stage, Stage::BackingOff(_)) {
            self.dialer.stop_dialing(io);
            self.stage = Stage::BackingOff(io.now());
        }
    }

    /// Handles data from the client, or a write to it. Returns the number of bytes from the client.
    pub(super) fn on_client_action(&mut self, now: Instant, action: Action) -> u64 {
        if let Action::Written(count) = action {
            self.machine.on_written(now, count);
        }
        let Action::Data { bytes, end } = action else { return 0 };
        let count = to_u64(bytes.len());
        self.machine.send(now, bytes, end);
        count
    }

    /// Resets the connection. The client's own reset follows its data, even across a suspension.
    pub(super) fn abort(&mut self, io: &mut Io, failure: &Failure) {
        if *failure == Failure::Canceled {
            return self.machine.on_local_reset(io.now(), &io.limits);
        }
        let is_by_service = *failure == Failure::Reset(Reason::ServiceReset);
        self.close(io, Some(if is_by_service { Reason::ServiceReset } else { Reason::Canceled }));
    }

    /// Ends the connection: cleanly, or with a reset that the node passes on to the agent.
    fn close(&mut self, io: &mut Io, reset: Option<Reason>) {
        if matches!(self.stage, Stage::Closing(_)) {
            return;
        }
        self.dialer.cancel(io);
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
                Some(resume::Action::Closed(CloseReason::Complete)) => self.close(io, None),
                Some(resume::Action::Closed(CloseReason::Reset(reason))) => {
                    let reason = if ResumeReason::IdleTimeout.matches(reason) {
                        Reason::IdleTimeout
                    } else {
                        reason
                    };
                    return Some(Err(Failure::Reset(reason)));
                }
                Some(resume::Action::Closed(CloseReason::Expired)) => {
                    let last = self
                        .suspension
                        .take()
                        .map_or(SILENCE_FAILURE, |suspension| suspension.failure);
                    return Some(Err(Failure::NotResumed(Box::new(last))));
                }
                None if self.poll_socket(io) => {}
                None => match self.poll_dialer(io) {
                    Some(Ok(())) => {}
                    Some(Err(failure)) => return Some(Err(failure)),
                    None if self.machine.is_pinned_to_call() && !self.may_have_call() => {
                        return Some(Err(Failure::NotResumed(Box::new(Failure::AgentStopped))));
                    }
                    None => {
                        self.update_suspension(io);
                        break;
                    }
                },
            }
        }
        while self.poll_socket(io) {}
        if let Some((conn, stream)) = &self.socket {
            io.update_interest(*conn, stream.outbox(), stream.read_capacity());
        }
        None
    }

    pub(super) const fn dialer(&mut self) -> &mut Dialer {
        &mut self.dialer
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let own = match &self.stage {
            Stage::Running => None,
            Stage::BackingOff(at) => Some(*at),
            Stage::Closing(until) => return Some(*until),
        };
        let socket = self.socket.as_ref().and_then(|(_, stream)| stream.deadline());
        [own, socket, self.dialer.deadline(), self.machine.deadline()].into_iter().flatten().min()
    }

    /// Returns the outbox and the read capacity of a socket.
    pub(super) fn outbox_and_read_capacity(&self, conn: ConnId) -> Option<(&Outbox, usize)> {
        match &self.socket {
            Some((own, stream)) if *own == conn => Some((stream.outbox(), stream.read_capacity())),
            _ => self.dialer.outbox_and_read_capacity(conn),
        }
    }

    /// Returns whether the client's data has all been delivered, and the server is now unreachable.
    pub(super) fn only_awaits_unreachable_server(&self) -> bool {
        let is_outage = |suspension: &Suspension| {
            suspension.failure == SILENCE_FAILURE || suspension.attempts > OUTAGE_AFTER_ATTEMPTS
        };
        self.suspension.as_ref().is_some_and(is_outage) && self.machine.has_delivered_all()
    }

    pub(super) fn unacknowledged_bytes(&self) -> usize {
        self.machine.unacknowledged_bytes()
    }

    pub(super) const fn is_closed(&self) -> bool {
        self.socket.is_none() && matches!(self.stage, Stage::Closing(_))
    }

    /// Handles one action of the WebSocket. Returns `false` if there was none.
    fn poll_socket(&mut self, io: &mut Io) -> bool {
        let Some((conn, stream)) = &mut self.socket else { return false };
        let Some(action) = stream.poll() else { return false };
        match action {
            Action::Finish => io.shutdown_write(*conn),
            Action::Closed => {
                io.close(*conn, stream.was_truncated());
                self.socket = None;
            }
            _ if matches!(self.stage, Stage::Closing(_)) => {}
            Action::Data { bytes, end } => {
                stream.add_credit(io.now(), bytes.len());
                self.machine.receive(io.now(), bytes, end);
            }
            Action::Written(count) => self.machine.add_credit(count),
            Action::Reset(reason) => {
                self.machine.detach_call(io.now(), reason);
                if !resume::is_final_reset(reason) {
                    self.suspend(io, Failure::Reset(reason));
                }
            }
        }
        true
    }

    /// Handles the result of an attempt, if there is one. Fails if a retry would not help.
    fn poll_dialer(&mut self, io: &mut Io) -> Option<Result<(), Failure>> {
        Some(match self.dialer.poll(io)? {
            Ok(opened) => {
                self.stage = Stage::Running;
                self.drop_socket(io);
                self.machine.on_round_trip(io.now(), opened.round_trip);
                self.machine.attach_call(io.now());
                self.attach_socket(io, opened);
                Ok(())
            }
            Err(failure) => self.on_failure(io, failure),
        })
    }

    fn on_failure(&mut self, io: &mut Io, failure: Failure) -> Result<(), Failure> {
        let now = io.now();
        let may_have_call = self.may_have_call();
        // Without a suspension, the old WebSocket has recovered.
        let Some(suspension) = &mut self.suspension else { return Ok(()) };
        let is_replaced = failure == Failure::AgentReplaced && !suspension.was_silent;
        suspension.agent_replaced_at =
            is_replaced.then(|| suspension.agent_replaced_at.unwrap_or(now));
        // Some gateways verify tokens too.
        if failure.gateway_fault().is_some() && suspension.failure.gateway_fault().is_none() {
            io.reports.push_back(Report::TokenRejected);
        }
        let is_over = if !failure.is_final_refusal() {
            suspension.agent_replaced_at.is_some_and(|at| now.since(at) >= AGENT_REPLACED_AFTER)
        } else if matches!(failure, Failure::Refused { status: 401 | 403, .. }) {
            io.reports.extend(suspension.denied_at.is_none().then_some(Report::TokenRejected));
            // Back off, so that the next attempt can have a new token.
            suspension.attempts = suspension.attempts.max(OUTAGE_AFTER_ATTEMPTS);
            let renewal =
                io.options.token.as_ref().map_or(Duration::ZERO, |_| TOKEN_RENEWAL_TIMEOUT);
            // An expired token or a new rule does not end an open call, which may yet recover.
            let patience = if may_have_call { SOCKET_SILENCE_MAX } else { renewal };
            now.since(*suspension.denied_at.get_or_insert(now)) >= patience
        } else {
            true
        };
        if is_over {
            return Err(Failure::NotResumed(Box::new(failure)));
        }
        suspension.failure = failure;
        Ok(())
    }

    /// Returns whether a call is open, or the agent may have accepted a handshake.
    fn may_have_call(&self) -> bool {
        self.socket.as_ref().is_some_and(|(_, stream)| stream.is_active())
            || self.dialer.handshake_overdue_at().is_some()
    }

    /// Reports the start or end of a suspension, and plans the next attempt.
    fn update_suspension(&mut self, io: &mut Io) {
        if self.machine.needs_new_call()
            && self.dialer.is_idle()
            && matches!(self.stage, Stage::Running)
        {
            let suspension = self.suspend(io, SILENCE_FAILURE);
            // Jitter spreads out the connections of a node that has stopped.
            let delay = BACKOFF.delay(suspension.attempts) / 128 * (64 + io.rng.next_u32() % 64);
            suspension.attempts = suspension.attempts.saturating_add(1);
            // Another attempt would reset the call whose 101 is still on its way.
            let overdue_at =
                self.dialer.handshake_overdue_at().map(|at| at + self.machine.timeout_margin());
            self.stage = Stage::BackingOff((io.now() + delay).max(overdue_at.unwrap_or_default()));
        } else if let Some(ended) = self.suspension.take_if(|_| !self.machine.is_suspended()) {
            io.reports.push_back(Report::Resumed(self.peer, io.now().since(ended.since)));
            self.dialer.stop_dialing(io);
            self.stage = Stage::Running;
        }
    }

    fn suspend(&mut self, io: &mut Io, failure: Failure) -> &mut Suspension {
        self.suspension.get_or_insert_with(|| {
            io.reports.push_back(Report::Suspended(self.peer, failure.clone()));
            Suspension {
                since: io.now(),
                attempts: 0,
                denied_at: None,
                was_silent: failure == SILENCE_FAILURE,
                agent_replaced_at: None,
                failure,
            }
        })
    }

    fn attach_socket(&mut self, io: &Io, OpenWebSocket { conn, mut stream, .. }: OpenWebSocket) {
        stream.add_credit(io.now(), io.limits.window_bytes);
        // The second window lets a full read leave in one record.
        self.machine.add_credit(io.limits.window_bytes.saturating_mul(2));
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
const OUTAGE_AFTER_ATTEMPTS: u32 = 6;
/// A node sends a Ping on an idle WebSocket every 20 s.
const SOCKET_SILENCE_MAX: Duration = Duration::from_secs(25);
/// How long a rejected token may take to be replaced.
const TOKEN_RENEWAL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long an agent may be missing after another has started. It exceeds an agent's longest backoff.
const AGENT_REPLACED_AFTER: Duration = Duration::from_secs(20);
const SILENCE_FAILURE: Failure = Failure::NoResponse;
