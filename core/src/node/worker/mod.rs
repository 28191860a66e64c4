//! The worker state machine, which owns connections and routes calls between them.
//!
//! [`Worker`] only passes inputs and results between its parts. Each part owns its state, and gets
//! the time, the settings and the output queues from `Io`.
//!
//! | Part | Responsibility |
//! | --- | --- |
//! | `Connections` | the table of connections, and which of them to poll or tick |
//! | `Router` | how usable each target is, and the target of each call |
//! | `Links` | which link to another node carries a call |
//! | `Tunnels`, `Shortcuts` | the agents' tunnels, and those that bypass a node |
//! | `Limiter` | quotas, rate limits, eviction and the memory budget |
//! | `Totals` | in the first worker, the usage of all workers' clients |
//! | `Shaper` | the bandwidth of tenants |
//! | `UdpFlows` | which UDP flows give way at a limit |
//! | `Authorizer`, `Rechecks` | tokens, passwords and logins; applying new rules to open calls |
//! | `Backlog` | the work that a change has left for many tunnels |
//! | `PublicPorts` | the listeners of public ports |
//! | `Shedder` | which peers to move when rebalancing or overloaded |
//! | `Reporter` | metrics, logs, traffic and the history of agents |
//! | `Lifecycle` | readiness, and the steps of a graceful shutdown |

// The parts.
mod authorizer;
mod backlog;
mod connections;
mod lifecycle;
mod limiter;
mod links;
mod public_ports;
mod rechecks;
mod reporter;
mod router;
mod shaper;
mod shedder;
mod shortcuts;
mod tunnels;
mod udp_flows;

// What the parts share.
mod io;

// The methods of `Worker`, which connect the parts.
mod admin;
mod agents;
mod calls;
mod dispatch;
mod peers;
mod snapshots;
mod sockets;
mod view;

#[cfg(test)]
mod test_kit;

use crate::basics::id::{ConnId, WorkerId};
use crate::basics::machine::{Machine, next_action};
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::basics::seed::{Rng, Seed};
use crate::basics::time::Instant;
use crate::interface::host::port_change::PortChange;
use crate::interface::host::{self, Action, ConnectionInfo, Event, Host, Input, Notice};
use crate::interface::log_event::LogEvent;
use crate::interface::resource_limit::ResourceLimit;
use crate::node::api::admin::OpenRequests;
use crate::node::connections::connection::Role;
use crate::node::message::{CallId, ClientUsage, Message, ToWorker};
use crate::node::model::config::NodeConfig;
use crate::proxy::call::UnsentBody;
use crate::routing::{EndpointId, RouteKey};
use authorizer::{Authorizer, Context};
use backlog::Backlog;
use connections::{Connections, Entry, Kind};
use io::Io;
use lifecycle::{Lifecycle, Survey};
use limiter::{Limiter, Totals};
use links::Links;
use public_ports::PublicPorts;
use rechecks::Rechecks;
use reporter::Reporter;
use router::Router;
use shaper::Shaper;
use shedder::Shedder;
use shortcuts::Shortcuts;
use tunnels::Tunnels;
use udp_flows::UdpFlows;

