//! The inspector's state machine, which stores the workers' batches and serves them over HTTP.

use super::filter::Filter;
use super::reply::{Error, Reply};
use super::route::{Expected, Route, route};
use super::store::{Entry, Selection, Store};
use super::{edit, json};
use http::{Method, StatusCode};
use pico_core::Instant;
use pico_core::agent::Message;
use pico_core::head::{Fields, RequestHead, ResponseHead};
use pico_core::host::{Action, Address, App, Input, Io};
use pico_core::http1::server as http1;
use pico_core::id::{ConnId, WorkerId};
use pico_core::internal::agent::accept_http;
use pico_core::internal::capture::{Batch, ReplayIds};
use std::mem;
use std::net::SocketAddr;
use std::time::Duration;

/// The state machine of the request inspector. It finishes on [`Message::Drain`].
#[derive(Debug)]
pub struct Server {
    io: Io<Self>,
    options: Options,
    store: Store,
    /// The start time, by which clients can detect a restart.
    started_ms: u64,
}

/// The configuration of a [`Server`].
#[derive(Clone, Debug)]
pub struct Options {
    /// The port on which the inspector listens.
    pub port: u16,
    /// The secret first segment of the inspector's URL.
    pub key: String,
    /// Returns whether the connection from an address to a port belongs to the agent's account.
    pub is_own_connection: fn(SocketAddr, u16) -> bool,
    /// The maximum number of bytes that the workers capture of each body.
    pub body_bytes: usize,
    /// The maximum memory of the stored requests, in bytes.
    pub store_bytes: usize,
    /// Returns the wall-clock time in milliseconds since the Unix epoch.
    pub unix_ms: fn() -> u64,
    /// Returns whether another agent exposes a port as a TCP endpoint.
    pub is_exposed: fn(u16) -> bool,
}

/// The state of a connection to the inspector.
#[derive(Debug)]
pub struct Client {
    /// The time of the accept or of the last request.
    last_active: Instant,
    peer: SocketAddr,
    is_head_request: bool,
    state: State,
}

#[derive(Default, Debug)]
enum State {
    /// There is no request, or it has been answered.
    #[default]
    Idle,
    /// The request's body is arriving.
    ReadingBody(Route, Vec<u8>),
    /// The request waits for a change that matches the filter.
    LongPolling(Filter),
    /// The request waits for the start of a replay, and with `wait` for its end.
    Replaying { id: u64, reveal: bool, wait: bool },
}

impl Server {
    /// Creates the state machine.
    pub fn new(options: Options) -> Self {
        Self {
            io: Io::default(),
            store: Store::new(options.store_bytes, options.body_bytes),
            started_ms: (options.unix_ms)(),
            options,
        }
    }

    fn on_capture_batch(&mut self, worker: WorkerId, batch: Batch) {
        let now = self.io.clock.now();
        let unix_ms = (self.options.unix_ms)();
        let age_ms = |at: Instant| u64::try_from(now.since(at).as_millis()).unwrap_or(u64::MAX);
        self.store.apply_batch(worker, batch, |at| unix_ms.saturating_sub(age_ms(at)));
        self.send_to_worker(worker, Message::CaptureAck);
        self.schedule_reply_check(REPLY_CHECK_DELAY);
    }

    fn on_replay_refused(&mut self, refused: u64) {
        let waits = |state: &State| matches!(state, State::Replaying { id, .. } if *id == refused);
        let conn = self.io.conns.iter().find(|(_, held)| waits(&held.state)).map(|(conn, _)| conn);
        if let Some(conn) = conn {
            self.respond(conn, Error::not_replayable(REPLAY_REFUSED).into());
            self.run(conn);
        }
    }

    fn on_request(&mut self, conn: ConnId, head: &RequestHead, has_body: bool) {
        let now = self.io.clock.now();
        let Some(client) = self.io.conns.get_mut(conn) else { return };
        client.last_active = now;
        client.is_head_request = head.method == Method::HEAD;
        let peer = client.peer;
        let is_exposed = (self.options.is_exposed)(self.options.port);
        if is_exposed {
            // The connection may come from a tunnel, so it must not outlast the port's mark.
            self.io.say(conn, http1::Input::Drain);
        }
        let routed = if is_exposed {
            Err(Error::forbidden(EXPOSED_MESSAGE))
        } else {
            let is_owner = || (self.options.is_own_connection)(peer, self.options.port);
            let expected = Expected {
                key: &self.options.key,
                is_owner: &is_owner,
                started_ms: self.started_ms,
            };
            route(head, &expected)
        };
        match routed {
            Err(error) => self.respond(conn, error.into()),
            Ok(route) if has_body => {
                if head.fields.has_token("expect", "100-continue") {
                    let head = ResponseHead::new(StatusCode::CONTINUE, b"Continue", Fields::new());
                    self.io.say(conn, http1::Input::Respond { head, end: false });
                }
                self.set_state(conn, State::ReadingBody(route, Vec::new()));
                self.io.say(conn, http1::Input::Credit(usize::MAX));
            }
            Ok(route) => self.execute(conn, route, &[]),
        }
    }

