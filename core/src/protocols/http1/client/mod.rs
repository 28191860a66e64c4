//! The client side of one HTTP/1 connection.
//!
//! The state machine handles one exchange (a request and its response) at a time. The next exchange
//! can start after [`Action::Idle`]. Inputs that are invalid in the current state are ignored. A
//! request can outlive a successful response: its body is sent until it ends or the connection
//! closes.
//!
//! The *parent* is the component that owns the state machine.

mod early_response;
mod ending;
mod reading;
mod writing;

use super::connection::{Activity, Connection, ReadState};
use super::defect::Defect;
use crate::basics::limits::Limits;
use crate::basics::outbox::{Outbox, input_memory_bytes, release_read_buffer};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::protocols::head::{Fields, RequestHead, ResponseHead};
use http::Method;

/// An input to the HTTP/1 client state machine.
#[derive(Debug)]
pub enum Input {
    /// Bytes received from the server.
    Received(BytesMut),
    /// The server sent FIN.
    Eof,
    /// The socket failed.
    Lost,
    /// The socket accepted this many bytes from the outbox.
    Sent(usize),
    /// Starts an exchange. Only valid while [`Machine::is_idle`] returns `true`.
    ///
    /// The state machine adds these headers:
    ///
    /// - A framing header, if there is no `Content-Length`.
    /// - `Connection`, if the request offers an upgrade or has `TE`.
    /// - An empty `Host`, if that header is missing.
    Request {
        /// The request head. It must have no hop-by-hop headers, except `Upgrade` and exactly `TE:
        /// trailers`.
        head: RequestHead,
        /// Whether the request has no body. Must be `false` for an upgrade.
        end: bool,
        /// Whether the request offers a protocol upgrade. Such a request has a body only if it has
        /// a `Content-Length`. A 101 response is not delivered until that body has ended.
        upgrade: bool,
    },
    /// Sends a piece of the request body. After a 101 response, sends raw bytes of the upgraded
    /// protocol instead, and `end` sends FIN.
    Data {
        /// The bytes to send.
        bytes: BytesMut,
        /// Whether this is the last piece.
        end: bool,
    },
    /// Sends the trailers, which end the request.
    Trailers(Fields),
    /// Aborts the exchange and closes the connection, so that a partial request does not appear
    /// complete. If the whole body was sent and no response has arrived, the connection is closed
    /// with FIN.
    Abort,
    /// Grants flow-control credit for this many more bytes of response body or upgraded-protocol
    /// data. Each request starts with no credit.
    Credit(usize),
}

/// An action that the HTTP/1 client state machine emits.
#[derive(PartialEq, Eq, Debug)]
pub enum Action {
    /// An interim or final response head was received.
    Response {
        /// The response head as it was sent.
        head: ResponseHead,
        /// Whether the response has no body.
        end: bool,
    },
    /// A piece of the response body, no larger than the granted flow-control credit. After a 101
    /// response, this carries raw bytes of the upgraded protocol, and `end` means that the server
    /// sent FIN.
    Data {
        /// The received bytes. Empty only if `end` is set.
        bytes: BytesMut,
        /// Whether this is the last piece.
        end: bool,
    },
    /// The response's trailers, which end the response.
    Trailers(Fields),
    /// This many bytes of the request body have been written to the socket.
    Taken(usize),
    /// The exchange is complete in both directions, and the connection can be reused.
    Idle,
    /// The exchange failed.
    Failed {
        /// The cause of the failure.
        reason: Reason,
        /// Whether the service may have received part of the request. This is `false` only if no
        /// byte of the request left the outbox, or if a reused connection closed before any byte of
        /// the response arrived.
        started: bool,
    },
    /// The driver must send FIN once the outbox is empty.
    Finish,
    /// The connection is closed and can be dropped. This is the last action.
    Closed(Reason),
}

/// The state machine for the client side of one HTTP/1 connection.
#[derive(Debug)]
pub struct Machine {
    conn: Connection<Action>,
    exchange: Exchange,
    /// Whether an earlier exchange completed on this connection.
    reused: bool,
    /// The diagnosis of an invalid response.
    defect: Option<Box<Defect>>,
}

/// The state of the current exchange.
#[derive(Default, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
struct Exchange {
    method: Method,
    /// Whether any byte of the request may have been sent.
    has_sent_request_bytes: bool,
    /// Whether any byte of a response has arrived.
    has_response_bytes: bool,
    /// The number of interim responses received so far.
    interim_count: usize,
    /// The upgrade protocols that the request offered.
    offered_upgrades: Vec<Vec<u8>>,
    /// Whether the connection can be reused for another request.
    keep_alive: bool,
    /// Whether the request has `Expect: 100-continue` and no 100 has arrived. A server that sends
    /// its final response without a 100 may treat the body as the next request (RFC 9110, section
    /// 10.1.1).
    awaits_continue: bool,
    /// Whether the request has a body.
    has_body: bool,
    /// Whether the server may have rejected the request body: the request has a body, and the
    /// response status is not 2xx.
    is_body_rejected: bool,
    /// Whether the response's status and headers indicate that the server will read the rest of the
    /// request.
    is_body_accepted: bool,
}

