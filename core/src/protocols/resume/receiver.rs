//! The inbound direction of a resumable connection: acknowledgments and the receive window.

use super::WINDOW_MIN_BYTES;
use super::buffer_limit::MemoryReservation;
use super::record::{self, ACK, CREDIT};
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use bytes::BytesMut;
use core::time::Duration;

/// Grants the peer only as much credit as this end can buffer. The call is therefore always read,
/// and a stalled socket never delays the acknowledgments of the opposite direction.
#[derive(Debug)]
pub(super) struct Receiver {
    /// The number of bytes received, plus one for the FIN, modulo 2^32.
    position: u32,
    has_ended: bool,
    /// The number of bytes that the peer may still send on the current call.
    credit: usize,
    /// The number of received bytes that the local socket has not accepted yet.
    unwritten_bytes: usize,
    /// The numbers of bytes received and written since the last acknowledgment.
    received_since_ack: usize,
    written_since_ack: usize,
    ack_at: Option<Instant>,
    /// The start of the current [`RATE_PERIOD`], and the bytes written in it and in the one before.
    write_rate: (Instant, usize, usize),
    reservation: MemoryReservation,
}

impl Receiver {
    pub(super) const fn new(now: Instant, reservation: MemoryReservation) -> Self {
        Self {
            position: 0,
            has_ended: false,
            credit: WINDOW_MIN_BYTES,
            unwritten_bytes: 0,
            received_since_ack: 0,
            written_since_ack: 0,
            ack_at: None,
            write_rate: (now, 0, 0),
            reservation,
        }
    }

    /// Withdraws the credit of a call that has ended.
    pub(super) fn withdraw_credit(&mut self) {
        self.credit = 0;
        self.written_since_ack = 0;
        self.reservation.set_buffer_size(self.unwritten_bytes);
    }

    pub(super) fn on_data(&mut self, now: Instant, count: usize) -> Result<(), Reason> {
        self.advance(count)?;
        self.credit = self.credit.checked_sub(count).ok_or(Reason::FlowControl)?;
        self.unwritten_bytes += count;
        self.received_since_ack += count;
        self.schedule_ack(now, self.received_since_ack >= WINDOW_MIN_BYTES / 2);
        Ok(())
    }

    pub(super) fn on_fin(&mut self, now: Instant) -> Result<(), Reason> {
        self.advance(1)?;
        self.has_ended = true;
        self.schedule_ack(now, true);
        Ok(())
    }

    pub(super) fn on_credit_released(&mut self, count: usize) -> Result<(), Reason> {
        self.credit = self.credit.checked_sub(count).ok_or(Reason::FlowControl)?;
        self.reservation.set_buffer_size(self.credit + self.unwritten_bytes);
        Ok(())
    }

    pub(super) fn on_written(&mut self, now: Instant, count: usize) {
        self.unwritten_bytes = self.unwritten_bytes.saturating_sub(count);
        self.written_since_ack = self.written_since_ack.saturating_add(count);
        let window = self.target_window(now);
        self.write_rate.1 = self.write_rate.1.saturating_add(count);
        self.schedule_ack(now, self.written_since_ack >= window / 4 || self.credit < window / 2);
    }

    /// Schedules an acknowledgment.
    pub(super) fn schedule_ack(&mut self, now: Instant, is_urgent: bool) {
        let at = if is_urgent { now } else { now + ACK_DELAY };
        self.ack_at = Some(self.ack_at.map_or(at, |earlier| earlier.min(at)));
    }

    /// Appends an acknowledgment, and any new credit.
    pub(super) fn write_ack_and_credit(&mut self, now: Instant, out: &mut BytesMut) {
        record::put_header(out, ACK, self.position);
        // A window shrinks gradually, so that the peer sees a slow socket make progress.
        let free = self.target_window(now).saturating_sub(self.credit + self.unwritten_bytes);
        let more = free.max(self.written_since_ack / 2);
        if more > 0 && !self.has_ended {
            record::put_header(out, CREDIT, record::count_to_value(more));
            self.credit += more;
        }
        self.reservation.set_buffer_size(self.credit + self.unwritten_bytes);
        self.received_since_ack = 0;
        self.written_since_ack = 0;
        self.ack_at = None;
    }

    pub(super) const fn ack_at(&self) -> Option<Instant> {
        self.ack_at
    }

    pub(super) const fn has_ended(&self) -> bool {
        self.has_ended
    }

    fn advance(&mut self, count: usize) -> Result<(), Reason> {
        self.position = self.position.wrapping_add(record::count_to_value(count));
        if self.has_ended { Err(Reason::ProtocolError) } else { Ok(()) }
    }

    /// Returns about what the local socket accepts in a second. A window that limits the peer
    /// quadruples with each round trip, which outpaces TCP's slow start.
    fn target_window(&mut self, now: Instant) -> usize {
        let age = now.since(self.write_rate.0);
        if age >= RATE_PERIOD {
            self.write_rate = (now, 0, if age < RATE_PERIOD * 4 { self.write_rate.1 } else { 0 });
        }
        self.write_rate
            .1
            .max(self.write_rate.2)
            .saturating_mul(4)
            .clamp(WINDOW_MIN_BYTES, self.reservation.buffer_size_limit())
    }
}

/// How long an acknowledgment waits for data with which it can share a packet.
const ACK_DELAY: Duration = Duration::from_millis(200);
/// The period over which the rate of the local socket is measured.
const RATE_PERIOD: Duration = Duration::from_millis(250);
