//! HTTP/2 connections to local services, each shared by many calls.
//!
//! A call uses the first connection that has a stream available. If none has, the call waits for a
//! new connection, which is dialed on behalf of one of the waiting calls. Only one connection is
//! dialed at a time, however many calls start at once.
//!
//! A service that stops responding may be down or just busy, and the agent cannot distinguish the
//! two. Calls in flight therefore stay on their connection, and new calls wait until the service
//! sends data on that connection or on a new one.

use super::Agent;
use super::call::{CallId, Path, Tail};
use super::conn::Conn;
use super::service::stop_sending;
use crate::call::Response;
use crate::host::{Action, Event, Fault};
use crate::http1::{Cause, Defect};
use crate::http2::StreamId;
use crate::http2::client::{self, Input, Machine};
use crate::id::ConnId;
use crate::machine::Machine as _;
use crate::reason::Reason;
use crate::rpc::Word;
use crate::time::Instant;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The HTTP/2 connections to a service, and the calls that are waiting for one.
#[derive(Default, Debug)]
pub(super) struct Sharing {
    /// The established connections.
    conns: Vec<ConnId>,
    /// The waiting call for which a new HTTP/2 connection is being dialed, if any.
    dialer: Option<CallId>,
    /// Calls that are waiting for a connection with an available stream.
    waiting: VecDeque<CallId>,
    /// The number of consecutive connections that closed without carrying any of the waiting calls.
    unused_closes: u8,
}

impl Sharing {
    /// Removes a closed connection.
    pub(super) fn forget(&mut self, conn: ConnId) {
        self.conns.retain(|other| *other != conn);
    }
}

/// The number of consecutive HTTP/2 connections that may close without carrying a call. At this
/// count, all waiting calls fail with `ServiceUnreachable`.
const UNUSED_CLOSES_MAX: u8 = 2;
/// The maximum number of retries of a request that the service refused unprocessed. Some services
/// accept only a few requests per connection.
const REFUSALS_MAX: u8 = 8;

/// An HTTP/2 connection to a local service.
#[derive(Debug)]
pub(super) struct SharedConnection {
    /// The index of the listener whose service this connection leads to.
    pub(super) listener: usize,
    /// The call on whose behalf the connection is being dialed.
    pub(super) dialer: Option<CallId>,
    /// The HTTP/2 client state machine, or `None` while connecting.
    pub(super) http: Option<Machine>,
    /// The calls in flight, keyed by stream.
    calls: BTreeMap<StreamId, CallId>,
    /// Whether the connection has ever carried a call.
    used: bool,
    /// The deadline of the connect timeout or the idle timeout.
    pub(super) due: Option<Instant>,
}

impl SharedConnection {
    pub(super) const fn new(listener: usize, dialer: CallId, due: Instant) -> Self {
        let dialer = Some(dialer);
        Self { listener, dialer, http: None, calls: BTreeMap::new(), used: false, due: Some(due) }
    }

    /// Passes a socket event to the HTTP/2 state machine.
    pub(super) fn feed(&mut self, now: Instant, event: Event) {
        self.handle_input(now, event.into());
    }

    /// Passes a stream event from the caller to the HTTP/2 stream `stream`.
    pub(super) fn forward(&mut self, now: Instant, stream: StreamId, word: Word) {
        let input = match word {
            Word::Data { bytes, end } => Input::Data { stream, bytes, end },
            Word::Trailers(fields) => Input::Trailers(stream, fields),
            Word::Credit(more) => Input::Credit(stream, more),
            Word::Reset(_) => {
                self.calls.remove(&stream);
                Input::Abort(stream)
            }
            // Request heads go through `begin_stream`, and responses are never sent to a service.
            Word::Request { .. } | Word::Response { .. } => return,
        };
        self.handle_input(now, input);
    }

    fn handle_input(&mut self, now: Instant, input: Input) {
        if let Some(http) = &mut self.http {
            http.handle(now, input);
        }
    }
}

impl Agent {
    /// Assigns a call to an HTTP/2 connection, or queues it until one is available.
    pub(super) fn share(&mut self, at: usize, id: CallId) {
        if let Some(listener) = self.listeners.get_mut(at) {
            listener.sharing.waiting.push_back(id);
            self.serve_waiting(at);
        }
    }

