//! Tests both ends of the Noise transport, which encrypts connections with the cluster keys
//! (`spec/link.md`, "Transport encryption").
#![allow(clippy::unwrap_used, reason = "what a test does not expect fails it")]

use bytes::{Buf as _, BytesMut};
use pico_core::gossip::{Key, Keyring};
use pico_core::host::{self, Port};
use pico_core::log_event::HandshakeError;
use pico_core::{Outbox, Seed};
use pico_io::transport::stream::{Event, Noise, Session as _, Transport, TransportFactory};

fn transports(key: u8, seed: u64) -> TransportFactory {
    let keyring: Keyring = [Key::new([key; 32])].into_iter().collect();
    TransportFactory::of(&keyring, "pico", Seed::from_u64(seed))
}

fn noise(transport: Transport) -> Noise {
    match transport {
        Transport::Noise(noise) => *noise,
        Transport::Plain | Transport::Tls(_) | Transport::Connect(_) => {
            panic!("expected a Noise transport")
        }
    }
}

fn dialler(key: u8) -> Noise {
    noise(transports(key, 1).dialled(host::Transport::Cluster))
}

fn acceptor(key: u8) -> Noise {
    noise(transports(key, 2).default_transport(Port::Gossip))
}

fn outbox(bytes: &[u8]) -> Outbox {
    let mut outbox = Outbox::new();
    outbox.put(bytes);
    outbox
}

/// Removes and returns all bytes that are waiting to be written to the socket.
fn drain(noise: &mut Noise) -> BytesMut {
    let all: Vec<u8> = noise.outbox().pieces().flatten().copied().collect();
    noise.sent(all.len());
    BytesMut::from(&all[..])
}

fn pass(from: &mut Noise, to: &mut Noise) {
    let bytes = drain(from);
    if !bytes.is_empty() {
        to.received(bytes);
    }
}

fn heard(noise: &mut Noise) -> Vec<Event> {
    std::iter::from_fn(|| noise.poll().unwrap()).collect()
}

fn bytes(bytes: &[u8]) -> Event {
    Event::Bytes(BytesMut::from(bytes))
}

/// Returns the dialing and accepting ends of a connection after the handshake.
fn pair() -> (Noise, Noise) {
    let (mut one, mut two) = (dialler(1), acceptor(1));
    pass(&mut one, &mut two);
    assert_eq!(heard(&mut two), []);
    pass(&mut two, &mut one);
    assert_eq!(heard(&mut one), [Event::Open]);
    (one, two)
}

#[test]
fn noise_encrypts_only_cluster_traffic_and_only_with_keys() {
    let mut none = TransportFactory::of(&Keyring::default(), "pico", Seed::from_u64(1));
    assert!(matches!(none.dialled(host::Transport::Cluster), Transport::Plain));
    assert!(matches!(none.default_transport(Port::Gossip), Transport::Plain));
    let mut some = transports(1, 1);
    assert!(matches!(some.dialled(host::Transport::Plain), Transport::Plain));
    for port in [Port::Proxy, Port::Upstream, Port::Admin] {
        assert!(matches!(some.default_transport(port), Transport::Plain), "{port:?}");
    }
}

#[test]
fn responder_opens_only_after_the_first_encrypted_record() {
    let (mut one, mut two) = pair();
    assert!(one.is_open() && !two.is_open());
    assert_eq!(two.seal(&outbox(b"too early")), 0);
    assert_eq!(one.seal(&outbox(b"hello")), 5);
    pass(&mut one, &mut two);
    assert_eq!(heard(&mut two), [Event::Open, bytes(b"hello")]);
    assert_eq!(two.seal(&outbox(b"and you")), 7);
    pass(&mut two, &mut one);
    assert_eq!(heard(&mut one), [bytes(b"and you")]);
}

#[test]
fn ciphertext_hides_the_plaintext_and_never_repeats() {
    const SECRET: &[u8] = b"GET /pico/v1/node HTTP/1.1";
    let (mut one, _) = pair();
    let mut seen = Vec::new();
    for _ in 0..10 {
        assert_eq!(one.seal(&outbox(SECRET)), SECRET.len());
        seen.push(drain(&mut one));
    }
    for (at, record) in seen.iter().enumerate() {
        assert_eq!(record.len(), 2 + SECRET.len() + 16);
        assert!(!record.windows(4).any(|part| SECRET.windows(4).any(|word| word == part)));
        assert!(!seen[..at].contains(record), "equal plaintexts must have different ciphertexts");
    }
}

