//! The client side of one HTTP/2 connection.
//!
//! Its words are those of [`http1::client`], with the number of the stream that is meant. Requests
//! do not wait for each other: one may begin whenever [`Machine::next_stream`] has a number for it,
//! which is worth asking after each input. Each ends with exactly one [`Action::Finished`] or
//! [`Action::Failed`], also when the connection ends, unless the parent has said [`Input::Abort`].
//! Inputs for a stream that is over are ignored.
//!
//! Nothing is upgraded here: a `WebSocket` takes a connection of HTTP/1.
//!
//! [`http1::client`]: crate::http1::client

use super::StreamId;
use super::connection::{Connection, Moved, Side};
use super::ending::Life;
use super::flow::Incoming;
use super::frame::{Code, MAX_31};
use super::receiving::Event;
use super::section::{Flaw, Section};
use super::settings;
use super::silence::Silence;
use super::stream::Late;
use crate::head::{Fields, RequestHead, ResponseHead};
use crate::http1::framing;
use crate::http1::rules::{self, Named};
use crate::limits::Limits;
use crate::outbox::Outbox;
use crate::reason::Reason;
use crate::time::Instant;
use alloc::sync::Arc;
use bytes::BytesMut;
use http::Method;

/// What the client machine is told.
#[derive(Debug)]
pub enum Input {
    /// Bytes from the server.
    Received(BytesMut),
    /// The server's FIN.
    Eof,
    /// The server's FIN, which anybody on the way may have made up. Frames say themselves where
    /// they end, so this is the same.
    Truncated,
    /// The socket broke.
    Lost,
    /// The socket took so many bytes of the outbox.
    Sent(usize),
    /// Begin a request, on the stream that [`Machine::next_stream`] names.
    Request {
        /// The stream.
        stream: StreamId,
        /// The head, as for HTTP/1. The machine leaves out what concerns one hop there, but for
        /// `TE` if it says `trailers` and no more.
        head: RequestHead,
        /// Whether no body follows.
        end: bool,
    },
    /// Some of a request's body.
    Data {
        /// Of which request.
        stream: StreamId,
        /// The bytes.
        bytes: BytesMut,
        /// Whether these are the last.
        end: bool,
    },
    /// The trailer section, which ends a request.
    Trailers(StreamId, Fields),
    /// Break off: what was begun must not look complete. Nothing more is said of the stream.
    Abort(StreamId),
    /// So many more bytes of a response's body are welcome; none are at first.
    Credit(StreamId, usize),
    /// Begin nothing more, finish what is under way, and close.
    Drain,
}

/// What the client machine asks for.
#[derive(PartialEq, Eq, Debug)]
pub enum Action {
    /// A response head, interim or final. That of a gRPC error may be all there is: `grpc-status`
    /// is among its fields then, and there are no trailers.
    Response {
        /// To which request.
        stream: StreamId,
        /// The head.
        head: ResponseHead,
        /// Whether no body follows.
        end: bool,
    },
    /// Some of a response's body, within credit.
    Data {
        /// Of which response.
        stream: StreamId,
        /// The bytes; empty only with `end`.
        bytes: BytesMut,
        /// Whether these are the last.
        end: bool,
    },
    /// A response's trailer section, which ends it.
    Trailers(StreamId, Fields),
    /// So many bytes of a request's body have gone to the socket.
    Taken(StreamId, usize),
    /// The response is complete, and with it the exchange. What is left of the request is not sent.
    Finished(StreamId),
    /// The exchange failed.
    Failed {
        /// Which.
        stream: StreamId,
        /// Why.
        reason: Reason,
        /// Whether the service may have done anything for the request: not so if no byte of it has
        /// left, or the service says that it was refused or came too late.
        started: bool,
    },
    /// Send FIN when the outbox is empty.
    Finish,
    /// The connection is over: drop it. The last action.
    Closed(Reason),
}

/// The client side of one HTTP/2 connection.
#[derive(Debug)]
pub struct Machine {
    conn: Connection<Action>,
    /// What its requests are said to be made by.
    scheme: &'static str,
}

