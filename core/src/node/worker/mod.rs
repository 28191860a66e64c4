//! The worker state machine, which owns connections and routes calls between them.

mod admin;
mod agents;
mod authorizer;
mod bandwidth;
mod calls;
mod connections;
mod count;
mod dispatch;
mod drain;
mod eviction;
mod health;
mod history;
mod limits;
mod links;
mod memory;
mod outcome;
mod overload;
mod pings;
mod public_ports;
mod quotas;
mod rates;
mod readiness;
mod rechecks;
mod refusals;
mod selection;
mod shaper;
mod shortcuts;
mod single_drain;
mod snapshots;
mod traffic;
mod tunnel_losses;
mod udp_flows;
mod udp_sessions;
mod waits;

use crate::access::quotas::Rates;
use crate::basics::id::{ConnId, ConnIds, Side, WorkerId};
use crate::basics::machine::{Machine, next_action};
use crate::basics::memory::Ledger;
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::basics::seed::{Rng, Seed};
use crate::basics::time::{Instant, Monotonic};
use crate::basics::timers::TimerQueue;
use crate::basics::unix_time::UnixTime;
use crate::interface::event::{self, Events};
use crate::interface::host::port_change::PortChange;
use crate::interface::host::{self, Action, ConnectionInfo, Event, Host, Input, Notice, Port};
use crate::interface::limit_hits::LimitHits;
use crate::interface::log_event::LogEvent;
use crate::interface::resource_limit::ResourceLimit;
use crate::node::api::admin::OpenRequests;
use crate::node::connections::admin::AdminConnection;
use crate::node::connections::admit::{self, Admission};
use crate::node::connections::check::Decision;
use crate::node::connections::client::{Client, http1::Http1Connection, tcp::TcpConnection};
use crate::node::connections::connection::{Connection, Role};
use crate::node::connections::shortcuts::Shortcuts;
use crate::node::connections::tunnel::agent::AgentConnection;
use crate::node::connections::tunnel::inbound::InboundLink;
use crate::node::message::{CallId, Message, ToControlPlane, ToWorker};
use crate::node::model::config::NodeConfig;
use crate::node::model::counters::Counters;
use crate::node::model::snapshot::Snapshot;
use crate::node::model::status::Renderer;
use crate::node::worker::shaper::Shaper;
use crate::protocols::http1::server::Request;
use crate::proxy::call::UnsentBody;
use crate::proxy::traffic::Meter;
use crate::routing::{Loads, RouteKey, Routes};
use authorizer::{Authorizer, Context};
use connections::{Connections, Entry, Kind, QuotaState};
use drain::Lifecycle;
use eviction::EvictionCandidates;
use health::Health;
use links::Links;
use pings::Pings;
use public_ports::PublicPorts;
use readiness::AcceptedConnection;
use rechecks::Rechecks;
use refusals::RefusalLogThrottles;
use udp_flows::UdpFlows;
use udp_sessions::ReturningClients;

