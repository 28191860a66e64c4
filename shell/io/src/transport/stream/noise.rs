//! Encryption of connections between nodes with the cluster keys, using
//! `Noise_NNpsk0_25519_ChaChaPoly_BLAKE2s` and length-prefixed records.

use super::input_buffer::InputBuffer;
use super::{ClusterSecrets, Event, Session};
use bytes::{Buf as _, BytesMut};
use pico_core::gossip::Key;
use pico_core::log_event::HandshakeError;
use pico_core::{Outbox, Rng, Seed};
use snow::params::{CipherChoice, DHChoice, HashChoice};
use snow::resolvers::{CryptoResolver, DefaultResolver};
use snow::types::{Cipher, Dh, Hash, Random};
use snow::{Builder, Error, HandshakeState, TransportState};
use std::fmt;

/// One side of a Noise session between two nodes.
pub struct Noise {
    stage: Stage,
    /// Received bytes that have not been processed yet: less than one read plus one record.
    input: InputBuffer,
    /// Handshake messages and encrypted records waiting for the socket.
    outbox: Outbox,
}

enum Stage {
    /// The responder is waiting for the first handshake message.
    Accepting(ClusterSecrets, Seed),
    /// The initiator is waiting for the handshake response.
    Initiating(Box<HandshakeState>),
    /// The handshake is complete, and both sides have the transport keys.
    Established(Box<Established>),
    /// The session failed with this error.
    Failed(HandshakeError),
}

struct Established {
    keys: TransportState,
    /// The number of records encrypted since the last rekey.
    records_encrypted: u64,
    /// The number of records decrypted since the last rekey.
    records_decrypted: u64,
    /// Whether the peer has proven that it is live. The initiator's handshake message could be a
    /// replay, so the responder waits for the first valid record.
    is_peer_live: bool,
    /// A decrypted record that has not been returned yet.
    decrypted: Option<BytesMut>,
    /// Whether the peer has sent its end-of-stream record.
    has_received_end: bool,
    /// Whether we have queued our end-of-stream record.
    has_sent_end: bool,
}

impl Noise {
    /// Creates the initiator, with the first handshake message in its outbox.
    pub(super) fn dial(cluster: &ClusterSecrets, seed: Seed) -> Self {
        let key = cluster.keys.first().expect("the cluster key ring is not empty");
        let mut state = builder(cluster, key, seed).build_initiator().expect(VALID_PARAMS);
        let mut first = [0; HANDSHAKE_LEN];
        let length = state.write_message(&[], &mut first).expect("the handshake message fits");
        let mut noise = Self::new(Stage::Initiating(Box::new(state)));
        noise.queue_handshake_message(&first[..length]);
        noise
    }

    /// Creates the responder for an accepted connection.
    pub(super) fn accept(cluster: &ClusterSecrets, seed: Seed) -> Self {
        Self::new(Stage::Accepting(cluster.clone(), seed))
    }

    fn new(stage: Stage) -> Self {
        Self { stage, input: InputBuffer::default(), outbox: Outbox::new() }
    }
}

impl Session for Noise {
    fn received(&mut self, bytes: BytesMut) {
        self.input.push(bytes);
    }

    fn poll(&mut self) -> Result<Option<Event>, HandshakeError> {
        loop {
            if let Stage::Established(transport) = &mut self.stage {
                if transport.has_received_end {
                    self.input = InputBuffer::default();
                    return Ok(None);
                }
                if let Some(bytes) = transport.decrypted.take() {
                    return Ok(Some(transport.event_for(bytes)));
                }
            }
            let Some(body) = self.next_record()? else {
                if self.input.refill(record_length) {
                    continue;
                }
                return Ok(None);
            };
            let before = self.is_open();
            self.process_record(&body)?;
            if self.is_open() && !before {
                return Ok(Some(Event::Open));
            }
        }
    }

    fn cut(&mut self) -> Option<HandshakeError> {
        if self.is_open() {
            return None;
        }
        match self.stage {
            Stage::Failed(why) => Some(why),
            Stage::Accepting(..) | Stage::Initiating(_) | Stage::Established(_) => {
                self.stage = Stage::Failed(HandshakeError::Cut);
                Some(HandshakeError::Cut)
            }
        }
    }

    fn seal(&mut self, outbox: &Outbox) -> usize {
        if !self.outbox.is_empty() || !self.is_open() {
            return 0;
        }
        let Stage::Established(transport) = &mut self.stage else { return 0 };
        let mut record = BytesMut::new();
        let mut taken = 0;
        for mut piece in outbox.pieces() {
            while !piece.is_empty() && taken < ENCRYPT_AHEAD {
                let capacity = RECORD_MAX - record.len();
                let (front, rest) = piece.split_at(piece.len().min(capacity));
                record.extend_from_slice(front);
                taken += front.len();
                piece = rest;
                if record.len() == RECORD_MAX {
                    self.outbox.push(transport.encrypt(&record));
                    record.clear();
                }
            }
        }
        if !record.is_empty() {
            self.outbox.push(transport.encrypt(&record));
        }
        taken
    }

