//! The agent, which registers endpoints with a server and forwards their requests to local
//! services.
//!
//! [`Agent`] is a single state machine with two kinds of connections:
//!
//! - *Uplinks* connect to the server. Each starts as an HTTP/1 WebSocket handshake and then becomes
//!   a tunnel.
//! - *Local* connections connect to the services. An HTTP/1 connection carries one call at a time
//!   and is pooled between calls. An HTTP/2 connection multiplexes many calls.
//!
//! Calls are stored in their own table, because a call can outlive the connections that are tried
//! for it.
//!
//! Handling an input only feeds it to the connection's state machine. The resulting actions are
//! collected when the agent is polled, or once a full batch of
//! connections has received input, so that several calls share frames and writes.

mod access;
mod backlog;
mod backoff;
mod call;
mod conn;
mod conn_events;
mod dials;
mod drain;
mod extra_tunnel;
mod failure;
mod heads;
mod host_rewrite;
mod letter;
mod listener;
mod names;
mod persistence;
mod pool;
mod redundancy;
mod registration;
mod service;
mod service_dial;
mod settings;
mod shared;
mod shortcuts;
mod token;
mod uplink;

pub use letter::Letter;
pub use redundancy::TUNNELS_MAX;
pub use settings::{
    HostHeader, Listener, Protocol, Proxy, Server, Service, Settings, SettingsError, service_name,
};
pub use token::Token;

use crate::host::{self, Action, Event, Host, Input, Wire};
use crate::id::{ConnId, ConnIds, ConnMap, Side, StreamId};
use crate::limits::Limits;
use crate::machine::{Machine, next_action};
use crate::outbox::Outbox;
use crate::rpc::Identity;
use crate::seed::{Dice, Seed};
use crate::time::{Instant, Monotonic};
use crate::timers::Agenda;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::{String, ToString as _};
use alloc::sync::Arc;
use alloc::vec::Vec;
use call::{CallId, Calls};
use conn::{Conn, Kind};
use core::time::Duration;
use dials::Dials;
use names::{NameId, Names};
use pool::Pool;
use registration::Registration;

/// The state machine of an agent, or of one worker's share of an agent's listeners.
///
/// The agent starts resolving and connecting on the first [`poll`](Machine::poll). It finishes,
/// with [`Action::Done`] as its last action, after a graceful shutdown or when the server has
/// permanently rejected every listener. [`failed`](Self::failed) distinguishes the two cases.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub struct Agent {
    clock: Monotonic,
    limits: Arc<Limits>,
    /// The limits for service connections, with the response timeout disabled. The server enforces
    /// that timeout by resetting the call.
    service_limits: Arc<Limits>,
    phase: Phase,
    seed: Seed,
    dice: Dice,
    /// The number of tunnels opened so far, used to derive a separate random seed for each tunnel.
    tunnels: u64,

    /// The DNS cache entry of the host that tunnels dial: the server, or the proxy if one is
    /// configured.
    server: NameId,
    /// The transport for connections to the server.
    wire: Wire,
    /// The proxy's host and port, if a proxy is configured.
    proxy: Option<String>,
    prefix: String,
    authority: String,
    token: Option<String>,
    /// The generation of the current token: how many times the token has been replaced.
    token_generation: usize,
    /// Whether the token can be replaced at runtime, in which case a rejected token is not fatal.
    fresh_tokens: bool,
    identity: Identity,
    grace: Duration,
    log_requests: bool,
    log_queries: bool,
    /// Whether the user has paused the agent, so that it refuses new calls.
    paused: bool,

    listeners: Vec<listener::Listener>,
    /// One registration (the connection state of one tunnel) for each tunnel that a listener can
    /// have. The list holds the first registration of every listener, then the second of every
    /// listener, and so on.
    registrations: Vec<Registration>,
    shortcuts: Vec<shortcuts::Shortcut>,
    /// Whether a state change may require opening or closing a shortcut (a direct tunnel to an
    /// entry node).
    shortcuts_changed: bool,
    /// The number of listeners that have not stopped.
    active: usize,
    /// The number of listeners that the server has permanently rejected.
    rejections: usize,
    /// Whether any listener has ever been online.
    ever_online: bool,
    names: Names,
    /// The connection pool of each service that has been dialed.
    pools: BTreeMap<NameId, Pool>,
    dials: Dials,
    calls: Calls,

    ids: ConnIds,
    conns: ConnMap<Conn>,
    /// The number of connections to the server.
    uplinks: usize,
    /// Connections whose state machines may have pending actions.
    dirty: VecDeque<ConnId>,
    /// The calls that were just opened on the tunnel being polled. Stream events that the tunnel
    /// had already queued for them lack the call ID, so they are matched by stream ID here.
    untagged: Vec<(StreamId, CallId)>,
    agenda: Agenda<Alarm>,
    actions: VecDeque<Action<Letter>>,
}

/// The lifecycle state of an agent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    /// The agent has not been polled yet.
    Fresh,
    Running,
    /// The agent is shutting down gracefully. Calls in flight can continue until the deadline
    /// `until`, and `cut` counts the calls that were aborted.
    Draining {
        until: Instant,
        cut: usize,
    },
    Done,
}

