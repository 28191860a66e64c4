//! The calls that an agent serves: what each holds, and what each of its words comes to.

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
use crate::prefetch::{self, Prefetch};
use crate::reason::Reason;
use crate::rpc::{self, Reset, Word};
use crate::varint::{narrow, wide};
use alloc::boxed::Box;
use bytes::BytesMut;

/// A call of one agent, over all its tunnels: the tag by which tunnels know it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct CallId(ConnId);

/// The calls under way. They are kept as connections are: a lookup is an index.
#[derive(Debug)]
pub(super) struct Calls {
    ids: ConnIds,
    calls: ConnMap<Box<Call>>,
}

/// One call.
#[derive(Debug)]
pub(super) struct Call {
    /// Over which tunnel it came.
    pub(super) tunnel: ConnId,
    /// What it is called there.
    pub(super) stream: StreamId,
    /// For which listener.
    pub(super) listener: usize,
    /// What its method and head say of it.
    pub(super) manner: Manner,
    /// By which wire its service is spoken with by HTTP/2, if it is.
    pub(super) http2: Option<Wire>,
    /// How its service is reached.
    pub(super) path: Path,
    /// How often that was tried again.
    pub(super) retries: u8,
    /// The request as far as it came, while it may have to be sent (again).
    pub(super) replay: Option<Replay>,
    /// Response bytes that the caller welcomes; counted while there is no response.
    pub(super) credit: usize,
    /// Whether an earlier try may have reached the service.
    pub(super) started: bool,
    /// Request bytes that the caller was told are taken.
    pub(super) taken: usize,
    /// Request bytes of a second try that the caller has been told of already.
    pub(super) skip: usize,
    /// Bytes of its bodies, both ways, since its tunnel was last busy with them.
    pub(super) moved: u64,
    /// Whether the request is complete.
    pub(super) asked: bool,
    /// How far the response is.
    pub(super) response: Response,
    /// Whether the caller was told to go on with its body: some wait for that.
    pub(super) continued: bool,
    /// Bytes of the body of a request for an upgrade, and how many of them its service has yet to
    /// be sent; what follows is held until the 101.
    pub(super) body: (usize, usize),
    /// The client's connection, if somebody has signed in on it.
    pub(super) client: Option<u64>,
    /// What is to be taken back of the service's name in the response.
    pub(super) rewrite: Option<Box<HostRewrite>>,
    /// What the log will say, if there is one.
    pub(super) record: Option<Box<Record>>,
}

/// What may be done with a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Manner {
    /// It may run once.
    Once,
    /// It may be repeated (RFC 9110, section 9.2.2).
    Idempotent,
    /// It may run once, and asks for an upgrade that was neither granted nor refused so far.
    Upgrade,
    /// It was upgraded: both directions carry raw bytes.
    Raw,
}

/// How a call's service is reached.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Path {
    /// An address is looked for. `stale` is what happened to all those known before, if they
    /// were tried.
    Resolving { stale: Option<crate::host::Fault> },
    /// A connection is being dialled, after `tried` others; `cached` says that the addresses
    /// were known before the call.
    Dialing { conn: ConnId, tried: usize, cached: bool },
    /// It is on a connection, by HTTP/2 on this stream of it.
    Open { conn: ConnId, stream: http2::StreamId },
}

/// A request as far as it came.
#[derive(Clone, Debug)]
pub(super) struct Replay {
    pub(super) head: RequestHead,
    /// Whether it ends with its head.
    pub(super) end: bool,
    pub(super) body: BytesMut,
    pub(super) tail: Tail,
}

/// How a request's body ends.
#[derive(Clone, Debug)]
pub(super) enum Tail {
    /// More may come.
    Open,
    /// Here.
    End,
    /// With trailers.
    Trailers(Fields),
}

impl Calls {
    /// None yet.
    pub(super) const fn new() -> Self {
        Self { ids: ConnIds::new(Side::Dialed), calls: ConnMap::new() }
    }

    /// How many are under way.
    pub(super) fn len(&self) -> usize {
        self.calls.len()
    }

