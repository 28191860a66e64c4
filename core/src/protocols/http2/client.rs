//! The client side of one HTTP/2 connection.
//!
//! The inputs and actions match those of [`http1::client`], with a stream ID added. Requests run
//! concurrently. One can start whenever [`Machine::next_stream`] returns an ID, which can change
//! after any input. Every request ends with exactly one [`Action::Finished`] or [`Action::Failed`],
//! even if the connection closes, unless the parent sends [`Input::Abort`] first. Inputs for a
//! closed stream are ignored.
//!
//! The client does not support upgrades. A WebSocket needs an HTTP/1 connection.
//!
//! [`http1::client`]: crate::http1::client

use super::StreamId;
use super::connection::{Connection, Side};
use super::ending::Lifecycle;
use super::flow::IncomingBody;
use super::frame::{ErrorCode, U31_MAX};
use super::goaway::GoAwayError;
use super::liveness::LivenessState;
use super::overhead::{SHORT_DATA_BYTES, Tolerance};
use super::receiving::Event;
use super::section::{ParseError, SHORT_BODY_CAUSE, Section};
use super::settings;
use super::shared_window::window_to_reserve;
use super::stream::Timeout;
use crate::basics::limits::Limits;
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::protocols::head::{Fields, RequestHead, ResponseHead};
use crate::protocols::http1::rules::{self, ConnectionOptions};
use crate::protocols::http1::{Activity, framing};
use http::{Method, Version};

/// An input to the HTTP/2 client state machine.
#[derive(Debug)]
pub enum Input {
    /// Bytes received from the server.
    Received(BytesMut),
    /// The server sent FIN.
    Eof,
    /// The server's stream ended with an unauthenticated FIN (no TLS `close_notify`). This is
    /// handled like `Eof`, because HTTP/2 framing reveals any truncation.
    Truncated,
    /// The socket failed.
    Lost,
    /// The socket accepted this many bytes from the outbox.
    Sent(usize),
    /// Starts a request.
    Request {
        /// The stream ID that [`Machine::next_stream`] returned.
        stream: StreamId,
        /// The request head in HTTP/1 form. The state machine removes hop-by-hop headers, but keeps
        /// `TE` if its value is exactly `trailers`.
        head: RequestHead,
        /// Whether the request has no body.
        end: bool,
    },
    /// Sends a piece of a request body.
    Data {
        /// The stream of the request.
        stream: StreamId,
        /// The bytes to send.
        bytes: BytesMut,
        /// Whether this is the last piece.
        end: bool,
    },
    /// Sends the trailers, which end a request.
    Trailers(StreamId, Fields),
    /// Resets a stream, so that a partial request does not appear complete. No further action
    /// refers to the stream.
    Abort(StreamId),
    /// Grants flow-control credit for this many more bytes of response body. Each stream starts
    /// with no credit.
    Credit(StreamId, usize),
    /// Stops starting requests, completes the open ones, and then closes the connection.
    Drain,
}

/// An action that the HTTP/2 client state machine emits.
#[derive(PartialEq, Eq, Debug)]
pub enum Action {
    /// An interim or final response head was received. A gRPC error may consist of the head alone,
    /// with `grpc-status` in the headers and no trailers.
    Response {
        /// The stream of the request that this response answers.
        stream: StreamId,
        /// The response head.
        head: ResponseHead,
        /// Whether the response has no body.
        end: bool,
    },
    /// A piece of a response body, no larger than the granted flow-control credit.
    Data {
        /// The stream of the response.
        stream: StreamId,
        /// The received bytes. Empty only if `end` is set.
        bytes: BytesMut,
        /// Whether this is the last piece.
        end: bool,
    },
    /// A response's trailers, which end the response.
    Trailers(StreamId, Fields),
    /// This many bytes of a request body have been written to the socket.
    Taken(StreamId, usize),
    /// The response is complete, and the request has been sent or the server does not want the rest
    /// of it.
    Finished(StreamId),
    /// The exchange failed.
    Failed {
        /// The stream of the failed exchange.
        stream: StreamId,
        /// The cause of the failure.
        reason: Reason,
        /// Whether the service may have processed the request. This is `false` if no byte of the
        /// request was sent, or if the service refused it with `REFUSED_STREAM` or GOAWAY.
        started: bool,
    },
    /// The driver must send FIN once the outbox is empty.
    Finish,
    /// The connection is closed and can be dropped. This is the last action.
    Closed(Reason),
}

