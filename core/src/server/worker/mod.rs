//! The worker state machine, which owns connections and routes calls between them.

mod admin;
mod agents;
mod bandwidth;
mod calls;
mod checks;
mod count;
mod credential_uses;
mod drain;
mod eviction;
mod health;
pub(super) mod history;
mod holders;
mod links;
mod logins;
mod outcome;
mod overload;
mod pings;
mod quotas;
mod refusals;
mod registry;
mod revocations;
mod shortcuts;
mod tenant_access;
mod tokens;
mod traffic;

use super::admin::{AdminConnection, OpenRequests, Renderer};
use super::admit::{self, Admission};
use super::assembly::Assembly;
use super::bandwidth::Shaper;
use super::client::{Client, http1::Http1Connection, tcp::TcpConnection};
use super::connection::{self, Connection, Entry, Kind, QuotaState, Role};
use super::message::{CallId, Message, ToNode, ToWorker};
use super::options::Options;
use super::settings::Settings;
use super::shortcuts::Shortcuts;
use super::snapshot::Snapshot;
use super::tally::Tally;
use super::tunnel::agent::AgentConnection;
use super::tunnel::inbound::InboundLink;
use crate::access::endpoints::passwords::Passwords;
use crate::access::quotas::Rates;
use crate::basics::id::{ConnId, ConnIds, ConnMap, Side, WorkerId};
use crate::basics::machine::{Machine, next_action};
use crate::basics::outbox::Outbox;
use crate::basics::seed::{Dice, Seed};
use crate::basics::sorted_map::SortedMap;
use crate::basics::sorted_set::SortedSet;
use crate::basics::time::{Instant, Monotonic};
use crate::basics::timers::Agenda;
use crate::basics::wall::Wall;
use crate::interface::event::{self, Events};
use crate::interface::host::{self, Action, ConnectionInfo, Event, Host, Input, Notice, Port};
use crate::interface::note::Note;
use crate::protocols::http1::server::Request;
use crate::proxy::answer;
use crate::proxy::call::Remainder;
use crate::proxy::traffic::Meter;
use crate::routing::{Loads, Place, RouteKey, Routes};
use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;
use credential_uses::CredentialUses;
use drain::Lifecycle;
use eviction::EvictionCandidates;
use health::Health;
use links::Links;
use logins::Logins;
use pings::Pings;
use refusals::Refusals;
use revocations::Revocations;
use tokens::Tokens;

/// The state machine of one worker thread: its connections, and the calls between them.
///
/// Within an event loop turn, client connections are served before tunnels. All calls that the turn
/// starts on one tunnel can then share a WebSocket message.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub struct Worker {
    id: WorkerId,
    conns: ConnMap<Entry>,
    /// The number of connections that can start calls: clients, links from other nodes, and agent
    /// tunnels relayed for other nodes (splices).
    callers: usize,
    /// The number of sync requests and status queries from other nodes that are in progress.
    consultations: usize,
    routes: Arc<Routes>,
    links: Links,
    /// The IDs of the connections to other nodes: links and splices.
    dialed: ConnIds,
    loads: Loads,
    /// The request bodies that are still being forwarded after their clients have finished.
    remainders: SortedMap<CallId, Box<Remainder>>,
    health: Health,
    pings: Pings,
    /// Whether the control plane keeps a history.
    has_history: bool,
    history: history::Refusals,
    shortcuts: Shortcuts,
    /// The worker's serving tunnels, in the order in which the status API lists them.
    serving: SortedMap<(RouteKey, u64), ConnId>,
    /// The tunnels that have outlived a heartbeat timeout.
    retired: SortedSet<ConnId>,
    agenda: Agenda<ConnId>,
    /// Client and admin connections that need to be polled.
    touched: VecDeque<ConnId>,
    /// Agent and node connections that need to be polled.
    touched_tunnels: VecDeque<ConnId>,
    actions: VecDeque<Action<Message>>,
    events: Events,
    clock: Monotonic,
    /// The latest wall-clock time from the driver, if any.
    wall: Option<Wall>,
    seed: Seed,
    dice: Dice,
    /// The RNG that selects agents to move when rebalancing, and connections to shed.
    rebalance_dice: Dice,
    accepted: u64,
    /// The facts about the connection that the driver reports next.
    accepting: Option<(ConnId, Box<ConnectionInfo>)>,
    evictable: EvictionCandidates,
    tally: Tally,
    meter: Meter,
    refusals: Refusals,
    tokens: Tokens,
    credential_uses: CredentialUses,
    revocations: Revocations,
    logins: Logins,
    /// The requests that wait for a password hash, by connection and serial number.
    passwords: Passwords<(ConnId, u64)>,
    snapshot: Arc<Snapshot>,
    /// When idle connections must release their outdated registries.
    registry_sweep: Option<Instant>,
    /// Whether the node enforces the managed objects of other nodes.
    shares_objects: bool,
    /// The token buckets for rate limits.
    rates: Rates,
    shaper: Shaper,
    /// The number of workers, which share the limits of tenants.
    workers: u16,
    admin_requests: OpenRequests,
    renderer: Renderer,
    ready: bool,
    /// Whether the proxy port may still deliver new connections.
    listening: bool,
    lifecycle: Lifecycle,
    /// Whether the first shutdown step must continue, because agents are still moving.
    awaits_agents: bool,
    settings: Arc<Settings>,
    options: Arc<Options>,
}