impl Machine {
    /// Creates the state machine for a newly opened connection.
    pub fn new(now: Instant, limits: Arc<Limits>) -> Self {
        let conn = Connection::new(now, limits, ReadState::Idle);
        Self { conn, exchange: Exchange::default(), reused: false, defect: None }
    }

    /// Returns whether the connection was closed with unsent data. If so, the caller must cancel
    /// any [`Action::Finish`] that the driver has not processed yet, because a FIN would make the
    /// truncated output appear complete.
    pub fn was_truncated(&self) -> bool {
        self.conn.was_truncated()
    }

    /// Returns the data that is waiting to be written to the socket.
    pub fn outbox(&self) -> &Outbox {
        &self.conn.outbox
    }

    /// Returns the memory that unsent output and unprocessed input take.
    pub(crate) fn buffered_bytes(&self) -> usize {
        self.conn.outbox.memory_bytes() + input_memory_bytes(&self.conn.input, &self.conn.limits)
    }

    /// Returns the read capacity: the number of bytes that the state machine can accept now.
    pub fn read_capacity(&self) -> usize {
        self.conn.read_capacity()
    }

    /// Returns a detailed diagnosis if the exchange failed because of an invalid response.
    pub fn defect(&self) -> Option<&Defect> {
        self.defect.as_deref()
    }

    /// Returns whether a new request can start.
    pub fn is_idle(&self) -> bool {
        matches!(self.conn.read_state, ReadState::Idle)
    }

    /// Returns whether any byte of the latest request may have reached the server.
    pub(crate) fn has_sent_request_bytes(&self) -> bool {
        self.exchange.has_sent_request_bytes || self.conn.outbox.committed() > 0
    }

    /// Returns whether all or part of the response is still outstanding.
    pub(crate) fn awaits_response(&self) -> bool {
        matches!(self.conn.read_state, ReadState::Head(_) | ReadState::Body(_))
    }

    /// Takes over the connection after a 101 response, for a caller that implements the new
    /// protocol itself. Returns the bytes received after the response, and the unsent output.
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
        // Record whether the request may have been sent before handling the input. The input may
        // close the connection, which discards the outbox and with it that information.
        self.exchange.has_sent_request_bytes = self.has_sent_request_bytes();
        let moved = match input {
            Input::Received(bytes) if bytes.is_empty() => Activity::NoProgress,
            Input::Received(bytes) => {
                self.receive(bytes);
                Activity::Received
            }
            Input::Eof => {
                self.conn.eof = true;
                Activity::Received
            }
            Input::Lost => {
                self.close_lost();
                Activity::NoProgress
            }
            Input::Sent(count) => self.on_sent(count),
            Input::Request { head, end, upgrade } => {
                self.send_request(&head, end, upgrade);
                Activity::Submitted
            }
            Input::Data { bytes, end } => {
                let written = self.conn.write(bytes, end);
                self.after_write(written);
                Activity::Submitted
            }
            Input::Trailers(fields) => {
                let written = self.conn.write_end(Some(&fields));
                self.after_write(written);
                Activity::Submitted
            }
            Input::Abort => {
                self.abort();
                Activity::NoProgress
            }
            Input::Credit(count) => {
                self.conn.credit = self.conn.credit.saturating_add(count);
                if matches!(self.conn.read_state, ReadState::Head(_)) {
                    return;
                }
                Activity::NoProgress
            }
        };
        self.advance(moved);
    }

    fn tick(&mut self, now: Instant) {
        let now = self.conn.clock.advance(now);
        self.exchange.has_sent_request_bytes = self.has_sent_request_bytes();
        while let Some(timer) = self.conn.timers.pop(now) {
            self.on_timeout(timer);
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
    /// Parses buffered input, emits the resulting actions and updates the timers.
    fn advance(&mut self, moved: Activity) {
        self.read();
        release_read_buffer(&mut self.conn.input);
        self.conn.report_written();
        self.end_exchange();
        self.set_timers(moved);
    }

    fn on_sent(&mut self, count: usize) -> Activity {
        let moved = self.conn.on_sent(count);
        self.exchange.has_sent_request_bytes |= moved == Activity::Sent;
        moved
    }
}
