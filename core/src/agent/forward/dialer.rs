//! Opens the WebSocket for one connection: the DNS lookup, the dial and the opening handshake.

use super::Failure;
use super::handshake::{Handshake, OpenWebSocket};
use super::io::{Io, SessionId};
use crate::basics::id::{ConnId, QueryId};
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::interface::host::race::{ATTEMPT_DELAY, AddressRace};
use crate::interface::host::{Action, Event, Fault, Transport};
use crate::protocols::resume::handshake::Ticket;
use crate::routing::EndpointId;

/// Races the server's addresses. Each opening handshake has an effect at the agent, so another one
/// starts only when the previous one has failed or is overdue. An overdue handshake stays open.
/// Retrying is safe, because none of the client's data is sent before a handshake has succeeded.
#[derive(Debug)]
pub(super) struct Dialer {
    session: SessionId,
    /// The ID of the DNS lookup.
    lookup_id: u64,
    /// The ticket, if the WebSocket resumes a connection.
    ticket: Option<Ticket>,
    /// The time to add to timeouts, because the path is known to be slow.
    timeout_margin: Duration,
    /// When the agent that issued the ticket last sent anything.
    last_received_at: Instant,
    stage: Stage,
    /// The deadline of the current stage. Parallel attempts share the deadline of the latest one.
    deadline: Instant,
    address_race: AddressRace,
    /// The handshakes in progress, oldest first.
    handshakes: Vec<Handshake>,
    /// The latest failure of an opening handshake, which is more informative than a failed dial.
    failure: Option<Failure>,
    /// The name in the latest handshake.
    endpoint: Option<EndpointId>,
    /// The refusal of the name as given, while its full name is tried.
    name_refusal: Option<Failure>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    Resolving,
    /// No socket has completed its TCP, proxy and TLS handshakes.
    Connecting {
        next_attempt: Option<Instant>,
    },
    /// The other addresses wait for the opening handshake on this socket.
    Upgrading(ConnId),
    /// No further address will be dialed.
    Idle,
}

impl Dialer {
    pub(super) fn new(session: SessionId, ticket: Option<Ticket>) -> Self {
        Self {
            session,
            lookup_id: 0,
            ticket,
            timeout_margin: Duration::ZERO,
            last_received_at: Instant::ZERO,
            stage: Stage::Idle,
            deadline: Instant::ZERO,
            address_race: AddressRace::new(&[]),
            handshakes: Vec::new(),
            failure: None,
            endpoint: None,
            name_refusal: None,
        }
    }

    /// Starts the DNS lookup of the server, or of the proxy if there is one.
    pub(super) fn start(&mut self, io: &mut Io, slack: Duration, heard_at: Instant) {
        let (host, port) = match &io.options.proxy {
            Some(proxy) => (proxy.host.clone(), proxy.port),
            None => (io.options.server.host.clone(), io.options.server.port),
        };
        io.lookup_count += 1;
        self.lookup_id = io.lookup_count;
        self.stage = Stage::Resolving;
        self.timeout_margin = slack;
        self.last_received_at = heard_at;
        io.lookups.insert(self.lookup_id, self.session);
        io.actions.push_back(Action::Resolve { ask: QueryId(self.lookup_id), host, port });
        self.deadline = io.now() + io.limits.dial_timeout + slack;
    }

    pub(super) fn on_resolved(&mut self, io: &mut Io, result: Result<Vec<SocketAddr>, Fault>) {
        if !matches!(self.stage, Stage::Resolving) {
            return;
        }
        match result {
            Ok(addresses) if addresses.is_empty() => self.fail_unreachable(Fault::NoSuchHost),
            Ok(mut addresses) => {
                addresses.sort_by_key(|address| Some(*address) != io.preferred_address);
                self.address_race = AddressRace::new(&addresses);
                self.address_race.truncate(ADDRESSES_MAX);
                self.dial_next_address(io);
            }
            Err(fault) => self.fail_unreachable(fault),
        }
    }

    /// Handles the end of a TCP handshake.
    pub(super) fn on_connected(&mut self, io: &mut Io, conn: ConnId) {
        let Stage::Connecting { next_attempt } = &mut self.stage else { return };
        if io.transport() == Transport::Plain {
            self.on_established(io, conn);
        } else if io.options.proxy.is_some() {
            // Repeating wrong credentials at another address could lock the account.
            *next_attempt = None;
            self.cancel_others(io, conn);
        } else {
            // The TLS handshake can still stall, for example if large packets are lost.
            *next_attempt = Some(io.now() + io.limits.slow_dial);
        }
    }

