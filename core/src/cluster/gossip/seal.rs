//! Authenticated encryption (sealing) of gossip datagrams with the cluster's keys.
//!
//! `spec/gossip.md` defines the format. The only randomness is a 16-byte nonce prefix that each
//! node instance derives from its seed. A counter after the prefix makes every nonce unique.

use super::fields::PutFields as _;
use super::keys::Keyring;
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::basics::seed::Seed;
use chacha20poly1305::aead::{Aead as _, Payload};
use chacha20poly1305::{KeyInit as _, XChaCha20Poly1305, XNonce};

/// The number of bytes that encryption adds to a datagram.
pub const OVERHEAD: usize = 2 + NONCE_PREFIX_BYTES + NONCE_COUNTER_BYTES + TAG_BYTES;

/// The first byte of an encrypted datagram.
pub const SEALED: u8 = 2;

/// Encrypts and decrypts one node's gossip datagrams, with replay protection.
#[derive(Debug)]
pub struct Cipher {
    keyring: Keyring,
    cluster: String,
    local_instance: InstanceId,
    /// The nonce of the last datagram sent: a random prefix that is generated at startup, followed
    /// by a counter.
    nonce: Nonce,
    pub(super) replay_windows: ReplayWindows,
}

/// A decrypted datagram.
#[derive(Clone, PartialEq, Eq, Debug)]
#[doc(alias = "Decrypted")]
pub struct Opened {
    /// The plaintext.
    pub bytes: Bytes,
    /// Whether the datagram was encrypted for this node's instance ID, rather than for any node of
    /// the cluster.
    pub ours: bool,
}

/// A decryption error: the reason why a datagram was rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DecryptError {
    /// The datagram failed authentication. It is unencrypted, uses an unknown key, is meant for
    /// another instance ID or cluster, or was modified in transit.
    Strange {
        /// `false` if the datagram is addressed to a specific instance ID. Such failures are
        /// expected after a restart, while peers still use this node's previous instance ID.
        anyone: bool,
    },
    /// The datagram is a replay, or is older than its sender's anti-replay window.
    Replayed,
}

impl Cipher {
    /// Creates the encryption state for the node with instance ID `local_instance` in the named
    /// cluster. Returns `None` if the keyring is empty.
    pub fn new(
        keyring: &Keyring,
        cluster: &str,
        local_instance: InstanceId,
        seed: &Seed,
    ) -> Option<Self> {
        if keyring.is_empty() {
            return None;
        }
        let mut rng = seed.fork("seal").into_rng();
        let mut nonce = [0; NONCE_PREFIX_BYTES + NONCE_COUNTER_BYTES];
        for chunk in nonce.chunks_exact_mut(8).take(NONCE_PREFIX_BYTES / 8) {
            chunk.copy_from_slice(&rng.next_u64().to_be_bytes());
        }
        Some(Self {
            keyring: keyring.clone(),
            cluster: String::from(cluster),
            local_instance,
            nonce,
            replay_windows: ReplayWindows::default(),
        })
    }

    /// Replaces the keys, unless `keyring` is empty. The nonce and the replay protection continue.
    pub(super) fn set_keys(&mut self, keyring: Keyring) {
        if !keyring.is_empty() {
            self.keyring = keyring;
        }
    }

    /// Encrypts the plaintext `inside` with the primary key, for the node with instance ID `to`. If
    /// `to` is `InstanceId(0)`, any node of the cluster can decrypt the datagram.
    pub fn seal(&mut self, to: InstanceId, inside: &[u8]) -> Bytes {
        // At one datagram per nanosecond, the counter lasts for more than 500 years.
        let count = nonce_counter(&self.nonce).saturating_add(1);
        *self.nonce.last_chunk_mut().expect("the nonce ends with the counter") =
            count.to_be_bytes();
        let key = self.keyring.first().expect("the keyring is not empty");
        let target = u8::from(to != InstanceId(0));
        let aad = &self.associated_data(target, to);
        let sealed = XChaCha20Poly1305::new(&(*key.bytes()).into())
            .encrypt(&XNonce::from(self.nonce), Payload { msg: inside, aad })
            .expect("a datagram is far below the cipher's size limit");
        let mut out = BytesMut::with_capacity(sealed.len() + OVERHEAD);
        out.put_byte(SEALED).put_byte(target).extend_from_slice(&self.nonce);
        out.extend_from_slice(&sealed);
        out.freeze()
    }

