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
use super::connection::{Connection, Socket};
use super::datagrams::Datagrams;
use super::delayed_resets::DelayedResets;
use super::disconnects::DisconnectMonitor;
use super::in_process::DriverEnd;
use super::mail::Mailboxes;
use super::network_watch::NetworkMonitor;
use super::reached_limits::ReachedLimits;
use super::read_buffer::ReadBuffer;
use super::ready::{ReadyQueue, Token};
use super::resolver::Resolver;
use super::retransmissions::{RetransmitMonitor, UserTimeoutUpdater};
use super::udp::{FlowChange, ServiceSocket, Udp, UdpPort};
use crate::log;
use crate::sys::clock::Clock;
use crate::sys::platform::Platform;
use crate::sys::udp::PublicSocket;
use crate::sys::{half_open, unix_socket};
use crate::transport::stream::{Channel, Event, Origin, PendingHandshakes, Stop, TransportFactory};
use crate::transport::tls::Missing;
use listeners::{Listeners, Occupancy};
use messages::{Aborted, Messages};
use pico_core::host::{Action, Address, Fault, Host, Input, Notice, Port, PortChange, Transport};
use pico_core::id::{ConnId, ConnIds, ConnMap, Side};
use pico_core::internal::ResourceLimit;
use pico_core::internal::agent::InProcess;
use pico_core::internal::server::Protocol;
use pico_core::log_event::{HandshakeError, LogEvent};
use pico_core::{Driver, Instant, Outbox, UnixTime};
use public_ports::PublicPorts;
use scheduler::{BURST_BYTES, Io, ScheduleState, Scheduler};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// The sockets and other I/O state that a driver owns on behalf of its state machine.
pub(crate) struct Sockets<P: Platform, L> {
    pub(crate) ready: Arc<ReadyQueue>,
    pub(crate) scheduler: Scheduler<L>,
    pub(crate) done: bool,
    pub(super) messages: Messages<L>,
    listeners: Listeners<P>,
    public_ports: PublicPorts<P>,
    datagrams: Option<Datagrams<P>>,
    pub(super) udp: Udp<P>,
    /// Set after a UDP receive error. Receiving resumes at this time.
    receive_retry_at: Option<Instant>,
    ids: ConnIds,
    /// IDs of closed connections. They become reusable only in the next event loop turn, because
    /// the state machine may still refer to them until then.
    freed_ids: Vec<ConnId>,
    connections: ConnMap<Connection<P>>,
    disconnect_monitor: DisconnectMonitor,
    network_monitor: NetworkMonitor,
    certificate_monitor: ClientCertificateMonitor,
    retransmit_monitor: RetransmitMonitor,
    user_timeouts: UserTimeoutUpdater,
    delayed_resets: DelayedResets<P::Stream>,
    transports: TransportFactory,
    handshakes: PendingHandshakes,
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
            ready,
            scheduler,
            done: false,
            messages: Messages::new(mailboxes, me),
            listeners,
            public_ports: PublicPorts::new(),
            datagrams,
            receive_retry_at: None,
            ids: ConnIds::new(Side::Accepted),
            freed_ids: Vec::new(),
            connections: ConnMap::new(),
            disconnect_monitor: DisconnectMonitor::default(),
            network_monitor: NetworkMonitor::default(),
            certificate_monitor: ClientCertificateMonitor::new(&transports),
            retransmit_monitor: RetransmitMonitor::default(),
            user_timeouts: UserTimeoutUpdater::default(),
            delayed_resets: DelayedResets::new(),
            transports,
            handshakes: PendingHandshakes::default(),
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
        for conn in self.freed_ids.drain(..) {
            self.ids.release(conn);
        }
        while let Some(conn) = self.handshakes.pop_expired(now) {
            self.notify_handshake_failure(host, conn);
            self.report_handshake_failure(conn, Some(HandshakeError::Late));
            self.remove_connection(conn);
        }
        self.delayed_resets.tick(now);
        self.udp.wake_due_error_checks();
        self.public_ports.begin_turn(now, &mut self.scheduler);
        if self.disconnect_monitor.deadline().is_some_and(|due| due <= now) {
            self.report_disconnects();
        }
        if self.certificate_monitor.deadline().is_some_and(|due| due <= now) {
            let refused = self.certificate_monitor.poll(now, &self.transports, &self.connections);
            self.drop_connections(refused);
        }
        if self.network_monitor.deadline().is_some_and(|due| due <= now)
            && self.network_monitor.poll_changed(now)
            && let Some(message) = host.notice(Notice::NetworkChanged)
        {
            self.scheduler.push_input(Input::Letter(message));
        }
        if let Some(since) = self.listeners.begin_turn(now, &mut self.scheduler)
            && let Some(message) = host.notice(Notice::Overloaded { since })
        {
            self.scheduler.push_input(Input::Letter(message));
        }
        if self.receive_retry_at.take_if(|until| *until <= now).is_some() {
            self.scheduler.wake(Token::Datagram);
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
            self.connections.get(conn).inspect(|connection| connection.set_user_timeout(timeout));
        };
        self.user_timeouts.update(self.now, || host.retired_tunnels(), set);
    }

    /// Returns the earliest time at which a failed accept or receive is retried, a handshake times
    /// out, or sockets are polled.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        let retries = self.listeners.deadline().into_iter().chain(self.receive_retry_at);
        let polls =
            self.disconnect_monitor.deadline().into_iter().chain(self.delayed_resets.deadline());
        let polls =
            polls.chain(self.network_monitor.deadline()).chain(self.user_timeouts.deadline());
        retries
            .chain(self.retransmit_monitor.deadline())
            .chain(self.public_ports.deadline())
            .chain(self.udp.deadline())
            .chain(self.handshakes.deadline())
            .chain(self.certificate_monitor.deadline())
            .chain(polls)
            .min()
    }

    /// Reports the connections that are not being read and whose peers have gone.
    #[cold]
    fn report_disconnects(&mut self) {
        let mut lost = Vec::new();
        self.disconnect_monitor.poll(self.now, |conn, waited| {
            let unread = self
                .connections
                .get_mut(conn)
                .filter(|connection| !connection.channel.is_reading());
            let Some(connection) = unread else { return false };
            let has_ended = connection.channel.has_peer_closed();
            if connection
                .check_disconnect()
                .is_some_and(|how| waited >= how.stall_timeout(has_ended))
            {
                lost.push((conn, connection.channel.pending_error().unwrap_or(Fault::Reset)));
            }
            true
        });
        for (conn, fault) in lost {
            self.scheduler.push_input(Input::Lost { conn, fault });
            self.remove_connection(conn);
        }
    }

    /// Accepts connections on the listener at `index` until one of them needs no handshake.
    fn accept(&mut self, index: usize) -> Result<Input<L>, Stop> {
        let port = self.listeners.port(index).ok_or(Stop::Pending)?;
        loop {
            let connections = self.connections.len();
            let handshakes = self.handshakes.count(port);
            let full = self.transports.is_full(handshakes, connections);
            let occupancy = Occupancy { connections, handshakes, is_at_handshake_limit: full };
            if full {
                self.reached_limits.add(ResourceLimit::Handshakes, None);
            }
            let accepted = self.listeners.accept(self.now, index, occupancy, &mut self.scheduler);
            let (stream, peer) = accepted.map_err(|stop| self.on_accept_stopped(stop))?;
            let conn = self.ids.issue();
            let channel = self.transports.accept_at(index, port, peer);
            let known = channel.is_known();
            self.handshakes.track(self.now, conn, &channel);
            self.add_connection(conn, Socket::Open(stream), channel);
            if known {
                return Ok(Input::Accepted { conn, port, peer });
            }
        }
    }

    /// Accepts the connections of a public port. Their preface reports them when they are read.
    fn accept_public(&mut self, number: u16) -> Stop {
        loop {
            match self.public_ports.accept(self.now, number, self.scheduler.turn()) {
                Ok(accepted) => self.add_public_connection(accepted),
                Err(stop) => return self.on_accept_stopped(stop),
            }
        }
    }

    /// Records a failure of `accept`, which the listener retries by itself.
    fn on_accept_stopped(&mut self, stop: Stop) -> Stop {
        let Stop::Broken(fault) = stop else { return stop };
        self.reached_limits.add_fault(fault);
        Stop::Pending
    }

    fn add_public_connection(&mut self, (stream, channel): (P::Stream, Channel)) {
        let conn = self.ids.issue();
        self.handshakes.track(self.now, conn, &channel);
        self.add_connection(conn, Socket::Open(stream), channel);
    }

    /// Opens or closes a public port, and reports the result in the next turn.
    #[cold]
    pub(super) fn change_public_port(&mut self, host: &impl Host<Letter = L>, change: PortChange) {
        let address = change.address;
        let endpoint = change.endpoint.clone();
        let result = if change.protocol == Protocol::Udp {
            let flows = self.udp.ports.close(|bound| bound.port() == address.port());
            self.drop_connections(flows);
            endpoint.map_or(Ok(()), |endpoint| {
                let socket = PublicSocket::bind(address)?;
                let limits = change.flow_limits;
                let tenant = Arc::clone(&change.tenant);
                self.udp.ports.open(UdpPort { socket, endpoint, tenant, limits })
            })
        } else {
            self.public_ports.close(address.port());
            endpoint
                .map_or(Ok(()), |endpoint| self.public_ports.open(address, endpoint, &self.ready))
        };
        let notice =
            Notice::PortChanged(Box::new(change), result.map_err(|error| error.to_string()));
        host.notice(notice)
            .into_iter()
            .for_each(|message| self.scheduler.push_input(Input::Letter(message)));
        self.scheduler.wake(Token::Mailbox);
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
            self.public_ports
                .drain()
                .into_iter()
                .for_each(|accepted| self.add_public_connection(accepted));
        }
        self.listeners.close_port(self.now, port, &mut self.scheduler);
    }

    pub(super) fn accept_in_process(&mut self, end: DriverEnd, peer: SocketAddr) {
        let conn = self.ids.issue();
        let port = Port::Proxy;
        let channel = TransportFactory::plain().accept(port, peer);
        self.add_connection(conn, Socket::Pipe(end), channel);
        self.scheduler.push_input(Input::Accepted { conn, port, peer });
    }

    /// Receives on a public UDP port, and reports the new flows as connections.
    fn receive_flows(&mut self, host: &impl Host<Letter = L>, index: usize) -> Stop {
        let wake = |conn| self.scheduler.wake(Token::Read(conn));
        self.udp.ports.limit_queue_memory(host.datagram_memory_max());
        let (changes, stop) = self.udp.receive(index, &mut self.ids, wake);
        for change in changes {
            let (conn, peer, info) = match change {
                FlowChange::Opened { conn, peer, info } => (conn, peer, info),
                FlowChange::Evicted(conn) => {
                    self.drop_connections([conn]);
                    continue;
                }
            };
            let port = Port::Proxy;
            let notice = Notice::Accepting { conn, info };
            self.add_connection(conn, Socket::UdpFlow(conn), Channel::for_udp_flow(port, peer));
            host.notice(notice)
                .into_iter()
                .for_each(|message| self.scheduler.push_input(Input::Letter(message)));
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

    fn add_connection(&mut self, conn: ConnId, socket: Socket<P>, channel: Channel) {
        self.connections.insert(conn, Connection::new(conn, socket, channel, &self.ready));
        self.scheduler.wake(Token::Read(conn));
    }

    fn remove_connection(&mut self, conn: ConnId) {
        let Some(mut connection) = self.connections.remove(conn) else { return };
        connection.lift_retransmit_limit(self.now);
        let channel = &connection.channel;
        if let Origin::Accepted(..) = channel.origin() {
            self.freed_ids.push(conn);
            self.udp.close_flow(conn);
        }
        if !channel.is_known() {
            self.end_handshake(conn, channel.origin());
        }
        if let Some(stream) = connection.into_unfinished_raw() {
            self.delayed_resets.add(self.now, stream);
        }
        self.listeners.connection_closed(self.connections.len(), &mut self.scheduler);
    }

    /// Handles the end of a handshake, successful or not.
    fn end_handshake(&mut self, conn: ConnId, origin: Origin) {
        if let Origin::Accepted(port, _) = origin {
            self.handshakes.forget(conn);
            self.listeners.handshake_ended(port, self.handshakes.count(port), &mut self.scheduler);
        }
    }

    /// Notifies the state machine if an accepted connection has failed its TLS handshake.
    #[cold]
    fn notify_handshake_failure(&mut self, host: &impl Host<Letter = L>, conn: ConnId) {
        let notice = self
            .connections
            .get_mut(conn)
            .and_then(|connection| connection.channel.handshake_failure_notice());
        if let Some(message) = notice.and_then(|notice| host.notice(notice)) {
            self.scheduler.push_input(Input::Letter(message));
        }
    }

    /// Emits a rate-limited event if the connection has failed its handshake or authentication.
    fn report_handshake_failure(&mut self, conn: ConnId, why: Option<HandshakeError>) {
        let Some(Connection { channel, .. }) = self.connections.get_mut(conn) else { return };
        let timed_out = why == Some(HandshakeError::Late);
        if let Some((rejection, suppressed)) =
            self.handshakes.report_preface_rejection(self.now, channel, timed_out)
        {
            log::connection_rejected(
                rejection.port,
                channel.peer(),
                (rejection.reason, rejection.hint),
                suppressed,
            );
            return;
        }
        let event = self.handshakes.report_failure(self.now, channel, why);
        let is_reported = event.is_some();
        match (event, channel.tls_rejection()) {
            // `TlsError` has no variant for this cause, so the log event would blame the peer.
            (Some(LogEvent::TlsFailed { port, peer, suppressed, .. }), Some(rejection))
                if rejection.missing == Some(Missing::OwnCertificate) =>
            {
                log::tls::inbound_failed(port, peer, &rejection.reason, suppressed);
            }
            (event, _) => event.into_iter().for_each(&*self.log_sink),
        }
        let Some(rejection) = channel.tls_rejection() else { return };
        let why = &rejection.reason;
        let hint = rejection.remedy;
        match channel.origin() {
            Origin::Dialled(peer) => log::tls::outbound_rejected(
                peer,
                why,
                hint,
                rejection.missing == Some(Missing::AltName),
            ),
            Origin::Accepted(port, peer) if is_reported => {
                log::tls::inbound_rejected(port, peer, why, hint);
            }
            Origin::Accepted(..) => {}
        }
    }

    fn receive_datagram(&mut self) -> Result<Input<L>, Stop> {
        let datagrams = self.datagrams.as_mut().filter(|_| self.receive_retry_at.is_none());
        let received = datagrams.ok_or(Stop::Pending)?.receive(self.scheduler.turn());
        if let Err(Stop::Broken(_)) = received {
            self.receive_retry_at = Some(self.now + RETRY_DELAY);
        }
        received.map(|(from, bytes)| Input::Datagram { from, bytes })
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
            Token::Accept(index) => return self.accept(index),
            Token::Datagram => return self.receive_datagram(),
            Token::Udp(index) => return Err(self.receive_flows(host, index)),
            Token::PublicPort(number) => return Err(self.accept_public(number)),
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
        self.report_handshake_failure(conn, None);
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
                    None if let Some(path) = options.unix_path => (
                        Socket::Dialing(Box::pin(unix_socket::connect::<P>(path.into()))),
                        transport,
                    ),
                    None if options.udp => match ServiceSocket::connect(to) {
                        Ok(socket) => (Socket::UdpService(Box::new(socket)), transport),
                        Err(error) => (Socket::Dialing(Box::pin(async { Err(error) })), transport),
                    },
                    None if options.half_open => {
                        (Socket::Dialing(Box::pin(half_open::connect::<P>(to))), transport)
                    }
                    None => (Socket::Dialing(Box::pin(P::connect(to))), transport),
                };
                let channel = self.transports.dial(to, transport);
                self.add_connection(conn, socket, channel);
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
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long a reading of the wall clock is cached.
const WALL_CLOCK_TTL: Duration = Duration::from_millis(1);
