//! The I/O half of a driver. In each event loop turn, it passes input from sockets, DNS lookups and
//! the mailbox to the state machine, and performs the actions that the state machine requests.

pub mod budget;
mod listeners;
mod messages;
mod public_ports;
pub mod scheduler;
#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests;

use super::LogSink;
use super::acceptor::Acceptor;
use super::client_certificates::ClientCertificateMonitor;
use super::connection::Socket;
use super::connection_table::ConnectionTable;
use super::datagrams::Datagrams;
use super::disconnects::DisconnectMonitor;
use super::in_process::DriverEnd;
use super::mail::Mailboxes;
use super::network_watch::NetworkMonitor;
use super::reached_limits::ReachedLimits;
use super::read_buffer::ReadBuffer;
use super::ready::{ReadyQueue, Token};
use super::resolver::Resolver;
use super::retransmissions::{RetransmitMonitor, UserTimeoutUpdater};
use super::udp::{FlowChange, Udp, UdpPort};
use crate::sys::clock::Clock;
use crate::sys::platform::Platform;
use crate::sys::udp::PublicSocket;
use crate::transport::stream::{Channel, Event, Origin, Stop, TransportFactory};
use listeners::Listeners;
use messages::{Aborted, Messages};
use pico_core::host::{Action, Address, Fault, Host, Input, Notice, Port, PortChange, Transport};
use pico_core::id::ConnId;
use pico_core::internal::agent::InProcess;
use pico_core::internal::server::Protocol;
use pico_core::log_event::HandshakeError;
use pico_core::{Driver, Instant, Outbox, UnixTime};
use public_ports::PublicPorts;
use scheduler::{BURST_BYTES, Io, ScheduleState, Scheduler};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use std::{io, mem};

/// The sockets and other I/O state that a driver owns on behalf of its state machine.
pub(crate) struct Sockets<P: Platform, L> {
    pub(crate) ready: Arc<ReadyQueue>,
    pub(crate) scheduler: Scheduler<L>,
    pub(crate) done: bool,
    pub(super) messages: Messages<L>,
    listeners: Listeners<P>,
    public_ports: PublicPorts<P>,
    /// The sockets that have not been polled, because the state machine holds connections.
    held: Vec<Token>,
    datagrams: Option<Datagrams<P>>,
    pub(super) udp: Udp<P>,
    connections: ConnectionTable<P>,
    disconnect_monitor: DisconnectMonitor,
    network_monitor: NetworkMonitor,
    certificate_monitor: ClientCertificateMonitor,
    retransmit_monitor: RetransmitMonitor,
    user_timeouts: UserTimeoutUpdater,
    transports: TransportFactory,
    reached_limits: ReachedLimits,
    resolver: Resolver<P>,
    buffer: ReadBuffer,
    log_sink: LogSink,
    now: Instant,
    /// The wall-clock time last passed to the state machine.
    unix_time: Option<UnixTime>,
    /// When to read the wall clock again.
    unix_time_refresh_at: Instant,
}

impl<P: Platform, L> Sockets<P, L> {
    pub(crate) fn new(
        ready: Arc<ReadyQueue>,
        mailboxes: Mailboxes<L>,
        me: Address,
        acceptors: Vec<Acceptor<P>>,
        datagrams: Option<Datagrams<P>>,
        transports: TransportFactory,
        log_sink: LogSink,
    ) -> Self {
        let listeners = Listeners::new(acceptors, mailboxes.balancer(me));
        let mut scheduler = Scheduler::new(BURST_BYTES);
        listeners.wake_all(&mut scheduler);
        scheduler.wake(Token::Mailbox);
        scheduler.wake(Token::Datagram);
        Self {
            udp: Udp::new(&ready),
            connections: ConnectionTable::new(&ready),
            ready,
            scheduler,
            done: false,
            messages: Messages::new(mailboxes, me),
            listeners,
            public_ports: PublicPorts::new(),
            held: Vec::new(),
            datagrams,
            disconnect_monitor: DisconnectMonitor::default(),
            network_monitor: NetworkMonitor::default(),
            certificate_monitor: ClientCertificateMonitor::new(&transports),
            retransmit_monitor: RetransmitMonitor::default(),
            user_timeouts: UserTimeoutUpdater::default(),
            transports,
            reached_limits: ReachedLimits::default(),
            resolver: Resolver::new(),
            buffer: ReadBuffer::default(),
            log_sink,
            now: Instant::ZERO,
            unix_time: None,
            unix_time_refresh_at: Instant::ZERO,
        }
    }