impl Machine {
    /// A connection that was just opened, to a server that is known to speak HTTP/2. Requests may
    /// be made at once.
    pub fn new(now: Instant, limits: Arc<Limits>) -> Self {
        let mut conn = Connection::new(now, limits, Side::Client);
        conn.sender.outbox.put(super::PREFACE);
        conn.set(&[
            (settings::ENABLE_PUSH, 0),
            (settings::INITIAL_WINDOW_SIZE, conn.stream_window()),
            (settings::MAX_HEADER_LIST_SIZE, conn.limits.head_bytes),
        ]);
        conn.widen();
        Self { conn, scheme: "http" }
    }

    /// The same with another scheme than `http`, which is a matter of what is below.
    #[must_use]
    pub fn with_scheme(self, scheme: &'static str) -> Self {
        Self { scheme, ..self }
    }

    /// What waits to be written.
    pub fn outbox(&self) -> &Outbox {
        &self.conn.sender.outbox
    }

    /// How many bytes would be taken now.
    pub fn room(&self) -> usize {
        self.conn.room()
    }

    /// The stream on which the next request may begin; none while the server takes no more at once,
    /// or no more at all ([`is_leaving`](Self::is_leaving)). Nor while all that may be on its way to
    /// it is: a service that does not read one request might hold up the next.
    pub fn next_stream(&self) -> Option<StreamId> {
        let streams = self.conn.streams.len() + self.conn.pending_resets.len();
        let full =
            streams >= usize::try_from(self.conn.streams_max).ok()? || self.conn.sender.window <= 0;
        let next = if self.conn.last == 0 { 1 } else { self.conn.last + 2 };
        (!full && !self.is_leaving()).then_some(next)
    }

    /// Gives a request up.
    fn abort(&mut self, id: StreamId) {
        let Some(stream) = self.conn.forget(id) else { return };
        if stream.answered {
            self.conn.reset(id, Code::Cancel);
        } else {
            self.conn.pending_resets.add(id);
            self.conn.put_resets();
        }
    }

    /// Whether no request will begin here any more: another connection is needed.
    pub fn is_leaving(&self) -> bool {
        self.conn.eof || self.conn.life != Life::Open || self.conn.last >= MAX_31 - 1
    }

    /// Whether the server has said anything in HTTP/2. One that fails without may speak something
    /// else.
    pub fn is_greeted(&self) -> bool {
        self.conn.greeted
    }

    /// Whether the server has said nothing for a while, also when it was asked whether it is there.
    /// It may be busy or gone: whoever can should make no more requests here until it speaks.
    pub fn is_silent(&self) -> bool {
        self.conn.silence == Silence::Kept
    }

    /// Whether no request is under way and nothing waits.
    pub fn is_idle(&self) -> bool {
        self.conn.is_idle()
    }

    /// Whether it was closed before all was written that had been said. Whoever has passed on an
    /// [`Action::Finish`] that the driver has not seen yet is to take it back.
    pub fn was_cut(&self) -> bool {
        self.conn.was_cut()
    }

    /// Begins a request.
    fn request(&mut self, id: StreamId, head: &RequestHead, end: bool) {
        if self.next_stream() != Some(id) {
            return;
        }
        let patience = self.conn.limits.response_timeout;
        let window = self.conn.stream_window();
        let stream = self.conn.open(id, Incoming::expected(window));
        stream.is_head = head.method == Method::HEAD;
        stream.patience = patience;
        let length = framing::content_length(&head.fields);
        let begun = length.is_ok_and(|length| stream.outgoing.begin(length, end).is_ok());
        if !begun {
            return self.conn.fail(id, Reason::BadFraming, false);
        }
        let sender = &mut self.conn.sender;
        let named = Named::by(&head.fields);
        sender.begin();
        sender.field(b":method", head.method.as_str().as_bytes());
        sender.field(b":scheme", self.scheme.as_bytes());
        if let Some(host) = head.fields.get("host") {
            sender.field(b":authority", host);
        }
        sender.field(b":path", head.target());
        for (name, value) in head.fields.iter() {
            let is = |other: &[u8]| name.eq_ignore_ascii_case(other);
            let hop = rules::is_hop_by_hop(name) || named.holds(name) || is(b"upgrade");
            if !hop && !is(b"host") {
                sender.field(name, value);
            }
        }
        if rules::keeps_trailers(&head.fields) {
            sender.field(b"te", b"trailers");
        }
        sender.put_block(id, end);
        self.conn.expect_word();
    }

