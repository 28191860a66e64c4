//! Completion, errors and timeouts for the HTTP/1 client.

use super::{Action, Machine};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::protocols::http1::connection::{Activity, Reading, Timer, Writing};
use crate::protocols::http1::defect::{Cause, Defect};

impl Machine {
    /// Ends the exchange if the response is complete. The connection becomes idle if the request
    /// was fully sent and keep-alive applies. Otherwise it is closed.
    pub(super) fn end_exchange(&mut self) {
        let sent = self.conn.outbox.is_empty();
        match (&self.conn.reading, self.conn.writing) {
            (Reading::Done, Writing::Done) if !sent && !self.conn.eof => {}
            (Reading::Done, Writing::Done) if self.exchange.persist && sent => {
                self.conn.reading = Reading::Idle;
                self.conn.writing = Writing::Idle;
                self.reused = true;
                self.conn.actions.push_back(Action::Idle);
                self.read();
            }
            (Reading::Done, Writing::Done) if sent => self.conn.close_by_fin(Reason::Closed),
            // Do not reuse the connection: if the server left the body unread, it would parse the
            // body as the next request. The exception is an NTLM or Negotiate challenge. That
            // connection belongs to one client, which must continue its authentication on it.
            (Reading::Done, _) if self.request_outlives_response() => {
                self.exchange.persist = self.exchange.refused;
            }
            (Reading::Done, _) => self.conn.close(Reason::Closed),
            (Reading::RawDone, Writing::RawDone) if sent => self.conn.close(Reason::Closed),
            _ => {}
        }
    }

    /// Fails the exchange and closes the connection.
    pub(super) fn fail(&mut self, reason: Reason) {
        self.fail_as(reason, self.exchange.sent || self.exchange.answered);
    }

    /// Handles an `Abort` input by canceling the current request.
    ///
    /// A fully sent request body may still be in kernel buffers if the server is busy, and a TCP
    /// reset would destroy it. In that case the last chunk is flushed and the connection is closed
    /// with FIN.
    pub(super) fn abort(&mut self) {
        let uploaded = self.exchange.has_body && self.exchange.sent;
        let whole = self.conn.writing == Writing::Done && self.conn.unreported == 0;
        if !(uploaded && whole && self.is_awaiting_head()) {
            self.conn.close(Reason::Canceled);
        } else if self.conn.outbox.is_empty() {
            self.conn.close_by_fin(Reason::Canceled);
        } else {
            self.conn.reading = Reading::Done;
            self.exchange.persist = false;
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
        let started = self.exchange.answered || self.exchange.sent && !self.reused;
        self.defect =
            self.truncation_cause().filter(|_| started).map(Defect::for_response).map(Box::new);
        self.fail_as(Reason::ConnectionLost, started);
    }

    /// Returns which part of the response is missing when the connection ends.
    fn truncation_cause(&self) -> Option<Cause> {
        match self.conn.reading {
            Reading::Head(_) if self.conn.input.is_empty() => Some(Cause::Silence),
            Reading::Head(_) => Some(Cause::ShortHead),
            Reading::Body(_) => Some(Cause::ShortBody),
            Reading::Idle
            | Reading::Done
            | Reading::Raw
            | Reading::RawDone
            | Reading::Offer
            | Reading::Discard
            | Reading::Closed => None,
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
        let out = moved == Activity::Out;
        let write = !conn.outbox.is_empty();
        conn.time(Timer::Write, write, out, conn.limits.write_timeout);
        let response = matches!(conn.reading, Reading::Head(_)) && !write;
        conn.time(Timer::Head, response, out, conn.limits.response_timeout);
        let rest = matches!((&conn.reading, conn.writing), (Reading::Done, Writing::Body(_)));
        conn.time(Timer::Linger, rest && !write, out, conn.limits.stall_timeout);
        let body = conn.wants_body();
        // A server that is reading the request is not idle, even if it has nothing to send.
        conn.time(Timer::Body, body, out || moved == Activity::In, conn.limits.stall_timeout);
    }

    fn fail_as(&mut self, reason: Reason, started: bool) {
        match self.conn.reading {
            Reading::Head(_) | Reading::Body(_) | Reading::Raw | Reading::RawDone => {
                self.conn.actions.push_back(Action::Failed { reason, started });
            }
            Reading::Idle | Reading::Done | Reading::Offer | Reading::Discard | Reading::Closed => {
            }
        }
        self.conn.close(reason);
    }
}