    /// Assigns waiting calls to connections with available streams, and dials a new connection if
    /// there are none.
    fn serve_waiting(&mut self, at: usize) {
        while let Some(sharing) = self.listeners.get_mut(at).map(|listener| &mut listener.sharing)
            && let Some(id) = sharing.waiting.front().copied()
        {
            let open = || {
                let all = sharing.conns.iter();
                all.filter_map(|conn| {
                    Some((*conn, self.conns.get(*conn)?.shared()?.http.as_ref()?))
                })
            };
            let silent = open().any(|(_, http)| http.is_silent());
            // If the service has stopped responding, use a new connection only after its HTTP/2
            // preface arrives. The kernel accepts connections even if the service is too busy to
            // read them.
            let greets = |http: &Machine| silent && !http.is_silent() && !http.is_greeted();
            let room = open().find_map(|(conn, http)| {
                let stream = http.next_stream()?;
                (!http.is_silent() && !greets(http)).then_some((conn, stream))
            });
            let greeting = open().any(|(_, http)| greets(http) && !http.is_leaving());
            if self.calls.get_mut(id).is_none() {
                sharing.waiting.pop_front();
            } else if let Some((conn, stream)) = room {
                sharing.waiting.pop_front();
                self.begin_stream(conn, stream, id);
            } else if sharing.dialer.is_none() && !greeting {
                sharing.waiting.pop_front();
                sharing.dialer = Some(id);
                if sharing.unused_closes < UNUSED_CLOSES_MAX {
                    self.resolve_service(id);
                } else {
                    // Connections keep closing unused, so the service is probably down behind
                    // something that still accepts them, such as a port forwarder.
                    sharing.unused_closes = 0;
                    self.unreachable_service(id, Fault::Reset);
                }
            } else {
                return;
            }
        }
    }

    /// Handles a call that no longer needs an HTTP/2 connection. If a connection was being dialed
    /// for that call, the next waiting call takes over the dial.
    pub(super) fn stop_dialing(&mut self, at: usize, id: CallId) {
        if let Some(listener) = self.listeners.get_mut(at)
            && listener.sharing.dialer == Some(id)
        {
            listener.sharing.dialer = None;
            self.serve_waiting(at);
        }
    }

    /// Handles a failed attempt to open an HTTP/2 connection. Returns the calls that must fail: the
    /// call that dialed, and all waiting calls for which no existing connection has a free stream.
    pub(super) fn on_shared_dial_failed(&mut self, at: usize, id: CallId) -> VecDeque<CallId> {
        if let Some(listener) = self.listeners.get_mut(at) {
            listener.sharing.waiting.push_front(id);
        }
        // Assign waiting calls to existing connections. This cannot start another dial, because
        // `dialer` still marks one as in progress.
        self.serve_waiting(at);
        let Some(listener) = self.listeners.get_mut(at) else { return VecDeque::new() };
        listener.sharing.dialer = None;
        core::mem::take(&mut listener.sharing.waiting)
    }

    /// Starts HTTP/2 on a newly established connection and assigns waiting calls to it.
    pub(super) fn shared_connected(&mut self, conn: ConnId) {
        let now = self.clock.now();
        let Some(held) = self.conns.get_mut(conn) else { return };
        let scheme = if held.is_plain() { "http" } else { "https" };
        let Some(shared) = held.shared_mut().filter(|shared| shared.http.is_none()) else { return };
        shared.http = Some(Machine::new(now, Arc::clone(&self.service_limits)).with_scheme(scheme));
        shared.due = None;
        let (at, dialer) = (shared.listener, shared.dialer.take());
        if let Some(listener) = self.listeners.get_mut(at) {
            listener.unreachable = false;
            listener.sharing.conns.push(conn);
            listener.sharing.dialer = None;
            if let Some(id) = dialer {
                listener.sharing.waiting.push_front(id);
            }
        }
        // Any call can use the new connection, so the call that dialed it now waits for a stream
        // like the others.
        if let Some(call) = dialer.and_then(|id| self.calls.get_mut(id)) {
            call.path = Path::Resolving { stale: None };
        }
        self.mark(conn);
        self.serve_waiting(at);
    }

    /// Sends a call's request on a new HTTP/2 stream. Keeps a copy for a retry, because the service
    /// can refuse the stream or shut down before processing it.
    fn begin_stream(&mut self, conn: ConnId, stream: StreamId, id: CallId) {
        let now = self.clock.now();
        let Some(call) = self.calls.get_mut(id) else { return };
        let Some(shared) = self.conns.get_mut(conn).and_then(Conn::shared_mut) else { return };
        let Some(replay) = call.replay.take() else { return };
        call.path = Path::Open { conn, stream };
        let is_short = replay.body.len() <= self.limits.replay_bytes;
        let is_kept = !call.started && call.retries < REFUSALS_MAX && is_short;
        call.replay = is_kept.then(|| replay.clone());
        shared.calls.insert(stream, id);
        (shared.used, shared.due) = (true, None);
        if let Some(listener) = self.listeners.get_mut(shared.listener) {
            listener.sharing.unused_closes = 0;
        }
        shared.handle_input(now, Input::Request { stream, head: replay.head, end: replay.end });
        if call.credit > 0 {
            shared.handle_input(now, Input::Credit(stream, call.credit));
        }
        let end = matches!(replay.tail, Tail::End);
        if end || !replay.body.is_empty() {
            shared.handle_input(now, Input::Data { stream, bytes: replay.body, end });
        }
        if let Tail::Trailers(fields) = replay.tail {
            shared.handle_input(now, Input::Trailers(stream, fields));
        }
        self.mark(conn);
    }