/// The key of a timer in the agent's timer queue.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Alarm {
    Conn(ConnId),
    Registration(usize),
    Name(NameId),
    /// Queued registrations can dial again after a proxy authentication backoff.
    Dials,
    Shortcuts,
    Grace,
}

impl Agent {
    /// Creates an agent, which starts connecting when it is first polled.
    ///
    /// # Errors
    ///
    /// Returns an error if the settings are invalid. They are not validated again later.
    pub fn new(
        now: Instant,
        settings: Settings,
        seed: Seed,
        limits: Arc<Limits>,
    ) -> Result<Self, SettingsError> {
        settings.check()?;
        let mut clock = Monotonic::default();
        clock.advance(now);
        let mut dice = seed.fork("agent").roll();
        let mut names = Names::new(dice.long());
        let Settings { server, wire, proxy, token, fresh_tokens, identity, grace, .. } = settings;
        let Settings { listeners, service_wires, service_protocols, service_rules, .. } = settings;
        let Settings { tunnels, log_requests, log_queries, .. } = settings;
        let wires = service_wires.into_iter().chain(core::iter::repeat(Wire::Plain));
        let protocols = service_protocols.into_iter().map(Some).chain(core::iter::repeat(None));
        let rules = service_rules.into_iter().chain(core::iter::repeat(None));
        let authority = settings::authority(&server.host, server.port, wire);
        let (host, port, dialled) = match &proxy {
            Some(proxy) => (&proxy.host, proxy.port, proxy.wire),
            None => (&server.host, server.port, wire),
        };
        let dials = Dials::new(proxy.is_some());
        let server_name = names.add(host, port);
        let listeners: Vec<_> = listeners
            .into_iter()
            .zip(wires.zip(protocols).zip(rules))
            .map(|(listener, ((wire, protocol), rule))| {
                let service = names.add(&listener.service.host, listener.service.port);
                listener::Listener::new(listener, service, wire, protocol, rule)
            })
            .collect();
        let registrations = (0..tunnels).flat_map(|nth| {
            let begins = (nth == 0).then_some(now);
            (0..listeners.len()).map(move |at| Registration::new(at, nth, begins))
        });
        Ok(Self {
            clock,
            service_limits: Arc::new(Limits {
                response_timeout: Duration::MAX,
                ..(*limits).clone()
            }),
            limits,
            phase: Phase::Fresh,
            dice,
            seed,
            tunnels: 0,
            server: server_name,
            authority,
            wire: dialled,
            proxy: proxy.map(|proxy| settings::authority(&proxy.host, proxy.port, Wire::Plain)),
            prefix: server.prefix.trim_end_matches('/').to_string(),
            token,
            token_generation: 0,
            fresh_tokens,
            identity,
            grace,
            log_requests,
            log_queries,
            paused: false,
            active: listeners.len(),
            registrations: registrations.collect(),
            listeners,
            shortcuts: Vec::new(),
            shortcuts_changed: false,
            rejections: 0,
            ever_online: false,
            names,
            pools: BTreeMap::new(),
            dials,
            calls: Calls::new(),
            ids: ConnIds::new(Side::Dialed),
            conns: ConnMap::new(),
            uplinks: 0,
            dirty: VecDeque::new(),
            untagged: Vec::new(),
            agenda: Agenda::new(),
            actions: VecDeque::new(),
        })
    }

    /// Returns `true` if the server permanently rejected every listener. This is the only way in
    /// which an agent with listeners stops without being asked to.
    pub fn failed(&self) -> bool {
        self.rejections > 0 && self.rejections == self.listeners.len()
    }

    /// Returns the number of calls in flight.
    pub fn calls(&self) -> usize {
        self.calls.len()
    }

    fn endpoint(&self, listener: usize) -> String {
        self.listeners.get(listener).map(|l| l.endpoint.as_str().into()).unwrap_or_default()
    }

    /// Queues `conn` so that its state machine is polled before the end of the current step.
    fn mark(&mut self, conn: ConnId) {
        if let Some(held) = self.conns.get_mut(conn)
            && !core::mem::replace(&mut held.queued, true)
        {
            self.dirty.push_back(conn);
        }
    }

    /// Polls the queued connections until none has pending actions.
    fn run(&mut self) {
        if self.phase == Phase::Fresh {
            self.phase = Phase::Running;
            (0..self.listeners.len()).for_each(|at| self.wake_registration(at));
        }
        while let Some(conn) = self.next_dirty() {
            let Some(held) = self.conns.get_mut(conn) else { continue };
            held.queued = false;
            match held.kind {
                Kind::Uplink(_) => self.drain_uplink(conn),
                Kind::Service(_) => self.drain_local(conn),
                Kind::Shared(_) => self.drain_shared(conn),
            }
            self.settle(conn);
        }
        if self.active == 0 && self.uplinks == 0 {
            self.end();
        }
    }

