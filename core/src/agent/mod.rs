//! The agent: registers endpoints with a server and forwards their requests to local services.
//!
//! It is one machine with connections of two kinds. *Uplinks* go to the server: an HTTP/1 client
//! asks for a WebSocket, which becomes a tunnel. *Local* connections go to the services: by HTTP/1
//! each carries one call at a time and is pooled between two, by HTTP/2 many calls share one. A
//! call lives in a table of its own, because it outlives the connections that are tried for it.
//!
//! Children are only fed while inputs are handled; what they ask for is taken when the agent is
//! polled, or when [many](crate::prefetch::CACHED) were fed, so that they share frames and writes.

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

/// One agent, or one worker's share of it.
///
/// It resolves and dials from the first [`poll`](Machine::poll) on. It ends, with
/// [`Action::Done`] as its last action, when it was drained or when the server has refused every
/// listener for good; [`failed`](Self::failed) tells which.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub struct Agent {
    clock: Monotonic,
    limits: Arc<Limits>,
    /// The same, for connections to services: how long a response may take is for the server to
    /// say, which resets the call.
    patient: Arc<Limits>,
    phase: Phase,
    seed: Seed,
    dice: Dice,
    /// Tunnels so far, each with a seed of its own.
    tunnels: u64,

    /// Whom it dials to reach the server: the server, or a proxy.
    server: NameId,
    /// How it is spoken with.
    wire: Wire,
    /// The proxy's name, if it is one.
    proxy: Option<String>,
    prefix: String,
    authority: String,
    token: Option<String>,
    /// How many tokens it had before this one.
    tokens: usize,
    /// Whether another token may come, so that a refusal of this one is not final.
    fresh_tokens: bool,
    identity: Identity,
    grace: Duration,
    log_requests: bool,
    log_queries: bool,
    /// Whether its owner lets no calls through.
    paused: bool,

    listeners: Vec<listener::Listener>,
    /// The tunnels that they have, or may have: the first ones of all listeners, then the second.
    registrations: Vec<Registration>,
    shortcuts: Vec<shortcuts::Shortcut>,
    /// Whether something may have to be done about them.
    shortcuts_changed: bool,
    /// Listeners that have not ended.
    active: usize,
    /// Listeners that were refused for good.
    rejections: usize,
    /// Whether any listener was ever served.
    served: bool,
    names: Names,
    /// Of the services that were dialled so far.
    pools: BTreeMap<NameId, Pool>,
    dials: Dials,
    calls: Calls,

    ids: ConnIds,
    conns: ConnMap<Conn>,
    /// Connections to the server.
    uplinks: usize,
    /// Connections whose children may have something to say.
    dirty: VecDeque<ConnId>,
    /// Calls of the tunnel that is being drained whose words may not bear their tag yet.
    untagged: Vec<(StreamId, CallId)>,
    agenda: Agenda<Alarm>,
    actions: VecDeque<Action<Letter>>,
}

/// Where an agent is in its life.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    /// Not polled yet.
    Fresh,
    Running,
    /// Calls under way may go on until then; so many were cut.
    Draining {
        until: Instant,
        cut: usize,
    },
    Done,
}

/// Who wants to be woken.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Alarm {
    Conn(ConnId),
    Registration(usize),
    Name(NameId),
    /// Whoever waits for a turn to dial.
    Dials,
    Shortcuts,
    Grace,
}

impl Agent {
    /// An agent that begins at its first poll.
    ///
    /// # Errors
    /// Settings that cannot work are refused here and nowhere else.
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
            patient: Arc::new(Limits { response_timeout: Duration::MAX, ..(*limits).clone() }),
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
            tokens: 0,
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
            served: false,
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

    /// Whether the server refused every listener for good, which is how an agent ends that was
    /// not asked to.
    pub fn failed(&self) -> bool {
        self.rejections > 0 && self.rejections == self.listeners.len()
    }

    /// Calls under way.
    pub fn calls(&self) -> usize {
        self.calls.len()
    }

    fn endpoint(&self, listener: usize) -> String {
        self.listeners.get(listener).map(|l| l.endpoint.as_str().into()).unwrap_or_default()
    }

    /// Has the children of `conn` drained before the agent is done with its step.
    fn mark(&mut self, conn: ConnId) {
        if let Some(held) = self.conns.get_mut(conn)
            && !core::mem::replace(&mut held.queued, true)
        {
            self.dirty.push_back(conn);
        }
    }

    /// Takes what the children have to say until none has anything.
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

    /// The next connection whose children may have something to say.
    fn next_dirty(&mut self) -> Option<ConnId> {
        while core::mem::take(&mut self.shortcuts_changed) {
            self.review_shortcuts();
        }
        self.dirty.pop_front()
    }

    /// Tells the driver what has changed about `conn`.
    fn settle(&mut self, conn: ConnId) {
        let Some(held) = self.conns.get_mut(conn) else { return };
        held.tell(conn, &mut self.actions);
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
                    self.spread(answer);
                } else {
                    self.agenda.want(alarm, self.names.give_up(name));
                }
            }
            Alarm::Dials => self.dial_on(),
            Alarm::Shortcuts => self.shortcuts_changed = true,
            Alarm::Grace => self.grace_over(),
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
            // An agent listens to nobody.
            Input::Accepted { .. }
            | Input::Unlistened(_)
            | Input::Datagram { .. }
            | Input::Wall(_) => {}
            Input::Connected { conn, .. } => {
                // By TLS it is connected once both have agreed.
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
            Input::Letter(Letter::Token(token)) => self.take_token(token),
            Input::Letter(Letter::Users([old, new])) => self.replace_users(old, new),
        }
        if host::goes_on_early(self.dirty.len(), self.actions.len()) {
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

    #[inline]
    fn prefetch(&self, conn: ConnId, depth: usize) {
        self.conns.prefetch(conn, depth);
        // The connection itself is there by now, and names its call.
        if depth > 1
            && let Some(call) = self.conns.get(conn).and_then(Conn::call)
        {
            self.calls.prefetch(call, depth - 1);
        }
    }
}