/// The state machine of one worker thread: its connections, and the calls between them.
///
/// A worker accepts connections on every TCP [`Port`] of the node, and dials links to other nodes.
/// It does not matter which worker accepts a connection. Its address is
/// [`Address::Worker`](crate::host::Address::Worker). The [module](crate::node) describes how to
/// run it.
// Within an event loop turn, client connections are served before tunnels. All calls that the turn
// starts on one tunnel can then share a WebSocket message.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub struct Worker {
    id: WorkerId,
    conns: Connections,
    /// The number of connections that can start calls: clients, links from other nodes, and agent
    /// tunnels relayed for other nodes (splices).
    caller_count: usize,
    /// The number of sync requests and status queries from other nodes that are in progress.
    peer_queries_in_flight: usize,
    routes: Arc<Routes>,
    links: Links,
    /// The IDs of the connections to other nodes: links and splices.
    outbound_ids: ConnIds,
    loads: Loads,
    /// The request bodies that are still being forwarded after their clients have finished.
    unsent_bodies: BTreeMap<CallId, Box<UnsentBody>>,
    health: Health,
    pings: Pings,
    /// Whether the control plane keeps a history.
    has_history: bool,
    refusal_history: history::Refusals,
    shortcuts: Shortcuts,
    public_ports: PublicPorts,
    /// The worker's serving tunnels, in the order in which the status API lists them.
    serving_tunnels: BTreeMap<(RouteKey, u64), ConnId>,
    /// The tunnels that have outlived a heartbeat timeout.
    retired_tunnels: BTreeSet<ConnId>,
    timer_queue: TimerQueue<ConnId>,
    actions: VecDeque<Action<Message>>,
    events: Events,
    clock: Monotonic,
    /// The latest wall-clock time from the driver, if any.
    unix_time: Option<UnixTime>,
    seed: Seed,
    rng: Rng,
    /// The RNG that selects agents to move when rebalancing, and connections to shed.
    rebalance_rng: Rng,
    accepted_count: u64,
    /// The facts about the connection that the driver reports next.
    next_connection_info: Option<(ConnId, Box<ConnectionInfo>)>,
    eviction_candidates: EvictionCandidates,
    udp_flows: UdpFlows,
    returning_clients: ReturningClients,
    /// The data that the connections hold, for the memory budget.
    ledger: Ledger<ConnId>,
    counters: Counters,
    traffic_meter: Meter,
    refusal_throttles: RefusalLogThrottles,
    limit_hits: LimitHits,
    pub(super) tunnel_losses: tunnel_losses::TunnelLosses,
    authorizer: Authorizer,
    rechecks: Rechecks,
    snapshot: Arc<Snapshot>,
    /// When idle connections must release their outdated registries.
    next_registry_sweep: Option<Instant>,
    /// Whether the node enforces the managed objects of other nodes.
    shares_objects: bool,
    /// The token buckets for rate limits.
    rate_limits: Rates,
    /// The requests that wait for the control plane because of a rate limit.
    deferred_requests: rates::DeferredRequests,
    waits: waits::Waits,
    shaper: Shaper,
    /// The number of workers, which share the limits of tenants.
    workers: u16,
    admin_requests: OpenRequests,
    renderer: Renderer,
    ready: bool,
    /// The connections that wait until a single server with stored rules first reports its
    /// readiness.
    early_connections: Option<Vec<AcceptedConnection>>,
    /// Whether the proxy port may still deliver new connections.
    listening: bool,
    lifecycle: Lifecycle,
    /// Whether the first shutdown step must continue, because agents are still moving.
    awaits_agents: bool,
    /// Present once the node shuts down as a single server.
    single_drain: Option<single_drain::SingleDrain>,
    config: Arc<NodeConfig>,
}

impl Worker {
    /// Creates a worker that has no connections or routes and is not ready yet.
    ///
    /// Create one for each ID from 0 up to, but excluding, [`NodeConfig::workers`]. All state
    /// machines of a node can get the same seed.
    ///
    /// # Panics
    ///
    /// Panics if `id` is not in that range. The control plane would never address such a worker.
    pub fn new(now: Instant, id: WorkerId, config: &NodeConfig, seed: &Seed) -> Self {
        assert!(id.0 < config.workers, "the worker's ID must be less than NodeConfig::workers");
        Self::new_unchecked(now, id, config, seed)
    }

    /// Creates a worker for the released constructor, which lacks the number of workers.
    pub(crate) fn new_unchecked(
        now: Instant,
        id: WorkerId,
        config: &NodeConfig,
        seed: &Seed,
    ) -> Self {
        let seed = seed.fork_at("worker", u64::from(id.0));
        let shared = config.to_shared();
        Self {
            id,
            conns: Connections::new(),
            caller_count: 0,
            peer_queries_in_flight: 0,
            routes: Arc::default(),
            links: Links::default(),
            outbound_ids: ConnIds::new(Side::Dialed),
            loads: Loads::new(),
            unsent_bodies: BTreeMap::new(),
            health: Health::default(),
            pings: Pings::default(),
            has_history: config.history.is_some(),
            refusal_history: history::Refusals::default(),
            shortcuts: Shortcuts::default(),
            public_ports: PublicPorts::new(id, Arc::clone(&shared)),
            serving_tunnels: BTreeMap::new(),
            retired_tunnels: BTreeSet::new(),
            timer_queue: TimerQueue::new(),
            actions: VecDeque::new(),
            events: Events::default(),
            clock: Monotonic::starting_at(now),
            unix_time: None,
            rng: seed.fork("dice").into_rng(),
            rebalance_rng: seed.fork("lots").into_rng(),
            authorizer: Authorizer::new(&seed),
            rechecks: Rechecks::default(),
            seed,
            accepted_count: 0,
            next_connection_info: None,
            eviction_candidates: EvictionCandidates::default(),
            udp_flows: UdpFlows::default(),
            returning_clients: ReturningClients::new(now),
            ledger: Ledger::new(now, &config.memory),
            counters: Counters::default(),
            traffic_meter: Meter::default(),
            refusal_throttles: RefusalLogThrottles::default(),
            limit_hits: LimitHits::default(),
            tunnel_losses: tunnel_losses::TunnelLosses::default(),
            snapshot: Snapshot::initial(config),
            next_registry_sweep: None,
            shares_objects: config.shares_objects(),
            rate_limits: Rates::default(),
            deferred_requests: rates::DeferredRequests::default(),
            waits: waits::Waits::default(),
            shaper: Shaper::new(config.workers),
            workers: config.workers,
            admin_requests: OpenRequests::default(),
            renderer: config.renderer,
            ready: false,
            early_connections: (config.starts_single() && config.starts_pending()).then(Vec::new),
            listening: true,
            lifecycle: Lifecycle::Serving,
            awaits_agents: false,
            single_drain: None,
            config: shared,
        }
    }