    fn read(&mut self) {
        while let Some(Event { stream, section, end }) = self.conn.next_event() {
            let heard = match self.conn.live(stream) {
                Some(known) if known.incoming.is_expected() => self.respond(stream, section, end),
                _ => self.conn.take_trailers(stream, section, end),
            };
            let code = match heard {
                Ok(()) => {
                    // What was welcome before it is waited for from now on.
                    self.conn.watch(stream);
                    continue;
                }
                Err(Flaw::Malformed) => Code::Protocol,
                Err(Flaw::Late) => Code::StreamClosed,
                // What it says would be too much for everybody behind us.
                Err(Flaw::Refused(_)) => Code::Cancel,
            };
            if let Err(code) = self.conn.break_stream(stream, code) {
                self.conn.refuse(code);
            }
        }
    }

    /// A response head has come.
    fn respond(&mut self, id: StreamId, section: Section, end: bool) -> Result<(), Flaw> {
        let stall = self.conn.limits.stall_timeout;
        let now = self.conn.clock.now();
        let Some(stream) = self.conn.live(id) else { return Ok(()) };
        let mut head = section.into_response()?;
        if head.status.is_informational() {
            stream.interim += 1;
            if end || stream.interim > INTERIM_MAX {
                return Err(Flaw::Malformed);
            }
            self.conn.actions.push_back(Action::Response { stream: id, head, end });
            return Ok(());
        }
        let method = if stream.is_head { Method::HEAD } else { Method::GET };
        let length = if framing::is_bodiless(head.status, &method) {
            Some(0)
        } else {
            framing::content_length(&head.fields).map_err(|_| Flaw::Malformed)?
        };
        head.fields.retain(|name, _| !rules::seems_to_frame(name));
        stream.answered = true;
        (stream.patience, stream.waits_in) = (stall, now);
        // By gRPC the end of a response is the end of the call.
        let reads_on = head.status.is_success() && !super::is_grpc(&head.fields);
        let held = reads_on && !stream.outgoing.is_told();
        stream.incoming.hold_end(held);
        stream.incoming.begin(length, end && !held).map_err(|_| Flaw::Malformed)?;
        if end && held {
            stream.incoming.finish(None).map_err(|_| Flaw::Malformed)?;
        }
        self.conn.actions.push_back(Action::Response { stream: id, head, end: end && !held });
        if end {
            self.conn.heard_all(id);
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
                self.conn.end_silence();
                self.conn.receive(bytes);
                self.read();
                Moved::In
            }
            Input::Eof | Input::Truncated => {
                self.conn.end_input();
                Moved::Neither
            }
            Input::Lost => {
                self.conn.lose(Reason::ConnectionLost);
                Moved::Neither
            }
            Input::Sent(count) => self.conn.sent(count),
            Input::Request { stream, head, end } => {
                self.request(stream, &head, end);
                Moved::Said
            }
            Input::Data { stream, bytes, end } => {
                self.conn.write(stream, bytes, end);
                named = Some(stream);
                Moved::Said
            }
            Input::Trailers(stream, fields) => {
                self.conn.write_trailers(stream, fields);
                named = Some(stream);
                Moved::Said
            }
            Input::Abort(stream) => {
                self.abort(stream);
                Moved::Neither
            }
            Input::Credit(stream, count) => {
                self.conn.credit(stream, count);
                named = Some(stream);
                Moved::Neither
            }
            Input::Drain => {
                self.conn.drain();
                Moved::Neither
            }
        };
        self.conn.settle(moved);
        if let Some(stream) = named {
            self.conn.watch(stream);
        }
    }

    fn tick(&mut self, now: Instant) {
        self.conn.clock.advance(now);
        while self.conn.fire() {
            self.conn.settle(Moved::Neither);
        }
        while let Some((id, late)) = self.conn.next_late() {
            let answered = self.conn.live(id).is_some_and(|stream| stream.answered);
            let reason = match late {
                Late::Sending if answered => Reason::BodyTimeout,
                Late::Sending => Reason::UpstreamTimeout,
                Late::Taking | Late::Ending => Reason::WriteTimeout,
            };
            self.conn.reset(id, Code::Cancel);
            self.conn.fail(id, reason, true);
            self.conn.settle(Moved::Neither);
        }
    }

    fn poll(&mut self) -> Option<Action> {
        self.conn.poll()
    }

    fn deadline(&self) -> Option<Instant> {
        self.conn.deadline()
    }
}

/// Interim responses to one request: far more than any service means to send, so that none can put
/// off its answer for ever.
const INTERIM_MAX: usize = 1000;
