//! The server side of one HTTP/1 connection.
//!
//! The state machine handles one exchange (a request and its response) at a time. A pipelined
//! request waits until the previous response has been sent. Inputs that are invalid in the current
//! state are ignored, such as data before a response head, a second response, or anything after
//! `Closed`.
//!
//! The *parent* is the component that owns the state machine.

mod ending;
mod reading;
mod writing;

use super::connection::{Activity, Connection, ReadState, Timer, WriteState};
use super::head::HeadProgress;
use crate::basics::limits::Limits;
use crate::basics::outbox::{Outbox, input_memory_bytes, release_read_buffer};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::basics::unix_time::UnixTime;
use crate::protocols::head::{Fields, RequestHead, ResponseHead};
use crate::protocols::socket::Event;
use http::{Method, Version};

/// An input to the HTTP/1 server state machine.
#[derive(Debug)]
pub enum Input {
    /// Bytes received from the client.
    Received(BytesMut),
    /// The client sent FIN.
    Eof,
    /// The client's stream ended with an unauthenticated FIN (no TLS `close_notify`), which an
    /// attacker could have forged. Complete requests are still answered. An upgraded connection is
    /// aborted, unless the server has already finished sending on it.
    Truncated,
    /// The socket failed.
    Lost,
    /// The socket accepted this many bytes from the outbox.
    Sent(usize),
    /// Sends an interim (1xx) or final response head. The state machine adds `Connection`, and a
    /// framing header if there is no `Content-Length`.
    Respond {
        /// The response head. It must have no hop-by-hop headers, except `Upgrade` in a 101 or 426.
        head: ResponseHead,
        /// Whether the response has no body.
        end: bool,
    },
    /// Sends a piece of the response body. After a 101 response, sends raw bytes of the upgraded
    /// protocol instead, and `end` sends FIN.
    Data {
        /// The bytes to send.
        bytes: BytesMut,
        /// Whether this is the last piece.
        end: bool,
    },
    /// Sends the trailers, which end the response.
    Trailers(Fields),
    /// Aborts the response so that it does not appear complete. Queued data is still sent if the
    /// client can detect the truncation from the declared length or chunked encoding. Otherwise the
    /// connection is closed immediately.
    Abort,
    /// Sets the wall-clock time, which is used for responses without a `Date` header. No `Date` is
    /// added before the first such input.
    Wall(UnixTime),
    /// Grants flow-control credit for this many more bytes of request body or upgraded-protocol
    /// data. Each request starts with no credit.
    Credit(usize),
    /// Makes the next response the last one, by adding `Connection: close` to it. Unlike `Drain`,
    /// this leaves an idle connection open. NTLM and Negotiate challenges are exempt, so that
    /// authentication in progress can complete.
    Last,
    /// Completes the current exchange, if any, with `Connection: close`, and then closes the
    /// connection.
    Drain,
}

/// An action that the HTTP/1 server state machine emits.
#[derive(PartialEq, Eq, Debug)]
pub enum Action {
    /// A complete request head was received.
    Request(Request),
    /// The client's request is invalid or timed out.
    ///
    /// The caller must send an error response with [`Input::Respond`], and reset the proxied call
    /// if the request has started one. The state machine ignores further data from the client and
    /// closes the connection after the response. Submit the whole response immediately, because no
    /// timeout covers a response that never arrives.
    Malformed(Reason),
    /// A piece of the request body, no larger than the granted flow-control credit. After a 101
    /// response, this carries raw bytes of the upgraded protocol, and `end` means that the client
    /// sent FIN.
    Data {
        /// The received bytes. Empty only if `end` is set.
        bytes: BytesMut,
        /// Whether this is the last piece.
        end: bool,
    },
    /// The request's trailers, which end the request.
    Trailers(Fields),
    /// This many bytes of the response body have been written to the socket.
    Taken(usize),
    /// The request is complete and the whole response has been sent, so the next request may start.
    ///
    /// Not emitted for an upgraded connection, or if the response completed before the request.
    /// Both cases end with `Closed`, and the rest of such a request is not delivered.
    Finished,
    /// The client disconnected ([`Reason::Canceled`]) or timed out during a request. The owner of
    /// this state machine must reset the proxied call.
    Canceled(Reason),
    /// The driver must send FIN once the outbox is empty.
    Finish,
    /// The connection is closed and can be dropped. This is the last action.
    Closed(Reason),
}

/// A parsed request head and the properties derived from it.
#[derive(PartialEq, Eq, Debug)]
pub struct Request {
    /// The request head as it was sent.
    pub head: RequestHead,
    /// The request's HTTP version.
    pub version: http::Version,
    /// Whether the request has no body.
    pub end: bool,
    /// Whether the client offers an upgrade that Pico supports. If the request has a
    /// `Content-Length`, that many bytes of data are the request body, and the rest belongs to the
    /// new protocol.
    pub upgrade: bool,
}

/// The state machine for the server side of one HTTP/1 connection.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub struct Machine {
    conn: Connection<Action>,
    lifecycle: Lifecycle,
    exchange: Exchange,
    /// Whether the connection closes after the current exchange.
    draining: bool,
    /// Whether the next response gets `Connection: close`.
    is_last_response: bool,
    /// Whether the client's FIN came without a TLS `close_notify`, and so could have been forged.
    is_eof_unauthenticated: bool,
    /// The most recent wall-clock time received as an input, for the `Date` header.
    unix_time: Option<UnixTime>,
    /// The deadline for discarding the client's input during a lingering close.
    discard_until: Option<Instant>,
    /// Whether the response completed before the request body did.
    has_responded_early: bool,
    /// Whether a CONNECT request is reported as an upgrade request instead of being rejected.
    accepts_connect: bool,
}

