//! The agent's state machine, which routes inputs to its parts and manages its lifecycle.
//!
//! Each part owns its state and uses only the parts below it:
//!
//! | Part | Responsibility | Uses |
//! | --- | --- | --- |
//! | `Shortcuts` | direct tunnels to entry nodes | `Tunnels` |
//! | `Handovers` | replaced listeners that still serve | `Tunnels`, `Listeners` |
//! | `Tunnels` | keeping each listener online | `Uplinks` |
//! | `Services` | connections to services, and which call uses which | `CallContext` |
//! | `Calls`, through `CallContext` | calls in flight | `Uplinks`, `Listeners` |
//! | `HealthChecker` | health checks of the services | `Uplinks`, `Listeners` |
//! | `Uplinks` | connections to the server | |
//! | `Listeners` | each listener's configuration and backends | |
//! | `Io` | time, sockets, DNS and actions, for all parts | |

mod memory;
mod reload;

use super::calls::{CallContext, CallId, Calls, replay};
use super::dns_cache::{LookupOutcome, Waiter};
use super::handovers::Handovers;
use super::health::{self, HealthChecker};
use super::io::{Connection, ConnectionEvent, Io, Timer};
use super::link_expiry::LinkExpiry;
use super::listeners::{ListenerKey, Listeners};
use super::message::{ListenerId, Message};
use super::options::Options;
use super::services::Services;
use super::settings::SettingsError;
use super::shortcuts::Shortcuts;
use super::shutdown::Shutdown;
use super::status::Status;
use super::tunnels::{RegistrationId, Tunnels};
use super::uplinks::{UplinkEvent, Uplinks};
use crate::basics::id::{ConnId, WorkerId};
use crate::basics::limits::Limits;
use crate::basics::machine::Machine;
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::seed::Seed;
use crate::basics::time::Instant;
use crate::interface::host::{Action, Address, Event, Host, Input, Notice, SocketOptions};
use crate::interface::log_event::LogEvent;
use crate::interface::resource_limit::ResourceLimit;
use crate::protocols::rpc;

/// The state machine of an agent, or of one worker's share of an agent's listeners.
///
/// The agent starts resolving and connecting on the first [`poll`](Machine::poll). It finishes,
/// with [`Action::Done`] as its last action, after a graceful shutdown. Unless
/// [`Options::keep_running`] is set, it also finishes when it has no listener left to serve.
#[derive(Debug)]
pub struct AgentMachine {
    io: Io,
    listeners: Listeners,
    tunnels: Tunnels,
    shortcuts: Shortcuts,
    calls: Calls,
    services: Services,
    health: HealthChecker,
    handovers: Handovers,
    link_expiry: LinkExpiry,
    phase: Phase,
    /// Removed listeners whose tunnels are still draining.
    removed_listeners: Vec<ListenerKey>,
    grace_period: Duration,
    /// Whether the grace period of a shutdown has ended.
    grace_expired: bool,
    keep_running: bool,
    /// The ID under which the agent reports to an admin port, if there is one.
    worker: Option<WorkerId>,
}

/// The lifecycle state of an agent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    /// The agent has not been polled yet.
    NotStarted,
    Running,
    Draining(Shutdown),
    Done,
}

impl AgentMachine {
    /// Creates an agent, or returns an error if the options are invalid.
    pub fn new(
        now: Instant,
        options: Options,
        seed: Seed,
        limits: Arc<Limits>,
    ) -> Result<Self, SettingsError> {
        options.validate()?;
        let mut io = Io::new(now, seed.fork("agent").into_rng(), limits, &options.memory);
        io.inspector_port = options.capture.map(|capture| capture.inspector_port);
        let mut agent = Self {
            listeners: Listeners::new(),
            tunnels: Tunnels::new(&mut io, &options, Uplinks::new(now, &options, seed)),
            shortcuts: Shortcuts::default(),
            calls: Calls::new(&options),
            services: Services::new(&io.limits, &options),
            health: HealthChecker::new(&io.limits),
            io,
            handovers: Handovers::default(),
            link_expiry: LinkExpiry::default(),
            phase: Phase::NotStarted,
            removed_listeners: Vec::new(),
            grace_period: options.grace_period,
            grace_expired: false,
            keep_running: options.keep_running,
            worker: options.worker,
        };
        for (id, listener) in (0..).zip(options.listeners) {
            agent.add_listener(ListenerId(id), listener);
        }
        Ok(agent)
    }

