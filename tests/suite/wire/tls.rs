//! Tests both ends of the TLS transport (`spec/tls.md`).
#![allow(clippy::unwrap_used, reason = "what a test does not expect fails it")]

use crate::wire::key_exhaustion::provider;
use crate::wire::kit::{Authority, Pair};
use bytes::{Buf as _, BytesMut};
use pico_core::Outbox;
use pico_core::host::Port;
use pico_core::log_event::{HandshakeError, TlsError};
use pico_io::transport::stream::{
    Channel, Event, Origin, Session as _, Socket, Stop, Tls, Transport,
};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::server::WebPkiClientVerifier;
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, ServerConfig, SupportedProtocolVersion};
use std::sync::{Arc, LazyLock};

static CA: LazyLock<Authority> = LazyLock::new(|| Authority::new("everybody's"));
static HOST: LazyLock<Pair> = LazyLock::new(|| CA.issue(&["pico.test"]));
const VERSIONS: [&SupportedProtocolVersion; 2] = [&TLS12, &TLS13];

fn server() -> ServerConfig {
    let provider = Arc::new(default_provider());
    let builder = ServerConfig::builder_with_provider(provider).with_protocol_versions(&VERSIONS);
    let builder = builder.unwrap().with_no_client_auth();
    let mut config = builder.with_single_cert(HOST.chain(), HOST.key()).unwrap();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    config
}

fn client(version: &'static SupportedProtocolVersion, trusted: &Authority) -> ClientConfig {
    let provider = Arc::new(default_provider());
    let builder = ClientConfig::builder_with_provider(provider).with_protocol_versions(&[version]);
    builder.unwrap().with_root_certificates(trusted.roots()).with_no_client_auth()
}

/// Returns the client and server ends of a connection before the handshake.
fn ends(client: ClientConfig, server: ServerConfig) -> (Tls, Tls) {
    let name = "pico.test".try_into().unwrap();
    (Tls::dial(client.into(), name).unwrap(), Tls::accept(server.into()).unwrap())
}

/// Returns the client and server ends of a connection after the handshake.
fn pair(version: &'static SupportedProtocolVersion) -> (Tls, Tls) {
    let (mut one, mut two) = ends(client(version, &CA), server());
    assert_eq!(talk(&mut one, &mut two), (opened(), opened()));
    assert!(one.is_open() && two.is_open());
    (one, two)
}

fn opened() -> Vec<Event> {
    vec![Event::Open, Event::Negotiated(None)]
}

fn outbox(bytes: &[u8]) -> Outbox {
    let mut outbox = Outbox::new();
    outbox.put(bytes);
    outbox
}

/// Removes and returns all bytes that are waiting to be written to the socket.
fn drain(tls: &mut Tls) -> BytesMut {
    let all: Vec<u8> = tls.outbox().pieces().flatten().copied().collect();
    tls.sent(all.len());
    BytesMut::from(&all[..])
}

fn pass(from: &mut Tls, to: &mut Tls) -> bool {
    let bytes = drain(from);
    let any = !bytes.is_empty();
    if any {
        to.received(bytes);
    }
    any
}

fn heard(tls: &mut Tls) -> Vec<Event> {
    std::iter::from_fn(|| tls.poll().unwrap()).collect()
}

/// Exchanges bytes until neither end has any to send, and returns the events of each end.
fn talk(one: &mut Tls, two: &mut Tls) -> (Vec<Event>, Vec<Event>) {
    let mut all = (heard(one), heard(two));
    while pass(one, two) | pass(two, one) {
        all.0.extend(heard(one));
        all.1.extend(heard(two));
    }
    all
}

/// Exchanges bytes for ten rounds and returns the error of each end, if any.
fn fail(one: &mut Tls, two: &mut Tls) -> [Option<HandshakeError>; 2] {
    let mut ends = [None, None];
    for _ in 0..10 {
        pass(one, two);
        pass(two, one);
        for (tls, end) in [&mut *one, &mut *two].into_iter().zip(&mut ends) {
            let polled =
                std::iter::repeat_with(|| tls.poll()).find(|said| !matches!(said, Ok(Some(_))));
            *end = polled.unwrap().err();
        }
    }
    ends
}

fn bytes(bytes: &[u8]) -> Event {
    Event::Bytes(BytesMut::from(bytes))
}