    /// Decrypts a datagram, trying each key in the keyring, and rejects replays.
    pub fn open(&mut self, datagram: &[u8]) -> Result<Opened, DecryptError> {
        let strange = DecryptError::Strange { anyone: !datagram.starts_with(&[SEALED, 1]) };
        let (target, nonce, sealed) = split_datagram(datagram).ok_or(strange)?;
        let prefix = nonce_prefix(&nonce);
        let count = nonce_counter(&nonce);
        if !self.replay_windows.is_new(prefix, count) {
            return Err(DecryptError::Replayed);
        }
        let ours = target == 1;
        let aad =
            &self.associated_data(target, if ours { self.local_instance } else { InstanceId(0) });
        let open = |key: &super::keys::Key| {
            XChaCha20Poly1305::new(&(*key.bytes()).into())
                .decrypt(&XNonce::from(nonce), Payload { msg: sealed, aad })
                .ok()
        };
        let bytes = self.keyring.iter().find_map(open).ok_or(strange)?;
        self.replay_windows.record(prefix, count);
        Ok(Opened { bytes: bytes.into(), ours })
    }

    fn associated_data(&self, target: u8, to: InstanceId) -> Vec<u8> {
        let mut aad = BytesMut::with_capacity(self.cluster.len() + 12);
        aad.put_byte(SEALED).put_byte(target).put_text(&self.cluster).put_fixed_u64(to.0);
        aad.into()
    }
}

type Nonce = [u8; NONCE_PREFIX_BYTES + NONCE_COUNTER_BYTES];

fn split_datagram(datagram: &[u8]) -> Option<(u8, Nonce, &[u8])> {
    let ([kind, target], rest) = datagram.split_first_chunk::<2>()?;
    let (nonce, sealed) =
        rest.split_first_chunk::<{ NONCE_PREFIX_BYTES + NONCE_COUNTER_BYTES }>()?;
    let fits =
        *kind == SEALED && *target <= 1 && nonce_counter(nonce) > 0 && sealed.len() >= TAG_BYTES;
    fits.then_some((*target, *nonce, sealed))
}

fn nonce_prefix(nonce: &Nonce) -> u128 {
    u128::from_be_bytes(nonce.first_chunk().copied().unwrap_or_default())
}

fn nonce_counter(nonce: &Nonce) -> u64 {
    u64::from_be_bytes(nonce.last_chunk().copied().unwrap_or_default())
}

/// The anti-replay windows of all senders, keyed by nonce prefix.
#[derive(Default, Debug)]
pub(super) struct ReplayWindows {
    pub(super) all: BTreeMap<u128, ReplayWindow>,
    /// The number of datagrams decrypted so far, used as a logical clock for LRU eviction.
    decrypted_count: u64,
}

/// The sliding anti-replay window of one sender.
#[derive(Default, Debug)]
pub(super) struct ReplayWindow {
    /// The highest nonce counter received.
    highest_counter: u64,
    /// A bitmap of the counters received within the window, indexed by counter modulo
    /// `REPLAY_WINDOW`.
    seen: [u64; REPLAY_WINDOW_WORDS],
    /// The logical time of the sender's last datagram, for LRU eviction.
    last_used: u64,
}

impl ReplayWindows {
    fn is_new(&self, sender: u128, count: u64) -> bool {
        self.all.get(&sender).is_none_or(|window| window.is_new(count))
    }

