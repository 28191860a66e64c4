//! Streaming HTTP exchanges with known addresses, on a thread of their own.

use super::{Error, machine};
use crate::driver::process::MachineThread;
use crate::sys::platform::Platform;
use crate::transport::stream::{DialProfile, TransportFactory};
use bytes::BytesMut;
use pico_core::Limits;
use pico_core::head::{Fields, RequestHead, ResponseHead};
use pico_core::host::{Action, App, Fault, Input, Io, Transport};
use pico_core::http1::client as http1;
use pico_core::id::ConnId;
use pico_core::internal::host::{ATTEMPT_DELAY, AddressRace};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

/// Handle to an HTTP client that runs on its own thread. Dropping the handle stops the client.
pub struct Handle {
    client: MachineThread<Command>,
    last_exchange_id: u64,
}

/// One request, and the part of its response that has been received so far.
pub struct Exchange {
    /// The ID of the request.
    pub id: u64,
    /// The latest head. The final response replaces any interim responses.
    pub head: Option<ResponseHead>,
    /// The part of the body that has arrived.
    pub body: Vec<u8>,
    /// The trailers of the response.
    pub trailers: Fields,
    /// Whether the response has ended.
    pub is_complete: bool,
    events: Receiver<Event>,
}

/// A part of a response, or the failure of a request.
type Event = Result<http1::Action, Error>;

/// A command for the client thread. The `u64` is the ID of the exchange.
enum Command {
    /// Sends a request on a new connection.
    Send(u64, Box<PendingRequest>),
    /// Sends raw bytes on an upgraded connection, followed by a FIN if the flag is set.
    SendRaw(u64, BytesMut, bool),
    Stop,
}

/// A request that waits for a connection.
struct PendingRequest {
    race: AddressRace,
    head: RequestHead,
    body: Option<BytesMut>,
    events: Sender<Event>,
}

impl Handle {
    /// Starts the client thread. Connections use plain TCP unless `profile` is given.
    /// `connect_timeout` applies to each address, and includes any proxy and TLS handshakes.
    pub fn start<P: Platform>(
        profile: Option<DialProfile>,
        connect_timeout: Duration,
    ) -> io::Result<Self> {
        let transport = if profile.is_some() { Transport::Profile(0) } else { Transport::Plain };
        let has_proxy = matches!(profile, Some(DialProfile::Connect(_)));
        let transports =
            TransportFactory::plain().with_dial_profiles(profile.into_iter().collect());
        let limits = Arc::new(Limits { dial_timeout: connect_timeout, ..Limits::default() });
        let client =
            Client { io: Io::default(), limits, transport, has_proxy, pending: BTreeMap::new() };
        let client =
            MachineThread::start::<P, _>("pico-client", Vec::new(), transports, |_| client)?;
        Ok(Self { client, last_exchange_id: 0 })
    }

    /// Sends a request to the address that connects first. A request with an `Upgrade` header asks
    /// for a protocol upgrade, and a gRPC request uses HTTP/2.
    pub fn send(&mut self, to: &[SocketAddr], head: RequestHead, body: Option<&[u8]>) -> Exchange {
        self.last_exchange_id += 1;
        let id = self.last_exchange_id;
        let (sender, events) = channel();
        let race = AddressRace::new(to);
        let body = body.map(BytesMut::from);
        self.client
            .send(Command::Send(id, Box::new(PendingRequest { race, head, body, events: sender })));
        let body = Vec::new();
        let trailers = Fields::new();
        Exchange { id, head: None, body, trailers, is_complete: false, events }
    }

    /// Sends raw bytes on an upgraded connection, followed by a FIN if `end` is set.
    pub fn send_raw(&self, exchange: &Exchange, bytes: &[u8], end: bool) {
        self.client.send(Command::SendRaw(exchange.id, BytesMut::from(bytes), end));
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.client.send(Command::Stop);
    }
}