impl Worker {
    pub(super) fn new(now: Instant, id: WorkerId, assembly: &Assembly, seed: &Seed) -> Self {
        let seed = seed.fork_at("worker", u64::from(id.0));
        Self {
            id,
            conns: ConnMap::new(),
            callers: 0,
            consultations: 0,
            routes: Arc::default(),
            links: Links::default(),
            dialed: ConnIds::new(Side::Dialed),
            loads: Loads::new(),
            remainders: SortedMap::new(),
            health: Health::default(),
            pings: Pings::default(),
            has_history: assembly.history.is_some(),
            history: history::Refusals::default(),
            shortcuts: Shortcuts::default(),
            serving: SortedMap::new(),
            retired: SortedSet::new(),
            agenda: Agenda::new(),
            touched: VecDeque::new(),
            touched_tunnels: VecDeque::new(),
            actions: VecDeque::new(),
            events: Events::default(),
            clock: Monotonic::starting_at(now),
            wall: None,
            dice: seed.fork("dice").roll(),
            rebalance_dice: seed.fork("lots").roll(),
            logins: Logins::new(&seed),
            seed,
            accepted: 0,
            accepting: None,
            evictable: EvictionCandidates::default(),
            tally: Tally::default(),
            meter: Meter::default(),
            refusals: Refusals::default(),
            tokens: Tokens::default(),
            credential_uses: CredentialUses::default(),
            revocations: Revocations::default(),
            snapshot: assembly.snapshot(),
            registry_sweep: None,
            shares_objects: assembly.shares_objects(),
            passwords: Passwords::new(),
            rates: Rates::default(),
            shaper: Shaper::new(assembly.workers),
            workers: assembly.workers,
            admin_requests: OpenRequests::default(),
            renderer: assembly.render,
            ready: false,
            listening: true,
            lifecycle: Lifecycle::Serving,
            awaits_agents: false,
            settings: Arc::clone(&assembly.settings),
            options: Arc::clone(&assembly.options),
        }
    }

