//! Opens the WebSocket for one connection: the DNS lookup, the dial and the opening handshake.

use super::Failure;
use super::io::{Io, SessionId};
use crate::agent::authority;
use crate::basics::id::{AskId, ConnId};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::interface::host::race::{ATTEMPT_DELAY, Race};
use crate::interface::host::{Action, Event, Fault, Wire};
use crate::protocols::head::Fields;
use crate::protocols::resume::REFUSALS;
use crate::protocols::resume::handshake::{Grant, PATH_SUFFIX, Request, Ticket};
use crate::protocols::tcp::{self, Stream};
use crate::protocols::tunnel::{ClientHandshake, HandshakeEvent, Refusal};
use crate::protocols::ws;

/// Races the server's addresses. Only one socket at a time carries an opening handshake, because
/// each handshake opens a connection to the service. Retrying is safe, because none of the client's
/// data is sent before a handshake has succeeded.
#[derive(Debug)]
pub(super) struct Dialer {
    session: SessionId,
    /// The ID of the DNS lookup.
    ask: u64,
    /// The ticket, if the WebSocket resumes a connection.
    ticket: Option<Ticket>,
    is_refusal_final: bool,
    stage: Stage,
    /// The deadline of the current stage. Parallel attempts share the deadline of the latest one.
    due: Instant,
    race: Race,
    /// The latest failure of an opening handshake, which is more informative than a failed dial.
    failure: Option<Failure>,
}

/// An open WebSocket.
#[derive(Debug)]
pub(super) struct Opened {
    pub(super) conn: ConnId,
    pub(super) stream: Stream,
    /// The agent's grant, if the connection is resumable.
    pub(super) grant: Option<Grant>,
}

#[derive(Debug)]
enum Stage {
    Resolving,
    /// No socket has completed its TCP, proxy and TLS handshakes.
    Connecting {
        next_attempt: Option<Instant>,
    },
    Upgrading(ConnId, SocketAddr, Box<ClientHandshake>),
    /// No attempt is left.
    Failed,
}

impl Dialer {
    /// Starts the DNS lookup of the server, or of the proxy if there is one.
    pub(super) fn start(io: &mut Io, session: SessionId, ticket: Option<Ticket>) -> Self {
        let (host, port) = match &io.options.proxy {
            Some(proxy) => (proxy.host.clone(), proxy.port),
            None => (io.options.server.host.clone(), io.options.server.port),
        };
        io.resolved += 1;
        let ask = io.resolved;
        io.lookups.insert(ask, session);
        io.actions.push_back(Action::Resolve { ask: AskId(ask), host, port });
        let due = io.now() + io.limits.dial_timeout;
        let (stage, race) = (Stage::Resolving, Race::new(&[]));
        Self { session, ask, ticket, is_refusal_final: false, stage, due, race, failure: None }
    }

    pub(super) fn resolved(&mut self, io: &mut Io, result: Result<Vec<SocketAddr>, Fault>) {
        if !matches!(self.stage, Stage::Resolving) {
            return;
        }
        match result {
            Ok(addresses) if addresses.is_empty() => self.end(Fault::NoSuchHost),
            Ok(mut addresses) => {
                addresses.sort_by_key(|address| Some(*address) != io.preferred);
                self.race = Race::new(&addresses);
                self.race.truncate(ADDRESSES_MAX);
                self.try_next(io);
            }
            Err(fault) => self.end(fault),
        }
    }