#[test]
fn both_peers_can_send_after_the_handshake_in_every_tls_version() {
    for version in VERSIONS {
        let (mut one, mut two) = pair(version);
        assert_eq!((one.seal(&outbox(b"hello")), two.seal(&outbox(b"and you"))), (5, 7));
        assert_eq!(talk(&mut one, &mut two), (vec![bytes(b"and you")], vec![bytes(b"hello")]));
    }
}

#[test]
fn data_sent_with_the_finished_message_is_delivered_after_the_handshake() {
    let (mut one, mut two) = ends(client(&TLS13, &CA), server());
    pass(&mut one, &mut two);
    assert_eq!((heard(&mut two), two.is_open()), (vec![], false));
    assert_eq!(two.seal(&outbox(b"too early")), 0);
    pass(&mut two, &mut one);
    assert_eq!(heard(&mut one), opened());
    let finished = drain(&mut one);
    assert_eq!(one.seal(&outbox(b"GET /")), 5);
    two.received(finished);
    two.received(drain(&mut one));
    assert_eq!(heard(&mut two), [opened(), vec![bytes(b"GET /")]].concat());
}

#[test]
fn records_may_be_split_at_any_byte() {
    for version in VERSIONS {
        let (mut one, mut two) = ends(client(version, &CA), server());
        let (mut at_one, mut at_two) = (Vec::new(), Vec::new());
        let mut said = false;
        loop {
            let (there, back) = (drain(&mut one), drain(&mut two));
            for byte in &there {
                two.received(BytesMut::from(&[*byte][..]));
                at_two.extend(heard(&mut two));
            }
            for byte in &back {
                one.received(BytesMut::from(&[*byte][..]));
                at_one.extend(heard(&mut one));
            }
            if there.is_empty() && back.is_empty() {
                if std::mem::replace(&mut said, true) {
                    break;
                }
                assert_eq!((one.seal(&outbox(b"a")), two.seal(&outbox(b"b"))), (1, 1));
            }
        }
        assert_eq!(at_one, [opened(), vec![bytes(b"b")]].concat());
        assert_eq!(at_two, [opened(), vec![bytes(b"a")]].concat());
    }
}

#[test]
fn hundred_megabytes_transfer_intact_in_each_direction() {
    const SIZE: usize = 100_000_000;
    for version in VERSIONS {
        let (mut one, mut two) = pair(version);
        for round in 0..2 {
            let (from, to) = if round == 0 { (&mut one, &mut two) } else { (&mut two, &mut one) };
            let piece: Vec<u8> = (0..250_u8).cycle().take(1_000_000).collect();
            let (mut waits, mut given, mut got) = (Outbox::new(), 0, 0_usize);
            while got < SIZE {
                if waits.is_empty() && given < SIZE {
                    waits.put(&piece);
                    given += piece.len();
                }
                let taken = from.seal(&waits);
                assert!(taken <= 64 * 1024, "{taken}");
                assert_eq!(from.seal(&waits), 0, "pending ciphertext must be written first");
                waits.advance(taken);
                to.received(drain(from));
                while let Some(event) = to.poll().unwrap() {
                    let Event::Bytes(bytes) = event else { panic!("{event:?}") };
                    assert!(piece[got % 250..].starts_with(&bytes), "at {got}");
                    got += bytes.len();
                }
            }
            assert_eq!((got, waits.len()), (SIZE, 0));
        }
    }
}

#[test]
fn peer_still_receives_but_cannot_send_after_its_close_notify() {
    for version in VERSIONS {
        let (mut one, mut two) = pair(version);
        one.seal(&outbox(b"all"));
        one.finish();
        pass(&mut one, &mut two);
        assert_eq!(heard(&mut two), [bytes(b"all"), Event::End]);
        one.finish();
        assert_eq!(one.seal(&outbox(b"more")), 0, "data after close_notify must be refused");
        assert!(one.outbox().is_empty(), "close_notify must be sent only once");
        two.seal(&outbox(b"answer"));
        two.finish();
        pass(&mut two, &mut one);
        assert_eq!(heard(&mut one), [bytes(b"answer"), Event::End]);
    }
}

#[test]
fn disconnect_without_close_notify_is_not_a_tls_error() {
    let (_, mut two) = ends(client(&TLS13, &CA), server());
    assert_eq!(two.cut(), None);
    let (mut one, mut two) = pair(&TLS13);
    assert_eq!((one.cut(), two.cut()), (None, None));
}