/// The state machine for the client side of one HTTP/2 connection.
#[derive(Debug)]
pub struct Machine {
    conn: Connection<Action>,
    /// The value of `:scheme` in requests.
    scheme: &'static str,
}

impl Machine {
    /// Creates the state machine for a new connection to a server that is known to support HTTP/2.
    /// Requests can start immediately.
    pub fn new(now: Instant, limits: Arc<Limits>) -> Self {
        let mut conn = Connection::new(now, limits, Side::Client);
        conn.sender.outbox.put(super::PREFACE);
        conn.send_settings(&[
            (settings::ENABLE_PUSH, 0),
            (settings::INITIAL_WINDOW_SIZE, conn.initial_receive_window()),
            (settings::MAX_HEADER_LIST_SIZE, settings::header_list_size(&conn.limits)),
        ]);
        conn.replenish_window();
        Self { conn, scheme: "http" }
    }

    /// Sets the `:scheme` of requests, which depends on the transport. The default is `http`.
    #[must_use]
    pub fn with_scheme(self, scheme: &'static str) -> Self {
        Self { scheme, ..self }
    }

    /// Sets how long the server may ignore a liveness probe before its gRPC streams fail with
    /// [`Reason::HeartbeatTimeout`].
    #[must_use]
    pub(crate) fn with_unresponsive_timeout(mut self, timeout: Duration) -> Self {
        self.conn.unresponsive_timeout = timeout;
        self
    }

    /// Treats the server as [strict](super::overhead), whatever its preface announces.
    pub(crate) fn assume_strict_server(&mut self) {
        self.conn.tolerance = Tolerance::Strict;
    }

    /// Takes the error with which the server has closed the connection, if any.
    pub(crate) fn take_goaway_error(&mut self) -> Option<Box<GoAwayError>> {
        self.conn.goaway_error.take()
    }

    /// Returns the data that is waiting to be written to the socket.
    pub fn outbox(&self) -> &Outbox {
        &self.conn.sender.outbox
    }

    /// Returns the memory that the connection's own input and output buffers take.
    pub(crate) fn shared_buffered_bytes(&self) -> usize {
        self.outbox().memory_bytes() + self.conn.input.len()
    }

    /// Iterates over the streams, with the number of body bytes that each has buffered.
    pub(crate) fn stream_buffers(&self) -> impl Iterator<Item = (StreamId, usize)> {
        self.conn.streams.iter().map(|(id, stream)| (*id, stream.buffered_bytes()))
    }

    /// Returns the read capacity: the number of bytes that the state machine can accept now.
    pub fn read_capacity(&self) -> usize {
        self.conn.read_capacity()
    }

    /// Returns the stream ID for the next request, or `None` if no request can start now.
    ///
    /// No request can start while the server's stream limit is reached, or once the connection [is
    /// closing](Self::is_draining). The same applies while the connection's send window is
    /// exhausted, because a request that the service does not read could block the new one.
    pub fn next_stream(&self) -> Option<StreamId> {
        let streams = self.conn.streams.len() + self.conn.pending_resets.len();
        let full = streams >= usize::try_from(self.conn.peer_streams_max).ok()?
            || streams > 0 && self.conn.tolerance == Tolerance::Strict
            || self.conn.sender.window <= 0;
        let next = if self.conn.last_stream_id == 0 { 1 } else { self.conn.last_stream_id + 2 };
        (!full && !self.is_draining()).then_some(next)
    }

    /// Returns whether the body of a request with this head can share the connection's send window
    /// with the open requests, even if the server leaves some of these bodies unread.
    pub(crate) fn has_window_for(&self, head: &RequestHead) -> bool {
        self.conn.has_window_for(window_to_reserve(&head.fields))
    }

    /// Cancels a request and resets its stream.
    fn abort(&mut self, id: StreamId) {
        let Some(stream) = self.conn.remove_stream(id) else { return };
        if stream.has_final_response {
            self.conn.reset_stream(id, ErrorCode::Cancel);
        } else {
            self.conn.pending_resets.add(id);
            self.conn.send_pending_resets();
        }
    }

