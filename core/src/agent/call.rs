//! The state of the calls that an agent serves, and the handling of their stream events.

use super::Agent;
use super::access;
use super::conn::Conn;
use super::host_rewrite::HostRewrite;
use super::names::Waiter;
use crate::call::{self, BUSY_BYTES, Record, Response};
use crate::head::{Fields, RequestHead};
use crate::host::{Action, Wire};
use crate::http1::{client, framing, rules};
use crate::http2;
use crate::id::{ConnId, ConnIds, ConnMap, Side, StreamId};
use crate::machine::Machine as _;
use crate::note::Note;
use crate::reason::Reason;
use crate::rpc::{self, Reset, Word};
use crate::varint::{narrow, wide};
use alloc::boxed::Box;
use bytes::BytesMut;

/// Identifies a call across all tunnels of an agent. A tunnel returns this ID with each of the
/// call's stream events.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct CallId(ConnId);

/// The table of calls in flight. It uses the same slot map type as the connection table, so a
/// lookup is an index operation.
#[derive(Debug)]
pub(super) struct Calls {
    ids: ConnIds,
    calls: ConnMap<Box<Call>>,
}

/// The state of one request that the agent is forwarding to a service.
#[derive(Debug)]
pub(super) struct Call {
    /// The tunnel on which the call arrived.
    pub(super) tunnel: ConnId,
    /// The call's stream on that tunnel.
    pub(super) stream: StreamId,
    /// The index of the listener (an endpoint and its service) that the call is for.
    pub(super) listener: usize,
    /// Whether the request is idempotent, non-idempotent or an upgrade.
    pub(super) kind: RequestKind,
    /// The transport to the service if the call uses HTTP/2, or `None` for HTTP/1.
    pub(super) http2: Option<Wire>,
    /// The state of the call's connection to the service.
    pub(super) path: Path,
    /// The number of times that the request has been retried.
    pub(super) retries: u8,
    /// The request received so far, kept until it is sent and for as long as a retry is possible.
    pub(super) replay: Option<Replay>,
    /// The response credit that the caller has granted, in bytes. Each new attempt starts with this
    /// credit.
    pub(super) credit: usize,
    /// Whether an earlier attempt may have reached the service.
    pub(super) started: bool,
    /// The number of request body bytes for which the agent has returned flow-control credit to the
    /// server.
    pub(super) taken: usize,
    /// During a retry, the number of request body bytes for which no credit must be returned,
    /// because an earlier attempt already returned it.
    pub(super) skip: usize,
    /// Body bytes transferred in both directions. Each time the count reaches `BUSY_BYTES`, it
    /// restarts and the call's tunnel is marked as busy with a large body.
    pub(super) moved: u64,
    /// Whether the whole request has been received.
    pub(super) request_complete: bool,
    /// How much of the response has been forwarded.
    pub(super) response: Response,
    /// Whether `100 Continue` has been forwarded. Some clients wait for it before they send a body.
    pub(super) continued: bool,
    /// For an upgrade request, the length of its body and the number of those bytes not yet sent to
    /// the service. Data after the body is held until the 101 response.
    pub(super) body: (usize, usize),
    /// The ID of the client's connection, if it uses connection-bound authentication such as NTLM.
    pub(super) client: Option<u64>,
    /// How the request's `Host` header was rewritten, so that URLs and cookies in the response
    /// headers can be translated back.
    pub(super) rewrite: Option<Box<HostRewrite>>,
    /// The access log record, if request logging is enabled.
    pub(super) record: Option<Box<Record>>,
}

/// The class of a request, which determines whether it can be retried and how its data is
/// forwarded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum RequestKind {
    /// A non-idempotent request, which must reach the service at most once.
    NonIdempotent,
    /// An idempotent request, which can be retried (RFC 9110, section 9.2.2).
    Idempotent,
    /// An upgrade request that the service has not yet accepted or declined. It must reach the
    /// service at most once.
    Upgrade,
    /// An upgraded connection, which carries raw bytes in both directions.
    Upgraded,
}