    /// Handles the end of a TCP handshake.
    pub(super) fn connected(&mut self, io: &mut Io, conn: ConnId) {
        let Stage::Connecting { next_attempt } = &mut self.stage else { return };
        if io.wire() == Wire::Plain {
            self.established(io, conn);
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
    pub(super) fn established(&mut self, io: &mut Io, conn: ConnId) {
        self.cancel_others(io, conn);
        let (Stage::Connecting { .. }, &[(_, to)]) = (&self.stage, self.race.running()) else {
            return;
        };
        let (options, now) = (&io.options, io.now());
        let host = authority(&options.server.host, options.server.port, options.wire);
        let suffix = self.ticket.map_or("", |_| PATH_SUFFIX);
        let target = format!("{}{}{}{suffix}", options.server.prefix, tcp::PATH, options.endpoint);
        let mut fields = Fields::new();
        fields.push(b"x-pico-endpoint", tcp::NO_ENDPOINT.as_bytes());
        io.handshakes += 1;
        self.ticket
            .map_or(Request::New, |it| Request::Resume(it, io.handshakes))
            .write(&mut fields);
        if let Some(token) = &options.token {
            fields.push(b"Authorization", format!("Bearer {}", token.0).as_bytes());
        }
        let limits = Arc::clone(&io.limits);
        let handshake =
            ClientHandshake::for_tcp(now, &mut io.dice, &host, &target, &fields, limits);
        self.stage = Stage::Upgrading(conn, to, Box::new(handshake));
        self.due = now + self.ticket.map_or(io.limits.handshake_timeout, |_| RESUME_TIMEOUT);
    }

    pub(super) fn event(&mut self, io: &mut Io, conn: ConnId, event: Event) {
        match (&mut self.stage, event) {
            (Stage::Connecting { .. }, Event::Lost(fault)) => {
                self.race.on_failure(conn, fault);
                self.try_next(io);
            }
            (Stage::Upgrading(..), Event::Lost(fault)) => {
                self.give_up(io, Failure::Unreachable(fault));
            }
            (Stage::Upgrading(_, _, handshake), event) => handshake.handle(io.now(), event.into()),
            (Stage::Resolving | Stage::Connecting { .. } | Stage::Failed, _) => {}
        }
    }

    pub(super) fn tick(&mut self, io: &mut Io) {
        match self.stage {
            _ if io.now() < self.deadline() => {}
            Stage::Connecting { .. } if io.now() < self.due => self.try_next(io),
            Stage::Connecting { .. } => self.fail(io, Failure::Unreachable(Fault::TimedOut)),
            Stage::Upgrading(..) => self.give_up(io, Failure::NoResponse),
            Stage::Resolving | Stage::Failed => {
                io.lookups.remove(&self.ask);
                self.end(Fault::TimedOut);
            }
        }
    }

    /// Returns the open WebSocket, or the failure once no attempt is left.
    pub(super) fn poll(&mut self, io: &mut Io) -> Option<Result<Opened, Failure>> {
        while let Stage::Upgrading(conn, _, handshake) = &mut self.stage {
            match handshake.poll(io.now()) {
                Some(HandshakeEvent::Agreed(head)) => {
                    match (Grant::read(&head.fields), self.ticket) {
                        (None, Some(_)) => self.fail(io, Failure::Handshake(Reason::BadResponse)),
                        (grant, _) => return self.open(io, grant).map(Ok),
                    }
                }
                Some(HandshakeEvent::Refused(refusal)) => self.refused(io, &refusal),
                Some(HandshakeEvent::Failed(reason)) => self.fail(io, Failure::Handshake(reason)),
                Some(HandshakeEvent::Finish) => io.finish(*conn),
                None => {
                    io.update(*conn, handshake.outbox(), handshake.room());
                    break;
                }
            }
        }
        self.failure.take_if(|_| matches!(self.stage, Stage::Failed)).map(Err)
    }

    /// Closes the sockets of all attempts in progress.
    pub(super) fn cancel(&mut self, io: &mut Io, fault: Fault) {
        io.lookups.remove(&self.ask);
        while let Some(&(conn, _)) = self.race.running().first() {
            io.close(conn, false);
            self.race.on_failure(conn, fault);
        }
    }

    pub(super) fn deadline(&self) -> Instant {
        if let Stage::Connecting { next_attempt: Some(at) } = self.stage {
            at.min(self.due)
        } else {
            self.due
        }
    }

    pub(super) fn handshake(&self) -> Option<&ClientHandshake> {
        if let Stage::Upgrading(_, _, handshake) = &self.stage { Some(handshake) } else { None }
    }

    /// Returns whether the server has refused a ticket for good.
    pub(super) const fn is_refusal_final(&self) -> bool {
        self.is_refusal_final
    }

    fn open(&mut self, io: &mut Io, grant: Option<Grant>) -> Option<Opened> {
        let Stage::Upgrading(conn, to, handshake) =
            core::mem::replace(&mut self.stage, Stage::Failed)
        else {
            return None;
        };
        io.preferred = Some(to);
        let (input, outbox) = handshake.into_raw();
        let mut stream = Stream::new(input, outbox, Arc::clone(&io.limits));
        stream.open_websocket(io.now(), ws::Role::Client, &io.seed.fork_at("masks", self.ask));
        Some(Opened { conn, stream, grant })
    }

    /// Ends the current attempt. A partly received error response takes the place of `failure`.
    fn give_up(&mut self, io: &mut Io, failure: Failure) {
        if let Stage::Upgrading(_, _, handshake) = &mut self.stage
            && let HandshakeEvent::Refused(refusal) = handshake.give_up(Reason::Closed)
        {
            return self.refused(io, &refusal);
        }
        self.fail(io, failure);
    }

    fn refused(&mut self, io: &mut Io, refusal: &Refusal) {
        let code = refusal.code();
        // The endpoint ID in the path is valid, so the node has rejected `tcp::NO_ENDPOINT`, or the
        // path for resuming.
        if code == Reason::InvalidEndpoint.told().code {
            return self.fail(io, Failure::Unsupported);
        }
        self.is_refusal_final =
            refusal.is_from_node() && REFUSALS.iter().any(|reason| code == reason.told().code);
        // Other nodes would send the same response, unless this node is stopping or overloaded.
        // A suspended connection also tries them in case this node is cut off from the agent.
        if refusal.status != 503 && (self.ticket.is_none() || self.is_refusal_final) {
            self.race.truncate(0);
        }
        self.fail(io, Failure::Refused { status: refusal.status, body: refusal.body.to_vec() });
    }

    fn fail(&mut self, io: &mut Io, failure: Failure) {
        if let Failure::Unreachable(fault) = failure {
            self.cancel(io, fault);
        } else {
            self.cancel(io, Fault::Other);
            self.failure = Some(failure);
        }
        self.try_next(io);
    }

    fn cancel_others(&mut self, io: &mut Io, conn: ConnId) {
        for other in self.race.cancel_others(conn) {
            io.close(other, false);
        }
    }

    fn try_next(&mut self, io: &mut Io) {
        let mut next_attempt = None;
        self.race.start_next(|to| {
            next_attempt = Some(io.now() + ATTEMPT_DELAY);
            self.due = io.now() + io.limits.dial_timeout;
            io.dial(self.session, to)
        });
        match self.race.failure() {
            Some(fault) => self.end(fault),
            None => self.stage = Stage::Connecting { next_attempt },
        }
    }

    fn end(&mut self, fault: Fault) {
        self.failure.get_or_insert(Failure::Unreachable(fault));
        self.stage = Stage::Failed;
    }
}

/// The maximum number of addresses tried per connection. A client would not wait for more.
const ADDRESSES_MAX: usize = 8;
/// The timeout of a handshake that resumes a connection, which involves no dial by the agent.
const RESUME_TIMEOUT: Duration = Duration::from_secs(5);