    /// Starts an event loop turn: updates the time, expires handshakes and resumes paused sockets.
    pub(crate) fn begin_turn(&mut self, now: Instant, host: &impl Host<Letter = L>) {
        self.scheduler.begin_turn();
        self.now = now;
        self.udp.now = now;
        if now >= self.unix_time_refresh_at {
            self.unix_time_refresh_at = now + WALL_CLOCK_TTL;
            let unix_time = Clock::unix_time();
            if self.unix_time.replace(unix_time) != Some(unix_time) {
                self.scheduler.push_input(Input::Wall(unix_time));
            }
        }
        self.connections.begin_turn(now);
        while let Some(conn) = self.connections.handshakes.pop_expired(now) {
            self.notify_handshake_failure(host, conn);
            let why = Some(HandshakeError::Late);
            self.connections.log_handshake_failure(now, conn, why, &*self.log_sink);
            self.remove_connection(conn);
        }
        self.udp.wake_due_error_checks();
        self.public_ports.begin_turn(now, &mut self.scheduler);
        if self.disconnect_monitor.deadline().is_some_and(|due| due <= now) {
            for (conn, fault) in self.disconnect_monitor.poll(now, &mut self.connections) {
                self.scheduler.push_input(Input::Lost { conn, fault });
                self.remove_connection(conn);
            }
        }
        if self.certificate_monitor.deadline().is_some_and(|due| due <= now) {
            let refused = self.certificate_monitor.poll(now, &self.transports, &self.connections);
            self.drop_connections(refused);
        }
        if self.network_monitor.deadline().is_some_and(|due| due <= now)
            && self.network_monitor.poll_changed(now)
        {
            self.notify(host, Notice::NetworkChanged);
        }
        if let Some(since) = self.listeners.begin_turn(now, &mut self.scheduler) {
            self.notify(host, Notice::Overloaded { since });
        }
        if self.datagrams.as_mut().is_some_and(|datagrams| datagrams.begin_turn(now)) {
            self.scheduler.wake(Token::Datagram);
        }
    }

    /// Polls the held sockets in the next turn, if the state machine no longer holds connections.
    pub(super) fn release_held(&mut self, host: &impl Host) {
        if !self.held.is_empty() && !host.holds_connections() {
            for token in mem::take(&mut self.held) {
                self.scheduler.wake(token);
            }
        }
    }

    /// Passes the limits that this turn has reached to the state machine, in the next turn.
    pub(super) fn report_limits(&mut self, host: &impl Host<Letter = L>) {
        while let Some(notice) = self.reached_limits.pop().or_else(|| self.udp.reached_limits.pop())
        {
            if let Some(message) = host.notice(notice) {
                self.scheduler.push_input(Input::Letter(message));
                self.scheduler.wake(Token::Mailbox);
            }
        }
    }

    /// Keeps TCP retransmitting on tunnels during an outage.
    pub(super) fn limit_retransmit_backoff(&mut self, host: &impl Host) {
        self.retransmit_monitor.poll(self.now, |conn| {
            self.connections
                .get_mut(conn)
                .is_some_and(|connection| connection.check_retransmissions(self.now))
        });
        let set = |conn, timeout| {
            if let Some(connection) = self.connections.get(conn) {
                connection.set_user_timeout(timeout);
            }
        };
        self.user_timeouts.update(self.now, || host.retired_tunnels(), set);
    }

    /// Returns the earliest time at which a failed accept or receive is retried, a handshake times
    /// out, or sockets are polled.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        let deadlines = [
            self.listeners.deadline(),
            self.public_ports.deadline(),
            self.datagrams.as_ref().and_then(Datagrams::deadline),
            self.udp.deadline(),
            self.connections.deadline(),
            self.disconnect_monitor.deadline(),
            self.network_monitor.deadline(),
            self.certificate_monitor.deadline(),
            self.retransmit_monitor.deadline(),
            self.user_timeouts.deadline(),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Opens or closes a public port, and reports the result in the next turn.
    #[cold]
    pub(super) fn change_public_port(&mut self, host: &impl Host<Letter = L>, change: PortChange) {
        let result = self.rebind_public_port(&change).map_err(|error| error.to_string());
        self.notify(host, Notice::PortChanged(Box::new(change), result));
        self.scheduler.wake(Token::Mailbox);
    }