    fn finish(&mut self) {
        if let Stage::Established(transport) = &mut self.stage
            && !std::mem::replace(&mut transport.has_sent_end, true)
        {
            let end = transport.encrypt(&[]);
            self.outbox.push(end);
        }
    }

    fn sent(&mut self, count: usize) {
        self.outbox.advance(count);
    }

    fn outbox(&self) -> &Outbox {
        &self.outbox
    }

    fn is_open(&self) -> bool {
        matches!(&self.stage, Stage::Established(transport) if transport.is_peer_live)
    }
}

impl Noise {
    /// Removes the next record from the inbox and returns its body, or `None` if it is incomplete.
    fn next_record(&mut self) -> Result<Option<BytesMut>, HandshakeError> {
        let wrong = match &self.stage {
            Stage::Failed(why) => return Err(*why),
            Stage::Accepting(..) | Stage::Initiating(_) => HandshakeError::Clear,
            Stage::Established(_) => HandshakeError::Forged,
        };
        let Some(head) = self.input.bytes.first_chunk() else { return Ok(None) };
        let length = usize::from(u16::from_be_bytes(*head));
        let fits = match &self.stage {
            Stage::Established(_) => (TAG_LEN..=RECORD_MAX + TAG_LEN).contains(&length),
            Stage::Accepting(..) | Stage::Initiating(_) | Stage::Failed(_) => {
                length == HANDSHAKE_LEN
            }
        };
        if !fits {
            return self.fail(wrong);
        }
        if self.input.bytes.len() < head.len() + length {
            return Ok(None);
        }
        self.input.bytes.advance(2);
        Ok(Some(self.input.bytes.split_to(length)))
    }

    fn process_record(&mut self, body: &[u8]) -> Result<(), HandshakeError> {
        match &mut self.stage {
            Stage::Accepting(cluster, seed) => {
                let Some((transport, answer)) = respond_to_handshake(cluster, seed, body) else {
                    return self.fail(HandshakeError::Key);
                };
                self.stage = Stage::Established(Box::new(Established::new(transport, false)));
                self.queue_handshake_message(&answer);
            }
            Stage::Initiating(state) => {
                let read = state.read_message(body, &mut [0; HANDSHAKE_LEN]).is_ok();
                let old = std::mem::replace(&mut self.stage, Stage::Failed(HandshakeError::Key));
                let Stage::Initiating(state) = old else { return Err(HandshakeError::Key) };
                let keys = state.into_transport_mode().ok().filter(|_| read);
                let Some(keys) = keys else { return self.fail(HandshakeError::Key) };
                self.stage = Stage::Established(Box::new(Established::new(keys, true)));
            }
            Stage::Established(transport) => match transport.decrypt(body) {
                Some(bytes) => {
                    transport.is_peer_live = true;
                    transport.decrypted = Some(bytes);
                }
                None => return self.fail(HandshakeError::Forged),
            },
            Stage::Failed(why) => return Err(*why),
        }
        Ok(())
    }

    fn queue_handshake_message(&mut self, message: &[u8]) {
        let length = u16::try_from(message.len()).expect("a handshake length fits in u16");
        self.outbox.put(&length.to_be_bytes());
        self.outbox.put(message);
    }

    fn fail<T>(&mut self, why: HandshakeError) -> Result<T, HandshakeError> {
        self.stage = Stage::Failed(why);
        self.input = InputBuffer::default();
        self.outbox.clear();
        Err(why)
    }
}

/// Omits the keys.
impl fmt::Debug for Noise {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let stage = match &self.stage {
            Stage::Accepting(..) => "accepting",
            Stage::Initiating(_) => "initiating",
            Stage::Established(_) => "established",
            Stage::Failed(_) => "failed",
        };
        f.debug_tuple("Noise").field(&stage).finish()
    }
}

impl Established {
    const fn new(keys: TransportState, is_peer_live: bool) -> Self {
        let records_encrypted = 0;
        let records_decrypted = 0;
        let decrypted = None;
        Self {
            keys,
            records_encrypted,
            records_decrypted,
            is_peer_live,
            decrypted,
            has_received_end: false,
            has_sent_end: false,
        }
    }

    fn event_for(&mut self, bytes: BytesMut) -> Event {
        if bytes.is_empty() {
            self.has_received_end = true;
            return Event::End;
        }
        Event::Bytes(bytes)
    }

