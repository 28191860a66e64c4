//! A minimal client or service, which sends zeros as fast as it may, or counts what it receives.

use super::http2::Http2;
use super::{Protocol, Sender};
use bytes::{Buf as _, BytesMut};
use core::net::SocketAddr;
use pico_core::host::{Action, Host, Input, Interest, Transport};
use pico_core::id::{ConnId, ConnIds, ConnMap, Side};
use pico_core::{Instant, Machine, Outbox};
use std::collections::VecDeque;

/// What one end sends.
#[derive(Clone, Debug)]
pub(super) struct Script {
    /// The bytes before the body. A service sends them when its client's first bytes arrive.
    head: Vec<u8>,
    body_bytes: u64,
    /// Whether the body must wait for the peer's first bytes.
    awaits_peer: bool,
    http2: Option<Http2>,
}

#[derive(Debug)]
pub(super) struct End {
    script: Script,
    conns: ConnMap<Connection>,
    /// The bytes that the sockets have accepted.
    pub(super) sent: u64,
    /// The bytes that have arrived. Only with HTTP/2, that excludes the head.
    pub(super) received: u64,
    actions: VecDeque<Action<()>>,
}

#[derive(Debug)]
struct Connection {
    /// The part of the script that has not been sent.
    script: Script,
    outbox: Outbox,
    interest: Interest,
}

impl Script {
    pub(super) fn for_client(protocol: Protocol, sender: Sender, bytes: u64) -> Self {
        let body_bytes = if sender == Sender::Client { bytes } else { 0 };
        let method = if body_bytes > 0 || protocol == Protocol::Grpc { "POST" } else { "GET" };
        let host = "host: endpoint-0.pico.test\r\n";
        let mut http2 = None;
        let head = match protocol {
            Protocol::Http1 if body_bytes == 0 => format!("GET / HTTP/1.1\r\n{host}\r\n").into(),
            Protocol::Http1 => {
                format!("POST / HTTP/1.1\r\n{host}content-length: {body_bytes}\r\n\r\n").into()
            }
            Protocol::Http2 | Protocol::Grpc => {
                http2 = Some(Http2::for_client());
                let length = body_bytes.to_string();
                let mut fields = vec![
                    (":method", method),
                    (":scheme", "http"),
                    (":authority", "endpoint-0.pico.test"),
                    (":path", "/"),
                ];
                if protocol == Protocol::Grpc {
                    fields.extend([GRPC, ("te", "trailers")]);
                } else if body_bytes > 0 {
                    fields.push(("content-length", &length));
                }
                Http2::request(&fields, body_bytes == 0)
            }
            Protocol::WebSocket => format!("GET / HTTP/1.1\r\n{host}{UPGRADE}\r\n").into(),
            Protocol::Tcp => b"CONNECT endpoint-0:1 HTTP/1.1\r\n\r\nhello".into(),
            Protocol::Forward => b"hello".into(),
        };
        Self { head, body_bytes, awaits_peer: protocol == Protocol::WebSocket, http2 }
    }

    /// A service that receives the body never responds, unless it must accept an upgrade.
    pub(super) fn for_service(protocol: Protocol, sender: Sender, bytes: u64) -> Self {
        let body_bytes = if sender == Sender::Service { bytes } else { 0 };
        let mut http2 = None;
        let head = match protocol {
            Protocol::Http1 | Protocol::Http2 if body_bytes > 0 => {
                format!("HTTP/1.1 200 OK\r\ncontent-length: {body_bytes}\r\n\r\n").into()
            }
            Protocol::Grpc => {
                http2 = Some(Http2::for_service(&[(":status", "200"), GRPC]));
                Http2::settings()
            }
            Protocol::WebSocket => format!("HTTP/1.1 101 Switching\r\n{UPGRADE}\r\n").into(),
            Protocol::Http1 | Protocol::Http2 | Protocol::Tcp | Protocol::Forward => Vec::new(),
        };
        Self { head, body_bytes, awaits_peer: true, http2 }
    }
}