    /// Returns the next connection that may have pending actions. First opens or closes shortcuts
    /// (direct tunnels to entry nodes) if their state has changed.
    fn next_dirty(&mut self) -> Option<ConnId> {
        while core::mem::take(&mut self.shortcuts_changed) {
            self.review_shortcuts();
        }
        self.dirty.pop_front()
    }

    /// Asks the driver to start writing to or resume reading from `conn` as needed, and schedules
    /// the connection's next deadline.
    fn settle(&mut self, conn: ConnId) {
        let Some(held) = self.conns.get_mut(conn) else { return };
        held.sync_interest(conn, &mut self.actions);
        let deadline = held.deadline();
        if deadline.is_some_and(|at| held.wanted.is_none_or(|wanted| at < wanted)) {
            held.wanted = deadline;
            self.agenda.want(Alarm::Conn(conn), deadline);
        }
    }

    fn wake(&mut self, now: Instant, alarm: Alarm) {
        match alarm {
            Alarm::Registration(at) => self.wake_registration(at),
            Alarm::Name(name) => {
                if let Some(answer) = self.names.tick(now, name) {
                    self.resume_waiters(answer);
                } else {
                    self.agenda.want(alarm, self.names.give_up(name));
                }
            }
            Alarm::Dials => self.start_queued_dials(),
            Alarm::Shortcuts => self.shortcuts_changed = true,
            Alarm::Grace => self.on_grace_expired(),
            Alarm::Conn(conn) => {
                let Some(held) = self.conns.get_mut(conn) else { return };
                held.wanted = None;
                held.tick(now);
                let due = held.due().is_some_and(|due| due <= now);
                let local = !matches!(held.kind, Kind::Uplink(_));
                self.mark(conn);
                match (due, local) {
                    (false, _) => {}
                    (true, true) => self.local_expired(conn),
                    (true, false) => self.uplink_expired(conn),
                }
            }
        }
    }
}

impl Machine for Agent {
    type Input = Input<Letter>;
    type Action = Action<Letter>;

    fn handle(&mut self, now: Instant, input: Self::Input) {
        self.clock.advance(now);
        if self.phase == Phase::Done {
            return;
        }
        match input {
            // An agent has no listening or UDP sockets, and does not use wall-clock time.
            Input::Accepted { .. }
            | Input::Unlistened(_)
            | Input::Datagram { .. }
            | Input::Wall(_) => {}
            Input::Connected { conn, .. } => {
                // A connection that uses TLS or a proxy is not ready until `Input::Negotiated`.
                if self.conns.get(conn).is_some_and(Conn::is_plain) {
                    self.connected(conn);
                }
            }
            Input::Negotiated { conn, .. } => self.connected(conn),
            Input::Unreachable { conn, fault } => self.unreachable(conn, fault),
            Input::Received { conn, bytes } => self.feed(conn, Event::Received(bytes)),
            Input::Eof { conn } => self.feed(conn, Event::Eof),
            Input::Truncated { conn } => self.feed(conn, Event::Truncated),
            Input::Expiring { conn } => self.expire(conn),
            Input::Sent { conn, count } => self.feed(conn, Event::Sent(count)),
            Input::Lost { conn, fault } => self.lost(conn, fault),
            Input::Resolved { ask, result } => self.resolved(ask, result),
            Input::Letter(Letter::Drain) => self.drain(),
            Input::Letter(Letter::Pause(paused)) => self.pause(paused),
            Input::Letter(Letter::Token(token)) => self.replace_token(token),
            Input::Letter(Letter::Users([old, new])) => self.replace_users(old, new),
        }
        if host::should_process_early(self.dirty.len(), self.actions.len()) {
            self.run();
        }
    }

    fn tick(&mut self, now: Instant) {
        let now = self.clock.advance(now);
        if matches!(self.phase, Phase::Fresh | Phase::Done) {
            return;
        }
        while let Some(alarm) = self.agenda.pop(now) {
            self.wake(now, alarm);
        }
    }

    fn poll(&mut self) -> Option<Self::Action> {
        let was_cut = |conn| self.conns.get(conn).is_some_and(Conn::was_cut);
        host::retract_finish(&mut self.actions, was_cut);
        if self.actions.is_empty() && self.phase != Phase::Done {
            self.run();
        }
        next_action(&mut self.actions, false)
    }

    fn deadline(&self) -> Option<Instant> {
        match self.phase {
            Phase::Fresh | Phase::Done => None,
            Phase::Running | Phase::Draining { .. } => self.agenda.deadline(),
        }
    }
}

impl Host for Agent {
    type Letter = Letter;

    fn outbox(&self, conn: ConnId) -> Option<&Outbox> {
        self.conns.get(conn)?.outbox()
    }

    fn room(&self, conn: ConnId) -> usize {
        self.conns.get(conn).map_or(0, Conn::room)
    }

    fn awaits_rest(&self, conn: ConnId) -> bool {
        self.conns.get(conn).is_some_and(Conn::awaits_rest)
    }

    fn min_rtt(&self, conn: ConnId) -> Option<Duration> {
        self.conns.get(conn)?.uplink()?.stage.min_rtt()
    }
}