    /// Returns whether the connection is closing or has run out of stream IDs, so that new requests
    /// need another connection.
    pub fn is_draining(&self) -> bool {
        self.conn.eof
            || self.conn.lifecycle != Lifecycle::Open
            || self.conn.last_stream_id >= U31_MAX - 1
    }

    /// Returns whether the server has sent a valid HTTP/2 frame. If the connection fails before
    /// that, the server may not support HTTP/2.
    pub fn has_received_preface(&self) -> bool {
        self.conn.has_received_frame
    }

    /// Returns whether the server is unresponsive: it has sent nothing for a while, even after a
    /// liveness probe. It may be overloaded or unreachable. Prefer another connection until the
    /// server sends data again.
    pub fn is_unresponsive(&self) -> bool {
        self.conn.liveness == LivenessState::Unresponsive
    }

    /// Returns whether no request is in progress and the outbox is empty.
    pub fn is_idle(&self) -> bool {
        self.conn.is_idle()
    }

    /// Returns whether the connection was closed with unsent data. If so, the caller must cancel
    /// any [`Action::Finish`] that the driver has not processed yet, because a FIN would make the
    /// truncated output appear complete.
    pub fn was_truncated(&self) -> bool {
        self.conn.was_truncated()
    }

    /// Opens a stream and writes the request head.
    fn send_request(&mut self, id: StreamId, head: &RequestHead, end: bool) {
        if self.next_stream() != Some(id) {
            return;
        }
        let read_timeout = self.conn.limits.response_timeout;
        let window = self.conn.initial_receive_window();
        let stream = self.conn.open_stream(id, IncomingBody::awaiting_head(window));
        stream.is_head_request = head.method == Method::HEAD;
        stream.is_grpc = super::is_grpc(&head.fields);
        stream.read_timeout = read_timeout;
        stream.reserved_window = (!end).then(|| window_to_reserve(&head.fields));
        let length = framing::content_length(&head.fields);
        let begun = length.is_ok_and(|length| stream.outgoing.begin(length, end).is_ok());
        if !begun {
            return self.conn.fail_stream_if_open(id, Reason::BadFraming, false);
        }
        let sender = &mut self.conn.sender;
        let named = ConnectionOptions::from_headers(&head.fields);
        sender.begin_header_block();
        sender.encode_field(b":method", head.method.as_str().as_bytes());
        sender.encode_field(b":scheme", self.scheme.as_bytes());
        if let Some(host) = head.fields.get("host") {
            sender.encode_field(b":authority", host);
        }
        sender.encode_field(b":path", head.target());
        for (name, value) in head.fields.iter() {
            let is = |other: &[u8]| name.eq_ignore_ascii_case(other);
            let hop = rules::is_hop_by_hop(name) || named.contains(name) || is(b"upgrade");
            if !hop && !is(b"host") {
                sender.encode_field(name, value);
            }
        }
        if rules::has_te_trailers(&head.fields) {
            sender.encode_field(b"te", b"trailers");
        }
        sender.put_header_block(id, end);
        self.conn.start_liveness_timer();
    }

    fn read(&mut self) {
        while let Some(Event { stream, section, end }) = self.conn.next_event() {
            let heard = match self.conn.live_stream(stream) {
                Some(known) if known.incoming.is_awaiting_head() => {
                    self.on_response_head(stream, section, end)
                }
                _ => self.conn.on_trailers(stream, section, end),
            };
            let code = match heard {
                Ok(()) => {
                    // If flow-control credit was granted before the response head arrived, the body
                    // timeout starts now.
                    self.conn.schedule_stream_timeout(stream);
                    continue;
                }
                Err(ParseError::Malformed(_)) => ErrorCode::Protocol,
                Err(ParseError::AfterEndStream) => ErrorCode::StreamClosed,
                // The headers exceed the limits, so later hops would not accept them either.
                Err(ParseError::Refused(_)) => ErrorCode::Cancel,
            };
            if let Err(code) = self.conn.on_stream_error(stream, code) {
                self.conn.on_connection_error(code);
            }
        }
    }

