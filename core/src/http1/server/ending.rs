//! How exchanges and connections end, in good time or by the clock.
//!
//! From the mildest to the hardest: [`finish`](Machine::finish) says all and lets the client hear
//! it, [`refuse`](Machine::refuse) still answers, [`abort`](Machine::abort) shows that a response
//! was cut, and [`Connection::close`](crate::http1::connection::Connection::close) ends the
//! connection at once. [`cancel`](Machine::cancel) only tells the parent.

use super::{Action, Life, Machine};
use crate::http1::body::Encoder;
use crate::http1::connection::{Moved, Reading, Timer, Writing};
use crate::limits::Limits;
use crate::outbox::Outbox;
use crate::reason::Reason;
use core::time::Duration;
use http::Method;

impl Machine {
    /// If all of an exchange is sent, says so; true if another may begin.
    pub(super) fn end_exchange(&mut self) -> bool {
        if self.conn.writing != Writing::Done || !self.conn.outbox.is_empty() {
            return false;
        }
        self.conn.writing = Writing::Idle;
        if !matches!(self.conn.reading, Reading::Done) {
            return false;
        }
        self.conn.actions.push_back(Action::Finished);
        // The response did not say `Connection: close`, so the client may have sent another
        // request already: that one is answered.
        let asks = !matches!(&self.conn.input[..], [] | b"\r" | b"\r\n");
        if !self.exchange.persist || self.draining && !asks {
            self.finish(Reason::Closed);
            self.discard_input();
            self.read();
            return false;
        }
        self.await_head();
        true
    }

    /// Nothing more will be said: FIN goes out behind what waits, and the connection lingers until
    /// the client has heard it.
    pub(super) fn finish(&mut self, reason: Reason) {
        match self.life {
            Life::Fresh | Life::Kept => {
                self.life = Life::Closing(reason);
                self.conn.actions.push_back(Action::Finish);
            }
            Life::Closing(_) => {}
        }
    }

    /// What the client sends cannot be taken: asks the parent for an answer, or cuts the one that
    /// has begun.
    pub(super) fn refuse(&mut self, reason: Reason) {
        match self.conn.writing {
            Writing::Idle | Writing::Awaiting => {
                if matches!(self.conn.reading, Reading::Head(_))
                    && self.conn.input.starts_with(b"HEAD ")
                {
                    // Its answer has no body, whatever is wrong with the rest.
                    self.exchange.method = Method::HEAD;
                }
                self.exchange.persist = false;
                self.conn.writing = Writing::Awaiting;
                self.conn.timers.clear(Timer::Head);
                self.discard_input();
                self.conn.actions.push_back(Action::Malformed(reason));
            }
            Writing::Body(_) | Writing::Done | Writing::Raw | Writing::RawDone => {
                self.cancel(reason);
                self.abort(reason);
            }
        }
    }

    /// Breaks the response off, so that it does not look complete. A FIN behind a body with a
    /// length or in chunks shows that it was cut, and what waits still goes out; behind any other
    /// it would not, and the connection is closed.
    pub(super) fn abort(&mut self, reason: Reason) {
        match self.conn.writing {
            Writing::Body(Encoder::Length { .. } | Encoder::Chunked { .. }) => {
                self.conn.writing = Writing::Done;
                self.discard_input();
                self.finish(reason);
            }
            Writing::Idle
            | Writing::Awaiting
            | Writing::Body(Encoder::Nothing | Encoder::Empty | Encoder::UntilClose)
            | Writing::Done
            | Writing::Raw
            | Writing::RawDone => self.conn.close(reason),
        }
    }

    /// Tells the parent that the exchange under way, if any, has no end. A client that is gone has
    /// given its request up, whatever became of the connection.
    pub(super) fn cancel(&mut self, reason: Reason) {
        if self.conn.writing != Writing::Idle {
            let gone = reason == Reason::ConnectionLost;
            let told = if gone { Reason::Canceled } else { reason };
            self.conn.actions.push_back(Action::Canceled(told));
        }
    }

    /// The connection is broken, or might as well be.
    pub(super) fn lose(&mut self) {
        self.cancel(Reason::ConnectionLost);
        self.conn.close(Reason::ConnectionLost);
    }

    /// The client sent FIN and, as far as one can tell, has given its request up. The response
    /// before this one still reaches it.
    pub(super) fn client_left(&mut self) {
        self.cancel(Reason::ConnectionLost);
        if self.conn.writing == Writing::Awaiting {
            // What waits are interim responses, which nobody reads any more.
            self.conn.outbox = Outbox::new();
            self.conn.close_by_fin(Reason::ConnectionLost);
        } else {
            self.abort(Reason::ConnectionLost);
        }
    }

