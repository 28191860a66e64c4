//! Tests the preface stage with a header like that of the PROXY protocol and a peek like that of
//! SNI routing.
#![allow(clippy::unwrap_used, reason = "what a test does not expect fails it")]

use crate::wire::kit::Authority;
use bytes::{Buf as _, BytesMut};
use pico_core::host::{ConnectionInfo, Fault, Input, Notice, Port};
use pico_core::id::{ConnId, ConnIds, Side};
use pico_core::log_event::HandshakeError;
use pico_core::{Instant, Outbox};
use pico_io::transport::stream::preface::{ConnectionMetadata, Preface, Rejection, Verdict};
use pico_io::transport::stream::{
    Channel, Event, PendingHandshakes, Session as _, Socket, Stop, Tls, Transport, TransportFactory,
};
use pico_io::transport::tls::{Files, TlsPort};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::server::Acceptor;
use rustls::{ClientConfig, ServerConfig};
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

const BALANCER: &str = "10.0.0.1:1000";
const CLIENT: &str = "192.0.2.7:2000";
const HEADER: &[u8] = b"192.0.2.7:2000\n";
const INVALID: Rejection = Rejection { port: "proxy", reason: "invalid", hint: "" };

/// Consumes a line with the client's address, if the peer is the load balancer.
#[derive(Debug)]
struct Header;

impl Preface for Header {
    fn limit(&self) -> usize {
        32
    }

    fn inspect(&self, bytes: &[u8], facts: &mut ConnectionMetadata) -> Verdict {
        if facts.peer != address(BALANCER) {
            return Verdict::Continue(0);
        }
        let Some(end) = bytes.iter().position(|byte| *byte == b'\n') else {
            return Verdict::NeedBytes(0);
        };
        let Ok(peer) = String::from_utf8_lossy(&bytes[..end]).parse() else {
            return Verdict::Reject(INVALID);
        };
        facts.peer = peer;
        Verdict::Continue(end + 1)
    }
}

/// Peeks at the `ClientHello`, and selects plain TCP for the name `raw.test`.
#[derive(Debug)]
struct ServerName;

impl Preface for ServerName {
    fn limit(&self) -> usize {
        4096
    }

    fn inspect(&self, mut bytes: &[u8], facts: &mut ConnectionMetadata) -> Verdict {
        let [_, _, _, high, low, ..] = *bytes else { return Verdict::NeedBytes(5) };
        let record = 5 + usize::from(u16::from_be_bytes([high, low]));
        if bytes.len() < record {
            return Verdict::NeedBytes(record);
        }
        let mut acceptor = Acceptor::default();
        acceptor.read_tls(&mut bytes).unwrap();
        let Ok(Some(hello)) = acceptor.accept() else { return Verdict::Reject(INVALID) };
        facts.info.server_name = hello.client_hello().server_name().map(Into::into);
        match facts.info.server_name.as_deref() {
            Some("raw.test") => Verdict::SelectTransport(0, Transport::Plain),
            _ => Verdict::Continue(0),
        }
    }
}

/// A mock socket that returns each piece in one read. An empty piece is a FIN.
#[derive(Default)]
struct Pieces {
    arrived: VecDeque<BytesMut>,
    written: BytesMut,
}

impl Socket for Pieces {
    fn read(&mut self) -> Result<BytesMut, Stop> {
        self.arrived.pop_front().ok_or(Stop::Pending)
    }

    fn write(&mut self, outbox: &Outbox) -> Result<usize, Stop> {
        self.written.extend(outbox.pieces().flatten());
        Ok(outbox.len())
    }

    fn finish(&mut self) {}
}

/// An accepted connection, and what its state machine has received.
struct Accepted {
    channel: Channel,
    socket: Pieces,
    peer: Option<SocketAddr>,
    info: Option<ConnectionInfo>,
    data: Vec<u8>,
}

impl Accepted {
    fn new(channel: Channel) -> Self {
        Self { channel, socket: Pieces::default(), peer: None, info: None, data: Vec::new() }
    }

    fn from(peer: &str, mut transports: TransportFactory) -> Self {
        Self::new(transports.accept(Port::Proxy, address(peer)))
    }

