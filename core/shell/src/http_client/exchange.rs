//! Streaming HTTP exchanges with a known address, on a thread of their own.

use super::{Error, machine};
use crate::driver::process::MachineThread;
use crate::sys::platform::Platform;
use crate::transport::wire::{DialProfile, Wires};
use bytes::BytesMut;
use pico_core::Limits;
use pico_core::head::{Fields, RequestHead, ResponseHead};
use pico_core::host::{Action, App, Fault, Input, Io, Wire};
use pico_core::http1::client as http1;
use pico_core::id::ConnId;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

/// Handle to an HTTP client that runs on its own thread. Dropping the handle stops the client.
pub(crate) struct Handle {
    client: MachineThread<Command>,
    count: u64,
}

/// One request, and the part of its response that has been received so far.
pub(crate) struct Exchange {
    pub(crate) id: u64,
    /// The latest head. The final response replaces any interim responses.
    pub(crate) head: Option<ResponseHead>,
    pub(crate) body: Vec<u8>,
    pub(crate) trailers: Fields,
    pub(crate) is_complete: bool,
    events: Receiver<Event>,
}

/// A part of a response, or the failure of a request.
type Event = Result<http1::Action, Error>;

/// A command for the client thread. The `u64` is the ID of the exchange.
enum Command {
    /// Sends a request, with an optional body, on a new connection.
    Send(u64, SocketAddr, RequestHead, Option<BytesMut>, Sender<Event>),
    /// Sends raw bytes on an upgraded connection, followed by a FIN if the flag is set.
    Raw(u64, BytesMut, bool),
    Stop,
}

impl Handle {
    /// Starts the client thread. Connections use plain TCP unless `profile` is given.
    /// `connect_timeout` includes any proxy and TLS handshakes.
    pub(crate) fn start<P: Platform>(
        profile: Option<DialProfile>,
        connect_timeout: Duration,
    ) -> io::Result<Self> {
        let wire = if profile.is_some() { Wire::Profile(0) } else { Wire::Plain };
        let wires = Wires::plain().dialling(profile.into_iter().collect());
        let limits = Arc::new(Limits { dial_timeout: connect_timeout, ..Limits::default() });
        let client = Client { io: Io::default(), limits, wire };
        let client = MachineThread::start::<P, _>("pico-client", Vec::new(), wires, |_| client)?;
        Ok(Self { client, count: 0 })
    }

    /// Sends a request. A request with an `Upgrade` header asks for a protocol upgrade, and a gRPC
    /// request uses HTTP/2.
    pub(crate) fn send(
        &mut self,
        to: SocketAddr,
        head: RequestHead,
        body: Option<&[u8]>,
    ) -> Exchange {
        self.count += 1;
        let (id, (sender, events)) = (self.count, channel());
        self.client.send(Command::Send(id, to, head, body.map(BytesMut::from), sender));
        let (body, trailers) = (Vec::new(), Fields::new());
        Exchange { id, head: None, body, trailers, is_complete: false, events }
    }

    /// Sends raw bytes on an upgraded connection, followed by a FIN if `end` is set.
    pub(crate) fn raw(&self, exchange: &Exchange, bytes: &[u8], end: bool) {
        self.client.send(Command::Raw(exchange.id, BytesMut::from(bytes), end));
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.client.send(Command::Stop);
    }
}

impl Exchange {
    /// Waits up to `timeout` for the next part of the response.
    pub(crate) fn receive(&mut self, timeout: Duration) -> Result<(), Error> {
        let action = self.events.recv_timeout(timeout).map_err(|_| Error::TimedOut)??;
        if let http1::Action::Response { head, end } = action {
            (self.head, self.is_complete) = (Some(head), end);
        } else if let http1::Action::Data { bytes, end } = action {
            self.body.extend_from_slice(&bytes);
            self.is_complete = end;
        } else if let http1::Action::Trailers(fields) = action {
            (self.trailers, self.is_complete) = (fields, true);
        }
        Ok(())
    }
}

/// The client's state machine, which opens one connection per exchange.
struct Client {
    io: Io<Self>,
    limits: Arc<Limits>,
    wire: Wire,
}