    /// Waits for a client to hear that all is said: while it still sends it may not read, and would
    /// lose the answer to a reset.
    fn linger(&mut self, moved: Moved) {
        let (now, limits) = (self.conn.clock.now(), &self.conn.limits);
        let last = *self.discard_until.get_or_insert(now + limits.discard_timeout);
        if moved == Moved::In || self.conn.timers.get(Timer::Linger).is_none() {
            let pause =
                if self.is_early && !self.draining { limits.body_timeout } else { Duration::ZERO };
            self.conn.timers.set(Timer::Linger, last.min(now + limits.linger_timeout.max(pause)));
        }
    }

    /// Closes if all is said and sent, and the client has heard it.
    pub(super) fn check_closing(&mut self, moved: Moved) {
        if !self.conn.outbox.is_empty() {
            return;
        }
        match (self.life, &self.conn.reading, self.conn.writing) {
            (Life::Closing(reason), Reading::Discard, Writing::Idle) if self.conn.eof => {
                self.conn.close(reason);
            }
            (Life::Closing(_), Reading::Discard, Writing::Idle) => self.linger(moved),
            (_, Reading::RawDone, Writing::RawDone) => self.conn.close(Reason::Closed),
            _ => {}
        }
    }

    /// Finishes what is under way and begins nothing.
    pub(super) fn drain(&mut self) {
        self.draining = true;
        let soon = self.conn.clock.now() + self.conn.limits.linger_timeout;
        match (&self.conn.reading, self.life) {
            // A client that has just connected is about to send a request, and may not send it
            // again elsewhere if the connection closes.
            (Reading::Head(start), Life::Fresh) if !start.begun => {
                let at = self.conn.timers.get(Timer::Head).unwrap_or(soon).min(soon);
                self.conn.timers.set(Timer::Head, at);
            }
            (Reading::Head(start), Life::Kept) if !start.begun => {
                self.conn.timers.clear(Timer::Head);
                self.discard_input();
                self.finish(Reason::Closed);
            }
            (_, Life::Closing(_)) if self.conn.timers.get(Timer::Linger) > Some(soon) => {
                self.conn.timers.set(Timer::Linger, soon);
            }
            _ => {}
        }
    }

    /// A timer has run out.
    pub(super) fn fire(&mut self, timer: Timer) {
        match (timer, &self.conn.reading, self.life) {
            (Timer::Head, Reading::Head(start), _) if start.begun => {
                self.refuse(Reason::HeadTimeout);
            }
            (Timer::Head, _, _) if self.draining => self.conn.close_by_fin(Reason::Draining),
            (Timer::Head, _, Life::Fresh) => self.conn.close_by_fin(Reason::HeadTimeout),
            (Timer::Head, _, _) => self.conn.close_by_fin(Reason::IdleTimeout),
            (Timer::Body, _, _) => self.refuse(Reason::BodyTimeout),
            (Timer::Write, _, _) => {
                self.cancel(Reason::WriteTimeout);
                self.conn.close(Reason::WriteTimeout);
            }
            (Timer::HalfClose, _, _) => self.client_left(),
            (Timer::Linger, _, Life::Closing(reason)) => self.conn.close(reason),
            (Timer::Linger, _, _) => self.conn.close(Reason::Closed),
        }
    }

    /// Sets or clears the timers that depend on what is waited for.
    pub(super) fn set_timers(&mut self, moved: Moved) {
        if self.conn.is_closed() {
            return;
        }
        let patience = self.patience();
        let conn = &mut self.conn;
        conn.time(Timer::Body, conn.wants_body(), moved == Moved::In, patience);
        let write = !conn.outbox.is_empty();
        conn.time(Timer::Write, write, moved == Moved::Out, conn.limits.write_timeout);
        // Once the response is complete there is nothing to cancel. While some of it waits, the client
        // is there, or it would have reset the connection: how long it may take to read is for the
        // time-out of writing to say.
        let open = matches!(conn.writing, Writing::Awaiting | Writing::Body(_));
        let half = conn.eof && open && !write;
        let any = matches!(moved, Moved::Out | Moved::Said);
        conn.time(Timer::HalfClose, half, any, conn.limits.half_close_timeout);
    }

    /// How long a body may take to go on. A client that waits for a 100 also has the time that the
    /// service has to answer; that may be without a bound, so `idle_timeout` bounds it here.
    fn patience(&self) -> Duration {
        let Limits { body_timeout, response_timeout, idle_timeout, .. } = *self.conn.limits;
        let continued_in =
            if self.exchange.expects { response_timeout.min(idle_timeout) } else { Duration::ZERO };
        body_timeout.saturating_add(continued_in)
    }
}
