//! The client side of one HTTP/1 connection.
//!
//! Exchanges follow one another; the next begins when the machine says [`Action::Idle`]. The
//! state table is in `spec/http.md`. Inputs that do not fit the state are ignored.

mod early_response;
mod ending;
mod reading;
mod writing;

use super::connection::{Connection, Moved, Reading};
use super::defect::Defect;
use crate::head::{Fields, RequestHead, ResponseHead};
use crate::http1::framing::Body;
use crate::limits::Limits;
use crate::outbox::{Outbox, unpin};
use crate::prefetch::Prefetch;
use crate::reason::Reason;
use crate::time::Instant;
use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::BytesMut;
use early_response::HeldEnd;
use http::Method;

/// What the client machine is told.
#[derive(Debug)]
pub enum Input {
    /// Bytes from the server.
    Received(BytesMut),
    /// The server's FIN.
    Eof,
    /// The socket broke.
    Lost,
    /// The socket took so many bytes of the outbox.
    Sent(usize),
    /// Begin an exchange; only when [`Machine::is_idle`]. The machine adds what concerns this
    /// hop: framing fields where `Content-Length` does not say, `Connection` for an upgrade and for
    /// `TE`, an empty `Host` where there is none.
    Request {
        /// The head, without hop-by-hop fields but for `Upgrade`, and `TE` if it says `trailers`
        /// and no more.
        head: RequestHead,
        /// Whether no body follows. Never with an upgrade.
        end: bool,
        /// Whether `Upgrade` is asked for. Only with a `Content-Length` is there a body, which is
        /// said to its end before the 101.
        upgrade: bool,
    },
    /// Some of the request's body, or raw bytes after a 101, where `end` is our FIN.
    Data {
        /// The bytes.
        bytes: BytesMut,
        /// Whether these are the last.
        end: bool,
    },
    /// The trailer section, which ends the request.
    Trailers(Fields),
    /// Break off: what was begun must not look complete. Closes the connection, by a FIN behind a
    /// body that was all taken and is not answered.
    Abort,
    /// So many more bytes of the response's body (or raw bytes) are welcome; none are at first
    /// in each exchange.
    Credit(usize),
}

/// What the client machine asks for.
#[derive(PartialEq, Eq, Debug)]
pub enum Action {
    /// A response head, interim or final.
    Response {
        /// The head as it was sent.
        head: ResponseHead,
        /// Whether no body follows.
        end: bool,
    },
    /// Some of the response's body, within credit, or raw bytes after a 101, where `end` is FIN.
    Data {
        /// The bytes; empty only with `end`.
        bytes: BytesMut,
        /// Whether these are the last.
        end: bool,
    },
    /// The response's trailer section, which ends it.
    Trailers(Fields),
    /// So many bytes of the request's body have gone to the socket.
    Taken(usize),
    /// The exchange is over, both ways, and the connection may carry another.
    Idle,
    /// The exchange failed. `started` is false only if no byte of the request left the outbox or
    /// the connection was reused and closed without any byte of a response.
    Failed {
        /// Why.
        reason: Reason,
        /// Whether the service may have seen any of the request.
        started: bool,
    },
    /// Send FIN when the outbox is empty.
    Finish,
    /// The connection is over: drop it. The last action.
    Closed(Reason),
}

/// The client side of one HTTP/1 connection.
#[derive(Debug)]
pub struct Machine {
    conn: Connection<Action>,
    exchange: Exchange,
    /// Whether an exchange has ended well on this connection.
    reused: bool,
    /// What was wrong with the response.
    defect: Option<Box<Defect>>,
    held_end: Option<Box<HeldEnd>>,
}

/// What is known about the exchange under way.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
struct Exchange {
    method: Method,
    /// Whether any byte of the request may have left, and whether any of a response has come.
    sent: bool,
    answered: bool,
    /// Interim responses so far.
    interim: usize,
    /// The protocols that were offered.
    offered: Vec<Vec<u8>>,
    /// Whether the connection may carry another.
    persist: bool,
    /// Whether the request says `Expect: 100-continue` and no 100 has come. A server that answers
    /// without may take the body for the next request (RFC 9110, section 10.1.1).
    awaits_continue: bool,
    /// Whether the request has a body.
    has_body: bool,
    /// Whether it has one, and the response is no success.
    refused: bool,
    /// How the response ends, if it says that what is left of the request is welcome.
    accepted: Option<Body>,
}