    /// Returns `true` if the agent has listeners and the server permanently rejected all of them.
    pub fn failed(&self) -> bool {
        self.tunnels.groups().all_rejected()
    }

    /// Returns the number of calls in flight.
    pub fn calls(&self) -> usize {
        self.calls.len()
    }

    fn on_message(&mut self, message: Message) {
        let io = &mut self.io;
        match message {
            Message::Drain => self.drain(),
            Message::Pause(paused) => self.tunnels.uplinks.set_paused(io, paused),
            Message::ConfigRejected(is) => self.tunnels.uplinks.set_config_rejected(io, is),
            Message::NetworkChanged => self.tunnels.on_network_changed(io),
            Message::LimitReached(limit, endpoint) => io.report_limit(limit, endpoint.as_ref()),
            Message::Token(token) => self.tunnels.replace_token(io, token),
            Message::Users(old, new) => self.replace_users(&old, &new),
            Message::AddListener(id, options) => self.add_listener(id, *options),
            Message::ReplaceListener(id, options) => self.replace_listener(id, *options),
            Message::RemoveListener(id) => {
                let key = self.listeners.release_id(id);
                self.remove_listeners(key.as_slice());
            }
            Message::PasswordChecked(result) => {
                let calls = self.calls.password_checker.complete(result);
                self.resume_after_password_check(calls, result.decision());
            }
            Message::StatusRequest => self.report_status(false),
            Message::CaptureAck => {
                self.calls.recorder.iter_mut().for_each(|recorder| recorder.on_batch_ack());
            }
            Message::Replay(request) => {
                self.with_call_context(|services, cx| replay::start(services, cx, *request));
            }
            Message::CheckPassword(_)
            | Message::Status(..)
            | Message::Captured(..)
            | Message::ReplayRefused(_) => {
                debug_assert!(false, "the message is not for an agent");
            }
        }
    }

    /// Sends the agent's status to the admin port, if there is one.
    fn report_status(&mut self, finished: bool) {
        let Some(worker) = self.worker else { return };
        let mut status = Box::new(Status {
            finished,
            draining: matches!(self.phase, Phase::Draining(_)),
            paused: self.tunnels.uplinks.is_paused(),
            unhealthy_services: self.tunnels.uplinks.unhealthy_count(),
            memory: Some(self.io.memory.clone()),
            ..Status::default()
        });
        let redundant = self.handovers.duplicate_listeners(&self.listeners, &self.tunnels);
        let uncounted: BTreeSet<_> =
            redundant.chain(self.removed_listeners.iter().copied()).collect();
        self.tunnels.groups().add_to_status(&mut status, &uncounted);
        self.listeners.add_to_status(&mut status, &uncounted);
        self.calls.add_to_status(&mut status);
        self.io.send_message(Address::Node, Message::Status(worker, status));
    }

    /// Continues the calls that waited for a password check.
    fn resume_after_password_check(&mut self, calls: Vec<CallId>, decision: Result<(), Reason>) {
        self.io.timers.forget(Timer::PasswordCheck);
        self.io.timers.schedule(Timer::PasswordCheck, self.calls.password_checker.deadline());
        self.with_call_context(|services, cx| {
            for call in calls {
                if let Some(call) = cx.on_password_checked(call, decision) {
                    services.connect(cx, call);
                }
            }
        });
    }

    /// Starts a graceful shutdown.
    fn drain(&mut self) {
        if matches!(self.phase, Phase::NotStarted | Phase::Running) {
            let now = self.io.now();
            self.phase = Phase::Draining(Shutdown::new(now, self.grace_period));
            self.io.timers.schedule(Timer::GracePeriod(None), Some(now + self.grace_period));
            self.io.log(LogEvent::Draining { calls: self.calls.len() });
            self.drain_listeners();
        }
    }

    /// Stops dialing and asks the server to send no new calls, except for the listeners that must
    /// keep serving for now.
    fn drain_listeners(&mut self) {
        let Phase::Draining(shutdown) = self.phase else { return };
        let now = self.io.now();
        let next_check = shutdown.serve_until(now, self.calls.awaited(now));
        let (serving, stopping): (Vec<_>, Vec<_>) = self
            .tunnels
            .listeners()
            .into_iter()
            .partition(|key| next_check.is_some() && self.tunnels.serves_while_stopping(*key));
        if serving.is_empty() {
            self.with_call_context(|services, cx| services.drain(cx, None));
            return self.tunnels.stop_listeners(&mut self.io, &stopping);
        }
        self.io.timers.schedule(Timer::Shutdown, next_check);
        let stopping: Vec<_> =
            stopping.into_iter().filter(|key| !self.tunnels.is_stopped(*key)).collect();
        for key in &stopping {
            self.with_call_context(|services, cx| services.drain(cx, Some(*key)));
        }
        self.tunnels.stop_listeners(&mut self.io, &stopping);
    }