    /// Closes a public port, and opens it again if the change gives it an endpoint.
    fn rebind_public_port(&mut self, change: &PortChange) -> io::Result<()> {
        let address = change.address;
        if change.protocol != Protocol::Udp {
            self.public_ports.close(address.port());
            let Some(endpoint) = change.endpoint.clone() else { return Ok(()) };
            return self.public_ports.open(address, endpoint, &self.ready);
        }
        let flows = self.udp.ports.close(|bound| bound.port() == address.port());
        self.drop_connections(flows);
        let Some(endpoint) = change.endpoint.clone() else { return Ok(()) };
        let socket = PublicSocket::bind(address)?;
        let tenant = Arc::clone(&change.tenant);
        self.udp.ports.open(UdpPort { socket, endpoint, tenant, limits: change.flow_limits })
    }

    /// Stops listening on a port. The public ports close with the proxy port, and so do the UDP
    /// ports unless the host keeps them.
    #[cold]
    fn close_port(&mut self, host: &impl Host<Letter = L>, port: Port) {
        if host.has_successor() {
            self.listeners.keep_for_successor(port);
        }
        if port == Port::Proxy {
            if host.has_successor() {
                self.udp.ports.keep_for_successor();
                self.public_ports.keep_for_successor();
            }
            if !host.keeps_udp_ports() {
                let flows = self.udp.ports.close(|_| true);
                self.drop_connections(flows);
            }
            self.public_ports.drain(self.now, &mut self.connections, &mut self.scheduler);
        }
        self.listeners.close_port(self.now, port, &mut self.scheduler);
    }

    pub(super) fn accept_in_process(&mut self, end: DriverEnd, peer: SocketAddr) {
        let conn = self.connections.ids.issue();
        let port = Port::Proxy;
        let channel = TransportFactory::plain().accept(port, peer);
        self.connections.add(conn, Socket::Pipe(Box::new(end)), channel, &mut self.scheduler);
        self.scheduler.push_input(Input::Accepted { conn, port, peer });
    }

    /// Receives on a public UDP port, and reports the new flows as connections.
    fn receive_flows(&mut self, host: &impl Host<Letter = L>, index: usize) -> Stop {
        let wake = |conn| self.scheduler.wake(Token::Read(conn));
        self.udp.ports.limit_queue_memory(host.datagram_memory_max());
        let (changes, stop) = self.udp.receive(index, &mut self.connections.ids, wake);
        for change in changes {
            let (conn, peer, info) = match change {
                FlowChange::Opened { conn, peer, info } => (conn, peer, info),
                FlowChange::Evicted(conn) => {
                    self.drop_connections([conn]);
                    continue;
                }
            };
            let port = Port::Proxy;
            let channel = Channel::for_udp_flow(port, peer);
            self.connections.add(conn, Socket::UdpFlow(conn), channel, &mut self.scheduler);
            self.notify(host, Notice::Accepting { conn, info });
            self.scheduler.push_input(Input::Accepted { conn, port, peer });
        }
        stop
    }

    fn drop_connections(&mut self, conns: impl IntoIterator<Item = ConnId>) {
        for conn in conns {
            self.scheduler.push_input(Input::Lost { conn, fault: Fault::Reset });
            self.remove_connection(conn);
        }
    }

    fn remove_connection(&mut self, conn: ConnId) {
        let Some(removed) = self.connections.remove(self.now, conn) else { return };
        if let Origin::Accepted(..) = removed.origin {
            self.udp.close_flow(conn);
        }
        if removed.was_in_handshake {
            self.end_handshake(conn, removed.origin);
        }
        self.listeners.connection_closed(self.connections.len(), &mut self.scheduler);
    }

    /// Handles the end of a handshake, successful or not.
    fn end_handshake(&mut self, conn: ConnId, origin: Origin) {
        if let Origin::Accepted(port, _) = origin {
            self.connections.handshakes.forget(conn);
            let left = self.connections.handshakes.count(port);
            self.listeners.handshake_ended(port, left, &mut self.scheduler);
        }
    }