/// The state machine of one worker thread: its connections, and the calls between them.
///
/// A worker accepts connections on every TCP [`Port`](crate::host::Port) of the node, and dials
/// links to other nodes. It does not matter which worker accepts a connection. Its address is
/// [`Address::Worker`](crate::host::Address::Worker). The [module](crate::node) describes how to
/// run it.
// Within an event loop turn, client connections are served before tunnels. All calls that the turn
// starts on one tunnel can then share a WebSocket message.
#[derive(Debug)]
pub struct Worker {
    io: Io,
    conns: Connections,
    router: Router,
    links: Links,
    tunnels: Tunnels,
    shortcuts: Shortcuts,
    limiter: Limiter,
    client_totals: Totals,
    shaper: Shaper,
    udp_flows: UdpFlows,
    authorizer: Authorizer,
    rechecks: Rechecks,
    backlog: Backlog,
    public_ports: PublicPorts,
    shedder: Shedder,
    reporter: Reporter,
    lifecycle: Lifecycle,
    admin_requests: OpenRequests,
    /// The request bodies that are still being forwarded after their clients have finished.
    unsent_bodies: BTreeMap<CallId, Box<UnsentBody>>,
    /// The RNG for load balancing, and for the IDs of client connections.
    rng: Rng,
    /// The facts about the connection that the driver reports next.
    next_connection_info: Option<(ConnId, Box<ConnectionInfo>)>,
    /// When idle connections must release their outdated registries.
    next_registry_sweep: Option<Instant>,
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
        let io = Io::new(now, id, config, seed);
        Self {
            conns: Connections::new(),
            router: Router::new(now),
            links: Links::new(),
            tunnels: Tunnels::default(),
            shortcuts: Shortcuts::default(),
            limiter: Limiter::new(&io),
            client_totals: Totals::default(),
            shaper: Shaper::new(config.workers),
            udp_flows: UdpFlows::default(),
            authorizer: Authorizer::new(&io.seed),
            rechecks: Rechecks::default(),
            backlog: Backlog::default(),
            public_ports: PublicPorts::new(id, Arc::clone(&io.config)),
            shedder: Shedder::new(&io.seed),
            reporter: Reporter::default(),
            lifecycle: Lifecycle::new(now, Arc::clone(&io.config)),
            admin_requests: OpenRequests::default(),
            unsent_bodies: BTreeMap::new(),
            rng: io.seed.fork("dice").into_rng(),
            next_connection_info: None,
            next_registry_sweep: None,
            io,
        }
    }

    /// Serves the next connection that is scheduled for polling, or else the shaper, the rate
    /// limits or the backlog. Returns `false` if there was nothing to do.
    fn step(&mut self) -> bool {
        let Some(conn) = self.conns.next_dirty(&self.io) else {
            return self.pump_shaper()
                || self.report_rate_usage()
                || !self.backlog.is_empty() && self.run_backlog();
        };
        self.poll_connection(conn);
        true
    }

    /// Returns whether there was any usage. In the first worker, a report can resume requests.
    #[inline]
    fn report_rate_usage(&mut self) -> bool {
        let Some(usage) = self.limiter.take_rate_usage() else { return false };
        self.report_client_usage(ClientUsage::Requests(usage));
        true
    }

    /// Serves all clients that are scheduled for polling, but no tunnels.
    fn serve_clients(&mut self) {
        while self.conns.dirty_client_count() > 0 && self.step() {}
    }

    /// Calls the authorizer with the parts of the worker that it uses.
    fn with_authorizer(&mut self, act: impl FnOnce(&mut Authorizer, &mut Context<'_>)) {
        let mut cx = Context {
            io: &mut self.io,
            conns: &mut self.conns,
            reporter: &mut self.reporter,
            backlog: &mut self.backlog,
            is_ready: self.lifecycle.is_ready(),
        };
        act(&mut self.authorizer, &mut cx);
    }

    fn log(&mut self, event: LogEvent) {
        self.reporter.log(&mut self.io, self.router.peers(), event);
    }

    fn report_limit(&mut self, limit: ResourceLimit, endpoint: Option<&EndpointId>) {
        self.reporter.report_limit(&mut self.io, limit, endpoint);
    }

    fn report_untrusted_proxy(&mut self, (endpoint, proxy): (EndpointId, IpAddr)) {
        // A client can make up any number of names, which must not displace the real endpoints.
        if RouteKey::for_all_protocols(&endpoint).iter().any(|key| self.router.is_online(key)) {
            self.reporter.report_untrusted_proxy(&mut self.io, endpoint, proxy);
        }
    }
}

impl Machine for Worker {
    type Input = Input<Message>;
    type Action = Action<Message>;

    fn handle(&mut self, now: Instant, input: Input<Message>) {
        let now = self.io.clock.advance(now);
        if self.lifecycle.is_stopped() {
            return;
        }
        match input {
            Input::Accepted { conn, port, peer } => self.accept(conn, port, peer),
            Input::Received { conn, bytes } => {
                self.limiter.on_received(now, bytes.len());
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
                self.io.unix_time = Some(unix_time);
                self.sweep_registries(now);
            }
            Input::Unlistened(port) => self.lifecycle.on_listener_closed(port),
            // A worker makes no DNS lookups and has no UDP socket.
            Input::Resolved { .. } | Input::Datagram { .. } => {}
        }
        // If many client connections have input, process them now, while they are still in the CPU
        // cache. Tunnels must wait until the end of the event loop turn: a later input may close a
        // tunnel, and a call already written to it would count as started.
        if host::should_process_early(self.conns.dirty_client_count(), self.io.actions.len()) {
            self.serve_clients();
        }
    }

