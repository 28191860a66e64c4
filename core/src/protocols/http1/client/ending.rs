//! Completion, errors and timeouts for the HTTP/1 client.

use super::{Action, Machine};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::protocols::http1::connection::{Activity, ReadState, Timer, WriteState};
use crate::protocols::http1::defect::{Cause, Defect};

impl Machine {
    /// Ends the exchange if the response is complete. The connection becomes idle if the request
    /// was fully sent and keep-alive applies. Otherwise it is closed.
    pub(super) fn end_exchange(&mut self) {
        let sent = self.conn.outbox.is_empty();
        match (&self.conn.read_state, self.conn.write_state) {
            (ReadState::Done, WriteState::Done) if !sent && !self.conn.eof => {}
            (ReadState::Done, WriteState::Done) if self.exchange.keep_alive && sent => {
                self.conn.read_state = ReadState::Idle;
                self.conn.write_state = WriteState::Idle;
                self.reused = true;
                self.conn.actions.push_back(Action::Idle);
                self.read();
            }
            (ReadState::Done, WriteState::Done) if sent => {
                self.conn.close_gracefully(Reason::Closed);
            }
            // Do not reuse the connection: if the server left the body unread, it would parse the
            // body as the next request. The exception is an NTLM or Negotiate challenge. That
            // connection belongs to one client, which must continue its authentication on it.
            (ReadState::Done, _) if self.request_outlives_response() => {
                self.exchange.keep_alive = self.exchange.is_body_rejected;
            }
            (ReadState::Done, _) => self.conn.close(Reason::Closed),
            (ReadState::RawDone, WriteState::RawDone) if sent => self.conn.close(Reason::Closed),
            _ => {}
        }
    }

    /// Fails the exchange and closes the connection.
    pub(super) fn fail(&mut self, reason: Reason) {
        self.fail_as(
            reason,
            self.exchange.has_sent_request_bytes || self.exchange.has_response_bytes,
        );
    }

    /// Handles an `Abort` input by canceling the current request.
    ///
    /// A fully sent request body may still be in kernel buffers if the server is busy, and a TCP
    /// reset would destroy it. In that case the last chunk is flushed and the connection is closed
    /// with FIN.
    pub(super) fn abort(&mut self) {
        let uploaded = self.exchange.has_body && self.exchange.has_sent_request_bytes;
        let whole = self.conn.write_state == WriteState::Done && self.conn.unreported_bytes == 0;
        if !(uploaded && whole && self.is_awaiting_head()) {
            self.conn.close(Reason::Canceled);
        } else if self.conn.outbox.is_empty() {
            self.conn.close_gracefully(Reason::Canceled);
        } else {
            self.conn.read_state = ReadState::Done;
            self.exchange.keep_alive = false;
        }
    }

    /// Fails the exchange because the response is invalid.
    pub(super) fn reject_response(&mut self, defect: Defect) {
        self.defect = Some(Box::new(defect));
        self.fail(Reason::BadResponse);
    }

    /// Handles an unexpected end of the connection. If the connection was reused and no response
    /// byte arrived, the server is assumed to have closed it before it saw the request (RFC 9112,
    /// section 9.3.1).
    pub(super) fn close_lost(&mut self) {
        let started = self.exchange.has_response_bytes
            || self.exchange.has_sent_request_bytes && !self.reused;
        self.defect =
            self.truncation_cause().filter(|_| started).map(Defect::for_response).map(Box::new);
        self.fail_as(Reason::ConnectionLost, started);
    }

    /// Returns which part of the response is missing when the connection ends.
    fn truncation_cause(&self) -> Option<Cause> {
        match self.conn.read_state {
            ReadState::Head(_) if self.conn.input.is_empty() => Some(Cause::Silence),
            ReadState::Head(_) => Some(Cause::ShortHead),
            ReadState::Body(_) => Some(Cause::ShortBody),
            ReadState::Idle
            | ReadState::Done
            | ReadState::Raw
            | ReadState::RawDone
            | ReadState::UpgradePending
            | ReadState::Discard
            | ReadState::Closed => None,
        }
    }

    /// Handles an expired timer.
    pub(super) fn on_timeout(&mut self, timer: Timer) {
        match timer {
            Timer::Head => self.fail(Reason::UpstreamTimeout),
            Timer::Body => self.fail(Reason::BodyTimeout),
            Timer::Write => self.fail(Reason::WriteTimeout),
            Timer::Linger => self.fail(Reason::Closed),
            Timer::HalfClose => {}
        }
    }

    /// Starts, restarts or stops the timers.
    pub(super) fn set_timers(&mut self, moved: Activity) {
        let conn = &mut self.conn;
        if conn.is_closed() {
            return;
        }
        let out = moved == Activity::Sent;
        let write = !conn.outbox.is_empty();
        conn.update_timer(Timer::Write, write, out, conn.limits.write_timeout);
        let response = matches!(conn.read_state, ReadState::Head(_)) && !write;
        conn.update_timer(Timer::Head, response, out, conn.limits.response_timeout);
        let rest =
            matches!((&conn.read_state, conn.write_state), (ReadState::Done, WriteState::Body(_)));
        conn.update_timer(Timer::Linger, rest && !write, out, conn.limits.stall_timeout);
        let body = conn.wants_body();
        // A server that is reading the request is not idle, even if it has nothing to send.
        conn.update_timer(
            Timer::Body,
            body,
            out || moved == Activity::Received,
            conn.limits.stall_timeout,
        );
    }

    fn fail_as(&mut self, reason: Reason, started: bool) {
        match self.conn.read_state {
            ReadState::Head(_) | ReadState::Body(_) | ReadState::Raw | ReadState::RawDone => {
                self.conn.actions.push_back(Action::Failed { reason, started });
            }
            ReadState::Idle
            | ReadState::Done
            | ReadState::UpgradePending
            | ReadState::Discard
            | ReadState::Closed => {}
        }
        self.conn.close(reason);
    }
}
