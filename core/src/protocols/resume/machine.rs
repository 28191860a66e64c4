//! The state machine of one end of a resumable connection.

use super::buffer_limit::MemoryReservation;
use super::liveness::Liveness;
use super::receiver::Receiver;
use super::record::{self, HEADER_BYTES, Item, Reader};
use super::sender::Sender;
use super::{ResumeReason, is_final_reset};
use crate::basics::limits::Limits;
use crate::basics::memory::{Account, MemoryBudget};
use crate::basics::outbox::split_front;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::basics::varint::to_usize;
use crate::protocols::tcp::flush_timeout;

/// Carries the bytes of a local socket over a sequence of calls, exactly once and in order.
///
/// The owner must call [`poll`](Self::poll) until it returns `None` after each input.
#[derive(Debug)]
pub struct Machine {
    role: Role,
    sender: Sender,
    receiver: Receiver,
    liveness: Liveness,
    call: Option<Call>,
    /// When data was last sent.
    last_sent_at: Instant,
    /// After a local reset, how long the peer's socket may stall.
    flush_timeout: Option<Duration>,
    flush_deadline: Option<Instant>,
    /// Whether the agent is stopping, so that no later attempt can reach it.
    is_pinned_to_call: bool,
    is_closed: bool,
    actions: VecDeque<Action>,
}

/// The end of the connection at which a [`Machine`] runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// The client's end, which opens the calls.
    Forwarder,
    /// The service's end.
    Agent,
}

/// An output of a [`Machine`].
#[derive(PartialEq, Eq, Debug)]
pub enum Action {
    /// Send these bytes on the current call. They are within its credit.
    Transmit(BytesMut),
    /// Write to the local socket, and report the progress with [`Machine::on_written`].
    Deliver {
        /// The peer's bytes.
        bytes: BytesMut,
        /// Whether the peer's direction has ended.
        end: bool,
    },
    /// This many more bytes may be passed to [`Machine::send`].
    Read(usize),
    /// The connection is over. This is the last action.
    Closed(CloseReason),
}

/// How a resumable connection has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CloseReason {
    /// Both directions have ended and are acknowledged. The owner must end its side of the call.
    Complete,
    /// The client (`Canceled`) or the service (`ServiceReset`) has reset the connection, a node or
    /// the peer has ended it, or the peer has violated the protocol.
    Reset(Reason),
    /// The connection was suspended for too long.
    Expired,
}

/// The state that is lost with a call.
#[derive(Default, Debug)]
struct Call {
    reader: Reader,
    /// Encoded records that wait for credit.
    output: BytesMut,
    credit: usize,
    is_ping_pending: bool,
    has_sent_pin: bool,
    /// Whether an attempt to replace the call has started.
    has_resume_attempt: bool,
}

impl Machine {
    /// Creates an end on the connection's first call. It may be suspended for `timeout`.
    pub fn new(
        now: Instant,
        role: Role,
        timeout: Duration,
        budget: &MemoryBudget,
        account: Account,
    ) -> Self {
        let mut receiver = Receiver::new(now, MemoryReservation::new(budget, account));
        if role == Role::Forwarder {
            receiver.schedule_ack(now, true);
        }
        Self {
            role,
            sender: Sender::new(MemoryReservation::new(budget, account)),
            receiver,
            liveness: Liveness::new(now, role, timeout),
            call: Some(Call::default()),
            last_sent_at: now,
            flush_timeout: None,
            flush_deadline: None,
            is_pinned_to_call: false,
            is_closed: false,
            actions: VecDeque::new(),
        }
    }

    /// Handles data from the local socket, followed by its FIN if `end` is set.
    pub fn send(&mut self, now: Instant, bytes: BytesMut, end: bool) {
        self.sender.push(bytes, end);
        self.liveness.on_data(now);
    }

    /// Handles a reset of the local socket, which the peer receives after the data before it.
    pub fn on_local_reset(&mut self, now: Instant, limits: &Limits) {
        self.flush_timeout = Some(flush_timeout(limits, self.sender.has_ended()));
        self.sender.reset();
        self.liveness.on_data(now);
    }

    /// Records that the local socket has accepted `count` delivered bytes.
    pub fn on_written(&mut self, now: Instant, count: usize) {
        self.receiver.on_written(now, count);
    }

    /// Continues on a new call. Nothing from an earlier call may be passed in afterward.
    pub fn attach_call(&mut self, now: Instant) {
        self.on_resume_attempt();
        self.detach_call(now, ResumeReason::MovedToNewCall.to_wire());
        self.call = Some(Call::default());
        self.receiver.schedule_ack(now, true);
        self.liveness.on_call_attached(now);
    }

    /// Records the start of an attempt. The agent will reset the current call for the attempt,
    /// unless a ping shows that the call still works.
    pub(crate) const fn on_resume_attempt(&mut self) {
        if let Some(call) = &mut self.call {
            call.has_resume_attempt = true;
            call.is_ping_pending = true;
        }
    }