    /// Closes any remaining connections and emits `Action::Done`.
    fn finish_shutdown(&mut self) {
        self.with_health_context(HealthChecker::clear);
        self.with_call_context(|services, cx| replay::abort_all(services, cx, None));
        for conn in self.io.conns() {
            self.services.close(&mut self.io, conn);
        }
        if let Phase::Draining(shutdown) = self.phase {
            self.io.log(LogEvent::Drained { cut: shutdown.aborted_calls });
        }
        self.report_status(true);
        self.io.push_action(Action::Done);
        self.phase = Phase::Done;
    }

    /// Polls the queued connections until none has pending actions.
    fn poll_dirty_connections(&mut self) {
        if self.phase == Phase::NotStarted {
            self.phase = Phase::Running;
            for key in self.tunnels.listeners() {
                self.tunnels.start_listener(&mut self.io, key);
            }
        }
        loop {
            self.shortcuts.update(&mut self.io, &mut self.tunnels);
            match self.io.next_dirty() {
                Some(conn) => match self.tunnels.uplinks.registration(conn) {
                    Some(at) => {
                        self.poll_uplink(conn, at);
                        self.io.sync_interest(conn, self.tunnels.uplinks.get(conn));
                    }
                    None if self.health.connection(conn).is_some() => {
                        self.with_health_context(|health, cx| health.poll(cx, conn));
                    }
                    None => self.with_call_context(|services, cx| services.poll(cx, conn)),
                },
                None if !self.removed_listeners.is_empty() && self.free_removed_listener() => {}
                None => break,
            }
        }
        if let Some(recorder) = &mut self.calls.recorder {
            recorder.flush(&mut self.io);
        }
        let is_kept = (self.keep_running || self.tunnels.has_displaced_listener())
            && self.phase == Phase::Running;
        let is_finished = self.tunnels.is_finished() && !is_kept;
        if is_finished {
            self.with_call_context(|services, cx| services.reset_resumable(cx, None));
        }
        // A client has seen its TCP connection end cleanly, so the service must get the last bytes.
        let is_flushing = self.services.has_tcp_connections() && !self.grace_expired;
        if is_finished && !is_flushing {
            self.finish_shutdown();
        }
    }