    /// Encrypts `plain` into a complete record, including the length prefix.
    fn encrypt(&mut self, plain: &[u8]) -> BytesMut {
        let length = u16::try_from(plain.len() + TAG_LEN).expect("a record length fits in u16");
        let mut record = BytesMut::zeroed(2 + usize::from(length));
        let (head, body) = record.split_at_mut(2);
        head.copy_from_slice(&length.to_be_bytes());
        let sealed = self.keys.write_message(plain, body);
        assert_eq!(sealed, Ok(usize::from(length)), "failed to encrypt a record");
        self.records_encrypted += 1;
        if self.records_encrypted == REKEY_AFTER {
            self.records_encrypted = 0;
            self.keys.rekey_outgoing();
        }
        record
    }

    fn decrypt(&mut self, body: &[u8]) -> Option<BytesMut> {
        let mut plain = BytesMut::zeroed(body.len().saturating_sub(TAG_LEN));
        self.keys.read_message(body, &mut plain).ok()?;
        self.records_decrypted += 1;
        if self.records_decrypted == REKEY_AFTER {
            self.records_decrypted = 0;
            self.keys.rekey_incoming();
        }
        Some(plain)
    }
}

/// Returns the total length of the record with this prefix, or the size of the length field if that
/// field is incomplete.
fn record_length(record: &[u8]) -> usize {
    record.first_chunk().map_or(2, |head| 2 + usize::from(u16::from_be_bytes(*head)))
}

/// Tries each cluster key on the initiator's handshake message. Returns the transport keys and the
/// handshake response if a key matches.
fn respond_to_handshake(
    cluster: &ClusterSecrets,
    seed: &Seed,
    first: &[u8],
) -> Option<(TransportState, Vec<u8>)> {
    let fits = |key| {
        let mut state = builder(cluster, key, seed.clone()).build_responder().expect(VALID_PARAMS);
        state.read_message(first, &mut [0; HANDSHAKE_LEN]).ok().map(|_| state)
    };
    let mut state = cluster.keys.iter().find_map(fits)?;
    let mut answer = vec![0; HANDSHAKE_LEN];
    let length = state.write_message(&[], &mut answer).ok()?;
    answer.truncate(length);
    Some((state.into_transport_mode().ok()?, answer))
}

fn builder<'a>(cluster: &'a ClusterSecrets, key: &'a Key, seed: Seed) -> Builder<'a> {
    let params = PROTOCOL.parse().expect("the Noise protocol name is valid");
    let builder = Builder::with_resolver(params, Box::new(SeededCryptoResolver(seed)));
    builder.prologue(&cluster.prologue).and_then(|one| one.psk(0, key.bytes())).expect(VALID_PARAMS)
}

/// The `expect` message for creating a Noise handshake. The parameters are constants, so no input
/// can make that fail.
const VALID_PARAMS: &str = "the Noise handshake parameters are valid";

/// Provides snow's default cryptographic primitives with an RNG derived from a seed.
struct SeededCryptoResolver(Seed);

impl CryptoResolver for SeededCryptoResolver {
    fn resolve_rng(&self) -> Option<Box<dyn Random>> {
        Some(Box::new(SeededRng(self.0.fork("noise").into_rng())))
    }

    fn resolve_dh(&self, choice: &DHChoice) -> Option<Box<dyn Dh>> {
        DefaultResolver.resolve_dh(choice)
    }

    fn resolve_hash(&self, choice: &HashChoice) -> Option<Box<dyn Hash>> {
        DefaultResolver.resolve_hash(choice)
    }

    fn resolve_cipher(&self, choice: &CipherChoice) -> Option<Box<dyn Cipher>> {
        DefaultResolver.resolve_cipher(choice)
    }
}

struct SeededRng(Rng);

impl Random for SeededRng {
    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Error> {
        for chunk in bytes.chunks_mut(8) {
            let word = self.0.next_u64().to_le_bytes();
            chunk.copy_from_slice(&word[..chunk.len()]);
        }
        Ok(())
    }
}

const PROTOCOL: &str = "Noise_NNpsk0_25519_ChaChaPoly_BLAKE2s";
/// The size of each of the two handshake messages: a public key and an authentication tag.
const HANDSHAKE_LEN: usize = 48;
/// The size of the authentication tag that encryption adds to a record.
const TAG_LEN: usize = 16;
/// Maximum plaintext bytes per record.
const RECORD_MAX: usize = 16 * 1024;
/// The number of plaintext bytes to encrypt ahead of writing to the socket.
const ENCRYPT_AHEAD: usize = 4 * RECORD_MAX;
/// The number of records in one direction after which that direction is rekeyed.
const REKEY_AFTER: u64 = 1 << 16;