    fn tick(&mut self, now: Instant) {
        let now = self.io.clock.advance(now);
        if self.lifecycle.is_stopped() {
            return;
        }
        self.tick_shaper();
        self.conns.tick(&self.io);
        self.with_authorizer(Authorizer::tick);
        self.expire_waits(now);
        if self.rechecks.deadline().is_some() {
            self.recheck_calls();
        }
        if self.backlog.deadline().is_some() {
            self.run_backlog();
        }
        self.public_ports.tick(now, &self.io.snapshot.registry);
        self.enforce_memory_budget();
        self.tick_router();
        self.tick_admin_requests(now);
        if self.reporter.deadline().is_some_and(|due| due <= now) {
            self.reporter.report_traffic(&mut self.io, &mut self.conns);
        }
        let survey = || Survey::new(now, &mut self.conns, !self.unsent_bodies.is_empty());
        let steps = self.lifecycle.tick(now, survey);
        self.perform_steps(steps);
    }

    fn poll(&mut self) -> Option<Action<Message>> {
        let was_truncated =
            |conn| self.conns.get(conn).is_some_and(|entry| entry.connection().was_truncated());
        host::cancel_pending_fin(&mut self.io.actions, was_truncated);
        while self.io.actions.is_empty() && self.step() {}
        if self.io.actions.is_empty() {
            debug_assert!(!self.router.has_leaked_attempt(), "an attempt leaked");
            // A UDP flow never ends by itself, so the shutdown does not wait for it.
            let has_callers =
                self.conns.caller_count() > self.udp_flows.len() || !self.unsent_bodies.is_empty();
            if let Some(step) = self.lifecycle.advance(has_callers, !self.conns.is_empty()) {
                self.perform_step(step);
            }
        }
        next_action(&mut self.io.actions, false)
    }

    fn deadline(&self) -> Option<Instant> {
        if self.lifecycle.is_stopped() {
            return None;
        }
        let mut next = self.conns.deadline();
        next = earlier(next, self.router.deadline());
        next = earlier(next, self.limiter.deadline());
        next = earlier(next, self.shaper.deadline());
        next = earlier(next, self.authorizer.deadline());
        next = earlier(next, self.rechecks.deadline());
        next = earlier(next, self.backlog.deadline());
        next = earlier(next, self.public_ports.deadline());
        next = earlier(next, self.reporter.deadline());
        next = earlier(next, self.lifecycle.deadline());
        earlier(next, self.admin_requests.deadline())
    }
}

impl Host for Worker {
    type Letter = Message;

    fn outbox(&self, conn: ConnId) -> Option<&Outbox> {
        self.conns.get(conn)?.connection().outbox()
    }

    fn read_capacity(&self, conn: ConnId) -> usize {
        self.conns.get(conn).map_or(0, Entry::read_capacity)
    }

    fn holds_connections(&self) -> bool {
        self.lifecycle.holds_connections()
    }

    fn min_rtt(&self, conn: ConnId) -> Option<Duration> {
        self.conns.get(conn)?.connection().min_rtt()
    }

    fn is_contended(&self, conn: ConnId) -> bool {
        self.conns.get(conn).is_some_and(|entry| entry.connection().is_contended())
    }

    fn should_save_memory(&self, conn: ConnId) -> bool {
        self.io.config.memory.is_tight() && self.conns.role(conn) == Some(Role::Client)
    }

    fn datagram_memory_max(&self) -> usize {
        self.io.config.memory.limit() / 16 / usize::from(self.io.config.workers.max(1))
    }

    fn is_forwarded(&self, conn: ConnId) -> bool {
        self.conns.get(conn).is_some_and(|entry| matches!(entry.kind, Kind::Tcp(_)))
    }

    fn is_raw(&self, conn: ConnId) -> bool {
        self.conns
            .get(conn)
            .is_some_and(|entry| matches!(&entry.kind, Kind::Tcp(tcp) if tcp.is_raw()))
    }

    fn retired_tunnels(&self) -> Vec<(ConnId, Option<Instant>)> {
        let since = |conn| self.conns.agent(conn)?.outage_grace.undelivered_since();
        self.tunnels.retired().map(|conn| (conn, since(conn))).collect()
    }

    fn has_successor(&self) -> bool {
        self.lifecycle.is_single()
    }

    fn keeps_udp_ports(&self) -> bool {
        self.lifecycle.keeps_udp_ports()
    }

    fn poll_port_change(&mut self) -> Option<PortChange> {
        self.public_ports.poll_change()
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
