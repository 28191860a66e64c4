//! The server side of one HTTP/2 connection.
//!
//! The inputs and actions match those of [`http1::server`], with a stream ID added. There are four
//! differences:
//!
//! - Every stream that [`Action::Request`] or [`Action::Malformed`] announces ends with exactly one
//!   [`Action::Finished`] or [`Action::Canceled`], even if the connection closes, unless the parent
//!   sends [`Input::Abort`] first. No further action refers to the stream.
//! - A canceled stream counts toward the client's stream limit until the parent sends
//!   [`Input::Abort`] for it. This stops a client from causing extra work by resetting requests as
//!   fast as it opens them (Rapid Reset, CVE-2023-44487). Send `Abort` for each `Canceled` as soon
//!   as the call has ended, or the client's new requests will be refused.
//! - The state machine must receive all of the connection's bytes, starting with the
//!   [`PREFACE`](super::PREFACE).
//! - There is no `Last` input. Use [`Input::Drain`] both before and during a node's shutdown. The
//!   client loses nothing, because GOAWAY identifies the requests that were not processed.
//!
//! Requests are converted to their HTTP/1 form. A request with `te: trailers` also gets
//! `connection: te`, which HTTP/2 omits. An extended CONNECT for a WebSocket (RFC 8441) becomes a
//! GET with `Upgrade`, `Sec-WebSocket-Version` and a generated `Sec-WebSocket-Key`. The 101
//! response is sent as a 200. After that, data is raw, and `end` takes the place of FIN.
//!
//! [`http1::server`]: crate::http1::server

use super::StreamId;
use super::connection::{Connection, Side};
use super::flow::{BufferedBody, IncomingBody};
use super::frame::ErrorCode;
use super::read_ahead::ReadAhead;
use super::receiving::Event;
use super::section::{ParseError, ParsedRequest, Section};
use super::settings;
use super::stream::{Timeout, Upgrade};
use super::violation::Violation;
use crate::basics::limits::Limits;
use crate::basics::memory::Growth;
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::seed::{Rng, Seed};
use crate::basics::time::Instant;
use crate::basics::unix_time::UnixTime;
use crate::protocols::head::{Fields, ResponseHead};
use crate::protocols::http1::rules::{self, ConnectionOptions};
use crate::protocols::http1::{Activity, framing, server::Request};
use crate::protocols::ws::handshake;
use http::{Method, StatusCode, Version};

/// An input to the HTTP/2 server state machine.
#[derive(Debug)]
pub enum Input {
    /// Bytes received from the client, including the connection preface.
    Received(BytesMut),
    /// The client sent FIN, which cancels its incomplete requests.
    Eof,
    /// The client's stream ended with an unauthenticated FIN (no TLS `close_notify`). This is
    /// handled like `Eof`, because HTTP/2 framing reveals any truncation.
    Truncated,
    /// The socket failed.
    Lost,
    /// The socket accepted this many bytes from the outbox.
    Sent(usize),
    /// Sends an interim (1xx) or final response head. The state machine removes hop-by-hop headers,
    /// and adds `Date` to a final response that has none.
    Respond {
        /// The stream of the request to respond to.
        stream: StreamId,
        /// The response head.
        head: ResponseHead,
        /// Whether the response has no body.
        end: bool,
    },
    /// Sends a piece of a response body, or raw WebSocket bytes after a 101 response.
    Data {
        /// The stream of the response.
        stream: StreamId,
        /// The bytes to send.
        bytes: BytesMut,
        /// Whether this is the last piece.
        end: bool,
    },
    /// Sends the trailers, which end a response.
    Trailers(StreamId, Fields),
    /// Resets a stream, so that a partial response does not appear complete. No further action
    /// refers to the stream. After [`Action::Canceled`], this input confirms that work on the
    /// request has ended.
    Abort(StreamId),
    /// Grants flow-control credit for this many more bytes of request body or WebSocket data. Each
    /// stream starts with no credit. The state machine buffers data that the client sends ahead of
    /// the credit.
    Credit(StreamId, usize),
    /// Sets the wall-clock time, which is used for responses without a `Date` header. No `Date` is
    /// added before the first such input.
    Wall(UnixTime),
    /// Stops accepting requests, completes the open ones, and then closes the connection.
    Drain,
}