    fn accept(&mut self, conn: ConnId, port: Port, peer: core::net::SocketAddr) {
        let accepting = self.next_connection_info.take().filter(|(id, _)| *id == conn);
        let info = accepting.map(|(_, info)| *info).unwrap_or_default();
        let now = self.clock.now();
        let beyond = if port == Port::Admin { admit::OVERFLOW_CONNECTIONS / 2 } else { 0 };
        self.evict_connections(self.config.limits.connections.saturating_add(beyond));
        let limits = &self.config.limits;
        let verdict =
            admit::check_connection_limit(self.conns.len(), self.caller_count, port, limits);
        if verdict != Ok(false) && port != Port::Admin {
            self.report_limit(ResourceLimit::Connections, None);
        }
        let full = match verdict {
            Ok(full) => full,
            Err(reason) => {
                self.counters.ports.for_port(port).dropped += 1;
                self.log(LogEvent::Refused { port, peer, reason, suppressed: 0 });
                return self.actions.push_back(Action::Close(conn));
            }
        };
        self.accepted_count += 1;
        let counted = self.counters.ports.for_port(port);
        counted.accepted += 1;
        counted.open += 1;
        let admission = Admission::new(full, &self.config, &self.snapshot);
        let me = (self.id, conn);
        let kind = match port {
            Port::Proxy | Port::Redirect => {
                let mut client = Client::new(now, me, peer, self.rng.next_u64(), admission);
                if port == Port::Redirect {
                    client.redirect_port = Some(self.config.https_port.unwrap_or(443));
                }
                client.local_addr = info.local.or(self.config.proxy_address);
                match info.endpoint.clone() {
                    Some(endpoint) => {
                        Kind::Tcp(Box::new(TcpConnection::direct(client, endpoint, &info)))
                    }
                    None => Kind::Http1(Box::new(Http1Connection::new(client))),
                }
            }
            Port::Upstream => {
                let seed = self.seed.fork_at("upstream", self.accepted_count);
                Kind::Agent(Box::new(AgentConnection::new(now, peer, seed, admission)))
            }
            Port::Admin => {
                let admin = AdminConnection::new(now, self.ready, admission, self.renderer);
                Kind::Admin(Box::new(admin))
            }
            Port::Gossip => {
                let seed = self.seed.fork_at("relay", self.accepted_count);
                Kind::Inbound(Box::new(InboundLink::new(now, me, peer, seed, admission)))
            }
        };
        self.conns.insert(conn, Entry::new(kind));
        self.update_role_counts(conn);
        self.sync_drain_step(conn);
        let udp_endpoint = info.endpoint.filter(|_| info.is_udp);
        if let Some(endpoint) = &udp_endpoint {
            self.admit_udp_flow(conn, peer, info.local, endpoint);
        }
        self.admit_connection(AcceptedConnection {
            conn,
            port,
            peer: peer.ip(),
            is_udp_flow: udp_endpoint.is_some(),
        });
    }