/// The state of a call's connection to its service.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Path {
    /// The call is waiting for a DNS lookup or for an HTTP/2 connection. If the lookup was started
    /// because all cached addresses failed, `stale` holds the last connection error.
    Resolving { stale: Option<crate::host::Fault> },
    /// The call is connecting to an address of its service. `tried` is the number of addresses that
    /// have already failed, and `cached` is set if the addresses came from the DNS cache.
    Dialing { conn: ConnId, tried: usize, cached: bool },
    /// The call is on an open connection. `stream` is used only for HTTP/2.
    Open { conn: ConnId, stream: http2::StreamId },
}

/// A buffered copy of a request, as far as it has been received.
#[derive(Clone, Debug)]
pub(super) struct Replay {
    pub(super) head: RequestHead,
    /// Whether the request has no body.
    pub(super) end: bool,
    pub(super) body: BytesMut,
    pub(super) tail: Tail,
}

/// How a buffered request body ends.
#[derive(Clone, Debug)]
pub(super) enum Tail {
    /// The body is not complete yet.
    Open,
    /// The body is complete and has no trailers.
    End,
    /// The body is complete and ends with these trailers.
    Trailers(Fields),
}

impl Calls {
    /// Creates an empty call table.
    pub(super) const fn new() -> Self {
        Self { ids: ConnIds::new(Side::Dialed), calls: ConnMap::new() }
    }

    /// Returns the number of calls in flight.
    pub(super) fn len(&self) -> usize {
        self.calls.len()
    }

    /// Adds a call and returns its ID.
    pub(super) fn insert(&mut self, call: Call) -> CallId {
        let id = self.ids.issue();
        self.calls.insert(id, Box::new(call));
        CallId(id)
    }

    /// Removes and returns a call.
    pub(super) fn remove(&mut self, id: CallId) -> Option<Box<Call>> {
        let call = self.calls.remove(id.0)?;
        self.ids.release(id.0);
        Some(call)
    }

    /// Returns the call, if it is still in flight.
    pub(super) fn get_mut(&mut self, id: CallId) -> Option<&mut Call> {
        self.calls.get_mut(id.0).map(|call| &mut **call)
    }
}

impl Call {
    /// Returns the call's service connection, if it is open.
    pub(super) fn open_on(&self) -> Option<ConnId> {
        match self.path {
            Path::Open { conn, .. } => Some(conn),
            Path::Resolving { .. } | Path::Dialing { .. } => None,
        }
    }

    /// Returns `true` if the request and the response are both complete.
    pub(super) fn is_over(&self) -> bool {
        self.response == Response::Ended && self.request_complete
    }
}

impl Replay {
    /// Appends a body chunk. The chunk is copied so that a short slice does not keep a large read
    /// buffer alive.
    ///
    /// The buffer is bounded by the initial flow-control window while no credit has been returned,
    /// and by `replay_bytes` after that.
    fn data(&mut self, bytes: &[u8], end: bool) {
        self.body.extend_from_slice(bytes);
        if end {
            self.tail = Tail::End;
        }
    }
}

impl Agent {
    /// Handles a new call from the server: checks access, then finds or opens a connection to the
    /// service.
    pub(super) fn begin_call(
        &mut self,
        tunnel: ConnId,
        listener: usize,
        stream: StreamId,
        mut head: RequestHead,
        end: bool,
    ) {
        let Some(settings) = self.listeners.get(listener) else { return };
        // The body of an upgrade request must be buffered, so ignore the upgrade if the body
        // exceeds `replay_bytes`. Real clients do not send such requests.
        let offers = !end && head.fields.get("upgrade").is_some();
        let body = offers.then(|| narrow(framing::upgrade_body_length(&head.fields)));
        let body = body.filter(|body| *body <= self.limits.replay_bytes);
        let (upgrade, body) = (body.is_some(), body.map_or((0, 0), |body| (body, body)));
        let client = super::heads::connection(&head);
        let allowed = settings.rule.as_ref().map_or(Ok(()), |rule| access::check(rule, &mut head));
        let http2 = settings.http2(&head.fields, upgrade);
        let rewrite = super::heads::prepare(&mut head, upgrade, settings);
        let record = self.log_requests.then(|| Box::new(self.record(&head, http2.is_some())));
        let kind = match (upgrade, head.method.is_idempotent()) {
            (true, _) => RequestKind::Upgrade,
            (false, true) => RequestKind::Idempotent,
            (false, false) => RequestKind::NonIdempotent,
        };
        let replay = Replay { head, end, body: BytesMut::new(), tail: Tail::Open };
        let call = self.calls.insert(Call {
            tunnel,
            stream,
            listener,
            kind,
            http2,
            path: Path::Resolving { stale: None },
            retries: 0,
            replay: Some(replay),
            credit: 0,
            started: false,
            taken: 0,
            skip: 0,
            moved: 0,
            request_complete: end,
            response: Response::None,
            continued: false,
            body,
            client,
            rewrite,
            record,
        });
        self.untagged.push((stream, call));
        self.feed_rpc(tunnel, rpc::Input::Tag { stream, tag: call });
        if self.paused {
            self.reset(call, Reason::Paused, false);
        } else if let Err(refused) = allowed {
            self.deny(call, refused);
        } else {
            self.connect(call);
        }
    }