    /// Notifies the state machine if an accepted connection has failed its TLS handshake.
    #[cold]
    fn notify_handshake_failure(&mut self, host: &impl Host<Letter = L>, conn: ConnId) {
        if let Some(connection) = self.connections.get_mut(conn)
            && let Some(notice) = connection.channel.handshake_failure_notice()
        {
            self.notify(host, notice);
        }
    }

    /// Queues a notice for the state machine, if that has a message for it.
    fn notify(&mut self, host: &impl Host<Letter = L>, notice: Notice) {
        if let Some(message) = host.notice(notice) {
            self.scheduler.push_input(Input::Letter(message));
        }
    }
}

impl<P: Platform, H: Host> Io<H> for Sockets<P, H::Letter> {
    fn scheduler(&mut self) -> &mut Scheduler<H::Letter> {
        &mut self.scheduler
    }

    fn connection(&mut self, conn: ConnId) -> Option<(&mut Channel, &mut ScheduleState)> {
        self.connections.get_mut(conn).map(|one| (&mut one.channel, &mut one.schedule_state))
    }

    fn read(&mut self, host: &H, conn: ConnId) -> Result<Event, Stop> {
        let connection = self.connections.get_mut(conn).ok_or(Stop::Pending)?;
        let found = connection.read(
            self.now,
            self.scheduler.turn(),
            host.read_capacity(conn),
            &mut self.buffer,
            &mut self.udp,
        );
        if host.is_raw(conn) {
            connection.reset_on_exit();
        }
        if !connection.channel.is_reading() && host.is_forwarded(conn) {
            self.disconnect_monitor.watch(self.now, conn);
            // Report an error only after the data that precedes it has been read.
            if found.is_err() && connection.channel.is_paused() && host.read_capacity(conn) == 0 {
                return Err(Stop::Pending);
            }
        }
        if matches!(found, Err(Stop::Pending)) && host.awaits_rest(conn) {
            connection.quick_ack(self.scheduler.turn());
        } else if matches!(found, Err(Stop::Broken(_))) {
            self.notify_handshake_failure(host, conn);
        }
        found
    }

    fn write(&mut self, host: &H, conn: ConnId, outbox: Option<&Outbox>) -> Result<usize, Stop> {
        let connection = self.connections.get_mut(conn).ok_or(Stop::Pending)?;
        if host.is_raw(conn) {
            connection.reset_on_exit();
            // The FIN of a CONNECT client can arrive before its connection counts as forwarded.
            if connection.channel.has_peer_closed() {
                self.disconnect_monitor.watch(self.now, conn);
            }
        }
        connection.channel.set_saves_memory(host.should_save_memory(conn));
        let turn = self.scheduler.turn();
        let begins_request = || host.begins_request(conn);
        let count =
            match connection.write(turn, outbox, (&mut self.buffer, &mut self.udp), begins_request)
            {
                // Reading reports the error, after the data that the peer sent before.
                Err(Stop::Broken(_))
                    if connection.channel.pending_error().is_some() && host.is_forwarded(conn) =>
                {
                    self.scheduler.wake(Token::Read(conn));
                    return Err(Stop::Pending);
                }
                written => written?,
            };
        let min_rtt = || host.min_rtt(conn);
        let is_contended = || host.is_contended(conn);
        if connection.record_write(self.now, count, min_rtt, is_contended) {
            self.retransmit_monitor.watch(self.now, conn);
        }
        Ok(count)
    }