/// An action that the HTTP/2 server state machine emits.
#[derive(PartialEq, Eq, Debug)]
pub enum Action {
    /// A complete request head was received. Its version is HTTP/2, and `:authority` has become its
    /// first header, `host`.
    Request(StreamId, Request),
    /// A request was rejected or timed out. The caller must send an error response with
    /// [`Input::Respond`]. The rest of the request is not delivered.
    Malformed(StreamId, Reason),
    /// A piece of a request body, or raw WebSocket bytes after a 101 response. The piece is no
    /// larger than the granted flow-control credit.
    Data {
        /// The stream of the request.
        stream: StreamId,
        /// The received bytes. Empty only if `end` is set.
        bytes: BytesMut,
        /// Whether this is the last piece.
        end: bool,
    },
    /// A request's trailers, which end the request.
    Trailers(StreamId, Fields),
    /// This many bytes of a response body have been written to the socket.
    Taken(StreamId, usize),
    /// The whole response has been sent, which completes the exchange. Any remaining request data
    /// is discarded.
    Finished(StreamId),
    /// The client reset the stream or disconnected ([`Reason::Canceled`]), timed out, or caused a
    /// stream error. The owner of this state machine must reset the proxied call and then send
    /// [`Input::Abort`].
    Canceled(StreamId, Reason),
    /// The driver must send FIN once the outbox is empty.
    Finish,
    /// The connection is closed and can be dropped. This is the last action.
    Closed(Reason),
}

/// The state machine for the server side of one HTTP/2 connection.
#[derive(Debug)]
pub struct Machine {
    conn: Connection<Action>,
    /// The RNG that generates `Sec-WebSocket-Key` values.
    websocket_key_rng: Rng,
    /// The most recent wall-clock time received as an input, for the `Date` header.
    unix_time: Option<UnixTime>,
}