impl Exchange {
    /// Waits up to `timeout` for the next part of the response.
    pub fn receive(&mut self, timeout: Duration) -> Result<(), Error> {
        let action = self.events.recv_timeout(timeout).map_err(|_| Error::TimedOut)??;
        if let http1::Action::Response { head, end } = action {
            self.head = Some(head);
            self.is_complete = end;
        } else if let http1::Action::Data { bytes, end } = action {
            self.body.extend_from_slice(&bytes);
            self.is_complete = end;
        } else if let http1::Action::Trailers(fields) = action {
            self.trailers = fields;
            self.is_complete = true;
        }
        Ok(())
    }

    /// Returns the response status, or 0 if none has arrived.
    pub fn status(&self) -> u16 {
        self.head.as_ref().map_or(0, |head| head.status.as_u16())
    }

    /// Returns the value of a header or trailer, or an empty string if it is missing.
    pub fn header_value(&self, name: &str) -> String {
        let header = self.head.as_ref().and_then(|head| head.fields.get(name));
        String::from_utf8_lossy(header.or(self.trailers.get(name)).unwrap_or_default()).into_owned()
    }

    /// Returns the body as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }
}

/// The client's state machine, which opens one connection per exchange.
struct Client {
    io: Io<Self>,
    limits: Arc<Limits>,
    transport: Transport,
    has_proxy: bool,
    pending: BTreeMap<u64, PendingRequest>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Timer {
    /// Runs until a connection is established, including any handshakes.
    Connect(ConnId),
    /// Runs until the next address is dialed for this exchange.
    NextAttempt(u64),
}

impl Client {
    /// Dials the next address, or reports the failure if all attempts have failed.
    fn dial_next(&mut self, exchange: u64) {
        let Self { io, limits, transport, pending, .. } = self;
        let Some(PendingRequest { race, head, events, .. }) = pending.get_mut(&exchange) else {
            return;
        };
        race.start_next(|to| {
            let now = io.clock.now();
            let kind = head.fields.get("content-type").unwrap_or_default();
            let http2 = kind.starts_with(b"application/grpc");
            let tls = *transport != Transport::Plain;
            let http = machine::Client::new(now, Arc::clone(limits), http2, tls);
            let conn = io.reserve(http, (exchange, events.clone()));
            io.actions.push_back(Action::Dial { conn, to, wire: *transport });
            io.timers.set(Timer::Connect(conn), now + limits.dial_timeout);
            io.timers.set(Timer::NextAttempt(exchange), now + ATTEMPT_DELAY);
            conn
        });
        if let Some(fault) = race.failure() {
            _ = events.send(Err(Error::Connect(fault)));
            pending.remove(&exchange);
        }
    }

    /// Handles the end of a TCP handshake.
    fn on_connected(&mut self, conn: ConnId) {
        let Some(exchange) = self.io.conns.get(conn).map(|held| held.own.0) else { return };
        if self.transport == Transport::Plain {
            self.on_established(conn);
        } else if self.has_proxy {
            // Repeating wrong credentials at another address could lock the account.
            self.cancel_other_attempts(exchange, conn);
        } else {
            // The TLS handshake can still stall, for example if large packets are lost.
            let at = self.io.clock.now() + self.limits.slow_dial;
            self.io.timers.set(Timer::NextAttempt(exchange), at);
        }
    }

    /// Sends the request. No other connection has received it, so it is delivered at most once.
    fn on_established(&mut self, conn: ConnId) {
        let Some(held) = self.io.conns.get(conn) else { return };
        let exchange = held.own.0;
        let stream = held.machine.next_stream().unwrap_or_default();
        self.io.timers.clear(Timer::Connect(conn));
        self.cancel_other_attempts(exchange, conn);
        let Some(PendingRequest { head, body, .. }) = self.pending.remove(&exchange) else {
            return;
        };
        let upgrade = head.fields.get("upgrade").is_some();
        let end = body.is_none() && !upgrade;
        let mut say = |input| self.io.say(conn, machine::Input(stream, input));
        say(http1::Input::Request { head, end, upgrade });
        say(http1::Input::Credit(self.limits.window_bytes));
        if let Some(bytes) = body {
            say(http1::Input::Data { bytes, end: true });
        }
        self.run(conn);
    }