    fn poll_source(&mut self, host: &H, token: Token) -> Result<Input<H::Letter>, Stop> {
        match token {
            Token::Accept(index)
                if host.holds_connections()
                    && self.listeners.port(index).is_some_and(Port::is_held_at_start) =>
            {
                self.held.push(token);
            }
            Token::Udp(_) | Token::PublicPort(_) if host.holds_connections() => {
                self.held.push(token);
            }
            Token::Accept(index) => {
                return self.listeners.accept(
                    self.now,
                    index,
                    &mut self.transports,
                    &mut self.connections,
                    &mut self.reached_limits,
                    &mut self.scheduler,
                );
            }
            Token::Datagram => {
                let datagrams = self.datagrams.as_mut().ok_or(Stop::Pending)?;
                let (from, bytes) = datagrams.receive(self.now, self.scheduler.turn())?;
                return Ok(Input::Datagram { from, bytes });
            }
            Token::Udp(index) => return Err(self.receive_flows(host, index)),
            Token::PublicPort(number) => {
                return Err(self.public_ports.accept(
                    self.now,
                    number,
                    &mut self.connections,
                    &mut self.reached_limits,
                    &mut self.scheduler,
                ));
            }
            Token::DnsLookup(ask) => {
                let result = self.resolver.poll(ask).ok_or(Stop::Pending)?;
                return Ok(Input::Resolved { ask, result });
            }
            Token::Mailbox => match self.messages.receive() {
                Ok(message) => return message.map(Input::Letter).ok_or(Stop::Pending),
                Err(Aborted) => self.done = true,
            },
            Token::ResumeAccepting => self.listeners.wake_all(&mut self.scheduler),
            // The timer needs no input of its own, because the state machine's clock was already
            // advanced at the start of the turn.
            Token::Timer => self.buffer.shrink(),
            Token::Read(_) | Token::Write(_) => debug_assert!(false, "{token:?} is a connection"),
        }
        Err(Stop::Pending)
    }

    fn deliver(&mut self) -> bool {
        self.messages.deliver()
    }

    fn on_handshake_done(&mut self, conn: ConnId, origin: Origin) {
        self.end_handshake(conn, origin);
    }

    fn fail(&mut self, conn: ConnId, fault: Fault) {
        self.reached_limits.add_fault(fault);
        self.connections.log_handshake_failure(self.now, conn, None, &*self.log_sink);
        if let Some(lost) = self.connections.get(conn).and_then(|one| one.channel.lost(conn, fault))
        {
            self.scheduler.push_input(lost);
        }
        self.remove_connection(conn);
    }
}

impl<P: Platform, H: Host> Driver<H> for Sockets<P, H::Letter> {
    fn next(&mut self, host: &H) -> Option<Input<H::Letter>> {
        scheduler::next_input(self, host)
    }

    fn act(&mut self, host: &H, action: Action<H::Letter>) {
        match action {
            Action::Dial { conn, to, wire: transport } => {
                let options = host.socket_options(conn);
                if options.watch_route {
                    self.network_monitor.watch(self.now, to.ip());
                }
                let (socket, transport) = match InProcess::index_of(transport) {
                    Some(index) => (
                        Socket::Pipe(self.messages.mailboxes.dial_in_process(index, to)),
                        Transport::Plain,
                    ),
                    None => (Socket::dial(to, options), transport),
                };
                let channel = self.transports.dial(to, transport);
                self.connections.add(conn, socket, channel, &mut self.scheduler);
            }
            Action::Resolve { ask, host, port } => {
                match self.resolver.start(ask, host, port, &self.ready) {
                    Some(result) => self.scheduler.push_input(Input::Resolved { ask, result }),
                    None => self.scheduler.wake(Token::DnsLookup(ask)),
                }
            }
            Action::Write(conn) => self.scheduler.queue_write(conn),
            Action::Read(conn) => scheduler::resume_reading::<H>(self, conn),
            Action::Finish(conn) => {
                if host.outbox(conn).is_some_and(|outbox| !outbox.is_empty()) {
                    self.connections.get(conn).inspect(|connection| connection.cork());
                }
                scheduler::shutdown_write(self, host, conn);
            }
            Action::Close(conn) => {
                self.connections.get(conn).inspect(|connection| connection.reset_on_close());
                self.remove_connection(conn);
            }
            Action::Unlisten(port) => self.close_port(host, port),
            Action::Datagram { to, bytes } => {
                if let Some(datagrams) = &self.datagrams {
                    datagrams.send(to, &bytes);
                }
            }
            Action::Letter { to, letter: message } => self.messages.send(to, message),
            Action::Note(event) => (self.log_sink)(event),
            Action::Done => self.done = true,
        }
    }
}

/// The delay before retrying after a failed `accept` or UDP receive. Accepting resumes earlier if a
/// file descriptor is freed.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long a reading of the wall clock is cached.
const WALL_CLOCK_TTL: Duration = Duration::from_millis(1);
