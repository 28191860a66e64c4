//! The server side of one HTTP/2 connection.
//!
//! Its words are those of [`http1::server`], with the number of the stream that is meant. Four
//! things are other than there:
//!
//! - Each stream that [`Action::Request`] or [`Action::Malformed`] has named ends with exactly one
//!   [`Action::Finished`] or [`Action::Canceled`], also when the connection ends, unless the parent
//!   has said [`Input::Abort`]. After either nothing more is said of it.
//! - A stream that was canceled counts among those that a client may have at once until the parent
//!   has said [`Input::Abort`] for it: whoever resets requests as fast as it makes them must not
//!   have more work done for it than others (CVE-2023-44487). So answer each `Canceled` with an
//!   `Abort` as soon as the call is over, or the client will find its requests refused.
//! - The whole connection must be handed over from the [`PREFACE`](super::PREFACE) on.
//! - [`Input::Drain`] is right for a node that will stop and for one that stops: a client loses
//!   nothing by it, since it hears which requests were not taken. There is no `Last`.
//!
//! A request that takes trailers has `te: trailers` and the `connection` that names it, which
//! HTTP/2 does without. An extended CONNECT for a WebSocket (RFC 8441) is a request to upgrade
//! here, as from HTTP/1: GET with `Upgrade`, `Sec-WebSocket-Version` and a `Sec-WebSocket-Key` that
//! this machine makes. Its 101 goes out as a 200. Then data is raw, and `end` is what FIN is
//! elsewhere.
//!
//! [`http1::server`]: crate::http1::server

use super::StreamId;
use super::connection::{Connection, Moved, Side};
use super::flow::Incoming;
use super::frame::Code;
use super::receiving::Event;
use super::section::{Asked, Flaw, Section};
use super::settings;
use super::stream::{Late, Upgrade};
use crate::head::{Fields, ResponseHead};
use crate::http1::rules::{self, Named};
use crate::http1::{framing, server::Request};
use crate::limits::Limits;
use crate::outbox::Outbox;
use crate::reason::Reason;
use crate::seed::{Dice, Seed};
use crate::time::Instant;
use crate::wall::Wall;
use crate::ws::handshake;
use alloc::format;
use alloc::sync::Arc;
use bytes::BytesMut;
use core::time::Duration;
use http::{Method, StatusCode, Version};

/// What the server machine is told.
#[derive(Debug)]
pub enum Input {
    /// Bytes from the client, the preface included.
    Received(BytesMut),
    /// The client's FIN: it has given up what is not answered.
    Eof,
    /// The client's FIN, which anybody on the way may have made up. Frames say themselves where
    /// they end, so this is the same.
    Truncated,
    /// The socket broke.
    Lost,
    /// The socket took so many bytes of the outbox.
    Sent(usize),
    /// The head of a response, interim (1xx) or final. The machine leaves out what concerns one hop
    /// of HTTP/1, and dates it.
    Respond {
        /// To which request.
        stream: StreamId,
        /// The head.
        head: ResponseHead,
        /// Whether no body follows.
        end: bool,
    },
    /// Some of a response's body, or raw bytes after a 101.
    Data {
        /// Of which response.
        stream: StreamId,
        /// The bytes.
        bytes: BytesMut,
        /// Whether these are the last.
        end: bool,
    },
    /// The trailer section, which ends a response.
    Trailers(StreamId, Fields),
    /// Break off: what was begun must not look complete. Nothing more is said of the stream. After
    /// [`Action::Canceled`]: the work for it has ended.
    Abort(StreamId),
    /// So many more bytes of a request's body (or raw bytes) are welcome; none are at first. What
    /// the client may send ahead of that is held here.
    Credit(StreamId, usize),
    /// What time of day it is: a response without `Date` is dated so. Before the first of these
    /// none is.
    Wall(Wall),
    /// Take no new requests, finish those under way, and close.
    Drain,
}

/// What the server machine asks for.
#[derive(PartialEq, Eq, Debug)]
pub enum Action {
    /// A request's head is complete. Its version is HTTP/2, and its first field `host`, by which
    /// the client has named the authority.
    Request(StreamId, Request),
    /// A request that is refused, but may have an answer that says why. Answer it with
    /// [`Input::Respond`]; nothing more comes of it.
    Malformed(StreamId, Reason),
    /// Some of a request's body, within credit, or raw bytes after a 101.
    Data {
        /// Of which request.
        stream: StreamId,
        /// The bytes; empty only with `end`.
        bytes: BytesMut,
        /// Whether these are the last.
        end: bool,
    },
    /// A request's trailer section, which ends it.
    Trailers(StreamId, Fields),
    /// So many bytes of a response's body have gone to the socket.
    Taken(StreamId, usize),
    /// The response is complete and sent, and with it the exchange. What may still come of the
    /// request is dropped.
    Finished(StreamId),
    /// The client has reset the stream or is gone ([`Reason::Canceled`]), is too slow, or has
    /// broken the rules in it: reset the call, and say [`Input::Abort`] once that is done.
    Canceled(StreamId, Reason),
    /// Send FIN when the outbox is empty.
    Finish,
    /// The connection is over: drop it. The last action.
    Closed(Reason),
}