impl Machine {
    /// A connection that was just opened.
    pub fn new(now: Instant, limits: Arc<Limits>) -> Self {
        let conn = Connection::new(now, limits, Reading::Idle);
        Self { conn, exchange: Exchange::default(), reused: false, defect: None, held_end: None }
    }

    /// Whether it was closed before all was written that had been said. Whoever has passed on an
    /// [`Action::Finish`] that the driver has not seen yet is to take it back.
    pub fn was_cut(&self) -> bool {
        self.conn.was_cut()
    }

    /// What waits to be written.
    pub fn outbox(&self) -> &Outbox {
        &self.conn.outbox
    }

    /// How many bytes would be taken now.
    pub fn room(&self) -> usize {
        self.conn.room()
    }

    /// What was wrong with the response, if an exchange failed by that: more than the reason says.
    pub fn defect(&self) -> Option<&Defect> {
        self.defect.as_deref()
    }

    /// Whether a request may begin.
    pub fn is_idle(&self) -> bool {
        matches!(self.conn.reading, Reading::Idle)
    }

    /// Whether any byte of the last request may have reached the server.
    pub(crate) fn has_sent(&self) -> bool {
        self.exchange.sent || self.conn.outbox.committed() > 0
    }

    /// Whether a response has yet to come, or some of it.
    pub(crate) fn awaits_response(&self) -> bool {
        matches!(self.conn.reading, Reading::Head(_) | Reading::Body(_))
    }

    /// Takes the connection over after a 101: what has arrived beyond the response, and what
    /// still waits to be sent. For a parent that speaks the new protocol itself.
    pub fn into_raw(self) -> (BytesMut, Outbox) {
        (self.conn.input, self.conn.outbox)
    }
}

impl crate::Machine for Machine {
    type Input = Input;
    type Action = Action;

    fn handle(&mut self, now: Instant, input: Input) {
        self.conn.clock.advance(now);
        if self.conn.is_closed() {
            return;
        }
        // To close is to forget the outbox.
        self.exchange.sent = self.has_sent();
        let moved = match input {
            Input::Received(bytes) if bytes.is_empty() => Moved::Neither,
            Input::Received(bytes) => {
                self.receive(bytes);
                Moved::In
            }
            Input::Eof => {
                self.conn.eof = true;
                Moved::In
            }
            Input::Lost => {
                self.lose();
                Moved::Neither
            }
            Input::Sent(count) => self.sent(count),
            Input::Request { head, end, upgrade } => {
                self.request(&head, end, upgrade);
                Moved::Said
            }
            Input::Data { bytes, end } => {
                let written = self.conn.write(bytes, end);
                self.check_length(written);
                Moved::Said
            }
            Input::Trailers(fields) => {
                let written = self.conn.write_end(Some(&fields));
                self.check_length(written);
                Moved::Said
            }
            Input::Abort => {
                self.abort();
                Moved::Neither
            }
            Input::Credit(count) => {
                self.conn.credit = self.conn.credit.saturating_add(count);
                if matches!(self.conn.reading, Reading::Head(_)) {
                    return;
                }
                Moved::Neither
            }
        };
        self.settle(moved);
    }

    fn tick(&mut self, now: Instant) {
        let now = self.conn.clock.advance(now);
        self.exchange.sent = self.has_sent();
        while let Some(timer) = self.conn.timers.pop(now) {
            self.fire(timer);
        }
    }

    fn poll(&mut self) -> Option<Action> {
        self.conn.poll()
    }

    fn deadline(&self) -> Option<Instant> {
        self.conn.timers.deadline()
    }
}

impl Machine {
    /// Reads on, tells what became of it, and sets the timers right.
    fn settle(&mut self, moved: Moved) {
        self.read();
        self.hold_end();
        unpin(&mut self.conn.input);
        self.conn.report_taken();
        if !self.keep_holding(moved) {
            self.end_exchange();
        }
        self.set_timers(moved);
    }

    fn sent(&mut self, count: usize) -> Moved {
        let moved = self.conn.sent(count);
        self.exchange.sent |= moved == Moved::Out;
        if let Some(held) = &mut self.held_end {
            held.taken = held.taken.saturating_add(count);
        }
        moved
    }
}

impl Prefetch for Machine {
    #[inline]
    fn prefetch(&self, depth: usize) {
        self.conn.actions.prefetch(depth);
    }
}

impl Default for Exchange {
    fn default() -> Self {
        Self {
            method: Method::GET,
            sent: false,
            answered: false,
            interim: 0,
            offered: Vec::new(),
            persist: true,
            awaits_continue: false,
            has_body: false,
            refused: false,
            accepted: None,
        }
    }
}
