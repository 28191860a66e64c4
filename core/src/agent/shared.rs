//! Connections to services that many calls share, by HTTP/2.
//!
//! A call goes on the first one that has room. If none has, it waits for the next, which is dialled
//! for one of those who wait: however many calls begin at once, one connection at a time is made.
//!
//! A service that has fallen silent may be gone or busy, and nobody can tell. So what it has is left to
//! it, and new calls wait for the first word: of the service on that connection, or on another one.

use super::Agent;
use super::call::{CallId, Path, Tail};
use super::conn::Conn;
use super::service::rest_unwanted;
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

/// The shared connections to a service, and who waits for one.
#[derive(Default, Debug)]
pub(super) struct Sharing {
    /// Those that are there.
    conns: Vec<ConnId>,
    /// The call for which one is being made.
    dialer: Option<CallId>,
    /// Calls for which none had room.
    waiting: VecDeque<CallId>,
    /// How many have ended one after the other while calls waited, and took none of them.
    useless: u8,
}

impl Sharing {
    /// A connection is no more.
    pub(super) fn forget(&mut self, conn: ConnId) {
        self.conns.retain(|other| *other != conn);
    }
}

/// So many connections are tried, and then all who wait are told that there is no service.
const USELESS_MAX: u8 = 2;
/// How often a request is made again that a service has not taken: some take few on each connection.
const REFUSALS_MAX: u8 = 8;

/// One such connection.
#[derive(Debug)]
pub(super) struct SharedConnection {
    /// To whose service.
    pub(super) listener: usize,
    /// For whom it is dialled.
    pub(super) dialer: Option<CallId>,
    /// Its machine, once it is connected.
    pub(super) http: Option<Machine>,
    /// The calls on it.
    calls: BTreeMap<StreamId, CallId>,
    /// Whether it ever had one.
    used: bool,
    /// When dialling has taken too long, or idleness.
    pub(super) due: Option<Instant>,
}

impl SharedConnection {
    pub(super) const fn new(listener: usize, dialer: CallId, due: Instant) -> Self {
        let dialer = Some(dialer);
        Self { listener, dialer, http: None, calls: BTreeMap::new(), used: false, due: Some(due) }
    }

    /// Passes on what the socket did.
    pub(super) fn feed(&mut self, now: Instant, event: Event) {
        self.tell(now, event.into());
    }

    /// Passes on a word of the request on this stream.
    pub(super) fn say(&mut self, now: Instant, stream: StreamId, word: Word) {
        let input = match word {
            Word::Data { bytes, end } => Input::Data { stream, bytes, end },
            Word::Trailers(fields) => Input::Trailers(stream, fields),
            Word::Credit(more) => Input::Credit(stream, more),
            Word::Reset(_) => {
                self.calls.remove(&stream);
                Input::Abort(stream)
            }
            // Requests begin with their stream, and nobody answers a service.
            Word::Request { .. } | Word::Response { .. } => return,
        };
        self.tell(now, input);
    }

    fn tell(&mut self, now: Instant, input: Input) {
        if let Some(http) = &mut self.http {
            http.handle(now, input);
        }
    }
}

impl Agent {
    /// Puts a call on a connection that others may share, or has it wait for one.
    pub(super) fn share(&mut self, at: usize, id: CallId) {
        if let Some(listener) = self.listeners.get_mut(at) {
            listener.sharing.waiting.push_back(id);
            self.serve_waiting(at);
        }
    }