/// The server side of one HTTP/2 connection.
#[derive(Debug)]
pub struct Machine {
    conn: Connection<Action>,
    /// Draws the keys of new `WebSocket`s.
    keys: Dice,
    /// What time of day it is, as far as anybody has said.
    wall: Option<Wall>,
}

impl Machine {
    /// A connection on which a client has begun to speak HTTP/2. From `seed` come the keys with
    /// which a `WebSocket` is asked for.
    pub fn new(now: Instant, limits: Arc<Limits>, seed: Seed) -> Self {
        let mut conn = Connection::new(now, limits, Side::Server);
        conn.set(&[
            (settings::MAX_CONCURRENT_STREAMS, streams_max(&conn.limits)),
            (settings::INITIAL_WINDOW_SIZE, conn.stream_window()),
            (settings::MAX_HEADER_LIST_SIZE, conn.limits.head_bytes),
            (settings::ENABLE_CONNECT_PROTOCOL, 1),
        ]);
        conn.widen();
        Self { conn, keys: seed.roll(), wall: None }
    }

    /// What waits to be written.
    pub fn outbox(&self) -> &Outbox {
        &self.conn.sender.outbox
    }

    /// How many bytes would be taken now.
    pub fn room(&self) -> usize {
        self.conn.room()
    }

    /// Whether no request is under way and nothing waits.
    pub fn is_idle(&self) -> bool {
        self.conn.is_idle()
    }

    /// Whether the client is the one that has to go on with this request's body, for which it waits
    /// for no permission (`Expect`). It has `body_timeout` for that.
    pub fn owes_body(&self, stream: StreamId) -> bool {
        let stream = self.conn.streams.get(&stream);
        stream.is_some_and(|stream| stream.incoming.is_wanted() && stream.permission.is_zero())
    }

    /// Whether all waits for the client: to read, or to go on with each of its requests. A call by gRPC
    /// may be silent for as long as it likes.
    pub(crate) fn waits_for_client(&self) -> bool {
        let mut streams = self.conn.streams.iter();
        !self.outbox().is_empty()
            || streams.all(|(id, stream)| {
                let silent = stream.is_grpc || stream.upgrade == Upgrade::Granted;
                stream.outgoing.waits() || self.owes_body(*id) && !silent
            })
    }

    /// Whether a request is a call by gRPC, and wants such an answer also if its head was refused.
    pub fn is_grpc(&self, stream: StreamId) -> bool {
        self.conn.streams.get(&stream).is_some_and(|stream| stream.is_grpc)
    }

    /// Whether it was closed before all was written that had been said. Whoever has passed on an
    /// [`Action::Finish`] that the driver has not seen yet is to take it back.
    pub fn was_cut(&self) -> bool {
        self.conn.was_cut()
    }

    fn read(&mut self) {
        while let Some(Event { stream, section, end }) = self.conn.next_event() {
            let known = self.conn.live(stream).is_some();
            let (is_head, is_grpc) = (section.is_head(), section.is_grpc());
            let taken = if known {
                self.conn.take_trailers(stream, section, end)
            } else {
                self.begin(stream, section, end)
            };
            let code = match taken {
                Ok(()) => continue,
                Err(Flaw::Malformed) => Code::Protocol,
                Err(Flaw::Late) => Code::StreamClosed,
                Err(Flaw::Refused(Reason::StreamLimit)) => Code::RefusedStream,
                Err(Flaw::Refused(reason)) => {
                    if !known {
                        let window = self.conn.stream_window();
                        let stream = self.conn.open(stream, Incoming::new(window, None, end));
                        (stream.is_head, stream.is_grpc, stream.refused) = (is_head, is_grpc, true);
                    }
                    self.refuse(stream, reason);
                    if self.conn.spend_reset().is_err() {
                        // Others may share the connection, by a proxy that sees nothing wrong.
                        self.conn.drain();
                    }
                    continue;
                }
            };
            if let Err(code) = self.conn.break_stream(stream, code) {
                self.conn.refuse(code);
            }
        }
    }

    /// A client opens a stream.
    fn begin(&mut self, id: StreamId, section: Section, end: bool) -> Result<(), Flaw> {
        let conn = &mut self.conn;
        let limits = Arc::clone(&conn.limits);
        if conn.streams.len() + conn.canceled.len() >= streams_max(&limits) {
            return Err(Flaw::Refused(Reason::StreamLimit));
        }
        let asked = section.into_request(end, || handshake::key(&mut self.keys))?;
        let Asked { head, length, upgrade } = asked;
        let stream = conn.open(id, Incoming::new(conn.stream_window(), length, end));
        stream.is_head = head.method == Method::HEAD;
        stream.is_grpc = super::is_grpc(&head.fields);
        stream.patience = limits.body_timeout;
        if !end && head.fields.has_token("expect", "100-continue") {
            stream.permission = limits.response_timeout.min(limits.idle_timeout);
        }
        if upgrade {
            stream.upgrade = Upgrade::Offered;
            stream.incoming.pause(true);
        }
        let request = Request { head, version: Version::HTTP_2, end, upgrade };
        conn.actions.push_back(Action::Request(id, request));
        Ok(())
    }