    /// Adds one.
    pub(super) fn insert(&mut self, call: Call) -> CallId {
        let id = self.ids.issue();
        self.calls.insert(id, Box::new(call));
        CallId(id)
    }

    /// Takes one out.
    pub(super) fn remove(&mut self, id: CallId) -> Option<Box<Call>> {
        let call = self.calls.remove(id.0)?;
        self.ids.release(id.0);
        Some(call)
    }

    /// Has the cache fetch what lies so many pointers behind the entry of one.
    pub(super) fn prefetch(&self, id: CallId, depth: usize) {
        self.calls.prefetch(id.0, depth);
    }

    /// One of them, if it is still under way.
    pub(super) fn get_mut(&mut self, id: CallId) -> Option<&mut Call> {
        self.calls.get_mut(id.0).map(|call| &mut **call)
    }
}

impl Call {
    /// The connection that it is on, if any.
    pub(super) fn open_on(&self) -> Option<ConnId> {
        match self.path {
            Path::Open { conn, .. } => Some(conn),
            Path::Resolving { .. } | Path::Dialing { .. } => None,
        }
    }

    /// Whether nothing more will be said.
    pub(super) fn is_over(&self) -> bool {
        self.response == Response::Ended && self.asked
    }
}

impl Prefetch for Call {
    #[inline]
    fn prefetch(&self, depth: usize) {
        if let Some(replay) = &self.replay {
            replay.head.fields.prefetch(depth);
        }
        self.record.as_deref().filter(|_| depth == 0).into_iter().for_each(prefetch::value);
    }
}

impl Replay {
    /// Adds a copy of a piece of the body: a short piece may stand in a long buffer. What is
    /// held is at most the first window, because nothing of it was said to be taken, or
    /// `replay_bytes`.
    fn data(&mut self, bytes: &[u8], end: bool) {
        self.body.extend_from_slice(bytes);
        if end {
            self.tail = Tail::End;
        }
    }
}

impl Agent {
    /// The server calls: finds a connection to the service, or makes one.
    pub(super) fn begin_call(
        &mut self,
        tunnel: ConnId,
        listener: usize,
        stream: StreamId,
        mut head: RequestHead,
        end: bool,
    ) {
        let Some(settings) = self.listeners.get(listener) else { return };
        // Nobody sends a longer body with an offer, because it has to be held.
        let offers = !end && head.fields.get("upgrade").is_some();
        let body = offers.then(|| narrow(framing::offered_body(&head.fields)));
        let body = body.filter(|body| *body <= self.limits.replay_bytes);
        let (upgrade, body) = (body.is_some(), body.map_or((0, 0), |body| (body, body)));
        let client = super::heads::connection(&head);
        let allowed = settings.rule.as_ref().map_or(Ok(()), |rule| access::check(rule, &mut head));
        let http2 = settings.http2(&head.fields, upgrade);
        let rewrite = super::heads::prepare(&mut head, upgrade, settings);
        let record = self.log_requests.then(|| Box::new(self.record(&head, http2.is_some())));
        let manner = match (upgrade, head.method.is_idempotent()) {
            (true, _) => Manner::Upgrade,
            (false, true) => Manner::Idempotent,
            (false, false) => Manner::Once,
        };
        let replay = Replay { head, end, body: BytesMut::new(), tail: Tail::Open };
        let call = self.calls.insert(Call {
            tunnel,
            stream,
            listener,
            manner,
            http2,
            path: Path::Resolving { stale: None },
            retries: 0,
            replay: Some(replay),
            credit: 0,
            started: false,
            taken: 0,
            skip: 0,
            moved: 0,
            asked: end,
            response: Response::None,
            continued: false,
            body,
            client,
            rewrite,
            record,
        });
        self.untagged.push((stream, call));
        self.tell_rpc(tunnel, rpc::Input::Tag { stream, tag: call });
        if self.paused {
            self.reset(call, Reason::Paused, false);
        } else if let Err(refused) = allowed {
            self.deny(call, refused);
        } else {
            self.connect(call);
        }
    }