    /// Creates the access log record for a request.
    fn record(&self, head: &RequestHead, http2: bool) -> Record {
        let id = head.fields.get("x-request-id").map(call::text).unwrap_or_default();
        let mut record = Record::new(self.clock.now(), id, Some(head.method.clone()));
        record.http2 = http2;
        record.path = if self.log_queries { call::text(head.target()) } else { call::path(head) };
        record
    }

    /// Handles a stream event that the server sent for a call.
    pub(super) fn handle_stream_event(&mut self, id: CallId, word: Word) {
        match word {
            Word::Request { .. } | Word::Response { .. } => {}
            Word::Data { bytes, end } => self.data(id, bytes, end),
            Word::Trailers(fields) => self.trailers(id, fields),
            Word::Credit(count) => self.credit(id, count),
            Word::Reset(reset) => self.canceled(id, reset.reason),
        }
    }

    fn data(&mut self, id: CallId, mut bytes: BytesMut, end: bool) {
        let now = self.clock.now();
        let Some(call) = self.calls.get_mut(id) else { return };
        if call.request_complete {
            return;
        }
        self.moved(id, bytes.len());
        let Some(call) = self.calls.get_mut(id) else { return };
        if let Some(record) = &mut call.record {
            record.bytes_in = record.bytes_in.saturating_add(wide(bytes.len()));
        }
        if call.kind == RequestKind::Upgrade
            && call.body.1 > 0
            && let Some(conn) = call.open_on()
            && let Some(http) =
                self.conns.get_mut(conn).and_then(Conn::service_mut).and_then(|l| l.http.as_mut())
        {
            let piece = bytes.split_to(bytes.len().min(call.body.1));
            call.body.1 -= piece.len();
            call.replay.iter_mut().for_each(|replay| replay.data(&piece, false));
            http.handle(now, client::Input::Data { bytes: piece, end: call.body.1 == 0 });
            self.mark(conn);
        }
        let Some(call) = self.calls.get_mut(id) else { return };
        call.request_complete = end;
        let waits = call.kind == RequestKind::Upgrade;
        let conn = call.open_on().filter(|_| !waits).and_then(|conn| self.conns.get_mut(conn));
        let Some(conn) = conn else {
            if let Some(replay) = &mut call.replay {
                replay.data(&bytes, end);
            }
            return;
        };
        if let Some(replay) = &mut call.replay {
            let size = replay.body.len().saturating_add(bytes.len());
            let sent = conn.service_mut().is_some_and(|service| service.has_sent());
            if (sent && call.kind != RequestKind::Idempotent) || size > self.limits.replay_bytes {
                call.replay = None;
            } else {
                replay.data(&bytes, end);
            }
        }
        self.pass(id, Word::Data { bytes, end });
        self.finish_if_complete(id);
    }

    /// Counts a call's transferred body bytes. After every `BUSY_BYTES`, marks the call's tunnel as
    /// busy with a large body, which may make the agent open an extra tunnel.
    pub(super) fn moved(&mut self, id: CallId, count: usize) {
        let Some(call) = self.calls.get_mut(id) else { return };
        call.moved = call.moved.saturating_add(wide(count));
        if call.moved >= BUSY_BYTES {
            call.moved = 0;
            let tunnel = call.tunnel;
            self.mark_busy(tunnel);
        }
    }