    fn on_data(&mut self, conn: ConnId, bytes: &[u8], end: bool) {
        let State::ReadingBody(route, mut body) = self.set_state(conn, State::Idle) else { return };
        body.extend_from_slice(bytes);
        // JSON needs more bytes than the body that it contains, and it also contains the headers.
        if body.len() > self.options.body_bytes.saturating_mul(4).saturating_add(1024 * 1024) {
            let why = "the request body is too large for inspector.limit.body";
            self.respond(conn, Error::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", why).into());
        } else if end {
            self.execute(conn, route, &body);
        } else {
            self.set_state(conn, State::ReadingBody(route, body));
        }
    }

    fn execute(&mut self, conn: ConnId, route: Route, body: &[u8]) {
        let reply = match route {
            Route::StaticFile(kind, parts) => {
                Ok(Reply::new(StatusCode::OK, kind, parts.concat().as_bytes()))
            }
            Route::List(filter) if filter.since_version.is_some() => {
                return self.defer_reply(conn, State::LongPolling(filter));
            }
            Route::List(filter) => Ok(self.list(&filter)),
            Route::Show { id, reveal } => self
                .entry(id)
                .map(|entry| Reply::json(StatusCode::OK, &json::detail(entry, reveal))),
            Route::Replay { id, reveal, wait } => match self.start_replay(id, body) {
                Ok(id) => return self.defer_reply(conn, State::Replaying { id, reveal, wait }),
                Err(error) => Err(error),
            },
            Route::Delete(selection) => self.delete(selection),
        };
        self.respond(conn, reply.unwrap_or_else(Reply::from));
    }

    fn list(&self, filter: &Filter) -> Reply {
        Reply::json(StatusCode::OK, &json::list_requests(&self.store, filter, self.started_ms))
    }

    fn entry(&self, id: u64) -> Result<&Entry, Error> {
        let why = || format!("there is no request {id}; it may have been deleted or discarded");
        self.store.get(id).ok_or_else(|| Error::not_found(why()))
    }

    fn delete(&mut self, selection: Selection) -> Result<Reply, Error> {
        if let Selection::One(id) = selection {
            self.entry(id)?;
        }
        self.store.delete(selection);
        self.schedule_reply_check(Duration::ZERO);
        Ok(Reply::new(StatusCode::NO_CONTENT, "", &[]))
    }

    /// Sends a replay to the worker that served the original, and returns the ID of the replay.
    fn start_replay(&mut self, original: u64, edits: &[u8]) -> Result<u64, Error> {
        let entry = self.entry(original)?;
        let worker = entry.worker;
        let ids = ReplayIds { id: 0, original };
        let mut replay = edit::build_replay(entry, ids, edits, self.options.body_bytes)?;
        let id = self.store.issue_id();
        replay.ids.id = id;
        self.send_to_worker(worker, Message::Replay(Box::new(replay)));
        Ok(id)
    }

    fn defer_reply(&mut self, conn: ConnId, state: State) {
        self.set_state(conn, state);
        self.schedule_reply_check(Duration::ZERO);
    }

    /// Returns the response to a waiting request, if it is ready or has waited long enough.
    fn reply_if_due(&self, client: &Client) -> Option<Reply> {
        let is_late = client.last_active + LONG_POLL_TIMEOUT <= self.io.clock.now();
        match client.state {
            State::Idle | State::ReadingBody(..) => None,
            State::LongPolling(ref filter) => {
                // A version from the future belongs to an earlier run of the agent.
                let is_outdated =
                    |since| self.store.has_deleted_since(since) || since > self.store.version();
                let is_due = is_late
                    || filter.since_version.is_some_and(is_outdated)
                    || self.store.newest_first().any(|entry| filter.matches(entry));
                is_due.then(|| self.list(filter))
            }
            State::Replaying { id, reveal, wait } => match self.store.get(id) {
                Some(entry) if entry.progress.end.is_some() => {
                    Some(Reply::json(StatusCode::OK, &json::detail(entry, reveal)))
                }
                Some(entry) => (is_late || !wait)
                    .then(|| Reply::json(StatusCode::ACCEPTED, &json::detail(entry, reveal))),
                None => is_late.then(|| Error::not_found(REPLAY_LOST).into()),
            },
        }
    }

    fn schedule_reply_check(&mut self, delay: Duration) {
        let due = self.io.clock.now() + delay;
        if self.io.timers.get(()).is_none_or(|earlier| due < earlier) {
            self.io.timers.set((), due);
        }
    }

    fn respond(&mut self, conn: ConnId, Reply { head, body }: Reply) {
        self.set_state(conn, State::Idle);
        let end =
            body.is_empty() || self.io.conns.get(conn).is_some_and(|client| client.is_head_request);
        self.io.say(conn, http1::Input::Respond { head, end });
        if !end {
            self.io.say(conn, http1::Input::Data { bytes: body, end: true });
        }
    }

    /// Sets the state of a connection, and returns the previous state.
    fn set_state(&mut self, conn: ConnId, state: State) -> State {
        let client = self.io.conns.get_mut(conn);
        client.map(|client| mem::replace(&mut client.state, state)).unwrap_or_default()
    }

    fn send_to_worker(&mut self, worker: WorkerId, message: Message) {
        self.io.actions.push_back(Action::Letter { to: Address::Worker(worker), letter: message });
    }
}

impl App for Server {
    type Machine = http1::Machine;
    type Own = Client;
    type Key = ();
    type Letter = Message;