    /// Converts an HTTP/1 connection whose client has requested a TCP endpoint.
    fn connect_tcp(&mut self, conn: ConnId, request: Request) {
        if let Some(entry) = self.conns.remove(conn) {
            let entry = entry.convert_http1(|client| Kind::Tcp(Box::new(client.into_tcp(request))));
            self.conns.insert(conn, entry);
            self.start_connection(conn);
        }
    }

    /// Starts a new connection, unless it is waiting for its quota check.
    fn start_connection(&mut self, conn: ConnId) {
        let now = self.clock.now();
        if let Some(entry) = self.conns.get_mut(conn)
            && entry.quota_state != QuotaState::Pending
        {
            entry.refreshed_connection(now, self.unix_time, &self.snapshot).start(now);
        }
        self.conns.mark_dirty(conn);
    }

    fn on_socket_event(&mut self, conn: ConnId, event: Event) {
        if let Some(Kind::Http1(client)) = self.conns.get_mut(conn).map(|entry| &mut entry.kind)
            && client.detect_http2_preface(&event)
            && let Some(entry) = self.conns.remove(conn)
        {
            let seed = self.seed.fork_at("http2", conn.number());
            let entry =
                entry.convert_http1(|client| Kind::Http2(Box::new(client.into_http2(seed))));
            self.conns.insert(conn, entry);
        }
        let limit_reached = self.peer_queries_in_flight >= self.config.limits.consults;
        if let Some(entry) = self.conns.get_mut(conn) {
            self.counters.count_io(entry.connection().role(), &event);
            if let Kind::Inbound(link) = &mut entry.kind {
                link.set_query_limit_reached(limit_reached);
            }
            let now = self.clock.now();
            entry.last_io = now;
            if matches!(entry.kind, Kind::Tcp(_)) && !self.udp_flows.is_empty() {
                self.udp_flows.observe(now, conn, &event);
            }
            entry
                .refreshed_connection(now, self.unix_time, &self.snapshot)
                .on_socket_event(now, event);
            if entry.counted_role != Some(entry.connection().role()) {
                self.update_role_counts(conn);
            }
            self.conns.mark_dirty(conn);
        }
    }

    /// Returns the role of a connection, unless it has closed.
    fn connection_role(&self, conn: ConnId) -> Option<Role> {
        self.conns.get(conn).map(|entry| entry.connection().role())
    }

    /// Passes an input to a connection, unless it has closed, and schedules it for polling.
    fn with_connection(&mut self, conn: ConnId, act: impl FnOnce(&mut dyn Connection, Instant)) {
        let now = self.clock.now();
        if let Some(entry) = self.conns.get_mut(conn) {
            act(entry.refreshed_connection(now, self.unix_time, &self.snapshot), now);
            self.conns.mark_dirty(conn);
        }
    }