    /// Sends the opening handshake on the first socket that can carry data.
    pub(super) fn on_established(&mut self, io: &mut Io, conn: ConnId) {
        self.cancel_others(io, conn);
        let (Stage::Connecting { .. }, &[(_, to)]) = (&self.stage, self.address_race.running())
        else {
            return;
        };
        // The race covers only dials. This fault never hides another one.
        self.address_race.on_failure(conn, Fault::Unreachable);
        // The oldest handshake measures a slow path, and the agent keeps the newest.
        if self.handshakes.len() >= HANDSHAKES_MAX {
            io.close(self.handshakes.remove(1).conn, false);
        }
        let full_name = io.options.full_name.as_ref().filter(|_| self.name_refusal.is_some());
        let endpoint = io.settled_endpoint.as_ref().or(full_name).unwrap_or(&io.options.endpoint);
        let endpoint = self.endpoint.insert(endpoint.clone());
        let handshake =
            Handshake::start(io, (conn, to), endpoint, self.ticket, self.last_received_at);
        self.deadline = match self.ticket {
            Some(_) => io.now() + RESUME_OVERDUE_AFTER + self.timeout_margin,
            // The kernel of a frozen node accepts connections, but completes no TLS handshake.
            None if io.transport() == Transport::Plain => io.now() + PLAINTEXT_OVERDUE_AFTER,
            None => handshake.deadline,
        };
        self.handshakes.push(handshake);
        self.stage = Stage::Upgrading(conn);
    }

    pub(super) fn on_socket_event(&mut self, io: &mut Io, conn: ConnId, event: Event) {
        if let Some(handshake) = self.handshakes.iter_mut().find(|handshake| handshake.conn == conn)
        {
            handshake.on_socket_event(io.now(), event);
        } else if let (Stage::Connecting { .. }, Event::Lost(fault)) = (self.stage, event) {
            self.address_race.on_failure(conn, fault);
            self.dial_next_address(io);
        }
    }

    pub(super) fn tick(&mut self, io: &mut Io) {
        let now = io.now();
        self.handshakes.iter_mut().for_each(|handshake| handshake.tick(now));
        match self.stage {
            _ if self.stage_deadline().is_none_or(|at| now < at) => {}
            Stage::Connecting { .. } if now < self.deadline => self.dial_next_address(io),
            Stage::Connecting { .. } => {
                self.cancel_dials(io, Fault::TimedOut);
                self.dial_next_address(io);
            }
            // `poll` handles a handshake that has timed out.
            Stage::Upgrading(_)
                if self.handshakes.last().is_some_and(|handshake| handshake.deadline <= now) => {}
            Stage::Upgrading(_) => {
                self.failure.get_or_insert(Failure::NoResponse);
                self.dial_next_address(io);
            }
            Stage::Resolving | Stage::Idle => {
                io.lookups.remove(&self.lookup_id);
                self.fail_unreachable(Fault::TimedOut);
            }
        }
    }

    /// Returns an open WebSocket, or the failure once no address is left. With a ticket, overdue
    /// handshakes can yield further results.
    pub(super) fn poll(&mut self, io: &mut Io) -> Option<Result<OpenWebSocket, Failure>> {
        match self.poll_handshakes(io)? {
            Ok(opened) => {
                io.settled_endpoint = io.settled_endpoint.take().or(self.endpoint.take());
                Some(Ok(opened))
            }
            Err(failure) if failure.refuses_name() => self.on_name_refused(io, failure).map(Err),
            Err(failure) => Some(Err(failure)),
        }
    }

    /// Starts again with the full name, or else returns the refusal of the name as given.
    fn on_name_refused(&mut self, io: &mut Io, failure: Failure) -> Option<Failure> {
        let given = Some(&io.options.endpoint);
        let may_be_short = io.options.full_name.is_some() && io.settled_endpoint.as_ref() != given;
        if !may_be_short || self.endpoint.as_ref() != given || self.name_refusal.is_some() {
            return Some(self.name_refusal.take().unwrap_or(failure));
        }
        self.name_refusal = Some(failure);
        self.cancel(io);
        self.start(io, Duration::ZERO, io.now());
        None
    }

    fn poll_handshakes(&mut self, io: &mut Io) -> Option<Result<OpenWebSocket, Failure>> {
        while let Some((index, result)) = self
            .handshakes
            .iter_mut()
            .enumerate()
            .find_map(|(at, handshake)| Some((at, handshake.poll(io)?)))
        {
            let handshake = self.handshakes.remove(index);
            match result {
                Ok(grant) => {
                    self.stop_dialing(io);
                    // The agent moves on to a later attempt if that reaches it too.
                    let obsolete = self.ticket.map_or(self.handshakes.len(), |_| index);
                    self.handshakes
                        .drain(..obsolete)
                        .for_each(|handshake| io.close(handshake.conn, false));
                    return Some(Ok(handshake.into_websocket(io, grant)));
                }
                Err(failure) => {
                    io.close(handshake.conn, false);
                    if failure.is_final_refusal() {
                        self.stop_dialing(io);
                        return Some(Err(failure));
                    }
                    self.on_failure(io, handshake.conn, failure);
                }
            }
        }
        let has_failed = self.is_idle() && (self.ticket.is_some() || self.handshakes.is_empty());
        self.failure.take_if(|_| has_failed).map(Err)
    }