    /// Returns whether an agent should keep its call, although the forwarder has received nothing
    /// for `peer_silence`. On a congested path, another call would only add round trips.
    pub(crate) fn is_call_only_slow(&self, now: Instant, peer_silence: Duration) -> bool {
        self.call.is_some() && self.liveness.is_only_slow(now, peer_silence)
    }

    /// Handles the reset of the current call, which suspends or ends the connection.
    pub fn detach_call(&mut self, now: Instant, reason: Reason) {
        let is_replaced = self.call.take().is_some_and(|call| call.has_resume_attempt)
            && ResumeReason::MovedToNewCall.matches(reason);
        self.flush_deadline = None;
        self.sender.pause_until_ack();
        self.receiver.withdraw_credit();
        if is_final_reset(reason) {
            self.close(CloseReason::Reset(reason));
        } else {
            self.liveness.on_call_lost(now, is_replaced);
        }
    }

    /// Allows `count` more bytes to be transmitted on the current call.
    pub const fn add_credit(&mut self, count: usize) {
        if let Some(call) = &mut self.call {
            call.credit = call.credit.saturating_add(count);
        }
    }

    /// Handles bytes from the current call, followed by the end of its direction if `end` is set.
    pub fn receive(&mut self, now: Instant, mut bytes: BytesMut, end: bool) {
        while let Some(call) = self.call.as_mut().filter(|_| !bytes.is_empty() && !self.is_closed) {
            let (count, item) = call.reader.read(&bytes);
            self.liveness.on_received(now);
            if let Err(reason) = self.on_item(now, &item, split_front(&mut bytes, count)) {
                self.close(CloseReason::Reset(reason));
            }
        }
        if end {
            let early = CloseReason::Reset(Reason::ProtocolError);
            self.close(if self.is_complete() { CloseReason::Complete } else { early });
        }
    }

    /// Makes a forwarder send a ping, unless it already waits for an answer.
    pub fn probe(&mut self, now: Instant) {
        self.liveness.probe(now);
        self.tick(now);
    }

    /// Makes an agent announce that the connection cannot move to another call anymore.
    pub const fn pin_to_call(&mut self) {
        self.is_pinned_to_call = true;
    }

    pub(crate) const fn is_pinned_to_call(&self) -> bool {
        self.is_pinned_to_call
    }

    /// Leaves a suspended connection only as much time as a live peer needs to reconnect.
    pub(crate) fn shorten_suspension(&mut self, now: Instant) {
        self.liveness.shorten_suspension(now);
    }

    /// Records how long the agent took to answer an opening handshake.
    pub(crate) fn on_round_trip(&mut self, now: Instant, sample: Duration) {
        self.liveness.on_round_trip(now, sample);
    }

    /// Returns the time to add to a timeout, because of the delays that this end has seen.
    pub(crate) fn timeout_margin(&self) -> Duration {
        self.liveness.timeout_margin()
    }

    /// Returns when the latest byte arrived from the peer.
    pub(crate) const fn last_received_at(&self) -> Instant {
        self.liveness.last_received_at
    }

    /// Fires expired timers.
    pub fn tick(&mut self, now: Instant) {
        if let (true, Some(call)) = (self.liveness.tick(now), &mut self.call) {
            call.is_ping_pending = true;
        }
        if self.liveness.has_expired(now) {
            // The forwarder leaves after its last acknowledgment, which can get lost.
            let has_ended = self.sender.has_ended() && self.receiver.has_ended();
            self.close(if has_ended && self.role == Role::Agent {
                CloseReason::Complete
            } else {
                CloseReason::Expired
            });
        } else if self.flush_deadline.is_some_and(|at| at <= now) {
            self.close(CloseReason::Reset(reset_reason(self.role == Role::Forwarder)));
        }
    }

    /// Returns the next action.
    pub fn poll(&mut self, now: Instant) -> Option<Action> {
        if self.is_closed || !self.actions.is_empty() {
            return self.actions.pop_front();
        }
        self.actions.shrink_to(ACTIONS_CAPACITY_MAX);
        if let Some(bytes) = self.poll_transmit(now) {
            return Some(Action::Transmit(bytes));
        }
        // The agent waits for the end of the call, in case its last acknowledgment is lost.
        let is_flushed = |call: &Call| call.output.is_empty() && self.receiver.ack_at().is_none();
        if self.role == Role::Forwarder
            && self.is_complete()
            && self.call.as_ref().is_none_or(is_flushed)
        {
            self.is_closed = true;
            return Some(Action::Closed(CloseReason::Complete));
        }
        let timeout = self.flush_timeout.filter(|_| self.sender.is_blocked());
        self.flush_deadline = timeout.map(|timeout| self.flush_deadline.unwrap_or(now + timeout));
        Some(self.sender.grant_read_credit()).filter(|count| *count > 0).map(Action::Read)
    }