    fn io(&self) -> &Io<Self> {
        &self.io
    }

    fn io_mut(&mut self) -> &mut Io<Self> {
        &mut self.io
    }

    fn react(&mut self, input: Input<Message>) {
        if let Input::Accepted { conn, peer, .. } = input {
            let client = Client {
                peer,
                last_active: self.io.clock.now(),
                is_head_request: false,
                state: State::Idle,
            };
            accept_http(self, conn, client, |client| client.last_active);
        } else if let Input::Letter(Message::Captured(worker, batch)) = input {
            self.on_capture_batch(worker, *batch);
        } else if let Input::Letter(Message::ReplayRefused(id)) = input {
            self.on_replay_refused(id);
        } else if let Input::Letter(Message::Drain) = input {
            self.io.actions.push_back(Action::Done);
        }
    }

    fn act(&mut self, conn: ConnId, action: http1::Action) {
        match action {
            http1::Action::Request(request) => {
                self.on_request(conn, &request.head, !request.end && !request.upgrade);
            }
            http1::Action::Malformed(reason) => {
                self.respond(conn, Error::bad_request(reason.to_string()).into());
            }
            http1::Action::Data { bytes, end } => self.on_data(conn, &bytes, end),
            http1::Action::Trailers(_) => self.on_data(conn, &[], true),
            http1::Action::Canceled(_) => drop(self.set_state(conn, State::Idle)),
            http1::Action::Taken(_)
            | http1::Action::Finished
            | http1::Action::Finish
            | http1::Action::Closed(_) => {}
        }
    }

    fn fire(&mut self, (): ()) {
        for conn in self.io.conns.ids().collect::<Vec<_>>() {
            let Some(client) = self.io.conns.get(conn) else { continue };
            if let Some(reply) = self.reply_if_due(client) {
                self.respond(conn, reply);
                self.run(conn);
            } else if matches!(client.state, State::LongPolling(_) | State::Replaying { .. }) {
                self.schedule_reply_check(
                    (client.last_active + LONG_POLL_TIMEOUT).since(self.io.clock.now()),
                );
            }
        }
    }
}

/// How long a request waits for a change or for the end of a replay.
const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(30);
/// How long after a batch the waiting requests are checked, so that one check covers many batches.
const REPLY_CHECK_DELAY: Duration = Duration::from_millis(20);

const EXPOSED_MESSAGE: &str =
    "the inspector is disabled while a Pico agent exposes its port as a TCP endpoint";
const REPLAY_REFUSED: &str =
    "the agent no longer has this request's listener, or is too busy to capture the replay";
const REPLAY_LOST: &str = "the replay was deleted, or the worker of its listener has stopped";