    /// Calls the authorizer with the parts of the worker that it uses.
    fn with_authorizer(&mut self, act: impl FnOnce(&mut Authorizer, &mut Context<'_>)) {
        let Self { id, conns, actions, snapshot, config, unix_time, ready, .. } = self;
        let (worker, now, unix_time, is_ready) = (*id, self.clock.now(), *unix_time, *ready);
        let mut cx = Context {
            worker,
            now,
            unix_time,
            is_ready,
            snapshot,
            config,
            conns,
            actions,
            limit_hits: &mut self.limit_hits,
            events: &mut self.events,
        };
        act(&mut self.authorizer, &mut cx);
    }

    /// Delivers a decision, unless the connection has closed.
    fn deliver_decision(&mut self, conn: ConnId, decision: &Decision) {
        self.with_connection(conn, |connection, now| connection.on_decision(now, decision));
    }

    fn unix_time(&self) -> u64 {
        self.unix_time.map_or(0, UnixTime::as_unix)
    }

    /// Serves the next connection that is scheduled for polling, or else the shaper. Returns
    /// `false` if there was nothing to do.
    fn step(&mut self) -> bool {
        let Some(conn) = self.conns.next_dirty(&self.snapshot) else { return self.pump_shaper() };
        self.poll_connection(conn);
        true
    }

    /// Polls a connection and performs all its actions.
    fn poll_connection(&mut self, conn: ConnId) {
        while let Some(entry) = self.conns.get_mut(conn)
            && let Some(action) = entry.connection_mut().poll()
        {
            self.perform_action(conn, action);
        }
        self.sync_interest(conn);
    }

    /// Reports a connection's I/O interest to the driver, and its deadline to the timer queue.
    fn sync_interest(&mut self, conn: ConnId) {
        let Some(entry) = self.conns.get_mut(conn) else { return };
        entry.report_interest(conn, &mut self.actions);
        if !core::mem::replace(&mut entry.awaits_measurement, true) {
            self.ledger.on_changed(self.clock.now(), conn);
        }
        let deadline = entry.connection().deadline();
        if deadline.is_some_and(|at| entry.scheduled_deadline.is_none_or(|due| at < due)) {
            entry.scheduled_deadline = deadline;
            self.timer_queue.schedule(conn, deadline);
        }
    }

    fn remove_connection(&mut self, conn: ConnId) {
        let Some(entry) = self.conns.remove(conn) else { return };
        host::close(conn, entry.connection().was_truncated(), &mut self.actions);
        self.timer_queue.forget(conn);
        self.retired_tunnels.remove(&conn);
        if !self.udp_flows.is_empty() {
            self.forget_udp_flow(conn);
        }
        self.authorizer.remove_connection(conn);
        self.decrement_role_count(entry.counted_role);
        self.release_quota(conn, entry.quota_state);
        if let Kind::Outbound(link) = &entry.kind {
            self.links.mark_down(link.instance_id(), conn);
        }
        if matches!(entry.connection().role(), Role::OutboundLink | Role::Splice) {
            self.outbound_ids.release(conn);
        }
        self.shortcuts.splices.remove(&conn);
        self.count_removed_connection(entry);
    }

    fn send_to_control_plane(&mut self, message: ToControlPlane) {
        self.actions.push_back(message.send());
    }
}

impl Machine for Worker {
    type Input = Input<Message>;
    type Action = Action<Message>;

    fn handle(&mut self, now: Instant, input: Input<Message>) {
        let now = self.clock.advance(now);
        if self.lifecycle == Lifecycle::Stopped {
            return;
        }
        match input {
            Input::Accepted { conn, port, peer } => self.accept(conn, port, peer),
            Input::Received { conn, bytes } => {
                self.ledger.on_received(now, bytes.len());
                self.on_socket_event(conn, Event::Received(bytes));
            }
            Input::Negotiated { conn, certificate } => {
                if let Some(entry) = self.conns.get_mut(conn) {
                    entry.connection_mut().on_tls_established(certificate);
                }
            }
            Input::Eof { conn } => self.on_socket_event(conn, Event::Eof),
            Input::Truncated { conn } => self.on_socket_event(conn, Event::Truncated),
            Input::Expiring { conn } => self.request_reconnect(conn),
            Input::Sent { conn, count } => self.on_socket_event(conn, Event::Sent(count)),
            Input::Lost { conn, fault } | Input::Unreachable { conn, fault } => {
                self.on_socket_event(conn, Event::Lost(fault));
            }
            Input::Connected { conn, .. } => {
                if let Some(entry) = self.conns.get_mut(conn) {
                    entry.connection_mut().on_connected(now);
                    self.conns.mark_dirty(conn);
                }
            }
            Input::Letter(Message::Worker(message)) => self.receive(message),
            Input::Letter(message) => message.report_misaddressed(),
            Input::Wall(unix_time) => {
                self.unix_time = Some(unix_time);
                self.sweep_registries(now);
            }
            Input::Unlistened(port) => self.listening &= port != Port::Proxy,
            // A worker makes no DNS lookups and has no UDP socket.
            Input::Resolved { .. } | Input::Datagram { .. } => {}
        }
        // If many client connections have input, process them now, while they are still in the CPU
        // cache. Tunnels must wait until the end of the event loop turn: a later input may close a
        // tunnel, and a call already written to it would count as started.
        if host::should_process_early(self.conns.dirty_client_count(), self.actions.len()) {
            while self.conns.dirty_client_count() > 0 && self.step() {}
        }
    }