#[test]
fn replayed_handshake_is_rejected() {
    let (mut one, mut two) = (dialler(1), acceptor(1));
    let first = drain(&mut one);
    two.received(first.clone());
    assert_eq!(heard(&mut two), []);
    one.received(drain(&mut two));
    heard(&mut one);
    one.seal(&outbox(b"open, sesame"));
    let record = drain(&mut one);
    let mut later = noise(transports(1, 3).default_transport(Port::Gossip));
    later.received(first);
    assert_eq!(heard(&mut later), []);
    later.received(record);
    assert_eq!(later.poll(), Err(HandshakeError::Forged));
    assert!(!later.is_open());
}

#[test]
fn plaintext_peer_is_detected_from_its_first_two_bytes() {
    for words in [&b"GE"[..], b"HT", b"\0\x31", b"\0\0", b"\x01\x30"] {
        for mut end in [acceptor(1), dialler(1)] {
            end.received(BytesMut::from(words));
            assert_eq!(end.poll(), Err(HandshakeError::Clear), "{words:?}");
            assert!(end.outbox().is_empty());
        }
    }
}

#[test]
fn handshake_with_a_different_key_fails() {
    let (mut one, mut two) = (dialler(1), acceptor(2));
    pass(&mut one, &mut two);
    assert_eq!(two.poll(), Err(HandshakeError::Key));
    assert!(two.outbox().is_empty(), "the responder must not reply");
    assert_eq!(one.cut(), Some(HandshakeError::Cut));
}

#[test]
fn only_an_authenticated_end_record_ends_the_stream() {
    let (mut one, mut two) = pair();
    one.seal(&outbox(b"all"));
    one.finish();
    one.finish();
    let sent = drain(&mut one);
    assert_eq!(sent.len(), 2 + 3 + 16 + 2 + 16);
    // A stream that is truncated before the end record does not produce an end event.
    two.received(BytesMut::from(&sent[..21]));
    assert_eq!(heard(&mut two), [Event::Open, bytes(b"all")]);
    assert_eq!(two.cut(), None);
    two.received(BytesMut::from(&sent[21..]));
    two.received(BytesMut::from(&b"whatever comes then"[..]));
    assert_eq!(heard(&mut two), [Event::End]);
}

#[test]
fn record_with_an_invalid_length_is_rejected() {
    for length in [0_u16, 15, 16 * 1024 + 17, u16::MAX] {
        let (mut one, _) = pair();
        one.received(BytesMut::from(&length.to_be_bytes()[..]));
        assert_eq!(one.poll(), Err(HandshakeError::Forged), "{length}");
    }
}

#[test]
fn encryption_pauses_until_pending_ciphertext_is_written() {
    let (mut one, mut two) = pair();
    let mut all = outbox(&vec![7; 200_000]);
    let mut got = 0;
    let mut times = 0;
    while !all.is_empty() {
        let taken = one.seal(&all);
        assert!((1..=65_536).contains(&taken));
        assert_eq!(one.seal(&all), 0, "pending ciphertext must be written first");
        one.sent(1);
        assert_eq!(one.seal(&all), 0, "a partial write must not resume encryption");
        all.advance(taken);
        drain(&mut one);
        times += 1;
        got += taken;
    }
    assert_eq!((got, times), (200_000, 4));
    // The receiver missed the earlier records, so the next record fails authentication.
    one.seal(&outbox(b"more"));
    pass(&mut one, &mut two);
    assert_eq!(two.poll(), Err(HandshakeError::Forged));
}

#[test]
fn partial_record_does_not_pin_the_read_buffer() {
    const READ: usize = 64 * 1024;
    let (mut one, mut two) = pair();
    let mut buffer = BytesMut::with_capacity(READ);
    one.seal(&outbox(b"whole"));
    let mut sent = drain(&mut one);
    one.seal(&outbox(&[7; 10_000]));
    sent.unsplit(drain(&mut one));
    // Deliver a whole record, then part of the next record, then the rest.
    for part in [sent.split_to(23), sent.split_to(9_000), sent] {
        buffer.extend_from_slice(&part);
        two.received(buffer.split());
        heard(&mut two);
        assert!(buffer.try_reclaim(READ), "{} bytes pin a buffer of {READ}", part.len());
    }
}

#[test]
fn both_peers_rekey_at_the_same_record() {
    let say = |from: &mut Noise, to: &mut Noise, number: u32| {
        from.seal(&outbox(&number.to_be_bytes()));
        to.received(drain(from));
        assert_eq!(to.poll(), Ok(Some(bytes(&number.to_be_bytes()))), "record {number}");
    };
    let (mut one, mut two) = pair();
    one.seal(&outbox(b"!"));
    pass(&mut one, &mut two);
    heard(&mut two);
    for at in 0..70_000_u32 {
        say(&mut one, &mut two, at);
        say(&mut two, &mut one, at);
    }
}
