//! The I/O context that the parts of an agent share: time, randomness, sockets, DNS and actions.

use super::backends::BackendKey;
use super::calls::CallId;
use super::dns_cache::{DnsCache, LookupOutcome, NameId, Waiter};
use super::in_process::InProcess;
use super::listeners::ListenerKey;
use super::message::Message;
use super::tunnels::RegistrationId;
use crate::basics::id::{ConnId, ConnIds, ConnMap, Side};
use crate::basics::limits::Limits;
use crate::basics::machine::next_action;
use crate::basics::memory::{Ledger, MemoryBudget};
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::basics::seed::Rng;
use crate::basics::time::{Instant, Monotonic};
use crate::basics::timers::TimerQueue;
use crate::basics::unix_time::UnixTime;
use crate::interface::host::{self, Action, Address, Event, Fault, Interest, Transport};
use crate::interface::limit_hits::LimitHits;
use crate::interface::log_event::LogEvent;
use crate::interface::resource_limit::ResourceLimit;
use crate::routing::EndpointId;

/// The agent's side of its interface to the driver. It has no protocol state.
#[derive(Debug)]
pub(super) struct Io {
    pub(super) clock: Monotonic,
    pub(super) limits: Arc<Limits>,
    pub(super) memory: MemoryBudget,
    /// The data that connections and requests hold, for the memory budget.
    pub(super) ledger: Ledger<BufferHolder>,
    pub(super) rng: Rng,
    pub(super) dns_cache: DnsCache,
    pub(super) timers: TimerQueue<Timer>,
    limit_hits: LimitHits,
    /// The inspector's loopback port, if there is an inspector.
    pub(super) inspector_port: Option<u16>,
    /// The latest wall-clock time from the driver, and when it arrived.
    unix_time: Option<(UnixTime, Instant)>,
    ids: ConnIds,
    sockets: ConnMap<Socket>,
    /// Connections whose state machines may have pending actions.
    dirty_conns: VecDeque<ConnId>,
    actions: VecDeque<Action<Message>>,
}

/// Something that buffers the data of calls.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum BufferHolder {
    Conn(ConnId),
    /// A request whose body waits for a connection, or is kept for a retry.
    Request(CallId),
}

/// The key of a timer in the agent's timer queue. Timers with equal deadlines fire in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Timer {
    Conn(ConnId),
    Registration(RegistrationId),
    Dns(NameId),
    /// The next attempt to connect for the calls that wait for a backend's service.
    ServiceRetry(BackendKey),
    /// The next step for the calls that wait for their turn to connect to a service.
    Pacing,
    /// Queued registrations can dial again after a proxy authentication backoff.
    ProxyAuthBackoff,
    Shortcuts,
    /// The next check whether replaced listeners can drain.
    Handovers,
    /// The timeout of the oldest password check.
    PasswordCheck,
    /// The next check whether private links have expired.
    LinkExpiry,
    /// The end of the wait for the public URL of a listener's private link.
    LinkUrlWait(ListenerKey),
    /// The rate limit allows the next batch for the inspector.
    CaptureBatch,
    /// The timeout of a replay.
    Replay(CallId),
    /// The end of the wait for the rest of a finished call's request body.
    Upload(CallId),
    /// The start or the timeout of a listener's health check.
    Health(ListenerKey),
    /// The next check whether a stopping agent drains its remaining listeners.
    Shutdown,
    /// The grace period of a removed listener, or of the whole agent.
    GracePeriod(Option<ListenerKey>),
}

/// Something that happened to a connection, other than the transfer of bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ConnectionEvent {
    /// The connection has been established, including any TLS or proxy handshake.
    Connected,
    /// The dial or the connection failed, and the driver has closed the socket.
    Lost(Fault),
    /// The connection must get no new calls, because its encryption keys are near their usage limit
    /// or its service has moved to another address.
    Expiring,
    /// The deadline that the agent has set for the connection has expired.
    Timeout,
}

/// The scheduling and I/O state of a connection.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
struct Socket {
    /// Tracks whether the driver was last asked to read from and write to the socket.
    interest: Interest,
    /// Whether the connection is in the agent's queue of connections to poll.
    is_dirty: bool,
    /// Whether the ledger's next measurement includes the connection.
    awaits_measurement: bool,
    /// The earliest deadline scheduled for the connection in the agent's timer queue.
    scheduled_deadline: Option<Instant>,
    /// The I/O error, if the connection failed. The driver has then already closed the socket.
    error: Option<Fault>,
    /// Whether the connection is plain TCP, and so is ready without a TLS or proxy handshake.
    is_plain_tcp: bool,
    /// The address that was dialed.
    peer: SocketAddr,
    /// For a connection to a service, the service's name and the time of the dial.
    service_dial: Option<(NameId, Instant)>,
    /// Whether a name has lost that address since the dial.
    has_outdated_address: bool,
}