    /// Delivers the pieces one at a time, and reads after each until the channel stops.
    fn receive<'a>(&mut self, pieces: impl IntoIterator<Item = &'a [u8]>) -> Stop {
        let mut stop = self.read();
        for piece in pieces {
            if stop == Stop::Pending {
                self.socket.arrived.push_back(piece.into());
                stop = self.read();
            }
        }
        stop
    }

    fn read(&mut self) -> Stop {
        loop {
            let event = match self.channel.read(&mut self.socket, 1) {
                Ok(event) => event,
                Err(stop) => return stop,
            };
            if let Some(Notice::Accepting { info, .. }) = self.channel.take_notice(conn()) {
                assert_eq!(event, Event::Open);
                self.info = Some(*info);
            }
            let input = self.channel.input::<()>(conn(), event);
            if let Input::Accepted { peer, .. } = input {
                assert_eq!(self.peer.replace(peer), None);
            } else if let Input::Received { bytes, .. } = input {
                assert!(self.peer.is_some() && !bytes.is_empty());
                self.data.extend(bytes);
            }
        }
    }

    /// Completes the client's handshake, whose first flight has been delivered, and sends `data`.
    fn complete(&mut self, mut client: Tls, data: &[u8]) {
        client.received(self.socket.written.split());
        while client.poll().unwrap().is_some() {}
        let mut records = take(&mut client);
        let mut outbox = Outbox::new();
        outbox.put(data);
        let sealed = client.seal(&outbox);
        outbox.advance(sealed);
        records.extend(take(&mut client));
        assert_eq!(self.receive([&records[..]]), Stop::Pending);
    }
}

static CONFIGS: LazyLock<(Arc<ServerConfig>, Arc<ClientConfig>)> = LazyLock::new(|| {
    let (ca, provider) = (Authority::new("test"), Arc::new(default_provider()));
    let pair = ca.issue(&["pico.test"]);
    let server = ServerConfig::builder_with_provider(Arc::clone(&provider));
    let server = server.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let client = ClientConfig::builder_with_provider(provider);
    let client = client.with_safe_default_protocol_versions().unwrap();
    let client = client.with_root_certificates(ca.roots()).with_no_client_auth();
    (server.with_single_cert(pair.chain(), pair.key()).unwrap().into(), client.into())
});

fn address(text: &str) -> SocketAddr {
    text.parse().unwrap()
}

fn conn() -> ConnId {
    ConnIds::new(Side::Accepted).issue()
}

fn with_header() -> TransportFactory {
    TransportFactory::plain().with_preface(Port::Proxy, Arc::new(Header), 100)
}

/// Returns a port that reads a header, then peeks at the server name, and then starts TLS.
fn with_header_and_tls() -> TransportFactory {
    let tls = vec![TlsPort::ready(Port::Proxy, Arc::clone(&CONFIGS.0))];
    with_header().with_preface(Port::Proxy, Arc::new(ServerName), 100).with_tls(tls, 100)
}

/// Returns a TLS client and its `ClientHello`.
fn dial(name: &'static str) -> (Tls, Vec<u8>) {
    let mut client = Tls::dial(Arc::clone(&CONFIGS.1), name.try_into().unwrap()).unwrap();
    let hello = take(&mut client);
    (client, hello)
}

fn take(client: &mut Tls) -> Vec<u8> {
    let bytes: Vec<u8> = client.outbox().pieces().flatten().copied().collect();
    client.sent(bytes.len());
    bytes
}

/// Returns every way to cut `bytes` in two, and into pieces of equal size.
fn splits(bytes: &[u8]) -> impl Iterator<Item = Vec<&[u8]>> {
    let halves = (1..bytes.len()).map(|at| vec![&bytes[..at], &bytes[at..]]);
    halves.chain((1..=bytes.len()).map(|size| bytes.chunks(size).collect()))
}

#[test]
fn address_preface_is_consumed_and_replaces_the_peer_address() {
    // The data looks like a second header, which must not be consumed.
    let data = b"192.0.2.8:1\nand more data than the limit of the preface";
    for pieces in splits(&[HEADER, data].concat()) {
        let mut one = Accepted::from(BALANCER, with_header());
        assert_eq!(one.receive(pieces), Stop::Pending);
        assert_eq!((one.peer, &one.data[..]), (Some(address(CLIENT)), &data[..]));
        assert_eq!(one.info.unwrap().proxy, Some(address(BALANCER)));
    }
}

#[test]
fn connection_that_needs_no_preface_is_accepted_immediately() {
    let mut one = Accepted::from("10.0.0.2:1", with_header());
    one.read();
    assert_eq!((one.peer, &one.info), (Some(address("10.0.0.2:1")), &None));
    one.receive([HEADER]);
    assert_eq!(one.data, HEADER);
    assert!(with_header().accept(Port::Admin, address(BALANCER)).is_known());
}