    fn accept(&mut self, conn: ConnId, port: Port, peer: core::net::SocketAddr) {
        let accepting = self.accepting.take().filter(|(id, _)| *id == conn);
        let info = accepting.map(|(_, info)| *info).unwrap_or_default();
        let now = self.clock.now();
        let beyond = if port == Port::Admin { admit::RESERVE / 2 } else { 0 };
        let most = self.settings.limits.connections.saturating_add(beyond);
        while let Some(inactive) = self.evictable.next(now, &self.conns, most)
            && let Some(entry) = self.conns.get_mut(inactive)
        {
            entry.connection_mut().evict(now);
            self.serve(inactive);
        }
        let limits = &self.settings.limits;
        let full = match admit::connection(self.conns.len(), self.callers, port, limits) {
            Ok(full) => full,
            Err(reason) => {
                self.tally.ports.of(port).dropped += 1;
                self.note(Note::Refused { port, peer, reason, suppressed: 0 });
                return self.actions.push_back(Action::Close(conn));
            }
        };
        self.accepted += 1;
        let counted = self.tally.ports.of(port);
        counted.accepted += 1;
        counted.open += 1;
        let admission = Admission::new(full, &self.settings, &self.options, &self.snapshot);
        let me = (self.id, conn);
        let kind = match port {
            Port::Proxy | Port::Redirect => {
                let mut client = Client::new(now, me, peer, self.dice.long(), admission);
                if port == Port::Redirect {
                    client.redirect = Some(self.settings.redirect.unwrap_or(443));
                }
                client.local = info.local.or(self.options.proxy_address);
                match info.endpoint.clone() {
                    Some(endpoint) => {
                        Kind::Tcp(Box::new(TcpConnection::direct(client, endpoint, &info)))
                    }
                    None => Kind::Http1(Box::new(Http1Connection::new(client))),
                }
            }
            Port::Upstream => {
                let seed = self.seed.fork_at("upstream", self.accepted);
                Kind::Agent(Box::new(AgentConnection::new(now, peer, seed, admission)))
            }
            Port::Admin => {
                let admin = AdminConnection::new(now, self.ready, admission, self.renderer);
                Kind::Admin(Box::new(admin))
            }
            Port::Gossip => {
                let seed = self.seed.fork_at("relay", self.accepted);
                Kind::Inbound(Box::new(InboundLink::new(now, me, peer, seed, admission)))
            }
        };
        self.conns.insert(conn, Entry::new(kind));
        self.count(conn);
        self.sync_drain_step(conn);
        self.claim_connection(conn, port, peer.ip());
        self.start(conn);
    }

    /// Converts an HTTP/1 connection whose client has requested a TCP endpoint.
    fn connect_tcp(&mut self, conn: ConnId, request: Request) {
        if let Some(entry) = self.conns.remove(conn) {
            let entry = entry.convert(|client| Kind::Tcp(Box::new(client.into_tcp(request))));
            self.conns.insert(conn, entry);
            self.start(conn);
        }
    }

    /// Starts a new connection, unless it is waiting for its quota check.
    fn start(&mut self, conn: ConnId) {
        let now = self.clock.now();
        if let Some(entry) = self.conns.get_mut(conn)
            && entry.quota_state != QuotaState::Pending
        {
            entry.updated(now, self.wall, &self.snapshot).start(now);
        }
        self.touch(conn);
    }

    fn event(&mut self, conn: ConnId, event: Event) {
        if let Some(Kind::Http1(client)) = self.conns.get_mut(conn).map(|entry| &mut entry.kind)
            && client.begins_http2(&event)
            && let Some(entry) = self.conns.remove(conn)
        {
            let seed = self.seed.fork_at("http2", conn.number());
            let entry = entry.convert(|client| Kind::Http2(Box::new(client.into_http2(seed))));
            self.conns.insert(conn, entry);
        }
        let limit_reached = self.consultations >= self.settings.limits.consults;
        if let Some(entry) = self.conns.get_mut(conn) {
            self.tally.count_io(entry.connection().role(), &event);
            if let Kind::Inbound(link) = &mut entry.kind {
                link.set_query_limit_reached(limit_reached);
            }
            let now = self.clock.now();
            entry.last_io = now;
            entry.updated(now, self.wall, &self.snapshot).event(now, event);
            if entry.counted != Some(entry.connection().role()) {
                self.count(conn);
            }
            self.touch(conn);
        }
    }

    /// Returns the role of a connection, unless it has closed.
    fn role(&self, conn: ConnId) -> Option<Role> {
        self.conns.get(conn).map(|entry| entry.connection().role())
    }