    /// Runs an operation that can affect calls, and then reports large bodies to `Tunnels` and
    /// unanswered connection attempts to `HealthChecker`.
    fn with_call_context(&mut self, operation: impl FnOnce(&mut Services, &mut CallContext<'_>)) {
        let Self { io, calls, tunnels, listeners, services, .. } = self;
        operation(services, &mut CallContext::new(io, calls, &mut tunnels.uplinks, listeners));
        while let Some(tunnel) = calls.next_busy_tunnel() {
            tunnels.mark_busy(io, tunnel);
        }
        while let Some((key, fault)) = self.calls.unresponsive_listeners.pop() {
            self.with_health_context(|health, cx| health.await_recovery(cx, key, fault));
        }
    }

    /// Runs an operation of the health checks.
    fn with_health_context(
        &mut self,
        operation: impl FnOnce(&mut HealthChecker, &mut health::Context<'_>),
    ) {
        let Self { io, tunnels, listeners, health, .. } = self;
        operation(health, &mut health::Context { io, listeners, uplinks: &mut tunnels.uplinks });
    }

    /// Handles all pending events of a connection to the server.
    #[expect(clippy::wildcard_enum_match_arm, reason = "`dispatch` handles all other events")]
    fn poll_uplink(&mut self, conn: ConnId, at: RegistrationId) {
        while let Some(event) = self.tunnels.uplinks.poll(&mut self.io, conn) {
            match event {
                UplinkEvent::Rpc(rpc::Action::Opened { stream, head, end }) => {
                    let may_delay_reset = self.calls.recorder.is_some()
                        && self.tunnels.is_only_agent(at.listener, &head.fields);
                    self.with_call_context(|services, cx| {
                        let call =
                            cx.on_new_call(conn, at.listener, stream, head, end, may_delay_reset);
                        if let Some(call) = call {
                            services.connect(cx, call);
                        }
                    });
                    if self.calls.len() >= self.io.limits.streams {
                        self.report_full_tunnel(conn, at.listener);
                    }
                }
                UplinkEvent::Rpc(rpc::Action::Said { stream, tag, word: stream_event }) => {
                    if let Some(call) = tag.or_else(|| self.calls.find_untagged(stream)) {
                        self.with_call_context(|services, cx| {
                            services.on_stream_event(cx, call, stream_event);
                        });
                    }
                }
                event => self.dispatch_uplink_event(conn, at, event),
            }
        }
        self.calls.clear_untagged();
    }

    /// Reports a tunnel that is at the agent's stream limit. The node queues or refuses further
    /// calls without sending them.
    #[cold]
    fn report_full_tunnel(&mut self, conn: ConnId, listener: ListenerKey) {
        if self
            .tunnels
            .uplinks
            .tunnel(conn)
            .is_some_and(|tunnel| tunnel.rpc().is_peer_at_stream_limit())
        {
            let endpoint = &self.listeners.get(listener).backend.endpoint;
            self.io.report_limit(ResourceLimit::AgentStreams, Some(endpoint));
        }
    }

    /// Passes a change of a connection to the server to the part that dialed the connection.
    fn dispatch_uplink_event(&mut self, conn: ConnId, at: RegistrationId, event: UplinkEvent) {
        let Self { io, tunnels, shortcuts, listeners, .. } = self;
        if !shortcuts.handle_uplink_event(io, tunnels, conn, &event) {
            if let UplinkEvent::Rpc(rpc::Action::Urls(urls)) = &event {
                listeners.set_public_urls(at.listener, urls);
            }
            if matches!(
                event,
                UplinkEvent::Unreachable(_) | UplinkEvent::Refused(..) | UplinkEvent::Closed(_)
            ) {
                tunnels.set_has_suspended_connections(at, self.services.has_resumable(at.listener));
            }
            tunnels.handle_uplink_event(io, conn, at, event);
        }
    }

    fn connection(&self, conn: ConnId) -> Option<&dyn Connection> {
        match self.tunnels.uplinks.get(conn) {
            Some(uplink) => Some(uplink),
            None => self.services.connection(conn).or_else(|| self.health.connection(conn)),
        }
    }

    fn connection_mut(&mut self, conn: ConnId) -> Option<(&mut Io, &mut dyn Connection)> {
        if let Some(uplink) = self.tunnels.uplinks.get_mut(conn) {
            return Some((&mut self.io, uplink));
        }
        let service = self.services.connection_mut(conn);
        Some((&mut self.io, service.or_else(|| self.health.connection_mut(conn))?))
    }

    fn on_socket_event(&mut self, conn: ConnId, event: Event) {
        if let Some((io, state)) = self.connection_mut(conn) {
            io.on_socket_event(conn, state, event);
        }
    }

    fn on_connection_event(&mut self, conn: ConnId, change: ConnectionEvent) {
        if self.health.connection(conn).is_some() {
            return self
                .with_health_context(|health, cx| health.on_connection_event(cx, conn, change));
        }
        let is_dialing = self.connection(conn).is_some_and(Connection::is_dialing);
        let Some(at) = self.tunnels.uplinks.registration(conn) else {
            if is_dialing || change != ConnectionEvent::Connected {
                self.with_call_context(|services, cx| {
                    services.on_connection_event(cx, conn, change);
                });
            }
            if change == ConnectionEvent::Connected && self.io.is_outdated(conn) {
                self.on_connection_event(conn, ConnectionEvent::Expiring);
            }
            return;
        };
        let event = match change {
            ConnectionEvent::Connected if is_dialing => {
                let headers = self.shortcuts.handshake_headers(conn);
                return self.tunnels.on_connected(&mut self.io, conn, at, headers);
            }
            ConnectionEvent::Connected => None,
            ConnectionEvent::Lost(fault) => {
                self.poll_uplink(conn, at);
                self.tunnels.uplinks.on_lost(&mut self.io, conn, fault)
            }
            ConnectionEvent::Expiring => Some(UplinkEvent::ReplacementNeeded),
            ConnectionEvent::Timeout
                if self.tunnels.extend_attempt_timeout(&mut self.io, at, conn) =>
            {
                None
            }
            ConnectionEvent::Timeout => self.tunnels.uplinks.on_timeout(&mut self.io, conn),
        };
        if let Some(event) = event {
            self.dispatch_uplink_event(conn, at, event);
        }
    }

    /// Retires the connections to addresses that a name has lost, and resumes all operations that
    /// waited for its lookup.
    fn on_resolved(
        &mut self,
        LookupOutcome { name, waiters, result, removed_addresses, new_outage }: LookupOutcome,
    ) {
        if let Some((host, fault)) = new_outage {
            self.io.log(LogEvent::LookupFailed { host, fault });
        }
        for conn in self.io.mark_outdated(&removed_addresses) {
            if self.services.connection(conn).is_some_and(|state| !state.is_dialing()) {
                self.on_connection_event(conn, ConnectionEvent::Expiring);
            }
        }
        if name == self.tunnels.server_name_id() && result.is_ok() {
            self.tunnels.on_server_resolved(&mut self.io, !removed_addresses.is_empty());
        }
        for waiter in waiters {
            match waiter {
                Waiter::Registration(at) => self.tunnels.on_resolved(&mut self.io, at, result),
                Waiter::Call(id) => {
                    self.with_call_context(|services, cx| services.on_resolved(cx, id, result));
                }
                Waiter::Health(key) => {
                    self.with_health_context(|health, cx| health.on_resolved(cx, key, result));
                }
                Waiter::Shortcuts => self.shortcuts.on_resolved(),
            }
        }
    }

    fn on_timer(&mut self, timer: Timer) {
        let io = &mut self.io;
        match timer {
            Timer::Registration(at) => self.tunnels.on_timer(io, at),
            Timer::Dns(name) => {
                if let Some(answer) = io.on_dns_timer(name) {
                    self.on_resolved(answer);
                }
            }
            Timer::ServiceRetry(backend) => self.with_call_context(|services, cx| {
                for call in cx.held_calls_to_retry(backend) {
                    services.connect(cx, call);
                }
            }),
            Timer::Pacing => self.with_call_context(Services::on_pacing_timer),
            Timer::ProxyAuthBackoff => self.tunnels.start_queued_dials(io),
            Timer::Shortcuts => self.shortcuts.on_timer(),
            Timer::Handovers => {
                let due = self.handovers.take_due_to_drain(io, &self.listeners, &self.tunnels);
                self.remove_listeners(&due);
            }
            Timer::Health(key) => self.with_health_context(|health, cx| health.on_timer(cx, key)),
            Timer::PasswordCheck => {
                let calls = self.calls.password_checker.expire(io.now());
                self.resume_after_password_check(calls, Err(Reason::Overloaded));
            }
            Timer::LinkUrlWait(key) => self.tunnels.on_link_url_timeout(io, key),
            Timer::LinkExpiry => self.expire_private_links(),
            // Every step ends by sending the batch if it is due.
            Timer::CaptureBatch => {}
            Timer::Replay(call) => {
                self.with_call_context(|services, cx| {
                    replay::abort(services, cx, call, Reason::Canceled);
                });
            }
            Timer::Upload(call) => self.with_call_context(|_, cx| cx.on_upload_timer(call)),
            Timer::Shutdown => self.drain_listeners(),
            Timer::GracePeriod(listener) => {
                if let Some(key) = listener.filter(|key| self.outlasts_grace_period(*key)) {
                    // The successor checks the health of the same service.
                    return self.with_health_context(|health, cx| health.remove(cx, key));
                }
                if let (Phase::Draining(shutdown), None) = (&mut self.phase, listener) {
                    shutdown.aborted_calls = self.calls.len();
                    self.grace_expired = true;
                }
                self.with_call_context(|services, cx| services.reset_resumable(cx, listener));
                self.tunnels.uplinks.close_all(&mut self.io, listener, Reason::Draining);
            }
            Timer::Conn(conn) => {
                if self.connection_mut(conn).is_some_and(|(io, state)| io.tick(conn, state)) {
                    self.on_connection_event(conn, ConnectionEvent::Timeout);
                }
            }
        }
    }
}

impl Machine for AgentMachine {
    type Input = Input<Message>;
    type Action = Action<Message>;

    fn handle(&mut self, now: Instant, input: Self::Input) {
        let now = self.io.clock.advance(now);
        if self.phase == Phase::Done {
            return;
        }
        match input {
            // An agent has no listening or UDP sockets.
            Input::Accepted { .. } | Input::Unlistened(_) | Input::Datagram { .. } => {}
            Input::Wall(unix_time) => {
                self.io.set_unix_time(unix_time);
                self.expire_private_links();
            }
            // A connection that uses TLS or a proxy is not ready until `Input::Negotiated`.
            Input::Connected { conn, .. } if !self.io.is_plain_tcp(conn) => {
                self.tunnels.uplinks.on_negotiating(conn);
            }
            Input::Connected { conn, .. } | Input::Negotiated { conn, .. } => {
                self.on_connection_event(conn, ConnectionEvent::Connected);
            }
            Input::Unreachable { conn, fault } | Input::Lost { conn, fault } => {
                self.on_connection_event(conn, ConnectionEvent::Lost(fault));
            }
            Input::Received { conn, bytes } => {
                self.io.ledger.on_received(now, bytes.len());
                self.on_socket_event(conn, Event::Received(bytes));
            }
            Input::Eof { conn } => self.on_socket_event(conn, Event::Eof),
            Input::Truncated { conn } => self.on_socket_event(conn, Event::Truncated),
            Input::Sent { conn, count } => self.on_socket_event(conn, Event::Sent(count)),
            Input::Expiring { conn } => self.on_connection_event(conn, ConnectionEvent::Expiring),
            Input::Resolved { ask, result } => {
                if let Some(answer) = self.io.dns_cache.on_resolved(now, ask, result) {
                    self.io.schedule_dns_timer(answer.name);
                    self.on_resolved(answer);
                }
            }
            Input::Letter(message) => self.on_message(message),
        }
        if self.io.has_full_poll_batch() {
            self.poll_dirty_connections();
        }
    }

    fn tick(&mut self, now: Instant) {
        let now = self.io.clock.advance(now);
        if matches!(self.phase, Phase::NotStarted | Phase::Done) {
            return;
        }
        while let Some(timer) = self.io.timers.pop(now) {
            self.on_timer(timer);
        }
        self.tick_ledger(now);
    }

    fn poll(&mut self) -> Option<Self::Action> {
        let was_truncated =
            |conn| self.services.connection(conn).is_some_and(Connection::was_truncated);
        if !self.io.has_actions(was_truncated) && self.phase != Phase::Done {
            self.poll_dirty_connections();
        }
        self.io.next_action()
    }

    fn deadline(&self) -> Option<Instant> {
        match self.phase {
            Phase::NotStarted | Phase::Done => None,
            Phase::Running | Phase::Draining(_) => {
                self.io.timers.deadline().into_iter().chain(self.io.ledger.deadline()).min()
            }
        }
    }
}

impl Host for AgentMachine {
    type Letter = Message;

    fn outbox(&self, conn: ConnId) -> Option<&Outbox> {
        self.connection(conn)?.outbox()
    }

    fn read_capacity(&self, conn: ConnId) -> usize {
        self.connection(conn).map_or(0, Connection::read_capacity)
    }

    fn awaits_rest(&self, conn: ConnId) -> bool {
        self.services.awaits_response(conn)
    }

    fn min_rtt(&self, conn: ConnId) -> Option<Duration> {
        self.tunnels.uplinks.tunnel(conn)?.rpc().min_rtt()
    }

    fn is_contended(&self, conn: ConnId) -> bool {
        self.tunnels
            .uplinks
            .tunnel(conn)
            .is_some_and(crate::protocols::tunnel::Machine::is_contended)
    }

    fn is_raw(&self, conn: ConnId) -> bool {
        self.services.is_tcp(conn)
    }

    fn socket_options(&self, conn: ConnId) -> SocketOptions<'_> {
        SocketOptions {
            unix_path: self.io.unix_socket_path(conn),
            udp: self.services.is_udp(conn),
            half_open: self.health.is_half_open(conn),
            watch_route: self.tunnels.uplinks.get(conn).is_some(),
        }
    }

    fn begins_request(&self, conn: ConnId) -> bool {
        self.services.is_request_unsent(conn)
    }

    fn retired_tunnels(&self) -> Vec<(ConnId, Option<Instant>)> {
        self.tunnels.uplinks.retired_tunnels()
    }

    fn notice(&self, notice: Notice) -> Option<Message> {
        if let Notice::LimitReached(limit, endpoint) = notice {
            return Some(Message::LimitReached(limit, endpoint));
        }
        (notice == Notice::NetworkChanged).then_some(Message::NetworkChanged)
    }
}