impl Machine {
    /// Creates the state machine for a connection on which a client has started HTTP/2. `seed` is
    /// used to generate `Sec-WebSocket-Key` values.
    pub fn new(now: Instant, limits: Arc<Limits>, seed: Seed) -> Self {
        let mut conn = Connection::new(now, limits, Side::Server);
        conn.send_settings(&[
            (settings::MAX_CONCURRENT_STREAMS, streams_max(&conn.limits)),
            (settings::INITIAL_WINDOW_SIZE, conn.initial_receive_window()),
            (settings::MAX_HEADER_LIST_SIZE, settings::header_list_size(&conn.limits)),
            (settings::ENABLE_CONNECT_PROTOCOL, 1),
        ]);
        conn.replenish_window();
        Self { conn, websocket_key_rng: seed.into_rng(), unix_time: None }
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

    /// Returns whether no request is in progress and the outbox is empty.
    pub fn is_idle(&self) -> bool {
        self.conn.is_idle()
    }

    /// Returns whether the server is waiting for body data on this stream, and the client is not
    /// waiting for `100 Continue`. `body_timeout` limits this wait.
    pub fn owes_body(&self, stream: StreamId) -> bool {
        let stream = self.conn.streams.get(&stream);
        stream
            .is_some_and(|stream| stream.incoming.wants_data() && stream.continue_timeout.is_zero())
    }

    /// Returns whether the connection can make progress only if the client acts: the client must
    /// read queued output, or every stream is waiting for it. A gRPC call or WebSocket that is only
    /// waiting for input does not count, because it may pause indefinitely.
    pub(crate) fn waits_for_client(&self) -> bool {
        let mut streams = self.conn.streams.iter();
        !self.outbox().is_empty()
            || streams.all(|(id, stream)| {
                let silent = stream.is_grpc || stream.upgrade == Upgrade::Accepted;
                stream.outgoing.has_pending() || self.owes_body(*id) && !silent
            })
    }

    /// Sets whether a request's body is still delivered after the end of the response. By default,
    /// the rest of that body is discarded.
    ///
    /// Once both have ended, the buffered part of the body is delivered even without credit.
    pub(crate) fn set_duplex(&mut self, now: Instant, stream: StreamId, duplex: bool) {
        self.conn.clock.advance(now);
        self.conn.set_duplex(stream, duplex);
        self.conn.advance(Activity::NoProgress);
    }

    /// Lets the receive window of a long request body grow for the client's round trip, within the
    /// reservation that `growth` creates. Repeating the call has no effect.
    pub(crate) fn tune_window(&mut self, stream: StreamId, growth: impl FnOnce() -> Growth) {
        let initial_window = self.conn.initial_receive_window();
        let now = self.conn.clock.now();
        if let Some(stream) = self.conn.streams.get_mut(&stream)
            && stream.incoming.needs_read_ahead(initial_window)
        {
            stream.incoming.set_read_ahead(ReadAhead::new(now, growth()));
        }
    }

    /// Returns how much of a request's body is buffered, before any credit is granted for it.
    pub(crate) fn buffered_body(&self, stream: StreamId) -> BufferedBody {
        self.conn.streams.get(&stream).map_or(BufferedBody::Streamed, |one| one.incoming.buffered())
    }

    /// Takes the requests that were reset as malformed during the latest [`Input::Received`].
    pub(crate) fn take_violations(&mut self) -> Vec<Violation> {
        core::mem::take(&mut self.conn.malformed_requests)
    }

    /// Returns whether a stream was refused at the stream limit since the previous call.
    pub(crate) fn take_stream_refusal(&mut self) -> bool {
        core::mem::take(&mut self.conn.has_refused_stream)
    }

    /// Returns whether a request is a gRPC call. Such a request needs a gRPC response even if its
    /// headers were rejected.
    pub fn is_grpc(&self, stream: StreamId) -> bool {
        self.conn.streams.get(&stream).is_some_and(|stream| stream.is_grpc)
    }

    /// Returns whether the connection was closed with unsent data. If so, the caller must cancel
    /// any [`Action::Finish`] that the driver has not processed yet, because a FIN would make the
    /// truncated output appear complete.
    pub fn was_truncated(&self) -> bool {
        self.conn.was_truncated()
    }

    fn read(&mut self) {
        while let Some(Event { stream, section, end }) = self.conn.next_event() {
            let known = self.conn.live_stream(stream).is_some();
            let is_head = section.is_head_request();
            let is_grpc = section.is_grpc();
            let taken = if known {
                self.conn.on_trailers(stream, section, end)
            } else {
                self.begin_request(stream, section, end)
            };
            let code = match taken {
                Ok(()) => continue,
                Err(ParseError::Malformed(cause)) => {
                    if known {
                        self.conn.report_malformed(stream, cause);
                    }
                    ErrorCode::Protocol
                }
                Err(ParseError::AfterEndStream) => ErrorCode::StreamClosed,
                Err(ParseError::Refused(Reason::StreamLimit)) => ErrorCode::RefusedStream,
                Err(ParseError::Refused(reason)) => {
                    if !known {
                        let window = self.conn.initial_receive_window();
                        let stream =
                            self.conn.open_stream(stream, IncomingBody::new(window, None, end));
                        stream.is_head_request = is_head;
                        stream.is_grpc = is_grpc;
                        stream.refused = true;
                    }
                    self.refuse(stream, reason);
                    if self.conn.charge_reset_budget().is_err() {
                        // Too many requests were rejected. Drain the connection instead of failing
                        // it, because it may come from a proxy that considers those requests valid
                        // and also carries other clients' requests.
                        self.conn.drain();
                    }
                    continue;
                }
            };
            if let Err(code) = self.conn.on_stream_error(stream, code) {
                self.conn.on_connection_error(code);
            }
        }
    }

    /// Validates a request head and opens its stream.
    fn begin_request(
        &mut self,
        id: StreamId,
        mut section: Section,
        end: bool,
    ) -> Result<(), ParseError> {
        let conn = &mut self.conn;
        let limits = Arc::clone(&conn.limits);
        // HPACK can expand a few bytes to a whole head, so limit the heads' total size too.
        if conn.streams.len() + conn.canceled_streams.len() >= streams_max(&limits)
            || conn.open_head_bytes >= limits.head_bytes.saturating_mul(LARGE_HEADS_MAX)
        {
            conn.has_refused_stream = true;
            return Err(ParseError::Refused(Reason::StreamLimit));
        }
        let line = section.check_request(end).inspect_err(|error| {
            if let ParseError::Malformed(cause) = *error {
                let header = section.invalid_field_name();
                let request = Some(section.describe_request());
                conn.malformed_requests.push(Violation { stream: id, cause, header, request });
            }
        })?;
        let (_, head_bytes) = section.field_count_and_size();
        let parsed =
            section.into_request(line, || handshake::generate_key(&mut self.websocket_key_rng))?;
        conn.open_head_bytes += head_bytes;
        let ParsedRequest { head, content_length: length, upgrade } = parsed;
        let stream =
            conn.open_stream(id, IncomingBody::new(conn.initial_receive_window(), length, end));
        stream.is_head_request = head.method == Method::HEAD;
        stream.is_grpc = super::is_grpc(&head.fields);
        stream.head_bytes = head_bytes;
        stream.read_timeout = limits.body_timeout;
        if stream.is_grpc {
            // The client may be waiting for the first message of a stream, and most servers send
            // the response headers only with that message.
            stream.read_timeout = limits.body_timeout.max(limits.stall_timeout);
        }
        if !end && head.fields.has_token("expect", "100-continue") {
            stream.continue_timeout = limits.response_timeout.min(limits.idle_timeout);
        }
        if upgrade {
            stream.upgrade = Upgrade::Offered;
            stream.incoming.set_paused(true);
        }
        let request = Request { head, version: Version::HTTP_2, end, upgrade };
        conn.actions.push_back(Action::Request(id, request));
        Ok(())
    }

    /// Rejects the request on a stream. Emits `Malformed` to request an error response from the
    /// owner of this state machine, or resets the stream if the response has already started.
    fn refuse(&mut self, id: StreamId, reason: Reason) {
        let Some(stream) = self.conn.streams.get_mut(&id) else { return };
        if stream.has_final_response {
            return self.conn.reset_and_fail(id, ErrorCode::Cancel, reason);
        }
        stream.incoming.discard();
        self.conn.actions.push_back(Action::Malformed(id, reason));
    }

    /// Sends an interim or final response head.
    fn respond(&mut self, id: StreamId, head: &ResponseHead, end: bool) {
        let Some(stream) =
            self.conn.streams.get_mut(&id).filter(|stream| !stream.has_final_response)
        else {
            return;
        };
        let switches = head.status == StatusCode::SWITCHING_PROTOCOLS;
        if stream.continue_timeout > Duration::ZERO {
            // The client no longer waits for `100 Continue`, so the body timeout starts now.
            stream.continue_timeout = Duration::ZERO;
            stream.read_wait_start = self.conn.clock.now();
        }
        if head.status.is_informational() && !switches {
            return self.put_head(id, head, head.status, false);
        }
        stream.has_final_response = true;
        if switches {
            if stream.upgrade != Upgrade::Offered {
                return self.conn.reset_and_fail(id, ErrorCode::Internal, Reason::BadResponse);
            }
            stream.upgrade = Upgrade::Accepted;
            // Disable the body timeout, because a WebSocket client may only listen.
            stream.read_timeout = Duration::MAX;
            stream.incoming.set_paused(false);
            let _ = stream.outgoing.begin(None, false);
            self.put_head(id, head, StatusCode::OK, false);
            return self.conn.deliver_body(id);
        }
        // A long-lived bidirectional call gets its response before the request ends, so allow
        // longer pauses in the request body from now on. A gRPC client owes nothing more, so only
        // the agent's timeout for the response limits an idle call.
        let pause = if stream.is_grpc { Duration::MAX } else { self.conn.limits.stall_timeout };
        stream.read_timeout = stream.read_timeout.max(pause);
        let method = if stream.is_head_request { Method::HEAD } else { Method::GET };
        stream.outgoing.bodiless = framing::is_bodiless(head.status, &method);
        let length = framing::content_length(&head.fields).ok().flatten();
        let length = length.filter(|_| !stream.outgoing.bodiless);
        if core::mem::replace(&mut stream.upgrade, Upgrade::None) == Upgrade::Offered {
            stream.incoming.discard();
        }
        if stream.outgoing.begin(length, end).is_err() {
            return self.conn.reset_and_fail(id, ErrorCode::Internal, Reason::BadResponse);
        }
        self.put_head(id, head, head.status, end);
        if end {
            self.conn.on_send_end(id);
        }
    }

    /// Writes a response head without its hop-by-hop headers.
    fn put_head(&mut self, id: StreamId, head: &ResponseHead, status: StatusCode, end: bool) {
        let sender = &mut self.conn.sender;
        let named = ConnectionOptions::from_headers(&head.fields);
        let interim = head.status.is_informational();
        let bare = interim || status == StatusCode::NO_CONTENT;
        sender.begin_header_block();
        sender.encode_field(b":status", status.as_str().as_bytes());
        for (name, value) in head.fields.iter() {
            let is = |other: &[u8]| name.eq_ignore_ascii_case(other);
            let hop = rules::is_hop_by_hop(name) || named.contains(name) || is(b"upgrade");
            let length = bare && is(b"content-length");
            let accepts = interim && is(b"sec-websocket-accept");
            if !(hop || length || accepts) {
                sender.encode_field(name, value);
            }
        }
        if let Some(unix_time) =
            self.unix_time.filter(|_| !interim && head.fields.get("date").is_none())
        {
            sender.encode_field(b"date", format!("{unix_time}").as_bytes());
        }
        sender.put_header_block(id, end);
    }

    /// Handles an `Abort` input: resets the stream if it is open. If the stream was already
    /// canceled, stops counting it toward the client's stream limit.
    fn abort(&mut self, id: StreamId) {
        if !self.conn.canceled_streams.remove(&id) && self.conn.remove_stream(id).is_some() {
            self.conn.reset_stream(id, ErrorCode::Internal);
        }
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
                self.conn.malformed_requests.clear();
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
            Input::Respond { stream, head, end } => {
                self.respond(stream, &head, end);
                named = Some(stream);
                Activity::Submitted
            }
            Input::Data { stream, bytes, end } => {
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
            Input::Wall(unix_time) => {
                self.unix_time = Some(unix_time);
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
            match late {
                Timeout::Read => self.refuse(id, Reason::BodyTimeout),
                Timeout::Linger => self.conn.reset_stream(id, ErrorCode::NoError),
                Timeout::Write => {
                    self.conn.reset_and_fail(id, ErrorCode::Cancel, Reason::WriteTimeout);
                }
            }
            self.conn.schedule_stream_timeout(id);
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

/// Returns the maximum number of concurrent streams per client connection.
fn streams_max(limits: &Limits) -> usize {
    limits.streams.min(limits.client_streams)
}

/// The request heads of a connection's open streams may total this many times `head_bytes`.
const LARGE_HEADS_MAX: usize = 128;
