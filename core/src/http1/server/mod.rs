//! The server side of one HTTP/1 connection.
//!
//! One exchange at a time: what a client sends behind a request waits until its response has gone
//! out. The state table is in `spec/http.md`. Inputs that do not fit the state (data without a
//! response, a second response, anything after `Closed`) are ignored.

mod ending;
mod reading;
mod writing;

use super::connection::{Connection, Moved, Reading, Timer, Writing};
use super::head::Start;
use crate::head::{Fields, RequestHead, ResponseHead};
use crate::limits::Limits;
use crate::outbox::{Outbox, unpin};
use crate::prefetch::Prefetch;
use crate::reason::Reason;
use crate::time::Instant;
use crate::wall::Wall;
use alloc::sync::Arc;
use bytes::BytesMut;
use http::{Method, Version};

/// What the server machine is told.
#[derive(Debug)]
pub enum Input {
    /// Bytes from the client.
    Received(BytesMut),
    /// The client's FIN.
    Eof,
    /// The client's FIN, which anybody on the way may have made up. What was asked in full is
    /// answered; raw bytes after a 101 are cut, unless the parent has ended its own.
    Truncated,
    /// The socket broke.
    Lost,
    /// The socket took so many bytes of the outbox.
    Sent(usize),
    /// The head of the response, interim (1xx) or final. The machine adds what concerns this hop:
    /// framing fields where `Content-Length` does not say, `Connection`.
    Respond {
        /// The head, without hop-by-hop fields but for `Upgrade` with a 101.
        head: ResponseHead,
        /// Whether no body follows.
        end: bool,
    },
    /// Some of the response's body, or raw bytes after a 101, where `end` is our FIN.
    Data {
        /// The bytes.
        bytes: BytesMut,
        /// Whether these are the last.
        end: bool,
    },
    /// The trailer section, which ends the response.
    Trailers(Fields),
    /// Break off: what was begun must not look complete. What waits still goes out if its framing
    /// shows that it was cut; else the connection is closed at once.
    Abort,
    /// What time of day it is: a response without `Date` is dated so. Before the first of these
    /// none is.
    Wall(Wall),
    /// So many more bytes of the request's body (or raw bytes) are welcome; none are at first.
    Credit(usize),
    /// The next response that begins is the last: it says `Connection: close`. Who is idle is
    /// left alone, and who is signing in on this connection may finish that.
    Last,
    /// Finish the exchange under way, if any, with `Connection: close`, and close.
    Drain,
}

/// What the server machine asks for.
#[derive(PartialEq, Eq, Debug)]
pub enum Action {
    /// A request's head is complete.
    Request(Request),
    /// What the client sends cannot be taken. Answer with [`Input::Respond`]; then the machine
    /// closes, whatever else arrives. If a request is under way its call must be reset.
    /// The answer's body is best said at once: nothing guards against an answer that never comes.
    Malformed(Reason),
    /// Some of the request's body, within credit, or raw bytes after a 101, where `end` is FIN.
    Data {
        /// The bytes; empty only with `end`.
        bytes: BytesMut,
        /// Whether these are the last.
        end: bool,
    },
    /// The request's trailer section, which ends it.
    Trailers(Fields),
    /// So many bytes of the response's body have gone to the socket.
    Taken(usize),
    /// Request and response are complete and sent; the next request may begin. Does not come for
    /// an answer that was complete before its request, nor for an upgraded connection: those end
    /// with `Closed`, and no more of such a request is delivered.
    Finished,
    /// The client is gone ([`Reason::Canceled`]), or too slow, with an exchange under way: reset
    /// the call.
    Canceled(Reason),
    /// Send FIN when the outbox is empty.
    Finish,
    /// The connection is over: drop it. The last action.
    Closed(Reason),
}

/// A request's head and what the machine found out about it.
#[derive(PartialEq, Eq, Debug)]
pub struct Request {
    /// The head as it was sent.
    pub head: RequestHead,
    /// HTTP/1.0 or HTTP/1.1.
    pub version: http::Version,
    /// Whether no body follows.
    pub end: bool,
    /// Whether the client asks for an upgrade that may be granted. If there is a `Content-Length`,
    /// the first so many bytes of data are the request's body, and what follows is raw.
    pub upgrade: bool,
}

/// The server side of one HTTP/1 connection.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub struct Machine {
    conn: Connection<Action>,
    life: Life,
    exchange: Exchange,
    /// Whether this exchange shall be the last.
    draining: bool,
    /// Whether the next response that begins says that it is the last.
    last: bool,
    /// Whether anybody on the way may have made up the client's FIN.
    truncated: bool,
    /// What time of day it is, as far as anybody has said.
    wall: Option<Wall>,
    /// How long a client may go on sending after all was said to it.
    discard_until: Option<Instant>,
    /// Whether it was answered before the end of its body.
    is_early: bool,
}