/// The lifecycle state of the connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Lifecycle {
    /// No request has arrived yet.
    New,
    /// The connection has carried at least one request.
    Reused,
    /// The last response is queued and FIN is requested. Further input is discarded.
    Closing(Reason),
}

/// The properties of the current request.
#[derive(Default, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
struct Exchange {
    version: Version,
    method: Method,
    /// Whether the connection can be reused for another request.
    keep_alive: bool,
    /// Whether the client may be waiting for `100 Continue` before sending the body.
    expects_continue: bool,
    /// Whether the request offers an upgrade.
    offers_upgrade: bool,
    /// Whether the parent needs the rest of the request body even after the end of the response.
    duplex: bool,
}

impl Machine {
    /// Creates the state machine for a newly accepted connection.
    pub fn new(now: Instant, limits: Arc<Limits>) -> Self {
        let mut conn = Connection::new(now, limits, ReadState::Head(HeadProgress::default()));
        conn.timers.set(Timer::Head, conn.clock.now() + conn.limits.head_timeout);
        Self {
            conn,
            lifecycle: Lifecycle::New,
            exchange: Exchange::default(),
            draining: false,
            is_last_response: false,
            is_eof_unauthenticated: false,
            unix_time: None,
            discard_until: None,
            has_responded_early: false,
            accepts_connect: false,
        }
    }

    /// Reports a CONNECT request like an upgrade request. The caller must then take over the
    /// connection with [`into_raw`](Self::into_raw), and write the response itself.
    pub(crate) const fn enable_connect_method(&mut self) {
        self.accepts_connect = true;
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

    /// Returns whether the server is waiting for request body data, and the client is not waiting
    /// for `100 Continue`. `body_timeout` limits this wait.
    pub fn owes_body(&self) -> bool {
        self.conn.wants_body() && !self.exchange.expects_continue
    }

    /// Returns whether no exchange is in progress and the outbox is empty.
    pub fn is_idle(&self) -> bool {
        let waits = matches!(&self.conn.read_state, ReadState::Head(start) if !start.has_started);
        waits && self.conn.write_state == WriteState::Idle && self.conn.outbox.is_empty()
    }

    /// Returns whether progress depends on the client, which has to send a head or body, read the
    /// response, or close the connection.
    pub(crate) fn waits_for_client(&self) -> bool {
        let no_exchange = self.conn.write_state == WriteState::Idle;
        no_exchange || self.owes_body() || !self.conn.outbox.is_empty()
    }

    /// Treats the request whose body just ended as an upgrade request: pauses reading until the
    /// response accepts or declines the upgrade.
    pub(crate) fn treat_as_upgrade(&mut self) {
        if matches!(self.conn.read_state, ReadState::Done) {
            self.conn.read_state = ReadState::UpgradePending;
            self.conn.credit = 0;
        }
    }

    /// Sets whether the current request's body is still delivered after the end of the response. By
    /// default, the rest of that body is discarded and the connection closes.
    pub(crate) fn set_duplex(&mut self, now: Instant, duplex: bool) {
        if core::mem::replace(&mut self.exchange.duplex, duplex) && !duplex {
            self.conn.clock.advance(now);
            self.advance(Activity::NoProgress);
        }
    }

    /// Returns whether the client has sent FIN.
    pub(crate) const fn has_received_fin(&self) -> bool {
        self.conn.eof
    }

    /// Returns the socket event that ended the client's direction, if it has ended.
    pub(crate) fn eof_event(&self) -> Option<Event> {
        self.conn.eof.then_some(if self.is_eof_unauthenticated {
            Event::Truncated
        } else {
            Event::Eof
        })
    }

    /// Takes over the connection after a 101 response, for a caller that implements the new
    /// protocol itself. Returns the bytes received after the request, and the unsent output.
    pub fn into_raw(self) -> (BytesMut, Outbox) {
        (self.conn.input, self.conn.outbox)
    }

    /// Parses buffered input, emits the resulting actions and updates the timers.
    fn advance(&mut self, moved: Activity) {
        while !self.conn.is_closed() {
            self.read();
            self.conn.report_written();
            if !self.end_exchange() {
                break;
            }
        }
        release_read_buffer(&mut self.conn.input);
        self.continue_closing(moved);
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
                Activity::Received
            }
            Input::Eof => {
                self.conn.eof = true;
                Activity::Received
            }
            Input::Truncated if self.conn.write_state != WriteState::Raw => {
                self.conn.eof = true;
                self.is_eof_unauthenticated = true;
                Activity::Received
            }
            Input::Truncated | Input::Lost => {
                self.close_lost();
                Activity::NoProgress
            }
            Input::Sent(count) => self.conn.on_sent(count),
            Input::Respond { head, end } => {
                self.respond(&head, end);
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
                self.abort(Reason::Canceled);
                Activity::NoProgress
            }
            Input::Credit(count) => {
                self.conn.credit = self.conn.credit.saturating_add(count);
                Activity::NoProgress
            }
            Input::Last => {
                self.is_last_response = true;
                Activity::NoProgress
            }
            Input::Wall(unix_time) => {
                self.unix_time = Some(unix_time);
                Activity::NoProgress
            }
            Input::Drain => {
                self.drain();
                Activity::NoProgress
            }
        };
        self.advance(moved);
    }

    fn tick(&mut self, now: Instant) {
        let now = self.conn.clock.advance(now);
        while let Some(timer) = self.conn.timers.pop(now) {
            self.on_timeout(timer);
            self.advance(Activity::NoProgress);
        }
    }

    fn poll(&mut self) -> Option<Action> {
        self.conn.poll()
    }

    fn deadline(&self) -> Option<Instant> {
        self.conn.timers.deadline()
    }
}