    /// Handles a received response head.
    fn on_response_head(
        &mut self,
        id: StreamId,
        section: Section,
        end: bool,
    ) -> Result<(), ParseError> {
        let stall = self.conn.limits.stall_timeout;
        let now = self.conn.clock.now();
        let Some(stream) = self.conn.live_stream(id) else { return Ok(()) };
        let mut head = section.into_response()?;
        if head.status.is_informational() {
            stream.interim_count += 1;
            if end || stream.interim_count > rules::INTERIM_RESPONSES_MAX {
                return Err(ParseError::Malformed("interim responses end the stream or never end"));
            }
            self.conn.actions.push_back(Action::Response { stream: id, head, end });
            return Ok(());
        }
        let method = if stream.is_head_request { Method::HEAD } else { Method::GET };
        let length = match framing::for_response(&mut head, Version::HTTP_2, &method) {
            Ok(framing::BodyFraming::None) => Some(0),
            Ok(framing::BodyFraming::Length(length)) => Some(length),
            Ok(framing::BodyFraming::Chunked | framing::BodyFraming::UntilClose) => None,
            Err(_) => return Err(ParseError::Malformed("content-length is invalid")),
        };
        head.fields.retain(|name, _| !rules::resembles_framing_header(name));
        stream.has_final_response = true;
        stream.read_timeout = stall;
        stream.read_wait_start = now;
        stream.duplex = !stream.outgoing.is_forwarded() && rules::accepts_request_body(&head);
        stream.incoming.begin(length, end).map_err(|_| ParseError::Malformed(SHORT_BODY_CAUSE))?;
        self.conn.actions.push_back(Action::Response { stream: id, head, end });
        if end {
            self.conn.on_receive_end(id);
        }
        Ok(())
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
        let mut named = None;
        let moved = match input {
            Input::Received(bytes) => {
                self.conn.mark_responsive();
                self.conn.receive(bytes);
                self.read();
                Activity::Received
            }
            Input::Eof | Input::Truncated => {
                self.conn.on_eof();
                Activity::NoProgress
            }
            Input::Lost => {
                self.conn.close_lost(Reason::ConnectionLost);
                Activity::NoProgress
            }
            Input::Sent(count) => self.conn.on_sent(count),
            Input::Request { stream, head, end } => {
                self.send_request(stream, &head, end);
                Activity::Submitted
            }
            Input::Data { stream, bytes, end } => {
                if !end && bytes.len() < SHORT_DATA_BYTES {
                    self.conn.on_overhead_sent();
                }
                self.conn.write(stream, bytes, end);
                named = Some(stream);
                Activity::Submitted
            }
            Input::Trailers(stream, fields) => {
                self.conn.write_trailers(stream, fields);
                named = Some(stream);
                Activity::Submitted
            }
            Input::Abort(stream) => {
                self.abort(stream);
                Activity::NoProgress
            }
            Input::Credit(stream, count) => {
                self.conn.add_credit(stream, count);
                named = Some(stream);
                Activity::NoProgress
            }
            Input::Drain => {
                self.conn.drain();
                Activity::NoProgress
            }
        };
        self.conn.advance(moved);
        if let Some(stream) = named {
            self.conn.schedule_stream_timeout(stream);
        }
    }

    fn tick(&mut self, now: Instant) {
        self.conn.clock.advance(now);
        while self.conn.on_timeout() {
            self.conn.advance(Activity::NoProgress);
        }
        while let Some((id, late)) = self.conn.next_expired_stream() {
            let answered =
                self.conn.live_stream(id).is_some_and(|stream| stream.has_final_response);
            let reason = match late {
                Timeout::Read if answered => Reason::BodyTimeout,
                Timeout::Read => Reason::UpstreamTimeout,
                Timeout::Write | Timeout::Linger => Reason::WriteTimeout,
            };
            self.conn.reset_and_fail(id, ErrorCode::Cancel, reason);
            self.conn.advance(Activity::NoProgress);
        }
    }

    fn poll(&mut self) -> Option<Action> {
        self.conn.poll()
    }

    fn deadline(&self) -> Option<Instant> {
        self.conn.deadline()
    }
}