#[test]
fn peeking_at_the_client_hello_passes_the_bytes_on_unchanged() {
    let hello = [&dial("raw.test").1[..], b"more"].concat();
    for pieces in splits(&[HEADER, &hello].concat()) {
        let mut one = Accepted::from(BALANCER, with_header_and_tls());
        assert_eq!(one.receive(pieces), Stop::Pending);
        assert_eq!((one.peer, &one.data), (Some(address(CLIENT)), &hello));
        assert_eq!(one.info.unwrap().server_name.unwrap(), "raw.test");
        assert!(one.socket.written.is_empty());
    }
}

#[test]
fn tls_handshake_succeeds_after_an_address_preface_and_sni_peek() {
    for size in (1..=HEADER.len() + 6).chain([100, usize::MAX]) {
        let (client, hello) = dial("pico.test");
        let mut one = Accepted::from(BALANCER, with_header_and_tls());
        assert_eq!(one.receive([HEADER, &hello].concat().chunks(size)), Stop::Pending);
        assert_eq!((one.peer, one.channel.take_notice(conn())), (None, None));
        one.complete(client, b"request");
        assert_eq!((one.peer, &one.data[..]), (Some(address(CLIENT)), &b"request"[..]));
        assert_eq!(one.info.unwrap().server_name.unwrap(), "pico.test");
    }
}

#[test]
fn invalid_oversized_and_truncated_prefaces_never_reach_the_state_machine() {
    let too_long = format!("192.0.2.7:{:0>22}\n", 1);
    let large_record = [HEADER, b"\x16\x03\x01\x10\x00"].concat();
    let mut all: Vec<Vec<&[u8]>> = vec![vec![b""], vec![b"192.0", b""], vec![HEADER, b""]];
    all.extend([b"GET /\n", too_long.as_bytes(), &large_record].into_iter().flat_map(splits));
    for pieces in all {
        let mut one = Accepted::from(BALANCER, with_header_and_tls());
        assert_eq!(one.receive(pieces.clone()), Stop::Broken(Fault::Reset), "{pieces:?}");
        assert!(one.peer.is_none() && one.channel.lost::<()>(conn(), Fault::Reset).is_none());
    }
    let mut longest = Accepted::from(BALANCER, with_header());
    longest.receive([too_long.replacen("00", "0", 1).as_bytes()]);
    assert_eq!(longest.peer, Some(address("192.0.2.7:1")));
}

#[test]
fn pending_preface_shares_the_handshake_timeout_and_limit() {
    let (mut transports, mut handshakes) = (with_header(), PendingHandshakes::default());
    let mut channel = transports.accept(Port::Proxy, address(BALANCER));
    handshakes.track(Instant::ZERO, conn(), &channel);
    let due = Instant::ZERO + Duration::from_secs(10);
    assert_eq!((handshakes.count(Port::Proxy), handshakes.deadline()), (1, Some(due)));
    assert_eq!(handshakes.pop_expired(due), Some(conn()));
    assert!(handshakes.report_failure(due, &mut channel, Some(HandshakeError::Late)).is_none());
    assert!(!transports.is_full(49, 49) && transports.is_full(50, 50));
}

#[test]
fn port_with_optional_tls_accepts_both_plain_http_and_tls() {
    let pair = Authority::new("unused").issue(&["pico.test"]);
    let file = Path::new(env!("CARGO_TARGET_TMPDIR")).join("optional-tls.pem");
    std::fs::write(&file, format!("{}{}", pair.cert, pair.key)).unwrap();
    let files = Files { cert: vec![file], accept_plain: true, ..Files::default() };
    let port = TlsPort::open("proxy", Port::Proxy, &files).unwrap().unwrap();
    // The client trusts only this configuration's certificate.
    port.renew(Arc::clone(&CONFIGS.0));
    let accept =
        || Accepted::from(CLIENT, TransportFactory::plain().with_tls(vec![Arc::clone(&port)], 100));
    for request in [&b"GET / HTTP/1.1\r\n"[..], b"\r\nGET /"] {
        for pieces in splits(request) {
            let mut one = accept();
            one.receive(pieces);
            assert_eq!((&one.data[..], one.info), (request, None));
        }
    }
    let ((client, hello), mut one) = (dial("pico.test"), accept());
    one.receive(hello.chunks(1));
    one.complete(client, b"request");
    assert_eq!(one.data, b"request");
}
