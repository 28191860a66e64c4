//! The forwarder's state machine, which routes inputs to its connections.

use super::dialer::Dialer;
use super::io::{Io, SessionId};
use super::session::Session;
use super::{Failure, Message, Options, Outcome, Report};
use crate::basics::id::{ConnId, QueryId};
use crate::basics::limits::Limits;
use crate::basics::machine::{Machine, next_action};
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::basics::seed::Seed;
use crate::basics::time::Instant;
use crate::basics::timers::TimerQueue;
use crate::interface::host::{Action, Event, Fault, Host, Input, Notice, Port, SocketOptions};

/// Forwards the connections that are accepted on [`Port::Proxy`] to one TCP endpoint.
#[derive(Debug)]
pub struct Forwarder {
    io: Io,
    sessions: BTreeMap<SessionId, Box<Session>>,
    /// The number of connections accepted so far, which is the ID of the latest one.
    accepted_count: SessionId,
    timers: TimerQueue<SessionId>,
    state: State,
    /// Whether the driver can still report new connections.
    listening: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    Running,
    /// Open connections may continue until the given time.
    Draining(Instant),
    /// The grace period is over, and the remaining connections are being reset.
    Stopping,
    Done,
}

impl Forwarder {
    /// Creates a forwarder. It does not connect to the server until a client connects.
    pub fn new(options: Options, seed: Seed, limits: Arc<Limits>) -> Self {
        Self {
            io: Io::new(options, seed, limits),
            sessions: BTreeMap::new(),
            accepted_count: 0,
            timers: TimerQueue::new(),
            state: State::Running,
            listening: true,
        }
    }

    /// Removes and returns the oldest report. Call this after each turn of the event loop until it
    /// returns `None`, because reports are never dropped.
    pub fn poll_report(&mut self) -> Option<Report> {
        next_action(&mut self.io.reports, false)
    }

    /// Returns whether a shutdown waits only for connections that have delivered all of their
    /// clients' data, and cannot reach the server. If those clients have stopped reading, nothing is
    /// lost by stopping now.
    pub fn only_awaits_unreachable_server(&self) -> bool {
        self.state != State::Running
            && self.sessions.values().all(|session| session.only_awaits_unreachable_server())
    }

    /// Returns how many bytes of resumable connections the agents have yet to acknowledge.
    pub fn unacknowledged_bytes(&self) -> usize {
        self.sessions.values().map(|session| session.unacknowledged_bytes()).sum()
    }

    fn accept(&mut self, conn: ConnId, peer: SocketAddr) {
        let failure = if self.state == State::Stopping {
            Failure::Stopped
        } else if self.sessions.len() >= self.io.limits.connections {
            Failure::Overloaded
        } else {
            self.accepted_count += 1;
            let session = Session::start(&mut self.io, self.accepted_count, conn, peer);
            self.sessions.insert(self.accepted_count, Box::new(session));
            return self.with_session(self.accepted_count, |_, _| ());
        };
        self.io.actions.push_back(Action::Close(conn));
        let outcome = Outcome { peer, bytes_sent: 0, bytes_received: 0, failure: Some(failure) };
        self.io.reports.push_back(Report::Closed(outcome));
    }

    fn on_resolved(&mut self, QueryId(ask): QueryId, result: Result<Vec<SocketAddr>, Fault>) {
        let Some(id) = self.io.lookups.remove(&ask) else { return };
        self.with_session(id, |session, io| {
            if let Some(dialer) = session.dialer() {
                dialer.on_resolved(io, result);
            }
        });
    }

    fn with_dialer(&mut self, conn: ConnId, act: fn(&mut Dialer, &mut Io, ConnId)) {
        let Some(id) = self.io.session(conn) else { return };
        self.with_session(id, |session, io| {
            if !session.is_client(conn)
                && let Some(dialer) = session.dialer()
            {
                act(dialer, io, conn);
            }
        });
    }

    fn on_socket_event(&mut self, conn: ConnId, event: Event) {
        let Some(id) = self.io.session(conn) else { return };
        if let Event::Lost(_) = event {
            self.io.forget_socket(conn);
        }
        self.with_session(id, |session, io| session.on_socket_event(io, conn, event));
    }

    fn drain(&mut self) {
        if self.state == State::Running {
            self.state = State::Draining(self.io.now() + self.io.options.grace_period);
            self.io.actions.push_back(Action::Unlisten(Port::Proxy));
            if !self.sessions.is_empty() {
                self.io.reports.push_back(Report::Draining(self.sessions.len()));
            }
            self.probe_all();
        }
    }

    /// Checks at once whether the server is still reachable.
    fn probe_all(&mut self) {
        for id in self.sessions.keys().copied().collect::<Vec<_>>() {
            self.with_session(id, Session::probe_path);
        }
    }