    /// Polls the HTTP/2 state machine of `conn` and handles all its actions.
    pub(super) fn drain_shared(&mut self, conn: ConnId) {
        while let Some(shared) = self.conns.get_mut(conn).and_then(Conn::shared_mut)
            && let Some(http) = &mut shared.http
            && let Some(action) = http.poll()
        {
            let no_preface = !http.is_greeted();
            let call = |stream| shared.calls.get(&stream).copied();
            match action {
                client::Action::Response { stream, head, end } => {
                    if let Some(id) = call(stream) {
                        self.pass_head(id, head, end);
                    }
                }
                client::Action::Data { stream, bytes, end } => {
                    if let Some(id) = call(stream) {
                        self.response_data(id, bytes, end);
                    }
                }
                client::Action::Trailers(stream, fields) => {
                    if let Some(id) = call(stream) {
                        self.send_headers(id, Word::Trailers(fields));
                        self.response_ended(id);
                    }
                }
                client::Action::Taken(stream, count) => {
                    if let Some(id) = call(stream) {
                        self.taken(id, count);
                    }
                }
                client::Action::Finished(stream) => {
                    if let Some(id) = shared.calls.remove(&stream) {
                        self.on_stream_finished(id);
                    }
                }
                client::Action::Failed { stream, reason, started } => {
                    if let Some(id) = shared.calls.remove(&stream) {
                        // A service that refuses a stream below its concurrency limit is shedding
                        // load, so retry at most once.
                        let sheds = http.next_stream().is_some();
                        if let Some(call) = self.calls.get_mut(id) {
                            call.replay.take_if(|_| sheds && call.retries > 0);
                        }
                        if no_preface && reason == Reason::BadResponse {
                            self.note_defect(id, Defect::for_response(Cause::NoHttp2));
                        } else if reason == Reason::BadResponse {
                            self.note_defect(id, Defect::for_response(Cause::BadHttp2));
                        }
                        self.retry_or_reset(id, reason, true, started);
                    }
                }
                client::Action::Finish => self.actions.push_back(Action::Finish(conn)),
                client::Action::Closed(reason) => {
                    let at = shared.listener;
                    // Do not count a timeout as a connection that closed unused: the service may
                    // just be slow to send its HTTP/2 preface.
                    let is_late = matches!(reason, Reason::UpstreamTimeout | Reason::IdleTimeout);
                    let is_unused = !shared.used && !is_late;
                    self.remove(conn);
                    if let Some(listener) = self.listeners.get_mut(at)
                        && is_unused
                        && !listener.sharing.waiting.is_empty()
                    {
                        listener.sharing.unused_closes += 1;
                    }
                    return self.serve_waiting(at);
                }
            }
        }
        self.settle_shared(conn);
    }

    /// Handles a finished HTTP/2 stream. If the response completed before the request did, stops
    /// the rest of the request.
    fn on_stream_finished(&mut self, id: CallId) {
        if self.calls.get_mut(id).is_some_and(|call| call.response == Response::Ended) {
            self.send_to_server(id, stop_sending());
            self.finish(id, None);
        }
    }

    /// Starts the idle timeout of an HTTP/2 connection without calls, and assigns waiting calls to
    /// available streams. Reusing an idle HTTP/2 connection is safe: if the service closes it,
    /// `GOAWAY` identifies the requests that can be retried.
    fn settle_shared(&mut self, conn: ConnId) {
        let now = self.clock.now();
        let Some(shared) = self.conns.get_mut(conn).and_then(Conn::shared_mut) else { return };
        let at = shared.listener;
        if shared.due.is_none() && shared.http.as_ref().is_some_and(Machine::is_idle) {
            shared.due = Some(now + self.limits.idle_timeout);
        }
        self.serve_waiting(at);
    }

    /// Drains an HTTP/2 connection: it accepts no new calls and closes after its last one.
    pub(super) fn leave_shared(&mut self, conn: ConnId) {
        let now = self.clock.now();
        if let Some(shared) = self.conns.get_mut(conn).and_then(Conn::shared_mut) {
            shared.handle_input(now, Input::Drain);
            self.mark(conn);
        }
    }

    /// Handles an I/O error on an HTTP/2 service connection.
    pub(super) fn shared_lost(&mut self, conn: ConnId, fault: Fault) {
        let now = self.clock.now();
        if let Some(held) = self.conns.get_mut(conn) {
            held.lost = Some(fault);
            held.feed(now, Event::Lost(fault));
            self.drain_shared(conn);
        }
    }
}