/// The protocol state of a connection, as far as scheduling and I/O need it.
pub(super) trait Connection {
    /// Passes a socket event to the state machine.
    fn on_socket_event(&mut self, now: Instant, event: Event);

    /// Fires the state machine's expired timers. Returns `true` if the deadline that the agent has
    /// set for the connection, such as its connect or idle timeout, has also expired.
    fn tick(&mut self, now: Instant) -> bool;

    /// Returns the earlier of the agent's deadline and the state machine's deadline.
    fn deadline(&self) -> Option<Instant>;

    /// Returns the bytes waiting to be written.
    fn outbox(&self) -> Option<&Outbox>;

    /// Returns how many bytes the connection can accept from its socket now.
    fn read_capacity(&self) -> usize;

    /// Returns `true` if the connection is not established yet.
    fn is_dialing(&self) -> bool;

    /// Returns `true` if the connection was closed with output still unsent. The default suits
    /// protocols whose peer detects truncation by itself.
    fn was_truncated(&self) -> bool {
        false
    }
}

/// Combines the agent's deadline for a connection with that of its state machine, which is the
/// maximum instant if its timeout is disabled.
pub(super) fn next_deadline(due: Option<Instant>, machine: Option<Instant>) -> Option<Instant> {
    machine.filter(|at| *at < Instant::from_nanos(u64::MAX)).into_iter().chain(due).min()
}

impl Io {
    pub(super) fn new(
        now: Instant,
        mut rng: Rng,
        limits: Arc<Limits>,
        memory: &MemoryBudget,
    ) -> Self {
        Self {
            clock: Monotonic::starting_at(now),
            dns_cache: DnsCache::new(rng.next_u64(), limits.dial_timeout),
            limits,
            memory: memory.clone(),
            ledger: Ledger::new(now, memory),
            rng,
            timers: TimerQueue::new(),
            limit_hits: LimitHits::default(),
            inspector_port: None,
            unix_time: None,
            ids: ConnIds::new(Side::Dialed),
            sockets: ConnMap::new(),
            dirty_conns: VecDeque::new(),
            actions: VecDeque::new(),
        }
    }

    pub(super) fn now(&self) -> Instant {
        self.clock.now()
    }

    pub(super) fn set_unix_time(&mut self, unix_time: UnixTime) {
        self.unix_time = Some((unix_time, self.now()));
    }

    /// Returns the wall-clock time, unless the driver has never sent it.
    pub(super) fn unix_time(&self) -> Option<UnixTime> {
        let (unix_time, at) = self.unix_time?;
        Some(UnixTime::from_unix(
            unix_time.as_unix().saturating_add(self.now().since(at).as_secs()),
        ))
    }

    pub(super) fn log(&mut self, event: LogEvent) {
        self.actions.push_back(Action::Note(event));
    }

    /// Names a limit that has refused or dropped something in the log.
    pub(super) fn report_limit(&mut self, limit: ResourceLimit, endpoint: Option<&EndpointId>) {
        if let Some(event) = self.limit_hits.report(self.clock.now(), limit, endpoint) {
            self.log(event);
        }
    }

    pub(super) fn send_message(&mut self, to: Address, message: Message) {
        self.actions.push_back(Action::Letter { to, letter: message });
    }

    pub(super) fn push_action(&mut self, action: Action<Message>) {
        self.actions.push_back(action);
    }

    /// Returns `true` if actions are queued, after dropping FINs for connections that
    /// `was_truncated`.
    pub(super) fn has_actions(&mut self, was_truncated: impl Fn(ConnId) -> bool) -> bool {
        host::cancel_pending_fin(&mut self.actions, was_truncated);
        !self.actions.is_empty()
    }

    pub(super) fn next_action(&mut self) -> Option<Action<Message>> {
        next_action(&mut self.actions, false)
    }

    /// Returns `true` if the addresses of `name` are cached. Otherwise `waiter` is resumed when a
    /// DNS lookup completes.
    pub(super) fn resolve(&mut self, name: NameId, waiter: Waiter) -> bool {
        self.touch_dns_entry(name);
        if self.dns_cache.is_cached(name) {
            return true;
        }
        let lookup = self.dns_cache.add_waiter(self.now(), name, waiter);
        self.actions.extend(lookup);
        self.schedule_dns_timer(name);
        false
    }

