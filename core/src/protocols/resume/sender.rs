//! The outbound direction of a resumable connection, with its replay buffer.

use super::WINDOW_MIN_BYTES;
use super::buffer_limit::MemoryReservation;
use super::record::{self, DATA, FIN, HEADER_BYTES, RELEASE, RESET};
use crate::basics::outbox::Outbox;
use crate::basics::reason::Reason;
use crate::basics::varint::to_usize;
use bytes::{Buf as _, BytesMut};

/// Keeps the local socket's bytes until the peer has acknowledged them.
#[derive(Debug)]
pub(super) struct Sender {
    /// The peer's latest acknowledgment, which is the position of the first buffered byte.
    acknowledged_position: u32,
    in_flight: Outbox,
    unsent: Outbox,
    fin: SignalState,
    reset: SignalState,
    /// The number of bytes that the peer accepts, or `None` until it has stated its position on the
    /// current call.
    credit: Option<usize>,
    /// The number of bytes that the local socket may still supply.
    read_credit: usize,
    reservation: MemoryReservation,
}

/// The state of a FIN or RESET.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum SignalState {
    None,
    Queued,
    Sent,
    Acknowledged,
}

impl Sender {
    pub(super) fn new(reservation: MemoryReservation) -> Self {
        Self {
            acknowledged_position: 0,
            in_flight: Outbox::new(),
            unsent: Outbox::new(),
            fin: SignalState::None,
            reset: SignalState::None,
            credit: Some(WINDOW_MIN_BYTES),
            read_credit: 0,
            reservation,
        }
    }

    pub(super) fn push(&mut self, bytes: BytesMut, end: bool) {
        self.read_credit = self.read_credit.saturating_sub(bytes.len());
        if !bytes.is_empty() {
            self.unsent.push(bytes);
        }
        if end {
            self.fin = SignalState::Queued;
            self.read_credit = 0;
        }
    }

    pub(super) const fn reset(&mut self) {
        self.reset = SignalState::Queued;
    }

    /// Stops sending until the first acknowledgment on a new call.
    pub(super) const fn pause_until_ack(&mut self) {
        self.credit = None;
    }

    pub(super) fn on_ack(&mut self, position: u32) -> Result<(), Reason> {
        let count = to_usize(position.wrapping_sub(self.acknowledged_position).into());
        match count.saturating_sub(self.in_flight.len()) {
            0 => {}
            1 if self.fin == SignalState::Sent => self.fin = SignalState::Acknowledged,
            _ => return Err(Reason::ProtocolError),
        }
        self.in_flight.advance(count.min(self.in_flight.len()));
        self.acknowledged_position = position;
        if self.credit.is_none() {
            self.credit = Some(0);
            self.requeue_unacknowledged();
        }
        Ok(())
    }

    pub(super) fn on_credit(&mut self, count: usize) -> Result<(), Reason> {
        self.credit = Some(self.credit.ok_or(Reason::ProtocolError)?.saturating_add(count));
        Ok(())
    }

    /// Returns how many more bytes the local socket may supply. Little waits unsent, so the
    /// backpressure of the call reaches the socket.
    pub(super) fn grant_read_credit(&mut self) -> usize {
        let waiting = self.unsent.len() + self.read_credit;
        let capacity = self
            .reservation
            .buffer_size_limit()
            .saturating_sub(self.in_flight.len())
            .min(WINDOW_MIN_BYTES);
        let is_open = !self.has_ended() && !self.is_reset();
        let more = if is_open { capacity.saturating_sub(waiting) } else { 0 };
        self.read_credit += more;
        self.reservation.set_buffer_size(self.in_flight.len() + waiting + more);
        more
    }

    /// Appends the next record, with at most `most` bytes of payload.
    pub(super) fn write_next_record(&mut self, out: &mut BytesMut, most: usize) {
        debug_assert!(self.has_record_to_send() && most > 0, "the record would be empty");
        let credit = self.credit.unwrap_or_default();
        if let Some(bytes) = self.unsent.take_up_to(credit.min(most)) {
            self.credit = Some(credit - bytes.len());
            out.reserve(HEADER_BYTES + bytes.len());
            record::put_header(out, DATA, record::count_to_value(bytes.len()));
            out.extend_from_slice(&bytes);
            self.in_flight.push(bytes);
            if self.unsent.is_empty() {
                self.unsent.clear();
            }
        } else if self.fin == SignalState::Queued {
            self.fin = SignalState::Sent;
            record::put_header(out, FIN, 0);
        } else {
            self.reset = SignalState::Sent;
            record::put_header(out, RESET, 0);
        }
    }

    /// Gives back the credit that an idle direction does not need, for the peer's other connections.
    pub(super) fn release_credit(&mut self, out: &mut BytesMut) {
        if let Some(credit) = self.credit.filter(|credit| *credit > WINDOW_MIN_BYTES)
            && self.unsent.is_empty()
        {
            record::put_header(out, RELEASE, record::count_to_value(credit - WINDOW_MIN_BYTES));
            self.credit = Some(WINDOW_MIN_BYTES);
        }
    }

    /// Returns whether [`write_next_record`](Self::write_next_record) has a record.
    pub(super) fn has_record_to_send(&self) -> bool {
        let has_signal = self.fin == SignalState::Queued || self.reset == SignalState::Queued;
        self.credit
            .is_some_and(|credit| if self.unsent.is_empty() { has_signal } else { credit > 0 })
    }

    /// Returns whether data waits only because the peer's socket accepts no more.
    pub(super) fn is_blocked(&self) -> bool {
        self.credit == Some(0) && !self.unsent.is_empty() && self.in_flight.is_empty()
    }

    /// Returns whether data awaits its acknowledgment.
    pub(super) fn awaits_ack(&self) -> bool {
        !self.in_flight.is_empty()
    }

    /// Returns whether the peer has acknowledged all data so far.
    pub(super) fn is_all_data_acknowledged(&self) -> bool {
        self.in_flight.is_empty() && self.unsent.is_empty()
    }

    pub(super) fn unacknowledged_bytes(&self) -> usize {
        self.in_flight.len() + self.unsent.len()
    }

    pub(super) fn has_ended(&self) -> bool {
        self.fin != SignalState::None
    }

    pub(super) fn is_reset(&self) -> bool {
        self.reset != SignalState::None
    }

    pub(super) fn is_complete(&self) -> bool {
        self.fin == SignalState::Acknowledged
    }

    /// Queues everything that was lost with the previous call again.
    fn requeue_unacknowledged(&mut self) {
        self.in_flight.append(&mut self.unsent);
        self.unsent = core::mem::take(&mut self.in_flight);
        for signal in [&mut self.fin, &mut self.reset] {
            if *signal == SignalState::Sent {
                *signal = SignalState::Queued;
            }
        }
    }
}