impl End {
    /// Creates a client that connects to `address`, or a service if there is no address.
    pub(super) fn new(script: Script, address: Option<SocketAddr>) -> Self {
        let actions = VecDeque::new();
        let mut end = Self { script, conns: ConnMap::default(), sent: 0, received: 0, actions };
        if let Some(to) = address {
            let conn = ConnIds::new(Side::Dialed).issue();
            end.add_connection(conn);
            end.actions.push_back(Action::Dial { conn, to, wire: Transport::Plain });
        }
        end
    }

    fn add_connection(&mut self, conn: ConnId) {
        let script = self.script.clone();
        let connection =
            Connection { script, outbox: Outbox::new(), interest: Interest::default() };
        self.conns.insert(conn, connection);
    }

    fn on_received(&mut self, conn: ConnId, bytes: &[u8]) {
        let Some(Connection { script, outbox, .. }) = self.conns.get_mut(conn) else { return };
        outbox.put(&core::mem::take(&mut script.head));
        script.awaits_peer = false;
        let count = script.http2.as_mut().map_or(bytes.len(), |http2| http2.receive(bytes, outbox));
        self.received += count as u64;
    }

    /// Fills the outbox of a connection.
    fn send(&mut self, conn: ConnId) {
        let Some(Connection { script, outbox, interest }) = self.conns.get_mut(conn) else {
            return;
        };
        outbox.put(&core::mem::take(&mut script.head));
        while !script.awaits_peer && script.body_bytes > 0 && outbox.len() < QUEUED_BYTES {
            let mut count =
                usize::try_from(script.body_bytes).map_or(PIECE, |left| left.min(PIECE));
            if let Some(http2) = &mut script.http2 {
                count = http2.begin_data(count, outbox);
            }
            if count == 0 {
                break;
            }
            outbox.push(BytesMut::zeroed(count));
            script.body_bytes -= count as u64;
        }
        interest.update(conn, Some(outbox), READ_CAPACITY, &mut self.actions);
    }
}

impl Machine for End {
    type Input = Input<()>;
    type Action = Action<()>;

    fn handle(&mut self, _: Instant, input: Input<()>) {
        match input {
            Input::Accepted { conn, .. } => self.add_connection(conn),
            Input::Connected { conn, .. } => self.send(conn),
            Input::Received { conn, bytes } => {
                self.on_received(conn, &bytes);
                self.send(conn);
            }
            Input::Sent { conn, count } => {
                if let Some(connection) = self.conns.get_mut(conn) {
                    connection.outbox.advance(count);
                }
                self.sent += count as u64;
                self.send(conn);
            }
            Input::Lost { conn, .. } | Input::Unreachable { conn, .. } => {
                self.conns.remove(conn);
            }
            Input::Negotiated { .. }
            | Input::Eof { .. }
            | Input::Truncated { .. }
            | Input::Expiring { .. }
            | Input::Unlistened(_)
            | Input::Resolved { .. }
            | Input::Datagram { .. }
            | Input::Wall(_)
            | Input::Letter(()) => {}
        }
    }

    fn tick(&mut self, _: Instant) {}

    fn poll(&mut self) -> Option<Action<()>> {
        self.actions.pop_front()
    }

    fn deadline(&self) -> Option<Instant> {
        None
    }
}

impl Host for End {
    type Letter = ();

    fn outbox(&self, conn: ConnId) -> Option<&Outbox> {
        self.conns.get(conn).map(|connection| &connection.outbox)
    }

    fn read_capacity(&self, _: ConnId) -> usize {
        READ_CAPACITY
    }
}

const GRPC: (&str, &str) = ("content-type", "application/grpc");
const UPGRADE: &str = "connection: upgrade\r\nupgrade: websocket\r\n";
/// The number of bytes that the sender keeps in its outbox.
const QUEUED_BYTES: usize = 1024 * 1024;
const PIECE: usize = 64 * 1024;
const READ_CAPACITY: usize = 64 * 1024;