    fn trailers(&mut self, id: CallId, mut fields: Fields) {
        let Some(call) = self.calls.get_mut(id) else { return };
        if matches!(call.kind, RequestKind::Upgrade | RequestKind::Upgraded) {
            // An upgraded connection cannot carry trailers, so treat them as the end of the stream.
            return self.data(id, BytesMut::new(), true);
        }
        rules::strip_trailers(&mut fields);
        if core::mem::replace(&mut call.request_complete, true) {
            return;
        }
        if let Some(replay) = &mut call.replay {
            replay.tail = Tail::Trailers(fields.clone());
        }
        self.pass(id, Word::Trailers(fields));
        self.finish_if_complete(id);
    }

    fn credit(&mut self, id: CallId, count: usize) {
        if let Some(call) = self.calls.get_mut(id) {
            call.credit = call.credit.saturating_add(count);
            self.pass(id, Word::Credit(count));
        }
    }

    /// Forwards a stream event to the service, if the call has an open connection.
    fn pass(&mut self, id: CallId, word: Word) {
        let now = self.clock.now();
        if let Some(Path::Open { conn, stream }) = self.calls.get_mut(id).map(|call| call.path)
            && let Some(held) = self.conns.get_mut(conn)
        {
            held.forward(now, stream, word);
            self.mark(conn);
        }
    }

    /// Queues the call's connection for polling, and finishes the call if it is now complete.
    fn finish_if_complete(&mut self, id: CallId) {
        let Some(call) = self.calls.get_mut(id) else { return };
        let over = call.is_over();
        if let Some(conn) = call.open_on() {
            self.mark(conn);
        }
        if over {
            self.finish(id, None);
        }
    }

    /// Handles the server's reset of a call.
    fn canceled(&mut self, id: CallId, reason: Reason) {
        let Some(call) = self.calls.get_mut(id) else { return };
        let tunnel = self.conns.get_mut(call.tunnel).and_then(Conn::tunnel_mut);
        let is_graceful = reason == Reason::Closed && tunnel.is_some_and(|tunnel| tunnel.is_open());
        let abandoned = is_graceful && call.request_complete && call.response < Response::Ended;
        let reason = if abandoned { Reason::Canceled } else { reason };
        match call.path {
            Path::Resolving { .. } => {
                let listener = self.listeners.get(call.listener);
                if let Some(service) = listener.map(|listener| listener.service) {
                    self.names.leave(service, Waiter::Call(id));
                }
            }
            Path::Dialing { conn, .. } => self.remove(conn),
            Path::Open { .. } => {
                self.pass(id, Word::Reset(Reset { reason, started: true }));
            }
        }
        self.finish(id, Some(reason));
    }

    /// Sends a stream event for a call to the server.
    pub(super) fn send_to_server(&mut self, id: CallId, word: Word) {
        let Some(call) = self.calls.get_mut(id) else { return };
        let (tunnel, stream) = (call.tunnel, call.stream);
        self.feed_rpc(tunnel, rpc::Input::Say { stream, word });
    }

    /// Aborts a call and sends a reset to the server.
    pub(super) fn reset(&mut self, id: CallId, reason: Reason, started: bool) {
        self.send_to_server(id, Word::Reset(Reset { reason, started }));
        self.finish(id, Some(reason));
    }

    /// Removes a finished call and emits its access log event.
    pub(super) fn finish(&mut self, id: CallId, reason: Option<Reason>) {
        let now = self.clock.now();
        let Some(call) = self.calls.remove(id) else { return };
        let local = call.open_on().and_then(|conn| self.conns.get_mut(conn));
        if let Some(local) = local.and_then(Conn::service_mut) {
            local.call = None;
        }
        if call.http2.is_some() {
            self.stop_dialing(call.listener, id);
        }
        let Some(mut record) = call.record else { return };
        record.endpoint = self.endpoint(call.listener);
        record.reason = record.reason.or(reason);
        self.actions.push_back(Action::Note(Note::Request(record.note(now))));
    }
}