impl App for Client {
    type Machine = machine::Client;
    /// The ID of the exchange that the connection carries, and the channel for its events. Sending
    /// fails if the exchange has been dropped, which is not an error.
    type Own = (u64, Sender<Event>);
    /// A connection has a timer until it is established, including any handshakes.
    type Key = ConnId;
    type Letter = Command;

    fn io(&self) -> &Io<Self> {
        &self.io
    }

    fn io_mut(&mut self) -> &mut Io<Self> {
        &mut self.io
    }

    fn react(&mut self, input: Input<Command>) {
        if let Input::Letter(Command::Send(exchange, to, head, body, events)) = input {
            let kind = head.fields.get("content-type").unwrap_or_default();
            let (http2, tls) = (kind.starts_with(b"application/grpc"), self.wire != Wire::Plain);
            let (now, limits) = (self.io.clock.now(), Arc::clone(&self.limits));
            let http = machine::Client::new(now, limits, http2, tls);
            let stream = http.next_stream().unwrap_or_default();
            let conn = self.io.reserve(http, (exchange, events));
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
            let of = self.io.conns.iter().find(|(_, held)| held.own.0 == exchange);
            if let Some(conn) = of.map(|(conn, _)| conn) {
                self.io.say(conn, machine::Input(0, http1::Input::Data { bytes, end }));
                self.run(conn);
            }
        } else if let Input::Letter(Command::Stop) = input {
            self.io.actions.push_back(Action::Done);
        } else if let Input::Negotiated { conn, .. } = input {
            self.io.timers.clear(conn);
        } else if let (Input::Connected { conn, .. }, Wire::Plain) = (&input, self.wire) {
            self.io.timers.clear(*conn);
        } else if let Input::Unreachable { conn, fault } = input
            && let Some(held) = self.io.forget(conn)
        {
            _ = held.own.1.send(Err(Error::Connect(fault)));
        }
    }

    fn fire(&mut self, conn: ConnId) {
        if let Some(held) = self.close(conn) {
            _ = held.own.1.send(Err(Error::Connect(Fault::TimedOut)));
        }
    }

    fn act(&mut self, conn: ConnId, machine::Action(stream, action): machine::Action) {
        if let http1::Action::Data { bytes, .. } = &action {
            self.io.say(conn, machine::Input(stream, http1::Input::Credit(bytes.len())));
        }
        let Some(held) = self.io.conns.get(conn) else { return };
        if let http1::Action::Failed { reason, .. } = action {
            let is_connecting = self.io.timers.get(conn).is_some();
            _ = held.own.1.send(Err(match held.fault {
                fault if is_connecting => Error::Connect(fault.unwrap_or(Fault::Reset)),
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
mod tests {
    use super::*;
    use pico_core::note::TlsError;
    use pico_core::{Instant, Machine as _};

    /// Returns the error of a request whose TLS connection breaks with `fault`, or else is silent.
    fn error(negotiated: bool, fault: Option<Fault>) -> Option<Error> {
        let (now, peer) = (Instant::ZERO, SocketAddr::from(([127, 0, 0, 1], 1)));
        let mut client =
            Client { io: Io::default(), limits: Arc::default(), wire: Wire::Profile(0) };
        let (sender, events) = channel();
        let head = RequestHead::new(http::Method::POST, b"/", Fields::new());
        client.handle(now, Input::Letter(Command::Send(1, peer, head, None, sender)));
        let Some(Action::Dial { conn, .. }) = client.poll() else { panic!("expected a dial") };
        client.handle(now, Input::Connected { conn, peer });
        if negotiated {
            client.handle(now, Input::Negotiated { conn, certificate: None });
        }
        match fault {
            Some(fault) => client.handle(now, Input::Lost { conn, fault }),
            None => client.tick(now + client.limits.dial_timeout),
        }
        events.try_iter().find_map(Result::err)
    }

    #[test]
    fn only_a_failed_or_stalled_handshake_counts_as_a_failure_to_connect() {
        let broken = Some(Fault::Tls(TlsError::Broken));
        assert!(matches!(error(false, None), Some(Error::Connect(Fault::TimedOut))));
        assert!(matches!(error(false, Some(Fault::Reset)), Some(Error::Connect(Fault::Reset))));
        assert!(matches!(error(false, broken), Some(Error::Connect(Fault::Tls(_)))));
        assert!(error(true, None).is_none());
        assert!(matches!(error(true, broken), Some(Error::Transport(_))));
    }
}