    /// Records a use of `name`, so that its addresses are kept up to date.
    #[inline]
    pub(super) fn touch_dns_entry(&mut self, name: NameId) {
        if let Some(lookup) = self.dns_cache.touch(self.now(), name) {
            self.actions.push_back(lookup);
            self.schedule_dns_timer(name);
        }
    }

    /// Handles the timer of `name`.
    pub(super) fn on_dns_timer(&mut self, name: NameId) -> Option<LookupOutcome> {
        let lookup = self.dns_cache.refresh(self.now(), name);
        self.actions.extend(lookup);
        let answer = self.dns_cache.handle_lookup_timeout(self.now(), name);
        self.schedule_dns_timer(name);
        answer
    }

    /// Sets the timer of `name`.
    pub(super) fn schedule_dns_timer(&mut self, name: NameId) {
        self.timers.forget(Timer::Dns(name));
        self.timers.schedule(Timer::Dns(name), self.dns_cache.deadline(name));
    }

    /// Marks the connections to any of `addresses` as outdated, and returns them.
    pub(super) fn mark_outdated(&mut self, addresses: &[SocketAddr]) -> Vec<ConnId> {
        let mut conns = if addresses.is_empty() { Vec::new() } else { self.conns() };
        conns.retain(|conn| {
            let socket = self.sockets.get_mut(*conn).filter(|one| addresses.contains(&one.peer));
            socket.map(|socket| socket.has_outdated_address = true).is_some()
        });
        conns
    }

    pub(super) fn is_outdated(&self, conn: ConnId) -> bool {
        self.sockets.get(conn).is_some_and(|socket| socket.has_outdated_address)
    }

    /// Returns `true` if a connection to `to` could reach the inspector, which no call may do.
    pub(super) fn may_reach_inspector(&self, to: SocketAddr) -> bool {
        let ip = to.ip().to_canonical();
        self.inspector_port == Some(to.port()) && (ip.is_loopback() || ip.is_unspecified())
    }

    /// Returns the address that was dialed for `conn`.
    pub(super) fn peer(&self, conn: ConnId) -> Option<SocketAddr> {
        self.sockets.get(conn).map(|socket| socket.peer)
    }

    /// Allocates the ID for a connection, which must then be passed to [`dial`](Self::dial).
    pub(super) fn allocate_id(&mut self) -> ConnId {
        self.ids.issue()
    }

    /// Asks the driver to open a connection. Returns the deadline of the connect timeout.
    pub(super) fn dial(&mut self, conn: ConnId, to: SocketAddr, transport: Transport) -> Instant {
        let plain = transport == Transport::Plain || InProcess::index_of(transport).is_some();
        let socket = Socket {
            interest: Interest::default(),
            is_dirty: false,
            awaits_measurement: false,
            scheduled_deadline: None,
            error: None,
            is_plain_tcp: plain,
            peer: to,
            service_dial: None,
            has_outdated_address: false,
        };
        self.sockets.insert(conn, socket);
        self.actions.push_back(Action::Dial { conn, to, wire: transport });
        self.mark_dirty(conn);
        self.now() + self.limits.dial_timeout
    }

    /// Like [`dial`](Self::dial), for an address of the service `name`.
    pub(super) fn dial_service(
        &mut self,
        conn: ConnId,
        name: NameId,
        to: SocketAddr,
        transport: Transport,
    ) -> Instant {
        let due = self.dial(conn, to, transport);
        if let Some(socket) = self.sockets.get_mut(conn) {
            socket.service_dial = Some((name, self.clock.now()));
        }
        due
    }

    /// Returns `true` if the dial of a connection to a service began at least
    /// [`SLOW_DIAL_THRESHOLD`] ago.
    pub(super) fn is_dial_slow(&self, conn: ConnId) -> bool {
        let service = self.sockets.get(conn).and_then(|socket| socket.service_dial);
        service.is_some_and(|(_, dialed)| self.now().since(dialed) >= SLOW_DIAL_THRESHOLD)
    }

    /// Returns the path of the Unix socket to which `conn` leads, if any.
    pub(super) fn unix_socket_path(&self, conn: ConnId) -> Option<&str> {
        self.dns_cache.socket_path(self.sockets.get(conn)?.service_dial?.0)
    }

    /// Forgets a connection, and asks the driver to close its socket unless the socket has already
    /// failed, in which case the error is returned. An `idle` connection is closed with a FIN,
    /// because a service would treat a reset as an error.
    pub(super) fn close(&mut self, conn: ConnId, idle: bool, cut: bool) -> Option<Fault> {
        let socket = self.sockets.remove(conn);
        debug_assert!(socket.is_some(), "{conn:?} is closed twice");
        let lost = socket?.error;
        self.timers.forget(Timer::Conn(conn));
        self.ids.release(conn);
        if lost.is_none() {
            self.actions.extend(idle.then_some(Action::Finish(conn)));
            host::close(conn, cut, &mut self.actions);
        }
        lost
    }