    /// What a client sends in a stream cannot be taken: asks the parent for an answer, or breaks
    /// off the one that has begun.
    fn refuse(&mut self, id: StreamId, reason: Reason) {
        let Some(stream) = self.conn.streams.get_mut(&id) else { return };
        if stream.answered {
            self.conn.reset(id, Code::Cancel);
            return self.conn.fail(id, reason, true);
        }
        stream.incoming.discard();
        self.conn.actions.push_back(Action::Malformed(id, reason));
    }

    /// Takes a response head, interim or final.
    fn respond(&mut self, id: StreamId, head: &ResponseHead, end: bool) {
        let Some(stream) = self.conn.streams.get_mut(&id).filter(|stream| !stream.answered) else {
            return;
        };
        let switches = head.status == StatusCode::SWITCHING_PROTOCOLS;
        if stream.permission > Duration::ZERO {
            // The client waits for no 100 any more: its time for the body begins.
            stream.permission = Duration::ZERO;
            stream.waits_in = self.conn.clock.now();
        }
        if head.status.is_informational() && !switches {
            return self.put_head(id, head, head.status, false);
        }
        stream.answered = true;
        if switches {
            if stream.upgrade != Upgrade::Offered {
                self.conn.reset(id, Code::Internal);
                return self.conn.fail(id, Reason::BadResponse, true);
            }
            stream.upgrade = Upgrade::Granted;
            // Whoever only listens from now on is as good as any.
            stream.patience = Duration::MAX;
            stream.incoming.pause(false);
            let _ = stream.outgoing.begin(None, false);
            self.put_head(id, head, StatusCode::OK, false);
            return self.conn.deliver(id);
        }
        // A call that both sides may go on with for long is answered before the client has said all.
        stream.patience = stream.patience.max(self.conn.limits.stall_timeout);
        let method = if stream.is_head { Method::HEAD } else { Method::GET };
        stream.outgoing.bodiless = framing::is_bodiless(head.status, &method);
        let length = framing::content_length(&head.fields).ok().flatten();
        let length = length.filter(|_| !stream.outgoing.bodiless);
        if core::mem::replace(&mut stream.upgrade, Upgrade::No) == Upgrade::Offered {
            stream.incoming.discard();
        }
        if stream.outgoing.begin(length, end).is_err() {
            self.conn.reset(id, Code::Internal);
            return self.conn.fail(id, Reason::BadResponse, true);
        }
        self.put_head(id, head, head.status, end);
        if end {
            self.conn.said_all(id);
        }
    }

    /// Writes a response head, without what concerns one hop of HTTP/1.
    fn put_head(&mut self, id: StreamId, head: &ResponseHead, status: StatusCode, end: bool) {
        let sender = &mut self.conn.sender;
        let named = Named::by(&head.fields);
        let interim = head.status.is_informational();
        let bare = interim || status == StatusCode::NO_CONTENT;
        sender.begin();
        sender.field(b":status", status.as_str().as_bytes());
        for (name, value) in head.fields.iter() {
            let is = |other: &[u8]| name.eq_ignore_ascii_case(other);
            let hop = rules::is_hop_by_hop(name) || named.holds(name) || is(b"upgrade");
            let length = bare && is(b"content-length");
            let accepts = interim && is(b"sec-websocket-accept");
            if !(hop || length || accepts) {
                sender.field(name, value);
            }
        }
        if let Some(wall) = self.wall.filter(|_| !interim && head.fields.get("date").is_none()) {
            sender.field(b"date", format!("{wall}").as_bytes());
        }
        sender.put_block(id, end);
    }

    /// The parent gives a stream up, or has done with one that was given up.
    fn abort(&mut self, id: StreamId) {
        if !self.conn.canceled.remove(&id) && self.conn.forget(id).is_some() {
            self.conn.reset(id, Code::Internal);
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
            Input::Respond { stream, head, end } => {
                self.respond(stream, &head, end);
                named = Some(stream);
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
            Input::Wall(wall) => {
                self.wall = Some(wall);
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
            match late {
                Late::Sending => self.refuse(id, Reason::BodyTimeout),
                Late::Ending => self.conn.reset(id, Code::NoError),
                Late::Taking => {
                    self.conn.reset(id, Code::Cancel);
                    self.conn.fail(id, Reason::WriteTimeout, true);
                }
            }
            self.conn.watch(id);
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

/// How many streams a client may have at once.
fn streams_max(limits: &Limits) -> usize {
    limits.streams.min(limits.client_streams)
}