#[test]
fn both_peers_report_an_unknown_certificate_issuer() {
    let other = Authority::new("nobody's");
    for version in VERSIONS {
        let (mut one, mut two) = ends(client(version, &other), server());
        let ends = fail(&mut one, &mut two);
        assert_eq!(
            ends,
            [TlsError::UnknownIssuer, TlsError::Refused(48)]
                .map(|why| Some(HandshakeError::Tls(why)))
        );
        assert!(!one.is_open() && !two.is_open());
        assert_eq!([one.cut(), two.cut()], ends, "the error must persist");
    }
}

#[test]
fn certificate_for_another_host_name_is_rejected() {
    let name = "other.test".try_into().unwrap();
    let mut one = Tls::dial(client(&TLS13, &CA).into(), name).unwrap();
    let mut two = Tls::accept(server().into()).unwrap();
    assert_eq!(fail(&mut one, &mut two)[0], Some(HandshakeError::Tls(TlsError::WrongName)));
}

#[test]
fn alpn_mismatch_is_reported_to_both_peers() {
    let mut config = client(&TLS13, &CA);
    config.alpn_protocols = vec![b"h2".to_vec()];
    let (mut one, mut two) = ends(config, server());
    let ends = fail(&mut one, &mut two);
    assert_eq!(
        ends,
        [TlsError::Refused(120), TlsError::Incompatible].map(|why| Some(HandshakeError::Tls(why)))
    );
}

#[test]
fn missing_client_certificate_is_reported_to_both_peers() {
    for version in VERSIONS {
        let provider = Arc::new(default_provider());
        let roots = Arc::new(CA.roots());
        let verifier = WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(&provider));
        let builder =
            ServerConfig::builder_with_provider(provider).with_protocol_versions(&VERSIONS);
        let builder = builder.unwrap().with_client_cert_verifier(verifier.build().unwrap());
        let config = builder.with_single_cert(HOST.chain(), HOST.key()).unwrap();
        let (mut one, mut two) = ends(client(version, &CA), config);
        let [told, why] = fail(&mut one, &mut two);
        assert_eq!(why, Some(HandshakeError::Tls(TlsError::NoCertificate)));
        assert!(matches!(told, Some(HandshakeError::Tls(TlsError::Refused(_)))), "{told:?}");
    }
}

#[test]
fn tampered_record_is_rejected_and_reported_to_both_peers() {
    for version in VERSIONS {
        let (mut one, mut two) = pair(version);
        one.seal(&outbox(b"pay 100"));
        let mut sent = drain(&mut one);
        *sent.last_mut().unwrap() ^= 1;
        two.received(sent);
        assert_eq!(two.poll(), Err(HandshakeError::Tls(TlsError::Broken)));
        assert_eq!(
            two.poll(),
            Err(HandshakeError::Tls(TlsError::Broken)),
            "the error must persist"
        );
        assert_eq!(two.seal(&outbox(b"more")), 0);
        pass(&mut two, &mut one);
        assert_eq!(one.poll(), Err(HandshakeError::Tls(TlsError::Refused(20))));
    }
}

#[test]
fn events_before_a_corrupt_record_are_delivered_before_the_error() {
    let (mut one, mut two) = ends(client(&TLS13, &CA), server());
    pass(&mut one, &mut two);
    heard(&mut two);
    pass(&mut two, &mut one);
    heard(&mut one);
    let mut sent = drain(&mut one);
    one.seal(&outbox(b"pay 100"));
    sent.unsplit(drain(&mut one));
    *sent.last_mut().unwrap() ^= 1;
    two.received(sent);
    let told = std::iter::repeat_with(|| two.poll()).take(4).collect::<Vec<_>>();
    let broken = Err(HandshakeError::Tls(TlsError::Broken));
    assert_eq!(
        told,
        [Ok(Some(Event::Open)), Ok(Some(Event::Negotiated(None))), broken.clone(), broken]
    );
}

#[test]
fn no_alert_is_sent_after_close_notify() {
    for version in VERSIONS {
        let (mut one, mut two) = pair(version);
        two.finish();
        pass(&mut two, &mut one);
        one.seal(&outbox(b"pay 100"));
        let mut sent = drain(&mut one);
        *sent.last_mut().unwrap() ^= 1;
        two.received(sent);
        assert_eq!(two.poll(), Err(HandshakeError::Tls(TlsError::Broken)));
        assert!(two.outbox().is_empty());
    }
}