    /// Closes a socket, but keeps its ID and timer until [`close`](Self::close).
    pub(super) fn close_socket(&mut self, conn: ConnId, cut: bool) {
        if let Some(socket) = self.sockets.get_mut(conn).filter(|socket| socket.error.is_none()) {
            socket.error = Some(Fault::Other);
            host::close(conn, cut, &mut self.actions);
        }
    }

    /// Records that the driver has closed a socket after an I/O error.
    pub(super) fn set_lost(&mut self, conn: ConnId, fault: Fault) {
        if let Some(socket) = self.sockets.get_mut(conn) {
            socket.error = Some(fault);
        }
    }

    /// Returns the number of sockets that are open or being dialed.
    pub(super) fn socket_count(&self) -> usize {
        self.sockets.len()
    }

    pub(super) fn conns(&self) -> Vec<ConnId> {
        self.sockets.ids().collect()
    }

    /// Returns `true` if the connection is plain TCP, without a TLS or proxy handshake.
    pub(super) fn is_plain_tcp(&self, conn: ConnId) -> bool {
        self.sockets.get(conn).is_some_and(|socket| socket.is_plain_tcp)
    }

    /// Queues `conn` so that its state machine is polled before the end of the current step.
    pub(super) fn mark_dirty(&mut self, conn: ConnId) {
        if let Some(socket) = self.sockets.get_mut(conn)
            && !core::mem::replace(&mut socket.is_dirty, true)
        {
            self.dirty_conns.push_back(conn);
        }
    }

    /// Returns `true` if enough connections are queued to poll them without waiting for the driver.
    pub(super) fn has_full_poll_batch(&self) -> bool {
        host::should_process_early(self.dirty_conns.len(), self.actions.len())
    }

    /// Dequeues the next open connection that may have pending actions.
    pub(super) fn next_dirty(&mut self) -> Option<ConnId> {
        loop {
            let conn = self.dirty_conns.pop_front()?;
            if let Some(socket) = self.sockets.get_mut(conn) {
                socket.is_dirty = false;
                if !core::mem::replace(&mut socket.awaits_measurement, true) {
                    self.ledger.on_changed(self.clock.now(), BufferHolder::Conn(conn));
                }
                return Some(conn);
            }
        }
    }

    /// Records that the ledger has measured a connection.
    pub(super) fn on_measured(&mut self, conn: ConnId) {
        if let Some(socket) = self.sockets.get_mut(conn) {
            socket.awaits_measurement = false;
        }
    }

    /// Passes a socket event to a connection. The driver's interest is updated immediately, because
    /// the driver may check the read capacity before it polls for actions.
    pub(super) fn on_socket_event(
        &mut self,
        conn: ConnId,
        state: &mut dyn Connection,
        event: Event,
    ) {
        state.on_socket_event(self.now(), event);
        if let Some(socket) = self.sockets.get_mut(conn) {
            socket.interest.update(conn, state.outbox(), state.read_capacity(), &mut self.actions);
        }
        self.mark_dirty(conn);
    }

    /// Handles a connection's timer, and returns the result of [`Connection::tick`].
    pub(super) fn tick(&mut self, conn: ConnId, state: &mut dyn Connection) -> bool {
        if let Some(socket) = self.sockets.get_mut(conn) {
            socket.scheduled_deadline = None;
        }
        self.mark_dirty(conn);
        state.tick(self.now())
    }

    /// Asks the driver to start writing to or resume reading from `conn` as needed, and schedules
    /// the connection's next deadline. Does nothing if the connection has been closed.
    pub(super) fn sync_interest(&mut self, conn: ConnId, state: Option<&impl Connection>) {
        let Some((socket, state)) = self.sockets.get_mut(conn).zip(state) else { return };
        socket.interest.update(conn, state.outbox(), state.read_capacity(), &mut self.actions);
        let deadline = state.deadline();
        if deadline.is_some_and(|at| socket.scheduled_deadline.is_none_or(|wanted| at < wanted)) {
            socket.scheduled_deadline = deadline;
            self.timers.schedule(Timer::Conn(conn), deadline);
        }
    }
}

/// The time after which an address counts as silent: the connection attempt delay of RFC 8305.
const SLOW_DIAL_THRESHOLD: Duration = Duration::from_millis(250);
