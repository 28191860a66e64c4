//! Streaming HTTP exchanges with a known address, on a thread of their own.

use super::machine;
use crate::driver::process::MachineThread;
use crate::sys::platform::Platform;
use crate::transport::wire::{DialProfile, Wires};
use bytes::BytesMut;
use pico_core::head::{Fields, RequestHead, ResponseHead};
use pico_core::host::{Action, App, Fault, Input, Io, Wire};
use pico_core::http1::client as http1;
use pico_core::id::ConnId;
use pico_core::{Limits, Reason};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

/// Handle to an HTTP client that runs on its own thread. Dropping the handle stops the client.
pub(crate) struct Handle {
    client: MachineThread<Command>,
    events: Receiver<(u64, Event)>,
    count: u64,
}

/// A part of a response, or the failure of a request.
#[derive(Debug)]
pub(crate) enum Event {
    /// The response status and headers.
    Response(ResponseHead),
    /// A chunk of the response body.
    Data(BytesMut),
    /// The response trailers.
    Trailers(Fields),
    /// The response is complete.
    End,
    /// The request failed after the TCP connection was established, with the I/O error if any.
    Failed(Reason, Option<Fault>),
    /// No TCP connection was established, so nothing was sent.
    Unreachable(Fault),
}

/// A command for the client thread. The `u64` is the ID of the exchange (request and response).
enum Command {
    /// Sends a request, with an optional body, on a new connection.
    Send(u64, SocketAddr, RequestHead, Option<BytesMut>),
    /// Sends raw bytes on an upgraded connection, followed by a FIN if the flag is set.
    Raw(u64, BytesMut, bool),
    Stop,
}

impl Handle {
    /// Starts the client thread. Connections use plain TCP unless `profile` is given.
    pub(crate) fn start<P: Platform>(
        profile: Option<DialProfile>,
        connect_timeout: Duration,
    ) -> io::Result<Self> {
        let (sender, events) = channel();
        let wire = if profile.is_some() { Wire::Profile(0) } else { Wire::Plain };
        let wires = Wires::plain().dialling(profile.into_iter().collect());
        let limits = Arc::new(Limits { dial_timeout: connect_timeout, ..Limits::default() });
        let client = Client { io: Io::default(), events: sender, limits, wire };
        let client = MachineThread::start::<P, _>("pico-client", Vec::new(), wires, |_| client)?;
        Ok(Self { client, events, count: 0 })
    }

    /// Sends a request and returns its exchange ID. A request with an `Upgrade` header asks for a
    /// protocol upgrade, and a gRPC request uses HTTP/2.
    pub(crate) fn send(&mut self, to: SocketAddr, head: RequestHead, body: Option<&[u8]>) -> u64 {
        self.count += 1;
        self.client.send(Command::Send(self.count, to, head, body.map(BytesMut::from)));
        self.count
    }

    /// Sends raw bytes on an upgraded connection, followed by a FIN if `end` is set.
    pub(crate) fn raw(&self, exchange: u64, bytes: &[u8], end: bool) {
        self.client.send(Command::Raw(exchange, BytesMut::from(bytes), end));
    }

    /// Waits for the next event and returns it with its exchange ID, or `None` on timeout.
    pub(crate) fn recv_timeout(&self, timeout: Duration) -> Option<(u64, Event)> {
        self.events.recv_timeout(timeout).ok()
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.client.send(Command::Stop);
    }
}

/// The client's state machine, which opens one connection per exchange.
struct Client {
    io: Io<Self>,
    events: Sender<(u64, Event)>,
    limits: Arc<Limits>,
    wire: Wire,
}

impl Client {
    fn report(&mut self, exchange: u64, event: Event) {
        // The receiver may have been dropped, which is not an error.
        let _ = self.events.send((exchange, event));
    }

    fn end(&mut self, exchange: u64, end: bool) {
        if end {
            self.report(exchange, Event::End);
        }
    }
}

impl App for Client {
    type Machine = machine::Client;
    /// The ID of the exchange that the connection carries.
    type Own = u64;
    /// Each connection has a timer for connecting.
    type Key = ConnId;
    type Letter = Command;

    fn io(&self) -> &Io<Self> {
        &self.io
    }

    fn io_mut(&mut self) -> &mut Io<Self> {
        &mut self.io
    }

    fn react(&mut self, input: Input<Command>) {
        if let Input::Letter(Command::Send(exchange, to, head, body)) = input {
            let kind = head.fields.get("content-type").unwrap_or_default();
            let (http2, tls) = (kind.starts_with(b"application/grpc"), self.wire != Wire::Plain);
            let (now, limits) = (self.io.clock.now(), Arc::clone(&self.limits));
            let http = machine::Client::new(now, limits, http2, tls);
            let stream = http.next_stream().unwrap_or_default();
            let conn = self.io.reserve(http, exchange);
            self.io.actions.push_back(Action::Dial { conn, to, wire: self.wire });
            self.io.timers.set(conn, now + self.limits.dial_timeout);
            let upgrade = head.fields.get("upgrade").is_some();
            let end = body.is_none() && !upgrade;
            // The request is buffered until the connection is established.
            let mut say = |input| self.io.say(conn, machine::Input(stream, input));
            say(http1::Input::Request { head, end, upgrade });
            say(http1::Input::Credit(self.limits.window_bytes));
            if let Some(bytes) = body {
                say(http1::Input::Data { bytes, end: true });
            }
        } else if let Input::Letter(Command::Raw(exchange, bytes, end)) = input {
            let of = self.io.conns.iter().find(|(_, held)| held.own == exchange);
            if let Some(conn) = of.map(|(conn, _)| conn) {
                self.io.say(conn, machine::Input(0, http1::Input::Data { bytes, end }));
                self.run(conn);
            }
        } else if let Input::Letter(Command::Stop) = input {
            self.io.actions.push_back(Action::Done);
        } else if let Input::Unreachable { conn, fault } = input
            && let Some(held) = self.io.forget(conn)
        {
            self.report(held.own, Event::Unreachable(fault));
        }
    }

    fn fire(&mut self, conn: ConnId) {
        if self.io.conns.get(conn).is_some_and(|held| !held.is_open())
            && let Some(held) = self.close(conn)
        {
            self.report(held.own, Event::Unreachable(Fault::TimedOut));
        }
    }

    fn act(&mut self, id: ConnId, machine::Action(stream, action): machine::Action) {
        let Some(held) = self.io.conns.get(id) else { return };
        let (exchange, fault) = (held.own, held.fault);
        match action {
            http1::Action::Response { head, end } => {
                self.report(exchange, Event::Response(head));
                self.end(exchange, end);
            }
            http1::Action::Data { bytes, end } => {
                self.io.say(id, machine::Input(stream, http1::Input::Credit(bytes.len())));
                self.report(exchange, Event::Data(bytes));
                self.end(exchange, end);
            }
            http1::Action::Trailers(fields) => {
                self.report(exchange, Event::Trailers(fields));
                self.end(exchange, true);
            }
            http1::Action::Failed { reason, .. } => {
                self.report(exchange, Event::Failed(reason, fault));
            }
            http1::Action::Idle | http1::Action::Closed(_) => {
                self.close(id);
            }
            http1::Action::Finish | http1::Action::Taken(_) => {}
        }
    }
}
