//! Completion, errors and timeouts for the HTTP/1 server.
//!
//! These are the ways to end a connection, from the most to the least graceful:
//!
//! - [`start_graceful_close`](Machine::start_graceful_close) flushes the response, sends FIN and
//!   lingers.
//! - [`reject`](Machine::reject) asks the parent for an error response first.
//! - [`abort`](Machine::abort) truncates the response in a way that the client can detect.
//! - [`Connection::close`](crate::http1::connection::Connection::close) closes immediately.
//!
//! [`cancel`](Machine::cancel) only notifies the parent.

use super::{Action, Lifecycle, Machine};
use crate::basics::limits::Limits;
use crate::basics::outbox::Outbox;
use crate::basics::reason::Reason;
use crate::protocols::http1::body::Encoder;
use crate::protocols::http1::connection::{Activity, ReadState, Timer, WriteState};
use core::time::Duration;
use http::Method;

impl Machine {
    /// Emits `Finished` if the request is complete and the response is fully sent. Returns whether
    /// the next request can start.
    pub(super) fn end_exchange(&mut self) -> bool {
        if self.conn.write_state != WriteState::Done || self.is_duplex() {
            return false;
        }
        if matches!(self.conn.read_state, ReadState::Body(_)) {
            // The request outlived its response, but the client or the parent has given it up.
            self.end_response();
        }
        if !self.conn.outbox.is_empty() {
            return false;
        }
        self.conn.write_state = WriteState::Idle;
        if !matches!(self.conn.read_state, ReadState::Done) {
            return false;
        }
        self.conn.actions.push_back(Action::Finished);
        // If the response had no `Connection: close`, the client may already have sent another
        // request. Serve that request even while draining.
        let has_next_request = !matches!(&self.conn.input[..], [] | b"\r" | b"\r\n");
        if !self.exchange.keep_alive || self.draining && !has_next_request {
            self.start_graceful_close(Reason::Closed);
            self.discard_input();
            self.read();
            return false;
        }
        self.await_head();
        true
    }

    /// Starts a graceful close: FIN follows the queued data, and the connection lingers so that the
    /// client can read the response.
    pub(super) fn start_graceful_close(&mut self, reason: Reason) {
        match self.lifecycle {
            Lifecycle::New | Lifecycle::Reused => {
                self.lifecycle = Lifecycle::Closing(reason);
                self.conn.actions.push_back(Action::Finish);
            }
            Lifecycle::Closing(_) => {}
        }
    }

    /// Rejects the client's request. Emits `Malformed` to request an error response from the owner
    /// of this state machine, or aborts the response if it has already started.
    pub(super) fn reject(&mut self, reason: Reason) {
        match self.conn.write_state {
            WriteState::Idle | WriteState::Awaiting => {
                if matches!(self.conn.read_state, ReadState::Head(_))
                    && self.conn.input.starts_with(b"HEAD ")
                {
                    // A response to HEAD has no body, even if the rest of the request is malformed.
                    self.exchange.method = Method::HEAD;
                }
                self.exchange.keep_alive = false;
                self.conn.write_state = WriteState::Awaiting;
                self.conn.timers.clear(Timer::Head);
                self.discard_input();
                self.conn.actions.push_back(Action::Malformed(reason));
            }
            WriteState::Body(_) | WriteState::Done | WriteState::Raw | WriteState::RawDone => {
                self.cancel(reason);
                self.abort(reason);
            }
        }
    }

    /// Aborts the response so that it does not appear complete. With a fixed-length or chunked
    /// body, an early FIN reveals the truncation, so queued data is still sent. In all other cases
    /// the connection is closed immediately.
    pub(super) fn abort(&mut self, reason: Reason) {
        match self.conn.write_state {
            WriteState::Body(Encoder::Length { .. } | Encoder::Chunked { .. }) => {
                self.conn.write_state = WriteState::Done;
                self.discard_input();
                self.start_graceful_close(reason);
            }
            WriteState::Idle
            | WriteState::Awaiting
            | WriteState::Body(Encoder::NoBody | Encoder::Empty | Encoder::UntilClose)
            | WriteState::Done
            | WriteState::Raw
            | WriteState::RawDone => self.conn.close(reason),
        }
    }

    /// Emits `Canceled` for the request in progress, if any. If the connection was lost, the
    /// reported reason is `Reason::Canceled`, because the client has abandoned its request.
    pub(super) fn cancel(&mut self, reason: Reason) {
        if self.conn.write_state != WriteState::Idle {
            let gone = reason == Reason::ConnectionLost;
            let reported = if gone { Reason::Canceled } else { reason };
            self.conn.actions.push_back(Action::Canceled(reported));
        }
    }

    /// Cancels the exchange and closes a connection that has failed or is unusable.
    pub(super) fn close_lost(&mut self) {
        self.cancel(Reason::ConnectionLost);
        self.conn.close(Reason::ConnectionLost);
    }

    /// Cancels the request of a client that sent FIN and appears to have abandoned that request.
    /// The response to the previous request still reaches the client.
    pub(super) fn on_client_abandoned(&mut self) {
        self.cancel(Reason::ConnectionLost);
        if self.conn.write_state == WriteState::Awaiting {
            // The outbox holds only interim responses, which the client will not read.
            self.conn.outbox = Outbox::new();
            self.conn.close_gracefully(Reason::ConnectionLost);
        } else {
            self.abort(Reason::ConnectionLost);
        }
    }