    /// Passes an input to a connection, unless it has closed, and schedules it for polling.
    fn with_connection(&mut self, conn: ConnId, act: impl FnOnce(&mut dyn Connection, Instant)) {
        let now = self.clock.now();
        if let Some(entry) = self.conns.get_mut(conn) {
            act(entry.updated(now, self.wall, &self.snapshot), now);
            self.touch(conn);
        }
    }

    /// Schedules a connection for polling, because it may have new actions.
    fn touch(&mut self, conn: ConnId) {
        let Some(entry) = self.conns.get_mut(conn) else { return };
        if !core::mem::replace(&mut entry.touched, true) {
            match entry.connection().role() {
                Role::Client | Role::Operator => self.touched.push_back(conn),
                Role::Agent
                | Role::Peer
                | Role::InboundLink
                | Role::Consultation
                | Role::OutboundLink
                | Role::Splice => self.touched_tunnels.push_back(conn),
            }
        }
    }

    /// Serves the next connection that is scheduled for polling, or else the shaper. Returns
    /// `false` if there was nothing to do.
    fn step(&mut self) -> bool {
        let next = self.touched.pop_front().or_else(|| self.touched_tunnels.pop_front());
        let Some(conn) = next else { return self.pump_shaper() };
        if let Some(entry) = self.conns.get_mut(conn) {
            entry.touched = false;
            entry.update_registry(&self.snapshot);
        }
        self.serve(conn);
        true
    }

    /// Polls a connection and performs all its actions.
    fn serve(&mut self, conn: ConnId) {
        while let Some(entry) = self.conns.get_mut(conn)
            && let Some(action) = entry.connection_mut().poll()
        {
            self.carry_out(conn, action);
        }
        self.sync_interest(conn);
    }

    fn carry_out(&mut self, conn: ConnId, action: connection::Action) {
        match action {
            connection::Action::Begin(sought, token) => self.begin_call(sought, token),
            connection::Action::Check(check) => self.check(conn, check),
            connection::Action::Ask(place, call, word) => self.send_to_callee(place, call, word),
            connection::Action::Answer(call, word) => self.send_to_caller(call, word),
            connection::Action::Detach(call, rest) => self.forward_remainder(call, rest),
            connection::Action::Leave(place) => self.loads.end(place),
            connection::Action::Avoid(place) => self.loads.avoid(self.clock.now(), place),
            connection::Action::Busy(place) => {
                if self.loads.busy(self.clock.now(), place) {
                    self.send_to_node(ToNode::Busy(place));
                }
            }
            connection::Action::Begun => self.count_request(self.role(conn)),
            connection::Action::Ended(outcome, sample) => self.count_end(&outcome, sample),
            connection::Action::Relayed { answered, stalls } => {
                self.tally.end_relayed(answered, stalls);
            }
            connection::Action::Admin(request) => self.start_admin_request((conn, None), *request),
            connection::Action::Consult(bytes) => {
                self.send_to_node(ToNode::SyncRequest { worker: self.id, conn, bytes });
            }
            connection::Action::Register(admitted) => self.register(conn, *admitted),
            connection::Action::ConnectTcp(request) => self.connect_tcp(conn, *request),
            connection::Action::Shortcut(action) => self.handle_shortcut(conn, action),
            connection::Action::Serves(endpoint, holder) => self.serves(conn, endpoint, holder),
            connection::Action::Leaves(endpoint, reason) => self.leaves(conn, endpoint, reason),
            connection::Action::AgentState(endpoint, state) => {
                let place = Place::Tunnel { worker: self.id, conn };
                self.send_to_node(ToNode::AgentState { endpoint, place, state });
            }
            connection::Action::History(report) => self.report_to_history(conn, *report),
            connection::Action::Returned(key) => self.send_to_node(ToNode::AgentReturned(key)),
            connection::Action::Silent => {
                self.send_to_node(ToNode::Suspect(Place::Tunnel { worker: self.id, conn }));
            }
            connection::Action::Alive => {
                let place = Place::Tunnel { worker: self.id, conn };
                self.send_to_node(ToNode::Trust(place));
            }
            connection::Action::Retired => self.retire(conn),
            connection::Action::LinkUp(boot) => self.link_up(boot),
            connection::Action::LinkLeaving(boot) => self.links.mark_leaving(boot),
            connection::Action::LinkDown(boot, why) => self.link_down(boot, conn, why),
            connection::Action::Malformed(event) => self.log_malformed(*event),
            connection::Action::Note(note) => self.note(*note),
            connection::Action::Finish => self.actions.push_back(Action::Finish(conn)),
            connection::Action::Closed => self.remove(conn),
        }
    }