    fn tick(&mut self, now: Instant) {
        let now = self.clock.advance(now);
        self.tick_shaper();
        while let Some(conn) = self.timer_queue.pop(now) {
            if let Some(entry) = self.conns.get_mut(conn) {
                entry.scheduled_deadline = None;
                entry.refreshed_connection(now, self.unix_time, &self.snapshot).tick(now);
                self.conns.mark_dirty(conn);
            }
        }
        self.with_authorizer(Authorizer::tick);
        self.expire_waits(now);
        if self.rechecks.deadline().is_some() {
            self.recheck_calls();
        }
        self.public_ports.tick(now, &self.snapshot.registry);
        self.tick_ledger(now);
        self.tick_pings(now);
        self.tick_admin_requests(now);
        self.tick_traffic(now);
        self.tick_shutdown(now);
    }

    fn poll(&mut self) -> Option<Action<Message>> {
        let was_truncated =
            |conn| self.conns.get(conn).is_some_and(|one| one.connection().was_truncated());
        host::cancel_pending_fin(&mut self.actions, was_truncated);
        while self.actions.is_empty() && self.step() {}
        if self.actions.is_empty() {
            debug_assert!(self.health.is_idle() || self.loads.total() > 0, "an attempt leaked");
            self.report_rate_usage();
            self.advance_shutdown();
        }
        next_action(&mut self.actions, false)
    }

    fn deadline(&self) -> Option<Instant> {
        let next = self.timer_queue.deadline();
        let next = earlier(earlier(next, self.shutdown_deadline()), self.admin_requests.deadline());
        let next = earlier(earlier(next, self.traffic_meter.deadline()), self.pings.deadline());
        let next = earlier(earlier(next, self.shaper.deadline()), self.authorizer.deadline());
        let next = earlier(earlier(next, self.rechecks.deadline()), self.waits.deadline());
        let next = earlier(next, self.ledger.deadline());
        earlier(next, self.public_ports.deadline()).filter(|_| self.lifecycle != Lifecycle::Stopped)
    }
}

impl Host for Worker {
    type Letter = Message;

    fn outbox(&self, conn: ConnId) -> Option<&Outbox> {
        self.conns.get(conn)?.connection().outbox()
    }

    fn room(&self, conn: ConnId) -> usize {
        self.conns.get(conn).map_or(0, Entry::read_capacity)
    }

    fn min_rtt(&self, conn: ConnId) -> Option<Duration> {
        self.conns.get(conn)?.connection().min_rtt()
    }

    fn is_contended(&self, conn: ConnId) -> bool {
        self.conns.get(conn).is_some_and(|entry| entry.connection().is_contended())
    }

    fn should_save_memory(&self, conn: ConnId) -> bool {
        self.config.memory.is_tight() && self.connection_role(conn) == Some(Role::Client)
    }

    fn datagram_memory_max(&self) -> usize {
        self.config.memory.limit() / 16 / usize::from(self.workers.max(1))
    }

    fn is_forwarded(&self, conn: ConnId) -> bool {
        self.conns.get(conn).is_some_and(|one| matches!(one.kind, Kind::Tcp(_)))
    }

    fn is_raw(&self, conn: ConnId) -> bool {
        self.conns.get(conn).is_some_and(|one| matches!(&one.kind, Kind::Tcp(tcp) if tcp.is_raw()))
    }

    fn retired_tunnels(&self) -> Vec<(ConnId, Option<Instant>)> {
        let since = |conn| self.conns.agent(conn)?.outage_grace.undelivered_since();
        self.retired_tunnels.iter().map(|conn| (*conn, since(*conn))).collect()
    }

    fn has_successor(&self) -> bool {
        self.single_drain.is_some()
    }

    fn poll_port_change(&mut self) -> Option<PortChange> {
        self.public_ports.poll_change()
    }

    fn poll_event(&mut self) -> Option<event::Event> {
        self.events.poll()
    }

    fn notice(&self, notice: Notice) -> Option<Message> {
        Some(Message::Worker(match notice {
            Notice::Overloaded { since } => ToWorker::Overloaded(since),
            Notice::HandshakeFailed(failure) => ToWorker::HandshakeFailed(failure),
            Notice::Accepting { conn, info } => ToWorker::ConnectionInfo(conn, info),
            Notice::PortChanged(change, result) => ToWorker::PortChanged(change, result),
            Notice::LimitReached(limit, endpoint) => ToWorker::LimitReached(limit, endpoint),
            Notice::NetworkChanged => return None,
        }))
    }
}

fn earlier(one: Option<Instant>, other: Option<Instant>) -> Option<Instant> {
    one.zip(other).map(|(one, other)| one.min(other)).or(one).or(other)
}