#[test]
fn stream_cut_by_key_exhaustion_does_not_look_complete() {
    let builder = ServerConfig::builder_with_provider(provider(5));
    let builder = builder.with_protocol_versions(&[&TLS12]).unwrap().with_no_client_auth();
    let config = builder.with_single_cert(HOST.chain(), HOST.key()).unwrap();
    let (mut one, mut two) = ends(client(&TLS12, &CA), config);
    talk(&mut one, &mut two);
    let mut told = Vec::new();
    while two.seal(&outbox(b"more")) > 0 {
        pass(&mut two, &mut one);
        told.extend(heard(&mut one));
    }
    pass(&mut two, &mut one);
    told.extend(heard(&mut one));
    assert!(two.cut().is_some() && told.len() > 1);
    assert!(told.iter().all(|event| *event == bytes(b"more")), "{told:?}");
}

#[test]
fn plain_http_on_a_tls_port_gets_a_plain_400_response() {
    let mut two = Tls::accept(server().into()).unwrap();
    two.received(BytesMut::from(&b"G"[..]));
    assert_eq!(two.poll(), Err(HandshakeError::Tls(TlsError::Clear)));
    let answer = String::from_utf8(drain(&mut two).to_vec()).unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    assert!(head.starts_with("HTTP/1.1 400 Bad Request\r\n"), "{head}");
    assert!(head.contains(&format!("content-length: {}\r\n", body.len())), "{head}");
    assert!(body.contains("https://") && body.contains("\"code\":\"bad_request\""), "{body}");
}

#[test]
fn non_tls_bytes_are_rejected_with_an_alert() {
    let mut two = Tls::accept(server().into()).unwrap();
    two.received(BytesMut::from(&[0; 64][..]));
    assert_eq!(two.poll(), Err(HandshakeError::Tls(TlsError::Broken)));
    assert_eq!(drain(&mut two).first(), Some(&21));
}

#[test]
fn partial_record_does_not_pin_the_read_buffer() {
    const READ: usize = 64 * 1024;
    let (mut one, mut two) = pair(&TLS13);
    let mut buffer = BytesMut::with_capacity(READ);
    one.seal(&outbox(b"whole"));
    let mut sent = drain(&mut one);
    let first = sent.len();
    one.seal(&outbox(&[7; 10_000]));
    sent.unsplit(drain(&mut one));
    // Deliver a whole record, then part of the next record, then the rest.
    for part in [sent.split_to(first), sent.split_to(9_000), sent] {
        buffer.extend_from_slice(&part);
        two.received(buffer.split());
        heard(&mut two);
        assert!(buffer.try_reclaim(READ), "{} bytes pin a buffer of {READ}", part.len());
    }
}

#[test]
fn fragmented_oversized_client_hello_is_rejected_with_bounded_memory() {
    let (_, mut two) = ends(client(&TLS13, &CA), server());
    // Start a `ClientHello` of 65,535 bytes, and send each byte in a separate record.
    let content = [1, 0, 0xff, 0xff].into_iter().chain(std::iter::repeat(0));
    let mut came = 0;
    for byte in content.take(70_000) {
        two.received(BytesMut::from(&[22, 3, 1, 0, 1, byte][..]));
        came += 6;
        if let Err(why) = two.poll() {
            assert_eq!(why, HandshakeError::Tls(TlsError::Broken));
            break;
        }
    }
    assert!(came < 200_000, "{came} bytes were kept");
}

/// A mock socket that accepts only `takes` bytes.
#[derive(Default)]
struct Slow {
    takes: usize,
    took: Vec<u8>,
    fin: bool,
    /// Whether writes beyond the limit fail with a reset instead of blocking.
    breaks: bool,
    /// Whether the socket commits all offered bytes, as the outer TLS layer to an HTTPS proxy does.
    seals: bool,
    /// How many more bytes the socket accepts for the closing record.
    reserve: usize,
}

impl Socket for Slow {
    fn read(&mut self) -> Result<BytesMut, Stop> {
        Err(Stop::Pending)
    }