    /// Reports a connection's I/O interest to the driver, and its deadline to the timer queue.
    fn sync_interest(&mut self, conn: ConnId) {
        let Some(entry) = self.conns.get_mut(conn) else { return };
        entry.report_interest(conn, &mut self.actions);
        let deadline = entry.connection().deadline();
        if deadline.is_some_and(|at| entry.due.is_none_or(|due| at < due)) {
            entry.due = deadline;
            self.agenda.want(conn, deadline);
        }
    }

    fn remove(&mut self, conn: ConnId) {
        let Some(entry) = self.conns.remove(conn) else { return };
        host::close(conn, entry.connection().was_cut(), &mut self.actions);
        self.agenda.forget(conn);
        self.retired.remove(&conn);
        self.revocations.holders.remove(conn);
        self.logins.holders.remove(&conn);
        self.credential_uses.holders.remove(&conn);
        self.uncount(entry.counted);
        self.release(conn, entry.quota_state);
        if let Kind::Outbound(link) = &entry.kind {
            self.links.down(link.boot(), conn);
        }
        if matches!(entry.connection().role(), Role::OutboundLink | Role::Splice) {
            self.dialed.release(conn);
        }
        self.shortcuts.splices.remove(&conn);
        self.count_removed(entry);
    }

    /// Replaces the configuration for all future requests, also on open connections.
    fn apply_snapshot(&mut self, snapshot: Arc<Snapshot>) {
        // Visiting every connection is expensive. The registry changes often, so a connection
        // receives a new one only with its next input.
        if !snapshot.serves_like(&self.snapshot) {
            self.each(|entry, _| entry.set_snapshot(&snapshot));
        }
        let before = core::mem::replace(&mut self.snapshot, snapshot);
        self.review_sessions(&before);
        if before.registry.serial != self.snapshot.registry.serial {
            self.apply_managed_rules(&before.registry);
            self.withdraw_access(&before.registry);
            self.send_to_node(ToNode::RegistryEnforced(self.id, self.snapshot.registry.serial));
        }
        if Arc::ptr_eq(&before.file_rules, &self.snapshot.file_rules) {
            return;
        }
        self.refusals.forget_rules();
        if before.rules.hosts != self.snapshot.rules.hosts {
            for ((endpoint, _), conn) in self.serving.clone() {
                self.send_urls(conn, &endpoint);
            }
        }
    }

    fn send_to_node(&mut self, message: ToNode) {
        self.actions.push_back(message.send());
    }

