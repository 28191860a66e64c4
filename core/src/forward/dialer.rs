//! Opens the WebSocket for one connection: the DNS lookup, the dial and the opening handshake.

use super::Failure;
use super::io::{Io, SessionId};
use crate::agent::authority;
use crate::head::Fields;
use crate::host::{Action, Event, Fault};
use crate::id::{AskId, ConnId};
use crate::reason::Reason;
use crate::tcp::{self, Stream};
use crate::time::Instant;
use crate::tunnel::{ClientHandshake, HandshakeEvent, Refusal};
use crate::ws;
use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::format;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::SocketAddr;

/// Tries the server's addresses in turn. Retrying is safe, because none of the client's data is
/// sent before a handshake has succeeded.
#[derive(Debug)]
pub(super) struct Dialer {
    session: SessionId,
    stage: Stage,
    /// The deadline of the current stage.
    due: Instant,
    untried: VecDeque<SocketAddr>,
    /// The most informative failure so far.
    failure: Option<Failure>,
}

#[derive(Debug)]
enum Stage {
    Resolving,
    /// The TCP connection, or its proxy or TLS handshake, is not complete.
    Connecting(ConnId, SocketAddr),
    Upgrading(ConnId, SocketAddr, Box<ClientHandshake>),
    /// No attempt is left.
    Failed,
}

impl Dialer {
    /// Starts the DNS lookup of the server, or of the proxy if there is one.
    pub(super) fn start(io: &mut Io, session: SessionId) -> Self {
        let (host, port) = match &io.options.proxy {
            Some(proxy) => (proxy.host.clone(), proxy.port),
            None => (io.options.server.host.clone(), io.options.server.port),
        };
        io.actions.push_back(Action::Resolve { ask: AskId(session), host, port });
        let due = io.now() + io.limits.dial_timeout;
        Self { session, stage: Stage::Resolving, due, untried: VecDeque::new(), failure: None }
    }

    pub(super) fn resolved(&mut self, io: &mut Io, result: Result<Vec<SocketAddr>, Fault>) {
        if !matches!(self.stage, Stage::Resolving) {
            return;
        }
        match result {
            Ok(mut addresses) => {
                addresses.sort_by_key(|address| Some(*address) != io.preferred);
                addresses.truncate(ADDRESSES_MAX);
                self.untried = addresses.into();
                self.try_next(io);
            }
            Err(fault) => self.fail(io, Failure::Unreachable(fault)),
        }
    }

    /// Sends the opening handshake once the socket can carry data.
    pub(super) fn connected(&mut self, io: &mut Io) {
        let Stage::Connecting(conn, to) = self.stage else { return };
        let (options, now) = (&io.options, io.now());
        let host = authority(&options.server.host, options.server.port, options.wire);
        let target = format!("{}{}{}", options.server.prefix, tcp::PATH, options.endpoint);
        let mut fields = Fields::new();
        fields.push(b"x-pico-endpoint", tcp::NO_ENDPOINT.as_bytes());
        if let Some(token) = &options.token {
            fields.push(b"Authorization", format!("Bearer {}", token.0).as_bytes());
        }
        let limits = Arc::clone(&io.limits);
        let handshake =
            ClientHandshake::for_tcp(now, &mut io.dice, &host, &target, &fields, limits);
        self.stage = Stage::Upgrading(conn, to, Box::new(handshake));
        self.due = now + io.limits.handshake_timeout;
    }

    pub(super) fn event(&mut self, io: &mut Io, event: Event) {
        match (&mut self.stage, event) {
            (_, Event::Lost(fault)) => self.give_up(io, Failure::Unreachable(fault)),
            (Stage::Upgrading(_, _, handshake), event) => handshake.handle(io.now(), event.into()),
            (Stage::Resolving | Stage::Connecting(..) | Stage::Failed, _) => {}
        }
    }