    /// What people will be told of a request.
    fn record(&self, head: &RequestHead, http2: bool) -> Record {
        let id = head.fields.get("x-request-id").map(call::text).unwrap_or_default();
        let mut record = Record::new(self.clock.now(), id, Some(head.method.clone()));
        record.http2 = http2;
        record.path = if self.log_queries { call::text(head.target()) } else { call::path(head) };
        record
    }

    /// The server said the next word of a call.
    pub(super) fn said(&mut self, id: CallId, word: Word) {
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
        if call.asked {
            return;
        }
        self.moved(id, bytes.len());
        let Some(call) = self.calls.get_mut(id) else { return };
        if let Some(record) = &mut call.record {
            record.bytes_in = record.bytes_in.saturating_add(wide(bytes.len()));
        }
        if call.manner == Manner::Upgrade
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
        call.asked = end;
        let waits = call.manner == Manner::Upgrade;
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
            if (sent && call.manner != Manner::Idempotent) || size > self.limits.replay_bytes {
                call.replay = None;
            } else {
                replay.data(&bytes, end);
            }
        }
        self.pass(id, Word::Data { bytes, end });
        self.after_word(id);
    }

    /// Counts a piece of a body.
    pub(super) fn moved(&mut self, id: CallId, count: usize) {
        let Some(call) = self.calls.get_mut(id) else { return };
        call.moved = call.moved.saturating_add(wide(count));
        if call.moved >= BUSY_BYTES {
            call.moved = 0;
            let tunnel = call.tunnel;
            self.keeps_busy(tunnel);
        }
    }

    fn trailers(&mut self, id: CallId, mut fields: Fields) {
        let Some(call) = self.calls.get_mut(id) else { return };
        if matches!(call.manner, Manner::Upgrade | Manner::Raw) {
            // Raw bytes have no trailers: they are the end.
            return self.data(id, BytesMut::new(), true);
        }
        rules::strip_trailers(&mut fields);
        if core::mem::replace(&mut call.asked, true) {
            return;
        }
        if let Some(replay) = &mut call.replay {
            replay.tail = Tail::Trailers(fields.clone());
        }
        self.pass(id, Word::Trailers(fields));
        self.after_word(id);
    }

    fn credit(&mut self, id: CallId, count: usize) {
        if let Some(call) = self.calls.get_mut(id) {
            call.credit = call.credit.saturating_add(count);
            self.pass(id, Word::Credit(count));
        }
    }

    /// Passes a word on to the service, if the call is on a connection.
    fn pass(&mut self, id: CallId, word: Word) {
        let now = self.clock.now();
        if let Some(Path::Open { conn, stream }) = self.calls.get_mut(id).map(|call| call.path)
            && let Some(held) = self.conns.get_mut(conn)
        {
            held.say(now, stream, word);
            self.mark(conn);
        }
    }

    /// Has the call's connection drained, and ends the call if that was its last word.
    fn after_word(&mut self, id: CallId) {
        let Some(call) = self.calls.get_mut(id) else { return };
        let over = call.is_over();
        if let Some(conn) = call.open_on() {
            self.mark(conn);
        }
        if over {
            self.finish(id, None);
        }
    }

    /// The server gave up on a call.
    fn canceled(&mut self, id: CallId, reason: Reason) {
        let Some(call) = self.calls.get_mut(id) else { return };
        let tunnel = self.conns.get_mut(call.tunnel).and_then(Conn::tunnel_mut);
        let said = reason == Reason::Closed && tunnel.is_some_and(|tunnel| tunnel.is_open());
        let abandoned = said && call.asked && call.response < Response::Ended;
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

    /// Says the next word of a call to the server.
    pub(super) fn say(&mut self, id: CallId, word: Word) {
        let Some(call) = self.calls.get_mut(id) else { return };
        let (tunnel, stream) = (call.tunnel, call.stream);
        self.tell_rpc(tunnel, rpc::Input::Say { stream, word });
    }

    /// Cuts a call short, and tells the server.
    pub(super) fn reset(&mut self, id: CallId, reason: Reason, started: bool) {
        self.say(id, Word::Reset(Reset { reason, started }));
        self.finish(id, Some(reason));
    }

    /// Forgets a call that is over, and logs it.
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