    fn receive(&mut self, message: ToWorker) {
        match message {
            ToWorker::CallerEvent { to, call, word } => self.caller_event(to, call, word, true),
            ToWorker::RelayedRequest { to, call, word } => self.caller_event(to, call, word, false),
            ToWorker::CalleeEvent { call, word } => self.callee_event(call, word),
            ToWorker::Accepting(conn, info) => self.accepting = Some((conn, info)),
            ToWorker::Routes(routes) => self.routes = routes,
            ToWorker::OfferShortcut { tunnel, first, wanted } => {
                self.offer_shortcut(tunnel, first, wanted);
            }
            ToWorker::ReportAccess(conn, report) => {
                self.with_agent(conn, |agent, _| agent.send_access(&report));
            }
            ToWorker::Peers(peers) => self.update_peers(peers),
            ToWorker::SyncResponse { to, bytes } => {
                self.reply(to, answer::ok(b"application/octet-stream", &bytes));
            }
            ToWorker::AdminResponse(ask, response) => self.finish_admin_request(ask, response),
            ToWorker::Gather(query, request) => self.gather(query, &request),
            ToWorker::Ready(ready) => {
                self.ready = ready;
                self.each(|entry, _| {
                    if let Kind::Admin(admin) = &mut entry.kind {
                        admin.ready(ready);
                    }
                });
            }
            ToWorker::Suspect(place) => self.suspect(place),
            ToWorker::Trust(place) => self.loads.trust(place),
            ToWorker::Busy(place) => _ = self.loads.busy(self.clock.now(), place),
            ToWorker::Shed(count) => self.shed(count),
            ToWorker::DeferMoves => self.defer_moves(),
            ToWorker::AskAllToMove => self.ask_all_to_move(),
            ToWorker::AskToMove(conn) => self.ask_to_move(conn),
            ToWorker::Overloaded(since) => self.overloaded(since),
            ToWorker::MoveAgents(since) => self.move_agents(since),
            ToWorker::AwaitAgents(waits) => self.await_agents(waits),
            ToWorker::Drain => self.linger(),
            ToWorker::CloseAll => self.close_all(),
            ToWorker::Stop => self.leave(),
            ToWorker::RetryRouting(sought) => self.begin(sought, true),
            ToWorker::LinkLost(boot) => self.avoid_node(boot),
            ToWorker::CertificateExpiry(port, at) => {
                self.tally.ports.of(port).certificate_ends = at;
            }
            ToWorker::UnusableFiles(count) => self.tally.unusable_files = count,
            ToWorker::Verified { port, token, found } => self.verified(&(port, token), found),
            ToWorker::Lapsed(token, cause, grant) => self.history.announce(token, cause, grant),
            ToWorker::HandshakeFailed(failure) => self.report_handshake(&failure),
            ToWorker::VerifyAgain => self.verify_again(),
            ToWorker::SurveyCredentials => self.survey_credentials(),
            ToWorker::Disconnect(endpoint) => self.disconnect_if(|agent| agent.is_for(&endpoint)),
            ToWorker::Revoked(revocation) => self.enforce(&revocation),
            ToWorker::UpdateRevocations(update) => self.update_revocations(&update),
            ToWorker::PasswordChecked(result) => self.password_checked(result),
            ToWorker::CodeRedeemed(id, result) => self.code_redeemed(id, *result),
            ToWorker::Snapshot(snapshot) => {
                self.report_deleted_tenants(&snapshot.registry);
                self.apply_snapshot(snapshot);
            }
            ToWorker::Ruling(ruling) => self.handle_ruling(ruling),
            ToWorker::Bandwidth(report) => self.shaper.on_report(self.clock.now(), &report),
        }
    }
}

impl Machine for Worker {
    type Input = Input<Message>;
    type Action = Action<Message>;

    fn handle(&mut self, now: Instant, input: Input<Message>) {
        let now = self.clock.advance(now);
        if self.lifecycle == Lifecycle::Over {
            return;
        }
        match input {
            Input::Accepted { conn, port, peer } => self.accept(conn, port, peer),
            Input::Received { conn, bytes } => self.event(conn, Event::Received(bytes)),
            Input::Negotiated { conn, certificate } => {
                if let Some(entry) = self.conns.get_mut(conn) {
                    entry.connection_mut().negotiated(certificate);
                }
            }
            Input::Eof { conn } => self.event(conn, Event::Eof),
            Input::Truncated { conn } => self.event(conn, Event::Truncated),
            Input::Expiring { conn } => self.expire(conn),
            Input::Sent { conn, count } => self.event(conn, Event::Sent(count)),
            Input::Lost { conn, fault } | Input::Unreachable { conn, fault } => {
                self.event(conn, Event::Lost(fault));
            }
            Input::Connected { conn, .. } => {
                if let Some(entry) = self.conns.get_mut(conn) {
                    entry.connection_mut().connected(now);
                    self.touch(conn);
                }
            }
            Input::Letter(Message::Worker(message)) => self.receive(message),
            Input::Letter(message) => message.misaddressed(),
            Input::Wall(wall) => {
                self.wall = Some(wall);
                self.sweep_registries(now);
            }
            Input::Unlistened(port) => self.listening &= port != Port::Proxy,
            // A worker makes no DNS lookups and has no UDP socket.
            Input::Resolved { .. } | Input::Datagram { .. } => {}
        }
        // If many client connections have input, process them now, while they are still in the CPU
        // cache. Tunnels must wait until the end of the event loop turn: a later input may close a
        // tunnel, and a call already written to it would count as started.
        if host::should_process_early(self.touched.len(), self.actions.len()) {
            while !self.touched.is_empty() && self.step() {}
        }
    }