/// What the connection as a whole is at.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Life {
    /// No request has come yet.
    Fresh,
    /// It has carried a request.
    Kept,
    /// All is said, FIN is asked for; what still comes is thrown away.
    Closing(Reason),
}

/// What is known about the request under way.
#[derive(Debug)]
struct Exchange {
    version: Version,
    method: Method,
    /// Whether the connection may carry another.
    persist: bool,
    /// Whether the client may be waiting for a 100 before it sends the body.
    expects: bool,
    /// Whether it offers an upgrade.
    offers: bool,
}

impl Machine {
    /// A connection that was just accepted.
    pub fn new(now: Instant, limits: Arc<Limits>) -> Self {
        let mut conn = Connection::new(now, limits, Reading::Head(Start::default()));
        conn.timers.set(Timer::Head, conn.clock.now() + conn.limits.head_timeout);
        Self {
            conn,
            life: Life::Fresh,
            exchange: Exchange::default(),
            draining: false,
            last: false,
            truncated: false,
            wall: None,
            discard_until: None,
            is_early: false,
        }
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

    /// Whether the client is the one that has to go on: with its body, for which it waits for no
    /// permission (`Expect`). It has `body_timeout` for that.
    pub fn owes_body(&self) -> bool {
        self.conn.wants_body() && !self.exchange.expects
    }

    /// Whether no exchange is under way and nothing waits.
    pub fn is_idle(&self) -> bool {
        let waits = matches!(&self.conn.reading, Reading::Head(start) if !start.begun);
        waits && self.conn.writing == Writing::Idle && self.conn.outbox.is_empty()
    }

    /// Whether all waits for the client: to send a head or a body, to read, or to leave.
    pub(crate) fn waits_for_client(&self) -> bool {
        let no_exchange = self.conn.writing == Writing::Idle;
        no_exchange || self.owes_body() || !self.conn.outbox.is_empty()
    }

    /// Takes a request that has just ended for one that offers an upgrade.
    pub(crate) fn offer_upgrade(&mut self) {
        if matches!(self.conn.reading, Reading::Done) {
            (self.conn.reading, self.conn.credit) = (Reading::Offer, 0);
        }
    }

    /// Whether the client has sent its FIN.
    pub(crate) const fn has_ended(&self) -> bool {
        self.conn.eof
    }

    /// Takes the connection over after a 101: what has arrived beyond the request, and what
    /// still waits to be sent. For a parent that speaks the new protocol itself.
    pub fn into_raw(self) -> (BytesMut, Outbox) {
        (self.conn.input, self.conn.outbox)
    }

    /// Reads on, tells what became of it, and sets the timers right.
    fn settle(&mut self, moved: Moved) {
        while !self.conn.is_closed() {
            self.read();
            self.conn.report_taken();
            if !self.end_exchange() {
                break;
            }
        }
        unpin(&mut self.conn.input);
        self.check_closing(moved);
        self.set_timers(moved);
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
        let moved = match input {
            Input::Received(bytes) => {
                self.conn.input.unsplit(bytes);
                Moved::In
            }
            Input::Eof => {
                self.conn.eof = true;
                Moved::In
            }
            Input::Truncated if self.conn.writing != Writing::Raw => {
                (self.conn.eof, self.truncated) = (true, true);
                Moved::In
            }
            Input::Truncated | Input::Lost => {
                self.lose();
                Moved::Neither
            }
            Input::Sent(count) => self.conn.sent(count),
            Input::Respond { head, end } => {
                self.respond(&head, end);
                Moved::Said
            }
            Input::Data { bytes, end } => {
                let written = self.conn.write(bytes, end);
                self.wrote(written);
                Moved::Said
            }
            Input::Trailers(fields) => {
                let written = self.conn.write_end(Some(&fields));
                self.wrote(written);
                Moved::Said
            }
            Input::Abort => {
                self.abort(Reason::Canceled);
                Moved::Neither
            }
            Input::Credit(count) => {
                self.conn.credit = self.conn.credit.saturating_add(count);
                Moved::Neither
            }
            Input::Last => {
                self.last = true;
                Moved::Neither
            }
            Input::Wall(wall) => {
                self.wall = Some(wall);
                Moved::Neither
            }
            Input::Drain => {
                self.drain();
                Moved::Neither
            }
        };
        self.settle(moved);
    }

    fn tick(&mut self, now: Instant) {
        let now = self.conn.clock.advance(now);
        while let Some(timer) = self.conn.timers.pop(now) {
            self.fire(timer);
            self.settle(Moved::Neither);
        }
    }

    fn poll(&mut self) -> Option<Action> {
        self.conn.poll()
    }

    fn deadline(&self) -> Option<Instant> {
        self.conn.timers.deadline()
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
            version: Version::HTTP_11,
            method: Method::GET,
            persist: false,
            expects: false,
            offers: false,
        }
    }
}