    /// Runs `act` on a connection, and processes the resulting output.
    fn with_session(&mut self, id: SessionId, act: impl FnOnce(&mut Session, &mut Io)) {
        let Some(session) = self.sessions.get_mut(&id) else { return };
        act(session, &mut self.io);
        if let Some(outcome) = session.process_actions(&mut self.io) {
            self.sessions.remove(&id);
            self.timers.forget(id);
            self.io.reports.push_back(Report::Closed(outcome));
        } else {
            self.timers.schedule(id, session.deadline());
        }
    }

    /// Ends the grace period when it is due, and finishes once no connection is left.
    fn continue_shutdown(&mut self) {
        if matches!(self.state, State::Draining(until) if until <= self.io.now()) {
            self.state = State::Stopping;
            for id in self.sessions.keys().copied().collect::<Vec<_>>() {
                self.with_session(id, |session, io| session.abort(io, Failure::Stopped));
            }
        }
        let is_stopping = matches!(self.state, State::Draining(_) | State::Stopping);
        if is_stopping && !self.listening && self.sessions.is_empty() {
            self.state = State::Done;
            self.io.actions.push_back(Action::Done);
        }
    }

    fn session(&self, conn: ConnId) -> Option<&Session> {
        self.sessions.get(&self.io.session(conn)?).map(|session| &**session)
    }
}

impl Machine for Forwarder {
    type Input = Input<Message>;
    type Action = Action<Message>;

    fn handle(&mut self, now: Instant, input: Input<Message>) {
        if self.state == State::Done {
            return;
        }
        self.io.clock.advance(now);
        match input {
            Input::Accepted { conn, peer, .. } => self.accept(conn, peer),
            Input::Resolved { ask, result } => self.on_resolved(ask, result),
            Input::Connected { conn, .. } => self.with_dialer(conn, Dialer::on_connected),
            Input::Negotiated { conn, .. } => self.with_dialer(conn, Dialer::on_established),
            Input::Received { conn, bytes } => self.on_socket_event(conn, Event::Received(bytes)),
            Input::Sent { conn, count } => self.on_socket_event(conn, Event::Sent(count)),
            Input::Eof { conn } => self.on_socket_event(conn, Event::Eof),
            Input::Truncated { conn } => self.on_socket_event(conn, Event::Truncated),
            Input::Unreachable { conn, fault } | Input::Lost { conn, fault } => {
                self.on_socket_event(conn, Event::Lost(fault));
            }
            Input::Unlistened(_) => self.listening = false,
            Input::Letter(Message::Drain) => self.drain(),
            Input::Letter(Message::Stop) => {
                self.drain();
                self.state = State::Draining(self.io.now());
            }
            Input::Letter(Message::NetworkChanged) => self.probe_all(),
            Input::Letter(Message::Token(token)) => {
                if token.is_well_formed() {
                    self.io.options.token = Some(token);
                }
            }
            // A connection stays on an expiring socket until that socket fails.
            Input::Expiring { .. } | Input::Datagram { .. } | Input::Wall(_) => {}
        }
        self.continue_shutdown();
    }

    fn tick(&mut self, now: Instant) {
        let now = self.io.clock.advance(now);
        while let Some(id) = self.timers.pop(now) {
            self.with_session(id, Session::tick);
        }
        self.continue_shutdown();
    }

    fn poll(&mut self) -> Option<Action<Message>> {
        next_action(&mut self.io.actions, false)
    }

    fn deadline(&self) -> Option<Instant> {
        match self.state {
            State::Running | State::Stopping => self.timers.deadline(),
            State::Draining(until) => {
                Some(self.timers.deadline().map_or(until, |at| at.min(until)))
            }
            State::Done => None,
        }
    }
}

impl Host for Forwarder {
    type Letter = Message;

    fn outbox(&self, conn: ConnId) -> Option<&Outbox> {
        self.session(conn)?.outbox_and_read_capacity(conn).map(|(outbox, _)| outbox)
    }

    fn read_capacity(&self, conn: ConnId) -> usize {
        self.session(conn)
            .and_then(|session| session.outbox_and_read_capacity(conn))
            .map_or(0, |(_, capacity)| capacity)
    }

    fn socket_options(&self, conn: ConnId) -> SocketOptions<'_> {
        SocketOptions { watch_route: !self.is_raw(conn), ..SocketOptions::default() }
    }

    fn notice(&self, notice: Notice) -> Option<Message> {
        matches!(notice, Notice::NetworkChanged).then_some(Message::NetworkChanged)
    }

    fn is_forwarded(&self, _conn: ConnId) -> bool {
        true
    }

    fn is_raw(&self, conn: ConnId) -> bool {
        self.session(conn).is_some_and(|session| session.is_client(conn))
    }
}