    /// Starts or extends the lingering close, which discards input for a while before closing.
    /// Closing while the client is still sending would cause a TCP reset, which could destroy the
    /// response before the client reads it.
    fn linger(&mut self, moved: Activity) {
        let now = self.conn.clock.now();
        let limits = &self.conn.limits;
        let last = *self.discard_until.get_or_insert(now + limits.discard_timeout);
        if moved == Activity::Received || self.conn.timers.get(Timer::Linger).is_none() {
            let pause = if self.has_responded_early && !self.draining {
                limits.body_timeout
            } else {
                Duration::ZERO
            };
            self.conn.timers.set(Timer::Linger, last.min(now + limits.linger_timeout.max(pause)));
        }
    }

    /// Closes a closing connection once all output is sent and the client has sent FIN. Until that
    /// FIN arrives, keeps discarding input (lingering close).
    pub(super) fn continue_closing(&mut self, moved: Activity) {
        if !self.conn.outbox.is_empty() {
            return;
        }
        match (self.lifecycle, &self.conn.read_state, self.conn.write_state) {
            (Lifecycle::Closing(reason), ReadState::Discard, WriteState::Idle) if self.conn.eof => {
                self.conn.close(reason);
            }
            (Lifecycle::Closing(_), ReadState::Discard, WriteState::Idle) => self.linger(moved),
            (_, ReadState::RawDone, WriteState::RawDone) => self.conn.close(Reason::Closed),
            _ => {}
        }
    }

    /// Starts draining: completes the current exchange and then closes the connection.
    pub(super) fn drain(&mut self) {
        self.draining = true;
        let soon = self.conn.clock.now() + self.conn.limits.linger_timeout;
        match (&self.conn.read_state, self.lifecycle) {
            // Wait briefly for the first request. A client that has just connected is about to send
            // one, and might not retry it elsewhere if the connection closes.
            (ReadState::Head(start), Lifecycle::New) if !start.has_started => {
                let at = self.conn.timers.get(Timer::Head).unwrap_or(soon).min(soon);
                self.conn.timers.set(Timer::Head, at);
            }
            (ReadState::Head(start), Lifecycle::Reused) if !start.has_started => {
                self.conn.timers.clear(Timer::Head);
                self.discard_input();
                self.start_graceful_close(Reason::Closed);
            }
            (_, Lifecycle::Closing(_)) if self.conn.timers.get(Timer::Linger) > Some(soon) => {
                self.conn.timers.set(Timer::Linger, soon);
            }
            _ => {}
        }
    }

    /// Handles an expired timer.
    pub(super) fn on_timeout(&mut self, timer: Timer) {
        match (timer, &self.conn.read_state, self.lifecycle) {
            (Timer::Head, ReadState::Head(start), _) if start.has_started => {
                self.reject(Reason::HeadTimeout);
            }
            (Timer::Head, _, _) if self.draining => self.conn.close_gracefully(Reason::Draining),
            (Timer::Head, _, Lifecycle::New) => self.conn.close_gracefully(Reason::HeadTimeout),
            (Timer::Head, _, _) => self.conn.close_gracefully(Reason::IdleTimeout),
            (Timer::Body, _, _) => self.reject(Reason::BodyTimeout),
            (Timer::Write, _, _) => {
                self.cancel(Reason::WriteTimeout);
                self.conn.close(Reason::WriteTimeout);
            }
            (Timer::HalfClose, _, _) => self.on_client_abandoned(),
            (Timer::Linger, _, Lifecycle::Closing(reason)) => self.conn.close(reason),
            (Timer::Linger, _, _) => self.conn.close(Reason::Closed),
        }
    }

    /// Starts, restarts or stops the body, write and half-close timers.
    pub(super) fn set_timers(&mut self, moved: Activity) {
        if self.conn.is_closed() {
            return;
        }
        let read_timeout = self.read_timeout();
        let conn = &mut self.conn;
        // A client that is reading the response body is not idle, even if it has nothing to send.
        let listens = moved == Activity::Sent && matches!(conn.write_state, WriteState::Body(_));
        conn.update_timer(
            Timer::Body,
            conn.wants_body(),
            listens || moved == Activity::Received,
            read_timeout,
        );
        let write = !conn.outbox.is_empty();
        conn.update_timer(Timer::Write, write, moved == Activity::Sent, conn.limits.write_timeout);
        // The half-close timer detects a client that has disappeared after sending FIN. It is not
        // needed once the response is complete, because nothing is left to cancel. While data is
        // queued, the write timeout applies instead, and a client that is gone would reset the
        // connection.
        let open = matches!(conn.write_state, WriteState::Awaiting | WriteState::Body(_));
        let half = conn.eof && open && !write;
        let any = matches!(moved, Activity::Sent | Activity::Submitted);
        conn.update_timer(Timer::HalfClose, half, any, conn.limits.half_close_timeout);
    }

    /// Returns the maximum wait for more of the request body. If the client is waiting for `100
    /// Continue`, the service's response timeout is added. That addition is capped at
    /// `idle_timeout`, because the response timeout may be unlimited.
    fn read_timeout(&self) -> Duration {
        let Limits { body_timeout, response_timeout, idle_timeout, .. } = *self.conn.limits;
        let continued_in = if self.exchange.expects_continue {
            response_timeout.min(idle_timeout)
        } else {
            Duration::ZERO
        };
        body_timeout.saturating_add(continued_in)
    }
}