    pub(super) fn tick(&mut self, io: &mut Io) {
        if self.due <= io.now() {
            let failure = match self.stage {
                Stage::Upgrading(..) => Failure::NoResponse,
                Stage::Resolving | Stage::Connecting(..) | Stage::Failed => {
                    Failure::Unreachable(Fault::TimedOut)
                }
            };
            self.give_up(io, failure);
        }
    }

    /// Returns the open WebSocket, or the failure once no attempt is left.
    pub(super) fn poll(&mut self, io: &mut Io) -> Option<Result<(ConnId, Stream), Failure>> {
        while let Stage::Upgrading(conn, _, handshake) = &mut self.stage {
            match handshake.poll(io.now()) {
                Some(HandshakeEvent::Agreed(_)) => return self.open(io).map(Ok),
                Some(HandshakeEvent::Refused(refusal)) => self.refused(io, &refusal),
                Some(HandshakeEvent::Failed(reason)) => self.fail(io, Failure::Handshake(reason)),
                Some(HandshakeEvent::Finish) => io.finish(*conn),
                None => {
                    io.update(*conn, handshake.outbox(), handshake.room());
                    break;
                }
            }
        }
        let failure = || self.failure.take().unwrap_or(Failure::Unreachable(Fault::NoSuchHost));
        matches!(self.stage, Stage::Failed).then(failure).map(Err)
    }

    /// Closes the socket of the current attempt.
    pub(super) fn cancel(&mut self, io: &mut Io) {
        match core::mem::replace(&mut self.stage, Stage::Failed) {
            Stage::Connecting(conn, _) | Stage::Upgrading(conn, ..) => io.close(conn, false),
            Stage::Resolving | Stage::Failed => {}
        }
    }

    pub(super) const fn deadline(&self) -> Instant {
        self.due
    }

    pub(super) fn handshake(&self) -> Option<&ClientHandshake> {
        if let Stage::Upgrading(_, _, handshake) = &self.stage { Some(handshake) } else { None }
    }

    fn open(&mut self, io: &mut Io) -> Option<(ConnId, Stream)> {
        let Stage::Upgrading(conn, to, handshake) =
            core::mem::replace(&mut self.stage, Stage::Failed)
        else {
            return None;
        };
        io.preferred = Some(to);
        let (input, outbox) = handshake.into_raw();
        let mut stream = Stream::new(input, outbox, Arc::clone(&io.limits));
        stream.open_websocket(io.now(), ws::Role::Client, &io.seed.fork_at("masks", self.session));
        Some((conn, stream))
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
        // The endpoint ID in the path is valid, so the node has rejected `tcp::NO_ENDPOINT`.
        if code == Reason::InvalidEndpoint.told().code {
            return self.fail(io, Failure::Unsupported);
        }
        // Other nodes would send the same response, unless this node is stopping or overloaded.
        if refusal.status != 503 {
            self.untried.clear();
        }
        self.fail(io, Failure::Refused { status: refusal.status, body: refusal.body.to_vec() });
    }

    fn fail(&mut self, io: &mut Io, failure: Failure) {
        // The proxy's other addresses would refuse the same credentials, which can lock an account.
        if matches!(failure, Failure::Unreachable(Fault::Proxy(_))) {
            self.untried.clear();
        }
        // Any response from a server says more than an address that could not be reached.
        let is_silence = matches!(failure, Failure::Unreachable(fault)
            if !matches!(fault, Fault::Tls(_) | Fault::Proxy(_)));
        if self.failure.is_none() || !is_silence {
            self.failure = Some(failure);
        }
        self.try_next(io);
    }

    fn try_next(&mut self, io: &mut Io) {
        self.cancel(io);
        if let Some(to) = self.untried.pop_front() {
            self.stage = Stage::Connecting(io.dial(self.session, to), to);
            self.due = io.now() + io.limits.dial_timeout;
        }
    }
}

/// The maximum number of addresses tried per connection. A client would not wait for more.
const ADDRESSES_MAX: usize = 8;