    /// Returns when [`tick`](Self::tick) must next be called.
    pub fn deadline(&self) -> Option<Instant> {
        let has_credit = self.call.as_ref().is_some_and(|call| call.credit > 0);
        let ack_at = self.receiver.ack_at().filter(|_| has_credit);
        let all = [ack_at, self.flush_deadline, self.liveness.deadline()];
        all.into_iter().flatten().min().filter(|_| !self.is_closed)
    }

    /// Returns whether nothing has arrived since a call was lost or became silent.
    pub const fn is_suspended(&self) -> bool {
        self.liveness.is_suspended()
    }

    /// Returns whether the local socket has ended, and the peer has acknowledged all of its data.
    pub(crate) fn has_delivered_all(&self) -> bool {
        (self.sender.has_ended() || self.sender.is_reset())
            && self.sender.is_all_data_acknowledged()
    }

    /// Returns whether the forwarder should open another call.
    pub const fn needs_new_call(&self) -> bool {
        self.liveness.needs_new_call()
    }

    pub(crate) fn unacknowledged_bytes(&self) -> usize {
        self.sender.unacknowledged_bytes()
    }

    fn is_complete(&self) -> bool {
        self.sender.is_complete() && self.receiver.has_ended()
    }

    fn on_item(&mut self, now: Instant, item: &Item, bytes: BytesMut) -> Result<(), Reason> {
        match *item {
            Item::Incomplete | Item::Header(record::DATA, _) => {}
            Item::Payload => {
                self.receiver.on_data(now, bytes.len())?;
                self.liveness.on_data(now);
                self.actions.push_back(Action::Deliver { bytes, end: false });
            }
            // An acknowledgment would let the peer report a clean end.
            Item::Header(record::FIN, 0) if self.sender.is_reset() => {}
            Item::Header(record::FIN, 0) => {
                self.receiver.on_fin(now)?;
                self.actions.push_back(Action::Deliver { bytes: BytesMut::new(), end: true });
            }
            Item::Header(record::RESET, 0) => return Err(reset_reason(self.role == Role::Agent)),
            Item::Header(record::ACK, position) => {
                self.sender.on_ack(position)?;
                if self.sender.awaits_ack() {
                    self.liveness.on_data(now);
                }
            }
            Item::Header(record::CREDIT, count) => {
                self.sender.on_credit(to_usize(count.into()))?;
                self.liveness.on_data(now);
            }
            Item::Header(record::RELEASE, record::RELEASE_VALUE_PIN)
                if self.role == Role::Forwarder =>
            {
                self.pin_to_call();
            }
            Item::Header(record::RELEASE, count) => {
                self.receiver.on_credit_released(to_usize(count.into()))?;
            }
            Item::Header(record::PING, 0) => self.receiver.schedule_ack(now, true),
            Item::Header(..) => return Err(Reason::ProtocolError),
        }
        Ok(())
    }

    /// Returns the next bytes for the call. Records are encoded only when they can leave, so a peer
    /// that sends pings without reading cannot make them pile up.
    fn poll_transmit(&mut self, now: Instant) -> Option<BytesMut> {
        let is_complete = self.is_complete();
        let call = self.call.as_mut().filter(|call| call.credit > 0)?;
        let out = &mut call.output;
        if out.is_empty() {
            let has_data = self.sender.has_record_to_send();
            if self.receiver.ack_at().is_some_and(|at| at <= now || has_data || is_complete) {
                self.receiver.write_ack_and_credit(now, out);
            }
            if core::mem::take(&mut call.is_ping_pending) {
                record::put_header(out, record::PING, 0);
            }
            if self.is_pinned_to_call && self.role == Role::Agent && !call.has_sent_pin {
                call.has_sent_pin = true;
                record::put_header(out, record::RELEASE, record::RELEASE_VALUE_PIN);
            }
            if has_data {
                self.last_sent_at = now;
                self.sender.write_next_record(
                    out,
                    call.credit.saturating_sub(out.len() + HEADER_BYTES).max(1),
                );
            } else if !out.is_empty() && now.since(self.last_sent_at) >= RELEASE_CREDIT_AFTER {
                self.sender.release_credit(out);
            }
        }
        let bytes = split_front(out, call.credit);
        call.credit -= bytes.len();
        Some(bytes).filter(|bytes| !bytes.is_empty())
    }

    fn close(&mut self, end: CloseReason) {
        if !core::mem::replace(&mut self.is_closed, true) {
            self.actions.push_back(Action::Closed(end));
        }
    }
}

const fn reset_reason(is_by_client: bool) -> Reason {
    if is_by_client { Reason::Canceled } else { Reason::ServiceReset }
}

/// How long a direction must be idle before it gives back its credit.
const RELEASE_CREDIT_AFTER: Duration = Duration::from_secs(5);
/// The largest capacity that the action queue keeps while it is empty.
const ACTIONS_CAPACITY_MAX: usize = 4;