    fn write(&mut self, outbox: &Outbox) -> Result<usize, Stop> {
        let all: Vec<u8> = outbox.pieces().flatten().copied().take(self.takes).collect();
        self.takes -= all.len();
        self.took.extend(&all);
        if self.seals {
            outbox.commit(outbox.len());
        }
        let stop =
            if self.breaks { Stop::Broken(pico_core::host::Fault::Reset) } else { Stop::Pending };
        if all.is_empty() { Err(stop) } else { Ok(all.len()) }
    }

    fn write_last(&mut self, outbox: &Outbox) -> Result<usize, Stop> {
        self.takes += std::mem::take(&mut self.reserve);
        self.write(outbox)
    }

    fn finish(&mut self) {
        self.fin = true;
    }
}

#[test]
fn write_completes_only_when_the_socket_has_accepted_all_ciphertext() {
    let (mut one, two) = pair(&TLS13);
    let origin = Origin::Accepted(Port::Proxy, "127.0.0.1:9".parse().unwrap());
    let mut channel = Channel::new(origin, Transport::Tls(Box::new(two)));
    let (mut socket, words) = (Slow { takes: 500, ..Slow::default() }, outbox(&[7; 1_000]));
    assert_eq!(channel.write(&mut socket, Some(&words)), Err(Stop::Pending));
    assert_eq!(words.committed(), 1_000, "the bytes must count as possibly sent");
    socket.takes = 100_000;
    assert_eq!(channel.write(&mut socket, Some(&words)), Ok(1_000));
    channel.finish();
    socket.takes = 5;
    assert_eq!(channel.write(&mut socket, None), Err(Stop::Pending));
    assert!(channel.is_finished() && !socket.fin, "the FIN must wait for close_notify");
    socket.takes = 100_000;
    assert_eq!(channel.write(&mut socket, None), Err(Stop::Pending));
    assert!(socket.fin);
    one.received(BytesMut::from(&socket.took[..]));
    assert_eq!(heard(&mut one), [bytes(&[7; 1_000]), Event::End]);
}

#[test]
fn last_write_completes_only_when_the_socket_has_accepted_close_notify() {
    let (mut one, two) = pair(&TLS13);
    let origin = Origin::Accepted(Port::Proxy, "127.0.0.1:9".parse().unwrap());
    let mut channel = Channel::new(origin, Transport::Tls(Box::new(two)));
    let (mut socket, data) = (Slow::default(), outbox(&[7; 100]));
    channel.finish();
    let result = (0..1_000).find_map(|_| {
        socket.takes = 1;
        channel.write(&mut socket, Some(&data)).ok()
    });
    assert_eq!((result, socket.fin), (Some(100), true));
    one.received(BytesMut::from(&socket.took[..]));
    assert_eq!(heard(&mut one), [bytes(&[7; 100]), Event::End]);
}

#[test]
fn close_notify_does_not_wait_for_a_full_socket() {
    let (mut one, two) = pair(&TLS13);
    let origin = Origin::Accepted(Port::Proxy, "127.0.0.1:9".parse().unwrap());
    let mut channel = Channel::new(origin, Transport::Tls(Box::new(two)));
    let mut socket = Slow { takes: 1_000, reserve: 100, ..Slow::default() };
    assert_eq!(channel.write(&mut socket, Some(&outbox(&[7; 100]))), Ok(100));
    socket.takes = 0;
    channel.finish();
    assert_eq!((channel.end(&mut socket), socket.fin), (Ok(()), true));
    one.received(BytesMut::from(&socket.took[..]));
    assert_eq!(heard(&mut one), [bytes(&[7; 100]), Event::End]);
}

#[test]
fn encrypted_bytes_count_as_possibly_sent_unless_the_socket_accepted_none() {
    for (takes, seals, committed) in [(0, false, 0), (1, false, 1_000), (0, true, 1_000)] {
        let origin = Origin::Accepted(Port::Proxy, "127.0.0.1:9".parse().unwrap());
        let mut channel = Channel::new(origin, Transport::Tls(Box::new(pair(&TLS13).1)));
        let (mut socket, words) =
            (Slow { takes, seals, breaks: true, ..Slow::default() }, outbox(&[7; 1_000]));
        assert!(matches!(channel.write(&mut socket, Some(&words)), Err(Stop::Broken(_))));
        assert_eq!(words.committed(), committed);
    }
}