    fn tick(&mut self, now: Instant) {
        let now = self.clock.advance(now);
        self.tick_shaper();
        while let Some(conn) = self.agenda.pop(now) {
            if let Some(entry) = self.conns.get_mut(conn) {
                entry.due = None;
                entry.updated(now, self.wall, &self.snapshot).tick(now);
                self.touch(conn);
            }
        }
        self.tick_passwords(now);
        self.tick_logins(now);
        self.tick_pings(now);
        self.tick_admin_requests(now);
        self.tick_traffic(now);
        self.tick_shutdown(now);
    }

    fn poll(&mut self) -> Option<Action<Message>> {
        let was_cut = |conn| self.conns.get(conn).is_some_and(|one| one.connection().was_cut());
        host::retract_finish(&mut self.actions, was_cut);
        while self.actions.is_empty() && self.step() {}
        if self.actions.is_empty() {
            debug_assert!(self.health.is_idle() || self.loads.total() > 0, "an attempt leaked");
            self.report_usage();
            self.advance_shutdown();
        }
        next_action(&mut self.actions, false)
    }

    fn deadline(&self) -> Option<Instant> {
        let own = self.due().into_iter().chain(self.admin_requests.deadline());
        let own = own.chain(self.passwords.deadline());
        let next = self.agenda.deadline().into_iter().chain(own).chain(self.meter.deadline()).min();
        let next = self.pings.deadline().map_or(next, |due| next.into_iter().chain([due]).min());
        let next = self.shaper.deadline().map_or(next, |due| next.into_iter().chain([due]).min());
        let next = self.logins.deadline().map_or(next, |due| next.into_iter().chain([due]).min());
        next.filter(|_| self.lifecycle != Lifecycle::Over)
    }
}

impl Host for Worker {
    type Letter = Message;

    fn outbox(&self, conn: ConnId) -> Option<&Outbox> {
        self.conns.get(conn)?.connection().outbox()
    }

    fn room(&self, conn: ConnId) -> usize {
        self.conns.get(conn).map_or(0, Entry::room)
    }

    fn min_rtt(&self, conn: ConnId) -> Option<Duration> {
        self.conns.get(conn)?.connection().min_rtt()
    }

    fn is_contended(&self, conn: ConnId) -> bool {
        self.conns.get(conn).is_some_and(|entry| entry.connection().is_contended())
    }

    fn is_forwarded(&self, conn: ConnId) -> bool {
        self.conns.get(conn).is_some_and(|one| matches!(one.kind, Kind::Tcp(_)))
    }

    fn is_raw(&self, conn: ConnId) -> bool {
        self.conns.get(conn).is_some_and(|one| matches!(&one.kind, Kind::Tcp(tcp) if tcp.is_raw()))
    }

    fn retired_tunnels(&self) -> Vec<(ConnId, Option<Instant>)> {
        let since = |conn| self.agent(conn)?.hold.undelivered_since();
        self.retired.iter().map(|conn| (*conn, since(*conn))).collect()
    }

    fn poll_event(&mut self) -> Option<event::Event> {
        self.events.poll()
    }

    fn notice(&self, notice: Notice) -> Option<Message> {
        Some(Message::Worker(match notice {
            Notice::Overloaded { since } => ToWorker::Overloaded(since),
            Notice::HandshakeFailed(failure) => ToWorker::HandshakeFailed(failure),
            Notice::Accepting { conn, info } => ToWorker::Accepting(conn, info),
            Notice::NetworkChanged => return None,
        }))
    }
}