    /// Stops dialing. The handshakes continue, because the agent may have accepted one.
    pub(super) fn stop_dialing(&mut self, io: &mut Io) {
        if !self.is_idle() {
            io.lookups.remove(&self.lookup_id);
            self.cancel_dials(io, Fault::Other);
        }
        self.stage = Stage::Idle;
        self.failure = None;
    }

    /// Closes all sockets.
    pub(super) fn cancel(&mut self, io: &mut Io) {
        self.stop_dialing(io);
        self.handshakes.drain(..).for_each(|handshake| io.close(handshake.conn, false));
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.handshakes
            .iter()
            .map(|handshake| handshake.deadline)
            .chain(self.stage_deadline())
            .min()
    }

    /// Returns the outbox and the read capacity of a socket.
    pub(super) fn outbox_and_read_capacity(&self, conn: ConnId) -> Option<(&Outbox, usize)> {
        self.handshakes
            .iter()
            .find(|handshake| handshake.conn == conn)
            .map(Handshake::outbox_and_read_capacity)
    }

    /// Returns when the latest handshake in progress is overdue on a fast path.
    pub(super) fn handshake_overdue_at(&self) -> Option<Instant> {
        self.handshakes.last().map(|handshake| handshake.started + RESUME_OVERDUE_AFTER)
    }

    pub(super) const fn is_idle(&self) -> bool {
        matches!(self.stage, Stage::Idle)
    }

    pub(super) const fn is_dialing(&self) -> bool {
        matches!(self.stage, Stage::Resolving | Stage::Connecting { .. })
    }

    fn stage_deadline(&self) -> Option<Instant> {
        match self.stage {
            Stage::Connecting { next_attempt: Some(at) } => Some(at.min(self.deadline)),
            Stage::Resolving | Stage::Connecting { .. } | Stage::Upgrading(_) => {
                Some(self.deadline)
            }
            Stage::Idle => None,
        }
    }

    fn on_failure(&mut self, io: &mut Io, conn: ConnId, failure: Failure) {
        // Other nodes would send the same response, unless this node is stopping or overloaded.
        // A suspended connection also tries them in case this node is cut off from the agent.
        if matches!(failure, Failure::Refused { status, .. } if status != 503)
            && self.ticket.is_none()
        {
            self.stop_dialing(io);
        }
        if let Failure::Unreachable(fault) = failure {
            self.address_race.on_failure(conn, fault);
            if self.failure == Some(Failure::NoResponse) {
                self.failure = Some(failure);
            }
        } else if failure != Failure::NoResponse || self.failure.is_none() {
            self.failure = Some(failure);
        }
        if self.stage == Stage::Upgrading(conn) {
            self.dial_next_address(io);
        }
    }

    fn cancel_dials(&mut self, io: &mut Io, fault: Fault) {
        while let Some(&(conn, _)) = self.address_race.running().first() {
            io.close(conn, false);
            self.address_race.on_failure(conn, fault);
        }
    }

    fn cancel_others(&mut self, io: &mut Io, conn: ConnId) {
        for other in self.address_race.cancel_others(conn) {
            io.close(other, false);
        }
    }

    fn dial_next_address(&mut self, io: &mut Io) {
        let mut next_attempt = None;
        self.address_race.start_next(|to| {
            next_attempt = Some(io.now() + ATTEMPT_DELAY);
            self.deadline = io.now() + io.limits.dial_timeout + self.timeout_margin;
            io.dial(self.session, to)
        });
        match self.address_race.failure() {
            Some(fault) => self.fail_unreachable(fault),
            None => self.stage = Stage::Connecting { next_attempt },
        }
    }

    fn fail_unreachable(&mut self, fault: Fault) {
        let is_silent = self.stage == Stage::Resolving && fault == Fault::TimedOut;
        let failure = if is_silent { Failure::LookupTimeout } else { Failure::Unreachable(fault) };
        self.failure.get_or_insert(failure);
        self.stage = Stage::Idle;
    }
}

/// The maximum number of addresses tried per connection. A client would not wait for more.
const ADDRESSES_MAX: usize = 8;
/// The maximum number of handshakes in progress per connection.
const HANDSHAKES_MAX: usize = 3;
/// When a handshake that resumes a connection is overdue. It involves no dial by the agent.
const RESUME_OVERDUE_AFTER: Duration = Duration::from_secs(5);
/// When a new connection's handshake without TLS is overdue. This leaves time for other addresses
/// within the library's timeout.
const PLAINTEXT_OVERDUE_AFTER: Duration = Duration::from_secs(3);