    /// Puts those who wait on connections that have room, and has another made if there is none.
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
            // A busy service would not look at another connection either, though its system takes it.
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
                if sharing.useless < USELESS_MAX {
                    self.reach(id);
                } else {
                    // Somebody takes connections in the stead of a service that is gone.
                    sharing.useless = 0;
                    self.unreachable_service(id, Fault::Reset);
                }
            } else {
                return;
            }
        }
    }

    /// A call is over or elsewhere: if a connection was being made for it, the next one who waits
    /// sees to that.
    pub(super) fn stop_dialing(&mut self, at: usize, id: CallId) {
        if let Some(listener) = self.listeners.get_mut(at)
            && listener.sharing.dialer == Some(id)
        {
            listener.sharing.dialer = None;
            self.serve_waiting(at);
        }
    }

    /// No connection can be made for a call. Returns it, and whoever waits for the same one and would
    /// only find out the same; but for those who have found room on another by now.
    pub(super) fn shared_undialed(&mut self, at: usize, id: CallId) -> VecDeque<CallId> {
        if let Some(listener) = self.listeners.get_mut(at) {
            listener.sharing.waiting.push_front(id);
        }
        // Nothing is dialled by this: that is still being done for the call.
        self.serve_waiting(at);
        let Some(listener) = self.listeners.get_mut(at) else { return VecDeque::new() };
        listener.sharing.dialer = None;
        core::mem::take(&mut listener.sharing.waiting)
    }

    /// A connection is there.
    pub(super) fn shared_connected(&mut self, conn: ConnId) {
        let now = self.clock.now();
        let Some(held) = self.conns.get_mut(conn) else { return };
        let scheme = if held.is_plain() { "http" } else { "https" };
        let Some(shared) = held.shared_mut().filter(|shared| shared.http.is_none()) else { return };
        shared.http = Some(Machine::new(now, Arc::clone(&self.patient)).with_scheme(scheme));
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
        // It waits like the others from now on: the connection is not its own.
        if let Some(call) = dialer.and_then(|id| self.calls.get_mut(id)) {
            call.path = Path::Resolving { stale: None };
        }
        self.mark(conn);
        self.serve_waiting(at);
    }

    /// Gives a call's request to the machine of a connection. What another try would need is
    /// kept: a service may refuse a request, or leave before it has seen it.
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
            listener.sharing.useless = 0;
        }
        shared.tell(now, Input::Request { stream, head: replay.head, end: replay.end });
        if call.credit > 0 {
            shared.tell(now, Input::Credit(stream, call.credit));
        }
        let end = matches!(replay.tail, Tail::End);
        if end || !replay.body.is_empty() {
            shared.tell(now, Input::Data { stream, bytes: replay.body, end });
        }
        if let Tail::Trailers(fields) = replay.tail {
            shared.tell(now, Input::Trailers(stream, fields));
        }
        self.mark(conn);
    }

    /// Takes all that the machine on `conn` asks for.
    pub(super) fn drain_shared(&mut self, conn: ConnId) {
        while let Some(shared) = self.conns.get_mut(conn).and_then(Conn::shared_mut)
            && let Some(http) = &mut shared.http
            && let Some(action) = http.poll()
        {
            let strange = !http.is_greeted();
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
                        self.say_fields(id, Word::Trailers(fields));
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
                        self.exchanged(id);
                    }
                }
                client::Action::Failed { stream, reason, started } => {
                    if let Some(id) = shared.calls.remove(&stream) {
                        // A service that refuses where there is room sheds load, and is spared.
                        let sheds = http.next_stream().is_some();
                        if let Some(call) = self.calls.get_mut(id) {
                            call.replay.take_if(|_| sheds && call.retries > 0);
                        }
                        if strange && reason == Reason::BadResponse {
                            self.note_defect(id, Defect::of_all(Cause::NoHttp2));
                        } else if reason == Reason::BadResponse {
                            self.note_defect(id, Defect::of_all(Cause::BadHttp2));
                        }
                        self.broken(id, reason, true, started);
                    }
                }
                client::Action::Finish => self.actions.push_back(Action::Finish(conn)),
                client::Action::Closed(reason) => {
                    let at = shared.listener;
                    // Whoever does not greet in time may only be busy.
                    let is_late = matches!(reason, Reason::UpstreamTimeout | Reason::IdleTimeout);
                    let is_useless = !shared.used && !is_late;
                    self.remove(conn);
                    if let Some(listener) = self.listeners.get_mut(at)
                        && is_useless
                        && !listener.sharing.waiting.is_empty()
                    {
                        listener.sharing.useless += 1;
                    }
                    return self.serve_waiting(at);
                }
            }
        }
        self.settle_shared(conn);
    }

    /// An exchange is over. If its response came before the end of its request, the service did not
    /// want the rest.
    fn exchanged(&mut self, id: CallId) {
        if self.calls.get_mut(id).is_some_and(|call| call.response == Response::Ended) {
            self.say(id, rest_unwanted());
            self.finish(id, None);
        }
    }

    /// There may be room again for somebody who waits. If there is nobody, an idle connection is
    /// kept for a while: who ends it says by that which requests it has not taken.
    fn settle_shared(&mut self, conn: ConnId) {
        let now = self.clock.now();
        let Some(shared) = self.conns.get_mut(conn).and_then(Conn::shared_mut) else { return };
        let at = shared.listener;
        if shared.due.is_none() && shared.http.as_ref().is_some_and(Machine::is_idle) {
            shared.due = Some(now + self.limits.idle_timeout);
        }
        self.serve_waiting(at);
    }

    /// Begins nothing more on a connection, which ends with the last call on it.
    pub(super) fn leave_shared(&mut self, conn: ConnId) {
        let now = self.clock.now();
        if let Some(shared) = self.conns.get_mut(conn).and_then(Conn::shared_mut) {
            shared.tell(now, Input::Drain);
            self.mark(conn);
        }
    }

    /// The driver has lost a connection.
    pub(super) fn shared_lost(&mut self, conn: ConnId, fault: Fault) {
        let now = self.clock.now();
        if let Some(held) = self.conns.get_mut(conn) {
            held.lost = Some(fault);
            held.feed(now, Event::Lost(fault));
            self.drain_shared(conn);
        }
    }
}