    /// Records a decrypted datagram. If the table is full, evicts the least recently active sender.
    /// Replays from an evicted sender cost CPU time but are harmless, as messages are idempotent.
    fn record(&mut self, sender: u128, count: u64) {
        self.decrypted_count = self.decrypted_count.saturating_add(1);
        if self.all.len() >= SENDERS_MAX && !self.all.contains_key(&sender) {
            let oldest = self.all.iter().min_by_key(|(_, window)| window.last_used);
            if let Some(oldest) = oldest.map(|(sender, _)| *sender) {
                self.all.remove(&oldest);
            }
        }
        let window = self.all.entry(sender).or_default();
        window.last_used = self.decrypted_count;
        window.record(count);
    }
}

impl ReplayWindow {
    fn is_new(&self, count: u64) -> bool {
        let (word, bit) = bit_position(count);
        let seen = self.seen.get(word).is_some_and(|word| word & bit != 0);
        self.highest_counter.checked_sub(count).is_none_or(|behind| behind < REPLAY_WINDOW && !seen)
    }

    fn record(&mut self, count: u64) {
        if let Some(ahead) = count.checked_sub(self.highest_counter) {
            // Clear the bits of the counters that slide out of the window.
            for skipped in 1..=ahead.min(REPLAY_WINDOW) {
                self.set(self.highest_counter.saturating_add(skipped), false);
            }
            self.highest_counter = count;
        }
        self.set(count, true);
    }

    fn set(&mut self, count: u64, to: bool) {
        let (word, bit) = bit_position(count);
        if let Some(word) = self.seen.get_mut(word) {
            *word = if to { *word | bit } else { *word & !bit };
        }
    }
}

/// Returns the word index and bit mask of a counter in the anti-replay bitmap.
fn bit_position(count: u64) -> (usize, u64) {
    let at = count % REPLAY_WINDOW;
    (usize::try_from(at / 64).unwrap_or(0), 1 << (at % 64))
}

/// The length in bytes of the nonce's random prefix, which each node generates at startup.
const NONCE_PREFIX_BYTES: usize = 16;
/// The length in bytes of the nonce's counter.
const NONCE_COUNTER_BYTES: usize = 8;
/// The length in bytes of the authentication tag.
const TAG_BYTES: usize = 16;
/// The size of the anti-replay window, in nonce counter values. A sender uses one counter for all
/// of its recipients, so each recipient sees only some of the values.
const REPLAY_WINDOW: u64 = 1_024;
/// The number of 64-bit words in the bitmap of an anti-replay window.
const REPLAY_WINDOW_WORDS: usize = 16;
/// The maximum number of senders that have an anti-replay window.
pub(super) const SENDERS_MAX: usize = super::members::MEMBERS_MAX;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replay_window_rejects_duplicate_and_old_counters() {
        let mut window = ReplayWindow::default();
        for count in [1, 3, 2, 700, 1_500, 1_499, 40_000, 39_000] {
            assert!(window.is_new(count), "{count}");
            window.record(count);
            assert!(!window.is_new(count), "{count}");
        }
        for (count, new) in [(39_001, true), (38_977, true), (38_976, false), (1, false)] {
            assert_eq!(window.is_new(count), new, "{count}");
        }
        window.record(u64::MAX);
        assert!(window.is_new(u64::MAX - 1_023) && !window.is_new(u64::MAX - 1_024));
    }

    #[test]
    fn full_sender_table_evicts_the_least_recently_seen_sender() {
        let mut senders = ReplayWindows::default();
        for sender in (0..).take(SENDERS_MAX) {
            senders.record(sender, 1);
        }
        senders.record(0, 2);
        senders.record(u128::MAX, 1);
        assert_eq!(senders.all.len(), SENDERS_MAX);
        assert!(senders.is_new(1, 1) && !senders.is_new(0, 1));
    }
}