    fn cancel_other_attempts(&mut self, exchange: u64, conn: ConnId) {
        self.io.timers.clear(Timer::NextAttempt(exchange));
        let Some(pending) = self.pending.get_mut(&exchange) else { return };
        for other in pending.race.cancel_others(conn) {
            self.io.timers.clear(Timer::Connect(other));
            self.close(other);
        }
    }

    /// Handles a failed attempt, whose connection is already closed.
    fn on_failure(&mut self, exchange: u64, conn: ConnId, fault: Fault) {
        self.io.timers.clear(Timer::Connect(conn));
        if let Some(pending) = self.pending.get_mut(&exchange) {
            pending.race.on_failure(conn, fault);
            // A timer defers the dial until the closed connection is no longer being polled.
            self.io.timers.set(Timer::NextAttempt(exchange), self.io.clock.now());
        }
    }
}

impl App for Client {
    type Machine = machine::Client;
    /// The ID of the exchange that the connection carries, and the channel for its events. Sending
    /// fails if the exchange has been dropped, which is not an error.
    type Own = (u64, Sender<Event>);
    type Key = Timer;
    type Letter = Command;

    fn io(&self) -> &Io<Self> {
        &self.io
    }

    fn io_mut(&mut self) -> &mut Io<Self> {
        &mut self.io
    }

    fn react(&mut self, input: Input<Command>) {
        if let Input::Letter(Command::Send(exchange, pending)) = input {
            self.pending.insert(exchange, *pending);
            self.dial_next(exchange);
        } else if let Input::Letter(Command::SendRaw(exchange, bytes, end)) = input {
            let of = self.io.conns.iter().find(|(_, held)| held.own.0 == exchange);
            if let Some(conn) = of.map(|(conn, _)| conn) {
                self.io.say(conn, machine::Input(0, http1::Input::Data { bytes, end }));
                self.run(conn);
            }
        } else if let Input::Letter(Command::Stop) = input {
            self.io.actions.push_back(Action::Done);
        } else if let Input::Negotiated { conn, .. } = input {
            self.on_established(conn);
        } else if let Input::Connected { conn, .. } = input {
            self.on_connected(conn);
        } else if let Input::Unreachable { conn, fault } = input
            && let Some(held) = self.io.forget(conn)
        {
            self.on_failure(held.own.0, conn, fault);
        }
    }

    fn fire(&mut self, timer: Timer) {
        match timer {
            Timer::Connect(conn) => {
                if let Some(held) = self.close(conn) {
                    self.on_failure(held.own.0, conn, Fault::TimedOut);
                }
            }
            Timer::NextAttempt(exchange) => self.dial_next(exchange),
        }
    }

    fn act(&mut self, conn: ConnId, machine::Action(stream, action): machine::Action) {
        if let http1::Action::Data { bytes, .. } = &action {
            self.io.say(conn, machine::Input(stream, http1::Input::Credit(bytes.len())));
        }
        let Some(held) = self.io.conns.get(conn) else { return };
        if self.pending.contains_key(&held.own.0) {
            // Without a request, the only actions are those that close the connection.
            let exchange = held.own.0;
            let fault = held.fault.unwrap_or(Fault::Reset);
            self.close(conn);
            self.on_failure(exchange, conn, fault);
        } else if let http1::Action::Failed { reason, .. } = action {
            _ = held.own.1.send(Err(match held.fault {
                Some(fault @ (Fault::Tls(_) | Fault::Proxy(_))) => Error::Transport(fault),
                Some(_) | None => Error::Failed(reason),
            }));
        } else if let http1::Action::Idle | http1::Action::Closed(_) = action {
            self.close(conn);
        } else {
            _ = held.own.1.send(Ok(action));
        }
    }
}

#[cfg(test)]
mod tests;
